//! Classifies the failures of calls to etcd.

use tonic::{Code, ConnectError, Status};

use crate::kv::KvError;

/// A learner, which is an etcd member that cannot vote yet, rejects a call with this message before it executes
/// anything. Its code differs between versions.
const LEARNER: &str = "etcdserver: rpc not supported for learner";

/// Whether the member is a learner, which serves almost nothing until it is promoted.
pub(super) fn is_from_learner(status: &Status) -> bool {
    status.message().starts_with(LEARNER)
}

/// The reason that a call failed.
#[derive(Debug)]
pub(super) enum CallError {
    /// The server or the transport returned an error.
    Status(Status),
    /// The deadline passed without a response. Whether the call took effect is unknown.
    Deadline,
}

impl CallError {
    /// Whether the request cannot have taken effect, so that even a write may go to another endpoint.
    pub(super) fn had_no_effect(&self) -> bool {
        self.not_sent() || matches!(self, Self::Status(status) if is_from_learner(status))
    }

    /// Whether the server knows the user, and does not allow it this call.
    pub(super) fn is_denial(&self) -> bool {
        matches!(self, Self::Status(status) if status.code() == Code::PermissionDenied)
    }

    /// Whether the request cannot have reached a server.
    fn not_sent(&self) -> bool {
        let Self::Status(status) = self else { return false };
        let mut source: Option<&(dyn std::error::Error + 'static)> = Some(status);
        while let Some(error) = source {
            if error.is::<ConnectError>() {
                return true;
            }
            source = error.source();
        }
        false
    }

    /// Whether the failure is specific to this endpoint, so that another may succeed.
    pub(super) fn is_endpoint_failure(&self) -> bool {
        matches!(self.to_kv_error(""), KvError::Unavailable(_) | KvError::Timeout)
    }

    /// Converts the failure to the caller's error. The message names `endpoint` if that server is
    /// unavailable.
    pub(super) fn to_kv_error(&self, endpoint: &str) -> KvError {
        let status = match self {
            Self::Deadline => return KvError::Timeout,
            Self::Status(status) => status,
        };
        let message = status.message();
        match status.code() {
            _ if message.starts_with("etcdserver: mvcc: required revision has been compacted") => {
                KvError::Compacted(0)
            }
            _ if message.starts_with("etcdserver: mvcc: required revision is a future revision") => {
                KvError::FutureRevision
            }
            _ if message.starts_with("etcdserver: requested lease not found") => KvError::LeaseNotFound,
            _ if message.starts_with("etcdserver: request is too large") => KvError::TooLarge,
            _ if message.starts_with("etcdserver: request timed out") => KvError::Timeout,
            _ if is_from_learner(status) => KvError::Unavailable(format!("{endpoint}: {message}")),
            // The server's gRPC layer rejects a very large request before etcd checks its size.
            Code::ResourceExhausted if message.contains("larger than max") => KvError::TooLarge,
            Code::ResourceExhausted => KvError::Refused(message.to_owned()),
            Code::DeadlineExceeded => KvError::Timeout,
            Code::InvalidArgument
            | Code::NotFound
            | Code::AlreadyExists
            | Code::PermissionDenied
            | Code::FailedPrecondition
            | Code::OutOfRange
            | Code::Unimplemented
            | Code::Unauthenticated => KvError::Other(message.to_owned()),
            // With any other code, the call may or may not have taken effect.
            Code::Ok
            | Code::Cancelled
            | Code::Unknown
            | Code::Aborted
            | Code::Internal
            | Code::Unavailable
            | Code::DataLoss => KvError::Unavailable(format!("{endpoint}: {}", with_causes(status))),
        }
    }
}

/// Returns the status's message with its causes, because the innermost one, such as "connection refused", is
/// often the real reason.
fn with_causes(status: &Status) -> String {
    let mut message = status.message().to_owned();
    let mut source = std::error::Error::source(status);
    while let Some(error) = source {
        let cause = error.to_string();
        if !message.contains(&cause) {
            message = format!("{message}: {cause}");
        }
        source = error.source();
    }
    message
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn etcds_errors_get_their_meaning() {
        let cases = [
            (
                Code::OutOfRange,
                "etcdserver: mvcc: required revision has been compacted",
                KvError::Compacted(0),
            ),
            (
                Code::OutOfRange,
                "etcdserver: mvcc: required revision is a future revision",
                KvError::FutureRevision,
            ),
            (Code::NotFound, "etcdserver: requested lease not found", KvError::LeaseNotFound),
            (Code::InvalidArgument, "etcdserver: request is too large", KvError::TooLarge),
            (
                Code::ResourceExhausted,
                "grpc: received message larger than max (3145728 vs. 2097152)",
                KvError::TooLarge,
            ),
            (
                Code::ResourceExhausted,
                "etcdserver: mvcc: database space exceeded",
                KvError::Refused("etcdserver: mvcc: database space exceeded".into()),
            ),
            (Code::Unavailable, "etcdserver: request timed out", KvError::Timeout),
            (
                Code::Unavailable,
                "etcdserver: request timed out, possibly due to previous leader failure",
                KvError::Timeout,
            ),
            (Code::DeadlineExceeded, "context deadline exceeded", KvError::Timeout),
            (
                Code::Unavailable,
                "etcdserver: no leader",
                KvError::Unavailable("http://one: etcdserver: no leader".into()),
            ),
            (
                Code::Unknown,
                "h2 protocol error",
                KvError::Unavailable("http://one: h2 protocol error".into()),
            ),
            (
                Code::InvalidArgument,
                "etcdserver: duplicate key given in txn request",
                KvError::Other("etcdserver: duplicate key given in txn request".into()),
            ),
            (
                Code::PermissionDenied,
                "etcdserver: permission denied",
                KvError::Other("etcdserver: permission denied".into()),
            ),
        ];
        for (code, text, expected) in cases {
            let error = CallError::Status(Status::new(code, text));
            assert_eq!(error.to_kv_error("http://one"), expected, "{code:?} {text}");
            assert!(!error.not_sent(), "{text}");
        }
        assert_eq!(CallError::Deadline.to_kv_error("http://one"), KvError::Timeout);
    }

    #[test]
    fn only_a_failed_connection_was_certainly_not_sent() {
        let refused = std::io::Error::from(std::io::ErrorKind::ConnectionRefused);
        let error = CallError::Status(Status::from_error(Box::new(ConnectError(Box::new(refused)))));
        assert!(error.not_sent());
        assert_eq!(
            error.to_kv_error("http://one"),
            KvError::Unavailable("http://one: connection refused".into())
        );
        let broken = std::io::Error::from(std::io::ErrorKind::ConnectionReset);
        assert!(!CallError::Status(Status::from_error(Box::new(broken))).not_sent());
    }
}
