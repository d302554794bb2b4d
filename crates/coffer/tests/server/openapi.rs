//! Compares the OpenAPI documents and the output of `kubectl explain` with kube-apiserver's.
//!
//! Coffer does not serve upstream's descriptions of built-in kinds. Everything else is compared.

use std::collections::BTreeMap;
use std::path::Path;

use coffer_sim::peers::{Kubectl, until};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use crate::upstream::both;

/// A CRD that uses many features of schemas.
const DEFINITION: &str = r#"
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: gadgets.parts.example.com}
spec:
  group: parts.example.com
  scope: Namespaced
  names: {plural: gadgets, kind: Gadget}
  versions:
  - name: v1
    served: true
    storage: true
    subresources: {status: {}, scale: {specReplicasPath: .spec.size, statusReplicasPath: .status.size}}
    selectableFields: [{jsonPath: .spec.size}]
    schema:
      openAPIV3Schema:
        type: object
        description: A gadget.
        required: [spec]
        properties:
          spec:
            type: object
            description: What is wanted.
            properties:
              size: {type: integer, format: int32, minimum: 1, default: 3, description: How large.}
              port: {x-kubernetes-int-or-string: true, description: A port.}
              maker: {type: string, nullable: true, default: somebody}
              glue: {type: object, properties: {a: {type: string}, b: {type: string}}, oneOf: [{required: [a]}, {required: [b]}]}
              template: {type: object, x-kubernetes-embedded-resource: true, x-kubernetes-preserve-unknown-fields: true}
              holder: {type: object, x-kubernetes-embedded-resource: true, properties: {kind: {type: string, enum: [Box]}}}
              loose:
                type: array
                items: {type: object, x-kubernetes-preserve-unknown-fields: true, properties: {x: {type: string}}}
              marks: {type: object, additionalProperties: {type: integer, nullable: true}}
              limits:
                type: object
                required: [lowest]
                properties:
                  lowest: {type: number, nullable: true}
                  name: {type: string, maxLength: 5, minLength: 1, pattern: "^a"}
                  all: {type: array, maxItems: 3, minItems: 1, items: {type: number, maximum: 1.5, exclusiveMaximum: true, multipleOf: 0.5}}
              parts:
                type: array
                description: What it is made of.
                x-kubernetes-list-type: map
                x-kubernetes-list-map-keys: [name]
                items:
                  type: object
                  required: [name]
                  properties: {name: {type: string}, color: {type: string, enum: [red, blue]}}
          status: {type: object, x-kubernetes-preserve-unknown-fields: true}
"#;

/// The known differences in both OpenAPI versions, each as a part of its path in the document and the reason.
const DIFFERENCES: &[(&str, &str)] = &[
    ("/api/v1/namespaces/{name} delete responses", "the answer is the namespace, and ours says so"),
    (" x-kubernetes-unions", "no client reads it"),
    ("PersistentVolumeClaimStatus properties allocatedResourceStatuses x-kubernetes-map-type", GRANULAR),
    ("PersistentVolumeSpec properties claimRef x-kubernetes-map-type", GRANULAR),
    ("PodDisruptionBudgetSpec properties selector x-kubernetes-patch-strategy", "the default is not told"),
    ("EndpointSlice properties addressType enum", CONSTANTS),
    ("HTTPIngressPath properties pathType enum", CONSTANTS),
    ("DeviceSubRequest properties allocationMode enum", CONSTANTS),
    ("ExactDeviceRequest properties allocationMode enum", CONSTANTS),
];
const GRANULAR: &str = "the default of maps is not told";
const CONSTANTS: &str = "the constants are not found in the sources yet";

/// The known differences that occur only in OpenAPI v3.
const DIFFERENCES_OF_VERSION_3: &[(&str, &str)] = &[
    ("AzureDiskVolumeSource properties cachingMode", "the marker names a constant"),
    ("AzureDiskVolumeSource properties kind", "the marker names a constant"),
];

/// The fields that every custom resource has. Their descriptions are upstream's, so they are not compared.
const OWN_FIELDS: &[&str] = &["apiVersion", "kind", "metadata", "items"];

/// A parameter of an alpha feature that Coffer does not have.
const NOT_SERVED: &str = "shardSelector";

/// The output format with which `kubectl explain` reads the OpenAPI v2 document.
const VERSION_2: &str = "plaintext-openapiv2";

/// The kinds on which `kubectl explain --recursive` is compared.
const EXPLAINED: &[&str] = &[
    "secret",
    "configmap",
    "serviceaccount",
    "namespace",
    "node",
    "pod",
    "event",
    "lease",
    "clusterrole",
    "rolebinding",
    "customresourcedefinition.spec.names",
    "gadget",
];

