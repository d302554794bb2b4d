//! Gathers the evidence about named Secrets and ConfigMaps.

mod pass;
mod shared;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use coffer_http::Proxies;
use coffer_inventory::cluster::Inventory;
use coffer_inventory::consumers::{Evaluator, Holder};
use coffer_inventory::input::{Input, InputKind};
use coffer_inventory::list::{self, Search};
use coffer_inventory::references::Usage;
use coffer_inventory::secret::{Secret, Subject, Timeline};
use coffer_inventory::verdict::{Evidence, Verdict};
use coffer_inventory::{kinds, text};
use coffer_model::ObjectRef;
use coffer_providers::contract::SecretMap;
use coffer_restart::advice::Planner;
use coffer_restart::record::Record;
use coffer_runtime::api::{ApiError, CONFIG_MAPS, ObjectKey, percent_encode};
use coffer_runtime::clock::SystemClock;
use coffer_types::time::Clock;
use futures::future::BoxFuture;
use futures::{FutureExt as _, StreamExt as _};
use kube::{Client, Error};
use serde::Deserialize;

use self::pass::Case;
pub use self::shared::Passes;
use crate::evaluate::facts::{Facts, Trace, Traces};
use crate::evaluate::judge::{self, Judge};
use crate::evaluate::under_way::{self, UnderWay};
use crate::output::{AtRest, Life, SecretFacts, summary};
use crate::search::copies::containers::Containers;
use crate::search::copies::follow::{self, Followed};
use crate::search::copies::scan::Scan;
use crate::search::copies::values::{self, Needles};
use crate::search::copies::{CopyKind, OtherCopy, manifests, remote};
use crate::search::holders::unchecked::{self, Acknowledged};
use crate::search::holders::{self, Holds, Match, Matches};
use crate::search::losses::{self, Loss};
use crate::search::mode::Mode;
use crate::search::options::Options;
use crate::search::owner::OwnerStatus;
use crate::search::{comparison, vacancy};

/// The Secrets that are followed towards the source of a copy.
const MAX_SUPPLIERS: usize = 32;
/// The copies that are traced at once.
const CONCURRENT: usize = 4;

/// Whether [`life`] reads external stores.
#[derive(Debug, Clone)]
pub enum Ask {
    /// It does, through these proxies.
    Source(Box<Proxies>),
    /// It does not.
    Nobody,
}

/// [`trace`] with the default options and the system clock.
#[deprecated(note = "use `report` with `Options`")]
pub async fn life(client: &Client, namespace: &str, name: &str, ask: Ask) -> Result<Life, Error> {
    let mut options = Options::new(Arc::new(SystemClock::new()));
    if let Ask::Source(proxies) = ask {
        options = options.with_source(*proxies);
    }
    trace(client, namespace, name, &options).await
}

/// Traces one Secret, which need not exist.
///
/// # Errors
/// If the request for the Secret fails. All other failures are part of the report.
pub async fn trace(client: &Client, namespace: &str, name: &str, options: &Options) -> Result<Life, Error> {
    Ok(report(client, namespace, &[name.to_owned()], options).await?.items.remove(0).life)
}

/// Like [`trace`] for several Secrets.
#[deprecated(note = "use `report`, whose result has the overall verdict")]
pub fn trace_each<'a>(
    client: &'a Client,
    namespace: &'a str,
    names: &'a [String],
    options: &'a Options,
) -> BoxFuture<'a, Result<Vec<Life>, Error>> {
    Box::pin(async move {
        Ok(report(client, namespace, names, options).await?.items.into_iter().map(|it| it.life).collect())
    })
}

/// Traces the named Secrets, which need not exist. They share the lists of other objects.
///
/// # Errors
/// If the request for a Secret fails. All other failures are part of the report.
pub fn report<'a>(
    client: &'a Client,
    namespace: &'a str,
    names: &'a [String],
    options: &'a Options,
) -> BoxFuture<'a, Result<Traces, Error>> {
    // Boxed, so that it is compiled here and not again in every caller.
    Box::pin(async move {
        let mut cases = Vec::new();
        for name in names {
            cases.push(Case::read(client, ObjectKey::new(namespace, name), options).await?);
        }
        Ok(Traces::new(pass::run(client, cases).await))
    })
}

