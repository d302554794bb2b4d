//! The key agent on each distribution.

use super::*;

const LABEL: &str = "node-role.kubernetes.io/control-plane";
const RECIPIENT: &str = "keyAgent.escrowRecipients={age1a}";
const K3S: &str = "/var/lib/rancher/k3s/server/cred/encryption-config.json";

fn flags(config: &str, values: &str) -> String {
    format!("--set=keyAgent.create=true,keyAgent.config={config},{values}")
}

fn pod(objects: &[Value]) -> &Value {
    &find(objects, "DaemonSet", "coffer-key-agent")["spec"]["template"]["spec"]
}

#[test]
fn the_agent_selects_control_planes_whatever_the_value_of_their_label() {
    let exists = json!({"key": LABEL, "operator": "Exists"});
    let zoned = json!({"key": "zone", "operator": "Exists"});
    let term = "keyAgent.affinity.nodeAffinity.requiredDuringSchedulingIgnoredDuringExecution.nodeSelectorTerms[0].matchExpressions[0]";
    for (values, selector, expressions) in [
        ("global.nodeSelector.pool=workers".to_owned(), json!({}), json!([exists])),
        ("keyAgent.nodeSelector.pool=a".to_owned(), json!({"pool": "a"}), json!([exists])),
        (format!("{term}.key=zone,{term}.operator=Exists"), json!({}), json!([zoned, exists])),
        ("keyAgent.nodeSelector=null".to_owned(), Value::Null, Value::Null),
    ] {
        let objects = render(&flags("/etc/keys/enc.yaml", &values));
        let required =
            &pod(&objects)["affinity"]["nodeAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"];
        assert_eq!(pod(&objects)["nodeSelector"], selector, "{values}");
        assert_eq!(required["nodeSelectorTerms"][0]["matchExpressions"], expressions, "{values}");
    }
}

#[test]
fn the_file_of_a_distribution_is_only_read() {
    for config in [
        K3S,
        "/system/secrets/kubernetes/kube-apiserver/encryptionconfig.yaml",
        "/etc/kubernetes/ssl/secrets_encryption.yaml",
    ] {
        let rejected = template(&flags(config, RECIPIENT));
        assert!(
            rejected.code == 1 && rejected.stderr.contains("set keyAgent.escrowOnly=true"),
            "{rejected:?}"
        );
    }
    succeeds(template(&flags(K3S, "keyAgent.escrowOnly=false")));
    assert!(
        template(&flags(K3S, "keyAgent.escrowOnly=true")).stderr.contains("needs keyAgent.escrowRecipients")
    );

    let objects = render(&flags(K3S, &format!("keyAgent.escrowOnly=true,{RECIPIENT}")));
    let arguments = arguments(find(&objects, "DaemonSet", "coffer-key-agent"));
    assert!(arguments.contains(&"--escrow-only") && !arguments.concat().contains("--apiserver-url"));
    assert_eq!(pod(&objects)["containers"][0]["volumeMounts"][0]["readOnly"], true);
    assert_eq!(pod(&objects)["volumes"][0]["hostPath"]["path"], "/var/lib/rancher/k3s/server/cred");

    let own = objects.iter().filter(|object| object["metadata"]["name"] == "coffer-key-agent");
    let resources = own.flat_map(|role| items(&role["rules"])).flat_map(|rule| items(&rule["resources"]));
    assert_eq!(Vec::from_iter(resources), ["leases"]);
}
