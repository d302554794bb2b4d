//! Whether a write may drop or replace what an existing Secret holds. Pure.
//!
//! A takeover is a write to a Secret that the ExternalSecret has not written before.

use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use coffer_model::annotations::{self, HASH_ANNOTATION, OWNER_LABEL};
use coffer_model::eso::external_secret::Rewrite;
use coffer_model::hash;
use coffer_model::secret::Secret;
use coffer_providers::contract::SecretMap;
use coffer_resolver::Resolver;
use coffer_resolver::fetch::{EntryPath, ReadStores, Unmatched};
use coffer_resolver::managed::{self, Owned};
use coffer_resolver::render::TemplateSources;
use coffer_resolver::spec::{CreationPolicy, ExternalSecret, RefreshPolicy, Spec};
use coffer_runtime::informer::Informer;

use super::own_source::OwnSource;
use super::provenance::{self, Provenance};
use super::target::{self, Wanted};
use super::{merged, origin, placeholder};
use crate::object::ADOPT;

/// The most keys that one list in a message names.
const MAX_NAMED: usize = 10;
/// The shortest interval that stands for "never".
pub(crate) const RARE_INTERVAL: Duration = Duration::from_secs(720 * 3600);

/// A write to an existing Secret.
pub(crate) struct Write<'a> {
    pub(crate) owner: &'a ExternalSecret,
    pub(crate) spec: &'a Spec,
    pub(crate) existing: &'a Secret,
    /// The result of [`stored_values`].
    pub(crate) stored: &'a SecretMap,
    /// All ExternalSecrets.
    pub(crate) living: &'a Informer<ExternalSecret>,
    /// Whether the write brings new values that nothing revokes, instead of those that the Secret had.
    pub(crate) generates: bool,
    /// The result of [`merges_random`].
    pub(crate) merges_random: bool,
    pub(crate) lacks_entries: bool,
    /// The entries that the store reported as not found. Unlike for `lacks_entries`, an empty result does not count.
    pub(crate) absent: &'a [EntryPath],
    pub(crate) unmatched: &'a Unmatched,
    pub(crate) stores: &'a ReadStores,
    pub(crate) own_source: &'a OwnSource,
    /// The digest of the template texts, if their edits are followed.
    pub(crate) templates: Option<&'a str>,
    pub(crate) refuse_foreign_keys: bool,
}

/// Why a write must not happen. It names only keys of the existing Secret, because a template may have
/// rendered the name of a new key from a secret value.
pub(crate) enum Blocked {
    /// `--refuse-foreign-keys` forbids dropping these keys.
    Forbidden(Vec<String>),
    /// These keys may be the ones that the store lacks.
    LacksEntries(Vec<String>),
    /// These keys would lose their values, although the entries that the store lacks may be mistyped.
    NeverFound(Vec<String>),
    /// These keys may have had values from this `dataFrom` entry, which gives none now.
    Unmatched { index: usize, keys: Vec<String> },
    /// The ExternalSecret reads the Secret itself, so nothing else has the values of these keys.
    OwnSource(Vec<String>),
    /// The Secret would be claimed and frozen, although it keeps other values.
    Immutable,
    /// Values that were generated once have been wiped, and no earlier state has them.
    Wiped,
    /// A repair would replace these keys, which are put back if someone removes them.
    Edited(Vec<String>),
    /// The Secret was handed over to the ExternalSecret of this name.
    Promised(String),
    /// The takeover needs the annotation.
    NotAdopted { dropped: Vec<String>, replaced: Vec<String> },
}

/// The proof that the values in one version of a Secret may be replaced.
pub(crate) struct Replaceable<'a> {
    secret: &'a Secret,
    dropped: Vec<String>,
}

impl<'a> Replaceable<'a> {
    /// A write that changes no value needs no other check.
    pub(super) fn with_same_values(secret: &'a Secret, wanted: &Secret) -> Option<Self> {
        (secret.data == wanted.data).then(|| Self { secret, dropped: Vec::new() })
    }

    /// Neither does one that changes only empty values.
    pub(super) fn with_filled_values(secret: &'a Secret, wanted: &Secret) -> Option<Self> {
        let mut filled = secret.data.iter().filter(|(_, value)| !value.expose().is_empty());
        filled
            .all(|(key, value)| wanted.data.get(key) == Some(value))
            .then(|| Self { secret, dropped: Vec::new() })
    }

