//! An in-memory copy of the stored webhook configurations, policies or bindings, kept current by a watch.
//!
//! Each version of an object is parsed once, so that a request only clones a pointer to the result.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use coffer_auth::ports::{Change, GroupResource, Interest, Objects};
use coffer_types::Value;
use coffer_types::meta::Meta as _;
use coffer_types::time::Clock;
use futures::StreamExt as _;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

/// How long a request waits after startup for the initial list of webhooks or policies. Upstream waits equally long.
const READY_TIMEOUT: Duration = Duration::from_secs(10);
/// How long the response to a write of a webhook configuration, policy or binding waits for the cache to have that
/// write.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(1);

/// Parses one stored object into the items that it configures, such as webhooks. It also receives the current items, so
/// that it can reuse parts of them.
type Parse<T> = Box<dyn Fn(&Value, &[Arc<T>]) -> Vec<Arc<T>> + Send + Sync>;

/// Watches the objects of one resource and caches the items, such as webhooks, that they configure.
pub(super) struct Watched<T> {
    resource: GroupResource,
    objects: Arc<dyn Objects>,
    clock: Arc<dyn Clock>,
    parse: Parse<T>,
    state: watch::Sender<State<T>>,
}

/// The configurations that the watch has delivered so far.
struct State<T> {
    /// Whether the watch has delivered its first event. Before that, an empty map does not mean that nothing is stored.
    is_synced: bool,
    /// The stored objects by name, because admission runs configurations in the order of their names.
    configurations: BTreeMap<String, Configuration<T>>,
    /// The items, such as webhooks, of all configurations, in the order of the configurations' names.
    items: Arc<[Arc<T>]>,
}

/// One version of a stored object, with the items that were parsed from it.
struct Configuration<T> {
    uid: String,
    version: u64,
    items: Vec<Arc<T>>,
}

impl<T: Send + Sync + 'static> Watched<T> {
    pub(super) fn new(
        resource: GroupResource,
        objects: Arc<dyn Objects>,
        clock: Arc<dyn Clock>,
        parse: impl Fn(&Value, &[Arc<T>]) -> Vec<Arc<T>> + Send + Sync + 'static,
    ) -> Self {
        let state = State { is_synced: false, configurations: BTreeMap::new(), items: Arc::default() };
        Self { resource, objects, clock, parse: Box::new(parse), state: watch::Sender::new(state) }
    }

    /// Returns all configured items, or `None` if the watch does not deliver its initial list in time.
    pub(super) async fn items(&self) -> Option<Arc<[Arc<T>]>> {
        {
            let state = self.state.borrow();
            if state.is_synced {
                return Some(Arc::clone(&state.items));
            }
        }
        self.wait_until(READY_TIMEOUT, |state| state.is_synced).await
    }

    async fn wait_until(
        &self,
        timeout: Duration,
        condition: impl Fn(&State<T>) -> bool + Send,
    ) -> Option<Arc<[Arc<T>]>> {
        let mut states = self.state.subscribe();
        tokio::select! {
            state = states.wait_for(|state| condition(state)) => state.ok().map(|state| Arc::clone(&state.items)),
            () = self.clock.sleep(timeout) => None,
        }
    }

    /// Applies watch events to the cache until the server stops.
    pub(super) async fn run(self: Arc<Self>, stop: CancellationToken) {
        let mut changes = self.objects.watch(&self.resource, Interest::Whole);
        loop {
            let change = tokio::select! {
                change = changes.next() => change,
                () = stop.cancelled() => return,
            };
            match change {
                Some(change) => self.apply(change),
                None => return,
            }
        }
    }

    /// Updates the cache with one watch event, and wakes the requests that wait for it.
    pub(super) fn apply(&self, change: Change) {
        self.state.send_modify(|state| {
            match change {
                Change::Reset(objects) => {
                    let parsed =
                        objects.iter().map(|object| (object.name().to_owned(), self.parse(object, state)));
                    state.configurations = parsed.collect();
                }
                Change::Applied(object) => {
                    let configuration = self.parse(&object, state);
                    state.configurations.insert(object.name().to_owned(), configuration);
                }
                Change::Deleted(object) => {
                    state.configurations.remove(object.name());
                }
            }

            state.is_synced = true;
            state.items = state.configurations.values().flat_map(|it| it.items.iter().cloned()).collect();
        });
    }

    fn parse(&self, object: &Value, state: &State<T>) -> Configuration<T> {
        Configuration {
            uid: object.uid().to_owned(),
            version: resource_version(object),
            items: (self.parse)(object, &state.items),
        }
    }

    /// Waits briefly until the cache reflects everything that is stored now, so that a configuration which a
    /// client has just written applies to that client's next request.
    pub(super) async fn caught_up(&self) {
        // A configuration that is cached before the list and missing from it was deleted, even the newest.
        let newest_cached = self.state.borrow().configurations.values().map(|cached| cached.version).max();
        let Ok(listed) = self.objects.list(&self.resource, "").await else { return };
        let stored: BTreeMap<&str, &Value> = listed.iter().map(|object| (object.name(), object)).collect();
        let newest = listed.iter().map(resource_version).chain(newest_cached).max().unwrap_or_default();

        let is_caught_up = |state: &State<T>| {
            let has_all_writes = stored.iter().all(|(name, object)| {
                state
                    .configurations
                    .get(*name)
                    .is_some_and(|cached| resource_version(object) <= cached.version)
            });
            let has_all_deletions = state.configurations.iter().all(|(name, cached)| {
                let is_stored = stored.get(name.as_str()).is_some_and(|object| object.uid() == cached.uid);
                let is_newer_than_list = newest < cached.version;
                is_stored || is_newer_than_list
            });
            state.is_synced && has_all_writes && has_all_deletions
        };
        self.wait_until(CATCH_UP_TIMEOUT, is_caught_up).await;
    }
}

fn resource_version(object: &Value) -> u64 {
    object.resource_version().parse().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use coffer_auth::testing::MemoryObjects;
    use coffer_runtime::clock::SystemClock;
    use coffer_types::codec::yaml;
    use futures::FutureExt as _;

    use super::*;

    #[tokio::test]
    async fn deleting_the_newest_configuration_waits_for_the_follower() {
        let objects = MemoryObjects::with(&[]);
        let clock = Arc::new(SystemClock::new());
        let watched =
            Watched::new(GroupResource::new("g", "hooks"), objects, clock, |_, _| vec![Arc::new(())]);
        let hook = yaml::decode_untyped(b"metadata: {name: a, uid: u, resourceVersion: '7'}").unwrap().object;
        watched.apply(Change::Applied(Box::new(hook.clone())));

        let mut caught_up = pin!(watched.caught_up());
        assert_eq!(caught_up.as_mut().now_or_never(), None);

        watched.apply(Change::Deleted(Box::new(hook)));
        assert_eq!(caught_up.now_or_never(), Some(()));
    }
}
