//! A generated value is stored first, and only four triggers replace it.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use serde_json::{Value as Json, json};

use crate::target_world::{SYNCED, apply, config_map, fixture, once, password, reading, state, yearly};
use crate::world::{ES, SECRETS, World, encode, seconds, with};
use coffer_sim::api::{Fault, Interceptor};

/// Builds ExternalSecrets that each put a generated value into the key `password` of the Secret `t`.
fn objects() -> [Json; 4] {
    let random = reading(json!({"name": "t", "template": {"data": {"password": "{{ randAlphaNum 16 }}"}}}));
    [
        yearly(json!({"password": "{{ .password }}"})),
        yearly(json!({"password": "{{ b64enc .password }}"})),
        with(random.clone(), "refreshInterval", json!("8760h")),
        with(random, "refreshPolicy", json!("OnChange")),
    ]
}

fn value(world: &World, name: &str) -> String {
    world.secret(name).unwrap().remove("password").unwrap()
}

#[tokio::test]
async fn an_edit_only_renders_again() {
    for mut object in objects() {
        let world = fixture();
        let operator = world.start("operator", |_| {}).await;
        apply(&world, "es", &object).await;
        let before = value(&world, "t");

        object["spec"]["target"]["template"]["data"]["user"] = "app".into();
        apply(&world, "es", &object).await;
        assert_eq!(world.secret("t").unwrap()["user"], "app");

        object["spec"]["target"]["name"] = "new".into();
        apply(&world, "es", &object).await;
        world.pass(seconds(700)).await;
        assert!(value(&world, "new") == before && state(&world, "es") == SYNCED, "{object}");
        assert_eq!(world.api.count(SECRETS, "ns"), 2, "the target and its record");
        operator.end().await;
    }
}

#[tokio::test]
async fn a_request_or_the_deletion_of_the_target_replaces_a_value() {
    for object in objects() {
        let world = fixture();
        let operator = world.start("operator", |_| {}).await;
        apply(&world, "es", &object).await;

        for (annotations, replaces) in [
            (json!({"force-sync": "1"}), true),
            (json!({}), false),
            (json!({"coffer.dev/adopt": "true"}), false),
            (json!({"rotated": "today"}), false),
            (Json::Null, true),
        ] {
            let before = value(&world, "t");
            match annotations.is_null() {
                true => world.api.delete_object(SECRETS, "ns", "t"),
                false => {
                    world.api.edit(ES, "ns", "es", |it| it["metadata"]["annotations"] = annotations.clone())
                }
            }
            world.pass(seconds(5)).await;
            assert_eq!(value(&world, "t") != before, replaces, "{annotations} {object}");
            let is_copied = world
                .secret("t.replaced")
                .is_some_and(|it| it.values().any(|it| *it == before || encode(it) == before));
            assert_eq!(is_copied, replaces);
        }
        operator.end().await;
    }
}

#[tokio::test]
async fn a_password_begins_to_rotate_one_interval_after_the_edit() {
    for object in objects() {
        let world = fixture();
        let operator = world.start("operator", |_| {}).await;
        apply(&world, "es", &once(object.clone())).await;
        let before = value(&world, "t");
        world.pass(seconds(9000)).await;

        apply(
            &world,
            "es",
            &with(with(object, "refreshPolicy", json!("Periodic")), "refreshInterval", json!("1h")),
        )
        .await;
        for (time, stays) in [(3000, true), (700, false)] {
            world.pass(seconds(time)).await;
            assert_eq!((value(&world, "t") == before, state(&world, "es").as_str()), (stays, SYNCED));
        }
        operator.end().await;
    }
}

#[tokio::test]
async fn a_kill_at_any_write_changes_no_delivered_password() {
    for object in objects() {
        for (writes, applied) in (0..5).flat_map(|it| [(it, false), (it, true)]) {
            let world = fixture();
            let count = AtomicUsize::new(0);
            let kill: Interceptor = Arc::new(move |method, location, _| {
                let counts = method != http::Method::GET && [SECRETS, ES].contains(&location.plural.as_str());
                if counts && count.fetch_add(1, Ordering::Relaxed) == writes {
                    Fault::Hang { applied }
                } else {
                    Fault::None
                }
            });

            world.api.put(ES, "ns", "es", object.clone());
            world
                .start("first", |it| it.client = world.api.intercepted_client("first", kill))
                .await
                .kill()
                .await;
            let before = world.secret("t");

            if before.is_some() {
                assert!(world.secret("t.generated").is_some());
            }

            world.start("second", |_| {}).await.end().await;
            assert!(before.is_none() || world.secret("t") == before, "{writes} {applied} {object}");
            assert_eq!(state(&world, "es"), SYNCED, "{writes} {applied} {object}");
        }
    }
}

