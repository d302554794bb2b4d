//! The Akeyless provider against a mock API.

use coffer_providers::contract::{Clients, FailureKind, Find, Leftover, ProviderError, Push, RemoteRef};
use coffer_sim::mocks::akeyless::Akeyless;
use coffer_sim::mocks::infisical::AWS_KEY;
use coffer_sim::mocks::{MockServer, Request, Response, SigningKey, verify_rs256};
use serde_json::{Value as Json, json};

use crate::subject::{Feature, Subject};
use crate::suite;
use crate::world::{Entry, World, push, push_ref, read, remote_ref, shown, source, strings, text};

struct Api {
    world: World,
    server: MockServer<Akeyless>,
    auth: Json,
}

impl Api {
    fn new(kind: &str, parameter: &str) -> Self {
        let (world, server) = (World::default(), MockServer::http(Akeyless::default()));
        server.mock().page_size = 5;
        let secret = |key, value| world.secret("akeyless", key, value);
        let auth = json!({"secretRef": {
            "accessID": secret("id", Akeyless::ACCESS_ID),
            "accessType": secret("type", kind),
            "accessTypeParam": secret("parameter", parameter),
        }});
        Self { world, server, auth }
    }

    async fn open(&self) -> Clients {
        self.world.open("akeyless", &self.spec()).await.unwrap()
    }

    async fn log_in(&self) -> Result<(), ProviderError> {
        self.seed("probe", b"value");
        read(&self.open().await, "probe", "").await.map(drop)
    }
}

impl Subject for Api {
    fn key(&self) -> &'static str {
        "akeyless"
    }

    fn features(&self) -> &'static [Feature] {
        use Feature::*;
        &[Read, Absent, Empty, Find, Push, Exists, Delete, Login]
    }

    fn spec(&self) -> Json {
        json!({"akeylessGWApiURL": self.server.url(), "authSecretRef": self.auth, "ignoreCache": true})
    }

    fn seed(&self, name: &str, value: &[u8]) {
        let object = json!({"value": std::str::from_utf8(value).unwrap()});
        self.server.mock().set(name, "STATIC_SECRET", object.to_string());
    }

    fn stored(&self, name: &str) -> Option<Vec<u8>> {
        let mock = self.server.mock();
        let object: Json = mock.items.get(&format!("/{name}"))?.versions.last()?.as_str()?.parse().ok()?;
        Some(object["value"].as_str()?.into())
    }

    fn reference(&self, name: &str) -> RemoteRef {
        remote_ref(name, "value")
    }

    fn expire_tokens(&self) {
        self.server.mock().sessions.clear();
    }
}

#[tokio::test]
async fn passes_the_suite_with_an_api_key() {
    let api = Api::new("api_key", Akeyless::ACCESS_KEY);
    suite::run(&api.world, &api).await;
    assert_eq!(api.server.unknown(), [""; 0]);
    assert!(matches!(
        Api::new("api_key", "wrong").log_in().await,
        Err(ProviderError { kind: FailureKind::Auth, .. })
    ));
}

#[tokio::test]
async fn passes_the_suite_with_kubernetes_and_prefers_a_legacy_token() {
    let mut api = Api::new("", "");
    let account = api.world.service_account("reader", &[], Akeyless::JWT);
    let auth =
        json!({"accessID": Akeyless::ACCESS_ID, "k8sConfName": "cluster", "serviceAccountRef": account});
    api.auth = json!({"kubernetesAuth": auth});
    suite::run(&api.world, &api).await;
    assert_eq!(api.server.unknown(), [""; 0]);
    api.world.service_account("reader", &[], "wrong");
    api.world.secret("legacy", "token", Akeyless::JWT);
    api.world.cluster.accounts.lock().get_mut("reader").unwrap().secrets =
        vec!["gone".to_owned(), "legacy".to_owned()];
    api.log_in().await.unwrap();
}

#[tokio::test]
async fn logs_in_with_a_signed_aws_request() {
    for (secret, accepted) in [(AWS_KEY.1, true), ("wrong", false)] {
        let mut api = Api::new("aws_iam", "");
        api.world.environment.variables =
            strings(&[("AWS_ACCESS_KEY_ID", AWS_KEY.0), ("AWS_SECRET_ACCESS_KEY", secret)]);
        assert_eq!(api.log_in().await.is_ok(), accepted);
    }
}

