//! What a Secret records about the refresh that wrote it. No request is sent here.
//!
//! The record is written in the same request as the data. It lets any replica decide, from the Secret alone,
//! that values which cannot be read again are still there, whatever became of the status and of other keys.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Deref;

use coffer_model::annotations::credentials::{Credential, Credentials};
use coffer_model::annotations::refresh::{Generated, Record};
use coffer_model::annotations::rotation::{RETIRE, WHEN_UNUSED};
use coffer_model::eso::Condition;
use coffer_model::eso::generator::GeneratorRef;
use coffer_model::secret::Secret;
use coffer_model::{annotations, hash};
use coffer_providers::contract::SecretMap;
use coffer_resolver::managed;
use coffer_resolver::spec::{CreationPolicy, ExternalSecret, RefreshPolicy, Spec};
use coffer_runtime::informer::Informer;
use coffer_types::time::Timestamp;
use serde::{Deserialize, Serialize};

use super::{requests, takeover};
use crate::object::{ADOPT, is_no_request};
use crate::stamp::Stamp;

/// A longer record is left out. All annotations of an object share 256 KiB.
const MAX_BYTES: usize = 64 * 1024;
/// Each value is searched for in the whole Secret. Real generators return fewer than twenty.
const MAX_VALUES: usize = 64;
/// Separates the inputs for which values were accepted from those for which they were generated.
const OR: &str = " | ";

/// A [`Record`], with the operator's rules for it.
#[derive(Serialize, Deserialize)]
pub(crate) struct Provenance(Record);

impl Deref for Provenance {
    type Target = Record;

    fn deref(&self) -> &Record {
        &self.0
    }
}

/// The facts of one refresh that its record needs.
pub(crate) struct Refresh<'a> {
    pub(crate) time: Timestamp,
    /// The values of each generator entry.
    pub(crate) generated: BTreeMap<&'a str, &'a SecretMap>,
    /// The entries whose values were recovered from a Secret.
    pub(crate) kept: Vec<&'a str>,
    pub(crate) revocable: &'a BTreeSet<String>,
    /// `None` if there is nothing to record, or it is not known.
    pub(crate) credentials: Option<Credentials>,
}

impl Refresh<'_> {
    /// Whether a generator has run whose values do not get revoked.
    pub(crate) fn has_new_values(&self) -> bool {
        self.generated.keys().any(|key| !self.kept.contains(key) && !self.revocable.contains(*key))
    }
}

/// Whether a repeated refresh would destroy something. An owner reference is evidence enough for a
/// Secret that is only written once.
pub(crate) fn is_needed(spec: &Spec) -> bool {
    spec.has_generators()
        || spec.renders_random
        || (spec.refresh == RefreshPolicy::CreatedOnce && spec.target.creation != CreationPolicy::Owner)
}

impl Provenance {
    /// `stored` has the values that are known to come from a store.
    pub(crate) fn new(
        owner: &ExternalSecret,
        spec: &Spec,
        refresh: &Refresh<'_>,
        (data, stored): (&SecretMap, &SecretMap),
    ) -> Self {
        let generated = spec.generators().filter_map(|(index, reference)| {
            let key = index.to_string();
            let generated =
                locate(identity(spec, index, reference), refresh.generated.get(key.as_str())?, data)?;
            Some((key, generated))
        });
        let revocable = spec.generators().filter(|(index, _)| refresh.revocable.contains(&index.to_string()));
        let mut record = Record::default();
        record.uid.clone_from(&owner.uid);
        record.spec = spec.digest.as_deref().unwrap_or_default().to_owned();
        record.version = owner.current();
        record.inputs = inputs(owner.annotations.clone(), spec);
        record.time = refresh.time.to_string();
        record.keys = data.keys().cloned().collect();
        record.hash = hash::data_hash(data);
        record.generated = generated.collect();
        record.revocable = revocable.map(|(index, reference)| identity(spec, index, reference)).collect();
        record.rotates = rotates(spec);
        if never_refreshes(spec) {
            let lasting = refresh.generated.keys().filter(|key| !refresh.revocable.contains(**key));
            let located: Option<Vec<&Generated>> = lasting.map(|key| record.generated.get(*key)).collect();
            record.once = match located.filter(|_| !spec.renders_random) {
                Some(all) => {
                    all.iter().flat_map(|it| it.values.values()).map(|(key, ..)| key.clone()).collect()
                }
                None => data.keys().filter(|key| stored.get(*key) != data.get(*key)).cloned().collect(),
            };
        }
        Self(record)
    }

