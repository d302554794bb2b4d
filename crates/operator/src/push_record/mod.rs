//! A PushSecret as it is stored: its spec, and the receipts in its status. Its controller is `push_secret`.
//!
//! The parents and the credentials read these too, so they lie below the controllers.

pub(crate) mod address;
pub(crate) mod entries;
pub(crate) mod error;
pub(crate) mod generation;
pub(crate) mod guards;
pub(crate) mod ledger;
pub(crate) mod listing;
pub(crate) mod object;
