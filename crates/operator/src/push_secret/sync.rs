//! One push of a PushSecret.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use coffer_model::eso::push_secret::{Spec, UpdatePolicy, store_id};
use coffer_providers::budget::Budget;
use coffer_providers::contract::{Found, SourceSecret};
use coffer_resolver::stores::Store;
use coffer_runtime::api::{ApiError, ObjectKey};
use coffer_runtime::events::Severity;
use coffer_types::time::Timestamp;
use serde_json::{Value as Json, json};
use tokio_util::sync::CancellationToken;

use super::batch::{Incomplete, batches};
use super::cleanup::{Cleared, LEFT, deletion_failed};
use super::controller::Controller;
use super::copies::Tokens;
use super::early::{Served, Turn};
use super::entries::Write;
use super::generated::{Origin, Outlook};
use super::journal::Journal;
use super::ledger::{Key, Location, Record, SIZE_LIMIT};
use super::locks::Claimant;
use super::ownership::{Rules, Standing, Step, differs};
use super::remote::{Remote, RemoteError};
use super::seed::Unversioned;
use super::survey::Survey;
use super::{
    PUSH_SECRETS, PushSecret, blanks, blocked, circle, conflict, copies, draws, guards, interval, seed,
    source, undo, unverifiable,
};
use crate::generator::Run;
use crate::generator_state::Holder;
use crate::notify::request_refresh;

pub(super) const SOURCE_DELETED: &str = "SourceDeleted";
const CONFLICT: &str = "Conflict";
const MIXED: &str = "MixedValues";
/// Keeps the condition readable, and small when thousands of entries fail.
const LISTED_ERRORS: usize = 3;

pub(super) enum Finished {
    Pushed,
    /// The label selector matches no Secret.
    NoSource,
    SourceDeleted(Cleared),
    /// Nothing is left to do, or no store or generator of this operator's class is involved.
    Skipped,
}

/// Errors are messages for the Ready condition.
pub(super) struct Attempt<'a> {
    pub(super) controller: &'a Controller,
    pub(super) survey: Survey<'a>,
    pub(super) journal: Journal<'a>,
    pub(super) claimant: Claimant<'a>,
    /// The records of the current entries.
    pub(super) wanted: BTreeSet<Key>,
    /// Whether a deletion was sent, whatever its result.
    pub(super) retracted: bool,
    pub(super) run: Run,
    /// Whether a write was sent, whatever its result.
    pub(super) wrote: bool,
    /// Whether an entry may have kept an older value.
    pub(super) skipped: bool,
    /// Whether a changed source was not written over a value that may have been rotated.
    pub(super) has_kept: bool,
    /// Whether a deletion may have been an orphaning one, so that values are passed on but not deleted.
    pub(super) may_orphan: bool,
    /// The stores that lead elsewhere, if nothing else causes the push. The others keep the values that they have.
    pub(super) only_moved: Option<BTreeSet<String>>,
    /// Those among them that are new, or whose addresses have stayed the same, as in another account.
    pub(super) replaced: BTreeSet<String>,
    /// When the oldest of the values of a periodic random template was rendered.
    pub(super) drawn: Option<Timestamp>,
    /// Whether the template calls a random function. Known once it is rendered.
    is_random: bool,
    /// The records that still need the store's version.
    pub(super) unversioned: Vec<Unversioned>,
    /// The ExternalSecrets whose refresh was requested.
    notified: BTreeSet<ObjectKey>,
    /// The bytes that new records may take.
    room: usize,
    started: Timestamp,
}

/// One write, with its address.
pub(super) struct Item<'s> {
    pub(super) source: &'s SourceSecret,
    pub(super) write: Write<'s>,
    pub(super) location: Location,
}

/// The address, the source and the entry of an [`Item`].
pub(super) type ItemId = (Location, String, String);

/// A write that has passed all checks.
struct Due<'i> {
    item: &'i Item<'i>,
    /// Present if the value is absent, or an edit replaces it under an interval of 0. It has to be in the status before the write.
    intent: Option<Record>,
    receipt: Record,
    /// Whether the receipt needs the store's version after the write.
    needs_version: bool,
    earlier_version: Option<String>,
}

/// The result of the checks of one entry, unless they fail.
enum Settled<'i> {
    Skipped,
    /// It waits for an ExternalSecret, with this message.
    Waiting(String),
    Due(Box<Due<'i>>),
}

