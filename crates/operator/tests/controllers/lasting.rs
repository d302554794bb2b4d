//! A value that was generated once outlasts repairs, edits and restores.

use coffer_model::annotations::credentials;
use serde_json::{Value as Json, json};

use crate::generators::Tokens;
use crate::target_world::{
    SYNCED, config_map, delete_orphaning, fixture, message, object, once, password, reading, rotating, state,
};
use crate::world::{ES, SECRETS, contents, encode, generated, rehearse, seconds, with};

#[tokio::test]
async fn a_repair_does_not_replace_a_password_that_upstream_generated() {
    type Edit = fn(&mut Json);
    let edits: [(Edit, &str, bool); 3] = [
        (|secret| secret["metadata"]["labels"] = json!({}), SYNCED, true),
        (|secret| secret["data"]["user"] = encode("x").into(), SYNCED, true),
        (|secret| secret["data"] = json!({}), SYNCED, false),
    ];
    for (edit, expected, kept) in edits {
        let world = fixture();
        let template = json!({"mergePolicy": "Merge", "data": {"user": "app"}});
        world.api.put(ES, "ns", "es", password(json!({"template": template})));
        world.start("operator", |_| {}).await.end().await;
        let before = world.secret("es").unwrap()["password"].clone();

        crate::target_world::strip_records(&world, "es");
        world.api.edit(SECRETS, "ns", "es", edit);
        world.start("operator", |_| {}).await.end().await;

        let after = world.secret("es").unwrap()["password"].clone();
        assert_eq!((state(&world, "es").as_str(), after == before, after.len()), (expected, kept, 24));
    }
}

#[tokio::test]
async fn a_password_stays_with_its_key_when_entries_move() {
    let entries = |keys: &[&str]| -> Json {
        let source = json!({"generatorRef": {"kind": "Password", "name": "p"}});
        let entry = |key| json!({"sourceRef": source, "rewrite": [{"regexp": {"source": "password", "target": key}}]});
        keys.iter().map(entry).collect()
    };
    for (edited, holder, key) in [
        (&["admin", "db"][..], "es", "db"),
        (&["cache", "db", "admin"], "es", "db"),
        (&["admin"], "es.replaced", "db"),
        (&["database", "admin"], "es", "database"),
    ] {
        let world = fixture();
        let object = password(json!({"template": {"mergePolicy": "Merge", "data": {"user": "app"}}}));
        world.api.put(ES, "ns", "es", with(object, "dataFrom", entries(&["db", "admin"])));
        let operator = world.start("operator", |_| {}).await;
        let before = world.secret("es").unwrap();

        world.api.edit(ES, "ns", "es", |es| es["spec"]["dataFrom"] = entries(edited));
        world.api.edit(SECRETS, "ns", "es", |secret| secret["data"]["user"] = encode("x").into());
        world.pass(seconds(5)).await;

        let after = world.secret("es").unwrap();
        assert!(after["admin"] == before["admin"], "{edited:?}");
        assert!(world.secret(holder).unwrap()[key] == before["db"], "{edited:?}");
        assert_eq!(state(&world, "es"), SYNCED, "{edited:?}");
        operator.end().await;
    }
}

#[tokio::test]
async fn a_random_value_of_a_template_lasts_like_a_generated_one() {
    let world = fixture();
    let template = json!({"mergePolicy": "Merge", "data": {"salt": "{{ randAlphaNum 16 }}"}});
    let object = once(reading(json!({"template": template})));
    world.api.put(ES, "ns", "es", object.clone());
    let operator = world.start("operator", |_| {}).await;
    let before = world.secret("es").unwrap()["salt"].clone();

    delete_orphaning(&world, "es", "es").await;
    world.api.put(ES, "ns", "es", object);
    world.pass(seconds(5)).await;
    assert_eq!(state(&world, "es"), SYNCED);

    world.api.edit(SECRETS, "ns", "es", |secret| secret["data"]["k"] = encode("x").into());
    world.pass(seconds(5)).await;
    assert!(world.secret("es").unwrap()["salt"] == before);
    assert_eq!(world.secret("es").unwrap()["k"], "v");
    operator.end().await;
}

#[tokio::test]
async fn a_backup_does_not_bring_back_a_revoked_token() {
    for creation in ["Owner", "Orphan"] {
        let mut world = fixture();
        let tokens = Tokens::install(&mut world);
        world.api.put(
            ES,
            "ns",
            "es",
            with(generated("Token", "t", "1h"), "target", json!({"creationPolicy": creation})),
        );
        let operator = world.start("operator", |_| {}).await;
        let backup = world.api.get(SECRETS, "ns", "es").unwrap();
        world.pass(seconds(3 * 3600 + 600)).await;

        world.api.edit(SECRETS, "ns", "es", |secret| {
            secret["data"] = backup["data"].clone();
            secret["metadata"]["annotations"] = backup["metadata"]["annotations"].clone();
        });
        world.settle().await;

        let token: u64 = world.secret("es").unwrap()["token"].parse().unwrap();
        assert!(tokens.0.lock().live.contains(&token), "{creation} {token}");
        operator.end().await;
    }
}

