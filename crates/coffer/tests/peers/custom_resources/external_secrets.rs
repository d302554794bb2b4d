//! The External Secrets Operator's own definitions, with the rules that they have.

use coffer_sim::peers::{Kubectl, program};
use serde_json::json;

use crate::requests::both;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_operators_own_definitions_are_accepted_and_their_rules_enforced() {
    let (coffer, stock, _etcd) = both().await;
    assert_eq!(answers(&coffer.kubectl()), answers(&stock.kubectl()));
}

fn answers(kubectl: &Kubectl) -> Vec<String> {
    let bundle = program("external-secrets-crds");
    let rules = std::fs::read_to_string(&bundle).expect("the bundle").matches(" rule: ").count();
    assert_eq!(rules, 2, "each rule needs its objects below");
    // `coffer up` brings three of them along.
    let apply = ["apply", "--server-side", "--force-conflicts", "-f", bundle.to_str().expect("text")];
    let mut answers = vec![kubectl.ok(&apply)];
    kubectl.ok(&["wait", "--for=condition=Established", "--timeout=60s", "crd", "--all"]);
    let (token, oidc) = (
        json!({"dopplerToken": {"name": "a"}}),
        json!({"identity": "a", "serviceAccountRef": {"name": "a"}}),
    );
    for kind in ["SecretStore", "ClusterSecretStore"] {
        for (auth, accepted) in [
            (json!({"secretRef": token}), true),
            (json!({"oidcConfig": oidc}), true),
            (json!({}), false),
            (json!({"secretRef": token, "oidcConfig": oidc}), false),
            (json!({"oidcConfig": {"identity": "a"}}), false),
        ] {
            let store = json!({"apiVersion": "external-secrets.io/v1", "kind": kind, "metadata": {"name": "a"},
                "spec": {"provider": {"doppler": {"auth": auth}}}});
            let told = kubectl.run_with_input(&["create", "--dry-run=server", "-f", "-"], &store.to_string());
            assert_eq!(told.code == 0, accepted, "{store}: {}", told.stderr);
            answers.push(told.stderr);
        }
    }
    answers
}
