//! A deletion can be half of an update, so a generated password outlives its ExternalSecret.

use std::sync::Arc;

use http::Method;
use serde_json::{Value as Json, json};

use crate::collector;
use crate::target_world::{FAILED, SYNCED, apply, fixture, password, state, yearly};
use crate::world::{ES, SECRETS, World, seconds};
use coffer_sim::api::{Fault, Location};

const DAY: u64 = 24 * 3600;

/// Returns whether the operator has set the time at which it deletes this record of generated values.
pub(crate) fn has_end(world: &World, record: &str) -> bool {
    world.api.get(SECRETS, "ns", record).unwrap()["metadata"]["annotations"]["coffer.dev/delete-after"]
        .is_string()
}

fn annotated(mut object: Json, name: &str, value: &str) -> Json {
    object["metadata"]["annotations"][name] = value.into();
    object
}

/// Marks an ExternalSecret as an Argo CD hook, which is deleted and created again at every sync.
fn hook(object: Json) -> Json {
    annotated(object, "argocd.argoproj.io/hook", "PreSync")
}

fn ordinary() -> Json {
    password(json!({"name": "t"}))
}

/// How an ExternalSecret and its Secret are deleted.
#[derive(Debug, Clone, Copy)]
enum Deletion {
    Background,
    Foreground,
    /// The Secret is deleted by hand before the ExternalSecret.
    SecretFirst,
    /// The Secret is deleted by hand after the operator has handled the ExternalSecret.
    SecretLater,
    /// The ExternalSecret has lost its finalizer, so that the operator does not see the deletion.
    WithoutFinalizer,
}

/// Deletes `first`, creates `successor` under `name`, and returns whether that gets the same password. If not,
/// it asserts that a copy has the password.
async fn gets_password_back(first: &Json, deletion: Deletion, name: &str, successor: &Json) -> bool {
    let world = fixture();
    world.api.put("passwords", "ns", "other", json!({"spec": {"length": 24}}));
    world.api.put(ES, "ns", "es", first.clone());
    world.start("operator", |_| {}).await.end().await;
    let before = world.secret("t");

    world.api.remember(ES, "ns", "es");
    match deletion {
        Deletion::Foreground => collector::delete(&world, "es", "t", "foregroundDeletion"),
        Deletion::SecretFirst => world.api.delete_object(SECRETS, "ns", "t"),
        Deletion::WithoutFinalizer => {
            world.api.edit(ES, "ns", "es", |it| it["metadata"]["finalizers"] = json!([]))
        }
        Deletion::Background | Deletion::SecretLater => {}
    }
    world.api.delete_object(ES, "ns", "es");

    let operator = world.start("operator", |_| {}).await;
    if let Deletion::SecretLater = deletion {
        world.api.delete_object(SECRETS, "ns", "t");
    }
    world.pass_collecting(seconds(5)).await;
    assert!(world.secret("t").is_none() && has_end(&world, "t.generated"), "{deletion:?}");

    apply(&world, name, successor).await;
    operator.end().await;
    assert_eq!(state(&world, name), SYNCED);
    assert!(!has_end(&world, "t.generated"));
    let has_returned = world.secret("t") == before;
    assert!(world.secret("t.replaced") == before.filter(|_| !has_returned), "{deletion:?} {successor}");
    has_returned
}

#[tokio::test]
async fn a_hook_and_a_new_name_get_the_password_back() {
    let random = json!({"name": "t", "template": {"data": {"salt": "{{ randAlphaNum 20 }}"}}});
    for deletion in [Deletion::Background, Deletion::Foreground] {
        for (name, object) in [
            ("renamed", ordinary()),
            ("es", hook(ordinary())),
            ("es", hook(yearly(Json::Null))),
            ("es", hook(password(random.clone()))),
            ("es", annotated(ordinary(), "helm.sh/hook", "pre-upgrade")),
            ("es", annotated(ordinary(), "argocd.argoproj.io/sync-options", "Force=true,Replace=true")),
        ] {
            assert!(gets_password_back(&object, deletion, name, &object).await, "{deletion:?} {object}");
        }
        assert!(gets_password_back(&hook(ordinary()), deletion, "es", &ordinary()).await);
        assert!(gets_password_back(&ordinary(), deletion, "es", &hook(ordinary())).await);
    }
}

