//! What a rotation records about the credential that its Secret had before Coffer issued one.

use std::fmt;

use serde::{Deserialize, Serialize};

/// A hand-made credential that the Secret has had, and that no server is known to reject.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct HandMade {
    /// What the last login with it has shown.
    pub validity: Validity,
    /// Whether an emergency rotation has named it.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_reported: bool,
}

/// What is known about a [`HandMade`] credential.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Validity {
    /// No login has tested it.
    #[default]
    Untested,
    /// It logs in, and only a person can end it.
    Works,
    /// It logs in, and an emergency rotation ends it.
    Endable,
}

impl fmt::Display for HandMade {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self.validity {
            Validity::Untested => "the Secret's hand-made credential, which may still work",
            Validity::Works | Validity::Endable => "the Secret's hand-made password, which still works",
        })
    }
}
