//! What `coffer operator plan` predicts for PushSecrets.

use coffer_operator::plan::Effect;
use http::Method;
use kube::client::Body;
use serde_json::json;

use crate::generators::Tokens;
use crate::push_world::{PUSHES, Pushing, entries, legacy, push_secret, source_key, whole_source};
use crate::world::{SECRETS, STORES, encode, rehearse, seconds, with};
use crate::writable::{Fault, Verb};

/// Formats effects as `ACTION ENTRY`, separated by commas.
fn summary(effects: &[Effect]) -> String {
    let show = |effect: &Effect| format!("{} {}", effect.action, effect.entry).trim_end().to_owned();
    effects.iter().map(show).collect::<Vec<_>>().join(", ")
}

/// Formats the first effect of the next push of the PushSecret `name` as `ACTION: DETAIL`.
async fn planned(test: &Pushing, name: &str) -> String {
    let report = rehearse(test.config("plan")).await.unwrap();
    let effect = &report.push_secrets.iter().find(|entry| entry.name == name).unwrap().push[0];
    format!("{}: {}", effect.action, effect.detail)
}

#[tokio::test]
async fn a_plan_predicts_each_push_and_deletion_without_writing() {
    let mut test = Pushing::new();
    let tokens = Tokens::install(&mut test.world);
    test.source("hunter2");
    for (path, value) in [("main/theirs", "x"), ("main/equal", "hunter2"), ("main/changed", "x")] {
        test.backends.set(path, "", value);
    }
    let skipping = |object| with(object, "updatePolicy", json!("IfNotExists"));

    let (stop, operator) = test.start().await;
    test.apply(
        "edited",
        push_secret(&[source_key("a").to("kept"), source_key("a").to("stale"), source_key("a").to("shared")]),
    )
    .await;
    test.apply(
        "retains",
        with(push_secret(&[source_key("a").to("shared")]), "deletionPolicy", json!("None")),
    )
    .await;
    stop.cancel();
    operator.await.unwrap();

    test.edit("edited", "data", entries(&[source_key("b").to("kept"), source_key("a").to("new")])).await;
    test.apply("blocked", push_secret(&[source_key("a").to("theirs")])).await;
    test.apply(
        "legacy",
        skipping(legacy(push_secret(&[source_key("a").to("equal"), source_key("a").to("changed")]))),
    )
    .await;
    test.apply("failing", push_secret(&[source_key("a").to("denied")])).await;
    let generator = json!({"generatorRef": {"kind": "Token", "name": "t"}});
    test.apply("generated", with(push_secret(&[source_key("token").to("token")]), "selector", generator))
        .await;
    test.backends.fail(|call| if call.path == "main/denied" { Fault::Rejected } else { Fault::None });
    test.backends.take_verbs();

    let report = rehearse(test.config("plan")).await.unwrap();
    let lines = report
        .push_secrets
        .iter()
        .map(|it| format!("{}: {} | {}", it.name, summary(&it.push), summary(&it.deletion)));
    let expected = [
        "blocked: blocked theirs | ",
        "edited: overwrite kept, create new, leave shared, delete stale | delete kept, leave shared, delete stale",
        "failing: unknown denied | ",
        "generated: create token | ",
        "legacy: skip equal, skip changed | leave changed, delete equal",
        "retains: skip shared | leave shared",
    ];

    assert_eq!(lines.collect::<Vec<_>>(), expected);
    assert!(report.items.is_empty() && !report.is_unchanged(), "a push would be held");
    assert!(!json!(report).to_string().contains("hunter2"));
    assert_eq!(
        json!(report)["pushSecrets"][0]["push"][0]["address"],
        json!({"backend": "main", "object": "theirs"})
    );
    assert!(test.backends.take_verbs().iter().all(|verb| *verb == Verb::Read));
    assert!(test.world.api.take_requests().iter().all(|request| request.client != "plan"
        || request.method == Method::GET
        || request.query == "dryRun=All"));
    assert_eq!(tokens.0.lock().issued, 0);

    test.start().await;
    let after = "main/changed=x main/equal=hunter2 main/kept=2 main/new=hunter2 main/shared=hunter2 main/theirs=x main/token=1";
    assert_eq!(test.backends.contents(), after);
}

