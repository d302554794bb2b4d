//! A value that upstream has pushed is as safe as one with a receipt.

use coffer_operator::plan;
use serde_json::{Value as Json, json};

use crate::generators::Tokens;
use crate::push_world::{PUSHES, Pushing, entries, legacy, push_secret};
use crate::world::{ready, seconds, with};

type Edit = fn(&mut Json);

const HARMLESS: [Edit; 4] = [
    |_| {},
    |it| it["spec"]["deletionPolicy"] = "None".into(),
    |it| it["metadata"]["labels"] = json!({"chart": "2"}),
    |it| it["metadata"]["annotations"]["argocd.argoproj.io/tracking-id"] = "x".into(),
];

fn copied() -> Json {
    with(push_secret(&["a>k"]), "refreshInterval", json!("0s"))
}

fn generated(interval: &str) -> Json {
    let generator = json!({"generatorRef": {"kind": "Token", "name": "t"}});
    with(with(push_secret(&["token>k"]), "selector", generator), "refreshInterval", json!(interval))
}

/// Upstream has pushed `object` as `p`, and `k` now has `value`. No operator runs.
async fn inherited(object: Json, value: &str) -> Pushing {
    let mut test = Pushing::new();
    Tokens::install(&mut test.world);
    test.world.api.put("passwords", "ns", "p", json!({"spec": {"length": 24}}));
    test.provider("readable", json!({"marker": true, "versions": "all"}));
    let (_, operator) = test.start().await;
    test.apply("p", object.clone()).await;
    operator.abort();
    let entries = legacy(object)["status"]["syncedPushSecrets"].take();
    edit(&test, |it| {
        it["status"]["syncedPushSecrets"] = entries;
        it["status"]["conditions"][0]["message"] = "PushSecret synced successfully".into();
    })
    .await;
    test.backends.set("main/k", "", value);
    test
}

async fn edit(test: &Pushing, change: impl FnOnce(&mut Json)) {
    test.world.api.edit(PUSHES, "ns", "p", change);
    test.world.pass(seconds(30)).await;
}

fn force(object: &mut Json) {
    object["metadata"]["annotations"]["force-sync"] = "new".into();
}

async fn planned(test: &Pushing) -> String {
    let report = plan::run(test.config("plan"), test.world.options.clone()).await.unwrap();
    report.push_secrets[0].push[0].action.to_string()
}

#[tokio::test]
async fn only_a_request_replaces_an_inherited_value() {
    for (mut object, plan) in
        [(copied(), "skip"), (generated("0s"), "skip"), (generated("720h"), "overwrite")]
    {
        object["metadata"]["annotations"] = json!({"force-sync": "old"});
        for (index, change) in HARMLESS.into_iter().enumerate() {
            for is_running in [false, true] {
                let (test, case) =
                    (inherited(object.clone(), "kept").await, format!("{object} {index} {is_running}"));
                if is_running {
                    test.start().await;
                }
                edit(&test, change).await;
                assert_eq!(planned(&test).await, plan, "{case}");
                if !is_running {
                    test.start().await;
                }
                test.world.pass(seconds(60)).await;
                assert_eq!(test.backends.shown(), "main/k=kept", "{case}");
                assert_eq!(ready(&test.get("p")), "True Synced", "{case}");
                edit(&test, force).await;
                assert_ne!(test.backends.shown(), "main/k=kept", "{case}");
            }
        }
    }
}

#[tokio::test]
async fn a_request_that_is_certainly_newer_than_the_push_of_upstream_counts() {
    for object in [copied(), generated("0s"), generated("720h")] {
        let test = inherited(object.clone(), "old").await;
        edit(&test, force).await;
        assert_eq!(planned(&test).await, "overwrite", "{object}");
        test.start().await;
        assert_ne!(test.backends.shown(), "main/k=old", "{object}");
    }
}

#[tokio::test]
async fn an_inherited_periodic_value_is_replaced_when_it_is_due_or_has_a_new_address() {
    let test = inherited(generated("1h"), "old").await;
    test.start().await;
    test.world.pass(seconds(3600)).await;
    assert_eq!(test.backends.shown(), "main/k=2");

    let test = inherited(generated("720h"), "old").await;
    test.edit("p", "data", entries(&["token>k", "token>l"])).await;
    test.start().await;
    assert_eq!(test.backends.shown(), "main/k=2 main/l=2");
}

