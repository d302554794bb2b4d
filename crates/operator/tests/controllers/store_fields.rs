//! Logins and pushes through a store that has a field of a newer ESO, with the real webhook provider.

use std::sync::Arc;

use async_trait::async_trait;
use coffer_http::{Answer, Network, Options, Transport, TransportError};
use coffer_operator::OperatorConfig;
use coffer_providers::contract::{Ambient, StaticEnvironment};
use coffer_resolver::spec::ExternalSecret;
use coffer_resolver::{Config, compare, store_check};
use coffer_runtime::api::Api;
use http::Method;
use parking_lot::Mutex;
use serde_json::{Value as Json, json};

use crate::push_world::{PUSHES, push_secret, source_key};
use crate::world::{
    ES, Operator, SECRETS, STORES, World, contents, encode, external_secret, generated, rehearse, remote_key,
    seconds,
};

/// The simulated API server parses the path of the OpenAPI document as the object `v1` of this resource.
const OPENAPI: &str = "external-secrets.io";
const HOLD: &str = "SecretStore/s sets spec.provider.webhook.later, which Coffer does not know";

/// A webhook endpoint that stores one value.
#[derive(Clone, Default)]
struct Endpoint(Arc<Mutex<Option<String>>>);

impl Network for Endpoint {
    fn transport(&self, _: Options) -> Result<Arc<dyn Transport>, TransportError> {
        Ok(Arc::new(self.clone()))
    }
}

#[async_trait]
impl Transport for Endpoint {
    async fn exchange(&self, request: http::Request<Vec<u8>>) -> Result<Answer, TransportError> {
        let mut value = self.0.lock();
        if request.method() != Method::GET {
            *value =
                (request.method() == Method::POST).then(|| String::from_utf8(request.into_body()).unwrap());
        }
        let (status, body) = value.clone().map_or((404, String::new()), |value| (200, value));
        Ok(Answer { status, headers: http::HeaderMap::new(), body: body.into() })
    }
}

/// Starts an operator with the PushSecret `p`, whose webhook store has these further `fields`.
async fn start(fields: Json) -> (World, Endpoint, Operator) {
    let mut world = World::new();
    let endpoint = Endpoint::default();
    let environment = Arc::new(StaticEnvironment::default());
    world.options.ambient = Some(Ambient { network: Arc::new(endpoint.clone()), environment });
    set_store(&world, fields);
    world.api.put(SECRETS, "ns", "source", json!({"data": {"a": encode("1")}}));
    let operator = world.start("operator", |config| config.providers = coffer_providers::all()).await;
    world.api.put(PUSHES, "ns", "p", push_secret(&[source_key("a").to("db")]));
    (world, endpoint, operator)
}

fn set_store(world: &World, mut fields: Json) {
    (fields["url"], fields["result"]) =
        (json!("http://store.invalid/{{ or .remoteRef.remoteKey .remoteRef.key }}"), json!({}));
    world.api.put(STORES, "ns", "s", json!({"spec": {"provider": {"webhook": fields}}}));
}

/// Publishes an OpenAPI document in which the webhook provider has the field `later`, with this schema.
fn install_schema(world: &World, later: Json) {
    let path = ["later", "webhook", "provider", "spec"];
    let schema = path.into_iter().fold(later, |inner, name| json!({"properties": {name: inner}}));
    world.api.put(
        OPENAPI,
        "",
        "v1",
        json!({"components": {"schemas": {"io.external-secrets.v1.SecretStore": schema}}}),
    );
}

fn message(world: &World) -> String {
    world.api.get(PUSHES, "ns", "p").unwrap()["status"]["conditions"][0]["message"].to_string()
}

#[tokio::test]
async fn an_unknown_field_holds_a_push_and_is_planned_unless_it_has_its_default() {
    let nested = json!({"default": {}, "properties": {"mode": {"default": "Old"}}});
    for (schema, value, is_held) in [
        (json!({"default": "Old"}), json!("Old"), false),
        (json!({"default": "Old"}), json!("New"), true),
        (json!({}), json!("New"), true),
        (nested.clone(), json!({"mode": "Old"}), false),
        (nested, json!({"mode": "New"}), true),
    ] {
        let (world, endpoint, operator) = start(json!({"later": value})).await;
        install_schema(&world, schema);
        world.settle().await;
        assert_eq!(
            (endpoint.0.lock().is_none(), message(&world).contains(HOLD)),
            (is_held, is_held),
            "{}",
            message(&world)
        );

        let mut config = world.config("plan");
        config.providers = coffer_providers::all();
        let plan = rehearse(config).await.unwrap();
        assert_eq!(
            (!plan.is_unchanged(), json!(plan.push_secrets).to_string().contains(HOLD)),
            (is_held, is_held),
            "{plan:?}"
        );
        operator.end().await;
    }
}

