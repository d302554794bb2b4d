//! An existing PostgreSQL account, whose new password replaces its only one.
//!
//! The account carries no mark, so only a login shows which password it has. A change holds the account's lock until it
//! is committed. Whoever gets that lock therefore knows that no interrupted change can still take effect.

use crate::contract::{Cause, Result, config};
use crate::login::sql::{Connection, OnePassword, PasswordFormat};

async fn lock(server: Box<dyn Connection>, user: &str) -> Result<Box<dyn OnePassword>> {
    let mut server = server.with_one_password().ok_or_else(|| config("the server is not PostgreSQL"))?;
    server.lock(user).await?;
    Ok(server)
}

/// Fails for a role without `LOGIN`. No login could confirm its new password, so the change would never finish.
pub(super) async fn require_login(server: &mut dyn Connection, user: &str) -> Result<()> {
    if server.accounts(user, "").await?.iter().any(|it| it.name == user && !it.is_enabled) {
        return Err(config(format!(
            "the user {user:?} may not log in. Give it LOGIN, or set role instead of user for two logins that act as it"
        )));
    }
    Ok(())
}

/// Waits for any change that is under way, and fails if the administrator could not make another.
pub(super) async fn check_issue(server: Box<dyn Connection>, user: &str) -> Result<()> {
    let mut server = lock(server, user).await?;
    server.commit().await?;
    server.require_right_to_change(user).await
}

pub(super) async fn change(
    server: Box<dyn Connection>,
    user: &str,
    password: &str,
    format: PasswordFormat,
) -> Result<()> {
    let mut server = lock(server, user).await?;
    server.set_password(user, password, format).await?;
    server.commit().await
}

/// Changes no password: a replaced one has ended with the change, and the last one stays. The caller learns from a
/// login which of the two it has.
pub(super) async fn release(mut server: Box<dyn Connection>, user: &str, ends_sessions: bool) -> Result<()> {
    if ends_sessions {
        server.end_sessions(user).await?;
    }
    Err(config(format!("Coffer never removes the only password of the account {user:?}"))
        .caused_by(Cause::StaysValid))
}
