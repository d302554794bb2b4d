//! The OVHcloud provider against a mock API.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpListener;
use std::sync::Arc;

use coffer_providers::contract::{FailureKind, Find, ProviderError, PushRef, RemoteRef, Validation};
use coffer_sim::mocks::ovh::Ovh;
use coffer_sim::mocks::{MockServer, Response};
use coffer_sim::peers::Pki;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use serde_json::{Value as Json, json};

use crate::subject::{Feature, Subject};
use crate::suite;
use crate::world::{World, push, push_ref, read, remote_ref, shown};

struct Domain {
    world: World,
    server: MockServer<Ovh>,
    spec: Json,
}

fn with_token() -> Domain {
    let (world, server) = (World::default(), MockServer::http(Ovh::default()));
    let auth = json!({"token": {"tokenSecretRef": world.secret("ovh", "token", Ovh::TOKEN)}});
    let spec = json!({"server": server.url(), "okmsid": Ovh::ID, "auth": auth});
    Domain { world, server, spec }
}

/// A domain whose certificates are in the returned directory.
fn with_certificate() -> (Domain, tempfile::TempDir) {
    let (mut domain, directory) = (with_token(), tempfile::tempdir().unwrap());
    let pki = Pki::create(directory.path());
    pki.certificate("peer", "peer", &[], &["127.0.0.1"]);
    let secret = |file| domain.world.secret("tls", file, std::fs::read(pki.path(file)).unwrap());
    let mut authority = secret("ca.crt");
    authority["type"] = json!("Secret");
    let mtls = json!({"certSecretRef": secret("peer.crt"), "keySecretRef": secret("peer.key"), "caProvider": authority});
    domain.spec["auth"] = json!({"mtls": mtls});
    domain.server.mock().mutual_tls = true;
    (domain, directory)
}

impl Subject for Domain {
    fn key(&self) -> &'static str {
        "ovh"
    }

    fn features(&self) -> &'static [Feature] {
        use Feature::*;
        &[Read, Absent, Empty, Find, Push, Exists, Delete]
    }

    fn spec(&self) -> Json {
        self.spec.clone()
    }

    fn seed(&self, name: &str, value: &[u8]) {
        self.server.mock().put(&format!("app/{name}"), json!({"value": std::str::from_utf8(value).unwrap()}));
    }

    fn stored(&self, name: &str) -> Option<Vec<u8>> {
        Some(self.server.mock().secrets.get(&format!("app/{name}"))?.last()?["value"].as_str()?.into())
    }

    fn reference(&self, name: &str) -> RemoteRef {
        remote_ref(&format!("app/{name}"), "value")
    }

    fn destination(&self, name: &str) -> PushRef {
        push_ref(&format!("app/{name}"), "")
    }
}

#[tokio::test]
async fn passes_the_suite_with_a_token_and_with_a_certificate() {
    let (mut mutual, _directory) = with_certificate();
    // In a cluster store, a `caProvider` needs a namespace even where the other references have none.
    mutual.spec["auth"]["mtls"]["caProvider"]["namespace"] = json!(crate::world::NAMESPACE);
    for domain in [with_token(), mutual] {
        suite::run(&domain.world, &domain).await;
        assert_eq!(domain.server.unknown(), [""; 0]);
    }
}

#[tokio::test]
async fn the_certificate_is_presented_to_the_server() {
    let (mut domain, directory) = with_certificate();
    let certificate = |file| CertificateDer::from_pem_file(directory.path().join(file)).unwrap();
    let (provider, mut roots) =
        (Arc::new(rustls::crypto::aws_lc_rs::default_provider()), rustls::RootCertStore::empty());
    roots.add(certificate("ca.crt")).unwrap();
    let verifier =
        rustls::server::WebPkiClientVerifier::builder_with_provider(roots.into(), provider.clone());
    let key = PrivateKeyDer::from_pem_file(directory.path().join("peer.key")).unwrap();
    let config = rustls::ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_client_cert_verifier(verifier.build().unwrap())
        .with_single_cert(vec![certificate("peer.crt")], key)
        .unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    domain.spec["server"] = json!(format!("https://{}", listener.local_addr().unwrap()));
    let server = std::thread::spawn(move || {
        let connection = rustls::ServerConnection::new(config.into()).unwrap();
        let mut stream = rustls::StreamOwned::new(connection, listener.accept().unwrap().0);
        BufReader::new(&mut stream).lines().map(Result::unwrap).find(String::is_empty);
        stream.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\n[]").unwrap();
        stream.flush().unwrap();
        stream
    });
    let clients = domain.world.open("ovh", &domain.spec).await.unwrap();
    assert_eq!(clients.reader.validate().await, Ok(Validation::Ready));
    assert!(server.join().unwrap().conn.peer_certificates().is_some());
}