/// Whether a pod that has not ended uses the Secret, which need not exist. A failed list counts as one.
pub async fn has_users(client: &Client, key: &ObjectKey, clock: &dyn Clock) -> bool {
    is_used(client, key, clock).await.unwrap_or(true)
}

/// Like [`has_users`], but `None` if the list has failed.
pub async fn is_used(client: &Client, key: &ObjectKey, clock: &dyn Clock) -> Option<bool> {
    let inventory = Inventory::read(client, clock, &key.namespace, &[kinds::PODS]).await;
    let is_used = inventory.users_of(InputKind::Secret, key).iter().any(|pod| !pod.finished);
    inventory.failure(&kinds::PODS).is_none().then_some(is_used)
}

/// Like [`report`] for Secrets and ConfigMaps. The reports on the Secrets come first.
///
/// # Errors
/// If the request for one of them fails.
pub async fn report_on(
    client: &Client,
    namespace: &str,
    inputs: &[Input],
    options: &Options,
) -> Result<Traces, Error> {
    let names = |kind| Vec::from_iter(inputs.iter().filter(|it| it.kind == kind).map(|it| it.name.clone()));
    let (secrets, maps, mut traces) = (names(InputKind::Secret), names(InputKind::ConfigMap), Vec::new());
    if !secrets.is_empty() {
        traces = report(client, namespace, &secrets, options).await?.items;
    }
    if !maps.is_empty() {
        traces.extend(config_maps(client, namespace, maps, options).boxed().await?);
    }
    Ok(Traces::new(traces))
}

/// A ConfigMap has consumers and pod templates. Nothing is searched for its values.
async fn config_maps(
    client: &Client,
    namespace: &str,
    names: Vec<String>,
    options: &Options,
) -> Result<Vec<Trace>, Error> {
    let mut subjects = Vec::new();
    for name in &names {
        let (key, recent) = (ObjectKey::new(namespace, name), options.recent_reads.as_deref());
        subjects.push(Subject::read_as(client, InputKind::ConfigMap, key, recent).await?);
    }
    options.copies.date_all(&mut subjects);
    // Each was named, so a wait does not take its absence as neutral.
    let options =
        &Options { awaited: if options.mode().waits() { names } else { Vec::new() }, ..options.clone() };
    let inventory =
        &Inventory::with_all_uses().fill(client, &*options.clock, namespace, &kinds::for_config_maps()).await;
    let tracer = Tracer {
        client,
        options,
        inventory,
        matches: &Matches::default(),
        scan: &Scan::default(),
        needles: &[],
    };
    let mut traces = Vec::new();
    for subject in &subjects {
        let mut facts = tracer.delivery(subject, inventory).await;
        facts.acknowledged = Acknowledged::new(options, namespace, None);
        if subject.secret.is_some() || subject.unreadable {
            facts.at_rest = AtRest::Unknown { why: "it is checked only for Secrets".to_owned() };
        }
        let conclusion = Judge { subject, inventory, options }.conclude(&facts);
        traces.push(Trace::new(subject, facts, conclusion));
    }
    Ok(traces)
}

/// A Secret from which another one takes values.
struct Supplier {
    key: ObjectKey,
    /// The way in words.
    through: String,
    /// Those of the other one.
    values: SecretMap,
    /// Whether they have to be equal.
    is_mirror: bool,
}

#[derive(Clone, Copy)]
struct Tracer<'a> {
    client: &'a Client,
    options: &'a Options,
    inventory: &'a Inventory,
    matches: &'a Matches,
    scan: &'a Scan,
    /// One item for each traced Secret, or none without a search by value.
    needles: &'a [Needles],
}

