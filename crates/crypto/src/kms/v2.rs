//! KMS v2: one seed, encrypted by the plugin, serves all writes until the plugin reports another key ID.

use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, RwLock};
use std::time::Duration;

use coffer_types::SecretBytes;
use coffer_types::random::{Random, uuid};
use coffer_types::time::{Clock, Timestamp, rfc3339};

use super::cache::{Bounded, Key};
use super::invalid::validate_key_id;
use super::object::{self, EncryptedObject, Source, SourceType};
use super::seed::{DataKey, SEED};
use super::state::{self, Action, Health, Held, Named, WRITE_WINDOW};
use super::{Direction, KmsEncrypted, KmsObserver, KmsStatus, KmsV2Service, key_id_hash};
use crate::{Failure, Layer, Plain};

/// The age, since its decryption or last write, at which a cached seed may be evicted.
/// Eviction happens only when an entry is added or refreshed, so reads can still find an older seed.
const CACHE_TTL: Duration = Duration::from_secs(24 * 60 * 60);
/// The maximum number of cached seeds. Upstream has no limit. A cluster has a few seeds for each key of
/// the plugin and each restart of a server.
const CACHE_CAPACITY: usize = 4096;
/// How often writes refresh the cache entry of the write key. Refreshing on every write would gain nothing.
const CACHE_REFRESH_INTERVAL: Duration = Duration::from_secs(60);

/// The dependencies of a [`KmsV2`] provider.
pub struct KmsV2Parts {
    /// Name of the provider, in the configuration and in stored values.
    pub name: String,
    /// The plugin.
    pub service: Arc<dyn KmsV2Service>,
    /// The clock by which the write key and cached seeds expire.
    pub clock: Arc<dyn Clock>,
    /// The source of seeds, nonces and request UIDs.
    pub random: Arc<dyn Random>,
    /// Receives events for metrics.
    pub observer: Arc<dyn KmsObserver>,
}

/// Why a plugin is unhealthy, as health checks report it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ProbeError {
    /// The message for the health check that called the plugin.
    pub text: String,
    /// The message for later health checks, which reuse the cached result. As upstream, it has a failed call's error
    /// without the usual introduction.
    pub remembered: String,
}

/// A KMS v2 provider.
///
/// Reads and writes fail until [`KmsV2::probe`] has installed a write key. Writes fail again when that key
/// expires because the plugin has stayed unhealthy.
pub struct KmsV2 {
    parts: KmsV2Parts,
    /// The current write key, which every read and write consults and which probes replace.
    write_key: RwLock<Option<Arc<WriteKey>>>,
    /// The decrypted seeds and data keys by the hash of their encrypted form, including the write key once it has been
    /// used.
    cache: Mutex<Bounded<Arc<DecryptedSource>>>,
    /// The first supported API version that the plugin reported, which must not change. The lock also keeps two status
    /// polls from changing the write key at once.
    version: Mutex<Option<String>>,
}

/// The seed that encrypts new values, and its expiry.
struct WriteKey {
    decrypted: Arc<DecryptedSource>,
    source: Source,
    cache_key: Key,
    /// The encrypted seed and its key ID, encoded as they follow the ciphertext in every stored object.
    tail: Vec<u8>,
    /// The UID of the request that encrypted the seed.
    uid: String,
    /// The expiry on the monotonic clock, which decides whether writes are allowed.
    expires: Duration,
    /// The expiry on the wall clock, which appears only in messages.
    expires_at: Timestamp,
}

struct DecryptedSource {
    key: DataKey,
    key_id_hash: String,
}

impl KmsV2 {
    /// Creates a provider without calling its plugin.
    pub fn new(parts: KmsV2Parts) -> Self {
        Self {
            parts,
            write_key: RwLock::new(None),
            cache: Mutex::new(Bounded::new(CACHE_CAPACITY)),
            version: Mutex::new(None),
        }
    }

    /// Returns the provider's name in the configuration.
    pub fn name(&self) -> &str {
        &self.parts.name
    }

