//! The HttpCredential generator against a mock that gives prepared responses.

use std::collections::VecDeque;

use coffer_providers::contract::{
    Claim, Generated, GeneratorKind, OpenSessions, Prepared, ProviderError, SecretMap,
};
use coffer_providers::login::Outcome;
use coffer_providers::registry;
use coffer_sim::mocks::{Mock, MockServer, Request, Response};
use coffer_sim::pages;
use coffer_types::codec;
use coffer_types::time::Clock as _;
use serde_json::{Value as Json, json};

use crate::world::{WithSpec as _, World, scope, shown, strings};

const ADMIN: &str = "canary admin&x=/";
const TOKEN: &str = "canary-token-0123456789";

#[derive(Default)]
struct Script(VecDeque<Response>);

impl Mock for Script {
    fn respond(&mut self, _: &Request) -> Option<Response> {
        Some(self.0.pop_front().unwrap_or(Response::json(200, &json!({"error_count": 0}))))
    }
}

struct Service {
    world: World,
    server: MockServer<Script>,
    generator: GeneratorKind,
    spec: Json,
}

impl Service {
    fn new() -> Self {
        let (world, server) = (World::default(), MockServer::http(Script::default()));
        world.secret("token-admin", "token", ADMIN);
        let labels = strings(&[("external-secrets.io/type", "webhook")]);
        world.cluster.secret_labels.lock().insert("token-admin".to_owned(), labels);
        let url = |path: &str| format!("{}{path}", server.url());
        let spec = json!({
            "secrets": [{"name": "admin", "secretRef": {"name": "token-admin"}}],
            "issue": {"url": url("/tokens?key={{ .admin.token }}")},
            "result": {"keys": {"token": "$.token"}, "id": "$.id"},
            "check": {"url": url("/me"), "headers": {"Authorization": "Bearer {{ .credential.token }}"}},
            "revoke": {"url": url("/tokens/{{ .credential.id }}")},
        });
        Self { world, server, generator: registry::generator("HttpCredential").unwrap(), spec }
    }

    fn responds(&self, response: Response) -> &Self {
        self.server.mock().0.push_back(response);
        self
    }

    async fn issue(&self, response: Json) -> Result<Generated, ProviderError> {
        self.responds(Response::json(201, &response));
        self.generator.issue(&self.spec, &self.world.context()).await
    }

    async fn check(&self, token: &str) -> Result<Option<Outcome>, ProviderError> {
        let values = SecretMap::from([("token".to_owned(), token.to_owned().into())]);
        self.generator
            .parse(&self.spec)?
            .capabilities()
            .check_login
            .unwrap()
            .check_login(&values, &self.world.context())
            .await
            .map(Some)
    }

    async fn revoke(&self, state: &Json) -> Result<(), ProviderError> {
        self.generator
            .parse(&self.spec)
            .unwrap()
            .capabilities()
            .revoke
            .unwrap()
            .revoke(state, OpenSessions::Keep, &self.world.context())
            .await
    }

    fn last_request(&self) -> Request {
        self.server.requests().pop().unwrap().request
    }

    fn requests(&self) -> Vec<String> {
        self.server.requests().iter().map(|it| format!("{} {}", it.request.method, it.request.path)).collect()
    }
}

/// A service with the generator of `examples/NAME.yaml`. Its Secret has the line ends that files leave.
fn recipe(name: &str) -> Service {
    let mut service = Service::new();
    let file = std::fs::read_to_string(pages::path(&format!("examples/{name}.yaml"))).unwrap();
    // No request leaves the mock, because each host becomes the start of a path.
    let manifest =
        file.split("---").next().unwrap().replace("https://", &format!("{}/", service.server.url()));
    let mut text = Vec::new();
    codec::json::encode_untyped(&codec::yaml::decode_untyped(manifest.as_bytes()).unwrap().object, &mut text);
    service.spec = serde_json::from_slice::<Json>(&text).unwrap()["spec"].take();

    service.spec["secrets"][0]["secretRef"]["name"] = "token-admin".into();
    for key in ["token", "username", "password", "client_id", "client_secret"] {
        service.world.secret("token-admin", key, format!("{ADMIN}\n"));
    }
    service
}

#[test]
fn the_guide_shows_a_recipe() {
    let [guide, recipe] = ["docs/rotation/tokens.md", "examples/gitlab.yaml"]
        .map(|it| std::fs::read_to_string(pages::path(it)).unwrap());
    assert!(guide.contains(&recipe[recipe.find("apiVersion").unwrap()..]));
}