#[test]
fn openapi_documents_are_those_of_kube_apiserver() {
    let (theirs, ours) = both("openapi", published);
    let mut failures = version_3_differences(&theirs.version_3, &ours.version_3);
    failures.extend(version_2_differences(&theirs.version_2, &ours.version_2));
    for (command, found) in &ours.explained {
        let expected = &theirs.explained[command];
        let line = expected.lines().zip(found.lines()).find(|(one, other)| one != other);
        if expected != found {
            failures.push(format!("{command}: {line:?}"));
        }
    }
    assert!(failures.is_empty(), "{} differences\n{}", failures.len(), failures.join("\n"));
}

/// A server's documents, normalized by [`plain`], and the fields that `kubectl explain` lists.
#[derive(Serialize, Deserialize)]
struct Published {
    version_2: Value,
    /// The paths and schemas of each group version.
    version_3: BTreeMap<String, Map<String, Value>>,
    explained: BTreeMap<String, String>,
}

fn published(kubeconfig: &Path) -> Published {
    let kubectl = Kubectl::new(kubeconfig);
    kubectl.apply(DEFINITION);
    kubectl.ok(&["wait", "--for=condition=Established", "--timeout=180s", "crd/gadgets.parts.example.com"]);
    let with_gadgets = |path, pointer| {
        until(path, || Some(raw(&kubectl, path)).filter(|found| found.pointer(pointer).is_some()))
    };

    let mut version_2 = with_gadgets("/openapi/v2", "/definitions/com.example.parts.v1.Gadget");
    for part in ["paths", "definitions"] {
        version_2[part] = normalized(&dereferenced(&version_2[part], &version_2)).collect();
    }
    version_2["parameters"].take();

    let index = with_gadgets("/openapi/v3", "/paths/apis~1parts.example.com~1v1");
    let version_3 = index["paths"].as_object().expect("paths").keys().map(|path| {
        let document = raw(&kubectl, &format!("/openapi/v3/{path}"));
        let members = normalized(&document["paths"]).chain(normalized(&document["components"]["schemas"]));
        (path.clone(), members.collect())
    });

    let explained = EXPLAINED
        .iter()
        .flat_map(|kind| ["plaintext", VERSION_2].map(|output| explain(&kubectl, kind, output)));
    Published { version_2, version_3: version_3.collect(), explained: explained.collect() }
}

/// Normalizes each member of a map of paths or schemas. It skips the operator's kinds, which kube-apiserver lacks.
fn normalized(members: &Value) -> impl Iterator<Item = (String, Value)> {
    let is_operators = |name: &str| name.contains("external") || name.contains("coffer");
    let members = members.as_object().into_iter().flatten().filter(move |(name, _)| !is_operators(name));
    members.map(|(name, value)| (name.clone(), plain(value, name.starts_with("com.example."))))
}

/// Lists the unexpected differences in the OpenAPI v3 documents that both servers have.
fn version_3_differences(
    theirs: &BTreeMap<String, Map<String, Value>>,
    ours: &BTreeMap<String, Map<String, Value>>,
) -> Vec<String> {
    let mut found_all = Vec::new();
    for (path, found) in ours {
        let Some(expected) = theirs.get(path) else { continue };
        assert!(found.keys().any(|name| name.starts_with('/')), "{path}");
        for (name, value) in found {
            compare(&format!("{path} {name}"), expected.get(name), Some(value), &mut found_all);
        }
    }
    unexpected(found_all, DIFFERENCES_OF_VERSION_3)
}

/// Lists the unexpected differences in the OpenAPI v2 document.
fn version_2_differences(expected: &Value, found: &Value) -> Vec<String> {
    let mut all = Vec::new();
    for part in ["swagger", "info", "security", "securityDefinitions"] {
        compare(part, expected.get(part), found.get(part), &mut all);
    }
    for part in ["paths", "definitions"] {
        let members = found[part].as_object().expect("an object");
        assert!(50 < members.len(), "{part}: {}", members.len());
        for (name, value) in members {
            compare(name, expected[part].get(name), Some(value), &mut all);
        }
    }
    unexpected(all, &[])
}

