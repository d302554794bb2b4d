//! The Secrets that the operator keeps for itself, under admission policies and quotas, and after restores.

use std::sync::Arc;

use coffer_operator::OperatorConfig;
use http::Method;
use serde_json::json;

use crate::world::{ES, SECRETS, World, encode, external_secret, generated, rehearse, remote_key, seconds};
use coffer_sim::api::{Fault, Interceptor};

/// Returns the configuration of an operator under a policy that denies each new Secret without the label
/// `team`.
fn under_policy(world: &World) -> OperatorConfig {
    let policy: Interceptor = Arc::new(|method, location, body| {
        let is_denied = method == Method::POST
            && location.plural == SECRETS
            && body["metadata"]["labels"]["team"].is_null();
        if is_denied { Fault::Reject(422) } else { Fault::None }
    });
    OperatorConfig { client: world.api.intercepted_client("operator", policy), ..world.config("operator") }
}

/// Creates a world with the labelled ExternalSecret `app`, which generates a password.
fn with_password() -> World {
    let world = World::new();
    let mut object = generated("Password", "p", "24h");
    object["metadata"]["labels"] = json!({"team": "shop", "grafana_datasource": "1"});
    world.api.put("passwords", "ns", "p", json!({"spec": {}}));
    world.api.put(ES, "ns", "app", object);
    world
}

/// Returns what a plan says would keep the operator from writing its own Secrets.
async fn obstacles(config: OperatorConfig) -> String {
    let report = rehearse(config).await.unwrap();
    report.own_secrets.into_iter().map(|it| it.detail).collect()
}

#[tokio::test]
async fn the_plan_names_the_setting_with_which_a_record_gets_a_required_label() {
    let mut world = with_password();
    assert!(obstacles(under_policy(&world)).await.contains("--internal-secret-labels"));
    world.options.internal_secret_labels = vec!["team".to_owned()];
    assert_eq!(obstacles(under_policy(&world)).await, "");
    assert_eq!(world.api.count(SECRETS, "ns"), 0);

    let _operator = world.start("operator", |config| *config = under_policy(&world)).await;
    let record = world.api.get(SECRETS, "ns", "app.generated").unwrap();
    assert_eq!(record["metadata"]["labels"], json!({"coffer.dev/internal": "generated", "team": "shop"}));
    assert!(world.secret("app").is_some());
}

#[tokio::test]
async fn the_plan_counts_a_target_a_record_and_a_copy_against_the_quota() {
    let world = with_password();
    for (used, ending) in [
        ("1k", Some("Raise it")),
        ("999", Some("Raise it")),
        ("998", Some("--optional-copies")),
        ("997", None),
    ] {
        let quota = json!({"spec": {"hard": {"secrets": "1k"}}, "status": {"used": {"secrets": used}}});
        world.api.put("resourcequotas", "ns", "q", quota);
        let found = obstacles(world.config("plan")).await;
        assert!(ending.map_or(found.is_empty(), |it| found.ends_with(it)), "{used}: {found}");
    }
}

#[tokio::test]
async fn a_plan_that_cannot_try_a_copy_is_no_success() {
    let world = World::new();
    world.store("store", json!({}));
    world.remote.set("key", "stored");
    world.api.put(ES, "ns", "app", external_secret("store", "1h", &[remote_key("key").as_key("a")]));
    let _operator = world.start("operator", |_| {}).await;

    for can_try in [true, false] {
        let fault: Interceptor =
            Arc::new(
                move |method, _, _| {
                    if can_try || method == Method::GET { Fault::None } else { Fault::Reject(500) }
                },
            );
        let config =
            OperatorConfig { client: world.api.intercepted_client("plan", fault), ..world.config("plan") };
        assert_eq!(rehearse(config).await.unwrap().is_unchanged(), can_try);
    }
}

#[tokio::test]
async fn only_the_setting_lets_a_write_go_without_its_copy() {
    for (is_optional, expected) in [(false, "by hand"), (true, "stored")] {
        let mut world = World::new();
        world.options.optional_copies = is_optional;
        world.store("store", json!({}));
        world.remote.set("key", "stored");
        world.api.put(SECRETS, "ns", "app", json!({"data": {"a": encode("by hand")}}));
        world.api.put(ES, "ns", "app", external_secret("store", "1h", &[remote_key("key").as_key("a")]));

        let _operator = world.start("operator", |config| *config = under_policy(&world)).await;
        assert_eq!(world.secret("app").unwrap()["a"], expected);
        assert_eq!(world.events("app").contains("There is no copy"), is_optional);
    }
}

#[tokio::test]
async fn a_restored_record_waits_an_hour_for_its_target() {
    let world = with_password();
    let _operator = world.start("operator", |_| {}).await;
    let backup = world.api.get(SECRETS, "ns", "app.generated").unwrap();
    world.api.delete_object(ES, "ns", "app");
    world.pass_collecting(seconds(1)).await;
    world.api.delete_object(SECRETS, "ns", "app.generated");
    world.settle().await;

    world.api.put(SECRETS, "ns", "app.generated", backup);
    for (wait, expected) in [(3500, false), (700, true)] {
        world.pass(seconds(wait)).await;
        assert_eq!(crate::recreation::has_end(&world, "app.generated"), expected);
    }
}
