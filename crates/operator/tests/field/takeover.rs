//! An ExternalSecret destroys nothing in a Secret that it did not write, and its condition tells the truth.

use serde_json::{Value as Json, json};

use crate::generators::Tokens;
use crate::world::{ES, SECRETS, World, encode, external_secret, generated, ready, seconds, shown, with};

pub(crate) const SYNCED: &str = "True SecretSynced";
pub(crate) const FAILED: &str = "False SecretSyncedError";
pub(crate) const MISSING: &str = "False SecretMissing";

pub(crate) fn setting() -> World {
    let world = World::new();
    world.api.track_fields();
    world.api.put("passwords", "ns", "p", json!({"spec": {"length": 24}}));
    world.store("s", json!({}));
    world.remote.set("k", "v");
    world
}

pub(crate) fn reading(target: Json) -> Json {
    with(external_secret("s", "1h", &["k=k"]), "target", target)
}

pub(crate) fn once(object: Json) -> Json {
    with(object, "refreshPolicy", json!("CreatedOnce"))
}

pub(crate) fn password(target: Json) -> Json {
    once(with(generated("Password", "p", "1h"), "target", target))
}

pub(crate) fn rotating(target: Json) -> Json {
    with(generated("Password", "p", "1h"), "target", target)
}

pub(crate) fn object(world: &World, name: &str) -> Json {
    world.api.get(ES, "ns", name).unwrap()
}

pub(crate) fn state(world: &World, name: &str) -> String {
    ready(&object(world, name))
}

pub(crate) fn message(world: &World, name: &str) -> String {
    object(world, name)["status"]["conditions"][0]["message"].as_str().unwrap().to_owned()
}

fn refresh_time(world: &World) -> Json {
    object(world, "es")["status"]["refreshTime"].clone()
}

fn hand_made(world: &World, name: &str, keys: &[&str]) -> Option<Json> {
    let data: Json = keys.iter().map(|key| (*key, encode("by hand"))).collect();
    world.api.put(SECRETS, "ns", name, json!({"data": data}));
    world.api.get(SECRETS, "ns", name)
}

fn records(world: &World, name: &str) -> usize {
    let secret = world.api.get(SECRETS, "ns", name).unwrap();
    let annotations = secret["metadata"]["annotations"].as_object().unwrap();
    annotations.keys().filter(|key| key.starts_with("coffer.dev/provenance-")).count()
}

pub(crate) async fn adopt(world: &World) {
    world.api.edit(ES, "ns", "es", |es| es["metadata"]["annotations"] = json!({"coffer.dev/adopt": "true"}));
    world.settle().await;
}

/// What `kubectl delete --cascade=orphan` does.
async fn delete_orphaning(world: &World, name: &str, target: &str) {
    world.api.edit(SECRETS, "ns", target, |secret| {
        if let Some(owners) = secret["metadata"]["ownerReferences"].as_array_mut() {
            owners.retain(|owner| owner["name"] != name);
        }
    });
    world.api.delete_object(ES, "ns", name);
    world.settle().await;
}

#[tokio::test]
async fn a_takeover_drops_keys_only_with_the_annotation() {
    for (creation, is_managed) in [("Owner", false), ("Orphan", false), ("Owner", true)] {
        let world = setting();
        hand_made(&world, "es", &["a", "b"]);
        if is_managed {
            world.api.edit(SECRETS, "ns", "es", |secret| {
                secret["metadata"]["labels"] = json!({"reconcile.external-secrets.io/managed": "true"});
            });
        }
        let before = world.api.get(SECRETS, "ns", "es");
        world.api.put(ES, "ns", "es", reading(json!({"creationPolicy": creation})));
        let operator = world.start("operator", |_| {}).await;
        assert_eq!((state(&world, "es").as_str(), world.api.get(SECRETS, "ns", "es")), (FAILED, before));
        let text = message(&world, "es");
        for part in ["a, b would be dropped", "CreateOrMerge", r#"coffer.dev/adopt: "true""#] {
            assert!(text.contains(part), "{text}");
        }
        adopt(&world).await;
        assert_eq!((state(&world, "es").as_str(), shown(world.secret("es")).as_str()), (SYNCED, "k=v"));
        assert!(world.events("es").contains("keys of others were dropped from secret es: a, b"));
        operator.end().await;
    }
}

#[tokio::test]
async fn a_blocked_takeover_names_some_keys_and_resumes_when_they_are_gone() {
    let world = setting();
    let keys: Vec<String> = (100..400).map(|index| format!("key-{index}")).collect();
    hand_made(&world, "es", &keys.iter().map(String::as_str).collect::<Vec<_>>());
    world.api.put(ES, "ns", "es", reading(json!({})));
    let operator = world.start("operator", |_| {}).await;
    let text = message(&world, "es");
    assert!(text.contains("key-109 and 290 more") && text.len() < 500, "{text}");
    hand_made(&world, "es", &[]);
    world.settle().await;
    assert_eq!((state(&world, "es").as_str(), shown(world.secret("es")).as_str()), (SYNCED, "k=v"));
    operator.end().await;
}

#[tokio::test]
async fn the_annotation_overrides_neither_the_flag_nor_a_missing_entry() {
    for (refuses, entries, cause) in
        [(true, &["k=k"][..], "--refuse-foreign-keys"), (false, &["k=k", "a=typo"], "lacks some entries")]
    {
        let world = setting();
        let before = hand_made(&world, "es", &["a"]);
        let target = json!({"deletionPolicy": "Merge"});
        world.api.put(ES, "ns", "es", with(external_secret("s", "1h", entries), "target", target));
        let operator = world.start("operator", |config| config.refuse_foreign_keys = refuses).await;
        adopt(&world).await;
        assert_eq!(world.api.get(SECRETS, "ns", "es"), before);
        assert!(message(&world, "es").contains(cause), "{}", message(&world, "es"));
        operator.end().await;
    }
}

#[tokio::test]
async fn a_takeover_replaces_a_password_only_with_the_annotation() {
    for creation in ["Owner", "Orphan", "Merge", "CreateOrMerge"] {
        let world = setting();
        let before = hand_made(&world, "es", &["k", "password"]);
        let mut es = password(json!({"creationPolicy": creation}));
        for field in ["secretStoreRef", "data"] {
            es["spec"][field] = reading(json!({}))["spec"][field].clone();
        }
        world.api.put(ES, "ns", "es", es);
        let operator = world.start("operator", |_| {}).await;
        assert_eq!(world.api.get(SECRETS, "ns", "es"), before, "{creation}");
        // The value of `k` comes from a store, so a merge may overwrite it.
        let keys = if creation.contains("Merge") { ": password would" } else { ": password, k would" };
        assert!(message(&world, "es").contains(keys), "{}", message(&world, "es"));
        adopt(&world).await;
        assert_eq!(world.secret("es").unwrap()["password"].len(), 24, "{creation}");
        operator.end().await;
    }
}

#[tokio::test]
async fn only_an_empty_password_may_be_replaced() {
    let merging = |creation: &str| rotating(json!({"creationPolicy": creation}));
    for (value, es, length) in [
        ("", password(json!({})), 24),
        ("", merging("Merge"), 24),
        ("by hand", merging("Merge"), 7),
        ("by hand", merging("CreateOrMerge"), 7),
    ] {
        let world = setting();
        world.api.put(SECRETS, "ns", "es", json!({"data": {"password": encode(value)}}));
        world.api.put(ES, "ns", "es", es);
        world.start("operator", |_| {}).await.end().await;
        assert_eq!(world.secret("es").unwrap()["password"].len(), length, "{value}");
        assert_eq!(state(&world, "es"), if value.is_empty() { SYNCED } else { FAILED });
    }
}

#[tokio::test]
async fn a_renamed_target_does_not_replace_a_hand_made_password() {
    let world = setting();
    let theirs = hand_made(&world, "theirs", &["password"]);
    world.api.put(ES, "ns", "es", password(json!({})));
    let operator = world.start("operator", |_| {}).await;
    let ours = world.secret("es");
    world.api.edit(ES, "ns", "es", |es| es["spec"]["target"]["name"] = "theirs".into());
    world.settle().await;
    assert_eq!((state(&world, "es").as_str(), world.api.get(SECRETS, "ns", "theirs")), (FAILED, theirs));
    assert!(world.secret("es") == ours);
    adopt(&world).await;
    assert!(world.secret("theirs") == ours);
    operator.end().await;
}