impl Item<'_> {
    pub(super) fn id(&self) -> ItemId {
        (self.location.clone(), self.source.name.clone(), self.write.entry.id())
    }

    /// A message if this replaces the whole secret with keys that lack the property of `part`.
    fn erases(&self, part: &Self) -> Option<String> {
        let (whole, at) = (&self.location, &part.location);
        let is_erased = whole != at
            && whole.encloses(at)
            && self.write.entry.route.secret_key.is_empty()
            && !self.write.data.contains_key(&part.write.entry.route.remote_ref.property);
        is_erased.then(|| {
            format!(
                "the entry for {} would erase {}; use another remote key for one of them",
                whole.address, at.address
            )
        })
    }
}

impl<'a> Attempt<'a> {
    pub(super) fn new(
        controller: &'a Controller,
        object: &'a Arc<PushSecret>,
        stop: &'a CancellationToken,
    ) -> Self {
        Self {
            controller,
            survey: Survey::new(&controller.shared, object, stop),
            journal: Journal::new(controller, object.clone()),
            claimant: Claimant { claims: &controller.claims, owner: object.meta.key() },
            wanted: BTreeSet::new(),
            retracted: false,
            run: Run::new(&controller.shared, object.meta.reference(&PUSH_SECRETS), Holder::Stores),
            wrote: false,
            skipped: false,
            has_kept: false,
            may_orphan: false,
            only_moved: None,
            replaced: BTreeSet::new(),
            drawn: None,
            is_random: false,
            unversioned: Vec::new(),
            notified: BTreeSet::new(),
            room: 0,
            started: controller.shared.clock.now(),
        }
    }

    /// Keeps the credentials valid that may be in the values of `records`, which are dropped while the values stay.
    pub(super) async fn leave(&self, records: &[Record]) -> Result<(), String> {
        let is_replaced = |record: &Record| {
            let written = |at: &Location| {
                let mut wanted = self.survey.ledger.near(at).filter(|it| self.wanted.contains(&it.key()));
                wanted.any(|it| {
                    it.standing.is_receipt() && it.location.as_ref().is_some_and(|it| it.encloses(at))
                })
            };
            record.location.as_ref().is_some_and(written)
        };
        let staying: Vec<&Record> = records.iter().filter(|record| !is_replaced(record)).collect();
        let left = copies::leave(self.survey.view, self.survey.object, &staying).await;
        left.map_err(|error| format!("could not update the generator states of its source: {error}"))?;
        self.leave_generated(records).await
    }

    /// [`Self::leave`] for the credentials that this PushSecret has generated.
    pub(super) async fn leave_generated(&self, records: &[Record]) -> Result<(), String> {
        if !records.iter().any(|record| Standing::Equal < record.standing) {
            return Ok(());
        }
        let left = self.run.leave(source::GENERATOR_STATE_KEY).await;
        left.map_err(|error| format!("could not update its generator states: {error}"))
    }

    /// Writes the ledger and `fields` to the status.
    pub(super) async fn save(&mut self, fields: Json) -> Result<(), ApiError> {
        self.journal.save(&self.survey.ledger, &self.wanted, fields).await
    }