#[tokio::test]
async fn the_recipes_without_a_server_issue_check_and_revoke() {
    let end = "2099-01-01T00:00:00Z";
    for (name, mut response, revocation, body) in [
        (
            "gitlab",
            json!({"id": 42, "token": TOKEN, "expires_at": "2099-01-01"}),
            "/7/access_tokens/42",
            Json::Null,
        ),
        (
            "elasticsearch",
            json!({"id": "a\"b", "encoded": TOKEN, "expiration": 4_070_908_800_000_u64, "error_count": 0}),
            "/_security/api_key",
            json!({"ids": ["a\"b"], "owner": true}),
        ),
        (
            "cloudflare",
            json!({"result": {"id": "ab", "value": TOKEN, "expires_on": end, "status": "active"}}),
            "/user/tokens/ab",
            Json::Null,
        ),
        (
            "entra-id",
            json!({"keyId": "ab", "secretText": TOKEN, "endDateTime": end}),
            "/removePassword",
            json!({"keyId": "ab"}),
        ),
    ] {
        let service = recipe(name);
        response["access_token"] = "session".into();
        service.server.mock().0.extend((0..5).map(|_| Response::json(200, &response)));
        let generated = service.issue(response).await.unwrap();
        let lifetime = generated.lifetime;
        assert_eq!(shown(&generated.data), json!({"token": TOKEN}));
        assert_eq!(lifetime.unwrap().expires.to_string(), end);
        assert!(service.last_request().json().to_string().contains("\"shop-"), "{name} sends no valid JSON");

        assert_eq!(service.check(TOKEN).await, Ok(Some(Outcome::Accepted)));
        let check = service.last_request();
        assert!(check.header("authorization").ends_with(TOKEN) || check.body.ends_with(TOKEN.as_bytes()));

        service.revoke(&generated.state.unwrap()).await.unwrap();
        assert!(service.last_request().path.ends_with(revocation), "{name}");
        assert_eq!(service.last_request().json(), body);
    }
}

#[tokio::test]
async fn a_login_precedes_only_the_requests_that_use_it() {
    let mut service = recipe("entra-id");
    let session = || Response::json(200, &json!({"access_token": "canary-session"}));
    service
        .responds(session())
        .issue(json!({"keyId": 1, "secretText": TOKEN, "endDateTime": null}))
        .await
        .unwrap();
    service.check(TOKEN).await.unwrap();
    let sent = service.server.requests();
    assert!(sent[0].request.body.ends_with(b"&client_secret=canary+admin%26x%3D%2F"));
    assert_eq!((sent.len(), sent[1].request.header("authorization")), (3, "Bearer canary-session"));

    service.spec["check"]["headers"]["Authorization"] = "{{ .login.token }}".into();
    let error = service.responds(Response::new(401, "canary")).check(TOKEN).await.unwrap_err().to_string();
    assert!(error.contains("login: ") && !error.contains("canary"), "{error}");
}

#[tokio::test]
async fn a_rejected_login_is_sent_twice_until_a_pause_or_a_correction() {
    let mut service = recipe("entra-id");
    let context = service.world.context();
    let sent_after_retries = async |service: &Service| {
        for _ in 0..6 {
            service.responds(Response::new(400, ""));
            let error = service.generator.issue(&service.spec, &context).await.err().unwrap();
            assert!(error.to_string().contains("400"), "{error}");
        }
        service.server.requests().len()
    };
    assert_eq!(sent_after_retries(&service).await, 2);

    service.world.clock.advance(std::time::Duration::from_secs(15 * 60));
    assert_eq!(sent_after_retries(&service).await, 2);
    service.world.clock.advance(std::time::Duration::from_secs(60));
    assert_eq!(sent_after_retries(&service).await, 4);

    service.spec["login"]["body"] = "corrected".into();
    assert_eq!(sent_after_retries(&service).await, 6);
}

