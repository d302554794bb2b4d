//! Drives the plan for a replaced credential that only running processes and copies keep valid, until the last of them
//! is gone. It also warns before a lease ends under a process.

use std::sync::Arc;
use std::time::Duration;

use coffer_inventory::consumers::reads::volume_lag;
use coffer_model::annotations::credentials::{self, HELD};
use coffer_model::annotations::rotation;
use coffer_model::eso;
use coffer_model::eso::generator::StateStatus;
use coffer_resolver::spec::ExternalSecret;
use coffer_runtime::api::ApiError;
use coffer_trace::holders::nearby;

use super::ledger::stored::StoredState;
use super::ledger::{self, Edit, Ledger};
use super::observe::deleted;
use super::plan::{self, Action, Hold, Observed, Occasion, expiry};
use super::report;
use crate::api::conditions::set_condition;
use crate::generated::writer;

/// The seconds after a write by which a working mirror has followed it.
const MIRROR_DELAY: i64 = 30;

/// What a pass has done.
pub(super) enum Pass {
    /// It has written the GeneratorState, whose watch event starts the next pass.
    Written,
    /// The next search is due after this time, if there is one.
    Wait(Option<Duration>),
}

/// Ends the credential if nothing holds it any more, and otherwise reports a holder.
pub(super) async fn step(stored: &StoredState<'_>) -> Result<Pass, ApiError> {
    let StoredState { shared, key, record, .. } = stored;
    let now = shared.clock.now();
    let term = record.term.filter(|_| record.ends_by_expiry()).zip(record.issued);
    let nears_end = term.is_some_and(|(term, issued)| expiry::near_end(term, issued, now).is_some());
    let replacement = match record.replacement.filter(|it| !it.runs_out && record.deadline.is_none()) {
        None if record.replacement.is_none() && (nears_end || credentials::hold(stored.object).is_some()) => {
            return warn_if_unreplaced(stored).await;
        }
        None if record.replacement.is_none() && record.deadline.is_none() && record.reach.is_pods() => {
            return record_mirrors(stored, record.issued_second()).await;
        }
        None => return Ok(Pass::Wait(None)),
        Some(replacement) if !replacement.awaits_processes => {
            return record_mirrors(stored, replacement.since).await;
        }
        Some(replacement) => replacement,
    };

    // A lease has no interval in reserve, and a container that is starting may still read it from a file.
    let lag = volume_lag(shared.settings.kubelet_sync_period);
    let until_updated = u64::try_from(replacement.since + lag + 1 - now.as_second()).unwrap_or_default();
    let until_updated =
        Some(Duration::from_secs(until_updated)).filter(|it| record.ends_by_expiry() && !it.is_zero());
    if until_updated.is_some() && !nears_end {
        return Ok(Pass::Wait(until_updated));
    }

    let again = Pass::Wait(Some(nearby::pause(replacement.since, now)));
    let seen = match deleted::of_processes(stored).await {
        // The back-off after an error could outlast the lease.
        Err(error) if record.ends_by_expiry() => {
            tracing::warn!(state = %key, %error, "cannot search for the holders of a lease");
            return Ok(again);
        }
        seen => seen?,
    };
    let credentials = [(key.name.clone(), seen)].into();
    let observed = Observed { occasion: Occasion::Withdrawal, credentials };
    let action =
        plan::plan(&Ledger::of(ledger::records([stored.object])), &observed, now).actions.remove(&key.name);

    match action {
        Some(Action::Expire(_)) if until_updated.is_some() => Ok(again),
        Some(action) => Ok(if carry_out(stored, &action).await? { Pass::Written } else { again }),
        None => Ok(again),
    }
}

/// Reports a current lease that nears its end, if a process has it and no refresh will replace it.
async fn warn_if_unreplaced(stored: &StoredState<'_>) -> Result<Pass, ApiError> {
    let Some(name) = stored.destination.as_ref().and_then(|it| it.secret()) else {
        return Ok(Pass::Wait(None));
    };
    let replaces = |owner: &Arc<ExternalSecret>| {
        !rotation::is_paused(&owner.annotations)
            && owner.spec.as_deref().ok().and_then(writer::interval).is_some()
    };
    let is_held = !stored.writers().await.iter().any(replaces)
        && stored.shared.nearby.was_read(&stored.sibling_key(name), i64::MIN..=i64::MAX).await != Ok(false);
    let hold = if is_held { Hold::Unreplaced } else { Hold::Current };
    Ok(if carry_out(stored, &Action::Keep(hold, Vec::new())).await? {
        Pass::Written
    } else {
        Pass::Wait(None)
    })
}

/// Writes the edits of `action`, and reports or ends the warning about its hold. Returns whether it has written.
async fn carry_out(stored: &StoredState<'_>, action: &Action) -> Result<bool, ApiError> {
    let StoredState { shared, key, record, .. } = stored;
    let now = shared.clock.now();
    let mut edits = action.edits().to_vec();
    let status: StateStatus = eso::decode_partly(&stored.object.status);
    let mut news = None;
    match action {
        Action::Keep(hold, _) if let Some(message) = hold.warning((&key.name, record), now) => {
            shared.metrics.rotations.set_held(key, true);
            let conditions = set_condition(&status.conditions, "Ready", (false, HELD, &message), now);
            if conditions != status.conditions {
                edits.push(Edit::Conditions(conditions));
                news = Some(message);
            }
        }
        Action::Keep(Hold::Stale(_), _) => {}
        // The record of a lease outlasts its warning: a failed renewal can succeed later, and it stays until its expiry.
        Action::Keep(..) | Action::Expire(_) if record.ends_by_expiry() => {
            shared.metrics.rotations.set_held(key, false);
            edits.extend(credentials::hold(stored.object).map(|_| Edit::Conditions(Vec::new())));
        }
        _ => {}
    }
    if edits.is_empty() {
        return Ok(false);
    }
    stored.edit(&edits).await?;
    news.inspect(|message| report::events::held(stored, message));
    Ok(true)
}

/// Records the mirrors of the target once they have followed its write at the Unix time `written`, and whether they have
/// the credential. Their next write would hide that, and the deletion of the target would hide that it allows them.
async fn record_mirrors(stored: &StoredState<'_>, written: i64) -> Result<Pass, ApiError> {
    let StoredState { shared, record, .. } = stored;
    let target = stored.destination.as_ref().and_then(|it| it.secret());
    let mirrors = shared.caches.secrets.select("", |_, it| {
        it.mirror_source.as_ref().filter(|source| Some(source.name.as_str()) == target).map(drop)
    });
    if mirrors.is_empty() {
        return Ok(Pass::Wait(None));
    }
    if let Ok(wait @ 1..) =
        u64::try_from((written + MIRROR_DELAY).saturating_sub(shared.clock.now().as_second()))
    {
        return Ok(Pass::Wait(Some(Duration::from_secs(wait))));
    }
    // After a failure, the search before the revocation finds the mirrors.
    match deleted::search_of(stored).mirrors().await {
        Ok(copies) if copies != record.copy_names => {
            stored.edit(&[Edit::Copies(copies)]).await.map(|()| Pass::Written)
        }
        _ => Ok(Pass::Wait(None)),
    }
}
