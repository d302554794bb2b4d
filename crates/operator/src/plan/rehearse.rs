//! The rehearsal of one ExternalSecret, with the controller's own decisions.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use coffer_model::annotations::TAKEN_OVER;
use coffer_model::eso::store::StoreKey;
use coffer_model::hash;
use coffer_model::secret::Secret;
use coffer_providers::budget::Budget;
use coffer_providers::contract::{Scope, SecretMap};
use coffer_resolver::fetch::{EntryPath, ReadStores, Unmatched};
use coffer_resolver::managed::Owned;
use coffer_resolver::mixed::MixedKeys;
use coffer_resolver::render::{TemplateSources, check_syntax};
use coffer_resolver::spec::{CreationPolicy, ExternalSecret, Spec};
use coffer_resolver::stores::{Freshness, WINDOW};
use coffer_runtime::api::SECRETS;
use coffer_template::Meter;
use parking_lot::Mutex;
use serde_json::{Value as Json, json};
use tokio::sync::OnceCell;

use super::{Entry, Verdict, difference};
use crate::external_secret::generic::build::Inputs;
use crate::external_secret::machine::{self, Ending, Snapshot, Step, Why};
use crate::external_secret::own_source::OwnSource;
use crate::external_secret::provenance::Provenance;
use crate::external_secret::takeover::{self, Blocked};
use crate::external_secret::{delete, generic, origin, placeholder, restored, target};
use crate::generator::{self, Unresolved};
use crate::view::View;

const NOT_MANAGED: &str = "this operator would ignore it; see --controller-class, --namespace and --enable-cluster-store-reconciler";

#[derive(Clone)]
struct Finding {
    verdict: Verdict,
    keys: BTreeSet<String>,
    detail: String,
}

fn finding(verdict: Verdict, detail: impl ToString) -> Finding {
    Finding { verdict, keys: BTreeSet::new(), detail: detail.to_string() }
}

fn unknown(why: impl ToString) -> Finding {
    finding(Verdict::Unknown, why)
}

fn unsupported(why: impl ToString) -> Finding {
    finding(Verdict::Unsupported, why)
}

fn compared(keys: BTreeSet<String>, detail: &str) -> Finding {
    let verdict = if keys.is_empty() { Verdict::Unchanged } else { Verdict::WouldChange };
    Finding { verdict, keys, detail: detail.to_owned() }
}

type StoreCheck = Arc<OnceCell<Result<(), Finding>>>;

pub(super) struct Rehearsal<'a> {
    view: &'a View,
    validate_stores: bool,
    stores: Mutex<HashMap<StoreKey, StoreCheck>>,
}

impl<'a> Rehearsal<'a> {
    pub(super) fn new(view: &'a View, validate_stores: bool) -> Self {
        Self { view, validate_stores, stores: Mutex::default() }
    }

    pub(super) async fn entry(&self, object: &ExternalSecret) -> Entry {
        let found = async {
            let random = self.view.resolver.with_random_texts(object).await;
            let case = self.gather(random.as_ref().unwrap_or(object)).await?;
            Ok(case.with_release(case.judge().await?))
        };
        let found = self.view.resolver.pool.budget(&object.key.namespace).scope(found).await;
        let Finding { verdict, keys, detail } = found.unwrap_or_else(|finding| finding);
        let (namespace, name) = (object.key.namespace.clone(), object.key.name.clone());
        Entry {
            namespace,
            name,
            target: object.target().name,
            verdict,
            keys: keys.into_iter().collect(),
            detail,
        }
    }

