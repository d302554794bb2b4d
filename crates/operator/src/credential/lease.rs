//! Renews a lease for as long as its state is kept. Only its service can say that it has ended, because a clock may
//! be wrong.

use std::time::Duration;

use coffer_model::Object;
use coffer_model::annotations::credentials::Term;
use coffer_providers::contract::{Lifetime, ProviderError};
use coffer_runtime::api::{ApiError, ObjectKey, Preconditions};
use coffer_runtime::outage::Cause;
use coffer_types::time::Timestamp;
use serde_json::json;

use super::case::Case;
use super::{identity, rotations};
use crate::context::shared::Shared;
use crate::expiry;
use crate::generator::Resolved;
use crate::generator_state::{self, GENERATOR_STATES};

pub(super) enum Renewal {
    /// The state was changed, and its event continues the work.
    Written,
    /// With the time until the next attempt, if it is a lease.
    Wait(Option<Duration>),
}

/// Whether the service says that the lease of the GeneratorState `object` has ended, which is then recorded.
pub(crate) async fn is_lost(shared: &Shared, key: &ObjectKey, object: &Object) -> Result<bool, ApiError> {
    let case = Case::new(shared, key, object);
    let Some((term, issuer)) = lease(&case) else { return Ok(false) };
    if !matches!(extend(&case, term, &issuer).await, Ok(None)) {
        return Ok(false);
    }
    case.patch(generator_state::with_term(json!({}), ended(shared.clock.now()))).await.map(|()| true)
}

/// Renews the lease if that is due.
pub(super) async fn renew(case: &Case<'_>) -> Result<Renewal, ApiError> {
    let Some((term, issuer)) = lease(case) else { return Ok(Renewal::Wait(None)) };
    let now = case.shared.clock.now();
    let wait = expiry::renewal(term, now);
    if !wait.is_zero() {
        return Ok(Renewal::Wait(Some(wait)));
    }
    let extended = extend(case, term, &issuer).await;
    let subject = crate::context::probes::subject(GENERATOR_STATES.kind, case.key);
    match &extended {
        Ok(_) => case.shared.probes.renewals.succeeded(&subject),
        Err(error) => case.shared.probes.renewals.failed_with(&subject, Cause::Other, &error.to_string()),
    }

    let new = match extended {
        Ok(Some(lifetime)) => Term::new(lifetime.expires, lifetime.limit, Some(now)),
        // A replica that lags does not know a new lease either, so nothing is revoked, and it is asked twice.
        Ok(None) if now < term.expires => ended(now),
        Ok(None) => return forget(case).await.map(|()| Renewal::Written),
        Err(_) if term.failing => return Ok(Renewal::Wait(Some(expiry::retry(term, now)))),
        Err(error) => {
            case.warn("RenewalFailed", &error.to_string());
            let mut failing = term;
            failing.failing = true;
            failing
        }
    };
    case.patch(generator_state::with_term(json!({}), new)).await.map(|()| Renewal::Written)
}

fn ended(now: Timestamp) -> Term {
    Term::new(now, Some(now), Some(now))
}

/// `None` unless the state is that of a lease which this operator renews.
fn lease(case: &Case<'_>) -> Option<(Term, Resolved)> {
    case.state.term.zip(case.issuer().filter(|it| it.is_ours(case.shared)))
}

/// `None` if the service no longer has the lease.
async fn extend(case: &Case<'_>, term: Term, issuer: &Resolved) -> Result<Option<Lifetime>, ProviderError> {
    let (_, context) = case.shared.resolver.connections.generator_context(&case.key.namespace);
    let known = Lifetime::new(term.expires, term.limit);
    let result = match identity::permitted_login(case, issuer.clone()).await {
        Ok(Ok(by)) => by.generator().renew(by.spec(), &case.spec.state, known, &by.context(&context)).await,
        Ok(Err(unknown)) => Err(ProviderError::Auth(unknown.to_string())),
        Err(error) => Err(ProviderError::Retryable(error.to_string())),
    };
    result.inspect_err(|error| tracing::debug!(state = %case.key, %error, "cannot renew a lease"))
}

/// Deletes the record of a lease that has ended.
async fn forget(case: &Case<'_>) -> Result<(), ApiError> {
    rotations::note_revoked(case).await?;
    case.set_finalizer(false).await?;
    let same = Preconditions { uid: &case.state.uid, resource_version: "" };
    case.shared.api.delete(&GENERATOR_STATES, case.key, same).await.map(drop)
}
