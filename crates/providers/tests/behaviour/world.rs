//! The cluster, clock and environment that a provider sees in tests.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use coffer_providers::contract::{
    Access, AccessError, Address, Ambient, Calls, Cause, Clients, Destination, Found, Generated,
    GeneratorKind, ProviderContext, ProviderError, Push, PushRef, Receipt, RemoteKey, RemoteRef, Scope,
    SecretMap, SecretWriter, ServiceAccount, Services, SourceSecret, StaticEnvironment,
};
use coffer_providers::registry;
use coffer_runtime::clock::SystemClock;
use coffer_sim::random::SeededRandom;
use coffer_types::SecretBytes;
use coffer_types::time::{Clock, Sleep, Timestamp};
use parking_lot::Mutex;
use serde_json::{Value as Json, json};

use crate::network::TestNetwork;

/// The namespace of the store and of every object in [`Cluster`].
pub(crate) const NAMESPACE: &str = "team";

type Strings = BTreeMap<String, String>;

#[derive(Default)]
pub(crate) struct World {
    pub(crate) cluster: Arc<Cluster>,
    pub(crate) clock: Arc<SkippingClock>,
    pub(crate) network: TestNetwork,
    pub(crate) environment: StaticEnvironment,
}

impl World {
    /// Sets one key of a Secret and returns its selector.
    pub(crate) fn secret(&self, name: &str, key: &str, value: impl AsRef<[u8]>) -> Json {
        let mut secrets = self.cluster.secrets.lock();
        secrets.entry(name.to_owned()).or_default().insert(key.to_owned(), value.as_ref().to_vec().into());
        json!({"name": name, "key": key})
    }

    /// Creates a ServiceAccount whose token requests return `token`, and returns its selector.
    pub(crate) fn service_account(&self, name: &str, annotations: &[(&str, &str)], token: &str) -> Json {
        let account = ServiceAccount { annotations: strings(annotations), secrets: Vec::new() };
        self.cluster.accounts.lock().insert(name.to_owned(), account);
        self.cluster.tokens.lock().insert(name.to_owned(), token.to_owned());
        json!({"name": name})
    }

    /// The context of a SecretStore or generator in [`NAMESPACE`].
    pub(crate) fn context(&self) -> ProviderContext {
        self.context_for(scope(false, NAMESPACE))
    }

    pub(crate) fn context_for(&self, scope: Scope) -> ProviderContext {
        let base = Services {
            access: self.cluster.clone(),
            clock: self.clock.clone(),
            random: SeededRandom::of_test(),
            calls: self.cluster.clone(),
            retry: None,
        };
        let ambient = Ambient {
            network: Arc::new(self.network.clone()),
            environment: Arc::new(self.environment.clone()),
        };
        ProviderContext::new(scope, base, ambient)
    }

    /// Validates a SecretStore's spec and connects to it.
    pub(crate) async fn open(&self, key: &str, spec: &Json) -> Result<Clients, ProviderError> {
        let provider = registry::store(key).unwrap();
        provider.check(spec, &scope(false, NAMESPACE))?;
        provider.open(spec, &self.context()).await
    }

    /// Reads `key` as a report does, and returns whether the store has declined because that could issue a credential.
    #[allow(dead_code, reason = "other test targets include this file and do not call it")]
    pub(crate) async fn report_skips(&self, provider: &str, spec: &Json, key: &str) -> bool {
        let clients =
            registry::store(provider).unwrap().open(spec, &self.context().read_only()).await.unwrap();
        let result = read(&clients, key, "").await;
        result.inspect_err(|error| assert!(error.is(Cause::WouldIssue), "{error}")).is_err()
    }
}

/// Objects by name.
#[derive(Default)]
pub(crate) struct Cluster {
    pub(crate) secrets: Mutex<BTreeMap<String, SecretMap>>,
    pub(crate) secret_labels: Mutex<BTreeMap<String, Strings>>,
    pub(crate) config_maps: Mutex<BTreeMap<String, Strings>>,
    pub(crate) accounts: Mutex<BTreeMap<String, ServiceAccount>>,
    pub(crate) account_labels: Mutex<BTreeMap<String, Strings>>,
    /// Tokens by ServiceAccount. The pod's own is that of `operator`.
    pub(crate) tokens: Mutex<Strings>,
    /// The audiences and lifetime of each token request.
    pub(crate) token_requests: Mutex<Vec<(Vec<String>, i64)>>,
    /// The name and outcome of each counted call.
    pub(crate) calls: Mutex<Vec<(&'static str, bool)>>,
}

fn lookup<T: Clone>(
    objects: &Mutex<BTreeMap<String, T>>,
    namespace: &str,
    name: &str,
) -> Result<T, AccessError> {
    let found = objects.lock().get(name).filter(|_| namespace == NAMESPACE).cloned();
    found.ok_or_else(|| AccessError { message: format!("{namespace}/{name} not found"), is_absent: true })
}

#[async_trait]
impl Access for Cluster {
    async fn secret(&self, namespace: &str, name: &str) -> Result<Arc<SecretMap>, AccessError> {
        lookup(&self.secrets, namespace, name).map(Arc::new)
    }

    async fn secret_labels(&self, namespace: &str, name: &str) -> Result<Strings, AccessError> {
        lookup(&self.secrets, namespace, name)?;
        Ok(lookup(&self.secret_labels, namespace, name).unwrap_or_default())
    }

    async fn config_map(&self, namespace: &str, name: &str) -> Result<Strings, AccessError> {
        lookup(&self.config_maps, namespace, name)
    }