    async fn gather<'b>(&'b self, object: &'b ExternalSecret) -> Result<Case<'b>, Finding> {
        let view = self.view;
        let spec = object.spec.as_deref().map_err(unsupported)?;
        if object.deleting {
            let secret = view.caches.secrets.get(&object.target());
            let label = hash::owner_label(&object.key.namespace, &object.key.name);
            // A foreground deletion removes the reference just as an orphaning one does.
            let was_owned = spec.target.creation == CreationPolicy::Owner
                && secret.as_ref().is_some_and(|it| it.controller.is_empty() && it.created_by == label);
            let verdict = match secret.is_some_and(|secret| secret.controller == object.uid) {
                _ if spec.target.manifest.is_some() => Verdict::Unknown,
                true if self.must_stay(object).await? => Verdict::Unchanged,
                true => Verdict::WouldBeDeleted,
                false if was_owned => {
                    return Err(unknown(
                        "the ExternalSecret is being deleted, and its target goes too unless that is an orphaning deletion",
                    ));
                }
                false => Verdict::Unchanged,
            };
            return Err(finding(verdict, "the ExternalSecret is being deleted"));
        }
        self.check_support(object, spec).await?;
        let fetched =
            view.resolver.fetch(object, spec, Freshness::within(WINDOW), None).await.map_err(unknown)?;
        let (data, absent, unmatched, stores) =
            (fetched.data, fetched.absent, fetched.unmatched, fetched.stores);
        let sources = view.resolver.template_sources(&object.key.namespace, spec.target.template.as_deref());
        let sources = sources.await.map_err(unknown)?;
        let (existing, secret) = match &spec.target.manifest {
            Some(kind) => (view.kinds.get(&view.api, kind, &object.target()).await.map_err(unknown)?.1, None),
            None => {
                let secret: Option<Secret> =
                    view.api.get(&SECRETS, &object.target()).await.map_err(unknown)?;
                (secret.as_ref().map(|secret| json!(secret)), secret)
            }
        };
        let merges_random = takeover::merges_random(&view.resolver, spec, &sources).await;
        let own_source = OwnSource::find(view, object, spec, secret.as_ref()).await.map_err(unknown)?;
        let templates = spec.followed_template().map(|template| sources.digest(template));
        Ok(Case {
            view,
            object,
            spec,
            data,
            absent,
            unmatched,
            stores,
            own_source,
            sources,
            templates,
            merges_random,
            existing,
            secret,
        })
    }

    async fn must_stay(&self, object: &ExternalSecret) -> Result<bool, Finding> {
        let secret: Option<Secret> = self.view.api.get(&SECRETS, &object.target()).await.map_err(unknown)?;
        Ok(secret.is_some_and(|secret| origin::must_stay(object, &secret)))
    }

    async fn check_support(&self, object: &ExternalSecret, spec: &Spec) -> Result<(), Finding> {
        if spec.target.manifest.is_some() && !self.view.settings.generic_targets {
            return Err(unsupported(generic::DISABLED));
        }
        let generators = generator::resolve_all(self.view, object, spec).await;
        let generators =
            generators.filter(|_| self.view.manages(object)).ok_or_else(|| unsupported(NOT_MANAGED))?;
        match generators.into_values().find_map(Result::err) {
            Some(error @ Unresolved::Unsupported(_)) => return Err(unsupported(error)),
            Some(error) => return Err(unknown(error)),
            None => {}
        }
        for key in object.stores() {
            let check = self.stores.lock().entry(key.clone()).or_default().clone();
            check.get_or_init(|| self.check_store(&key)).await.clone()?;
        }
        Ok(())
    }

    /// Whether the store would become ready under this operator. A missing store fails when it is read.
    async fn check_store(&self, key: &StoreKey) -> Result<(), Finding> {
        let Some(store) = self.view.store(key) else { return Ok(()) };
        let (provider, spec) = self.view.resolver.connections.provider(&store).map_err(unsupported)?;
        let scope = Scope { cluster: key.cluster, store: key.name.clone(), namespace: key.namespace.clone() };
        provider.check(&spec, &scope).map_err(|error| unsupported(format!("{key}: {error}")))?;
        if self.validate_stores && !provider.is_referent(&spec, &scope) {
            let validated = async {
                self.view.resolver.connections.connect(&store, "", false).await?.client.validate().await
            };
            validated.await.map_err(|error| unknown(format!("{key}: {error}")))?;
        }
        Ok(())
    }
}

/// Everything that was read for one ExternalSecret.
struct Case<'a> {
    view: &'a View,
    object: &'a ExternalSecret,
    spec: &'a Spec,
    /// Without generated values.
    data: SecretMap,
    /// The entries that the store lacks.
    absent: Vec<EntryPath>,
    unmatched: Unmatched,
    stores: ReadStores,
    own_source: OwnSource,
    sources: TemplateSources,
    /// The digest of `sources`, if their edits are followed.
    templates: Option<String>,
    merges_random: bool,
    existing: Option<Json>,
    /// `existing`, unless the target is generic.
    secret: Option<Secret>,
}

