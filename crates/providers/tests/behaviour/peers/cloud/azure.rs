//! The `azurekv` provider against a strict mock.

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine as _};
use coffer_sim::mocks::azure::{Azure, client_certificate};
use coffer_sim::mocks::{Request, Response};

use super::*;
use crate::subject::{Feature, Subject};
use crate::suite;
use crate::world::{Entry, push, push_ref, read};

struct Vault {
    world: World,
    server: Arc<MockServer<Azure>>,
}

impl Vault {
    fn new() -> Self {
        let mut world = World::default();
        world.environment.files.insert("/token".to_owned(), "subject".to_owned().into());
        world.environment.variables = strings(&[
            ("AZURE_POD_IDENTITY_AUTHORITY_HOST", "http://identity.test"),
            ("AZURE_CLIENT_ID", Azure::CLIENT_ID),
            ("AZURE_TENANT_ID", Azure::TENANT),
            ("AZURE_FEDERATED_TOKEN_FILE", "/token"),
        ]);
        let server =
            serve(&world, &[Azure::VAULT, Azure::LOGIN, "identity.test", "other.test"], Azure::default());
        server.mock().federated_token = Some("subject".to_owned());
        Self { world, server }
    }

    async fn open(&self, changes: Json) -> Result<Clients> {
        self.world.open("azurekv", &with(self.spec(), changes)).await
    }

    /// The URL from which a store gets a token that the vault accepts.
    async fn login_url(&self, changes: Json) -> String {
        self.world.network.reset();
        assert_eq!(
            read(&self.open(changes).await.unwrap(), "missing", "").await,
            Err(ProviderError::not_found())
        );
        self.world.network.reset()[0].uri().to_string()
    }

    fn versions(&self, path: &str) -> Vec<Json> {
        self.server.mock().state()[path].as_array().cloned().unwrap_or_default()
    }
}

impl Subject for Vault {
    fn key(&self) -> &'static str {
        "azurekv"
    }

    fn features(&self) -> &'static [Feature] {
        use Feature::*;
        &[Read, Absent, Empty, Find, Push, Exists, Delete, Ownership, Login]
    }

    fn spec(&self) -> Json {
        json!({"vaultUrl": format!("https://{}/", Azure::VAULT), "tenantId": Azure::TENANT, "authSecretRef": {
            "clientId": self.world.secret("azure", "id", Azure::CLIENT_ID),
            "clientSecret": self.world.secret("azure", "secret", Azure::CLIENT_SECRET),
        }})
    }

    fn seed(&self, name: &str, value: &[u8]) {
        self.server.mock().put(&format!("secrets/{name}"), json!({"value": String::from_utf8_lossy(value)}));
    }

    fn stored(&self, name: &str) -> Option<Vec<u8>> {
        self.versions(&format!("secrets/{name}")).pop()?["value"].as_str().map(Into::into)
    }

    fn expire_tokens(&self) {
        self.server.mock().epoch += 1;
    }
}

#[tokio::test]
async fn passes_the_suite() {
    let vault = Vault::new();
    suite::run(&vault.world, &vault).await;
    assert_eq!(vault.server.unknown(), [""; 0]);
}

#[tokio::test]
async fn a_client_certificate_is_read_from_pem_and_pkcs12() {
    let (vault, key) = (Vault::new(), SigningKey::shared());
    let pem = format!("{}{}", key.private_pem, client_certificate());
    let pkcs12 = openssl("pkcs12 -export -passout pass: -in", &pem);
    let with_attributes = openssl("pkcs12 -nodes -passin pass: -in", &pkcs12);
    let windows = format!("\u{feff}{pem}").replace('\n', "\r\n");
    for bundle in [pem.into_bytes(), pkcs12, with_attributes, windows.into_bytes()] {
        let certificate = json!({"clientSecret": null, "clientCertificate": vault.world.secret("azure", "certificate", bundle)});
        let url = vault
            .login_url(json!({"authSecretRef": with(vault.spec()["authSecretRef"].take(), certificate)}))
            .await;
        assert_eq!(url, "https://login.microsoftonline.com/tenant-1/oauth2/v2.0/token");
    }
}

#[tokio::test]
async fn workload_identity_uses_a_service_account_or_the_operators_token() {
    let vault = Vault::new();
    vault.login_url(json!({"authType": "WorkloadIdentity"})).await;
    let annotations = [
        ("azure.workload.identity/client-id", Azure::CLIENT_ID),
        ("azure.workload.identity/tenant-id", Azure::TENANT),
    ];
    let spec = json!({"authType": "WorkloadIdentity", "serviceAccountRef": vault.world.service_account("app", &annotations, "subject")});
    assert_fails(vault.open(spec.clone()).await, "multiple clientID found");
    assert_fails(
        vault.open(with(spec.clone(), json!({"authSecretRef": null}))).await,
        "multiple tenantID found",
    );
    vault.login_url(with(spec.clone(), json!({"authSecretRef": null, "tenantId": null}))).await;
    vault.login_url(with(spec, json!({"useAzureSDK": true}))).await;
    assert_eq!(vault.world.cluster.token_requests.lock()[0].0, ["api://AzureADTokenExchange"]);
}

