//! A PushSecret follows its source, and takes a selector without matches for a mistake.

use std::sync::Arc;

use serde_json::json;

use crate::push_world::{PUSHES, Pushing, entries, push_secret, source_key, whole_source};
use crate::world::{SECRETS, STORES, encode, rehearse, seconds, with};
use crate::writable::{Fault, Verb};
use coffer_sim::api::{self, Interceptor};

#[tokio::test]
async fn a_changed_source_is_pushed_ahead_of_the_interval() {
    let by_label = json!({"secret": {"selector": {"matchLabels": {}}}});
    for (field, value, expected) in [
        ("refreshInterval", json!("1h"), "main/k=new"),
        ("selector", by_label, "main/k=new"),
        ("refreshInterval", json!("0s"), "main/k=1"),
    ] {
        let test = Pushing::new();
        let (_, operator) = test.start().await;
        test.apply("p", with(push_secret(&[source_key("a").to("k")]), field, value)).await;

        operator.abort();
        test.backends.take_verbs();
        test.start().await;
        test.world.pass(seconds(60)).await;
        assert_eq!(test.backends.take_verbs(), [], "a restart pushes nothing");

        test.backends.fail(|_| Fault::Unavailable);
        test.source("new");
        test.world.pass(seconds(30)).await;
        test.backends.fail(|_| Fault::None);
        test.world.pass(seconds(120)).await;
        assert_eq!(test.backends.contents(), expected, "{field}");

        test.backends.take_verbs();
        if field != "selector" {
            test.world.api.put(SECRETS, "ns", "other", json!({"data": {"a": encode("x")}}));
        }
        test.world.api.delete_object(SECRETS, "ns", "source");
        test.world.pass(seconds(60)).await;
        assert_eq!(test.backends.take_verbs(), [], "{field}");
    }
}

#[tokio::test]
async fn a_busy_source_is_pushed_once_in_ten_seconds() {
    let test = Pushing::new();
    test.start().await;
    test.apply("p", push_secret(&[source_key("a").to("k")])).await;

    test.backends.take_verbs();
    for value in 0..25 {
        test.source(&value.to_string());
        test.world.pass(seconds(1)).await;
    }

    test.world.pass(seconds(60)).await;
    assert_eq!(
        (test.backends.take_verbs(), test.backends.contents().as_str()),
        (vec![Verb::Write; 3], "main/k=24")
    );
}

#[tokio::test]
async fn a_failing_push_of_a_changed_source_backs_off() {
    let test = Pushing::new();
    test.start().await;
    test.apply("p", push_secret(&[source_key("a").to("k")])).await;

    test.backends.take_verbs();
    test.backends.fail(|_| Fault::Rejected);
    test.source("new");
    test.world.pass(seconds(600)).await;
    let calls = test.backends.take_verbs().len();
    assert!((2..15).contains(&calls), "{calls} calls");
}

#[tokio::test]
async fn one_mistyped_selector_among_several_deletes_nothing() {
    let stores = |label: &str| json!([{"name": "s"}, {"labelSelector": {"matchLabels": {"site": label}}}]);
    let rules = |pattern: &str| {
        json!(["^a", pattern].map(|regexp| json!({"storeRef": {"name": "s"}, "match": {"regexp": regexp}})))
    };
    for (data, field, right, typo, message) in [
        (
            &[source_key("a").to("a")][..],
            "secretStoreRefs",
            stores("east"),
            stores("eats"),
            "secretStoreRefs[1] matches no store",
        ),
        (&[], "dataTo", rules("^b"), rules("^z"), "dataTo[1] matches no key"),
    ] {
        let test = Pushing::new();
        let spec = json!({"provider": {"memory": {"backend": "east"}}});
        test.world.api.put(
            STORES,
            "ns",
            "t",
            json!({"metadata": {"labels": {"site": "east"}}, "spec": spec}),
        );
        test.start().await;
        test.apply("p", with(push_secret(data), field, right)).await;
        let before = test.backends.contents();

        test.edit("p", field, typo.clone()).await;
        assert_eq!((test.backends.contents(), before.split(' ').count()), (before.clone(), 2));
        test.expect_message("p", message);

        let report = rehearse(test.config("plan")).await.unwrap();
        let last = report.push_secrets[0].push.last().unwrap();
        assert!(last.action.to_string() == "blocked" && last.detail.contains(message), "{}", last.detail);

        test.edit("p", field, json!([typo[0]])).await;
        assert_eq!(test.backends.contents(), "main/a=1");
    }
}

