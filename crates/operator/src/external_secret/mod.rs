//! The ExternalSecret controller, which syncs values from stores and generators into a target Secret.
//!
//! `reconcile` makes one pass over an ExternalSecret. If `due` finds that a refresh is due, `refresh` takes four
//! steps:
//!
//! 1. `observe` reads the target and its generated values.
//! 2. `produce` reads the stores, runs the generators whose values are not kept, and renders the template.
//! 3. `decide` turns both results into actions or a `refusal`. It is pure, and `loss` has its rules.
//! 4. `act` backs up the values that would be lost, records the generated ones, and writes the target.
//!
//! Before the last step, `check` logs in with the new credentials. `recheck` does so periodically with the current
//! ones. `report` then writes the status. `operator plan` takes only the first three steps.

mod act;
mod check;
mod consumers;
pub(crate) mod controller;
pub(crate) mod decide;
mod deletion;
mod due;
mod end;
mod first_look;
pub(crate) mod generic;
mod idle;
mod ignored;
mod in_place;
mod indexes;
mod loss;
pub(crate) mod machine;
mod marks;
mod metadata;
pub(crate) mod observe;
mod pending;
pub(crate) mod produce;
mod recheck;
mod reconcile;
mod refresh;
pub(crate) mod refusal;
mod release;
mod report;
pub(crate) mod restored;
mod rotation_request;
mod standing;
pub(crate) mod status;
pub(crate) mod target;
mod triggers;
mod unverified;
