//! The queries of the server's process list.

use std::collections::BTreeSet;

use mysql_async::prelude::Queryable as _;

use super::{Mysql, code, literal};
use crate::contract::Result;
use crate::login::sql::{Identity, failure};
use crate::login::{Origin, Session};

/// The database that Coffer selects when it logs in with an application's credential, so that no operator counts the
/// session as the application's. MySQL's process list has no program name, and a flag that a statement sets would miss
/// the start of the session.
pub(super) const MARK: &str = "information_schema";

/// The process list that every server has. MySQL deprecates it, and holds a global mutex while it is read.
pub(super) const LIST: &str = "FROM information_schema.PROCESSLIST";
/// The process list of MySQL 8.0.22 and later, which needs no lock.
const LOCK_FREE_LIST: &str = "FROM performance_schema.processlist";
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

    /// Makes a watch read [`LOCK_FREE_LIST`] if that shows every session. It is empty if the Performance Schema is off,
    /// and omits sessions beyond a limit on its threads.
    pub(super) async fn choose_watched_list(&mut self) -> Result<()> {
        let query = format!(
            "SELECT ID {LOCK_FREE_LIST} WHERE ID = CONNECTION_ID() AND @@performance_schema_max_thread_instances < 0"
        );
        match self.client()?.query_first::<u64, _>(query).await {
            Ok(Some(_)) => self.watched_list = LOCK_FREE_LIST,
            Err(error) if code(&error).is_none() => return Err(failure(&error)),
            Ok(None) | Err(_) => {}
        }
        Ok(())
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
        let list = self.watched_list;
        let query = format!(
            "SELECT ID, USER, HOST, DB <=> '{MARK}' {list} \
             WHERE CAST(USER AS BINARY) IN ({users}) AND ID <> CONNECTION_ID() AND {HAS_LOGGED_IN}"
        );

        let session = |(id, user, host, is_marked): (u64, String, String, bool)| {
            let origin = if is_marked { Origin::Coffer } else { Origin::Client };
            // The port follows even an IPv6 address without brackets. A Unix socket has none, and is no pod's address.
            let address = match host.rsplit_once(':') {
                Some((address, _)) => address,
                None if host == "localhost" => "",
                None => &host,
            };
            (user, Session::new(id, origin, address, ""))
        };
        self.client()?.query_map(query, session).await.map_err(|error| failure(&error))
    }
}
