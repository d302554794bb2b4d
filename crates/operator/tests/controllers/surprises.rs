//! Manifests that do something else than they seem to say get a warning or a true status.

use std::sync::Arc;

use async_trait::async_trait;
use coffer_http::{Answer, Network, Options, Transport, TransportError};
use coffer_providers::contract::{Ambient, StaticEnvironment};
use http::Method;
use serde_json::{Value as Json, json};

use crate::world::{
    ES, Operator, SECRETS, STORES, World, contents, encode, external_secret, ready, remote_key, seconds, with,
};
use coffer_sim::api::{Fault, Interceptor};

type Request = http::Request<Vec<u8>>;
type Respond = dyn Fn(&Request) -> (u16, Json) + Send + Sync;

/// A network in which one function responds for every host.
#[derive(Clone)]
struct Servers(Arc<Respond>);

impl Network for Servers {
    fn transport(&self, _: Options) -> Result<Arc<dyn Transport>, TransportError> {
        Ok(Arc::new(self.clone()))
    }
}

#[async_trait]
impl Transport for Servers {
    async fn exchange(&self, request: Request) -> Result<Answer, TransportError> {
        let (status, body) = (self.0)(&request);
        Ok(Answer { status, headers: http::HeaderMap::new(), body: body.to_string().into() })
    }
}

/// Starts an operator, with the store `s` of `provider` and the Secret that [`login`] names.
async fn start(
    world: &mut World,
    provider: Json,
    respond: impl Fn(&Request) -> (u16, Json) + Send + Sync + 'static,
) -> Operator {
    let network = Arc::new(Servers(Arc::new(respond)));
    world.options.ambient = Some(Ambient { network, environment: Arc::new(StaticEnvironment::default()) });
    world.api.put(SECRETS, "ns", "login", json!({"data": {"k": encode("made-up")}}));
    world.api.put(STORES, "ns", "s", json!({"spec": {"provider": provider}}));
    world.start("operator", |config| config.providers = coffer_providers::all()).await
}

fn login() -> Json {
    json!({"name": "login", "key": "k"})
}

fn kubernetes() -> Json {
    let auth = json!({"token": {"bearerToken": login()}});
    json!({"kubernetes": {"server": {"url": "https://cluster"}, "remoteNamespace": "ns", "auth": auth}})
}

/// Syncs an ExternalSecret that runs this search, and returns the keys of its Secret.
async fn find(world: &World, find: &Json) -> String {
    world.api.put(
        ES,
        "ns",
        "es",
        with(external_secret("s", "10s", &[]), "dataFrom", json!([{"find": find}])),
    );
    world.pass(seconds(25)).await;
    let secret = world.secret("es").unwrap_or_else(|| panic!("{}", world.events("es") + &world.events("s")));
    Vec::from_iter(secret.into_keys()).join(" ")
}

fn message(object: &Json) -> &str {
    object["status"]["conditions"][0]["message"].as_str().unwrap()
}

#[tokio::test]
async fn a_store_that_isolation_rejects_is_not_ready_and_names_the_setting() {
    let webhook = |url: &str| json!({"webhook": {"url": url, "result": {}}});
    let pod_login = json!({"kubernetes": {"mountPath": "kubernetes", "role": "app"}});
    let cases = [
        (
            webhook("http://localhost:8087/{{ .remoteRef.key }}"),
            "",
            Some("http://localhost:8087 is a local address"),
        ),
        (
            json!({"vault": {"server": "http://127.0.0.1:8200", "auth": pod_login}}),
            "",
            Some("without serviceAccountRef"),
        ),
        (webhook("http://localhost:8087/{{ .remoteRef.key }}"), "ns", None),
        (webhook("http://store.example/{{ .remoteRef.key }}"), "", None),
    ];

    for (provider, trusted, cause) in cases {
        let mut world = World::new();
        world.options.trusted_namespaces = [trusted.to_owned()].into_iter().collect();
        let _operator = start(&mut world, provider, |_| (500, Json::Null)).await;
        let store = world.api.get(STORES, "ns", "s").unwrap();
        assert_eq!(ready(&store) == "True Valid", cause.is_none(), "{}", message(&store));
        if let Some(cause) = cause {
            assert!(
                message(&store).contains(cause) && message(&store).contains("trustedNamespaces"),
                "{store}"
            );
        }
    }
}

#[tokio::test]
async fn a_kubernetes_store_is_not_ready_once_its_credentials_are_rejected() {
    for (status, expected) in [(401, "False InvalidProviderConfig"), (403, "True ValidationUnknown")] {
        let mut world = World::new();
        let _operator = start(&mut world, kubernetes(), move |_| (status, json!({"kind": "Status"}))).await;
        assert_eq!(ready(&world.api.get(STORES, "ns", "s").unwrap()), expected);
    }
}

#[tokio::test]
async fn a_search_leaves_out_its_own_target_but_not_a_namesake_in_another_cluster() {
    for (is_same_cluster, expected) in [(true, "login"), (false, "es login")] {
        let mut world = World::new();
        let api = world.api.clone();
        let respond = move |request: &Request| {
            let mut secrets = api.all(SECRETS);
            for secret in &mut secrets {
                secret["kind"] = json!("Secret");
                if !is_same_cluster {
                    secret["metadata"]["uid"] = json!("elsewhere");
                }
            }
            match request.uri().path().rsplit('/').next().unwrap() {
                "secrets" => (200, json!({"kind": "SecretList", "metadata": {}, "items": secrets})),
                name => secrets
                    .into_iter()
                    .find(|it| it["metadata"]["name"] == name)
                    .map_or((403, Json::Null), |it| (200, it)),
            }
        };

        let _operator = start(&mut world, kubernetes(), respond).await;
        assert_eq!(find(&world, &json!({"name": {"regexp": ".*"}})).await, expected);
    }
}

