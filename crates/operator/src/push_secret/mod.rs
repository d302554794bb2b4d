//! PushSecret: writes the values of a Secret or a generator to stores.
//!
//! A reconcile has three steps, and `coffer operator plan` prints the result of the first two:
//!
//! 1. `observe` reads the source, each address that the spec wants, and each address that only a receipt names.
//! 2. `decide` is pure. It says what to write, keep, hold, delete or leave.
//! 3. `act` keeps what a write displaces, writes, deletes, and updates the receipts.
//!
//! The receipts are in the status (`ledger`). A push may be repeated at any time, because generated values change
//! only with their `generation`. `docs/syncing/push-secrets.md` states the invariants.

mod accounts;
mod act;
pub(crate) mod controller;
mod decide;
mod deletion;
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
