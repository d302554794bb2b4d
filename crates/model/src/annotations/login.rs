//! The login check: its setting on an ExternalSecret, and its result on the target.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

use super::HASH_ANNOTATION;

/// On an ExternalSecret: the server that has to accept new values before they are delivered.
pub const CHECK: &str = "coffer.dev/check-login";
/// On an ExternalSecret: a longer time between its periodic checks and surveys than the operator's, such as `6h`.
pub const CHECK_INTERVAL: &str = "coffer.dev/check-interval";
/// On an ExternalSecret: the workloads, as `KIND/NAME` with commas between them, that may read its password without its
/// user name, because the name reaches them in another way.
pub const PASSWORD_ONLY_CONSUMERS: &str = "coffer.dev/password-only-consumers";
/// On a workload: the Secrets, with commas between them, that it reads without needing their new values. A database
/// that a chart bundles with its application does so.
pub const IGNORED_SECRETS: &str = "coffer.dev/ignored-secrets";
/// On a target: a [`Checked`] and the [`HASH_ANNOTATION`] of the values that it is about.
pub const RESULT: &str = "coffer.dev/login-checked";
/// The reason of the Ready condition while a credential that has logged in waits for its `deliveryDelay`.
pub const DELAYED: &str = "DeliveryDelayed";
/// That reason while the server rejects a credential in the target.
pub const REJECTED: &str = "LoginRejected";
/// That reason once a credential in the target has expired.
pub const EXPIRED: &str = "CredentialExpired";
/// That reason while the first credential is withheld, because a consumer would not get its user name.
pub const CONSUMER_WOULD_FAIL: &str = "ConsumerWouldFail";
/// That reason while a refresh waits for a rotation.
pub const WAITING: &str = "RefreshWaiting";

/// Whether a workload with these annotations names `secret` in [`IGNORED_SECRETS`].
pub fn ignores_secret(annotations: &crate::Labels, secret: &str) -> bool {
    annotations.get(IGNORED_SECRETS).is_some_and(|list| list.split(',').any(|it| it.trim() == secret))
}

/// What the server said just before the target got its values.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Checked {
    /// They have logged in.
    Accepted,
    /// They have logged in, and those before them were rejected. Every workload needs them at once.
    CutOver,
}

impl Checked {
    /// The result for the present values of a Secret. A later change of values ends it.
    pub fn of(metadata: &ObjectMeta) -> Option<Self> {
        let found = metadata.annotations.as_ref()?.get(RESULT)?;
        [Self::Accepted, Self::CutOver].into_iter().find(|it| it.text(metadata).as_ref() == Some(found))
    }

    /// Records it in a target that has its [`HASH_ANNOTATION`] already.
    pub fn write(self, metadata: &mut ObjectMeta) {
        let entry = self.text(metadata).map(|text| (RESULT.to_owned(), text));
        metadata.annotations.get_or_insert_default().extend(entry);
    }

    fn text(self, metadata: &ObjectMeta) -> Option<String> {
        let name = match self {
            Self::Accepted => "accepted",
            Self::CutOver => "cut-over",
        };
        Some(format!("{name} {}", metadata.annotations.as_ref()?.get(HASH_ANNOTATION)?))
    }
}
