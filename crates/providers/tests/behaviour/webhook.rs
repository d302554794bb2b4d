//! The webhook provider and generator against a mock key-value service.

use coffer_providers::contract::{Clients, FailureKind, Found, ProviderError};
use coffer_providers::registry;
use coffer_sim::mocks::{Fault, MockServer, Request, Response, Webhook};
use serde_json::{Value as Json, json};

use crate::subject::{Feature, Subject};
use crate::suite;
use crate::world::{Entry, WithSpec as _, World, push, push_ref, read, remote_ref, shown, source, strings};

struct Service {
    world: World,
    server: MockServer<Webhook>,
    auth: &'static str,
}

impl Service {
    fn new(auth: &'static str) -> Self {
        let world = World::default();
        world.secret("login", "user", Webhook::USER);
        world.secret("login", "token", Webhook::TOKEN);
        let labels = strings(&[("external-secrets.io/type", "webhook")]);
        world.cluster.secret_labels.lock().insert("login".to_owned(), labels);
        Self { world, server: MockServer::https(Webhook::default()), auth }
    }

    fn spec_with(&self, changes: Json) -> Json {
        let mut spec = self.spec();
        spec.as_object_mut().unwrap().extend(changes.as_object().unwrap().clone());
        spec
    }

    async fn open(&self, changes: Json) -> Clients {
        self.world.open("webhook", &self.spec_with(changes)).await.unwrap()
    }

    fn url(&self, rest: &str) -> String {
        format!("{}/{}/{rest}", self.server.url(), self.auth)
    }
}

impl Subject for Service {
    fn key(&self) -> &'static str {
        "webhook"
    }

    fn features(&self) -> &'static [Feature] {
        use Feature::*;
        &[Read, Absent, Empty, Binary, Push, Exists, Delete, StatusOnly]
    }

    fn spec(&self) -> Json {
        let url = self.url("{{ or .remoteRef.remoteKey .remoteRef.key }}");
        let mut spec = json!({"url": url, "caBundle": self.server.ca_pem()});
        let [user, token] = ["user", "token"].map(|key| json!({"name": "login", "key": key}));
        if self.auth == "bearer" {
            spec["headers"] = json!({"Authorization": "Bearer {{ .auth.token }}"});
            spec["secrets"] = json!([{"name": "auth", "secretRef": token}]);
        } else {
            spec["auth"] = json!({"ntlm": {"usernameSecret": user, "passwordSecret": token}});
        }
        spec
    }

    fn seed(&self, name: &str, value: &[u8]) {
        self.server.mock().values.insert(name.to_owned(), value.to_vec());
    }

    fn stored(&self, name: &str) -> Option<Vec<u8>> {
        self.server.mock().values.get(name).cloned()
    }
}

#[tokio::test]
async fn passes_the_suite_with_each_kind_of_authentication() {
    for service in ["bearer", "ntlm", "negotiate"].map(Service::new) {
        suite::run(&service.world, &service).await;
        assert_eq!(service.server.unknown(), [""; 0]);
    }
}

/// `cargo xtask conformance providers` runs the same cases on upstream. Null stands for an error. So does a
/// third item, which marks a list of different values, of which upstream takes the first.
#[tokio::test]
async fn json_paths_select_as_upstream() {
    let service = Service::new("bearer");
    let table: Json = serde_json::from_str(include_str!("cases/jsonpath.json")).unwrap();
    service.seed("document", table["document"].to_string().as_bytes());
    let clients = service.open(json!({"result": {"jsonPath": "{{ .remoteRef.property }}"}})).await;
    for case in table["cases"].as_array().unwrap() {
        let value = read(&clients, "document", case[0].as_str().unwrap()).await;
        assert_ne!(value, Err(ProviderError::not_found()));
        assert_eq!(value.as_deref().ok(), case[1].as_str().filter(|_| case[2].is_null()), "{}", case[0]);
    }
    for garbage in ["", "<html>canary", r#"{"a":"canary"#, &"[".repeat(100_000)] {
        service.seed("document", garbage.as_bytes());
        assert!(!read(&clients, "document", "$..a").await.unwrap_err().to_string().contains("canary"));
    }
}

#[tokio::test]
async fn references_are_escaped_only_in_the_url() {
    let service = Service::new("bearer");
    let template = "{{ .remoteRef.property }}&{{ .remoteRef.namespace }}";
    let clients =
        service.open(json!({"url": service.url(&format!("echo?{template}")), "body": template})).await;
    let echo = shown(&clients.reader.get_secret_map(&remote_ref("key", "a b/*~")).await.unwrap());
    assert_eq!([&echo["query"], &echo["body"]], ["a+b%2F%2A~&team", "a b/*~&team"]);
}

#[tokio::test]
async fn unlabelled_secrets_are_never_sent() {
    for service in ["bearer", "ntlm"].map(Service::new) {
        service.world.cluster.secret_labels.lock().clear();
        let error = service.world.open("webhook", &service.spec()).await.err().unwrap();
        assert!(error.to_string().starts_with("secret does not contain needed label"), "{error}");
    }
}

