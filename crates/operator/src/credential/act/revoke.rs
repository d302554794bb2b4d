//! Sends the request that revokes a credential, and asks the server whether it has worked.

use coffer_model::secret::SecretMap;
use coffer_providers::contract::{Cause, ProviderContext, ProviderError, Relation};
use coffer_providers::login::Outcome;
use coffer_runtime::api::ApiError;
use serde_json::Value as Json;

use crate::credential::ledger::owner::Owner;
use crate::credential::ledger::record::{Destination, Note, Progress};
use crate::credential::ledger::saved::Saved;
use crate::credential::ledger::stored::StoredState;
use crate::credential::ledger::{self, Edit};
use crate::credential::observe::identity;
use crate::credential::plan::revocation::{Attempt, Evidence};
use crate::credential::plan::{Returned, Revocable};
use crate::generator::{Resolved, with_last_cause};

/// `progress` has what the earlier attempts have learned from the server, and is kept current.
pub(crate) async fn attempt(
    stored: &StoredState<'_>,
    saved: Option<&Saved>,
    progress: &mut Progress,
    proof: Revocable,
) -> Result<Attempt, ApiError> {
    let Some(issuer) = stored.issuer() else {
        let error = Some(format!("could not get generator: unknown kind {}", stored.spec.resource["kind"]));
        return Ok(Attempt {
            error,
            evidence: Evidence::Response,
            former_error: None,
            lacks_login: false,
            is_unreachable: false,
        });
    };
    let issuer = match identity::permitted_login(stored, issuer).await? {
        Ok(issuer) => issuer,
        Err(unknown) => {
            // Waiting for the generator gains nothing after the lease's term, so its end is reported as unconfirmed.
            let has_expired = stored.record.term.is_some_and(|it| it.expires <= stored.shared.clock.now());
            let evidence = if has_expired { Evidence::StaysValid } else { Evidence::Response };
            return Ok(Attempt {
                error: Some(unknown.to_string()),
                evidence,
                former_error: None,
                lacks_login: true,
                is_unreachable: false,
            });
        }
    };
    // The present spec has the corrections and the moves since the issue.
    let (by, former) = match stored.present(&issuer).await? {
        Some((Relation::Moved, present)) => (present, Some(issuer)),
        Some((_, present)) => (present, None),
        None => (issuer, None),
    };
    let (recording, context) = stored.cleanup_context(saved);

    let needs_confirmation = by.generator().needs_confirmation();
    let values = saved.filter(|it| needs_confirmation && !it.is_rendered).map(|it| &it.values);
    let mut is_rejected_already = false;
    if let Some(values) = values.filter(|_| !progress.has_passed) {
        let outcome = check(&by, values, &context).await;
        progress.has_passed = outcome == Outcome::Accepted;
        is_rejected_already = matches!(outcome, Outcome::Rejected(_));
    }

    stored.shared.caches.external_secrets.wait_synced().await;
    let is_urgent = ledger::is_leaked(stored.shared, stored.key, &stored.record);
    let (observed, cause) = with_last_cause(&context);
    let error = request(&by, &stored.spec.state, is_urgent, &observed, &proof).await.err();
    progress.has_request_succeeded |= error.is_none();
    // A token that is not known to have worked needs only one successful request. A service can reject the next.
    let is_unproven = values.is_some() && !stored.record.confirmed && !progress.has_passed;
    let error = error.filter(|_| !(is_unproven && progress.has_request_succeeded));

    // The denial of a saved login can be a passing fault of the server, so only a login that is lost counts.
    let lacks_login = error.is_some() && recording.explains(&ProviderError::NotFound);
    let has_no_response =
        matches!(error, Some(ProviderError::Retryable(_))) && !cause.is(Cause::StatementFailed);
    let is_unreachable = has_no_response || cause.is(Cause::NoConnection);
    let former_error = match former {
        Some(former) => request(&former, &stored.spec.state, is_urgent, &context, &proof).await.err(),
        None => None,
    };

    let evidence = match values {
        // Its values are gone, and the next survey shows whether the server still has it.
        _ if stored.record.has_returned => Evidence::Response,
        // The command that revokes a leftover takes the end of its state, which has no holder, for a revocation.
        _ if cause.is(Cause::StaysValid) && stored.destination.is_some() => match saved {
            Some(saved)
                if confirm(stored, &by, &saved.values, false, &context).await? == Evidence::Refused =>
            {
                Evidence::Refused
            }
            _ => Evidence::StaysValid,
        },
        // The check has rejected it before this request, so another rejection would confirm nothing.
        Some(_) if is_unproven && is_rejected_already => Evidence::Response,
        Some(values) => confirm(stored, &by, values, progress.has_passed, &context).await?,
        None if needs_confirmation => Evidence::NoValues,
        None => Evidence::Response,
    };
    let [error, former_error] = [error, former_error].map(|it| it.map(|it| it.to_string()));
    Ok(Attempt { error, evidence, former_error, lacks_login, is_unreachable })
}

/// Gives a credential that has returned a GeneratorState, whose controller revokes it.
pub(crate) async fn repeat(
    owner: Owner<'_>,
    Returned { surveyor, mark, action }: Returned,
) -> Result<(), ApiError> {
    let Owner { shared, object, .. } = owner;
    let Some(surveyor) = ledger::get(shared, &owner.beside(&surveyor)).await? else { return Ok(()) };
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

/// The operator's only call that revokes a credential. An urgent one also ends its sessions.
pub(super) async fn request(
    by: &Resolved,
    state: &Json,
    is_urgent: bool,
    context: &ProviderContext,
    _: &Revocable,
) -> Result<(), ProviderError> {
    let context = &by.context(context);
    match is_urgent {
        true => by.generator().cleanup_urgently(by.spec(), state, context).await,
        false => by.generator().cleanup(by.spec(), state, context).await,
    }
}

/// A service can refuse every token, so a refusal counts only if the same check passes the successor, or has just
/// passed this credential.
async fn confirm(
    stored: &StoredState<'_>,
    by: &Resolved,
    values: &SecretMap,
    has_passed: bool,
    context: &ProviderContext,
) -> Result<Evidence, ApiError> {
    let inconclusive = |why: &str| Evidence::Inconclusive(format!("its revocation is not confirmed: {why}"));
    match check(by, values, context).await {
        Outcome::Accepted => return Ok(Evidence::Accepted),
        Outcome::Rejected(_) => {}
        Outcome::Unreachable(why) => return Ok(inconclusive(&why)),
        _ => return Ok(inconclusive("its check has no result")),
    }
    let check_works = match successor(stored, by).await? {
        Some(values) => check(by, &values, context).await == Outcome::Accepted,
        None => has_passed,
    };
    Ok(if check_works {
        Evidence::Refused
    } else {
        inconclusive("no credential passes the check that refuses it")
    })
}

async fn check(by: &Resolved, values: &SecretMap, context: &ProviderContext) -> Outcome {
    by.check(values, context)
        .await
        .unwrap_or_else(|| Outcome::Unreachable("its generator has no check".to_owned()))
}

/// The values of the latest credential in the same destination. That of another service is never sent to this one.
async fn successor(stored: &StoredState<'_>, by: &Resolved) -> Result<Option<SecretMap>, ApiError> {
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
        if issuer.is_some_and(|it| it.relation(by) == Relation::SameServer) {
            let saved = Saved::read(&shared.api, key).await?;
            return Ok(saved.filter(|(it, _)| !it.is_rendered).map(|(it, _)| it.values));
        }
    }
    Ok(None)
}
