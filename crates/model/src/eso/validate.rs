//! ESO's admission rules for ExternalSecrets. Pure.

use std::collections::BTreeSet;

use serde_json::Value as Json;

use super::external_secret::{DataFrom, Manifest, SEVERAL_SOURCES, Spec};

/// Validates an ExternalSecret as ESO's admission webhook does.
///
/// # Errors
/// Every violation with ESO's message, one per line.
pub fn validate_external_secret(object: &Json) -> Result<(), String> {
    if object.is_null() {
        return Err("external secret cannot be nil during validation".to_owned());
    }
    let spec: Spec = super::decode(&object["spec"]).map_err(|error| error.to_string())?;
    spec.interval()?;

    let target = &spec.target;
    let mut errors: Vec<String> = Vec::new();
    errors.extend(policy_conflict(&target.deletion_policy, &target.creation_policy).map(str::to_owned));
    if spec.data.is_empty() && spec.data_from.is_empty() {
        errors.push("either data or dataFrom should be specified".to_owned());
    }
    errors.extend(target.manifest.as_deref().and_then(Manifest::violation).map(str::to_owned));
    if let Some(template) = &target.template {
        errors.extend(template.violations(target.manifest.is_none()));
    }
    errors.extend(spec.data_from.iter().flat_map(source_errors).map(str::to_owned));

    if matches!(target.deletion_policy.as_str(), "" | "Retain") {
        let mut seen = BTreeSet::new();
        let repeated = spec.data.iter().map(|entry| &entry.secret_key).filter(|key| !seen.insert(*key));
        errors.extend(repeated.map(|key| format!("duplicate secretKey found: {key}")));
    }

    if errors.is_empty() { Ok(()) } else { Err(errors.join("\n")) }
}

/// Returns the error message if a target's deletion policy and creation policy cannot be combined.
fn policy_conflict(deletion: &str, creation: &str) -> Option<&'static str> {
    match (deletion, creation) {
        ("Delete", "Merge" | "None" | "CreateOrMerge") => Some(
            "deletionPolicy=Delete must not be used when the controller doesn't own the secret. Please set creationPolicy=Owner",
        ),
        ("Merge", "None") => Some(
            "deletionPolicy=Merge must not be used with creationPolicy=None. There is no Secret to merge with",
        ),
        _ => None,
    }
}

/// Checks that a `dataFrom` entry names exactly one source.
fn source_errors(entry: &DataFrom) -> Vec<&'static str> {
    let source = entry.source_ref.as_ref();
    let mut errors = Vec::new();
    if 1 < entry.sources() {
        errors.push(SEVERAL_SOURCES);
    }
    if entry.sources() == 0 && source.is_none() {
        errors.push("either extract, find, or sourceRef must be set to dataFrom");
    }
    if source.is_some_and(|source| source.generator_ref.is_none() && source.store_ref.is_none()) {
        errors.push("generatorRef or storeRef must be set when using sourceRef in dataFrom");
    }
    errors
}