#[tokio::test]
async fn failures_are_not_absence_and_do_not_show_the_url() {
    let service = Service::new("bearer");
    let clients = service.open(json!({"url": service.url("{{ .auth.token }}"), "timeout": "200ms"})).await;
    let respond = |status, body| Fault::Respond(Response::new(status, body));
    for fault in [respond(404, "<HTML>"), respond(304, ""), Fault::Disconnect, Fault::Hang] {
        service.server.inject(Some(fault));
        let error = read(&clients, "key", "").await.unwrap_err();
        assert!(
            error != ProviderError::not_found() && !error.to_string().contains(Webhook::TOKEN),
            "{error}"
        );
    }
}

#[tokio::test]
async fn an_existence_check_does_not_write() {
    let service = Service::new("bearer");
    let clients = service.open(json!({"method": "PUT"})).await;
    push(&clients, &push_ref("a-b/c", ""), b"kept").await.unwrap();
    assert_eq!(clients.writer.unwrap().exists(&push_ref("a-b/c", "")).await, Ok(true));
    assert_eq!(service.stored("a-b/c").unwrap(), b"kept");
}

#[tokio::test]
async fn redirects_keep_credentials_and_values_on_their_host() {
    let service = Service::new("bearer");
    service.seed("key", b"value");
    let clients = service.open(json!({})).await;
    let moved = |times| format!("{}key", "moved-".repeat(times));
    assert_eq!(read(&clients, &moved(9), "").await.unwrap(), "value");
    read(&clients, &moved(10), "").await.unwrap_err();

    let other =
        MockServer::http(|request: &Request| Some(Response::new(200, request.header("authorization"))));
    let redirect = Response::new(307, "").header("location", other.url());
    let first = MockServer::http(move |_: &Request| Some(redirect.clone()));
    let clients = service.open(json!({"url": first.url()})).await;
    assert_eq!(read(&clients, "key", "").await.unwrap(), "");
    push(&clients, &push_ref("key", ""), b"value").await.unwrap_err();
    assert_eq!(other.requests().len(), 1);
}

#[tokio::test]
async fn ntlm_rejects_a_wrong_password_and_a_truncated_challenge() {
    let service = Service::new("ntlm");
    service.world.secret("login", "token", "wrong");
    let clients = service.open(json!({})).await;
    assert!(matches!(read(&clients, "key", "").await, Err(ProviderError { kind: FailureKind::Auth, .. })));
    service
        .world
        .network
        .inject(1..2, Ok(Response::new(401, "").header("www-authenticate", "NTLM TlRMTVNTUAACAAAA")));
    assert!(read(&clients, "key", "").await.unwrap_err().to_string().contains("invalid NTLM challenge"));
}

