//! Selects and opens the stores of one PushSecret, and expands its entries for each. It writes nothing.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use coffer_model::eso::push_secret::{Entry, StoreRef, store_id};
use coffer_model::eso::store::StoreKey;
use coffer_providers::budget::Budget;
use coffer_providers::contract::{SecretMap, SourceSecret};
use coffer_resolver::stores::Store;
use coffer_template::Meter;
use tokio_util::sync::CancellationToken;

use super::remote::Remote;
use crate::context::view::View;
use crate::push_record::address::Location;
use crate::push_record::entries::{self, Write};
use crate::push_record::error::Error;
use crate::push_record::ledger::Receipt;
use crate::push_record::object::PushSecret;

/// The stores that one PushSecret selects, and the connections that one reconcile has opened.
pub(super) struct Stores<'a> {
    pub(super) view: &'a View,
    pub(super) object: Arc<PushSecret>,
    pub(super) stop: &'a CancellationToken,
    /// The stores of this operator's class that the spec selects.
    pub(super) selected: Vec<Arc<Store>>,
    /// Why some stores of the spec cannot be used.
    pub(super) errors: Vec<Error>,
    /// The index of a label selector that matches no store.
    pub(super) unmatched: Option<usize>,
    opened: HashMap<String, Result<Arc<Remote>, Error>>,
}

impl<'a> Stores<'a> {
    pub(super) fn select(view: &'a View, object: Arc<PushSecret>, stop: &'a CancellationToken) -> Self {
        let mut all = BTreeMap::new();
        let mut errors = Vec::new();
        let mut unmatched = None;
        for (index, reference) in object.spec.iter().flat_map(|spec| &spec.secret_store_refs).enumerate() {
            match resolve(view, &object.meta.namespace, reference) {
                Ok(found) if found.is_empty() => unmatched = unmatched.or(Some(index)),
                Ok(found) => all.extend(found.into_iter().map(|store| (store.key.clone(), store))),
                Err(error) => errors.push(error),
            }
        }
        if all.is_empty() && unmatched.is_some() {
            errors.push(Error::NoStore);
        }

        let (deleting, selected): (Vec<_>, Vec<_>) =
            all.values().filter(|it| view.is_ours(it)).cloned().partition(|it| it.deleting);
        // Without an error its entries would count as removed, although the spec still wants them.
        errors.extend(deleting.iter().map(|store| Error::StoreDeleting(store_id(&store.key))));

        for (index, rule) in object.spec.iter().flat_map(|spec| &spec.data_to).enumerate() {
            if let Some(target @ StoreRef { name: None, .. }) = &rule.store_ref
                && !selected.is_empty()
                && !all.values().any(|store| target.matches_labels(&store.key, &store.labels))
            {
                errors.push(Error::invalid(format!(
                    "dataTo[{index}]: labelSelector does not match any store in secretStoreRefs"
                )));
            }
        }
        Self { view, object, stop, selected, errors, unmatched, opened: HashMap::new() }
    }

    /// The store that a receipt calls `id`.
    pub(super) fn get(&self, id: &str) -> Option<Arc<Store>> {
        self.view.store(&self.object.store_key(id))
    }

    /// Whether `receipt` is left to the operator of another controller class.
    pub(super) fn is_other_class(&self, receipt: &Receipt) -> bool {
        self.get(&receipt.store).is_some_and(|store| !self.view.is_ours(&store))
    }

    /// Opens the store `id` once per reconcile. A failure is cached too.
    pub(super) async fn open(&mut self, id: &str) -> Result<Arc<Remote>, Error> {
        if let Some(known) = self.opened.get(id) {
            return known.clone();
        }
        let key = self.object.store_key(id);
        let remote = Box::pin(Remote::open(self.view, &key, &self.object.meta, self.stop)).await;
        let remote = remote.map(Arc::new).map_err(|error| Error::Client(key.name.clone(), Box::new(error)));
        self.opened.insert(id.to_owned(), remote.clone());
        remote
    }

