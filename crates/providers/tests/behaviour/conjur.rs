//! The Conjur provider against a mock API.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpListener;
use std::sync::Arc;

use coffer_providers::contract::{FailureKind, Find, Found, ProviderError, PushRef, RemoteRef};
use coffer_sim::mocks::conjur::Conjur;
use coffer_sim::mocks::infisical::AWS_KEY;
use coffer_sim::mocks::{MockServer, Response};
use coffer_sim::peers::Pki;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::WebPkiClientVerifier;
use serde_json::{Value as Json, json};

use crate::subject::{Feature, Subject};
use crate::suite;
use crate::world::{Entry, World, push_ref, read, remote_ref, shown, source, strings};

struct Api {
    world: World,
    server: MockServer<Conjur>,
    auth: Json,
}

fn with_api_key(key: &str) -> Api {
    let (world, server) = (World::default(), MockServer::http(Conjur::default()));
    let (user, key) = (world.secret("conjur", "user", "host/apps/shop"), world.secret("conjur", "key", key));
    Api { world, server, auth: json!({"apikey": {"account": "acme", "userRef": user, "apiKeyRef": key}}) }
}

impl Api {
    fn set(&self, id: &str, value: &[u8]) {
        self.server.mock().variables.insert(id.to_owned(), value.to_vec());
    }
}

impl Subject for Api {
    fn key(&self) -> &'static str {
        "conjur"
    }

    fn features(&self) -> &'static [Feature] {
        use Feature::*;
        &[Read, Binary, Find, Login, Push, Exists, Ownership]
    }

    fn spec(&self) -> Json {
        json!({"url": self.server.url(), "auth": self.auth})
    }

    fn seed(&self, name: &str, value: &[u8]) {
        self.set(&self.reference(name).remote.key, value);
    }

    fn stored(&self, name: &str) -> Option<Vec<u8>> {
        let policy = format!("apps/{name}/");
        self.server
            .mock()
            .variables
            .iter()
            .find(|(id, _)| id.starts_with(&policy))
            .map(|(_, value)| value.clone())
    }

    fn reference(&self, name: &str) -> RemoteRef {
        remote_ref(&format!("apps/{name}/value"), "")
    }

    fn destination(&self, name: &str) -> PushRef {
        push_ref(&format!("apps/{name}"), "value")
    }

    fn expire_tokens(&self) {
        self.server.mock().sessions.clear();
    }
}

#[tokio::test]
async fn passes_the_suite_with_an_api_key_and_with_jwts() {
    let mut api = with_api_key(Conjur::API_KEY);
    suite::run(&api.world, &api).await;
    api.world.secret("jwt", "token", Conjur::JWT);
    let mut account = api.world.service_account("reader", &[], Conjur::JWT);
    account["audiences"] = json!(["conjur"]);
    for mut jwt in [
        json!({"secretRef": {"name": "jwt"}}),
        json!({"serviceAccountRef": account, "hostId": "host/apps/shop"}),
    ] {
        (jwt["account"], jwt["serviceID"]) = (json!("acme"), json!("cluster"));
        *api.server.mock() = Conjur::default();
        api.auth = json!({"jwt": jwt});
        suite::run(&api.world, &api).await;
    }
    assert_eq!(api.world.cluster.token_requests.lock()[0], (vec!["conjur".to_owned()], 600));
    assert_eq!(api.server.unknown(), [""; 0]);
}

#[tokio::test]
async fn a_whole_secret_becomes_one_variable_for_each_key_and_only_changes_are_written() {
    let api = with_api_key(Conjur::API_KEY);
    let clients = api.world.open("conjur", &api.spec()).await.unwrap();
    let (mut entry, mut secret) = (Entry::new(&clients, "data/shop", ""), source(b"1"));
    entry.deliver(b"1").await.unwrap();
    entry.destination.secret_key.clear();
    secret.data.insert("a\": b".to_owned(), b"2".to_vec().into());
    assert_eq!(entry.writer.inspect(&entry.push(&secret)).await, Ok(Found::Marked { equal: false }));
    api.world.network.reset();
    entry.writer.push(&entry.push(&secret)).await.unwrap();
    let writes = api.world.network.reset().into_iter().filter(|request| request.method() == "POST");
    let policy = r#"- !policy
  id: "shop"
  body:
  - !group {id: delegation/consumers, annotations: {managed-by: external-secrets, editable: "true"}}
  - !variable {id: "a\": b", annotations: {managed-by: external-secrets}}
  - !permit {role: !group delegation/consumers, privileges: [read, execute], resource: !variable "a\": b"}
"#;
    assert_eq!(
        Vec::from_iter(writes.map(|request| String::from_utf8(request.into_body()).unwrap())),
        [policy, "2"]
    );
    assert_eq!(entry.writer.inspect(&entry.push(&secret)).await, Ok(Found::Marked { equal: true }));
    for (key, property) in [("shop", "a"), ("data/shop", "/a"), ("data/..", "a")] {
        assert!(matches!(
            Entry::new(&clients, key, property).deliver(b"v").await,
            Err(ProviderError { kind: FailureKind::Config, .. })
        ));
    }
}

