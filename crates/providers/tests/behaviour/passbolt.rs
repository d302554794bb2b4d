//! The Passbolt provider against a mock.

use base64::prelude::{BASE64_STANDARD, Engine as _};
use coffer_providers::contract::{Clients, FailureKind, ProviderError, RemoteRef};
use coffer_sim::mocks::passbolt::Passbolt;
use coffer_sim::mocks::{MockServer, Response};
use serde_json::{Value as Json, json};

use crate::subject::{Feature, Subject};
use crate::suite;
use crate::world::{World, read, remote_ref, shown};

struct Server {
    world: World,
    server: MockServer<Passbolt>,
}

fn server() -> Server {
    let world = World::default();
    world.secret("passbolt", "key", Passbolt::PRIVATE_KEY);
    world.secret("passbolt", "passphrase", Passbolt::PASSPHRASE);
    Server { world, server: MockServer::https(Passbolt::default()) }
}

impl Server {
    async fn open(&self) -> Result<Clients, ProviderError> {
        self.world.open(self.key(), &self.spec()).await
    }
}

impl Subject for Server {
    fn key(&self) -> &'static str {
        "passbolt"
    }

    fn features(&self) -> &'static [Feature] {
        &[Feature::Read, Feature::Empty, Feature::Find, Feature::Login]
    }

    fn spec(&self) -> Json {
        let [key, passphrase] = ["key", "passphrase"].map(|key| json!({"name": "passbolt", "key": key}));
        json!({
            "host": self.server.url(),
            "caBundle": BASE64_STANDARD.encode(self.server.ca_pem()),
            "auth": {"privateKeySecretRef": key, "passwordSecretRef": passphrase},
        })
    }

    fn seed(&self, name: &str, value: &[u8]) {
        self.server.mock().insert(name, "password-string", std::str::from_utf8(value).unwrap());
    }

    fn reference(&self, name: &str) -> RemoteRef {
        remote_ref(&Passbolt::id(name), "password")
    }

    fn expire_tokens(&self) {
        self.server.mock().sessions.clear();
    }
}

#[tokio::test]
async fn passes_the_suite() {
    let server = server();
    suite::run(&server.world, &server).await;
    assert_eq!(server.server.unknown(), [""; 0]);
}

#[tokio::test]
async fn decrypts_metadata_with_personal_and_shared_keys() {
    let server = server();
    for (name, shared) in [("personal", false), ("shared", true)] {
        let mut mock = server.server.mock();
        let resource = mock.insert(name, "v5-default", r#"{"password": "<p>", "description": "d"}"#);
        resource.metadata = json!({"name": name, "username": null, "uris": ["first", "second"]});
        resource.shared = shared;
    }
    let clients = server.open().await.unwrap();
    let expected = |name| {
        format!(r#"{{"name":"{name}","username":"","password":"<p>","uri":"first","description":"d"}}"#)
    };
    assert_eq!(read(&clients, &Passbolt::id("personal"), "").await.unwrap(), expected("personal"));
    let found = clients.reader.get_all_secrets(&server.find("^shared$")).await.unwrap();
    assert_eq!(shown(&found), json!({Passbolt::id("shared"): expected("shared")}));
    for (key, property) in [(&*Passbolt::id("personal"), "totp"), ("../users/me", "")] {
        assert!(matches!(
            read(&clients, key, property).await,
            Err(ProviderError { kind: FailureKind::Config, .. })
        ));
    }
    clients.reader.close().await;
    assert_eq!(server.server.mock().sessions, [""; 0]);
    assert_eq!(server.server.unknown(), [""; 0]);
}

#[tokio::test]
async fn a_secret_sent_as_the_challenge_is_not_returned_to_the_server() {
    let server = server();
    server.server.mock().challenge = Some(Passbolt::encrypt("canary"));
    let error = server.open().await.err().unwrap().to_string();
    assert!(error.contains("invalid format") && !error.contains("canary"), "{error}");
    assert_eq!(server.server.requests().len(), 1);
}

#[tokio::test]
async fn rejects_altered_oversized_and_partial_responses() {
    let server = server();
    server.seed("a", b"value");
    let clients = server.open().await.unwrap();
    let message = Passbolt::encrypt(&"x".repeat(300));
    let mut lines: Vec<&str> = message.lines().filter(|line| !line.starts_with('=')).collect();
    let (intact, altered) = (lines.join("\n"), "A".repeat(64));
    lines[7] = &altered;
    for (data, valid) in
        [(intact, true), (lines.join("\n"), false), (Passbolt::encrypt(&"x".repeat(1024 * 1024 + 1)), false)]
    {
        let body = json!({"header": {"status": "success"}, "body": {"data": data}});
        server.world.network.inject(2..3, Ok(Response::json(200, &body)));
        assert_eq!(read(&clients, &Passbolt::id("a"), "").await.is_ok(), valid);
    }
    let page = json!({"header": {"status": "success", "pagination": {"count": 1}}, "body": []});
    server.world.network.inject(0..1, Ok(Response::json(200, &page)));
    clients.reader.get_all_secrets(&server.find("a")).await.unwrap_err();
}

#[tokio::test]
async fn a_wrong_passphrase_key_or_scheme_fails_without_a_request() {
    let server = server();
    for key in ["passphrase", "key"] {
        server.world.secret("passbolt", key, "canary");
        assert!(
            matches!(server.open().await, Err(ProviderError { kind: FailureKind::Auth, message: text, .. }) if !text.contains("canary"))
        );
    }
    let mut spec = server.spec();
    spec["host"] = server.server.url().replace("https", "http").into();
    assert!(matches!(
        server.world.open(server.key(), &spec).await,
        Err(ProviderError { kind: FailureKind::Config, .. })
    ));
    assert_eq!(server.server.requests().len(), 0);
}

#[tokio::test]
async fn custom_fields_join_their_two_halves() {
    let server = server();
    let secret = r#"{"password": "p", "custom_fields": [
        {"id": "1", "secret_value": 12345678901234567891},
        {"id": "2", "secret_key": "a.b", "secret_value": "hidden"},
        {"id": "3", "secret_value": null}
    ]}"#;
    let mut open = vec![
        json!({"id": "1", "metadata_key": "pin"}),
        json!({"id": "2"}),
        json!({"id": "3", "metadata_key": "region", "metadata_value": "eu"}),
    ];
    server.server.mock().insert("db", "v5-default", secret).metadata["custom_fields"] = json!(open);
    let (clients, id) = (server.open().await.unwrap(), Passbolt::id("db"));
    let whole = read(&clients, &id, "").await.unwrap();
    assert!(
        whole.ends_with(r#""custom_fields":{"a.b":"hidden","pin":"12345678901234567891","region":"eu"}}"#)
    );
    assert_eq!(read(&clients, &id, "custom_fields.a.b").await.unwrap(), "hidden");
    assert_eq!(
        read(&clients, &id, "custom_fields.x").await.unwrap_err().for_optional_read(),
        ProviderError::not_found()
    );

    open[2]["metadata_key"] = "pin".into();
    server.server.mock().insert("db", "v5-default", secret).metadata["custom_fields"] = json!(open);
    assert!(read(&clients, &id, "custom_fields.pin").await.unwrap_err().message.contains("same name"));
    assert_eq!(read(&clients, &id, "password").await.unwrap(), "p");
}
