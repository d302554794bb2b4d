//! With `retireOriginal`, ends the password that a PostgreSQL role had before Coffer issued its logins.
//!
//! Several namespaces can have had that password. The search for its holders finds a namespace that has not begun its
//! takeover, but not the pods of one that has. So each takeover notes in its login's mark that it still needs the
//! password, and the last one to withdraw that note removes it.

use serde_json::json;

use super::logins::{Mark, ORIGINAL, State};
use super::role::read_logins;
use super::spec::Spec;
use super::{administer, hand_made};
use crate::contract::{Cause, Claim, Generated, ProviderContext, ProviderError, Result, SecretMap, config};
use crate::login::Outcome;
use crate::login::guesses::{Guess, guesses};
use crate::login::sql::Connection;

/// Finds the role's own password in `target`, a Secret's data, and notes that this namespace needs it.
pub(super) async fn find(
    spec: &Spec,
    target: &SecretMap,
    context: &ProviderContext,
) -> Result<Option<Generated>> {
    let database = spec.database(context).await?;
    for Guess { value, credential } in guesses(&format!("{}{}", spec.role, spec.username_suffix), target) {
        match database.try_login(&credential, context).await {
            Outcome::Accepted => {}
            Outcome::Rejected(_) => continue,
            Outcome::Unreachable(why) => return Err(ProviderError::retryable(why)),
        }
        if !hand_made::may_end(spec, &credential, context).await?
            || !hand_made::rejects_wrong_password(spec, &credential, context).await?
        {
            return Ok(None);
        }

        let work = |mut server: Box<dyn Connection>| async move {
            note_need(&mut *server, spec, true, context).await?;
            server.commit().await
        };
        administer(spec, context, work).await?;
        let claim = Claim::new(String::new(), String::new());
        let state = State { username: spec.role.clone(), id: ORIGINAL.to_owned(), claim };
        return Ok(Some(Generated::with_state([("password".to_owned(), value)].into(), json!(state))));
    }
    Ok(None)
}

/// Removes the role's password, unless another namespace needs it. `ends_sessions` is for a leaked one, which does not
/// wait.
pub(super) async fn end(
    mut server: Box<dyn Connection>,
    spec: &Spec,
    ends_sessions: bool,
    context: &ProviderContext,
) -> Result<()> {
    if !spec.retire_original {
        let error = config("without retireOriginal, Coffer leaves the password of the role alone");
        return Err(error.caused_by(Cause::StaysValid));
    }

    let other = note_need(&mut *server, spec, false, context).await?;
    if let Some(namespace) = other.filter(|_| !ends_sessions) {
        server.commit().await?;
        return Err(ProviderError::retryable(format!(
            "the namespace {namespace} still needs the password of the role, until its own first rotation has finished"
        )));
    }
    server.remove_password(&spec.role).await?;
    server.commit().await?;
    if ends_sessions { server.end_sessions(&spec.role).await } else { Ok(()) }
}

/// Locks the role, and writes `is_needed` into the marks of this namespace's enabled logins. Returns another namespace
/// that needs the password.
async fn note_need(
    server: &mut dyn Connection,
    spec: &Spec,
    is_needed: bool,
    context: &ProviderContext,
) -> Result<Option<String>> {
    server.lock(&spec.role).await?;
    let logins = read_logins(server, spec, context.namespace(None)?).await?;
    for (mark, _) in logins.own().filter(|(mark, is_enabled)| *is_enabled && mark.needs_original != is_needed)
    {
        let changed = Mark { needs_original: is_needed, ..mark.clone() };
        server.write_mark(&mark.state.username, &changed.encode()).await?;
    }
    Ok(logins.other_that_needs_original().map(str::to_owned))
}
