//! The holders of a wait for the Secret `home/db`, from objects as the lists have them. Each write takes the next
//! revision, so the steps of a test are in the order of their times.

use std::sync::Arc;

use coffer_runtime::clock::SystemClock;
use serde_json::{Value as Json, json};

use super::*;
use crate::Search;
use crate::cluster::object::Object;
use crate::copies::ledger::Ledger;
use crate::gather::Subject;
use crate::secret::{Secret, Timeline};
use crate::text::time;

const DAY: i64 = 86_400;
const NONE: [&str; 0] = [];

#[derive(Default)]
struct Cluster {
    revision: u64,
    /// The versions of each Secret, oldest first.
    secrets: BTreeMap<&'static str, Vec<Json>>,
    pods: BTreeMap<&'static str, Json>,
    ledger: Ledger,
    has_history: bool,
    is_plain_wait: bool,
    rereads_files: bool,
    retired_since: Option<i64>,
    copies: Vec<ObjectRef>,
}

impl Cluster {
    fn metadata(&mut self, name: &str, at: i64) -> Json {
        self.revision += 1;
        let (namespace, name) = name.split_once('/').unwrap_or(("home", name));
        json!({"namespace": namespace, "name": name, "resourceVersion": self.revision.to_string(),
            "creationTimestamp": time(at),
            "managedFields": [{"time": time(at), "fieldsV1": {"f:data": {"f:a": {}, "f:b": {}}}}]})
    }

    fn create(&mut self, name: &'static str, at: i64) -> &mut Json {
        let secret = json!({"metadata": self.metadata(name, at), "data": {"a": "b2xk", "b": "b2xk"}});
        self.secrets.insert(name, vec![secret]);
        &mut self.secrets.get_mut(name).unwrap()[0]
    }

    fn edit(&mut self, name: &str) -> &mut Json {
        self.revision += 1;
        let versions = self.secrets.get_mut(name).unwrap();
        versions.push(versions.last().unwrap().clone());
        let last = versions.last_mut().unwrap();
        last["metadata"]["resourceVersion"] = self.revision.to_string().into();
        last
    }

    fn rotate(&mut self, name: &str, at: i64) {
        let secret = self.edit(name);
        secret["data"]["a"] = "bmV3".into();
        secret["metadata"]["managedFields"][0]["time"] = time(at).into();
    }

    fn label(&mut self, name: &str, at: i64) {
        let entry = json!({"time": time(at), "fieldsV1": {"f:metadata": {}}});
        self.edit(name)["metadata"]["managedFields"].as_array_mut().unwrap().push(entry);
    }

    /// Gives all keys to a manager that last changed something by server-side apply `at` that time.
    fn reapply(&mut self, name: &str, at: i64) {
        let entry = &mut self.edit(name)["metadata"]["managedFields"][0];
        (entry["operation"], entry["time"]) = ("Apply".into(), time(at).into());
    }

    fn remove_key(&mut self, name: &str) {
        self.edit(name)["data"].as_object_mut().unwrap().remove("a");
    }

    /// `uses` are pairs of a kind of use and a Secret.
    fn start(&mut self, name: &'static str, at: i64, uses: &[(&str, &str)]) -> &mut Json {
        let (mut variables, mut imports, mut mounts, mut volumes) = (vec![], vec![], vec![], vec![]);
        for (kind, secret) in uses {
            match *kind {
                "env" => variables.push(
                    json!({"name": secret, "valueFrom": {"secretKeyRef": {"name": secret, "key": "a"}}}),
                ),
                "file" => {
                    mounts.push(json!({"name": secret, "mountPath": format!("/{secret}")}));
                    volumes.push(json!({"name": secret, "secret": {"secretName": secret}}));
                }
                _ => imports.push(json!({"secretRef": {"name": secret, "optional": *kind == "optional"}})),
            }
        }
        let container = json!({"name": "c", "env": variables, "envFrom": imports, "volumeMounts": mounts});
        let mut pod = json!({"metadata": self.metadata(name, at),
            "spec": {"nodeName": "n", "containers": [container], "volumes": volumes},
            "status": {"containerStatuses": [{"name": "c", "state": {"running": {"startedAt": time(at + 1)}}}]}});
        pod["metadata"]["managedFields"][0]["time"] = time(at + 2).into();
        self.pods.entry(name).insert_entry(pod).into_mut()
    }

