//! A deletion that another write overtakes, between its decision and the store.

use std::sync::Arc;

use coffer_runtime::clock::SystemClock;
use coffer_server::ports::{Admission, Admit};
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
async fn an_overtaken_deletion_is_decided_anew() {
    let (rotates, holds) = (r#"{"stringData":{"k":"new"}}"#, r#"{"metadata":{"finalizers":["a.b/c"]}}"#);
    // The codes of the deletion and of a read after it, and whether that shows a deletion.
    for (patch, of_version, expected) in [
        (rotates, false, (200, 404, false)),
        (rotates, true, (409, 200, false)),
        (holds, false, (200, 200, true)),
    ] {
        let overtaker = Arc::new(Overtaker::default());
        let api =
            server_of(Arc::new(SystemClock::new()), vec![overtaker.clone()], Vec::new(), Vec::new()).await;
        let (client, url) = (Client::new(&api), format!("{SECRETS}/a"));
        let made = client.post(SECRETS, r#"{"metadata":{"name":"a"}}"#).await.json();
        let version = of_version.then_some(&made["metadata"]["resourceVersion"]);
        *overtaker.0.lock() = Some((Client::new(&api), patch));
        let deleted =
            client.delete(&url, &json!({"preconditions": {"resourceVersion": version}}).to_string()).await;
        let read = client.get(&url).await;
        assert_eq!((deleted.code, read.code, read.text.contains("deletionTimestamp")), expected, "{patch}");
    }
}
