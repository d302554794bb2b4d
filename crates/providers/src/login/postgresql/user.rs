//! The only password of an existing role.

use async_trait::async_trait;
use postgres_protocol::escape::{escape_identifier, escape_literal};
use tokio_postgres::error::SqlState;

use super::{Postgresql, SEARCH_PATH, statement_error};
use crate::contract::{Result, config};
use crate::login::sql::{OnePassword, PasswordFormat};

/// The statement that makes a session act as its own user. One that acts as a role could not change its own password.
const OWN_ROLE: &str = "SET LOCAL ROLE NONE";

#[async_trait]
impl OnePassword for Postgresql {
    async fn require_right_to_change(&mut self, user: &str) -> Result<()> {
        let query = format!(
            "SELECT NOT current_setting('transaction_read_only')::bool AND (own.rolsuper \
             OR NOT (wanted.rolsuper OR wanted.rolreplication OR wanted.rolbypassrls) AND (own.oid = wanted.oid \
             OR own.rolcreaterole AND (current_setting('server_version_num')::int < 160000 \
             OR pg_has_role(own.oid, wanted.oid, 'MEMBER WITH ADMIN OPTION')))) \
             FROM pg_roles own, pg_roles wanted WHERE own.rolname = session_user AND wanted.rolname = {}",
            escape_literal(user)
        );
        if self.run(&query).await? == ["t"] {
            return Ok(());
        }

        // A managed server can allow more than its catalog shows. One message has the trial and its rollback.
        let role = escape_identifier(user);
        let trial = format!("BEGIN; {SEARCH_PATH}; {OWN_ROLE}; ALTER ROLE {role} PASSWORD NULL; ROLLBACK");
        let Err(error) = self.send(&trial).await? else { return Ok(()) };
        let lasting = [SqlState::INSUFFICIENT_PRIVILEGE, SqlState::UNDEFINED_OBJECT];
        let is_lasting = error.code().is_some_and(|code| lasting.contains(code));
        let error = statement_error(error).context("the administrator cannot change the user's password");
        Err(if is_lasting { config(error.to_string()) } else { error })
    }

    async fn set_password(&mut self, user: &str, password: &str, format: PasswordFormat) -> Result<()> {
        self.run_with_password(
            &format!("{OWN_ROLE}; ALTER ROLE {}", escape_identifier(user)),
            password,
            format,
        )
        .await
    }
}
