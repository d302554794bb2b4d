//! A short-lived cache of the users that tokens belong to.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use aws_lc_rs::hmac;
use coffer_types::random::{Random, RandomError};
use coffer_types::time::Clock;
use parking_lot::Mutex;

use super::{Identified, TokenAuthenticator, TokenUser};

/// How long a successful authentication is cached by default. Errors are never cached.
pub(super) const SUCCESS_TTL: Duration = Duration::from_secs(10);
/// The capacity of the token cache. A full cache drops expired entries and unknown tokens, and if that frees nothing,
/// all entries.
pub(super) const MAX_ENTRIES: usize = 4096;

/// Caches the results of a token authenticator for a short time. It holds no tokens, only keyed hashes of them.
pub struct TokenCache {
    inner: Arc<dyn TokenAuthenticator>,
    clock: Arc<dyn Clock>,
    key: hmac::Key,
    success_ttl: Duration,
    unknown_ttl: Duration,
    entries: Mutex<HashMap<[u8; 32], Entry>>,
}

/// The expiry of an entry on the monotonic clock, and the token's user, which is `None` for an unknown token.
type Entry = (Duration, Option<Identified>);

impl TokenCache {
    /// Creates an empty cache in front of `inner`, which caches only successes.
    ///
    /// # Errors
    /// When there is no randomness for the key.
    pub fn new(
        inner: Arc<dyn TokenAuthenticator>,
        clock: Arc<dyn Clock>,
        random: &dyn Random,
    ) -> Result<Self, RandomError> {
        let mut key = zeroize::Zeroizing::new([0_u8; 32]);
        random.fill(&mut *key)?;
        let key = hmac::Key::new(hmac::HMAC_SHA256, &*key);

        Ok(Self {
            inner,
            clock,
            key,
            success_ttl: SUCCESS_TTL,
            unknown_ttl: Duration::ZERO,
            entries: Mutex::default(),
        })
    }

    /// Caches both known and unknown tokens for `ttl`. Errors are never cached.
    pub fn with_ttl(self, ttl: Duration) -> Self {
        Self { success_ttl: ttl, unknown_ttl: ttl, ..self }
    }

    /// Computes the cache key of a request. Each part is hashed with its length, so that no two requests
    /// share a key.
    fn key(&self, token: &str, audiences: Option<&[String]>) -> [u8; 32] {
        let mut context = hmac::Context::with_key(&self.key);
        let mut add_part = |text: &str| {
            context.update(&text.len().to_be_bytes());
            context.update(text.as_bytes());
        };
        add_part(token);
        audiences.unwrap_or_default().iter().for_each(|audience| add_part(audience));

        let mut key = [0; 32];
        key.copy_from_slice(context.sign().as_ref());
        key
    }
}

#[async_trait]
impl TokenAuthenticator for TokenCache {
    async fn authenticate(
        &self,
        token: &str,
        audiences: Option<&[String]>,
    ) -> Result<Option<TokenUser>, String> {
        Ok(self.identify(token, audiences).await?.map(|(user, _)| user))
    }

    async fn identify(
        &self,
        token: &str,
        audiences: Option<&[String]>,
    ) -> Result<Option<Identified>, String> {
        let key = self.key(token, audiences);
        let now = self.clock.monotonic();
        if let Some((expires, user)) = self.entries.lock().get(&key)
            && now < *expires
        {
            return Ok(user.clone());
        }

        let found = self.inner.identify(token, audiences).await?;
        let ttl = if found.is_some() { self.success_ttl } else { self.unknown_ttl };
        if !ttl.is_zero() {
            let mut entries = self.entries.lock();
            if MAX_ENTRIES <= entries.len() {
                entries.retain(|_, (expires, user)| now < *expires && user.is_some());
                if MAX_ENTRIES <= entries.len() {
                    entries.clear();
                }
            }
            entries.insert(key, (now + ttl, found.clone()));
        }
        Ok(found)
    }
}
