//! The queries of `information_schema.PROCESSLIST`.

use std::collections::BTreeSet;

use mysql_async::prelude::Queryable as _;

use super::{Mysql, literal};
use crate::contract::Result;
use crate::login::sql::{Identity, failure};
use crate::login::{Origin, Session};

/// The database that Coffer selects when it logs in with an application's credential, so that no operator counts the
/// session as the application's. MySQL's process list has no program name, and a flag that a statement sets would miss
/// the start of the session.
pub(super) const MARK: &str = "information_schema";

const LIST: &str = "FROM information_schema.PROCESSLIST";
/// The SQL condition that leaves out what the list shows under a user's name although nobody has logged in with it.
/// A scheduled event and an unfinished login have the command `Connect`, and a session inside a routine has the
/// account of its definer.
const HAS_LOGGED_IN: &str = "COMMAND <> 'Connect' AND LEFT(HOST, 1) <> '%'";

impl Mysql {
    /// Fails unless the connected user has the privilege PROCESS. Without it, the process list silently omits other
    /// users' sessions.
    pub(super) async fn require_all_sessions(&mut self) -> Result<()> {
        self.run("SHOW ENGINE INNODB MUTEX").await
    }

    /// The clauses that select the other sessions of `username`, or of the user that is logged in.
    pub(super) async fn session_rows(&mut self, username: Option<&str>) -> Result<String> {
        if username.is_some() {
            self.require_all_sessions().await?;
        }
        let user =
            username.map_or_else(|| format!("(SELECT USER {LIST} WHERE ID = CONNECTION_ID())"), literal);
        Ok(format!("{LIST} WHERE USER = {user} AND ID <> CONNECTION_ID()"))
    }

    pub(super) async fn count_sessions(&mut self, username: Option<&str>) -> Result<u64> {
        let rows = self.session_rows(username).await?;
        let query = format!("SELECT COUNT(*) {rows} AND {HAS_LOGGED_IN} AND NOT DB <=> '{MARK}'");
        self.number(&query).await?.ok_or_else(|| failure(&"the server did not count the sessions"))
    }

    pub(super) async fn identity(&mut self) -> Result<Identity> {
        let query = format!(
            "SELECT CONCAT_WS(' ', @@hostname, @@port, @@server_id), USER {LIST} WHERE ID = CONNECTION_ID()"
        );
        let row = self.client()?.query_first(query).await.map_err(|error| failure(&error))?;
        let (server, user) = row.ok_or_else(|| failure(&"the server did not identify itself"))?;
        Ok(Identity { server, user })
    }

    pub(super) async fn sessions_of(&mut self, users: &BTreeSet<String>) -> Result<Vec<(String, Session)>> {
        let users = Vec::from_iter(users.iter().map(|user| literal(user))).join(", ");
        let query = format!(
            "SELECT ID, USER, HOST, DB <=> '{MARK}' {LIST} \
             WHERE CAST(USER AS BINARY) IN ({users}) AND ID <> CONNECTION_ID() AND {HAS_LOGGED_IN}"
        );

        let session = |(id, user, host, is_marked): (u64, String, String, bool)| {
            let origin = if is_marked { Origin::Coffer } else { Origin::Client };
            // The port follows even an IPv6 address without brackets. A Unix socket has none.
            let address = host.rsplit_once(':').map_or(host.as_str(), |(address, _)| address);
            (user, Session::new(id, origin, address, ""))
        };
        self.client()?.query_map(query, session).await.map_err(|error| failure(&error))
    }
}
