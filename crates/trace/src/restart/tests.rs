//! The decisions about one `Recreate` Deployment with one pod.

use std::convert::Infallible;

use kube::client::Body;
use serde_json::{Value, json};

use super::admission::Skipped;
use super::automatic::{Reason, news};
use super::engine::Status;
use super::holds::{self, Standing};
use super::member::Member;
use super::onset::Onsets;
use super::record::{Attempt, Hold, KeyChange, Method};
use super::stage::{self, Deferral, Hindrance, Rules, Stage};
use super::suspects::{self, Revisions, Witness};
use super::tried::Times;
use super::{Controller, RESTARTED_AT, exposure, plan, progress, requirements, unverified};
use crate::cluster::kinds::{DAEMON_SETS, DEPLOYMENTS, STATEFUL_SETS};
use crate::consumers::Holder;
use crate::consumers::pod::Pod;
use crate::text::time;
use crate::{Consumer, Evidence, Input, InputKind, State, UseKind};

const NOW: i64 = 1000;

fn workload(annotations: &Value, spec: &Value) -> Value {
    json!({"metadata": {"name": "a", "namespace": "n", "annotations": annotations},
        "spec": {"replicas": 1, "strategy": {"type": "Recreate"},
            "template": {"metadata": {"annotations": {RESTARTED_AT: time(NOW - 10)}}, "spec": spec}}})
}

fn pod(volumes: &Value) -> Value {
    let container = json!({"name": "c", "readinessProbe": {}, "envFrom": [{"secretRef": {"name": "db"}}]});
    json!({"metadata": {"name": "a-1", "namespace": "n", "creationTimestamp": time(NOW - 5)},
        "spec": {"nodeName": "old", "volumes": volumes, "containers": [container]},
        "status": {"conditions": [{"type": "Ready", "status": "True"}],
            "containerStatuses": [{"name": "c", "state": {"running": {"startedAt": time(NOW - 5)}}}]}})
}

fn parse(workload: &Value, pod: &Value) -> (Controller, Pod) {
    let object = |it: &Value| serde_json::from_value(it.clone()).unwrap();
    let kinds = &[InputKind::Secret];
    let resource = [DAEMON_SETS, STATEFUL_SETS].into_iter().find(|it| workload["kind"] == it.kind);
    (
        Controller::new(resource.unwrap_or(DEPLOYMENTS), &object(workload), kinds),
        Pod::new(&object(pod), kinds),
    )
}

fn list(item: &Value) -> (u16, Value) {
    (200, json!({"metadata": {}, "items": [item]}))
}

fn failure(code: u16) -> (u16, Value) {
    let reason = if code == 404 { "NotFound" } else { "" };
    (code, json!({"kind": "Status", "status": "Failure", "code": code, "reason": reason, "message": "no"}))
}

