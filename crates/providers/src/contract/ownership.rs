//! Where a push goes, what is already there, and the record that it was written.

use coffer_types::SecretBytes;
use serde::{Deserialize, Serialize};
use serde_json::Value as Json;

use super::{Push, PushRef, Result, config};

/// Everything in a PushSecret's entry that can decide where its value goes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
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
    /// This push without its source.
    pub fn destination(&self) -> Destination {
        Destination::new(self.remote.clone(), self.secret_key, self.metadata.cloned())
    }
}

/// The resolved location of a pushed value. It is stored in the cluster, so it contains no credential,
/// and a provider must not change how it spells one.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Address {
    /// The server and whatever separates names on it, such as an account, project, mount or namespace.
    pub backend: String,
    /// The remote secret, after prefixes and name conversions.
    pub object: String,
    /// The field that is written and deleted alone, or "" if a write replaces the whole secret.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub part: String,
    /// The account, for a backend on which only some stores name theirs. "" may be any account.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub account: String,
    /// A digest of settings that may or may not select another object. A deletion requires the same one,
    /// but another one does not prove that the object differs.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub fingerprint: String,
}

impl Address {
    /// An address from its three components.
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

/// What a store has at the address of a push.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Found {
    /// Nothing that a push would replace.
    Absent,
    /// A value with the provider's marker, such as `managed-by=external-secrets`.
    Marked {
        /// Whether it is the value that the push would write.
        equal: bool,
    },
    /// The value that the push would write, in a store that has no marker.
    Equal,
    /// Anything else: the marker is missing, or there is no marker and the value differs or cannot be read.
    Foreign,
    /// The store cannot show whether a value exists.
    Unknown,
}

impl Found {
    /// Classifies `stored` for a store that has no marker and keeps [`Push::bytes`] as it is.
    pub(crate) fn by_value(push: &Push<'_>, stored: Option<&[u8]>) -> Self {
        Self::by_encoding(push, stored, push.bytes())
    }

    /// Like [`Self::by_value`], for a store to which `push` would write `encoded`.
    pub(crate) fn by_encoding(push: &Push<'_>, stored: Option<&[u8]>, encoded: Result<SecretBytes>) -> Self {
        let Some(stored) = stored else { return Self::Absent };
        Self::present(push, encoded.is_ok_and(|value| value == SecretBytes::from(stored.to_vec())))
    }

    /// Classifies a value that exists as equal or foreign. A source that is gone or empty equals nothing.
    pub(crate) fn present(push: &Push<'_>, equal: bool) -> Self {
        if equal && !push.secret.data.is_empty() { Self::Equal } else { Self::Foreign }
    }

    /// Turns a classification by value into one for a store that has a marker.
    pub(crate) fn with_marker(self, marked: bool) -> Self {
        match self {
            Self::Absent | Self::Unknown => self,
            _ if marked => Self::Marked { equal: self == Self::Equal },
            _ => Self::Foreign,
        }
    }
}

/// Why a deletion left something in the store on purpose. Repeating the deletion would not change that.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Leftover {
    /// The provider requires its marker, and the secret lacks it. Nothing was changed.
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
    /// The value has moved or may return, and a deletion would destroy its earlier versions. Nothing was changed.
    #[error(
        "its earlier versions could not be restored, and its entry has moved or its source may return; if \
         nothing needs them, delete the secret by hand"
    )]
    Irrecoverable,
}

/// The record of a write, which a deletion requires.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Receipt {
    /// Where the value was written.
    pub address: Address,
    /// The entry that resolved to it.
    pub destination: Destination,
    /// Whether a value of the secret now goes to another address, which may be mistyped, or has a source that may
    /// return. The earlier versions have no successor, so the deletion must not destroy them.
    pub moved: bool,
}

impl Receipt {
    /// Rebuilds a receipt from its stored form.
    pub fn new(address: Address, destination: Destination) -> Self {
        Self { address, destination, moved: false }
    }

    /// Fails unless `current`, the address to which the entry resolves now, is the recorded one.
    pub(crate) fn confirm(&self, current: &Address) -> Result<()> {
        if *current != self.address {
            return Err(config(format!("the store now leads to {current}, not to {}", self.address)));
        }
        Ok(())
    }
}
