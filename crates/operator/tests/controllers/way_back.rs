//! The manifest wins, and what it displaces can be read from `NAME.replaced`.

use std::sync::Arc;

use serde_json::{Value as Json, json};

use crate::target_world::{
    FAILED, SYNCED, adopt, apply, config_map, fixture, hand_made, message, owners, password, reading,
    rotating, state,
};
use crate::world::{
    DataEntry, ES, SECRETS, World, contents, encode, external_secret, rehearse, remote_key, seconds, with,
};
use coffer_sim::api::{Fault, Interceptor};

/// Returns the Ready condition of `es`, the data of the Secret `name`, and the data of its copy.
fn outcome(world: &World, name: &str) -> [String; 3] {
    [state(world, "es"), contents(world.secret(name)), contents(world.secret(&format!("{name}.replaced")))]
}

#[tokio::test]
async fn a_hand_made_secret_is_taken_over_and_its_copy_outlasts_it_by_seven_days() {
    for (creation, keys, data, copy) in [
        ("Owner", &["k"][..], "k=v", "k=by hand"),
        ("Owner", &["unused"], "k=v", "unused=by hand"),
        ("Owner", &[], "k=v", "-"),
        ("Orphan", &["k", "z"], "k=v", "k=by hand z=by hand"),
        ("Merge", &["k", "z"], "k=v z=by hand", "k=by hand z=by hand"),
        ("Merge", &["z"], "k=v z=by hand", "-"),
    ] {
        let world = fixture();
        hand_made(&world, "es", keys);
        world.api.put(ES, "ns", "es", reading(json!({"creationPolicy": creation})));

        let plan = rehearse(world.config("plan")).await.unwrap();
        assert_eq!(plan.items[0].detail.contains("would be kept in es.replaced"), copy != "-");

        let operator = world.start("operator", |_| {}).await;
        assert_eq!(outcome(&world, "es"), [SYNCED, data, copy]);
        assert_eq!(world.events("es").contains("Secret es.replaced has the earlier values"), copy != "-");

        world.api.delete_object(ES, "ns", "es");
        world.pass_collecting(seconds(5)).await;
        assert_eq!(world.secret("es").is_none(), creation == "Owner");
        operator.end().await;

        world.pass(seconds(7 * 24 * 3600 - 60)).await;
        let operator = world.start("operator", |_| {}).await;
        assert_eq!(contents(world.secret("es.replaced")), copy);

        world.pass(seconds(60)).await;
        assert_eq!(contents(world.secret("es.replaced")), if creation == "Owner" { "-" } else { copy });
        operator.end().await;
    }
}

#[tokio::test]
async fn a_stopgap_is_replaced_once_the_store_has_the_value() {
    let world = fixture();
    let operator = world.start("operator", |_| {}).await;
    apply(&world, "es", &external_secret("s", "1h", &[remote_key("late").as_key("k")])).await;
    hand_made(&world, "es", &["k"]);

    for value in ["v", "rotated"] {
        world.remote.set("late", value);
        world.pass(seconds(3700)).await;
        assert_eq!(outcome(&world, "es"), [SYNCED, &format!("k={value}"), "k=by hand"]);
    }
    operator.end().await;
}

#[tokio::test]
async fn later_copies_are_bounded_and_do_not_push_out_the_original() {
    let world = fixture();
    hand_made(&world, "es", &["k"]);
    let operator = world.start("operator", |_| {}).await;
    apply(&world, "es", &reading(json!({}))).await;

    for round in 1..=40 {
        world.api.edit(SECRETS, "ns", "es", |it| it["data"]["k"] = encode(&round.to_string()).into());
        world.pass(seconds(60)).await;
    }

    assert_eq!(outcome(&world, "es"), [SYNCED, "k=v", "k=40"]);
    assert_eq!(
        (contents(world.secret("es.replaced.1")).as_str(), world.api.count(SECRETS, "ns")),
        ("k=by hand", 1 + 1 + 24)
    );
    world.pass(seconds(7 * 24 * 3600)).await;
    assert_eq!(world.api.count(SECRETS, "ns"), 1 + 1 + 4);
    operator.end().await;
}

#[tokio::test]
async fn nothing_is_written_without_its_copy_or_its_record() {
    for name in ["es.replaced", "es.generated"] {
        for is_taken in [false, true] {
            let world = fixture();
            let before = hand_made(&world, "es", &["password"]);
            let theirs = is_taken.then(|| hand_made(&world, name, &["theirs"])).flatten();
            let quota: Interceptor = Arc::new(move |_, _, body| {
                if !is_taken && body["metadata"]["name"] == name { Fault::Reject(403) } else { Fault::None }
            });

            let operator = world
                .start("operator", |it| it.client = world.api.intercepted_client("operator", quota))
                .await;
            apply(&world, "es", &rotating(json!({}))).await;
            assert_eq!(["es", name].map(|it| world.api.get(SECRETS, "ns", it)), [before, theirs]);
            assert!(
                state(&world, "es") == FAILED && message(&world, "es").contains(name),
                "{}",
                message(&world, "es")
            );
            operator.end().await;
        }
    }
}