#[tokio::test]
async fn a_hook_that_is_deleted_before_it_is_first_ready_keeps_its_password() {
    let world = fixture();
    world.api.put(ES, "ns", "es", hook(ordinary()));

    // Once the Secret exists, no write to the ExternalSecret arrives before its deletion.
    let api = world.api.clone();
    let stall = move |method: &Method, location: &Location, _: &mut Json| {
        let is_late = method != Method::GET && location.plural == ES && api.get(SECRETS, "ns", "t").is_some();
        if is_late { Fault::Hang { applied: false } } else { Fault::None }
    };
    let client = world.api.intercepted_client("operator", Arc::new(stall));
    world.start("operator", |config| config.client = client).await.kill().await;
    let before = world.secret("t");
    assert!(before.is_some());

    world.api.delete_object(ES, "ns", "es");
    let _operator = world.start("operator", |_| {}).await;
    world.pass_collecting(seconds(5)).await;
    assert!(world.secret("t").is_none());

    apply(&world, "es", &hook(ordinary())).await;
    assert!(world.secret("t") == before);
}

#[tokio::test]
async fn any_other_recreation_gets_a_new_password_and_a_copy() {
    let orphan = password(json!({"name": "t", "creationPolicy": "Orphan"}));
    for (deletion, name, object) in [
        (Deletion::Background, "es", ordinary()),
        (Deletion::Foreground, "es", ordinary()),
        (Deletion::Foreground, "es", yearly(Json::Null)),
        (Deletion::WithoutFinalizer, "es", ordinary()),
        (Deletion::SecretFirst, "renamed", ordinary()),
        (Deletion::SecretFirst, "es", hook(ordinary())),
        (Deletion::SecretFirst, "es", hook(orphan.clone())),
        (Deletion::SecretLater, "renamed", orphan),
    ] {
        assert!(!gets_password_back(&object, deletion, name, &object).await, "{deletion:?} {object}");
    }

    let mut other = ordinary();
    other["spec"]["dataFrom"][0]["sourceRef"]["generatorRef"]["name"] = "other".into();
    assert!(!gets_password_back(&ordinary(), Deletion::Foreground, "renamed", &other).await);
}

#[tokio::test]
async fn a_hook_can_request_a_password_and_never_gets_a_replaced_one() {
    let world = fixture();
    let _operator = world.start("operator", |_| {}).await;
    let mut passwords = Vec::new();

    for request in ["1", "2", "2"] {
        apply(&world, "es", &annotated(hook(yearly(Json::Null)), "force-sync", request)).await;
        passwords.push(world.secret("t").unwrap());
        world.api.delete_object(ES, "ns", "es");
        world.pass_collecting(seconds(5)).await;
    }
    assert!(passwords[0] != passwords[1] && passwords[1] == passwords[2]);
}

#[tokio::test]
async fn the_record_goes_after_seven_days() {
    let world = fixture();
    world.api.put(ES, "ns", "es", ordinary());
    let operator = world.start("operator", |_| {}).await;

    world.api.delete_object(ES, "ns", "es");
    world.pass_collecting(seconds(0)).await;
    operator.end().await;

    world.clock.advance(seconds(7 * DAY - 60));
    let _operator = world.start("operator", |_| {}).await;
    assert!(world.secret("t.generated").is_some());
    world.pass(seconds(61)).await;
    assert_eq!(world.api.count(SECRETS, "ns"), 0);
}

#[tokio::test]
async fn a_password_that_has_moved_leaves_nothing_behind() {
    let world = fixture();
    let _operator = world.start("operator", |_| {}).await;
    apply(&world, "es", &ordinary()).await;
    apply(&world, "es", &password(json!({"name": "u"}))).await;
    assert!(world.secret("u").is_some() && world.secret("t.generated").is_none());
}

#[tokio::test]
async fn a_rename_reports_no_conflict_unless_the_collector_takes_over_a_minute() {
    let world = fixture();
    let _operator = world.start("operator", |_| {}).await;
    apply(&world, "old", &ordinary()).await;
    let before = world.secret("t");
    world.api.delete_object(ES, "ns", "old");
    world.settle().await;

    apply(&world, "new", &ordinary()).await;
    assert_eq!(state(&world, "new"), "- -");
    world.pass(seconds(150)).await;
    assert_eq!(state(&world, "new"), FAILED);
    world.pass_collecting(seconds(5)).await;
    assert!(state(&world, "new") == SYNCED && world.secret("t") == before);

    apply(&world, "rival", &ordinary()).await;
    assert_eq!(state(&world, "rival"), FAILED);
}

#[tokio::test]
async fn the_record_waits_for_a_successor_that_cannot_sync_yet() {
    let world = fixture();
    world.api.put(ES, "ns", "old", ordinary());
    let operator = world.start("operator", |_| {}).await;
    let before = world.secret("t");

    world.api.delete_object(ES, "ns", "old");
    world.pass_collecting(seconds(0)).await;
    apply(&world, "new", &password(json!({"name": "t", "deletionPolicy": "Misspelled"}))).await;
    operator.end().await;

    world.clock.advance(seconds(8 * DAY));
    let _operator = world.start("operator", |_| {}).await;
    apply(&world, "new", &ordinary()).await;
    assert!(world.secret("t") == before);
}
