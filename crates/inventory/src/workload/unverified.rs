//! The workloads that a restart has marked, because their new pods may have a predecessor from a node's cache. Pure.

use std::collections::BTreeSet;

use coffer_model::json::string;

use crate::input::Input;
use crate::object::Object;

/// The workload annotation that lists the unverified inputs, separated by commas.
pub const ANNOTATION: &str = "coffer.dev/unverified";

/// The Secrets and ConfigMaps of which a workload's pods may have earlier values from a node's cache, according to its
/// [`ANNOTATION`].
pub fn inputs(workload: &Object) -> BTreeSet<Input> {
    read(&workload.metadata.annotations)
}

/// Parses [`ANNOTATION`] in a workload's `annotations`, and skips invalid entries.
pub fn read(annotations: &serde_json::Value) -> BTreeSet<Input> {
    string(&annotations[ANNOTATION]).split(',').filter_map(|it| it.to_owned().try_into().ok()).collect()
}
