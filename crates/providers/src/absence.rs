//! Which stores can show that a secret does not exist.

use crate::contract::ProviderError;

/// How a store's response proves that a key does not exist, or why it cannot. It decides whether a caller can tell a
/// missing key from a failed read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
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
/// `None` for a store that cannot be read.
pub fn evidence(provider: &str) -> Option<Evidence> {
    STORES.iter().find(|(key, _)| *key == provider).map(|(_, evidence)| *evidence)
}

/// Marks `error` as that of a key or property which is certainly missing, if it `is_certain`.
pub(crate) fn absent_if(is_certain: bool, error: ProviderError) -> ProviderError {
    if is_certain { error.absent() } else { error }
}
