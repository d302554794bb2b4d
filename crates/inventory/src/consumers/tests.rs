//! Verdicts from times and pod specs. Times are seconds after the Secret's creation.

use coffer_runtime::api::PODS;
use coffer_runtime::clock::SystemClock;
use coffer_types::time::Timestamp;
use serde_json::{Value as Json, json};

use super::caches::NodeCaches;
use super::settings::KUBELET_SYNC_PERIOD;
use super::*;
use crate::cluster::reduced::Reduced;
use crate::pod::uses;
use crate::text::time;

const NOW: i64 = 1000;
const OLD: &str = "b2xk";
const NEW: &str = "bmV3";

/// A version of the Secret in which one field manager wrote all of `data` at the time `at`.
fn version(at: i64, data: Json) -> Json {
    let fields: Json = data.as_object().unwrap().keys().map(|key| (format!("f:{key}"), json!({}))).collect();
    json!({"data": data, "metadata": {"creationTimestamp": time(0), "resourceVersion": at.to_string(),
        "managedFields": [{"manager": "m", "time": time(at), "fieldsV1": {"f:data": fields}}]}})
}

/// A running pod that uses the Secret `s`. `kind` is `env`, `optional`, `envFrom`, `file` or `subPath`.
pub(super) fn pod(kind: &str, created: i64, started: i64) -> Json {
    let reference = json!({"name": "s", "key": "a", "optional": kind == "optional"});
    let mut container = match kind {
        "env" | "optional" => json!({"env": [{"name": "A", "valueFrom": {"secretKeyRef": reference}}]}),
        "envFrom" => json!({"envFrom": [{"secretRef": {"name": "s"}}]}),
        "file" => json!({"volumeMounts": [{"name": "v", "mountPath": "/v"}]}),
        _ => json!({"volumeMounts": [{"name": "v", "mountPath": "/a", "subPath": "a"}]}),
    };
    container["name"] = "c".into();
    json!({"metadata": {"name": "p", "uid": "u", "creationTimestamp": time(created)},
        "spec": {"nodeName": "n", "containers": [container], "volumes": [{"name": "v", "secret": {"secretName": "s"}}]},
        "status": {"containerStatuses": [{"name": "c", "state": {"running": {"startedAt": time(started)}}}]}})
}

/// The verdict on the pod's first use. `versions` starts with the newest.
fn verdict_in(inventory: Inventory, pod: Json, versions: &[Json]) -> &'static str {
    verdict_with(FileReads::Repeated, inventory, pod, versions)
}

fn settings<'a>(clock: &'a SystemClock, node_caches: &'a NodeCaches) -> Settings<'a> {
    Settings {
        clock,
        verify: false,
        file_reads: FileReads::Repeated,
        kubelet_sync_period: KUBELET_SYNC_PERIOD,
        awaited: &[],
        node_caches,
        observer: None,
    }
}

fn verdict_with(
    file_reads: FileReads,
    mut inventory: Inventory,
    pod: Json,
    versions: &[Json],
) -> &'static str {
    inventory.add(&PODS, &serde_json::from_value(pod).unwrap());
    verdict_on(file_reads, inventory, versions)
}

fn verdict_on(file_reads: FileReads, mut inventory: Inventory, versions: &[Json]) -> &'static str {
    let versions: Vec<Secret> = serde_json::from_value(json!(versions)).unwrap();
    let timeline = versions.split_first().map(|(secret, earlier)| Timeline::new(secret, earlier));
    inventory.now = Timestamp::from_second(NOW).unwrap();
    let clock = SystemClock::new();
    let caches = NodeCaches::default();
    let settings = Settings { file_reads, ..settings(&clock, &caches) };
    let evaluator = Evaluator::new(&inventory, settings, &ObjectKey::new("", "s"), timeline.as_ref());
    let consumer = evaluator.infer(evaluator.uses[0].0, evaluator.uses[0].1).consumer;
    match consumer.state {
        State::Missing | State::FileUpdated => consumer.label(),
        _ => consumer.verdict.label(consumer.certain),
    }
}

fn verdict(pod: Json, versions: &[Json]) -> &'static str {
    verdict_in(Inventory::default(), pod, versions)
}

