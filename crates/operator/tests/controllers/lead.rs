//! Leader election between two operators, and what a leader does when it cannot renew its Lease.

use std::sync::Arc;
use std::time::Duration;

use coffer_runtime::api::ObjectKey;
use coffer_runtime::lease::{ElectionConfig, Ended};
use coffer_types::time::Clock as _;
use http::Method;
use serde_json::json;
use tokio_util::sync::CancellationToken;

use crate::world::{ES, Operator, SECRETS, World, contents, external_secret, remote_key, seconds};

/// Returns the election settings of a candidate, with the usual durations of Kubernetes controllers.
pub(crate) fn election(identity: &str) -> Option<ElectionConfig> {
    Some(ElectionConfig {
        lease: ObjectKey::new("ns", "operator"),
        identity: identity.to_owned(),
        lease_duration: seconds(15),
        renew_deadline: seconds(10),
        retry_period: seconds(2),
    })
}

#[tokio::test]
async fn a_leader_without_its_lease_steps_down_and_the_standby_takes_over_warm() {
    let world = World::new();
    world.store("s", json!({}));
    for index in 0..20 {
        world.remote.set(&format!("k{index}"), "1");
        world.api.put(
            ES,
            "ns",
            &format!("es-{index}"),
            external_secret("s", "5s", &[remote_key(&format!("k{index}")).as_key("k")]),
        );
    }
    let first = world.start("first", |config| config.leader_election = election("first")).await;

    // This offset makes the standby poll between the leader's renewals.
    world.pass(seconds(1)).await;
    let second = world.start("second", |config| config.leader_election = election("second")).await;
    assert!(second.synced.is_cancelled(), "the standby's caches are filled");
    world.pass(seconds(30) + Duration::from_millis(500)).await;

    let requests = world.api.take_requests();
    let wrote =
        |client: &str| requests.iter().filter(|request| request.client == client && request.writes()).count();
    assert_eq!(wrote("second"), 0, "a standby writes nothing");
    assert!(0 < wrote("first"));
    assert_eq!(contents(world.secret("es-7")), "k=1");

    // Requests for the Lease hang for 12 s, while all others succeed. The outage starts just after a poll of
    // the standby.
    let silent_since = world.clock.monotonic();
    world.api.silence("leases", true);
    for index in 0..20 {
        world.remote.set(&format!("k{index}"), "2");
    }
    world.pass(seconds(12)).await;
    assert!(first.has_ended(), "after the deadline of 10 s");
    world.api.silence("leases", false);
    world.pass(seconds(20)).await;

    let requests = world.api.take_requests();
    let writes = |client: &'static str| {
        requests.iter().filter(move |request| {
            request.client == client && request.writes() && request.location.plural != "leases"
        })
    };
    let last = writes("first").map(|request| request.at).max().unwrap();
    let next = writes("second").map(|request| request.at).min();
    let next = next.unwrap();
    assert!(last <= silent_since + seconds(12), "the leader stopped: {last:?}");
    assert!(last < next, "one after the other: {last:?}, {next:?}");
    // The bound is the Lease's duration after the last renewal that the standby has seen, plus one retry
    // period.
    assert!(next <= silent_since + seconds(15 + 2), "within the lease's duration: {next:?}");
    assert_eq!(first.end().await, Ended::Lost);

    // Each change was written once, by one of the two.
    for index in 0..20 {
        let name = format!("es-{index}");
        assert_eq!(contents(world.secret(&name)), "k=2");
        let count = requests.iter().filter(|request| {
            request.location.plural == SECRETS
                && request.location.name == name
                && request.method == Method::PUT
        });
        assert_eq!(count.count(), 1, "{name}");
    }

    // The standby's caches were warm, so it lists nothing again.
    let listed =
        requests.iter().filter(|request| request.client == "second" && request.query.contains("limit="));
    assert_eq!(listed.count(), 0);
    assert_eq!(second.end().await, Ended::Shutdown);
}