#[tokio::test]
async fn a_push_embeds_json_and_checks_the_version_when_required() {
    let mut domain = with_token();
    domain.server.mock().cas_required = true;
    let (unchecked, remote) =
        (domain.world.open("ovh", &domain.spec).await.unwrap(), push_ref("db", "outer"));
    for value in [r#"{"b": 1, "a": 2}"#, r#"{"a":2,"b":1}"#] {
        push(&unchecked, &remote, value.as_bytes()).await.unwrap();
    }
    push(&unchecked, &remote, b"text").await.unwrap_err();
    domain.spec["casRequired"] = json!(true);
    let checked = domain.world.open("ovh", &domain.spec).await.unwrap();
    push(&checked, &remote, b"text").await.unwrap();
    assert!(matches!(
        push(&checked, &remote, b"\xff").await,
        Err(ProviderError { kind: FailureKind::Config, .. })
    ));
    let expected = [json!({"outer": {"value": {"a": 2, "b": 1}}}), json!({"outer": {"value": "text"}})];
    assert_eq!(domain.server.mock().secrets["db"], expected);
    let mut first = remote_ref("db", "outer.value");
    first.remote.version = "1".to_owned();
    assert_eq!(shown(&checked.reader.get_secret_map(&first).await.unwrap()), json!({"a": "2", "b": "1"}));
    assert!(matches!(
        read(&checked, "db", "missing").await,
        Err(ProviderError { kind: FailureKind::Config, .. })
    ));
}

#[tokio::test]
async fn find_walks_folders_to_a_limited_depth() {
    let domain = with_token();
    domain.seed("a/b/c", b"x");
    domain.seed("other", b"y");
    let reader = domain.world.open("ovh", &domain.spec).await.unwrap().reader;
    let under = |path: &str| Find { path: Some(path.to_owned()), ..Find::default() };
    let found = reader.get_all_secrets(&under("app/a/")).await.unwrap();
    assert_eq!(shown(&found), json!({"app/a/b/c": r#"{"value":"x"}"#}));
    reader.get_all_secrets(&under("/app")).await.unwrap_err();
    domain.world.network.inject(0..usize::MAX, Ok(Response::json(200, &json!({"data": {"keys": ["a/"]}}))));
    assert!(reader.get_all_secrets(&under("")).await.unwrap_err().to_string().contains("64 levels"));
}

#[tokio::test]
async fn a_property_is_merged_and_its_removal_checks_the_version() {
    let domain = with_token();
    domain.server.mock().put("db", json!({"id": 9_007_199_254_740_993_u64}));
    let (clients, remote) = (domain.world.open("ovh", &domain.spec).await.unwrap(), push_ref("db", "outer"));
    push(&clients, &remote, b"v").await.unwrap();
    clients.writer.unwrap().delete(&remote).await.unwrap();
    assert_eq!(domain.server.requests().pop().unwrap().request.parameter("cas").as_deref(), Some("2"));
    assert_eq!(domain.server.mock().secrets["db"][2], json!({"id": 9_007_199_254_740_993_u64}));
}

#[tokio::test]
async fn a_value_that_looks_like_json_returns_as_it_was_pushed() {
    let domain = with_token();
    let clients = domain.world.open("ovh", &domain.spec).await.unwrap();
    for value in
        ["123", "true", "1.50", "1e5", "12\n", "null", "\"quoted\"", "12345678901234567891", "[1e999]"]
    {
        push(&clients, &push_ref("db", ""), value.as_bytes()).await.unwrap();
        assert_eq!(crate::world::read(&clients, "db", "value").await.unwrap(), value);
    }
}
