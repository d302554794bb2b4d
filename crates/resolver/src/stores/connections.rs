//! Cached connections to stores.
//!
//! A connection holds a login, which a change of its role or ServiceAccount does not reach. It is therefore
//! replaced after an edit of its store or of an ExternalSecret, and at a maximum age.

mod cleanup;

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use coffer_model::eso::store::StoreKey;
use coffer_providers::budget::Pool;
use coffer_providers::client::Pauses;
use coffer_providers::contract::{
    Address, Ambient, Author, Calls, Clients, Destination, Found, Leftover, Provider, ProviderContext,
    ProviderError, Push, PushRef, Receipt, RetrySettings, Scope, SecretWriter, SecretsClient, Services,
};
use coffer_runtime::api::ObjectKey;
use coffer_types::random::Random;
use coffer_types::time::{Clock, backoff};
use futures::StreamExt as _;
use parking_lot::Mutex;
use tokio::sync::{RwLock, RwLockReadGuard};
use tokio_util::sync::CancellationToken;

pub use self::cleanup::NoWriter;
use super::access::{Credentials, Recording};
use super::reads::Reads;
use super::store::Store;
use crate::fields::FieldHolds;
use crate::{Config, TrustedNamespaces};

/// The age at which a connection is replaced if it used something that no watch covers, such as a token or ConfigMap.
const UNWATCHED_AGE: Duration = Duration::from_secs(600);
/// The age at which any connection is replaced.
const MAX_AGE: Duration = Duration::from_secs(3600);
/// The age at which a connection that was denied a request is replaced, since a new login may get the permission.
const DENIED_AGE: Duration = Duration::from_secs(300);
/// A login of up to this age counts as fresh, so that many edits at once share one.
const FRESH_AGE: Duration = Duration::from_secs(5);
/// The time between searches for connections that nobody uses.
const SWEEP_INTERVAL: Duration = Duration::from_secs(60);
/// The most concurrent logouts at shutdown. One at a time would not fit into the grace period.
const CLOSES_AT_ONCE: usize = 16;
const BACKOFF_BASE: Duration = Duration::from_secs(1);
const BACKOFF_MAX: Duration = Duration::from_secs(60);

/// The clients of one login. Hold the whole connection during a call, or the login may be closed in the middle of it.
#[derive(Clone)]
pub struct Connection {
    /// Identifies the store's spec and credentials. A new login with the same ones keeps the number.
    pub(crate) number: u64,
    /// Reads the store.
    pub client: Arc<dyn SecretsClient>,
    /// The kind of the store.
    pub provider: Arc<dyn Provider>,
    writer: Option<Arc<dyn SecretWriter>>,
    /// The login, whose reference count shows whether anybody uses the connection.
    login: Arc<Login>,
    /// The number of the login that may write now. A replaced login and its successor share this lock, so that they
    /// never write at the same time.
    writing: Arc<RwLock<u64>>,
}

impl Connection {
    /// Whether anybody but [`Connections`] holds it.
    fn is_in_use(&self) -> bool {
        1 < Arc::strong_count(&self.login)
    }
}

struct Login {
    number: u64,
    /// Cancelled when the last clone of the connection is dropped.
    unused: CancellationToken,
}

impl Login {
    fn new(number: u64) -> Self {
        Self { number, unused: CancellationToken::new() }
    }
}

impl Drop for Login {
    fn drop(&mut self) {
        self.unused.cancel();
    }
}

/// The cache of connections to all stores. It logs in on demand, and logs out of the connections that it replaces.
pub struct Connections {
    providers: HashMap<&'static str, Arc<dyn Provider>>,
    credentials: Arc<Credentials>,
    clock: Arc<dyn Clock>,
    random: Arc<dyn Random>,
    calls: Arc<dyn Calls>,
    reads: Arc<Reads>,
    pool: Arc<Pool>,
    ambient: Ambient,
    trusted_namespaces: TrustedNamespaces,
    withholds_identity: AtomicBool,
    /// Holds the logins and writes of stores that have an unknown field.
    pub field_holds: Arc<FieldHolds>,
    is_read_only: bool,
    stores: Mutex<HashMap<StoreKey, StoreState>>,
    /// Replaced connections that are not closed yet, by login.
    retired: Arc<Mutex<HashMap<u64, Retired>>>,
    swept: Mutex<Duration>,
    next: AtomicU64,
}

