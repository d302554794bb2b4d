//! Whether a cluster is the Standby of a disaster-recovery pair, whose objects belong to the replicator.

use std::convert::Infallible;
use std::pin::pin;
use std::time::Duration;

use coffer_types::time::Clock;
use futures::StreamExt as _;
use serde::de::IgnoredAny;

use crate::api::{Api, ApiError, CONFIG_MAPS, ObjectKey};

const NAMESPACE: &str = "kube-public";
const MARKER: &str = "etcd-sync";
/// The shortest interval between reads of the ConfigMap that marks a cluster as the Standby.
const POLL: Duration = Duration::from_secs(2);
const FORBIDDEN_POLL: Duration = Duration::from_secs(30);
const READ_TIMEOUT: Duration = Duration::from_secs(10);
/// The longest wait for a watch, which bounds the effect of a connection that died silently.
const WATCH_TIMEOUT: Duration = Duration::from_secs(60);

/// Whether a cluster is the active site or the Standby of a disaster-recovery pair, where controllers must not write.
/// The ConfigMap `kube-public/etcd-sync` marks the Standby.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Site {
    /// The ConfigMap that marks a Standby does not exist, so this is the active site.
    Active,
    /// The cluster is marked as the Standby, whose objects are replicated from the active site.
    Standby,
    /// The caller may not read the ConfigMap that marks a Standby. RBAC roles that predate it must keep working, so
    /// this permits writes.
    Forbidden,
    /// The ConfigMap that marks a Standby could not be read, for a reason other than permissions. This forbids writes.
    Unknown(ApiError),
}

impl Site {
    /// The namespace and name of the ConfigMap that marks a cluster as the Standby, for messages.
    pub const MARKER: &str = "kube-public/etcd-sync";

    /// Finds out whether the cluster is the Standby, by reading the ConfigMap that marks one.
    pub async fn read(api: &Api, clock: &dyn Clock) -> Self {
        let read = async {
            match Self::get(api).await {
                // The server may have finished starting between the first two requests.
                Self::Forbidden if has_loaded_roles(api).await => Self::get(api).await,
                Self::Forbidden => {
                    Self::Unknown(ApiError::unreachable("the API server has not loaded its roles yet"))
                }
                site => site,
            }
        };
        tokio::select! {
            biased;
            site = read => site,
            () = clock.sleep(READ_TIMEOUT) => Self::Unknown(ApiError::unreachable("the API server did not respond")),
        }
    }

    async fn get(api: &Api) -> Self {
        match api.get::<IgnoredAny>(&CONFIG_MAPS, &ObjectKey::new(NAMESPACE, MARKER)).await {
            Ok(None) => Self::Active,
            Ok(Some(_)) => Self::Standby,
            Err(error) if error.code == 403 => Self::Forbidden,
            Err(error) => Self::Unknown(error),
        }
    }

    /// Whether a controller may change objects in this cluster. It may not on a Standby, or if the read that would show
    /// one has failed for a reason other than permissions.
    pub fn permits_writes(&self) -> bool {
        matches!(self, Self::Active | Self::Forbidden)
    }

    /// Keeps checking whether the cluster is the Standby, and passes every result to `report`. It watches the ConfigMap
    /// that marks one, or polls if it may not.
    pub async fn follow(api: &Api, clock: &dyn Clock, mut report: impl FnMut(&Self)) -> Infallible {
        let mut was_standby = false;
        let mut watched = false;
        loop {
            let site = match Self::read(api, clock).await {
                // Losing a permission is no promotion.
                Self::Forbidden if was_standby => Self::Standby,
                site => site,
            };
            was_standby = site == Self::Standby || (was_standby && site != Self::Active);
            report(&site);

            // A watch is followed by a pause, so that one that fails at once causes no busy loop.
            watched = site == Self::Active && !watched;
            let pause = if site == Self::Forbidden { FORBIDDEN_POLL } else { POLL };
            tokio::select! {
                () = created(api), if watched => {}
                () = clock.sleep(if watched { WATCH_TIMEOUT } else { pause }) => {}
            }
        }
    }
}

/// Whether the API server's denials can be trusted. One that is starting denies every request, even discovery, and
/// then some until its informers have synced.
async fn has_loaded_roles(api: &Api) -> bool {
    for path in ["/readyz", "/apis"] {
        let Ok(request) = http::Request::get(path).body(Vec::new()) else { break };
        match api.client().request_text(request).await {
            Ok(_) => return true,
            Err(kube::Error::Api(status)) if status.message.contains("[-]informer-sync") => break,
            // A proxy may hide the first path, or an unrelated check may fail.
            Err(_) => {}
        }
    }
    false
}

/// Waits until the ConfigMap that marks the cluster as the Standby exists, or the watch on it ends.
async fn created(api: &Api) {
    let collection = CONFIG_MAPS.path(NAMESPACE, "", "");
    let path = format!("{collection}?watch=true&fieldSelector=metadata.name%3D{MARKER}");
    if let Ok(request) = http::Request::get(path).body(Vec::new())
        && let Ok(events) = api.client().request_events::<serde_json::Value>(request).await
    {
        pin!(events).next().await;
    }
}
