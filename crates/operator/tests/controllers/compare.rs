//! The comparison of a Secret with its stores.

use coffer_model::secret::Secret;
use coffer_providers::contract::SecretMap;
use coffer_resolver::fetch::EntryPath;
use coffer_resolver::spec::ExternalSecret;
use coffer_resolver::{Config, ErrorKind, compare};
use coffer_runtime::api::Api;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde_json::json;

use crate::world::{ES, SECRETS, World, external_secret, generated, rehearse, remote_key};

#[tokio::test]
async fn an_absent_entry_does_not_hide_the_failure_of_a_later_one() {
    let world = World::new();
    world.store("s", json!({}));
    world.store("locked", json!({"token": "missing"}));
    world.remote.set("present", "v");
    let absent = vec![EntryPath::Data(0)];
    for (policy, store, expected) in [
        ("Retain", "s", Ok((true, absent.clone()))),
        ("Delete", "s", Ok((false, absent))),
        ("Retain", "locked", Err(ErrorKind::Login)),
        ("Delete", "locked", Err(ErrorKind::Login)),
    ] {
        let mut object =
            external_secret("s", "1h", &[remote_key("gone").as_key("a"), remote_key("present").as_key("b")]);
        object["spec"]["target"] = json!({"deletionPolicy": policy});
        object["spec"]["data"][1]["sourceRef"] = json!({"storeRef": {"name": store}});
        world.api.put(ES, "ns", "es", object);

        let owner = ExternalSecret::parse(&world.api.get(ES, "ns", "es").unwrap()).unwrap();
        let operator = world.config("trace");
        let mut config = Config::new(Api::new(operator.client), operator.clock, operator.random);
        config.providers = operator.providers;
        let result = compare::run(config, &owner, (&ObjectMeta::default(), &SecretMap::new())).await;

        let result = result.map(|it| (it.blocked, it.absent_entries)).map_err(|error| error.kind());
        assert_eq!(result, expected, "{policy} {store}");
    }
}

/// Formats the differing and the incomparable keys of the Secret `es`, followed by the verdict and the keys
/// that a plan reports.
async fn compare_and_plan(world: &World) -> String {
    let owner = ExternalSecret::parse(&world.api.get(ES, "ns", "es").unwrap()).unwrap();
    let secret: Secret = serde_json::from_value(world.api.get(SECRETS, "ns", "es").unwrap()).unwrap();
    let operator = world.config("trace");
    let mut config = Config::new(Api::new(operator.client), operator.clock, operator.random);
    config.providers = operator.providers;
    let found = compare::run(config, &owner, (&secret.metadata, &secret.data)).await.unwrap();

    let report = rehearse(world.config("plan")).await.unwrap();
    let entry = &report.items[0];
    format!("{:?} {:?}; {} {:?}", found.differing, found.incomparable, entry.verdict, entry.keys)
}

#[tokio::test]
async fn a_generated_key_is_neither_stale_nor_mistaken_for_a_stored_one() {
    let find = json!({"find": {"path": "pass"}});
    let generator = generated("Password", "p", "1h")["spec"]["dataFrom"][0].clone();
    let renamed = json!({
        "sourceRef": {"generatorRef": {"kind": "Fake", "name": "f"}},
        "rewrite": [{"regexp": {"source": "made", "target": "z"}}],
    });
    for (entries, expected) in [
        (json!([find, generator, {"find": {"path": "k"}}]), r#"{} {"password"}; unchanged []"#),
        (json!([find, renamed]), r#"{"password"} {"z"}; would change ["password"]"#),
    ] {
        let world = crate::target_world::fixture();
        world.remote.set("password", "equal");
        world.api.put("fakes", "ns", "f", json!({"spec": {"data": {"made": "equal"}}}));
        let object = json!({"spec": {"secretStoreRef": {"name": "s"}, "dataFrom": entries}});
        world.api.put(ES, "ns", "es", object);
        world.start("operator", |_| {}).await.end().await;

        world.remote.set("password", "rotated");
        assert_eq!(compare_and_plan(&world).await, expected);
    }
}

#[tokio::test]
async fn a_comparison_and_a_plan_tell_stored_keys_from_generated_ones() {
    let world = World::new();
    world.store("s", json!({}));
    for key in ["password", "pin", "port"] {
        world.remote.set(key, "stored");
    }
    world.api.put("passwords", "ns", "p", json!({"spec": {"length": 24}}));
    let mut object = generated("Password", "p", "1h");
    object["spec"]["secretStoreRef"] = json!({"name": "s"});
    object["spec"]["dataFrom"] = json!([{"find": {"path": "p"}}, object["spec"]["dataFrom"][0]]);
    world.api.put(ES, "ns", "es", object);

    world.start("operator", |_| {}).await.end().await;
    assert_eq!(compare_and_plan(&world).await, "{} {}; unchanged []");

    world.remote.remove("password");
    world.remote.remove("pin");
    assert_eq!(compare_and_plan(&world).await, r#"{"pin"} {}; would change ["pin"]"#);

    // ESO writes no provenance.
    world.api.edit(SECRETS, "ns", "es", |secret| {
        let annotations = secret["metadata"]["annotations"].as_object_mut().unwrap();
        annotations.retain(|name, _| !name.contains("provenance"));
    });
    assert_eq!(compare_and_plan(&world).await, r#"{} {"password", "pin"}; would change ["pin"]"#);
}
