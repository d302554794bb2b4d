//! Schedules pushes, and maintains the conditions and the finalizers of PushSecrets and their stores.
//!
//! A deleted source causes no push, because it may be created again, so its values and the Ready condition stay until
//! the next push. With an interval of 0, each edit writes every value once, and a changed source causes no push.
//! Labels, `deletionPolicy` and annotations other than `force-sync` and `coffer.dev/adopt` do not count as edits.

use std::sync::Arc;
use std::time::Duration;

use coffer_model::eso::push_secret::store_id;
use coffer_model::eso::store::StoreKey;
use coffer_providers::budget::Budget;
use coffer_resolver::stores::Store;
use coffer_resolver::{CLUSTER_SECRET_STORES, SECRET_STORES};
use coffer_runtime::api::{ApiError, ObjectKey};
use coffer_runtime::events::{Reference, Severity};
use coffer_runtime::informer::Change;
use coffer_runtime::metrics::Registry;
use coffer_runtime::queue::{Outcome, Remark};
use coffer_types::time::rfc3339;
use serde_json::{Value as Json, json};
use tokio_util::sync::CancellationToken;

use super::import::import;
use super::orphaning::Cascade;
use super::queue::{PushSecrets, Task};
use super::reconcile::{Finished, Reconcile};
use super::remote::store_version;
use super::source;
use super::status::StatusWriter;
use super::stores::Stores;
use super::values::{GENERATOR_STATE_KEY, has_record};
use crate::api::conditions::set_condition;
use crate::api::object::{finalizer_patch, reference, retry};
use crate::cluster;
use crate::context::caches::SecretMeta;
use crate::context::metrics::KindMetrics;
use crate::context::shared::{FIELD_MANAGER, Shared};
use crate::context::watches::Watches;
use crate::context::{schedule, shutdown};
use crate::credential::act::notes;
use crate::push_record::error::Error;
use crate::push_record::ledger::Ledger;
use crate::push_record::object::{ERRORED, FINALIZER, PUSH_SECRETS, PushSecret, SOURCE_DELETED};

/// The finalizer that keeps a store until the PushSecrets that must delete from it are gone.
const STORE_FINALIZER: &str = "secretstore.externalsecrets.io/finalizer";
const EXPIRED: &str = "CredentialExpired";
const SYNCED: &str = "PushSecret synced successfully";
const UNCHANGED: &str = "Existing secrets in providers unchanged.";
const NO_SOURCE: &str = "No Secret matches spec.selector, so nothing was pushed.";
/// How long a remote call may continue at shutdown. The rest of the grace period is for recording the earlier
/// calls.
const CALL_GRACE: Duration = shutdown::GRACE.saturating_sub(Duration::from_secs(2));

pub(crate) struct Controller {
    shared: Arc<Shared>,
    all: PushSecrets,
    metrics: KindMetrics,
}

impl Controller {
    pub(crate) fn new(shared: Arc<Shared>, registry: &Registry) -> Arc<Self> {
        let metrics =
            KindMetrics::new(registry, "pushsecret_status_condition", "pushsecret_reconcile_duration");
        Arc::new(Self { all: PushSecrets::new(shared.clone()), shared, metrics })
    }

    /// Fills the cache until the operator stops.
    pub(crate) async fn watch(self: Arc<Self>, watches: Watches) {
        let changed =
            |change: Change<'_, PushSecret>| self.all.changed(change.old.as_deref(), change.new.as_deref());
        watches
            .run(PUSH_SECRETS.plural.to_owned(), &PUSH_SECRETS, &self.all.cache, PushSecret::parse, changed)
            .await;
    }

    pub(crate) fn store_changed(&self, change: &Change<'_, Store>) {
        self.all.store_changed(change);
    }

    pub(crate) fn secret_changed(&self, change: &Change<'_, SecretMeta>) {
        self.all.secret_changed(change);
    }

