//! A value that a PushSecret writes only once is not deleted after someone else has replaced it.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use http::Method;
use serde_json::{Value as Json, json};

use crate::push_world::{PushEntry, Pushing, entries, push_secret, redirected, source_key, whole_source};
use crate::world::{SECRETS, STORES, rehearse, seconds, with};
use crate::writable::{Fault, Verb};
use coffer_sim::api;

/// Builds PushSecrets that each write the properties `x` and `y` of `k` only once.
fn seeding() -> [Json; 3] {
    let password = json!({"generatorRef": {"kind": "Password", "name": "p"}});
    let generating = with(
        push_secret(&[
            source_key("password").to("k").property("x"),
            source_key("password").to("k").property("y"),
        ]),
        "selector",
        password,
    );
    [
        with(
            push_secret(&[source_key("a").to("k").property("x"), source_key("b").to("k").property("y")]),
            "updatePolicy",
            json!("IfNotExists"),
        ),
        with(generating.clone(), "updatePolicy", json!("IfNotExists")),
        with(generating, "refreshInterval", json!("0s")),
    ]
}

/// Lets `p` push `object` to a store with these `versions`, and restarts the operator two hours later.
async fn seeded(object: Json, versions: &str) -> Pushing {
    let test = Pushing::new();
    test.store("s", json!({"marker": true, "versions": versions}));
    test.world.api.put("passwords", "ns", "p", json!({"spec": {"length": 24}}));
    let (_, operator) = test.start().await;
    test.apply("p", object).await;
    test.world.pass(seconds(7200)).await;
    operator.abort();
    test.start().await;
    test
}

#[tokio::test]
async fn an_untouched_value_is_deleted() {
    for (object, versions) in seeding().iter().flat_map(|it| [(it.clone(), "all"), (it.clone(), "newest")]) {
        let test = seeded(object, versions).await;
        test.world.api.delete_object(SECRETS, "ns", "source");
        assert_eq!(test.finalize("p").await, "", "{versions}");
    }
}

#[tokio::test]
async fn only_the_replaced_value_stays_if_the_store_has_the_written_version() {
    for object in seeding() {
        let test = seeded(object, "all").await;
        test.backends.set("main/k", "x", "rotated");
        assert_eq!(test.finalize("p").await, "main/k#x=rotated");
        test.expect_event("p", "has replaced it");
    }
}

#[tokio::test]
async fn without_the_written_version_only_a_value_equal_to_its_source_is_deleted() {
    for (object, count) in seeding().into_iter().zip([1, 2, 2]) {
        let test = seeded(object, "newest").await;
        test.backends.set("main/k", "x", "rotated");
        let left = test.finalize("p").await;
        assert!(left.starts_with("main/k#x=rotated") && left.split(' ').count() == count, "{left}");
    }
}

#[tokio::test]
async fn a_failed_comparison_deletes_nothing() {
    let [_, object, _] = seeding();
    let test = seeded(object, "all").await;
    let before = test.backends.contents();

    test.backends.fail(|call| if call.verb == Verb::Read { Fault::Unavailable } else { Fault::None });
    test.delete("p").await;
    assert_eq!(test.backends.contents(), before);

    test.backends.fail(|_| Fault::None);
    test.world.pass(seconds(600)).await;
    assert_eq!((test.get("p"), test.backends.contents().as_str()), (Json::Null, ""));
}

#[tokio::test]
async fn a_successor_inherits_the_written_version() {
    let [_, object, _] = seeding();
    let test = seeded(object.clone(), "all").await;
    test.apply("next", object).await;
    test.finalize("p").await;
    test.backends.set("main/k", "x", "rotated");
    assert_eq!(test.finalize("next").await, "main/k#x=rotated");
}

