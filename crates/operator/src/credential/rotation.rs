//! Drives the plan for an ExternalSecret that retires its credentials when they are unused.
//!
//! A step runs inside the ExternalSecret's reconcile, so no refresh or undo comes between its reads and its writes.

use std::collections::BTreeMap;

use coffer_model::annotations::credentials::{Credentials, Term};
use coffer_model::annotations::rotation::{Rotation, Undone};
use coffer_model::secret::Secret;
use coffer_runtime::api::{ApiError, SECRETS};
use coffer_runtime::events::Severity;
use coffer_types::time::Timestamp;

use super::act;
use super::act::searches::{self, Searches};
use super::act::undo::TargetWriter;
use super::ledger::companion::{self, Companion, Failure};
use super::ledger::owner::Owner;
use super::ledger::{self, Ledger, Records};
use super::plan::previous::Reserved;
use super::plan::sessions::SessionFacts;
use super::plan::when_unused::{self, Refreshes, RotationFacts};
use super::plan::{self, Action, Observed, Occasion, Plan, Returned, after_delivery, history};
use crate::generated::provenance::Provenance;

/// What one step of a rotation returns to the ExternalSecret's controller.
#[derive(Default)]
pub(crate) struct Step {
    /// The credentials that the target's annotation names.
    pub(crate) credentials: Credentials,
    /// The lifetimes of the leases, by the name of their GeneratorState.
    pub(crate) terms: BTreeMap<String, Term>,
    /// The rotation's record as it is now stored. `None` if the ExternalSecret has no companion, or that cannot be read
    /// or written.
    pub(crate) record: Option<Rotation>,
    /// The values that were undone, and that only a request delivers again.
    pub(crate) undone: Option<Undone>,
    /// The times at which the next step is due without any event, such as when the rotation becomes urgent or stuck.
    pub(crate) deadlines: Vec<Timestamp>,
    /// Why a refresh must not replace the values now.
    pub(crate) hold: Option<String>,
    /// Whether the companion cannot be written. No watch event shows when it can be again.
    pub(crate) is_blocked: bool,
    /// The credentials that pods may hold because a rotation is unfinished, even if `coffer.dev/retire` is gone.
    pub(crate) reserved: Reserved,
}

/// Runs the rotation steps of one ExternalSecret, with what its controller provides for them.
pub(crate) struct Rotator<'a> {
    pub(crate) owner: Owner<'a>,
    pub(crate) searches: &'a Searches,
    pub(crate) writer: &'a dyn TargetWriter,
    pub(crate) refreshes: Refreshes,
    /// Whether the last step could not write the companion. A search that began before the next successful write would
    /// have its findings denied, and would be ended and started again in a loop.
    pub(crate) was_blocked: bool,
    /// Whether this process has not seen the target's credentials before. A lease that has lost its GeneratorState
    /// since then has ended, and gets no new one.
    pub(crate) is_first_look: bool,
}

