//! An ExternalSecret deletes and empties only the Secrets that it wrote.

use serde_json::{Value as Json, json};

use crate::world::{
    ES, SECRETS, World, contents, encode, external_secret, ready, rehearse, remote_key, seconds, with,
};

/// Creates a world that tracks field managers, and whose store `s` has `k=v`.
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
        ("Delete", &[remote_key("typo").as_key("password")][..]),
        ("Merge", &[remote_key("typo").as_key("password")]),
        ("Delete", &[remote_key("typo").as_key("password"), remote_key("k").as_key("user")]),
        ("Merge", &[remote_key("typo").as_key("password"), remote_key("k").as_key("user")]),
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
    world.api.put(ES, "ns", "es", external_secret("s", "10s", &[remote_key("k")]));
    let operator = world.start("operator", |_| {}).await;

    let mut copy = world.api.get(SECRETS, "ns", "es").unwrap();
    world.api.put(SECRETS, "ns", "backup", copy.clone());
    copy["metadata"]["ownerReferences"] = Json::Null;
    world.api.put(SECRETS, "ns", "mirror", copy);

    world.api.edit(ES, "ns", "es", |object| object["spec"]["target"] = json!({"name": "renamed"}));
    world.pass(seconds(30)).await;

    assert_eq!(
        ["es", "renamed", "backup", "mirror"].map(|name| contents(world.secret(name))),
        ["-", "k=v", "k=v", "k=v"]
    );
    operator.end().await;
}

#[tokio::test]
async fn an_orphaning_deletion_keeps_the_secret() {
    for (finalizers, left) in [(json!([]), "-"), (json!(["orphan"]), "k=v")] {
        let world = tracked_world();
        let mut object = with(
            external_secret("s", "1h", &[remote_key("k")]),
            "target",
            json!({"deletionPolicy": "Delete"}),
        );
        object["metadata"] = json!({"finalizers": finalizers});
        world.api.put(ES, "ns", "es", object);
        let operator = world.start("operator", |_| {}).await;

        world.api.delete_object(ES, "ns", "es");
        world.settle().await;
        assert_eq!(contents(world.secret("es")), left);
        operator.end().await;
    }
}

#[tokio::test]
async fn a_plan_does_not_predict_a_deletion_that_the_operator_would_reject() {
    for policy in ["Delete", "Merge"] {
        let world = tracked_world();
        world.api.put(SECRETS, "ns", "es", json!({"data": {"password": encode("by hand")}}));
        let object = external_secret("s", "1h", &[remote_key("typo").as_key("password")]);
        world.api.put(ES, "ns", "es", with(object, "target", json!({"deletionPolicy": policy})));

        let report = rehearse(world.config("plan")).await.unwrap();
        assert_eq!(report.items[0].verdict.to_string(), "unknown", "{policy}");
    }
}

/// Builds an ExternalSecret that reads `k`, and finds every key that starts with `path`.
fn finding(path: &str, target: &Json) -> Json {
    let object =
        with(external_secret("s", "1h", &[remote_key("k")]), "dataFrom", json!([{"find": {"path": path}}]));
    with(object, "target", target.clone())
}

#[tokio::test]
async fn a_mistyped_find_takes_nothing_out_of_a_retained_secret() {
    let listing = json!({"template": {"data": {"all": "{{ range . }}{{ . }}{{ end }}"}}});
    for (target, before, lost, after) in
        [(json!({}), "db=x k=v", "db", "k=v"), (listing, "all=xv", "all", "all=v")]
    {
        let world = tracked_world();
        world.remote.set("db", "x");
        world.api.put(ES, "ns", "es", finding("d", &target));
        world.start("operator", |_| {}).await.end().await;

        world.api.edit(ES, "ns", "es", |es| es["spec"]["dataFrom"][0]["find"]["path"] = "typo".into());
        let cause = format!("{lost} would be dropped or shortened");
        let report = rehearse(world.config("plan")).await.unwrap();
        assert_eq!(report.items[0].verdict.to_string(), "unknown");
        assert!(report.items[0].detail.contains(&cause), "{}", report.items[0].detail);

        let operator = world.start("operator", |_| {}).await;
        let object = world.api.get(ES, "ns", "es").unwrap();
        assert_eq!(contents(world.secret("es")), before);
        assert_eq!(ready(&object), "False SecretSyncedError");
        assert!(object["status"]["conditions"][0]["message"].as_str().unwrap().contains(&cause), "{object}");

        world.api.edit(ES, "ns", "es", |es| es["spec"]["target"]["deletionPolicy"] = "Merge".into());
        world.pass(seconds(5)).await;
        assert_eq!(contents(world.secret("es")), before);

        world.api.edit(SECRETS, "ns", "es", |it| drop(it["data"].as_object_mut().unwrap().remove(lost)));
        world.pass(seconds(600)).await;
        assert_eq!(contents(world.secret("es")), after);
        operator.end().await;
    }
}

