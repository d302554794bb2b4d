//! Helpers for the tests of how an ExternalSecret treats its target Secret.

use serde_json::{Value as Json, json};

use crate::world::{ES, SECRETS, World, encode, external_secret, generated, ready, remote_key, with};

pub(crate) const SYNCED: &str = "True SecretSynced";
pub(crate) const FAILED: &str = "False SecretSyncedError";
pub(crate) const MISSING: &str = "False SecretMissing";

/// Creates a world that tracks the field managers of Secrets. It has the Password generator `p`, and the store
/// `s`, whose key `k` has the value `v`.
pub(crate) fn fixture() -> World {
    let world = World::new();
    world.api.track_fields();
    world.api.put("passwords", "ns", "p", json!({"spec": {"length": 24}}));
    world.store("s", json!({}));
    world.remote.set("k", "v");
    world
}

/// Builds an ExternalSecret that reads the key `k` from the store `s` every hour, with this `spec.target`.
pub(crate) fn reading(target: Json) -> Json {
    with(external_secret("s", "1h", &[remote_key("k")]), "target", target)
}

/// Gives an ExternalSecret the refresh policy `CreatedOnce`.
pub(crate) fn once(object: Json) -> Json {
    with(object, "refreshPolicy", json!("CreatedOnce"))
}

/// Builds an ExternalSecret that generates a password once, with this `spec.target`.
pub(crate) fn password(target: Json) -> Json {
    once(with(generated("Password", "p", "1h"), "target", target))
}

/// Builds an ExternalSecret that generates a new password every hour, with this `spec.target`.
pub(crate) fn rotating(target: Json) -> Json {
    with(generated("Password", "p", "1h"), "target", target)
}

/// Returns the stored ExternalSecret `name`.
pub(crate) fn object(world: &World, name: &str) -> Json {
    world.api.get(ES, "ns", name).unwrap()
}

/// Formats the Ready condition of an ExternalSecret as `STATUS REASON`.
pub(crate) fn state(world: &World, name: &str) -> String {
    ready(&object(world, name))
}

/// Returns the message of the first condition of an ExternalSecret.
pub(crate) fn message(world: &World, name: &str) -> String {
    object(world, name)["status"]["conditions"][0]["message"].as_str().unwrap().to_owned()
}

/// Creates a Secret whose `keys` all have the value "by hand", and returns it as stored.
pub(crate) fn hand_made(world: &World, name: &str, keys: &[&str]) -> Option<Json> {
    let data: Json = keys.iter().map(|key| (*key, encode("by hand"))).collect();
    world.api.put(SECRETS, "ns", name, json!({"data": data}));
    world.api.get(SECRETS, "ns", name)
}

/// Lets the ExternalSecret `es` adopt its target. The annotation replaces all that it had.
pub(crate) async fn adopt(world: &World) {
    world.api.edit(ES, "ns", "es", |es| es["metadata"]["annotations"] = json!({"coffer.dev/adopt": "true"}));
    world.settle().await;
}

/// Deletes the ExternalSecret `name` but leaves the Secret `target`, as `kubectl delete --cascade=orphan` does.
pub(crate) async fn delete_orphaning(world: &World, name: &str, target: &str) {
    world.api.edit(SECRETS, "ns", target, |secret| {
        if let Some(owners) = secret["metadata"]["ownerReferences"].as_array_mut() {
            owners.retain(|owner| owner["name"] != name);
        }
    });
    world.api.delete_object(ES, "ns", name);
    world.settle().await;
}

/// Returns the `spec.target.manifest` that makes the target a ConfigMap.
pub(crate) fn config_map() -> Json {
    json!({"apiVersion": "v1", "kind": "ConfigMap"})
}

/// Returns the names of the owners of a Secret, or none if it does not exist.
pub(crate) fn owners(world: &World, name: &str) -> Vec<String> {
    let secret = world.api.get(SECRETS, "ns", name).unwrap_or_default();
    let references = secret["metadata"]["ownerReferences"].as_array().into_iter().flatten();
    references.map(|reference| reference["name"].as_str().unwrap().to_owned()).collect()
}

/// Creates the ExternalSecret `name`, or gives it the spec of `object`. Then five seconds pass.
pub(crate) async fn apply(world: &World, name: &str, object: &Json) {
    match world.api.get(ES, "ns", name) {
        Some(_) => world.api.edit(ES, "ns", name, |it| it["spec"] = object["spec"].clone()),
        None => world.api.put(ES, "ns", name, object.clone()),
    }
    world.pass(crate::world::seconds(5)).await;
}

/// Builds an ExternalSecret that generates a password into the Secret `t` once a year. `data` is the data of
/// its template, or null for no template.
pub(crate) fn yearly(data: Json) -> Json {
    let template = if data.is_null() { Json::Null } else { json!({"data": data}) };
    with(generated("Password", "p", "8760h"), "target", json!({"name": "t", "template": template}))
}

/// Removes Coffer's annotations and record of generated values from a Secret, as if ESO had written it.
pub(crate) fn strip_records(world: &World, name: &str) {
    world.api.delete_object(SECRETS, "ns", &format!("{name}.generated"));
    world.api.edit(SECRETS, "ns", name, |secret| {
        secret["metadata"]["annotations"]
            .as_object_mut()
            .unwrap()
            .retain(|key, _| !key.starts_with("coffer.dev/"));
    });
}
