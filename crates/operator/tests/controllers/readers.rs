//! Generated tokens that other ExternalSecrets read.

use std::sync::Arc;

use serde_json::{Value as Json, json};

use crate::generators::{STATES, Tokens};
use crate::processes::{PODS, Usage, start_pod};
use crate::push_world::{Pushing, entries, push_secret, source_key};
use crate::world::{
    DataEntry, ES, SECRETS, STORES, contents, data, external_secret, generated, ready, remote_key, seconds,
    with,
};

const HOUR: u64 = 3600;

/// The way by which a token gets from its issuer to the reader.
#[derive(Debug, Clone, Copy)]
enum Route {
    /// The reader has a Kubernetes store for the issuer's namespace.
    Api,
    /// A PushSecret copies the issuer's Secret to a store.
    Pushed,
    /// A PushSecret generates the token itself, and pushes it to a store.
    Generated,
}

/// Creates a running world in which a token is issued every hour. The ExternalSecret `reader` is in the
/// namespace `app`, and its store `r` has the first token under the remote key `es`.
async fn world(route: Route, reader: Json) -> (Pushing, Arc<Tokens>) {
    let mut test = Pushing::new();
    let tokens = Tokens::install(&mut test.world);
    test.provider("readable", json!({}));
    let mut provider = json!({"readable": {}});
    test.start().await;

    let push = |selector: Json| {
        with(push_secret(&[source_key("token").to("es").property("token")]), "selector", selector)
    };
    if !matches!(route, Route::Generated) {
        test.world.api.put(ES, "ns", "es", generated("Token", "t", "1h"));
        test.world.settle().await;
    }
    match route {
        Route::Api => {
            provider = json!({"cluster": {"remoteNamespace": "ns", "versions": "newest"}});
            test.backends.set("ns/es", "token", "1");
        }
        Route::Pushed => test.apply("p", push(json!({"secret": {"name": "es"}}))).await,
        Route::Generated => {
            test.apply("p", push(json!({"generatorRef": {"kind": "Token", "name": "t"}}))).await
        }
    }

    test.backends.set("main/other", "token", "x");
    test.backends.set("ns/other", "token", "x");
    test.world.api.put("namespaces", "", "app", json!({}));
    test.world.api.put(STORES, "app", "r", json!({"spec": {"provider": provider}}));
    test.world.api.put(ES, "app", "reader", reader);
    test.world.pass(seconds(30)).await;
    assert_eq!(ready(&test.world.api.get(ES, "app", "reader").unwrap()), "True SecretSynced");
    (test, tokens)
}

#[tokio::test]
async fn a_token_stays_valid_while_a_slower_external_secret_serves_it() {
    for route in [Route::Api, Route::Pushed, Route::Generated] {
        let (test, tokens) =
            world(route, external_secret("r", "24h", &[remote_key("es").property("token").as_key("token")]))
                .await;
        test.world.pass(seconds(5 * HOUR + 600)).await;
        assert_eq!(tokens.live(), [1, 5, 6], "{route:?}");
        let issuer = if matches!(route, Route::Generated) { "p" } else { "es" };
        test.expect_event(issuer, "stays valid, because a target in another namespace");

        test.world
            .api
            .edit(ES, "app", "reader", |it| it["metadata"]["annotations"]["force-sync"] = "1".into());
        test.world.pass(seconds(3 * HOUR)).await;
        assert_eq!(tokens.live(), [5, 6, 8, 9], "{route:?}");

        test.world.api.delete_object(ES, "app", "reader");
        test.world.pass_collecting(seconds(60)).await;
        test.world.pass(seconds(HOUR)).await;
        assert_eq!(tokens.live(), [9, 10], "{route:?}");
    }
}

