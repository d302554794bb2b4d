//! Builders for the manifests of admission policies.

use coffer_sim::peers::Kubectl;
use serde_json::{Value, json};

/// Rules for every write of a resource.
pub(crate) fn rules(resource: &str) -> Value {
    json!([{"apiGroups": ["*"], "apiVersions": ["v1"], "resources": [resource], "operations": ["*"]}])
}

/// An object of admissionregistration.k8s.io.
pub(crate) fn registration(kind: &str, name: &str, field: &str, content: Value) -> Value {
    json!({"apiVersion": "admissionregistration.k8s.io/v1", "kind": kind, "metadata": {"name": name}, field: content})
}

/// A `Mutating` or `Validating` policy and its binding.
pub(crate) fn policy(phase: &str, name: &str, resource: &str, mut spec: Value) -> Vec<Value> {
    spec["matchConstraints"] = json!({"resourceRules": rules(resource)});
    let mut binding = json!({"policyName": name});
    if phase == "Validating" {
        binding["validationActions"] = json!(["Deny"]);
    }
    vec![
        registration(&format!("{phase}AdmissionPolicy"), name, "spec", spec),
        registration(&format!("{phase}AdmissionPolicyBinding"), name, "spec", binding),
    ]
}

/// The spec of a policy with one mutation.
pub(crate) fn mutations(expression: &str) -> Value {
    let (kind, field) = if expression.starts_with("Object") {
        ("ApplyConfiguration", "applyConfiguration")
    } else {
        ("JSONPatch", "jsonPatch")
    };
    json!({"reinvocationPolicy": "Never", "mutations": [{"patchType": kind, field: {"expression": expression}}]})
}

/// Applies all `items` with one call of kubectl.
pub(crate) fn enforce(kubectl: &Kubectl, items: Vec<Value>) {
    kubectl.apply(&json!({"apiVersion": "v1", "kind": "List", "items": items}).to_string());
}
