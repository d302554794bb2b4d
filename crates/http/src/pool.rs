//! Open connections, and when they stop getting requests.
//!
//! A busy connection never becomes idle, so it would stay with its server after a DNS name or a load balancer has
//! moved to another one. reqwest cannot retire one connection. So each server has its own reqwest client, and the pool
//! replaces that client. Requests that are under way finish on the old one.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use reqwest::{Client, ClientBuilder, Url};

/// How long a connection gets new requests. A server that has moved is reached after this time, at the price of two
/// handshakes a minute.
pub(crate) const MAX_AGE: Duration = Duration::from_secs(30);

/// The connections that have the same TLS and proxy settings.
pub(crate) struct Pool {
    builder: Box<dyn Fn() -> ClientBuilder + Send + Sync>,
    max_age: Duration,
    by_origin: Mutex<HashMap<String, Arc<Connections>>>,
}

/// The connections to one scheme, host and port.
pub(crate) struct Connections {
    pub(crate) client: Client,
    /// On the monotonic clock.
    expires: Duration,
}

impl Pool {
    pub(crate) fn new(
        max_age: Duration,
        builder: impl Fn() -> ClientBuilder + Send + Sync + 'static,
    ) -> Self {
        Self { builder: Box::new(builder), max_age, by_origin: Mutex::default() }
    }

    /// The connections for a request to `url` at the monotonic time `now`.
    pub(crate) fn connections(&self, url: &Url, now: Duration) -> reqwest::Result<Arc<Connections>> {
        let origin = url.origin().ascii_serialization();
        let mut by_origin = self.by_origin.lock();
        if let Some(current) = by_origin.get(&origin).filter(|it| now < it.expires) {
            return Ok(current.clone());
        }

        by_origin.retain(|_, it| now < it.expires);
        let client = (self.builder)().build()?;
        let connections = Arc::new(Connections { client, expires: now.saturating_add(self.max_age) });
        by_origin.insert(origin, connections.clone());
        Ok(connections)
    }

    /// Makes the next request to the server of `failed` connect again, unless another request already has.
    pub(crate) fn retire(&self, failed: &Arc<Connections>) {
        self.by_origin.lock().retain(|_, it| !Arc::ptr_eq(it, failed));
    }
}
