//! How what webhooks or policies have made takes the place of the object.

use coffer_types::{Value, fields};

/// What upstream warns of when a patch has spoiled who owns which field.
const SPOILED: &str = ".metadata.managedFields was in an invalid state after admission; this could be caused by an outdated mutating admission controller; please fix your requests: ";

/// Replaces `object`. Entries of managers that cannot be read any more are those from before.
pub(super) fn replace(object: &mut Value, mutated: Value, warnings: &mut Vec<String>) {
    const PATH: [&str; 2] = ["metadata", "managedFields"];
    let before = std::mem::replace(object, mutated);
    if before.at(&PATH) == object.at(&PATH) {
        return;
    }
    let Err(error) = fields::check(object) else { return };
    warnings.push(format!("{SPOILED}{error}"));
    match before.at(&PATH) {
        Some(managers) => object.set(&PATH, managers.clone()),
        None => {
            object.remove(&PATH);
        }
    }
}
