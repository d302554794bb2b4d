//! A simulated read-only secret store, which records every read and can respond late or never.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use async_trait::async_trait;
use coffer_providers::contract::{
    Capabilities, Clients, Document, Find, Provider, ProviderContext, ProviderError, RemoteKey, RemoteRef,
    Scope, SecretMap, SecretsClient, Validation,
};
use coffer_types::SecretBytes;
use coffer_types::time::Clock;
use parking_lot::Mutex;
use serde_json::Value as Json;

/// One read of a remote key.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Call {
    /// The name of the SecretStore or ClusterSecretStore.
    pub(crate) store: String,
    /// The token that the client has logged in with, or "" if the store has none.
    pub(crate) token: String,
    pub(crate) key: String,
    pub(crate) version: String,
}

#[derive(Default)]
struct State {
    values: BTreeMap<String, String>,
    calls: Vec<Call>,
    /// A weak reference to every value that was returned, which shows whether the operator still holds it.
    returned: Vec<Weak<SecretBytes>>,
}

/// The values behind all stores of the provider `remote`. A store's `spec.provider.remote` has these optional
/// fields:
///
/// - `token`: the name of the Secret with the credentials. A cluster store reads it in the requesting
///   namespace.
/// - `delay`: the number of seconds that each read takes.
/// - `hangs`: no read ever returns.
/// - `empty`: no search finds anything.
/// - `elsewhere`: the store points to another server, so that neither a search nor a read finds anything.
#[derive(Default)]
pub(crate) struct Remote(Mutex<State>);

impl Remote {
    pub(crate) fn set(&self, key: &str, value: &str) {
        self.0.lock().values.insert(key.to_owned(), value.to_owned());
    }

    pub(crate) fn remove(&self, key: &str) {
        self.0.lock().values.remove(key);
    }

    /// Returns the recorded reads, and clears the record.
    pub(crate) fn take_calls(&self) -> Vec<Call> {
        std::mem::take(&mut self.0.lock().calls)
    }

    /// Returns how many of the values that were read are still in the operator's memory.
    pub(crate) fn in_memory(&self) -> usize {
        self.0.lock().returned.iter().filter(|value| 0 < value.strong_count()).count()
    }

    /// Returns the number of reads since [`Self::take_calls`] was last called.
    pub(crate) fn calls(&self) -> usize {
        self.0.lock().calls.len()
    }
}

/// The provider `remote`, whose clients all read from one [`Remote`].
pub(crate) struct Store(pub(crate) Arc<Remote>);

#[async_trait]
impl Provider for Store {
    fn key(&self) -> &'static str {
        "remote"
    }

    fn capabilities(&self) -> Capabilities {
        Capabilities::ReadOnly
    }

    fn check(&self, _: &Json, _: &Scope) -> Result<Vec<String>, ProviderError> {
        Ok(Vec::new())
    }

    fn is_referent(&self, spec: &Json, scope: &Scope) -> bool {
        scope.cluster && spec["token"].is_string()
    }

    async fn open(&self, spec: &Json, context: &ProviderContext) -> Result<Clients, ProviderError> {
        let token = match spec["token"].as_str() {
            None => String::new(),
            Some(name) => {
                let data = context.secret_data(None, name).await?;
                String::from_utf8(data["token"].expose().to_vec()).unwrap()
            }
        };
        Ok(Clients::read_only(Client {
            remote: self.0.clone(),
            store: context.store_name().to_owned(),
            token,
            delay: Duration::from_secs_f64(spec["delay"].as_f64().unwrap_or(0.0)),
            hangs: spec["hangs"] == true,
            empty: spec["empty"] == true || spec["elsewhere"] == true,
            elsewhere: spec["elsewhere"] == true,
            clock: context.clock().clone(),
        }))
    }
}

struct Client {
    remote: Arc<Remote>,
    store: String,
    token: String,
    delay: Duration,
    hangs: bool,
    empty: bool,
    elsewhere: bool,
    clock: Arc<dyn Clock>,
}

