//! An entry that gets another remote key may be mistyped, so its old address keeps what has no successor.

use serde_json::json;

use crate::push_world::{PUSHES, Pushing, entries, push_secret, source_key};
use crate::world::{ES, SECRETS, STORES, encode, external_secret, remote_key, seconds, with};
use crate::writable::{Fault, Verb};

#[tokio::test]
async fn a_mistyped_remote_key_destroys_no_history() {
    let test = Pushing::new();
    test.store("s", json!({"history": true}));
    test.start().await;
    test.apply("p", push_secret(&[source_key("a").to("k"), source_key("b").to("other")])).await;

    test.edit("p", "data", entries(&[source_key("a").to("typo")])).await;
    test.world.pass(seconds(4000)).await;
    assert_eq!(test.backends.contents(), "main/k=1 main/typo=1");
    test.expect_event("p", "did not delete k at main for now: its earlier versions");

    test.edit("p", "data", entries(&[source_key("a").to("k")])).await;
    test.source("3");
    test.world.pass(seconds(60)).await;
    assert_eq!(test.backends.contents(), "main/k=3 main/typo=1");
    assert_eq!(test.finalize("p").await, "");
}

#[tokio::test]
async fn the_history_of_a_moved_value_does_not_keep_its_store() {
    let test = Pushing::new();
    test.store("s", json!({"history": true}));
    test.store("t", json!({"backend": "other"}));
    test.start().await;
    test.apply("p", with(push_secret(&[source_key("a").to("k")]), "refreshInterval", json!("0s"))).await;

    test.edit("p", "secretStoreRefs", json!([{"name": "t"}])).await;
    test.world.api.delete_object(STORES, "ns", "s");
    test.world.pass(seconds(60)).await;
    assert!(test.world.api.get(STORES, "ns", "s").is_none());
    assert_eq!(test.finalize("p").await, "main/k=1");
}

#[tokio::test]
async fn a_removed_property_does_not_destroy_the_history_of_a_moved_one() {
    for (mistyped, left) in [
        (source_key("a").to("typo").property("a"), "main/k#a=1 main/k#b=2 main/typo#a=1"),
        (source_key("b").to("typo").property("b"), "main/k#a=1 main/k#b=2 main/typo#b=2"),
    ] {
        let test = Pushing::new();
        test.store("s", json!({"history": true}));
        test.start().await;
        test.apply(
            "p",
            push_secret(&[source_key("a").to("k").property("a"), source_key("b").to("k").property("b")]),
        )
        .await;

        test.edit("p", "data", entries(&[mistyped])).await;
        test.world.pass(seconds(8000)).await;
        assert_eq!(test.backends.contents(), left);
        assert_eq!(test.finalize("p").await, "");
    }
}

#[tokio::test]
async fn a_source_that_is_created_again_keeps_its_history() {
    let by_label = json!({"secret": {"selector": {"matchLabels": {"push": "yes"}}}});
    let labelled = |key: &str, value: &str| json!({"metadata": {"labels": {"push": "yes"}}, "data": {key: encode(value)}});
    let each_key = with(push_secret(&[]), "dataTo", json!([{"storeRef": {"name": "s"}}]));
    for (object, interim) in [
        (push_secret(&[source_key("a").to("a")]), None),
        (with(each_key.clone(), "selector", by_label), None),
        (each_key, Some(labelled("z", "0"))),
    ] {
        let test = Pushing::new();
        let api = &test.world.api;
        test.store("s", json!({"history": true}));
        api.put(SECRETS, "ns", "source", labelled("a", "1"));
        api.put(SECRETS, "ns", "other", labelled("o", "2"));
        test.start().await;
        test.apply("p", object.clone()).await;

        api.delete_object(SECRETS, "ns", "source");
        if let Some(secret) = interim {
            api.put(SECRETS, "ns", "source", secret);
        }
        test.world.pass(seconds(8000)).await;
        assert!(test.backends.contents().contains("main/a=1"), "{object}");
        test.expect_event("p", "did not delete a at main for now: its earlier versions");

        api.put(SECRETS, "ns", "source", labelled("a", "3"));
        test.world.pass(seconds(4000)).await;
        assert!(test.backends.contents().contains("main/a=3"), "{object}");

        api.delete_object(SECRETS, "ns", "source");
        test.world.pass(seconds(4000)).await;
        assert_eq!(test.finalize("p").await, "", "{object}");
    }
}

