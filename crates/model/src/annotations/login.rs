//! The login check: its setting on an ExternalSecret, and its result on the target.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

use super::HASH_ANNOTATION;

/// On an ExternalSecret: the server that has to accept new values before they are delivered.
pub const CHECK: &str = "coffer.dev/check-login";
/// On an ExternalSecret: a longer time than the operator's, such as `6h`, between the periodic checks that its
/// credential still logs in and the searches of the server for leftovers.
pub const CHECK_INTERVAL: &str = "coffer.dev/check-interval";
/// On an ExternalSecret: the workloads, as `KIND/NAME` with commas between them, that may read its password without its
/// user name, because the name reaches them in another way.
pub const PASSWORD_ONLY_CONSUMERS: &str = "coffer.dev/password-only-consumers";
/// On a workload: the Secrets, with commas between them, that it reads without needing their new values. A database
/// that a chart bundles with its application does so.
pub const IGNORED_SECRETS: &str = "coffer.dev/ignored-secrets";
/// On a target: the result of the login check, as a [`Checked`] followed by the [`HASH_ANNOTATION`] of the checked
/// values.
pub const RESULT: &str = "coffer.dev/login-checked";
/// The reason of the Ready condition while a credential that has logged in waits for its `deliveryDelay`.
pub const DELAYED: &str = "DeliveryDelayed";
/// The reason of the Ready condition while the server rejects a credential in the target.
pub const REJECTED: &str = "LoginRejected";
/// The reason of the Ready condition once a credential in the target has expired.
pub const EXPIRED: &str = "CredentialExpired";
/// The reason of the Ready condition while the first credential is withheld, because a consumer would not get its user
/// name.
pub const CONSUMER_WOULD_FAIL: &str = "ConsumerWouldFail";
/// The reason of the Ready condition while a refresh waits for a rotation to end.
pub const WAITING: &str = "RefreshWaiting";

/// Whether a workload with these annotations names `secret` in [`IGNORED_SECRETS`].
pub fn ignores_secret(annotations: &crate::Labels, secret: &str) -> bool {
    annotations.get(IGNORED_SECRETS).is_some_and(|list| list.split(',').any(|it| it.trim() == secret))
}

/// The result of the login check of the values that the target has.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Checked {
    /// The server has accepted the new values.
    Accepted,
    /// The server has accepted the new values and rejected the previous ones, so every workload needs the new ones at
    /// once.
    CutOver,
    /// The server takes the values from the target, and has yet to accept them. Until then, no client gets them.
    Pending,
}

impl Checked {
    /// Reads the result from a Secret's metadata. Returns `None` if there is none, or if the values have changed since
    /// the check.
    pub fn of(metadata: &ObjectMeta) -> Option<Self> {
        let found = metadata.annotations.as_ref()?.get(RESULT)?;
        [Self::Accepted, Self::CutOver, Self::Pending]
            .into_iter()
            .find(|it| it.text(metadata).as_ref() == Some(found))
    }

    /// Records this result in a target's metadata, which must already have its [`HASH_ANNOTATION`].
    pub fn write(self, metadata: &mut ObjectMeta) {
        let entry = self.text(metadata).map(|text| (RESULT.to_owned(), text));
        metadata.annotations.get_or_insert_default().extend(entry);
    }

    /// Formats the value of [`RESULT`] for the values whose hash `metadata` has.
    fn text(self, metadata: &ObjectMeta) -> Option<String> {
        let name = match self {
            Self::Accepted => "accepted",
            Self::CutOver => "cut-over",
            Self::Pending => "pending",
        };
        Some(format!("{name} {}", metadata.annotations.as_ref()?.get(HASH_ANNOTATION)?))
    }
}