#[tokio::test]
async fn a_successor_that_wants_the_whole_secret_inherits_the_version_of_a_property() {
    for (value, left) in [(None, ""), (Some("rotated"), "main/k#x=rotated")] {
        let test = seeded(push_secret(&[source_key("a").to("k").property("x")]), "all").await;
        test.apply(
            "next",
            with(push_secret(&[source_key("a").to("k")]), "updatePolicy", json!("IfNotExists")),
        )
        .await;
        assert_eq!(test.finalize("p").await, "main/k#x=1");
        test.source("new");
        value.inspect(|value| test.backends.set("main/k", "x", value));
        assert_eq!(test.finalize("next").await, left);
    }
}

#[tokio::test]
async fn a_receipt_from_another_policy_gets_its_version_at_the_next_push() {
    let test = seeded(push_secret(&[source_key("a").to("k").property("x")]), "all").await;
    test.edit("p", "updatePolicy", json!("IfNotExists")).await;
    test.backends.set("main/k", "x", "rotated");
    assert_eq!(test.finalize("p").await, "main/k#x=rotated");
}

#[tokio::test]
async fn a_kill_after_the_write_does_not_make_a_replaced_value_ours() {
    let test = Pushing::new();
    let [_, object, _] = seeding();
    test.store("s", json!({"marker": true, "versions": "all"}));
    test.world.api.put("passwords", "ns", "p", json!({"spec": {"length": 24}}));
    test.backends.fail(|call| if call.verb == Verb::Write { Fault::Slow(seconds(5)) } else { Fault::None });

    let (_, operator) = test.start().await;
    test.apply("p", with(object, "data", entries(&[source_key("password").to("k")]))).await;

    operator.abort();
    test.world.pass(seconds(1)).await;
    test.start().await;
    test.backends.set("main/k", "", "rotated");
    assert_eq!(test.finalize("p").await, "main/k=rotated");
}

#[tokio::test]
async fn a_value_that_was_only_found_equal_is_kept_after_its_owner_changed_it() {
    for (entry, field, versions) in
        [(source_key("a").to("k"), "", "newest"), (source_key("a").to("k").property("x"), "x", "all")]
    {
        for owners in ["theirs", "1"] {
            let test = Pushing::new();
            test.store("s", json!({"versions": versions}));
            test.backends.set("main/k", field, "1");
            test.start().await;
            test.apply("p", push_secret(&[entry])).await;

            test.backends.set("main/k", field, owners);
            test.source("new");
            test.world.pass(seconds(60)).await;
            assert_eq!(test.backends.objects.lock()["main/k"].fields[field], "new", "{entry:?}");
            assert_eq!(test.world.events("p").contains("keeps it as version 2"), owners == "theirs");
        }
    }
}

#[tokio::test]
async fn a_whole_entry_that_is_written_once_may_precede_a_property() {
    let test = seeded(
        with(
            push_secret(&[whole_source().to("k"), source_key("a").to("k").property("extra")]),
            "updatePolicy",
            json!("IfNotExists"),
        ),
        "all",
    )
    .await;
    assert_eq!(test.backends.contents(), "main/k#a=1 main/k#b=2 main/k#extra=1");
    test.expect_message("p", "synced successfully");
}

/// Moves the entry of `p` from the store `s` to `next`, so that its value in `s` is held back.
async fn move_to_an_occupied_address(test: &Pushing) {
    test.source("later");
    test.backends.set("next/taken", "", "copied");
    test.world.api.edit("pushsecrets", "ns", "p", |object| {
        object["spec"]["secretStoreRefs"] = json!([{"name": "next"}]);
        object["spec"]["data"] = entries(&[source_key("a").to("taken")]);
    });
    test.world.settle().await;
    test.expect_event("p", "it may be the only copy");
    assert!(test.world.api.get(STORES, "ns", "s").unwrap()["metadata"]["finalizers"][0].is_string());
}

