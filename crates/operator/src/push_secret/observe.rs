//! Gathers what `decide` needs. It writes nothing, and runs no generator.
//!
//! A store's versions show whether somebody has edited a pushed value. Without versions, and in a property of a
//! Kubernetes Secret, the receipt's fingerprint does. A store that does not return a value cannot show an edit, so
//! there the fingerprint shows whether that value has been sent already.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use coffer_model::annotations::HASH_ANNOTATION;
use coffer_model::eso::push_secret::{Entry, store_id};
use coffer_providers::budget::{self, Budget};
use coffer_providers::contract::{FailureKind, ProviderError, SourceSecret};
use coffer_resolver::ErrorKind;
use coffer_runtime::api::ObjectKey;
use coffer_runtime::informer::Informer;
use coffer_template::{Limit, Meter};
use tokio::sync::OwnedMutexGuard;

use super::decide::{exists, has_same_settings, stays};
use super::locks::Locks;
use super::observed::{
    Content, Fingerprinted, Marker, Observed, Occasion, Stored, Target, Unwanted, User, Value, WayBack,
};
use super::remote::Remote;
use super::source::Source;
use super::stores::Stores;
use super::values::Values;
use super::{accounts, fingerprint, users};
use crate::context::caches::Stale;
use crate::context::shared::Shared;
use crate::push_record::entries::{self, EntryError, Write};
use crate::push_record::error::{Error, Refusal};
use crate::push_record::ledger::{Ownership, Receipt};
use crate::push_record::object::{PushSecret, SOURCE_DELETED};

/// What is assumed about an address that was not read.
const UNREAD: Stored = Stored { content: Content::Unknown, marker: Marker::NotRequired };

/// Reads the source, the stores and the caches for one PushSecret, and holds the locks of its remote secrets.
pub(super) struct Observer<'a> {
    pub(super) stores: Stores<'a>,
    pub(super) values: Values,
    cache: &'a Informer<PushSecret>,
    /// The locks of remote secrets. `None` in `coffer operator plan`, which reads every address, because no write will
    /// show whether the store responds.
    locks: Option<&'a Locks>,
    guards: Vec<OwnedMutexGuard<()>>,
    /// The running operator, which has the key of the fingerprints. `None` in the plan.
    operator: Option<&'a Shared>,
}

impl<'a> Observer<'a> {
    pub(super) fn new(
        stores: Stores<'a>,
        cache: &'a Informer<PushSecret>,
        operator: Option<(&'a Shared, &'a Locks)>,
    ) -> Self {
        let (operator, locks) = operator.unzip();
        Self {
            values: Values::none(stores.object.clone()),
            stores,
            cache,
            locks,
            guards: Vec::new(),
            operator,
        }
    }

    /// Observes everything that a push depends on. Returns `None` if no store or generator of this operator's class
    /// is involved.
    pub(super) async fn push(&mut self) -> Result<Option<Observed>, Error> {
        let view = self.stores.view;
        let object = self.stores.object.clone();
        object.spec.as_ref().map_err(Error::clone)?;
        if self.stores.selected.is_empty() {
            return if self.stores.errors.is_empty() {
                Ok(None)
            } else {
                Err(Error::Stores(self.stores.errors.clone()))
            };
        }

        Box::pin(self.values.load(view)).await?;
        if self.values.generator.as_ref().is_some_and(|it| !it.is_ours(view)) {
            return Ok(None);
        }

        let occasion = match self.values.lacks_source() {
            false => Occasion::Push,
            true if object.selects_by_label() => Occasion::NoSource,
            true if !object.deletes() || object.ledger.is_empty() && !object.has_reason(SOURCE_DELETED) => {
                return Err(Error::SourceMissing.of_source());
            }
            true if !object.follows_deleted_source() => return Err(Error::SourceUnproven.of_source()),
            true => Occasion::SourceDeleted,
        };

        let observed = self.observe(occasion).await?;
        if self.values.state == Value::Erased && Box::pin(self.find_values(&observed)).await? {
            return self.observe(occasion).await.map(Some);
        }
        Ok(Some(observed))
    }

