//! What an ExternalSecret leaves alone in a Secret that others write too.

use serde_json::{Value as Json, json};

use crate::target_world::{
    FAILED, SYNCED, adopt, config_map, fixture, hand_made, message, password, reading, rotating, state,
};
use crate::world::{
    ES, SECRETS, World, contents, encode, external_secret, rehearse, remote_key, seconds, with,
};

#[tokio::test]
async fn a_blocked_takeover_names_some_keys_and_resumes_when_they_are_gone() {
    let world = fixture();
    let keys: Vec<String> = (100..400).map(|index| format!("key-{index}")).collect();
    hand_made(&world, "es", &keys.iter().map(String::as_str).collect::<Vec<_>>());
    world.api.put(ES, "ns", "es", reading(json!({})));
    let operator = world.start("operator", |config| config.refuse_foreign_keys = true).await;

    adopt(&world).await;
    let text = message(&world, "es");
    assert!(text.contains("key-109 and 290 more") && text.len() < 500, "{text}");

    hand_made(&world, "es", &[]);
    world.settle().await;
    assert_eq!((state(&world, "es").as_str(), contents(world.secret("es")).as_str()), (SYNCED, "k=v"));
    operator.end().await;
}

#[tokio::test]
async fn a_takeover_replaces_a_password_only_with_the_annotation() {
    for creation in ["Owner", "Orphan", "Merge", "CreateOrMerge"] {
        let world = fixture();
        let before = hand_made(&world, "es", &["k", "password"]);
        let mut es = password(json!({"creationPolicy": creation}));
        for field in ["secretStoreRef", "data"] {
            es["spec"][field] = reading(json!({}))["spec"][field].clone();
        }
        world.api.put(ES, "ns", "es", es);

        let operator = world.start("operator", |_| {}).await;
        assert_eq!(world.api.get(SECRETS, "ns", "es"), before, "{creation}");

        assert!(message(&world, "es").contains(": password would"), "{}", message(&world, "es"));

        adopt(&world).await;
        assert_eq!(world.secret("es").unwrap()["password"].len(), 24, "{creation}");
        operator.end().await;
    }
}

#[tokio::test]
async fn only_an_empty_password_may_be_replaced() {
    let merging = |creation: &str| password(json!({"creationPolicy": creation}));
    for (value, es, length) in [
        ("", password(json!({})), 24),
        ("", merging("Merge"), 24),
        ("by hand", merging("Merge"), 7),
        ("by hand", merging("CreateOrMerge"), 7),
    ] {
        let world = fixture();
        world.api.put(SECRETS, "ns", "es", json!({"data": {"password": encode(value)}}));
        world.api.put(ES, "ns", "es", es);

        world.start("operator", |_| {}).await.end().await;
        assert_eq!(world.secret("es").unwrap()["password"].len(), length, "{value}");
        assert_eq!(state(&world, "es"), if value.is_empty() { SYNCED } else { FAILED });
    }
}

#[tokio::test]
async fn labels_from_a_backup_do_not_allow_a_new_password() {
    let lost = fixture();
    let world = fixture();
    lost.api.put(ES, "ns", "es", password(json!({})));
    lost.start("operator", |_| {}).await.end().await;
    let backup = lost.api.get(SECRETS, "ns", "es").unwrap();

    let restored = json!({"metadata": {"labels": backup["metadata"]["labels"]}, "data": backup["data"]});
    world.api.put(SECRETS, "ns", "es", restored);
    world.api.put(ES, "ns", "es", password(json!({})));

    world.start("operator", |_| {}).await.end().await;
    assert!(world.secret("es") == lost.secret("es"));
    assert_eq!(state(&world, "es"), SYNCED);
}

#[tokio::test]
async fn a_plan_reports_a_blocked_takeover() {
    for (es, adopts, verdict) in [
        (reading(json!({})), true, "would change"),
        (password(json!({})), false, "unknown"),
        (password(json!({})), true, "would change"),
    ] {
        let world = fixture();
        hand_made(&world, "es", &["password"]);
        world.api.put(ES, "ns", "es", es);
        if adopts {
            adopt(&world).await;
        }

        let report = rehearse(world.config("plan")).await.unwrap();
        let entry = &report.items[0];
        assert_eq!(entry.verdict.to_string(), verdict, "{}", entry.detail);
        assert_eq!(entry.detail.contains("coffer.dev/adopt"), !adopts, "{}", entry.detail);
    }
}