    pub(super) async fn push(&mut self, spec: &Spec) -> Result<Finished, String> {
        let (controller, object) = (self.controller, self.survey.object);
        let (shared, meta) = (&controller.shared, &object.meta);
        self.survey.ledger.exempt_removed(spec);
        // Stores come first, so that a generator never runs without a destination.
        let (stores, unresolved) = self.survey.stores(spec);
        if stores.is_empty() {
            return summary(unresolved).map(|()| Finished::Skipped);
        }
        if self.survey.stop.is_cancelled() {
            return Err(RemoteError::Stopping.into());
        }
        let mut secrets = match source::read(shared, object, &spec.selector, &mut self.run).await {
            Ok(source::Found::Secrets(secrets, versions)) => {
                (self.survey.versions, self.survey.is_pushing) = (versions, true);
                secrets
            }
            Ok(source::Found::OtherClass) => return Ok(Finished::Skipped),
            Ok(source::Found::Absent) => return self.source_absent(spec).await,
            Err(error) => return Err(self.source_failed(&error)),
        };
        controller.followed.read(&meta.key(), secrets.iter().map(|secret| secret.name.clone()).collect());
        object.check_rotation(!self.run.revocable().is_empty())?;
        self.render(spec, &mut secrets).await?;
        self.survey.locate_legacy().await;
        let has_tokens = self.survey.versions.values().any(|read| read.tokens.has_names());
        let updated = self.journal.keep_finalizer(Some(has_tokens)).await;
        updated.map_err(|error| format!("could not update the finalizer: {error}"))?;
        if has_tokens {
            // Otherwise each push would extend the time of a record whose value it keeps.
            self.survey.ledger.assume(&Tokens::unknown(object, self.started));
        }
        self.survey.ledger.shelf.expire(self.started);
        self.room = self.survey.ledger.room();
        let mut rules = object.rules(spec);
        if object.may_mix(rules) {
            summary(unresolved.clone())?;
            let outlook = self.outlook(&stores, &secrets, rules).await;
            rules = outlook
                .and_then(|outlook| outlook.rules(rules, |at| blocked(shared, at)))
                .map_err(|error| set_failed(&error))?;
        }
        let served = object.served(&self.survey.ledger, interval(spec)?, self.started);
        let mut turns = Vec::from_iter(served.iter().flat_map(Served::turns));
        let last = turns.pop();
        for turn in turns {
            summary(unresolved.clone())?;
            self.push_all(&stores, &secrets, rules, Some(turn)).await?;
        }
        self.announce_replacement(rules).await?;
        let pushed = self.push_all(&stores, &secrets, rules, last).await;
        let pushed = summary(unresolved.into_iter().chain(pushed.err()).collect());
        // The values may now differ from each other and from their records. With an interval of 0, intents show that.
        if pushed.is_err() && self.wrote && object.request().is_none() {
            self.survey.ledger.unsettle();
        }
        pushed?;
        // As upstream, a selector that matches no Secret deletes nothing.
        if secrets.is_empty() {
            return Ok(Finished::NoSource);
        }
        self.survey.check_selectors(spec, &secrets, &self.wanted).await?;
        if let Some(message) = self.survey.only_copy(rules, &self.wanted) {
            controller.event(meta, Severity::Warning, LEFT, &message);
            return Ok(Finished::Pushed);
        }
        let stale = self.survey.retire_except(&self.wanted);
        if !object.deletes() {
            if stale.iter().any(copies::is_copy) {
                self.save(json!({}))
                    .await
                    .map_err(|error| format!("could not update the status: {error}"))?;
            }
            self.leave(&stale).await?;
            for record in &stale {
                self.survey.ledger.shelve(record, self.started);
                self.survey.ledger.remove(record);
            }
            return Ok(Finished::Pushed);
        }
        let cleared = self.retract(&stale, &secrets).await;
        if self.retracted {
            // Two addresses can name one value in ways that no writer reveals, so restore what went missing.
            let policy = if rules.adopt { rules.policy } else { UpdatePolicy::IfNotExists };
            let skipped = self.skipped;
            self.push_all(&stores, &secrets, Rules { policy, ..rules }, None).await?;
            self.skipped = skipped;
        }
        cleared.map(|_| Finished::Pushed).map_err(|error| deletion_failed(&error))
    }

    /// Records that force-sync replaces several generated values. Otherwise, if it were undone and the operator
    /// stopped between two writes, the values would stay different.
    async fn announce_replacement(&mut self, rules: Rules) -> Result<(), String> {
        let (object, mut ledger) = (self.survey.object, self.survey.ledger.clone());
        let is_forced =
            object.origin.as_ref().is_some_and(|it| ledger.records().any(|record| it.replaces(record)));
        if !is_forced || rules.leaves_values() || ledger.outdate() < 2 {
            return Ok(());
        }
        self.survey.ledger = ledger;
        let saved = self.save(json!({"syncedResourceVersion": null})).await;
        saved.map_err(|error| format!("could not record the replacement before it began: {error}"))
    }

    async fn render(&mut self, spec: &Spec, secrets: &mut [SourceSecret]) -> Result<(), String> {
        let (controller, object) = (self.controller, self.survey.object);
        let (shared, meta, interval) = (&controller.shared, &object.meta, interval(spec)?);
        let Some(template) = &spec.template else { return Ok(()) };
        let texts = shared.resolver.template_sources(&meta.namespace, Some(template)).await?;
        self.is_random = shared.resolver.makes_credential(template, &texts).await;
        if self.is_random && object.origin.is_none() && object.origin_if_random.is_some() {
            return Err("a source of templateFrom has changed during the push".to_owned());
        }
        if interval.is_zero() || !self.is_random {
            return source::render_with(shared, template, texts, secrets).await?;
        }
        let owner = (&meta.uid, object.version(), texts.digest(template));
        let inputs: Vec<u64> = secrets.iter().map(|source| draws::input(&owner, source)).collect();
        source::render_with(shared, template, texts, secrets).await??;
        let rendered = inputs.into_iter().zip(secrets);
        self.drawn = controller.draws.repeat(&meta.key(), rendered, (self.started, interval));
        Ok(())
    }