#[tokio::test]
async fn a_random_value_of_a_template_outlasts_the_loss_of_the_metadata() {
    let world = fixture();
    let template = json!({"data": {"salt": "{{ randAlphaNum 16 }}"}});
    world.api.put(ES, "ns", "es", once(reading(json!({"template": template}))));
    let operator = world.start("operator", |_| {}).await;
    let before = world.secret("es");

    world.api.edit(SECRETS, "ns", "es", |secret| {
        secret["metadata"]["labels"] = json!({});
        secret["metadata"]["annotations"] = json!({});
    });
    world.pass(seconds(5)).await;
    assert!(world.secret("es") == before);
    assert_eq!(state(&world, "es"), SYNCED);
    operator.end().await;
}

#[tokio::test]
async fn a_removed_generator_loses_no_password_at_a_later_repair() {
    let world = fixture();
    let plain = once(reading(json!({})));
    world.api.put(
        ES,
        "ns",
        "es",
        with(plain.clone(), "dataFrom", password(json!({}))["spec"]["dataFrom"].clone()),
    );
    let operator = world.start("operator", |_| {}).await;
    let before = world.secret("es").unwrap()["password"].clone();

    world.api.edit(ES, "ns", "es", |es| es["spec"] = plain["spec"].clone());
    world.api.edit(SECRETS, "ns", "es", |secret| secret["data"]["k"] = encode("x").into());
    world.pass(seconds(5)).await;
    assert!(world.secret("es.replaced").unwrap()["password"] == before);
    assert_eq!((contents(world.secret("es")).as_str(), state(&world, "es").as_str()), ("k=v", SYNCED));
    operator.end().await;
}

#[tokio::test]
async fn a_generic_target_keeps_a_lasting_password_after_an_edit_or_a_lost_status() {
    for creation in ["Owner", "Orphan"] {
        let mut world = fixture();
        world.options.generic_targets = true;
        world.api.put(
            ES,
            "ns",
            "es",
            password(json!({"creationPolicy": creation, "manifest": config_map()})),
        );
        let mut operator = world.start("operator", |_| {}).await;
        let value = || world.api.get("configmaps", "ns", "es").unwrap()["data"]["password"].clone();
        let before = value();
        assert!(before.is_string());

        if creation == "Owner" {
            world.api.edit("configmaps", "ns", "es", |target| target["data"]["user"] = "app".into());
        } else {
            operator.end().await;
            world.api.edit(ES, "ns", "es", |es| es["status"] = json!({}));
            operator = world.start("operator", |_| {}).await;
        }
        world.pass(seconds(5)).await;
        assert!(value() == before, "{creation}");

        assert_eq!(state(&world, "es"), "True ResourceSynced");
        operator.end().await;
    }
}

#[tokio::test]
async fn a_restored_status_of_a_later_generation_is_no_edit() {
    for policy in ["OnChange", "Periodic"] {
        let world = fixture();
        world.api.put(ES, "ns", "es", with(rotating(json!({})), "refreshPolicy", json!(policy)));
        let operator = world.start("operator", |_| {}).await;
        world.api.edit(ES, "ns", "es", |es| es["spec"]["refreshInterval"] = "2h".into());
        world.pass(seconds(5)).await;

        let before = world.secret("es");
        let backup = object(&world, "es");
        let mut secret = world.api.get(SECRETS, "ns", "es").unwrap();
        world.api.delete_object(ES, "ns", "es");
        world.pass_collecting(seconds(5)).await;
        operator.end().await;

        secret["metadata"]["ownerReferences"] = Json::Null;
        world.api.put(SECRETS, "ns", "es", secret);
        world.api.put(ES, "ns", "es", backup);
        let operator = world.start("operator", |_| {}).await;
        world.pass(seconds(5)).await;

        assert!(world.secret("es") == before, "{policy}");
        assert_eq!(state(&world, "es"), SYNCED, "{policy}");

        world.api.edit(ES, "ns", "es", |es| es["metadata"]["annotations"] = json!({"force-sync": "1"}));
        world.pass(seconds(5)).await;
        assert!(world.secret("es") != before, "{policy}");
        operator.end().await;
    }
}

