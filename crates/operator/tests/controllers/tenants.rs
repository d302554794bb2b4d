//! Trusted and isolated namespaces, with the real providers.

use std::sync::Arc;

use async_trait::async_trait;
use coffer_http::{Answer, Network, Options, Transport, TransportError};
use coffer_operator::{OperatorConfig, plan};
use coffer_providers::contract::{Ambient, StaticEnvironment};
use parking_lot::Mutex;
use serde_json::{Value as Json, json};

use crate::central_login::{CLUSTER_GENERATORS, ecr_generator, put_login};
use crate::exchange::{WEBHOOKS, exchanging, put_account};
use crate::generators::STATES;
use crate::optional::optional;
use crate::world::{
    CLUSTER_STORES, ES, Operator, SECRETS, STORES, World, encode, external_secret, generated, remote_key,
    seconds,
};

/// Responds for every host like a Vault that admits everybody, and records the hosts that were reached.
#[derive(Clone, Default)]
struct Servers(Arc<Mutex<Vec<String>>>);

impl Servers {
    fn reached(&self, host: &str) -> bool {
        self.0.lock().iter().any(|it| it == host)
    }
}

impl Network for Servers {
    fn transport(&self, _: Options) -> Result<Arc<dyn Transport>, TransportError> {
        Ok(Arc::new(self.clone()))
    }
}

#[async_trait]
impl Transport for Servers {
    async fn exchange(&self, request: http::Request<Vec<u8>>) -> Result<Answer, TransportError> {
        self.0.lock().extend(request.uri().host().map(str::to_owned));
        let body = json!({"auth": {"client_token": "login", "lease_duration": 86_400},
            "data": {"data": {"k": "value"}, "metadata": {"version": 1}}});
        Ok(Answer { status: 200, headers: http::HeaderMap::new(), body: body.to_string().into() })
    }
}

/// Creates a world whose operator has an AWS identity of its own, and trusts only the namespace `trusted`, or
/// all for `*`.
fn world(trusted: &str) -> (World, Servers) {
    let mut world = World::new();
    let servers = Servers::default();
    let variables =
        ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"].map(|it| (it.to_owned(), "operator".to_owned()));
    let environment =
        Arc::new(StaticEnvironment { variables: variables.into(), ..StaticEnvironment::default() });
    world.options.ambient = Some(Ambient { network: Arc::new(servers.clone()), environment });
    world.options.trusted_namespaces = [trusted.to_owned()].into_iter().collect();
    world.options.warn_about_trust = true;
    world.api.put(SECRETS, "ns", "login", json!({"data": {"token": encode("own")}}));
    (world, servers)
}

async fn start(world: &World) -> Operator {
    world.start("operator", |config| config.providers = coffer_providers::all()).await
}

/// Builds the spec of a Vault provider that logs in with the namespace's own token, or else with the operator's
/// identity.
fn vault(host: &str, has_own_login: bool) -> Json {
    let auth = match has_own_login {
        true => json!({"tokenSecretRef": {"name": "login", "key": "token"}}),
        false => json!({"iam": {"vaultRole": "app"}}),
    };
    json!({"server": format!("https://{host}"), "path": "kv", "auth": auth})
}

fn store(host: &str, has_own_login: bool) -> Json {
    json!({"spec": {"provider": {"vault": vault(host, has_own_login)}}})
}

/// Creates four ExternalSecrets, each of which shares its name with its source and that source's server. Only
/// the source `own` has its own login, and the others need the operator's identity.
fn put_sources(world: &World) {
    for name in ["own", "store"] {
        world.api.put(STORES, "ns", name, store(name, name == "own"));
        world.api.put(
            ES,
            "ns",
            name,
            external_secret(name, "10m", &[remote_key("key").property("k").as_key("a")]),
        );
    }
    let mut reader = external_secret("cluster", "10m", &[remote_key("key").property("k").as_key("a")]);
    reader["spec"]["secretStoreRef"]["kind"] = "ClusterSecretStore".into();
    world.api.put(CLUSTER_STORES, "", "cluster", store("cluster", false));
    world.api.put(ES, "ns", "cluster", reader);

    let spec = json!({"path": "db", "provider": vault("generator", false)});
    world.api.put("vaultdynamicsecrets", "ns", "generator", json!({"spec": spec}));
    world.api.put(ES, "ns", "generator", generated("VaultDynamicSecret", "generator", "10m"));
}

#[tokio::test]
async fn only_a_trusted_namespace_and_a_cluster_store_use_the_operators_identity() {
    for (trusted, is_trusted) in [("*", true), ("ns", true), ("other", false), ("", false)] {
        let (world, servers) = world(trusted);
        put_sources(&world);

        let _operator = start(&world).await;
        world.pass(seconds(700)).await;
        for (name, needs_trust) in [("own", false), ("cluster", false), ("store", true), ("generator", true)]
        {
            let works = is_trusted || !needs_trust;
            assert_eq!(
                (world.secret(name).is_some(), servers.reached(name)),
                (works, works),
                "{trusted} {name}"
            );
            assert_eq!(
                world.events(name).contains("auth.iam without jwt or secretRef"),
                needs_trust,
                "{name}"
            );
        }

        let warnings = world.api.all("events").into_iter().filter(|it| it["reason"] == "ReliesOnTrust");
        assert_eq!(
            warnings.map(|it| it["count"].as_u64().unwrap()).sum::<u64>(),
            if is_trusted { 2 } else { 0 }
        );
    }
}

