//! Defaulting and validation of the CustomResourceDefinition object itself.
//!
//! Apart from the name, `metadata` is left to the validation that all objects share.

mod approval;
mod conversion;
mod ineffective;
mod validation;
mod version_checks;

use coffer_types::names::is_dns1035_label;
use coffer_types::validation::field::{FieldError, FieldErrors, Path};
use coffer_types::{Map, Value};

pub use self::ineffective::warnings;
pub use self::validation::{validate, validate_name, validate_update};

/// The finalizer that keeps a CRD until its custom resources are deleted.
pub const FINALIZER: &str = "customresourcecleanup.apiextensions.k8s.io";

/// Defaults the singular name, list kind, conversion strategy, webhook port and stored versions of a CRD.
pub fn apply_defaults(definition: &mut Value) {
    let kind = definition.str_at(&["spec", "names", "kind"]).to_owned();
    let names = definition.object_at_mut(&["spec", "names"]);
    let is_absent =
        |names: &Map, name: &str| names.get(name).and_then(Value::as_str).is_none_or(str::is_empty);
    if is_absent(names, "singular") && !kind.is_empty() {
        names.insert("singular".to_owned(), kind.to_lowercase().into());
    }
    if is_absent(names, "listKind") && !kind.is_empty() {
        names.insert("listKind".to_owned(), format!("{kind}List").into());
    }

    let spec = definition.object_at_mut(&["spec"]);
    let conversion = spec.entry("conversion".to_owned()).or_default();
    if conversion.is_null() {
        *conversion = Value::from([("strategy", "None")]);
    }

    let service = &["spec", "conversion", "webhook", "clientConfig", "service"];
    if definition
        .at(service)
        .is_some_and(|service| service.as_object().is_some() && service.get("port").is_none())
    {
        definition.set(&["spec", "conversion", "webhook", "clientConfig", "service", "port"], 443);
    }

    let stored_versions = definition.at(&["status", "storedVersions"]).and_then(Value::as_array);
    if stored_versions.is_none_or(<[Value]>::is_empty)
        && let Some(storage) = storage_version(definition).map(str::to_owned)
    {
        definition.set(&["status", "storedVersions"], Value::Array(vec![storage.into()]));
    }
}

/// Prepares a new CRD: sets generation 1, and replaces the client's status with the stored version.
pub fn prepare_create(definition: &mut Value) {
    definition.remove(&["status"]);
    definition.set(&["metadata", "generation"], 1);
    apply_defaults(definition);
}

/// Prepares an updated CRD: keeps the old status, adds a new storage version to `storedVersions`, and
/// increments the generation if the spec changed.
pub fn prepare_update(new: &mut Value, old: &Value) {
    match old.get("status") {
        Some(status) => new.set(&["status"], status.clone()),
        None => drop(new.remove(&["status"])),
    }
    apply_defaults(new);

    if let Some(storage) = storage_version(new).map(str::to_owned) {
        let status = new.object_at_mut(&["status"]);
        if let Some(stored) = status.get_mut("storedVersions").and_then(Value::as_array_mut)
            && !stored.iter().any(|version| version.as_str() == Some(&storage))
        {
            stored.push(storage.into());
        }
    }

    let generation = old.at(&["metadata", "generation"]).and_then(Value::as_i64).unwrap_or(0);
    let changed = new.get("spec") != old.get("spec");
    new.set(&["metadata", "generation"], generation.saturating_add(i64::from(changed)));
}

/// The version that objects are stored in.
pub fn storage_version(definition: &Value) -> Option<&str> {
    let storage = versions(definition).iter().find(|version| flag(version, "storage"))?;
    Some(storage.str_at(&["name"]))
}

/// Returns `spec.versions`, or an empty slice if the field is missing.
pub fn versions(definition: &Value) -> &[Value] {
    definition.at(&["spec", "versions"]).and_then(Value::as_array).unwrap_or_default()
}

fn flag(value: &Value, name: &str) -> bool {
    value.get(name).and_then(Value::as_bool).unwrap_or(false)
}

/// Checks that `name` is a DNS label. With a `message_prefix`, as for a kind, the name may have mixed case, and the
/// error starts with that prefix.
fn check_label(name: &str, message_prefix: &str, path: &Path, errors: &mut FieldErrors) {
    let lowered = if message_prefix.is_empty() { name.to_owned() } else { name.to_lowercase() };
    let problems = is_dns1035_label(&lowered);
    if !problems.is_empty() {
        errors.push(FieldError::invalid(path, name, format!("{message_prefix}{}", problems.join(","))));
    }
}
