//! The status of every Secret, and the schedule of their evaluations. Pure. Times are Unix seconds.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use coffer_inventory::cluster::Inventory;
use coffer_inventory::cluster::reduced::Reduced;
use coffer_inventory::consumers::reads::START_MARGIN;
use coffer_inventory::input::{Input, InputKind};
use coffer_inventory::kinds;
use coffer_inventory::pod::Pod;
use coffer_inventory::secret::Outline;
use coffer_inventory::watch::Phase;
use coffer_restart::store::RECORD;
use coffer_runtime::api::{ObjectKey, PODS, SECRETS};
use coffer_types::time::Timestamp;

use super::births::Births;
use super::history::History;
use super::index::Index;
use super::reminders::Reminders;
use super::status::Status;
use super::undated::{self, Listed};
use super::watched::Watched;
use crate::evaluate::under_way;
use crate::output::standing::Standing;
use crate::report::row::Records;
use crate::search::copies::lag::{Lag, Mirrors};
use crate::search::options::Options;
use crate::search::replacement::KnownSecret;

/// After an evaluation, a Secret waits one second before the next for every so many objects that concern it. That
/// bounds the work for a Secret that all pods share, however often they change.
pub(super) const OBJECTS_PER_SECOND: usize = 1000;
/// For how many seconds after its last write a namespace's record of restarts is trusted to say which workloads are
/// queued. That covers a daily restart window. Without a limit, an interrupted command's queue would count for good.
pub(super) const QUEUE_LIFETIME: i64 = 86_400;
const AT_ONCE: i64 = i64::MIN;
/// The resources whose revisions are compared to find out whether a pod was created before a change of its Secret.
const COMPARED: [&str; 2] = [SECRETS.plural, PODS.plural];

#[derive(Default)]
pub(super) struct State {
    /// The watched namespace, or "" for all.
    namespace: String,
    pub(super) watches: BTreeMap<&'static str, Phase>,
    /// Whether the nodes have ever been listed.
    has_nodes: bool,
    /// Whether the Secrets have ever been listed.
    has_secrets: bool,
    /// The lowest revision in the first list of Secrets. No rewrite of all Secrets, as for a new encryption key, is
    /// later.
    oldest: Option<u64>,
    /// Whether the evaluations have caught up since a watch last changed its phase.
    caught_up: bool,
    pub(super) index: Index,
    pub(super) births: Births,
    mirrors: Mirrors,
    /// Each target of a rotation, with the name of a companion.
    companions: BTreeSet<(ObjectKey, String)>,
    /// The Secrets that exist or are expected, and those that wait for their first evaluation.
    entries: BTreeMap<Arc<ObjectKey>, Entry>,
    /// The key of each entry, ordered by the time at which it is due.
    schedule: BTreeSet<(i64, Arc<ObjectKey>)>,
    pub(super) evaluations: u64,
}

#[derive(Default)]
struct Entry {
    secret: Option<Arc<Watched>>,
    history: History,
    /// A time by which the Secret was deleted, while it stays absent.
    deleted: Option<i64>,
    /// A time by which each key was removed, for the keys that `history` lacks. No metadata has that time.
    removed: BTreeMap<String, i64>,
    listed: Option<Listed>,
    caching_nodes: CachingNodes,
    status: Option<Box<Status>>,
    due: i64,
    /// The earliest time of its next evaluation.
    not_before: i64,
}

impl Entry {
    fn replace(&mut self, secret: Option<Arc<Watched>>, now: i64) {
        self.history.note(self.secret.as_deref(), secret.as_deref(), now);

        let [old, new] = [&self.secret, &secret].map(|it| it.as_ref().map(|it| &it.outline.timeline));
        let [immutable_before, immutable_now] =
            [old, new].map(|it| it.filter(|it| it.immutable).map(|it| it.created));
        if immutable_before.is_some() && immutable_before != immutable_now {
            self.caching_nodes = CachingNodes::All;
        }

        if let Some((old, new)) = old.zip(new).filter(|it| it.0.metadata_only) {
            self.removed.extend(old.keys.difference(&new.keys).map(|key| (key.clone(), now)));
        }
        self.removed.retain(|key, _| new.is_some_and(|it| !it.keys.contains(key)));
        self.deleted = secret.is_none().then_some(now);
        self.secret = secret;
    }