    /// Reads what the deletion of the PushSecret depends on. The source only serves to recognize values.
    pub(super) async fn deletion(&mut self, may_orphan: bool) -> Result<Observed, Error> {
        let object = &self.stores.object;
        if object.deletes() && !object.ledger.is_empty() && !object.has_generator() {
            // Only a failure that may pass holds the deletion up.
            Box::pin(self.values.load(self.stores.view))
                .await
                .or_else(|error| if is_transient(&error) { Err(error) } else { Ok(()) })?;
        }
        self.observe(Occasion::Deletion { may_orphan }).await
    }

    /// Works out the wanted and the unwanted addresses, locks them, and reads what their stores have.
    ///
    /// A target is an address that the spec wants, with the value for it. An unwanted address has only a receipt.
    pub(super) async fn observe(&mut self, occasion: Occasion) -> Result<Observed, Error> {
        // Bring the receipts' addresses up to date: ESO records none, and one in AWS may gain or lose its account.
        Box::pin(self.locate_legacy()).await;
        Box::pin(accounts::follow(&mut self.stores)).await?;

        // Only a push has targets. It also looks for a store selector or `dataTo` rule that matches nothing.
        let object = self.stores.object.clone();
        let mut observed = Observed {
            object: object.clone(),
            occasion,
            targets: Vec::new(),
            unwanted: Vec::new(),
            errors: Vec::new(),
            unmatched: None,
        };
        if matches!(occasion, Occasion::Push | Occasion::NoSource) {
            observed.errors.clone_from(&self.stores.errors);
        }
        if occasion == Occasion::Push {
            Box::pin(self.add_targets(&mut observed)).await?;
            observed.unmatched = self.unmatched().await?;
        }

        // All other receipts of this operator's class are unwanted, unless an error may hide a target, or the label
        // selector matches no source.
        let wanted = BTreeSet::from_iter(observed.targets.iter().map(|it| it.next.key()));
        let mut unwanted = Vec::new();
        if observed.errors.is_empty() && occasion != Occasion::NoSource {
            let is_unwanted = |it: &&Receipt| !wanted.contains(&it.key()) && !self.stores.is_other_class(it);
            unwanted.extend(object.ledger.receipts().filter(is_unwanted).cloned());
        }
        Box::pin(self.lock(&observed.targets, &unwanted)).await;

        // Under the locks, each target gets its rival, its prior receipt, and what its store has.
        for target in &mut observed.targets {
            self.complete_target(&object, target).await?;
        }

        // The unwanted addresses are examined only if every wanted one could be read.
        if observed.targets.iter().all(|it| it.stored.is_ok()) {
            observed.unwanted = Box::pin(self.examine_unwanted(&observed, unwanted)).await?;
        }
        Ok(observed)
    }

    /// Fills in the rival of `target`, its prior receipt, whether an ExternalSecret syncs its source from the same
    /// address, and what its store has.
    async fn complete_target(&mut self, object: &PushSecret, target: &mut Target) -> Result<(), Error> {
        let remote = self.stores.open(&target.next.store).await?;
        target.rival = users::rival(self.cache, object, target);
        // Without a rival, a receipt that was recently given up counts too.
        let left = || object.ledger.left_at(&target.location).filter(|_| target.rival.is_none());
        target.prior = object.ledger.best(&remote.id, &target.location).cloned().or_else(left);
        target.is_outdated =
            target.prior.as_ref().is_some_and(|it| self.values.has_same_source(it) == Some(false));

        let writer = Box::pin(users::source_writer(&mut self.stores, &target.next)).await;
        target.feeds_source =
            writer.iter().flat_map(|it| &it.spec).any(|it| it.is_periodic() && !it.target.immutable);
        // The Secret can outlive its ExternalSecret.
        target.next.read_back = writer.is_some()
            || target.prior.as_ref().is_some_and(|it| it.read_back)
                && target.secret.annotations.contains_key(HASH_ANNOTATION);

        // Remember the entry's earlier metadata if that differs, because the remote secret may still have its
        // settings.
        let stated = target.prior.as_ref().and_then(|it| it.restated.as_ref().or(it.entry.metadata.as_ref()));
        target.next.restated = stated.filter(|it| Some(*it) != target.next.entry.metadata.as_ref()).cloned();

        if let Some(shared) = self.operator.filter(|_| target.fingerprinted == Some(Fingerprinted::Sent)) {
            target.next.fingerprint =
                Box::pin(fingerprint::of_source(shared, &object.meta.uid, target)).await;
        }
        target.stored = Box::pin(self.examine_target(&remote, target)).await;
        Ok(())
    }