impl Tracer<'_> {
    /// `index` is that of the needles in the scan.
    async fn gather(&self, subject: &Subject, index: usize, copies: Vec<Followed>) -> Facts<'_> {
        let Self { client, options, inventory, matches, scan, needles } = *self;
        let (needles, mode) = (needles.get(index), options.mode());
        let (key, secret) = (&subject.key, subject.secret.as_ref());
        let mut facts = self.delivery(subject, inventory).await;
        if secret.is_some() || subject.unreadable {
            facts.at_rest = match options.at_rest.get(&key.name) {
                Some(Some((revision, known))) => match &subject.timeline {
                    Some(Timeline { version, .. }) if *version != revision.to_string() => AtRest::Unknown {
                        why: format!(
                            "the specified store has revision {revision} of the Secret, not {version}"
                        ),
                    },
                    _ => known.clone(),
                },
                Some(None) => {
                    AtRest::Unknown { why: "the specified store does not have the Secret".to_owned() }
                }
                None if options.queries_at_rest => at_rest(client, key).await,
                None => AtRest::Unknown { why: "it was not requested".to_owned() },
            };
        }
        facts.origin = self.origin(subject, &mut facts.not_checked).await;
        facts.matches = self.matches_of(subject);
        facts.acknowledged = Acknowledged::new(options, &key.namespace, secret);
        let followed = copies.iter().filter(|it| !facts.acknowledged.ignores(&it.copy.object));
        let followed =
            Vec::from_iter(followed.filter_map(|it| it.subject.as_ref()).filter(|it| !it.is_absent()));
        let subjects = [subject].into_iter().chain(followed.iter().copied());
        let readers = scan.readers.behind(inventory, subjects, &mut options.copies.pushes.lock());
        let has_stored_copy = followed.iter().any(|it| !inventory.writers(&it.key).is_empty());
        let mut holders: Vec<Match> = unchecked::among(&facts.referrers)
            .chain(facts.matches.clone())
            .chain(scan.unsearched().filter(|it| options.may_compare(&it.object)))
            .chain(scan.releases(index))
            .chain(readers)
            .collect();
        holders.extend(
            copies
                .iter()
                .filter(|it| !facts.acknowledged.ignores(&it.copy.object))
                .flat_map(|it| self.holders_of(it)),
        );
        let own = ObjectRef::new(subject.kind.resource().kind, &key.namespace, &key.name);
        let mut workloads = Vec::new();
        if let Some(needles) = needles.filter(|_| mode.waits()) {
            let acknowledged = &facts.acknowledged;
            let heeded = copies.iter().filter(|it| !acknowledged.ignores(&it.copy.object));
            let mut tracked =
                BTreeMap::from_iter(heeded.map(|it| (it.copy.object.clone(), it.subject.as_ref())));
            tracked.insert(own.clone(), Some(subject));
            // A stale consumer holds the wait already, so nothing more needs to be read.
            if facts.holders.iter().all(|it| it.consumer.state != coffer_inventory::verdict::State::Stale) {
                let containers =
                    Containers { options, scan, namespace: &key.namespace, tracked: &tracked, acknowledged };
                let (stale, unread) = containers.search(client, needles).boxed().await;
                workloads.extend(stale);
                holders.extend(unread);
            }
            holders.extend(secret.into_iter().flat_map(unchecked::weak_keys));
            if mode == Mode::Revoke {
                let now = inventory.now.as_second();
                workloads.extend(scan.troubled_workloads(
                    needles,
                    |it| tracked.contains_key(it),
                    options,
                    now,
                ));
                holders.extend(unchecked::parked(inventory, &facts.referrers));
                holders.extend(needles.has_unclear_value().then(unchecked::unclear_file));
            }
            let has_files =
                facts.holders.iter().any(|it| it.kind == coffer_inventory::pod::uses::UseKind::File);
            facts.not_checked.extend(limits_of_a_wait(options, has_files));
        }
        facts
            .not_checked
            .extend((!options.ignored_copies.is_empty()).then(|| "ignored copies and their pods".to_owned()));
        let mut entries = facts.sources.iter().flat_map(|(_, source)| &source.entries);
        let has_store = has_stored_copy
            || entries.any(|it| !it.generated)
            || facts.referrers.iter().any(|it| matches!(it.usage, Usage::Pushed(_) | Usage::CsiTarget));
        facts.not_checked.extend(has_store.then(|| "other readers of its store".to_owned()));
        // The Secret's own annotation is among its copies.
        let found = holders.iter().filter(|it| it.holds == Holds::OldValue).map(|it| &it.object);
        let reported = BTreeSet::from_iter(found.chain([&own]));
        let records =
            holders.iter().filter(|it| it.holds == Holds::Record).cloned().chain(scan.records(index));
        facts.records = records
            .filter(|it| !reported.contains(&it.object) && !facts.acknowledged.ignores(&it.object))
            .collect();
        // A rotation knows the old values, so it finds what the tool has rendered instead, if it searches everywhere.
        let searches_everywhere = options.searched_namespaces.is_empty() && options.isolation.is_none();
        if options.rotation_start.is_some() && searches_everywhere {
            facts.is_rendered = 0 < holders.extract_if(.., |it| it.holds == Holds::Rendered).count();
        }
        facts.unchecked = facts.acknowledged.holders(holders);
        let is_uncompared = mode.has_given_value()
            && options.copies.versions(subject, true).is_some_and(|it| it.earlier.is_empty());
        facts.not_checked.extend(is_uncompared.then(|| "what the change has lost".to_owned()));
        let checked: Vec<_> =
            copies.into_iter().map(|it| self.copy(it, &facts.acknowledged).boxed()).collect();
        facts.copies = futures::stream::iter(checked).buffered(CONCURRENT).collect().await;
        for flaw in workloads {
            match facts.copies.iter_mut().find(|it| it.object == flaw.object) {
                Some(known) => {
                    known.add(flaw.verdict, &flaw.message);
                    known.is_flawed = true;
                }
                None => facts.copies.push(flaw),
            }
        }
        facts.searched_widely = [matches.searched.as_slice(), &scan.searched].concat();
        if let Some(start) = options.rotation_start {
            facts.searched_widely.retain(|it| {
                let was_down = matches.outages.get(it.resource).is_some_and(|it| *it <= start.as_second());
                if was_down {
                    tracing::warn!(secret = %key, group = it.resource, "an unavailable API is not searched for holders");
                }
                !was_down
            });
        }
        facts
            .not_checked
            .extend(unsearched_values(needles, scan, mode).into_iter().chain(matches.gaps.clone()));
        facts.not_checked.extend(mode.has_given_value().then(|| summary::UNRECOGNIZED.to_owned()));
        facts.copies.extend(secret.and_then(|secret| manifests::last_applied(secret, options)));
        let (releases, search) = manifests::helm(client, options, key, secret).await;
        facts.copies.extend(releases);
        facts.searched.push(search);
        facts
    }

    /// The source, and the consumers and references that `local` has.
    async fn delivery<'a>(&'a self, subject: &Subject, local: &'a Inventory) -> Facts<'a> {
        let (key, secret) = (&subject.key, subject.secret.as_ref());
        let record = match secret.is_some() && !local.searched.is_empty() {
            true => Record::read(self.client, &key.namespace).boxed().await,
            false => None,
        };
        let mut timeline = subject.timeline.clone();
        // The record can lack a value that came and went while no restarter ran, so a person's revocation does without
        // it. A rotation needs it, or would wait for pods that its restarts know to be current.
        if let (Some(record), Some(secret), Some(timeline)) = (&record, secret, &mut timeline)
            && self.options.mode() != Mode::Revoke
        {
            record.date(secret, timeline);
            timeline.merge_earlier_values();
        }
        let timeline = timeline.as_ref();
        let sources = match subject.kind {
            InputKind::Secret => comparison::check(self.client, self.options, self.inventory, subject).await,
            _ => Vec::new(),
        };
        let mut facts = Facts {
            secret: secret.zip(timeline).map(|(secret, timeline)| SecretFacts::of(secret, timeline)),
            owner: secret.and_then(Secret::owner),
            sources,
            referrers: local.references_to(subject.kind, key, timeline),
            searched: local.searched.clone(),
            verify: self.options.verify,
            ..Facts::default()
        };
        let rotations = secret.iter().flat_map(|it| &it.lifetimes.companions);
        facts.under_way.extend(rotations.filter_map(|it| UnderWay::rotation(it, self.options)));
        if let Some(owner) = facts.owner.as_ref().filter(|_| secret.is_some())
            && owner.custom_api.is_some()
            && owner.object.kind != kinds::EXTERNAL_SECRETS.kind
        {
            facts.owner_status = OwnerStatus::read(self.client, owner).await;
            if facts.owner_status.is_none() {
                facts.not_checked.push("the owner's conditions".to_owned());
            }
        }
        if self.options.mode().waits() {
            self.options.copies.node_caches.note(subject, local);
        }
        let mut evaluator = Evaluator::of(subject.kind, local, self.options.for_consumers(), key, timeline);
        if subject.unreadable {
            evaluator.unreadable = true;
            facts.referrers.iter_mut().for_each(|referrer| referrer.missing = None);
        }
        facts.dispensable = facts.sources.is_empty() && evaluator.is_dispensable(&facts.referrers);
        facts.holders = evaluator.all(self.client, secret).await;
        let mut uses = evaluator.uses.iter().zip(&facts.holders);
        if uses.any(|((_, usage), it)| {
            usage.imports_all_keys() && !matches!(it.consumer.evidence, Evidence::NodeReport | Evidence::Pod)
        }) {
            facts.not_checked.push("envFrom variables of keys removed earlier".to_owned());
        }
        let inferred = |it: &Holder<'_>| {
            !matches!(it.consumer.evidence, Evidence::Exec | Evidence::NodeReport | Evidence::Pod)
        };
        if self.options.verify && facts.holders.iter().any(|it| it.consumer.certain && inferred(it)) {
            facts.not_checked.push("the values in some containers".to_owned());
        }
        // A kubelet serves an immutable Secret from its cache for as long as any of its pods names it.
        if timeline.is_some_and(|secret| secret.immutable) && facts.holders.iter().any(inferred) {
            facts.not_checked.push("kubelets' caches of an immutable predecessor".to_owned());
        }
        if let (Some(record), Some(secret), Some(_)) = (&record, secret, self.options.rotation_start) {
            facts.broken = record.broken_before(secret);
        }
        let has_logged_in =
            self.options.rotation_start.is_some() && secret.is_some_and(|it| it.lifetimes.has_logged_in());
        let rated = std::mem::take(&mut facts.holders).into_iter().map(|it| {
            match facts.was_broken(it.pod) || (has_logged_in && it.is_bystander(local)) {
                true => it.with_mark(local),
                false => it.with_mark(local).with_health(local, self.options.probation),
            }
        });
        facts.holders = rated.collect();
        facts.losses = self.losses(subject, local, &facts);
        facts.vacancies = vacancy::find(subject.kind, &key.name, timeline, local, &facts.referrers);
        let restarts = self.options.for_restarts();
        let planner = Planner { inventory: local, options: &restarts, referrers: &facts.referrers };
        facts.decisions = planner.decide(&facts.holders);
        if let Some(record) = &record {
            self.add_restart(subject, record, &mut facts).await;
        }
        facts
    }

    /// Reads the status of restarts only if the record has one of the workloads in a queue for `subject`.
    async fn add_restart(&self, subject: &Subject, record: &Record, facts: &mut Facts<'_>) {
        let input = Input::new(subject.kind, &subject.key.name);
        let is_queued = |workload: &ObjectRef| record.phase(&input, &workload.to_string()).is_some();
        if !(facts.decisions.iter().any(|it| is_queued(it.workload))
            || facts.referrers.iter().any(|it| is_queued(it.object)))
        {
            return;
        }
        match coffer_restart::status(self.client, &subject.key.namespace, &self.options.for_restarts()).await
        {
            Ok(changes) => {
                let own = changes.into_iter().filter(|it| it.input == input);
                facts.under_way.extend(own.map(|it| UnderWay::restart(it, self.options)));
            }
            Err(_) => facts.not_checked.push(under_way::UNREAD.to_owned()),
        }
    }

    /// Only a revocation makes more than an emptied Secret worth a finding.
    fn losses(&self, subject: &Subject, local: &Inventory, facts: &Facts<'_>) -> BTreeMap<String, Loss> {
        let Subject { kind, key, .. } = subject;
        let revokes = self.options.mode().has_given_value();
        let mut losses = losses::find(subject, &self.options.copies, revokes);
        let is_missed = |lost: &String| {
            let pods = local.users_of(*kind, key);
            let mut uses = pods.iter().flat_map(|pod| pod.uses_of(*kind, &key.name));
            let is_stated = |usage: &Usage| matches!(usage, Usage::PodTemplate(it) if it.takes_any_key || it.keys.iter().any(|key| key.0 == *lost));
            uses.any(|it| it.takes_any_key() || it.named_keys().any(|(name, _)| name == *lost))
                || facts.referrers.iter().any(|it| is_stated(it.usage))
        };
        losses.retain(|lost, loss| match loss {
            Loss::Emptied => revokes || *kind == InputKind::Secret,
            Loss::Removed => revokes && is_missed(lost),
            Loss::Inner | Loss::Padded | Loss::Quoted => revokes,
        });
        losses
    }

    fn matches_of(&self, subject: &Subject) -> Vec<Match> {
        let implied = subject.secret.as_ref().map(|it| holders::implied(it, &self.options.reference_table));
        self.matches.of(&subject.key, implied.unwrap_or_default(), self.inventory.has_consumer(&subject.key))
    }

    /// The objects that may hold a value from a copy, if copies are followed.
    fn holders_of(&self, Followed { copy, subject }: &Followed) -> Vec<Match> {
        let through = |it: Match| Match { usage: format!("{}, for {}", it.usage, copy.object), ..it };
        match subject {
            _ if !self.options.mode().waits() => Vec::new(),
            Some(subject) => {
                let referrers = self.inventory.references(&subject.key, subject.timeline.as_ref());
                unchecked::among(&referrers).chain(self.matches_of(subject)).map(through).collect()
            }
            None => Vec::new(),
        }
    }

    /// Follows mirrors and the `kubernetes` provider to the Secrets that `root` comes from, and compares each with its
    /// own source. Returns the first that is not current.
    async fn origin(&self, root: &Subject, gaps: &mut Vec<String>) -> Option<(Verdict, String)> {
        let (mut pending, mut seen) = (self.suppliers(root), BTreeSet::from([root.key.clone()]));
        while let Some(Supplier { key, through, values, is_mirror }) = pending.pop() {
            let found = |verdict, result: &str| Some((verdict, format!("{through} from {key}, {result}")));
            if !self.options.may_compare_secret(&key) {
                gaps.push(format!("the source {key}"));
                continue;
            }
            if key.namespace.is_empty() {
                return found(Verdict::Unknown, "whose namespace it does not state");
            }
            if MAX_SUPPLIERS < seen.len() {
                return Some((
                    Verdict::Unknown,
                    format!("more than {MAX_SUPPLIERS} Secrets precede this one"),
                ));
            }
            let read = Subject::read(self.client, key.clone()).await;
            let data = read.as_ref().ok().and_then(|it| Some(&it.secret.as_ref()?.data));
            // The store may be for another cluster, so only a common value shows that this is the same Secret.
            let is_shared = |data: &SecretMap| key != root.key && values::has_any(&values, data);
            let has_failed =
                read.as_ref().is_err_and(|error| !matches!(error, Error::Api(it) if it.code == 403));
            if !is_mirror && !has_failed && !data.is_some_and(is_shared) {
                gaps.push(format!("the source of {key}"));
                continue;
            }
            let differing =
                data.filter(|_| is_mirror).map(|it| follow::differing(it, it.keys(), Some(&values)));
            let keys = Vec::from_iter(differing.into_iter().flatten().cloned());
            let subject = match read {
                Err(error) => {
                    return found(
                        Verdict::Unknown,
                        &format!("which cannot be read: {}", ApiError::from(error).message),
                    );
                }
                Ok(Subject { secret: None, .. }) => return found(Verdict::Unknown, "which does not exist"),
                Ok(_) if !keys.is_empty() => {
                    return found(Verdict::Stale, &format!("which differs in {}", text::keys(&keys)));
                }
                Ok(subject) => subject,
            };
            if !seen.insert(key.clone()) {
                continue;
            }
            let life = self.life(&subject, &Inventory::default(), Acknowledged::default()).await;
            match life.obstacle() {
                Some(obstacle) => return found(life.verdict, &format!("where {obstacle}")),
                None if life.not_checked.iter().any(|it| it == judge::SOURCE_VALUE) => {
                    return found(Verdict::Unknown, "whose store was not read");
                }
                None => pending.extend(self.suppliers(&subject)),
            }
        }
        None
    }

    fn suppliers(&self, Subject { key, secret, .. }: &Subject) -> Vec<Supplier> {
        let Some(secret) = secret else { return Vec::new() };
        let supplier =
            |key, through, is_mirror| Supplier { key, through, values: secret.data.clone(), is_mirror };
        let pulled =
            remote::upstream(self.inventory, key).into_iter().filter(|_| self.options.source.is_some());
        let pulled =
            pulled.map(|source| supplier(source, format!("the kubernetes provider fills {key}"), false));
        let mirrored = self.options.reference_table.mirrored_from(secret);
        pulled
            .chain(
                mirrored
                    .map(|(controller, source)| supplier(source, format!("{controller} copies {key}"), true)),
            )
            .collect()
    }

    /// The report on another Secret's source, and on the consumers that `local` has.
    async fn life(&self, subject: &Subject, local: &Inventory, acknowledged: Acknowledged) -> Life {
        let facts = Facts { acknowledged, is_copy: true, ..self.delivery(subject, local).await };
        // The stored copies are those of the traced Secrets, which can have the same names.
        let options = &Options { at_rest: BTreeMap::new(), ..self.options.clone() };
        let conclusion = Judge { subject, inventory: local, options }.conclude(&facts);
        Trace::new(subject, facts, conclusion).life
    }

    /// Adds the copy's own source and, if copies are followed, its consumers.
    async fn copy(
        &self,
        Followed { mut copy, mut subject }: Followed,
        acknowledged: &Acknowledged,
    ) -> OtherCopy {
        let (Self { client, options, .. }, is_sibling) = (*self, copy.kind == CopyKind::SameRemoteKey);
        let is_config_map = copy.object.kind == CONFIG_MAPS.kind;
        if is_config_map && options.mode().waits() {
            let key = ObjectKey::new(copy.namespace(), &copy.object.name);
            match Subject::read_as(client, InputKind::ConfigMap, key, None).await {
                Ok(found) => subject = Some(found),
                Err(error) => copy.add(Verdict::Unknown, &ApiError::from(error).message),
            }
        }
        let Some(subject) = subject.filter(|_| is_sibling || options.mode().waits()) else { return copy };
        let dated = subject.timeline.as_ref().filter(|it| it.dates_every_key());
        copy.last_change = dated.and_then(Timeline::last_change);
        if options.mode().has_given_value()
            && let Some(versions) = options.copies.versions(&subject, true)
            && copy.verdict != Verdict::Stale
            && let Some(key) = versions.key_without_successor(self.needles)
        {
            copy.is_flawed = true;
            copy.add(Verdict::Unknown, &format!("key {key} had an old value, and lacks a current one"));
        }
        let mut local = if is_config_map {
            Inventory::with_all_uses()
        } else {
            Inventory::within(&options.searched_namespaces)
        };
        let is_deleted = subject.is_absent();
        if options.mode().waits() {
            let resources = match is_deleted && !is_config_map {
                true => kinds::all(),
                false => [kinds::WORKLOADS, kinds::HEALTH, &[kinds::JOBS, kinds::CRON_JOBS]].concat(),
            };
            local = local.fill(client, &*options.clock, &subject.key.namespace, &resources).await;
        }
        let is_unused = local.users_of(subject.kind, &subject.key).iter().all(|pod| pod.finished)
            && local.failure(&kinds::PODS).is_none();
        let writers = if is_config_map { &[] } else { self.inventory.writers(&subject.key) };
        if let Some(writer) =
            writers.first().filter(|_| copy.verdict == Verdict::Stale && !is_sibling && !is_deleted)
        {
            copy.add(Verdict::Stale, &format!("{} writes it", writer.object));
        }
        if let Some(writer) = self.inventory.config_map_writers.get(&subject.key)
            && is_config_map
            && is_deleted
        {
            copy.add(Verdict::Stale, &format!("it was deleted, and {writer} still writes it"));
        }
        let is_forgotten = is_unused
            && writers.is_empty()
            && local.references_to(subject.kind, &subject.key, None).is_empty()
            && list::failed(&local.searched).next().is_none();
        if is_deleted && copy.kind == CopyKind::SameValue && is_forgotten {
            // Such an object may write it again or start a pod with it. The others are holders already.
            if let Some(Match { object, usage, .. }) =
                self.matches_of(&subject).iter().find(|it| it.holds <= Holds::Passed && !is_config_map)
            {
                copy.add(Verdict::Unknown, &format!("it was deleted, and {object} still names it ({usage})"));
            }
            return copy;
        }
        // No search covers the objects that name a ConfigMap. That is no evidence, but a person can check them.
        let has_given_value = options.mode().has_given_value();
        if is_config_map && is_unused && !is_deleted {
            let verdict = if has_given_value { Verdict::Unknown } else { Verdict::Current };
            copy.add(verdict, "no pod uses it, and its other readers are not traced");
        }
        // The other copies were compared with the traced Secret, and their stores may be out of reach.
        // Only its store shows whether an ExternalSecret will undo an edit, or deliver a value that was rolled back.
        let outline = subject.secret.as_ref().map(Secret::outline);
        let may_revert =
            writers.iter().any(|it| it.may_hide_edit(outline.as_ref()) || it.was_edited(outline.as_ref()));
        let source = options.source.clone().filter(|_| is_sibling || may_revert || has_given_value);
        let options = &Options { source, awaited: vec![subject.key.name.clone()], ..options.clone() };
        let life = Tracer { options, ..*self }.life(&subject, &local, acknowledged.clone()).await;
        let compared = options.source.is_some() || options.mode().waits();
        copy.keys.extend(life.sources().flat_map(|source| source.differing_keys.clone()));
        let evidence = life.source.as_ref().filter(|_| is_sibling).map(|source| source.evidence.clone());
        if let Some(evidence) = life.obstacle().map(ToString::to_string).or(evidence) {
            copy.add(if compared { life.verdict } else { life.verdict.max(Verdict::Unknown) }, &evidence);
        }
        copy
    }
}

