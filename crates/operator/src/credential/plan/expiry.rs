//! When a credential is renewed, and when it is replaced. Pure.
//!
//! A refresh for an expiry keeps the other generated values, and obeys sync windows. It waits if one key needs both the
//! credential and an opaque password. An expiry that is past already at the issue is ignored, except under
//! `coffer.dev/expires`. A Secret from the External Secrets Operator gets its expiry at its next refresh.
//!
//! | Source | Its expiry |
//! |---|---|
//! | `VaultDynamicSecret`, a `vault` store with `version: v1` | the end of the credential, or of its login if earlier |
//! | ACR, BeyondTrust, Cloudsmith, ECR, GCR, GitHub, Quay and STS | what the service returns |
//! | `Webhook` | what `coffer.dev/expires` selects |
//! | Grafana | `secondsToLive` |
//! | `HttpCredential` | what `result.expiresAt` or `result.expiresIn` selects |
//! | GitLab | `expiresAt`, which causes no refresh, because a successor would have the same |

use std::collections::BTreeMap;
use std::time::Duration;

use coffer_model::annotations::credentials::{Credential, Term};
use coffer_model::annotations::names::values;
use coffer_model::annotations::rotation::REFRESH_AT;
use coffer_types::time::Timestamp;

use crate::context::schedule::span;

/// The shortest time between two renewals of a lease.
const MIN_RENEWAL_PAUSE: Duration = Duration::from_secs(2);
/// The longest time between two renewals of a lease.
const MAX_RENEWAL_PAUSE: Duration = Duration::from_secs(3600);
/// A credential that ends early is replaced no sooner than this after its issue.
const SHORTEST_USE: Duration = Duration::from_secs(10);

/// The percentage of its lifetime after which a credential is replaced.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Share(u32);

impl Default for Share {
    fn default() -> Self {
        Self(67)
    }
}

impl Share {
    /// Reads `coffer.dev/refresh-at` from the annotations of an ExternalSecret. `None` if it is missing or invalid.
    pub(crate) fn of(annotations: &BTreeMap<String, String>) -> Option<Self> {
        values::refresh_at(annotations.get(REFRESH_AT)?).map(Self)
    }

    /// The time at which this share of the span from `start` to `end` has passed.
    pub(crate) fn between(self, start: Timestamp, end: Timestamp) -> Timestamp {
        start.checked_add(span(start, end) / 100 * self.0).unwrap_or(end)
    }
}

/// The present lifetime of `credential`, or `None` if it does not expire. `recorded` is the one in its GeneratorState,
/// which includes the renewals.
pub(crate) fn term(credential: &Credential, recorded: Option<Term>) -> Option<Term> {
    let first = credential.term?;
    // A lease loses its GeneratorState only when it ends.
    Some(recorded.unwrap_or(if first.is_final() { first } else { Term::until(credential.since) }))
}

/// When `credential` has to be replaced: after the `share` of its longest lifetime, or earlier if renewals fail.
pub(crate) fn replacement(credential: &Credential, term: Term, share: Share) -> Option<Timestamp> {
    let since = credential.since;
    let first = credential.term.filter(|_| !credential.fixed)?;

    let unrenewed = Share::default().between(term.renewed.unwrap_or(since).max(since), term.expires);
    let by_limit = term.limit.map(|limit| share.between(since, limit));
    let due = by_limit.into_iter().chain((!term.is_final()).then_some(unrenewed)).min()?;

    let shortest =
        span(since, share.between(since, first.expires)).clamp(Duration::from_secs(1), SHORTEST_USE);
    Some(due.max(since.checked_add(shortest).ok()?))
}

/// When to read a value again that its store replaces at the time `changes`, and that was last `read` then. A store
/// that is late is read again after a pause, which grows with its delay.
pub(crate) fn reread(changes: Timestamp, read: Timestamp) -> Timestamp {
    if read < changes {
        return changes;
    }
    let pause = (span(changes, read) / 30).clamp(Duration::from_secs(1), Duration::from_secs(300));
    read.checked_add(pause).unwrap_or(Timestamp::MAX)
}

