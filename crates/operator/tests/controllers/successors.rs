//! A renamed ExternalSecret hands its Secret over to its successor.

use serde_json::{Value as Json, json};

use crate::generators::Tokens;
use crate::target_world::{
    FAILED, SYNCED, config_map, delete_orphaning, fixture, once, owners, password, reading, rotating, state,
};
use crate::world::{ES, SECRETS, World, contents, external_secret, generated, remote_key, seconds, with};

/// Returns how many ExternalSecrets have recorded their provenance on the Secret `name`.
fn records(world: &World, name: &str) -> usize {
    let secret = world.api.get(SECRETS, "ns", name).unwrap();
    let annotations = secret["metadata"]["annotations"].as_object().unwrap();
    annotations.keys().filter(|key| key.starts_with("coffer.dev/provenance-")).count()
}

#[tokio::test]
async fn a_renamed_external_secret_keeps_its_password() {
    for creation in ["Owner", "Orphan", "CreateOrMerge"] {
        for template in [Json::Null, json!({"data": {"encoded": "{{ b64enc .password }}"}})] {
            let world = fixture();
            let es = password(json!({"name": "db", "creationPolicy": creation, "template": template}));
            world.api.put(ES, "ns", "first", es.clone());
            let operator = world.start("operator", |_| {}).await;
            let before = world.secret("db");

            for (old, new) in [("first", "second"), ("second", "third")] {
                delete_orphaning(&world, old, "db").await;
                world.api.put(ES, "ns", new, es.clone());
                world.pass_collecting(seconds(5)).await;
                assert!(world.secret("db") == before, "{creation} {template} {new}");
                assert_eq!((state(&world, new).as_str(), records(&world, "db")), (SYNCED, 1), "{creation}");
            }
            operator.end().await;
        }
    }
}

#[tokio::test]
async fn a_renamed_external_secret_does_not_keep_a_revocable_token() {
    let mut world = fixture();
    Tokens::install(&mut world);
    let es = with(generated("Token", "t", "1h"), "target", json!({"name": "db", "creationPolicy": "Orphan"}));
    world.api.put(ES, "ns", "old", es.clone());
    let operator = world.start("operator", |_| {}).await;

    delete_orphaning(&world, "old", "db").await;
    world.api.put(ES, "ns", "es", es);
    world.settle().await;
    assert_eq!((contents(world.secret("db")).as_str(), records(&world, "db")), ("token=2", 1));
    operator.end().await;
}

#[tokio::test]
async fn a_pruned_external_secret_leaves_its_password_to_a_waiting_successor() {
    let world = fixture();
    world.api.put(ES, "ns", "old", password(json!({"name": "t"})));
    let operator = world.start("operator", |_| {}).await;
    let before = world.secret("t");

    world.api.put(ES, "ns", "new", password(json!({"name": "t"})));
    world.settle().await;
    operator.end().await;
    world.api.delete_object(ES, "ns", "old");

    // The garbage collector is faster than the successor, whose generator cannot be read yet.
    world.api.install("passwords", false);
    let operator = world.start("operator", |_| {}).await;
    world.pass_collecting(seconds(5)).await;

    world.api.install("passwords", true);
    world.pass(seconds(60)).await;
    assert!(world.secret("t") == before);
    assert_eq!(state(&world, "new"), SYNCED);
    operator.end().await;
}

#[tokio::test]
async fn a_generic_target_of_the_same_name_is_no_successor() {
    let world = fixture();
    world.api.put(ES, "ns", "old", password(json!({"name": "t"})));
    world.api.put(ES, "ns", "generic", password(json!({"name": "t", "manifest": config_map()})));
    let operator = world.start("operator", |_| {}).await;
    assert!(world.secret("t").is_some());

    world.api.delete_object(ES, "ns", "old");
    world.pass_collecting(seconds(5)).await;
    assert!(world.secret("t").is_none());
    operator.end().await;
}

fn uid(world: &World, name: &str) -> Option<Json> {
    world.api.get(SECRETS, "ns", name).map(|secret| secret["metadata"]["uid"].clone())
}

/// Creates `new` as the ExternalSecret `es` while `old` still exists, and then deletes `old`.
pub(crate) async fn replace_old(world: &World, new: Json) {
    world.api.put(ES, "ns", "es", new);
    world.settle().await;
    world.api.delete_object(ES, "ns", "old");
    world.pass_collecting(seconds(5)).await;
}

