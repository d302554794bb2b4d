//! Validation of admission webhook configurations, admission policies and their bindings.

use std::collections::BTreeSet;

use super::admission_rules::{self, match_resources, optional_enum, selectors};
use super::check::{list, number, one_of, required, selector, subdomain};
use super::{CLUSTER, Generation, KindRules, SPEC, Status};
use crate::Value;
use crate::meta::{Meta as _, split_api_version};
use crate::names;
use crate::validation::field::{FieldError, FieldErrors, Path};
use crate::validation::meta::invalid_each;
use crate::validation::webhook::{check_service, check_url};

const ADMISSION: KindRules = KindRules { group: "admissionregistration.k8s.io", ..CLUSTER };
const WEBHOOKS: Generation = Generation::Of(&[&["webhooks"]]);
const REVIEW_VERSIONS: [&str; 2] = ["v1", "v1beta1"];

const FAILURE_POLICIES: [&str; 2] = ["Fail", "Ignore"];
/// The suffix of the names that upstream reserves for configurations which it reads from files.
const STATIC_SUFFIX: &str = ".static.k8s.io";

pub(super) const KINDS: &[KindRules] = &[
    KindRules {
        kind: "ValidatingWebhookConfiguration",
        generation: WEBHOOKS,
        validate: |new, errors| validate_create(webhooks, new, errors),
        validate_update: |new, _, errors| webhooks(new, errors),
        ..ADMISSION
    },
    KindRules {
        kind: "MutatingWebhookConfiguration",
        generation: WEBHOOKS,
        validate: |new, errors| validate_create(webhooks, new, errors),
        validate_update: |new, _, errors| webhooks(new, errors),
        ..ADMISSION
    },
    KindRules {
        kind: "ValidatingAdmissionPolicy",
        generation: SPEC,
        validate: |new, errors| validate_create(policy, new, errors),
        validate_update: |new, _, errors| policy(new, errors),
        status: Status::Apart,
        validate_status: |new, _, errors| type_checking(new, errors),
        ..ADMISSION
    },
    KindRules {
        kind: "ValidatingAdmissionPolicyBinding",
        generation: SPEC,
        validate: |new, errors| validate_create(binding, new, errors),
        validate_update: |new, _, errors| binding(new, errors),
        ..ADMISSION
    },
    KindRules {
        kind: "MutatingAdmissionPolicy",
        generation: SPEC,
        validate: |new, errors| validate_create(policy, new, errors),
        validate_update: |new, _, errors| policy(new, errors),
        ..ADMISSION
    },
    KindRules {
        kind: "MutatingAdmissionPolicyBinding",
        generation: SPEC,
        validate: |new, errors| validate_create(binding, new, errors),
        validate_update: |new, _, errors| binding(new, errors),
        ..ADMISSION
    },
];

/// Validates a new object with `check`, and also rejects a reserved name.
fn validate_create(check: fn(&Value, &mut FieldErrors), object: &Value, errors: &mut FieldErrors) {
    check(object, errors);
    if object.name().ends_with(STATIC_SUFFIX) {
        let detail = format!(
            "names ending with \"{STATIC_SUFFIX}\" are reserved for static manifest-based configurations and cannot be managed via the API"
        );
        errors.push(FieldError::invalid(&Path::of(&["metadata", "name"]), object.name(), detail));
    }
}

/// Validates the `webhooks` of a MutatingWebhookConfiguration or a ValidatingWebhookConfiguration.
fn webhooks(object: &Value, errors: &mut FieldErrors) {
    let mut seen = BTreeSet::new();
    for (index, hook) in list(object, &["webhooks"]).iter().enumerate() {
        let path = Path::new("webhooks").index(index);
        let name = hook.str_at(&["name"]);
        webhook_name(name, &path.child("name"), errors);
        for (index, rule) in list(hook, &["rules"]).iter().enumerate() {
            admission_rules::rule(rule, &path.child("rules").index(index), errors);
        }
        optional_enum(hook, &path, "failurePolicy", &FAILURE_POLICIES, errors);
        optional_enum(hook, &path, "matchPolicy", &admission_rules::MATCH_POLICIES, errors);

        let effects = ["None", "NoneOnDryRun"];
        match hook.get("sideEffects").and_then(Value::as_str) {
            None => {
                let detail = format!("must specify one of {}", effects.join(", "));
                errors.push(FieldError::required(&path.child("sideEffects"), detail));
            }
            Some(value) if !effects.contains(&value) => {
                errors.push(FieldError::not_supported(&path.child("sideEffects"), value, &effects));
            }
            Some(_) => {}
        }

        if let Some(seconds) = number(hook, &["timeoutSeconds"])
            && !(1..=30).contains(&seconds)
        {
            let detail = "the timeout value must be between 1 and 30 seconds";
            errors.push(FieldError::invalid(&path.child("timeoutSeconds"), seconds, detail));
        }

        selectors(hook, &path, errors);
        optional_enum(hook, &path, "reinvocationPolicy", &["IfNeeded", "Never"], errors);
        client_config(hook, &path.child("clientConfig"), errors);
        review_versions(hook, &path.child("admissionReviewVersions"), errors);

        if !name.is_empty() && !seen.insert(name) {
            errors.push(FieldError::duplicate(&path.child("name"), name));
        }
    }
}

