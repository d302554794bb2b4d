//! A value that ESO has pushed is as safe as one with a receipt.

use serde_json::{Value as Json, json};

use crate::generators::Tokens;
use crate::push_world::{PUSHES, Pushing, entries, legacy, push_secret, source_key};
use crate::world::{ready, rehearse, seconds, with};

type Edit = fn(&mut Json);

/// Edits of a PushSecret that request no new value.
const HARMLESS: [Edit; 4] = [
    |_| {},
    |it| it["spec"]["deletionPolicy"] = "None".into(),
    |it| it["metadata"]["labels"] = json!({"chart": "2"}),
    |it| it["metadata"]["annotations"]["argocd.argoproj.io/tracking-id"] = "x".into(),
];

fn copied() -> Json {
    with(push_secret(&[source_key("a").to("k")]), "refreshInterval", json!("0s"))
}

fn generated(interval: &str) -> Json {
    let generator = json!({"generatorRef": {"kind": "Token", "name": "t"}});
    with(
        with(push_secret(&[source_key("token").to("k")]), "selector", generator),
        "refreshInterval",
        json!(interval),
    )
}

/// Creates a world as ESO leaves it after pushing `object` as `p`. The remote key `k` now has `value`, and no
/// operator runs.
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

/// Returns the first action that a plan predicts for the next push.
async fn planned(test: &Pushing) -> String {
    let report = rehearse(test.config("plan")).await.unwrap();
    report.push_secrets[0].push[0].action.to_string()
}