#[tokio::test]
async fn a_pruned_external_secret_hands_its_secret_over() {
    let target = json!({"name": "t", "deletionPolicy": "Delete"});
    let other =
        with(external_secret("s", "1h", &[remote_key("k").as_key("other")]), "target", target.clone());
    for (old, new, expected) in [
        (rotating(target.clone()), rotating(target.clone()), None),
        (rotating(target.clone()), password(target.clone()), None),
        (reading(target.clone()), reading(target.clone()), None),
        (reading(target.clone()), once(other.clone()), Some("other=v")),
        (rotating(target.clone()), other.clone(), Some("other=v")),
        (reading(target.clone()), reading(json!({"name": "t", "creationPolicy": "Merge"})), None),
    ] {
        let world = fixture();
        world.api.put(ES, "ns", "old", old);
        let operator = world.start("operator", |_| {}).await;
        let identity = uid(&world, "t");
        let before = contents(world.secret("t"));

        replace_old(&world, new.clone()).await;
        assert_eq!((uid(&world, "t"), state(&world, "es").as_str()), (identity, SYNCED), "{new}");
        assert!(contents(world.secret("t")) == expected.unwrap_or(&before), "{new}");
        operator.end().await;
    }
}

#[tokio::test]
async fn a_secret_is_created_again_for_a_successor_that_could_not_update_it() {
    for new in [
        password(json!({"name": "t", "immutable": true})),
        reading(json!({"name": "t", "template": {"type": "other"}})),
    ] {
        let world = fixture();
        world.api.put(ES, "ns", "old", reading(json!({"name": "t"})));
        let operator = world.start("operator", |_| {}).await;
        let identity = uid(&world, "t");

        replace_old(&world, new.clone()).await;
        assert_ne!(uid(&world, "t"), identity, "{new}");
        assert_eq!(state(&world, "es"), SYNCED, "{new}");
        operator.end().await;
    }
}

#[tokio::test]
async fn a_secret_goes_with_a_successor_that_never_synced() {
    let world = fixture();
    world.api.put(ES, "ns", "old", reading(json!({"name": "t"})));
    let operator = world.start("operator", |_| {}).await;
    replace_old(
        &world,
        with(external_secret("s", "1h", &[remote_key("typo").as_key("k")]), "target", json!({"name": "t"})),
    )
    .await;
    assert_eq!((contents(world.secret("t")).as_str(), state(&world, "es").as_str()), ("k=v", FAILED));
    assert!(world.events("es").contains("deleted ExternalSecret old"), "{}", world.events("es"));

    world.api.delete_object(ES, "ns", "es");
    world.pass_collecting(seconds(5)).await;
    assert!(world.secret("t").is_none());
    operator.end().await;
}

#[tokio::test]
async fn a_hand_over_rotates_a_token() {
    for (policy, retires) in [("Periodic", true), ("CreatedOnce", false)] {
        let mut world = fixture();
        let tokens = Tokens::install(&mut world);
        let es = with(generated("Token", "t", "1h"), "target", json!({"name": "db"}));
        let es = with(es, "refreshPolicy", json!(policy));
        world.api.put(ES, "ns", "old", es.clone());
        let operator = world.start("operator", |_| {}).await;
        world.pass(seconds(5)).await;

        replace_old(&world, es).await;
        world.pass(seconds(600)).await;
        assert_eq!(
            (contents(world.secret("db")).as_str(), state(&world, "es").as_str()),
            ("token=2", SYNCED)
        );
        assert_eq!(tokens.0.lock().live, [1, 2], "{policy}");

        world.pass(seconds(3600)).await;
        assert_eq!(tokens.0.lock().live, if retires { [2, 3] } else { [1, 2] }, "{policy}");
        operator.end().await;
    }
}

#[tokio::test]
async fn an_immutable_successor_keeps_only_values_from_its_own_sources() {
    for (entry, expected, is_kept) in
        [(remote_key("k"), "k=v", true), (remote_key("k").as_key("other"), "other=v", false)]
    {
        let world = fixture();
        let target = json!({"name": "t", "immutable": true});
        world.api.put(ES, "ns", "old", reading(target.clone()));
        let operator = world.start("operator", |_| {}).await;
        let identity = uid(&world, "t");

        replace_old(&world, with(external_secret("s", "1h", &[entry]), "target", target)).await;
        assert_eq!((contents(world.secret("t")).as_str(), state(&world, "es").as_str()), (expected, SYNCED));
        assert_eq!(uid(&world, "t") == identity, is_kept, "{entry:?}");
        operator.end().await;
    }
}