/// The time until the next renewal, which is due after a third of what the last one granted.
pub(crate) fn renewal(term: Term, now: Timestamp) -> Duration {
    let Some(last) = term.renewed.filter(|last| *last <= now) else { return Duration::ZERO };
    // The service can still have a lease that should have ended. The wait then doubles.
    let wait = (span(last, term.expires) / 3).max(span(term.expires, last));
    wait.clamp(MIN_RENEWAL_PAUSE, MAX_RENEWAL_PAUSE).saturating_sub(span(last, now))
}

/// The end of a lease that was `issued` at this time, if its renewals fail or most of its longest lifetime has passed.
pub(crate) fn near_end(term: Term, issued: Timestamp, now: Timestamp) -> Option<Timestamp> {
    let limit = term.limit.filter(|limit| Share::default().between(issued, *limit) <= now);
    term.failing.then_some(term.expires).or(limit)
}

/// The time until a failed renewal is tried again.
pub(crate) fn retry(term: Term, now: Timestamp) -> Duration {
    (span(now, term.expires).max(span(term.expires, now)) / 10)
        .clamp(MIN_RENEWAL_PAUSE, Duration::from_secs(60))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(second: i64) -> Timestamp {
        Timestamp::from_second(second).unwrap()
    }

    fn lease(expires: i64, limit: Option<i64>, renewed: Option<i64>) -> Term {
        Term::new(at(expires), limit.map(at), renewed.map(at))
    }

    #[test]
    fn a_credential_is_replaced_by_its_longest_lifetime_unless_renewals_stop() {
        let credential = Credential::new(at(0), Some(lease(100, None, None)));
        for (name, term, expected) in [
            ("not renewed yet", lease(100, None, None), 67),
            ("not renewable", lease(100, Some(100), None), 50),
            ("the next renewal comes first", lease(400, Some(1000), Some(300)), 367),
            ("the limit comes first", lease(590, Some(1000), Some(490)), 500),
            ("it has ended at once", lease(0, Some(0), None), 10),
        ] {
            assert_eq!(replacement(&credential, term, Share(50)), Some(at(expected)), "{name}");
        }
        let mut fixed = credential;
        fixed.fixed = true;
        assert_eq!(replacement(&fixed, lease(100, Some(100), None), Share(50)), None);
    }

    #[test]
    fn a_store_that_is_late_is_read_ever_more_rarely() {
        for (read, expected) in [(10, 100), (100, 101), (104, 105), (400, 410), (90_000, 90_300)] {
            assert_eq!(reread(at(100), at(read)), at(expected));
        }
    }

    #[test]
    fn a_renewable_lease_without_its_state_has_ended() {
        let [renewable, other] =
            [None, Some(100)].map(|limit| Credential::new(at(5), Some(lease(100, limit, None))));
        assert_eq!([&renewable, &other].map(|it| term(it, None).unwrap().expires), [at(5), at(100)]);
    }

    #[test]
    fn a_renewal_is_due_after_a_third_and_at_once_if_the_clock_went_back() {
        for (renewed, now, expected) in
            [(None, 0, 0), (Some(10), 20, 20), (Some(10), 50, 0), (Some(10), 5, 0), (Some(160), 170, 50)]
        {
            assert_eq!(renewal(lease(100, None, renewed), at(now)).as_secs(), expected);
        }
    }

    #[test]
    fn a_share_is_a_percentage_within_limits() {
        let parse = |text: &str| Share::of(&[(REFRESH_AT.to_owned(), text.to_owned())].into());
        assert_eq!(["10%", "90%"].map(parse), [Some(Share(10)), Some(Share(90))]);
        assert_eq!(["9%", "91%", "67", "0.5", "", "-20%"].map(parse), [None; 6]);
    }
}
