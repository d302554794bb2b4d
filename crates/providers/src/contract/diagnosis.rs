//! The causes of a provider's errors, and what they show about a store.

/// The particular cause of a [`super::ProviderError`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Cause {
    /// The store uses the process's own cloud identity, and none is available.
    NoIdentity,
    /// The spec leads to an invalid URL.
    InvalidUrl,
    /// The server accepted the credentials and denied the operation.
    Forbidden,
    /// The secret does not exist, in a store to which no deletion policy applies.
    NoSuchSecret,
    /// The server does not serve the kind of resource that the spec names.
    NoSuchResource,
    /// Somebody else has taken the name that was chosen for a new credential, so the caller has to choose another.
    NameTaken,
    /// The service has issued a credential that the spec cannot use, and that stays valid. A retry would add
    /// another.
    CredentialLost,
    /// The service has reached its limit of credentials, and issues none until an existing one is revoked.
    ServerFull,
    /// A revocation has left a credential that may be valid, and a retry would not remove it either.
    StaysValid,
    /// A revocation could not connect to its database, or could not log in there.
    NoConnection,
    /// A revocation has reached its database, where a statement has failed.
    StatementFailed,
    /// A database server offers no TLS, which the connection requires.
    NoTls,
    /// The caller may change nothing, and the read could issue or change a credential.
    WouldIssue,
    /// The server has failed all recent requests of the store, so the error is the same for each.
    Outage,
}

/// An HTTP response that made a provider fail while a store was being checked. It is interpreted to find out whether
/// the credentials work.
#[derive(Debug, Clone, Copy)]
pub struct Rejection {
    /// The HTTP status code.
    pub status: u16,
    /// The cause, if the provider reported one.
    pub cause: Option<Cause>,
    /// Whether the store had passed its validation, and the failed request was a trial read of a key that need not
    /// exist.
    pub is_probe: bool,
}

impl Rejection {
    /// Describes a response.
    pub fn new(status: u16, cause: Option<Cause>, is_probe: bool) -> Self {
        Self { status, cause, is_probe }
    }
}

/// What a failed response during the check of a store shows about the store's credentials.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Diagnosis {
    /// The credentials work.
    Accepted,
    /// The credentials work, but not for the key that was read.
    KeyDenied,
    /// The status shows neither that the credentials work nor that they fail.
    Inconclusive,
    /// The store cannot work until this fix is applied.
    Failed(&'static str),
}
