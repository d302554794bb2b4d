//! Under an interval of 0, each edit writes once, and keeps a value that was rotated in its store.

use serde_json::{Value as Json, json};

use crate::push_world::{Pushing, push_secret, source_key};
use crate::world::{SECRETS, STORES, seconds, with};
use crate::writable::{Fault, Verb};

type Edit = fn(&mut Json);

/// Edits that each cause a push. Only the last changes the value, to that of the source's key `b`.
const EDITS: [Edit; 9] = [
    |it| it["spec"]["secretStoreRefs"] = json!([{"name": "twin"}]),
    |it| it["spec"]["secretStoreRefs"] = json!([{"name": "s"}, {"name": "twin"}]),
    |it| it["spec"]["data"][0]["metadata"] = json!({"tags": {"team": "a"}}),
    |it| it["spec"]["selector"]["secret"]["name"] = "renamed".into(),
    |it| it["metadata"]["annotations"] = json!({"force-sync": "2"}),
    |it| it["metadata"]["annotations"] = json!({}),
    |it| it["metadata"]["annotations"]["coffer.dev/adopt"] = "false".into(),
    |it| it["spec"]["template"] = json!({"data": {"a": "{{ .a }}", "added": "x"}}),
    |it| it["spec"]["data"][0]["match"]["secretKey"] = "b".into(),
];

/// Creates a running world in which `p` has pushed once to a store with these `versions`. The store `twin` and
/// the Secret `renamed` are copies of `s` and `source`.
async fn pushed(versions: &Json) -> Pushing {
    let test = Pushing::new();
    test.provider("readable", json!({"versions": versions}));
    let copy =
        |plural, name, field: &str| json!({field: test.world.api.get(plural, "ns", name).unwrap()[field]});
    test.world.api.put(STORES, "ns", "twin", copy(STORES, "s", "spec"));
    test.world.api.put(SECRETS, "ns", "renamed", copy(SECRETS, "source", "data"));

    test.start().await;
    let mut object = with(push_secret(&[source_key("a").to("k")]), "refreshInterval", json!("0s"));
    object["metadata"]["annotations"] = json!({"force-sync": "1"});
    test.apply("p", object).await;
    test
}

async fn edit(test: &Pushing, change: impl FnOnce(&mut Json)) {
    test.world.api.edit("pushsecrets", "ns", "p", change);
    test.world.settle().await;
}

#[tokio::test]
async fn an_edit_of_the_value_is_written_over_an_untouched_one() {
    for versions in [json!("all"), Json::Null] {
        let test = pushed(&versions).await;
        test.source("3");
        edit(&test, |it| it["spec"]["template"] = json!({"data": {"a": "<{{ .a }}>"}})).await;
        assert_eq!(test.backends.contents(), "main/k=<3>");
        edit(&test, |it| it["spec"]["selector"]["secret"]["name"] = "renamed".into()).await;
        assert_eq!(test.backends.contents(), "main/k=<1>");
    }
}

/// Makes the next write take effect but return an error, and every call after it fail.
fn lose_a_write(test: &Pushing) {
    let mut has_written = false;
    test.backends.fail(move |call| match call.verb {
        _ if has_written => Fault::Unavailable,
        Verb::Write => {
            has_written = true;
            Fault::Lost
        }
        _ => Fault::None,
    });
}

#[tokio::test]
async fn undoing_an_edit_whose_write_was_lost_writes_again() {
    for versions in [json!("all"), Json::Null] {
        let test = pushed(&versions).await;

        lose_a_write(&test);
        edit(&test, |it| it["spec"]["template"] = json!({"data": {"a": "{{ .a }}x"}})).await;
        edit(&test, |it| drop(it["spec"].as_object_mut().unwrap().remove("template"))).await;

        test.backends.fail(|_| Fault::None);
        test.world.pass(seconds(600)).await;
        assert_eq!(test.backends.contents(), "main/k=1");
    }
}