    /// Puts a record on `secret` for the values in `keys`, which another operator wrote at the last refresh of
    /// `owner`. It locates none of them. Returns whether it did.
    pub(super) fn backfill(
        owner: &ExternalSecret,
        spec: &Spec,
        (keys, revocable): (&BTreeSet<String>, &BTreeSet<String>),
        secret: &mut Secret,
    ) -> bool {
        let Some(time) = owner.status.refresh_time else { return false };
        let data = secret.data.iter().filter(|(key, _)| keys.contains(*key));
        let data: SecretMap = data.map(|(key, value)| (key.clone(), value.clone())).collect();
        let refresh =
            Refresh { time, generated: BTreeMap::new(), kept: Vec::new(), revocable, credentials: None };
        let Self(mut record) = Self::new(owner, spec, &refresh, (&data, &SecretMap::new()));
        if never_refreshes(spec) {
            record.once = data.into_keys().collect();
        }
        if record.version != owner.status.synced {
            (record.version, record.inputs) = (owner.status.synced.clone(), None);
        }
        let fits = serde_json::to_string(&record).is_ok_and(|text| text.len() <= MAX_BYTES);
        if fits {
            Self(record).annotate(owner, secret);
        }
        fits
    }

    /// Whether it may be from [`Self::backfill`], and ESO may have refreshed the values since. ESO keeps that record.
    pub(super) fn may_be_outdated(&self, owner: &ExternalSecret) -> bool {
        self.generated.is_empty()
            && self.time().map(Timestamp::as_second) < owner.status.refresh_time.map(Timestamp::as_second)
    }

    /// The record of `owner`, or of an earlier ExternalSecret of its name.
    pub(crate) fn of(secret: &Secret, owner: &ExternalSecret) -> Option<Self> {
        Record::of(secret, &owner.key.name).map(Self)
    }

    /// The record of another name that `owner` continues from, if it has never synced and has none of its own.
    pub(crate) fn of_predecessor(
        secret: &Secret,
        owner: &ExternalSecret,
        spec: &Spec,
        living: &Informer<ExternalSecret>,
    ) -> Option<Self> {
        if !owner.status.synced.is_empty() || Self::of(secret, owner).is_some() {
            return None;
        }
        // In a shared Secret, the record may be that of a neighbor with a password of its own.
        let shares = spec.target.creation.keeps_foreign_keys();
        Self::of_others(secret, owner)
            .into_iter()
            .filter(|(name, record)| {
                !shares || (record.has_spec(spec) && !record.is_in_use(name, owner, living))
            })
            .map(|(_, record)| record)
            .filter(|record| {
                (record.has_spec(spec) && record.is_in(secret)) || !record.recover(spec, secret).is_empty()
            })
            .max_by_key(Self::time)
    }

    /// What `secret` records about the credentials among these values, under whichever name wrote them.
    pub(crate) fn credentials(&self, owner: &ExternalSecret, secret: &Secret) -> Option<Credentials> {
        Credentials::of(&secret.metadata, &owner.key.name).or_else(|| {
            let others = Self::of_others(secret, owner);
            let (name, _) =
                others.iter().find(|(_, other)| (&other.uid, &other.time) == (&self.uid, &self.time))?;
            let mut record: Credentials =
                serde_json::from_str(secret.annotation(&credentials_beside(name))?).ok()?;
            // The companion and the GeneratorStates belong to the predecessor.
            record.companion.clear();
            record.entries.retain(|_, credential| has_no_state(credential));
            Some(record).filter(|record| !record.entries.is_empty())
        })
    }

    /// The keys with generated values that other names left in `secret`, and that `spec` does not generate.
    pub(crate) fn left_by_others(secret: &Secret, owner: &ExternalSecret, spec: &Spec) -> BTreeSet<String> {
        let mut keys = BTreeSet::new();
        for (_, record) in Self::of_others(secret, owner) {
            keys.extend(record.abandoned(spec, secret));
            if record.hides_values() && !record.has_spec(spec) && record.is_in(secret) {
                keys.extend(record.0.keys);
            }
        }
        keys
    }

