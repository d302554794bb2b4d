//! What fails the liveness and readiness probes, and what must not.

use std::sync::Arc;

use coffer_runtime::health::Health;
use coffer_runtime::metrics::Registry;
use futures::FutureExt as _;
use kube::client::Body;
use parking_lot::Mutex;
use serde_json::json;

use crate::lead::election;
use crate::world::{ES, Operator, World, external_secret, remote_key, seconds, with};

/// A pseudo status that makes the client panic instead of responding.
const PANIC: u16 = 0;

/// An operator with leader election, whose requests can be made to fail.
struct Probed {
    operator: Operator,
    health: Arc<Health>,
    metrics: Arc<Registry>,
    /// The end of the URL paths that fail, and the HTTP status that they get.
    fault: Arc<Mutex<Option<(&'static str, u16)>>>,
}

impl Probed {
    async fn start(world: &mut World, name: &'static str, fault: Option<(&'static str, u16)>) -> Self {
        let health = Arc::<Health>::default();
        let metrics = Arc::<Registry>::default();
        let fault = Arc::new(Mutex::new(fault));
        world.options.health = Some(health.clone());

        let client = world.api.client(name);
        let faults = fault.clone();
        let send = move |request: http::Request<Body>| {
            let client = client.clone();
            let fault = *faults.lock();
            async move {
                let Some((_, code)) = fault.filter(|(ending, _)| request.uri().path().ends_with(ending))
                else {
                    return client.send(request).await;
                };
                assert_ne!(code, PANIC, "a planted fault");
                let status =
                    json!({"kind": "Status", "status": "Failure", "code": code, "reason": "Planted"});
                Ok(http::Response::builder()
                    .status(code)
                    .body(Body::from(status.to_string().into_bytes()))
                    .unwrap())
            }
        };

        let operator = world.start(name, |config| {
            config.client = kube::Client::new(tower::service_fn(send), "default");
            config.metrics = metrics.clone();
            config.leader_election = election(name);
        });
        let operator = operator.await;
        Self { operator, health, metrics, fault }
    }

    /// Returns `CHECK PROBE` for each failing check according to the metric, after asserting that the probes
    /// agree.
    fn failing(&self) -> Vec<String> {
        let metrics = self.metrics.render();
        let series = metrics.lines().filter_map(|line| {
            let labels = line.strip_prefix("coffer_health_check_failing{check=\"")?.strip_suffix("\"} 1")?;
            Some(labels.replace("\",probe=\"", " "))
        });
        let series: Vec<String> = series.collect();
        assert_eq!(series.len(), self.health.failing().len());
        series
    }
}

#[tokio::test]
async fn a_forbidden_lease_fails_readiness_until_it_is_granted() {
    let mut world = World::new();
    let probed = Probed::start(&mut world, "one", Some(("/leases/operator", 403))).await;
    world.pass(seconds(10)).await;
    assert_eq!(probed.failing(), ["lease readiness"]);

    *probed.fault.lock() = None;
    world.pass(seconds(2)).await;
    assert_eq!(probed.failing(), [""; 0]);
    probed.operator.end().await;
}

#[tokio::test]
async fn a_watch_that_keeps_failing_fails_readiness_and_never_liveness() {
    for code in [403, 503] {
        let mut world = World::new();
        let probed = Probed::start(&mut world, "one", Some(("/pushsecrets", code))).await;
        world.pass(seconds(55)).await;
        assert_eq!(probed.failing(), [""; 0], "a short outage");

        world.pass(seconds(300)).await;
        assert_eq!(probed.failing(), ["watch/pushsecrets readiness"]);

        *probed.fault.lock() = None;
        world.pass(seconds(31)).await;
        assert_eq!(probed.failing(), [""; 0]);
        probed.operator.end().await;
    }
}

#[tokio::test]
async fn a_failing_write_has_a_series_until_it_succeeds() {
    let mut world = World::new();
    world.remote.set("k", "v");
    world.store("s", json!({}));
    world.api.put(ES, "ns", "es", external_secret("s", "1h", &[remote_key("k")]));

    let probed = Probed::start(&mut world, "one", Some(("/es/status", 500))).await;
    world.pass(seconds(90)).await;
    let series = r#"{activity="update",subject="ExternalSecret/ns/es",cause="server-error"}"#;
    assert!(probed.metrics.render().contains(series));
    assert_eq!(probed.failing(), [""; 0]);

    *probed.fault.lock() = None;
    world.pass(seconds(180)).await;
    assert!(!probed.metrics.render().contains("coffer_failing_since"));
    probed.operator.end().await;
}

#[tokio::test]
async fn without_the_watch_of_secrets_syncs_continue_and_only_the_deletion_of_a_target_waits() {
    let world = World::new();
    world.store("s", json!({}));
    let operator = world.start("operator", |_| {}).await;

    world.api.break_watches(Some("secrets"));
    world.remote.set("k", "1");
    for (name, policy) in [("owned", "Owner"), ("kept", "Orphan")] {
        let object = with(
            external_secret("s", "10s", &[remote_key("k")]),
            "target",
            json!({"creationPolicy": policy}),
        );
        world.api.put(ES, "ns", name, object);
    }
    world.pass(seconds(15)).await;
    world.remote.set("k", "2");
    world.pass(seconds(30)).await;
    assert_eq!(world.secret("owned").unwrap()["k"], "2");

    let exist = || ["owned", "kept"].map(|name| world.api.get(ES, "ns", name).is_some());
    world.api.delete_object(ES, "ns", "owned");
    world.api.delete_object(ES, "ns", "kept");
    world.pass(seconds(30)).await;
    assert_eq!(exist(), [true, false]);

    world.api.break_watches(None);
    world.pass(seconds(60)).await;
    assert_eq!(exist(), [false, false]);
    operator.end().await;
}

#[tokio::test]
async fn a_task_that_panics_or_ends_fails_liveness() {
    let mut world = World::new();
    world.options.leader_task = Some(Arc::new(|_| async {}.boxed()));
    let probed = Probed::start(&mut world, "one", Some(("/generatorstates", PANIC))).await;
    assert_eq!(probed.failing(), ["task/leader liveness", "task/watch-generatorstates liveness"]);
    probed.operator.end().await;
}

#[tokio::test]
async fn tenants_faults_and_optional_crds_fail_no_probe_of_the_leader_or_the_standby() {
    let mut world = World::new();
    world.api.install("generatorstates", false);
    world.remote.set("k", "v");
    world.store("alive", json!({}));
    let target =
        json!({"template": {"templateFrom": [{"configMap": {"name": "c", "items": [{"key": "k"}]}}]}});
    world.api.put(
        ES,
        "ns",
        "templated",
        with(external_secret("alive", "1h", &[remote_key("k")]), "target", target),
    );
    world.store("dead", json!({"hangs": true}));
    for index in 0..5 {
        world.api.put(ES, "ns", &format!("es-{index}"), external_secret("dead", "1h", &[remote_key("k")]));
    }

    let leader = Probed::start(&mut world, "leader", Some(("/configmaps", 403))).await;
    let standby = Probed::start(&mut world, "standby", None).await;
    world.pass(seconds(200)).await;
    assert_eq!([leader.failing(), standby.failing()].concat(), [""; 0]);

    let depth = |count: u8| {
        format!("workqueue_depth{{name=\"externalsecret\",controller=\"externalsecret\"}} {count}\n")
    };
    assert!(leader.metrics.render().contains(&depth(4)) && standby.metrics.render().contains(&depth(0)));
    standby.operator.end().await;
    crate::lead::stop(&world, leader.operator).await;
}