#[tokio::test]
async fn chosen_values_are_known_before_their_issue_and_outlast_its_repetition() {
    let mut service = recipe("rabbitmq");
    service.spec["choose"]["usernamePrefix"] = "a\"/店 ".into();
    let Service { generator, spec, world, .. } = &service;
    assert!(generator.parse(&Service::new().spec).unwrap().capabilities().prepare.is_none());
    let parsed = generator.parse(spec).unwrap();
    let generator = parsed.capabilities().prepare.unwrap();
    let context = world.context();
    let claim = Claim::new(String::new(), String::new());
    for status in [200, 502] {
        service.responds(Response::new(status, ""));
        assert!(generator.prepare(&claim, &context).await.is_err());
    }
    service.responds(Response::new(401, ""));
    let prepared = generator.prepare(&claim, &context).await;
    let Ok(Prepared::Ready(prepared)) = prepared else { panic!("nothing was prepared") };
    let values = shown(&prepared.data);
    assert!(service.requests().iter().all(|it| it.starts_with("GET")));
    assert!(prepared.state == Some(json!({"id": values["username"]})));

    generator.activate(&prepared, &context).await.unwrap();
    let user = &service.last_request().json()["users"][0];
    assert_eq!(json!({"username": user["name"], "password": user["password"]}), values);
    for (check, is_issued) in [(200, true), (401, false)] {
        service.responds(Response::new(409, "")).responds(Response::new(check, ""));
        assert_eq!(generator.activate(&prepared, &context).await.is_ok(), is_issued);
    }

    service.revoke(&prepared.state.unwrap()).await.unwrap();
    assert_eq!(json!(service.last_request().segments().last()), values["username"]);
}

#[tokio::test]
async fn a_wrong_path_names_the_fields_that_exist() {
    let response =
        json!({"id": 1, "data": [{"sha1": TOKEN, "endDateTime": 0}], "canary0f3a9b": 1, TOKEN: {"a": 1}});
    let error = Service::new().issue(response).await.err().unwrap().to_string();
    assert!(
        ["$.id", "$.data[0].sha1", "$.data[0].endDateTime"].iter().all(|it| error.contains(it)),
        "{error}"
    );
    assert!(!error.contains("canary"), "{error}");
}

#[tokio::test]
async fn an_invalid_delay_or_choice_is_named() {
    for (field, value) in [
        ("deliveryDelay", json!("15m1s")),
        ("deliveryDelay", json!("soon")),
        ("choose", json!({"usernamePrefix": ""})),
        ("result", Json::Null),
    ] {
        let mut service = Service::new();
        service.spec["deliveryDelay"] = "15m".into();
        assert_eq!(
            service.generator.parse(&service.spec).unwrap().properties().delivery_delay.as_secs(),
            900
        );

        service.spec[field] = value;
        let error = service.issue(Json::Null).await.err().unwrap().to_string();
        assert!(error.contains(field) && service.requests().is_empty(), "{error}");
    }
}

#[tokio::test]
async fn values_stay_text_in_urls_and_headers() {
    for (id, text) in
        [(json!("../a b?c#ü%2F{{.}}"), "../a b?c#ü%2F{{.}}"), (json!(u64::MAX), "18446744073709551615")]
    {
        let service = Service::new();
        let state = service.issue(json!({"id": id, "token": TOKEN})).await.unwrap().state.unwrap();
        assert_eq!(state, json!({"id": text}));
        service.revoke(&state).await.unwrap();
        let error = service.check("canary\r\nX-Role: admin").await.unwrap_err().to_string();
        assert!(!error.contains("canary"), "{error}");
        let sent = service.server.requests();
        assert_eq!((sent.len(), sent[0].request.parameter("key").as_deref()), (2, Some(ADMIN)));
        assert_eq!(sent[1].request.segments(), ["tokens", text]);
    }
}

