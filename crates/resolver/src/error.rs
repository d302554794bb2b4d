//! Why a Secret could not be computed.

use std::fmt;
use std::sync::Arc;

use coffer_model::eso::{DecodeError, SpecError};
use coffer_providers::contract::{Cause, ProviderError, RemoteRef};
use coffer_runtime::api::ApiError;
use coffer_template::{Limit, Meter};

use crate::fetch::absence::{Absence, Missing};

/// What failed. Callers decide by this, and never by a message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ErrorKind {
    /// The object cannot be decoded, or its spec is invalid.
    InvalidSpec,
    /// The store does not exist, is invalid or not ready, has another controller class, or does not admit the namespace.
    StoreUnusable,
    /// The login to the store failed. This says nothing about the value.
    Login,
    /// The store reported that it does not have the value.
    Absent,
    /// A read from the store failed.
    Read,
    /// A generator is missing or failed.
    Generator,
    /// A key or value cannot be converted, rewritten or decoded.
    Conversion,
    /// A template is invalid, lacks a source, or failed.
    Template,
    /// The work exceeded the limits on computation or memory that protect other tenants.
    Limit,
    /// A request to the API server failed.
    Api,
    /// The stores did not respond in time.
    Timeout,
}

/// An error with ESO's message. The message already includes that of its source, and contains no secret value.
#[derive(Debug, Clone)]
pub struct Error(Arc<Details>);

#[derive(Debug)]
struct Details {
    kind: ErrorKind,
    message: String,
    source: Option<Box<dyn std::error::Error + Send + Sync>>,
    absence: Option<Absence>,
}

impl Error {
    /// Creates an error that has no underlying cause.
    pub fn new(kind: ErrorKind, message: impl Into<String>) -> Self {
        Self(Arc::new(Details { kind, message: message.into(), source: None, absence: None }))
    }

    /// An error whose message is `prefix` and then that of `source`.
    pub fn caused_by(
        kind: ErrorKind,
        prefix: &str,
        source: impl std::error::Error + Send + Sync + 'static,
    ) -> Self {
        let message = format!("{prefix}{source}");
        Self(Arc::new(Details { kind, message, source: Some(Box::new(source)), absence: None }))
    }

    /// Converts the error of a read from a store. Only in a read does "not found" mean that the value is absent.
    pub(crate) fn of_read(error: ProviderError) -> Self {
        let kind = if error.is_not_found() { ErrorKind::Absent } else { ErrorKind::Read };
        Self::caused_by(kind, "", error)
    }

    /// The error of reading `reference`. If that is "not found", it records which part is `missing`.
    pub(crate) fn of_reference(error: ProviderError, reference: &RemoteRef, missing: Missing) -> Self {
        if !error.is_not_found() {
            return Self::of_read(error);
        }
        Self(Arc::new(Details {
            kind: ErrorKind::Absent,
            message: error.to_string(),
            source: Some(Box::new(error)),
            absence: Some(Absence { reference: reference.clone(), missing }),
        }))
    }

    /// Returns the reference that the store does not have, if this error reports one.
    pub(crate) fn absence(&self) -> Option<&Absence> {
        self.0.absence.as_ref()
    }

    /// Creates the error for a failed template or rewrite. Its kind is `Limit` instead of `kind` if `meter` shows that
    /// the work has exceeded its limit on computation or memory.
    pub(crate) fn of_work(kind: ErrorKind, meter: &Meter, message: String) -> Self {
        Self::new(if meter.exceeded().is_some() { ErrorKind::Limit } else { kind }, message)
    }

    /// The same kind of error, with `prefix` before its message.
    pub(crate) fn context(self, prefix: &str) -> Self {
        Self::caused_by(self.kind(), prefix, self)
    }

    /// Whether a provider's error with this `cause` is behind the failure.
    pub fn is(&self, cause: Cause) -> bool {
        let mut chain = std::iter::successors(std::error::Error::source(self), |it| it.source());
        chain.any(|it| it.downcast_ref::<ProviderError>().is_some_and(|it| it.is(cause)))
    }

    /// Returns the category of the failure.
    pub fn kind(&self) -> ErrorKind {
        self.0.kind
    }
}

impl fmt::Display for Error {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.0.message)
    }
}

impl std::error::Error for Error {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        self.0.source.as_deref().map(|source| source as _)
    }
}

impl From<Limit> for Error {
    fn from(limit: Limit) -> Self {
        Self::caused_by(ErrorKind::Limit, "", limit)
    }
}

impl From<ApiError> for Error {
    fn from(error: ApiError) -> Self {
        Self::caused_by(ErrorKind::Api, "", error)
    }
}

impl From<DecodeError> for Error {
    fn from(error: DecodeError) -> Self {
        Self::caused_by(ErrorKind::InvalidSpec, "", error)
    }
}

impl From<SpecError> for Error {
    fn from(error: SpecError) -> Self {
        Self::caused_by(ErrorKind::InvalidSpec, "", error)
    }
}

impl From<Error> for String {
    fn from(error: Error) -> Self {
        error.to_string()
    }
}