    /// Requests the plugin's status, and extends or replaces the write key accordingly.
    pub fn probe(&self) -> Result<(), ProbeError> {
        match self.parts.service.status() {
            Ok(status) => {
                self.evaluate(&status).map_err(|text| ProbeError { remembered: text.clone(), text })
            }
            Err(error) => Err(ProbeError {
                text: format!(
                    "failed to perform status section of the healthz check for KMS Provider {}, error: {error}",
                    self.parts.name
                ),
                remembered: error.to_string(),
            }),
        }
    }

    /// Updates the write key for a status, and returns all problems with the status or the update.
    fn evaluate(&self, status: &KmsStatus) -> Result<(), String> {
        let now = self.parts.clock.monotonic();
        let mut version = lock(&self.version);
        let mut problems = health_problems(status, &mut version);
        let health = if problems.is_empty() { Health::Well } else { Health::Unwell };
        let named = self.check_key_id(&status.key_id, &mut problems);

        let current = self.write_key();
        let held = match &current {
            None => Held::Nothing,
            Some(write_key) if write_key.source.key_id == status.key_id => Held::Same,
            Some(_) => Held::Other,
        };
        match (state::action(health, named, held), &current) {
            (Action::Keep, _) | (Action::Extend, None) => {}
            (Action::Extend, Some(write_key)) => self.install(write_key.renewed(now, self.parts.clock.now())),
            (Action::Generate, _) => {
                problems.extend(self.rotate(&status.key_id, current.as_deref(), now).err());
            }
        }

        match problems.as_slice() {
            [] => Ok(()),
            _ => Err(format!(
                "kmsv2 Provider {} is not healthy, error: {}",
                self.parts.name,
                aggregate(&problems)
            )),
        }
    }

    /// Validates the key ID of a status, reports it to the observer, and adds a problem if it is invalid.
    fn check_key_id(&self, key_id: &str, problems: &mut Vec<String>) -> Named {
        match validate_key_id(key_id) {
            Ok(()) => {
                self.parts.observer.key_in_status(&self.parts.name, &key_id_hash(key_id));
                Named::Usable
            }
            Err(error) => {
                self.parts.observer.key_id_refused(&self.parts.name, error.code());
                let hash = key_id_hash(key_id);
                problems.push(format!("got invalid KMSv2 KeyID hash {hash:?}: {error}"));
                Named::Unusable
            }
        }
    }

    /// Generates a seed, and installs it as the write key if the plugin encrypted it under `key_id`.
    fn rotate(&self, key_id: &str, current: Option<&WriteKey>, now: Duration) -> Result<(), String> {
        let uid = uuid(&*self.parts.random).map_err(|error| error.to_string())?;
        let wall = self.parts.clock.now();
        let generated = self.generate(&uid, now, wall);
        let (encrypted_under, generate_error) = match generated {
            Ok(write_key) if state::installs(key_id, &write_key.source.key_id) => {
                self.install(write_key);
                return Ok(());
            }
            Ok(write_key) => (write_key.source.key_id, "<nil>".to_owned()),
            Err(error) => (String::new(), error),
        };

        let state_error = if current.is_some() { "<nil>" } else { NO_WRITE_KEY };
        let expires = current
            .map_or_else(|| "0001-01-01T00:00:00Z".to_owned(), |write_key| rfc3339(write_key.expires_at));
        Err(format!(
            "failed to rotate DEK uid={uid:?}, useSeed=true, errState={state_error}, errGen={generate_error}, \
             statusKeyIDHash={:?}, encryptKeyIDHash={:?}, stateKeyIDHash={:?}, expirationTimestamp={expires}",
            key_id_hash(key_id),
            key_id_hash(&encrypted_under),
            key_id_hash(current.map_or("", |write_key| &write_key.source.key_id)),
        ))
    }