/// The client of a replaced login. It is kept to log out, and does not count as a use of the login.
struct Retired(Arc<dyn SecretsClient>);

#[derive(Default)]
struct StoreState {
    /// The store's connections by namespace. The slot without a namespace is shared by all namespaces.
    slots: HashMap<Option<String>, SharedSlot>,
    /// How often [`Connections::expire`] was called for the store.
    edits: u64,
    /// How long requests have to wait because the store has throttled them. They are keyed like `slots`, so that one
    /// tenant's throttling stops no other, and they outlive a login.
    pauses: HashMap<Option<String>, Pauses>,
}

impl StoreState {
    /// The number of edits of the store. A connection from before the last one is not reused. The store's first
    /// appearance does not count, so that its validation shares a login with the syncs that the operator's start
    /// triggers.
    fn epoch(&self) -> u64 {
        self.edits.saturating_sub(1)
    }

    fn pauses_of(&mut self, namespace: Option<&str>) -> Pauses {
        self.pauses.entry(namespace.map(str::to_owned)).or_default().clone()
    }
}

/// The cached login to one store, for one namespace or for all. It is locked during a login, so that other callers wait
/// for it instead of logging in too.
type SharedSlot = Arc<tokio::sync::Mutex<Slot>>;

#[derive(Default)]
struct Slot {
    attempt: Option<LoginAttempt>,
    failures: u32,
}

/// The result of a login, with the version of the store and the credentials that it used.
struct LoginAttempt {
    uid: String,
    generation: i64,
    finished_at: Duration,
    epoch: u64,
    recording: Arc<Recording>,
    context: ProviderContext,
    result: Result<Connection, ProviderError>,
}

impl LoginAttempt {
    fn is_expired(&self, epoch: u64, now: Duration) -> bool {
        let is_unwatched = self.recording.unwatched.load(Ordering::Relaxed);
        let limit = if is_unwatched && self.result.is_ok() && self.context.had_tls_failure() {
            // The ConfigMap of `caProvider` may already have the server's new CA.
            FRESH_AGE
        } else if self.context.was_denied() {
            DENIED_AGE
        } else if is_unwatched {
            UNWATCHED_AGE
        } else {
            MAX_AGE
        };
        self.epoch < epoch || limit <= now.saturating_sub(self.finished_at)
    }

    /// Whether the login has expired, is not in use, and is so old that nobody seems to need a successor.
    fn is_abandoned(&self, epoch: u64, now: Duration) -> bool {
        self.is_expired(epoch, now)
            && UNWATCHED_AGE <= now.saturating_sub(self.finished_at)
            && !self.result.as_ref().is_ok_and(Connection::is_in_use)
    }
}

impl Slot {
    /// Returns the last login attempt, if it was for the store's current spec.
    fn current(&self, store: &Store) -> Option<&LoginAttempt> {
        self.attempt
            .as_ref()
            .filter(|attempt| attempt.uid == store.uid && attempt.generation == store.generation)
    }

    /// Returns the last login attempt, if it was for the store's current spec and credentials.
    fn unchanged(&self, store: &Store) -> Option<&LoginAttempt> {
        self.current(store).filter(|attempt| attempt.recording.is_current())
    }

    /// The cached connection or login failure, unless the store or its credentials have changed or it is too old. With
    /// `fresh`, it may only be a few seconds old.
    fn reusable(
        &self,
        store: &Store,
        epoch: u64,
        now: Duration,
        fresh: bool,
    ) -> Option<Result<Connection, ProviderError>> {
        let attempt = self.unchanged(store).filter(|attempt| !attempt.is_expired(epoch, now))?;
        let limit = match (&attempt.result, fresh) {
            (Ok(_), false) => Duration::MAX,
            (Ok(_), true) => FRESH_AGE,
            (Err(_), false) => backoff(BACKOFF_BASE, BACKOFF_MAX, self.failures.saturating_sub(1)),
            (Err(_), true) => BACKOFF_BASE,
        };
        (now.saturating_sub(attempt.finished_at) < limit).then(|| attempt.result.clone())
    }
}

