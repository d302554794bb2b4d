//! Schedules pushes, and maintains the status and the finalizers of PushSecrets and their stores.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use coffer_model::eso::push_secret::{Spec, UpdatePolicy};
use coffer_model::eso::store::StoreKey;
use coffer_providers::budget::Budget;
use coffer_resolver::stores::Store;
use coffer_resolver::{CLUSTER_SECRET_STORES, SECRET_STORES};
use coffer_runtime::api::{ApiError, ObjectKey};
use coffer_runtime::events::{Reference, Severity};
use coffer_runtime::informer::{Change, Informer};
use coffer_runtime::metrics::Registry;
use coffer_runtime::queue::{Outcome, Remark, Urgency, WorkQueue};
use coffer_types::time::rfc3339;
use parking_lot::Mutex;
use serde_json::{Value as Json, json};
use tokio_util::sync::CancellationToken;

use super::cleanup::Cleared;
use super::draws::Draws;
use super::follow::Followed;
use super::journal::Journal;
use super::ledger::{Ledger, Location};
use super::locks::{Claims, Locks};
use super::orphaning::{Cascade, Deletions};
use super::ownership::Standing;
use super::remote::RemoteError;
use super::review::is_rival;
use super::source::{self, GENERATOR_STATE_KEY};
use super::sync::{Attempt, Finished, SOURCE_DELETED};
use super::{PUSH_SECRETS, PushSecret, SYNCED_IF_NOT_EXISTS, copies, interval};
use crate::caches::SecretMeta;
use crate::external_secret::status::set_condition;
use crate::generator::{Delivery, Run, Undelivered};
use crate::generator_state::Holder;
use crate::metrics::KindMetrics;
use crate::object::{Meta, finalizer_patch, kept, retry};
use crate::shared::{FIELD_MANAGER, Shared};
use crate::watches::Watches;
use crate::{cluster, expiry, shutdown};

pub(super) const FINALIZER: &str = "pushsecret.externalsecrets.io/finalizer";
/// Keeps a store until the PushSecrets that must delete from it are gone.
const STORE_FINALIZER: &str = "secretstore.externalsecrets.io/finalizer";
pub(super) const ERRORED: &str = "Errored";
const EXPIRED: &str = "CredentialExpired";
const SYNCED: &str = "PushSecret synced successfully";
const KEPT: &str = "PushSecret synced successfully. Existing secrets in providers unchanged. To replace them \
    with new values, change the force-sync annotation.";
const PARTLY: &str = "PushSecret synced, except for values that may have been rotated in their stores. To \
    overwrite them, change the force-sync annotation.";
const POSTPONED: &str = "the values of an earlier operator stay until they are due, although the PushSecret was \
    edited since; to replace them now, change the annotation force-sync";
/// Starts the message of a push that was limited to edited stores. The status has no other place to limit its retry.
const MOVE_FAILED: &str = "after an edit of a store: ";
/// Follows the names of the stores that are new or lead to other secrets. After a failed push, no record shows that.
const REPLACED: &str = " did not have the values: ";
/// The time until an edited store that could not be read is tried again.
const RECHECK: Duration = Duration::from_secs(30);
pub(super) const NO_SOURCE: &str = "No Secret matches spec.selector, so nothing was pushed.";
/// At shutdown, a remote call gets the grace period except for the time to record the calls before it.
const CALL_GRACE: Duration = shutdown::GRACE.saturating_sub(Duration::from_secs(2));

#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
enum Task {
    Push(ObjectKey),
    StoreFinalizer(StoreKey),
}

impl Task {
    fn tenant(&self) -> u64 {
        coffer_model::hash::digest(match self {
            Self::Push(key) => &key.namespace,
            Self::StoreFinalizer(key) => &key.namespace,
        })
    }
}

