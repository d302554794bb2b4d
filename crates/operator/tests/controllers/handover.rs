//! Objects that ESO synced, and objects that ESO will take back.

use serde_json::{Value as Json, json};
use sha3::{Digest as _, Sha3_224};

use crate::world::{
    ES, SECRETS, World, contents, encode, external_secret, generated, remote_key, seconds, with,
};

/// Builds a Secret as ESO writes it, with its label and the hash of its data.
fn secret_of_eso() -> Json {
    json!({"data": {"foo": encode("value1"), "bar": encode("value2")}, "metadata": {
        "labels": {"reconcile.external-secrets.io/managed": "true"},
        "annotations": {"reconcile.external-secrets.io/data-hash": "1bed8bcbcb4547ffe19a19cd47d9078e84aa6598266d86b99f992d64"},
    }})
}

#[tokio::test]
async fn a_takeover_regenerates_no_password() {
    for (policy, interval) in
        [("Periodic", "1h"), ("Periodic", "0s"), ("OnChange", "1s"), ("CreatedOnce", "1s")]
    {
        let world = World::new();
        world.api.put("passwords", "ns", "p", json!({"spec": {}}));
        let mut object = with(generated("Password", "p", interval), "refreshPolicy", json!(policy));
        object["status"] = json!({
            "binding": {"name": "es"},
            "refreshTime": "2026-01-02T03:00:00Z",
            "syncedResourceVersion": "1-f47fe3c0b255b6dd8047cdffa772587bb829efe7a1cb70febeda2eb2",
        });
        world.api.put(ES, "ns", "es", object.clone());
        world.api.put(SECRETS, "ns", "es", secret_of_eso());
        let before = world.api.get(SECRETS, "ns", "es");

        let operator = world.start("operator", |_| {}).await;
        world.pass(seconds(3000)).await;
        assert_eq!(world.api.get(SECRETS, "ns", "es"), before, "{policy} {interval}");
        assert_eq!(world.api.get(ES, "ns", "es").unwrap()["status"], object["status"]);

        world.pass(seconds(600)).await;
        assert_eq!(world.secret("es").unwrap().contains_key("password"), interval == "1h");
        operator.end().await;
    }
}

#[tokio::test]
async fn the_synced_version_covers_the_source_versions_as_eso_expects() {
    let world = World::new();
    world.remote.set("k", "v");
    world.store("s", json!({}));
    world.api.put(ES, "ns", "es", external_secret("s", "1h", &[remote_key("k").version("7")]));

    for _ in 0..2 {
        world.start("operator", |_| {}).await.end().await;
    }

    let hash = Sha3_224::digest(r#"{annotations:map[coffer.dev/source-versions:{"k":"7"}] labels:map[]}"#);
    let synced = format!("1-{}", data_encoding::HEXLOWER.encode(&hash));
    assert_eq!(world.api.get(ES, "ns", "es").unwrap()["status"]["syncedResourceVersion"], synced);
    assert_eq!(world.remote.calls(), 1);
}

#[tokio::test]
async fn a_secret_keeps_the_unhashed_field_manager_of_eso_0_16() {
    let world = World::new();
    let name = "a".repeat(28);
    world.remote.set("k", "v");
    world.store("s", json!({}));
    let mut secret = secret_of_eso();
    let manager = format!("externalsecrets.external-secrets.io/{name}");
    secret["metadata"]["managedFields"] =
        json!([{"manager": manager, "fieldsV1": {"f:data": {"f:foo": {}}}}]);
    world.api.put(SECRETS, "ns", &name, secret);
    world.api.put(
        ES,
        "ns",
        &name,
        with(external_secret("s", "1h", &[remote_key("k")]), "target", json!({"creationPolicy": "Merge"})),
    );

    world.start("operator", |_| {}).await.end().await;
    assert_eq!(contents(world.secret(&name)), "bar=value2 k=v");
    let write = world
        .api
        .take_requests()
        .into_iter()
        .find(|request| {
            request.writes() && request.location.plural == SECRETS && request.location.name == name
        })
        .unwrap();
    assert!(write.query.ends_with(&name), "{}", write.query);
}