#[tokio::test]
async fn a_value_stays_while_an_external_secret_still_writes_its_missing_source() {
    // Nothing restores an `Orphan`, the second cannot read its store, and the third deletes the Secret itself.
    for (target, stays) in [
        (json!({"name": "old", "creationPolicy": "Orphan"}), true),
        (json!({"name": "old"}), true),
        (json!({"name": "old", "deletionPolicy": "Delete"}), false),
    ] {
        let test = Pushing::new();
        let api = &test.world.api;
        api.put(STORES, "ns", "t", json!({"spec": {"provider": {"readable": {"backend": "main"}}}}));
        test.start().await;
        test.apply("origin", push_secret(&[source_key("a").to("k")])).await;

        api.put(
            ES,
            "ns",
            "es",
            with(external_secret("t", "1h", &[remote_key("k").as_key("a")]), "target", target.clone()),
        );
        test.world.pass(seconds(10)).await;
        test.apply(
            "p",
            with(push_secret(&[source_key("a").to("copy")]), "selector", json!({"secret": {"name": "old"}})),
        )
        .await;
        assert!(test.backends.contents().contains("main/copy="));

        assert!(!test.finalize("origin").await.contains("main/k"));
        test.world.pass(seconds(10)).await;
        if stays {
            api.delete_object(SECRETS, "ns", "old");
        }

        test.world.pass(seconds(8000)).await;
        assert!(api.get(SECRETS, "ns", "old").is_none());
        assert_eq!(test.backends.contents().contains("main/copy="), stays, "{target}");
        assert_eq!(test.finalize("p").await, "");
    }
}

/// Creates a running world in which `es` writes the Secret `old` from `main/k`, and `p` pushes that to
/// `main/copy`.
async fn copied() -> Pushing {
    let test = Pushing::new();
    let api = &test.world.api;
    api.put(STORES, "ns", "t", json!({"spec": {"provider": {"readable": {"backend": "main"}}}}));
    test.backends.set("main/k", "a", "1");
    api.put(
        ES,
        "ns",
        "es",
        with(
            external_secret("t", "1h", &[remote_key("k").property("a").as_key("a")]),
            "target",
            json!({"name": "old"}),
        ),
    );
    test.start().await;
    test.apply(
        "p",
        with(push_secret(&[source_key("a").to("copy")]), "selector", json!({"secret": {"name": "old"}})),
    )
    .await;
    assert_eq!(test.backends.contents(), "main/copy=1 main/k#a=1");
    test
}

#[tokio::test]
async fn a_value_stays_while_its_source_cannot_be_written_again() {
    for case in ["the spec is invalid", "the record names no source"] {
        let test = copied().await;
        let api = &test.world.api;
        let set = |field: &str, value: &str| {
            api.edit(ES, "ns", "es", |es| es["spec"]["target"][field] = value.into())
        };

        test.backends.objects.lock().remove("main/k");
        test.world.pass(seconds(10)).await;
        match case {
            "the spec is invalid" => set("creationPolicy", "Mistyped"),
            _ => api.edit(PUSHES, "ns", "p", |object| {
                let entry = &mut object["status"]["syncedPushSecrets"]["SecretStore/s"]["copy"];
                entry["metadata"]["coffer.dev/receipts"][0].as_object_mut().unwrap().remove("input").unwrap();
            }),
        }

        if api.get(SECRETS, "ns", "old").is_some() {
            api.delete_object(SECRETS, "ns", "old");
        }
        test.world.pass(seconds(8000)).await;
        assert!(api.get(SECRETS, "ns", "old").is_none(), "{case}");
        assert_eq!(test.backends.contents(), "main/copy=1", "{case}");
    }
}

