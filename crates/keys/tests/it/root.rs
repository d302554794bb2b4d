//! The root is sent only to a server that has just encrypted a Secret.

use std::convert::Infallible;
use std::sync::Arc;

use coffer_keys::rotation::{Error, control};
use coffer_runtime::api::Api;
use coffer_types::SecretBytes;
use kube::client::Body;
use parking_lot::Mutex;
use serde_json::{Value as Json, json};

/// A line of a server's metrics that counts its writes under `prefix`. `resource` is a whole label, or empty.
fn writes(resource: &str, prefix: &str, count: usize) -> String {
    format!(
        "apiserver_storage_transformation_operations_total{{{resource}status=\"OK\",\
         transformation_type=\"to_storage\",transformer_prefix=\"{prefix}\"}} {count}\n"
    )
}

/// Creates a root on a server whose metrics follow from the number of Secrets that it has received, and asserts that
/// it gets the root exactly if `encrypts`.
async fn check(metrics: fn(usize) -> String, encrypts: bool) {
    let received = Arc::new(Mutex::new(Vec::<(http::Method, Json)>::new()));
    let log = received.clone();
    let service = tower::service_fn(move |request: http::Request<Body>| {
        let log = log.clone();
        async move {
            let (head, body) = request.into_parts();
            let sent =
                serde_json::from_slice(&body.collect_bytes().await.expect("a body")).unwrap_or_default();
            let response = if head.uri.path() == "/metrics" {
                metrics(log.lock().len())
            } else {
                log.lock().push((head.method, sent));
                json!({"metadata": {"name": "probe"}}).to_string()
            };
            Ok::<_, Infallible>(http::Response::new(Body::from(response.into_bytes())))
        }
    });

    let api = Api::new(kube::Client::new(service, "default"));
    let result = control::create_root(&api, "root", &SecretBytes::new(vec![7; 32])).await;
    assert_eq!(result, if encrypts { Ok(()) } else { Err(Error::Unencrypted) }, "{}", metrics(1));
    let received = received.lock();
    assert_eq!(received.iter().any(|(_, sent)| !sent["data"].is_null()), encrypts);
    assert_eq!(received[1].0, "DELETE", "the probe is removed");
}

#[tokio::test]
async fn the_root_is_stored_only_after_the_server_has_encrypted_a_probe() {
    const SECRETS: &str = "resource=\"secrets\",";
    const GCM: &str = "k8s:enc:aesgcm:v1:";
    check(|count| writes(SECRETS, GCM, count) + &writes(SECRETS, "identity", 9), true).await;
    check(|count| writes(SECRETS, "k8s:enc:kms:v2:bao:", count), true).await;
    check(|count| writes(SECRETS, GCM, count) + &writes(SECRETS, "key1:", count), true).await;
    // An older server does not name the resource.
    check(|count| writes("", GCM, count) + &writes("", "identity", count), true).await;

    // The server has no configuration, has stopped encrypting, or encrypts only another resource.
    check(|_| String::new(), false).await;
    check(|count| writes(SECRETS, GCM, 9) + &writes(SECRETS, "identity", count), false).await;
    check(|count| writes("", GCM, 9) + &writes("", "identity", count), false).await;
    check(|count| writes("resource=\"configmaps\",", GCM, count), false).await;
}
