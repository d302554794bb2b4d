//! Takes generated values from a target that has no record, or differs from it: after an upgrade, a restore, a turn of
//! ESO, an undo or an edit by hand.
//!
//! | the generated key is | told by | result |
//! |---|---|---|
//! | without a record | [`Evidence::may_be_generated`] | imported |
//! | as recorded, or was removed or emptied by hand | [`Evidence::changed_keys`] | the record stands |
//! | another password, with a valid hash | [`Evidence::is_vouched`] | imported |
//! | another password, edited by hand | the same | imported, and the recorded one is copied |
//! | another token, from the writer's latest write | [`Evidence::is_latest`] | imported |
//! | any other token | the same | doubted, and so issued again |
//!
//! A value is imported from the offsets in the provenance annotation, or from a key that holds it unchanged.
//! Otherwise it is opaque, and its rendered keys are imported instead.
//!
//! An import reads no store. A generated key that is missing or empty is rendered from the record, even under `Orphan`,
//! so a password also survives a manifest that empties its key. Without the record, a restored password may not be
//! recognized as generated if the Secret was edited by hand or its ExternalSecret is gone.
//!
//! If the spec of a periodic ExternalSecret was edited after ESO's last sync, nothing shows which values were
//! generated, so they are replaced.

use std::collections::BTreeSet;
use std::sync::Arc;

use coffer_model::annotations::credentials::Credentials;
use coffer_model::hash;
use coffer_model::secret::{Secret, SecretMap};
use coffer_resolver::render::TemplateSources;
use coffer_resolver::spec::{ExternalSecret, Spec};
use coffer_runtime::api::ApiError;

use super::evidence::Evidence;
use super::generation::{Class, Entry, Generation, Source, digests};
use super::provenance::Provenance;
use super::{opaque, probe, triggers, writer};
use crate::api::object::FORCE_SYNC;
use crate::context::view::View;
use crate::credential::ledger::record;
use crate::generator;

/// A target whose generated values are missing from the operator's record or differ from it, as after a restore or a
/// switch from ESO, with what is known about their origin.
pub(super) struct Import<'a> {
    view: &'a View,
    owner: &'a ExternalSecret,
    spec: &'a Spec,
    target: &'a Secret,
    recorded: Option<&'a Generation>,
    /// The annotation in which the ExternalSecret or its predecessor has described its last write.
    provenance: Option<Provenance>,
    /// The values that the ExternalSecret or its predecessor has put into the target, without empty ones.
    own: SecretMap,
    /// The recorded keys that have another value now.
    changed: BTreeSet<String>,
    /// Whether a hash shows that an operator wrote the values as they are.
    pub(super) is_vouched: bool,
    /// Whether the values are from the ExternalSecret's latest write, and newer than the record.
    is_latest: bool,
    /// Whether the generators of the present spec are known to have generated the values.
    has_spec: bool,
    /// Whether the target is from a backup, so that no field manager tells its keys apart.
    is_restored: bool,
}

impl<'a> Import<'a> {
    /// Compares `target` with the `recorded` generation. Returns `None` if there is nothing to import.
    pub(super) fn new(
        view: &'a View,
        (owner, spec): (&'a ExternalSecret, &'a Spec),
        neighbours: &[Arc<ExternalSecret>],
        target: &'a Secret,
        recorded: Option<&'a Generation>,
    ) -> Option<Self> {
        let evidence = Evidence::read((owner, spec), neighbours, target, recorded);
        let own = evidence.own_values();
        let changed = evidence.changed_keys();
        let is_needed = match recorded {
            Some(recorded) => recorded.keys().any(|key| changed.contains(key)),
            None => evidence.may_be_generated(&own),
        };

        is_needed.then(|| Self {
            view,
            owner,
            spec,
            target,
            recorded,
            own,
            changed,
            is_vouched: evidence.is_vouched(),
            is_latest: evidence.is_latest(),
            has_spec: evidence.has_spec(),
            is_restored: evidence.is_restored,
            provenance: evidence.provenance,
        })
    }

