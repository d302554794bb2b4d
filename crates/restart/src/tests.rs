//! The checks before a restart, and the decisions on single workloads. Unless a test changes it, the workload is a
//! `Recreate` Deployment with one pod.

use std::convert::Infallible;

use coffer_inventory::consumers::settings::KUBELET_SYNC_PERIOD;
use coffer_inventory::consumers::{Consumer, Holder};
use coffer_inventory::input::{Input, InputKind};
use coffer_inventory::kinds::{DAEMON_SETS, DEPLOYMENTS, STATEFUL_SETS};
use coffer_inventory::pod::uses::UseKind;
use coffer_inventory::pod::{Pod, RESTARTED_AT};
use coffer_inventory::secret::Secret;
use coffer_inventory::text::time;
use coffer_inventory::verdict::{Evidence, State};
use coffer_inventory::workload::{Controller, Method};
use kube::client::Body;
use serde_json::{Value, json};

use crate::admission::Skipped;
use crate::content::Content;
use crate::decide::{Context, Policy, decide};
use crate::decision::{Hindrance, Status};
use crate::member::Member;
use crate::observe::{Observation, Snapshot};
use crate::options::PROBATION;
use crate::record::{Key, Record, Restart};
use crate::store::Stored;
use crate::{progress, requirements, unverified};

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

fn content(input: &Input, data: &[(&str, &str)], written: i64) -> Content {
    let metadata = serde_json::from_value(json!({"managedFields": [{"time": time(written)}]})).unwrap();
    let data = data.iter().map(|(key, value)| ((*key).to_owned(), value.as_bytes().to_vec().into()));
    Content::of(input, &Secret::of(metadata, data.collect()))
}

/// The Secret `db` has changed 20 s ago. The ConfigMaps can override it.
fn record() -> Record {
    let mut record = Record::default();
    let db = Input::new(InputKind::Secret, "db");
    for (value, written) in [("old", 0), ("new", NOW - 20)] {
        record.note(&db, &content(&db, &[("k", value), ("pw", value)], written), NOW);
    }
    for (name, key) in [("fix", "pw"), ("settings", "level"), ("long", "DB_pw")] {
        let input = Input::new(InputKind::ConfigMap, name);
        record.note(&input, &content(&input, &[(key, "")], 0), NOW);
    }
    record
}

fn receives(controller: &Controller, pod: &Pod, key: &str) -> bool {
    let record = record();
    let member = Member::new(controller, vec![pod], &record, NOW, KUBELET_SYNC_PERIOD);
    member.reads.iter().any(|it| it.is_received && it.values().any(|value| value.key == key))
}

fn restart(method: Method) -> Restart {
    Restart { method, resumed: None, wanted: None, inputs: [Input::new(InputKind::Secret, "db")].into() }
}

fn list(item: &Value) -> (u16, Value) {
    (200, json!({"metadata": {}, "items": [item]}))
}

fn failure(code: u16) -> (u16, Value) {
    let reason = if code == 404 { "NotFound" } else { "" };
    (code, json!({"kind": "Status", "status": "Failure", "code": code, "reason": reason, "message": "no"}))
}

