//! Manifests that do something else than they seem to say get a warning or a true status.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicUsize};

use async_trait::async_trait;
use coffer_http::{Answer, Network, Options, Transport, TransportError};
use coffer_providers::contract::{Ambient, StaticEnvironment};
use http::Method;
use serde_json::{Value as Json, json};

use crate::push_world::{PUSHES, push_secret, source_key};
use crate::world::{
    ES, Operator, SECRETS, STORES, World, contents, encode, external_secret, generated, ready, rehearse,
    remote_key, seconds, with,
};
use coffer_sim::api::{Fault, Interceptor};

pub(crate) type Request = http::Request<Vec<u8>>;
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
pub(crate) async fn start(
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

pub(crate) fn vault(version: &str) -> Json {
    json!({"vault": {"server": "https://vault", "path": "m", "version": version, "auth": {"tokenSecretRef": login()}}})
}

fn extracting(key: &str) -> Json {
    with(external_secret("s", "30s", &[]), "dataFrom", json!([{"extract": {"key": key}}]))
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

pub(crate) fn message(object: &Json) -> &str {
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
async fn a_key_that_a_filter_does_not_select_is_planned_and_copied_before_it_goes() {
    // The Secret has what a search delivers that ignores its tags, which the store imitates by tagging everything.
    let is_exact = Arc::new(AtomicBool::new(false));
    let flag = is_exact.clone();
    let respond = move |request: &Request| {
        let is_prod = request.uri().path().ends_with("db-prod");
        let tags = json!({"env": if is_prod && flag.load(Relaxed) { "prod" } else { "dev" }});
        let keys = ["cache-dev", "db-dev", "db-prod"];
        (
            200,
            json!({"data": {"keys": keys, "data": {"k": is_prod}, "custom_metadata": tags, "type": "service", "ttl": 0}}),
        )
    };
    let mut world = World::new();
    let provider =
        json!({"vault": {"server": "https://vault", "path": "kv", "auth": {"tokenSecretRef": login()}}});
    let operator = start(&mut world, provider, respond).await;
    assert_eq!(
        find(&world, &json!({"name": {"regexp": "^db-"}, "tags": {"env": "dev"}})).await,
        "db-dev db-prod"
    );
    operator.end().await;
    let before = world.secret("es");

    is_exact.store(true, Relaxed);
    assert_eq!(
        planned(&world).await,
        "would change [db-prod]: the earlier db-prod would be kept in es.replaced"
    );
    let _operator = world.start("operator", |config| config.providers = coffer_providers::all()).await;
    world.pass(seconds(25)).await;
    assert_eq!(Vec::from_iter(world.secret("es").unwrap().into_keys()), ["db-dev"]);
    assert_eq!(world.secret("es.replaced"), before);
}

#[tokio::test]
async fn a_plan_does_not_fail_a_template_on_the_stand_in_for_a_generated_password() {
    let world = World::new();
    world.api.put("passwords", "ns", "g", json!({"spec": {"length": 24, "encoding": "base64"}}));
    let template = json!({"data": {"a": "{{ .password | b64dec }}", "b": "{{ bcrypt .password }}"}});
    world.api.put(
        ES,
        "ns",
        "es",
        with(generated("Password", "g", "1h"), "target", json!({"template": template})),
    );
    let mut config = world.config("plan");
    config.generators = Vec::from_iter(coffer_providers::registry::generator("Password"));
    let entry = rehearse(config).await.unwrap().items.remove(0);
    assert_eq!(entry.verdict.to_string(), "would change", "{}", entry.detail);
}

#[tokio::test]
async fn a_plan_names_a_secret_whose_next_generated_value_has_another_form() {
    let webhook = json!({"url": "https://issuer", "result": {"jsonPath": "$"}});
    for (kind, spec, present, expected) in [
        (
            "MFA",
            json!({"secret": login(), "algorithm": "SHA256"}),
            Some("123456"),
            Some("follows its algorithm"),
        ),
        ("MFA", json!({"secret": login(), "algorithm": "sha1"}), Some("123456"), None),
        ("Password", json!({"prefix": "pw-"}), Some("made-up"), Some("gets its prefix")),
        ("Password", json!({"prefix": "pw-"}), Some("pw-made-up"), None),
        ("Password", json!({"prefix": "pw-"}), None, None),
        ("Password", json!({}), Some("made-up"), None),
        ("Webhook", webhook.clone(), Some("1234567890123456800"), Some("keeps the text of each number")),
        ("Webhook", webhook, Some("made-up"), None),
    ] {
        let world = World::new();
        world.api.put(&format!("{}s", kind.to_lowercase()), "ns", "g", json!({"spec": spec}));
        world.api.put(ES, "ns", "es", generated(kind, "g", "1h"));
        if let Some(value) = present {
            world.api.put(SECRETS, "ns", "es", json!({"data": {"password": encode(value)}}));
        }
        let mut config = world.config("plan");
        config.generators = coffer_providers::registry::generators();
        let warnings = rehearse(config).await.unwrap().warnings;
        assert_eq!(warnings.len(), usize::from(expected.is_some()), "{spec} {present:?}");
        for (warning, expected) in warnings.iter().zip(expected) {
            assert_eq!([&*warning.kind, &*warning.name], ["ExternalSecret", "es"]);
            assert!(
                warning.message.starts_with(&format!("the next value of {kind}/g {expected}")),
                "{warning:?}"
            );
        }
    }
}

/// The plan's result for the only ExternalSecret.
async fn planned(world: &World) -> String {
    let mut config = world.config("plan");
    config.providers = coffer_providers::all();
    let entry = rehearse(config).await.unwrap().items.remove(0);
    format!("{} [{}]: {}", entry.verdict, entry.keys.join(" "), entry.detail)
}

#[tokio::test]
async fn a_plan_reads_no_path_that_could_issue_a_credential() {
    for (engine, key, is_read) in [
        (Some("kv"), "creds/app", true),
        (Some("database"), "static-creds/app", true),
        (Some("database"), "creds/app", false),
        (Some("a-plugin"), "token", false),
        (None, "creds/app", false),
    ] {
        let (mut world, reads) = (World::new(), Arc::new(AtomicUsize::new(0)));
        let counted = reads.clone();
        let respond = move |request: &Request| match request.uri().path() {
            path if path.starts_with("/v1/m/") => {
                counted.fetch_add(1, Relaxed);
                (200, json!({"data": {"password": "made-up"}}))
            }
            _ => (200, json!({"data": {"path": "m/", "type": engine}})),
        };
        let operator = start(&mut world, vault("v1"), respond).await;
        world.api.put(ES, "ns", "es", extracting(key));
        world.settle().await;
        operator.end().await;
        assert_eq!(reads.swap(0, Relaxed), 1);

        let planned = planned(&world).await;
        assert_eq!(reads.load(Relaxed), usize::from(is_read), "{planned}");
        assert_eq!(
            planned.starts_with("unknown") && planned.contains("not read, because"),
            !is_read,
            "{planned}"
        );
    }
}

#[tokio::test]
async fn a_store_that_is_down_gets_a_few_probes_and_its_objects_recover_together() {
    const OBJECTS: usize = 60;
    for (body, cause, limit) in [
        (json!({"errors": ["Vault is sealed"]}), "it is sealed", OBJECTS),
        // A gateway's status may be about one secret, so each is requested once.
        (json!("no healthy upstream"), "it responds with status 503", 2 * OBJECTS),
    ] {
        let mut world = World::new();
        let state = Arc::new((AtomicBool::new(false), AtomicUsize::new(0)));
        let (served, (is_down, requests)) = (state.clone(), &*state);
        let respond = move |_: &Request| {
            served.1.fetch_add(1, Relaxed);
            if served.0.load(Relaxed) {
                (503, body.clone())
            } else {
                (200, json!({"data": {"data": {"k": "v"}}}))
            }
        };
        world.options.concurrent = 32;
        let operator = start(&mut world, vault("v2"), respond).await;
        let names = Vec::from_iter((0..OBJECTS).map(|it| format!("es-{it}")));
        for name in &names {
            world.api.put(ES, "ns", name, extracting(name));
        }
        world.pass(seconds(40)).await;

        is_down.store(true, Relaxed);
        requests.store(0, Relaxed);
        world.pass(seconds(120)).await;
        assert!(requests.load(Relaxed) <= limit, "{} requests", requests.load(Relaxed));
        let objects = || names.iter().map(|name| world.api.get(ES, "ns", name).unwrap());
        for object in objects() {
            assert!(
                message(&object).ends_with(&format!("the server is unavailable: {cause}")),
                "{}",
                message(&object)
            );
        }
        let counts = world.api.all("events").into_iter().filter(|it| it["reason"] == "UpdateFailed");
        assert!(counts.map(|it| it["count"].as_u64().unwrap()).sum::<u64>() <= 2 * OBJECTS as u64);

        // The first object whose back-off ends brings back all others.
        is_down.store(false, Relaxed);
        let ready = || objects().filter(|it| it["status"]["conditions"][0]["status"] == "True").count();
        while ready() == 0 {
            world.pass(seconds(1)).await;
        }
        assert_eq!(ready(), OBJECTS);
        operator.end().await;
    }
}

#[tokio::test]
async fn a_manifest_that_cannot_be_honoured_is_planned_and_keeps_its_secret() {
    let data = json!([{"key": "prod-pw", "value": "pass-word!"}, {"key": "staging-pw", "value": "other"}]);
    let all = json!({"name": {"regexp": "-pw$"}});
    let rewrite = json!([{"regexp": {"source": ".*-", "target": ""}}]);
    for (field, value, cause) in [
        (
            "dataFrom",
            json!([{"find": {"name": all["name"], "tags": {"env": "dev"}}}]),
            "this store cannot apply tags",
        ),
        (
            "dataFrom",
            json!([{"extract": {"key": "prod-pw", "metadataPolicy": "Fetch"}}]),
            "cannot apply metadataPolicy",
        ),
        ("dataFrom", json!([{"find": all, "rewrite": rewrite}]), "both getting the name"),
        (
            "target",
            json!({"template": {"data": {"a": "{{ index . `prod-pw` | b64dec }}"}}}),
            "not valid base64",
        ),
        (
            "target",
            json!({"template": {"data": {"a": "{{ index . `prod-pw` | printf `%d` }}"}}}),
            "the format does not fit",
        ),
        (
            "target",
            json!({"template": {"data": {"a": "{{ fromJson `null` | toString }}"}}}),
            "no value to print",
        ),
        (
            "target",
            json!({"template": {"metadata": {"annotations": {"a": "{{ b64dec `/w==` }}"}}}}),
            "not valid UTF-8",
        ),
    ] {
        let mut world = World::new();
        let operator = start(&mut world, json!({"fake": {"data": data}}), |_| (500, Json::Null)).await;
        find(&world, &all).await;
        operator.end().await;
        let before = world.secret("es");

        world.api.edit(ES, "ns", "es", |it| it["spec"][field] = value.clone());
        let plan = planned(&world).await;
        assert!(plan.starts_with("unknown") && plan.contains(cause), "{plan}");
        let _operator = world.start("operator", |config| config.providers = coffer_providers::all()).await;
        world.pass(seconds(15)).await;
        assert_eq!(ready(&world.api.get(ES, "ns", "es").unwrap()), "False SecretSyncedError");
        assert!(world.events("es").contains(cause), "{}", world.events("es"));
        assert_eq!(world.secret("es"), before);
    }
}

#[tokio::test]
async fn a_search_of_secrets_manager_delivers_only_exact_tags() {
    let tags = json!({"service": "shop"});
    for search in [json!({"tags": tags}), json!({"tags": tags, "name": {"regexp": "shop"}})] {
        let respond = |_: &Request| {
            let secrets = ["shop", "shop-admin"]
.map(|name| json!({"Name": name, "SecretString": "v", "Tags": [{"Key": "service", "Value": name}]}));
            (200, json!({"SecretList": secrets, "SecretValues": secrets, "SecretString": "v"}))
        };
        let mut world = World::new();
        let auth =
            json!({"secretRef": {"accessKeyIDSecretRef": login(), "secretAccessKeySecretRef": login()}});
        let provider = json!({"aws": {"service": "SecretsManager", "region": "eu-west-1", "auth": auth}});
        let _operator = start(&mut world, provider, respond).await;
        assert_eq!(find(&world, &search).await, "shop");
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

#[tokio::test]
async fn a_binary_value_of_a_kubernetes_store_is_exact_or_fails() {
    let data =
        |property: &str| json!([{"secretKey": "a", "remoteRef": {"key": "bin", "property": property}}]);
    for (field, entries, is_delivered) in [
        ("data", data(""), false),
        ("data", data("json.bad"), false),
        ("dataFrom", json!([{"find": {"name": {"regexp": "bin"}}}]), false),
        ("dataFrom", json!([{"extract": {"key": "bin", "property": "json"}}]), false),
        ("data", data("json.good"), true),
        ("data", data("json"), true),
    ] {
        let respond = |request: &Request| {
            // The value is `{"bad":"\xff","good":"1"}`.
            let data = json!({"json": "eyJiYWQiOiL/IiwiZ29vZCI6IjEifQ=="});
            let secret = json!({"kind": "Secret", "metadata": {"name": "bin"}, "data": data});
            let is_list = request.uri().path().ends_with("/secrets");
            (
                200,
                if is_list {
                    json!({"kind": "SecretList", "metadata": {}, "items": [secret]})
                } else {
                    secret
                },
            )
        };
        let mut world = World::new();
        let _operator = start(&mut world, kubernetes(), respond).await;
        world.api.put(ES, "ns", "es", with(external_secret("s", "1h", &[]), field, entries.clone()));
        world.pass(seconds(15)).await;

        let events = world.events("es");
        assert_eq!(world.api.get(SECRETS, "ns", "es").is_some(), is_delivered, "{entries}: {events}");
        assert_eq!(events.contains("not valid UTF-8"), !is_delivered, "{entries}: {events}");
    }
}

#[tokio::test]
async fn a_plan_blocks_a_new_property_in_a_vault_secret_without_the_marker() {
    let respond = |request: &Request| {
        assert_eq!(request.method(), Method::GET);
        (200, json!({"data": {"data": {"old": "x"}, "metadata": {"version": 1}, "current_version": 1}}))
    };
    let mut world = World::new();
    start(&mut world, vault("v2"), respond).await.end().await;
    world.api.put(SECRETS, "ns", "source", json!({"data": {"a": encode("1")}}));
    world.api.put(PUSHES, "ns", "p", push_secret(&[source_key("a").to("k").property("new")]));

    let mut config = world.config("plan");
    config.providers = coffer_providers::all();
    let effect = rehearse(config).await.unwrap().push_secrets.remove(0).push.remove(0);
    assert_eq!(effect.action.to_string(), "blocked", "{}", effect.detail);
    assert!(effect.detail.contains("add the marker"), "{}", effect.detail);
}
