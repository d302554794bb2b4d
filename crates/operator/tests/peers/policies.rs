//! The creation, deletion and refresh policies, ownership, and what the operator rejects.

use coffer_runtime::api::{CONFIG_MAPS, SECRETS};
use serde_json::{Value as Json, json};

use crate::world::{
    CLUSTER_STORES, EXTERNAL_SECRETS, STORES, SYNCED, World, condition, decoded, external_secret,
};

fn with_target(mut object: Json, target: Json) -> Json {
    object["spec"]["target"] = target;
    object
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn deletion_policies() {
    let mut world = World::new("deletion").await;
    world.start(|_| {});
    world.vault("bao").await;
    for key in ["stays", "goes"] {
        world.write(key, json!({"v": "1"})).await;
    }
    let stays = format!("{}#v", world.remote("stays"));
    let goes = format!("{}#v", world.remote("goes"));

    for policy in ["Delete", "Retain", "Merge"] {
        let name = policy.to_lowercase();
        let keys: &[(&str, &str)] =
            if policy == "Merge" { &[("a", &stays), ("b", &goes)] } else { &[("b", &goes)] };
        let object = with_target(external_secret("bao", "1s", keys), json!({"deletionPolicy": policy}));
        world.create(&EXTERNAL_SECRETS, &name, object).await;
        world.ready(&name, SYNCED).await;
    }

    world.bao("DELETE", &format!("secret/metadata/{}", world.remote("goes")), Json::Null).await;
    world.ready("delete", "True SecretDeleted secret deleted due to DeletionPolicy=Delete").await;
    assert_eq!(world.get(&SECRETS, "delete").await, None);
    world.fails("retain", "False SecretSyncedError could not get secret data from provider").await;
    world.secret("retain", &[("b", "1")]).await;
    world.ready("merge", "True SecretSynced secret synced; 1 entries do not exist at the provider").await;
    world.secret("merge", &[("a", "1")]).await;

    // The Secret comes back with its remote value.
    world.write("goes", json!({"v": "2"})).await;
    world.secret("delete", &[("b", "2")]).await;
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn creation_and_refresh_policies() {
    let mut world = World::new("creation").await;
    world.start(|_| {});
    world.fake("store", &[("k", "v")]).await;
    world.create(&SECRETS, "merge", json!({"stringData": {"other": "x"}})).await;

    let cases = [
        ("merge", json!({"creationPolicy": "Merge"}), SYNCED),
        (
            "absent",
            json!({"creationPolicy": "Merge"}),
            "True SecretMissing secret will not be created due to CreationPolicy=Merge",
        ),
        ("orphan", json!({"creationPolicy": "Orphan"}), SYNCED),
        ("none", json!({"creationPolicy": "None"}), SYNCED),
        ("frozen", json!({"immutable": true}), SYNCED),
    ];
    for (name, target, expected) in cases {
        let object = with_target(external_secret("store", "1h", &[("k", "k")]), target);
        world.create(&EXTERNAL_SECRETS, name, object).await;
        world.ready(name, expected).await;
    }

    world.secret("merge", &[("k", "v"), ("other", "x")]).await;
    for name in ["absent", "none"] {
        assert_eq!(world.get(&SECRETS, name).await, None, "{name}");
    }
    let orphan = world.secret("orphan", &[("k", "v")]).await;
    assert!(orphan["metadata"]["ownerReferences"].is_null());
    let frozen = world.secret("frozen", &[("k", "v")]).await;
    assert_eq!(frozen["immutable"], true);

    // When the target's name changes, the new Secret replaces the old one.
    world.create(&EXTERNAL_SECRETS, "moves", external_secret("store", "1h", &[("k", "k")])).await;
    world.secret("moves", &[("k", "v")]).await;
    world.patch(&EXTERNAL_SECRETS, "moves", json!({"spec": {"target": {"name": "moved"}}})).await;
    world.secret("moved", &[("k", "v")]).await;
    world
        .until("the old Secret to go", || async {
            world.get(&SECRETS, "moves").await.is_none().then_some(())
        })
        .await;

    // `CreatedOnce` ignores the refresh interval.
    let mut once = external_secret("store", "1s", &[("k", "k")]);
    once["spec"]["refreshPolicy"] = "CreatedOnce".into();
    world.create(&EXTERNAL_SECRETS, "once", once).await;
    world.ready("once", SYNCED).await;
    let calls = world.reconciled("once");
    world.pass(4).await;
    assert!(world.reconciled("once") <= calls + 1.0, "it does not wake by itself");
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_owner_that_goes_away_lets_it_heal() {
    let mut world = World::new("owner").await;
    world.start(|_| {});
    world.fake("store", &[("k", "v")]).await;
    let owner = json!([{"apiVersion": "apps/v1", "kind": "Deployment", "name": "web",
        "uid": "11111111-1111-4111-8111-111111111111", "controller": true}]);
    world
        .create(&SECRETS, "a", json!({"metadata": {"ownerReferences": owner}, "stringData": {"k": "theirs"}}))
        .await;

    // A Secret that another kind of controller owns is not taken.
    world.create(&EXTERNAL_SECRETS, "a", external_secret("store", "2s", &[("k", "k")])).await;
    world.fails("a", "False SecretSyncedError failed to take ownership of target secret").await;
    world.secret("a", &[("k", "theirs")]).await;

    // Neither is one that another ExternalSecret owns.
    world
        .create(
            &EXTERNAL_SECRETS,
            "b",
            with_target(external_secret("store", "2s", &[("k", "k")]), json!({"name": "c"})),
        )
        .await;
    world.ready("b", SYNCED).await;
    world.create(&EXTERNAL_SECRETS, "c", external_secret("store", "2s", &[("k", "k")])).await;
    world.fails("c", "False SecretSyncedError target is owned by another ExternalSecret").await;

    // The first one syncs once its Secret has no owner.
    world.patch(&SECRETS, "a", json!({"metadata": {"ownerReferences": null}, "data": null})).await;
    world.ready("a", SYNCED).await;
    world.secret("a", &[("k", "v")]).await;
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn keys_of_others_are_named_or_guarded() {
    let mut world = World::new("foreign").await;
    world.start(|_| {});
    world.fake("store", &[("c", "v")]).await;
    for name in ["taken", "guarded"] {
        world.create(&SECRETS, name, json!({"stringData": {"a": "1", "b": "2"}})).await;
    }

    let mut adopting = external_secret("store", "1h", &[("c", "c")]);
    adopting["metadata"]["annotations"] = json!({"coffer.dev/adopt": "true"});
    world.create(&EXTERNAL_SECRETS, "taken", adopting.clone()).await;
    world.secret("taken", &[("c", "v")]).await;
    world
        .until("the event", || async {
            let events = world.events("taken").await;
            let expected = "ValuesReplaced a sync drops or replaces a, b in taken. Secret taken.replaced has the earlier values";
            events.iter().any(|event| event == expected).then_some(())
        })
        .await;

    world.stop().await;
    world.start(|config| config.refuse_foreign_keys = true);
    world.create(&EXTERNAL_SECRETS, "guarded", adopting).await;
    let refused = "False SecretSyncedError target secret has keys of others: a, b would be dropped, which \
                   --refuse-foreign-keys forbids. Remove those keys, or use creationPolicy Merge or CreateOrMerge";
    world.ready("guarded", refused).await;
    world.secret("guarded", &[("a", "1"), ("b", "2")]).await;
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_missing_entry_is_named() {
    let mut world = World::new("missing").await;
    world.start(|_| {});
    world.fake("store", &[("k", "v")]).await;
    let keys = [("a", "k"), ("b", "no-b"), ("c", "no-c")];

    world.create(&EXTERNAL_SECRETS, "retain", external_secret("store", "1h", &keys)).await;
    world
        .ready(
            "retain",
            "False SecretSyncedError could not get secret data from provider: not found: spec.data[1] (key: no-b), spec.data[2] (key: no-c)",
        )
        .await;
    assert_eq!(world.get(&SECRETS, "retain").await, None);

    let merge = with_target(external_secret("store", "1h", &keys), json!({"deletionPolicy": "Merge"}));
    world.create(&EXTERNAL_SECRETS, "merge", merge).await;
    world.ready("merge", "True SecretSynced secret synced; 2 entries do not exist at the provider").await;
    world.secret("merge", &[("a", "v")]).await;
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn deletion_waits_for_no_store_and_writes_nothing() {
    let mut world = World::new("removal").await;
    world.start(|config| config.enable_flood_gate = false);
    let hole = world.unresponsive_store().await;
    for index in 0..30 {
        let mut object = external_secret("hole", "1h", &[("k", "k")]);
        object["metadata"]["finalizers"] =
            json!(["externalsecrets.external-secrets.io/externalsecret-cleanup"]);
        world.create(&EXTERNAL_SECRETS, &format!("es-{index}"), object).await;
    }
    let _waiting = hole.accept().await.unwrap();

    world.frozen = true;
    for index in 0..30 {
        world.delete(&EXTERNAL_SECRETS, &format!("es-{index}")).await;
    }
    for index in 0..30 {
        let name = format!("es-{index}");
        world
            .until("it to be gone", || async {
                world.get(&EXTERNAL_SECRETS, &name).await.is_none().then_some(())
            })
            .await;
    }
    world.frozen = false;

    world.fake("store", &[("k", "v")]).await;
    let mut object = external_secret("store", "1s", &[("k", "k")]);
    object["metadata"] = json!({"finalizers": ["peer.test/hold"]});
    world.create(&EXTERNAL_SECRETS, "held", object).await;
    world.secret("held", &[("k", "v")]).await;

    world.delete(&EXTERNAL_SECRETS, "held").await;
    world
        .until("its own finalizer to go", || async {
            let held = world.get(&EXTERNAL_SECRETS, "held").await?;
            (held["metadata"]["finalizers"] == json!(["peer.test/hold"])).then_some(())
        })
        .await;

    world.delete(&SECRETS, "held").await;
    world.pass(3).await;
    assert_eq!(world.get(&SECRETS, "held").await, None, "nothing is written once it is being deleted");
    world.patch(&EXTERNAL_SECRETS, "held", json!({"metadata": {"finalizers": null}})).await;
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_is_refused() {
    let mut world = World::new("refused").await;
    world.start(|config| config.namespace.clear());
    world.fake("store", &[("k", "v")]).await;

    // The API server would quote a rendered key, a label or a value's first character. The last would create a token.
    for (name, template, text) in [
        (
            "key",
            json!({"data": {"пароль": "{{ .k }}"}}),
            "Secret \"key\" is invalid: data: Invalid key \"пароль\"; a key has 1 to 253 ASCII letters, digits, '-', '_' or '.', so rename it, as with a rewrite",
        ),
        (
            "rendered",
            json!({"templateFrom": [{"literal": "{{ .k }}!: a"}]}),
            "Secret \"rendered\" is invalid: data: Invalid key (not shown, because templateFrom may have rendered it from a value); a key has 1 to 253 ASCII letters, digits, '-', '_' or '.', so rename it, as with a rewrite",
        ),
        (
            "registry",
            json!({"type": "kubernetes.io/dockerconfigjson", "data": {".dockerconfigjson": "{{ .k }}"}}),
            "Secret \"registry\" is invalid: data[.dockerconfigjson]: Invalid value: not a JSON object",
        ),
        (
            "label",
            json!({"metadata": {"labels": {"a": "{{ .k }}!"}}}),
            "Secret \"label\" is invalid: metadata.labels: Invalid value",
        ),
        (
            "token",
            json!({"type": "kubernetes.io/service-account-token", "metadata": {"annotations": {"kubernetes.io/service-account.name": "default"}}}),
            "could not apply template: template.type=\"kubernetes.io/service-account-token\" with annotation \"kubernetes.io/service-account.name\" is not allowed",
        ),
    ] {
        let object =
            with_target(external_secret("store", "1h", &[("k", "k")]), json!({"template": template}));
        world.create(&EXTERNAL_SECRETS, name, object).await;
        world.fails(name, "False SecretSyncedError could not update secret").await;
        world.event(name, &format!("UpdateFailed {text}")).await;
        assert_eq!(world.get(&SECRETS, name).await, None);
    }

    // A missing generator is named.
    let generator = json!({"generatorRef": {"kind": "Grafana", "name": "g"}});
    world
        .create(&EXTERNAL_SECRETS, "generator", json!({"spec": {"dataFrom": [{"sourceRef": generator}]}}))
        .await;
    let why = r#"unable to get generator: Grafana.generators.external-secrets.io "g" not found"#;
    world
        .event(
            "generator",
            &format!("UpdateFailed error processing spec.dataFrom[0].sourceRef.generatorRef, err: {why}"),
        )
        .await;
    assert_eq!(world.get(&SECRETS, "generator").await, None);

    // A namespaced store may not reach into another namespace.
    let auth = json!({"tokenSecretRef": {"name": "token", "namespace": "default", "key": "token"}});
    let vault = json!({"server": world.plane.bao, "path": "secret", "auth": auth});
    world.create(&STORES, "thief", json!({"spec": {"provider": {"vault": vault}}})).await;
    world
        .until("the refusal", || async {
            let store = world.get(&STORES, "thief").await?;
            condition(&store)
                .starts_with("False InvalidProviderConfig unable to validate store: ")
                .then_some(())
        })
        .await;

    // A cluster store chooses who may use it.
    for (name, namespaces, expected) in [
        ("open", json!([world.namespace]), SYNCED),
        ("closed", json!(["elsewhere"]), "False SecretSyncedError could not get secret data from provider"),
    ] {
        let store = format!("{name}-{}", world.namespace);
        let fake = json!({"data": [{"key": "k", "value": "v"}]});
        world
            .create(
                &CLUSTER_STORES,
                &store,
                json!({"spec": {"provider": {"fake": fake}, "conditions": [{"namespaces": namespaces}]}}),
            )
            .await;
        let mut object = external_secret(&store, "1h", &[("k", "k")]);
        object["spec"]["secretStoreRef"]["kind"] = "ClusterSecretStore".into();
        world.create(&EXTERNAL_SECRETS, name, object).await;
        if expected == SYNCED {
            world.ready(name, expected).await;
        } else {
            world.fails(name, expected).await;
        }
    }
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_generic_target_is_written_repaired_and_deleted() {
    let mut world = World::new("generic").await;
    world.start(|_| {});
    world.fake("store", &[("k", "v")]).await;
    let target = json!({"manifest": {"apiVersion": "v1", "kind": "ConfigMap"}, "deletionPolicy": "Delete"});

    world
        .create(&EXTERNAL_SECRETS, "a", with_target(external_secret("store", "1h", &[("k", "k")]), target))
        .await;
    world.ready("a", "True ResourceSynced secret synced").await;
    world.event("a", "Created Created ConfigMap a").await;

    let edited = world.patch(&CONFIG_MAPS, "a", json!({"data": {"k": "edited"}})).await;
    let hash = &edited["metadata"]["annotations"]["reconcile.external-secrets.io/data-hash"];
    assert_eq!(hash, "91bf3dec87055bc57b9c9edafd051023c7314b7c15724a0882143dc6");
    world
        .until("the repair", async || {
            world.get(&CONFIG_MAPS, "a").await.filter(|map| map["data"]["k"] == "v")
        })
        .await;
    assert_eq!(world.get(&SECRETS, "a").await, None);

    world.delete(&EXTERNAL_SECRETS, "a").await;
    world.until("the deletion", async || world.get(&CONFIG_MAPS, "a").await.is_none().then_some(())).await;
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn defaults_in_a_generic_target_are_no_drift_and_its_errors_hold_no_value() {
    let mut world = World::new("defaults").await;
    world.fake("store", &[("good", "80"), ("bad", "hunter2")]).await;
    world.start(|config| config.enable_flood_gate = false);
    for (name, kind) in [("good", "Service"), ("bad", "Service"), ("cluster", "Namespace")] {
        let template = json!({"templateFrom": [{"target": "spec.ports[0]", "literal": "port: {{ .k }}"}]});
        let target = json!({"manifest": {"apiVersion": "v1", "kind": kind}, "template": template});
        let key = if name == "bad" { "bad" } else { "good" };
        world
            .create(
                &EXTERNAL_SECRETS,
                name,
                with_target(external_secret("store", "1h", &[("k", key)]), target),
            )
            .await;
    }

    world.ready("good", "True ResourceSynced secret synced").await;
    world.fails("cluster", "False ResourceSyncedError could not get target resource").await;
    world
        .event(
            "bad",
            "UpdateFailed failed to create target resource: the API server responded with 400 BadRequest",
        )
        .await;

    world.until("the watch event", async || (2.0 <= world.reconciled("good")).then_some(())).await;
    let requests = world.operator().requests.take();
    assert!(requests.iter().all(|request| !request.starts_with("PUT")), "{requests:?}");
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_wiped_random_value_returns_from_the_history_of_its_secret() {
    let mut world = World::new("placeholder").await;
    world.start(|_| {});
    world.fake("store", &[("k", "v")]).await;
    let placeholder = json!({"data": {"password": ""}});
    world.create(&SECRETS, "es", placeholder.clone()).await;
    let target =
        json!({"creationPolicy": "Merge", "template": {"data": {"password": "{{ randAlphaNum 16 }}"}}});
    let object = with_target(external_secret("store", "0s", &[("k", "k")]), target);

    world.create(&EXTERNAL_SECRETS, "es", object).await;
    world.ready("es", SYNCED).await;
    let password = decoded(&world.get(&SECRETS, "es").await.unwrap()).remove("password").unwrap();
    assert_eq!(password.len(), 16);

    let replacement = json!({"metadata": {"labels": null, "annotations": null}, "data": null});
    for wipe in [placeholder, replacement] {
        world.patch(&SECRETS, "es", wipe).await;
        world.secret("es", &[("password", &password)]).await;
        world.ready("es", SYNCED).await;
    }
    world.stop().await;
}
