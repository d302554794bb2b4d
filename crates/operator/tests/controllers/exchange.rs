//! A Webhook generator that exchanges a ServiceAccount's token for one that expires.

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine as _};
use coffer_operator::validation::check_names;
use coffer_sim::clock::SimClock;
use coffer_types::time::Clock as _;
use serde_json::{Value as Json, json};

use crate::central_login::{CLUSTER_GENERATORS, Edit};
use crate::service::{Request, Response, Service, answer};
use crate::target_world::{FAILED, SYNCED, message, state};
use crate::world::{ES, World, generated, seconds};
use coffer_sim::api::AUDIENCE;

pub(crate) const WEBHOOKS: &str = "webhooks";
const LIFETIME: i64 = 900;

/// Builds a Webhook generator that sends a token of the ServiceAccount `shop` to `host`.
pub(crate) fn exchanging(host: &str) -> Json {
    json!({
        "kind": "Webhook",
        "metadata": {"annotations": {
            "coffer.dev/identity": "shop audience=broker", "coffer.dev/expires": "$.auth.lease_duration",
        }},
        "spec": {
            "url": format!("https://{host}/login"), "method": "POST", "body": "{{ .identity.token }}",
            "result": {"jsonPath": "$.auth"},
        },
    })
}

/// Creates the ServiceAccount `shop`, with the label that lets a webhook use it.
pub(crate) fn put_account(world: &World, namespace: &str) {
    let metadata = json!({"labels": {"external-secrets.io/type": "webhook"}});
    world.api.put("serviceaccounts", namespace, "shop", json!({"metadata": metadata}));
}

/// Returns a handler that issues tokens. The value of each is the Unix time of its expiry.
fn broker(clock: &SimClock) -> impl Fn(&Request) -> Response + Send + use<> {
    let clock = clock.clone();
    move |_| {
        let token = (clock.now().as_second() + LIFETIME).to_string();
        Ok(answer(200, json!({"auth": {"token": token, "lease_duration": LIFETIME}})))
    }
}

/// Creates a world with a broker, the Webhook `generator`, and the ExternalSecret `es` that uses it.
fn world(generator: Json) -> (World, Service) {
    let mut world = World::new();
    let broker = broker(&world.clock);
    let service = Service::install(&mut world, broker);
    put_account(&world, "ns");
    world.api.put(WEBHOOKS, "ns", "login", generator);
    world.api.put(ES, "ns", "es", generated("Webhook", "login", "24h"));
    (world, service)
}

/// Returns the remaining lifetime of the token in the target.
fn seconds_left(world: &World) -> i64 {
    world.secret("es").unwrap()["token"].parse::<i64>().unwrap() - world.clock.now().as_second()
}

/// Decodes the claims of the ServiceAccount token that is the body of `request`.
fn claims(request: &Request) -> Json {
    let payload = request.body().split(|byte| *byte == b'.').nth(1).unwrap();
    serde_json::from_slice(&BASE64_URL_SAFE_NO_PAD.decode(payload).unwrap()).unwrap()
}

#[tokio::test]
async fn the_target_has_a_valid_token_across_expiries_an_outage_and_a_restart() {
    let (world, service) = world(exchanging("broker.test"));
    let pass_with_valid_token = async |time: u64| {
        for _ in 0..time / 10 {
            world.pass(seconds(10)).await;
            assert!(0 < seconds_left(&world));
        }
    };

    let operator = world.start("operator", |_| {}).await;
    let expected = json!({"sub": "ns:shop", "aud": ["broker"], "seconds": 600});
    assert_eq!(Vec::from_iter(service.take_requests().iter().map(claims)), [expected]);

    pass_with_valid_token(3030).await;
    assert_eq!(service.take_requests().len(), 5);

    operator.kill().await;
    let _operator = world.start("operator", |_| {}).await;
    assert_eq!(service.take_requests().len(), 0);

    service.respond_with(|_| Ok(answer(503, "")));
    let expiry = world.clock.now() + seconds(seconds_left(&world).unsigned_abs());
    pass_with_valid_token(680).await;
    assert_eq!(state(&world, "es"), FAILED);
    let until = format!("valid only until {}", coffer_types::time::rfc3339(expiry));
    assert!(message(&world, "es").ends_with(&until), "{}", message(&world, "es"));

    service.respond_with(broker(&world.clock));
    pass_with_valid_token(1000).await;
    assert_eq!(state(&world, "es"), SYNCED);
}

#[tokio::test]
async fn no_token_is_sent_without_the_label_or_for_the_api_server() {
    let api_server = format!("shop audience={AUDIENCE}");
    for (identity, expected) in [
        ("plain audience=broker", "needs the label external-secrets.io/type=webhook"),
        ("elsewhere audience=broker", "not found"),
        (&api_server, "the API server accepts the audience"),
        ("shop audience=https://kubernetes.default.svc", "must not name an audience of the API server"),
        ("shop", "must be a ServiceAccount and an audience"),
        ("other/shop audience=broker", "must be a ServiceAccount and an audience"),
    ] {
        let mut generator = exchanging("broker.test");
        generator["metadata"]["annotations"]["coffer.dev/identity"] = identity.into();
        let (world, service) = world(generator);
        world.api.put("serviceaccounts", "ns", "plain", json!({}));
        let labelled = world.api.get("serviceaccounts", "ns", "shop").unwrap();
        world.api.put("serviceaccounts", "other", "elsewhere", labelled);
        let _operator = world.start("operator", |_| {}).await;

        assert!(message(&world, "es").contains(expected), "{}", message(&world, "es"));
        assert_eq!((world.secret("es"), service.take_requests().len()), (None, 0), "{identity}");
    }
}