    pub(super) fn secret(&self) -> &'a Secret {
        self.secret
    }

    /// The keys of others that the write drops.
    pub(super) fn dropped(&self) -> &[String] {
        &self.dropped
    }
}

impl<'a> Write<'a> {
    /// Checks a write of `wanted`. `keeps_values` means that an immutable target keeps others than the fetched ones.
    pub(crate) fn check(&self, wanted: &Wanted, keeps_values: bool) -> Result<Replaceable<'a>, Blocked> {
        self.check_promise()?;
        if keeps_values {
            self.check_kept()?;
        }
        let lost = self.own_source.lost(self.owner, self.spec, self.existing, &wanted.secret);
        if !lost.is_empty() {
            return Err(Blocked::OwnSource(lost));
        }
        let dropped = self.check_values(wanted)?;
        self.check_lasting()?;
        if self.may_replace_lasting_values()
            && !is_adopted(self.owner)
            && placeholder::awaits_values(self.owner, self.spec, self.existing)
        {
            return Err(Blocked::Wiped);
        }
        Ok(Replaceable { secret: self.existing, dropped })
    }

    /// Fails if the Secret waits for another successor.
    pub(crate) fn check_promise(&self) -> Result<(), Blocked> {
        self.chosen_successor().map_or(Ok(()), |name| Err(Blocked::Promised(name)))
    }

    /// The name of another ExternalSecret that the Secret was handed over to, and that has not written it yet.
    fn chosen_successor(&self) -> Option<String> {
        let (owner, target) = (self.owner, self.owner.target());
        let handed_to = self.existing.annotation(origin::HANDED_TO);
        let is_chosen =
            |it: &ExternalSecret| handed_to == Some(it.uid.as_str()) || is_labelled(it, self.existing);
        if is_adopted(owner) || is_chosen(owner) || handed_to.or(self.existing.label(OWNER_LABEL)).is_none() {
            return None;
        }
        let writes = |spec: &Spec| spec.target.creation != CreationPolicy::None;
        let mut chosen = self.living.select(&target.namespace, |_, other| {
            let waits = !other.deleting && !has_synced(other) && other.spec.as_deref().is_ok_and(writes);
            (waits && other.targets_secret(&target) && is_chosen(other)).then(|| other.key.name.clone())
        });
        chosen.pop()
    }

    /// The keys of others that writing `wanted` drops, if the write is allowed.
    fn check_values(&self, wanted: &Wanted) -> Result<Vec<String>, Blocked> {
        let (old, new) = (&self.existing.data, &wanted.secret.data);
        let claimed = self.claimed_keys();
        let dropped: Vec<String> = match &claimed {
            Some(keys) => keys.iter().filter(|key| !new.contains_key(*key)).cloned().collect(),
            None => wanted.dropped.clone(),
        };
        if !dropped.is_empty() && self.refuse_foreign_keys {
            return Err(Blocked::Forbidden(dropped));
        }
        if !dropped.is_empty() && self.lacks_entries {
            return Err(Blocked::LacksEntries(dropped));
        }
        let is_filled = |data: &SecretMap, key: &str| data.get(key).is_some_and(|it| !it.expose().is_empty());
        // A composed value keeps its key when an entry gives it less. Any other value was merely rotated.
        let own = LazyCell::new(|| {
            &managed::own_keys(self.owner, self.spec, self.existing)
                | &Owned::of(self.owner, self.existing).data
        });
        let is_shortened = |key: &String| {
            new.get(key).is_some_and(|next| next.len() < old[key].len())
                && self.is_composed(key)
                && own.contains(key)
        };
        let lost = old.keys().filter(|key| is_filled(old, key) && !is_filled(new, key) || is_shortened(key));
        let recorded = self.existing.annotation(&ReadStores::annotation(self.owner));
        check_absent(self.owner, self.spec, self.absent, (self.stores, recorded), lost)?;
        if let Some(index) = self.newly_unmatched() {
            let keys = Vec::from_iter(
                old.keys().filter(|key| !new.contains_key(*key) || is_shortened(key)).cloned(),
            );
            if !keys.is_empty() {
                return Err(Blocked::Unmatched { index, keys });
            }
        }
        if is_adopted(self.owner) {
            return Ok(dropped);
        }
        let mut replaced = self.protected_values();
        if self.may_replace_lasting_values() {
            // A person may have entered or moved the value that is in use, or it may be the rest of a key pair.
            let filled = old.iter().filter(|(_, value)| !value.expose().is_empty());
            replaced = filled.map(|(key, _)| key.clone()).collect();
        }
        replaced.retain(|key| match new.get(key) {
            Some(value) => old.get(key) != Some(value) && self.stored.get(key) != Some(value),
            None => !dropped.contains(key),
        });
        let mut lost = self.neighbours_values(|_, spec| spec.has_generators());
        lost.extend(Provenance::lasting_of_others(self.existing, self.owner, self.spec));
        lost.sort();
        lost.dedup();
        lost.retain(|key| !new.contains_key(key) && !dropped.contains(key) && !replaced.contains(key));
        // Their generators would run again after each write of this one.
        let is_shared = !lost.is_empty();
        let dropped = [dropped, lost].concat();
        // Only its record shows that a neighbour has a random text in a ConfigMap or Secret.
        let lasts = |other: &ExternalSecret, spec: &Spec| {
            generates_once(spec)
                || spec.unsearched_template().is_some()
                    && Provenance::of(self.existing, other).is_some_and(|record| record.is_generated())
        };
        let own =
            self.left_values().into_iter().chain(Provenance::made_once(self.existing, self.owner, self.spec));
        for key in self.neighbours_values(lasts).into_iter().chain(self.others_values()).chain(own) {
            if old.get(&key) != new.get(&key) && !dropped.contains(&key) && !replaced.contains(&key) {
                replaced.push(key);
            }
        }
        if replaced.is_empty() && !is_shared && (dropped.is_empty() || claimed.is_none()) {
            return Ok(dropped);
        }
        let own = Provenance::of(self.existing, self.owner).filter(|_| has_synced(self.owner));
        if own.is_some_and(|it| it.must_stay(self.spec).iter().any(|key| replaced.contains(key)))
            && dropped.is_empty()
        {
            return Err(Blocked::Edited(replaced));
        }
        Err(Blocked::NotAdopted { dropped, replaced })
    }

    /// Names the keys of others whose values a merge of `wanted` replaces, if there are any.
    pub(crate) fn merged_over(&self, wanted: &Secret) -> Option<String> {
        if !self.spec.target.creation.keeps_foreign_keys() {
            return None;
        }
        let old = &self.existing.data;
        let mut keys = if self.is_takeover() {
            old.keys().cloned().collect()
        } else {
            merged::of_others(self.owner, self.existing).or_else(|| self.foreign_keys())?
        };
        keys.retain(|key| !old[key].expose().is_empty() && wanted.data.get(key) != old.get(key));
        (!keys.is_empty()).then(|| named(&keys))
    }

    /// Checks a write that leaves other values than the fetched ones, because the target is immutable.
    pub(crate) fn check_kept(&self) -> Result<(), Blocked> {
        let is_new = self.is_takeover() || self.owner.previous_target().is_some();
        if is_new && !is_adopted(self.owner) { Err(Blocked::Immutable) } else { Ok(()) }
    }

    /// The index of a `dataFrom` entry without values that may have had some at the last write.
    pub(crate) fn newly_unmatched(&self) -> Option<usize> {
        self.unmatched.first_new(self.owner, self.existing).filter(|_| !self.is_takeover())
    }

    /// Whether the value of `key` may be made of several fetched ones.
    fn is_composed(&self, key: &str) -> bool {
        let mut rewrites = self.spec.data_from.iter().flat_map(|entry| &entry.rewrites);
        self.spec.target.template.as_ref().is_some_and(|template| template.may_render(key))
            || rewrites.any(|rewrite| matches!(rewrite, Rewrite::Merge(merge) if merge.strategy == "JSON"))
    }

    /// What may block the write, for a caller that cannot run the generators and so lacks their keys.
    pub(crate) fn risk(&self) -> Option<String> {
        let mut keys: Vec<String> =
            match self.is_takeover() && !self.spec.target.creation.keeps_foreign_keys() {
                true => self.existing.data.keys().cloned().collect(),
                false => self.protected_values(),
            };
        keys.retain(|key| !self.stored.contains_key(key));
        (!keys.is_empty() && !is_adopted(self.owner)).then(|| {
            format!(
                "the generator's result decides whether {} would be lost; if so, the takeover needs the \
                 annotation {ADOPT}: \"true\"",
                named(&keys)
            )
        })
    }

    /// The keys of others to which this write lays a new claim, if it is a takeover or may follow a merge.
    fn claimed_keys(&self) -> Option<Vec<String>> {
        let (owner, existing) = (self.owner, self.existing);
        if self.is_takeover() {
            return Some(existing.data.keys().cloned().collect());
        }
        let is_edited = !owner.status.synced.starts_with(&format!("{}-", owner.generation));
        is_edited.then(|| self.foreign_keys()).flatten()
    }

    /// The keys that someone else wrote last, if the Secret shows that and was never owned.
    fn foreign_keys(&self) -> Option<Vec<String>> {
        let (owner, existing) = (self.owner, self.existing);
        let is_tracked = existing.metadata.managed_fields.as_ref().is_some_and(|all| !all.is_empty());
        (is_tracked && !is_labelled(owner, existing)).then(|| {
            let own = Owned::of(owner, existing).data;
            existing.data.keys().filter(|key| !own.contains(*key)).cloned().collect()
        })
    }

    /// Whether a `templateFrom` source may have been edited since the last write.
    fn may_have_new_texts(&self) -> bool {
        let recorded = self.existing.annotation(&annotations::templates(&self.owner.key.name));
        self.spec.target.template.as_ref().is_some_and(|template| template.sources().next().is_some())
            && (recorded.is_none() || recorded != self.templates)
    }

    /// The values of others that must not be replaced. For a first merge, those of a Secret that has another controller
    /// or that an edit has made the target, and for a later one all. For another takeover, those of a Secret that a
    /// person or a living ExternalSecret wrote last.
    fn others_values(&self) -> Vec<String> {
        if self.spec.target.creation.keeps_foreign_keys() && !self.is_takeover() {
            return merged::of_others(self.owner, self.existing).unwrap_or_default();
        }
        let target = self.owner.target();
        let has_writer = || {
            let writes =
                |other: &ExternalSecret| other.is_bound() && other.targets_secret(&target) && !other.deleting;
            !self.living.select(&target.namespace, |_, other| writes(other).then_some(())).is_empty()
        };
        let mut owners = self.existing.metadata.owner_references.iter().flatten();
        let applies = self.is_takeover()
            && if self.spec.target.creation.keeps_foreign_keys() {
                self.owner.previous_target().is_some() || owners.any(|owner| owner.controller == Some(true))
            } else {
                self.existing.annotation(HASH_ANNOTATION) != Some(&hash::data_hash(&self.existing.data))
                    || has_writer()
            };
        let filled = self.existing.data.iter().filter(|(_, value)| applies && !value.expose().is_empty());
        filled.map(|(key, _)| key.clone()).collect()
    }

    /// Adds the stored values that other ExternalSecrets merge into an `Orphan` target. Without them, the Secret would
    /// be incomplete after each refresh, until they are repaired.
    pub(crate) fn keep_merged(&self, data: &mut SecretMap) {
        if self.spec.target.creation == CreationPolicy::Orphan {
            let merges = |_: &ExternalSecret, spec: &Spec| {
                spec.target.creation.keeps_foreign_keys() && !spec.has_generators()
            };
            let keys = self.neighbours_values(merges);
            for (key, value) in self.existing.data.iter().filter(|(key, _)| keys.contains(key)) {
                data.entry(key.clone()).or_insert_with(|| value.clone());
            }
        }
    }

    /// The keys of the other ExternalSecrets for whose spec `applies` holds.
    fn neighbours_values(&self, applies: impl Fn(&ExternalSecret, &Spec) -> bool) -> Vec<String> {
        let target = self.owner.target();
        let keys = self.living.select(&target.namespace, |_, other| {
            let is_neighbour =
                !other.deleting && other.uid != self.owner.uid && other.targets_secret(&target);
            (is_neighbour && other.spec.as_deref().is_ok_and(|spec| applies(other, spec))).then(|| {
                let mut keys = Owned::of(other, self.existing).data;
                keys.extend(Provenance::of(self.existing, other).iter().flat_map(Provenance::keys).cloned());
                keys
            })
        });
        let keys: BTreeSet<String> = keys.into_iter().flatten().collect();
        keys.into_iter().filter(|key| self.existing.data.contains_key(key)).collect()
    }

    /// The keys whose generator this ExternalSecret lacks, and that were generated to last or under another name.
    fn left_values(&self) -> BTreeSet<String> {
        if self.is_takeover() {
            Provenance::left_by_others(self.existing, self.owner, self.spec)
        } else if generates_once(self.spec) {
            BTreeSet::new()
        } else {
            Provenance::lasting(self.existing, self.owner)
        }
    }

    /// The keys that were generated once, and that a later refresh of this one would replace.
    fn endangered_values(&self) -> BTreeSet<String> {
        let (owner, spec, existing) = (self.owner, self.spec, self.existing);
        if !spec.has_generators() || values_last(spec) {
            BTreeSet::new()
        } else if self.is_takeover() && !spec.target.creation.keeps_foreign_keys() {
            // `protected_values` covers the policies that merge.
            Provenance::lasting_of_others(existing, owner, spec)
        } else {
            Provenance::lasting(existing, owner)
        }
    }

    /// The part of [`Self::check`] that needs no generated value.
    pub(crate) fn check_lasting(&self) -> Result<(), Blocked> {
        let replaced = Vec::from_iter(self.endangered_values());
        if replaced.is_empty() || is_adopted(self.owner) {
            return Ok(());
        }
        Err(Blocked::NotAdopted { dropped: Vec::new(), replaced })
    }

    /// Whether new values take the place of ones that were generated once, although no edit asks for that.
    fn may_replace_lasting_values(&self) -> bool {
        let (spec, record) = (self.spec, Provenance::of(self.existing, self.owner));
        let is_policy_edit = record.as_ref().is_some_and(|it| it.precedes_policy_edit(self.owner, spec));
        let is_unasked = is_policy_edit || is_repair(self.owner, spec);
        let only_adds = !is_policy_edit
            && record.is_some_and(|it| !it.has_spec(spec) && it.has_generated_values_in(self.existing));
        self.generates && generates_once(spec) && is_unasked && (spec.renders_random || !only_adds)
    }

    fn is_takeover(&self) -> bool {
        is_takeover(self.owner, self.spec, self.existing)
    }

    /// The keys whose values a generator must not replace.
    fn protected_values(&self) -> Vec<String> {
        let (owner, spec, existing) = (self.owner, self.spec, self.existing);
        // `others_values` covers the periodic generators of the policies that do not merge.
        let merges = self.merges_random || spec.has_generators() && spec.target.creation.keeps_foreign_keys();
        let record = Provenance::of(existing, owner);
        // An edit of the spec or of a template can bring a generated value to any key that it has not written.
        let claimed =
            self.claimed_keys().or_else(|| self.may_have_new_texts().then(|| self.foreign_keys())?);
        let mut unwritten = claimed.filter(|_| merges).unwrap_or_default();
        unwritten.retain(|key| {
            existing.data.get(key).is_some_and(|value| !value.expose().is_empty())
                && !record.as_ref().is_some_and(|it| it.keys().contains(key))
        });
        if !(is_long_lived(spec) || merges && self.is_takeover()) {
            return unwritten;
        }
        // Labels and a field manager outlast an earlier ExternalSecret of this name, but do not locate its values.
        let is_restored = !has_synced(owner)
            && !record.as_ref().is_some_and(|it| it.is_by(owner) || it.accounts_for(spec, existing));
        let mut keys: BTreeSet<String> = if self.is_takeover()
            || is_restored
            || owner.previous_target().is_some()
        {
            existing.data.keys().cloned().collect()
        } else if generates_once(spec) && is_repair(owner, spec) && !record.is_some_and(|it| it.locates(spec))
        {
            // Nothing shows which key has the generated value, so any that nobody has edited may be it.
            Owned::of(owner, existing).data
        } else {
            BTreeSet::new()
        };
        keys.retain(|key| existing.data.get(key).is_some_and(|value| !value.expose().is_empty()));
        keys.extend(unwritten);
        // A successor keeps the passwords of its predecessor, so what it replaces is due for a rotation.
        if let Some(record) = Provenance::of_predecessor(existing, owner, spec, self.living)
            && record.is_in(existing)
            && (spec.is_periodic() || record.accounts_for(spec, existing))
            && (record.has_spec(spec) || is_labelled(owner, existing))
        {
            keys.retain(|key| !record.keys().contains(key));
        }
        keys.into_iter().collect()
    }
}

