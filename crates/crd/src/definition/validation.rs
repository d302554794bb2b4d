//! Validates a new or updated CRD. The checks of its versions, conversion and approval are in the sibling modules.

use coffer_types::Value;
use coffer_types::names::is_dns1123_subdomain;
use coffer_types::validation::field::{FieldError, FieldErrors, Path};

use super::approval::check_approval;
use super::conversion::{ConversionRules, check_conversion};
use super::version_checks::{Previous, SharedByVersions, check_versions};
use super::{check_label, flag, versions};
use crate::names::is_established;

/// Checks that the name is `PLURAL.GROUP`. It is separate because upstream reports it among the name errors.
pub fn validate_name(definition: &Value) -> FieldErrors {
    let spec = definition.get("spec").unwrap_or(&Value::Null);
    let wanted = format!("{}.{}", spec.str_at(&["names", "plural"]), spec.str_at(&["group"]));
    let mut errors = FieldErrors::new();
    for field in ["generateName", "name"] {
        let found = definition.str_at(&["metadata", field]);
        if !found.is_empty() && found != wanted {
            let detail = "must be spec.names.plural+\".\"+spec.group";
            errors.push(FieldError::invalid(&Path::of(&["metadata", field]), found, detail));
        }
    }
    errors
}

/// Validates a new CRD.
pub fn validate(definition: &Value) -> FieldErrors {
    let mut errors = FieldErrors::new();
    let spec = definition.get("spec").unwrap_or(&Value::Null);
    check_spec(definition, spec, ConversionRules::NEW, &Previous::default(), &mut errors);
    check_status(definition, &mut errors);
    check_approval(definition, None, &mut errors);
    check_preserve(spec, &mut errors);
    errors
}

/// Validates an update of a CRD, including its immutable fields.
pub fn validate_update(new: &Value, old: &Value) -> FieldErrors {
    let mut errors = FieldErrors::new();
    let spec = new.get("spec").unwrap_or(&Value::Null);
    check_spec(new, spec, ConversionRules::of_update(old), &Previous::of(new, old), &mut errors);

    let always_immutable: [&[&str]; 2] = [&["spec", "group"], &["spec", "names", "plural"]];
    let immutable_once_established: &[&[&str]] =
        if is_established(old) { &[&["spec", "scope"], &["spec", "names", "kind"]] } else { &[] };
    for path in immutable_once_established.iter().chain(&always_immutable) {
        if new.str_at(path) != old.str_at(path) {
            errors.push(FieldError::invalid(&Path::of(path), new.str_at(path), "field is immutable"));
        }
    }

    check_status(new, &mut errors);
    check_approval(new, Some(old), &mut errors);
    if !old.get("spec").is_some_and(|spec| flag(spec, "preserveUnknownFields")) {
        check_preserve(spec, &mut errors);
    }
    errors
}

/// Checks a CRD's `spec`: its group, scope, versions, names and conversion. In an update, `rules` and `previous` relax
/// the checks according to the stored CRD.
fn check_spec(
    definition: &Value,
    spec: &Value,
    rules: ConversionRules,
    previous: &Previous<'_>,
    errors: &mut FieldErrors,
) {
    let path = Path::new("spec");
    check_group(spec.str_at(&["group"]), &path.child("group"), errors);
    match spec.str_at(&["scope"]) {
        "" => errors.push(FieldError::required(&path.child("scope"), "")),
        "Cluster" | "Namespaced" => {}
        other => {
            errors.push(FieldError::not_supported(&path.child("scope"), other, &["Cluster", "Namespaced"]));
        }
    }

    let versions = versions(definition);
    let schemas: Vec<_> = versions.iter().map(|version| version.at(&["schema", "openAPIV3Schema"])).collect();
    let versions_path = path.child("versions");
    for (index, _) in schemas.iter().enumerate().filter(|(_, schema)| schema.is_none_or(Value::is_null)) {
        let at = versions_path.index(index).child("schema").child("openAPIV3Schema");
        errors.push(FieldError::required(&at, ""));
    }
    // Fields that are identical in all versions are checked once, under the path `spec`, as upstream does.
    let shared = SharedByVersions::of(versions);
    check_versions(versions, &shared, previous, &versions_path, errors);

    for name in ["plural", "singular", "kind", "listKind"] {
        if spec.str_at(&["names", name]).is_empty() {
            errors.push(FieldError::required(&path.child("names").child(name), ""));
        }
    }
    check_names(spec.get("names").unwrap_or(&Value::Null), &path.child("names"), errors);
    shared.check(versions, previous, &path, errors);

    let conversion = spec.get("conversion").unwrap_or(&Value::Null);
    if flag(spec, "preserveUnknownFields")
        && !conversion.is_null()
        && conversion.str_at(&["strategy"]) != "None"
    {
        let at = path.child("conversion").child("strategy");
        let detail = "must be None if spec.preserveUnknownFields is true";
        errors.push(FieldError::invalid(&at, conversion.str_at(&["strategy"]), detail));
    }
    check_conversion(conversion, rules, &path.child("conversion"), errors);
}