#[tokio::test]
async fn a_deletion_waits_until_the_field_is_removed_and_reads_continue() {
    let (world, endpoint, operator) = start(json!({})).await;
    world.settle().await;
    assert!(world.api.take_requests().iter().all(|request| request.location.plural != OPENAPI));

    set_store(&world, json!({"later": "New"}));
    world.settle().await;
    world.api.delete_object(PUSHES, "ns", "p");
    world.api.put(ES, "ns", "e", external_secret("s", "1h", &[remote_key("db").as_key("k")]));
    world.pass(seconds(10)).await;
    assert!(endpoint.0.lock().is_some() && message(&world).contains(HOLD), "{}", message(&world));
    assert_eq!(contents(world.secret("e")), "k=1", "{}", world.events("e"));

    set_store(&world, json!({}));
    world.pass(seconds(30)).await;
    assert_eq!((endpoint.0.lock().clone(), world.api.get(PUSHES, "ns", "p")), (None, None));
    operator.end().await;
}

#[tokio::test]
async fn a_push_waits_until_the_defaults_can_be_read() {
    let (world, endpoint, operator) = start(json!({"later": "Old"})).await;
    world.pass(seconds(50)).await;
    assert!(message(&world).contains("cannot read the CRD's defaults"), "{}", message(&world));
    assert_eq!(
        world.api.take_requests().iter().filter(|request| request.location.plural == OPENAPI).count(),
        1
    );

    install_schema(&world, json!({"default": "Old"}));
    world.pass(seconds(80)).await;
    assert_eq!(endpoint.0.lock().as_deref(), Some("1"));
    operator.end().await;
}

/// Formats what `coffer store check` finds for the store `s`, and `coffer trace` for the ExternalSecret `e`.
async fn command_results(world: &World) -> [String; 2] {
    let OperatorConfig { client, clock, random, ambient, .. } = world.config("user");
    let ambient = ambient.unwrap();

    let mut config = Config::new(Api::new(client.clone()), clock.clone(), random.clone());
    config.ambient = ambient.clone();
    let owner = ExternalSecret::parse(&world.api.get(ES, "ns", "e").unwrap()).unwrap();
    let compared = compare::run(config, &owner, (&Default::default(), &Default::default())).await;

    let namespace = "ns".to_owned();
    let config = store_check::Config { clock, random, ambient, ambient_credentials: false, namespace };
    let checked = store_check::run(client, config, &world.api.get(STORES, "ns", "s").unwrap()).await;
    [format!("{:?}", checked.unwrap().steps), compared.err().map(|it| it.to_string()).unwrap_or_default()]
}

#[tokio::test]
async fn an_unknown_field_holds_the_login_that_it_is_part_of_unless_it_has_its_default() {
    for (value, is_held) in [("Old", false), ("New", true)] {
        let (world, endpoint, operator) = start(json!({})).await;
        world.settle().await;
        let later = json!({"properties": {"later": {"default": "Old"}}});
        let schema = ["auth", "webhook", "provider", "spec"]
            .into_iter()
            .fold(later, |inner, name| json!({"properties": {name: inner}}));
        let schemas = json!({"io.external-secrets.v1.SecretStore": schema});
        world.api.put(OPENAPI, "", "v1", json!({"components": {"schemas": schemas}}));
        set_store(&world, json!({"auth": {"later": value}}));
        world.settle().await;
        world.api.put(ES, "ns", "e", external_secret("s", "1h", &[remote_key("db").as_key("k")]));
        world.pass(seconds(10)).await;
        assert!(endpoint.0.lock().is_some());

        let hold = "sets spec.provider.webhook.auth.later, which Coffer does not know, so it does not log in";
        assert_eq!(world.events("s").contains(hold), is_held, "{}", world.events("s"));
        assert_eq!(world.secret("e").is_none(), is_held);
        for result in command_results(&world).await {
            assert_eq!(result.contains(hold), is_held, "{result}");
        }

        set_store(&world, json!({}));
        world.pass(seconds(30)).await;
        assert_eq!(contents(world.secret("e")), "k=1");
        operator.end().await;
    }
}

#[tokio::test]
async fn an_unknown_field_holds_the_login_of_a_generator() {
    let (world, endpoint, operator) = start(json!({})).await;
    world.settle().await;
    *endpoint.0.lock() = Some(r#"{"k":"issued"}"#.to_owned());
    let spec = json!({"url": "http://issuer.invalid", "result": {}, "auth": {"later": "New"}});
    world.api.put("webhooks", "ns", "g", json!({"spec": spec}));
    operator.end().await;
    let operator = world
        .start("operator", |config| {
            config.generators = Vec::from_iter(coffer_providers::registry::generator("Webhook"));
        })
        .await;
    world.api.put(ES, "ns", "e", generated("Webhook", "g", "1h"));
    world.pass(seconds(10)).await;
    assert_eq!(world.secret("e"), None);
    assert!(world.events("e").contains("sets spec.auth.later"), "{}", world.events("e"));

    world.api.edit("webhooks", "ns", "g", |it| it["spec"]["auth"] = Json::Null);
    world.pass(seconds(60)).await;
    assert_eq!(contents(world.secret("e")), "k=issued");
    operator.end().await;
}

#[tokio::test]
async fn a_store_lists_what_it_can_do() {
    let (world, _, operator) = start(json!({})).await;
    world.settle().await;
    assert_eq!(
        world.api.get(STORES, "ns", "s").unwrap()["status"]["fineCapabilities"],
        json!(["GetSecret", "GetSecretMap", "PushSecret", "DeleteSecret", "SecretExists", "Validate"])
    );
    operator.end().await;
}