/// For a spec that generates once: whether no edit asks for a write.
pub(super) fn is_repair(owner: &ExternalSecret, spec: &Spec) -> bool {
    spec.refresh != RefreshPolicy::OnChange || owner.status.synced == owner.current()
}

/// Whether it has never synced, or the spec or one of `stores` was edited since. What a store lacks may then be mistyped instead
/// of deleted. `recorded` is the target's [`ReadStores::annotation`].
pub(crate) fn has_untried_edit(owner: &ExternalSecret, stores: &ReadStores, recorded: Option<&str>) -> bool {
    owner.status.synced_generation() != Some(owner.generation) || stores.are_untried(owner, recorded)
}

/// Fails if a write loses the value of a key that one of the `absent` entries may have filled before an untried edit.
/// An entry without values counts as absent.
pub(super) fn check_absent<'a>(
    owner: &ExternalSecret,
    spec: &Spec,
    absent: &[EntryPath],
    (stores, recorded): (&ReadStores, Option<&str>),
    lost: impl Iterator<Item = &'a String>,
) -> Result<(), Blocked> {
    if !has_untried_edit(owner, stores, recorded) {
        return Ok(());
    }
    let entries = absent.iter().chain(stores.empty_entries());
    let may_be_missed = |key: &&String| entries.clone().any(|it| it.may_fill(spec, key));
    let keys: Vec<String> = lost.filter(may_be_missed).cloned().collect();
    if keys.is_empty() { Ok(()) } else { Err(Blocked::NeverFound(keys)) }
}

