//! After detaching, the CRDs can be deleted without the loss of a value, and only what the plan names is left.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use coffer_model::annotations::HASH_ANNOTATION;
use coffer_model::annotations::rotation::KEEP_FOR;
use coffer_operator::detach::{self, Error, Outcome, Plan};
use coffer_operator::hand_back;
use coffer_runtime::api::{Api, ApiError};
use coffer_types::time::{Clock as _, rfc3339};
use http::Method;
use serde_json::{Value as Json, json};

use crate::generators::{STATES, Tokens};
use crate::processes::{Usage, start_pod};
use crate::push_world::{PUSHES, Pushing, push_secret, source_key};
use crate::rotation::account::RECORD;
use crate::rotation::outside::{VALUE, value};
use crate::rotation::site::{COMPANION, NAME, Site, leased, rotated};
use crate::target_world::{
    config_map, fixture, hand_made, owners, password, reading, rotating, state, strip_records,
};
use crate::world::{CLUSTER_STORES, ES, SECRETS, STORES, World, contents, encode, generated, seconds, with};
use coffer_sim::api::{Fault, Location};

/// The resources that the deletion of the CRDs takes along.
const CUSTOM: [&str; 8] =
    [ES, PUSHES, STORES, CLUSTER_STORES, STATES, "clusterexternalsecrets", "clusterpushsecrets", "rotations"];
const BUILT_IN: [&str; 3] = [SECRETS, "configmaps", "namespaces"];
const FOREIGN: &str = "example.com/hold";
const LONG: (u64, u64) = (36_000, 360_000);

async fn try_plan(world: &World, namespace: &str) -> Result<Plan, ApiError> {
    detach::plan(Api::new(world.api.client("detach")), Arc::new(world.clock.clone()), namespace.to_owned())
        .await
}

async fn plan(world: &World) -> Plan {
    try_plan(world, "").await.unwrap()
}

async fn apply(world: &World, plan: Plan, force: bool) -> Result<(), Error> {
    plan.apply(Api::new(world.api.client("detach")), force).await
}

/// The objects of the entries with this `outcome`.
fn named(plan: &Plan, outcome: Outcome) -> Vec<&str> {
    plan.items.iter().filter(|it| it.result == outcome).map(|it| it.object.as_str()).collect()
}

/// The entries with this `outcome`, as `OBJECT: DETAIL`.
fn described(plan: &Plan, outcome: Outcome) -> Vec<String> {
    let entries = plan.items.iter().filter(|it| it.result == outcome);
    entries.map(|it| format!("{}: {}", it.object, it.detail)).collect()
}

fn objects(world: &World, plurals: &[&str]) -> BTreeMap<Location, Json> {
    let located = |plural: &str, object: Json| {
        let text = |field: &str| object["metadata"][field].as_str().unwrap_or_default();
        (Location::new(plural, text("namespace"), text("name")), object.clone())
    };
    plurals
        .iter()
        .flat_map(|&plural| world.api.all(plural).into_iter().map(move |it| located(plural, it)))
        .collect()
}

/// Deletes the CRDs with their objects, and returns the built-in objects that the garbage collector leaves.
fn delete_crds(world: &World) -> BTreeMap<Location, Json> {
    for Location { plural, namespace, name } in objects(world, &CUSTOM).into_keys() {
        world.api.delete_object(&plural, &namespace, &name);
    }
    while world.api.collect_garbage() {}
    assert_eq!(Vec::from_iter(objects(world, &CUSTOM).into_keys()), [], "a finalizer is left");

    let mut left = objects(world, &BUILT_IN);
    for object in left.values_mut() {
        object["metadata"]["resourceVersion"].take();
        assert!(object["metadata"]["deletionTimestamp"].is_null(), "{}", object["metadata"]["name"]);
    }
    left
}

