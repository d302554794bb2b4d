//! Tries a credential on the server that it is for.
//!
//! TLS is verified unless the URL says otherwise. No error contains a user name or password that was tried.
//!
//! ```
//! use coffer_providers::login::Target;
//!
//! let (target, credential) = Target::parse("postgresql://ann:hunter2@db.example.com/shop")?;
//! assert_eq!(target.to_string(), "postgresql://db.example.com:5432/shop");
//! assert!(credential.is_some());
//! # Ok::<(), coffer_providers::contract::ProviderError>(())
//! ```

pub mod administrators;
pub mod connection_string;
pub mod guesses;
mod host_names;
#[cfg(feature = "mysql")]
mod mysql;
#[cfg(feature = "postgresql")]
mod postgresql;
#[cfg(feature = "redis")]
mod redis;
pub(crate) mod settings;
mod slots;
pub(crate) mod sql;
mod url;
mod watch;
pub mod words;

use std::fmt;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use coffer_http::{Options, Tls};
use coffer_types::SecretBytes;

use self::sql::{Database, Role, TlsMode};
pub use self::watch::{Origin, Session, SessionList, SessionWatch};
use crate::client::Request;
use crate::contract::{FailureKind, ProviderContext, ProviderError, Result};

/// The time limit of one connection, with all its statements.
const DEADLINE: Duration = Duration::from_secs(15);

/// A database, Redis server or HTTP endpoint at which a credential is tried. Its `Display` has no user, password or query.
#[derive(Clone)]
pub struct Target(Service);

#[derive(Clone)]
enum Service {
    Sql(Database),
    Redis(RedisServer),
    Http { url: String, authority: Option<Vec<u8>> },
}

#[derive(Clone)]
struct RedisServer {
    host: String,
    port: u16,
    tls: TlsMode,
    authority: Option<Vec<u8>>,
}

impl fmt::Display for RedisServer {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let scheme = if self.tls == TlsMode::Disable { "redis" } else { "rediss" };
        let (open, close) = if self.host.contains(':') { ("[", "]") } else { ("", "") };
        write!(formatter, "{scheme}://{open}{}{close}:{}", self.host, self.port)
    }
}

/// What a [`Target`] needs for a login.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Authentication {
    /// A user and a password.
    User,
    /// A password. Without a user, it is that of the server's default user.
    OptionalUser,
    /// A bearer token, or a user and a password for basic authentication.
    Http,
}

/// A user with a password, or a bearer token.
#[derive(Clone, PartialEq, Eq)]
pub struct Credential {
    /// The user's name, which is empty for a token and for the default user of Redis.
    pub username: String,
    /// The password or token.
    pub password: SecretBytes,
}

impl Credential {
    /// Creates a credential. For a token, `username` is empty.
    pub fn new(username: impl Into<String>, password: SecretBytes) -> Self {
        Self { username: username.into(), password }
    }
}

/// The result of one attempt to log in.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Outcome {
    /// The credential works.
    Accepted,
    /// The server has rejected the credential, with this message.
    Rejected(String),
    /// The attempt failed for this reason, which shows nothing about the credential.
    Unreachable(String),
}

impl Outcome {
    /// Classifies the result of a login. Only [`FailureKind::Auth`](crate::contract::FailureKind::Auth) is a rejection.
    pub(crate) fn of<T>(result: Result<T>) -> Self {
        match result {
            Ok(_) => Self::Accepted,
            Err(ProviderError { kind: FailureKind::Auth, message: why, .. }) => Self::Rejected(why),
            Err(error) => Self::Unreachable(error.to_string()),
        }
    }
}

/// The open sessions of a user.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Sessions {
    /// The number of open sessions. Zero is no proof of disuse, because a client may connect only briefly.
    Count(u64),
    /// The sessions could not be counted, for this reason.
    Unknown(String),
}

impl Sessions {
    pub(crate) fn of(result: Result<u64>) -> Self {
        result.map_or_else(|error| Self::Unknown(error.to_string()), Self::Count)
    }
}