pub(super) fn is_takeover(owner: &ExternalSecret, spec: &Spec, existing: &Secret) -> bool {
    !has_written(owner, spec, existing) && !is_labelled(owner, existing)
}

/// Whether an ExternalSecret of this name has written it under the policy Owner.
pub(super) fn is_labelled(owner: &ExternalSecret, existing: &Secret) -> bool {
    let label = hash::owner_label(&owner.key.namespace, &owner.key.name);
    existing.label(OWNER_LABEL) == Some(&label)
}

/// Whether the status shows a write to this Secret. ESO sets the binding before a write that may fail, and
/// a sync that writes nothing sets the version.
pub(super) fn has_synced(owner: &ExternalSecret) -> bool {
    owner.is_bound() && !owner.status.synced.is_empty()
}

/// Whether anything stronger than a label shows an earlier write under this ExternalSecret's name.
fn has_written(owner: &ExternalSecret, spec: &Spec, existing: &Secret) -> bool {
    // Nothing restores a deleted Orphan at once, nor any Secret during an outage, so a person may have made another.
    let is_unrestored = match spec.target.creation {
        CreationPolicy::Owner if owner.status.ready() == "False" => {
            !placeholder::precedes_refresh(owner, existing)
        }
        CreationPolicy::Owner => placeholder::follows_refresh(owner, existing),
        creation => creation == CreationPolicy::Orphan,
    };
    let is_replaced = is_unrestored && existing.annotation(HASH_ANNOTATION).is_none();
    let mut references = existing.metadata.owner_references.iter().flatten();
    has_synced(owner) && !is_replaced
        || target::manages_content(owner, existing)
        || references.any(|reference| reference.controller == Some(true) && target::names(reference, owner))
        || Provenance::of(existing, owner).is_some()
}

