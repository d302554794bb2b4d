//! How the commands and the Active learn what the Standby can read, and which surplus keys it has.

use std::collections::BTreeSet;

use coffer_crypto::kms::wire::EncryptedObject;
use coffer_keys::Health;
use coffer_keys::pair::{KmsReport, Reason, StandbyReport};
use coffer_keys::sync::procedure::{Entry, Failover, Run, Stopped};
use coffer_keys::sync::{Standby, check};
use coffer_types::time::{Clock, Sleep, Timestamp, rfc3339};
use parking_lot::Mutex;
use prost::Message as _;
use serde_json::{Value as Json, json};
use tokio_util::sync::CancellationToken;

use super::procedure::{Apis, CONFIG, MARKER, Objects, TIMEOUT, established};
use super::*;

const REPORT: &str = "/api/v1/namespaces/kube-public/configmaps/etcd-encryption-standby-status";
const PROBE: &str = "/api/v1/namespaces/kube-system/secrets/coffer-kms-probe";
const LATE: &str = "/api/v1/namespaces/shop/secrets/late";
const KMS_CHECK: &str = "/readyz";
const KMS_UP: &str = "[+]kms-providers ok";
const KMS_DOWN: &str = "[-]kms-providers failed: reason withheld";

/// The system's clock, on which the 20 seconds of a server's cached check pass at once. The check then has this result.
struct ExpiringCheck {
    system: SystemClock,
    standby: Objects,
    next: Option<Json>,
}

impl Clock for ExpiringCheck {
    fn now(&self) -> Timestamp {
        self.system.now()
    }

    fn monotonic(&self) -> Duration {
        self.system.monotonic()
    }

    fn sleep(&self, duration: Duration) -> Sleep {
        if duration != Duration::from_secs(20) {
            return self.system.sleep(duration);
        }
        self.next.iter().for_each(|check| self.standby.put(KMS_CHECK, check.clone()));
        Box::pin(std::future::ready(()))
    }
}

/// The system's clock at thirty times its speed, on which a Lease expires in half a second.
struct Fast(SystemClock);

impl Clock for Fast {
    fn now(&self) -> Timestamp {
        self.0.now()
    }

    fn monotonic(&self) -> Duration {
        self.0.monotonic() * 30
    }

    fn sleep(&self, duration: Duration) -> Sleep {
        self.0.sleep(duration / 30)
    }
}

/// A stored value that the KMS v2 provider `shared` has encrypted under this key ID.
fn under_kms_key(key_id: &str) -> Vec<u8> {
    let object = EncryptedObject {
        encrypted_data: vec![1],
        key_id: key_id.to_owned(),
        encrypted_dek_source: vec![2],
        ..EncryptedObject::default()
    };
    [&b"k8s:enc:kms:v2:shared:"[..], &object.encode_to_vec()].concat()
}

/// A pair whose Secret `late` has a key of its own, and is neither the newest Secret nor the first.
async fn after_a_kms_rotation() -> (Pair, Apis) {
    let (pair, apis) = established().await;
    for (name, key_id) in [("early", "one"), ("late", "two"), ("newest", "one")] {
        pair.source.put(&format!("secrets/shop/{name}"), under_kms_key(key_id)).await;
    }
    for name in ["early", "newest"] {
        apis.standby.put(&format!("/api/v1/namespaces/shop/secrets/{name}"), json!({}));
    }
    apis.standby.put(KMS_CHECK, json!(KMS_UP));
    let running = pair.synced().await;
    running.task.abort();
    running.task.await.expect_err("stopped");
    (pair, apis)
}

/// Runs a failover, and returns its result and all its notes.
async fn fail_over(failover: Failover) -> (Result<(), Stopped>, String) {
    let clock = SystemClock::new();
    let mut notes = String::new();
    let mut show = |entry: &Entry| notes.extend(entry.notes.iter().map(String::as_str));
    let result = Box::pin(failover.run(Run::new(&clock, TIMEOUT, &mut show))).await;
    (result, notes)
}

fn planned(pair: &Pair, apis: &Apis) -> Failover {
    planned_with_check(pair, apis, None)
}

