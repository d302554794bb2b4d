//! The generated values that an ExternalSecret has: its section of the record, brought up to date with its target.

use std::sync::Arc;

use coffer_model::secret::{Secret, SecretMap};
use coffer_providers::budget::Budget;
use coffer_resolver::spec::{CreationPolicy, ExternalSecret, Spec};
use coffer_runtime::api::{ObjectKey, SECRETS};

use super::generation::{Class, Generation, Source, digests};
use super::import::Import;
use super::record::{Record, Section};
use super::{triggers, writer};
use crate::context::view::View;
use crate::generator;
use crate::internal::{self, Error, GENERATED, SUBJECT};

/// Where the values of the current generation are.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Location {
    /// The values are only in the record, as after a rename.
    #[default]
    Record,
    /// The target has the values.
    Target,
    /// The values were in a target that has been deleted.
    DeletedTarget,
}

/// The generated values of one ExternalSecret, after its record was compared with its target.
pub(crate) struct Stored {
    record: Record,
    pub(crate) section: Section,
    pub(crate) location: Location,
    /// The target as it was compared.
    pub(crate) target: Option<Secret>,
    /// After an edit by hand, the recorded passwords that the imported ones have replaced.
    pub(crate) overwritten: SecretMap,
    /// The passwords of a deleted predecessor that this ExternalSecret does not get.
    pub(crate) left_behind: SecretMap,
}

impl Stored {
    /// Whether `owner` may have generated values. If not, the caller need not read its record.
    pub(crate) fn is_needed(view: &View, owner: &ExternalSecret, spec: &Spec) -> bool {
        let mut subjects = owner.previous_target().into_iter().chain([writer::subject(owner)]);
        let has_record = |subject| {
            view.caches
                .secrets
                .get(&internal::key(&subject, GENERATED))
                .is_some_and(|it| it.lifetime.is_some())
        };
        spec.target.creation != CreationPolicy::None && (writer::generates(spec) || subjects.any(has_record))
    }

    pub(crate) fn empty(owner: &ExternalSecret) -> Self {
        Self::of(Record::empty(&writer::subject(owner)), None)
    }

    fn of(record: Record, target: Option<Secret>) -> Self {
        Self {
            record,
            section: Section::default(),
            location: Location::Record,
            target,
            overwritten: SecretMap::new(),
            left_behind: SecretMap::new(),
        }
    }

    /// Reads the record of `owner`, and imports what only `target` has. After a rename of the target, this takes the
    /// values of the previous one. It writes nothing.
    pub(crate) async fn read(
        view: &View,
        owner: &ExternalSecret,
        spec: &Spec,
        target: Option<Secret>,
    ) -> Result<Self, Error> {
        let mut stored = Self::at(view, owner, spec, &writer::subject(owner), target).await?;
        if let Some(key) = owner.previous_target().filter(|_| stored.location != Location::Target) {
            let earlier =
                view.api.get(&SECRETS, &key).await.map_err(|error| Error::Api(key.name.clone(), error))?;
            let earlier = Self::at(view, owner, spec, &key, earlier).await?;
            if let Some(generation) =
                earlier.section.current.filter(|_| earlier.location != Location::DeletedTarget)
            {
                stored.section.current = Some(detached(generation));
                stored.location = Location::Record;
            }
        }

        if let Some(current) = &mut stored.section.current {
            current.set_interval(writer::interval(spec), view.clock.now());
            // The requests count as served if the last sync, perhaps by ESO, saw them, or if the policy never
            // refreshes. An earlier release has recorded more annotations, which stay so that an upgrade writes nothing.
            if owner.status.synced == owner.current() || writer::never_refreshes(spec) {
                current.requests = triggers::still_annotated(&current.requests, &owner.annotations);
                current.requests.extend(writer::requests(owner, spec));
            }
            note_issuers(view, (owner, spec), current).await;
        }
        Ok(stored)
    }