pub(crate) struct Controller {
    pub(super) shared: Arc<Shared>,
    /// PushSecrets with the same stores share a lane, so a slow store delays only those that use it.
    queue: Arc<WorkQueue<Task, Vec<StoreKey>>>,
    pub(super) cache: Informer<PushSecret>,
    metrics: KindMetrics,
    pub(super) locks: Locks,
    pub(super) claims: Claims,
    pub(super) followed: Followed,
    pub(super) draws: Draws,
    /// The generated values of failed pushes, for their retries.
    undelivered: Mutex<HashMap<ObjectKey, (Reference, Undelivered)>>,
    deletions: Deletions,
}

impl Controller {
    pub(crate) fn new(shared: Arc<Shared>, registry: &Registry) -> Arc<Self> {
        Arc::new(Self {
            queue: shared.queue("pushsecret", Task::tenant),
            shared,
            cache: Informer::default(),
            metrics: KindMetrics::new(
                registry,
                "pushsecret_status_condition",
                "pushsecret_reconcile_duration",
            ),
            locks: Locks::default(),
            claims: Claims::default(),
            followed: Followed::default(),
            draws: Draws::default(),
            undelivered: Mutex::default(),
            deletions: Deletions::default(),
        })
    }

    /// Fills the cache until the operator stops.
    pub(crate) async fn watch(self: Arc<Self>, watches: Watches) {
        let changed =
            |change: Change<'_, PushSecret>| self.changed(change.old.as_deref(), change.new.as_deref());
        watches.run(&PUSH_SECRETS, &self.cache, PushSecret::parse, changed).await;
    }

    fn changed(&self, old: Option<&PushSecret>, new: Option<&PushSecret>) {
        let orphaned = self.deletions.observe(old.map(|old| &old.meta), new.map(|new| &new.meta));
        let edited = orphaned || old.zip(new).is_none_or(|(old, new)| old.meta.differs(&new.meta));
        if edited && let Some(object) = new.or(old) {
            self.enqueue(object);
        }
        if let Some(old) = old {
            self.wake_rivals(old, new);
        }
        let same_stores = old.zip(new).is_some_and(|(old, new)| {
            old.status.synced_push_secrets.keys().eq(new.status.synced_push_secrets.keys())
        });
        if edited || !same_stores {
            let deleting = old.into_iter().chain(new).filter(|object| object.deletes());
            for store in deleting.flat_map(|object| self.stores_of(object)) {
                self.queue.add(Task::StoreFinalizer(store), Vec::new(), Urgency::Fresh);
            }
        }
    }

    /// Queues the PushSecrets whose value `old` may have overwritten, if they can now restore it or have not noticed.
    fn wake_rivals(&self, old: &PushSecret, new: Option<&PushSecret>) {
        let mut changed = Vec::new();
        for record in old.ledger.records().filter(|record| record.standing.is_receipt()) {
            let now = new.and_then(|new| new.ledger.get(&record.key()));
            if now.is_none_or(|now| now.input != record.input) {
                changed.extend(record.location.as_ref().map(|at| (at, now.is_none())));
            }
        }
        if changed.is_empty() {
            return;
        }
        // A generator would replace the value that its readers now have.
        let rivals = self.cache.select("", |_, other| {
            let wants = |(at, is_given_up): &(&Location, bool)| {
                // Two with receipts would wake each other forever.
                let mut records =
                    other.ledger.near(at).filter(|it| *is_given_up || it.standing == Standing::Equal);
                records.any(|it| !it.stale && it.location.as_ref().is_some_and(|own| own.overlaps(at)))
            };
            (other.origin.is_none() && is_rival(old, other) && changed.iter().any(wants))
                .then(|| other.clone())
        });
        for rival in rivals {
            self.followed.postpone(&rival.meta.key());
            self.enqueue(&rival);
        }
    }

