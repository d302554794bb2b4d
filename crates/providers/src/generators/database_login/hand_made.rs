//! Ends the password that a PostgreSQL role had before Coffer issued its logins.
//!
//! The role logs in with that password and removes it itself. So the statement runs only if this very password still
//! works, and it needs no right of the administrator.

use super::issuing;
use super::spec::Spec;
use crate::contract::{ProviderContext, Result, config};
use crate::login::sql::{Engine, Role};
use crate::login::{Credential, Outcome};

/// Whether `login` is that of the role itself, and has neither the administrator's name nor its password.
pub(super) async fn may_end(spec: &Spec, login: &Credential, context: &ProviderContext) -> Result<bool> {
    let is_role = login.username.strip_suffix(&spec.username_suffix) == Some(&spec.role);
    if !is_role || spec.user.is_some() || spec.engine != Engine::Postgresql {
        return Ok(false);
    }
    let administrator = spec.administrator(context).await?;
    Ok(administrator.username != login.username && administrator.password != login.password)
}

/// Removes the password of `login`, and ends the role's sessions.
pub(super) async fn end(spec: &Spec, login: &Credential, context: &ProviderContext) -> Result<()> {
    if !may_end(spec, login, context).await? {
        return Err(config("the hand-made login is not the role's, or is the administrator's"));
    }

    if !rejects_wrong_password(spec, login, context).await? {
        return Err(config("the server has not rejected a wrong password of the role"));
    }

    let database = spec.database(context).await?;
    let work = async { database.connect(login, Role::Application, context).await?.end_own_password().await };
    database.with_deadline(context, work).await
}

/// A server that trusts the operator's address accepts any password, so a login would not show which one the role has.
pub(super) async fn rejects_wrong_password(
    spec: &Spec,
    login: &Credential,
    context: &ProviderContext,
) -> Result<bool> {
    let wrong = Credential::new(&login.username, issuing::password(context)?.into());
    Ok(matches!(spec.database(context).await?.try_login(&wrong, context).await, Outcome::Rejected(_)))
}
