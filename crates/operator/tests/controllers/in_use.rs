//! A credential that is in use is neither revoked nor generated again.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use http::Method;
use serde_json::{Value as Json, json};

use crate::generators::{STATES, Tokens};
use crate::world::{
    ES, Operator, SECRETS, World, contents, encode, external_secret, generated, ready, remote_key, seconds,
    with,
};
use coffer_sim::api::{Fault, Interceptor};

/// Creates a world with the generators `p` for passwords and `t` for tokens, and the store `s`, which has
/// `k=v`.
fn fixture() -> (World, Arc<Tokens>) {
    let mut world = World::new();
    world.api.track_fields();
    world.api.put("passwords", "ns", "p", json!({"spec": {"length": 24}}));
    world.store("s", json!({}));
    world.remote.set("k", "v");
    let tokens = Tokens::install(&mut world);
    (world, tokens)
}

/// Starts an operator whose writes of `plural` get `fault` while the returned flag is set. Of an
/// ExternalSecret's writes, only those of its status are affected.
async fn start_with(
    world: &World,
    plural: &'static str,
    fault: Fault,
    active: bool,
) -> (Operator, Arc<AtomicBool>) {
    let active = Arc::new(AtomicBool::new(active));
    let flag = active.clone();
    let interceptor: Interceptor = Arc::new(move |method, location, body| {
        let applies = method != Method::GET
            && location.plural == plural
            && (plural != ES || body["status"].is_object());
        if applies && flag.load(Ordering::SeqCst) { fault.clone() } else { Fault::None }
    });
    let client = world.api.intercepted_client("operator", interceptor);
    (world.start("operator", |config| config.client = client).await, active)
}

/// Builds an ExternalSecret that generates a password, with this refresh policy and `spec.target`.
fn password(policy: &str, target: Json) -> Json {
    with(with(generated("Password", "p", "1h"), "refreshPolicy", json!(policy)), "target", target)
}

fn status(world: &World) -> String {
    ready(&world.api.get(ES, "ns", "es").unwrap())
}

#[tokio::test]
async fn a_failing_write_issues_one_token_and_revokes_none_in_use() {
    for fault in [Fault::Reject(422), Fault::Reject(500)] {
        let (world, tokens) = fixture();
        world.api.put(ES, "ns", "es", generated("Token", "t", "1h"));
        let (operator, failing) = start_with(&world, SECRETS, fault, false).await;

        failing.store(true, Ordering::SeqCst);
        world.pass(seconds(6000)).await;
        assert_eq!((contents(world.secret("es")).as_str(), tokens.live()), ("token=1", vec![1, 2]));

        world.pass(seconds(5 * 3600)).await;
        assert_eq!((tokens.live()[0], status(&world).as_str()), (1, "False SecretSyncedError"));

        failing.store(false, Ordering::SeqCst);
        world.pass(seconds(3 * 3600)).await;
        let newest = tokens.0.lock().issued;
        assert_eq!(contents(world.secret("es")), format!("token={newest}"));
        assert!(tokens.live().iter().all(|id| newest - 2 <= *id), "{:?}", tokens.live());
        operator.end().await;
    }
}

#[tokio::test]
async fn a_token_whose_early_refresh_is_due_is_not_delivered() {
    let (world, tokens) = fixture();
    // The backoff puts a retry at 3,451 seconds: after the spread refresh, but within the interval.
    world.api.put(ES, "ns", "es", generated("Token", "t", "3452s"));
    let (operator, failing) = start_with(&world, SECRETS, Fault::Reject(422), true).await;
    world.pass(seconds(3050)).await;

    failing.store(false, Ordering::SeqCst);
    world.pass(seconds(600)).await;
    assert_eq!((contents(world.secret("es")).as_str(), tokens.live()), ("token=2", vec![2]));
    operator.end().await;
}

