//! Only what needs a person is reported as stale.

use k8s_openapi::ByteString;

use super::monitor::{Monitor, admin};
use super::*;

/// The Secrets that get a harmless write, each named after that write.
const EDITED: [&str; 8] = [
    "label",
    "other-key",
    "annotation",
    "recreated",
    "reverted",
    "apply-label",
    "apply-new-key",
    "apply-other-key",
];
/// The ExternalSecrets that get a harmless write, each named after that write.
const SYNCED: [&str; 5] = ["es-refresh", "es-label", "es-other-key", "es-new-key", "es-force-sync"];

#[test]
fn harmless_writes_and_healthy_changes_raise_no_alarm() {
    let etcd = Etcd::start();
    let server = KubeApiserver::start_with_roles(&etcd, &ApiserverOptions::default());
    let ns = admin(&server, &etcd);
    ns.apply(&json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": "n"}}));
    install_crds(&server.kubectl());
    // Without its record of when each key changed, the operator writes Secrets as ESO does.
    let _operator = ns.operator("--record-source-versions=false");
    let monitor = Monitor::start(&ns, &["--files-read-once", "-n", "kube-public"]);

    std::thread::scope(|scope| {
        scope.spawn(|| harmless_writes(&ns));
        scope.spawn(|| real_problems(&Namespace { name: "kube-public", ..ns.clone() }, &monitor));
        scope.spawn(|| a_restart(&Namespace { name: "kube-system", ..ns.clone() }));
        scope.spawn(|| a_rotation(&Namespace { name: "kube-node-lease", ..ns.clone() }));
    });
}

/// A Secret whose keys `a`, `b` and `c` have these values, as far as there are any. `label` is its label `version`.
fn secret(name: &str, label: &str, values: &[&str]) -> Value {
    let data = ["a", "b", "c"].into_iter().zip(values.iter().map(|it| json!(ByteString((*it).into()))));
    json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": name, "labels": {"version": label}},
        "data": Value::from_iter(data)})
}

/// Writes a [`secret`]. A name that starts with `apply-` gets a client-side apply, and the others a server-side one.
fn write(ns: &Namespace<'_>, name: &str, label: &str, values: &[&str]) {
    let object = secret(name, label, values);
    if name.starts_with("apply-") {
        ns.server.kubectl().apply(&object.to_string());
    } else {
        ns.apply(&object);
    }
}

/// Waits until the monitor flags exactly the `expected` Secrets, each given as `NAME VERDICT`.
fn await_flagged(monitor: &Monitor, expected: &[&str]) {
    until(&expected.join(", "), || {
        let series = monitor.await_series(&["complete"]);
        let flagged = series.keys().filter_map(|it| it.strip_prefix("secret_verdict")?.split_once("secret="));
        let flagged = Vec::from_iter(flagged.map(|it| it.1.replace(",verdict=", " ").replace('}', "")));
        (flagged == expected).then_some(())
    });
}

