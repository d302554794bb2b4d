//! What becomes of generated values when their ExternalSecret is deleted. Pure.
//!
//! A deletion can be half of an update, so the record keeps its passwords for seven days. Tokens are issued again.
//!
//! The operator's finalizer adds [`Deletion`] to the record. If somebody removes that finalizer first, a later
//! ExternalSecret gets a new password and a copy, provided that a running operator has seen the record without its
//! ExternalSecret and its target. Otherwise the record looks restored, and the old password is used.
//!
//! An ExternalSecret that already has a password keeps it when its `target.name` changes to the target of a deleted
//! one. One that is created before Kubernetes has collected its predecessor's Secret takes that Secret over, with its
//! password.
//!
//! The record is named after the target, so a hook cannot take its password to another `target.name`. While a change of
//! `target.name` is still failing, only the old object knows the former target, so a rename gives a new password.

use coffer_resolver::bookkeeping;
use coffer_resolver::spec::ExternalSecret;
use serde::{Deserialize, Serialize};

/// How an ExternalSecret with generated values was deleted, which decides whether a successor gets its passwords. The
/// default stands for a deletion that no operator has seen.
#[derive(Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Deletion {
    /// Whether the garbage collector takes the target. Otherwise a missing target was deleted to get new values.
    pub(crate) takes_target: bool,
    /// Whether a deployment tool deletes the ExternalSecret in order to update it, as it does a hook.
    pub(crate) is_hook: bool,
}

impl Deletion {
    /// Whether `successor` gets the passwords back after their target has gone.
    ///
    /// People delete and apply an ordinary ExternalSecret to get a new password, so the successor needs another name,
    /// unless a deployment tool recreates it. One that moves here from another target brings its own values.
    pub(super) fn passes_to(self, successor: &ExternalSecret, has_same_name: bool) -> bool {
        let is_update = !has_same_name || self.is_hook || bookkeeping::is_recreated(&successor.annotations);
        self.takes_target && is_update && successor.previous_target().is_none()
    }
}
