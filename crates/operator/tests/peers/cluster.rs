//! ClusterExternalSecret and ClusterPushSecret.

use coffer_runtime::api::{NAMESPACES, Resource, SECRETS};
use serde_json::{Value as Json, json};

use crate::push::PUSH_SECRETS;
use crate::world::{EXTERNAL_SECRETS, World, external_secret};

const PARENTS: Resource =
    Resource::cluster("external-secrets.io", "v1", "clusterexternalsecrets", "ClusterExternalSecret");
const PUSH_PARENTS: Resource =
    Resource::cluster("external-secrets.io", "v1alpha1", "clusterpushsecrets", "ClusterPushSecret");
const FINALIZERS: &str = "/metadata/finalizers";

/// Adds or removes the label by which [`selectors`] selects the test's namespace.
async fn select(world: &World, selected: bool) {
    let labels = json!({&world.namespace: selected.then_some("yes")});
    world.patch(&NAMESPACES, &world.namespace, json!({"metadata": {"labels": labels}})).await;
}

/// Returns the `namespaceSelectors` that match only this test's namespace, once it has its label.
fn selectors(world: &World) -> Json {
    json!([{"matchExpressions": [{"key": world.namespace, "operator": "Exists"}]}])
}

#[tokio::test]
async fn external_secrets_follow_their_parent_and_the_namespace() {
    let mut world = World::new("parent").await;
    world.fake("fake", &[("k", "v")]).await;
    world.start(|config| config.namespace.clear());
    let child = external_secret("fake", "1h", &[("k", "k")]);
    let namespace = world.namespace.clone();
    world.create(&EXTERNAL_SECRETS, "taken", child.clone()).await;

    let spec = json!({
        "externalSecretSpec": child["spec"], "namespaceSelectors": selectors(&world),
        "externalSecretMetadata": {"labels": {"a": "b"}},
    });
    world.create(&PARENTS, "app", json!({"spec": spec})).await;
    let ready = json!({"externalSecretName": "app", "conditions": [{"type": "Ready", "status": "True"}]});
    world.field(&PARENTS, "app", "/status", ready.clone()).await;

    // The parent creates its child when the namespace is selected.
    select(&world, true).await;
    world.secret("app", &[("k", "v")]).await;
    world.field(&PARENTS, "app", "/status/provisionedNamespaces", json!([namespace])).await;
    world.field(&NAMESPACES, &namespace, FINALIZERS, Json::Null).await;

    // It reverts edits of the child, and passes `force-sync` on.
    world
        .patch(
            &EXTERNAL_SECRETS,
            "app",
            json!({"metadata": {"labels": {"x": "y"}}, "spec": {"refreshInterval": "5m"}}),
        )
        .await;
    world.field(&EXTERNAL_SECRETS, "app", "/metadata/labels", json!({"a": "b"})).await;
    world.field(&EXTERNAL_SECRETS, "app", "/spec/refreshInterval", json!("1h0m0s")).await;
    for value in [json!("now"), Json::Null] {
        world
            .patch(
                &PARENTS,
                "app",
                json!({"metadata": {"annotations": {"external-secrets.io/force-sync": value}}}),
            )
            .await;
        world
            .field(&EXTERNAL_SECRETS, "app", "/metadata/annotations/external-secrets.io~1force-sync", value)
            .await;
    }

    // It removes the child when the namespace is no longer selected.
    select(&world, false).await;
    world.field(&PARENTS, "app", "/status", ready).await;
    world.field(&EXTERNAL_SECRETS, "app", "", Json::Null).await;

    // It replaces an existing ExternalSecret only after a person has deleted that.
    world
        .patch(&PARENTS, "app", json!({"spec": {"externalSecretName": "taken", "namespaces": [namespace]}}))
        .await;
    let reason = format!(
        "external secret already exists in namespace; change externalSecretName, or to replace it without losing \
         its values, run: kubectl delete externalsecrets taken -n {namespace} --cascade=orphan"
    );
    let failed = json!([{"namespace": namespace, "reason": reason}]);
    world.field(&PARENTS, "app", "/status/failedNamespaces", failed).await;
    world.delete(&EXTERNAL_SECRETS, "taken").await;
    // Its Secret stays for the child. This server has no garbage collector to finish that deletion.
    world.field(&EXTERNAL_SECRETS, "taken", FINALIZERS, json!(["orphan"])).await;
    world.patch(&EXTERNAL_SECRETS, "taken", json!({"metadata": {"finalizers": null}})).await;
    world.field(&EXTERNAL_SECRETS, "taken", "/metadata/ownerReferences/0/name", json!("app")).await;

    // Its deletion removes the child.
    world.delete(&PARENTS, "app").await;
    world.field(&PARENTS, "app", "", Json::Null).await;
    world.field(&EXTERNAL_SECRETS, "taken", "", Json::Null).await;
    world.stop().await;
}

#[tokio::test]
async fn long_names_work() {
    let mut world = World::new("parent-ending").await;
    world.start(|config| config.namespace.clear());
    let spec = json!({"externalSecretSpec": external_secret("none", "1h", &[("k", "k")])["spec"], "namespaces": [world.namespace]});
    for name in ["short".to_owned(), "n".repeat(60)] {
        world.create(&PARENTS, &name, json!({"spec": spec})).await;
        // The store does not exist, so the child fails.
        let reason = json!("external secret is not ready; see its status and events");
        world.field(&PARENTS, &name, "/status/failedNamespaces/0/reason", reason).await;
        world.field(&PARENTS, &name, "/status/provisionedNamespaces", json!([world.namespace])).await;
    }
    world.stop().await;
}

#[tokio::test]
async fn push_secrets_are_renamed_and_survive_an_invalid_selector() {
    let mut world = World::new("push-parent").await;
    world.kubernetes("cluster").await;
    world.create(&SECRETS, "source", json!({"stringData": {"k": "v"}})).await;
    select(&world, true).await;
    world.start(|config| config.namespace.clear());

    let child = json!({
        "secretStoreRefs": [{"name": "cluster"}], "selector": {"secret": {"name": "source"}},
        "data": [{"match": {"remoteRef": {"remoteKey": "copy"}}}],
    });
    world
        .create(
            &PUSH_PARENTS,
            "app",
            json!({"spec": {"pushSecretSpec": child, "namespaceSelectors": selectors(&world)}}),
        )
        .await;
    world.secret("copy", &[("k", "v")]).await;

    world.patch(&PUSH_PARENTS, "app", json!({"spec": {"pushSecretName": "renamed"}})).await;
    world.field(&PUSH_PARENTS, "app", "/status/pushSecretName", json!("renamed")).await;
    world.field(&PUSH_SECRETS, "app", "", Json::Null).await;

    let invalid = json!([{"matchExpressions": [{"key": "a", "operator": "Near"}]}]);
    world.patch(&PUSH_PARENTS, "app", json!({"spec": {"namespaceSelectors": invalid}})).await;
    world
        .field(&PUSH_PARENTS, "app", "/status/conditions/0/message", json!("failed to get target Namespaces"))
        .await;
    assert!(world.get(&PUSH_SECRETS, "renamed").await.is_some());
    world.stop().await;
}
