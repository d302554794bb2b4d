//! A password that is not due outlasts a hand-over, and the edits that follow its restore.

use serde_json::{Value as Json, json};

use crate::successors::replace_old;
use crate::target_world::{SYNCED, config_map, delete_orphaning, fixture, once, owners, state};
use crate::world::{ES, SECRETS, World, encode, external_secret, generated, remote_key, seconds, with};

/// Builds an ExternalSecret that generates a password into the Secret `t` once a year.
fn yearly(generator: &str) -> Json {
    with(generated("Password", generator, "8760h"), "target", json!({"name": "t"}))
}

fn on_change(object: Json) -> Json {
    with(object, "refreshPolicy", json!("OnChange"))
}

/// Sets one field of an ExternalSecret's `spec.target`.
fn targeting(mut object: Json, field: &str, value: Json) -> Json {
    object["spec"]["target"][field] = value;
    object
}

/// Gives an ExternalSecret a template that delivers the password only in base64.
fn encoding(object: Json) -> Json {
    targeting(object, "template", json!({"data": {"auth": "{{ b64enc .password }}"}}))
}

async fn edit(world: &World, change: impl FnOnce(&mut Json)) {
    world.api.edit(ES, "ns", "es", change);
    world.pass(seconds(5)).await;
}

async fn force_sync(world: &World, value: &str) {
    edit(world, |es| es["metadata"]["annotations"]["force-sync"] = value.into()).await;
}

/// Applies `backup` over the Secret `t`, as `kubectl apply` does.
async fn restore(world: &World, backup: &Json) {
    world.api.edit(SECRETS, "ns", "t", |secret| {
        secret["data"] = backup["data"].clone();
        for (name, value) in backup["metadata"]["annotations"].as_object().unwrap() {
            secret["metadata"]["annotations"][name] = value.clone();
        }
    });
    world.pass(seconds(5)).await;
}

/// Asserts that edits of labels, tracking annotations and the creation policy keep the values of `t`, and that
/// a `force-sync` replaces them.
async fn outlasts_harmless_edits(world: &World, case: &str) {
    let before = world.secret("t");
    let edits: [fn(&mut Json); 3] = [
        |es| es["metadata"]["labels"] = json!({"version": "2"}),
        |es| es["metadata"]["annotations"]["argocd.argoproj.io/tracking-id"] = "x".into(),
        |es| es["spec"]["target"]["creationPolicy"] = "Orphan".into(),
    ];

    for (index, change) in edits.into_iter().enumerate() {
        edit(world, change).await;
        assert_eq!(
            (state(world, "es").as_str(), world.secret("t") == before),
            (SYNCED, true),
            "{case} {index}"
        );
    }

    force_sync(world, "last").await;
    assert!(world.secret("t") != before, "{case}");
}

#[tokio::test]
async fn a_restored_password_outlasts_harmless_edits() {
    let orphan = targeting(yearly("p"), "creationPolicy", json!("Orphan"));
    for es in [yearly("p"), on_change(yearly("p")), encoding(yearly("p")), on_change(encoding(orphan))] {
        for loss in ["prune", "rename", "force-sync", "due"] {
            if loss == "due" && es["spec"]["refreshPolicy"] == "OnChange" {
                continue;
            }
            let world = fixture();
            let case = format!("{loss} {es}");
            let name = if loss == "rename" { "old" } else { "es" };
            let interval = if loss == "due" { "2h" } else { "8760h" };
            world.api.put(ES, "ns", name, with(es.clone(), "refreshInterval", json!(interval)));
            let operator = world.start("operator", |_| {}).await;
            let before = world.secret("t");
            let backup = world.api.get(SECRETS, "ns", "t").unwrap();
            world.pass(seconds(60)).await;

            match loss {
                "force-sync" => force_sync(&world, "first").await,
                "due" => world.pass(seconds(7200)).await,
                _ => {
                    world.api.delete_object(ES, "ns", name);
                    world.pass_collecting(seconds(5)).await;
                    if world.secret("t").is_some() {
                        world.api.delete_object(SECRETS, "ns", "t");
                        world.settle().await;
                    }
                    if loss == "rename" {
                        world.api.delete_object(SECRETS, "ns", "t.generated");
                    }
                    world.api.put(ES, "ns", "es", es.clone());
                    world.pass(seconds(5)).await;
                }
            }
            assert!(world.secret("t") != before, "{case}");

            restore(&world, &backup).await;
            operator.end().await;
            let operator = world.start("operator", |_| {}).await;
            assert!(world.secret("t") == before, "{case}");

            outlasts_harmless_edits(&world, &case).await;
            operator.end().await;
        }
    }
}