fn planned_with_check(pair: &Pair, apis: &Apis, next: Option<Json>) -> Failover {
    let clock = Arc::new(ExpiringCheck { system: SystemClock::new(), standby: apis.standby.clone(), next });
    Failover::planned(apis.sites(), Link { clock, ..pair.link() }, pair.rules.clone())
}

async fn unplanned(apis: &Apis) -> Failover {
    Failover::unplanned(apis.sites(), Arc::new(SystemClock::new()), true).await
}

/// Runs `events` while a replicator that has both API servers is running.
async fn with_replicator(pair: &Pair, apis: &Apis, events: impl Future<Output = ()>) {
    let replicator =
        Replicator::new(pair.link(), pair.rules.clone(), pair.options.clone(), &Registry::default());
    let standby =
        Standby { replicator: &replicator, api: apis.standby.api(), active: Some(apis.active.api()) };
    tokio::select! {
        result = Box::pin(standby.run(CancellationToken::new())) => panic!("{result:?}"),
        () = events => {}
    }
}

/// The JSON in the marker or the report at `path`, or an empty string.
fn payload(site: &Objects, path: &str) -> String {
    site.get(path).unwrap_or_default()["data"]["status.json"].as_str().unwrap_or_default().to_owned()
}

/// The reason of the problem in the Active's report: `None` without a report, and `Some(None)` without a problem.
fn reported_reason(active: &Objects) -> Option<Option<Reason>> {
    let report: StandbyReport = serde_json::from_str(&payload(active, REPORT)).ok()?;
    Some(report.problem.map(|problem| problem.reason))
}

#[tokio::test]
async fn a_check_and_a_planned_failover_need_the_standby_to_read_a_value_under_each_key() {
    const UNREADABLE: &str =
        r#"cannot read the Secret shop/late, which is under kms v2 key "shared" with the key ID "two""#;
    for (response, health, shown) in [
        (json!({}), Health::Healthy, ""),
        (json!(500), Health::Failed, UNREADABLE),
        (json!(403), Health::Unknown, "was not checked"),
    ] {
        let passes = health == Health::Healthy;
        let (pair, apis) = after_a_kms_rotation().await;
        apis.standby.put(LATE, response);
        let found = check(&pair.link(), &pair.rules, Some(&apis.standby.api()), Duration::ZERO).await;
        let found = found.expect("compared");
        let undecryptable = usize::from(health == Health::Failed);
        assert_eq!((found.health(), found.undecryptable.count), (health, undecryptable), "{found}");
        assert!(found.to_string().contains(shown), "{found}");
        assert_eq!(found.to_string().contains("not checked"), shown.contains("not checked"), "{found}");

        let (result, notes) = fail_over(planned(&pair, &apis)).await;
        assert_eq!([apis.active.get(MARKER).is_some(), apis.standby.get(MARKER).is_none()], [passes; 2]);
        match result {
            Ok(()) => assert!(passes && notes.contains(shown), "{notes}"),
            Err(Stopped::Refused { cause, .. }) => assert!(!passes && cause.contains(shown), "{cause}"),
            Err(error) => panic!("{error}"),
        }
    }
}

#[tokio::test]
async fn a_standby_that_reads_only_with_cached_data_keys_is_promoted_only_without_the_active() {
    const DOWN: &str = "KMS does not work";
    for (response, health, shown) in [
        (json!(KMS_DOWN), Health::Failed, DOWN),
        (json!(403), Health::Unknown, "not checked"),
        (json!(404), Health::Unknown, "not checked"),
    ] {
        let (pair, apis) = after_a_kms_rotation().await;
        apis.standby.put(LATE, json!({}));
        apis.standby.put(KMS_CHECK, response);
        let found = check(&pair.link(), &pair.rules, Some(&apis.standby.api()), Duration::ZERO).await;
        let found = found.expect("compared");
        assert!(found.health() == health && found.to_string().contains(shown), "{found}");

        let (result, _) = fail_over(planned(&pair, &apis)).await;
        assert_eq!([result.is_ok(), apis.active.get(MARKER).is_some()], [false; 2], "{result:?}");

        let (result, notes) = fail_over(unplanned(&apis).await).await;
        assert!(result.is_ok() && notes.contains(DOWN) == (shown == DOWN), "{result:?} {notes}");
    }
}

