//! Without any annotation, a replaced credential also stays valid for its copies and for their processes.

use std::sync::Arc;

use coffer_sim::api::Server;
use serde_json::{Value as Json, json};

use crate::generators::{STATES, Tokens};
use crate::processes::{PODS, Usage, start_container, start_pod};
use crate::world::{ES, Operator, SECRETS, World, encode, generated, seconds};

/// The namespace of the mirrors.
pub(crate) const MIRRORS: &str = "reports";
const REFLECTOR: &str = "reflector.v1.k8s.emberstack.com";
const HOUR: u64 = 3600;
/// The longest time from the end of the last holder to the revocation, apart from the grace period.
const LAG: u64 = 900;

/// Lets the target of `object` be mirrored.
pub(crate) fn mirrored(mut object: Json) -> Json {
    let annotations = json!({format!("{REFLECTOR}/reflection-allowed"): "true"});
    object["spec"]["target"]["template"] =
        json!({"mergePolicy": "Merge", "metadata": {"annotations": annotations}});
    object
}

/// Does once what reflector does for an automatic mirror of the Secret `name`.
pub(crate) fn reflect(api: &Server, name: &str) {
    let Some(source) = api.get(SECRETS, "ns", name) else { return api.delete_object(SECRETS, MIRRORS, name) };
    let metadata = json!({"annotations": {format!("{REFLECTOR}/reflects"): format!("ns/{name}")}});
    if api.get(SECRETS, MIRRORS, name).is_none_or(|it| it["data"] != source["data"]) {
        api.put(SECRETS, MIRRORS, name, json!({"metadata": metadata, "data": source["data"]}));
    }
}

fn put_copy(world: &World, name: &str, value: &str) {
    world.api.put(SECRETS, "ns", name, json!({"data": {"token": encode(value)}}));
}

/// Starts the pod `name`, whose only container has these fields.
pub(crate) fn start_pod_with(world: &World, name: &str, mut container: Json) {
    container["name"] = "app".into();
    world.api.put(PODS, "ns", name, json!({"spec": {"nodeName": "node", "containers": [container]}}));
    start_container(world, ("ns", name));
}

struct Fixture {
    world: World,
    tokens: Arc<Tokens>,
    operator: Operator,
}

impl Fixture {
    /// Starts an operator for `object`, and lets ten minutes pass with its first token.
    async fn new(object: Json) -> Self {
        let mut world = World::new();
        world.api.track_times();
        let tokens = Tokens::install(&mut world);
        tokens.0.lock().has_long_values = true;
        world.api.put(ES, "ns", "es", object);
        let operator = world.start("operator", |_| {}).await;
        world.pass(seconds(600)).await;
        Self { world, tokens, operator }
    }

    fn token(&self) -> String {
        self.world.secret("es").unwrap().remove("token").unwrap()
    }

    /// Lets `hours` pass with a working reflector.
    async fn pass_reflecting(&self, hours: u64) {
        for _ in 0..hours * HOUR / 20 {
            self.world.pass(seconds(20)).await;
            reflect(&self.world.api, "es");
        }
    }
}

fn hourly() -> Json {
    generated("Token", "t", "1h")
}

#[tokio::test]
async fn a_copy_holds_a_token_and_then_the_pod_that_has_started_with_it() {
    let fixture @ Fixture { world, tokens, .. } = &Fixture::new(hourly()).await;
    put_copy(world, "backup", &fixture.token());
    world.pass(seconds(3 * HOUR)).await;
    assert_eq!(tokens.live(), [1, 3, 4]);
    assert!(world.events("es").contains("Secret/backup has a copy of the credential. Update or delete"));

    start_pod(world, ("ns", "web"), "backup", Usage::Variable);
    world.pass(seconds(60)).await;
    world.api.delete_object(SECRETS, "ns", "backup");
    world.pass(seconds(LAG)).await;
    assert_eq!(tokens.live(), [1, 3, 4]);

    world.api.delete_object(PODS, "ns", "web");
    world.pass(seconds(LAG)).await;
    assert_eq!(tokens.live(), [3, 4]);
}

#[tokio::test]
async fn the_pod_of_a_mirror_holds_only_its_own_token() {
    let fixture @ Fixture { world, tokens, .. } = &Fixture::new(mirrored(hourly())).await;
    fixture.pass_reflecting(1).await;
    start_pod(world, (MIRRORS, "web"), "es", Usage::Variable);
    fixture.pass_reflecting(4).await;
    assert_eq!(tokens.live(), [2, 5, 6]);
    assert!(!world.events("es").contains(MIRRORS));
}

