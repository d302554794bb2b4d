//! Whether a refresh is due: by the schedule, an edit, an expiry, or because the target is not what was written.
//!
//! If every schedule of an `allow` list in `syncWindows` is invalid or never occurs, Ready becomes `False` within one
//! interval.

use std::time::Duration;

use coffer_model::annotations::login::REJECTED;
use coffer_model::annotations::{self, rotation};
use coffer_model::eso::external_secret::Manifest;
use coffer_model::hash;
use coffer_model::secret::Secret;
use coffer_resolver::render::{TemplateSources, source_resource};
use coffer_resolver::spec::{CreationPolicy, ExternalSecret, Spec};
use coffer_resolver::{Error, ErrorKind};
use coffer_runtime::api::{ApiError, ObjectKey, SECRETS};
use coffer_types::time::Timestamp;

use super::controller::Controller;
use super::machine::{self, Snapshot, Why};
use super::standing::CredentialStatus;
use super::{generic, observe, target};
use crate::credential::ledger;
use crate::generated::{Stored, provenance};

/// When an ExternalSecret needs its next refresh.
pub(super) enum Due {
    Now(Why),
    /// No refresh is due. Check again after this time, or with `None` only when something changes.
    Later(Option<Duration>),
}

impl Controller {
    /// The time of the last refresh. The status has only whole seconds, so the cached time is used if it matches.
    pub(super) fn last_refresh(&self, object: &ExternalSecret) -> Option<Timestamp> {
        let stored = object.status.refresh_time?;
        let exact = self.with_memory(object, |memory| memory.refreshed);
        exact.filter(|it| it.as_second() == stored.as_second()).or(Some(stored))
    }

    /// Decides whether a refresh is due: first by the schedule and by expiring credentials, then by whether the target
    /// or its template sources have changed. `stored` has the generated values of `object`.
    pub(super) async fn due(
        &self,
        object: &ExternalSecret,
        spec: &Spec,
        (credential_status, stored): (&CredentialStatus, &Stored),
        now: Timestamp,
    ) -> Result<Due, ApiError> {
        // `coffer.dev/paused` stops the refreshes, unless the target has leaked values.
        if self.is_suspended(object, spec) && !credential_status.has_leaked_values {
            return Ok(Due::Later(None));
        }

        // Collect what the schedule depends on. `spread` shortens the interval a little, so that objects which were
        // created together do not refresh together.
        let current_version = object.current();
        let mut snapshot = Snapshot::new(spec, &object.status, &current_version, now).spread(&object.key);
        snapshot.refresh_time = self.last_refresh(object);

        // An expiring credential causes a refresh ahead of the schedule. If that has failed, it is repeated, even if a
        // renewal has made it less urgent since.
        let retries_early_refresh = spec.is_periodic()
            && credential_status.expires.is_some_and(|expires| now < expires)
            && object.status.ready() == "False"
            && !machine::has_reason(&object.status, REJECTED)
            && !machine::says_missing(&object.status);
        let expiring =
            (retries_early_refresh || !credential_status.expiring(now).is_empty()).then_some(Why::Expiring);

        // Return if a refresh is due, and otherwise find the time until the next one. Only a refresh for the interval,
        // an expiry or a rejection waits for the `syncWindows` to open.
        let is_rejected = spec.is_periodic() && self.with_memory(object, |memory| memory.is_rejected);
        let wait = match machine::observe(&snapshot).or(expiring).or(is_rejected.then_some(Why::Rejected)) {
            None => machine::next_look(&snapshot),
            Some(why @ (Why::Due | Why::Expiring | Why::Rejected)) => {
                match spec.windows.as_ref().and_then(|windows| windows.blocked_for(now)) {
                    None => return Ok(Due::Now(why)),
                    blocked => blocked,
                }
            }
            Some(why) => return Ok(Due::Now(why)),
        };

        // No refresh is scheduled now, but one is still due if the target is not what was written.
        let intact = match &spec.target.manifest {
            // The target has been renamed.
            None if spec.target.creation != CreationPolicy::None && object.previous_target().is_some() => {
                false
            }
            // The Secret to merge into was missing. If another ExternalSecret has created it since, its hash would show
            // no drift.
            None if machine::says_missing(&object.status)
                && spec.target.creation == CreationPolicy::Merge
                && stored.delivered().is_none() =>
            {
                false
            }
            // The generated values call for a repair, whatever the creation policy.
            _ if observe::needs_repair(spec, stored) => false,
            _ if !spec.target.creation.repairs_drift() => true,
            Some(kind) => self.is_generic_intact(object, spec, kind).await?,
            None => self.is_secret_intact(object, spec).await?,
        };

        let is_up_to_date = intact && !self.sources_changed(object, spec).await?;
        Ok(if is_up_to_date { Due::Later(wait) } else { Due::Now(Why::Drifted) })
    }

    /// Whether `coffer.dev/paused` suspends the refreshes of `object`. It does not before the first sync, while the
    /// target is missing, or while a leaked credential awaits its revocation.
    fn is_suspended(&self, object: &ExternalSecret, spec: &Spec) -> bool {
        if !rotation::is_paused(&object.annotations) {
            return false;
        }
        let caches = &self.shared.caches;
        let has_target = spec.target.manifest.is_some() || caches.secrets.get(&object.target()).is_some();
        has_target && !object.status.synced.is_empty() && !self.has_leaked_credential(object)
    }

