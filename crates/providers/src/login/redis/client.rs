//! A login at Redis or Valkey. A login check sends `AUTH`, and no other command.

use coffer_http::tls::{Trust, client_config};
use futures::FutureExt as _;
use futures::future::BoxFuture;
use redis::aio::MultiplexedConnection;
use redis::{AsyncConnectionConfig, Cmd, FromRedisValue, RedisConnectionInfo, RedisError};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite};
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::pki_types::ServerName;

use super::RedisServer;
use crate::contract::{ProviderContext, ProviderError, Result, config};
use crate::login::sql::{RESPONSE_LIMIT, TlsMode, addresses, failure};
use crate::login::{Credential, DEADLINE};

/// The most bytes that the server may send to a login check. The response to `AUTH` is one line.
const LOGIN_LIMIT: u64 = 512;

const CLOSED_PLAIN: &str = "the connection was closed. Check whether the server needs TLS";
/// With TLS 1.3, a server rejects a client without a certificate only after the handshake.
const CLOSED_TLS: &str = "the connection was closed after the TLS handshake. Check whether the server requires a client certificate, \
    which a login check cannot send";

/// A connection that has logged in. Dropping it closes it.
pub(crate) struct Session {
    connection: MultiplexedConnection,
    /// Passes commands and responses on. It never completes.
    driver: BoxFuture<'static, ()>,
}

impl Session {
    async fn send<T: FromRedisValue>(&mut self, command: &Cmd) -> Result<T, RedisError> {
        tokio::select! {
            response = command.query_async(&mut self.connection) => response,
            () = &mut self.driver => Err(std::io::Error::from(std::io::ErrorKind::BrokenPipe).into()),
        }
    }

    /// Runs `command`. An error has its `name`, but not the server's message, which can quote the arguments.
    pub(super) async fn run<T: FromRedisValue>(&mut self, name: &str, command: &Cmd) -> Result<T> {
        self.send(command).await.map_err(|error| match error.code() {
            Some("NOPERM") => config(format!("the administrator may not run {name}")),
            Some("ERR") if error.detail().is_some_and(|it| it.starts_with("unknown")) => {
                config(format!("the server lacks the command {name}, which needs Redis 6 or Valkey"))
            }
            Some(code) => failure(&format!("{name} failed with {code:.20}")),
            None if error.is_io_error() => failure(&"the connection was closed"),
            None => failure(&"the server's response is not supported"),
        })
    }
}

impl RedisServer {
    /// Logs in within the deadline. An error names the server.
    pub(super) async fn log_in(&self, credential: &Credential, context: &ProviderContext) -> Result<()> {
        let result = tokio::select! {
            result = Box::pin(self.connect(credential, LOGIN_LIMIT, context)) => result.map(drop),
            () = context.clock().sleep(DEADLINE) => Err(failure(&format!("no response within {} s", DEADLINE.as_secs()))),
        };
        result.map_err(|error| error.context(&self.to_string()))
    }

    /// Logs in for further commands. The caller sets the deadline.
    pub(crate) async fn administer(
        &self,
        credential: &Credential,
        context: &ProviderContext,
    ) -> Result<Session> {
        Box::pin(self.connect(credential, RESPONSE_LIMIT as u64, context)).await
    }

    /// Opens a connection on which the server may send `limit` bytes.
    async fn connect(
        &self,
        credential: &Credential,
        limit: u64,
        context: &ProviderContext,
    ) -> Result<Session> {
        let addresses = addresses(&self.host, self.port, context).await?;
        let stream = coffer_http::dial::connect(&addresses, &**context.clock())
            .await
            .map_err(|error| failure(&error))?;

        let trust = match self.tls {
            TlsMode::Disable => return authenticate(stream, credential, limit, CLOSED_PLAIN).await,
            TlsMode::Require => Ok(Trust::insecure()),
            TlsMode::VerifyCa if self.authority.is_some() => {
                Trust::new(self.authority.as_deref()).map(Trust::with_any_name)
            }
            TlsMode::VerifyCa | TlsMode::VerifyFull => Trust::new(self.authority.as_deref()),
        };
        let tls =
            trust.and_then(|trust| client_config(trust, None)).map_err(|error| config(error.to_string()))?;
        let name = ServerName::try_from(self.host.clone())
            .map_err(|_| config("the host is no valid name for TLS"))?;
        let stream = TlsConnector::from(std::sync::Arc::new(tls)).connect(name, stream).await;
        authenticate(stream.map_err(|error| failure(&error))?, credential, limit, CLOSED_TLS).await
    }
}

/// Sends `AUTH`. `closed` is the message for a server that ends the connection instead of responding.
async fn authenticate(
    stream: impl AsyncRead + AsyncWrite + Send + 'static,
    credential: &Credential,
    limit: u64,
    closed: &str,
) -> Result<Session> {
    let login_error = |error| login_error(error, closed);
    let (reader, writer) = tokio::io::split(stream);
    let stream = tokio::io::join(reader.take(limit), writer);

    // The client's own login would hide the server's error code, and takes no password that is not UTF-8.
    let anonymous = RedisConnectionInfo::default().set_skip_set_lib_name();
    let untimed = AsyncConnectionConfig::new().set_connection_timeout(None).set_response_timeout(None);
    let (connection, driver) =
        MultiplexedConnection::new_with_config(&anonymous, stream, untimed).await.map_err(login_error)?;

    let mut command = redis::cmd("AUTH");
    if !credential.username.is_empty() {
        command.arg(&credential.username);
    }
    command.arg(credential.password.expose());

    // The driver ends with the connection, after it has passed any response on.
    let driver = async {
        driver.await;
        std::future::pending().await
    };
    let mut session = Session { connection, driver: driver.boxed() };
    match session.send::<String>(&command).await.map_err(login_error)?.as_str() {
        "OK" => Ok(session),
        _ => Err(failure(&"the server's response is not supported")),
    }
}

/// Describes a failed login. The server's own message is not used, because it can quote the command.
fn login_error(error: RedisError, closed: &str) -> ProviderError {
    let detail = error.detail().unwrap_or_default();
    match error.code() {
        Some("WRONGPASS") => ProviderError::auth("the user or password is wrong, or the user is disabled"),
        // Redis 5 and some proxies have no code for it.
        Some("ERR") if detail.starts_with("invalid password") => ProviderError::auth("the password is wrong"),
        Some("ERR")
            if detail.contains("without any password configured")
                || detail.contains("no password is set") =>
        {
            ProviderError::auth("the server has no password")
        }
        _ if error.is_io_error() => failure(&closed),
        _ => failure(&"the server did not accept the connection"),
    }
}
