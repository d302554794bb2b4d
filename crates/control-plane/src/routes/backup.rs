//! The routes of `coffer snapshot save` and `coffer defrag`.
//!
//! They are non-resource URLs, which only `system:masters` and `cluster-admin` may use by default.

use std::future::ready;
use std::sync::Arc;

use bytes::Bytes;
use coffer_server::api::Route;
use coffer_store::clusters::Clusters;
use coffer_store::embedded::{Defragmented, Embedded};
use coffer_store::kv::Kv;
use coffer_store::stored_resource::StoredResource;
use coffer_types::Status;
use futures::stream::{self, BoxStream};
use futures::{FutureExt as _, StreamExt as _};
use serde::{Deserialize, Serialize};

/// The path at which a POST streams a snapshot of the embedded store. It is not a GET, because monitoring roles often
/// may get every non-resource URL.
pub const SNAPSHOT: &str = "/coffer/v1/actions/snapshot";
/// The path at which a POST defragments the embedded store and returns a [`DefragResult`].
pub const DEFRAG: &str = "/coffer/v1/actions/defrag";

/// The body of the response to [`DEFRAG`]. The HTTP status is sent before the work starts, so that the request timeout
/// does not apply.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum DefragResult {
    /// The store was rewritten.
    Done(Defragmented),
    /// The defragmentation failed with this message.
    Failed(String),
}

pub(crate) fn routes(clusters: &Clusters) -> [Route; 2] {
    let kv = clusters.of(StoredResource::SECRETS);
    let snapshot_kv = kv.clone();
    let defrag_kv = kv.clone();
    [
        Route::streamed(
            SNAPSHOT,
            "application/octet-stream",
            Box::new(move |_| snapshot(snapshot_kv.clone()).boxed()),
        ),
        Route::streamed(
            DEFRAG,
            "application/json",
            Box::new(move |_| ready(defrag(defrag_kv.clone())).boxed()),
        ),
    ]
}

/// Returns the embedded store, or a 400 if the server uses etcd.
fn embedded(kv: &dyn Kv) -> Result<&Embedded, Status> {
    kv.embedded().ok_or_else(|| {
        Status::bad_request(
            "this server stores its data in etcd: use `etcdctl snapshot save` or `etcdctl defrag`",
        )
    })
}

/// Streams a snapshot of the embedded store. A failure ends the stream before its checksum, so the client rejects it.
async fn snapshot(kv: Arc<dyn Kv>) -> Result<BoxStream<'static, Bytes>, Status> {
    let chunks = embedded(&*kv)?.snapshot().await.map_err(Status::internal)?;
    let chunks = chunks.filter_map(|chunk| {
        if let Err(error) = &chunk {
            tracing::warn!(%error, "a snapshot failed; a compaction may have overtaken it");
        }
        ready(chunk.ok())
    });
    Ok(chunks.boxed())
}

fn defrag(kv: Arc<dyn Kv>) -> Result<BoxStream<'static, Bytes>, Status> {
    embedded(&*kv)?;
    let body = async move {
        let result = kv.embedded()?.defragment().await;
        let result = result.map_or_else(|error| DefragResult::Failed(error.to_string()), DefragResult::Done);
        serde_json::to_vec(&result).ok().map(Bytes::from)
    };
    Ok(stream::once(body).filter_map(ready).boxed())
}
