//! The workloads that a revocation takes for broken by a correction, among others that only look so.

use std::collections::BTreeSet;

use super::*;

fn start_server(etcd: &Etcd) -> KubeApiserver {
    let more = ["--etcd-compaction-interval=0".to_owned()];
    KubeApiserver::start(etcd, &ApiserverOptions { more: &more, ..ApiserverOptions::default() })
}

fn home<'a>(server: &'a KubeApiserver, etcd: &'a Etcd) -> Namespace<'a> {
    let home = Namespace {
        server,
        etcd,
        name: "home",
        shares_values: false,
        kubeconfig: server.kubeconfig().into(),
    };
    home.kubectl("create namespace home");
    home.apply(&json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": "n"}}));
    home
}

/// It has a server of its own, because it compares the pods of the whole cluster.
#[test]
fn a_revocation_waits_only_for_workloads_that_a_correction_can_have_broken() {
    let etcd = Etcd::start();
    let server = start_server(&etcd);
    let home = home(&server, &etcd);
    let tenant = Namespace { name: "tenant", ..home.clone() };
    home.kubectl("create namespace tenant");
    for (user, password) in [("blue", "first-0001"), ("green", "second@0002")] {
        home.apply(&json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "db"},
            "stringData": {"user": user, "password": password, "kept": "kept@0003"}}));
    }
    // It keeps both waits running until every edit is made.
    write(&home, "gate", "first-0001", json!({}));
    next_second();
    let mut expected = [variables(&home), troubles(&tenant), revisions(&tenant)].concat();
    let edits = [
        ("args-emptied", "--password=", true),
        ("args-mistyped", "--password=second@000", true),
        ("args-corrected", "--password=second@0002", false),
        ("args-dropped", "--password-file=/p", false),
    ];
    let start = |name: &str, argument: &str| {
        let mut spec = container(json!([]));
        // Neither an unrelated variable nor a mount, such as that of the token, excuses an argument.
        match name {
            "args-emptied" => spec["containers"][0]["env"] = json!([{"name": "TZ", "value": "UTC"}]),
            "args-mistyped" => {
                spec["volumes"] = json!([{"name": "v", "emptyDir": {}}]);
                spec["containers"][0]["volumeMounts"] = json!([{"name": "v", "mountPath": "/v"}]);
            }
            _ => {}
        }
        spec["containers"][0]["args"] = json!([argument]);
        home.pod(json!({"name": name}), &spec);
    };
    edits.iter().for_each(|(name, ..)| start(name, "--password=first-0001"));

    let file = file_with("first-0001");
    let line = format!("db --old-value-file {}", file.path().display());
    let mut listing = home.wait(&format!("{line} --acknowledge *:Pod/* -o json"), "an old value");
    let blocked = home.wait(&line, "an old value");
    for (name, argument, is_flawed) in edits {
        let state = json!({"terminated": {"exitCode": 0}});
        home.status(&format!("pod/{name}"), json!({"containerStatuses": [{"name": "c", "state": state}]}));
        home.kubectl(&format!("delete pod {name} --force"));
        start(name, argument);
        expected.extend(is_flawed.then_some((home.name, name)));
    }
    write(&home, "gate", "second@0002", json!({}));

    let (code, log) = (until("the report", || listing.process.ended()), listing.process.log());
    assert_eq!(code, 0, "{log}");
    let mut values = serde_json::Deserializer::from_str(&log[log.find("\n{").expect("JSON")..]).into_iter();
    let report: Value = values.next().expect("a report").expect("JSON");
    let found = rows(&report["copies"], &["namespace", "object", "verdict"]);
    expected.sort_unstable();
    assert_eq!(
        Vec::from_iter(found.iter().filter_map(|it| it.strip_suffix(" unknown")).collect::<BTreeSet<_>>()),
        Vec::from_iter(expected.iter().map(|(namespace, name)| format!("{namespace} Pod/{name}")))
    );
    let delete = |(name, pod): &(&'static str, &str)| {
        Namespace { name, ..home.clone() }.kubectl(&format!("delete pod {pod} --force"));
    };
    expected[1..].iter().for_each(delete);
    blocked.shows("key c/args had an earlier value of key password");
    delete(&expected[0]);
    blocked.passes();
}

