//! Copies that can be found only by their value.

use super::*;

/// The scenarios that can run at the same time as any other.
pub(super) const CONCURRENT: &[Across] = &[
    by_value,
    inside_a_pod_spec,
    inside_the_pods_of_a_workload,
    in_quotes,
    behind_a_template,
    under_another_key_of_the_secret,
    inside_a_probe,
    in_an_annotation_of_a_service,
    inside_a_file,
    with_a_previous_password_in_the_same_file,
    inside_templates_that_start_pods_later,
    inside_a_custom_resource,
    inside_the_resources_of_eso,
    in_the_history_of_a_fake_source,
    in_an_old_replica_set,
    under_nested_encodings,
    in_an_ephemeral_container,
    in_the_name_of_a_key,
];

fn by_value(hub: &Namespace<'_>, spoke: &Namespace<'_>) {
    hub.kubectl(&format!(
        "create secret generic db --from-literal=a={OLD} --from-literal=DB_HOST=db.example.com"
    ));
    write(spoke, "url", &format!("postgres://app:{OLD}@db.example.com/app"), json!({}));
    write(spoke, "host", "db.example.com", json!({}));
    spoke.kubectl(&format!("create configmap settings --from-literal=file=password={OLD}"));
    spoke.pod(json!({"name": "web"}), &variable(&["url"], "a"));
    assert_eq!(
        copies(hub, "db"),
        ["spoke ConfigMap/settings sameValue current", "spoke Secret/url sameValue current"]
    );

    next_second();
    hub.rotate("db");
    let stale = ["spoke ConfigMap/settings oldValue stale", "spoke Secret/url oldValue stale"];
    assert_eq!(copies(hub, "db"), stale);
    assert_eq!(copies(hub, "db --skip-copies"), [""; 0]);

    let directory = tempfile::tempdir().expect("a directory");
    let file = |name: &str, value: &str| {
        std::fs::write(directory.path().join(name), format!("{value}\n")).expect("written");
        directory.path().join(name).display().to_string()
    };
    let leaked = format!("trace --value-file {}", file("old", OLD));
    let found = rows(&hub.json(&leaked, 1)["locations"], &["object", "keys", "workloads"]);
    assert_eq!(found, [r#"ConfigMap/settings ["file"] []"#, r#"Secret/url ["a"] ["Pod/web"]"#]);

    let mut piped = crate::quiet();
    piped.env("KUBECONFIG", &hub.kubeconfig).args(["trace", "--value-file", "-", "-ojson"]);
    let output = piped.stdin(std::fs::File::open(file("old", OLD)).expect("opened")).output().expect("run");
    let report: Value = serde_json::from_slice(&output.stdout).expect("JSON");
    assert_eq!(rows(&report["locations"], &["object", "keys", "workloads"]), found);

    let unread = ["Not checked: secrets in other namespaces, configmaps"];
    let user = hub.restricted("secrets");
    user.expect(&leaked, 4, &unread);
    assert!(user.json(&leaked, 4)["notChecked"].to_string().contains("services"));

    let restricted =
        Namespace { kubeconfig: hub.server.pki().kubeconfig(hub.name, hub.server.url()), ..hub.clone() };
    hub.kubectl("create role pods --verb=list --resource=pods");
    hub.kubectl("create rolebinding pods --role=pods --user=hub");
    drop(restricted.wait("db", "--acknowledge List/forbidden"));
    restricted.expect(
        "trace db --wait --acknowledge List/forbidden",
        0,
        &["copies in objects that could not be listed"],
    );

    for mistake in [file("short", "short"), OLD.to_owned()] {
        hub.expect(&format!("trace --value-file {mistake}"), 2, &[]);
    }

    // The wait remembers the old value after the history has lost it.
    let waiting = hub.wait("db --acknowledge spoke:ConfigMap/settings", "an old value is in key file");
    hub.kubectl("delete secret db");
    (0..11).for_each(|version| write(hub, "db", NEW, json!({"version": version.to_string()})));
    assert_eq!(copies(hub, "db"), [""; 0]);
    assert_eq!(copies(hub, &format!("db --old-value-file {}", file("old", OLD))), stale);

    spoke.kubectl("delete configmap settings");
    waiting.shows("an old value is in key a");
    // The pod keeps the value that is removed from the copy.
    write(spoke, "url", "none", json!({}));
    waiting.shows("pod web (environment c) holds an older value");
    spoke.kubectl("delete pod web --force");
    waiting.passes();
    hub.expect(&leaked, 0, &["No Secret, ConfigMap, pod spec or custom resource contains the value"]);
}

fn inside_a_pod_spec(hub: &Namespace<'_>, spoke: &Namespace<'_>) {
    write(hub, "dsn", "pg://app:literal-1@db/app", json!({}));
    let container = json!({"name": "c", "image": "app", "args": ["--password=literal-1"]});
    spoke.pod(json!({"name": "literal"}), &json!({"containers": [container]}));
    write(hub, "dsn", "pg://app:literal-2@db/app", json!({}));
    assert_eq!(copies(hub, "dsn"), ["spoke Pod/literal oldValue stale"]);
}

fn in_quotes(hub: &Namespace<'_>, spoke: &Namespace<'_>) {
    write(hub, "env-file", "DB_PASSWORD=\"quoted-001\"", json!({}));
    write(spoke, "unquoted", "pg://app:quoted-001@db/app", json!({}));
    write(hub, "env-file", "DB_PASSWORD=\"quoted-002\"", json!({}));
    assert_eq!(copies(hub, "env-file"), ["spoke Secret/unquoted oldValue stale"]);

    let secret: Value = serde_json::from_str(&spoke.kubectl("get secret unquoted -ojson")).expect("JSON");
    let file = tempfile::NamedTempFile::new().expect("a file");
    std::fs::write(&file, secret["data"]["a"].to_string()).expect("written");
    hub.expect(&format!("trace --value-file {}", file.path().display()), 1, &["Secret/unquoted"]);
}

/// A search that cannot unpack a compressed value completely must say so.
pub(super) fn beyond_the_limit_of_gzip(hub: &Namespace<'_>, spoke: &Namespace<'_>) {
    let directory = tempfile::tempdir().expect("a directory");
    let [large, value] = ["large.gz", "value"].map(|name| directory.path().join(name).display().to_string());
    let file = std::fs::File::create(&large).expect("a file");
    let mut packer = flate2::write::GzEncoder::new(file, flate2::Compression::fast());
    std::io::Write::write_all(&mut packer, &vec![b'-'; 9 << 20]).expect("written");
    packer.finish().expect("written");
    spoke.kubectl(&format!("create configmap large --from-file=a={large} --from-file=b={large}"));

    std::fs::write(&value, "nowhere-001").expect("written");
    hub.expect(&format!("trace --value-file {value}"), 4, &["ConfigMap spoke/large beyond 16 MiB"]);
    write(hub, "alone", "1", json!({}));
    drop(hub.wait(
        "alone",
        "in nested encodings); if it works without the old value, add: --acknowledge spoke:ConfigMap/large",
    ));
}

fn inside_the_pods_of_a_workload(hub: &Namespace<'_>, spoke: &Namespace<'_>) {
    write(hub, "inline", "inline-001", json!({}));
    let spec = json!({"containers": [{"name": "c", "image": "app", "args": ["inline-001"]}]});
    spoke.deployment("inline", json!({}), &spec);
    spoke.apply(&json!({"apiVersion": "batch/v1", "kind": "Job",
        "metadata": {"name": "nightly-1", "ownerReferences": owned_by("batch/v1", "CronJob", "nightly")},
        "spec": {"template": {"spec": {"restartPolicy": "Never", "containers": spec["containers"]}}}}));
    spoke.pod(json!({"name": "nightly", "ownerReferences": owned_by("batch/v1", "Job", "nightly-1")}), &spec);
    write(hub, "inline", "inline-002", json!({}));
    assert_eq!(
        copies(hub, "inline"),
        ["spoke CronJob/nightly oldValue stale", "spoke Deployment/inline oldValue stale"]
    );
    hub.expect(
        "trace inline --ignore-copy spoke:Deployment/inline --ignore-copy spoke:CronJob/nightly",
        0,
        &[],
    );
}

fn behind_a_template(hub: &Namespace<'_>, spoke: &Namespace<'_>) {
    let bare = |value: &str| {
        spoke.apply(&json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "bare"},
            "stringData": {"REDIS_PASSWORD": value, "a": "requirepass"}}))
    };

    write(hub, "rendered", "requirepass template-001", json!({}));
    bare("template-001");
    spoke.pod(json!({"name": "bare"}), &variable(&["bare"], "REDIS_PASSWORD"));
    next_second();
    write(hub, "rendered", "requirepass template-001!", json!({}));
    assert_eq!(copies(hub, "rendered"), ["spoke Secret/bare oldValue stale"]);

    bare("template-001!");
    let waiting = hub.wait("rendered", "pod bare (environment c) holds an older value");
    spoke.kubectl("delete pod bare --force");
    waiting.passes();
}

