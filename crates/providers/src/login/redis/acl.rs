//! The passwords of an ACL user, which the server knows by their SHA-256 hashes.

use std::collections::HashMap;

use redis::{Value, cmd, from_redis_value};

use super::client::Session;
use crate::contract::{Result, config};
use crate::login::sql::failure;

impl Session {
    /// The hashes of the passwords of `user`, in hexadecimal digits.
    pub(crate) async fn password_hashes(&mut self, user: &str) -> Result<Vec<String>> {
        let fields: Option<HashMap<String, Value>> =
            self.run("ACL GETUSER", cmd("ACL").arg("GETUSER").arg(user)).await?;
        let mut fields = fields.ok_or_else(|| config(format!("user: the user {user:?} does not exist")))?;
        let mut list = |name: &str| -> Result<Vec<String>> {
            let words = fields.remove(name).and_then(|it| from_redis_value(it).ok());
            words.ok_or_else(|| failure(&"the server's response is not supported"))
        };
        if list("flags")?.iter().any(|it| it == "nopass") {
            return Err(config(format!("user: the user {user:?} has no password; give it one")));
        }
        list("passwords")
    }

    pub(crate) async fn add_password(&mut self, user: &str, hash: &str) -> Result<()> {
        self.run("ACL SETUSER", cmd("ACL").arg("SETUSER").arg(user).arg(format!("#{hash}"))).await
    }

    /// Fails if the user lacks that password.
    pub(crate) async fn remove_password(&mut self, user: &str, hash: &str) -> Result<()> {
        self.run("ACL SETUSER", cmd("ACL").arg("SETUSER").arg(user).arg(format!("!{hash}"))).await
    }

    /// Closes the other connections of `user`, which would outlast their password.
    pub(crate) async fn end_sessions(&mut self, user: &str) -> Result<()> {
        self.run("CLIENT KILL", cmd("CLIENT").arg("KILL").arg("USER").arg(user)).await
    }

    /// Fails for a server that is one of several, because a change of its ACL reaches no other.
    pub(crate) async fn require_single_server(&mut self) -> Result<()> {
        let info: String = self.run("INFO", &cmd("INFO")).await?;
        let has = |line: &str| info.lines().any(|it| it == line);
        if has("role:master") && has("connected_slaves:0") && !has("cluster_enabled:1") {
            return Ok(());
        }
        Err(config(
            "the server has replicas, is one, or belongs to a cluster, and a new password would reach no other server. \
             Add it to each with ACL SETUSER, and change the Secret by hand",
        ))
    }
}
