//! Generated values survive a race with the garbage collector, and a restore of their objects.

use serde_json::{Value as Json, json};

use crate::target_world::{
    FAILED, SYNCED, adopt, fixture, message, object, owners, password, reading, state,
};
use crate::world::{ES, SECRETS, World, contents, external_secret, rehearse, remote_key, seconds, with};

/// Deletes the ExternalSecret `name` with one of the garbage collector's finalizers, `orphan` or
/// `foregroundDeletion`. The collector handles the Secret `target` before the operator can act.
pub(crate) fn delete(world: &World, name: &str, target: &str, finalizer: &str) {
    let edit = |change: &dyn Fn(&mut Vec<Json>)| {
        world.api.edit(ES, "ns", name, |es| change(es["metadata"]["finalizers"].as_array_mut().unwrap()));
    };
    edit(&|finalizers| finalizers.push(finalizer.into()));
    world.api.delete_object(ES, "ns", name);

    if finalizer != "orphan" && owners(world, target) == [name] {
        world.api.delete_object(SECRETS, "ns", target);
    } else {
        disown(world, name, target);
    }
    edit(&|finalizers| finalizers.retain(|it| it != finalizer));
}

/// Removes the owner `name` from the Secret `target`.
fn disown(world: &World, name: &str, target: &str) {
    world.api.edit(SECRETS, "ns", target, |secret| {
        secret["metadata"]["ownerReferences"].as_array_mut().unwrap().retain(|it| it["name"] != name);
    });
}

#[tokio::test]
async fn a_password_outlasts_a_rename_in_the_foreground_while_no_operator_runs() {
    for (creation, expected) in [("Owner", &["es"][..]), ("Orphan", &[])] {
        let world = fixture();
        world.api.put(ES, "ns", "old", password(json!({"name": "t"})));
        world.start("operator", |_| {}).await.end().await;
        let before = world.secret("t");

        world.api.put(ES, "ns", "es", password(json!({"name": "t", "creationPolicy": creation})));
        delete(&world, "old", "t", "foregroundDeletion");
        let operator = world.start("operator", |_| {}).await;
        world.pass_collecting(seconds(5)).await;

        assert!(world.secret("t") == before, "{creation}");
        assert_eq!((state(&world, "es").as_str(), owners(&world, "t")), (SYNCED, strings(expected)));
        assert!(!world.api.get(SECRETS, "ns", "t").unwrap().to_string().contains("coffer.dev/taken-over"));

        world.api.delete_object(ES, "ns", "es");
        world.pass_collecting(seconds(5)).await;
        assert_eq!(world.secret("t").is_some(), creation == "Orphan");
        operator.end().await;
    }
}

fn strings(texts: &[&str]) -> Vec<String> {
    texts.iter().map(ToString::to_string).collect()
}

#[tokio::test]
async fn a_password_goes_with_its_external_secret_only_if_the_deletion_asked_for_that() {
    for (finalizer, is_compacted, stays) in
        [("foregroundDeletion", false, false), ("orphan", true, true), ("orphan", false, true)]
    {
        let world = fixture();
        world.api.put(ES, "ns", "es", password(json!({})));
        world.start("operator", |_| {}).await.end().await;

        delete(&world, "es", "es", finalizer);
        world.pass(seconds(1)).await;
        if is_compacted {
            world.api.compact();
        }

        let operator = world.start("operator", |_| {}).await;
        world.pass_collecting(seconds(5)).await;

        let case = format!("{finalizer} {is_compacted}");
        assert_eq!((world.secret("es").is_some(), owners(&world, "es")), (stays, vec![]), "{case}");
        assert_eq!(crate::recreation::has_end(&world, "es.generated"), !stays, "{case}");
        assert!(world.api.get(ES, "ns", "es").is_none(), "{case}");
        operator.end().await;
    }
}