    /// The keys with values that other names generated to last. An earlier release did not record whether values
    /// rotate, so only an equal `spec` shows it there.
    pub(crate) fn lasting_of_others(
        secret: &Secret,
        owner: &ExternalSecret,
        spec: &Spec,
    ) -> BTreeSet<String> {
        let records = Self::of_others(secret, owner).into_iter().map(|(_, record)| record);
        let lasting = records.filter(|record| !record.rotates && !record.has_spec(spec));
        let keys = |record: Self| match record.hides_values() && record.is_in(secret) {
            true => record.0.keys.into_iter().collect(),
            false => record.generated_keys(secret, &BTreeSet::new()),
        };
        lasting.flat_map(keys).collect()
    }

    /// The record of another name whose values `secret` has, and which does not locate the generated ones.
    pub(super) fn hidden_by_other(secret: &Secret, owner: &ExternalSecret) -> Option<Self> {
        let mut records = Self::of_others(secret, owner).into_iter().map(|(_, record)| record);
        records.find(|record| record.hides_values() && record.is_in(secret))
    }

    /// The keys with values that were generated to last under the name of `owner`.
    pub(crate) fn lasting(secret: &Secret, owner: &ExternalSecret) -> BTreeSet<String> {
        let is_filled = |key: &String| secret.data.get(key).is_some_and(|value| !value.expose().is_empty());
        match Self::of(secret, owner).filter(|record| !record.rotates) {
            Some(record) if record.hides_values() => record.0.keys.into_iter().filter(is_filled).collect(),
            Some(record) => record.generated_keys(secret, &BTreeSet::new()),
            None => BTreeSet::new(),
        }
    }

    /// The keys of `secret` whose values were made once, if `spec` is the first that would refresh them.
    pub(crate) fn made_once(secret: &Secret, owner: &ExternalSecret, spec: &Spec) -> BTreeSet<String> {
        let record = Self::of(secret, owner).filter(|_| !never_refreshes(spec));
        let mut keys = record.map(|record| record.0.once).unwrap_or_default();
        keys.retain(|key| secret.data.get(key).is_some_and(|value| !value.expose().is_empty()));
        keys
    }

    /// Notes in the record of `owner` in `secret` that its values follow the refresh policy from now on.
    pub(crate) fn end_once(owner: &ExternalSecret, secret: &mut Secret) {
        if let Some(mut record) = Self::of(secret, owner).filter(|record| !record.once.is_empty()) {
            record.0.once.clear();
            record.annotate(owner, secret);
        }
    }

    /// Ends the protection of whole keys in `secret`, which a spec that needs no record has written.
    pub(crate) fn release_keys(owner: &ExternalSecret, secret: &mut Secret) {
        if Self::of(secret, owner).is_some_and(|record| record.hides_values()) {
            secret.metadata.annotations.get_or_insert_default().remove(&annotation(owner));
        }
        Self::end_once(owner, secret);
    }

    /// The records of other names, each with its annotation.
    fn of_others(secret: &Secret, owner: &ExternalSecret) -> Vec<(String, Self)> {
        let own = annotation(owner);
        let annotations = secret.metadata.annotations.iter().flatten();
        let others =
            annotations.filter(|(name, _)| name.starts_with(annotations::PROVENANCE_PREFIX) && **name != own);
        others.filter_map(|(name, text)| Some((name.clone(), serde_json::from_str(text).ok()?))).collect()
    }

    /// Whether an ExternalSecret in the namespace of `owner` wrote it, or continues from the annotation `name`.
    fn is_in_use(&self, name: &str, owner: &ExternalSecret, living: &Informer<ExternalSecret>) -> bool {
        let uses = |object: &ExternalSecret| self.is_by(object) || annotation(object) == name;
        !living.select(&owner.key.namespace, |_, object| uses(object.as_ref()).then_some(())).is_empty()
    }

