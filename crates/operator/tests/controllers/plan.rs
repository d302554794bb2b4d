//! `coffer operator plan`, which predicts what the operator would do without writing anything.

use coffer_operator::plan;
use http::Method;
use serde_json::json;

use crate::generators::Tokens;
use crate::target_world::{fixture, reading};
use crate::world::{
    ES, SECRETS, STORES, World, encode, external_secret, generated, rehearse, remote_key, seconds, with,
};

#[tokio::test]
async fn a_plan_names_every_difference_but_writes_nothing_and_shows_no_value() {
    let mut world = World::new();
    let tokens = Tokens::install(&mut world);
    world.store("s", json!({}));
    for key in ["same", "rotated", "gone"] {
        world.remote.set(key, r#"{"p":"hunter2"}"#);
    }
    let reading = |key: &str| {
        external_secret(
            "s",
            "1h",
            &[remote_key("same").property("p").as_key("a"), remote_key(key).property("p").as_key("k")],
        )
    };
    let template =
        json!({"template": {"data": {"url": "db://{{ .k }}"}, "metadata": {"labels": {"l": "{{ .k }}"}}}});
    for (name, object) in [
        ("same", reading("same")),
        ("rotated", reading("rotated")),
        ("templated", with(reading("rotated"), "target", template)),
        ("once", with(reading("rotated"), "refreshPolicy", json!("CreatedOnce"))),
        ("failing", reading("gone")),
        (
            "deleted",
            with(
                external_secret("s", "1h", &[remote_key("gone").property("p").as_key("k")]),
                "target",
                json!({"deletionPolicy": "Delete"}),
            ),
        ),
        ("generated", generated("Token", "t", "1h")),
        ("regenerated", generated("Token", "t", "1h")),
    ] {
        world.api.put(ES, "ns", name, object);
    }

    world.start("operator", |_| {}).await.end().await;
    let run = async || rehearse(world.config("plan")).await.unwrap();
    assert!(run().await.is_unchanged());

    world.remote.set("rotated", r#"{"p":"hunter3"}"#);
    world.remote.set("gone", "{}");
    world.api.edit(ES, "ns", "regenerated", |object| object["metadata"]["labels"] = json!({"edited": "yes"}));
    world.api.put(STORES, "ns", "other", json!({"spec": {"provider": {"acme": {}}}}));
    world.api.put(ES, "ns", "provider", external_secret("other", "1h", &[remote_key("k")]));
    world.api.put(ES, "ns", "kind", generated("Acme", "g", "1h"));
    world.api.put(ES, "ns", "new", reading("same"));

    let report = run().await;
    let lines: Vec<String> = report
        .items
        .iter()
        .map(|entry| format!("{}: {} [{}]", entry.name, entry.verdict, entry.keys.join(" ")))
        .collect();
    let expected = [
        "deleted: would be deleted []",
        "failing: unknown []",
        "generated: unchanged []",
        "kind: unsupported []",
        "new: would change [a k]",
        "once: unchanged []",
        "provider: unsupported []",
        "regenerated: would change [labels/edited]",
        "rotated: would change [k]",
        "same: unchanged []",
        "templated: would change [labels/l url]",
    ];
    assert_eq!(lines, expected);
    assert!(!report.is_unchanged());

    let text = json!(report).to_string();
    assert!(!text.contains("hunter") && !text.contains(&encode("hunter")), "{text}");
    world.settle().await;
    assert!(world.api.take_requests().iter().all(|request| request.client != "plan"
        || request.method == Method::GET
        || request.query == "dryRun=All"));
    assert_eq!(tokens.0.lock().issued, 2, "only the operator ran a generator");
}

#[tokio::test]
async fn a_template_that_mixes_stored_and_generated_values_is_rendered_from_the_record() {
    let world = World::new();
    world.store("s", json!({}));
    world.remote.set("k", "v");
    world.api.put("passwords", "ns", "p", json!({"spec": {"length": 24}}));
    let template = |text: &str| json!({"template": {"data": {"url": text}}});
    let pure = with(generated("Password", "p", "1h"), "target", template("{{ .password }}"));
    let mixed =
        with(external_secret("s", "1h", &[remote_key("k")]), "dataFrom", pure["spec"]["dataFrom"].clone());
    let mut target = template("{{ .k }}:{{ .password }}");
    target["deletionPolicy"] = "Delete".into();
    world.api.put(ES, "ns", "mixed", with(mixed.clone(), "target", target));
    world.api.put(ES, "ns", "plain", with(mixed, "target", json!({"deletionPolicy": "Delete"})));
    world.api.put(ES, "ns", "pure", pure);

    world.start("operator", |_| {}).await.end().await;
    let verdicts = async || {
        let report = rehearse(world.config("plan")).await.unwrap();
        Vec::from_iter(report.items.iter().map(|entry| entry.verdict.to_string()))
    };
    assert_eq!(verdicts().await, ["unchanged"; 3]);

    world.remote.remove("k");
    assert_eq!(verdicts().await, ["unknown", "would change", "unchanged"]);

    world.api.edit(ES, "ns", "pure", |object| object["status"]["conditions"][0]["status"] = "False".into());
    assert_eq!(verdicts().await[2], "unknown");
}

#[tokio::test]
async fn a_plan_fails_if_it_cannot_list() {
    let world = World::new();
    world.api.install(ES, false);
    let error = rehearse(world.config("plan")).await.unwrap_err();
    assert!(error.message.starts_with("cannot list externalsecrets: "), "{error}");
}

#[tokio::test]
async fn a_plan_shows_a_new_owner_and_the_other_values_of_an_immutable_secret() {
    let world = fixture();
    world.api.put(ES, "ns", "frozen", reading(json!({"immutable": true})));
    world.api.put(ES, "ns", "unowned", reading(json!({})));
    world.start("operator", |_| {}).await.end().await;

    world.api.edit(SECRETS, "ns", "unowned", |secret| secret["metadata"]["ownerReferences"] = json!([]));
    let run = async || rehearse(world.config("plan")).await.unwrap().items;
    let items = run().await;
    assert_eq!(
        (items[0].detail.as_str(), items[1].keys.join(" ").as_str()),
        ("immutable", "/ownerReferences")
    );

    world.remote.set("k", "new");
    assert!(run().await[0].detail.contains("keeps other values"));
}

#[tokio::test]
async fn a_template_with_a_generator_is_unknown_when_its_store_gives_nothing() {
    let world = fixture();
    let template =
        json!({"template": {"data": {"url": "{{ .k }}:{{ .password }}"}}, "deletionPolicy": "Merge"});
    let mut object = with(generated("Password", "p", "1h"), "target", template);
    object["spec"]["secretStoreRef"] = json!({"name": "s"});
    object["spec"]["dataFrom"] = json!([{"find": {"path": "k"}}, object["spec"]["dataFrom"][0]]);
    world.api.put(ES, "ns", "es", object);
    world.start("operator", |_| {}).await.end().await;

    world.remote.remove("k");
    let report = rehearse(world.config("plan")).await.unwrap();
    assert_eq!(report.items[0].verdict, plan::Verdict::Unknown);
}

#[tokio::test]
async fn an_expired_credential_is_not_unchanged() {
    let mut world = World::new();
    Tokens::install(&mut world).0.lock().lifetime = Some(seconds(20));
    world.api.put(ES, "ns", "es", generated("Token", "t", "0s"));
    let operator = world.start("operator", |_| {}).await;
    let run = async || rehearse(world.config("plan")).await.unwrap();
    assert!(run().await.is_unchanged());

    world.pass(seconds(30)).await;
    operator.end().await;
    let report = run().await;
    assert!(!report.is_unchanged() && report.items[0].detail.contains("expired"));
}

#[tokio::test]
async fn a_key_that_was_added_beside_generated_ones_would_be_dropped() {
    for policy in ["Owner", "Orphan", "CreateOrMerge"] {
        for template in [json!(null), json!({"data": {"url": "x:{{ .password }}"}})] {
            let world = fixture();
            let target = json!({"creationPolicy": policy, "template": template});
            world.api.put(ES, "ns", "es", with(generated("Password", "p", "1h"), "target", target));
            world.start("operator", |_| {}).await.end().await;
            let run = async || rehearse(world.config("plan")).await.unwrap();
            assert!(run().await.is_unchanged());

            world.api.edit(SECRETS, "ns", "es", |secret| secret["data"]["added"] = "eA==".into());
            let entry = run().await.items.remove(0);
            if policy == "CreateOrMerge" {
                assert!(entry.keys.is_empty());
            } else {
                assert_eq!(
                    (entry.verdict, entry.keys),
                    (plan::Verdict::WouldChange, vec!["added".to_owned()])
                );
            }
        }
    }
}

#[tokio::test]
async fn a_constant_of_a_template_is_not_foreign_although_another_manager_has_it() {
    let world = fixture();
    let target = json!({"template": {"data": {"url": "x:{{ .password }}"}}});
    world.api.put(ES, "ns", "es", with(generated("Password", "p", "1h"), "target", target));
    world.start("operator", |_| {}).await.end().await;

    world.api.edit(SECRETS, "ns", "es", |secret| {
        secret["data"]["user"] = "eA==".into();
        secret["metadata"]["annotations"]
            .as_object_mut()
            .unwrap()
            .retain(|key, _| !key.starts_with("coffer.dev/"));
    });
    world.api.edit(ES, "ns", "es", |es| es["spec"]["target"]["template"]["data"]["user"] = "x".into());

    let report = rehearse(world.config("plan")).await.unwrap();
    assert_eq!(report.items[0].keys, [""; 0]);
}
