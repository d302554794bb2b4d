//! The real providers, on a cluster and a network that are held in memory.

use std::collections::BTreeMap;

use async_trait::async_trait;
use coffer_http::{
    Answer, CertificateFailure, ErrorKind, Network, Options, TlsFailure, Transport, TransportError,
};
use coffer_providers::contract::{Access, AccessError, Cause, SecretMap, StaticEnvironment};
use coffer_providers::registry;
use coffer_runtime::clock::SystemClock;
use coffer_sim::clock::SimClock;
use coffer_sim::random::SeededRandom;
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
    async fn secret(&self, _: &str, name: &str) -> Result<Arc<SecretMap>, AccessError> {
        match name {
            "good" => Ok(Arc::new([("k".to_owned(), CREDENTIAL.to_owned().into())].into())),
            "private" => Err(AccessError::failed("forbidden: role not found")),
            _ => Err(AccessError { message: format!("there is no {name}"), is_absent: true }),
        }
    }

    async fn config_map(&self, _: &str, name: &str) -> Result<BTreeMap<String, String>, AccessError> {
        Err(AccessError::not_found("configmaps", name))
    }

    async fn service_account_token(
        &self,
        _: &str,
        _: &str,
        _: &[String],
        _: i64,
    ) -> Result<SecretBytes, AccessError> {
        Err(AccessError::failed("forbidden"))
    }

    async fn pod_token(&self) -> Result<SecretBytes, AccessError> {
        Err(AccessError::failed("only the operator's own pod can log in to this store"))
    }
}

/// Gives every request this status and body.
/// The logins of Azure and Keystone always succeed, and Kubernetes denies every access review.
#[derive(Clone, Copy)]
struct Server(u16, &'static str);

impl Network for Server {
    fn transport(&self, _: Options) -> Result<Arc<dyn Transport>, TransportError> {
        Ok(Arc::new(*self))
    }
}

#[async_trait]
impl Transport for Server {
    async fn exchange(&self, request: http::Request<Vec<u8>>) -> Result<Answer, TransportError> {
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
        Ok(Answer { status, headers, body: body.to_owned().into() })
    }
}

/// Fails every request with this kind, and with a message that names other kinds.
#[derive(Clone, Copy)]
struct Broken(ErrorKind);

impl Network for Broken {
    fn transport(&self, _: Options) -> Result<Arc<dyn Transport>, TransportError> {
        Ok(Arc::new(*self))
    }
}

#[async_trait]
impl Transport for Broken {
    async fn exchange(&self, request: http::Request<Vec<u8>>) -> Result<Answer, TransportError> {
        if request.uri().host() == Some("login.microsoftonline.com") {
            return Server(200, "").exchange(request).await;
        }
        let message = "dns error: invalid peer certificate: UnknownIssuer".to_owned();
        Err(TransportError::new(self.0, message))
    }
}

/// For providers that must send nothing.
const UNUSED: Broken = Broken(ErrorKind::Connection);

/// Checks a store with this `provider`, and asserts that the report contains `text`.
///
/// `expected` has a letter for each of the steps spec, credentials, connection, TLS and login: `p`assed, `f`ailed,
/// `u`nknown, `s`kipped, or `-` for not run.
async fn expect(
    provider: &Json,
    server: impl Network + 'static,
    ambient_credentials: bool,
    expected: &str,
    text: &str,
) {
    let variables =
        ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"].map(|name| (name.to_owned(), "own".to_owned()));
    let environment = StaticEnvironment { variables: variables.into(), ..StaticEnvironment::default() };
    let config = Config {
        clock: Arc::new(SystemClock::new()),
        random: SeededRandom::of_test(),
        ambient: Ambient { network: Arc::new(server), environment: Arc::new(environment) },
        ambient_credentials,
        namespace: "ns".to_owned(),
    };
    let store = json!({"metadata": {"name": "s", "namespace": "ns"}, "spec": {"provider": provider}});
    let api = Api::new(coffer_sim::api::Server::new(SimClock::new(config.clock.now())).client("user"));
    let holds = FieldHolds::new(api, config.clock.clone());
    let report = check(&config, Arc::new(Cluster), &holds, &Store::parse(&store, false).unwrap()).await;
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
        (vault(url, json!({"name": "good", "key": "URL"})), "pf---", "keys and the content"),
        (vault(url, json!({"name": "good", "key": "missing environment variables"})), "pf---", "keys and"),
        (vault("https://vault example", reference("good")), "f----", "invalid request URL"),
        (vault(url, reference("private")), "pu---", "as a user who can"),
        (pod, "pu---", "serviceAccountRef"),
    ] {
        expect(&provider, UNUSED, false, expected, text).await;
    }
}

