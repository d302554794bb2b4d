//! The objects that work only in a trusted namespace. The operator warns about each once, and the plan lists them.

use std::collections::BTreeMap;

use coffer_model::ObjectRef;
use coffer_providers::contract::Author;
use coffer_providers::reliance::Reliance;
use coffer_resolver::SECRET_STORES;
use coffer_resolver::stores::Store;
use coffer_runtime::api::ObjectKey;
use coffer_runtime::events::{Recorder, Reference, Severity};
use parking_lot::Mutex;
use serde::Serialize;
use serde_json::Value as Json;

use crate::object;
use crate::view::View;

/// No watch reports the deletion of a generator. With more objects than this, the operator starts to warn again.
const MAX_WARNED: usize = 50_000;

/// An object that relies on the trust in its namespace.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct ReliantObject {
    /// Its namespace.
    pub namespace: String,
    /// Its kind.
    pub kind: String,
    /// Its name.
    pub name: String,
    /// The field and the remedy.
    pub detail: String,
    /// Whether its namespace is isolated, so that it does not work.
    pub isolated: bool,
}

/// The [`ReliantObject`]s among the objects that have been read.
#[derive(Default)]
pub(crate) struct ReliantObjects {
    /// Gets the warnings, if they are wanted.
    pub(crate) recorder: Option<Recorder>,
    found: Mutex<BTreeMap<ObjectRef, ReliantObject>>,
}

impl ReliantObjects {
    pub(crate) fn all(&self) -> Vec<ReliantObject> {
        let mut all = Vec::from_iter(self.found.lock().values().cloned());
        all.sort_by(|one, other| one.namespace.cmp(&other.namespace));
        all
    }
}

impl View {
    pub(crate) fn is_isolated(&self, namespace: &str) -> bool {
        self.resolver.connections.author_in(namespace) == Author::Isolated
    }

    /// Returns whether `store` sends the identity of this process to an address that a namespace has chosen.
    pub(crate) async fn note_store(&self, store: &Store) -> bool {
        let Some((kind, spec)) = store.provider.as_ref().ok().filter(|_| !store.key.cluster) else {
            return false;
        };
        let key = ObjectKey::new(&store.key.namespace, &store.key.name);
        let reliance = self.note_spec(&object::reference(&SECRET_STORES, &key, &store.uid), kind, spec).await;
        reliance.is_some_and(|it| it.exposes_identity(kind, spec)) && !self.is_isolated(&key.namespace)
    }

    /// For the SecretStore or the generator `about`.
    pub(crate) async fn note_spec(&self, about: &Reference, kind: &str, spec: &Json) -> Option<Reliance> {
        let (_, context) = self.resolver.connections.generator_context(&about.namespace);
        let reliance = Reliance::of(kind, spec, &context).await?;
        let own = match reliance {
            Reliance::Identity(_) => "give it a login of the namespace",
            _ => "name another address",
        };
        let shared = if about.kind == SECRET_STORES.kind { "ClusterSecretStore" } else { "ClusterGenerator" };
        self.note_reliance(about, format!("{reliance}; {own}, or use a {shared}"));
        Some(reliance)
    }

    pub(crate) fn note_reliance(&self, about: &Reference, detail: String) {
        let Reference { kind, namespace, name, .. } = about.clone();
        let key = ObjectRef::new(&kind, &namespace, &name);
        let object = ReliantObject { isolated: self.is_isolated(&namespace), namespace, kind, name, detail };

        let mut found = self.reliant_objects.found.lock();
        let is_new = found.insert(key, object.clone()).as_ref() != Some(&object);
        let Some(recorder) = &self.reliant_objects.recorder else { return };
        if MAX_WARNED < found.len() {
            found.clear();
        }
        // In an isolated namespace, the refusal says the same.
        if is_new && !object.isolated {
            let message = format!("it works only while its namespace is trusted: {}", object.detail);
            recorder.record(about, Severity::Warning, "ReliesOnTrust", message);
        }
    }
}
