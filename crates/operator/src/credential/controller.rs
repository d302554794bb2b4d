//! The GeneratorState controller, which keeps a credential valid and then ends it.
//!
//! While a state exists, this renews its lease, saves what its revocation will need, and surveys its server. A state is
//! deleted with its owner or its namespace, or at the deadline that the plan or a person has set. `ending` then takes over.

use std::sync::Arc;
use std::time::Duration;

use coffer_model::hash;
use coffer_runtime::api::{ApiError, ObjectKey, Preconditions};
use coffer_runtime::informer::Change;
use coffer_runtime::queue::{Outcome, Urgency, Work, WorkQueue};

use super::act::lease::{self, Renewal};
use super::act::upkeep;
use super::ending;
use super::held::{self, Pass};
use super::ledger::record::{GENERATOR_STATES, Note, Record};
use super::ledger::stored::StoredState;
use super::ledger::{self, Edit};
use super::observe::identity;
use super::observe::survey::Surveys;
use crate::api::object;
use crate::context::caches::SecretMeta;
use crate::context::shared::Shared;

/// The pause between two rounds that check all generators for edits.
const ROUND_PAUSE: Duration = Duration::from_secs(15);
/// The pause between two generators within a round.
const GENERATOR_PAUSE: Duration = Duration::from_secs(1);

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
        let step =
            self.shared.resolver.pool.budget(&work.key.namespace).scope(Box::pin(self.step(&work.key)));
        let result = work.cancelled.run_until_cancelled(step).await;
        result
            .unwrap_or(Ok(Outcome::Done))
            .inspect(|_| object::updated(&self.shared, GENERATOR_STATES.kind, &work.key))
            .unwrap_or_else(|error| {
                let state = self.shared.caches.generator_states.get(&work.key);
                let uid = state.as_ref().map_or("", |it| &it.uid);
                object::retry(&self.shared, &object::reference(&GENERATOR_STATES, &work.key, uid), &error)
            })
    }

    /// Polls the generators for edits, after which the credentials on their server are listed again. The operator's
    /// role may get generators, but not watch them.
    pub(crate) async fn follow_generators(self: Arc<Self>) {
        loop {
            let all = self.surveys.inputs().await;
            self.shared.clock.sleep(ROUND_PAUSE).await;
            for inputs in all {
                for key in self.surveys.forget_outdated(&self.shared, &inputs).await {
                    self.changed(key);
                }
                self.shared.clock.sleep(GENERATOR_PAUSE).await;
            }
        }
    }

    /// Queues a reconcile of the GeneratorState `key`.
    pub(crate) fn changed(&self, key: ObjectKey) {
        let lane = hash::digest(&key.namespace);
        self.queue.add(key, lane, Urgency::Fresh);
    }

    /// Queues the GeneratorStates of a Secret that has got a new mirror, so that they record it.
    pub(crate) fn secret_changed(&self, change: &Change<'_, SecretMeta>) {
        let [old, new] =
            [&change.old, &change.new].map(|it| it.as_ref().and_then(|it| it.mirror_source.as_deref()));
        let Some(source) = new.filter(|_| old != new) else { return };
        let states = self.shared.caches.generator_states.select(&source.namespace, |key, record| {
            (record.destination.as_ref()?.secret()? == source.name).then(|| key.clone())
        });
        states.into_iter().for_each(|key| self.changed(key));
    }

    /// Drops the queue entry, the metrics and the scheduled listing of leftovers for a GeneratorState that is gone.
    pub(crate) fn removed(&self, key: &ObjectKey, state: &Record) {
        self.queue.forget(key);
        self.shared.metrics.rotations.forget_leftovers(key);
        self.shared.metrics.rotations.set_held(key, false);
        self.surveys.forget(|it| it == key);

        // Such a state has revoked a leftover, which the other states of the namespace still list.
        if state.destination.is_none() || state.has_returned {
            for neighbour in self.surveys.forget(|it| it.namespace == key.namespace) {
                self.changed(neighbour);
            }
        }
    }

    async fn step(&self, key: &ObjectKey) -> Result<Outcome, ApiError> {
        let Some(object) = ledger::get(&self.shared, key).await? else {
            return Ok(Outcome::Done);
        };
        let stored = StoredState::new(&self.shared, key, &object);
        match (stored.record.deleting, stored.has_finalizer()) {
            (true, false) => Ok(Outcome::Done),
            (false, false) => stored.set_finalizer(true).await,
            (false, true) => self.maintain(&stored).await,
            (true, true) => Box::pin(ending::step(&stored, &self.surveys)).await,
        }
    }

    /// Looks after a GeneratorState that is not being deleted: signs the generator that it records, deletes it at its
    /// deadline, renews its lease, saves its values and checks its server for leftovers.
    ///
    /// A write to the GeneratorState can end the pass with `Done`, because its watch event starts the next one.
    async fn maintain(&self, stored: &StoredState<'_>) -> Result<Outcome, ApiError> {
        // Sign the state's copy of the generator, so that it may still log in after the generator object is deleted. A
        // failure does not stop the pass: an unsigned lease is renewed for as long as its generator exists.
        let wrote_signature = Box::pin(identity::sign(stored)).await;
        match &wrote_signature {
            Ok(true) => return Ok(Outcome::Done),
            Ok(false) => {}
            Err(error) => {
                tracing::warn!(state = %stored.key, code = error.code, "cannot sign a GeneratorState")
            }
        }

        // At its `garbageCollectionDeadline`, delete the state, which starts the revocation.
        let until_deadline = stored.time_left();
        if until_deadline == Some(Duration::ZERO) {
            let resource_version = stored.object.metadata.resource_version.as_deref().unwrap_or_default();
            let unchanged = Preconditions { uid: "", resource_version };
            stored.delete(unchanged).await?;
            return Ok(Outcome::Done);
        }

        // Coffer's annotation (the note) has to record the destination, because nothing else will once the owner is
        // gone. It also gets the state's UID, by which a copy of the state is recognized.
        let Some(mut note) = Note::of(stored.object).or_else(|| stored.destination.clone().map(Note::new))
        else {
            return Ok(until_deadline.map_or(Outcome::Done, Outcome::After));
        };
        if note.uid.is_empty() {
            note.uid.clone_from(&stored.record.uid);
            return stored.edit(&[Edit::Note(note)]).await.map(|()| Outcome::Done);
        }

        // The renewal comes first, so that a lease does not depend on the search for its holders.
        let Renewal::Wait(until_renewal) = lease::renew(stored).await? else { return Ok(Outcome::Done) };
        let Pass::Wait(until_search) = Box::pin(held::step(stored)).await? else { return Ok(Outcome::Done) };

        // Save what a revocation will need, and look for leftovers. Requeue for whatever is due first.
        let saved = upkeep::save(stored).await?;
        let until_leftover_check = self.surveys.run(stored, saved.as_ref()).await?;
        let until_next_save = upkeep::next(stored, &note, saved.is_some());
        let until_signing_retry = wrote_signature.err().map(|_| identity::RETRY);
        let waits = [
            until_deadline,
            until_search,
            until_renewal,
            until_next_save,
            until_leftover_check,
            until_signing_retry,
        ];
        Ok(waits.into_iter().flatten().min().map_or(Outcome::Done, Outcome::After))
    }
}
