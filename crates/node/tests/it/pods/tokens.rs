//! Service account tokens in projected volumes: their modes, their refresh, and which volumes share one.

use serde_json::{Value, json};

use crate::world::{World, in_order};

/// The volume is the one that admission adds to every pod. Its token gets the kubelet's mode and owner for each
/// security context, and is replaced before it expires.
#[test]
fn a_projected_token_has_the_kubelets_mode_and_is_replaced_in_time() {
    in_order(async {
        use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
        let world = World::new();
        let map = json!({"metadata": {"namespace": "ns", "name": "kube-root-ca.crt", "uid": "u"}, "data": {"ca.crt": "PEM"}});
        world.api.put_verbatim("configmaps", map);
        let spec = |context: Value| {
            json!({
                "securityContext": context,
                "containers": [{"name": "c", "volumeMounts": [{"name": "v", "mountPath": "/v"}]}],
                "volumes": [{"name": "v", "projected": {"defaultMode": 420, "sources": [
                    {"serviceAccountToken": {"path": "token", "expirationSeconds": 3600}},
                    {"configMap": {"name": "kube-root-ca.crt"}},
                    {"downwardAPI": {"items": [{"path": "namespace", "fieldRef": {"fieldPath": "metadata.namespace"}}]}},
                ]}}],
            })
        };

        // Unless the tests run as root, files can be given only to the current user and group.
        let probe = tempfile::tempdir().expect("a directory");
        let me = std::fs::metadata(probe.path()).expect("there");
        let (user, group) = if me.uid() == 0 { (1000, 2000) } else { (me.uid(), me.gid()) };
        let cases = [
            ("nothing", json!({}), 0o644, me.uid(), me.gid()),
            ("user", json!({"runAsUser": user}), 0o600, user, me.gid()),
            ("group", json!({"fsGroup": group}), 0o640, me.uid(), group),
            ("both", json!({"runAsUser": user, "fsGroup": group}), 0o640, user, group),
        ];
        for (pod, context, ..) in &cases {
            world.pod(pod, spec(context.clone()));
        }

        let node = world.start();
        for (pod, _, mode, owner, group) in &cases {
            let file = world.pod_directory(pod).join("volumes/kubernetes.io~projected/v/token");
            world.until("the token", || file.exists()).await;
            let metadata = std::fs::metadata(&file).expect("there");
            let found = (metadata.permissions().mode() & 0o7777, metadata.uid(), metadata.gid());
            assert_eq!(found, (*mode, *owner, *group), "{pod}");
            assert!(std::fs::read_to_string(&file).expect("text").ends_with("-of-default"));
            let read = |name: &str| std::fs::read_to_string(file.with_file_name(name)).expect("text");
            assert_eq!((read("ca.crt"), read("namespace")), ("PEM".to_owned(), "ns".to_owned()));
        }

        assert_eq!(world.issued_tokens(), cases.len());

        // A token is replaced after four fifths of its hour, and not before.
        world.clock.advance(std::time::Duration::from_secs(2800));
        world.settle().await;
        assert_eq!(world.issued_tokens(), cases.len());
        world.clock.advance(std::time::Duration::from_secs(90));
        world.until("new tokens", || world.issued_tokens() == 2 * cases.len()).await;
        node.end().await;
    });
}

#[tokio::test]
async fn volumes_of_a_pod_share_the_token_of_an_audience_and_lifetime() {
    let world = World::new();
    let volume = |name: &str, token: Value| json!({"name": name, "projected": {"defaultMode": 420, "sources": [{"serviceAccountToken": token}]}});
    let spec = || {
        let names = ["a", "same", "audience", "lifetime"];
        let mounts = names.map(|name| json!({"name": name, "mountPath": format!("/{name}")}));
        json!({
            "containers": [{"name": "c", "volumeMounts": mounts}],
            "volumes": [
                volume("a", json!({"path": "token", "expirationSeconds": 3600})),
                volume("same", json!({"path": "token"})),
                volume("audience", json!({"path": "token", "audience": "vault"})),
                volume("lifetime", json!({"path": "token", "expirationSeconds": 7200})),
            ],
        })
    };

    for pod in ["web", "other"] {
        world.pod(pod, spec());
    }
    let node = world.start();
    let token = |pod: &str, volume: &str| {
        let volumes = world.pod_directory(pod).join("volumes/kubernetes.io~projected");
        std::fs::read_to_string(volumes.join(volume).join("token")).ok()
    };

    let mut all = std::collections::BTreeSet::new();
    for pod in ["web", "other"] {
        for volume in ["a", "same", "audience", "lifetime"] {
            world.until("the token", || token(pod, volume).is_some()).await;
            all.insert(token(pod, volume).expect("there"));
        }
        assert_eq!(token(pod, "a"), token(pod, "same"), "{pod}");
    }
    assert_eq!(all.len(), 6, "three for each of the two pods: {all:?}");
    assert_eq!(world.issued_tokens(), 6);
    node.end().await;
}
