//! ExternalSecret: from a store's values to a Secret.

mod anchor;
mod backfill;
pub(crate) mod controller;
pub(crate) mod delete;
mod early;
mod first_look;
pub(crate) mod generic;
mod idle;
mod ignored;
pub(crate) mod machine;
pub(crate) mod merged;
pub(crate) mod origin;
pub(crate) mod own_source;
mod pending;
pub(crate) mod placeholder;
pub(crate) mod provenance;
mod refresh;
mod release;
pub(crate) mod restored;
mod resume;
mod rotation;
mod standing;
pub(crate) mod status;
pub(crate) mod takeover;
pub(crate) mod target;
mod triggers;
mod write;
