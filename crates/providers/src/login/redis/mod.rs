//! The login check of Redis and Valkey, and the connection that changes their passwords.

#[cfg(feature = "redis")]
mod acl;
#[cfg(feature = "redis")]
mod client;

use std::fmt;
use std::sync::Arc;

use async_trait::async_trait;

#[cfg(feature = "redis")]
pub(crate) use self::client::Session;
use super::connection_string::Protocol;
use super::sql::{Database, TlsMode, checked_host};
use super::url::Parts;
use super::{Authentication, Check, Credential, Outcome, Parsed, Target};
use crate::contract::{ProviderContext, Result, config};

pub(super) const CHECK: Check = Check {
    schemes: &["redis", "rediss"],
    parse: |scheme, url| (Protocol::of_scheme(scheme)? == Protocol::Redis).then(|| parse(scheme, url)),
};

#[derive(Clone)]
pub(crate) struct RedisServer {
    host: String,
    port: u16,
    tls: TlsMode,
    authority: Option<Vec<u8>>,
}

impl RedisServer {
    pub(crate) fn of(Database { host, port, tls, authority, .. }: &Database) -> Self {
        Self { host: host.clone(), port: *port, tls: *tls, authority: authority.clone() }
    }
}

impl fmt::Display for RedisServer {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let scheme = if self.tls == TlsMode::Disable { "redis" } else { "rediss" };
        let (open, close) = if self.host.contains(':') { ("[", "]") } else { ("", "") };
        write!(formatter, "{scheme}://{open}{}{close}:{}", self.host, self.port)
    }
}

fn parse(scheme: &str, url: &str) -> Result<Parsed> {
    if scheme.contains("sentinel") {
        return Err(config(
            "a Sentinel's URL does not name the server that has the password; use a redis:// URL of that server",
        ));
    }

    let parts = Parts::of(url)?;
    // As for redis-cli, a URL without a colon has only a password.
    let credential = parts.credential(|password| ("", password))?;
    let tls = if scheme == "redis" || scheme == "valkey" { TlsMode::Disable } else { tls_mode(parts.query) };
    let server = RedisServer {
        host: checked_host(parts.host)?,
        port: parts.port.unwrap_or(6379),
        tls,
        authority: None,
    };
    Ok((Arc::new(server), credential))
}

/// The mode of a Redis URL with TLS. `ssl_cert_reqs` is the parameter of redis-py and Celery.
fn tls_mode(query: &str) -> TlsMode {
    let skips_verification = form_urlencoded::parse(query.as_bytes())
        .any(|(key, value)| key == "ssl_cert_reqs" && ["none", "CERT_NONE"].contains(&&*value));
    if skips_verification { TlsMode::Require } else { TlsMode::VerifyFull }
}

#[async_trait]
impl Target for RedisServer {
    fn host(&self) -> String {
        self.host.to_ascii_lowercase()
    }

    fn authentication(&self) -> Authentication {
        Authentication::OptionalUser
    }

    fn with_authority(&self, pem: Vec<u8>) -> Arc<dyn Target> {
        Arc::new(Self { authority: Some(pem), ..self.clone() })
    }

    #[cfg(feature = "redis")]
    async fn try_login(&self, credential: &Credential, context: &ProviderContext) -> Outcome {
        Outcome::of(self.log_in(credential, context).await)
    }

    #[cfg(not(feature = "redis"))]
    async fn try_login(&self, _: &Credential, _: &ProviderContext) -> Outcome {
        Outcome::Unreachable("this build of Coffer has no client for Redis".to_owned())
    }
}
