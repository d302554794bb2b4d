//! The Ready condition and the plan report a target that is missing, incomplete or frozen.

use serde_json::{Value as Json, json};

use crate::target_world::{
    FAILED, MISSING, SYNCED, fixture, hand_made, message, object, once, password, reading, state,
};
use crate::world::{
    DataEntry, ES, SECRETS, World, contents, encode, external_secret, rehearse, remote_key, seconds, with,
};

fn refresh_time(world: &World) -> Json {
    object(world, "es")["status"]["refreshTime"].clone()
}

#[tokio::test]
async fn a_deleted_orphan_target_is_reported_until_the_next_refresh() {
    let world = fixture();
    world.api.put(ES, "ns", "es", reading(json!({"creationPolicy": "Orphan"})));
    let operator = world.start("operator", |_| {}).await;
    let time = refresh_time(&world);
    let calls = world.remote.calls();
    world.pass(seconds(1800)).await;

    world.api.delete_object(SECRETS, "ns", "es");
    world.settle().await;
    assert_eq!(state(&world, "es"), MISSING);
    assert!(message(&world, "es").contains("force-sync"), "{}", message(&world, "es"));

    world.api.take_requests();
    world.pass(seconds(1200)).await;
    assert!(world.api.take_requests().iter().all(|request| request.location.name != "es"));
    assert_eq!((refresh_time(&world), world.remote.calls()), (time, calls));

    world.pass(seconds(601)).await;
    assert_eq!((state(&world, "es").as_str(), contents(world.secret("es")).as_str()), (SYNCED, "k=v"));
    operator.end().await;
}

#[tokio::test]
async fn a_restored_orphan_target_is_ready_without_a_refresh() {
    let target = json!({"creationPolicy": "Orphan"});
    for es in [reading(target.clone()), password(target)] {
        let world = fixture();
        world.api.put(ES, "ns", "es", es);
        let operator = world.start("operator", |_| {}).await;
        let time = refresh_time(&world);
        let backup = world.api.get(SECRETS, "ns", "es").unwrap();

        world.api.delete_object(SECRETS, "ns", "es");
        world.pass(seconds(60)).await;
        assert_eq!(state(&world, "es"), MISSING);

        world.api.put(SECRETS, "ns", "es", backup);
        world.settle().await;
        assert_eq!((state(&world, "es").as_str(), refresh_time(&world)), (SYNCED, time));
        operator.end().await;
    }
}

#[tokio::test]
async fn a_condition_recovers_when_no_refresh_is_due() {
    for (field, mistake) in [
        ("target", json!({"name": "absent", "creationPolicy": "Merge"})),
        ("target", json!({"name": "other"})),
        ("refreshInterval", json!("soon")),
    ] {
        let world = fixture();
        let es = once(reading(json!({"creationPolicy": "CreateOrMerge"})));
        world.api.put(ES, "ns", "other", reading(json!({})));
        world.api.put(ES, "ns", "es", es.clone());
        let operator = world.start("operator", |_| {}).await;

        world.api.edit(ES, "ns", "es", |object| object["spec"][field] = mistake.clone());
        world.pass(seconds(60)).await;
        assert_ne!(state(&world, "es"), SYNCED, "{mistake}");

        let time = refresh_time(&world);
        let calls = world.remote.calls();
        world.api.edit(ES, "ns", "es", |object| object["spec"] = es["spec"].clone());
        world.settle().await;
        assert_eq!(state(&world, "es"), SYNCED, "{mistake}");
        assert_eq!((refresh_time(&world), world.remote.calls()), (time, calls), "{mistake}");
        operator.end().await;
    }
}

