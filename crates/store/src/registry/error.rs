//! Upstream's storage errors, and the one place where they become API errors.

use std::fmt;
use std::time::Duration;

use coffer_types::Status;
use coffer_types::status::{Cause, qualified};

use crate::kv::{KvError, Revision};

/// The maximum number of unreadable objects that a failed list names. The list stops at this many.
pub const MAX_UNREADABLE_NAMED: usize = 100;

/// The API group and plural name of a resource, as error messages name it.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct Resource {
    pub(crate) group: String,
    pub(crate) name: String,
}

/// What upstream calls a `StorageError`.
pub(crate) struct StorageError {
    pub(crate) code: StorageErrorCode,
    pub(crate) key: String,
    pub(crate) message: String,
}

/// Upstream's codes for the storage errors whose messages reach a client.
#[derive(Clone, Copy)]
pub(crate) enum StorageErrorCode {
    InvalidObject = 4,
    CorruptObject = 7,
}

impl fmt::Display for StorageError {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = match self.code {
            StorageErrorCode::InvalidObject => "invalid object",
            StorageErrorCode::CorruptObject => "corrupt object",
        };
        // Upstream never sets the resource version of these errors.
        write!(
            formatter,
            "StorageError: {text}, Code: {}, Key: {}, ResourceVersion: 0, AdditionalErrorMsg: {}",
            self.code as u8, self.key, self.message
        )
    }
}

/// The reason that a stored value cannot be read as an object. The messages contain no bytes of the value.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum ReadError {
    /// The value cannot be decrypted. The cause goes only to the log: otherwise, anyone who can write to etcd
    /// and query the server could use it as a padding oracle for values under aescbc.
    #[error("data from the storage is not transformable revision=0: the value cannot be decrypted")]
    Transform(String),
    /// The KMS plugin has not decrypted the value's data key. Its error goes only to the log.
    #[error("data from the storage is not transformable revision=0: the KMS plugin does not decrypt its key")]
    Kms(String),
    /// The value was decrypted, but is not an object of this resource.
    #[error("object not decodable revision={revision}: {why}")]
    Decode {
        /// Revision of the value.
        revision: Revision,
        /// The codec's error message.
        why: String,
    },
}

/// The advice that is appended to the error for an unreadable value.
const REMEDY: &str = "give the server the key that it was written under, or delete it unread with the \
                       delete option ignoreStoreReadErrorWithClusterBreakingPotential=true, for which the \
                       verb unsafe-delete-ignore-read-errors is needed";

/// The advice for a value that may be intact, and so must not be deleted.
const KMS_REMEDY: &str = "check that the KMS and its plugin work, with kubectl get --raw /readyz/kms-providers, \
                          and that the KMS has every version of its key";

impl ReadError {
    fn remedy(&self) -> &'static str {
        match self {
            Self::Kms(_) => KMS_REMEDY,
            Self::Transform(_) | Self::Decode { .. } => REMEDY,
        }
    }

    /// The API error for a GET of an object that cannot be read. `key` is relative to the etcd prefix.
    pub(crate) fn on_get(&self, key: &str) -> Status {
        Status::internal(format!("{}; {}", corrupt(key, self), self.remedy())).with_internal(self.cause())
    }

    /// The API error for an update or deletion of an object that cannot be read.
    pub(crate) fn on_write(&self) -> Status {
        let message = format!("{self}; {}", self.remedy());
        let status = match self {
            Self::Transform(_) | Self::Kms(_) => Status::internal(message),
            Self::Decode { .. } => Status::plain(message),
        };
        status.with_internal(self.cause())
    }

    /// The full cause, which is for the log and not for clients.
    pub(crate) fn cause(&self) -> String {
        match self {
            Self::Transform(why) | Self::Kms(why) => why.clone(),
            Self::Decode { .. } => self.to_string(),
        }
    }

    /// The error that ends a watch when an unreadable object is added or modified.
    pub(crate) fn on_watch(&self) -> Status {
        Status::internal(self)
    }

    /// The error that ends a watch when an unreadable object is deleted.
    pub(crate) fn on_watch_of_deletion(&self) -> Status {
        match self {
            Self::Transform(_) | Self::Kms(_) => Status::new(
                500,
                "StorageReadError",
                format!("saw a DELETED event, but object data is corrupt - {self}"),
            ),
            Self::Decode { .. } => Status::internal(self),
        }
    }
}