impl Connections {
    pub(crate) fn new(
        config: &Config,
        credentials: Arc<Credentials>,
        reads: Arc<Reads>,
        pool: Arc<Pool>,
    ) -> Self {
        Self {
            providers: config.providers.iter().map(|provider| (provider.key(), provider.clone())).collect(),
            credentials,
            ambient: config.ambient.clone(),
            trusted_namespaces: config.trusted_namespaces.clone(),
            withholds_identity: AtomicBool::new(false),
            field_holds: Arc::new(FieldHolds::new(config.api.clone(), config.clock.clone())),
            is_read_only: config.is_read_only,
            clock: config.clock.clone(),
            random: config.random.clone(),
            calls: config.calls.clone(),
            reads,
            pool,
            stores: Mutex::default(),
            retired: Arc::default(),
            swept: Mutex::default(),
            next: AtomicU64::new(1),
        }
    }

    /// Returns how far the author of the stores, generators and records in `namespace` is trusted. That follows from
    /// the key of a store, so no login or read is shared between two kinds of author.
    pub fn author_in(&self, namespace: &str) -> Author {
        match self.trusted_namespaces.contains(namespace) {
            false => Author::Isolated,
            true if self.withholds_identity.load(Ordering::Relaxed) => Author::Stranger,
            true => Author::Trusted,
        }
    }

    /// Keeps namespaced stores and generators from using the operator's own identity, so that only cluster-wide ones
    /// may. Call it before the first connection.
    pub fn withhold_identity(&self) {
        self.withholds_identity.store(true, Ordering::Relaxed);
    }

    /// The configured provider with this key in `spec.provider`.
    pub fn provider_by_key(&self, key: &str) -> Option<&Arc<dyn Provider>> {
        self.providers.get(key)
    }

    /// Returns the provider of a store, with its settings from `spec.provider`.
    pub fn provider(&self, store: &Store) -> Result<(Arc<dyn Provider>, serde_json::Value), ProviderError> {
        self.borrow_provider(store).map(|(provider, spec)| (provider, spec.clone()))
    }