#[test]
fn the_start_is_compared_with_the_last_write() {
    // The columns are the kind of use, the last write, the pod's creation, the container's start and the verdict.
    let cases = [
        ("env", 500, 100, 101, "possibly stale"),
        ("env", 500, 100, 504, "possibly stale"),
        ("env", 500, 100, 505, "current"),
        ("env", 500, 500, 501, "possibly stale"),
        ("env", 500, 500, 502, "current"),
        ("env", 500, 501, 501, "current"),
        // The node's clock is behind.
        ("env", 500, 501, 440, "current"),
        ("env", 0, 0, 0, "current"),
        ("env", 0, -9, 1, "unknown"),
        ("env", 0, -9, 2, "current"),
        ("env", 0, -9, -8, "possibly stale"),
        ("optional", 0, 0, 0, "unknown"),
        ("subPath", 500, 100, 619, "possibly stale"),
        ("subPath", 500, 100, 620, "current"),
        ("subPath", 500, 501, 502, "current"),
        ("subPath", 0, -60, 3, "presumed current"),
        ("subPath", 0, -60, 0, "unknown"),
        ("subPath", 0, -60, -1, "possibly stale"),
        ("file", 880, 100, 101, "presumed current"),
        ("file", 881, 100, 990, "unknown"),
        ("file", 990, 991, 992, "current"),
    ];
    let found = cases.map(|(kind, written, created, started, _)| {
        (
            kind,
            written,
            created,
            started,
            verdict(pod(kind, created, started), &[version(written, json!({"a": NEW}))]),
        )
    });
    assert_eq!(found, cases);
}

#[test]
fn an_updated_file_is_a_state_of_its_own_unless_its_program_reads_it_again() {
    use FileReads::{Once, OnceDespiteAnnotations, Unknown};
    const ANNOTATION: &str = "coffer.dev/files-reread";

    // The columns are the assumption, the annotated kind, the container's start and the verdict.
    for (file_reads, annotated, started, expected) in [
        (Unknown, "", 101, "file updated"),
        (Unknown, "", 700, "presumed current"),
        (Unknown, "Secret", 101, "presumed current"),
        (Unknown, "StatefulSet", 101, "presumed current"),
        (Once, "", 101, "stale"),
        (Once, "Secret", 101, "presumed current"),
        (Once, "StatefulSet", 101, "presumed current"),
        (Once, "Pod", 101, "presumed current"),
        (OnceDespiteAnnotations, "Secret", 101, "stale"),
        (OnceDespiteAnnotations, "StatefulSet", 101, "stale"),
    ] {
        let mut versions = [version(500, json!({"a": NEW})), version(0, json!({"a": OLD}))];
        let mut workload = json!({"metadata": {"name": "w"}});
        let mut pod = pod("file", 100, started);
        pod["metadata"]["ownerReferences"] =
            json!([{"kind": "StatefulSet", "name": "w", "controller": true}]);
        for (kind, object) in
            [("Secret", &mut versions[0]), ("StatefulSet", &mut workload), ("Pod", &mut pod)]
        {
            object["metadata"]["annotations"] = json!({ANNOTATION: (kind == annotated).to_string()});
        }

        let objects = [(crate::kinds::STATEFUL_SETS, workload), (PODS, pod)].map(|(resource, object)| {
            Reduced::new(&resource, &serde_json::from_value(object).unwrap(), Timestamp::default())
        });
        let inventory = Inventory::of(&ObjectKey::new("", "s"), objects.iter(), false);
        let found = verdict_on(file_reads, inventory, &versions);
        assert_eq!(found, expected, "{file_reads:?}, annotated {annotated:?}, from {started}");
    }
}

#[test]
fn earlier_versions_decide_what_times_cannot() {
    let both = |at, a, b| version(at, json!({"a": a, "b": b}));
    let back = [both(500, OLD, OLD), both(300, NEW, OLD), both(0, OLD, OLD)];
    let unrelated = [both(500, OLD, NEW), both(0, OLD, OLD)];
    let removed = |at| [version(at, json!({"a": OLD})), both(0, OLD, OLD)];
    let found = [
        verdict(pod("env", 100, 101), &back),
        verdict(pod("env", 100, 400), &back),
        verdict(pod("env", 100, 299), &back),
        verdict(pod("env", 100, 101), &unrelated),
        verdict(pod("envFrom", 100, 101), &unrelated),
        verdict(pod("envFrom", 100, 101), &removed(500)),
        verdict(pod("envFrom", 100, 101), &removed(0)),
    ];
    assert_eq!(found, ["current", "stale", "possibly stale", "current", "stale", "stale", "unknown"]);
}

