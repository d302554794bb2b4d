//! After a start, checks the Secrets of the synced ExternalSecrets with lists instead of one request each.
//!
//! The lists only save requests. A Secret that no list returned in its current version is read as at any other time.

use std::sync::Arc;
use std::time::Duration;

use coffer_model::annotations::MANAGED_LABEL;
use coffer_model::secret::Secret;
use coffer_resolver::spec::{ExternalSecret, Spec};
use coffer_runtime::api::{ApiError, ObjectKey, SECRETS};
use coffer_runtime::list_watch::{Config, Event, ListWatch, Update};
use coffer_runtime::queue::Urgency;
use futures::StreamExt as _;

use super::controller::Controller;
use super::indexes::Link;
use crate::api::wire::Watched;

/// The fewest synced ExternalSecrets for which the operator lists their Secrets at its start, instead of reading each.
/// With fewer, the lists could cost more than they save, because they include those of others.
const MIN_OBJECTS: usize = 50;
/// How long the synced ExternalSecrets wait for the list of their Secrets after a start. New, edited, failing and
/// deleted ones never wait.
const TIMEOUT: Duration = Duration::from_secs(10);
/// The most ExternalSecrets for which one listed Secret is checked. Each check hashes the Secret.
const MAX_WRITERS: usize = 4;
/// The page size for a server without streaming lists. It is small because each Secret may have 1 MiB.
const PAGE_SIZE: u32 = 10;

impl Controller {
    /// Checks the Secrets of the synced ExternalSecrets after a start, with one list instead of a request each. Those
    /// objects leave the queue meanwhile. This also exports every condition as a metric. Poll it before the queue, in
    /// the same task.
    pub(crate) async fn first_look(self: Arc<Self>) {
        // On a Standby, what the lists return would be outdated by the time of a failover.
        if self.shared.idle.subscribe().wait_for(|idle| !idle).await.is_err() {
            return;
        }

        let cache = &self.shared.caches.external_secrets;
        let mut objects = cache.select("", |_, object| Some(object.clone()));
        // An alert must not resolve while its object waits for a slow store.
        for object in objects.iter().filter(|object| self.shared.manages(object)) {
            self.export_conditions(object, &object.status);
        }

        objects.retain(|object| self.settled(object).is_some() && object.status.synced == object.current());
        if objects.len() < MIN_OBJECTS {
            return;
        }

        let waiting: Vec<ObjectKey> = objects.into_iter().map(|object| self.withdraw(&object)).collect();
        tokio::select! {
            listed = self.list_targets() => {
                // The error of a decoder could quote a value.
                if listed.is_err() {
                    tracing::debug!("cannot list the targets, so each is read by itself");
                }
            }
            () = self.shared.clock.sleep(TIMEOUT) => {}
        }
        for key in waiting {
            let lane = cache.get(&key).map(|object| object.lane());
            self.queue.add(key, lane.unwrap_or_default(), Urgency::Periodic);
        }
    }

    /// Takes `object` out of the queue, unless the watch has changed it meanwhile. Returns its key.
    fn withdraw(&self, object: &Arc<ExternalSecret>) -> ObjectKey {
        self.queue.forget(&object.key);
        if let Some(now) = self.shared.caches.external_secrets.get(&object.key)
            && !Arc::ptr_eq(&now, object)
        {
            let urgency = if now.deleting { Urgency::Deletion } else { Urgency::Fresh };
            self.queue.add(now.key.clone(), now.lane(), urgency);
        }
        object.key.clone()
    }

    /// The spec of `object`, if its next reconcile probably only checks that its Secret is intact.
    fn settled<'a>(&self, object: &'a ExternalSecret) -> Option<&'a Spec> {
        let spec = object.spec.as_deref().ok()?;
        let is_synced = object.status.ready() == "True"
            && object.status.synced_generation() == Some(object.generation)
            && !object.deleting;
        let is_checked = spec.target.manifest.is_none() && spec.target.creation.repairs_drift();
        // The first reconcile also notes the sources of a template.
        let has_template_sources = spec.followed_template().is_some();
        (is_synced && is_checked && !has_template_sources && self.shared.manages(object)).then_some(spec)
    }

    /// Lists the managed Secrets once, and inspects each.
    async fn list_targets(&self) -> Result<(), ApiError> {
        let config = Config::default().labels(&format!("{MANAGED_LABEL}=true")).page_size(PAGE_SIZE);
        let client = self.shared.api.client().clone();
        let mut updates =
            ListWatch::new(client, &SECRETS, &self.watches.namespace, config).updates(&*self.shared.clock);
        loop {
            match updates.next().await {
                Some(Update::Failed(error)) => return Err(error),
                Some(Update::Event(Event::Init)) => {}
                Some(Update::Event(Event::InitApply(Watched::<false, Secret>(secret)))) => {
                    self.inspect(&secret)
                }
                _ => return Ok(()),
            }
            // Hashing a large Secret takes milliseconds, and this task also runs the queue.
            tokio::task::consume_budget().await;
        }
    }

    /// Caches whether a listed `secret` still has what its ExternalSecrets wrote, if the watch has the same version of
    /// it.
    fn inspect(&self, secret: &Secret) {
        let (Some(namespace), Some(name)) = (&secret.metadata.namespace, &secret.metadata.name) else {
            return;
        };
        let key = ObjectKey::new(namespace, name);
        let watched = self.shared.caches.secrets.get_versioned(&key);
        if watched.is_none_or(|(version, _)| version != secret.resource_version()) {
            return;
        }

        let writers = self.indexes.lock().get(namespace, &Link::Secret(name));
        for object in writers
            .iter()
            .take(MAX_WRITERS)
            .filter_map(|writer| self.shared.caches.external_secrets.get(writer))
        {
            // An ExternalSecret that has been reconciled meanwhile knows at least as much.
            let is_unknown =
                self.with_memory(&object, |memory| memory.secret.is_none() && memory.attempted.is_none());
            if let Some(spec) = self.settled(&object).filter(|_| is_unknown && object.target() == key) {
                self.examine(&object, spec, secret);
            }
        }
    }
}
