//! Resolves the stores, entries and addresses of one PushSecret. It writes nothing.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use coffer_model::eso::push_secret::{Entry, Spec, StoreRef, store_id};
use coffer_model::eso::store::StoreKey;
use coffer_providers::budget::Budget;
use coffer_providers::contract::{Found, SecretMap, SourceSecret};
use coffer_resolver::stores::Store;
use coffer_runtime::api::ObjectKey;
use coffer_template::Meter;
use tokio_util::sync::CancellationToken;

use super::PushSecret;
use super::batch::{Incomplete, Mixture};
use super::circle::Writer;
use super::entries::{self, Write};
use super::ledger::{Input, Key, Ledger, Location, Record};
use super::ownership::{Rules, Standing, differs};
use super::remote::{Remote, store_version};
use super::source::Versions;
use crate::view::View;

pub(super) struct Survey<'a> {
    pub(super) view: &'a View,
    pub(super) object: &'a PushSecret,
    pub(super) stop: &'a CancellationToken,
    /// A working copy, which stays accurate when a step fails or is cancelled.
    pub(super) ledger: Ledger,
    /// Of the sources, once they are read.
    pub(super) versions: Versions,
    /// Whether a push has found its sources, so that a stale record is that of a removed entry.
    pub(super) is_pushing: bool,
    /// Whether the PushSecret is being deleted, or its deletion is rehearsed.
    pub(super) is_ending: bool,
    /// Of the store that is being pushed to.
    pub(super) mixture: Mixture,
    /// The remote secrets of that store in which a property may have been rotated.
    pub(super) rotated: Incomplete,
    /// The values of that store which were found to stay.
    pub(super) staying: super::once::Staying,
    remotes: HashMap<String, Result<Arc<Remote>, String>>,
    writers: HashMap<String, Vec<Arc<Writer>>>,
}

impl<'a> Survey<'a> {
    pub(super) fn new(view: &'a View, object: &'a PushSecret, stop: &'a CancellationToken) -> Self {
        Self {
            view,
            object,
            stop,
            ledger: object.ledger.clone(),
            versions: Versions::new(),
            is_pushing: false,
            is_ending: object.meta.is_deleting(),
            mixture: Mixture::default(),
            rotated: Incomplete::default(),
            staying: Default::default(),
            remotes: HashMap::new(),
            writers: HashMap::new(),
        }
    }

    pub(super) fn input(&self, source: &SourceSecret) -> Input {
        let read =
            self.versions.get(&source.name).map(|it| (source.name.clone(), it.resource_version.clone()));
        let (secret, version) = read.unwrap_or_default();
        Input { secret, version, generation: self.object.meta.generation }
    }

    /// Whether the value of `record` is the one that `source` gives for its entry, whatever was edited since.
    pub(super) fn is_value_of(&self, record: &Record, source: &SourceSecret) -> bool {
        let entry = &record.entry;
        // The keys of a bundle depend on its dataTo rule.
        let is_plain = |spec: &Arc<Spec>| {
            spec.template.is_none() && (!entry.route.secret_key.is_empty() || spec.data.contains(entry))
        };
        self.object.spec.as_ref().is_ok_and(is_plain) && self.has_read(record, source)
    }

    /// Whether `source` is unchanged since the value of `record` was made from it.
    pub(super) fn has_read(&self, record: &Record, source: &SourceSecret) -> bool {
        let read = record.input.as_ref().zip(self.versions.get(&source.name));
        read.is_some_and(|(then, now)| then.secret == source.name && then.version == now.resource_version)
    }

    /// Notes that a push leaves what it has `found` at `at`. Generated values have a check of their own.
    pub(super) fn keep(&mut self, remote: &Remote, source: &SourceSecret, at: &Location, found: Found) {
        if self.object.origin.is_none() && differs(found) && remote.shows_changes() {
            self.mixture.keep(&source.name, at);
        }
    }

    /// The ExternalSecrets that have written the source Secret `name`.
    pub(super) fn writers_of(&mut self, name: &str) -> Vec<Arc<Writer>> {
        let key = ObjectKey::new(&self.object.meta.namespace, name);
        self.writers.entry(name.to_owned()).or_insert_with(|| Writer::all(self.view, &key)).clone()
    }

