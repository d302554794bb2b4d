//! Decides whether a namespace may use a store, for reads and for pushes.

use std::sync::Arc;

use coffer_model::eso::store::{Namespaces, StoreKey};

use super::Store;
use super::store::any_admits;
use crate::{Error, ErrorKind, Resolver};

impl Resolver {
    /// Whether a store or generator of this controller class is for this resolver.
    pub fn accepts_class(&self, class: &str) -> bool {
        class.is_empty() || self.controller_class.as_deref().is_none_or(|own| own == class)
    }

    /// The store, or ESO's error that it does not exist.
    pub fn existing_store(&self, key: &StoreKey) -> Result<Arc<Store>, Error> {
        let (kind, name) = (key.kind(), &key.name);
        self.lookup.store(key).ok_or_else(|| {
            unusable(format!("could not get {kind} {name:?}, {kind}.external-secrets.io {name:?} not found"))
        })
    }

    /// Whether one of the `conditions` of a ClusterGenerator admits `namespace`.
    pub fn admits(&self, conditions: &[Namespaces], namespace: &str) -> Result<bool, Error> {
        let labels = self.lookup.namespace_labels(namespace);
        let labels =
            labels.ok_or_else(|| unusable(format!("failed to get a namespace {namespace:?}: not found")))?;
        any_admits(conditions, &labels, namespace)
    }

    /// The store, if it has this resolver's class and its conditions admit `namespace`.
    pub fn usable_store(&self, key: &StoreKey, namespace: &str) -> Result<Arc<Store>, Error> {
        let store = self.existing_store(key).map_err(|error| self.with_other_kind(error, key, namespace))?;
        if !self.accepts_class(&store.class) {
            return Err(unusable("can not reference unmanaged store".to_owned()));
        }
        if store.restricts_namespaces() {
            let labels = self.lookup.namespace_labels(namespace);
            let labels = labels
                .ok_or_else(|| unusable(format!("failed to get a namespace {namespace:?}: not found")))?;
            if !store.admits(&labels, namespace)? {
                let name = &key.name;
                return Err(unusable(format!(
                    "using cluster store {name:?} is not allowed from namespace {namespace:?}: denied by spec.condition"
                )));
            }
        }
        Ok(store)
    }

    /// Adds a remedy to the `error` about a missing store, if a store of the other kind has its name.
    fn with_other_kind(&self, error: Error, key: &StoreKey, namespace: &str) -> Error {
        let other = StoreKey::new(!key.cluster, namespace, &key.name);
        if self.lookup.store(&other).is_none() {
            return error;
        }
        let kind = other.kind();
        unusable(format!("{error}; a {kind} has that name, so set kind: {kind} in the reference"))
    }

    /// The store for a read from `namespace`. It has to have this resolver's class and admit the namespace, and also be
    /// ready if the resolver requires that.
    pub(crate) fn readable_store(&self, key: &StoreKey, namespace: &str) -> Result<Arc<Store>, Error> {
        let store = self.usable_store(key, namespace)?;
        if self.requires_ready_stores && !store.is_ready() {
            return Err(unusable(format!("{} {:?} is not ready", key.kind(), key.name)));
        }
        Ok(store)
    }
}

pub(super) fn unusable(message: String) -> Error {
    Error::new(ErrorKind::StoreUnusable, message)
}
