//! Pairing and failover, with API servers that only store objects.

use std::convert::Infallible;

use coffer_keys::sync::Standby;
use coffer_keys::sync::procedure::{Entry, Failover, PairSettings, Pairing, Run, Site};
use coffer_runtime::api::Api;
use coffer_sim::SeededRandom;
use kube::client::Body;
use parking_lot::Mutex;
use serde_json::{Value as Json, json};

use tokio_util::sync::CancellationToken;

use super::*;

pub(super) const MARKER: &str = "/api/v1/namespaces/kube-public/configmaps/etcd-sync";
const STORED_MARKER: &str = "configmaps/kube-public/etcd-sync";
pub(super) const CONFIG: &str = "/apis/cluster.alauda.io/v1alpha1/etcdencryptionconfigs/default";
const RULES: &str = "/api/v1/namespaces/kube-system/configmaps/etcd-sync-ignore-text";
pub(super) const TIMEOUT: Duration = Duration::from_secs(60);

/// The API servers of both sites.
#[derive(Default)]
pub(super) struct Apis {
    pub(super) active: Objects,
    pub(super) standby: Objects,
}

impl Apis {
    pub(super) fn sites(&self) -> [Site; 2] {
        [Site::new(self.active.api()), Site::new(self.standby.api())]
    }
}

/// An API server that only stores objects. A patch replaces the top-level fields that it has.
#[derive(Clone, Default)]
pub(super) struct Objects {
    /// The objects by their paths. A number stands for an error with that status, and a string for a page of checks.
    by_path: Arc<Mutex<BTreeMap<String, Json>>>,
    /// How often the Secret `token` was requested, which shows how many comparisons have run.
    token_requests: Arc<Mutex<usize>>,
}

impl Objects {
    pub(super) fn put(&self, path: &str, object: Json) {
        self.by_path.lock().insert(path.to_owned(), object);
    }

    pub(super) fn remove(&self, path: &str) {
        self.by_path.lock().remove(path);
    }

    pub(super) fn get(&self, path: &str) -> Option<Json> {
        self.by_path.lock().get(path).cloned()
    }

    async fn respond(self, request: http::Request<Body>) -> Result<http::Response<Body>, Infallible> {
        let (head, body) = request.into_parts();
        let sent: Json =
            serde_json::from_slice(&body.collect_bytes().await.expect("a body")).unwrap_or_default();
        let path = head.uri.path();
        *self.token_requests.lock() += usize::from(path.ends_with("/secrets/token"));

        let found = match head.method.as_str() {
            "POST" => {
                self.put(
                    &format!("{path}/{}", sent["metadata"]["name"].as_str().expect("a name")),
                    sent.clone(),
                );
                Some(sent)
            }
            "PUT" => {
                self.put(path, sent.clone());
                Some(sent)
            }
            "PATCH" => self.by_path.lock().get_mut(path).map(|object| {
                object.as_object_mut().expect("an object").extend(sent.as_object().expect("a patch").clone());
                object.clone()
            }),
            "DELETE" => self.by_path.lock().remove(path),
            _ if path.ends_with("/configmaps") => Some(json!({"items": []})),
            _ => self.get(path),
        };

        let missing = json!({"status": "Failure", "code": 404, "reason": "NotFound", "message": "missing"});
        let (code, body) = match found {
            None => (404, missing.to_string()),
            Some(Json::String(checks)) => (if checks.contains("[-]") { 500 } else { 200 }, checks),
            Some(Json::Number(code)) => {
                let status =
                    json!({"status": "Failure", "code": code, "reason": "Rejected", "message": "rejected"});
                (code.as_u64().expect("a status") as u16, status.to_string())
            }
            Some(object) => (200, object.to_string()),
        };
        Ok(http::Response::builder().status(code).body(body.into_bytes().into()).expect("a response"))
    }

    pub(super) fn api(&self) -> Api {
        let objects = self.clone();
        let service = tower::service_fn(move |request| objects.clone().respond(request));
        Api::new(kube::Client::new(service, "default"))
    }
}

