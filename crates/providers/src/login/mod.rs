//! Tries a credential on the server that it is for.
//!
//! TLS is verified unless the URL says otherwise. No error contains a user name or password that was tried.
//!
//! ```
//! use coffer_providers::login;
//!
//! let (target, credential) = login::parse("postgresql://ann:hunter2@db.example.com/shop")?;
//! assert_eq!(target.to_string(), "postgresql://db.example.com:5432/shop");
//! assert!(credential.is_some());
//! # Ok::<(), coffer_providers::contract::ProviderError>(())
//! ```

pub mod administrators;
pub mod connection_string;
mod database;
pub mod guesses;
mod host_names;
mod http;
#[cfg(feature = "mysql")]
mod mysql;
#[cfg(feature = "postgresql")]
mod postgresql;
pub(crate) mod redis;
pub(crate) mod settings;
mod slots;
pub(crate) mod sql;
mod url;
mod watch;
pub mod words;

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use coffer_types::SecretBytes;

pub use self::watch::{Origin, Session, SessionList, SessionWatch};
use crate::contract::{FailureKind, ProviderContext, ProviderError, Result, config};

/// The time limit of one connection, with all its statements.
const DEADLINE: Duration = Duration::from_secs(15);

/// Every kind of login check.
const CHECKS: [Check; 3] = [database::CHECK, redis::CHECK, http::CHECK];

/// A server, and the credential in its URL if that has one.
pub type Parsed = (Arc<dyn Target>, Option<Credential>);

/// A kind of login check.
struct Check {
    /// The usual schemes of its URLs, for the error about an unknown one.
    schemes: &'static [&'static str],
    /// Parses a URL, whose scheme is the first argument. `None` if that is not one of its own. No error may quote the
    /// URL.
    parse: fn(&str, &str) -> Option<Result<Parsed>>,
}

/// Parses the URL of a server that a login can be tried on.
pub fn parse(url: &str) -> Result<Parsed> {
    let url = url.trim();
    let (scheme, _) = url::split_scheme(url);
    CHECKS.iter().find_map(|check| (check.parse)(scheme, url)).unwrap_or_else(|| {
        let mut known = Vec::from_iter(CHECKS.iter().flat_map(|it| it.schemes).map(|it| format!("{it}://")));
        let last = known.pop().unwrap_or_default();
        Err(config(format!("the URL must start with {} or {last}", known.join(", "))))
    })
}

/// A server at which a credential is tried. Its `Display` has no user, password or query.
#[async_trait]
pub trait Target: fmt::Display + Send + Sync {
    /// The name or address of the server, in lower case.
    fn host(&self) -> String;

    /// What a login needs.
    fn authentication(&self) -> Authentication;

    /// The same server, for which only the certificates in `pem` are trusted.
    fn with_authority(&self, pem: Vec<u8>) -> Arc<dyn Target>;

    /// Tries once to log in with `credential`. The connection may take at most 15 seconds.
    async fn try_login(&self, credential: &Credential, context: &ProviderContext) -> Outcome;

    /// Logs in and asks the server about the account, which takes no privilege.
    async fn account(&self, _credential: &Credential, _context: &ProviderContext) -> Result<OwnAccount> {
        Err(config("this kind of server does not describe its accounts"))
    }

    /// Logs in and counts the user's other sessions, which takes no privilege. `None` for a service without sessions.
    async fn sessions(&self, _credential: &Credential, _context: &ProviderContext) -> Option<Sessions> {
        None
    }

    /// Logs in and watches the user's sessions, which takes no privilege. `None` for a service without sessions.
    async fn watch_sessions(
        &self,
        _credential: &Credential,
        _context: &ProviderContext,
    ) -> Result<Option<Box<dyn SessionWatch>>> {
        Ok(None)
    }
}

/// What a database server says about the account that has logged in.
#[derive(Debug, Clone, Default)]
pub struct OwnAccount {
    /// Its name, which can differ from the login's, as behind a proxy.
    pub name: String,
    /// On MySQL, the host that distinguishes it from other accounts of that name.
    pub host: Option<String>,
    /// On MySQL, what it is granted on the whole database, such as `SELECT` or `ALL PRIVILEGES`.
    pub privileges: Vec<String>,
    /// Whether it may do anything on the server.
    pub is_superuser: bool,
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