    fn update_status(&mut self, name: &str, at: i64) {
        self.revision += 1;
        let metadata = &mut self.pods.get_mut(name).unwrap()["metadata"];
        metadata["resourceVersion"] = self.revision.to_string().into();
        metadata["managedFields"][0]["time"] = time(at).into();
    }

    /// One attempt with `--verify`, and normally `--files-read-once`.
    fn attempt<T>(&mut self, now: i64, result: impl FnOnce(Vec<Candidate<'_>>) -> T) -> T {
        let (mut drift, mut subject) = (Drift::default(), Subject::absent());
        for (name, versions) in &self.secrets {
            let mut earlier: Vec<Secret> = serde_json::from_value(json!(versions)).unwrap();
            earlier.reverse();
            let secret = earlier.remove(0);
            drift.add_object(InputKind::Secret, &secret);
            if *name == "db" && self.has_history {
                let timeline = Some(Timeline { is_complete: true, ..Timeline::new(&secret, &earlier) });
                subject = Subject { key: secret.key(), secret: Some(secret), earlier, timeline, ..subject };
            }
        }
        for pod in self.pods.values() {
            let object: Object = serde_json::from_value(pod.clone()).unwrap();
            let pod = Pod::new(&object, &InputKind::ALL);
            drift.add_containers(&pod, &object);
            drift.add_pod(pod, object.metadata.written());
        }
        drift.conclude(&mut self.ledger, &[&subject], &[Search::new("secrets", "", Ok(()))], now..now + 2);
        let scope = Scope {
            own: ObjectRef::new("Secret", "home", "db"),
            is_delivered: true,
            followed: &Vec::from_iter(&self.copies),
            is_ignored: &|it| it.name == "ignored",
            has_given_value: !self.is_plain_wait,
            retired_since: self.retired_since,
            verifies: true,
        };
        let options =
            Options { files_read_once: !self.rereads_files, ..Options::new(Arc::new(SystemClock::new())) };
        result(choose(&drift, &scope, &options))
    }

    /// The pods that block the wait if every file gives `sighting`, with their first doubt.
    fn holders(&mut self, now: i64, sighting: Sighting) -> Vec<String> {
        let holder = |it: &Candidate<'_>| {
            let sightings = it.paths().into_iter().map(|path| (path, sighting)).collect();
            let check = it.checks.iter().find(|check| check.tolerated < check.result(&sightings))?;
            Some(check.doubt.map_or(it.pod.name.clone(), |doubt| format!("{} {doubt:?}", it.pod.name)))
        };
        self.attempt(now, |all| all.iter().filter_map(holder).collect())
    }

    fn unreadable(&mut self, now: i64) -> Vec<String> {
        self.holders(now, Sighting::Unreadable)
    }
}

#[test]
fn a_copy_counts_wherever_and_whenever_it_was_corrected() {
    let mut cluster = Cluster::default();
    for name in ["db", "far/copy", "far/ignored"] {
        cluster.create(name, 0);
    }
    cluster.start("far/before", 100, &[("env", "copy")]);
    cluster.start("far/excused", 100, &[("env", "ignored")]);
    cluster.rotate("far/copy", 200);
    cluster.rotate("far/ignored", 200);
    cluster.start("far/after", 300, &[("env", "copy")]);
    cluster.rotate("db", DAY);
    assert_eq!(cluster.unreadable(DAY), ["before Changed"]);
    assert_eq!(cluster.holders(DAY, Sighting::Denied), ["before Changed"]);
    assert_eq!(cluster.holders(DAY, Sighting::Absent), NONE);
    cluster.is_plain_wait = true;
    assert_eq!(cluster.unreadable(DAY), NONE);
}