    /// Resolves the addresses of the entries that ESO has listed. One that fails stays unresolved, and is reported
    /// if it is needed.
    async fn locate_legacy(&mut self) {
        let object = self.stores.object.clone();
        for receipt in Vec::from_iter(object.ledger.receipts().filter(|it| it.location.is_none())) {
            if let Ok(location) = self.stores.locate(&receipt.store, &receipt.entry).await {
                Arc::make_mut(&mut self.stores.object).ledger.relocate(receipt, location);
            }
        }
    }

    /// Adds to `observed` each address that the spec wants: one for each entry of each source in each store. Their
    /// memory counts against the namespace's limit.
    async fn add_targets(&mut self, observed: &mut Observed) -> Result<(), Error> {
        for source in &self.values.sources {
            // Stores that get the same selection of keys share it, so each selection counts once against the limit.
            let mut distinct_selections = vec![source.secret.clone()];
            for store in self.stores.selected.clone() {
                let remote = self.stores.open(&store_id(&store.key)).await;
                let Ok(remote) = remote.map_err(|error| observed.errors.push(error)) else { continue };

                // What the expansion of the entries charges against the limit is temporary. It is replaced below by
                // `kept_bytes`, the size of what the targets keep.
                let temporary_charge = Budget::current().temporary();
                let mut kept_bytes = 0;
                // Without the values, as before a generator has run, the entries are only an estimate. Each comes with
                // its selection: the source as the provider receives it.
                let entries = match self.values.state {
                    Value::Known => self.stores.entries(&store, &source.secret).await,
                    _ => self.stores.likely_entries(&store, &source.secret).await,
                };
                for (entry, secret) in
                    entries.map_err(|error| observed.errors.push(error)).unwrap_or_default()
                {
                    let same_selection = distinct_selections
                        .iter()
                        .find(|it| Arc::ptr_eq(it, &secret) || it.data == secret.data)
                        .cloned();
                    if same_selection.is_none() {
                        kept_bytes += budget::size(&secret.data);
                        distinct_selections.push(secret.clone());
                    }
                    match self.target(&remote, source, &entry, same_selection.unwrap_or(secret)).await {
                        Ok(target) => {
                            kept_bytes += target.next.size();
                            observed.targets.push(target);
                        }
                        Err(error) => observed.errors.push(remote.write_failed(&entry, error)),
                    }
                }

                drop(temporary_charge);
                Budget::current().keep(kept_bytes).await?;
            }
        }
        Ok(())
    }

    /// Resolves the address of `entry`, and pairs it with the value to push. What the store has there is filled in
    /// later.
    async fn target(
        &self,
        remote: &Remote,
        source: &Source,
        entry: &Entry,
        secret: Arc<SourceSecret>,
    ) -> Result<Target, Error> {
        let object = &self.stores.object;
        remote.check_property(entry)?;
        let location = remote.locate(entry).await?;

        // Others change the version of a Kubernetes Secret with each of their own keys.
        let is_shared = remote.writes_kubernetes_secrets() && location.parent().is_some();
        let needs_version = remote.has_versions() && !is_shared || object.writes_once() && remote.compares();
        let next = Receipt {
            input: Some(source.input.clone()),
            tokens: source.tokens.clone(),
            generation: self.values.generation.clone(),
            request: object.request.clone(),
            version: needs_version.then(String::new),
            store_version: Some(remote.store_version.clone()),
            ..Receipt::new(&remote.id, entry, Some(location.clone()), Ownership::Intended)
        };

        Ok(Target {
            location,
            secret,
            value: self.values.value_of(entry),
            next,
            prior: None,
            is_outdated: false,
            stored: Ok(UNREAD),
            way_back: remote.way_back(entry).await?,
            fingerprinted: match remote.shows_changes() {
                _ if needs_version => None,
                true => Some(Fingerprinted::Returned),
                false => Some(Fingerprinted::Sent),
            },
            rival: None,
            feeds_source: false,
            is_exact: remote.has_exact_addresses(),
        })
    }

