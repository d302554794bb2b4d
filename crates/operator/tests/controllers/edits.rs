//! An edit destroys no value that was generated once, and deletes nothing because of a remote key that has
//! never worked.

use serde_json::{Value as Json, json};

use crate::push_world::{PUSHES, Pushing, push_secret, source_key};
use crate::target_world::{FAILED, SYNCED, adopt, fixture, message, once, password, reading, state};
use crate::world::{
    DataEntry, ES, SECRETS, World, contents, external_secret, generated, rehearse, remote_key, seconds, with,
};
use crate::writable::{Fault, Verb};

/// Gives the ExternalSecret `es` the spec of `object`, and lets more than two hourly intervals pass.
async fn edit(world: &World, object: &Json) {
    world.api.edit(ES, "ns", "es", |es| es["spec"] = object["spec"].clone());
    world.pass(seconds(8000)).await;
}

/// Returns the verdict of a plan about the only ExternalSecret.
async fn planned(world: &World) -> String {
    let report = rehearse(world.config("plan")).await.unwrap();
    report.items[0].verdict.to_string()
}

#[tokio::test]
async fn a_pushed_value_that_was_made_once_starts_its_interval_at_the_edit() {
    let password = json!({"generatorRef": {"kind": "Password", "name": "p"}});
    let generating = with(push_secret(&[source_key("password").to("k")]), "selector", password);
    let random = with(
        push_secret(&[source_key("a").to("k")]),
        "template",
        json!({"data": {"a": "{{ randAlphaNum 16 }}"}}),
    );
    for (object, field, off, on) in [
        (&generating, "refreshInterval", "0s", "1h"),
        (&generating, "updatePolicy", "IfNotExists", "Replace"),
        (&random, "refreshInterval", "0s", "1h"),
        (&random, "updatePolicy", "IfNotExists", "Replace"),
    ] {
        let test = Pushing::new();
        test.world.api.put("passwords", "ns", "p", json!({"spec": {"length": 24}}));
        test.start().await;
        test.apply("p", with(object.clone(), field, json!(off))).await;
        let before = test.backends.contents();

        for value in [on, off, on] {
            test.edit("p", field, json!(value)).await;
            test.world.pass(seconds(3000)).await;
            assert!(test.backends.contents() == before, "{off} {value}");
            test.expect_message("p", "synced");
        }

        test.world.api.edit(PUSHES, "ns", "p", |p| p["metadata"]["annotations"] = json!({"force-sync": "1"}));
        test.world.pass(seconds(60)).await;
        let forced = test.backends.contents();
        test.world.pass(seconds(4000)).await;
        assert!(forced != before && test.backends.contents() != forced, "{off}");
    }
}

#[tokio::test]
async fn a_periodic_push_resumes_after_a_pause() {
    for is_forced in [false, true] {
        let test = Pushing::new();
        test.world.api.put("passwords", "ns", "p", json!({"spec": {"length": 24}}));
        test.start().await;
        let password = json!({"generatorRef": {"kind": "Password", "name": "p"}});
        test.apply("p", with(push_secret(&[source_key("password").to("k")]), "selector", password)).await;
        let before = test.backends.contents();

        test.edit("p", "refreshInterval", json!("0s")).await;
        if is_forced {
            let annotations = json!({"force-sync": "1"});
            test.world.api.edit(PUSHES, "ns", "p", |p| p["metadata"]["annotations"] = annotations);
        }
        test.world.pass(seconds(8000)).await;
        let paused = test.backends.contents();
        assert_eq!(paused != before, is_forced);

        test.edit("p", "refreshInterval", json!("1h")).await;
        test.world.pass(seconds(8000)).await;
        test.expect_message("p", "synced");
        assert!(test.backends.contents() != paused);
    }
}

