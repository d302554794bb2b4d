//! The GitHub provider against a mock that decrypts what it receives.

use coffer_providers::contract::{Clients, FailureKind, ProviderError};
use coffer_sim::mocks::{GitHub, Mock, MockServer, Request, Response, SigningKey};
use serde_json::{Value as Json, json};

use crate::subject::{Feature, Subject};
use crate::suite;
use crate::world::{Entry, World, push, push_ref};

struct Installation {
    world: World,
    server: MockServer<GitHub>,
    scope: &'static str,
}

impl Installation {
    fn new(scope: &'static str) -> Self {
        Self { world: World::default(), server: MockServer::http(GitHub::default()), scope }
    }

    async fn open_with(&self, field: &str, value: Json) -> Clients {
        let mut spec = self.spec();
        spec[field] = value;
        self.world.open("github", &spec).await.unwrap()
    }

    fn entry(&self, name: &str) -> String {
        format!("{}/{}", self.scope, name.to_uppercase())
    }
}

impl Subject for Installation {
    fn key(&self) -> &'static str {
        "github"
    }

    fn features(&self) -> &'static [Feature] {
        &[Feature::Push, Feature::Exists, Feature::Delete, Feature::Login, Feature::Opaque]
    }

    fn spec(&self) -> Json {
        json!({
            "url": self.server.url(), "appID": 11, "installationID": 22, "organization": "acme",
            "repository": if self.scope == "organization" { "" } else { "shop" },
            "environment": if self.scope == "environment" { "production" } else { "" },
            "auth": {"privateKey": self.world.secret("app", "key", &SigningKey::shared().private_pem)},
        })
    }

    fn seed(&self, name: &str, value: &[u8]) {
        self.server.mock().secrets.insert(self.entry(name), json!({"value": str::from_utf8(value).unwrap()}));
    }

    fn stored(&self, name: &str) -> Option<Vec<u8>> {
        Some(self.server.mock().secrets.get(&self.entry(name))?["value"].as_str()?.into())
    }

    fn expire_tokens(&self) {
        self.server.mock().tokens.clear();
    }
}

#[tokio::test]
async fn passes_the_suite_in_each_scope() {
    for github in ["organization", "repository", "environment"].map(Installation::new) {
        suite::run(&github.world, &github).await;
        assert_eq!(github.server.unknown(), [""; 0]);
    }
}

#[tokio::test]
async fn an_update_keeps_the_selected_repositories_unless_a_visibility_is_set() {
    let github = Installation::new("organization");
    let selected =
        |value| json!({"value": value, "visibility": "selected", "repositories": Vec::from_iter(1..=250)});
    github.server.mock().secrets.insert(github.entry("key"), selected("old"));
    let private = json!({"value": "new", "visibility": "private", "repositories": null});
    for (visibility, expected) in [("", selected("new")), ("private", private)] {
        let clients = github.open_with("orgSecretVisibility", visibility.into()).await;
        push(&clients, &push_ref("key", ""), b"new").await.unwrap();
        assert_eq!(github.server.mock().secrets[&github.entry("key")], expected);
    }
}

#[tokio::test]
async fn missing_access_is_not_a_missing_secret() {
    let (github, remote) = (Installation::new("repository"), push_ref("key", ""));
    let hidden = github.open_with("repository", json!("hidden")).await.writer.unwrap();
    hidden.exists(&remote).await.unwrap_err();
    hidden.delete(&remote).await.unwrap_err();
    let other_app = github.open_with("appID", json!(12)).await.writer.unwrap();
    assert!(matches!(other_app.exists(&remote).await, Err(ProviderError { kind: FailureKind::Auth, .. })));
}

#[tokio::test]
async fn addresses_ignore_case_and_differ_by_scope() {
    let github = Installation::new("repository");
    let address = async |repository: &str, key| {
        Entry::new(&github.open_with("repository", repository.into()).await, key, "").address().await.unwrap()
    };
    assert_eq!(address("Shop", "key").await, address("shop", "KEY").await);
    assert!(!address("shop", "key").await.overlaps(&address("", "key").await));
}

/// Serves only Dependabot's secrets, whose API has the shape of that of Actions.
struct Dependabot(GitHub);

impl Mock for Dependabot {
    fn respond(&mut self, request: &Request) -> Option<Response> {
        let path = request.path.replace("/actions/", "/unserved/").replace("/dependabot/", "/actions/");
        self.0.respond(&Request { path, ..request.clone() })
    }
}

#[tokio::test]
async fn dependabot_has_secrets_of_its_own() {
    for (scope, repositories) in [("organization", json!(["7"])), ("repository", Json::Null)] {
        let (github, server) = (Installation::new(scope), MockServer::http(Dependabot(GitHub::default())));
        server
            .mock()
            .0
            .secrets
            .insert(github.entry("key"), json!({"visibility": "selected", "repositories": [7]}));
        let open = async |secret_type: &str, environment: &str| {
            let mut spec = github.spec();
            (spec["url"], spec["secretType"], spec["environment"]) =
                (json!(server.url()), json!(secret_type), json!(environment));
            github.world.open("github", &spec).await.map(|clients| Entry::new(&clients, "key", ""))
        };
        let entry = open("Dependabot", "").await.unwrap();
        let receipt = entry.deliver(b"new").await.unwrap();
        let stored = server.mock().0.secrets[&github.entry("key")].clone();
        assert_eq!((&stored["value"], &stored["repositories"]), (&json!("new"), &repositories));
        assert!(!open("Actions", "").await.unwrap().address().await.unwrap().overlaps(&receipt.address));
        entry.writer.retract(&receipt).await.unwrap();
        assert!(server.mock().0.secrets.is_empty());
        for (secret_type, environment) in [("Dependabot", "production"), ("Codespaces", "")] {
            assert!(matches!(
                open(secret_type, environment).await,
                Err(ProviderError { kind: FailureKind::Config, .. })
            ));
        }
    }
}

#[tokio::test]
async fn public_repositories_get_a_new_organization_secret_only_on_request() {
    for (visibility, expected) in [("", "private"), ("all", "all")] {
        let github = Installation::new("organization");
        let clients = github.open_with("orgSecretVisibility", visibility.into()).await;
        push(&clients, &push_ref("key", ""), b"new").await.unwrap();
        assert_eq!(github.server.mock().secrets[&github.entry("key")]["visibility"], expected);
    }
}