    /// Finds a store selector or a `dataTo` rule that matches nothing, and so may be mistyped.
    async fn unmatched(&self) -> Result<Option<Refusal>, Error> {
        if let Some(index) = self.stores.unmatched {
            return Ok(Some(Refusal::NoStore(index)));
        }

        let spec = self.stores.object.spec.clone()?;
        let sources = self.values.sources.clone();
        let is_known = self.values.state == Value::Known;
        if spec.data_to.is_empty() {
            return Ok(None);
        }
        let find = move |meter: &Meter| {
            spec.data_to.iter().position(|rule| {
                let matches = |source: &Source| {
                    entries::matching(rule, &source.secret.data, meter).is_ok_and(|keys| !keys.is_empty())
                };
                (is_known || rule.remote_key.is_empty()) && !sources.iter().any(matches)
            })
        };
        Ok(Budget::current().run(find).await?.map(Refusal::NoKey))
    }

    /// Replaces the held locks with those of the remote secrets that may be written or deleted.
    async fn lock(&mut self, targets: &[Target], unwanted: &[Receipt]) {
        let Some(locks) = self.locks else { return };
        self.guards.clear();

        let mut names = BTreeSet::new();
        for target in targets {
            names.extend(self.stores.open(&target.next.store).await.map(|it| it.lock_name(&target.location)));
        }
        for receipt in if self.stores.object.deletes() { unwanted } else { &[] } {
            if let (Ok(Some(remote)), Some(at)) = (self.stores.route(receipt).await, &receipt.location) {
                names.insert(remote.lock_name(at));
            }
        }
        self.guards =
            locks.acquire(&self.stores.object.meta.namespace, names, &*self.stores.view.clock).await;
    }

    /// Reads what the store has at the address of `target`. The read is skipped if the PushSecret has to overwrite
    /// the value anyway and the store could not show a change.
    ///
    /// An unchanged value costs one inspection. The other reads are needed only for a value that differs.
    async fn examine_target(&self, remote: &Remote, target: &Target) -> Result<Stored, Error> {
        let object = &self.stores.object;
        let entry = &target.next.entry;
        let prior = target.prior.as_ref();
        let source = matches!(target.value, Value::Known | Value::Recovered).then_some(&*target.secret);
        let key = target.next.source_key();
        if source.is_some_and(|it| !key.is_empty() && !it.data.contains_key(key)) {
            return Err(EntryError::MissingKey(key.to_owned()).into());
        }

        let stays = stays(object, target);
        let has_written = prior.is_some_and(|it| it.ownership.is_pushed());
        let was_sent = !stays && !object.adopts() && self.was_sent(target);
        let is_recognized = prior.is_some_and(|it| it.recognized);
        let may_skip_read = self.locks.is_some() && !stays && !was_sent && (has_written || object.adopts());
        let can_tell = remote.shows_changes()
            || is_recognized
            || target.next.version.is_some() && !object.adopts()
            || target.way_back == Some(WayBack::Copy) && !object.adopts()
            || prior.is_some_and(|it| it.identity.is_some() || it.returned.is_some());
        if may_skip_read && !can_tell && (has_written || !remote.compares()) {
            return Ok(UNREAD);
        }

        let mut stored = match remote.inspect(entry, &target.location, source).await {
            // The login may be allowed to write, but not to read.
            Err(error) if may_skip_read && (!can_tell || !is_transient(&error)) => UNREAD,
            stored => stored?,
        };
        if stored.content == Content::Different {
            stored.content = match prior {
                None if stays && remote.lacks_value(entry).await? => Content::Valueless,
                Some(prior) if !stays && remote.is_recreated(prior).await? => Content::Recreated,
                // Such a store may return other bytes for each read, so a repeated push does not act on a difference.
                Some(_) if was_sent && !is_recognized => Content::Different,
                Some(prior) if !stays => self.compare(remote, prior, entry).await?,
                _ => Content::Different,
            };
        }
        stored.content = match stored.content {
            Content::Different if was_sent && is_recognized => Content::Changed,
            Content::Different | Content::Unknown if was_sent => Content::Sent,
            content => content,
        };
        Ok(stored)
    }