    pub(crate) fn store_changed(&self, change: &Change<'_, Store>) {
        let Some(store) = &change.new else { return };
        self.queue.add(Task::StoreFinalizer(store.key.clone()), Vec::new(), Urgency::Fresh);
        let is_same = |old: &Arc<Store>| {
            (old.generation, old.deleting, &old.labels, old.is_ready())
                == (store.generation, store.deleting, &store.labels, store.is_ready())
        };
        if !change.old.as_ref().is_some_and(is_same) {
            self.users_of(store).iter().for_each(|object| self.enqueue(object));
        }
    }

    /// The first list changes nothing. A deleted source waits for the interval, because it may be created again.
    pub(crate) fn secret_changed(&self, change: &Change<'_, SecretMeta>) {
        if change.new.is_some() && self.shared.caches.secrets.has_synced() {
            let now = self.shared.clock.monotonic();
            let follows = |_: &ObjectKey, object: &Arc<PushSecret>| {
                self.followed.notice(object, &change.key.name, now).then(|| object.clone())
            };
            self.cache.select(&change.key.namespace, follows).iter().for_each(|object| self.enqueue(object));
        }
    }

    fn users_of(&self, store: &Store) -> Vec<Arc<PushSecret>> {
        self.cache.select(&store.key.namespace, |_, object| object.uses(store).then(|| object.clone()))
    }

    fn stores_of(&self, object: &PushSecret) -> Vec<StoreKey> {
        let caches = &self.shared.caches;
        let used = |_: &ObjectKey, store: &Arc<Store>| object.uses(store).then(|| store.key.clone());
        [caches.secret_stores.select(&object.meta.namespace, used), caches.cluster_stores.select("", used)]
            .concat()
    }

    pub(super) fn enqueue(&self, object: &PushSecret) {
        let urgency = if object.meta.is_deleting() { Urgency::Deletion } else { Urgency::Fresh };
        self.queue.add(Task::Push(object.meta.key()), self.stores_of(object), urgency);
    }

    /// Reconciles until `stop`. A deletion does not interrupt a push, whose entries must first reach the status.
    pub(crate) async fn run(self: Arc<Self>, stop: CancellationToken) {
        stop.run_until_cancelled(self.cache.wait_synced()).await;
        let running = self.queue.clone().run(stop.clone(), |work| {
            let (controller, stop) = (self.clone(), stop.clone());
            async move { controller.perform(&work.key, &stop, &work.cancelled).await }
        });
        running.await;
    }

    /// `cancelled` also reports a deletion, which ends only the wait for a computation.
    async fn perform(&self, task: &Task, stop: &CancellationToken, cancelled: &CancellationToken) -> Outcome {
        let result = match task {
            Task::Push(key) => {
                shutdown::within(
                    shutdown::GRACE,
                    &*self.shared.clock,
                    stop,
                    Box::pin(
                        self.shared
                            .resolver
                            .pool
                            .budget(&key.namespace)
                            .scope(self.reconcile(key, stop, cancelled)),
                    ),
                )
                .await
            }
            Task::StoreFinalizer(key) => {
                let updated = stop.run_until_cancelled(self.update_store_finalizer(key)).await;
                updated.map(|result| result.map(|()| Outcome::Done))
            }
        };
        result.unwrap_or(Ok(Outcome::Done)).unwrap_or_else(|error| retry(task, &error))
    }

    async fn update_store_finalizer(&self, key: &StoreKey) -> Result<(), ApiError> {
        let Some(store) = self.shared.store(key).filter(|store| self.shared.is_ours(store)) else {
            return Ok(());
        };
        let (resource, enabled) = if key.cluster {
            (&CLUSTER_SECRET_STORES, self.shared.settings.cluster_stores)
        } else {
            (&SECRET_STORES, self.shared.settings.secret_stores)
        };
        let needed = self.users_of(&store).iter().any(|object| object.deletes());
        if enabled
            && !(needed && store.deleting)
            && let Some(patch) =
                finalizer_patch(&store.finalizers, &store.resource_version, STORE_FINALIZER, needed)
        {
            let key = ObjectKey::new(&key.namespace, &key.name);
            self.shared
                .api
                .merge_patch::<serde::de::IgnoredAny>(resource, &key, "", &patch, FIELD_MANAGER)
                .await?;
        }
        Ok(())
    }