#[tokio::test]
async fn a_target_that_takes_no_new_value_keeps_its_token() {
    for target in [json!({"immutable": true}), json!({"creationPolicy": "None"})] {
        let (world, tokens) = fixture();
        world.api.put(ES, "ns", "es", generated("Token", "t", "10m"));
        let operator = world.start("operator", |_| {}).await;

        world.api.edit(ES, "ns", "es", |object| object["spec"]["target"] = target);
        world.pass(seconds(3600)).await;
        assert_eq!((contents(world.secret("es")).as_str(), tokens.live()), ("token=1", vec![1]));
        operator.end().await;
    }
}

#[tokio::test]
async fn a_token_lives_as_long_as_the_secret_that_outlives_its_owner() {
    let (world, tokens) = fixture();
    world.api.put(
        ES,
        "ns",
        "es",
        with(generated("Token", "t", "1h"), "target", json!({"creationPolicy": "Orphan"})),
    );
    let operator = world.start("operator", |_| {}).await;

    world.api.delete_object(ES, "ns", "es");
    world.pass_collecting(seconds(3600)).await;
    assert_eq!(tokens.live(), [1]);
    let condition = world.api.all(STATES)[0]["status"]["conditions"][0].to_string();
    assert!(
        condition.contains("Secret es still holds") && condition.contains("garbageCollectionDeadline"),
        "{condition}"
    );

    world.api.delete_object(SECRETS, "ns", "es");
    world.pass(seconds(61)).await;
    assert_eq!((tokens.live(), world.api.all(STATES)), (vec![], vec![]));
    operator.end().await;
}

#[tokio::test]
async fn a_token_outlives_its_secret_while_a_successor_wants_that_name() {
    let (world, tokens) = fixture();
    let object = with(generated("Token", "t", "1h"), "target", json!({"name": "shared"}));
    world.api.put(ES, "ns", "old", object.clone());
    let operator = world.start("operator", |_| {}).await;

    // The successor has not written the Secret yet when a foreground deletion takes it and the state.
    let mut successor = object.clone();
    successor["spec"]["dataFrom"][0]["sourceRef"]["generatorRef"]["name"] = "late".into();
    world.api.put(ES, "ns", "new", successor);
    world.pass(seconds(1)).await;

    world.api.delete_object(ES, "ns", "old");
    world.api.delete_object(SECRETS, "ns", "shared");
    world.pass_collecting(seconds(120)).await;
    assert_eq!(tokens.live(), [1]);

    world.api.edit(ES, "ns", "new", |new| new["spec"] = object["spec"].clone());
    world.pass_collecting(seconds(120)).await;
    assert_eq!(tokens.live(), [1, 2]);

    world.pass_collecting(seconds(5000)).await;
    assert_eq!(tokens.live(), [2, 3]);
    operator.end().await;
}

#[tokio::test]
async fn a_kill_before_the_status_is_written_changes_no_password() {
    let hidden = json!({"data": {"encoded": "{{ b64enc .password }}"}});
    for policy in ["CreatedOnce", "OnChange", "Periodic"] {
        for creation in ["Owner", "Orphan", "CreateOrMerge"] {
            for template in [&Json::Null, &hidden] {
                let (world, _) = fixture();
                world.api.put(
                    ES,
                    "ns",
                    "es",
                    password(policy, json!({"creationPolicy": creation, "template": template})),
                );

                let (operator, _) = start_with(&world, ES, Fault::Hang { applied: false }, true).await;
                operator.kill().await;
                let before = world.secret("es").unwrap();

                let operator = world.start("operator", |_| {}).await;
                world.pass(seconds(600)).await;
                assert!(world.secret("es").unwrap() == before, "{policy} {creation} {template}");
                assert_eq!(status(&world), "True SecretSynced");
                operator.end().await;
            }
        }
    }
}