#[tokio::test]
async fn a_token_stays_valid_while_a_pod_of_its_reader_runs_with_it() {
    for route in [Route::Api, Route::Pushed, Route::Generated] {
        let entry = remote_key("es").property("token").as_key("token");
        let (test, tokens) = world(route, external_secret("r", "10m", &[entry])).await;
        start_pod(&test.world, ("app", "hidden-name"), "reader", Usage::Variable);
        test.world.pass(seconds(6 * HOUR)).await;
        assert_eq!(tokens.live()[0], 1, "{route:?}");
        let issuer = if matches!(route, Route::Generated) { "p" } else { "es" };
        test.expect_event(issuer, "a pod in another namespace may have started with");

        test.world.api.delete_object(PODS, "app", "hidden-name");
        test.world.pass(seconds(301)).await;
        assert!(!tokens.live().contains(&1), "{route:?}");
    }
}

#[tokio::test]
async fn a_token_that_a_stale_cache_has_kept_goes_before_the_next_delivery() {
    let (test, tokens) = world(
        Route::Api,
        external_secret("r", "10m", &[remote_key("other").property("token").as_key("token")]),
    )
    .await;
    test.world.pass(seconds(HOUR + 1800)).await;

    test.world.api.break_watches(Some("clustersecretstores"));
    test.world.pass(seconds(2400)).await;
    assert_eq!(tokens.live(), [1, 2, 3]);
    test.expect_event("es", "watch of clustersecretstores");

    test.world.api.break_watches(None);
    test.world.pass(seconds(600)).await;
    assert_eq!(tokens.live(), [2, 3]);
}

#[tokio::test]
async fn a_reader_that_keeps_up_adds_one_token_and_one_of_another_key_none() {
    for route in [Route::Api, Route::Pushed, Route::Generated] {
        for (entry, expected) in [
            (remote_key("es").property("token").as_key("token"), vec![4, 5, 6]),
            (remote_key("other").property("token").as_key("token"), vec![5, 6]),
        ] {
            let (test, tokens) = world(route, external_secret("r", "10m", &[entry])).await;
            test.world.pass(seconds(5 * HOUR + 600)).await;
            assert_eq!(tokens.live(), expected, "{route:?} {entry:?}");
        }
    }
}

#[tokio::test]
async fn a_reader_that_no_longer_shows_what_it_has_read_keeps_its_token() {
    for case in ["mistyped key", "invalid spec", "deleted store", "moved push"] {
        let (test, tokens) = world(
            Route::Pushed,
            external_secret("r", "10m", &[remote_key("es").property("token").as_key("token")]),
        )
        .await;
        let api = &test.world.api;
        test.world.pass(seconds(HOUR + 1200)).await;

        match case {
            "mistyped key" => {
                api.edit(ES, "app", "reader", |it| it["spec"]["data"][0]["remoteRef"]["key"] = "typo".into())
            }
            "invalid spec" => {
                api.edit(ES, "app", "reader", |it| it["spec"]["target"]["creationPolicy"] = "Typo".into())
            }
            "deleted store" => api.delete_object(STORES, "app", "r"),
            _ => test.edit("p", "data", entries(&[source_key("token").to("moved").property("token")])).await,
        }

        test.world.pass(seconds(5 * HOUR)).await;
        assert_eq!((held(&test).as_str(), tokens.live()), ("token=2", vec![1, 2, 6, 7]), "{case}");
    }
}

#[tokio::test]
async fn an_external_secret_that_names_a_secret_without_reading_it_keeps_no_token() {
    let (test, tokens) = world(
        Route::Api,
        external_secret("r", "10m", &[remote_key("other").property("token").as_key("token")]),
    )
    .await;
    let claim = json!({"key": "es", "property": "unreadable"});
    test.world.api.edit(ES, "app", "reader", |it| it["spec"]["data"][0]["remoteRef"] = claim);
    test.world.pass(seconds(5 * HOUR + 600)).await;
    assert_eq!((held(&test).as_str(), tokens.live()), ("token=x", vec![5, 6]));
}

#[tokio::test]
async fn a_reader_that_is_broken_before_any_record_keeps_its_token() {
    let (test, tokens) =
        world(Route::Api, external_secret("r", "10m", &[remote_key("es").property("token").as_key("token")]))
            .await;
    test.world
        .api
        .edit(ES, "app", "reader", |it| it["spec"]["data"][0]["remoteRef"]["property"] = "typo".into());
    test.world.pass(seconds(5 * HOUR + 600)).await;
    assert_eq!((held(&test).as_str(), tokens.live()), ("token=1", vec![1, 5, 6]));
}

