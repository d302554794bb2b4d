//! Which ExternalSecrets may use which store, and which Secrets a template may create.

use serde_json::{Value as Json, json};

use crate::world::{
    CLUSTER_STORES, ES, SECRETS, STORES, World, contents, external_secret, ready, remote_key, seconds,
};

const SYNCED: &str = "True SecretSynced";
const REFUSED: &str = "False SecretSyncedError";
const UNTOUCHED: &str = "- -";

/// Each case gives the store of an ExternalSecret in `ns`, which has the label `team: red`.
#[tokio::test]
async fn a_store_serves_only_the_namespaces_and_the_class_that_it_admits() {
    let by_name = |names: &[&str]| json!([{"namespaces": names}]);
    let by_label = |team: &str| json!([{"namespaceSelector": {"matchLabels": {"team": team}}}]);
    let by_pattern = |pattern: &str| json!([{"namespaceRegexes": [pattern]}]);
    let own = ("SecretStore", "ns");
    let cluster = ("ClusterSecretStore", "");
    // A description, the store's kind and namespace, its class, its conditions, and the expected Ready
    // condition.
    type Case = (&'static str, (&'static str, &'static str), &'static str, Json, &'static str);
    let cases: [Case; 14] = [
        ("own namespace", own, "", Json::Null, SYNCED),
        ("own namespace, own class", own, "default", Json::Null, SYNCED),
        ("own namespace, other class", own, "other", Json::Null, UNTOUCHED),
        ("other namespace", ("SecretStore", "other"), "", Json::Null, REFUSED),
        ("other namespace, other class", ("SecretStore", "other"), "other", Json::Null, REFUSED),
        ("cluster store", cluster, "", Json::Null, SYNCED),
        ("cluster store, other class", cluster, "other", Json::Null, UNTOUCHED),
        ("cluster store, admitted by name", cluster, "", by_name(&["x", "ns"]), SYNCED),
        ("cluster store, not admitted by name", cluster, "", by_name(&["other"]), REFUSED),
        ("cluster store, admitted by label", cluster, "", by_label("red"), SYNCED),
        ("cluster store, not admitted by label", cluster, "", by_label("blue"), REFUSED),
        ("cluster store, admitted by pattern", cluster, "", by_pattern("^n.$"), SYNCED),
        ("cluster store, not admitted by pattern", cluster, "", by_pattern("^o"), REFUSED),
        ("cluster store, other class, not admitted", cluster, "other", by_name(&["other"]), UNTOUCHED),
    ];

    for (case, (kind, namespace), class, conditions, expected) in cases {
        let world = World::new();
        world.namespace("ns", json!({"team": "red"}));
        world.namespace("other", json!({"team": "blue"}));
        world.remote.set("k", "v");
        let mut store = json!({"spec": {"provider": {"remote": {}}}});
        if !class.is_empty() {
            store["spec"]["controller"] = class.into();
        }
        if !conditions.is_null() {
            store["spec"]["conditions"] = conditions;
        }
        let plural = if kind == "SecretStore" { STORES } else { CLUSTER_STORES };
        world.api.put(plural, namespace, "s", store);
        let mut object = external_secret("s", "10s", &[remote_key("k")]);
        object["spec"]["secretStoreRef"]["kind"] = kind.into();
        world.api.put(ES, "ns", "es", object);

        let operator = world.start("operator", |_| {}).await;
        world.pass(seconds(60)).await;

        assert_eq!(ready(&world.api.get(ES, "ns", "es").unwrap()), expected, "{case}");
        let acts = expected == SYNCED;
        assert_eq!(contents(world.secret("es")), if acts { "k=v" } else { "-" }, "{case}");
        assert_eq!(world.remote.calls() != 0, acts, "{case}: whether the store was asked");
        operator.end().await;
    }
}

/// A store that one entry names is subject to the same rules as the ExternalSecret's own.
#[tokio::test]
async fn the_store_of_a_single_entry_bypasses_no_condition() {
    let world = World::new();
    world.remote.set("k", "v");
    world.store("s", json!({}));
    let closed = json!({"spec": {"provider": {"remote": {}}, "conditions": [{"namespaces": ["other"]}]}});
    world.api.put(CLUSTER_STORES, "", "closed", closed);
    let mut object = external_secret("s", "10s", &[remote_key("k").as_key("a"), remote_key("k").as_key("b")]);
    object["spec"]["data"][1]["sourceRef"] =
        json!({"storeRef": {"kind": "ClusterSecretStore", "name": "closed"}});
    world.api.put(ES, "ns", "es", object);

    let operator = world.start("operator", |_| {}).await;
    world.pass(seconds(30)).await;

    assert_eq!(ready(&world.api.get(ES, "ns", "es").unwrap()), REFUSED);
    assert_eq!(world.secret("es"), None, "not even the part that is allowed");
    assert!(world.remote.take_calls().iter().all(|call| call.store == "s"));
    operator.end().await;
}

#[tokio::test]
async fn no_template_makes_a_secret_that_the_control_plane_trusts() {
    let account = "kubernetes.io/service-account.name";
    // Each template, and whether its Secret is created.
    let templates = [
        (
            json!({"type": "kubernetes.io/service-account-token", "metadata": {"annotations": {account: "admin"}}}),
            false,
        ),
        (json!({"type": "bootstrap.kubernetes.io/token"}), false),
        (json!({"type": "Opaque", "metadata": {"annotations": {account: "admin"}}}), true),
        (json!({"type": "kubernetes.io/basic-auth"}), true),
    ];

    for (template, is_created) in templates {
        let world = World::new();
        world.remote.set("k", "v");
        world.store("s", json!({}));
        let mut object = external_secret("s", "1h", &[remote_key("k")]);
        object["spec"]["target"] = json!({"template": template});
        world.api.put(ES, "ns", "es", object);

        let operator = world.start("operator", |_| {}).await;
        world.pass(seconds(30)).await;

        let ready = ready(&world.api.get(ES, "ns", "es").unwrap());
        assert_eq!(ready, if is_created { SYNCED } else { REFUSED }, "{template}");
        assert_eq!(world.api.get(SECRETS, "ns", "es").is_some(), is_created, "{template}");
        operator.end().await;
    }
}

/// If any entry names a store of another controller class, the whole ExternalSecret belongs to that controller,
/// whichever entry comes first.
#[tokio::test]
async fn a_class_counts_in_whatever_order_the_stores_are_named() {
    let cluster = ("ClusterSecretStore", "all");
    type Case<'a> = (&'a str, [(&'a str, &'a str); 2], &'a str);
    let cases: [Case<'_>; 4] = [
        ("the cluster store first", [cluster, ("SecretStore", "foreign")], UNTOUCHED),
        ("the foreign one first", [("SecretStore", "foreign"), cluster], UNTOUCHED),
        ("the cluster store and an own one", [cluster, ("SecretStore", "own")], SYNCED),
        ("an own one and the cluster store", [("SecretStore", "own"), cluster], SYNCED),
    ];

    for (case, stores, expected) in cases {
        let world = World::new();
        world.remote.set("k", "v");
        let spec = |class: &str| json!({"spec": {"controller": class, "provider": {"remote": {}}}});
        world.api.put(CLUSTER_STORES, "", "all", spec(""));
        world.api.put(STORES, "ns", "own", spec("default"));
        world.api.put(STORES, "ns", "foreign", spec("other"));
        let mut object =
            external_secret("own", "1h", &[remote_key("k").as_key("a"), remote_key("k").as_key("b")]);
        for (entry, (kind, name)) in stores.into_iter().enumerate() {
            object["spec"]["data"][entry]["sourceRef"] = json!({"storeRef": {"kind": kind, "name": name}});
        }
        world.api.put(ES, "ns", "es", object);

        let operator = world.start("operator", |_| {}).await;
        world.pass(seconds(60)).await;

        assert_eq!(ready(&world.api.get(ES, "ns", "es").unwrap()), expected, "{case}");
        assert_eq!(contents(world.secret("es")), if expected == SYNCED { "a=v b=v" } else { "-" }, "{case}");
        operator.end().await;
    }
}
