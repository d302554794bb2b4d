//! Whether the API server's store is full. Every user may read that from `/readyz` of Coffer's server.

use kube::Client;

use crate::report::{Finding, Part, Severity};

/// Whether the readiness check `storage-space` fails. kube-apiserver has no such check.
pub(super) async fn is_full(client: &Client) -> bool {
    let Ok(request) = http::Request::get("/readyz").body(Vec::new().into()) else { return false };
    let Ok(response) = client.send(request).await else { return false };
    let Ok(body) = response.into_body().collect_bytes().await else { return false };
    String::from_utf8_lossy(&body).lines().any(|line| line.starts_with("[-]storage-space "))
}

pub(super) fn full() -> Finding {
    Finding::new(
        Part::Storage,
        Severity::Error,
        "the API server's disk or etcd is full, so every write is rejected",
    )
    .remedy("free space on that disk, or delete objects")
}
