//! What a check leaves to the Standby's controllers, and what it must not.

use base64::Engine as _;
use serde_json::{Value as Json, json};

use super::*;

/// Whether a check finds no difference when the sites have these values.
async fn is_consistent(path: &str, source: Option<&[u8]>, target: Option<&[u8]>) -> bool {
    let pair = Pair::new().await;
    for (store, value) in [(&pair.source, source), (&pair.target, target)] {
        if let Some(value) = value {
            store.put(path, value).await;
        }
    }
    let found =
        coffer_keys::sync::check(&pair.link(), &pair.rules, None, Duration::ZERO).await.expect("compared");
    // The stores lack the owners, so a generated object is also an orphan.
    let agree = found.findings().iter().all(|(_, finding)| finding.count == 0);
    assert_eq!(found.left_to_controllers, usize::from(agree), "{path}");
    agree
}

/// Each line of `stored.txt` has a verdict, a key, and the values of the source and the target in base64 or `-`.
#[tokio::test]
async fn values_that_kubernetes_stored_are_told_apart() {
    let mut comment = "";
    for line in include_str!("stored.txt").lines() {
        let [verdict @ ("same" | "differs"), path, source, target] = line.split(' ').collect::<Vec<_>>()[..]
        else {
            comment = line;
            continue;
        };
        let [source, target] =
            [source, target].map(|text| base64::engine::general_purpose::STANDARD.decode(text).ok());
        assert_eq!(
            is_consistent(path, source.as_deref(), target.as_deref()).await,
            verdict == "same",
            "{comment}"
        );
    }
}

#[tokio::test]
async fn only_status_and_bookkeeping_may_differ_in_json() {
    let source = json!({"metadata": {"name": "a", "uid": "1", "labels": {"app": "a"}}, "spec": {"size": 1}, "status": {}});
    let cases: [(&str, &str, Json, bool); 9] = [
        ("", "status", json!({"ready": false}), true),
        ("/metadata", "generation", json!(7), true),
        ("/metadata", "finalizers", json!(["foregroundDeletion"]), true),
        ("/metadata", "finalizers", json!(["example.com/own"]), false),
        ("/metadata", "annotations", json!({"note": "mine"}), false),
        ("/metadata", "labels", json!({}), false),
        ("/metadata", "uid", json!("2"), false),
        ("/spec", "size", json!(2), false),
        ("", "data", json!({"key": "value"}), false),
    ];

    for (parent, field, value, expected) in cases {
        let mut target = source.clone();
        target.pointer_mut(parent).expect("a parent")[field] = value;
        let [source, target] = [&source, &target].map(|object| object.to_string().into_bytes());
        assert_eq!(
            is_consistent("example.com/things/shop/a", Some(&source), Some(&target)).await,
            expected,
            "{field}"
        );
    }
}

#[tokio::test]
async fn roles_that_each_site_installed_count_only_if_their_rules_differ() {
    let role =
        |uid: &str, verb: &str| json!({"metadata": {"uid": uid}, "rules": [{"verbs": [verb]}]}).to_string();
    for (verb, expected) in [("get", true), ("list", false)] {
        let [source, target] = [role("1", "get"), role("2", verb)].map(String::into_bytes);
        assert_eq!(is_consistent("clusterroles/app", Some(&source), Some(&target)).await, expected, "{verb}");
    }
    for (manager, expected) in [("kube-apiserver-1.34", true), ("k3s", true), ("kubectl-edit", false)] {
        let labels = json!({"kubernetes.io/bootstrapping": "rbac-defaults"});
        let role =
            json!({"metadata": {"labels": labels, "managedFields": [{"manager": manager}]}}).to_string();
        assert_eq!(
            is_consistent("clusterroles/view", None, Some(role.as_bytes())).await,
            expected,
            "{manager}"
        );
    }
}

#[tokio::test]
async fn a_missing_dependent_counts_unless_its_owner_belongs_to_one_site() {
    for (kind, expected) in [("Pod", true), ("Node", true), ("ConfigMap", false)] {
        let value =
            json!({"metadata": {"ownerReferences": [{"apiVersion": "v1", "kind": kind, "uid": "1"}]}});
        let value = value.to_string().into_bytes();
        assert_eq!(is_consistent("configmaps/shop/a", Some(&value), None).await, expected, "{kind}");
    }
}

#[tokio::test]
async fn a_volume_is_missed_only_if_its_claim_is_replicated() {
    for (namespace, phase, missed) in
        [("shop", "Bound", true), ("default", "Bound", false), ("shop", "Released", false)]
    {
        let pair = Pair::new().await;
        let claim = json!({"namespace": namespace, "name": "db", "uid": "c"});
        let volume = json!({"metadata": {}, "spec": {"claimRef": claim}, "status": {"phase": phase}});
        pair.source.put("persistentvolumes/pv", volume.to_string()).await;
        let lines = "/registry/persistentvolumes/\n/registry/persistentvolumeclaims/";
        let rules = pair.rules.clone().with("test", SYNC, lines).expect("valid");
        let found =
            coffer_keys::sync::check(&pair.link(), &rules, None, Duration::ZERO).await.expect("compared");
        assert_eq!([found.missed.count, found.left_out.len()], [missed, !missed].map(usize::from), "{found}");
    }
}

#[tokio::test]
async fn a_token_secret_may_differ_in_its_ca_and_a_job_not_in_its_completion() {
    let secret = |kind: &str, ca: &str, token: &str| {
        json!({"metadata": {}, "type": kind, "data": {"ca.crt": ca, "token": token}}).to_string().into_bytes()
    };
    let token = "kubernetes.io/service-account-token";
    for (kind, value, expected) in [(token, "YQ==", true), (token, "Yg==", false), ("Opaque", "YQ==", false)]
    {
        let source = secret(kind, "YQ==", "YQ==");
        let target = secret(kind, "Yg==", value);
        assert_eq!(is_consistent("secrets/shop/a", Some(&source), Some(&target)).await, expected, "{kind}");
    }

    let pair = Pair::new().await;
    let rules = pair.rules.clone().with("test", SYNC, "/registry/jobs/").expect("valid");
    pair.target.put("jobs/shop/a", json!({"metadata": {}, "status": {}}).to_string()).await;
    let condition = |kind: &str, status: &str| {
        let suspended = json!({"type": "Suspended", "status": "False"});
        json!({"conditions": [suspended, {"type": kind, "status": status}]})
    };
    for (status, expected) in [
        (json!({"active": 1}), true),
        (condition("Failed", "False"), true),
        (condition("Complete", "True"), false),
        (condition("Failed", "True"), false),
    ] {
        pair.source.put("jobs/shop/a", json!({"metadata": {}, "status": status}).to_string()).await;
        let found =
            coffer_keys::sync::check(&pair.link(), &rules, None, Duration::ZERO).await.expect("compared");
        assert_eq!(found.consistent, expected, "{status}");
    }
}

#[tokio::test]
async fn unknown_bytes_are_never_left_to_controllers() {
    for value in
        [&b"k8s:enc:aescbc:v1:key1:bytes"[..], b"k8s\0\x12\xff\xff\xff\xff\x0f", b"k8s\0", b"{", b"{}"]
    {
        assert!(!is_consistent("serviceaccounts/shop/default", None, Some(value)).await);
    }
}
