//! One GeneratorState as it was read, the objects that belong to it, and the writes to it.

use std::sync::Arc;
use std::time::Duration;

use coffer_model::annotations::credentials::LEFTOVERS;
use coffer_model::eso::generator::{GeneratorRef, StateSpec};
use coffer_model::{Object, eso};
use coffer_providers::contract::{ProviderContext, Relation};
use coffer_resolver::spec::ExternalSecret;
use coffer_resolver::stores::Recording;
use coffer_runtime::api::{ApiError, ObjectKey, Preconditions};
use coffer_runtime::events::Severity;
use coffer_runtime::queue::Outcome;

use super::edit::Edit;
use super::record::{
    Destination, FINALIZER, GENERATOR_STATES, Note, PROGRESS, Progress, Record, SIGNATURES, SURVEY_WANTED,
};
use super::saved::Saved;
use crate::api::object;
use crate::context::schedule;
use crate::context::shared::Shared;
use crate::credential::ledger;
use crate::generator::{self, GeneratorName, Resolved, Unresolved};
use crate::push_record::object::PUSH_SECRETS;

/// A GeneratorState as it was read from the API server, with its parsed spec and annotations.
pub(crate) struct StoredState<'a> {
    pub(crate) shared: &'a Shared,
    pub(crate) key: &'a ObjectKey,
    pub(crate) object: &'a Object,
    pub(crate) spec: StateSpec,
    pub(crate) record: Record,
    /// Where the credential was delivered. `None` if the state has neither Coffer's annotation nor an owner.
    pub(crate) destination: Option<Destination>,
}

impl<'a> StoredState<'a> {
    pub(crate) fn new(shared: &'a Shared, key: &'a ObjectKey, object: &'a Object) -> Self {
        let record = Record::of(object);
        let destination = record.destination.clone().or_else(|| destination_by_owner(shared, key, object));
        Self { shared, key, object, spec: eso::decode_partly(&object.spec), record, destination }
    }

    /// The key of the object `name` in the state's namespace.
    pub(crate) fn sibling_key(&self, name: &str) -> ObjectKey {
        ObjectKey::new(&self.key.namespace, name)
    }

    /// The generator as it was at the issue. `None` if its kind is unknown.
    pub(crate) fn issuer(&self) -> Option<Resolved> {
        Resolved::recorded(self.shared, &self.spec.resource)
    }

    /// The ExternalSecrets that have issued the credential or write its destination, and are not being deleted.
    pub(crate) async fn writers(&self) -> Vec<Arc<ExternalSecret>> {
        let cache = &self.shared.caches.external_secrets;
        cache.wait_synced().await;
        cache.select(&self.key.namespace, |_, object| {
            let is_related = object.uid == self.record.owner_uid()
                || self.destination == Some(Destination::target_of(object));
            (is_related && !object.deleting).then(|| object.clone())
        })
    }

    /// The generators that the credential's [writers](Self::writers) use. If there are none, this is the generator that
    /// has issued it.
    pub(crate) async fn generators(&self) -> Vec<GeneratorRef> {
        let writers = self.writers().await;
        let specs = writers.iter().filter_map(|it| it.spec.as_ref().ok());
        let mut references = Vec::from_iter(specs.flat_map(|it| it.generators()).map(|(_, it)| it.clone()));
        if references.is_empty() {
            references.extend(Note::of(self.object).and_then(|it| it.generator).map(GeneratorRef::from));
        }
        references
    }

    /// The generator as it is now, where `issuer` is as it was at the issue. `None` unless one of [`Self::generators`]
    /// can act on this credential. A generator for the same server is preferred to one that has moved.
    pub(crate) async fn present(&self, issuer: &Resolved) -> Result<Option<(Relation, Resolved)>, ApiError> {
        // Most kinds cannot compare their specs, and so cost no request.
        if issuer.relation(issuer) == Relation::Unrelated {
            return Ok(None);
        }

        let mut moved = None;
        for reference in self.generators().await {
            let present = match generator::resolve(self.shared, &self.key.namespace, &reference).await {
                Ok(present) => present,
                Err(Unresolved::Api(error)) => return Err(error),
                Err(_) => continue,
            };
            match issuer.relation(&present) {
                Relation::SameServer => return Ok(Some((Relation::SameServer, present))),
                Relation::Moved => moved = Some((Relation::Moved, present)),
                _ => {}
            }
        }
        Ok(moved)
    }

