//! The Pulumi provider against a mock API.

use coffer_providers::contract::{FailureKind, Found, ProviderError};
use coffer_sim::mocks::pulumi::Pulumi;
use coffer_sim::mocks::{MockServer, Response};
use serde_json::{Value as Json, json};

use crate::subject::{Feature, Subject};
use crate::suite;
use crate::world::{Entry, World, push, push_ref, read, remote_ref, shown};

const DEFINITION: &str = "imports:\n  - base\nvalues:\n  flag: yes\n  code: 007\n  db:\n    user: ada\n    \
    password:\n      fn::secret: hunter2\n  login: ${db.user}\n";

struct Api {
    world: World,
    server: MockServer<Pulumi>,
    auth: Json,
}

fn with_token() -> Api {
    let (world, server) = (World::default(), MockServer::http(Pulumi::default()));
    let auth = json!({"accessToken": {"secretRef": world.secret("pulumi", "token", Pulumi::TOKEN)}});
    Api { world, server, auth }
}

impl Subject for Api {
    fn key(&self) -> &'static str {
        "pulumi"
    }

    fn features(&self) -> &'static [Feature] {
        &[Feature::Read, Feature::Empty, Feature::Push, Feature::Login]
    }

    fn spec(&self) -> Json {
        let url = format!("{}/api/esc", self.server.url());
        json!({"apiUrl": url, "organization": "acme", "project": "shop", "environment": "prod", "auth": self.auth})
    }

    fn seed(&self, name: &str, value: &[u8]) {
        let mut mock = self.server.mock();
        let mut definition = mock.parsed();
        definition["values"][name] = std::str::from_utf8(value).unwrap().into();
        mock.definition = definition.to_string();
    }

    fn stored(&self, name: &str) -> Option<Vec<u8>> {
        Some(self.server.mock().values()[name].as_str()?.into())
    }

    fn expire_tokens(&self) {
        self.server.mock().sessions.clear();
    }
}

#[tokio::test]
async fn passes_the_suite_with_a_token_and_with_oidc() {
    let mut api = with_token();
    suite::run(&api.world, &api).await;
    let account = api.world.service_account("reader", &[], Pulumi::SUBJECT);
    api.auth = json!({"oidcConfig": {"organization": "acme", "serviceAccountRef": account}});
    suite::run(&api.world, &api).await;
    assert_eq!(api.world.cluster.token_requests.lock()[0], (vec![api.server.url().to_owned()], 600));
    assert_eq!(api.server.unknown(), [""; 0]);
}

#[tokio::test]
async fn extracts_objects_and_nothing_else() {
    let api = with_token();
    api.server.mock().definition = DEFINITION.to_owned();
    let reader = api.world.open("pulumi", &api.spec()).await.unwrap().reader;
    let found = reader.get_secret_map(&remote_ref("db", "")).await.unwrap();
    assert_eq!(shown(&found), json!({"user": "ada", "password": "hunter2"}));
    reader.get_secret_map(&remote_ref("db.user", "")).await.unwrap_err();
}

#[tokio::test]
async fn a_push_keeps_the_rest_of_the_definition_and_is_never_evaluated() {
    let api = with_token();
    api.server.mock().definition = DEFINITION.to_owned();
    let clients = api.world.open("pulumi", &api.spec()).await.unwrap();
    for _ in 0..2 {
        push(&clients, &push_ref("app.token", ""), b"${db.password}").await.unwrap();
    }
    let updates = api.server.requests().into_iter().filter(|exchange| exchange.request.method == "PATCH");
    let pushed =
        "  \"app\":\n    \"token\":\n      fn::fromBase64:\n        fn::secret: \"JHtkYi5wYXNzd29yZH0=\"\n";
    assert_eq!(
        Vec::from_iter(updates.map(|it| String::from_utf8(it.request.body).unwrap())),
        [format!("{DEFINITION}{pushed}")]
    );
    assert_eq!(read(&clients, "app.token", "").await.unwrap(), "${db.password}");
    for key in ["db.user.name", "db.password.x", "app.fn::secret", "${db}", "a..b"] {
        assert!(
            matches!(
                push(&clients, &push_ref(key, ""), b"v").await,
                Err(ProviderError { kind: FailureKind::Config, .. })
            ),
            "{key}"
        );
    }
}

