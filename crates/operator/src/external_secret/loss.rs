//! The values that a write or a deletion takes out of a target: whether their loss holds the refresh, and whether
//! they need a backup. Pure.
//!
//! A Secret is copied before a sync drops, replaces or deletes one of these:
//!
//! - a value that the ExternalSecret did not write, according to `managedFields`, or without those, to the hash
//!   annotation;
//! - a generated password;
//! - the value of a key that is removed or emptied, unless it is a token or moves to another key;
//! - a value that was read under `CreatedOnce` or an interval of 0;
//! - a value that changes when an optional entry has become absent;
//! - a value that `coffer.dev/adopt` gives up.
//!
//! After an edit, a missing or empty source may be a typo, and blocks a refresh that would drop, empty or shorten a
//! value:
//!
//! - With a template or `dataFrom`, the source could feed any key, so every key is protected. In a generic target, only
//!   the keys under `data` are.
//! - A key of `template.data` may still become shorter if its template names each value directly, as `.port` does,
//!   because a missing value would make that template fail.
//! - If the missing source only overrides another source, the other's value is delivered, as in ESO.
//! - A generator that returns nothing always counts as missing after an edit, because an edit of the generator does not
//!   show in the ExternalSecret.
//!
//! A rival is another writer that would put its value back. When an `Owner` or `Orphan` takes over a Secret, that is a
//! Helm release, another controller, or another `Owner` or `Orphan` that manages it. Under any policy, an
//! ExternalSecret with generated values is a rival for the keys that it has written. Helm does not count under
//! `helm.sh/resource-policy: keep`, because its annotation then stays after the chart has dropped the Secret.
//!
//! An entry that was already empty or absent at the last sync does not block a later edit, under any deletion policy.

use std::collections::{BTreeSet, HashSet};

use coffer_model::eso::external_secret::Rewrite;
use coffer_model::secret::{Secret, SecretMap};
use coffer_resolver::fetch::{NewlySkipped, ReadStores};
use coffer_resolver::managed::Owned;
use coffer_resolver::spec::{CreationPolicy, ExternalSecret, Source};

use super::observe::Observed;
use super::produce::Product;
use super::refusal::{Hold, Rival};
use super::target;
use crate::generated::provenance::Provenance;
use crate::generated::{Generation, writer};
use crate::internal::retention::Origin;

const HELM_RELEASE: &str = "meta.helm.sh/release-name";

/// What is lost when the values of the Secret `old` are replaced by `new`.
pub(super) struct Loss<'a> {
    observed: &'a Observed<'a>,
    product: &'a Product,
    old: &'a Secret,
    new: &'a SecretMap,
    /// The keys whose value is dropped or replaced.
    lost: Vec<String>,
    /// The lost keys that this ExternalSecret did not write.
    foreign: BTreeSet<String>,
    /// The entries of the spec that their store lacks now, but had when `old` was written. Only they can explain a
    /// loss.
    newly_skipped: NewlySkipped,
}

impl<'a> Loss<'a> {
    pub(super) fn new(
        observed: &'a Observed<'a>,
        product: &'a Product,
        old: &'a Secret,
        new: &'a SecretMap,
    ) -> Self {
        let lost = old
            .data
            .iter()
            .filter(|(key, value)| !value.expose().is_empty() && new.get(*key) != Some(*value));
        let lost = Vec::from_iter(lost.map(|(key, _)| key.clone()));
        let written = if lost.is_empty() { BTreeSet::new() } else { written(observed, old) };
        let foreign = BTreeSet::from_iter(select(&lost, |key| !written.contains(key)));
        let newly_skipped = product.fetched.skipped.since(observed.object, old);
        Self { observed, product, old, new, lost, foreign, newly_skipped }
    }

