//! What PostgreSQL and MySQL have in common: an address, and the operations of a connection.

use std::any::Any;
use std::collections::BTreeSet;
use std::fmt;
use std::net::{Ipv6Addr, SocketAddr};
use std::panic::AssertUnwindSafe;
use std::time::Duration;

use async_trait::async_trait;
use coffer_types::SecretBytes;
use futures::FutureExt as _;
use schemars::JsonSchema;
use serde::Deserialize;

use super::redis::RedisServer;
use super::settings::Copied;
use super::slots::{self, MAX_CONNECTIONS, Purpose};
use super::{Credential, DEADLINE, Outcome, OwnAccount, Session, Target as _};
#[cfg(any(feature = "postgresql", feature = "mysql"))]
use crate::contract::Cause;
use crate::contract::{ProviderContext, ProviderError, Result, config};
use crate::https::escape;

/// The most bytes that PostgreSQL may send on a connection, and MySQL in a packet.
pub(super) const RESPONSE_LIMIT: usize = 1 << 20;
/// The longest wait until the limit on connections to a database server allows another, so that a server that hangs
/// does not keep all workers waiting.
const SLOT_TIMEOUT: Duration = Duration::from_secs(30);
/// The name of a dummy login, which is used in trial statements to test the administrator's rights. It never exists for
/// another session.
#[cfg(any(feature = "postgresql", feature = "mysql"))]
pub(super) const TRIAL_LOGIN: &str = "coffer_test_of_rights";

#[derive(Clone, Copy, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Engine {
    Postgresql,
    Mysql,
    Redis,
}

impl Engine {
    pub(crate) fn default_port(self) -> u16 {
        match self {
            Self::Postgresql => 5432,
            Self::Mysql => 3306,
            Self::Redis => 6379,
        }
    }
}

#[derive(Clone, Copy, Default, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum TlsMode {
    #[default]
    VerifyFull,
    VerifyCa,
    Require,
    Disable,
}

#[derive(Clone, Copy, Default, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub(crate) enum PasswordFormat {
    #[default]
    Hash,
    Plain,
}

#[derive(Clone)]
pub(crate) struct Database {
    pub(crate) engine: Engine,
    pub(crate) host: String,
    pub(crate) port: u16,
    pub(crate) name: String,
    pub(crate) tls: TlsMode,
    /// The PEM bundle of the CA that verifies the server, if one is given.
    pub(crate) authority: Option<Vec<u8>>,
}

/// Whose credential a connection logs in with.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Role {
    Administrator,
    /// An application's login. The session is marked as Coffer's, so that no operator mistakes it for one of the
    /// application.
    Application,
}

/// Which database server and user a connection has reached, as the server reports them.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Identity {
    /// A value that differs between two servers that have the same address.
    pub(crate) server: String,
    /// The user's name, as the list of sessions has it.
    pub(crate) user: String,
}

/// A login that exists on the server.
pub(crate) struct Account {
    pub(crate) name: String,
    pub(crate) is_enabled: bool,
    /// Coffer's note on the login, which says who owns it. It is any other text if Coffer has not created the login.
    pub(crate) mark: String,
}

/// Whether the database login that is being issued already exists on the server, so that an interrupted attempt can
/// continue.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Progress {
    Absent,
    Disabled,
    /// An earlier attempt to issue the same login has already enabled it.
    Enabled,
}

/// The name, password, rights and owner's note with which a database login is created or enabled.
pub(crate) struct Grant<'a> {
    pub(crate) username: &'a str,
    pub(crate) password: &'a str,
    /// Builds Coffer's note on the login, which says who owns it and lists the PostgreSQL settings that Coffer has
    /// copied to it.
    pub(crate) mark: &'a (dyn Fn(Vec<Copied>) -> String + Sync),
    pub(crate) progress: Progress,
    /// For PostgreSQL, the role that the login acts as.
    pub(crate) role: &'a str,
    /// For PostgreSQL, the settings that Coffer has copied to this login before, according to its present mark.
    pub(crate) copied: &'a [Copied],
    /// For PostgreSQL, the login that this one replaces, or "".
    pub(crate) predecessor: &'a str,
    pub(crate) predecessor_copied: &'a [Copied],
    /// For PostgreSQL, whether the password is sent hashed.
    pub(crate) password_format: PasswordFormat,
    /// For MySQL, the privileges to grant. They consist of ASCII letters and blanks.
    pub(crate) privileges: &'a [String],
    /// For MySQL, whether the account gets `REQUIRE SSL`.
    pub(crate) requires_tls: bool,
}

