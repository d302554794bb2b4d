//! Logs in as the administrator, and lists the credentials that the server has enabled without a GeneratorState.
//! It also checks whether the generator could issue a successor, as an emergency would have to.
//!
//! The results go into the surveying state. A leftover is only shown, because another cluster may be using it.
//!
//! No emergency could run if the login fails, the server has been silent or read-only for ten minutes, the
//! administrator may not create logins, the generator is invalid, or no slot is free. A survey does not test the rights
//! to end sessions, change an existing login, grant a database or manage access keys. It reads at most 20 pages of a
//! user's access keys. The services of tokens and leases cannot be surveyed.
//!
//! An edit of a generator's address is noticed after 15 seconds, plus one for each `DatabaseLogin` and `AccessKey`.

use std::collections::{BTreeSet, HashMap};
use std::time::Duration;

use coffer_model::annotations::credentials::Leftover;
use coffer_model::annotations::names::values::MAX_CHECK_INTERVAL;
use coffer_model::hash;
use coffer_providers::contract::{self, FailureKind, ProviderError, Relation, ValidCredential};
use coffer_runtime::api::{ApiError, ObjectKey};
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::identity;
use crate::context::lockouts::LoginId;
use crate::context::schedule;
use crate::context::shared::Shared;
use crate::context::view::View;
use crate::credential::ledger::Edit;
use crate::credential::ledger::owner::check_interval;
use crate::credential::ledger::record::{GENERATOR_STATES, Note, Record, Survey, SurveyFailure};
use crate::credential::ledger::saved::Saved;
use crate::credential::ledger::stored::StoredState;
use crate::credential::plan::findings::shortened;
use crate::generator::{self, GeneratorName, Resolved, Unresolved};

/// The longest pause after a failure to list the credentials on a server.
const RETRY: Duration = Duration::from_secs(300);

/// The schedule of surveys. A survey logs in to the server of a GeneratorState as the administrator, and lists its
/// credentials to find leftovers.
#[derive(Default)]
pub(crate) struct Surveys {
    schedule: Mutex<HashMap<ObjectKey, Scheduled>>,
    added: Notify,
}

struct Scheduled {
    /// The monotonic time at which the server's credentials are listed next.
    next: Duration,
    /// The generator and the Secrets with which the listing logs in, with their digest at the last listing.
    inputs: Option<(Inputs, u64)>,
}

/// The objects after whose edit a server's credentials are listed again at once: the generator, and the Secrets of its
/// administrator.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Inputs {
    namespace: String,
    generator: GeneratorName,
    logins: Vec<String>,
}

impl Inputs {
    fn of(stored: &StoredState<'_>) -> Option<Self> {
        let note = Note::of(stored.object).filter(|_| !stored.record.deleting)?;
        Some(Self {
            namespace: stored.key.namespace.clone(),
            generator: note.generator?,
            logins: note.logins,
        })
    }

    /// Returns a digest of the generator and the versions of its Secrets, and the generator as it is now.
    async fn read(&self, view: &View) -> Result<(u64, Result<Resolved, Unresolved>), ApiError> {
        let generator = match generator::resolve(view, &self.namespace, &self.generator.clone().into()).await
        {
            Err(Unresolved::Api(error)) => return Err(error),
            result => result,
        };
        let version = |name: &String| {
            Some(view.caches.secrets.get_versioned(&ObjectKey::new(&self.namespace, name))?.0)
        };
        let spec = generator.as_ref().map(Resolved::digest).map_err(Unresolved::to_string);
        Ok((hash::digest(&(spec, Vec::from_iter(self.logins.iter().map(version)))), generator))
    }
}