#[tokio::test]
async fn a_missing_crd_is_no_error_and_a_forbidden_list_is_unknown() {
    let test = Pushing::new();
    test.world.api.install(PUSHES, false);
    let report = rehearse(test.config("plan")).await.unwrap();
    assert_eq!(json!(report), json!({"items": [], "pushSecrets": []}));

    let mut config = test.config("plan");
    let client = config.client.clone();
    let forbidding = tower::service_fn(move |request: http::Request<Body>| {
        let client = client.clone();
        async move {
            if !request.uri().path().ends_with(PUSHES) {
                return client.send(request).await;
            }
            let status = json!({"kind": "Status", "status": "Failure", "reason": "Forbidden", "message": "no", "code": 403});
            Ok(http::Response::builder()
                .status(403)
                .body(Body::from(status.to_string().into_bytes()))
                .unwrap())
        }
    });

    config.client = kube::Client::new(forbidding, "default");
    let report = rehearse(config).await.unwrap();
    let unknown = report.push_secrets_unknown.unwrap();
    assert!(unknown.starts_with("cannot list pushsecrets: "), "{unknown}");
}

#[tokio::test]
async fn a_mistyped_source_deletes_nothing() {
    let test = Pushing::new();
    test.start().await;
    test.apply("p", push_secret(&[source_key("a").to("k")])).await;

    test.edit("p", "selector", json!({"secret": {"name": "typo"}})).await;
    test.expect_message("p", "so nothing is deleted");
    assert_eq!(test.backends.contents(), "main/k=1");
    let effect = planned(&test, "p").await;
    assert!(effect.starts_with("unknown") && effect.contains("so nothing is deleted"), "{effect}");
    assert_eq!(test.finalize("p").await, "");
}

#[tokio::test]
async fn the_value_of_another_push_secret_is_blocked_until_it_is_handed_over() {
    for (marker, first, second, before, after) in [
        (true, source_key("a").to("k"), source_key("b").to("k"), "main/k=1", "main/k=2"),
        (false, source_key("a").to("k"), source_key("b").to("k"), "main/k=1", "main/k=2"),
        (
            true,
            source_key("a").to("k").property("p"),
            source_key("b").to("k").property("p"),
            "main/k#p=1",
            "main/k#p=2",
        ),
        (
            true,
            source_key("a").to("k").property("p"),
            whole_source().to("k"),
            "main/k#p=1",
            "main/k#a=1 main/k#b=2",
        ),
    ] {
        let test = Pushing::new();
        test.store("s", json!({"marker": marker}));
        test.start().await;
        test.apply("old", push_secret(&[first])).await;

        test.apply("new", push_secret(&[second])).await;
        test.expect_message("new", "holds a different value from PushSecret old");
        assert_eq!(test.backends.contents(), before);
        let effect = planned(&test, "new").await;
        assert!(effect.starts_with("blocked") && effect.contains("PushSecret old"), "{effect}");

        test.delete("old").await;
        test.world.pass(seconds(60)).await;
        assert_eq!(test.backends.contents(), after);
        assert!(!test.backends.take_verbs().contains(&Verb::Delete));
    }
}

#[tokio::test]
async fn a_selector_that_matches_nothing_is_reported_and_deletes_nothing() {
    let test = Pushing::new();
    let nothing = json!({"matchLabels": {"no": "match"}});
    test.start().await;
    test.apply("p", push_secret(&[source_key("a").to("k")])).await;
    // The simulated API server ignores most label selectors.
    test.remove("/api/v1/namespaces/ns/secrets/source").await;
    test.edit("p", "selector", json!({"secret": {"selector": nothing}})).await;
    test.expect_message("p", "synced successfully. No Secret matches");
    assert!(test.world.events("p").lines().any(|event| event.starts_with("No Secret matches")));

    test.edit("p", "secretStoreRefs", json!([{"labelSelector": nothing}])).await;
    test.expect_message("p", "no store matches");
    assert_eq!(planned(&test, "p").await, "unknown: no store matches the labelSelector in secretStoreRefs");
    assert_eq!(test.backends.contents(), "main/k=1");
}

