//! A PushSecret writes what ESO would write, and keeps the value that it displaces.

use serde_json::{Value as Json, json};

use crate::push_world::{PUSHES, Pushing, entries, push_secret, source_key, whole_source};
use crate::world::{SECRETS, encode, ready, rehearse, seconds, with};
use crate::writable::Verb;

/// Returns the specs of stores that behave like Vault's KV v2, its KV v1, and a password manager.
fn stores() -> [Json; 3] {
    [json!({"marker": true, "versions": "all"}), json!({"marker": true}), json!({})]
}

/// Creates a running world in which `object` has pushed as `p` to a store with this spec.
async fn pushed(store: &Json, object: &Json) -> Pushing {
    let test = Pushing::new();
    test.provider("readable", store.clone());
    test.start().await;
    test.apply("p", object.clone()).await;
    test
}

/// Asserts that `p` is Ready, and that the backends have exactly the values in `stored`.
#[track_caller]
fn expect(test: &Pushing, stored: &str) {
    assert_eq!(
        [ready(&test.get("p")), test.backends.contents()],
        ["True Synced", stored],
        "{}",
        test.world.events("p")
    );
}

#[tokio::test]
async fn a_reinstalled_application_pushes_its_new_value() {
    for store in stores() {
        let test =
            pushed(&store, &with(push_secret(&[source_key("a").to("k")]), "deletionPolicy", json!("None")))
                .await;
        test.finalize("p").await;

        test.source("new");
        test.apply("p", push_secret(&[source_key("a").to("k")])).await;
        expect(&test, "main/k=new");
        assert_eq!(test.way_back("p"), "1");

        assert_eq!(test.finalize("p").await, "main/k=new", "a deletion would destroy the replaced version");
        test.expect_event("p", "not ours");
    }
}

#[tokio::test]
async fn a_restore_pushes_its_older_source_and_keeps_the_newer_value() {
    for (store, has_status) in stores().iter().flat_map(|it| [(it, false), (it, true)]) {
        let object = with(push_secret(&[source_key("a").to("k")]), "deletionPolicy", json!("None"));
        let test = pushed(store, &object).await;
        let backup = if has_status { test.get("p") } else { object };

        test.source("newer");
        test.world.pass(seconds(60)).await;
        test.finalize("p").await;

        test.source("1");
        test.world.settle().await;
        test.apply("p", backup).await;
        expect(&test, "main/k=1");
        assert_eq!(test.way_back("p"), "newer");
    }
}

#[tokio::test]
async fn an_edit_in_the_store_is_reverted_and_kept() {
    for (store, interval) in stores().iter().flat_map(|it| [(it, "1h"), (it, "0s")]) {
        let test =
            pushed(store, &with(push_secret(&[source_key("a").to("k")]), "refreshInterval", json!(interval)))
                .await;
        test.backends.set("main/k", "", "by hand");

        let plan = rehearse(test.config("plan")).await.unwrap();
        assert_eq!(plan.push_secrets[0].push[0].detail.contains("the present value"), interval == "1h");

        test.edit("p", "data", entries(&[source_key("a").to("k"), source_key("b").to("l")])).await;
        expect(&test, "main/k=1 main/l=2");
        assert_eq!(test.way_back("p"), "by hand");
        assert!(!test.world.events("p").contains("by hand"));
    }
}

#[tokio::test]
async fn an_edit_in_the_store_is_kept_although_the_source_has_changed_too() {
    for store in stores() {
        let test = pushed(&store, &push_secret(&[source_key("a").to("k")])).await;
        test.backends.set("main/k", "", "by hand");
        test.source("next");
        test.world.pass(seconds(60)).await;
        expect(&test, "main/k=next");
        assert_eq!(test.way_back("p"), "by hand");
    }
}

#[tokio::test]
async fn an_edit_in_the_store_outlasts_the_deletion_of_a_push_whose_source_is_gone() {
    for (store, is_edited) in stores().iter().flat_map(|it| [(it, false), (it, true)]) {
        let test = pushed(store, &push_secret(&[source_key("a").to("k")])).await;
        if is_edited {
            test.backends.set("main/k", "", "by hand");
        }
        let source = test.get("p")["spec"]["selector"]["secret"]["name"].clone();
        test.world.api.delete_object(SECRETS, "ns", source.as_str().unwrap());
        test.world.settle().await;
        assert_eq!(test.finalize("p").await, if is_edited { "main/k=by hand" } else { "" });
    }
}

#[tokio::test]
async fn a_value_without_a_usable_fingerprint_is_copied_once() {
    for fingerprint in [Json::Null, json!("of-another-signing-key")] {
        let test = pushed(&json!({}), &push_secret(&[source_key("a").to("k")])).await;
        test.world.api.edit(PUSHES, "ns", "p", |object| {
            let entry = &mut object["status"]["syncedPushSecrets"]["SecretStore/s"]["k"];
            let recorded = &mut entry["metadata"]["coffer.dev/receipts"][0]["fingerprint"];
            assert!(std::mem::replace(recorded, fingerprint).is_string());
        });
        test.world.settle().await;
        for value in ["second", "third"] {
            test.source(value);
            test.world.pass(seconds(60)).await;
            expect(&test, &format!("main/k={value}"));
            assert_eq!(test.way_back("p"), "1");
        }
    }
}

#[tokio::test]
async fn its_own_value_is_kept_only_if_it_is_emptied() {
    for store in stores() {
        let test =
            pushed(&store, &push_secret(&[source_key("a").to("k").property("a"), source_key("b").to("l")]))
                .await;
        test.source("next");
        test.world.pass(seconds(60)).await;
        assert!(!test.world.events("p").contains("replacing") && test.world.api.count(SECRETS, "ns") == 1);

        test.source("");
        test.world.pass(seconds(60)).await;
        expect(&test, "main/k#a= main/l=2");
        assert_eq!(test.way_back("p"), "next");
    }
}