#[tokio::test]
async fn a_secret_of_an_earlier_operator_is_recognized_without_a_record() {
    for (creation, loses_status) in [("Owner", true), ("Owner", false), ("CreateOrMerge", false)] {
        let (world, _) = fixture();
        if creation != "Owner" {
            world.api.put(SECRETS, "ns", "es", json!({"data": {"theirs": encode("0")}}));
        }
        world.api.put(ES, "ns", "es", password("CreatedOnce", json!({"creationPolicy": creation})));
        world.start("operator", |_| {}).await.end().await;
        let before = world.secret("es").unwrap()["password"].clone();

        crate::target_world::strip_records(&world, "es");
        world.api.edit(SECRETS, "ns", "es", |secret| {
            secret["data"]["theirs"] = encode("1").into();
        });
        if loses_status {
            world.api.edit(ES, "ns", "es", |object| object["status"] = json!({}));
        }

        let operator = world.start("operator", |_| {}).await;
        assert!(world.secret("es").unwrap()["password"] == before, "{creation} {loses_status}");
        assert_eq!(status(&world), "True SecretSynced");
        operator.end().await;
    }
}

#[tokio::test]
async fn a_repair_keeps_the_password() {
    type Edit = fn(&mut Json);
    let edits: [(&str, Edit); 5] = [
        ("a foreign key", |secret| secret["data"]["mine"] = encode("x").into()),
        ("the label", |secret| secret["metadata"]["labels"] = json!({})),
        ("a fetched key", |secret| secret["data"]["user"] = encode("x").into()),
        ("a derived key", |secret| secret["data"]["url"] = encode("x").into()),
        ("the password", |secret| secret["data"] = json!({})),
    ];
    for (what, edit) in edits {
        for creation in ["Owner", "CreateOrMerge"] {
            let (world, _) = fixture();
            let template =
                json!({"mergePolicy": "Merge", "data": {"url": "db://{{ .user }}:{{ .password }}"}});
            let mut object =
                password("CreatedOnce", json!({"creationPolicy": creation, "template": template}));
            for field in ["secretStoreRef", "data"] {
                object["spec"][field] =
                    external_secret("s", "1h", &[remote_key("k").as_key("user")])["spec"][field].clone();
            }
            world.api.put(ES, "ns", "es", object);
            let operator = world.start("operator", |_| {}).await;
            let before = world.secret("es").unwrap()["password"].clone();

            world.api.edit(SECRETS, "ns", "es", edit);
            world.pass(seconds(5)).await;
            operator.end().await;
            let operator = world.start("operator", |_| {}).await;

            let after = world.secret("es").unwrap();
            assert_eq!(
                (after["password"] == before, after["password"].len()),
                (true, 24),
                "{what} {creation}"
            );
            assert!(after["url"] == format!("db://v:{}", after["password"]), "{what} {creation}");
            operator.end().await;
        }
    }
}

#[tokio::test]
async fn a_restored_external_secret_keeps_its_password() {
    for template in [Json::Null, json!({"data": {"encoded": "{{ b64enc .password }}"}})] {
        let (world, _) = fixture();
        let object = password("CreatedOnce", json!({"template": template}));
        world.api.put(ES, "ns", "es", object.clone());
        let operator = world.start("operator", |_| {}).await;
        let before = world.secret("es");

        let mut backup = world.api.get(SECRETS, "ns", "es").unwrap();
        backup["metadata"]["ownerReferences"] = Json::Null;
        world.api.delete_object(ES, "ns", "es");
        world.pass_collecting(seconds(1)).await;

        world.api.put(SECRETS, "ns", "es", backup);
        world.pass_collecting(seconds(1)).await;
        world.api.put(ES, "ns", "es", object);
        world.pass_collecting(seconds(5)).await;

        assert!(world.secret("es") == before, "{template}");
        assert_eq!(status(&world), "True SecretSynced");
        operator.end().await;
    }
}

