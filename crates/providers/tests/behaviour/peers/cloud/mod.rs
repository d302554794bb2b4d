//! AWS, Google Cloud and Azure. Vendor hosts and metadata services are routed to mocks in process.

mod aws_credentials;
mod aws_moto;
mod aws_responses;
mod azure;
mod google;
mod google_credentials;

use std::process::Command;
use std::sync::{Arc, LazyLock};

use coffer_providers::contract::{Clients, Find, ProviderError, Push, PushRef, RemoteRef, SourceSecret};
use coffer_providers::registry;
use coffer_sim::mocks::{Mock, MockServer, SigningKey};
use coffer_sim::peers::program;
use serde_json::{Value as Json, json};

use crate::world::{NAMESPACE, WithSpec as _, World, remote_ref, shown, strings, text};

type Result<T> = std::result::Result<T, ProviderError>;

/// A self-signed certificate for [`SigningKey::shared`].
static CERTIFICATE: LazyLock<String> = LazyLock::new(new_certificate);

fn new_certificate() -> String {
    let command = "req -x509 -subj /CN=example.test -addext subjectAltName=DNS:example.test -key";
    String::from_utf8(openssl(command, &SigningKey::shared().private_pem)).unwrap()
}

/// Runs OpenSSL with a file that holds `input` as its last argument.
fn openssl(arguments: &str, input: impl AsRef<[u8]>) -> Vec<u8> {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, input).unwrap();
    let output =
        Command::new(program("openssl")).args(arguments.split(' ')).arg(file.path()).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    output.stdout
}

fn serve<M: Mock>(world: &World, hosts: &[&str], mock: M) -> Arc<MockServer<M>> {
    let server = Arc::new(MockServer::http(mock));
    for host in hosts {
        let server = server.clone();
        world.network.route(host, move |request| server.handle(request));
    }
    server
}

/// `base` with the members of `changes`.
fn with(mut base: Json, changes: Json) -> Json {
    base.as_object_mut().unwrap().extend(changes.as_object().unwrap().clone());
    base
}

#[track_caller]
fn assert_fails<T>(result: Result<T>, part: &str) {
    let message = result.map(drop).expect_err(part).to_string();
    assert!(message.contains(part), "{message}");
}

fn metadata_ref(key: &str, property: &str) -> RemoteRef {
    let mut reference = remote_ref(key, property);
    reference.remote.metadata = true;
    reference
}

async fn read_metadata(clients: &Clients, key: &str, property: &str) -> Result<String> {
    clients.reader.get_secret(&metadata_ref(key, property)).await.map(|value| text(&value))
}

async fn read_version(clients: &Clients, key: &str, version: &str) -> Result<String> {
    let mut reference = remote_ref(key, "");
    reference.remote.version = version.to_owned();
    clients.reader.get_secret(&reference).await.map(|value| text(&value))
}

async fn find(
    clients: &Clients,
    name: Option<&str>,
    path: Option<&str>,
    tags: &[(&str, &str)],
) -> Result<Json> {
    let find = Find {
        name: name.map(Into::into),
        path: path.map(Into::into),
        tags: strings(tags),
        ..Find::default()
    };
    clients.reader.get_all_secrets(&find).await.map(|found| shown(&found))
}

/// Pushes a whole Secret, with `spec` as its PushSecretMetadata.
async fn push_secret(clients: &Clients, key: &str, data: &[(&str, &str)], spec: Json) -> Result<()> {
    let data = strings(data).into_iter().map(|(key, value)| (key, value.into())).collect();
    let secret = SourceSecret { namespace: NAMESPACE.to_owned(), data, ..SourceSecret::default() };
    let metadata = json!({"apiVersion": "kubernetes.external-secrets.io/v1alpha1", "kind": "PushSecretMetadata", "spec": spec});
    let remote = PushRef { key: key.to_owned(), ..PushRef::default() };
    let push = Push { secret: &secret, secret_key: "", remote: &remote, metadata: Some(&metadata) };
    clients.writer.as_ref().unwrap().push(&push).await
}

async fn generate(world: &World, kind: &str, spec: &Json) -> Result<Json> {
    Ok(shown(&registry::generator(kind).unwrap().issue(spec, &world.context()).await?.data))
}

fn aws_spec(world: &World, service: &str, id: &str, secret: &str) -> Json {
    let key = json!({
        "accessKeyIDSecretRef": world.secret("aws", "id", id),
        "secretAccessKeySecretRef": world.secret("aws", "secret", secret),
    });
    json!({"service": service, "region": "eu-west-1", "auth": {"secretRef": key}})
}
