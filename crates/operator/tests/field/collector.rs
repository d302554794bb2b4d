//! The garbage collector deletes no Secret that cannot be written again, unless the operator has let it go.

use serde_json::{Value as Json, json};

use crate::target_world::{
    FAILED, SYNCED, adopt, message, object, owners, password, reading, rotating, setting, state,
};
use crate::world::{ES, SECRETS, World, encode, external_secret, seconds, shown, with};

/// Deletes an ExternalSecret with this finalizer of the garbage collector, which acts before the operator does.
fn delete(world: &World, name: &str, target: &str, finalizer: &str) {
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

fn disown(world: &World, name: &str, target: &str) {
    world.api.edit(SECRETS, "ns", target, |secret| {
        secret["metadata"]["ownerReferences"].as_array_mut().unwrap().retain(|it| it["name"] != name);
    });
}

#[tokio::test]
async fn a_password_outlasts_a_rename_in_the_foreground_while_no_operator_runs() {
    for (creation, expected) in [("Owner", &["es", "ns"][..]), ("Orphan", &[])] {
        let world = setting();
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
async fn a_secret_that_was_taken_over_outlasts_a_foreground_deletion() {
    let world = setting();
    world.api.put(SECRETS, "ns", "theirs", json!({"data": {"k": encode("v")}}));
    world.api.put(ES, "ns", "es", reading(json!({"name": "theirs"})));
    let operator = world.start("operator", |_| {}).await;
    delete(&world, "es", "theirs", "foregroundDeletion");
    world.pass_collecting(seconds(5)).await;
    assert_eq!((shown(world.secret("theirs")).as_str(), owners(&world, "theirs")), ("k=v", vec![]));
    assert!(world.events("es").contains("was released"), "{}", world.events("es"));
    operator.end().await;
}

#[tokio::test]
async fn a_password_goes_with_its_external_secret_only_if_the_deletion_asked_for_that() {
    for (finalizer, is_compacted, stays) in
        [("foregroundDeletion", false, false), ("foregroundDeletion", true, true), ("orphan", false, true)]
    {
        let world = setting();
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
        assert_eq!(world.events("es").contains("--cascade=orphan"), is_compacted, "{case}");
        assert!(world.api.get(ES, "ns", "es").is_none(), "{case}");
        operator.end().await;
    }
}

#[tokio::test]
async fn only_a_controlled_secret_that_cannot_be_written_again_has_a_second_owner() {
    let world = setting();
    world.api.put(ES, "ns", "stored", reading(json!({})));
    world.api.put(ES, "ns", "rotating", rotating(json!({})));
    for name in ["edited", "detached"] {
        world.api.put(ES, "ns", name, password(json!({})));
    }
    world.api.put(SECRETS, "ns", "es", json!({"data": {"k": encode("v")}}));
    world.api.put(ES, "ns", "es", reading(json!({})));
    let operator = world.start("operator", |_| {}).await;
    let counts = || ["stored", "rotating", "edited", "detached", "es"].map(|name| owners(&world, name).len());
    assert_eq!(counts(), [1, 2, 2, 2, 2]);
    world.api.edit(ES, "ns", "edited", |es| es["spec"] = reading(json!({}))["spec"].take());
    disown(&world, "detached", "detached");
    adopt(&world).await;
    assert_eq!(counts(), [1, 2, 1, 0, 1]);
    operator.end().await;
}

#[tokio::test]
async fn a_role_without_namespaces_makes_the_default_service_account_the_second_owner() {
    let world = setting();
    world.api.forbid("namespaces");
    world.api.put("serviceaccounts", "ns", "default", json!({}));
    world.api.put(ES, "ns", "es", password(json!({})));
    let operator = world.start("operator", |config| config.namespace = "ns".to_owned()).await;
    assert_eq!(owners(&world, "es"), ["es", "default"]);
    world.api.delete_object(ES, "ns", "es");
    world.pass_collecting(seconds(5)).await;
    assert!(world.secret("es").is_none());
    operator.end().await;
}

#[tokio::test]
async fn a_restored_external_secret_waits_for_the_secret_with_its_password() {
    let (once, yearly) = (password(json!({})), crate::world::generated("Password", "p", "8760h"));
    for (es, manager, waits, restores) in [
        (&once, "kubectl-create", true, true),
        (&yearly, "kubectl-create", true, true),
        (&once, "external-secrets", true, false),
        (&once, "external-secrets", false, false),
    ] {
        let (lost, world) = (setting(), setting());
        lost.api.put(ES, "ns", "es", es.clone());
        lost.start("operator", |_| {}).await.end().await;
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
        let plan = coffer_operator::plan::run(world.config("plan"), world.options.clone()).await.unwrap();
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
    let world = setting();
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
    let (lost, world) = (setting(), setting());
    lost.api.put(ES, "ns", "es", password(json!({})));
    lost.start("operator", |_| {}).await.end().await;
    let (mut copy, mut secret) = (object(&lost, "es"), lost.api.get(SECRETS, "ns", "es").unwrap());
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
async fn the_successor_with_the_same_sources_gets_the_secret() {
    let target = json!({"name": "t"});
    for old in [rotating(target.clone()), reading(target.clone())] {
        let world = setting();
        world.api.put(ES, "ns", "old", old.clone());
        let operator = world.start("operator", |_| {}).await;
        let before = world.secret("t");
        world.remote.set("other", "theirs");
        world.api.put(
            ES,
            "ns",
            "a-copy",
            with(external_secret("s", "1h", &["k=other"]), "target", target.clone()),
        );
        world.api.put(ES, "ns", "es", old);
        world.pass(seconds(5)).await;
        world.api.edit(ES, "ns", "a-copy", |es| es["status"] = json!({}));
        world.api.delete_object(ES, "ns", "old");
        world.pass_collecting(seconds(60)).await;
        assert!(world.secret("t") == before);
        assert_eq!([state(&world, "es"), state(&world, "a-copy")], [SYNCED, FAILED]);
        operator.end().await;
    }
}

#[tokio::test]
async fn a_secret_that_was_adopted_does_not_go_with_the_successor_that_never_wrote_it() {
    let world = setting();
    world.api.put(ES, "ns", "old", reading(json!({"name": "t"})));
    let operator = world.start("operator", |_| {}).await;
    world.api.put(
        ES,
        "ns",
        "broken",
        with(external_secret("s", "1h", &["k=typo"]), "target", json!({"name": "t"})),
    );
    world.api.delete_object(ES, "ns", "old");
    world.pass_collecting(seconds(5)).await;
    world.api.put(ES, "ns", "es", reading(json!({"name": "t", "creationPolicy": "Orphan"})));
    world.settle().await;
    assert!(message(&world, "es").contains("handed over to ExternalSecret broken"));
    adopt(&world).await;
    world.api.delete_object(ES, "ns", "broken");
    world.pass_collecting(seconds(5)).await;
    assert_eq!(shown(world.secret("t")), "k=v");
    operator.end().await;
}
