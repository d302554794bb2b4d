//! Where a push goes, what is already there, and the record that it was written.

use coffer_types::SecretBytes;
use serde::{Deserialize, Serialize};
use serde_json::Value as Json;

use super::{Push, PushRef, Result, config};

/// Everything in a PushSecret's entry that can decide where its value goes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Destination {
    /// The remote key and property.
    pub remote: PushRef,
    /// The key of the source, or "" for the whole Secret.
    pub secret_key: String,
    /// The entry's provider-specific `metadata`.
    pub metadata: Option<Json>,
}

impl Destination {
    /// The destination of an entry.
    pub fn new(remote: PushRef, secret_key: impl Into<String>, metadata: Option<Json>) -> Self {
        Self { remote, secret_key: secret_key.into(), metadata }
    }
}

impl Push<'_> {
    /// Returns the parts of this push that decide where its value goes.
    pub fn destination(&self) -> Destination {
        Destination::new(self.remote.clone(), self.secret_key, self.metadata.cloned())
    }
}

/// The resolved location of a pushed value. It is stored in the cluster, so it contains no credential,
/// and a provider must not change how it spells one.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Address {
    /// The server and whatever separates names on it, such as an account, project, mount or namespace.
    pub backend: String,
    /// The remote secret, after prefixes and name conversions.
    pub object: String,
    /// The field that is written and deleted alone, or "" if a write replaces the whole secret.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub part: String,
    /// The cloud account that has the secret, for a service where only some stores name theirs. "" may be any account.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub account: String,
    /// A digest of store settings that may or may not select another remote secret. A deletion requires the digest of
    /// the write, but a different one does not prove that the secret differs.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub fingerprint: String,
}

impl Address {
    /// Creates the address of a pushed value from the server, the remote secret, and the field in it or "".
    pub fn new(backend: impl Into<String>, object: impl Into<String>, part: impl Into<String>) -> Self {
        Self { backend: backend.into(), object: object.into(), part: part.into(), ..Self::default() }
    }

    /// Whether deleting the value at one of the two addresses could remove some of the value at the other.
    pub fn overlaps(&self, other: &Self) -> bool {
        let may_match = |one: &str, other: &str| one.is_empty() || other.is_empty() || one == other;
        (&self.backend, &self.object) == (&other.backend, &other.object)
            && may_match(&self.part, &other.part)
            && may_match(&self.account, &other.account)
    }
}

impl std::fmt::Display for Address {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self.part.as_str() {
            "" => write!(formatter, "{} at {}", self.object, self.backend)?,
            part => write!(formatter, "{} (property {part}) at {}", self.object, self.backend)?,
        }
        for (name, value) in [("account", &self.account), ("fingerprint", &self.fingerprint)] {
            if !value.is_empty() {
                write!(formatter, " {name}={value}")?;
            }
        }
        Ok(())
    }
}

/// What a store already has where a PushSecret is about to write, which shows whether the push would replace somebody
/// else's value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Found {
    /// Nothing that a push would replace.
    Absent,
    /// Nothing that a push would replace, but the secret around the property lacks the marker that a write needs.
    AbsentInUnmarked,
    /// A value with the provider's marker, such as `managed-by=external-secrets`.
    Marked {
        /// Whether it is the value that the push would write.
        equal: bool,
    },
    /// The value that the push would write, in a store that has no marker.
    Equal,
    /// A value that may be somebody else's: it lacks the store's marker, or the store has no markers and the value
    /// differs or cannot be read.
    Foreign,
    /// The store cannot show whether a value exists.
    Unknown,
}

impl Found {
    /// Classifies the `stored` value at a push's address as absent, equal or somebody else's. It is for a store that
    /// does not tag pushed secrets, and keeps their bytes unchanged.
    pub(crate) fn by_value(push: &Push<'_>, stored: Option<&[u8]>) -> Self {
        Self::by_encoding(push, stored, push.bytes())
    }

    /// Classifies the `stored` value at a push's address as absent, equal or somebody else's, for a store to which
    /// `push` would write `encoded`.
    pub(crate) fn by_encoding(push: &Push<'_>, stored: Option<&[u8]>, encoded: Result<SecretBytes>) -> Self {
        let Some(stored) = stored else { return Self::Absent };
        Self::present(push, encoded.is_ok_and(|value| value == SecretBytes::from(stored.to_vec())))
    }

    /// Classifies an existing remote value as the one that `push` would write, or as somebody else's. A source Secret
    /// that is gone or empty equals nothing.
    pub(crate) fn present(push: &Push<'_>, equal: bool) -> Self {
        if equal && !push.secret.data.is_empty() { Self::Equal } else { Self::Foreign }
    }

    /// Refines a comparison of values for a store that tags pushed secrets. An existing secret that is not `marked`
    /// with the tag counts as somebody else's, even if its value is equal.
    pub(crate) fn with_marker(self, marked: bool) -> Self {
        match self {
            Self::Absent | Self::AbsentInUnmarked | Self::Unknown => self,
            _ if marked => Self::Marked { equal: self == Self::Equal },
            _ => Self::Foreign,
        }
    }
}

/// Why a deletion left something in the store on purpose. Repeating the deletion would not change that.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Leftover {
    /// The remote secret lacks the tag of pushed secrets, without which this provider deletes nothing.
    #[error("it lacks the marker managed-by=external-secrets; delete it by hand if nothing needs it")]
    Unmarked,
    /// The Akeyless item lacks the tag of those that a push created. Nothing was changed.
    #[error("its item lacks the tag k8s-external-secrets; delete the value by hand if nothing needs it")]
    Untagged,
    /// Something else manages the Kubernetes Secret. Nothing was changed.
    #[error(
        "an ExternalSecret or another controller manages that Secret; delete it by hand if nothing needs it"
    )]
    Controlled,
    /// The newest version is deleted and can be restored, and the earlier ones remain.
    #[error(
        "its versions may hold keys of another writer, so only the newest is deleted, and can be restored; \
         delete the secret's metadata by hand to destroy them all"
    )]
    History,
    /// The PushSecret's entry now leads elsewhere or its source may return, and a deletion would destroy the remote
    /// secret's earlier versions. Nothing was changed.
    #[error(
        "its earlier versions could not be restored, and its entry has moved or its source may return; if \
         nothing needs them, delete the secret by hand"
    )]
    Irrecoverable,
}

/// A PushSecret's record that it wrote a remote value. Only a value with such a record is deleted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Receipt {
    /// Where the value was written.
    pub address: Address,
    /// The remote key, property and metadata of the PushSecret's entry that wrote the value.
    pub destination: Destination,
    /// Whether the value is deleted only because its entry now leads to another address, which may be mistyped, or
    /// lacks a source that may return. The deletion must then not destroy the remote secret's earlier versions.
    pub moved: bool,
}

impl Receipt {
    /// Rebuilds a receipt from its stored form.
    pub fn new(address: Address, destination: Destination) -> Self {
        Self { address, destination, moved: false }
    }

    /// Checks before a deletion that the PushSecret's entry still leads to where it wrote. `current` is the address
    /// that it resolves to now.
    pub(crate) fn confirm(&self, current: &Address) -> Result<()> {
        if *current != self.address {
            return Err(config(format!("the store now leads to {current}, not to {}", self.address)));
        }
        Ok(())
    }
}