    async fn push_all(
        &mut self,
        stores: &[Arc<Store>],
        secrets: &[SourceSecret],
        rules: Rules,
        turn: Option<Turn<'_>>,
    ) -> Result<(), String> {
        let mut errors = Vec::new();
        for store in stores.iter().take(if secrets.is_empty() { 0 } else { stores.len() }) {
            let id = store_id(&store.key);
            if self.only_moved.as_ref().is_some_and(|moved| !moved.contains(&id)) {
                let kept = self.survey.ledger.records().filter(|record| record.store == id && !record.stale);
                self.wanted.extend(kept.map(Record::key));
                continue;
            }
            match self.survey.open(&id).await {
                Ok(remote) => {
                    let _charge = Budget::current().temporary();
                    let mut items = self.items(store, &remote, secrets, &mut errors).await;
                    match colliding_sources(&remote, &items, !self.survey.object.seeds()) {
                        Some(message) => errors.push(message),
                        None => {
                            turn.iter().for_each(|turn| turn.select(&mut items));
                            self.push_to(&remote, &items, rules, &mut errors).await;
                        }
                    }
                    for (at, why) in std::mem::take(&mut self.survey.mixture).warnings() {
                        let message = format!("wrote {}, but {why}", at.address);
                        self.controller.event(&self.survey.object.meta, Severity::Warning, MIXED, &message);
                    }
                    // Each write of a property changes the version of the others.
                    let unversioned = std::mem::take(&mut self.unversioned);
                    Box::pin(seed::record_versions(&mut self.survey, &remote, &items, unversioned)).await;
                }
                Err(error) => errors.push(error),
            }
        }
        summary(errors).map_err(|error| set_failed(&error))
    }

    /// Inspects every address before any is written. Each value that stays gets a record with an origin, because
    /// force-sync is noticed only against one, and it is the way out if the outlook fails the push.
    async fn outlook(
        &mut self,
        stores: &[Arc<Store>],
        secrets: &[SourceSecret],
        rules: Rules,
    ) -> Result<Outlook, String> {
        let (mut outlook, run) = (Outlook::default(), self.attempt_id());
        if let Some(origin) = self.origin(String::new()).filter(|_| rules.leaves_values()) {
            self.survey.ledger.attribute(&origin);
        }
        for store in stores {
            let remote = self.survey.open(&store_id(&store.key)).await?;
            let (_charge, mut errors) = (Budget::current().temporary(), Vec::new());
            let items = self.items(store, &remote, secrets, &mut errors).await;
            summary(errors)?;
            for Item { source, write, location } in &items {
                write.check_key()?;
                let found = remote.inspect(source, write).await?;
                undo::resume(&mut self.survey, &self.controller.cache, &remote, (source, write), location)
                    .await?;
                let prior = self.survey.ledger.best(location);
                outlook.add(rules, (location, &write.entry), prior, found, &run);
                if prior.is_none() && matches!(rules.after_reading(None, found), Step::Skip(_)) {
                    let mut record =
                        Record::new(&remote.id, &write.entry, Some(location.clone()), Standing::Skipped);
                    record.origin = self.origin(String::new());
                    self.admit(&record)?;
                    self.survey.ledger.put(record);
                }
            }
        }
        Ok(outlook.among(rules, self.survey.object.origin.as_ref(), self.survey.records()))
    }

    /// The time of the generator's run, which stays the same in the retries that deliver its values. Without a
    /// generator, each attempt is a run.
    fn run_id(&self) -> String {
        self.run.oldest().unwrap_or(self.started).to_string()
    }

    /// Like [`Self::run_id`], but a random template can give other values in each attempt.
    fn attempt_id(&self) -> String {
        if self.is_random { self.started.to_string() } else { self.run_id() }
    }