    /// Puts this record on `wanted`. While the values stay the same, so does the record of `current`, or its absence.
    /// The first write to a Secret also removes the records that this one supersedes.
    pub(crate) fn write(
        self,
        owner: &ExternalSecret,
        spec: &Spec,
        living: &Informer<ExternalSecret>,
        current: Option<&Secret>,
        wanted: &mut Secret,
    ) {
        let mut superseded = if owner.is_bound() { Vec::new() } else { Self::of_others(wanted, owner) };
        if spec.target.creation.keeps_foreign_keys() {
            superseded.retain(|(name, other)| {
                let is_covered = other.has_spec(spec) || other.keys.iter().all(|key| self.keys.contains(key));
                is_covered && !other.is_in_use(name, owner, living)
            });
        }
        let earlier = current.and_then(|current| Self::of(current, owner));
        if earlier.is_none() && superseded.is_empty() && current.is_some_and(|current| self.is_in(current)) {
            return;
        }
        let earlier = earlier.filter(|earlier| {
            let ends_once = !earlier.once.is_empty() && self.once.is_empty()
                || earlier.hides_values() && !self.is_generated();
            (&earlier.hash, &earlier.uid) == (&self.hash, &self.uid) && !ends_once
        });
        let text = serde_json::to_string(&earlier.unwrap_or(self)).unwrap_or_default();
        if text.len() <= MAX_BYTES {
            let annotations = wanted.metadata.annotations.get_or_insert_default();
            for (name, _) in &superseded {
                annotations.remove(name);
                let beside = credentials_beside(name);
                let record =
                    annotations.get(&beside).and_then(|it| serde_json::from_str::<Credentials>(it).ok());
                // A rotation still needs the names of its GeneratorStates.
                if record.is_some_and(|it| it.companion.is_empty() && it.entries.values().all(has_no_state)) {
                    annotations.remove(&beside);
                }
            }
            annotations.insert(annotation(owner), text);
        }
    }

    /// Whether no interval runs for its values, and `spec` replaces them periodically.
    pub(crate) fn gets_interval(&self, spec: &Spec) -> bool {
        !self.has_interval() && rotates(spec)
    }

    pub(crate) fn has_interval(&self) -> bool {
        self.rotates && !self.suspended
    }

    /// Notes in the record of `owner` in `secret` that its interval has stopped. Returns whether it was running.
    pub(crate) fn suspend_interval(owner: &ExternalSecret, secret: &mut Secret) -> bool {
        let Some(mut record) = Self::of(secret, owner).filter(Self::has_interval) else { return false };
        record.0.suspended = true;
        record.annotate(owner, secret);
        true
    }

    /// Makes the record of `owner` in `secret` count the interval of `spec` from `time`.
    pub(crate) fn start_interval(owner: &ExternalSecret, spec: &Spec, time: Timestamp, secret: &mut Secret) {
        let Some(Self(mut record)) = Self::of(secret, owner) else { return };
        spec.digest.as_deref().unwrap_or_default().clone_into(&mut record.spec);
        (record.version, record.time) = (owner.current(), time.to_string());
        (record.rotates, record.suspended) = (true, false);
        Self(record).annotate(owner, secret);
    }

    /// Makes the record of `owner` in `secret` that of a refresh at `time`, in place of the one in `replaced`.
    pub(crate) fn restate(
        owner: &ExternalSecret,
        spec: &Spec,
        replaced: &Secret,
        time: Timestamp,
        secret: &mut Secret,
    ) {
        let Some(Self(mut record)) = Self::of(secret, owner) else { return };
        // An edit of the spec that has not been synced stays due.
        let is_synced = Self::of(replaced, owner).is_some_and(|it| it.has_spec(spec));
        record.version = if is_synced { owner.current() } else { owner.status.synced.clone() };
        record.inputs = inputs(owner.annotations.clone(), spec).filter(|_| is_synced);
        // A record from before the last refresh counts as superseded, and a clock can go back.
        let time = time.max(owner.status.refresh_time.unwrap_or(time));
        (record.uid, record.time) = (owner.uid.clone(), time.to_string());
        Self(record).annotate(owner, secret);
    }