impl Rotator<'_> {
    /// The step of an owner that does not rotate. It stops any search, and reads the terms of the target's leases.
    pub(crate) async fn without_rotation(&self, target: Option<Secret>) -> Result<Step, ApiError> {
        let key = &self.owner.object.key;
        self.searches.end(key);
        let credentials = target.and_then(|it| Credentials::of(&it.metadata, &key.name)).unwrap_or_default();
        if self.is_first_look {
            Box::pin(self.owner.adopt_leases(&credentials)).await?;
        }
        let renewed = credentials.entries.values().filter(|it| it.is_renewed());
        let records = ledger::read_records(self.owner, renewed.map(|it| it.state.clone()).collect()).await?;
        Ok(Step { terms: ledger::terms(&records), credentials, ..Step::default() })
    }

    /// Takes the next step of the rotation. If the owner no longer rotates, this only keeps the companion up to date
    /// for as long as it is needed.
    pub(crate) async fn rotate(&mut self, target: Option<Secret>) -> Result<Step, ApiError> {
        let Owner { shared, object, policy, .. } = self.owner;
        let existing = shared.api.get::<Secret>(&SECRETS, &companion::key(object)).await?;
        let has_delivered =
            object.is_bound() || target.as_ref().is_some_and(|it| Provenance::of(it, object).is_some());

        let result = match existing.as_ref().map(Companion::read).transpose() {
            Ok(None) if !policy.rotates() => return self.without_rotation(target).await,
            Ok(None) if !has_delivered => {
                self.owner.confirm(&mut Records::new(), None, false, &self.refreshes.withheld).await?;
                return self.without_rotation(target).await;
            }
            Ok(companion) => {
                self.step(companion.unwrap_or_default(), existing.as_ref(), target.clone()).await
            }
            Err(why) => Err(Failure::Permanent(why.to_owned())),
        };
        match result {
            Ok(step) => Ok(step),
            Err(Failure::Transient(error)) => Err(error),
            Err(Failure::Permanent(why)) => self.blocked(existing.as_ref(), target, &why).await,
        }
    }

    /// Takes one step of a rotation: reads the records of its credentials, observes the cluster, decides what to keep
    /// or revoke, and carries that out. `existing` is the Secret that `companion` was read from.
    ///
    /// The companion's `record` is the rotation's progress. The `ledger` holds the companion and the GeneratorStates.
    async fn step(
        &mut self,
        mut companion: Companion,
        existing: Option<&Secret>,
        mut target: Option<Secret>,
    ) -> Result<Step, Failure> {
        let owner = self.owner;
        let Owner { shared, object, spec, policy } = owner;
        let stored = companion.record.clone();
        history::count_restarts(&mut companion.record, self.searches.restarted(&object.key, &stored));

        // Make the target's values the current generation, and carry out a requested undo. They count as delivered if
        // the last refresh wrote them, or an undo is in force, during which no refresh renews the target's hash.
        let is_delivered = object.is_bound()
            && target.as_ref().is_some_and(|it| self.refreshes.is_intact || companion.undone(it).is_some());
        let has_target_values = self.follow(&mut companion, target.as_mut(), is_delivered).await?;

        // If the companion has those values, check whether the replaced credential still logs in, when that is due.
        let mut next_check = None;
        if let Some(target) = target.as_mut().filter(|_| has_target_values) {
            let check = owner.check_predecessor(&self.searches.predecessor_checks, &mut companion, target);
            next_check = Box::pin(check).await.map_err(Failure::Transient)?;

            // A server that takes its password from the target has to accept it before any client restarts.
            let check = owner.await_server(&self.searches.after_delivery_checks, &mut companion, target);
            next_check = Box::pin(check).await.map_err(Failure::Transient)?.or(next_check);
        }

        Box::pin(owner.note_rejected_leaks(&mut companion, &stored)).await;

        // Read the GeneratorStates, and mark those whose credentials the target has or may have had as delivered.
        let undone = target.as_ref().and_then(|it| companion.undone(it)).cloned();
        let credentials = target.as_ref().and_then(|it| Credentials::of(&it.metadata, &object.key.name));
        let target_credentials = credentials.as_ref();
        let mut ledger = Ledger::read(owner, companion, target_credentials).await?;
        owner
            .confirm(&mut ledger.records, target_credentials, has_target_values, &self.refreshes.withheld)
            .await
            .map_err(Failure::Transient)?;

        // Once `coffer.dev/retire` is gone and nothing is left to retire, the companion goes too.
        let has_rotation = policy.is_annotated || policy.is_leaving || undone.is_some();
        if !has_rotation && !when_unused::needs_companion(&ledger) {
            self.searches.end(&object.key);
            companion::delete(owner, existing).await?;
            return Ok(Step { credentials: credentials.unwrap_or_default(), ..Step::default() });
        }

        let mut hand_made_check = None;
        if has_target_values && policy.rotates() {
            let check = owner.follow_hand_made(&self.searches.hand_made_checks, &mut ledger, &stored);
            hand_made_check = Box::pin(check).await.map_err(Failure::Transient)?;
        }

        // Find which credentials the target has, and get the latest report of the task that restarts and searches.
        let observation =
            owner.observe(&ledger, (target.as_ref(), target_credentials), &self.refreshes.undelivered).await;
        let (seen, search_values) = observation.map_err(Failure::Transient)?;
        let search_subject = |record: &Rotation| searches::subject(owner, record, &search_values);
        let report = self.searches.report(
            owner,
            &ledger.companion.record,
            search_subject(&ledger.companion.record).as_ref(),
        );

        // Get what the server's sessions show. Open ones are counted only once the searches have proven that nobody
        // holds an earlier value. `clear_since` is the time since which they have found nobody.
        let clear_since = report.as_ref().ok().and_then(|it| it.clear_since);
        let open_sessions = if report.as_ref().is_ok_and(|it| it.proof.is_some()) {
            Box::pin(owner.open_sessions(&ledger.companion)).await.map_err(Failure::Transient)?
        } else {
            None
        };
        let sessions = SessionFacts {
            findings: self.searches.session_findings(&object.key, clear_since),
            open: open_sessions,
        };

        // Decide what to keep or revoke. `next` has the new record, and `returned` the revoked credentials that their
        // server has enabled again.
        let is_isolated = shared.is_isolated(&object.key.namespace);
        let has_two_slots = policy.keep_for.is_some() && Box::pin(owner.has_two_slots()).await;
        let facts = RotationFacts {
            object,
            spec,
            policy,
            stored: &stored,
            named: target_credentials,
            has_target: target.is_some(),
            is_delivered,
            is_isolated,
            has_two_slots,
            report,
            sessions,
            refreshes: &self.refreshes,
        };
        let observed = Observed { occasion: Occasion::Rotation(&facts), credentials: seen };
        let Plan { actions, rotation: next, returned } = plan::plan(&ledger, &observed, shared.clock.now());

        // Store the record, report it, and carry out the actions. In this order, no undo can restore what they revoke.
        ledger.companion.record = next.record;
        self.store(&mut ledger.companion, existing, &stored).await?;
        let record = &ledger.companion.record;
        owner.announce(&stored, record);
        for (reason, message) in next.warnings {
            owner.event(Severity::Warning, reason, message);
        }
        self.carry_out(actions, returned, target_credentials, &ledger.records)
            .await
            .map_err(Failure::Transient)?;

        // Start or stop the background tasks: the restarts and searches, and the watch of the server's sessions.
        self.searches.run(owner, record, search_subject(record).filter(|_| next.search));
        let watch =
            self.searches.watch(owner, &ledger.companion, next.watched, clear_since.filter(|_| next.search));
        Box::pin(watch).await.map_err(Failure::Transient)?;

        Ok(Step {
            credentials: credentials.unwrap_or_default(),
            terms: ledger::terms(&ledger.records),
            record: Some(ledger.companion.record),
            undone,
            deadlines: next.wake.into_iter().chain(next_check).chain(hand_made_check).collect(),
            hold: next.hold,
            is_blocked: false,
            reserved: next.reserved,
        })
    }

    /// Stores `companion`. If that is denied, this tries again without the update to the progress of the last
    /// `coffer rotate` request.
    async fn store(
        &self,
        companion: &mut Companion,
        existing: Option<&Secret>,
        stored: &Rotation,
    ) -> Result<(), Failure> {
        let Owner { shared, object, .. } = self.owner;
        match companion.store(shared, object, existing, self.was_blocked).await {
            // A receipt only informs, so it is no reason to hold a refresh.
            Err(Failure::Permanent(_)) if companion.record.request != stored.request => {
                companion.record.request.clone_from(&stored.request);
                companion.store(shared, object, existing, self.was_blocked).await
            }
            result => result,
        }
    }

    /// Writes the plan's `actions`, repeats the revocations of `returned` credentials, and saves the values of the
    /// `named` credentials that were issued before `coffer.dev/retire`.
    async fn carry_out(
        &self,
        actions: BTreeMap<String, Action>,
        returned: Vec<Returned>,
        named: Option<&Credentials>,
        records: &Records,
    ) -> Result<(), ApiError> {
        let owner = self.owner;
        for (name, action) in actions {
            ledger::write(&owner.shared.api, &owner.sibling_key(&name), action.edits()).await?;
        }
        for credential in returned {
            Box::pin(act::revoke::repeat(owner, credential)).await?;
        }
        for name in named.into_iter().flat_map(Credentials::states) {
            if records.get(name).is_some_and(|it| it.reach.is_pods() && !it.is_copy) {
                Box::pin(act::upkeep::save_missing_values(owner, name)).await?;
            }
        }
        Ok(())
    }

    /// Makes what the target has the current generation, and carries out a requested undo. Returns false if the target
    /// is missing or has values that no refresh has written.
    async fn follow(
        &mut self,
        companion: &mut Companion,
        target: Option<&mut Secret>,
        is_delivered: bool,
    ) -> Result<bool, Failure> {
        let owner = self.owner;
        let due_undo = after_delivery::due_undo(&companion.record, owner.shared.clock.now());
        companion.undo = companion.undo.take().or(due_undo.map(|number| number.to_string()));
        let request = companion.undo.clone();
        // Values from a predecessor or a backup count too. They are about to be replaced, and pods may have them.
        let is_generated =
            |secret: &Secret| Provenance::of(secret, owner.object).is_some_and(|it| it.is_in(secret));
        let target = target.filter(|it| is_delivered || is_generated(it));
        let is_followed = target.is_some();

        if let Some(target) = target {
            let stored = companion.record.current().map(|it| it.number);
            owner.follow(companion, target).await?;
            // The values that an undo replaces have to be stored first.
            // So do the keys that it adds to the restored ones.
            let is_stored = companion.record.current().map(|it| it.number) == stored
                && !Box::pin(owner.add_keys_for_undo(companion)).await?;
            if let Some(request) = companion.undo.take_if(|_| is_stored && is_delivered)
                && let Some(restored) = owner.undo(self.writer, (companion, &request), target).await?
            {
                *target = restored;
                self.refreshes.undelivered.clear();
                owner.follow(companion, target).await?;
            }
        }

        if let Some(request) = request {
            companion.note_undo(owner.object, &request);
        }
        Ok(is_followed)
    }

    /// The step when the companion cannot be read or written. It holds the refreshes, because the values that they
    /// would replace cannot be recorded.
    async fn blocked(
        &self,
        existing: Option<&Secret>,
        target: Option<Secret>,
        why: &str,
    ) -> Result<Step, ApiError> {
        let hold = format!(
            "the present values cannot be kept in Secret {}: {why}",
            companion::key(self.owner.object).name
        );
        self.owner.event(Severity::Warning, "RotationBlocked", &hold);

        let stored = existing.and_then(|it| Companion::read(it).ok());
        // An undo outlasts the annotation, also if its record cannot be read or is not written yet.
        let is_undoing = existing.and_then(companion::undo_request).is_some();
        let is_blocked = self.owner.policy.rotates() || is_undoing || stored.is_none();
        Ok(Step {
            undone: stored.zip(target.as_ref()).and_then(|(it, target)| it.undone(target).cloned()),
            hold: is_blocked.then_some(hold),
            is_blocked,
            reserved: Reserved::All,
            ..self.without_rotation(target).await?
        })
    }
}
