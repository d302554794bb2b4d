//! Replaces the object of a request with the result of mutating webhooks or policies.

use coffer_types::{Value, fields};

/// The start of upstream's warning about a mutation that has made `managedFields` invalid.
const INVALID_MANAGED_FIELDS: &str = ".metadata.managedFields was in an invalid state after admission; this could be caused by an outdated mutating admission controller; please fix your requests: ";

/// Replaces `object` with `mutated`. If the mutation broke `managedFields`, restores them and adds a warning.
pub(super) fn replace(object: &mut Value, mutated: Value, warnings: &mut Vec<String>) {
    const PATH: [&str; 2] = ["metadata", "managedFields"];
    let before = std::mem::replace(object, mutated);
    if before.at(&PATH) == object.at(&PATH) {
        return;
    }
    let Err(error) = fields::check(object) else { return };

    warnings.push(format!("{INVALID_MANAGED_FIELDS}{error}"));
    match before.at(&PATH) {
        Some(managers) => object.set(&PATH, managers.clone()),
        None => {
            object.remove(&PATH);
        }
    }
}