#[tokio::test]
async fn a_restored_status_keeps_a_password_but_no_revoked_token() {
    for policy in ["Periodic", "CreatedOnce"] {
        let mut world = fixture();
        let tokens = Tokens::install(&mut world);
        let mut es = with(generated("Token", "t", "1h"), "refreshPolicy", json!(policy));
        es["spec"]["dataFrom"]
            .as_array_mut()
            .unwrap()
            .push(rotating(json!({}))["spec"]["dataFrom"][0].clone());
        if policy == "Periodic" {
            es["spec"]["target"] = json!({"template": {"data": {"token": "{{ .token }}", "password": "{{ b64enc .password }}"}}});
        }
        world.api.put(ES, "ns", "es", es);
        let operator = world.start("operator", |_| {}).await;

        let before = world.secret("es").unwrap();
        let backup = object(&world, "es");
        let mut secret = world.api.get(SECRETS, "ns", "es").unwrap();
        world.api.delete_object(ES, "ns", "es");
        world.pass_collecting(seconds(61)).await;
        operator.end().await;
        assert!(tokens.0.lock().live.is_empty(), "{policy}");

        secret["metadata"]["ownerReferences"] = Json::Null;
        world.api.put(SECRETS, "ns", "es", secret);
        world.api.put(ES, "ns", "es", backup);
        let report = rehearse(world.config("plan")).await.unwrap();
        assert!(!report.is_unchanged(), "{policy}");

        let operator = world.start("operator", |_| {}).await;
        world.pass(seconds(5)).await;
        let after = world.secret("es").unwrap();
        assert!(after["password"] == before["password"], "{policy}");
        assert_eq!((after["token"].as_str(), state(&world, "es").as_str()), ("2", SYNCED), "{policy}");
        operator.end().await;
    }
}

/// Builds ExternalSecrets whose token no refresh can replace, because their target is immutable.
fn with_irreplaceable_token() -> Vec<Json> {
    let immutable = with(generated("Token", "t", "24h"), "target", json!({"immutable": true}));
    ["Periodic", "CreatedOnce"].map(|it| with(immutable.clone(), "refreshPolicy", json!(it))).into()
}

#[tokio::test]
async fn a_restored_token_that_cannot_be_replaced_is_not_ready() {
    for (index, es) in with_irreplaceable_token().into_iter().enumerate() {
        for (has_status, is_vouched_for) in [(false, false), (false, true), (true, false), (true, true)] {
            let mut world = fixture();
            let case = format!("{index} {has_status} {is_vouched_for}");
            Tokens::install(&mut world);
            world.api.put(ES, "ns", "es", es.clone());
            let mut operator = world.start("operator", |_| {}).await;

            let before = world.secret("es");
            let backup = object(&world, "es");
            let mut secret = world.api.get(SECRETS, "ns", "es").unwrap();
            world.api.delete_object(ES, "ns", "es");
            world.pass_collecting(seconds(61)).await;

            secret["metadata"]["ownerReferences"] = Json::Null;
            world.api.put(SECRETS, "ns", "es", secret);
            world.api.put(ES, "ns", "es", if has_status { backup } else { es.clone() });

            for _ in 0..2 {
                world.pass(seconds(600)).await;
                assert_eq!(state(&world, "es"), "False TokenUnverified", "{case}");
                operator.end().await;
                operator = world.start("operator", |_| {}).await;
            }

            let uid = object(&world, "es")["metadata"]["uid"].clone();
            match is_vouched_for {
                true => world.api.edit(SECRETS, "ns", "es", |it| {
                    it["metadata"]["annotations"]["coffer.dev/token-verified"] = uid;
                }),
                false => world.api.delete_object(SECRETS, "ns", "es"),
            }
            world.pass(seconds(600)).await;
            assert_eq!(state(&world, "es"), SYNCED, "{case}: {}", message(&world, "es"));
            assert_eq!(world.secret("es") == before, is_vouched_for, "{case}");
            operator.end().await;
        }
    }
}

#[tokio::test]
async fn the_token_of_a_predecessor_is_ready_while_its_generator_state_exists() {
    for (index, mut es) in with_irreplaceable_token().into_iter().enumerate() {
        let mut world = fixture();
        let tokens = Tokens::install(&mut world);
        es["spec"]["target"]["creationPolicy"] = "Orphan".into();
        world.api.put(ES, "ns", "es", es.clone());
        let operator = world.start("operator", |_| {}).await;

        let outdated = json!({"entries": {"0": {"since": "2001-01-01T00:00:00Z", "state": "revoked"}}});
        world.api.edit(SECRETS, "ns", "es", |it| {
            it["metadata"]["annotations"][credentials::annotation("former")] = outdated.to_string().into();
        });

        world.api.delete_object(ES, "ns", "es");
        world.pass_collecting(seconds(61)).await;
        world.api.put(ES, "ns", "es", es);
        world.pass(seconds(600)).await;

        assert_eq!(state(&world, "es"), SYNCED, "{index}");
        assert!(!message(&world, "es").contains("backup") && tokens.0.lock().live.contains(&1), "{index}");
        operator.end().await;
    }
}

