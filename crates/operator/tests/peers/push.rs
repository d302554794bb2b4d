//! PushSecrets that write to OpenBao.

use coffer_runtime::api::{ObjectKey, Resource, SECRETS};
use serde_json::{Value as Json, json};

use crate::world::{CLUSTER_STORES, STORES, World, condition};

pub(crate) const PUSH_SECRETS: Resource =
    Resource::namespaced("external-secrets.io", "v1alpha1", "pushsecrets", "PushSecret");
const SYNCED: &str = "True Synced PushSecret synced successfully";

impl World {
    /// Creates a world with a running operator, the store `vault`, and the Secret `source`.
    async fn pushing(name: &str) -> Self {
        let mut world = Self::new(name).await;
        world.vault("vault").await;
        // This value keeps the folder listable when the test's own values are gone.
        world.write("foreign", json!({"a": "theirs"})).await;
        world.create(&SECRETS, "source", json!({"stringData": {"a": "1", "b": "2"}})).await;
        world.start(|config| config.namespace.clear());
        world
    }

    /// Builds the entries that push each of `keys` to the property of that name in the secret `remote`.
    fn entries(&self, remote: &str, keys: &[&str]) -> Json {
        let entry = |key| json!({"match": {"secretKey": key, "remoteRef": {"remoteKey": self.remote(remote), "property": key}}});
        keys.iter().map(entry).collect()
    }

    /// Creates a PushSecret that pushes `a` and `b` of `source` to the remote key `name`. `overrides` replace
    /// fields of its spec.
    async fn push(&self, name: &str, overrides: Json) {
        let mut spec = json!({
            "deletionPolicy": "Delete", "secretStoreRefs": [{"name": "vault"}],
            "selector": {"secret": {"name": "source"}}, "data": self.entries(name, &["a", "b"]),
        });
        spec.as_object_mut().unwrap().extend(overrides.as_object().unwrap().clone());
        self.create(&PUSH_SECRETS, name, json!({"spec": spec})).await;
    }

    /// Waits for a Ready condition that contains `expected`. A success must be that of the current generation.
    async fn pushed(&self, name: &str, expected: &str) -> Json {
        self.until(&format!("{name}: {expected}"), || async {
            let object = self.get(&PUSH_SECRETS, name).await?;
            let synced = object["status"]["syncedResourceVersion"].as_str().unwrap_or_default();
            let current = synced.starts_with(&format!("{}-", object["metadata"]["generation"]));
            (condition(&object).contains(expected) && (current || expected != SYNCED)).then_some(object)
        })
        .await
    }

    /// Reads one of this test's secrets from OpenBao.
    async fn stored(&self, key: &str) -> Json {
        self.bao("GET", &format!("secret/data/{}", self.remote(key)), Json::Null).await["data"]["data"].take()
    }

    /// Lists this test's secrets in OpenBao.
    async fn stored_keys(&self) -> Json {
        self.bao("LIST", &format!("secret/metadata/{}", self.namespace), Json::Null).await["data"]["keys"]
            .take()
    }

    /// Waits until the field at the JSON `pointer` has the `expected` value. All fields of an absent object are
    /// null.
    pub(crate) async fn field(&self, resource: &Resource, name: &str, pointer: &str, expected: Json) {
        self.until(&format!("{} {name}: {pointer} = {expected}", resource.kind), || async {
            let object = self.get(resource, name).await.unwrap_or_default();
            (*object.pointer(pointer).unwrap_or_default() == expected).then_some(())
        })
        .await;
    }
}

