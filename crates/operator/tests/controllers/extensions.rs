//! The plan and the hand-back name the objects that work only under Coffer.

use coffer_operator::hand_back;
use serde_json::json;

use crate::central_login::{CLUSTER_GENERATORS, ecr_generator};
use crate::exchange::{WEBHOOKS, exchanging};
use crate::optional::optional;
use crate::target_world::{fixture, reading};
use crate::world::{ES, STORES, generated, rehearse};

#[tokio::test]
async fn the_plan_and_the_hand_back_name_every_user_of_a_feature_that_eso_lacks() {
    let world = fixture();
    world.api.put(ES, "ns", "optional", optional(reading(json!({})), "k"));
    world.api.put(ES, "ns", "plain", reading(json!({})));
    // The generators come later, so that none of them runs.
    world.start("operator", |_| {}).await.end().await;

    let mut expiring = exchanging("broker.test");
    expiring["metadata"]["annotations"] = json!({"coffer.dev/expires": "$.expires_in"});
    for (plural, kind, name, generator) in [
        (CLUSTER_GENERATORS, "ClusterGenerator", "central", ecr_generator()),
        (WEBHOOKS, "Webhook", "exchange", exchanging("broker.test")),
        (WEBHOOKS, "Webhook", "expiring", expiring),
        (WEBHOOKS, "Webhook", "plain-webhook", json!({"spec": exchanging("broker.test")["spec"]})),
        (
            "stssessiontokens",
            "STSSessionToken",
            "role",
            json!({"spec": {"region": "eu-west-1", "role": "a"}}),
        ),
        ("stssessiontokens", "STSSessionToken", "user", json!({"spec": {"region": "eu-west-1"}})),
    ] {
        world.api.put(plural, if plural == CLUSTER_GENERATORS { "" } else { "ns" }, name, generator);
        world.api.put(ES, "ns", name, generated(kind, name, "1h"));
    }
    for method in ["jwt", "userPass"] {
        let provider = json!({"openBao": {"server": "https://bao.test", "auth": {method: {}}}});
        world.api.put(STORES, "ns", &method.to_lowercase(), json!({"spec": {"provider": provider}}));
    }
    let selector = json!({"generatorRef": {"kind": "Webhook", "name": "exchange"}});
    world.api.put(
        "pushsecrets",
        "ns",
        "push",
        json!({"spec": {"secretStoreRefs": [{"name": "s"}], "selector": selector}}),
    );

    let report = rehearse(world.config("plan")).await.unwrap();
    let named = report.extensions.iter().map(|it| format!("{}/{} {:?}", it.kind, it.name, it.feature));
    let expected = [
        "ExternalSecret/central CentralLogin",
        "ExternalSecret/exchange ShortLivedToken",
        "ExternalSecret/expiring ShortLivedToken",
        "ExternalSecret/optional OptionalEntries",
        "ExternalSecret/role ShortLivedToken",
        "PushSecret/push ShortLivedToken",
        "SecretStore/jwt OpenBaoLogin",
    ];
    assert_eq!(Vec::from_iter(named), expected);

    let handed = hand_back::run(world.config("hand-back"), true).await.unwrap();
    for extension in &report.extensions {
        let object = format!("{}/{}", extension.kind, extension.name);
        let entry = handed.items.iter().find(|it| it.object == object && it.detail == extension.detail);
        assert_eq!(entry.map(|it| it.result), Some(hand_back::Outcome::AtRisk), "{object}");
    }
    assert!(handed.items.iter().all(|it| it.object != "ExternalSecret/plain"));

    world.api.forbid(WEBHOOKS);
    let handed = hand_back::run(world.config("hand-back"), true).await.unwrap();
    let unchecked = handed.items.iter().filter(|it| it.result == hand_back::Outcome::NotChecked);
    assert_eq!(
        Vec::from_iter(unchecked.map(|it| it.object.as_str())),
        [
            "ExternalSecret/exchange",
            "ExternalSecret/expiring",
            "ExternalSecret/plain-webhook",
            "PushSecret/push"
        ]
    );
}
