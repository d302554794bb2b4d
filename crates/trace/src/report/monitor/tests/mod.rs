//! The state and its metrics, fed with objects as the watches feed them.

mod reminders;

use std::collections::HashMap;

use coffer_inventory::kinds::{CRON_JOBS, DEPLOYMENTS, EXTERNAL_SECRETS, NODES, REPLICA_SETS};
use coffer_inventory::text::time;
use coffer_runtime::api::{EVENTS, ObjectKey, PODS};
use coffer_runtime::clock::SystemClock;
use serde_json::Value as Json;

use super::state::OBJECTS_PER_SECOND;
use super::status::HORIZON;
use super::*;

const NOW: i64 = 10_000;
const NODE: &str = "n";

/// A monitor's state, with the objects that the watches have delivered to it.
struct Cluster {
    state: State,
    settings: Settings,
    key: Key,
    objects: HashMap<(&'static str, String), Arc<Reduced>>,
}

impl Cluster {
    fn new(settings: Settings) -> Self {
        let watches = [SECRETS.plural, PODS.plural, NODES.plural];
        let mut state = State::new(&settings.namespace, watches.into_iter());
        watches.into_iter().for_each(|watch| assert!(state.set_phase(watch, Phase::Watching)));
        let mut cluster = Self { state, settings, key: Key::default(), objects: HashMap::new() };
        cluster.put(&NODES, NODE, json!({}));
        cluster
    }

    fn put(&mut self, resource: &Resource, name: &str, object: Json) {
        self.receive(resource, name, object, false);
    }

    fn receive(&mut self, resource: &Resource, name: &str, object: Json, is_event: bool) {
        let object = serde_json::from_value(named("ns", name, object)).unwrap();
        let new = Arc::new(reduce(resource, object, Timestamp::UNIX_EPOCH).unwrap().object);
        let old = self.objects.insert((resource.plural, name.to_owned()), new.clone());
        self.state.replace_object(old, Some(new), is_event);
    }

    fn delete(&mut self, resource: &Resource, name: &str) {
        let old = self.objects.remove(&(resource.plural, name.to_owned()));
        self.state.replace_object(old, None, true);
    }

    fn put_secret(&mut self, namespace: &str, name: &str, secret: Json) {
        let secret = named(namespace, name, secret);
        let kept = match self.settings.metadata_only {
            true => outline_metadata(
                serde_json::from_value(secret).unwrap(),
                &self.key,
                &ReferenceTable::built_in(),
            ),
            false => outline(serde_json::from_value(secret).unwrap(), &self.key, &ReferenceTable::built_in()),
        };
        let Kept { key, object, .. } = kept.unwrap();
        self.state.replace_secret(&key, Some(Arc::new(object)), NOW);
    }

    /// Runs the evaluations that are due at `now`, and returns their number.
    fn evaluate(&mut self, now: i64) -> usize {
        let options = Options::new(Arc::new(SystemClock::new()));
        (0..).take_while(|_| self.state.evaluate_next(&options, now)).count()
    }