fn webhook_name(name: &str, path: &Path, errors: &mut FieldErrors) {
    if name.is_empty() {
        return errors.push(FieldError::required(path, ""));
    }
    let violations = names::is_dns1123_subdomain(name);
    if !violations.is_empty() {
        return errors.extend(invalid_each(violations, path, name));
    }
    if name.split('.').count() < 3 {
        let detail = "should be a domain with at least three segments separated by dots";
        errors.push(FieldError::invalid(path, name, detail));
    }
}

fn client_config(hook: &Value, path: &Path, errors: &mut FieldErrors) {
    let part = |name: &str| hook.get("clientConfig").and_then(|config| config.present(name));
    match (part("url").and_then(Value::as_str), part("service")) {
        (Some(url), None) => errors.extend(check_url(&path.child("url"), url)),
        (None, Some(service)) => errors.extend(check_service(&path.child("service"), service)),
        _ => {
            let detail = "exactly one of url or service is required";
            errors.push(FieldError::required(path, detail));
        }
    }
}

fn review_versions(hook: &Value, path: &Path, errors: &mut FieldErrors) {
    let versions = list(hook, &["admissionReviewVersions"]);
    if versions.is_empty() {
        let detail = format!("must specify one of {}", REVIEW_VERSIONS.join(", "));
        return errors.push(FieldError::required(path, detail));
    }
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let mut seen = BTreeSet::new();
    for (index, version) in versions.iter().enumerate() {
        let version = text(version);
        let path = path.index(index);
        if seen.insert(version.clone()) {
            errors.extend(invalid_each(names::is_dns1035_label(&version), &path, &version));
        } else {
            errors.push(FieldError::invalid(&path, &version, "duplicate version"));
        }
    }
    if !versions.iter().any(|version| REVIEW_VERSIONS.contains(&text(version).as_str())) {
        let detail = format!("must include at least one of {}", REVIEW_VERSIONS.join(", "));
        errors.push(FieldError::invalid(path, &Value::Array(versions.to_vec()), detail));
    }
}

fn in_spec<'v>(object: &'v Value, field: &str) -> (Option<&'v Value>, Path) {
    (object.get("spec").and_then(|spec| spec.present(field)), Path::of(&["spec", field]))
}

fn mutates(object: &Value) -> bool {
    object.kind().starts_with("Mutating")
}

/// Validates a policy's `failurePolicy`, `paramKind` and `matchConstraints`. Its expressions are not checked here.
fn policy(object: &Value, errors: &mut FieldErrors) {
    one_of(object, &["spec", "failurePolicy"], &FAILURE_POLICIES, errors);
    if let (Some(kind), path) = in_spec(object, "paramKind") {
        param_kind(kind, &path, errors);
    }
    let (constraints, path) = in_spec(object, "matchConstraints");
    let Some(constraints) = constraints else { return errors.push(FieldError::required(&path, "")) };
    match_resources(constraints, mutates(object), &path, errors);
    if list(constraints, &["resourceRules"]).is_empty() {
        errors.push(FieldError::required(&path.child("resourceRules"), ""));
    }
}