    /// Generates a seed and has the plugin encrypt it.
    fn generate(&self, uid: &str, now: Duration, wall: Timestamp) -> Result<WriteKey, String> {
        let started = self.parts.clock.monotonic();
        let mut seed = vec![0; SEED];
        let filled = self.parts.random.fill(&mut seed);
        let seed = SecretBytes::new(seed);
        self.parts
            .observer
            .key_generated(self.parts.clock.monotonic().saturating_sub(started), filled.is_ok());
        filled.map_err(|error| error.to_string())?;

        let key = DataKey::new(SourceType::Seed, &seed, &self.parts.random)?;
        let encrypted = self
            .parts
            .service
            .encrypt(uid, &seed)
            .map_err(|error| format!("failed to encrypt DEK, error: {error}"))?;

        let source = Source {
            source_type: key.source_type(),
            encrypted: encrypted.ciphertext,
            key_id: encrypted.key_id,
            annotations: encrypted.annotations,
        };
        // As upstream, a placeholder value lets the source be validated before anything is written with it.
        object::validate(&[0], &source).map_err(|error| error.to_string())?;

        let decrypted = Arc::new(DecryptedSource { key, key_id_hash: key_id_hash(&source.key_id) });
        Ok(WriteKey {
            decrypted,
            cache_key: source.cache_key(),
            tail: source.tail(),
            source,
            uid: uid.to_owned(),
            expires: now + WRITE_WINDOW,
            expires_at: expiry_timestamp(wall),
        })
    }

    fn write_key(&self) -> Option<Arc<WriteKey>> {
        self.write_key.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    fn install(&self, write_key: WriteKey) {
        *self.write_key.write().unwrap_or_else(PoisonError::into_inner) = Some(Arc::new(write_key));
    }

    /// Returns the decrypted seed or data key of a stored value, from the cache or else from the plugin.
    fn decrypt_source(&self, source: &Source) -> Result<Arc<DecryptedSource>, Failure> {
        let cache_key = source.cache_key();
        if let Some(decrypted) = lock(&self.cache).get(&cache_key) {
            return Ok(decrypted);
        }

        self.parts.observer.cache_missed();
        let uid = uuid(&*self.parts.random).map_err(|error| Failure::new(error.to_string()))?;
        let encrypted = KmsEncrypted {
            ciphertext: source.encrypted.clone(),
            key_id: source.key_id.clone(),
            annotations: source.annotations.clone(),
        };
        let plaintext = self
            .parts
            .service
            .decrypt(&uid, &encrypted)
            .map_err(|error| Failure::of_kms(format!("failed to decrypt DEK, error: {error}")))?;

        let key = DataKey::new(source.source_type, &plaintext, &self.parts.random).map_err(Failure::new)?;
        let decrypted = Arc::new(DecryptedSource { key, key_id_hash: key_id_hash(&source.key_id) });
        self.cache_source(cache_key, &decrypted);
        Ok(decrypted)
    }

    fn cache_source(&self, cache_key: Key, key: &Arc<DecryptedSource>) {
        let now = self.parts.clock.monotonic();
        let mut cache = lock(&self.cache);
        if cache.inserted_at(&cache_key).is_some_and(|inserted_at| now < inserted_at + CACHE_REFRESH_INTERVAL)
        {
            return;
        }

        cache.drop_older_than(CACHE_TTL, now);
        cache.set(cache_key, Arc::clone(key), now);
        let count = cache.len();
        drop(cache);
        self.parts.observer.sources_held(&self.parts.name, count);
    }

    fn unexpired_write_key(&self) -> Result<Arc<WriteKey>, Failure> {
        let write_key = self.write_key().ok_or_else(|| Failure::new(NO_WRITE_KEY))?;
        if state::may_write(self.parts.clock.monotonic(), write_key.expires) {
            return Ok(write_key);
        }
        Err(Failure::new(format!(
            "encryptedDEKSource with keyID hash {:?} expired at {} (current time is {})",
            write_key.decrypted.key_id_hash,
            rfc3339(write_key.expires_at),
            rfc3339(self.parts.clock.now()),
        )))
    }
}

/// Upstream's error for a provider that has never had a write key.
const NO_WRITE_KEY: &str = "got unexpected nil transformer";

impl Layer for KmsV2 {
    fn open(&self, stored: &[u8], context: &[u8]) -> Result<Plain, Failure> {
        let object = EncryptedObject::decode(stored).map_err(|error| Failure::new(error.to_string()))?;
        // As upstream, reads fail until there is a write key, which also decides whether a value is stale.
        let write_key = self.write_key().ok_or_else(|| Failure::of_kms(NO_WRITE_KEY))?;
        let decrypted = self.decrypt_source(&object.source)?;
        let plain = decrypted.key.open(object.data, context)?;
        self.parts.observer.key_used(Direction::FromStorage, &self.parts.name, &decrypted.key_id_hash);

        let stale = object.source.key_id != write_key.source.key_id
            || object.source.source_type != write_key.source.source_type;
        Ok(Plain { stale, ..plain })
    }