#[tokio::test]
async fn an_interrupted_first_write_claims_no_value_that_somebody_has_written_since() {
    let test = Pushing::new();
    test.store("s", json!({"marker": true, "versions": "all"}));
    test.start().await;
    lose_a_write(&test);
    test.apply("p", push_secret(&[source_key("a").to("k")])).await;

    test.backends.set("main/k", "", "theirs");
    test.backends.fail(|_| Fault::None);
    test.world.pass(seconds(600)).await;
    assert_eq!([test.way_back("p"), test.finalize("p").await], ["theirs", "main/k=1"]);
}

/// Creates a running world in which `object` has pushed as `p` to a store with these `versions`.
async fn periodic(versions: &Json, object: Json) -> Pushing {
    let test = Pushing::new();
    test.provider("readable", json!({"versions": versions}));
    test.start().await;
    test.apply("p", object).await;
    test
}

#[tokio::test]
async fn stopping_the_interval_replaces_no_random_value() {
    let random = json!({"data": {"a": "{{ randAlphaNum 24 }}"}});
    for (template, versions) in [(&random, json!("all")), (&random, Json::Null)] {
        let test =
            periodic(&versions, with(push_secret(&[source_key("a").to("k")]), "template", template.clone()))
                .await;

        let before = test.backends.contents();
        test.edit("p", "refreshInterval", json!("0s")).await;
        test.world.pass(seconds(7200)).await;
        test.expect_message("p", "PushSecret synced");
        assert_eq!(test.backends.contents(), before, "{template} {versions}");

        edit(&test, |it| it["metadata"]["annotations"] = json!({"force-sync": "1"})).await;
        assert_ne!(test.backends.contents(), before, "{template} {versions}");
    }
}

#[tokio::test]
async fn the_edit_that_stops_the_interval_can_ask_for_a_new_value() {
    let edits: [Edit; 2] = [
        |it| it["metadata"]["annotations"] = json!({"force-sync": "1"}),
        |it| it["spec"]["template"]["data"]["a"] = "{{ randAlphaNum 32 }}".into(),
    ];
    for change in edits {
        let template = json!({"data": {"a": "{{ randAlphaNum 24 }}"}});
        let test =
            periodic(&json!("all"), with(push_secret(&[source_key("a").to("k")]), "template", template))
                .await;
        let before = test.backends.contents();

        edit(&test, |it| {
            it["spec"]["refreshInterval"] = "0s".into();
            change(it);
        })
        .await;
        assert_ne!(test.backends.contents(), before);
    }
}

#[tokio::test]
async fn a_write_of_someone_else_during_a_push_is_not_taken_for_its_own() {
    for interval in ["0s", "1h"] {
        let test = Pushing::new();
        test.provider("readable", json!({"versions": "all"}));
        test.backends.fail(|call| match call.verb == Verb::Write && call.path == "main/slow" {
            true => Fault::Slow(seconds(5)),
            false => Fault::None,
        });

        test.start().await;
        test.apply(
            "p",
            with(
                push_secret(&[source_key("a").to("k"), source_key("b").to("slow")]),
                "refreshInterval",
                json!(interval),
            ),
        )
        .await;
        assert_eq!(test.backends.contents(), "main/k=1 main/slow=2");

        test.backends.set("main/k", "", "rotated");
        test.world.pass(seconds(10)).await;
        assert_eq!(test.finalize("p").await, "main/k=rotated", "{interval}");
    }
}

#[tokio::test]
async fn a_value_that_is_rotated_after_its_interval_was_stopped_is_not_deleted() {
    let random = json!({"data": {"a": "{{ randAlphaNum 24 }}"}});
    for template in [Json::Null, random] {
        let test = periodic(
            &Json::Null,
            with(push_secret(&[source_key("a").to("k")]), "template", template.clone()),
        )
        .await;
        test.edit("p", "refreshInterval", json!("0s")).await;
        test.backends.set("main/k", "", "rotated");
        test.source("new");
        assert_eq!(test.finalize("p").await, "main/k=rotated", "{template}");
    }
}

