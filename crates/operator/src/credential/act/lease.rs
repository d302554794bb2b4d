//! Renews a lease until the plan revokes it or leaves it to expire. Until then, only the service can say that it has
//! ended, because a clock may be wrong.
//!
//! The login that owns a lease is renewed with it, unless that is a token from `tokenSecretRef` or from a caching
//! proxy.

use std::time::Duration;

use coffer_model::Object;
use coffer_model::annotations::credentials::Term;
use coffer_providers::contract::{Lifetime, ProviderError};
use coffer_runtime::api::{ApiError, ObjectKey, Preconditions};
use coffer_runtime::outage::Cause;
use coffer_types::time::Timestamp;

use crate::context::schedule;
use crate::context::shared::Shared;
use crate::credential::ledger::record::GENERATOR_STATES;
use crate::credential::ledger::stored::StoredState;
use crate::credential::ledger::{Edit, ended};
use crate::credential::observe::identity;
use crate::credential::plan::expiry;
use crate::generator::Resolved;

/// What the controller does after [`renew`].
pub(crate) enum Renewal {
    /// The GeneratorState was changed, and the watch event of that write continues the work.
    Written,
    /// Nothing was written. This has the time until the next attempt, or `None` if the credential is not a lease.
    Wait(Option<Duration>),
}

/// Tries to renew the lease of the GeneratorState `object`, and returns whether the service no longer has it. A lost
/// lease is recorded as expired.
pub(crate) async fn is_lost(shared: &Shared, key: &ObjectKey, object: &Object) -> Result<bool, ApiError> {
    let stored = StoredState::new(shared, key, object);
    let Some((term, issuer)) = lease(&stored) else { return Ok(false) };
    if !matches!(extend(&stored, term, &issuer).await, Ok(None)) {
        return Ok(false);
    }
    stored.edit(&[Edit::Term(expired(shared.clock.now()))]).await.map(|()| true)
}

/// Renews the lease if that is due.
pub(crate) async fn renew(stored: &StoredState<'_>) -> Result<Renewal, ApiError> {
    let Some((term, issuer)) = lease(stored) else { return Ok(Renewal::Wait(None)) };
    let now = stored.shared.clock.now();
    if stored.record.runs_out() {
        return match schedule::span(now, term.expires) {
            Duration::ZERO => forget(stored).await.map(|()| Renewal::Written),
            left => Ok(Renewal::Wait(Some(left))),
        };
    }
    let wait = expiry::renewal(term, now);
    if !wait.is_zero() {
        return Ok(Renewal::Wait(Some(wait)));
    }

    let extended = extend(stored, term, &issuer).await;
    let subject = crate::context::probes::subject(GENERATOR_STATES.kind, stored.key);
    match &extended {
        Ok(_) => stored.shared.probes.renewals.succeeded(&subject),
        Err(error) => stored.shared.probes.renewals.failed_with(&subject, Cause::Other, &error.to_string()),
    }

    let new = match extended {
        Ok(Some(lifetime)) => Term::new(lifetime.expires, lifetime.limit, Some(now)),
        // A replica that lags does not know a new lease either. So the lease only counts as expired, and its record
        // goes after a second such response.
        Ok(None) if now < term.expires => expired(now),
        Ok(None) => return forget(stored).await.map(|()| Renewal::Written),
        Err(_) if term.failing => return Ok(Renewal::Wait(Some(expiry::retry(term, now)))),
        Err(error) => {
            stored.warn("RenewalFailed", &error.to_string());
            let mut failing = term;
            failing.failing = true;
            failing
        }
    };
    stored.edit(&[Edit::Term(new)]).await.map(|()| Renewal::Written)
}

/// The lifetime to record for a lease that has ended `now`.
fn expired(now: Timestamp) -> Term {
    Term::new(now, Some(now), Some(now))
}

/// The lifetime and the generator of the lease that `stored` records. `None` unless this operator renews such a lease.
fn lease(stored: &StoredState<'_>) -> Option<(Term, Resolved)> {
    stored.record.term.zip(stored.issuer().filter(|it| it.is_ours(stored.shared)))
}

/// Sends the renewal request, and returns the new lifetime. `None` if the service no longer has the lease.
async fn extend(
    stored: &StoredState<'_>,
    term: Term,
    issuer: &Resolved,
) -> Result<Option<Lifetime>, ProviderError> {
    let (_, context) = stored.shared.resolver.connections.generator_context(&stored.key.namespace);
    let known = Lifetime::new(term.expires, term.limit);
    let result = match identity::permitted_login(stored, issuer.clone()).await {
        Ok(Ok(resolved)) => resolved.renew(&stored.spec.state, known, &resolved.context(&context)).await,
        Ok(Err(unknown)) => Err(ProviderError::auth(unknown.to_string())),
        Err(error) => Err(ProviderError::retryable(error.to_string())),
    };
    result.inspect_err(|error| tracing::debug!(state = %stored.key, %error, "cannot renew a lease"))
}

/// Deletes the record of a lease that has ended.
async fn forget(stored: &StoredState<'_>) -> Result<(), ApiError> {
    ended::note_revoked(stored, None).await?;
    stored.set_finalizer(false).await?;
    let same = Preconditions { uid: &stored.record.uid, resource_version: "" };
    stored.delete(same).await
}