#[tokio::test]
async fn a_held_value_does_not_keep_its_store_from_being_deleted() {
    for interval in ["1h", "0s"] {
        let object = with(push_secret(&[source_key("a").to("k")]), "updatePolicy", json!("IfNotExists"));
        let test = seeded(with(object, "refreshInterval", json!(interval)), "all").await;
        test.store("next", json!({"backend": "next"}));
        test.world.settle().await;
        move_to_an_occupied_address(&test).await;

        test.world.api.delete_object(STORES, "ns", "s");
        test.world.pass(seconds(60)).await;
        assert_eq!(test.world.api.get(STORES, "ns", "s"), None, "{interval}");
        assert_eq!(test.backends.contents(), "main/k=1 next/taken=copied");
    }
}

#[tokio::test]
async fn a_moved_entry_leaves_a_value_that_its_source_no_longer_has() {
    for (source, expected) in [("1", "main/new=1"), ("later", "main/k=1 main/new=later")] {
        let test = Pushing::new();
        test.start().await;
        test.apply("p", with(push_secret(&[source_key("a").to("k")]), "updatePolicy", json!("IfNotExists")))
            .await;

        test.source(source);
        test.world.pass(seconds(60)).await;
        test.edit("p", "data", entries(&[source_key("a").to("new")])).await;
        assert_eq!(test.backends.contents(), expected);

        let plan = rehearse(test.config("plan")).await.unwrap();
        assert!(!json!(plan.push_secrets[0].push).to_string().contains(r#""delete""#));
        assert_eq!(test.finalize("p").await, "");
    }
}

#[tokio::test]
async fn a_value_that_is_pushed_once_outlasts_its_source() {
    let test = Pushing::new();
    test.start().await;
    test.apply("p", with(push_secret(&[source_key("a").to("k")]), "refreshInterval", json!("0s"))).await;

    test.world.api.delete_object("secrets", "ns", "source");
    test.world.api.edit("pushsecrets", "ns", "p", |object| {
        object["metadata"]["annotations"] = json!({"force-sync": "1"})
    });
    test.world.pass(seconds(60)).await;
    assert_eq!(test.backends.contents(), "main/k=1");
    test.expect_message("p", "nothing is deleted");
    assert_eq!(test.finalize("p").await, "");
}

#[tokio::test]
async fn a_whole_kubernetes_secret_stays_if_someone_has_added_a_key() {
    for (adds, expected) in [(false, ""), (true, "main/k#a=1 main/k#b=2 main/k#theirs=x")] {
        let test = Pushing::new();
        let store = json!({"spec": {"provider": {"cluster": {"versions": "newest"}}}});
        test.world.api.put("secretstores", "ns", "s", store);

        test.start().await;
        test.apply("p", push_secret(&[whole_source().to("k")])).await;
        if adds {
            test.backends.set("main/k", "theirs", "x");
        }
        assert_eq!(test.finalize("p").await, expected);
    }
}

#[tokio::test]
async fn a_generated_value_waits_for_the_push_secret_that_its_entry_moves_to() {
    let test = Pushing::new();
    test.store("s", json!({"marker": true}));
    test.world.api.put("passwords", "ns", "g", json!({"spec": {"length": 24}}));
    test.start().await;
    let once = |data: &[PushEntry<'_>]| {
        let generator = json!({"generatorRef": {"kind": "Password", "name": "g"}});
        with(with(push_secret(data), "selector", generator), "refreshInterval", json!("0s"))
    };

    test.apply("p", once(&[source_key("password").to("a"), source_key("password").to("b")])).await;
    let before = test.backends.contents();

    test.edit("p", "data", entries(&[source_key("password").to("a")])).await;
    test.apply("q", once(&[source_key("password").to("b")])).await;
    assert!(test.backends.contents() == before);
    assert!(before.ends_with(&test.finalize("p").await) && !test.backends.contents().is_empty());
    assert_eq!(test.finalize("q").await, "");
}

#[tokio::test]
async fn a_random_value_of_a_template_is_replaced_only_on_request() {
    let test = Pushing::new();
    test.start().await;
    let object = with(
        push_secret(&[source_key("a").to("k")]),
        "template",
        json!({"data": {"a": "{{ randAlphaNum 16 }}"}}),
    );
    test.apply("p", with(object, "refreshInterval", json!("0s"))).await;
    let before = test.backends.contents();

    test.edit("p", "deletionPolicy", json!("None")).await;
    assert!(test.backends.contents() == before && before.len() == 23);
    test.expect_message("p", "synced successfully");

    test.world
        .api
        .edit("pushsecrets", "ns", "p", |p| p["metadata"]["annotations"] = json!({"force-sync": "1"}));
    test.world.settle().await;
    assert!(test.backends.contents() != before);
}

#[tokio::test]
async fn a_periodic_random_value_outlasts_retries_and_labels_of_its_source() {
    let test = Pushing::new();
    test.start().await;
    let value = || test.backends.contents().split(' ').next().unwrap().to_owned();

    test.backends.fail(|call| if call.path.ends_with("/z") { Fault::Unavailable } else { Fault::None });
    let template = json!({"data": {"a": "{{ randAlphaNum 16 }}{{ .a }}"}});
    let object = with(push_secret(&[source_key("a").to("k"), source_key("b").to("z")]), "template", template);
    test.apply("p", with(object, "refreshInterval", json!("1h"))).await;
    let first = value();

    test.world.pass(seconds(300)).await;
    test.backends.fail(|_| Fault::None);
    test.world.pass(seconds(900)).await;
    test.expect_message("p", "synced successfully");
    assert_eq!(value(), first);

    test.world.api.edit(SECRETS, "ns", "source", |it| it["metadata"]["labels"] = json!({"team": "a"}));
    test.world.pass(seconds(600)).await;
    assert_eq!(value(), first);

    // The interval counts from the first value.
    test.world.pass(seconds(1900)).await;
    let second = value();
    assert_ne!(second, first);

    test.source("9");
    test.world.pass(seconds(60)).await;
    assert!(value().ends_with('9') && value()[..value().len() - 1] == second[..second.len() - 1]);
}

#[tokio::test]
async fn a_failing_new_address_does_not_rotate_the_password_at_the_others() {
    for is_added in [false, true] {
        let test = Pushing::new();
        test.world.api.put("passwords", "ns", "p", json!({"spec": {"length": 24}}));
        test.store("t", json!({"backend": "second"}));
        test.start().await;
        let selector = json!({"generatorRef": {"kind": "Password", "name": "p"}});
        let object = with(
            with(push_secret(&[source_key("password").to("k")]), "selector", selector),
            "refreshInterval",
            json!("10h"),
        );
        let both = json!([{"name": "s"}, {"name": "t"}]);
        test.apply("p", if is_added { object } else { with(object, "secretStoreRefs", both.clone()) }).await;
        let before = test.backends.contents();

        test.edit("p", "secretStoreRefs", json!([{"name": "s"}, {"name": "absent"}])).await;
        assert!(test.backends.contents() == before, "{is_added}");

        test.backends.fail(|call| if call.path.starts_with("typo/") { Fault::Rejected } else { Fault::None });
        test.store("t", json!({"backend": "typo"}));
        test.edit("p", "secretStoreRefs", both).await;
        test.world.pass(seconds(3600)).await;
        assert!(test.backends.contents() == before, "{is_added}");
        test.expect_message("p", "set secret failed");

        // A store that stays broken does not stop the rotation in the others.
        test.world.pass(seconds(10 * 3600)).await;
        assert!(test.backends.contents() != before, "{is_added}");
    }
}

#[tokio::test]
async fn the_policy_none_stops_a_deletion_that_waits_for_its_store() {
    let test = Pushing::new();
    test.store("s", json!({"marker": true, "versions": "all"}));
    test.start().await;
    test.apply("p", with(push_secret(&[source_key("a").to("k")]), "updatePolicy", json!("IfNotExists")))
        .await;

    test.backends.fail(|call| if call.verb == Verb::Read { Fault::Slow(seconds(10)) } else { Fault::None });
    test.delete("p").await;
    test.edit("p", "deletionPolicy", json!("None")).await;
    test.world.pass(seconds(120)).await;
    assert_eq!((test.backends.contents().as_str(), test.get("p")), ("main/k=1", Json::Null));
}

#[tokio::test]
async fn a_value_of_if_not_exists_outlasts_its_source() {
    let test = Pushing::new();
    test.start().await;
    test.apply("p", with(push_secret(&[source_key("a").to("k")]), "updatePolicy", json!("IfNotExists")))
        .await;

    test.source("newer");
    test.world.pass(seconds(60)).await;
    test.world.api.delete_object(SECRETS, "ns", "source");
    test.world.pass(seconds(8000)).await;
    test.expect_message("p", "nothing is deleted");

    test.source("newer");
    test.world.pass(seconds(600)).await;
    assert_eq!(test.backends.contents(), "main/k=1");
}

#[tokio::test]
async fn a_store_without_versions_loses_only_a_value_that_is_equal_to_its_source() {
    let once = with(
        push_secret(&[source_key("a").to("k").property("x"), source_key("b").to("k").property("y")]),
        "refreshInterval",
        json!("0s"),
    );
    for (object, count) in seeding().into_iter().chain([once]).zip([1, 2, 2, 1]) {
        let test = Pushing::new();
        test.provider("readable", json!({"marker": true}));
        test.world.api.put("passwords", "ns", "p", json!({"spec": {"length": 24}}));
        test.start().await;
        test.apply("p", object).await;

        test.backends.set("main/k", "x", "rotated");
        let left = test.finalize("p").await;
        assert!(left.starts_with("main/k#x=rotated") && left.split(' ').count() == count, "{left}");
        test.expect_event("p", "replaced");
    }
}

#[tokio::test]
async fn a_namespace_in_the_metadata_keeps_the_check_of_the_version() {
    for (entry, interval, edit, expected) in [
        (whole_source().to("k"), "1h", Some("theirs"), "park/k#a=1 park/k#b=2 park/k#theirs=x"),
        (source_key("a").to("k").property("a"), "0s", Some("a"), "park/k#a=x"),
        (whole_source().to("k"), "1h", None, ""),
        (source_key("a").to("k").property("a"), "0s", None, ""),
    ] {
        let test = Pushing::new();
        test.provider("cluster", json!({"versions": "newest"}));
        test.start().await;
        let object = with(push_secret(&[]), "data", redirected(entry, "park"));
        test.apply("p", with(object, "refreshInterval", json!(interval))).await;

        edit.inspect(|key| test.backends.set("park/k", key, "x"));
        // Only the version can show that the value is still ours.
        test.world.api.delete_object(SECRETS, "ns", "source");
        assert_eq!(test.finalize("p").await, expected);
    }
}

/// Builds a PushSecret whose template comes from a ConfigMap, and creates that with `text` under the key `a`.
fn templated(test: &Pushing, data: &[PushEntry<'_>], text: &str, interval: &str) -> Json {
    test.world.api.put("configmaps", "ns", "t", json!({"data": {"a": text}}));
    let template = json!({"templateFrom": [{"configMap": {"name": "t", "items": [{"key": "a"}]}}]});
    with(with(push_secret(data), "template", template), "refreshInterval", json!(interval))
}

#[tokio::test]
async fn a_random_value_from_template_from_is_pushed_once() {
    for (text, stays) in [("{{ randAlphaNum 16 }}", true), ("{{ .a }}", false)] {
        let test = Pushing::new();
        let (_, operator) = test.start().await;
        test.apply("p", templated(&test, &[source_key("a").to("k")], text, "0s")).await;
        let before = test.backends.contents();

        operator.abort();
        test.source("new");
        test.start().await;
        test.edit("p", "secretStoreRefs", json!([{"name": "s", "kind": "SecretStore"}])).await;
        assert_eq!(test.backends.contents() == before, stays, "{text}");
        test.expect_message("p", "synced successfully");

        let plan = rehearse(test.config("plan")).await.unwrap();
        assert_eq!(plan.push_secrets[0].push[0].action.to_string(), "skip", "{text}");

        let force = |object: &mut Json| object["metadata"]["annotations"] = json!({"force-sync": "1"});
        test.world.api.edit("pushsecrets", "ns", "p", force);
        test.world.settle().await;
        assert!(test.backends.contents() != before, "{text}");
    }
}

#[tokio::test]
async fn a_periodic_random_value_from_template_from_outlasts_retries() {
    let test = Pushing::new();
    test.start().await;
    test.backends.fail(|call| if call.path.ends_with("/z") { Fault::Unavailable } else { Fault::None });
    test.apply(
        "p",
        templated(&test, &[source_key("a").to("k"), source_key("b").to("z")], "{{ randAlphaNum 16 }}", "1h"),
    )
    .await;
    let first = test.backends.contents();
    test.world.pass(seconds(300)).await;
    assert!(test.backends.contents() == first && first.len() == 23);
}

#[tokio::test]
async fn a_failed_read_after_a_write_does_not_forget_which_secret_was_written() {
    let test = Pushing::new();
    test.store("s", json!({"identities": true}));
    test.start().await;
    test.apply("p", push_secret(&[source_key("a").to("k")])).await;

    let mut has_written = false;
    test.backends.fail(move |call| {
        let fails = std::mem::replace(&mut has_written, call.verb == Verb::Write);
        if fails { Fault::Unavailable } else { Fault::None }
    });
    test.source("2");
    test.world.pass(seconds(60)).await;

    test.backends.set("main/k", "", "theirs");
    test.backends.objects.lock().get_mut("main/k").unwrap().identity += 1;
    test.world.pass(seconds(4000)).await;
    assert_eq!(test.backends.contents(), "main/k=theirs");
}

#[tokio::test]
async fn a_value_that_changed_without_its_source_is_not_deleted_in_a_store_without_versions() {
    for (entry, field) in [
        (source_key("a").to("k"), ""),
        (source_key("a").to("k").property("p"), "p"),
        (whole_source().to("k"), "a"),
    ] {
        for (is_rotated, read, is_left) in [
            (true, Fault::None, true),
            (true, Fault::Unavailable, true),
            (false, Fault::None, false),
            (false, Fault::Rejected, false),
        ] {
            let test = Pushing::new();
            test.provider("readable", json!({"writeOnly": true}));
            test.start().await;
            test.apply("p", push_secret(&[entry])).await;

            if is_rotated {
                test.backends.set("main/k", field, "newer");
            }
            test.backends.fail(move |call| if call.verb == Verb::Read { read } else { Fault::None });
            test.delete("p").await;

            let case = format!("{entry:?} {is_rotated} {read:?}");
            assert_eq!(test.backends.contents().is_empty(), !is_left, "{case}");
            assert_eq!(test.get("p").is_null(), read != Fault::Unavailable, "{case}");
        }
    }
}

#[tokio::test]
async fn a_value_that_can_never_be_read_again_stays_and_holds_up_no_deletion() {
    let test = Pushing::new();
    test.provider("readable", json!({}));
    test.start().await;
    test.apply("p", push_secret(&[source_key("a").to("k")])).await;

    test.provider("readable", json!({"undecodable": true}));
    test.world.settle().await;
    assert_eq!(test.finalize("p").await, "main/k=1");
    test.expect_event("p", "replaced");
}

#[tokio::test]
async fn a_writer_that_cannot_compare_deletes_by_its_receipt() {
    let test = Pushing::new();
    test.provider("readable", json!({"blind": true}));
    test.start().await;
    test.apply("p", push_secret(&[source_key("a").to("k")])).await;
    assert_eq!(test.finalize("p").await, "");
}

#[tokio::test]
async fn a_rename_passes_on_no_receipt_for_a_value_that_was_rotated_in_the_store() {
    let periodic = push_secret(&[source_key("a").to("k")]);

    let seeding = with(periodic.clone(), "updatePolicy", json!("IfNotExists"));
    for versions in [json!(null), json!("all")] {
        for (old, new, is_early) in [(&periodic, &seeding, true), (&periodic, &seeding, false)] {
            let test = Pushing::new();
            test.provider("readable", json!({"versions": versions}));
            test.start().await;
            test.apply("p", old.clone()).await;

            if is_early {
                test.backends.set("main/k", "", "rotated");
            }
            test.apply("q", new.clone()).await;
            assert_eq!(test.finalize("p").await, if is_early { "main/k=rotated" } else { "main/k=1" });

            test.backends.set("main/k", "", "rotated");
            test.world.pass(seconds(600)).await;
            assert_eq!(test.finalize("q").await, "main/k=rotated", "{versions} {new}");
        }
    }
}

#[tokio::test]
async fn an_edit_under_an_interval_of_zero_is_pushed_although_all_records_are_stale() {
    let test = Pushing::new();
    test.provider("readable", json!({"versions": "all"}));
    test.start().await;
    let object = with(push_secret(&[source_key("a").to("k")]), "updatePolicy", json!("IfNotExists"));
    test.apply("p", with(object, "refreshInterval", json!("0s"))).await;

    test.source("3");
    test.edit("p", "data", json!([])).await;
    test.expect_event("p", "for now");

    test.edit("p", "data", entries(&[source_key("b").to("l")])).await;
    assert_eq!(test.backends.contents(), "main/k=1 main/l=2");
}

#[tokio::test]
async fn an_outage_during_a_rename_postpones_the_handover() {
    let once = with(push_secret(&[source_key("a").to("k")]), "refreshInterval", json!("0s"));
    let test = Pushing::new();
    test.provider("readable", json!({"versions": "all"}));
    test.start().await;
    test.apply("p", once.clone()).await;
    test.apply("q", once).await;

    test.backends.fail(|_| Fault::Unavailable);
    test.delete("p").await;
    test.backends.fail(|_| Fault::None);
    test.world.pass(seconds(600)).await;
    assert_eq!((test.get("p"), test.standings("q").as_str()), (Json::Null, "k:created"));
}

#[tokio::test]
async fn a_label_on_the_source_replaces_no_random_value_after_a_restart() {
    let test = Pushing::new();
    let (_, operator) = test.start().await;
    test.apply(
        "p",
        with(
            push_secret(&[source_key("a").to("k")]),
            "template",
            json!({"data": {"a": "{{ randAlphaNum 16 }}"}}),
        ),
    )
    .await;
    let before = test.backends.contents();

    operator.abort();
    let rejects = Arc::new(AtomicBool::new(false));
    let once = rejects.clone();
    let interceptor = move |_: &Method, location: &api::Location, _: &mut Json| {
        let fails = location.plural == SECRETS && once.swap(false, Ordering::SeqCst);
        if fails { api::Fault::Reject(500) } else { api::Fault::None }
    };
    let mut config = test.config("operator");
    config.client = test.world.api.intercepted_client("operator", Arc::new(interceptor));
    let _operator = test.world.start("operator", |it| *it = config).await;

    for fails in [false, true] {
        rejects.store(fails, Ordering::SeqCst);
        test.world
            .api
            .edit(SECRETS, "ns", "source", |it| it["metadata"]["labels"] = json!({"a": fails.to_string()}));
        test.world.pass(seconds(60)).await;
        assert!(!rejects.load(Ordering::SeqCst));
        assert!(test.backends.contents() == before, "after a failed read: {fails}");
    }

    test.source("3");
    test.world.pass(seconds(60)).await;
    assert!(test.backends.contents() == before);
}

#[tokio::test]
async fn a_retry_repeats_no_write_under_an_interval_of_zero() {
    let test = Pushing::new();
    test.start().await;
    test.apply(
        "p",
        with(
            push_secret(&[source_key("a").to("k"), source_key("missing").to("l")]),
            "refreshInterval",
            json!("0s"),
        ),
    )
    .await;
    test.backends.set("main/k", "", "rotated");
    test.world.pass(seconds(600)).await;
    assert_eq!(test.backends.contents(), "main/k=rotated");
}
