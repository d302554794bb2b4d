//! The two passwords of an account. MySQL has a primary and a secondary one, and MariaDB a list of methods.

use async_trait::async_trait;
use coffer_types::SecretBytes;
use data_encoding::HEXUPPER;
use mysql_async::prelude::Queryable as _;
use serde::Deserialize;

use super::{Mysql, PLAIN_QUOTING, identifier, literal, native_hash, secret};
use crate::contract::{Result, config};
use crate::login::sql::{TwoPasswords, User, failure};

const NATIVE: &str = "mysql_native_password";

/// A row of MariaDB's `global_priv`, or an item of its `auth_or`. There, an empty item stands for the row's own method.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Method {
    plugin: String,
    authentication_string: String,
    auth_or: Vec<Method>,
}

impl Mysql {
    async fn mysql_users(&mut self, name: &str, condition: &str) -> Result<Vec<User>> {
        let columns = "Host, plugin, authentication_string, User_attributes ->> '$.additional_password'";
        let user =
            |(host, plugin, primary, secondary): (String, String, Option<Vec<u8>>, Option<Vec<u8>>)| {
                let hashes = [primary.unwrap_or_default()].into_iter().chain(secondary);
                User { name: name.to_owned(), host, plugin, hashes: hashes.map(SecretBytes::new).collect() }
            };
        let query = format!("SELECT {columns} FROM mysql.user WHERE {condition}");
        self.client()?.query_map(query, user).await.map_err(|error| failure(&error))
    }

    async fn mariadb_users(&mut self, name: &str, condition: &str) -> Result<Vec<User>> {
        let query = format!("SELECT Host, Priv FROM mysql.global_priv WHERE {condition}");
        let rows = self.client()?.query(query).await.map_err(|error| failure(&error))?;

        let user = |(host, row): (String, String)| {
            let row: Method = serde_json::from_str(&row).unwrap_or_default();
            let others = row.auth_or.iter().filter(|it| !it.plugin.is_empty());
            let methods = Vec::from_iter([&row].into_iter().chain(others));
            if methods.iter().any(|it| it.plugin != NATIVE) || 2 < methods.len() {
                return Err(config(format!(
                    "user: the account {name:?} may have only one or two passwords of {NATIVE}"
                )));
            }
            let hashes = methods.iter().map(|it| it.authentication_string.clone().into()).collect();
            Ok(User { name: name.to_owned(), host, plugin: NATIVE.to_owned(), hashes })
        };
        rows.into_iter().map(user).collect()
    }

    /// Runs `ALTER USER IF EXISTS` with `clause`. `IF EXISTS` is for replicas. On MariaDB it hides failures, so the
    /// caller reads the account again.
    async fn alter(&mut self, user: &User, clause: &str) -> Result<()> {
        self.run(PLAIN_QUOTING).await?;
        let rest = format!("IF EXISTS {}@{} {clause}", identifier(&user.name), identifier(&user.host));
        self.run_secretly("ALTER USER", &rest).await
    }
}

/// Returns the SQL for one of MariaDB's authentication methods with this password hash.
fn method(hash: &[u8]) -> String {
    format!("{NATIVE} USING '{}'", String::from_utf8_lossy(hash).replace('\'', "''"))
}

#[async_trait]
impl TwoPasswords for Mysql {
    async fn user(&mut self, name: &str, host: Option<&str>) -> Result<Option<User>> {
        let with_host = host.map(|it| format!(" AND Host = {}", literal(it))).unwrap_or_default();
        let condition = format!("User = {}{with_host}", literal(name));
        let mut users = match self.is_mariadb().await? {
            true => self.mariadb_users(name, &condition).await?,
            false => self.mysql_users(name, &condition).await?,
        };

        if 1 < users.len() {
            let hosts = Vec::from_iter(users.iter().map(|it| &it.host));
            return Err(config(format!(
                "several accounts have the name {name:?}; set userHost to one of {hosts:?}"
            )));
        }
        Ok(users.pop())
    }

    async fn read_mark(&mut self, name: &str) -> Result<Option<String>> {
        Ok(self.marks(&format!("name = {}", literal(name))).await?.remove(name))
    }

    async fn add_password(&mut self, user: &User, password: &str) -> Result<()> {
        let primary = user.hashes.first().filter(|it| !it.is_empty());
        let primary = primary.ok_or_else(|| {
            config(format!("user: the account {:?} has no password; give it one", user.name))
        })?;
        let clause = match self.is_mariadb().await? {
            true => format!(
                "IDENTIFIED VIA {} OR {}",
                method(native_hash(password).as_bytes()),
                method(primary.expose())
            ),
            false => format!("IDENTIFIED BY {} RETAIN CURRENT PASSWORD", secret(password, false)),
        };
        self.alter(user, &clause).await
    }

    async fn keep_only(&mut self, user: &User, hash: &SecretBytes) -> Result<()> {
        if self.is_mariadb().await? {
            return self.alter(user, &format!("IDENTIFIED VIA {}", method(hash.expose()))).await;
        }
        // Only the secondary password can be discarded, so an undo first makes it the primary one too.
        if user.hashes.first() != Some(hash) {
            let hash = HEXUPPER.encode(hash.expose());
            self.alter(user, &format!("IDENTIFIED WITH {} AS 0x{hash}", identifier(&user.plugin))).await?;
        }
        self.alter(user, "DISCARD OLD PASSWORD").await
    }
}