#[tokio::test]
async fn a_rival_holds_a_write_until_it_is_gone_or_overridden() {
    let helm = json!({"annotations": {"meta.helm.sh/release-name": "shop"}});
    let controlled = json!({"ownerReferences": [{"apiVersion": "x/v1", "kind": "Cluster", "name": "db", "uid": "u", "controller": true}]});
    for (creation, metadata, rival) in
        [("Owner", helm, "the Helm release shop"), ("Orphan", controlled, "Cluster db")]
    {
        for adopts in [false, true] {
            let world = fixture();
            world.api.put(
                SECRETS,
                "ns",
                "es",
                json!({"metadata": metadata, "data": {"k": encode("theirs")}}),
            );

            let operator = world.start("operator", |_| {}).await;
            apply(&world, "es", &reading(json!({"creationPolicy": creation}))).await;
            assert_eq!(outcome(&world, "es"), [FAILED, "k=theirs", "-"]);
            let plan = rehearse(world.config("plan")).await.unwrap();
            assert!(message(&world, "es").contains(rival) && plan.items[0].detail.contains(rival));

            match adopts {
                true => adopt(&world).await,
                false => world.api.delete_object(SECRETS, "ns", "es"),
            }
            world.pass(seconds(5)).await;
            assert_eq!(outcome(&world, "es"), [SYNCED, "k=v", if adopts { "k=theirs" } else { "-" }]);
            operator.end().await;
        }
    }
}

#[tokio::test]
async fn a_generator_merges_into_the_secret_of_a_database_operator() {
    let world = fixture();
    let owner =
        json!({"apiVersion": "x/v1", "kind": "Cluster", "name": "db", "uid": "u", "controller": true});
    world.api.put(SECRETS, "ns", "es", json!({"metadata": {"ownerReferences": [owner]}, "data": {"password": encode("first"), "user": encode("app")}}));

    let operator = world.start("operator", |_| {}).await;
    apply(&world, "es", &rotating(json!({"creationPolicy": "Merge"}))).await;
    world.pass(seconds(8000)).await;
    assert_eq!(
        (world.secret("es").unwrap()["password"].len(), owners(&world, "es")),
        (24, vec!["db".to_owned()])
    );
    assert_eq!(contents(world.secret("es.replaced.1")), "password=first user=app");
    operator.end().await;
}

#[tokio::test]
async fn a_second_default_is_replaced_and_a_merged_secret_is_split() {
    let world = fixture();
    hand_made(&world, "es", &["a", "b"]);
    let operator = world.start("operator", |_| {}).await;
    let merging = |entries: &[DataEntry<'_>]| {
        with(external_secret("s", "1h", entries), "target", json!({"name": "es", "creationPolicy": "Merge"}))
    };

    apply(&world, "es", &merging(&[remote_key("k").as_key("a")])).await;
    apply(&world, "es", &merging(&[remote_key("k").as_key("a"), remote_key("k").as_key("b")])).await;
    assert_eq!(outcome(&world, "es"), [SYNCED, "a=v b=v", "a=v b=by hand"]);

    apply(&world, "two", &merging(&[remote_key("k").as_key("c")])).await;
    apply(&world, "two", &external_secret("s", "1h", &[remote_key("k").as_key("c")])).await;
    apply(&world, "es", &external_secret("s", "1h", &[remote_key("k").as_key("a")])).await;
    assert_eq!(outcome(&world, "es"), [SYNCED, "a=v", "a=v b=v c=v"]);
    operator.end().await;
}

#[tokio::test]
async fn a_mistyped_target_name_loses_nothing_in_either_secret() {
    let world = fixture();
    hand_made(&world, "db", &["password"]);
    let operator = world.start("operator", |_| {}).await;
    apply(&world, "es", &reading(json!({}))).await;

    world.api.edit(SECRETS, "ns", "es", |it| it["data"]["uri"] = encode("derived").into());
    apply(&world, "es", &reading(json!({"name": "db"}))).await;
    assert_eq!(outcome(&world, "db"), [SYNCED, "k=v", "password=by hand"]);
    assert_eq!(outcome(&world, "es"), [SYNCED, "-", "k=v uri=derived"]);

    apply(&world, "es", &reading(json!({}))).await;
    assert_eq!(outcome(&world, "db"), [SYNCED, "-", "password=by hand"]);
    operator.end().await;
}

