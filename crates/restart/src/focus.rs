//! The part of a namespace that one command decides on, and the same part of its record. Pure.
//!
//! A namespace can have thousands of workloads and a hundred rollouts. Each rollout looks only at the workloads that can
//! hold back its own or show that a value works, and leaves the rest of the record to the others.

use std::collections::{BTreeMap, BTreeSet};

use coffer_inventory::cluster::Inventory;
use coffer_inventory::input::Input;
use coffer_inventory::workload::Controller;
use coffer_model::ObjectRef;
use coffer_runtime::api::ObjectKey;

use crate::annotation::Annotation;
use crate::member::Member;
use crate::record::history::Version;
use crate::record::{Attempt, Fingerprint, Record};

/// The workloads, Secrets and ConfigMaps that a command observes in one namespace.
#[derive(Clone, Default)]
pub(crate) struct Focus {
    namespace: String,
    /// The objects for which the command restarts workloads.
    causes: BTreeSet<Input>,
    /// The objects whose delivery matters to the command. All their workloads are observed.
    followed: BTreeSet<Input>,
    /// The values that are being delivered. Another object or an attempt with such a value matters too.
    values: BTreeSet<Fingerprint>,
    /// The workloads, as `KIND/NAME`. Some may be left over in the record.
    workloads: BTreeSet<String>,
    /// The objects that are followed, or that one of the workloads uses.
    inputs: BTreeSet<Input>,
}

impl Focus {
    /// The focus of a command for the objects `causes`, as far as the lists and the `whole` record show it.
    pub(crate) fn new(
        namespace: &str,
        causes: &BTreeSet<Input>,
        inventory: &Inventory,
        whole: &Record,
    ) -> Self {
        // No other command would remove what is left of an object without workloads.
        let controllers = || inventory.controllers.values();
        let uses = controllers().flat_map(|it| it.uses.iter().flatten());
        let used = BTreeSet::from_iter(uses.map(|it| (it.from, it.secret.as_str())));
        let unused = whole.inputs.keys().filter(|it| !used.contains(&(it.kind, it.name.as_str())));
        let unused = unused.filter(|input| !controllers().any(|it| it.may_read(input)));

        let annotated = controllers().filter(|it| Annotation::stands_in_for_record(it));
        let mut focus = Self {
            namespace: namespace.to_owned(),
            causes: causes.clone(),
            followed: causes.iter().chain(unused).cloned().collect(),
            workloads: annotated.map(|it| it.object.to_string()).collect(),
            ..Self::default()
        };
        focus.close(inventory, whole, whole);
        focus
    }