#[tokio::test]
async fn an_immutable_target_keeps_the_token_of_its_creation() {
    let reader = with(
        external_secret("r", "10m", &[remote_key("es").property("token").as_key("token")]),
        "target",
        json!({"immutable": true}),
    );
    let (test, tokens) = world(Route::Pushed, reader).await;
    test.world.pass(seconds(5 * HOUR + 600)).await;
    assert_eq!((held(&test).as_str(), tokens.live()), ("token=1", vec![1, 2, 5, 6]));

    test.world.api.edit(ES, "app", "reader", |it| it["spec"]["target"]["creationPolicy"] = "Typo".into());
    test.world.pass(seconds(2 * HOUR)).await;
    assert_eq!(tokens.live(), [1, 2, 7, 8]);
}

#[tokio::test]
async fn a_target_that_becomes_immutable_keeps_the_token_that_it_has_then() {
    let (test, tokens) = world(
        Route::Pushed,
        external_secret("r", "10m", &[remote_key("es").property("token").as_key("token")]),
    )
    .await;
    test.world.pass(seconds(4 * HOUR + 1200)).await;
    test.world.api.edit(ES, "app", "reader", |it| it["spec"]["target"]["immutable"] = true.into());
    test.world.pass(seconds(5 * HOUR)).await;
    assert_eq!((held(&test).as_str(), tokens.live()), ("token=5", vec![4, 5, 6, 9, 10]));
}

#[tokio::test]
async fn an_immutable_target_that_is_outdated_before_any_record_keeps_its_token() {
    let reader = external_secret(
        "r",
        "10m",
        &[remote_key("es").property("token").as_key("token"), remote_key("other").property("token")],
    );
    let (test, tokens) = world(Route::Pushed, with(reader, "target", json!({"immutable": true}))).await;
    test.backends.set("main/other", "token", "y");
    test.world.pass(seconds(5 * HOUR + 600)).await;
    assert_eq!((held(&test).as_str(), tokens.live()), ("other=x token=1", vec![1, 5, 6]));
}

#[tokio::test]
async fn a_secret_that_outlasts_its_external_secret_keeps_its_token() {
    for is_deleted in [true, false] {
        let reader = with(
            external_secret("r", "24h", &[remote_key("es").property("token").as_key("token")]),
            "target",
            json!({"creationPolicy": "Orphan"}),
        );
        let (test, tokens) = world(Route::Pushed, reader).await;
        test.world.pass(seconds(HOUR + 600)).await;

        match is_deleted {
            true => test.world.api.delete_object(ES, "app", "reader"),
            false => test.world.api.edit(ES, "app", "reader", |it| {
                (it["spec"]["target"]["creationPolicy"], it["spec"]["refreshInterval"]) =
                    ("None".into(), "10m".into());
            }),
        }
        test.world.pass(seconds(4 * HOUR)).await;
        assert_eq!((held(&test).as_str(), tokens.live()), ("token=1", vec![1, 2, 5, 6]));

        test.world.api.delete_object(SECRETS, "app", "reader");
        test.world.pass(seconds(HOUR)).await;
        assert_eq!(tokens.live(), [6, 7]);
    }
}

#[tokio::test]
async fn a_template_from_the_secret_of_a_token_is_a_reader() {
    let (test, tokens) = world(
        Route::Pushed,
        external_secret("r", "24h", &[remote_key("other").property("token").as_key("token")]),
    )
    .await;
    let template = json!({"templateFrom": [{"secret": {"name": "es", "items": [{"key": "token"}]}}]});
    let copy = with(
        external_secret("s", "24h", &[remote_key("other").property("token")]),
        "target",
        json!({"template": template}),
    );
    test.world.api.put(ES, "ns", "copy", copy);
    test.world.pass(seconds(5 * HOUR + 600)).await;
    assert_eq!((contents(test.world.secret("copy")).as_str(), tokens.live()), ("token=1", vec![1, 5, 6]));
}