    async fn items<'s>(
        &self,
        store: &Arc<Store>,
        remote: &Remote,
        secrets: &'s [SourceSecret],
        errors: &mut Vec<String>,
    ) -> Vec<Item<'s>> {
        let mut items = Vec::new();
        for source in secrets {
            let writes = self.survey.writes(store, source).await.map_err(|error| errors.push(error));
            for write in writes.unwrap_or_default() {
                match remote.locate(&write.entry).await {
                    Ok(location) => {
                        self.claimant.claim(&location);
                        items.push(Item { source, write, location });
                    }
                    Err(error) => errors.push(remote.write_failed(&write, &error)),
                }
            }
        }
        items
    }

    async fn push_to(&mut self, remote: &Remote, items: &[Item<'_>], rules: Rules, errors: &mut Vec<String>) {
        let (mut absent, mut intents, incomplete) = (Vec::new(), Vec::new(), Incomplete::among(items));
        errors.extend(Box::pin(self.survey.find_rotated(remote, items)).await.err());
        for batch in batches(items, remote.joins_properties()) {
            let _guard = self.controller.locks.acquire(remote.lock_name(&batch[0].location)).await;
            let mut due = self.settle_all(remote, &batch, rules, errors).await;
            due.retain(|Due { item, .. }| !incomplete.withholds(&item.source.name, &item.location));
            if due.iter().any(|due| due.intent.is_some()) {
                absent.push(due.iter().map(|due| due.item).collect::<Vec<_>>());
                intents.extend(due.into_iter().filter_map(|due| due.intent));
            } else {
                self.deliver(remote, due, errors).await;
            }
        }
        if absent.is_empty() {
            return;
        }
        // The working ledger gets an intent only when its write starts, so the next save withdraws the others.
        let mut announced = self.survey.ledger.clone();
        intents.into_iter().for_each(|intent| announced.put(intent));
        if let Err(error) = self.journal.save(&announced, &self.wanted, json!({})).await {
            errors.push(format!("could not record the entries before writing them: {error}"));
            return;
        }
        for batch in absent {
            let _guard = self.controller.locks.acquire(remote.lock_name(&batch[0].location)).await;
            // It is inspected again, because something may have appeared since.
            let due = self.settle_all(remote, &batch, rules, errors).await;
            self.deliver(remote, due, errors).await;
        }
    }

    /// The writes of `batch`, without those of a source for which one entry has failed.
    async fn settle_all<'i>(
        &mut self,
        remote: &Remote,
        batch: &[&'i Item<'i>],
        rules: Rules,
        errors: &mut Vec<String>,
    ) -> Vec<Due<'i>> {
        let (mut all, mut failed) = (Vec::new(), BTreeSet::new());
        for item in batch {
            match self.settle(remote, item, rules).await {
                Ok(Settled::Skipped) => {}
                Ok(Settled::Due(due)) => all.push(*due),
                // A wait permits one attempt, which would be spent on a write that another wait drops.
                Ok(Settled::Waiting(message)) => errors.push(message),
                Err(error) => {
                    failed.insert(&item.source.name);
                    errors.push(error);
                }
            }
        }
        all.retain(|due| !failed.contains(&due.item.source.name));
        all
    }

    /// Skips one entry, or returns its write. The caller holds the lock of the remote secret until that is done.
    async fn settle<'i>(
        &mut self,
        remote: &Remote,
        item: &'i Item<'i>,
        rules: Rules,
    ) -> Result<Settled<'i>, String> {
        let Item { source, write, location } = item;
        let mut record = Record::new(&remote.id, &write.entry, Some(location.clone()), Standing::Intended);
        let input = self.survey.input(source);
        // A replacement writes all values in each attempt, while the retry of a first push only completes them.
        let run = if rules.leaves_values() { self.run_id() } else { self.attempt_id() };
        (record.origin, record.input) = (self.origin(run), Some(input.clone()));
        let due = self.run.due().map(Timestamp::as_second);
        let terms = self.run.credentials().unwrap_or_default().into_values().filter_map(|it| it.term);
        let expires = terms.map(|term| term.expires.as_second()).min();
        record.origin.iter_mut().for_each(|origin| (origin.due, origin.expires) = (due, expires));
        let tokens = self.survey.versions.get(&source.name).map(|read| read.tokens.clone());
        record.tokens.clone_from(&tokens);
        record.source_owner = self.survey.versions.get(&source.name).and_then(|read| read.owner.clone());
        self.admit(&record)?;
        write.check_key()?;
        undo::resume(&mut self.survey, &self.controller.cache, remote, (source, write), location).await?;
        let known = seed::claim(&mut self.survey, remote, (source, write), location).await?;
        if let Some(known) = &known
            && Box::pin(self.keeps(remote, item, known, &record)).await?
        {
            return Ok(Settled::Skipped);
        }
        let (claim, mut inspected) = ((location, known.as_ref(), rules), None);
        if let Some(circle::Obstacle { message, outdated }) =
            Box::pin(circle::obstacle(&mut self.survey, remote, (source, write), claim, &mut inspected))
                .await?
        {
            for reader in outdated.iter().filter(|reader| self.notified.insert(reader.key.clone())) {
                if let Err(error) = Box::pin(request_refresh(&self.controller.shared, reader)).await {
                    tracing::warn!(external_secret = %reader.key, %error, "cannot request a refresh for a push");
                }
            }
            return Ok(Settled::Waiting(message));
        }
        let read_back = circle::read_back(&mut self.survey, (source, &write.entry), location, known.as_ref());
        record.read_back = Box::pin(read_back).await;
        record.identity = known.as_ref().and_then(|known| known.identity.clone());
        record.store_version = Some(remote.store_version.clone());
        record.replica = known.as_ref().is_some_and(|known| known.replica);
        record.version = known.as_ref().and_then(|known| known.version.clone());
        record.recipe = known.as_ref().and_then(|known| known.recipe.clone());
        record.recognized = known.as_ref().is_some_and(|known| known.recognized);
        let stated =
            known.as_ref().and_then(|known| known.restated.as_ref().or(known.entry.metadata.as_ref()));
        record.restated = stated.filter(|it| Some(*it) != write.entry.metadata.as_ref()).cloned();
        let earlier = known.as_ref().and_then(|known| known.origin.as_ref());
        let earlier_due = earlier.and_then(|origin| origin.due);
        let unchanged = self.survey.object.origin.clone().map(|origin| origin.continuing(earlier));
        let prior = known.as_ref().map(|known| known.standing);
        let own = known.as_ref().filter(|it| it.key() == record.key());
        let unsettled = own.and_then(|it| self.survey.unsettled(it, &write.entry, source));
        let (controller, object) = (self.controller, self.survey.object);
        // A Kubernetes Secret has no history, so its deletion would also destroy the keys that others have added.
        let is_secret = guards::may_be_kubernetes_secret(self.survey.view, location);
        let is_whole_secret = is_secret && location.address.part.is_empty();
        // Someone may write between the last periodic push and the deletion. The read is spared where a push has to
        // come first, which an edit of a generator's deletionPolicy does not cause.
        let is_versioned =
            remote.has_versions() && !is_secret && (object.deletes() || object.origin.is_some());
        // Until its version is read, only an equal source shows that the value is still ours.
        let unread = ((object.writes_once() || is_whole_secret || is_versioned) && remote.compares())
            .then(String::new);
        let mut is_equal = false;
        let step = match rules.without_reading(prior).filter(|_| !blanks::may_erase(write, rules)) {
            Some(step) => step,
            None => {
                let found = match inspected {
                    Some(found) => found,
                    None => remote.inspect(source, write).await?,
                };
                is_equal = matches!(found, Found::Equal | Found::Marked { equal: true });
                if differs(found) {
                    // Under the new input, the next push would take the old value for another writer's change.
                    record.input = known.as_ref().and_then(|known| known.input.clone());
                }
                if !is_equal {
                    // Unless it is written below, the store keeps the credentials that it has.
                    let none = || tokens.as_ref().map(|_| Tokens::default());
                    record.tokens = known.as_ref().map_or_else(none, |known| known.tokens.clone());
                }
                // `rules` also has IfNotExists while a push under Replace restores what went missing.
                let policy = object.spec.as_ref().map_or(rules.policy, |spec| spec.update_policy);
                let mut prior = None;
                if let Some(mut known) = known {
                    known.standing =
                        seed::standing(&self.survey, remote, &known, (policy, &input, found)).await?;
                    prior = Some(known.standing);
                    // Saved at once, because the next change of the source would hide it.
                    self.survey.ledger.put(Record { wait: None, ..known });
                }
                if let Some(message) =
                    conflict::obstacle(&controller.cache, object, location, (rules, prior, found))
                {
                    // The record shows that the address is wanted, so the other PushSecret hands it over.
                    let standing = prior.unwrap_or(Standing::Skipped);
                    // For a generator, a record of an absent value would mean that it was deleted.
                    if prior.is_some() || found != Found::Absent || object.origin.is_none() {
                        self.survey.ledger.put(Record { standing, origin: unchanged, ..record });
                    }
                    return Err(message);
                }
                let step = rules.after_reading(prior, found);
                if let Some(message) = remote.valueless(&write.entry, location, (step, found)).await? {
                    return Err(message);
                }
                if matches!(step, Step::Skip(_)) {
                    self.survey.keep(remote, source, location, found);
                }
                blanks::check(remote, write, (rules, step, found)).await.map(|()| step)?
            }
        };
        remote.check().map_err(|error| remote.write_failed(write, &error))?;
        let is_watched = matches!(step, Step::Skip(Standing::Equal) | Step::Write(Standing::Equal))
            && remote.has_versions();
        let standing = match step {
            Step::Block => return Err(blocked(self.survey.view, location)),
            Step::Unverifiable => return Err(unverifiable(&location.address)),
            Step::Skip(standing) => {
                // Otherwise Replace skips only a value that is equal.
                self.skipped |= rules.leaves_values();
                let mut record = Record { standing, origin: unchanged, ..record };
                if let Some(origin) = &mut record.origin {
                    (origin.due, origin.expires) =
                        if is_equal { (due, expires) } else { (earlier_due, origin.expires) };
                }
                if is_equal && standing.is_receipt() && record.identity.is_none() {
                    // The write was interrupted before it read one.
                    record.identity = remote.written_identity(&write.entry).await?;
                }
                if object.writes_once() && standing.is_receipt() {
                    // The receipt of a periodic push may have none, and would then cover a later edit.
                    record.version = record.version.or_else(|| unread.clone());
                }
                if is_watched
                    || is_equal && standing.is_receipt() && unread.is_some() && record.version <= unread
                {
                    let earlier = record.version.clone();
                    self.unversioned.push(Unversioned { item: item.id(), record: record.clone(), earlier });
                }
                self.survey.ledger.put(record);
                return Ok(Settled::Skipped);
            }
            Step::Create => {
                (record.replica, record.version) = (remote.is_named_as(&write.entry, source), unread.clone());
                record.tokens.clone_from(&tokens);
                Standing::Created
            }
            Step::Write(standing) => standing,
        };
        let intent = (step == Step::Create).then(|| record.clone()).or(unsettled);
        let version =
            if is_watched { record.version.clone() } else { unread.filter(|_| standing.is_receipt()) };
        let needs_version = is_watched || version.is_some();
        let (recipe, earlier_version) = (object.receipt_recipe().cloned(), record.version.clone());
        let receipt = Record { standing, input: Some(input), recipe, version, tokens, ..record };
        Ok(Settled::Due(Box::new(Due { item, intent, receipt, needs_version, earlier_version })))
    }

    /// Writes `all` in one request, and records the result.
    async fn deliver(&mut self, remote: &Remote, all: Vec<Due<'_>>, errors: &mut Vec<String>) {
        let (cache, object) = (&self.controller.cache, self.survey.object);
        for Due { item, intent, .. } in &all {
            intent.iter().for_each(|intent| self.survey.ledger.put(intent.clone()));
            self.warn(conflict::contested(cache, object, &item.location, &item.write.entry));
            self.wrote = true;
        }
        let items: Vec<&Item<'_>> = all.iter().map(|due| due.item).collect();
        let delivered = match items[..] {
            [] => return,
            [only] => remote.deliver(only.source, &only.write).await.map(Some),
            _ => remote.deliver_all(&items).await.map(|()| None),
        };
        for Due { item, intent, mut receipt, needs_version, earlier_version: earlier } in all {
            let Item { source, write, location } = item;
            match &delivered {
                Ok(location) => receipt.location = location.clone().or(receipt.location),
                Err(error) => {
                    // An intent that outlived its write would claim whatever someone else creates there later.
                    if let Some(intent) = intent.filter(|it| it.standing == Standing::Intended)
                        && remote.inspect(source, write).await == Ok(Found::Absent)
                    {
                        self.survey.ledger.remove(&intent);
                    }
                    if let Some(mut known) = self.survey.ledger.get(&receipt.key()).cloned() {
                        known.origin.iter_mut().for_each(Origin::unsettle);
                        self.survey.ledger.put(known);
                    }
                    errors.push(remote.write_failed(write, error));
                    continue;
                }
            }
            if receipt.restated.is_some() {
                match remote
                    .withdraw_settings(&write.entry.with_metadata(receipt.restated.clone()), &write.entry)
                    .await
                {
                    Ok(()) => receipt.restated = None,
                    Err(error) => errors.push(remote.write_failed(write, &error)),
                }
            }
            self.survey.mixture.add(&source.name, location);
            // Without an identity, the receipt would cover any later secret of this name.
            match remote.written_identity(&write.entry).await {
                Ok(identity) => receipt.identity = identity.or(receipt.identity),
                Err(error) if receipt.identity.is_none() => errors.push(error.into()),
                Err(_) => {}
            }
            // Only the deletion of a value that comes from a Secret, and has no version, needs to know.
            let is_compared = object.deletes() && object.origin.is_none() && receipt.version.is_none();
            if is_compared && remote.compares() && !remote.shows_changes() {
                let found = remote.inspect(source, write).await;
                receipt.recognized = found.map_or(receipt.recognized, |found| {
                    matches!(found, Found::Equal | Found::Marked { equal: true })
                });
            }
            self.unversioned.extend(needs_version.then(|| Unversioned {
                item: item.id(),
                record: receipt.clone(),
                earlier,
            }));
            self.wanted.insert(receipt.key());
            self.survey.ledger.put(receipt);
        }
    }

    fn origin(&self, run: String) -> Option<Origin> {
        self.survey.object.origin.clone().map(|origin| origin.in_run(run))
    }

    fn warn(&self, conflict: Option<String>) {
        if let Some(message) = conflict {
            self.controller.event(&self.survey.object.meta, Severity::Warning, CONFLICT, &message);
        }
    }

    /// Notes that the address of `record` is wanted, and reserves room for a record that is new.
    fn admit(&mut self, record: &Record) -> Result<(), String> {
        let key = record.key();
        match self.survey.ledger.get(&key).cloned() {
            Some(known) => self.survey.ledger.put(Record { stale: false, ..known }),
            None if self.wanted.contains(&key) => {}
            None => {
                self.room = self.room.checked_sub(record.size()).ok_or_else(|| {
                    format!(
                        "the status has no room to record more entries (the limit is {} KiB); split this PushSecret",
                        SIZE_LIMIT / 1024
                    )
                })?;
            }
        }
        self.wanted.insert(key);
        Ok(())
    }

    async fn source_absent(&mut self, spec: &Spec) -> Result<Finished, String> {
        let object = self.survey.object;
        let reported = object.status.conditions.iter().any(|condition| condition.reason == SOURCE_DELETED);
        if !object.deletes() || object.ledger.is_empty() && !reported {
            return Err(self.source_failed("the Secret does not exist"));
        }
        if object.ledger.is_empty() {
            return Ok(Finished::Skipped);
        }
        object.follows_deleted_source(spec)?;
        self.survey.locate_legacy().await;
        let stale = self.survey.retire_except(&self.wanted);
        let cleared = self.retract(&stale, &[]).await;
        cleared
            .map(Finished::SourceDeleted)
            .map_err(|error| format!("failed to cleanup provider secrets: {error}"))
    }

    /// The message begins with upstream's, which omits the cause.
    fn source_failed(&self, error: &str) -> String {
        let key = self.survey.object.meta.key();
        tracing::warn!(push_secret = %key, error, "could not read the source of a PushSecret");
        self.controller.event(&self.survey.object.meta, Severity::Warning, "SourceFailed", error);
        format!("could not get source secret: {error}")
    }
}