#[tokio::test]
async fn the_edit_that_sets_on_change_keeps_a_password_and_the_next_one_replaces_it() {
    let data =
        json!([{"secretKey": "k", "remoteRef": {"key": "k"}, "sourceRef": {"storeRef": {"name": "s"}}}]);
    for object in [password(json!({})), generated("Password", "p", "0s")] {
        for data in [&data, &json!(null)] {
            let world = fixture();
            world.api.put(ES, "ns", "es", object.clone());
            let operator = world.start("operator", |_| {}).await;
            let value = || world.secret("es").unwrap()["password"].clone();

            let before = value();
            let mut edited = with(object.clone(), "refreshPolicy", json!("OnChange"));
            if !data.is_null() {
                edited["spec"]["data"] = data.clone();
            }
            edit(&world, &edited).await;
            assert!(value() == before, "{edited}");
            assert_eq!(world.secret("es").unwrap().contains_key("k"), !data.is_null());
            assert_eq!(state(&world, "es"), SYNCED);

            world.api.edit(ES, "ns", "es", |es| es["metadata"]["annotations"] = json!({"force-sync": "1"}));
            world.settle().await;
            assert!(value() != before, "{edited}");
            operator.end().await;
        }
    }
}

#[tokio::test]
async fn a_value_that_was_written_after_the_last_periodic_push_is_not_deleted() {
    for versions in ["all", "newest"] {
        for (written, left) in [(None, ""), (Some("newer"), "main/k=newer")] {
            let test = Pushing::new();
            test.store("s", json!({"marker": true, "versions": versions}));
            test.start().await;
            test.apply("p", push_secret(&[source_key("a").to("k")])).await;

            test.source("2");
            test.world.pass(seconds(4000)).await;
            written.inspect(|value| test.backends.set("main/k", "", value));

            test.world.api.delete_object(SECRETS, "ns", "source");
            assert_eq!(test.finalize("p").await, left, "{versions}");
            assert_eq!(test.world.events("p").contains("did not delete k at main"), written.is_some());
        }
    }
}

#[tokio::test]
async fn a_periodic_push_whose_response_was_lost_does_not_leave_its_value() {
    let test = Pushing::new();
    test.store("s", json!({"marker": true, "versions": "all"}));
    test.start().await;
    test.apply("p", push_secret(&[source_key("a").to("k")])).await;

    test.backends.fail(|call| if call.verb == Verb::Write { Fault::Lost } else { Fault::None });
    test.source("2");
    test.world.pass(seconds(60)).await;
    assert_eq!(test.backends.contents(), "main/k=2");
    assert_eq!(test.finalize("p").await, "");
}

#[tokio::test]
async fn a_remote_key_that_has_never_been_found_deletes_nothing() {
    for (policy, good, mistyped, after_deletion) in [
        ("Delete", &[remote_key("k")][..], &[remote_key("typo").as_key("k")][..], "-"),
        (
            "Delete",
            &[remote_key("k"), remote_key("o")],
            &[remote_key("typo").as_key("k"), remote_key("o")],
            "o=v",
        ),
        ("Merge", &[remote_key("k")], &[remote_key("typo").as_key("k")], ""),
    ] {
        let world = fixture();
        world.remote.set("o", "v");
        let object = |entries: &[DataEntry<'_>]| {
            with(external_secret("s", "1h", entries), "target", json!({"deletionPolicy": policy}))
        };
        world.api.put(ES, "ns", "es", object(good));
        let operator = world.start("operator", |_| {}).await;
        let before = contents(world.secret("es"));

        edit(&world, &object(mistyped)).await;
        assert_eq!(
            (contents(world.secret("es")), state(&world, "es").as_str()),
            (before, FAILED),
            "{policy}"
        );
        assert_eq!(planned(&world).await, "unknown");

        edit(&world, &object(good)).await;
        world.remote.remove("k");
        world.pass(seconds(4000)).await;
        assert_eq!(contents(world.secret("es")), after_deletion);
        operator.end().await;
    }
}