#[test]
fn gaps_in_the_evidence_are_never_current() {
    let secret = || version(0, json!({"a": NEW}));
    let [mut untracked, mut applied, mut immutable] = [(); 3].map(|()| secret());
    untracked["metadata"]["managedFields"].take();
    let entry = json!({"time": time(500), "fieldsV1": {"f:stringData": {"f:a": {}}}});
    applied["metadata"]["managedFields"].as_array_mut().unwrap().push(entry);
    immutable["immutable"] = true.into();

    let other = [version(0, json!({"b": NEW}))];
    let found = [
        verdict(pod("env", 100, 101), &[untracked]),
        verdict(pod("env", 100, 101), &[applied]),
        verdict(pod("env", -50, 101), &[immutable]),
        verdict(pod("optional", 100, 101), &other),
        verdict(pod("subPath", 100, 101), &other),
    ];
    assert_eq!(found, ["unknown", "possibly stale", "unknown", "unknown", "missing"]);
}

#[test]
fn a_sandbox_that_is_older_than_the_secret_may_have_mounted_a_predecessor() {
    let found = [-50, 2].map(|ready| {
        let mut pod = pod("subPath", -60, 20);
        pod["status"]["containerStatuses"][0]["restartCount"] = 1.into();
        pod["status"]["conditions"] =
            json!([{"type": "PodReadyToStartContainers", "status": "True", "lastTransitionTime": time(ready)}]);
        verdict(pod, &[version(0, json!({"a": NEW}))])
    });
    assert_eq!(found, ["unknown", "presumed current"]);
}

#[test]
fn only_an_optional_secret_may_be_absent() {
    let found = ["optional", "env"].map(|kind| verdict(pod(kind, 100, 101), &[]));
    assert_eq!(found, ["presumed current", "missing"]);
}

#[test]
fn files_are_not_presumed_current_when_the_kubelet_does_not_update_them() {
    let secret = [version(500, json!({"a": NEW}))];
    let [mut lost, mut terminating, mut unreported, healthy] = [(); 4].map(|()| pod("file", 100, 101));
    lost["status"]["conditions"] =
        json!([{"type": "Ready", "status": "False"}, {"type": "ContainersReady", "status": "True"}]);
    terminating["metadata"]["deletionTimestamp"] = time(400).into();
    unreported["status"].take();
    assert_eq!([lost, terminating, unreported].map(|pod| verdict(pod, &secret)), ["unknown"; 3]);

    let mut inventory = Inventory::default();
    let event = json!({"involvedObject": {"uid": "u"}, "lastTimestamp": time(900),
        "message": "MountVolume.SetUp failed for volume \"v\" : configmap \"c\" not found"});
    inventory.add(&coffer_runtime::api::EVENTS, &serde_json::from_value(event).unwrap());
    assert_eq!(verdict_in(inventory, healthy, &secret), "unknown");
}

#[test]
fn a_restarted_container_does_not_hide_an_older_reader_of_the_same_file() {
    let secret = [version(500, json!({"a": NEW}))];
    let mut pod = pod("file", 100, 900);
    assert_eq!(verdict_with(FileReads::Once, Inventory::default(), pod.clone(), &secret), "current");
    pod["spec"]["initContainers"] =
        json!([{"name": "older", "volumeMounts": [{"name": "v", "mountPath": "/v"}]}]);
    pod["status"]["initContainerStatuses"] =
        json!([{"name": "older", "state": {"running": {"startedAt": time(101)}}}]);
    assert_eq!(verdict_with(FileReads::Once, Inventory::default(), pod, &secret), "possibly stale");
}

#[test]
fn an_init_container_counts_beside_a_container_that_mounts_the_same_volume() {
    let mut pod = pod("file", 100, 101);
    pod["spec"]["initContainers"] =
        json!([{"name": "copy", "volumeMounts": [{"name": "v", "mountPath": "/v"}]}]);
    let ended = json!({"terminated": {"exitCode": 0, "startedAt": time(100)}});
    pod["status"]["initContainerStatuses"] = json!([{"name": "copy", "state": ended}]);
    let pod = Pod::new(&serde_json::from_value(pod).unwrap(), &[InputKind::Secret]);
    assert_eq!(Vec::from_iter(pod.uses.iter().map(|it| it.container.as_str())), ["c", "copy"]);
}