#[tokio::test]
async fn the_features_beyond_eso_give_an_isolated_namespace_nothing_more() {
    for (trusted, is_trusted) in [("ns", true), ("", false)] {
        let (world, servers) = world(trusted);
        world.namespace("ns", json!({"registry": "yes"}));
        world.api.put(STORES, "ns", "optional", store("optional", false));
        world.api.put(
            ES,
            "ns",
            "optional",
            optional(
                external_secret("optional", "10m", &[remote_key("key").property("k").as_key("a")]),
                "key",
            ),
        );

        put_login(&world, "logins", "central");
        world.api.put(CLUSTER_GENERATORS, "", "central", ecr_generator());
        world.api.put(ES, "ns", "central", generated("ClusterGenerator", "central", "10m"));

        put_account(&world, "ns");
        world.api.put(WEBHOOKS, "ns", "exchange", exchanging("exchange"));
        world.api.put(ES, "ns", "exchange", generated("Webhook", "exchange", "10m"));

        world.api.put(
            "stssessiontokens",
            "ns",
            "role",
            json!({"spec": {"region": "us-east-2", "role": "app"}}),
        );
        world.api.put(ES, "ns", "role", generated("STSSessionToken", "role", "10m"));

        let _operator = start(&world).await;
        for (host, needs_trust) in
            [("optional", true), ("api.ecr.eu-west-1.amazonaws.com", false), ("exchange", false)]
        {
            assert_eq!(servers.reached(host), is_trusted || !needs_trust, "{trusted} {host}");
        }
        // Not even a trusted namespace gets the session of a role that the operator may assume.
        assert!(
            !servers.reached("sts.us-east-2.amazonaws.com")
                && world.events("role").contains("only a ClusterGenerator")
        );
        // A login that is denied must not look like an absent entry.
        assert_eq!(world.secret("optional").is_some(), is_trusted);
    }
}

#[tokio::test]
async fn the_plan_asks_before_it_lends_its_callers_identity() {
    for consents in [true, false] {
        let (world, servers) = world("*");
        put_sources(&world);
        let before = servers.clone();
        let consent: plan::Consent = Box::new(move |borrowers| {
            assert_eq!(Vec::from_iter(borrowers.iter().map(|it| &it.store.name)), ["store"]);
            assert!(before.0.lock().is_empty());
            Box::pin(async move { consents })
        });

        let config = OperatorConfig { providers: coffer_providers::all(), ..world.config("plan") };
        let report = plan::run(config, consent).await.unwrap();
        assert_eq!(["own", "cluster", "store"].map(|it| servers.reached(it)), [true, true, consents]);
        assert_eq!(report.items[3].verdict == plan::Verdict::Unknown, !consents);
        assert_eq!(Vec::from_iter(report.relies_on_trust.iter().map(|it| &it.name)), ["store", "generator"]);
    }
}

#[tokio::test]
async fn an_isolated_login_check_reaches_only_its_own_pods_and_the_listed_hosts() {
    let hosts = [
        ("db.ns.svc", true),
        ("pod-0.db.ns.svc.cluster.local", true),
        ("listed.test", true),
        ("one.rds.test", true),
        ("unlisted.test", false),
        ("not-rds.test", false),
        ("db.ns", false),
        ("db.other.svc", false),
        ("db.ns.svc.rival.test", false),
        ("alias.ns.svc", false),
        ("manual.ns.svc", false),
        ("absent.ns.svc", false),
    ];

    for trusted in ["", "ns"] {
        let (mut world, servers) = world(trusted);
        world.options.login_check_hosts = vec!["listed.test".to_owned(), "*.rds.test".to_owned()];
        world.api.put("services", "ns", "db", json!({"spec": {"selector": {"app": "db"}}}));
        world.api.put(
            "services",
            "ns",
            "alias",
            json!({"spec": {"type": "ExternalName", "selector": {"app": "db"}}}),
        );
        world.api.put("services", "ns", "manual", json!({"spec": {}}));
        world.api.put(STORES, "ns", "own", store("own", true));
        for (host, _) in hosts {
            let mut object = external_secret("own", "1h", &[remote_key("key").property("k").as_key("token")]);
            object["metadata"]["annotations"]["coffer.dev/check-login"] = format!("https://{host}/").into();
            world.api.put(ES, "ns", host, object);
        }

        let _operator = start(&world).await;
        world.pass(seconds(10)).await;
        for (host, is_allowed) in hosts {
            let works = is_allowed || trusted == "ns";
            assert_eq!(
                (world.secret(host).is_some(), servers.reached(host)),
                (works, works),
                "{trusted} {host}"
            );
        }
        assert!(world.events("unlisted.test").contains("--login-check-hosts"));
    }
}

#[tokio::test]
async fn a_namespace_gets_no_login_of_an_earlier_one_with_its_name() {
    for is_same_namespace in [true, false] {
        let (world, servers) = world("*");
        world.api.put(STORES, "ns", "own", store("own", true));
        let _operator = start(&world).await;

        world.api.delete_namespace("ns");
        if !is_same_namespace {
            world.api.delete_object("namespaces", "", "ns");
            world.namespace("ns", json!({}));
        }
        world.settle().await;

        let spec = json!({
            "resource": {"kind": "VaultDynamicSecret", "spec": {"path": "db", "provider": vault("next", true)}},
            "state": {"server": "https://next", "leaseId": "db/1", "seconds": 60, "renewable": true},
            "garbageCollectionDeadline": "2020-01-01T00:00:00Z",
        });
        world.api.put(STATES, "ns", "lease", json!({"spec": spec}));
        world.pass(seconds(60)).await;
        assert_eq!(servers.reached("next"), is_same_namespace);
    }
}