    /// Reconstructs the generated values from the target, so that they are kept instead of generated again. Returns
    /// `None` if it has none.
    pub(super) async fn run(&self) -> Result<Option<Generation>, ApiError> {
        // Start from the record, with the time of the write that the target shows, and match its entries to the
        // generators in the spec.
        let sources = writer::sources(self.spec);
        let mut generation = self.schedule();
        let mut recorded_entries = triggers::values(&generation.entries, &sources);
        generation.entries.clear();

        // An entry whose keys are unchanged stays. A changed token that is not from the ExternalSecret's latest write
        // is marked as `doubted`, and so issued again. Any other entry is recovered from the target.
        for source in sources {
            generation.entries.extend(match recorded_entries.remove(&source.index) {
                Some(entry) if entry.keys.is_disjoint(&self.changed) => Some(entry),
                Some(entry) if entry.class == Class::Token && !self.is_latest => {
                    Some(Entry { doubted: true, ..entry })
                }
                known => self.entry(source, known).await?,
            });
        }

        let template = self.spec.target.template.as_deref();
        let texts = self.view.resolver.template_sources(&self.owner.key.namespace, template).await;
        let texts = texts.map_err(|error| ApiError::unreachable(error.to_string()))?;

        // Find the keys that can be imported only as they were rendered: those with the result of a random template
        // call (`drawn_keys`), and those of opaque entries, whose generator output is unknown. If that covers all drawn
        // keys, the recorded random credentials (`draws`) are outdated.
        let mut rendered_only_keys = match self.recorded {
            Some(recorded) => &recorded.drawn_keys & &self.changed,
            None => self.random_keys(&texts).await,
        };
        if generation.drawn_keys.is_subset(&rendered_only_keys) {
            generation.draws.retain(|call, _| !coffer_template::Draws::is_credential(call));
        }
        generation.drawn_keys.extend(rendered_only_keys.clone());
        rendered_only_keys
            .extend(generation.entries.iter().filter(|it| it.opaque).flat_map(|it| it.keys.clone()));

        // Record the hashes of the generated keys, by which a later edit is noticed. In a first import, or if a hash
        // shows that an operator wrote the values (`is_vouched`), do so for all of the ExternalSecret's keys.
        let mut generated_data = self.target.data.clone();
        generated_data
            .retain(|key, value| !value.expose().is_empty() && generation.keys().any(|it| it == key));
        if self.is_vouched || self.recorded.is_none() {
            generation.hashes = digests(&self.own);
        }
        generation.hashes.extend(digests(&generated_data));

        // Import the rendered keys, with digests of the template's parts (`recipes`) that show a later edit of those.
        generated_data.retain(|key, _| rendered_only_keys.contains(key));
        if !generated_data.is_empty() {
            generation.imported.values.extend(generated_data);
            generation.imported.recipes = opaque::recipes(self.spec, &texts);
        }

        Ok(Some(generation).filter(|it| !it.entries.is_empty() || !it.drawn_keys.is_empty()))
    }

    /// The recorded generation or an empty one, with the time and the requests of the write that the target shows.
    fn schedule(&self) -> Generation {
        let owner = self.owner;
        let provenance = self.provenance.as_ref();
        let mut generation = self.recorded.cloned().unwrap_or_default();
        if self.recorded.is_some() && !self.is_latest {
            return generation;
        }

        let time = provenance.and_then(Provenance::time).max(owner.status.refresh_time);
        generation.since = time.unwrap_or(self.view.clock.now());
        generation.writer_uid = owner.uid.clone();
        let was_running = self.recorded.is_some() || provenance.is_none_or(|it| it.rotates && !it.suspended);
        generation.interval = writer::interval(self.spec).filter(|_| was_running);
        generation.requests = writer::requests(owner, self.spec);

        // A hash does not show which label or annotation was edited since the write, so only a new `force-sync` counts
        // as a request that is still waiting.
        let metadata = |version: &str| version.split_once('-').map(|(_, hash)| hash.to_owned());
        let has_other_metadata =
            |version: &str| !version.is_empty() && metadata(version) != metadata(&owner.current());
        if has_other_metadata(&owner.status.synced)
            && provenance.is_none_or(|it| has_other_metadata(&it.version))
        {
            let served = provenance.and_then(|it| it.inputs.as_deref()).unwrap_or_default();
            let mut forced = owner.annotations.clone();
            forced.retain(|name, value| {
                FORCE_SYNC.contains(&name.as_str()) && !served.contains(&hash::text_hash(value))
            });
            generation.requests = &generation.requests - &triggers::requests(&forced);
        }
        generation
    }