    fn borrow_provider<'a>(
        &self,
        store: &'a Store,
    ) -> Result<(Arc<dyn Provider>, &'a serde_json::Value), ProviderError> {
        let (key, spec) = store.provider.as_ref().map_err(|error| ProviderError::config(error.clone()))?;
        let provider = self.provider_by_key(key).cloned().ok_or_else(|| {
            ProviderError::config(coffer_providers::catalog::unregistered(key, &store.key.name))
        })?;
        Ok((provider, spec))
    }

    /// Reports a new or edited store. After every call but the first, each of its connections logs in again.
    pub fn expire(&self, key: &StoreKey) {
        self.with_state(key, |state| state.edits += 1);
        self.sweep();
    }

    /// Returns a connection for a caller in `namespace` ("" for the store itself), and logs in if none can be reused.
    /// With `fresh`, only a login of the last [`FRESH_AGE`] or a failure of the last [`BACKOFF_BASE`] is reused.
    pub async fn connect(
        &self,
        store: &Store,
        namespace: &str,
        fresh: bool,
    ) -> Result<Connection, ProviderError> {
        // Drop the connections that nobody uses, and find the store's provider.
        self.sweep();
        let (provider, spec) = self.borrow_provider(store)?;
        let namespace = if store.key.cluster { namespace } else { &store.key.namespace };
        let scope = Scope {
            cluster: store.key.cluster,
            store: store.key.name.clone(),
            namespace: namespace.to_owned(),
        };

        // Lock the slot that caches the login. A ClusterSecretStore needs one for each namespace if its references
        // resolve in the caller's namespace (`is_referent`), and otherwise shares one.
        let mut shared = !provider.is_referent(spec, &scope);
        let mut slot = self.lock(store, (!shared).then_some(namespace)).await;
        // That was the provider's estimate. Switch slots if the last login did depend on its caller's namespace.
        if shared && slot.current(store).is_some_and(|attempt| attempt.context.is_per_namespace()) {
            drop(slot);
            shared = false;
            slot = self.lock(store, Some(namespace)).await;
        }

        // Return the cached login or failure if it still applies. `epoch` counts the store's edits, and `pauses` has
        // the waits that its throttling has caused.
        let (epoch, pauses) = self
            .with_state(&store.key, |state| (state.epoch(), state.pauses_of((!shared).then_some(namespace))));
        if let Some(result) = slot.reusable(store, epoch, self.clock.monotonic(), fresh) {
            return result;
        }

        // Log in. `recording` notes which Secrets that reads, so that their change causes a new login.
        let (recording, context) =
            self.context(Recording::new(self.credentials.clone()), scope, store.retry, pauses);
        let clients = self.log_in(store, &context).await;
        if shared {
            context.try_share();
        }

        // A new login with the same spec and credentials keeps the connection's number and its write lock.
        let login = self.next.fetch_add(1, Ordering::Relaxed);
        let previous = slot
            .unchanged(store)
            .filter(|attempt| attempt.context.is_per_namespace() == context.is_per_namespace())
            .and_then(|attempt| attempt.result.as_ref().ok());
        let result = clients.map(|clients| Connection {
            number: previous.map_or(login, |previous| previous.number),
            client: clients.reader,
            provider,
            writer: clients.writer,
            login: Arc::new(Login::new(login)),
            writing: previous.map(|previous| previous.writing.clone()).unwrap_or_default(),
        });

        // Cache the result, count consecutive failures for the back-off, and close the old connection once it is
        // unused.
        slot.failures = if result.is_err() { slot.failures.saturating_add(1) } else { 0 };
        let attempt = LoginAttempt {
            uid: store.uid.clone(),
            generation: store.generation,
            finished_at: self.clock.monotonic(),
            epoch,
            recording,
            context,
            result: result.clone(),
        };
        if let Some(old) = slot.attempt.replace(attempt) {
            self.retire(old);
        }
        result
    }

    async fn log_in(&self, store: &Store, context: &ProviderContext) -> Result<Clients, ProviderError> {
        let (provider, spec) = self.borrow_provider(store)?;
        self.field_holds.check_login(&*provider, store).await.map_err(ProviderError::config)?;
        provider.open(spec, context).await
    }

    /// The store's writer for a PushSecret in `namespace`.
    pub async fn writer(&self, store: &Store, namespace: &str) -> Result<Writable, ProviderError> {
        self.writer_of(store, self.connect(store, namespace, false).await?).await
    }

    async fn writer_of(&self, store: &Store, connection: Connection) -> Result<Writable, ProviderError> {
        let writer = connection.writer.clone().ok_or_else(|| {
            ProviderError::config(format!("the {} provider is read-only", connection.provider.key()))
        })?;
        let reader = connection.client.clone();
        let permission = self.field_holds.check_write(store).await;
        let permission = permission.map_err(|hold| ProviderError::retryable(hold.to_string()));
        Ok(Writable {
            reader,
            writer: Arc::new(InvalidatingWriter {
                writer,
                reads: self.reads.clone(),
                connection,
                permission,
                is_read_only: self.is_read_only,
            }),
        })
    }

    /// Creates the context in which a generator of `namespace` runs, and the record of the Secrets that it reads. Its
    /// references resolve only in `namespace`.
    pub fn generator_context(&self, namespace: &str) -> (Arc<Recording>, ProviderContext) {
        self.namespace_context(Recording::new(self.credentials.clone()), namespace)
    }

    fn namespace_context(&self, recording: Recording, namespace: &str) -> (Arc<Recording>, ProviderContext) {
        self.sweep();
        // The generators of a namespace share their pauses, as a store without a name.
        let key = StoreKey::new(false, namespace, "");
        let pauses = self.with_state(&key, |state| state.pauses_of(None));
        let scope = Scope { cluster: false, store: key.name, namespace: key.namespace };
        self.context(recording, scope, None, pauses)
    }

    fn context(
        &self,
        recording: Recording,
        scope: Scope,
        retry: Option<RetrySettings>,
        pauses: Pauses,
    ) -> (Arc<Recording>, ProviderContext) {
        let recording = Arc::new(recording);
        let base = Services {
            access: recording.clone(),
            clock: self.clock.clone(),
            random: self.random.clone(),
            calls: self.calls.clone(),
            retry,
        };
        let author = if scope.cluster { Author::Administrator } else { self.author_in(&scope.namespace) };
        let context = ProviderContext::new(scope, base, self.ambient.clone());
        let context = context.with_pauses(pauses).with_author(author);
        (recording, if self.is_read_only { context.read_only() } else { context })
    }

    fn with_state<T>(&self, key: &StoreKey, action: impl FnOnce(&mut StoreState) -> T) -> T {
        action(self.stores.lock().entry(key.clone()).or_default())
    }

    async fn lock(&self, store: &Store, namespace: Option<&str>) -> tokio::sync::OwnedMutexGuard<Slot> {
        let namespace = namespace.map(str::to_owned);
        let slot = self.with_state(&store.key, |state| state.slots.entry(namespace).or_default().clone());
        slot.lock_owned().await
    }

    /// The Secrets that a store's connections read.
    pub async fn credentials_of(&self, key: &StoreKey) -> Vec<ObjectKey> {
        self.sweep();
        let slots: Vec<_> = self.with_state(key, |state| state.slots.values().cloned().collect());
        let mut found = Vec::new();
        for slot in slots {
            if let Some(attempt) = &slot.lock().await.attempt {
                found.extend(attempt.recording.secrets());
            }
        }
        found
    }

    /// Ends the connections of a store that is gone.
    pub async fn forget(&self, key: &StoreKey) {
        let state = self.stores.lock().remove(key).unwrap_or_default();
        for slot in state.slots.into_values() {
            if let Some(old) = slot.lock().await.attempt.take() {
                self.retire(old);
            }
        }
    }

    /// Ends all connections, at shutdown.
    pub async fn close(&self) {
        let slots: Vec<_> =
            self.stores.lock().drain().flat_map(|(_, state)| state.slots.into_values()).collect();
        let mut clients: Vec<_> = self.retired.lock().drain().map(|(_, old)| old).collect();
        for slot in slots {
            let connection = slot.lock().await.attempt.take().and_then(|attempt| attempt.result.ok());
            clients.extend(connection.map(|connection| Retired(connection.client)));
        }
        let close = |old: Retired| async move { old.0.close().await };
        futures::stream::iter(clients).for_each_concurrent(CLOSES_AT_ONCE, close).await;
    }

    /// Drops the connections that nobody uses, such as those of deleted namespaces.
    fn sweep(&self) {
        let now = self.clock.monotonic();
        {
            let mut swept = self.swept.lock();
            if now.saturating_sub(*swept) < SWEEP_INTERVAL {
                return;
            }
            *swept = now;
        }

        let mut abandoned = Vec::new();
        self.stores.lock().retain(|_, state| {
            let epoch = state.epoch();
            state.slots.retain(|_, slot| {
                // Somebody else holds the slot or waits for it.
                let Some(slot) = Arc::get_mut(slot) else { return true };
                let attempt = &mut slot.get_mut().attempt;
                abandoned.extend(attempt.take_if(|attempt| attempt.is_abandoned(epoch, now)));
                attempt.is_some()
            });
            state.pauses.retain(|_, pauses| !pauses.is_idle(now));
            0 < state.edits || !state.slots.is_empty() || !state.pauses.is_empty()
        });
        abandoned.into_iter().for_each(|old| self.retire(old));
    }

    fn retire(&self, old: LoginAttempt) {
        if let Ok(connection) = old.result {
            self.close_when_unused(connection);
        }
    }

    fn close_when_unused(&self, connection: Connection) {
        self.reads.forget(connection.number);
        let login = connection.login.number;
        let unused = connection.login.unused.clone();
        let retired = self.retired.clone();
        retired.lock().insert(login, Retired(connection.client));

        // The response to a logout needs a budget too. No namespace waits for it, so all logouts share one.
        let budget = self.pool.budget("");
        tokio::spawn(async move {
            unused.cancelled().await;
            let old = retired.lock().remove(&login);
            if let Some(Retired(client)) = old {
                budget.scope(client.close()).await;
            }
        });
    }
}

