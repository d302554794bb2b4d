//! A PushSecret deletes only what it wrote and nothing wants, and holds a write that has no way back.

use serde_json::{Value as Json, json};

use crate::generators::Tokens;
use crate::push_world::{
    PUSHES, PushEntry, Pushing, entries, legacy, push_secret, redirected, source_key, whole_source,
};
use crate::world::{SECRETS, STORES, encode, seconds, with};
use crate::writable::{Fault, Verb};

const SYNCED: &str = "synced successfully";

fn if_not_exists(data: &[PushEntry<'_>]) -> Json {
    with(push_secret(data), "updatePolicy", json!("IfNotExists"))
}

#[tokio::test]
async fn a_skipped_value_is_never_deleted_or_overwritten() {
    let test = Pushing::new();
    test.backends.set("main/theirs", "", "x");
    test.backends.set("main/same", "", "1");
    test.start().await;

    test.apply(
        "p",
        if_not_exists(&[
            source_key("a").to("theirs"),
            source_key("a").to("same"),
            source_key("b").to("ours"),
        ]),
    )
    .await;
    assert_eq!(test.standings("p"), "ours:created same:skipped theirs:skipped");

    test.edit("p", "updatePolicy", json!("Replace")).await;
    test.expect_message("p", "theirs at main exists and was not written by this PushSecret");
    assert_eq!(test.finalize("p").await, "main/same=1 main/theirs=x");
    test.expect_event("p", "did not delete theirs at main: not ours");
}

#[tokio::test]
async fn a_foreign_value_blocks_its_entry_until_it_is_adopted() {
    let test = Pushing::new();
    test.backends.set("main/theirs", "", "x");
    test.start().await;

    test.apply("p", push_secret(&[source_key("a").to("theirs"), source_key("b").to("ours")])).await;
    test.expect_message("p", r#"add the annotation coffer.dev/adopt: "true""#);
    assert_eq!(test.backends.contents(), "main/ours=2 main/theirs=x");

    test.backends.fail(|call| if call.verb == Verb::Read { Fault::Rejected } else { Fault::None });
    test.adopt("p").await;
    assert_eq!(test.standings("p"), "ours:created theirs:adopted");
    assert_eq!(test.finalize("p").await, "");
}

#[tokio::test]
async fn an_equal_value_follows_the_source_but_is_not_deleted() {
    let test = Pushing::new();
    test.backends.set("main/a", "", "1");
    test.backends.set("main/b", "", "2");
    test.start().await;
    test.apply("p", push_secret(&[source_key("a").to("a"), source_key("b").to("b")])).await;
    assert_eq!(test.standings("p"), "a:equal b:equal");

    test.source("3");
    test.world.pass(seconds(4000)).await;
    assert_eq!(test.backends.contents(), "main/a=3 main/b=2");
    assert_eq!(test.finalize("p").await, "main/a=3 main/b=2");
    test.expect_event("p", "did not delete a at main: not ours");
}

#[tokio::test]
async fn a_marked_value_that_another_push_secret_left_is_not_deleted() {
    let test = Pushing::new();
    test.store("s", json!({"marker": true}));
    test.start().await;
    test.apply("keeps", with(push_secret(&[source_key("a").to("k")]), "deletionPolicy", json!("None"))).await;
    test.finalize("keeps").await;

    test.apply("p", push_secret(&[source_key("a").to("k")])).await;
    test.world.pass(seconds(4000)).await;
    assert_eq!(test.finalize("p").await, "main/k=1");
}

#[tokio::test]
async fn a_placeholder_that_a_person_has_replaced_is_not_deleted() {
    let test = Pushing::new();
    test.store("s", json!({"versions": "all"}));
    test.start().await;
    test.apply("p", if_not_exists(&[source_key("a").to("replaced"), source_key("a").to("untouched")])).await;

    test.backends.set("main/replaced", "", "real");
    test.world.pass(seconds(4000)).await;
    // A value that differs because the source has changed is still ours.
    test.source("3");
    test.world.pass(seconds(8000)).await;
    assert_eq!(test.finalize("p").await, "main/replaced=real");
}

#[tokio::test]
async fn a_write_that_failed_gives_no_claim_to_what_appears_later() {
    let test = Pushing::new();
    test.store("s", json!({"marker": true}));
    test.backends.fail(|call| if call.verb == Verb::Write { Fault::Rejected } else { Fault::None });
    test.start().await;
    test.apply("p", push_secret(&[source_key("a").to("k")])).await;

    test.backends.set("main/k", "", "from another cluster");
    test.backends.objects.lock().get_mut("main/k").unwrap().marked = true;
    test.backends.fail(|_| Fault::None);

    assert_eq!(test.finalize("p").await, "main/k=from another cluster");
}

#[tokio::test]
async fn a_receipt_is_in_upstreams_entry_and_saves_the_next_write() {
    let test = Pushing::new();
    test.start().await;
    test.apply("p", push_secret(&[source_key("a").to("db").property("user")])).await;

    let address = json!({"provider": "memory", "backend": "main", "object": "db", "part": "user"});
    let version = &test.world.api.get(SECRETS, "ns", "source").unwrap()["metadata"]["resourceVersion"];
    let input = json!({"secret": "source", "version": version, "generation": 1});
    let mut listed = test.get("p")["status"]["syncedPushSecrets"]["SecretStore/s"]["db/user"].take();
    let [store, fingerprint] =
        ["storeVersion", "fingerprint"].map(|it| listed["metadata"]["coffer.dev/receipts"][0][it].take());
    let entry = json!({
        "match": {"secretKey": "a", "remoteRef": {"remoteKey": "db", "property": "user"}},
        "conversionStrategy": "None",
        "metadata": {"coffer.dev/receipts": [{
            "standing": "created", "address": address, "input": input, "storeVersion": store,
            "fingerprint": fingerprint, "tokens": {},
        }]},
    });
    assert_eq!(test.get("p")["status"]["syncedPushSecrets"], json!({"SecretStore/s": {"db/user": entry}}));

    test.backends.take_verbs();
    test.world.pass(seconds(4000)).await;
    assert_eq!(test.backends.take_verbs(), [Verb::Read]);
}

#[tokio::test]
async fn swapping_the_store_deletes_only_in_another_backend() {
    for (second, expected, finally) in [
        (json!({}), "main/k=1", ""),
        (json!({"backend": "other"}), "other/k=1", ""),
        // Equal, and therefore without a receipt under its new name.
        (json!({"alias": "second-name", "marker": true}), "main/k=1", "main/k=1"),
        (json!({"alias": "second-name"}), "main/k=1", "main/k=1"),
    ] {
        let test = Pushing::new();
        test.store("s", json!({"marker": second["marker"]}));
        test.store("t", second.clone());
        test.start().await;
        test.apply("p", push_secret(&[source_key("a").to("k")])).await;

        test.edit("p", "secretStoreRefs", json!([{"name": "t"}])).await;
        test.expect_message("p", SYNCED);
        assert_eq!(test.backends.contents(), expected, "{second}");
        assert_eq!(
            test.backends.take_verbs().contains(&Verb::Delete),
            second["backend"].is_string(),
            "{second}"
        );
        assert_eq!(test.get("p")["status"]["syncedPushSecrets"]["SecretStore/s"], Json::Null);
        assert_eq!(test.finalize("p").await, finally, "{second}");
    }
}

#[tokio::test]
async fn addresses_without_a_backend_are_comparable_only_within_one_store() {
    let test = Pushing::new();
    test.store("s", json!({"alias": ""}));
    test.store("t", json!({"alias": "", "backend": "other"}));
    test.backends.set("other/k", "", "x");
    test.start().await;
    test.apply("p", push_secret(&[source_key("a").to("k")])).await;

    test.edit("p", "secretStoreRefs", json!([{"name": "t"}])).await;
    test.expect_message("p", "k at SecretStore/ns/t exists");
    assert_eq!(test.finalize("p").await, "other/k=x");
}

#[tokio::test]
async fn gaining_or_losing_a_property_deletes_nothing_that_is_wanted() {
    let test = Pushing::new();
    test.store("s", json!({"marker": true}));
    test.start().await;
    test.apply("p", push_secret(&[source_key("a").to("k").property("a")])).await;
    // The receipt for one property says nothing about the others.
    test.backends.set("main/k", "theirs", "x");
    test.edit("p", "data", entries(&[whole_source().to("k")])).await;

    test.adopt("p").await;
    assert_eq!(test.standings("p"), "k:adopted");

    test.edit("p", "data", entries(&[source_key("a").to("k").property("a")])).await;
    assert_eq!(test.standings("p"), "k/a:adopted");
    test.expect_message("p", SYNCED);
    test.expect_event("p", "did not delete k at main: still needed");
    assert!(!test.backends.take_verbs().contains(&Verb::Delete));

    // The secret is shared from now on.
    test.backends.set("main/k", "theirs", "y");
    assert_eq!(test.finalize("p").await, "main/k#b=2 main/k#theirs=y");
}

#[tokio::test]
async fn a_wanted_value_that_a_deletion_took_along_is_restored() {
    let test = Pushing::new();
    test.store("t", json!({"alias": "second-name"}));
    test.backends.set("main/k", "", "1");
    test.start().await;
    let mut object =
        with(legacy(push_secret(&[source_key("a").to("k")])), "secretStoreRefs", json!([{"name": "t"}]));
    let stores = &mut object["status"]["syncedPushSecrets"];
    stores["SecretStore/t"] = stores["SecretStore/s"].clone();

    test.apply("p", object).await;
    test.world.pass(seconds(10)).await;
    assert!(test.backends.take_verbs().contains(&Verb::Delete));
    assert_eq!(test.backends.contents(), "main/k=1");
}

#[tokio::test]
async fn a_store_that_leads_elsewhere_deletes_nothing_there() {
    let test = Pushing::new();
    test.backends.set("other/k", "", "x");
    test.start().await;
    test.apply("p", push_secret(&[source_key("a").to("k")])).await;

    test.store("s", json!({"backend": "other"}));
    test.world.pass(seconds(4000)).await;
    assert_eq!(test.finalize("p").await, "main/k=1 other/k=x");
    test.expect_event("p", "did not delete k at main: unverifiable: its store now leads elsewhere");
}

#[tokio::test]
async fn a_shared_value_goes_with_the_last_push_secret() {
    for (second, order) in [
        (push_secret(&[source_key("a").to("k").property("a")]), ["old", "new"]),
        (push_secret(&[source_key("a").to("k").property("a")]), ["new", "old"]),
        (if_not_exists(&[source_key("a").to("k").property("a")]), ["old", "new"]),
        (if_not_exists(&[whole_source().to("k")]), ["old", "new"]),
    ] {
        let test = Pushing::new();
        test.start().await;
        test.apply("old", push_secret(&[source_key("a").to("k").property("a")])).await;

        test.apply("new", second).await;
        assert_eq!(test.finalize(order[0]).await, "main/k#a=1");
        assert_eq!(test.finalize(order[1]).await, "");
    }
}

#[tokio::test]
async fn a_pushed_value_is_deleted_only_when_the_caches_are_current() {
    let test = Pushing::new();
    test.start().await;
    test.apply("old", push_secret(&[source_key("a").to("k")])).await;

    test.world.api.break_watches(Some("externalsecrets"));
    test.world.settle().await;
    test.delete("old").await;
    test.apply("other", push_secret(&[source_key("a").to("j")])).await;
    test.world.pass(seconds(60)).await;
    assert!(["main/j=1", "main/k=1"].iter().all(|it| test.backends.contents().contains(it)));
    assert!(test.get("old")["status"].to_string().contains("watch of externalsecrets"));

    test.world.api.break_watches(None);
    test.world.pass(seconds(120)).await;
    assert_eq!((test.get("old"), test.backends.contents()), (Json::Null, "main/j=1".to_owned()));
}

#[tokio::test]
async fn a_rename_while_the_operator_is_down_keeps_a_generated_value() {
    let mut test = Pushing::new();
    Tokens::install(&mut test.world);
    let generated = json!({"generatorRef": {"kind": "Token", "name": "t"}});
    let object = with(if_not_exists(&[source_key("token").to("k")]), "selector", generated);
    let (stop, operator) = test.start().await;
    test.apply("old", object.clone()).await;

    stop.cancel();
    operator.await.unwrap();
    test.apply("renamed", object).await;
    test.delete("old").await;

    test.start().await;
    test.world.pass(seconds(60)).await;
    assert_eq!((test.get("old"), test.backends.contents()), (Json::Null, "main/k=1".to_owned()));
    assert_eq!(test.finalize("renamed").await, "");
}

#[tokio::test]
async fn a_successor_with_a_faulty_data_to_rule_still_wants_its_entries() {
    let test = Pushing::new();
    test.start().await;
    test.apply("old", push_secret(&[source_key("a").to("k")])).await;
    let rule = json!([{"storeRef": {"name": "s"}, "match": {"regexp": "("}}]);
    test.apply("new", with(push_secret(&[source_key("a").to("k")]), "dataTo", rule)).await;
    assert_eq!(test.finalize("old").await, "main/k=1");
}

#[tokio::test]
async fn legacy_entries_are_deleted_only_with_a_marker_or_an_equal_value() {
    let test = Pushing::new();
    for (path, value) in [("main/marked", "old"), ("main/equal", "1!"), ("main/theirs", "x")] {
        test.backends.set(path, "", value);
    }
    test.backends.objects.lock().get_mut("main/marked").unwrap().marked = true;
    let object = legacy(push_secret(&[
        source_key("t").to("marked"),
        source_key("t").to("equal"),
        source_key("t").to("theirs"),
        source_key("t").to("absent"),
    ]));
    test.apply("p", with(object, "template", json!({"data": {"t": "{{ .a }}!"}}))).await;

    test.delete("p").await;
    test.backends.fail(|_| Fault::Unavailable);
    test.start().await;
    test.expect_message("p", "set spec.deletionPolicy to None");

    test.backends.fail(|_| Fault::None);
    test.world.pass(seconds(60)).await;
    assert_eq!((test.get("p"), test.backends.contents()), (Json::Null, "main/theirs=x".to_owned()));
    test.expect_event("p", "did not delete theirs at main: unverifiable");
}

#[tokio::test]
async fn a_legacy_entry_permits_overwriting_unless_it_may_have_been_skipped() {
    for (policy, expected, finally) in [("Replace", "main/k=1", ""), ("IfNotExists", "main/k=x", "main/k=x")]
    {
        let test = Pushing::new();
        test.backends.set("main/k", "", "x");
        let mut object = legacy(push_secret(&[source_key("a").to("k")]));
        object["spec"]["updatePolicy"] = policy.into();
        test.apply("p", object).await;

        test.start().await;
        test.edit("p", "updatePolicy", json!("Replace")).await;
        test.world.pass(seconds(60)).await;
        assert_eq!(test.backends.contents(), expected);
        assert_eq!(test.finalize("p").await, finally);
    }
}

/// Makes `s` a Kubernetes store whose backend `ns` stands for the namespace of the source.
fn kubernetes(test: &Pushing) {
    test.world.api.put(
        STORES,
        "ns",
        "s",
        json!({"spec": {"provider": {"kubernetes": {"remoteNamespace": "ns"}}}}),
    );
}

/// Stores the two values of the Secret `source` at `path`.
fn copy_source(test: &Pushing, path: &str) {
    test.backends.set(path, "a", "1");
    test.backends.set(path, "b", "2");
}

#[tokio::test]
async fn no_copy_exposes_the_value_of_another_namespace() {
    let test = Pushing::new();
    kubernetes(&test);
    test.backends.set("orchard/source", "a", "theirs");
    test.start().await;
    test.apply("p", with(push_secret(&[]), "data", redirected(whole_source().to("source"), "orchard"))).await;
    assert_eq!(test.backends.contents(), "orchard/source#a=theirs");

    test.adopt("p").await;
    assert_eq!(test.backends.contents(), "orchard/source#a=1 orchard/source#b=2");
    assert_eq!(test.world.api.get("secrets", "ns", "p.pushsecret.replaced"), None);
}

#[tokio::test]
async fn remote_namespace_decides_what_is_deleted() {
    let elsewhere = |namespace: &str| redirected(whole_source().to("source"), namespace);
    let test = Pushing::new();
    kubernetes(&test);
    copy_source(&test, "ns/source");
    let source = test.backends.contents();
    copy_source(&test, "orchard/source");

    let object = with(push_secret(&[]), "data", elsewhere("orchard"));
    test.apply("legacy", legacy(object.clone())).await;
    test.delete("legacy").await;
    test.start().await;
    assert_eq!(test.backends.contents(), source);

    test.apply("p", object).await;
    test.edit("p", "data", elsewhere("park")).await;
    assert_eq!(test.backends.contents(), format!("{source} park/source#a=1 park/source#b=2"));
    assert_eq!(test.finalize("p").await, source);
}

#[tokio::test]
async fn the_source_is_never_deleted_but_a_replica_with_its_name_is() {
    let test = Pushing::new();
    kubernetes(&test);
    test.start().await;
    test.apply("replica", push_secret(&[whole_source().to("source")])).await;
    assert_eq!(test.finalize("replica").await, "");

    copy_source(&test, "ns/source");
    test.apply("p", legacy(push_secret(&[whole_source().to("source")]))).await;
    assert_eq!(test.finalize("p").await, "ns/source#a=1 ns/source#b=2");
    test.expect_event("p", "it may be the source Secret");
}

/// The provider `cluster` is not built in, and the one that replaces `kubernetes` declares nothing itself.
#[tokio::test]
async fn an_injected_provider_does_not_delete_an_adopted_source() {
    for key in ["cluster", "kubernetes"] {
        let test = Pushing::new();
        test.world.api.put(
            STORES,
            "ns",
            "s",
            json!({"spec": {"provider": {key: {"remoteNamespace": "ns"}}}}),
        );
        test.backends.set("ns/source", "a", "old");
        test.start().await;

        test.apply("p", push_secret(&[whole_source().to("source")])).await;
        test.adopt("p").await;
        test.expect_message("p", SYNCED);
        assert_eq!(test.finalize("p").await, "ns/source#a=1 ns/source#b=2", "{key}");
        test.expect_event("p", "it may be the source Secret");
    }
}

/// The provider `guarded` is not built in, and the one that replaces `vault` declares nothing itself.
#[tokio::test]
async fn an_injected_provider_that_requires_its_marker_keeps_a_value_that_lost_it() {
    for (key, left) in [("guarded", "main/k=1"), ("vault", "main/k=1"), ("memory", "")] {
        let test = Pushing::new();
        test.world.api.put(STORES, "ns", "s", json!({"spec": {"provider": {key: {"marker": true}}}}));
        test.start().await;
        test.apply("p", push_secret(&[source_key("a").to("k")])).await;
        test.backends.objects.lock().get_mut("main/k").unwrap().marked = false;
        assert_eq!(test.finalize("p").await, left, "{key}");
    }
}

#[tokio::test]
async fn a_deleted_source_removes_what_was_written_and_reports_the_rest() {
    let test = Pushing::new();
    test.backends.set("main/theirs", "", "1");
    test.start().await;
    test.apply("p", push_secret(&[source_key("a").to("theirs"), source_key("b").to("ours")])).await;

    test.remove("/api/v1/namespaces/ns/secrets/source").await;
    test.world.pass(seconds(8000)).await;
    test.expect_message("p", "source secret deleted; some provider secrets were not deleted");
    assert_eq!(test.backends.contents(), "main/theirs=1");
}

#[tokio::test]
async fn two_sources_with_one_address_and_different_values_fail() {
    let test = Pushing::new();
    // The simulated API server ignores most label selectors.
    test.world.api.delete_object(SECRETS, "ns", "source");
    for name in ["one", "two"] {
        let secret = json!({"metadata": {"labels": {"push": "yes"}}, "data": {"a": encode(name)}});
        test.world.api.put(SECRETS, "ns", name, secret);
    }

    test.start().await;
    let selector = json!({"secret": {"selector": {"matchLabels": {"push": "yes"}}}});
    test.apply("p", with(push_secret(&[source_key("a").to("k")]), "selector", selector)).await;
    test.expect_message("p", "the Secrets one and two both lead to k at main");
    assert_eq!(test.backends.contents(), "");
}

#[tokio::test]
async fn a_source_without_the_key_does_not_hold_up_the_one_that_has_it() {
    let test = Pushing::new();
    test.world.api.delete_object(SECRETS, "ns", "source");
    for (name, data) in [("one", json!({"a": encode("1")})), ("two", json!({"b": encode("2")}))] {
        let secret = json!({"metadata": {"labels": {"push": "yes"}}, "data": data});
        test.world.api.put(SECRETS, "ns", name, secret);
    }

    test.start().await;
    let selector = json!({"secret": {"selector": {"matchLabels": {"push": "yes"}}}});
    test.apply("p", with(push_secret(&[source_key("a").to("k")]), "selector", selector)).await;
    test.expect_message("p", "secret key a does not exist");
    assert_eq!(test.backends.contents(), "main/k=1");
}

#[tokio::test]
async fn a_mistyped_data_to_pattern_deletes_nothing() {
    let rules = |pattern: &str| json!([{"storeRef": {"name": "s"}, "match": {"regexp": pattern}}]);
    let pushing = Pushing::new();
    pushing.start().await;
    pushing.apply("p", crate::world::with(push_secret(&[]), "dataTo", rules("^a"))).await;

    pushing.edit("p", "dataTo", rules("^z")).await;
    assert_eq!(pushing.backends.contents(), "main/a=1");
    pushing.expect_message("p", "dataTo[0] matches no key");
    assert_eq!(pushing.finalize("p").await, "");
}

#[tokio::test]
async fn an_equal_value_follows_the_source_once_the_holder_of_its_receipt_is_gone() {
    let test = Pushing::new();
    test.start().await;
    let old = with(push_secret(&[source_key("a").to("k")]), "deletionPolicy", json!("None"));
    test.apply("old", with(old, "refreshInterval", json!("0s"))).await;
    test.apply("p", push_secret(&[source_key("a").to("k")])).await;

    test.source("3");
    test.world.pass(seconds(60)).await;
    test.expect_message("p", "delete that one to take over");
    assert_eq!(test.backends.contents(), "main/k=1");
    assert_eq!(test.finalize("old").await, "main/k=3");
}

#[tokio::test]
async fn a_deleted_version_is_not_taken_for_an_existing_value() {
    let test = Pushing::new();
    test.store("s", json!({"versions": "all", "deleted": true}));
    test.start().await;
    test.apply("p", if_not_exists(&[source_key("a").to("k")])).await;
    test.expect_message("p", "k at main exists but has no value");

    test.backends.set("main/k", "", "restored");
    test.world.pass(seconds(60)).await;
    test.expect_message("p", SYNCED);
    assert_eq!(test.finalize("p").await, "main/k=restored");
}

#[tokio::test]
async fn two_entries_with_one_address_and_different_values_fail() {
    let test = Pushing::new();
    test.start().await;
    test.provider("readable", json!({"flat": true, "unsure": true}));
    test.apply(
        "p",
        push_secret(&[source_key("a").to("k").property("a"), source_key("b").to("k").property("b")]),
    )
    .await;
    test.expect_message("p", "both lead to k at main");
    assert_eq!(test.backends.contents(), "");

    test.provider("readable", json!({"flat": true, "fingerprint": "f"}));
    test.world.pass(seconds(60)).await;
    assert_eq!(test.backends.contents(), "");

    test.provider("readable", json!({"flat": true, "fingerprint": "f", "unsure": true}));
    test.world.pass(seconds(60)).await;
    assert_eq!(test.backends.contents(), "main/k#a=1 main/k#b=2");
}

#[tokio::test]
async fn a_label_reverts_no_value_that_was_pushed_once() {
    let test = Pushing::new();
    let (_, operator) = test.start().await;
    test.apply("p", with(push_secret(&[source_key("a").to("k")]), "refreshInterval", json!("0s"))).await;

    operator.abort();
    test.world.api.edit(PUSHES, "ns", "p", |it| {
        let entries = it["status"]["syncedPushSecrets"]["SecretStore/s"].as_object_mut().unwrap();
        // ESO's entries have no receipts.
        entries.values_mut().for_each(|entry| drop(entry.as_object_mut().unwrap().remove("metadata")));
    });
    test.start().await;
    test.backends.set("main/k", "", "rotated");

    for (kind, name, expected) in [
        ("labels", "chart", "rotated"),
        ("annotations", "argocd.argoproj.io/tracking-id", "rotated"),
        ("annotations", "force-sync", "1"),
    ] {
        test.world.api.edit(PUSHES, "ns", "p", |it| it["metadata"][kind][name] = "x".into());
        test.world.pass(seconds(60)).await;
        assert_eq!(test.backends.contents(), format!("main/k={expected}"), "{name}");
    }
}