fn set_failed(error: &str) -> String {
    format!("set secret failed: {error}")
}

/// The first address at which two writes undo each other. One source may be a pushed copy of the other.
/// Unless each push `repeats` its writes, a whole secret erases only the properties before it.
pub(super) fn colliding_sources(remote: &Remote, items: &[Item<'_>], repeats: bool) -> Option<String> {
    let mut by_object = HashMap::<&str, Vec<&Item<'_>>>::new();
    // A source without the key brings no value, and gets an error of its own.
    for item in items.iter().filter(|item| item.write.check_key().is_ok()) {
        let earlier = by_object.entry(item.location.address.object.as_str()).or_default();
        let other = earlier.iter().find(|other| {
            other.source.name != item.source.name
                && other.location.overlaps(&item.location)
                && !other.write.has_value_of(&item.write)
        });
        if let Some(other) = other {
            return Some(format!(
                "the Secrets {} and {} both lead to {} with different values; select only one of them",
                other.source.name, item.source.name, item.location.address
            ));
        }
        let twin = earlier.iter().find(|other| {
            remote.has_exact_addresses()
                && other.location == item.location
                && !other.write.has_value_of(&item.write)
        });
        if let Some(other) = twin {
            return Some(format!(
                "the entries {} and {} both lead to {} with different values; use another remote key for one of them",
                other.write.entry.id(),
                item.write.entry.id(),
                item.location.address
            ));
        }
        let erasing = earlier
            .iter()
            .find_map(|other| item.erases(other).or_else(|| other.erases(item).filter(|_| repeats)));
        if erasing.is_some() {
            return erasing;
        }
        earlier.push(item);
    }
    None
}

/// One message for all `errors`, or `Ok` if there are none.
pub(super) fn summary(mut errors: Vec<String>) -> Result<(), String> {
    errors.dedup();
    let more = errors.len().saturating_sub(LISTED_ERRORS);
    errors.truncate(LISTED_ERRORS);
    errors.extend((0 < more).then(|| format!("and {more} more")));
    if errors.is_empty() { Ok(()) } else { Err(errors.join("; ")) }
}