#[tokio::test]
async fn a_successor_renders_from_the_record_which_expires_after_the_last_of_them() {
    for object in objects() {
        let world = fixture();
        world.api.put(ES, "ns", "old", object.clone());
        world.start("operator", |_| {}).await.end().await;
        let before = value(&world, "t");

        world.api.put(ES, "ns", "es", object.clone());
        // In a foreground deletion, the garbage collector does not wait for the operator.
        world.api.delete_object(ES, "ns", "old");
        world.api.delete_object(SECRETS, "ns", "t");
        let operator = world.start("operator", |_| {}).await;
        world.pass_collecting(seconds(5)).await;
        assert!(value(&world, "t") == before && state(&world, "es") == SYNCED, "{object}");

        world.api.delete_object(ES, "ns", "es");
        world.pass_collecting(seconds(5)).await;
        assert_eq!(world.api.count(SECRETS, "ns"), 1);
        assert!(crate::recreation::has_end(&world, "t.generated"));
        operator.end().await;
    }
}

#[tokio::test]
async fn a_successor_without_the_generator_keeps_the_way_back() {
    for is_collected in [false, true] {
        let world = fixture();
        world.api.put(ES, "ns", "old", password(json!({"name": "t"})));
        world.start("operator", |_| {}).await.end().await;
        let before = world.secret("t");

        world.api.put(ES, "ns", "es", reading(json!({"name": "t"})));
        world.api.delete_object(ES, "ns", "old");
        if is_collected {
            world.api.delete_object(SECRETS, "ns", "t");
        }

        let operator = world.start("operator", |_| {}).await;
        world.pass_collecting(seconds(5)).await;
        assert!(world.secret("t.replaced") == before && state(&world, "es") == SYNCED, "{is_collected}");
        operator.end().await;
    }
}

#[tokio::test]
async fn a_password_that_was_edited_by_hand_stays_while_the_other_keys_sync() {
    for mut object in objects() {
        let world = fixture();
        let operator = world.start("operator", |_| {}).await;
        apply(&world, "es", &object).await;
        let before = value(&world, "t");

        world.api.edit(SECRETS, "ns", "t", |it| it["data"]["password"] = encode("chosen").into());
        world.pass(seconds(5)).await;

        object["spec"]["target"]["template"]["data"]["user"] = "app".into();
        apply(&world, "es", &object).await;
        assert_eq!(
            [crate::world::contents(world.secret("t")), state(&world, "es")],
            ["password=chosen user=app", SYNCED],
            "{object}"
        );
        assert!(world.events("es").contains("was edited by hand"), "{object}");
        assert!(
            world.secret("t.replaced").unwrap().values().any(|it| *it == before || encode(it) == before),
            "{object}"
        );

        world.api.edit(ES, "ns", "es", |it| it["metadata"]["annotations"] = json!({"force-sync": "1"}));
        world.pass(seconds(5)).await;
        assert!(
            value(&world, "t").len() == before.len() && value(&world, "t.replaced") == "chosen",
            "{object}"
        );
        operator.end().await;
    }
}

#[tokio::test]
async fn a_generic_target_is_repaired_with_the_same_password() {
    let mut world = fixture();
    world.options.generic_targets = true;
    let operator = world.start("operator", |_| {}).await;
    apply(&world, "es", &password(json!({"manifest": config_map()}))).await;
    let data = || world.api.get("configmaps", "ns", "es").unwrap()["data"].take();
    let before = data();

    world.api.edit("configmaps", "ns", "es", |it| it["data"] = json!({"user": "app"}));
    world.pass(seconds(5)).await;
    assert!(data() == before && state(&world, "es") == "True ResourceSynced");
    operator.end().await;
}

#[tokio::test]
async fn a_target_of_the_longest_name_has_a_record() {
    let world = fixture();
    let name = "a".repeat(253);
    world.api.put(ES, "ns", "es", password(json!({"name": name})));
    world.start("operator", |_| {}).await.end().await;
    let lengths = world.api.all(SECRETS).into_iter().map(|it| it["metadata"]["name"].as_str().unwrap().len());
    assert_eq!(Vec::from_iter(lengths), [253; 2]);
}
