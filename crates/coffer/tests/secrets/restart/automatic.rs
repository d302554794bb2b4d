//! `coffer operator --enable-restarts`.

use coffer_sim::peers::until;
use http::Method;
use serde_json::{Value, json};

use super::cluster::{CSI, items};
use super::command::PERMISSIONS;
use super::kubelet::{BAD, UNREADY};
use super::namespace::{Moment, NEW, Namespace, OLD, SENTINEL, closed_window, content, mount, next_second};
use super::programs::{Operator, auto};

const DB: &[&str] = &["secrets/db/a"];
/// A delay long enough to collect two consecutive changes, even if a process stalls between them.
const LONG_DELAY: &str = "--restart-delay=30s";

/// The body of an annotated Deployment with the `Recreate` strategy, whose restart causes downtime.
fn recreated() -> Value {
    let mut body = auto();
    body["spec"]["strategy"]["type"] = "Recreate".into();
    body
}

/// Creates the Secret `db`, annotated Deployments that use it, and the sentinel.
pub(super) fn deploy(ns: &Namespace<'_>, names: &[&str]) -> Moment {
    ns.input("secrets/db");
    for name in names {
        ns.workload(&format!("deployments/{name}"), DB, recreated());
    }
    ns.sentinel();
    ns.settle()
}

/// Waits until the Deployment `a` has halted the change, and returns the message of its event.
pub(super) fn halt(ns: &Namespace<'_>) -> String {
    until("the halt", || {
        let restarted = ns.restarted();
        assert!(restarted.iter().all(|it| it == "a"), "the bad value has reached {restarted:?}");
        ns.event("a", "RestartHalted")
    })
}

/// Waits until the operator's metrics show `count` halted changes, and returns their samples.
fn wait_for_halts(operator: &Operator<'_>, count: usize) -> Vec<String> {
    until("the metric", || Some(operator.metric("coffer_restart_halted")).filter(|it| it.len() == count))
}

fn annotated(name: &str, value: &str) -> Value {
    let mut body = auto();
    body["metadata"]["annotations"][name] = value.into();
    body
}

