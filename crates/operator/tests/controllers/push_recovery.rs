//! The records of a PushSecret survive shutdowns, crashes, failing stores and other writers.

use serde_json::{Value as Json, json};

use crate::push_world::{PUSHES, Pushing, entries, legacy, push_secret, source_key};
use crate::world::{STORES, seconds, with};
use crate::writable::{Fault, Verb};

/// Injects `fault` into each write to `path`.
fn on_write(test: &Pushing, path: &'static str, fault: Fault) {
    test.backends
        .fail(move |call| if call.verb == Verb::Write && call.path == path { fault } else { Fault::None });
}

#[tokio::test]
async fn sigterm_records_the_call_in_flight_and_starts_no_other() {
    for (takes, waits, expected) in [(5, 5, "1:created 2:created"), (999, 20, "1:created 2:intended")] {
        let test = Pushing::new();
        on_write(&test, "main/2", Fault::Slow(seconds(takes)));
        let (stop, operator) = test.start().await;
        test.apply(
            "p",
            push_secret(&[source_key("a").to("1"), source_key("a").to("2"), source_key("a").to("3")]),
        )
        .await;

        test.backends.take_verbs();
        stop.cancel();
        test.world.pass(seconds(waits)).await;
        assert!(operator.is_finished());
        assert_eq!(test.standings("p"), expected);
        assert_eq!(test.backends.take_verbs(), []);

        test.delete("p").await;
        test.start().await;
        assert_eq!((test.get("p"), test.backends.contents()), (Json::Null, String::new()));
    }
}

#[tokio::test]
async fn after_a_kill_an_intent_deletes_only_our_value() {
    let test = Pushing::new();
    on_write(&test, "main/1", Fault::Slow(seconds(999)));
    let (_, operator) = test.start().await;
    test.apply(
        "p",
        push_secret(&[source_key("a").to("1"), source_key("a").to("2"), source_key("a").to("3")]),
    )
    .await;
    operator.abort();
    assert_eq!(test.standings("p"), "1:intended 2:intended 3:intended");

    test.backends.set("main/2", "", "x");
    test.delete("p").await;
    test.start().await;
    assert_eq!((test.get("p"), test.backends.contents()), (Json::Null, "main/2=x".to_owned()));
}

#[tokio::test]
async fn a_write_whose_response_was_lost_is_still_cleaned_up() {
    let test = Pushing::new();
    on_write(&test, "main/k", Fault::Lost);
    test.start().await;
    test.apply("p", push_secret(&[source_key("a").to("k")])).await;
    test.expect_message("p", "timed out");
    assert_eq!(test.finalize("p").await, "");
}

#[tokio::test]
async fn failures_hold_back_deletions_but_no_other_write() {
    let test = Pushing::new();
    test.store("down", json!({"backend": "down"}));
    test.start().await;
    test.apply("p", push_secret(&[source_key("a").to("old")])).await;

    test.backends.fail(|call| match (call.store.as_str(), call.path.as_str()) {
        ("down", _) => Fault::Unavailable,
        (_, "main/1") => Fault::Rejected,
        _ => Fault::None,
    });
    test.world.api.edit(PUSHES, "ns", "p", |object| {
        object["spec"]["secretStoreRefs"] = json!([{"name": "missing"}, {"name": "down"}, {"name": "s"}]);
        object["spec"]["data"] = entries(&[
            source_key("a").to("1"),
            source_key("absent").to("2"),
            source_key("a").to("3"),
            source_key("a").to("4"),
            source_key("a").to("5"),
            source_key("a").to("6"),
            source_key("a").to("7"),
        ]);
    });
    test.world.settle().await;

    assert_eq!(test.standings("p"), "3:created 4:created 5:created 6:created 7:created old:created");
    assert!(test.backends.contents().contains("main/old=1"));
    assert_eq!(test.backends.calls.lock().iter().filter(|call| call.store == "down").count(), 5);
}

#[tokio::test]
async fn a_deletion_waits_for_its_store_or_uses_another_with_the_same_address() {
    for (field, value, expected) in
        [("deletionPolicy", json!("None"), "main/k=1"), ("secretStoreRefs", json!([{"name": "t"}]), "")]
    {
        let test = Pushing::new();
        test.store("t", json!({}));
        test.start().await;
        test.apply("p", push_secret(&[source_key("a").to("k")])).await;

        test.world.api.put(STORES, "ns", "s", json!({"spec": {"provider": {"acme": {}}}}));
        test.world.settle().await;
        test.delete("p").await;
        test.expect_message("p", "k at main: could not get secrets client for store s");
        test.expect_message("p", "set spec.deletionPolicy to None");

        test.edit("p", field, value).await;
        assert_eq!((test.get("p"), test.backends.contents()), (Json::Null, expected.to_owned()));
    }
}

