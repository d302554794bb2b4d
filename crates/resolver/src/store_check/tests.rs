//! The real providers, on a cluster and a network that are held in memory.

use std::collections::BTreeMap;

use async_trait::async_trait;
use coffer_http::{Answer, HttpsError, Network, Options, Transport};
use coffer_providers::contract::{SecretMap, StaticEnvironment};
use coffer_runtime::clock::SystemClock;
use coffer_runtime::random::SystemRandom;
use coffer_types::SecretBytes;
use serde_json::json;

use super::*;

const CREDENTIAL: &str = "marked0credential";
const KEYSTONE_TOKEN: &str = r#"{"token": {"expires_at": "2100-01-01T00:00:00Z", "catalog": [
    {"type": "key-manager", "endpoints": [{"interface": "public", "url": "https://barbican.example.com"}]}]}}"#;

/// Has the Secret `good`, and forbids the Secret `private`.
struct Cluster;

#[async_trait]
impl Access for Cluster {
    async fn secret(&self, _: &str, name: &str) -> Result<Arc<SecretMap>, String> {
        match name {
            "good" => Ok(Arc::new([("k".to_owned(), CREDENTIAL.to_owned().into())].into())),
            "private" => Err("secrets \"private\" is forbidden".to_owned()),
            _ => Err(format!("secrets {name:?} not found")),
        }
    }

    async fn config_map(&self, _: &str, name: &str) -> Result<BTreeMap<String, String>, String> {
        Err(format!("configmaps {name:?} not found"))
    }

    async fn service_account_token(
        &self,
        _: &str,
        _: &str,
        _: &[String],
        _: i64,
    ) -> Result<SecretBytes, String> {
        Err("forbidden".to_owned())
    }

    async fn pod_token(&self) -> Result<SecretBytes, String> {
        Err("only the operator's own pod can log in to this store".to_owned())
    }
}