impl Surveys {
    /// Surveys the credential's server if that is due: lists its leftovers, checks that the generator could issue a
    /// successor, and writes the results into the GeneratorState. Returns the time until the next survey.
    pub(crate) async fn run(
        &self,
        stored: &StoredState<'_>,
        saved: Option<&Saved>,
    ) -> Result<Option<Duration>, ApiError> {
        let StoredState { shared, record, .. } = stored;
        // Survey only for a delivered credential of this operator's controller class. A GeneratorState from a backup
        // (`is_copy`) does not keep its credential, and a survey would signal to the server that it does.
        let issuer = stored.issuer().filter(|it| it.is_ours(shared) && record.confirmed && !record.is_copy);
        let Some(issuer) = issuer else { return Ok(None) };

        // Wait for the scheduled time, unless an annotation asks for a survey now.
        let wait =
            self.schedule.lock().get(stored.key).map(|it| it.next.saturating_sub(shared.clock.monotonic()));
        if wait.is_some_and(|it| !it.is_zero()) && !stored.wants_survey() {
            return Ok(wait);
        }

        // Stop if the state's copy of the generator may not log in.
        let Ok(issuer) = identity::permitted_login(stored, issuer).await? else { return Ok(None) };

        // Read the generator object and its Secrets (`inputs`), so that a change of their digest can cause another
        // survey. A kind that cannot compare its specs cannot list its credentials either, and so costs no request.
        let can_compare_specs = issuer.relation(&issuer) != Relation::Unrelated;
        let inputs = Inputs::of(stored).filter(|_| can_compare_specs);
        // `next_issuer` is the generator as it is now, if an ExternalSecret will issue the next credential with it.
        let (digest, next_issuer) = match &inputs {
            Some(inputs) => {
                let (digest, generator) = inputs.read(shared).await?;
                (digest, stored.is_still_used(&inputs.generator).await.then_some(generator))
            }
            None => (0, None),
        };

        // Log in with the generator's present spec if that fits this credential, and otherwise with the state's copy.
        let (relation, resolved) = stored.present(&issuer).await?.unwrap_or((Relation::SameServer, issuer));
        // Rejected logins are counted under this ID, so that retries do not lock the administrator's account.
        let login_id = |resolved: &Resolved| LoginId {
            account: hash::digest(&(&stored.key.namespace, resolved.digest())),
            attempt: hash::digest(&(&record.uid, digest)),
        };

        // List the leftovers, and check that the next issue would work unless the same login has shown that (`check`).
        let issues_next = matches!(&next_issuer, Some(Ok(next)) if next.is_same(&resolved));
        let (leftovers, error) = match find(stored, &resolved, issues_next, saved, login_id(&resolved)).await
        {
            // The service cannot list its credentials.
            Ok(None) => return Ok(None),
            Ok(Some(Found { leftovers, check: Some(check) })) => (leftovers, check.err()),
            Ok(Some(Found { leftovers, check: None })) => match next_issuer {
                Some(Ok(next)) => (leftovers, check_issue(stored, &next, login_id(&next)).await.err()),
                Some(Err(unresolved)) => (leftovers, Some(ProviderError::config(unresolved))),
                None => (leftovers, None),
            },
            Err(error) => {
                tracing::warn!(state = %stored.key, %error, "cannot list the credentials on a server");
                (record.leftovers.clone(), Some(error))
            }
        };

        // Store the results, and schedule the next survey: after the back-off of a rejected login, soon after another
        // failure, or else at the regular time.
        let pause = match shared.lockouts.wait(login_id(&resolved), shared.clock.monotonic()) {
            Some((wait, _)) => wait,
            None if error.is_some() => until_next(stored).min(RETRY),
            None => until_next(stored),
        };
        let survey = Survey {
            failure: error.map(|it| failure(stored, &it)),
            has_moved: relation == Relation::Moved && record.follows_edits,
        };
        store(stored, leftovers, survey).await?;

        let scheduled =
            Scheduled { next: shared.clock.monotonic() + pause, inputs: inputs.map(|it| (it, digest)) };
        self.schedule.lock().insert(stored.key.clone(), scheduled);
        self.added.notify_one();
        Ok(Some(pause))
    }

    /// Removes the chosen GeneratorStates from the schedule, so that their servers are due to be checked for leftovers,
    /// and returns their keys.
    pub(crate) fn forget(&self, is_chosen: impl Fn(&ObjectKey) -> bool) -> Vec<ObjectKey> {
        self.schedule.lock().extract_if(|key, _| is_chosen(key)).map(|(key, _)| key).collect()
    }

    /// The generators and administrators' Secrets of all servers that are scheduled to be checked for leftovers. This
    /// waits until there are any.
    pub(crate) async fn inputs(&self) -> BTreeSet<Inputs> {
        loop {
            let all = BTreeSet::from_iter(
                self.schedule.lock().values().filter_map(|it| Some(it.inputs.clone()?.0)),
            );
            if !all.is_empty() {
                return all;
            }
            self.added.notified().await;
        }
    }

    /// Makes the checks for leftovers due whose generator or Secrets (`inputs`) have changed since they ran, and
    /// returns the keys of their GeneratorStates.
    pub(crate) async fn forget_outdated(&self, view: &View, inputs: &Inputs) -> Vec<ObjectKey> {
        let Ok((digest, _)) = inputs.read(view).await else { return Vec::new() };
        let is_outdated =
            |it: &Scheduled| it.inputs.as_ref().is_some_and(|(own, seen)| own == inputs && *seen != digest);
        self.schedule.lock().extract_if(|_, it| is_outdated(it)).map(|(key, _)| key).collect()
    }
}

/// The time until the server is next checked for leftovers, together with the owner's login check. With login checks
/// off, that is daily.
fn until_next(stored: &StoredState<'_>) -> Duration {
    let key = stored.sibling_key(stored.record.owner.as_ref().map_or("", |(name, _)| name));
    let interval = check_interval(stored.shared, stored.shared.caches.external_secrets.get(&key).as_deref());
    let interval = if interval.is_zero() { MAX_CHECK_INTERVAL } else { interval.min(MAX_CHECK_INTERVAL) };
    schedule::until_phase(&key, interval, stored.shared.clock.now())
}