#[tokio::test]
async fn the_delete_policy_removes_remote_values_and_holds_the_store() {
    let mut world = World::pushing("push-delete").await;
    world.push("app", json!({})).await;
    let object = world.pushed("app", SYNCED).await;
    assert_eq!(world.stored("app").await, json!({"a": "1", "b": "2"}));
    assert_eq!(object["metadata"]["finalizers"], json!(["pushsecret.externalsecrets.io/finalizer"]));

    let event = "Synced PushSecret synced successfully".to_owned();
    world.until("the event", || async { world.events("app").await.contains(&event).then_some(()) }).await;
    let metrics = world.operator().metrics.render();
    let is_ready =
        |line: &str| line.starts_with("pushsecret_status_condition") && line.ends_with("status=\"True\"} 1");
    assert!(metrics.lines().any(is_ready), "{metrics}");

    let object =
        world.patch(&PUSH_SECRETS, "app", json!({"spec": {"data": world.entries("app", &["b"])}})).await;
    let expected = json!({"SecretStore/vault": {world.remote("app/b"): object["spec"]["data"][0]}});
    let mut recorded = world.pushed("app", SYNCED).await["status"]["syncedPushSecrets"].take();
    let entry = recorded["SecretStore/vault"][world.remote("app/b")].as_object_mut().unwrap();
    assert_eq!(entry.remove("metadata").unwrap()["coffer.dev/receipts"][0]["standing"], "created");
    assert_eq!(recorded, expected);
    assert_eq!(world.stored("app").await, json!({"b": "2"}));

    // A failure halfway deletes nothing, and records the part that was written.
    let data =
        [("next", "a"), ("last", "c")].map(|(remote, key)| json!(world.entries(remote, &[key]))[0].take());
    world.patch(&PUSH_SECRETS, "app", json!({"spec": {"data": data}})).await;
    world.pushed("app", "False Errored set secret failed: secret key c does not exist").await;
    assert_eq!(world.stored_keys().await, json!(["app", "foreign", "next"]));

    world
        .field(&STORES, "vault", "/metadata/finalizers", json!(["secretstore.externalsecrets.io/finalizer"]))
        .await;
    world.delete(&STORES, "vault").await;
    world.delete(&PUSH_SECRETS, "app").await;
    world.field(&STORES, "vault", "", Json::Null).await;
    assert_eq!(world.stored_keys().await, json!(["foreign"]));
    world.stop().await;
}

#[tokio::test]
async fn a_deleted_source_is_cleaned_up_only_under_the_delete_policy() {
    let mut world = World::pushing("push-source").await;
    for name in ["deleted", "kept", "versioned"] {
        world.push(name, json!({"refreshInterval": "1s", "data": world.entries(name, &["a"])})).await;
        world.pushed(name, SYNCED).await;
    }

    // A property that comes later is a second version.
    let data = world.entries("versioned", &["a", "b"]);
    world.patch(&PUSH_SECRETS, "versioned", json!({"spec": {"data": data}})).await;
    world.pushed("versioned", SYNCED).await;
    world.patch(&PUSH_SECRETS, "kept", json!({"spec": {"deletionPolicy": "None"}})).await;
    world.field(&PUSH_SECRETS, "kept", "/metadata/finalizers", Json::Null).await;

    world.delete(&SECRETS, "source").await;
    world.pushed("deleted", "False SourceDeleted source secret deleted; provider secrets cleaned up").await;
    world.pushed("kept", "False Errored could not get source secret").await;
    world
        .pushed("versioned", "False SourceDeleted source secret deleted; some provider secrets were not")
        .await;
    world.delete(&PUSH_SECRETS, "kept").await;
    assert_eq!(world.stored_keys().await, json!(["foreign", "kept", "versioned"]));

    world.create(&SECRETS, "source", json!({"stringData": {"a": "3", "b": "4"}})).await;
    world.pushed("deleted", SYNCED).await;
    world.pushed("versioned", SYNCED).await;
    assert_eq!(world.stored("deleted").await, json!({"a": "3"}));
    assert_eq!(world.stored("versioned").await, json!({"a": "3", "b": "4"}));

    world.delete(&PUSH_SECRETS, "deleted").await;
    world.delete(&PUSH_SECRETS, "versioned").await;
    world.field(&STORES, "vault", "/metadata/finalizers", Json::Null).await;
    world.stop().await;
}

