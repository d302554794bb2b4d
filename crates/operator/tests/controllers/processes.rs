//! Without any annotation, a replaced credential stays valid while a process that has started with it runs.

use std::sync::Arc;

use coffer_runtime::metrics::Registry;
use coffer_types::time::{Clock as _, rfc3339};
use serde_json::{Value as Json, json};

use crate::generators::{STATES, Tokens};
use crate::world::{ES, Operator, SECRETS, World, contents, generated, ready, seconds, with};

pub(crate) const PODS: &str = "pods";
const HOUR: u64 = 3600;

/// How a pod gets the Secret.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) enum Usage {
    Variable,
    File,
    SubPath,
    Projected,
    PullCredential,
}

/// Creates the pod `name` in `namespace`, whose container starts now with `secret`.
pub(crate) fn start_pod(world: &World, (namespace, name): (&str, &str), secret: &str, usage: Usage) {
    let mut spec = json!({"nodeName": "node", "containers": [{"name": "app"}]});
    match usage {
        Usage::Variable => spec["containers"][0]["envFrom"] = json!([{"secretRef": {"name": secret}}]),
        Usage::File | Usage::SubPath | Usage::Projected => {
            let mut mount = json!({"name": "files", "mountPath": "/files"});
            let mut volume = json!({"name": "files", "secret": {"secretName": secret}});
            match usage {
                Usage::SubPath => mount["subPath"] = "token".into(),
                Usage::Projected => {
                    volume =
                        json!({"name": "files", "projected": {"sources": [{"secret": {"name": secret}}]}})
                }
                _ => {}
            }
            spec["containers"][0]["volumeMounts"] = json!([mount]);
            spec["volumes"] = json!([volume]);
        }
        Usage::PullCredential => spec["imagePullSecrets"] = json!([{"name": secret}]),
    }
    world.api.put(PODS, namespace, name, json!({"spec": spec}));
    start_container(world, (namespace, name));
}

/// Starts the container of an existing pod again.
pub(crate) fn start_container(world: &World, (namespace, name): (&str, &str)) {
    let state = json!({"running": {"startedAt": rfc3339(world.clock.now())}});
    world.api.edit(PODS, namespace, name, |pod| {
        pod["status"] = json!({"phase": "Running", "containerStatuses": [{"name": "app", "state": state}]});
    });
}

struct Fixture {
    world: World,
    tokens: Arc<Tokens>,
    metrics: Arc<Registry>,
    operator: Operator,
}

/// Starts an operator for `object`, and lets ten minutes pass with its first token.
async fn fixture(object: Json) -> Fixture {
    let mut world = World::new();
    let tokens = Tokens::install(&mut world);
    world.api.put(ES, "ns", "es", object);
    let metrics = Arc::<Registry>::default();
    let operator = world.start("operator", |config| config.metrics = metrics.clone()).await;
    world.pass(seconds(600)).await;
    Fixture { world, tokens, metrics, operator }
}

fn hourly() -> Json {
    generated("Token", "t", "1h")
}

#[tokio::test]
async fn a_token_stays_valid_until_the_pod_that_started_with_it_is_gone() {
    for usage in [Usage::Variable, Usage::File] {
        let Fixture { world, tokens, metrics, operator } = fixture(hourly()).await;
        start_pod(&world, ("ns", "web"), "es", usage);
        world.pass(seconds(5 * HOUR)).await;
        assert_eq!(tokens.live(), [1, 5, 6], "{usage:?}");

        let events = world.events("es");
        for part in
            ["pod web may have started with", "Restart it", "coffer.dev/retire", "garbageCollectionDeadline"]
        {
            assert!(events.contains(part), "{events}");
        }
        assert_eq!(metrics.render().matches("coffer_credential_held{").count(), 1);
        assert_eq!(ready(&world.api.get(ES, "ns", "es").unwrap()), "True SecretSynced");

        // No delivery is needed for its end.
        world.api.delete_object(PODS, "ns", "web");
        world.pass(seconds(301)).await;
        assert_eq!(tokens.live(), [5, 6], "{usage:?}");
        assert!(!metrics.render().contains("coffer_credential_held{"));
        operator.end().await;
    }
}

