//! What happens when several writers change one Secret.

use std::time::Duration;

use serde_json::json;

use crate::target_world::{fixture, message, password, reading};
use crate::world::{ES, SECRETS, World, contents, encode, external_secret, remote_key, seconds, with};

/// Returns `METHOD RESOURCE NAME` for each write since the last call, except for events.
fn writes(world: &World) -> Vec<String> {
    let requests = world.api.take_requests().into_iter().filter(|request| request.writes());
    requests
        .map(|request| format!("{} {} {}", request.method, request.location.plural, request.location.name))
        .collect()
}

#[tokio::test]
async fn keys_of_others_cause_no_fetch_and_no_write() {
    for policy in ["Merge", "Owner", "CreateOrMerge", "Orphan"] {
        let world = World::new();
        world.remote.set("k", "v");
        world.store("s", json!({}));
        if policy == "Merge" {
            world.api.put(SECRETS, "ns", "es", json!({"type": "Opaque", "data": {"theirs": encode("0")}}));
        }
        let mut object = external_secret("s", "1h", &[remote_key("k")]);
        object["spec"]["target"] = json!({"creationPolicy": policy});
        world.api.put(ES, "ns", "es", object);

        let operator = world.start("operator", |_| {}).await;
        let first = if policy == "Merge" { "k=v theirs=0" } else { "k=v" };
        assert_eq!(contents(world.secret("es")), first, "{policy}");

        world.remote.take_calls();
        world.api.take_requests();
        for round in 1..=50 {
            world.api.edit(SECRETS, "ns", "es", |secret| {
                secret["data"]["theirs"] = encode(&round.to_string()).into();
                secret["data"][format!("more-{}", round % 3)] = encode("x").into();
            });
            world.pass(Duration::from_millis(100)).await;
        }

        assert_eq!(world.remote.take_calls(), [], "{policy}");
        assert_eq!(writes(&world), Vec::<String>::new(), "{policy}");
        assert_eq!(contents(world.secret("es")), "k=v more-0=x more-1=x more-2=x theirs=50", "{policy}");

        if policy == "Orphan" {
            // As under ESO, an orphaned Secret is not watched, and is repaired only at the next refresh.
            operator.end().await;
            continue;
        }

        // A changed key of the ExternalSecret is repaired once, with at most one read.
        world.api.edit(SECRETS, "ns", "es", |secret| secret["data"]["k"] = encode("stolen").into());
        world.pass(seconds(5)).await;
        let repaired = if policy == "Owner" { "k=v" } else { "k=v more-0=x more-1=x more-2=x theirs=50" };
        assert_eq!(contents(world.secret("es")), repaired, "{policy}");
        assert!(world.remote.take_calls().len() <= 1, "{policy}");
        let secrets = writes(&world).into_iter().filter(|write| write == "PUT secrets es").count();
        assert_eq!(secrets, 1, "{policy}: repaired once");

        // So is a removed one.
        world.api.edit(SECRETS, "ns", "es", |secret| {
            secret["data"].as_object_mut().unwrap().remove("k");
        });
        world.pass(seconds(5)).await;
        assert_eq!(contents(world.secret("es")), repaired, "{policy}");
        operator.end().await;
    }
}

#[tokio::test]
async fn a_refresh_writes_no_secret_that_differs_only_in_foreign_keys() {
    let world = World::new();
    world.remote.set("k", "v");
    world.store("s", json!({}));
    world.api.put(SECRETS, "ns", "es", json!({"type": "Opaque", "data": {"theirs": encode("0")}}));
    let mut object = external_secret("s", "10s", &[remote_key("k")]);
    object["spec"]["target"] = json!({"creationPolicy": "Merge"});
    world.api.put(ES, "ns", "es", object);
    let operator = world.start("operator", |_| {}).await;

    world.api.take_requests();
    for round in 0..40 {
        world
            .api
            .edit(SECRETS, "ns", "es", |secret| secret["data"]["theirs"] = encode(&round.to_string()).into());
        world.pass(seconds(1)).await;
    }

    assert!(
        writes(&world).iter().all(|write| write == "PATCH externalsecrets es"),
        "the status of each refresh"
    );

    world.remote.set("k", "new");
    world.pass(seconds(11)).await;
    assert_eq!(contents(world.secret("es")), "k=new theirs=39");
    operator.end().await;
}