    /// The record of the passwords in `secret` and its annotation, if it is not from the last refresh of `owner`.
    pub(super) fn unaccepted(
        owner: &ExternalSecret,
        spec: &Spec,
        living: &Informer<ExternalSecret>,
        secret: &Secret,
    ) -> Option<(String, Self)> {
        if spec.target.immutable || !(spec.renders_random || takeover::may_generate_passwords(spec)) {
            return None;
        }
        let own = Self::of(secret, owner).filter(|it| it.is_in(secret) || it.has_generated_values_in(secret));
        let (name, record) = own.map(|it| (annotation(owner), it)).or_else(|| {
            // The backup may be older than a rename.
            Self::of_others(secret, owner).into_iter().find(|(name, it)| {
                (it.has_spec(spec) || !spec.target.creation.keeps_foreign_keys())
                    && managed::has_foreign_hash(secret)
                    && it.is_in(secret)
                    && !it.is_in_use(name, owner, living)
            })
        })?;
        // A refresh that gives the same values also leaves an older record, but under the operator's own hash.
        let is_older = record.time() < owner.status.refresh_time;
        let is_foreign = match record.has_inputs(owner, spec) {
            Some(false) => true,
            known => {
                !record.is_by(owner) || (is_older || known.is_none()) && managed::has_foreign_hash(secret)
            }
        };
        // The UID and the time are what shows that a token may have been revoked.
        (is_foreign && record.is_generated() && !record.is_revocable()).then_some((name, record))
    }

    /// Makes an [unaccepted](Self::unaccepted) record that of the last refresh of `owner`, which is synced. Returns
    /// whether there was one.
    pub(super) fn accept(
        owner: &ExternalSecret,
        spec: &Spec,
        living: &Informer<ExternalSecret>,
        secret: &mut Secret,
    ) -> bool {
        let Some((name, Self(mut record))) = Self::unaccepted(owner, spec, living, secret) else {
            return false;
        };
        // Undoing the edit that replaced the values must not replace them again.
        let original = record.inputs.as_deref().and_then(|it| it.rsplit(OR).next());
        record.inputs = inputs(owner.annotations.clone(), spec).map(|present| match original {
            Some(original) if original != present => format!("{present}{OR}{original}"),
            _ => present,
        });
        spec.digest.as_deref().unwrap_or_default().clone_into(&mut record.spec);
        (record.uid, record.version) = (owner.uid.clone(), owner.current());
        if let Some(last) = owner.status.refresh_time.filter(|last| record.time.parse().ok() < Some(*last)) {
            record.time = last.to_string();
        }
        secret.metadata.annotations.get_or_insert_default().remove(&name);
        Self(record).annotate(owner, secret);
        true
    }

    fn annotate(&self, owner: &ExternalSecret, secret: &mut Secret) {
        let text = serde_json::to_string(self).unwrap_or_default();
        secret.metadata.annotations.get_or_insert_default().insert(annotation(owner), text);
    }

    pub(crate) fn keys(&self) -> &[String] {
        &self.keys
    }

    pub(crate) fn time(&self) -> Option<Timestamp> {
        self.time.parse().ok()
    }

    /// Whether `secret` has every recorded value.
    pub(crate) fn is_in(&self, secret: &Secret) -> bool {
        let own = self.keys.iter().filter_map(|key| Some((key.clone(), secret.data.get(key)?.clone())));
        hash::data_hash(&own.collect()) == self.hash
    }

    /// The keys that may have the generated values of `spec`.
    pub(crate) fn may_be_generated(&self, spec: &Spec) -> Vec<String> {
        if !self.locates(spec) {
            return self.keys.clone();
        }
        self.generated.values().flat_map(|entry| entry.values.values()).map(|(key, ..)| key.clone()).collect()
    }

    /// The keys that may have values which `spec` generates to last, and that do not get revoked.
    pub(super) fn must_stay(&self, spec: &Spec) -> Vec<String> {
        if !takeover::is_long_lived(spec) {
            return Vec::new();
        }
        let current: BTreeSet<String> =
            spec.generators().map(|(index, reference)| identity(spec, index, reference)).collect();
        let lasts = |generator: &String| current.contains(generator) && !self.revocable.contains(generator);
        let is_in_entry = |key: &String, lasting: bool| {
            let mut entries = self.generated.values().filter(|entry| lasts(&entry.generator) == lasting);
            entries.any(|entry| entry.values.values().any(|(at, ..)| at == key))
        };
        let hides = spec.renders_random
            || current
                .iter()
                .any(|it| lasts(it) && !self.generated.values().any(|entry| entry.generator == *it));
        let stays = |key: &&String| is_in_entry(key, true) || hides && !is_in_entry(key, false);
        self.keys.iter().filter(stays).cloned().collect()
    }