fn inside_a_custom_resource(hub: &Namespace<'_>, spoke: &Namespace<'_>) {
    define(hub, "example.com", "App");
    let app = |value: &str| {
        spoke.apply(&json!({"apiVersion": "example.com/v1", "kind": "App", "metadata": {"name": "shop"},
            "spec": {"login": [value]}}))
    };

    write(hub, "inlined", "custom\"001", json!({}));
    app("custom\"001");
    write(hub, "inlined", "custom\"002", json!({}));
    let waiting = hub.wait("inlined", "App.example.com/shop");
    app("custom\"002");
    waiting.passes();
}

fn under_another_key_of_the_secret(hub: &Namespace<'_>, _: &Namespace<'_>) {
    hub.kubectl(
        "create secret generic twice --from-literal=a=twice-001 --from-literal=url=pg://u:twice-001@h",
    );
    hub.kubectl(r#"patch secret twice -p {"stringData":{"a":"twice-002"}}"#);
    assert_eq!(copies(hub, "twice"), ["hub Secret/twice oldValue stale"]);
}

fn inside_a_probe(hub: &Namespace<'_>, spoke: &Namespace<'_>) {
    write(hub, "probed", "probe-001", json!({}));
    let mut spec = variable(&[], "");
    spoke.pod(json!({"name": "annotated", "annotations": {"check": "password: probe-001"}}), &spec);
    spec["containers"][0]["livenessProbe"] = json!({"exec": {"command": ["ping", "-pprobe-001"]}});
    spoke.pod(json!({"name": "probed"}), &spec);
    write(hub, "probed", "probe-002", json!({}));
    assert_eq!(
        copies(hub, "probed"),
        ["spoke Pod/annotated oldValue stale", "spoke Pod/probed oldValue stale"]
    );
}

fn inside_a_file(hub: &Namespace<'_>, spoke: &Namespace<'_>) {
    let file = |token: &str| format!("db:\n  password: kept-001\napi:\n  token: {token}\n");
    write(hub, "file", &file("file-001"), json!({}));
    write(spoke, "file-url", "https://api.test/?t=file-001", json!({}));
    write(spoke, "file-kept", "kept-001", json!({}));
    write(hub, "file", &format!("cache:\n  password: added-001\n{}", file("file-002")), json!({}));
    assert_eq!(
        copies(hub, "file"),
        ["spoke Secret/file-kept sameValue current", "spoke Secret/file-url oldValue stale"]
    );
}

fn inside_templates_that_start_pods_later(hub: &Namespace<'_>, spoke: &Namespace<'_>) {
    let template = |value: &str, policy: &str| {
        json!({"metadata": {"labels": {"app": "later"}},
            "spec": {"restartPolicy": policy, "containers": [{"name": "c", "image": "app", "args": [value]}]}})
    };
    let set = |kind: &str, name: &str, revision: &str, value: &str| {
        json!({"apiVersion": "apps/v1", "kind": kind,
            "metadata": {"name": name, "annotations": {"deployment.kubernetes.io/revision": revision}},
            "spec": {"selector": {"matchLabels": {"app": "later"}}, "template": template(value, "Always")}})
    };

    write(hub, "later", "later-001", json!({}));
    spoke.apply(&json!({"apiVersion": "batch/v1", "kind": "Job",
        "metadata": {"name": "queued", "ownerReferences": owned_by("batch/v1", "CronJob", "queue")},
        "spec": {"suspend": true, "template": template("later-001", "Never")}}));
    for (name, revision) in [("paused", "1"), ("rolled", "2")] {
        let mut deployment = set("Deployment", name, revision, "none");
        deployment["spec"]["paused"] = true.into();
        spoke.apply(&deployment);
        let mut first = set("ReplicaSet", name, "1", "later-001");
        first["metadata"]["ownerReferences"] = owned_by("apps/v1", "Deployment", name);
        first["spec"]["replicas"] = 0.into();
        spoke.apply(&first);
    }

    write(hub, "later", "later-002", json!({}));
    assert_eq!(
        copies(hub, "later"),
        ["spoke CronJob/queue oldValue stale", "spoke Deployment/paused oldValue stale"]
    );
}

fn with_a_previous_password_in_the_same_file(hub: &Namespace<'_>, spoke: &Namespace<'_>) {
    write(hub, "overlap", r#"{"password": "overlap-001"}"#, json!({}));
    write(spoke, "overlap", "pg://u:overlap-001@h", json!({}));
    write(hub, "overlap", r#"{"password": "overlap-002", "old_password": "overlap-001"}"#, json!({}));
    assert_eq!(copies(hub, "overlap"), ["spoke Secret/overlap oldValue stale"]);
}

fn inside_the_resources_of_eso(hub: &Namespace<'_>, spoke: &Namespace<'_>) {
    let applied = "kubectl.kubernetes.io/last-applied-configuration";
    let old = "eso\"0001";
    let group = "external-secrets.io";
    let webhook = json!({"url": "http://127.0.0.1:1", "headers": {"Authorization": format!("Bearer {old}")}, "result": {}});
    let external =
        json!({"target": {"template": {"data": {"a": old}}}, "dataFrom": [{"extract": {"key": "none"}}]});
    let fake = json!({"data": [{"key": "k", "version": "1", "value": json!({"a": old}).to_string()}]});
    let objects = [
        ("ClusterExternalSecret", "", "v1", json!({"externalSecretSpec": external})),
        ("ClusterSecretStore", "", "v1", json!({"provider": {"fake": fake}})),
        ("ExternalSecret", "", "v1", external),
        ("SecretStore", "", "v1", json!({"provider": {"webhook": webhook}})),
        ("Webhook", "generators.", "v1alpha1", webhook),
    ];

    let names =
        Vec::from_iter(objects.iter().map(|(kind, prefix, ..)| format!("{kind}.{prefix}{group}/eso")));
    for (kind, prefix, version, spec) in objects {
        let mut object =
            json!({"apiVersion": format!("{prefix}{group}/{version}"), "kind": kind, "spec": spec});
        object["metadata"] = json!({"name": "eso"});
        let output =
            spoke.server.kubectl().run_with_input(&["apply", "-f-", "-n", spoke.name], &object.to_string());
        assert_eq!(output.code, 0, "{}", output.stderr);
    }

    write(hub, "token", old, json!({}));
    write(hub, "token", "eso-0002", json!({}));
    assert_eq!(rows(&hub.json("trace token", 0)["uncheckedHolders"], &["object"]), names);
    assert_eq!(
        locations(hub, old),
        Vec::from_iter(names.iter().map(|it| format!(r#"{it} ["{applied}","spec"]"#)))
    );

    names[..4].iter().for_each(|name| drop(spoke.kubectl(&format!("delete {name}"))));
    let waiting = hub.wait("token", &names[4]);
    // The value stays in kubectl's annotation.
    spoke.kubectl(&format!(r#"patch {} --type=merge -p {{"spec":{{"headers":null}}}}"#, names[4]));
    waiting.passes();
    assert_eq!(locations(hub, old), [format!(r#"{} ["{applied}"]"#, names[4])]);
}

fn in_the_history_of_a_fake_source(hub: &Namespace<'_>, _: &Namespace<'_>) {
    let entry = |key: &str, version: &str, value: &str| json!({"key": key, "version": version, "value": json!({"a": value}).to_string()});
    let backend = |key: &str| {
        store(
            hub,
            "own",
            json!({"fake": {"data": [entry(key, "1", "faked-001"), entry("own", "", "faked-002")]}}),
        );
    };

    backend("another");
    synced(hub, "faked", "own", "own", "faked-001");
    write(hub, "faked", "faked-002", json!({}));
    let waiting = hub.wait("faked", "ClusterSecretStore.external-secrets.io/own may hold an old value");
    backend("own");
    waiting.passes();
}

fn in_an_old_replica_set(hub: &Namespace<'_>, spoke: &Namespace<'_>) {
    write(hub, "undone", "undone-001", json!({}));
    write(hub, "undone", "undone-002", json!({}));
    let labels = json!({"app": "undone"});
    spoke.apply(&json!({"apiVersion": "apps/v1", "kind": "ReplicaSet",
        "metadata": {"name": "undone-1", "ownerReferences": owned_by("apps/v1", "Deployment", "undone")},
        "spec": {"replicas": 0, "selector": {"matchLabels": labels}, "template": {"metadata": {"labels": labels},
            "spec": {"containers": [{"name": "c", "image": "app", "args": ["undone-001"]}]}}}}));

    hub.expect("trace undone --wait", 0, &[]);
    assert_eq!(locations(hub, "undone-001"), [r#"ReplicaSet/undone-1 ["c/args"]"#]);
    spoke.kubectl("scale replicaset undone-1 --replicas=2");
    assert_eq!(copies(hub, "undone"), ["spoke Deployment/undone oldValue stale"]);
}

fn in_the_name_of_a_key(hub: &Namespace<'_>, spoke: &Namespace<'_>) {
    let token = "named-token-1";
    write(hub, "named", "named-token-2", json!({}));
    spoke.kubectl(&format!("create configmap named --from-literal={token}.user=alice"));
    spoke.kubectl(&format!("create secret generic named --from-literal={token}={token}"));
    assert_eq!(locations(hub, token), [r#"ConfigMap/named ["<hidden>"]"#, r#"Secret/named ["<hidden>"]"#]);

    let file = file_with(token);
    let line = format!("named --old-value-file {}", file.path().display());
    assert_eq!(
        copies(hub, &line),
        ["spoke ConfigMap/named oldValue stale", "spoke Secret/named oldValue stale"]
    );

    for format in ["", " -o json"] {
        let reports = [hub.run(&format!("trace {line}{format}")), spoke.run(&format!("trace named{format}"))];
        for Output { stdout, stderr, .. } in reports {
            assert!(!(stdout + &stderr).contains(token), "a report{format} has the value");
        }
    }
}

fn under_nested_encodings(hub: &Namespace<'_>, spoke: &Namespace<'_>) {
    write(hub, "nested", "nested&x@1", json!({}));
    write(hub, "nested", "nested&x@2", json!({}));
    write(spoke, "nested", r#"{"dsn":"postgres://u:nested\u0026x%401@h/db"}"#, json!({}));
    assert_eq!(copies(hub, "nested"), ["spoke Secret/nested oldValue stale"]);
}

fn in_an_ephemeral_container(_: &Namespace<'_>, spoke: &Namespace<'_>) {
    spoke.pod(json!({"name": "debugged"}), &variable(&[], "a"));
    spoke.kubectl("debug debugged --image=app --container=debug --env=P=debugged-001");
    assert_eq!(locations(spoke, "debugged-001"), [r#"Pod/debugged ["debug/P"]"#]);
}

fn in_an_annotation_of_a_service(hub: &Namespace<'_>, spoke: &Namespace<'_>) {
    write(hub, "balancer", "balancer-001", json!({}));
    spoke.apply(&json!({"apiVersion": "v1", "kind": "Service",
        "metadata": {"name": "edge", "annotations": {"example.com/check": "token: balancer-001"}},
        "spec": {"type": "ExternalName", "externalName": "edge.test"}}));
    write(hub, "balancer", "balancer-002", json!({}));
    assert_eq!(copies(hub, "balancer"), ["spoke Service/edge oldValue stale"]);
    assert_eq!(locations(hub, "balancer-001"), [r#"Service/edge ["annotations"]"#]);
}
