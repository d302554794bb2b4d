//! What the suite needs to know about a store.

use coffer_providers::contract::{Find, PushRef, RemoteRef};
use serde_json::Value as Json;

use crate::world::{push_ref, remote_ref};

/// Selects checks of the suite.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Feature {
    /// Reads values.
    Read,
    /// Reports a missing secret as `NotFound`. Without this, it must be another error.
    Absent,
    /// Stores empty values.
    Empty,
    /// Stores bytes that are not UTF-8.
    Binary,
    /// Finds by name. The suite seeds 12 matches, so give a mock smaller pages.
    Find,
    /// Pushes values.
    Push,
    /// Implements `exists`.
    Exists,
    /// Deletes pushed values.
    Delete,
    /// Removes what a receipt records, although the checks of [`Feature::Delete`] do not fit.
    Retract,
    /// Has no marker and cannot read a pushed value, which is therefore `Foreign`.
    Opaque,
    /// Neither overwrites nor deletes a secret that it did not create.
    Ownership,
    /// Logs in again after [`Subject::expire_tokens`].
    Login,
    /// The protocol defines every 404 as absent and every 2xx to a write as success, whatever the body.
    StatusOnly,
    /// The protocol forbids repeating a request, so a throttled read fails at once.
    NoRetry,
    /// A login takes seconds, so the checks share one, and each request gets one of the faults in turn.
    SlowLogin,
    /// Has no server and no credentials.
    InMemory,
}

/// A provider and the server that it is tested against. Names consist of lower-case letters and digits.
pub(crate) trait Subject {
    /// The key in `spec.provider`.
    fn key(&self) -> &'static str;

    fn features(&self) -> &'static [Feature];

    /// A spec whose references have no namespace. Create the Secrets with `World::secret`.
    fn spec(&self) -> Json;

    /// Creates or replaces a value without using the provider.
    fn seed(&self, name: &str, value: &[u8]);

    /// Reads a value without using the provider. Required if the store can push.
    fn stored(&self, name: &str) -> Option<Vec<u8>> {
        panic!("cannot inspect {name}")
    }

    /// The reference that reads exactly the seeded value.
    fn reference(&self, name: &str) -> RemoteRef {
        remote_ref(name, "")
    }

    /// What a read returns for a seeded value.
    fn as_read(&self, value: &[u8]) -> Vec<u8> {
        value.to_vec()
    }

    /// The destination that writes the value that [`Subject::reference`] reads.
    fn destination(&self, name: &str) -> PushRef {
        let reference = self.reference(name);
        push_ref(&reference.remote.key, &reference.property)
    }

    /// The metadata that a push to [`Subject::destination`] needs.
    fn metadata(&self, _name: &str) -> Option<Json> {
        None
    }

    /// Creates what a push to `name` needs, for a store that cannot create secrets.
    fn prepare_push(&self, _name: &str) {}

    /// The search for the names that contain `part`.
    fn find(&self, part: &str) -> Find {
        Find { name: Some(part.to_owned()), ..Find::default() }
    }

    /// Makes the server reject the tokens issued so far. Required with [`Feature::Login`].
    fn expire_tokens(&self) {
        panic!("cannot expire tokens")
    }
}