#[tokio::test]
async fn the_last_exchange_names_the_step() {
    for (url, server, expected, text) in [
        ("https://v.example.com", Server(200, r#"{"data": {}}"#), "ppppp", "verified v.example.com"),
        ("http://v.example.com", Server(200, r#"{"data": {}}"#), "pppsp", "not encrypted"),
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
async fn the_kind_of_a_connection_error_names_the_step_whatever_its_message() {
    let certificate = ErrorKind::Certificate;
    let tls = ErrorKind::Tls;
    for (kind, expected, text) in [
        (ErrorKind::InvalidProxy, "f----", "proxy variables"),
        (ErrorKind::Dns, "ppf--", "correct the host name"),
        (ErrorKind::ConnectionRefused, "ppf--", "that the server runs"),
        (ErrorKind::Proxy, "ppf--", "proxies on the way"),
        (certificate(CertificateFailure::UnknownIssuer), "pppf-", "the CA that signed"),
        (certificate(CertificateFailure::WrongName), "pppf-", "use a host name"),
        (certificate(CertificateFailure::Expired), "pppf-", "renew the server's"),
        (certificate(CertificateFailure::Invalid), "pppf-", "certificate chain"),
        (tls(TlsFailure::NotTls), "pppf-", "does not serve TLS"),
        (tls(TlsFailure::Closed), "pppf-", "check that the port serves TLS"),
        (tls(TlsFailure::HandshakeAlert), "pppf-", "TLS proxy"),
        (tls(TlsFailure::Alert), "pppf-", "check the client certificate"),
        (tls(TlsFailure::Incompatible), "pppf-", "enable TLS 1.2"),
    ] {
        expect(&vault("https://v.example.com", reference("good")), Broken(kind), false, expected, text).await;
    }
    let service = vault("https://vault.vault.svc:8200", reference("good"));
    expect(&service, Broken(ErrorKind::Dns), false, "ppu--", "in a pod").await;
}

#[test]
fn a_cause_counts_only_until_the_next_request() {
    let result = Some(Ok(observe::Response { status: 400, wants_tls: false }));
    let request = observe::Event::Request { https: true, host: "store.example.com".to_owned(), result };
    let events = [request];
    for (cause, expected) in [(Some(Cause::Forbidden), Status::Passed), (None, Status::Unknown)] {
        let ending = Ending::Probed(Some(ProviderError { cause, ..ProviderError::config("rejected") }));
        let attempt =
            Attempt { provider: registry::store("aws"), events: &events, ending, ambient_credentials: false };
        assert_eq!(judge::steps(&attempt).last().map(|step| step.status), Some(expected));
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
        (&azure, Server(403, r#"{"error": {"code": "Forbidden"}}"#), "ppppp", "but not for the key"),
        (
            &aws,
            Server(400, r#"{"__type": "Odd", "message": "AccessDenied; no secret found"}"#),
            "ppppu",
            "Odd",
        ),
        (&webhook, Server(200, "marked0credential"), "psppp", "accepted"),
        (&webhook, Server(401, ""), "psppf", "renew"),
        (&webhook, Server(404, ""), "psppu", "status 404"),
    ] {
        expect(provider, server, false, expected, text).await;
    }
    expect(&azure, Broken(ErrorKind::Dns), false, "ppf--", "kv.vault.azure.net").await;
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
fn the_advice_for_a_rejected_service_account_names_it() {
    let result = Some(Ok(observe::Response { status: 403, wants_tls: false }));
    let events = [
        observe::Event::Lookup {
            object: observe::Object::ServiceAccount("ns/app".to_owned()),
            result: Some(Ok(())),
        },
        observe::Event::Request { https: true, host: "store.example.com".to_owned(), result },
    ];
    for (provider, text) in [("vault", "system:auth-delegator"), ("conjur", "trusts this cluster")] {
        let provider = registry::store(provider);
        let ending = Ending::Error(ProviderError::auth("permission denied"));
        let steps = judge::steps(&Attempt { provider, events: &events, ending, ambient_credentials: false });
        let fix = &steps.last().unwrap().fix;
        assert!(fix.contains("ServiceAccount ns/app") && fix.contains(text), "{fix}");
    }
}

#[tokio::test]
async fn the_advice_for_an_api_server_is_about_resources_and_permissions() {
    let server = json!({"url": "https://api.example.com"});
    let auth = json!({"token": {"bearerToken": reference("good")}});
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

/// This provider is not in the default build.
mod peers {
    use super::*;

    #[test]
    fn a_passbolt_login_passes_although_the_probe_is_not_a_valid_key() {
        let result = Some(Ok(observe::Response { status: 200, wants_tls: false }));
        let attempt = Attempt {
            provider: registry::store("passbolt"),
            events: &[observe::Event::Request {
                https: true,
                host: "passbolt.example.com".to_owned(),
                result,
            }],
            ending: Ending::Probed(Some(ProviderError::config("the key is not a UUID"))),
            ambient_credentials: false,
        };
        assert_eq!(judge::steps(&attempt).last().map(|step| step.status), Some(Status::Passed));
    }
}