    async fn reconcile(
        &self,
        key: &ObjectKey,
        stop: &CancellationToken,
        cancelled: &CancellationToken,
    ) -> Result<Outcome, ApiError> {
        let Some(object) = self.cache.get(key) else {
            self.discard_undelivered(key).await;
            self.followed.forget(key);
            self.draws.forget(key);
            self.metrics.forget(&key.name, &key.namespace);
            return Ok(Outcome::Done);
        };
        let started = self.shared.clock.monotonic();
        for condition in &object.status.conditions {
            self.metrics.condition(&key.name, &key.namespace, condition);
        }
        let mut object = object.with_random_texts(&self.shared).await.map_or(object, Arc::new);
        if let Some(ledger) = object.inherited(&self.shared) {
            if !object.meta.is_deleting() && Box::pin(self.save_inherited(&object, &ledger)).await? {
                return Ok(Outcome::After(Duration::ZERO));
            }
            object = Arc::new(object.with_ledger(ledger));
        }
        let attempt = Attempt::new(self, &object, stop);
        let result = if object.meta.is_deleting() {
            self.finalize(attempt).await
        } else {
            match self.push(attempt, cancelled).await {
                Ok(outcome) => self.watch_expiry(key, outcome).await,
                failed => failed,
            }
        };
        self.metrics.took(&key.name, &key.namespace, self.shared.clock.monotonic().saturating_sub(started));
        result
    }

    /// Saves the result of [`PushSecret::inherited`]. Returns false if the status has no room for it.
    async fn save_inherited(&self, object: &Arc<PushSecret>, ledger: &Ledger) -> Result<bool, ApiError> {
        let mut journal = Journal::new(self, object.clone());
        journal.save(ledger, &BTreeSet::new(), json!({})).await?;
        let saved = journal.current;
        let is_saved = saved.meta.resource_version != object.meta.resource_version;
        // No push follows whose condition would say so.
        if is_saved && saved.status.synced_resource_version != saved.version() && saved.has_pushed_settings()
        {
            self.event(&object.meta, Severity::Warning, "ValueKept", POSTPONED);
        }
        Ok(is_saved)
    }

    /// Reports a pushed credential that has expired, or brings the next reconcile forward to its expiry. An earlier
    /// failure may say more, so it stays.
    async fn watch_expiry(&self, key: &ObjectKey, outcome: Outcome) -> Result<Outcome, ApiError> {
        let Some(object) = self.cache.get(key).filter(|it| !it.has_failed()) else { return Ok(outcome) };
        let wait = object.ledger.expiry().map(|(_, time)| expiry::span(self.shared.clock.now(), time));
        if let Some(message) = self.expired(&object.ledger) {
            if object.status.conditions.iter().all(|condition| condition.reason != EXPIRED) {
                let status = self.report(&object, (false, EXPIRED, &message));
                Journal::new(self, object.clone()).save(&object.ledger, &BTreeSet::new(), status).await?;
            }
            return Ok(outcome);
        }
        Ok(match (outcome, wait) {
            (Outcome::Done, Some(wait)) => Outcome::After(wait),
            (Outcome::After(next), Some(wait)) => Outcome::After(next.min(wait)),
            _ => outcome,
        })
    }

    /// The message for a credential of `ledger` that has expired.
    fn expired(&self, ledger: &Ledger) -> Option<String> {
        let (record, time) = ledger.expiry().filter(|(_, time)| *time <= self.shared.clock.now())?;
        Some(format!(
            "the credential that was pushed to {} expired at {}; replace it with updatePolicy Replace and a new \
             force-sync annotation",
            record.describe(),
            rfc3339(time)
        ))
    }