    /// Returns the first hold that forbids the write to the target, if any. `dropped` has the keys that the write
    /// drops from a Secret which no operator has written.
    pub(super) fn check(&self, dropped: &[String]) -> Result<(), Hold> {
        let Observed { object, refuses_foreign_keys, .. } = *self.observed;
        // The write claims the Secret unless that is already known to be the target of this ExternalSecret.
        let is_claim = !(writer::is_labelled(object, self.old)
            || writer::has_synced(object) && writer::is_unedited(object));
        if refuses_foreign_keys {
            hold(dropped.to_vec(), Hold::Forbidden)?;
            hold(select(&self.foreign, |key| is_claim && !self.new.contains_key(key)), Hold::Forbidden)?;
        }

        if writer::is_adopted(object) {
            return Ok(());
        }
        self.check_sources()?;
        if let Some(rival) = self.rival(is_claim) {
            hold(select(&self.foreign, |_| true), |keys| Hold::Rival { rival, keys })?;
        }
        self.check_existing_values()
    }

    /// Finds another manager of the Secret that would undo the write: an ExternalSecret, a controller or Helm.
    fn rival(&self, is_claim: bool) -> Option<Rival> {
        let Observed { object, spec, neighbours, .. } = self.observed;
        let claims_all = is_claim && !spec.target.creation.keeps_foreign_keys();
        let competes = |other: &ExternalSecret| {
            let manages_all =
                writer::has_synced(other) && other.creation().is_some_and(|it| !it.keeps_foreign_keys());
            // An ExternalSecret with a generator would mistake a value in place of its password for an edit by
            // hand.
            let generates = other.spec.as_deref().is_ok_and(writer::generates);
            claims_all && manages_all && !writer::has_synced(object)
                || generates && keys_of(other, self.old).iter().any(|key| self.foreign.contains(key))
        };
        if let Some(other) = neighbours.iter().find(|it| competes(it)) {
            return Some(Rival::ExternalSecret(other.key.name.clone()));
        }

        let mut owners = self.old.metadata.owner_references.iter().flatten();
        let controller = owners.find(|it| it.controller == Some(true) && !target::names(it, object));
        let controller =
            controller.map(|it| Rival::Controller { kind: it.kind.clone(), name: it.name.clone() });

        // A target inherits the annotation from an ExternalSecret that Helm has installed.
        let release = self
            .old
            .annotation(HELM_RELEASE)
            .filter(|_| !Owned::of_any(self.old).annotations.contains(HELM_RELEASE));
        // With this policy, the annotation stays after the chart has dropped the Secret.
        let release = release.filter(|_| self.old.annotation("helm.sh/resource-policy") != Some("keep"));
        controller.or(release.map(|name| Rival::Helm(name.to_owned()))).filter(|_| claims_all)
    }

    /// Holds a write in which a value that is generated only once would replace one that this ExternalSecret has
    /// not generated.
    fn check_existing_values(&self) -> Result<(), Hold> {
        let Some(next) = self.product.generation.as_ref().filter(|it| it.interval.is_none()) else {
            return Ok(());
        };
        let is_own =
            |key: &String| self.observed.stored.delivered().is_some_and(|it| it.hashes.contains_key(key));
        hold(select(&self.lost, |key| next.keys().any(|it| it == key) && !is_own(key)), Hold::ExistingValue)
    }

    /// Holds a write that drops or shortens values because a source gives nothing after an edit, since the remote
    /// key may be mistyped rather than deleted. An absent optional entry causes a backup instead of a hold.
    pub(super) fn check_sources(&self) -> Result<(), Hold> {
        let Observed { object, spec, .. } = self.observed;
        let fetched = &self.product.fetched;
        let unmatched = fetched.unmatched.first_new(object, self.old);
        // An edit of a generator does not show in the ExternalSecret's generation.
        let is_generator =
            unmatched.is_some_and(|index| matches!(spec.data_from[index].source, Source::Generator(_)));
        if writer::is_adopted(object) || !(is_generator || self.is_untried()) {
            return Ok(());
        }

        let may_be_missed = |key: &String| {
            unmatched.is_some() && !self.foreign.contains(key)
                || self.newly_skipped.required.iter().any(|it| it.may_fill(spec, key))
        };
        let is_missed =
            |key: &String| self.is_diminished(key) && may_be_missed(key) && !self.follows_template(key);
        hold(select(&self.lost, is_missed), Hold::UntriedSource)
    }

