//! The logins of a role, which take turns.
//!
//! The server is the authority: each login carries a mark there, which is read under a lock before every change.
//! An issue skips each name that is not free, so that namespaces and clusters can share a role, and a login whose
//! record was lost blocks nothing. Only the state with the ID in its mark disables a login.

use std::time::Duration;

use serde_json::json;

use super::logins::{self, Logins, Mark, State};
use super::spec::Spec;
use crate::contract::{Cause, ProviderContext, ProviderError, Result, ValidCredential, config};
use crate::login::sql::{Connection, Grant, Progress};

/// How long the inspection of a new login's rights may take before it is skipped. A pooler accepts a login at once, but
/// queues its queries while its pool is full.
const INSPECTION_DEADLINE: Duration = Duration::from_secs(3);

pub(super) async fn read_logins<'a>(
    server: &mut dyn Connection,
    spec: &'a Spec,
    namespace: &'a str,
) -> Result<Logins<'a>> {
    let own_mark = format!("\"coffer.dev/namespace\":{}", json!(namespace));
    Ok(Logins::new(spec, namespace, server.accounts(&spec.prefix(), &own_mark).await?))
}

pub(super) async fn free_name(
    server: &mut dyn Connection,
    spec: &Spec,
    context: &ProviderContext,
) -> Result<String> {
    read_logins(server, spec, context.namespace(None)?).await?.free_name()
}

/// Fails if the role could not get another login, because the administrator lacks a right or no name is free.
pub(super) async fn check_issue(
    server: &mut dyn Connection,
    spec: &Spec,
    context: &ProviderContext,
) -> Result<()> {
    server.require_rights(&spec.role).await?;
    free_name(server, spec, context).await.map(drop)
}

/// Inspects the login `username`, with which `server` is connected, and warns about rights that only it has.
///
/// [`FailureKind::Auth`](crate::contract::FailureKind::Auth) means that it has lost its role. Any other error says nothing about the login.
pub(super) async fn check_login(
    server: &mut dyn Connection,
    spec: &Spec,
    username: &str,
    context: &ProviderContext,
) -> Result<()> {
    let inspection = async {
        server.require_membership(username, &spec.role).await?;

        if context.observes_warnings() {
            for warning in server.unshared_rights(&spec.prefix()).await.unwrap_or_default() {
                context.warn(&warning);
            }
        }
        Ok(())
    };

    tokio::select! {
        biased;
        result = inspection => result,
        () = context.clock().sleep(INSPECTION_DEADLINE) => Ok(()),
    }
}

/// Creates or re-enables the database login that `state` names, with `password`, and writes its mark. Fails if somebody
/// else has taken the name since it was chosen. Returns warnings.
///
/// The mark is Coffer's note on the login, which says who owns it. An emergency is the replacement of a leaked login.
pub(super) async fn enable(
    mut server: Box<dyn Connection>,
    spec: &Spec,
    state: &State,
    password: &str,
    context: &ProviderContext,
) -> Result<Vec<String>> {
    let namespace = context.namespace(None)?;
    let username = &state.username;

    // Read the role's logins under a lock. `progress` says whether this one is absent, disabled, or already enabled by
    // an earlier attempt.
    server.lock(&spec.role).await?;
    let logins = read_logins(&mut *server, spec, namespace).await?;
    let Some(progress) = logins.progress(state) else {
        let error = ProviderError::retryable(format!("somebody else has just taken the login {username:?}"));
        return Err(error.caused_by(Cause::NameTaken));
    };

    // `last` is the mark from an earlier use of this name, or from an earlier attempt to issue this login.
    let last = logins.get(username).and_then(|it| it.mark.as_ref());
    // A new login gets the settings of its predecessor, the login that it replaces. Whoever has a leaked login can give
    // it a setting with which its successor fails the check, so an emergency's second attempt copies none.
    let is_repeated_emergency = state.claim.is_emergency && progress == Progress::Enabled;
    let predecessor = logins.predecessor(state).filter(|_| !is_repeated_emergency);
    // Build the new mark. The serial orders the namespace's logins, and a repeated attempt keeps its own. `due` is the
    // time until which the operator promises to keep the login.
    let serial = last.filter(|it| it.state.id == state.id).map(|it| it.serial);
    let mark = Mark {
        namespace: namespace.to_owned(),
        state: state.clone(),
        copied: Vec::new(),
        database: Some(spec.database.clone()),
        serial: serial.unwrap_or(logins.last_serial().saturating_add(1)),
        due: Some(logins::due(context.clock().now())),
        is_retired: Some(false),
        leaked_at: None,
        needs_original: last.is_some_and(|it| it.state.id == state.id && it.needs_original),
    };
    // Have the server create or enable the login. `copied` lists the PostgreSQL settings that Coffer has put on a
    // login, as opposed to those that a person made.
    let grant = Grant {
        username,
        password,
        mark: &|copied| Mark { copied, ..mark.clone() }.encode(),
        progress,
        role: &spec.role,
        copied: last.map_or(&[], |it| &it.copied),
        predecessor: predecessor.map_or("", |it| &it.state.username),
        predecessor_copied: predecessor.map_or(&[], |it| &it.copied),
        password_format: spec.password_format,
        privileges: &spec.privileges,
        requires_tls: spec.requires_tls(),
    };
    let mut warnings = server.enable(&grant).await?;
    if is_repeated_emergency && grant.copied.iter().any(|it| it.is_from_predecessor()) {
        warnings.push(format!("the emergency's first attempt has failed, so the login {username:?} lacks the settings that were made on the leaked login"));
    }
    Ok(warnings)
}

