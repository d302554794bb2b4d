//! Finds the copies that have a replaced credential or have had it: Secrets, ConfigMaps, and the specs of pods and
//! workloads.
//!
//! A copy that has taken a later credential of the same target is presumed to have had this one. Each copy is recorded
//! with the time by which it had lost the credential, because its later writes and its deletion would hide that.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::sync::Arc;

use coffer_inventory::input::InputKind;
use coffer_inventory::list::Scope;
use coffer_inventory::secret::{Secret, Subject};
use coffer_inventory::shared::{Freshness, MAX_AGE};
use coffer_model::ObjectRef;
use coffer_runtime::api::{ApiError, ObjectKey, SECRETS};
use futures::FutureExt as _;

use super::possession::{is_allowed_mirror, last_change};
use super::{Copies, Nearby, Possession, Records, Replaced};
use crate::holders::{Unlisted, names};
use crate::search::copies::readers::Readers;
use crate::search::copies::scan::{Objects, Scan};
use crate::search::copies::values::ValueSearch;
use crate::search::options::Options;

/// The objects of a namespace that have each of its credentials, by the name of the GeneratorState.
pub(super) type Found = BTreeMap<String, BTreeSet<ObjectRef>>;

/// The search for the copies of one credential.
pub(super) struct CopySearch<'a> {
    nearby: &'a Nearby,
    credential: &'a Replaced,
    records: &'a dyn Records,
    /// The source of each declared mirror.
    declared: BTreeMap<ObjectKey, ObjectKey>,
    /// The recorded copies, and those that were found since.
    copies: Copies,
    /// The copies in which this search has found the credential's values.
    having: BTreeSet<ObjectRef>,
}

impl<'a> CopySearch<'a> {
    pub(super) fn new(nearby: &'a Nearby, credential: &'a Replaced, records: &'a dyn Records) -> Self {
        let copies = credential.copies.clone();
        Self {
            nearby,
            credential,
            records,
            declared: records.mirror_sources(),
            copies,
            having: BTreeSet::new(),
        }
    }

    /// Finds the copies by value, and the mirrors. Every origin has lost the credential.
    pub(super) async fn all(mut self) -> Result<Copies, Unlisted> {
        let unrecorded = self.credential.lost.unwrap_or_else(|| self.now());
        let last = self.credential.origins.iter().map(|(_, lost)| lost.unwrap_or(unrecorded)).max();
        self.by_value(last.unwrap_or(unrecorded)).await?;
        let reached = self.mirrors(Possession::LostBy(unrecorded)).await?;

        // The copies that the search has not reached were deleted, or are no mirrors any more.
        let lost = Possession::LostBy(self.now());
        for (copy, possession) in &mut self.copies {
            if *possession == Possession::Has && !reached.contains(copy) {
                *possession = lost;
            }
        }
        Ok(self.copies)
    }

    pub(super) async fn only_mirrors(mut self) -> Result<Copies, Unlisted> {
        self.mirrors(Possession::Has).await?;
        Ok(self.copies)
    }

    /// Updates the copies in the credential's namespace, from a search that began `after` this Unix time. A credential
    /// without saved values has none.
    async fn by_value(&mut self, after: i64) -> Result<(), Unlisted> {
        let Replaced { state, issued, origins, is_deleted, .. } = self.credential;
        let mut shared = Arc::new(Ok(Found::new()));
        if self.records.has_values().await.map_err(unlisted)? {
            shared = self
                .shared(Freshness { after, max_age: if *is_deleted { MAX_AGE / 10 } else { MAX_AGE } })
                .await;
            // A failure is shared too, but not for as long.
            if shared.is_err() {
                shared = self.shared(Freshness { after, max_age: MAX_AGE / 10 }).await;
            }
        }
        let found = (*shared).as_ref().map_err(|it| *it)?;

        let is_copy = |it: &&ObjectRef| origins.iter().all(|(origin, _)| origin != *it);
        let having =
            BTreeSet::from_iter(found.get(&state.name).into_iter().flatten().filter(is_copy).cloned());
        let successors = self.records.successors();
        let updated = successors.iter().filter_map(|it| found.get(it)).flatten().filter(is_copy);
        let updated = updated.filter(|it| !self.copies.contains_key(it));
        let former =
            self.copies.iter().filter(|(it, has)| self.is_found_by_value(it) && **has == Possession::Has);

        for copy in BTreeSet::from_iter(updated.chain(former.map(|(it, _)| it)).cloned()) {
            // The pods of a workload are searched themselves, so only a Secret or a ConfigMap has a past.
            if names::input(&copy).is_some() && !having.contains(&copy) {
                let changed = self.read(&copy).await?.as_ref().and_then(last_change);
                let lost = changed.filter(|it| issued <= it).unwrap_or_else(|| self.now());
                self.copies.insert(copy, Possession::LostBy(lost));
            }
        }
        self.copies.extend(having.iter().map(|it| (it.clone(), Possession::Has)));
        self.having = having;
        Ok(())
    }

