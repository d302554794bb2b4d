//! Finds the mistakes that would otherwise render another result without an error, or one that the operator would not.
//!
//! Required fields and validation rules are not checked, so that a manifest with only a template still renders.

use coffer_check::manifests::fields::{self, Mistake};
use coffer_check::manifests::input::Input;
use coffer_operator::validation::{Problem, Severity, check_names};
use coffer_template::yaml;
use serde_json::Value as Json;

use crate::exit::Failure;
use crate::print::say;

const GROUP: &str = "external-secrets.io";

/// Fails on the first error in the ExternalSecrets and PushSecrets of `input`, and prints the warnings before it.
pub(super) fn check_manifests(input: &Input) -> Result<(), Failure> {
    let text = input.text()?;
    let crds = coffer_operator::crd::all_serving_v1beta1();
    for (index, document) in input.parse()?.iter().enumerate() {
        for problem in problems(document, &crds) {
            let path = &problem.path;
            let position =
                (1..=path.len()).rev().find_map(|steps| yaml::position(text, index, &path[..steps]));
            let message =
                format!("{}: {problem}", position.unwrap_or_else(|| format!("document {}", index + 1)));
            if problem.severity == Severity::Error {
                return Err(input.invalid(message).into());
            }
            say(&format!("coffer: warning: {}: {message}", input.name));
        }
    }
    Ok(())
}

/// The problems of an ExternalSecret or PushSecret, of a list that holds one, or of a document that was meant to be one.
fn problems(document: &Json, crds: &[Json]) -> Vec<Problem> {
    if let Some(items) = document["items"].as_array().filter(|_| document["kind"].is_string()) {
        let of_item = |(index, item): (usize, _)| {
            problems(item, crds).into_iter().map(move |problem| problem.under(&["items", &index.to_string()]))
        };
        return items.iter().enumerate().flat_map(of_item).collect();
    }
    if let Some(Mistake { path, cause }) = first_mistake(document, crds) {
        let steps = Vec::from_iter(path.iter().map(String::as_str));
        return vec![Problem::error(&steps, format!("{}: {cause}", path.join(".")))];
    }
    if is_rendered(document) { check_names(document) } else { Vec::new() }
}

fn is_rendered(document: &Json) -> bool {
    matches!(document["kind"].as_str(), Some("ExternalSecret" | "PushSecret"))
}

/// Checks the kind, the fields and the `apiVersion` of `document` against the `crds`, and returns the first mistake.
fn first_mistake(document: &Json, crds: &[Json]) -> Option<Mistake> {
    let api_version = document["apiVersion"].as_str().unwrap_or_default();
    let (group, version) = api_version.split_once('/').unwrap_or_default();
    let Some(crd) = crds.iter().find(|crd| crd["spec"]["names"]["kind"] == document["kind"]) else {
        let of_group = crds.iter().filter(|crd| crd["spec"]["group"] == GROUP);
        let kinds = of_group.filter_map(|crd| crd["spec"]["names"]["kind"].as_str());
        return (group == GROUP).then(|| Mistake::unknown_value(document, "kind", kinds));
    };
    if !is_rendered(document) {
        return None;
    }

    let versions = || crd["spec"]["versions"].as_array().into_iter().flatten();
    let found = versions().find(|served| group == GROUP && served["name"] == version);
    // A misspelled `apiVersion` is an unknown field in any version.
    let schema = &found.or(versions().next())?["schema"]["openAPIV3Schema"];
    if let Some(mistake) = fields::check(document, schema).into_iter().next() {
        return Some(mistake);
    }
    let valid =
        Vec::from_iter(versions().filter_map(|served| Some(format!("{GROUP}/{}", served["name"].as_str()?))));
    found.is_none().then(|| Mistake::unknown_value(document, "apiVersion", valid.iter().map(String::as_str)))
}
