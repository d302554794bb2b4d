//! What `coffer operator plan` reports about a PushSecret.

use coffer_providers::contract::Address;
use serde::Serialize;

/// What the operator would do at one address.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum Action {
    /// Nothing is there, and the value would be written.
    Create,
    /// The value there would be replaced.
    Overwrite,
    /// Nothing would be written, and that is not an error.
    Skip,
    /// The operator would hold the write, so the push would fail.
    Blocked,
    /// The value would be deleted.
    Delete,
    /// A recorded value would stay in the store.
    Leave,
    /// A read or a template failed, or the result depends on a generator.
    Unknown,
}

impl std::fmt::Display for Action {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str(match self {
            Self::Create => "create",
            Self::Overwrite => "overwrite",
            Self::Skip => "skip",
            Self::Blocked => "blocked",
            Self::Delete => "delete",
            Self::Leave => "leave",
            Self::Unknown => "unknown",
        })
    }
}

/// One effect of a push or a deletion.
#[derive(Debug, Clone, Serialize)]
pub struct Effect {
    /// What would happen.
    pub action: Action,
    /// The store as `KIND/NAME`, or "" if the effect concerns the whole PushSecret.
    pub store: String,
    /// The entry as `REMOTE_KEY` or `REMOTE_KEY/PROPERTY`, or "" if the effect concerns no single entry.
    pub entry: String,
    /// The resolved address, if it is known.
    pub address: Option<Address>,
    /// Why the operator would do this, or "".
    pub detail: String,
    /// Whether the operator may first copy the present value into one of its own Secrets.
    #[serde(skip)]
    pub(crate) may_copy: bool,
}

/// The result for one PushSecret.
#[derive(Debug, Clone, Serialize)]
pub struct PushEntry {
    /// Its namespace.
    pub namespace: String,
    /// Its name.
    pub name: String,
    /// What its next push would do, including the deletion of stale entries.
    pub push: Vec<Effect>,
    /// What deleting it now would do.
    pub deletion: Vec<Effect>,
}