/// Gives every request this status and body, or for status 0 this connection error.
/// The logins of Azure and Keystone always succeed, and Kubernetes denies every access review.
#[derive(Clone, Copy)]
struct Server(u16, &'static str);

impl Network for Server {
    fn transport(&self, _: Options) -> Result<Arc<dyn Transport>, HttpsError> {
        Ok(Arc::new(*self))
    }
}

#[async_trait]
impl Transport for Server {
    async fn round_trip(&self, request: http::Request<Vec<u8>>) -> Result<Answer, HttpsError> {
        let Self(status, body) = match request.uri().host() {
            Some("login.microsoftonline.com") => Self(200, r#"{"access_token": "t", "expires_in": 3600}"#),
            Some("keystone.example.com") => Self(201, KEYSTONE_TOKEN),
            _ if request.uri().path().ends_with("accessreviews") => {
                Self(201, r#"{"kind": "SelfSubjectAccessReview", "status": {"allowed": false}}"#)
            }
            _ => *self,
        };
        let mut headers = http::HeaderMap::new();
        headers.insert("x-subject-token", http::HeaderValue::from_static("t"));
        match status {
            0 => Err(HttpsError::Unreachable(body.to_owned())),
            _ => Ok(Answer { status, headers, body: body.to_owned().into() }),
        }
    }
}

/// For providers that must send nothing.
const UNUSED: Server = Server(0, "unexpected request");

/// `expected` has a letter for each step: passed, failed, unknown, skipped, or `-` for not run.
async fn expect(provider: &Json, server: Server, ambient_credentials: bool, expected: &str, text: &str) {
    let variables =
        ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"].map(|name| (name.to_owned(), "own".to_owned()));
    let environment = StaticEnvironment { variables: variables.into(), ..StaticEnvironment::default() };
    let config = Config {
        clock: Arc::new(SystemClock::new()),
        random: Arc::new(SystemRandom::default()),
        ambient: Ambient { network: Arc::new(server), environment: Arc::new(environment) },
        ambient_credentials,
        namespace: "ns".to_owned(),
    };
    let store = json!({"metadata": {"name": "s", "namespace": "ns"}, "spec": {"provider": provider}});
    let report = check(&config, Arc::new(Cluster), &Store::parse(&store, false).unwrap()).await;
    let letters = report.steps.iter().map(|step| match step.status {
        Status::Passed => 'p',
        Status::Failed => 'f',
        Status::Unknown => 'u',
        Status::Skipped => 's',
        Status::NotRun => '-',
    });
    let printed = serde_json::to_string(&report).unwrap();
    assert_eq!(letters.collect::<String>(), expected, "{provider}: {printed}");
    assert_eq!(report.status == Status::Passed, !expected.contains(['f', 'u']), "{printed}");
    assert!(printed.contains(text) && !printed.contains(CREDENTIAL), "{text}: {printed}");
}

fn reference(name: &str) -> Json {
    json!({"name": name, "key": "k"})
}

fn vault(server: &str, token: Json) -> Json {
    json!({"vault": {"server": server, "auth": {"tokenSecretRef": token}}})
}

#[tokio::test]
async fn spec_and_credentials_are_checked_without_a_request() {
    let url = "https://vault.example.com";
    let pod = json!({"vault": {"server": url, "auth": {"kubernetes": {"mountPath": "k", "role": "r"}}}});
    for (provider, expected, text) in [
        (json!({"fake": {"data": []}}), "pssss", "no server"),
        (json!({"acme": {}}), "f----", "coffer providers"),
        (vault("vault.example.com", reference("good")), "f----", "must start with https://"),
        (vault(url, json!({"name": "good", "key": "k", "namespace": "other"})), "f----", "namespace"),
        (vault(url, reference("absent")), "pf---", "create Secret ns/absent"),
        (
            vault(url, json!({"name": "good", "key": "other"})),
            "pf---",
            "keys and the content of Secret ns/good",
        ),
        (vault(url, reference("private")), "pu---", "as a user who can"),
        (pod, "pu---", "serviceAccountRef"),
    ] {
        expect(&provider, UNUSED, false, expected, text).await;
    }
}

#[tokio::test]
async fn the_last_exchange_names_the_step() {
    let dns = Server(0, "dns error: failed to lookup address information");
    for (url, server, expected, text) in [
        ("https://v.example.com", Server(200, r#"{"data": {}}"#), "ppppp", "verified v.example.com"),
        ("http://v.example.com", Server(200, r#"{"data": {}}"#), "pppsp", "not encrypted"),
        ("https://v.example.com", dns, "ppf--", "correct the host name"),
        ("https://vault.vault.svc:8200", dns, "ppu--", "in a pod"),
        ("https://v.example.com", Server(0, "invalid peer certificate: UnknownIssuer"), "pppf-", "caBundle"),
        (
            "http://v.example.com",
            Server(400, "Client sent an HTTP request to an HTTPS server."),
            "pppf-",
            "https://",
        ),
        ("https://v.example.com", Server(403, r#"{"errors": ["bad marked0credential"]}"#), "ppppf", "renew"),
        ("https://v.example.com", Server(404, "<html>"), "ppppf", "right service"),
        ("https://v.example.com", Server(503, r#"{"errors": ["Vault is sealed"]}"#), "ppppu", "sealed"),
    ] {
        expect(&vault(url, reference("good")), server, false, expected, text).await;
    }
}

#[tokio::test]
async fn a_login_that_validation_does_not_prove_is_probed() {
    let keys =
        json!({"accessKeyIDSecretRef": reference("good"), "secretAccessKeySecretRef": reference("good")});
    let aws =
        json!({"aws": {"service": "SecretsManager", "region": "eu-west-1", "auth": {"secretRef": keys}}});
    let secrets = json!({"clientId": reference("good"), "clientSecret": reference("good")});
    let azure = json!({"azurekv": {"vaultUrl": "https://kv.vault.azure.net", "tenantId": "t", "authSecretRef": secrets}});
    let webhook = json!({"webhook": {"url": "https://hook.example.com/{{ .remoteRef.key }}", "result": {}}});
    let user = json!({"username": {"value": "ada"}, "password": {"secretRef": reference("good")}});
    let barbican =
        json!({"barbican": {"authURL": "https://keystone.example.com", "domainName": "d", "auth": user}});
    for (provider, server, expected, text) in [
        (&barbican, Server(404, r#"{"code": 404, "title": "Not Found"}"#), "ppppp", "accepted"),
        (&barbican, Server(404, "<html>"), "ppppu", "404"),
        (&aws, Server(400, r#"{"__type": "ResourceNotFoundException"}"#), "ppppp", "accepted"),
        (&aws, Server(400, r#"{"__type": "AccessDeniedException"}"#), "ppppp", "but not for the key"),
        (&aws, Server(400, r#"{"__type": "UnrecognizedClientException"}"#), "ppppf", "renew"),
        (&aws, Server(400, r#"{"__type": "InvalidSignatureException"}"#), "ppppf", "renew"),
        (&aws, Server(404, "<html>"), "ppppu", "404"),
        (&azure, Server(404, r#"{"error": {"code": "SecretNotFound"}}"#), "ppppp", "kv.vault.azure.net"),
        (&azure, Server(0, "dns error"), "ppf--", "kv.vault.azure.net"),
        (&webhook, Server(200, "marked0credential"), "psppp", "accepted"),
        (&webhook, Server(401, ""), "psppf", "renew"),
        (&webhook, Server(404, ""), "psppu", "status 404"),
    ] {
        expect(provider, server, false, expected, text).await;
    }
}

#[tokio::test]
async fn the_callers_cloud_identity_is_used_only_on_request() {
    let aws = json!({"aws": {"service": "ParameterStore", "region": "eu-west-1"}});
    let azure = |kind: &str| json!({"azurekv": {"vaultUrl": "https://kv.vault.azure.net", "authType": kind}});
    let oracle = json!({"oracle": {"region": "eu-frankfurt-1", "vault": "v"}});
    for provider in [
        &aws,
        &oracle,
        &json!({"gcpsm": {"projectID": "p"}}),
        &azure("ManagedIdentity"),
        &azure("WorkloadIdentity"),
    ] {
        expect(provider, UNUSED, false, "pu---", "--ambient-credentials").await;
    }
    expect(&aws, Server(400, r#"{"__type": "ParameterNotFound"}"#), true, "psppp", "accepted").await;
}

#[test]
fn a_passbolt_login_passes_although_the_probe_is_not_a_valid_key() {
    let result = Some(Ok(observe::Response { status: 200, wants_tls: false }));
    let attempt = Attempt {
        provider: "passbolt",
        events: &[observe::Event::Request { https: true, host: "passbolt.example.com".to_owned(), result }],
        ending: Ending::Probed(Some(ProviderError::Config("the key is not a UUID".to_owned()))),
        ambient_credentials: false,
    };
    assert_eq!(judge::steps(&attempt).last().map(|step| step.status), Some(Status::Passed));
}

#[test]
fn the_advice_for_a_rejected_service_account_names_it() {
    let result = Some(Ok(observe::Response { status: 403, wants_tls: false }));
    let events = [
        observe::Event::Lookup { object: "ServiceAccount ns/app".to_owned(), result: Some(Ok(())) },
        observe::Event::Request { https: true, host: "store.example.com".to_owned(), result },
    ];
    for (provider, text) in [("vault", "system:auth-delegator"), ("conjur", "trusts this cluster")] {
        let ending = Ending::Error(ProviderError::Auth("permission denied".to_owned()));
        let steps = judge::steps(&Attempt { provider, events: &events, ending, ambient_credentials: false });
        let fix = &steps.last().unwrap().fix;
        assert!(fix.contains("ServiceAccount ns/app") && fix.contains(text), "{fix}");
    }
}

#[tokio::test]
async fn the_advice_for_an_api_server_is_about_resources_and_permissions() {
    let (server, auth) =
        (json!({"url": "https://api.example.com"}), json!({"token": {"bearerToken": reference("good")}}));
    let resource = json!({"group": "", "version": "v1", "kind": "Pod"});
    let crd = json!({"crd": {"server": server, "auth": auth, "resource": resource}});
    let kubernetes = json!({"kubernetes": {"server": server, "auth": auth}});
    let pods = r#"{"kind": "APIResourceList", "resources": [{"name": "pods", "kind": "Pod"}]}"#;
    for (provider, server, text) in [
        (&crd, Server(200, r#"{"kind": "APIResourceList", "resources": []}"#), "kubectl api-resources"),
        (&crd, Server(404, "404 page not found"), "kubectl api-resources"),
        (&crd, Server(200, pods), "the verb get"),
        (&crd, Server(401, ""), "renew"),
        (&kubernetes, Server(201, r#"{"kind": "SelfSubjectRulesReview"}"#), "the verb get"),
    ] {
        expect(provider, server, false, "ppppf", text).await;
    }
}