#[tokio::test]
async fn a_successor_whose_source_cannot_be_read_still_gets_the_value() {
    let test = Pushing::new();
    let (_, operator) = test.start().await;
    test.apply("old", push_secret(&[source_key("a").to("a")])).await;

    operator.abort();
    let new = with(push_secret(&[]), "dataTo", json!([{"storeRef": {"name": "s"}}]));
    test.apply("new", with(new, "selector", json!({"secret": {"name": "other"}}))).await;
    test.delete("old").await;

    let failing: Interceptor = Arc::new(|_, location, _| {
        if location.plural == SECRETS && location.name == "other" {
            api::Fault::Reject(500)
        } else {
            api::Fault::None
        }
    });
    let mut config = test.config("operator");
    config.client = test.world.api.intercepted_client("operator", failing);
    let operator = test.world.start("operator", |it| *it = config).await;

    assert_eq!(test.backends.contents(), "main/a=1");
    assert_eq!(test.standings("new"), "a:created");
    operator.end().await;
}

#[tokio::test]
async fn a_failed_push_of_a_changed_source_is_retried_after_a_restart() {
    let test = Pushing::new();
    let (_, operator) = test.start().await;
    test.apply("p", push_secret(&[source_key("a").to("k")])).await;

    test.backends.fail(|_| Fault::Unavailable);
    test.source("new");
    test.world.pass(seconds(30)).await;
    test.expect_message("p", "unavailable");

    operator.abort();
    test.backends.fail(|_| Fault::None);
    test.start().await;
    assert_eq!(test.backends.contents(), "main/k=new");
    test.expect_message("p", "synced successfully");
}

#[tokio::test]
async fn a_failed_push_without_an_interval_is_retried_after_its_cause_was_undone() {
    let test = Pushing::new();
    test.start().await;
    test.apply("p", with(push_secret(&[source_key("a").to("k")]), "refreshInterval", json!("0s"))).await;

    test.backends.fail(|_| Fault::Unavailable);
    for labels in [json!({"a": "b"}), json!({})] {
        test.world.api.edit(PUSHES, "ns", "p", |p| p["metadata"]["labels"] = labels);
        test.world.settle().await;
    }

    test.backends.fail(|_| Fault::None);
    test.world.pass(seconds(60)).await;
    test.expect_message("p", "synced successfully");
}

#[tokio::test]
async fn a_restored_status_does_not_delete_for_a_source_that_comes_later() {
    let test = Pushing::new();
    let (_, operator) = test.start().await;
    test.apply("p", push_secret(&[source_key("a").to("k")])).await;

    operator.abort();
    let status = test.get("p")["status"].take();
    test.world.api.edit(PUSHES, "ns", "p", |p| p["metadata"]["finalizers"] = json!([]));
    test.delete("p").await;
    test.world.api.delete_object(SECRETS, "ns", "source");
    test.world.pass(seconds(4000)).await;

    test.apply("p", push_secret(&[source_key("a").to("k")])).await;
    test.world.api.edit(PUSHES, "ns", "p", |p| p["status"] = status);
    test.start().await;
    assert_eq!(test.backends.contents(), "main/k=1");
    test.expect_message("p", "nothing is deleted");
    test.expect_event("p", "never pushed");
}

#[tokio::test]
async fn an_unreadable_value_with_a_receipt_can_be_deleted() {
    let test = Pushing::new();
    test.world.api.put(STORES, "ns", "s", json!({"spec": {"provider": {"vault": {"marker": true}}}}));
    test.start().await;
    test.apply("p", push_secret(&[source_key("a").to("k")])).await;
    test.backends.fail(|call| if call.verb == Verb::Read { Fault::Rejected } else { Fault::None });
    assert_eq!(test.finalize("p").await, "");
}