    /// Whether an ExternalSecret that has issued the credential, or writes its destination, still names `generator`.
    pub(crate) async fn is_still_used(&self, generator: &GeneratorName) -> bool {
        let writers = self.writers().await;
        let mut used = writers.iter().filter_map(|it| it.spec.as_ref().ok()).flat_map(|it| it.generators());
        used.any(|(_, it)| it.kind == generator.kind && it.name == generator.name)
    }

    /// The context for the calls that revoke the credential. If the administrator's Secret was deleted, it uses the
    /// copy in `saved`.
    pub(crate) fn cleanup_context(&self, saved: Option<&Saved>) -> (Arc<Recording>, ProviderContext) {
        let (recording, context) = self.shared.resolver.connections.cleanup_context(&self.key.namespace);
        saved.inspect(|it| recording.fall_back_on(&it.login));
        (recording, context)
    }

    /// The time until `garbageCollectionDeadline`.
    pub(crate) fn time_left(&self) -> Option<Duration> {
        Some(schedule::span(self.shared.clock.now(), self.record.deadline?))
    }

    fn annotation(&self, name: &str) -> Option<&'a str> {
        self.object.metadata.annotations.as_ref()?.get(name).map(String::as_str)
    }

    /// The items of an annotation that separates them with commas.
    fn items(&self, annotation: &str) -> Vec<String> {
        self.annotation(annotation).into_iter().flat_map(|it| it.split(',')).map(str::to_owned).collect()
    }

    pub(crate) fn progress(&self) -> Progress {
        self.annotation(PROGRESS).and_then(|it| serde_json::from_str(it).ok()).unwrap_or_default()
    }

    pub(crate) fn signatures(&self) -> Vec<String> {
        self.items(SIGNATURES)
    }

    pub(crate) fn wants_survey(&self) -> bool {
        self.annotation(LEFTOVERS) == Some(SURVEY_WANTED)
    }

    pub(crate) fn has_finalizer(&self) -> bool {
        self.object.metadata.finalizers.iter().flatten().any(|it| it == FINALIZER)
    }

    pub(crate) async fn set_finalizer(&self, wanted: bool) -> Result<Outcome, ApiError> {
        let mut finalizers = self.object.metadata.finalizers.clone().unwrap_or_default();
        finalizers.retain(|name| name != FINALIZER);
        if wanted {
            finalizers.push(FINALIZER.to_owned());
        }
        self.edit(&[Edit::Finalizers(finalizers)]).await.map(|()| Outcome::Done)
    }

    /// Applies `edits` to the GeneratorState. Fails if it has changed since it was read.
    pub(crate) async fn edit(&self, edits: &[Edit]) -> Result<(), ApiError> {
        let version = self.object.metadata.resource_version.as_deref();
        ledger::write_unchanged(&self.shared.api, self.key, version, edits).await
    }

    pub(crate) async fn delete(&self, preconditions: Preconditions<'_>) -> Result<(), ApiError> {
        self.shared.api.delete(&GENERATOR_STATES, self.key, preconditions).await.map(drop)
    }

    pub(crate) fn warn(&self, reason: &'static str, why: &str) {
        let about = object::reference(&GENERATOR_STATES, self.key, &self.record.uid);
        self.shared.recorder.record(&about, Severity::Warning, reason, why);
    }
}

/// Derives where the credential was delivered from the owner reference, for a GeneratorState without Coffer's
/// annotation, such as ESO writes.
fn destination_by_owner(shared: &Shared, key: &ObjectKey, object: &Object) -> Option<Destination> {
    let owner = object.metadata.owner_references.as_ref()?.first()?;
    if owner.kind == PUSH_SECRETS.kind {
        return Some(Destination::Stores);
    }
    match shared.caches.external_secrets.get(&ObjectKey::new(&key.namespace, &owner.name)) {
        Some(object) => Some(Destination::target_of(&object)),
        None => Some(Destination::Secret(owner.name.clone())),
    }
}