#[tokio::test]
async fn managed_identity_uses_the_configured_endpoint() {
    let mut vault = Vault::new();
    let spec = json!({"authType": "ManagedIdentity", "identityId": Azure::CLIENT_ID});
    assert!(vault.login_url(spec.clone()).await.starts_with("http://identity.test/metadata/identity/"));
    for (url, secret, end) in [
        ("MSI_ENDPOINT", "MSI_SECRET", "&clientid=client-1"),
        ("IDENTITY_ENDPOINT", "IDENTITY_HEADER", "&client_id=client-1"),
    ] {
        vault
            .world
            .environment
            .variables
            .extend(strings(&[(url, "http://identity.test/msi"), (secret, Azure::CLIENT_SECRET)]));
        let url = vault.login_url(spec.clone()).await;
        assert!(url.contains("/msi?") && url.ends_with(end), "{url}");
    }
}

#[tokio::test]
async fn the_operators_tokens_do_not_go_to_a_host_that_a_store_names() {
    let vault = Vault::new();
    for (auth, sdk) in [("ManagedIdentity", false), ("WorkloadIdentity", false), ("ManagedIdentity", true)] {
        assert_fails(
            vault.open(json!({"authType": auth, "useAzureSDK": sdk, "vaultUrl": "https://other.test"})).await,
            "token audience",
        );
    }
    let cloud = json!({"activeDirectoryEndpoint": "https://other.test"});
    assert_fails(
        vault
            .open(json!({"authType": "WorkloadIdentity", "useAzureSDK": true, "customCloudConfig": cloud}))
            .await,
        "AZURE_AUTHORITY_HOST",
    );
    assert!(
        vault.world.network.reset().iter().all(|sent| sent.body().is_empty() && sent.headers().is_empty())
    );
}

#[tokio::test]
async fn a_custom_cloud_gets_the_audience_that_its_vault_announces() {
    let vault = Vault::new();
    let challenge = r#"Bearer authorization="https://login.test/t", resource="https://vault.stack.test""#;
    vault
        .world
        .network
        .route("a.vault.stack.test", |_| Response::new(401, "").header("www-authenticate", challenge));
    vault.world.network.route("login.test", |_| Response::json(200, &json!({"access_token": "t"})));
    let spec = json!({"vaultUrl": "https://a.vault.stack.test", "customCloudConfig": {"activeDirectoryEndpoint": "https://login.test/"}});
    assert_fails(vault.open(spec.clone()).await, "requires UseAzureSDK");
    vault.open(with(spec, json!({"useAzureSDK": true}))).await.unwrap();
    let form = String::from_utf8(vault.world.network.reset().pop().unwrap().into_body()).unwrap();
    assert!(form.contains("scope=https%3A%2F%2Fvault.stack.test%2F.default"), "{form}");
}