#[tokio::test]
async fn another_writer_of_a_shared_secret_neither_keeps_nor_releases_a_token() {
    let merging = |interval, entry: DataEntry<'_>| {
        with(
            external_secret("r", interval, &[entry]),
            "target",
            json!({"name": "reader", "creationPolicy": "CreateOrMerge"}),
        )
    };
    let (test, tokens) =
        world(Route::Pushed, merging("10m", remote_key("es").property("token").as_key("token"))).await;
    test.world.api.put(ES, "app", "other", merging("24h", remote_key("other").property("token")));
    test.world.pass(seconds(5 * HOUR + 1200)).await;
    assert_eq!(tokens.live(), [4, 5, 6]);

    test.world.api.delete_object(ES, "app", "reader");
    test.world.api.edit(ES, "app", "other", |it| {
        it["spec"] = merging("10m", remote_key("es").property("token").as_key("other"))["spec"].take()
    });
    test.world.pass(seconds(4 * HOUR)).await;
    assert_eq!((held(&test).as_str(), tokens.live()), ("other=10 token=6", vec![4, 5, 6, 8, 9, 10]));
}

#[tokio::test]
async fn a_successor_that_replaces_the_secret_releases_its_token() {
    let orphan = |entry: DataEntry<'_>| {
        with(external_secret("r", "24h", &[entry]), "target", json!({"creationPolicy": "Orphan"}))
    };
    let (test, tokens) =
        world(Route::Pushed, orphan(remote_key("es").property("token").as_key("token"))).await;
    test.world.pass(seconds(3 * HOUR + 600)).await;

    test.world.api.delete_object(ES, "app", "reader");
    test.world.settle().await;
    test.world.api.put(ES, "app", "reader", orphan(remote_key("other").property("token").as_key("token")));
    test.world.pass(seconds(HOUR)).await;
    assert_eq!((held(&test).as_str(), tokens.live()), ("token=x", vec![3, 4, 5]));
}

#[tokio::test]
async fn a_reader_with_another_creation_policy_is_the_same_reader() {
    let (test, tokens) = world(
        Route::Pushed,
        external_secret("r", "10m", &[remote_key("es").property("token").as_key("token")]),
    )
    .await;
    test.world.pass(seconds(2 * HOUR + 1200)).await;
    test.world
        .api
        .edit(ES, "app", "reader", |it| it["spec"]["target"]["creationPolicy"] = "CreateOrMerge".into());
    test.world.pass(seconds(4 * HOUR)).await;
    assert_eq!(tokens.live(), [5, 6, 7]);
}

/// Formats the data of the reader's Secret.
fn held(test: &Pushing) -> String {
    contents(test.world.api.get(SECRETS, "app", "reader").as_ref().map(data))
}

#[tokio::test]
async fn a_reader_keeps_its_first_token_when_the_issuer_moves_it() {
    let (test, tokens) = world(
        Route::Generated,
        external_secret("r", "24h", &[remote_key("es").property("token").as_key("token")]),
    )
    .await;
    test.edit("p", "data", entries(&[source_key("token").to("moved").property("token")])).await;
    test.world.pass(seconds(5 * HOUR + 600)).await;
    assert_eq!((held(&test).as_str(), tokens.live()[0]), ("token=1", 1));
}

#[tokio::test]
async fn a_token_stays_valid_while_a_push_has_rendered_it_into_a_store() {
    let mut test = Pushing::new();
    let tokens = Tokens::install(&mut test.world);
    test.start().await;
    test.world.api.put(ES, "ns", "es", generated("Token", "t", "1h"));
    test.world.settle().await;

    let template = json!({"templateFrom": [{"secret": {"name": "es", "items": [{"key": "token"}]}}]});
    test.apply(
        "p",
        with(
            with(push_secret(&[source_key("token").to("t")]), "template", template),
            "refreshInterval",
            json!("24h"),
        ),
    )
    .await;
    test.world.pass(seconds(5 * HOUR + 600)).await;
    assert_eq!((test.backends.contents().as_str(), tokens.live()), ("main/t=1", vec![1, 5, 6]));

    test.world.pass(seconds(22 * HOUR)).await;
    assert!(!tokens.live().contains(&1));
}