/// What a wait cannot see. None of it is evidence, so none of it holds the wait.
fn limits_of_a_wait(options: &Options, has_files: bool) -> Vec<String> {
    let revokes = options.mode() == Mode::Revoke;
    let limits = [
        (true, "the users of copies that were changed or deleted before the wait"),
        (
            (has_files || revokes) && !options.files_read_once,
            "what programs have kept from their files (--files-read-once)",
        ),
        (options.copies.forced.is_partial(), "pods that were deleted by force"),
        (revokes, "typos in copies"),
        (revokes, "what programs have written to volumes"),
        (revokes, "earlier values from the downward API"),
        (true, "copies in other built-in kinds"),
    ];
    limits.into_iter().filter(|it| it.0).map(|it| it.1.to_owned()).collect()
}

/// What the search by value has left out.
fn unsearched_values(needles: Option<&Needles>, scan: &Scan, mode: Mode) -> Vec<String> {
    let Some(needles) = needles else { return vec!["copies by value".to_owned()] };
    let is_incomplete = scan.searched.iter().any(Search::is_incomplete);
    let mut gaps =
        Vec::from_iter(is_incomplete.then(|| "copies in objects that could not be listed".to_owned()));
    // A known value can be that of another key or rotation.
    let unseen = if needles.knows_old_value() { " that trace has not seen" } else { "" };
    gaps.extend((!mode.has_given_value()).then(|| format!("copies of earlier values{unseen}")));
    gaps.extend(
        needles.has_private_key().then(|| "keystores and other formats of the private key".to_owned()),
    );
    gaps.extend(needles.has_unclear_value().then(|| "single fields of the old value's file".to_owned()));
    let ignored = Vec::from_iter(needles.ignored.iter().map(String::as_str));
    gaps.extend(match ignored.len() {
        0 => None,
        1..=3 => Some(format!("copies of short or public values ({})", ignored.join(" "))),
        number => Some(format!("copies of short or public values ({})", text::count(number, "key"))),
    });
    gaps
}

