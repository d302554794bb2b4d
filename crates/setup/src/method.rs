//! Chooses who changes the server. Two logins are preferred, because no login fails with them. Pure.
//!
//! - A PostgreSQL login gets two logins that take turns. `--in-place` keeps the user name instead.
//! - A MySQL or MariaDB login gets a second password. `--role` creates two logins instead.
//! - A login of CloudNativePG gets two logins in a new Secret. For the superuser, or with `--in-place`, the server
//!   takes a new password from this Secret.
//! - A single Redis server that reads the Secret gets a second password. Any other is rejected.
//! - The administrator of a `DatabaseLogin` changes its own password.

use coffer_types::user_error::UserError;

use crate::application::Application;
use crate::choices::Choices;
use crate::engine::Engine;
use crate::login::Login;
use crate::owner::Owner;
use crate::redis;

/// How a rotation replaces a login.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Method {
    /// Coffer creates two logins that take turns.
    Role,
    /// Coffer gives a MySQL account or a Redis user a second password.
    SecondPassword,
    /// Coffer replaces the only password of a PostgreSQL account.
    InPlace,
    /// Coffer writes a new password into the Secret, from which the server takes it.
    ServerReadsSecret,
}

impl Method {
    /// `is_administrator` says that the login is the one with which Coffer would make the change.
    pub(super) fn choose(
        application: &Application,
        choices: &Choices,
        login: &Login,
        is_administrator: bool,
    ) -> Result<Self, UserError> {
        let secret = application.name();
        let keeps_name = choices.in_place || is_administrator;
        let is_edited = application.external_secret.is_some();

        match (login.engine, &application.owner) {
            (Engine::Redis, _) if choices.role || choices.admin_secret.as_deref().is_some_and(|it| it != secret) => {
                Err(UserError::usage("on Redis, the user changes its own password, and Coffer creates no logins").next("remove --role and --admin-secret"))
            }
            (engine, Owner::Controller(name)) if !is_edited && (keeps_name || engine == Engine::Redis) => {
                Err(UserError::problem(format!("{name} writes Secret {secret}, and could put the old password back"))
                    .next("give the server and its clients a Secret of your own; for a database, you can also add --role"))
            }
            (Engine::Redis, _) => redis::require_supported(application, login).map(|()| Self::SecondPassword),
            // Two logins of the superuser would gain nothing, and CloudNativePG would undo a change on the server.
            (_, Owner::CloudNativePg(_)) if keeps_name || is_edited || login.user == "postgres" => Ok(Self::ServerReadsSecret),
            (Engine::Postgresql, _) if keeps_name => Ok(Self::InPlace),
            (Engine::Postgresql, _) => Ok(Self::Role),
            (Engine::Mysql, Owner::Controller(_)) if !is_edited => Ok(Self::Role),
            (Engine::Mysql, _) => Ok(if choices.role { Self::Role } else { Self::SecondPassword }),
        }
    }
}
