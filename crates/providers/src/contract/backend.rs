//! The typed interface that a store implements.

use std::sync::Arc;

use async_trait::async_trait;
use coffer_types::SecretBytes;
use schemars::generate::SchemaSettings;
use schemars::{JsonSchema, Schema};
use serde::de::DeserializeOwned;
use serde_json::Value as Json;

use super::context::namespace_required;
use super::selecting::SelectingClient;
use super::{
    Address, Capabilities, Clients, Destination, Diagnosis, Document, EventSource, Evidence, Find,
    Maintenance, NameFilter, Operation, OwnIdentity, Provider, ProviderContext, Read, Rejection, RemoteKey,
    RemoteRef, Result, Scope, SecretMap, SecretsClient, Selectors, Tested, Validation, parse,
};

/// A kind of external store. Every backend is also a [`Provider`].
///
/// The rules for change notifications, for the tags of pushed secrets and for diagnosing a store are looked up by key
/// in the registry.
#[async_trait]
pub trait StoreBackend: Send + Sync + 'static {
    /// The key in `spec.provider`.
    const KEY: &'static str;
    /// The value of `status.capabilities`.
    const CAPABILITIES: Capabilities;
    /// The fields of a reference or a search that its client applies, for each kind of store that a spec can
    /// describe. The others are rejected or applied before they reach the client.
    const SELECTORS: &'static [Selectors] = &[Selectors::KEY_ONLY];
    /// What its stores can do.
    const OPERATIONS: &'static [Operation];
    /// How a response proves that a key does not exist. The behaviour suite checks this against the server or mock.
    const ABSENCE: Evidence = Evidence::UNSPECIFIC;
    /// How the provider was verified.
    const TESTED: Tested;
    /// Whether the External Secrets Operator maintains this provider.
    const MAINTENANCE: Maintenance = Maintenance::Maintained;
    /// Whether there is a server to connect to.
    const HAS_SERVER: bool = true;
    /// Whether a push writes a Kubernetes Secret, which may be its own source.
    const WRITES_KUBERNETES_SECRETS: bool = false;

    /// The spec. Its schema and doc comments become the CRD and the reference page.
    type Spec: DeserializeOwned + JsonSchema + Send + Sync;

    /// Checks a spec without I/O and returns warnings.
    fn validate(spec: &Self::Spec, scope: &Scope) -> Result<Vec<String>>;

    /// Which of [`Self::SELECTORS`] describes `spec`.
    fn selectors(_spec: &Self::Spec) -> Selectors {
        Self::SELECTORS[0]
    }

    /// The methods that a store with this `spec` lacks, although [`Self::CAPABILITIES`] would include them.
    fn lacks(_spec: &Self::Spec) -> &'static [super::StoreMethod] {
        &[]
    }

    /// The store's address, for display.
    fn endpoint(_spec: &Self::Spec) -> Option<String> {
        None
    }

    /// A name of the secret at `key` that is the same for every spelling of the store and the key. It is only
    /// compared, and is needed only where there are several spellings.
    fn location(_spec: &Self::Spec, _key: &str) -> Option<String> {
        None
    }

    /// The part of `spec`, which may be invalid, that makes a login use the operator's own identity.
    fn own_identity(_spec: &Json) -> Option<OwnIdentity> {
        None
    }

    /// Creates the clients. Resolve every credential here at least once: what was resolved decides
    /// which namespaces share the clients and which Secrets invalidate them.
    async fn build(spec: Self::Spec, context: &ProviderContext) -> Result<Clients>;

    /// Interprets a failed response during the check of a store: whether it shows that the credentials work. `None`
    /// leaves that to the general rules.
    fn diagnose(_rejection: Rejection) -> Option<Diagnosis> {
        None
    }

    /// Returns this store's own advice for a server that rejects the token of the ServiceAccount `account`, if it
    /// has any.
    fn advise_on_account(_account: &str) -> Option<String> {
        None
    }

    /// Returns the names that the search `find` may return, to decide whether a change notification concerns it. Stores
    /// give `path` and `name` meanings of their own, so the default admits every name.
    fn filter_names(_find: &Find) -> NameFilter<'_> {
        NameFilter::default()
    }

    /// Returns the names under which the store may see the secret that a cloud's change notification calls `id`. There
    /// are none if the store does not read from the announcing service, `source`.
    fn changed_names<'a>(_spec: &Self::Spec, _source: &EventSource, _id: &'a str) -> Vec<&'a str> {
        Vec::new()
    }

    /// Whether an ExternalSecret's remote `key` refers to the secret `name`, which a cloud has announced as changed.
    fn is_changed_key(_spec: &Self::Spec, _source: &EventSource, name: &str, key: &str) -> bool {
        key == name
    }

    /// Whether the provider rejects a push to an existing secret at `address` that lacks the tag of pushed secrets,
    /// whatever the PushSecret permits.
    fn is_guarded(_address: &Address) -> bool {
        false
    }

    /// The namespace and name of the Kubernetes Secret that a push to `destination` writes, in whichever cluster.
    fn target_secret(_spec: &Self::Spec, _destination: &Destination) -> Option<(String, String)> {
        None
    }
}

