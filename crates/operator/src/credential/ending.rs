//! Carries out the verdict on a deleted GeneratorState, and reports it.

use std::time::Duration;

use coffer_model::annotations::credentials::FailedRevocation;
use coffer_model::eso;
use coffer_model::eso::generator::StateStatus;
use coffer_runtime::api::{ApiError, ObjectKey};
use coffer_runtime::events::Severity;
use coffer_runtime::queue::{Outcome, Remark};
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::case::Case;
use super::decide::{
    self, Conclusion, Facts, Hold, NAMESPACE_LIMIT, Phase, REVOCATION_LIMIT, Revocable, Verdict,
};
use super::holds::{self, Look};
use super::lease::{self, Renewal};
use super::leftovers::Surveys;
use super::{revoke, rotations, upkeep};
use crate::api::conditions::set_condition;
use crate::api::object;
use crate::context::schedule;
use crate::generator_state::GENERATOR_STATES;
use crate::saved::Saved;

/// Holds a [`Progress`].
const PROGRESS: &str = "coffer.dev/ending";
const MIN_PAUSE: Duration = Duration::from_secs(1);
/// The longest pause between two looks at a holder, or between two attempts.
const MAX_PAUSE: Duration = Duration::from_secs(60);
/// The longest pause between two searches, which list the whole cluster.
const MAX_SEARCH_PAUSE: Duration = Duration::from_secs(300);
/// The shortest time between two writes that change only the message. It exceeds that of a slow attempt.
const REPORT_SECONDS: u64 = 30;

/// What one pass has to tell the next, also across a restart. The times are Unix times.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Progress {
    /// The holders that the last search has named. The pods of a copy keep the value when the copy is deleted.
    holders: Vec<String>,
    /// Since when the namespace has been waiting although no pod has the credential.
    namespace_waits_since: Option<i64>,
    first_attempt: Option<i64>,
    /// Whether the credential has passed its check since the first attempt began.
    has_passed: bool,
    /// When the condition was last written.
    reported: Option<i64>,
}

struct Ending<'a> {
    case: &'a Case<'a>,
    recorded: Progress,
    progress: Progress,
}

pub(super) async fn step(case: &Case<'_>, surveys: &Surveys) -> Result<Outcome, ApiError> {
    if case.issuer().is_some_and(|it| !it.is_ours(case.shared)) {
        return Ok(Outcome::Done);
    }
    let text = case.object.metadata.annotations.as_ref().and_then(|it| it.get(PROGRESS));
    let recorded: Progress = text.and_then(|it| serde_json::from_str(it).ok()).unwrap_or_default();
    let mut ending = Ending { case, progress: recorded.clone(), recorded };
    let saved = upkeep::save(case).await?;

    // A search is costly, and would not change these two verdicts.
    let is_copy = case.state.is_copy;
    let is_overdue = case.time_left() == Some(Duration::ZERO);
    let found = match is_copy || is_overdue {
        true => Look::Done(None),
        false => Box::pin(holds::find(case, saved.as_ref(), &mut ending.progress.holders)).await?,
    };
    let Look::Done(hold) = found else { return Ok(Outcome::Done) };
    let namespace_wait = if hold.is_some() { ending.namespace_wait().await } else { None };

    match decide::decide(Facts { is_overdue, ..Facts::new(Phase::Deleted { is_copy, namespace_wait }, hold) })
    {
        Verdict::Keep(hold) => ending.keep(&hold, surveys).await,
        Verdict::Revoke(proof) => Box::pin(ending.revoke(saved.as_ref(), proof)).await,
        Verdict::Leave(why) => abandon(case, &why).await,
    }
}