pub(crate) fn is_adopted(owner: &ExternalSecret) -> bool {
    owner.annotations.get(ADOPT).is_some_and(|value| value == "true")
}

/// Why the target must not be renamed: `previous` would be deleted with generated values that cannot be moved.
pub(super) fn blocked_rename(owner: &ExternalSecret, spec: &Spec, previous: &Secret) -> Option<String> {
    let is_blocked = is_long_lived(spec)
        && spec.target.creation == CreationPolicy::Owner
        && target::is_controlled_by(previous, owner)
        && !is_adopted(owner)
        && !Provenance::of(previous, owner).is_some_and(|record| record.accounts_for(spec, previous));
    is_blocked.then(|| {
        format!(
            "the generated values of secret {} cannot be moved and would be lost. Restore target.name, or \
             annotate the ExternalSecret with {ADOPT}: \"true\" to generate new ones",
            owner.status.binding
        )
    })
}

/// Why a target whose values cannot be reused must not be written before its refresh is due. It continues the message
/// of `Ending::TooEarly`.
pub(super) fn blocked_early(owner: &ExternalSecret, spec: &Spec) -> Option<String> {
    (rarely_generates(spec) && !generates_once(spec) && !is_adopted(owner)).then(|| {
        format!(
            ", because it was edited, its generator is gone, or the template encodes or omits it. Undo the edit, \
             or annotate the ExternalSecret with {ADOPT}: \"true\" to generate a new one"
        )
    })
}

