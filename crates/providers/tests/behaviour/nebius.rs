//! The Nebius provider against a mock.

use std::sync::Arc;

use coffer_providers::contract::{FailureKind, ProviderError, RemoteRef};
use coffer_sim::mocks::nebius::Nebius;
use coffer_sim::mocks::{MockServer, Response};
use serde_json::{Value as Json, json};

use crate::subject::{Feature, Subject};
use crate::suite;
use crate::world::{World, read, remote_ref, shown};

const TOKEN: &str = "tokenSecretRef";
const ACCOUNT: &str = "serviceAccountCredsSecretRef";

struct Cloud {
    world: World,
    server: Arc<MockServer<Nebius>>,
    auth: Json,
}

fn cloud(method: &str, credential: &str) -> Cloud {
    let (world, server) = (World::default(), Arc::new(MockServer::http(Nebius::default())));
    for (host, package) in
        [("tokens.iam.nebius.test", "/nebius.iam."), ("dpl.mysterybox.nebius.test", "/nebius.mysterybox.")]
    {
        let server = server.clone();
        world.network.route(host, move |request| {
            assert!(request.uri().path().starts_with(package));
            server.handle(request)
        });
    }
    let auth = json!({method: world.secret("nebius", "value", credential)});
    Cloud { world, server, auth }
}

impl Subject for Cloud {
    fn key(&self) -> &'static str {
        "nebiusmysterybox"
    }

    fn features(&self) -> &'static [Feature] {
        use Feature::*;
        &[Read, Absent, Empty, Binary, Login]
    }

    fn spec(&self) -> Json {
        json!({"apiDomain": "nebius.test:443", "auth": self.auth})
    }

    fn seed(&self, name: &str, value: &[u8]) {
        let version = [("entry".to_owned(), value.to_vec()), ("binary".to_owned(), vec![0xff])].into();
        self.server.mock().secrets.entry(name.to_owned()).or_default().push(version);
    }

    fn reference(&self, name: &str) -> RemoteRef {
        remote_ref(name, "entry")
    }

    fn expire_tokens(&self) {
        self.server.mock().sessions.clear();
    }
}

#[tokio::test]
async fn passes_the_suite_with_each_method() {
    for cloud in [cloud(TOKEN, Nebius::TOKEN), cloud(ACCOUNT, &Nebius::credentials("key"))] {
        suite::run(&cloud.world, &cloud).await;
        assert_eq!(cloud.server.unknown(), [""; 0]);
    }
}

#[tokio::test]
async fn reads_whole_secrets_and_versions() {
    let cloud = cloud(TOKEN, Nebius::TOKEN);
    cloud.seed("id", b"old");
    cloud.seed("id", b"new");
    let clients = cloud.world.open(cloud.key(), &cloud.spec()).await.unwrap();
    assert_eq!(read(&clients, "id", "").await.unwrap(), r#"{"binary":"/w==","entry":"new"}"#);
    assert_eq!(read(&clients, "id", "other").await, Err(ProviderError::not_found()));
    let mut old = remote_ref("id", "");
    old.remote.version = "v1".to_owned();
    assert_eq!(
        shown(&clients.reader.get_secret_map(&old).await.unwrap()),
        json!({"binary": "\u{fffd}", "entry": "old"})
    );
}

#[tokio::test]
async fn rejects_unknown_keys_and_invalid_specs() {
    let cloud = cloud(ACCOUNT, &Nebius::credentials("unknown"));
    assert!(matches!(
        cloud.world.open(cloud.key(), &cloud.spec()).await,
        Err(ProviderError { kind: FailureKind::Auth, .. })
    ));
    let domains =
        ["", "test", "https://nebius.test", "nebius.test/x", "a@nebius.test", "nebius.test.", "127.0.0.1"];
    let both = json!({TOKEN: cloud.auth[ACCOUNT], ACCOUNT: cloud.auth[ACCOUNT]});
    let others = [("auth", json!({})), ("auth", both), ("caProvider", json!({}))];
    for (field, value) in domains.map(|domain| ("apiDomain", json!(domain))).into_iter().chain(others) {
        let mut spec = cloud.spec();
        spec[field] = value;
        assert!(
            matches!(
                cloud.world.open(cloud.key(), &spec).await,
                Err(ProviderError { kind: FailureKind::Config, .. })
            ),
            "{spec}"
        );
    }
}

/// The fields of `nebius.iam.v1.ExchangeTokenRequest` that a federated login sets.
#[derive(prost::Message)]
struct Exchange {
    #[prost(string, tag = "3")]
    subject: String,
    #[prost(string, tag = "4")]
    subject_type: String,
    #[prost(string, tag = "7")]
    actor: String,
    #[prost(string, tag = "8")]
    actor_type: String,
}

#[tokio::test]
async fn workload_identity_exchanges_the_token_of_a_service_account() {
    let mut cloud = cloud(TOKEN, "");
    cloud.world.network.route("tokens.iam.nebius.test", |request| {
        let sent: Exchange = prost::Message::decode(&request.body()[5..]).unwrap();
        assert_eq!([sent.subject, sent.actor], ["serviceaccount-e00", "pod-jwt"]);
        assert_eq!(sent.subject_type, "urn:nebius:params:oauth:token-type:subject_identifier");
        assert_eq!(sent.actor_type, "urn:ietf:params:oauth:token-type:jwt");
        // A string encodes as a message whose first field it is.
        Response::grpc(&Nebius::TOKEN.to_owned())
    });
    let mut account = cloud.world.service_account("app", &[], "pod-jwt");
    account["audiences"] = json!(["more"]);
    cloud.auth = json!({"workloadIdentity": {"serviceAccountRef": account, "iamServiceAccountID": "serviceaccount-e00"}});
    cloud.seed("id", b"v");
    let clients = cloud.world.open(cloud.key(), &cloud.spec()).await.unwrap();
    assert_eq!(read(&clients, "id", "entry").await.unwrap(), "v");
    assert_eq!(cloud.world.cluster.token_requests.lock()[0].0, ["sts.nebius.com", "more"]);
}
