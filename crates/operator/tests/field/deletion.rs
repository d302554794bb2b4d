//! An ExternalSecret deletes and empties only the Secrets that it wrote.

use serde_json::{Value as Json, json};

use crate::world::{ES, SECRETS, World, encode, external_secret, ready, seconds, shown, with};

fn tracked_world() -> World {
    let world = World::new();
    world.api.track_fields();
    world.store("s", json!({}));
    world.remote.set("k", "v");
    world
}

#[tokio::test]
async fn a_misspelled_remote_key_leaves_a_hand_made_secret_alone() {
    for (policy, entries) in [
        ("Delete", &["password=typo"][..]),
        ("Merge", &["password=typo"]),
        ("Delete", &["password=typo", "user=k"]),
        ("Merge", &["password=typo", "user=k"]),
    ] {
        let world = tracked_world();
        world.api.put(SECRETS, "ns", "es", json!({"data": {"password": encode("by hand")}}));
        let before = world.api.get(SECRETS, "ns", "es");
        world.api.put(
            ES,
            "ns",
            "es",
            with(external_secret("s", "1h", entries), "target", json!({"deletionPolicy": policy})),
        );
        let operator = world.start("operator", |_| {}).await;
        assert_eq!(
            ready(&world.api.get(ES, "ns", "es").unwrap()),
            "False SecretSyncedError",
            "{policy} {entries:?}"
        );
        assert!(world.events("es").contains("heck the remote keys"), "{}", world.events("es"));
        world.api.delete_object(ES, "ns", "es");
        world.pass_collecting(seconds(5)).await;
        assert_eq!((world.api.get(ES, "ns", "es"), world.api.get(SECRETS, "ns", "es")), (None, before));
        operator.end().await;
    }
}

#[tokio::test]
async fn a_copy_of_a_target_is_not_swept() {
    let world = tracked_world();
    world.api.put(ES, "ns", "es", external_secret("s", "10s", &["k=k"]));
    let operator = world.start("operator", |_| {}).await;
    let mut copy = world.api.get(SECRETS, "ns", "es").unwrap();
    world.api.put(SECRETS, "ns", "backup", copy.clone());
    copy["metadata"]["ownerReferences"] = Json::Null;
    world.api.put(SECRETS, "ns", "mirror", copy);
    world.api.edit(ES, "ns", "es", |object| object["spec"]["target"] = json!({"name": "renamed"}));
    world.pass(seconds(30)).await;
    assert_eq!(
        ["es", "renamed", "backup", "mirror"].map(|name| shown(world.secret(name))),
        ["-", "k=v", "k=v", "k=v"]
    );
    operator.end().await;
}

#[tokio::test]
async fn an_orphaning_deletion_keeps_the_secret() {
    for (finalizers, left) in [(json!([]), "-"), (json!(["orphan"]), "k=v")] {
        let world = tracked_world();
        let mut object =
            with(external_secret("s", "1h", &["k=k"]), "target", json!({"deletionPolicy": "Delete"}));
        object["metadata"] = json!({"finalizers": finalizers});
        world.api.put(ES, "ns", "es", object);
        let operator = world.start("operator", |_| {}).await;
        world.api.delete_object(ES, "ns", "es");
        world.settle().await;
        assert_eq!(shown(world.secret("es")), left);
        operator.end().await;
    }
}

#[tokio::test]
async fn a_plan_does_not_predict_a_deletion_that_the_operator_would_reject() {
    for policy in ["Delete", "Merge"] {
        let world = tracked_world();
        world.api.put(SECRETS, "ns", "es", json!({"data": {"password": encode("by hand")}}));
        let object = external_secret("s", "1h", &["password=typo"]);
        world.api.put(ES, "ns", "es", with(object, "target", json!({"deletionPolicy": policy})));
        let report = coffer_operator::plan::run(world.config("plan"), world.options.clone()).await.unwrap();
        assert_eq!(report.items[0].verdict.to_string(), "unknown", "{policy}");
    }
}