    /// Whether it locates generated values, and `secret` still has all of them.
    pub(crate) fn has_generated_values_in(&self, secret: &Secret) -> bool {
        !self.generated.is_empty()
            && self.generated.values().all(|entry| extract(entry, &secret.data).is_some())
    }

    /// Whether the spec that wrote it had a generator or rendered random values.
    pub(crate) fn is_generated(&self) -> bool {
        !self.spec.is_empty()
    }

    /// Whether it has generated values that it does not locate, so that any of its keys may have them.
    pub(super) fn hides_values(&self) -> bool {
        self.is_generated() && self.generated.is_empty() && !self.is_revocable()
    }

    /// Whether it names credentials that get revoked.
    pub(crate) fn is_revocable(&self) -> bool {
        !self.revocable.is_empty()
    }

    /// Whether its credentials may have been revoked, as in a Secret from a backup: by a later refresh of `owner`,
    /// or with the ExternalSecret that wrote it. The latter counts only if a refresh can keep all other values.
    pub(crate) fn is_superseded(&self, owner: &ExternalSecret, spec: &Spec, secret: &Secret) -> bool {
        let is_older = self.time().zip(owner.status.refresh_time).is_some_and(|(own, last)| own < last);
        self.is_revocable()
            && !spec.target.immutable
            && (is_older || !self.is_by(owner) && self.accounts_for(spec, secret))
    }

    /// Whether it names credentials that get revoked, and that another ExternalSecret than `owner` has issued.
    pub(super) fn is_inherited_by(&self, owner: &ExternalSecret) -> bool {
        self.is_revocable() && !self.is_by(owner)
    }

    /// Whether `secret` has such credentials in place of those of `owner`. Only an immutable target keeps the record
    /// under the name of its predecessor.
    pub(super) fn inherited(secret: &Secret, owner: &ExternalSecret, spec: &Spec) -> bool {
        let is_inherited = |record: &Self| record.is_inherited_by(owner) && record.is_in(secret);
        match Self::of(secret, owner) {
            Some(record) => is_inherited(&record),
            None => {
                spec.target.immutable && Self::of_others(secret, owner).iter().any(|(_, it)| is_inherited(it))
            }
        }
    }

    pub(crate) fn is_by(&self, owner: &ExternalSecret) -> bool {
        self.uid == owner.uid
    }

    /// Whether `owner` wrote it and was edited since, but in nothing that affects a value.
    pub(crate) fn precedes_policy_edit(&self, owner: &ExternalSecret, spec: &Spec) -> bool {
        // After an undone edit, the version is that of the record again.
        let is_undone = owner.status.synced != owner.current()
            && self.time().map(Timestamp::as_second) <= owner.status.refresh_time.map(Timestamp::as_second);
        // Each refusal that the annotation lifts names it.
        let was_refused = Condition::ready(&owner.status.conditions)
            .is_some_and(|it| !it.holds() && it.message.contains(ADOPT));
        let is_override = was_refused && takeover::is_adopted(owner);
        self.is_by(owner)
            && !is_override
            && (self.version != owner.current() || is_undone)
            && self.has_inputs(owner, spec) == Some(true)
    }

    /// Whether no edit since has asked for other values. Removing `coffer.dev/retire` does not. `None` if unknown.
    fn has_inputs(&self, owner: &ExternalSecret, spec: &Spec) -> Option<bool> {
        let mut earlier = owner.annotations.clone();
        earlier.insert(RETIRE.to_owned(), WHEN_UNUSED.to_owned());
        let (recorded, all) = (self.inputs.as_ref()?, [owner.annotations.clone(), earlier]);
        Some(
            all.into_iter()
                .filter_map(|it| inputs(it, spec))
                .any(|it| recorded.split(OR).any(|recorded| Stamp(&it).is_covered_by(Stamp(recorded)))),
        )
    }

