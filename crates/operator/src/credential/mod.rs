//! The life of a credential that has to be revoked: a database login, an access key, a token or a lease.
//!
//! Start at `plan/mod.rs`, which has the states and the rules. Each part uses only those above it:
//!
//! | Part | Job |
//! |---|---|
//! | `holders` | The settings of the search for holders, which `coffer_trace::holders` does. |
//! | `ledger` | Reads and writes the records. |
//! | `plan` | Decides what is kept or revoked, and how far a rotation has come. It is pure. |
//! | `observe` | Gathers the facts about destinations, holders and servers. |
//! | `report` | Writes the Rotation objects, the events and the metrics. |
//! | `act` | Issues, renews, revokes, restarts and undoes. |
//!
//! Three drivers read the ledger, observe, call the plan and carry it out: `act::issue` in each refresh, `rotation` in
//! each reconcile of a rotating ExternalSecret, and `controller` with `held` and `ending` for each GeneratorState.
//! The controllers of other kinds import this module, and it imports none of them.
//!
//! These terms are used throughout:
//!
//! | Term | Meaning |
//! |---|---|
//! | owner | The ExternalSecret or PushSecret for which a credential was issued. |
//! | destination | Where the owner delivers it: its target, or its stores. |
//! | state | The GeneratorState that records one credential until it has ended. |
//! | generation | One set of values that a target has had. |
//! | companion | The Secret `OWNER.previous`, with the generations and the progress of a rotation. |
//! | holder | A pod, a copy or a store that may still have a replaced credential. |
//! | reader | Another ExternalSecret or PushSecret that may have read the credential from a destination. |
//! | survey | A login as the administrator that lists the credentials on a server. |
//! | leftover | A credential that a survey finds, and that has no state. |
//! | emergency | A rotation that revokes the leaked credentials without waiting for their holders. |

pub(crate) mod act;
pub(crate) mod controller;
mod ending;
mod held;
pub mod holders;
pub(crate) mod ledger;
pub(crate) mod observe;
pub(crate) mod plan;
pub(crate) mod report;
pub mod requests;
pub(crate) mod rotation;
pub(crate) mod settings;
