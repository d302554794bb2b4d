//! The queries of `pg_stat_activity`, and the meaning of their rows. Pure.
//!
//! Without `pg_read_all_stats` or the rights of a session's user, its address and its `backend_type` are null.

use std::collections::BTreeSet;

use postgres_protocol::escape::escape_literal;

use super::{APPLICATION, Rows};
use crate::contract::Result;
use crate::login::sql::failure;
use crate::login::{Origin, Session};

/// The sessions that may have logged in. Parallel and background workers have a user too, but need no password.
const CLIENTS: &str = "FROM pg_stat_activity WHERE pid <> pg_backend_pid() \
    AND coalesce(backend_type IN ('client backend', 'walsender'), true)";

/// Returns the query that counts the sessions of `user`, which is an SQL expression. Coffer's own sessions are left
/// out.
pub(super) fn count_query(user: &str) -> String {
    format!("SELECT count(*) {CLIENTS} AND usename = {user} AND application_name <> '{APPLICATION}'")
}

pub(super) fn list_query(users: &BTreeSet<String>) -> String {
    let users = Vec::from_iter(users.iter().map(|user| escape_literal(user))).join(", ");
    format!(
        "SELECT pid, usename, host(client_addr), application_name, backend_type IS NULL, backend_xmin IS NOT NULL \
         {CLIENTS} AND usename IN ({users})"
    )
}

struct Row {
    id: u64,
    user: String,
    address: String,
    application: String,
    is_type_hidden: bool,
    has_snapshot: bool,
}

impl Row {
    fn parse(cells: Vec<String>) -> Option<Self> {
        let [id, user, address, application, is_type_hidden, has_snapshot] = cells.try_into().ok()?;
        Some(Self {
            id: id.parse().ok()?,
            user,
            address,
            application,
            is_type_hidden: is_type_hidden == "t",
            has_snapshot: has_snapshot == "t",
        })
    }

    /// Whether this row may be a parallel worker of `leader`. A worker lives only during its leader's statement,
    /// and takes its application's name soon after its start.
    fn may_work_for(&self, leader: &Self) -> bool {
        let has_same_application = self.application.is_empty() || self.application == leader.application;
        self.id != leader.id && self.user == leader.user && has_same_application
    }
}

/// Converts the result of [`list_query`] to sessions, each with its user.
pub(super) fn parse(rows: Rows) -> Result<Vec<(String, Session)>> {
    let rows = rows.into_iter().map(Row::parse).collect::<Option<Vec<_>>>();
    let rows = rows.ok_or_else(|| failure(&"the server did not list the sessions"))?;
    let busy = Vec::from_iter(rows.iter().filter(|row| row.has_snapshot));

    let session = |row: &Row| {
        let origin = if row.application == APPLICATION {
            Origin::Coffer
        } else if row.is_type_hidden && busy.iter().any(|leader| row.may_work_for(leader)) {
            Origin::Unclear
        } else {
            Origin::Client
        };
        (row.user.clone(), Session::new(row.id, origin, &row.address, &row.application))
    };
    Ok(rows.iter().map(session).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_session_of_a_hidden_type_is_unclear_only_beside_a_possible_leader() {
        let leader = ["1", "app_a", "", "web", "t", "t"];
        for (other, row, expected) in [
            (leader, ["2", "app_a", "", "web", "t", "t"], Origin::Unclear),
            (leader, ["2", "app_a", "", "", "t", "f"], Origin::Unclear),
            (leader, ["2", "app_a", "", "cron", "t", "t"], Origin::Client),
            (leader, ["2", "app_b", "", "web", "t", "t"], Origin::Client),
            (leader, ["2", "app_a", "10.0.0.7", "web", "f", "t"], Origin::Client),
            (leader, ["2", "app_a", "", "coffer", "t", "t"], Origin::Coffer),
            (["1", "app_a", "", "web", "t", "f"], ["2", "app_a", "", "web", "t", "t"], Origin::Client),
        ] {
            let rows = [other, row].map(|cells| cells.map(str::to_owned).into());
            assert_eq!(parse(rows.into()).unwrap()[1].1.origin, expected, "{row:?}");
        }
    }
}