/// Detaches and deletes the CRDs. Asserts that of Coffer's own Secrets exactly those are left that the plan names, and
/// returns their names.
async fn leave(world: &World, force: bool) -> Vec<String> {
    let plan = plan(world).await;
    let kept = Vec::from_iter(named(&plan, Outcome::Keep).iter().map(|it| it.replace("Secret/", "")));
    apply(world, plan, force).await.unwrap();

    let left = delete_crds(world).into_iter().filter(|(location, object)| {
        object["metadata"]["labels"]["coffer.dev/internal"].is_string()
            || location.name.ends_with(".previous")
    });
    assert_eq!(Vec::from_iter(left.map(|(location, _)| location.name)), kept);
    kept
}

/// A site whose two workloads use a token that rotates, and does not expire.
async fn rotating_site() -> Site {
    let mut site = Site::new(rotated(leased("24h")), LONG, 0, None);
    site.world.options.generic_targets = true;
    site.outside().issues_tokens = true;
    site.start().await;
    site.deploy(2);
    site.world.pass(seconds(60)).await;
    site
}

async fn stop(site: &mut Site) {
    site.operator.take().unwrap().end().await;
}

/// A cluster whose stopped operator has left each kind of target, record and finalizer.
async fn busy_site() -> Site {
    let mut site = rotating_site().await;
    site.rotate();
    let world = &site.world;
    world.store("s", json!({}));
    world.remote.set("k", "from the store");

    hand_made(world, "adopted", &["k"]);
    let hashed = json!({"template": {"data": {"digest": "{{ .password | sha256sum }}"}}});
    let in_url = json!({"template": {"data": {"url": "https://app:{{ .password }}@db"}}});
    for (name, object) in [
        ("adopted", reading(json!({}))),
        ("hashed", password(hashed)),
        ("in-url", password(in_url)),
        ("map", password(json!({"manifest": config_map()}))),
    ] {
        world.api.put(ES, "ns", name, object);
    }
    let parent = json!({"spec": {"namespaces": ["ns"], "externalSecretSpec": reading(json!({}))["spec"]}});
    world.api.put("clusterexternalsecrets", "", "shared", parent);
    world.pass(seconds(100)).await;
    stop(&mut site).await;

    let held = |finalizer: &str| json!({"metadata": {"finalizers": [finalizer]}});
    let api = &site.world.api;
    api.put(PUSHES, "ns", "push", held("pushsecret.externalsecrets.io/finalizer"));
    api.put(CLUSTER_STORES, "", "all", held("secretstore.externalsecrets.io/finalizer"));
    api.put("clusterpushsecrets", "", "all", held("externalsecrets.external-secrets.io/coffer-succession"));
    api.edit("namespaces", "", "ns", |it| {
        it["metadata"]["finalizers"] = json!(["externalsecrets.external-secrets.io/ces-shared", FOREIGN])
    });
    for (name, purpose) in [("coffer-restart", "restart-record"), ("coffer-signing-key", "signing-key")] {
        let metadata = json!({"labels": {"coffer.dev/internal": purpose}});
        api.put(SECRETS, "ns", name, json!({"metadata": metadata, "data": {"key": encode("only Coffer's")}}));
    }
    site
}

#[tokio::test]
async fn the_targets_and_the_only_copies_of_values_outlast_the_crds() {
    let site = busy_site().await;
    let world = &site.world;
    let targets = || {
        let secrets = ["adopted", NAME, "hashed", "in-url", "shared"].map(|name| world.secret(name).unwrap());
        (secrets, world.api.get("configmaps", "ns", "map").unwrap()["data"].take())
    };
    let before = targets();

    world.api.take_requests();
    let plan = plan(world).await;
    assert!(!world.api.take_requests().iter().any(|it| it.writes()));
    assert_eq!(
        named(&plan, Outcome::Free),
        ["ConfigMap/map", "Secret/adopted", "Secret/db", "Secret/hashed", "Secret/in-url", "Secret/shared"]
    );
    assert_eq!(described(&plan, Outcome::StaysValid), ["Secret/db: its credential from Token/t"]);
    let report = json!(plan).to_string();
    assert!([VALUE, "by hand", "from the store"].iter().all(|it| !report.contains(it)), "{report}");

    assert_eq!(leave(world, false).await, ["adopted.replaced", "hashed.generated"]);
    assert!(targets() == before);
    assert_eq!(contents(world.secret("adopted.replaced")), "k=by hand");
    assert_eq!(site.live(), [2]);
    assert_eq!(world.api.get("namespaces", "", "ns").unwrap()["metadata"]["finalizers"], json!([FOREIGN]));
}