fn harmless_writes(ns: &Namespace<'_>) {
    let monitor = Monitor::start(ns, &["-n", ns.name]);
    let store = |other: &str| {
        let data = json!([{"key": "fixed", "value": OLD}, {"key": "other", "value": other}]);
        ns.apply(
            &json!({"apiVersion": "external-secrets.io/v1", "kind": "SecretStore", "metadata": {"name": "s"},
            "spec": {"provider": {"fake": {"data": data}}}}),
        );
    };
    let external = |name: &str, remote: &[&str]| {
        let data = ["a", "b"]
            .iter()
            .zip(remote)
            .map(|(key, it)| json!({"secretKey": key, "remoteRef": {"key": it}}));
        ns.apply(&json!({"apiVersion": "external-secrets.io/v1", "kind": "ExternalSecret", "metadata": {"name": name},
            "spec": {"refreshInterval": "3s", "secretStoreRef": {"name": "s"}, "data": Value::from_iter(data)}}));
    };

    store("1");
    for name in SYNCED.into_iter().chain(["es-failing"]) {
        external(name, if name == "es-other-key" { &["fixed", "other"] } else { &["fixed"] });
    }
    // No pod keeps the value of these: one is mounted, one pulls an image, and one belongs to a finished pod.
    let unheld = ["db", "pull", "job"];
    EDITED.iter().chain(&unheld).chain(&["last"]).for_each(|name| write(ns, name, "1", &[OLD, "1"]));
    ns.kubectl("wait --for=condition=Ready externalsecrets --all --timeout=170s");
    next_second();

    let mut spec = variable(&[&EDITED[..], &SYNCED, &["last"]].concat(), "a");
    spec["imagePullSecrets"] = json!([{"name": "pull"}]);
    ns.pod(json!({"name": "shop"}), &spec);
    ns.pod(json!({"name": "files"}), &mount());
    ns.pod(json!({"name": "job"}), &variable(&["job"], "a"));
    ns.status("pod/job", json!({"phase": "Succeeded"}));
    await_flagged(&monitor, &[]);
    // A container that has started within 5 s of a reverted change may have read it.
    (0..6).for_each(|_| next_second());

    unheld.iter().chain(&["reverted"]).for_each(|name| write(ns, name, "1", &[NEW, "1"]));
    ["label", "apply-label"].iter().for_each(|name| write(ns, name, "2", &[OLD, "1"]));
    ["other-key", "apply-other-key"].iter().for_each(|name| write(ns, name, "1", &[OLD, "2"]));
    write(ns, "apply-new-key", "1", &[OLD, "1", "1"]);
    ns.kubectl("annotate secret annotation backup=now");
    ns.kubectl("delete secret recreated");
    ["recreated", "reverted"].iter().for_each(|name| write(ns, name, "1", &[OLD, "1"]));

    store("2");
    external("es-new-key", &["fixed", "fixed"]);
    external("es-failing", &["typo"]);
    ns.kubectl("label externalsecret es-label version=2");
    ns.kubectl("annotate externalsecret es-force-sync force-sync=1");

    for (name, path) in [
        ("es-other-key", "{.data.b}"),
        ("es-new-key", "{.data.b}"),
        ("es-label", "{.metadata.labels.version}"),
        ("es-force-sync", "{.metadata.annotations.force-sync}"),
    ] {
        let read = || ns.kubectl(&format!("get secret {name} -ojsonpath={path}"));
        until(name, || (!["", "MQ=="].contains(&read().trim())).then_some(()));
    }

    // The monitor has seen all those writes once it has seen this one.
    write(ns, "last", "1", &[NEW, "1"]);
    await_flagged(&monitor, &["es-failing stale", "last stale"]);

    // A listing compares no values, and says so.
    let listed = rows(&ns.json("trace --all", 1)["secrets"], &["name", "standing"]);
    assert!(listed.contains(&"label possiblyStale".to_owned()), "{listed:?}");
    let brief = run(crate::quiet().env("KUBECONFIG", &ns.kubeconfig).args(["trace", "--all"])).stdout;
    let last = brief.lines().last().expect("a line");
    assert!(
        last.contains("possibly stale")
            && last.ends_with("Not checked: the sources' values and 4 more; see -v."),
        "{last}"
    );
}

/// Changes that leave a pod with an old value, each of which must be flagged.
fn real_problems(ns: &Namespace<'_>, monitor: &Monitor) {
    let changed = ["db", "job", "sub-path", "variable"];
    changed.iter().chain(&["deleted", "removed"]).for_each(|name| write(ns, name, "1", &[OLD, "1"]));
    next_second();

    let mut whole = variable(&["variable", "deleted"], "a");
    let mut sub_path = mount();
    whole["containers"][0]["envFrom"] = json!([{"secretRef": {"name": "removed"}}]);
    sub_path["volumes"][0]["secret"]["secretName"] = "sub-path".into();
    sub_path["containers"][0]["volumeMounts"][0]["subPath"] = "a".into();
    for (name, spec) in [("whole", whole), ("sub-path", sub_path), ("files", mount())] {
        ns.pod(json!({"name": name}), &spec);
    }
    ns.pod(
        json!({"name": "job", "ownerReferences": owned_by("batch/v1", "Job", "job")}),
        &variable(&["job"], "a"),
    );
    await_flagged(monitor, &[]);

    (0..2).for_each(|_| next_second());
    changed.iter().for_each(|name| write(ns, name, "1", &[NEW, "1"]));
    write(ns, "removed", "1", &[OLD]);
    ns.kubectl("delete secret deleted");
    await_flagged(
        monitor,
        &["db stale", "deleted stale", "job stale", "removed stale", "sub-path stale", "variable stale"],
    );
}

