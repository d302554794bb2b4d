//! What the controller observes in a round, and which workloads it selects.
//!
//! The caches only show where to look. Whatever differs from the record, and every workload and pod, is read afresh.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use coffer_inventory::cluster::Inventory;
use coffer_inventory::input::{Input, InputKind};
use coffer_inventory::kinds;
use coffer_inventory::object::Object;
use coffer_inventory::secret::Secret;
use coffer_inventory::workload::Controller;
use coffer_inventory::workload::reloader::{Choice, Marks};
use coffer_model::ObjectRef;
use coffer_model::annotations::login::Checked;
use coffer_runtime::api::{ApiError, NAMESPACES, ObjectKey, PODS, Resource};

use super::Restarter;
use crate::annotation::Annotation;
use crate::content::Content;
use crate::observe::{Observation, Snapshot};
use crate::record::Record;
use crate::store::{Store, Stored};

/// The most workloads that are read one by one, each with its pods. For more, the whole namespace is listed.
const FEW: usize = 3;

/// A copy of what the watches have cached about one namespace, taken when the namespace is reconciled.
#[derive(Default)]
struct Cached {
    workloads: Vec<Arc<Controller>>,
    /// The objects that a workload may be restarted for, each with its content if the watch has kept that.
    wanted: BTreeMap<Input, Option<Arc<Content>>>,
    rotations: BTreeMap<Input, [Arc<Content>; 2]>,
    /// The Secret with the restart record as the watch first listed it, or `Some(None)` if there was none. It is set
    /// only the first time that the namespace is reconciled, and saves a request.
    record: Option<Option<Box<Secret>>>,
}

