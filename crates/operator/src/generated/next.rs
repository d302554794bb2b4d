//! The generation that a refresh of an ExternalSecret delivers: what it keeps, and where its values end up. Pure.

use std::collections::{BTreeMap, BTreeSet};

use coffer_model::secret::SecretMap;
use coffer_resolver::spec::{ExternalSecret, Spec};
use coffer_template::Draws;
use coffer_types::time::Timestamp;

use super::generation::{Class, Generation, Imported, digests};
use super::holders::{Holders, MAX_LOCATED};
use super::stored::{Location, Stored};
use super::triggers::{self, Occasion, Trigger};
use super::{probe, writer};
use crate::generator::Generators;

#[derive(Clone)]
pub(crate) struct NextGeneration {
    pub(crate) trigger: Option<Trigger>,
    /// At first, only the values that are kept.
    pub(crate) generation: Generation,
    /// By their index, the values of the entries whose generator runs only for a further key.
    pub(crate) extended: BTreeMap<usize, SecretMap>,
}

impl NextGeneration {
    /// `expiring` has the indexes of the entries that are due by themselves. Without `may_be_due`, the interval waits.
    pub(crate) fn new(
        (owner, spec): (&ExternalSecret, &Spec),
        stored: &Stored,
        expiring: &BTreeSet<&str>,
        may_be_due: bool,
        now: Timestamp,
    ) -> Self {
        let (requests, is_frozen) =
            (writer::requests(owner, spec), spec.target.immutable && stored.target.is_some());
        let trigger_of = |generation: &Generation, is_target_deleted| {
            let occasion = Occasion { writer: &owner.key, requests: &requests, is_target_deleted, now };
            triggers::trigger(generation, &occasion)
                .filter(|it| !is_frozen && (may_be_due || *it != Trigger::Due))
        };
        let trigger =
            stored.current().and_then(|it| trigger_of(it, stored.location == Location::DeletedTarget));
        let uid = stored.target.as_ref().and_then(|it| it.metadata.uid.clone()).unwrap_or_default();
        // A token that was stored and not delivered may have been revoked for that.
        let pending =
            stored.section.pending.clone().filter(|it| trigger_of(it, it.target_uid != uid).is_none()).map(
                |mut it| {
                    it.entries.retain(|entry| entry.class == Class::Password);
                    it
                },
            );
        let mut kept =
            stored.current().filter(|_| trigger.is_none()).cloned().or(pending).unwrap_or_default();
        kept.entries.retain(|it| {
            is_frozen || !it.doubted && !expiring.contains(it.source.index.to_string().as_str())
        });
        kept.entries = triggers::values(&kept.entries, &writer::sources(spec)).into_values().collect();
        let generation = Generation {
            writer_uid: owner.uid.clone(),
            target_uid: uid,
            requests,
            interval: writer::interval(spec),
            ..kept
        };
        Self { trigger, generation, extended: BTreeMap::new() }
    }

    /// Has the generators run again that were edited: one that calls a service, and one that has gained a key.
    pub(crate) fn follow_edits(&mut self, spec: &Spec, generators: &Generators) {
        // Their refresh is only a repair.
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

    /// Whether it has a generated value. Salts alone need no record.
    pub(crate) fn has_values(&self) -> bool {
        let Generation { entries, draws, drawn_keys, .. } = &self.generation;
        !entries.is_empty()
            || !self.extended.is_empty()
            || !drawn_keys.is_empty()
            || draws.keys().any(|call| Draws::is_credential(call))
    }

    pub(crate) fn is_opaque(&self) -> bool {
        let Generation { entries, imported, drawn_keys, .. } = &self.generation;
        entries.iter().any(|it| it.opaque) || drawn_keys.iter().any(|key| imported.values.contains_key(key))
    }

    /// Gives up the opaque tokens, or if there are none, the opaque passwords of an adopted target. Returns whether it did.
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

    /// Notes the `output` that was rendered from `input`. Its `kept` keys were imported.
    pub(crate) fn note_output(
        &mut self,
        spec: &Spec,
        input: &SecretMap,
        output: &SecretMap,
        kept: SecretMap,
    ) {
        let mut holders = Holders::new(spec, input, output);
        let generation = &mut self.generation;
        generation.entries.sort_by_key(|entry| entry.source.index);
        for entry in &mut generation.entries {
            entry.keys.retain(|key| entry.opaque && kept.contains_key(key));
            entry.keys.extend(holders.of(entry.values.values()));
        }
        generation.drawn_keys.retain(|key| kept.contains_key(key));
        for (_, value) in
            generation.draws.iter().filter(|(call, _)| Draws::is_credential(call)).take(MAX_LOCATED)
        {
            generation.drawn_keys.extend(holders.of([value]));
        }
        if kept.is_empty() {
            generation.imported.recipes.clear();
        }
        (generation.imported.values, generation.hashes) = (kept, digests(output));
    }
}