    /// The stores that this operator pushes to, and the errors of references that do not resolve.
    pub(super) fn stores(&self, spec: &Spec) -> (Vec<Arc<Store>>, Vec<String>) {
        let (mut stores, mut errors) = (BTreeMap::new(), Vec::new());
        for reference in &spec.secret_store_refs {
            match self.resolve(reference) {
                Ok(found) => stores.extend(found.into_iter().map(|store| (store.key.clone(), store))),
                Err(error) => errors.push(error),
            }
        }
        if stores.is_empty() && errors.is_empty() && !spec.secret_store_refs.is_empty() {
            errors.push("no store matches the labelSelector in secretStoreRefs".to_owned());
        }
        // Without an error its entries would count as removed, although the spec still wants them.
        for store in stores.values().filter(|store| store.deleting && self.view.is_ours(store)) {
            errors.push(format!(
                "{} is being deleted; under deletionPolicy None it goes and its values stay, and under Delete they \
                 are deleted once secretStoreRefs no longer selects it",
                store_id(&store.key)
            ));
        }
        let is_active = |store: &Arc<Store>| !store.deleting && self.view.is_ours(store);
        for (index, rule) in spec.data_to.iter().enumerate() {
            if let Some(target @ StoreRef { name: None, .. }) = &rule.store_ref
                && stores.values().any(is_active)
                && !stores.values().any(|store| target.matches_labels(&store.key, &store.labels))
            {
                errors.push(format!(
                    "dataTo[{index}]: labelSelector does not match any store in secretStoreRefs"
                ));
            }
        }
        (stores.into_values().filter(is_active).collect(), errors)
    }