#[tokio::test]
async fn a_rename_passes_an_inherited_value_on_only_if_it_is_unchanged() {
    for (value, state, finally) in [("rotated", "False Errored", "main/k=rotated"), ("1", "True Synced", "")]
    {
        let test = inherited(copied(), value).await;
        test.start().await;
        test.apply("b", copied()).await;
        test.finalize("p").await;
        test.world.pass(seconds(600)).await;
        assert_eq!(test.backends.shown(), format!("main/k={value}"));
        assert_eq!(ready(&test.get("b")), state);
        assert_eq!(test.finalize("b").await, finally);
    }
}

#[tokio::test]
async fn a_rotation_after_a_rename_outlasts_an_edit() {
    let test = inherited(copied(), "1").await;
    test.start().await;
    test.apply("b", copied()).await;
    test.finalize("p").await;
    test.backends.set("main/k", "", "rotated");
    test.world.api.edit(PUSHES, "ns", "b", |it| it["metadata"]["annotations"]["owner"] = "a".into());
    test.world.pass(seconds(60)).await;
    assert_eq!(test.backends.shown(), "main/k=rotated");
}

#[tokio::test]
async fn a_move_deletes_an_inherited_value_only_if_it_is_unchanged() {
    for (value, expected) in [("rotated", "main/k=rotated main/l=1"), ("1", "main/l=1")] {
        let test = inherited(copied(), value).await;
        test.start().await;
        test.edit("p", "data", entries(&["a>l"])).await;
        assert_eq!(test.backends.shown(), expected);
    }
}

#[tokio::test]
async fn an_edit_starts_no_rotation_of_an_inherited_value() {
    let password = |interval| {
        let generator = json!({"generatorRef": {"kind": "Password", "name": "p"}});
        with(with(generated(interval), "selector", generator), "data", entries(&["password>k"]))
    };
    let seeding = with(password("1h"), "updatePolicy", json!("IfNotExists"));
    for (object, field, value) in
        [(seeding, "updatePolicy", "Replace"), (password("0s"), "refreshInterval", "1h")]
    {
        let test = inherited(object.clone(), "kept").await;
        test.start().await;
        test.edit("p", field, json!(value)).await;
        test.world.pass(seconds(7200)).await;
        assert_eq!(
            (ready(&test.get("p")).as_str(), test.backends.shown().as_str()),
            ("False Errored", "main/k=kept")
        );
        test.edit("p", field, object["spec"][field].clone()).await;
        assert_eq!(
            (ready(&test.get("p")).as_str(), test.backends.shown().as_str()),
            ("True Synced", "main/k=kept")
        );
    }
}

#[tokio::test]
async fn an_edit_that_waits_for_the_interval_is_reported() {
    let test = inherited(generated("720h"), "old").await;
    test.edit("p", "template", json!({"data": {"token": "<{{ .token }}>"}})).await;
    test.start().await;
    test.expect_event("p", "stay until they are due");
    assert_eq!(test.backends.shown(), "main/k=old");
    test.world.pass(seconds(720 * 3600)).await;
    assert_eq!(test.backends.shown(), "main/k=<2>");
}

#[tokio::test]
async fn values_that_upstream_was_failing_to_replace_are_not_taken_to_match() {
    let test = inherited(with(generated("0s"), "data", entries(&["token>k", "token>l"])), "newer").await;
    edit(&test, |it| {
        it["metadata"]["labels"] = json!({"chart": "2"});
        it["status"]["conditions"] = json!([{"type": "Ready", "status": "False", "reason": "Errored"}]);
    })
    .await;
    test.start().await;
    test.world.pass(seconds(60)).await;
    test.expect_message("p", "hold values from different runs");
    assert_eq!(test.backends.shown(), "main/k=newer main/l=1");
    edit(&test, force).await;
    let objects = test.backends.objects.lock();
    assert_eq!(objects["main/k"].fields, objects["main/l"].fields);
}