#[tokio::test]
async fn a_replicator_that_misses_a_renewal_stops_copying_and_continues_in_its_next_term() {
    const LEASE: &str = "/apis/coordination.k8s.io/v1/namespaces/kube-system/leases/etcd-sync-mirror";
    let (mut pair, apis) = established().await;
    pair.options.poll_interval *= 30;
    let registry = Registry::default();
    let link = Link { clock: Arc::new(Fast(SystemClock::new())), ..pair.link() };
    let replicator = Replicator::new(link, pair.rules.clone(), pair.options.clone(), &registry);
    let standby = Standby { replicator: &replicator, api: apis.standby.api(), active: None };
    let has = async |name: &str| pair.target.names("roles/shop/").await.iter().any(|it| it == name);

    let events = async {
        // In the second outage, another replicator leads for a while.
        for (name, other_leader) in [("first", None), ("second", Some("other"))] {
            until("the leader", async || registry.render().contains("coffer_sync_leader 1")).await;
            apis.standby.put(LEASE, json!(503));
            until("the end of the term", async || registry.render().contains("coffer_sync_leader 0")).await;
            if let Some(identity) = other_leader {
                let value = SharedValue(identity.into());
                pair.target
                    .write(vec![Op::Put { key: "coffer-sync/registry/owner".into(), value, lease: 0 }])
                    .await;
            }
            pair.source.put(&format!("roles/shop/{name}"), "1").await;
            assert!(!has(name).await);

            apis.standby.remove(LEASE);
            until("the change", async || has(name).await).await;
        }
    };
    tokio::select! {
        result = Box::pin(standby.run(CancellationToken::new())) => panic!("{result:?}"),
        () = events => {}
    }
}

#[tokio::test]
async fn a_cached_check_of_the_kms_promotes_no_standby() {
    let (pair, apis) = after_a_kms_rotation().await;
    apis.standby.put(LATE, json!({}));

    let (result, _) = fail_over(planned_with_check(&pair, &apis, Some(json!(KMS_DOWN)))).await;
    assert!(matches!(result, Err(Stopped::Refused { .. })), "{result:?}");
    assert!(apis.active.get(MARKER).is_none());
}

#[tokio::test]
async fn a_promoted_site_keeps_the_fact_that_there_is_another() {
    let (pair, apis) = established().await;
    apis.standby.put(REPORT, json!({"data": {"status.json": "an earlier report"}}));
    fail_over(planned(&pair, &apis)).await.0.expect("promoted");
    assert_eq!(payload(&apis.standby, REPORT), "{}");

    // A promotion by hand leaves what the replicator has written.
    let (pair, apis) = established().await;
    with_replicator(&pair, &apis, until("the record", async || payload(&apis.standby, REPORT) == "{}")).await;
}

#[tokio::test]
async fn the_active_learns_with_which_key_id_the_standby_writes_while_the_evidence_is_current() {
    const LONG_AGO: &str = "2020-01-01T00:00:00Z";
    let (pair, apis) = established().await;
    let now = rfc3339(SystemClock::new().now());
    let set_status = |manager_at: &str, agent_at: &str| {
        let rules = json!([{"resources": ["secrets"], "keys": [{"prefix": "k8s:enc:kms:v2:shared:"}]}]);
        let plugin_keys = json!([{"provider": "shared", "keyIdHash": "sha256:1"}]);
        let evidence =
            json!({"observedAt": agent_at, "responds": true, "served": rules, "pluginKeys": plugin_keys});
        let agent =
            json!({"loadedGeneration": 0, "rules": rules, "observedAt": agent_at, "evidence": evidence});
        let status = json!({"observedAt": manager_at, "deployStatus": {"b1": agent}});

        apis.standby
            .put(CONFIG, json!({"metadata": {"name": "default"}, "spec": {"type": "kms"}, "status": status}));
    };
    let reported = || KmsReport::of(&payload(&apis.active, REPORT)).map(|kms| kms.write_hashes);
    let known = Some(BTreeSet::from(["sha256:1".to_owned()]));
    apis.standby.put(PROBE, json!({}));
    pair.source.put("secrets/kube-system/coffer-kms-probe", under_kms_key("two")).await;

    with_replicator(&pair, &apis, async {
        for (manager_at, agent_at) in [(LONG_AGO, now.as_str()), (now.as_str(), LONG_AGO)] {
            set_status(&now, &now);
            until("the hash", async || reported() == Some(known.clone())).await;
            set_status(manager_at, agent_at);
            until("its withdrawal", async || reported() == Some(None)).await;
        }
    })
    .await;
}