    /// The focus that also follows what reading the objects has revealed: the further changes that a restart would
    /// deliver, and other objects with the same values. `members` are the observed workloads, and `noted` is the part
    /// of the record with the values that were read.
    pub(crate) fn widened(
        &self,
        members: &[Member<'_>],
        noted: &Record,
        inventory: &Inventory,
        whole: &Record,
    ) -> Self {
        let own = members.iter().filter(|member| {
            self.causes.iter().any(|it| member.has_use_of(it) || member.controller.may_read(it))
        });

        let mut wider = self.clone();
        for read in own.flat_map(|it| it.lacking()) {
            wider.followed.insert(read.input.clone());
            wider.values.extend(&read.present.fingerprints);
        }
        wider.followed.extend(noted.unfinished().cloned());
        wider.close(inventory, noted, whole);
        wider
    }

    /// Whether it has the same workloads and objects as `other`.
    pub(crate) fn observes_as(&self, other: &Self) -> bool {
        (&self.workloads, &self.inputs) == (&other.workloads, &other.inputs)
    }

    /// Adds all that depends on the followed objects, whose present values are in `noted`.
    fn close(&mut self, inventory: &Inventory, noted: &Record, whole: &Record) {
        let unfinished = BTreeSet::from_iter(whole.unfinished());
        let mut searched = BTreeSet::new();
        loop {
            let size = self.size();

            // Many Secrets share an unchanged value, such as a host.
            let changed = self.followed.iter().flat_map(|it| keys(noted, it)).filter(|it| 1 < it.len());
            self.values.extend(changed.flat_map(present));
            let is_twin =
                |input: &&Input| keys(whole, input).flat_map(present).any(|it| self.values.contains(it));
            self.followed.extend(whole.inputs.keys().filter(is_twin).cloned());

            for input in self.followed.iter().filter(|it| searched.insert((*it).clone())) {
                let pods = inventory.users_of(input.kind, &ObjectKey::new(&self.namespace, &input.name));
                let readers = inventory.controllers.values().filter(|it| it.may_read(input));
                let users = readers.map(|it| &it.object).chain(pods.iter().map(|pod| &pod.workload));
                self.workloads.extend(users.map(ToString::to_string));
                self.workloads.extend(whole.queues.get(input).into_iter().flat_map(BTreeMap::keys).cloned());
            }
            for attempt in &whole.attempts {
                if self.has_attempt(attempt) || self.is_affected_by(attempt) {
                    self.workloads.extend(attempt.namespace.is_none().then(|| attempt.workload.clone()));
                    self.followed.extend(attempt.inputs().cloned());
                    self.values.extend(attempt.values.iter().map(|it| it.fingerprint));
                }
            }

            let mut inputs = BTreeSet::new();
            for controller in Vec::from_iter(self.controllers(inventory)) {
                let pods = inventory.members(&controller.object).flat_map(|pod| &pod.uses);
                inputs.extend(controller.uses.iter().flatten().chain(pods).map(|it| it.input()));
                self.followed.extend(Annotation::of(controller).into_inputs());
                let recorded = whole.inputs.keys().filter(|_| controller.policy.has_names());
                inputs.extend(recorded.filter(|it| controller.policy.names(it)).cloned());
            }
            self.inputs.extend(inputs.into_iter().chain(self.followed.iter().cloned()));
            // A decision ends a change that no observed pod lacks, so all its pods have to be observed.
            self.followed.extend(self.inputs.iter().filter(|it| unfinished.contains(it)).cloned());

            if size == self.size() {
                return;
            }
        }
    }

    fn size(&self) -> [usize; 4] {
        [self.followed.len(), self.values.len(), self.workloads.len(), self.inputs.len()]
    }

    /// Those of the workloads that exist and can be restarted.
    pub(crate) fn controllers<'a>(&self, inventory: &'a Inventory) -> impl Iterator<Item = &'a Controller> {
        self.workloads.iter().filter_map(|workload| {
            let (kind, name) = workload.split_once('/')?;
            inventory.controllers.get(&ObjectRef::new(kind, &self.namespace, name))
        })
    }

    fn has_attempt(&self, attempt: &Attempt) -> bool {
        match attempt.namespace {
            None => self.workloads.contains(&attempt.workload),
            Some(_) => attempt.inputs().any(|it| self.inputs.contains(it)),
        }
    }

    fn is_affected_by(&self, attempt: &Attempt) -> bool {
        attempt.inputs().any(|it| self.followed.contains(it))
            || attempt.values.iter().any(|it| self.values.contains(&it.fingerprint))
    }

    /// The part of the `whole` record that is about these workloads and objects.
    pub(crate) fn part(&self, whole: &Record) -> Record {
        let queues = self.entries(&whole.queues);
        Record {
            key: whole.key.clone(),
            inputs: self.entries(&whole.inputs),
            attempts: whole.attempts.iter().filter(|it| self.has_attempt(it)).cloned().collect(),
            probation: whole.probation.filter(|_| !queues.is_empty()),
            queues,
        }
    }

    fn entries<T: Clone>(&self, all: &BTreeMap<Input, T>) -> BTreeMap<Input, T> {
        let own = all.iter().filter(|(input, _)| self.inputs.contains(input));
        own.map(|(input, it)| (input.clone(), it.clone())).collect()
    }

    /// The `whole` record with `new` in place of its part. Returns `None` if that is no longer `old`, or if an attempt
    /// has begun that the decision should have known.
    pub(crate) fn replace(&self, whole: &Record, old: &Record, new: &Record) -> Option<Record> {
        let is_overlooked = |it: &Attempt| !self.has_attempt(it) && self.is_affected_by(it);
        let present = Record { probation: old.probation, ..self.part(whole) };
        if present != *old || whole.attempts.iter().any(is_overlooked) {
            return None;
        }

        let mut merged = whole.clone();
        merged.inputs.retain(|input, _| !self.inputs.contains(input));
        merged.inputs.extend(new.inputs.clone());
        merged.queues.retain(|input, _| !self.inputs.contains(input));
        merged.queues.extend(new.queues.clone());
        merged.attempts.retain(|it| !self.has_attempt(it));
        merged.attempts.extend(new.attempts.iter().cloned());
        merged.probation = new.probation.or(whole.probation).filter(|_| merged.is_active());
        Some(merged)
    }
}

/// The versions of each key of `input` that `record` has.
fn keys<'a>(record: &'a Record, input: &Input) -> impl Iterator<Item = &'a [Version]> + use<'a> {
    record.inputs.get(input).into_iter().flat_map(|it| it.keys.values()).map(Vec::as_slice)
}

fn present(versions: &[Version]) -> &[Fingerprint] {
    versions.last().map_or(&[], |it| &it.fingerprints)
}
