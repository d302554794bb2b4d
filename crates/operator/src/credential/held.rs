//! Drives the plan for a replaced credential that only running processes keep valid, until the last of them has ended.
//!
//! A container, or a command of `coffer run`, holds the token that the Secret had when it started. An image pull
//! credential holds nothing, and neither does a mounted file under `coffer.dev/files-reread`.

use std::time::Duration;

use coffer_model::annotations::credentials::HELD;
use coffer_model::eso;
use coffer_model::eso::generator::StateStatus;
use coffer_runtime::api::ApiError;

use super::ledger::stored::StoredState;
use super::ledger::{self, Edit, Ledger};
use super::observe::deleted;
use super::plan::{self, Action, Observed, Occasion};
use super::report;
use crate::api::conditions::set_condition;

/// The pause between two searches is a tenth of the time since the replacement, within these limits.
const MIN_PAUSE: Duration = Duration::from_secs(5);
const MAX_PAUSE: Duration = Duration::from_secs(300);

/// What a pass has done.
pub(super) enum Pass {
    /// It has written the GeneratorState, whose watch event starts the next pass.
    Written,
    /// The next search is due after this time, if there is one.
    Wait(Option<Duration>),
}

/// Orders the revocation if no process holds the credential any more, and otherwise reports one that does.
pub(super) async fn step(stored: &StoredState<'_>) -> Result<Pass, ApiError> {
    let StoredState { shared, key, record, .. } = stored;
    let awaited = record.replacement.filter(|it| it.awaits_processes && record.deadline.is_none());
    let Some(replacement) = awaited else { return Ok(Pass::Wait(None)) };

    let credentials = [(key.name.clone(), deleted::of_processes(stored).await?)].into();
    let observed = Observed { occasion: Occasion::Withdrawal, credentials };
    let now = shared.clock.now();
    let action =
        plan::plan(&Ledger::of(ledger::records([stored.object])), &observed, now).actions.remove(&key.name);

    match action {
        Some(Action::Order(edits)) => return stored.edit(&edits).await.map(|()| Pass::Written),
        Some(Action::Keep(hold, _)) if hold.is_of_processes() => {
            shared.metrics.rotations.set_held(key, true);
            let message = hold.with_remedies(&key.name);
            let status: StateStatus = eso::decode_partly(&stored.object.status);
            let conditions = set_condition(&status.conditions, "Ready", (false, HELD, &message), now);
            if conditions != status.conditions {
                stored.edit(&[Edit::Conditions(conditions)]).await?;
                report::events::held(stored, &message);
                return Ok(Pass::Written);
            }
        }
        _ => {}
    }

    let waited = Duration::from_secs(now.as_second().abs_diff(replacement.since));
    Ok(Pass::Wait(Some((waited / 10).clamp(MIN_PAUSE, MAX_PAUSE))))
}
