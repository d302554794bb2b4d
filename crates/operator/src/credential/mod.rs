//! The GeneratorState controller, which keeps a credential valid and then ends it.
//!
//! While a state exists, `lease` renews its credential, `upkeep` saves what its revocation will need, and `leftovers`
//! compares the records with the server. A state is deleted with its owner or its namespace, or at the deadline that a
//! rotation, a later delivery or a person has set. Then `holds` finds who may have the credential, `decide` gives the
//! verdict, and `revoke` calls the server.

mod case;
pub(crate) mod decide;
mod ending;
mod holds;
mod identity;
mod lease;
mod leftovers;
mod revoke;
mod rotations;
mod upkeep;

use std::sync::Arc;
use std::time::Duration;

use coffer_model::{Object, hash};
use coffer_runtime::api::{ApiError, ObjectKey, Preconditions};
use coffer_runtime::queue::{Outcome, Urgency, Work, WorkQueue};
use serde_json::json;

use self::case::Case;
pub(crate) use self::holds::note_copies;
pub(crate) use self::identity::generator_of;
use self::lease::Renewal;
pub(crate) use self::lease::is_lost;
use self::leftovers::Surveys;
use crate::api::object;
use crate::context::shared::Shared;
use crate::generator_state::{FINALIZER, GENERATOR_STATES, NOTE, Note, State};

pub(crate) struct Controller {
    shared: Arc<Shared>,
    queue: Arc<WorkQueue<ObjectKey, u64>>,
    surveys: Surveys,
}

impl Controller {
    pub(crate) fn new(shared: Arc<Shared>, queue: Arc<WorkQueue<ObjectKey, u64>>) -> Arc<Self> {
        Arc::new(Self { shared, queue, surveys: Surveys::default() })
    }

    pub(crate) async fn reconcile(self: Arc<Self>, work: Work<ObjectKey>) -> Outcome {
        let result = work.cancelled.run_until_cancelled(Box::pin(self.step(&work.key))).await;
        result
            .unwrap_or(Ok(Outcome::Done))
            .inspect(|_| object::updated(&self.shared, GENERATOR_STATES.kind, &work.key))
            .unwrap_or_else(|error| {
                let state = self.shared.caches.generator_states.get(&work.key);
                let uid = state.as_ref().map_or("", |it| &it.uid);
                object::retry(&self.shared, &object::reference(&GENERATOR_STATES, &work.key, uid), &error)
            })
    }

    pub(crate) fn changed(&self, key: ObjectKey) {
        let lane = hash::digest(&key.namespace);
        self.queue.add(key, lane, Urgency::Fresh);
    }

    pub(crate) fn removed(&self, key: &ObjectKey, state: &State) {
        self.queue.forget(key);
        self.shared.metrics.rotations.forget_leftovers(key);
        self.surveys.forget(|it| it == key);

        // A state without a destination has revoked a leftover, which its neighbours still list.
        if state.holder.is_none() {
            for neighbour in self.surveys.forget(|it| it.namespace == key.namespace) {
                self.changed(neighbour);
            }
        }
    }

    async fn step(&self, key: &ObjectKey) -> Result<Outcome, ApiError> {
        let Some(object) = self.shared.api.get::<Object>(&GENERATOR_STATES, key).await? else {
            return Ok(Outcome::Done);
        };
        let case = Case::new(&self.shared, key, &object);
        let has_finalizer = object.metadata.finalizers.iter().flatten().any(|it| it == FINALIZER);
        match (case.state.deleting, has_finalizer) {
            (true, false) => Ok(Outcome::Done),
            (false, false) => case.set_finalizer(true).await,
            (false, true) => self.maintain(&case).await,
            (true, true) => Box::pin(ending::step(&case, &self.surveys)).await,
        }
    }

    async fn maintain(&self, case: &Case<'_>) -> Result<Outcome, ApiError> {
        // A lease is renewed without its signature too, for as long as its generator exists.
        let signed = Box::pin(identity::sign(case)).await;
        match &signed {
            Ok(true) => return Ok(Outcome::Done),
            Ok(false) => {}
            Err(error) => {
                tracing::warn!(state = %case.key, code = error.code, "cannot sign a GeneratorState")
            }
        }
        let left = case.time_left();
        if left == Some(Duration::ZERO) {
            let resource_version = case.object.metadata.resource_version.as_deref().unwrap_or_default();
            let unchanged = Preconditions { uid: "", resource_version };
            self.shared.api.delete(&GENERATOR_STATES, case.key, unchanged).await?;
            return Ok(Outcome::Done);
        }

        // Once the owner is gone, nothing else says where it delivered the credential.
        let Some(mut note) = Note::of(case.object).or_else(|| case.holder.clone().map(Note::new)) else {
            return Ok(left.map_or(Outcome::Done, Outcome::After));
        };
        if note.uid.is_empty() {
            note.uid.clone_from(&case.state.uid);
            // Its event brings the state back with the new version.
            let patch = json!({"metadata": {"annotations": {NOTE: json!(note).to_string()}}});
            return case.patch(patch).await.map(|()| Outcome::Done);
        }

        let Renewal::Wait(renewal) = lease::renew(case).await? else { return Ok(Outcome::Done) };
        let saved = upkeep::save(case).await?;
        let survey = self.surveys.run(case).await?;
        let waits = [
            left,
            renewal,
            upkeep::next(case, &note, saved.is_some()),
            survey,
            signed.err().map(|_| identity::RETRY),
        ];
        Ok(waits.into_iter().flatten().min().map_or(Outcome::Done, Outcome::After))
    }
}