    /// Returns the Secret's description without values, with the times of the changes that the monitor has seen.
    /// Removals of keys that precede all its `users` no longer matter, and are dropped.
    fn outline(&mut self, users: &[&Pod], oldest_revision: Option<u64>) -> Option<Outline> {
        let mut outline = self.secret.as_ref()?.outline.clone();
        if let Some(time) =
            self.listed.zip(oldest_revision).and_then(|(it, oldest)| it.removal(users, oldest))
        {
            let known = self.removed.entry(undated::KEY.to_owned()).or_default();
            *known = time.max(*known);
        }

        let first = users.iter().map(|pod| pod.created).min().unwrap_or(i64::MAX);
        self.removed.retain(|_, time| first <= *time);
        self.history.forget_removals(first);
        self.history.date(&mut outline.timeline);
        self.removed.iter().for_each(|(name, time)| outline.timeline.note_change(name, *time));
        Some(outline)
    }
}

/// The nodes whose kubelet may still serve the values of an earlier, immutable Secret of the same name.
#[derive(Default)]
enum CachingNodes {
    #[default]
    None,
    /// The predecessor has just gone, so every node with a pod that uses the Secret may cache it.
    All,
    Nodes(BTreeSet<String>),
}

impl CachingNodes {
    /// Returns the nodes whose kubelet may still serve an earlier, immutable Secret of the name `key`.
    ///
    /// A kubelet drops its copy with the last pod that uses the Secret. A pod that ran with the Secret before an
    /// immutable one was created shows that there was a predecessor, even if the monitor has not seen it.
    fn among(self, inventory: &Inventory, key: &ObjectKey, secret: Option<&Outline>) -> BTreeSet<String> {
        let created = secret.filter(|it| it.timeline.immutable).map(|it| it.timeline.created);
        let had_predecessor = |pod: &Pod| {
            Some(pod.first_started.unwrap_or_default().max(pod.created) + START_MARGIN) <= created
                && pod.uses_of(InputKind::Secret, &key.name).iter().any(|it| it.required().is_some())
        };
        let is_known = |pod: &Pod| match &self {
            Self::None => false,
            Self::All => true,
            Self::Nodes(nodes) => nodes.contains(&pod.node),
        };
        let users = inventory.users(key).into_iter().filter(|pod| !pod.finished);
        users.filter(|pod| is_known(pod) || had_predecessor(pod)).map(|pod| pod.node.clone()).collect()
    }
}

impl State {
    pub(super) fn new(namespace: &str, watches: impl Iterator<Item = &'static str>) -> Self {
        let watches = watches.map(|name| (name, Phase::Listing)).collect();
        Self { namespace: namespace.to_owned(), watches, ..Self::default() }
    }

    /// Whether the statuses are based on all objects: every watch is current, and the evaluations have caught up.
    pub(super) fn is_complete(&self) -> bool {
        self.caught_up && self.watches.values().all(|phase| phase.is_complete())
    }

    pub(super) fn statuses(&self) -> impl Iterator<Item = (&ObjectKey, &Status)> {
        self.entries.iter().filter_map(|(key, entry)| Some((&**key, entry.status.as_deref()?)))
    }