#[tokio::test]
async fn the_generator_returns_the_selected_object_and_is_never_executed_twice() {
    let service = Service::new("bearer");
    let spec = service.spec_with(json!({"url": service.url("lease"), "result": {"jsonPath": "$.data"}}));
    let generate =
        async || registry::generator("Webhook").unwrap().issue(&spec, &service.world.context()).await;
    assert!(matches!(generate().await, Err(ProviderError { kind: FailureKind::Retryable, .. })));
    service.seed("lease", br#"{"data": {"user": "ada", "ttl": 1.50}}"#);
    service.world.network.inject(0..1, Ok(Response::new(503, "")));
    assert!(generate().await.is_err());
    assert_eq!(shown(&generate().await.unwrap().data), json!({"user": "ada", "ttl": "1.50"}));
}

#[tokio::test]
async fn an_inspection_sends_a_get_whatever_the_method_and_url() {
    let service = Service::new("bearer");
    service.seed("taken", b"other");
    for (changes, key, expected) in [
        (json!({"method": "PUT"}), "new", Found::Absent),
        (json!({"method": "PUT"}), "taken", Found::Foreign),
        (json!({"url": service.url("fixed")}), "new", Found::Absent),
        (json!({"url": service.url("{{ .remoteRef.key }}")}), "taken", Found::Foreign),
    ] {
        assert_eq!(Entry::new(&service.open(changes).await, key, "").inspect(b"v").await, Ok(expected));
    }
    assert_eq!(service.stored("taken").unwrap(), b"other");
    for (status, body) in [(405, ""), (501, ""), (404, "<!doctype html><title>404 Not Found</title>")] {
        service.server.inject(Some(Fault::Respond(Response::new(status, body))));
        assert_eq!(
            Entry::new(&service.open(json!({})).await, "new", "").inspect(b"v").await,
            Ok(Found::Unknown)
        );
    }
}

#[tokio::test]
async fn only_status_403_shows_a_login_that_may_only_write() {
    let service = Service::new("bearer");
    let (entry, secret) = (Entry::new(&service.open(json!({})).await, "new", ""), source(b"v"));
    for (status, expected) in [(401, false), (403, true)] {
        service.server.inject(Some(Fault::Respond(Response::new(status, ""))));
        assert!(matches!(entry.inspect(b"v").await, Err(ProviderError { kind: FailureKind::Auth, .. })));
        assert_eq!(entry.writer.may_only_write(&entry.push(&secret)).await, Ok(expected));
    }
}

#[tokio::test]
async fn addresses_follow_the_variables_that_the_url_uses() {
    let service = Service::new("bearer");
    let entry =
        async |url: &str, key| Entry::new(&service.open(json!({"url": service.url(url)})).await, key, "");
    assert_eq!(
        entry("fixed", "a").await.address().await.unwrap(),
        entry("fixed", "b").await.address().await.unwrap()
    );
    let keyed = entry("{{ .remoteRef.remoteKey }}-{{ .remoteRef.secretKey }}", "a").await;
    let receipt = keyed.deliver(b"v").await.unwrap();
    assert!(service.stored("a-value").is_some());
    let moved = entry("other/{{ .remoteRef.remoteKey }}-{{ .remoteRef.secretKey }}", "a").await;
    moved.writer.retract(&receipt).await.unwrap_err();
    keyed.writer.retract(&receipt).await.unwrap();
    assert_eq!(service.stored("a-value"), None);
}

#[tokio::test]
async fn a_credential_named_secret_key_is_not_part_of_the_address() {
    let service = Service::new("bearer");
    let clients = service.open(json!({"headers": {"Authorization": "Bearer {{ .auth.secretKey }}"}})).await;
    assert_eq!(Entry::new(&clients, "db", "").address().await.unwrap().object, "db");
}

#[tokio::test]
async fn a_throttled_push_is_retried() {
    let service = Service::new("bearer");
    crate::retries::assert_throttled_pushes_are_retried(&service.world, &service).await;
}

#[tokio::test]
async fn no_request_is_sent_with_a_member_that_it_lacks() {
    let (service, to) = (Service::new("bearer"), push_ref("new", ""));
    let is_refused = |error: ProviderError| error.to_string().contains("a member that this request lacks");
    for changes in
        [json!({"url": service.url("{{ .remoteRef.key }}")}), json!({"body": "{{ .remoteRef.mistyped }}"})]
    {
        assert!(push(&service.open(changes).await, &to, b"v").await.is_err_and(is_refused));
    }
    let clients = service.open(json!({"url": service.url("{{ .auth.project }}/{{ .remoteRef.key }}")})).await;
    assert!(read(&clients, "existing", "").await.is_err_and(is_refused));
    let shared = "echo?a={{ .remoteRef.key }}&b={{ .remoteRef.remoteKey }}";
    for (more, expected) in [("", false), ("&c={{ .auth.project }}", true)] {
        let clients = service.open(json!({"url": service.url(&format!("{shared}{more}"))})).await;
        assert_eq!(read(&clients, "existing", "").await.is_err_and(is_refused), expected);
    }
    push(&service.open(json!({"body": "{{ .remoteRef.new }}"})).await, &to, b"<no value>").await.unwrap();
}

#[tokio::test]
async fn an_address_follows_the_values_of_secrets_other_than_credentials() {
    let service = Service::new("bearer");
    let mut addresses = Vec::new();
    for (project, token) in [("one", "a"), ("one", "b"), ("two", "b")] {
        let data = strings(&[("project", project), ("token", token)]);
        service
            .world
            .cluster
            .secrets
            .lock()
            .values_mut()
            .for_each(|it| *it = data.clone().into_iter().map(|(k, v)| (k, v.into())).collect());
        let url = service.url("{{ .auth.project }}/{{ .auth.token }}/{{ .remoteRef.remoteKey }}");
        let entry = Entry::new(&service.open(json!({"url": url})).await, "k", "");
        assert!(entry.writer.has_exact_addresses());
        addresses.push(entry.address().await.unwrap());
    }
    assert!(addresses[0] == addresses[1] && addresses[1] != addresses[2]);
}

#[tokio::test]
async fn a_report_sends_only_a_safe_method() {
    let world = World::default();
    world.network.route("hook.test", |_| Response::new(200, "value"));
    for (method, is_skipped) in [("", false), ("GET", false), ("POST", true), ("PUT", true)] {
        let spec = json!({"url": "https://hook.test/{{ .remoteRef.key }}", "method": method, "result": {}});
        assert_eq!(world.report_skips("webhook", &spec, "a").await, is_skipped, "{method}");
        assert_eq!(world.network.reset().is_empty(), is_skipped);
    }
}

#[tokio::test]
async fn an_ntlm_password_is_never_sent_with_basic_authentication() {
    let service = Service::new("basic");
    let error = read(&service.open(json!({})).await, "key", "").await.unwrap_err();
    assert_eq!(error.kind, FailureKind::Auth, "{error}");
    assert!(service.server.requests().iter().all(|it| it.request.header("authorization").is_empty()));
}
