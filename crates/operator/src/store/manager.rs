//! Connections to stores, kept while the store and its credentials stay what they are.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use coffer_providers::contract::{
    Address, Ambient, Calls, Context, Destination, Found, Provider, ProviderContext, ProviderError, Push,
    PushRef, RetrySettings, Scope, SecretWriter, SecretsClient,
};
use coffer_runtime::api::ObjectKey;
use coffer_runtime::queue::core::backoff;
use coffer_types::random::Random;
use coffer_types::time::Clock;
use parking_lot::Mutex;

use super::StoreKey;
use super::spec::Store;
use crate::access::{Credentials, Recording};
use crate::reads::Reads;

/// A connection that used what no watch tells about (a token, a ConfigMap) is made anew after this time.
const UNWATCHED_AGE: Duration = Duration::from_secs(600);
/// A replaced connection is closed when whoever still uses it has surely ended.
const CLOSE_AFTER: Duration = Duration::from_secs(60);
const BACKOFF_BASE: Duration = Duration::from_secs(1);
const BACKOFF_MAX: Duration = Duration::from_secs(60);

/// A connection with a number of its own.
#[derive(Clone)]
pub(crate) struct Connection {
    pub(crate) number: u64,
    pub(crate) client: Arc<dyn SecretsClient>,
    pub(crate) provider: Arc<dyn Provider>,
    writer: Option<Arc<dyn SecretWriter>>,
}

/// All connections.
pub(crate) struct Manager {
    providers: HashMap<&'static str, Arc<dyn Provider>>,
    credentials: Arc<Credentials>,
    clock: Arc<dyn Clock>,
    random: Arc<dyn Random>,
    calls: Arc<dyn Calls>,
    reads: Arc<Reads>,
    ambient: Ambient,
    /// By store and namespace. The slot without a namespace is shared by all of them.
    slots: Mutex<HashMap<(StoreKey, Option<String>), SharedSlot>>,
    next: AtomicU64,
}

/// Held while a connection is made, so that others wait for it instead of making another.
type SharedSlot = Arc<tokio::sync::Mutex<Slot>>;

#[derive(Default)]
struct Slot {
    made: Option<Made>,
    failures: u32,
}

struct Made {
    uid: String,
    generation: i64,
    at: Duration,
    recording: Arc<Recording>,
    context: ProviderContext,
    result: Result<Connection, ProviderError>,
}

impl Slot {
    /// What was made for the store's current spec.
    fn current(&self, store: &Store) -> Option<&Made> {
        self.made.as_ref().filter(|made| made.uid == store.uid && made.generation == store.generation)
    }

    /// The earlier connection or failure, if it still applies.
    fn reusable(
        &self,
        store: &Store,
        now: Duration,
        fresh: bool,
    ) -> Option<Result<Connection, ProviderError>> {
        let made = self.current(store).filter(|made| made.recording.is_current())?;
        let age = now.saturating_sub(made.at);
        let reusable = match made.result {
            Ok(_) => age < UNWATCHED_AGE || !made.recording.unwatched.load(Ordering::Relaxed),
            Err(_) => !fresh && age < backoff(BACKOFF_BASE, BACKOFF_MAX, self.failures.saturating_sub(1)),
        };
        reusable.then(|| made.result.clone())
    }
}

impl Manager {
    pub(crate) fn new(
        providers: Vec<Arc<dyn Provider>>,
        credentials: Arc<Credentials>,
        clock: Arc<dyn Clock>,
        random: Arc<dyn Random>,
        calls: Arc<dyn Calls>,
        reads: Arc<Reads>,
    ) -> Self {
        let providers = providers.into_iter().map(|provider| (provider.key(), provider)).collect();
        let (slots, next) = (Mutex::default(), AtomicU64::new(1));
        let ambient = Ambient::direct(clock.clone());
        Self { providers, credentials, clock, random, calls, reads, ambient, slots, next }
    }

    /// Gives providers a network and an environment. By default they have no proxies, variables or files.
    pub(crate) fn with_ambient(self, ambient: Option<Ambient>) -> Self {
        Self { ambient: ambient.unwrap_or(self.ambient), ..self }
    }

    /// The provider of a store.
    pub(crate) fn provider(
        &self,
        store: &Store,
    ) -> Result<(Arc<dyn Provider>, serde_json::Value), ProviderError> {
        let (key, spec) = store.provider.clone().map_err(ProviderError::Config)?;
        let provider = self.providers.get(key.as_str()).cloned().ok_or_else(|| {
            let name = &store.key.name;
            ProviderError::Config(format!(
                "failed to find registered store backend for type: {key}, name: {name}"
            ))
        })?;
        Ok((provider, spec))
    }