#[tokio::test]
async fn a_secret_that_was_taken_over_with_equal_values_is_copied_before_a_sync_deletes_it() {
    for is_renamed in [false, true] {
        let world = fixture();
        world.api.put(SECRETS, "ns", "db", json!({"data": {"k": encode("v")}}));
        let operator = world.start("operator", |_| {}).await;
        apply(&world, "es", &reading(json!({"name": "db", "deletionPolicy": "Delete"}))).await;

        match is_renamed {
            true => {
                apply(&world, "es", &external_secret("s", "1h", &[remote_key("k").as_key("other")])).await
            }
            false => world.remote.remove("k"),
        }
        world.pass(seconds(3700)).await;
        assert_eq!(outcome(&world, "db")[1..], ["-", "k=v"]);
        operator.end().await;
    }
}

#[tokio::test]
async fn a_find_may_lose_its_last_match_but_not_to_a_typo() {
    let finding = |path: &str| with(reading(json!({})), "dataFrom", json!([{"find": {"path": path}}]));
    for is_typo in [false, true] {
        let world = fixture();
        world.remote.set("db", "x");
        let operator = world.start("operator", |_| {}).await;
        apply(&world, "es", &finding("d")).await;

        if is_typo {
            apply(&world, "es", &finding("typo")).await;
            assert_eq!(outcome(&world, "es"), [FAILED, "db=x k=v", "-"]);
            adopt(&world).await;
        }

        world.remote.remove("db");
        world.remote.set("k", "rotated");
        world.pass(seconds(3700)).await;
        assert_eq!(outcome(&world, "es"), [SYNCED, "k=rotated", "db=x k=v"]);
        operator.end().await;
    }
}

#[tokio::test]
async fn a_password_that_an_edit_discards_is_copied() {
    let omitting = rotating(json!({"template": {"data": {"user": "app"}}}));
    let other = crate::world::generated("Password", "q", "1h");
    for edited in [
        external_secret("s", "1h", &[remote_key("k").as_key("password")]),
        reading(json!({"name": "new"})),
        other,
        omitting,
    ] {
        let world = fixture();
        world.api.put("passwords", "ns", "q", json!({"spec": {"length": 24}}));
        let operator = world.start("operator", |_| {}).await;
        apply(&world, "es", &password(json!({}))).await;
        let before = world.secret("es");

        apply(&world, "es", &edited).await;
        assert_eq!(state(&world, "es"), SYNCED, "{edited}");
        assert!(world.secret("es") != before && world.secret("es.replaced") == before, "{edited}");
        assert_eq!(world.secret("es.generated").is_some(), edited["spec"]["dataFrom"].is_array(), "{edited}");
        operator.end().await;
    }
}

#[tokio::test]
async fn a_hand_made_generic_target_is_copied_as_a_manifest() {
    let mut world = fixture();
    world.options.generic_targets = true;
    world.api.put("configmaps", "ns", "es", json!({"data": {"other": "precious"}}));
    let operator = world.start("operator", |_| {}).await;
    apply(&world, "es", &reading(json!({"manifest": config_map()}))).await;

    world.remote.set("k", "rotated");
    world.pass(seconds(3700)).await;
    assert_eq!(world.api.get("configmaps", "ns", "es").unwrap()["data"], json!({"k": "rotated"}));

    let copy: Json =
        serde_json::from_str(&world.secret("es.configmap.replaced").unwrap()["manifest.json"]).unwrap();
    assert_eq!(copy["data"], json!({"other": "precious"}));
    operator.end().await;
}

#[tokio::test]
async fn values_from_a_store_cost_no_request_for_a_record_or_a_copy() {
    let world = fixture();
    let operator = world.start("operator", |_| {}).await;
    let requests = || {
        let requests = world.api.take_requests().into_iter().filter(|it| it.location.plural != "events");
        Vec::from_iter(requests.map(|it| format!("{} {}", it.method, it.location.plural))).join(", ")
    };

    requests();
    apply(&world, "es", &reading(json!({}))).await;
    assert_eq!(requests(), "POST secrets, PATCH externalsecrets, PATCH externalsecrets");

    world.pass(seconds(3600)).await;
    assert_eq!(requests(), "PATCH externalsecrets");

    world.remote.set("k", "rotated");
    world.pass(seconds(3600)).await;
    assert_eq!(requests(), "GET secrets, PUT secrets, PATCH externalsecrets");
    operator.end().await;
}

#[tokio::test]
async fn a_secret_that_helm_keeps_has_no_rival() {
    let world = fixture();
    let annotations = json!({"meta.helm.sh/release-name": "shop", "helm.sh/resource-policy": "keep"});
    world.api.put(
        SECRETS,
        "ns",
        "es",
        json!({"metadata": {"annotations": annotations}, "data": {"k": encode("theirs")}}),
    );
    world.api.put(ES, "ns", "es", reading(json!({})));

    world.start("operator", |_| {}).await.end().await;
    assert_eq!(outcome(&world, "es"), [SYNCED, "k=v", "k=theirs"]);
}
