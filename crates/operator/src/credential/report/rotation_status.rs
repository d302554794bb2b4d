//! The Rotation objects, which show each companion's record. Nothing in the operator reads them.

use coffer_model::rotation_status::{GROUP, VERSION};
use coffer_runtime::api::Resource;

pub use crate::credential::plan::status::{of, unrevocable_sources};

/// The resource of the Rotation objects. Each has the name of its ExternalSecret.
pub const ROTATIONS: Resource = Resource::namespaced(GROUP, VERSION, "rotations", "Rotation");
