//! Version 1: every value has its own data key, which the plugin encrypts.
//!
//! `length(2) encrypted-key nonce(12) ciphertext tag(16)`. Kubernetes before 1.25 wrote
//! AES-CBC behind the encrypted key; such a value is still read, and is stale.

use std::fmt;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use aws_lc_rs::digest::{SHA256, digest};
use coffer_types::SecretBytes;
use coffer_types::random::Random;
use coffer_types::time::Clock;

use super::cache::{Bounded, Key};
use super::{Direction, KmsObserver, KmsV1Service};
use crate::{AesCbc, AesGcm, BuildError, Failure, Layer, Plain};

const DATA_KEY: usize = 32;

/// The KMS v1 provider, which encrypts each value with a new data key and has the plugin encrypt that key.
pub struct KmsV1 {
    service: Arc<dyn KmsV1Service>,
    clock: Arc<dyn Clock>,
    random: Arc<dyn Random>,
    observer: Arc<dyn KmsObserver>,
    /// The decrypted data keys, or `None` if the configuration disables the cache.
    cache: Option<Mutex<Cache>>,
}

struct Cache {
    keys: Bounded<Arc<DataKey>>,
    bound: usize,
    /// When the cache was last accessed for a read, and when for a write.
    last_access: [Option<Duration>; 2],
}

/// A data key, prepared for both the current AES-GCM format and the legacy AES-CBC format.
struct DataKey {
    gcm: AesGcm,
    cbc: AesCbc,
}

impl DataKey {
    fn new(key: &SecretBytes, random: &Arc<dyn Random>) -> Result<Self, BuildError> {
        Ok(Self {
            gcm: AesGcm::new(key.expose(), Arc::clone(random))?,
            cbc: AesCbc::new(key.expose(), Arc::clone(random))?,
        })
    }

    fn open(&self, stored: &[u8], context: &[u8]) -> Result<Plain, Failure> {
        let gcm_failure = match self.gcm.open(stored, context) {
            Ok(plain) => return Ok(plain),
            Err(failure) => failure,
        };
        match self.cbc.open(stored, context) {
            Ok(plain) => Ok(Plain { stale: true, ..plain }),
            Err(cbc_failure) => {
                Err(Failure::join(vec![gcm_failure.clone(), cbc_failure]).unwrap_or(gcm_failure))
            }
        }
    }
}

impl KmsV1 {
    /// Creates a provider that caches up to `cache_size` data keys. Zero or less disables the cache.
    pub fn new(
        service: Arc<dyn KmsV1Service>,
        cache_size: i32,
        clock: Arc<dyn Clock>,
        random: Arc<dyn Random>,
        observer: Arc<dyn KmsObserver>,
    ) -> Self {
        let bound = usize::try_from(cache_size).unwrap_or(0);
        let cache = (bound > 0)
            .then(|| Mutex::new(Cache { keys: Bounded::new(bound), bound, last_access: [None, None] }));
        Self { service, clock, random, observer, cache }
    }

    /// Returns the decrypted form of a data key, from the cache or else from the plugin.
    fn data_key(&self, encrypted: &[u8]) -> Result<Arc<DataKey>, Failure> {
        let cache_key = cache_key(encrypted);
        if let Some(cache) = &self.cache {
            self.record_access(cache, Direction::FromStorage);
            let found = cache.lock().unwrap_or_else(PoisonError::into_inner).keys.get_and_renew(&cache_key);
            match found {
                Some(key) => return Ok(key),
                None => self.observer.cache_missed(),
            }
        }

        let key = self.service.decrypt(encrypted).map_err(|error| Failure::of_kms(error.text))?;
        let key = DataKey::new(&key, &self.random).map_err(|error| Failure::new(error.to_string()))?;
        Ok(self.cache_data_key(cache_key, key))
    }

    fn cache_data_key(&self, cache_key: Key, key: DataKey) -> Arc<DataKey> {
        let key = Arc::new(key);
        if let Some(cache) = &self.cache {
            let mut cache = cache.lock().unwrap_or_else(PoisonError::into_inner);
            cache.keys.set(cache_key, Arc::clone(&key), self.clock.monotonic());
            let fraction = cache.keys.len() as f64 / cache.bound as f64;
            drop(cache);
            self.observer.keys_held(fraction);
        }
        key
    }

    /// Reports the time since the previous cache access in this direction to the observer.
    fn record_access(&self, cache: &Mutex<Cache>, direction: Direction) {
        let now = self.clock.monotonic();
        let mut cache = cache.lock().unwrap_or_else(PoisonError::into_inner);
        let last = cache.last_access[usize::from(direction == Direction::ToStorage)].replace(now);
        drop(cache);
        if let Some(last) = last {
            self.observer.key_asked(direction, now.saturating_sub(last));
        }
    }

    fn generate(&self) -> Result<SecretBytes, Failure> {
        let started = self.clock.monotonic();
        let mut key = vec![0; DATA_KEY];
        let filled = self.random.fill(&mut key);
        let key = SecretBytes::new(key);
        self.observer.key_generated(self.clock.monotonic().saturating_sub(started), filled.is_ok());
        filled.map(|()| key).map_err(|error| Failure::new(error.to_string()))
    }
}

fn cache_key(encrypted: &[u8]) -> Key {
    let mut key = [0; 32];
    key.copy_from_slice(digest(&SHA256, encrypted).as_ref());
    key
}

/// Splits a stored value into the encrypted data key and the encrypted value. Returns `None` if truncated.
pub fn split_v1(stored: &[u8]) -> Option<(&[u8], &[u8])> {
    let (length, rest) = stored.split_first_chunk::<2>()?;
    rest.split_at_checked(usize::from(u16::from_be_bytes(*length)))
}

impl Layer for KmsV1 {
    fn open(&self, stored: &[u8], context: &[u8]) -> Result<Plain, Failure> {
        let (encrypted, value) = split_v1(stored).ok_or_else(|| {
            Failure::new(
                "invalid data encountered by envelope transformer: failed to read uint16 length prefixed data",
            )
        })?;
        self.data_key(encrypted)?.open(value, context)
    }

    /// Returns a lower bound, because the length of the encrypted key depends on the plugin.
    fn sealed_len(&self, plain: usize) -> usize {
        2 + DATA_KEY + AesGcm::sealed_len_of(plain)
    }

    fn seal_into(&self, plain: &[u8], context: &[u8], out: &mut Vec<u8>) -> Result<(), Failure> {
        let key = self.generate()?;
        let encrypted = self.service.encrypt(&key).map_err(|error| Failure::new(error.text))?;
        let length = u16::try_from(encrypted.len()).map_err(|_| {
            Failure::new(format!(
                "cryptobyte: pending child length {} exceeds 2-byte length prefix",
                encrypted.len()
            ))
        })?;

        if let Some(cache) = &self.cache {
            self.record_access(cache, Direction::ToStorage);
        }
        let key = DataKey::new(&key, &self.random).map_err(|error| Failure::new(error.to_string()))?;
        let key = self.cache_data_key(cache_key(&encrypted), key);

        out.reserve(2 + encrypted.len() + key.gcm.sealed_len(plain.len()));
        out.extend_from_slice(&length.to_be_bytes());
        out.extend_from_slice(&encrypted);
        key.gcm.seal_into(plain, context, out)
    }
}

impl fmt::Debug for KmsV1 {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("KmsV1")
    }
}
