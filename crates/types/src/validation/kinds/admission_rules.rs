//! The rules by which webhooks, policies and bindings say which requests they are about.
//!
//! A rule with a slip in it matches nothing, and what it was to keep out gets in: so each is refused.

use std::collections::BTreeSet;

use crate::validation::field::{FieldError, FieldErrors, Path};
use crate::validation::meta::{invalid_each, label_selector};
use crate::{Value, names};

pub(super) const MATCH_POLICIES: [&str; 2] = ["Equivalent", "Exact"];
const OPERATIONS: [&str; 5] = ["*", "CONNECT", "CREATE", "DELETE", "UPDATE"];
/// A deletion has no object to change.
const MUTATED_OPERATIONS: [&str; 4] = ["*", "CONNECT", "CREATE", "UPDATE"];

/// `matchConstraints` of a policy or `matchResources` of a binding.
pub(super) fn match_resources(of: &Value, mutates: bool, path: &Path, errors: &mut FieldErrors) {
    word(of, path, "matchPolicy", &MATCH_POLICIES, errors);
    selectors(of, path, errors);
    for field in ["resourceRules", "excludeResourceRules"] {
        for (index, one) in of.items_at(&[field]).iter().enumerate() {
            rule(one, &path.child(field).index(index), errors);
        }
    }
    if mutates {
        let at = path.child("resourceRules").child("operations");
        let operations = of.items_at(&["resourceRules"]).iter().flat_map(|one| texts(one, "operations"));
        let wrong = operations.filter(|operation| !MUTATED_OPERATIONS.contains(operation));
        errors.extend(wrong.map(|operation| FieldError::not_supported(&at, operation, &MUTATED_OPERATIONS)));
    }
}

/// One rule.
pub(super) fn rule(rule: &Value, path: &Path, errors: &mut FieldErrors) {
    let mut seen = BTreeSet::new();
    for (index, name) in texts(rule, "resourceNames").enumerate() {
        let at = path.child("resourceNames").index(index);
        errors.extend(invalid_each(names::is_path_segment(name), &at, name));
        if !seen.insert(name) {
            errors.push(FieldError::duplicate(&at, name));
        }
    }
    some_or_all(rule, path, "operations", "operations", errors);
    for (index, wrong) in texts(rule, "operations").enumerate().filter(|(_, one)| !OPERATIONS.contains(one)) {
        errors.push(FieldError::not_supported(&path.child("operations").index(index), wrong, &OPERATIONS));
    }
    some_or_all(rule, path, "apiGroups", "API groups", errors);
    some_or_all(rule, path, "apiVersions", "API versions", errors);
    for (index, _) in texts(rule, "apiVersions").enumerate().filter(|(_, version)| version.is_empty()) {
        errors.push(FieldError::required(&path.child("apiVersions").index(index), ""));
    }
    resources(rule, &path.child("resources"), errors);
    word(rule, path, "scope", &["*", "Cluster", "Namespaced"], errors);
}

/// The selectors of namespaces and objects.
pub(super) fn selectors(of: &Value, path: &Path, errors: &mut FieldErrors) {
    for field in ["namespaceSelector", "objectSelector"] {
        if let Some(selector) = of.present(field) {
            errors.extend(label_selector(selector, &path.child(field)));
        }
    }
}

/// A field that is set is one of some words.
pub(super) fn word(of: &Value, path: &Path, field: &str, allowed: &[&str], errors: &mut FieldErrors) {
    let wrong = of.get(field).and_then(Value::as_str).filter(|word| !allowed.contains(word));
    errors.extend(wrong.map(|word| FieldError::not_supported(&path.child(field), word, allowed)));
}

fn texts<'v>(of: &'v Value, field: &str) -> impl DoubleEndedIterator<Item = &'v str> + use<'v> {
    of.items_at(&[field]).iter().filter_map(Value::as_str)
}

/// A list is not empty, and `*` stands alone in it.
fn some_or_all(rule: &Value, path: &Path, field: &str, called: &str, errors: &mut FieldErrors) {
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
    // Upstream looks at the last one only, and so `[pods, *]` is found in clusters.
    let last = texts(rule, "resources").rfind(|text| !text.is_empty() && !text.contains('/'));
    if seen.contains("*") && last != Some("*") {
        let detail = "if '*' is present, must not specify other resources without subresources";
        errors.push(FieldError::invalid(path, all, detail));
    }
}
