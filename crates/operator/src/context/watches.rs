//! The watches that fill the caches and wake the controllers.
//!
//! An object that is too deep or too large to decode gets the event `Undecodable`. It can still be deleted, and other
//! objects are not affected.

use std::sync::Arc;
use std::time::Duration;

use coffer_model::Object;
use coffer_resolver::CLUSTER_SECRET_STORES;
use coffer_runtime::api::Resource;
use coffer_runtime::events::Severity;
use coffer_runtime::informer::{Change, Informer, Kept};
use coffer_runtime::list_watch::{Event, Update};
use coffer_runtime::outage::Outages;
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use futures::{FutureExt as _, StreamExt as _};
use serde::de::IgnoredAny;
use serde_json::json;
use tokio_util::sync::CancellationToken;

use super::shared::Shared;
use crate::api::object::Meta;
use crate::api::wire::{self, Detail};

const RETRY: Duration = Duration::from_secs(5);

/// What is needed to start a watch that runs until the operator stops.
#[derive(Clone)]
pub(crate) struct Watches {
    pub(crate) shared: Arc<Shared>,
    /// The client for watches, which is not subject to `--client-qps`.
    pub(crate) client: kube::Client,
    /// The namespace to watch, or "" for all.
    pub(crate) namespace: String,
    pub(crate) stop: CancellationToken,
}

impl Watches {
    /// Fails liveness if the watch of `plural` ends before the operator stops.
    pub(crate) fn task(
        &self,
        plural: &str,
        task: impl Future<Output = ()> + Send + 'static,
    ) -> BoxFuture<'static, ()> {
        self.shared.probes.task(&format!("watch-{plural}"), &self.stop, task)
    }

    /// Returns the task that keeps `cache` current until the operator stops, with its health checks. `keep`
    /// converts an object into its cache entry, and `changed` is called for each change of the cache.
    pub(crate) fn feed<T: Send + Sync + 'static>(
        &self,
        (resource, detail): (&Resource, Detail),
        cache: &Arc<Informer<T>>,
        keep: impl Fn(Object) -> Option<Kept<T>> + Send + 'static,
        changed: impl Fn(Change<'_, T>) + Send + 'static,
    ) -> BoxFuture<'static, ()> {
        let watches = self.clone();
        let resource = *resource;
        let cache = cache.clone();
        self.shared.probes.watch(resource.plural.to_owned());
        self.task(resource.plural, async move {
            let report = (&watches.shared.probes.watches, resource.plural);
            watches.follow(report, (&resource, detail), &cache, keep, changed).await
        })
    }

    /// Returns the task that keeps `cache` current with the metadata of a kind that a tenant's object names. Its
    /// failures are only logged, because the watch outlasts that object.
    pub(crate) fn feed_on_demand<T: Send + Sync + 'static>(
        &self,
        resource: &Resource,
        cache: &Arc<Informer<T>>,
        keep: impl Fn(Object) -> Option<Kept<T>> + Send + 'static,
        changed: impl Fn(Change<'_, T>) + Send + 'static,
    ) -> BoxFuture<'static, ()> {
        let watches = self.clone();
        let resource = *resource;
        let cache = cache.clone();
        let outages = Outages::new("watch", self.shared.clock.clone());
        async move {
            let report = (&outages, resource.plural);
            watches.follow(report, (&resource, Detail::Metadata), &cache, keep, changed).await
        }
        .boxed()
    }

    /// Runs a watch that updates `cache` until the operator stops. `report` says where its outages are tracked, and
    /// under which unique name.
    pub(crate) async fn follow<T>(
        &self,
        report: (&Outages, &str),
        (resource, detail): (&Resource, Detail),
        cache: &Informer<T>,
        keep: impl Fn(Object) -> Option<Kept<T>>,
        changed: impl Fn(Change<'_, T>),
    ) {
        let changed = move |change: Change<'_, T>| {
            if change.new.is_none() {
                self.shared.probes.forget(resource.kind, change.key);
            }
            changed(change);
        };
        let mut updates = self.updates(report, resource, detail);
        while let Some(update) = updates.next().await {
            cache.update(update, &keep, &changed);
        }
    }

    fn updates<'a>(
        &'a self,
        (outages, name): (&Outages, &str),
        resource: &'a Resource,
        detail: Detail,
    ) -> BoxStream<'a, Update<Object>> {
        let source = wire::source(&self.client, resource, &self.namespace).reported(outages, name);
        let updates = wire::updates(source, detail, &*self.shared.clock).inspect(|update| match update {
            Update::Event(Event::Apply(object) | Event::InitApply(object)) => self.inspect(resource, object),
            Update::Event(Event::Delete(object)) => {
                self.shared.unknown_fields.forget(resource, object);
                self.shared.name_warnings.forget(resource, object);
            }
            _ => {}
        });
        updates.take_until(self.stop.cancelled()).boxed()
    }

    /// Records an event for an object that exceeds a limit, or has an unknown field or a mistyped setting.
    fn inspect(&self, resource: &Resource, object: &Object) {
        self.shared.note_unknown_fields(resource, object);
        self.shared.note_mistakes(resource, object);
        if let Some(problem) = object.problem
            && let Some(meta) = Meta::of(&json!({"metadata": object.metadata}))
        {
            self.shared.recorder.record(
                &meta.reference(resource),
                Severity::Warning,
                "Undecodable",
                problem.to_string(),
            );
        }
    }

    /// Waits for the first list of every required resource.
    pub(crate) async fn synced(&self) {
        let caches = &self.shared.caches;
        caches.external_secrets.wait_synced().await;
        caches.secret_stores.wait_synced().await;
        caches.secrets.wait_synced().await;
        if self.namespace.is_empty() {
            tokio::select! {
                () = caches.cluster_stores.wait_synced() => {}
                () = self.cluster_stores_withheld() => {}
            }
            caches.namespaces.wait_synced().await;
        }
    }

    /// Returns only if ClusterSecretStores are turned off, and their CRD or the permission to list them is missing.
    pub(crate) async fn cluster_stores_withheld(&self) {
        let path = CLUSTER_SECRET_STORES.path("", "", "") + "?limit=1";
        while !self.shared.settings.cluster_stores
            && let Ok(request) = http::Request::get(&path).body(Vec::new())
            && let Err(error) = self.shared.api.request::<IgnoredAny>(request).await
        {
            if matches!(error.code, 403 | 404) {
                return;
            }
            self.shared.clock.sleep(RETRY).await;
        }
        std::future::pending().await
    }
}
