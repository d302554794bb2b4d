//! The Infisical provider against a mock API.

use coffer_providers::contract::{Clients, FailureKind, Find, ProviderError};
use coffer_sim::mocks::infisical::{AWS_KEY, Infisical};
use coffer_sim::mocks::{MockServer, Request, Response, SigningKey};
use serde_json::{Value as Json, json};

use crate::subject::{Feature, Subject};
use crate::suite;
use crate::world::{World, push, push_ref, read, shown, strings};

struct Api {
    world: World,
    server: MockServer<Infisical>,
    spec: Json,
}

impl Api {
    fn new() -> Self {
        let (world, server) = (World::default(), MockServer::http(Infisical::default()));
        let scope = json!({"projectSlug": "shop", "environmentSlug": "prod", "recursive": true});
        let mut api = Self { spec: json!({"hostAPI": server.url(), "secretsScope": scope}), world, server };
        api.set_auth("universal", &[("clientId", Infisical::IDENTITY), ("clientSecret", Infisical::PROOF)]);
        api
    }

    fn set_auth(&mut self, method: &str, fields: &[(&str, &str)]) {
        let fields = [("identityId", Infisical::IDENTITY)].into_iter().chain(fields.iter().copied());
        let selectors: Json =
            fields.map(|(field, value)| (field, self.world.secret("infisical", field, value))).collect();
        self.spec["auth"] = json!({format!("{method}AuthCredentials"): selectors});
    }

    async fn open(&self) -> Result<Clients, ProviderError> {
        self.world.open("infisical", &self.spec).await
    }

    async fn log_in(&mut self, method: &str, fields: &[(&str, &str)]) -> Result<(), ProviderError> {
        self.set_auth(method, fields);
        self.open().await?.reader.validate().await.map(drop)
    }

    fn set(&self, path: &str, value: &str) {
        self.server.mock().secrets.insert(path.to_owned(), value.to_owned());
    }
}

impl Subject for Api {
    fn key(&self) -> &'static str {
        "infisical"
    }

    fn features(&self) -> &'static [Feature] {
        use Feature::*;
        &[Read, Absent, Empty, Find, Push, Exists, Delete, Login]
    }

    fn spec(&self) -> Json {
        self.spec.clone()
    }

    fn seed(&self, name: &str, value: &[u8]) {
        self.set(&format!("/{name}"), std::str::from_utf8(value).unwrap());
    }

    fn stored(&self, name: &str) -> Option<Vec<u8>> {
        self.server.mock().secrets.get(&format!("/{name}")).cloned().map(String::into_bytes)
    }

    fn expire_tokens(&self) {
        self.server.mock().sessions.retain(|token| token == "stored-access-token");
    }
}

#[tokio::test]
async fn passes_the_suite_with_a_login_and_with_a_stored_token() {
    let mut api = Api::new();
    suite::run(&api.world, &api).await;
    api.server.mock().sessions.push("stored-access-token".to_owned());
    api.server.mock().legacy = true;
    api.set_auth("token", &[("accessToken", "stored-access-token")]);
    suite::run(&api.world, &api).await;
    assert_eq!(api.server.unknown(), [""; 0]);
}

#[tokio::test]
async fn closing_revokes_only_the_token_of_a_login() {
    let mut api = Api::new();
    api.server.mock().sessions.push("stored".to_owned());
    api.spec["secretsScope"]["organizationSlug"] = "branch".into();
    api.open().await.unwrap().reader.close().await;
    assert_eq!(api.server.requests()[0].request.json()["organizationSlug"], "branch");
    api.set_auth("token", &[("accessToken", "stored")]);
    api.open().await.unwrap().reader.close().await;
    assert_eq!(api.server.mock().sessions, ["stored"]);
}

#[tokio::test]
async fn logs_in_with_a_jwt_ldap_and_the_pod_token() {
    let mut api = Api::new();
    for (proof, accepted) in [(Infisical::PROOF, true), ("wrong", false)] {
        api.world.service_account("operator", &[], proof);
        for (method, fields) in [
            ("jwt", &[("jwt", proof)][..]),
            ("ldap", &[("ldapUsername", "ada"), ("ldapPassword", proof)]),
            ("kubernetes", &[]),
        ] {
            assert_eq!(api.log_in(method, fields).await.is_ok(), accepted, "{method}");
        }
    }
}

#[tokio::test]
async fn a_service_account_replaces_the_operators_token() {
    let mut api = Api::new();
    api.world.service_account("operator", &[], "the-operators-token");
    api.world.service_account("shop", &[], Infisical::PROOF);
    api.set_auth("kubernetes", &[]);
    for (name, is_accepted) in [("shop", true), ("missing", false)] {
        api.spec["auth"]["kubernetesAuthCredentials"]["serviceAccountRef"] =
            json!({"name": name, "audiences": ["infisical"]});
        assert_eq!(api.open().await.is_ok(), is_accepted, "{name}");
    }
    let sent = Vec::from_iter(api.server.requests().iter().map(|it| it.request.json()["jwt"].take()));
    assert_eq!(sent, [Infisical::PROOF]);
    assert_eq!(api.world.cluster.token_requests.lock()[0], (vec!["infisical".to_owned()], 600));
}