#[tokio::test]
async fn a_key_that_is_lost_after_the_handover_stops_the_promotion() {
    let (pair, apis) = after_a_kms_rotation().await;
    apis.standby.put(LATE, json!({}));

    let clock = SystemClock::new();
    let obstacle = Mutex::new(None);
    let mut show = |entry: &Entry| {
        if entry.step.starts_with("Mark the Active") {
            apis.standby.put(LATE, json!(500));
        }
        obstacle.lock().clone_from(&entry.obstacle);
    };
    let names_the_secret = async || obstacle.lock().as_ref().is_some_and(|text| text.contains("shop/late"));

    tokio::select! {
        result = Box::pin(planned(&pair, &apis).run(Run::new(&clock, TIMEOUT, &mut show))) => panic!("{result:?}"),
        () = until("the obstacle", names_the_secret) => {}
    }
    assert!(apis.standby.get(MARKER).is_some());
}

#[tokio::test]
async fn a_failover_without_the_active_only_warns_of_unreadable_secrets() {
    for (list, warning) in [
        (json!({"items": []}), None),
        (json!(500), Some("does not list its Secrets")),
        (json!(403), Some("was not checked")),
    ] {
        let (_pair, apis) = established().await;
        apis.standby.put("/api/v1/secrets", list);
        let (result, notes) = fail_over(unplanned(&apis).await).await;
        result.expect("promoted");
        assert!(warning.map_or(!notes.contains("its Secrets"), |warning| notes.contains(warning)), "{notes}");
    }
}

#[tokio::test]
async fn deletions_that_were_missed_are_reported_until_each_is_resolved() {
    let (pair, apis) = established().await;
    let paths = ["rolebindings/shop/leaver", "roles/shop/back", "roles/shop/gone"];
    pair.source.write(paths.map(|path| put(path, "1")).to_vec()).await;
    drop(pair.synced().await);
    for path in paths {
        pair.source.delete(path).await;
    }
    pair.source.inner.compact(pair.source.put("roles/shop/new", "1").await).await.expect("compacted");

    let names = |path: &str| payload(&apis.standby, MARKER).contains(path);
    with_replicator(&pair, &apis, async {
        until("the report", async || reported_reason(&apis.active) == Some(Some(Reason::SurplusKeys))).await;
        until("the marker", async || names("SurplusKeys") && paths.into_iter().all(names)).await;
        pair.source.put(paths[1], "2").await;
        pair.target.delete(paths[2]).await;
        until("one key", async || paths.map(names) == [true, false, false]).await;
    })
    .await;

    let marker = apis.standby.get(MARKER).expect("a marker");
    let clock = SystemClock::new();
    let mut notes = Vec::new();
    let mut show = |entry: &Entry| notes.extend(entry.notes.clone());
    let mut run = Run::new(&clock, TIMEOUT, &mut show);
    run.dry_run = true;
    Box::pin(unplanned(&apis).await.run(run)).await.expect("listed");
    assert_eq!(notes.iter().filter(|note| note.contains(paths[0])).count(), 1, "{notes:?} {marker}");

    apis.standby.remove("/apis/coordination.k8s.io/v1/namespaces/kube-system/leases/etcd-sync-mirror");
    with_replicator(&pair, &apis, async {
        pair.target.delete(paths[0]).await;
        until("no problem", async || reported_reason(&apis.active) == Some(None) && !names("surplus")).await;
    })
    .await;
}