#[tokio::test]
async fn two_that_merge_into_one_secret_come_to_rest() {
    let world = World::new();
    world.store("s", json!({}));
    world.api.put(SECRETS, "ns", "shared", json!({"type": "Opaque", "data": {"theirs": encode("0")}}));
    for name in ["a", "b"] {
        world.remote.set(name, &format!("value of {name}"));
        let mut object = external_secret("s", "1h", &[remote_key(name)]);
        object["spec"]["target"] = json!({"creationPolicy": "Merge", "name": "shared"});
        world.api.put(ES, "ns", name, object);
    }

    let operator = world.start("operator", |_| {}).await;
    assert_eq!(contents(world.secret("shared")), "a=value of a b=value of b theirs=0");

    world.api.take_requests();
    world.pass(seconds(600)).await;
    assert_eq!(writes(&world), Vec::<String>::new());
    operator.end().await;
}

#[tokio::test]
async fn the_mark_of_an_own_write_is_restored() {
    let world = World::new();
    world.remote.set("k", "v");
    world.store("s", json!({}));
    world.api.put(ES, "ns", "es", external_secret("s", "1h", &[remote_key("k")]));
    let operator = world.start("operator", |_| {}).await;
    let hash = |world: &World| {
        let secret = world.api.get(SECRETS, "ns", "es").unwrap();
        secret["metadata"]["annotations"]["reconcile.external-secrets.io/data-hash"].clone()
    };
    let before = hash(&world);

    world.api.edit(SECRETS, "ns", "es", |secret| {
        secret["data"]["new"] = encode("value").into();
        secret["metadata"]["annotations"]["reconcile.external-secrets.io/data-hash"] =
            "thisiswronghash".into();
    });
    world.pass(seconds(5)).await;

    assert_eq!((hash(&world), contents(world.secret("es")).as_str()), (before, "k=v"));
    operator.end().await;
}

#[tokio::test]
async fn an_older_copy_that_was_applied_while_no_operator_ran_is_repaired() {
    for policy in ["Owner", "CreateOrMerge"] {
        let world = fixture();
        world.api.put(ES, "ns", "es", reading(json!({"creationPolicy": policy})));
        let operator = world.start("operator", |_| {}).await;
        let backup = world.api.get(SECRETS, "ns", "es").unwrap();
        world.remote.set("k", "new");
        world.pass(seconds(3601)).await;

        operator.end().await;
        world.api.put(SECRETS, "ns", "es", backup.clone());
        let operator = world.start("operator", |_| {}).await;
        assert_eq!(contents(world.secret("es")), "k=new", "{policy}");

        world.api.put(SECRETS, "ns", "es", backup);
        world.settle().await;
        assert_eq!(contents(world.secret("es")), "k=new", "{policy} while it runs");
        operator.end().await;
    }
}

#[tokio::test]
async fn an_orphan_keeps_the_keys_that_another_external_secret_merges() {
    let world = fixture();
    world.api.put(ES, "ns", "es", reading(json!({"creationPolicy": "Orphan"})));
    let merging = json!({"name": "es", "creationPolicy": "Merge"});
    world.api.put(
        ES,
        "ns",
        "merging",
        with(external_secret("s", "1h", &[remote_key("k").as_key("other")]), "target", merging),
    );
    let operator = world.start("operator", |_| {}).await;

    world.api.take_requests();
    world.pass(seconds(4 * 3600)).await;
    assert_eq!(contents(world.secret("es")), "k=v other=v");
    assert!(!writes(&world).contains(&"PUT secrets es".to_owned()));
    operator.end().await;
}

