//! The values that a PushSecret generates are replaced only on request, and only together.

use serde_json::{Value as Json, json};

use crate::generators::Tokens;
use crate::push_world::{PUSHES, PushEntry, Pushing, entries, legacy, push_secret, source_key};
use crate::world::{STORES, ready, seconds, with};
use crate::writable::{Fault, Verb};

/// Creates a world with a token generator, whose store `s` marks what it writes.
fn fixture() -> Pushing {
    let mut test = Pushing::new();
    Tokens::install(&mut test.world);
    test.store("s", json!({"marker": true}));
    test
}

/// Builds a PushSecret that generates one token and pushes it once, because its refresh interval is 0.
fn once(data: &[PushEntry<'_>]) -> Json {
    let generator = json!({"generatorRef": {"kind": "Token", "name": "t"}});
    with(with(push_secret(data), "selector", generator), "refreshInterval", json!("0s"))
}

/// Replaces the annotations of the PushSecret `p`, and waits until the operator is idle.
async fn annotate(test: &Pushing, annotations: Json) {
    test.world.api.edit(PUSHES, "ns", "p", |p| p["metadata"]["annotations"] = annotations);
    test.world.settle().await;
}

#[tokio::test]
async fn a_mistyped_annotation_replaces_nothing_and_a_request_is_named() {
    let test = fixture();
    test.start().await;
    test.apply("p", once(&[source_key("token").to("t")])).await;
    annotate(&test, json!({"coffer.dev/adpot": "true", "owner": "team-a"})).await;
    test.expect_event("p", "did you mean coffer.dev/adopt?");
    assert_eq!(test.backends.contents(), "main/t=1");

    annotate(&test, json!({"force-sync": "1"})).await;
    test.expect_event("p", "because the annotation force-sync is new");
    assert_eq!(test.backends.contents(), "main/t=2");
}

#[tokio::test]
async fn only_a_request_replaces_a_value_that_is_generated_once() {
    for from_upstream in [false, true] {
        let test = fixture();
        let (_, operator) = test.start().await;
        test.apply("p", once(&[source_key("token").to("t")])).await;
        if from_upstream {
            operator.abort();
            let entries = legacy(once(&[source_key("token").to("t")]))["status"]["syncedPushSecrets"].take();
            test.world.api.edit(PUSHES, "ns", "p", |p| p["status"]["syncedPushSecrets"] = entries);
            test.start().await;
        }

        annotate(&test, json!({"helm.sh/chart": "2"})).await;
        test.edit("p", "deletionPolicy", json!("None")).await;
        test.expect_message("p", "synced successfully");
        assert_eq!(test.backends.contents(), "main/t=1");

        annotate(&test, json!({"force-sync": "now"})).await;
        let forced = test.backends.contents();
        assert_ne!(forced, "main/t=1");
        annotate(&test, json!({})).await;
        annotate(&test, json!({"force-sync": "now"})).await;
        assert_eq!(test.backends.contents(), forced);
    }
}

#[tokio::test]
async fn a_value_that_is_generated_once_survives_a_restore_and_a_rename() {
    let test = fixture();
    test.start().await;
    test.apply("old", once(&[source_key("token").to("t"), source_key("token").to("u")])).await;
    test.apply("p", once(&[source_key("token").to("t"), source_key("token").to("u")])).await;

    test.finalize("old").await;
    test.world.api.edit(PUSHES, "ns", "p", |p| p["status"] = json!({}));
    annotate(&test, json!({"restored": "yes"})).await;
    test.expect_message("p", "synced successfully");
    assert_eq!(test.backends.contents(), "main/t=1 main/u=1");
}

#[tokio::test]
async fn a_kill_replaces_no_generated_value() {
    for hangs in ["main/u", "main/t"] {
        let test = fixture();
        test.backends.fail(move |call| {
            if call.verb == Verb::Write && call.path == hangs {
                Fault::Slow(seconds(999))
            } else {
                Fault::None
            }
        });
        let (_, operator) = test.start().await;
        test.apply("p", once(&[source_key("token").to("t"), source_key("token").to("u")])).await;

        operator.abort();
        test.backends.fail(|_| Fault::None);
        test.start().await;
        test.expect_message("p", "synced successfully");
        assert_eq!(test.backends.contents(), "main/t=1 main/u=1");
        assert_eq!(test.finalize("p").await, "");
    }
}

#[tokio::test]
async fn values_of_two_generator_runs_are_never_mixed() {
    for policy in ["Replace", "IfNotExists"] {
        let test = fixture();
        test.start().await;
        test.apply("p", with(once(&[source_key("token").to("t")]), "updatePolicy", json!(policy))).await;
        test.world.pass(seconds(1)).await;

        test.edit("p", "data", entries(&[source_key("token").to("t"), source_key("token").to("u")])).await;
        test.expect_message("p", "needs a generated value");
        assert_eq!(test.backends.contents(), "main/t=1");

        test.edit("p", "updatePolicy", json!("Replace")).await;
        annotate(&test, json!({"force-sync": "now"})).await;
        let objects = test.backends.objects.lock();
        assert_eq!(objects["main/t"].fields, objects["main/u"].fields);
    }
}

#[tokio::test]
async fn a_retry_completes_the_values_of_its_own_run() {
    let test = fixture();
    test.backends.fail(|call| {
        if call.verb == Verb::Write && call.path == "main/u" { Fault::Rejected } else { Fault::None }
    });
    test.start().await;
    test.apply("p", once(&[source_key("token").to("t"), source_key("token").to("u")])).await;

    // Some stores cannot compare values, so the record has to show which run wrote this one.
    test.backends.set("main/t", "", "unreadable");
    test.backends.fail(|_| Fault::None);
    test.world.pass(seconds(60)).await;
    assert_eq!(test.backends.contents(), "main/t=unreadable main/u=1");
}

#[tokio::test]
async fn force_sync_replaces_kept_values_that_have_no_record_of_their_origin() {
    for from_upstream in [false, true] {
        let test = fixture();
        test.start().await;
        test.apply("old", with(once(&[source_key("token").to("t")]), "deletionPolicy", json!("None"))).await;
        assert_eq!(test.finalize("old").await, "main/t=1");

        let mut object = once(&[source_key("token").to("t")]);
        if from_upstream {
            object = legacy(with(object, "updatePolicy", json!("IfNotExists")));
        }
        test.apply(
            "p",
            with(object, "data", entries(&[source_key("token").to("t"), source_key("token").to("u")])),
        )
        .await;
        test.expect_message("p", "needs a generated value");

        test.edit("p", "updatePolicy", json!("Replace")).await;
        annotate(&test, json!({"force-sync": "now"})).await;

        test.expect_message("p", "synced successfully");
        let objects = test.backends.objects.lock();
        assert_eq!(objects["main/t"].fields, objects["main/u"].fields);
    }
}

#[tokio::test]
async fn a_replacement_that_is_withdrawn_halfway_is_completed() {
    let test = fixture();
    test.start().await;
    test.apply("p", once(&[source_key("token").to("t"), source_key("token").to("u")])).await;
    test.world.pass(seconds(1)).await;

    test.backends.fail(|call| {
        if call.verb == Verb::Write && call.path == "main/u" { Fault::Rejected } else { Fault::None }
    });
    annotate(&test, json!({"force-sync": "now"})).await;
    test.world.pass(seconds(1)).await;

    test.backends.fail(|_| Fault::None);
    annotate(&test, json!({"helm.sh/chart": "2"})).await;
    test.expect_message("p", "synced successfully");
    assert_eq!(test.backends.contents(), "main/t=2 main/u=2");

    annotate(&test, json!({"helm.sh/chart": "3"})).await;
    assert_eq!(test.backends.contents(), "main/t=2 main/u=2");
}

#[tokio::test]
async fn another_address_does_not_replace_a_value_that_is_generated_once() {
    for policy in ["Replace", "IfNotExists"] {
        let test = fixture();
        test.store("s", json!({}));
        test.start().await;
        test.apply("p", with(once(&[source_key("token").to("t")]), "updatePolicy", json!(policy))).await;

        for (key, message) in [
            (source_key("token").to("u"), "needs a generated value"),
            (source_key("token").to("t"), "synced"),
            (source_key("token").to("u"), "needs a generated value"),
        ] {
            test.edit("p", "data", entries(&[key])).await;
            test.expect_message("p", message);
            assert_eq!(test.backends.contents(), "main/t=1");
        }

        test.backends.set("main/u", "", "1");
        test.edit("p", "updatePolicy", json!("IfNotExists")).await;
        test.world.pass(seconds(60)).await;
        assert_eq!(test.backends.contents(), "main/t=1 main/u=1", "nothing shows that it is a copy");
        test.expect_event("p", "did not delete t at main for now: still needed: it may be the only copy");
        assert_eq!(test.finalize("p").await, "main/u=1");
    }
}

#[tokio::test]
async fn a_kept_value_of_another_key_is_a_failure() {
    let test = fixture();
    test.start().await;
    test.apply(
        "p",
        with(once(&[source_key("token").to("t")]), "template", json!({"data": {"other": "x{{ .token }}"}})),
    )
    .await;
    test.world.pass(seconds(1)).await;

    test.edit("p", "data", entries(&[source_key("other").to("t")])).await;
    test.expect_message("p", "needs a generated value");

    annotate(&test, json!({"force-sync": "now"})).await;
    assert!(test.backends.contents().starts_with("main/t=x"));
}

#[tokio::test]
async fn a_changed_template_replaces_a_value_that_is_generated_once_only_on_request() {
    let test = fixture();
    test.start().await;
    let template = |host: &str| json!({"data": {"host": host}});
    test.apply(
        "p",
        with(once(&[source_key("token").to("t"), source_key("host").to("h")]), "template", template("one")),
    )
    .await;
    test.world.pass(seconds(1)).await;

    test.edit("p", "template", template("two")).await;
    test.expect_message("p", "needs a generated value");
    assert_eq!(test.backends.contents(), "main/h=one main/t=1");

    annotate(&test, json!({"force-sync": "now"})).await;
    assert!(test.backends.contents().starts_with("main/h=two") && !test.backends.contents().ends_with("t=1"));
}

#[tokio::test]
async fn a_deletion_that_no_operator_saw_begin_leaves_the_only_copy_of_a_password() {
    let test = fixture();
    test.world.api.put("passwords", "ns", "p", json!({"spec": {"length": 24}}));
    let password = json!({"generatorRef": {"kind": "Password", "name": "p"}});
    let (_, operator) = test.start().await;
    test.apply("password", with(once(&[source_key("password").to("password")]), "selector", password)).await;
    test.apply("token", once(&[source_key("token").to("token")])).await;
    test.world.pass(seconds(1)).await;

    operator.abort();
    test.delete("password").await;
    test.delete("token").await;
    test.world.api.compact();

    test.start().await;
    test.world.pass(seconds(60)).await;
    assert_eq!((test.get("password"), test.get("token")), (Json::Null, Json::Null));
    // The token's GeneratorState still has its owner, so that deletion was no orphaning one.
    assert_eq!(Vec::from_iter(test.backends.objects.lock().keys()), ["main/password"]);
    test.expect_event("password", "may have been deleted with --cascade=orphan");
}

#[tokio::test]
async fn a_deletion_that_no_operator_saw_begin_still_passes_a_password_on() {
    let test = Pushing::new();
    test.world.api.put("passwords", "ns", "p", json!({"spec": {"length": 24}}));
    let object = with(
        once(&[source_key("password").to("k")]),
        "selector",
        json!({"generatorRef": {"kind": "Password", "name": "p"}}),
    );
    let (_, operator) = test.start().await;
    test.apply("old", object.clone()).await;
    let before = test.backends.contents();

    operator.abort();
    test.apply("new", object).await;
    test.delete("old").await;

    test.start().await;
    test.world.pass(seconds(60)).await;
    test.expect_message("new", "synced successfully");
    assert_eq!(test.backends.contents(), before);
}

#[tokio::test]
async fn a_value_that_the_provider_leaves_gets_an_event_and_stays_valid() {
    let mut test = Pushing::new();
    let tokens = Tokens::install(&mut test.world);
    test.start().await;
    test.apply("p", once(&[source_key("token").to("t")])).await;

    test.backends.objects.lock().get_mut("main/t").unwrap().controlled = true;
    assert_eq!(test.finalize("p").await, "main/t=1");
    test.expect_event("p", "did not delete t at main: an ExternalSecret or another controller manages");
    test.world.pass_collecting(seconds(600)).await;
    assert_eq!(tokens.0.lock().live, [1]);
}

#[tokio::test]
async fn a_value_that_lost_its_marker_stays_with_an_event_and_stays_valid() {
    let mut test = Pushing::new();
    let tokens = Tokens::install(&mut test.world);
    test.world.api.put(STORES, "ns", "s", json!({"spec": {"provider": {"vault": {"marker": true}}}}));
    test.start().await;
    test.apply("p", once(&[source_key("token").to("t")])).await;

    test.backends.objects.lock().get_mut("main/t").unwrap().marked = false;
    assert_eq!(test.finalize("p").await, "main/t=1");
    test.expect_event("p", "did not delete t at main: not ours");
    test.world.pass_collecting(seconds(600)).await;
    assert_eq!(tokens.0.lock().live, [1]);
}

#[tokio::test]
async fn a_rename_keeps_the_value_while_the_new_store_or_source_is_missing() {
    let missing =
        [("secretStoreRefs", json!([{"name": "late"}])), ("selector", json!({"secret": {"name": "typo"}}))];
    for (field, value) in missing {
        let test = fixture();
        test.start().await;
        test.apply("old", once(&[source_key("token").to("t")])).await;
        test.apply("p", with(once(&[source_key("token").to("t")]), field, value)).await;

        test.delete("old").await;
        test.store("late", json!({"marker": true}));
        test.world.pass(seconds(60)).await;
        assert_eq!((test.get("old"), test.backends.contents().as_str()), (Json::Null, "main/t=1"), "{field}");
    }
}

#[tokio::test]
async fn a_rename_does_not_hide_a_replacement_that_stopped_halfway() {
    let test = fixture();
    test.start().await;
    test.apply("p", once(&[source_key("token").to("t"), source_key("token").to("u")])).await;
    test.world.pass(seconds(1)).await;

    test.backends.fail(|call| {
        if call.verb == Verb::Write && call.path == "main/u" { Fault::Rejected } else { Fault::None }
    });
    annotate(&test, json!({"force-sync": "now"})).await;
    test.apply("new", once(&[source_key("token").to("t"), source_key("token").to("u")])).await;
    test.finalize("p").await;

    test.backends.fail(|_| Fault::None);
    test.world.pass(seconds(60)).await;
    test.expect_message("new", "needs a generated value");
}

#[tokio::test]
async fn a_label_in_the_template_replaces_no_value() {
    let test = fixture();
    let template = |version: &str| json!({"engineVersion": "v2", "metadata": {"labels": {"chart": version}}});
    test.start().await;
    test.apply("p", once(&[source_key("token").to("t")])).await;
    test.edit("p", "template", template("1")).await;
    test.edit("p", "template", template("2")).await;
    assert_eq!(test.backends.contents(), "main/t=1");
}

#[tokio::test]
async fn a_foreign_value_stops_all_generated_ones_and_adoption_alone_replaces_none() {
    let test = fixture();
    test.store("s", json!({}));
    test.backends.set("main/u", "", "theirs");
    test.start().await;
    test.apply("p", once(&[source_key("token").to("t"), source_key("token").to("u")])).await;
    test.expect_message("p", "needs a generated value");

    annotate(&test, json!({"coffer.dev/adopt": "true"})).await;
    test.expect_message("p", "a new force-sync annotation");
    assert_eq!(test.backends.contents(), "main/u=theirs");

    annotate(&test, json!({"coffer.dev/adopt": "true", "force-sync": "now"})).await;
    let objects = test.backends.objects.lock();
    assert_eq!(objects["main/t"].fields, objects["main/u"].fields);
}

#[tokio::test]
async fn an_edit_of_the_deletion_policy_or_a_label_replaces_no_periodic_value() {
    let test = fixture();
    test.start().await;
    test.apply("p", with(once(&[source_key("token").to("t")]), "refreshInterval", json!("1h"))).await;
    test.world.pass(seconds(1800)).await;

    test.edit("p", "deletionPolicy", json!("None")).await;
    test.world.api.edit(PUSHES, "ns", "p", |p| p["metadata"]["labels"] = json!({"chart": "2"}));
    test.world.pass(seconds(60)).await;
    assert_eq!(test.backends.contents(), "main/t=1");
    assert_eq!(test.get("p")["metadata"]["finalizers"].as_array().map_or(0, Vec::len), 0);

    test.world.pass(seconds(1800)).await;
    assert_eq!(test.backends.contents(), "main/t=2");

    annotate(&test, json!({"force-sync": "now"})).await;
    assert_eq!(test.backends.contents(), "main/t=3");

    test.edit("p", "data", entries(&[source_key("token").to("t"), source_key("token").to("u")])).await;
    assert_eq!(test.backends.contents(), "main/t=4 main/u=4");
}

#[tokio::test]
async fn a_push_that_a_shutdown_interrupted_is_not_taken_for_a_harmless_edit() {
    let test = fixture();
    test.store("z", json!({"backend": "second"}));
    let (stop, operator) = test.start().await;
    test.apply("p", with(once(&[source_key("token").to("t")]), "refreshInterval", json!("720h"))).await;

    test.backends.fail(|call| if call.verb == Verb::Write { Fault::Slow(seconds(5)) } else { Fault::None });
    test.edit("p", "secretStoreRefs", json!([{"name": "s"}, {"name": "z"}])).await;
    stop.cancel();
    test.world.pass(seconds(30)).await;
    operator.await.unwrap();
    assert_eq!(test.backends.contents(), "main/t=2");

    test.start().await;
    test.world.pass(seconds(60)).await;
    assert_eq!(test.backends.contents(), "main/t=2 second/t=2");
}

#[tokio::test]
async fn an_interrupted_replacement_is_completed_although_its_request_was_undone() {
    for interval in ["0s", "720h"] {
        let test = fixture();
        test.store("z", json!({"backend": "second"}));
        let (_, operator) = test.start().await;
        let object = with(
            once(&[source_key("token").to("t")]),
            "secretStoreRefs",
            json!([{"name": "s"}, {"name": "z"}]),
        );
        test.apply("p", with(object, "refreshInterval", json!(interval))).await;

        test.backends
            .fail(|call| if call.verb == Verb::Write { Fault::Slow(seconds(5)) } else { Fault::None });
        annotate(&test, json!({"force-sync": "1"})).await;
        operator.abort();
        annotate(&test, json!({})).await;
        assert_eq!(test.backends.contents(), "main/t=2 second/t=1");

        test.start().await;
        test.world.pass(seconds(120)).await;
        assert_eq!(test.backends.contents(), "main/t=2 second/t=2", "{interval}");
    }
}

#[tokio::test]
async fn an_undone_mistake_or_another_interval_replaces_no_periodic_value() {
    for case in ["store", "remote key", "store reference", "interval"] {
        let test = fixture();
        test.start().await;
        let object = with(
            once(&[source_key("token").to("t"), source_key("token").to("u")]),
            "refreshInterval",
            json!("720h"),
        );
        test.apply("p", object.clone()).await;

        test.backends.fail(|call| if call.path.contains("typo") { Fault::Rejected } else { Fault::None });
        match case {
            "store" => test.store("s", json!({"marker": true, "backend": "typo"})),
            "remote key" => {
                test.edit(
                    "p",
                    "data",
                    entries(&[source_key("token").to("t"), source_key("token").to("typo")]),
                )
                .await
            }
            "store reference" => test.edit("p", "secretStoreRefs", json!([{"name": "typo"}])).await,
            _ => test.edit("p", "refreshInterval", json!("800h")).await,
        }
        test.world.pass(seconds(60)).await;
        assert_eq!(ready(&test.get("p")), if case == "interval" { "True Synced" } else { "False Errored" });

        test.store("s", json!({"marker": true}));
        test.world.api.edit(PUSHES, "ns", "p", |it| it["spec"] = object["spec"].clone());
        test.world.pass(seconds(3600)).await;
        let state = (ready(&test.get("p")), test.backends.contents());
        assert_eq!(state, ("True Synced".into(), "main/t=1 main/u=1".into()), "{case}");

        test.world.pass(seconds(720 * 3600)).await;
        assert!(!test.backends.contents().contains("=1"), "{case}");
    }
}

#[tokio::test]
async fn a_restart_replaces_no_value_while_another_address_fails() {
    for fails_from_the_start in [true, false] {
        let test = fixture();
        let (_, mut operator) = test.start().await;
        let fail =
            || test.backends.fail(|it| if it.path == "main/u" { Fault::Rejected } else { Fault::None });
        if fails_from_the_start {
            fail();
        }

        test.apply(
            "p",
            with(
                once(&[source_key("token").to("t"), source_key("token").to("u")]),
                "refreshInterval",
                json!("10h"),
            ),
        )
        .await;
        fail();
        test.world.pass(seconds(if fails_from_the_start { 60 } else { 11 * 3600 })).await;
        let before = test.backends.contents();
        assert_eq!(before, if fails_from_the_start { "main/t=1" } else { "main/t=2 main/u=1" });

        for _ in 0..3 {
            operator.abort();
            (_, operator) = test.start().await;
            test.world.pass(seconds(60)).await;
        }
        assert_eq!(test.backends.contents(), before);

        test.backends.fail(|_| Fault::None);
        test.world.pass(seconds(3600)).await;
        let values = Vec::from_iter(test.backends.objects.lock().values().map(|it| it.fields.clone()));
        assert_eq!((ready(&test.get("p")).as_str(), &values[0]), ("True Synced", &values[1]));
    }
}

#[tokio::test]
async fn a_new_address_that_works_beside_one_that_fails_replaces_no_other_value() {
    let test = fixture();
    test.provider("readable", json!({}));
    test.start().await;
    test.apply("p", with(once(&[source_key("token").to("t")]), "refreshInterval", json!("720h"))).await;

    test.backends.fail(|call| if call.path == "main/v" { Fault::Rejected } else { Fault::None });
    test.edit(
        "p",
        "data",
        entries(&[source_key("token").to("t"), source_key("token").to("u"), source_key("token").to("v")]),
    )
    .await;
    test.world.pass(seconds(3600)).await;
    assert_eq!(test.backends.contents(), "main/t=1 main/u=1");
}

#[tokio::test]
async fn an_undone_edit_whose_write_may_have_arrived_is_pushed_again() {
    let test = fixture();
    test.start().await;
    test.apply("p", with(once(&[source_key("token").to("t")]), "refreshInterval", json!("720h"))).await;

    test.backends.fail(|call| if call.verb == Verb::Write { Fault::Lost } else { Fault::None });
    test.edit("p", "template", json!({"data": {"token": "wrong"}})).await;
    assert_eq!(test.backends.contents(), "main/t=wrong");

    test.backends.fail(|_| Fault::None);
    test.world.api.edit(PUSHES, "ns", "p", |it| drop(it["spec"].as_object_mut().unwrap().remove("template")));
    test.world.pass(seconds(60)).await;
    assert_eq!(
        (ready(&test.get("p")).as_str(), test.backends.contents().as_str()),
        ("True Synced", "main/t=2")
    );
}

#[tokio::test]
async fn a_pause_does_not_bring_a_rotation_forward() {
    let test = fixture();
    test.start().await;
    test.apply("p", with(once(&[source_key("token").to("t")]), "refreshInterval", json!("720h"))).await;

    for interval in ["0s", "720h"] {
        test.edit("p", "refreshInterval", json!(interval)).await;
        test.world.pass(seconds(60)).await;
    }
    assert_eq!(
        (ready(&test.get("p")).as_str(), test.backends.contents().as_str()),
        ("True Synced", "main/t=1")
    );

    test.world.pass(seconds(720 * 3600)).await;
    assert_ne!(test.backends.contents(), "main/t=1");
}
