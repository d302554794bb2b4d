//! The Fortanix provider against a mock API.

use coffer_sim::mocks::MockServer;
use coffer_sim::mocks::fortanix::Fortanix;
use serde_json::{Value as Json, json};

use crate::subject::{Feature, Subject};
use crate::suite;
use crate::world::{World, read, remote_ref, shown};

struct Api(World, MockServer<Fortanix>);

fn api() -> Api {
    Api(World::default(), MockServer::http(Fortanix::default()))
}

impl Subject for Api {
    fn key(&self) -> &'static str {
        "fortanix"
    }

    fn features(&self) -> &'static [Feature] {
        &[Feature::Read, Feature::Empty, Feature::Binary]
    }

    fn spec(&self) -> Json {
        json!({"apiUrl": self.1.url(), "apiKey": {"secretRef": self.0.secret("dsm", "key", Fortanix::API_KEY)}})
    }

    fn seed(&self, name: &str, value: &[u8]) {
        self.1.mock().objects.insert(name.to_owned(), ("SECRET", value.to_vec()));
    }
}

#[tokio::test]
async fn passes_the_suite() {
    let api = api();
    suite::run(&api.0, &api).await;
    assert_eq!(api.1.unknown(), [""; 0]);
}

#[tokio::test]
async fn only_secrets_are_exported() {
    let api = api();
    for kind in ["OPAQUE", "AES"] {
        api.1.mock().objects.insert(kind.to_owned(), (kind, br#"{"user":"ada"}"#.to_vec()));
    }
    let clients = api.0.open("fortanix", &api.spec()).await.unwrap();
    assert_eq!(read(&clients, "OPAQUE", "user").await.unwrap(), "ada");
    let map = clients.reader.get_secret_map(&remote_ref("OPAQUE", "")).await.unwrap();
    assert_eq!(shown(&map), json!({"user": "ada"}));
    assert!(read(&clients, "AES", "").await.unwrap_err().to_string().contains("no readable value"));
    assert!(api.1.requests().iter().all(|exchange| exchange.request.path.ends_with("/info")));
}