    fn resolve(&self, reference: &StoreRef) -> Result<Vec<Arc<Store>>, String> {
        let (caches, namespace) = (&self.view.caches, self.object.meta.namespace.as_str());
        let Some(selector) = &reference.label_selector else {
            let name = reference.name.as_ref().ok_or("refStore Name must be provided")?;
            return Ok(vec![self.view.resolver.existing_store(&StoreKey::new(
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

    /// The writes of one source to one store. This renders the rewrites of dataTo.
    pub(super) async fn writes<'s>(
        &self,
        store: &Arc<Store>,
        source: &'s SourceSecret,
    ) -> Result<Vec<Write<'s>>, String> {
        let (spec, store, engine) =
            (self.object.spec.clone()?, store.clone(), self.view.resolver.engine.clone());
        let data = source.data.clone();
        let expand = move |meter: &Meter| -> Result<Vec<(Entry, Option<SecretMap>)>, String> {
            let is_target = |target: &StoreRef| target.means(&store.key, &store.labels);
            let writes = entries::expand(&spec, &data, &is_target, &engine.with_meter(meter))?;
            Ok(writes.into_iter().map(Write::detach).collect())
        };
        let writes = Budget::current().run(expand).await??;
        let attach = |(entry, own): (Entry, Option<SecretMap>)| Write {
            entry,
            data: own.map_or(Cow::Borrowed(&source.data), Cow::Owned),
        };
        Ok(writes.into_iter().map(attach).collect())
    }

    pub(super) async fn open(&mut self, store: &str) -> Result<Arc<Remote>, String> {
        if let Some(known) = self.remotes.get(store) {
            return known.clone();
        }
        let key = self.key_of(store);
        let remote = Remote::open(self.view, &key, &self.object.meta, self.stop).await;
        let failed = |error| format!("could not get secrets client for store {}: {error}", key.name);
        let remote = remote.map(Arc::new).map_err(failed);
        self.remotes.insert(store.to_owned(), remote.clone());
        remote
    }

    /// Gives legacy entries their addresses. One that fails stays unresolved, and is reported if it is needed.
    pub(super) async fn locate_legacy(&mut self) {
        let is_due = |record: &&Record| record.location.is_none() && !self.is_other_class(&record.store);
        let unresolved: Vec<Record> = self.ledger.records().filter(is_due).cloned().collect();
        for record in unresolved {
            if let Ok(location) = self.locate(&record.store, &record).await {
                self.ledger.remove(&record);
                let record = Record { location: Some(location), ..record };
                if self.ledger.get(&record.key()).is_none_or(|known| known.standing < record.standing) {
                    self.ledger.put(record);
                }
            }
        }
    }

    /// Where `store` leads the entry of `record` now.
    pub(super) async fn locate(&mut self, store: &str, record: &Record) -> Result<Location, String> {
        Ok(self.open(store).await?.locate(&record.entry).await?)
    }

    /// The stores that were edited and now lead elsewhere. After a complete push, one record of each is enough, and
    /// a store that fails is left for the next push to report.
    pub(super) async fn moved_stores(&mut self) -> BTreeSet<String> {
        let (has_failed, mut sampled, mut moved) =
            (self.object.has_failed(), BTreeSet::new(), BTreeSet::new());
        let current = self.records().filter(|record| !record.stale && record.location.is_some());
        let samples = current.filter(|record| sampled.insert(record.store.clone()) || has_failed);
        for record in Vec::from_iter(samples.cloned()) {
            if !moved.contains(&record.store)
                && self
                    .locate(&record.store, &record)
                    .await
                    .map_or(has_failed, |now| Some(now) != record.location)
            {
                moved.insert(record.store);
            }
        }
        moved
    }

    /// The stores that `spec` has come to select since the last push, as through a new label.
    pub(super) fn added_stores(&self, spec: &Spec) -> BTreeSet<String> {
        // A rule may match no key, and generated values must not be replaced again and again for it.
        let has_entries = |store: &Arc<Store>| {
            let mut targets = spec.data_to.iter().flat_map(|rule| &rule.store_ref);
            !spec.data.is_empty()
                || self.object.rotation.is_none() && targets.any(|it| it.means(&store.key, &store.labels))
        };
        let selected = self.stores(spec).0.into_iter().filter(has_entries).map(|it| store_id(&it.key));
        selected.filter(|id| self.ledger.records().all(|record| record.store != *id)).collect()
    }

    /// The edited stores that have none of the secrets that were written to them, as in another account. The
    /// ledger notes the others as checked.
    pub(super) async fn replaced_stores(&mut self) -> Result<BTreeSet<String>, String> {
        let is_unchecked = |record: &&Record| {
            let store = self.view.store(&self.key_of(&record.store)).filter(|store| !store.deleting);
            store.is_some_and(|store| record.store_version != Some(store_version(&store)))
        };
        let written = self.records().filter(|it| !it.stale && it.identity.is_some());
        let unchecked = Vec::from_iter(written.filter(is_unchecked).cloned());
        let mut replaced = BTreeSet::from_iter(unchecked.iter().map(|it| it.store.clone()));
        for record in &unchecked {
            if replaced.contains(&record.store) {
                let remote = self.open(&record.store).await?;
                let unknown = |error| format!("could not look for {}: {error}", record.describe());
                if remote.identity(&record.entry).await.map_err(unknown)? == record.identity {
                    replaced.remove(&record.store);
                    for record in unchecked.iter().filter(|it| it.store == remote.id).cloned() {
                        self.ledger
                            .put(Record { store_version: Some(remote.store_version.clone()), ..record });
                    }
                }
            }
        }
        Ok(replaced)
    }

    /// Whether `spec` selects the stores that have records, and each still leads to their addresses.
    pub(super) async fn is_as_recorded(&mut self, spec: &Spec) -> bool {
        let (stores, unresolved) = self.stores(spec);
        let selected: BTreeSet<String> = stores.iter().map(|store| store_id(&store.key)).collect();
        let recorded: BTreeSet<String> = self.records().map(|record| record.store.clone()).collect();
        unresolved.is_empty()
            && selected == recorded
            && self.moved_stores().await.is_empty()
            && self.replaced_stores().await.unwrap_or_default().is_empty()
    }

    /// Whether a current entry pushes the source key of the stale `record`, as after an edit of its remote key or store.
    pub(super) fn is_moved(&self, record: &Record) -> bool {
        !self.is_ending && self.ledger.continues(record)
    }

    /// Whether `record` may stay. It would keep its store from being deleted.
    pub(super) fn can_hold(&self, record: &Record) -> bool {
        self.view.store(&self.key_of(&record.store)).is_some_and(|store| !store.deleting)
    }

    /// Whether the push has read other Secrets than the source of `record`, which is not known to be deleted.
    pub(super) fn is_deselected(&self, record: &Record) -> bool {
        let name = record.input.as_ref().map_or("", |input| &input.secret);
        self.object.selects_by_label()
            && self.is_pushing
            && !self.versions.contains_key(name)
            && (record.is_restored()
                || self.view.caches.secrets.get(&ObjectKey::new(&self.object.meta.namespace, name)).is_some())
    }

    /// The stores of this PushSecret that lead to the address of `record`. There are none if its own store leads
    /// elsewhere, and it is an error if that is unknown.
    pub(super) async fn routes(&mut self, record: &Record) -> Result<Vec<Arc<Remote>>, String> {
        let listed = self.object.spec.iter().flat_map(|spec| self.stores(spec).0);
        let mut stores: BTreeSet<String> = listed.map(|store| store_id(&store.key)).collect();
        stores.extend(self.object.status.synced_push_secrets.keys().cloned());
        stores.insert(record.store.clone());
        let (mut routes, mut own_error) = (Vec::new(), None);
        for store in stores {
            match self.locate(&store, record).await {
                Ok(location) if record.location.as_ref() == Some(&location) => {
                    routes.push(self.open(&store).await?);
                }
                Err(error) if store == record.store => own_error = Some(error),
                _ => {}
            }
        }
        routes.sort_by_key(|remote| remote.id != record.store);
        match own_error {
            Some(error) if routes.is_empty() => Err(error),
            _ => Ok(routes),
        }
    }

    /// The records in the stores of this operator's class.
    pub(super) fn records(&self) -> impl Iterator<Item = &Record> {
        self.ledger.records().filter(|record| !self.is_other_class(&record.store))
    }

    /// A written value that is not `wanted`, if it may be the only copy of a generated one. Nothing shows that a
    /// value which was found at a wanted address is the same.
    pub(super) fn only_copy(&self, rules: Rules, wanted: &BTreeSet<Key>) -> Option<String> {
        let is_found =
            |record: &Record| record.standing == Standing::Skipped && wanted.contains(&record.key());
        let is_kept = self.object.origin.is_some() && rules.leaves_values();
        let is_unproven = self.object.deletes() && is_kept && self.records().any(is_found);
        let copy = self.dropped(wanted).next().filter(|_| is_unproven)?;
        Some(format!(
            "did not delete {} for now: it may be the only copy of a generated value",
            copy.describe()
        ))
    }

    /// The values that may have been written, and that are no longer `wanted` since the last complete push.
    fn dropped(&self, wanted: &BTreeSet<Key>) -> impl Iterator<Item = &Record> {
        self.records().filter(|record| {
            !record.stale && Standing::Equal < record.standing && !wanted.contains(&record.key())
        })
    }

    /// Fails if a selector matches nothing, as after a typo, while values would be deleted or none is `wanted`.
    pub(super) async fn check_selectors(
        &self,
        spec: &Spec,
        sources: &[SourceSecret],
        wanted: &BTreeSet<Key>,
    ) -> Result<(), String> {
        let deletes = self.object.deletes() && self.dropped(wanted).next().is_some();
        if !deletes && !wanted.is_empty() {
            return Ok(());
        }
        let mistake = |what: String| {
            Err(format!("{what}, so the push is incomplete and deletes nothing; correct it or remove it"))
        };
        for (index, reference) in spec.secret_store_refs.iter().enumerate() {
            if self.resolve(reference)?.is_empty() {
                return mistake(format!("secretStoreRefs[{index}] matches no store"));
            }
        }
        'rules: for index in 0..spec.data_to.len() {
            for source in sources {
                let (spec, data) = (self.object.spec.clone()?, source.data.clone());
                let matches = move |meter: &Meter| {
                    entries::matching(&spec.data_to[index], &data, meter).map(|keys| !keys.is_empty())
                };
                if Budget::current().run(matches).await?? {
                    continue 'rules;
                }
            }
            return mistake(format!("dataTo[{index}] matches no key"));
        }
        Ok(())
    }

    /// Marks the records of this operator's class as stale, except `wanted`. Returns the stale ones.
    pub(super) fn retire_except(&mut self, wanted: &BTreeSet<Key>) -> Vec<Record> {
        let mut ledger = std::mem::take(&mut self.ledger);
        ledger.retire(|key, record| !wanted.contains(key) && !self.is_other_class(&record.store));
        self.ledger = ledger;
        let is_due = |record: &&Record| record.stale && !self.is_other_class(&record.store);
        self.ledger.records().filter(is_due).cloned().collect()
    }

    pub(super) fn key_of(&self, store_id: &str) -> StoreKey {
        self.object.store_key(store_id)
    }

    pub(super) fn is_other_class(&self, store_id: &str) -> bool {
        self.view.store(&self.key_of(store_id)).is_some_and(|store| !self.view.is_ours(&store))
    }
}