#[tokio::test]
async fn only_a_request_replaces_an_inherited_value() {
    for (mut object, cases) in
        [(copied(), &[true][..]), (generated("0s"), &[false, true]), (generated("720h"), &[false, true])]
    {
        object["metadata"]["annotations"] = json!({"force-sync": "old"});
        for (index, change) in HARMLESS.into_iter().enumerate() {
            for &is_running in cases {
                let test = inherited(object.clone(), "kept").await;
                let case = format!("{object} {index} {is_running}");
                if is_running {
                    test.start().await;
                }

                edit(&test, change).await;
                assert_eq!(planned(&test).await, "skip", "{case}");
                if !is_running {
                    test.start().await;
                }
                test.world.pass(seconds(60)).await;
                assert_eq!(test.backends.contents(), "main/k=kept", "{case}");
                assert_eq!(ready(&test.get("p")), "True Synced", "{case}");

                edit(&test, force).await;
                assert_ne!(test.backends.contents(), "main/k=kept", "{case}");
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
        assert_ne!(test.backends.contents(), "main/k=old", "{object}");
    }
}

#[tokio::test]
async fn an_inherited_periodic_value_is_replaced_when_it_is_due_and_copied_to_a_new_address() {
    let test = inherited(generated("1h"), "old").await;
    test.start().await;
    test.world.pass(seconds(3600)).await;
    assert_eq!(test.backends.contents(), "main/k=2");

    let test = inherited(generated("720h"), "old").await;
    test.edit("p", "data", entries(&[source_key("token").to("k"), source_key("token").to("l")])).await;
    test.start().await;
    assert_eq!(test.backends.contents(), "main/k=old main/l=old");
}

#[tokio::test]
async fn a_move_deletes_an_inherited_value_only_if_it_is_unchanged() {
    for (value, expected) in [("rotated", "main/k=rotated main/l=1"), ("1", "main/l=1")] {
        let test = inherited(copied(), value).await;
        test.start().await;
        test.edit("p", "data", entries(&[source_key("a").to("l")])).await;
        assert_eq!(test.backends.contents(), expected);
    }
}

#[tokio::test]
async fn an_edit_from_before_the_switch_waits_for_the_interval() {
    let test = inherited(generated("720h"), "old").await;
    test.edit("p", "template", json!({"data": {"token": "<{{ .token }}>"}})).await;
    test.start().await;

    assert_eq!(test.backends.contents(), "main/k=old");
    test.world.pass(seconds(720 * 3600)).await;
    assert_eq!(test.backends.contents(), "main/k=<2>");
}

#[tokio::test]
async fn an_edit_after_the_switch_pushes_another_source() {
    for is_running in [false, true] {
        let test = inherited(copied(), "1").await;
        test.world.api.put("secrets", "ns", "other", json!({"data": {"a": crate::world::encode("new")}}));
        if is_running {
            test.start().await;
        }
        edit(&test, |it| it["spec"]["selector"]["secret"]["name"] = "other".into()).await;
        if !is_running {
            test.start().await;
        }
        assert_eq!([test.backends.contents(), test.way_back("p")], ["main/k=new", "1"]);
    }
}

/// PushSecrets that a build of commit 9a918bd9 has written with the provider `fake`, one per line.
const RECORDED: &str = include_str!("push_9a918bd9.jsonl");

/// Loads one line of [`RECORDED`] as the PushSecret `p`, adjusted to this world's backend, time and source
/// version. Returns the world and the remote key.
fn upgraded(line: &str) -> (Pushing, String) {
    let test = Pushing::new();
    let api = &test.world.api;
    api.edit("secrets", "ns", "source", |it| it["data"]["password"] = it["data"]["a"].clone());
    let source = api.get("secrets", "ns", "source").unwrap()["metadata"].take();
    let line = line
        .replace("fake namespace=default store=s", "main")
        .replace("\"fake\"", "\"readable\"")
        .replace("\"223\"", &source["resourceVersion"].to_string());
    let mut object = line.parse::<Json>().unwrap();
    object["status"]["refreshTime"] = source["creationTimestamp"].clone();
    let name = object["metadata"]["name"].as_str().unwrap().to_owned();

    test.provider("readable", json!({}));
    test.backends.set(&format!("main/{name}"), "", "kept");
    api.put("passwords", "ns", "g", json!({"spec": {"length": 24}}));
    api.put(PUSHES, "ns", "p", object);
    (test, name)
}

#[tokio::test]
async fn a_changed_source_that_needs_unknown_random_values_is_not_ready_until_a_trigger() {
    let line = RECORDED.lines().find(|it| it.contains("random-periodic")).unwrap();
    for is_forced in [true, false] {
        let (test, _) = upgraded(&line.replace("16 }}", "16 }}<{{ .a }}>").replace("720h", "1h"));
        test.start().await;
        assert_eq!(ready(&test.get("p")), "True Synced");

        test.source("9");
        test.world.pass(seconds(30)).await;
        assert_eq!(
            [ready(&test.get("p")), test.backends.contents()],
            ["False Errored", "main/random-periodic=kept"]
        );
        test.expect_message("p", "cannot follow its changed source");

        if is_forced {
            edit(&test, force).await;
        } else {
            test.world.pass(seconds(4800)).await;
        }
        assert_eq!(ready(&test.get("p")), "True Synced");
        assert!(test.backends.contents().ends_with("<9>"));
    }
}

#[tokio::test]
async fn the_receipts_of_an_earlier_release_keep_their_passwords_until_a_request() {
    for (line, is_forced_before) in RECORDED.lines().flat_map(|it| [(it, false), (it, true)]) {
        let (test, name) = upgraded(line);
        let is_kept = || test.backends.contents() == format!("main/{name}=kept");
        edit(&test, if is_forced_before { force } else { HARMLESS[2] }).await;
        test.start().await;
        if !is_forced_before {
            for change in HARMLESS {
                edit(&test, change).await;
            }
            test.world.pass(seconds(7200)).await;
            assert!(is_kept() && ready(&test.get("p")) == "True Synced", "{name}");
            edit(&test, force).await;
        }

        assert_eq!((ready(&test.get("p")).as_str(), is_kept()), ("True Synced", name == "seed"), "{name}");
        assert_eq!(test.standings("p"), format!("{name}:created"));
    }
}