#[tokio::test]
async fn an_expired_login_is_no_proof_that_a_value_is_unchanged() {
    for (is_write_only, left) in [(false, "main/k=rotated"), (true, "")] {
        let test = Pushing::new();
        test.provider("readable", json!({"writeOnly": is_write_only}));
        test.start().await;
        test.apply("p", push_secret(&[source_key("a").to("k")])).await;

        test.backends.set("main/k", "", "rotated");
        test.backends.fail(|call| if call.verb == Verb::Read { Fault::Rejected } else { Fault::None });
        test.delete("p").await;
        assert_eq!(test.backends.contents(), left);
        if !is_write_only {
            test.expect_message("p", "set spec.deletionPolicy to None");
        }
    }
}

#[tokio::test]
async fn a_deletion_waits_for_a_successor_whose_address_may_be_mistyped() {
    for (corrected, left) in [("main", "main/k=1"), ("typo", "typo/k=1")] {
        let test = Pushing::new();
        let store = |backend: &str| test.store("w", json!({"backend": backend}));
        store("typo");
        test.start().await;
        test.apply("old", push_secret(&[source_key("a").to("k")])).await;

        test.backends
            .fail(|call| if call.path.starts_with("typo/") { Fault::Unavailable } else { Fault::None });
        test.apply(
            "new",
            with(push_secret(&[source_key("a").to("k")]), "secretStoreRefs", json!([{"name": "w"}])),
        )
        .await;
        test.delete("old").await;
        test.expect_message("old", "PushSecret new has the same remote key");
        assert_eq!(test.backends.contents(), "main/k=1");

        store(corrected);
        test.backends.fail(|_| Fault::None);
        test.world.pass(seconds(600)).await;
        assert_eq!((test.get("old").is_null(), test.backends.contents()), (true, left.to_owned()));
    }
}

#[tokio::test]
async fn a_source_that_changed_while_no_operator_ran_is_pushed_at_the_start() {
    let test = Pushing::new();
    let (_, operator) = test.start().await;
    test.apply("p", push_secret(&[source_key("a").to("k")])).await;

    operator.abort();
    test.source("new");
    test.start().await;
    test.world.pass(seconds(1)).await;
    assert_eq!(test.backends.contents(), "main/k=new");
}

#[tokio::test]
async fn a_store_that_is_being_deleted_fails_the_push_and_keeps_its_values() {
    for (stores, expected) in [(&["s"][..], "main/k=1"), (&["s", "t"], "main/k=1 other/k=2")] {
        let test = Pushing::new();
        test.store("t", json!({"backend": "other"}));
        test.start().await;
        let references = stores.iter().map(|name| json!({"name": name})).collect();
        test.apply("p", with(push_secret(&[source_key("a").to("k")]), "secretStoreRefs", references)).await;

        test.world.api.delete_object(STORES, "ns", "s");
        test.source("2");
        test.world.pass(seconds(60)).await;
        test.expect_message("p", "SecretStore/s is being deleted");
        assert_eq!(test.backends.contents(), expected);
        assert_eq!(test.finalize("p").await, "");
    }
}

#[tokio::test]
async fn a_successor_that_selects_nothing_is_not_ready_and_still_gets_the_value() {
    let rule = |key: &str, regexp: &str| json!([{"storeRef": {"name": "s"}, "remoteKey": key, "match": {"regexp": regexp}}]);
    for (key, regexp, source) in [("k", "^z", "source"), ("k", "^a", "typo"), ("", "^a", "typo")] {
        let test = Pushing::new();
        test.start().await;
        test.apply("old", with(push_secret(&[]), "dataTo", rule(key, "^a"))).await;
        let before = test.backends.contents();

        let new = with(push_secret(&[]), "dataTo", rule(key, regexp));
        test.apply("new", with(new, "selector", json!({"secret": {"name": source}}))).await;
        assert_eq!(crate::world::ready(&test.get("new")), "False Errored");

        assert_eq!(test.finalize("old").await, before, "{key} {regexp}");
        test.world.pass(seconds(60)).await;
        assert_eq!(test.backends.contents(), before, "{key} {regexp}");
        assert_eq!(test.finalize("new").await, "");
    }
}

