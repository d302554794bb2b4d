//! Validation of the rules by which webhooks, policies and bindings select requests.
//!
//! A mistyped rule matches nothing, and so lets through what it was meant to stop. Every invalid rule is therefore
//! rejected.

use std::collections::BTreeSet;

use crate::validation::field::{FieldError, FieldErrors, Path};
use crate::validation::meta::{invalid_each, label_selector};
use crate::{Value, names};

pub(super) const MATCH_POLICIES: [&str; 2] = ["Equivalent", "Exact"];
const OPERATIONS: [&str; 5] = ["*", "CONNECT", "CREATE", "DELETE", "UPDATE"];
/// The operations that a mutating policy may match. A deletion has no object to mutate.
const MUTATED_OPERATIONS: [&str; 4] = ["*", "CONNECT", "CREATE", "UPDATE"];

/// Validates a policy's `matchConstraints` or a binding's `matchResources`.
pub(super) fn match_resources(parent: &Value, mutates: bool, path: &Path, errors: &mut FieldErrors) {
    optional_enum(parent, path, "matchPolicy", &MATCH_POLICIES, errors);
    selectors(parent, path, errors);
    for field in ["resourceRules", "excludeResourceRules"] {
        for (index, one) in parent.items_at(&[field]).iter().enumerate() {
            rule(one, &path.child(field).index(index), errors);
        }
    }
    if mutates {
        let at = path.child("resourceRules").child("operations");
        let operations = parent.items_at(&["resourceRules"]).iter().flat_map(|one| texts(one, "operations"));
        let wrong = operations.filter(|operation| !MUTATED_OPERATIONS.contains(operation));
        errors.extend(wrong.map(|operation| FieldError::not_supported(&at, operation, &MUTATED_OPERATIONS)));
    }
}

/// Validates one rule: its names, operations, groups, versions, resources and scope.
pub(super) fn rule(rule: &Value, path: &Path, errors: &mut FieldErrors) {
    let mut seen = BTreeSet::new();
    for (index, name) in texts(rule, "resourceNames").enumerate() {
        let at = path.child("resourceNames").index(index);
        errors.extend(invalid_each(names::is_path_segment(name), &at, name));
        if !seen.insert(name) {
            errors.push(FieldError::duplicate(&at, name));
        }
    }

    wildcard_list(rule, path, "operations", "operations", errors);
    for (index, wrong) in texts(rule, "operations").enumerate().filter(|(_, one)| !OPERATIONS.contains(one)) {
        errors.push(FieldError::not_supported(&path.child("operations").index(index), wrong, &OPERATIONS));
    }

    wildcard_list(rule, path, "apiGroups", "API groups", errors);
    wildcard_list(rule, path, "apiVersions", "API versions", errors);
    for (index, _) in texts(rule, "apiVersions").enumerate().filter(|(_, version)| version.is_empty()) {
        errors.push(FieldError::required(&path.child("apiVersions").index(index), ""));
    }

    resources(rule, &path.child("resources"), errors);
    optional_enum(rule, path, "scope", &["*", "Cluster", "Namespaced"], errors);
}

/// Validates the `namespaceSelector` and `objectSelector` of `parent`.
pub(super) fn selectors(parent: &Value, path: &Path, errors: &mut FieldErrors) {
    for field in ["namespaceSelector", "objectSelector"] {
        if let Some(selector) = parent.present(field) {
            errors.extend(label_selector(selector, &path.child(field)));
        }
    }
}

/// Checks that `field`, if it is set, has one of the `allowed` values.
pub(super) fn optional_enum(
    parent: &Value,
    path: &Path,
    field: &str,
    allowed: &[&str],
    errors: &mut FieldErrors,
) {
    if let Some(value) = parent.get(field).and_then(Value::as_str)
        && !allowed.contains(&value)
    {
        errors.push(FieldError::not_supported(&path.child(field), value, allowed));
    }
}

fn texts<'v>(parent: &'v Value, field: &str) -> impl DoubleEndedIterator<Item = &'v str> + use<'v> {
    parent.items_at(&[field]).iter().filter_map(Value::as_str)
}

/// Checks that the list `field` is not empty, and has no other item if it has `*`. `called` names its items in the
/// message.
fn wildcard_list(rule: &Value, path: &Path, field: &str, called: &str, errors: &mut FieldErrors) {
    match (rule.get(field), texts(rule, field).count()) {
        (_, 0) => errors.push(FieldError::required(&path.child(field), "")),
        (Some(all), 2..) if texts(rule, field).any(|text| text == "*") => {
            let detail = format!("if '*' is present, must not specify other {called}");
            errors.push(FieldError::invalid(&path.child(field), all, detail));
        }
        _ => {}
    }
}

fn resources(rule: &Value, path: &Path, errors: &mut FieldErrors) {
    let count = texts(rule, "resources").count();
    let Some(all) = rule.get("resources").filter(|_| 0 < count) else {
        return errors.push(FieldError::required(path, ""));
    };
    let mut seen = BTreeSet::new();
    for (index, text) in texts(rule, "resources").enumerate() {
        if text.is_empty() {
            errors.push(FieldError::required(&path.index(index), ""));
        }
        let wider = text.split_once('/').map(|(whole, part)| [format!("{whole}/*"), format!("*/{part}")]);
        for wider in wider.iter().flatten().filter(|wider| seen.contains(wider.as_str())) {
            let detail = format!("if '{wider}' is present, must not specify {text}");
            errors.push(FieldError::invalid(&path.index(index), text, detail));
        }
        seen.insert(text);
    }

    if 1 < count && seen.contains("*/*") {
        errors.push(FieldError::invalid(path, all, "if '*/*' is present, must not specify other resources"));
    }
    // Upstream checks only the last resource without a subresource, so existing clusters may have `[pods, *]`.
    let last = texts(rule, "resources").rfind(|text| !text.is_empty() && !text.contains('/'));
    if seen.contains("*") && last != Some("*") {
        let detail = "if '*' is present, must not specify other resources without subresources";
        errors.push(FieldError::invalid(path, all, detail));
    }
}