#[tokio::test]
async fn labels_from_a_backup_do_not_allow_a_new_password() {
    let (lost, world) = (setting(), setting());
    lost.api.put(ES, "ns", "es", password(json!({})));
    lost.start("operator", |_| {}).await.end().await;
    let backup = lost.api.get(SECRETS, "ns", "es").unwrap();
    let restored = json!({"metadata": {"labels": backup["metadata"]["labels"]}, "data": backup["data"]});
    world.api.put(SECRETS, "ns", "es", restored);
    world.api.put(ES, "ns", "es", password(json!({})));
    world.start("operator", |_| {}).await.end().await;
    assert!(world.secret("es") == lost.secret("es"));
    assert_eq!(state(&world, "es"), FAILED);
    assert!(message(&world, "es").contains("creationPolicy None"), "{}", message(&world, "es"));

    // A sync that wrote nothing does not allow it either.
    let operator = world.start("operator", |_| {}).await;
    for (creation, expected) in [("None", SYNCED), ("Owner", FAILED)] {
        world.api.edit(ES, "ns", "es", |es| es["spec"]["target"]["creationPolicy"] = creation.into());
        world.pass(seconds(5)).await;
        assert!(world.secret("es") == lost.secret("es"), "{creation}");
        assert_eq!(state(&world, "es"), expected, "{creation}");
    }
    operator.end().await;
}

#[tokio::test]
async fn a_plan_reports_a_blocked_takeover() {
    for (es, adopts, verdict) in [
        (reading(json!({})), false, "unknown"),
        (reading(json!({})), true, "would change"),
        (password(json!({})), false, "unknown"),
        (password(json!({})), true, "would change"),
    ] {
        let world = setting();
        hand_made(&world, "es", &["password"]);
        world.api.put(ES, "ns", "es", es);
        if adopts {
            adopt(&world).await;
        }
        let report = coffer_operator::plan::run(world.config("plan"), world.options.clone()).await.unwrap();
        let entry = &report.items[0];
        assert_eq!(entry.verdict.to_string(), verdict, "{}", entry.detail);
        assert_eq!(entry.detail.contains("coffer.dev/adopt"), !adopts, "{}", entry.detail);
    }
}

