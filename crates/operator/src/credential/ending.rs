//! Drives the plan for a deleted GeneratorState, until its credential is revoked or abandoned.

use std::time::Duration;

use coffer_model::annotations::credentials::{FailedRevocation, HELD};
use coffer_model::eso;
use coffer_model::eso::generator::StateStatus;
use coffer_runtime::api::{ApiError, ObjectKey};
use coffer_runtime::queue::{Outcome, Remark};

use super::act::lease::{self, Renewal};
use super::act::{revoke, upkeep};
use super::ledger::record::{Destination, Progress};
use super::ledger::saved::Saved;
use super::ledger::stored::StoredState;
use super::ledger::{self, Edit, Ledger, ended};
use super::observe::deleted;
use super::observe::survey::Surveys;
use super::plan::revocation::{self, Circumstances, Conclusion, NAMESPACE_LIMIT, REVOCATION_LIMIT};
use super::plan::{self, Action, Hold, Observed, Occasion, Revocable, Seen};
use super::report;
use crate::api::conditions::set_condition;
use crate::context::schedule;

const MIN_PAUSE: Duration = Duration::from_secs(1);
/// The longest pause between two checks of a deleted GeneratorState's holder, or between two attempts to revoke its
/// credential.
const MAX_PAUSE: Duration = Duration::from_secs(60);
/// The longest pause between two searches for the holders of a deleted GeneratorState, which list the whole cluster.
const MAX_SEARCH_PAUSE: Duration = Duration::from_secs(300);
/// The least time between two writes that change only the condition's message. It is longer than a slow attempt.
const REPORT_SECONDS: u64 = 30;

/// One pass over a deleted GeneratorState.
struct Ending<'a> {
    stored: &'a StoredState<'a>,
    /// The progress that earlier passes have stored in the GeneratorState's annotation.
    recorded: Progress,
    /// The progress with the results of this pass.
    progress: Progress,
}

/// Reconciles a GeneratorState that is being deleted: finds its holders, and then keeps, revokes or abandons its
/// credential as the plan says.
pub(crate) async fn step(stored: &StoredState<'_>, surveys: &Surveys) -> Result<Outcome, ApiError> {
    // Leave the state alone if its generator has another operator's controller class.
    if stored.issuer().is_some_and(|it| !it.is_ours(stored.shared)) {
        return Ok(Outcome::Done);
    }

    // Load the progress of earlier passes, and save the values and the login that a revocation needs.
    let recorded = stored.progress();
    let progress = recorded.clone().not_after(stored.shared.clock.now().as_second());
    let mut ending = Ending { stored, recorded, progress };
    let saved = upkeep::save(stored).await?;

    let now = stored.shared.clock.now();
    // If holders can still keep the credential valid and no revocation was tried yet, renew its lease. That comes
    // first, because the search for holders can take longer than the lease has left.
    let holders_matter = plan::depends_on_holders(&stored.record, now);
    let renewal = if holders_matter && ending.recorded.first_attempt.is_none() {
        lease::renew(stored).await?
    } else {
        Renewal::Wait(None)
    };
    if matches!(renewal, Renewal::Written) {
        return Ok(Outcome::Done);
    }

    // Gather the facts: a holder, a twin, and for how long a terminating namespace has waited.
    let mut seen = if holders_matter {
        Box::pin(deleted::holders(stored, saved.as_ref(), &mut ending.progress.holders)).await?
    } else {
        Seen::default()
    };
    // A twin is a kept credential with the same identifier on the server, which a revocation would end too.
    seen.twin = deleted::twin(stored).await?;
    let has_twin = seen.twin.is_some() && !stored.record.is_copy;
    let namespace_wait = if seen.holder.is_some() { ending.namespace_wait().await } else { None };
    let observed = Observed {
        occasion: Occasion::Deletion { namespace_wait },
        credentials: [(stored.key.name.clone(), seen)].into(),
    };

    // Decide, and carry that out. To abandon a credential is to drop its GeneratorState although it may stay valid.
    let ledger = Ledger::of(ledger::records([stored.object]));
    let mut plan = plan::plan(&ledger, &observed, stored.shared.clock.now());
    match plan.actions.remove(&stored.key.name) {
        Some(Action::Keep(hold, edits)) if edits.is_empty() => {
            ending.keep(&hold, saved.as_ref(), surveys).await
        }
        Some(Action::Revoke(proof)) => Box::pin(ending.try_to_revoke(saved.as_ref(), proof)).await,
        Some(Action::Abandon(why)) => {
            if has_twin {
                ended::note_unconfirmed(stored).await?;
            }
            abandon(stored, &why).await
        }
        Some(Action::Expire(_)) => stored.set_finalizer(false).await,
        // The plan has edits for the GeneratorState. The watch event of this write continues the work.
        Some(action) => stored.edit(action.edits()).await.map(|()| Outcome::Done),
        None => Ok(Outcome::Done),
    }
}