#[tokio::test]
async fn a_secret_with_versions_of_an_earlier_writer_is_deleted_only_if_adopted() {
    for (adopt, left) in [("false", "main/k=2"), ("true", "")] {
        let test = Pushing::new();
        test.world.api.put(STORES, "ns", "s", json!({"spec": {"provider": {"vault": {"marker": true}}}}));
        test.start().await;
        test.apply("theirs", with(push_secret(&[source_key("a").to("k")]), "deletionPolicy", json!("None")))
            .await;
        test.finalize("theirs").await;

        let mut successor = push_secret(&[source_key("a").to("k")]);
        successor["metadata"]["annotations"] = json!({"coffer.dev/adopt": adopt});
        test.apply("p", successor).await;
        test.edit("p", "data", entries(&[source_key("b").to("k")])).await;
        assert_eq!(test.finalize("p").await, left);
        assert_eq!(test.world.events("p").contains("existed before"), !left.is_empty());
    }
}

#[tokio::test]
async fn a_new_match_of_a_label_selector_is_pushed_ahead_of_the_interval() {
    for is_running in [true, false] {
        let test = Pushing::new();
        let api = &test.world.api;
        let by_label = json!({"secret": {"selector": {"matchLabels": {}}}});
        let (_, operator) = test.start().await;
        test.apply("p", with(push_secret(&[source_key("a").to("k")]), "selector", by_label)).await;
        test.world.pass(seconds(60)).await;

        if !is_running {
            operator.abort();
            test.world.settle().await;
        }
        api.delete_object(SECRETS, "ns", "source");
        api.put(SECRETS, "ns", "next", json!({"data": {"a": encode("new")}}));
        if !is_running {
            test.start().await;
        }

        test.world.pass(seconds(30)).await;
        assert_eq!(test.backends.contents(), "main/k=new");
    }
}

#[tokio::test]
async fn a_busy_secret_causes_few_searches_for_new_matches() {
    let test = Pushing::new();
    let api = &test.world.api;
    let by_label = json!({"secret": {"selector": {"matchLabels": {}}}});
    test.start().await;
    test.apply("p", with(push_secret(&[source_key("a").to("k")]), "selector", by_label)).await;

    api.take_requests();
    for _ in 0..30 {
        // An empty selector matches all, so the Secret is gone before it could match.
        api.put(SECRETS, "ns", "busy", json!({}));
        api.delete_object(SECRETS, "ns", "busy");
        test.world.pass(seconds(1)).await;
    }

    let lists = api.take_requests().iter().filter(|request| request.query.contains("labelSelector")).count();
    assert!((1..=4).contains(&lists), "{lists}");
}

#[tokio::test]
async fn the_remaining_writer_of_an_address_pushes_when_the_other_is_gone() {
    for policy in ["Delete", "None"] {
        let test = Pushing::new();
        test.start().await;
        test.apply("old", with(push_secret(&[source_key("a").to("k")]), "deletionPolicy", json!(policy)))
            .await;
        test.apply("new", push_secret(&[source_key("b").to("k")])).await;

        test.adopt("new").await;
        test.adopt("old").await;
        assert_eq!(test.backends.contents(), "main/k=1");

        test.delete("old").await;
        test.world.pass(seconds(30)).await;
        assert_eq!(test.backends.contents(), "main/k=2", "{policy}");
    }
}

#[tokio::test]
async fn a_push_secret_that_found_its_value_is_not_ready_once_another_has_changed_it() {
    let test = Pushing::new();
    test.world.api.put(SECRETS, "ns", "copy", json!({"data": {"a": encode("1")}}));
    test.start().await;
    test.apply("first", push_secret(&[source_key("a").to("k")])).await;
    test.apply(
        "second",
        with(push_secret(&[source_key("a").to("k")]), "selector", json!({"secret": {"name": "copy"}})),
    )
    .await;

    test.source("new");
    test.world.pass(seconds(60)).await;
    test.expect_message("second", "holds a different value");
    assert_eq!(test.backends.contents(), "main/k=new");
}

#[tokio::test]
async fn a_property_that_a_whole_push_would_erase_is_rejected() {
    let test = Pushing::new();
    test.start().await;
    test.apply("both", push_secret(&[whole_source().to("k"), source_key("a").to("k").property("extra")]))
        .await;
    test.expect_message("both", "would erase");
    assert_eq!(test.backends.contents(), "");
}

