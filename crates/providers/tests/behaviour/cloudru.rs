//! The Cloud.ru provider against a mock, and the rules of the gRPC client.

use std::sync::Arc;

use coffer_providers::contract::{Clients, FailureKind, Find, ProviderError, RemoteRef};
use coffer_sim::mocks::cloudru::CloudRu;
use coffer_sim::mocks::{MockServer, Response};
use serde_json::{Value as Json, json};

use crate::subject::{Feature, Subject};
use crate::suite;
use crate::world::{World, read, remote_ref, shown, strings};

struct Cloud {
    world: World,
    server: Arc<MockServer<CloudRu>>,
    by_id: bool,
}

fn cloud() -> Cloud {
    let (world, server) = (World::default(), Arc::new(MockServer::http(CloudRu::default())));
    for host in CloudRu::HOSTS {
        let server = server.clone();
        world.network.route(host, move |request| server.handle(request));
    }
    world.secret("cloudru", "id", CloudRu::KEY_ID);
    world.secret("cloudru", "secret", CloudRu::KEY_SECRET);
    Cloud { world, server, by_id: false }
}

impl Cloud {
    async fn open(&self) -> Clients {
        self.world.open(self.key(), &self.spec()).await.unwrap()
    }
}

impl Subject for Cloud {
    fn key(&self) -> &'static str {
        "cloudrusm"
    }

    fn features(&self) -> &'static [Feature] {
        use Feature::*;
        &[Read, Absent, Empty, Binary, Find, Login]
    }

    fn spec(&self) -> Json {
        let [id, secret] = ["id", "secret"].map(|key| json!({"name": "cloudru", "key": key}));
        let key = json!({"accessKeyIDSecretRef": id, "accessKeySecretSecretRef": secret});
        json!({"projectID": CloudRu::PROJECT, "auth": {"secretRef": key}})
    }

    fn seed(&self, name: &str, value: &[u8]) {
        self.server.mock().secrets.entry(name.to_owned()).or_default().push(value.to_vec());
    }

    fn reference(&self, name: &str) -> RemoteRef {
        remote_ref(&if self.by_id { CloudRu::id(name) } else { name.to_owned() }, "")
    }

    fn expire_tokens(&self) {
        self.server.mock().sessions.clear();
    }
}

#[tokio::test]
async fn passes_the_suite_with_paths_and_discovery() {
    let cloud = cloud();
    suite::run(&cloud.world, &cloud).await;
    assert_eq!(cloud.server.unknown(), [""; 0]);
}

#[tokio::test]
async fn passes_the_suite_with_ids_and_fixed_addresses() {
    let mut cloud = Cloud { by_id: true, ..cloud() };
    cloud.world.environment.variables =
        strings(&[("CLOUDRU_IAM_ADDRESS", CloudRu::HOSTS[1]), ("CLOUDRU_CSM_ADDRESS", CloudRu::HOSTS[2])]);
    suite::run(&cloud.world, &cloud).await;
    assert_eq!(cloud.server.unknown(), [""; 0]);
    assert!(cloud.server.requests().iter().all(|exchange| exchange.request.path != "/endpoints"));
}

#[tokio::test]
async fn selects_properties_and_folders() {
    let cloud = cloud();
    cloud.seed("db/main", br#"{"port": 5432, "user": {"name": "a\"b"}}"#);
    cloud.seed("web/main", b"text");
    let clients = cloud.open().await;
    assert_eq!(read(&clients, "db/main", "user.name").await.unwrap(), "a\"b");
    assert_eq!(read(&clients, "db/main", "port").await.unwrap(), "5432");
    for key in ["db/main", "web/main"] {
        assert!(matches!(
            read(&clients, key, "missing").await,
            Err(ProviderError { kind: FailureKind::Config, .. })
        ));
    }
    let find = Find { path: Some("web".to_owned()), conversion: "Default".to_owned(), ..Find::default() };
    assert_eq!(shown(&clients.reader.get_all_secrets(&find).await.unwrap()), json!({"web_main": "text"}));
    clients.reader.get_all_secrets(&Find::default()).await.unwrap_err();
}

#[tokio::test]
async fn an_unclear_grpc_response_is_neither_a_value_nor_absent() {
    let cloud = cloud();
    cloud.seed("a", b"value");
    let clients = cloud.open().await;
    read(&clients, "a", "").await.unwrap();
    let valid = cloud.server.handle(cloud.world.network.reset().pop().unwrap());
    let missing = Response::grpc_error(5, "");
    let change = |response: &Response, edit: fn(&mut Response)| {
        let mut response = response.clone();
        edit(&mut response);
        response
    };
    for (name, response) in [
        ("no status", change(&valid, |response| drop(response.headers.remove("grpc-status")))),
        ("two statuses", valid.clone().header("grpc-status", "13")),
        ("unknown status", Response::grpc_error(17, "")),
        ("no message", Response::grpc_error(0, "")),
        ("no payload", Response::grpc(&())),
        ("compressed", change(&valid, |response| response.body[0] = 1)),
        ("truncated", change(&valid, |response| response.body.truncate(8))),
        ("two messages", change(&valid, |response| response.body.extend_from_within(..))),
        ("absent, with a message", Response { body: valid.body.clone(), ..missing.clone() }),
        ("absent, with HTTP 404", Response { status: 404, ..missing.clone() }),
        ("absent, not gRPC", change(&missing, |response| drop(response.headers.remove("content-type")))),
    ] {
        cloud.world.network.inject(0..1, Ok(response));
        assert!(
            matches!(read(&clients, "a", "").await, Err(ProviderError { kind: FailureKind::Retryable, .. })),
            "{name}"
        );
    }
}

#[tokio::test]
async fn grpc_failures_are_counted_retried_and_redacted() {
    let cloud = cloud();
    cloud.seed("a", b"value");
    let clients = cloud.open().await;
    cloud.world.network.inject(0..1, Ok(Response::grpc_error(16, CloudRu::KEY_SECRET)));
    let error = read(&clients, "a", "").await.unwrap_err();
    assert!(
        matches!(&error, ProviderError { kind: FailureKind::Auth, message: text, .. } if !text.contains(CloudRu::KEY_SECRET)),
        "{error}"
    );

    cloud.world.network.inject(1..2, Ok(Response::grpc_error(14, "")));
    assert_eq!(read(&clients, "a", "").await.unwrap(), "value");
    assert!(
        cloud
            .world
            .cluster
            .calls
            .lock()
            .ends_with(&[("SecretService/Access", false), ("SecretService/Access", true)])
    );

    let token = cloud.server.mock().sessions[0].clone();
    cloud.world.network.inject(0..1, Ok(Response::grpc_error(7, &format!("bad%20{token}"))));
    let error = read(&clients, "a", "").await.unwrap_err().to_string();
    assert!(error.ends_with("PermissionDenied: bad [redacted]"), "{error}");
}