    /// Whether the last push has sent the same value with the same settings, to a store that may not return it.
    fn was_sent(&self, target: &Target) -> bool {
        let Some(prior) = target.prior.as_ref().filter(|it| it.vouches()) else { return false };
        let fingerprints = target.next.fingerprint.as_ref().zip(prior.fingerprint.as_ref());
        let is_same_value = fingerprints
            .and_then(|(next, prior)| fingerprint::compare(next, prior))
            .unwrap_or(self.values.is_repeatable && prior.input == target.next.input);
        target.fingerprinted == Some(Fingerprinted::Sent)
            && target.value == Value::Known
            && is_same_value
            && has_same_settings(&self.stores.object, target)
    }

    /// Classifies a remote value that differs from the source of `entry`: it is still the one of `receipt`, someone
    /// has changed it, or nothing shows which.
    async fn compare(&self, remote: &Remote, receipt: &Receipt, entry: &Entry) -> Result<Content, Error> {
        // Unless the spec is unedited, a template or the rule of a bundle may have given another value.
        let object = &self.stores.object;
        let is_unedited = receipt.input.as_ref().is_some_and(|it| it.generation == object.meta.generation);
        let is_plain = is_unedited && self.values.is_repeatable
            || object.spec.as_ref().is_ok_and(|spec| {
                spec.template.is_none() && (!receipt.source_key().is_empty() || spec.data.contains(entry))
            });
        let would_be_equal = is_plain
            && self.values.has_same_source(receipt) == Some(true)
            && receipt.entry == *entry
            && (remote.shows_changes() || receipt.recognized);
        Ok(match remote.is_unchanged(receipt).await? {
            Some(true) => Content::Unchanged,
            None if !would_be_equal => Box::pin(self.compare_fingerprint(remote, receipt)).await?,
            _ => Content::Changed,
        })
    }

    /// Classifies a remote value that neither the store's versions nor the source explain.
    async fn compare_fingerprint(&self, remote: &Remote, receipt: &Receipt) -> Result<Content, Error> {
        if !receipt.vouches() || !remote.compares() {
            return Ok(Content::Different);
        }
        let has_returned = remote.shows_changes() || receipt.recognized || receipt.returned.is_some();
        let value = match remote.value(&receipt.entry).await {
            // The inspection has just succeeded, so the store's reads do not lead to pushed values.
            Err(Error::Read(_)) if !has_returned => None,
            value => value?,
        };
        let Some(value) = value else { return Ok(Content::Different) };
        let Some(shared) = self.operator else { return Ok(Content::Unproven) };

        let present = fingerprint::of(shared, &self.stores.object.meta.uid, value).await;
        let recorded = receipt.fingerprint.iter().chain(&receipt.returned);
        Ok(match recorded.filter_map(|it| fingerprint::compare(present.as_deref()?, it)).max() {
            Some(true) => Content::Unchanged,
            Some(false) if has_returned => Content::Changed,
            _ => Content::Unproven,
        })
    }