    /// Whether the template itself explains the change of `key`. It does if it no longer renders the key, or if it
    /// names each value that it uses and would therefore have failed without one.
    fn follows_template(&self, key: &String) -> bool {
        let Some(template) = self.observed.spec.target.template.as_deref() else { return false };
        let reads_all_values = |text: &str| {
            let starts_name = |rest: &str| rest.starts_with(|it: char| it.is_alphanumeric() || it == '_');
            text.contains('$') || !text.split('.').skip(1).all(starts_name)
        };
        let has_merge = || {
            let mut rewrites = self.observed.spec.data_from.iter().flat_map(|entry| &entry.rewrites);
            rewrites.any(|rewrite| matches!(rewrite, Rewrite::Merge(_)))
        };

        match template.data.get(key) {
            _ if self.product.is_empty => false,
            Some(_) if self.new.get(key).is_none_or(|it| it.is_empty()) => false,
            Some(text) => !reads_all_values(text) && !has_merge(),
            None => !template.keeps_fetched() && !template.may_render(key),
        }
    }

    /// Whether the ExternalSecret has never synced, or its spec or one of its stores was edited since the last
    /// sync.
    pub(super) fn is_untried(&self) -> bool {
        let object = self.observed.object;
        let stores = &self.product.fetched.stores;
        !writer::is_unedited(object)
            || stores.are_untried(object, self.old.annotation(&ReadStores::annotation(object)))
    }

    /// Whether `key` is dropped or emptied, or has a value composed of several sources that gets shorter. Any other
    /// shorter value was merely rotated.
    fn is_diminished(&self, key: &String) -> bool {
        let spec = self.observed.spec;
        let mut rewrites = spec.data_from.iter().flat_map(|entry| &entry.rewrites);
        let is_composed = spec.target.template.as_ref().is_some_and(|template| template.may_render(key))
            || rewrites.any(|rewrite| matches!(rewrite, Rewrite::Merge(merge) if merge.strategy == "JSON"));
        let length = self.new.get(key).map_or(0, |it| it.len());
        length == 0 || is_composed && length < self.old.data[key].len() && !self.foreign.contains(key)
    }

    /// The optional entries that have become absent and may have given one of the lost keys its value.
    pub(super) fn vanished(&self) -> Vec<String> {
        let spec = self.observed.spec;
        let entries = self.newly_skipped.optional.iter();
        let causes = entries.filter(|entry| self.lost.iter().any(|key| entry.may_fill(spec, key)));
        causes.map(|entry| entry.optional_item(spec)).collect()
    }

    /// The lost keys that need a backup, and where their values are from. A value that its store has replaced needs
    /// none, and neither does a token, which can be issued again.
    pub(super) fn displaced(&self) -> (Vec<String>, Origin) {
        let Observed { object, spec, stored, .. } = self.observed;
        let Product { fetched, generation, .. } = self.product;

        let was_generated = Provenance::of(self.old, object).is_some_and(|it| it.is_generated());
        // If the target has generated values of its own, the record does not describe the Secret of an earlier name.
        let is_earlier = self.old.metadata.name != Some(object.target().name);
        let is_recorded = stored.current().is_some() && !(is_earlier && stored.delivered().is_some());
        let is_only_copy =
            !is_recorded && (was_generated || generation.is_some() || writer::never_refreshes(spec));

        let lacks_source = fetched.unmatched.first_new(object, self.old).is_some()
            || (self.product.is_empty || !self.newly_skipped.required.is_empty()) && self.is_untried();

        let generated = BTreeSet::from_iter(stored.current().into_iter().flat_map(Generation::keys));
        let passwords = BTreeSet::from_iter(stored.current().into_iter().flat_map(Generation::password_keys));
        let discards = !discarded(self.observed, self.product, self.new).is_empty();
        let loses_password = |key: &String| {
            is_only_copy && was_generated
                || passwords.contains(key)
                    && (discards || !self.new.contains_key(key) || spec.target.immutable)
        };
        let gets_password = |key: &String| {
            generation.iter().flat_map(Generation::password_keys).any(|it| it == key)
                && !generated.contains(key)
        };
        let is_adopted =
            |key: &String| is_only_copy && !was_generated || gets_password(key) || self.foreign.contains(key);

        // A value that moves to another key is not removed.
        let remaining: HashSet<&[u8]> = self.new.values().map(|it| it.expose()).collect();
        let is_removed = |key: &String| {
            self.new.get(key).is_none_or(|it| it.is_empty())
                && !generated.contains(key)
                && !remaining.contains(self.old.data[key].expose())
        };

        let keys = select(&self.lost, |key| {
            loses_password(key)
                || is_adopted(key)
                || is_removed(key)
                || lacks_source && self.is_diminished(key)
                || self.newly_skipped.optional.iter().any(|entry| entry.may_fill(spec, key))
        });
        let origin =
            Origin { is_adopted: keys.iter().any(is_adopted), is_generated: keys.iter().any(loses_password) };
        (keys, origin)
    }

