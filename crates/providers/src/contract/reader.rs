//! Reading from a store.

use std::collections::BTreeMap;
use std::sync::Arc;

use async_trait::async_trait;
use coffer_types::SecretBytes;
use coffer_types::time::Timestamp;

use super::{Criteria, ProviderError, Search};

/// Values by key.
pub type SecretMap = BTreeMap<String, SecretBytes>;

/// The result of asking a store whether it works.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Validation {
    /// It works.
    Ready,
    /// It cannot be known (credentials that differ by namespace), and that is no failure.
    Unknown,
    /// It could not be found out.
    Undetermined(String),
}

/// What of the remote secret is read: the unit that several entries share.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord, Default)]
pub struct RemoteKey {
    /// The key.
    pub key: String,
    /// The version, or "".
    pub version: String,
    /// Whether the secret's metadata is wanted instead of its value.
    pub metadata: bool,
}

/// One reference to a remote value.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
pub struct RemoteRef {
    /// What is read.
    pub remote: RemoteKey,
    /// Which part of it, or "".
    pub property: String,
}

/// A search for secrets.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord, Default)]
pub struct Find {
    /// Where to look.
    pub path: Option<String>,
    /// A regular expression on the name.
    pub name: Option<String>,
    /// Tags that must be equal.
    pub tags: BTreeMap<String, String>,
    /// How keys are converted by providers that do so themselves.
    pub conversion: String,
}

/// The answer to one remote read; only its provider understands it.
#[derive(Debug, Clone)]
pub struct Document {
    /// The answer itself.
    pub content: Arc<SecretBytes>,
    /// The version that the store reported of what was read, or "". Never a part of the value.
    pub version: String,
}

impl Document {
    /// Wraps an answer.
    pub fn new(content: SecretBytes) -> Self {
        Self { content: Arc::new(content), version: String::new() }
    }

    /// The same answer as of `version`.
    #[must_use]
    pub fn with_version(self, version: impl Into<String>) -> Self {
        Self { version: version.into(), ..self }
    }

    /// The answer as text.
    ///
    /// # Errors
    /// When it is not UTF-8.
    pub fn text(&self) -> Result<&str, ProviderError> {
        std::str::from_utf8(self.content.expose())
            .map_err(|_| ProviderError::Config("the secret is not valid UTF-8".to_owned()))
    }
}

/// Where a property starts in the JSON document of a value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum PropertyRoot {
    /// A property may depend on any part of the document.
    Unknown,
    /// A property names a member of the document, or a path through its members.
    Document,
    /// A property starts in this member of the document.
    Member(&'static str),
}

/// A connection to one store with one set of credentials.
///
/// Within [`crate::absence::reported`], its reads return [`ProviderError::NotFound`] for more missing keys and
/// properties than those to which a deletion policy applies.
#[async_trait]
pub trait SecretsClient: Send + Sync {
    /// One remote read. What is made of it ([`SecretsClient::value`], [`SecretsClient::map`]) costs no other.
    async fn fetch(&self, remote: &RemoteKey) -> Result<Document, ProviderError>;

    /// Like [`SecretsClient::fetch`], with the time at which the values expire if the read has issued them.
    async fn fetch_leased(&self, remote: &RemoteKey) -> Result<(Document, Option<Timestamp>), ProviderError> {
        Ok((self.fetch(remote).await?, None))
    }

    /// One value of what was read.
    fn value(&self, document: &Document, remote: &RemoteRef) -> Result<SecretBytes, ProviderError>;

    /// Unless this is unknown, [`SecretsClient::value`] may get a document that has only the members on the path
    /// of its property. Many properties then cost one pass over the whole document.
    fn property_root(&self) -> PropertyRoot {
        PropertyRoot::Unknown
    }

    /// All values of what was read.
    fn map(&self, document: &Document, remote: &RemoteRef) -> Result<SecretMap, ProviderError>;

    /// What [`SecretsClient::get_secret`] answers when `fetch` found nothing.
    fn missing_value(&self, _remote: &RemoteRef) -> ProviderError {
        ProviderError::NotFound
    }

    /// All secrets that `find` describes.
    async fn get_all_secrets(&self, find: &Find) -> Result<SecretMap, ProviderError>;

    /// Which criteria [`SecretsClient::get_all_secrets`] applies.
    fn criteria(&self) -> Criteria {
        Criteria::All
    }

    /// Like [`SecretsClient::get_all_secrets`], with what else the store knows about the result.
    async fn search(&self, find: &Find) -> Result<Search, ProviderError> {
        Ok(Search::new(self.get_all_secrets(find).await?, find, self.criteria()))
    }

    /// Whether the store works with these credentials.
    async fn validate(&self) -> Result<Validation, ProviderError>;

    /// Which version of `key` the store holds now; `None` when it tells none. Never the value: a provider that
    /// can ask for the version alone does so, another one reads and drops the rest at once.
    async fn current_version(&self, key: &str) -> Result<Option<String>, ProviderError> {
        fetched_version(self, key).await
    }

    /// When the version that `remote` names was created. `None` if the store does not say.
    async fn version_date(&self, _remote: &RemoteKey) -> Result<Option<Timestamp>, ProviderError> {
        Ok(None)
    }

    /// Gives back what the connection holds at the store.
    async fn close(&self) {}

    /// Whether one [`SecretsClient::fetch`] serves every property of a key. If not, callers use
    /// [`SecretsClient::get_secret`] and [`SecretsClient::get_secret_map`], which the client overrides.
    fn shares_reads(&self) -> bool {
        true
    }

    /// Reads one value.
    async fn get_secret(&self, remote: &RemoteRef) -> Result<SecretBytes, ProviderError> {
        match self.fetch(&remote.remote).await {
            Ok(document) => self.value(&document, remote),
            Err(ProviderError::NotFound) => Err(self.missing_value(remote)),
            Err(error) => Err(error),
        }
    }

    /// Reads all values of one secret.
    async fn get_secret_map(&self, remote: &RemoteRef) -> Result<SecretMap, ProviderError> {
        let document = self.fetch(&remote.remote).await?;
        self.map(&document, remote)
    }
}

/// The version that a read of `key` tells; what was read is dropped.
///
/// # Errors
/// The read's.
pub async fn fetched_version<C: SecretsClient + ?Sized>(
    client: &C,
    key: &str,
) -> Result<Option<String>, ProviderError> {
    let remote = RemoteKey { key: key.to_owned(), ..RemoteKey::default() };
    let version = client.fetch(&remote).await?.version;
    Ok((!version.is_empty()).then_some(version))
}
