//! The one decision of a refresh. Pure: the controller carries it out, and `operator plan` prints it.
//!
//! The manifest wins, because withholding a change can leave a dead credential in place. A value that is generated only
//! once still never overwrites one that the Secret already has, because that one is probably in use.

use coffer_model::annotations::{self, credentials, key_changes, login};
use coffer_model::secret::{Secret, SecretMap};
use coffer_resolver::managed;
use coffer_resolver::render::Rendered;
use coffer_resolver::spec::{CreationPolicy, ExternalSecret};
use coffer_runtime::api::{ObjectKey, Preconditions};
use serde_json::Value as Json;

use super::generic;
use super::loss::{self, Loss};
use super::machine::{self, Ending, Step};
use super::observe::Observed;
use super::produce::{Content, Product};
use super::refusal::{Hold, Refusal};
use super::target::{self, Wanted};
use crate::generated::provenance::{self, Provenance};
use crate::generated::{Generation, Trigger, writer};
use crate::internal::retention::Origin;

/// One step of a [`Decision`]. Each starts only after the one before it has succeeded.
pub(crate) enum Action {
    /// Backs up `data` in a separate Secret, because these `keys` of `subject` could be lost.
    Copy {
        subject: ObjectKey,
        keys: Vec<String>,
        data: SecretMap,
        origin: Origin,
        cause: Cause,
    },
    /// Saves these new generated values in the record before the target is written, so that a crash loses none.
    Store(Box<Generation>),
    /// Creates or updates the target Secret, unless it already is what is wanted.
    Write(Box<Wanted>),
    WriteGeneric(Json),
    /// Notes in the record that the target now has the generated values that were saved before the write, or else that
    /// it has none.
    Confirm {
        has_values: bool,
    },
    DeleteTarget(Controlled),
    /// Deletes a Secret that was the target before `target.name` was changed.
    DeleteEarlier(Controlled),
}

/// Why values are copied.
pub(crate) enum Cause {
    /// The write drops or replaces them.
    Displaced,
    /// They are passwords with an interval, and are due or were requested.
    Renewed,
    /// The store no longer has these optional entries of the spec.
    Vanished(Vec<String>),
    /// They stay, but will be deleted with the ExternalSecret.
    Adopted,
}

/// The actions of a refresh, and how it ends if all of them succeed.
pub(crate) struct Decision {
    pub(crate) actions: Vec<Action>,
    pub(crate) ending: Ending,
}

/// The proof that an ExternalSecret wrote and controls one version of a target.
pub(crate) struct Controlled {
    key: ObjectKey,
    uid: String,
    resource_version: String,
}

impl Controlled {
    /// Returns the proof if `owner` controls `secret` and has written it.
    ///
    /// The owner reference is not enough: a copy of a Secret keeps it and the labels, but not the field manager.
    pub(super) fn check(owner: &ExternalSecret, secret: &Secret) -> Option<Self> {
        let metadata = &secret.metadata;
        let manager = managed::field_manager(owner, Some(secret));
        let managers = metadata.managed_fields.as_deref().unwrap_or_default();
        let wrote =
            managers.is_empty() || managers.iter().any(|entry| entry.manager.as_ref() == Some(&manager));
        (wrote && target::is_controlled_by(secret, owner)).then(|| Self {
            key: key_of(owner, secret),
            uid: metadata.uid.clone().unwrap_or_default(),
            resource_version: secret.resource_version().to_owned(),
        })
    }

    pub(crate) fn key(&self) -> &ObjectKey {
        &self.key
    }

    pub(super) fn preconditions(&self) -> Preconditions<'_> {
        Preconditions { uid: &self.uid, resource_version: &self.resource_version }
    }
}

