//! The manifest of a `DatabaseLogin`.

use schemars::JsonSchema;
use serde::Deserialize;
use tokio::sync::OwnedRwLockReadGuard;

use crate::contract::{AdministratorSecret, Claim, ProviderContext, Relation, Result, config};
use crate::credentials::Trust;
use crate::generators::issuing::DeliveryDelay;
use crate::login::sql::{Database, Engine, PasswordFormat, TlsMode};
use crate::login::{Credential, administrators};
use crate::references::{NAME_PATTERN, SecretKeySelector};

/// Alternates between two logins of a database, or replaces the password of an existing account.
#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Spec {
    /// The kind of server. `mysql` includes MariaDB, and `redis` includes Valkey.
    pub(super) engine: Engine,
    /// DNS name or IP address of the primary server.
    #[schemars(length(min = 1, max = 253))]
    host: String,
    /// Defaults to 5432 for PostgreSQL, to 3306 for MySQL and to 6379 for Redis.
    #[schemars(range(min = 1, max = 65535))]
    port: Option<u16>,
    /// The application's database. Required, except for Redis.
    #[serde(default)]
    #[schemars(length(min = 1, max = 64))]
    pub(super) database: String,
    /// An existing account. On MySQL and Redis it gets a second password, and on PostgreSQL its only one is replaced. Set either this or `role`.
    #[schemars(length(min = 1, max = 128))]
    pub(super) user: Option<String>,
    /// The host of that account, if several have its name.
    #[schemars(length(min = 1, max = 255))]
    pub(super) user_host: Option<String>,
    /// The logins are `ROLE_a`, `ROLE_b` and so on. On PostgreSQL, they act as this role, which must exist.
    #[serde(default)]
    #[schemars(length(min = 1, max = 61))]
    pub(super) role: String,
    /// For MySQL, what the logins are granted on the database, such as `SELECT`. Defaults to `ALL`.
    #[serde(default)]
    #[schemars(length(min = 1, max = 32))]
    pub(super) privileges: Vec<String>,
    /// For PostgreSQL with `role`, lets the first rotation end the role's own password, if the target has it.
    #[serde(default)]
    pub(super) retire_original: bool,
    /// How PostgreSQL is sent a new password. Defaults to `hash`. `plain` needs TLS, and the server may log it.
    #[serde(default)]
    pub(super) password_format: PasswordFormat,
    /// Is appended to the delivered user name, for a pooler that selects the server by it.
    #[serde(default)]
    #[schemars(length(max = 128))]
    pub(super) username_suffix: String,
    /// A Secret with the login of a user that can manage logins. If it is the target, `user` changes its own password.
    admin_secret_ref: AdminSecret,
    /// How the connection is protected.
    #[serde(default)]
    tls: Tls,
    /// Starts a rotation, at most once an hour, when the server rejects the current login.
    #[serde(default)]
    pub(super) replace_when_rejected: bool,
    /// The time between a successful check and the delivery, for replicas that lag. At most `15m`.
    pub(super) delivery_delay: Option<DeliveryDelay>,
}

#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
struct AdminSecret {
    /// Name of the Secret.
    #[schemars(length(min = 1, max = 253), pattern(NAME_PATTERN))]
    name: String,
    /// Its namespace, in a ClusterGenerator that has `conditions`. Otherwise, the namespace that uses the generator.
    #[schemars(length(min = 1, max = 63))]
    namespace: Option<String>,
    /// The user's name, for a Secret that has only the password.
    username: Option<String>,
    /// The key with the user's name. Defaults to `username`.
    username_key: Option<String>,
    /// The key with the password. Defaults to `password`.
    password_key: Option<String>,
}

#[derive(Default, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
struct Tls {
    /// Defaults to `verify-full`. `verify-ca` accepts any name from the given CA. `require` encrypts without verifying the server.
    #[serde(default)]
    mode: TlsMode,
    /// For MySQL with `role`, makes the server refuse the logins without TLS.
    #[serde(default)]
    require_on_server: bool,
    #[serde(flatten)]
    trust: Trust,
}

impl Spec {
    /// The start of the name of each login.
    pub(super) fn prefix(&self) -> String {
        format!("{}_", self.role)
    }

    /// Returns how many letters the server's limit on a name leaves after the prefix.
    pub(super) fn suffix_room(&self) -> usize {
        let (length, limit, _) = self.role_length();
        (limit + 1).saturating_sub(length)
    }