/// Adds the Secret `second`, and lets `p` push all keys of all Secrets.
async fn push_selected(test: &Pushing) {
    test.world.api.put(SECRETS, "ns", "second", json!({"data": {"c": encode("3")}}));
    let selected = with(push_secret(&[]), "selector", json!({"secret": {"selector": {"matchLabels": {}}}}));
    test.apply("p", with(selected, "dataTo", json!([{"storeRef": {"name": "s"}}]))).await;
    assert_eq!(test.backends.contents(), "main/a=1 main/b=2 main/c=3");
}

#[tokio::test]
async fn a_secret_that_is_no_longer_selected_keeps_its_values_until_it_is_deleted() {
    let test = Pushing::new();
    test.world.api.edit(SECRETS, "ns", "source", |secret| secret["metadata"]["labels"] = json!({"x": "z"}));
    test.start().await;
    push_selected(&test).await;

    test.edit("p", "selector", json!({"secret": {"selector": {"matchLabels": {"x": "z"}}}})).await;
    assert_eq!(test.backends.contents(), "main/a=1 main/b=2 main/c=3");
    test.expect_event("p", "is no longer selected");

    test.world.api.delete_object(SECRETS, "ns", "second");
    test.world.pass(seconds(3600)).await;
    assert_eq!(test.backends.contents(), "main/a=1 main/b=2");
}

#[tokio::test]
async fn a_restored_status_deletes_no_value_whose_source_is_not_back() {
    let test = Pushing::new();
    let (_, operator) = test.start().await;
    push_selected(&test).await;

    operator.abort();
    let api = &test.world.api;
    let backup = test.get("p");
    api.edit(PUSHES, "ns", "p", |object| object["metadata"]["finalizers"] = json!([]));
    api.delete_object(PUSHES, "ns", "p");
    api.delete_object(SECRETS, "ns", "second");
    test.world.pass(seconds(60)).await;
    api.put(PUSHES, "ns", "p", backup);

    test.start().await;
    test.world.pass(seconds(3600)).await;

    test.source("newer");
    test.world.pass(seconds(3600)).await;
    test.expect_message("p", "synced successfully");
    assert_eq!(test.backends.contents(), "main/a=newer main/b=2 main/c=3");
    assert_eq!(test.finalize("p").await, "main/c=3");
}

#[tokio::test]
async fn a_store_that_leads_elsewhere_causes_a_push() {
    let test = Pushing::new();
    test.start().await;
    test.apply("p", with(push_secret(&[source_key("a").to("k")]), "refreshInterval", json!("0s"))).await;

    test.source("later");
    test.store("s", json!({"unrelated": true}));
    test.world.pass(seconds(60)).await;
    assert_eq!(test.backends.contents(), "main/k=1");

    test.store("s", json!({"backend": "other"}));
    test.world.pass(seconds(60)).await;
    assert_eq!(test.backends.contents(), "main/k=1 other/k=later");

    test.store("t", json!({"backend": "third"}));
    test.edit("p", "secretStoreRefs", json!([{"name": "s"}, {"name": "t"}])).await;
    test.backends.set("other/k", "", "rotated");
    test.backends.fail(|call| if call.store == "t" { Fault::Unavailable } else { Fault::None });
    for backend in ["typo", "third", "to"] {
        test.store("t", json!({"backend": backend}));
        test.world.pass(seconds(60)).await;
    }

    test.backends.fail(|_| Fault::None);
    test.world.pass(seconds(600)).await;
    assert_eq!(test.backends.contents(), "main/k=1 other/k=rotated third/k=later to/k=later");
    assert_eq!(test.standings("p"), "k:created k:created");
}

#[tokio::test]
async fn a_value_that_was_replaced_after_the_only_push_is_not_deleted() {
    let test = Pushing::new();
    test.store("s", json!({"versions": "all"}));
    test.start().await;
    test.apply(
        "p",
        with(
            push_secret(&[source_key("a").to("k").property("a"), source_key("b").to("k").property("b")]),
            "refreshInterval",
            json!("0s"),
        ),
    )
    .await;
    test.backends.set("main/k", "a", "rotated");
    assert_eq!(test.finalize("p").await, "main/k#a=rotated");
}