#[test]
fn automatic_restarts_ignore_old_writes_that_may_have_changed_only_a_label() {
    let change = |versions: &[(i64, &str)]| {
        let versions = Vec::from_iter(versions.iter().map(|(at, a)| version(*at, json!({"a": a}))));
        let versions: Vec<Secret> = serde_json::from_value(json!(versions)).unwrap();
        Timeline::new(&versions[0], &versions[1..]).proven_changes().map(|(_, time)| time).max()
    };
    assert_eq!(change(&[(500, NEW)]), None);
    assert_eq!(change(&[(500, OLD), (450, OLD)]), None);
    assert_eq!(change(&[(500, NEW), (450, OLD)]), Some(500));
}

#[test]
fn keys_are_bound_to_the_variables_and_paths_that_receive_them() {
    let spec = json!({
        "containers": [{"name": "c",
            "envFrom": [{"prefix": "P_", "secretRef": {"name": "s"}}, {"configMapRef": {"name": "m"}}],
            "env": [{"name": "P_a", "value": "literal"}, {"name": "P_c", "value": "$(P_c)!"}],
            "volumeMounts": [{"name": "v", "mountPath": "/v/"}, {"name": "v", "mountPath": "/d", "subPath": "./dir/"}]}],
        "volumes": [{"name": "v", "projected": {"sources": [
            {"secret": {"name": "s", "items": [{"key": "a", "path": "dir/x"}, {"key": "b", "path": "dirty"}]}}]}}]});
    let others = OtherKeys::from([(("configmaps", "m".to_owned()), vec!["P_b".to_owned()])]);
    let bound: Vec<_> =
        uses::of(&spec).iter().map(|usage| usage.bindings(&["a", "b", "c"], &others)).collect();
    assert_eq!(json!(bound), json!([{"P_c": "c"}, {"/d/x": "a"}, {"/v/dir/x": "a", "/v/dirty": "b"}]));
}

#[test]
fn a_pod_is_steady_only_since_it_became_ready() {
    let mut pod = pod("file", 100, 101);
    pod["status"]["conditions"] =
        json!([{"type": "Ready", "status": "True", "lastTransitionTime": time(140)}]);
    let pod = Pod::new(&serde_json::from_value(pod).unwrap(), &[InputKind::Secret]);
    assert_eq!(pod.steady_since(), pod.created.checked_add(40));
}

#[test]
fn only_a_stale_variable_dates_what_its_pod_has_read() {
    let versions = json!([version(900, json!({"a": NEW})), version(0, json!({"a": OLD}))]);
    let versions: Vec<Secret> = serde_json::from_value(versions).unwrap();
    let timeline = Timeline::new(&versions[0], &versions[1..]);
    let clock = SystemClock::new();
    let caches = NodeCaches::default();
    for (kind, created, started, expected) in [
        ("env", 100, 400, Some(vec![100..=400])),
        ("envFrom", 100, 101, Some(vec![100..=101])),
        ("env", 950, 951, Some(Vec::new())),
        ("subPath", 100, 101, None),
        ("file", 100, 101, None),
    ] {
        let mut inventory = Inventory::default();
        inventory.add(&PODS, &serde_json::from_value(pod(kind, created, started)).unwrap());
        inventory.now = Timestamp::from_second(NOW).unwrap();
        let evaluator =
            Evaluator::new(&inventory, settings(&clock, &caches), &ObjectKey::new("", "s"), Some(&timeline));
        let holder = evaluator.infer(evaluator.uses[0].0, evaluator.uses[0].1);
        assert_eq!(starts::stale_reads(&[holder]), expected, "{kind} from {created}");
    }
}

/// Adds a report of Coffer's node with one entry about the Secret.
fn with_report(mut pod: Json, mut entry: Json) -> Json {
    entry["secret"] = "s".into();
    pod["metadata"]["annotations"] = json!({report::ANNOTATION: json!({"consumers": [entry]}).to_string()});
    pod["status"]["conditions"] = json!([{"type": report::CONDITION, "status": "True"}]);
    pod
}