/// Replaces each reference to a shared parameter with that parameter of `document`.
fn dereferenced(value: &Value, document: &Value) -> Value {
    match value {
        Value::Object(members) => {
            let shared = members.get("$ref").and_then(Value::as_str);
            if let Some(name) = shared.and_then(|text| text.strip_prefix("#/parameters/")) {
                return document["parameters"][name].clone();
            }
            members.iter().map(|(key, value)| (key.clone(), dereferenced(value, document))).collect()
        }
        Value::Array(items) => items.iter().map(|item| dereferenced(item, document)).collect(),
        other => other.clone(),
    }
}

/// Lists the `found` differences that are neither in `DIFFERENCES` nor in `own`, and the known ones that did not occur.
fn unexpected(found: Vec<(String, String)>, own: &[(&str, &str)]) -> Vec<String> {
    let known: Vec<&(&str, &str)> = DIFFERENCES.iter().chain(own).collect();
    let mut used = vec![false; known.len()];
    let mut failures = Vec::new();
    for (title, text) in found {
        let words: Vec<&str> = title.split(' ').collect();
        let prose = match &words[..] {
            [.., "properties", field, "description"] => OWN_FIELDS.contains(field),
            [.., name, "description"] => name.ends_with("List"),
            _ => false,
        };
        // Upstream lists the groups that it has registered so far, which varies between starts.
        let unsteady = title.contains("meta.v1.DeleteOptions x-kubernetes-group-version-kind");
        if unsteady || (prose && title.contains("com.example.")) {
            continue;
        }
        match known.iter().position(|(words, _)| title.contains(words)) {
            Some(index) => used[index] = true,
            None => failures.push(format!("{title}{text}")),
        }
    }
    let idle = known.iter().zip(used).filter(|(_, used)| !used);
    failures.extend(idle.map(|((words, _), _)| format!("{words} no longer differs")));
    failures
}

/// Adds each difference between two values to `all`, as its deepest path and a display of both values.
fn compare(at: &str, expected: Option<&Value>, found: Option<&Value>, all: &mut Vec<(String, String)>) {
    match (expected, found) {
        _ if expected == found => {}
        (Some(Value::Object(expected)), Some(Value::Object(found))) => {
            let keys: std::collections::BTreeSet<&String> = expected.keys().chain(found.keys()).collect();
            for key in keys {
                compare(&format!("{at} {key}"), expected.get(key), found.get(key), all);
            }
        }
        _ => {
            let shown = |value: Option<&Value>| value.map_or_else(|| "nothing".to_owned(), Value::to_string);
            let text =
                format!("\n    kube-apiserver {}\n    coffer         {}", shown(expected), shown(found));
            all.push((at.to_owned(), text));
        }
    }
}

/// Normalizes a part of a document: unwraps references and sorts lists that are sets. Descriptions are removed unless
/// `described` is set, as it is for the test's own CRD.
fn plain(value: &Value, described: bool) -> Value {
    match value {
        Value::Object(members) => {
            let mut plain_members: Map<String, Value> = members
                .iter()
                .filter(|(key, value)| key.as_str() != "description" || !value.is_string() || described)
                .map(|(key, value)| (key.clone(), plain(value, described)))
                .collect();
            // A reference that has a description is wrapped in an `allOf` with one item.
            if let Some(Value::Array(all)) = plain_members.get("allOf")
                && let [Value::Object(only)] = &all[..]
            {
                let only = only.clone();
                plain_members.remove("allOf");
                plain_members.extend(only);
            }
            plain_members.into()
        }
        Value::Array(items) => {
            let served = items.iter().filter(|item| item["name"] != NOT_SERVED);
            let mut items: Vec<Value> = served.map(|item| plain(item, described)).collect();
            let set = items.iter().all(Value::is_string)
                || ["group", "in"].iter().any(|member| items.iter().all(|item| item.get(member).is_some()));
            if set {
                items.sort_by_key(Value::to_string);
            }
            items.into()
        }
        other => other.clone(),
    }
}

fn raw(kubectl: &Kubectl, path: &str) -> Value {
    let ran = kubectl.run(&["get", "--raw", path]);
    assert_eq!(ran.code, 0, "{path}: {}", ran.stderr);
    serde_json::from_str(&ran.stdout).expect("JSON")
}

/// Runs `kubectl explain`, and returns its command line and the fields that it lists.
fn explain(kubectl: &Kubectl, kind: &str, output: &str) -> (String, String) {
    let ran = kubectl.run(&["explain", kind, "--recursive", "--output", output]);
    let fields = ran.stdout.split_once("FIELDS:").map(|(_, fields)| fields.to_owned());
    (
        format!("explain {kind} --output {output}"),
        fields.unwrap_or_else(|| format!("{} {}", ran.code, ran.stderr)),
    )
}