#[tokio::test]
async fn a_restored_password_outlasts_undoing_the_edit_that_replaced_it() {
    for es in [yearly("p"), on_change(yearly("p"))] {
        let world = fixture();
        world.api.put(ES, "ns", "es", es.clone());
        let operator = world.start("operator", |_| {}).await;
        let before = world.secret("t");
        let backup = world.api.get(SECRETS, "ns", "t").unwrap();

        edit(&world, |es| es["spec"]["target"]["template"] = json!({"data": {"pw": "{{ .password }}"}}))
            .await;
        restore(&world, &backup).await;
        edit(&world, |it| it["spec"] = es["spec"].clone()).await;

        assert!(world.secret("t") == before, "{es}");
        outlasts_harmless_edits(&world, &es.to_string()).await;
        operator.end().await;
    }
}

#[tokio::test]
async fn an_inherited_encoded_password_outlasts_harmless_edits() {
    for name in ["es", "old"] {
        let world = fixture();
        let es = encoding(targeting(yearly("p"), "creationPolicy", json!("Orphan")));
        world.api.put(ES, "ns", name, es.clone());
        let operator = world.start("operator", |_| {}).await;
        let before = world.secret("t");

        delete_orphaning(&world, name, "t").await;
        world.api.put(ES, "ns", "es", es);
        world.pass(seconds(5)).await;
        assert!(world.secret("t") == before, "{name}");

        outlasts_harmless_edits(&world, name).await;
        operator.end().await;
    }
}

#[tokio::test]
async fn a_hand_over_keeps_or_copies_a_password() {
    let typed = |object| targeting(object, "template", json!({"type": "kubernetes.io/basic-auth"}));
    let stored = with(
        external_secret("s", "1h", &[remote_key("k").as_key("password")]),
        "target",
        json!({"name": "t"}),
    );
    for (new, holder) in [
        (yearly("p"), "t"),
        (once(yearly("p")), "t"),
        (on_change(yearly("p")), "t"),
        (typed(yearly("p")), "t"),
        (yearly("q"), "t.replaced"),
        (typed(yearly("q")), "t.replaced"),
        (targeting(yearly("q"), "immutable", json!(true)), "t.replaced"),
        (targeting(yearly("q"), "creationPolicy", json!("CreateOrMerge")), "t.replaced"),
        (stored, "t.replaced"),
    ] {
        let world = fixture();
        world.api.put("passwords", "ns", "q", json!({"spec": {"length": 24}}));
        world.api.put(ES, "ns", "old", yearly("p"));
        let operator = world.start("operator", |_| {}).await;
        let before = world.secret("t");

        replace_old(&world, new.clone()).await;
        assert_eq!((state(&world, "es").as_str(), world.secret(holder) == before), (SYNCED, true), "{new}");
        if new == yearly("p") {
            assert!(owners(&world, "t").contains(&"es".to_owned()), "{new}");
            outlasts_harmless_edits(&world, &new.to_string()).await;
        }
        operator.end().await;
    }
}

#[tokio::test]
async fn an_edit_of_the_sync_windows_replaces_no_password() {
    for es in [yearly("p"), encoding(yearly("p"))] {
        let world = fixture();
        world.api.put(ES, "ns", "es", es.clone());
        let operator = world.start("operator", |_| {}).await;
        let before = world.secret("t");

        let windows = |it: &str| json!({"kind": "allow", "windows": [{"schedule": it, "duration": "1h"}]});
        for windows in [windows("0 3 * * *"), windows("0 9 * * *"), Json::Null] {
            edit(&world, |es| es["spec"]["syncWindows"] = windows).await;
            assert_eq!((state(&world, "es").as_str(), world.secret("t") == before), (SYNCED, true), "{es}");
        }

        outlasts_harmless_edits(&world, &es.to_string()).await;
        operator.end().await;
    }
}

#[tokio::test]
async fn the_metadata_of_a_template_is_applied_without_a_new_password() {
    let merging = targeting(encoding(yearly("p")), "creationPolicy", json!("CreateOrMerge"));
    for es in [
        yearly("p"),
        on_change(yearly("p")),
        encoding(yearly("p")),
        on_change(encoding(yearly("p"))),
        merging,
    ] {
        let world = fixture();
        world.api.put(ES, "ns", "es", es.clone());
        let operator = world.start("operator", |_| {}).await;
        let before = world.secret("t");

        world.api.edit(SECRETS, "ns", "t", |it| it["metadata"]["labels"]["foreign"] = "x".into());
        for version in [Some("app-1.0.0"), Some("app-1.0.1"), None, Some("app-2")] {
            let mut spec = es["spec"].clone();
            if let Some(version) = version {
                let entries = json!({"helm.sh/chart": version});
                spec["target"]["template"]["metadata"] = json!({"labels": entries, "annotations": entries});
            }
            edit(&world, |es| es["spec"] = spec).await;
            let case = format!("{version:?} {es}");
            assert_eq!((state(&world, "es").as_str(), world.secret("t") == before), (SYNCED, true), "{case}");
            let metadata = &world.api.get(SECRETS, "ns", "t").unwrap()["metadata"];
            let shown = ["labels", "annotations"].map(|it| metadata[it]["helm.sh/chart"].as_str());
            assert_eq!((shown, metadata["labels"]["foreign"].as_str()), ([version; 2], Some("x")), "{case}");
        }

        outlasts_harmless_edits(&world, &es.to_string()).await;
        operator.end().await;
    }
}