impl Ending<'_> {
    fn now(&self) -> i64 {
        self.stored.shared.clock.now().as_second()
    }

    fn time_since(&self, time: i64) -> Duration {
        Duration::from_secs(self.now().saturating_sub(time).try_into().unwrap_or_default())
    }

    /// For how long the namespace has been terminating without a known pod of the credential. `None` until that is so.
    async fn namespace_wait(&mut self) -> Option<Duration> {
        if self.progress.namespace_waits_since.is_none()
            && self.stored.shared.is_terminating(&self.stored.key.namespace).await
            && deleted::has_pods(self.stored).await != Some(true)
        {
            self.progress.namespace_waits_since = Some(self.now());
        }
        self.progress.namespace_waits_since.map(|time| self.time_since(time))
    }

    /// Requeues after `pause`, or sooner if the time for which a terminating namespace waits for the credential ends
    /// first.
    fn after(&self, pause: Duration) -> Outcome {
        let left =
            self.progress.namespace_waits_since.map(|it| NAMESPACE_LIMIT.saturating_sub(self.time_since(it)));
        Outcome::After(left.map_or(pause, |left| left.min(pause)))
    }

    /// Keeps the credential valid: reports the `hold`, renews its lease, checks its server for leftovers, and schedules
    /// the next check.
    async fn keep(
        &mut self,
        hold: &Hold,
        saved: Option<&Saved>,
        surveys: &Surveys,
    ) -> Result<Outcome, ApiError> {
        let stored = self.stored;
        let warning = hold.warning((&stored.key.name, &stored.record), stored.shared.clock.now());
        stored.shared.metrics.rotations.set_held(stored.key, warning.is_some());
        let (reason, message) = match warning {
            Some(warning) => (HELD, format!("{warning}. To keep it valid, remove the finalizer.")),
            None => (
                "InUse",
                format!(
                    "{hold}. To revoke it anyway, set spec.garbageCollectionDeadline to a past time. \
                     To keep it valid, remove the finalizer."
                ),
            ),
        };
        if self.report(reason, &message).await? {
            return Ok(Outcome::Done);
        }
        let Renewal::Wait(renewal) = lease::renew(stored).await? else { return Ok(Outcome::Done) };
        surveys.run(stored, saved).await?;

        let now = stored.shared.clock.now();
        let waited =
            schedule::span(stored.object.metadata.deletion_timestamp.as_ref().map_or(now, |it| it.0), now);
        let longest = if matches!(hold, Hold::Found(_)) { MAX_SEARCH_PAUSE } else { MAX_PAUSE };
        let pause = (waited / 2).clamp(MIN_PAUSE, longest);
        Ok(self.after(stored.time_left().into_iter().chain(renewal).fold(pause, Duration::min)))
    }

    /// Tries once to revoke the credential. If it has ended or is given up (abandoned), this removes the finalizer of
    /// its GeneratorState, and otherwise schedules another attempt. `proof` shows that the plan allows the revocation.
    async fn try_to_revoke(&mut self, saved: Option<&Saved>, proof: Revocable) -> Result<Outcome, ApiError> {
        let stored = self.stored;
        let first_attempt = self.progress.first_attempt.unwrap_or(self.now());
        self.progress.first_attempt = Some(first_attempt);
        let attempt = revoke::attempt(stored, saved, &mut self.progress, proof).await?;

        // Gather what decides between another attempt and giving up: how long it has been tried, how long the server
        // has been unreachable, and whether the credential's owner is gone (`is_orphaned`).
        self.progress.unreachable_since =
            self.progress.unreachable_since.or(Some(self.now())).filter(|_| attempt.is_unreachable);
        let trying_for = self.time_since(first_attempt);
        let unreachable_for = self.progress.unreachable_since.map(|it| self.time_since(it));
        let circumstances = Circumstances {
            trying_for,
            unreachable_for: unreachable_for.unwrap_or_default(),
            namespace_wait: None,
            is_orphaned: attempt.is_unreachable && deleted::is_orphaned(stored).await?,
            is_leaked: ledger::is_leaked(stored.shared, stored.key, &stored.record),
        };

        // Judge the attempt. Before a retry, judge again with the time for which a terminating namespace has waited,
        // which is limited. It is looked up only then, because that costs a request.
        let conclusion = match revocation::conclude(&attempt, circumstances) {
            Conclusion::Retry(_) => revocation::conclude(
                &attempt,
                Circumstances { namespace_wait: self.namespace_wait().await, ..circumstances },
            ),
            conclusion => conclusion,
        };

        match conclusion {
            Conclusion::Revoked => {
                if let Some(saved) = saved.filter(|it| circumstances.is_leaked && !it.is_rendered)
                    && let Some(target) = stored.destination.as_ref().and_then(Destination::secret)
                {
                    revoke::erase_copies(
                        stored.shared,
                        &stored.sibling_key(target),
                        saved.recognized_secrets(),
                    )
                    .await;
                }
                ended::note_revoked(stored, saved).await?;
                let outcome = stored.set_finalizer(false).await?;
                let ObjectKey { namespace, name: state } = stored.key;
                let name = stored.record.owner.as_ref().map_or("", |(name, _)| name);
                let generator = stored.spec.resource["kind"].as_str().unwrap_or_default();
                tracing::info!(namespace, name, generator, state, "credential revoked");
                Ok(outcome)
            }
            Conclusion::Abandoned(why) => {
                ended::note_unconfirmed(stored).await?;
                abandon(stored, &why).await
            }
            Conclusion::Retry(why) => self.retry(&why, trying_for).await,
        }
    }

    /// Reports a failed revocation, and schedules the next attempt with a growing pause.
    async fn retry(&mut self, why: &str, trying_for: Duration) -> Result<Outcome, ApiError> {
        if self.stored.shared.probes.sync_failed("GeneratorState", self.stored.key, why) {
            tracing::warn!(state = %self.stored.key, why, "reconciling a GeneratorState failed");
        }
        self.stored.warn("RevocationFailed", why);
        Remark::Failed.record();

        let is_stuck = REVOCATION_LIMIT <= trying_for;
        let reason = if is_stuck { FailedRevocation::STUCK } else { FailedRevocation::FAILED };
        self.report(reason, &format!("{why}. If you revoke it by hand, remove the finalizer")).await?;

        let longest = if is_stuck { MAX_PAUSE } else { REVOCATION_LIMIT.saturating_sub(trying_for) };
        Ok(self.after(trying_for.max(MIN_PAUSE).min(longest)))
    }

    /// Writes the progress and the condition, and returns whether either has changed.
    async fn report(&mut self, reason: &str, message: &str) -> Result<bool, ApiError> {
        let status: StateStatus = eso::decode_partly(&self.stored.object.status);
        let conditions = set_condition(
            &status.conditions,
            "Ready",
            (false, reason, message),
            self.stored.shared.clock.now(),
        );

        // Each write causes another pass, so a message with a request ID would cause a loop.
        let is_echo = self.progress.reported.is_some_and(|time| self.now().abs_diff(time) < REPORT_SECONDS)
            && status.conditions.iter().any(|it| it.reason == reason);
        if self.progress == self.recorded && (conditions == status.conditions || is_echo) {
            return Ok(false);
        }

        self.progress.reported = Some(self.now());
        self.stored
            .edit(&[Edit::Progress(self.progress.clone()), Edit::Conditions(conditions)])
            .await
            .map(|()| true)
    }
}

/// Reports that the credential may stay valid, and removes the finalizer. That fails if a deadline was set since the
/// state was read. The report comes first, because a needless one costs less than a lost one.
async fn abandon(stored: &StoredState<'_>, why: &str) -> Result<Outcome, ApiError> {
    report::events::abandonment(stored, why).await?;
    stored.set_finalizer(false).await
}
