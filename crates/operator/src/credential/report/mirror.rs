//! Writes the Rotation objects. It has its own queue, so that a missing CRD or permission delays no rotation.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use coffer_model::annotations::rotation::Rotation;
use coffer_model::rotation_status::{ListedLeftover, Status};
use coffer_model::{Object, eso};
use coffer_resolver::EXTERNAL_SECRETS;
use coffer_resolver::spec::ExternalSecret;
use coffer_runtime::api::{ApiError, ObjectKey, Preconditions};
use coffer_runtime::queue::{Outcome, QueueConfig, Urgency, WorkQueue};
use coffer_types::time::rfc3339;
use parking_lot::Mutex;
use serde::de::IgnoredAny;
use serde_json::{Value as Json, json};
use tokio_util::sync::CancellationToken;

use super::rotation_status::ROTATIONS;
use crate::api::denial;
use crate::context::shared::Shared;
use crate::credential::plan::status::FAILURE_TIMEOUT;
use crate::internal::FIELD_MANAGER;

/// The pause after which a Rotation is reconciled again, to notice its deletion, a new CRD or a new permission.
const REREAD: Duration = Duration::from_secs(300);

/// Keeps a Rotation object up to date for each rotating ExternalSecret.
pub(crate) struct Mirror {
    shared: Arc<Shared>,
    queue: Arc<WorkQueue<ObjectKey, ()>>,
    /// The latest record of each rotating ExternalSecret.
    records: Mutex<HashMap<ObjectKey, Rotation>>,
}

impl Mirror {
    pub(crate) fn new(shared: Arc<Shared>) -> Arc<Self> {
        let queue =
            WorkQueue::new(QueueConfig::default(), shared.clock.clone()).with_pause(shared.idle.subscribe());
        Arc::new(Self { shared, queue: Arc::new(queue), records: Mutex::default() })
    }

    /// Queues a write of the Rotation `key` from this record. `None` deletes the object.
    pub(crate) fn set(&self, key: &ObjectKey, record: Option<Rotation>) {
        match record {
            Some(record) => self.records.lock().insert(key.clone(), record),
            None => self.records.lock().remove(key),
        };
        self.queue.add(key.clone(), (), Urgency::Fresh);
    }

    /// Whether the ExternalSecret `key` has a record that a Rotation shows.
    pub(crate) fn shows(&self, key: &ObjectKey) -> bool {
        self.records.lock().contains_key(key)
    }

    /// Queues a write of the Rotation `key`. Call this when its ExternalSecret or the leftovers may have changed.
    pub(crate) fn update(&self, key: &ObjectKey) {
        if self.shows(key) {
            self.queue.add(key.clone(), (), Urgency::Fresh);
        }
    }

    pub(crate) async fn run(self: Arc<Self>, stop: CancellationToken) {
        self.queue.clone().run(stop, move |work| self.clone().reconcile(work.key)).await;
    }

    async fn reconcile(self: Arc<Self>, key: ObjectKey) -> Outcome {
        // The garbage collector deletes the object of a deleted ExternalSecret.
        let Some(owner) = self.shared.caches.external_secrets.get(&key).filter(|it| !it.deleting) else {
            self.records.lock().remove(&key);
            self.shared.metrics.rotations.set_status(&key, None);
            return Outcome::Done;
        };

        let status = self
            .records
            .lock()
            .get(&key)
            .map(|record| super::rotation_status::of(&owner, record, self.shared.clock.now()));
        self.shared.metrics.rotations.set_status(&key, status.as_ref());

        let pause = if owner.status.ready() == "False" { FAILURE_TIMEOUT } else { REREAD };
        let (result, next) = match status {
            Some(status) => (self.write(&owner, status).await, Outcome::After(pause)),
            None => {
                let deleted = self.shared.api.delete(&ROTATIONS, &key, Preconditions::default()).await;
                (deleted.map(drop), Outcome::Done)
            }
        };
        match result {
            Err(error) if !error.is_not_found() && !denial::is_denial(&error) => Outcome::Retry,
            Err(error) => {
                tracing::debug!(rotation = %key, %error, "cannot write a Rotation");
                next
            }
            Ok(()) => next,
        }
    }

    /// Writes `status` with the owner's leftovers into its Rotation, unless that has it already.
    async fn write(&self, owner: &ExternalSecret, mut status: Status) -> Result<(), ApiError> {
        let object = self.object_of(owner).await?;
        let stored: Status = eso::decode_partly(&object.status);
        status.observed_generation = object.metadata.generation.unwrap_or_default();
        status.leftovers = self.leftovers(owner);
        for new in &mut status.conditions {
            let unchanged =
                stored.conditions.iter().find(|it| it.kind == new.kind && it.status == new.status);
            new.last_transition_time = unchanged
                .map_or_else(|| rfc3339(self.shared.clock.now()), |it| it.last_transition_time.clone());
        }
        if json!(status) == object.status {
            return Ok(());
        }

        let mut body = manifest(json!(object.metadata));
        body["status"] = json!(status);
        let request = http::Request::put(ROTATIONS.path(&owner.key.namespace, &owner.key.name, "status"))
            .header(http::header::CONTENT_TYPE, "application/json")
            .body(body.to_string().into_bytes())
            .map_err(|error| ApiError::unreachable(error.to_string()))?;
        self.shared.api.request::<IgnoredAny>(request).await.map(drop)
    }

    /// Reads or creates the Rotation of `owner`. One from a backup or a predecessor is replaced, because it would not
    /// be deleted with `owner`.
    async fn object_of(&self, owner: &ExternalSecret) -> Result<Object, ApiError> {
        let api = &self.shared.api;
        let key = &owner.key;
        if let Some(object) = api.get::<Object>(&ROTATIONS, key).await? {
            if object.metadata.owner_references.iter().flatten().any(|it| it.uid == owner.uid) {
                return Ok(object);
            }
            api.delete(&ROTATIONS, key, Preconditions::default()).await?;
        }
        let reference = json!({
            "apiVersion": EXTERNAL_SECRETS.api_version(), "kind": EXTERNAL_SECRETS.kind,
            "name": key.name, "uid": owner.uid, "controller": true,
        });
        let new = manifest(json!({"name": key.name, "ownerReferences": [reference]}));
        api.create(&ROTATIONS, key, "", &new, FIELD_MANAGER).await
    }

    fn leftovers(&self, owner: &ExternalSecret) -> Vec<ListedLeftover> {
        let lists = self.shared.caches.generator_states.select(&owner.key.namespace, |_, state| {
            (state.owner_uid() == owner.uid && !state.is_copy).then(|| state.leftovers.clone())
        });
        Vec::from_iter(BTreeSet::from_iter(lists.into_iter().flatten().map(ListedLeftover::from)))
    }
}

fn manifest(metadata: Json) -> Json {
    json!({"apiVersion": ROTATIONS.api_version(), "kind": ROTATIONS.kind, "metadata": metadata})
}
