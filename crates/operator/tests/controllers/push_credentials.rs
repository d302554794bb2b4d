//! Generated credentials in the stores of a PushSecret, and cleanup after its login is gone.

use std::sync::Arc;

use serde_json::{Value as Json, json};

use crate::generators::{STATES, Tokens};
use crate::push_world::{PUSHES, Pushing, entries, push_secret, source_key};
use crate::world::{SECRETS, encode, ready, seconds, with};
use crate::writable::{Fault, Verb};
use coffer_sim::api::{self, Interceptor};

/// Creates a world with a token generator, and builds a PushSecret that pushes a token to the remote key `t`.
fn fixture() -> (Pushing, Arc<Tokens>, Json) {
    let mut pushing = Pushing::new();
    let tokens = Tokens::install(&mut pushing.world);
    let object = with(
        push_secret(&[source_key("token").to("t")]),
        "selector",
        json!({"generatorRef": {"kind": "Token", "name": "t"}}),
    );
    (pushing, tokens, object)
}

#[tokio::test]
async fn a_failing_store_keeps_its_token_and_the_others_get_one_successor() {
    let (pushing, tokens, object) = fixture();
    pushing.store("second", json!({"backend": "second"}));
    pushing.start().await;
    pushing.apply("p", with(object, "secretStoreRefs", json!([{"name": "s"}, {"name": "second"}]))).await;

    pushing.backends.fail(|call| {
        if (call.verb, &*call.store) == (Verb::Write, "second") { Fault::Rejected } else { Fault::None }
    });
    pushing.world.pass(seconds(6000)).await;
    assert_eq!((pushing.backends.contents().as_str(), tokens.live()), ("main/t=2 second/t=1", vec![1, 2]));

    pushing.world.pass(seconds(4 * 3600)).await;
    assert_eq!(tokens.live()[0], 1);

    assert_eq!(pushing.finalize("p").await, "");
    pushing.world.pass_collecting(seconds(5)).await;
    assert_eq!((tokens.live(), pushing.world.api.all(STATES)), (vec![], vec![]));
}

#[tokio::test]
async fn a_token_that_stays_in_a_store_stays_valid() {
    for case in ["IfNotExists", "deleted", "moved"] {
        let (pushing, tokens, object) = fixture();
        pushing.start().await;
        pushing.apply("p", with(object, "deletionPolicy", json!("None"))).await;

        match case {
            "IfNotExists" => pushing.edit("p", "updatePolicy", json!(case)).await,
            "deleted" => pushing.delete("p").await,
            _ => pushing.edit("p", "data", entries(&[source_key("token").to("u")])).await,
        }

        pushing.world.pass_collecting(seconds(5 * 3600 + 600)).await;
        assert!(pushing.backends.contents().starts_with("main/t=1"), "{case}");
        assert_eq!(
            (tokens.live()[0], tokens.live().len()),
            (1, if case == "moved" { 3 } else { 1 }),
            "{case}"
        );
    }
}

#[tokio::test]
async fn a_push_secret_is_cleaned_up_after_its_login_was_deleted() {
    for (restarts, terminates, goes, left) in
        [(false, false, true, ""), (true, false, false, "main/k=1"), (true, true, true, "main/k=1")]
    {
        let pushing = Pushing::new();
        let api = &pushing.world.api;
        api.put("namespaces", "", "ns", json!({"metadata": {"finalizers": ["kubernetes"]}}));
        api.put(SECRETS, "ns", "login", json!({"data": {"token": encode("secret")}}));
        pushing.store("s", json!({"token": "login"}));
        let (stop, operator) = pushing.start().await;
        pushing.apply("p", push_secret(&[source_key("a").to("k")])).await;

        api.delete_object(SECRETS, "ns", "login");
        pushing.world.pass(seconds(100)).await;
        if restarts {
            stop.cancel();
            operator.await.unwrap();
            pushing.start().await;
        }
        if terminates {
            api.delete_object("namespaces", "", "ns");
        }

        pushing.delete("p").await;
        pushing.world.pass(seconds(10)).await;
        assert_eq!(
            (api.get(PUSHES, "ns", "p").is_none(), pushing.backends.contents().as_str()),
            (goes, left)
        );
        if !goes {
            pushing.expect_message("p", "set spec.deletionPolicy to None");
        }
    }
}