#[tokio::test]
async fn a_restored_secret_does_not_keep_a_revoked_token() {
    for template in [Json::Null, json!({"data": {"encoded": "{{ b64enc .token }}"}})] {
        let (world, tokens) = fixture();
        let object = with(generated("Token", "t", "1h"), "target", json!({"template": template}));
        world.api.put(ES, "ns", "es", object.clone());
        let operator = world.start("operator", |_| {}).await;
        let before = world.secret("es");
        let mut backup = world.api.get(SECRETS, "ns", "es").unwrap();

        world.api.delete_object(ES, "ns", "es");
        world.pass_collecting(seconds(61)).await;
        assert!(tokens.live().is_empty(), "{template}");

        backup["metadata"]["ownerReferences"] = Json::Null;
        world.api.put(SECRETS, "ns", "es", backup);
        world.api.put(ES, "ns", "es", object);
        world.pass(seconds(5)).await;
        assert!(world.secret("es") != before, "{template}");
        assert_eq!((tokens.live(), status(&world).as_str()), (vec![2], "True SecretSynced"));
        operator.end().await;
    }
}

#[tokio::test]
async fn a_token_that_is_being_issued_at_shutdown_is_recorded() {
    let (world, tokens) = fixture();
    tokens.0.lock().delay = seconds(10);
    world.api.put(ES, "ns", "es", generated("Token", "t", "1h"));
    let operator = world.start("operator", |_| {}).await;

    operator.terminate();
    world.pass(seconds(11)).await;
    operator.end().await;
    assert_eq!((tokens.live(), world.api.all(STATES).len()), (vec![1], 1));

    let operator = world.start("operator", |_| {}).await;
    world.pass(seconds(11)).await;
    assert_eq!((contents(world.secret("es")).as_str(), tokens.live()), ("token=2", vec![2]));
    operator.end().await;
}

#[tokio::test]
async fn a_token_that_cannot_be_recorded_is_not_delivered() {
    let (world, tokens) = fixture();
    world.api.put(ES, "ns", "es", generated("Token", "t", "1h"));
    let (operator, _) = start_with(&world, STATES, Fault::Reject(403), true).await;
    assert_eq!(
        (world.secret("es"), tokens.live(), status(&world).as_str()),
        (None, vec![], "False SecretSyncedError")
    );
    operator.end().await;
}

#[tokio::test]
async fn a_token_whose_revocation_timed_out_is_not_delivered() {
    let (world, tokens) = fixture();
    tokens.0.lock().loses_responses = true;
    world.api.put(ES, "ns", "es", generated("Token", "t", "1h"));
    let (operator, failing) = start_with(&world, STATES, Fault::Reject(500), true).await;

    failing.store(false, Ordering::SeqCst);
    world.pass(seconds(60)).await;
    assert_eq!((contents(world.secret("es")).as_str(), tokens.live()), ("token=2", vec![2]));
    operator.end().await;
}

#[tokio::test]
async fn a_namespace_that_loses_its_login_first_still_goes() {
    for is_down in [false, true] {
        let (world, tokens) = fixture();
        world.api.put("namespaces", "", "ns", json!({"metadata": {"finalizers": ["kubernetes"]}}));
        world.api.put(SECRETS, "ns", "login", json!({"data": {"key": encode("secret")}}));
        world.api.put("tokens", "ns", "t", json!({"spec": {"login": {"name": "login", "key": "key"}}}));
        world.api.put(ES, "ns", "es", generated("Token", "t", "1h"));
        world.start("operator", |_| {}).await.end().await;
        let running = if is_down { None } else { Some(world.start("operator", |_| {}).await) };

        world.api.delete_object("namespaces", "", "ns");
        world.api.delete_object(SECRETS, "ns", "login");
        world.settle().await;
        world.api.delete_namespace("ns");
        let operator = match running {
            Some(operator) => operator,
            None => world.start("operator", |_| {}).await,
        };

        world.pass(seconds(10)).await;
        // No process ever knew the login of an operator that was down.
        assert_eq!((world.api.all(STATES).len(), tokens.live().len()), (0, usize::from(is_down)));
        operator.end().await;
    }
}

