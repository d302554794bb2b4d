//! A world that tracks the writers of Secrets, and the manifests of ExternalSecrets.

use serde_json::{Value as Json, json};

use crate::world::{ES, SECRETS, World, encode, external_secret, generated, ready, with};

pub(crate) const SYNCED: &str = "True SecretSynced";
pub(crate) const FAILED: &str = "False SecretSyncedError";
pub(crate) const MISSING: &str = "False SecretMissing";

pub(crate) fn setting() -> World {
    let world = World::new();
    world.api.track_fields();
    world.api.put("passwords", "ns", "p", json!({"spec": {"length": 24}}));
    world.store("s", json!({}));
    world.remote.set("k", "v");
    world
}

pub(crate) fn reading(target: Json) -> Json {
    with(external_secret("s", "1h", &["k=k"]), "target", target)
}

pub(crate) fn once(object: Json) -> Json {
    with(object, "refreshPolicy", json!("CreatedOnce"))
}

pub(crate) fn password(target: Json) -> Json {
    once(with(generated("Password", "p", "1h"), "target", target))
}

pub(crate) fn rotating(target: Json) -> Json {
    with(generated("Password", "p", "1h"), "target", target)
}

pub(crate) fn object(world: &World, name: &str) -> Json {
    world.api.get(ES, "ns", name).unwrap()
}

pub(crate) fn state(world: &World, name: &str) -> String {
    ready(&object(world, name))
}

pub(crate) fn message(world: &World, name: &str) -> String {
    object(world, name)["status"]["conditions"][0]["message"].as_str().unwrap().to_owned()
}

pub(crate) fn hand_made(world: &World, name: &str, keys: &[&str]) -> Option<Json> {
    let data: Json = keys.iter().map(|key| (*key, encode("by hand"))).collect();
    world.api.put(SECRETS, "ns", name, json!({"data": data}));
    world.api.get(SECRETS, "ns", name)
}

pub(crate) async fn adopt(world: &World) {
    world.api.edit(ES, "ns", "es", |es| es["metadata"]["annotations"] = json!({"coffer.dev/adopt": "true"}));
    world.settle().await;
}

/// What `kubectl delete --cascade=orphan` does.
pub(crate) async fn delete_orphaning(world: &World, name: &str, target: &str) {
    world.api.edit(SECRETS, "ns", target, |secret| {
        if let Some(owners) = secret["metadata"]["ownerReferences"].as_array_mut() {
            owners.retain(|owner| owner["name"] != name);
        }
    });
    world.api.delete_object(ES, "ns", name);
    world.settle().await;
}

pub(crate) fn config_map() -> Json {
    json!({"apiVersion": "v1", "kind": "ConfigMap"})
}

pub(crate) fn owners(world: &World, name: &str) -> Vec<String> {
    let secret = world.api.get(SECRETS, "ns", name).unwrap_or_default();
    let references = secret["metadata"]["ownerReferences"].as_array().into_iter().flatten();
    references.map(|reference| reference["name"].as_str().unwrap().to_owned()).collect()
}

/// Creates the ExternalSecret `name`, or gives it the spec of `object`.
pub(crate) async fn apply(world: &World, name: &str, object: &Json) {
    match world.api.get(ES, "ns", name) {
        Some(_) => world.api.edit(ES, "ns", name, |it| it["spec"] = object["spec"].clone()),
        None => world.api.put(ES, "ns", name, object.clone()),
    }
    world.pass(crate::world::seconds(5)).await;
}

/// A password that is replaced once a year, in the Secret `t`, with these templates.
pub(crate) fn yearly(data: Json) -> Json {
    let template = if data.is_null() { Json::Null } else { json!({"data": data}) };
    with(generated("Password", "p", "8760h"), "target", json!({"name": "t", "template": template}))
}

/// Leaves the Secret `name` as ESO would have written it.
pub(crate) fn strip_records(world: &World, name: &str) {
    world.api.delete_object(SECRETS, "ns", &format!("{name}.generated"));
    world.api.edit(SECRETS, "ns", name, |secret| {
        secret["metadata"]["annotations"]
            .as_object_mut()
            .unwrap()
            .retain(|key, _| !key.starts_with("coffer.dev/"));
    });
}