#[tokio::test]
async fn a_kill_at_any_write_loses_nothing_and_a_second_run_finishes() {
    let site = busy_site().await;
    let world = &site.world;
    // A deletion that has been waiting for the operator ends with its finalizer, and the collector then acts at once.
    world.api.delete_object(ES, "ns", "hashed");
    let start = Vec::from_iter(objects(world, &[&CUSTOM[..], &BUILT_IN].concat()));
    apply(world, plan(world).await, false).await.unwrap();
    let expected = delete_crds(world);

    let mut kills = 0;
    for (survived, applied) in (0..).flat_map(|writes| [(writes, false), (writes, true)]) {
        world.api.restore(start.clone());
        let writes = AtomicUsize::new(0);
        let kill = move |method: &Method, _: &Location, _: &mut Json| {
            let is_last = method != Method::GET && writes.fetch_add(1, Ordering::Relaxed) == survived;
            if is_last { Fault::Hang { applied } } else { Fault::None }
        };
        let client = world.api.intercepted_client("detach", Arc::new(kill));
        let run = tokio::spawn(plan(world).await.apply(Api::new(client), false));
        world.settle().await;
        if run.is_finished() {
            run.await.unwrap().unwrap();
            break;
        }
        run.abort();
        kills += 1;

        while world.api.collect_garbage() {}
        apply(world, plan(world).await, false).await.unwrap();
        assert!(delete_crds(world) == expected, "killed after {survived} writes, applied: {applied}");
    }
    assert!(50 <= kills, "{kills}");
}

#[tokio::test]
async fn an_unfinished_rotation_holds_everything_unless_it_is_forced() {
    let mut site = rotating_site().await;
    site.outside().workloads[1].is_pinned = true;
    site.rotate();
    site.world.pass(seconds(100)).await;
    stop(&mut site).await;
    let world = &site.world;

    let plan = plan(world).await;
    assert_eq!(named(&plan, Outcome::Unfinished), ["ExternalSecret/db"]);
    let valid = described(&plan, Outcome::StaysValid);
    assert!(
        valid.len() == 2 && valid[0].contains("undelivered credential from Token/t (GeneratorState/gen-"),
        "{valid:?}"
    );
    world.api.take_requests();
    assert!(matches!(apply(world, plan, false).await, Err(Error::Unfinished)));
    assert!(world.api.take_requests().is_empty());

    // The saved Secret of the replaced token has that value too, and one copy is enough.
    assert_eq!(leave(world, true).await, [COMPANION]);
    assert_eq!(world.secret(COMPANION).unwrap()["token"], value(1));
    assert_eq!(site.live(), [1, 2]);
}

#[tokio::test]
async fn a_credential_that_is_kept_for_a_time_holds_nothing_and_is_named() {
    let mut site = rotating_site().await;
    site.annotate(KEEP_FOR, "168h".into());
    site.rotate();
    site.world.pass(seconds(100)).await;
    stop(&mut site).await;

    assert_eq!(named(&plan(&site.world).await, Outcome::StaysValid), ["Secret/db"; 2]);
    assert_eq!(leave(&site.world, false).await, [COMPANION]);
}

#[tokio::test]
async fn the_password_of_an_interrupted_change_is_kept() {
    let mut site = Site::with_account(0);
    site.outside().calls_after_change = Some(0);
    site.start().await;
    site.world.pass(seconds(10)).await;
    site.operator.take().unwrap().kill().await;
    assert_ne!(site.services.delivered(), Some(site.password()));

    let unfinished = described(&plan(&site.world).await, Outcome::Unfinished);
    assert!(
        unfinished.contains(&"ExternalSecret/db: its password is being changed on the server".to_owned())
    );
    assert!(leave(&site.world, true).await.contains(&RECORD.to_owned()));
    assert!(site.has_recorded_password());
}