impl Target {
    /// Parses a `postgresql`, `mysql`, `redis` or `http` URL, with or without TLS, and returns its user and password if it has a user.
    pub fn parse(url: &str) -> Result<(Self, Option<Credential>)> {
        url::parse(url).map(|(service, credential)| (Self(service), credential))
    }

    /// Trusts only the certificates in `pem`.
    #[must_use]
    pub fn with_authority(mut self, pem: Vec<u8>) -> Self {
        let (Service::Sql(Database { authority, .. })
        | Service::Redis(RedisServer { authority, .. })
        | Service::Http { authority, .. }) = &mut self.0;
        *authority = Some(pem);
        self
    }

    /// The name or address of its server, in lower case.
    pub fn host(&self) -> String {
        match &self.0 {
            Service::Sql(database) => database.host.to_ascii_lowercase(),
            Service::Redis(server) => server.host.to_ascii_lowercase(),
            Service::Http { url, .. } => coffer_http::request_url(url)
                .ok()
                .and_then(|it| it.host_str().map(str::to_owned))
                .unwrap_or_default(),
        }
    }

    /// What a login needs.
    pub fn authentication(&self) -> Authentication {
        match self.0 {
            Service::Sql(_) => Authentication::User,
            Service::Redis(_) => Authentication::OptionalUser,
            Service::Http { .. } => Authentication::Http,
        }
    }

    /// Tries once to log in with `credential`. The connection may take at most 15 seconds.
    pub async fn try_login(&self, credential: &Credential, context: &ProviderContext) -> Outcome {
        match &self.0 {
            Service::Sql(database) => database.try_login(credential, context).await,
            #[cfg(feature = "redis")]
            Service::Redis(server) => Outcome::of(server.log_in(credential, context).await),
            #[cfg(not(feature = "redis"))]
            Service::Redis(_) => {
                Outcome::Unreachable("this build of Coffer has no client for Redis".to_owned())
            }
            Service::Http { url, authority } => {
                let mut options = Options::from(Tls { authority: authority.clone(), identity: None });
                options.timeout = DEADLINE;
                let request = authorized(Request::get(url), credential).idempotent(false);
                let attempt =
                    async { context.http("Login", options)?.send("Check", request).await?.success() };
                Outcome::of(attempt.await)
            }
        }
    }

    /// Logs in and counts the user's other sessions, which takes no privilege. `None` for a service without sessions.
    pub async fn sessions(&self, credential: &Credential, context: &ProviderContext) -> Option<Sessions> {
        let Service::Sql(database) = &self.0 else { return None };
        let count =
            async { database.connect(credential, Role::Application, context).await?.sessions(None).await };
        Some(Sessions::of(database.with_deadline(context, count).await))
    }

    /// Logs in and watches the user's sessions, which takes no privilege. `None` for a service without sessions.
    pub async fn watch_sessions(
        &self,
        credential: &Credential,
        context: &ProviderContext,
    ) -> Result<Option<Box<dyn SessionWatch>>> {
        let Service::Sql(database) = &self.0 else { return Ok(None) };
        database.watch_sessions(credential, None, Vec::new(), context).await.map(Some)
    }
}

/// Adds `credential` to `request`: as a bearer token, or with basic authentication if it has a user.
fn authorized(request: Request, Credential { username, password }: &Credential) -> Request {
    if username.is_empty() {
        return request.bearer(password);
    }
    let pair = SecretBytes::new([username.as_bytes(), b":", password.expose()].concat());
    request.secret_header("authorization", format!("Basic {}", STANDARD.encode(pair.expose())))
}

impl fmt::Display for Target {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.0 {
            Service::Sql(database) => database.fmt(formatter),
            Service::Redis(server) => server.fmt(formatter),
            Service::Http { url, .. } => formatter.write_str(&coffer_http::redact_url(url)),
        }
    }
}