/// It has a server of its own, because its pods block other waits for an hour.
#[test]
fn a_revocation_waits_for_the_grace_period_of_a_pod_that_was_deleted_by_force() {
    let etcd = Etcd::start();
    let server = start_server(&etcd);
    let hub = &home(&server, &etcd);
    write(hub, "forced", "forced-001", json!({}));
    for name in ["draining", "ended"] {
        let mut spec = variable(&["forced"], "a");
        spec["terminationGracePeriodSeconds"] = 3600.into();
        hub.pod(json!({"name": name}), &spec);
    }
    next_second();
    write(hub, "forced", "forced-002", json!({}));
    let file = file_with("forced-001");
    let line = format!("forced --old-value-file {}", file.path().display());
    let waiting = hub.wait(&line, "holds an older value");
    // A kubelet reports the end of the containers before it removes the pod.
    let state = json!({"terminated": {"exitCode": 0}});
    hub.status("pod/ended", json!({"containerStatuses": [{"name": "c", "state": state}]}));
    hub.kubectl("delete pod ended draining --force");
    waiting.shows("pod draining was deleted by force");
    drop(hub.wait(&line, "pod draining was deleted by force"));
    // Nothing but their deletion connects these with the Secret.
    hub.kubectl("create secret generic replaced --from-literal=a=forced-001");
    let literal = container(json!([{"name": "P", "value": "forced-001"}]));
    for (name, mut spec) in [("copying", variable(&["replaced"], "a")), ("stating", literal)] {
        spec["terminationGracePeriodSeconds"] = 3600.into();
        hub.pod(json!({"name": name}), &spec);
    }
    hub.kubectl("delete secret/replaced pod/copying pod/stating --force");
    let mut line = format!("{line} --acknowledge Pod/draining");
    for name in ["copying", "stating"] {
        drop(hub.wait(&line, &format!("pod {name} was deleted by force")));
        line += &format!(" --acknowledge Pod/{name}");
    }
    hub.expect(&format!("trace --wait {line} --timeout 2m"), 0, &[]);
    // This user may list everything, but cannot see the deletions.
    let restricted = hub.restricted("pods");
    hub.kubectl("create clusterrole lister --verb=get,list --resource=*.*");
    hub.kubectl(&format!("create clusterrolebinding lister --clusterrole=lister --user={}", hub.name));
    drop(restricted.wait(&line, "such as deleted pods"));
}

pub(super) fn after_a_secret_was_created_again(hub: &Namespace<'_>, spoke: &Namespace<'_>) {
    let create = |ns: &Namespace<'_>, value: &str| {
        ns.kubectl("delete secret recreated --ignore-not-found");
        // Other writes come between a deletion and the creation.
        (0..5).for_each(|it| write(ns, "busy", &it.to_string(), json!({})));
        write(ns, "recreated", value, json!({}));
    };
    create(hub, "recreated-000");
    write(hub, "recreated", "recreated-001", json!({}));
    create(spoke, "recreated-001");
    create(hub, "recreated-002\n");
    assert_eq!(copies(hub, "recreated"), ["spoke Secret/recreated oldValue stale"]);
    let file = file_with("recreated-001");
    let line = format!("recreated --old-value-file {}", file.path().display());
    create(spoke, "recreated-002");
    drop(hub.wait(&line, "key a has gained white space"));
    create(hub, "recreated-002");
    create(spoke, "recreated-002\n");
    let waiting = hub.wait(&line, "Secret/recreated in spoke");
    create(spoke, "recreated-002");
    waiting.passes();
}

pub(super) fn behind_a_job_that_has_failed_since(hub: &Namespace<'_>) {
    let run = |name: &str, ends: [&str; 2]| {
        let mut spec = variable(&["batch"], "a");
        spec["restartPolicy"] = "Never".into();
        let job = hub.apply(&json!({"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": name},
            "spec": {"template": {"spec": spec}}}));
        let time = &job["metadata"]["creationTimestamp"];
        let conditions = ends.map(|it| json!({"type": it, "status": "True"}));
        let completed = (ends[1] == "Complete").then_some(time);
        hub.status(
            &format!("job/{name}"),
            json!({"startTime": time, "completionTime": completed, "conditions": conditions}),
        );
    };
    let (failure, success) = (["FailureTarget", "Failed"], ["SuccessCriteriaMet", "Complete"]);
    write(hub, "batch", "batch-001", json!({}));
    run("failed-earlier", failure);
    run("worked-earlier", success);
    next_second();
    hub.kubectl(r#"patch secret batch -p {"stringData":{"a":"batch-002"}}"#);
    let file = file_with("batch-001");
    let line = format!("batch --old-value-file {}", file.path().display());
    hub.expect(&format!("trace --wait {line}"), 0, &[]);
    run("worked-first", success);
    run("failed", failure);
    next_second();
    let waiting = hub.wait(&line, "Job/failed in hub: it has failed since the change");
    run("worked", success);
    waiting.passes();
}

pub(super) fn behind_a_namesake_that_was_emptied_or_deleted(hub: &Namespace<'_>, spoke: &Namespace<'_>) {
    write(hub, "namesake", "namesake-002", json!({}));
    write(spoke, "namesake", "${PASSWORD}", json!({}));
    let mut spec = variable(&["namesake"], "a");
    spec["restartPolicy"] = "Never".into();
    spoke.apply(&json!({"apiVersion": "batch/v1", "kind": "CronJob", "metadata": {"name": "nightly"},
        "spec": {"schedule": "@daily", "jobTemplate": {"spec": {"template": {"spec": spec}}}}}));
    let file = file_with("namesake-001");
    let line = format!("namesake --old-value-file {}", file.path().display());
    let waiting = hub.wait(&line, "key a is empty or a placeholder");
    spoke.kubectl("delete secret namesake");
    waiting.shows("it requires Secret namesake");
    write(spoke, "namesake", "namesake-002", json!({}));
    waiting.passes();
}