    /// Returns the length of the role's name, its limit, and their unit. PostgreSQL would cut longer login names to
    /// the same 63 bytes.
    fn role_length(&self) -> (usize, usize, &'static str) {
        match self.engine {
            Engine::Postgresql => (self.role.len(), 61, "bytes"),
            Engine::Mysql | Engine::Redis => (self.role.chars().count(), 30, "characters"),
        }
    }

    fn address(&self) -> (String, u16) {
        (self.host.to_ascii_lowercase(), self.port.unwrap_or(self.engine.default_port()))
    }

    pub(super) fn relation(&self, present: &Self) -> Relation {
        let has_other_host =
            self.user_host.as_ref().zip(present.user_host.as_ref()).is_some_and(|(was, is)| was != is);
        if (self.engine, &self.role, &self.user) != (present.engine, &present.role, &present.user)
            || has_other_host
        {
            Relation::Unrelated
        } else if self.address() == present.address() {
            Relation::SameServer
        } else {
            Relation::Moved
        }
    }

    /// Whether a new password replaces the account's only one.
    pub(super) fn has_one_slot(&self) -> bool {
        self.engine == Engine::Postgresql && self.user.is_some()
    }

    pub(super) fn administrator_secret(&self) -> Option<AdministratorSecret> {
        let AdminSecret { name, password_key, .. } = &self.admin_secret_ref;
        let password_key = password_key.as_deref().unwrap_or("password").to_owned();
        (!self.has_shared_administrator()).then(|| AdministratorSecret { name: name.clone(), password_key })
    }

    /// Whether `administrator` is the account that this generator rotates.
    pub(super) fn rotates(&self, administrator: &Credential) -> bool {
        let name = &administrator.username;
        self.user
            .as_deref()
            .is_some_and(|user| user == name || name.strip_suffix(&self.username_suffix) == Some(user))
    }

    /// Fails unless the administrator's Secret gets the new password exactly if that is the administrator's.
    pub(super) async fn require_lasting_administrator(
        &self,
        claim: &Claim,
        context: &ProviderContext,
    ) -> Result<()> {
        let is_target =
            self.administrator_secret().is_some_and(|it| claim.target == format!("Secret/{}", it.name));
        if !is_target && self.user.is_none() {
            return Ok(());
        }
        match (self.rotates(&self.administrator(context).await?), is_target) {
            (true, false) => Err(config(
                "user is the administrator, whose password a rotation would end, so the target must be the Secret of adminSecretRef",
            )),
            (false, true) => {
                Err(config("the target is the Secret of adminSecretRef, so user must be the administrator"))
            }
            _ => Ok(()),
        }
    }

    /// Reads the administrator's login, and keeps this process from changing its password while the guard exists.
    pub(super) async fn borrow_administrator(
        &self,
        context: &ProviderContext,
    ) -> Result<(Credential, Option<OwnedRwLockReadGuard<()>>)> {
        // Whoever changes that password holds the lock already.
        if self.has_one_slot()
            && let administrator = self.administrator(context).await?
            && self.rotates(&administrator)
        {
            return Ok((administrator, None));
        }
        let AdminSecret { name, namespace, .. } = &self.admin_secret_ref;
        let guard = administrators::lock(context.namespace(namespace.as_deref())?, name).read_owned().await;
        Ok((self.administrator(context).await?, Some(guard)))
    }

    pub(super) fn requires_tls(&self) -> bool {
        self.tls.require_on_server
    }

    pub(super) fn has_shared_administrator(&self) -> bool {
        self.admin_secret_ref.namespace.is_some()
    }

    /// Returns the message for the first field that conflicts with the others, if any.
    fn mistake(&self) -> Option<&'static str> {
        let is_postgresql = self.engine == Engine::Postgresql;
        let is_redis = self.engine == Engine::Redis;
        let has_user = self.user.is_some();
        let has_privileges = !self.privileges.is_empty();
        let is_name = |text: &String| text.chars().all(|it| it.is_ascii_alphabetic() || it == ' ');
        let is_plain = self.password_format == PasswordFormat::Plain;
        let lacks_tls = self.tls.mode == TlsMode::Disable;

