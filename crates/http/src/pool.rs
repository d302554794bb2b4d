//! The open connections of the HTTP client.
//!
//! reqwest cannot retire one connection. So each server has its own reqwest client, and the pool replaces that client
//! when its [`Lifetime`] is over.

use std::collections::HashMap;
use std::time::Duration;

use parking_lot::Mutex;
use reqwest::{Client, ClientBuilder, Url};

use crate::Lifetime;

/// A new client reuses only connections of up to this age. A refresh that a user requests logs in with a new
/// client, and so reaches the current server, while many logins at once still share their connections.
const INHERITED_AGE: Duration = Duration::from_secs(1);

/// The connections that have the same TLS and proxy settings.
pub(crate) struct Pool {
    builder: Box<dyn Fn(&Url) -> ClientBuilder + Send + Sync>,
    /// Whether connections outlive the maximum age. The steps of an NTLM handshake need the same connection,
    /// however long they take.
    ignores_age: bool,
    by_origin: Mutex<HashMap<String, Connections>>,
}

/// The connections to one scheme, host and port.
#[derive(Clone)]
pub(crate) struct Connections {
    pub(crate) client: Client,
    pub(crate) lifetime: Lifetime,
}

impl Pool {
    pub(crate) fn new(
        ignores_age: bool,
        builder: impl Fn(&Url) -> ClientBuilder + Send + Sync + 'static,
    ) -> Self {
        Self { builder: Box::new(builder), ignores_age, by_origin: Mutex::default() }
    }

    /// Returns the connections for a request to `url`, and replaces them first if they have failed or are too old.
    /// Both times are monotonic.
    pub(crate) fn connections(
        &self,
        url: &Url,
        client_created: Duration,
        now: Duration,
    ) -> reqwest::Result<Connections> {
        let is_over = |it: &Lifetime| if self.ignores_age { it.has_failed() } else { it.is_over(now) };
        let origin = url.origin().ascii_serialization();
        let mut by_origin = self.by_origin.lock();
        if let Some(current) = by_origin.get(&origin)
            && !is_over(&current.lifetime)
            && client_created.saturating_sub(current.lifetime.start) <= INHERITED_AGE
        {
            return Ok(current.clone());
        }

        by_origin.retain(|_, it| !is_over(&it.lifetime));
        let connections =
            Connections { client: (self.builder)(url).build()?, lifetime: Lifetime::starting(now) };
        by_origin.insert(origin, connections.clone());
        Ok(connections)
    }
}
