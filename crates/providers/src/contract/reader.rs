//! Reading from a store.

use std::collections::BTreeMap;
use std::sync::Arc;

use async_trait::async_trait;
use coffer_types::SecretBytes;
use coffer_types::time::Timestamp;

use super::{ProviderError, Search};

/// Values by key.
pub type SecretMap = BTreeMap<String, SecretBytes>;

/// The result of checking whether a store works.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Validation {
    /// The store works.
    Ready,
    /// The store cannot be checked, for example because its credentials differ by namespace. That is no failure.
    Unknown,
    /// The check gave no clear result, for this reason.
    Undetermined(String),
}

/// The secret and version that one request reads from a store. An ExternalSecret's entries that differ only in their
/// property share it.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord, Default)]
pub struct RemoteKey {
    /// The secret's name or path in the store.
    pub key: String,
    /// The version, or "".
    pub version: String,
    /// Whether the secret's metadata is wanted instead of its value.
    pub metadata: bool,
}

impl RemoteKey {
    /// Whether it names no version, or the one that every store returns without a version.
    pub(crate) fn is_latest(&self) -> bool {
        self.version.is_empty() || self.version.eq_ignore_ascii_case("latest")
    }
}

/// One reference to a remote value.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
pub struct RemoteRef {
    /// The secret and version to read.
    pub remote: RemoteKey,
    /// The property to select from the secret, or "" for all of it.
    pub property: String,
}

/// A search for secrets.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord, Default)]
pub struct Find {
    /// The path or prefix to search under. Its exact meaning depends on the store.
    pub path: Option<String>,
    /// A regular expression on the name.
    pub name: Option<String>,
    /// Tags that must be equal.
    pub tags: BTreeMap<String, String>,
    /// The search's `conversionStrategy`, for providers that convert the names to Secret keys themselves.
    pub conversion: String,
}

impl Find {
    /// Whether `name` is below `path`, for a store whose service has no such filter. If the name has folders, the path
    /// has to be one of them, so that `app` does not select `app-admin/key`. Otherwise it is the start of the name.
    pub(crate) fn is_in_path(&self, name: &str) -> bool {
        let path = self.path.as_deref().unwrap_or_default().trim_start_matches('/');
        let is_boundary = |rest: &str| rest.is_empty() || rest.starts_with('/') || path.ends_with('/');
        let rest = name.trim_start_matches('/').strip_prefix(path);
        path.is_empty() || rest.is_some_and(|rest| !name.contains('/') || is_boundary(rest))
    }
}

/// The response to one remote read, in a format that only its provider understands.
#[derive(Debug, Clone)]
pub struct Document {
    /// The bytes that the provider has read.
    pub content: Arc<SecretBytes>,
    /// The version that the store reported for the secret, or "". It never contains a part of the value.
    pub version: String,
    /// When the store has said that it will replace the secret by itself.
    pub changes: Option<Timestamp>,
}

impl Document {
    /// Creates a document without a version.
    pub fn new(content: SecretBytes) -> Self {
        Self { content: Arc::new(content), version: String::new(), changes: None }
    }

    /// Sets the version that the store reported.
    #[must_use]
    pub fn with_version(self, version: impl Into<String>) -> Self {
        Self { version: version.into(), ..self }
    }

    /// Returns the content as a string.
    ///
    /// # Errors
    /// When it is not UTF-8.
    pub fn text(&self) -> Result<&str, ProviderError> {
        std::str::from_utf8(self.content.expose())
            .map_err(|_| ProviderError::config("the secret is not valid UTF-8"))
    }
}

/// Where the path of a `property` starts in the JSON that a provider has fetched. Knowing it lets a caller pass on only
/// the members that the property needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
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
/// A read of a key or property that is certainly missing fails with [`super::Absence::Certain`].
#[async_trait]
pub trait SecretsClient: Send + Sync {
    /// Reads one secret from the store. [`SecretsClient::value`] and [`SecretsClient::map`] then work on the result
    /// without another request.
    async fn fetch(&self, remote: &RemoteKey) -> Result<Document, ProviderError>;