    /// The keys of a Secret that no operator has written, if the write makes it go with its ExternalSecret. They are
    /// copied now, because a foreground deletion takes the Secret before the operator can see it.
    pub(super) fn adopted(&self) -> Vec<String> {
        let Observed { object, spec, .. } = self.observed;
        let is_adoption = spec.target.creation == CreationPolicy::Owner
            && spec.target.manifest.is_none()
            && !target::is_controlled_by(self.old, object)
            && !writer::is_labelled(object, self.old)
            && !writer::has_valid_hash(self.old);
        select(self.old.data.keys(), |key| is_adoption && !self.old.data[key].is_empty())
    }
}

/// The passwords that this refresh takes out of the record, and that the `new` values lack.
pub(super) fn discarded(observed: &Observed<'_>, product: &Product, new: &SecretMap) -> SecretMap {
    let current = observed.stored.current();
    let mut discarded = current.map(|it| it.discarded(product.generation.as_ref())).unwrap_or_default();
    discarded.retain(|_, value| new.values().all(|it| *it != *value));
    discarded
}

/// The keys of `secret` that no ExternalSecret has written, as far as `managedFields` shows that.
pub(super) fn foreign_keys(secret: &Secret) -> Vec<String> {
    let is_tracked = secret.metadata.managed_fields.as_ref().is_some_and(|all| !all.is_empty());
    let written = Owned::of_any(secret).data;
    select(secret.data.keys(), |key| is_tracked && !written.contains(key) && !secret.data[key].is_empty())
}

/// The keys of `secret` that the ExternalSecret `other` has written.
pub(super) fn keys_of(other: &ExternalSecret, secret: &Secret) -> BTreeSet<String> {
    let mut keys = Owned::of(other, secret).data;
    keys.extend(Provenance::of(secret, other).iter().flat_map(Provenance::keys).cloned());
    keys
}

/// The keys whose present value this ExternalSecret has written. Without `managedFields`, only the hash shows that.
fn written(Observed { object, spec, own, .. }: &Observed<'_>, secret: &Secret) -> BTreeSet<String> {
    if secret.metadata.managed_fields.as_ref().is_some_and(|all| !all.is_empty()) {
        return Owned::of(object, secret).data;
    }
    let has_synced = writer::is_unedited(object)
        || !spec.target.creation.keeps_foreign_keys() && !object.status.synced.is_empty();
    match own {
        Some(own) if own.has_values_in(secret) => own.keys.iter().cloned().collect(),
        _ if has_synced && writer::has_valid_hash(secret) => secret.data.keys().cloned().collect(),
        _ => BTreeSet::new(),
    }
}

fn select<'a>(keys: impl IntoIterator<Item = &'a String>, applies: impl Fn(&String) -> bool) -> Vec<String> {
    keys.into_iter().filter(|key| applies(key)).cloned().collect()
}

/// Fails with the hold for `keys`, unless there are none.
fn hold(keys: Vec<String>, hold: impl FnOnce(Vec<String>) -> Hold) -> Result<(), Hold> {
    if keys.is_empty() { Ok(()) } else { Err(hold(keys)) }
}