/// An account that can have two passwords.
pub(crate) struct User {
    pub(crate) name: String,
    pub(crate) host: String,
    pub(crate) plugin: String,
    /// What the server stores for each password. The primary one is first.
    pub(crate) hashes: Vec<SecretBytes>,
}

/// The operations on a MySQL or MariaDB account that has an old and a new password during a rotation. An interruption
/// never ends the password that is to stay.
#[async_trait]
pub(crate) trait TwoPasswords: Connection {
    /// Reads the account `name`. `host` is needed if several accounts have this name.
    async fn user(&mut self, name: &str, host: Option<&str>) -> Result<Option<User>>;

    async fn read_mark(&mut self, name: &str) -> Result<Option<String>>;

    /// Gives `user` this password in addition to its primary one, so that both log in. Any other password is dropped.
    async fn add_password(&mut self, user: &User, password: &str) -> Result<()>;

    /// Leaves `user` with only the password of this hash.
    async fn keep_only(&mut self, user: &User, hash: &SecretBytes) -> Result<()>;
}

/// The operations on a PostgreSQL account, whose new password replaces its only one.
#[async_trait]
pub(crate) trait OnePassword: Connection {
    /// Fails if the user that is logged in could not set the password of `user`.
    async fn require_right_to_change(&mut self, user: &str) -> Result<()>;

    /// Replaces the password of `user`, in the transaction that [`Connection::lock`] has begun.
    async fn set_password(&mut self, user: &str, password: &str, format: PasswordFormat) -> Result<()>;
}

/// A connection to a database server. Dropping it closes it.
#[async_trait]
pub(crate) trait Connection: Send {
    /// Counts the sessions that others than Coffer have as `username`, or as the user that is logged in.
    async fn sessions(&mut self, username: Option<&str>) -> Result<u64>;

    /// Describes the account that is logged in.
    async fn own_account(&mut self) -> Result<OwnAccount>;

    /// Prepares for [`Self::list_sessions`], and identifies the server and the user. Fails for an administrator who
    /// would not see the sessions of other users.
    async fn begin_watch(&mut self, role: Role) -> Result<Identity>;

    /// The sessions of these users, each with its user.
    async fn list_sessions(&mut self, users: &BTreeSet<String>) -> Result<Vec<(String, Session)>>;

    /// Fails with [`FailureKind::Auth`](crate::contract::FailureKind::Auth) only if the session is that of `username`, and the server says that this
    /// login has lost the rights of `role`.
    async fn require_membership(&mut self, username: &str, role: &str) -> Result<()>;

    /// Returns warnings about rights that the connected login does not share with the other logins of its role, and
    /// that a rotation would therefore lose. Their names start with `prefix`.
    async fn unshared_rights(&mut self, prefix: &str) -> Result<Vec<String>>;

    /// Fails if the user that is logged in could not enable a login of `role`.
    ///
    /// A managed server can allow more than its catalog shows. If the catalog lacks a right, a statement without a
    /// lasting effect therefore decides.
    async fn require_rights(&mut self, role: &str) -> Result<()>;

    /// Keeps other connections from changing the logins of `role` until this one has made its change.
    /// On PostgreSQL, it begins the transaction that [`Self::enable`], [`Self::disable`] or [`Self::commit`] ends.
    async fn lock(&mut self, role: &str) -> Result<()>;

    /// The logins whose names start with `prefix`. Disabled logins accumulate, so their marks may be left out unless
    /// they contain `wanted`.
    async fn accounts(&mut self, prefix: &str, wanted: &str) -> Result<Vec<Account>>;

    async fn write_mark(&mut self, username: &str, mark: &str) -> Result<()>;

    async fn commit(&mut self) -> Result<()>;