impl Case<'_> {
    async fn judge(&self) -> Result<Finding, Finding> {
        let (target, exists) = (&self.spec.target, self.existing.is_some());
        if let Some(template) = &target.template {
            template
                .check(target.manifest.as_ref().is_none_or(|kind| kind.is_secret()))
                .map_err(unsupported)?;
            check_syntax(template, &self.view.resolver.engine.with_meter(&Meter::default()), &self.sources)
                .map_err(unknown)?;
        }
        let out_of_date = self.is_out_of_date();
        if !out_of_date && machine::says(&self.object.status, Ending::Expired) {
            return Err(unknown("a credential in the target has expired, and no refresh has replaced it"));
        }
        if !out_of_date && !self.spec.is_periodic() {
            let is_lost = !exists
                || self.secret.as_ref().is_some_and(|it| {
                    target::has_lost_keys(self.object, it)
                        || placeholder::is_wiped(self.object, self.spec, it)
                });
            if is_lost && target.creation == CreationPolicy::Orphan && self.object.is_bound() {
                return Err(unknown(
                    "the target or one of its values was deleted, and no refresh is due to restore it",
                ));
            }
            return Ok(finding(
                Verdict::Unchanged,
                "not compared: it is synced and does not refresh periodically",
            ));
        }
        if !exists
            && target.manifest.is_none()
            && target.creation != CreationPolicy::None
            && let Some(why) =
                restored::obstacle(&self.view.api, self.object, self.spec).await.map_err(unknown)?
        {
            return Err(unknown(why));
        }
        let is_empty = self.data.is_empty() && !self.spec.has_generators();
        let recorded = self.existing.as_ref().and_then(|it| generic::recorded_stores(self.object, it));
        match machine::fetched(is_empty, target.deletion, target.creation, exists) {
            Step::Leave(Ending::DeletionRefused) => {
                Err(unknown("deletionPolicy=Delete needs creationPolicy=Owner"))
            }
            Step::Leave(Ending::NothingToWrite) => {
                Err(unknown("the target does not exist, and the store returned no values"))
            }
            Step::Leave(Ending::Retained) if exists => {
                Ok(finding(Verdict::Unchanged, "retained: the store returned no values"))
            }
            Step::Delete if exists && !self.is_deletable() => {
                let cause = match self.secret.as_ref().and_then(|it| it.annotation(TAKEN_OVER)) {
                    Some(_) => "the target existed before it was taken over",
                    None => "this ExternalSecret did not write the target",
                };
                Err(unknown(format!("the store returned no values, and {cause}")))
            }
            Step::Delete if exists && takeover::has_untried_edit(self.object, &self.stores, recorded) => {
                Err(unknown(format!("the store returned no values, and {}", delete::UNTRIED)))
            }
            Step::Delete if exists => Ok(finding(Verdict::WouldBeDeleted, "the store returned no values")),
            Step::Leave(Ending::MergeTargetMissing) => Ok(finding(
                Verdict::Unchanged,
                "the target does not exist and creationPolicy=Merge does not create it, so nothing is written",
            )),
            Step::Leave(_) | Step::Delete => Ok(finding(Verdict::Unchanged, "")),
            Step::Write { .. }
                if let Some(existing) = self.existing.as_ref().filter(|_| target.manifest.is_some())
                    && let Some(why) = generic::blocked_takeover(self.object, self.spec, existing) =>
            {
                Err(unknown(why))
            }
            Step::Write { .. } if target.immutable && self.secret.is_some() => self.judge_immutable().await,
            Step::Write { .. } if self.spec.has_generators() => {
                self.judge_generated(out_of_date || !exists).await
            }
            Step::Write { .. } => self.compare().await,
        }
    }

    /// Adds the release of a Secret whose policy is no longer Owner, which waits for no refresh.
    fn with_release(&self, mut found: Finding) -> Finding {
        if self.spec.target.creation != CreationPolicy::Owner
            && self.secret.as_ref().is_some_and(|it| target::is_controlled_by(it, self.object))
            && matches!(found.verdict, Verdict::Unchanged | Verdict::WouldChange)
        {
            found.verdict = Verdict::WouldChange;
            found.keys.insert("/ownerReferences".to_owned());
        }
        found
    }

    fn is_deletable(&self) -> bool {
        match &self.secret {
            Some(secret) => delete::may_delete(self.object, secret),
            None => self.existing.as_ref().is_some_and(|existing| generic::controls(self.object, existing)),
        }
    }

    /// Whether the operator would refresh at once, for a reason other than the interval.
    fn is_out_of_date(&self) -> bool {
        let current = self.object.current();
        let snapshot = Snapshot::new(self.spec, &self.object.status, &current, self.view.clock.now());
        let intact = match &self.secret {
            Some(secret) => target::is_intact(self.object, self.spec, secret, None),
            None => self.existing.as_ref().is_some_and(|existing| generic::is_intact(existing, None)),
        };
        machine::observe(&snapshot).is_some_and(|why| why != Why::Due)
            || (self.spec.target.creation.repairs_drift() && !intact)
            || self.secret.as_ref().is_some_and(|it| target::has_revoked_values(self.object, self.spec, it))
            || (self.spec.target.manifest.is_none() && self.object.previous_target().is_some())
    }

    /// The write to the Secret, if that exists.
    fn write(&self) -> Option<takeover::Write<'_>> {
        let existing = self.secret.as_ref()?;
        Some(takeover::Write {
            owner: self.object,
            spec: self.spec,
            existing,
            stored: &self.data,
            living: &self.view.caches.external_secrets,
            generates: self.spec.renders_random
                && !Provenance::of(existing, self.object).is_some_and(|it| it.is_in(existing)),
            merges_random: self.merges_random,
            lacks_entries: !self.absent.is_empty() || (self.data.is_empty() && !self.spec.has_generators()),
            absent: &self.absent,
            unmatched: &self.unmatched,
            stores: &self.stores,
            own_source: &self.own_source,
            templates: self.templates.as_deref(),
            refuse_foreign_keys: self.view.settings.refuse_foreign_keys,
        })
    }

    async fn judge_immutable(&self) -> Result<Finding, Finding> {
        let (Self { object, spec, data, sources, .. }, write) = (self, self.write());
        let mut detail = "immutable";
        if let Some(write) = write {
            if !spec.has_generators() {
                let content = self.view.resolver.render(object, spec, data.clone(), sources).await;
                if content.is_ok_and(|content| target::holds(object, spec, write.existing, &content.data)) {
                    return Ok(finding(Verdict::Unchanged, detail));
                }
                detail = "immutable: it keeps other values, and must be deleted to get the new ones";
            }
            let blocked = |why| unknown(format!("the existing Secret is not taken over if {why}"));
            write.check_kept().map_err(blocked)?;
        }
        Ok(finding(Verdict::Unchanged, detail))
    }

    async fn judge_generated(&self, out_of_date: bool) -> Result<Finding, Finding> {
        let living = &self.view.caches.external_secrets;
        if let Some(secret) = &self.secret {
            target::check_controller(self.object, self.spec, secret)
                .map_err(|refusal| unknown(refusal.into_text()))?;
        }
        if let Some(index) = self.write().and_then(|write| write.newly_unmatched()) {
            return Err(unknown(format!(
                "spec.dataFrom[{index}] gives no value, so the refresh fails if it would drop or shorten a value"
            )));
        }
        if let Some(Err(blocked)) = self.write().map(|write| write.check_lasting()) {
            return Err(unknown(format!("the existing Secret would not be taken over: {blocked}")));
        }
        if let Some(write) = self.write().filter(|_| out_of_date)
            && Provenance::of_predecessor(write.existing, self.object, self.spec, living).is_none()
            && let Some(risk) =
                write.check_promise().err().map(|why| why.to_string()).or_else(|| write.risk())
        {
            return Err(unknown(risk));
        }
        let foreign = self.foreign_keys();
        let Some(existing) = self.existing.as_ref().filter(|_| !out_of_date) else {
            let detail = "its generator may run, because the target is missing or out of date";
            return Ok(Finding { keys: foreign, ..finding(Verdict::WouldChange, detail) });
        };
        if self.object.status.ready() == "False" {
            return Err(unknown("its last refresh failed, and a plan does not run its generator"));
        }
        let Some(secret) = self.secret.as_ref().filter(|_| self.spec.target.template.is_none()) else {
            if self.spec.reads_stores() {
                return Err(unknown(
                    "the store's values are rendered together with a generator's, which a plan does not run",
                ));
            }
            return Ok(compared(
                foreign,
                "its own keys are not compared: they are rendered from a generator at each refresh",
            ));
        };
        let mixed = MixedKeys::of(self.object, self.spec, secret, &self.data, !self.absent.is_empty());
        let mut keys = difference::between(existing, &self.wanted().await?);
        keys.retain(|key| self.data.contains_key(key) && mixed.is_stored(key));
        keys.extend(mixed.dropped.into_iter().chain(foreign));
        if keys.is_empty() && !mixed.uncertain.is_empty() {
            return Err(unknown("a key may be either generated, or changed or lost in the store"));
        }
        Ok(compared(keys, "generated keys are not compared: they change at each refresh"))
    }

    /// The keys that a refresh drops, because its provenance and managed fields show that someone else added them.
    fn foreign_keys(&self) -> BTreeSet<String> {
        let Some(secret) = self.secret.as_ref().filter(|_| !self.spec.target.creation.keeps_foreign_keys())
        else {
            return BTreeSet::new();
        };
        let mut own = Owned::of(self.object, secret).data;
        let record = Provenance::of(secret, self.object);
        own.extend(record.iter().flat_map(|it| it.keys().to_vec()));
        // A write of an equal value takes no ownership of its key.
        let template = self.spec.target.template.as_ref().filter(|_| record.is_none());
        let is_foreign = |key: &&String| {
            !own.is_empty()
                && !own.contains(*key)
                && !self.data.contains_key(*key)
                && !template.is_some_and(|it| it.data.contains_key(*key))
        };
        secret.data.keys().filter(is_foreign).cloned().collect()
    }

    async fn compare(&self) -> Result<Finding, Finding> {
        let wanted = self.wanted().await?;
        let Some(existing) = &self.existing else {
            let keys = difference::between(&Json::Null, &wanted);
            return Ok(Finding { keys, ..finding(Verdict::WouldChange, "it would be created") });
        };
        let mut keys = difference::between(existing, &wanted);
        keys.extend(
            difference::has_other_controller(existing, &wanted).then(|| "/ownerReferences".to_owned()),
        );
        if keys.is_empty() {
            return Ok(compared(keys, ""));
        }
        // Functions such as htpasswd give another result every time, under any operator.
        // The operator renders only once, so the second render has a budget of its own.
        let again = Budget::current().for_rehearsal().scope(Box::pin(self.wanted())).await?;
        let random = difference::between(&wanted, &again);
        let names: Vec<&str> = random.iter().map(String::as_str).collect();
        let note = format!("the template renders a new value at each refresh: {}", names.join(", "));
        Ok(compared(keys, if random.is_empty() { "" } else { &note }))
    }

    async fn wanted(&self) -> Result<Json, Finding> {
        let Self { object, spec, data, sources, .. } = self;
        let engine = &self.view.resolver.engine;
        if let Some(kind) = &spec.target.manifest {
            let inputs = Inputs { owner: object, spec, kind, data, sources, engine };
            let wanted = inputs.build(self.existing.as_ref()).await.map_err(unknown)?;
            generic::check_absent(&inputs, &self.absent, &self.stores, self.existing.as_ref(), &wanted)
                .map_err(|blocked| unknown(format!("the existing target would not be updated: {blocked}")))?;
            return Ok(wanted);
        }
        let mut content =
            self.view.resolver.render(object, spec, data.clone(), sources).await.map_err(unknown)?;
        self.write().inspect(|write| write.keep_merged(&mut content.data));
        let wanted = target::build(object, spec, content, self.secret.as_ref());
        let wanted = wanted.map_err(|refusal| unknown(refusal.into_text()))?;
        // Without their values, the keys of a generator would seem to be dropped.
        if let Some(write) = self.write().filter(|_| !spec.has_generators()) {
            write.check(&wanted, false).map_err(|blocked| {
                let fate = if matches!(
                    blocked,
                    Blocked::Unmatched { .. } | Blocked::NeverFound(_) | Blocked::OwnSource(_)
                ) {
                    "updated"
                } else {
                    "taken over"
                };
                let detail = format!("the existing Secret would not be {fate}: {blocked}");
                if matches!(blocked, Blocked::Forbidden(_)) { unsupported(detail) } else { unknown(detail) }
            })?;
        }
        Ok(json!(wanted.secret))
    }
}