/// An established pair whose replicator has stopped, with the API servers of its sites.
pub(super) async fn established() -> (Pair, Apis) {
    let mut pair = Pair::new().await;
    let apis = Apis::default();
    for (api, uid) in [(&apis.active, "active"), (&apis.standby, "standby")] {
        api.put("/api/v1/namespaces/kube-system", json!({"metadata": {"uid": uid}}));
    }
    apis.standby.put(MARKER, json!({"metadata": {"uid": "m"}}));
    apis.standby.put("/api/v1/namespaces/shop/secrets/token", json!({}));

    pair.target.put("namespaces/kube-system", r#"{"metadata":{"uid":"standby"}}"#).await;
    pair.target.put(STORED_MARKER, "").await;
    pair.proof = KeyProof::Assumed;
    pair.rules = Rules::new(ROOT, ["site"].into_iter());
    pair.source.put("secrets/shop/token", "k8s:enc:aesgcm:v1:key_1:one").await;

    let running = pair.synced().await;
    running.task.abort();
    running.task.await.expect_err("stopped");
    (pair, apis)
}

/// Runs a pairing that stops when it cannot write its root file, and returns the steps that it has shown.
async fn pairing(pair: &Pair, apis: &Apis, dry_run: bool) -> Vec<Entry> {
    let directory = tempfile::tempdir().expect("a directory");
    let mut settings = PairSettings::default();
    let checkpoint =
        RangeRequest { start: "coffer-sync/registry/checkpoint".into(), ..RangeRequest::default() };
    let copied_at = pair.target.inner.range(checkpoint).await.expect("read").items[0].mod_revision;
    settings.demote = Some(format!("standby@{copied_at}"));
    std::fs::write(directory.path().join("file"), "").expect("written");
    settings.root_file = directory.path().join("file/root.key");

    let random = SeededRandom::new(1);
    let clock = SystemClock::new();
    let mut shown = Vec::new();
    let mut show = |entry: &Entry| shown.push(entry.clone());
    let mut run = Run::new(&clock, TIMEOUT, &mut show);
    run.dry_run = dry_run;
    let pairing = Pairing::new(apis.sites(), (pair.link(), pair.rules.clone()), settings, &random);

    match Box::pin(pairing.run(run)).await {
        Ok(()) => assert!(dry_run),
        Err(error) => assert!(error.to_string().contains("cannot create"), "{error}"),
    }
    shown
}

#[tokio::test]
async fn a_failover_accepts_only_another_ca_in_an_encrypted_token_and_spares_local_namespaces() {
    // The last case has a rule that the stopped replicator has not applied.
    for (token, rule, promotes) in
        [("YQ==", "", true), ("Yg==", "", false), ("YQ==", "/registry/secrets/site/db", false)]
    {
        let (pair, apis) = established().await;
        pair.source.put("secrets/site/db", "k8s:enc:aesgcm:v1:key_1:one").await;
        apis.standby.put(RULES, json!({"metadata": {"name": "rules"}, "data": {"sync-equal.txt": rule}}));
        pair.target.put("secrets/shop/token", "k8s:enc:aesgcm:v1:key_1:other").await;
        for (api, ca, token) in [(&apis.active, "YQ==", "YQ=="), (&apis.standby, "Yg==", token)] {
            let data = json!({"ca.crt": ca, "token": token});
            api.put(
                "/api/v1/namespaces/shop/secrets/token",
                json!({"metadata": {}, "type": "kubernetes.io/service-account-token", "data": data}),
            );
        }

        let found = coffer_keys::sync::check(&pair.link(), &pair.rules, None, Duration::ZERO)
            .await
            .expect("compared");
        assert!(found.to_string().contains("add --encryption-provider-config"), "{found}");

        let clock = SystemClock::new();
        let mut show = |_: &Entry| {};
        let failover = Failover::planned(apis.sites(), pair.link(), Rules::builtin(ROOT));
        let second_round = until("a second comparison", async || {
            3 < *apis.standby.token_requests.lock() && apis.active.get(MARKER).is_none()
        });
        tokio::select! {
            result = Box::pin(failover.run(Run::new(&clock, TIMEOUT, &mut show))) => result.expect("promoted"),
            () = second_round => {}
        }

        assert_eq!(apis.standby.get(MARKER).is_none(), promotes);
        let marker = apis.active.get(MARKER).unwrap_or_default();
        let status = marker["data"]["status.json"].as_str().unwrap_or_default();
        assert_eq!(status.contains(r#""site""#), promotes, "{status}");
    }
}

#[tokio::test]
async fn a_failover_does_not_hand_over_while_a_rule_is_invalid() {
    let (pair, apis) = established().await;
    apis.standby.put(RULES, json!({"metadata": {"name": "rules"}, "data": {"ignore-prefix.txt": ""}}));

    let clock = SystemClock::new();
    let mut show = |_: &Entry| {};
    let failover = Failover::planned(apis.sites(), pair.link(), Rules::builtin(ROOT));
    let error = Box::pin(failover.run(Run::new(&clock, TIMEOUT, &mut show))).await.expect_err("not promoted");
    assert!(error.to_string().contains("RulesInvalid") && apis.active.get(MARKER).is_none(), "{error}");
}

#[tokio::test]
async fn printed_commands_keep_the_flags_of_the_services() {
    let (mut pair, apis) = established().await;
    pair.rules = Rules::builtin(ROOT);
    let steps = pairing(&pair, &apis, true).await;
    let step =
        steps.iter().find(|step| step.notes.iter().any(|note| note.contains("Would stop replicating")));
    assert_eq!(step.expect("a plan").commands, [""]);

    let status = json!({"missingNodes": ["b1 (127.0.0.1:6443)"]});
    apis.standby.put(CONFIG, json!({"metadata": {"name": "default"}, "spec": {}, "status": status}));
    let steps = format!("{:?}", pairing(&pair, &apis, true).await);
    assert!(steps.contains("--node-name b1 --config FILE\""), "{steps}");

    let status = json!({"missingNodes": ["b1", "b2"]});
    apis.standby.put(CONFIG, json!({"metadata": {"name": "default"}, "spec": {}, "status": status}));
    let steps = format!("{:?}", pairing(&pair, &apis, true).await);
    assert!(steps.contains("--node-name b2 --config FILE --apiserver-url URL"), "{steps}");

    let clock = Arc::new(SystemClock::new());
    let mut notes = Vec::new();
    let failover = Failover::unplanned(apis.sites(), clock.clone(), true).await;
    let mut show = |entry: &Entry| notes.extend(entry.notes.clone());
    let mut run = Run::new(&*clock, TIMEOUT, &mut show);
    run.dry_run = true;
    Box::pin(failover.run(run)).await.expect("listed");
    assert!(notes.concat().contains("`coffer keys run` with the same flags"), "{notes:?}");
}

#[tokio::test]
async fn a_pairing_ends_only_the_pause_of_a_failover() {
    for (pause, left) in [("failover", Json::Null), ("true", json!("true"))] {
        let (pair, apis) = established().await;
        let metadata = json!({"name": "default", "annotations": {"coffer.dev/pause": pause}});
        apis.active.put(CONFIG, json!({"metadata": metadata, "spec": {}}));
        pairing(&pair, &apis, false).await;
        assert_eq!(
            apis.active.get(CONFIG).expect("kept")["metadata"]["annotations"]["coffer.dev/pause"],
            left
        );
    }
}

#[tokio::test]
async fn the_replicator_prunes_a_standby_that_was_promoted_in_a_drill() {
    let (pair, apis) = established().await;
    let prunes = async || {
        let steps = pairing(&pair, &apis, true).await;
        steps.iter().flat_map(|step| &step.commands).any(|command| command.contains(" --prune"))
    };
    assert!(!prunes().await);
    pair.target.delete(STORED_MARKER).await;
    pair.target.put(STORED_MARKER, "").await;
    assert!(prunes().await);

    // The replicator began the approved copy, and was stopped.
    let interrupted =
        json!({"source": "", "revision": 1, "complete": false, "marked": true, "record": {"prunable": 1}});
    let value = SharedValue(interrupted.to_string().into());
    pair.target.write(vec![Op::Put { key: "coffer-sync/registry/checkpoint".into(), value, lease: 0 }]).await;
    assert!(prunes().await);
}

#[tokio::test]
async fn the_marker_names_an_earlier_write_key_only_of_the_source_that_was_copied() {
    let (pair, apis) = established().await;
    let write_with = async |revision: u64| {
        let keyring = json!({"writePrefix": format!("k8s:enc:aesgcm:v1:key_{revision}:")});
        let status = json!({"status": {"keyring": keyring}}).to_string();
        pair.source.put("cluster.alauda.io/etcdencryptionconfigs/default", status).await;
    };
    let shows = |text: &str| apis.standby.get(MARKER).unwrap_or_default().to_string().contains(text);
    let replicator =
        Replicator::new(pair.link(), pair.rules.clone(), pair.options.clone(), &Registry::default());
    let standby = Standby { replicator: &replicator, api: apis.standby.api(), active: None };
    let events = async {
        for revision in [3, 2] {
            write_with(revision).await;
            until("the key", async || shows(&format!("key_{revision}"))).await;
        }
        // Another history has the same effect as a restore.
        pair.source.put("namespaces/kube-system", r#"{"metadata":{"uid":"other"}}"#).await;
        write_with(1).await;
        until("an observation", async || shows("SourceChanged") || shows("key_1")).await;
        assert!(shows("key_2"));
    };
    tokio::select! {
        result = Box::pin(standby.run(CancellationToken::new())) => panic!("{result:?}"),
        () = events => {}
    }
}

#[tokio::test]
async fn a_failover_its_dry_run_and_the_advised_plan_name_an_edited_object() {
    const EDITED: &str = "/registry/secrets/shop/token";
    let (pair, apis) = established().await;
    pair.target.put("secrets/shop/token", "edited").await;
    let failover = || Failover::planned(apis.sites(), pair.link(), pair.rules.clone());
    let clock = SystemClock::new();
    let named = Mutex::new(Vec::new());
    let mut show = |entry: &Entry| named.lock().extend(entry.obstacle.clone());

    let mut run = Run::new(&clock, TIMEOUT, &mut show);
    run.dry_run = true;
    let error = Box::pin(failover().run(run)).await.expect_err("an obstacle").to_string();
    assert!(error.contains(EDITED) && error.contains("coffer sync plan"), "{error}");

    tokio::select! {
        result = Box::pin(failover().run(Run::new(&clock, TIMEOUT, &mut show))) => panic!("{result:?}"),
        () = until("a third comparison of this run", async || 5 < *apis.standby.token_requests.lock()) => {}
    }
    assert!(matches!(&named.lock()[..], [once] if once.contains(EDITED)));
    let plan = coffer_keys::sync::plan(&pair.link(), &pair.rules, &pair.options).await.expect("a plan");
    assert!(plan.to_string().contains(EDITED), "{plan}");

    pair.target.delete("secrets/shop/token").await;
    let mut run = Run::new(&clock, TIMEOUT, &mut show);
    run.dry_run = true;
    let error = Box::pin(failover().run(run)).await.expect_err("an obstacle").to_string();
    assert!(error.contains(EDITED) && error.contains("restart `coffer sync run`"), "{error}");
    let _restarted = pair.synced().await;
    let found = coffer_keys::sync::check(&pair.link(), &pair.rules, None, TIMEOUT).await.expect("compared");
    assert!(found.consistent, "{found}");
}
