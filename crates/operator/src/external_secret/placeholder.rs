//! Puts back the generated values that a manifest with empty placeholders has wiped. Helm and GitOps tools apply such
//! a manifest again at any time, which is no request for a new password.

use std::collections::BTreeSet;

use coffer_model::annotations::HASH_ANNOTATION;
use coffer_model::hash;
use coffer_model::secret::Secret;
use coffer_resolver::managed::Owned;
use coffer_resolver::spec::{CreationPolicy, ExternalSecret, Spec};
use coffer_runtime::api::{ApiError, SECRETS};
use coffer_runtime::events::Severity;

use super::controller::Controller;
use super::provenance::{self, Provenance};
use super::takeover::{self, Replaceable};
use super::target;
use crate::lookup;

/// The most earlier states of a Secret that are read.
const STATES: usize = 16;

impl Controller {
    /// Fills the wiped keys of the target from its last state before that, if the API server still has it.
    pub(super) async fn put_back(&self, object: &ExternalSecret, spec: &Spec) -> Result<(), ApiError> {
        let (api, key) = (&self.shared.api, object.target());
        if !has_generated(object, spec)
            || self.shared.caches.secrets.get(&key).is_none()
            || self.is_secret_intact(object, spec).await?
        {
            return Ok(());
        }
        let current = api.get::<Secret>(&SECRETS, &key).await?;
        let Some(current) = current.filter(|it| is_wiped(object, spec, it)) else { return Ok(()) };
        let mut earlier = lookup::secret_before(api, &key, &current).await?;
        for _ in 1..STATES {
            let Some(state) = earlier.as_ref().filter(|it| is_wiped(object, spec, it)) else { break };
            earlier = lookup::secret_before(api, &key, state).await?;
        }
        let Some(wanted) = earlier.and_then(|earlier| refilled(object, spec, &current, &earlier)) else {
            return Ok(());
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
        let text = format!(
            "generated values of secret {} were emptied, and have been put back. Leave those keys out of its manifest",
            key.name
        );
        self.event(object, Severity::Warning, "ValuesPutBack", text);
        Ok(())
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
    let created = secret.metadata.creation_timestamp.as_ref().map(|time| time.0.as_second());
    // A refresh counts from its start, so the Secret that it creates may be younger.
    let written = owner.status.refresh_time.map(|time| time.as_second());
    (created <= written || secret.annotation(HASH_ANNOTATION).is_some()) && is_wiped(owner, spec, secret)
}

/// Whether generated values of `owner` were emptied in `secret`, or have gone together with its annotations. The
/// removal of only a key is a request for a new value.
pub(crate) fn is_wiped(owner: &ExternalSecret, spec: &Spec, secret: &Secret) -> bool {
    let is_empty = |key: &String| secret.data.get(key).is_some_and(|value| value.expose().is_empty());
    has_generated(owner, spec)
        && match (Provenance::of(secret, owner), secret.annotation(HASH_ANNOTATION)) {
            (Some(record), _) => !record.is_in(secret) && record.may_be_generated(spec).iter().any(is_empty),
            (None, Some(hash)) if hash == hash::data_hash(&secret.data) => false,
            (None, hash) => {
                let own = Owned::of(owner, secret).data;
                secret.data.keys().any(|key| is_empty(key) && !own.contains(key))
                    || hash.is_none() && own.is_empty()
            }
        }
}

/// `current` with the values of `owner` that only `earlier` has, if there are any.
fn refilled(owner: &ExternalSecret, spec: &Spec, current: &Secret, earlier: &Secret) -> Option<Secret> {
    let mut keys: BTreeSet<String> = Owned::of(owner, earlier).data;
    keys.extend(Provenance::of(earlier, owner).iter().flat_map(Provenance::keys).cloned());
    let (mut wanted, name) = (current.clone(), provenance::annotation(owner));
    let is_replaced = current.annotation(&name).is_none();
    let own = earlier.data.iter().filter(|(key, _)| keys.contains(*key));
    // A missing key may have been made of a value that someone has entered a successor for.
    let is_edited = own.clone().any(|(key, value)| {
        current.data.get(key).is_some_and(|now| !now.expose().is_empty() && now != value)
    });
    for (key, value) in own {
        if current.data.get(key).map_or(is_replaced && !is_edited, |now| now.expose().is_empty()) {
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