#[tokio::test]
async fn cleanup_needs_no_permission_to_get_a_push_secret() {
    let (pushing, tokens, object) = fixture();
    let world = &pushing.world;
    world.api.put("namespaces", "", "ns", json!({"metadata": {"finalizers": ["kubernetes"]}}));
    // The chart's role allows only list, watch and patch.
    let role: Interceptor = Arc::new(|method, location, _| {
        if method == http::Method::GET && location.plural == PUSHES {
            api::Fault::Reject(403)
        } else {
            api::Fault::None
        }
    });
    let mut restricted = pushing.config("operator");
    restricted.client = world.api.intercepted_client("operator", role);
    let operator = world.start("operator", |config| *config = restricted).await;

    pushing.apply("p", object.clone()).await;
    assert_eq!(pushing.finalize("p").await, "");

    pushing.apply("kept", with(object, "deletionPolicy", json!("None"))).await;
    world.api.delete_object("namespaces", "", "ns");
    world.api.delete_namespace("ns");
    world.pass(seconds(10)).await;
    assert_eq!((tokens.live(), world.api.all(STATES)), (vec![2], vec![]));
    operator.end().await;
}

#[tokio::test]
async fn an_entry_that_is_already_equal_does_not_keep_old_tokens_alive() {
    let (pushing, tokens, object) = fixture();
    pushing.backends.set("main/u", "", "robot");
    pushing.start().await;
    let object = with(object, "template", json!({"data": {"user": "robot"}}));
    pushing
        .apply("p", with(object, "data", entries(&[source_key("token").to("t"), source_key("user").to("u")])))
        .await;
    pushing.world.pass(seconds(5 * 3600 + 600)).await;
    assert_eq!((pushing.backends.contents().as_str(), tokens.live()), ("main/t=6 main/u=robot", vec![5, 6]));
}

#[tokio::test]
async fn an_orphaning_deletion_leaves_the_value_and_its_token() {
    let (pushing, tokens, object) = fixture();
    let api = &pushing.world.api;
    let ours = "pushsecret.externalsecrets.io/finalizer";
    pushing.start().await;
    pushing.apply("p", object).await;

    api.edit(PUSHES, "ns", "p", |p| p["metadata"]["finalizers"] = json!([ours, "orphan"]));
    api.delete_object(PUSHES, "ns", "p");
    // The garbage collector is faster than the reconcile.
    api.edit(PUSHES, "ns", "p", |p| p["metadata"]["finalizers"] = json!([ours]));
    pushing.world.pass(seconds(600)).await;

    assert_eq!(pushing.get("p"), Json::Null);
    assert_eq!((pushing.backends.contents().as_str(), tokens.live()), ("main/t=1", vec![1]));
}

#[tokio::test]
async fn a_forbidden_list_of_generator_states_is_not_an_empty_one() {
    let (pushing, tokens, object) = fixture();
    let (_, operator) = pushing.start().await;
    pushing.apply("p", with(object, "deletionPolicy", json!("None"))).await;

    operator.abort();
    pushing.edit("p", "selector", json!({"secret": {"name": "source"}})).await;
    pushing.edit("p", "data", entries(&[source_key("a").to("u")])).await;
    pushing.world.api.forbid(STATES);

    pushing.start().await;
    pushing.expect_message("p", "could not update its generator states");
    assert_eq!((pushing.standings("p").as_str(), tokens.live()), ("t:created u:created", vec![1]));
}