/// Decides what to do with the target, from what the cluster has and what the sources have produced.
pub(crate) fn decide(observed: &Observed<'_>, product: &Product) -> Result<Decision, Refusal> {
    let policies = &observed.spec.target;
    let exists = observed.target.secret.is_some();
    match machine::fetched(product.is_empty, policies.deletion, policies.creation, exists) {
        Step::Leave(Ending::DeletionRefused) => {
            let secret = format!("secret {}", observed.object.target().name);
            Err(Refusal::NotOwner(
                if policies.manifest.is_some() { "resource".to_owned() } else { secret },
                policies.creation,
            ))
        }
        Step::Leave(ending) => Ok(Decision { actions: Vec::new(), ending }),
        Step::Delete => Ok(Decision { actions: delete(observed, product)?, ending: Ending::Deleted }),
        Step::Write { sweep, .. } => write(observed, product, sweep),
    }
}

/// The actions that delete the target and the Secrets of its earlier names, each after any backup that it needs.
fn delete(observed: &Observed<'_>, product: &Product) -> Result<Vec<Action>, Hold> {
    let object = observed.object;
    let nothing = SecretMap::new();
    let mut actions = Vec::new();
    let earlier = observed.earlier.iter().filter(|it| Controlled::check(object, it).is_some());
    for secret in observed.target.secret.iter().chain(earlier) {
        let proof = Controlled::check(object, secret).ok_or(Hold::ForeignDeletion)?;
        let loss = Loss::new(observed, product, secret, &nothing);
        if loss.is_untried() && !writer::is_adopted(object) {
            return Err(Hold::UntriedDeletion);
        }
        actions.extend(copy(observed, product, secret, &loss));
        actions.push(Action::DeleteTarget(proof));
    }
    Ok(actions)
}

/// Decides on a write of the target. If it `sweeps`, the Secrets of earlier target names are deleted afterwards.
fn write(observed: &Observed<'_>, product: &Product, sweeps: bool) -> Result<Decision, Refusal> {
    let Observed { object, spec, stored, .. } = *observed;
    let existing = observed.target.secret.as_ref();

    // Refuse the write if the template has failed. An immutable Secret keeps its values, so its template does not
    // matter.
    let immutable_target = existing.filter(|_| spec.target.immutable && spec.target.manifest.is_none());
    let nothing = Content::Secret(Rendered::default());
    let content = match &product.content {
        Ok(content) => content,
        Err(_) if immutable_target.is_some() => &nothing,
        Err(why) if existing.is_none() || spec.target.manifest.is_some() => {
            return Err(Refusal::Template(why.clone()));
        }
        Err(why) => {
            return Err(Refusal::Template(format!(
                "unable to mutate secret {}: {why}",
                object.target().name
            )));
        }
    };

    // Build the write of a Secret, or of a `Generic` target: an object of the kind in `target.manifest`. Either gets
    // `source_records`, the annotations that say which stores were read and what they lacked. `dropped` lists the keys
    // that this ExternalSecret did not write and that a takeover removes, if the Secret lacks the `managed` label that
    // Coffer and ESO set. Values that a user has undone are not delivered again.
    let mut ending = Ending::Synced;
    let (new_data, dropped, write) = match content {
        Content::Secret(content) => {
            if observed.undone.is_some_and(|undone| undone.is_in(&content.data)) {
                return Err(Hold::Undone.into());
            }
            let differs = |secret: &Secret| {
                product.content.is_err() || !target::holds(object, spec, secret, &content.data)
            };
            if immutable_target.is_some_and(differs) {
                ending = Ending::ImmutableKept;
            }
            let wanted = wanted_secret(observed, product, content)?;
            (wanted.secret.data.clone(), wanted.dropped.clone(), Action::Write(Box::new(wanted)))
        }
        Content::Generic(wanted) => {
            let mut wanted = wanted.clone();
            generic::set_or_remove_annotations(product.source_records(object), &mut wanted);
            (generic::as_secret(&wanted).data, Vec::new(), Action::WriteGeneric(wanted))
        }
    };

    // Check what the target and the Secrets of its earlier names would lose, which may hold the write. Backups of the
    // lost values come first, and deletions last.
    let mut actions = Vec::new();
    let mut deletions = Vec::new();
    if let Some(existing) = existing {
        let loss = Loss::new(observed, product, existing, &new_data);
        loss.check(&dropped)?;
        actions.extend(copy(observed, product, existing, &loss));
    }
    for earlier in observed.earlier.iter().filter(|_| sweeps) {
        let Some(proof) = Controlled::check(object, earlier) else { continue };
        let loss = Loss::new(observed, product, earlier, &new_data);
        loss.check_sources()?;
        actions.extend(copy(observed, product, earlier, &loss));
        deletions.push(Action::DeleteEarlier(proof));
    }

    // Unless the record of generated values is up to date, back up the passwords that it gives up, store the new values
    // before the write and confirm them after it, so that a crash loses none.
    let is_recorded = immutable_target.is_some()
        || product.generation.as_ref() == stored.current()
            && stored.section.pending.is_none()
            && (existing.is_some() || stored.current().is_none());
    if !is_recorded {
        keep_discarded(object, loss::discarded(observed, product, &new_data), &mut actions);
        if let Some(generation) = &product.generation {
            actions.push(Action::Store(Box::new(generation.clone())));
        }
    }
    actions.push(write);
    if !is_recorded {
        actions.push(Action::Confirm { has_values: product.generation.is_some() });
    }
    actions.extend(deletions);
    Ok(Decision { actions, ending })
}

