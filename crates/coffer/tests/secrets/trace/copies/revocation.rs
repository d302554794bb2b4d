//! The holders that a wait with an old value finds although they do not use the Secret in a pod spec.

use super::*;

/// This test has a server of its own, because each scenario compares all holders of the cluster.
///
/// Each scenario starts with the Secret `db`, whose current value is `NAMESPACE-002` and whose old value is
/// `NAMESPACE-001`.
#[test]
fn a_revocation_waits_for_indirect_holders() {
    let etcd = Etcd::start();
    let server = KubeApiserver::start_with_roles(&etcd, &ApiserverOptions::default());
    let base = Namespace {
        server: &server,
        etcd: &etcd,
        name: "default",
        shares_values: false,
        kubeconfig: server.kubeconfig().into(),
    };
    base.apply(&json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": "n"}}));
    install_crds(&server.kubectl());
    define(&base, "example.com", "App");

    let scenarios: [(&str, Scenario); 8] = [
        ("named", annotations_and_texts_that_name_the_secret),
        ("literal", a_value_anywhere_in_an_object),
        ("found", a_found_value_needs_its_own_acknowledgement),
        ("vague", references_in_an_unknown_syntax),
        ("mounted", a_value_in_the_options_of_a_volume),
        ("idle", a_value_in_a_program_that_does_not_run),
        ("stored", values_that_stay_in_a_store),
        // This runs last, because its ExternalSecret blocks every wait.
        ("remote", other_readers_of_the_store),
    ];
    for (name, scenario) in scenarios {
        let ns = Namespace { name, ..base.clone() };
        ns.create();
        write(&ns, "db", &format!("{name}-002"), json!({}));
        scenario(&ns);
    }
}

/// Applies a custom resource of the kind `App`.
fn app(ns: &Namespace<'_>, name: &str, mut object: Value) {
    (object["apiVersion"], object["kind"]) = ("example.com/v1".into(), "App".into());
    object["metadata"]["name"] = name.into();
    ns.apply(&object);
}

fn ingress(ns: &Namespace<'_>, name: &str, annotation: &str, value: &str) {
    ns.apply(&json!({"apiVersion": "networking.k8s.io/v1", "kind": "Ingress",
        "metadata": {"name": name, "annotations": {annotation: value}},
        "spec": {"defaultBackend": {"service": {"name": "web", "port": {"number": 80}}}}}));
}

/// Writes the old value `NAMESPACE-001` to a file. Returns the flag that passes it to trace, and the file.
fn old_value(ns: &Namespace<'_>) -> (String, tempfile::NamedTempFile) {
    let file = file_with(&format!("{}-001", ns.name));
    (format!("--old-value-file {}", file.path().display()), file)
}

/// Runs the wait that precedes a revocation, asserts that it passes with `flags`, and returns its report.
fn revoke(ns: &Namespace<'_>, flags: &str) -> Value {
    let (old, _file) = old_value(ns);
    ns.json(format!("trace db --wait --timeout 1m {old} {flags}").trim_end(), 0)
}

fn annotations_and_texts_that_name_the_secret(ns: &Namespace<'_>) {
    ingress(ns, "a", "haproxy.org/auth-secret", "named/db");
    ingress(ns, "b", "nginx.org/basic-auth-secret", "db");
    ingress(ns, "c", "haproxy-ingress.github.io/auth-secret", "db");
    ingress(ns, "quiet", "example.com/backend", "db");
    app(ns, "kafka", json!({"spec": {"config": {"database.password": "${secrets:named/db:a}"}}}));
    assert_eq!(
        rows(&ns.json("trace db", 0)["uncheckedHolders"], &["object"]),
        ["App.example.com/kafka", "Ingress/a", "Ingress/b", "Ingress/c"]
    );
}

fn a_value_anywhere_in_an_object(ns: &Namespace<'_>) {
    let note = json!({"note": "password=literal-001"});
    let (old, _file) = old_value(ns);
    app(ns, "ended", json!({"status": {"phase": "Succeeded", "stored": note}}));
    ns.kubectl("create configmap applied");
    ns.kubectl(&format!(
        "annotate configmap applied kubectl.kubernetes.io/last-applied-configuration={note}"
    ));

    let report = revoke(ns, "");
    let recorded = "whether anything reads the value in App.example.com/ended and ConfigMap/applied";
    assert!(report["summary"].to_string().contains(recorded), "{report}");
    assert_eq!(report["warnings"][0], "App.example.com/ended: an old value is in its status");

    app(ns, "annotated", json!({"metadata": {"annotations": note}}));
    app(ns, "running", json!({"status": {"phase": "Running", "stored": note}}));
    let mut spec = variable(&[], "a");
    ns.deployment("annotated", note.clone(), &spec);
    spec["volumes"] = json!([{"name": "v", "csi": {"driver": "smb.csi.k8s.io", "volumeAttributes": note}}]);
    ns.pod(json!({"name": "files"}), &spec);
    write(ns, "annotated", "1", note.clone());
    ns.apply(&json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "annotated", "annotations": note}}));

    let report = ns.json(&format!("trace db {old}"), 1);
    let stale = ["ConfigMap/annotated", "Deployment/annotated", "Pod/files", "Secret/annotated"];
    assert_eq!(rows(&report["copies"], &["object"]), stale);
    assert_eq!(
        rows(&report["uncheckedHolders"], &["object"]),
        ["App.example.com/annotated", "App.example.com/running"]
    );
    let located = locations(ns, "literal-001").concat();
    assert!(stale.iter().all(|it| located.contains(it)), "{located}");
}

