//! Knows which cluster IPs and node ports the stored Services have, without reading all of them for each write.
//!
//! The first query lists the Services and opens a watch. Each later one applies the changes that have arrived since. If
//! the watch has ended or the cache is behind the store, the query lists them again.

use std::collections::HashMap;
use std::net::Ipv4Addr;
use std::sync::Arc;

use coffer_auth::ports::Interest;
use coffer_store::registry::{EventStream, EventType, ListRequest, ReadAt, Registry, Stored, WatchOptions};
use coffer_types::Status;
use futures::{FutureExt as _, StreamExt as _};
use tokio::sync::Mutex;

use super::node_ports::NODE_PORTS_FIELD;
use crate::handlers::write::Scope;

/// What only one Service may have.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Allocation {
    Address(Ipv4Addr),
    Port(i64),
}

/// The allocations of all stored Services.
#[derive(Default)]
pub(crate) struct InUse(Mutex<Option<Index>>);

impl InUse {
    /// Returns the first candidate that no Service has. It queries the store's revision, and so sees every write that
    /// has ended before the call.
    pub(super) async fn first_free<T: Copy>(
        scope: &Scope<'_>,
        candidates: impl IntoIterator<Item = T>,
        allocation: fn(T) -> Allocation,
    ) -> Result<Option<T>, Status> {
        let registry = scope.resource.registry()?;
        let has_caught_up = registry.catch_up().await.is_ok();
        let mut slot = scope.server.services_in_use.0.lock().await;
        let index = match slot.take().filter(|_| has_caught_up).and_then(Index::with_changes) {
            Some(index) => index,
            None => Index::list(&**registry).await?,
        };
        let index = slot.insert(index);
        Ok(candidates.into_iter().find(|candidate| !index.holders.contains_key(&allocation(*candidate))))
    }
}

struct Index {
    changes: EventStream,
    /// The allocations of each Service, by its namespace and name.
    services: HashMap<(String, String), Vec<Allocation>>,
    /// How many Services have each allocation. A copy from another site can make that more than one.
    holders: HashMap<Allocation, usize>,
}

impl Index {
    async fn list(registry: &dyn Registry) -> Result<Self, Status> {
        let predicate = Arc::new(Interest::Whole);
        let list = registry
            .list(ListRequest {
                namespace: String::new(),
                name: None,
                at: ReadAt::Latest,
                limit: 0,
                continue_token: String::new(),
                predicate: predicate.clone(),
            })
            .await?;
        let changes = registry
            .watch(WatchOptions {
                namespace: String::new(),
                name: None,
                from: Some(list.revision),
                send_initial_events: None,
                bookmarks: false,
                timeout: None,
                is_read_on_demand: true,
                predicate,
            })
            .await?;

        let mut index = Self { changes, services: HashMap::new(), holders: HashMap::new() };
        list.items.iter().for_each(|service| index.insert(service));
        Ok(index)
    }

    /// Applies the changes that have arrived, or returns `None` if the watch has ended.
    fn with_changes(mut self) -> Option<Self> {
        // The cache's stream is pending only when it is empty.
        while let Some(event) = self.changes.next().now_or_never() {
            let event = event?.ok()?;
            let Some(service) = &event.object else { continue };
            self.remove(service);
            if event.event_type != EventType::Deleted {
                self.insert(service);
            }
        }
        Some(self)
    }

    fn insert(&mut self, service: &Stored) {
        let address = service.field("spec.clusterIP").and_then(|address| address.parse().ok());
        let ports = service.field(NODE_PORTS_FIELD).unwrap_or_default().split(',');
        let ports = ports.filter_map(|port| port.parse().ok()).map(Allocation::Port);
        let allocations = Vec::from_iter(ports.chain(address.map(Allocation::Address)));
        for allocation in &allocations {
            *self.holders.entry(*allocation).or_default() += 1;
        }
        self.services.insert((service.namespace.clone(), service.name.clone()), allocations);
    }

    fn remove(&mut self, service: &Stored) {
        let key = (service.namespace.clone(), service.name.clone());
        for allocation in self.services.remove(&key).unwrap_or_default() {
            match self.holders.get_mut(&allocation) {
                Some(count) if 1 < *count => *count -= 1,
                _ => drop(self.holders.remove(&allocation)),
            }
        }
    }
}