#[test]
fn only_a_start_during_the_wait_clears_an_absent_optional_object() {
    let mut cluster = Cluster::default();
    cluster.create("db", 0);
    cluster.rotate("db", 100);
    for name in ["far/a", "b"] {
        cluster.start(name, 200, &[("optional", "gone")]);
    }
    assert_eq!(cluster.unreadable(300), ["a Absent", "b Absent"]);
    cluster.start("b", 310, &[("optional", "gone")]);
    cluster.start("c", 310, &[("optional", "unnamed-so-far")]);
    assert_eq!(cluster.unreadable(320), ["a Absent"]);
}

#[test]
fn a_removed_key_is_doubted_without_the_history() {
    for name in ["db", "copy"] {
        let mut cluster = Cluster::default();
        for name in ["db", "copy"] {
            cluster.create(name, 0);
            cluster.rotate(name, 50);
        }
        cluster.start("p", 100, &[("envFrom", name)]);
        cluster.remove_key(name);
        assert_eq!(cluster.unreadable(DAY), ["p Changed"], "{name}");
        cluster.update_status("p", 1000);
        assert_eq!(cluster.unreadable(DAY), ["p Undated { is_brief: false }"], "{name}");
        cluster.start("later", 2000, &[("envFrom", name)]);
        assert_eq!(cluster.unreadable(DAY).len(), 1, "the write of another pod dates the removal");
        cluster.pods.clear();
        cluster.start("p", DAY + 10, &[("envFrom", name)]);
        assert_eq!(cluster.unreadable(DAY + 20), NONE, "so does the wait");
    }
}

#[test]
fn the_write_of_another_object_shows_that_a_key_was_removed_during_the_start_up() {
    for (has_witness, expected) in [(true, &["p Changed"][..]), (false, &[])] {
        let mut cluster = Cluster::default();
        cluster.create("copy", 0);
        cluster.start("p", 100, &[("envFrom", "copy")]);
        if has_witness {
            cluster.create("other", 110);
        }
        cluster.remove_key("copy");
        cluster.update_status("p", 130);
        assert_eq!(cluster.unreadable(DAY), expected);
        assert_eq!(cluster.holders(DAY, Sighting::Found).len(), 1, "it is read in any case");
    }
}

#[test]
fn a_write_that_changed_no_value_is_no_doubt_where_that_is_proven() {
    for (has_history, expected) in [(true, &[][..]), (false, &["all Changed"])] {
        let mut cluster = Cluster { has_history, ..Cluster::default() };
        cluster.create("db", 0);
        cluster.rotate("db", 100);
        cluster.start("all", 200, &[("envFrom", "db")]);
        cluster.start("one", 200, &[("env", "db")]);
        cluster.label("db", 300);
        assert_eq!(cluster.unreadable(400), expected);
        cluster.has_history = false;
        assert_eq!(cluster.unreadable(500), expected, "a compaction during the wait changes nothing");
    }
}