#[tokio::test]
async fn a_service_account_replaces_the_operators_cloud_identity() {
    let sts = MockServer::http(|request: &Request| {
        let (id, secret) = AWS_KEY;
        let key = format!(
            "<Response><AssumeRoleWithWebIdentityResult><Credentials>\
<AccessKeyId>{id}</AccessKeyId><SecretAccessKey>{secret}</SecretAccessKey>\
<SessionToken></SessionToken><Expiration>2100-01-01T00:00:00Z</Expiration>\
</Credentials></AssumeRoleWithWebIdentityResult></Response>"
        );
        (request.form("WebIdentityToken")? == "token-of-shop").then(|| Response::new(200, key))
    });
    let role = [("eks.amazonaws.com/role-arn", "arn:aws:iam::123456789012:role/shop")];
    for (kind, annotations, is_accepted) in
        [("aws_iam", &role[..], true), ("aws_iam", &[], false), ("gcp", &role, false)]
    {
        let mut api = Api::new(kind, "");
        api.world.environment.variables = strings(&[
            ("AWS_ACCESS_KEY_ID", AWS_KEY.0),
            ("AWS_SECRET_ACCESS_KEY", "the-operators-key"),
            ("AWS_ENDPOINT_URL", sts.url()),
            ("GCE_METADATA_HOST", sts.url().trim_start_matches("http://")),
        ]);
        api.auth["serviceAccountRef"] = api.world.service_account("shop", annotations, "token-of-shop");
        let result = api.log_in().await;
        assert_eq!(result.is_ok(), is_accepted, "{kind}: {result:?}");
        let has_proof = api.server.requests().iter().any(|it| it.request.summary().contains("cloud-id"));
        assert_eq!(has_proof, is_accepted, "{kind}");
    }
    assert_eq!(sts.requests().len(), 1);
}

#[tokio::test]
async fn logs_in_with_a_google_id_token() {
    let google = MockServer::http(|request: &Request| match request.form("assertion") {
        Some(jwt) => (verify_rs256(&jwt, &SigningKey::shared().public_der)?["target_audience"]
            == "akeyless.io")
            .then(|| Response::json(200, &json!({"id_token": Akeyless::JWT}))),
        None => (request.parameter("audience")? == "akeyless.io"
            && request.header("metadata-flavor") == "Google")
            .then(|| Response::new(200, Akeyless::JWT)),
    });
    let mut api = Api::new("gcp", "");
    api.world.environment.variables =
        strings(&[("GCE_METADATA_HOST", google.url().trim_start_matches("http://"))]);
    api.log_in().await.unwrap();
    let pem = &SigningKey::shared().private_pem;
    let key = json!({"client_email": "a@b.test", "private_key_id": "1", "private_key": pem, "token_uri": google.url()});
    api.world.environment.files.insert("/key".to_owned(), key.to_string().into());
    api.world.environment.variables.extend(strings(&[("GOOGLE_APPLICATION_CREDENTIALS", "/key")]));
    api.log_in().await.unwrap();
    assert_eq!(google.requests()[1].request.method, "POST");
}

#[cfg(feature = "azurekv")]
#[tokio::test]
async fn logs_in_with_each_source_of_azure_tokens() {
    let azure =
        MockServer::http(|_: &Request| Some(Response::json(200, &json!({"access_token": Akeyless::JWT}))));
    let application =
        [("AZURE_TENANT_ID", "tenant"), ("AZURE_CLIENT_ID", "app"), ("AZURE_CLIENT_SECRET", "pass")];
    for (parameter, variables, has_account, expected) in [
        (
            "",
            &[][..],
            false,
            "/metadata/identity/oauth2/token?api-version=2018-02-01&resource=https://management.azure.com",
        ),
        ("object", &[], false, "&object_id=object&"),
        ("", &application, false, "client_secret=pass"),
        (
            "app",
            &[("AZURE_ENVIRONMENT", "AzureChinaCloud")],
            true,
            "client_id=app&scope=https%3A%2F%2Fmanagement.chinacloudapi.cn",
        ),
    ] {
        let mut api = Api::new("azure_ad", parameter);
        let hosts =
            [("AZURE_AUTHORITY_HOST", azure.url()), ("AZURE_POD_IDENTITY_AUTHORITY_HOST", azure.url())];
        api.world.environment.variables = strings(&[&hosts[..], variables].concat());
        if has_account {
            let annotations = [("azure.workload.identity/tenant-id", "tenant")];
            api.auth["serviceAccountRef"] = api.world.service_account("reader", &annotations, "subject");
        }
        api.log_in().await.unwrap();
        let request = azure.requests().pop().unwrap().request;
        assert!(request.summary().contains(expected), "{}", request.summary());
        assert_eq!(request.form("client_assertion").as_deref(), has_account.then_some("subject"));
    }
}