impl Ending<'_> {
    fn now(&self) -> i64 {
        self.case.shared.clock.now().as_second()
    }

    fn time_since(&self, time: i64) -> Duration {
        Duration::from_secs(self.now().saturating_sub(time).try_into().unwrap_or_default())
    }

    /// See [`Phase::Deleted`].
    async fn namespace_wait(&mut self) -> Option<Duration> {
        if self.progress.namespace_waits_since.is_none()
            && self.case.shared.is_terminating(&self.case.key.namespace).await
            && holds::has_pods(self.case).await != Some(true)
        {
            self.progress.namespace_waits_since = Some(self.now());
        }
        self.progress.namespace_waits_since.map(|time| self.time_since(time))
    }

    /// Looks again after `pause`, or when the namespace has waited long enough.
    fn after(&self, pause: Duration) -> Outcome {
        let left =
            self.progress.namespace_waits_since.map(|it| NAMESPACE_LIMIT.saturating_sub(self.time_since(it)));
        Outcome::After(left.map_or(pause, |left| left.min(pause)))
    }

    async fn keep(&mut self, hold: &Hold, surveys: &Surveys) -> Result<Outcome, ApiError> {
        let case = self.case;
        let message = format!(
            "{hold}. To revoke it anyway, set spec.garbageCollectionDeadline to a past time. \
             To keep it valid, remove the finalizer."
        );
        if self.report("InUse", &message).await? {
            return Ok(Outcome::Done);
        }
        let Renewal::Wait(renewal) = lease::renew(case).await? else { return Ok(Outcome::Done) };
        surveys.run(case).await?;

        let now = case.shared.clock.now();
        let waited =
            schedule::span(case.object.metadata.deletion_timestamp.as_ref().map_or(now, |it| it.0), now);
        let longest = if matches!(hold, Hold::Found(_)) { MAX_SEARCH_PAUSE } else { MAX_PAUSE };
        let pause = (waited / 2).clamp(MIN_PAUSE, longest);
        Ok(self.after(case.time_left().into_iter().chain(renewal).fold(pause, Duration::min)))
    }

    async fn revoke(&mut self, saved: Option<&Saved>, proof: Revocable) -> Result<Outcome, ApiError> {
        let case = self.case;
        let first_attempt = self.progress.first_attempt.unwrap_or(self.now());
        self.progress.first_attempt = Some(first_attempt);
        let attempt = revoke::attempt(case, saved, &mut self.progress.has_passed, proof).await?;

        // Only a failure is worth the request for the namespace.
        let trying_for = self.time_since(first_attempt);
        let conclusion = match decide::conclude(&attempt, trying_for, None) {
            Conclusion::Retry(_) => decide::conclude(&attempt, trying_for, self.namespace_wait().await),
            conclusion => conclusion,
        };
        match conclusion {
            Conclusion::Revoked => {
                rotations::note_revoked(case).await?;
                let outcome = case.set_finalizer(false).await?;
                let ObjectKey { namespace, name: state } = case.key;
                let name = case.state.owner.as_ref().map_or("", |(name, _)| name);
                let generator = case.spec.resource["kind"].as_str().unwrap_or_default();
                tracing::info!(namespace, name, generator, state, "credential revoked");
                Ok(outcome)
            }
            Conclusion::Unconfirmed(why) => {
                rotations::note_unconfirmed(case).await?;
                abandon(case, &why).await
            }
            Conclusion::Retry(why) => self.retry(&why, trying_for).await,
        }
    }

    async fn retry(&mut self, why: &str, trying_for: Duration) -> Result<Outcome, ApiError> {
        if self.case.shared.probes.sync_failed("GeneratorState", self.case.key, why) {
            tracing::warn!(state = %self.case.key, why, "reconciling a GeneratorState failed");
        }
        self.case.warn("RevocationFailed", why);
        Remark::Failed.record();

        let is_stuck = REVOCATION_LIMIT <= trying_for;
        let reason = if is_stuck { FailedRevocation::STUCK } else { FailedRevocation::FAILED };
        self.report(reason, &format!("{why}. If you revoke it by hand, remove the finalizer")).await?;

        let longest = if is_stuck { MAX_PAUSE } else { REVOCATION_LIMIT.saturating_sub(trying_for) };
        Ok(self.after(trying_for.max(MIN_PAUSE).min(longest)))
    }

    /// Writes the progress and the condition, and returns whether either has changed.
    async fn report(&mut self, reason: &str, message: &str) -> Result<bool, ApiError> {
        let mut status: StateStatus = eso::decode_partly(&self.case.object.status);
        let conditions = set_condition(
            &status.conditions,
            "Ready",
            (false, reason, message),
            self.case.shared.clock.now(),
        );

        // Each write causes another pass, so a message with a request ID would cause a loop.
        let is_echo = self.progress.reported.is_some_and(|time| self.now().abs_diff(time) < REPORT_SECONDS)
            && status.conditions.iter().any(|it| it.reason == reason);
        if self.progress == self.recorded && (conditions == status.conditions || is_echo) {
            return Ok(false);
        }

        self.progress.reported = Some(self.now());
        status.conditions = conditions;
        let annotations = json!({PROGRESS: json!(self.progress).to_string()});
        self.case
            .patch(json!({"metadata": {"annotations": annotations}, "status": status}))
            .await
            .map(|()| true)
    }
}

/// Lets the record go while the credential may be valid.
async fn abandon(case: &Case<'_>, why: &str) -> Result<Outcome, ApiError> {
    let Case { shared, key, spec, .. } = case;
    // Removing the finalizer fails if a deadline was set since the state was read.
    let outcome = case.set_finalizer(false).await?;

    let kind = spec.resource["kind"].as_str().unwrap_or_default();
    let id = &spec.state;
    tracing::error!(state = %key, kind, %id, why, "a generated credential may stay valid; revoke it by hand once nothing uses it");
    // A copy normally ends with a drill, and its original keeps the credential.
    if !case.state.is_copy {
        shared.metrics.rotations.abandoned(shared.clock.now());
    }

    // A namespace that is being deleted accepts no event.
    let place = ObjectKey::new(&shared.settings.own_namespace, &key.name);
    let message = format!("the {kind} {id} of namespace {} may stay valid: {why}", key.namespace);
    let about = object::reference(&GENERATOR_STATES, &place, &case.state.uid);
    shared.recorder.record(&about, Severity::Warning, "CredentialAbandoned", message);
    Ok(outcome)
}