#[tokio::test]
async fn a_lease_is_named_with_the_end_of_its_last_renewal() {
    let mut site = Site::new(rotated(leased("24h")), (600, 360_000), 0, None);
    site.start().await;
    site.world.pass(seconds(1000)).await;
    stop(&mut site).await;

    let end = site.outside().leases[0].ends - site.world.clock.monotonic();
    let end = rfc3339(site.world.clock.now() + end);
    let plan = plan(&site.world).await;
    assert_eq!(
        described(&plan, Outcome::Expires),
        [format!("Secret/db: its credential from Token/t, at {end}")]
    );
    assert_eq!(plan.count(Outcome::StaysValid), 0);
}

#[tokio::test]
async fn pushed_values_stay_and_a_pushed_credential_is_named() {
    let mut test = Pushing::new();
    let tokens = Tokens::install(&mut test.world);
    let (stop, operator) = test.start().await;
    let selector = json!({"generatorRef": {"kind": "Token", "name": "t"}});
    test.apply("token", with(push_secret(&[source_key("token").to("token")]), "selector", selector)).await;
    test.apply("deleted", push_secret(&[source_key("a").to("k")])).await;
    stop.cancel();
    operator.await.unwrap();
    test.world.api.delete_object(PUSHES, "ns", "deleted");
    let pushed = test.backends.contents();

    let expected = [
        "PushSecret/deleted: it is being deleted, but what it has pushed stays in its stores",
        "PushSecret/token: the credential from Token/t in its stores",
    ];
    assert_eq!(described(&plan(&test.world).await, Outcome::StaysValid), expected);
    assert_eq!(leave(&test.world, false).await, [""; 0]);
    assert_eq!((test.backends.contents(), tokens.live()), (pushed, vec![1]));
}

#[tokio::test]
async fn a_record_stays_whenever_its_deletion_is_not_known_to_be_harmless() {
    const OWN: &str = "es.generated";
    type Arrange = fn(&World);
    let cases: [(Arrange, &[&str]); 7] = [
        (|_| {}, &[]),
        (|world| world.api.delete_object(SECRETS, "ns", "es"), &[OWN]),
        (
            |world| {
                world.api.edit(SECRETS, "ns", "es", |it| it["data"]["password"] = encode("edited").into())
            },
            &[OWN],
        ),
        (|world| world.api.edit(SECRETS, "ns", OWN, |it| it["data"]["v1.json"] = encode("{").into()), &[OWN]),
        (|world| start_pod(world, ("ns", "reader"), OWN, Usage::File), &[OWN]),
        (
            |world| world.api.put(SECRETS, "ns", "backup", world.api.get(SECRETS, "ns", OWN).unwrap()),
            &["backup"],
        ),
        // A short value can be part of the password by chance.
        (
            |world| {
                let short = encode(&world.secret("es").unwrap()["password"][..2]);
                let metadata = json!({"labels": {"coffer.dev/internal": "replaced"},
                    "annotations": {"coffer.dev/delete-after": "2030-01-01T00:00:00Z"}});
                world.api.put(
                    SECRETS,
                    "ns",
                    "es.replaced",
                    json!({"metadata": metadata, "data": {"pin": short}}),
                );
            },
            &["es.replaced"],
        ),
    ];
    for (index, (arrange, kept)) in cases.into_iter().enumerate() {
        let world = fixture();
        world.api.put(ES, "ns", "es", password(json!({})));
        world.start("operator", |_| {}).await.end().await;
        arrange(&world);
        assert_eq!(leave(&world, false).await, kept, "case {index}");
    }
}

