//! ExternalSecret: from a store's values to a Secret.
//!
//! `reconcile` makes one pass. If `due` says so, `refresh` takes four steps:
//!
//! 1. `observe` reads the target and its generated values.
//! 2. `produce` reads the stores, issues what is not kept, and renders the template.
//! 3. `decide` turns both into actions or a `refusal`. It is pure, and `loss` has its rules.
//! 4. `act` copies what is displaced, stores what is generated, and writes the target.
//!
//! Before the last step, `check` tries the credentials that it would replace. `recheck` tries the current ones.
//! `report` then writes the status. `operator plan` takes the first three steps.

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