#[tokio::test]
async fn a_key_is_repaired_once_the_other_external_secret_that_wanted_it_is_gone() {
    for (entry, during, after) in [
        (remote_key("other").as_key("k"), "k=theirs", "k=later"),
        (remote_key("other").as_key("x"), "k=v x=theirs", "k=v x=theirs"),
    ] {
        let world = fixture();
        world.remote.set("other", "theirs");
        let target = json!({"name": "es", "creationPolicy": "CreateOrMerge"});
        world.api.put(ES, "ns", "es", with(reading(target.clone()), "refreshPolicy", json!("OnChange")));
        let operator = world.start("operator", |_| {}).await;

        world.api.put(ES, "ns", "copy", with(external_secret("s", "1h", &[entry]), "target", target));
        world.pass(seconds(60)).await;
        assert_eq!(contents(world.secret("es")), during);

        world.remote.set("k", "later");
        world.api.delete_object(ES, "ns", "copy");
        world.pass(seconds(60)).await;
        assert_eq!(contents(world.secret("es")), after);
        operator.end().await;
    }
}

#[tokio::test]
async fn the_condition_says_that_an_edit_caused_no_refresh() {
    let world = fixture();
    world.api.put(ES, "ns", "es", external_secret("s", "0s", &[remote_key("k")]));
    let operator = world.start("operator", |_| {}).await;
    assert_eq!(message(&world, "es"), "secret synced");

    world.api.edit(ES, "ns", "es", |es| es["spec"]["data"][0]["remoteRef"]["key"] = "typo".into());
    world.settle().await;
    assert!(message(&world, "es").starts_with("secret synced; the spec was edited"));
    operator.end().await;
}

#[tokio::test]
async fn an_external_secret_that_no_operator_serves_gets_a_warning() {
    let world = fixture();
    world.api.put(ES, "ns", "es", reading(json!({})));
    let operator = world.start("operator", |_| {}).await;

    world.api.edit("secretstores", "ns", "s", |store| store["spec"]["controller"] = "typo".into());
    world.pass(seconds(3700)).await;
    assert!(!world.events("es").contains("overdue"));

    world.pass(seconds(3700)).await;
    assert!(world.events("es").contains("Check spec.controller"));
    operator.end().await;
}

#[tokio::test]
async fn a_repair_renders_the_other_keys_from_a_password_that_was_entered() {
    let edits: [fn(&mut serde_json::Value); 2] = [
        |secret| secret["data"]["password"] = encode("by hand").into(),
        |secret| *secret = json!({"data": {"password": encode("by hand")}}),
    ];
    for edit in edits {
        let world = fixture();
        let template = json!({"mergePolicy": "Merge", "data": {"url": "db://{{ .password }}"}});
        world.api.put(
            ES,
            "ns",
            "es",
            with(password(json!({"template": template})), "refreshPolicy", json!("OnChange")),
        );
        world.start("operator", |_| {}).await.end().await;
        world.api.edit(SECRETS, "ns", "es", edit);

        let operator = world.start("operator", |_| {}).await;
        if world.api.get(SECRETS, "ns", "es").unwrap()["metadata"]["annotations"].is_object() {
            world.api.edit(ES, "ns", "es", |es| es["metadata"]["labels"] = json!({"chart": "2"}));
            world.settle().await;
        }
        assert_eq!(contents(world.secret("es")), "password=by hand url=db://by hand");
        world.pass(seconds(1)).await;
        world.api.delete_object(SECRETS, "ns", "es");
        world.settle().await;
        assert_eq!(world.secret("es").unwrap()["password"].len(), 24);
        assert!(world.events("es").contains("was deleted, so new values"), "{}", world.events("es"));
        operator.end().await;
    }
}

#[tokio::test]
async fn an_edit_that_waits_for_its_store_is_not_ready() {
    let world = fixture();
    world.store("slow", json!({"delay": 10}));
    world.api.put(ES, "ns", "es", reading(json!({})));
    let operator = world.start("operator", |_| {}).await;
    world.pass(seconds(60)).await;
    world.api.edit(ES, "ns", "es", |es| es["spec"]["secretStoreRef"]["name"] = "slow".into());
    for (time, expected) in [(2, "Unknown SecretSyncPending"), (20, "True SecretSynced")] {
        world.pass(seconds(time)).await;
        assert_eq!(crate::target_world::state(&world, "es"), expected);
    }
    operator.end().await;
}