    /// Recovers from the target what the generator entry `source` has issued. `known` is its recorded entry. Returns
    /// `None` if nothing shows that it has put a value into the target.
    ///
    /// If the generator's output cannot be recovered, the entry is *opaque*: it names only the target's keys that were
    /// rendered from it.
    async fn entry(&self, source: Source, known: Option<Entry>) -> Result<Option<Entry>, ApiError> {
        let Self { view, owner, spec, target, .. } = *self;
        let Some((_, reference)) = spec.generators().find(|(index, _)| *index == source.index) else {
            return Ok(None);
        };
        let resolved = match generator::resolve(view, &owner.key.namespace, reference).await {
            Err(generator::Unresolved::Api(error)) => return Err(error),
            resolved => resolved.ok(),
        };

        // The names in the generator's output, such as `password`, come from the record or follow from its kind.
        let recorded_names =
            known.as_ref().filter(|it| !it.opaque).map(|it| it.values.keys().cloned().collect());
        let output_names: Option<Vec<String>> = recorded_names.or_else(|| probe::names(resolved.as_ref()?));

        let kind = resolved.as_ref().map_or(reference.kind.as_str(), |it| it.kind());
        let mut entry = self.entry_without_values(source, kind).await?;
        let Entry { class, revocable, doubted, .. } = entry;

        // The first choice is the offsets in the provenance annotation, which describes the last write. `has_spec` says
        // that the present spec's generators are known to have produced the target.
        let located = self.provenance.as_ref().and_then(|it| it.recover(&entry.source, target));
        let generator_has_run = self.has_spec || known.is_some() || located.is_some() || revocable;
        // The offsets override a recorded entry only if a hash shows that an operator wrote the values. They do not
        // serve for a token with a template, because they may locate only the values that it has used.
        let located = located.filter(|_| {
            (self.is_vouched || known.is_none())
                && (class == Class::Password || spec.target.template.is_none())
        });
        if let Some((values, keys)) = located {
            return Ok(Some(Entry { values, keys: keys.into_iter().collect(), ..entry }));
        }

        // Without a sign that this generator has run, a record or an annotation that does not list it rules it out.
        let rules_it_out =
            |provenance: &Provenance| !provenance.is_generated() || !provenance.generated.is_empty();
        if !generator_has_run
            && (self.recorded.is_some() || self.provenance.as_ref().is_some_and(rules_it_out))
        {
            return Ok(None);
        }

        // The second choice is the slots: the places in the keys where the template puts each value unchanged. Changed
        // keys are tried first. `own` has only the keys that the ExternalSecret is known to have written.
        if let Some(output_names) = output_names {
            let mut slots =
                probe::slots(&view.resolver, owner, spec, entry.source.index, &output_names).await;
            slots.sort_by_key(|slot| !self.changed.contains(&slot.key));
            let data = if generator_has_run || self.is_restored { &target.data } else { &self.own };
            for name in &output_names {
                let mut filled = slots.iter().filter(|it| {
                    it.name == *name && data.get(&it.key).is_some_and(|it| !it.expose().is_empty())
                });
                let Some(slot) = filled.next() else { continue };
                entry.keys.insert(slot.key.clone());
                entry.values.extend(slot.read(data).map(|value| (name.clone(), value)));
            }
            if entry.values.len() == output_names.len() {
                return Ok(Some(entry));
            }
            // The target has none of the keys with a slot, so there is nothing to import.
            if entry.keys.is_empty() && !slots.is_empty() {
                return Ok(known);
            }
        }

        // Otherwise only the rendered keys are known. They are the output itself if nothing has transformed it.
        let rendered = self.rendered();
        entry.keys = rendered.keys().cloned().collect();
        entry.values = SecretMap::new();
        let template = spec.target.template.as_deref();
        let has_all_template_keys =
            template.is_some_and(|it| it.data.keys().all(|key| self.own.contains_key(key)));
        match template {
            None if spec.data_from.len() == 1 && entry.source.rewrite.is_empty() => entry.values = rendered,
            _ => entry.opaque = true,
        }

        // Without a sign that the generator has run, the keys are only a guess. Accept it for a doubted token, which is
        // issued again anyway, or if the keys fit the template and an annotation or a first sync explains them.
        let is_plausible = doubted
            || (has_all_template_keys || !entry.opaque)
                && (self.provenance.is_some() || owner.status.synced.is_empty());
        Ok(Some(entry).filter(|it| !it.keys.is_empty() && (generator_has_run || is_plausible)))
    }