#[tokio::test]
async fn a_push_fills_an_empty_definition_but_not_a_changed_one() {
    let api = with_token();
    let (clients, remote) = (api.world.open("pulumi", &api.spec()).await.unwrap(), push_ref("a", ""));
    for empty in ["", "# comment\n", "values:\n"] {
        api.server.mock().definition = empty.to_owned();
        push(&clients, &remote, "\t\u{85}\u{7f}".as_bytes()).await.unwrap();
        assert_eq!(api.server.mock().values(), json!({"a": "\t\u{85}\u{7f}"}));
    }
    api.world.network.inject(0..1, Ok(Response::new(200, "values: {}").header("etag", "old")));
    assert!(push(&clients, &remote, b"v").await.unwrap_err().to_string().contains("409"));
}

#[tokio::test]
async fn only_an_error_among_the_diagnostics_fails_a_push() {
    let api = with_token();
    let clients = api.world.open("pulumi", &api.spec()).await.unwrap();
    let warning = json!({"summary": "unknown field", "severity": "warning"});
    for (diagnostics, succeeds) in [
        (json!([warning]), true),
        (json!([warning, {"severity": "error"}]), false),
        (json!([{"summary": "older servers send no severity"}]), false),
    ] {
        api.world.network.inject(1..2, Ok(Response::json(200, &json!({"diagnostics": diagnostics}))));
        assert_eq!(push(&clients, &push_ref("a", ""), b"v").await.is_ok(), succeeds, "{diagnostics}");
    }
}

#[tokio::test]
async fn a_push_stores_a_secret_also_in_place_of_the_same_plain_text() {
    let ciphertext = |text: &str| json!({"fn::secret": {"ciphertext": text}});
    for (plain, value, expected) in [
        ("word", "word", ciphertext("word")),
        ("a$$$$b", "a$$b", json!({"fn::fromBase64": ciphertext("YSQkYg==")})),
    ] {
        let api = with_token();
        api.seed("token", plain.as_bytes());
        let clients = api.world.open("pulumi", &api.spec()).await.unwrap();
        let entry = Entry::new(&clients, "token", "");
        assert_eq!(entry.inspect(value.as_bytes()).await, Ok(Found::Equal));

        entry.deliver(value.as_bytes()).await.unwrap();
        assert_eq!(api.server.mock().parsed()["values"]["token"], expected);
        assert_eq!(read(&clients, "token", "").await.unwrap(), value);
        assert_eq!(entry.inspect(value.as_bytes()).await, Ok(Found::Equal));
        assert_eq!(entry.inspect(b"other").await, Ok(Found::Foreign));
    }
}

#[tokio::test]
async fn an_object_or_a_list_has_none_of_pulumis_wrappers() {
    let api = with_token();
    api.server.mock().definition =
        json!({"values": {"app": {"db": {"hosts": ["a", "b"], "port": 5432}}}}).to_string();
    let clients = api.world.open("pulumi", &api.spec()).await.unwrap();
    let expected = r#"{"hosts":["a","b"],"port":5432}"#;
    assert_eq!(read(&clients, "app.db", "").await.unwrap(), expected);
    assert_eq!(
        shown(&clients.reader.get_secret_map(&remote_ref("app", "")).await.unwrap()),
        json!({"db": expected})
    );
}

#[tokio::test]
async fn a_report_opens_no_environment_that_may_run_a_provider() {
    for (definition, is_skipped) in [
        ("imports: []\nvalues: {a: b}", false),
        ("imports: [base]\nvalues: {a: b}", true),
        ("values: {a: b, aws: {login: {'fn::open::aws-login': {}}}}", true),
        ("values: {a: b, c: ['${environments.shop.base.login}']}", true),
        ("values: {a: &b b, c: *b}", true),
    ] {
        let api = with_token();
        api.server.mock().definition = definition.to_owned();
        assert_eq!(api.world.report_skips("pulumi", &api.spec(), "a").await, is_skipped, "{definition}");
        assert_eq!(api.server.requests().iter().all(|it| it.request.method == "GET"), is_skipped);
    }
}