    async fn finalize(&self, mut attempt: Attempt<'_>) -> Result<Outcome, ApiError> {
        let (object, stop) = (attempt.survey.object, attempt.survey.stop);
        let cascade = match object.deletes() && object.meta.has_finalizer(FINALIZER) {
            true => self.deletions.cascade(&self.shared.api, &object.meta).await?,
            false => Cascade::Orphans,
        };
        if cascade != Cascade::Orphans {
            let meta = &object.meta;
            if cluster::make_way(&self.shared, &PUSH_SECRETS, &meta.key(), &meta.uid, FINALIZER).await? {
                return Ok(Outcome::Done);
            }
            // An orphaning deletion takes the owner from its GeneratorStates.
            attempt.may_orphan =
                cascade == Cascade::Unknown && attempt.run.states(GENERATOR_STATE_KEY).await?.is_empty();
            if let Err(message) = self.bounded(stop, attempt.clean_up()).await {
                let abandoned = self.bounded(stop, attempt.abandon_unreachable()).await;
                return self.fail(&mut attempt, &abandoned.err().unwrap_or(message)).await;
            }
            attempt.save(json!({})).await?;
            if !attempt.journal.current.ledger.is_empty() {
                // The operator of another class deletes the rest, or a receipt has just been handed over.
                return Ok(Outcome::Retry);
            }
            attempt.run.release(GENERATOR_STATE_KEY).await?;
        } else {
            copies::leave(&self.shared, object, &Vec::from_iter(object.ledger.records())).await?;
        }
        attempt.journal.current.meta.set_finalizer(&self.shared.api, &PUSH_SECRETS, FINALIZER, false).await?;
        Ok(Outcome::Done)
    }

    async fn discard_undelivered(&self, key: &ObjectKey) {
        let Some((owner, undelivered)) = self.undelivered.lock().remove(key) else { return };
        Run::new(&self.shared, owner, Holder::Stores).give_up(undelivered).await;
    }