    /// Collects for each unwanted receipt what a deletion depends on: what its store has, and who else needs the
    /// value.
    async fn examine_unwanted(
        &mut self,
        observed: &Observed,
        receipts: Vec<Receipt>,
    ) -> Result<Vec<Unwanted>, Error> {
        let object = &observed.object;
        let is_being_deleted = matches!(observed.occasion, Occasion::Deletion { .. });
        let deletes = object.deletes() && !receipts.is_empty();
        // Only `deletionPolicy: Delete` needs evidence. `wants` has the addresses of other PushSecrets that may be the
        // same as these, which outdated caches could miss.
        let caches_are_current =
            self.stores.view.caches.require_current().and(Stale::check("pushsecrets", self.cache));
        let wants =
            if deletes { users::wants(&self.stores, self.cache, &receipts).await? } else { Vec::new() };

        let mut all = Vec::new();
        for receipt in receipts {
            // Find out whether the source Secret or key is missing, and so may return. Generated values that are merely
            // no longer in the cluster do not count.
            let source = self.source_of(&receipt).await;
            let lacks_source = !is_being_deleted
                && source.is_none()
                && (self.values.generation.is_none() && receipt.generation.is_none()
                    || self.values.lacks_source());

            // Read what the store has, and find a `user`: something other than a PushSecret that needs the value.
            let mut stored = Ok(None);
            let mut user = None;
            if deletes {
                stored = match caches_are_current {
                    Ok(()) => self.examine_receipt(&receipt, source.as_deref()).await,
                    Err(stale) => Err(Error::api("tell who needs the value")(stale.into())),
                };
                user = self.user(&receipt, lacks_source).await;
            }
            all.push(Unwanted {
                wants: wants.iter().filter(|want| users::concerns(object, &receipt, want)).cloned().collect(),
                // The receipt can stay in the status, unless that would hold up the deletion of the PushSecret or its
                // store.
                can_wait: !is_being_deleted && self.stores.get(&receipt.store).is_some_and(|it| !it.deleting),
                // After an edit of the spec, the entry is gone for good.
                lacks_source: lacks_source
                    && (self.values.lacks_source()
                        || receipt.input.as_ref().is_none_or(|it| it.generation == object.meta.generation)),
                keeps_history: false,
                receipt,
                stored,
                user,
            });
        }
        self.mark_kept_histories(observed, &mut all);
        Ok(all)
    }

    /// Notes which remote secrets must keep their earlier versions in a deletion: those with a value whose entry has
    /// moved, or whose source may return.
    fn mark_kept_histories(&self, observed: &Observed, all: &mut [Unwanted]) {
        let object = &observed.object;
        // A ClusterPushSecret that renames its child may have edited a remote key too.
        let siblings = self.cache.select(&object.meta.namespace, |_, other| {
            let is_sibling =
                object.parent.is_some() && other.parent == object.parent && object.lives_beside(other);
            is_sibling.then(|| other.clone())
        });
        let current = observed
            .targets
            .iter()
            .map(|it| &it.next)
            .chain(siblings.iter().flat_map(|it| it.ledger.current()));
        let keys = BTreeSet::from_iter(current.map(Receipt::source_key));

        let moved = all.iter().filter(|it| it.lacks_source || keys.contains(it.receipt.source_key()));
        let mut moved_by_name = HashMap::<String, Vec<_>>::new();
        for at in moved.filter_map(|it| it.receipt.location.clone()) {
            moved_by_name.entry(at.address.object.clone()).or_default().push(at);
        }

        for unwanted in all {
            let Some(at) = &unwanted.receipt.location else { continue };
            let mut namesakes = moved_by_name.get(&at.address.object).into_iter().flatten();
            unwanted.keeps_history = namesakes.any(|it| it.shares_history(at));
        }
    }

    /// The source from which the entry of `receipt` would push now, or `None` if its value is not known.
    async fn source_of(&self, receipt: &Receipt) -> Option<Arc<SourceSecret>> {
        let entry = &receipt.entry;
        let is_selected = self.stores.object.selects_by_label();
        match self.values.value_of(entry) {
            Value::Known => {}
            // It may have been read from this very address, so being equal does not show who wrote it.
            Value::Recovered if receipt.ownership.is_pushed() => {}
            _ => return None,
        }

        for Source { secret, .. } in &self.values.sources {
            if is_selected && receipt.source().is_some_and(|name| name != secret.name) {
                continue;
            }
            // Only the spec knows the keys of a bundle.
            if let Some(store) = self.stores.get(&receipt.store).filter(|_| receipt.source_key().is_empty()) {
                let _charge = Budget::current().temporary();
                let entries = self.stores.entries(&store, secret).await.unwrap_or_default();
                if let Some((_, bundle)) = entries.into_iter().find(|(it, _)| it == entry) {
                    return Some(bundle);
                }
            }
            if let Some(write) = Write::new(entry, &secret.data).ok().filter(|it| it.check_key().is_ok()) {
                return Some(write.secret(secret));
            }
        }
        None
    }