#[tokio::test]
async fn a_replaced_generic_target_is_repaired_and_a_retained_one_is_copied() {
    let mut world = fixture();
    world.options.generic_targets = true;
    let target = json!({"manifest": {"apiVersion": "v1", "kind": "ConfigMap"}});
    let object = with(external_secret("s", "1h", &[]), "dataFrom", json!([{"find": {"path": "k"}}]));
    world.api.put(ES, "ns", "es", with(object, "target", target));
    world.start("operator", |_| {}).await.end().await;

    let operator = world.start("operator", |_| {}).await;
    for name in ["es", "theirs"] {
        world.api.put("configmaps", "ns", name, json!({"data": {"other": "x"}}));
    }
    world.pass(seconds(10)).await;
    let data = |name| world.api.get("configmaps", "ns", name).unwrap()["data"].take();
    assert_eq!(data("es"), json!({"k": "v"}));

    world.remote.remove("k");
    world.api.edit(ES, "ns", "es", |es| es["spec"]["target"]["name"] = "theirs".into());
    world.pass(seconds(10)).await;
    world.remote.set("k", "v");
    world.pass(seconds(3600)).await;
    assert!(contents(world.secret("theirs.configmap.replaced")).contains(r#"{"other":"x"}"#));
    operator.end().await;
}

const APPLIED: &str = "kubectl.kubernetes.io/last-applied-configuration";
const APPLY_SET: &str = "applyset.kubernetes.io/part-of";

#[tokio::test]
async fn a_target_inherits_nothing_that_makes_kubectl_prune_it() {
    for policy in ["Owner", "Orphan", "Merge"] {
        let world = fixture();
        if policy == "Merge" {
            world.api.put(SECRETS, "ns", "es", json!({}));
        }
        let mut object = reading(json!({"creationPolicy": policy}));
        object["metadata"] =
            json!({"annotations": {APPLIED: "{}"}, "labels": {APPLY_SET: "set", "app": "shop"}});
        world.api.put(ES, "ns", "es", object);

        world.start("operator", |_| {}).await.end().await;
        let metadata = &world.api.get(SECRETS, "ns", "es").unwrap()["metadata"];
        assert_eq!(metadata["labels"]["app"], "shop", "{policy}");
        assert!(
            metadata["labels"][APPLY_SET].is_null() && metadata["annotations"][APPLIED].is_null(),
            "{policy}"
        );
    }
}

#[tokio::test]
async fn a_merge_leaves_the_last_applied_configuration_of_the_secret() {
    for policy in ["Merge", "CreateOrMerge"] {
        let world = fixture();
        world.api.put(SECRETS, "ns", "es", json!({"metadata": {"annotations": {APPLIED: "of the Secret"}}}));
        let mut object = reading(json!({"creationPolicy": policy}));
        object["metadata"]["annotations"] = json!({APPLIED: "of the ExternalSecret", "note": "copied"});
        object["metadata"]["labels"] = json!({"app": "shop"});
        world.api.put(ES, "ns", "es", object);

        world.start("operator", |_| {}).await.end().await;
        let metadata = &world.api.get(SECRETS, "ns", "es").unwrap()["metadata"];
        assert!(metadata["labels"]["app"].is_null(), "a prune by that label would delete the Secret");
        let annotations = &metadata["annotations"];
        assert_eq!([&annotations[APPLIED], &annotations["note"]], ["of the Secret", "copied"]);
    }
}

#[tokio::test]
async fn values_that_were_synced_once_are_copied_before_a_repair() {
    for (lost, value, expected) in
        [("labels", "v", "k=v"), ("annotations", "v", "k=v"), ("annotations", "edited", "k=edited")]
    {
        let world = fixture();
        world.api.put(ES, "ns", "es", with(reading(json!({})), "refreshPolicy", json!("CreatedOnce")));
        world.start("operator", |_| {}).await.end().await;

        world.remote.set("k", "later");
        world.api.edit(SECRETS, "ns", "es", |it| {
            (it["metadata"][lost], it["data"]["k"]) = (json!({}), encode(value).into())
        });

        let operator = world.start("operator", |_| {}).await;
        world.pass(seconds(60)).await;
        assert_eq!(contents(world.secret("es.replaced")), expected, "{lost} {value}");
        assert!(world.api.get(SECRETS, "ns", "es").unwrap()["metadata"][lost] != json!({}));
        operator.end().await;
    }
}
