//! Decides whether a namespace may use a store, for reads and for pushes.

use std::sync::Arc;

use coffer_model::eso::store::StoreKey;
use coffer_runtime::api::ObjectKey;

use super::spec::Store;
use crate::shared::Shared;

impl Shared {
    /// The store, or upstream's message that it does not exist.
    pub(crate) fn existing_store(&self, key: &StoreKey) -> Result<Arc<Store>, String> {
        let (kind, name) = (key.kind(), &key.name);
        self.store(key).ok_or_else(|| {
            format!("could not get {kind} {name:?}, {kind}.external-secrets.io {name:?} not found")
        })
    }

    /// The store, if it has this operator's class and its conditions admit `namespace`.
    pub(crate) fn usable_store(&self, key: &StoreKey, namespace: &str) -> Result<Arc<Store>, String> {
        let store = self.existing_store(key)?;
        if !self.is_ours(&store) {
            return Err("can not reference unmanaged store".to_owned());
        }
        if key.cluster && !store.admits.is_empty() {
            let labels = self.caches.namespaces.get(&ObjectKey::new("", namespace));
            let labels =
                labels.ok_or_else(|| format!("failed to get a namespace {namespace:?}: not found"))?;
            if !store.admits(&labels, namespace)? {
                let name = &key.name;
                return Err(format!(
                    "using cluster store {name:?} is not allowed from namespace {namespace:?}: denied by spec.condition"
                ));
            }
        }
        Ok(store)
    }
}