#[tokio::test]
async fn the_only_copy_of_an_administrators_login_stays() {
    for is_deleted in [false, true] {
        let mut world = World::new();
        Tokens::install(&mut world);
        world.api.put(ES, "ns", "es", generated("Token", "t", "1h"));
        world.start("operator", |_| {}).await.end().await;

        let state = world.api.all(STATES)[0]["metadata"]["name"].take();
        let login = json!({"metadata": {}, "data": {"password": encode("administrator")}});
        let saved = json!({"values": {}, "isRendered": false, "login": {"secrets": {"admin": login}, "configMaps": {}}});
        let name = format!("{}.credential", state.as_str().unwrap());
        let metadata = json!({"labels": {"coffer.dev/internal": "credential"}, "finalizers": ["coffer.dev/saved-credential"]});
        let data = json!({"v1.json": encode(&saved.to_string())});
        world.api.put(SECRETS, "ns", &name, json!({"metadata": metadata, "data": data}));
        if !is_deleted {
            world.api.put(SECRETS, "ns", "admin", login);
        }

        assert_eq!(leave(&world, false).await, Vec::from_iter(is_deleted.then_some(name.clone())));
        world.api.delete_object(SECRETS, "ns", &name);
        assert!(world.secret(&name).is_none(), "a finalizer is left");
    }
}

#[tokio::test]
async fn an_edit_after_the_plan_stops_it_before_any_deletion() {
    let world = fixture();
    world.api.put(ES, "ns", "es", password(json!({})));
    world.start("operator", |_| {}).await.end().await;

    let outdated = plan(&world).await;
    world.api.edit(SECRETS, "ns", "es", |it| it["data"]["password"] = encode("edited").into());
    let error = apply(&world, outdated, false).await.unwrap_err().to_string();
    assert!(error.starts_with("cannot free Secret ns/es: "), "{error}");
    assert_eq!(leave(&world, false).await, ["es.generated"]);
}

#[tokio::test]
async fn a_finalizer_that_is_added_meanwhile_stays() {
    let world = fixture();
    world.api.put(ES, "ns", "es", reading(json!({})));
    world.start("operator", |_| {}).await.end().await;

    let (server, has_edited) = (world.api.clone(), AtomicBool::new(false));
    let race = move |method: &Method, location: &Location, _: &mut Json| {
        if method == Method::PATCH && location.plural == ES && !has_edited.swap(true, Ordering::Relaxed) {
            server.edit(ES, "ns", "es", |it| {
                it["metadata"]["finalizers"].as_array_mut().unwrap().push(FOREIGN.into())
            });
        }
        Fault::None
    };
    let client = world.api.intercepted_client("detach", Arc::new(race));
    plan(&world).await.apply(Api::new(client), false).await.unwrap();
    assert_eq!(world.api.get(ES, "ns", "es").unwrap()["metadata"]["finalizers"], json!([FOREIGN]));
}

#[tokio::test]
async fn a_freed_target_keeps_its_other_owners_and_loses_the_marks_for_which_it_would_be_pruned() {
    const TRACKING_ID: &str = "argocd.argoproj.io/tracking-id";
    let world = fixture();
    world.api.put(ES, "ns", "es", reading(json!({})));
    world.start("operator", |_| {}).await.end().await;
    world.api.edit(SECRETS, "ns", "es", |it| {
        it["metadata"]["annotations"][TRACKING_ID] = "shop:external-secrets.io/ExternalSecret:ns/es".into();
        let other = json!({"apiVersion": "example.com/v1", "kind": "Database", "name": "other", "uid": "1"});
        it["metadata"]["ownerReferences"].as_array_mut().unwrap().push(other);
    });

    apply(&world, plan(&world).await, false).await.unwrap();
    assert_eq!(owners(&world, "es"), ["other"]);
    assert_eq!(
        world.api.get(SECRETS, "ns", "es").unwrap()["metadata"]["annotations"][TRACKING_ID],
        Json::Null
    );
}