#[tokio::test]
async fn a_remote_secret_that_someone_created_again_is_foreign() {
    for pushes in [true, false] {
        let test = Pushing::new();
        test.store("s", json!({"identities": true}));
        test.start().await;
        test.apply("p", push_secret(&[source_key("a").to("k")])).await;

        test.backends.set("main/k", "", "theirs");
        test.backends.objects.lock().get_mut("main/k").unwrap().identity += 1;
        if pushes {
            test.world.pass(seconds(3600)).await;
            test.expect_message("p", "was not written by this PushSecret");
        }
        assert_eq!(test.finalize("p").await, "main/k=theirs");
    }
}

#[tokio::test]
async fn the_value_of_a_deselected_secret_does_not_keep_its_store() {
    let test = Pushing::new();
    test.world.api.edit(SECRETS, "ns", "source", |secret| secret["metadata"]["labels"] = json!({"x": "z"}));
    test.store("t", json!({"backend": "other"}));
    test.start().await;
    push_selected(&test).await;

    test.edit("p", "selector", json!({"secret": {"selector": {"matchLabels": {"x": "z"}}}})).await;
    test.world.api.edit(PUSHES, "ns", "p", |object| {
        object["spec"]["secretStoreRefs"][0]["name"] = "t".into();
        object["spec"]["dataTo"][0]["storeRef"]["name"] = "t".into();
    });
    test.world.settle().await;

    test.world.api.delete_object(STORES, "ns", "s");
    test.world.pass(seconds(60)).await;
    assert_eq!(test.backends.contents(), "main/c=3 other/a=1 other/b=2");
    assert!(test.world.api.get(STORES, "ns", "s").is_none());
}

#[tokio::test]
async fn a_source_that_returned_while_no_operator_ran_is_pushed_at_the_start() {
    let test = Pushing::new();
    let (_, operator) = test.start().await;
    test.apply("p", push_secret(&[source_key("a").to("k")])).await;

    test.source("edited");
    test.world.api.delete_object(SECRETS, "ns", "source");
    test.world.pass(seconds(60)).await;
    assert_eq!(test.backends.contents(), "");

    operator.abort();
    test.source("back");
    test.start().await;
    assert_eq!(test.backends.contents(), "main/k=back");
}

#[tokio::test]
async fn a_forced_push_that_failed_reaches_its_store_after_the_annotation_is_gone() {
    let test = Pushing::new();
    test.start().await;
    test.apply("p", with(push_secret(&[source_key("a").to("k")]), "refreshInterval", json!("0s"))).await;

    test.source("new");
    test.backends.fail(|_| Fault::Unavailable);
    for annotations in [json!({"force-sync": "1"}), json!({})] {
        test.world.api.edit(PUSHES, "ns", "p", |p| p["metadata"]["annotations"] = annotations);
        test.world.pass(seconds(5)).await;
    }

    test.backends.fail(|_| Fault::None);
    test.world.pass(seconds(600)).await;
    assert_eq!(test.backends.contents(), "main/k=new");
}

#[tokio::test]
async fn a_blocked_push_secret_of_another_namespace_does_not_get_the_address() {
    let test = Pushing::new();
    let api = &test.world.api;
    test.world.namespace("other", json!({}));
    test.start().await;
    test.apply("p", push_secret(&[source_key("a").to("k")])).await;

    api.put(STORES, "other", "s", json!({"spec": {"provider": {"memory": {}}}}));
    api.put(SECRETS, "other", "source", json!({"data": {"a": encode("staging")}}));
    api.put(PUSHES, "other", "copy", push_secret(&[source_key("a").to("k")]));
    api.delete_object(SECRETS, "ns", "source");
    test.world.pass(seconds(3700)).await;
    assert_eq!(test.backends.contents(), "main/k=1");

    test.source("rotated");
    test.world.pass(seconds(60)).await;
    assert_eq!(test.backends.contents(), "main/k=rotated");
}

#[tokio::test]
async fn another_namespace_that_waits_with_another_value_gets_the_address_after_the_deletion() {
    let test = Pushing::new();
    let api = &test.world.api;
    test.world.namespace("other", json!({}));
    let store = json!({"marker": true, "versions": "all"});
    test.store("s", store.clone());
    test.start().await;
    test.apply("p", push_secret(&[source_key("a").to("k")])).await;

    api.put(STORES, "other", "s", json!({"spec": {"provider": {"memory": store}}}));
    api.put(SECRETS, "other", "source", json!({"data": {"a": encode("moved")}}));
    api.put(PUSHES, "other", "heir", push_secret(&[source_key("a").to("k")]));
    test.world.settle().await;
    assert_eq!(test.backends.contents(), "main/k=1");

    assert_eq!(test.finalize("p").await, "main/k=moved");
    test.remove("/apis/external-secrets.io/v1alpha1/namespaces/other/pushsecrets/heir").await;
    assert_eq!(test.backends.contents(), "");
}

