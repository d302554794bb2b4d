//! Adds to a comparison what the replicator refuses or withholds.

use std::time::Duration;

use coffer_runtime::api::Api;

use super::check::{self, Differences};
use super::footing::Footing;
use super::pair::{Problem, Reason};
use super::survey::{Approved, Survey};
use super::withheld::{oversized_problem, volume_problem};
use super::{Error, Link, Options, Rules, readability, volumes};

/// The interval between comparisons while waiting for consistency.
const RETRY: Duration = Duration::from_millis(500);

/// Compares the stores, repeating for up to `wait` until they are consistent.
///
/// The target is compared with the source at the target's checkpoint, so concurrent writes are no difference.
/// Inherited rules apply as they do in the replicator.
/// If the replicator recorded other rules, the stores must be consistent under those too.
///
/// # Errors
/// A store cannot be read, or the source is empty or a Standby.
pub async fn check(link: &Link, rules: &Rules, wait: Duration) -> Result<Differences, Error> {
    compare(link, rules, None, wait).await
}

/// Like [`check`], and also proves that the Standby's API server can read the Secrets in the target.
///
/// # Errors
/// As for [`check`], or that server cannot be reached. A role that may not read Secrets is no error.
pub async fn check_with_standby(
    link: &Link,
    rules: &Rules,
    standby: &Api,
    wait: Duration,
) -> Result<Differences, Error> {
    compare(link, rules, Some(standby), wait).await
}

async fn compare(
    link: &Link,
    rules: &Rules,
    standby: Option<&Api>,
    wait: Duration,
) -> Result<Differences, Error> {
    let deadline = link.clock.monotonic().saturating_add(wait);
    let given = rules.scope().rules().describe_flags();
    loop {
        let mut footing = Footing::read(link, rules, false).await?;
        let mut found = check::check(link, &footing.rules).await?;
        let recorded = footing.established.as_ref().and_then(|pair| pair.scope.as_ref());
        if let Some(scope) = recorded.filter(|scope| found.consistent && **scope != footing.rules.scope()) {
            footing.rules = scope.rules().clone();
            found = Differences { recorded_rules: true, ..check::check(link, &footing.rules).await? };
        }
        found.left_out.extend(footing.lost());
        let flags = recorded.map(|scope| scope.rules().describe_flags()).filter(|it| *it != given);
        found.left_out.extend(flags.iter().map(|it| format!("Unlike this check, the replicator has {it}.")));
        if let Some(cause) = footing.rejected.clone() {
            (found.consistent, found.problem) = (false, refusal(&Error::NewSource(cause)));
        }
        let is_last_attempt = deadline <= link.clock.monotonic();
        if let Some(standby) = standby.filter(|_| found.consistent || is_last_attempt) {
            found.record_readability(readability::prove(link, &footing.rules, standby).await?);
        }
        if found.consistent {
            return Ok(found);
        }
        if is_last_attempt {
            // With other flags, a survey says nothing about the replicator.
            if found.problem.is_none() && (flags.is_none() || found.recorded_rules) {
                found.problem = explain(link, footing, &found).await?;
            }
            return Ok(found);
        }
        link.clock.sleep(RETRY).await;
    }
}

/// The problem, if only a person can resolve the error.
pub(super) fn refusal(error: &Error) -> Option<Problem> {
    match error {
        Error::NewSource(_) => Some(Problem { reason: Reason::SourceChanged, message: error.to_string() }),
        Error::Unapproved(plan) => Some(plan.problem()),
        _ => None,
    }
}

async fn explain(link: &Link, footing: Footing, found: &Differences) -> Result<Option<Problem>, Error> {
    let record = footing.established.as_ref().and_then(|pair| pair.checkpoint.record.as_ref());
    let oversized = record.and_then(|record| oversized_problem(record.oversized.iter().cloned()));
    let plan = Survey::run(link, footing, &Options::new(String::new()), Approved::default()).await?.plan();
    if plan.stops {
        return Ok(Some(plan.problem()));
    }
    let missed = found.missed.keys.iter().filter(|key| volumes::is_volume(link, key.as_bytes())).cloned();
    Ok(oversized.or_else(|| volume_problem(missed)))
}