    /// Whether `owner` wrote it and was edited since in a way that would replace its values under an unchanged name.
    pub(super) fn precedes_request(&self, owner: &ExternalSecret, spec: &Spec) -> bool {
        let follows_edits = !never_refreshes(spec) && !spec.target.immutable;
        let has_same_policy = self.once.is_empty() && self.rotates == rotates(spec);
        self.is_by(owner) && follows_edits && has_same_policy && self.has_inputs(owner, spec) == Some(false)
    }

    /// Whether an edit that caused no refresh may need values of a token that [`super::early::narrow`] left out.
    pub(super) fn may_lack_values(&self, owner: &ExternalSecret, spec: &Spec) -> bool {
        self.rotates && !spec.is_periodic() && self.has_inputs(owner, spec) == Some(false)
    }

    /// Whether an ExternalSecret with the same spec wrote it, as after a restore from a backup.
    pub(crate) fn has_spec(&self, spec: &Spec) -> bool {
        spec.digest.as_deref() == Some(&self.spec)
    }

    /// The keys of `secret` with lasting values from generator entries that `spec` no longer has.
    pub(crate) fn abandoned(&self, spec: &Spec, secret: &Secret) -> BTreeSet<String> {
        let current: BTreeSet<String> =
            spec.generators().map(|(index, reference)| identity(spec, index, reference)).collect();
        self.generated_keys(secret, &current)
    }

    /// The keys of `secret` with values that do not get revoked, except those of the entries in `ignored`.
    fn generated_keys(&self, secret: &Secret, ignored: &BTreeSet<String>) -> BTreeSet<String> {
        let entries = self.generated.values().filter(|entry| {
            !ignored.contains(&entry.generator)
                && !self.revocable.contains(&entry.generator)
                && extract(entry, &secret.data).is_some()
        });
        entries.flat_map(|entry| entry.values.values().map(|(key, ..)| key.clone())).collect()
    }

    /// Whether it has the positions of all values that `refresh` recovered.
    pub(crate) fn carries(&self, refresh: &Refresh<'_>) -> bool {
        refresh.kept.iter().all(|key| self.generated.contains_key(*key))
    }

    /// Whether it has the positions of the values of every generator of `spec`.
    pub(crate) fn locates(&self, spec: &Spec) -> bool {
        !spec.renders_random
            && spec.generators().all(|(index, reference)| self.entry(spec, index, reference).is_some())
    }

    /// Whether every generator of `spec` either has its values in `secret`, or has to issue new credentials.
    pub(crate) fn accounts_for(&self, spec: &Spec, secret: &Secret) -> bool {
        !spec.renders_random
            && spec.generators().all(|(index, reference)| {
                self.revocable.contains(&identity(spec, index, reference))
                    || self
                        .entry(spec, index, reference)
                        .is_some_and(|it| extract(it, &secret.data).is_some())
            })
    }

    /// Whether it has a password that `spec` cannot reuse, because `secret` or the spec has lost it.
    pub(super) fn loses_password(&self, spec: &Spec, secret: &Secret) -> bool {
        let recovered = self.recover(spec, secret);
        self.generated.iter().any(|(key, Generated { generator, .. })| {
            generator.split_once('/').is_some_and(|(kind, _)| takeover::makes_passwords(kind))
                && !self.revocable.contains(generator)
                && recovered.iter().all(|it| it.earlier_key != *key)
        })
    }

    /// The values that the generators of `spec` gave and that `secret` still has.
    pub(crate) fn recover(&self, spec: &Spec, secret: &Secret) -> Vec<Recovered> {
        let recovered = spec.generators().filter_map(|(index, reference)| {
            let entry = self.entry(spec, index, reference)?;
            let revocable = self.revocable.contains(&entry.generator);
            let earlier_key = self.generated.iter().find(|(_, it)| std::ptr::eq(*it, entry))?.0.clone();
            Some(Recovered {
                key: index.to_string(),
                earlier_key,
                values: extract(entry, &secret.data)?,
                revocable,
            })
        });
        recovered.collect()
    }