#[tokio::test]
async fn a_search_of_vault_warns_that_a_name_overrides_its_tags() {
    let respond = |_: &Request| {
        let tags = json!({"team": "other"});
        (
            200,
            json!({"data": {"keys": ["db"], "data": {"k": "v"}, "custom_metadata": tags, "type": "service", "ttl": 0}}),
        )
    };
    let cases = [
        (json!({"name": {"regexp": "db"}, "tags": {"team": "shop"}}), true),
        (json!({"name": {"regexp": "db"}}), false),
        (json!({"tags": {"team": "other"}}), false),
    ];

    for (search, warns) in cases {
        let mut world = World::new();
        let provider =
            json!({"vault": {"server": "https://vault", "path": "kv", "auth": {"tokenSecretRef": login()}}});
        let _operator = start(&mut world, provider, respond).await;
        assert_eq!(find(&world, &search).await, "db");
        let warning = "spec.dataFrom[0].find: this store ignores tags beside a name";
        assert_eq!(world.events("es").contains(warning), warns, "{search}");
    }
}

#[tokio::test]
async fn a_search_of_secrets_manager_delivers_inexact_tags_and_names_them() {
    let tags = json!({"service": "shop"});
    let cases = [
        (json!({"tags": tags}), true, true),
        (json!({"tags": tags, "name": {"regexp": "shop"}}), true, true),
        (json!({"tags": tags}), false, false),
    ];
    for (search, may_list, warns) in cases {
        let respond = move |request: &Request| {
            let secrets = ["shop", "shop-admin"]
                .map(|name| json!({"Name": name, "SecretString": "v", "Tags": [{"Key": "service", "Value": name}]}));
            match request.headers()["x-amz-target"].to_str().unwrap() {
                "secretsmanager.ListSecrets" if !may_list => {
                    (400, json!({"__type": "AccessDeniedException"}))
                }
                _ => (200, json!({"SecretList": secrets, "SecretValues": secrets, "SecretString": "v"})),
            }
        };

        let mut world = World::new();
        let auth =
            json!({"secretRef": {"accessKeyIDSecretRef": login(), "secretAccessKeySecretRef": login()}});
        let provider = json!({"aws": {"service": "SecretsManager", "region": "eu-west-1", "auth": auth}});
        let _operator = start(&mut world, provider, respond).await;
        assert_eq!(find(&world, &search).await, "shop shop-admin");
        assert_eq!(world.events("es").contains("are delivered too: shop-admin."), warns, "{search}");
    }
}

#[tokio::test]
async fn a_parent_that_selects_no_namespace_gets_a_warning() {
    let cases = [
        (json!([]), Some("the spec has no selector")),
        (json!([{"matchLabels": {"team": "typo"}}]), Some("no namespace matches")),
        (json!([{}]), None),
    ];

    for (selectors, cause) in cases {
        let world = World::new();
        let child = external_secret("s", "1h", &[remote_key("k")])["spec"].take();
        let spec = json!({"namespaceSelectors": selectors, "externalSecretSpec": child});
        world.api.put("clusterexternalsecrets", "", "app", json!({"spec": spec}));
        let _operator = world.start("operator", |_| {}).await;
        let events = world.events("app");
        assert_eq!(events.contains("no ExternalSecret is created"), cause.is_some(), "{events}");
        assert!(events.contains(cause.unwrap_or_default()), "{events}");
    }
}

#[tokio::test]
async fn a_changed_type_has_a_remedy_that_works() {
    let world = World::new();
    world.remote.set("k", "v");
    world.store("s", json!({}));
    world.api.put(ES, "ns", "es", external_secret("s", "1h", &[remote_key("k")]));

    let keeps_types: Interceptor = Arc::new(|method, location, body| {
        let changes_type =
            *method == Method::PUT && location.plural == SECRETS && body["type"] == "example.com/new";
        if changes_type { Fault::Reject(422) } else { Fault::None }
    });
    let client = world.api.intercepted_client("operator", keeps_types);
    let _operator = world.start("operator", |config| config.client = client).await;

    world.api.edit(ES, "ns", "es", |it| it["spec"]["target"]["template"]["type"] = json!("example.com/new"));
    world.settle().await;
    let object = world.api.get(ES, "ns", "es").unwrap();
    let remedy =
        "cannot change from Opaque to example.com/new. Undo the edit of target.template.type, or delete";
    assert!(message(&object).contains(remedy), "{}", message(&object));

    let mut shared = external_secret("s", "1h", &[remote_key("k")]);
    shared["spec"]["target"] = json!({"creationPolicy": "Merge", "template": {"type": "example.com/new"}});
    world.api.put(SECRETS, "ns", "shared", json!({"type": "Opaque"}));
    world.api.put(ES, "ns", "shared", shared);
    world.settle().await;
    let object = world.api.get(ES, "ns", "shared").unwrap();
    assert!(message(&object).ends_with("Undo the edit of target.template.type"), "{}", message(&object));

    world.api.delete_object(SECRETS, "ns", "es");
    world.pass(seconds(10)).await;
    assert_eq!(contents(world.secret("es")), "k=v");
    assert_eq!(world.api.get(SECRETS, "ns", "es").unwrap()["type"], "example.com/new");
}