    /// Reads what is at the address of `receipt`, and returns it with the ID of the store that it used. Returns
    /// `None` if no store leads there.
    async fn examine_receipt(
        &mut self,
        receipt: &Receipt,
        source: Option<&SourceSecret>,
    ) -> Result<Option<(String, Stored)>, Error> {
        let (Some(remote), Some(at)) = (self.stores.route(receipt).await?, &receipt.location) else {
            return Ok(None);
        };
        let shows_changes = remote.shows_changes() || receipt.recognized || receipt.returned.is_some();
        let mut stored = match remote.inspect(&receipt.entry, at, source).await {
            Err(error) if !is_transient(&error) && !shows_changes && receipt.vouches() => UNREAD,
            // The value can no longer be decoded, and no retry would show more.
            Err(Error::Inspect(ProviderError { kind: FailureKind::Config, .. })) => {
                Stored { content: Content::Different, ..UNREAD }
            }
            stored => stored?,
        };
        if remote.is_recreated(receipt).await? {
            stored.content = Content::Recreated;
        } else if stored.content == Content::Different {
            stored.content = self.compare(&remote, receipt, &receipt.entry).await?;
        }
        Ok(Some((remote.id.clone(), stored)))
    }

    /// Finds something in the cluster, other than a PushSecret, for which the value of `receipt` has to stay.
    async fn user(&mut self, receipt: &Receipt, lacks_source: bool) -> Option<User> {
        let object = self.stores.object.clone();
        let view = self.stores.view;
        let exists =
            |name: &str| view.caches.secrets.get(&ObjectKey::new(&object.meta.namespace, name)).is_some();
        // Under an invalid spec, any Secret may be the source.
        let is_source = |name: &str| {
            self.values.secrets.iter().any(|it| it.secret.name == name)
                || object.spec.is_err() && exists(name)
        };

        let remote = self.stores.route(receipt).await.ok().flatten();
        if let Some(name) = remote.and_then(|it| it.secret_in(&object.meta.namespace, &receipt.entry)) {
            // A Secret that was absent while its namesake was read is in another cluster.
            let is_replica = receipt.ownership == Ownership::Created && receipt.source() == Some(&name);
            if is_source(&name) && !is_replica {
                return Some(User::Source);
            }
        }

        let is_deselected = |name: &str| !is_source(name) && (exists(name) || receipt.is_restored());
        if lacks_source && object.selects_by_label() && receipt.source().is_some_and(is_deselected) {
            return Some(User::Deselected);
        }
        if lacks_source && receipt.read_back {
            return Some(User::Original);
        }
        users::external_secret(&mut self.stores, receipt, lacks_source).await
    }