#[tokio::test]
async fn a_mirror_that_lags_holds_a_token_only_if_its_source_allows_it() {
    for (object, expected) in [(mirrored(hourly()), vec![1, 3, 4]), (hourly(), vec![3, 4])] {
        let Fixture { world, tokens, operator } = Fixture::new(object).await;
        reflect(&world.api, "es");
        world.pass(seconds(3 * HOUR)).await;
        assert_eq!(tokens.live(), expected);
        operator.end().await;
    }
}

#[tokio::test]
async fn the_pod_of_a_mirror_keeps_its_token_when_the_mirror_goes_with_its_source() {
    let Fixture { world, tokens, operator } = Fixture::new(mirrored(hourly())).await;
    reflect(&world.api, "es");
    start_pod(&world, (MIRRORS, "web"), "es", Usage::Variable);
    world.pass(seconds(60)).await;

    world.api.delete_object(ES, "ns", "es");
    world.settle().await;
    world.api.delete_object(SECRETS, MIRRORS, "es");
    world.pass_collecting(seconds(HOUR)).await;
    assert_eq!(tokens.live(), [1]);

    world.api.delete_object(PODS, MIRRORS, "web");
    world.pass(seconds(LAG)).await;
    assert!(tokens.live().is_empty());
    operator.end().await;
}

#[tokio::test]
async fn the_pod_of_a_mirror_keeps_its_token_when_the_namespace_of_its_source_is_deleted() {
    let Fixture { world, tokens, operator } = Fixture::new(mirrored(hourly())).await;
    reflect(&world.api, "es");
    start_pod(&world, (MIRRORS, "web"), "es", Usage::Variable);
    world.pass(seconds(5)).await;

    world.api.delete_namespace("ns");
    world.api.delete_object(SECRETS, MIRRORS, "es");
    world.pass_collecting(seconds(HOUR)).await;
    assert_eq!(tokens.live(), [1]);
    operator.end().await;
}

#[tokio::test]
async fn no_value_is_compared_with_one_of_another_namespace() {
    let fixture @ Fixture { world, tokens, .. } = &Fixture::new(mirrored(hourly())).await;
    world.api.put(SECRETS, MIRRORS, "guess", json!({"data": {"token": encode(&fixture.token())}}));
    world.api.take_requests();
    world.pass(seconds(2 * HOUR)).await;
    assert_eq!((tokens.live(), world.api.requests(MIRRORS)), (vec![2, 3], vec![]));
}

#[tokio::test]
async fn a_token_stays_valid_while_its_copies_cannot_be_searched() {
    let Fixture { world, tokens, operator } = Fixture::new(hourly()).await;
    world.api.forbid("cronjobs");
    world.pass(seconds(2 * HOUR)).await;
    assert_eq!(tokens.live(), [1, 2, 3]);
    assert!(world.events("es").contains("the cronjobs of a namespace cannot be listed"));
    operator.end().await;
}

#[tokio::test]
async fn the_present_token_of_0_2_0_gets_saved_values_and_a_replaced_one_is_judged_by_time() {
    let Fixture { world, tokens, operator } = Fixture::new(hourly()).await;
    world.pass(seconds(HOUR)).await;
    operator.end().await;
    for state in world.api.all(STATES) {
        let name = format!("{}.credential", state["metadata"]["name"].as_str().unwrap());
        world.api.edit(SECRETS, "ns", &name, |it| it["metadata"]["finalizers"] = json!([]));
        world.api.delete_object(SECRETS, "ns", &name);
    }

    put_copy(&world, "backup", &world.secret("es").unwrap()["token"]);
    let operator = world.start("operator", |_| {}).await;
    world.pass(seconds(3 * HOUR)).await;
    assert_eq!(tokens.live(), [2, 4, 5]);
    operator.end().await;
}