    /// Reconciles until `stop`. A deletion does not interrupt a push, whose entries must first reach the status.
    pub(crate) async fn run(self: Arc<Self>, stop: CancellationToken) {
        stop.run_until_cancelled(self.all.cache.wait_synced()).await;
        let running = self.all.queue.clone().run(stop.clone(), |work| {
            let controller = self.clone();
            let stop = stop.clone();
            async move { controller.perform(&work.key, &stop, &work.cancelled).await }
        });
        running.await;
    }

    /// Runs one task from the queue, and reports its failure.
    ///
    /// `stop` signals a shutdown. `cancelled` also signals a deletion of the object, which ends only the wait for a
    /// computation.
    async fn perform(&self, task: &Task, stop: &CancellationToken, cancelled: &CancellationToken) -> Outcome {
        let result = match task {
            Task::Push(key) => {
                let budget = self.shared.resolver.pool.budget(&key.namespace);
                let reconcile = Box::pin(budget.scope(self.reconcile(key, stop, cancelled)));
                shutdown::within(shutdown::GRACE, &*self.shared.clock, stop, reconcile).await
            }
            Task::StoreFinalizer(key) => {
                let updated = stop.run_until_cancelled(self.update_store_finalizer(key)).await;
                updated.map(|result| result.map(|()| Outcome::Done))
            }
        };

        let about = self.subject(task);
        let key = ObjectKey::new(&about.namespace, &about.name);
        result
            .unwrap_or(Ok(Outcome::Done))
            .inspect(|_| crate::api::object::updated(&self.shared, &about.kind, &key))
            .unwrap_or_else(|error| retry(&self.shared, &about, &error))
    }

    /// The object that `task` works on.
    fn subject(&self, task: &Task) -> Reference {
        match task {
            Task::Push(key) => {
                let object = self.all.cache.get(key);
                reference(&PUSH_SECRETS, key, object.as_ref().map_or("", |it| &it.meta.uid))
            }
            Task::StoreFinalizer(key) => {
                let resource = if key.cluster { &CLUSTER_SECRET_STORES } else { &SECRET_STORES };
                let store = self.shared.store(key);
                let uid = store.as_ref().map_or("", |it| &it.uid);
                reference(resource, &ObjectKey::new(&key.namespace, &key.name), uid)
            }
        }
    }

