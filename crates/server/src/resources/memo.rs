//! Caches what is derived from the served resources, such as their OpenAPI documents, until those resources change.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use coffer_auth::ports::GroupResource;
use coffer_types::Status;
use parking_lot::Mutex;
use tokio::sync::OnceCell;

/// The resources from which a cached value is derived.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) enum Source {
    All,
    BuiltIn,
    Group(String),
    Custom(GroupResource),
}

/// Values that are built at their first use, by their source and their name.
pub(crate) struct Memo<T>(Mutex<HashMap<(Source, String), Cell<T>>>);

type Cell<T> = Arc<OnceCell<Arc<T>>>;

impl<T> Default for Memo<T> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<T> Memo<T> {
    /// Returns the cached value, or builds it. Concurrent calls build it once, and a failure is not cached.
    ///
    /// Clients must not be able to choose `name` freely, because every name takes memory.
    pub(crate) async fn get(
        &self,
        source: Source,
        name: &str,
        build: impl Future<Output = Result<T, Status>>,
    ) -> Result<Arc<T>, Status> {
        let cell = Arc::clone(self.0.lock().entry((source, name.to_owned())).or_default());
        cell.get_or_try_init(|| async { build.await.map(Arc::new) }).await.cloned()
    }

    /// Returns a cache that shares the values which the `changed` resources do not affect.
    pub(super) fn without(&self, changed: &BTreeSet<GroupResource>) -> Self {
        let groups = BTreeSet::from_iter(changed.iter().map(|resource| &resource.group));
        let mut cells = self.0.lock().clone();
        cells.retain(|(source, _), _| match source {
            Source::All => changed.is_empty(),
            Source::BuiltIn => true,
            Source::Group(group) => !groups.contains(group),
            Source::Custom(resource) => !changed.contains(resource),
        });
        Self(Mutex::new(cells))
    }
}
