//! Copies by value, mirrors, and copies that pass through stores.

use super::*;

const REFLECTOR: &str = "reflector.v1.k8s.emberstack.com";
const REPLICATOR: &str = "replicator.v1.mittwald.de";

/// It has a server of its own, because the other scenarios use the same values in every namespace.
#[test]
fn copies_are_found_and_followed_to_their_consumers() {
    let etcd = Etcd::start();
    let more = ["--etcd-compaction-interval=0".to_owned()];
    let server =
        KubeApiserver::start(&etcd, &ApiserverOptions { more: &more, ..ApiserverOptions::default() });
    let hub = Namespace {
        server: &server,
        etcd: &etcd,
        name: "hub",
        shares_values: false,
        kubeconfig: server.kubeconfig().into(),
    };
    let spoke = Namespace { name: "spoke", ..hub.clone() };
    for name in [hub.name, spoke.name] {
        hub.kubectl(&format!("create namespace {name}"));
    }
    hub.apply(&json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": "n"}}));
    drop(hub.operator("--install-crds"));
    store(
        &hub,
        "hub",
        json!({"kubernetes": {"remoteNamespace": "hub", "auth": {"serviceAccount": {"name": "reader"}}}}),
    );
    // First, because the pods of other scenarios block a wait that is given an old value.
    in_what_comes_back_after_a_revocation(&hub);
    with_a_file_that_hides_the_value(&hub);
    unless_the_old_value_is_given(&hub);
    let scenarios = [
        by_value,
        mirrors,
        through_the_kubernetes_provider,
        through_a_push_secret,
        inside_a_pod_spec,
        behind_a_mirror,
        behind_a_pinned_version,
        inside_the_pods_of_a_workload,
        deleted_during_a_wait,
        detached_during_a_wait,
        with_swapped_keys,
        with_an_emptied_value,
        in_quotes,
        behind_a_template,
        under_another_key_of_the_secret,
        inside_a_probe,
        inside_a_file,
        with_a_previous_password_in_the_same_file,
        with_an_edit_that_a_merge_will_undo,
        inside_templates_that_start_pods_later,
        behind_the_kubernetes_provider,
        with_a_cron_job_that_lacks_its_key,
        inside_a_custom_resource,
        inside_the_resources_of_eso,
        in_the_history_of_a_fake_source,
        deleted_while_it_is_required_or_written,
        in_an_old_replica_set,
        in_pods_of_an_earlier_template,
        while_a_workload_moves_to_another_secret,
        while_a_secret_is_rotated_by_renaming,
        with_an_old_value_and_no_secret,
        under_nested_encodings,
        of_an_unrecognized_field,
        of_a_value_that_was_emptied,
        in_the_cache_of_a_node,
        in_a_mirror_that_only_a_listing_dates,
        in_a_deleted_config_map_that_is_written,
        in_an_ephemeral_container,
    ];
    std::thread::scope(|scope| {
        for scenario in scenarios {
            let (hub, spoke) = (&hub, &spoke);
            scope.spawn(move || scenario(hub, spoke));
        }
    });
    // Last, because they block every wait.
    deleted_before_a_wait(&hub);
    beyond_the_limit_of_gzip(&hub, &spoke);
}

fn write(ns: &Namespace<'_>, name: &str, value: &str, annotations: Value) {
    ns.apply(
        &json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": name, "annotations": annotations},
        "stringData": {"a": value}}),
    );
}

/// Also checks that exactly a stale copy fails the trace.
fn copies(ns: &Namespace<'_>, arguments: &str) -> Vec<String> {
    let output = ns.run(&format!("trace {arguments} -o json"));
    let report: Value = serde_json::from_str(&output.stdout).expect("JSON");
    let found = rows(&report["copies"], &["namespace", "object", "kind", "verdict"]);
    assert_eq!(output.code, i32::from(found.iter().any(|it| it.ends_with("stale"))), "{report}");
    found
}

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
    hub.restricted("secrets").expect(&leaked, 4, &["Not checked: secrets in other namespaces, configmaps"]);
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
    write(hub, "db", NEW, json!({}));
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

