//! Sends the request that revokes a credential, and checks with the server whether it has worked.
//!
//! A token of an `HttpCredential` is revoked with the generator's present spec, unless `issue.url`, `result.id`,
//! `result.keys` or `secrets` has changed since its issue. The spec from that time is then used, to reach the same
//! service.

use coffer_model::secret::SecretMap;
use coffer_providers::contract::{
    Cause, FailureKind, OpenSessions, ProviderContext, ProviderError, Relation,
};
use coffer_providers::login::Outcome;
use coffer_runtime::api::{ApiError, ObjectKey};
use coffer_types::SecretBytes;
use serde_json::Value as Json;

use crate::context::view::View;
use crate::credential::ledger::owner::Owner;
use crate::credential::ledger::record::{Destination, Note, Progress};
use crate::credential::ledger::saved::Saved;
use crate::credential::ledger::stored::StoredState;
use crate::credential::ledger::{self, Edit, ended};
use crate::credential::observe::identity;
use crate::credential::observe::sessions::IssuedLogin;
use crate::credential::plan::revocation::{Attempt, Evidence};
use crate::credential::plan::{Returned, Revocable};
use crate::generator::Resolved;
use crate::internal::replaced;

/// Tries once to revoke the credential of `stored`, and collects the evidence of its end. `progress` has what earlier
/// attempts have learned from the server, and is updated. `saved` has the credential's values and a copy of the
/// administrator's login, and `proof` shows that the plan allows the revocation.
pub(crate) async fn attempt(
    stored: &StoredState<'_>,
    saved: Option<&Saved>,
    progress: &mut Progress,
    proof: Revocable,
) -> Result<Attempt, ApiError> {
    let Some(issuer) = stored.issuer() else {
        let error = format!("could not get generator: unknown kind {}", stored.spec.resource["kind"]);
        return Ok(unsent(error, Evidence::Response));
    };
    // `issuer` is the GeneratorState's copy of the generator, which a tenant could have forged. Check that it may
    // log in.
    let issuer = match identity::permitted_login(stored, issuer).await? {
        Ok(issuer) => issuer,
        Err(unknown) => {
            // After the lease has expired, waiting for the generator gains nothing. Its end is reported as unconfirmed.
            let has_expired = stored.record.term.is_some_and(|it| it.expires <= stored.shared.clock.now());
            let evidence = if has_expired { Evidence::StaysValid } else { Evidence::Response };
            return Ok(Attempt { lacks_login: true, ..unsent(unknown.to_string(), evidence) });
        }
    };

    // Prefer the generator's present spec, which has any corrections since the issue. If it has moved to another
    // server, the credential is revoked on the `former` one too.
    let (resolved, former) = match stored.present(&issuer).await? {
        Some((Relation::Moved, present)) => (present, Some(issuer)),
        Some((_, present)) => (present, None),
        None => (issuer, None),
    };
    let (recording, context) = stored.cleanup_context(saved);

    // If a failed login has to confirm the revocation, log in before the request too. That shows whether the check
    // works for this credential at all (`has_passed`). Values that a template has rendered cannot be used for it.
    let needs_confirmation = resolved.properties().needs_confirmation;
    let login_values = saved.filter(|it| needs_confirmation && !it.is_rendered).map(|it| &it.values);
    let mut is_rejected_already = false;
    if let Some(login_values) = login_values.filter(|_| !progress.has_passed) {
        let outcome = check(&resolved, login_values, &context).await;
        progress.has_passed = outcome == Outcome::Accepted;
        is_rejected_already = matches!(outcome, Outcome::Rejected(_));
    }

    // Send the request. For a leaked credential, which its ExternalSecret names, it also ends the open sessions.
    stored.shared.caches.external_secrets.wait_synced().await;
    let is_leaked = ledger::is_leaked(stored.shared, stored.key, &stored.record);
    let error = request(&resolved, &stored.spec.state, is_leaked, &context, &proof).await.err();
    let cause = error.as_ref().and_then(|error| error.cause);
    progress.has_request_succeeded |= error.is_none();
    // A token that is not known to have worked needs only one successful request. A service can reject the next.
    let may_never_have_worked = login_values.is_some() && !stored.record.confirmed && !progress.has_passed;
    let error = error.filter(|_| !(may_never_have_worked && progress.has_request_succeeded));

    // Classify a failure: is an object with the administrator's login missing, or was the server not reached? A
    // rejected login does not count as missing, because that can be a transient fault of the server.
    let lacks_login = error.is_some() && recording.explains(&ProviderError::not_found());
    let has_no_response = matches!(error, Some(ProviderError { kind: FailureKind::Retryable, .. }))
        && cause != Some(Cause::StatementFailed);
    let is_unreachable = has_no_response || cause == Some(Cause::NoConnection);

    let former_error = match former {
        Some(former) => request(&former, &stored.spec.state, is_leaked, &context, &proof).await.err(),
        None => None,
    };

    // Choose the evidence. `Response` lets the request's result decide, and `confirm` tries to log in again.
    let evidence = match login_values {
        // This repeats a revocation that a restore of the server has undone, so the values are gone. The next listing
        // of the server's credentials shows whether it has worked.
        _ if stored.record.has_returned => Evidence::Response,
        // The generator cannot end the credential, so it stays valid unless a login shows that it has ended anyway.
        // This excludes a leftover's GeneratorState, which has no destination: it would be deleted, and the command
        // that has created it would report that as a revocation.
        _ if cause == Some(Cause::StaysValid) && stored.destination.is_some() => match saved {
            Some(saved)
                if confirm(stored, &resolved, &saved.values, false, &context).await? == Evidence::Refused =>
            {
                Evidence::Refused
            }
            _ => Evidence::StaysValid,
        },
        // The check has rejected it before this request, so another rejection would confirm nothing.
        Some(_) if may_never_have_worked && is_rejected_already => Evidence::Response,
        Some(login_values) => confirm(stored, &resolved, login_values, progress.has_passed, &context).await?,
        None if needs_confirmation => Evidence::NoValues,
        None => Evidence::Response,
    };

    let [error, former_error] = [error, former_error].map(|it| it.map(|it| it.to_string()));
    Ok(Attempt { error, evidence, former_error, lacks_login, is_unreachable })
}