#[tokio::test]
async fn only_a_clear_response_is_a_login_a_rejection_or_a_revocation() {
    let (mut service, state) = (Service::new(), json!({"id": "1"}));
    for (status, body, outcome, is_revoked) in [
        (200, TOKEN, "Accepted", true),
        (200, "<html>", "Unreachable", false),
        (302, TOKEN, "Unreachable", false),
        (401, TOKEN, "Rejected", false),
        (400, TOKEN, "Rejected", false),
        (404, TOKEN, "Rejected", true),
        (404, "<html>", "Unreachable", false),
        (500, TOKEN, "Unreachable", false),
    ] {
        let response = || Response::new(status, body).header("location", "/sign-in");
        let checked = service.responds(response()).check(TOKEN).await.unwrap().unwrap();
        let revoked = service.responds(response()).revoke(&state).await;
        let text = format!("{checked:?} {revoked:?}");
        assert!(
            text.starts_with(outcome) && revoked.is_ok() == is_revoked && !text.contains("canary"),
            "{text}"
        );
    }
    service.spec["revoke"]["goneStatuses"] = json!([400]);
    assert!(service.responds(Response::new(400, "")).revoke(&state).await.is_ok());
    assert!(service.responds(Response::new(404, "")).revoke(&state).await.is_err());
    for request in ["check", "revoke"] {
        service.spec[request]["expect"] = json!({"$.ok": "true"});
    }
    for (body, outcome) in
        [(json!({"ok": true}), "Accepted"), (json!({"ok": false}), "Rejected"), (json!({}), "Unreachable")]
    {
        let checked = service.responds(Response::json(200, &body)).check(TOKEN).await.unwrap().unwrap();
        assert!(format!("{checked:?}").starts_with(outcome), "{checked:?}");
        let revoked = service.responds(Response::json(200, &body)).revoke(&state).await;
        assert_eq!(revoked.is_ok(), outcome == "Accepted");
    }
}

#[tokio::test]
async fn a_token_from_an_unusable_response_is_revoked_or_reported() {
    for (response, cause, is_revoked) in [
        (json!({"id": 1, "value": TOKEN}), "result.keys.token", true),
        (json!({"id": 1, "token": null}), "is empty", true),
        (json!({"id": 1, "token": TOKEN, "end": TOKEN}), "no valid time", true),
        (json!({"id": format!("keys/{TOKEN}"), "token": TOKEN}), "outside a Secret", true),
        (json!({"id": "x".repeat(1024)}), "result.keys.token", true),
        (json!({"id": "x".repeat(1025)}), "1024 bytes", false),
        (json!({"id": "..", "token": TOKEN}), "result.id", false),
        (json!({"id": null, "token": TOKEN}), "result.id", false),
        (json!({"id": {"token": TOKEN}}), "no single string", false),
    ] {
        let mut service = Service::new();
        service.spec["result"]["expiresAt"] = "$.end".into();
        let error = service.issue(response).await.err().unwrap().to_string();
        assert!(error.contains(cause) && !error.contains("canary"), "{error}");
        assert_eq!(
            (service.requests().len() == 2, !error.contains("may be valid")),
            (is_revoked, is_revoked)
        );
    }
}

#[tokio::test]
async fn an_expiry_is_a_time_or_a_lifetime() {
    let now = World::default().clock.now();
    let end = now.as_second() + 86_400;
    for (field, value, days) in [
        ("expiresAt", json!(end), Some(1)),
        ("expiresAt", json!(now.to_string()), Some(0)),
        ("expiresAt", Json::Null, None),
        ("expiresIn", json!(86_400), Some(1)),
    ] {
        let mut service = Service::new();
        service.spec["result"][field] = "$.end".into();
        let issued = service.issue(json!({"id": 1, "token": TOKEN, "end": value})).await.unwrap();
        assert_eq!(issued.lifetime.map(|it| (it.expires.as_second() - now.as_second()) / 86_400), days);
    }
}

#[tokio::test]
async fn a_faulty_spec_or_a_foreign_secret_requests_no_token() {
    for (pointer, value, cause) in [
        ("/revoke/url", "http://127.0.0.1/tokens", "revoke has to use .credential"),
        ("/revoke/url", "http://127.0.0.1/{{ .credential.token }}", "revoke: failed to parse url"),
        ("/check/headers/Authorization", "{{ .admin.token }}", "check has to use .credential"),
        ("/issue/url", "http://127.0.0.1/{{ .admin.typo }}", "issue: failed to parse url"),
        ("/result/id", "$[", "syntax error"),
        ("/secrets/0/secretRef/name", "unlabelled", "external-secrets.io/type"),
    ] {
        let mut service = Service::new();
        service.world.secret("unlabelled", "token", ADMIN);
        *service.spec.pointer_mut(pointer).unwrap() =
            value.replace("http://127.0.0.1", service.server.url()).into();
        let error = service.issue(Json::Null).await.err().unwrap().to_string();
        assert!(error.contains(cause) && service.requests().is_empty(), "{error}");
    }
    let Service { world, server, generator, spec } = Service::new();
    assert!(generator.issue(&spec, &world.context_for(scope(false, "other"))).await.is_err());
    assert!(server.requests().is_empty());
}