        let rules = [
            (is_redis && !has_user, "Redis needs user, such as default, and takes no role"),
            (has_user != self.role.is_empty(), "set either user or role"),
            (
                is_redis && self.has_shared_administrator(),
                "on Redis, adminSecretRef must be in its own namespace, because the server cannot record whose a password is",
            ),
            (is_redis && !self.username_suffix.is_empty(), "usernameSuffix is not for Redis"),
            (
                is_redis && !self.database.bytes().all(|it| it.is_ascii_digit()),
                "on Redis, database must be a number",
            ),
            (
                self.retire_original && (has_user || !is_postgresql),
                "retireOriginal is only for PostgreSQL with role; the original password of a user always ends",
            ),
            (
                self.has_one_slot() && self.has_shared_administrator(),
                "on PostgreSQL, user needs an adminSecretRef in its own namespace, because two namespaces would replace each other's password; set role instead",
            ),
            (
                self.has_one_slot() && self.delivery_delay.is_some(),
                "deliveryDelay would be an outage for a PostgreSQL user, which has one password; remove it, or set role",
            ),
            (
                self.has_one_slot()
                    && self.user.as_ref().is_some_and(|it| 63 < it.len() || it.contains('\0')),
                "user must have at most 63 bytes and no NUL character",
            ),
            (self.engine != Engine::Mysql && self.user_host.is_some(), "userHost is only for MySQL"),
            (!has_user && self.user_host.is_some(), "userHost needs user"),
            (self.database.is_empty() && !is_redis, "database must not be empty"),
            (
                has_privileges && is_postgresql,
                "privileges is only for MySQL; on PostgreSQL, grant them to the role",
            ),
            (has_privileges && has_user, "privileges is only for role; a user keeps its grants"),
            (
                !self.privileges.iter().all(is_name),
                "each item of privileges must be one name, such as SELECT or SHOW VIEW",
            ),
            (
                is_plain && (!is_postgresql || lacks_tls),
                "passwordFormat plain is only for PostgreSQL with TLS",
            ),
            (
                self.requires_tls() && is_postgresql,
                "tls.requireOnServer is only for MySQL; on PostgreSQL, use hostssl in pg_hba.conf",
            ),
            (
                self.requires_tls() && has_user,
                "tls.requireOnServer is only for role; a user keeps its REQUIRE clause",
            ),
            (self.requires_tls() && lacks_tls, "tls.requireOnServer needs another tls.mode than disable"),
        ];
        rules.into_iter().find_map(|(is_broken, why)| is_broken.then_some(why))
    }

    /// Validates the spec, and reads its CA.
    pub(super) async fn database(&self, context: &ProviderContext) -> Result<Database> {
        let authority = self.tls.trust.authority(context).await?;
        if let Some(mistake) = self.mistake() {
            return Err(config(mistake));
        }
        if self.tls.mode == TlsMode::VerifyCa && authority.is_none() {
            return Err(config("tls.mode verify-ca needs tls.caProvider or tls.caBundle"));
        }
        let (length, limit, unit) = self.role_length();
        if limit < length || self.role.contains(char::is_control) || self.role.starts_with(' ') {
            return Err(config(format!(
                "role must have 1 to {limit} {unit}, no control character and no leading blank"
            )));
        }

        let database = Database::new(self.engine, &self.host, self.port, self.database.clone())?;
        Ok(Database { tls: self.tls.mode, authority, ..database })
    }

    pub(super) async fn administrator(&self, context: &ProviderContext) -> Result<Credential> {
        let secret = &self.admin_secret_ref;
        let selector = |key: Option<&str>, default: &str| SecretKeySelector {
            name: secret.name.clone(),
            namespace: secret.namespace.clone(),
            key: key.unwrap_or(default).to_owned(),
        };
        let field = match self.has_shared_administrator() && !context.is_cluster_store() {
            true => {
                "adminSecretRef, whose namespace counts only in a ClusterGenerator that still has this server"
            }
            false => "adminSecretRef",
        };

        let password = context.secret(&selector(secret.password_key.as_deref(), "password")).await;
        let password = password.map_err(|error| error.context(field))?;
        let username = match &secret.username {
            Some(name) => name.clone(),
            None => {
                let name = context.secret_text(&selector(secret.username_key.as_deref(), "username")).await;
                String::from_utf8_lossy(name.map_err(|error| error.context(field))?.expose()).into_owned()
            }
        };
        Ok(Credential::new(username, password))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn another_spelling_of_an_address_is_no_move() {
        let spec = |host: &str, port: Option<u16>| {
            let spec = json!({"engine": "mysql", "host": host, "port": port, "database": "shop", "role": "app",
                "adminSecretRef": {"name": "admin"}});
            serde_json::from_value::<Spec>(spec).unwrap()
        };
        assert_eq!(spec("db", None).relation(&spec("DB", Some(3306))), Relation::SameServer);
        assert_eq!(spec("db", None).relation(&spec("db", Some(5432))), Relation::Moved);
    }
}
