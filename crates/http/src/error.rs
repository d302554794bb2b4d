//! Failed requests, classified by the types in their error chains.

use std::error::Error;
use std::sync::Arc;
use std::{fmt, io};

use rustls::{AlertDescription, CertificateError};

use crate::BODY_LIMIT;
use crate::local::LocalAddress;

/// Why there was no response. Its message includes those of its sources, and never a body, a header or a query.
#[derive(Debug, Clone)]
pub struct TransportError {
    kind: ErrorKind,
    is_unsent: bool,
    message: String,
    source: Option<Arc<reqwest::Error>>,
}

/// The cause of a [`TransportError`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ErrorKind {
    /// The request is invalid, usually because of its URL.
    InvalidRequest,
    /// The setting of the proxy that applies is invalid.
    InvalidProxy,
    /// The server's name does not resolve.
    Dns,
    /// Nothing listens on the server's port.
    ConnectionRefused,
    /// The connection did not open in time, or went silent.
    ConnectionTimeout,
    /// The proxy is unreachable, or did not connect to the server.
    Proxy,
    /// The server's certificate was rejected.
    Certificate(CertificateFailure),
    /// TLS failed for another reason.
    Tls(TlsFailure),
    /// The connection failed or broke for another or an unknown reason.
    Connection,
    /// The time limit of the whole request passed.
    Deadline,
    /// The response is larger than the limit.
    TooLarge,
    /// The server redirected the client.
    Redirect,
    /// The server has only loopback, link-local or metadata addresses, which a client from [`crate::remote_only`] may
    /// not reach.
    LocalAddress,
}

/// Why a server's certificate was rejected.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CertificateFailure {
    /// No trusted CA signed the server's certificate.
    UnknownIssuer,
    /// The server's certificate does not list the host name.
    WrongName,
    /// The server's certificate has expired.
    Expired,
    /// The server's certificate is invalid for a reason other than its issuer, its names or its expiry.
    Invalid,
}

/// A TLS failure that does not concern the server's certificate.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TlsFailure {
    /// The server responded in another protocol.
    NotTls,
    /// The server closed the connection during the handshake.
    Closed,
    /// The server sent the alert `handshake_failure`.
    HandshakeAlert,
    /// The server sent another fatal alert.
    Alert,
    /// The server chose a version or a feature that the client does not support.
    Incompatible,
}

impl TransportError {
    /// Creates an error of `kind`, for a transport that does its own classification.
    pub fn new(kind: ErrorKind, message: impl Into<String>) -> Self {
        let is_unsent = matches!(
            kind,
            ErrorKind::Dns
                | ErrorKind::ConnectionRefused
                | ErrorKind::Proxy
                | ErrorKind::Certificate(_)
                | ErrorKind::LocalAddress
        );
        Self { kind, is_unsent, message: message.into(), source: None }
    }

    /// Creates the error for an invalid request or invalid TLS material.
    pub fn invalid(message: impl Into<String>) -> Self {
        Self::new(ErrorKind::InvalidRequest, message)
    }

    /// Creates the error for a request that got no response within `seconds`.
    pub fn timed_out(seconds: u64) -> Self {
        Self::new(ErrorKind::Deadline, format!("no response within {seconds} s"))
    }

    /// Creates the error for a response that is larger than the limit.
    pub fn too_large() -> Self {
        let message = format!("the response exceeds the size limit ({BODY_LIMIT} bytes by default)");
        Self::new(ErrorKind::TooLarge, message)
    }

    /// Creates the error for a redirect with this `status`.
    pub fn redirect(status: u16) -> Self {
        let message = format!("the server responded with a redirect ({status}), which is not followed");
        Self::new(ErrorKind::Redirect, message)
    }

    pub(crate) fn local_address() -> Self {
        Self::new(ErrorKind::LocalAddress, LocalAddress.to_string())
    }

    /// Returns the class of the failure, by which a caller can decide what to do.
    pub fn kind(&self) -> ErrorKind {
        self.kind
    }

    /// Whether the connection is known not to have opened, so that the server cannot have executed the request.
    pub fn is_unsent(&self) -> bool {
        self.is_unsent
    }

