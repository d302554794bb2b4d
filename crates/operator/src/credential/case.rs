//! One GeneratorState as it was read, the objects that belong to it, and the writes to it.

use std::sync::Arc;
use std::time::Duration;

use coffer_model::eso::generator::{GeneratorRef, StateSpec};
use coffer_model::{Object, eso};
use coffer_providers::contract::Relation;
use coffer_resolver::spec::ExternalSecret;
use coffer_runtime::api::{ApiError, ObjectKey};
use coffer_runtime::events::Severity;
use coffer_runtime::queue::Outcome;
use serde::de::IgnoredAny;
use serde_json::{Value as Json, json};

use crate::api::object;
use crate::context::schedule;
use crate::context::shared::{FIELD_MANAGER, Shared};
use crate::generator::{self, Resolved, Unresolved};
use crate::generator_state::{FINALIZER, GENERATOR_STATES, Holder, Note, State};
use crate::push_record::object::PUSH_SECRETS;

pub(super) struct Case<'a> {
    pub(super) shared: &'a Shared,
    pub(super) key: &'a ObjectKey,
    pub(super) object: &'a Object,
    pub(super) spec: StateSpec,
    pub(super) state: State,
    /// Where the credential was delivered. `None` if the state has neither a note nor an owner.
    pub(super) holder: Option<Holder>,
}

impl<'a> Case<'a> {
    pub(super) fn new(shared: &'a Shared, key: &'a ObjectKey, object: &'a Object) -> Self {
        let state = State::of(object);
        let holder = state.holder.clone().or_else(|| holder_by_owner(shared, key, object));
        Self { shared, key, object, spec: eso::decode_partly(&object.spec), state, holder }
    }

    /// The key of another object of its namespace.
    pub(super) fn beside(&self, name: &str) -> ObjectKey {
        ObjectKey::new(&self.key.namespace, name)
    }

    /// The generator as it was at the issue. `None` if its kind is unknown.
    pub(super) fn issuer(&self) -> Option<Resolved> {
        Resolved::recorded(self.shared, &self.spec.resource)
    }

    /// The ExternalSecrets that have issued the credential or write its destination, and are not being deleted.
    pub(super) async fn writers(&self) -> Vec<Arc<ExternalSecret>> {
        let cache = &self.shared.caches.external_secrets;
        cache.wait_synced().await;
        cache.select(&self.key.namespace, |_, object| {
            let is_related =
                object.uid == self.state.issuer() || self.holder == Some(Holder::target_of(object));
            (is_related && !object.deleting).then(|| object.clone())
        })
    }

    /// The generators that those use, or without any the one that has issued the credential.
    pub(super) async fn generators(&self) -> Vec<GeneratorRef> {
        let writers = self.writers().await;
        let specs = writers.iter().filter_map(|it| it.spec.as_ref().ok());
        let mut references = Vec::from_iter(specs.flat_map(|it| it.generators()).map(|(_, it)| it.clone()));
        if references.is_empty() {
            references.extend(Note::of(self.object).and_then(|it| it.generator).map(GeneratorRef::from));
        }
        references
    }

    /// The one of these that has taken the place of `issuer`, if it can act on this credential.
    pub(super) async fn present(&self, issuer: &Resolved) -> Result<Option<(Relation, Resolved)>, ApiError> {
        let mut moved = None;
        // Most kinds cannot compare their specs, and so cost no request.
        if issuer.relation(issuer) == Relation::Unrelated {
            return Ok(None);
        }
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

    /// The time until `garbageCollectionDeadline`.
    pub(super) fn time_left(&self) -> Option<Duration> {
        Some(schedule::span(self.shared.clock.now(), self.state.deadline?))
    }

    pub(super) fn warn(&self, reason: &'static str, why: &str) {
        let about = object::reference(&GENERATOR_STATES, self.key, &self.state.uid);
        self.shared.recorder.record(&about, Severity::Warning, reason, why);
    }

    pub(super) async fn set_finalizer(&self, wanted: bool) -> Result<Outcome, ApiError> {
        let others = self.object.metadata.finalizers.iter().flatten().filter(|name| *name != FINALIZER);
        let finalizers: Vec<&str> = others.map(String::as_str).chain(wanted.then_some(FINALIZER)).collect();
        self.patch(json!({"metadata": {"finalizers": finalizers}})).await.map(|()| Outcome::Done)
    }

    /// Fails if the state has changed since it was read.
    pub(super) async fn patch(&self, mut patch: Json) -> Result<(), ApiError> {
        patch["metadata"]["resourceVersion"] = json!(self.object.metadata.resource_version);
        let api = &self.shared.api;
        api.merge_patch::<IgnoredAny>(&GENERATOR_STATES, self.key, "", &patch, FIELD_MANAGER).await.map(drop)
    }
}

/// The holder of a state without a note, as ESO writes it.
fn holder_by_owner(shared: &Shared, key: &ObjectKey, object: &Object) -> Option<Holder> {
    let owner = object.metadata.owner_references.as_ref()?.first()?;
    if owner.kind == PUSH_SECRETS.kind {
        return Some(Holder::Stores);
    }
    match shared.caches.external_secrets.get(&ObjectKey::new(&key.namespace, &owner.name)) {
        Some(object) => Some(Holder::target_of(&object)),
        None => Some(Holder::Secret(owner.name.clone())),
    }
}