#[tokio::test]
async fn an_annotation_that_is_rendered_from_an_encoded_password_stays_true() {
    let world = fixture();
    let mut es = encoding(yearly("p"));
    es["spec"]["target"]["template"]["metadata"]["annotations"] = json!({"length": "{{ len .password }}"});
    world.api.put(ES, "ns", "es", es);
    let operator = world.start("operator", |_| {}).await;
    let length = || world.api.get(SECRETS, "ns", "t").unwrap()["metadata"]["annotations"]["length"].clone();
    let before = (world.secret("t"), length());

    edit(&world, |es| es["spec"]["target"]["template"]["metadata"]["labels"] = json!({"chart": "2"})).await;
    assert!((world.secret("t"), length()) == before);

    edit(&world, |es| {
        es["spec"]["target"]["template"]["metadata"]["annotations"]["length"] = "{{ len .password }}!".into();
    })
    .await;
    assert_eq!(length(), format!("{}!", before.1.as_str().unwrap()));
    operator.end().await;
}

#[tokio::test]
async fn a_corrected_target_name_brings_no_stray_password() {
    for is_handed_over in [true, false] {
        let world = fixture();
        world.api.put(ES, "ns", "old", yearly("p"));
        world.api.put(ES, "ns", "es", targeting(yearly("p"), "name", json!("stray")));
        let operator = world.start("operator", |_| {}).await;
        let before = (world.secret("t"), world.secret("stray"));

        if !is_handed_over {
            delete_orphaning(&world, "old", "t").await;
        }
        edit(&world, |es| es["spec"]["target"]["name"] = "t".into()).await;
        if is_handed_over {
            world.api.delete_object(ES, "ns", "old");
        }
        world.pass_collecting(seconds(600)).await;

        assert!((world.secret("t"), world.secret("stray.replaced")) == before, "{is_handed_over}");
        assert_eq!(state(&world, "es"), SYNCED);
        operator.end().await;
    }
}

#[tokio::test]
async fn an_edited_password_stays_until_a_new_one_is_requested() {
    for target in [json!({"name": "t"}), json!({"name": "t", "manifest": config_map()})] {
        let mut world = fixture();
        world.options.generic_targets = true;
        let (plural, text) = if target["manifest"].is_null() {
            (SECRETS, encode("restored"))
        } else {
            ("configmaps", "x".into())
        };
        world.api.put(ES, "ns", "es", with(yearly("p"), "target", target));
        let operator = world.start("operator", |_| {}).await;
        let value = || world.api.get(plural, "ns", "t").unwrap()["data"]["password"].clone();
        let generated = value();
        let is_ready = || state(&world, "es").starts_with("True");

        for edited in [json!(text), generated, json!(text)] {
            world.api.edit(plural, "ns", "t", |it| it["data"]["password"] = edited.clone());
            world.pass(seconds(600)).await;
            assert_eq!((is_ready(), value() == edited), (true, true), "{plural}");
        }

        force_sync(&world, "1").await;
        assert_eq!((is_ready(), value() == text), (true, false), "{plural}");
        operator.end().await;
    }
}

#[tokio::test]
async fn a_manifest_that_drops_or_replaces_a_password_brings_no_new_one() {
    let drop: fn(&mut Json) = |it| it["data"] = json!({"other": encode("x")});
    let replace: fn(&mut Json) = |it| {
        it["data"]["password"] = encode("restored").into();
        it["metadata"]["annotations"] = json!({});
    };
    for (change, is_put_back) in [(drop, true), (replace, false)] {
        let world = fixture();

        world.api.put(ES, "ns", "es", yearly("p"));
        let operator = world.start("operator", |_| {}).await;
        let password = || world.secret("t").unwrap().remove("password");
        let kept = if is_put_back { password() } else { Some("restored".to_owned()) };

        world.api.edit(SECRETS, "ns", "t", change);
        world.pass(seconds(600)).await;
        assert_eq!((state(&world, "es").as_str(), password() == kept), (SYNCED, true));
        operator.end().await;
    }
}

#[tokio::test]
async fn a_merge_target_that_is_created_again_gets_a_new_password() {
    let world = fixture();
    let theirs = json!({"data": {"other": encode("x")}});
    world.api.put(SECRETS, "ns", "t", theirs.clone());
    world.api.put(ES, "ns", "es", targeting(yearly("p"), "creationPolicy", json!("Merge")));
    let operator = world.start("operator", |_| {}).await;
    world.pass(seconds(600)).await;

    world.api.delete_object(SECRETS, "ns", "t");
    world.pass(seconds(5)).await;
    world.api.put(SECRETS, "ns", "t", theirs);
    world.pass(seconds(60)).await;

    assert_eq!((state(&world, "es").as_str(), world.secret("t").unwrap().len()), (SYNCED, 2));
    operator.end().await;
}