    /// Reads the generated values of `owner` from the record of the target that `subject` names, and brings them up to
    /// date with `target`. The record has a `current` generation, which was delivered, and may have a `pending` one,
    /// which was saved ahead of a write.
    async fn at(
        view: &View,
        owner: &ExternalSecret,
        spec: &Spec,
        subject: &ObjectKey,
        target: Option<Secret>,
    ) -> Result<Self, Error> {
        let mut record = Record::read(&view.api, subject).await?;
        let neighbours = writer::neighbours(&view.caches.external_secrets, owner, subject);

        // Take the part of the record that is the owner's or its predecessor's. `deletion` is set if the ExternalSecret
        // that wrote it has been deleted.
        let has_same_name = record.sections.contains_key(&owner.key.name);
        let Section { mut current, mut pending, deletion } =
            take_section(&mut record, (owner, spec), &neighbours).unwrap_or_default();

        // A pending generation that the target has was delivered, although that was not recorded.
        let target_hashes = target.as_ref().map(|it| digests(&it.data)).unwrap_or_default();
        let target_has = |it: &Generation, key: &String| {
            target_hashes.contains_key(key) && target_hashes.get(key) == it.hashes.get(key)
        };
        let is_new = |key: &String| current.as_ref().is_none_or(|it| !target_has(it, key));
        let delivered = pending.take_if(|it| {
            it.keys().any(|key| target_has(it, key) && is_new(key))
                || !it.hashes.is_empty() && it.hashes.keys().all(|key| target_has(it, key))
        });
        current = delivered.or(current);

        // The current values were written to this target if it has the recorded UID, or still has one of them.
        let target_uid = target.as_ref().and_then(|it| it.metadata.uid.clone());
        let mut is_in_target = current.as_ref().is_some_and(|it| {
            Some(&it.target_uid) == target_uid.as_ref() || it.keys().any(|key| target_has(it, key))
        });

        // If the target has gone with a deleted ExternalSecret, its passwords either pass to this one or are left
        // behind.
        let mut left_behind = SecretMap::new();
        match deletion.filter(|_| !is_in_target) {
            Some(deletion) if deletion.passes_to(owner, has_same_name) => {
                current.iter_mut().chain(&mut pending).for_each(Generation::erase_tokens);
                // One that a deployment tool has recreated, such as a hook, stays the same writer. It keeps the record
                // of served requests, so an annotation that it has gained asks for new values.
                if has_same_name {
                    current = current.map(|it| Generation { writer_uid: owner.uid.clone(), ..detached(it) });
                }
            }
            Some(_) => {
                left_behind =
                    Section { current: current.take(), pending: pending.take(), deletion }.passwords()
            }
            None => {}
        }

        // Take over the generation of another ExternalSecret. The owner's present annotations do not ask for new
        // values, and `detached` marks the revocable tokens to be issued again.
        if let Some(inherited) = current.take_if(|it| it.writer_uid != owner.uid) {
            current = Some(Generation {
                writer_uid: owner.uid.clone(),
                requests: writer::requests(owner, spec),
                ..detached(inherited)
            });
        }

        // Import the values in which the target differs from the record.
        let mut overwritten = SecretMap::new();
        let import = target
            .as_ref()
            .and_then(|it| Import::new(view, (owner, spec), &neighbours, it, current.as_ref()));
        // A Secret that someone has created in place of the target is not an edit of its values, unless a hash shows
        // that an operator wrote them (`is_vouched`). After an edit by hand, the replaced passwords are returned for a
        // backup.
        if let Some(import) = import.filter(|it| it.is_vouched || is_in_target || current.is_none()) {
            let imported = Budget::current().for_rehearsal().scope(Box::pin(import.run())).await;
            let imported = imported.map_err(|error| Error::Api(subject.name.clone(), error))?;
            if let Some(earlier) = current.as_ref().filter(|_| !import.is_vouched) {
                overwritten = earlier.discarded(imported.as_ref());
            }
            current = imported;
            is_in_target = true;
        }

        // Note where the current values are. The recorded UID of the target later shows that it was deleted.
        let location = match &mut current {
            Some(current) if is_in_target => {
                // While a predecessor still controls the target, its deletion is not a request for new values.
                let mut owners = target.iter().flat_map(|it| it.metadata.owner_references.iter().flatten());
                let has_other_owner = owners.any(|it| {
                    it.controller == Some(true) && it.kind == "ExternalSecret" && it.uid != owner.uid
                });
                current.target_uid = target_uid.filter(|_| !has_other_owner).unwrap_or_default();
                Location::Target
            }
            Some(current) if !current.target_uid.is_empty() => Location::DeletedTarget,
            _ => Location::Record,
        };
        let section = Section { current, pending, deletion: None };
        Ok(Self { section, location, overwritten, left_behind, ..Self::of(record, target) })
    }

    pub(crate) fn current(&self) -> Option<&Generation> {
        self.section.current.as_ref()
    }

