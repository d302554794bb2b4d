//! Compares the keys that a backup uses with those that its escrow lists, by name. This needs no identity.

use coffer_crypto::Provider;
use serde::Serialize;

use super::lease::Part;
use super::stored::Escrows;
use crate::audit::{Auditor, Report};
use crate::key_file::layout::{KeyId, distinct};

/// Whether a backup carries the keys that its values need, judged by the list in its escrow (the nodes' age-encrypted
/// keys). A stored value only names its key, so only a recovery proves it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Summary {
    /// The age public keys whose identities decrypt the most of the needed keys. Empty if the escrow names none.
    pub recipients: Vec<String>,
    /// The keys and KMS plugin settings that stored values need, and that the backup does not have for `recipients`.
    pub missing: Vec<String>,
    /// The KMS plugins that stored values need. Their keys are never in an escrow.
    pub plugins: Vec<String>,
}

impl Escrows {
    /// Compares the keys that the audited values need with those that the backup carries. Returns `None` if it carries
    /// none.
    pub fn summary(&self, auditor: &Auditor, report: &Report) -> Option<Summary> {
        let (current, earlier) = self.parts(auditor.root());
        let parts = [current, earlier].concat();
        (!parts.is_empty()).then(|| summarize(&parts, &used_keys(report)))
    }
}

fn used_keys(report: &Report) -> Vec<KeyId> {
    let mut keys = Vec::new();
    for copies in report.copies.iter().filter(|copies| 0 < copies.live) {
        let provider = Provider::ALL.into_iter().find(|provider| provider.name() == copies.provider);
        if let Some(provider) = provider.filter(|provider| *provider != Provider::Identity) {
            keys.push(KeyId { prefix: format!("{}{}:", provider.prefix(), copies.key), ..KeyId::default() });
        }
    }
    distinct(keys.iter())
}

/// Finds the age recipients who can decrypt the most of the `used` keys from `parts`, and names the keys that they
/// lack.
fn summarize(parts: &[Part], used: &[KeyId]) -> Summary {
    let missing_for = |recipient: &String| -> Vec<String> {
        let readable = parts.iter().filter(|part| part.recipients.contains(recipient));
        let listed: Vec<&KeyId> = readable.flat_map(|part| &part.keys).collect();
        // An audit without the keys may cut a key's name at a colon, so the start of a prefix is enough.
        let is_listed = |key: &KeyId| listed.iter().any(|other| other.prefix.starts_with(&key.prefix));
        used.iter().filter(|key| !is_listed(key)).map(KeyId::to_string).collect()
    };

    let mut recipients = distinct(parts.iter().flat_map(|part| &part.recipients));
    let fewest = recipients.iter().map(missing_for).min_by_key(Vec::len);
    let missing = fewest.unwrap_or_else(|| used.iter().map(KeyId::to_string).collect());
    recipients.retain(|recipient| missing_for(recipient) == missing);

    let plugins = used.iter().filter(|key| key.is_kms()).map(KeyId::to_string).collect();
    Summary { recipients, missing, plugins }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_counts_only_for_the_recipients_of_its_part() {
        let keys = |revisions: &[u64]| {
            revisions.iter().map(|revision| KeyId::managed(*revision, String::new())).collect::<Vec<_>>()
        };
        let part = |recipient: &str, revisions: &[u64]| Part {
            recipients: vec![recipient.to_owned()],
            keys: keys(revisions),
            ..Part::default()
        };
        let parts = [part("new", &[2, 3]), part("old", &[1, 2])];
        for (used, recipients, missing) in [
            (&[2][..], "new old", ""),
            (&[2, 3], "new", ""),
            (&[1, 2], "old", ""),
            (&[1, 3], "new", "key_1"),
            (&[4], "new old", "key_4"),
        ] {
            let summary = summarize(&parts, &keys(used));
            assert_eq!(
                [summary.recipients.join(" "), summary.missing.join(" ")],
                [recipients, missing],
                "{used:?}"
            );
        }
    }
}