/// Why `secret` must not be written again: an edit that caused no refresh has removed a generator.
pub(super) fn blocked_abandonment(owner: &ExternalSecret, spec: &Spec, secret: &Secret) -> Option<String> {
    let is_dormant = provenance::never_refreshes(spec) && !is_adopted(owner);
    let keys = Vec::from_iter(Provenance::of(secret, owner).filter(|_| is_dormant)?.abandoned(spec, secret));
    (!keys.is_empty()).then(|| {
        format!(
            "the spec no longer generates {}, which would be lost. Restore its dataFrom entry, remove that key \
             from the secret, or annotate the ExternalSecret with {ADOPT}: \"true\"",
            named(&keys)
        )
    })
}

/// Why a generic target with lasting values must not be written again: it has no record that locates them.
pub(super) fn blocked_generic(owner: &ExternalSecret) -> Option<String> {
    (!is_adopted(owner)).then(|| {
        format!(
            "writing the target again would replace its generated values. If it was edited, undo the edit. To \
             generate new values, delete the target or annotate the ExternalSecret with {ADOPT}: \"true\""
        )
    })
}

/// The proof that a template leaves out no generated value that has to last.
pub(super) struct NothingOmitted(());

/// `omits` means that the template leaves out a generated value that a Secret has.
pub(super) fn check_omission(
    owner: &ExternalSecret,
    spec: &Spec,
    omits: bool,
) -> Result<NothingOmitted, String> {
    if omits && generates_once(spec) && !is_adopted(owner) {
        return Err(format!(
            "the template omits or encodes a generated value, or another entry has its key, so it could be lost. \
             Correct that, or annotate the ExternalSecret with {ADOPT}: \"true\" to apply it"
        ));
    }
    Ok(NothingOmitted(()))
}