    /// Records the phase of a watch, and returns whether it has changed.
    pub(super) fn set_phase(&mut self, watch: &'static str, phase: Phase) -> bool {
        if COMPARED.contains(&watch) {
            self.births.are_comparable = None;
        }
        if self.watches.insert(watch, phase) == Some(phase) {
            return false;
        }
        self.caught_up = false;
        self.has_secrets |= watch == SECRETS.plural && phase == Phase::Watching;
        if watch == kinds::NODES.plural && phase == Phase::Watching && !self.has_nodes {
            // From now on, a pod's node can be known not to exist.
            self.has_nodes = true;
            self.schedule_all();
        }
        true
    }

    pub(super) fn needs_comparison(&self) -> bool {
        self.births.are_comparable.is_none()
            && COMPARED.iter().all(|it| self.watches.get(it) == Some(&Phase::Watching))
    }

    pub(super) fn set_comparable(&mut self, are_comparable: bool) {
        self.births.are_comparable = Some(are_comparable);
        if !self.births.is_empty() {
            self.schedule_all();
        }
    }

    fn schedule_all(&mut self) {
        Vec::from_iter(self.entries.keys().cloned()).iter().for_each(|key| self.schedule_soon(key));
    }

    /// Applies a write of a Secret, or its deletion if `secret` is `None`, to the monitor's state, and schedules the
    /// evaluation of every Secret that it affects.
    pub(super) fn replace_secret(&mut self, key: &ObjectKey, mut secret: Option<Arc<Watched>>, now: i64) {
        self.schedule_soon(key);
        let old = self.entries.get(key).and_then(|it| it.secret.clone());

        // If the monitor reads only metadata, it dates the changes of keys from `managedFields`. Carry over the times
        // that the old version showed and the new one no longer does.
        if let Some((old, new)) =
            old.as_ref().zip(secret.as_mut()).filter(|it| it.0.outline.timeline.metadata_only)
        {
            for (name, time) in new.outline.timeline.forgotten(old.outline.timeline.changes()) {
                Arc::make_mut(new).outline.timeline.note_change(name, time);
            }
        }

        // If this Secret is or was a companion, which has the state of a rotation, update the index of companions and
        // evaluate the rotated Secret again.
        if let Some(companion) = old.as_ref().and_then(|it| it.companion.as_ref()) {
            self.companions.remove(&(companion.target.clone(), key.name.clone()));
            self.schedule_soon(&companion.target);
        }
        if let Some(companion) = secret.as_ref().and_then(|it| it.companion.as_ref()) {
            self.companions.insert((companion.target.clone(), key.name.clone()));
            self.schedule_soon(&companion.target);
        }

        // The Secret `RECORD` has the state of the namespace's restarts, which affects the Secrets that are not
        // current.
        if key.name == RECORD {
            self.schedule_not_current(&key.namespace);
        }

        // Store the new version, and date its keys with the changes that the monitor has seen itself (`history`).
        let mut timeline = secret.as_ref().map(|it| it.outline.timeline.clone());
        if let Some(entry) = self.entries.get_mut(key) {
            // During the first list of Secrets, note each one's resource version and the oldest of all. They help to
            // detect keys that were removed before the monitor started.
            if !self.has_secrets
                && let Some(listed) = secret.as_ref().and_then(|it| Listed::new(&it.outline))
            {
                self.oldest = self.oldest.into_iter().chain([listed.revision]).min();
                entry.listed = Some(listed);
            }
            entry.replace(secret.clone(), now);
            timeline.iter_mut().for_each(|it| entry.history.date(it));
        }

        // The mirrors of this Secret, before and after the change, may have fallen behind or caught up.
        let mut mirrors = self.mirrors.followers(key);
        self.mirrors.replace(key, secret.as_ref().and_then(|it| it.mirroring.as_deref()), timeline.as_ref());
        mirrors.extend(self.mirrors.followers(key));
        mirrors.iter().for_each(|mirror| self.schedule_soon(mirror));
    }