/// Revokes the database login of `state` by disabling it, unless its name has been issued again since. `ends_sessions`
/// is for a leaked login.
pub(super) async fn disable(
    mut server: Box<dyn Connection>,
    spec: &Spec,
    state: State,
    ends_sessions: bool,
    context: &ProviderContext,
) -> Result<()> {
    let State { username, id, .. } = state;
    let namespace = context.namespace(None)?;
    if !logins::is_login_of(spec, &username) {
        return Err(config(format!("the login {username:?} does not belong to the role {:?}", spec.role)));
    }

    server.lock(&spec.role).await?;
    let logins = read_logins(&mut *server, spec, namespace).await?;
    let Some(login) = logins.get(&username) else { return Ok(()) };
    let mark = match &login.mark {
        // Another issue has set the password.
        Some(mark) if mark.state.id != id => return Ok(()),
        Some(mark) if mark.namespace == namespace => mark,
        // A login whose mark was removed may still accept the password.
        _ if login.is_enabled => {
            return Err(config(format!("the login {username:?} lacks the mark of this namespace")));
        }
        _ => return Ok(()),
    };

    if login.is_enabled || ends_sessions {
        let is_retired = if login.is_enabled { Some(true) } else { mark.is_retired };
        let leaked_at = ends_sessions.then(|| logins.last_serial()).or(mark.leaked_at);
        server.write_mark(&username, &Mark { is_retired, leaked_at, ..mark.clone() }.encode()).await?;
    }
    server.disable(&username).await?;
    if ends_sessions { server.end_sessions(&username).await } else { Ok(()) }
}

/// Renews the date in the mark until which the operator promises to keep the login of `state`. Returns the namespace's
/// other enabled logins, among which leftovers are sought.
pub(super) async fn survey(
    server: &mut dyn Connection,
    spec: &Spec,
    state: &State,
    context: &ProviderContext,
) -> Result<Vec<ValidCredential>> {
    let now = context.clock().now();
    let due = Some(logins::due(now));

    server.lock(&spec.role).await?;
    let logins = read_logins(server, spec, context.namespace(None)?).await?;
    let enabled = logins.own().filter_map(|(mark, is_enabled)| is_enabled.then_some(mark));
    let (kept, others): (Vec<&Mark>, Vec<&Mark>) = enabled.partition(|mark| mark.state.id == state.id);
    if let Some(&mark) = kept.first().filter(|mark| mark.due != due) {
        server.write_mark(&mark.state.username, &Mark { due, ..mark.clone() }.encode()).await?;
    }
    server.commit().await?;

    let mut valid = Vec::new();
    for Mark { state, due, .. } in others {
        let sessions = server.sessions(Some(&state.username)).await;
        valid.push(ValidCredential {
            name: state.username.clone(),
            owner: state.claim.owner.clone(),
            is_overdue: due.is_some_and(|due| due <= now.as_second()),
            has_sessions: sessions.ok().map(|count| 0 < count),
            last_use: None,
            takes_last_slot: false,
            state: json!(state),
        });
    }
    Ok(valid)
}
