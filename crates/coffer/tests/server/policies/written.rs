//! Both servers reject the same invalid policies, bindings and webhook configurations, with the same messages.

use coffer_sim::peers::{Kubectl, until};
use serde_json::{Value, json};

use super::{REGISTRATION, cases};
use crate::upstream::{STALE, both};

/// Impersonates a user who may write all of these kinds and read ConfigMaps, but no Secrets.
const AUTHOR: &str = "--as=author";

#[test]
fn what_is_wrong_with_a_configuration_is_told_as_by_kube_apiserver() {
    let (theirs, ours) = both("written", |kubeconfig| errors(&Kubectl::new(kubeconfig)));
    assert_eq!(theirs.len(), ours.len(), "{STALE}");
    let differing = theirs.iter().zip(&ours).filter(|(theirs, ours)| theirs != ours);
    let differing: String =
        differing.map(|(theirs, ours)| format!("\nkube-apiserver {theirs}\ncoffer         {ours}")).collect();
    assert!(differing.is_empty(), "{differing}");
}

fn errors(kubectl: &Kubectl) -> Vec<String> {
    let rules = json!([
        {"apiGroups": ["admissionregistration.k8s.io"], "resources": ["*"], "verbs": ["*"]},
        {"apiGroups": [""], "resources": ["configmaps"], "verbs": ["get"]},
    ]);
    let role = json!({"apiVersion": "rbac.authorization.k8s.io/v1", "kind": "ClusterRole", "metadata": {"name": "author"}, "rules": rules});
    kubectl.apply(&role.to_string());
    kubectl.ok(&["create", "clusterrolebinding", "author", "--clusterrole=author", "--user=author"]);
    until("the rights", || {
        (kubectl.run(&["auth", "can-i", "get", "configmaps", AUTHOR]).code == 0).then_some(())
    });

    let mut errors = Vec::new();
    for (plural, objects) in cases(include_str!("written.yaml")) {
        for (name, content) in objects.as_object().expect("objects by name") {
            let field = if matches!(content, Value::Array(_)) { "webhooks" } else { "spec" };
            let path = format!("{REGISTRATION}/{plural}");
            let body = json!({"metadata": {"name": name}, field: content});
            let user = if name.ends_with("admin") { "--as=" } else { AUTHOR };
            let output =
                kubectl.run_with_input(&["create", "--raw", &path, "-f", "-", user], &body.to_string());
            assert_eq!(output.code == 0, name.starts_with("good"), "{plural} {name}: {}", output.stderr);
            errors.push(output.stderr);
        }
    }
    errors
}