/// Collects the objects that a list could not read, so that its error names all of them and not only the
/// first.
#[derive(Default)]
pub(crate) struct UnreadableList {
    found: Vec<(String, ReadError)>,
}

impl UnreadableList {
    /// Records an unreadable object by its full key. Returns whether the limit is reached, so that the list
    /// should stop.
    pub(crate) fn push(&mut self, key: String, error: ReadError) -> bool {
        self.found.push((key, error));
        MAX_UNREADABLE_NAMED <= self.found.len()
    }

    /// Returns the list's error if any object was unreadable.
    pub(crate) fn finish(self, resource: &Resource) -> Result<(), Status> {
        let Some((first_key, first)) = self.found.first() else { return Ok(()) };

        let resource_name = qualified(&resource.group, &resource.name);
        let cause = first.cause();
        let first = corrupt(first_key, first);
        let mut message = format!("failed to read one or more {resource_name} from the storage: {first}");
        if 1 < self.found.len() {
            message.push_str(&format!(" (and {} more)", self.found.len() - 1));
        }

        let mut status =
            Status::new(500, "StorageReadError", message).about(&resource.group, &resource.name, "list");
        status = status.with_internal(cause);
        for (key, error) in &self.found {
            status = status.with_cause("UnexpectedServerResponse", corrupt(key, error).to_string(), key);
        }
        if MAX_UNREADABLE_NAMED <= self.found.len() {
            status = status.with_cause("FieldValueTooMany", "too many errors, the list is truncated", "");
        }
        Err(status)
    }
}

fn corrupt(key: &str, error: &ReadError) -> StorageError {
    StorageError { code: StorageErrorCode::CorruptObject, key: key.to_owned(), message: error.to_string() }
}

impl Resource {
    /// The 404 for an object that does not exist.
    pub(crate) fn not_found(&self, name: &str) -> Status {
        Status::not_found(&self.group, &self.name, name)
    }

    /// The 409 for the creation of an object that exists.
    pub(crate) fn already_exists(&self, name: &str) -> Status {
        Status::already_exists(&self.group, &self.name, name)
    }

    /// A 409 with upstream's storage error, which shows the full key.
    pub(crate) fn invalid_object(&self, name: &str, key: &impl fmt::Display, message: String) -> Status {
        let error = StorageError { code: StorageErrorCode::InvalidObject, key: key.to_string(), message };
        Status::conflict(&self.group, &self.name, name, error)
    }
}

/// Converts an engine's error for which the operation has no more specific status.
pub(crate) fn from_kv(error: KvError) -> Status {
    match error {
        KvError::Compacted(_)
        | KvError::FutureRevision
        | KvError::LeaseNotFound
        | KvError::TooLarge
        | KvError::Refused(_)
        | KvError::Unavailable(_)
        | KvError::Timeout
        | KvError::Other(_) => Status::plain(error.to_string()),
    }
}

/// The 504 for a client that has seen a revision that this server has not reached.
pub(crate) fn too_large_resource_version(requested: Revision, current: Revision, retry_after: i32) -> Status {
    let message = format!("Timeout: Too large resource version: {requested}, current: {current}");
    Status::new(504, "Timeout", message)
        .with_cause("ResourceVersionTooLarge", "Too large resource version", "")
        .retry_after(retry_after)
}

/// Whether `status` is the 504 for a request at a revision that this server has not reached.
pub(crate) fn is_too_large_resource_version(status: &Status) -> bool {
    status.code == 504
        && status.details.as_ref().is_some_and(|details| {
            details.causes.iter().any(|Cause { reason, .. }| reason == "ResourceVersionTooLarge")
        })
}

/// The 410 for a list at a compacted revision.
pub(crate) fn list_expired() -> Status {
    Status::expired("The resourceVersion for the provided list is too old.")
}

