//! A Secret that is its own source has the only copy of its values.

use serde_json::{Value as Json, json};

use crate::push_world::Pushing;
use crate::target_world::{SYNCED, state};
use crate::world::{ES, SECRETS, contents, encode, external_secret, remote_key, seconds, with};

/// Syncs `object` into the Secret `es`, through a Kubernetes store that leads back to that same Secret.
async fn synced(object: Json) -> Pushing {
    let test = Pushing::new();
    test.world.api.track_fields();
    test.world.api.put(SECRETS, "ns", "es", json!({"data": {"a": encode("1"), "b": encode("2")}}));
    let uid = test.world.api.get(SECRETS, "ns", "es").unwrap()["metadata"]["uid"].take();

    test.provider("cluster", json!({"remoteNamespace": "ns", "versions": "newest", "uid": uid}));
    test.backends.set("ns/es", "a", "1");
    test.backends.set("ns/es", "b", "2");

    test.world.api.put(ES, "ns", "es", object);
    test.start().await;
    assert_eq!(state(&test.world, "es"), SYNCED);
    test
}

#[tokio::test]
async fn a_secret_that_is_its_own_source_loses_no_value() {
    let whole = external_secret(
        "s",
        "1h",
        &[remote_key("es").property("a").as_key("a"), remote_key("es").property("b").as_key("b")],
    );
    let template = json!({"template": {"mergePolicy": "Merge", "data": {"b": "x{{ .b }}"}}});
    let [by_name, by_tag] =
        [json!({"name": {"regexp": "es"}}), json!({"tags": {"name": "es"}})].map(|find| {
            let entry = json!([{"find": find, "rewrite": [{"merge": {}}]}]);
            let mut object = with(external_secret("s", "1h", &[]), "dataFrom", entry);
            object["metadata"] = json!({"labels": {"name": "es"}});
            object
        });

    for (whole, edited, copied) in [
        (&whole, external_secret("s", "1h", &[remote_key("es").property("a").as_key("a")]), "a=1"),
        (&whole, with(whole.clone(), "target", template.clone()), "a=1 b=x2"),
        (&by_name, with(by_name.clone(), "target", template.clone()), "a=1 b=x2"),
        (&by_tag, with(by_tag.clone(), "target", template), "a=1 b=x2"),
    ] {
        let test = synced(whole.clone()).await;
        let world = &test.world;

        world.api.edit(ES, "ns", "es", |es| es["spec"] = edited["spec"].clone());
        world.pass(seconds(60)).await;
        assert_eq!(["es", "es.replaced"].map(|it| contents(world.secret(it))), [copied, "a=1 b=2"]);
    }
}

#[tokio::test]
async fn a_key_that_is_derived_from_another_of_its_secret_follows_that() {
    let target = json!({"creationPolicy": "Merge", "template": {"data": {"url": "x{{ .a }}"}}});
    let test = synced(with(
        external_secret("s", "1h", &[remote_key("es").property("a").as_key("a")]),
        "target",
        target,
    ))
    .await;

    test.backends.set("ns/es", "a", "3");
    test.world.api.edit(SECRETS, "ns", "es", |secret| secret["data"]["a"] = encode("3").into());
    test.world.pass(seconds(4000)).await;
    assert_eq!(contents(test.world.secret("es")), "a=3 b=2 url=x3");
}