#[tokio::test]
async fn an_invalid_external_secret_may_still_read_a_value() {
    let test = Pushing::new();
    let api = &test.world.api;
    api.put(STORES, "ns", "t", json!({"spec": {"provider": {"readable": {"backend": "main"}}}}));
    test.start().await;
    test.apply("p", push_secret(&[source_key("a").to("k")])).await;
    api.put(ES, "ns", "es", external_secret("t", "1h", &[remote_key("k").as_key("a")]));
    test.world.pass(seconds(10)).await;

    api.edit(ES, "ns", "es", |es| es["spec"]["target"]["creationPolicy"] = "Mistyped".into());
    api.delete_object(SECRETS, "ns", "source");
    test.world.pass(seconds(8000)).await;
    assert_eq!(test.backends.contents(), "main/k=1");

    api.delete_object(ES, "ns", "es");
    test.world.pass(seconds(8000)).await;
    assert_eq!(test.backends.contents(), "");
}

#[tokio::test]
async fn a_receipt_covers_no_secret_of_another_account_with_the_same_address() {
    let account = |name| json!({"backend": name, "alias": "cloud", "identities": true, "marker": true});
    let test = Pushing::new();
    test.store("s", account("staging"));
    test.store("t", account("production"));
    test.backends.set("production/k", "", "theirs");
    test.start().await;
    test.apply("p", push_secret(&[source_key("a").to("k")])).await;

    test.edit("p", "secretStoreRefs", json!([{"name": "s"}, {"name": "t"}])).await;
    test.source("2");
    test.world.pass(seconds(600)).await;
    test.expect_message("p", "was not written by this PushSecret");
    assert_eq!(test.backends.contents(), "production/k=theirs staging/k=2");

    test.edit("p", "secretStoreRefs", json!([{"name": "s"}])).await;
    test.world.pass(seconds(60)).await;

    test.store("s", account("empty"));
    test.world.pass(seconds(60)).await;
    assert_eq!(test.backends.contents(), "empty/k=2 production/k=theirs staging/k=2");
}

#[tokio::test]
async fn a_value_stays_if_other_settings_may_lead_a_successor_to_it() {
    let test = Pushing::new();
    test.store("s", json!({"fingerprint": "1"}));
    test.store("t", json!({"fingerprint": "2"}));
    test.start().await;
    test.apply("p", push_secret(&[source_key("a").to("team-x"), source_key("a").to("other")])).await;

    // Where the store completes the name, the successor finds its value there.
    test.backends.set("main/x", "", "1");
    test.apply("q", with(push_secret(&[source_key("a").to("x")]), "secretStoreRefs", json!([{"name": "t"}])))
        .await;
    assert_eq!(test.finalize("p").await, "main/team-x=1 main/x=1");
}

#[tokio::test]
async fn a_move_to_another_account_is_completed_after_a_failure() {
    let account = |name| json!({"backend": name, "alias": "cloud", "identities": true});
    for (failing, restarts) in [("new/b", false), ("new/", false), ("new/", true)] {
        let test = Pushing::new();
        test.store("s", account("old"));
        test.store("t", json!({"backend": "other"}));
        test.store("t", json!({"backend": "other", "identities": true}));
        let (_, operator) = test.start().await;
        let once = with(
            push_secret(&[source_key("a").to("a"), source_key("b").to("b")]),
            "refreshInterval",
            json!("0s"),
        );
        test.apply("p", with(once, "secretStoreRefs", json!([{"name": "s"}, {"name": "t"}]))).await;
        test.world.pass(seconds(60)).await;

        test.backends.set("other/a", "", "rotated");
        test.backends.fail(move |call| match call.verb == Verb::Write && call.path.starts_with(failing) {
            true => Fault::Rejected,
            false => Fault::None,
        });
        test.store("s", account("new"));
        test.world.pass(seconds(60)).await;
        assert!(!test.backends.contents().contains("new/b"));

        test.backends.fail(|_| Fault::None);
        if restarts {
            operator.abort();
            test.start().await;
        }
        test.world.pass(seconds(900)).await;
        assert_eq!(
            test.backends.contents(),
            "new/a=1 new/b=2 old/a=1 old/b=2 other/a=rotated other/b=2",
            "{failing}"
        );
    }
}