#[tokio::test]
async fn pushed_metadata_is_read_back_as_tags() {
    let vault = Vault::new();
    let clients = vault.open(json!({})).await.unwrap();
    let metadata = json!({"expirationDate": "2100-01-01T01:00:00+01:00", "tags": {"json": r#"{"a":"b"}"#}});
    push_secret(&clients, "db", &[("k", "1")], json!({"contentType": "text/json"})).await.unwrap();
    for _ in 0..2 {
        push_secret(&clients, "db", &[("k", "2")], metadata.clone()).await.unwrap();
    }
    assert_eq!(
        vault.versions("secrets/db").iter().map(|version| &version["contentType"]).collect::<Vec<_>>(),
        ["text/json"; 2]
    );
    assert_eq!(read_version(&clients, "secret/db", "v1").await.unwrap(), r#"{"k":"1"}"#);
    assert_eq!(read_metadata(&clients, "db", "json.a").await.unwrap(), "b");
    let tags = json!({"db_json_a": "b", "db_managed-by": "external-secrets"});
    let times = json!({"db_attribute.created": "2023-11-14T22:13:20Z", "db_attribute.expires": "2100-01-01T00:00:00Z"});
    for (sdk, expected) in [(true, tags.clone()), (false, with(tags, times))] {
        let reader = vault.open(json!({"useAzureSDK": sdk})).await.unwrap().reader;
        assert_eq!(shown(&reader.get_secret_map(&metadata_ref("db", "")).await.unwrap()), expected);
    }
    assert_fails(find(&clients, Some("("), None, &[]).await, "could not compile");
}

#[tokio::test]
async fn certificates_and_keys_are_imported_once() {
    let (vault, rsa) = (Vault::new(), &SigningKey::shared().private_pem);
    let clients = vault.open(json!({})).await.unwrap();
    let der = openssl("x509 -outform der -in", &*CERTIFICATE);
    let elliptic = openssl("ecparam -genkey -name secp384r1 -rand", "seed");
    for (key, path, encodings) in [
        ("cert/a", "certificates/a", [format!("{rsa}{}", *CERTIFICATE).into_bytes(), der.clone()]),
        ("key/rsa", "keys/rsa", [rsa.clone().into_bytes(), openssl("rsa -traditional -in", rsa)]),
        ("key/ec", "keys/ec", [openssl("pkey -in", &elliptic), elliptic]),
    ] {
        for value in encodings {
            push(&clients, &push_ref(key, ""), &value).await.unwrap();
        }
        assert_eq!(vault.versions(path).len(), 1, "{key}");
    }
    assert_eq!(clients.reader.get_secret(&remote_ref("cert/a", "")).await.unwrap().expose(), der);
    assert_eq!(read(&clients, "key/ec", "crv").await.unwrap(), "P-384");
    let modulus = BASE64_URL_SAFE_NO_PAD.encode(&SigningKey::shared().public_der[9..265]);
    let public =
        format!(r#"{{"kid":"https://{}/keys/rsa/v1","kty":"RSA","n":"{modulus}","e":"AQAB"}}"#, Azure::VAULT);
    assert_eq!(read(&clients, "key/rsa", "").await.unwrap(), public);
    assert_fails(
        push(&clients, &push_ref("key/cut", ""), &rsa.as_bytes()[..100]).await,
        "could not load private key",
    );
}

#[tokio::test]
async fn a_push_keeps_the_expiry_and_the_tags_that_others_set() {
    const EXPIRY: i64 = 4_102_444_800;
    for sdk in [true, false] {
        let vault = Vault::new();
        let tags = json!({"managed-by": "external-secrets", "owner": "b"});
        for (name, expiry) in [("db", EXPIRY), ("expired", 1)] {
            let secret = json!({"value": "v", "attributes": {"enabled": true, "exp": expiry}, "tags": tags});
            vault.server.mock().put(&format!("secrets/{name}"), secret);
        }
        let clients = vault.open(json!({"useAzureSDK": sdk})).await.unwrap();
        for (name, expiry) in [("db", json!(EXPIRY)), ("expired", Json::Null)] {
            let entry = Entry::new(&clients, name, "").with_metadata(json!({"tags": {"cost-center": 1234}}));
            entry.deliver(b"v").await.unwrap();
            assert_eq!(vault.versions(&format!("secrets/{name}")).len(), 1);
            entry.deliver(b"rotated").await.unwrap();
            let newest = vault.versions(&format!("secrets/{name}")).pop().unwrap();
            assert_eq!(newest["attributes"]["exp"], expiry);
            assert_eq!(newest["tags"], with(tags.clone(), json!({"cost-center": "1234"})));
        }
        let address = async |key| Entry::new(&clients, key, "").address().await.unwrap();
        assert_eq!(address("secret/DB").await, address("db").await);
        assert!(!address("cert/db").await.overlaps(&address("db").await));
    }
}

#[tokio::test]
async fn a_push_recovers_a_deleted_secret_only_if_it_has_the_marker() {
    for manager in ["external-secrets", "terraform"] {
        let vault = Vault::new();
        let clients = vault.open(json!({})).await.unwrap();
        let bundle = Response::json(200, &json!({"id": "secrets/db/v1", "tags": {"managed-by": manager}}));
        let conflict = |code: &str| {
            Response::json(409, &json!({"error": {"code": "Conflict", "innererror": {"code": code}}}))
        };
        let mut script = [
            ("GET /secrets/db/", Response::json(404, &json!({"error": {"code": "SecretNotFound"}}))),
            ("PUT /secrets/db", conflict("ObjectIsDeletedButRecoverable")),
            ("GET /deletedsecrets/db", bundle.clone()),
            ("POST /deletedsecrets/db/recover", bundle.clone()),
            ("PUT /secrets/db", conflict("ObjectIsBeingRecovered")),
            ("PUT /secrets/db", bundle),
        ]
        .into_iter();
        let server = serve(&vault.world, &[Azure::VAULT], move |request: &Request| {
            let (expected, response) = script.next()?;
            (format!("{} {}", request.method, request.path) == expected).then_some(response)
        });
        let result = push(&clients, &push_ref("db", ""), b"new").await;
        let expected = if manager == "terraform" { (false, 3) } else { (true, 6) };
        assert_eq!((result.is_ok(), server.requests().len()), expected, "{result:?}");
    }
}