#[tokio::test]
async fn logs_in_with_the_operators_cloud_identity() {
    let metadata = MockServer::http(|request: &Request| match request.parameter("audience") {
        Some(audience) => (audience == Infisical::IDENTITY).then(|| Response::new(200, Infisical::PROOF)),
        None => (request.parameter("resource")? == "api://infisical")
            .then(|| Response::json(200, &json!({"access_token": Infisical::PROOF}))),
    });
    let mut api = Api::new();
    api.world.environment.variables = strings(&[
        ("GCE_METADATA_HOST", metadata.url().trim_start_matches("http://")),
        ("AZURE_POD_IDENTITY_AUTHORITY_HOST", metadata.url()),
        ("AWS_REGION", "eu-west-1"),
        ("AWS_ACCESS_KEY_ID", AWS_KEY.0),
        ("AWS_SECRET_ACCESS_KEY", AWS_KEY.1),
    ]);
    for (method, fields) in
        [("azure", &[("resource", "api://infisical")][..]), ("gcpIdToken", &[]), ("aws", &[])]
    {
        assert_eq!(api.log_in(method, fields).await, Ok(()), "{method}");
    }
}

#[tokio::test]
async fn reads_only_the_files_that_the_operator_names() {
    let key = json!({"client_email": "a@b.test", "private_key_id": "1", "private_key": SigningKey::shared().private_pem});
    for (method, field, variable, content) in [
        ("gcpIam", "serviceAccountKeyFilePath", "GOOGLE_APPLICATION_CREDENTIALS", key.to_string()),
        (
            "kubernetes",
            "serviceAccountTokenPath",
            "INFISICAL_KUBERNETES_SERVICE_ACCOUNT_TOKEN_PATH",
            Infisical::PROOF.to_owned(),
        ),
    ] {
        let mut api = Api::new();
        api.world.environment.files.insert("/file".to_owned(), content.into());
        assert!(matches!(
            api.log_in(method, &[(field, "/file")]).await,
            Err(ProviderError { kind: FailureKind::Config, .. })
        ));
        assert!(api.server.requests().is_empty());
        api.world.environment.variables = strings(&[(variable, "/file")]);
        api.log_in(method, &[(field, "/file")]).await.unwrap();
    }
}

#[tokio::test]
async fn logs_in_with_plain_and_encrypted_oci_keys() {
    let (plain, mut api) = (SigningKey::shared().private_pem.as_str(), Api::new());
    // OpenSSL encrypted these copies of the shared key.
    let (traditional, pkcs8) =
        (include_str!("cases/test-key-traditional.pem"), include_str!("cases/test-key-pkcs8.pem"));
    for (key, passphrase, region, accepted) in [
        (plain, None, "eu-frankfurt-1", true),
        (plain, None, "other.test/", false),
        (traditional, Some("passphrase"), "eu-frankfurt-1", true),
        (traditional, Some("wrong"), "eu-frankfurt-1", false),
        (pkcs8, Some("passphrase"), "eu-frankfurt-1", true),
        (include_str!("cases/test-key-scrypt.pem"), Some("passphrase"), "eu-frankfurt-1", false),
        (include_str!("cases/test-key-costly.pem"), Some("passphrase"), "eu-frankfurt-1", false),
    ] {
        let mut fields = vec![("tenancyId", "tenancy"), ("userId", "user"), ("fingerprint", "fingerprint")];
        fields.extend([("privateKey", key), ("region", region)]);
        fields.extend(passphrase.map(|passphrase| ("privateKeyPassphrase", passphrase)));
        assert_eq!(api.log_in("oci", &fields).await.is_ok(), accepted, "{passphrase:?} {region}");
    }
}

