//! After an edit of a store, a missing value may still be at the store's former address, so nothing is deleted
//! for it.

use serde_json::{Value as Json, json};

use crate::target_world::{config_map, fixture, state};
use crate::world::{ES, SECRETS, STORES, World, external_secret, rehearse, remote_key, seconds, with};

/// Builds an ExternalSecret for each combination of source, deletion policy and kind of target, with the
/// resource of that target.
fn objects() -> Vec<(&'static str, Json)> {
    let finding = with(external_secret("s", "1h", &[]), "dataFrom", json!([{"find": {"path": "k"}}]));
    let mut objects = Vec::new();
    for object in [external_secret("s", "1h", &[remote_key("k")]), finding] {
        for policy in ["Delete", "Merge"] {
            let target = json!({"deletionPolicy": policy});
            objects.push((SECRETS, with(object.clone(), "target", target)));
            let target = json!({"deletionPolicy": policy, "manifest": config_map()});
            objects.push(("configmaps", with(object.clone(), "target", target)));
        }
    }
    objects
}

fn has_value(world: &World, plural: &str) -> bool {
    world.api.get(plural, "ns", "es").is_some_and(|target| target["data"]["k"].is_string())
}

fn edit_store(world: &World, spec: Json) {
    world.api.edit(STORES, "ns", "s", |store| store["spec"]["provider"]["remote"] = spec);
}

#[tokio::test]
async fn a_store_that_was_edited_deletes_nothing_until_it_has_synced() {
    for (plural, object) in objects() {
        for (was_edited, is_recreated) in [(false, false), (true, false), (false, true), (true, true)] {
            let case = format!("{was_edited} {is_recreated} {object}");
            let mut world = fixture();
            world.options.generic_targets = true;
            if was_edited {
                edit_store(&world, json!({"edited": true}));
            }
            world.api.put(ES, "ns", "es", object.clone());
            world.start("first", |_| {}).await.end().await;
            world.pass(seconds(60)).await;

            if is_recreated {
                world.api.delete_object(STORES, "ns", "s");
                world.store("s", json!({"elsewhere": true}));
            } else {
                edit_store(&world, json!({"elsewhere": true}));
            }

            let operator = world.start("second", |_| {}).await;
            world.pass(seconds(4000)).await;
            assert!(has_value(&world, plural) && state(&world, "es").starts_with("False"), "{case}");
            let plan = rehearse(world.config("plan")).await.unwrap();
            assert_eq!(plan.items[0].verdict.to_string(), "unknown", "{case}");

            edit_store(&world, json!({"corrected": true}));
            world.pass(seconds(600)).await;
            assert!(state(&world, "es").starts_with("True"), "{case}");
            operator.end().await;

            // An edit outside `provider` cannot change where the store leads.
            world.api.edit(STORES, "ns", "s", |store| store["spec"]["refreshInterval"] = 90_000.into());
            world.remote.remove("k");
            let operator = world.start("third", |_| {}).await;
            world.pass(seconds(4000)).await;
            let is_unwritable = plural != SECRETS && object["spec"]["target"]["deletionPolicy"] == "Merge";
            assert!(is_unwritable || !has_value(&world, plural), "{case}");
            operator.end().await;
        }
    }
}