#[tokio::test]
async fn a_leader_that_wakes_after_its_term_finishes_no_reconcile() {
    let world = World::new();
    world.remote.set("k", "v");
    world.store("s", json!({"delay": 1}));
    let leader = world.start("first", |config| config.leader_election = election("first")).await;
    world.pass(seconds(10)).await;
    world.api.put(ES, "ns", "es", external_secret("s", "1h", &[remote_key("k")]));
    world.settle().await;

    // The store responds during the freeze, and before the next renewal is due.
    world.api.take_requests();
    world.clock.advance(seconds(15));
    world.settle().await;
    assert_eq!(world.api.take_requests().iter().filter(|request| request.writes()).count(), 0);
    assert_eq!(leader.end().await, Ended::Lost);
}

#[tokio::test]
async fn a_leader_that_ends_hands_over_at_once() {
    let world = World::new();
    let first = world.start("first", |config| config.leader_election = election("first")).await;
    let second = world.start("second", |config| config.leader_election = election("second")).await;

    assert_eq!(first.end().await, Ended::Shutdown);
    let start = world.clock.monotonic();

    world.remote.set("k", "v");
    world.store("s", json!({}));
    world.api.put(ES, "ns", "es", external_secret("s", "1h", &[remote_key("k")]));
    world.pass(seconds(2)).await;
    assert_eq!(contents(world.secret("es")), "k=v");
    assert_eq!(world.clock.monotonic() - start, seconds(2), "a retry period, not the lease's duration");
    second.end().await;
}

/// Stops an operator that may have to wait for the clock, and asserts that it ends within a pod's default grace
/// period.
pub(crate) async fn stop(world: &World, operator: Operator) -> Ended {
    let ending = tokio::spawn(operator.end());
    world.pass(seconds(29)).await;
    assert!(ending.is_finished());
    ending.await.unwrap()
}

/// Gives the next operator a controller that continues for `time` after it was stopped. The returned token is
/// cancelled when that controller ends or is dropped.
fn drain_for(world: &mut World, time: Duration) -> CancellationToken {
    let clock = world.clock.clone();
    let ended = CancellationToken::new();
    let signal = ended.clone();
    world.options.leader_task = Some(Arc::new(move |stop: CancellationToken| {
        let clock = clock.clone();
        let guard = signal.clone().drop_guard();
        Box::pin(async move {
            stop.cancelled().await;
            clock.sleep(time).await;
            drop(guard);
        })
    }));
    ended
}

/// Returns the identity that holds the Lease.
fn holder(world: &World) -> serde_json::Value {
    world.api.get("leases", "ns", "operator").unwrap()["spec"]["holderIdentity"].clone()
}

#[tokio::test]
async fn a_leader_keeps_its_lease_while_it_drains_and_releases_it_afterwards() {
    let mut world = World::new();
    let drained = drain_for(&mut world, seconds(20));
    let first = world.start("first", |config| config.leader_election = election("first")).await;
    world.options.leader_task = None;
    let second = world.start("second", |config| config.leader_election = election("second")).await;

    let first = tokio::spawn(first.end());
    world.pass(seconds(19)).await;
    assert!(holder(&world) == "first" && !drained.is_cancelled());

    world.pass(seconds(3)).await;
    assert_eq!(holder(&world), "second");
    assert_eq!(first.await.unwrap(), Ended::Shutdown);
    second.end().await;
}

#[tokio::test]
async fn a_controller_that_never_ends_does_not_outlast_the_grace_period() {
    let mut world = World::new();
    drain_for(&mut world, seconds(3600));
    let operator = world.start("operator", |_| {}).await;
    assert_eq!(stop(&world, operator).await, Ended::Shutdown);
}

#[tokio::test]
async fn a_leader_that_loses_its_lease_stops_draining_before_the_lease_expires() {
    let mut world = World::new();
    let drained = drain_for(&mut world, seconds(20));
    let operator = world.start("first", |config| config.leader_election = election("first")).await;

    world.api.silence("leases", true);
    world.pass(seconds(13)).await;
    assert!(!drained.is_cancelled(), "it may use the time that is left");
    world.pass(seconds(1)).await;
    assert!(drained.is_cancelled(), "a second before the Lease of 15 s expires");
    assert_eq!(operator.end().await, Ended::Lost);
}