#[test]
fn a_change_is_doubted_after_server_side_apply_has_taken_its_time() {
    for (name, has_history) in [("db", false), ("db", true), ("copy", false)] {
        let mut cluster = Cluster { has_history, ..Cluster::default() };
        cluster.create(name, 0);
        cluster.rotate(name, 50);
        cluster.reapply(name, 50);
        cluster.start("p", 100, &[("env", name)]);
        assert_eq!(cluster.unreadable(150), NONE, "{name}");
        let by_hand = cluster.edit(name);
        by_hand["data"]["a"] = "aG90".into();
        by_hand["metadata"]["managedFields"][0]["operation"] = "Update".into();
        by_hand["metadata"]["managedFields"][0]["time"] = time(200).into();
        cluster.reapply(name, 50);
        cluster.start("restarted", 300, &[("env", name)]);
        assert_eq!(cluster.unreadable(400), ["p Changed"], "{name}");
        assert_eq!(cluster.holders(400, Sighting::Failed), ["p Changed"], "{name}");
        assert_eq!(cluster.holders(400, Sighting::Absent), NONE, "{name}");
        cluster.update_status("p", 1000);
        (cluster.ledger, cluster.has_history) = (Ledger::default(), false);
        assert_eq!(cluster.unreadable(DAY), ["p Reapplied"], "{name}");
        cluster.label(name, 2000);
        assert_eq!(cluster.unreadable(DAY)[0], "p Changed", "a later time does not date the key");
    }
}

#[test]
fn the_history_clears_an_applied_key_for_the_whole_wait() {
    let mut cluster = Cluster { has_history: true, ..Cluster::default() };
    cluster.create("db", 0);
    cluster.rotate("db", 50);
    cluster.start("p", 100, &[("env", "db")]);
    cluster.reapply("db", 200);
    assert_eq!(cluster.unreadable(300), NONE);
    cluster.has_history = false;
    assert_eq!(cluster.unreadable(400), NONE);
}

#[test]
fn a_wait_keeps_the_time_that_server_side_apply_takes_from_a_copy() {
    let mut cluster = Cluster::default();
    cluster.create("copy", 0);
    cluster.start("p", 100, &[("env", "copy")]);
    cluster.rotate("copy", 110);
    assert_eq!(cluster.unreadable(115), ["p Changed"]);
    cluster.reapply("copy", 50);
    cluster.update_status("p", 120);
    assert_eq!(cluster.unreadable(125), ["p Changed"]);
}

#[test]
fn the_hash_of_an_operator_dates_its_values() {
    let mut cluster = Cluster::default();
    let secret = cluster.create("synced", 0);
    let data = serde_json::from_value::<Secret>(secret.clone()).unwrap().data;
    let annotation = coffer_model::annotations::HASH_ANNOTATION;
    secret["metadata"]["annotations"] = json!({annotation: coffer_model::hash::data_hash(&data)});
    secret["metadata"]["managedFields"][0]["fieldsV1"]["f:metadata"] =
        json!({"f:annotations": {format!("f:{annotation}"): {}}});
    cluster.start("p", 100, &[("envFrom", "synced")]);
    cluster.label("synced", 200);
    assert_eq!(cluster.unreadable(300), NONE);
    cluster.remove_key("synced");
    assert_eq!(cluster.unreadable(400), ["p Changed"]);
}

#[test]
fn a_cached_predecessor_outlasts_a_rolling_update() {
    for name in ["db", "copy"] {
        let mut cluster = Cluster::default();
        cluster.start("old", 100, &[("file", name)]);
        cluster.create(name, 200);
        cluster.start("unrelated", 250, &[]);
        cluster.start("new", 300, &[("file", name)]);
        assert_eq!(cluster.unreadable(400), ["new Cached(Likely)", "old Changed"]);
        cluster.pods.remove("old");
        assert_eq!(cluster.unreadable(500), ["new Cached(Likely)"]);
        assert_eq!(cluster.holders(500, Sighting::Absent), NONE, "its files show what it has");
        cluster.pods.remove("new");
        assert_eq!(cluster.unreadable(600), NONE);
        cluster.start("new", 700, &[("file", name)]);
        assert_eq!(cluster.unreadable(800), NONE);
    }
}