#[tokio::test]
async fn selected_secrets_stay_in_their_namespace_and_keep_each_others_values() {
    let mut world = World::pushing("push-selector").await;
    let labels = json!({"push": world.namespace});
    for (namespace, name) in
        [(world.namespace.as_str(), "one"), (&world.namespace, "two"), ("default", "outside")]
    {
        let secret =
            json!({"metadata": {"name": name, "labels": labels}, "stringData": {name: r#"{"k":"v"}"#}});
        world.api.create::<Json>(&SECRETS, &ObjectKey::new(namespace, name), "", &secret, "").await.unwrap();
    }

    let store = json!({
        "apiVersion": STORES.api_version(), "kind": STORES.kind, "spec": {"provider": {"fake": {"data": []}}},
        "metadata": {"name": "outside", "labels": {"test": world.namespace}},
    });
    world.api.create::<Json>(&STORES, &ObjectKey::new("default", ""), "", &store, "").await.unwrap();

    let spec = json!({
        "selector": {"secret": {"selector": {"matchLabels": labels}}}, "secretStoreRefs": [{"labelSelector": {}}], "data": [],
        "dataTo": [{"storeRef": {"labelSelector": {}}, "rewrite": [{"regexp": {"source": "^", "target": world.remote("")}}]}],
    });
    world.push("set", spec).await;
    world.pushed("set", SYNCED).await;

    world.patch(&PUSH_SECRETS, "set", json!({"spec": {"refreshInterval": "2h"}})).await;
    let object = world.pushed("set", SYNCED).await;
    assert_eq!(
        Vec::from_iter(object["status"]["syncedPushSecrets"].as_object().unwrap().keys()),
        ["SecretStore/vault"]
    );
    assert_eq!(world.stored_keys().await, json!(["foreign", "one", "two"]));
    world.stop().await;
}

#[tokio::test]
async fn nothing_is_written_where_a_policy_or_an_error_forbids_it() {
    let mut world = World::pushing("push-denied").await;
    let mut provider = world.get(&STORES, "vault").await.unwrap()["spec"]["provider"].take();
    world.create(&STORES, "other", json!({"spec": {"controller": "other", "provider": provider}})).await;
    provider["vault"]["auth"]["tokenSecretRef"]["namespace"] = world.namespace.as_str().into();
    let closed = json!({"spec": {"conditions": [{"namespaces": ["default"]}], "provider": provider}});
    world.create(&CLUSTER_STORES, "closed", closed).await;

    let cases = [
        (
            json!({"updatePolicy": "IfNotExists", "data": world.entries("foreign", &["a"])}),
            "Existing secrets in providers unchanged.",
        ),
        (
            json!({"secretStoreRefs": [{"name": "closed", "kind": "ClusterSecretStore"}]}),
            "denied by spec.condition",
        ),
        (
            json!({"secretStoreRefs": [{"name": "absent"}]}),
            "False Errored could not get SecretStore \"absent\"",
        ),
        (json!({"template": {"data": {"a": "{{ .absent }}"}}}), "False Errored could not execute template"),
        (json!({"refreshInterval": "soon"}), "False Errored invalid refreshInterval"),
        (
            json!({
                "secretStoreRefs": [{"name": "other"}, {"name": "vault"}], "data": [],
                "dataTo": [{"storeRef": {"name": "other"}, "remoteKey": world.remote("class")}],
            }),
            SYNCED,
        ),
    ];

    for (spec, expected) in cases {
        world.push("case", spec).await;
        world.pushed("case", expected).await;
        assert_eq!(world.stored_keys().await, json!(["foreign"]), "{expected}");
        world.delete(&PUSH_SECRETS, "case").await;
        world.field(&PUSH_SECRETS, "case", "", Json::Null).await;
    }
    assert_eq!(world.stored("foreign").await, json!({"a": "theirs"}));
    world.stop().await;
}

#[tokio::test]
async fn kv_v1_keeps_a_rotated_value_and_takes_an_empty_key() {
    let mut world = World::pushing("push-v1").await;
    // The first operator could push before it sees the edit of the store.
    world.stop().await;

    let mount = world.namespace.clone();
    world.bao("POST", &format!("sys/mounts/{mount}"), json!({"type": "kv"})).await;
    let vault = json!({"path": mount, "version": "v1"});
    world.patch(&STORES, "vault", json!({"spec": {"provider": {"vault": vault}}})).await;
    world.start(|_| {});

    let whole = |key: &str| json!([{"match": {"remoteRef": {"remoteKey": key}}}]);
    let read = async |key: &str| world.bao("GET", &format!("{mount}/{key}"), Json::Null).await["data"].take();
    for name in ["rotated", "untouched"] {
        world.push(name, json!({"refreshInterval": "0s", "data": whole(name)})).await;
        world.pushed(name, SYNCED).await;
    }

    // An edit in Vault's UI keeps the marker.
    let mut rotated = read("rotated").await;
    rotated["a"] = "theirs".into();
    world.bao("POST", &format!("{mount}/rotated"), rotated.clone()).await;

    for name in ["rotated", "untouched"] {
        world.delete(&PUSH_SECRETS, name).await;
        world.field(&PUSH_SECRETS, name, "", Json::Null).await;
    }
    assert_eq!(world.bao("LIST", &mount, Json::Null).await["data"]["keys"], json!(["rotated"]));
    assert_eq!(read("rotated").await, rotated);

    world.push("emptied", json!({"data": whole("emptied")})).await;
    world.pushed("emptied", SYNCED).await;
    world.patch(&SECRETS, "source", json!({"stringData": {"a": ""}})).await;
    world.until("the emptied key", || async { (read("emptied").await["a"] == "").then_some(()) }).await;
    world.stop().await;
}
