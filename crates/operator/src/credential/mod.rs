//! The life of a credential that has to be revoked: a database login, an access key, a token or a lease.
//!
//! Start at `plan/mod.rs`, which has the states and the rules. Each part uses only those above it:
//!
//! | Part | Job |
//! |---|---|
//! | `holders` | The interface through which pods are restarted and searched. |
//! | `ledger` | Reads and writes the records. |
//! | `plan` | Decides what is kept or revoked, and how far a rotation has come. It is pure. |
//! | `observe` | Gathers the facts about destinations, holders and servers. |
//! | `report` | Writes the Rotation objects, the events and the metrics. |
//! | `act` | Issues, renews, revokes, restarts and undoes. |
//!
//! Three drivers read the ledger, observe, call the plan and carry it out: `act::issue` in each refresh, `rotation` in
//! each reconcile of a rotating ExternalSecret, and `controller` with `ending` for each GeneratorState.
//! The controllers of other kinds import this module, and it imports none of them.

pub(crate) mod act;
pub(crate) mod controller;
mod ending;
pub mod holders;
pub(crate) mod ledger;
pub(crate) mod observe;
pub(crate) mod plan;
pub(crate) mod report;
pub mod requests;
pub(crate) mod rotation;
pub(crate) mod settings;