#[tokio::test]
async fn two_that_merge_do_not_share_a_password() {
    for interval in ["1h", "2h"] {
        let world = fixture();
        let es = password(json!({"name": "db", "creationPolicy": "CreateOrMerge"}));
        world.api.put(ES, "ns", "old", es.clone());
        let operator = world.start("operator", |_| {}).await;
        let before = world.secret("db");

        world.api.put(ES, "ns", "es", with(es, "refreshInterval", json!(interval)));
        world.settle().await;
        assert_eq!(state(&world, "es"), FAILED, "{interval}");

        world.api.delete_object(ES, "ns", "old");
        world.settle().await;
        assert_eq!(state(&world, "es"), SYNCED, "{interval}");
        assert!(world.secret("db") == before, "{interval}");
        operator.end().await;
    }
}

#[tokio::test]
async fn a_failed_attempt_of_upstream_is_no_write() {
    for status in [json!({}), json!({"binding": {"name": "es"}})] {
        // Field managers are not tracked here, so that the Secret keeps the entry that ESO's patch of a label
        // leaves.
        let world = World::new();
        world.store("s", json!({}));
        world.remote.set("k", "v");
        let entry = json!({
            "manager": "externalsecrets.external-secrets.io/es", "operation": "Update", "fieldsType": "FieldsV1",
            "fieldsV1": {"f:metadata": {"f:labels": {"f:reconcile.external-secrets.io/managed": {}}}},
        });
        let metadata =
            json!({"labels": {"reconcile.external-secrets.io/managed": "true"}, "managedFields": [entry]});
        world.api.put(SECRETS, "ns", "es", json!({"metadata": metadata, "data": {"a": encode("by hand")}}));
        world.api.put(ES, "ns", "es", reading(json!({})));
        world.api.edit(ES, "ns", "es", |es| es["status"] = status.clone());

        world.start("operator", |_| {}).await.end().await;
        assert_eq!(contents(world.secret("es.replaced")), "a=by hand", "{status}");
    }
}

#[tokio::test]
async fn a_second_external_secret_does_not_overwrite_a_lasting_password() {
    for (first, second) in [("Orphan", "Owner"), ("CreateOrMerge", "Merge")] {
        let world = fixture();
        world.api.put(ES, "ns", "es", password(json!({"creationPolicy": first})));
        let operator = world.start("operator", |_| {}).await;
        let before = world.secret("es");

        let target = json!({"name": "es", "creationPolicy": second});
        world.api.put(
            ES,
            "ns",
            "copy",
            with(external_secret("s", "1h", &[remote_key("k").as_key("password")]), "target", target),
        );
        world.pass(seconds(5)).await;
        assert!(world.secret("es") == before, "{first}");
        assert!(message(&world, "copy").contains("ExternalSecret es manages it too"), "{first}");
        operator.end().await;
    }
}

#[tokio::test]
async fn a_merge_does_not_make_the_keys_of_others_its_own() {
    for (creation, recreated) in [("Owner", false), ("Owner", true), ("Orphan", false), ("Orphan", true)] {
        let world = fixture();
        hand_made(&world, "es", &["theirs"]);
        world.api.put(ES, "ns", "es", reading(json!({"creationPolicy": "Merge"})));
        let operator = world.start("operator", |_| {}).await;

        let whole = reading(json!({"creationPolicy": creation}));
        if recreated {
            world.api.delete_object(ES, "ns", "es");
            world.settle().await;
            world.api.put(ES, "ns", "es", whole);
        } else {
            world.api.edit(ES, "ns", "es", |es| es["spec"] = whole["spec"].clone());
        }

        world.pass(seconds(4000)).await;
        assert_eq!(contents(world.secret("es.replaced")), "k=v theirs=by hand", "{creation} {recreated}");

        operator.end().await;
    }
}

#[tokio::test]
async fn a_corrected_target_leaves_a_copy_of_the_mistyped_one() {
    for immutable in [true, false] {
        let world = fixture();
        hand_made(&world, "typo", &["k"]);
        world.api.put(ES, "ns", "es", reading(json!({"name": "typo", "immutable": immutable})));

        let operator = world.start("operator", |_| {}).await;
        assert_eq!(state(&world, "es"), SYNCED);

        world.api.edit(ES, "ns", "es", |es| es["spec"]["target"]["name"] = "es".into());
        world.pass_collecting(seconds(5)).await;
        assert_eq!(
            (contents(world.secret("typo.replaced")).as_str(), state(&world, "es").as_str()),
            ("k=by hand", SYNCED)
        );
        operator.end().await;
    }
}

#[tokio::test]
async fn the_orphan_of_a_living_external_secret_is_not_overwritten() {
    let world = fixture();
    world.remote.set("other", "w");
    world.api.put(ES, "ns", "es", reading(json!({"creationPolicy": "Orphan"})));
    let operator = world.start("operator", |_| {}).await;

    world.api.put(
        ES,
        "ns",
        "typo",
        with(external_secret("s", "1h", &[remote_key("other").as_key("k")]), "target", json!({"name": "es"})),
    );
    world.settle().await;
    assert_eq!((contents(world.secret("es")).as_str(), state(&world, "typo").as_str()), ("k=v", FAILED));
    operator.end().await;
}

