//! The check as users run it: repeats the comparison, and adds the reason why the replicator waits or withholds.

use std::time::Duration;

use coffer_runtime::api::Api;

use super::check::{self, Differences};
use super::evidence::PairEvidence;
use super::survey::{Approved, Survey};
use super::withheld::{oversized_problem, volume_problem};
use super::{Error, Link, Options, Rules, readability, volumes};
use crate::pair::{Problem, Reason};

/// The interval between comparisons while waiting for consistency.
const RETRY: Duration = Duration::from_millis(500);

/// Compares the stores, repeating for up to `wait` until they are consistent.
///
/// The target is compared with the source at the target's checkpoint, so concurrent writes are no difference.
/// Inherited rules apply as they do in the replicator.
/// If the replicator recorded other rules, the stores must be consistent under those too.
/// With `standby`, it also proves that the Standby's API server can read the Secrets in the target.
///
/// # Errors
/// A store or that server cannot be read, or the source is empty or a Standby. A role that may not read Secrets is no
/// error.
pub async fn check(
    link: &Link,
    rules: &Rules,
    standby: Option<&Api>,
    wait: Duration,
) -> Result<Differences, Error> {
    let deadline = link.clock.monotonic().saturating_add(wait);
    // `given` describes this command's flags, for a comparison with those of the replicator.
    let given = rules.scope().rules().describe_flags();
    loop {
        let mut evidence = PairEvidence::read(link, rules, false).await?;
        let mut found = check::check(link, &evidence.rules).await?;
        // The replicator records its rules (its scope) in its checkpoint in the target, which is `established` if it
        // applies to this source. If the rules differ, the sites must match under those too.
        let recorded = evidence.established.as_ref().and_then(|pair| pair.scope.as_ref());
        if let Some(scope) = recorded.filter(|scope| found.consistent && **scope != evidence.rules.scope()) {
            evidence.rules = scope.rules().clone();
            found = Differences { recorded_rules: true, ..check::check(link, &evidence.rules).await? };
        }

        // Add notes for the user on what the rules leave out, and on flags that differ from the replicator's.
        found.left_out.extend(evidence.no_longer_replicated());
        let other_flags =
            recorded.map(|scope| scope.rules().describe_flags()).filter(|flags| *flags != given);
        if let Some(flags) = &other_flags {
            found.left_out.push(format!("Unlike this check, the replicator has {flags}."));
        }
        // The source was replaced or restored, or the target was promoted, since the last replication.
        if let Some(cause) = evidence.rejected.clone() {
            found.consistent = false;
            found.problem = refusal(&Error::NewSource(cause));
        }

        // The test of decryption and the search for a cause are skipped while another attempt will follow.
        let is_last_attempt = deadline <= link.clock.monotonic();
        if let Some(standby) = standby.filter(|_| found.consistent || is_last_attempt) {
            found.record_readability(readability::prove(link, &evidence.rules, standby).await?);
        }
        if found.consistent {
            return Ok(found);
        }
        if is_last_attempt {
            // With other flags than the replicator's, a plan computed here would not explain why it waits.
            if found.problem.is_none() && (other_flags.is_none() || found.recorded_rules) {
                found.problem = explain(link, evidence, &found).await?;
            }
            return Ok(found);
        }
        link.clock.sleep(RETRY).await;
    }
}

/// Converts an error into the problem to report, if only a person can resolve it.
pub(super) fn refusal(error: &Error) -> Option<Problem> {
    match error {
        Error::NewSource(_) => Some(Problem { reason: Reason::SourceChanged, message: error.to_string() }),
        Error::Unapproved(plan) => Some(plan.problem()),
        _ => None,
    }
}

/// Finds out why differences remain: the copy waits for approval, a value is too large, or a volume lacks its claim.
async fn explain(link: &Link, evidence: PairEvidence, found: &Differences) -> Result<Option<Problem>, Error> {
    let record = evidence.established.as_ref().and_then(|pair| pair.checkpoint.record.as_ref());
    let oversized = record.and_then(|record| oversized_problem(record.oversized.iter().cloned()));

    let plan = Survey::run(link, evidence, &Options::new(String::new()), Approved::default()).await?.plan();
    if plan.stops {
        return Ok(Some(plan.problem()));
    }

    let missed = found.missed.keys.iter().filter(|key| volumes::is_volume(link, key.as_bytes())).cloned();
    Ok(oversized.or_else(|| volume_problem(missed)))
}
