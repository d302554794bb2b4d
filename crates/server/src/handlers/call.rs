//! An authorized request as its handler receives it, and the object that a handler returns.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use coffer_auth::ports::{Attributes, Trail};
use coffer_store::registry::Stored;
use coffer_types::{Status, Value};
use http::{HeaderMap, Method};
use hyper::upgrade::OnUpgrade;
use parking_lot::Mutex;

use super::options;
use crate::body::{self, Body};
use crate::query::Query;
use crate::route::RequestInfo;
use crate::state::Server;

/// One authorized request as a handler sees it.
pub(crate) struct Call {
    pub(crate) server: Arc<Server>,
    pub(crate) method: Method,
    pub(crate) info: Arc<RequestInfo>,
    pub(crate) query: Arc<Query>,
    pub(crate) headers: Arc<HeaderMap>,
    pub(crate) attributes: Attributes,
    /// The request's deadline on the monotonic clock. Long-running requests have none.
    pub(crate) deadline: Option<Duration>,
    /// The body, until it is read. The lock exists only to make the call `Sync`.
    pub(crate) body: Mutex<Option<Body>>,
    pub(crate) warnings: Vec<String>,
    /// Collects the annotations of the request's audit event.
    pub(crate) trail: Trail,
    /// Yields the connection after a protocol upgrade, if the client requested one.
    pub(crate) upgrade: Option<OnUpgrade>,
}

impl Call {
    /// Reads the whole request body. A second call returns nothing.
    pub(crate) async fn read_body(&mut self) -> Result<Bytes, Status> {
        let body = self.body.get_mut().take();
        match body {
            Some(body) => body::read(body).await,
            None => Ok(Bytes::new()),
        }
    }

    /// Returns the field manager of a write: the `fieldManager` option, or else a name from the user agent.
    pub(crate) fn manager(&self, options: &options::WriteOptions) -> String {
        if options.field_manager.is_empty() {
            let agent = self.headers.get(http::header::USER_AGENT);
            manager_of_agent(agent.and_then(|value| value.to_str().ok()).unwrap_or_default())
        } else {
            options.field_manager.clone()
        }
    }
}

/// The object with which a handler responds.
pub(crate) enum Output {
    /// The object as the store has it.
    Stored(Arc<Stored>),
    /// An object that is not in the store, such as the result of a dry run or a Scale.
    Value(Value),
}

/// The limit on the bytes of a field manager's name, as recorded in `managedFields`.
const MAX_MANAGER: usize = 128;

/// Derives a field manager from a user agent: the part before the first slash, without control characters.
fn manager_of_agent(agent: &str) -> String {
    let mut manager = String::new();
    let name = agent.split('/').next().unwrap_or_default();
    for character in name.chars().filter(|character| !character.is_control()) {
        if manager.len() + character.len_utf8() > MAX_MANAGER {
            break;
        }
        manager.push(character);
    }
    manager
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_manager_comes_from_the_user_agent() {
        for (agent, expected) in
            [("kubectl/v1.37.1 (linux/amd64)", "kubectl"), ("curl", "curl"), ("", ""), ("a\u{1}b/c", "ab")]
        {
            assert_eq!(manager_of_agent(agent), expected);
        }
        assert_eq!(manager_of_agent(&"x".repeat(300)).len(), MAX_MANAGER);
    }
}
