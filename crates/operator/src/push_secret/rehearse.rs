//! What a push and a deletion of one PushSecret would do, with the controller's own decisions. It writes nothing.

use std::collections::BTreeSet;
use std::sync::Arc;

use coffer_model::eso::push_secret::{Spec, UpdatePolicy, store_id};
use coffer_providers::budget::Budget;
use coffer_providers::contract::{Found, Leftover, SourceSecret};
use coffer_resolver::stores::Store;
use coffer_runtime::informer::Informer;
use tokio_util::sync::CancellationToken;

use super::batch::{Incomplete, by_secret};
use super::entries::Write;
use super::generated::Outlook;
use super::ledger::{Key, Record};
use super::ownership::{Reason, Rules, Standing, Step, differs};
use super::remote::Remote;
use super::review::{self, Review, Verdict};
use super::source::{self, Peeked};
use super::survey::Survey;
use super::sync::{Item, colliding_sources};
use super::{
    PUSH_SECRETS, PushSecret, blanks, blocked, circle, conflict, guards, interval, remedy, undo, unverifiable,
};
use crate::generator;
use crate::object::kept;
use crate::plan::{Action, Effect, PushEntry};
use crate::view::View;

const NOT_MANAGED: &str = "no store or generator of this operator's class is involved";
const UNRECORDED: &str = "it has changed since its record, and a push that is due may have written it";
/// How often a PushSecret is rehearsed whose records keep changing.
const ATTEMPTS: usize = 3;

/// A record that is older than the value in the store makes that look like someone else's, so a plan that keeps a
/// value reads the object again.
pub(crate) async fn rehearse(view: &View, cache: &Informer<PushSecret>, object: &PushSecret) -> PushEntry {
    let (mut newer, mut attempts) = (None, 0);
    loop {
        let object = newer.as_ref().unwrap_or(object);
        let budget = view.resolver.pool.budget(object.namespace());
        let mut entry = budget.scope(Box::pin(rehearse_once(view, cache, object))).await;
        let may_stay = |effect: &Effect| effect.action == Action::Leave || effect.detail == UNRECORDED;
        if !object.deletes() || !entry.deletion.iter().chain(&entry.push).any(may_stay) {
            return entry;
        }
        attempts += 1;
        let found = view.look_up(&PUSH_SECRETS, &object.meta.key()).await;
        let why = match found.map(|it| it.and_then(|it| kept(&it.into_json(), PushSecret::parse))) {
            Ok(Some(now)) if now.object.status.synced_push_secrets == object.status.synced_push_secrets => {
                return entry;
            }
            Ok(Some(now)) if attempts < ATTEMPTS => {
                newer = Some(now.object);
                continue;
            }
            Ok(_) => "the PushSecret has changed during the plan".to_owned(),
            Err(error) => format!("could not read the PushSecret again: {error}"),
        };
        for effect in entry.deletion.iter_mut().chain(&mut entry.push).filter(|it| may_stay(it)) {
            (effect.action, effect.detail) = (Action::Unknown, why.clone());
        }
        return entry;
    }
}

async fn rehearse_once(view: &View, cache: &Informer<PushSecret>, object: &PushSecret) -> PushEntry {
    let (stop, random) = (CancellationToken::new(), object.with_random_texts(view).await);
    let object = random.as_ref().unwrap_or(object);
    let inherited = object.inherited(view).map(|ledger| object.with_ledger(ledger));
    let object = inherited.as_ref().unwrap_or(object);
    let survey = Survey::new(view, object, &stop);
    let mut rehearsal = Rehearsal {
        survey,
        cache,
        wanted: BTreeSet::new(),
        outlook: Outlook::default(),
        effects: Vec::new(),
    };
    rehearsal.survey.locate_legacy().await;
    if object.is_restored() {
        rehearsal.survey.ledger.mark_restored();
    }
    let recorded = rehearsal.survey.ledger.clone();
    if !object.meta.is_deleting()
        && let Err(error) = rehearsal.push().await
    {
        rehearsal.note(Action::Unknown, "", &error);
    }
    if object.has_failed() && !object.meta.is_deleting() && !rehearsal.fails() {
        rehearsal.note(
            Action::Unknown,
            "",
            "its last push failed, and only a write shows whether the cause remains",
        );
    }
    let push = std::mem::take(&mut rehearsal.effects);
    rehearsal.survey.ledger = recorded;
    (rehearsal.survey.is_pushing, rehearsal.survey.is_ending) = (false, true);
    rehearsal.delete().await;
    let (namespace, name) = (object.meta.namespace.clone(), object.meta.name.clone());
    PushEntry { namespace, name, push, deletion: rehearsal.effects }
}