#[test]
fn a_lost_mount_is_stale_although_the_container_started_after_the_last_change() {
    let secret = [version(500, json!({"a": NEW}))];
    let lost =
        json!({"kind": "volume", "place": "v", "resourceVersion": report::UNKNOWN_VERSION, "state": "stale"});
    for file_reads in [FileReads::Repeated, FileReads::Unknown, FileReads::Once] {
        let pod = with_report(pod("file", 600, 601), lost.clone());
        assert_eq!(verdict_with(file_reads, Inventory::default(), pod, &secret), "stale");
    }
}

#[test]
fn a_sub_path_of_a_dot_follows_changes() {
    let secret = [version(500, json!({"a": NEW}))];
    let mut whole = pod("subPath", 100, 101);
    whole["spec"]["containers"][0]["volumeMounts"][0]["subPath"] = "./".into();
    assert_eq!(verdict(whole, &secret), "presumed current");
}

#[test]
fn a_file_under_another_mount_does_not_reach_the_container() {
    let mount = |volume: &str, path: &str| json!({"name": volume, "mountPath": path});
    let secret = mount("v", "/etc/app/");
    for (containers, expected) in [
        (vec![vec![secret.clone(), mount("other", "/etc/app/a")]], vec!["b"]),
        (vec![vec![secret.clone(), mount("other", "/etc/app/nested")]], vec!["a"]),
        (vec![vec![secret.clone(), mount("other", "/etc/app/ab"), mount("outer", "/etc")]], vec!["a", "b"]),
        (vec![vec![secret.clone(), mount("other", "/etc/app/a")], vec![secret.clone()]], vec!["a", "b"]),
    ] {
        let containers = Vec::from_iter(containers.iter().map(|mounts| json!({"volumeMounts": mounts})));
        let items = json!([{"key": "a", "path": "a"}, {"key": "b", "path": "nested/b"}]);
        let volume = json!({"name": "v", "secret": {"secretName": "s", "items": items}});
        let spec = json!({"containers": containers, "volumes": [volume]});

        let bindings = uses::of(&spec)[0].bindings(&["a", "b"], &OtherKeys::new());
        assert_eq!(Vec::from_iter(bindings.into_values()), expected, "{containers:?}");
    }
}

#[test]
fn a_key_that_a_later_projected_source_overrides_is_unused() {
    let timeline = |at, data| Timeline::new(&serde_json::from_value(version(at, data)).unwrap(), &[]);
    let secret = timeline(200, json!({"a": NEW}));
    let own = json!({"secret": {"name": "s"}});
    let whole = json!({"secret": {"name": "t"}});
    let optional = json!({"secret": {"name": "t", "optional": true, "items": [{"key": "a", "path": "a"}]}});

    // The pod starts at 100. Each case has the time at which the other Secret got its key.
    for (sources, key, added, files_read_once, expected) in [
        ([&own, &whole], "a", 50, false, "unused"),
        ([&own, &whole], "a", 50, true, "unused"),
        ([&own, &optional], "a", 50, true, "unused"),
        ([&own, &whole], "a", 150, false, "unused"),
        ([&own, &whole], "a", 150, true, "possibly stale"),
        ([&own, &whole], "a", NOW, false, "presumed current"),
        ([&own, &whole], "b", 50, true, "possibly stale"),
        ([&whole, &own], "a", 50, true, "possibly stale"),
    ] {
        let mut pod = pod("file", 100, 100);
        pod["spec"]["volumes"] = json!([{"name": "v", "projected": {"sources": sources}}]);
        let mut inventory = Inventory::default();
        inventory.now = Timestamp::from_second(NOW).unwrap();
        inventory.add(&PODS, &serde_json::from_value(pod).unwrap());

        let clock = SystemClock::new();
        let caches = NodeCaches::default();
        let file_reads = if files_read_once { FileReads::Once } else { FileReads::Repeated };
        let settings = Settings { file_reads, ..settings(&clock, &caches) };
        let mut evaluator = Evaluator::new(&inventory, settings, &ObjectKey::new("", "s"), Some(&secret));
        evaluator.layers.insert(Input::new(InputKind::Secret, "t"), timeline(added, json!({key: OLD})));
        let consumer = evaluator.infer(evaluator.uses[0].0, evaluator.uses[0].1).consumer;
        assert_eq!(consumer.label(), expected, "{sources:?}, {key} at {added}, {files_read_once}");
    }
}