    /// Blames a failure to connect on the proxy. With a proxy, the client resolves and dials no other peer.
    pub(crate) fn through_proxy(self) -> Self {
        match self.kind {
            ErrorKind::Dns | ErrorKind::ConnectionRefused | ErrorKind::Connection if self.is_unsent => {
                Self { kind: ErrorKind::Proxy, ..self }
            }
            _ => self,
        }
    }
}

impl fmt::Display for TransportError {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.message.fmt(formatter)
    }
}

impl Error for TransportError {
    fn source(&self) -> Option<&(dyn Error + 'static)> {
        Some(self.source.as_deref()?)
    }
}

impl From<reqwest::Error> for TransportError {
    fn from(error: reqwest::Error) -> Self {
        if causes(&error).any(|cause| cause.is::<LocalAddress>()) {
            return Self::local_address();
        }
        // Only the outermost error has the URL. Its causes name addresses and TLS alerts, never content.
        let error = error.without_url();
        let first = error.source().unwrap_or(&error);
        let causes = std::iter::successors(Some(first), |&cause| cause.source()).map(ToString::to_string);
        let message = causes.collect::<Vec<_>>().join(": ");
        Self { kind: classify(&error), is_unsent: error.is_connect(), message, source: Some(Arc::new(error)) }
    }
}

fn classify(error: &reqwest::Error) -> ErrorKind {
    let of_cause = |cause: &(dyn Error + 'static)| {
        let Some(cause) = cause.downcast_ref::<io::Error>() else { return tls_kind(cause.downcast_ref()?) };
        match cause.kind() {
            io::ErrorKind::ConnectionRefused => Some(ErrorKind::ConnectionRefused),
            io::ErrorKind::UnexpectedEof if error.is_connect() => Some(ErrorKind::Tls(TlsFailure::Closed)),
            io::ErrorKind::InvalidData => tls_kind(&flattened_alert(cause)?),
            _ => None,
        }
    };

    if error.is_builder() {
        ErrorKind::InvalidRequest
    } else if error.is_dns() {
        ErrorKind::Dns
    } else if error.is_timeout() {
        ErrorKind::ConnectionTimeout
    } else {
        causes(error).find_map(of_cause).unwrap_or(ErrorKind::Connection)
    }
}

/// The chain of `error`, including the errors inside I/O errors, which `source` skips.
fn causes(error: &reqwest::Error) -> impl Iterator<Item = &(dyn Error + 'static)> {
    std::iter::successors(error.source(), |&cause| match cause.downcast_ref::<io::Error>() {
        Some(wrapper) => Some(wrapper.get_ref()?),
        None => cause.source(),
    })
}

/// Recovers the TLS alert from an I/O error of which the HTTP/2 library kept only the message. Under TLS 1.3, that
/// is how a rejected client certificate arrives. The message is compared with rustls's own rendering of every
/// alert, so a change of its wording does no harm.
fn flattened_alert(error: &io::Error) -> Option<rustls::Error> {
    let message = error.to_string();
    let mut alerts = (0..=u8::MAX).map(|code| rustls::Error::AlertReceived(code.into()));
    alerts.find(|alert| alert.to_string() == message)
}

fn tls_kind(error: &rustls::Error) -> Option<ErrorKind> {
    Some(match error {
        rustls::Error::InvalidCertificate(error) => ErrorKind::Certificate(match error {
            CertificateError::UnknownIssuer => CertificateFailure::UnknownIssuer,
            CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. } => {
                CertificateFailure::WrongName
            }
            CertificateError::Expired | CertificateError::ExpiredContext { .. } => {
                CertificateFailure::Expired
            }
            _ => CertificateFailure::Invalid,
        }),
        rustls::Error::InvalidMessage(_) => ErrorKind::Tls(TlsFailure::NotTls),
        rustls::Error::AlertReceived(AlertDescription::HandshakeFailure) => {
            ErrorKind::Tls(TlsFailure::HandshakeAlert)
        }
        rustls::Error::AlertReceived(_) => ErrorKind::Tls(TlsFailure::Alert),
        rustls::Error::PeerIncompatible(_) => ErrorKind::Tls(TlsFailure::Incompatible),
        _ => return None,
    })
}
