//! Entries that the annotation `coffer.dev/optional` allows to be missing from their store.

use coffer_http::TransportError;
use coffer_model::secret::Secret;
use coffer_operator::validation::check_names;
use coffer_resolver::spec::ExternalSecret;
use coffer_resolver::{Config, compare};
use coffer_runtime::api::Api;
use serde_json::{Value as Json, json};

use crate::service::{Request, Response, Service, answer};
use crate::target_world::{FAILED, SYNCED, apply, config_map, fixture, message, object, rotating, state};
use crate::world::{
    ES, SECRETS, STORES, World, contents, encode, external_secret, remote_key, seconds, with,
};

const POLICIES: [&str; 3] = ["Retain", "Merge", "Delete"];

/// Builds an ExternalSecret that extracts each of the remote `keys`. Later ones override earlier ones.
fn layers(policy: &str, keys: &[&str]) -> Json {
    let entries = Json::from_iter(keys.iter().map(|key| json!({"extract": {"key": key}})));
    with(
        with(external_secret("s", "1m", &[]), "dataFrom", entries),
        "target",
        json!({"deletionPolicy": policy}),
    )
}

/// Marks the entries in the comma-separated `items` as optional.
pub(crate) fn optional(mut object: Json, items: &str) -> Json {
    object["metadata"]["annotations"]["coffer.dev/optional"] = items.into();
    object
}

/// Returns the messages of the warning events with this reason.
fn warnings(world: &World, reason: &str) -> Vec<String> {
    let events =
        world.api.all("events").into_iter().filter(|it| it["reason"] == reason && it["type"] == "Warning");
    events.map(|event| event["message"].as_str().unwrap().to_owned()).collect()
}