#[tokio::test]
async fn a_store_that_requires_its_marker_is_not_promised_to_the_annotation() {
    let test = Pushing::new();
    let advice = "add the marker managed-by=external-secrets";
    test.world.api.put(STORES, "ns", "s", json!({"spec": {"provider": {"vault": {"marker": true}}}}));
    test.backends.set("main/k", "", "x");
    let (stop, operator) = test.start().await;
    test.apply("p", push_secret(&[source_key("a").to("k")])).await;
    test.expect_message("p", advice);

    stop.cancel();
    operator.await.unwrap();
    test.world
        .api
        .edit(PUSHES, "ns", "p", |p| p["metadata"]["annotations"] = json!({"coffer.dev/adopt": "true"}));
    let effect = planned(&test, "p").await;
    assert!(effect.starts_with("blocked") && effect.contains(advice), "{effect}");
}

#[tokio::test]
async fn a_plan_does_not_block_an_adopted_property_of_a_whole_secret() {
    let test = Pushing::new();
    let (stop, operator) = test.start().await;
    test.apply("whole", push_secret(&[whole_source().to("k")])).await;
    stop.cancel();
    test.world.pass(seconds(30)).await;
    operator.await.unwrap();

    let mut part = push_secret(&[source_key("a").to("k").property("extra")]);
    part["metadata"]["annotations"] = json!({"coffer.dev/adopt": "true"});
    test.world.api.put(PUSHES, "ns", "part", part);
    let effect = planned(&test, "part").await;
    assert!(effect.starts_with("create"), "{effect}");
}

#[tokio::test]
async fn a_plan_predicts_that_two_sources_collide() {
    let test = Pushing::new();
    test.world.api.delete_object(SECRETS, "ns", "source");
    for name in ["one", "two"] {
        let secret = json!({"metadata": {"labels": {"push": "yes"}}, "data": {"a": encode(name)}});
        test.world.api.put(SECRETS, "ns", name, secret);
    }
    let selector = json!({"secret": {"selector": {"matchLabels": {"push": "yes"}}}});

    test.apply("p", with(push_secret(&[source_key("a").to("k")]), "selector", selector)).await;
    let effect = planned(&test, "p").await;
    assert!(effect.starts_with("blocked: the Secrets one and two both lead to k"), "{effect}");
}

#[tokio::test]
async fn a_plan_predicts_nothing_for_a_store_that_is_down() {
    let test = Pushing::new();
    test.start().await;
    test.apply("p", push_secret(&[source_key("a").to("k")])).await;

    test.backends.fail(|_| Fault::Unavailable);
    let report = rehearse(test.config("plan")).await.unwrap();
    let entry = &report.push_secrets[0];
    assert_eq!([summary(&entry.push), summary(&entry.deletion)], ["unknown k"; 2]);
    assert!(entry.push[0].detail.contains("unavailable"), "{}", entry.push[0].detail);
}

#[tokio::test]
async fn a_plan_promises_to_leave_nothing_by_a_record_that_is_older_than_the_value() {
    let mut test = Pushing::new();
    Tokens::install(&mut test.world);
    test.provider("readable", json!({"marker": true, "versions": "all"}));
    let (_, operator) = test.start().await;
    let generator = json!({"generatorRef": {"kind": "Token", "name": "t"}});
    test.apply("p", with(push_secret(&[source_key("token").to("k")]), "selector", generator)).await;

    let older = test.get("p")["status"].take();
    test.world.pass(seconds(3600)).await;
    operator.abort();
    let newer = test.get("p")["status"].take();

    let record =
        |status: &serde_json::Value| test.world.api.edit(PUSHES, "ns", "p", |p| p["status"] = status.clone());
    let deletion = || async {
        let report = rehearse(test.config("plan")).await.unwrap();
        summary(&report.push_secrets[0].deletion)
    };

    record(&older);
    assert_eq!(deletion().await, "unknown k", "the push has yet to record its write");

    let mut first = Some(Fault::Slow(seconds(1)));
    test.backends.fail(move |_| first.take().unwrap_or(Fault::None));
    let (planned, ()) = tokio::join!(deletion(), async {
        test.world.settle().await;
        record(&newer);
        test.world.pass(seconds(2)).await;
    });
    assert_eq!([planned, deletion().await], ["unknown k", "delete k"]);

    test.backends.set("main/k", "", "theirs");
    assert_eq!(deletion().await, "leave k");
}
