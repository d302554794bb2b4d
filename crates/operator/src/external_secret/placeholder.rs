//! Puts back the generated values that a manifest has emptied or removed. Helm and GitOps tools apply such a manifest
//! at any time, which is no request for a new password.

use std::collections::BTreeSet;

use coffer_model::annotations::HASH_ANNOTATION;
use coffer_model::hash;
use coffer_model::secret::Secret;
use coffer_resolver::managed::{self, Owned};
use coffer_resolver::spec::{CreationPolicy, ExternalSecret, Spec};
use coffer_runtime::api::{ApiError, SECRETS};
use coffer_runtime::events::Severity;

use super::controller::Controller;
use super::machine;
use super::provenance::{self, Provenance};
use super::takeover::{self, Replaceable};
use super::target;
use crate::lookup;

impl Controller {
    /// Fills the wiped keys of the target from its last state before that, if the API server still has it. Returns
    /// whether it did.
    pub(super) async fn put_back(&self, object: &ExternalSecret, spec: &Spec) -> Result<bool, ApiError> {
        let (api, key) = (&self.shared.api, object.target());
        if !has_generated(object, spec)
            || self.shared.caches.secrets.get(&key).is_none()
            || self.is_secret_intact(object, spec).await?
        {
            return Ok(false);
        }
        let remembered = self.remember(object, |memory| memory.provenance());
        // Without its record, a Secret that has kept another key of `object` does not show the loss.
        let lacks_values = |secret: &Secret| {
            let record = remembered.as_ref().filter(|_| Provenance::of(secret, object).is_none());
            is_wiped(object, spec, secret) || record.is_some_and(|it| shows_wipe(it, spec, secret))
        };
        let current = api.get::<Secret>(&SECRETS, &key).await?;
        let Some(current) = current.filter(|it| lacks_values(it)) else { return Ok(false) };
        let mut earlier = lookup::secret_before(api, &key, &current).await?;
        for _ in 1..lookup::EARLIER_STATES {
            let Some(state) = earlier.as_ref().filter(|it| lacks_values(it)) else { break };
            earlier = lookup::secret_before(api, &key, state).await?;
        }
        let Some(wanted) = earlier.and_then(|earlier| refilled(object, spec, &current, &earlier)) else {
            return Ok(false);
        };
        let proof = Replaceable::with_filled_values(&current, &wanted);
        if let Err(end) = self.put(object, &key, proof, &wanted).await {
            // The refresh must not go on to replace values that a retry can still put back.
            self.write_status(object, &self.status_after(object, &end)).await?;
            return Err(ApiError::unreachable(format!(
                "could not put back the values of secret {}",
                key.name
            )));
        }
        // The watch may still show the wiped version.
        self.remember(object, |memory| memory.secret = None);
        let text = format!(
            "generated values of secret {} were emptied or removed, and have been put back. Leave those keys out of its manifest",
            key.name
        );
        self.event(object, Severity::Warning, "ValuesPutBack", text);
        Ok(true)
    }
}

/// Whether `owner` has written generated values to the Secret that is its target now.
pub(super) fn has_generated(owner: &ExternalSecret, spec: &Spec) -> bool {
    (spec.has_generators() || spec.renders_random)
        && spec.target.manifest.is_none()
        && spec.target.creation != CreationPolicy::None
        && takeover::has_synced(owner)
        && owner.previous_target().is_none()
}

/// Whether `secret` is wiped, and was not created again since the last refresh, which asks for new values.
pub(super) fn awaits_values(owner: &ExternalSecret, spec: &Spec, secret: &Secret) -> bool {
    // A refresh counts from its start, so the Secret that it creates may be younger.
    let was_written = Provenance::of(secret, owner).is_some()
        || secret.annotation(HASH_ANNOTATION).is_some() && !has_only_neighbours(owner, secret);
    (was_written || precedes_refresh(owner, secret)) && is_wiped(owner, spec, secret)
}

/// Whether `secret` existed at the last refresh of `owner`.
pub(super) fn precedes_refresh(owner: &ExternalSecret, secret: &Secret) -> bool {
    let created = secret.metadata.creation_timestamp.as_ref().map(|time| time.0.as_second());
    created <= owner.status.refresh_time.map(|time| time.as_second())
}

/// Whether `secret` is too new to come from that refresh, of which the status has only the start.
pub(super) fn follows_refresh(owner: &ExternalSecret, secret: &Secret) -> bool {
    const USUAL_SECONDS: i64 = 30;
    let created = secret.metadata.creation_timestamp.as_ref().map(|time| time.0.as_second());
    owner.status.refresh_time.map(|time| time.as_second() + USUAL_SECONDS) < created
}