#[tokio::test]
async fn a_restored_external_secret_waits_for_the_secret_with_its_password() {
    let once = password(json!({}));
    let yearly = crate::world::generated("Password", "p", "8760h");
    for (es, manager, waits, restores) in [
        (&once, "kubectl-create", true, true),
        (&yearly, "kubectl-create", true, true),
        (&once, "external-secrets", true, false),
        (&once, "external-secrets", false, false),
    ] {
        let lost = fixture();
        let world = fixture();
        lost.api.put(ES, "ns", "es", es.clone());
        lost.start("operator", |_| {}).await.end().await;

        // The restored copy has a finalizer, and the `managedFields` that show who has added that.
        let mut copy = es.clone();
        let finalizers = object(&lost, "es")["metadata"]["finalizers"].clone();
        let fields = json!({"f:metadata": {"f:finalizers": {format!("v:{}", finalizers[0]): {}}}});
        let time = object(&lost, "es")["metadata"]["creationTimestamp"].clone();
        let entry = json!({"manager": manager, "time": time, "fieldsV1": fields});
        copy["metadata"] = json!({"finalizers": finalizers, "managedFields": [entry]});
        if waits {
            world.pass(seconds(60)).await;
        }
        if manager == "external-secrets" && waits {
            copy["status"] = object(&lost, "es")["status"].clone();
        }
        world.api.put(ES, "ns", "es", copy);

        world.start("operator", |_| {}).await.end().await;
        let operator = world.start("operator", |_| {}).await;
        assert_eq!(world.secret("es").is_none(), waits, "{manager}");
        assert_eq!(state(&world, "es"), if waits { FAILED } else { SYNCED }, "{manager}");
        assert_eq!(message(&world, "es").contains("Restore it"), waits, "{manager}");
        let plan = rehearse(world.config("plan")).await.unwrap();
        assert_eq!(plan.items[0].detail.contains("Restore it"), waits, "{manager}");

        if restores {
            let mut backup = lost.api.get(SECRETS, "ns", "es").unwrap();
            backup["metadata"]["ownerReferences"] = Json::Null;
            world.api.put(SECRETS, "ns", "es", backup);
            world.settle().await;
        } else {
            adopt(&world).await;
        }

        assert_eq!(state(&world, "es"), SYNCED, "{manager}");
        assert_eq!(world.secret("es") == lost.secret("es"), restores, "{manager}");

        world.api.delete_object(SECRETS, "ns", "es");
        world.settle().await;
        assert!(world.secret("es").is_some(), "a later deletion asks for a new password");
        operator.end().await;
    }
}

#[tokio::test]
async fn a_password_with_another_living_owner_outlasts_its_external_secret() {
    let world = fixture();
    world.api.put(ES, "ns", "es", password(json!({})));
    let operator = world.start("operator", |_| {}).await;

    let uid = world.api.get("passwords", "ns", "p").unwrap()["metadata"]["uid"].take();
    let owner = json!({"apiVersion": "example.com/v1", "kind": "Database", "name": "db", "uid": uid});
    world.api.edit(SECRETS, "ns", "es", |secret| {
        secret["metadata"]["ownerReferences"].as_array_mut().unwrap().push(owner);
    });

    world.api.delete_object(ES, "ns", "es");
    world.pass_collecting(seconds(5)).await;
    assert!(world.secret("es").is_some());
    operator.end().await;
}

#[tokio::test]
async fn a_password_that_was_restored_in_order_can_be_replaced_by_deleting_it() {
    let lost = fixture();
    let world = fixture();
    lost.api.put(ES, "ns", "es", password(json!({})));
    lost.start("operator", |_| {}).await.end().await;

    let mut copy = object(&lost, "es");
    let mut secret = lost.api.get(SECRETS, "ns", "es").unwrap();
    let fields =
        json!({"f:metadata": {"f:finalizers": {format!("v:{}", copy["metadata"]["finalizers"][0]): {}}}});
    copy["metadata"]["managedFields"] = json!([{"manager": "kubectl", "fieldsV1": fields}]);
    secret["metadata"]["ownerReferences"] = Json::Null;
    world.pass(seconds(60)).await;

    world.api.put(SECRETS, "ns", "es", secret);
    world.api.put(ES, "ns", "es", copy);
    world.start("operator", |_| {}).await.end().await;
    assert!(world.secret("es") == lost.secret("es"));

    world.api.delete_object(SECRETS, "ns", "es");
    world.start("operator", |_| {}).await.end().await;
    assert!(world.secret("es").is_some_and(|new| Some(new) != lost.secret("es")));
}

#[tokio::test]
async fn a_secret_that_was_adopted_does_not_go_with_the_successor_that_never_wrote_it() {
    let world = fixture();
    world.api.put(ES, "ns", "old", reading(json!({"name": "t"})));
    let operator = world.start("operator", |_| {}).await;

    world.api.put(
        ES,
        "ns",
        "broken",
        with(external_secret("s", "1h", &[remote_key("typo").as_key("k")]), "target", json!({"name": "t"})),
    );
    world.api.delete_object(ES, "ns", "old");
    world.pass_collecting(seconds(5)).await;
    world.api.put(ES, "ns", "es", reading(json!({"name": "t", "creationPolicy": "Orphan"})));
    world.settle().await;

    world.api.delete_object(ES, "ns", "broken");
    world.pass_collecting(seconds(5)).await;
    assert_eq!(contents(world.secret("t")), "k=v");
    operator.end().await;
}