    /// The address to which the store `id` now leads `entry`.
    pub(super) async fn locate(&mut self, id: &str, entry: &Entry) -> Result<Location, Error> {
        self.open(id).await?.locate(entry).await
    }

    /// Opens a store that leads to the address of `receipt`, preferably its own. If none does, it returns the error
    /// of the receipt's own store, or `None` if that merely leads elsewhere.
    pub(super) async fn route(&mut self, receipt: &Receipt) -> Result<Option<Arc<Remote>>, Error> {
        let mut result = Ok(None);
        let mut ids = vec![receipt.store.clone()];
        ids.extend(self.selected.iter().map(|it| store_id(&it.key)).filter(|id| *id != receipt.store));
        for id in ids {
            match self.locate(&id, &receipt.entry).await {
                Ok(at) if receipt.location.as_ref() == Some(&at) => return self.open(&id).await.map(Some),
                Err(error) if id == receipt.store => result = Err(error),
                _ => {}
            }
        }
        result
    }

    /// The entries for `source` in `store`, each with the source as the provider receives it.
    pub(super) async fn entries(
        &self,
        store: &Arc<Store>,
        source: &Arc<SourceSecret>,
    ) -> Result<Vec<(Entry, Arc<SourceSecret>)>, Error> {
        let spec = self.object.spec.clone()?;
        let engine = self.view.resolver.engine.clone();
        let store = store.clone();
        let input = source.clone();
        let expand = move |meter: &Meter| -> Result<Vec<(Entry, Option<SecretMap>)>, Error> {
            let is_target = |target: &StoreRef| target.means(&store.key, &store.labels);
            let writes = entries::expand(&spec, &input.data, &is_target, &engine.with_meter(meter));
            Ok(writes?.into_iter().map(Write::detach).collect())
        };
        let writes = Budget::current().run(expand).await??;
        let with_data = |data| Arc::new(SourceSecret { data, ..SourceSecret::clone(source) });
        Ok(writes
            .into_iter()
            .map(|(entry, own)| (entry, own.map_or_else(|| source.clone(), with_data)))
            .collect())
    }

    /// The entries that `source` probably has in `store`, if only some of its keys are known. Each `dataTo` rule with a
    /// remote key is included, because any of them may match.
    pub(super) async fn likely_entries(
        &self,
        store: &Arc<Store>,
        source: &Arc<SourceSecret>,
    ) -> Result<Vec<(Entry, Arc<SourceSecret>)>, Error> {
        let mut entries = self.entries(store, source).await?;
        for rule in self.object.spec.iter().flat_map(|spec| &spec.data_to) {
            let is_target = rule.store_ref.as_ref().is_some_and(|it| it.means(&store.key, &store.labels));
            let bundle = rule.bundle().filter(|it| is_target && entries.iter().all(|(entry, _)| entry != it));
            entries.extend(bundle.map(|entry| (entry, source.clone())));
        }
        Ok(entries)
    }
}

/// The stores that one entry of `secretStoreRefs` names or selects.
fn resolve(view: &View, namespace: &str, reference: &StoreRef) -> Result<Vec<Arc<Store>>, Error> {
    let Some(selector) = &reference.label_selector else {
        let name = reference.name.as_ref().ok_or_else(|| Error::invalid("refStore Name must be provided"))?;
        let key = StoreKey::new(reference.is_cluster(), namespace, &name.0);
        return Ok(vec![view.resolver.existing_store(&key)?]);
    };
    selector.valid().map_err(|error| Error::invalid(format!("could not convert labels: {error}")))?;
    let caches = &view.caches;
    let (cache, namespace) = if reference.is_cluster() {
        (&caches.cluster_stores, "")
    } else {
        (&caches.secret_stores, namespace)
    };
    Ok(cache.select(namespace, |_, store| selector.matches(&store.labels).then(|| store.clone())))
}