impl Restarter {
    /// The kinds whose changes cause restarts.
    pub(super) fn kinds(&self) -> &'static [InputKind] {
        match (self.settings.config_maps, self.settings.csi) {
            (false, false) => &[InputKind::Secret],
            (false, true) => &[InputKind::Secret, InputKind::ProviderClass],
            (true, false) => &InputKind::ALL,
            (true, true) => &InputKind::WITH_CLASSES,
        }
    }

    /// Whether and why a change of the Secret or ConfigMap `input` restarts a workload, by the workload's Reloader
    /// annotations and the controller's settings. `marks` are the input's own Reloader annotations; without them, it is
    /// assumed to allow a restart.
    pub(super) fn choice(&self, controller: &Controller, input: &Input, marks: Option<Marks>) -> Choice {
        if !(self.kinds().contains(&input.kind) && controller.may_read(input)) {
            return Choice::Excluded;
        }
        match controller.policy.choice(input, marks) {
            Choice::Named => Choice::Named,
            Choice::IfUsed if controller.may_use(input) => Choice::IfUsed,
            Choice::Unstated if self.settings.unannotated && controller.may_use(input) => Choice::Unstated,
            _ => Choice::Excluded,
        }
    }

    /// Reduces a Secret or ConfigMap to digests of its values. If the label selector of the settings leaves it out, it
    /// is marked as causing no restarts. So is one whose server has yet to accept its values.
    pub(super) fn content(&self, object: &Secret) -> Content {
        let mut content = Content::new(object);
        content.marks.is_ignored |= Checked::of(&object.metadata) == Some(Checked::Pending);
        content.marks.is_ignored |= self.settings.input_selector.as_ref().is_some_and(|selector| {
            !selector.matches_with(|key| object.metadata.labels.as_ref()?.get(key).map(String::as_str))
        });
        content
    }

    /// Copies what is needed to reconcile `namespace` out of the watches' cache.
    fn cached(&self, namespace: &str) -> Cached {
        let mut caches = self.caches.lock();
        let Some(cache) = caches.get_mut(namespace) else { return Cached::default() };

        let mut wanted = BTreeMap::new();
        for workload in
            cache.workloads.values().filter(|it| self.settings.unannotated || it.policy.is_stated())
        {
            let used = Vec::from_iter(workload.uses.iter().flatten().map(|it| it.input()));
            let others =
                (workload.uses.is_none() || workload.policy.has_names()).then(|| cache.objects.keys());
            let inputs = used.iter().chain(others.into_iter().flatten()).chain(cache.rotations.keys());
            let chosen = inputs.filter(|it| self.choice(workload, it, None) != Choice::Excluded);
            wanted.extend(chosen.map(|it| (it.clone(), cache.objects.get(it).cloned().flatten())));
        }

        let is_first = !std::mem::replace(&mut cache.has_had_round, true);
        let record = is_first.then(|| cache.listed_record.take());
        Cached {
            workloads: cache.workloads.values().cloned().collect(),
            wanted,
            rotations: cache.rotations.clone(),
            record,
        }
    }

    /// Reads what is needed to decide on restarts in `namespace`: its restart record, Secrets, ConfigMaps, workloads
    /// and pods. Returns `None` if the namespace is not selected, or has neither workloads nor a record.
    pub(super) async fn observe(
        &self,
        store: &Store,
        namespace: &str,
    ) -> Result<Option<Observation>, ApiError> {
        // Start from the watches' caches. `wanted` has the Secrets and ConfigMaps that can cause a restart, and
        // `rotations` the last version change in the CSI mounts of each SecretProviderClass.
        let Cached { workloads, wanted, rotations, record } = self.cached(namespace);
        if !self.selects(namespace).await? {
            return Ok(None);
        }

        // Load the restart record, unless the watch's first list has supplied it. It has no version if it was never
        // saved.
        let stored = match record {
            Some(listed) => Stored::new(namespace, listed.as_deref())?,
            None => store.load(namespace).await?,
        };
        if workloads.is_empty() && stored.version.is_none() {
            return Ok(None);
        }

        // Bring the record up to date: forget the objects that no workload reads, and add the changes in CSI mounts.
        let mut observed = Observation::new(namespace, stored);
        let now = self.options.clock.now().as_second();
        observed.record.prune(|input| workloads.iter().any(|it| it.may_read(input)), now);
        for (class, [old, new]) in &rotations {
            note_rotation(&mut observed.record, class, [old, new], now);
        }

        // Note which recorded objects have been deleted, and the present version of the others.
        let deleted = observed.record.inputs.keys().filter(|input| {
            !wanted.contains_key(*input)
                && workloads.iter().any(|it| self.choice(it, input, None) != Choice::Excluded)
        });
        for input in Vec::from_iter(deleted.cloned()) {
            observed.record.note_absence(&input, false, now);
        }
        for (input, cached) in wanted {
            let mut uses = workloads.iter().flat_map(|it| it.uses.iter().flatten());
            let is_optional = uses.any(|it| it.is_of(input.kind, &input.name) && it.required().is_none());
            self.note(&mut observed, input, cached, is_optional).await?;
        }

        // Read pods only for the workloads that an unfinished change concerns, according to the record or the
        // workloads' annotations. Then read the further objects that their restarts would deliver.
        let annotated = workloads.iter().flat_map(|it| Annotation::of(it).into_inputs());
        let unfinished = BTreeSet::from_iter(observed.record.unfinished().cloned().chain(annotated));
        observed.inventory =
            self.inventory(namespace, &concerned(&workloads, &observed.record, &unfinished)).await?.into();
        observed.complete(self.api.client(), &unfinished).await?;
        Ok(Some(observed))
    }

    /// Adds the present version of the Secret or ConfigMap `input` to `observed`. It uses the `cached` content unless
    /// that differs from the record, or the object's history is needed, and otherwise reads the object.
    async fn note(
        &self,
        observed: &mut Observation,
        input: Input,
        cached: Option<Arc<Content>>,
        is_optional: bool,
    ) -> Result<(), ApiError> {
        let now = self.options.clock.now().as_second();
        let is_usable = |it: &Arc<Content>| match observed.record.inputs.contains_key(&input) {
            true => observed.record.agrees(&input, it),
            false => !observed.needs_history(&input, it, now),
        };
        if let Some(content) = cached.filter(is_usable) {
            observed.note(&input, content, &[], now);
        } else if let Some(object) = observed.read(self.api.client(), &input, is_optional, now).await? {
            let content = Arc::new(self.content(&object));
            let mut caches = self.caches.lock();
            if let Some(slot) = caches.get_mut(&observed.namespace).and_then(|it| it.objects.get_mut(&input))
            {
                slot.get_or_insert_with(|| content.clone());
            }
            observed.contents.insert(input, content);
        }
        Ok(())
    }

    async fn selects(&self, namespace: &str) -> Result<bool, ApiError> {
        let Some(selector) = &self.settings.namespace_selector else { return Ok(true) };
        let found = self.api.get::<Object>(&NAMESPACES, &ObjectKey::new("", namespace)).await?;
        Ok(found.is_some_and(|it| selector.matches_with(|key| it.metadata.labels[key].as_str())))
    }

    /// Lists the present state of `workloads` and of their pods.
    async fn inventory(&self, namespace: &str, workloads: &[&Controller]) -> Result<Inventory, ApiError> {
        let clock = &*self.options.clock;
        if workloads.is_empty() {
            let mut empty = Inventory::default();
            empty.now = clock.now();
            return Ok(empty);
        }

        let read = |with_replica_sets| async move {
            let lists = lists(workloads, with_replica_sets);
            Inventory::read_lists(self.api.client(), clock, namespace, &lists, &InputKind::WITH_CLASSES).await
        };

        // The name of a ReplicaSet shows its Deployment, unless that has adopted it. It never shows an Argo Rollout.
        let has = |kind| workloads.iter().any(|it| it.resource == kind);
        if !has(kinds::ROLLOUTS) {
            let inventory = read(false).await?;
            let is_unexplained = |it: &ObjectRef| {
                [kinds::REPLICA_SETS.kind, kinds::DEPLOYMENTS.kind].contains(&it.kind.as_str())
                    && !inventory.controllers.contains_key(it)
            };
            let mut owners = inventory.pods.iter().map(|pod| &pod.workload);
            if !has(kinds::DEPLOYMENTS) || !owners.any(is_unexplained) {
                return Ok(inventory);
            }
        }
        read(true).await
    }

    /// Pairs each workload with its pods, and marks the Secrets and ConfigMaps whose changes restart it. Only a change
    /// that the record shows makes a pod stale.
    pub(super) fn select<'a>(&self, observed: &'a Observation) -> Snapshot<'a> {
        let mut snapshot = observed.snapshot(self.options.kubelet_sync_period);
        for member in &mut snapshot.members {
            for input in observed.record.inputs.keys() {
                let choice =
                    self.choice(member.controller, input, observed.contents.get(input).map(|it| it.marks));
                // Workloads are annotated for Reloader because they do not read their files again.
                let rereads_files = choice == Choice::Unstated && !self.options.file_reads.is_once();
                if choice != Choice::Excluded && observed.contents.contains_key(input) {
                    member.select(input, |it| it.lacks() && !(it.is_updated && rereads_files));
                }
            }
        }
        snapshot
    }
}