#[tokio::test]
async fn a_credential_is_pushed_again_before_it_expires() {
    for (field, value, expected) in [
        ("refreshInterval", "1h", ["main/t=1", "main/t=2", "main/t=3"]),
        ("refreshInterval", "0s", ["main/t=1"; 3]),
        ("updatePolicy", "IfNotExists", ["main/t=1"; 3]),
    ] {
        let (pushing, tokens, object) = fixture();
        tokens.0.lock().lifetime = Some(seconds(100));
        let (_, operator) = pushing.start().await;
        pushing.apply("p", with(object, field, json!(value))).await;

        let after = async |time| {
            pushing.world.pass(seconds(time)).await;
            pushing.backends.contents()
        };
        let early = after(66).await;
        let due = after(2).await;
        operator.abort();
        pushing.start().await;
        assert_eq!([early, due, after(67).await], expected, "{value}");
        assert_eq!(format!("main/t={}", tokens.0.lock().issued), expected[2], "{value}");
    }
}

#[tokio::test]
async fn a_removed_entry_does_not_hide_the_expiry_in_a_store_that_cannot_compare() {
    let (pushing, tokens, object) = fixture();
    tokens.0.lock().lifetime = Some(seconds(100));
    pushing.store("s", json!({"blind": true}));
    pushing.start().await;
    pushing
        .apply(
            "p",
            with(object, "data", entries(&[source_key("token").to("t"), source_key("token").to("u")])),
        )
        .await;

    pushing.edit("p", "data", entries(&[source_key("token").to("t")])).await;
    assert_eq!(pushing.backends.contents(), "main/t=1");
    pushing.world.pass(seconds(70)).await;
    assert_eq!(pushing.backends.contents(), "main/t=2");
}

#[tokio::test]
async fn an_expired_credential_is_a_failure_until_it_is_replaced() {
    for (policy, interval) in [("Replace", "0s"), ("IfNotExists", "0s"), ("IfNotExists", "30s")] {
        let (pushing, tokens, object) = fixture();
        tokens.0.lock().lifetime = Some(seconds(100));
        let (_, operator) = pushing.start().await;
        let object = with(object, "updatePolicy", json!(policy));
        pushing.apply("p", with(object, "refreshInterval", json!(interval))).await;

        let after = async |time| {
            pushing.world.pass(seconds(time)).await;
            format!("{} {}", ready(&pushing.get("p")), pushing.backends.contents())
        };
        assert_eq!(after(98).await, "True Synced main/t=1", "{policy} {interval}");

        operator.abort();
        pushing.start().await;
        for time in [3, 100] {
            assert_eq!(after(time).await, "False CredentialExpired main/t=1", "{policy} {interval}");
        }

        pushing.world.api.edit(PUSHES, "ns", "p", |it| {
            it["metadata"]["annotations"]["force-sync"] = "1".into();
            it["spec"]["updatePolicy"] = "Replace".into();
            it["spec"]["refreshInterval"] = "0s".into();
        });
        pushing.world.settle().await;
        assert!(after(98).await.starts_with("True Synced"), "{policy} {interval}");
        assert!(after(3).await.starts_with("False CredentialExpired"), "{policy} {interval}");
    }
}

#[tokio::test]
async fn a_new_push_secret_does_not_revoke_the_token_that_its_namesake_left() {
    let (pushing, tokens, object) = fixture();
    let object = with(object, "deletionPolicy", json!("None"));
    pushing.start().await;
    pushing.apply("p", object.clone()).await;

    pushing.delete("p").await;
    pushing.world.pass_collecting(seconds(5)).await;

    pushing.apply("p", with(object, "data", entries(&[source_key("token").to("u")]))).await;
    pushing.world.pass_collecting(seconds(3 * 3600 + 600)).await;
    assert_eq!((pushing.backends.contents().as_str(), tokens.live()), ("main/t=1 main/u=5", vec![1, 4, 5]));
}