#[tokio::test]
async fn an_operator_that_starts_again_takes_the_targets_back_with_their_values() {
    let mut site = busy_site().await;
    let targets =
        |site: &Site| ["adopted", NAME, "hashed", "in-url", "shared"].map(|name| site.world.secret(name));
    let before = targets(&site);
    apply(&site.world, plan(&site.world).await, false).await.unwrap();

    site.start().await;
    site.world.pass_collecting(seconds(300)).await;
    assert!(targets(&site) == before);
    assert_eq!((site.live(), site.condition()), (vec![2], "Ready Rotated".to_owned()));
    assert_eq!(site.outside().violations, [""; 0]);
}

#[tokio::test]
async fn a_target_of_any_policy_is_no_longer_marked_as_synced_and_a_later_operator_keeps_its_password() {
    for creation in ["Owner", "Orphan", "Merge"] {
        let target = json!({"creationPolicy": creation});
        let cases =
            [(password(target.clone()), false), (password(target.clone()), true), (rotating(target), false)];
        for (index, (object, is_from_eso)) in cases.into_iter().enumerate() {
            let world = fixture();
            if creation == "Merge" {
                hand_made(&world, "es", &["host"]);
            }
            world.api.put(ES, "ns", "es", object);
            world.start("operator", |_| {}).await.end().await;
            if is_from_eso {
                strip_records(&world, "es");
            }
            let before = world.secret("es").unwrap();

            apply(&world, plan(&world).await, false).await.unwrap();
            let hash = world.api.get(SECRETS, "ns", "es").unwrap()["metadata"]["annotations"]
                [HASH_ANNOTATION]
                .take();
            assert_eq!(
                (hash, plan(&world).await.count(Outcome::Free)),
                (Json::Null, 0),
                "{creation} {index}"
            );

            let operator = world.start("operator", |_| {}).await;
            world.pass(seconds(60)).await;
            assert!(world.secret("es") == Some(before), "{creation} {index}: {}", state(&world, "es"));
            operator.end().await;
        }
    }
}

#[tokio::test]
async fn one_namespace_leaves_the_cluster_and_the_signing_key_alone() {
    let site = busy_site().await;
    let world = &site.world;
    let shared =
        || objects(world, &["namespaces", CLUSTER_STORES, "clusterexternalsecrets", "clusterpushsecrets"]);
    let before = shared();

    assert!(try_plan(world, "other").await.unwrap().items.is_empty());
    apply(world, try_plan(world, "ns").await.unwrap(), false).await.unwrap();
    assert!(shared() == before && world.secret("coffer-signing-key").is_some());
    assert!(owners(world, NAME).is_empty());
}

#[tokio::test]
async fn a_kind_that_cannot_be_listed_fails_the_plan_and_one_without_a_crd_does_not() {
    for plural in [SECRETS, ES, STATES, PUSHES, "pods", "namespaces"] {
        let world = fixture();
        world.api.put(ES, "ns", "es", password(json!({})));
        world.start("operator", |_| {}).await.end().await;
        world.api.install("clusterpushsecrets", false);
        assert_eq!(named(&plan(&world).await, Outcome::Free), ["Secret/es"]);

        world.api.forbid(plural);
        let error = try_plan(&world, "").await.map(drop).unwrap_err();
        assert!(error.message.starts_with(&format!("cannot list {plural}: ")), "{error}");
    }
}

#[tokio::test]
async fn the_hand_back_removes_only_the_finalizers_that_an_old_eso_does_not_know() {
    let site = busy_site().await;
    let world = &site.world;
    let finalized = || {
        let all = objects(world, &CUSTOM).into_iter();
        let mut plurals = Vec::from_iter(
            all.filter(|it| it.1["metadata"]["finalizers"][0].is_string()).map(|it| it.0.plural),
        );
        plurals.dedup();
        plurals
    };
    let remove = |dry_run| {
        hand_back::remove_finalizers(Api::new(world.api.client("hand-back")), String::new(), dry_run)
    };

    let before = finalized();
    let rehearsed = remove(true).await.unwrap();
    assert_eq!(finalized(), before);
    assert_eq!(remove(false).await.unwrap().len(), rehearsed.len());
    assert_eq!(finalized(), [STATES, PUSHES]);
    assert_eq!(owners(world, NAME), [NAME]);
}