#[tokio::test]
async fn a_whole_entry_replaces_properties_and_keeps_those_of_others() {
    for store in stores() {
        let test = pushed(&store, &push_secret(&[source_key("a").to("k").property("a")])).await;
        test.backends.set("main/k", "note", "theirs");
        test.edit("p", "data", entries(&[whole_source().to("k")])).await;
        expect(&test, "main/k#a=1 main/k#b=2");
        assert!(test.way_back("p").contains("theirs"));
    }
}

#[tokio::test]
async fn a_successor_takes_over_once_its_rival_is_gone() {
    for store in stores() {
        let test =
            pushed(&store, &with(push_secret(&[source_key("a").to("k")]), "deletionPolicy", json!("None")))
                .await;
        test.apply("q", push_secret(&[source_key("b").to("k")])).await;
        test.expect_message("q", "holds a different value from PushSecret p");
        assert_eq!(test.finalize("p").await, "main/k=2");
        assert_eq!(test.way_back("q"), "1");
    }
}

#[tokio::test]
async fn nothing_is_displaced_while_its_copy_cannot_be_written() {
    let test = pushed(&json!({}), &push_secret(&[])).await;
    test.backends.set("main/k", "", "theirs");

    test.world.api.put(SECRETS, "ns", "p.pushsecret.replaced", json!({}));
    test.edit("p", "data", entries(&[source_key("a").to("k"), source_key("b").to("l")])).await;
    test.expect_message("p", "secret p.pushsecret.replaced was not made by Coffer");
    assert_eq!(test.backends.contents(), "main/k=theirs main/l=2");

    test.world.api.delete_object(SECRETS, "ns", "p.pushsecret.replaced");
    test.world.pass(seconds(60)).await;
    expect(&test, "main/k=1 main/l=2");
    assert_eq!(test.way_back("p"), "theirs");
}

#[tokio::test]
async fn a_store_that_cannot_tell_what_exists_is_written_under_replace() {
    let object = with(push_secret(&[source_key("a").to("k")]), "updatePolicy", json!("IfNotExists"));
    let test = pushed(&json!({"opaque": true, "unsure": true}), &object).await;
    test.expect_message("p", "cannot tell whether k at main exists");
    test.edit("p", "updatePolicy", json!("Replace")).await;
    expect(&test, "main/k=1");
    assert_eq!(test.finalize("p").await, "");
}

#[tokio::test]
async fn a_periodic_push_of_an_unchanged_value_is_one_read() {
    for policy in ["Replace", "IfNotExists"] {
        let store = json!({"marker": true, "versions": "all", "identities": true});
        let test =
            pushed(&store, &with(push_secret(&[source_key("a").to("k")]), "updatePolicy", json!(policy)))
                .await;
        test.backends.take_verbs();
        test.world.pass(seconds(3600)).await;
        assert_eq!(test.backends.take_verbs(), [Verb::Read]);
    }
}

#[tokio::test]
async fn no_selector_pushes_an_internal_secret() {
    let test =
        pushed(&json!({}), &with(push_secret(&[]), "dataTo", json!([{"storeRef": {"name": "s"}}]))).await;
    let internal =
        json!({"metadata": {"labels": {"coffer.dev/internal": "replaced"}}, "data": {"old": encode("x")}});

    test.world.api.put(SECRETS, "ns", "db.replaced", internal);
    test.edit("p", "selector", json!({"secret": {"selector": {"matchLabels": {}}}})).await;
    expect(&test, "main/a=1 main/b=2");

    test.world
        .api
        .edit(PUSHES, "ns", "p", |it| it["spec"]["selector"] = json!({"secret": {"name": "db.replaced"}}));
    test.world.pass(seconds(60)).await;
    test.expect_message("p", "Coffer keeps for itself");
    assert_eq!(test.backends.contents(), "main/a=1 main/b=2");
}

#[tokio::test]
async fn a_template_hides_no_edit_in_a_store_without_versions() {
    let templated =
        |text: &str| with(push_secret(&[source_key("a").to("k")]), "template", json!({"data": {"a": text}}));
    let test = pushed(&json!({}), &templated("<{{ .a }}>")).await;
    test.backends.set("main/k", "", "by hand");
    test.world.pass(seconds(3600)).await;
    assert_eq!([test.backends.contents(), test.way_back("p")], ["main/k=<1>", "by hand"]);

    test.backends.set("main/k", "", "again");
    assert_eq!(test.finalize("p").await, "main/k=again");

    for changing in ["{{ now | unixEpoch }}", "{{ randInt 0 1000000 }}"] {
        let test = pushed(&json!({}), &templated(changing)).await;
        test.world.pass(seconds(3600)).await;
        assert_eq!(ready(&test.get("p")), "True Synced");
        assert_eq!((test.finalize("p").await.as_str(), test.world.api.count(SECRETS, "ns")), ("", 1));
    }
}

#[tokio::test]
async fn adoption_keeps_the_way_back_in_a_store_like_a_webhook() {
    let test = pushed(&json!({"unsure": true}), &push_secret(&[])).await;
    test.backends.set("main/k", "", "theirs");
    test.adopt("p").await;
    test.edit("p", "data", entries(&[source_key("a").to("k")])).await;
    assert_eq!([test.backends.contents(), test.way_back("p")], ["main/k=1", "theirs"]);
}