    /// Reads one secret. If the read itself has issued a credential, as a dynamic secret of Vault does, also returns
    /// when that expires.
    async fn fetch_leased(&self, remote: &RemoteKey) -> Result<(Document, Option<Timestamp>), ProviderError> {
        Ok((self.fetch(remote).await?, None))
    }

    /// Selects the value that `remote` refers to from a fetched document.
    fn value(&self, document: &Document, remote: &RemoteRef) -> Result<SecretBytes, ProviderError>;

    /// Returns where properties start in a document. Unless that is unknown, [`SecretsClient::value`] may get a
    /// document that has only the members on the path of its property. Many properties then cost one pass over the
    /// whole document.
    fn property_root(&self) -> PropertyRoot {
        PropertyRoot::Unknown
    }

    /// Splits a fetched document into keys and values, for `dataFrom.extract`.
    fn map(&self, document: &Document, remote: &RemoteRef) -> Result<SecretMap, ProviderError>;

    /// The secrets that match every filter of `find`. A store that cannot search keeps the default.
    async fn get_all_secrets(&self, _find: &Find) -> Result<SecretMap, ProviderError> {
        Err(ProviderError::config("this store cannot search"))
    }

    /// [`SecretsClient::get_all_secrets`], with what else the search has shown.
    async fn search(&self, find: &Find) -> Result<Search, ProviderError> {
        Ok(Search { values: self.get_all_secrets(find).await?, ..Search::default() })
    }

    /// Whether the store works with these credentials.
    async fn validate(&self) -> Result<Validation, ProviderError>;

    /// Returns the store's current version of `key`, or `None` if it reports none. A provider that can request the
    /// version alone does so. Any other reads the secret and drops its value at once.
    async fn current_version(&self, key: &str) -> Result<Option<String>, ProviderError> {
        fetched_version(self, key).await
    }

    /// When the version that `remote` names was created. `None` if the store does not say.
    async fn version_date(&self, _remote: &RemoteKey) -> Result<Option<Timestamp>, ProviderError> {
        Ok(None)
    }

    /// Releases what the connection holds at the store, such as a token.
    async fn close(&self) {}

    /// Whether one [`SecretsClient::fetch`] serves every property of a key. If not, callers use
    /// [`SecretsClient::get_secret`] and [`SecretsClient::get_secret_map`], which the client overrides.
    fn shares_reads(&self) -> bool {
        true
    }

    /// Reads one value.
    async fn get_secret(&self, remote: &RemoteRef) -> Result<SecretBytes, ProviderError> {
        let document = self.fetch(&remote.remote).await?;
        self.value(&document, remote)
    }

    /// Reads all values of one secret.
    async fn get_secret_map(&self, remote: &RemoteRef) -> Result<SecretMap, ProviderError> {
        let document = self.fetch(&remote.remote).await?;
        self.map(&document, remote)
    }
}

/// Reads `key` and returns only the version that the store reported, if any.
///
/// # Errors
/// The error of the read.
pub async fn fetched_version<C: SecretsClient + ?Sized>(
    client: &C,
    key: &str,
) -> Result<Option<String>, ProviderError> {
    let remote = RemoteKey { key: key.to_owned(), ..RemoteKey::default() };
    let version = client.fetch(&remote).await?.version;
    Ok((!version.is_empty()).then_some(version))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_is_a_whole_folder_or_the_start_of_a_name_without_folders() {
        for (path, name, expected) in [
            ("app", "app/db", true),
            ("/app/", "app/db", true),
            ("app", "/app", true),
            ("app", "app-admin/db", false),
            ("app", "/app-admin", false),
            ("app", "app-admin", true),
            ("app", "my-app", false),
            ("/", "any/name", true),
        ] {
            assert_eq!(
                Find { path: Some(path.to_owned()), ..Find::default() }.is_in_path(name),
                expected,
                "{path} {name}"
            );
        }
    }
}