/// Whether another ExternalSecret wrote the hash of `secret`, and nothing in it is from `owner`.
fn has_only_neighbours(owner: &ExternalSecret, secret: &Secret) -> bool {
    secret.annotation(HASH_ANNOTATION).is_some()
        && secret.metadata.managed_fields.as_ref().is_some_and(|all| !all.is_empty())
        && !managed::has_foreign_hash(secret)
        && !target::manages_content(owner, secret)
}

/// Whether `secret` is wiped, whatever its hash says. The write of another ExternalSecret renews that.
pub(super) fn is_wiped_despite_hash(owner: &ExternalSecret, spec: &Spec, secret: &Secret) -> bool {
    is_wiped(owner, spec, secret)
        && match Provenance::of(secret, owner) {
            // ESO refreshes the values and their hash, but not the record.
            Some(_) => !Owned::of(owner, secret).annotations.contains(HASH_ANNOTATION),
            None => has_only_neighbours(owner, secret),
        }
}

/// Whether generated values of `owner` were emptied in `secret`, have gone together with its annotations, or were
/// removed although they are meant to last.
pub(crate) fn is_wiped(owner: &ExternalSecret, spec: &Spec, secret: &Secret) -> bool {
    let is_empty = |key: &String| secret.data.get(key).is_some_and(|value| value.expose().is_empty());
    has_generated(owner, spec)
        && match (Provenance::of(secret, owner), secret.annotation(HASH_ANNOTATION)) {
            (Some(record), _) => shows_wipe(&record, spec, secret),
            (None, _) if has_only_neighbours(owner, secret) => {
                precedes_refresh(owner, secret)
                    || machine::says_missing(&owner.status)
                    || secret.data.keys().any(is_empty)
            }
            (None, Some(hash)) if hash == hash::data_hash(&secret.data) => false,
            (None, hash) => {
                let own = Owned::of(owner, secret).data;
                secret.data.keys().any(|key| is_empty(key) && !own.contains(key))
                    || hash.is_none() && own.is_empty()
            }
        }
}

fn shows_wipe(record: &Provenance, spec: &Spec, secret: &Secret) -> bool {
    let is_empty = |key: &String| secret.data.get(key).is_some_and(|value| value.expose().is_empty());
    !record.is_in(secret)
        && (record.may_be_generated(spec).iter().any(is_empty)
            || record.must_stay(spec).iter().any(|key| !secret.data.contains_key(key)))
}

/// `current` with the values of `owner` that only `earlier` has, if there are any.
fn refilled(owner: &ExternalSecret, spec: &Spec, current: &Secret, earlier: &Secret) -> Option<Secret> {
    let mut keys: BTreeSet<String> = Owned::of(owner, earlier).data;
    let record = Provenance::of(earlier, owner);
    let lasting = record.as_ref().map(|it| it.must_stay(spec)).unwrap_or_default();
    let is_located = record.as_ref().is_some_and(|it| it.locates(spec));
    keys.extend(record.iter().flat_map(Provenance::keys).cloned());
    let (mut wanted, name) = (current.clone(), provenance::annotation(owner));
    let is_replaced = current.annotation(&name).is_none();
    let own = earlier.data.iter().filter(|(key, _)| keys.contains(*key));
    // A missing key may have been made of a value that someone has entered a successor for.
    let is_edited = own.clone().any(|(key, value)| {
        current.data.get(key).is_some_and(|now| !now.expose().is_empty() && now != value)
    });
    for (key, value) in own {
        let returns =
            if lasting.contains(key) { is_located || !is_edited } else { is_replaced && !is_edited };
        if current.data.get(key).map_or(returns, |now| now.expose().is_empty()) {
            wanted.data.insert(key.clone(), value.clone());
        }
    }
    if let Some(record) = earlier.annotation(&name).filter(|_| is_replaced) {
        wanted.metadata.annotations.get_or_insert_default().insert(name, record.to_owned());
    }
    // A new hash would hide an edit of another key from the repair.
    let hash =
        earlier.annotation(HASH_ANNOTATION).map_or_else(|| hash::data_hash(&earlier.data), str::to_owned);
    target::mark(&mut wanted.metadata, owner, spec.target.creation, hash).ok()?;
    (wanted.data != current.data).then_some(wanted)
}