fn check_group(group: &str, path: &Path, errors: &mut FieldErrors) {
    if group.is_empty() {
        errors.push(FieldError::required(path, ""));
        return;
    }
    let problems = is_dns1123_subdomain(group);
    if !problems.is_empty() {
        errors.push(FieldError::invalid(path, group, problems.join(",")));
    } else if !group.contains('.') {
        errors.push(FieldError::invalid(path, group, "should be a domain with at least one dot"));
    }
}

fn check_names(names: &Value, path: &Path, errors: &mut FieldErrors) {
    const MIXED: &str = "may have mixed case, but should otherwise match: ";
    for (name, message_prefix) in [("plural", ""), ("singular", ""), ("kind", MIXED), ("listKind", MIXED)] {
        let value = names.str_at(&[name]);
        if !value.is_empty() {
            check_label(value, message_prefix, &path.child(name), errors);
        }
    }

    let list = |name| names.get(name).and_then(Value::as_array).unwrap_or_default().iter().enumerate();
    for (index, name) in list("shortNames") {
        check_label(name.as_str().unwrap_or_default(), "", &path.child("shortNames").index(index), errors);
    }
    let kind = names.str_at(&["kind"]);
    let list_kind = names.str_at(&["listKind"]);
    if !kind.is_empty() && kind == list_kind {
        let detail = "kind and listKind may not be the same";
        errors.push(FieldError::invalid(&path.child("listKind"), list_kind, detail));
    }
    for (index, name) in list("categories") {
        check_label(name.as_str().unwrap_or_default(), "", &path.child("categories").index(index), errors);
    }
}

fn check_status(definition: &Value, errors: &mut FieldErrors) {
    let path = Path::new("status");
    if let Some(names) = definition.at(&["status", "acceptedNames"]) {
        check_names(names, &path.child("acceptedNames"), errors);
    }

    let at = path.child("storedVersions");
    let stored = definition.at(&["status", "storedVersions"]).cloned().unwrap_or_default();
    let Some(stored_versions) = stored.as_array().filter(|stored| !stored.is_empty()) else {
        errors.push(FieldError::invalid(&at, &stored, "must have at least one stored version"));
        return;
    };

    let names: Vec<_> = versions(definition).iter().map(|version| version.str_at(&["name"])).collect();
    for version in versions(definition).iter().filter(|version| flag(version, "storage")) {
        let name = version.str_at(&["name"]);
        if !stored_versions.iter().any(|stored| stored.as_str() == Some(name)) {
            errors.push(FieldError::invalid(&at, &stored, format!("must have the storage version {name}")));
        }
    }

    for (index, version) in stored_versions.iter().enumerate() {
        let version = version.as_str().unwrap_or_default();
        if !names.contains(&version) {
            let detail = format!(
                "missing from spec.versions; {version} was previously a storage version, and must remain in \
                 spec.versions until a storage migration ensures no data remains persisted in {version} and removes \
                 {version} from status.storedVersions"
            );
            errors.push(FieldError::invalid(&at.index(index), version, detail));
        }
    }
}

fn check_preserve(spec: &Value, errors: &mut FieldErrors) {
    if flag(spec, "preserveUnknownFields") {
        let detail = "cannot set to true, set x-kubernetes-preserve-unknown-fields to true in \
                      spec.versions[*].schema instead";
        errors.push(FieldError::invalid(&Path::of(&["spec", "preserveUnknownFields"]), true, detail));
    }
}
