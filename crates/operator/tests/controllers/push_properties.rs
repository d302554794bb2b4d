//! The properties of one remote secret change together.

use coffer_operator::plan;
use serde_json::json;

use crate::push_world::{PUSHES, Pushing, entries, push_secret, source_key};
use crate::world::{SECRETS, STORES, encode, rehearse, seconds, with};
use crate::writable::{Fault, Verb};

/// Replaces the source with one whose `keys` all have `value`, and lets a minute pass.
async fn source(pushing: &Pushing, keys: &[&str], value: &str) {
    let data: serde_json::Value = keys.iter().map(|key| (*key, encode(value))).collect();
    pushing.world.api.put(SECRETS, "ns", "source", json!({"data": data}));
    pushing.world.pass(seconds(60)).await;
}

#[tokio::test]
async fn the_properties_of_one_secret_are_written_in_one_request() {
    let pushing = Pushing::new();
    let writes = || pushing.backends.take_verbs().into_iter().filter(|verb| *verb == Verb::Write).count();
    pushing.store("s", json!({"joins": true}));
    pushing.start().await;

    pushing
        .apply(
            "p",
            push_secret(&[
                source_key("a").to("tls").property("a"),
                source_key("a").to("other").property("a"),
                source_key("b").to("tls").property("b"),
            ]),
        )
        .await;
    assert_eq!(writes(), 2);

    source(&pushing, &["a", "b"], "3").await;
    assert_eq!(writes(), 2);

    pushing
        .edit(
            "p",
            "data",
            entries(&[
                source_key("a").to("tls").property("a"),
                source_key("a").to("other").property("a"),
                source_key("b").to("tls").property("b"),
                source_key("b").to("tls").property("c"),
            ]),
        )
        .await;
    assert_eq!(writes(), 2, "a new property joins the others");
    assert_eq!(pushing.backends.contents(), "main/other#a=3 main/tls#a=3 main/tls#b=3 main/tls#c=3");
    assert_eq!(pushing.finalize("p").await, "");
}

#[tokio::test]
async fn a_failed_request_leaves_records_only_of_properties_that_exist() {
    for (fault, expected) in [(Fault::Rejected, ""), (Fault::Lost, "tls/a:intended tls/b:intended")] {
        let pushing = Pushing::new();
        pushing.store("s", json!({"joins": true}));
        pushing.backends.fail(move |call| if call.verb == Verb::Write { fault } else { Fault::None });
        pushing.start().await;

        pushing
            .apply(
                "p",
                push_secret(&[
                    source_key("a").to("tls").property("a"),
                    source_key("b").to("tls").property("b"),
                ]),
            )
            .await;
        assert_eq!(pushing.standings("p"), expected);
        assert_eq!(pushing.finalize("p").await, "");
    }
}

#[tokio::test]
async fn no_property_is_written_while_the_source_lacks_another_of_that_secret() {
    for joins in [false, true] {
        let pushing = Pushing::new();
        pushing.store("s", json!({"joins": joins}));
        pushing.start().await;
        pushing
            .apply(
                "p",
                push_secret(&[
                    source_key("a").to("tls").property("a"),
                    source_key("b").to("tls").property("b"),
                    source_key("a").to("other").property("a"),
                ]),
            )
            .await;

        source(&pushing, &["a"], "3").await;
        assert_eq!(pushing.backends.contents(), "main/other#a=3 main/tls#a=1 main/tls#b=2");
        pushing.expect_message("p", "secret key b does not exist");

        source(&pushing, &["a", "b"], "4").await;
        assert_eq!(pushing.backends.contents(), "main/other#a=4 main/tls#a=4 main/tls#b=4");
    }
}

#[tokio::test]
async fn no_property_is_written_while_another_of_its_request_is_blocked() {
    let pushing = Pushing::new();
    pushing.store("s", json!({"joins": true}));
    pushing.backends.set("main/tls", "b", "theirs");
    pushing.start().await;

    pushing
        .apply(
            "p",
            push_secret(&[
                source_key("a").to("tls").property("a"),
                source_key("b").to("tls").property("b"),
                source_key("a").to("other").property("a"),
            ]),
        )
        .await;
    pushing.expect_message("p", "was not written by this PushSecret");
    assert_eq!(pushing.backends.contents(), "main/other#a=1 main/tls#b=theirs");

    pushing.adopt("p").await;
    assert_eq!(pushing.backends.contents(), "main/other#a=1 main/tls#a=1 main/tls#b=2");
}

