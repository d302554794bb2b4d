//! Shows what the plan has decided: in the Rotation objects, events and metrics.

pub(crate) mod events;
pub(crate) mod metrics;
pub(crate) mod mirror;
pub mod rotation_status;
