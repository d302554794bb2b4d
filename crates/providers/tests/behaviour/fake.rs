//! The `fake` store.

use coffer_providers::contract::ProviderError;
use coffer_providers::registry;
use futures::FutureExt as _;
use parking_lot::Mutex;
use serde_json::{Value as Json, json};

use crate::subject::{Feature, Subject};
use crate::suite;
use crate::world::{World, push, push_ref, read, remote_ref, scope, shown};

#[derive(Default)]
struct Fake(Mutex<Vec<Json>>);

impl Subject for Fake {
    fn key(&self) -> &'static str {
        "fake"
    }

    fn features(&self) -> &'static [Feature] {
        use Feature::{Absent, Exists, Find, InMemory, Ownership, Push, Read};
        &[InMemory, Read, Absent, Find, Push, Exists, Ownership]
    }

    fn spec(&self) -> Json {
        json!({"data": *self.0.lock()})
    }

    fn seed(&self, name: &str, value: &[u8]) {
        self.0.lock().push(json!({"key": name, "value": str::from_utf8(value).unwrap()}));
    }

    /// There is no server, so a new client reads the value.
    fn stored(&self, name: &str) -> Option<Vec<u8>> {
        let value = async {
            let clients = World::default().open("fake", &self.spec()).await?;
            clients.reader.get_secret(&remote_ref(name, "")).await
        };
        value.now_or_never().unwrap().ok().map(|value| value.expose().to_vec())
    }
}

#[tokio::test]
async fn passes_the_suite() {
    suite::run(&World::default(), &Fake::default()).await;
}

#[tokio::test]
async fn null_is_extracted_as_an_empty_value() {
    let clients = World::default()
        .open("fake", &json!({"data": [{"key": "k", "value": r#"{"n":null}"#}]}))
        .await
        .unwrap();
    assert_eq!(shown(&clients.reader.get_secret_map(&remote_ref("k", "")).await.unwrap()), json!({"n": ""}));
}

#[tokio::test]
async fn stores_with_one_name_do_not_share_pushes_across_namespaces() {
    let open = async |namespace| {
        let context = World::default().context_for(scope(false, namespace));
        registry::store("fake").unwrap().open(&json!({"data": []}), &context).await.unwrap()
    };
    push(&open("one").await, &push_ref("k", ""), b"v").await.unwrap();
    assert_eq!(read(&open("one").await, "k", "").await.unwrap(), "v");
    assert_eq!(read(&open("two").await, "k", "").await, Err(ProviderError::not_found()));
}