#[test]
fn the_secret_and_its_copies_may_have_had_a_predecessor_unless_they_were_updated() {
    let mut cluster = Cluster { copies: vec![ObjectRef::new("Secret", "far", "copy")], ..Cluster::default() };
    for name in ["db", "far/copy", "far/other"] {
        cluster.create(name, 0);
    }
    cluster.start("own", 100, &[("env", "db")]);
    cluster.start("far/copied", 100, &[("env", "copy")]);
    cluster.start("far/unrelated", 100, &[("env", "other")]);
    assert_eq!(cluster.unreadable(200), ["copied Cached(Possible)", "own Cached(Possible)"]);
    cluster.rotate("db", 300);
    cluster.start("own", 400, &[("env", "db")]);
    assert_eq!(cluster.unreadable(500), ["copied Cached(Possible)"]);
}

#[test]
fn the_containers_of_any_immutable_object_are_read_before_a_revocation() {
    let mut cluster = Cluster::default();
    cluster.create("far/frozen", 0)["immutable"] = true.into();
    cluster.create("far/mutable", 0);
    cluster.start("far/cached", 100, &[("file", "frozen")]);
    cluster.start("far/unread", 100, &[("env", "mutable")]);
    assert_eq!(cluster.holders(200, Sighting::Found), ["cached Cached(Possible)"]);
    assert_eq!(cluster.holders(200, Sighting::Failed), NONE, "nothing shows that it had a predecessor");
    assert!(cluster.attempt(200, |all| all[0].paths().contains("/frozen/a")));
    cluster.is_plain_wait = true;
    assert_eq!(cluster.holders(200, Sighting::Found), NONE);
}

#[test]
fn a_deleted_immutable_object_reaches_new_pods() {
    let mut cluster = Cluster::default();
    cluster.create("copy", 0)["immutable"] = true.into();
    cluster.start("p", 100, &[("optional", "copy")]);
    assert_eq!(cluster.unreadable(200), NONE);
    cluster.secrets.clear();
    assert_eq!(cluster.unreadable(300), ["p Absent"]);
    cluster.start("p", 400, &[("optional", "copy")]);
    assert_eq!(cluster.unreadable(500), ["p Cached(Likely)"]);
}

#[test]
fn a_pod_that_waited_for_its_object_has_no_doubt() {
    let mut cluster = Cluster::default();
    let pod = cluster.start("p", 100, &[("env", "late"), ("file", "late")]);
    pod["status"]["containerStatuses"][0]["state"]["running"]["startedAt"] = time(201).into();
    cluster.create("late", 200);
    cluster.update_status("p", 202);
    assert_eq!(cluster.unreadable(300), NONE);
}

#[test]
fn an_init_container_counts_while_the_others_wait() {
    let mut cluster = Cluster::default();
    cluster.create("copy", 0);
    let pod = cluster.start("p", 100, &[("env", "copy")]);
    pod["spec"]["initContainers"] = pod["spec"]["containers"].take();
    let ended = json!({"terminated": {"exitCode": 0, "startedAt": time(101)}});
    pod["status"] = json!({"initContainerStatuses": [{"name": "c", "state": ended}]});
    cluster.rotate("copy", 200);
    assert_eq!(cluster.holders(300, Sighting::Absent), ["p Changed"]);
}

#[test]
fn a_failure_blocks_a_consumer_that_is_older_than_the_rotation() {
    let mut cluster = Cluster::default();
    cluster.create("db", 0);
    cluster.start("old", 100, &[("env", "db")])["status"]["containerStatuses"][0]["state"]["running"]["startedAt"] =
        time(300).into();
    cluster.rotate("db", 200);
    cluster.start("new", 300, &[("env", "db")]);
    let all = [Sighting::Unreadable, Sighting::Denied, Sighting::Failed, Sighting::Found];
    assert_eq!(all.map(|it| cluster.holders(400, it).join(" ")), ["", "old", "old", "new old"]);
    cluster.is_plain_wait = true;
    assert_eq!(all.map(|it| cluster.holders(400, it).join(" ")), ["", "", "old", "new old"]);
}