#[tokio::test]
async fn a_receipt_that_arrives_during_a_push_is_not_lost() {
    let test = Pushing::new();
    test.store("t", json!({}));
    on_write(&test, "main/slow", Fault::Slow(seconds(5)));
    test.start().await;
    test.apply("old", push_secret(&[source_key("a").to("k")])).await;
    test.apply(
        "new",
        with(
            push_secret(&[source_key("a").to("k"), source_key("b").to("slow")]),
            "secretStoreRefs",
            json!([{"name": "t"}]),
        ),
    )
    .await;

    test.delete("old").await;
    test.world.pass(seconds(5)).await;
    assert_eq!((test.get("old"), test.backends.contents().as_str()), (Json::Null, "main/k=1 main/slow=2"));
    assert_eq!(test.standings("new"), "k:created slow:created");
    assert_eq!(test.finalize("new").await, "");
}

/// Builds a PushSecret with `count` very long remote keys. Each takes about 12 KiB of the status with its
/// receipt, and 8 KiB without.
fn long_entries(count: usize) -> Json {
    let keys = Vec::from_iter((0..count).map(|index| format!("{index:04000}")));
    push_secret(&Vec::from_iter(keys.iter().map(|key| source_key("a").to(key))))
}

#[tokio::test]
async fn nothing_is_written_that_the_status_cannot_record() {
    let test = Pushing::new();
    test.start().await;
    test.apply("p", long_entries(70)).await;
    test.expect_message("p", "split this PushSecret");
    let recorded = test.standings("p").split(' ').count();
    assert!((60..70).contains(&recorded), "{recorded}");
    assert_eq!(test.backends.objects.lock().len(), recorded);
    assert_eq!(test.finalize("p").await, "");
}

#[tokio::test]
async fn a_legacy_status_without_room_for_receipts_keeps_working() {
    let test = Pushing::new();
    test.start().await;
    test.apply("p", legacy(long_entries(70))).await;
    test.expect_message("p", "synced successfully");
    assert_eq!((test.standings("p").as_str(), test.backends.objects.lock().len()), ("", 70));
    assert_eq!(test.finalize("p").await, "");
}

#[tokio::test]
async fn an_invalid_spec_counts_as_an_error() {
    let test = Pushing::new();
    test.world.api.put(
        PUSHES,
        "ns",
        "p",
        with(push_secret(&[source_key("a").to("k")]), "refreshInterval", json!("soon")),
    );
    let config = test.config("operator");
    let metrics = config.metrics.clone();
    test.world.start("operator", |it| *it = config).await;

    let text = metrics.render();
    let series = r#"reconcile_errors_total{controller="pushsecret"} "#;
    let count = text.lines().find_map(|line| Some(line.split_once(series)?.1));
    assert!(count.is_some_and(|count| count != "0"), "{count:?}");
}

#[tokio::test]
async fn a_write_that_ends_after_sigterm_records_which_secret_it_wrote() {
    let test = Pushing::new();
    test.store("s", json!({"identities": true}));
    let (stop, operator) = test.start().await;
    test.backends.fail(|call| if call.verb == Verb::Write { Fault::Slow(seconds(5)) } else { Fault::None });
    test.apply("p", with(push_secret(&[source_key("a").to("k")]), "refreshInterval", json!("0s"))).await;

    stop.cancel();
    test.world.pass(seconds(10)).await;
    assert!(operator.is_finished());
    let entry = &test.get("p")["status"]["syncedPushSecrets"]["SecretStore/s"]["k"];
    assert!(entry["metadata"]["coffer.dev/receipts"][0]["identity"].is_string(), "{entry}");
}

#[tokio::test]
async fn a_restored_push_secret_that_fails_does_not_rewrite_its_receipts_at_each_retry() {
    let test = Pushing::new();
    test.start().await;
    test.apply("p", with(push_secret(&[source_key("a").to("k")]), "deletionPolicy", json!("None"))).await;

    let backup =
        with(test.get("p"), "data", entries(&[source_key("a").to("k"), source_key("missing").to("l")]));
    test.finalize("p").await;
    test.world.pass(seconds(60)).await;
    test.apply("p", backup).await;

    let before = test.get("p");
    test.world.pass(seconds(60)).await;
    assert_eq!(test.get("p"), before);
}