    /// The entry for `source`, whose generator has this `kind`, with all but its values and keys: whether it is a
    /// password or a token, its credential, and whether that gets revoked or may be invalid already.
    async fn entry_without_values(&self, source: Source, kind: &str) -> Result<Entry, ApiError> {
        let Self { owner, spec, target, .. } = *self;
        let credential = Credentials::of(&target.metadata, &owner.key.name)
            .and_then(|mut it| it.entries.remove(&source.index.to_string()));
        let revocable = self.is_revocable(&source, kind).await?;
        let class = Class::of_value(kind, revocable || credential.is_some(), spec.is_periodic());
        // A doubted token may no longer be valid, and is issued again.
        let doubted =
            class == Class::Token && !(self.is_latest && (self.is_vouched || self.provenance.is_none()));
        Ok(Entry { source, class, credential, revocable, doubted, ..Entry::default() })
    }

    /// Whether the value of `source`, whose generator has this `kind`, is a credential that gets revoked.
    async fn is_revocable(&self, source: &Source, kind: &str) -> Result<bool, ApiError> {
        match &self.provenance {
            Some(provenance) => Ok(provenance.revokes(source)),
            None if !self.view.settings.generator_state => Ok(false),
            None => {
                let path = record::list_path(&self.owner.reference(), &source.index.to_string());
                let states = self.view.list(path).await?;
                // An earlier generator of this entry may have left states of another kind.
                Ok(states.iter().any(|it| it.spec["resource"]["kind"] == kind))
            }
        }
    }

    /// The values that the ExternalSecret has written, without the template's constants and the plain values of
    /// `spec.data`.
    fn rendered(&self) -> SecretMap {
        let mut rendered = self.own.clone();
        rendered.retain(|key, value| {
            match self.spec.target.template.as_ref().and_then(|it| it.data.get(key)) {
                Some(text) => text.as_bytes() != value.expose(),
                None => self.spec.data.iter().all(|entry| *entry.secret_key != **key),
            }
        });
        rendered
    }

    /// The keys that may hold the result of a random call.
    async fn random_keys(&self, texts: &TemplateSources) -> BTreeSet<String> {
        let Some(template) = self.spec.target.template.as_deref() else { return BTreeSet::new() };
        let resolver = &self.view.resolver;
        let mut only_template_from = template.clone();
        only_template_from.data.clear();
        let has_random_source = resolver.makes_credential(&only_template_from, texts).await;

        let is_random = |key: &String| {
            template.data.get(key).map_or(has_random_source, |text| probe::is_random(&resolver.engine, text))
        };
        self.rendered().into_keys().filter(is_random).collect()
    }
}
