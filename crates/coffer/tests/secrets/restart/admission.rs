//! The checks that a new pod could start, before `coffer restart` stops an old one.

use coffer_sim::peers::until;
use serde_json::json;

use super::cluster::text;
use super::command::{DB, PERMISSIONS, deploy};
use super::namespace::{NEW, Namespace};
use super::programs::actions;

/// Sets the namespace's level of Pod Security, and waits until admission applies it.
fn enforce(ns: &Namespace<'_>, level: &str) {
    let label = json!({"metadata": {"labels": {"pod-security.kubernetes.io/enforce": level}}});
    ns.cluster.send(http::Method::PATCH, &format!("/api/v1/namespaces/{}", ns.name), &label);
    let flags =
        r#"--image=app --dry-run=server --overrides='{"apiVersion": "v1", "spec": {"hostPID": true}}'"#;
    until("the level", || {
        let output = ns.paste(&format!("kubectl -n {} run probe {flags}", ns.name));
        let applies = match level {
            "privileged" => output.code == 0,
            _ => output.stderr.contains(&format!("violates PodSecurity \"{level}:")),
        };
        applies.then_some(())
    });
}

pub(super) fn no_restart_completes_the_deletion_of_a_claim(ns: &Namespace<'_>) {
    let spec = json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Mi"}}});
    ns.add("persistentvolumeclaims/data", json!({"spec": spec}));
    let volumes = json!([{"name": "v", "persistentVolumeClaim": {"claimName": "data"}}]);
    deploy(ns, &["a"], &json!({"spec": {"template": {"spec": {"volumes": volumes}}}}));
    ns.delete("persistentvolumeclaims/data");

    ns.rotate(NEW);
    let report = ns.restart("secret/db", 1);
    assert!(text(&report["workloads"][0]["message"]).contains("data is being deleted"), "{report}");
    assert_eq!(ns.restricted(&PERMISSIONS).actions("secret/db", 4), ["Deployment/a unknown"]);
    assert_eq!(ns.restarted(), [""; 0]);
}

pub(super) fn a_restart_names_the_checks_that_it_may_not_run(ns: &Namespace<'_>) {
    deploy(ns, &["a"], &json!({"spec": {"strategy": {"type": "Recreate"}}}));
    ns.rotate(NEW);
    let user = ns.restricted(&PERMISSIONS);
    for arguments in ["secret/db --dry-run", "secret/db --wait"] {
        let report = user.restart(arguments, 0);
        let message = text(&report["workloads"][0]["message"]);
        assert!(
            message.contains("may not list nodes") && message.contains("may not create pods"),
            "{report}"
        );
    }
}

pub(super) fn a_refusal_shows_no_value_from_the_spec_of_a_pod(ns: &Namespace<'_>) {
    let template = json!({"metadata": {"annotations": {"token": "literal-0f-the-spec"}}});
    deploy(ns, &["a"], &json!({"spec": {"strategy": {"type": "Recreate"}, "template": template}}));

    let rule =
        json!({"apiGroups": [""], "apiVersions": ["v1"], "operations": ["CREATE"], "resources": ["pods"]});
    let selector = json!({"matchLabels": {"kubernetes.io/metadata.name": ns.name}});
    let policy = json!({"matchConstraints": {"resourceRules": [rule], "namespaceSelector": selector},
        "validations": [{"expression": "false", "messageExpression": "string(object.metadata.annotations.token)"}]});
    let binding = json!({"policyName": "echo", "validationActions": ["Deny"]});
    for (plural, spec) in
        [("validatingadmissionpolicies", policy), ("validatingadmissionpolicybindings", binding)]
    {
        let path = format!("/apis/admissionregistration.k8s.io/v1/{plural}");
        ns.cluster.send(http::Method::POST, &path, &json!({"metadata": {"name": "echo"}, "spec": spec}));
    }

    ns.rotate(NEW);
    until("the policy", || {
        let output = ns.paste(&format!("kubectl -n {} run probe --image=app --dry-run=server", ns.name));
        (output.code != 0).then_some(())
    });
    let report = ns.restart("secret/db", 1).to_string();
    assert!(
        report.contains("ValidatingAdmissionPolicy 'echo'") && !report.contains("literal-0f"),
        "{report}"
    );
}

