//! What the operator keeps of the cluster's objects.
//!
//! Of Secrets, it keeps only the metadata, except for those that hold a store's credentials.

use std::collections::HashMap;
use std::sync::Arc;

use coffer_model::annotations::credentials::Credentials;
use coffer_model::annotations::{MANAGED_LABEL, OWNER_LABEL};
use coffer_model::eso::store::StoreKey;
use coffer_model::{Labels, Object};
use coffer_resolver::Lookup;
use coffer_resolver::spec::ExternalSecret;
use coffer_resolver::stores::Store;
use coffer_runtime::api::ObjectKey;
use coffer_runtime::informer::{Change, Informer, Kept};
use coffer_template::Engine;
use coffer_trace::holders::nearby;
use parking_lot::Mutex;

use crate::api::wire;
use crate::credential::ledger::record::Record;
use crate::internal::Lifetime;

/// The caches that all controllers read. In the operator, watches keep them current. In `coffer operator plan`, one
/// list fills them.
#[derive(Default)]
pub(crate) struct Caches {
    pub(crate) external_secrets: Arc<Informer<ExternalSecret>>,
    pub(crate) secret_stores: Arc<Informer<Store>>,
    pub(crate) cluster_stores: Arc<Informer<Store>>,
    /// Metadata of every Secret, never a value.
    pub(crate) secrets: Arc<Informer<SecretMeta>>,
    /// Stays empty while the CRD is not installed.
    pub(crate) generator_states: Arc<Informer<Record>>,
    pub(crate) namespaces: Arc<Informer<NamespaceMeta>>,
    /// The ExternalSecrets as they were before an edit that has not synced yet.
    before_edits: Mutex<HashMap<ObjectKey, Arc<ExternalSecret>>>,
}

/// What the operator keeps of each namespace.
pub(crate) struct NamespaceMeta {
    uid: String,
    pub(crate) labels: Arc<Labels>,
    /// Whether it has the finalizer of a ClusterExternalSecret.
    pub(crate) has_parent_finalizer: bool,
}

/// The error for a cache that may lack changes, and so cannot prove that nothing needs a value. It names the
/// resource.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the operator's watch of {0} is interrupted, so it may have missed a change")]
pub(crate) struct Stale(&'static str);

impl Stale {
    pub(crate) fn check<T>(plural: &'static str, cache: &Informer<T>) -> Result<(), Self> {
        if cache.is_stale() { Err(Self(plural)) } else { Ok(()) }
    }
}

impl From<Stale> for coffer_runtime::api::ApiError {
    fn from(stale: Stale) -> Self {
        Self::unreachable(stale.to_string())
    }
}

impl Caches {
    /// Fails unless the caches that show who reads and writes a value are current.
    pub(crate) fn require_current(&self) -> Result<(), Stale> {
        self.require_current_writers()?;
        Stale::check("secretstores", &self.secret_stores)?;
        Stale::check("clustersecretstores", &self.cluster_stores)
    }

    /// Fails unless the caches that show who writes a Secret are current.
    pub(crate) fn require_current_writers(&self) -> Result<(), Stale> {
        Stale::check("externalsecrets", &self.external_secrets)?;
        Stale::check("secrets", &self.secrets)
    }
}

/// What the operator keeps of each Secret in the cluster: never a value.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct SecretMeta {
    pub(crate) uid: String,
    pub(crate) managed: bool,
    /// The value of the label that names the ExternalSecret which created the Secret, or "".
    pub(crate) created_by: String,
    /// The UID of the controller owner, or "".
    pub(crate) controller: String,
    /// How long the Secret is kept, if it is one that the operator keeps for itself.
    pub(crate) lifetime: Option<Box<Lifetime>>,
    /// Whether it records credentials that expire or get revoked.
    pub(crate) has_credentials: bool,
    /// The Secret of which it declares itself a mirror.
    pub(crate) mirror_source: Option<Box<ObjectKey>>,
}

impl Lookup for Caches {
    fn store(&self, key: &StoreKey) -> Option<Arc<Store>> {
        let stores = if key.cluster { &self.cluster_stores } else { &self.secret_stores };
        stores.get(&ObjectKey::new(key.namespace.clone(), key.name.clone()))
    }