/// The reader and the writer of one connection. The reader bypasses the shared reads.
pub struct Writable {
    /// Reads the store directly.
    pub reader: Arc<dyn SecretsClient>,
    /// Writes to the store.
    pub writer: Arc<dyn SecretWriter>,
}

/// Drops a connection's cached reads after each write. A failed write may have taken effect too.
struct InvalidatingWriter {
    writer: Arc<dyn SecretWriter>,
    reads: Arc<Reads>,
    connection: Connection,
    /// Whether an unknown field holds writes. An error fails every step of a push or deletion, but not `identity`, which
    /// ExternalSecrets use.
    permission: Result<(), ProviderError>,
    is_read_only: bool,
}

impl InvalidatingWriter {
    async fn write<T>(
        &self,
        write: impl Future<Output = Result<T, ProviderError>>,
    ) -> Result<T, ProviderError> {
        self.permission.clone()?;
        if self.is_read_only {
            return Err(ProviderError::config("this command writes to no store"));
        }
        let _turn = turn_to_write(&self.connection.writing, self.connection.login.number).await;
        let result = write.await;
        self.reads.forget(self.connection.number);
        result
    }
}

#[async_trait]
impl SecretWriter for InvalidatingWriter {
    fn recognizes_values(&self) -> bool {
        self.writer.recognizes_values()
    }

