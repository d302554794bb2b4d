//! PushSecret: writes the values of a Secret or a generator to stores.
//!
//! A reconcile has three steps, and `coffer operator plan` prints the result of the first two:
//!
//! 1. `observe` reads the source, each address that the spec wants, and each address that only a receipt names.
//! 2. `decide` is pure. It says what to write, keep, hold, delete or leave.
//! 3. `act` keeps what a write displaces, writes, deletes, and updates the receipts.
//!
//! The receipts are in the status (`ledger`). A push may be repeated at any time, because generated values change
//! only with their `generation`. `docs/syncing/operator.md` states the invariants.
//!
//! These terms are used throughout:
//!
//! | Term | Meaning |
//! |---|---|
//! | entry | One source key, or the whole source, with the remote key and property that it is pushed to. |
//! | address | The remote secret, or property of one, to which a store leads an entry. |
//! | target | An address that the spec wants, with the value for it and what its store has. |
//! | receipt | What the status records about one address, such as who has written its value. |
//! | stale | Describes a receipt whose address the spec no longer wants. |
//! | intent | A receipt that is saved before a write, while the result is unknown. |
//! | way back | The backup of a value that a write displaces: a version in the store, or a copy in a Secret. |
//! | record | The Secret that keeps generated values for their delivery. |
//!
//! These are the smaller differences from ESO:
//!
//! - If a deleted source Secret returns, it is pushed at the next interval. ESO waits for an edit or a restart.
//! - With several selected Secrets and `deletionPolicy: Delete`, only entries that none of them produces are deleted.
//!   ESO can delete what it has just pushed.
//! - Without a usable store, nothing runs until one appears. ESO runs the generator anyway.
//! - A `dataTo` rewrite that produces a key over 4096 bytes reports `Errored`. ESO has no limit.
//! - The condition metrics stay current for a deleted PushSecret, where ESO's are stale.

mod accounts;
mod act;
pub(crate) mod controller;
mod decide;
mod deletion;
mod fingerprint;
mod follow;
mod import;
mod locks;
mod observe;
mod observed;
mod offline;
mod orphaning;
pub(crate) mod planned;
mod queue;
mod reconcile;
mod rehearse;
mod remote;
mod source;
mod status;
mod stores;
mod users;
mod values;

pub(crate) use self::values::subject;
pub use offline::{Rendered, render};
pub(crate) use rehearse::rehearse;
