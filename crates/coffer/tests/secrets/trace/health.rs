//! The health of pods and owners, and consumers about which there is little evidence.

use super::*;

/// A time `seconds` from now.
fn time(seconds: i64) -> String {
    jiff::Timestamp::from_second(jiff::Timestamp::now().as_second() + seconds).expect("a time").to_string()
}

/// Sets the state of a pod's container and its readiness, as a kubelet does.
fn report(ns: &Namespace<'_>, pod: &str, ready: bool, mut container: Value) {
    (container["name"], container["ready"]) = ("c".into(), ready.into());
    let status = if ready { "True" } else { "False" };
    let conditions = ["Ready", "ContainersReady"].map(|kind| json!({"type": kind, "status": status}));
    ns.status(&format!("pod/{pod}"), json!({"conditions": conditions, "containerStatuses": [container]}));
}

/// The state of a container that crashed at once. Its message contains a value, as a program's last log lines can.
fn crash() -> Value {
    json!({"terminated": {"exitCode": 3, "message": OLD, "startedAt": time(-2), "finishedAt": time(-1)}})
}

pub(super) fn crashing_pods_are_not_current_and_are_not_restarted(ns: &Namespace<'_>) {
    ns.secret("db");
    ns.secret("pull");
    next_second();
    let mut spec = variable(&["db"], "a");
    spec["imagePullSecrets"] = json!([{"name": "pull"}]);
    ns.deployment("web", json!({}), &spec);

    let waiting = |reason: &str| json!({"waiting": {"reason": reason, "message": OLD}});
    report(ns, "web", false, json!({"state": waiting("CrashLoopBackOff"), "lastState": crash()}));
    let finding = "Deployment/web (1 pod) is failing: container c is in CrashLoopBackOff after exit code 3";
    ns.expect("trace db", 1, &[finding, "kubectl describe pod -n crashing web"]);
    let life = ns.json("trace db --verify", 1);
    assert_eq!(rows(&life["consumers"], &["state", "verdict", "needsRestart"]), ["current stale false"]);
    assert_eq!(rows(&life["workloads"], &["verdict", "fix"]), ["stale "]);
    ns.expect("trace db --wait --verify --timeout 2s", 124, &[]);

    let all = rows(&ns.json("trace --all", 1)["secrets"], &["name", "findings"]);
    assert_eq!(all, [r#"db ["1 pod failing"]"#, "pull []"]);
    assert_eq!(rows(&ns.json("restart db", 0)["workloads"], &["action"]), ["notNeeded"]);

    report(ns, "web", false, json!({"state": waiting("ImagePullBackOff")}));
    ns.expect("trace pull", 1, &["container c is in ImagePullBackOff"]);

    // Without a readiness probe, a pod is ready between two crashes.
    let running = json!({"running": {"startedAt": time(0)}});
    report(ns, "web", true, json!({"state": running, "lastState": crash(), "restartCount": 4}));
    ns.expect("trace db", 4, &["container c was restarted recently, after exit code 3"]);
}

pub(super) fn a_switch_of_the_template_lasts_until_the_earlier_pods_are_gone(ns: &Namespace<'_>) {
    ["db", "db2"].iter().for_each(|name| ns.secret(name));
    next_second();
    ns.deployment("web", json!({}), &variable(&["db"], "a"));

    let reference = "/spec/template/spec/containers/0/env/0/valueFrom/secretKeyRef";
    let behind = "Deployment/web has 1 pod of another template";
    for (name, key) in [("db", "b"), ("db2", "a")] {
        let patch = json!([{"op": "replace", "path": reference, "value": {"name": name, "key": key}}]);
        ns.kubectl(&format!("patch deployment web --type=json -p {patch}"));
        for target in [name, "deployment/web", "--all"] {
            ns.expect(&format!("trace {target}"), 4, &[behind]);
        }
    }

    let owners = owned_by("apps/v1", "ReplicaSet", "web-i");
    let metadata = json!({"name": "new", "labels": {"pod-template-hash": "i"}, "ownerReferences": owners});
    let mut spec = variable(&["db2"], "a");
    spec["containers"][0]["env"][0]["name"] = "db".into();
    ns.pod(metadata, &spec);
    ns.kubectl("delete pod web --wait=false --grace-period=600");
    ns.expect("trace deployment/web", 4, &[behind]);
    ns.kubectl("delete pod web --force");
    ns.expect("trace deployment/web", 0, &[]);
}

pub(super) fn the_removal_of_an_override_lasts_until_the_earlier_pods_are_gone(ns: &Namespace<'_>) {
    ["db", "old"].iter().for_each(|name| ns.secret(name));
    next_second();
    let import = |name: &str| json!({"secretRef": {"name": name}});

    for (name, imports, variable, remove, code) in [
        ("unrelated", vec![import("db")], "other", "env", 0),
        ("literal", vec![import("db")], "a", "env", 4),
        ("layer", vec![import("db"), import("old")], "other", "envFrom/1", 4),
    ] {
        let container = json!({"name": "c", "image": "app", "envFrom": imports, "env": [{"name": variable, "value": "1"}]});
        ns.deployment(name, json!({}), &json!({"containers": [container]}));
        ns.expect("trace db", 0, &[]);
        let patch = json!([{"op": "remove", "path": format!("/spec/template/spec/containers/0/{remove}")}]);
        ns.kubectl(&format!("patch deployment {name} --type=json -p {patch}"));
        ["trace db", "trace --all"].iter().for_each(|command| drop(ns.expect(command, code, &[])));
        // Once all pods are updated, a variable that only the pod has must come from admission.
        let status = json!({"observedGeneration": 2, "replicas": 1, "updatedReplicas": 1});
        ns.status(&format!("deployment/{name}"), status);
    }
    ns.expect("trace db", 0, &[]);
}

pub(super) fn a_switch_of_a_mount_lasts_until_the_earlier_pods_are_gone(ns: &Namespace<'_>) {
    ["db", "db2"].iter().for_each(|name| ns.secret(name));
    next_second();

    let volumes = ["db", "db2"].map(|name| json!({"name": name, "secret": {"secretName": name}}));
    let container = |name: &str, volume: &str| json!({"name": name, "image": "app", "volumeMounts": [{"name": volume, "mountPath": "/p"}]});
    let cases = [("web", "db"), ("shared", "db2")];
    for (name, of_sidecar) in cases {
        let containers = [container("c", "db"), container("sidecar", of_sidecar)];
        ns.deployment(name, json!({}), &json!({"containers": containers, "volumes": volumes}));
        let running =
            ["c", "sidecar"].map(|it| json!({"name": it, "state": {"running": {"startedAt": time(0)}}}));
        ns.status(&format!("pod/{name}"), json!({"containerStatuses": running}));
    }

    ns.expect("trace db2", 0, &[]);
    let patch = json!([{"op": "replace", "path": "/spec/template/spec/containers/0/volumeMounts/0/name", "value": "db2"}]);
    for (name, _) in cases {
        ns.kubectl(&format!("patch deployment {name} --type=json -p {patch}"));
        ns.expect("trace db2", 4, &[&format!("Deployment/{name} has 1 pod of another template")]);
    }
}

pub(super) fn waiting_lasts_until_the_pods_are_ready(ns: &Namespace<'_>) {
    ns.secret("db");
    next_second();
    ns.deployment("web", json!({}), &variable(&["db"], "a"));
    ns.status("pod/web", json!({"phase": "Failed", "reason": "Evicted"}));
    ns.expect("trace db", 4, &["Deployment/web wants 1 pod, but none runs with the Secret"]);

    ns.kubectl("delete pod web --force");
    assert_eq!(rows(&ns.json("trace db", 4)["workloads"], &["name", "verdict"]), ["Deployment/web unknown"]);
    ns.expect("trace --all", 4, &["Deployment/web wants 1 pod"]);
    ns.expect("restart db", 0, &["No pod uses the Secret."]);
    ns.kubectl("scale deployment web --replicas=0");
    ns.expect("trace db", 0, &[]);

    let mut spec = variable(&["db"], "a");
    spec["restartPolicy"] = "Never".into();
    ns.apply(&json!({"apiVersion": "batch/v1", "kind": "Job", "spec": {"template": {"spec": spec}},
        "metadata": {"name": "run", "ownerReferences": owned_by("batch/v1", "CronJob", "nightly")}}));
    ns.status("job/run", json!({"failed": 1, "startTime": time(0)}));
    ns.expect("trace db", 4, &["wants 1 pod"]);
    ns.kubectl("delete job run");

    ns.pod(json!({"name": "new"}), &variable(&["db"], "a"));
    report(ns, "new", false, json!({"state": {"waiting": {"reason": "ContainerCreating"}}}));
    let text = ns.expect("trace db", 4, &["pod new is not ready: container c is in ContainerCreating"]);
    assert!(!text.contains("--verify"), "{text}");

    let waiting = ns.wait("db", "ContainerCreating");
    let running = |since| json!({"state": {"running": {"startedAt": time(since)}}});
    report(ns, "new", false, running(0));
    waiting.shows("the pod's condition Ready is not true");
    // A start in the future stays recent however slow the test is.
    report(ns, "new", true, running(3600));
    waiting.shows("has no readiness probe");
    ns.expect("trace db", 0, &[]);
    report(ns, "new", true, running(0));
    waiting.passes();
}

pub(super) fn an_optional_secret_is_neutral_unless_it_existed(ns: &Namespace<'_>) {
    let mut spec = mount();
    spec["volumes"][0]["secret"]["optional"] = true.into();
    ns.deployment("server", json!({}), &spec);

    let parts = ["every use of it is optional", "whether the Secret existed earlier"];
    ns.expect("trace deployment/server --verify", 0, &parts);
    ns.expect("trace --all", 0, &["does not exist"]);
    ns.expect("restart db", 0, &["not needed"]);
    ns.expect("trace db --wait --timeout 2s", 124, &[]);
    ns.expect("trace misspelt", 1, &["does not exist"]);

    ns.secret("db");
    ns.pod(json!({"name": "holder"}), &spec);
    ns.kubectl("delete secret db");
    ns.expect("trace db", 4, &["the optional Secret may have been deleted"]);
    ns.pod(json!({"name": "strict"}), &mount());
    ns.expect("trace db", 1, &["✗ secret optional/db does not exist"]);
}

pub(super) fn a_sub_path_that_waited_for_its_secret_is_presumed_current(ns: &Namespace<'_>) {
    let mut spec = mount();
    spec["containers"][0]["volumeMounts"][0]["subPath"] = "a".into();
    for name in ["waited", "restarted"] {
        ns.pod(json!({"name": name}), &spec);
    }

    next_second();
    ns.secret("db");
    next_second();
    let state = json!({"running": {"startedAt": time(0)}});
    report(ns, "waited", true, json!({"state": state}));
    report(ns, "restarted", true, json!({"state": state, "restartCount": 1}));

    let life = ns.json("trace db --kubelet-sync-period 1h", 4);
    let expected = ["restarted unknown false", "waited current false"];
    assert_eq!(rows(&life["consumers"], &["pod", "verdict", "certain"]), expected);
}

/// There is no kubelet, so every exec fails, as it does in an image without `cat`.
pub(super) fn a_failed_exec_leaves_a_pod_created_after_the_change_current(ns: &Namespace<'_>) {
    ns.secret("db");
    ns.pod(json!({"name": "before"}), &mount());
    next_second();
    ns.rotate("db");
    next_second();
    ns.pod(json!({"name": "after"}), &mount());

    let user = ns.restricted("pods");
    let verdicts = || rows(&user.json("trace db --verify", 4)["consumers"], &["pod", "verdict"]);
    assert_eq!(verdicts(), ["after current", "before unknown"]);
    ns.kubectl("delete pod before --force");
    user.expect("trace db --verify", 0, &["not verified", "the values in some containers"]);

    // A kubelet may serve a predecessor of an immutable Secret to new pods.
    ns.kubectl(r#"patch secret db -p {"immutable":true}"#);
    assert_eq!(verdicts(), ["after unknown"]);
}

pub(super) fn the_conditions_of_the_owner_are_shown(ns: &Namespace<'_>) {
    let schema = json!({"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": true}});
    ns.apply(&json!({"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
        "metadata": {"name": "vaults.owners.example.com"},
        "spec": {"group": "owners.example.com", "scope": "Namespaced", "names": {"kind": "Safe", "plural": "vaults"},
            "versions": [{"name": "v1", "served": true, "storage": true, "schema": schema}]}}));
    let discovery = ["get", "--raw", "/apis/owners.example.com/v1"];
    until("the CRD", || (ns.server.kubectl().run(&discovery).code == 0).then_some(()));

    let own = |status: &str, message: &str| {
        let conditions = json!([{"type": "Synced", "status": status, "reason": "Why", "message": message},
            {"type": "Paused", "status": "False"}]);
        let owner = json!({"apiVersion": "owners.example.com/v1", "kind": "Safe", "metadata": {"name": "s"},
            "status": {"conditions": conditions}});
        let arguments = ["apply", "--server-side", "--validate=false", "-f-", "-n", ns.name];
        until("the owner", || {
            (ns.server.kubectl().run_with_input(&arguments, &owner.to_string()).code == 0).then_some(())
        });
    };

    ns.apply(&json!({"apiVersion": "v1", "kind": "Secret", "stringData": {"a": OLD},
        "metadata": {"name": "db", "ownerReferences": owned_by("owners.example.com/v1", "Safe", "s")}}));
    own("False", &format!("cannot use {NEW}"));
    let finding = "✗ Safe/s reports Synced=False (Why)";
    ns.expect("trace db", 1, &[finding, "kubectl describe -n owner vaults.owners.example.com/s"]);
    ns.expect("trace db --skip-source", 1, &["Synced=False (Why)"]);

    own("True", "");
    let conditions = rows(&ns.json("trace db --skip-source", 0)["ownerConditions"], &["type", "status"]);
    assert_eq!(conditions, ["Synced True", "Paused False"]);
    ns.expect("trace db", 4, &["  Synced=True (Why)\n"]);
    ns.restricted("pods").expect("trace db --skip-source", 0, &["the owner's conditions"]);
}