/// What the server says about the stored copy.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct StoredCopy {
    provider: String,
    #[serde(default)]
    key: String,
    #[serde(default)]
    stale: bool,
    #[serde(default)]
    readable: bool,
    #[serde(default)]
    only_in_memory: bool,
}

async fn at_rest(client: &Client, key: &ObjectKey) -> AtRest {
    let mut path = "/coffer/v1/at-rest?resource=secrets&namespace=".to_owned();
    percent_encode(&key.namespace, &mut path);
    path.push_str("&name=");
    percent_encode(&key.name, &mut path);
    match list::get::<StoredCopy>(client, &path).await {
        Ok(copy) if copy.provider == "identity" => AtRest::Plaintext,
        Ok(copy) => AtRest::Encrypted {
            provider: copy.provider,
            key: copy.key,
            stale: copy.stale,
            readable: copy.readable,
            only_in_memory: copy.only_in_memory,
        },
        Err(Error::Api(status)) if status.code == 403 => AtRest::Unknown {
            why: "you may not get /coffer/v1/at-rest; on kube-apiserver, add --etcd-servers".to_owned(),
        },
        Err(Error::Api(status)) if status.code == 404 => {
            AtRest::Unknown { why: "this API server does not report it; add --etcd-servers".to_owned() }
        }
        Err(error) => AtRest::Unknown { why: ApiError::from(error).message },
    }
}

#[cfg(test)]
mod tenant_tests;
#[cfg(test)]
mod tests;