fn param_kind(param: &Value, path: &Path, errors: &mut FieldErrors) {
    let joined = |at: &Path, value: &str, prefix: &str, violations: Vec<String>| {
        (!violations.is_empty())
            .then(|| FieldError::invalid(at, value, format!("{prefix}{}", violations.join(","))))
    };
    let api_version = param.str_at(&["apiVersion"]);
    let at = path.child("apiVersion");
    if api_version.is_empty() {
        errors.push(FieldError::required(&at, ""));
    } else if 1 < api_version.matches('/').count() {
        let detail = format!("unexpected GroupVersion string: {api_version}");
        errors.push(FieldError::invalid(&at, api_version, detail));
    } else {
        let (group, version) = split_api_version(api_version);
        if !group.is_empty() {
            errors.extend(joined(&at, group, "", names::is_dns1123_subdomain(group)));
        }
        match version {
            "" => errors.push(FieldError::invalid(&at, api_version, "version must be specified")),
            _ => errors.extend(joined(&at, version, "", names::is_dns1035_label(version))),
        }
    }

    let at = path.child("kind");
    let prefix = "may have mixed case, but should otherwise match: ";
    match param.str_at(&["kind"]) {
        "" => errors.push(FieldError::required(&at, "")),
        kind => errors.extend(joined(&at, kind, prefix, names::is_dns1035_label(&kind.to_lowercase()))),
    }
}

fn type_checking(policy: &Value, errors: &mut FieldErrors) {
    const WARNINGS: [&str; 3] = ["status", "typeChecking", "expressionWarnings"];
    for (index, warning) in list(policy, &WARNINGS).iter().enumerate() {
        let missing = ["warning", "fieldRef"].into_iter().filter(|field| warning.str_at(&[field]).is_empty());
        let path = Path::of(&WARNINGS).index(index);
        errors.extend(missing.map(|field| FieldError::required(&path.child(field), "")));
    }
}

fn binding(object: &Value, errors: &mut FieldErrors) {
    const POLICY: [&str; 2] = ["spec", "policyName"];
    match object.str_at(&POLICY) {
        "" => required(object, &POLICY, errors),
        _ => subdomain(object, &POLICY, errors),
    }
    param_ref(object, errors);
    if let (Some(resources), path) = in_spec(object, "matchResources") {
        match_resources(resources, mutates(object), &path, errors);
    }
    if !mutates(object) {
        actions(object, errors);
    }
}

fn param_ref(binding: &Value, errors: &mut FieldErrors) {
    const EXCLUSIVE: &str = "name and selector are mutually exclusive";
    const NOT_FOUND: [&str; 3] = ["spec", "paramRef", "parameterNotFoundAction"];
    let (Some(reference), path) = in_spec(binding, "paramRef") else { return };
    let name = reference.str_at(&["name"]);
    let has_selector = reference.present("selector").is_some();
    let has_both = has_selector && !name.is_empty();

    errors.extend(invalid_each(names::is_path_segment(name), &path.child("name"), name));
    if has_both {
        errors.push(FieldError::forbidden(&path.child("name"), EXCLUSIVE));
    }
    selector(binding, &["spec", "paramRef", "selector"], errors);
    if has_both {
        errors.push(FieldError::forbidden(&path.child("selector"), EXCLUSIVE));
    }
    if name.is_empty() && !has_selector {
        errors.push(FieldError::required(&path, "one of name or selector must be specified"));
    }

    match binding.str_at(&NOT_FOUND) {
        "" => required(binding, &NOT_FOUND, errors),
        _ => one_of(binding, &NOT_FOUND, &["Deny", "Allow"], errors),
    }
}

fn actions(binding: &Value, errors: &mut FieldErrors) {
    const KNOWN: [&str; 3] = ["Audit", "Deny", "Warn"];
    let (actions, path) = in_spec(binding, "validationActions");
    let actions = actions.unwrap_or(&Value::Null);
    let mut seen = BTreeSet::new();
    for (index, action) in list(actions, &[]).iter().filter_map(Value::as_str).enumerate() {
        if !KNOWN.contains(&action) {
            errors.push(FieldError::not_supported(&path.index(index), action, &KNOWN));
        }
        if !seen.insert(action) {
            errors.push(FieldError::duplicate(&path.index(index), action));
        }
    }
    if seen.contains("Deny") && seen.contains("Warn") {
        let detail = "must not contain both Deny and Warn (repeating the same validation failure information in the API response and headers serves no purpose)";
        errors.push(FieldError::invalid(&path, actions, detail));
    }
    if seen.is_empty() {
        errors.push(FieldError::required(&path, ""));
    }
}