/// The lists that have `workloads` and their pods, each with its selector.
fn lists(
    workloads: &[&Controller],
    with_replica_sets: bool,
) -> Vec<(Resource, Option<(&'static str, String)>)> {
    let owned: &[_] = if with_replica_sets { &[PODS, kinds::REPLICA_SETS] } else { &[PODS] };
    if FEW < workloads.len() || workloads.iter().any(|it| it.selector.is_empty()) {
        let used = kinds::CONTROLLERS.iter().filter(|kind| workloads.iter().any(|it| it.resource == **kind));
        return used.chain(owned).map(|kind| (*kind, None)).collect();
    }

    let mut lists = Vec::new();
    for workload in workloads {
        lists.push((
            workload.resource,
            Some(("fieldSelector", format!("metadata.name={}", workload.object.name))),
        ));
        lists.extend(owned.iter().map(|kind| (*kind, Some(("labelSelector", workload.selector.clone())))));
    }
    lists
}

/// Notes that a mount of a SecretProviderClass has gone from the `old` versions to the `new` ones. If the old ones
/// predate the last change on record, the mount has only caught up, and nothing is noted.
fn note_rotation(record: &mut Record, class: &Input, [old, new]: [&Content; 2], now: i64) {
    if record.inputs.get(class).is_none_or(|it| it.keys.is_empty()) {
        record.inputs.remove(class);
        record.note(class, old, now);
    }
    if record.inputs.get(class).is_some_and(|it| it.last_change() <= old.written) {
        record.note(class, new, now);
    }
}

/// The workloads whose pods have to be read: those that use an object with an `unfinished` change or have an attempt,
/// and those that share any object with them. Each can fail on a value that a restart would deliver, or show that it
/// works. An Argo Rollout brings the workload whose annotations it inherits.
fn concerned<'a>(
    workloads: &'a [Arc<Controller>],
    record: &Record,
    unfinished: &BTreeSet<Input>,
) -> Vec<&'a Controller> {
    let is_involved = |it: &&Controller| {
        unfinished.iter().any(|input| it.may_read(input))
            || Annotation::of(it).names_inputs()
            || record.attempts.iter().any(|attempt| attempt.is_of(&it.object.to_string()))
    };
    let all = || workloads.iter().map(|it| &**it);
    let uses = all().filter(is_involved).flat_map(|it| it.uses.iter().flatten());
    let delivered = BTreeSet::from_iter(uses.filter(|it| it.is_read_by_container()).map(|it| it.input()));
    let is_concerned = |it: &&Controller| is_involved(it) || delivered.iter().any(|input| it.may_read(input));
    let lenders =
        Vec::from_iter(all().filter(|it| it.lender.is_some() && is_concerned(it)).flat_map(|it| &it.lender));
    all().filter(|it| is_concerned(it) || lenders.contains(&&it.object)).collect()
}