    /// Evaluates, and returns the series of `metric` that are not 0. Each is written as the values of its labels and
    /// then its own value, as in `ns db stale=1`.
    fn series(&mut self, now: i64, metric: &str) -> Vec<String> {
        self.evaluate(now);
        let registry = Registry::default();
        metrics::Families::new(&registry).set(&self.state, &self.settings);
        let text = registry.render();
        let prefix = format!("coffer_monitor_{metric}{{");
        let lines = text.lines().filter_map(|line| line.strip_prefix(&prefix)?.split_once("} "));
        let labels = |text: &str| text.split('"').skip(1).step_by(2).collect::<Vec<_>>().join(" ");
        lines
            .filter(|(_, value)| *value != "0")
            .map(|(all, value)| format!("{}={value}", labels(all)))
            .collect()
    }
}

fn named(namespace: &str, name: &str, mut object: Json) -> Json {
    let version = object["metadata"]["resourceVersion"].as_str().unwrap_or("1").to_owned();
    for (field, value) in
        [("namespace", namespace), ("name", name), ("uid", name), ("resourceVersion", &version)]
    {
        object["metadata"][field] = value.into();
    }
    object
}

/// A Secret whose key `a` got another value at `changed`.
fn secret(changed: i64) -> Json {
    json!({"data": {"a": format!("{changed:08}")}, "metadata": {"creationTimestamp": time(0),
        "managedFields": [{"manager": "m", "time": time(changed), "fieldsV1": {"f:data": {"f:a": {}}}}]}})
}

/// A Secret whose only manager last wrote at `time`.
fn written(time: i64, data: Json) -> Json {
    let mut object = secret(time);
    for key in data.as_object().unwrap().keys() {
        object["metadata"]["managedFields"][0]["fieldsV1"]["f:data"][format!("f:{key}")] = json!({});
    }
    object["data"] = data;
    object
}

fn at(revision: u64, mut object: Json) -> Json {
    object["metadata"]["resourceVersion"] = revision.to_string().into();
    object
}

fn two_keys() -> Json {
    let mut values = secret(0);
    values["data"]["b"] = "bmV3".into();
    values["metadata"]["managedFields"][0]["fieldsV1"]["f:data"]["f:b"] = json!({});
    values
}

fn pod(container: Json, volumes: Json) -> Json {
    json!({"metadata": {"creationTimestamp": time(100)},
        "spec": {"nodeName": NODE, "containers": [container], "volumes": volumes},
        "status": {"containerStatuses": [{"name": "c", "state": {"running": {"startedAt": time(100)}}}]}})
}

fn with_variable(secret: &str, key: &str) -> Json {
    let variable = json!({"name": "A", "valueFrom": {"secretKeyRef": {"name": secret, "key": key}}});
    pod(json!({"name": "c", "env": [variable]}), json!([]))
}

fn with_file() -> Json {
    let container = json!({"name": "c", "volumeMounts": [{"name": "v", "mountPath": "/v"}]});
    pod(container, json!([{"name": "v", "secret": {"secretName": "db"}}]))
}

fn external(ready: &str) -> Json {
    json!({"spec": {"refreshInterval": "1h", "secretStoreRef": {"name": "s"},
            "data": [{"secretKey": "a", "remoteRef": {"key": "k"}}]},
        "status": {"refreshTime": time(NOW), "conditions": [{"type": "Ready", "status": ready}]}})
}

fn failed_mount() -> Json {
    json!({"involvedObject": {"uid": "p"}, "lastTimestamp": time(NOW),
        "message": "MountVolume.SetUp failed for volume \"v\""})
}

#[test]
fn verdicts_change_with_time_alone_at_the_right_second() {
    let mut crashed = with_variable("db", "a");
    crashed["status"]["containerStatuses"][0] = json!({"name": "c", "state": {"running": {"startedAt": time(NOW)}},
        "lastState": {"terminated": {"exitCode": 1, "startedAt": time(NOW - 7), "finishedAt": time(NOW)}}});
    let cases = [
        ("the kubelet's period", NOW, vec![(PODS, "p", with_file())], 120, ["inProgress", "current"]),
        ("a crash", 0, vec![(PODS, "p", crashed)], 67, ["unknown", "current"]),
        ("a sync", 0, vec![(EXTERNAL_SECRETS, "db", external("True"))], 3901, ["current", "stale"]),
        (
            "a mount",
            200,
            vec![(PODS, "p", with_file()), (EVENTS, "e", failed_mount())],
            600,
            ["unknown", "current"],
        ),
    ];

    for (case, changed, objects, seconds, [before, after]) in cases {
        let mut cluster = Cluster::new(Settings::default());
        cluster.put_secret("ns", "db", secret(changed));
        objects.into_iter().for_each(|(resource, name, object)| cluster.put(&resource, name, object));
        let evaluations: usize = (NOW..NOW + seconds).map(|now| cluster.evaluate(now)).sum();
        assert!(i64::try_from(evaluations).unwrap() <= 1 + seconds / HORIZON, "{case}: {evaluations}");
        assert_eq!(cluster.series(NOW + seconds - 1, "secrets"), [format!("ns {before}=1")], "{case}");
        assert_eq!(cluster.series(NOW + seconds, "secrets"), [format!("ns {after}=1")], "{case}");
    }
}

#[test]
fn a_pod_fails_whatever_its_value() {
    for (case, changed, key) in [("current", 0, "a"), ("stale", NOW, "a"), ("missing", 0, "absent")] {
        let mut cluster = Cluster::new(Settings::default());
        let mut pod = with_variable("db", key);
        let crashing = json!({"name": "other", "state": {"waiting": {"reason": "CrashLoopBackOff"}}});
        pod["status"]["containerStatuses"].as_array_mut().unwrap().push(crashing);
        cluster.put_secret("ns", "db", secret(changed));
        cluster.put(&PODS, "p", pod);
        assert_eq!(cluster.series(NOW, "secret_consumers"), ["ns db failing=1"], "{case}");
    }
}

#[test]
fn a_certificate_is_reported_as_it_nears_and_passes_its_expiry() {
    let mut cluster = Cluster::new(Settings::default());
    let expiry = NOW + 31 * 86_400;
    let mut watched =
        Watched::new(Default::default(), Some(Default::default()), &cluster.key, &ReferenceTable::built_in());
    watched.outline.certificate_expiry = Some(expiry);
    cluster.state.replace_secret(&ObjectKey::new("ns", "tls"), Some(Arc::new(watched)), NOW);
    assert_eq!(cluster.series(NOW, "expiring_certificates"), [""; 0]);
    assert_eq!(cluster.series(expiry, "secret_expiry_timestamp_seconds"), [format!("ns tls={expiry}")]);
    assert_eq!(cluster.series(expiry, "secret_verdict"), ["ns tls current=1"]);
    assert_eq!(cluster.series(expiry + 1, "secret_verdict"), ["ns tls stale=1"]);
}

#[test]
fn an_expired_credential_is_a_problem_even_if_no_operator_reports_it() {
    let mut cluster = Cluster::new(Settings::default());
    let expiry = NOW + 100;
    let mut watched =
        Watched::new(Default::default(), Some(Default::default()), &cluster.key, &ReferenceTable::built_in());
    watched.outline.credential_expiry = Some(expiry);
    cluster.state.replace_secret(&ObjectKey::new("ns", "db"), Some(Arc::new(watched)), NOW);
    assert_eq!(cluster.series(expiry - 1, "secret_sync_problem"), [""; 0]);
    assert_eq!(cluster.series(expiry, "secret_sync_problem"), ["ns db expired=1"]);
}

#[test]
fn nodes_events_and_replica_sets_reach_the_secrets_of_their_pods() {
    let mut cluster = Cluster::new(Settings::default());
    let owned_by = |kind: &str, name: &str| json!([{"kind": kind, "name": name, "controller": true, "apiVersion": "apps/v1", "uid": "u"}]);
    let mut pod = with_file();
    pod["metadata"]["ownerReferences"] = owned_by("ReplicaSet", "set");
    cluster.put_secret("ns", "db", secret(200));
    cluster.put(&DEPLOYMENTS, "web", json!({"spec": {"replicas": 1, "template": pod}}));
    cluster.put(&PODS, "p", pod);
    let lost = json!({"status": {"conditions": [{"type": "Ready", "status": "Unknown"}]}});
    let set = json!({"metadata": {"ownerReferences": owned_by("Deployment", "web")}});
    assert_eq!(cluster.series(NOW, "secrets"), ["ns unknown=1"]);

    for (resource, name, object, expected) in [
        (REPLICA_SETS, "set", Some(set), "current"),
        (NODES, NODE, Some(lost), "unknown"),
        (NODES, NODE, Some(json!({})), "current"),
        (EVENTS, "e", Some(failed_mount()), "unknown"),
        (EVENTS, "e", None, "current"),
        (NODES, NODE, None, "unknown"),
    ] {
        match object {
            Some(object) => cluster.put(&resource, name, object),
            None => cluster.delete(&resource, name),
        }
        assert_eq!(cluster.series(NOW, "secrets"), [format!("ns {expected}=1")], "{name}");
    }
}

#[test]
fn a_change_evaluates_only_its_own_secret_in_a_crowded_namespace() {
    let mut cluster = Cluster::new(Settings::default());
    for name in (0..300).map(|number| format!("app-{number}")) {
        cluster.put_secret("ns", &name, secret(0));
        cluster.put(&PODS, &name, with_variable(&name, "a"));
    }
    assert_eq!(cluster.evaluate(NOW), 300);

    cluster.put(&NODES, NODE, json!({"status": {"conditions": [{"type": "Ready", "status": "True"}]}}));
    cluster.put(&PODS, "app-1", with_variable("app-1", "a"));
    cluster.put_secret("ns", "app-2", secret(NOW));
    assert_eq!(cluster.evaluate(NOW), 2);
    assert_eq!(cluster.state.index.concerning(&ObjectKey::new("ns", "app-2")).len(), 2);
    assert_eq!(cluster.series(NOW, "secret_consumers"), ["ns app-2 stale=1"]);
}

#[test]
fn a_secret_that_many_pods_share_rests_between_evaluations() {
    let mut cluster = Cluster::new(Settings::default());
    cluster.put_secret("ns", "db", secret(0));
    (0..2 * OBJECTS_PER_SECOND)
        .for_each(|pod| cluster.put(&PODS, &pod.to_string(), with_variable("db", "a")));
    assert_eq!(cluster.evaluate(NOW), 1);
    cluster.delete(&PODS, "0");
    assert_eq!([1, 2].map(|later| cluster.evaluate(NOW + later)), [0, 1]);
}

#[test]
fn a_key_stays_changed_when_it_passes_to_a_manager_with_an_older_time() {
    for metadata_only in [false, true] {
        let mut cluster = Cluster::new(Settings { metadata_only, ..Settings::default() });
        cluster.put(&PODS, "p", with_variable("db", "a"));
        for changed in [500, 50, 50] {
            cluster.put_secret("ns", "db", written(changed, json!({"a": "bmV3"})));
            assert_eq!(cluster.series(NOW, "secret_consumers"), ["ns db possiblyStale=1"]);
            assert_eq!(cluster.series(NOW, "secret_changed_timestamp_seconds"), ["ns db=500"]);
        }
    }
}

#[test]
fn pods_are_unknown_while_a_restart_has_marked_their_secret_as_unverified() {
    let mut cluster = Cluster::new(Settings::default());
    let mut pod = with_variable("db", "a");
    pod["metadata"]["ownerReferences"] = json!([{"kind": "StatefulSet", "name": "s", "controller": true}]);
    cluster.put_secret("ns", "db", secret(0));
    cluster.put(&PODS, "s-0", pod.clone());
    let [own, other] =
        coffer_inventory::input::InputKind::ALL.map(|kind| coffer_inventory::input::Input::new(kind, "db"));
    for (marked, expected) in
        [(format!("{other},{own}"), "ns unknown=1"), (other.to_string(), "ns current=1")]
    {
        let metadata = json!({"annotations": {"coffer.dev/unverified": marked}});
        cluster.put(&kinds::STATEFUL_SETS, "s", json!({"metadata": metadata, "spec": {"template": pod}}));
        assert_eq!(cluster.series(NOW, "secrets"), [expected]);
    }
}

#[test]
fn a_renewed_file_is_counted_and_has_no_series_that_alerts() {
    let mut cluster = Cluster::new(Settings::default());
    cluster.put_secret("ns", "db", secret(0));
    (0..50).for_each(|number| cluster.put(&PODS, &format!("p{number}"), with_file()));
    let mut renewed = at(2, secret(500));
    cluster.put_secret("ns", "db", renewed.clone());

    assert_eq!(cluster.series(NOW, "consumers"), ["ns fileUpdated=50"]);
    assert_eq!(cluster.series(NOW, "secrets"), ["ns current=1"]);
    // The alerts use only the series of single Secrets.
    assert_eq!(cluster.series(NOW, "secret_consumers"), [""; 0]);

    renewed["metadata"]["annotations"] = json!({"coffer.dev/files-reread": "true"});
    cluster.put_secret("ns", "db", at(3, renewed));
    assert_eq!(cluster.series(NOW + HORIZON, "consumers"), [""; 0]);
}

#[test]
fn deleted_objects_leave_nothing_behind() {
    let mut cluster = Cluster::new(Settings::default());
    cluster.put_secret("ns", "db", secret(0));
    cluster.put(&PODS, "p", with_file());
    cluster.state.replace_secret(&ObjectKey::new("ns", "db"), None, NOW);
    assert_eq!(cluster.series(NOW, "secret_missing"), ["ns db=1"]);
    cluster.delete(&PODS, "p");
    cluster.delete(&NODES, NODE);
    assert_eq!(cluster.series(NOW, "secrets"), [""; 0]);
    assert!(cluster.state.index.is_empty());
    assert_eq!(cluster.evaluate(NOW + HORIZON), 0);
}

#[test]
fn pods_that_outlive_an_optional_secret_are_unknown() {
    let mut cluster = Cluster::new(Settings::default());
    let mut pod = with_variable("db", "a");
    pod["spec"]["containers"][0]["env"][0]["valueFrom"]["secretKeyRef"]["optional"] = true.into();
    cluster.put(&PODS, "old", pod.clone());
    assert_eq!(cluster.series(NOW, "secrets"), ["ns current=1"], "it never existed");

    cluster.put_secret("ns", "db", secret(NOW));
    assert_eq!(cluster.series(NOW, "secret_consumers"), ["ns db possiblyStale=1"]);

    cluster.state.replace_secret(&ObjectKey::new("ns", "db"), None, NOW);
    assert_eq!(cluster.series(NOW, "secret_consumers"), ["ns db unknown=1"]);

    pod["metadata"]["creationTimestamp"] = time(NOW + 1).into();
    cluster.put(&PODS, "new", pod);
    assert_eq!(cluster.series(NOW + HORIZON, "secret_consumers"), ["ns db unknown=1"]);

    cluster.delete(&PODS, "old");
    assert_eq!(cluster.series(NOW + HORIZON, "secrets"), ["ns current=1"]);
}

#[test]
fn pods_are_unknown_while_their_node_may_cache_an_immutable_predecessor() {
    for (immutable, expected) in [(true, "ns unknown=1"), (false, "ns current=1")] {
        let mut cluster = Cluster::new(Settings::default());
        let mut first = secret(0);
        let mut second = secret(500);
        first["immutable"] = immutable.into();
        second["metadata"]["creationTimestamp"] = time(500).into();
        let mut new = with_file();
        new["metadata"]["creationTimestamp"] = time(600).into();

        cluster.put_secret("ns", "db", first);
        cluster.put(&PODS, "old", with_file());
        cluster.state.replace_secret(&ObjectKey::new("ns", "db"), None, 499);
        cluster.put_secret("ns", "db", second);
        assert_eq!(cluster.series(NOW, "secrets"), [expected]);

        cluster.put(&PODS, "new", new.clone());
        cluster.delete(&PODS, "old");
        assert_eq!(cluster.series(NOW, "secrets"), [expected], "a rolling update keeps the cache");

        cluster.delete(&PODS, "new");
        cluster.evaluate(NOW);
        cluster.put(&PODS, "new", new);
        assert_eq!(cluster.series(NOW, "secrets"), ["ns current=1"]);
    }
}

#[test]
fn an_older_pod_shows_a_new_monitor_that_an_immutable_secret_had_a_predecessor() {
    for (started, expected) in [(100, "ns unknown=1"), (510, "ns current=1")] {
        let mut cluster = Cluster::new(Settings::default());
        let mut second = secret(500);
        second["immutable"] = true.into();
        second["metadata"]["creationTimestamp"] = time(500).into();
        let mut old = with_file();
        let mut new = with_file();
        old["status"]["containerStatuses"][0]["state"]["running"]["startedAt"] = time(started).into();
        new["metadata"]["creationTimestamp"] = time(600).into();
        new["status"]["containerStatuses"][0]["state"]["running"]["startedAt"] = time(601).into();

        cluster.put_secret("ns", "db", second);
        cluster.evaluate(NOW);
        cluster.put(&PODS, "old", old);
        cluster.evaluate(NOW);
        cluster.put(&PODS, "new", new);
        cluster.delete(&PODS, "old");
        assert_eq!(cluster.series(NOW, "secrets"), [expected], "after a rolling update");
    }
}

#[test]
fn a_pod_that_has_imported_a_removed_key_is_stale() {
    let mut cluster = Cluster::new(Settings::default());
    let mut first = secret(0);
    first["data"]["b"] = "b2xk".into();
    first["metadata"]["managedFields"][0]["fieldsV1"]["f:data"]["f:b"] = json!({});
    let imports = json!([{"secretRef": {"name": "db"}}, {"configMapRef": {"name": "settings"}}]);
    let mut whole = pod(json!({"name": "c", "envFrom": imports}), json!([]));

    cluster.put_secret("ns", "db", first);
    cluster.put(&PODS, "whole", whole.clone());
    cluster.put(&PODS, "one", with_variable("db", "a"));
    assert_eq!(cluster.series(NOW, "secrets"), ["ns current=1"]);

    for now in [NOW, NOW + HORIZON] {
        cluster.put_secret("ns", "db", secret(0));
        assert_eq!(cluster.series(now, "secret_consumers"), ["ns db stale=1"]);
    }

    whole["status"]["containerStatuses"][0]["state"]["running"]["startedAt"] = time(NOW + 10).into();
    cluster.put(&PODS, "whole", whole);
    assert_eq!(cluster.series(NOW + HORIZON, "secrets"), ["ns current=1"]);
}

#[test]
fn nothing_is_current_or_newly_missing_while_a_watch_is_not() {
    for phase in [Phase::Listing, Phase::Forbidden, Phase::Failed] {
        let mut cluster = Cluster::new(Settings::default());
        cluster.put_secret("ns", "db", secret(0));
        cluster.state.set_phase(PODS.plural, phase);
        assert_eq!(cluster.series(NOW, "secrets"), ["ns unknown=1"]);

        cluster.state.set_phase(PODS.plural, Phase::Watching);
        assert!(!cluster.state.is_complete(), "before the evaluations");
        assert_eq!(cluster.series(NOW, "secrets"), ["ns current=1"]);

        cluster.state.set_phase(SECRETS.plural, phase);
        cluster.put(&PODS, "p", with_variable("unseen", "a"));
        assert_eq!(cluster.series(NOW, "secrets"), ["ns unknown=1"]);
    }
}

#[test]
fn series_beyond_the_limits_are_counted_and_stale_secrets_come_first() {
    let mut cluster = Cluster::new(Settings { max_secrets: 1, max_namespaces: 1, ..Settings::default() });
    ["ns", "x"].into_iter().for_each(|namespace| cluster.put_secret(namespace, "db", secret(NOW)));
    cluster.put(&PODS, "p", with_file());
    cluster.put(&EXTERNAL_SECRETS, "later", external("False"));
    cluster.put_secret("y", "db", secret(NOW));
    assert_eq!(cluster.series(NOW, "secret_verdict"), ["ns later stale=1"]);
    assert_eq!(cluster.series(NOW, "secrets"), ["_other current=2", "ns inProgress=1", "ns stale=1"]);
    assert_eq!(cluster.series(NOW, "omitted"), ["namespaces=2", "secrets=1"]);
    cluster.settings.max_secrets = 2;
    cluster.settings.max_namespaces = 3;
    assert_eq!(cluster.series(NOW, "omitted"), [""; 0]);
}

#[test]
fn metadata_shows_stale_pods_but_proves_no_secret_current_and_no_key_missing() {
    let mut cluster = Cluster::new(Settings { metadata_only: true, ..Settings::default() });
    let mut synced = secret(0);
    synced["metadata"]["annotations"] = json!({"reconcile.external-secrets.io/data-hash": "0".repeat(56)});
    for (name, secret) in [("rotated", secret(NOW)), ("synced", synced), ("unmanaged", json!({}))] {
        cluster.put_secret("ns", name, secret);
        cluster.put(&PODS, name, with_variable(name, "a"));
    }
    cluster.put(&EXTERNAL_SECRETS, "synced", external("True"));
    assert_eq!(
        cluster.series(NOW, "secret_consumers"),
        ["ns rotated possiblyStale=1", "ns unmanaged unknown=1"]
    );
    assert_eq!(cluster.series(NOW, "secrets"), ["ns possiblyStale=1", "ns unchecked=1", "ns unknown=1"]);
}

#[test]
fn a_secret_outside_the_watched_namespace_is_not_missing() {
    let mut cluster = Cluster::new(Settings { namespace: "ns".to_owned(), ..Settings::default() });
    let ingresses = Resource::namespaced("networking.k8s.io", "v1", "ingresses", "Ingress");
    let annotations = json!({"nginx.ingress.kubernetes.io/auth-secret": "other/users"});
    let ingress = json!({"metadata": {"annotations": annotations}, "spec": {"tls": [{"secretName": "tls"}]}});
    cluster.put(&ingresses, "web", ingress);
    assert_eq!(cluster.series(NOW, "secret_missing"), ["ns tls=1"]);
}

#[test]
fn pods_of_an_earlier_template_are_unknown_for_the_secret_or_key_that_it_lacked() {
    let owned_by = |api: &str, kind: &str, name: &str| json!([{"kind": kind, "name": name, "controller": true, "apiVersion": api}]);
    for (workload, controller) in [
        (DEPLOYMENTS, owned_by("apps/v1", "ReplicaSet", "web-h")),
        (CRON_JOBS, owned_by("batch/v1", "Job", "web-29970000")),
        (kinds::ROLLOUTS, owned_by("apps/v1", "ReplicaSet", "web-h")),
        (REPLICA_SETS, owned_by("apps/v1", "ReplicaSet", "web-h")),
    ] {
        for (name, key) in [("db2", "a"), ("db", "b")] {
            let mut cluster = Cluster::new(Settings::default());
            ["db", "db2"].iter().for_each(|name| cluster.put_secret("ns", name, two_keys()));
            for (pod, mut object) in [("old", with_variable("db", "a")), ("new", with_variable(name, key))] {
                object["metadata"]["ownerReferences"] = controller.clone();
                object["metadata"]["labels"] = json!({"pod-template-hash": "h"});
                cluster.put(&PODS, pod, object);
            }
            assert_eq!(cluster.series(NOW, "secrets"), ["ns current=2"]);

            let spec = json!({"replicas": 2, "template": with_variable(name, key)});
            let metadata = json!({"ownerReferences": owned_by("argoproj.io/v1alpha1", "Rollout", "web")});
            if workload == kinds::ROLLOUTS {
                // It is paused, so no ReplicaSet has its template.
                assert!(kinds::all().contains(&workload));
                cluster.put(&REPLICA_SETS, "web-h", json!({"metadata": metadata, "spec": {"replicas": 2}}));
            }
            if workload == REPLICA_SETS {
                cluster.put(&workload, "web-h", json!({"metadata": metadata, "spec": {"replicas": 0}}));
                cluster.put(&workload, "web-i", json!({"metadata": metadata, "spec": spec}));
            } else {
                let spec = if workload == CRON_JOBS { json!({"jobTemplate": {"spec": spec}}) } else { spec };
                cluster.put(&workload, "web", json!({"spec": spec}));
            }

            let kind = workload.kind;
            assert_eq!(cluster.series(NOW, "secret_consumers"), [format!("ns {name} unknown=1")], "{kind}");
            cluster.delete(&PODS, "old");
            assert_eq!(cluster.series(NOW, "secrets"), ["ns current=2"], "{kind}");
        }
    }
}

#[test]
fn the_pods_of_a_rollout_are_compared_with_the_template_that_it_refers_to() {
    let mut cluster = Cluster::new(Settings::default());
    ["db", "db2"].iter().for_each(|name| cluster.put_secret("ns", name, two_keys()));
    let owned_by =
        |api, kind, name| json!([{"kind": kind, "name": name, "controller": true, "apiVersion": api}]);
    let metadata = json!({"ownerReferences": owned_by("argoproj.io/v1alpha1", "Rollout", "canary")});
    cluster.put(&REPLICA_SETS, "canary-h", json!({"metadata": metadata, "spec": {"replicas": 1}}));
    let mut old = with_variable("db", "a");
    old["metadata"]["ownerReferences"] = owned_by("apps/v1", "ReplicaSet", "canary-h");
    cluster.put(&PODS, "old", old);
    cluster.put(&DEPLOYMENTS, "web", json!({"spec": {"replicas": 0, "template": with_variable("db2", "a")}}));
    assert_eq!(cluster.series(NOW, "secrets"), ["ns current=2"]);

    let reference = json!({"apiVersion": "apps/v1", "kind": "Deployment", "name": "web"});
    cluster.put(&kinds::ROLLOUTS, "canary", json!({"spec": {"workloadRef": reference}}));
    assert_eq!(cluster.series(NOW, "secret_consumers"), ["ns db2 unknown=1"]);
    cluster.delete(&PODS, "old");
    assert_eq!(cluster.series(NOW, "secrets"), ["ns current=2"]);
}

#[test]
fn a_pod_is_behind_if_its_template_has_swapped_two_keys() {
    let swapped = |keys: [&str; 2]| {
        let variable = |(name, key)| json!({"name": name, "valueFrom": {"secretKeyRef": {"name": "db", "key": key, "optional": true}}});
        let mut pod = pod(
            json!({"name": "c", "env": Json::from_iter(["NEW", "OLD"].into_iter().zip(keys).map(variable))}),
            json!([]),
        );
        pod["metadata"]["ownerReferences"] =
            json!([{"kind": "StatefulSet", "name": "s", "controller": true}]);
        pod
    };

    let mut cluster = Cluster::new(Settings::default());
    cluster.put_secret("ns", "db", two_keys());
    cluster.put(&PODS, "s-0", swapped(["a", "b"]));
    for (keys, expected) in [(["a", "b"], "ns current=1"), (["b", "a"], "ns unknown=1")] {
        cluster.put(&kinds::STATEFUL_SETS, "s", json!({"spec": {"template": swapped(keys)}}));
        assert_eq!(cluster.series(NOW, "secrets"), [expected]);
    }
}

#[test]
fn a_mirror_is_outdated_from_a_change_of_its_source_to_its_next_write() {
    let reflector = "reflector.v1.k8s.emberstack.com";
    let replicator = "replicator.v1.mittwald.de";
    for (controller, on_source, on_copy, value) in [
        (reflector, "reflection-allowed", "reflects", "hub/db"),
        (replicator, "replicate-to", "replicated-from-version", "1"),
    ] {
        for metadata_only in [false, true] {
            let mut cluster = Cluster::new(Settings { metadata_only, ..Settings::default() });
            let mut write = |namespace: &str, time: i64, annotation: &str| {
                let mut object = secret(time);
                object["metadata"]["annotations"] = json!({format!("{controller}/{annotation}"): value});
                cluster.put_secret(namespace, "db", object);
                cluster.series(NOW, "secret_sync_problem")
            };

            assert_eq!(write("hub", 10, on_source), [""; 0]);
            assert_eq!(write("ns", 10, on_copy), [""; 0]);
            assert_eq!(write("hub", 20, on_source), ["ns db outdated=1"]);
            assert_eq!(write("ns", 20, on_copy), [""; 0]);
            assert_eq!(write("other", 30, on_source), [""; 0]);
            // Nothing will ever bring it up to date.
            assert_eq!(write("hub", 40, "allows-nothing"), ["ns db outdated=1"]);
        }
    }
}

#[test]
fn a_namesake_for_another_controller_is_not_the_source_of_a_mirror() {
    let mut cluster = Cluster::new(Settings::default());
    let mut write = |namespace: &str, time: i64, annotation: &str| {
        let mut object = secret(time);
        object["metadata"]["annotations"] = json!({annotation: "1"});
        cluster.put_secret(namespace, "db", object);
        cluster.series(NOW, "secret_sync_problem")
    };
    let reflected = "reflector.v1.k8s.emberstack.com/reflection-allowed";
    write("ns", 10, "replicator.v1.mittwald.de/replicated-from-version");
    assert_eq!(write("other", 20, reflected), [""; 0]);
    write("other", 5, reflected);
    assert_eq!(write("hub", 30, "replicator.v1.mittwald.de/replicate-to"), ["ns db outdated=1"]);
}

#[test]
fn a_label_does_not_bring_a_mirror_up_to_date() {
    let mut cluster = Cluster::new(Settings::default());
    let mut copy = secret(10);
    copy["metadata"]["annotations"] = json!({"reflector.v1.k8s.emberstack.com/reflects": "hub/db"});
    let label = json!({"manager": "labels", "time": time(30), "fieldsV1": {"f:metadata": {}}});
    copy["metadata"]["managedFields"].as_array_mut().unwrap().push(label);
    cluster.put_secret("hub", "db", secret(20));
    cluster.put_secret("ns", "db", copy);
    assert_eq!(cluster.series(NOW, "secret_sync_problem"), ["ns db outdated=1"]);
}

#[test]
fn a_secret_that_has_lost_its_external_secret_is_a_sync_problem() {
    let mut cluster = Cluster::new(Settings::default());
    let mut orphan = secret(0);
    orphan["metadata"]["labels"][coffer_model::annotations::MANAGED_LABEL] = "true".into();
    orphan["metadata"]["annotations"][coffer_model::annotations::HASH_ANNOTATION] = "0".repeat(56).into();
    cluster.put_secret("ns", "pushed", orphan.clone());
    cluster.put(&PODS, "q", with_variable("pushed", "a"));
    orphan["metadata"]["managedFields"][0]["manager"] = coffer_model::hash::field_manager("db").into();
    assert_eq!(cluster.series(NOW, "secret_sync_problem"), [""; 0]);
    // A custom resource may use it, which the monitor does not see.
    cluster.put_secret("ns", "db", orphan);
    assert_eq!(cluster.series(NOW, "secret_sync_problem"), ["ns db orphaned=1"]);
}

#[test]
fn a_failed_push_is_a_sync_problem_of_its_source() {
    let mut cluster = Cluster::new(Settings::default());
    cluster.put_secret("ns", "db", secret(0));
    for (ready, expected) in [("False", &["ns db failed=1"][..]), ("True", &[])] {
        let push = json!({"spec": {"selector": {"secret": {"name": "db"}}},
            "status": {"conditions": [{"type": "Ready", "status": ready}]}});
        cluster.put(&kinds::PUSH_SECRETS, "p", push);
        assert_eq!(cluster.series(NOW, "secret_sync_problem"), expected);
    }
}

#[test]
fn a_failed_push_is_a_sync_problem_of_the_secrets_with_its_label() {
    for metadata_only in [false, true] {
        let mut cluster = Cluster::new(Settings { metadata_only, ..Settings::default() });
        let label = |cluster: &mut Cluster, namespace: &str, name: &str, value: &str| {
            let mut object = secret(0);
            object["metadata"]["labels"] = json!({"push": value});
            cluster.put_secret(namespace, name, object);
        };
        for (namespace, name, value) in [("ns", "db", "yes"), ("ns", "own", "no"), ("other", "db", "yes")] {
            label(&mut cluster, namespace, name, value);
        }

        for (ready, expected) in [("True", &[][..]), ("False", &["ns db failed=1"])] {
            let push = json!({"spec": {"selector": {"secret": {"selector": {"matchLabels": {"push": "yes"}}}}},
                "status": {"conditions": [{"type": "Ready", "status": ready}]}});
            cluster.put(&kinds::PUSH_SECRETS, "p", push);
            assert_eq!(cluster.series(NOW, "secret_sync_problem"), expected);
        }
        label(&mut cluster, "ns", "db", "no");
        assert_eq!(cluster.series(NOW, "secret_sync_problem"), [""; 0]);
    }
}

#[test]
fn a_push_without_an_interval_is_outdated_after_a_change_of_its_key() {
    for (interval, changed, key, expected) in [
        ("0s", 20, "a", &["ns db outdated=1"][..]),
        ("0s", 20, "b", &[]),
        ("0s", 10, "a", &[]),
        ("24h", 20, "a", &[]),
    ] {
        let mut cluster = Cluster::new(Settings::default());
        cluster.put_secret("ns", "db", secret(changed));
        let entry = json!({"match": {"secretKey": key, "remoteRef": {"remoteKey": "db"}}});
        let push = json!({"spec": {"refreshInterval": interval, "selector": {"secret": {"name": "db"}}},
            "status": {"refreshTime": time(10), "conditions": [{"type": "Ready", "status": "True"}],
                "syncedPushSecrets": {"SecretStore/s": {"db": entry}}}});
        cluster.put(&kinds::PUSH_SECRETS, "p", push);
        assert_eq!(cluster.series(NOW, "secret_sync_problem"), expected);
    }
}

#[test]
fn a_push_that_stays_away_is_overdue() {
    for (interval, expected) in [("1m", &["ns db overdue=1"][..]), ("1h", &[]), ("0s", &[])] {
        let mut cluster = Cluster::new(Settings::default());
        cluster.put_secret("ns", "db", secret(0));
        let push = json!({"spec": {"refreshInterval": interval, "selector": {"secret": {"name": "db"}}},
            "status": {"refreshTime": time(NOW), "conditions": [{"type": "Ready", "status": "True"}]}});
        cluster.put(&kinds::PUSH_SECRETS, "p", push);
        assert_eq!(cluster.series(NOW + 100, "secret_sync_problem"), [""; 0]);
        assert_eq!(cluster.series(NOW + 130, "secret_sync_problem"), expected);
    }
}

#[test]
fn a_mirror_is_outdated_if_its_source_is_known_to_be_absent() {
    for (namespace, expected) in [("", &["ns db outdated=1"][..]), ("ns", &[])] {
        let mut cluster = Cluster::new(Settings { namespace: namespace.to_owned(), ..Settings::default() });
        let mut copy = secret(10);
        copy["metadata"]["annotations"] = json!({"reflector.v1.k8s.emberstack.com/reflects": "hub/db"});
        cluster.put_secret("ns", "db", copy);
        assert_eq!(cluster.series(NOW, "secret_sync_problem"), expected);
        cluster.put_secret("hub", "db", secret(10));
        assert_eq!(cluster.series(NOW + 60, "secret_sync_problem"), [""; 0]);
    }
}

#[test]
fn a_container_is_behind_although_another_has_its_new_secret() {
    let with = |first: &str| {
        let mut pod = with_variable(first, "a");
        let mut sidecar = with_variable("db2", "a")["spec"]["containers"][0].take();
        sidecar["name"] = "sidecar".into();
        pod["spec"]["containers"].as_array_mut().unwrap().push(sidecar);
        let running = json!({"name": "sidecar", "state": {"running": {"startedAt": time(100)}}});
        pod["status"]["containerStatuses"].as_array_mut().unwrap().push(running);
        pod["metadata"]["ownerReferences"] =
            json!([{"kind": "StatefulSet", "name": "s", "controller": true}]);
        pod
    };

    let mut cluster = Cluster::new(Settings::default());
    ["db", "db2"].iter().for_each(|name| cluster.put_secret("ns", name, secret(0)));
    cluster.put(&PODS, "s-0", with("db"));
    for (first, expected) in [("db", &[][..]), ("db2", &["ns db2 unknown=1"])] {
        cluster.put(&kinds::STATEFUL_SETS, "s", json!({"spec": {"template": with(first)}}));
        assert_eq!(cluster.series(NOW, "secret_consumers"), expected);
    }
}

#[test]
fn an_immutable_target_that_lacks_the_stores_values_is_outdated() {
    let mut cluster = Cluster::new(Settings::default());
    let mut kept = external("True");
    kept["status"]["conditions"][0]["message"] = coffer_model::eso::external_secret::IMMUTABLE_KEPT.into();
    cluster.put_secret("ns", "db", secret(0));
    cluster.put(&EXTERNAL_SECRETS, "db", kept.clone());
    assert_eq!(cluster.series(NOW, "secret_sync_problem"), ["ns db outdated=1"]);
    kept["spec"]["target"]["template"]["data"]["a"] = "{{ randAlphaNum 32 }}".into();
    cluster.put(&EXTERNAL_SECRETS, "db", kept);
    assert_eq!(cluster.series(NOW, "secret_sync_problem"), [""; 0]);
}

#[test]
fn a_new_monitor_finds_the_pods_that_a_removal_has_followed() {
    let importing = || pod(json!({"name": "c", "envFrom": [{"secretRef": {"name": "db"}}]}), json!([]));
    for (case, own, other, user, expected) in [
        ("a removal", 30, 10, importing(), &["ns db possiblyStale=1"][..]),
        ("a migration of all Secrets", 30, 31, importing(), &[]),
        ("no write", 15, 10, importing(), &[]),
        ("a named key", 30, 10, with_variable("db", "a"), &[]),
    ] {
        let mut cluster = Cluster::new(Settings::default());
        cluster.state = State::new("", [SECRETS.plural].into_iter());
        cluster.put_secret("ns", "db", at(own, secret(99)));
        cluster.put_secret("ns", "other", at(other, secret(0)));
        cluster.state.set_phase(SECRETS.plural, Phase::Watching);
        for revision in [20, 40] {
            cluster.put(&PODS, "p", at(revision, user.clone()));
            assert_eq!(cluster.series(NOW, "secret_consumers"), expected, "{case}");
        }

        let mut successor = at(50, user);
        successor["metadata"]["creationTimestamp"] = time(NOW).into();
        cluster.put(&PODS, "p", successor);
        assert_eq!(cluster.series(NOW, "secret_consumers"), [""; 0], "{case}");
    }
}

#[test]
fn revisions_order_a_change_and_a_pod_of_the_same_second() {
    // The Secret has revision 20. Each version of the pod has its revision, and whether an event brought it.
    for (case, versions, are_comparable, expected) in [
        ("created after it", &[(21, true), (30, true)][..], Some(true), "current"),
        ("listed again", &[(21, true), (30, false)], Some(true), "current"),
        ("created before it", &[(19, true), (30, true)], Some(true), "possiblyStale"),
        ("first seen in a list", &[(21, false), (30, true)], Some(true), "possiblyStale"),
        ("copied to a new etcd", &[(21, true), (5, false)], Some(true), "possiblyStale"),
        ("in another etcd", &[(21, true)], Some(false), "possiblyStale"),
        ("perhaps in another etcd", &[(21, true)], None, "possiblyStale"),
    ] {
        let mut cluster = Cluster::new(Settings::default());
        // The watches are independent, so the order of arrival proves nothing.
        cluster.put_secret("ns", "db", at(20, secret(100)));
        for (revision, is_event) in versions {
            cluster.receive(&PODS, "p", at(*revision, with_variable("db", "a")), *is_event);
        }
        cluster.evaluate(NOW);
        are_comparable.into_iter().for_each(|it| cluster.state.set_comparable(it));
        assert_eq!(cluster.series(NOW, "secrets"), [format!("ns {expected}=1")], "{case}");

        cluster.put_secret("ns", "db", at(25, secret(100)));
        assert_eq!(cluster.series(NOW, "secrets"), ["ns possiblyStale=1"], "{case}, and a second change");

        cluster.state.set_phase(PODS.plural, Phase::Watching);
        assert!(cluster.state.needs_comparison(), "{case}, and a new list");
        cluster.delete(&PODS, "p");
        assert!(cluster.state.births.is_empty(), "{case}");
    }
}

#[test]
fn only_another_value_makes_a_pod_stale() {
    // The pod started at 100. Each letter is a value, and the first one is written at `first`.
    for (case, first, values, expected) in [
        ("a label", 0, "AA", "current"),
        ("a revert", 0, "ABA", "current"),
        ("a revert to the oldest value that is kept", 0, "ABCDEFGA", "current"),
        ("a revert to a forgotten value", 0, "ABCDEFGHA", "stale"),
        ("a change and a label", 0, "ABB", "stale"),
        ("a write that the monitor has not seen", 200, "AA", "possiblyStale"),
        ("a change after such a write", 200, "AB", "stale"),
    ] {
        let mut cluster = Cluster::new(Settings::default());
        cluster.put(&PODS, "p", with_variable("db", "a"));
        for (index, value) in (0..).zip(values.chars()) {
            cluster.put_secret("ns", "db", written(first + 500 * index, json!({"a": format!("AAA{value}")})));
        }
        assert_eq!(cluster.series(NOW, "secrets"), [format!("ns {expected}=1")], "{case}");
    }
}

#[test]
fn an_older_mirror_with_the_values_of_its_source_is_not_outdated() {
    let mut cluster = Cluster::new(Settings::default());
    let mut copy = secret(10);
    copy["metadata"]["annotations"] = json!({"reflector.v1.k8s.emberstack.com/reflects": "hub/db"});
    cluster.put_secret("hub", "db", written(20, copy["data"].clone()));
    cluster.put_secret("ns", "db", copy);
    assert_eq!(cluster.series(NOW, "secret_sync_problem"), [""; 0]);
}

#[test]
fn a_queued_workload_is_in_progress_until_a_halt_or_for_a_day() {
    for (phase, age, expected) in [
        ("waiting", state::QUEUE_LIFETIME - 1, "ns inProgress=1"),
        ("waiting", state::QUEUE_LIFETIME, "ns stale=1"),
        ("halted", 0, "ns stale=1"),
    ] {
        let mut cluster = Cluster::new(Settings::default());
        cluster.put(&PODS, "p", with_variable("db", "a"));
        [0, 500].into_iter().for_each(|changed| cluster.put_secret("ns", "db", secret(changed)));
        cluster.evaluate(NOW);

        // The fingerprint of the second value, under a key of zeros.
        let version = json!({"since": time(500), "fingerprints": ["b2cbcfc013da80f6"]});
        let record = json!({"inputs": {"secret/db": {"keys": {"a": [version]}}}, "attempts": [], "queues": {"secret/db": {"Pod/p": {"phase": phase}}}});
        let [key, record] = [vec![0; 32], record.to_string().into_bytes()].map(k8s_openapi::ByteString);
        let mut stored = written(NOW, json!({"key": key, "record": record}));
        stored["type"] = "coffer.dev/restart-record".into();
        stored["metadata"]["labels"] = json!({"coffer.dev/internal": "restarts"});
        cluster.put_secret("ns", coffer_restart::store::RECORD, stored);
        assert_eq!(cluster.series(NOW + age, "secrets"), [expected], "{phase} {age}");

        cluster.put_secret("ns", "db", secret(900));
        assert_eq!(cluster.series(NOW + age, "secrets"), ["ns stale=1"], "a later value is in no queue");
    }
}

#[test]
fn a_short_lived_certificate_is_reported_only_in_its_last_quarter() {
    let mut cluster = Cluster::new(Settings::default());
    let mut watched =
        Watched::new(Default::default(), Some(Default::default()), &cluster.key, &ReferenceTable::built_in());
    watched.outline.certificate_start = Some(NOW);
    watched.outline.certificate_expiry = Some(NOW + 4000);
    cluster.state.replace_secret(&ObjectKey::new("ns", "tls"), Some(Arc::new(watched)), NOW);
    assert_eq!(cluster.series(NOW + 2999, "expiring_certificates"), [""; 0]);
    assert_eq!(cluster.series(NOW + 3000, "expiring_certificates"), ["ns=1"]);
}