    async fn push(
        &self,
        mut attempt: Attempt<'_>,
        cancelled: &CancellationToken,
    ) -> Result<Outcome, ApiError> {
        let (object, stop, now) = (attempt.survey.object, attempt.survey.stop, self.shared.clock.now());
        attempt.journal.keep_finalizer(None).await?;
        let valid = object.spec.as_ref().map_err(String::clone).and_then(|spec| Ok((spec, interval(spec)?)));
        let (spec, interval) = match valid {
            Ok(valid) => valid,
            Err(message) => return self.fail(&mut attempt, &message).await.map(|_| Outcome::Done),
        };
        let (key, started) = (object.meta.key(), self.shared.clock.monotonic());
        if object.is_restored() {
            attempt.survey.ledger.mark_restored();
            let unsynced = json!({"refreshTime": null, "syncedResourceVersion": null});
            return attempt.save(unsynced).await.map(|()| Outcome::After(Duration::ZERO));
        }
        let (due, has_failed) = (object.next_push(interval, now), object.has_failed());
        let needs_no_push = if has_failed {
            object.is_unharmed(interval, now) && attempt.survey.is_as_recorded(spec).await
        } else {
            object.status.synced_resource_version != object.version()
                && (object.has_pushed_settings() || object.has_pushed_request())
        };
        if needs_no_push {
            let mut status = json!({});
            if has_failed {
                self.discard_undelivered(&key).await;
                self.followed.forget(&key);
                status = self.report(object, (true, "Synced", SYNCED));
            }
            status["syncedResourceVersion"] = object.version().into();
            attempt.save(status).await?;
            // A store may have changed together with the labels.
            return Ok(Outcome::After(Duration::ZERO));
        }
        if has_failed || !self.followed.has_pushed(&key) && self.missed_change(object) {
            // After a restart or an undone edit, only the status shows that a push is missing.
            self.followed.postpone(&key);
        }
        let is_waiting = !interval.is_zero() && due != Some(Duration::ZERO);
        let search = if is_waiting { self.search(object, spec, started).await } else { None };
        let followed = self.followed.wait(&key, started).filter(|_| has_failed || !interval.is_zero());
        let mut wait = due.into_iter().chain(followed).chain(search).min();
        let mut recheck = None;
        let is_once = due.is_none() && object.origin.is_none();
        let failed_move = object.status.conditions.iter().find_map(|it| it.message.strip_prefix(MOVE_FAILED));
        if is_once && failed_move.is_some() || !has_failed && wait != Some(Duration::ZERO) {
            let earlier =
                failed_move.and_then(|it| it.split_once(REPLACED)).map(|(names, _)| names.split(", "));
            attempt.replaced.extend(earlier.into_iter().flatten().map(str::to_owned));
            match attempt.survey.replaced_stores().await {
                Ok(replaced) => attempt.replaced.extend(replaced),
                // A failed condition would make the retry a push, which may not be due.
                Err(error) => {
                    self.event(&object.meta, Severity::Warning, "StoreUnchecked", &error);
                    if has_failed {
                        return Ok(Outcome::Retry);
                    }
                    recheck = Some(RECHECK);
                    wait = wait.into_iter().chain(recheck).min();
                }
            }
            if !has_failed {
                // The records of upstream and of earlier releases have none.
                attempt.survey.ledger.complete(object.request());
            }
            if attempt.survey.ledger.records().ne(object.ledger.records()) {
                attempt.save(json!({})).await?;
            }
            if !object.has_no_source() {
                attempt.replaced.extend(attempt.survey.added_stores(spec));
            }
            let moved = &attempt.survey.moved_stores().await | &attempt.replaced;
            if !moved.is_empty() {
                wait = wait.into_iter().chain([self.followed.pause(&key, started)]).min();
            }
            attempt.only_moved = is_once.then_some(moved);
        }
        if wait != Some(Duration::ZERO) {
            // Any other outcome would reset the backoff of a failing push.
            if has_failed {
                return Ok(Outcome::Retry);
            }
            if let Err(message) = attempt.release_deleted_stores().await {
                // A failed condition would make the retry a push, which is not due.
                tracing::warn!(push_secret = %key, detail = message, "cannot release a deleted store");
                return Ok(Outcome::Retry);
            }
            return Ok(wait.map_or(Outcome::Done, Outcome::After));
        }
        if due == Some(Duration::ZERO) && !has_failed {
            self.draws.forget(&key);
        }
        let has_changed = self.followed.begin(&key, started);
        // After a restart, a label on the source would replace the values of a random template.
        let is_early = due.is_some_and(|it| !it.is_zero()) && !has_failed && attempt.replaced.is_empty();
        if has_changed && is_early && object.rotation.is_some() {
            match Box::pin(source::version_with_same_data(attempt.survey.view, object)).await {
                Ok(None) => {}
                Ok(Some(version)) => {
                    attempt.survey.ledger.advance(&version);
                    return attempt.save(json!({})).await.map(|()| Outcome::After(Duration::ZERO));
                }
                // A failed condition would make the retry a push.
                Err(error) => {
                    self.event(&object.meta, Severity::Warning, "SourceFailed", &error);
                    self.followed.postpone(&key);
                    return Ok(Outcome::Retry);
                }
            }
        }
        let earlier = self.undelivered.lock().remove(&key).map(|(_, earlier)| earlier).unwrap_or_default();
        let is_edited = object.status.synced_resource_version != object.version();
        if is_edited {
            attempt.run.former_places =
                super::copies::places_of(&self.shared, object, object.ledger.records());
        }
        attempt.run.spare(interval, due == Some(Duration::ZERO) && !is_edited);
        attempt.run.resume(earlier, &object.version(), Some(interval).filter(|it| !it.is_zero())).await;
        let outcome = self.push_and_report(&mut attempt, spec, interval, cancelled).await;
        let is_over = !matches!(outcome, Ok(Outcome::Retry) | Err(_));
        if has_changed && !is_over {
            self.followed.postpone(&key);
        }
        let delivery = match (attempt.wrote, is_over) {
            (true, true) if !attempt.skipped => Delivery::Complete,
            (true, _) => Delivery::Uncertain,
            (false, false) if !stop.is_cancelled() => Delivery::Rejected,
            (false, _) => Delivery::NotWanted,
        };
        match attempt.run.finish(delivery).await {
            Ok(Some(values)) if !is_over => {
                self.undelivered.lock().insert(key, (object.meta.reference(&PUSH_SECRETS), values));
            }
            Ok(_) => {}
            Err(why) => self.event(&object.meta, Severity::Warning, ERRORED, &why),
        }
        // The push may have left out the store that could not be checked.
        outcome.map(|outcome| recheck.filter(|_| outcome == Outcome::Done).map_or(outcome, Outcome::After))
    }

