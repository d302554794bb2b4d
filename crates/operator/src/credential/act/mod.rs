//! Changes things outside the operator: issues, renews and revokes credentials, restarts their holders, and undoes.

mod added_keys;
mod after_delivery;
pub(crate) mod copies;
pub(crate) mod follow;
mod hand_made;
pub(crate) mod in_place;
pub(crate) mod issue;
pub(crate) mod lease;
pub(crate) mod notes;
mod predecessor;
pub(crate) mod restart;
pub(crate) mod revoke;
pub(crate) mod searches;
mod sessions;
pub(crate) mod undo;
pub(crate) mod upkeep;