pub(super) fn no_pod_is_stopped_whose_successor_would_be_refused(ns: &Namespace<'_>) {
    ns.input("secrets/db");
    ns.add("serviceaccounts/own", json!({}));
    let spec = json!({"strategy": {"type": "Recreate"}, "template": {"spec": {"serviceAccountName": "own"}}});
    ns.workload("deployments/a", DB, json!({"spec": spec}));
    ns.workload("statefulsets/b", DB, json!({}));
    let start = ns.settle();

    ns.rotate(NEW);
    enforce(ns, "restricted");
    let report = ns.restart("secret/db", 1);
    assert_eq!(actions(&report), ["Deployment/a blocked", "StatefulSet/b blocked"]);
    assert!(text(&report["workloads"][0]["message"]).contains("violates PodSecurity"), "{report}");
    enforce(ns, "privileged");

    ns.delete("serviceaccounts/own");
    let user = ns.restricted(&[&PERMISSIONS[..], &[("get", "serviceaccounts")]].concat());
    assert_eq!(user.actions("secret/db --wait", 1), ["Deployment/a blocked", "StatefulSet/b restarted"]);
    assert_eq!(ns.fewest_ready("a", start), 1);
    ns.add("serviceaccounts/own", json!({}));
    ns.restart("secret/db --wait", 0);
    ns.wait_for(&["a", "b"], NEW);
}

pub(super) fn no_pod_is_evicted_whose_earlier_revision_would_be_refused(ns: &Namespace<'_>) {
    ns.input("secrets/db");
    ns.add("serviceaccounts/own", json!({}));
    let spec = json!({"replicas": 2, "template": {"spec": {"serviceAccountName": "own"}},
        "updateStrategy": {"rollingUpdate": {"partition": 2}}});
    ns.workload("statefulsets/a", DB, json!({"spec": spec}));
    ns.settle();

    ns.patch("statefulsets/a", &json!({"spec": {"template": {"spec": {"serviceAccountName": "default"}}}}));
    ns.delete("serviceaccounts/own");
    let start = ns.settle();

    ns.rotate(NEW);
    // This server's admission does not look for the account, but Coffer does if it may not create pods.
    let user = ns.restricted(&[&PERMISSIONS[..], &[("get", "serviceaccounts")]].concat());
    let report = user.restart("secret/db --evict --wait", 1);
    assert!(text(&report["workloads"][0]["message"]).contains("own does not exist"), "{report}");
    assert_eq!(ns.fewest_ready("a", start), 2);

    ns.add("serviceaccounts/own", json!({}));
    ns.restart("secret/db --evict --wait", 0);
}

pub(super) fn a_rollout_without_a_new_pod_shows_why(ns: &Namespace<'_>) {
    ns.input("secrets/db");
    ns.workload("deployments/a", DB, json!({"spec": {"progressDeadlineSeconds": 90}}));
    ns.settle();

    enforce(ns, "restricted");
    ns.rotate(NEW);
    let report = ns.restart("secret/db --wait", 1);
    assert!(text(&report["workloads"][0]["message"]).contains("violates PodSecurity"), "{report}");
}

pub(super) fn pod_security_is_asked_about_the_revision_in_which_a_pod_returns(ns: &Namespace<'_>) {
    ns.input("secrets/db");
    let template = json!({"spec": {"hostPID": true}});
    ns.workload("deployments/a", DB, json!({"spec": {"replicas": 2, "template": template}}));
    let spec =
        json!({"replicas": 2, "template": template, "updateStrategy": {"rollingUpdate": {"partition": 2}}});
    ns.workload("statefulsets/b", DB, json!({"spec": spec}));
    ns.settle();

    let template = json!({"spec": {"hostPID": false}});
    ns.patch("deployments/a", &json!({"spec": {"paused": true, "template": template}}));
    ns.patch("statefulsets/b", &json!({"spec": {"template": template}}));
    let start = ns.settle();

    ns.rotate(NEW);
    enforce(ns, "baseline");
    let report = ns.restart("secret/db --evict --wait --timeout=2m", 1);
    assert_eq!(actions(&report), ["Deployment/a blocked", "StatefulSet/b blocked"]);
    for message in [0, 1].map(|index| text(&report["workloads"][index]["message"])) {
        assert!(message.contains("earlier revision") && message.contains("violates PodSecurity"), "{report}");
    }
    assert_eq!(["a", "b"].map(|it| ns.fewest_ready(it, start)), [2; 2]);

    enforce(ns, "privileged");
    ns.restart("secret/db --evict --wait", 0);
    ns.wait_for(&["a", "b"], NEW);
}