#[tokio::test]
async fn stopping_the_interval_after_a_partial_push_keeps_no_different_draws() {
    let template = json!({"data": {"a": "{{ randAlphaNum 24 }}"}});
    let test =
        periodic(&Json::Null, with(push_secret(&[source_key("a").to("k")]), "template", template)).await;

    let other = json!({"spec": {"provider": {"readable": {"backend": "other"}}}});
    test.world.api.put(STORES, "ns", "t", other.clone());
    test.edit("p", "secretStoreRefs", json!([{"name": "s"}, {"name": "t"}])).await;

    let mut broken = other.clone();
    broken["spec"]["provider"]["readable"]["token"] = "missing".into();
    test.world.api.put(STORES, "ns", "t", broken);
    test.world.pass(seconds(4000)).await;
    let is_equal = || {
        let objects = test.backends.objects.lock();
        objects["main/k"].fields == objects["other/k"].fields
    };
    assert!(!is_equal());

    test.edit("p", "refreshInterval", json!("0s")).await;
    test.world.api.put(STORES, "ns", "t", other);
    test.world.pass(seconds(600)).await;
    test.expect_message("p", "PushSecret synced");
    assert!(is_equal());
}

#[tokio::test]
async fn a_value_that_is_deleted_through_another_store_is_not_left() {
    let selector = json!({"generatorRef": {"kind": "Password", "name": "g"}});
    let test = Pushing::new();
    test.provider("readable", json!({"versions": "all"}));
    test.world.api.put(
        STORES,
        "ns",
        "twin",
        json!({"spec": {"provider": {"readable": {"versions": "all"}}}}),
    );
    test.world.api.put("passwords", "ns", "g", json!({"spec": {"length": 24}}));

    test.start().await;
    test.apply("p", with(push_secret(&[source_key("password").to("k")]), "selector", selector)).await;
    let first = test.backends.contents();

    test.edit("p", "secretStoreRefs", json!([{"name": "twin"}, {"name": "missing"}])).await;
    test.world.pass(seconds(5000)).await;
    assert_ne!(test.backends.contents(), first);
    assert_eq!(test.finalize("p").await, "");
}

#[tokio::test]
async fn an_edit_writes_over_a_rotated_value_and_keeps_it() {
    for (index, change) in EDITS.into_iter().enumerate() {
        for versions in [json!("all"), Json::Null] {
            let test = pushed(&versions).await;
            test.backends.set("main/k", "", "rotated");
            edit(&test, change).await;
            let expected = if index == 8 { "main/k=2" } else { "main/k=1" };
            assert_eq!(
                [test.backends.contents(), test.way_back("p")],
                [expected, "rotated"],
                "{index} {versions}"
            );
        }
    }
}

#[tokio::test]
async fn an_upgrade_pushes_nothing_for_an_annotation_that_used_to_be_a_request() {
    for name in ["link.argocd.argoproj.io/runbook", "coffer.dev/pause", "example.com/owner"] {
        upgrade_with_former_request(name).await;
    }
}

/// Records the annotation `name` as a request, as an earlier release did, and asserts that the next operator
/// pushes nothing for it.
async fn upgrade_with_former_request(name: &str) {
    let test = Pushing::new();
    let mut object = with(push_secret(&[source_key("a").to("k")]), "refreshInterval", json!("0s"));
    object["metadata"]["annotations"] = json!({name: "1"});
    let (stop, task) = test.start().await;
    test.apply("p", object.clone()).await;
    stop.cancel();
    task.await.unwrap();

    object["spec"].as_object_mut().unwrap().remove("deletionPolicy");
    let digest = |annotations: &Json| {
        coffer_model::hash::json_hash(&json!([annotations, object["spec"]]))[..8].to_owned()
    };
    let status = test.get("p")["status"].to_string();
    let earlier = status.replace(&digest(&json!({})), &digest(&object["metadata"]["annotations"]));
    assert_ne!(earlier, status);
    edit(&test, |it| it["status"] = serde_json::from_str(&earlier).unwrap()).await;

    test.source("3");
    test.start().await;
    test.world.pass(seconds(60)).await;
    assert_eq!(test.backends.contents(), "main/k=1");
}