    async fn service_account(&self, namespace: &str, name: &str) -> Result<ServiceAccount, AccessError> {
        lookup(&self.accounts, namespace, name)
    }

    async fn service_account_labels(&self, namespace: &str, name: &str) -> Result<Strings, AccessError> {
        lookup(&self.accounts, namespace, name)?;
        Ok(lookup(&self.account_labels, namespace, name).unwrap_or_default())
    }

    async fn service_account_token(
        &self,
        namespace: &str,
        name: &str,
        audiences: &[String],
        seconds: i64,
    ) -> Result<SecretBytes, AccessError> {
        self.token_requests.lock().push((audiences.to_vec(), seconds));
        lookup(&self.tokens, namespace, name).map(SecretBytes::from)
    }

    async fn pod_token(&self) -> Result<SecretBytes, AccessError> {
        lookup(&self.tokens, NAMESPACE, "operator").map(SecretBytes::from)
    }
}

impl Calls for Cluster {
    fn observe(&self, _: &'static str, call: &'static str, success: bool) {
        self.calls.lock().push((call, success));
    }
}

/// Sleeping advances monotonic time at once. Wall time is real, because servers check signatures against it.
#[derive(Default)]
pub(crate) struct SkippingClock(Mutex<Duration>);

impl SkippingClock {
    pub(crate) fn advance(&self, by: Duration) {
        *self.0.lock() += by;
    }
}

impl Clock for SkippingClock {
    fn now(&self) -> Timestamp {
        SystemClock::new().now()
    }

    fn monotonic(&self) -> Duration {
        *self.0.lock()
    }

    fn sleep(&self, duration: Duration) -> Sleep {
        self.advance(duration);
        Box::pin(std::future::ready(()))
    }
}

pub(crate) fn scope(cluster: bool, namespace: &str) -> Scope {
    Scope { cluster, store: "store".to_owned(), namespace: namespace.to_owned() }
}

pub(crate) fn remote_ref(key: &str, property: &str) -> RemoteRef {
    RemoteRef {
        remote: RemoteKey { key: key.to_owned(), ..RemoteKey::default() },
        property: property.to_owned(),
    }
}

pub(crate) fn push_ref(key: &str, property: &str) -> PushRef {
    PushRef { key: key.to_owned(), property: property.to_owned() }
}

/// Pushes one value.
pub(crate) async fn push(clients: &Clients, remote: &PushRef, value: &[u8]) -> Result<(), ProviderError> {
    let push = Push { secret: &source(value), secret_key: "value", remote, metadata: None };
    clients.writer.as_ref().unwrap().push(&push).await
}

/// An entry of a PushSecret whose source has one key.
#[derive(Clone)]
pub(crate) struct Entry {
    pub(crate) writer: Arc<dyn SecretWriter>,
    pub(crate) destination: Destination,
}

impl Entry {
    pub(crate) fn new(clients: &Clients, key: &str, property: &str) -> Self {
        let destination = Destination::new(push_ref(key, property), "value", None);
        Self { writer: clients.writer.clone().unwrap(), destination }
    }

    /// Sets the `spec` of a PushSecretMetadata.
    #[allow(dead_code, reason = "other test targets include this file and do not call it")]
    pub(crate) fn with_metadata(mut self, spec: Json) -> Self {
        self.destination.metadata = Some(push_metadata(spec));
        self
    }

    pub(crate) async fn address(&self) -> Result<Address, ProviderError> {
        self.writer.address_of(&self.destination).await
    }

    pub(crate) async fn inspect(&self, value: &[u8]) -> Result<Found, ProviderError> {
        self.writer.inspect(&self.push(&source(value))).await
    }

    pub(crate) async fn deliver(&self, value: &[u8]) -> Result<Receipt, ProviderError> {
        self.writer.deliver(&self.push(&source(value))).await
    }

    pub(crate) fn push<'a>(&'a self, secret: &'a SourceSecret) -> Push<'a> {
        let Destination { remote, secret_key, metadata, .. } = &self.destination;
        Push { secret, secret_key, remote, metadata: metadata.as_ref() }
    }
}

/// A PushSecretMetadata.
pub(crate) fn push_metadata(spec: Json) -> Json {
    json!({"apiVersion": "kubernetes.external-secrets.io/v1alpha1", "kind": "PushSecretMetadata", "spec": spec})
}

/// A source whose only key is `value`.
pub(crate) fn source(value: &[u8]) -> SourceSecret {
    let data = SecretMap::from([("value".to_owned(), value.to_vec().into())]);
    SourceSecret { namespace: NAMESPACE.to_owned(), data, ..SourceSecret::default() }
}

/// Reads one value as text.
pub(crate) async fn read(clients: &Clients, key: &str, property: &str) -> Result<String, ProviderError> {
    clients.reader.get_secret(&remote_ref(key, property)).await.map(|value| text(&value))
}

pub(crate) fn text(value: &SecretBytes) -> String {
    String::from_utf8_lossy(value.expose()).into_owned()
}

/// The values as a JSON object of strings, for comparing.
pub(crate) fn shown(map: &SecretMap) -> Json {
    map.iter().map(|(key, value)| (key.clone(), text(value))).collect()
}

pub(crate) fn strings(pairs: &[(&str, &str)]) -> Strings {
    pairs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()
}

/// Parses a generator's spec for one call.
pub(crate) trait WithSpec {
    async fn issue(&self, spec: &Json, context: &ProviderContext) -> Result<Generated, ProviderError>;
}

impl WithSpec for GeneratorKind {
    async fn issue(&self, spec: &Json, context: &ProviderContext) -> Result<Generated, ProviderError> {
        self.parse(spec)?.issue(context).await
    }
}
