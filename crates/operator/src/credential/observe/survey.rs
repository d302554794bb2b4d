//! Lists the credentials that a server has enabled for a namespace, and that have no GeneratorState there.
//!
//! They are only shown, because another cluster may be using them.

use std::collections::HashMap;
use std::time::Duration;

use coffer_model::annotations::credentials::{self, Leftover};
use coffer_providers::contract::ValidCredential;
use coffer_runtime::api::{ApiError, ObjectKey};
use parking_lot::Mutex;

use super::identity;
use crate::credential::ledger::Edit;
use crate::credential::ledger::record::GENERATOR_STATES;
use crate::credential::ledger::stored::StoredState;
use crate::generator::Resolved;

const INTERVAL: Duration = Duration::from_secs(300);

/// The monotonic time of the next survey of each state.
#[derive(Default)]
pub(crate) struct Surveys(Mutex<HashMap<ObjectKey, Duration>>);

impl Surveys {
    /// Surveys the server if that is due, and returns the time until the next survey.
    pub(crate) async fn run(&self, stored: &StoredState<'_>) -> Result<Option<Duration>, ApiError> {
        // A copy does not keep its credential, and must not tell the server that it does.
        let issuer = stored
            .issuer()
            .filter(|it| it.is_ours(stored.shared) && stored.record.confirmed && !stored.record.is_copy);
        let Some(issuer) = issuer else { return Ok(None) };
        let now = stored.shared.clock.monotonic();
        let is_wanted = stored.wants_survey();
        if let Some(next) = self.0.lock().get(stored.key).filter(|next| now < **next && !is_wanted) {
            return Ok(Some(next.saturating_sub(now)));
        }

        let Ok(issuer) = identity::permitted_login(stored, issuer).await? else { return Ok(None) };
        let generator = stored.present(&issuer).await?.map_or(issuer, |(_, present)| present);
        match find(stored, &generator).await {
            Ok(Some(leftovers)) => show(stored, &leftovers).await?,
            Ok(None) => return Ok(None),
            Err(error) => {
                tracing::warn!(state = %stored.key, %error, "cannot list the credentials on a server")
            }
        }
        self.0.lock().insert(stored.key.clone(), now + INTERVAL);
        Ok(Some(INTERVAL))
    }

    /// Makes the surveys of the chosen states due, and returns those.
    pub(crate) fn forget(&self, is_chosen: impl Fn(&ObjectKey) -> bool) -> Vec<ObjectKey> {
        self.0.lock().extract_if(|key, _| is_chosen(key)).map(|(key, _)| key).collect()
    }
}

/// `None` if the service cannot list its credentials.
async fn find(
    stored: &StoredState<'_>,
    by: &Resolved,
) -> Result<Option<Vec<Leftover>>, Box<dyn std::error::Error + Send + Sync>> {
    let (_, context) = stored.shared.resolver.connections.cleanup_context(&stored.key.namespace);
    let context = by.context(&context);
    let survey = || by.generator().survey(by.spec(), &stored.spec.state, &context);
    let Some(mut unknown) = survey().await? else { return Ok(None) };

    // A state is created before its credential is enabled, so the list that follows the survey lacks no new one.
    if !unknown.is_empty() {
        let mut states = stored.shared.list(GENERATOR_STATES.path(&stored.key.namespace, "", "")).await?;
        states.retain(|it| !credentials::is_copy(&it.metadata));
        unknown.retain(|valid| states.iter().all(|it| it.spec["state"] != valid.state));
    }
    // It does lack the state of a credential that was revoked in between.
    if !unknown.is_empty() {
        let still_valid = survey().await?.unwrap_or_default();
        unknown.retain(|valid| still_valid.iter().any(|it| it.state == valid.state));
    }
    Ok(Some(unknown.into_iter().map(leftover).collect()))
}

fn leftover(valid: ValidCredential) -> Leftover {
    let mut leftover = Leftover::default();
    leftover.name = valid.name;
    leftover.owner = valid.owner;
    leftover.overdue = valid.is_overdue;
    leftover.has_sessions = valid.has_sessions;
    leftover.last_use = valid.last_use;
    leftover.state = valid.state;
    leftover
}

async fn show(stored: &StoredState<'_>, leftovers: &[Leftover]) -> Result<(), ApiError> {
    stored.shared.metrics.rotations.set_leftovers(stored.key, leftovers);
    if Leftover::all(&stored.object.metadata) == leftovers && !stored.wants_survey() {
        return Ok(());
    }
    stored.edit(&[Edit::Leftovers(leftovers.to_vec())]).await
}