#[test]
fn each_file_of_a_container_is_read_once() {
    let mut cluster = Cluster::default();
    cluster.create("db", 0);
    cluster.start("p", 100, &[("env", "db"), ("file", "db"), ("envFrom", "deleted"), ("optional", "absent")]);
    cluster.rotate("db", 200);
    let paths = cluster.attempt(300, |all| json!(Vec::from_iter(all.iter().map(Candidate::paths))));
    assert_eq!(paths, json!([["/proc/1/cmdline", "/proc/1/environ", "/proc/self/environ"]]));
}

#[test]
fn the_first_pod_after_a_rotation_passes_without_the_history() {
    let mut cluster = Cluster::default();
    for name in ["db", "far/settings"] {
        cluster.create(name, 0);
    }
    cluster.start("far/unrelated", 10, &[("envFrom", "settings")]);
    cluster.rotate("db", 100);
    cluster.start("p", 110, &[("file", "db")]);
    assert_eq!(cluster.holders(DAY, Sighting::Denied), NONE);
}

#[test]
fn an_optional_volume_that_never_existed_counts_only_in_the_traced_namespace() {
    let mut cluster = Cluster::default();
    for name in ["far/dns", "p"] {
        cluster.start(name, 100, &[("file", "custom")])["spec"]["volumes"][0]["secret"]["optional"] =
            true.into();
    }
    assert_eq!(cluster.unreadable(DAY), ["p Absent"]);
}

#[test]
fn an_ended_init_container_shares_the_cache_of_its_pod() {
    let mut cluster = Cluster::default();
    cluster.create("db", 0);
    let pod = cluster.start("p", 100, &[("env", "db")]);
    pod["spec"]["initContainers"] = pod["spec"]["containers"].clone();
    pod["spec"]["initContainers"][0]["name"] = "init".into();
    let ended = json!({"terminated": {"exitCode": 0, "startedAt": time(101)}});
    pod["status"]["initContainerStatuses"] = json!([{"name": "init", "state": ended}]);
    assert_eq!(cluster.holders(300, Sighting::Absent), NONE);
    assert_eq!(cluster.unreadable(300), ["p Cached(Possible)"]);
}

#[test]
fn a_container_that_waits_for_a_missing_object_has_nothing_of_it() {
    let mut cluster = Cluster { is_plain_wait: true, ..Cluster::default() };
    let pod = cluster.start("p", 100, &[("env", "missing")]);
    pod["spec"]["initContainers"] = json!([{"name": "init"}]);
    let ended = json!({"terminated": {"exitCode": 0, "startedAt": time(101)}});
    pod["status"] = json!({"initContainerStatuses": [{"name": "init", "state": ended}]});
    assert_eq!(cluster.unreadable(300), NONE);
}

#[test]
fn a_cached_predecessor_is_searched_under_its_own_keys() {
    let mut cluster = Cluster::default();
    cluster.create("copy", 0)["immutable"] = true.into();
    cluster.start("p", 100, &[("file", "copy")]);
    assert_eq!(cluster.unreadable(200), NONE);
    cluster.create("copy", 300)["data"] = json!({"b": "b2xk"});
    cluster.start("p", 400, &[("file", "copy")]);
    assert!(cluster.attempt(500, |all| all[0].paths().contains("/copy/a")));
}