#[tokio::test]
async fn a_force_sync_before_the_first_success_reads_the_store() {
    let (world, _) = fixture();
    world.api.put(ES, "ns", "es", external_secret("s", "1h", &[remote_key("late").as_key("k")]));
    let operator = world.start("operator", |_| {}).await;
    world.pass(seconds(70)).await;

    world.remote.set("late", "v");
    world.api.edit(ES, "ns", "es", |object| object["metadata"]["annotations"] = json!({"force-sync": "1"}));
    world.settle().await;
    assert_eq!(contents(world.secret("es")), "k=v");
    operator.end().await;
}

#[tokio::test]
async fn a_copy_of_a_generator_state_revokes_nothing() {
    let (world, tokens) = fixture();
    world.api.put(ES, "ns", "es", generated("Token", "t", "1h"));
    let operator = world.start("operator", |_| {}).await;

    world.api.put(STATES, "drill", "copy", world.api.all(STATES).remove(0));
    world.settle().await;

    world.api.delete_namespace("drill");
    world.pass(seconds(60)).await;
    assert_eq!((tokens.live(), world.api.count(STATES, "drill")), (vec![1], 0));
    operator.end().await;
}

#[tokio::test]
async fn leaving_the_owner_policy_protects_the_secret_without_a_refresh() {
    for (creation, waits) in [("Orphan", true), ("None", true), ("CreateOrMerge", true), ("Orphan", false)] {
        let (world, _) = fixture();
        world.api.put(ES, "ns", "es", password("CreatedOnce", json!({})));
        let operator = world.start("operator", |_| {}).await;
        let before = world.secret("es");

        world
            .api
            .edit(ES, "ns", "es", |object| object["spec"]["target"] = json!({"creationPolicy": creation}));
        if waits {
            world.settle().await;
            assert!(world.api.get(SECRETS, "ns", "es").unwrap()["metadata"]["ownerReferences"][0].is_null());
        }

        world.api.delete_object(ES, "ns", "es");
        world.pass_collecting(seconds(5)).await;
        assert!(
            world.api.get(ES, "ns", "es").is_none() && world.secret("es") == before,
            "{creation} {waits}"
        );
        operator.end().await;
    }
}

#[tokio::test]
async fn a_password_survives_a_rename_and_the_loss_of_its_annotations() {
    let (world, _) = fixture();
    world.api.put(ES, "ns", "es", password("CreatedOnce", json!({})));
    let operator = world.start("operator", |_| {}).await;
    let before = world.secret("es").unwrap();

    world.api.edit(ES, "ns", "es", |object| object["spec"]["target"] = json!({"name": "renamed"}));
    world.pass(seconds(5)).await;
    assert!(world.secret("es").is_none() && world.secret("renamed").unwrap() == before);

    for value in ["1", "2"] {
        world.api.edit(SECRETS, "ns", "renamed", |secret| {
            secret["data"]["mine"] = encode(value).into();
            if value == "1" {
                secret["metadata"] = json!({});
            }
        });
        world.pass(seconds(5)).await;
        assert!(world.secret("renamed").unwrap()["password"] == before["password"], "{value}");
    }
    assert!(world.api.get(SECRETS, "ns", "renamed").unwrap()["metadata"]["ownerReferences"].is_array());
    operator.end().await;
}

#[tokio::test]
async fn a_secret_without_a_record_gets_one_and_equal_values_cause_no_other_write() {
    let (world, _) = fixture();
    world.api.put("fakes", "ns", "f", json!({"spec": {"data": {"k": "v"}}}));
    world.api.put(ES, "ns", "es", generated("Fake", "f", "1m"));
    world.start("operator", |_| {}).await.end().await;

    crate::target_world::strip_records(&world, "es");
    let operator = world.start("operator", |_| {}).await;
    let before = world.api.get(SECRETS, "ns", "es").unwrap();
    assert!(world.secret("es.generated").is_some());

    world.pass(seconds(200)).await;
    assert_eq!(world.api.get(SECRETS, "ns", "es"), Some(before));
    operator.end().await;
}

