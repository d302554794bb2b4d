//! The health checks that every server has.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use async_trait::async_trait;
use coffer_store::Storage;
use tokio_util::sync::CancellationToken;

use crate::health::{FnCheck, HealthCheck};
use crate::resources::Resources;

/// Returns the resources that the server is still loading. CRDs that cannot be read do not count, so that the other
/// resources stay available.
pub(crate) fn not_loaded(storage: &Storage, resources: &Resources) -> Vec<String> {
    const DEFINITIONS: &str = "customresourcedefinitions.apiextensions.k8s.io";
    let has_definitions =
        resources.load().has_definitions || storage.unreadable().iter().any(|(name, _)| name == DEFINITIONS);
    let missing = storage.not_ready();
    if missing.is_empty() && !has_definitions { vec![DEFINITIONS.to_owned()] } else { missing }
}

/// Builds the health checks that every server has. The check `shutdown` fails once `stop` is cancelled.
pub(crate) fn all(
    storage: &Arc<Storage>,
    resources: Arc<Resources>,
    stop: &CancellationToken,
) -> Vec<Arc<dyn HealthCheck>> {
    let caches = Arc::clone(storage);
    // As upstream, `informer-sync` never fails again once it has passed. A CRD that is created later must not make
    // the server unready while its cache fills.
    let filled = AtomicBool::new(false);
    let stopping = stop.clone();

    vec![
        Arc::new(FnCheck { name: "ping", ready_only: false, check: Box::new(|| Ok(())) }),
        Arc::new(FnCheck { name: "log", ready_only: false, check: Box::new(|| Ok(())) }),
        Arc::new(FnCheck {
            name: "informer-sync",
            ready_only: true,
            check: Box::new(move || {
                if filled.load(Ordering::Relaxed) {
                    return Ok(());
                }
                let missing = not_loaded(&caches, &resources);
                if !missing.is_empty() {
                    return Err(format!("not filled: {}", missing.join(", ")));
                }
                filled.store(true, Ordering::Relaxed);
                Ok(())
            }),
        }),
        Arc::new(UnreadableObjects(Arc::clone(storage))),
        Arc::new(StorageSpace(Arc::clone(storage))),
        Arc::new(FnCheck {
            name: "shutdown",
            ready_only: true,
            check: Box::new(move || {
                if stopping.is_cancelled() { Err("process is shutting down".to_owned()) } else { Ok(()) }
            }),
        }),
    ]
}

/// The health check that notes how many stored objects cannot be read. It never fails, because one lost key must not
/// take the server away from the users of all other objects.
struct UnreadableObjects(Arc<Storage>);

#[async_trait]
impl HealthCheck for UnreadableObjects {
    fn name(&self) -> &str {
        "stored-objects"
    }

    async fn check(&self) -> Result<(), String> {
        Ok(())
    }

    fn detail(&self) -> Option<String> {
        let unreadable = self.0.unreadable();
        let counts: Vec<String> =
            unreadable.iter().map(|(resource, count)| format!("{count} {resource}")).collect();
        (!counts.is_empty()).then(|| format!("cannot be read: {}", counts.join(", ")))
    }

    fn ready_only(&self) -> bool {
        true
    }
}

/// The health check that fails while the store rejects writes for lack of space. Reads and deletions still work then.
struct StorageSpace(Arc<Storage>);

#[async_trait]
impl HealthCheck for StorageSpace {
    fn name(&self) -> &str {
        "storage-space"
    }

    async fn check(&self) -> Result<(), String> {
        self.0.alarm().await.map_or(Ok(()), Err)
    }

    fn ready_only(&self) -> bool {
        true
    }
}