#[test]
fn a_rotation_waits_for_the_pods_of_a_secret_that_a_person_has_replaced() {
    let mut cluster = Cluster { is_plain_wait: true, ..Cluster::default() };
    let owners = json!([{"apiVersion": "v1", "kind": "Owner", "name": "o", "uid": "1"}]);
    cluster.create("db", 0);
    for name in ["edited", "owned", "far/edited", "far/db"] {
        cluster.create(name, 0)["type"] = "Opaque".into();
    }
    cluster.edit("owned")["metadata"]["ownerReferences"] = owners.clone();
    cluster.create("tls", 0)["type"] = "kubernetes.io/tls".into();
    for name in ["edited", "owned", "tls", "recreated"] {
        cluster.start(name, 100, &[("env", name)]);
    }
    cluster.start("far/edited", 100, &[("env", "edited")]);
    cluster.start("far/namesake", 100, &[("env", "db")]);
    ["edited", "owned", "tls", "far/edited", "far/db"].iter().for_each(|name| cluster.rotate(name, 200));
    let recreated = cluster.create("recreated", 200);
    (recreated["type"], recreated["metadata"]["ownerReferences"]) = ("Opaque".into(), owners);
    cluster.rotate("db", DAY);
    assert_eq!(cluster.unreadable(DAY), NONE);
    cluster.retired_since = Some(300);
    assert_eq!(cluster.unreadable(DAY), NONE);
    cluster.retired_since = Some(0);
    assert_eq!(cluster.unreadable(DAY), ["namesake Changed", "edited Changed", "recreated Changed"]);
}

#[test]
fn a_variable_keeps_the_value_of_a_field_that_was_corrected_in_place() {
    let mut cluster = Cluster::default();
    cluster.create("db", 0);
    for (name, map, key, written) in [
        ("far/annotated", "annotations", "pw", 200),
        ("far/labelled", "labels", "pw", 200),
        ("far/unrelated", "annotations", "other", 200),
        ("far/untouched", "annotations", "pw", 100),
    ] {
        let (pod, path) = (cluster.start(name, 100, &[]), format!("metadata.{map}['pw']"));
        pod["spec"]["containers"][0]["env"] =
            json!([{"name": "PW", "valueFrom": {"fieldRef": {"fieldPath": path}}}]);
        let fields = json!({"f:metadata": {format!("f:{map}"): {format!("f:{key}"): {}}}});
        pod["metadata"]["managedFields"]
            .as_array_mut()
            .unwrap()
            .push(json!({"time": time(written), "fieldsV1": fields}));
    }
    assert_eq!(cluster.unreadable(300), ["annotated Rewritten", "labelled Rewritten"]);
    assert_eq!(cluster.holders(300, Sighting::Absent), NONE);
    cluster.is_plain_wait = true;
    assert_eq!(cluster.unreadable(300), NONE);
}

#[test]
fn so_does_a_program_that_has_read_the_field_from_a_file() {
    let mut cluster = Cluster::default();
    cluster.create("db", 0);
    let source = json!({"downwardAPI": {"items": [
        {"path": "pw", "fieldRef": {"fieldPath": "metadata.annotations['pw']"}},
        {"path": "name", "fieldRef": {"fieldPath": "metadata.name"}}]}});
    let projected = json!({"projected": {"sources": [source]}});
    for (name, volume, sub_path, written) in [
        ("far/mounted", &source, "", 200),
        ("far/other-path", &source, "name", 200),
        ("far/projected", &projected, "", 200),
        ("far/sub-path", &source, "pw", 200),
        ("far/untouched", &source, "", 100),
    ] {
        let pod = cluster.start(name, 100, &[]);
        pod["spec"]["volumes"] = json!([volume]);
        pod["spec"]["volumes"][0]["name"] = "v".into();
        pod["spec"]["containers"][0]["volumeMounts"] =
            json!([{"name": "v", "mountPath": "/v", "subPath": sub_path}]);
        let entry =
            json!({"time": time(written), "fieldsV1": {"f:metadata": {"f:annotations": {"f:pw": {}}}}});
        pod["metadata"]["managedFields"].as_array_mut().unwrap().push(entry);
    }
    assert_eq!(cluster.unreadable(300), ["mounted Rewritten", "projected Rewritten", "sub-path Rewritten"]);
    assert_eq!(cluster.holders(300, Sighting::Absent), ["mounted Rewritten", "projected Rewritten"]);
    cluster.rereads_files = true;
    assert_eq!(cluster.unreadable(300), ["sub-path Rewritten"]);
}
