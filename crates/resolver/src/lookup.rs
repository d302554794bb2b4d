//! What the resolver needs to know about the cluster.

use std::collections::HashMap;
use std::sync::Arc;

use coffer_model::eso::store::StoreKey;
use coffer_model::{Labels, Object};
use coffer_runtime::api::{Api, ApiError, NAMESPACES, ObjectKey, Resource};

use crate::spec::ExternalSecret;
use crate::stores::Store;
use crate::{CLUSTER_SECRET_STORES, SECRET_STORES};

/// Objects that are already in memory. No method sends a request.
pub trait Lookup: Send + Sync {
    /// The store, if it exists.
    fn store(&self, key: &StoreKey) -> Option<Arc<Store>>;

    /// The labels of a namespace, if it exists.
    fn namespace_labels(&self, name: &str) -> Option<Arc<Labels>>;

    /// The UID of a namespace, if it is known. It distinguishes a recreated namespace from the earlier one, whose
    /// cached credentials it must not get.
    fn namespace_uid(&self, _name: &str) -> Option<String> {
        None
    }

    /// The resource version of a Secret. While it stays the same, the Secret is not read again for a login.
    fn secret_version(&self, key: &ObjectKey) -> Option<String>;
}

/// The objects that one ExternalSecret needs, each read once.
#[derive(Default)]
pub struct Snapshot {
    stores: HashMap<StoreKey, Arc<Store>>,
    namespaces: HashMap<String, Arc<Labels>>,
}

impl Snapshot {
    /// Reads the stores of `owner` and, if one has conditions, its namespace. A missing store is left out, and fails
    /// when it is used.
    pub(crate) async fn read(api: &Api, owner: &ExternalSecret) -> Result<Self, ApiError> {
        let mut snapshot = Self::default();
        for key in owner.stores() {
            let resource = if key.cluster { CLUSTER_SECRET_STORES } else { SECRET_STORES };
            let name = ObjectKey::new(&key.namespace, &key.name);
            let mut object: Option<Object> = api.get(&resource, &name).await?;
            if object.is_none() {
                object = api.get(&Resource { version: "v1beta1", ..resource }, &name).await?;
            }
            if let Some(store) = object.and_then(|object| Store::of(&object, key.cluster)) {
                snapshot.stores.insert(key, Arc::new(store));
            }
        }

        let namespace = &owner.key.namespace;
        if snapshot.stores.values().any(|store| store.restricts_namespaces())
            && let Some(object) = api.get::<Object>(&NAMESPACES, &ObjectKey::new("", namespace)).await?
        {
            let labels = object.metadata.labels.unwrap_or_default();
            snapshot.namespaces.insert(namespace.clone(), Arc::new(labels));
        }
        Ok(snapshot)
    }
}

impl Lookup for Snapshot {
    fn store(&self, key: &StoreKey) -> Option<Arc<Store>> {
        self.stores.get(key).cloned()
    }

    fn namespace_labels(&self, name: &str) -> Option<Arc<Labels>> {
        self.namespaces.get(name).cloned()
    }

    fn secret_version(&self, _: &ObjectKey) -> Option<String> {
        None
    }
}