pub(super) fn no_eviction_takes_a_pod_back_to_an_earlier_release(ns: &Namespace<'_>) {
    ns.input("secrets/db");
    let partition = |number: u8| json!({"spec": {"replicas": 2, "updateStrategy": {"rollingUpdate": {"partition": number}}}});
    ns.workload("statefulsets/a", DB, partition(1));
    ns.settle();

    ns.patch("statefulsets/a", &json!({"spec": {"template": {"metadata": {"labels": {"release": "2"}}}}}));
    let released = || ns.get("pods?labelSelector=release=2")["items"].as_array().map(Vec::len);
    until("the release", || (released() == Some(1)).then_some(()));
    ns.patch("statefulsets/a", &partition(2));
    let start = ns.settle();

    ns.rotate(NEW);
    let report = ns.restart("secret/db --evict --wait", 1);
    assert!(
        text(&report["workloads"][0]["message"]).contains("pod a-1 would return in an earlier"),
        "{report}"
    );
    assert_eq!(ns.fewest_ready("a", start), 2);

    ns.patch("statefulsets/a", &partition(1));
    ns.restart("secret/db --evict --wait", 0);
    ns.wait_for(&["a"], NEW);
    assert_eq!(released(), Some(1));
}

pub(super) fn no_pod_is_evicted_after_a_scale_down_has_removed_the_failing_one(ns: &Namespace<'_>) {
    ["secrets/db", "secrets/api"].into_iter().for_each(|object| ns.input(object));
    let spec = json!({"replicas": 3, "updateStrategy": {"type": "OnDelete"}});
    ns.workload("statefulsets/a", &["secrets/db/a", "secrets/api/a"], json!({"spec": spec}));
    let start = ns.settle();

    let _history = ns.cluster.history.read();
    ns.rotate(super::kubelet::BAD);
    until("the first eviction", || {
        ns.restart("secret/db --evict --wait --timeout=5s", 1);
        (ns.fewest_ready("a", start) == 2).then_some(())
    });

    ns.patch("statefulsets/a", &json!({"spec": {"replicas": 2}}));
    until("the scale-down", || (ns.get("pods")["items"].as_array().map(Vec::len) == Some(2)).then_some(()));
    ns.settle();
    ns.restart("secret/api", 0);

    ns.delete("secrets/db");
    ns.add("secrets/db", super::namespace::content("secrets/db", &[("a", super::kubelet::BAD)]));
    ns.change("secrets/api", &[("a", NEW)]);
    for name in ["db", "api"] {
        assert_eq!(ns.actions(&format!("secret/{name} --evict --wait"), 1), ["StatefulSet/a failed"]);
    }
    assert_eq!(ns.fewest_ready("a", start), 2);

    ns.rotate(NEW);
    ns.restart("secret/db --evict --wait", 0);
    ns.wait_for(&["a"], NEW);
}

pub(super) fn no_pod_is_stopped_whose_successor_no_node_would_take(ns: &Namespace<'_>) {
    let label = |label: &str| {
        assert_eq!(ns.paste(&format!("kubectl label node {} {label}", super::kubelet::NODE)).code, 0);
    };
    label("pool=db");
    ns.input("secrets/db");
    let body = json!({"spec": {"template": {"spec": {"nodeSelector": {"pool": "db"}}}}});
    ns.workload("statefulsets/db", &["secrets/db/a"], body);
    ns.settle();

    label("pool-");
    ns.rotate(NEW);
    assert_eq!(ns.actions("secret/db --wait", 1), ["StatefulSet/db blocked"]);

    label("pool=db");
    assert_eq!(ns.actions("secret/db --wait", 0), ["StatefulSet/db restarted"]);
}

pub(super) fn no_pod_is_stopped_whose_config_map_is_being_deleted(ns: &Namespace<'_>) {
    ["secrets/db", "configmaps/app"].into_iter().for_each(|object| ns.input(object));
    ns.workload("deployments/a", &["secrets/db/a", "configmaps/app/a"], json!({}));
    ns.settle();

    ns.patch("configmaps/app", &json!({"metadata": {"finalizers": ["example.com/held"]}}));
    ns.delete("configmaps/app");
    ns.rotate(NEW);
    let report = ns.restart("secret/db", 1);
    assert!(text(&report["workloads"][0]["message"]).contains("app is being deleted"), "{report}");
    assert_eq!(ns.restarted(), [""; 0]);
}