fn a_value_in_the_options_of_a_volume(ns: &Namespace<'_>) {
    let metadata = json!({"name": "share"});
    let options = json!(["username=app", "password=mounted-001"]);
    ns.apply(&json!({"apiVersion": "v1", "kind": "PersistentVolume", "metadata": metadata,
        "spec": {"capacity": {"storage": "1Gi"}, "accessModes": ["ReadWriteMany"], "mountOptions": options,
            "csi": {"driver": "smb.csi.k8s.io", "volumeHandle": "h"}}}));
    ns.apply(&json!({"apiVersion": "storage.k8s.io/v1", "kind": "StorageClass", "metadata": metadata,
        "provisioner": "smb.csi.k8s.io", "mountOptions": options}));

    let (old, _file) = old_value(ns);
    let report = ns.json(&format!("trace db {old}"), 1);
    assert_eq!(rows(&report["copies"], &["object"]), ["PersistentVolume/share", "StorageClass/share"]);
    assert_eq!(locations(ns, "mounted-001").len(), 2);
    revoke(ns, "--ignore-copy PersistentVolume/share --ignore-copy StorageClass/share");

    ns.kubectl("create serviceaccount agent");
    ns.kubectl(&format!("annotate namespace/{} serviceaccount/agent token=collector-001", ns.name));
    assert_eq!(locations(ns, "collector-001").len(), 2);
}

fn a_value_in_a_program_that_does_not_run(ns: &Namespace<'_>) {
    let labels = json!({"app": "idle"});
    let spec =
        json!({"containers": [{"name": "c", "image": "i", "env": [{"name": "P", "value": "idle-001"}]}]});
    let template = json!({"metadata": {"labels": labels}, "spec": spec});
    for (version, kind, selector) in [
        ("apps/v1", "ReplicaSet", json!({"matchLabels": labels})),
        ("v1", "ReplicationController", labels.clone()),
    ] {
        ns.apply(&json!({"apiVersion": version, "kind": kind, "metadata": {"name": "idle"},
            "spec": {"replicas": 0, "selector": selector, "template": template}}));
    }
    ns.pod(json!({"name": "once"}), &spec);
    ns.status("pod/once", json!({"phase": "Succeeded"}));

    let (old, _file) = old_value(ns);
    let report = ns.json(&format!("trace db {old}"), 1);
    assert_eq!(rows(&report["copies"], &["object"]), ["ReplicaSet/idle", "ReplicationController/idle"]);
    assert_eq!(locations(ns, "idle-001").len(), 3);
}