    /// Schedules the Secrets of `namespace` that are not current, after a write of its restart record. A record
    /// mostly excuses or confirms those, and the periodic evaluations cover the rest.
    fn schedule_not_current(&mut self, namespace: &str) {
        let entries = self.entries.range::<ObjectKey, _>(ObjectKey::new(namespace, "")..);
        let not_current = entries
            .take_while(|(key, _)| key.namespace == namespace)
            .filter(|(_, entry)| entry.status.as_ref().is_some_and(|it| it.standing != Standing::Current));
        for key in Vec::from_iter(not_current.map(|(key, _)| key.clone())) {
            self.schedule_soon(&key);
        }
    }

    fn secret(&self, key: &ObjectKey) -> Option<&Watched> {
        self.entries.get(key)?.secret.as_deref()
    }

    /// Applies a change of an object other than a Secret. `old` must be the same `Arc` that was `new` in its previous
    /// change.
    pub(super) fn replace_object(
        &mut self,
        old: Option<Arc<Reduced>>,
        new: Option<Arc<Reduced>>,
        is_event: bool,
    ) {
        self.births.replace(
            old.as_deref().and_then(Reduced::pod),
            new.as_deref().and_then(Reduced::pod),
            is_event,
        );
        for key in self.index.replace(old.clone(), new.clone()) {
            if !key.name.is_empty() {
                self.schedule_soon(&key);
                continue;
            }

            // An empty name stands for the Secrets that the object selects by label.
            let is_selected =
                |it: &Watched| old.iter().chain(&new).any(|by| by.selects(&it.outline.timeline.labels));
            let in_namespace =
                self.entries.range::<ObjectKey, _>(&key..).take_while(|it| it.0.namespace == key.namespace);
            let selected = in_namespace.filter(|(_, it)| it.secret.as_deref().is_some_and(is_selected));
            Vec::from_iter(selected.map(|it| it.0.clone())).iter().for_each(|key| self.schedule_soon(key));
        }
    }

    /// Schedules an evaluation of the Secret `key` for the earliest time that its rate limit allows.
    fn schedule_soon(&mut self, key: &ObjectKey) {
        if !self.namespace.is_empty() && key.namespace != self.namespace {
            return;
        }

        let known = self.entries.get_key_value(key);
        let key = known.map_or_else(|| Arc::new(key.clone()), |(key, _)| key.clone());
        let new = Entry { due: AT_ONCE, not_before: AT_ONCE, ..Entry::default() };
        let entry = self.entries.entry(key.clone()).or_insert(new);
        self.schedule.remove(&(entry.due, key.clone()));
        entry.due = entry.due.min(entry.not_before);
        self.schedule.insert((entry.due, key));
    }

    /// Evaluates one Secret. Returns false if none is due.
    pub(super) fn evaluate_next(&mut self, options: &Options, now: i64) -> bool {
        // A Secret that has not been seen would count as missing.
        if self.watches.get(SECRETS.plural) != Some(&Phase::Watching) {
            return false;
        }

        let is_due = self.schedule.first().is_some_and(|(due, _)| *due <= now);
        let Some((_, key)) = is_due.then(|| self.schedule.pop_first()).flatten() else {
            self.caught_up = true;
            return false;
        };

        let mut entry = self.entries.remove(&key).unwrap_or_default();
        if entry.secret.as_ref().is_some_and(|it| it.is_hidden) {
            self.entries.insert(key, Entry { secret: entry.secret, ..Entry::default() });
        } else if let Some((status, due)) = self.evaluate(&key, &mut entry, options, now) {
            self.schedule.insert((due, key.clone()));
            self.entries.insert(key, Entry { status: Some(Box::new(status)), due, ..entry });
        }
        true
    }

