//! Without any annotation, a lease is renewed while it is current or held, and then expires.

use std::sync::Arc;

use coffer_runtime::metrics::Registry;
use coffer_types::time::Clock as _;
use serde_json::{Value as Json, json};

use crate::generators::{STATES, Tokens};
use crate::processes::{PODS, Usage, start_container, start_pod};
use crate::world::{ES, Operator, SECRETS, World, generated, seconds};

const HOUR: u64 = 3600;

struct Fixture {
    world: World,
    tokens: Arc<Tokens>,
    metrics: Arc<Registry>,
    operator: Operator,
}

impl Fixture {
    /// Starts an operator whose leases last for an hour, and at most for `longest` hours. A pod has the first.
    async fn new(interval: &str, longest: u64) -> Self {
        let mut world = World::new();
        let tokens = Tokens::install(&mut world);
        tokens.0.lock().lease = Some((seconds(HOUR), seconds(longest * HOUR)));
        world.api.put(ES, "ns", "es", generated("Token", "t", interval));
        let metrics = Arc::<Registry>::default();
        let operator = world.start("operator", |config| config.metrics = metrics.clone()).await;
        world.pass(seconds(60)).await;
        start_pod(&world, ("ns", "web"), "es", Usage::Variable);
        Self { world, tokens, metrics, operator }
    }

    async fn valid_after(&self, hours: u64) -> Vec<u64> {
        self.world.pass_collecting(seconds(hours * HOUR)).await;
        self.tokens.valid(self.world.clock.monotonic())
    }

    fn alerts(&self) -> bool {
        self.metrics.render().contains("coffer_credential_held{")
    }
}

#[tokio::test]
async fn a_lease_is_renewed_for_its_pod_without_a_warning_and_then_expires() {
    let fixture @ Fixture { world, tokens, .. } = &Fixture::new("12h", 1000).await;
    assert_eq!(fixture.valid_after(10).await, [1]);
    assert_eq!(fixture.valid_after(17).await, [1, 3]);
    assert!(!fixture.alerts() && !world.events("es").contains("stays valid"), "{}", world.events("es"));

    world.api.delete_object(PODS, "ns", "web");
    assert_eq!(fixture.valid_after(2).await, [3]);
    assert_eq!((tokens.live(), world.api.all(STATES).len()), (vec![1, 2, 3], 1), "none is revoked");
}

#[tokio::test]
async fn a_held_lease_alerts_before_its_end() {
    let fixture @ Fixture { world, .. } = &Fixture::new("2h", 9).await;
    fixture.valid_after(5).await;
    assert!(!fixture.alerts());
    assert!(fixture.valid_after(2).await.contains(&1) && fixture.alerts());
    let events = world.events("es");
    for part in
        ["pod web may have started", "Its lease ends at 2026-01-02T12:04:05Z", "auth/token/renew-accessor"]
    {
        assert!(events.contains(part), "{events}");
    }
}

#[tokio::test]
async fn a_lease_that_nothing_replaces_alerts_before_its_end_if_a_pod_has_it() {
    for has_pod in [true, false] {
        let fixture @ Fixture { world, .. } = &Fixture::new("0s", 9).await;
        if !has_pod {
            world.api.delete_object(PODS, "ns", "web");
        }
        fixture.valid_after(5).await;
        assert!(!fixture.alerts());
        assert_eq!((fixture.valid_after(2).await, fixture.alerts()), (vec![1], has_pod));
        assert_eq!(world.events("es").contains("no refresh will replace it"), has_pod);
    }
}

#[tokio::test]
async fn a_short_lease_alerts_as_soon_as_it_is_replaced() {
    let mut world = World::new();
    Tokens::install(&mut world).0.lock().lease = Some((seconds(300), seconds(300)));
    world.api.put(ES, "ns", "es", generated("Token", "t", "1h"));
    let metrics = Arc::<Registry>::default();
    let _operator = world.start("operator", |config| config.metrics = metrics.clone()).await;
    start_pod(&world, ("ns", "web"), "es", Usage::Variable);
    world.pass(seconds(230)).await;
    assert!(metrics.render().contains("coffer_credential_held{"));
}

#[tokio::test]
async fn the_alert_for_failed_renewals_ends_with_them() {
    let fixture @ Fixture { world, tokens, .. } = &Fixture::new("2h", 1000).await;
    fixture.valid_after(3).await;
    for cannot_renew in [true, false] {
        tokens.0.lock().cannot_renew = cannot_renew;
        world.pass(seconds(HOUR / 2)).await;
        assert_eq!(fixture.alerts(), cannot_renew);
    }
    assert!(fixture.valid_after(2).await.contains(&1));
}

#[tokio::test]
async fn a_lease_is_renewed_for_a_container_that_starts_before_its_file_is_updated() {
    let fixture @ Fixture { world, .. } = &Fixture::new("12h", 1000).await;
    world.api.delete_object(PODS, "ns", "web");
    start_pod(world, ("ns", "slow"), "es", Usage::File);
    let waiting = json!([{"name": "app", "state": {"waiting": {}}}]);
    world.api.edit(PODS, "ns", "slow", |pod| pod["status"]["containerStatuses"] = waiting);
    world.pass(seconds(HOUR)).await;

    world.api.edit(ES, "ns", "es", |it| it["metadata"]["annotations"]["force-sync"] = "1".into());
    world.pass(seconds(60)).await;
    start_container(world, ("ns", "slow"));
    assert_eq!(fixture.valid_after(3).await, [1, 2]);
}

#[tokio::test]
async fn the_lease_of_a_deleted_external_secret_expires_after_its_pod() {
    let fixture @ Fixture { world, tokens, .. } = &Fixture::new("12h", 1000).await;
    world.api.delete_object(ES, "ns", "es");
    assert_eq!((fixture.valid_after(3).await, fixture.alerts()), (vec![1], false));

    world.api.delete_object(PODS, "ns", "web");
    assert!(fixture.valid_after(2).await.is_empty());
    assert_eq!((tokens.live(), world.api.all(STATES)), (vec![1], vec![]));
}

#[tokio::test]
async fn a_lease_of_0_2_0_is_adopted_without_a_write_to_its_secret() {
    let Fixture { world, tokens, operator, .. } = Fixture::new("12h", 1000).await;
    operator.end().await;

    // That release kept the lease in the target's annotation, and created no GeneratorState.
    let name = world.api.all(STATES)[0]["metadata"]["name"].as_str().unwrap().to_owned();
    world.api.edit(STATES, "ns", &name, |it| it["metadata"]["finalizers"] = json!([]));
    world.api.delete_object(STATES, "ns", &name);
    let owner = world.api.get(ES, "ns", "es").unwrap()["metadata"]["uid"].clone();
    world.api.edit(SECRETS, "ns", "es", |secret| {
        let text =
            &mut secret["metadata"]["annotations"][coffer_model::annotations::credentials::annotation("es")];
        let mut record: Json = text.as_str().unwrap().parse().unwrap();
        let entry = &mut record["entries"]["0"];
        (entry["lease"], entry["owner"]) = (json!(1), owner);
        entry["term"]["limit"] = entry["term"]["expires"].clone();
        *text = record.to_string().into();
    });
    let before = world.api.get(SECRETS, "ns", "es");

    let operator = world.start("operator", |_| {}).await;
    world.pass(seconds(5 * HOUR)).await;
    assert_eq!(tokens.valid(world.clock.monotonic()), [1]);
    assert_eq!(world.api.get(SECRETS, "ns", "es"), before);
    operator.end().await;
}
