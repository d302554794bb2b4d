//! Argo CD deletes an object that has its tracking mark, no owner and no option that forbids it.

use serde_json::{Value as Json, json};

use crate::world::{ES, SECRETS, World, external_secret, seconds, with};

const LABEL: &str = "app.kubernetes.io/instance";
const TRACKING_ID: &str = "argocd.argoproj.io/tracking-id";
const OPTIONS: &str = "argocd.argoproj.io/sync-options";
const PROTECTED: &str = "Prune=false,Delete=false";

/// The label, the tracking ID and the options of a target, given its metadata and that of its ExternalSecret.
async fn marks(policy: &str, of_owner: &Json, of_secret: &Json) -> [String; 3] {
    let world = World::new();
    world.api.track_fields();
    world.store("store", json!({}));
    world.remote.set("key", "one");
    world.api.put(SECRETS, "ns", "app", json!({"metadata": of_secret}));
    let mut object =
        with(external_secret("store", "1m", &["a=key"]), "target", json!({"creationPolicy": policy}));
    object["metadata"] = of_owner.clone();
    world.api.put(ES, "ns", "app", object);
    let _operator = world.start("operator", |_| {}).await;
    let read = || {
        let metadata = &world.api.get(SECRETS, "ns", "app").unwrap()["metadata"];
        [("labels", LABEL), ("annotations", TRACKING_ID), ("annotations", OPTIONS)]
            .map(|(map, name)| metadata[map][name].as_str().unwrap_or_default().to_owned())
    };
    let first = read();

    world.remote.set("key", "two");
    world.pass(seconds(70)).await;
    assert_eq!(world.secret("app").unwrap()["a"], "two");
    assert_eq!(read(), first, "after a second write");
    first
}

#[tokio::test]
async fn a_target_without_an_owner_is_never_claimed_for_deletion() {
    let by_label = json!({"labels": {LABEL: "shop"}});
    let by_annotation = json!({"labels": {LABEL: "shop"}, "annotations": {TRACKING_ID: "es"}});
    let confirmed =
        json!({"labels": {LABEL: "shop"}, "annotations": {OPTIONS: "Delete=confirm, Replace=true"}});
    let none = json!({});
    for policy in ["Orphan", "Merge", "CreateOrMerge"] {
        assert_eq!(marks(policy, &by_label, &none).await, ["shop", "", PROTECTED], "{policy}");
        assert_eq!(marks(policy, &by_annotation, &none).await, ["shop", "", ""], "{policy}");
        assert_eq!(
            marks(policy, &confirmed, &none).await[2],
            format!("Replace=true,{PROTECTED}"),
            "{policy}"
        );
    }
    assert_eq!(marks("Owner", &by_label, &none).await, ["shop", "", ""]);
    assert_eq!(marks("Owner", &by_annotation, &none).await, ["shop", "es", ""]);
}

#[tokio::test]
async fn a_secret_keeps_its_own_marks() {
    let by_label = json!({"labels": {LABEL: "shop"}});
    let tracked = |id: &str| json!({"annotations": {TRACKING_ID: id}});
    assert_eq!(marks("Merge", &by_label, &by_label).await, ["shop", "", ""]);
    for policy in ["Merge", "Orphan"] {
        assert_eq!(marks(policy, &tracked("es"), &tracked("secret")).await, ["", "secret", ""], "{policy}");
    }
    let explicit = json!({"annotations": {TRACKING_ID: "es", OPTIONS: "Delete=false"}});
    assert_eq!(marks("Merge", &explicit, &tracked("secret")).await, ["", "secret", "Delete=false"]);
    for (options, label) in [("Replace=true", ""), (PROTECTED, "shop")] {
        let secret = json!({"annotations": {OPTIONS: options}});
        assert_eq!(marks("Merge", &by_label, &secret).await, [label, "", options]);
    }
}

#[tokio::test]
async fn a_merged_config_map_loses_only_the_tracking_id_of_its_external_secret() {
    for (id, expected) in [("es", Json::Null), ("own", json!("own"))] {
        let mut world = World::new();
        world.options.generic_targets = true;
        world.store("store", json!({}));
        world.remote.set("key", "one");
        world.api.put(
            "configmaps",
            "ns",
            "app",
            json!({"metadata": {"annotations": {TRACKING_ID: id}}, "data": {}}),
        );
        let target =
            json!({"creationPolicy": "Merge", "manifest": {"apiVersion": "v1", "kind": "ConfigMap"}});
        let mut object = with(external_secret("store", "1m", &["a=key"]), "target", target);
        object["metadata"]["annotations"][TRACKING_ID] = "es".into();
        world.api.put(ES, "ns", "app", object);
        let _operator = world.start("operator", |_| {}).await;

        let map = world.api.get("configmaps", "ns", "app").unwrap();
        assert_eq!(map["data"]["a"], "one");
        assert_eq!(map["metadata"]["annotations"][TRACKING_ID], expected);
    }
}
