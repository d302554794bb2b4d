//! The sessions that the simulated server lists, and the program that has saved its login.

use std::time::Duration;

use async_trait::async_trait;
use coffer_providers::contract::ProviderError;
use coffer_providers::login::{Origin, Session, SessionList, SessionWatch};
use coffer_types::time::Clock as _;

use super::outside::{Mistake, Outside, Services, value};
use crate::world::seconds;

/// The backend that lists sessions.
pub(crate) const SESSIONS: &str = "sessions";
/// The address of the program.
pub(crate) const ADDRESS: &str = "10.0.0.7";

/// Who connects to the server, besides the pods that a search finds.
#[derive(Default)]
pub(crate) struct Clients {
    /// Whether the server lists sessions at all.
    pub(crate) are_listed: bool,
    /// The value with which a program connects for one of every five seconds. No search finds it.
    pub(crate) program: Option<String>,
    /// Whether the program keeps one session open all the time, instead of connecting periodically.
    pub(crate) has_pool: bool,
    /// Whether each login has sessions that prove nothing: an idle one of a pooler, workers, and Coffer's checks.
    pub(crate) has_bystanders: bool,
    /// Whether the server has no free connection, so that opening a watch hangs.
    pub(crate) is_crowded: bool,
    /// Counts the restarts of the server. Each ends the connections, and changes the ID of the pooler's session.
    pub(crate) restarts: u64,
    /// The number of lists that the server has returned.
    pub(crate) lists: u64,
}

/// A watch on the sessions of one login and of its successors. It lists them once a second.
pub(crate) struct Watch {
    services: Services,
    watched: String,
    successors: Vec<String>,
    /// The number of restarts of the server when the watch was opened. A further one breaks it.
    restarts: u64,
}

impl Watch {
    /// Opens a watch on the login of `lease`, or on the [`HAND_MADE`] value if there is none.
    pub(crate) fn new(
        services: &Services,
        lease: Option<usize>,
        successors: impl Iterator<Item = usize>,
    ) -> Self {
        Self {
            services: services.clone(),
            watched: lease.map_or_else(|| HAND_MADE.to_owned(), value),
            successors: successors.map(value).collect(),
            restarts: services.outside.lock().clients.restarts,
        }
    }

    /// Returns the sessions that `login` has at the time `now`.
    fn sessions(&self, outside: &Outside, login: &String, now: Duration) -> Vec<Session> {
        let second = now.as_secs();
        let mut sessions = Vec::new();
        if !outside.works(login, now) {
            return sessions;
        }

        let has_pool = outside.clients.has_pool;
        let is_connected =
            outside.clients.program.as_ref() == Some(login) && (has_pool || second.is_multiple_of(5));
        if is_connected && self.services.mistake != Some(Mistake::MissesSessions) {
            let id = if has_pool { 999 } else { 1000 + 3 * second };
            sessions.push(Session::new(id, Origin::Client, ADDRESS, "shop"));
        }
        if outside.clients.has_bystanders {
            let is_confused = self.services.mistake == Some(Mistake::CountsOwnSessions);
            let own = if is_confused { Origin::Client } else { Origin::Coffer };
            sessions.push(Session::new(1001 + 3 * second, own, "10.1.0.1", "coffer"));
            sessions.push(Session::new(1002 + 3 * second, Origin::Unclear, "", "report"));
            sessions.push(Session::new(outside.clients.restarts, Origin::Client, "10.0.0.9", ""));
        }
        sessions
    }
}

/// The value that the Secret has before Coffer takes it over.
pub(crate) const HAND_MADE: &str = "by hand";

#[async_trait]
impl SessionWatch for Watch {
    async fn next(&mut self) -> Result<SessionList, ProviderError> {
        self.services.clock.sleep(seconds(1)).await;
        let is_down = self.services.link.faults.lock().outage == Some(SESSIONS);
        let now = self.services.clock.monotonic();
        let mut outside = self.services.outside.lock();
        if is_down || outside.clients.restarts != self.restarts {
            return Err(ProviderError::retryable("the connection is closed"));
        }

        outside.clients.lists += 1;
        let list = SessionList {
            watched: self.sessions(&outside, &self.watched, now),
            successors: self.successors.iter().flat_map(|it| self.sessions(&outside, it, now)).collect(),
        };
        Ok(list)
    }
}
