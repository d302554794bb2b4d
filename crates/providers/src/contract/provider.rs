//! A kind of store, as the operator sees it.

use std::sync::Arc;

use async_trait::async_trait;
use serde_json::Value as Json;

use super::{
    Address, Destination, Diagnosis, EventSource, Find, NameFilter, ProviderContext, ProviderError, Read,
    Rejection, Scope, SecretWriter, SecretsClient, Selectors,
};

/// One kind of external store.
///
/// The rules for diagnosing a store, for change notifications and for PushSecrets are taken from the built-in provider
/// with the same key, so a wrapper around one need not forward the methods after [`Provider::address`].
#[async_trait]
pub trait Provider: Send + Sync {
    /// Returns the provider's key in `spec.provider`, such as `vault`.
    fn key(&self) -> &'static str;

    /// Returns whether its stores can be read, written, or both.
    fn capabilities(&self) -> Capabilities;

    /// Returns the methods that a store with this `spec` lacks, although its capabilities would include them.
    fn missing_methods(&self, _spec: &Json) -> &'static [super::StoreMethod] {
        &[]
    }

    /// Returns whether upstream maintains this provider.
    fn maintenance(&self) -> Maintenance {
        Maintenance::Maintained
    }

    /// Checks a specification without a network; returns warnings.
    fn check(&self, spec: &Json, scope: &Scope) -> Result<Vec<String>, ProviderError>;

    /// Whether a ClusterSecretStore reads its credentials from the requesting namespace, so that each namespace has
    /// its own.
    fn is_referent(&self, _spec: &Json, _scope: &Scope) -> bool {
        false
    }

    /// Connects for reading and writing, through the caller's network and environment.
    async fn open(&self, spec: &Json, context: &ProviderContext) -> Result<Clients, ProviderError>;

    /// Returns the fields that a store with this `spec` applies, or `None` if that is not known.
    fn selectors_of(&self, _spec: &Json) -> Option<Selectors> {
        None
    }

    /// Whether Coffer's CRDs describe its spec. Any other provider decides for itself which fields it knows.
    fn has_built_in_spec(&self) -> bool {
        false
    }

    /// The store's address for display, without credentials.
    fn address(&self, _spec: &Json) -> Option<String> {
        None
    }

    /// Returns a name for the secret at `key` that is the same for every spelling of the store and the key, so that two
    /// references can be compared. A provider needs it only if there are several spellings.
    fn locate(&self, _spec: &Json, _key: &str) -> Option<String> {
        None
    }

    /// Whether its stores connect to a server, so that there is a connection to check.
    fn has_server(&self) -> bool {
        true
    }

    /// Interprets a failed response during the check of a store: whether it shows that the credentials work. `None`
    /// leaves that to the general rules.
    fn diagnosis(&self, _rejection: Rejection) -> Option<Diagnosis> {
        None
    }

    /// Returns this provider's own advice for a server that rejects the token of the ServiceAccount `account`, if it
    /// has any.
    fn account_advice(&self, _account: &str) -> Option<String> {
        None
    }

    /// Returns the names that the search `find` may return, to decide whether a change notification concerns it. The
    /// default admits every name.
    fn name_filter<'a>(&self, _find: &'a Find) -> NameFilter<'a> {
        NameFilter::default()
    }

    /// Whether an ExternalSecret's `read` may return one of the secrets that a cloud has announced as changed, and so
    /// needs a refresh. Each change has the announcing service, and the secret's name there.
    fn is_changed(&self, _spec: &Json, _read: Read<'_>, _changes: &[(&EventSource, &str)]) -> bool {
        false
    }

    /// Whether the provider rejects a push to an existing secret at `address` that lacks the tag of pushed secrets,
    /// whatever the PushSecret permits.
    fn requires_marker(&self, _address: &Address) -> bool {
        false
    }

    /// Whether a push writes a Kubernetes Secret, which may be the PushSecret's own source.
    fn writes_kubernetes_secrets(&self) -> bool {
        false
    }

    /// Returns the namespace and name of the Kubernetes Secret that a push to `destination` writes, in whichever
    /// cluster.
    fn kubernetes_secret(&self, _spec: &Json, _destination: &Destination) -> Option<(String, String)> {
        None
    }
}

/// The clients of one store with one set of credentials.
#[derive(Clone)]
pub struct Clients {
    /// Reads, validates and closes. A write-only store returns errors from the read methods.
    pub reader: Arc<dyn SecretsClient>,
    /// Pushes and deletes, if the store supports it.
    pub writer: Option<Arc<dyn SecretWriter>>,
}

impl Clients {
    /// Wraps a client that cannot write.
    pub fn read_only(client: impl SecretsClient + 'static) -> Self {
        Self { reader: Arc::new(client), writer: None }
    }

    /// Wraps a client that implements both traits.
    pub fn read_write(client: impl SecretsClient + SecretWriter + 'static) -> Self {
        let client = Arc::new(client);
        Self { reader: client.clone(), writer: Some(client) }
    }
}

/// What can be done with a store.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Capabilities {
    /// Values are read only.
    ReadOnly,
    /// Values are written only.
    WriteOnly,
    /// Values are read and written.
    ReadWrite,
}

impl Capabilities {
    /// Returns the value for `status.capabilities`.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::ReadOnly => "ReadOnly",
            Self::WriteOnly => "WriteOnly",
            Self::ReadWrite => "ReadWrite",
        }
    }
}

/// Whether upstream maintains a provider.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Maintenance {
    /// Upstream maintains the provider.
    Maintained,
    /// The provider has no maintainer upstream.
    NotMaintained,
    /// Upstream is going to remove the provider.
    Deprecated,
}