/// Runs the checks before a restart against a mock API server, and returns the hindrance, if any. A request gets
/// the first of `answers` whose text is in its URI, and otherwise succeeds.
async fn check(
    workload: &Value,
    pod: &Value,
    answers: &[(&'static str, (u16, Value))],
) -> Option<(Hindrance, String)> {
    skipped(workload, pod, answers).await.err()
}

/// Like [`check`], and on success it returns the checks that could not be run.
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
    let pod = pods[0];
    let mut answers = answers.to_vec();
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

    let (controller, _) = parse(workload, pod);
    let pods = Vec::from_iter(pods.iter().map(|it| parse(workload, it).1));
    let record = Record::default();
    let mut member = Member::new(&controller, pods.iter().collect(), &record, NOW, KUBELET_SYNC_PERIOD);
    member.stale.insert(Input::new(InputKind::Secret, "db"));
    member.stale_pods.insert(&pods[0].name);
    requirements::check(&kube::Client::new(service, "n"), &member, Method::Template, &record)
        .await
        .map(|it| it.skipped)
}

#[tokio::test]
async fn a_claim_that_is_missing_or_being_deleted_blocks_a_restart() {
    let volumes = json!([{"name": "v", "persistentVolumeClaim": {"claimName": "data"}}]);
    let none = json!([]);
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
    let pod = pod(&Value::Null);
    let answers = [("dryRun", failure(403))];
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
async fn a_restart_names_a_dry_run_that_was_forbidden() {
    let workload = workload(&json!({}), &json!({}));
    let pod = pod(&Value::Null);
    let mut forbidden = failure(403);
    forbidden.1["message"] = "User \"coffer\" cannot create resource \"pods\"".into();
    let message = skipped(&workload, &pod, &[("dryRun", forbidden)]).await.unwrap().to_string();
    assert!(message.contains("; not checked: the admission of a new pod"), "{message}");
}

#[tokio::test]
async fn a_restart_names_the_nodes_that_it_may_not_list() {
    let answers = [("/nodes?", failure(403))];
    let found = skipped(&workload(&json!({}), &json!({})), &pod(&Value::Null), &answers).await.unwrap();
    assert!(found.to_string().contains("may not list nodes"), "{found}");
}

#[tokio::test]
async fn admission_is_asked_about_the_revision_in_which_a_pod_returns() {
    let mut paused = workload(&json!({}), &json!({}));
    paused["spec"]["paused"] = true.into();
    let mut earlier = pod(&Value::Null);
    earlier["spec"]["serviceAccountName"] = "own".into();
    for workload in [paused, partitioned(2)] {
        for (refusal, expected) in [
            ("User \"coffer\" cannot create resource \"pods\"", "its ServiceAccount own does not exist"),
            ("violates PodSecurity ", "violates PodSecurity"),
        ] {
            let mut dry_run = failure(403);
            dry_run.1["message"] = refusal.into();
            let answers = [("dryRun", dry_run), ("/serviceaccounts/own", failure(404))];
            let (hindrance, why) = check(&workload, &earlier, &answers).await.unwrap();
            assert_eq!(hindrance, Hindrance::Blocked);
            assert!(why.contains(&format!("earlier revision; {expected}")), "{why}");
        }
    }
}

fn partitioned(partition: u8) -> Value {
    let mut workload = workload(&json!({}), &json!({}));
    workload["kind"] = "StatefulSet".into();
    workload["spec"]["updateStrategy"] = json!({"rollingUpdate": {"partition": partition}});
    workload["status"] = json!({"currentRevision": "first"});
    workload
}

#[tokio::test]
async fn no_eviction_takes_a_pod_back_to_an_earlier_release() {
    for (partition, revision, expected) in
        [(2, "second", Some(Hindrance::Blocked)), (2, "first", None), (1, "second", None)]
    {
        let mut pod = pod(&Value::Null);
        pod["metadata"]["labels"] = json!({"controller-revision-hash": revision});
        let found = check(&partitioned(partition), &pod, &[]).await;
        assert_eq!(found.map(|it| it.0), expected, "{partition} {revision}");
    }
}

#[tokio::test]
async fn a_secret_that_is_younger_than_its_pod_is_judged_by_its_predecessor() {
    let secret = |created: i64, is_immutable: bool| {
        json!({"immutable": is_immutable,
            "metadata": {"name": "db", "namespace": "n", "resourceVersion": "9", "creationTimestamp": time(created)}})
    };
    // The columns are the Secret's history, the start of the container, and whether a doubt remains.
    for (history, started, expected) in [
        (list(&secret(0, true)), 100, Err(Hindrance::Blocked)),
        (list(&secret(0, false)), 100, Ok(false)),
        (failure(410), 100, Ok(true)),
        (failure(410), 500, Ok(false)),
    ] {
        let mut pod = pod(&Value::Null);
        pod["metadata"]["creationTimestamp"] = time(100).into();
        pod["status"]["conditions"] =
            json!([{"type": "PodReadyToStartContainers", "status": "True", "lastTransitionTime": time(100)}]);
        pod["status"]["containerStatuses"][0]["state"]["running"]["startedAt"] = time(started).into();
        let answers = [("/secrets/db", (200, secret(500, false))), ("/secrets?", history)];
        let found = skipped(&workload(&json!({}), &pod["spec"]), &pod, &answers).await;
        let found = found.map(|it| !it.recreated.is_empty()).map_err(|it| it.0);
        assert_eq!(found, expected, "{started} {answers:?}");
    }
}

#[tokio::test]
async fn recreate_is_blocked_by_a_pod_that_does_not_terminate() {
    for (deadline, expected) in [(NOW + 20, None), (NOW - 70, Some(Hindrance::Blocked))] {
        let workload = workload(&json!({}), &json!({}));
        let serving = pod(&Value::Null);
        let mut stuck = pod(&Value::Null);
        stuck["metadata"]["deletionTimestamp"] = time(deadline).into();
        let found = outcome(&workload, &[&serving, &stuck], &[]).await.err();
        assert_eq!(found.map(|it| it.0), expected, "{deadline}");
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
        let record = Record::default();
        let mut member = Member::new(&controller, vec![&pod], &record, NOW, KUBELET_SYNC_PERIOD);
        let consumer = Consumer { state, evidence, ..Consumer::default() };
        let holder = Holder {
            pod: &pod,
            kind: UseKind::Environment,
            input: input.clone(),
            consumer,
            may_be_cached: false,
            is_reread: false,
        };
        member.unverified = unverified::remaining(&member, &[holder]);
        let expected = json!({"metadata": {"annotations": {"coffer.dev/unverified": left}}});
        assert_eq!(unverified::patch(&member, &[].into()), expected, "{replicas} {state:?} {evidence:?}");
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
fn a_pod_proves_only_the_keys_that_it_receives() {
    let env = json!([{"name": "K", "valueFrom": {"secretKeyRef": {"name": "db", "key": "k"}}}]);
    let whole = json!([{"name": "v", "mountPath": "/v"}]);
    let part = json!([{"name": "v", "mountPath": "/v", "subPath": "k"}]);
    let all = json!({"secretName": "db"});
    let items = json!({"secretName": "db", "items": [{"key": "k", "path": "k"}]});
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
        assert_eq!(["k", "pw"].map(|key| receives(&controller, &pod, key)), expected, "{container} {source}");
    }
}

#[test]
fn a_pod_does_not_prove_a_key_that_a_later_definition_may_override() {
    let db = |prefix: &str| json!({"secretRef": {"name": "db"}, "prefix": prefix});
    let map = |name: &str, prefix: &str| json!({"configMapRef": {"name": name}, "prefix": prefix});
    let optional = |key: &str| json!([{"name": "pw", "valueFrom": {"configMapKeyRef": {"name": "fix", "key": key, "optional": true}}}]);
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
        assert_eq!(receives(&controller, &pod, "pw"), expected, "{sources:?} {env}");
    }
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
        let observed = Observation::new("n", Stored::new("n", None).unwrap());
        let mut member = Member::new(&controller, vec![&pod], &observed.record, NOW, KUBELET_SYNC_PERIOD);
        member.stale.insert(Input::new(InputKind::Secret, "db"));
        let snapshot = Snapshot { observed: &observed, members: vec![member], now: NOW };
        let plan =
            decide(&observed.record, &snapshot, &Context::default(), &Policy { evict, ..Policy::default() });
        let status = &plan.decisions[0].status;
        let found = (matches!(status, Status::Stuck(Hindrance::Blocked, _)), status.is_moving());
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
        let (controller, pod) = parse(&workload, &pod);
        let record = record();
        let member = Member::new(&controller, vec![&pod], &record, NOW, KUBELET_SYNC_PERIOD);
        let found = match progress::of(&member, NOW - 10, &restart(Method::Template), None, evict) {
            progress::Progress::Failed(why) if why.ends_with("with --evict") => "failed",
            progress::Progress::Rolling(_, Some(_)) => "evicted",
            progress::Progress::Rolling(_, None) => "awaited",
            _ => "other",
        };
        assert_eq!(found, expected, "{secret} {of_program} {evict}");
    }
}

#[test]
fn an_eviction_awaits_the_probation_of_a_pod_from_just_before_the_restart() {
    let workload = json!({"kind": "StatefulSet", "metadata": {"name": "a", "namespace": "n"},
        "spec": {"replicas": 2, "template": {"spec": {}}}, "status": {"availableReplicas": 2}});
    let mut unprobed = pod(&Value::Null);
    unprobed["spec"]["containers"][0] = json!({"name": "c"});
    let probed = pod(&Value::Null);
    let later = NOW + 60;
    for (early, now, evicts) in
        [(&probed, NOW, false), (&unprobed, NOW, false), (&probed, later, true), (&unprobed, later, true)]
    {
        let (controller, early) = parse(&workload, early);
        let mut old = early.clone();
        (old.name, old.created) = ("a-0".to_owned(), 0);
        let record = Record::default();
        let mut member = Member::new(&controller, vec![&old, &early], &record, now, KUBELET_SYNC_PERIOD);
        member.stale_pods.insert(&old.name);
        let found =
            progress::of(&member, early.created + 1, &restart(Method::Eviction), Some(PROBATION), true);
        assert_eq!(matches!(found, progress::Progress::Rolling(_, Some(_))), evicts);
    }
}

#[test]
fn the_stored_form_and_its_fingerprints_are_stable() {
    let at = "2026-01-01T00:00:00Z";
    let fingerprint = "61a112930b0a079f";
    let stored = json!({
        "inputs": {"secret/db": {"since": at, "keys": {"pw": [{"since": at, "fingerprints": [fingerprint]}]}}},
        "attempts": [{"workload": "Deployment/a", "namespace": null, "started": at, "state": "failed",
            "values": [{"input": "secret/db", "key": "pw", "fingerprint": fingerprint}], "implied": [],
            "trouble": "it crashes", "restart": {"method": "template", "for": ["secret/db"]},
            "isUnplanned": false, "isIgnored": false, "expires": null}],
        "queues": {"secret/db": {"Deployment/b": {"phase": "halted", "obstacle": null}}}});
    let record =
        Record { key: Key(vec![b'k'; 32].into()), ..serde_json::from_value(stored.clone()).unwrap() };
    assert_eq!(json!(record), stored);
    let db = Input::new(InputKind::Secret, "db");
    assert_eq!(
        ["hunter2", "hunter3"].map(|it| record.agrees(&db, &content(&db, &[("pw", it)], 0))),
        [true, false]
    );
}

#[test]
fn a_value_that_returns_is_no_change_unless_its_version_has_been_dropped() {
    let (controller, pod) = parse(&workload(&json!({}), &json!({})), &pod(&Value::Null));
    let db = Input::new(InputKind::Secret, "db");
    // Each letter is one value of the key, in the order of the writes. The pod has started with the first.
    for (values, expected) in
        [("aa", false), ("ab", true), ("aba", false), ("abcdefga", false), ("abcdefghb", true)]
    {
        let mut record = Record::default();
        for (index, value) in (0..).zip(values.chars()) {
            record.note(&db, &content(&db, &[("pw", &value.to_string())], index * NOW), NOW);
        }
        assert_eq!(
            Member::new(&controller, vec![&pod], &record, NOW, KUBELET_SYNC_PERIOD).reads[0].lacks(),
            expected,
            "{values}"
        );
    }
}

#[test]
fn secrets_share_values_under_any_name_and_inside_urls_but_config_maps_do_not() {
    let long = "s3cret-0f-db";
    let url = "postgres://app:s3cret-0f-db@db/app";
    // The last column is `None` if they share no value, and otherwise says whether that is compared across
    // namespaces.
    for (kind, one, other, expected) in [
        (InputKind::Secret, long, long, Some(true)),
        (InputKind::Secret, &long[1..], &long[1..], Some(false)),
        (InputKind::Secret, long, url, Some(true)),
        (InputKind::Secret, long, &format!("a: 1\nurl: {url}"), None),
        (InputKind::ConfigMap, long, long, None),
    ] {
        let [first, second] = [("a", one), ("b", other)].map(|it| content(&Input::new(kind, it.0), &[it], 0));
        let shared = first.entries[0].digests.iter().find(|it| second.entries[0].digests.contains(it));
        assert_eq!(shared.map(|it| it.is_distinctive), expected, "{kind} {other}");
    }
}

#[tokio::test]
async fn an_isolated_namespace_shares_no_value() {
    for (trusted, is_shared) in [("*", true), ("first", false), ("second", false)] {
        let unused = tower::service_fn(|_| async { Ok::<_, Infallible>(http::Response::new(Body::empty())) });
        let api = coffer_runtime::api::Api::new(kube::Client::new(unused, "n"));
        let clock = std::sync::Arc::new(coffer_runtime::clock::SystemClock::new());
        let mut engine = super::engine::Engine::new(api, clock, Policy::default());
        engine.trusted_namespaces = [trusted.to_owned()].into_iter().collect();

        let db = Input::new(InputKind::Secret, "db");
        let new = content(&db, &[("pw", "a-guessed-password")], NOW - 2);
        let working = new.entries[0].digests.iter().copied().collect();
        engine.publish(super::decide::Plan { namespace: "first".to_owned(), working, ..Default::default() });

        let mut observed = Observation::new("second", Stored::new("second", None).unwrap());
        observed.record.note(&db, &content(&db, &[("pw", "old")], 0), NOW);
        observed.record.note(&db, &new, NOW);
        observed.contents.insert(db.clone(), new.into());
        let pod = pod(&Value::Null);
        let (controller, pod) = parse(&workload(&json!({}), &pod["spec"]), &pod);
        let mut member = Member::new(&controller, vec![&pod], &observed.record, NOW, KUBELET_SYNC_PERIOD);
        member.stale.insert(db);
        let snapshot = Snapshot { observed: &observed, members: vec![member], now: NOW };
        let plan = engine.decide(&observed.record, &snapshot, true);
        assert_eq!(plan.decisions[0].untried.is_empty(), is_shared, "{trusted}");
    }
}