#[tokio::test]
async fn a_renamed_target_gets_the_password_or_reports_its_owner() {
    for (creation, name, ready) in [
        ("Orphan", "free", "True SecretSynced"),
        ("Owner", "hand-made", "False SecretSyncedError"),
        ("Owner", "other", "False SecretSyncedError"),
    ] {
        let (world, _) = fixture();
        world.api.put(SECRETS, "ns", "hand-made", json!({"data": {"password": encode("by hand")}}));
        world.api.put(ES, "ns", "other", password("CreatedOnce", json!({})));
        world.api.put(ES, "ns", "es", password("CreatedOnce", json!({"creationPolicy": creation})));
        let operator = world.start("operator", |_| {}).await;
        let before = world.secret("es");

        world.api.edit(ES, "ns", "es", |object| object["spec"]["target"]["name"] = name.into());
        world.pass(seconds(5)).await;
        assert_eq!(status(&world), ready, "{name}");
        assert!(world.secret(if name == "free" { name } else { "es" }) == before, "{name}");
        operator.end().await;
    }
}

#[tokio::test]
async fn an_external_secret_that_is_created_again_keeps_a_password_that_upstream_generated() {
    let (world, _) = fixture();
    let object = password("CreatedOnce", json!({"creationPolicy": "Orphan"}));
    world.api.put(ES, "ns", "es", object.clone());
    let operator = world.start("operator", |_| {}).await;
    let before = world.secret("es");

    world.api.delete_object(ES, "ns", "es");
    world.settle().await;
    crate::target_world::strip_records(&world, "es");

    world.api.put(ES, "ns", "es", object);
    world.pass(seconds(5)).await;
    assert!(world.secret("es") == before);
    assert_eq!(status(&world), "True SecretSynced");
    operator.end().await;
}

#[tokio::test]
async fn a_replaced_secret_gets_its_other_keys_back_and_keeps_its_password() {
    for (policy, restarts, host) in [
        ("CreatedOnce", false, Json::Null),
        ("CreatedOnce", true, encode("x").into()),
        ("Periodic", false, encode("x").into()),
    ] {
        let (world, _) = fixture();
        let data = external_secret("s", "1h", &[remote_key("k").as_key("host")])["spec"]["data"].take();
        let object =
            with(with(password(policy, json!({})), "data", data), "secretStoreRef", json!({"name": "s"}));
        world.api.put(ES, "ns", "es", object);
        let mut operator = world.start("operator", |_| {}).await;
        if restarts {
            operator.end().await;
            operator = world.start("operator", |_| {}).await;
        }
        let before = world.secret("es").unwrap();

        world.api.edit(SECRETS, "ns", "es", |secret| {
            secret["metadata"] = json!({});
            secret["data"]["host"] = host;
            secret["data"].as_object_mut().unwrap().retain(|_, value| !value.is_null());
        });
        world.pass(seconds(5)).await;

        assert!(world.secret("es").unwrap() == before, "{policy} {restarts}");
        assert_eq!(status(&world), "True SecretSynced");
        operator.end().await;
    }
}

#[tokio::test]
async fn a_neighbour_does_not_drop_a_token_that_would_then_be_issued_again() {
    let (world, tokens) = fixture();
    let whole = with(
        external_secret("s", "10s", &[remote_key("k").as_key("host")]),
        "target",
        json!({"creationPolicy": "Orphan"}),
    );
    world.api.put(ES, "ns", "es", whole);
    let operator = world.start("operator", |_| {}).await;

    let target = json!({"name": "es", "creationPolicy": "Merge"});
    world.api.put(ES, "ns", "merging", with(generated("Token", "t", "720h"), "target", target));
    world.pass(seconds(600)).await;
    assert_eq!((tokens.live(), contents(world.secret("es")).as_str()), (vec![1], "host=v token=1"));
    assert_eq!(status(&world), "True SecretSynced");
    operator.end().await;
}