#[tokio::test]
async fn no_property_is_removed_from_a_secret_whose_last_one_would_stay() {
    for (joins, is_moved) in [(false, false), (false, true), (true, false), (true, true)] {
        let pushing = Pushing::new();
        pushing.store("s", json!({"joins": joins, "history": true}));
        let (_, operator) = pushing.start().await;
        pushing
            .apply(
                "p",
                push_secret(&[
                    source_key("a").to("db").property("a"),
                    source_key("b").to("db").property("b"),
                ]),
            )
            .await;

        operator.abort();
        if is_moved {
            pushing
                .edit(
                    "p",
                    "data",
                    entries(&[
                        source_key("a").to("new").property("a"),
                        source_key("b").to("new").property("b"),
                    ]),
                )
                .await;
        } else {
            pushing.world.api.delete_object(SECRETS, "ns", "source");
        }
        let plan = rehearse(pushing.config("plan")).await.unwrap();

        pushing.start().await;
        pushing.world.pass(seconds(8000)).await;
        let shown = pushing.backends.contents();
        assert!(shown.starts_with("main/db#a=1 main/db#b=2"), "{shown}");
        assert!(2 <= pushing.world.events("p").matches("for now: its earlier versions").count());

        let left = plan.push_secrets[0].push.iter().filter(|it| it.action == plan::Action::Leave);
        assert_eq!(Vec::from_iter(left.map(|it| &it.entry)), ["db/a", "db/b"]);
        assert_eq!(pushing.finalize("p").await, "");
    }
}

#[tokio::test]
async fn the_properties_of_one_secret_are_removed_in_one_request() {
    let pushing = Pushing::new();
    let deletions = || pushing.backends.take_verbs().into_iter().filter(|verb| *verb == Verb::Delete).count();
    pushing.store("s", json!({"joins": true, "history": true}));
    pushing.backends.set("main/shared", "x", "theirs");
    pushing.start().await;
    pushing
        .apply(
            "p",
            push_secret(&[
                source_key("a").to("shared").property("a"),
                source_key("b").to("shared").property("b"),
            ]),
        )
        .await;

    pushing
        .edit(
            "p",
            "data",
            entries(&[source_key("a").to("db").property("a"), source_key("b").to("db").property("b")]),
        )
        .await;
    assert_eq!(pushing.backends.contents(), "main/db#a=1 main/db#b=2 main/shared#x=theirs");
    assert_eq!(deletions(), 1);

    assert_eq!(pushing.finalize("p").await, "main/shared#x=theirs");
    assert_eq!(deletions(), 1);
}

#[tokio::test]
async fn a_property_that_stays_beside_a_moved_one_does_not_keep_its_store() {
    let pushing = Pushing::new();
    pushing.store("s", json!({"history": true}));
    pushing.store("t", json!({"backend": "other"}));
    pushing.start().await;
    pushing
        .apply(
            "p",
            with(
                push_secret(&[
                    source_key("a").to("db").property("a"),
                    source_key("b").to("db").property("b"),
                ]),
                "refreshInterval",
                json!("0s"),
            ),
        )
        .await;

    pushing.world.api.edit(PUSHES, "ns", "p", |object| {
        object["spec"]["secretStoreRefs"] = json!([{"name": "t"}]);
        object["spec"]["data"] = entries(&[source_key("a").to("db").property("a")]);
    });
    pushing.world.settle().await;

    pushing.world.api.delete_object(STORES, "ns", "s");
    pushing.world.pass(seconds(60)).await;
    assert!(pushing.world.api.get(STORES, "ns", "s").is_none());
    assert_eq!(pushing.finalize("p").await, "main/db#a=1 main/db#b=2");
}

#[tokio::test]
async fn a_setting_is_withdrawn_once_when_its_entry_no_longer_states_it() {
    let pushing = Pushing::new();
    pushing.start().await;
    pushing.apply("p", push_secret(&[source_key("a").to("k")])).await;
    let mut stated = entries(&[source_key("a").to("k")]);
    stated[0]["metadata"] = json!({"setting": 1});
    pushing.edit("p", "data", stated).await;

    pushing.backends.fail(|call| if call.verb == Verb::Delete { Fault::Rejected } else { Fault::None });
    pushing.edit("p", "updatePolicy", json!("IfNotExists")).await;
    pushing.edit("p", "data", entries(&[source_key("a").to("k")])).await;
    pushing.edit("p", "updatePolicy", json!("Replace")).await;
    source(&pushing, &["a"], "2").await;
    pushing.world.pass(seconds(600)).await;
    assert_eq!(pushing.backends.contents(), "main/k=2", "a refusal holds no value back");
    pushing.expect_message("p", "could not write");
    assert!(pushing.backends.withdrawn.lock().is_empty());

    pushing.backends.fail(|_| Fault::None);
    pushing.world.pass(seconds(4 * 3600)).await;
    assert_eq!(*pushing.backends.withdrawn.lock(), ["1"]);
}