/// The bytes that the operator reads in `hours` for `count` hourly tokens, each with a pod that never restarts.
async fn bytes_read(count: u64, hours: u64) -> usize {
    let Fixture { world, tokens, operator } = Fixture::new(hourly()).await;
    world.api.delete_object(ES, "ns", "es");
    for name in (0..count).map(|it| format!("es-{it}")) {
        world.api.put(ES, "ns", &name, hourly());
        world.pass_collecting(seconds(HOUR / count)).await;
        start_pod(&world, ("ns", &name), &name, Usage::Variable);
    }

    let mut bytes = 0;
    for _ in 0..hours {
        let issued = tokens.0.lock().issued;
        world.api.take_requests();
        world.pass(seconds(HOUR)).await;
        bytes += world.api.take_requests().iter().map(|it| it.response_bytes).sum::<usize>();
        assert!(issued + count <= tokens.0.lock().issued, "a refresh was withheld");
    }
    // Each has its pod's token, the last two, and briefly one in its grace period.
    assert!((3 * count..=3 * count + count / 4 + 1).contains(&(tokens.live().len() as u64)));
    operator.end().await;
    bytes
}

mod slow {
    #[tokio::test]
    async fn ten_times_the_held_tokens_read_at_most_fifteen_times_the_bytes() {
        let [few, many] = [super::bytes_read(8, 3).await, super::bytes_read(80, 3).await];
        assert!(many <= 15 * few, "{few} and {many}");
    }
}

/// CI has the same test with fewer tokens and hours.
mod long {
    #[tokio::test]
    async fn a_day_of_500_held_tokens_reads_at_most_fifteen_times_the_bytes_of_50() {
        let [few, many] = [super::bytes_read(50, 24).await, super::bytes_read(500, 24).await];
        assert!(many <= 15 * few, "{few} and {many}");
    }
}

#[tokio::test]
async fn a_pod_that_reads_only_an_unchanged_key_holds_no_token() {
    let mut world = World::new();
    world.api.track_times();
    let tokens = Tokens::install(&mut world);
    let mut object = hourly();
    object["spec"]["target"]["template"] =
        json!({"mergePolicy": "Merge", "data": {"host": "db.example.com"}});
    world.api.put(ES, "ns", "es", object);
    let _operator = world.start("operator", |config| config.record_key_changes = true).await;

    for key in ["host", "token"] {
        world.pass(seconds(600)).await;
        let variable = json!({"name": "VALUE", "valueFrom": {"secretKeyRef": {"name": "es", "key": key}}});
        start_pod_with(&world, key, json!({"env": [variable]}));
        world.pass(seconds(HOUR - 600)).await;
    }
    world.pass(seconds(2 * HOUR + LAG)).await;
    assert_eq!(tokens.live(), [2, 4, 5]);
}

#[tokio::test]
async fn a_pod_that_reads_only_an_unchanged_key_of_a_mirror_holds_no_token() {
    let mut world = World::new();
    world.api.track_times();
    let tokens = Tokens::install(&mut world);
    let mut object = mirrored(hourly());
    object["spec"]["target"]["template"]["data"] = json!({"host": "db.example.com"});
    world.api.put(ES, "ns", "es", object);
    let operator = world.start("operator", |config| config.record_key_changes = true).await;
    let fixture @ Fixture { world, tokens, .. } = &Fixture { world, tokens, operator };

    fixture.pass_reflecting(1).await;
    let variable = json!({"name": "HOST", "valueFrom": {"secretKeyRef": {"name": "es", "key": "host"}}});
    let spec = json!({"nodeName": "node", "containers": [{"name": "app", "env": [variable]}]});
    world.api.put(PODS, MIRRORS, "web", json!({"spec": spec}));
    start_container(world, (MIRRORS, "web"));
    fixture.pass_reflecting(4).await;
    assert!(tokens.live().iter().all(|it| 3 < *it), "{:?}", tokens.live());
}

#[tokio::test]
async fn a_workload_that_rereads_its_files_holds_no_token() {
    for (annotations, expected) in
        [(json!({}), &[1, 3, 4][..]), (json!({"coffer.dev/files-reread": "true"}), &[3, 4])]
    {
        let Fixture { world, tokens, .. } = &Fixture::new(hourly()).await;
        world.api.put("statefulsets", "ns", "web", json!({"metadata": {"annotations": annotations}}));
        start_pod(world, ("ns", "web-0"), "es", Usage::File);
        let uid = world.api.get("statefulsets", "ns", "web").unwrap()["metadata"]["uid"].clone();
        let owner = json!({"apiVersion": "apps/v1", "kind": "StatefulSet", "name": "web", "uid": uid, "controller": true});
        world.api.edit(PODS, "ns", "web-0", |pod| pod["metadata"]["ownerReferences"] = json!([owner]));
        world.pass(seconds(3 * HOUR)).await;
        assert_eq!(tokens.live(), expected);
    }
}
