//! One push or cleanup of a PushSecret.

use std::collections::BTreeMap;
use std::sync::Arc;

use coffer_providers::contract::SourceSecret;

use super::remote::{Locks, Remote};
use super::source::{self, Found};
use super::spec::{Pushed, Spec, StoreRef, store_id, store_key};
use super::{PushSecret, entries};
use crate::TemplateSources;
use crate::shared::Shared;
use crate::store::StoreKey;
use crate::store::spec::Store;

pub(super) const SOURCE_DELETED: &str = "SourceDeleted";

pub(super) enum Finished {
    Pushed,
    SourceDeleted,
    /// No store or generator of this operator's class is involved.
    Skipped,
}

/// Errors are messages for the Ready condition.
pub(super) struct Attempt<'a> {
    pub(super) shared: &'a Arc<Shared>,
    pub(super) locks: &'a Locks,
    pub(super) object: &'a PushSecret,
    /// The entries that are in the stores. It stays accurate when a step fails.
    pub(super) pushed: Pushed,
}

impl Attempt<'_> {
    pub(super) async fn push(&mut self, spec: &Spec) -> Result<Finished, String> {
        let (shared, meta) = (self.shared, &self.object.meta);
        // Stores come first, so that a generator never runs without a destination.
        let stores = self.stores(spec)?;
        if stores.is_empty() {
            return Ok(Finished::Skipped);
        }
        let mut secrets = match source::read(shared, meta, &spec.selector).await {
            Ok(Found::Secrets(secrets)) => secrets,
            Ok(Found::OtherClass) => return Ok(Finished::Skipped),
            Ok(Found::Absent) => return self.source_absent().await,
            Err(error) => return Err(self.source_failed(&error)),
        };
        if let Some(template) = &spec.template {
            let sources = TemplateSources::load(&shared.api, &meta.namespace, template).await?;
            for secret in &mut secrets {
                source::apply_template(secret, template, &sources, &shared.engine)?;
            }
        }
        let (mut current, mut result) = (Pushed::new(), Ok(()));
        for store in &stores {
            // A failing store does not keep the values from the others.
            result = result.and(self.push_to(store, spec, &secrets, &mut current).await);
        }
        for (store, entries) in &current {
            self.pushed.entry(store.clone()).or_default().extend(entries.clone());
        }
        result.map_err(|error| format!("set secret failed: {error}"))?;
        // As upstream, a selector that matches no Secret deletes nothing.
        if self.object.deletes() && !secrets.is_empty() {
            self.delete_except(&current).await.map_err(|error| deletion_failed(&error))?;
        }
        let previous = std::mem::take(&mut self.pushed);
        current.extend(previous.into_iter().filter(|(store, _)| self.is_other_class(store)));
        self.pushed = current;
        Ok(Finished::Pushed)
    }

    /// Deletes everything that was pushed to stores of this operator's class.
    pub(super) async fn clean_up(&mut self) -> Result<(), String> {
        self.delete_except(&Pushed::new()).await.map_err(|error| deletion_failed(&error))
    }

    fn stores(&self, spec: &Spec) -> Result<Vec<Arc<Store>>, String> {
        let mut stores = BTreeMap::new();
        for reference in &spec.secret_store_refs {
            stores.extend(self.resolve(reference)?.into_iter().map(|store| (store.key.clone(), store)));
        }
        let is_active = |store: &Arc<Store>| !store.deleting && self.shared.is_ours(store);
        for (index, rule) in spec.data_to.iter().enumerate() {
            if let Some(target @ StoreRef { name: None, .. }) = &rule.store_ref
                && stores.values().any(is_active)
                && !stores.values().any(|store| target.matches_labels(store))
            {
                return Err(format!(
                    "dataTo[{index}]: labelSelector does not match any store in secretStoreRefs"
                ));
            }
        }
        Ok(stores.into_values().filter(is_active).collect())
    }

    fn resolve(&self, reference: &StoreRef) -> Result<Vec<Arc<Store>>, String> {
        let (caches, namespace) = (&self.shared.caches, self.object.meta.namespace.as_str());
        let Some(selector) = &reference.label_selector else {
            let name = reference.name.as_ref().ok_or("refStore Name must be provided")?;
            return Ok(vec![self.shared.existing_store(&store_key(
                reference.is_cluster(),
                namespace,
                &name.0,
            ))?]);
        };
        selector.valid().map_err(|error| format!("could not convert labels: {error}"))?;
        let (cache, namespace) = if reference.is_cluster() {
            (&caches.cluster_stores, "")
        } else {
            (&caches.secret_stores, namespace)
        };
        Ok(cache.select(namespace, |_, store| selector.matches(&store.labels).then(|| store.clone())))
    }

    async fn push_to(
        &self,
        store: &Store,
        spec: &Spec,
        secrets: &[SourceSecret],
        current: &mut Pushed,
    ) -> Result<(), String> {
        let is_target = |target: &StoreRef| {
            if target.name.is_some() { target.matches_name(store) } else { target.matches_labels(store) }
        };
        for secret in secrets {
            let written = current.entry(store_id(&store.key)).or_default();
            let remote = self.open(&store.key, &store.key.name).await?;
            let writes = entries::expand(spec, &secret.data, &is_target, &self.shared.engine)?;
            for write in writes {
                remote.write(secret, &write, spec.update_policy).await?;
                written.insert(write.entry.id(), write.entry);
            }
        }
        Ok(())
    }

    async fn source_absent(&mut self) -> Result<Finished, String> {
        let reported =
            self.object.status.conditions.iter().any(|condition| condition.reason == SOURCE_DELETED);
        if !self.object.deletes() || self.pushed.is_empty() && !reported {
            return Err(self.source_failed("the Secret does not exist"));
        }
        let deleted = self.delete_except(&Pushed::new()).await;
        deleted.map_err(|error| format!("failed to cleanup provider secrets: {error}"))?;
        Ok(Finished::SourceDeleted)
    }

    /// Upstream's condition omits the cause, so it goes to the log.
    fn source_failed(&self, error: &str) -> String {
        tracing::warn!(push_secret = %self.object.meta.key(), error, "could not read the source of a PushSecret");
        "could not get source secret".to_owned()
    }

    async fn delete_except(&mut self, keep: &Pushed) -> Result<(), String> {
        for (store, entries) in self.pushed.clone() {
            if self.is_other_class(&store) {
                continue;
            }
            let (key, kept) = (self.key_of(&store), keep.get(&store));
            for (id, entry) in
                entries.iter().filter(|(id, _)| !kept.is_some_and(|kept| kept.contains_key(*id)))
            {
                self.open(&key, &store).await?.delete(entry).await?;
                self.pushed.entry(store.clone()).or_default().remove(id);
            }
            if kept.is_none() {
                self.pushed.remove(&store);
            }
        }
        Ok(())
    }

    async fn open<'a>(&'a self, key: &'a StoreKey, label: &str) -> Result<Remote<'a>, String> {
        let remote = Remote::open(self.shared, self.locks, key, &self.object.meta.namespace).await;
        remote.map_err(|error| format!("could not get secrets client for store {label}: {error}"))
    }

    fn key_of(&self, store_id: &str) -> StoreKey {
        let (kind, name) = store_id.split_once('/').unwrap_or_default();
        store_key(kind == "ClusterSecretStore", &self.object.meta.namespace, name)
    }

    fn is_other_class(&self, store_id: &str) -> bool {
        self.shared.store(&self.key_of(store_id)).is_some_and(|store| !self.shared.is_ours(&store))
    }
}

fn deletion_failed(error: &str) -> String {
    format!("Failed to Delete Secrets from Provider: {error}")
}