#[tokio::test]
async fn the_keys_of_an_emptied_extract_are_copied() {
    let world = tracked_world();
    world.remote.set("db", r#"{"p": "x"}"#);
    let mut object = finding("d", &json!({}));
    object["spec"]["dataFrom"] = json!([{"extract": {"key": "db"}}]);
    world.api.put(ES, "ns", "es", object);
    let operator = world.start("operator", |_| {}).await;

    world.remote.set("db", "{}");
    world.pass(seconds(3700)).await;

    assert_eq!(contents(world.secret("es.replaced")), "k=v p=x");
    assert_eq!(ready(&world.api.get(ES, "ns", "es").unwrap()), "True SecretSynced");
    operator.end().await;
}

#[tokio::test]
async fn a_find_without_matches_blocks_no_rotation_after_a_switch_from_eso() {
    for target in [json!({}), json!({"template": {"type": "Opaque"}})] {
        let world = tracked_world();
        world.remote.set("k", "long");
        world.api.put(ES, "ns", "es", finding("d", &target));
        world.start("operator", |_| {}).await.end().await;

        // ESO writes the same Secret, but does not list the search.
        world.api.edit(SECRETS, "ns", "es", |secret| {
            let annotations = secret["metadata"]["annotations"].as_object_mut().unwrap();
            annotations.retain(|name, _| !name.starts_with("coffer.dev/"));
        });
        let report = rehearse(world.config("plan")).await.unwrap();
        assert!(report.is_unchanged(), "{target}");

        world.remote.set("k", "v");
        let operator = world.start("operator", |_| {}).await;
        world.pass(seconds(3700)).await;
        assert_eq!(contents(world.secret("es")), "k=v", "{target}");
        operator.end().await;
    }
}

#[tokio::test]
async fn a_find_without_matches_blocks_no_merge_over_a_longer_placeholder() {
    let world = tracked_world();
    let placeholder = json!({"data": {"url": encode("placeholder"), "other": encode("o")}});
    world.api.put(SECRETS, "ns", "es", placeholder.clone());
    let target = json!({"creationPolicy": "Merge", "template": {"data": {"url": "{{ .k }}"}}});
    world.api.put(ES, "ns", "es", finding("d", &target));

    let operator = world.start("operator", |_| {}).await;
    assert_eq!(contents(world.secret("es")), "other=o url=v");

    world.api.put(SECRETS, "ns", "es", placeholder);
    world.pass(seconds(3700)).await;
    assert_eq!(contents(world.secret("es")), "other=o url=v");
    operator.end().await;
}

#[tokio::test]
async fn a_find_that_never_matched_does_not_excuse_the_same_one_in_another_store() {
    let world = tracked_world();
    world.store("empty", json!({"empty": true}));
    world.remote.set("db", "x");
    let mut object = finding("d", &json!({}));
    let other = json!({"find": {"path": "d"}, "sourceRef": {"storeRef": {"name": "empty"}}});
    object["spec"]["dataFrom"].as_array_mut().unwrap().push(other);
    world.api.put(ES, "ns", "es", object);
    let operator = world.start("operator", |_| {}).await;

    world.remote.remove("db");
    world.pass(seconds(3700)).await;

    assert_eq!(contents(world.secret("es.replaced")), "db=x k=v");
    assert_eq!(ready(&world.api.get(ES, "ns", "es").unwrap()), "True SecretSynced");
    operator.end().await;
}

#[tokio::test]
async fn a_secret_that_was_never_written_is_not_reported_as_retained() {
    let world = tracked_world();
    world.api.put(ES, "ns", "es", with(finding("d", &json!({})), "data", json!([])));
    let report = rehearse(world.config("plan")).await.unwrap();
    assert_eq!(report.items[0].verdict.to_string(), "unknown");

    let operator = world.start("operator", |_| {}).await;
    assert_eq!(ready(&world.api.get(ES, "ns", "es").unwrap()), "False SecretMissing");

    world.remote.set("db", "x");
    world.pass(seconds(3700)).await;
    assert_eq!(ready(&world.api.get(ES, "ns", "es").unwrap()), "True SecretSynced");
    assert_eq!(contents(world.secret("es")), "db=x");
    operator.end().await;
}