/// The action that backs up `secret`, if `loss` takes a value from it that needs a backup.
fn copy(observed: &Observed<'_>, product: &Product, secret: &Secret, loss: &Loss<'_>) -> Option<Action> {
    let (displaced, origin) = loss.displaced();
    let (adopted, vanished) = (loss.adopted(), loss.vanished());
    let origin = if adopted.is_empty() { origin } else { origin.with(Origin::ADOPTED) };
    let is_renewed = matches!(product.trigger, Some(Trigger::Due | Trigger::Requested))
        && product.generation.as_ref().is_some_and(|it| {
            it.interval.is_some() && displaced.iter().all(|key| it.password_keys().any(|own| own == key))
        });

    let (keys, cause) = match displaced {
        keys if keys.is_empty() => (adopted, Cause::Adopted),
        keys if !vanished.is_empty() => (keys, Cause::Vanished(vanished)),
        keys if is_renewed && origin == Origin::GENERATED => (keys, Cause::Renewed),
        keys => (keys, Cause::Displaced),
    };
    (!keys.is_empty()).then(|| {
        let (subject, data) = match observed.target.object() {
            Some(generic) => (
                writer::subject(observed.object),
                [("manifest.json".to_owned(), generic.to_string().into())].into(),
            ),
            None => (key_of(observed.object, secret), secret.data.clone()),
        };
        Action::Copy { subject, keys, data, origin, cause }
    })
}

/// Adds to the backups the recorded `passwords` that none has yet, because the target is gone or has them only in
/// an encoded form.
fn keep_discarded(object: &ExternalSecret, mut passwords: SecretMap, actions: &mut Vec<Action>) {
    if let Some(Action::Copy { data, origin, .. }) = actions.last_mut() {
        origin.is_generated |= !passwords.is_empty();
        passwords.retain(|_, value| data.values().all(|it| *it != *value));
        data.extend(passwords.into_iter().map(|(name, value)| (format!("generated.{name}"), value)));
    } else if !passwords.is_empty() {
        actions.push(Action::Copy {
            subject: writer::subject(object),
            keys: passwords.keys().cloned().collect(),
            data: passwords,
            origin: Origin::GENERATED,
            cause: Cause::Displaced,
        });
    }
}

fn key_of(owner: &ExternalSecret, secret: &Secret) -> ObjectKey {
    ObjectKey::new(&owner.key.namespace, secret.metadata.name.clone().unwrap_or_default())
}

