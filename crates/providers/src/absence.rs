//! Which stores can show that a secret does not exist, and how a caller learns of it.
//!
//! [`ProviderError::NotFound`] triggers a deletion policy, so a provider returns it only where the External Secrets
//! Operator applies one. For other missing keys and properties it has that operator's message. A caller that can do
//! without the value wraps its read in [`reported`], and then gets `NotFound` for those too.

use crate::contract::ProviderError;

tokio::task_local! {
    static IS_REPORTED: ();
}

/// How a store's response proves that a key does not exist, or why it cannot. It decides whether a caller can tell a
/// missing key from a failed read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Evidence {
    /// The service has its own error for a missing key, which no proxy sends.
    OwnError,
    /// The service lists what the login may see, so a key that is not listed counts as missing.
    Listing,
    /// The response does not prove absence, for the given reason.
    Inconclusive(&'static str),
}

const LIKE_PROXY: Evidence = Evidence::Inconclusive("its 404 looks like that of a proxy");
const LIKE_DENIAL: Evidence = Evidence::Inconclusive("it sends the same response for a forbidden one");
const UNSPECIFIC: Evidence = Evidence::Inconclusive("it has no error that is known to mean only that");

/// How each built-in store that can be read shows that a key is missing. The behaviour suite checks each row against
/// the store's server or mock.
const STORES: &[(&str, Evidence)] = &[
    ("akeyless", LIKE_PROXY),
    ("aws", Evidence::OwnError),
    ("azurekv", Evidence::OwnError),
    ("barbican", Evidence::OwnError),
    ("beyondtrust", Evidence::Listing),
    ("beyondtrustworkloadcredentials", LIKE_PROXY),
    ("bitwardensecretsmanager", Evidence::Listing),
    ("chef", Evidence::OwnError),
    ("cloudrusm", Evidence::OwnError),
    ("conjur", LIKE_DENIAL),
    ("crd", Evidence::OwnError),
    ("delinea", Evidence::OwnError),
    ("doppler", Evidence::Listing),
    ("dvls", LIKE_PROXY),
    ("fake", Evidence::Listing),
    ("fortanix", Evidence::OwnError),
    ("gcpsm", Evidence::OwnError),
    ("gitlab", Evidence::OwnError),
    ("ibm", Evidence::OwnError),
    ("infisical", Evidence::OwnError),
    ("keepersecurity", Evidence::Listing),
    ("kubernetes", Evidence::OwnError),
    ("nebiusmysterybox", Evidence::OwnError),
    ("onboardbase", Evidence::Listing),
    ("onepassword", Evidence::Listing),
    ("onepasswordSDK", UNSPECIFIC),
    ("openBao", Evidence::OwnError),
    ("oracle", LIKE_DENIAL),
    ("ovh", Evidence::OwnError),
    ("passbolt", LIKE_DENIAL),
    ("passworddepot", Evidence::Listing),
    ("previder", LIKE_PROXY),
    ("pulumi", UNSPECIFIC),
    ("scaleway", Evidence::OwnError),
    ("secretserver", LIKE_PROXY),
    ("senhasegura", Evidence::Listing),
    ("vault", Evidence::OwnError),
    ("volcengine", UNSPECIFIC),
    ("webhook", LIKE_PROXY),
    ("yandexcertificatemanager", Evidence::OwnError),
    ("yandexlockbox", Evidence::OwnError),
];

/// Returns how the store with this key in `spec.provider` proves that a secret does not exist.
///
/// `None` for a store that cannot be read, and for that of another crate, which has to keep the contract of
/// [`ProviderError::NotFound`] itself.
pub fn evidence(provider: &str) -> Option<Evidence> {
    STORES.iter().find(|(key, _)| *key == provider).map(|(_, evidence)| *evidence)
}

/// Runs a read for a caller that can do without the value. Every key or property that is certainly missing then gives
/// [`ProviderError::NotFound`], which is otherwise kept for the cases where ESO applies a deletion policy.
pub async fn reported<T>(read: impl Future<Output = T>) -> T {
    IS_REPORTED.scope((), read).await
}

/// Whether the caller wants [`ProviderError::NotFound`] for everything that is certainly missing, which it requests by
/// running its read within [`reported`].
pub fn is_reported() -> bool {
    IS_REPORTED.try_with(|()| ()).is_ok()
}

/// Runs `select`, which picks a property from a value, possibly on another thread. With `is_reported`, a property that
/// is certainly missing gives [`ProviderError::NotFound`], as within [`reported`].
pub fn reported_if<T>(is_reported: bool, select: impl FnOnce() -> T) -> T {
    if is_reported { IS_REPORTED.sync_scope((), select) } else { select() }
}

/// Returns the error for a key or property that is certainly missing, but to which ESO applies no deletion policy. It
/// is `error`, unless the caller has requested `NotFound` through [`reported`].
pub(crate) fn absent(error: ProviderError) -> ProviderError {
    if is_reported() { ProviderError::NotFound } else { error }
}

/// Returns the error for a key or property that may be missing. It is `NotFound` only if that `is_certain` and the
/// caller has requested it through [`reported`], and otherwise `error`.
pub(crate) fn absent_if(is_certain: bool, error: ProviderError) -> ProviderError {
    if is_certain { absent(error) } else { error }
}
