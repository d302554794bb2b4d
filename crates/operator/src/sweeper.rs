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
use crate::internal::retention::Note;
use crate::internal::{self, Lifetime, replaced};

/// How often a Secret is checked again while no watch would show that it is no longer needed.
const POLL_INTERVAL: Duration = Duration::from_secs(600);
/// How often a copy is checked again while it is needed.
const COPY_INTERVAL: Duration = Duration::from_secs(24 * 3600);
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
        Some(Lifetime::OfCopy(note, end)) => match sweep_copy(shared, (key, &version), note, *end).await {
            Ok(Some(wait)) => return Ok(Outcome::After(wait)),
            Ok(None) => {}
            // The watch brings the version that somebody else has written.
            Err(error) if error.is_conflict() || error.is_not_found() => {
                return Ok(Outcome::After(POLL_INTERVAL));
            }
            Err(error) => return Err(error),
        },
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

/// Gives a copy its `end` when the last reason to keep it has gone, and takes that back if one returns. Returns when to
/// check again, or `None` if the copy has to go now.
async fn sweep_copy(
    shared: &Shared,
    copy: (&ObjectKey, &str),
    note: &Note,
    end: Option<Timestamp>,
) -> Result<Option<Duration>, ApiError> {
    let now = shared.clock.now();
    let target = ObjectKey::new(&copy.0.namespace, &note.subject);
    let all = Vec::from_iter(replaced::notes(shared, &target).into_iter().map(|(_, it)| it));
    let is_reserved = note.is_reserved(&all);
    let gets_grace = note.gets_grace(&all);

    let mut is_kept = is_reserved && is_cached(shared, &target);
    let mut was_held = note.was_held;
    if !is_kept {
        if let Some(end) = end.filter(|end| gets_grace && now < *end) {
            return Ok(Some(schedule::span(now, end)));
        }
        match shared.nearby.was_read(&target, note.times()).await {
            Ok(is_held) => {
                is_kept = is_held;
                was_held |= is_kept;
            }
            Err(_) => is_kept = note.is_presumed_held(&all) && is_cached(shared, &target),
        }
        is_kept = is_kept || is_reserved && end.is_some() && is_needed(shared, &target).await?;
    }

    let wanted = match end {
        _ if is_kept => None,
        None if gets_grace => Some(replaced::end_after(now)),
        _ => return Ok(None),
    };
    if (wanted, was_held) != (end, note.was_held) {
        replaced::amend(shared, copy, &Note { was_held, ..note.clone() }, wanted).await?;
    }
    Ok(Some(COPY_INTERVAL))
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
    let end = replaced::end_after(shared.clock.now());
    record.keep_until(&shared.api, end, |uid| living.iter().any(|it| it == uid)).await?;
    Ok(Outcome::Done)
}

/// Whether `object` writes or has written `target`.
fn names(object: &ExternalSecret, target: &ObjectKey) -> bool {
    // An invalid spec does not show the kind of its target.
    writer::subject(object) == *target
        || object.status.binding == target.name
        || object.spec.is_err() && target.name.starts_with(&object.target().name)
}

/// Whether the caches show that `target` exists, or that an ExternalSecret names it.
fn is_cached(shared: &Shared, target: &ObjectKey) -> bool {
    let writers =
        || shared.caches.external_secrets.select(&target.namespace, |_, it| names(it, target).then_some(()));
    shared.caches.secrets.get(target).is_some() || !writers().is_empty()
}

/// Whether `target` exists, or an ExternalSecret names it. A no has to come from the API server, because the caches
/// may lack a successor.
async fn is_needed(shared: &Shared, target: &ObjectKey) -> Result<bool, ApiError> {
    if is_cached(shared, target) {
        return Ok(true);
    }

    let listed = shared.list(EXTERNAL_SECRETS.path(&target.namespace, "", "")).await?;
    let is_named =
        listed.into_iter().filter_map(|it| ExternalSecret::new(it, None, None)).any(|it| names(&it, target));
    Ok(is_named || shared.api.get::<IgnoredAny>(&SECRETS, target).await?.is_some())
}