#[tokio::test]
async fn reads_every_item_type_and_old_versions() {
    let api = Api::new("access_key", Akeyless::ACCESS_KEY);
    let clients = api.open().await;
    for (name, kind, response, expected) in [
        ("static", "STATIC_SECRET", json!("first"), "first"),
        ("static", "STATIC_SECRET", json!("second"), "second"),
        ("dynamic", "DYNAMIC_SECRET", json!({"user": "<a>"}), r#"{"user":"\u003ca\u003e"}"#),
        ("payload", "ROTATED_SECRET", json!({"value": {"payload": "text"}}), "text"),
        ("target", "ROTATED_SECRET", json!({"value": {"target_value": {"a": 1}}}), r#"{"a":1}"#),
        ("rotated", "ROTATED_SECRET", json!({"value": {"password": "p"}}), r#"{"password":"p"}"#),
        ("tls", "CERTIFICATE", json!({"certificate_pem": "pem"}), r#"{"certificate_pem":"pem"}"#),
    ] {
        api.server.mock().set(name, kind, response).tags = vec![name.into(), "all".into()];
        assert_eq!(read(&clients, name, "").await.unwrap(), expected);
    }
    let mut old = remote_ref("static", "");
    old.remote.version = "1".to_owned();
    assert_eq!(text(&clients.reader.get_secret(&old).await.unwrap()), "first");
    let find = Find { tags: strings(&[("a", "static"), ("b", "all")]), ..Find::default() };
    let found = clients.reader.get_all_secrets(&find).await.unwrap();
    assert_eq!(shown(&found), json!({"/static": "second"}));
    assert!(matches!(
        push(&clients, &push_ref("dynamic", "a"), b"v").await,
        Err(ProviderError { kind: FailureKind::Config, .. })
    ));
}

#[tokio::test]
async fn pushes_merge_and_only_created_items_are_deleted() {
    let api = Api::new("api_key", Akeyless::ACCESS_KEY);
    api.server.mock().set("foreign", "STATIC_SECRET", r#"{"id": 12345678901234567890}"#);
    let clients = api.open().await;
    for (key, property) in [("foreign", "a"), ("own", "a"), ("own", "")] {
        push(&clients, &push_ref(key, property), b"v").await.unwrap();
    }
    for key in ["foreign", "own"] {
        clients.writer.as_ref().unwrap().delete(&push_ref(key, "a")).await.unwrap();
    }
    let foreign = Entry::new(&clients, "foreign", "a");
    assert_eq!(foreign.writer.delete_at(&foreign.destination).await, Ok(Some(Leftover::Untagged)));
    assert_eq!(read(&clients, "foreign", "").await.unwrap(), r#"{"a":"v","id":12345678901234567890}"#);
    assert_eq!(read(&clients, "own", "").await.unwrap(), r#"{"value":"v"}"#);
}

#[tokio::test]
async fn a_push_of_one_key_sends_no_other() {
    let mut secret = source(b"certificate");
    secret.data.insert("tls.key".to_owned(), b"private".to_vec().into());
    for (secret_key, expected) in
        [("value", r#"{"value":"certificate"}"#), ("", r#"{"tls.key":"private","value":"certificate"}"#)]
    {
        let api = Api::new("api_key", Akeyless::ACCESS_KEY);
        let clients = api.open().await;
        let push = Push { secret: &secret, secret_key, remote: &push_ref("item", ""), metadata: None };
        clients.writer.as_ref().unwrap().push(&push).await.unwrap();
        assert_eq!(read(&clients, "item", "").await.unwrap(), expected);
    }
}

#[tokio::test]
async fn a_throttled_push_is_retried() {
    let api = Api::new("api_key", Akeyless::ACCESS_KEY);
    crate::retries::assert_throttled_pushes_are_retried(&api.world, &api).await;
}

#[tokio::test]
async fn another_access_id_gives_another_address_that_may_overlap() {
    let api = Api::new("api_key", "key");
    let first = Entry::new(&api.open().await, "item", "").address().await.unwrap();
    api.world.secret("akeyless", "id", "p-other");
    let second = Entry::new(&api.open().await, "item", "").address().await.unwrap();
    assert_ne!(first, second);
    assert!(first.overlaps(&second));
}

#[tokio::test]
async fn logs_in_with_a_stored_jwt_or_a_token_for_an_audience() {
    let mut api = Api::new("jwt", Akeyless::JWT);
    api.log_in().await.unwrap();
    api.world.secret("jwt", "token", Akeyless::JWT);
    api.auth = json!({"jwtAuth": {"accessID": Akeyless::ACCESS_ID, "secretRef": {"name": "jwt"}}});
    api.log_in().await.unwrap();

    let account = api.world.service_account("reader", &[], Akeyless::JWT);
    api.auth = json!({"jwtAuth": {"accessID": Akeyless::ACCESS_ID, "serviceAccountRef": account, "expirationSeconds": 900}});
    assert!(api.world.open("akeyless", &api.spec()).await.err().unwrap().message.contains("audiences"));
    api.auth["jwtAuth"]["serviceAccountRef"]["audiences"] = json!(["akeyless"]);
    api.log_in().await.unwrap();
    assert_eq!(api.world.cluster.token_requests.lock()[0], (vec!["akeyless".to_owned()], 900));
}

#[tokio::test]
async fn the_404_of_a_proxy_is_no_absence() {
    let api = Api::new("api_key", Akeyless::ACCESS_KEY);
    api.seed("db", b"value");
    let clients = api.open().await;
    read(&clients, "db", "").await.unwrap();
    for positions in [0..1, 0..usize::MAX] {
        api.world.network.inject(positions, Ok(Response::json(404, &json!({"error": "Not Found"}))));
        assert_eq!(read(&clients, "db", "").await.unwrap_err().kind, FailureKind::Retryable);
    }
}

#[tokio::test]
async fn a_report_reads_no_dynamic_secret() {
    let api = Api::new("api_key", Akeyless::ACCESS_KEY);
    api.seed("static", b"value");
    api.server.mock().set("dynamic", "DYNAMIC_SECRET", json!({"user": "a"}));
    assert!(!api.world.report_skips("akeyless", &api.spec(), "static").await);
    assert!(api.world.report_skips("akeyless", &api.spec(), "dynamic").await);
    assert!(api.server.requests().iter().all(|it| !it.request.path.contains("dynamic")));
}

#[tokio::test]
async fn the_operators_url_applies_to_a_store_without_one() {
    let mut api = Api::new("api_key", Akeyless::ACCESS_KEY);
    let hosts = ["api.akeyless.io", "api.eu.akeyless.io", "api-akeyless.x.secondfront.com", "vault.test"];
    for host in hosts {
        api.world.network.route(host, |_| Response::new(400, ""));
    }
    for (url, variable, host) in [
        ("", "", hosts[0]),
        ("", "vault.eu.akeyless.io", hosts[1]),
        ("https://vault-akeyless.x.secondfront.com/ui", "", hosts[2]),
        ("https://vault.test", "vault.eu.akeyless.io", hosts[3]),
    ] {
        api.world.environment.variables.insert("AKEYLESS_URL".to_owned(), variable.to_owned());
        let spec = json!({"akeylessGWApiURL": url, "authSecretRef": api.auth});
        read(&api.world.open("akeyless", &spec).await.unwrap(), "a", "").await.unwrap_err();
        assert_eq!(api.world.network.reset()[0].uri().host(), Some(host));
    }
}
