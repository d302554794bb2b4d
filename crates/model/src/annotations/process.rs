//! The Lease in which `coffer run` announces the versions of the Secrets that its command has.
//!
//! Each start of a command has a Lease of its own. It has no value and no digest of one.

use serde::{Deserialize, Serialize};

/// The name of both the label by which these Leases are found, and the annotation with a list of [`Held`] as JSON.
pub const HOLDS: &str = "coffer.dev/holds";

/// One use of a Secret by a command.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Held {
    /// The Secret's name.
    pub secret: String,
    /// The latest version of the Secret that is known to have the values which the command has.
    pub resource_version: String,
    /// The keys that the command gets, or none for all.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub keys: Vec<String>,
    /// Whether the values are in files that change while the command runs. Otherwise it keeps those of its start.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub follows: bool,
}
