//! The Oracle provider against a mock, with all hosts routed in process.

use std::sync::Arc;

use coffer_providers::contract::{FailureKind, Find, ProviderError, Validation};
use coffer_sim::mocks::oracle::Oracle;
use coffer_sim::mocks::{Certificate, MockServer, Response, SigningKey};
use serde_json::{Value as Json, json};

use crate::subject::{Feature, Subject};
use crate::suite;
use crate::world::{World, push, push_ref, read, remote_ref, shown, strings, text};

struct Vault {
    world: World,
    server: Arc<MockServer<Oracle>>,
    spec: Json,
}

fn without_auth() -> Vault {
    let (mut world, server) = (World::default(), Arc::new(MockServer::http(Oracle::default())));
    for host in Oracle::HOSTS.into_iter().chain(["cluster.test"]) {
        let server = server.clone();
        world.network.route(host, move |request| server.handle(request));
    }
    world.environment.variables = strings(&[
        ("OCI_METADATA_BASE_URL", Oracle::METADATA_URL),
        ("KUBERNETES_SERVICE_HOST", "cluster.test"),
    ]);
    let spec = json!({
        "region": "eu-frankfurt-1", "vault": Oracle::VAULT, "compartment": Oracle::TENANCY, "encryptionKey": Oracle::KEY,
    });
    Vault { world, server, spec }
}

fn as_user() -> Vault {
    let mut vault = without_auth();
    let key = json!({
        "privatekey": vault.world.secret("oci", "key", &SigningKey::shared().private_pem),
        "fingerprint": vault.world.secret("oci", "fingerprint", Oracle::FINGERPRINT),
    });
    vault.spec["auth"] = json!({"tenancy": Oracle::TENANCY, "user": Oracle::USER, "secretRef": key});
    vault
}

fn as_workload() -> Vault {
    let mut vault = without_auth();
    let (path, authority) = ("/var/run/secrets/kubernetes.io/serviceaccount/ca.crt", Certificate::issue(&[]));
    vault.world.environment.files.insert(path.to_owned(), authority.ca_pem().to_owned().into());
    vault.spec["principalType"] = json!("Workload");
    vault
}

impl Subject for Vault {
    fn key(&self) -> &'static str {
        "oracle"
    }

    fn features(&self) -> &'static [Feature] {
        use Feature::*;
        &[Read, Empty, Binary, Find, Push, Exists, Delete, Login]
    }

    fn spec(&self) -> Json {
        self.spec.clone()
    }

    fn seed(&self, name: &str, value: &[u8]) {
        self.server.mock().put(name, value);
    }

    fn stored(&self, name: &str) -> Option<Vec<u8>> {
        self.server.mock().secrets.get(name).filter(|secret| !secret.deleted)?.versions.last().cloned()
    }

    fn expire_tokens(&self) {
        self.server.mock().epoch += 1;
    }
}

#[tokio::test]
async fn passes_the_suite_as_a_user() {
    let vault = as_user();
    suite::run(&vault.world, &vault).await;
    assert_eq!(vault.server.unknown(), [""; 0]);
}

#[tokio::test]
async fn passes_the_suite_as_a_workload() {
    let mut vault = as_workload();
    vault.spec["serviceAccountRef"] = vault.world.service_account("reader", &[], Oracle::ACCOUNT_TOKEN);
    vault.spec["serviceAccountRef"]["audiences"] = json!(["extra"]);
    suite::run(&vault.world, &vault).await;
    assert_eq!(vault.server.unknown(), [""; 0]);
    assert_eq!(vault.world.cluster.token_requests.lock()[0].0, ["api", "extra"]);
}

#[tokio::test]
async fn the_instance_and_the_pod_log_in_and_renew_their_sessions() {
    for vault in [without_auth(), as_workload()] {
        vault.world.service_account("operator", &[], Oracle::ACCOUNT_TOKEN);
        vault.seed("db", b"value");
        let clients = vault.world.open("oracle", &vault.spec).await.unwrap();
        for position in 0..vault.world.network.reset().len() {
            vault.world.network.inject(position..usize::MAX, Ok(Response::new(200, "<html>canary")));
            let error = vault.world.open("oracle", &vault.spec).await.map(drop).unwrap_err();
            assert!(!error.to_string().contains("canary"), "{error}");
        }
        vault.world.network.reset();
        vault.expire_tokens();
        assert_eq!(read(&clients, "db", "").await.unwrap(), "value");
        assert_eq!(vault.server.unknown(), [""; 0]);
    }
}

#[tokio::test]
async fn the_region_selects_the_realm_and_cannot_name_another_host() {
    let mut vault = as_user();
    for (region, host) in [
        ("FRA", "kms.eu-frankfurt-1.oraclecloud.com"),
        ("eu-frankfurt-2", "kms.eu-frankfurt-2.oraclecloud.eu"),
        ("xx-new-1", "kms.xx-new-1.oraclecloud.com"),
    ] {
        vault.spec["region"] = json!(region);
        vault.world.network.inject(0..1, Ok(Response::json(200, &json!({"id": "vault"}))));
        vault.world.open("oracle", &vault.spec).await.unwrap().reader.validate().await.unwrap();
        assert_eq!(vault.world.network.reset()[0].uri().host(), Some(host));
    }
    vault.spec["region"] = json!("other.test");
    assert!(matches!(
        vault.world.open("oracle", &vault.spec).await,
        Err(ProviderError { kind: FailureKind::Config, .. })
    ));
}

#[tokio::test]
async fn validation_tells_a_wrong_key_from_a_missing_permission() {
    let mut vault = as_user();
    vault.spec["vault"] = json!("other");
    let validate = async || vault.world.open("oracle", &vault.spec).await?.reader.validate().await;
    assert!(matches!(validate().await, Ok(Validation::Undetermined(_))));
    vault.world.secret("oci", "fingerprint", "wrong");
    assert!(matches!(validate().await, Err(ProviderError { kind: FailureKind::Auth, .. })));
}

#[tokio::test]
async fn versions_are_stages_and_every_tag_has_to_match() {
    let vault = as_user();
    let clients = vault.world.open("oracle", &vault.spec).await.unwrap();
    for value in ["old", "new", "new"] {
        push(&clients, &push_ref("db", ""), value.as_bytes()).await.unwrap();
    }
    let mut reference = remote_ref("db", "");
    reference.remote.version = "PREVIOUS".to_owned();
    assert_eq!(text(&clients.reader.get_secret(&reference).await.unwrap()), "old");
    reference.remote.version = "1".to_owned();
    assert!(matches!(
        clients.reader.get_secret(&reference).await,
        Err(ProviderError { kind: FailureKind::Config, .. })
    ));
    for (name, tag) in [("a", "prod"), ("b", "test"), ("deleted", "prod")] {
        let mut mock = vault.server.mock();
        let secret = mock.put(name, b"x");
        (secret.tags, secret.deleted) = (strings(&[("env", tag)]), name == "deleted");
    }
    for (tags, expected) in
        [(&[("env", "prod")][..], json!({"a": "x"})), (&[("env", "prod"), ("team", "none")], json!({}))]
    {
        let find = Find { tags: strings(tags), ..Find::default() };
        assert_eq!(shown(&clients.reader.get_all_secrets(&find).await.unwrap()), expected);
    }
}