#[tokio::test]
async fn an_immutable_secret_with_other_values_says_so() {
    let world = fixture();
    let es = |entry: DataEntry<'_>| {
        with(external_secret("s", "1m", &[entry]), "target", json!({"immutable": true}))
    };
    let versions = || object(&world, "es")["metadata"]["annotations"]["coffer.dev/source-versions"].clone();
    world.api.put(ES, "ns", "es", es(remote_key("k").version("1")));
    let operator = world.start("operator", |_| {}).await;
    world.pass(seconds(130)).await;
    assert_eq!(message(&world, "es"), "secret synced");

    world.remote.set("k", "new");
    world
        .api
        .edit(ES, "ns", "es", |object| object["spec"] = es(remote_key("k").version("2"))["spec"].clone());
    for _ in 0..3 {
        world.pass(seconds(61)).await;
        assert_eq!((state(&world, "es").as_str(), versions()), (SYNCED, json!(r#"{"k":"1"}"#)));
        assert!(message(&world, "es").contains("keeps other values"), "{}", message(&world, "es"));
    }

    let mut warnings = world.api.all("events");
    warnings.retain(|event| event["type"] == "Warning" && event["reason"] == "ImmutableSecretKept");
    assert_eq!((warnings.len(), warnings[0]["count"].as_u64().unwrap_or(1)), (1, 1));

    world.api.delete_object(SECRETS, "ns", "es");
    world.settle().await;
    assert_eq!((contents(world.secret("es")).as_str(), versions()), ("k=new", json!(r#"{"k":"2"}"#)));
    assert_eq!(message(&world, "es"), "secret synced");
    operator.end().await;
}

#[tokio::test]
async fn a_merge_target_that_appears_later_is_written() {
    let world = fixture();
    world.api.put(ES, "ns", "es", once(reading(json!({"name": "shared", "creationPolicy": "Merge"}))));
    let operator = world.start("operator", |_| {}).await;

    let target = json!({"creationPolicy": "CreateOrMerge"});
    world.api.put(
        ES,
        "ns",
        "shared",
        with(external_secret("s", "1h", &[remote_key("k").as_key("other")]), "target", target),
    );
    world.pass(seconds(5)).await;

    assert_eq!(
        (contents(world.secret("shared")).as_str(), state(&world, "es").as_str()),
        ("k=v other=v", SYNCED)
    );
    operator.end().await;
}

#[tokio::test]
async fn a_merge_restores_its_keys_in_a_target_that_was_created_again() {
    for case in ["by hand", "refreshed", "refreshed while down"] {
        let world = fixture();
        let other = with(
            external_secret("s", "1h", &[remote_key("k").as_key("a")]),
            "target",
            json!({"creationPolicy": "Orphan"}),
        );
        world.api.put(ES, "ns", "shared", other);
        let mut operator = world.start("operator", |_| {}).await;
        world.api.put(ES, "ns", "es", reading(json!({"name": "shared", "creationPolicy": "Merge"})));
        world.settle().await;

        match case {
            "by hand" => {
                world.api.delete_object(SECRETS, "ns", "shared");
                world.settle().await;
                hand_made(&world, "shared", &["a"]);
            }
            "refreshed" => {
                world.api.edit(ES, "ns", "shared", |es| es["metadata"]["labels"] = json!({"a": "b"}))
            }
            _ => {
                let merging = object(&world, "es");
                world.api.delete_object(ES, "ns", "es");
                world.api.edit(ES, "ns", "shared", |es| es["metadata"]["labels"] = json!({"a": "b"}));
                world.settle().await;
                operator.end().await;
                world.api.put(ES, "ns", "es", merging.clone());
                let synced = merging["status"].clone();
                world.api.edit(ES, "ns", "es", |es| es["status"] = synced);
                operator = world.start("operator", |_| {}).await;
            }
        }

        world.pass(seconds(5)).await;
        assert!(contents(world.secret("shared")).ends_with(" k=v"), "{case}");
        operator.end().await;
    }
}

#[tokio::test]
async fn neither_a_plan_nor_a_condition_takes_an_absent_target_for_success() {
    let world = fixture();
    world.api.put(ES, "ns", "es", password(json!({"creationPolicy": "Orphan"})));
    world.api.put(ES, "ns", "moved", reading(json!({"deletionPolicy": "Delete"})));
    let operator = world.start("operator", |_| {}).await;

    world.api.delete_object(SECRETS, "ns", "es");
    world.api.edit(ES, "ns", "moved", |es| {
        es["spec"]["target"]["name"] = "new".into();
        es["spec"]["data"][0]["remoteRef"]["key"] = "typo".into();
    });
    world.settle().await;

    assert_eq!((state(&world, "moved").as_str(), contents(world.secret("moved")).as_str()), (FAILED, "k=v"));
    let report = rehearse(world.config("plan")).await.unwrap();
    assert_eq!(report.items[0].verdict.to_string(), "unknown");
    operator.end().await;
}

#[tokio::test]
async fn an_orphan_that_lost_a_key_is_not_ready() {
    let world = fixture();
    world.api.put(ES, "ns", "es", once(reading(json!({"creationPolicy": "Orphan"}))));
    let operator = world.start("operator", |_| {}).await;

    for (data, expected, verdict) in
        [(json!({}), MISSING, "unknown"), (json!({"k": encode("v")}), SYNCED, "unchanged")]
    {
        world.api.edit(SECRETS, "ns", "es", |secret| secret["data"] = data);
        world.settle().await;
        let report = rehearse(world.config("plan")).await.unwrap();
        assert_eq!(state(&world, "es"), expected);
        assert_eq!(report.items[0].verdict.to_string(), verdict);
    }
    operator.end().await;
}

#[tokio::test]
async fn a_plan_says_that_a_merge_target_does_not_exist() {
    let merging = reading(json!({"creationPolicy": "Merge"}));
    for es in [merging.clone(), once(merging)] {
        let world = fixture();
        hand_made(&world, "es", &["a"]);
        world.api.put(ES, "ns", "es", es);
        world.start("operator", |_| {}).await.end().await;

        world.api.edit(ES, "ns", "es", |es| es["spec"]["target"]["name"] = "typo".into());
        let report = rehearse(world.config("plan")).await.unwrap();
        assert!(report.is_unchanged());
        assert!(report.items[0].detail.starts_with("the target does not exist"), "{report:?}");
    }
}
