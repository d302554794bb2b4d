//! A refresh that comes before the interval is over neither replaces nor revokes more than it has to.

use serde_json::json;

use crate::generators::Tokens;
use crate::push_world::{PUSHES, Pushing, push_secret, source_key};
use crate::target_world::{SYNCED, fixture, state};
use crate::world::{ES, SECRETS, contents, encode, generated, seconds, with};

#[tokio::test]
async fn an_early_refresh_keeps_a_token_or_a_random_value() {
    for text in ["{{ .token }}", "{{ b64enc .token }}", "{{ .user }}:{{ .token }} {{ randAlphaNum 16 }}"] {
        let mut world = fixture();
        let tokens = Tokens::install(&mut world);
        world.api.put("tokens", "ns", "t", json!({"spec": {"user": "deploy"}}));
        world.api.put("tokens", "ns", "short", json!({"spec": {"seconds": 600}}));
        let template = json!({"data": {"kept": text, "lease": "{{ .lease }}"}});
        let mut object = with(generated("Token", "t", "720h"), "target", json!({"template": template}));
        object["spec"]["dataFrom"].as_array_mut().unwrap().push(json!({
            "sourceRef": {"generatorRef": {"kind": "Token", "name": "short"}},
            "rewrite": [{"regexp": {"source": "token", "target": "lease"}}],
        }));
        world.api.put(ES, "ns", "es", object);

        let operator = world.start("operator", |_| {}).await;
        let before = world.secret("es").unwrap();

        world.pass(seconds(3600)).await;
        let after = world.secret("es").unwrap();
        let live = tokens.live();
        assert!(after["kept"] == before["kept"], "{text}");
        assert!(live.contains(&1) && live.len() <= 5, "{text} {live:?}");
        assert_eq!(state(&world, "es"), SYNCED, "{text}");
        assert!(after["lease"] != before["lease"], "{text}");
        operator.end().await;
    }
}

#[tokio::test]
async fn edits_and_repairs_revoke_no_token_within_an_interval_of_its_replacement() {
    for cause in ["edit", "repair", "push"] {
        let mut pushing = Pushing::new();
        let tokens = Tokens::install(&mut pushing.world);
        pushing.start().await;
        let world = &pushing.world;
        let plural = if cause == "push" { PUSHES } else { ES };

        let selector = json!({"generatorRef": {"kind": "Token", "name": "t"}});
        let push = with(
            with(push_secret(&[source_key("token").to("t")]), "selector", selector),
            "refreshInterval",
            json!("1h"),
        );
        world.api.put(plural, "ns", "it", if cause == "push" { push } else { generated("Token", "t", "1h") });
        // Token 2 is issued at 600 seconds, and token 8 an interval later.
        for round in 2..=8 {
            world.pass(seconds(600)).await;
            assert_eq!(tokens.0.lock().live, Vec::from_iter(1..round), "{cause}");
            let annotations = json!({"force-sync": round.to_string()});
            match cause {
                "repair" => world.api.delete_object(SECRETS, "ns", "it"),
                _ => world.api.edit(plural, "ns", "it", |it| it["metadata"]["annotations"] = annotations),
            }
        }

        world.pass(seconds(600)).await;
        assert_eq!(tokens.0.lock().live, Vec::from_iter(2..=8), "{cause}");
        world.pass(seconds(3200)).await;
        assert_eq!(tokens.0.lock().live, [8, 9], "{cause}");
    }
}

#[tokio::test]
async fn a_repair_keeps_all_values_of_a_partly_used_token() {
    for (text, expected) in [("{{ .token }}", "1"), ("{{ .user }}", "deploy-1")] {
        let mut world = fixture();
        Tokens::install(&mut world);
        world.api.put("tokens", "ns", "t", json!({"spec": {"user": "deploy"}}));
        let target = |text| json!({"template": {"data": {"login": text, "host": "db"}}});
        world.api.put(ES, "ns", "es", with(generated("Token", "t", "1h"), "target", target("{{ .token }}")));
        let operator = world.start("operator", |_| {}).await;

        world.api.edit(ES, "ns", "es", |es| {
            (es["spec"]["refreshInterval"], es["spec"]["target"]) = ("0s".into(), target(text));
        });
        world.pass(seconds(5)).await;

        world.api.edit(SECRETS, "ns", "es", |secret| secret["data"]["host"] = encode("x").into());
        world.pass(seconds(5)).await;
        assert_eq!(contents(world.secret("es")), format!("host=db login={expected}"));
        assert_eq!(state(&world, "es"), SYNCED);
        operator.end().await;
    }
}

#[tokio::test]
async fn pruning_and_applying_again_revokes_no_token_that_was_issued_once() {
    let mut world = fixture();
    let tokens = Tokens::install(&mut world);
    let object = with(generated("Token", "t", "0s"), "target", json!({"creationPolicy": "Orphan"}));
    let operator = world.start("operator", |_| {}).await;

    for _ in 0..4 {
        world.api.put(ES, "ns", "es", object.clone());
        world.pass_collecting(seconds(600)).await;
        world.api.delete_object(ES, "ns", "es");
        world.pass_collecting(seconds(600)).await;
    }
    assert_eq!(tokens.0.lock().live, [1, 2, 3, 4]);
    operator.end().await;
}