/// The first of `answers` whose text is in the URI applies. Without one, a request succeeds.
async fn check(
    workload: &Value,
    pod: &Value,
    answers: &[(&'static str, (u16, Value))],
) -> Option<(Hindrance, String)> {
    skipped(workload, pod, answers).await.err()
}

/// As [`check`], with the checks that could not be run.
async fn skipped(
    workload: &Value,
    pod: &Value,
    answers: &[(&'static str, (u16, Value))],
) -> Result<Skipped, (Hindrance, String)> {
    outcome(workload, &[pod], answers).await
}

async fn outcome(
    workload: &Value,
    pods: &[&Value],
    answers: &[(&'static str, (u16, Value))],
) -> Result<Skipped, (Hindrance, String)> {
    let (mut answers, pod) = (answers.to_vec(), pods[0]);
    answers.extend([
        ("?fieldSelector=metadata.name", list(workload)),
        ("/pods?label", list(pod)),
        ("", list(&json!({}))),
    ]);
    let service = tower::service_fn(move |request: http::Request<Body>| {
        let (_, (code, body)) = answers.iter().find(|it| request.uri().to_string().contains(it.0)).unwrap();
        let response =
            http::Response::builder().status(*code).body(Body::from(body.to_string().into_bytes()));
        std::future::ready(Ok::<_, Infallible>(response.unwrap()))
    });
    let (controller, pods) =
        (parse(workload, pod).0, Vec::from_iter(pods.iter().map(|it| parse(workload, it).1)));
    let mut member = Member::new(&controller, NOW);
    member.pods.extend(&pods);
    requirements::check(&kube::Client::new(service, "n"), &member, Method::Template)
        .await
        .map(|it| it.skipped)
}

#[tokio::test]
async fn a_claim_that_is_missing_or_being_deleted_blocks_a_restart() {
    let (volumes, none) = (json!([{"name": "v", "persistentVolumeClaim": {"claimName": "data"}}]), json!([]));
    for (template, own) in [(&volumes, &none), (&none, &volumes)] {
        let workload =
            workload(&json!({"coffer.dev/skip-pod-checks": "true"}), &json!({"volumes": template}));
        for (answer, expected) in [
            ((200, json!({"metadata": {}})), None),
            ((200, json!({"metadata": {"deletionTimestamp": time(0)}})), Some(Hindrance::Blocked)),
            (failure(404), (template == &volumes).then_some(Hindrance::Blocked)),
            (failure(403), Some(Hindrance::Unknown)),
            (failure(500), Some(Hindrance::Unanswered)),
        ] {
            let found =
                check(&workload, &pod(own), &[("/persistentvolumeclaims/data", answer.clone())]).await;
            assert_eq!(found.map(|it| it.0), expected, "{answer:?}");
        }
    }
}

#[tokio::test]
async fn a_refusal_names_the_annotation_that_skips_the_check() {
    let (pod, answers) = (pod(&Value::Null), [("dryRun", failure(403))]);
    let (_, why) = check(&workload(&json!({}), &json!({})), &pod, &answers).await.unwrap();
    assert!(why.ends_with("coffer.dev/skip-pod-checks=true"), "{why}");
    let skipping = workload(&json!({"coffer.dev/skip-pod-checks": "true"}), &json!({}));
    assert_eq!(check(&skipping, &pod, &answers).await, None);
}

#[tokio::test]
async fn a_full_quota_without_amounts_leaves_the_workload_alone() {
    let mut full = failure(403);
    full.1["message"] = "exceeded quota: q".into();
    let found = check(&workload(&json!({}), &json!({})), &pod(&Value::Null), &[("dryRun", full)]).await;
    assert_eq!(found.map(|it| it.0), Some(Hindrance::Unknown));
}

#[tokio::test]
async fn the_event_of_a_restart_names_a_dry_run_that_was_forbidden() {
    let (workload, pod, mut forbidden) = (workload(&json!({}), &json!({})), pod(&Value::Null), failure(403));
    forbidden.1["message"] = "User \"coffer\" cannot create resource \"pods\"".into();
    let status = Status::Started(false, skipped(&workload, &pod, &[("dryRun", forbidden)]).await.unwrap());
    let (reason, message) = news(&Member::new(&parse(&workload, &pod).0, NOW), &status, true).unwrap();
    assert_eq!(reason, Reason::Restarted);
    assert!(message.contains("; not checked: the admission of a new pod"), "{message}");
}

#[tokio::test]
async fn recreate_is_blocked_by_a_pod_that_does_not_terminate() {
    for (deadline, expected) in [(NOW + 20, None), (NOW - 70, Some(Hindrance::Blocked))] {
        let (workload, serving, mut stuck) =
            (workload(&json!({}), &json!({})), pod(&Value::Null), pod(&Value::Null));
        stuck["metadata"]["deletionTimestamp"] = time(deadline).into();
        let found = outcome(&workload, &[&serving, &stuck], &[]).await.err();
        assert_eq!(found.map(|it| it.0), expected, "{deadline}");
    }
}

#[test]
fn a_workload_that_is_between_two_pods_is_trying_the_value() {
    for (deadline, changed, expected) in
        [(NOW + 20, NOW - 2, true), (NOW - 70, NOW - 2, false), (NOW + 20, NOW - 9, false)]
    {
        let mut leaving = pod(&Value::Null);
        leaving["metadata"]["deletionTimestamp"] = time(deadline).into();
        let (controller, pod) = parse(&workload(&json!({}), &json!({})), &leaving);
        let mut member = Member::new(&controller, NOW);
        member.pods.push(&pod);
        let change = super::record::KeyChange { changed, keys: ["a".to_owned()].into(), earlier: [].into() };
        member.changes.insert(Input::new(InputKind::Secret, "db"), change);
        let found = super::exposure::of(&member, |_| true, &mut super::onset::Onsets::default());
        assert_eq!(
            matches!(found, Some((super::stage::Stage::Rolling(..), _))),
            expected,
            "{deadline} {changed}"
        );
    }
}

#[test]
fn so_is_one_whose_pod_is_being_created_for_a_limited_time() {
    for (reason, age, expected) in
        [("ContainerCreating", 60, true), ("ContainerCreating", 200, false), ("ImagePullBackOff", 5, false)]
    {
        let mut coming = pod(&Value::Null);
        coming["metadata"]["creationTimestamp"] = time(NOW - age).into();
        coming["status"]["containerStatuses"][0]["state"] = json!({"waiting": {"reason": reason}});
        let (controller, pod) = parse(&workload(&json!({}), &json!({})), &coming);
        let mut member = Member::new(&controller, NOW);
        member.pods.push(&pod);
        let change =
            super::record::KeyChange { changed: 0, keys: ["a".to_owned()].into(), earlier: [].into() };
        member.changes.insert(Input::new(InputKind::Secret, "db"), change);
        let found = super::exposure::of(&member, |_| true, &mut super::onset::Onsets::default());
        assert_eq!(found.is_some(), expected, "{reason} {age}");
    }
}

#[tokio::test]
async fn recreate_is_blocked_by_an_unready_pod_on_a_lost_node() {
    let mut unready = pod(&Value::Null);
    unready["status"]["conditions"][0]["status"] = "False".into();
    for (status, expected) in [("True", None), ("Unknown", Some(Hindrance::Blocked))] {
        let node = list(&json!({"status": {"conditions": [{"type": "Ready", "status": status}]}}));
        let found = check(&workload(&json!({}), &json!({})), &unready, &[("/nodes?", node)]).await;
        assert_eq!(found.map(|it| it.0), expected, "{status}");
    }
}

#[tokio::test]
async fn a_limit_range_is_applied_only_in_place_of_a_dry_run() {
    let range = list(&json!({"spec": {"limits": [{"type": "Pod", "max": {"memory": "1Gi"}}]}}));
    let mut forbidden = failure(403);
    forbidden.1["message"] = "User \"coffer\" cannot create resource \"pods\"".into();
    for (dry_run, expected) in [(forbidden, Some(Hindrance::Blocked)), ((201, json!({"spec": {}})), None)] {
        let answers = [("/limitranges", range.clone()), ("dryRun", dry_run)];
        let found = check(&workload(&json!({}), &json!({})), &pod(&Value::Null), &answers).await;
        assert_eq!(found.map(|it| it.0), expected);
    }
}

#[tokio::test]
async fn a_full_quota_of_replica_sets_blocks_a_restart() {
    let full = json!({"count/replicasets.apps": "3"});
    let answers = [(
        "/resourcequotas",
        list(&json!({"metadata": {"name": "q"}, "status": {"hard": full, "used": full}})),
    )];
    let (_, why) = check(&workload(&json!({}), &json!({})), &pod(&Value::Null), &answers).await.unwrap();
    assert!(why.contains("the quota q has too little count/replicasets.apps left"), "{why}");
}

#[tokio::test]
async fn a_cordoned_node_blocks_a_restart_if_no_other_can_take_the_pod() {
    let metadata = json!({"name": "old", "labels": {"disk": "fast"}});
    let own =
        |is_cordoned: bool| list(&json!({"metadata": metadata, "spec": {"unschedulable": is_cordoned}}));
    let other = list(&json!({"metadata": {"name": "new", "labels": {"disk": "slow"}}}));
    let fast = json!({"nodeSelector": {"disk": "fast"}});
    for (spec, node, expected) in [
        (fast.clone(), own(true), Some(Hindrance::Blocked)),
        (fast.clone(), own(false), None),
        (fast, failure(403), None),
        (json!({"nodeSelector": {"disk": "slow"}}), own(true), None),
        (json!({"nodeSelector": {"disk": "fast"}, "tolerations": [{"operator": "Exists"}]}), own(true), None),
    ] {
        let answers = [("nodes?fieldSelector", node), ("nodes?limit", other.clone())];
        let found = check(&workload(&json!({}), &spec), &pod(&Value::Null), &answers).await;
        assert_eq!(found.map(|it| it.0), expected, "{spec}");
    }
}

#[test]
fn a_pause_period_is_brief_only_near_its_end() {
    for (period, is_brief) in [("24h", false), ("311s", false), ("310s", true)] {
        let annotations = json!({"deployment.reloader.stakater.com/pause-period": period});
        let (controller, _) = parse(&workload(&annotations, &json!({})), &pod(&Value::Null));
        let mut member = Member::new(&controller, NOW);
        member.stale.insert(Input::new(InputKind::Secret, "db"));
        let (stage, _) = stage::of(&member, None, &Rules::default());
        assert!(
            matches!(stage, Stage::Due { deferral: Some(it), .. } if it.is_brief() == is_brief),
            "{period}"
        );
    }
}

#[test]
fn a_pod_in_probation_that_is_certainly_stale_is_no_restart_under_way() {
    let (controller, pod) = parse(&workload(&json!({}), &json!({})), &pod(&Value::Null));
    let (mut member, input) = (Member::new(&controller, NOW), Input::new(InputKind::Secret, "db"));
    member.probation = progress::PROBATION;
    member.pods.push(&pod);
    let change = KeyChange { changed: 0, keys: ["a".to_owned()].into(), earlier: [].into() };
    member.changes.insert(input.clone(), change);
    assert!(exposure::of(&member, |_| true, &mut Onsets::default()).is_some());
    member.outdated.insert((&pod.name, input));
    assert!(exposure::of(&member, |_| true, &mut Onsets::default()).is_none());
}

#[test]
fn a_rolling_update_that_may_stop_all_pods_has_downtime() {
    for (replicas, limit, expected) in [
        (1, json!(1), true),
        (1, json!("25%"), false),
        (1, json!(0), false),
        (3, json!("100%"), true),
        (3, json!("99%"), false),
        (3, json!(2), false),
        (3, json!(5), true),
    ] {
        let mut workload = workload(&json!({}), &json!({}));
        workload["spec"]["replicas"] = replicas.into();
        workload["spec"]["strategy"] = json!({"rollingUpdate": {"maxSurge": 1, "maxUnavailable": limit}});
        assert_eq!(parse(&workload, &pod(&Value::Null)).0.has_downtime, expected, "{replicas} {limit}");
    }
}

#[test]
fn only_values_that_were_seen_in_every_pod_end_the_doubt_about_a_predecessor() {
    let input = Input::new(InputKind::Secret, "db");
    for (replicas, state, evidence, left) in [
        (1, State::Current, Evidence::Exec, Value::Null),
        (1, State::Current, Evidence::NodeReport, Value::Null),
        (1, State::Current, Evidence::ManagedFields, json!("secret/db")),
        (1, State::Stale, Evidence::Exec, json!("secret/db")),
        (2, State::Current, Evidence::Exec, json!("secret/db")),
    ] {
        let mut workload = workload(&json!({"coffer.dev/unverified": "secret/db,secret/unused"}), &json!({}));
        workload["spec"]["replicas"] = replicas.into();
        let (controller, mut pod) = parse(&workload, &pod(&Value::Null));
        pod.workload = controller.object.clone();
        let mut member = Member::new(&controller, NOW);
        member.pods.push(&pod);
        let consumer = Consumer { state, evidence, ..Consumer::default() };
        let holder = Holder {
            pod: &pod,
            kind: UseKind::Environment,
            input: input.clone(),
            consumer,
            may_be_cached: false,
        };
        member.unverified = unverified::remaining(&member, &[holder]);
        let expected = json!({"metadata": {"annotations": {"coffer.dev/unverified": left}}});
        assert_eq!(unverified::patch(&member, &[].into()), expected, "{replicas} {state:?} {evidence:?}");
    }
}

#[test]
fn a_new_pod_that_has_passed_its_probation_fails_at_its_second_crash() {
    for (created, restarts, lasted, expected) in
        [(200, 1, 40, true), (200, 0, 40, false), (200, 1, 700, false), (50, 1, 40, false)]
    {
        let run = json!({"exitCode": 1, "startedAt": time(NOW - 2 - lasted), "finishedAt": time(NOW - 2)});
        let mut pod = pod(&Value::Null);
        pod["metadata"]["creationTimestamp"] = time(created).into();
        pod["status"] = json!({
            "conditions": [{"type": "Ready", "status": "False", "lastTransitionTime": time(NOW - 2)}],
            "containerStatuses": [{"name": "c", "restartCount": restarts, "lastState": {"terminated": run},
                "state": {"waiting": {"reason": "CrashLoopBackOff"}}}]});
        let (controller, pod) = parse(&workload(&json!({}), &json!({})), &pod);
        let mut member = Member::new(&controller, NOW);
        member.pods.push(&pod);
        let change = KeyChange { changed: 100, keys: ["a".to_owned()].into(), earlier: [].into() };
        member.changes.insert(Input::new(InputKind::Secret, "db"), change);
        let (stage, _) = exposure::of(&member, |_| true, &mut Onsets::default()).unwrap();
        assert_eq!(matches!(stage, Stage::Failed(_)), expected, "{created} {restarts} {lasted}");
    }
}

#[tokio::test]
async fn a_rolling_update_that_stops_a_pod_first_needs_the_admission_of_its_successor() {
    let update =
        |surge: u8, limit: &str| json!({"rollingUpdate": {"maxSurge": surge, "maxUnavailable": limit}});
    for (resource, strategy, expected) in [
        (STATEFUL_SETS, json!({}), true),
        (DAEMON_SETS, update(0, "10%"), true),
        (DAEMON_SETS, update(1, "0%"), false),
        (DEPLOYMENTS, update(1, "25%"), false),
        (DEPLOYMENTS, update(1, "50%"), true),
        (DEPLOYMENTS, update(0, "25%"), true),
    ] {
        let mut workload = workload(&json!({}), &json!({}));
        workload["spec"]["replicas"] = 3.into();
        workload["status"] = json!({"desiredNumberScheduled": 3});
        workload["spec"]["strategy"] = Value::Null;
        workload["spec"][if resource == DEPLOYMENTS { "strategy" } else { "updateStrategy" }] = strategy;
        workload["kind"] = resource.kind.into();
        let found = check(&workload, &pod(&Value::Null), &[("dryRun", failure(403))]).await;
        assert_eq!(found.map(|it| it.0), expected.then_some(Hindrance::Blocked), "{workload}");
    }
}

#[test]
fn a_change_with_which_no_pod_is_ready_is_no_success() {
    let (controller, ready) = parse(&workload(&json!({}), &json!({})), &pod(&Value::Null));
    let mut hung = pod(&Value::Null);
    hung["status"]["conditions"][0]["status"] = "False".into();
    let (_, hung) = parse(&workload(&json!({}), &json!({})), &hung);
    for (pods, expected) in [(vec![&hung], true), (vec![&hung, &ready], false), (vec![], false)] {
        let mut member = Member { pods, ..Member::new(&controller, NOW) };
        let change = KeyChange { changed: 0, keys: ["a".to_owned()].into(), earlier: [].into() };
        member.changes.insert(Input::new(InputKind::Secret, "db"), change);
        assert_eq!(member.outage().is_some(), expected);
    }
}

#[test]
fn a_pod_proves_only_the_keys_that_it_receives() {
    let env = json!([{"name": "K", "valueFrom": {"secretKeyRef": {"name": "db", "key": "k"}}}]);
    let (whole, part) = (
        json!([{"name": "v", "mountPath": "/v"}]),
        json!([{"name": "v", "mountPath": "/v", "subPath": "k"}]),
    );
    let (all, items) =
        (json!({"secretName": "db"}), json!({"secretName": "db", "items": [{"key": "k", "path": "k"}]}));
    let input = Input::new(InputKind::Secret, "db");
    for (container, source, expected) in [
        (json!({"env": env}), Value::Null, [true, false]),
        (json!({}), Value::Null, [false, false]),
        (json!({"volumeMounts": whole}), all.clone(), [true, true]),
        (json!({"volumeMounts": whole}), items, [true, false]),
        (json!({"volumeMounts": part}), all.clone(), [true, false]),
        (json!({}), all, [false, false]),
    ] {
        let mut pod = pod(&json!([{"name": "v", "secret": source}]));
        let own = &mut pod["spec"]["containers"][0];
        (own["envFrom"], own["env"]) = (Value::Null, container["env"].clone());
        own["volumeMounts"] = container["volumeMounts"].clone();
        let (controller, pod) = parse(&workload(&json!({}), &pod["spec"]), &pod);
        let mut member =
            Member { pods: vec![&pod], named: [input.clone()].into(), ..Member::new(&controller, NOW) };
        let change =
            KeyChange { changed: 0, keys: ["k", "pw"].map(str::to_owned).into(), earlier: [].into() };
        member.changes.insert(input.clone(), change);
        assert_eq!(["k", "pw"].map(|key| member.works_with(&input, key)), expected, "{container} {source}");
        assert_eq!(
            ["k", "pw"].map(|key| !member.implied(&input).contains(key)),
            expected,
            "{container} {source}"
        );
    }
}

#[test]
fn a_pod_does_not_prove_a_key_that_a_later_definition_may_override() {
    let db = |prefix: &str| json!({"secretRef": {"name": "db"}, "prefix": prefix});
    let map = |name: &str, prefix: &str| json!({"configMapRef": {"name": name}, "prefix": prefix});
    let optional = |key: &str| json!([{"name": "pw", "valueFrom": {"configMapKeyRef": {"name": "fix", "key": key, "optional": true}}}]);
    let known = [("fix", "pw"), ("settings", "level"), ("long", "DB_pw")]
        .map(|(name, key)| (("configmaps", name.to_owned()), vec![key.to_owned()]));
    let input = Input::new(InputKind::Secret, "db");
    for (sources, env, expected) in [
        ([db(""), map("settings", "")], Value::Null, true),
        ([db(""), map("fix", "")], Value::Null, false),
        ([map("fix", ""), db("")], Value::Null, true),
        ([db("DB_"), map("fix", "")], Value::Null, true),
        ([db("DB_"), map("fix", "DB_")], Value::Null, false),
        ([db("DB_"), map("long", "")], Value::Null, false),
        ([db(""), map("unknown", "")], Value::Null, false),
        ([db(""), map("unknown", "X_")], Value::Null, true),
        ([db(""), map("settings", "")], json!([{"name": "pw", "value": "x"}]), false),
        ([db(""), map("settings", "")], json!([{"name": "pw", "value": "x$(pw)"}]), true),
        ([db(""), map("settings", "")], optional("pw"), false),
        ([db(""), map("settings", "")], optional("absent"), true),
    ] {
        let mut pod = pod(&Value::Null);
        let own = &mut pod["spec"]["containers"][0];
        (own["envFrom"], own["env"]) = (json!(sources), env.clone());
        let (controller, pod) = parse(&workload(&json!({}), &pod["spec"]), &pod);
        let layers = std::sync::Arc::new(crate::consumers::uses::OtherKeys::from(known.clone()).into());
        let mut member = Member { pods: vec![&pod], layers, ..Member::new(&controller, NOW) };
        let change = KeyChange { changed: 0, keys: ["pw".to_owned()].into(), earlier: [].into() };
        member.changes.insert(input.clone(), change);
        let found = [member.works_with(&input, "pw"), member.will_receive(&input, "pw")];
        assert_eq!(found, [expected; 2], "{sources:?} {env}");
    }
}

#[test]
fn a_workload_is_not_told_about_its_own_failure_as_about_another() {
    let (controller, _) = parse(&workload(&json!({}), &json!({})), &pod(&Value::Null));
    for (by, is_own) in [(controller.name(false), true), (format!("other:{}", controller.name(false)), false)]
    {
        let halt = json!({"by": by, "started": "2026-01-01T00:00:00Z", "keys": [], "reason": ""});
        let status = Status::Halted(serde_json::from_value(halt).unwrap());
        let (_, message) = news(&Member::new(&controller, NOW), &status, true).unwrap();
        assert_eq!([message.starts_with("its earlier failure"), !message.contains(&by)], [is_own; 2]);
    }
}

#[test]
fn evictions_are_advised_only_where_they_would_take_place() {
    let stuck = |hindrance| Status::Stuck(hindrance, String::new());
    for (other, wave, is_suspect, expected) in [
        (Status::Idle, "0", false, true),
        (Status::Failed(String::new()), "1", false, false),
        (Status::Idle, "0", true, false),
        (stuck(Hindrance::Blocked), "0", false, true),
        (stuck(Hindrance::Blocked), "-1", false, false),
        (stuck(Hindrance::NeedsEviction), "-1", false, true),
    ] {
        let mut neighbour = workload(&json!({"coffer.dev/restart-wave": wave}), &json!({}));
        neighbour["metadata"]["name"] = "b".into();
        let controllers =
            [workload(&json!({}), &json!({})), neighbour].map(|it| parse(&it, &pod(&Value::Null)).0);
        let mut members = controllers.each_ref().map(|it| Member::new(it, NOW));
        members[0].suspect = is_suspect.then(|| (Input::new(InputKind::Secret, "db"), String::new()));
        let futile = plan::futile(&members, &[stuck(Hindrance::NeedsEviction), other.clone()], false);
        assert_eq!(!futile.contains(&controllers[0].object), expected, "{other:?} {wave}");
    }
}

#[test]
fn a_bad_value_that_returns_is_kept_from_pods_that_are_newer_than_its_failure() {
    let (input, started, pod) = (Input::new(InputKind::Secret, "db"), NOW - 10, pod(&Value::Null));
    let (mut failed, _) = parse(&workload(&json!({}), &pod["spec"]), &pod);
    (failed.wanted, failed.is_updated) = (0, true);
    failed.record.attempt = Some(Attempt::new(started, failed.method, [input.clone()].into()));
    let (failed, revisions) = (Member::new(&failed, NOW), Revisions::default());
    let (controller, pod) = parse(&workload(&json!({}), &pod["spec"]), &pod);
    let other = Member { pods: vec![&pod], ..Member::new(&controller, NOW) };
    let (by, keys) = ("Deployment/a".to_owned(), ["pw".to_owned()].into());
    let hold = Hold {
        by,
        namespace: None,
        started,
        version: None,
        before: Vec::new(),
        twins: [].into(),
        keys,
        implied: [].into(),
        provisional: false,
    };
    let is_held = |times: Option<&Times>| {
        matches!(holds::standing(&hold, &input, times, Some(&failed), true),
            Standing::Blocks(keys) if suspects::would_get(&other, &input, &keys))
    };
    for (last, presumed, expected) in
        [(pod.created + 1, started - 1, true), (pod.created - 1, started - 1, false), (NOW, NOW, false)]
    {
        let [last, presumed] = [last, presumed].map(|time| [("pw".to_owned(), time)].into());
        let times = Times { last, presumed, present: ["pw".to_owned()].into() };
        let [doubted, _] = Witness::new(&failed, &revisions).doubted(&input, &times);
        assert_eq!([is_held(Some(&times)), suspects::would_get(&other, &input, &doubted)], [expected; 2]);
    }
    assert!(is_held(None));
}

#[test]
fn a_stateful_set_that_is_stuck_on_an_image_takes_no_turn() {
    for (kind, updated, reason, evict, expected) in [
        ("StatefulSet", 1, "ImagePullBackOff", false, true),
        ("StatefulSet", 1, "ImagePullBackOff", true, false),
        ("StatefulSet", 2, "ImagePullBackOff", false, false),
        ("StatefulSet", 1, "ContainerCreating", false, false),
        ("StatefulSet", 1, "CrashLoopBackOff", false, false),
        ("Deployment", 1, "ImagePullBackOff", false, false),
    ] {
        let workload = json!({"kind": kind, "metadata": {"name": "a", "namespace": "n", "generation": 1},
            "spec": {"replicas": 2, "template": {"spec": {}}},
            "status": {"observedGeneration": 1, "replicas": 2, "updatedReplicas": updated, "availableReplicas": 1}});
        let mut pod = pod(&Value::Null);
        pod["status"] = json!({"conditions": [{"type": "Ready", "status": "False"}],
            "containerStatuses": [{"name": "c", "state": {"waiting": {"reason": reason}}}]});
        let (controller, pod) = parse(&workload, &pod);
        let mut member = Member { pods: vec![&pod], ..Member::new(&controller, NOW) };
        member.stale.insert(Input::new(InputKind::Secret, "db"));
        let (stage, _) = stage::of(&member, None, &Rules { evict, ..Rules::default() });
        let found =
            (matches!(stage, Stage::Stuck(Hindrance::Blocked, _)), matches!(stage, Stage::Due { .. }));
        assert_eq!(found, (expected, !expected), "{kind} {updated} {reason} {evict}");
    }
}

#[test]
fn a_crashing_pod_needs_an_eviction_if_its_init_container_has_read_the_earlier_value() {
    let mut workload = workload(&json!({}), &json!({}));
    workload["kind"] = "StatefulSet".into();
    workload["status"] = json!({"replicas": 1, "updatedReplicas": 0});
    for (secret, of_program, evict, expected) in [
        ("db", "other", false, "failed"),
        ("db", "other", true, "evicted"),
        ("db", "db", false, "awaited"),
        ("other", "db", false, "awaited"),
    ] {
        let mut pod = pod(&Value::Null);
        pod["metadata"]["creationTimestamp"] = time(NOW - 100).into();
        pod["spec"]["initContainers"] = json!([{"name": "i", "envFrom": [{"secretRef": {"name": secret}}]}]);
        pod["spec"]["containers"][0]["envFrom"][0]["secretRef"]["name"] = of_program.into();
        let ended = json!({"terminated": {"exitCode": 0, "startedAt": time(NOW - 99)}});
        pod["status"] = json!({"conditions": [{"type": "Ready", "status": "False"}],
            "initContainerStatuses": [{"name": "i", "state": ended}],
            "containerStatuses": [{"name": "c", "state": {"waiting": {"reason": "CrashLoopBackOff"}}}]});
        let ((controller, pod), input) = (parse(&workload, &pod), Input::new(InputKind::Secret, "db"));
        let mut member = Member { pods: vec![&pod], ..Member::new(&controller, NOW) };
        let change = KeyChange { changed: NOW - 20, keys: ["a".to_owned()].into(), earlier: [].into() };
        member.changes.insert(input.clone(), change);
        member.stale_pods.insert(&pod.name, &pod);
        let found =
            match progress::of(&member, &Attempt::new(NOW - 10, Method::Template, [input].into()), evict) {
                progress::Progress::Failed(why) if why.ends_with("with --evict") => "failed",
                progress::Progress::Rolling(_, Some(_)) => "evicted",
                progress::Progress::Rolling(_, None) => "awaited",
                _ => "other",
            };
        assert_eq!(found, expected, "{secret} {of_program} {evict}");
    }
}

#[test]
fn only_a_pod_in_trouble_with_an_earlier_value_opens_a_closed_window() {
    let workload = workload(&json!({"coffer.dev/restart-window": "0 2 * * 6 4h"}), &json!({}));
    let mut pod = pod(&Value::Null);
    pod["status"] = json!({"conditions": [{"type": "Ready", "status": "False"}]});
    let ((controller, pod), input) = (parse(&workload, &pod), Input::new(InputKind::Secret, "db"));
    // `kubectl rollout undo` brings back the record of a restart that has long succeeded.
    let attempt = Attempt::new(NOW - 10, Method::Template, [input.clone()].into());
    let (before, after) = (pod.created - 1, pod.created + 1);
    for (changed, now, waits) in [(before, NOW + 60, true), (after, NOW, true), (after, NOW + 60, false)] {
        let mut member = Member { pods: vec![&pod], ..Member::new(&controller, now) };
        let change = KeyChange { changed, keys: ["a".to_owned()].into(), earlier: [].into() };
        member.changes.insert(input.clone(), change);
        let (Stage::Due { deferral, .. }, _) = stage::of(&member, Some(&attempt), &Rules::default()) else {
            panic!("it is not due");
        };
        assert_eq!(matches!(deferral, Some(Deferral::Window(_))), waits);
    }
}

#[test]
fn an_eviction_awaits_the_probation_of_a_pod_from_just_before_the_restart() {
    let workload = json!({"kind": "StatefulSet", "metadata": {"name": "a", "namespace": "n"},
        "spec": {"replicas": 2, "template": {"spec": {}}}, "status": {"availableReplicas": 2}});
    let mut unprobed = pod(&Value::Null);
    unprobed["spec"]["containers"][0] = json!({"name": "c"});
    let (probed, later) = (pod(&Value::Null), NOW + 60);
    for (early, now, evicts) in
        [(&probed, NOW, false), (&unprobed, NOW, false), (&probed, later, true), (&unprobed, later, true)]
    {
        let (controller, early) = parse(&workload, early);
        let mut old = early.clone();
        (old.name, old.created) = ("a-0".to_owned(), 0);
        let attempt = Attempt::new(early.created + 1, Method::Eviction, [].into());
        let mut member = Member { pods: vec![&old, &early], ..Member::new(&controller, now) };
        member.probation = progress::PROBATION;
        member.stale_pods.insert(&old.name, &old);
        let found = progress::of(&member, &attempt, true);
        assert_eq!(matches!(found, progress::Progress::Rolling(_, Some(_))), evicts);
    }
}