/// An attempt that has failed with `error` before any request was sent.
fn unsent(error: String, evidence: Evidence) -> Attempt {
    Attempt { error: Some(error), evidence, former_error: None, lacks_login: false, is_unreachable: false }
}

/// Creates a GeneratorState for a revoked credential that its server has enabled again. The controller of that state
/// then repeats the revocation.
pub(crate) async fn repeat(
    owner: Owner<'_>,
    Returned { surveyor, mark, action }: Returned,
) -> Result<(), ApiError> {
    let Owner { shared, object, .. } = owner;
    let Some(surveyor) = ledger::get(shared, &owner.sibling_key(&surveyor)).await? else { return Ok(()) };
    let note = Note {
        generator: Note::of(&surveyor).and_then(|it| it.generator),
        ..Note::new(Destination::target_of(object))
    };
    let state =
        ledger::record::manifest(&object.reference(), "returned", &note, &surveyor.spec["resource"], &mark);
    let state = ledger::edited(state, &[action.edits(), &[Edit::Confirm, Edit::Returned]].concat());
    match ledger::create(&shared.api, &object.key, &state).await {
        Err(error) if !error.is_already_exists() => Err(error),
        _ => Ok(()),
    }
}

/// Sends the request that revokes a credential. No other code of the operator does. An urgent request also ends the
/// credential's sessions.
pub(super) async fn request(
    resolved: &Resolved,
    state: &Json,
    is_urgent: bool,
    context: &ProviderContext,
    _: &Revocable,
) -> Result<(), ProviderError> {
    let context = &resolved.context(context);
    let sessions = if is_urgent { OpenSessions::End } else { OpenSessions::Keep };
    resolved.revoke(state, sessions, context).await
}

/// Ends the hand-made `login` at the server of the credential that has replaced it.
pub(super) async fn hand_made(
    issued: &IssuedLogin,
    login: &SecretMap,
    _: &Revocable,
) -> Result<(), ProviderError> {
    issued.resolved.end_hand_made(login, &issued.context).await
}

/// Removes leaked `secrets` that their server rejects from the copies of `target`. They let nobody in, so a failure is
/// only logged.
pub(crate) async fn erase_copies<'a>(
    view: &View,
    target: &ObjectKey,
    secrets: impl Iterator<Item = &'a SecretBytes>,
) {
    let rejected = secrets.enumerate().map(|(index, secret)| (index.to_string(), secret.clone())).collect();
    if replaced::erase(view, target, &rejected).await.is_err() {
        tracing::warn!(%target, "cannot remove a revoked value from the copies of a Secret");
    }
}

/// Logs in with the revoked `values` to see whether they have stopped working.
///
/// A service can reject every token, so a rejection counts only if the same check accepts the successor. Without a
/// successor, it counts if the check accepted these values before the request (`has_passed`), or the target's values
/// at a cut-over.
async fn confirm(
    stored: &StoredState<'_>,
    resolved: &Resolved,
    values: &SecretMap,
    has_passed: bool,
    context: &ProviderContext,
) -> Result<Evidence, ApiError> {
    let inconclusive = |why: &str| Evidence::Inconclusive(format!("its revocation is not confirmed: {why}"));
    match check(resolved, values, context).await {
        Outcome::Accepted => return Ok(Evidence::Accepted),
        Outcome::Rejected(_) => {}
        Outcome::Unreachable(why) => return Ok(inconclusive(&why)),
    }

    let check_works = match successor(stored, resolved).await? {
        Some(values) => check(resolved, &values, context).await == Outcome::Accepted,
        None => has_passed || ended::was_rejected(stored).await?,
    };
    Ok(if check_works {
        Evidence::Refused
    } else {
        inconclusive("no credential passes the check that refuses it")
    })
}

async fn check(resolved: &Resolved, values: &SecretMap, context: &ProviderContext) -> Outcome {
    resolved
        .check(values, context)
        .await
        .unwrap_or_else(|| Outcome::Unreachable("its generator has no check".to_owned()))
}

/// The values of the latest kept credential that has the same destination or generator entry, and the same server. A
/// credential of another server is never sent to this one.
async fn successor(stored: &StoredState<'_>, resolved: &Resolved) -> Result<Option<SecretMap>, ApiError> {
    let shared = stored.shared;
    let mut candidates = shared.caches.generator_states.select(&stored.key.namespace, |key, state| {
        let is_kept = state.confirmed && !state.deleting && state.deadline.is_none() && key != stored.key;
        let has_same_target =
            state.destination == stored.destination && stored.destination != Some(Destination::Stores);
        (is_kept && (has_same_target || state.owner_key == stored.record.owner_key))
            .then(|| (state.issued, key.clone()))
    });
    candidates.sort();

    for (_, key) in candidates.iter().rev() {
        let state = ledger::get(shared, key).await?;
        let issuer = state.and_then(|it| Resolved::recorded(shared, &it.spec["resource"]));
        if issuer.is_some_and(|it| it.relation(resolved) == Relation::SameServer) {
            let saved = Saved::read(&shared.api, key).await?;
            return Ok(saved.filter(|(it, _)| !it.is_rendered).map(|(it, _)| it.values));
        }
    }
    Ok(None)
}