    /// Searches the namespace for the values of all its credentials, unless a recent search has done that.
    async fn shared(&self, freshness: Freshness) -> Arc<Result<Found, Unlisted>> {
        let Nearby { clock, copies, .. } = self.nearby;
        let scan = self.scan().map(Ok::<_, Infallible>).boxed();
        let Ok(found) = copies.get_recent(&**clock, &self.credential.state.namespace, freshness, scan).await;
        found
    }

    async fn scan(&self) -> Result<Found, Unlisted> {
        let namespace = self.credential.state.namespace.as_str();
        let credentials = self.records.values().await.map_err(unlisted)?;
        let options = Options::new(self.nearby.clock.clone());
        // Every value of a Secret that does not exist is an old one.
        let absent = Subject {
            kind: InputKind::Secret,
            key: ObjectKey::new(namespace, ""),
            secret: None,
            earlier: Vec::new(),
            timeline: None,
            unreadable: false,
            is_cut_short: false,
        };
        let needles = Vec::from_iter(credentials.values().map(|values| {
            ValueSearch::default()
                .with_issued(vec![values.clone()])
                .needles(&absent, &options.reference_table)
        }));

        let limit = [namespace.to_owned()];
        let scope = Scope::new([namespace], &limit);
        let client = &self.nearby.client;
        let scan =
            Scan::read(client, (&scope, Objects::Inputs), &options, &needles, Readers::default()).await;
        if let Some(failed) = scan.searched.iter().find(|it| it.is_incomplete()) {
            tracing::warn!(
                namespace,
                cause = failed.message,
                "cannot search for the copies of a replaced value"
            );
            return Err(Unlisted(failed.resource));
        }
        let found = scan.contained.into_iter().map(|objects| objects.into_keys().collect());
        Ok(credentials.into_keys().zip(found).collect())
    }

    /// Whether `copy` is in the credential's namespace and is no mirror, so that only its values show it.
    fn is_found_by_value(&self, copy: &ObjectRef) -> bool {
        let namespace = &self.credential.state.namespace;
        let is_mirror =
            copy.kind == SECRETS.kind && self.declared.contains_key(&ObjectKey::new(namespace, &copy.name));
        copy.namespace.as_ref() == Some(namespace) && !is_mirror
    }

    /// Updates the mirrors of the origins and of the copies, and returns all that it has reached. `undated` applies to
    /// the origins without a time. This sends no request unless one of them has a mirror.
    async fn mirrors(&mut self, undated: Possession) -> Result<BTreeSet<ObjectRef>, Unlisted> {
        let origins = self.credential.origins.iter();
        let mut sources =
            Vec::from_iter(origins.map(|(it, lost)| (it.clone(), lost.map_or(undated, Possession::LostBy))));
        let local =
            self.copies.iter().filter(|(it, _)| self.is_found_by_value(it) || self.having.contains(it));
        sources.extend(local.map(|(it, has)| (it.clone(), *has)));

        let mut visited = BTreeSet::from_iter(sources.iter().map(|(it, _)| it.clone()));
        while let Some((source, possession)) = sources.pop() {
            let mut mirrors = self.mirrors_of(&source);
            mirrors.retain(|it| !visited.contains(it));
            if mirrors.is_empty() {
                continue;
            }
            let content = self.read(&source).await?;
            for mirror in mirrors {
                if let Some(found) = self.evaluate(&mirror, (content.as_ref(), possession)).await? {
                    visited.insert(mirror.clone());
                    self.copies.insert(mirror.clone(), found);
                    sources.push((mirror, found));
                }
            }
        }
        Ok(visited)
    }

    fn mirrors_of(&self, source: &ObjectRef) -> Vec<ObjectRef> {
        let is_source = |it: &ObjectKey| {
            let is_there = it.namespace.is_empty() || source.namespace.as_ref() == Some(&it.namespace);
            source.kind == SECRETS.kind && it.name == source.name && is_there
        };
        let mirrors = self.declared.iter().filter(|(_, it)| is_source(it));
        mirrors.map(|(it, _)| ObjectRef::new(SECRETS.kind, &it.namespace, &it.name)).collect()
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
        if recorded.is_none() && !source.is_some_and(|it| is_allowed_mirror(it, &content)) {
            return Ok(None);
        }
        let changed = last_change(&content).unwrap_or_else(|| self.now());
        Ok(Possession::of_mirror(changed, self.credential.issued, possession, source.and_then(last_change)))
    }

    async fn read(&self, object: &ObjectRef) -> Result<Option<Secret>, Unlisted> {
        let kind = names::input(object).map_or(InputKind::Secret, |it| it.kind);
        let key = ObjectKey::new(object.namespace.as_deref().unwrap_or_default(), &object.name);
        Secret::get(&self.nearby.client, kind, &key).await.map_err(|error| unlisted(error.into()))
    }

    fn now(&self) -> i64 {
        self.nearby.clock.now().as_second()
    }
}

fn unlisted(error: ApiError) -> Unlisted {
    tracing::warn!(code = error.code, "cannot search for the copies of a replaced value");
    Unlisted(SECRETS.plural)
}
