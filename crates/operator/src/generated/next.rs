//! The generation that a refresh of an ExternalSecret delivers: what it keeps, and where its values end up. Pure.

use std::collections::{BTreeMap, BTreeSet};

use coffer_model::secret::SecretMap;
use coffer_resolver::spec::{ExternalSecret, Spec};
use coffer_template::Draws;
use coffer_types::time::Timestamp;

use super::generation::{Class, Generation, Imported, digests};
use super::holders::{KeyFinder, MAX_LOCATED};
use super::stored::{Location, Stored};
use super::triggers::{self, Occasion, Trigger};
use super::{probe, writer};
use crate::generator::Generators;

/// The generation that one refresh builds and delivers.
#[derive(Clone)]
pub(crate) struct NextGeneration {
    /// Why the whole current generation is replaced, if it is.
    pub(crate) trigger: Option<Trigger>,
    /// The new generation. At first it has only the values that are kept.
    pub(crate) generation: Generation,
    /// The kept values of the entries whose generator runs again only because it has gained a key, by their index.
    pub(crate) extended: BTreeMap<usize, SecretMap>,
}

impl NextGeneration {
    /// Starts the next generation with the `stored` values that a refresh keeps. The generators of all other entries
    /// then run again.
    ///
    /// `expiring` has the `dataFrom` indexes of the credentials that are due by their own expiry. If `may_be_due` is
    /// false, as while the `syncWindows` are closed, the end of the interval replaces nothing.
    pub(crate) fn new(
        (owner, spec): (&ExternalSecret, &Spec),
        stored: &Stored,
        expiring: &BTreeSet<&str>,
        may_be_due: bool,
        now: Timestamp,
    ) -> Self {
        // Find the trigger that replaces all current values, if any: the target was deleted, the interval is over, or
        // there is a new request, which is an annotation that asks for new values. An immutable target that exists has
        // none.
        let requests = writer::requests(owner, spec);
        let is_immutable = spec.target.immutable && stored.target.is_some();
        let trigger_of = |generation: &Generation, is_target_deleted| {
            let occasion = Occasion { writer: &owner.key, requests: &requests, is_target_deleted, now };
            triggers::trigger(generation, &occasion)
                .filter(|it| !is_immutable && (may_be_due || *it != Trigger::Due))
        };
        let trigger =
            stored.current().and_then(|it| trigger_of(it, stored.location == Location::DeletedTarget));
        let target_uid = stored.target.as_ref().and_then(|it| it.metadata.uid.clone()).unwrap_or_default();

        // A pending generation was recorded, but its delivery was not. It can be used if no trigger applies to it
        // either, but only its passwords: its tokens may have been revoked as undelivered.
        let mut pending =
            stored.section.pending.clone().filter(|it| trigger_of(it, it.target_uid != target_uid).is_none());
        if let Some(pending) = &mut pending {
            pending.entries.retain(|entry| entry.class == Class::Password);
        }

        // Keep the current generation, or else the pending one. Drop the credentials that are expiring, and the tokens
        // that may no longer be valid (`doubted`).
        let mut kept =
            stored.current().filter(|_| trigger.is_none()).cloned().or(pending).unwrap_or_default();
        kept.entries.retain(|entry| {
            is_immutable || !entry.doubted && !expiring.contains(entry.source.index.to_string().as_str())
        });

        // An edit may have moved or removed generators, so match the entries to those in the present spec.
        kept.entries = triggers::values(&kept.entries, &writer::sources(spec)).into_values().collect();

        let generation = Generation {
            writer_uid: owner.uid.clone(),
            target_uid,
            requests,
            interval: writer::interval(spec),
            ..kept
        };
        Self { trigger, generation, extended: BTreeMap::new() }
    }

    /// Drops the entries whose generator has to run again after an edit: it calls a service, or it has gained a key.
    pub(crate) fn follow_edits(&mut self, spec: &Spec, generators: &Generators) {
        // Such an ExternalSecret refreshes only to repair its target, which must not replace a value.
        if writer::never_refreshes(spec) || spec.target.immutable {
            return;
        }
        self.generation.entries.retain(|entry| {
            let Some(Ok(generator)) = generators.get(&entry.source.index) else { return true };
            let names = probe::names(generator).filter(|_| generator.kind() == "Password" && !entry.opaque);
            if names.iter().flatten().any(|name| !entry.values.contains_key(name)) {
                self.extended.insert(entry.source.index, entry.values.clone());
                return false;
            }
            entry.issuer.is_none() || entry.issuer == generator.digest()
        });
    }

    /// Whether a generator has to run.
    pub(crate) fn issues(&self, spec: &Spec) -> bool {
        self.generation.entries.len() < spec.generators().count()
    }

    /// Whether the generation has a generated value that needs a record. Salts alone do not.
    pub(crate) fn has_values(&self) -> bool {
        let Generation { entries, draws, drawn_keys, .. } = &self.generation;
        !entries.is_empty()
            || !self.extended.is_empty()
            || !drawn_keys.is_empty()
            || draws.keys().any(|call| Draws::is_credential(call))
    }

    /// Whether a generated value is known only in its rendered form.
    pub(crate) fn is_opaque(&self) -> bool {
        let Generation { entries, imported, drawn_keys, .. } = &self.generation;
        entries.iter().any(|it| it.opaque) || drawn_keys.iter().any(|key| imported.values.contains_key(key))
    }

    /// Drops the tokens that are known only in their rendered form, so that they are generated again. If there are none
    /// and the target `is_adopted`, this drops such passwords. Returns whether it has dropped anything.
    pub(crate) fn give_up_opaque(&mut self, is_adopted: bool) -> bool {
        if 0 < self.generation.entries.extract_if(.., |it| it.opaque && it.class == Class::Token).count() {
            return true;
        }
        let gives_up = is_adopted && self.is_opaque();
        if gives_up {
            self.generation.entries.retain(|it| !it.opaque);
            self.generation.imported = Imported::default();
        }
        gives_up
    }

    /// Records which keys of `output`, which was rendered from `input`, hold each generated value. The `kept` keys were
    /// imported instead of rendered.
    pub(crate) fn note_output(
        &mut self,
        spec: &Spec,
        input: &SecretMap,
        output: &SecretMap,
        kept: SecretMap,
    ) {
        let mut finder = KeyFinder::new(spec, input, output);
        let generation = &mut self.generation;
        generation.entries.sort_by_key(|entry| entry.source.index);
        for entry in &mut generation.entries {
            entry.keys.retain(|key| entry.opaque && kept.contains_key(key));
            entry.keys.extend(finder.of(entry.values.values()));
        }

        generation.drawn_keys.retain(|key| kept.contains_key(key));
        for (_, value) in
            generation.draws.iter().filter(|(call, _)| Draws::is_credential(call)).take(MAX_LOCATED)
        {
            generation.drawn_keys.extend(finder.of([value]));
        }

        if kept.is_empty() {
            generation.imported.recipes.clear();
        }
        generation.imported.values = kept;
        generation.hashes = digests(output);
    }
}