struct Rehearsal<'a> {
    survey: Survey<'a>,
    cache: &'a Informer<PushSecret>,
    wanted: BTreeSet<Key>,
    outlook: Outlook,
    effects: Vec<Effect>,
}

impl Rehearsal<'_> {
    async fn push(&mut self) -> Result<(), String> {
        let (view, object) = (self.survey.view, self.survey.object);
        let spec = object.spec.as_ref().map_err(String::clone)?;
        interval(spec)?;
        let (stores, errors) = self.survey.stores(spec);
        errors.iter().for_each(|error| self.note(Action::Unknown, "", error));
        if stores.is_empty() && !errors.is_empty() {
            return Ok(());
        }
        if stores.is_empty() || !self.owns_generator(spec).await? {
            self.note(Action::Skip, "", NOT_MANAGED);
            return Ok(());
        }
        let (sources, generated) = match source::peek(view, object, &spec.selector).await? {
            Peeked::Secrets(mut sources, versions) => {
                self.survey.versions = versions;
                source::render(view, &object.meta, spec, &mut sources).await??;
                (sources, false)
            }
            Peeked::Generated => (vec![SourceSecret::default()], true),
            Peeked::Absent if object.deletes() && !object.ledger.is_empty() => {
                object.follows_deleted_source(spec)?;
                let stale = self.survey.retire_except(&self.wanted);
                self.retract(&stale, &[]).await;
                return Ok(());
            }
            Peeked::Absent => return Err("the source Secret does not exist".to_owned()),
        };
        self.survey.is_pushing = true;
        // Only a run of the generator would show that its values are revocable.
        object.check_rotation(false)?;
        if generated && !spec.data_to.is_empty() {
            self.note(Action::Unknown, "", "the keys of dataTo are known only when the generator runs");
        }
        let rules = object.rules(spec);
        let mut before = self.survey.ledger.clone();
        object.origin.iter().filter(|_| rules.leaves_values()).for_each(|origin| before.attribute(origin));
        for store in &stores {
            let id = store_id(&store.key);
            if (1 < sources.len() || object.recipe().is_some())
                && let Some(detail) = Box::pin(self.collision(store, &sources)).await
            {
                self.note(Action::Blocked, &id, &detail);
                continue;
            }
            let _charge = Budget::current().temporary();
            for source in &sources {
                match (self.survey.open(&id).await, self.survey.writes(store, source).await) {
                    (Ok(remote), Ok(writes)) => {
                        let mut incomplete = Incomplete::default();
                        for write in writes.iter().filter(|it| !generated && it.check_key().is_err()) {
                            if let Ok(at) = remote.locate(&write.entry).await {
                                incomplete.add(&source.name, &at);
                            }
                        }
                        for write in &writes {
                            let mut valid = if generated { Ok(()) } else { write.check_key() };
                            if !incomplete.is_empty()
                                && remote
                                    .locate(&write.entry)
                                    .await
                                    .is_ok_and(|at| incomplete.withholds(&source.name, &at))
                            {
                                valid =
                                    valid
                                        .and(Err("the source lacks another property of this remote secret"
                                            .to_owned()));
                            }
                            self.write(&remote, (source, write), rules, valid).await;
                        }
                        self.note_mixture();
                    }
                    (Err(error), _) | (_, Err(error)) => self.note(Action::Unknown, &id, &error),
                }
            }
        }
        if object.may_mix(rules) {
            let records = before.records().filter(|record| !self.survey.is_other_class(&record.store));
            let outlook = std::mem::take(&mut self.outlook).among(rules, object.origin.as_ref(), records);
            let is_certain = outlook.fails_with_any_values();
            if let Err(detail) = outlook.rules(rules, |at| blocked(view, at)) {
                if !is_certain {
                    // Only a run of the generator would show whether the values that stay are equal after all.
                    return Err(detail);
                }
                // Such a push fails before its first write.
                self.effects.retain(|effect| !matches!(effect.action, Action::Create | Action::Overwrite));
                self.note(Action::Blocked, "", &detail);
            }
        }
        if !self.fails() && !sources.is_empty() {
            if let Err(mistake) = self.survey.check_selectors(spec, &sources, &self.wanted).await {
                self.note(Action::Blocked, "", &mistake);
                return Ok(());
            }
            if !object.deletes() {
                return Ok(());
            }
            if let Some(detail) = self.survey.only_copy(rules, &self.wanted) {
                self.note(Action::Leave, "", &detail);
                return Ok(());
            }
            let stale = self.survey.retire_except(&self.wanted);
            self.retract(&stale, &sources).await;
        }
        Ok(())
    }

    /// Adds the push's warning to each new property that may not match one that stays.
    fn note_mixture(&mut self) {
        for (at, why) in std::mem::take(&mut self.survey.mixture).warnings() {
            if let Some(effect) = self.effects.iter_mut().rfind(|it| it.address.as_ref() == Some(&at.address))
            {
                effect.detail = why;
            }
        }
    }

    /// Whether a push may be under way that replaces the values which the rehearsed deletion has read.
    fn may_be_written(&self) -> bool {
        let (object, now) = (self.survey.object, self.survey.view.clock.now());
        let Ok(spec) = &object.spec else { return false };
        let is_due =
            interval(spec).is_ok_and(|it| object.next_push(it, now).is_some_and(|wait| wait.is_zero()));
        let replaces = spec.update_policy == UpdatePolicy::Replace && !object.rules(spec).keeps;
        self.survey.is_ending && !object.meta.is_deleting() && replaces && (is_due || object.has_failed())
    }

    fn fails(&self) -> bool {
        self.effects.iter().any(|effect| matches!(effect.action, Action::Blocked | Action::Unknown))
    }

    /// Why nothing would be written to `store`. Other errors are reported with their entries.
    async fn collision(&mut self, store: &Arc<Store>, sources: &[SourceSecret]) -> Option<String> {
        let remote = self.survey.open(&store_id(&store.key)).await.ok()?;
        let _charge = Budget::current().temporary();
        let mut items = Vec::new();
        for source in sources {
            for write in self.survey.writes(store, source).await.unwrap_or_default() {
                if let Ok(location) = remote.locate(&write.entry).await {
                    items.push(Item { source, write, location });
                }
            }
        }
        // The entry that cannot be read reports that itself.
        _ = Box::pin(self.survey.find_rotated(&remote, &items)).await;
        colliding_sources(&remote, &items, !self.survey.object.seeds())
    }

    async fn owns_generator(&self, spec: &Spec) -> Result<bool, String> {
        let Some(reference) = &spec.selector.generator_ref else { return Ok(true) };
        let view = self.survey.view;
        Ok(generator::resolve(view, &self.survey.object.meta.namespace, reference).await?.is_ours(view))
    }

    async fn write(
        &mut self,
        remote: &Remote,
        (source, write): (&SourceSecret, &Write<'_>),
        rules: Rules,
        valid: Result<(), String>,
    ) {
        let view = self.survey.view;
        let mut record = Record::new(&remote.id, &write.entry, None, Standing::Created);
        let location = match valid.and(remote.locate(&write.entry).await.map_err(String::from)) {
            Ok(location) => location,
            Err(error) => return self.add(Action::Unknown, &record, &error),
        };
        record.location = Some(location.clone());
        // Unlike the controller, the plan reads even where it has a receipt, to report whether the value changes.
        let found = match remote.inspect(source, write).await {
            Ok(found) => found,
            Err(error) => return self.add(Action::Unknown, &record, &error),
        };
        let input = self.survey.input(source);
        if let Err(error) =
            undo::resume(&mut self.survey, self.cache, remote, (source, write), &location).await
        {
            return self.add(Action::Unknown, &record, &error);
        }
        let known = match super::seed::claim(&mut self.survey, remote, (source, write), &location).await {
            Ok(known) => known,
            Err(error) => return self.add(Action::Unknown, &record, &error),
        };
        if let Some(known) = &known {
            let place = (source, &write.entry, &location);
            match Box::pin(self.survey.keeping(remote, place, known, Some(found))).await {
                Ok(None) => {}
                Ok(Some(_)) => {
                    self.wanted.insert(known.key());
                    return self.add(Action::Skip, &record, &"it was written once");
                }
                Err(error) => return self.add(Action::Unknown, &record, &error),
            }
        }
        let claim = (&location, known.as_ref(), rules);
        match Box::pin(circle::obstacle(&mut self.survey, remote, (source, write), claim, &mut Some(found)))
            .await
        {
            Ok(None) => {}
            Ok(Some(obstacle)) => return self.add(Action::Blocked, &record, &obstacle.message),
            Err(error) => return self.add(Action::Unknown, &record, &error),
        }
        let prior = match &known {
            Some(prior) if rules.without_reading(Some(prior.standing)).is_some() => Some(prior.standing),
            Some(prior) => {
                match super::seed::standing(&self.survey, remote, prior, (rules.policy, &input, found)).await
                {
                    Ok(standing) => Some(standing),
                    Err(error) => return self.add(Action::Unknown, &record, &error),
                }
            }
            None => None,
        };
        if (rules.without_reading(prior).is_none() || blanks::may_erase(write, rules))
            && let Some(detail) =
                conflict::obstacle(self.cache, self.survey.object, &location, (rules, prior, found))
        {
            return self.add(Action::Blocked, &record, &detail);
        }
        self.outlook.add(rules, (&location, &write.entry), self.survey.ledger.best(&location), found, "");
        let step = rules.after_reading(prior, found);
        match remote.valueless(&write.entry, &location, (step, found)).await {
            Ok(None) => {}
            Ok(Some(detail)) => return self.add(Action::Blocked, &record, &detail),
            Err(error) => return self.add(Action::Unknown, &record, &error),
        }
        if self.survey.object.origin.is_none() {
            match blanks::check(remote, write, (rules, step, found)).await {
                Ok(()) => {}
                Err(error @ blanks::Erasure::Unread { .. }) => {
                    return self.add(Action::Unknown, &record, &error);
                }
                Err(erasure) => return self.add(Action::Blocked, &record, &erasure),
            }
        }
        let is_equal = matches!(found, Found::Equal | Found::Marked { equal: true });
        let is_newer = self.survey.object.origin.is_none()
            && differs(found)
            && known.is_some_and(|it| it.input == Some(input));
        let (action, detail) = match step {
            Step::Block => {
                let detail = format!("it was not written by this PushSecret; {}", remedy(view, &location));
                return self.add(Action::Blocked, &record, &detail);
            }
            Step::Write(_) if guards::requires_marker(view, &location) && found == Found::Foreign => {
                let detail = format!("the provider requires its marker; {}", remedy(view, &location));
                return self.add(Action::Blocked, &record, &detail);
            }
            Step::Unverifiable => return self.add(Action::Blocked, &record, &unverifiable("it")),
            _ if found == Found::Absent => (Action::Create, ""),
            Step::Skip(_) if is_equal => (Action::Skip, "it has the same value"),
            Step::Skip(_) => (Action::Skip, "it exists"),
            _ if is_equal => (Action::Overwrite, "with the same value"),
            _ if is_newer => {
                (Action::Overwrite, "it differs although the source is unchanged, so it may be newer")
            }
            _ => (Action::Overwrite, ""),
        };
        if let Step::Write(standing) | Step::Skip(standing) = step {
            record.standing = standing;
        }
        match action {
            Action::Skip => self.survey.keep(remote, source, &location, found),
            _ => self.survey.mixture.add(&source.name, &location),
        }
        self.add(action, &record, detail);
        self.wanted.insert(record.key());
        self.survey.ledger.put(record);
    }

    async fn delete(&mut self) {
        let stale = self.survey.retire_except(&BTreeSet::new());
        let others: Vec<Record> = self
            .survey
            .ledger
            .records()
            .filter(|it| self.survey.is_other_class(&it.store))
            .cloned()
            .collect();
        let object = self.survey.object;
        if !object.deletes() || super::orphaning::is_shown(&object.meta) {
            let why = if object.deletes() {
                "it is deleted with --cascade=orphan"
            } else {
                "deletionPolicy is None"
            };
            for record in stale.iter().chain(&others) {
                self.add(Action::Leave, record, why);
            }
            return;
        }
        others.iter().for_each(|record| self.add(Action::Unknown, record, "its store has another class"));
        match review::last_sources(&mut self.survey, &stale).await {
            Ok(sources) => self.retract(&stale, &sources).await,
            Err(error) => stale.iter().for_each(|record| self.add(Action::Unknown, record, &error)),
        }
    }

    async fn retract(&mut self, stale: &[Record], sources: &[SourceSecret]) {
        let review = match Review::new(&mut self.survey, self.cache, sources, stale).await {
            Ok(review) => review,
            Err(error) => return stale.iter().for_each(|record| self.add(Action::Unknown, record, &error)),
        };
        for records in by_secret(stale) {
            self.retract_together(&review, &records).await;
        }
    }

    async fn retract_together(&mut self, review: &Review<'_>, records: &[&Record]) {
        let (mut due, mut remotes) = (Vec::new(), Vec::new());
        for &record in records {
            let routes = self.survey.routes(record).await;
            let (action, detail) = match review.verdict(&self.survey, record, &routes).await {
                Ok(Verdict::Forget) => continue,
                // A receipt needs no read, but only one shows that the store responds.
                Ok(Verdict::Delete(proof)) => match review.find(record, &routes).await {
                    Ok(_) => {
                        due.push((record, *proof));
                        remotes = routes.unwrap_or_default();
                        continue;
                    }
                    Err(error) => (Action::Unknown, error),
                },
                Ok(Verdict::Leave(Reason::Replaced | Reason::MayBeReplaced)) if self.may_be_written() => {
                    (Action::Unknown, UNRECORDED.to_owned())
                }
                Ok(Verdict::Leave(reason) | Verdict::Hold(reason)) => (Action::Leave, reason.to_string()),
                Ok(Verdict::Keep) => (Action::Leave, "a current entry overlaps it".to_owned()),
                Ok(Verdict::Shared(want)) => {
                    (Action::Leave, want.describe(&self.survey.object.meta.namespace))
                }
                Err(error) => (Action::Unknown, error),
            };
            self.add(action, record, &detail);
        }
        let proofs = Vec::from_iter(due.iter().map(|(_, proof)| proof));
        let stay = review::stay_together(&proofs, &remotes).await;
        for (record, proof) in &due {
            match &stay {
                Ok(true) => self.add(Action::Leave, record, &Leftover::Irrecoverable),
                Ok(false) if proof.keeps_history() => {
                    self.add(Action::Delete, record, "unless that would destroy earlier versions");
                }
                Ok(false) => self.add(Action::Delete, record, ""),
                Err(error) => self.add(Action::Unknown, record, error),
            }
        }
    }

    fn add(&mut self, action: Action, record: &Record, detail: &(impl ToString + ?Sized)) {
        let address = record.location.as_ref().map(|at| at.address.clone());
        let (store, entry, detail) = (record.store.clone(), record.entry.id(), detail.to_string());
        self.effects.push(Effect { action, store, entry, address, detail });
    }

    /// Adds an effect that concerns no single entry.
    fn note(&mut self, action: Action, store: &str, detail: &str) {
        let (store, detail) = (store.to_owned(), detail.to_owned());
        self.effects.push(Effect { action, store, entry: String::new(), address: None, detail });
    }
}