/// This scenario runs the operator, which writes the records that trace reads.
fn values_that_stay_in_a_store(ns: &Namespace<'_>) {
    let backend = |value: &str| {
        let data = json!([{"key": "k", "value": json!({"a": value}).to_string()}]);
        store(ns, "stored", json!({"fake": {"data": data}}));
    };
    let push = |key: &str| {
        ns.apply(&json!({"apiVersion": "external-secrets.io/v1alpha1", "kind": "PushSecret", "metadata": {"name": "p"},
            "spec": {"refreshInterval": "1s", "secretStoreRefs": [{"name": "own"}],
                "selector": {"secret": {"name": "db"}},
                "data": [{"match": {"secretKey": "a", "remoteRef": {"remoteKey": key}}}]}}));
        let path = format!("{{.status.syncedPushSecrets.*.{key}}}");
        ns.kubectl(&format!("wait pushsecret/p --timeout=2m --for=jsonpath={path}"));
        ns.kubectl("wait pushsecret/p --timeout=2m --for=condition=Ready");
    };

    let (old, _file) = old_value(ns);
    let operator = ns.operator("");
    ns.apply(
        &json!({"apiVersion": "external-secrets.io/v1", "kind": "SecretStore", "metadata": {"name": "own"},
        "spec": {"provider": {"fake": {"data": []}}}}),
    );

    write(ns, "db", "stored-001", json!({}));
    push("first");
    push("second");
    write(ns, "db", "stored-002", json!({}));
    drop(ns.wait(&format!("db {old}"), "it no longer writes to an address"));
    ns.kubectl("delete pushsecret p");
    drop(operator);

    backend("stored-001");
    synced(ns, "copy", "stored", "k", "stored-002");
    let waiting = ns.wait(&format!("db {old}"), "the Secret differs from the store in key a");
    backend("stored-002");
    waiting.passes();

    store(ns, "stored", json!({"vault": {"server": "http://127.0.0.1:1"}}));
    drop(ns.wait(&format!("db {old}"), "--acknowledge Secret/copy"));
    revoke(ns, "--acknowledge Secret/copy");
    ns.kubectl("delete externalsecret/copy secret/copy");

    // The new value was written to another remote key, and the template hides the old one.
    backend("stored-001");
    synced(ns, "db", "stored", "k", "STORED-001");
    let template = json!({"spec": {"target": {"template": {"data": {"a": "{{.a|upper}}"}}}}});
    ns.kubectl(&format!("patch externalsecret db --type=merge -p {template}"));
    ns.expect(&format!("trace db {old}"), 4, &["still gives the old value to the template"]);
    ns.kubectl("delete externalsecret db");
}

fn a_found_value_needs_its_own_acknowledgement(ns: &Namespace<'_>) {
    ns.kubectl("annotate secret db coffer.dev/acknowledged-holders=App/*,App/both");
    app(ns, "both", json!({"spec": {"from": {"kind": "Secret", "name": "db"}, "password": "found-001"}}));
    app(ns, "reference", json!({"spec": {"secretRef": {"name": "db"}}}));
    let (old, _file) = old_value(ns);
    drop(ns.wait(&format!("db {old} --acknowledge App/*"), "App.example.com/both may hold an old value"));
    revoke(ns, "--acknowledge App/both");
}