/// Whether the generated values are meant to last.
pub(super) fn generates_once(spec: &Spec) -> bool {
    spec.renders_random || spec.has_generators() && values_last(spec)
}

/// Whether only a request or a distant refresh is meant to replace the generated values.
pub(super) fn is_long_lived(spec: &Spec) -> bool {
    generates_once(spec) || rarely_generates(spec)
}

pub(super) fn may_generate_passwords(spec: &Spec) -> bool {
    spec.generators().any(|(_, it)| makes_passwords(&it.kind))
}

/// Whether a generator of `kind` may make values that never expire, and that nothing else has.
pub(crate) fn makes_passwords(kind: &str) -> bool {
    ["ClusterGenerator", "Fake", "MFA", "Password", "SSHKey", "UUID", "Webhook"].contains(&kind)
}

/// Whether `spec` may generate a password with an interval that stands for "never".
pub(crate) fn rarely_generates(spec: &Spec) -> bool {
    may_generate_passwords(spec) && RARE_INTERVAL <= spec.interval
}

fn values_last(spec: &Spec) -> bool {
    spec.target.immutable || !spec.is_periodic()
}

/// Whether deleting `owner` could destroy the only copy of a value that is generated once. `secret` is the one that
/// it wrote last, whose record outlasts an edit that caused no refresh.
pub(crate) fn has_only_copy(owner: &ExternalSecret, secret: Option<&Secret>) -> bool {
    // An invalid spec does not show what it has written.
    let Ok(spec) = owner.spec.as_deref() else { return !owner.status.synced.is_empty() };
    let record = secret.and_then(|secret| Provenance::of(secret, owner));
    spec.target.creation == CreationPolicy::Owner
        && (generates_once(spec) || values_last(spec) && record.is_some_and(|record| record.is_generated()))
}

/// Like [`has_only_copy`], but also for values that a refresh will replace some day.
pub(super) fn has_generated_values(owner: &ExternalSecret, secret: Option<&Secret>) -> bool {
    has_only_copy(owner, secret)
        || owner.spec.as_deref().is_ok_and(|spec| spec.has_generators() || spec.renders_random)
}

/// Whether the result of [`has_only_copy`] depends on the Secret.
pub(crate) fn only_copy_depends_on_secret(owner: &ExternalSecret) -> bool {
    owner.spec.as_deref().is_ok_and(|spec| {
        spec.target.creation == CreationPolicy::Owner && values_last(spec) && !generates_once(spec)
    })
}