#[tokio::test]
async fn an_entry_that_was_always_absent_holds_up_no_edit_of_another() {
    for policy in ["Merge", "Delete"] {
        for (edited, expected) in [
            (&[remote_key("k"), remote_key("absent").as_key("x")][..], "k=v"),
            (&[remote_key("k"), remote_key("k").as_key("n"), remote_key("absent").as_key("x")], "k=v n=v"),
        ] {
            let world = fixture();
            let object = |entries: &[DataEntry<'_>]| {
                with(external_secret("s", "1h", entries), "target", json!({"deletionPolicy": policy}))
            };
            world.api.put(
                ES,
                "ns",
                "es",
                object(&[remote_key("k"), remote_key("k").as_key("o"), remote_key("absent").as_key("x")]),
            );
            let operator = world.start("operator", |_| {}).await;

            edit(&world, &object(edited)).await;
            assert_eq!(state(&world, "es"), SYNCED, "{policy}");
            assert_eq!(contents(world.secret("es")), expected, "{policy}");
            operator.end().await;
        }
    }
}

#[tokio::test]
async fn a_key_that_may_come_from_a_mistyped_entry_is_not_dropped() {
    let config_map = json!({"apiVersion": "v1", "kind": "ConfigMap"});
    for (plural, manifest) in [("configmaps", config_map), (SECRETS, Json::Null)] {
        for source in ["data", "dataFrom", "template"] {
            let mut world = fixture();
            world.options.generic_targets = true;
            let object = |key: &str| {
                let mut spec = external_secret("s", "1h", &[remote_key("k")])["spec"].take();
                spec["target"] = json!({"deletionPolicy": "Merge"});
                if !manifest.is_null() {
                    spec["target"]["manifest"] = manifest.clone();
                }
                if source == "dataFrom" && key == "typo" {
                    spec["dataFrom"] = json!([{"extract": {"key": key}}]);
                } else {
                    let name = if source == "template" { "raw" } else { "o" };
                    let entry = json!({"secretKey": name, "remoteRef": {"key": key}});
                    spec["data"].as_array_mut().unwrap().push(entry);
                }
                if source == "template" {
                    spec["target"]["template"] = json!({"data": {"o": r#"{{ index . "raw" }}"#}});
                }
                json!({"spec": spec})
            };

            let is_filled = || {
                let target = world.api.get(plural, "ns", "es").unwrap();
                target["data"]["o"].as_str().is_some_and(|value| !value.is_empty())
            };

            world.api.put(ES, "ns", "es", object("k"));
            let operator = world.start("operator", |_| {}).await;
            edit(&world, &object("typo")).await;
            assert!(is_filled() && state(&world, "es").starts_with("False"), "{plural} {source}");
            assert!(message(&world, "es").contains("o would be dropped or shortened"), "{plural} {source}");
            assert_eq!(planned(&world).await, "unknown", "{plural} {source}");

            adopt(&world).await;
            let copy = world.secret(if plural == SECRETS { "es.replaced" } else { "es.configmap.replaced" });
            assert!(!is_filled() && copy.is_some(), "{plural} {source}");
            operator.end().await;
        }
    }
}

/// Syncs `object`, and leaves its Secret as ESO would have written it.
async fn synced_by_upstream(object: &Json) -> World {
    let world = fixture();
    world.api.put(ES, "ns", "es", object.clone());
    world.start("upstream", |_| {}).await.end().await;
    crate::target_world::strip_records(&world, "es");
    world
}

#[tokio::test]
async fn an_edit_keeps_or_copies_the_values_that_upstream_generated() {
    for creation in ["Owner", "Orphan", "CreateOrMerge"] {
        let target = json!({"creationPolicy": creation});
        let yearly = with(generated("Password", "p", "8760h"), "target", target.clone());
        let on_change = with(yearly.clone(), "refreshPolicy", json!("OnChange"));
        let mut random = reading(target.clone());
        random["spec"]["target"]["template"] = json!({"data": {"salt": "{{ randAlphaNum 12 }}"}});
        for (object, edited, holder) in [
            (once(yearly.clone()), yearly.clone(), "es"),
            (once(yearly.clone()), on_change.clone(), "es"),
            (once(random.clone()), with(random.clone(), "refreshInterval", json!("9h")), "es"),
            (once(random), reading(target.clone()), "es.replaced"),
            (on_change, reading(target), "es.replaced"),
            (yearly.clone(), with(yearly, "refreshInterval", json!("9000h")), "es"),
        ] {
            let world = synced_by_upstream(&object).await;
            let before = world.secret("es");
            let operator = world.start("operator", |_| {}).await;

            world.api.edit(SECRETS, "ns", "es", |secret| secret["metadata"]["labels"] = json!({}));
            world.pass(seconds(5)).await;
            assert_eq!(state(&world, "es"), SYNCED, "{object}");

            edit(&world, &edited).await;
            assert!(world.secret(holder) == before, "{object} {edited}");
            assert_eq!(state(&world, "es"), SYNCED, "{object} {edited}");
            operator.end().await;
        }
    }
}

#[tokio::test]
async fn a_first_sync_drops_no_key_of_an_entry_that_the_store_lacks() {
    for creation in ["Orphan", "CreateOrMerge"] {
        for name in ["es", "renamed"] {
            let world = fixture();
            let target = json!({"name": "es", "creationPolicy": creation, "deletionPolicy": "Merge"});
            let object =
                |entry| with(external_secret("s", "1h", &[remote_key("k"), entry]), "target", target.clone());
            world.api.put(ES, "ns", "es", object(remote_key("k").as_key("o")));
            let operator = world.start("operator", |_| {}).await;

            world.api.delete_object(ES, "ns", "es");
            world.pass(seconds(60)).await;
            world.api.put(ES, "ns", name, object(remote_key("typo").as_key("o")));
            world.pass(seconds(8000)).await;

            assert_eq!(contents(world.secret("es")), "k=v o=v", "{creation} {name}");
            // A merge under a new name leaves the keys of others.
            let is_harmless = (creation, name) == ("CreateOrMerge", "renamed");
            assert_eq!(state(&world, name).starts_with("True"), is_harmless, "{creation} {name}");
            operator.end().await;
        }
    }
}

#[tokio::test]
async fn a_mistyped_find_shortens_no_value_of_a_generic_target() {
    let mut world = fixture();
    world.options.generic_targets = true;
    world.remote.set("db", "x");
    let target = json!({"deletionPolicy": "Merge", "manifest": {"apiVersion": "v1", "kind": "ConfigMap"},
        "template": {"data": {"all": "{{ range . }}{{ . }}{{ end }}"}}});
    let base = with(external_secret("s", "1h", &[remote_key("k")]), "target", target);
    let object = |path: &str| with(base.clone(), "dataFrom", json!([{"find": {"path": path}}]));
    world.api.put(ES, "ns", "es", object("d"));
    let operator = world.start("operator", |_| {}).await;

    edit(&world, &object("typo")).await;
    assert_eq!(world.api.get("configmaps", "ns", "es").unwrap()["data"]["all"], "xv");
    operator.end().await;
}

#[tokio::test]
async fn a_password_that_upstream_wrote_loses_what_makes_kubectl_prune_it() {
    let annotation = "kubectl.kubernetes.io/last-applied-configuration";
    let label = "applyset.kubernetes.io/part-of";
    let template = json!({"mergePolicy": "Merge", "metadata": {"annotations": {annotation: "{}"}, "labels": {label: "set"}}});
    let world = synced_by_upstream(&crate::target_world::password(json!({"template": template}))).await;
    world.api.edit(ES, "ns", "es", |it| it["spec"]["target"] = json!({}));

    let claims = || {
        let metadata = &world.api.get(SECRETS, "ns", "es").unwrap()["metadata"];
        [metadata["annotations"][annotation].is_string(), metadata["labels"][label].is_string()]
    };
    let before = (world.secret("es"), claims());

    world.start("operator", |_| {}).await.end().await;
    assert!(world.secret("es") == before.0);
    assert_eq!([before.1, claims()], [[true; 2], [false; 2]]);
}