#[tokio::test]
async fn only_a_running_process_that_reads_once_holds_a_token() {
    let mut rereading = hourly();
    rereading["metadata"]["annotations"]["coffer.dev/files-reread"] = "true".into();
    for (object, usage, phase) in [
        (hourly(), Usage::PullCredential, "Running"),
        (hourly(), Usage::Variable, "Succeeded"),
        (rereading, Usage::File, "Running"),
    ] {
        let Fixture { world, tokens, operator, .. } = fixture(object).await;
        start_pod(&world, ("ns", "web"), "es", usage);
        world.api.edit(PODS, "ns", "web", |pod| pod["status"]["phase"] = phase.into());
        world.pass(seconds(2 * HOUR)).await;
        assert_eq!(tokens.live(), [2, 3], "{usage:?} {phase}");
        operator.end().await;
    }
}

#[tokio::test]
async fn a_restarted_container_holds_only_the_token_of_its_new_start() {
    let Fixture { world, tokens, operator, .. } = fixture(hourly()).await;
    start_pod(&world, ("ns", "web"), "es", Usage::Variable);
    world.pass(seconds(3 * HOUR)).await;
    start_container(&world, ("ns", "web"));
    world.pass(seconds(3 * HOUR)).await;
    assert_eq!(tokens.live(), [4, 6, 7]);
    operator.end().await;
}

#[tokio::test]
async fn a_pod_that_a_restarter_creates_right_after_a_refresh_holds_only_the_new_token() {
    for usage in [Usage::Variable, Usage::File] {
        let Fixture { world, tokens, operator, .. } =
            fixture(with(hourly(), "refreshPolicy", json!("OnChange"))).await;
        for request in ["1", "2", "3"] {
            world.api.edit(ES, "ns", "es", |it| it["metadata"]["annotations"]["force-sync"] = request.into());
            world.settle().await;
            if request == "1" {
                start_pod(&world, ("ns", "web"), "es", usage);
                world.api.edit(PODS, "ns", "web", |pod| {
                    pod["metadata"]["annotations"] =
                        json!({"reloader.stakater.com/last-reloaded-from": "{}"});
                });
                world.pass(seconds(1)).await;
                start_container(&world, ("ns", "web"));
            }
            world.pass(seconds(HOUR)).await;
        }
        assert_eq!(tokens.live(), [2, 3, 4], "{usage:?}");
        operator.end().await;
    }
}

#[tokio::test]
async fn a_deleted_external_secret_leaves_its_pods_their_tokens() {
    let Fixture { world, tokens, operator, .. } = fixture(hourly()).await;
    start_pod(&world, ("ns", "old"), "es", Usage::Variable);
    world.pass(seconds(3 * HOUR)).await;
    start_pod(&world, ("ns", "new"), "es", Usage::Variable);

    world.api.delete_object(ES, "ns", "es");
    world.pass_collecting(seconds(HOUR)).await;
    assert_eq!((contents(world.secret("es")).as_str(), tokens.live()), ("-", vec![1, 4]));

    for (pod, left) in [("new", vec![1]), ("old", vec![])] {
        world.api.delete_object(PODS, "ns", pod);
        world.pass(seconds(301)).await;
        assert_eq!(tokens.live(), left);
    }
    operator.end().await;
}

#[tokio::test]
async fn a_token_stays_valid_while_the_pods_cannot_be_listed() {
    let Fixture { world, tokens, operator, .. } = fixture(hourly()).await;
    world.api.forbid(PODS);
    world.pass(seconds(3 * HOUR)).await;
    assert_eq!(tokens.live(), [1, 2, 3, 4]);
    assert!(world.events("es").contains("cannot be listed. Let the operator list them"));
    operator.end().await;
}

