//! The labels and annotations by which deployment tools track their objects, called marks here, request no new
//! value. Nor do they make a tool delete a target that has no owner.

use serde_json::{Value as Json, json};

use crate::target_world::{config_map, fixture, once, reading, yearly};
use crate::world::{ES, SECRETS, World, seconds};

const LABEL: &str = "app.kubernetes.io/instance";
const CUSTOM_LABEL: &str = "example.com/application";
const TRACKING_ID: &str = "argocd.argoproj.io/tracking-id";
const ID: &str = "shop:external-secrets.io/ExternalSecret:ns/es";
const OPTIONS: &str = "argocd.argoproj.io/sync-options";
const COMPARE: &str = "argocd.argoproj.io/compare-options";
const PROTECTED: &str = "Prune=false,Delete=false";
const UNOWNED: [&str; 3] = ["Orphan", "Merge", "CreateOrMerge"];

/// Adds the `managedFields` entry which says that `manager` has applied these labels and annotations.
fn written(manager: &str, mut metadata: Json) -> Json {
    let fields = |map: &Json| {
        Json::from_iter(map.as_object().into_iter().flatten().map(|it| (format!("f:{}", it.0), json!({}))))
    };
    let fields =
        json!({"f:labels": fields(&metadata["labels"]), "f:annotations": fields(&metadata["annotations"])});
    metadata["managedFields"] =
        json!([{"manager": manager, "operation": "Apply", "fieldsV1": {"f:metadata": fields}}]);
    metadata
}

/// Returns `metadata` as Argo CD applies it from Git.
fn in_git(metadata: Json) -> Json {
    written("argocd-controller", metadata)
}

/// Returns the labels and annotations of the target in one map, without the operator's own.
fn marks(world: &World, plural: &str) -> Json {
    let metadata = &world.api.get(plural, "ns", "es").unwrap()["metadata"];
    let all = ["labels", "annotations"]
        .into_iter()
        .flat_map(|it| metadata[it].as_object().cloned().unwrap_or_default());
    all.filter(|(name, _)| !name.starts_with("coffer.dev/") && !name.starts_with("reconcile.")).collect()
}

/// Syncs an ExternalSecret with the metadata `of_owner` into a Secret with the metadata `of_secret`, and
/// returns the marks of that Secret. It asserts that a second write does not change them.
async fn synced(target: Json, of_owner: &Json, of_secret: &Json) -> Json {
    let world = World::new();
    world.api.put(SECRETS, "ns", "es", json!({"metadata": of_secret}));
    world.api.track_fields();
    world.store("s", json!({}));
    world.remote.set("k", "one");
    world.api.put(ES, "ns", "es", json!({"metadata": of_owner, "spec": reading(target)["spec"]}));

    let operator = world.start("operator", |_| {}).await;
    let first = marks(&world, SECRETS);

    world.pass(seconds(10)).await;
    world.remote.set("k", "two");
    world.api.edit(ES, "ns", "es", |it| it["spec"]["refreshInterval"] = "2h".into());
    world.pass(seconds(10)).await;
    assert_eq!(world.secret("es").unwrap()["k"], "two");
    assert_eq!(marks(&world, SECRETS), first, "after a second write");
    operator.end().await;
    first
}

/// Returns the metadata that each tool gives an ExternalSecret, with the marks that a target without an owner
/// gets of it.
fn cases() -> Vec<(Json, Json)> {
    let protected = |label: &str| json!({label: "shop", OPTIONS: PROTECTED, COMPARE: "IgnoreExtraneous"});
    let requested =
        json!({"argocd.argoproj.io/secret-type": "repository", "velero.io/exclude-from-backup": "true"});
    let hook =
        json!({TRACKING_ID: ID, "argocd.argoproj.io/hook": "PreSync", OPTIONS: "Replace=true, Delete=false"});
    let helm = json!({"meta.helm.sh/release-name": "shop", "helm.sh/resource-policy": "keep"});
    vec![
        (json!({"labels": {LABEL: "shop"}, "annotations": {OPTIONS: "Delete=confirm"}}), protected(LABEL)),
        (in_git(json!({"labels": {CUSTOM_LABEL: "shop"}})), protected(CUSTOM_LABEL)),
        (json!({"labels": {CUSTOM_LABEL: "shop"}}), json!({CUSTOM_LABEL: "shop"})),
        (
            in_git(json!({"labels": {LABEL: "shop"}, "annotations": hook})),
            json!({LABEL: "shop", OPTIONS: "Delete=false"}),
        ),
        (
            json!({"labels": {LABEL: "shop"}, "annotations": helm}),
            json!({LABEL: "shop", "helm.sh/resource-policy": "keep"}),
        ),
        (
            json!({"labels": {LABEL: "shop", "kustomize.toolkit.fluxcd.io/name": "shop"}}),
            json!({LABEL: "shop"}),
        ),
        (
            json!({"labels": {"objectset.rio.cattle.io/hash": "1"}, "annotations": {"objectset.rio.cattle.io/id": "a"}}),
            json!({}),
        ),
        (
            json!({"labels": {"kapp.k14s.io/app": "1"}, "annotations": {"kapp.k14s.io/identity": "a"}}),
            json!({}),
        ),
        (json!({"labels": {"velero.io/restore-name": "monday"}}), json!({})),
        (json!({"labels": requested}), requested),
    ]
}