    /// Asks for a push if the label selector matches a Secret that the last one did not read. Returns the time until
    /// a search that has to wait.
    async fn search(&self, object: &PushSecret, spec: &Spec, now: Duration) -> Option<Duration> {
        let (key, secret) = (object.meta.key(), spec.selector.secret.as_ref());
        let selector = secret.filter(|it| it.name.is_none())?.selector.as_ref()?.valid().ok()?;
        let wait = self.followed.search(&key, now)?;
        if !wait.is_zero() {
            return Some(wait);
        }
        let recorded =
            object.ledger.records().filter_map(|record| Some(record.input.as_ref()?.secret.clone()));
        let read = self.followed.names(&key).unwrap_or_else(|| recorded.collect());
        // The push repeats a list that failed, and reports the error.
        if !source::names(&self.shared, object, selector).await.is_ok_and(|all| all.is_subset(&read)) {
            self.followed.postpone(&key);
        }
        None
    }

    /// Whether a source is not in the version that was last pushed, or may have returned.
    fn missed_change(&self, object: &PushSecret) -> bool {
        if object.status.conditions.iter().any(|condition| condition.reason == SOURCE_DELETED) {
            return true;
        }
        let mut read = object.ledger.records().filter(|it| !it.stale).filter_map(|it| it.input.as_ref());
        read.any(|input| {
            let key = ObjectKey::new(&object.meta.namespace, &input.secret);
            self.shared
                .caches
                .secrets
                .get_versioned(&key)
                .is_some_and(|(version, _)| version != input.version)
        })
    }

    async fn push_and_report(
        &self,
        attempt: &mut Attempt<'_>,
        spec: &Spec,
        interval: Duration,
        cancelled: &CancellationToken,
    ) -> Result<Outcome, ApiError> {
        let (object, stop, now) = (attempt.survey.object, attempt.survey.stop, self.shared.clock.now());
        let push = Box::pin(self.bounded(stop, attempt.push(spec)));
        let finished = Budget::current().interruptible(cancelled.cancelled(), push).await;
        attempt.skipped |= finished.is_none();
        let finished = finished.unwrap_or(Ok(Finished::Skipped));
        // The next push counts from the issue of a credential that had to wait, or from a random value that stayed.
        let since = attempt.run.oldest().or(attempt.drawn).unwrap_or(now);
        let status = match finished {
            Err(message) => {
                let names = Vec::from_iter(attempt.replaced.iter().map(String::as_str)).join(", ");
                let cause = match attempt.only_moved {
                    Some(_) if !names.is_empty() => format!("{MOVE_FAILED}{names}{REPLACED}"),
                    Some(_) => MOVE_FAILED.to_owned(),
                    None => String::new(),
                };
                return self.fail(attempt, &format!("{cause}{message}")).await;
            }
            Ok(Finished::Skipped) => json!({}),
            Ok(Finished::SourceDeleted(cleared)) => {
                let message = match cleared {
                    Cleared::Everything => "source secret deleted; provider secrets cleaned up",
                    Cleared::Partly => "source secret deleted; some provider secrets were not deleted",
                };
                self.report(object, (false, SOURCE_DELETED, message))
            }
            Ok(finished @ (Finished::Pushed | Finished::NoSource)) => {
                let message = match spec.update_policy {
                    UpdatePolicy::IfNotExists => SYNCED_IF_NOT_EXISTS,
                    _ if attempt.has_kept => PARTLY,
                    _ if attempt.skipped => KEPT,
                    _ => SYNCED,
                };
                let message = if matches!(finished, Finished::NoSource) {
                    self.event(&object.meta, Severity::Warning, "NoSource", NO_SOURCE);
                    format!("{}. {NO_SOURCE}", message.trim_end_matches('.'))
                } else {
                    message.to_owned()
                };
                let mut status = match self.expired(&attempt.survey.ledger) {
                    Some(message) => self.report(object, (false, EXPIRED, &message)),
                    None => self.report(object, (true, "Synced", &message)),
                };
                // An earlier time would look like that of a backup.
                status["refreshTime"] =
                    rfc3339(object.created.map_or(since, |created| since.max(created))).into();
                status["syncedResourceVersion"] = object.version().into();
                attempt.survey.ledger.complete(object.request());
                status
            }
        };
        attempt.save(status).await?;
        let wait = attempt.journal.current.wait_after(since, interval, self.shared.clock.now());
        Ok(if interval.is_zero() { Outcome::Done } else { Outcome::After(wait) })
    }

