//! Chooses who changes the server. Two logins are preferred, because no login fails with them. Pure.
//!
//! - A PostgreSQL login gets two logins that take turns. `--in-place` keeps the user name instead.
//! - A MySQL or MariaDB login gets a second password. `--role` creates two logins instead.
//! - A login of CloudNativePG gets two logins in a new Secret. For the superuser, or with `--in-place`, the server
//!   takes a new password from this Secret.
//! - A Redis server that reads the Secret gets a new password, and is restarted. One with Sentinel is rejected.
//! - The administrator of a `DatabaseLogin` changes its own password.

use coffer_types::user_error::UserError;

use crate::application::Application;
use crate::choices::Choices;
use crate::engine::Engine;
use crate::login::Login;
use crate::owner::Owner;
use crate::server::is_sentinel;

/// How a rotation replaces a login.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Method {
    /// Coffer creates two logins that take turns.
    Role,
    /// Coffer gives a MySQL account a second password.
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
            (Engine::Redis, _) if choices.role || is_administrator => {
                Err(UserError::usage("Coffer has no administrator on Redis, and creates no logins there").next("remove --role and --admin-secret"))
            }
            (Engine::Redis, _) if application.servers(Engine::Redis, &login.password_key).next().is_none() => {
                Err(UserError::problem(format!("no Redis server in this namespace reads Secret {secret}, so a new password would reach none"))
                    .next("run this command for the server's own Secret; or change the password in a store, and add a login check"))
            }
            (Engine::Redis, _) if application.containers_reading(&login.password_key).iter().any(is_sentinel) => {
                Err(UserError::problem(format!("Sentinel reads Secret {secret}, and a restarted server would accept logins while it cannot reach its master"))
                    .next("add a second password with ACL SETUSER on each server and Sentinel, and change the Secret by hand"))
            }
            (engine, Owner::Controller(name)) if !is_edited && (keeps_name || engine == Engine::Redis) => {
                Err(UserError::problem(format!("{name} writes Secret {secret}, and could put the old password back"))
                    .next("give the server and its clients a Secret of your own; for a database, you can also add --role"))
            }
            (Engine::Redis, _) => Ok(Self::ServerReadsSecret),
            // Two logins of the superuser would gain nothing, and CloudNativePG would undo a change on the server.
            (_, Owner::CloudNativePg(_)) if keeps_name || is_edited || login.user == "postgres" => Ok(Self::ServerReadsSecret),
            (Engine::Postgresql, _) if keeps_name => Ok(Self::InPlace),
            (Engine::Postgresql, _) => Ok(Self::Role),
            (Engine::Mysql, Owner::Controller(_)) if !is_edited => Ok(Self::Role),
            (Engine::Mysql, _) => Ok(if choices.role { Self::Role } else { Self::SecondPassword }),
        }
    }
}