#[tokio::test]
async fn services_that_share_an_address_or_a_node_port_are_named() {
    let (pair, _apis) = established().await;
    let service = |address: &str, port: u16| {
        let ports = json!([{"nodePort": port, "protocol": "TCP"}, {"nodePort": port, "protocol": "UDP"}]);
        json!({"metadata": {}, "spec": {"clusterIP": address, "clusterIPs": [address], "ports": ports}})
            .to_string()
    };
    for (name, address, port) in
        [("web", "10.0.0.5", 30080), ("headless", "None", 0), ("alone", "10.0.0.9", 30099)]
    {
        pair.source.put(&format!("services/specs/shop/{name}"), service(address, port)).await;
    }
    for (name, address, port) in
        [("ingress", "10.0.0.6", 30080), ("metrics", "10.0.0.5", 0), ("headless", "None", 0)]
    {
        pair.target.put(&format!("services/specs/kube-system/{name}"), service(address, port)).await;
    }

    let running = pair.synced().await;
    let found = running.replicator.check().await.expect("compared");
    let expected = [
        "The Services kube-system/metrics and shop/web share the address 10.0.0.5.",
        "The Services kube-system/ingress and shop/web share the node port 30080.",
    ];
    assert_eq!(found.conflicts, expected);
    assert!(
        !found.consistent && found.conflicting.count == 3 && found.to_string().contains(expected[1]),
        "{found}"
    );

    for name in ["ingress", "metrics"] {
        pair.target.delete(&format!("services/specs/kube-system/{name}")).await;
    }
    assert!(running.replicator.check().await.expect("compared").consistent);
}

#[tokio::test]
async fn the_active_learns_whether_the_standby_has_read_the_kms_probe() {
    let (pair, apis) = established().await;
    pair.target.put("secrets/site/own", under_kms_key("one")).await;
    let kms = || KmsReport::of(&payload(&apis.active, REPORT));
    let fails_with =
        |cause: &str| kms().and_then(|kms| kms.failure).is_some_and(|failure| failure.contains(cause));
    apis.standby.put(PROBE, json!(403));

    with_replicator(&pair, &apis, async {
        until("a report", async || reported_reason(&apis.active).is_some()).await;
        assert_eq!(kms(), None);
        pair.source.put("secrets/kube-system/coffer-kms-probe", under_kms_key("two")).await;
        until("the denial", async || fails_with("rbac.yaml")).await;
        apis.standby.put(PROBE, json!(500));
        until("the failure", async || fails_with("cannot read")).await;
        assert!(!kms().expect("a report").has_read("two"));

        apis.standby.put(PROBE, json!({}));
        until("the proof", async || kms().is_some_and(|kms| kms.has_read("two") && !kms.has_read("one")))
            .await;
        let uses = |ids: &[&str]| {
            kms().and_then(|kms| kms.key_ids_in_use)
                == Some(BTreeSet::from_iter(ids.iter().map(|id| (*id).to_owned())))
        };
        until("both key IDs", async || uses(&["one", "two"])).await;
        pair.target.put("secrets/site/own", under_kms_key("two")).await;
        until("one key ID", async || uses(&["two"])).await;
    })
    .await;
}

#[tokio::test]
async fn the_active_learns_of_a_silent_manager_or_node_on_the_standby() {
    const LONG_AGO: &str = "2020-01-01T00:00:00Z";
    let (pair, apis) = established().await;
    let now = rfc3339(SystemClock::new().now());
    let set_status = |observed_at: &str, node_down_since: Option<&str>| {
        let deployed = |since| {
            json!({
                "type": "Deployed", "status": "Unknown", "reason": "AgentMissing", "message": "b2",
                "lastTransitionTime": since,
            })
        };
        let status =
            json!({"observedAt": observed_at, "conditions": Json::from_iter(node_down_since.map(deployed))});
        apis.standby.put(CONFIG, json!({"metadata": {"name": "default"}, "spec": {}, "status": status}));
    };
    let reports = |cause: &str| {
        reported_reason(&apis.active) == Some(Some(Reason::StandbyNotReady))
            && payload(&apis.active, REPORT).contains(cause)
    };

    with_replicator(&pair, &apis, async {
        until("a report", async || reported_reason(&apis.active) == Some(None)).await;
        set_status(LONG_AGO, None);
        until("the manager", async || reports("key manager has not reported")).await;
        set_status(&now, Some(&now));
        until("a restart to be tolerated", async || reported_reason(&apis.active) == Some(None)).await;
        set_status(&now, Some(LONG_AGO));
        until("the node", async || reports("AgentMissing: b2")).await;
    })
    .await;
}