    fn recognizes(&self, push: &Push<'_>) -> bool {
        self.writer.recognizes(push)
    }

    fn version_prefix(&self) -> Option<&'static str> {
        self.writer.version_prefix()
    }

    fn is_read_back(&self) -> bool {
        self.writer.is_read_back()
    }

    fn has_exact_addresses(&self) -> bool {
        self.writer.has_exact_addresses()
    }

    fn check_property(&self, property: &str) -> Result<(), ProviderError> {
        self.writer.check_property(property)
    }

    fn stores_keys(&self) -> bool {
        self.writer.stores_keys()
    }

    fn reader_at(&self, destination: &Destination) -> Option<Arc<dyn SecretsClient>> {
        self.writer.reader_at(destination)
    }

    async fn push(&self, push: &Push<'_>) -> Result<(), ProviderError> {
        self.write(self.writer.push(push)).await
    }

    fn joins_properties(&self) -> bool {
        self.writer.joins_properties()
    }

    async fn push_properties(&self, pushes: &[Push<'_>]) -> Result<(), ProviderError> {
        self.write(self.writer.push_properties(pushes)).await
    }

    async fn withdraw_settings(&self, earlier: &Destination, now: &Destination) -> Result<(), ProviderError> {
        self.write(self.writer.withdraw_settings(earlier, now)).await
    }

    async fn delete(&self, remote: &PushRef) -> Result<(), ProviderError> {
        self.write(self.writer.delete(remote)).await
    }

    async fn exists(&self, remote: &PushRef) -> Result<bool, ProviderError> {
        self.permission.clone()?;
        self.writer.exists(remote).await
    }

    async fn identity(&self, destination: &Destination) -> Result<Option<String>, ProviderError> {
        self.writer.identity(destination).await
    }

    async fn lacks_value(&self, destination: &Destination) -> Result<bool, ProviderError> {
        self.writer.lacks_value(destination).await
    }

    async fn address_of(&self, destination: &Destination) -> Result<Address, ProviderError> {
        self.permission.clone()?;
        self.writer.address_of(destination).await
    }

    async fn inspect(&self, push: &Push<'_>) -> Result<Found, ProviderError> {
        self.permission.clone()?;
        self.writer.inspect(push).await
    }

    async fn may_only_write(&self, push: &Push<'_>) -> Result<bool, ProviderError> {
        self.writer.may_only_write(push).await
    }

    async fn delete_at(&self, destination: &Destination) -> Result<Option<Leftover>, ProviderError> {
        self.write(self.writer.delete_at(destination)).await
    }

    async fn retract(&self, receipt: &Receipt) -> Result<Option<Leftover>, ProviderError> {
        self.write(self.writer.retract(receipt)).await
    }

    async fn retract_properties(&self, receipts: &[Receipt]) -> Result<Option<Leftover>, ProviderError> {
        self.write(self.writer.retract_properties(receipts)).await
    }

    async fn keeps_last_of(&self, key: &str, properties: &[&str]) -> Result<bool, ProviderError> {
        self.writer.keeps_last_of(key, properties).await
    }
}

/// Waits until no other login writes. Providers lock their read-modify-write cycles per client, which does not
/// exclude the client that this one replaced.
async fn turn_to_write(writing: &RwLock<u64>, login: u64) -> RwLockReadGuard<'_, u64> {
    let turn = writing.read().await;
    if *turn == login {
        return turn;
    }
    drop(turn);
    let mut turn = writing.write().await;
    *turn = login;
    turn.downgrade()
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    #[tokio::test]
    async fn only_writes_of_the_same_login_overlap() {
        let writing = RwLock::default();
        let first = turn_to_write(&writing, 1).await;
        assert!(turn_to_write(&writing, 1).now_or_never().is_some());
        assert!(turn_to_write(&writing, 2).now_or_never().is_none());
        drop(first);
        let _second = turn_to_write(&writing, 2).await;
        assert!(turn_to_write(&writing, 1).now_or_never().is_none());
    }
}