/// The namespaces and names of the pods that block a wait.
type Blocking = Vec<(&'static str, &'static str)>;

fn variables(ns: &Namespace<'_>) -> Blocking {
    let literal = |name: &str, value: &str| json!({"name": name, "value": value});
    let from = |key: &str| json!({"name": "P", "valueFrom": {"secretKeyRef": {"name": "db", "key": key}}});
    let mut blocking = Vec::new();
    for (name, variables, blocks) in [
        ("url-changed", [from("password"), literal("URL", "db://app:$(P)@db")], true),
        ("url-kept", [from("kept"), literal("URL", "db://app:$(P)@db")], false),
        ("user-old", [from("password"), literal("DB_USER", "blue")], true),
        ("user-old-literal", [literal("P", "second@0002"), literal("DB_USER", "blue")], true),
        ("user-new", [from("password"), literal("DB_USER", "green")], false),
        ("user-unrelated", [literal("P", "unrelated"), literal("DB_USER", "blue")], false),
    ] {
        ns.pod(json!({"name": name}), &container(json!(variables)));
        blocking.extend(blocks.then_some((ns.name, name)));
    }
    blocking
}

/// Unready pods with a Secret that was written after the change.
fn troubles(ns: &Namespace<'_>) -> Blocking {
    write(ns, "own", "", json!({}));
    let from = |name: &str, key: &str| {
        container(json!([{"name": "P", "valueFrom": {"secretKeyRef": {"name": name, "key": key}}}]))
    };
    let mut undelivered = container(json!([]));
    undelivered["imagePullSecrets"] = json!([{"name": "own"}]);
    undelivered["volumes"] = json!([{"name": "v", "secret": {"secretName": "own"}}]);
    // However long the test takes, the second time is recent.
    let (long_ago, recently) = ("2020-01-01T00:00:00Z", "2100-01-01T00:00:00Z");
    let waiting = |reason: &str| json!({"waiting": {"reason": reason}});
    let running = json!({"running": {"startedAt": recently}});
    let mut blocking = Vec::new();
    for (name, spec, state, since, blocks) in [
        ("crashing", from("own", "a"), waiting("CrashLoopBackOff"), recently, true),
        ("crashing-earlier", from("own", "a"), waiting("CrashLoopBackOff"), long_ago, false),
        ("crashing-undelivered", undelivered, waiting("CrashLoopBackOff"), recently, false),
        ("starting", from("own", "a"), running.clone(), recently, false),
        ("standby", from("own", "a"), running, long_ago, false),
        ("without-key", from("own", "b"), waiting("ContainerCreating"), recently, true),
        ("without-secret", from("gone", "a"), waiting("CreateContainerConfigError"), recently, true),
    ] {
        ns.pod(json!({"name": name}), &spec);
        let ready = json!({"type": "Ready", "status": "False", "lastTransitionTime": since});
        let status = json!({"conditions": [ready], "containerStatuses": [{"name": "c", "state": state}]});
        ns.status(&format!("pod/{name}"), status);
        blocking.extend(blocks.then_some((ns.name, name)));
    }
    blocking
}

/// Pods whose earlier revisions have the old value. Each stands for a workload, which has no controller here.
fn revisions(ns: &Namespace<'_>) -> Blocking {
    let spec = |value: &str| container(json!([{"name": "P", "value": value}]));
    let mut blocking = Vec::new();
    for (name, kind, before, now, blocks) in [
        ("set-mistyped", "ReplicaSet", "first-0001", "second@000", true),
        ("set-corrected", "ReplicaSet", "first-0001", "second@0002", false),
        ("set-unrelated", "ReplicaSet", "unrelated", "second@000", false),
        ("revision-mistyped", "ControllerRevision", "first-0001", "second@000", true),
    ] {
        let labels = json!({"app": name});
        let template = json!({"metadata": {"labels": labels}, "spec": spec(before)});
        let mut revision = match kind {
            "ReplicaSet" => {
                json!({"spec": {"replicas": 0, "selector": {"matchLabels": labels}, "template": template}})
            }
            _ => json!({"revision": 1, "data": {"spec": {"template": template}}}),
        };
        (revision["apiVersion"], revision["kind"]) = ("apps/v1".into(), kind.into());
        revision["metadata"] = json!({"name": name, "ownerReferences": owned_by("v1", "Pod", name)});
        ns.apply(&revision);
        ns.pod(json!({"name": name}), &spec(now));
        blocking.extend(blocks.then_some((ns.name, name)));
    }
    blocking
}

/// A pod spec with a probe, which spares it the probation.
fn container(variables: Value) -> Value {
    let mut spec = variable(&[], "a");
    spec["containers"][0]["env"] = variables;
    spec["containers"][0]["readinessProbe"] = json!({"tcpSocket": {"port": 80}});
    spec
}