    /// Whether a credential that `coffer.dev/revoke` names as leaked is not revoked yet. The annotation alone does not
    /// show this, because it stays after the revocation.
    pub(super) fn has_leaked_credential(&self, object: &ExternalSecret) -> bool {
        let states = &self.shared.caches.generator_states;
        ledger::leaked(object).any(|name| states.get(&ObjectKey::new(&object.key.namespace, name)).is_some())
    }

    /// Whether the target has to be rendered again because of an edit to a `templateFrom` source.
    async fn sources_changed(&self, object: &ExternalSecret, spec: &Spec) -> Result<bool, ApiError> {
        let Some(template) = spec.followed_template() else { return Ok(false) };
        let sources = match self.load_sources(object, spec).await {
            Ok(sources) => sources,
            Err(error) if error.kind() == ErrorKind::Api => {
                return Err(ApiError::unreachable(error.to_string()));
            }
            // A refresh will meet the same error, and report it.
            Err(_) => return Ok(true),
        };

        let current = hash::digest(&sources.digest(template));
        if self.with_memory(object, |memory| memory.sources.is_none()) {
            // After a start, only the status and the Secret show an edit that no operator has rendered.
            let has_failed = object.status.ready() == "False" && !machine::says_missing(&object.status);
            if has_failed || self.rendered_sources(object, spec).await?.is_some_and(|last| last != current) {
                return Ok(true);
            }
        }
        Ok(self
            .with_memory(object, |memory| memory.failed || *memory.sources.get_or_insert(current) != current))
    }

    /// The digest of the template texts that the target's annotation records, in the form of `Memory::sources`.
    async fn rendered_sources(&self, object: &ExternalSecret, spec: &Spec) -> Result<Option<u64>, ApiError> {
        if spec.target.manifest.is_some() {
            return Ok(None);
        }
        let secret = self.shared.api.get::<Secret>(&SECRETS, &object.target()).await?;
        Ok(secret.and_then(|secret| {
            secret.annotation(&annotations::templates(&object.key.name)).map(|digest| hash::digest(&digest))
        }))
    }

    /// Reads the template's `templateFrom` sources, and starts to watch their kinds.
    pub(super) async fn load_sources(
        &self,
        object: &ExternalSecret,
        spec: &Spec,
    ) -> Result<TemplateSources, Error> {
        let Some(template) = &spec.target.template else { return Ok(TemplateSources::default()) };
        template.sources().for_each(|(kind, _)| self.watch(source_resource(kind)));
        self.shared.resolver.template_sources(&object.key.namespace, Some(template)).await
    }

    /// Whether the Secret still is what was written. Reads it unless the watch shows the version that was last
    /// seen: a lagging watch must not cause a refresh.
    pub(super) async fn is_secret_intact(
        &self,
        object: &ExternalSecret,
        spec: &Spec,
    ) -> Result<bool, ApiError> {
        let key = object.target();
        if let Some((version, _)) = self.shared.caches.secrets.get_versioned(&key)
            && let Some(seen) = self.with_memory(object, |memory| memory.seen(&key, &version))
        {
            return Ok(seen.intact);
        }
        let Some(secret) = self.shared.api.get::<Secret>(&SECRETS, &key).await? else { return Ok(false) };
        Ok(self.examine(object, spec, &secret))
    }

    /// Whether `secret` still has what `object` wrote. The result is cached for this version of it.
    pub(super) fn examine(&self, object: &ExternalSecret, spec: &Spec, secret: &Secret) -> bool {
        let key = object.target();
        let own = self.with_memory(object, |memory| memory.own.clone());

        // Two ExternalSecrets that want the same key would repair it in turn forever. So an overwritten key is
        // repaired only after the other one has left.
        let is_overwritten = spec.target.creation.keeps_foreign_keys()
            && !(spec.has_generators() || spec.renders_random)
            && own.as_ref().is_some_and(|own| !own.has_values_in(secret))
            && self.with_memory(object, |memory| memory.has_lost_neighbour);
        let intact = !is_overwritten && target::is_intact(object, spec, secret, own.as_ref());
        let tracks_own_keys = || provenance::is_needed(spec) || spec.target.creation == CreationPolicy::Owner;
        let found =
            (intact && own.is_none() && tracks_own_keys()).then(|| target::Own::found(object, secret));

        self.with_memory(object, |memory| {
            memory.saw(&key, secret.resource_version(), intact, None);
            memory.has_lost_neighbour = is_overwritten;
            if let Some(found) = found {
                memory.own = found;
            }
        });
        intact
    }

    /// Whether a target that is not a Secret exists and still has what was written. Also starts to watch its kind for
    /// drift.
    pub(super) async fn is_generic_intact(
        &self,
        object: &ExternalSecret,
        spec: &Spec,
        kind: &Manifest,
    ) -> Result<bool, ApiError> {
        let (resource, existing) = self.shared.kinds.get(&self.shared.api, kind, &object.target()).await?;
        self.watch(&resource);
        let Some(existing) = existing else { return Ok(false) };
        Ok(self.with_memory(object, |memory| {
            // After a restart, defaulted fields look like an edit, and an opaque value could not be rendered again.
            if memory.generic_hash.is_none() && (spec.has_generators() || spec.renders_random) {
                memory.generic_hash = generic::content_hash(&existing).map(Into::into);
            }
            generic::is_intact(&existing, memory.generic_hash.as_deref())
        }))
    }
}