#[tokio::test]
async fn a_deadline_overrides_a_pod() {
    let Fixture { world, tokens, operator, .. } = fixture(hourly()).await;
    start_pod(&world, ("ns", "web"), "es", Usage::Variable);
    world.pass(seconds(2 * HOUR)).await;

    let held = world.api.all(STATES).into_iter().find(|it| it["spec"]["state"] == 1).unwrap();
    world.api.edit(STATES, "ns", held["metadata"]["name"].as_str().unwrap(), |state| {
        state["spec"]["garbageCollectionDeadline"] = "2000-01-01T00:00:00Z".into();
    });
    world.pass(seconds(1)).await;
    assert_eq!(tokens.live(), [2, 3]);
    operator.end().await;
}

#[tokio::test]
async fn a_token_of_0_1_2_without_a_time_of_replacement_stays_with_its_pod() {
    let Fixture { world, tokens, operator, .. } = fixture(hourly()).await;
    start_pod(&world, ("ns", "web"), "es", Usage::Variable);
    world.pass(seconds(HOUR)).await;
    operator.end().await;

    for state in world.api.all(STATES) {
        world.api.edit(STATES, "ns", state["metadata"]["name"].as_str().unwrap(), |state| {
            state["metadata"]["annotations"].as_object_mut().unwrap().remove("coffer.dev/replacement");
        });
    }
    let operator = world.start("operator", |_| {}).await;
    world.pass(seconds(3 * HOUR)).await;
    assert_eq!(tokens.live(), [1, 4, 5]);
    operator.end().await;
}

#[tokio::test]
async fn an_emergency_revokes_where_the_operator_does_not_rotate() {
    let Fixture { world, tokens, operator, .. } =
        fixture(with(hourly(), "refreshInterval", json!("24h"))).await;
    start_pod(&world, ("ns", "web"), "es", Usage::Variable);
    world.pass(seconds(60)).await;
    let leaked = world.api.all(STATES)[0]["metadata"]["name"].clone();
    world.api.edit(ES, "ns", "es", |it| it["metadata"]["annotations"]["coffer.dev/rotate"] = leaked);
    world.pass(seconds(10)).await;
    assert_eq!((contents(world.secret("es")).as_str(), tokens.live()), ("token=2", vec![2]));

    let record = world.api.get(SECRETS, "ns", "es.previous").unwrap()["metadata"].to_string();
    assert!(record.contains("Restart the workloads with coffer restart"), "{record}");

    // Afterwards, the ExternalSecret is as it was.
    world.api.edit(ES, "ns", "es", |it| {
        let annotations = it["metadata"]["annotations"].as_object_mut().unwrap();
        assert!(
            annotations.remove("coffer.dev/revoke").is_some()
                && !annotations.contains_key("coffer.dev/retire")
        );
    });
    world.pass(seconds(49 * HOUR)).await;
    assert_eq!((world.secret("es.previous"), tokens.live()), (None, vec![3, 4]));
    operator.end().await;
}

mod slow {
    use super::*;

    #[tokio::test]
    async fn three_pods_that_never_restart_cost_three_tokens_in_a_week() {
        let Fixture { world, tokens, operator, .. } = fixture(hourly()).await;
        let mut most_secrets = 0;
        for hour in 0..7 * 24 {
            if let Some(index) = [0, 5, 30].iter().position(|it| *it == hour) {
                start_pod(&world, ("ns", &format!("web-{index}")), "es", Usage::Variable);
            }
            let newest = tokens.0.lock().issued;
            world.pass(seconds(HOUR)).await;
            assert!(newest < tokens.0.lock().issued, "a refresh was withheld in hour {hour}");

            // The grace period of a token that has just been released does not count.
            let is_ordered = |state: &&Json| state["spec"]["garbageCollectionDeadline"].is_string();
            let ordered = world.api.all(STATES).iter().filter(is_ordered).count();
            assert!(tokens.live().len() - ordered <= 5, "hour {hour}: {:?}", tokens.live());
            most_secrets = most_secrets.max(world.api.count(SECRETS, "ns"));
        }
        assert_eq!((tokens.live()[0], most_secrets), (1, 7), "the target, its record and five saved tokens");
        operator.end().await;
    }
}