#[tokio::test]
async fn a_renamed_external_secret_keeps_its_password() {
    for creation in ["Owner", "Orphan", "CreateOrMerge"] {
        for template in [Json::Null, json!({"data": {"encoded": "{{ b64enc .password }}"}})] {
            let world = setting();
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
    let mut world = setting();
    Tokens::install(&mut world);
    let es = with(generated("Token", "t", "1h"), "target", json!({"name": "db", "creationPolicy": "Orphan"}));
    world.api.put(ES, "ns", "old", es.clone());
    let operator = world.start("operator", |_| {}).await;
    delete_orphaning(&world, "old", "db").await;
    world.api.put(ES, "ns", "es", es);
    world.settle().await;
    assert_eq!((shown(world.secret("db")).as_str(), records(&world, "db")), ("token=2", 1));
    operator.end().await;
}

#[tokio::test]
async fn two_that_merge_do_not_share_a_password() {
    for (interval, after_deletion) in [("1h", SYNCED), ("2h", FAILED)] {
        let world = setting();
        let es = password(json!({"name": "db", "creationPolicy": "CreateOrMerge"}));
        world.api.put(ES, "ns", "old", es.clone());
        let operator = world.start("operator", |_| {}).await;
        let before = world.secret("db");
        world.api.put(ES, "ns", "es", with(es, "refreshInterval", json!(interval)));
        world.settle().await;
        assert_eq!(state(&world, "es"), FAILED, "{interval}");
        world.api.delete_object(ES, "ns", "old");
        world.settle().await;
        assert_eq!(state(&world, "es"), after_deletion, "{interval}");
        assert!(world.secret("db") == before, "{interval}");
        operator.end().await;
    }
}

#[tokio::test]
async fn a_deleted_orphan_target_is_reported_until_the_next_refresh() {
    let world = setting();
    world.api.put(ES, "ns", "es", reading(json!({"creationPolicy": "Orphan"})));
    let operator = world.start("operator", |_| {}).await;
    let (time, calls) = (refresh_time(&world), world.remote.calls());
    world.pass(seconds(1800)).await;
    world.api.delete_object(SECRETS, "ns", "es");
    world.settle().await;
    assert_eq!(state(&world, "es"), MISSING);
    assert!(message(&world, "es").contains("force-sync"), "{}", message(&world, "es"));
    world.api.take();
    world.pass(seconds(1200)).await;
    assert!(world.api.take().iter().all(|seen| seen.place.2 != "es"));
    assert_eq!((refresh_time(&world), world.remote.calls()), (time, calls));
    world.pass(seconds(601)).await;
    assert_eq!((state(&world, "es").as_str(), shown(world.secret("es")).as_str()), (SYNCED, "k=v"));
    operator.end().await;
}

#[tokio::test]
async fn a_restored_orphan_target_is_ready_without_a_refresh() {
    let target = json!({"creationPolicy": "Orphan"});
    for es in [reading(target.clone()), password(target)] {
        let world = setting();
        world.api.put(ES, "ns", "es", es);
        let operator = world.start("operator", |_| {}).await;
        let (time, backup) = (refresh_time(&world), world.api.get(SECRETS, "ns", "es").unwrap());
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
        let world = setting();
        let es = once(reading(json!({"creationPolicy": "CreateOrMerge"})));
        world.api.put(ES, "ns", "other", reading(json!({})));
        world.api.put(ES, "ns", "es", es.clone());
        let operator = world.start("operator", |_| {}).await;
        world.api.edit(ES, "ns", "es", |object| object["spec"][field] = mistake.clone());
        world.pass(seconds(60)).await;
        assert_ne!(state(&world, "es"), SYNCED, "{mistake}");
        let (time, calls) = (refresh_time(&world), world.remote.calls());
        world.api.edit(ES, "ns", "es", |object| object["spec"] = es["spec"].clone());
        world.settle().await;
        assert_eq!(state(&world, "es"), SYNCED, "{mistake}");
        assert_eq!((refresh_time(&world), world.remote.calls()), (time, calls), "{mistake}");
        operator.end().await;
    }
}

#[tokio::test]
async fn an_immutable_secret_with_other_values_says_so() {
    let world = setting();
    let es = |entry: &str| with(external_secret("s", "1m", &[entry]), "target", json!({"immutable": true}));
    let versions = || object(&world, "es")["metadata"]["annotations"]["coffer.dev/source-versions"].clone();
    world.api.put(ES, "ns", "es", es("k=k@1"));
    let operator = world.start("operator", |_| {}).await;
    world.pass(seconds(130)).await;
    assert_eq!(message(&world, "es"), "secret synced");
    world.remote.set("k", "new");
    world.api.edit(ES, "ns", "es", |object| object["spec"] = es("k=k@2")["spec"].clone());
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
    assert_eq!((shown(world.secret("es")).as_str(), versions()), ("k=new", json!(r#"{"k":"2"}"#)));
    assert_eq!(message(&world, "es"), "secret synced");
    operator.end().await;
}

#[tokio::test]
async fn a_failed_attempt_of_upstream_is_no_write() {
    for status in [json!({}), json!({"binding": {"name": "es"}})] {
        // Fields are not tracked, so that the Secret keeps the entry that ESO's label patch leaves.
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
        assert_eq!(shown(world.secret("es")), "a=by hand", "{status}");
        assert!(message(&world, "es").contains("a would be dropped"), "{}", message(&world, "es"));
    }
}

#[tokio::test]
async fn a_rename_does_not_delete_a_password_that_it_cannot_move() {
    for template in [Json::Null, json!({"data": {"encoded": "{{ b64enc .password }}"}})] {
        let world = setting();
        world.api.put(ES, "ns", "es", password(json!({"template": template})));
        world.start("operator", |_| {}).await.end().await;
        if template.is_null() {
            // ESO writes no record.
            world.api.edit(SECRETS, "ns", "es", |secret| {
                let annotations = secret["metadata"]["annotations"].as_object_mut().unwrap();
                annotations.retain(|key, _| !key.starts_with("coffer.dev/"));
            });
        }
        let before = world.secret("es");
        let operator = world.start("operator", |_| {}).await;
        for (name, expected) in [("new", FAILED), ("es", SYNCED), ("new", FAILED)] {
            world.api.edit(ES, "ns", "es", |es| es["spec"]["target"]["name"] = name.into());
            world.pass(seconds(5)).await;
            assert!(world.secret("es") == before && world.secret("new").is_none(), "{template} {name}");
            assert_eq!(state(&world, "es"), expected, "{template} {name}");
        }
        adopt(&world).await;
        assert!(world.secret("es").is_none() && world.secret("new").is_some(), "{template}");
        operator.end().await;
    }
}

#[tokio::test]
async fn a_plan_reports_a_rename_that_upstream_ignored() {
    let world = setting();
    world.api.put(ES, "ns", "es", once(reading(json!({"creationPolicy": "Orphan"}))));
    world.start("operator", |_| {}).await.end().await;
    world.api.edit(ES, "ns", "es", |es| es["spec"]["target"]["name"] = "new".into());
    let report = coffer_operator::plan::run(world.config("plan"), world.options.clone()).await.unwrap();
    assert_eq!(report.items[0].verdict.to_string(), "would change");
}

#[tokio::test]
async fn a_repair_does_not_replace_a_password_that_upstream_generated() {
    type Edit = fn(&mut Json);
    let edits: [(Edit, &str, bool); 3] = [
        (|secret| secret["metadata"]["labels"] = json!({}), SYNCED, true),
        (|secret| secret["data"]["user"] = encode("x").into(), FAILED, true),
        (|secret| secret["data"] = json!({}), SYNCED, false),
    ];
    for (edit, expected, kept) in edits {
        let world = setting();
        let template = json!({"mergePolicy": "Merge", "data": {"user": "app"}});
        world.api.put(ES, "ns", "es", password(json!({"template": template})));
        world.start("operator", |_| {}).await.end().await;
        let before = world.secret("es").unwrap()["password"].clone();
        world.api.edit(SECRETS, "ns", "es", |secret| {
            let annotations = secret["metadata"]["annotations"].as_object_mut().unwrap();
            annotations.retain(|key, _| !key.starts_with("coffer.dev/"));
            edit(secret);
        });
        world.start("operator", |_| {}).await.end().await;
        let after = world.secret("es").unwrap()["password"].clone();
        assert_eq!((state(&world, "es").as_str(), after == before, after.len()), (expected, kept, 24));
    }
}

#[tokio::test]
async fn a_merge_target_that_appears_later_is_written() {
    let world = setting();
    world.api.put(ES, "ns", "es", once(reading(json!({"name": "shared", "creationPolicy": "Merge"}))));
    let operator = world.start("operator", |_| {}).await;
    let target = json!({"creationPolicy": "CreateOrMerge"});
    world.api.put(ES, "ns", "shared", with(external_secret("s", "1h", &["other=k"]), "target", target));
    world.pass(seconds(5)).await;
    assert_eq!(
        (shown(world.secret("shared")).as_str(), state(&world, "es").as_str()),
        ("k=v other=v", SYNCED)
    );
    operator.end().await;
}

#[tokio::test]
async fn a_merge_restores_its_keys_in_a_target_that_was_created_again() {
    for case in ["by hand", "refreshed", "refreshed while down"] {
        let world = setting();
        let other = with(external_secret("s", "1h", &["a=k"]), "target", json!({"creationPolicy": "Orphan"}));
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
        assert!(shown(world.secret("shared")).ends_with(" k=v"), "{case}");
        operator.end().await;
    }
}

#[tokio::test]
async fn a_password_stays_with_its_key_when_entries_move() {
    let entries = |keys: &[&str]| -> Json {
        let source = json!({"generatorRef": {"kind": "Password", "name": "p"}});
        let entry = |key| json!({"sourceRef": source, "rewrite": [{"regexp": {"source": "password", "target": key}}]});
        keys.iter().map(entry).collect()
    };
    for (edited, expected) in [
        (&["admin", "db"][..], SYNCED),
        (&["cache", "db", "admin"], SYNCED),
        (&["admin"], FAILED),
        (&["database", "admin"], FAILED),
    ] {
        let world = setting();
        let object = password(json!({"template": {"mergePolicy": "Merge", "data": {"user": "app"}}}));
        world.api.put(ES, "ns", "es", with(object, "dataFrom", entries(&["db", "admin"])));
        let operator = world.start("operator", |_| {}).await;
        let before = world.secret("es").unwrap();
        world.api.edit(ES, "ns", "es", |es| es["spec"]["dataFrom"] = entries(edited));
        world.api.edit(SECRETS, "ns", "es", |secret| secret["data"]["user"] = encode("x").into());
        world.pass(seconds(5)).await;
        let after = world.secret("es").unwrap();
        assert!(after["admin"] == before["admin"], "{edited:?}");
        assert!(after["db"] == before["db"], "{edited:?}");
        assert_eq!(state(&world, "es"), expected, "{edited:?}");
        operator.end().await;
    }
}

#[tokio::test]
async fn a_second_external_secret_does_not_overwrite_a_lasting_password() {
    for (first, second) in [("Orphan", "Owner"), ("CreateOrMerge", "Merge")] {
        let world = setting();
        world.api.put(ES, "ns", "es", password(json!({"creationPolicy": first})));
        let operator = world.start("operator", |_| {}).await;
        let before = world.secret("es");
        let target = json!({"name": "es", "creationPolicy": second});
        world.api.put(ES, "ns", "copy", with(external_secret("s", "1h", &["password=k"]), "target", target));
        world.pass(seconds(5)).await;
        assert!(world.secret("es") == before, "{first}");
        assert!(message(&world, "copy").contains("password would be replaced"), "{first}");
        operator.end().await;
    }
}

#[tokio::test]
async fn a_merge_does_not_permit_dropping_keys_later() {
    for (creation, recreated) in [("Owner", false), ("Owner", true), ("Orphan", false), ("Orphan", true)] {
        let world = setting();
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
        assert_eq!(shown(world.secret("es")), "k=v theirs=by hand", "{creation} {recreated}");
        assert!(message(&world, "es").contains("theirs would be dropped"), "{creation} {recreated}");
        operator.end().await;
    }
}

#[tokio::test]
async fn the_password_of_an_immutable_target_moves_with_its_name() {
    let world = setting();
    world.api.put(
        ES,
        "ns",
        "es",
        with(generated("Password", "p", "1h"), "target", json!({"immutable": true})),
    );
    let operator = world.start("operator", |_| {}).await;
    let before = world.secret("es");
    world.pass(seconds(4000)).await;
    world.api.edit(ES, "ns", "es", |es| es["spec"]["target"]["name"] = "new".into());
    world.pass(seconds(5)).await;
    assert!(world.secret("new") == before && world.secret("es").is_none());
    operator.end().await;
}

#[tokio::test]
async fn a_mistyped_target_claims_no_secret_with_other_values() {
    for immutable in [true, false] {
        let world = setting();
        let theirs = hand_made(&world, "typo", &["k"]);
        world.api.put(ES, "ns", "es", reading(json!({"name": "typo", "immutable": immutable})));
        let report = coffer_operator::plan::run(world.config("plan"), world.options.clone()).await.unwrap();
        assert_eq!(report.items[0].verdict.to_string(), "unknown");
        let operator = world.start("operator", |_| {}).await;
        assert_eq!(state(&world, "es"), FAILED);
        world.api.edit(ES, "ns", "es", |es| es["spec"]["target"]["name"] = "es".into());
        world.pass_collecting(seconds(5)).await;
        assert_eq!((world.api.get(SECRETS, "ns", "typo"), state(&world, "es").as_str()), (theirs, SYNCED));
        operator.end().await;
    }
}

#[tokio::test]
async fn a_rename_onto_an_earlier_password_keeps_both() {
    for immutable in [true, false] {
        let world = setting();
        let named = |name| password(json!({"name": name, "immutable": immutable}));
        world.api.put(ES, "ns", "es", named("right"));
        let operator = world.start("operator", |_| {}).await;
        delete_orphaning(&world, "es", "right").await;
        world.api.put(ES, "ns", "es", named("typo"));
        world.settle().await;
        let before = ["right", "typo"].map(|name| world.secret(name));
        world.api.edit(ES, "ns", "es", |es| es["spec"]["target"]["name"] = "right".into());
        world.pass_collecting(seconds(5)).await;
        assert!(["right", "typo"].map(|name| world.secret(name)) == before, "{immutable}");
        assert_eq!(state(&world, "es"), FAILED);
        operator.end().await;
    }
}

#[tokio::test]
async fn a_pruned_external_secret_leaves_its_password_to_a_waiting_successor() {
    let world = setting();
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
async fn a_template_that_omits_a_lasting_password_is_not_applied() {
    for case in ["created again", "renamed", "repaired"] {
        let world = setting();
        let omitting = json!({"data": {"user": "app"}});
        world.api.put(
            ES,
            "ns",
            "es",
            password(json!({"template": {"mergePolicy": "Merge", "data": omitting["data"]}})),
        );
        let operator = world.start("operator", |_| {}).await;
        let before = world.secret("es").unwrap()["password"].clone();
        let edited =
            password(json!({"template": omitting, "name": if case == "renamed" { "new" } else { "es" }}));
        if case == "created again" {
            delete_orphaning(&world, "es", "es").await;
            world.api.put(ES, "ns", "es", edited);
        } else {
            world.api.edit(ES, "ns", "es", |es| es["spec"] = edited["spec"].clone());
            world.api.edit(SECRETS, "ns", "es", |secret| secret["data"]["user"] = encode("x").into());
        }
        world.pass(seconds(5)).await;
        assert!(world.secret("es").unwrap()["password"] == before, "{case}");
        assert!(message(&world, "es").contains("the template omits"), "{case}");
        operator.end().await;
    }
}

#[tokio::test]
async fn the_orphan_of_a_living_external_secret_is_not_overwritten() {
    let world = setting();
    world.remote.set("other", "w");
    world.api.put(ES, "ns", "es", reading(json!({"creationPolicy": "Orphan"})));
    let operator = world.start("operator", |_| {}).await;
    world.api.put(
        ES,
        "ns",
        "typo",
        with(external_secret("s", "1h", &["k=other"]), "target", json!({"name": "es"})),
    );
    world.settle().await;
    assert_eq!((shown(world.secret("es")).as_str(), state(&world, "typo").as_str()), ("k=v", FAILED));
    operator.end().await;
}

#[tokio::test]
async fn leaving_the_owner_policy_also_releases_an_earlier_target() {
    let world = setting();
    world.api.put(ES, "ns", "es", password(json!({})));
    let operator = world.start("operator", |_| {}).await;
    world
        .api
        .edit(ES, "ns", "es", |es| es["spec"]["target"] = json!({"name": "new", "creationPolicy": "None"}));
    world.settle().await;
    world.api.delete_object(ES, "ns", "es");
    world.pass_collecting(seconds(5)).await;
    assert!(world.secret("es").is_some());
    operator.end().await;
}

#[tokio::test]
async fn neither_a_plan_nor_a_condition_takes_an_absent_target_for_success() {
    let world = setting();
    world.api.put(ES, "ns", "es", password(json!({"creationPolicy": "Orphan"})));
    world.api.put(ES, "ns", "moved", reading(json!({"deletionPolicy": "Delete"})));
    let operator = world.start("operator", |_| {}).await;
    world.api.delete_object(SECRETS, "ns", "es");
    world.api.edit(ES, "ns", "moved", |es| {
        es["spec"]["target"]["name"] = "new".into();
        es["spec"]["data"][0]["remoteRef"]["key"] = "typo".into();
    });
    world.settle().await;
    assert_eq!((state(&world, "moved").as_str(), shown(world.secret("moved")).as_str()), (FAILED, "k=v"));
    let report = coffer_operator::plan::run(world.config("plan"), world.options.clone()).await.unwrap();
    assert_eq!(report.items[0].verdict.to_string(), "unknown");
    operator.end().await;
}

#[tokio::test]
async fn a_secret_that_a_person_made_in_place_of_an_orphan_is_a_takeover() {
    let world = setting();
    world.api.put(ES, "ns", "es", reading(json!({"creationPolicy": "Orphan"})));
    let operator = world.start("operator", |_| {}).await;
    world.api.delete_object(SECRETS, "ns", "es");
    let theirs = hand_made(&world, "es", &["k", "more"]);
    world.pass(seconds(8000)).await;
    assert_eq!((world.api.get(SECRETS, "ns", "es"), state(&world, "es").as_str()), (theirs, FAILED));
    operator.end().await;
}

#[tokio::test]
async fn a_random_value_of_a_template_lasts_like_a_generated_one() {
    let world = setting();
    let template = json!({"mergePolicy": "Merge", "data": {"salt": "{{ randAlphaNum 16 }}"}});
    let object = once(reading(json!({"template": template})));
    world.api.put(ES, "ns", "es", object.clone());
    let operator = world.start("operator", |_| {}).await;
    let before = world.secret("es").unwrap()["salt"].clone();
    delete_orphaning(&world, "es", "es").await;
    world.api.put(ES, "ns", "es", object);
    world.pass(seconds(5)).await;
    assert_eq!(state(&world, "es"), SYNCED);
    world.api.edit(SECRETS, "ns", "es", |secret| secret["data"]["k"] = encode("x").into());
    world.pass(seconds(5)).await;
    assert!(world.secret("es").unwrap()["salt"] == before);
    assert!(message(&world, "es").contains("salt would be replaced"), "{}", message(&world, "es"));
    operator.end().await;
}

#[tokio::test]
async fn a_backup_does_not_bring_back_a_revoked_token() {
    for creation in ["Owner", "Orphan"] {
        let mut world = setting();
        let tokens = Tokens::install(&mut world);
        world.api.put(
            ES,
            "ns",
            "es",
            with(generated("Token", "t", "1h"), "target", json!({"creationPolicy": creation})),
        );
        let operator = world.start("operator", |_| {}).await;
        let backup = world.api.get(SECRETS, "ns", "es").unwrap();
        world.pass(seconds(3 * 3600 + 600)).await;
        world.api.edit(SECRETS, "ns", "es", |secret| {
            secret["data"] = backup["data"].clone();
            secret["metadata"]["annotations"] = backup["metadata"]["annotations"].clone();
        });
        world.settle().await;
        let token: u64 = world.secret("es").unwrap()["token"].parse().unwrap();
        assert!(tokens.0.lock().live.contains(&token), "{creation} {token}");
        operator.end().await;
    }
}

#[tokio::test]
async fn a_random_value_of_a_template_outlasts_the_loss_of_the_metadata() {
    let world = setting();
    let template = json!({"data": {"salt": "{{ randAlphaNum 16 }}"}});
    world.api.put(ES, "ns", "es", once(reading(json!({"template": template}))));
    let operator = world.start("operator", |_| {}).await;
    let before = world.secret("es");
    world.api.edit(SECRETS, "ns", "es", |secret| {
        secret["metadata"]["labels"] = json!({});
        secret["metadata"]["annotations"] = json!({});
    });
    world.pass(seconds(5)).await;
    assert!(world.secret("es") == before);
    assert_eq!(state(&world, "es"), SYNCED);
    operator.end().await;
}

#[tokio::test]
async fn renaming_a_target_that_the_deletion_policy_removed_is_no_failure() {
    let world = setting();
    world.api.put(ES, "ns", "es", reading(json!({"deletionPolicy": "Delete"})));
    let operator = world.start("operator", |_| {}).await;
    world.remote.remove("k");
    world.pass(seconds(4000)).await;
    assert!(world.secret("es").is_none());
    world.api.edit(ES, "ns", "es", |es| es["spec"]["target"]["name"] = "new".into());
    world.pass(seconds(5)).await;
    assert_eq!(state(&world, "es"), "True SecretDeleted");
    operator.end().await;
}

#[tokio::test]
async fn a_removed_generator_loses_no_password_at_a_later_repair() {
    let world = setting();
    let plain = once(reading(json!({})));
    world.api.put(
        ES,
        "ns",
        "es",
        with(plain.clone(), "dataFrom", password(json!({}))["spec"]["dataFrom"].clone()),
    );
    let operator = world.start("operator", |_| {}).await;
    let before = world.secret("es").unwrap()["password"].clone();
    world.api.edit(ES, "ns", "es", |es| es["spec"] = plain["spec"].clone());
    world.api.edit(SECRETS, "ns", "es", |secret| secret["data"]["k"] = encode("x").into());
    world.pass(seconds(5)).await;
    assert!(world.secret("es").unwrap()["password"] == before);
    assert!(message(&world, "es").contains("no longer generates password"), "{}", message(&world, "es"));
    world.api.edit(SECRETS, "ns", "es", |secret| secret["data"] = json!({}));
    world.pass(seconds(5)).await;
    assert_eq!((shown(world.secret("es")).as_str(), state(&world, "es").as_str()), ("k=v", SYNCED));
    operator.end().await;
}

#[tokio::test]
async fn a_removed_generator_blocks_only_a_rename_that_deletes_its_password() {
    for (policy, expected) in [("Owner", FAILED), ("Orphan", SYNCED)] {
        let world = setting();
        world.api.put(ES, "ns", "es", password(json!({"creationPolicy": policy})));
        let operator = world.start("operator", |_| {}).await;
        let before = world.secret("es").unwrap()["password"].clone();
        let renamed = once(reading(json!({"creationPolicy": policy, "name": "new"})));
        world.api.edit(ES, "ns", "es", |es| es["spec"] = renamed["spec"].clone());
        world.pass(seconds(5)).await;
        assert!(world.secret("es").unwrap()["password"] == before, "{policy}");
        assert_eq!(state(&world, "es"), expected, "{policy}");
        assert_eq!(world.secret("new").is_some(), expected == SYNCED, "{policy}");
        operator.end().await;
    }
}

fn config_map() -> Json {
    json!({"apiVersion": "v1", "kind": "ConfigMap"})
}

#[tokio::test]
async fn a_generic_target_of_the_same_name_is_no_successor() {
    let world = setting();
    world.api.put(ES, "ns", "old", password(json!({"name": "t"})));
    world.api.put(ES, "ns", "generic", password(json!({"name": "t", "manifest": config_map()})));
    let operator = world.start("operator", |_| {}).await;
    assert!(world.secret("t").is_some());
    world.api.delete_object(ES, "ns", "old");
    world.pass_collecting(seconds(5)).await;
    assert!(world.secret("t").is_none());
    operator.end().await;
}

#[tokio::test]
async fn a_generic_target_of_the_same_name_is_no_writer() {
    let world = setting();
    world.remote.set("other", "w");
    world.api.put(ES, "ns", "es", reading(json!({"creationPolicy": "Orphan"})));
    let operator = world.start("operator", |_| {}).await;
    world.api.edit(ES, "ns", "es", |es| es["spec"]["target"]["manifest"] = config_map());
    world.settle().await;
    let new = with(external_secret("s", "1h", &["k=other"]), "target", json!({"name": "es"}));
    world.api.put(ES, "ns", "new", new);
    world.settle().await;
    assert_eq!((shown(world.secret("es")).as_str(), state(&world, "new").as_str()), ("k=w", SYNCED));
    operator.end().await;
}

#[tokio::test]
async fn a_generic_target_keeps_a_lasting_password_after_an_edit_or_a_lost_status() {
    for creation in ["Owner", "Orphan"] {
        let mut world = setting();
        world.options.generic_targets = true;
        world.api.put(
            ES,
            "ns",
            "es",
            password(json!({"creationPolicy": creation, "manifest": config_map()})),
        );
        let mut operator = world.start("operator", |_| {}).await;
        let value = || world.api.get("configmaps", "ns", "es").unwrap()["data"]["password"].clone();
        let before = value();
        assert!(before.is_string());
        if creation == "Owner" {
            world.api.edit("configmaps", "ns", "es", |target| target["data"]["user"] = "app".into());
        } else {
            operator.end().await;
            world.api.edit(ES, "ns", "es", |es| es["status"] = json!({}));
            operator = world.start("operator", |_| {}).await;
        }
        world.pass(seconds(5)).await;
        assert!(value() == before, "{creation}");
        assert!(message(&world, "es").contains("would replace its generated values"), "{creation}");
        adopt(&world).await;
        assert!(value() != before, "{creation}");
        assert_eq!(state(&world, "es"), "True ResourceSynced");
        operator.end().await;
    }
}

#[tokio::test]
async fn only_a_call_of_a_random_function_blocks_a_repair() {
    for (text, expected) in
        [(r#"uuidv4 <</* genCA */>><< "randAlphaNum" >>"#, SYNCED), ("<< randAlphaNum 16 >>", FAILED)]
    {
        let mut world = setting();
        (world.options.template_left_delimiter, world.options.template_right_delimiter) =
            ("<<".into(), ">>".into());
        // It renders another value after the store has changed.
        let template = json!({"mergePolicy": "Merge", "data": {"text": format!("{text}<< .k >>")}});
        world.api.put(ES, "ns", "es", once(reading(json!({"template": template}))));
        let operator = world.start("operator", |_| {}).await;
        world.remote.set("k", "w");
        world.pass(seconds(60)).await;
        world.api.edit(SECRETS, "ns", "es", |secret| secret["data"]["k"] = encode("x").into());
        world.pass(seconds(5)).await;
        assert_eq!(state(&world, "es"), expected, "{text}");
        operator.end().await;
    }
}

fn uid(world: &World, name: &str) -> Option<Json> {
    world.api.get(SECRETS, "ns", name).map(|secret| secret["metadata"]["uid"].clone())
}

/// Applies `new` beside the ExternalSecret `old`, and then prunes that.
async fn replace_old(world: &World, new: Json) {
    world.api.put(ES, "ns", "es", new);
    world.settle().await;
    world.api.delete_object(ES, "ns", "old");
    world.pass_collecting(seconds(5)).await;
}

#[tokio::test]
async fn a_pruned_external_secret_hands_its_secret_over() {
    let target = json!({"name": "t", "deletionPolicy": "Delete"});
    let other = with(external_secret("s", "1h", &["other=k"]), "target", target.clone());
    for (old, new, expected) in [
        (rotating(target.clone()), rotating(target.clone()), None),
        (rotating(target.clone()), password(target.clone()), None),
        (reading(target.clone()), reading(target.clone()), None),
        (reading(target.clone()), once(other.clone()), Some("other=v")),
        (rotating(target.clone()), other.clone(), Some("other=v")),
        (reading(target.clone()), reading(json!({"name": "t", "creationPolicy": "Merge"})), None),
    ] {
        let world = setting();
        world.api.put(ES, "ns", "old", old);
        let operator = world.start("operator", |_| {}).await;
        let (identity, before) = (uid(&world, "t"), shown(world.secret("t")));
        replace_old(&world, new.clone()).await;
        assert_eq!((uid(&world, "t"), state(&world, "es").as_str()), (identity, SYNCED), "{new}");
        assert!(shown(world.secret("t")) == expected.unwrap_or(&before), "{new}");
        operator.end().await;
    }
}

#[tokio::test]
async fn a_secret_is_created_again_for_a_successor_that_could_not_update_it() {
    for new in [password(json!({"name": "t"})), reading(json!({"name": "t", "template": {"type": "other"}}))]
    {
        let world = setting();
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
async fn a_secret_is_not_deleted_for_a_successor_that_could_not_create_it() {
    let (typed, frozen) =
        (json!({"name": "t", "template": {"type": "other"}}), json!({"name": "t", "immutable": true}));
    let broken = json!({"name": "t", "template": {"type": "other", "data": {"k": "{{ .typo }}"}}});
    for (entry, target, ends_well) in [
        ("k=late", typed.clone(), true),
        ("k=late", frozen, true),
        (
            "k=k",
            json!({"name": "t", "creationPolicy": "Orphan", "template": {"type": "kubernetes.io/tls"}}),
            false,
        ),
        ("k=k", json!({"name": "t", "template": {"type": "kubernetes.io/tls"}}), false),
        ("k=late", json!({"name": "t", "deletionPolicy": "Delete", "template": {"type": "other"}}), false),
        ("k=late", typed, false),
        ("k=k", broken, false),
    ] {
        let world = setting();
        world.api.put(ES, "ns", "old", reading(json!({"name": "t"})));
        let operator = world.start("operator", |_| {}).await;
        replace_old(&world, with(external_secret("s", "1h", &[entry]), "target", target.clone())).await;
        world.pass_collecting(seconds(600)).await;
        assert_eq!(shown(world.secret("t")), "k=v", "{target}");
        assert!(world.events("old").contains("until ExternalSecret es"), "{target}: {}", world.events("es"));
        if ends_well {
            world.remote.set("late", "new");
        } else {
            world.api.delete_object(ES, "ns", "es");
        }
        world.pass(seconds(1200)).await;
        world.pass_collecting(seconds(5)).await;
        assert_eq!(shown(world.secret("t")), if ends_well { "k=new" } else { "-" }, "{target}");
        operator.end().await;
    }
}

#[tokio::test]
async fn a_secret_goes_with_a_successor_that_never_synced() {
    let world = setting();
    world.api.put(ES, "ns", "old", reading(json!({"name": "t"})));
    let operator = world.start("operator", |_| {}).await;
    replace_old(&world, with(external_secret("s", "1h", &["k=typo"]), "target", json!({"name": "t"}))).await;
    assert_eq!((shown(world.secret("t")).as_str(), state(&world, "es").as_str()), ("k=v", FAILED));
    assert!(world.events("es").contains("deleted ExternalSecret old"), "{}", world.events("es"));
    world.api.delete_object(ES, "ns", "es");
    world.pass_collecting(seconds(5)).await;
    assert!(world.secret("t").is_none());
    operator.end().await;
}

#[tokio::test]
async fn a_hand_over_rotates_a_token() {
    for (policy, retires) in [("Periodic", true), ("CreatedOnce", false)] {
        let mut world = setting();
        let tokens = Tokens::install(&mut world);
        let es = with(generated("Token", "t", "1h"), "target", json!({"name": "db"}));
        let es = with(es, "refreshPolicy", json!(policy));
        world.api.put(ES, "ns", "old", es.clone());
        let operator = world.start("operator", |_| {}).await;
        world.pass(seconds(5)).await;
        replace_old(&world, es).await;
        world.pass(seconds(600)).await;
        assert_eq!((shown(world.secret("db")).as_str(), state(&world, "es").as_str()), ("token=2", SYNCED));
        assert_eq!(tokens.0.lock().live, [1, 2], "{policy}");
        world.pass(seconds(3600)).await;
        assert_eq!(tokens.0.lock().live, if retires { [2, 3] } else { [1, 2] }, "{policy}");
        operator.end().await;
    }
}

#[tokio::test]
async fn a_password_that_outlived_its_external_secret_is_not_overwritten() {
    for template in [Json::Null, json!({"data": {"password": "{{ b64enc .password }}"}})] {
        for creation in ["Owner", "Merge"] {
            let world = setting();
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
                with(external_secret("s", "1h", &["password=k"]), "target", target),
            );
            world.settle().await;
            assert!(world.secret("t") == before, "{template} {creation}");
            assert!(message(&world, "es").contains("password would be replaced"), "{template} {creation}");
            adopt(&world).await;
            assert_eq!(shown(world.secret("t")), "password=v");
            operator.end().await;
        }
    }
}

#[tokio::test]
async fn a_secret_that_was_taken_over_is_released_instead_of_deleted() {
    for origin in ["by hand", "Orphan", "CreateOrMerge", "empty", "adopted"] {
        for end in ["renamed", "deleted", "missing"] {
            let world = setting();
            let operator = world.start("operator", |_| {}).await;
            if matches!(origin, "Orphan" | "CreateOrMerge") {
                world.api.put(ES, "ns", "theirs", reading(json!({"creationPolicy": origin})));
                world.settle().await;
                world.api.delete_object(ES, "ns", "theirs");
            } else {
                let value = if origin == "empty" { "" } else { "v" };
                world.api.put(SECRETS, "ns", "theirs", json!({"data": {"k": encode(value)}}));
            }
            world.settle().await;
            let policy = if end == "missing" { "Delete" } else { "Retain" };
            world.api.put(ES, "ns", "es", reading(json!({"name": "theirs", "deletionPolicy": policy})));
            // The record has to outlast a refresh.
            world.pass(seconds(4000)).await;
            assert_eq!(state(&world, "es"), SYNCED, "{origin}");
            if origin == "adopted" {
                adopt(&world).await;
            }
            match end {
                "renamed" => world.api.edit(ES, "ns", "es", |es| es["spec"]["target"]["name"] = "es".into()),
                "deleted" => world.api.delete_object(ES, "ns", "es"),
                _ => world.remote.remove("k"),
            }
            world.pass_collecting(seconds(4000)).await;
            let stays = !matches!(origin, "empty" | "adopted");
            assert_eq!(shown(world.secret("theirs")), if stays { "k=v" } else { "-" }, "{origin} {end}");
            assert_eq!(world.events("es").contains("was released"), stays, "{origin} {end}");
            assert!(owners(&world, "theirs").is_empty(), "{origin} {end}");
            operator.end().await;
        }
    }
}

pub(crate) fn owners(world: &World, name: &str) -> Vec<String> {
    let secret = world.api.get(SECRETS, "ns", name).unwrap_or_default();
    let references = secret["metadata"]["ownerReferences"].as_array().into_iter().flatten();
    references.map(|reference| reference["name"].as_str().unwrap().to_owned()).collect()
}

#[tokio::test]
async fn a_periodic_generator_does_not_get_a_lasting_password() {
    for (old, expected, outlasts) in [
        (password(json!({"name": "t", "creationPolicy": "Orphan"})), FAILED, true),
        (rotating(json!({"name": "t", "creationPolicy": "Orphan"})), SYNCED, true),
        (password(json!({"name": "t"})), FAILED, false),
    ] {
        let world = setting();
        world.api.put(ES, "ns", "old", old.clone());
        let operator = world.start("operator", |_| {}).await;
        let before = world.secret("t");
        if outlasts {
            world.api.delete_object(ES, "ns", "old");
            world.settle().await;
        }
        replace_old(&world, rotating(json!({"name": "t"}))).await;
        assert_eq!(state(&world, "es"), expected, "{old}");
        assert!(world.secret("t") == before, "{old}");
        let report = coffer_operator::plan::run(world.config("plan"), world.options.clone()).await.unwrap();
        assert_eq!(
            report.items[0].detail.contains("password would be replaced"),
            expected == FAILED,
            "{old}"
        );
        world.api.delete_object(ES, "ns", "es");
        world.pass_collecting(seconds(5)).await;
        assert!(world.secret("t") == before, "{old}");
        operator.end().await;
    }
}

#[tokio::test]
async fn a_restored_status_of_a_later_generation_is_no_edit() {
    for policy in ["OnChange", "Periodic"] {
        let world = setting();
        world.api.put(ES, "ns", "es", with(rotating(json!({})), "refreshPolicy", json!(policy)));
        let operator = world.start("operator", |_| {}).await;
        world.api.edit(ES, "ns", "es", |es| es["spec"]["refreshInterval"] = "2h".into());
        world.pass(seconds(5)).await;
        let (before, backup) = (world.secret("es"), object(&world, "es"));
        let mut secret = world.api.get(SECRETS, "ns", "es").unwrap();
        world.api.delete_object(ES, "ns", "es");
        world.pass_collecting(seconds(5)).await;
        operator.end().await;
        secret["metadata"]["ownerReferences"] = Json::Null;
        world.api.put(SECRETS, "ns", "es", secret);
        world.api.put(ES, "ns", "es", backup);
        let operator = world.start("operator", |_| {}).await;
        world.pass(seconds(5)).await;
        assert!(world.secret("es") == before, "{policy}");
        assert_eq!(state(&world, "es"), SYNCED, "{policy}");
        world.api.edit(ES, "ns", "es", |es| es["metadata"]["annotations"] = json!({"force-sync": "1"}));
        world.pass(seconds(5)).await;
        assert!(world.secret("es") != before, "{policy}");
        operator.end().await;
    }
}

#[tokio::test]
async fn a_restored_status_keeps_a_password_but_no_revoked_token() {
    for policy in ["Periodic", "CreatedOnce"] {
        let mut world = setting();
        let tokens = Tokens::install(&mut world);
        let mut es = with(generated("Token", "t", "1h"), "refreshPolicy", json!(policy));
        es["spec"]["dataFrom"]
            .as_array_mut()
            .unwrap()
            .push(rotating(json!({}))["spec"]["dataFrom"][0].clone());
        world.api.put(ES, "ns", "es", es);
        let operator = world.start("operator", |_| {}).await;
        let (before, backup) = (world.secret("es").unwrap(), object(&world, "es"));
        let mut secret = world.api.get(SECRETS, "ns", "es").unwrap();
        world.api.delete_object(ES, "ns", "es");
        world.pass_collecting(seconds(61)).await;
        operator.end().await;
        assert!(tokens.0.lock().live.is_empty(), "{policy}");
        secret["metadata"]["ownerReferences"] = Json::Null;
        world.api.put(SECRETS, "ns", "es", secret);
        world.api.put(ES, "ns", "es", backup);
        let report = coffer_operator::plan::run(world.config("plan"), world.options.clone()).await.unwrap();
        assert!(!report.is_unchanged(), "{policy}");
        let operator = world.start("operator", |_| {}).await;
        world.pass(seconds(5)).await;
        let after = world.secret("es").unwrap();
        assert!(after["password"] == before["password"], "{policy}");
        assert_eq!((after["token"].as_str(), state(&world, "es").as_str()), ("2", SYNCED), "{policy}");
        operator.end().await;
    }
}

#[tokio::test]
async fn an_edit_of_the_target_policies_keeps_a_password() {
    for policy in ["OnChange", "Periodic"] {
        for template in [Json::Null, json!({"data": {"encoded": "{{ b64enc .password }}"}})] {
            let world = setting();
            let es = with(rotating(json!({"template": template})), "refreshPolicy", json!(policy));
            world.api.put(ES, "ns", "es", es);
            let operator = world.start("operator", |_| {}).await;
            let before = world.secret("es");
            for (field, value) in [
                ("creationPolicy", "Orphan"),
                ("creationPolicy", "None"),
                ("creationPolicy", "Owner"),
                ("deletionPolicy", "Delete"),
            ] {
                world.api.edit(ES, "ns", "es", |es| {
                    es["spec"]["target"][field] = value.into();
                    let applied = json!({"spec": es["spec"]}).to_string();
                    es["metadata"]["annotations"] =
                        json!({"kubectl.kubernetes.io/last-applied-configuration": applied});
                });
                world.pass(seconds(5)).await;
                assert!(world.secret("es") == before, "{policy} {template} {value}");
                assert_eq!(state(&world, "es"), SYNCED, "{policy} {template} {value}");
            }
            world.api.edit(ES, "ns", "es", |es| es["metadata"]["annotations"] = json!({"force-sync": "1"}));
            world.settle().await;
            assert!(world.secret("es") != before, "{policy} {template}");
            operator.end().await;
        }
    }
}

#[tokio::test]
async fn an_orphan_that_lost_a_key_is_not_ready() {
    let world = setting();
    world.api.put(ES, "ns", "es", once(reading(json!({"creationPolicy": "Orphan"}))));
    let operator = world.start("operator", |_| {}).await;
    for (data, expected, verdict) in
        [(json!({}), MISSING, "unknown"), (json!({"k": encode("v")}), SYNCED, "unchanged")]
    {
        world.api.edit(SECRETS, "ns", "es", |secret| secret["data"] = data);
        world.settle().await;
        let report = coffer_operator::plan::run(world.config("plan"), world.options.clone()).await.unwrap();
        assert_eq!(state(&world, "es"), expected);
        assert_eq!(report.items[0].verdict.to_string(), verdict);
    }
    operator.end().await;
}

#[tokio::test]
async fn a_plan_reports_a_generator_whose_target_has_another_owner() {
    let world = setting();
    world.api.put(ES, "ns", "old", rotating(json!({"name": "t"})));
    world.start("operator", |_| {}).await.end().await;
    world.api.put(ES, "ns", "es", rotating(json!({"name": "t"})));
    let report = coffer_operator::plan::run(world.config("plan"), world.options.clone()).await.unwrap();
    let entry = report.items.iter().find(|entry| entry.name == "es").unwrap();
    assert_eq!(entry.verdict.to_string(), "unknown");
    assert!(entry.detail.contains("owned by another ExternalSecret: old"), "{}", entry.detail);
}

#[tokio::test]
async fn a_policy_edit_keeps_an_encoded_password_beside_an_added_key() {
    let world = setting();
    let target = json!({"template": {"data": {"encoded": "{{ b64enc .password }}"}}});
    world.api.put(ES, "ns", "es", with(rotating(target), "refreshPolicy", json!("OnChange")));
    let operator = world.start("operator", |_| {}).await;
    world.api.edit(SECRETS, "ns", "es", |secret| secret["data"]["added"] = encode("by hand").into());
    world.settle().await;
    let before = world.secret("es");
    world.api.edit(ES, "ns", "es", |es| es["spec"]["target"]["deletionPolicy"] = "Delete".into());
    world.pass(seconds(5)).await;
    assert!(world.secret("es") == before);
    assert_eq!(state(&world, "es"), SYNCED);
    operator.end().await;
}

#[tokio::test]
async fn an_orphaning_deletion_hands_no_password_over() {
    let world = setting();
    let mut old = password(json!({"name": "t"}));
    old["metadata"] = json!({"finalizers": ["orphan"]});
    world.api.put(ES, "ns", "old", old);
    let operator = world.start("operator", |_| {}).await;
    let before = world.secret("t");
    let typo = with(external_secret("s", "1h", &["password=k"]), "target", json!({"name": "t"}));
    world.api.put(ES, "ns", "es", typo);
    world.settle().await;
    delete_orphaning(&world, "old", "t").await;
    assert!(world.secret("t") == before);
    assert!(message(&world, "es").contains("password would be replaced"), "{}", message(&world, "es"));
    operator.end().await;
}

#[tokio::test]
async fn an_immutable_successor_keeps_only_values_from_its_own_sources() {
    for (entry, expected, is_kept) in [("k=k", "k=v", true), ("other=k", "other=v", false)] {
        let world = setting();
        let target = json!({"name": "t", "immutable": true});
        world.api.put(ES, "ns", "old", reading(target.clone()));
        let operator = world.start("operator", |_| {}).await;
        let identity = uid(&world, "t");
        replace_old(&world, with(external_secret("s", "1h", &[entry]), "target", target)).await;
        assert_eq!((shown(world.secret("t")).as_str(), state(&world, "es").as_str()), (expected, SYNCED));
        assert_eq!(uid(&world, "t") == identity, is_kept, "{entry}");
        operator.end().await;
    }
}

#[tokio::test]
async fn a_successor_that_never_synced_releases_its_secret_as_an_orphan() {
    let world = setting();
    world.api.put(ES, "ns", "old", reading(json!({"name": "t"})));
    let operator = world.start("operator", |_| {}).await;
    replace_old(&world, with(external_secret("s", "1h", &["k=typo"]), "target", json!({"name": "t"}))).await;
    world.api.edit(ES, "ns", "es", |es| es["spec"]["target"]["creationPolicy"] = "Orphan".into());
    world.settle().await;
    world.api.delete_object(ES, "ns", "es");
    world.pass_collecting(seconds(5)).await;
    assert_eq!(shown(world.secret("t")), "k=v");
    operator.end().await;
}

#[tokio::test]
async fn a_successor_that_never_synced_hands_its_secret_on() {
    let target = json!({"name": "t"});
    let failing = with(external_secret("s", "1h", &["k=typo"]), "target", target.clone());
    let failing_password = with(password(target.clone()), "data", failing["spec"]["data"].clone());
    for (first, name, last, expected) in [
        (reading(target.clone()), "old", failing.clone(), FAILED),
        (reading(target.clone()), "third", failing.clone(), FAILED),
        (password(target.clone()), "old", password(target.clone()), SYNCED),
        (password(target.clone()), "old", failing_password, FAILED),
    ] {
        let world = setting();
        // A lasting password has no owner until a successor has written it.
        let is_stored = first["spec"]["dataFrom"].is_null();
        world.api.put(ES, "ns", "old", first);
        let operator = world.start("operator", |_| {}).await;
        let (identity, before) = (uid(&world, "t"), world.secret("t"));
        replace_old(&world, failing.clone()).await;
        assert_eq!(owners(&world, "t") == ["es"], is_stored, "{name} {last}");
        world.api.put(ES, "ns", name, last.clone());
        world.settle().await;
        world.api.delete_object(ES, "ns", "es");
        world.pass_collecting(seconds(5)).await;
        assert_eq!((uid(&world, "t"), state(&world, name).as_str()), (identity, expected), "{name} {last}");
        assert!(world.secret("t") == before, "{name} {last}");
        let is_owned = owners(&world, "t").iter().any(|owner| owner == name);
        assert_eq!(is_owned, is_stored || expected == SYNCED, "{name} {last}");
        operator.end().await;
    }
}

#[tokio::test]
async fn a_plan_says_that_a_merge_target_does_not_exist() {
    let merging = reading(json!({"creationPolicy": "Merge"}));
    for es in [merging.clone(), once(merging)] {
        let world = setting();
        hand_made(&world, "es", &["a"]);
        world.api.put(ES, "ns", "es", es);
        world.start("operator", |_| {}).await.end().await;
        world.api.edit(ES, "ns", "es", |es| es["spec"]["target"]["name"] = "typo".into());
        let report = coffer_operator::plan::run(world.config("plan"), world.options.clone()).await.unwrap();
        assert!(report.is_unchanged());
        assert!(report.items[0].detail.starts_with("the target does not exist"), "{report:?}");
    }
}

#[tokio::test]
async fn a_refused_deletion_says_that_the_secret_existed_before() {
    let world = setting();
    world.api.put(SECRETS, "ns", "es", json!({"data": {"k": encode("v")}}));
    world.api.put(ES, "ns", "es", reading(json!({"deletionPolicy": "Delete"})));
    let operator = world.start("operator", |_| {}).await;
    world.api.edit(ES, "ns", "es", |es| es["spec"]["data"][0]["remoteRef"]["key"] = "gone".into());
    world.pass(seconds(4000)).await;
    let events = world.events("es");
    assert!(events.contains("it existed before") && !events.contains("did not write"), "{events}");
    let report = coffer_operator::plan::run(world.config("plan"), world.options.clone()).await.unwrap();
    assert!(report.items[0].detail.contains("existed before"), "{report:?}");
    operator.end().await;
}

#[tokio::test]
async fn a_successor_needs_the_annotation_to_give_up_a_lasting_password() {
    let target = json!({"name": "t"});
    let stored = |entry| with(external_secret("s", "1h", &[entry]), "target", target.clone());
    for new in [rotating(target.clone()), stored("password=k"), stored("other=k")] {
        let world = setting();
        world.api.put(ES, "ns", "old", password(target.clone()));
        let operator = world.start("operator", |_| {}).await;
        let before = world.secret("t");
        replace_old(&world, new.clone()).await;
        world.pass_collecting(seconds(8000)).await;
        assert!(world.secret("t") == before && state(&world, "es") == FAILED, "{new}");
        adopt(&world).await;
        world.pass(seconds(4000)).await;
        assert!(world.secret("t") != before && state(&world, "es") == SYNCED, "{new}");
        operator.end().await;
    }
}

#[tokio::test]
async fn a_renamed_target_that_lacks_entries_leaves_the_earlier_secret() {
    for entries in [&["k=k"][..], &["k=k", "other=other"]] {
        let world = setting();
        world.remote.set("other", "o");
        let target = json!({"name": "t", "deletionPolicy": "Merge"});
        world.api.put(ES, "ns", "es", with(external_secret("s", "1h", entries), "target", target));
        let operator = world.start("operator", |_| {}).await;
        let before = world.secret("t");
        world.api.edit(ES, "ns", "es", |es| {
            es["spec"]["target"]["name"] = "new".into();
            es["spec"]["data"][0]["remoteRef"]["key"] = "typo".into();
        });
        world.pass(seconds(60)).await;
        assert!(world.secret("t") == before && state(&world, "es") == FAILED);
        world.api.edit(ES, "ns", "es", |es| es["spec"]["data"][0]["remoteRef"]["key"] = "k".into());
        world.pass(seconds(60)).await;
        assert!(world.secret("new") == before && world.secret("t").is_none());
        operator.end().await;
    }
}

#[tokio::test]
async fn a_lasting_password_outlasts_another_spec_under_the_same_name() {
    let target = json!({"name": "t", "creationPolicy": "Orphan"});
    for new in [rotating(target.clone()), reading(target.clone())] {
        for is_recreated in [false, true] {
            let world = setting();
            world.api.put(ES, "ns", "es", password(target.clone()));
            let operator = world.start("operator", |_| {}).await;
            let before = world.secret("t");
            if is_recreated {
                world.api.delete_object(ES, "ns", "es");
                world.settle().await;
                world.api.put(ES, "ns", "es", new.clone());
            } else {
                world.api.edit(ES, "ns", "es", |es| es["spec"] = new["spec"].clone());
            }
            world.pass(seconds(8000)).await;
            assert!(world.secret("t") == before && state(&world, "es") == FAILED, "{is_recreated} {new}");
            adopt(&world).await;
            world.pass(seconds(4000)).await;
            assert!(world.secret("t") != before && state(&world, "es") == SYNCED, "{is_recreated} {new}");
            operator.end().await;
        }
    }
}

#[tokio::test]
async fn a_renamed_target_keeps_its_password_and_waits_for_keys_of_others() {
    for policy in ["OnChange", "CreatedOnce"] {
        let world = setting();
        world.api.put(ES, "ns", "es", with(password(json!({"name": "t"})), "refreshPolicy", json!(policy)));
        let operator = world.start("operator", |_| {}).await;
        let before = world.secret("t");
        world.api.edit(ES, "ns", "es", |es| es["spec"]["target"]["name"] = "typo".into());
        world.pass(seconds(60)).await;
        assert!(world.secret("typo") == before && world.secret("t").is_none(), "{policy}");
        operator.end().await;
        world.api.edit(SECRETS, "ns", "typo", |it| it["data"]["added"] = encode("by hand").into());
        world.api.edit(ES, "ns", "es", |es| es["spec"]["target"]["name"] = "t".into());
        let operator = world.start("operator", |_| {}).await;
        assert!(world.secret("typo").is_some_and(|it| it.contains_key("added")), "{policy}");
        assert_eq!(state(&world, "es"), FAILED);
        operator.end().await;
    }
}

#[tokio::test]
async fn a_value_that_was_entered_into_a_left_secret_is_not_overwritten() {
    let world = setting();
    world.api.put(ES, "ns", "old", reading(json!({"name": "t", "creationPolicy": "Orphan"})));
    let operator = world.start("operator", |_| {}).await;
    world.api.delete_object(ES, "ns", "old");
    world.settle().await;
    world.api.edit(SECRETS, "ns", "t", |it| it["data"]["k"] = encode("entered").into());
    world.api.put(ES, "ns", "es", reading(json!({"name": "t"})));
    world.settle().await;
    assert_eq!((shown(world.secret("t")).as_str(), state(&world, "es").as_str()), ("k=entered", FAILED));
    operator.end().await;
}

#[tokio::test]
async fn a_rename_that_also_starts_a_rotation_keeps_a_lasting_password() {
    let world = setting();
    world.api.put(ES, "ns", "es", password(json!({"name": "t"})));
    let operator = world.start("operator", |_| {}).await;
    let before = world.secret("t");
    world.api.edit(ES, "ns", "es", |es| es["spec"] = rotating(json!({"name": "new"}))["spec"].take());
    world.pass(seconds(60)).await;
    assert!(world.secret("t") == before);
    assert!(message(&world, "es").contains("generated once"), "{}", message(&world, "es"));
    operator.end().await;
}

#[tokio::test]
async fn another_refresh_policy_alone_keeps_a_password() {
    let world = setting();
    world.api.put(ES, "ns", "es", password(json!({"name": "t"})));
    let operator = world.start("operator", |_| {}).await;
    let before = world.secret("t");
    for (policy, expected) in [("Periodic", FAILED), ("OnChange", SYNCED), ("CreatedOnce", SYNCED)] {
        world.api.edit(ES, "ns", "es", |es| es["spec"]["refreshPolicy"] = policy.into());
        world.pass(seconds(8000)).await;
        assert!(world.secret("t") == before && state(&world, "es") == expected, "{policy}");
    }
    operator.end().await;
}

#[tokio::test]
async fn a_password_that_has_not_moved_yet_outlasts_a_rename_of_its_external_secret() {
    let world = setting();
    let named = |name, key| {
        with(
            password(json!({"name": name})),
            "data",
            json!([{"secretKey": "k", "remoteRef": {"key": key},
            "sourceRef": {"storeRef": {"name": "s"}}}]),
        )
    };
    world.api.put(ES, "ns", "old", named("a", "k"));
    let operator = world.start("operator", |_| {}).await;
    let before = world.secret("a");
    world.api.edit(ES, "ns", "old", |es| es["spec"] = named("b", "typo")["spec"].take());
    replace_old(&world, named("b", "typo")).await;
    assert!(before.is_some() && world.secret("a") == before);
    assert!(world.events("old").contains("secret a stays"), "{}", world.events("old"));
    operator.end().await;
}

#[tokio::test]
async fn a_first_merge_replaces_no_value_of_another_controller_and_reports_any_other() {
    for (is_controlled, old, expected, reports) in [
        (true, "theirs", "k=theirs", false),
        (true, "", "k=v", false),
        (false, "theirs", "k=v", true),
        (false, "v", "k=v", false),
    ] {
        let world = setting();
        let owner = json!({"apiVersion": "db.example/v1", "kind": "Cluster", "name": "db", "uid": "u", "controller": is_controlled});
        let secret = json!({"metadata": {"ownerReferences": [owner]}, "data": {"k": encode(old)}});
        world.api.put(SECRETS, "ns", "db", secret);
        world.api.put(ES, "ns", "es", reading(json!({"name": "db", "creationPolicy": "Merge"})));
        let operator = world.start("operator", |_| {}).await;
        assert_eq!(shown(world.secret("db")), expected, "{is_controlled} {old}");
        assert_eq!(world.events("es").contains("values of others were replaced in secret db: k"), reports);
        assert_eq!(message(&world, "es").contains("k would be replaced"), expected != "k=v");
        adopt(&world).await;
        assert_eq!(shown(world.secret("db")), "k=v");
        operator.end().await;
    }
}