#[tokio::test]
async fn a_generic_target_of_the_same_name_is_no_writer() {
    let world = fixture();
    world.remote.set("other", "w");
    world.api.put(ES, "ns", "es", reading(json!({"creationPolicy": "Orphan"})));
    let operator = world.start("operator", |_| {}).await;

    world.api.edit(ES, "ns", "es", |es| es["spec"]["target"]["manifest"] = config_map());
    world.settle().await;

    let new =
        with(external_secret("s", "1h", &[remote_key("other").as_key("k")]), "target", json!({"name": "es"}));
    world.api.put(ES, "ns", "new", new);
    world.settle().await;
    assert_eq!((contents(world.secret("es")).as_str(), state(&world, "new").as_str()), ("k=w", SYNCED));
    operator.end().await;
}

#[tokio::test]
async fn a_password_that_outlived_its_external_secret_is_copied() {
    for template in [Json::Null, json!({"data": {"password": "{{ b64enc .password }}"}})] {
        for creation in ["Owner", "Merge"] {
            let world = fixture();
            let target = json!({"name": "t", "creationPolicy": "Orphan", "template": template});
            world.api.put(ES, "ns", "old", password(target));
            let operator = world.start("operator", |_| {}).await;
            let before = world.secret("t");

            world.api.delete_object(ES, "ns", "old");
            world.settle().await;

            let target = json!({"name": "t", "creationPolicy": creation});
            world.api.put(
                ES,
                "ns",
                "es",
                with(external_secret("s", "1h", &[remote_key("k").as_key("password")]), "target", target),
            );
            world.settle().await;

            assert!(world.secret("t.replaced").unwrap()["password"] == before.unwrap()["password"]);
            assert_eq!(contents(world.secret("t")), "password=v");
            operator.end().await;
        }
    }
}

#[tokio::test]
async fn a_plan_reports_a_generator_whose_target_has_another_owner() {
    let world = fixture();
    world.api.put(ES, "ns", "old", rotating(json!({"name": "t"})));
    world.start("operator", |_| {}).await.end().await;

    world.api.put(ES, "ns", "es", rotating(json!({"name": "t"})));
    let report = rehearse(world.config("plan")).await.unwrap();
    let entry = report.items.iter().find(|entry| entry.name == "es").unwrap();
    assert_eq!(entry.verdict.to_string(), "unknown");
    assert!(entry.detail.contains("owned by another ExternalSecret: old"), "{}", entry.detail);
}

#[tokio::test]
async fn a_merged_password_outlasts_its_external_secret_beside_one_that_replaces_all_data() {
    for template in [json!({}), json!({"data": {"password": "{{ .password | b64enc }}"}})] {
        let world = fixture();
        world.api.put(ES, "ns", "es", reading(json!({"name": "t", "creationPolicy": "Orphan"})));
        let operator = world.start("operator", |_| {}).await;

        world.api.put(
            ES,
            "ns",
            "merging",
            password(json!({"name": "t", "creationPolicy": "Merge", "template": template})),
        );
        world.settle().await;
        let before = world.secret("t");
        assert!(before.as_ref().is_some_and(|data| data.contains_key("password")));

        world.api.delete_object(ES, "ns", "merging");
        world.pass(seconds(8000)).await;
        assert!(world.secret("t.replaced").unwrap()["password"] == before.unwrap()["password"]);
        assert_eq!(contents(world.secret("t")), "k=v");
        operator.end().await;
    }
}

#[tokio::test]
async fn a_key_that_was_merged_over_an_equal_value_can_leave_the_spec_and_return() {
    let world = fixture();
    world.api.track_fields();
    world.api.put(SECRETS, "ns", "db", json!({"data": {"k": encode("v")}}));
    world.api.put(ES, "ns", "es", reading(json!({"name": "db", "creationPolicy": "Merge"})));
    let operator = world.start("operator", |_| {}).await;

    for (key, value, expected) in [("other", "v", "k=v other=v"), ("k", "rotated", "k=rotated")] {
        world.remote.set("k", value);
        world.pass(seconds(60)).await;
        world.api.edit(ES, "ns", "es", |it| it["spec"]["data"][0]["secretKey"] = key.into());
        world.settle().await;
        assert_eq!(contents(world.secret("db")), expected);
    }
    operator.end().await;
}