#[async_trait]
impl SecretsClient for Client {
    async fn fetch(&self, remote: &RemoteKey) -> Result<Document, ProviderError> {
        let call = Call {
            store: self.store.clone(),
            token: self.token.clone(),
            key: remote.key.clone(),
            version: remote.version.clone(),
        };
        self.remote.0.lock().calls.push(call);
        if self.hangs {
            std::future::pending::<()>().await;
        }
        if !self.delay.is_zero() {
            self.clock.sleep(self.delay).await;
        }
        let value = self.remote.0.lock().values.get(&remote.key).filter(|_| !self.elsewhere).cloned();
        let mut document = Document::new(value.ok_or_else(ProviderError::not_found)?.into());
        document.version.clone_from(&remote.version);
        self.remote.0.lock().returned.push(Arc::downgrade(&document.content));
        Ok(document)
    }

    /// Reads a property as a member of a JSON object.
    fn value(&self, document: &Document, remote: &RemoteRef) -> Result<SecretBytes, ProviderError> {
        if remote.property.is_empty() {
            return Ok((*document.content).clone());
        }
        let object: Json = serde_json::from_str(document.text()?).unwrap();
        let value = object[&remote.property].as_str().ok_or_else(ProviderError::not_found)?;
        Ok(SecretBytes::from(value.to_owned()))
    }

    /// Splits a JSON object of strings into its members. Any other value has no keys.
    fn map(&self, document: &Document, remote: &RemoteRef) -> Result<SecretMap, ProviderError> {
        let keys: BTreeMap<String, String> =
            serde_json::from_slice(self.value(document, remote)?.expose()).unwrap_or_default();
        Ok(keys.into_iter().map(|(key, value)| (key, SecretBytes::from(value))).collect())
    }

    /// Finds the keys that start with the search's path. Names and tags are ignored.
    async fn get_all_secrets(&self, find: &Find) -> Result<SecretMap, ProviderError> {
        let mut values = self.remote.0.lock().values.clone();
        values.retain(|key, _| !self.empty && find.path.as_deref().is_some_and(|path| key.starts_with(path)));
        Ok(values.into_iter().map(|(key, value)| (key, SecretBytes::from(value))).collect())
    }

    async fn validate(&self) -> Result<Validation, ProviderError> {
        Ok(Validation::Ready)
    }

    async fn close(&self) {}
}

/// Wraps another provider to record the time of each read or search, and whether it has succeeded.
pub(crate) struct Counted<P> {
    pub(crate) provider: P,
    pub(crate) calls: Arc<Mutex<Vec<(Duration, bool)>>>,
}

#[async_trait]
impl<P: Provider> Provider for Counted<P> {
    fn key(&self) -> &'static str {
        self.provider.key()
    }

    fn capabilities(&self) -> Capabilities {
        self.provider.capabilities()
    }

    fn check(&self, spec: &Json, scope: &Scope) -> Result<Vec<String>, ProviderError> {
        self.provider.check(spec, scope)
    }

    async fn open(&self, spec: &Json, context: &ProviderContext) -> Result<Clients, ProviderError> {
        let client = self.provider.open(spec, context).await?.reader;
        Ok(Clients::read_only(CountedClient {
            client,
            calls: self.calls.clone(),
            clock: context.clock().clone(),
        }))
    }
}

struct CountedClient {
    client: Arc<dyn SecretsClient>,
    calls: Arc<Mutex<Vec<(Duration, bool)>>>,
    clock: Arc<dyn Clock>,
}

impl CountedClient {
    fn count<T>(&self, result: Result<T, ProviderError>) -> Result<T, ProviderError> {
        self.calls.lock().push((self.clock.monotonic(), result.is_ok()));
        result
    }
}

#[async_trait]
impl SecretsClient for CountedClient {
    async fn fetch(&self, remote: &RemoteKey) -> Result<Document, ProviderError> {
        self.count(self.client.fetch(remote).await)
    }

    fn value(&self, document: &Document, remote: &RemoteRef) -> Result<SecretBytes, ProviderError> {
        self.client.value(document, remote)
    }

    fn map(&self, document: &Document, remote: &RemoteRef) -> Result<SecretMap, ProviderError> {
        self.client.map(document, remote)
    }

    async fn get_all_secrets(&self, find: &Find) -> Result<SecretMap, ProviderError> {
        self.count(self.client.get_all_secrets(find).await)
    }

    async fn validate(&self) -> Result<Validation, ProviderError> {
        self.client.validate().await
    }

    async fn close(&self) {
        self.client.close().await;
    }
}
