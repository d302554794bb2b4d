//! A deletion whose object is changed by another write after the deletion was planned.

use std::sync::Arc;

use coffer_auth::ports::{Admission, Admit};
use coffer_runtime::clock::SystemClock;
use coffer_types::{Status, Value};
use parking_lot::Mutex;
use serde_json::json;

use crate::support::{Client, server_of};

const SECRETS: &str = "/api/v1/namespaces/default/secrets";

/// Patches the Secret while the next request is being admitted.
#[derive(Default)]
struct Overtaker(Mutex<Option<(Client, &'static str)>>);

#[async_trait::async_trait]
impl Admit for Overtaker {
    async fn validate(
        &self,
        _: &Admission<'_>,
        _: Option<&Value>,
        _: &mut Vec<String>,
    ) -> Result<(), Status> {
        let next = self.0.lock().take();
        if let Some((client, patch)) = next {
            assert_eq!(client.patch(&format!("{SECRETS}/a"), "merge", patch).await.code, 200);
        }
        Ok(())
    }
}

#[tokio::test]
async fn an_overtaken_deletion_is_planned_again() {
    let change_data = r#"{"stringData":{"k":"new"}}"#;
    let add_finalizer = r#"{"metadata":{"finalizers":["a.b/c"]}}"#;

    // Each case expects the code of the deletion, the code of a GET after it, and whether the object is then
    // terminating.
    for (patch, requires_version, expected) in [
        (change_data, false, (200, 404, false)),
        (change_data, true, (409, 200, false)),
        (add_finalizer, false, (200, 200, true)),
    ] {
        let overtaker = Arc::new(Overtaker::default());
        let api =
            server_of(Arc::new(SystemClock::new()), vec![overtaker.clone()], Vec::new(), Vec::new()).await;
        let client = Client::new(&api);
        let url = format!("{SECRETS}/a");
        let created = client.post(SECRETS, r#"{"metadata":{"name":"a"}}"#).await.json();
        let version = requires_version.then_some(&created["metadata"]["resourceVersion"]);
        *overtaker.0.lock() = Some((Client::new(&api), patch));

        let deleted =
            client.delete(&url, &json!({"preconditions": {"resourceVersion": version}}).to_string()).await;
        let read = client.get(&url).await;
        assert_eq!((deleted.code, read.code, read.text.contains("deletionTimestamp")), expected, "{patch}");
    }
}
