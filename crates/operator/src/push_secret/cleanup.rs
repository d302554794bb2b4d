//! Deletes the values of stale records, where there is proof.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use coffer_providers::contract::{Found, Leftover, SourceSecret};
use coffer_runtime::events::Severity;
use serde_json::json;

use super::batch::by_secret;
use super::ledger::{Location, Record};
use super::ownership::{Proof, Reason};
use super::remote::Remote;
use super::review::{self, Review, Verdict};
use super::sync::{Attempt, summary};

const EDITED: &str = "the PushSecret was edited meanwhile";
pub(super) const LEFT: &str = "LeftInStore";
const HANDED_OVER: &str = "HandedOver";

/// The records to drop although their values stay, each with the reason and text of its event.
type Left<'r> = Vec<(&'r Record, (&'static str, String))>;

/// The result of one cleanup. It does not cover what an earlier, completed one left.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Cleared {
    /// Every recorded value is gone.
    Everything,
    /// A value was left, is still wanted, or belongs to the operator of another class.
    Partly,
}

impl Attempt<'_> {
    /// Cleans up after a PushSecret that is being deleted, in the stores of this operator's class.
    pub(super) async fn clean_up(&mut self) -> Result<(), String> {
        self.survey.locate_legacy().await;
        let stale = self.survey.retire_except(&self.wanted);
        let sources = review::last_sources(&mut self.survey, &stale).await;
        let sources = sources.map_err(|error| deletion_failed(&with_override(&error)))?;
        self.retract(&stale, &sources).await.map(drop).map_err(|error| deletion_failed(&error))
    }

    /// Gives up on the stores that nobody can log in to any more, because their namespace is being deleted.
    pub(super) async fn abandon_unreachable(&mut self) -> Result<(), String> {
        let (shared, meta) = (&self.controller.shared, &self.survey.object.meta);
        if !shared.is_terminating(&meta.namespace).await {
            return Ok(());
        }
        let mut lost = Vec::new();
        let stores: BTreeSet<String> =
            self.survey.ledger.records().map(|record| record.store.clone()).collect();
        for store in stores {
            let key = self.survey.key_of(&store);
            let is_lost = match shared.store(&key) {
                None => !key.cluster,
                Some(found) if !shared.is_ours(&found) => false,
                Some(found) => shared
                    .resolver
                    .connections
                    .cleanup_writer(&found, &meta.namespace)
                    .await
                    .is_err_and(|why| why.lacks_login),
            };
            lost.extend(
                self.survey.ledger.records().filter(|record| is_lost && record.store == store).cloned(),
            );
        }
        self.leave(&lost).await?;
        for record in lost {
            // A terminating namespace accepts no event.
            tracing::error!(
                push_secret = %meta.key(), value = record.describe(),
                "a pushed value stays in its store, because the login was deleted with the namespace; delete it by hand"
            );
            self.survey.ledger.remove(&record);
        }
        Ok(())
    }

    /// Gives up the values that were held back in a store that is being deleted, because their records would keep
    /// it. Nothing is pushed or deleted.
    pub(super) async fn release_deleted_stores(&mut self) -> Result<(), String> {
        let survey = &self.survey;
        let is_deleting = |store: &str| {
            survey.view.store(&survey.key_of(store)).is_some_and(|it| it.deleting && survey.view.is_ours(&it))
        };
        let reason = match survey.object {
            object if object.seeds() => Reason::OnlyCopy,
            object if object.selects_by_label() => Reason::Deselected,
            _ => Reason::Versions,
        };
        let stale = survey.ledger.records().filter(|record| record.stale && is_deleting(&record.store));
        let is_held =
            |all: &Vec<&Record>| reason != Reason::Versions || all.iter().any(|it| survey.is_moved(it));
        let held: Vec<Record> = by_secret(stale).into_iter().filter(is_held).flatten().cloned().collect();
        if held.is_empty() {
            return Ok(());
        }
        self.leave(&held).await?;
        for record in &held {
            let message = format!("did not delete {}: {reason}", record.describe());
            self.controller.event(&self.survey.object.meta, Severity::Warning, LEFT, &message);
            self.survey.ledger.remove(record);
        }
        self.save(json!({})).await.map_err(|error| format!("could not update the status: {error}"))
    }

    pub(super) async fn retract(
        &mut self,
        stale: &[Record],
        sources: &[SourceSecret],
    ) -> Result<Cleared, String> {
        let (controller, meta) = (self.controller, &self.survey.object.meta);
        if !stale.is_empty() {
            self.confirm().await?;
            let noted = super::copies::note_readers(self.survey.view, self.survey.object, stale).await;
            noted.map_err(|error| {
                format!("could not record the readers of a generated credential: {error}")
            })?;
        }
        let review = Review::new(&mut self.survey, &controller.cache, sources, stale).await;
        let review = review.map_err(|error| with_override(&error))?;
        let (mut errors, mut left) = (Vec::new(), Vec::new());
        // A record that needs the history of its secret must outlast the others there, or a retry would destroy that.
        let (last, first): (Vec<_>, Vec<_>) = stale.iter().partition(|record| review.needs_history(record));
        let mut groups = by_secret(first.into_iter().chain(last));
        groups.sort_by_key(|group| group.iter().any(|record| review.needs_history(record)));
        let mut failed: Vec<&Location> = Vec::new();
        for group in groups {
            let location = group[0].location.as_ref();
            let needs_history = group.iter().any(|record| review.needs_history(record));
            if needs_history && location.is_some_and(|at| failed.iter().any(|it| it.shares_history(at))) {
                continue;
            }
            if let Err((record, error)) = self.retract_together(&review, &group, &mut left).await {
                failed.extend(location.filter(|_| !needs_history));
                errors.push(format!("{}: {error}", record.describe()));
            }
        }
        // Records of values that stay are dropped last, so that a retry still knows about them.
        summary(errors).map_err(|error| with_override(&error))?;
        self.leave(&Vec::from_iter(left.iter().map(|(record, _)| Record::clone(record)))).await?;
        let everything =
            left.is_empty() && self.survey.ledger.records().all(|it| self.wanted.contains(&it.key()));
        for (record, (reason, why)) in left {
            let message = format!("did not delete {}: {why}", record.describe());
            tracing::info!(push_secret = %meta.key(), detail = message, "a pushed value stays in its store");
            let severity = if reason == LEFT { Severity::Warning } else { Severity::Normal };
            controller.event(meta, severity, reason, &message);
            self.survey.ledger.remove(record);
        }
        Ok(if everything { Cleared::Everything } else { Cleared::Partly })
    }

    /// Records the successors, and makes sure that the decisions do not rest on an outdated spec or status.
    async fn confirm(&mut self) -> Result<(), String> {
        self.save(json!({})).await.map_err(|error| format!("could not update the status: {error}"))?;
        self.journal.reload().await.map_err(|error| format!("could not read the PushSecret: {error}"))?;
        if self.journal.current.meta.generation == self.survey.object.meta.generation {
            Ok(())
        } else {
            Err(EDITED.to_owned())
        }
    }

    /// Ends when the spec has changed. A person may set the policy None while a deletion waits for its store.
    async fn edited(&self) {
        let (controller, meta) = (self.controller, &self.survey.object.meta);
        while controller.cache.get(&meta.key()).is_none_or(|now| now.meta.generation <= meta.generation) {
            controller.shared.clock.sleep(Duration::from_millis(200)).await;
        }
    }

    fn report_held(&self, record: &Record, reason: impl std::fmt::Display) {
        let message = format!("did not delete {} for now: {reason}", record.describe());
        self.controller.event(&self.survey.object.meta, Severity::Warning, LEFT, &message);
    }

    /// Decides on all `records` of one remote secret before it deletes any, so that no reader gets only some.
    async fn retract_together<'r>(
        &mut self,
        review: &Review<'_>,
        records: &[&'r Record],
        left: &mut Left<'r>,
    ) -> Result<(), (&'r Record, String)> {
        let (mut guard, mut due, mut remotes) = (None, Vec::new(), Vec::new());
        for &record in records {
            let (routes, mut contested) = (self.survey.routes(record).await, false);
            if let (Some(location), Ok([remote, ..])) = (&record.location, routes.as_deref()) {
                if guard.is_none() {
                    guard = Some(self.controller.locks.acquire(remote.lock_name(location)).await);
                }
                // A claim ends after its record has reached the cache, so claims must be read first.
                contested = self.claimant.is_contested(location);
            }
            let failed = |error| (record, error);
            let verdict = review.verdict(&self.survey, record, &routes).await.map_err(failed)?;
            if let Some(proof) = self.follow(verdict, record, contested, left).await.map_err(failed)? {
                due.push((record, proof));
                remotes = routes.map_err(failed)?;
            }
        }
        let proofs = Vec::from_iter(due.iter().map(|(_, proof)| proof));
        if review::stay_together(&proofs, &remotes).await.map_err(|error| (records[0], error))? {
            due.iter().for_each(|(record, _)| self.keep(record, Leftover::Irrecoverable, left));
            return Ok(());
        }
        let joins = remotes.first().is_some_and(|remote| remote.joins_properties());
        for request in due.chunks(if joins { due.len() } else { 1 }) {
            let proofs = Vec::from_iter(request.iter().map(|(_, proof)| proof));
            let leftover =
                self.send_deletion(&proofs, &remotes).await.map_err(|error| (request[0].0, error))?;
            for (record, _) in request {
                if let Some(leftover) = leftover {
                    self.keep(record, leftover, left);
                } else {
                    let meta = &self.survey.object.meta;
                    tracing::info!(push_secret = %meta.key(), value = record.describe(), "deleted a pushed value");
                    self.survey.ledger.remove(record);
                }
            }
        }
        // Another store can have a weaker record for an address that is empty now.
        for index in (0..left.len()).rev() {
            let record = left[index].0;
            if due.iter().any(|(it, _)| it.location == record.location && it.store != record.store) {
                let routes = self.survey.routes(record).await;
                if review.find(record, &routes).await == Ok(Some(Found::Absent)) {
                    self.survey.ledger.remove(left.remove(index).0);
                }
            }
        }
        Ok(())
    }

    /// Holds or gives up a `record` whose value the store does not delete.
    fn keep<'r>(&self, record: &'r Record, leftover: Leftover, left: &mut Left<'r>) {
        if leftover == Leftover::Irrecoverable && !self.survey.is_ending && self.survey.can_hold(record) {
            self.report_held(record, leftover);
        } else {
            left.push((record, (LEFT, leftover.to_string())));
        }
    }

    /// Tries `routes` until one responds.
    async fn send_deletion(
        &mut self,
        proofs: &[&Proof],
        routes: &[Arc<Remote>],
    ) -> Result<Option<Leftover>, String> {
        let had_retracted = std::mem::replace(&mut self.retracted, true);
        let mut errors = Vec::new();
        for remote in routes {
            let retracted = tokio::select! {
                biased;
                () = self.edited() => return Err(EDITED.to_owned()),
                retracted = remote.retract(proofs) => retracted,
            };
            match retracted {
                Ok(leftover) => {
                    if leftover == Some(Leftover::Irrecoverable) {
                        self.retracted = had_retracted || !errors.is_empty();
                    }
                    return Ok(leftover);
                }
                Err(error) => errors.push(error.to_string()),
            }
        }
        summary(errors).map(|()| None)
    }

    /// Carries out any `verdict` but a deletion, whose proof it returns.
    async fn follow<'r>(
        &mut self,
        verdict: Verdict,
        record: &'r Record,
        contested: bool,
        left: &mut Left<'r>,
    ) -> Result<Option<Proof>, String> {
        let meta = &self.survey.object.meta;
        match verdict {
            Verdict::Forget => self.survey.ledger.remove(record),
            Verdict::Leave(reason) => {
                if reason.is_undoable() {
                    self.survey.ledger.shelve(record, self.survey.view.clock.now());
                }
                left.push((record, (LEFT, reason.to_string())));
            }
            Verdict::Shared(want) => {
                self.leave_generated(std::slice::from_ref(record)).await?;
                let is_unreadable = self.survey.open(&want.record.store).await.is_ok_and(|it| !it.compares());
                let passed = self.journal.hand_over(record, &want, is_unreadable).await;
                passed
                    .map_err(|error| format!("could not pass its receipt to another PushSecret: {error}"))?;
                left.push((record, (HANDED_OVER, want.describe(&meta.namespace))));
            }
            Verdict::Hold(reason) => self.report_held(record, reason),
            Verdict::Keep => {}
            Verdict::Delete(_) if self.may_orphan => {
                left.push((record, (LEFT, Reason::MayOrphan.to_string())))
            }
            Verdict::Delete(_) if contested => return Err("another PushSecret is writing to it".to_owned()),
            Verdict::Delete(proof) => return Ok(Some(*proof)),
        }
        Ok(None)
    }
}

pub(super) fn deletion_failed(error: &str) -> String {
    format!("Failed to Delete Secrets from Provider: {error}")
}

fn with_override(error: &str) -> String {
    format!("{error}; to leave the values in the store, set spec.deletionPolicy to None")
}
