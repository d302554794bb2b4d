//! A PushSecret gets its receipts back when a mistake is undone, and reports only what it has left.

use serde_json::{Value as Json, json};

use crate::push_world::{Pushing, entries, push_secret, source_key};
use crate::world::{seconds, with};

/// Pushes `object`, points its store to the backend `typo`, and restarts the operator.
async fn mistyped(object: Json) -> Pushing {
    let test = Pushing::new();

    test.store("s", json!({"versions": "all", "marker": true}));
    let (_, operator) = test.start().await;
    test.apply("p", object).await;
    test.store("s", json!({"versions": "all", "marker": true, "backend": "typo"}));
    test.world.pass(seconds(60)).await;
    operator.abort();
    test.start().await;
    test
}

/// Points the store `s` back to the backend `main`.
async fn undo(test: &Pushing) {
    test.store("s", json!({"versions": "all", "marker": true}));
    test.world.pass(seconds(60)).await;
}

#[tokio::test]
async fn a_receipt_returns_when_a_typo_in_the_store_is_undone() {
    for object in [
        push_secret(&[source_key("a").to("k")]),
        with(push_secret(&[source_key("a").to("k")]), "refreshInterval", json!("0s")),
        with(push_secret(&[source_key("a").to("k")]), "updatePolicy", json!("IfNotExists")),
    ] {
        let test = mistyped(object.clone()).await;

        test.source("new");
        undo(&test).await;
        assert_eq!(test.standings("p"), "k:created", "{object}");
        test.expect_message("p", "synced successfully");

        let left = test.finalize("p").await;
        assert!(left.starts_with("typo/k=") && !left.contains("main"), "{object}");
    }
}

#[tokio::test]
async fn a_receipt_returns_when_a_typo_in_the_spec_is_undone() {
    for (field, typo) in
        [("secretStoreRefs", json!([{"name": "t"}])), ("data", entries(&[source_key("a").to("typo")]))]
    {
        let test = Pushing::new();
        let object = with(push_secret(&[source_key("a").to("k")]), "deletionPolicy", json!("None"));
        test.store("s", json!({"marker": true}));
        test.store("t", json!({"backend": "other"}));
        test.start().await;
        test.apply("p", object.clone()).await;

        test.edit("p", field, typo).await;
        test.source("new");
        test.edit("p", field, object["spec"][field].clone()).await;
        assert_eq!(test.standings("p"), "k:created", "{field}");

        // The value at the mistyped address was left, whatever the policy becomes.
        test.edit("p", "deletionPolicy", json!("Delete")).await;
        assert!(test.backends.contents().starts_with("main/k=new "), "{field}");
        assert_eq!(test.finalize("p").await.split(' ').count(), 1);
        assert!(!test.backends.contents().contains("main/k") && !test.backends.contents().is_empty());
    }
}

#[tokio::test]
async fn an_equal_value_or_version_brings_a_receipt_back_without_a_marker() {
    for (interval, value) in [("1h", "1"), ("0s", "new")] {
        let test = Pushing::new();
        test.store("s", json!({"versions": "all"}));
        test.start().await;
        let object = with(push_secret(&[source_key("a").to("k")]), "deletionPolicy", json!("None"));
        test.apply("p", with(object, "refreshInterval", json!(interval))).await;

        test.edit("p", "data", entries(&[source_key("a").to("typo")])).await;
        test.source(value);
        test.edit("p", "data", entries(&[source_key("a").to("k")])).await;
        assert_eq!(test.standings("p"), "k:created", "{interval}");
        assert_eq!(test.backends.contents(), format!("main/k={value} main/typo=1"));
    }
}

#[tokio::test]
async fn no_event_says_that_an_absent_value_stays() {
    let test = Pushing::new();
    test.backends.set("main/k", "", "theirs");
    test.start().await;
    test.apply("p", with(push_secret(&[source_key("a").to("k")]), "updatePolicy", json!("IfNotExists")))
        .await;

    test.backends.objects.lock().clear();
    test.finalize("p").await;
    assert!(!test.world.events("p").contains("did not delete"), "{}", test.world.events("p"));
}

#[tokio::test]
async fn a_value_that_was_edited_before_the_undo_is_kept() {
    let test = mistyped(push_secret(&[source_key("a").to("k")])).await;
    test.backends.set("main/k", "", "theirs");
    test.source("new");
    undo(&test).await;
    assert_eq!([test.backends.contents(), test.way_back("p")], ["main/k=new typo/k=1", "theirs"]);
}