#[tokio::test]
async fn a_layer_is_skipped_then_delivered_and_copied_when_it_vanishes() {
    for policy in POLICIES {
        let world = fixture();
        world.remote.set("base", r#"{"host": "base", "user": "app"}"#);
        world.api.put(ES, "ns", "es", optional(layers(policy, &["base", "eu"]), "eu"));

        let operator = world.start("operator", |_| {}).await;
        world.pass(seconds(1800)).await;
        assert_eq!(contents(world.secret("es")), "host=base user=app", "{policy}");
        assert_eq!(message(&world, "es"), "secret synced; absent optional entries: eu");

        // A long absence must not delay the value by a back-off.
        world.remote.set("eu", r#"{"host": "eu", "zone": "a"}"#);
        world.pass(seconds(61)).await;
        assert_eq!(contents(world.secret("es")), "host=eu user=app zone=a", "{policy}");
        assert_eq!((message(&world, "es").as_str(), world.secret("es.replaced")), ("secret synced", None));

        operator.end().await;
        world.remote.remove("eu");
        let _operator = world.start("operator", |_| {}).await;
        world.pass(seconds(61)).await;
        assert_eq!(
            (contents(world.secret("es")).as_str(), state(&world, "es").as_str()),
            ("host=base user=app", SYNCED)
        );

        // The next rotation is an ordinary one.
        world.remote.set("base", r#"{"host": "base", "user": "next"}"#);
        world.pass(seconds(61)).await;
        assert_eq!(contents(world.secret("es")), "host=base user=next", "{policy}");
        assert_eq!(contents(world.secret("es.replaced")), "host=eu user=app zone=a", "{policy}");
        let expected = "the store does not have the optional eu, and a sync drops or replaces host, zone in es. \
            Secret es.replaced has the earlier values";
        assert_eq!(warnings(&world, "OptionalEntryMissing"), [expected]);
    }
}

#[tokio::test]
async fn an_item_covers_its_key_or_one_property_of_it() {
    for (items, entries, expected) in [
        (
            "tls#ca",
            [remote_key("tls").property("crt").as_key("crt"), remote_key("tls").property("ca").as_key("ca")],
            "crt=1",
        ),
        (
            "tls",
            [remote_key("tls").property("crt").as_key("crt"), remote_key("tls").property("ca").as_key("ca")],
            "crt=1",
        ),
        (
            " gone#ca ,\n",
            [remote_key("tls").property("crt").as_key("crt"), remote_key("gone").property("ca").as_key("ca")],
            "crt=1",
        ),
        (
            "tls#ca",
            [remote_key("tls").property("key").as_key("key"), remote_key("tls").property("ca").as_key("ca")],
            "-",
        ),
        ("gone#ca", [remote_key("tls").property("crt").as_key("crt"), remote_key("gone").as_key("all")], "-"),
    ] {
        let world = fixture();
        world.remote.set("tls", r#"{"crt": "1"}"#);
        world.api.put(ES, "ns", "es", optional(external_secret("s", "1h", &entries), items));
        let _operator = world.start("operator", |_| {}).await;
        assert_eq!(contents(world.secret("es")), expected, "{items} {entries:?}");
    }
}

#[tokio::test]
async fn a_target_is_written_although_every_entry_is_absent() {
    for policy in POLICIES {
        let world = fixture();
        let template = json!({"data": {"level": r#"{{ index . "level" | default "info" }}"#}});
        let reading = optional(external_secret("s", "1m", &[remote_key("level")]), "level");
        let target = json!({"deletionPolicy": policy, "template": template});
        world.api.put(ES, "ns", "defaulted", with(reading.clone(), "target", target));
        world.api.put(ES, "ns", "empty", with(reading, "target", json!({"deletionPolicy": policy})));
        let _operator = world.start("operator", |_| {}).await;
        let secrets = || ["defaulted", "empty"].map(|name| contents(world.secret(name)));
        assert_eq!(secrets(), ["level=info", ""], "{policy}");

        world.remote.set("level", "debug");
        world.pass(seconds(61)).await;
        assert_eq!(secrets(), ["level=debug", "level=debug"], "{policy}");

        world.remote.remove("level");
        world.pass(seconds(61)).await;
        assert_eq!(secrets(), ["level=info", ""], "{policy}");
        assert_eq!(contents(world.secret("empty.replaced")), "level=debug", "{policy}");
    }
}

#[tokio::test]
async fn a_generic_target_records_its_absent_entries() {
    let mut world = fixture();
    world.remote.set("base", r#"{"host": "first"}"#);
    let manifest = with(layers("Retain", &["base", "eu"]), "target", json!({"manifest": config_map()}));
    world.api.put(ES, "ns", "es", optional(manifest, "eu"));

    world.options.generic_targets = true;
    let _operator = world.start("operator", |_| {}).await;

    world.remote.set("base", r#"{"host": "second"}"#);
    world.pass(seconds(61)).await;
    assert_eq!(world.api.get("configmaps", "ns", "es").unwrap()["data"], json!({"host": "second"}));
    assert_eq!(warnings(&world, "OptionalEntryMissing"), [""; 0]);
}

/// Returns the handler of a Vault that has the secret `base`, and responds to a read of `eu` with `other`.
fn vault(other: impl Fn() -> Response + Send) -> impl Fn(&Request) -> Response + Send {
    move |request| match request.uri().path() {
        "/v1/kv/data/base" => Ok(vault_secret("base")),
        "/v1/kv/data/eu" => other(),
        _ => Ok(answer(200, json!({"data": {"type": "service", "ttl": 0}}))),
    }
}

fn vault_secret(host: &str) -> coffer_http::Answer {
    answer(200, json!({"data": {"data": {"host": host}, "metadata": {"version": 1}}}))
}

#[tokio::test]
async fn only_the_stores_own_not_found_brings_a_default() {
    let faults: [fn() -> Response; 5] = [
        || Ok(answer(403, r#"{"errors": ["permission denied"]}"#)),
        || Err(TransportError::timed_out(30)),
        || Ok(answer(404, "<html>nginx</html>")),
        || Ok(answer(404, r#"{"message": "no Route matched with those values"}"#)),
        || Ok(answer(404, "")),
    ];
    for policy in POLICIES {
        let mut world = World::new();
        let service = Service::install(&mut world, vault(|| Ok(vault_secret("eu"))));
        let auth = json!({"tokenSecretRef": {"name": "login", "key": "token"}});
        let provider = json!({"vault": {"server": "https://vault.test", "path": "kv", "auth": auth}});
        world.api.put(SECRETS, "ns", "login", json!({"data": {"token": encode("token")}}));
        world.api.put(STORES, "ns", "s", json!({"spec": {"provider": provider}}));
        world.api.put(ES, "ns", "es", optional(layers(policy, &["base", "eu"]), "eu"));
        let _operator = world.start("operator", |config| config.providers = coffer_providers::all()).await;

        for (index, fault) in faults.into_iter().enumerate() {
            service.respond_with(vault(fault));
            world.pass(seconds(900)).await;
            let found = (contents(world.secret("es")), state(&world, "es"));
            assert_eq!(found, ("host=eu".to_owned(), FAILED.to_owned()), "{policy}, fault {index}");
        }

        service.respond_with(vault(|| Ok(answer(404, r#"{"errors": []}"#))));
        world.pass(seconds(900)).await;
        assert_eq!(contents(world.secret("es")), "host=base", "{policy}: {}", message(&world, "es"));
    }
}

#[tokio::test]
async fn a_typo_in_a_json_value_brings_no_default() {
    let world = World::new();
    let put_value = |value: &str| {
        let provider = json!({"fake": {"data": [{"key": "tls", "value": value}]}});
        world.api.put(STORES, "ns", "s", json!({"spec": {"provider": provider}}));
    };
    put_value(r#"{"a": "x", "ca": "y"}"#);
    world.api.put(
        ES,
        "ns",
        "es",
        optional(external_secret("s", "1m", &[remote_key("tls").property("ca").as_key("ca")]), "tls#ca"),
    );
    let _operator = world.start("operator", |config| config.providers = coffer_providers::all()).await;

    let padded = format!(r#"{{"padding": "{}", "a": "x, "ca": "y"}}"#, "p".repeat(100_000));
    for (value, expected) in
        [(r#"{"a": "x, "ca": "y"}"#, "ca=y"), (&padded, "ca=y"), ("text", "ca=y"), (r#"{"a": "x"}"#, "")]
    {
        put_value(value);
        world.pass(seconds(500)).await;
        assert_eq!(contents(world.secret("es")), expected, "{}", message(&world, "es"));
    }
}

#[tokio::test]
async fn a_provider_that_cannot_tell_says_so_and_removes_nothing() {
    for policy in POLICIES {
        let mut world = World::new();
        let service = Service::install(&mut world, |_| Ok(answer(200, r#"{"host": "eu"}"#)));
        let provider = json!({"webhook": {"url": "https://store.test/{{ .remoteRef.key }}"}});
        world.api.put(STORES, "ns", "s", json!({"spec": {"provider": provider}}));
        world.api.put(ES, "ns", "es", optional(layers(policy, &["eu"]), "eu"));
        let _operator = world.start("operator", |config| config.providers = coffer_providers::all()).await;

        service.respond_with(|_| Ok(answer(404, "")));
        world.pass(seconds(61)).await;
        assert_eq!(
            (contents(world.secret("es")).as_str(), state(&world, "es").as_str()),
            ("host=eu", FAILED)
        );
        let message = message(&world, "es");
        assert!(message.contains("the provider webhook cannot tell that a key is missing"), "{message}");
    }
}

#[tokio::test]
async fn an_entry_that_was_absent_at_the_last_sync_blocks_no_edit() {
    for policy in ["Merge", "Delete"] {
        let world = fixture();
        world.remote.set("base", r#"{"password": "first"}"#);
        world.remote.set("extra", r#"{"old": "x"}"#);
        world.remote.set("empty", "{}");
        world.api.put(ES, "ns", "es", layers(policy, &["base", "extra", "override", "empty"]));
        world.start("operator", |_| {}).await.end().await;
        let _operator = world.start("operator", |_| {}).await;

        apply(&world, "es", &layers(policy, &["base", "override", "empty"])).await;
        world.remote.set("base", r#"{"password": "second"}"#);
        world.pass(seconds(61)).await;
        assert_eq!(contents(world.secret("es")), "password=second", "{policy}: {}", message(&world, "es"));

        // A mistyped entry in the same edit still holds the write.
        world.remote.set("other", r#"{"other": "x"}"#);
        apply(&world, "es", &layers(policy, &["bsae", "other", "override"])).await;
        assert_eq!(
            (contents(world.secret("es")).as_str(), state(&world, "es").as_str()),
            ("password=second", FAILED)
        );
    }
}

#[tokio::test]
async fn the_annotation_replaces_no_generated_value() {
    let world = fixture();
    let mixed = with(
        rotating(json!({})),
        "data",
        external_secret("s", "1h", &[remote_key("k")])["spec"]["data"].clone(),
    );
    world.api.put(ES, "ns", "es", with(mixed, "secretStoreRef", json!({"name": "s"})));
    let _operator = world.start("operator", |_| {}).await;
    let password = world.secret("es").unwrap()["password"].clone();

    world.remote.remove("k");
    world.api.edit(ES, "ns", "es", |es| *es = optional(es.clone(), "k"));
    world.pass(seconds(5)).await;
    assert_eq!(contents(world.secret("es")), format!("password={password}"));
}

#[tokio::test]
async fn an_item_without_an_entry_is_a_warning() {
    let world = fixture();
    world.api.put(
        ES,
        "ns",
        "es",
        optional(external_secret("s", "1h", &[remote_key("k").as_key("name")]), "k, name, k#p"),
    );
    let _operator = world.start("operator", |_| {}).await;

    let mut manifest = object(&world, "es");
    manifest["kind"] = "ExternalSecret".into();
    let expected = [
        "item 2 of the annotation coffer.dev/optional matches no entry; it is a secretKey, so name that entry's \
         remoteRef instead, as KEY or KEY#PROPERTY",
        "item 3 of the annotation coffer.dev/optional matches no entry; name the key of a remoteRef or an extract, \
         or KEY#PROPERTY",
    ];
    assert_eq!(Vec::from_iter(check_names(&manifest).iter().map(ToString::to_string)), expected);
    assert!(expected.iter().all(|warning| world.events("es").contains(warning)));
    assert_eq!(state(&world, "es"), SYNCED);
}

#[tokio::test]
async fn a_comparison_finds_nothing_wrong_with_an_absent_optional_entry() {
    let world = fixture();
    world.api.put(
        ES,
        "ns",
        "es",
        optional(external_secret("s", "1h", &[remote_key("k"), remote_key("ca")]), "ca"),
    );
    world.start("operator", |_| {}).await.end().await;
    let owner = ExternalSecret::parse(&object(&world, "es")).unwrap();
    let secret: Secret = serde_json::from_value(world.api.get(SECRETS, "ns", "es").unwrap()).unwrap();
    let run = async || {
        let operator = world.config("trace");
        let mut config = Config::new(Api::new(operator.client), operator.clock, operator.random);
        config.providers = operator.providers;
        let found = compare::run(config, &owner, (&secret.metadata, &secret.data)).await.unwrap();
        (found.blocked, found.absent_entries.len(), found.differing.len(), found.added)
    };

    assert_eq!(run().await, (false, 0, 0, 0));
    assert!(!compare::lacks_named_key(&owner, &secret.data));

    world.remote.set("ca", "new");
    assert_eq!(run().await, (false, 0, 0, 1));
}