/// The changing value is too short for the search by value.
fn mirrors(hub: &Namespace<'_>, spoke: &Namespace<'_>) {
    let allowed = json!({format!("{REFLECTOR}/reflection-allowed"): "true", format!("{REPLICATOR}/replicate-to"): "spoke"});
    let mirrors = [
        ("reflected", json!({format!("{REFLECTOR}/reflects"): "hub/origin"})),
        ("second-hand", json!({format!("{REPLICATOR}/replicate-from"): "reflected"})),
        ("origin", json!({format!("{REPLICATOR}/replicated-from-version"): "1"})),
    ];
    write(hub, "origin", "2", allowed);
    mirrors.iter().for_each(|(name, annotations)| write(spoke, name, "1", annotations.clone()));
    // The search by value finds each of them through another key, which must not hide the first.
    for (ns, name) in [(hub, "origin"), (spoke, "reflected"), (spoke, "second-hand")] {
        ns.kubectl(&format!("patch secret {name} -p {}", json!({"stringData": {"b": "unchanged-token"}})));
    }
    let expected = ["origin mirror stale", "reflected mirror stale", "second-hand mirror current"];
    assert_eq!(copies(hub, "origin"), expected.map(|it| format!("spoke Secret/{it}")));
    spoke.expect(
        "trace reflected",
        1,
        &[
            "reflector copies spoke/reflected from hub/origin, which differs in key a",
            "it is the source that reflector copies; a current value is in key b",
        ],
    );
    drop(hub.wait("origin --skip-copies", "--acknowledge Controller/kubernetes-replicator"));
    let waiting = hub.wait(
        "origin --ignore-copy spoke:Secret/origin --acknowledge *:Secret/*",
        "reflector copies hub/origin into it",
    );
    write(spoke, "reflected", "2", mirrors[0].1.clone());
    waiting.shows("Secret/second-hand in spoke");
    write(spoke, "second-hand", "2", mirrors[1].1.clone());
    waiting.passes();
}

/// Creates an ExternalSecret that synced long ago, and its target.
fn synced(ns: &Namespace<'_>, name: &str, store: &str, key: &str, value: &str) {
    ns.apply(
        &json!({"apiVersion": "external-secrets.io/v1", "kind": "ExternalSecret", "metadata": {"name": name},
        "spec": {"refreshInterval": "0s", "secretStoreRef": {"kind": "ClusterSecretStore", "name": store},
            "data": [{"secretKey": "a", "remoteRef": {"key": key, "property": "a"}}]}}),
    );
    let status =
        json!({"refreshTime": "2020-01-01T00:00:00Z", "conditions": [{"type": "Ready", "status": "True"}]});
    ns.status(&format!("externalsecret/{name}"), status);
    write(ns, name, value, json!({}));
}

fn store(ns: &Namespace<'_>, name: &str, provider: Value) {
    ns.apply(&json!({"apiVersion": "external-secrets.io/v1", "kind": "ClusterSecretStore",
        "metadata": {"name": name}, "spec": {"provider": provider}}));
}

fn through_the_kubernetes_provider(hub: &Namespace<'_>, spoke: &Namespace<'_>) {
    write(hub, "shared", "2", json!({}));
    synced(spoke, "pulled", "hub", "shared", "1");
    synced(spoke, "unrelated", "hub", "other", "1");
    spoke.pod(json!({"name": "reader"}), &variable(&["pulled"], "a"));
    assert_eq!(copies(hub, "shared"), ["spoke Secret/pulled kubernetesProvider stale"]);
    let waiting =
        hub.wait("shared", "ExternalSecret/pulled reads hub/shared through the kubernetes provider");
    next_second();
    write(spoke, "pulled", "2", json!({}));
    waiting.shows("pod reader (environment c) holds an older value");
    spoke.kubectl("delete pod reader --force");
    waiting.passes();
}

fn through_a_push_secret(hub: &Namespace<'_>, spoke: &Namespace<'_>) {
    store(hub, "outside", json!({"fake": {"data": []}}));
    write(hub, "source", "2", json!({}));
    let entry = json!({"match": {"secretKey": "a", "remoteRef": {"remoteKey": "team/db", "property": "a"}}});
    hub.apply(&json!({"apiVersion": "external-secrets.io/v1alpha1", "kind": "PushSecret", "metadata": {"name": "push"},
        "spec": {"secretStoreRefs": [{"kind": "ClusterSecretStore", "name": "outside"}],
            "selector": {"secret": {"name": "source"}}, "data": [entry]}}));
    let pushed = |time: &str| {
        hub.status(
            "pushsecret/push",
            json!({"refreshTime": time, "conditions": [{"type": "Ready", "status": "True"}],
            "syncedPushSecrets": {"ClusterSecretStore/outside": {"team/db/a": entry}}}),
        );
    };
    pushed("2020-01-01T00:00:00Z");
    synced(spoke, "received", "outside", "team/db", "1");
    assert_eq!(
        copies(hub, "source"),
        ["hub PushSecret/push pushed unknown", "spoke Secret/received pushed stale"]
    );
    let waiting =
        hub.wait("source", "PushSecret/push pushes hub/source, and ExternalSecret/received reads it");
    write(spoke, "received", "2", json!({}));
    waiting.shows("it has not pushed since the Secret was last written");
    pushed(&jiff::Timestamp::now().strftime("%FT%TZ").to_string());
    waiting.passes();
}

