//! What a target shows about the origin of its values. The table in `import` says what follows from it. Pure.

use std::collections::BTreeSet;
use std::sync::Arc;

use coffer_model::annotations::HASH_ANNOTATION;
use coffer_model::secret::{Secret, SecretMap};
use coffer_resolver::managed::{self, Owned};
use coffer_resolver::spec::{ExternalSecret, Spec};

use super::generation::{Generation, digests};
use super::provenance::Provenance;
use super::writer;

/// Compares one target with its ExternalSecret and its recorded generation, to tell who wrote its values.
pub(super) struct Evidence<'a> {
    owner: &'a ExternalSecret,
    spec: &'a Spec,
    target: &'a Secret,
    recorded: Option<&'a Generation>,
    /// The keys and annotations of the target that the ExternalSecret's field manager owns.
    owned: Owned,
    /// Whether the target's data hash is valid and was written for this ExternalSecret, not for another with the same
    /// target.
    has_hash: bool,
    /// The annotation in which the ExternalSecret or its predecessor has described its last write.
    pub(super) provenance: Option<Provenance>,
    /// Whether something other than an operator has written the data hash, as the restore of a backup does.
    pub(super) is_restored: bool,
}

impl<'a> Evidence<'a> {
    pub(super) fn read(
        (owner, spec): (&'a ExternalSecret, &'a Spec),
        neighbours: &[Arc<ExternalSecret>],
        target: &'a Secret,
        recorded: Option<&'a Generation>,
    ) -> Self {
        let owned = Owned::of(owner, target);
        let is_whole = !spec.target.creation.keeps_foreign_keys();
        let is_alone = neighbours.iter().all(|it| it.status.synced.is_empty());
        let is_valid = writer::has_valid_hash(target);
        let is_restored = is_alone && is_valid && managed::has_foreign_hash(target);
        let owns_hash = is_alone && is_whole || owned.annotations.contains(HASH_ANNOTATION);
        let has_hash = is_restored || is_valid && owns_hash;

        let of_predecessor = || {
            let departed = Provenance::of_departed(target, owner, neighbours).into_iter().map(|(_, it)| it);
            departed.filter(|it| is_whole || it.has_spec(spec)).max_by_key(Provenance::time)
        };
        // When ESO writes other values, it leaves the annotation, which is then out of date.
        let provenance =
            Provenance::of(target, owner).or_else(of_predecessor).filter(|it| !has_hash || it.is_in(target));
        Self { owner, spec, target, recorded, owned, has_hash, provenance, is_restored }
    }

    /// Whether a target without a record may have generated values, given its [`Self::own_values`].
    pub(super) fn may_be_generated(&self, own: &SecretMap) -> bool {
        // An edit may have put a generator in the place of a store. Under an interval, it then has to run.
        let may_be_fetched = self.provenance.is_none() && self.has_synced() && self.spec.is_periodic();
        self.has_spec() || (self.is_restored || !own.is_empty()) && !may_be_fetched
    }

    /// The recorded keys that have another value now. A missing or empty one counts only if an operator left it so.
    pub(super) fn changed_keys(&self) -> BTreeSet<String> {
        let found = digests(&self.target.data);
        let is_vouched = self.is_vouched();
        let recorded = self.recorded.iter().flat_map(|it| &it.hashes);
        let changed = recorded.filter(|(key, hash)| found.get(*key).map_or(is_vouched, |it| it != *hash));
        changed.map(|(key, _)| key.clone()).collect()
    }

    /// Whether the data hash or the annotation about the last write shows that an operator wrote the values as they
    /// are.
    pub(super) fn is_vouched(&self) -> bool {
        self.has_hash || self.provenance.as_ref().is_some_and(|it| it.is_in(self.target))
    }

    /// Whether the target's values are from the ExternalSecret's latest write, and newer than its record of generated
    /// values.
    pub(super) fn is_latest(&self) -> bool {
        let refreshed = self.owner.status.refresh_time;
        let recorded = self.recorded.map(|it| it.since);
        match self.provenance.as_ref().filter(|it| recorded.is_none() || it.is_in(self.target)) {
            Some(provenance) => {
                provenance.is_by(self.owner) && refreshed <= provenance.time() && recorded < provenance.time()
            }
            // Only the status dates a write of ESO.
            None => {
                self.has_synced()
                    && !managed::has_foreign_hash(self.target)
                    && (recorded.is_none() || self.has_hash && recorded < refreshed)
            }
        }
    }

    /// Whether the generators of the present spec are known to have generated the values.
    pub(super) fn has_spec(&self) -> bool {
        // A restored object counts its generations from 1 again, so its status can be ahead.
        let is_synced =
            self.has_synced() && Some(self.owner.generation) <= self.owner.status.synced_generation();
        match &self.provenance {
            Some(provenance) => {
                provenance.has_spec(self.spec) || is_synced && self.is_latest() && provenance.is_generated()
            }
            None => is_synced,
        }
    }

    /// The target's values that the ExternalSecret or its predecessor has written, without empty ones. After an edit by
    /// hand, the record names their keys. Otherwise the annotation about the last write does, or else the field
    /// managers.
    pub(super) fn own_values(&self) -> SecretMap {
        let edited = self.recorded.filter(|_| !self.is_vouched());
        let has_all = self.owns_all_keys();
        let is_named = |key: &String| {
            self.recorded.is_some_and(|it| it.hashes.contains_key(key))
                || self.spec.target.template.as_ref().is_some_and(|it| it.data.contains_key(key))
        };
        let is_own = |key: &String| match (edited, &self.provenance) {
            (Some(recorded), _) => recorded.hashes.contains_key(key),
            (None, Some(provenance)) => provenance.keys().contains(key),
            (None, None) => has_all || self.owned.data.contains(key) || self.is_restored && is_named(key),
        };

        let mut own = self.target.data.clone();
        own.retain(|key, value| is_own(key) && !value.expose().is_empty());
        own
    }

    /// Whether every key of the target counts as the ExternalSecret's: it has written the whole target, or no field
    /// managers are tracked.
    fn owns_all_keys(&self) -> bool {
        let is_whole = !self.spec.target.creation.keeps_foreign_keys();
        let has_written = self.has_synced() || writer::is_labelled(self.owner, self.target);
        let is_untracked = self.target.metadata.managed_fields.as_ref().is_none_or(Vec::is_empty);
        is_whole && (self.has_hash || has_written && self.owned.data.is_empty())
            || is_untracked && self.has_synced()
    }

    /// Whether the ExternalSecret's status shows a write to this target, which may be a former one, or not a Secret.
    fn has_synced(&self) -> bool {
        let is_bound = self.target.metadata.name.as_ref() == Some(&self.owner.status.binding)
            || self.spec.target.manifest.is_some() && self.target.annotation(HASH_ANNOTATION).is_some();
        is_bound && !self.owner.status.synced.is_empty()
    }
}