    /// Keeps [`STORE_FINALIZER`] on the store exactly while a PushSecret with `deletionPolicy: Delete` uses it.
    async fn update_store_finalizer(&self, key: &StoreKey) -> Result<(), ApiError> {
        let Some(store) = self.shared.store(key).filter(|store| self.shared.is_ours(store)) else {
            return Ok(());
        };
        let (resource, enabled) = if key.cluster {
            (&CLUSTER_SECRET_STORES, self.shared.settings.cluster_stores)
        } else {
            (&SECRET_STORES, self.shared.settings.secret_stores)
        };

        let needed = self.all.users_of(&store).iter().any(|object| object.deletes());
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

    /// Finalizes the cached PushSecret `key`, or pushes it if that is due, and updates its metrics.
    async fn reconcile(
        &self,
        key: &ObjectKey,
        stop: &CancellationToken,
        cancelled: &CancellationToken,
    ) -> Result<Outcome, ApiError> {
        let Some(cached) = self.all.cache.get(key) else {
            self.all.source_changes.forget(key);
            self.all.outages.remove(key);
            self.metrics.forget(&key.name, &key.namespace);
            return Ok(Outcome::Done);
        };

        // Another operator may serve it, so its status and its finalizer stay as they are.
        if self.shared.settings.ignores_cluster_stores() && cached.uses_cluster_stores() {
            return Ok(Outcome::Done);
        }

        let started = self.shared.clock.monotonic();
        for condition in &cached.status.conditions {
            self.metrics.condition(&key.name, &key.namespace, condition);
        }

        let imported = import(&self.shared, cached.clone()).await;
        let mut reconcile = Reconcile::new(&self.all, cached, imported, stop);
        let result = if reconcile.object().meta.is_deleting() {
            self.finalize(&mut reconcile).await
        } else {
            match self.push_if_due(&mut reconcile, cancelled).await {
                Ok(outcome) => self.watch_expiry(key, outcome).await,
                failed => failed,
            }
        };

        self.metrics.took(&key.name, &key.namespace, self.shared.clock.monotonic().saturating_sub(started));
        result
    }

    /// Pushes if the interval is over, the spec, a store or a source has changed, or the last push has failed.
    /// Otherwise returns the time until the next push.
    async fn push_if_due(
        &self,
        reconcile: &mut Reconcile<'_>,
        cancelled: &CancellationToken,
    ) -> Result<Outcome, ApiError> {
        let object = reconcile.object();
        let key = object.meta.key();
        let started = self.shared.clock.monotonic();

        // Update the finalizer. An invalid spec is only reported, and a status from a backup is first marked as
        // unsynced.
        reconcile.status.keep_finalizer(None).await?;
        if let Err(error) = &object.spec {
            return self.fail(reconcile, error).await.map(|_| Outcome::Done);
        }
        if object.is_restored() {
            // This object has pushed nothing yet, and its receipts are marked as restored only once.
            let unsynced = json!({"refreshTime": null, "syncedResourceVersion": null});
            return reconcile.status.save(unsynced).await.map(|()| Outcome::After(Duration::ZERO));
        }

        // Under an interval of 0, an edit of labels or of the deletion policy requests no push, and is just marked as
        // synced. `request` is a digest of the parts of the manifest that do request one, and each receipt records it.
        let has_pushed_request = object.request.is_some()
            && object.pushed().is_some()
            && !object.ledger.is_empty()
            && object.ledger.receipts().all(|it| it.request == object.request);
        let needs_no_push = has_pushed_request && !object.is_synced() && !object.has_failed();
        let status = if needs_no_push { json!({"syncedResourceVersion": object.version}) } else { json!({}) };
        // This also saves the receipts that were converted from ESO, an earlier release or a backup.
        reconcile.status.save(status).await?;

        // Look for a reason to push ahead of the schedule: a failure, a changed store, or a changed source or
        // interrupted push from before this process's first one. `mark_changed` notes that such a push is waiting.
        let until_due = object.next_push(self.shared.clock.now()).filter(|_| !needs_no_push);
        let is_waiting = until_due.is_some_and(|it| !it.is_zero());
        let has_missed_push = || {
            !self.all.source_changes.has_pushed(&key)
                && (is_waiting && self.missed_change(&object) || self.was_interrupted(&object))
        };
        if object.has_failed() || has_changed_store(&reconcile.observer.stores) || has_missed_push() {
            self.all.source_changes.mark_changed(&key);
        }

        // Push only if a wait is over, and otherwise return the shortest. The waits are for the schedule, for the rate
        // limit of pushes after a change, and for the next search for Secrets that newly match the label selector.
        let until_search = if is_waiting { self.search(&object, started).await } else { None };
        let until_change_is_pushed = self.all.source_changes.wait(&key, started);
        match until_due.into_iter().chain(until_change_is_pushed).chain(until_search).min() {
            Some(Duration::ZERO) => {}
            // Any other outcome would reset the backoff of a failing push.
            _ if object.has_failed() => return Ok(Outcome::Retry),
            wait => return Ok(wait.map_or(Outcome::Done, Outcome::After)),
        }

        // Push. A change that was waiting for this push keeps waiting if it fails.
        let has_changed = self.all.source_changes.begin(&key, started);
        let outcome = self.push(reconcile, cancelled).await;
        if has_changed && matches!(outcome, Ok(Outcome::Retry) | Err(_)) {
            self.all.source_changes.mark_changed(&key);
        }
        outcome
    }

    /// Requests a push if the label selector now matches a Secret that the last push did not read. Searches are
    /// rate-limited: if this one has to wait, it returns for how long.
    async fn search(&self, object: &PushSecret, now: Duration) -> Option<Duration> {
        let key = object.meta.key();
        let secret = object.spec.as_ref().ok()?.selector.secret.as_ref();
        let selector = secret.filter(|it| it.name.is_none())?.selector.as_ref()?.valid().ok()?;
        let wait = self.all.source_changes.search(&key, now)?;
        if !wait.is_zero() {
            return Some(wait);
        }

        let recorded =
            object.ledger.receipts().filter_map(|receipt| Some(receipt.input.as_ref()?.secret.clone()));
        let read = self.all.source_changes.names(&key).unwrap_or_else(|| recorded.collect());
        // If the list fails, the push repeats it and reports the error.
        if !source::names(&self.shared, object, selector).await.is_ok_and(|all| all.is_subset(&read)) {
            self.all.source_changes.mark_changed(&key);
        }
        None
    }

    /// Whether the last push may have stopped halfway. The status does not show that once the edit that caused the
    /// push has been undone.
    fn was_interrupted(&self, object: &PushSecret) -> bool {
        has_record(&self.shared, object)
            || object.request.is_some() && object.ledger.current().any(|it| it.request != object.request)
    }

    /// Whether a source Secret has changed since the last push, or may have been recreated after its deletion.
    fn missed_change(&self, object: &PushSecret) -> bool {
        if object.has_reason(SOURCE_DELETED) {
            return true;
        }
        let mut read = object.ledger.current().filter_map(|it| it.input.as_ref());
        read.any(|input| {
            let key = ObjectKey::new(&object.meta.namespace, &input.secret);
            let cached = self.shared.caches.secrets.get_versioned(&key);
            cached.is_some_and(|(version, _)| version != input.version)
        })
    }

    /// Runs a push, writes its result into the status, and returns when the next one is due.
    async fn push(
        &self,
        reconcile: &mut Reconcile<'_>,
        cancelled: &CancellationToken,
    ) -> Result<Outcome, ApiError> {
        let object = reconcile.object();
        let mut last_push = self.shared.clock.now();
        // A shutdown (`stop`) leaves the push a short time to finish, after which it ends with an error. `cancelled`
        // signals a shutdown too, or the PushSecret's deletion. It drops the push only while that waits for a
        // background thread or for memory from the reconcile's `Budget`, and the push then counts as skipped.
        let push = Box::pin(self.bounded(reconcile.observer.stores.stop, reconcile.push()));
        let finished = Budget::current().interruptible(cancelled.cancelled(), push).await;

        // Word the result. `report` records the event of a Ready condition, and returns its status patch.
        // `SourceDeleted` means that the source Secret that the spec names is gone. `NoSource` means that a label
        // selector matches no Secret, which leaves nothing to push or delete, and so is a success.
        let mut status = json!({});
        let mut success_message = None;
        match finished.unwrap_or(Ok(Finished::Skipped)) {
            Err(error) => return self.fail(reconcile, &error).await,
            Ok(Finished::Skipped) => {}
            Ok(Finished::SourceDeleted { is_complete }) => {
                let result = if is_complete {
                    "provider secrets cleaned up"
                } else {
                    "some provider secrets were not deleted"
                };
                let message = format!("source secret deleted; {result}");
                status = self.report(&object, (false, SOURCE_DELETED, &message));
            }
            Ok(Finished::NoSource) => {
                self.all.event(&object.meta, Severity::Warning, "NoSource", NO_SOURCE);
                success_message = Some(format!("{SYNCED}. {NO_SOURCE}"));
            }
            // `kept` says that an address keeps another value than the source's. If the values are generated and are
            // replaced at each refresh interval, `since` is when their current interval began. The next push counts
            // from then, so that a push in between does not postpone their replacement.
            Ok(Finished::Pushed { kept, since }) => {
                self.all.end_outage(&object);
                last_push = since.filter(|since| object.created <= Some(*since)).unwrap_or(last_push);
                success_message = Some(match object.replaces() {
                    false => format!("{SYNCED}. {UNCHANGED}"),
                    true if kept && object.writes_once() => format!(
                        "{SYNCED}. {UNCHANGED} To replace them with new values, change the force-sync annotation."
                    ),
                    true => SYNCED.to_owned(),
                });
            }
        }

        // After a success, the object counts as synced. It is Ready unless a pushed credential has expired.
        if let Some(message) = success_message {
            status = match self.expired(&reconcile.status.ledger) {
                Some(message) => self.report(&object, (false, EXPIRED, &message)),
                None => self.report(&object, (true, "Synced", &message)),
            };
            // A time before the object's creation would look like a status from a backup.
            status["refreshTime"] =
                rfc3339(object.created.map_or(last_push, |created| last_push.max(created))).into();
            status["syncedResourceVersion"] = object.version.as_str().into();
        }
        reconcile.status.save(status).await?;

        let wait = reconcile.status.current.wait_after(last_push, self.shared.clock.now());
        Ok(if object.interval.is_zero() { Outcome::Done } else { Outcome::After(wait) })
    }

    /// Deletes the pushed values of a deleted PushSecret if its policy and the kind of deletion call for that, and
    /// then removes its finalizer.
    async fn finalize(&self, reconcile: &mut Reconcile<'_>) -> Result<Outcome, ApiError> {
        let object = reconcile.object();
        let api = &self.shared.api;
        let meta = &object.meta;
        let cascade = if object.deletes() && meta.has_finalizer(FINALIZER) {
            self.all.deletions.cascade(api, meta).await?
        } else {
            Cascade::Orphans
        };

        if cascade == Cascade::Orphans {
            notes::leave(&self.shared, &object, &Vec::from_iter(object.ledger.receipts())).await?;
        } else {
            if cluster::make_way(&self.shared, &PUSH_SECRETS, &meta.key(), &meta.uid, FINALIZER).await? {
                return Ok(Outcome::Done);
            }

            // An orphaning deletion removes the owner from its GeneratorStates, so any that it still has rule one
            // out.
            let may_orphan =
                cascade == Cascade::Unknown && reconcile.run.states(GENERATOR_STATE_KEY).await?.is_empty();
            if let Err(error) =
                self.bounded(reconcile.observer.stores.stop, reconcile.delete(may_orphan)).await
            {
                return self.fail(reconcile, &error).await;
            }

            reconcile.status.save(json!({})).await?;
            if !reconcile.status.current.ledger.is_empty() {
                // The operator of another class deletes the rest, or a receipt has just been handed over.
                return Ok(Outcome::Retry);
            }
            reconcile.run.release(GENERATOR_STATE_KEY).await?;
        }

        reconcile.status.current.meta.set_finalizer(api, &PUSH_SECRETS, FINALIZER, false).await?;
        Ok(Outcome::Done)
    }

    /// Reports a pushed credential that has expired, or brings the next reconcile forward to its expiry. An earlier
    /// failure may say more, so it stays.
    async fn watch_expiry(&self, key: &ObjectKey, outcome: Outcome) -> Result<Outcome, ApiError> {
        let Some(object) = self.all.cache.get(key).filter(|it| !it.has_failed()) else { return Ok(outcome) };
        let wait = object.ledger.expiry().map(|(_, time)| schedule::span(self.shared.clock.now(), time));
        if let Some(message) = self.expired(&object.ledger) {
            if !object.has_reason(EXPIRED) {
                let status = self.report(&object, (false, EXPIRED, &message));
                StatusWriter::new(&self.all, object.clone()).save(status).await?;
            }
            return Ok(outcome);
        }
        Ok(match (outcome, wait) {
            (Outcome::Done, Some(wait)) => Outcome::After(wait),
            (Outcome::After(next), Some(wait)) => Outcome::After(next.min(wait)),
            _ => outcome,
        })
    }

    /// The Ready message for a pushed credential that has expired, if `ledger` has one.
    fn expired(&self, ledger: &Ledger) -> Option<String> {
        let (receipt, time) = ledger.expiry().filter(|(_, time)| *time <= self.shared.clock.now())?;
        Some(format!(
            "the credential that was pushed to {} expired at {}; replace it with updatePolicy Replace and a new \
             force-sync annotation",
            receipt.describe(),
            rfc3339(time)
        ))
    }

    /// Awaits `work`, but after `stop` only for [`CALL_GRACE`].
    async fn bounded<T>(
        &self,
        stop: &CancellationToken,
        work: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, Error> {
        let finished = shutdown::within(CALL_GRACE, &*self.shared.clock, stop, work).await;
        finished.unwrap_or(Err(Error::Stopping))
    }

    /// Reports `error` in the log, the events and the Ready condition, saves the receipts, and requests a retry.
    async fn fail(&self, reconcile: &mut Reconcile<'_>, error: &Error) -> Result<Outcome, ApiError> {
        let object = reconcile.object();
        let mut status = json!({});
        // A shutdown is no failure of the object. Its push stays due.
        if !reconcile.observer.stores.stop.is_cancelled() {
            let mut message = error.to_string();
            if self.shared.probes.sync_failed("PushSecret", &object.meta.key(), &message) {
                tracing::warn!(push_secret = %object.meta.key(), error = message, "a PushSecret failed");
            }
            Remark::Failed.record();
            if let Error::Source(cause) = error {
                self.all.event(&object.meta, Severity::Warning, "SourceFailed", &cause.to_string());
            }
            // The message lists only the first errors, so it may or may not show the limit already.
            if let Some(limit) =
                Budget::current().exceeded().map(String::from).filter(|it| !message.contains(it))
            {
                message = format!("{message}: {limit}");
            }
            if error.is_outage() {
                self.all.note_outage(&object);
            }
            // One event for each object is enough for an outage.
            if !error.is_outage() || object.status.conditions.iter().all(|it| it.message != message) {
                status = self.report(&object, (false, ERRORED, &message));
            }
        }
        reconcile.status.save(status).await?;
        Ok(Outcome::Retry)
    }

    /// Records the event and metric of a Ready condition, and returns its status patch.
    fn report(&self, object: &PushSecret, ready: (bool, &str, &str)) -> Json {
        let meta = &object.meta;
        let (is_ready, reason, message) = ready;
        let severity = if matches!(reason, ERRORED | EXPIRED) { Severity::Warning } else { Severity::Normal };
        self.all.event(meta, severity, reason, message);
        if is_ready {
            self.shared.probes.syncs.succeeded(&crate::context::probes::subject("PushSecret", &meta.key()));
        }

        let conditions = set_condition(&object.status.conditions, "Ready", ready, self.shared.clock.now());
        for condition in &conditions {
            self.metrics.condition(&meta.name, &meta.namespace, condition);
        }
        if conditions == object.status.conditions { json!({}) } else { json!({"conditions": conditions}) }
    }
}

/// Whether a selected store is new or was edited since the last push, or a receipt that the spec no longer wants keeps
/// one from being deleted.
fn has_changed_store(stores: &Stores<'_>) -> bool {
    let ledger = &stores.object.ledger;
    let is_recorded = |store: &Arc<Store>| {
        let id = store_id(&store.key);
        let version = store_version(store);
        ledger.current().any(|receipt| {
            receipt.store == id && receipt.store_version.as_ref().is_none_or(|it| *it == version)
        })
    };
    ledger.current().next().is_some() && !stores.selected.iter().all(is_recorded)
        || ledger.receipts().any(|it| it.stale && stores.get(&it.store).is_some_and(|store| store.deleting))
}