#[tokio::test]
async fn a_wrong_api_key_fails_the_read() {
    let api = with_api_key("wrong");
    let clients = api.world.open("conjur", &api.spec()).await.unwrap();
    assert!(matches!(read(&clients, "a", "").await, Err(ProviderError { kind: FailureKind::Auth, .. })));
}

#[tokio::test]
async fn finds_by_annotation_across_pages_and_reads_full_ids() {
    let api = with_api_key(Conjur::API_KEY);
    (0..=100).for_each(|index| api.set(&format!("db/{index:03}"), index.to_string().as_bytes()));
    for (id, team) in [("db/000", "shop"), ("db/050", "other"), ("db/100", "shop")] {
        api.server.mock().annotations.insert(id.to_owned(), ("team".to_owned(), team.to_owned()));
    }
    let clients = api.world.open("conjur", &api.spec()).await.unwrap();
    let find = Find { tags: strings(&[("team", "shop")]), ..Find::default() };
    assert_eq!(
        shown(&clients.reader.get_all_secrets(&find).await.unwrap()),
        json!({"db/000": "0", "db/100": "100"})
    );
    for key in ["db/007", "variable:db/007", "acme:variable:db/007"] {
        assert_eq!(read(&clients, key, "").await.unwrap(), "7");
    }
}

#[tokio::test]
async fn logs_in_with_a_client_certificate() {
    let (api, directory) = (with_api_key(""), tempfile::tempdir().unwrap());
    api.set("db", b"value");
    let pki = Pki::create(directory.path());
    pki.certificate("both", "shop", &[], &["127.0.0.1"]);
    let file = |name| std::fs::read_to_string(pki.path(name)).unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let cert = json!({
        "account": "acme", "serviceID": "cluster", "hostId": "apps/shop",
        "clientCertRef": api.world.secret("tls", "crt", file("both.crt")),
        "clientKeyRef": api.world.secret("tls", "key", file("both.key")),
    });
    let url = format!("https://{}", listener.local_addr().unwrap());
    let spec = json!({"url": url, "caBundle": file("ca.crt"), "auth": {"cert": cert}});
    let (config, server) = (mutual_tls(&pki), api.server);
    let proxy = std::thread::spawn(move || (0..2).for_each(|_| forward(&listener, config.clone(), &server)));
    assert_eq!(read(&api.world.open("conjur", &spec).await.unwrap(), "db", "").await.unwrap(), "value");
    proxy.join().unwrap();
}

/// Requires a client certificate of the CA.
pub(crate) fn mutual_tls(pki: &Pki) -> Arc<rustls::ServerConfig> {
    let certificate = |name| CertificateDer::from_pem_file(pki.path(name)).unwrap();
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let mut roots = rustls::RootCertStore::empty();
    roots.add(certificate("ca.crt")).unwrap();
    let verifier =
        WebPkiClientVerifier::builder_with_provider(roots.into(), provider.clone()).build().unwrap();
    let builder =
        rustls::ServerConfig::builder_with_provider(provider).with_safe_default_protocol_versions().unwrap();
    let key = PrivateKeyDer::from_pem_file(pki.path("both.key")).unwrap();
    builder
        .with_client_cert_verifier(verifier)
        .with_single_cert(vec![certificate("both.crt")], key)
        .unwrap()
        .into()
}