    /// Creates or enables the login of `grant`, and returns warnings. An interruption leaves the login as it was,
    /// or disabled and marked.
    async fn enable(&mut self, grant: &Grant<'_>) -> Result<Vec<String>>;

    async fn disable(&mut self, username: &str) -> Result<()>;

    async fn end_sessions(&mut self, username: &str) -> Result<()>;

    /// Removes the password of the user that is logged in, and ends that user's other sessions.
    async fn end_own_password(&mut self) -> Result<()> {
        Err(config("on this server, a user cannot remove its own password"))
    }

    /// Removes the password of `role`, in the transaction that [`Self::lock`] has begun.
    async fn remove_password(&mut self, _role: &str) -> Result<()> {
        Err(config("on this server, an account cannot lose its password"))
    }

    fn with_two_passwords(self: Box<Self>) -> Option<Box<dyn TwoPasswords>> {
        None
    }

    fn with_one_password(self: Box<Self>) -> Option<Box<dyn OnePassword>> {
        None
    }
}

impl Database {
    pub(crate) fn new(engine: Engine, host: &str, port: Option<u16>, name: String) -> Result<Self> {
        let host = checked_host(host)?;
        if name.contains('\0') {
            return Err(config("the name of the database has a NUL character"));
        }
        let port = port.unwrap_or(engine.default_port());
        Ok(Self { engine, host, port, name, tls: TlsMode::default(), authority: None })
    }

    /// Whether the server's certificate may have any name. A public CA signs certificates for anybody, so
    /// `verify-ca` allows that only with a given CA.
    pub(super) fn accepts_any_name(&self) -> bool {
        self.tls == TlsMode::VerifyCa && self.authority.is_some()
    }

    /// The URL with which an application logs in.
    pub(crate) fn uri(&self, username: &str, password: &str) -> String {
        let query = match (self.engine, self.tls) {
            (Engine::Postgresql, TlsMode::VerifyFull) => "?sslmode=verify-full",
            (Engine::Postgresql, TlsMode::VerifyCa) => "?sslmode=verify-ca",
            (Engine::Postgresql, TlsMode::Require) => "?sslmode=require",
            (Engine::Postgresql, TlsMode::Disable) => "?sslmode=disable",
            (Engine::Mysql, TlsMode::VerifyFull) => "?ssl-mode=VERIFY_IDENTITY",
            (Engine::Mysql, TlsMode::VerifyCa) => "?ssl-mode=VERIFY_CA",
            (Engine::Mysql, TlsMode::Require) => "?ssl-mode=REQUIRED",
            (Engine::Mysql, TlsMode::Disable) => "?ssl-mode=DISABLED",
            (Engine::Redis, TlsMode::Require) => "?ssl_cert_reqs=none",
            (Engine::Redis, _) => "",
        };
        format!("{self}{query}").replacen("://", &format!("://{}:{}@", escape(username), escape(password)), 1)
    }

    pub(crate) async fn try_login(&self, credential: &Credential, context: &ProviderContext) -> Outcome {
        if self.engine == Engine::Redis {
            return RedisServer::of(self).try_login(credential, context).await;
        }
        Outcome::of(self.with_deadline(context, self.connect(credential, Role::Application, context)).await)
    }

    /// Logs in. A rejection of `credential` is [`FailureKind::Auth`](crate::contract::FailureKind::Auth). Call it within [`Self::with_deadline`].
    pub(crate) async fn connect(
        &self,
        credential: &Credential,
        role: Role,
        context: &ProviderContext,
    ) -> Result<Box<dyn Connection>> {
        if credential.username.is_empty() || credential.username.contains('\0') {
            return Err(config("the user name is empty or has a NUL character"));
        }

        let addresses = addresses(&self.host, self.port, context).await?;
        match (self.engine, addresses, role) {
            #[cfg(feature = "postgresql")]
            (Engine::Postgresql, addresses, _) => {
                super::postgresql::connect(self, &addresses, credential, &**context.clock()).await
            }
            #[cfg(feature = "mysql")]
            (Engine::Mysql, addresses, role) => {
                super::mysql::connect(self, &addresses, credential, role, &**context.clock()).await
            }
            (Engine::Redis, ..) => Err(config("Redis takes no SQL")),
            #[cfg(not(all(feature = "postgresql", feature = "mysql")))]
            _ => Err(config("this build of Coffer has no client for this kind of database")),
        }
    }