    fn namespace_labels(&self, name: &str) -> Option<Arc<Labels>> {
        self.namespaces.get(&ObjectKey::new("", name)).map(|it| it.labels.clone())
    }

    fn namespace_uid(&self, name: &str) -> Option<String> {
        self.namespaces.get(&ObjectKey::new("", name)).map(|it| it.uid.clone())
    }

    fn secret_version(&self, key: &ObjectKey) -> Option<String> {
        self.secrets.get_versioned(key).map(|(version, _)| version)
    }
}

impl Caches {
    /// `object` with the spec of its last sync, if it was edited since then and this process has seen that.
    pub(crate) fn last_synced(&self, object: &ExternalSecret) -> Option<Arc<ExternalSecret>> {
        self.before_edits.lock().get(&object.key).filter(|it| is_last_synced(it, object)).cloned()
    }

    /// Caches the last synced version of an ExternalSecret that was edited, until the edit has synced too.
    pub(crate) fn note_edit(&self, Change { key, old, new }: &Change<'_, ExternalSecret>) {
        let mut all = self.before_edits.lock();
        let mut earlier = all.remove(*key).into_iter().chain(old.clone());
        let synced = new.as_ref().and_then(|new| earlier.find(|it| is_last_synced(it, new)));
        if let Some(synced) = synced {
            all.insert(synced.key.clone(), synced);
        }
    }

    /// Converts an ExternalSecret into its cache entry. It shares the parsed spec with the cached copy, if that has
    /// the same generation.
    pub(crate) fn keep_external_secret(
        &self,
        object: Object,
        engine: &Engine,
    ) -> Option<Kept<ExternalSecret>> {
        let metadata = &object.metadata;
        let key =
            ObjectKey::new(metadata.namespace.as_deref().unwrap_or_default(), metadata.name.as_deref()?);
        let object = ExternalSecret::new(object, self.external_secrets.get(&key).as_deref(), Some(engine))?;
        Some(Kept { key, resource_version: object.resource_version.clone(), object })
    }
}

fn is_last_synced(earlier: &ExternalSecret, present: &ExternalSecret) -> bool {
    earlier.uid == present.uid
        && earlier.generation != present.generation
        && present.status.synced_generation() == Some(earlier.generation)
}

pub(crate) fn keep_store(object: Object) -> Option<Kept<Store>> {
    let store = Store::of(&object, object.metadata.namespace.as_deref().is_none_or(str::is_empty))?;
    wire::keep(object, store)
}

pub(crate) fn keep_secret(mut object: Object) -> Option<Kept<SecretMeta>> {
    let owners = object.metadata.owner_references.take().unwrap_or_default();
    let mirror_source = nearby::mirror_source(&mut object.metadata).map(Box::new);
    let meta = SecretMeta {
        uid: object.metadata.uid.take().unwrap_or_default(),
        managed: object.label(MANAGED_LABEL) == "true",
        created_by: object.label(OWNER_LABEL).to_owned(),
        lifetime: Lifetime::of(&object.metadata).map(Box::new),
        has_credentials: Credentials::all(&object.metadata).any(|record| record.has_deadline()),
        mirror_source,
        controller: owners
            .into_iter()
            .find(|owner| owner.controller == Some(true))
            .map(|owner| owner.uid)
            .unwrap_or_default(),
    };
    wire::keep(object, meta)
}

/// Whether a namespace's finalizer is that of a ClusterExternalSecret, whose name follows the prefix.
pub(crate) fn is_parent_finalizer(finalizer: impl AsRef<str>) -> bool {
    finalizer.as_ref().starts_with("externalsecrets.external-secrets.io/ces-")
}

pub(crate) fn keep_namespace(mut object: Object) -> Option<Kept<NamespaceMeta>> {
    let labels = object.metadata.labels.take().unwrap_or_default();
    let uid = object.metadata.uid.take().unwrap_or_default();
    let has_parent_finalizer = object.metadata.finalizers.iter().flatten().any(is_parent_finalizer);
    wire::keep(object, NamespaceMeta { uid, labels: Arc::new(labels), has_parent_finalizer })
}
