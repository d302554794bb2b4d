//! Applies [`nearby`] to a replaced credential without a rotation: finds the copies that have it or have had it.
//!
//! A copy that has taken a later credential of the same target is presumed to have had this one. Each copy is recorded
//! with the time by which it had lost the credential, because its later writes and its deletion would hide that.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::convert::Infallible;
use std::sync::Arc;

use coffer_inventory::input::InputKind;
use coffer_inventory::secret::Secret;
use coffer_inventory::shared::{Freshness, MAX_AGE};
use coffer_model::ObjectRef;
use coffer_model::secret::SecretMap;
use coffer_runtime::api::{ApiError, ObjectKey, SECRETS};
use coffer_trace::holders::names;
use coffer_trace::holders::nearby::{self, Found, Possession, Unlisted};
use futures::FutureExt as _;

use crate::context::view::View;
use crate::credential::ledger::record::{Copies, Record};
use crate::credential::ledger::saved::Saved;

/// The search for the copies of one credential.
pub(crate) struct CopySearch<'a> {
    view: &'a View,
    state: &'a ObjectKey,
    record: &'a Record,
    /// The Secrets and ConfigMaps to which the credential was delivered. They are no copies, but can have mirrors.
    origins: &'a Copies,
    /// The recorded copies, and those that were found since.
    pub(crate) copies: Copies,
    /// The copies in which this search has found the credential's values.
    having: BTreeSet<ObjectRef>,
}

impl<'a> CopySearch<'a> {
    pub(crate) fn new(
        view: &'a View,
        (state, record): (&'a ObjectKey, &'a Record),
        origins: &'a Copies,
    ) -> Self {
        Self {
            view,
            state,
            record,
            origins,
            copies: record.copies(&state.namespace),
            having: BTreeSet::new(),
        }
    }

    /// Updates the copies in the credential's namespace, from a search that began `after` this Unix time. A credential
    /// without saved values has none.
    pub(crate) async fn by_value(&mut self, after: i64) -> Result<(), Unlisted> {
        let Self { view, state, record, .. } = *self;
        let namespace = &state.namespace;
        let shared = match Saved::read(&view.api, state).await.map_err(unlisted)? {
            Some((saved, _)) if !saved.searchable().is_empty() => {
                let max_age = if record.deleting { MAX_AGE / 10 } else { MAX_AGE };
                match self.search(Freshness { after, max_age }).await {
                    // A failure is shared too, but not for as long.
                    failed if failed.is_err() => {
                        self.search(Freshness { after, max_age: MAX_AGE / 10 }).await
                    }
                    found => found,
                }
            }
            _ => Arc::new(Ok(Found::new())),
        };
        let found = (*shared).as_ref().map_err(|it| *it)?;

        let is_copy = |it: &&ObjectRef| !self.origins.contains_key(it);
        let having =
            BTreeSet::from_iter(found.get(&state.name).into_iter().flatten().filter(is_copy).cloned());
        let successors = view.caches.generator_states.select(namespace, |key, it| {
            (it.destination == record.destination && record.issued < it.issued).then(|| key.name.clone())
        });
        let updated = successors.iter().filter_map(|it| found.get(it)).flatten().filter(is_copy);
        let updated = updated.filter(|it| !self.copies.contains_key(it));
        let former =
            self.copies.iter().filter(|(it, has)| self.is_found_by_value(it) && **has == Possession::Has);

        for copy in BTreeSet::from_iter(updated.chain(former.map(|(it, _)| it)).cloned()) {
            // The pods of a workload are searched themselves, so only a Secret or a ConfigMap has a past.
            if names::input(&copy).is_some() && !having.contains(&copy) {
                let changed = self.read(&copy).await?.as_ref().and_then(nearby::last_change);
                let lost = changed.filter(|it| record.issued_second() <= *it).unwrap_or_else(|| self.now());
                self.copies.insert(copy, Possession::LostBy(lost));
            }
        }
        self.copies.extend(having.iter().map(|it| (it.clone(), Possession::Has)));
        self.having = having;
        Ok(())
    }

    /// Searches the namespace for the values of all its credentials, unless a recent search has done that.
    async fn search(&self, freshness: Freshness) -> Arc<Result<Found, Unlisted>> {
        let Self { view, state: ObjectKey { namespace, .. }, .. } = *self;
        let search = async {
            let credentials = distinct(&Saved::all(&view.api, namespace).await.map_err(unlisted)?);
            nearby::find(view.api.client(), view.clock.clone(), namespace, &credentials).await
        };
        let search = Box::pin(search.map(Ok::<_, Infallible>));
        let Ok(found) = view.copy_searches.get_recent(&*view.clock, namespace, freshness, search).await;
        found
    }