/// Deletes the object that issues the tokens, and runs the garbage collector.
async fn delete_issuer(test: &Pushing, route: Route) {
    match route {
        Route::Generated => test.delete("p").await,
        _ => test.world.api.delete_object(ES, "ns", "es"),
    }
    test.backends.objects.lock().remove("ns/es");
    test.world.pass_collecting(seconds(120)).await;
}

#[tokio::test]
async fn a_deleted_issuer_revokes_its_token_only_after_the_readers_have_let_go() {
    for route in [Route::Api, Route::Pushed, Route::Generated] {
        for is_deleted in [true, false] {
            let (test, tokens) = world(
                route,
                external_secret("r", "1h", &[remote_key("es").property("token").as_key("token")]),
            )
            .await;
            delete_issuer(&test, route).await;
            test.world.pass(seconds(2 * HOUR)).await;
            assert_eq!((held(&test).as_str(), tokens.live()), ("token=1", vec![1]), "{route:?}");

            match is_deleted {
                true => test.world.api.delete_object(ES, "app", "reader"),
                false => test.world.api.edit(ES, "app", "reader", |it| {
                    it["spec"]["data"][0]["remoteRef"]["key"] = "other".into();
                }),
            }
            test.world.pass_collecting(seconds(120)).await;
            assert!(tokens.live().is_empty(), "{route:?} {is_deleted}");
        }
    }
}

#[tokio::test]
async fn a_stale_cache_does_not_show_that_the_last_reader_has_let_go() {
    let (test, tokens) =
        world(Route::Api, external_secret("r", "1h", &[remote_key("es").property("token").as_key("token")]))
            .await;
    delete_issuer(&test, Route::Api).await;

    test.world.api.break_watches(Some("clustersecretstores"));
    test.world.settle().await;
    test.world.api.edit(ES, "app", "reader", |it| it["spec"]["data"][0]["remoteRef"]["key"] = "other".into());
    test.world.pass_collecting(seconds(120)).await;
    assert_eq!(tokens.live(), [1]);
    assert!(test.world.api.all(STATES)[0]["status"].to_string().contains("watch of clustersecretstores"));

    test.world.api.break_watches(None);
    test.world.pass_collecting(seconds(120)).await;
    assert!(tokens.live().is_empty());
}

#[tokio::test]
async fn a_reader_of_another_key_does_not_delay_the_revocation_of_a_deleted_issuer() {
    for route in [Route::Api, Route::Pushed, Route::Generated] {
        let (test, tokens) = world(
            route,
            external_secret("r", "24h", &[remote_key("other").property("token").as_key("token")]),
        )
        .await;
        delete_issuer(&test, route).await;
        // The next push deletes the copy.
        test.world.pass(seconds(HOUR + 120)).await;
        assert!(tokens.live().is_empty(), "{route:?}");
    }
}

#[tokio::test]
async fn a_reader_keeps_its_token_if_the_push_is_deleted_before_the_issuer() {
    let (test, tokens) = world(
        Route::Pushed,
        external_secret("r", "24h", &[remote_key("es").property("token").as_key("token")]),
    )
    .await;
    test.delete("p").await;
    delete_issuer(&test, Route::Pushed).await;
    assert_eq!((held(&test).as_str(), tokens.live()), ("token=1", vec![1]));
}

#[tokio::test]
async fn a_reader_does_not_hold_up_the_deletion_of_another_namespace() {
    let (test, tokens) =
        world(Route::Api, external_secret("r", "24h", &[remote_key("es").property("token").as_key("token")]))
            .await;
    delete_issuer(&test, Route::Api).await;
    assert_eq!(test.world.api.count(STATES, "ns"), 1);

    test.world.api.put("namespaces", "", "ns", json!({"metadata": {"finalizers": ["content"]}}));
    test.world.api.delete_object("namespaces", "", "ns");
    test.world.pass(seconds(120)).await;
    assert_eq!((test.world.api.count(STATES, "ns"), tokens.live()), (0, vec![1]));
}
