//! The manifest of a `DatabaseLogin`.

use schemars::JsonSchema;
use serde::Deserialize;

use crate::contract::{ProviderContext, Result, config};
use crate::credentials::Trust;
use crate::login::Credential;
use crate::login::sql::{Database, Engine, TlsMode};
use crate::references::{NAME_PATTERN, SecretKeySelector};

/// Alternates between two logins of a PostgreSQL, MySQL or MariaDB database.
#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Spec {
    /// The kind of server. `mysql` includes MariaDB.
    engine: Engine,
    /// DNS name or IP address of the primary server.
    #[schemars(length(min = 1, max = 253))]
    host: String,
    /// Defaults to 5432 for PostgreSQL and to 3306 for MySQL.
    #[schemars(range(min = 1, max = 65535))]
    port: Option<u16>,
    /// The application's database.
    #[schemars(length(min = 1, max = 64))]
    database: String,
    /// The logins are `ROLE_a` and `ROLE_b`. On PostgreSQL, they act as this role, which must exist.
    #[schemars(length(min = 1, max = 61))]
    pub(super) role: String,
    /// For MySQL, what the logins are granted on the database, such as `SELECT`. Defaults to `ALL`.
    #[serde(default)]
    #[schemars(length(min = 1, max = 32))]
    pub(super) privileges: Vec<String>,
    /// A Secret with the keys `username` and `password` of a user that can manage logins.
    admin_secret_ref: AdminSecret,
    /// How the connection is protected.
    #[serde(default)]
    tls: Tls,
}

#[derive(Deserialize, JsonSchema)]
struct AdminSecret {
    /// Name of a Secret in the namespace that uses the generator.
    #[schemars(length(min = 1, max = 253), pattern(NAME_PATTERN))]
    name: String,
}

#[derive(Default, Deserialize, JsonSchema)]
struct Tls {
    /// Defaults to `verify-full`. `require` encrypts without verifying the server.
    #[serde(default)]
    mode: TlsMode,
    #[serde(flatten)]
    trust: Trust,
}

impl Spec {
    pub(super) fn usernames(&self) -> [String; 2] {
        ["a", "b"].map(|suffix| format!("{}_{suffix}", self.role))
    }

    /// Validates the spec, and reads its CA.
    pub(super) async fn database(&self, context: &ProviderContext) -> Result<Database> {
        let authority = self.tls.trust.authority(context).await?;
        // PostgreSQL would cut both names to the same 63 bytes.
        let (length, limit, unit) = match self.engine {
            Engine::Postgresql => (self.role.len(), 61, "bytes"),
            Engine::Mysql => (self.role.chars().count(), 30, "characters"),
        };
        if !(1..=limit).contains(&length)
            || self.role.contains(char::is_control)
            || self.role.starts_with(' ')
        {
            return Err(config(format!(
                "role must have 1 to {limit} {unit}, no control character and no leading blank"
            )));
        }
        if self.database.is_empty() {
            return Err(config("database must not be empty"));
        }
        if self.engine == Engine::Postgresql && !self.privileges.is_empty() {
            return Err(config("privileges is only for MySQL; on PostgreSQL, grant them to the role"));
        }
        if !self.privileges.iter().all(|it| it.chars().all(|it| it.is_ascii_alphabetic() || it == ' ')) {
            return Err(config("each item of privileges must be one name, such as SELECT or SHOW VIEW"));
        }
        let database = Database::new(self.engine, &self.host, self.port, self.database.clone())?;
        Ok(Database { tls: self.tls.mode, authority, ..database })
    }

    pub(super) async fn administrator(&self, context: &ProviderContext) -> Result<Credential> {
        let [username, password] = ["username", "password"].map(|key| SecretKeySelector {
            name: self.admin_secret_ref.name.clone(),
            namespace: None,
            key: key.to_owned(),
        });
        let (username, password) = (context.secret_text(&username).await?, context.secret(&password).await?);
        Ok(Credential::new(String::from_utf8_lossy(username.expose()), password))
    }
}
