//! What `coffer snapshot save` and `coffer audit` say about the escrow of a snapshot.

use coffer_keys::escrow::Summary;
use coffer_types::terminal::escaped;

/// The notice for a snapshot that was saved without an escrow, the encrypted copy of its keys.
pub(crate) const ABSENT: &str = "the snapshot has no escrow, so restoring it needs the encryption keys";

/// Describes a snapshot's escrow, the encrypted copy of the keys inside it: whether it has every key, which KMS plugins
/// a restore also needs, and how to test it.
pub(crate) fn lines(summary: &Summary) -> Vec<String> {
    let recipients = escaped(&summary.recipients.join(", "));
    let mut lines = vec![match summary.missing.as_slice() {
        _ if recipients.is_empty() => "the snapshot has an escrow that does not list its keys".to_owned(),
        [] => format!("the snapshot's escrow lists the name of every key that it uses, for {recipients}"),
        missing => format!(
            "the snapshot's escrow lacks {} for {recipients}, so restoring it also needs the encryption file, \
             a later escrow or the identity of another recipient",
            missing.join(", ")
        ),
    }];
    if !summary.plugins.is_empty() {
        lines.push(format!(
            "restoring it also needs {}, whose keys stay in the KMS",
            summary.plugins.join(", ")
        ));
    }
    lines.push("test it with: coffer keys recover --snapshot FILE --identity FILE --dry-run".to_owned());
    lines
}
