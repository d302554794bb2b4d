//! Which PushSecrets of other namespaces and accounts can keep a value from being deleted.

use serde_json::{Value as Json, json};

use crate::push_world::{PUSHES, Pushing, legacy, push_secret, source_key};
use crate::world::{SECRETS, STORES, encode, seconds};
use crate::writable::{Fault, Verb};

/// Adds a PushSecret in another namespace that also wants the remote key `k`. Its store `theirs` has this
/// `provider`.
async fn claim(test: &Pushing, provider: Json, has_source: bool) {
    let api = &test.world.api;
    test.world.namespace("other", json!({}));
    api.put(STORES, "other", "theirs", json!({"spec": {"provider": provider}}));
    if has_source {
        api.put(SECRETS, "other", "source", json!({"data": {"a": encode("other")}}));
    }
    let mut object = push_secret(&[source_key("a").to("k")]);
    object["spec"]["secretStoreRefs"] = json!([{"name": "theirs"}]);
    api.put(PUSHES, "other", "claim", object);
    test.world.settle().await;
}

#[tokio::test]
async fn read_access_lets_no_other_namespace_block_a_deletion() {
    for has_source in [true, false] {
        let test = Pushing::new();
        test.backends.fail(|call| match (&*call.store, call.verb) {
            ("theirs", Verb::Write | Verb::Delete) => Fault::Rejected,
            _ => Fault::None,
        });
        let _operator = test.start().await;
        test.apply("p", push_secret(&[source_key("a").to("k")])).await;
        claim(&test, json!({"memory": {}}), has_source).await;
        assert_eq!(test.finalize("p").await, "", "{has_source}");
    }
}

#[tokio::test]
async fn an_entry_that_eso_has_listed_in_another_namespace_keeps_the_value() {
    let test = Pushing::new();
    test.world.namespace("other", json!({}));
    test.world.api.put(STORES, "other", "s", json!({"spec": {"provider": {"memory": {}}}}));
    let _operator = test.start().await;
    test.apply("p", push_secret(&[source_key("a").to("k")])).await;

    // Without a source, no push gives the entry an address.
    test.world.api.put(PUSHES, "other", "listed", legacy(push_secret(&[source_key("a").to("k")])));
    test.world.settle().await;
    assert_eq!(test.finalize("p").await, "main/k=1");
}

#[tokio::test]
async fn a_deletion_waits_only_for_the_first_push_of_another_namespace() {
    let hangs = Fault::Slow(seconds(100_000));
    let cases = [
        (json!({}), Fault::None, true, "main/k=other"),
        (json!({}), Fault::None, false, ""),
        (json!({}), Fault::Rejected, true, ""),
        (json!({"writeOnly": true}), Fault::Rejected, true, ""),
        (json!({}), Fault::Unavailable, true, ""),
        (json!({}), hangs, false, ""),
        (json!({}), hangs, true, ""),
        (json!({"backend": "elsewhere", "alias": "main"}), Fault::None, false, ""),
    ];

    for (store, fault, has_source, expected) in cases {
        let test = Pushing::new();
        test.backends.fail(move |call| if call.store == "theirs" { fault } else { Fault::None });
        let _operator = test.start().await;
        test.apply("p", push_secret(&[source_key("a").to("k")])).await;
        claim(&test, json!({"memory": store}), has_source).await;

        test.delete("p").await;
        if fault == hangs && has_source {
            test.world.pass(seconds(200)).await;
            assert_eq!(test.backends.contents(), "main/k=1", "{store} {fault:?}");
            test.world.pass(seconds(600)).await;
        }
        assert_eq!((test.get("p"), &*test.backends.contents()), (Json::Null, expected), "{store} {fault:?}");

        if expected.is_empty() {
            test.source("2");
            test.apply("p", push_secret(&[source_key("a").to("k")])).await;
            if fault == hangs {
                test.world.pass(seconds(60)).await;
            }
            assert_eq!(test.backends.contents(), "main/k=2", "{store} {fault:?}");
        }
    }
}

/// Starts an operator in which the simulated writable provider has the name `aws`.
async fn start_aws(test: &Pushing) -> crate::world::Operator {
    test.world.start("operator", |config| config.providers = vec![test.backends.provider("aws")]).await
}

/// Removes the account from the receipt of `p`, as if an earlier release had written it.
fn forget_account(test: &Pushing) {
    test.world.api.edit(PUSHES, "ns", "p", |object| {
        let entry = &mut object["status"]["syncedPushSecrets"]["SecretStore/s"]["k"];
        let address = entry["metadata"]["coffer.dev/receipts"][0]["address"].as_object_mut().unwrap();
        assert!(address.remove("account").is_some());
    });
}

#[tokio::test]
async fn a_receipt_without_an_account_stays_valid_unless_its_store_has_moved() {
    let store = |backend: &str, account: &str, edit: u8| json!({"backend": backend, "alias": "aws", "account": account, "marker": true, "identities": true, "edit": edit});
    let cases = [
        (None, "", ""),
        (Some(store("one", "1", 1)), "", ""),
        (Some(store("two", "2", 1)), "one/k=1 two/k=foreign", "its store now leads elsewhere"),
    ];

    for (edited, expected, event) in cases {
        let test = Pushing::new();
        test.provider("aws", store("one", "1", 0));
        let operator = start_aws(&test).await;
        test.apply("p", push_secret(&[source_key("a").to("k")])).await;
        operator.end().await;

        forget_account(&test);
        if let Some(edited) = edited {
            test.provider("aws", edited);
        }
        if !expected.is_empty() {
            test.backends.set("two/k", "", "foreign");
        }

        test.delete("p").await;
        // The name of an event comes from the time.
        test.world.clock.advance(seconds(1));
        let _operator = start_aws(&test).await;

        assert_eq!((test.get("p"), &*test.backends.contents()), (Json::Null, expected));
        test.expect_event("p", event);
    }
}

#[tokio::test]
async fn a_push_gives_an_earlier_receipt_its_account_and_keeps_its_standing() {
    let test = Pushing::new();
    test.provider("aws", json!({"account": "1", "marker": true}));
    let operator = start_aws(&test).await;
    test.apply("p", push_secret(&[source_key("a").to("k")])).await;
    operator.end().await;

    forget_account(&test);
    let _operator = start_aws(&test).await;
    test.force("p").await;
    assert_eq!(test.standings("p"), "k:created");
    assert!(test.get("p")["status"].to_string().contains(r#""account":"1""#));
}