#[tokio::test]
async fn a_new_label_reaches_the_secret_and_keeps_its_password() {
    for policy in ["OnChange", "Periodic"] {
        let (world, _) = fixture();
        world.api.put(ES, "ns", "es", password(policy, json!({})));
        let operator = world.start("operator", |_| {}).await;
        let before = world.secret("es").unwrap();

        for version in [json!("1"), json!("2"), Json::Null] {
            let labels = if version.is_null() { json!({}) } else { json!({"chart": version}) };
            world.api.edit(ES, "ns", "es", |es| es["metadata"]["labels"] = labels);
            world.pass(seconds(5)).await;
            assert!(world.secret("es").unwrap() == before, "{policy}");
            assert_eq!(world.api.get(SECRETS, "ns", "es").unwrap()["metadata"]["labels"]["chart"], version);
        }

        world.api.edit(ES, "ns", "es", |es| es["metadata"]["annotations"] = json!({"force-sync": "now"}));
        world.pass(seconds(5)).await;
        assert!(world.secret("es").unwrap() != before, "{policy}");
        operator.end().await;
    }
}

#[tokio::test]
async fn an_older_copy_of_an_owned_secret_is_repaired() {
    for restarts in [false, true] {
        let (world, _) = fixture();
        world.api.put(ES, "ns", "es", external_secret("s", "1h", &[remote_key("k")]));
        let mut operator = world.start("operator", |_| {}).await;
        let backup = world.api.get(SECRETS, "ns", "es").unwrap();

        world.remote.set("k", "rotated");
        world.pass(seconds(3700)).await;
        if restarts {
            operator.end().await;
            operator = world.start("operator", |_| {}).await;
        }

        world.api.put(SECRETS, "ns", "es", backup);
        world.pass(seconds(10)).await;
        assert_eq!(contents(world.secret("es")), "k=rotated", "{restarts}");
        operator.end().await;
    }
}

#[tokio::test]
async fn a_first_interval_counts_from_the_edit_that_sets_it() {
    let encoded = json!({"data": {"token": "{{ b64enc .token }}"}});
    for (age, template) in [(60, Json::Null), (9000, Json::Null), (9000, encoded)] {
        let (world, tokens) = fixture();
        world.api.put(
            ES,
            "ns",
            "es",
            with(generated("Token", "t", "0s"), "target", json!({"template": template})),
        );
        let operator = world.start("first", |_| {}).await;
        world.pass(seconds(age)).await;

        world
            .api
            .edit(ES, "ns", "es", |es| _ = es["spec"].as_object_mut().unwrap().remove("refreshInterval"));
        world.pass(seconds(600)).await;

        operator.end().await;
        let operator = world.start("second", |_| {}).await;
        world.pass(seconds(2400)).await;
        assert_eq!(
            (tokens.0.lock().issued, crate::target_world::state(&world, "es").as_str()),
            (1, "True SecretSynced")
        );

        world.pass(seconds(700)).await;
        assert_eq!(tokens.0.lock().issued, 2, "{age} {template}");
        operator.end().await;
    }
}

#[tokio::test]
async fn an_interval_that_was_suspended_counts_from_the_edit_that_resumes_it() {
    for (field, off, on) in [
        ("refreshInterval", "0s", "1h"),
        ("refreshPolicy", "OnChange", "Periodic"),
        ("refreshPolicy", "CreatedOnce", "Periodic"),
    ] {
        for creation in ["Owner", "Orphan", "CreateOrMerge"] {
            let (world, tokens) = fixture();
            let object = with(generated("Token", "t", "1h"), "target", json!({"creationPolicy": creation}));
            world.api.put(ES, "ns", "es", object);
            let operator = world.start("first", |_| {}).await;

            world.api.edit(ES, "ns", "es", |es| es["spec"][field] = off.into());
            world.pass(seconds(9000)).await;
            operator.end().await;

            world.api.edit(ES, "ns", "es", |es| es["spec"][field] = on.into());
            let operator = world.start("second", |_| {}).await;
            world.pass(seconds(3000)).await;
            assert_eq!(tokens.0.lock().issued, 1, "{off} {creation}");

            world.pass(seconds(700)).await;
            assert_eq!(tokens.0.lock().issued, 2, "{off} {creation}");
            operator.end().await;
        }
    }
}