    /// Runs `work` in one of the server's connection slots and within the deadline. An error names the server.
    pub(crate) async fn with_deadline<T>(
        &self,
        context: &ProviderContext,
        work: impl Future<Output = Result<T>>,
    ) -> Result<T> {
        let slots = slots::of(&self.host, self.port, Purpose::Work);
        let _slot = tokio::select! {
            biased;
            slot = slots.acquire() => slot,
            () = context.clock().sleep(SLOT_TIMEOUT) => {
                let why = format!("all {MAX_CONNECTIONS} connections to it were busy for {} s", SLOT_TIMEOUT.as_secs());
                return Err(failure(&why).context(&self.to_string()));
            }
        };
        self.without_slot(context, work).await
    }

    /// Runs `work` within the deadline. An error names the server. A panic becomes an error, because a client may
    /// panic on a response that it does not support.
    pub(super) async fn without_slot<T>(
        &self,
        context: &ProviderContext,
        work: impl Future<Output = Result<T>>,
    ) -> Result<T> {
        let result = tokio::select! {
            result = AssertUnwindSafe(Box::pin(work)).catch_unwind() => {
                result.unwrap_or_else(|panic| Err(unsupported_response(&*panic)))
            }
            () = context.clock().sleep(DEADLINE) => {
                Err(failure(&format!("no response within {} s", DEADLINE.as_secs())))
            }
        };
        result.map_err(|error| error.context(&self.to_string()))
    }
}

impl fmt::Display for Database {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let scheme = match self.engine {
            Engine::Postgresql => "postgresql",
            Engine::Mysql => "mysql",
            Engine::Redis if self.tls == TlsMode::Disable => "redis",
            Engine::Redis => "rediss",
        };
        let (open, close) = if self.host.contains(':') { ("[", "]") } else { ("", "") };
        write!(formatter, "{scheme}://{open}{}{close}:{}/{}", self.host, self.port, escape(&self.name))
    }
}

/// Returns `host` without the brackets of an IPv6 address. Fails unless it is one name or address.
pub(super) fn checked_host(host: &str) -> Result<String> {
    let host = host.strip_prefix('[').and_then(|it| it.strip_suffix(']')).unwrap_or(host);
    let is_name = !host.is_empty() && host.chars().all(|it| it.is_ascii_alphanumeric() || "-._".contains(it));
    if !is_name && host.parse::<Ipv6Addr>().is_err() {
        return Err(config("the host must be one DNS name or IP address"));
    }
    Ok(host.to_owned())
}

/// Resolves `host` to the addresses that the caller may connect to.
pub(super) async fn addresses(host: &str, port: u16, context: &ProviderContext) -> Result<Vec<SocketAddr>> {
    context.network().addresses(host, port).await.map_err(|error| match error.kind() {
        std::io::ErrorKind::PermissionDenied => {
            config(format!("{error}; {}", context.author().local_address_advice()))
        }
        _ => failure(&error),
    })
}

/// The error for a panic of a client.
///
/// The MySQL client has a feature for MariaDB's plugin `parsec`. With it, a server could demand a billion rounds of
/// PBKDF2, which would block one of the operator's threads and which no deadline could interrupt.
fn unsupported_response(panic: &(dyn Any + Send)) -> ProviderError {
    if panic.downcast_ref::<&str>().is_some_and(|message| message.contains("`parsec`")) {
        return config(
            "the account uses the authentication plugin parsec, which Coffer does not support. Use an account with \
             ed25519 or mysql_native_password",
        );
    }
    failure(&"the server's response is not supported")
}

/// The error for a server that offers no TLS.
#[cfg(any(feature = "postgresql", feature = "mysql"))]
pub(super) fn no_tls() -> ProviderError {
    let why = "the server does not support TLS. Turn it on there, or set tls.mode to disable (in a URL, sslmode=disable)";
    failure(&why).caused_by(Cause::NoTls)
}

/// Creates a retryable error. A server chooses part of the message, so it is cut to one short line.
pub(super) fn failure(why: &dyn fmt::Display) -> ProviderError {
    ProviderError::retryable(
        why.to_string().chars().filter(|it| !it.is_control()).take(300).collect::<String>(),
    )
}