fn inside_a_pod_spec(hub: &Namespace<'_>, spoke: &Namespace<'_>) {
    write(hub, "dsn", "pg://app:literal-1@db/app", json!({}));
    let container = json!({"name": "c", "image": "app", "args": ["--password=literal-1"]});
    spoke.pod(json!({"name": "literal"}), &json!({"containers": [container]}));
    write(hub, "dsn", "pg://app:literal-2@db/app", json!({}));
    assert_eq!(copies(hub, "dsn"), ["spoke Pod/literal oldValue stale"]);
}

fn behind_a_mirror(hub: &Namespace<'_>, spoke: &Namespace<'_>) {
    store(hub, "ahead", json!({"fake": {"data": [{"key": "k", "value": r#"{"a": "2"}"#}]}}));
    synced(hub, "behind", "ahead", "k", "1");
    write(spoke, "behind", "1", json!({format!("{REFLECTOR}/reflects"): "hub/behind"}));
    spoke.expect("trace behind", 1, &["from hub/behind, where ExternalSecret/behind"]);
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

fn beyond_the_limit_of_gzip(hub: &Namespace<'_>, spoke: &Namespace<'_>) {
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
        "in nested encodings); if it does not need the old value, add: --acknowledge spoke:ConfigMap/large",
    ));
}

fn with_swapped_keys(hub: &Namespace<'_>, spoke: &Namespace<'_>) {
    let set = |ns: &Namespace<'_>, name: &str, [a, b]: [&str; 2]| {
        ns.kubectl(&format!("patch secret {name} -p {}", json!({"stringData": {"a": a, "b": b}})));
    };
    write(hub, "swap", "", json!({}));
    write(spoke, "swap-by-hand", "", json!({}));
    write(spoke, "swap-mirror", "", json!({format!("{REFLECTOR}/reflects"): "hub/swap"}));
    synced(spoke, "swap-pulled", "hub", "swap", "");
    for (ns, name) in [(hub, "swap"), (spoke, "swap-by-hand"), (spoke, "swap-mirror"), (spoke, "swap-pulled")]
    {
        set(ns, name, ["swapped-2", "swapped-1"]);
    }
    set(hub, "swap", ["swapped-1", "swapped-2"]);
    let expected = ["by-hand oldValue", "mirror mirror", "pulled kubernetesProvider"];
    assert_eq!(copies(hub, "swap"), expected.map(|it| format!("spoke Secret/swap-{it} stale")));
    hub.expect("trace swap --skip-copies", 1, &["it lacks the current value of key a"]);
    spoke.expect("trace swap-mirror --skip-copies", 1, &["from hub/swap, which differs in keys a"]);
}

fn with_an_emptied_value(hub: &Namespace<'_>, spoke: &Namespace<'_>) {
    write(hub, "empty", "", json!({}));
    write(spoke, "empty-mirror", "1", json!({format!("{REFLECTOR}/reflects"): "hub/empty"}));
    synced(spoke, "empty-pulled", "hub", "empty", "1");
    let expected = ["mirror mirror", "pulled kubernetesProvider"];
    assert_eq!(copies(hub, "empty"), expected.map(|it| format!("spoke Secret/empty-{it} stale")));
}

/// The value is too short for the search by value.
fn deleted_during_a_wait(hub: &Namespace<'_>, spoke: &Namespace<'_>) {
    write(hub, "left", "2", json!({}));
    write(spoke, "left-mirror", "1", json!({format!("{REFLECTOR}/reflects"): "hub/left"}));
    write(hub, "gone", "2", json!({}));
    synced(spoke, "gone-pulled", "hub", "gone", "1");
    for (arguments, copy, objects) in
        [("left", "left-mirror", "secret"), ("gone --skip-copies", "gone-pulled", "externalsecret,secret")]
    {
        spoke.pod(json!({"name": copy}), &variable(&[copy], "a"));
        let waiting = hub.wait(arguments, "it lacks the current value");
        spoke.kubectl(&format!("delete {objects} {copy}"));
        waiting.shows(&format!("earlier in this wait; secret spoke/{copy} does not exist"));
        spoke.kubectl(&format!("delete pod {copy} --force"));
        waiting.passes();
    }
}

/// The second mirror equals the first, and keeps the old value when that is deleted.
fn detached_during_a_wait(hub: &Namespace<'_>, spoke: &Namespace<'_>) {
    let reflects = |source: &str| json!({format!("{REFLECTOR}/reflects"): source});
    write(hub, "head", "2", json!({}));
    write(spoke, "middle", "1", reflects("hub/head"));
    write(spoke, "tail", "1", reflects("spoke/middle"));
    let waiting = hub.wait("head", "Secret/middle in spoke");
    spoke.kubectl("delete secret middle");
    waiting.shows("Secret/tail in spoke: it was a copy earlier in this wait; it lacks the current value");
    write(spoke, "tail", "2", json!({}));
    waiting.passes();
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

fn behind_a_pinned_version(hub: &Namespace<'_>, _: &Namespace<'_>) {
    let version = |it: &str| json!({"key": "pinned", "version": it, "value": json!({"a": it}).to_string()});
    let newest = json!({"key": "pinned", "value": version("2")["value"]});
    store(hub, "versions", json!({"fake": {"data": [version("1"), version("2"), newest]}}));
    synced(hub, "pinned", "versions", "pinned", "1");
    let patch = json!([{"op": "add", "path": "/spec/data/0/remoteRef/version", "value": "1"}]);
    hub.kubectl(&format!("patch externalsecret pinned --type=json -p {patch}"));
    let report = hub.json("trace pinned", 0);
    let warning = "warning ExternalSecret/pinned pins version 1 of pinned#a, so a newer one does not arrive";
    assert_eq!(rows(&report["findings"], &["severity", "message"]), [warning]);
    assert!(report["summary"].to_string().contains("newer versions of pinned values"), "{report}");
    drop(hub.wait("pinned", "the store has newer values than the versions that ExternalSecret/pinned pins"));
    hub.expect(
        "trace pinned --wait --acknowledge hub:ExternalSecret/pinned --acknowledge hub:Secret/pinned",
        0,
        &[],
    );
}

fn in_the_cache_of_a_node(hub: &Namespace<'_>, _: &Namespace<'_>) {
    let create = |value: &str| {
        hub.apply(&json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "frozen"},
            "immutable": true, "stringData": {"a": value}}))
    };
    create("frozen-value-001");
    hub.pod(json!({"name": "frozen-old"}), &variable(&["frozen"], "a"));
    next_second();
    hub.kubectl("delete secret frozen");
    create("frozen-value-002");
    let waiting = hub.wait("frozen", "stop all pods there");
    next_second();
    hub.pod(json!({"name": "frozen-new"}), &variable(&["frozen"], "a"));
    hub.kubectl("delete pod frozen-old --force");
    waiting.shows("pod frozen-new (environment c): its node may cache an immutable predecessor");
    hub.kubectl("delete pod frozen-new --force");
    waiting.passes();
}

fn in_a_mirror_that_only_a_listing_dates(hub: &Namespace<'_>, _: &Namespace<'_>) {
    let reflector =
        |name: &str, value: &str| json!({format!("reflector.v1.k8s.emberstack.com/{name}"): value});
    let source = |value: &str| write(hub, "dated", value, reflector("reflection-allowed", "true"));
    let copy = |value: &str| write(hub, "dated-copy", value, reflector("reflects", "hub/dated"));
    source("dated-value-001");
    copy("dated-value-001");
    hub.kubectl("label secret dated dated-copy set=dated");
    next_second();
    source("dated-value-002");
    hub.expect("trace -A -l set=dated", 1, &["it mirrors hub/dated, which may have changed since"]);
    copy("dated-value-002");
    hub.expect("trace -A -l set=dated", 0, &[]);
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

fn behind_the_kubernetes_provider(hub: &Namespace<'_>, spoke: &Namespace<'_>) {
    store(hub, "further", json!({"fake": {"data": [{"key": "k", "value": r#"{"a": "2"}"#}]}}));
    synced(hub, "relay", "further", "k", "1");
    synced(spoke, "relayed", "hub", "relay", "1");
    spoke.expect("trace relayed", 1, &["from hub/relay, where ExternalSecret/relay"]);
}

fn with_a_cron_job_that_lacks_its_key(hub: &Namespace<'_>, spoke: &Namespace<'_>) {
    write(hub, "renamed", "1", json!({}));
    write(spoke, "renamed", "1", json!({format!("{REFLECTOR}/reflects"): "hub/renamed"}));
    let mut pod = variable(&["renamed"], "earlier");
    pod["restartPolicy"] = "Never".into();
    spoke.apply(&json!({"apiVersion": "batch/v1", "kind": "CronJob", "metadata": {"name": "nightly"},
        "spec": {"schedule": "@yearly", "jobTemplate": {"spec": {"template": {"spec": pod}}}}}));
    let waiting = hub.wait("renamed", "CronJob/nightly");
    spoke.kubectl("delete cronjob nightly");
    waiting.passes();
}

fn define(ns: &Namespace<'_>, group: &str, kind: &str) {
    let plural = kind.to_lowercase() + "s";
    let schema = json!({"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": true}});
    ns.apply(&json!({"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
        "metadata": {"name": format!("{plural}.{group}")},
        "spec": {"group": group, "scope": "Namespaced", "names": {"kind": kind, "plural": plural},
            "versions": [{"name": "v1", "served": true, "storage": true, "schema": schema}]}}));
    ns.kubectl(&format!("wait --for=condition=Established crd/{plural}.{group}"));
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

fn deleted_before_a_wait(hub: &Namespace<'_>) {
    write(hub, "named-v1", "named-001", json!({}));
    write(hub, "named-v2", "named-002", json!({}));
    hub.pod(json!({"name": "left"}), &variable(&["named-v1"], "a"));
    hub.kubectl("delete secret named-v1");
    let waiting = hub.wait("named-v2", "Pod/left");
    hub.kubectl("delete pod left --force");
    waiting.passes();
}

fn in_what_comes_back_after_a_revocation(hub: &Namespace<'_>) {
    use base64::prelude::{BASE64_STANDARD, Engine as _};
    let ns = &Namespace { name: "revoked", ..hub.clone() };
    ns.kubectl("create namespace revoked");
    write(ns, "db-v2", "revoked-002", json!({}));
    let pod =
        json!({"spec": {"restartPolicy": "Never", "containers": variable(&["db-v1"], "a")["containers"]}});
    ns.apply(&json!({"apiVersion": "batch/v1", "kind": "CronJob", "metadata": {"name": "backup"},
        "spec": {"schedule": "@daily", "jobTemplate": {"spec": {"template": pod}}}}));
    let labels = json!({"app": "parked"});
    ns.apply(&json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "parked"},
        "spec": {"paused": true, "replicas": 0, "selector": {"matchLabels": labels},
            "template": {"metadata": {"labels": labels}, "spec": variable(&["db-v2"], "a")}}}));
    let revisions =
        [("app", 1, "failed"), ("app", 2, "superseded"), ("app", 3, "deployed"), ("new", 1, "failed")];
    for (name, version, status) in revisions {
        let labels = json!({"name": name, "version": version.to_string(), "status": status});
        let release = BASE64_STANDARD.encode(json!({"config": {"pw": "revoked-001"}}).to_string());
        ns.apply(&json!({"apiVersion": "v1", "kind": "Secret", "type": "helm.sh/release.v1",
            "metadata": {"name": format!("{name}.v{version}"), "labels": labels}, "stringData": {"release": release}}));
    }
    let file = file_with("revoked-001");
    let line = format!("db-v2 --old-value-file {}", file.path().display());
    let waiting = ns.wait(&line, "CronJob/backup may hold an old value");
    ns.kubectl("create secret generic db-v1 --from-literal=b=x");
    waiting.shows("of Secret db-v1, it is missing key a");
    ns.kubectl("delete cronjob backup");
    waiting.shows("Deployment/parked may hold an old value");
    ns.kubectl("rollout resume deployment parked");
    for revision in ["app.v3", "new.v1"] {
        waiting.shows(&format!("Secret/{revision} may hold an old value"));
        ns.kubectl(&format!("delete secret {revision}"));
    }
    waiting.passes();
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
        spoke.apply(&first);
    }
    write(hub, "later", "later-002", json!({}));
    assert_eq!(
        copies(hub, "later"),
        ["spoke CronJob/queue oldValue stale", "spoke Deployment/paused oldValue stale"]
    );
}

fn with_an_edit_that_a_merge_will_undo(hub: &Namespace<'_>, spoke: &Namespace<'_>) {
    let backend = |value: &str| {
        store(
            hub,
            "merged",
            json!({"fake": {"data": [{"key": "k", "value": json!({"a": value}).to_string()}]}}),
        );
    };
    backend("merged-001");
    write(hub, "merged", "merged-002", json!({}));
    synced(spoke, "merged", "merged", "k", "merged-002");
    spoke.kubectl(
        r#"patch externalsecret merged --type=merge -p {"spec":{"target":{"creationPolicy":"Merge"}}}"#,
    );
    let waiting = hub.wait("merged", "differs from the store in key a");
    backend("merged-002");
    waiting.passes();
}

fn with_a_previous_password_in_the_same_file(hub: &Namespace<'_>, spoke: &Namespace<'_>) {
    write(hub, "overlap", r#"{"password": "overlap-001"}"#, json!({}));
    write(spoke, "overlap", "pg://u:overlap-001@h", json!({}));
    write(hub, "overlap", r#"{"password": "overlap-002", "old_password": "overlap-001"}"#, json!({}));
    assert_eq!(copies(hub, "overlap"), ["spoke Secret/overlap oldValue stale"]);
}

fn file_with(text: &str) -> tempfile::NamedTempFile {
    let file = tempfile::NamedTempFile::new().expect("a file");
    std::fs::write(&file, text).expect("written");
    file
}

/// The objects and keys in which `--value-file` finds `value`.
fn locations(ns: &Namespace<'_>, value: &str) -> Vec<String> {
    let file = file_with(value);
    rows(
        &ns.json(&format!("trace --value-file {}", file.path().display()), 1)["locations"],
        &["object", "keys"],
    )
}

fn inside_the_resources_of_eso(hub: &Namespace<'_>, spoke: &Namespace<'_>) {
    let applied = "kubectl.kubernetes.io/last-applied-configuration";
    let (old, group) = ("eso\"0001", "external-secrets.io");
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

fn deleted_while_it_is_required_or_written(hub: &Namespace<'_>, spoke: &Namespace<'_>) {
    define(hub, "bitnami.com", "SealedSecret");
    spoke.apply(
        &json!({"apiVersion": "bitnami.com/v1", "kind": "SealedSecret", "metadata": {"name": "sealed"}}),
    );
    let mut pod = variable(&["needed"], "a");
    pod["restartPolicy"] = "Never".into();
    spoke.apply(&json!({"apiVersion": "batch/v1", "kind": "CronJob", "metadata": {"name": "needed"},
        "spec": {"schedule": "@yearly", "jobTemplate": {"spec": {"template": {"spec": pod}}}}}));
    synced(spoke, "written", "elsewhere", "written", "written-001");
    for (name, kind, obstacle) in [
        ("needed", "cronjob", "secret spoke/needed does not exist"),
        ("written", "externalsecret", "secret spoke/written does not exist"),
        ("sealed", "sealedsecret", "SealedSecret.bitnami.com/sealed still names it"),
    ] {
        for (ns, version) in [(spoke, 1), (hub, 1), (hub, 2)] {
            write(ns, name, &format!("{name}-00{version}"), json!({}));
        }
        let waiting = hub.wait(name, "an old value is in key a");
        spoke.kubectl(&format!("delete secret {name}"));
        waiting.shows(obstacle);
        spoke.kubectl(&format!("delete {kind} {name}"));
        waiting.passes();
    }
}

fn with_a_file_that_hides_the_value(hub: &Namespace<'_>) {
    write(hub, "hidden", "hidden-001", json!({}));
    write(hub, "hidden", "hidden-002", json!({}));
    write(hub, "beside", "1", json!({}));
    let (right, data) = (file_with("hidden-001"), file_with("map[a:aGlkZGVuLTAwMQ==]"));
    assert_eq!(hub.run(&format!("trace --value-file {}", data.path().display())).code, 2);
    for (names, text, is_found) in [
        ("hidden", "hidden-001\n", true),
        ("beside hidden", "hidden-001\n", true),
        ("hidden", "hidden-001%\n", true),
        ("beside hidden", "DATABASE_CRED=hidden-001\nUSER=app\n", false),
    ] {
        let file = file_with(text);
        let flags = [&right, &file].map(|it| format!("--old-value-file {}", it.path().display())).join(" ");
        let report = hub.expect(&format!("trace {names} --wait {flags}"), 0, &[]);
        let last = report.lines().last().expect("a line");
        assert_eq!(last.contains("the given old value was found nowhere"), !is_found, "{text}: {report}");
        assert_eq!(report.contains("history has other earlier values"), !is_found, "{text}: {report}");
    }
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
}

fn in_pods_of_an_earlier_template(hub: &Namespace<'_>, _: &Namespace<'_>) {
    let ns = Namespace { name: "earlier", ..hub.clone() };
    ns.kubectl("create namespace earlier");
    write(&ns, "dropped", "dropped-001", json!({}));
    let labels = json!({"app": "a"});
    let mut template = json!({"metadata": {"labels": labels}, "spec": variable(&[], "a")});
    let spec = json!({"selector": {"matchLabels": labels}, "template": template});
    template["spec"]["restartPolicy"] = "Never".into();
    let job = json!({"template": template});
    let create = |version: &str, kind: &str, metadata: Value, spec: &Value| {
        ns.apply(&json!({"apiVersion": version, "kind": kind, "metadata": metadata, "spec": spec}));
    };
    create("apps/v1", "Deployment", json!({"name": "a"}), &spec);
    create("apps/v1", "Deployment", json!({"name": "other"}), &spec);
    create("apps/v1", "StatefulSet", json!({"name": "a"}), &spec);
    create(
        "batch/v1",
        "CronJob",
        json!({"name": "a"}),
        &json!({"schedule": "@yearly", "jobTemplate": {"spec": job}}),
    );
    let owners = owned_by("batch/v1", "CronJob", "a");
    create("batch/v1", "Job", json!({"name": "manual", "ownerReferences": owners}), &job);
    let owners =
        [("apps/v1", "ReplicaSet", "a-h"), ("apps/v1", "StatefulSet", "a"), ("batch/v1", "Job", "manual")];
    for (version, kind, name) in owners {
        let metadata = json!({"name": name, "ownerReferences": owned_by(version, kind, name)});
        ns.pod(metadata, &variable(&["dropped"], "a"));
    }
    next_second();
    write(&ns, "dropped", "dropped-002", json!({}));
    for target in ["deploy/a", "sts/a", "cj/a"] {
        ns.expect(&format!("trace {target}"), 1, &["Secret earlier/dropped", "holds an older value"]);
    }
    ns.status("pod/a", json!({"phase": "Succeeded"}));
    ns.expect("trace sts/a deploy/other", 0, &["No Secret is used."]);

    let mut mounting = variable(&[], "a");
    mounting["volumes"] = json!([{"name": "v",
        "csi": {"driver": "secrets-store.csi.k8s.io", "volumeAttributes": {"secretProviderClass": "vault"}}}]);
    ns.pod(json!({"name": "csi", "ownerReferences": owned_by("apps/v1", "StatefulSet", "a")}), &mounting);
    ns.expect("trace sts/a", 4, &["SecretProviderClass/vault"]);

    ns.kubectl("create role workload --verb=get --resource=deployments");
    ns.kubectl("create rolebinding workload --role=workload --user=earlier");
    let user = ns.restricted("secrets");
    ns.deployment("using", json!({}), &variable(&["dropped"], "a"));
    user.expect("trace deploy/using", 4, &["Secret earlier/dropped"]);
    let output = user.run("trace deploy/a --wait");
    assert!(
        output.code == 3 && output.stderr.contains("the Secrets of deployment/a are unknown"),
        "{}",
        output.stderr
    );
}

fn with_an_old_value_and_no_secret(hub: &Namespace<'_>, _: &Namespace<'_>) {
    let container = json!({"name": "c", "image": "app", "env": [{"name": "P", "value": "direct-001"}]});
    hub.deployment("inline", json!({}), &json!({"containers": [container]}));
    let file = file_with("direct-001");
    let trace =
        |target: &str| hub.run(&format!("trace {target} --wait --old-value-file {}", file.path().display()));
    assert!(trace("deploy/inline").stderr.contains("coffer trace --value-file FILE"));
    for target in ["deploy/inline", "deploy/inline cm/any", "cm/any", "-A", "--all", "any --skip-copies"] {
        assert_eq!(trace(target).code, 2, "{target}");
    }
    let absent = format!("trace absent --old-value-file {}", file.path().display());
    hub.expect(&absent, 1, &["an old value is in key c/P"]);
    hub.expect("trace deploy/inline --wait", 0, &["Not checked: values in ConfigMaps and pod specs"]);
}

fn of_an_unrecognized_field(hub: &Namespace<'_>, spoke: &Namespace<'_>) {
    let settings = |value: &str| format!("SERVER=unnamed.example\nDB_PW={value}\nDEBUG=false");
    write(hub, "unnamed", &settings("unnamed-002"), json!({}));
    write(spoke, "unnamed", "postgres://app:unnamed-001@db/app", json!({}));
    write(spoke, "unnamed-host", "unnamed.example", json!({}));
    let file = file_with(&settings("unnamed-001"));
    let found = copies(hub, &format!("unnamed --old-value-file {}", file.path().display()));
    assert_eq!(found, ["spoke Secret/unnamed oldValue stale"]);
}

fn of_a_value_that_was_emptied(hub: &Namespace<'_>, _: &Namespace<'_>) {
    hub.kubectl("create secret generic emptied --from-literal=a=emptied-001 --from-literal=token=");
    hub.kubectl(r#"patch secret emptied -p {"data":{"a":""}}"#);
    let file = file_with("emptied-001");
    let line = format!("trace emptied --old-value-file {}", file.path().display());
    hub.expect("trace emptied", 0, &["! the new value of key a is empty"]);
    hub.expect(&line, 4, &["--acknowledge Key/a"]);
    hub.expect(&format!("{line} --acknowledge Key/a"), 0, &[]);
}

fn under_nested_encodings(hub: &Namespace<'_>, spoke: &Namespace<'_>) {
    write(hub, "nested", "nested&x@1", json!({}));
    write(hub, "nested", "nested&x@2", json!({}));
    write(spoke, "nested", r#"{"dsn":"postgres://u:nested\u0026x%401@h/db"}"#, json!({}));
    assert_eq!(copies(hub, "nested"), ["spoke Secret/nested oldValue stale"]);
}

fn in_a_deleted_config_map_that_is_written(hub: &Namespace<'_>, spoke: &Namespace<'_>) {
    spoke.apply(&json!({"apiVersion": "external-secrets.io/v1", "kind": "ExternalSecret", "metadata": {"name": "generic"},
        "spec": {"target": {"manifest": {"apiVersion": "v1", "kind": "ConfigMap"}},
            "dataFrom": [{"extract": {"key": "generic"}}]}}));
    spoke.kubectl("create configmap generic --from-literal=a=generic-001");
    write(hub, "generic", "generic-001", json!({}));
    write(hub, "generic", "generic-002", json!({}));
    let waiting = hub.wait("generic", "an old value is in key a");
    spoke.kubectl("delete configmap generic");
    waiting.shows("ExternalSecret/generic still writes it");
    spoke.kubectl("delete externalsecret generic");
    waiting.passes();
}

fn in_an_ephemeral_container(_: &Namespace<'_>, spoke: &Namespace<'_>) {
    spoke.pod(json!({"name": "debugged"}), &variable(&[], "a"));
    spoke.kubectl("debug debugged --image=app --container=debug --env=P=debugged-001");
    assert_eq!(locations(spoke, "debugged-001"), [r#"Pod/debugged ["debug/P"]"#]);
}

fn while_a_workload_moves_to_another_secret(hub: &Namespace<'_>, _: &Namespace<'_>) {
    let ns = Namespace { name: "moving", ..hub.clone() };
    ns.kubectl("create namespace moving");
    write(&ns, "second", "moving-002", json!({}));
    ns.expect("trace second --wait --ignore-copy Secret/backup", 0, &["ignored copies and their pods"]);
    let template = json!({"metadata": {"labels": {"app": "a"}}, "spec": variable(&["second"], "a")});
    ns.apply(&json!({"apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": {"name": "a"},
        "spec": {"replicas": 0, "selector": {"matchLabels": {"app": "a"}}, "template": template}}));
    let metadata = json!({"name": "a-0", "ownerReferences": owned_by("apps/v1", "StatefulSet", "a")});
    ns.pod(metadata, &variable(&["pruned"], "a"));
    let waiting = ns.wait("sts/a", "moving/pruned does not exist");
    let of_pod = ns.wait("pod/a-0", "moving/pruned does not exist");
    ns.kubectl("delete pod a-0 --force");
    waiting.passes();
    of_pod.passes();
}

fn unless_the_old_value_is_given(hub: &Namespace<'_>) {
    write(hub, "partly", "partly-001", json!({}));
    write(hub, "partly", "partly-002", json!({}));
    hub.expect("trace partly --wait", 0, &["copies of earlier values that trace has not seen"]);
    let file = file_with("partly-001");
    let text = hub.expect(&format!("trace partly --wait --old-value-file {}", file.path().display()), 0, &[]);
    assert!(!text.contains("copies of earlier values"), "{text}");
}

fn while_a_secret_is_rotated_by_renaming(hub: &Namespace<'_>, _: &Namespace<'_>) {
    let ns = Namespace { name: "renaming", ..hub.clone() };
    ns.kubectl("create namespace renaming");
    for name in ["first", "second"] {
        ns.kubectl(&format!(
            "create secret generic {name} --from-literal=a={name}-0017 --from-literal=b=renaming-042"
        ));
    }
    write(&ns, "dsn", "postgres://app:first-0017@db/app", json!({}));
    write(&ns, "beside", "first-0017", json!({}));
    write(&ns, "unrotated", "renaming-042", json!({}));
    let template =
        json!({"metadata": {"labels": {"app": "a"}}, "spec": variable(&["second", "dsn", "beside"], "a")});
    ns.apply(&json!({"apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": {"name": "a"},
        "spec": {"replicas": 0, "selector": {"matchLabels": {"app": "a"}}, "template": template}}));
    let metadata = json!({"name": "a-0", "ownerReferences": owned_by("apps/v1", "StatefulSet", "a")});
    ns.pod(metadata, &variable(&["first", "dsn", "beside"], "a"));
    ns.status("pod/a-0", json!({"conditions": [{"type": "Ready", "status": "False"}]}));
    let waiting = ns.wait("sts/a", "waiting");
    ns.kubectl("delete secret first");
    waiting.shows("renaming/first does not exist");
    ns.kubectl("delete pod a-0 --force");
    for name in ["beside", "dsn"] {
        waiting.shows(&format!("Secret/{name} in renaming: an old value is in key a"));
        write(&ns, name, "second-0017", json!({}));
    }
    waiting.passes();
}