/// The record of a failure to list a server's credentials. A scheduled listing shows its own error. One that a refresh
/// has requested on a full server keeps the known message, because a message with a request ID would change the
/// rotation's record, and so cause the next refresh and listing.
fn failure(stored: &StoredState<'_>, error: &ProviderError) -> SurveyFailure {
    let is_outage = matches!(error, ProviderError { kind: FailureKind::Retryable, .. });
    let known = stored.record.survey.failure.clone().filter(|it| it.is_outage == is_outage);
    let keeps_message =
        stored.wants_survey() && !matches!(error, ProviderError { kind: FailureKind::Config, .. });
    SurveyFailure {
        since: known.as_ref().map_or(stored.shared.clock.now().as_second(), |it| it.since),
        is_outage,
        message: known
            .filter(|_| keeps_message)
            .map_or_else(|| shortened(&error.to_string()), |it| it.message),
    }
}

/// Sends `request`, unless another rejection of `login` could lock its account.
async fn with_back_off<T>(
    shared: &Shared,
    login: LoginId,
    request: impl Future<Output = Result<T, ProviderError>>,
) -> Result<T, ProviderError> {
    if let Some((_, cause)) = shared.lockouts.wait(login, shared.clock.monotonic()) {
        return Err(ProviderError::auth(cause));
    }
    let result = request.await;
    match &result {
        Ok(_) => shared.lockouts.accepted(login),
        Err(ProviderError { kind: FailureKind::Auth, message: cause, .. }) => {
            shared.lockouts.rejected(login, cause, shared.clock.monotonic())
        }
        Err(_) => {}
    }
    result
}

/// Checks whether the generator could issue a credential now. Unlike a revocation, an issue cannot use the saved copy
/// of an administrator's deleted Secret.
async fn check_issue(
    stored: &StoredState<'_>,
    resolved: &Resolved,
    login: LoginId,
) -> Result<(), ProviderError> {
    let (_, context) = stored.shared.resolver.connections.generator_context(&stored.key.namespace);
    let context = resolved.context(&context);
    with_back_off(stored.shared, login, resolved.check_issue(&context)).await
}

/// The result of listing the credentials on a server.
struct Found {
    leftovers: Vec<Leftover>,
    /// Whether the generator could issue a credential now, if the login for the listing has shown that already.
    check: Option<Result<(), ProviderError>>,
}

/// Logs in as a revocation would, and lists the credentials that have no GeneratorState. `None` if the service cannot
/// list its credentials. With `issues_next`, the same login also checks whether an issue would work.
async fn find(
    stored: &StoredState<'_>,
    resolved: &Resolved,
    issues_next: bool,
    saved: Option<&Saved>,
    login: LoginId,
) -> Result<Option<Found>, ProviderError> {
    let StoredState { shared, key, .. } = stored;
    let (recording, context) = stored.cleanup_context(saved);
    let context = resolved.context(&context);
    let survey = |checks_issue| resolved.survey(&stored.spec.state, checks_issue, &context);
    let Some(contract::Survey { others: mut unknown, check }) =
        with_back_off(shared, login, survey(issues_next)).await?
    else {
        return Ok(None);
    };
    // An issue cannot use saved copies, so a check that has used one is repeated without them.
    let check = check.filter(|_| !recording.has_missed_an_object());

    // A state is created before its credential is enabled, so the list that follows the survey lacks no new one.
    // A credential that has returned stays listed until the server no longer has it.
    if !unknown.is_empty() {
        let states = shared.list(GENERATOR_STATES.path(&key.namespace, "", "")).await;
        let mut states = states.map_err(|error| ProviderError::retryable(error.to_string()))?;
        states.retain(|it| matches!(Record::of(it), Record { is_copy: false, has_returned: false, .. }));
        unknown.retain(|valid| states.iter().all(|it| it.spec["state"] != valid.state));
    }
    // That list does lack the state of a credential that was revoked in between, so a second survey has to confirm.
    if !unknown.is_empty() {
        let still_valid = survey(false).await?.map(|it| it.others).unwrap_or_default();
        unknown.retain(|valid| still_valid.iter().any(|it| it.state == valid.state));
    }
    Ok(Some(Found { leftovers: unknown.into_iter().map(leftover).collect(), check }))
}

fn leftover(valid: ValidCredential) -> Leftover {
    Leftover {
        name: valid.name,
        owner: valid.owner,
        overdue: valid.is_overdue,
        has_sessions: valid.has_sessions,
        last_use: valid.last_use,
        takes_last_slot: valid.takes_last_slot,
        state: valid.state,
    }
}

/// Updates the metric of leftovers, and writes the results into the GeneratorState if they have changed.
async fn store(stored: &StoredState<'_>, leftovers: Vec<Leftover>, survey: Survey) -> Result<(), ApiError> {
    stored.shared.metrics.rotations.set_leftovers(stored.key, &leftovers);
    if stored.record.leftovers == leftovers && stored.record.survey == survey && !stored.wants_survey() {
        return Ok(());
    }
    stored.edit(&[Edit::Leftovers(leftovers), Edit::Survey(survey)]).await
}