    /// Whether `copy` is in the credential's namespace and is no mirror, so that only its values show it.
    fn is_found_by_value(&self, copy: &ObjectRef) -> bool {
        let namespace = &self.state.namespace;
        let cached = self.view.caches.secrets.get(&ObjectKey::new(namespace, &copy.name));
        let is_mirror = copy.kind == SECRETS.kind && cached.is_some_and(|it| it.mirror_source.is_some());
        copy.namespace.as_ref() == Some(namespace) && !is_mirror
    }

    /// Updates the mirrors of the origins and of the copies, and returns all that it has reached. It sends no request
    /// unless the cache shows a mirror.
    pub(crate) async fn mirrors(&mut self) -> Result<BTreeSet<ObjectRef>, Unlisted> {
        let declared = self.view.caches.secrets.select("", |key, it| {
            let mirror = || ObjectRef::new(SECRETS.kind, &key.namespace, &key.name);
            it.mirror_source.as_deref().map(|source| (source.clone(), mirror()))
        });
        let local =
            self.copies.iter().filter(|(it, _)| self.is_found_by_value(it) || self.having.contains(it));
        let mut sources =
            Vec::from_iter(self.origins.iter().chain(local).map(|(it, has)| (it.clone(), *has)));
        let mut visited = BTreeSet::from_iter(sources.iter().map(|(it, _)| it.clone()));
        while let Some((source, possession)) = sources.pop() {
            let is_source = |it: &ObjectKey| {
                let is_there = it.namespace.is_empty() || source.namespace.as_ref() == Some(&it.namespace);
                source.kind == SECRETS.kind && it.name == source.name && is_there
            };
            let mut content = None;
            for (_, mirror) in declared.iter().filter(|(it, _)| is_source(it)) {
                if visited.contains(mirror) {
                    continue;
                }
                if content.is_none() {
                    content = Some(self.read(&source).await?);
                }
                let source = (content.as_ref().and_then(Option::as_ref), possession);
                if let Some(found) = self.evaluate(mirror, source).await? {
                    visited.insert(mirror.clone());
                    self.copies.insert(mirror.clone(), found);
                    sources.push((mirror.clone(), found));
                }
            }
        }
        Ok(visited)
    }

    /// The copies after a search from all origins. Those that it has not `reached` were deleted, or are no mirrors any
    /// more.
    pub(crate) fn finish(mut self, reached: &BTreeSet<ObjectRef>) -> Copies {
        let now = self.now();
        for (_, has) in
            self.copies.iter_mut().filter(|(it, has)| !reached.contains(it) && **has == Possession::Has)
        {
            *has = Possession::LostBy(now);
        }
        self.copies
    }

    /// Whether `mirror` has the credential that its `source` has or has lost. `None` if it has never had it.
    async fn evaluate(
        &self,
        mirror: &ObjectRef,
        (source, possession): (Option<&Secret>, Possession),
    ) -> Result<Option<Possession>, Unlisted> {
        let recorded = self.copies.get(mirror).copied();
        if let (Some(Possession::LostBy(_)), Possession::LostBy(_)) = (recorded, possession) {
            return Ok(recorded);
        }
        let Some(content) = self.read(mirror).await? else { return Ok(None) };
        if recorded.is_none() && !source.is_some_and(|it| nearby::is_allowed_mirror(it, &content)) {
            return Ok(None);
        }
        let changed = nearby::last_change(&content).unwrap_or_else(|| self.now());
        let source_changed = source.and_then(nearby::last_change);
        Ok(Possession::of_mirror(changed, self.record.issued_second(), possession, source_changed))
    }

    async fn read(&self, object: &ObjectRef) -> Result<Option<Secret>, Unlisted> {
        let kind = names::input(object).map_or(InputKind::Secret, |it| it.kind);
        let key = ObjectKey::new(object.namespace.as_deref().unwrap_or_default(), &object.name);
        Secret::get(self.view.api.client(), kind, &key).await.map_err(|error| unlisted(error.into()))
    }

    fn now(&self) -> i64 {
        self.view.clock.now().as_second()
    }
}

fn unlisted(error: ApiError) -> Unlisted {
    tracing::warn!(code = error.code, "cannot search for the copies of a replaced value");
    Unlisted(SECRETS.plural)
}

/// The values that identify each credential. What a service returns with several, such as its account's key, does not.
fn distinct(saved: &BTreeMap<String, Saved>) -> BTreeMap<String, SecretMap> {
    let mut credentials =
        BTreeMap::from_iter(saved.iter().map(|(state, it)| (state.clone(), it.searchable())));
    let mut owners = HashMap::<&[u8], BTreeSet<&String>>::new();
    for (state, value) in saved.iter().flat_map(|(state, it)| it.values.values().map(move |it| (state, it))) {
        owners.entry(value.expose()).or_default().insert(state);
    }
    for values in credentials.values_mut() {
        values.retain(|_, value| owners[value.expose()].len() == 1);
    }
    credentials
}