#[tokio::test]
async fn a_target_without_an_owner_is_never_claimed() {
    for policy in UNOWNED {
        for (metadata, expected) in cases() {
            assert_eq!(
                synced(json!({"creationPolicy": policy}), &metadata, &json!({})).await,
                expected,
                "{policy}"
            );
        }
    }

    let tracked = in_git(json!({"labels": {LABEL: "shop"}, "annotations": {TRACKING_ID: ID}}));
    assert_eq!(synced(json!({}), &tracked, &json!({})).await, json!({LABEL: "shop", TRACKING_ID: ID}));
}

#[test]
fn a_pushed_secret_is_never_claimed() {
    for (metadata, expected) in cases() {
        let mut metadata = serde_json::from_value(metadata).unwrap();
        coffer_resolver::bookkeeping::prepare_copy(&mut metadata);
        assert_eq!(
            Json::from_iter(metadata.labels.into_iter().chain(metadata.annotations).flatten()),
            expected
        );
    }
}

#[tokio::test]
async fn a_template_gets_what_it_states_and_the_protection_of_its_label() {
    let metadata = json!({"labels": {LABEL: "shop"}, "annotations": {"helm.sh/hook": "test"}});
    let target = json!({"creationPolicy": "Orphan", "template": {"metadata": metadata}});
    assert_eq!(
        synced(target, &in_git(json!({"labels": {LABEL: "shop"}})), &json!({})).await,
        json!({LABEL: "shop", "helm.sh/hook": "test", OPTIONS: PROTECTED, COMPARE: "IgnoreExtraneous"})
    );
}

#[tokio::test]
async fn a_secret_that_is_in_git_keeps_its_own_marks() {
    for policy in UNOWNED {
        for (map, name, value) in [
            ("labels", LABEL, "shop"),
            ("labels", CUSTOM_LABEL, "shop"),
            ("annotations", TRACKING_ID, ID),
            ("annotations", OPTIONS, "Prune=false"),
        ] {
            let [of_owner, of_secret] = [value, "own"].map(|it| in_git(json!({map: {name: it}})));
            assert_eq!(
                synced(json!({"creationPolicy": policy}), &of_owner, &of_secret).await,
                json!({name: "own"}),
                "{policy}"
            );
        }
    }
}

/// Under `Owner`, a target inherits every mark, as each target did in earlier releases.
#[tokio::test]
async fn inherited_marks_go_without_a_refresh() {
    for is_upgrade in [true, false] {
        for (metadata, expected) in cases() {
            let world = fixture();
            world.api.put(
                ES,
                "ns",
                "es",
                json!({"metadata": metadata, "spec": once(reading(json!({})))["spec"]}),
            );
            world.start("operator", |_| {}).await.end().await;

            world.remote.set("k", "later");
            world.api.edit(ES, "ns", "es", |it| it["spec"]["target"]["creationPolicy"] = "Orphan".into());
            if is_upgrade {
                world.api.edit(SECRETS, "ns", "es", |it| {
                    it["metadata"]["ownerReferences"].take();
                    it["metadata"]["labels"]
                        .as_object_mut()
                        .unwrap()
                        .remove(coffer_model::annotations::OWNER_LABEL);
                });
            }

            world.start("operator", |_| {}).await.end().await;
            assert_eq!(marks(&world, SECRETS), expected, "{is_upgrade}");
            assert_eq!(world.secret("es").unwrap()["k"], "v");

            let corrected = world.api.get(SECRETS, "ns", "es");
            world.start("operator", |_| {}).await.end().await;
            assert_eq!(world.api.get(SECRETS, "ns", "es"), corrected, "a second start writes nothing");
        }
    }
}

#[tokio::test]
async fn a_config_map_loses_only_the_tracking_id_of_an_external_secret() {
    for (id, expected) in [(ID, json!({})), ("own", json!({TRACKING_ID: "own"}))] {
        let mut world = fixture();
        world.options.generic_targets = true;
        let mut object = once(reading(json!({"creationPolicy": "CreateOrMerge", "manifest": config_map()})));
        object["metadata"]["annotations"][TRACKING_ID] = ID.into();
        world.api.put(ES, "ns", "es", object);
        world.start("operator", |_| {}).await.end().await;
        assert_eq!(marks(&world, "configmaps"), json!({}));

        world.api.edit("configmaps", "ns", "es", |it| it["metadata"]["annotations"][TRACKING_ID] = id.into());
        world.start("operator", |_| {}).await.end().await;
        assert_eq!(marks(&world, "configmaps"), expected);
    }
}

#[tokio::test]
async fn only_force_sync_requests_a_password() {
    let world = fixture();
    world.api.put(ES, "ns", "es", yearly(Json::Null));
    let _operator = world.start("operator", |_| {}).await;

    for (name, is_request) in [
        ("link.argocd.argoproj.io/runbook", false),
        ("notifications.argoproj.io/subscribe", false),
        ("helm.toolkit.fluxcd.io/driftDetection", false),
        ("fleet.cattle.io/commit", false),
        ("backup.velero.io/note", false),
        ("reloader.stakater.com/match", false),
        ("example.com/owner", false),
        ("example.com/force-sync", false),
        ("force-sync", true),
        ("external-secrets.io/force-sync", true),
    ] {
        let before = world.secret("t");
        world.api.edit(ES, "ns", "es", |it| it["metadata"]["annotations"][name] = "1".into());
        world.pass(seconds(5)).await;
        assert_eq!(world.secret("t") != before, is_request, "{name}");
    }
}