fn other_readers_of_the_store(ns: &Namespace<'_>) {
    define(ns, "secrets-store.csi.x-k8s.io", "SecretProviderClass");
    ns.apply(&json!({"apiVersion": "secrets-store.csi.x-k8s.io/v1", "kind": "SecretProviderClass",
        "metadata": {"name": "db"}, "spec": {"parameters": {"objects": "- secretPath: secret/data/agent\n"}}}));
    store(
        ns,
        "vault",
        json!({"vault": {"server": "https://127.0.0.1:1", "path": "secret", "version": "v2"}}),
    );

    let reading = |text: &str| json!({"containers": [{"name": "c", "image": "app", "env": [{"name": "PW", "value": text}]}]});
    let mut spec = variable(&[], "a");
    let annotations = json!({"vault.hashicorp.com/agent-inject-secret-db": "secret/agent"});
    ns.pod(json!({"name": "agent", "annotations": annotations}), &spec);
    ns.pod(json!({"name": "bank"}), &reading("vault:secret/data/agent#password"));
    ns.pod(
        json!({"name": "quiet"}),
        &reading("agent secret/data/agent-2 secret/data/agent/x team/secret/data/agent"),
    );
    spec["volumes"] = json!([{"name": "v",
        "csi": {"driver": "secrets-store.csi.k8s.io", "volumeAttributes": {"secretProviderClass": "db"}}}]);
    ns.pod(json!({"name": "csi"}), &spec);

    synced(ns, "db", "vault", "agent", "remote-003");
    next_second();
    ns.pod(json!({"name": "restarted"}), &spec);
    let report = revoke(ns, "--skip-source --acknowledge Pod/*");
    assert_eq!(rows(&report["uncheckedHolders"], &["object"]), ["Pod/agent", "Pod/bank", "Pod/csi"]);
    assert!(report["summary"].to_string().contains("other readers of its store"), "{report}");

    // Another team has the same password under its own key.
    ns.pod(json!({"name": "theirs"}), &reading("vault:secret/data/theirs#password"));
    synced(ns, "copy", "vault", "theirs", "remote-003");
    let report = revoke(ns, "--skip-source --acknowledge Pod/* --acknowledge ExternalSecret/*");
    assert!(rows(&report["uncheckedHolders"], &["object"]).contains(&"Pod/theirs".to_owned()), "{report}");
}

fn references_in_an_unknown_syntax(ns: &Namespace<'_>) {
    let far = Namespace { name: "default", ..ns.clone() };
    app(ns, "camel", json!({"spec": {"configs": ["secret:db"]}}));
    app(&far, "emissary", json!({"spec": {"secret": "db.vague"}}));
    app(&far, "quiet", json!({"spec": {"configs": ["secret:db"]}}));
    let arguments = ["--secret-name=db", "--secret-namespace=vague"];
    far.pod(
        json!({"name": "flags"}),
        &json!({"containers": [{"name": "c", "image": "app", "args": arguments}]}),
    );
    ns.apply(&json!({"apiVersion": "v1", "kind": "Service", "spec": {"ports": [{"port": 443}]},
        "metadata": {"name": "balancer", "annotations": {"example.com/tls-secret": "vague/db"}}}));
    define(ns, "networking.istio.io", "DestinationRule");
    far.apply(&json!({"apiVersion": "networking.istio.io/v1", "kind": "DestinationRule",
        "metadata": {"name": "egress"}, "spec": {"trafficPolicy": {"tls": {"credentialName": "db"}}}}));

    let flags = ["App", "DestinationRule", "Pod", "Service"].map(|kind| format!("--acknowledge *:{kind}/*"));
    let report = revoke(ns, &flags.join(" "));
    assert_eq!(
        rows(&report["uncheckedHolders"], &["object"]),
        [
            "App.example.com/camel",
            "App.example.com/emissary",
            "DestinationRule.networking.istio.io/egress",
            "Pod/flags",
            "Service/balancer"
        ]
    );

    far.kubectl("delete destinationrule egress");
    let leaked = file_with("nowhere-001");
    let located = ns.json(&format!("trace --value-file {}", leaked.path().display()), 0);
    for summary in [&report["summary"], &located["summary"]] {
        assert!(summary.to_string().contains("unrecognized references and encodings"), "{summary}");
    }
}