#[tokio::test]
async fn a_successor_that_never_synced_releases_its_secret_as_an_orphan() {
    let world = fixture();
    world.api.put(ES, "ns", "old", reading(json!({"name": "t"})));
    let operator = world.start("operator", |_| {}).await;
    replace_old(
        &world,
        with(external_secret("s", "1h", &[remote_key("typo").as_key("k")]), "target", json!({"name": "t"})),
    )
    .await;

    world.api.edit(ES, "ns", "es", |es| es["spec"]["target"]["creationPolicy"] = "Orphan".into());
    world.settle().await;
    world.api.delete_object(ES, "ns", "es");
    world.pass_collecting(seconds(5)).await;
    assert_eq!(contents(world.secret("t")), "k=v");
    operator.end().await;
}

#[tokio::test]
async fn a_successor_that_never_synced_hands_its_secret_on() {
    let target = json!({"name": "t"});
    let failing =
        with(external_secret("s", "1h", &[remote_key("typo").as_key("k")]), "target", target.clone());
    let failing_password = with(password(target.clone()), "data", failing["spec"]["data"].clone());
    for (first, name, last, expected) in [
        (reading(target.clone()), "old", failing.clone(), FAILED),
        (reading(target.clone()), "third", failing.clone(), FAILED),
        (password(target.clone()), "old", password(target.clone()), SYNCED),
        (password(target.clone()), "old", failing_password, FAILED),
    ] {
        let world = fixture();

        world.api.put(ES, "ns", "old", first);
        let operator = world.start("operator", |_| {}).await;
        let identity = uid(&world, "t");
        let before = world.secret("t");

        replace_old(&world, failing.clone()).await;
        assert_eq!(owners(&world, "t"), ["es"], "{name} {last}");

        world.api.put(ES, "ns", name, last.clone());
        world.settle().await;
        world.api.delete_object(ES, "ns", "es");
        world.pass_collecting(seconds(5)).await;
        assert_eq!((uid(&world, "t"), state(&world, name).as_str()), (identity, expected), "{name} {last}");
        assert!(world.secret("t") == before, "{name} {last}");
        assert_eq!(owners(&world, "t"), [name], "{name} {last}");
        operator.end().await;
    }
}

#[tokio::test]
async fn a_mistyped_interval_in_a_successor_loses_no_secret() {
    let target = json!({"name": "t"});
    let stored = with(external_secret("s", "1h", &[remote_key("k")]), "target", target.clone());
    for (mut object, creation) in [(password(target), "Owner"), (stored.clone(), "Owner"), (stored, "Merge")]
    {
        let world = fixture();
        world.api.put(ES, "ns", "old", object.clone());
        let operator = world.start("operator", |_| {}).await;
        let before = (world.secret("t"), uid(&world, "t"));

        object["spec"]["target"]["creationPolicy"] = creation.into();
        replace_old(&world, with(object.clone(), "refreshInterval", json!("365d"))).await;
        assert!(before.0.is_some() && (world.secret("t"), uid(&world, "t")) == before);

        world.api.edit(ES, "ns", "es", |it| it["spec"] = object["spec"].clone());
        world.pass_collecting(seconds(90)).await;
        assert!((world.secret("t"), uid(&world, "t")) == before);
        assert_eq!(state(&world, "es"), SYNCED);
        operator.end().await;
    }
}

#[tokio::test]
async fn orphan_applies_although_the_interval_is_mistyped() {
    let world = fixture();
    world.api.put(ES, "ns", "es", password(json!({"name": "t"})));
    let operator = world.start("operator", |_| {}).await;
    let before = world.secret("t");

    world.api.edit(ES, "ns", "es", |it| {
        (it["spec"]["refreshInterval"], it["spec"]["target"]["creationPolicy"]) =
            ("1d".into(), "Orphan".into());
    });
    world.settle().await;
    world.api.delete_object(ES, "ns", "es");
    world.pass_collecting(seconds(5)).await;
    assert!(before.is_some() && world.secret("t") == before);
    operator.end().await;
}
