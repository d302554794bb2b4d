//! Renders Coffer's chart with Helm.

use std::process::Command;

use coffer_types::codec::{json, yaml};
use serde_json::Value;

use super::{Output, program, run};
use crate::pages;

/// The chart's path from the repository's root.
pub const CHART: &str = "deploy/charts/coffer";

/// Runs Helm in the repository's root.
pub fn helm(line: &str) -> Output {
    run(Command::new(program("helm")).args(line.split_whitespace()).current_dir(pages::path("")))
}

/// Runs `helm template` on the chart. The CRDs are omitted unless `flags` enable them.
pub fn template(flags: &str) -> Output {
    helm(&format!("template coffer {CHART} --namespace=coffer --set=installCRDs=false {flags}"))
}

/// Returns the standard output of a program, which must have succeeded.
pub fn succeeds(output: Output) -> String {
    assert_eq!(output.code, 0, "{}{}", output.stdout, output.stderr);
    output.stdout
}

/// Parses a stream of YAML documents.
pub fn documents(text: &str) -> Vec<Value> {
    let parsed = yaml::documents(text.as_bytes()).map(|document| {
        let mut text = Vec::new();
        json::encode_untyped(&document.expect("YAML").object, &mut text);
        serde_json::from_slice(&text).expect("JSON")
    });
    parsed.collect()
}

/// Returns the objects of [`template`].
pub fn render(flags: &str) -> Vec<Value> {
    documents(&succeeds(template(flags)))
}

/// Returns the object with this kind and name, which must exist.
pub fn find<'a>(objects: &'a [Value], kind: &str, name: &str) -> &'a Value {
    let found = objects.iter().find(|object| object["kind"] == kind && object["metadata"]["name"] == name);
    found.unwrap_or_else(|| panic!("there is no {kind} {name}"))
}

/// Returns the items of a list that may be absent.
pub fn items(list: &Value) -> &[Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}

/// Returns the arguments of a workload's first container.
pub fn arguments(workload: &Value) -> Vec<&str> {
    items(&workload["spec"]["template"]["spec"]["containers"][0]["args"])
        .iter()
        .filter_map(Value::as_str)
        .collect()
}