    async fn bounded<T>(
        &self,
        stop: &CancellationToken,
        work: impl Future<Output = Result<T, String>>,
    ) -> Result<T, String> {
        let finished = shutdown::within(CALL_GRACE, &*self.shared.clock, stop, work).await;
        finished.unwrap_or_else(|| Err(RemoteError::Stopping.into()))
    }

    async fn fail(&self, attempt: &mut Attempt<'_>, message: &str) -> Result<Outcome, ApiError> {
        let object = attempt.survey.object;
        // A shutdown is no failure of the object. Its push stays due.
        let status = if attempt.survey.stop.is_cancelled() {
            json!({})
        } else {
            tracing::warn!(push_secret = %object.meta.key(), error = message, "a PushSecret failed");
            Remark::Failed.record();
            // The message lists only the first errors, so it may or may not show the limit already.
            let limit =
                Budget::current().exceeded().map(String::from).filter(|limit| !message.contains(limit));
            let message = limit.map_or_else(|| message.to_owned(), |limit| format!("{message}: {limit}"));
            self.report(object, (false, ERRORED, &message))
        };
        attempt.save(status).await?;
        Ok(Outcome::Retry)
    }

    pub(super) fn event(&self, meta: &Meta, severity: Severity, reason: &str, message: &str) {
        let recorder = self.shared.recorder.with_source("pushsecret");
        recorder.record(&meta.reference(&PUSH_SECRETS), severity, reason, message);
    }

    /// Records the event and metric of a Ready condition, and returns its status patch.
    fn report(&self, object: &PushSecret, ready: (bool, &str, &str)) -> Json {
        let (meta, (_, reason, message)) = (&object.meta, ready);
        let severity = if matches!(reason, ERRORED | EXPIRED) { Severity::Warning } else { Severity::Normal };
        self.event(meta, severity, reason, message);
        let conditions = set_condition(&object.status.conditions, "Ready", ready, self.shared.clock.now());
        for condition in &conditions {
            self.metrics.condition(&meta.name, &meta.namespace, condition);
        }
        if conditions == object.status.conditions { json!({}) } else { json!({"conditions": conditions}) }
    }

    /// Caches a response of the API server. With an outdated status, the next reconcile would run a generator again.
    pub(super) fn write_through(&self, old: &PushSecret, response: &Json) -> Option<Arc<PushSecret>> {
        self.cache.write_through(kept(response, PushSecret::parse)?);
        // The watch now skips all events up to this version, including edits by others.
        self.changed(Some(old), self.cache.get(&old.meta.key()).as_deref());
        kept(response, PushSecret::parse).map(|kept| Arc::new(kept.object))
    }
}