    fn sealed_len(&self, plain: usize) -> usize {
        self.write_key().map_or(0, |write_key| {
            let data = write_key.decrypted.key.sealed_len(plain);
            object::head_len(data) + data + write_key.tail.len()
        })
    }

    fn seal_into(&self, plain: &[u8], context: &[u8], out: &mut Vec<u8>) -> Result<(), Failure> {
        let write_key = self.unexpired_write_key()?;
        self.cache_source(write_key.cache_key, &write_key.decrypted);
        object::write_head(write_key.decrypted.key.sealed_len(plain.len()), out);
        write_key.decrypted.key.seal_into(plain, context, out)?;
        out.extend_from_slice(&write_key.tail);
        self.parts.observer.key_used(
            Direction::ToStorage,
            &self.parts.name,
            &write_key.decrypted.key_id_hash,
        );
        Ok(())
    }
}

impl WriteKey {
    fn renewed(&self, now: Duration, wall: Timestamp) -> Self {
        Self {
            decrypted: Arc::clone(&self.decrypted),
            source: self.source.clone(),
            cache_key: self.cache_key,
            tail: self.tail.clone(),
            uid: self.uid.clone(),
            expires: now + WRITE_WINDOW,
            expires_at: expiry_timestamp(wall),
        }
    }
}

impl fmt::Debug for KmsV2 {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let uid = self.write_key().map(|write_key| write_key.uid.clone());
        formatter.debug_struct("KmsV2").field("name", &self.parts.name).field("writer", &uid).finish()
    }
}

/// Lists the problems with the plugin's health and API version, and pins the first supported version.
fn health_problems(status: &KmsStatus, pinned: &mut Option<String>) -> Vec<String> {
    let mut problems = Vec::new();
    if status.healthz != "ok" {
        problems.push(format!("got unexpected healthz status: {}", status.healthz));
    }
    if !matches!(status.version.as_str(), "v2" | "v2beta1") {
        problems.push(format!("expected KMSv2 API version v2, got {}", status.version));
    } else if let Some(first) = pinned.as_ref().filter(|first| **first != status.version) {
        problems.push(format!(
            "KMSv2 API version should not change after the initial status response version {first}, got {}",
            status.version
        ));
    } else if pinned.is_none() {
        *pinned = Some(status.version.clone());
    }
    problems
}

/// Formats one problem as it is, and several as `[a, b]`, as upstream does.
fn aggregate(problems: &[String]) -> String {
    match problems {
        [single] => single.clone(),
        several => format!("[{}]", several.join(", ")),
    }
}

fn expiry_timestamp(wall: Timestamp) -> Timestamp {
    wall.checked_add(coffer_types::time::SignedDuration::from_secs(WRITE_WINDOW.as_secs().cast_signed()))
        .unwrap_or(Timestamp::MAX)
}

/// Locks a mutex even if it is poisoned, because no update of the guarded data can stop halfway.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