/// The 410 for a later page of a list whose revision has been compacted. `token` continues the list at the
/// current revision.
pub(crate) fn continue_expired(token: Option<String>) -> Status {
    let advice = "The provided continue parameter is too old to display a consistent list result. You can \
                 start a new list without the continue parameter";
    let Some(token) = token else { return Status::expired(format!("{advice}.")) };

    let mut status = Status::expired(format!(
        "{advice}, or use the continue token in this response to retrieve the remainder of the results. \
         Continuing with the provided token results in an inconsistent list - objects that were created, \
         modified, or deleted between the time the first chunk was returned and now may show up in the list."
    ));
    status.continue_token = token;
    status
}

/// The 410 for a watch whose start is no longer in the history.
pub(crate) fn watch_too_old(requested: Revision, oldest: Revision) -> Status {
    Status::expired(format!("too old resource version: {requested} ({oldest})"))
}

/// The 429 for a request to a cache that has not been ready for `down_for`.
pub(crate) fn not_ready(down_for: Duration, last_error: Option<&str>) -> Status {
    let mut message = "storage is (re)initializing".to_owned();
    if let Some(error) = last_error {
        message.push_str(": ");
        message.push_str(error);
    }
    Status::new(429, "TooManyRequests", message).retry_after(retry_after_unready(down_for))
}

/// The `retryAfterSeconds` for an unready cache. As upstream, it grows exponentially with the downtime, from
/// 1 to 30.
#[allow(clippy::cast_possible_truncation, reason = "clamped to 1..=30 before")]
fn retry_after_unready(down_for: Duration) -> i32 {
    (0.06 * down_for.as_secs_f64()).exp().clamp(1.0, 30.0) as i32
}

#[cfg(test)]
mod tests {
    use super::*;

    // The cases of upstream's TestCalculateRetryAfterForUnreadyCache.
    #[test]
    fn retry_after_grows_with_the_downtime() {
        for (seconds, expected) in
            [(0, 1), (1, 1), (10, 1), (20, 3), (30, 6), (40, 11), (50, 20), (60, 30), (180, 30)]
        {
            assert_eq!(retry_after_unready(Duration::from_secs(seconds)), expected, "{seconds} s");
        }
    }

    // This follows upstream's TestAggregatedStorageErrorMessage.
    #[test]
    fn a_list_names_what_it_could_not_read() {
        let resource = Resource { group: String::new(), name: "secrets".to_owned() };
        let mut list = UnreadableList::default();
        for name in ["a", "b"] {
            let error = ReadError::Transform("no matching key".to_owned());
            assert!(!list.push(format!("/registry/secrets/ns/{name}"), error));
        }

        let status = list.finish(&resource).expect_err("unreadable");
        assert_eq!((status.code, &*status.reason), (500, "StorageReadError"));
        assert_eq!(
            status.message,
            "failed to read one or more secrets from the storage: StorageError: corrupt object, Code: 7, \
             Key: /registry/secrets/ns/a, ResourceVersion: 0, AdditionalErrorMsg: data from the storage is \
             not transformable revision=0: the value cannot be decrypted (and 1 more)"
        );
        assert_eq!(status.internal.as_deref(), Some("no matching key"));
        let details = status.details.expect("details");
        assert_eq!(details.causes.len(), 2);
        assert_eq!(details.causes[1].field, "/registry/secrets/ns/b");
    }

    #[test]
    fn a_list_gives_up_after_a_hundred() {
        let resource = Resource { group: "apps".to_owned(), name: "deployments".to_owned() };
        let mut list = UnreadableList::default();
        for index in 0..MAX_UNREADABLE_NAMED {
            let error = ReadError::Decode { revision: 7, why: "no object".to_owned() };
            assert_eq!(list.push(format!("/k{index}"), error), index + 1 == MAX_UNREADABLE_NAMED);
        }

        let status = list.finish(&resource).expect_err("unreadable");
        let causes = &status.details.as_ref().expect("details").causes;
        assert_eq!(causes.len(), MAX_UNREADABLE_NAMED + 1);
        assert_eq!(causes[MAX_UNREADABLE_NAMED].message, "too many errors, the list is truncated");
        assert!(status.message.starts_with("failed to read one or more deployments.apps from the storage: "));
    }
}