#[tokio::test]
async fn no_redirect_is_followed_with_the_token() {
    let (world, service) = world(exchanging("broker.test"));
    service.respond_with(|_| {
        let mut redirect = answer(307, "");
        redirect.headers.insert("location", "/elsewhere".parse().unwrap());
        Ok(redirect)
    });
    let _operator = world.start("operator", |_| {}).await;

    assert!(message(&world, "es").contains("307"), "{}", message(&world, "es"));
    assert_eq!(
        Vec::from_iter(service.take_requests().iter().map(|it| it.uri().path().to_owned())),
        ["/login"]
    );
}

#[tokio::test]
async fn an_expiry_is_a_lifetime_or_a_time_and_has_to_lie_ahead() {
    // The clock of the tests starts at the Unix time 1767323045.
    for (value, expected) in [
        (json!(3600), Ok(())),
        (json!("3600"), Ok(())),
        (json!(1_767_326_645), Ok(())),
        (json!(1_767_326_645_000_i64), Ok(())),
        (json!("2026-01-02T04:04:05Z"), Ok(())),
        (json!(0), Err("has already expired")),
        (json!("2026-01-01T00:00:00Z"), Err("has already expired")),
        (json!(-1), Err("neither a number of seconds nor a time")),
        (json!("hunter2"), Err("neither a number of seconds nor a time")),
        (Json::Null, Err("neither a number of seconds nor a time")),
        (json!({}), Err("no single string or number")),
    ] {
        let (world, service) = world(exchanging("broker.test"));
        let body = json!({"auth": {"token": "hunter2", "lease_duration": value}});
        service.respond_with(move |_| Ok(answer(200, &body)));
        let _operator = world.start("operator", |_| {}).await;

        let secret = world.api.get("secrets", "ns", "es");
        let message = message(&world, "es");
        match expected {
            Ok(()) => {
                assert!(secret.unwrap()["metadata"].to_string().contains("2026-01-02T04:04:05"), "{value}")
            }
            Err(part) => assert!(secret.is_none() && message.contains(part), "{value}: {message}"),
        }
        assert!(!message.contains("hunter2"), "{message}");
    }
}

#[tokio::test]
async fn an_edit_of_the_annotations_replaces_no_token() {
    let (world, service) = world(exchanging("broker.test"));
    let _operator = world.start("operator", |_| {}).await;
    service.take_requests();

    world.api.edit(WEBHOOKS, "ns", "login", |it| {
        it["metadata"]["annotations"]["coffer.dev/identity"] = "shop audience=next".into();
    });
    world.api.edit(ES, "ns", "es", |es| es["metadata"]["labels"] = json!({"causes": "a-refresh"}));
    world.pass(seconds(60)).await;
    assert_eq!(service.take_requests().len(), 0);

    world.pass(seconds(600)).await;
    assert_eq!(claims(&service.take_requests()[0])["aud"], json!(["next"]));
}

#[tokio::test]
async fn a_cluster_generator_uses_the_account_of_each_namespace() {
    let (world, service) = world(json!({}));
    let mut generator = exchanging("broker.test");
    generator["kind"] = "ClusterGenerator".into();
    generator["spec"] = json!({"kind": "Webhook", "generator": {"webhookSpec": generator["spec"]}});
    world.api.put(CLUSTER_GENERATORS, "", "login", generator);
    world.namespace("other", json!({}));
    put_account(&world, "other");
    for namespace in ["ns", "other"] {
        world.api.put(ES, namespace, "es", generated("ClusterGenerator", "login", "24h"));
    }
    let _operator = world.start("operator", |_| {}).await;

    let mut subjects = Vec::from_iter(service.take_requests().iter().map(|it| claims(it)["sub"].to_string()));
    subjects.sort();
    assert_eq!(subjects, [r#""ns:shop""#, r#""other:shop""#]);
}

#[test]
fn the_validator_names_a_setting_that_cannot_work() {
    let edits: [(Edit, &str); 5] = [
        (|it| it["metadata"]["annotations"]["coffer.dev/expires"] = "1h".into(), "must be a JSONPath"),
        (|it| it["metadata"]["annotations"]["coffer.dev/expires"] = "$.[".into(), "is not a valid JSONPath"),
        (|it| it["spec"]["secrets"] = json!([{"name": "identity"}]), "which one of the secrets has"),
        (|it| it["kind"] = "Password".into(), "it belongs in the metadata of a Webhook generator"),
        (|it| it["kind"] = "ClusterGenerator".into(), "it needs the kind Webhook"),
    ];

    assert_eq!(check_names(&exchanging("broker.test")), []);
    for (edit, expected) in edits {
        let mut generator = exchanging("broker.test");
        edit(&mut generator);
        let problems = check_names(&generator);
        assert!(
            problems.first().is_some_and(|it| it.to_string().contains(expected)),
            "{expected}: {problems:?}"
        );
    }
}
