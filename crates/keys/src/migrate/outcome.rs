//! Decides how a migration reacts to an error of the API.

use std::time::Duration;

use coffer_runtime::api::ApiError;

use super::Failed;

/// A failed API call, with the server's hints on how to continue.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{error}")]
pub struct CallError {
    /// The error itself.
    #[source]
    pub error: ApiError,
    /// How long the server asks clients to wait; zero if it does not say.
    pub retry_after: Duration,
    /// After an expired continue token: a new one, which continues the list at the current revision.
    pub token: String,
    /// The first object of a list that the server cannot decrypt or decode.
    pub unreadable: Option<Box<Failed>>,
}

impl From<ApiError> for CallError {
    fn from(error: ApiError) -> Self {
        Self { error, retry_after: Duration::ZERO, token: String::new(), unreadable: None }
    }
}

/// What to do about an error.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Meaning {
    /// The object is gone, or was replaced by another: nothing is left to rewrite.
    Gone,
    /// Try again later.
    Retry,
    /// The list's continue token has expired. Continue with the one in the error.
    Expired,
    /// The server rejects this object, which is recorded as failed. The migration continues with the others.
    Refused,
    /// The user is not authenticated or may not patch the resource, so the migration stops.
    Forbidden,
}

/// Classifies an error. The status code decides, as in upstream's clients, and the reason or the message where one
/// code has several meanings.
pub fn meaning(error: &ApiError) -> Meaning {
    match (error.code, error.reason.as_str()) {
        (404, _) => Meaning::Gone,
        // The patch contains only the UID, so a complaint about that means that the object was recreated.
        (409, _) if error.message.contains("UID in precondition") => Meaning::Gone,
        (422, _) if error.message.contains("metadata.uid: Invalid value") => Meaning::Gone,
        (409, _) => Meaning::Retry,
        (410, _) => Meaning::Expired,
        // No response, too many requests, a timeout, or a server that is starting or stopping.
        (0 | 408 | 429 | 502 | 503 | 504, _) | (500, "ServerTimeout" | "Timeout") => Meaning::Retry,
        (401, _) => Meaning::Forbidden,
        // Only the message distinguishes the authorizer's denial from admission's rejection of one object.
        (403, _) if error.message.contains("cannot patch resource") => Meaning::Forbidden,
        _ => Meaning::Refused,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(code: u16, reason: &str, message: &str, expected: Meaning) {
        let error = ApiError { code, reason: reason.to_owned(), message: message.to_owned() };
        assert_eq!(meaning(&error), expected, "{code} {reason} {message}");
    }

    #[test]
    fn every_error_has_a_meaning() {
        check(404, "NotFound", "", Meaning::Gone);
        check(
            409,
            "Conflict",
            "Precondition failed: UID in precondition: a, UID in object meta: b",
            Meaning::Gone,
        );
        check(409, "Conflict", "the object has been modified", Meaning::Retry);
        check(410, "Expired", "", Meaning::Expired);
        for code in [0, 408, 429, 502, 503, 504] {
            check(code, "", "", Meaning::Retry);
        }
        check(500, "ServerTimeout", "", Meaning::Retry);
        check(500, "InternalError", "failed calling webhook", Meaning::Refused);
        check(401, "Unauthorized", "", Meaning::Forbidden);
        check(403, "Forbidden", "User \"a\" cannot patch resource \"secrets\"", Meaning::Forbidden);
        check(
            403,
            "Forbidden",
            "ValidatingAdmissionPolicy 'a' with binding 'a' denied request",
            Meaning::Refused,
        );
        check(409, "Conflict", "secrets \"druid\": the object has been modified", Meaning::Retry);
        check(422, "Invalid", "metadata.uid: Invalid value: \"a\": field is immutable", Meaning::Gone);
        for code in [400, 413, 422, 500, 501] {
            check(code, "", "", Meaning::Refused);
        }
    }
}