    /// The current generation, if the target has it.
    pub(crate) fn delivered(&self) -> Option<&Generation> {
        self.current().filter(|_| self.location == Location::Target)
    }

    /// Whether the target has a token that may no longer be valid.
    pub(crate) fn is_doubted(&self) -> bool {
        self.delivered()
            .is_some_and(|it| it.entries.iter().any(|entry| entry.class == Class::Token && entry.doubted))
    }

    /// Whether a key with a generated value was emptied or removed.
    pub(crate) fn is_wiped(&self) -> bool {
        self.current().zip(self.target.as_ref()).is_some_and(|(generation, target)| {
            let mut written = generation.keys().filter(|key| generation.hashes.contains_key(*key));
            written.any(|key| target.data.get(key).is_none_or(|it| it.expose().is_empty()))
        })
    }

    /// Whether `target` still has the generated values that it had when it was compared.
    pub(crate) fn describes(&self, target: Option<&Secret>) -> bool {
        let Some((then, now)) = self.target.as_ref().zip(target) else {
            return self.target.is_none() && target.is_none();
        };
        then.metadata.uid == now.metadata.uid
            && self
                .current()
                .into_iter()
                .flat_map(Generation::keys)
                .all(|key| then.data.get(key) == now.data.get(key))
    }

    /// Writes the ExternalSecret's generated values into their record, unless that has them already.
    pub(crate) async fn save(&mut self, view: &View, owner: &ExternalSecret) -> Result<(), Error> {
        self.record.labels = view.own_labels_for(owner);
        self.record.annotations.insert(SUBJECT.to_owned(), writer::subject(owner).name);
        self.record.store(&view.api, &owner.key.name, self.section.clone()).await
    }
}

/// Gives the entries without an `issuer`, as from ESO or an earlier release, the digest of their present generator.
/// Only a later edit of that generator then replaces them.
async fn note_issuers(view: &View, (owner, spec): (&ExternalSecret, &Spec), generation: &mut Generation) {
    for (index, reference) in
        Vec::from_iter(spec.generators().filter(|(_, it)| !generator::is_local(&it.kind)))
    {
        let name = Source::new(index, reference).generator;
        for entry in
            generation.entries.iter_mut().filter(|it| it.issuer.is_none() && it.source.generator == name)
        {
            let resolved = generator::resolve(view, &owner.key.namespace, reference).await;
            entry.issuer = resolved.ok().and_then(|it| it.digest());
        }
    }
}

/// Removes from `record` the section that `owner` uses. The record has one for each ExternalSecret that writes the
/// target. This is the owner's own, or else that of a departed one which it continues. `neighbours` are the other
/// present writers.
fn take_section(
    record: &mut Record,
    (owner, spec): (&ExternalSecret, &Spec),
    neighbours: &[Arc<ExternalSecret>],
) -> Option<Section> {
    let mut departed =
        record.sections.iter().filter(|(name, _)| neighbours.iter().all(|it| it.key.name != **name));
    let predecessor =
        departed.find(|(_, section)| continues(owner, spec, section)).map(|(name, _)| name.clone());
    record.sections.remove(&owner.key.name).or_else(|| record.sections.remove(&predecessor?))
}

/// Whether `owner` takes over the generated values in `section` from an ExternalSecret that no longer writes the
/// target. A shared Secret may have had unrelated writers, so there `owner` has to be new and to have matching
/// generator entries.
fn continues(owner: &ExternalSecret, spec: &Spec, section: &Section) -> bool {
    let Some(generation) = section.current.as_ref().or(section.pending.as_ref()) else { return false };
    let sources = writer::sources(spec);
    let is_alike = triggers::values(&generation.entries, &sources).len() == generation.entries.len()
        && generation.entries.iter().all(|entry| sources.iter().any(|it| it.rewrite == entry.source.rewrite))
        && spec
            .target
            .template
            .as_ref()
            .is_none_or(|it| it.keeps_fetched() || generation.keys().all(|key| it.may_render(key)));

    let is_shared = spec.target.creation.keeps_foreign_keys();
    !is_shared || !writer::has_synced(owner) && writer::generates(spec) && is_alike
}

/// Prepares `generation` for another ExternalSecret or target. Its revocable tokens are marked to be issued again,
/// because their GeneratorStates name the former ones and may be revoked with them.
fn detached(mut generation: Generation) -> Generation {
    generation.target_uid.clear();
    generation.entries.iter_mut().for_each(|entry| entry.doubted |= entry.revocable);
    generation
}
