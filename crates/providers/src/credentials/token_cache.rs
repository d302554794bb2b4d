//! Reuse of expiring tokens.

use std::sync::Arc;
use std::time::Duration;

use coffer_types::SecretBytes;
use coffer_types::time::Clock;
use tokio::sync::Mutex;

use crate::contract::Result;

/// A token is replaced this long before it expires, or halfway through a shorter lifetime.
const EXPIRY_MARGIN: Duration = Duration::from_secs(60);

/// Holds one token. Concurrent callers share a single login.
pub struct TokenCache<T = SecretBytes> {
    clock: Arc<dyn Clock>,
    /// The token and the monotonic time at which it is replaced.
    held: Mutex<Option<(T, Duration)>>,
}

impl<T: Clone> TokenCache<T> {
    /// Creates an empty cache.
    pub fn new(clock: Arc<dyn Clock>) -> Self {
        Self { clock, held: Mutex::new(None) }
    }

    /// Returns the cached token, or awaits `login` for a new one and its lifetime (`None` is unlimited).
    pub async fn get(&self, login: impl Future<Output = Result<(T, Option<Duration>)>>) -> Result<T> {
        let mut held = self.held.lock().await;
        let now = self.clock.monotonic();
        if let Some((token, until)) = &*held
            && now < *until
        {
            return Ok(token.clone());
        }

        let (token, lifetime) = login.await?;
        let usable = lifetime.map_or(Duration::MAX, |lifetime| lifetime - EXPIRY_MARGIN.min(lifetime / 2));
        *held = Some((token.clone(), now.saturating_add(usable)));
        Ok(token)
    }

    /// Drops a token that the server rejected, unless another task has already replaced it.
    pub async fn invalidate(&self, rejected: &T)
    where
        T: PartialEq,
    {
        self.held.lock().await.take_if(|(token, _)| token == rejected);
    }

    /// Removes and returns the token.
    pub async fn take(&self) -> Option<T> {
        self.held.lock().await.take().map(|(token, _)| token)
    }
}