#[tokio::test]
async fn a_merge_leaves_the_labels_of_others_and_the_keys_that_they_apply_too() {
    let world = fixture();
    world.api.track_fields();
    world.api.put(SECRETS, "ns", "db", json!({"metadata": {"labels": {"app": "theirs"}}}));
    let mut es = reading(json!({"name": "db", "creationPolicy": "Merge"}));
    es["metadata"]["labels"] = json!({"app": "ours", "team": "ours"});
    world.api.put(ES, "ns", "es", es);
    let operator = world.start("operator", |_| {}).await;

    world.api.edit(SECRETS, "ns", "db", |it| {
        let applied = json!({"manager": "flux", "operation": "Apply", "fieldsType": "FieldsV1", "fieldsV1": {"f:data": {"f:k": {}}}});
        it["metadata"]["managedFields"].as_array_mut().unwrap().push(applied);
    });
    world.api.edit(ES, "ns", "es", |it| it["spec"]["data"][0]["secretKey"] = "other".into());
    world.settle().await;

    assert_eq!(contents(world.secret("db")), "k=v other=v");
    let labels = &world.api.get(SECRETS, "ns", "db").unwrap()["metadata"]["labels"];
    assert_eq!([&labels["app"], &labels["team"]], ["theirs", "ours"]);
    operator.end().await;
}

#[tokio::test]
async fn a_merge_leaves_what_it_wrote_first_if_a_manifest_declares_it_too() {
    let world = fixture();
    world.api.track_fields();
    world.api.put(SECRETS, "ns", "db", json!({}));
    let mut es = reading(json!({"name": "db", "creationPolicy": "Merge"}));
    es["metadata"]["labels"] = json!({"client": "x", "server": "x", "other": "x", "alone": "x"});
    world.api.put(ES, "ns", "es", es);
    let operator = world.start("operator", |_| {}).await;

    world.api.edit(SECRETS, "ns", "db", |it| {
        let fields = json!({"f:metadata": {"f:labels": {"f:server": {}}}});
        let applied =
            json!({"manager": "flux", "operation": "Apply", "fieldsType": "FieldsV1", "fieldsV1": fields});
        it["metadata"]["managedFields"].as_array_mut().unwrap().push(applied);
        let manifest =
            json!({"metadata": {"labels": {"client": "x", "other": "y"}}, "stringData": {"k": "v"}});
        it["metadata"]["annotations"]["kubectl.kubernetes.io/last-applied-configuration"] =
            manifest.to_string().into();
    });

    world.api.edit(ES, "ns", "es", |it| {
        it["spec"]["data"][0]["secretKey"] = "other".into();
        it["metadata"]["labels"] = json!({});
    });
    world.settle().await;

    assert_eq!(contents(world.secret("db")), "k=v other=v");
    let labels = &world.api.get(SECRETS, "ns", "db").unwrap()["metadata"]["labels"];
    assert_eq!(
        ["client", "server", "other", "alone"].map(|it| labels[it] == "x"),
        [true, true, false, false]
    );
    operator.end().await;
}

#[tokio::test]
async fn a_generator_without_values_takes_nothing_out_of_a_secret() {
    for (policy, entries) in
        [("Retain", &[remote_key("k")][..]), ("Merge", &[remote_key("k")]), ("Delete", &[])]
    {
        let world = fixture();
        world.api.put("fakes", "ns", "f", json!({"spec": {"data": {"made": "v"}}}));
        let mut es = crate::world::external_secret("s", "1m", entries);
        es["spec"]["dataFrom"] = json!([{"sourceRef": {"generatorRef": {"kind": "Fake", "name": "f"}}}]);
        es["spec"]["target"] = json!({"deletionPolicy": policy});
        world.api.put(ES, "ns", "es", es);
        let operator = world.start("operator", |_| {}).await;

        world.api.put("fakes", "ns", "f", json!({"spec": {"data": {}}}));
        world.pass(seconds(200)).await;
        assert!(contents(world.secret("es")).contains("made=v"), "{policy}");
        assert_eq!(state(&world, "es"), FAILED, "{policy}");
        operator.end().await;
    }
}

#[tokio::test]
async fn a_merge_notices_a_secret_that_returns_before_its_absence_is_reported() {
    let world = fixture();
    world.store("s", json!({}));
    world.api.put(SECRETS, "ns", "db", json!({}));
    world.api.put(ES, "ns", "es", reading(json!({"name": "db", "creationPolicy": "Merge"})));

    let api = world.api.clone();
    let is_due = std::sync::atomic::AtomicBool::new(true);
    let interceptor = std::sync::Arc::new(move |_: &http::Method, _: &_, body: &mut Json| {
        if body.to_string().contains("SecretMissing")
            && is_due.swap(false, std::sync::atomic::Ordering::Relaxed)
        {
            api.put(SECRETS, "ns", "db", json!({}));
        }
        coffer_sim::api::Fault::None
    });
    let client = world.api.intercepted_client("operator", interceptor);
    let operator = world.start("operator", |config| config.client = client).await;

    world.api.delete_object(SECRETS, "ns", "db");
    world.pass(seconds(5)).await;
    assert_eq!(contents(world.secret("db")), "k=v");
    operator.end().await;
}