    /// The record of an entry of `spec`, which an edit may have moved. A GeneratorState belongs to an index, so a
    /// credential that gets revoked does not move.
    fn entry(&self, spec: &Spec, index: usize, reference: &GeneratorRef) -> Option<&Generated> {
        let identity = identity(spec, index, reference);
        let moved = self.generated.values().filter(|_| !self.revocable.contains(&identity));
        self.generated.get(&index.to_string()).into_iter().chain(moved).find(|it| it.generator == identity)
    }
}

/// The values of the generator entry `key`.
pub(crate) struct Recovered {
    pub(crate) key: String,
    /// Its key when the values were written.
    pub(crate) earlier_key: String,
    pub(crate) values: SecretMap,
    pub(crate) revocable: bool,
}

/// Whether neither an edit nor an interval causes a refresh.
pub(crate) fn never_refreshes(spec: &Spec) -> bool {
    spec.refresh != RefreshPolicy::OnChange && !spec.is_periodic()
}

fn rotates(spec: &Spec) -> bool {
    spec.is_periodic() && !spec.target.immutable
}

/// A hash of everything in an ExternalSecret whose edit replaces generated values.
fn inputs(mut annotations: BTreeMap<String, String>, spec: &Spec) -> Option<String> {
    let digest = spec.values_digest.as_deref()?;
    // Only a credential that is issued under this annotation is sure to be renewed and searched for.
    let is_local = |kind: &str| ["Fake", "MFA", "Password", "SSHKey", "UUID"].contains(&kind);
    let issues = spec.generators().any(|(_, it)| !is_local(&it.kind));
    annotations.retain(|name, _| !is_no_request(name) || (issues && name == RETIRE));
    Some(requests::stamp(annotations, |it| {
        hash::text_hash(&format!("{digest} {}", hash::metadata_hash(&BTreeMap::new(), it)))
    }))
}

/// The name of the annotation of `owner`.
pub(super) fn annotation(owner: &ExternalSecret) -> String {
    annotations::provenance(&owner.key.name)
}

/// A credential that has its lease only names the GeneratorState that it would get.
fn has_no_state(credential: &Credential) -> bool {
    credential.state.is_empty() || credential.lease.is_some()
}

/// The name of the annotation with the credentials of the record in the annotation `name`.
fn credentials_beside(name: &str) -> String {
    name.replacen(annotations::PROVENANCE_PREFIX, annotations::credentials::PREFIX, 1)
}

fn locate(generator: String, values: &SecretMap, data: &SecretMap) -> Option<Generated> {
    if MAX_VALUES < values.len() {
        return None;
    }
    let located = values.iter().map(|(name, value)| {
        let whole = data.iter().find(|(_, stored)| *stored == value).map(|(key, _)| (key, 0));
        let (key, offset) = whole.or_else(|| {
            let finder = memchr::memmem::Finder::new(value.expose());
            data.iter().find_map(|(key, stored)| Some((key, finder.find(stored.expose())?)))
        })?;
        Some((name.clone(), (key.clone(), offset, value.expose().len())))
    });
    let mut entry = Generated::default();
    (entry.generator, entry.values, entry.hash) =
        (generator, located.collect::<Option<_>>()?, hash::data_hash(values));
    Some(entry)
}

fn extract(entry: &Generated, data: &SecretMap) -> Option<SecretMap> {
    let values = entry.values.iter().map(|(name, (key, offset, length))| {
        let value = data.get(key)?.expose().get(*offset..offset.checked_add(*length)?)?;
        Some((name.clone(), value.to_vec().into()))
    });
    values.collect::<Option<SecretMap>>().filter(|values| hash::data_hash(values) == entry.hash)
}

/// Tells the entries of one spec apart. Several may use one generator, and differ only in the keys that they fill.
fn identity(spec: &Spec, index: usize, reference: &GeneratorRef) -> String {
    let rewrite = spec.rewrite_digests.get(index).filter(|_| !spec.data_from[index].rewrites.is_empty());
    let rewrite = rewrite.map(|digest| format!("#{}", &digest[..12])).unwrap_or_default();
    format!("{}/{}{rewrite}", reference.kind, reference.name)
}
