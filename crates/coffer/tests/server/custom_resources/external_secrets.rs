//! ESO's own CRDs, with a CEL rule added deep in a large schema.

use coffer_sim::peers::{Kubectl, Output, program, until};
use serde_json::{Value, json};

use crate::upstream::both;

#[test]
fn the_operators_own_definitions_are_accepted_and_their_rules_enforced() {
    let (theirs, ours) = both("external-secrets", |kubeconfig| outputs(&Kubectl::new(kubeconfig)));
    assert_eq!(ours, theirs);
}

fn outputs(kubectl: &Kubectl) -> Vec<String> {
    let bundle = program("external-secrets-crds");
    let text = std::fs::read_to_string(&bundle).expect("the bundle");
    assert!(!text.contains(" rule: "), "the bundle has gained a CEL rule; add objects for it below");
    // `coffer up` has already installed some of these CRDs, so their fields conflict.
    let apply = ["apply", "--server-side", "--force-conflicts", "-f", bundle.to_str().expect("text")];
    let mut outputs = vec![kubectl.ok(&apply)];
    kubectl.ok(&["wait", "--for=condition=Established", "--timeout=180s", "crd", "--all"]);
    let token = json!({"dopplerToken": {"name": "a"}});
    let oidc = json!({"identity": "a", "serviceAccountRef": {"name": "a"}});

    for kind in ["SecretStore", "ClusterSecretStore"] {
        add_rule(kubectl, kind);
        for (auth, accepted) in [
            (json!({"secretRef": token}), true),
            (json!({"oidcConfig": oidc}), true),
            (json!({}), false),
            (json!({"secretRef": token, "oidcConfig": oidc}), false),
            (json!({"oidcConfig": {"identity": "a"}}), false),
        ] {
            let output = create(kubectl, kind, &auth);
            assert_eq!(output.code == 0, accepted, "{kind} {auth}: {}", output.stderr);
            outputs.push(output.stderr);
        }
    }
    outputs
}

/// Gives Doppler a second auth method that excludes the first, as later releases of the operator do.
fn add_rule(kubectl: &Kubectl, kind: &str) {
    let auth = "/spec/versions/0/schema/openAPIV3Schema/properties/spec/properties/provider/properties/doppler/properties/auth";
    let account = json!({"type": "object", "properties": {"name": {"type": "string"}}});
    let oidc = json!({"type": "object", "required": ["identity", "serviceAccountRef"],
        "properties": {"identity": {"type": "string"}, "serviceAccountRef": account}});
    let rule = json!({"rule": "has(self.secretRef) != has(self.oidcConfig)", "message": "choose one method"});
    let patch = json!([
        {"op": "remove", "path": format!("{auth}/required")},
        {"op": "add", "path": format!("{auth}/properties/oidcConfig"), "value": oidc},
        {"op": "add", "path": format!("{auth}/x-kubernetes-validations"), "value": [rule]},
    ]);
    let crd = format!("crd/{}s.external-secrets.io", kind.to_lowercase());
    kubectl.ok(&["patch", &crd, "--type=json", "-p", &patch.to_string()]);
    until("the rule", || {
        create(kubectl, kind, &json!({})).stderr.contains("choose one method").then_some(())
    });
}

fn create(kubectl: &Kubectl, kind: &str, auth: &Value) -> Output {
    let store = json!({"apiVersion": "external-secrets.io/v1", "kind": kind, "metadata": {"name": "a"},
        "spec": {"provider": {"doppler": {"auth": auth}}}});
    kubectl.run_with_input(&["create", "--dry-run=server", "--validate=false", "-f", "-"], &store.to_string())
}