#[tokio::test]
async fn a_source_that_is_created_again_keeps_its_address_from_a_blocked_neighbour() {
    let all_keys = with(push_secret(&[]), "dataTo", json!([{"storeRef": {"name": "s"}}]));
    for (owner, is_partial) in [(push_secret(&[source_key("a").to("a")]), false), (all_keys, true)] {
        let test = Pushing::new();
        let api = &test.world.api;
        let value = || test.backends.objects.lock()["main/a"].fields[""].clone();
        api.put(SECRETS, "ns", "staging", json!({"data": {"a": encode("staging")}}));
        test.start().await;
        test.apply("p", owner).await;

        test.apply(
            "copy",
            with(push_secret(&[source_key("a").to("a")]), "selector", json!({"secret": {"name": "staging"}})),
        )
        .await;

        api.delete_object(SECRETS, "ns", "source");
        if is_partial {
            api.put(SECRETS, "ns", "source", json!({"data": {"b": encode("2")}}));
        }
        test.world.pass(seconds(4000)).await;
        assert_eq!(value(), "1", "{is_partial}");
        test.expect_event("p", "still needed: PushSecret copy");

        test.source("rotated");
        test.world.pass(seconds(60)).await;
        test.expect_message("p", "synced successfully");
        assert_eq!(value(), "rotated");

        test.delete("p").await;
        test.world.pass(seconds(60)).await;
        assert_eq!(value(), "staging");
    }
}

#[tokio::test]
async fn an_address_passes_to_a_neighbour_when_its_store_is_repointed_or_deselected() {
    for (backend, label, has_source) in
        [("moved", "yes", true), ("main", "no", true), ("moved", "yes", false)]
    {
        let test = Pushing::new();
        let api = &test.world.api;
        let store = |name: &str, backend: &str, label: &str| {
            let spec = json!({"provider": {"memory": {"backend": backend}}});
            api.put(
                crate::world::STORES,
                "ns",
                name,
                json!({"metadata": {"labels": {"push": label}}, "spec": spec}),
            );
        };

        store("t", "main", "yes");
        store("u", "other", "yes");
        test.start().await;
        let selected = json!([{"labelSelector": {"matchLabels": {"push": "yes"}}}]);
        test.apply("p", with(push_secret(&[source_key("a").to("k")]), "secretStoreRefs", selected)).await;
        test.apply("q", push_secret(&[source_key("b").to("k")])).await;
        test.expect_message("q", "holds a different value from PushSecret p");

        if !has_source {
            api.put(SECRETS, "ns", "own", json!({"data": {"b": encode("2")}}));
            test.edit("q", "selector", json!({"secret": {"name": "own"}})).await;
            api.delete_object(SECRETS, "ns", "source");
        }
        store("t", backend, label);
        test.world.pass(seconds(4000)).await;

        assert!(test.backends.contents().starts_with("main/k=2"), "{backend} {label} {has_source}");
        test.expect_message("q", "synced successfully");
    }
}

#[tokio::test]
async fn a_selector_leaves_out_the_copy_that_its_push_has_created() {
    let test = Pushing::new();
    test.world.api.put(SECRETS, "ns", "copy", json!({"data": {"a": encode("1")}}));
    let uid = test.world.api.get(SECRETS, "ns", "copy").unwrap()["metadata"]["uid"].take();
    test.store("s", json!({"uid": uid}));
    test.start().await;
    test.apply(
        "p",
        with(
            push_secret(&[source_key("a").to("copy")]),
            "selector",
            json!({"secret": {"selector": {"matchLabels": {}}}}),
        ),
    )
    .await;

    test.source("3");
    test.world.pass(seconds(60)).await;
    test.expect_message("p", "synced successfully");
    assert_eq!(test.backends.contents(), "main/copy=3");
}
