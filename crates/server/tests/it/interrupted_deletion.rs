//! A deletion that is interrupted after it has marked a pod, and before it has removed it.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use coffer_auth::ports::{Admission, Admit};
use coffer_runtime::clock::SystemClock;
use coffer_types::meta::Meta as _;
use coffer_types::{Status, Value};
use serde_json::json;

use crate::support::{Client, server_of};

const PODS: &str = "/api/v1/namespaces/default/pods";

/// Fails the first request that admission sees for a marked object. For a forced deletion that is the removal, so the
/// store is left as by a server that stopped between the two writes.
#[derive(Default)]
struct InterruptOnce {
    has_interrupted: AtomicBool,
}

#[async_trait::async_trait]
impl Admit for InterruptOnce {
    async fn validate(
        &self,
        request: &Admission<'_>,
        _: Option<&Value>,
        _: &mut Vec<String>,
    ) -> Result<(), Status> {
        let is_marked = request.old.is_some_and(|old| old.deletion_timestamp().is_some());
        if is_marked && !self.has_interrupted.swap(true, Ordering::SeqCst) {
            return Err(Status::internal("interrupted"));
        }
        Ok(())
    }
}

#[tokio::test]
async fn a_pod_left_with_no_grace_period_can_be_deleted_again() {
    const FORCE: &str = r#"{"gracePeriodSeconds":0}"#;
    let url = format!("{PODS}/p");
    let pod = json!({
        "metadata": {"name": "p"},
        "spec": {"nodeName": "n", "containers": [{"name": "c", "image": "i"}]},
    });

    for options in [FORCE, "", r#"{"gracePeriodSeconds":30}"#] {
        let admission = Arc::new(InterruptOnce::default());
        let api = server_of(Arc::new(SystemClock::new()), vec![admission], Vec::new(), Vec::new()).await;
        let client = Client::new(&api);
        assert_eq!(client.post(PODS, &pod.to_string()).await.code, 201);

        let interrupted = client.delete(&url, FORCE).await;
        assert!(interrupted.text.contains("interrupted"), "{}", interrupted.text);
        assert_eq!(client.get(&url).await.json()["metadata"]["deletionGracePeriodSeconds"], 0);

        let deleted = client.delete(&url, options).await;

        assert_eq!(deleted.code, 200, "{options}: {}", deleted.text);
        assert_eq!(client.get(&url).await.code, 404, "the pod outlived a deletion with {options:?}");
    }
}

#[tokio::test]
async fn a_finalizer_still_holds_a_pod_with_no_grace_period() {
    let api = crate::support::server().await;
    let client = Client::new(&api);
    let url = format!("{PODS}/p");
    let pod = json!({
        "metadata": {"name": "p", "finalizers": ["example.com/hold"]},
        "spec": {"containers": [{"name": "c", "image": "i"}]},
    });
    assert_eq!(client.post(PODS, &pod.to_string()).await.code, 201);
    let marked = client.delete(&url, "").await.json();
    assert_eq!(marked["metadata"]["deletionGracePeriodSeconds"], 0);

    assert_eq!(client.delete(&url, "").await.code, 200);

    assert_eq!(client.get(&url).await.json(), marked);
}

/// Deletes the pod itself when admission first sees it marked, as a kubelet does that reacts to the mark at once.
#[derive(Default)]
struct RemoveFirst {
    rival: Mutex<Option<Client>>,
}

#[async_trait::async_trait]
impl Admit for RemoveFirst {
    async fn validate(
        &self,
        request: &Admission<'_>,
        _: Option<&Value>,
        _: &mut Vec<String>,
    ) -> Result<(), Status> {
        let is_marked = request.old.is_some_and(|old| old.deletion_timestamp().is_some());
        let rival = self.rival.lock().expect("no panic").take_if(|_| is_marked);
        if let Some(rival) = rival {
            assert_eq!(rival.delete(&format!("{PODS}/p"), "").await.code, 200);
        }
        Ok(())
    }
}

#[tokio::test]
async fn a_forced_deletion_succeeds_if_another_removes_the_marked_pod_first() {
    let admission = Arc::new(RemoveFirst::default());
    let api = server_of(Arc::new(SystemClock::new()), vec![admission.clone()], Vec::new(), Vec::new()).await;
    *admission.rival.lock().expect("no panic") = Some(Client::new(&api));
    let client = Client::new(&api);
    let pod = json!({
        "metadata": {"name": "p"},
        "spec": {"nodeName": "n", "containers": [{"name": "c", "image": "i"}]},
    });
    assert_eq!(client.post(PODS, &pod.to_string()).await.code, 201);

    let deleted = client.delete(&format!("{PODS}/p"), r#"{"gracePeriodSeconds":0}"#).await;

    assert!(admission.rival.lock().expect("no panic").is_none(), "the other deletion has run");
    assert_eq!(deleted.code, 200, "{}", deleted.text);
    assert_eq!(deleted.json()["metadata"]["name"], "p");
}