/// Passes one request without a body to the mock, as Conjur's TLS proxy does.
fn forward(listener: &TcpListener, config: Arc<rustls::ServerConfig>, server: &MockServer<Conjur>) {
    let connection = rustls::ServerConnection::new(config).unwrap();
    let mut stream = rustls::StreamOwned::new(connection, listener.accept().unwrap().0);
    let head: Vec<String> =
        BufReader::new(&mut stream).lines().map(Result::unwrap).take_while(|line| !line.is_empty()).collect();
    let start: Vec<&str> = head[0].split(' ').collect();
    let mut request = http::Request::builder()
        .method(start[0])
        .uri(start[1])
        .header(Conjur::CERTIFICATE_HEADER, "verified");
    for (name, value) in head[1..].iter().filter_map(|line| line.split_once(": ")) {
        request = request.header(name, value);
    }
    let response = server.handle(request.body(Vec::new()).unwrap());
    let (status, length) = (response.status, response.body.len());
    let head = format!(
        "HTTP/1.1 {status} \r\ncontent-type: text/plain\r\ncontent-length: {length}\r\nconnection: close\r\n\r\n"
    );
    stream.write_all(&[head.as_bytes(), &response.body].concat()).unwrap();
}

/// Reads a variable after a login with `method`, for which `fields` has the credentials.
async fn read_as(api: &Api, method: &str, mut fields: Json) -> Result<String, ProviderError> {
    (fields["account"], fields["serviceID"], fields["hostId"]) =
        (json!("acme"), json!("cluster"), json!("apps/shop"));
    api.set("a", b"value");
    let spec = json!({"url": api.server.url(), "auth": {method: fields}});
    read(&api.world.open("conjur", &spec).await?, "a", "").await
}

#[tokio::test]
async fn logs_in_with_a_signed_aws_request_but_by_default_not_over_http() {
    let mut api = with_api_key("");
    for (secret, is_accepted) in [(AWS_KEY.1, true), ("wrong", false)] {
        let key = json!({
            "accessKeyIDSecretRef": api.world.secret("aws", "id", AWS_KEY.0),
            "secretAccessKeySecretRef": api.world.secret("aws", "secret", secret),
        });
        assert_eq!(
            read_as(&api, "iam", json!({"secretRef": key, "insecure": true})).await.is_ok(),
            is_accepted
        );
    }
    api.world.environment.variables =
        strings(&[("AWS_ACCESS_KEY_ID", AWS_KEY.0), ("AWS_SECRET_ACCESS_KEY", AWS_KEY.1)]);
    read_as(&api, "iam", json!({"insecure": true})).await.unwrap();
    assert!(read_as(&api, "iam", json!({})).await.unwrap_err().message.contains("HTTPS"));
}

#[tokio::test]
async fn logs_in_with_the_tokens_of_azure_and_google_cloud() {
    let mut api = with_api_key("");
    api.world.environment.variables = strings(&[
        ("AZURE_POD_IDENTITY_AUTHORITY_HOST", "http://metadata.test"),
        ("GCE_METADATA_HOST", "metadata.test"),
    ]);
    api.world.network.route("metadata.test", |request| {
        match &*request.uri().query().unwrap().replace("%2F", "/").replace("%3A", ":") {
            "audience=conjur/acme/host/apps/shop&format=full" => Response::new(200, Conjur::JWT),
            "api-version=2018-02-01&resource=https://management.azure.com/&client_id=shop" => {
                Response::json(200, &json!({"access_token": Conjur::JWT}))
            }
            _ => Response::new(400, ""),
        }
    });
    for (method, fields, path) in [
        ("azure", json!({"clientId": "shop"}), "/authn-azure/cluster/acme/host%2Fapps%2Fshop"),
        (
            "azure",
            json!({"serviceAccountRef": api.world.service_account("reader", &[], Conjur::JWT)}),
            "/authn-azure/cluster/acme/host%2Fapps%2Fshop",
        ),
        ("gcp", json!({}), "/authn-gcp/acme"),
        (
            "gcp",
            json!({"secretRef": {"jwt": api.world.secret("gcp", "jwt", Conjur::JWT)}}),
            "/authn-gcp/acme",
        ),
    ] {
        assert_eq!(read_as(&api, method, fields).await.unwrap(), "value");
        assert!(api.world.network.reset().iter().any(|it| it.uri().path() == format!("{path}/authenticate")));
    }
}