#[tokio::test]
async fn keys_and_searches_address_folders_and_imports() {
    let mut api = Api::new();
    api.server.mock().imported = strings(&[("A", "shadowed"), ("B", "imported")]);
    for path in ["/A", "/db/C", "/db/old/D", "/db-other/E"] {
        api.set(path, path);
    }
    let reader = api.open().await.unwrap().reader;
    let all = reader.get_all_secrets(&Find::default()).await.unwrap();
    assert_eq!(
        shown(&all),
        json!({"A": "/A", "B": "imported", "C": "/db/C", "D": "/db/old/D", "E": "/db-other/E"})
    );
    let below =
        reader.get_all_secrets(&Find { path: Some("/db".to_owned()), ..Find::default() }).await.unwrap();
    assert_eq!(shown(&below), json!({"C": "/db/C", "D": "/db/old/D"}));
    api.set("/db/old/C", "/db/old/C");
    let clash = reader.get_all_secrets(&Find::default()).await.unwrap_err();
    assert!(clash.message.contains(r#"different values with the name "C""#), "{clash}");
    api.spec["secretsScope"]["secretsPath"] = "/db".into();
    let clients = api.open().await.unwrap();
    for (key, value) in [("C", "/db/C"), ("old/C", "/db/old/C"), ("/A", "/A"), ("../B", "imported")] {
        assert_eq!(read(&clients, key, "").await.unwrap(), value);
    }
}

#[tokio::test]
async fn an_unknown_project_or_a_hidden_value_is_an_error() {
    let mut api = Api::new();
    api.spec["secretsScope"]["projectSlug"] = "other".into();
    let clients = api.open().await.unwrap();
    assert!(matches!(read(&clients, "A", "").await, Err(ProviderError { kind: FailureKind::Retryable, .. })));
    let secret = json!({"secretKey": "A", "secretValue": "<hidden-by-infisical>", "secretValueHidden": true});
    api.world.network.inject(0..1, Ok(Response::json(200, &json!({"secret": secret}))));
    assert!(matches!(read(&clients, "A", "").await, Err(ProviderError { kind: FailureKind::Auth, .. })));
}

#[tokio::test]
async fn properties_are_pushed_and_deleted_in_place() {
    let api = Api::new();
    api.set("/A", r#"{"z":1.50,"list":["a","b"]}"#);
    let clients = api.open().await.unwrap();
    push(&clients, &push_ref("A", r"db.a\.b"), b"v").await.unwrap();
    let writer = clients.writer.as_ref().unwrap();
    for (property, rest) in [
        ("missing", r#"{"z":1.50,"list":["a","b"],"db":{"a.b":"v"}}"#),
        // A push writes only strings, so these are not its values.
        ("db", r#"{"z":1.50,"list":["a","b"],"db":{"a.b":"v"}}"#),
        ("z", r#"{"z":1.50,"list":["a","b"],"db":{"a.b":"v"}}"#),
        ("list.0", r#"{"z":1.50,"list":[null,"b"],"db":{"a.b":"v"}}"#),
        (r"db.a\.b", r#"{"z":1.50,"list":[null,"b"]}"#),
        ("list.1", r#"{"z":1.50}"#),
    ] {
        writer.delete(&push_ref("A", property)).await.unwrap();
        assert_eq!(read(&clients, "A", "").await.unwrap(), rest);
    }
    push(&clients, &push_ref("B", "a.b"), b"v").await.unwrap();
    writer.delete(&push_ref("B", "a.b")).await.unwrap();
    assert_eq!(api.stored("B"), None);
}

#[tokio::test]
async fn a_whole_secret_with_a_binary_value_is_not_pushed() {
    use coffer_providers::contract::{Push, SecretMap, SourceSecret};
    let api = Api::new();
    let data = SecretMap::from([("binary".to_owned(), vec![0xff].into())]);
    let (secret, remote) = (SourceSecret { data, ..SourceSecret::default() }, push_ref("A", ""));
    let whole = Push { secret: &secret, secret_key: "", remote: &remote, metadata: None };
    api.open().await.unwrap().writer.unwrap().push(&whole).await.unwrap_err();
    assert_eq!(api.stored("A"), None);
}

#[tokio::test]
async fn find_selects_by_tags_and_metadata() {
    let api = Api::new();
    let reader = api.open().await.unwrap().reader;
    let secret = |name: &str, slugs: &[&str], team: &str| {
        let tags = Json::from_iter(slugs.iter().map(|slug| json!({"slug": slug})));
        json!({"secretKey": name, "secretValue": team, "tags": tags, "secretMetadata": [{"key": "team", "value": team}]})
    };
    let listing = json!({
        "secrets": [secret("A", &["web", "eu"], "shop"), secret("A", &["web"], "admin"), secret("B", &[], "shop")],
        "imports": [{"secrets": [secret("B", &["web", "eu"], "hidden"), secret("C", &["eu", "web"], "other")]}],
    });
    for (tags, expected) in [
        (&[("infisical.com/tags", "web, eu")][..], Some(json!({"A": "shop", "C": "other"}))),
        (&[("team", "shop")], Some(json!({"A": "shop", "B": "shop"}))),
        (&[("infisical.com/tags", "web"), ("team", "admin")], Some(json!({"A": "admin"}))),
        (&[("infisical.com/tags", "web")], None),
        (&[("infisical.com/tags", " ,"), ("team", "shop")], None),
    ] {
        api.world.network.inject(0..1, Ok(Response::json(200, &listing)));
        let found = reader.get_all_secrets(&Find { tags: strings(tags), ..Find::default() }).await;
        assert_eq!(found.ok().as_ref().map(shown), expected, "{tags:?}");
    }
}