    /// A connection for who asks from `namespace` ("" for the store itself). `fresh` ignores an earlier failure.
    pub(crate) async fn connect(
        &self,
        store: &Store,
        namespace: &str,
        fresh: bool,
    ) -> Result<Connection, ProviderError> {
        let (provider, spec) = self.provider(store)?;
        let namespace = if store.key.cluster { namespace } else { &store.key.namespace };
        let scope = Scope {
            cluster: store.key.cluster,
            store: store.key.name.clone(),
            namespace: namespace.to_owned(),
        };
        let mut shared = !provider.is_referent(&spec, &scope);
        let mut slot = self.lock(store, (!shared).then_some(namespace)).await;
        // The references that were resolved override the provider's estimate.
        if shared && slot.current(store).is_some_and(|made| made.context.is_per_namespace()) {
            drop(slot);
            (shared, slot) = (false, self.lock(store, Some(namespace)).await);
        }
        if let Some(result) = slot.reusable(store, self.clock.monotonic(), fresh) {
            return result;
        }
        let (recording, context) = self.context(scope, store.retry);
        let clients = provider.open(&spec, &context).await;
        if shared {
            context.try_share();
        }
        let number = self.next.fetch_add(1, Ordering::Relaxed);
        let result = clients.map(|clients| Connection {
            number,
            client: clients.reader,
            provider,
            writer: clients.writer,
        });
        slot.failures = if result.is_err() { slot.failures.saturating_add(1) } else { 0 };
        let (uid, generation, at) = (store.uid.clone(), store.generation, self.clock.monotonic());
        let made = Made { uid, generation, at, recording, context, result: result.clone() };
        if let Some(old) = slot.made.replace(made) {
            self.retire(old);
        }
        result
    }

    /// The store's writer for a PushSecret in `namespace`.
    pub(crate) async fn writer(
        &self,
        store: &Store,
        namespace: &str,
    ) -> Result<Arc<dyn SecretWriter>, ProviderError> {
        let Connection { number, provider, writer, .. } = self.connect(store, namespace, false).await?;
        let writer = writer
            .ok_or_else(|| ProviderError::Config(format!("the {} provider is read-only", provider.key())))?;
        Ok(Arc::new(InvalidatingWriter { writer, reads: self.reads.clone(), connection: number }))
    }

    /// The context of a generator. Its references resolve only in `namespace`.
    pub(crate) fn generator_context(&self, namespace: &str) -> ProviderContext {
        self.context(Scope { cluster: false, store: String::new(), namespace: namespace.to_owned() }, None).1
    }

    fn context(&self, scope: Scope, retry: Option<RetrySettings>) -> (Arc<Recording>, ProviderContext) {
        let recording = Arc::new(Recording::new(self.credentials.clone()));
        let base = Context {
            access: recording.clone(),
            clock: self.clock.clone(),
            random: self.random.clone(),
            calls: self.calls.clone(),
            retry,
        };
        (recording, ProviderContext::new(scope, base, self.ambient.clone()))
    }

    async fn lock(&self, store: &Store, namespace: Option<&str>) -> tokio::sync::OwnedMutexGuard<Slot> {
        let key = (store.key.clone(), namespace.map(str::to_owned));
        let slot = self.slots.lock().entry(key).or_default().clone();
        slot.lock_owned().await
    }

    /// The Secrets that a store's connections read.
    pub(crate) async fn credentials_of(&self, key: &StoreKey) -> Vec<ObjectKey> {
        let slots: Vec<_> = self
            .slots
            .lock()
            .iter()
            .filter(|((store, _), _)| store == key)
            .map(|(_, slot)| slot.clone())
            .collect();
        let mut found = Vec::new();
        for slot in slots {
            if let Some(made) = &slot.lock().await.made {
                found.extend(made.recording.secrets());
            }
        }
        found
    }

    /// Ends the connections of a store that is gone.
    pub(crate) async fn forget(&self, key: &StoreKey) {
        let slots: Vec<_> = {
            let mut all = self.slots.lock();
            let keys: Vec<_> = all.keys().filter(|(store, _)| store == key).cloned().collect();
            keys.iter().filter_map(|key| all.remove(key)).collect()
        };
        for slot in slots {
            if let Some(old) = slot.lock().await.made.take() {
                self.retire(old);
            }
        }
    }

    /// Ends all connections, at shutdown.
    pub(crate) async fn close(&self) {
        let slots: Vec<_> = self.slots.lock().drain().map(|(_, slot)| slot).collect();
        for slot in slots {
            if let Some(Made { result: Ok(connection), .. }) = slot.lock().await.made.take() {
                connection.client.close().await;
            }
        }
    }

    fn retire(&self, old: Made) {
        let Ok(connection) = old.result else { return };
        self.reads.forget(connection.number);
        let clock = self.clock.clone();
        tokio::spawn(async move {
            clock.sleep(CLOSE_AFTER).await;
            connection.client.close().await;
        });
    }
}

/// Drops a connection's cached reads after each write. A failed write may have taken effect too.
struct InvalidatingWriter {
    writer: Arc<dyn SecretWriter>,
    reads: Arc<Reads>,
    connection: u64,
}

#[async_trait]
impl SecretWriter for InvalidatingWriter {
    async fn push(&self, push: &Push<'_>) -> Result<(), ProviderError> {
        let result = self.writer.push(push).await;
        self.reads.forget(self.connection);
        result
    }

    async fn delete(&self, remote: &PushRef) -> Result<(), ProviderError> {
        let result = self.writer.delete(remote).await;
        self.reads.forget(self.connection);
        result
    }

    async fn exists(&self, remote: &PushRef) -> Result<bool, ProviderError> {
        self.writer.exists(remote).await
    }

    async fn address_of(&self, destination: &Destination) -> Result<Address, ProviderError> {
        self.writer.address_of(destination).await
    }

    async fn inspect(&self, push: &Push<'_>) -> Result<Found, ProviderError> {
        self.writer.inspect(push).await
    }

    async fn delete_at(&self, destination: &Destination) -> Result<(), ProviderError> {
        let result = self.writer.delete_at(destination).await;
        self.reads.forget(self.connection);
        result
    }
}
