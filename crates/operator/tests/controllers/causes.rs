//! A failed sync has its cause in the Ready condition, after ESO's text.

use serde_json::{Value as Json, json};

use crate::world::{DataEntry, ES, STORES, World, external_secret, ready, remote_key, seconds, with};

const VALUE: &str = "marked0value";
const NO_DATA: &str = "could not get secret data from provider";

/// Creates a world with the SecretStore `store` and the ClusterSecretStore `shared`, which both have the key
/// `db`.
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

fn reading(entries: &[DataEntry<'_>]) -> Json {
    external_secret("store", "1h", entries)
}

#[tokio::test]
async fn ready_names_the_entry_and_the_cause_of_a_common_mistake() {
    let extract = json!([{"extract": {"key": "bd"}}]);
    let template = json!({"template": {"data": {"url": "{{ .pasword }}"}}});
    let cases = [
        (
            "key",
            reading(&[remote_key("db").as_key("a"), remote_key("bd").as_key("b")]),
            NO_DATA,
            r#"spec.data[1]: the store has no key "bd""#,
        ),
        (
            "version",
            reading(&[remote_key("db").version("7").as_key("a")]),
            NO_DATA,
            r#"the store has no key "db" in version "7""#,
        ),
        (
            "property",
            reading(&[remote_key("db").property("pasword").as_key("a")]),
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
            reading(&[remote_key("bd").as_key("a"), remote_key("db").property("pasword").as_key("b")]),
            NO_DATA,
            "not found: spec.data[0] (key: bd), spec.data[1] (key: db, property: pasword)",
        ),
        (
            "store",
            external_secret("stroe", "1h", &[remote_key("db").as_key("a")]),
            NO_DATA,
            r#""stroe" not found"#,
        ),
        (
            "kind",
            external_secret("shared", "1h", &[remote_key("db").as_key("a")]),
            NO_DATA,
            "set kind: ClusterSecretStore",
        ),
        (
            "template",
            with(reading(&[remote_key("db").as_key("a")]), "target", template),
            "could not update secret",
            "pasword",
        ),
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
    let names = Vec::from_iter((0..30).map(|index| (format!("missing{index}"), format!("a{index}"))));
    let entries = Vec::from_iter(names.iter().map(|(remote, key)| remote_key(remote).as_key(key)));
    world.api.put(ES, "ns", "many", reading(&entries));
    world.api.put(ES, "ns", "long", reading(&[remote_key(&"é".repeat(5000)).as_key("a")]));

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