#[tokio::test]
async fn an_edit_of_the_target_policies_keeps_a_password() {
    for policy in ["OnChange", "Periodic"] {
        for template in [Json::Null, json!({"data": {"encoded": "{{ b64enc .password }}"}})] {
            let world = fixture();
            let es = with(rotating(json!({"template": template})), "refreshPolicy", json!(policy));
            world.api.put(ES, "ns", "es", es);
            let operator = world.start("operator", |_| {}).await;
            let before = world.secret("es");

            for (field, value) in [
                ("creationPolicy", "Orphan"),
                ("creationPolicy", "None"),
                ("creationPolicy", "Owner"),
                ("deletionPolicy", "Delete"),
                ("name", "es"),
                ("immutable", "false"),
            ] {
                world.api.edit(ES, "ns", "es", |es| {
                    es["spec"]["target"][field] = value.parse().unwrap_or_else(|_| json!(value));
                    let applied = json!({"spec": es["spec"]}).to_string();
                    es["metadata"]["annotations"] =
                        json!({"kubectl.kubernetes.io/last-applied-configuration": applied});
                });
                world.pass(seconds(5)).await;
                assert!(world.secret("es") == before, "{policy} {template} {value}");
                assert_eq!(state(&world, "es"), SYNCED, "{policy} {template} {value}");
            }

            for name in
                ["argocd.argoproj.io/tracking-id", "meta.helm.sh/release-name", "helm.sh/resource-policy"]
            {
                world.api.edit(ES, "ns", "es", |es| es["metadata"]["annotations"][name] = "x".into());
                world.pass(seconds(5)).await;
                assert!(world.secret("es") == before, "{policy} {template} {name}");
            }

            world.api.edit(ES, "ns", "es", |es| es["metadata"]["annotations"] = json!({"force-sync": "1"}));
            world.settle().await;
            assert!(world.secret("es") != before, "{policy} {template}");
            operator.end().await;
        }
    }
}

#[tokio::test]
async fn dropping_the_defaults_of_an_older_crd_keeps_a_password() {
    let world = fixture();
    world.store("s", json!({}));
    world.remote.set("k", "v");
    let entry = |remote: Json| json!([{"secretKey": "k", "remoteRef": remote}]);
    let defaulted = json!({"key": "k", "conversionStrategy": "Default", "decodingStrategy": "None", "metadataPolicy": "None"});
    let es = with(with(rotating(json!({})), "refreshPolicy", json!("OnChange")), "data", entry(defaulted));
    world.api.put(ES, "ns", "es", with(es, "secretStoreRef", json!({"name": "s"})));
    let operator = world.start("operator", |_| {}).await;
    let before = world.secret("es");

    world.api.edit(ES, "ns", "es", |es| es["spec"]["data"] = entry(json!({"key": "k"})));
    world.pass(seconds(5)).await;
    assert!(before.is_some() && world.secret("es") == before);
    assert_eq!(state(&world, "es"), SYNCED);
    operator.end().await;
}

#[tokio::test]
async fn the_plan_shows_a_release_and_a_deletion() {
    let world = fixture();
    world.api.put(ES, "ns", "es", password(json!({})));
    world.start("operator", |_| {}).await.end().await;

    let plan = async || {
        let plan = rehearse(world.config("plan")).await.unwrap();
        json!([plan.items[0].verdict, plan.items[0].keys])
    };
    let policy = |name: &str| {
        world.api.edit(ES, "ns", "es", |it| it["spec"]["target"]["creationPolicy"] = name.into())
    };

    policy("Orphan");
    assert_eq!(plan().await, json!(["wouldChange", ["/ownerReferences"]]));
    policy("Owner");

    world.api.delete_object(ES, "ns", "es");
    assert_eq!(plan().await, json!(["wouldBeDeleted", []]));
}

#[tokio::test]
async fn undoing_a_typo_in_the_name_of_the_target_revokes_no_token() {
    let mut world = fixture();
    let tokens = Tokens::install(&mut world);
    world.api.put(ES, "ns", "es", once(generated("Token", "t", "1h")));
    let operator = world.start("operator", |_| {}).await;

    for name in ["typo", "es"] {
        world.api.edit(ES, "ns", "es", |it| it["spec"]["target"] = json!({"name": name}));
        world.pass_collecting(seconds(600)).await;
    }
    assert_eq!((tokens.live(), state(&world, "es").as_str()), (vec![1, 2, 3], SYNCED));
    operator.end().await;
}