/// A rotation is in progress until it is stuck. The test writes the operator's rotation record itself.
fn a_rotation(ns: &Namespace<'_>) {
    let monitor = Monitor::start(ns, &["-n", ns.name]);
    let record = |stage: &str, stuck: bool| {
        let rotation = json!({"target": "db", "stage": stage, "stuck": stuck, "obstacle": "the obstacle"});
        ns.apply(&json!({"apiVersion": "v1", "kind": "Secret", "type": "coffer.dev/previous-values",
            "metadata": {"name": "db.previous", "annotations": {"coffer.dev/rotation": rotation.to_string()}}}));
    };

    ["db", "db.generated"].iter().for_each(|name| ns.secret(name));
    ns.kubectl("label secret db.generated coffer.dev/internal=generated");
    ns.kubectl(r#"annotate secret db coffer.dev/credentials-db={"companion":"db.previous"}"#);
    next_second();
    ns.deployment("web", json!({}), &variable(&["db"], "a"));
    next_second();

    ns.rotate("db");
    record("rolling", false);
    let text = ns.expect("trace db", 1, &["\n\n→ rotation in progress: rolling", "\nIn progress"]);
    assert!(!text.contains('✗') && !text.contains("coffer restart"), "{text}");
    assert_eq!(rows(&ns.json("trace --all", 1)["secrets"], &["name", "standing"]), ["db inProgress"]);
    await_flagged(&monitor, &["db inProgress"]);
    assert!(!monitor.series().keys().any(|it| it.contains("=current") || it.contains("=stale")));

    ns.kubectl("delete deployment/web pod/web --force");
    record("retiring", true);
    for line in ["trace db", "trace --all"] {
        ns.expect(line, 1, &["rotation stalled: retiring; the obstacle", "es/db --status"]);
    }
    await_flagged(&monitor, &["db stale"]);
    record("finished", false);
    await_flagged(&monitor, &[]);
}

/// A restart is in progress until it halts. The monitor starts late, so it knows only what the restart record has.
fn a_restart(ns: &Namespace<'_>) {
    let observe = |name: &str, generation: u8| {
        let status = json!({"observedGeneration": generation, "replicas": generation, "updatedReplicas": 1,
            "readyReplicas": 1, "availableReplicas": 1});
        ns.status(&format!("deployment/{name}"), status);
    };

    ["db", "label"].iter().for_each(|name| write(ns, name, "1", &[OLD]));
    ns.kubectl("create serviceaccount default");
    next_second();
    let spec = variable(&["db", "label"], "a");
    for name in ["first", "second"] {
        ns.deployment(name, json!({}), &spec);
        ns.kubectl(&format!("label pod {name} app={name}"));
        observe(name, 1);
    }

    next_second();
    write(ns, "db", "1", &[NEW]);
    let mut command = crate::quiet();
    let directory = tempfile::tempdir().expect("a directory");
    command.env("KUBECONFIG", &ns.kubeconfig).args(["restart", "db", "label", "--wait", "-n", ns.name]);
    let mut restart = Process::start("restart", &mut command, directory.path());
    let annotations: Value = until("the first restart", || {
        assert_eq!(restart.ended(), None, "{}", restart.log());
        serde_json::from_str(
            &ns.kubectl("get deployment first -ojsonpath={.spec.template.metadata.annotations}"),
        )
        .ok()
    });

    write(ns, "label", "2", &[OLD]);
    let text = ns.expect("trace db", 1, &["\n\n→ restart in progress: 0 of 2 workloads done"]);
    assert!(!text.contains('✗') && !text.contains("restart it"), "{text}");
    let listed = rows(&ns.json("trace --all", 1)["secrets"], &["name", "standing"]);
    assert_eq!(listed, ["db inProgress", "label current"]);
    await_flagged(&Monitor::start(ns, &["-n", ns.name]), &["db inProgress"]);

    ns.pod(json!({"name": "new", "annotations": annotations, "labels": {"pod-template-hash": "i", "app": "first"},
        "ownerReferences": owned_by("apps/v1", "ReplicaSet", "first-i")}), &spec);
    let now = jiff::Timestamp::now().to_string();
    let crashing = json!({"name": "c", "restartCount": 5, "state": {"waiting": {"reason": "CrashLoopBackOff"}},
        "lastState": {"terminated": {"exitCode": 1, "startedAt": now, "finishedAt": now}}});
    ns.status("pod/new", json!({"containerStatuses": [crashing]}));
    observe("first", 2);

    until("the halt", || ns.run("trace db").stdout.contains("\n\n✗ restart stalled").then_some(()));
    let text = ns.expect("trace db", 1, &["--status", "its restart is on hold"]);
    assert!(!text.contains("restart it"), "{text}");
    ns.expect("trace --all", 1, &["✗ kube-system/db: restart stalled"]);
}
