//! Deletes the operator's own Secrets at the end of their [`Lifetime`].

use std::sync::Arc;
use std::time::Duration;

use coffer_resolver::EXTERNAL_SECRETS;
use coffer_resolver::spec::ExternalSecret;
use coffer_runtime::api::{ApiError, ObjectKey, SECRETS};
use coffer_runtime::queue::{Outcome, Urgency, Work};
use coffer_types::time::Timestamp;
use serde::de::IgnoredAny;

use crate::api::object;
use crate::context::schedule;
use crate::context::shared::Shared;
use crate::credential::ledger::{self, saved};
use crate::generated::{Record, writer};
use crate::internal::{self, Lifetime, replaced};

/// How often a Secret is checked again while no watch would show that it is no longer needed.
const POLL_INTERVAL: Duration = Duration::from_secs(600);
/// How long a new record of generated values is kept without its target, because a restore from a backup may create
/// that later.
const RESTORE_TIMEOUT: Duration = Duration::from_secs(3600);

pub(crate) async fn reconcile(shared: Arc<Shared>, work: Work<ObjectKey>) -> Outcome {
    let result = work.cancelled.run_until_cancelled(sweep(&shared, &work)).await;
    result
        .unwrap_or(Ok(Outcome::Done))
        .inspect(|_| object::updated(&shared, SECRETS.kind, &work.key))
        .unwrap_or_else(|error| {
            let secret = shared.caches.secrets.get(&work.key).unwrap_or_default();
            object::retry(&shared, &object::reference(&SECRETS, &work.key, &secret.uid), &error)
        })
}

/// Deletes one of the operator's own Secrets if its lifetime is over, and otherwise returns when to check again.
async fn sweep(shared: &Shared, work: &Work<ObjectKey>) -> Result<Outcome, ApiError> {
    let key = &work.key;
    let Some((version, meta)) = shared.caches.secrets.get_versioned(key) else { return Ok(Outcome::Done) };
    let now = shared.clock.now();

    // Each arm returns if the Secret has to stay. One without a lifetime is not the operator's own.
    match meta.lifetime.as_deref() {
        None => return Ok(Outcome::Done),
        Some(Lifetime::Until(end) | Lifetime::OfTarget(_, _, Some(end))) if now < *end => {
            return Ok(Outcome::After(schedule::span(now, *end)));
        }
        Some(Lifetime::Until(_)) => {}
        // The Secret lives as long as a GeneratorState. The API server has to confirm that it is gone.
        Some(Lifetime::OfState(name)) => {
            let state = ObjectKey::new(&key.namespace, name);
            if shared.caches.generator_states.get(&state).is_some() {
                return Ok(Outcome::Done);
            }
            if ledger::get(shared, &state).await?.is_some() {
                return Ok(Outcome::After(POLL_INTERVAL));
            }
            saved::remove_finalizer(&shared.api, key).await?;
            return internal::delete(&shared.api, key, "").await.map(|()| Outcome::Done);
        }
        // The Secret is a record of generated values. It lives while its target exists or an ExternalSecret names that,
        // and then until `end` if it has passwords.
        Some(Lifetime::OfTarget(name, created, end)) => {
            let target = ObjectKey::new(&key.namespace, name);
            if shared.caches.secrets.get(&target).is_some() {
                return Ok(Outcome::Done);
            }

            // A restore may create the target after its record, so a young record waits. Work with the urgency `Fresh`
            // comes from a deletion, and so does not.
            let may_await_restore =
                work.urgency != Urgency::Fresh && schedule::span(*created, now) < RESTORE_TIMEOUT;
            if may_await_restore || is_needed(shared, &target).await? {
                return Ok(Outcome::After(POLL_INTERVAL));
            }
            // The first time that the target is found gone, keep the passwords for seven more days. A foreign or
            // damaged record is deleted at once.
            if end.is_none() {
                match keep_passwords(shared, &target, &version).await {
                    Ok(outcome) => return Ok(outcome),
                    Err(internal::Error::Api(_, error)) => return Err(error),
                    Err(internal::Error::Foreign(_) | internal::Error::Damaged(_)) => {}
                }
            }
        }
    }

    internal::delete(&shared.api, key, &version).await.map(|()| Outcome::Done)
}

/// Keeps the record of generated values of the deleted `target` for seven more days, or deletes it if it has no
/// password.
async fn keep_passwords(
    shared: &Shared,
    target: &ObjectKey,
    version: &str,
) -> Result<Outcome, internal::Error> {
    let mut record = Record::read(&shared.api, target).await?;
    // A successor may have written it since the check.
    if record.version() != version {
        return Ok(Outcome::After(POLL_INTERVAL));
    }
    let living = shared.caches.external_secrets.select(&target.namespace, |_, it| Some(it.uid.clone()));
    let end = shared.clock.now().checked_add(replaced::LIFETIME).unwrap_or(Timestamp::MAX);
    record.keep_until(&shared.api, end, |uid| living.iter().any(|it| it == uid)).await?;
    Ok(Outcome::Done)
}

/// Whether `target` exists, or an ExternalSecret names it. A no has to come from the API server, because the caches
/// may lack a successor.
async fn is_needed(shared: &Shared, target: &ObjectKey) -> Result<bool, ApiError> {
    // An invalid spec does not show the kind of its target.
    let names = |object: &ExternalSecret| {
        writer::subject(object) == *target
            || object.status.binding == target.name
            || object.spec.is_err() && target.name.starts_with(&object.target().name)
    };
    if !shared.caches.external_secrets.select(&target.namespace, |_, it| names(it).then_some(())).is_empty() {
        return Ok(true);
    }

    let listed = shared.list(EXTERNAL_SECRETS.path(&target.namespace, "", "")).await?;
    let is_named =
        listed.into_iter().filter_map(|it| ExternalSecret::new(it, None, None)).any(|it| names(&it));
    Ok(is_named || shared.api.get::<IgnoredAny>(&SECRETS, target).await?.is_some())
}
