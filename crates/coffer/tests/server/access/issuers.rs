//! Two OpenID Connect issuers: OpenBao's identity engine, and a mock that signs any claims.

use std::process::Command;

use coffer_auth::tokens::discovery::{self, CONFIGURATION_PATH, JWKS_PATH};
use coffer_auth::tokens::jws::SigningKey;
use coffer_http::Tls;
use coffer_sim::mocks::{self, Mock, MockServer, Request, Response};
use coffer_sim::peers::{Process, free_port, program};
use serde_json::{Value, json};

use super::merged;
use super::server::{Client, Files};

/// Serves any number of issuers with one key, each below its own path.
pub(super) struct MockIssuer(pub(super) MockServer<Documents>);

pub(super) struct Documents;

impl Mock for Documents {
    fn respond(&mut self, request: &Request) -> Option<Response> {
        let (name, _) = request.path[1..].split_once('/')?;
        let address = format!("{}/{name}", request.header("host"));
        let url = format!("https://{address}");
        let documents =
            discovery::documents(&url, &discovery::jwks_uri(&address), &[key().public().clone()]).ok()?;
        Some(match &request.path[1 + name.len()..] {
            CONFIGURATION_PATH if name != "hidden" => Response::new(200, documents.configuration),
            "/moved" => Response::new(302, "").header("location", &format!("/{name}/elsewhere")),
            "/elsewhere" => Response::new(200, documents.configuration),
            JWKS_PATH => Response::new(200, documents.jwks),
            "/groups" if request.bearer() == "access" => {
                Response::new(200, sign(&url, &json!({"groups": ["remote"]})))
            }
            _ => Response::new(404, ""),
        })
    }
}

impl MockIssuer {
    pub(super) fn start() -> Self {
        Self(MockServer::https(Documents))
    }

    pub(super) fn url(&self, name: &str) -> String {
        format!("{}/{name}", self.0.url())
    }

    /// The `issuer` field of an AuthenticationConfiguration that trusts the issuer `name`.
    pub(super) fn config(&self, name: &str) -> Value {
        json!({"url": self.url(name), "audiences": ["cluster"], "certificateAuthority": self.0.ca_pem()})
    }

    pub(super) fn token(&self, name: &str, changes: &Value) -> String {
        sign(&self.url(name), changes)
    }

    /// Removes the port, which differs between runs.
    pub(super) fn masked(&self, result: &Value) -> Value {
        serde_json::from_str(&result.to_string().replace(self.0.url(), "ISSUER")).expect("JSON")
    }
}

fn key() -> SigningKey {
    SigningKey::from_pem(mocks::SigningKey::shared().private_pem.as_bytes()).expect("a key")
}

fn sign(issuer: &str, changes: &Value) -> String {
    let usual = json!({"iss": issuer, "aud": "cluster", "exp": 99_999_999_999_u64, "sub": "s", "email": "eve@example.com", "hd": "example.com"});
    key().sign(merged(usual, changes).as_object().expect("claims")).expect("signed").to_string()
}

/// OpenBao over TLS, with the user `ida` in the group `dev`.
pub(super) struct OpenBaoIssuer {
    /// The `issuer` field of an AuthenticationConfiguration that trusts this server.
    pub(super) config: Value,
    root: Client,
    user: Client,
    _process: Process,
}

impl OpenBaoIssuer {
    pub(super) fn start(files: &Files) -> Self {
        let directory = files.0.path();
        let address = format!("127.0.0.1:{}", free_port());
        let mut command = Command::new(program("bao"));
        command.env("HOME", directory).args(["server", "-dev-tls", "-dev-root-token-id=root"]);
        command.args(["-dev-listen-address", &address, "-dev-tls-cert-dir"]).arg(directory);
        let mut process = Process::start("openbao", &mut command, directory);
        let read = |name| std::fs::read_to_string(directory.join(name)).unwrap_or_default();
        process.wait_until(|| read("openbao.log").contains("Root Token"));
        let origin = format!("https://{address}");
        let ca = read("vault-ca.pem");
        let client =
            Client::new(&format!("{origin}/v1"), Tls { authority: Some(ca.clone().into()), identity: None });

        let root = client.clone().header("x-vault-token", "root");
        root.create("/identity/oidc/config", &json!({"issuer": origin}));
        root.create("/sys/auth/userpass", &json!({"type": "userpass"}));
        root.create(
            "/sys/policy/id",
            &json!({"policy": r#"path "identity/oidc/token/*" { capabilities = ["read"] }"#}),
        );
        root.create("/auth/userpass/users/ida", &json!({"password": "p", "policies": "id"}));
        let login = client.create("/auth/userpass/login/ida", &json!({"password": "p"}))["auth"].take();
        root.create("/identity/entity", &json!({"id": login["entity_id"], "name": "ida"}));
        root.create("/identity/group", &json!({"name": "dev", "member_entity_ids": [login["entity_id"]]}));

        let user = client.header("x-vault-token", login["client_token"].as_str().expect("a token"));
        let config = json!({"url": format!("{origin}/v1/identity/oidc"), "audiences": ["cluster"], "certificateAuthority": ca});
        Self { config, root, user, _process: process }
    }

    /// Issues a token with a key that is created on first use.
    pub(super) fn token(&self, algorithm: &str, audience: &str) -> String {
        let template = r#"{"name": {{identity.entity.name}}, "groups": {{identity.entity.groups.names}}}"#;
        self.root.create(
            &format!("/identity/oidc/key/{algorithm}"),
            &json!({"algorithm": algorithm, "allowed_client_ids": ["*"]}),
        );
        self.root.create(
            &format!("/identity/oidc/role/{algorithm}"),
            &json!({"key": algorithm, "client_id": audience, "template": template}),
        );
        let (_, issued) = self.user.get(&format!("/identity/oidc/token/{algorithm}"));
        issued["data"]["token"].as_str().expect("an ID token").to_owned()
    }
}