/// Whether `spec` merges, with a template that makes a credential. Unlike `renders_random`, it covers a periodic one.
pub(crate) async fn merges_random(resolver: &Resolver, spec: &Spec, sources: &TemplateSources) -> bool {
    match spec.target.template.as_deref().filter(|_| spec.target.creation.keeps_foreign_keys()) {
        Some(template) => resolver.makes_credential(template, sources).await,
        None => false,
    }
}

/// The values of `fetched` that are known to come from a store. It is empty if no check needs them.
pub(crate) fn stored_values(
    spec: &Spec,
    fetched: &SecretMap,
    generated: &BTreeMap<&str, &SecretMap>,
) -> SecretMap {
    // A merge turns generated values into others, which would look like those of a store.
    let mut rewrites = spec.generators().flat_map(|(index, _)| spec.data_from[index].rewrites.iter());
    let may_generate = spec.has_generators() || spec.target.template.is_some();
    let is_needed = is_long_lived(spec) || may_generate && spec.target.creation.keeps_foreign_keys();
    if !is_needed || rewrites.any(|rewrite| matches!(rewrite, Rewrite::Merge(_))) {
        return SecretMap::new();
    }
    let stored = fetched.iter().filter(|(_, value)| {
        !generated.values().flat_map(|values| values.values()).any(|made| made == *value)
    });
    stored.map(|(key, value)| (key.clone(), value.clone())).collect()
}

fn named(keys: &[String]) -> String {
    let (shown, rest) = keys.split_at(keys.len().min(MAX_NAMED));
    match rest.len() {
        0 => shown.join(", "),
        more => format!("{} and {more} more", shown.join(", ")),
    }
}

impl fmt::Display for Blocked {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        const MERGE: &str = "use creationPolicy Merge or CreateOrMerge";
        match self {
            Self::Forbidden(keys) => write!(
                formatter,
                "{} would be dropped, which --refuse-foreign-keys forbids. Remove those keys, or {MERGE}",
                named(keys)
            ),
            Self::LacksEntries(keys) => write!(
                formatter,
                "{} would be dropped while the store lacks some entries. Check the remote keys, or remove \
                 those keys by hand",
                named(keys)
            ),
            Self::NeverFound(keys) => write!(
                formatter,
                "{} would be dropped or shortened, and the store lacks entries that have not synced since the \
                 ExternalSecret or that store was created or edited. Check the remote keys and the store, or remove those keys by hand",
                named(keys)
            ),
            Self::Unmatched { index, keys } => write!(
                formatter,
                "spec.dataFrom[{index}] gives no value, and {} would be dropped or shortened. Correct or \
                 remove that entry, or remove those keys by hand",
                named(keys)
            ),
            Self::OwnSource(keys) => write!(
                formatter,
                "it is its own source, and the only copy of {} would be dropped or replaced. Choose another \
                 target.name, correct the store, or remove those keys by hand",
                named(keys)
            ),
            Self::Wiped => write!(
                formatter,
                "its generated values were emptied or removed, and its earlier states are gone. Restore it from a backup. To \
                 generate new values, delete the secret or annotate the ExternalSecret with {ADOPT}: \"true\""
            ),
            Self::Promised(name) => write!(
                formatter,
                "it was handed over to ExternalSecret {name}. Correct target.name, delete that one, or annotate this \
                 one with {ADOPT}: \"true\""
            ),
            Self::Immutable => write!(
                formatter,
                "it holds other values, which target.immutable would keep. Check target.name, or annotate the \
                 ExternalSecret with {ADOPT}: \"true\" to take it over as it is"
            ),
            Self::Edited(keys) => write!(
                formatter,
                "{} would be replaced. To keep the values, undo the edit or use creationPolicy None. To generate new \
                 ones, delete the secret or annotate the ExternalSecret with {ADOPT}: \"true\"",
                named(keys)
            ),
            Self::NotAdopted { dropped, replaced } => {
                let losses = [(dropped, "dropped"), (replaced, "replaced")];
                let losses = losses.into_iter().filter(|(keys, _)| !keys.is_empty());
                let losses: Vec<String> =
                    losses.map(|(keys, fate)| format!("{} would be {fate}", named(keys))).collect();
                let keep = if replaced.is_empty() { MERGE } else { "use creationPolicy None" };
                write!(
                    formatter,
                    "{}. To keep the values, undo the edit or {keep}. To give them up, remove those keys or \
                     annotate the ExternalSecret with {ADOPT}: \"true\"",
                    losses.join(", and ")
                )
            }
        }
    }
}
