//! A login at Redis or Valkey. It sends `AUTH`, and no other command.

use coffer_http::tls::{Trust, client_config};
use redis::aio::MultiplexedConnection;
use redis::{AsyncConnectionConfig, RedisConnectionInfo, RedisError};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite};
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::pki_types::ServerName;

use super::RedisServer;
use crate::contract::{ProviderContext, ProviderError, Result, config};
use crate::login::sql::{TlsMode, addresses, failure};
use crate::login::{Credential, DEADLINE};

/// The most bytes that the server may send. The response to `AUTH` is one line.
const RESPONSE_LIMIT: u64 = 512;

const CLOSED_PLAIN: &str = "the connection was closed. Check whether the server needs TLS";
/// With TLS 1.3, a server rejects a client without a certificate only after the handshake.
const CLOSED_TLS: &str = "the connection was closed after the TLS handshake. Check whether the server requires a client certificate, \
    which a login check cannot send";

impl RedisServer {
    /// Logs in within the deadline. An error names the server.
    pub(super) async fn log_in(&self, credential: &Credential, context: &ProviderContext) -> Result<()> {
        let result = tokio::select! {
            result = Box::pin(self.connect(credential, context)) => result,
            () = context.clock().sleep(DEADLINE) => Err(failure(&format!("no response within {} s", DEADLINE.as_secs()))),
        };
        result.map_err(|error| error.context(&self.to_string()))
    }

    async fn connect(&self, credential: &Credential, context: &ProviderContext) -> Result<()> {
        let addresses = addresses(&self.host, self.port, context).await?;
        let stream = coffer_http::dial::connect(&addresses, &**context.clock())
            .await
            .map_err(|error| failure(&error))?;

        let trust = match self.tls {
            TlsMode::Disable => return authenticate(stream, credential, CLOSED_PLAIN).await,
            TlsMode::Require => Ok(Trust::insecure()),
            TlsMode::VerifyCa | TlsMode::VerifyFull => Trust::new(self.authority.as_deref()),
        };
        let tls =
            trust.and_then(|trust| client_config(trust, None)).map_err(|error| config(error.to_string()))?;
        let name = ServerName::try_from(self.host.clone())
            .map_err(|_| config("the host is no valid name for TLS"))?;
        let stream = TlsConnector::from(std::sync::Arc::new(tls)).connect(name, stream).await;
        authenticate(stream.map_err(|error| failure(&error))?, credential, CLOSED_TLS).await
    }
}

/// Sends `AUTH`. `closed` is the message for a server that ends the connection instead of responding.
async fn authenticate(
    stream: impl AsyncRead + AsyncWrite + Send + 'static,
    credential: &Credential,
    closed: &str,
) -> Result<()> {
    let login_error = |error| login_error(error, closed);
    let (reader, writer) = tokio::io::split(stream);
    let stream = tokio::io::join(reader.take(RESPONSE_LIMIT), writer);

    // The client's own login would hide the server's error code, and takes no password that is not UTF-8.
    let anonymous = RedisConnectionInfo::default().set_skip_set_lib_name();
    let untimed = AsyncConnectionConfig::new().set_connection_timeout(None).set_response_timeout(None);
    let (mut connection, driver) =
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
    tokio::select! {
        response = command.query_async::<String>(&mut connection) => match response.map_err(login_error)?.as_str() {
            "OK" => Ok(()),
            _ => Err(failure(&"the server's response is not supported")),
        },
        never = driver => never,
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
