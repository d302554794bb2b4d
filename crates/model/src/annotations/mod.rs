//! The labels and annotations that one part of Coffer writes and another reads.

pub mod credentials;
pub mod generators;
pub mod hand_made;
pub mod history;
pub mod key_changes;
pub mod login;
pub mod names;
pub mod optional;
pub mod process;
pub mod receipt;
pub mod refresh;
pub mod replace_by;
pub mod report;
pub mod rotation;
pub mod server;
pub mod sessions;
pub(crate) mod time;

/// The label of the Secrets that Coffer keeps for its own use. Its value says what the Secret holds.
pub const INTERNAL_LABEL: &str = "coffer.dev/internal";

/// Whether an object with these labels is Coffer's own. Searches, selectors, triggers and reports leave it out.
pub fn is_internal(labels: Option<&crate::Labels>) -> bool {
    labels.is_some_and(|labels| labels.contains_key(INTERNAL_LABEL))
}

/// The label of every target of an ExternalSecret. Its value is "true".
pub const MANAGED_LABEL: &str = "reconcile.external-secrets.io/managed";
/// The label of a target that an ExternalSecret owns; see [`crate::hash::owner_label`].
pub const OWNER_LABEL: &str = "reconcile.external-secrets.io/created-by";
/// The annotation of a target with the hash of what was written; see [`crate::hash::data_hash`].
pub const HASH_ANNOTATION: &str = "reconcile.external-secrets.io/data-hash";
/// The annotation of an ExternalSecret with the version of each remote key at the last sync, as a JSON object.
pub const SOURCE_VERSIONS: &str = "coffer.dev/source-versions";
/// The annotation of an ExternalSecret with the time of the last notification from its store. It is not copied to the
/// target.
pub const NOTIFIED: &str = "coffer.dev/notified-at";
/// Deprecated, and without effect. It marks a Secret that had values before an ExternalSecret first wrote to it.
pub const TAKEN_OVER: &str = "coffer.dev/taken-over";
/// The start of the name of every [`provenance`] annotation.
pub const PROVENANCE_PREFIX: &str = "coffer.dev/provenance-";

/// Returns the name of the target's annotation that records the last refresh by the ExternalSecret `name`. Several
/// ExternalSecrets can merge into one Secret, so each has its own.
pub fn provenance(name: &str) -> String {
    format!("{PROVENANCE_PREFIX}{}", &crate::hash::text_hash(name)[..12])
}

/// The start of the name of every [`templates`] annotation.
pub const TEMPLATES_PREFIX: &str = "coffer.dev/templates-";

/// Returns the name of the target's annotation with the hash of the `templateFrom` templates that the ExternalSecret
/// `name` rendered.
///
/// It lets the operator notice an edit of those texts after a restart. Without it, the edit waits for the interval.
pub fn templates(name: &str) -> String {
    format!("{TEMPLATES_PREFIX}{}", &crate::hash::text_hash(name)[..12])
}