#[tokio::test]
async fn a_move_to_another_account_is_noticed_after_a_restart_and_an_outage() {
    let account = |name| json!({"backend": name, "alias": "cloud", "identities": true, "marker": true});
    for (backend, expected) in [("staging", "staging/k=1"), ("production", "production/k=2 staging/k=1")] {
        let test = Pushing::new();
        test.store("s", account("staging"));
        let (stop, running) = test.start().await;
        test.apply("p", with(push_secret(&[source_key("a").to("k")]), "refreshInterval", json!("0s"))).await;
        stop.cancel();
        running.await.unwrap();

        test.source("2");
        let mut edited = account(backend);
        edited["role"] = "another".into();
        test.store("s", edited);
        test.backends.fail(|_| Fault::Unavailable);
        test.start().await;
        test.world.pass(seconds(60)).await;
        test.expect_event("p", "unavailable");

        test.backends.fail(|_| Fault::None);
        test.world.pass(seconds(600)).await;
        test.expect_message("p", "synced successfully");
        assert_eq!(test.backends.contents(), expected);

        test.backends.take_verbs();
        test.world.api.edit(STORES, "ns", "s", |it| it["metadata"]["labels"] = json!({"a": "b"}));
        test.world.pass(seconds(60)).await;
        assert_eq!(test.backends.take_verbs(), [], "the check is recorded");
    }
}

#[tokio::test]
async fn a_receipt_gets_its_identity_although_the_first_read_of_it_failed() {
    let test = Pushing::new();
    test.store("s", json!({"identities": true, "marker": true}));
    test.start().await;
    let mut last = Verb::Read;
    test.backends.fail(move |call| match std::mem::replace(&mut last, call.verb) {
        Verb::Write => Fault::Unavailable,
        _ => Fault::None,
    });

    test.apply("p", with(push_secret(&[source_key("a").to("k")]), "updatePolicy", json!("IfNotExists")))
        .await;
    test.world.pass(seconds(60)).await;
    test.expect_message("p", "synced successfully");

    test.backends.objects.lock().get_mut("main/k").unwrap().identity += 1;
    assert_eq!(test.finalize("p").await, "main/k=1");
}

#[tokio::test]
async fn a_store_that_comes_to_match_the_selector_gets_the_value_at_once() {
    for interval in ["1h", "0s"] {
        let test = Pushing::new();
        let label =
            |name| test.world.api.edit(STORES, "ns", name, |it| it["metadata"]["labels"] = json!({"a": "b"}));
        label("s");
        test.store("t", json!({"backend": "second"}));
        test.start().await;
        let stores = json!([{"labelSelector": {"matchLabels": {"a": "b"}}}]);
        let object =
            with(push_secret(&[source_key("a").to("k"), source_key("b").to("l")]), "secretStoreRefs", stores);
        test.apply("p", with(object, "refreshInterval", json!(interval))).await;

        test.backends.fail(|call| if call.path == "second/l" { Fault::Unavailable } else { Fault::None });
        label("t");
        test.world.pass(seconds(20)).await;
        test.backends.fail(|_| Fault::None);
        test.world.pass(seconds(60)).await;
        assert_eq!(test.backends.contents(), "main/k=1 main/l=2 second/k=1 second/l=2", "{interval}");

        test.backends.take_verbs();
        test.world.pass(seconds(600)).await;
        assert_eq!(test.backends.take_verbs(), []);
    }
}
