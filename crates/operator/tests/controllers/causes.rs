//! A failed sync has its cause in the Ready condition, after ESO's text.

use serde_json::{Value as Json, json};

use crate::world::{ES, STORES, World, external_secret, ready, seconds, with};

const VALUE: &str = "marked0value";
const NO_DATA: &str = "could not get secret data from provider";

fn world() -> World {
    let world = World::new();
    let content = json!({"password": VALUE}).to_string();
    let provider = json!({"spec": {"provider": {"fake": {"data": [{"key": "db", "value": content}]}}}});
    world.api.put(STORES, "ns", "store", provider.clone());
    world.api.put("clustersecretstores", "", "shared", provider);
    world
}

fn message(world: &World, plural: &str, name: &str) -> String {
    let object = world.api.get(plural, "ns", name).unwrap();
    object["status"]["conditions"][0]["message"].as_str().unwrap().to_owned()
}

fn reading(entries: &[&str]) -> Json {
    external_secret("store", "1h", entries)
}

#[tokio::test]
async fn ready_names_the_entry_and_the_cause_of_a_common_mistake() {
    let extract = json!([{"extract": {"key": "bd"}}]);
    let template = json!({"template": {"data": {"url": "{{ .pasword }}"}}});
    let cases = [
        ("key", reading(&["a=db", "b=bd"]), NO_DATA, r#"spec.data[1]: the store has no key "bd""#),
        ("version", reading(&["a=db@7"]), NO_DATA, r#"the store has no key "db" in version "7""#),
        (
            "property",
            reading(&["a=db#pasword"]),
            NO_DATA,
            r#"key "db" exists, but has no property "pasword""#,
        ),
        (
            "extract",
            with(reading(&[]), "dataFrom", extract),
            NO_DATA,
            r#"spec.dataFrom[0]: the store has no key "bd""#,
        ),
        (
            "several",
            reading(&["a=bd", "b=db#pasword"]),
            NO_DATA,
            "not found: spec.data[0] (key: bd), spec.data[1] (key: db, property: pasword)",
        ),
        ("store", external_secret("stroe", "1h", &["a=db"]), NO_DATA, r#""stroe" not found"#),
        ("kind", external_secret("shared", "1h", &["a=db"]), NO_DATA, "set kind: ClusterSecretStore"),
        ("template", with(reading(&["a=db"]), "target", template), "could not update secret", "pasword"),
    ];
    let world = world();
    for (name, object, ..) in &cases {
        world.api.put(ES, "ns", name, object.clone());
    }

    let _operator = world.start("operator", |config| config.providers = coffer_providers::all()).await;
    world.pass(seconds(2)).await;

    for (name, _, upstream, cause) in cases {
        assert_eq!(ready(&world.api.get(ES, "ns", name).unwrap()), "False SecretSyncedError", "{name}");
        let message = message(&world, ES, name);
        assert!(
            message.starts_with(&format!("{upstream}: ")) && message.contains(cause),
            "{name}: {message}"
        );
        assert!(!message.contains(VALUE), "{name}");
    }
    let event = r#"spec.dataFrom[0].extract, err: Secret does not exist: the store has no key "bd""#;
    assert!(world.events("extract").contains(event), "{}", world.events("extract"));
}

#[tokio::test]
async fn a_cause_is_bounded() {
    let world = world();
    let entries = Vec::from_iter((0..30).map(|index| format!("a{index}=missing{index}")));
    world.api.put(ES, "ns", "many", reading(&Vec::from_iter(entries.iter().map(String::as_str))));
    world.api.put(ES, "ns", "long", reading(&[&format!("a={}", "é".repeat(5000))]));

    let _operator = world.start("operator", |config| config.providers = coffer_providers::all()).await;
    world.pass(seconds(2)).await;

    assert!(message(&world, ES, "many").ends_with("spec.data[9] (key: missing9) and 20 more"));
    let long = message(&world, ES, "long");
    assert!(long.ends_with("é…") && long.chars().count() < 1100, "{long}");
}

#[tokio::test]
async fn a_store_that_is_not_ready_says_why() {
    let world = World::new();
    world.store("store", json!({"token": "absent"}));

    let _operator = world.start("operator", |_| {}).await;

    let message = message(&world, STORES, "store");
    assert!(message.starts_with("unable to create client: ") && message.contains("absent"), "{message}");
}