    /// Finds generated values for the addresses that need some, after Coffer has erased its own copy of them at their
    /// delivery. It reads them back from other addresses, or plans a new generation. Returns whether to observe again.
    ///
    /// `targets` are the addresses that the spec wants. Values are either passwords, or tokens that a service has
    /// issued.
    async fn find_values(
        &mut self,
        Observed { object, targets, errors, .. }: &Observed,
    ) -> Result<bool, Error> {
        // An address that cannot be read may have the values.
        let read_errors = Vec::from_iter(
            errors.iter().cloned().chain(targets.iter().filter_map(|it| it.stored.clone().err())),
        );

        let Some(generation) = self.values.generation.clone() else { return Ok(false) };
        // Collect the receipts of the addresses that have this generation, the pushed ones first. A password that was
        // only found there, as after a reinstall, counts too. A found token does not, because its issuer may revoke it.
        let accepts_found_values = !self.values.are_tokens();
        let mut receipts_with_values = Vec::from_iter(object.ledger.receipts().filter(|receipt| {
            (accepts_found_values || receipt.ownership.may_be_pushed())
                && receipt.generation.as_ref().is_some_and(|it| it.id == generation.id)
        }));
        receipts_with_values.sort_by_key(|it| !it.ownership.may_be_pushed());
        if receipts_with_values.is_empty() && !read_errors.is_empty() {
            return Err(Error::Push(read_errors));
        }

        // Plan new values if no address can have the old ones.
        let is_target = |it: &&Receipt| targets.iter().any(|target| target.next.location == it.location);
        if read_errors.is_empty() && !targets.iter().any(exists) && receipts_with_values.iter().all(is_target)
        {
            // It is the first push, or the values were deleted everywhere.
            self.values.renew(self.stores.view, false);
            return Ok(true);
        }

        // Read the erased values back from the addresses that have them, for the targets that lack them.
        let lacking = Vec::from_iter(targets.iter().filter(|it| !(exists(it) && stays(object, it))));
        let is_erased = |values: &Values, it: &Target| values.value_of(&it.next.entry) == Value::Erased;
        // A value that this push finds at a target and leaves there has no receipt yet, so `next` stands in for one.
        let is_found = |target: &&Target| {
            target.has(Content::Different)
                && target.prior.as_ref().is_none_or(|it| !it.ownership.may_be_pushed())
        };
        let found_targets = Vec::from_iter(
            targets.iter().filter(is_found).filter(|it| accepts_found_values && stays(object, it)),
        );
        for holder in receipts_with_values.into_iter().chain(found_targets.into_iter().map(|it| &it.next)) {
            // Read an address only if it has a key that is still missing ("" is the whole source), and was rendered by
            // the same template.
            let key = holder.source_key();
            let is_useful = lacking
                .iter()
                .any(|it| is_erased(&self.values, it) && [it.next.source_key(), ""].contains(&key));
            if is_useful && holder.generation.as_ref().is_some_and(|it| it.template == generation.template) {
                self.read_back(holder).await?;
            }
        }

        // A token that could not be read back is simply issued again.
        if read_errors.is_empty()
            && self.values.are_tokens()
            && !object.writes_once()
            && lacking.iter().any(|it| is_erased(&self.values, it))
        {
            self.values.renew(self.stores.view, true);
        }
        Ok(!lacking.is_empty())
    }

    /// Recovers erased values from the address of `holder`, if the store returns them as they were pushed.
    async fn read_back(&mut self, holder: &Receipt) -> Result<(), Error> {
        let (Ok(Some(remote)), Some(at)) = (self.stores.route(holder).await, &holder.location) else {
            return Ok(());
        };
        let data = match holder.source_key() {
            _ if !remote.compares() => None,
            // A bundle has only some of the keys.
            "" if !self.stores.object.spec.clone()?.data_to.is_empty() => None,
            "" => remote.members(&holder.entry).await?,
            key => remote.value(&holder.entry).await?.map(|value| [(key.to_owned(), value)].into()),
        };
        let Some(secret) = data.map(|data| SourceSecret { data, ..SourceSecret::default() }) else {
            return Ok(());
        };
        // A reader may return another form than the one that was pushed.
        if remote.inspect(&holder.entry, at, Some(&secret)).await?.content == Content::Equal {
            self.values.recover(holder.source_key(), secret.data);
        }
        Ok(())
    }
}

/// Whether a retry may succeed without an edit.
fn is_transient(error: &Error) -> bool {
    match error {
        Error::Source(cause) => is_transient(cause),
        Error::Resolve(cause) => cause.kind() == ErrorKind::Api,
        Error::Inspect(cause) => matches!(cause, ProviderError { kind: FailureKind::Retryable, .. }),
        Error::Limit(limit) => *limit == Limit::Wait,
        Error::SourceInternal => false,
        _ => true,
    }
}
