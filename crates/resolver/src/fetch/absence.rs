//! Says which part of a reference a store does not have. ESO has one message for all of them.

use std::fmt;

use coffer_providers::contract::RemoteRef;

/// The part of a reference that was not found.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Missing {
    /// The store does not have the key.
    Key,
    /// The key was read, and lacks the property.
    Property,
    /// The provider reads the key and selects the property in one step.
    KeyOrProperty,
}

/// A reference that was not found. It is displayed with its remedy.
#[derive(Debug, Clone)]
pub(crate) struct Absence {
    pub(crate) reference: RemoteRef,
    pub(crate) missing: Missing,
}

impl fmt::Display for Absence {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let RemoteRef { remote, property } = &self.reference;
        let key = match remote.version.as_str() {
            "" => format!("key {:?}", remote.key),
            version => format!("key {:?} in version {version:?}", remote.key),
        };

        match self.missing {
            Missing::Property if !property.is_empty() => {
                write!(formatter, "{key} exists, but has no property {property:?}; check its spelling")
            }
            Missing::KeyOrProperty if !property.is_empty() => {
                write!(formatter, "the store has no {key} with the property {property:?}; check both names")
            }
            _ => write!(formatter, "the store has no {key}; check its spelling, or create it there"),
        }
    }
}