    /// Returns the status of the Secret `key` and the time of its next evaluation, or `None` if it neither exists nor
    /// is expected. `entry` is what the monitor remembers about it.
    fn evaluate(
        &mut self,
        key: &ObjectKey,
        entry: &mut Entry,
        options: &Options,
        now: i64,
    ) -> Option<(Status, i64)> {
        self.evaluations += 1;
        let objects = self.index.concerning(key);
        // The more objects concern the Secret, the longer it has to wait for its next evaluation.
        entry.not_before = match i64::try_from(objects.len() / OBJECTS_PER_SECOND) {
            Ok(rest @ 1..) => now + rest,
            _ => AT_ONCE,
        };

        // Build an inventory of only those objects, and add what only a watch can know about the pods and the Secret.
        let mut inventory = Inventory::of(key, objects.into_iter(), self.has_nodes);
        inventory.presumes_no_overrides = true;
        inventory.pods.iter_mut().for_each(|pod| pod.birth = self.births.of(pod));
        inventory.deletions.extend(entry.deleted.map(|time| (key.clone(), time)));

        // The outline describes the Secret and the times of its changes, without values. It is `None` for an absent
        // one.
        let mut outline = entry.outline(&inventory.users(key), self.oldest);
        // Keep track of the nodes whose kubelet may still serve an earlier, immutable Secret of this name.
        let nodes = std::mem::take(&mut entry.caching_nodes).among(&inventory, key, outline.as_ref());
        if !nodes.is_empty() {
            entry.caching_nodes = CachingNodes::Nodes(nodes.clone());
            inventory.frozen_nodes.insert(key.clone(), nodes);
        }

        // Collect in `records` what is under way for the Secret, beginning with the rotations in its companions.
        let mut records = Records::default();
        for (_, name) in self.companions.range((key.clone(), String::new())..).take_while(|it| it.0 == *key) {
            let companion =
                self.secret(&ObjectKey::new(&key.namespace, name)).and_then(|it| it.companion.as_ref());
            companion.into_iter().for_each(|it| records.add(it, options));
        }

        // The namespace's record of restarts dates the values more exactly. If it is recent and agrees with the
        // Secret's present values, it also shows which workloads are queued for a restart.
        if let Some(stored) = self.secret(&ObjectKey::new(&key.namespace, RECORD))
            && let (Some(record), Some(outline)) = (&stored.record, &mut outline)
            && let Some(content) = entry.secret.as_ref().and_then(|it| it.content.as_ref())
        {
            let input = Input::new(InputKind::Secret, &key.name);
            record.date_content(&input, content, &mut outline.timeline);
            let is_recent =
                Some(now - QUEUE_LIFETIME) < stored.outline.written && record.agrees(&input, content);
            for Pod { workload, .. } in inventory.users(key).into_iter().filter(|_| is_recent) {
                let standing = record.phase(&input, &workload.to_string()).and_then(under_way::standing);
                records.queued.extend(standing.map(|it| (workload.clone(), it)));
            }
        }
        outline.iter_mut().for_each(|it| it.timeline.merge_earlier_values());

        // If the Secret is a mirror of another, `lag` says why it may be behind. Being older than its source does not
        // count if both have the same values.
        let is_equal = |source| {
            self.secret(source).zip(entry.secret.as_ref()).is_some_and(|(it, own)| it.has_same_values(own))
        };
        let lag = self.mirrors.lag(key, Some(&self.namespace));
        let lag = match &lag {
            Some(Lag::Older(source)) if is_equal(source) => None,
            other => other.as_ref(),
        };

        inventory.now = Timestamp::from_second(now).unwrap_or(Timestamp::MAX);
        let contents = entry.secret.as_ref().and_then(|it| it.credentials.as_deref());
        let reminders = outline.as_ref().zip(contents).map(|(outline, contents)| {
            Reminders::new(&KnownSecret { key, outline, contents, inventory: &inventory }, &records, options)
        });
        (outline.is_some() || inventory.expected().contains(key)).then(|| {
            let (status, due) =
                Status::forecast(inventory, options, key, outline.as_ref(), &records, lag, now);
            (Status { reminders: reminders.unwrap_or_default(), ..status }, due)
        })
    }
}