/// Builds the Secret that a refresh wants to write: `content`, with the annotations that say where its values came from
/// and which credentials they are.
fn wanted_secret(observed: &Observed<'_>, product: &Product, content: &Rendered) -> Result<Wanted, Refusal> {
    let Observed { object, spec, now, .. } = *observed;
    let existing = observed.target.secret.as_ref();
    let mut wanted = target::build(object, spec, with_merged_keys(observed, content), existing)?;
    let secret = &mut wanted.secret;
    // Replace the annotations that describe the values: their origin (provenance), their credentials, the `dataFrom`
    // entries that returned nothing, and the templates. An immutable Secret that exists keeps its values, and so these
    // annotations.
    if existing.is_none() || !spec.target.immutable {
        let annotations = secret.metadata.annotations.get_or_insert_default();
        annotations.remove(&provenance::annotation(object));
        annotations.remove(&credentials::annotation(&object.key.name));
        if provenance::is_needed(spec) || product.generation.is_some() {
            let provenance = Provenance::new(object, spec, product.generation.as_ref(), &content.data, now);
            provenance.write(object, &observed.neighbours, existing, secret);
        }
        if let Some(credentials) = &product.credentials {
            credentials.write(&mut secret.metadata, &object.key.name);
        }
        product.fetched.unmatched.write(object, secret);
        record_templates(object, product.templates.clone(), existing, secret);
    }
    set_or_remove_annotations(product.source_records(object), secret);

    let Some(existing) = existing else { return Ok(wanted) };
    // The result of a login check stays true for as long as the values do not change.
    if let Some(result) = existing.annotation(login::RESULT).filter(|_| existing.data == secret.data) {
        let annotations = secret.metadata.annotations.get_or_insert_default();
        annotations.insert(login::RESULT.to_owned(), result.to_owned());
    }
    if observed.records_key_changes {
        key_changes::keep(existing, secret);
    }

    // Leave out a write that would only renew the hash for the keys of other writers. In any other write, note when
    // each key has changed, if the operator is set to.
    if target::differs_for_others_only(existing, &wanted, spec.target.creation, observed.own.as_ref()) {
        wanted.secret = existing.clone();
        wanted.own = target::Own::of(existing, wanted.own.keys.clone());
    } else if observed.records_key_changes && !target::same(existing, &wanted.secret) {
        key_changes::record(existing, &mut wanted.secret, now);
    }
    Ok(wanted)
}

/// Under `creationPolicy: Orphan`, adds to `content` the keys that other ExternalSecrets merge into the same Secret.
/// Without them, it would be incomplete until they have repaired it.
fn with_merged_keys(observed: &Observed<'_>, content: &Rendered) -> Rendered {
    let spec = observed.spec;
    let existing = observed.target.secret.as_ref();
    let mut all = content.clone();
    if let Some(existing) = existing.filter(|_| spec.target.creation == CreationPolicy::Orphan) {
        let merging = observed
            .neighbours
            .iter()
            .filter(|it| it.creation().is_some_and(CreationPolicy::keeps_foreign_keys));
        for (key, value) in merging
            .flat_map(|it| loss::keys_of(it, existing))
            .filter_map(|key| existing.data.get_key_value(&key))
        {
            all.data.entry(key.clone()).or_insert_with(|| value.clone());
        }
    }
    all
}

/// Sets the annotations that have a value, and removes the others.
fn set_or_remove_annotations(records: [(String, Option<String>); 2], wanted: &mut Secret) {
    let annotations = wanted.metadata.annotations.get_or_insert_default();
    for (name, value) in records {
        annotations.remove(&name);
        annotations.extend(value.map(|value| (name, value)));
    }
}

/// Writes the `digest` of the template texts into an annotation of `wanted`. An existing Secret that lacks the
/// annotation gets it only with its next new value, so that a switch of operators causes no write.
fn record_templates(
    owner: &ExternalSecret,
    digest: Option<String>,
    current: Option<&Secret>,
    wanted: &mut Secret,
) {
    let Some(digest) = digest else { return };
    let name = annotations::templates(&owner.key.name);
    if current.is_none_or(|current| current.data != wanted.data || current.annotation(&name).is_some()) {
        wanted.metadata.annotations.get_or_insert_default().insert(name, digest);
    }
}