#[async_trait]
impl<B: StoreBackend> Provider for B {
    fn key(&self) -> &'static str {
        B::KEY
    }

    fn capabilities(&self) -> Capabilities {
        B::CAPABILITIES
    }

    fn missing_methods(&self, spec: &Json) -> &'static [super::StoreMethod] {
        parse_spec::<B>(spec).map_or(&[], |spec| B::lacks(&spec))
    }

    fn maintenance(&self) -> Maintenance {
        B::MAINTENANCE
    }

    fn check(&self, spec: &Json, scope: &Scope) -> Result<Vec<String>> {
        B::validate(&parse_spec::<B>(spec)?, scope)
    }

    fn is_referent(&self, spec: &Json, scope: &Scope) -> bool {
        scope.cluster && has_relative_reference(spec)
    }

    async fn open(&self, spec: &Json, context: &ProviderContext) -> Result<Clients> {
        let parsed = parse_spec::<B>(spec)?;
        let selectors = B::selectors(&parsed);
        match B::build(parsed, &context.with_spec(B::KEY, spec)).await {
            Ok(Clients { reader: client, writer }) => {
                Ok(Clients { reader: Arc::new(SelectingClient { client, selectors }), writer })
            }
            Err(_) if context.lacks_namespace() => Ok(Clients::read_only(Unresolved)),
            Err(error) => Err(error),
        }
    }

    fn selectors_of(&self, spec: &Json) -> Option<Selectors> {
        parse_spec::<B>(spec).ok().as_ref().map(B::selectors)
    }

    fn has_built_in_spec(&self) -> bool {
        crate::registry::store(B::KEY).is_some()
    }

    fn address(&self, spec: &Json) -> Option<String> {
        B::endpoint(&parse_spec::<B>(spec).ok()?).map(|address| coffer_http::redact_url(&address))
    }

    fn locate(&self, spec: &Json, key: &str) -> Option<String> {
        B::location(&parse_spec::<B>(spec).ok()?, key)
    }

    fn has_server(&self) -> bool {
        B::HAS_SERVER
    }

    fn diagnosis(&self, rejection: Rejection) -> Option<Diagnosis> {
        B::diagnose(rejection)
    }

    fn account_advice(&self, account: &str) -> Option<String> {
        B::advise_on_account(account)
    }

    fn name_filter<'a>(&self, find: &'a Find) -> NameFilter<'a> {
        B::filter_names(find)
    }

    fn is_changed(&self, spec: &Json, read: Read<'_>, changes: &[(&EventSource, &str)]) -> bool {
        let Ok(spec) = parse_spec::<B>(spec) else { return false };
        let mut names = changes.iter().flat_map(|&(source, id)| {
            B::changed_names(&spec, source, id).into_iter().map(move |name| (source, name))
        });
        match read {
            Read::Key(key) => names.any(|(source, name)| B::is_changed_key(&spec, source, name, key)),
            Read::Find(find) => {
                B::filter_names(find).admits_any(&Vec::from_iter(names.map(|(_, name)| name)))
            }
        }
    }

    fn requires_marker(&self, address: &Address) -> bool {
        B::is_guarded(address)
    }

    fn writes_kubernetes_secrets(&self) -> bool {
        B::WRITES_KUBERNETES_SECRETS
    }

    fn kubernetes_secret(&self, spec: &Json, destination: &Destination) -> Option<(String, String)> {
        B::target_secret(&parse_spec::<B>(spec).ok()?, destination)
    }
}

/// The schema of a spec, without references.
pub(crate) fn schema<T: JsonSchema>() -> Schema {
    let settings = SchemaSettings::draft2020_12().with(|settings| settings.inline_subschemas = true);
    settings.into_generator().into_root_schema_for::<T>()
}

fn parse_spec<B: StoreBackend>(spec: &Json) -> Result<B::Spec> {
    parse(spec, &format!("invalid {} provider", B::KEY))
}

/// Whether anything in `spec` looks like a reference without a namespace. This is an estimate for
/// callers that must decide before connecting; [`ProviderContext::is_per_namespace`] is exact.
fn has_relative_reference(spec: &Json) -> bool {
    match spec {
        Json::Object(fields) => {
            (spec["name"].is_string() && spec["namespace"].as_str().is_none_or(str::is_empty))
                || fields.values().any(has_relative_reference)
        }
        Json::Array(items) => items.iter().any(has_relative_reference),
        _ => false,
    }
}

/// The client of a ClusterSecretStore that has per-namespace credentials and was opened without a namespace.
struct Unresolved;

#[async_trait]
impl SecretsClient for Unresolved {
    async fn fetch(&self, _: &RemoteKey) -> Result<Document> {
        Err(namespace_required())
    }

    fn value(&self, _: &Document, _: &RemoteRef) -> Result<SecretBytes> {
        Err(namespace_required())
    }

    fn map(&self, _: &Document, _: &RemoteRef) -> Result<SecretMap> {
        Err(namespace_required())
    }

    async fn get_all_secrets(&self, _: &Find) -> Result<SecretMap> {
        Err(namespace_required())
    }

    async fn validate(&self) -> Result<Validation> {
        Ok(Validation::Unknown)
    }
}