pub(super) fn a_bad_value_reaches_one_workload_and_a_newer_value_resumes_the_change(ns: &Namespace<'_>) {
    const FLEET: [&str; 4] = ["a", "b", "c", "d"];
    let start = deploy(ns, &FLEET);
    let operator = ns.operator("");

    ns.rotate(BAD);
    let message = halt(ns);
    assert!(message.contains("CrashLoopBackOff"), "{message}");
    let others = until("the event of another workload", || ns.event("d", "RestartHalted"));
    assert!(others.contains("because Deployment/a failed"), "{others}");
    assert_eq!(wait_for_halts(&operator, 1), [r#"{namespace="fleet",input="secret/db"} 1"#]);
    operator.catch_up();
    assert_eq!(FLEET.map(|it| ns.fewest_ready(it, start)), [0, 1, 1, 1]);

    ns.rotate(NEW);
    ns.wait_for(&FLEET, NEW);
    assert_eq!(ns.turns(start), FLEET);
    wait_for_halts(&operator, 0);
    until("the records to be removed", || {
        let all = ns.get("deployments");
        items(&all["items"])
            .all(|it| it["metadata"]["annotations"]["coffer.dev/restart"].is_null())
            .then_some(())
    });
}

pub(super) fn a_halt_outlasts_the_failed_workload_the_operator_and_the_history(ns: &Namespace<'_>) {
    let start = deploy(ns, &["a", "b", "c"]);
    let operator = ns.operator("");

    ns.rotate(BAD);
    halt(ns);
    operator.catch_up();
    ns.delete("deployments/a");
    operator.catch_up();
    drop(operator);
    ns.cluster.compact();

    let operator = ns.operator("");
    wait_for_halts(&operator, 1);
    assert_eq!(ns.restarted(), [""; 0]);
    assert_eq!(["b", "c"].map(|it| ns.fewest_ready(it, start)), [1, 1]);
    ns.rotate(NEW);
    ns.wait_for(&["b", "c"], NEW);
}

pub(super) fn the_command_resumes_a_halted_change(ns: &Namespace<'_>) {
    deploy(ns, &["a"]);
    for object in ["deployments/b", "deployments/c"] {
        ns.workload(object, &["secrets/db/b"], recreated());
    }
    let start = ns.settle();
    let _operator = ns.operator("");

    ns.change("secrets/db", &[("a", BAD), ("b", NEW)]);
    halt(ns);
    assert_eq!(
        ns.actions("secret/db", 1),
        ["Deployment/a failed", "Deployment/b blocked", "Deployment/c blocked"]
    );
    ns.restart("secret/db --exclude=deployment/a --wait", 0);
    ns.wait_for(&["b", "c"], NEW);
    assert_eq!(ns.turns(start), ["a", "b", "c"]);

    // The failure of `a` no longer concerns them.
    ns.change("secrets/db", &[("b", "third")]);
    ns.wait_for(&["b", "c"], "third");
}

pub(super) fn a_value_that_returns_with_a_new_secret_restarts_only_the_failed_workload(ns: &Namespace<'_>) {
    deploy(ns, &[]);
    ["a", "b"].into_iter().for_each(|name| ns.whole(&format!("deployments/{name}"), auto()));
    ns.settle();

    let operator = ns.operator("");
    ns.rotate(BAD);
    halt(ns);

    ns.delete("secrets/db");
    ns.input("secrets/db");
    ns.wait_for(&["a"], OLD);
    until("the records to be removed", || {
        (!ns.get("deployments").to_string().contains(r#""coffer.dev/restart":"#)).then_some(())
    });
    operator.catch_up();
    assert_eq!(ns.restarted(), ["a"]);
}

pub(super) fn a_secret_that_is_created_again_while_no_operator_runs_resumes_the_change(ns: &Namespace<'_>) {
    deploy(ns, &["a", "b"]);

    let operator = ns.operator("");
    ns.rotate(BAD);
    halt(ns);

    drop(operator);
    ns.delete("secrets/db");
    ns.add("secrets/db", content("secrets/db", &[("a", NEW)]));
    let _operator = ns.operator("");
    ns.wait_for(&["a", "b"], NEW);
}

pub(super) fn a_halted_change_delays_no_other(ns: &Namespace<'_>) {
    deploy(ns, &["a", "b"]);
    ns.input("secrets/api");
    ns.workload("deployments/both", &["secrets/db/b", "secrets/api/a"], auto());
    ns.workload("deployments/other", &["secrets/api/a"], auto());
    ns.settle();

    let operator = ns.operator("");
    ns.rotate(BAD);
    halt(ns);

    ns.change("secrets/api", &[("a", NEW)]);
    ns.wait_for(&["other"], NEW);
    until("the restart of a workload that uses another key of the halted Secret", || {
        ns.event("both", "Restarted")
    });
    operator.catch_up();
    assert_eq!(ns.restarted(), ["a", "both", "other"]);
}

pub(super) fn secrets_that_change_together_cause_one_restart(ns: &Namespace<'_>) {
    ["secrets/db", "secrets/smtp"].iter().for_each(|it| ns.input(it));
    ns.workload("deployments/a", &["secrets/db/a", "secrets/smtp/a"], auto());
    ns.sentinel();
    ns.settle();

    let operator = ns.operator(LONG_DELAY);
    ns.rotate(NEW);
    ns.change("secrets/smtp", &[("a", NEW)]);
    ns.wait_for(&["a"], NEW);
    operator.catch_up();
    assert_eq!(items(&ns.get("replicasets?labelSelector=app=a")["items"]).count(), 2);
}

pub(super) fn a_reverted_restart_is_reported_and_not_repeated(ns: &Namespace<'_>) {
    deploy(ns, &[]);
    ns.workload("deployments/a", DB, auto());
    ns.settle();

    let operator = ns.operator("");
    // The old pod stays, however late the owner acts.
    ns.rotate(UNREADY);
    until("the restart", || ns.restarted().pop());

    // This owner removes Coffer's record too.
    let revert = json!({"metadata": {"annotations": {"coffer.dev/restart": null}},
        "spec": {"template": {"metadata": {"annotations": null}}}});
    ns.patch("deployments/a", &revert);
    ns.patch("secrets/db", &json!({"metadata": {"labels": {"touched": "yes"}}}));
    until("the event", || {
        assert_eq!(ns.restarted(), [""; 0], "the restart was repeated");
        ns.event("a", "RestartReverted")
    });
    operator.catch_up();
    assert_eq!(ns.restarted(), [""; 0]);
    assert!(operator.log().contains("RestartReverted"));

    ns.rotate(NEW);
    ns.wait_for(&["a"], NEW);
}

pub(super) fn a_write_without_a_different_value_restarts_nothing(ns: &Namespace<'_>) {
    for name in ["labelled", "recreated"] {
        ns.input(&format!("secrets/{name}"));
        ns.workload(&format!("deployments/{name}"), &[&format!("secrets/{name}/a")], auto());
    }
    let pattern = json!({"secret.reloader.stakater.com/reload": ".*",
        "secrets.exclude.reloader.stakater.com/reload": format!("{SENTINEL},labelled,recreated")});
    ns.workload("deployments/pattern", &[], json!({"metadata": {"annotations": pattern}}));
    ns.sentinel();
    ns.settle();

    let write = |version: &str| {
        next_second();
        // The manager of the values adds the label, as Helm does, so that their time moves.
        let mut body = content("secrets/labelled", &[("a", OLD), ("b", OLD)]);
        body["metadata"] = json!({"name": "labelled", "labels": {"chart": version}});
        ns.cluster.send(Method::PUT, &format!("/api/v1/namespaces/{}/secrets/labelled", ns.name), &body);
        ns.delete("secrets/recreated");
        ns.input("secrets/recreated");
        ns.input(&format!("secrets/sh.helm.release.v1.other.{version}"));
        ns.cluster.compact();
    };

    write("v1");
    // The delay lets the compaction come first.
    let operator = ns.operator("--restart-delay=8s");
    let at_its_start = ns.restarted();
    write("v2");
    operator.catch_up();
    assert_eq!([at_its_start, ns.restarted()], [[""; 0]; 2]);

    ns.change("secrets/sh.helm.release.v1.other.v2", &[("a", NEW)]);
    assert_eq!(until("a real change", || ns.restarted().pop()), "pattern");
}

pub(super) fn a_closed_window_holds_its_workload_and_the_higher_waves(ns: &Namespace<'_>) {
    const WINDOW: &str = "coffer.dev/restart-window";
    deploy(ns, &[]);
    for (name, wave) in [("a", "2"), ("b", "1"), ("c", "0")] {
        ns.workload(&format!("deployments/{name}"), DB, annotated("coffer.dev/restart-wave", wave));
    }
    let hour = jiff::Timestamp::now().as_second() / 3600;
    let window = |offset: i64| annotated(WINDOW, &format!("0 {} * * * 3h", (hour + offset) % 24));
    ns.patch("deployments/b", &window(12));

    let start = ns.settle();
    let operator = ns.operator("");
    ns.rotate(NEW);
    ns.wait_for(&["c"], NEW);
    let message = until("the event", || ns.event("b", "RestartPostponed"));
    assert!(message.contains(&format!("T{:02}:00:00Z", (hour + 12) % 24)), "{message}");
    operator.catch_up();
    assert_eq!(ns.restarted(), ["c"]);

    ns.patch("deployments/b", &window(-1));
    ns.wait_for(&["a", "b"], NEW);
    assert_eq!(ns.turns(start), ["c", "b", "a"]);
}

pub(super) fn config_maps_cause_restarts_only_with_their_flag(ns: &Namespace<'_>) {
    ns.input("configmaps/app");
    ns.workload("deployments/a", &["configmaps/app/a"], auto());
    deploy(ns, &[]);
    let operator = ns.operator("");
    ns.change("configmaps/app", &[("a", "ignored")]);
    operator.catch_up();
    assert_eq!(ns.restarted(), [""; 0]);
    drop(operator);

    let operator = ns.operator("--restart-config-maps");
    let watch = r#"coffer_restart_watch_current{resource="configmaps"}"#;
    until("the watch", || (operator.metric(watch) == [" 1"]).then_some(()));
    ns.change("configmaps/app", &[("a", NEW)]);
    ns.wait_for(&["a"], NEW);
}

pub(super) fn only_selected_namespaces_and_secrets_cause_restarts(ns: &Namespace<'_>) {
    let [unlabelled, ignored] =
        ["selectors-unlabelled", "selectors-ignored"].map(|it| Namespace::create(ns.cluster, it));
    let all = [&unlabelled, &ignored, ns];
    let label = json!({"metadata": {"labels": {"restarts": "on"}}});
    for namespace in all {
        namespace.input("secrets/db");
        namespace.patch("secrets/db", &label);
        namespace.workload("deployments/a", DB, auto());
    }
    for namespace in [&ignored, ns] {
        ns.cluster.send(Method::PATCH, &format!("/api/v1/namespaces/{}", namespace.name), &label);
    }
    ns.input("secrets/unlabelled");
    ns.workload("deployments/b", &["secrets/unlabelled/a"], auto());
    ns.sentinel();
    ns.patch(&format!("secrets/{SENTINEL}"), &label);
    let _ = all.map(Namespace::settle);

    let operator = ns.operator(
        "--restart-namespace-selector=restarts=on --restart-ignore-namespaces=selectors-ignored \
         --restart-resource-selector=restarts=on",
    );
    ns.change("secrets/unlabelled", &[("a", NEW)]);
    all.iter().for_each(|it| it.rotate(NEW));
    ns.wait_for(&["a"], NEW);
    operator.catch_up();
    assert_eq!(all.map(Namespace::restarted), [vec![], vec![], vec!["a"]]);
}

pub(super) fn only_annotated_workloads_with_a_changed_key_are_restarted(ns: &Namespace<'_>) {
    deploy(ns, &[]);
    let named = json!({"metadata": {"annotations": {"secret.reloader.stakater.com/reload": "d."}}});
    ns.workload("deployments/files", &[], mount(auto()));
    ns.workload("deployments/named", &[], named);
    ns.workload("deployments/opted-out", DB, annotated("reloader.stakater.com/auto", "false"));
    ns.workload("deployments/other-key", &["secrets/db/b"], auto());
    ns.workload("deployments/plain", DB, json!({}));
    ns.settle();

    let operator = ns.operator("--restart-max-parallel=0");
    ns.rotate("first");
    until("two restarts", || (2 <= ns.restarted().len()).then_some(()));
    operator.catch_up();
    assert_eq!(ns.restarted(), ["files", "named"]);
    drop(operator);

    let operator = ns.operator("--restart-max-parallel=0 --restart-unannotated");
    ns.rotate(NEW);
    ns.wait_for(&["plain"], NEW);
    operator.catch_up();
    assert_eq!(ns.restarted(), ["files", "named", "plain"]);
}

/// The operator's role lacks everything that the guide calls optional. The other scenarios use the chart's role.
pub(super) fn the_operator_evicts_within_the_budget_with_the_documented_permissions(ns: &Namespace<'_>) {
    deploy(ns, &[]);
    ns.quorum(auto());
    let automatic = [
        ("list watch", "secrets deployments statefulsets daemonsets rollouts"),
        ("create patch", "events"),
        // For the operator's other controllers.
        ("list watch", "externalsecrets secretstores pushsecrets generatorstates"),
    ];

    let start = ns.settle();
    let user = ns.restricted(&[&PERMISSIONS[..], &automatic].concat());
    let operator = ns.operator_as(&user.kubeconfig, "");
    ns.rotate(NEW);
    let message = until("the event", || ns.event("quorum", "RestartSkipped"));
    assert!(message.contains("OnDelete"), "{message}");
    drop(operator);
    assert_eq!(ns.fewest_ready("quorum", start), 3);

    let _operator = ns.operator_as(&user.kubeconfig, "--restart-evict");
    ns.wait_for(&["quorum"], NEW);
    assert_eq!(ns.fewest_ready("quorum", start), 2);
}

pub(super) fn ending_a_failing_restart_early_or_changing_another_key_exposes_no_other(ns: &Namespace<'_>) {
    ns.input("secrets/db");
    for name in ["a", "b"] {
        ns.workload(&format!("deployments/{name}"), &["secrets/db/a", "secrets/db/b"], auto());
    }
    ns.sentinel();
    ns.settle();

    let operator = ns.operator("");
    ns.rotate(BAD);
    ns.wait_for_attempt("a", |it| it["trouble"].is_string());
    ns.patch("deployments/a", &json!({"spec": {"replicas": 0}}));
    until("the halt", || ns.event("b", "RestartHalted"));

    ns.change("secrets/db", &[("b", NEW)]);
    operator.catch_up();
    assert_eq!(ns.restarted(), ["a"]);

    ns.rotate(NEW);
    ns.wait_for(&["b"], NEW);
}

pub(super) fn a_restart_for_another_secret_counts_for_the_one_that_it_delivers(ns: &Namespace<'_>) {
    ["secrets/db", "secrets/other"].into_iter().for_each(|it| ns.input(it));
    let only_other = json!({"metadata": {"annotations": {"secret.reloader.stakater.com/reload": "other"}}});
    ns.workload("deployments/a", &["secrets/db/a", "secrets/other/a"], only_other);
    let mut later = auto();
    later["metadata"]["annotations"]["coffer.dev/restart-wave"] = "1".into();
    ns.workload("deployments/b", DB, later);
    ns.sentinel();
    ns.settle();

    let history = ns.cluster.history.read();
    ns.change("secrets/other", &[("a", NEW)]);
    ns.rotate(BAD);
    // Both changes are in the history when it starts. The restart of `a` is recorded for both.
    let operator = ns.operator("");
    halt(ns);
    drop(history);
    operator.catch_up();
    assert_eq!(ns.restarted(), ["a"]);
}

pub(super) fn a_key_that_is_added_and_removed_restarts_only_its_holder(ns: &Namespace<'_>) {
    ns.input("secrets/db");
    for name in ["a", "b"] {
        ns.whole(&format!("deployments/{name}"), auto());
    }
    ns.sentinel();
    ns.settle();

    let operator = ns.operator("");
    let _history = ns.cluster.history.read();
    ns.change("secrets/db", &[("z", BAD)]);
    ns.wait_for_unready("a", "CrashLoopBackOff");

    next_second();
    ns.patch("secrets/db", &json!({"data": {"z": null}}));
    until("the records to be removed", || {
        (!ns.get("deployments").to_string().contains(r#""coffer.dev/restart":"#)).then_some(())
    });
    operator.catch_up();
    assert_eq!(ns.restarted(), ["a"]);
}

pub(super) fn a_new_version_in_a_csi_mount_restarts_each_workload_once(ns: &Namespace<'_>) {
    const EXCLUDE: &str = "secretproviderclasses.exclude.reloader.stakater.com/reload";
    deploy(ns, &[]);
    ns.add("secretproviderclasses/vault", json!({"apiVersion": CSI, "kind": "SecretProviderClass"}));

    // Some providers use a digest as the version, so it is treated as a value.
    let status = |word: &str| {
        let version = &content("configmaps/", &[("a", word)])["data"]["a"];
        json!({"apiVersion": CSI, "kind": "SecretProviderClassPodStatus",
            "status": {"secretProviderClassName": "vault", "objects": [{"id": "secret/db", "version": version}]}})
    };
    let own =
        json!({"metadata": {"annotations": {"secretproviderclass.reloader.stakater.com/auto": "true"}}});
    for (name, mut body) in [("a", auto()), ("b", own), ("c", annotated(EXCLUDE, "vault")), ("d", json!({}))]
    {
        body["spec"]["template"]["spec"]["volumes"] = json!([{"name": "v",
            "csi": {"driver": "secrets-store.csi.k8s.io", "volumeAttributes": {"secretProviderClass": "vault"}}}]);
        ns.workload(&format!("deployments/{name}"), &[], body);
        ns.add(&format!("secretproviderclasspodstatuses/{name}"), status(OLD));
    }

    let start = ns.settle();
    let operator = ns.operator("--restart-csi");
    let watch = r#"coffer_restart_watch_current{resource="secretproviderclasspodstatuses"}"#;
    until("the watch", || (operator.metric(watch) == [" 1"]).then_some(()));
    ns.patch("secretproviderclasspodstatuses/b", &status(NEW));
    until("the restarts", || (ns.turns(start) == ["a", "b"]).then_some(()));
    let message = until("the event", || ns.event("a", "Restarted"));
    assert!(message.contains("secret/db got a new version (SecretProviderClass vault)"), "{message}");

    ns.settle();
    next_second();
    ns.patch("secretproviderclasspodstatuses/c", &status(NEW));
    operator.catch_up();
    operator.catch_up();
    assert_eq!(ns.turns(start), ["a", "b"]);
}

pub(super) fn moving_the_failed_workload_to_another_key_keeps_the_halt(ns: &Namespace<'_>) {
    deploy(ns, &["a", "b"]);
    let operator = ns.operator("");
    ns.rotate(BAD);
    halt(ns);

    ns.change("secrets/db", &[("b", NEW)]);
    let mut template = ns.get("deployments/a")["spec"]["template"].take();
    template["spec"]["containers"][0]["env"][0]["valueFrom"]["secretKeyRef"]["key"] = "b".into();
    ns.patch("deployments/a", &json!({"spec": {"template": template}}));
    ns.wait_for(&["a"], NEW);
    (0..3).for_each(|_| operator.catch_up());
    assert_eq!(ns.restarted(), ["a"]);

    ns.rotate(NEW);
    ns.wait_for(&["b"], NEW);
}

pub(super) fn a_halt_outlasts_a_newer_value_of_only_one_of_its_keys(ns: &Namespace<'_>) {
    deploy(ns, &[]);
    ["a", "b"].into_iter().for_each(|name| ns.whole(&format!("deployments/{name}"), auto()));
    ns.settle();

    let operator = ns.operator("--restart-delay=8s");
    ns.rotate(BAD);
    ns.change("secrets/db", &[("b", NEW)]);
    halt(ns);

    ns.patch("deployments/a", &json!({"spec": {"replicas": 0}}));
    until("the pods to go", || ns.pods("a").is_empty().then_some(()));
    ns.change("secrets/db", &[("b", "third")]);
    (0..2).for_each(|_| operator.catch_up());
    assert_eq!(ns.restarted(), ["a"]);

    ns.rotate("third");
    ns.wait_for(&["b"], "third");
}

pub(super) fn a_bad_value_reaches_one_of_the_namespaces_that_have_a_copy(ns: &Namespace<'_>) {
    const FLAGS: &str = "--restart-namespace-selector=copies";
    const BOTH: [(&str, &str); 2] = [("a", BAD), ("b", NEW)];
    let [second, late, unrelated] =
        ["copies-second", "copies-late", "copies-unrelated"].map(|it| Namespace::create(ns.cluster, it));
    for namespace in [ns, &second, &late, &unrelated] {
        let label = json!({"metadata": {"labels": {"copies": ""}}});
        ns.cluster.send(Method::PATCH, &format!("/api/v1/namespaces/{}", namespace.name), &label);
        namespace.input("secrets/db");
        namespace.whole("deployments/a", auto());
    }
    ns.sentinel();
    let _ = [ns, &second, &late, &unrelated].map(Namespace::settle);

    let operator = ns.operator(FLAGS);
    next_second();
    [ns, &second].iter().for_each(|it| it.patch("secrets/db", &content("secrets/db", &BOTH)));
    unrelated.change("secrets/db", &[("a", "unrelated"), ("b", "unrelated")]);
    unrelated.wait_for(&["a"], "unrelated");
    wait_for_halts(&operator, 2);
    let (first, other) = if ns.restarted().is_empty() { (&second, ns) } else { (ns, &second) };
    let message = until("the event", || other.event("a", "RestartHalted"));
    assert!(message.contains(&format!("because {}:Deployment/a failed", first.name)), "{message}");

    drop(operator);
    let operator = ns.operator(FLAGS);
    late.change("secrets/db", &BOTH);
    wait_for_halts(&operator, 3);

    // Only one key is corrected, and the other copies lag behind.
    first.rotate(NEW);
    first.wait_for(&["a"], NEW);
    (0..2).for_each(|_| operator.catch_up());
    assert_eq!([other, &late].map(Namespace::restarted), [[""; 0]; 2]);
    [other, &late].iter().for_each(|it| it.rotate(NEW));
    [other, &late].iter().for_each(|it| it.wait_for(&["a"], NEW));
}

pub(super) fn a_failure_that_is_ended_early_halts_the_copies_too(ns: &Namespace<'_>) {
    let late = Namespace::create(ns.cluster, "brief-late");
    for namespace in [ns, &late] {
        let label = json!({"metadata": {"labels": {"brief": ""}}});
        ns.cluster.send(Method::PATCH, &format!("/api/v1/namespaces/{}", namespace.name), &label);
        namespace.input("secrets/db");
        namespace.whole("deployments/a", auto());
    }
    ns.sentinel();
    let _ = [ns, &late].map(Namespace::settle);

    let operator = ns.operator("--restart-namespace-selector=brief");
    ns.change("secrets/db", &[("a", BAD), ("b", NEW)]);
    ns.wait_for_attempt("a", |it| it["trouble"].is_string());
    ns.patch("deployments/a", &json!({"spec": {"replicas": 0}}));
    until("the pods to go", || ns.pods("a").is_empty().then_some(()));
    operator.catch_up();

    late.change("secrets/db", &[("a", BAD), ("b", NEW)]);
    let message = until("the event", || late.event("a", "RestartHalted"));
    assert!(message.contains("because brief:Deployment/a failed"), "{message}");
    assert_eq!(late.restarted(), [""; 0]);

    late.change("secrets/db", &[("a", "third"), ("b", "third")]);
    late.wait_for(&["a"], "third");
}

pub(super) fn a_mutable_successor_of_an_immutable_secret_restarts_nothing(ns: &Namespace<'_>) {
    deploy(ns, &["a"]);
    ns.patch("secrets/db", &json!({"immutable": true}));
    let _operator = ns.operator("--restart-delay=5s");
    super::command::create_again(ns, true);
    ns.cluster.compact();
    let why = until("the event", || ns.event("a", "RestartSkipped"));
    assert!(why.contains("immutable") && ns.restarted().is_empty(), "{why}");
}

pub(super) fn a_copy_is_tried_where_that_causes_no_downtime(ns: &Namespace<'_>) {
    let rolling = Namespace::create(ns.cluster, "scout-rolling");
    for (namespace, body) in [(ns, recreated()), (&rolling, auto())] {
        let label = json!({"metadata": {"labels": {"scout": ""}}});
        ns.cluster.send(Method::PATCH, &format!("/api/v1/namespaces/{}", namespace.name), &label);
        namespace.input("secrets/db");
        namespace.workload("deployments/a", DB, body);
    }
    ns.sentinel();
    let _ = [ns, &rolling].map(Namespace::settle);

    let operator = ns.operator(&format!("--restart-namespace-selector=scout {LONG_DELAY}"));
    [ns, &rolling].iter().for_each(|it| it.rotate(BAD));
    wait_for_halts(&operator, 2);
    assert_eq!(ns.restarted(), [""; 0]);

    [ns, &rolling].iter().for_each(|it| it.rotate(NEW));
    [ns, &rolling].iter().for_each(|it| it.wait_for(&["a"], NEW));
}

pub(super) fn a_workload_with_downtime_waits_for_a_cooldown_but_not_for_a_window(ns: &Namespace<'_>) {
    ["secrets/db", "secrets/other"].iter().for_each(|it| ns.input(it));
    let mut cooling = auto();
    let mut closed = auto();
    cooling["metadata"]["annotations"]["deployment.reloader.stakater.com/pause-period"] = "30s".into();
    closed["metadata"]["annotations"]["coffer.dev/restart-window"] = closed_window();
    ns.workload("deployments/a", &["secrets/db/a", "secrets/other/a"], cooling);
    ns.workload("deployments/b", DB, recreated());
    ns.workload("deployments/c", &["secrets/db/b"], closed);
    ns.workload("deployments/d", &["secrets/db/b"], recreated());
    ns.sentinel();
    ns.settle();

    let _operator = ns.operator("");
    ns.change("secrets/db", &[("b", NEW)]);
    ns.wait_for(&["d"], NEW);

    let old = ns.pods("a");
    ns.change("secrets/other", &[("a", NEW)]);
    until("the new pod", || ns.pods("a").into_values().find(|it| it.is_ready && !old.contains_key(&it.uid)));
    ns.rotate(BAD);
    until("the halt", || ns.event("b", "RestartHalted"));
    assert_eq!(ns.restarted(), ["a", "d"]);
}

pub(super) fn an_object_that_causes_no_restarts_reaches_one_workload_with_a_bad_value(ns: &Namespace<'_>) {
    deploy(ns, &[]);
    ["secrets/api", "configmaps/shared"].into_iter().for_each(|object| ns.input(object));
    ns.workload("deployments/a", &["secrets/db/a", "configmaps/shared/a"], auto());
    ns.workload("deployments/b", &["secrets/api/a", "configmaps/shared/a"], recreated());
    let start = ns.settle();
    let operator = ns.operator("");

    ns.change("configmaps/shared", &[("a", BAD)]);
    ns.rotate(NEW);
    until("the first restart", || Some(ns.restarted()).filter(|it| !it.is_empty()));
    ns.change("secrets/api", &[("a", "unrelated")]);
    halt(ns);
    let why = until("the event of the other workload", || ns.event("b", "RestartHalted"));
    assert!(why.contains("Deployment/a failed with configmap/shared"), "{why}");

    ns.change("configmaps/shared", &[("b", NEW)]);
    operator.catch_up();
    assert_eq!(ns.fewest_ready("b", start), 1);
    ns.change("configmaps/shared", &[("a", "unrelated")]);
    ns.wait_for(&["b"], "unrelated");
}

pub(super) fn a_command_that_a_halt_blocks_leaves_that_halt(ns: &Namespace<'_>) {
    deploy(ns, &["a", "b"]);
    let operator = ns.operator("");
    ns.rotate(BAD);
    halt(ns);
    operator.catch_up();
    drop(operator);
    ns.remove("a");
    for _ in 0..2 {
        assert_eq!(ns.actions("secret/db --wait", 1), ["Deployment/b blocked"]);
    }
}

pub(super) fn the_command_delivers_no_halted_value_past_a_workload_that_it_sees_as_current(
    ns: &Namespace<'_>,
) {
    deploy(ns, &["b"]);
    ns.input("secrets/api");
    let named = json!({"metadata": {"annotations": {"secret.reloader.stakater.com/reload": "db"}}});
    ns.workload("deployments/a", &["secrets/api/a"], named);

    let start = ns.settle();
    let operator = ns.operator("");
    // This stands for a program that fails on what it reads from `db` through the API.
    ns.change("secrets/api", &[("a", BAD)]);
    ns.rotate(NEW);
    halt(ns);
    operator.catch_up();
    drop(operator);

    for (step, left) in [("rollout undo deployment/a", 1), ("scale deployment/a --replicas=0", 0)] {
        assert_eq!(ns.paste(&format!("kubectl -n {} {step}", ns.name)).code, 0);
        until("the failed pod to go", || (ns.pods("a").len() == left).then_some(()));
        let actions = ns.actions("secret/db --wait", 1);
        assert!(actions.contains(&"Deployment/b blocked".to_owned()), "{step}: {actions:?}");
        assert_eq!(ns.fewest_ready("b", start), 1, "{step}");
    }

    ns.restart("secret/db --wait --exclude=deployment/a", 0);
    ns.wait_for(&["b"], NEW);
}

pub(super) fn a_bad_value_reaches_one_workload_of_the_secrets_that_have_it(ns: &Namespace<'_>) {
    ns.input("secrets/twin");
    ns.workload("deployments/b", &["secrets/twin/b"], recreated());
    let start = deploy(ns, &["a"]);
    let operator = ns.operator("");

    ns.rotate(BAD);
    // A busy operator may otherwise let the other workload try it.
    until("the restart", || ns.restarted().pop());
    ns.change("secrets/twin", &[("a", NEW), ("b", BAD)]);
    halt(ns);
    let message = until("the event of the other workload", || ns.event("b", "RestartHalted"));
    assert!(message.contains("because Deployment/a failed"), "{message}");
    operator.catch_up();
    assert_eq!(ns.fewest_ready("b", start), 1);

    ns.rotate(NEW);
    ns.change("secrets/twin", &[("b", NEW)]);
    ns.wait_for(&["a", "b"], NEW);
}

pub(super) fn no_workload_is_reported_as_skipped_while_a_correction_is_tried(ns: &Namespace<'_>) {
    deploy(ns, &[]);
    ns.whole("deployments/a", auto());
    ns.whole("deployments/b", recreated());
    ns.settle();

    let operator = ns.operator("");
    // The value of `b` stays, and has not worked either.
    ns.change("secrets/db", &[("a", BAD), ("b", NEW)]);
    halt(ns);
    ns.rotate(NEW);
    ns.wait_for(&["a", "b"], NEW);
    assert!(!operator.log().contains("RestartSkipped"));
}
