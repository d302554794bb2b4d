//! The first step of a round: reads the objects of one namespace, and notes their values in its record.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use coffer_inventory::cluster::Inventory;
use coffer_inventory::input::{Input, InputKind};
use coffer_inventory::kinds;
use coffer_inventory::secret::{self, HistoryEnd, Secret};
use coffer_inventory::workload::Controller;
use coffer_runtime::api::ObjectKey;
use kube::{Client, Error};

use crate::annotation::Annotation;
use crate::content::Content;
use crate::member::Member;
use crate::record::Record;
use crate::store::Stored;

/// Seconds for which the API server may still have the versions before a write.
const RECENT: i64 = 600;

/// What has been read in one namespace to decide on its restarts: the record, Secrets, ConfigMaps, workloads and pods.
///
/// The record is read before the objects, so that an older version of an object is never saved over a newer one.
pub(crate) struct Observation {
    pub(crate) namespace: String,
    pub(crate) stored: Stored,
    /// The stored record with the values that have been read since.
    pub(crate) record: Record,
    pub(crate) contents: BTreeMap<Input, Arc<Content>>,
    pub(crate) inventory: Arc<Inventory>,
}

/// The workloads of an [`Observation`] with the values that their pods have, on which a decision is based.
pub(crate) struct Snapshot<'a> {
    pub(crate) observed: &'a Observation,
    /// The workloads, sorted by name.
    pub(crate) members: Vec<Member<'a>>,
    /// The API server's time before the pods were listed.
    pub(crate) now: i64,
}

impl Observation {
    pub(crate) fn new(namespace: &str, stored: Stored) -> Self {
        let namespace = namespace.to_owned();
        let record = stored.record.clone();
        Self { namespace, stored, record, contents: BTreeMap::new(), inventory: Arc::default() }
    }

    /// Whether the earlier versions of a Secret or ConfigMap should be read, to learn which keys its last write has
    /// changed. That is so if it is new to the record and was written recently.
    pub(crate) fn needs_history(&self, input: &Input, content: &Content, now: i64) -> bool {
        !self.record.inputs.contains_key(input) && content.created.max(now - RECENT) < content.written
    }

    /// Reads the Secret or ConfigMap `input`, and notes its values in the record. Returns `None` if it is absent, or
    /// after a lasting error, which the check before a restart reports.
    pub(crate) async fn read(
        &mut self,
        client: &Client,
        input: &Input,
        is_optional: bool,
        now: i64,
    ) -> Result<Option<Secret>, Error> {
        let object =
            match Secret::get(client, input.kind, &ObjectKey::new(&self.namespace, &input.name)).await {
                Ok(Some(object)) => object,
                Ok(None) => {
                    self.record.note_absence(input, is_optional, now);
                    return Ok(None);
                }
                Err(error) if secret::is_transient(&error) => return Err(error),
                Err(_) => return Ok(None),
            };

        let content = Arc::new(Content::new(&object));
        let (earlier, end) = match self.needs_history(input, &content, now) {
            true => object.history(client, None).await,
            false => (Vec::new(), HistoryEnd::Limit),
        };
        if end == HistoryEnd::Failure {
            let why = format!("cannot read the earlier versions of {input}");
            return Err(Error::Api(kube::core::Status::failure(&why, "").with_code(503).boxed()));
        }
        self.note(input, content, &earlier, now);
        Ok(Some(object))
    }

    /// Notes the present `content` of `input` in the record, after those of its `earlier` versions that the record
    /// lacks. `earlier` is ordered newest first.
    pub(crate) fn note(&mut self, input: &Input, content: Arc<Content>, earlier: &[Secret], now: i64) {
        let known = self.record.inputs.get(input).map(|it| it.last_change());
        if input.kind == InputKind::ProviderClass {
            // Only its mounts show its versions.
            self.record.inputs.entry(input.clone()).or_default();
        } else {
            for version in earlier.iter().rev().filter(|it| known < it.written()).map(Content::new) {
                self.record.note(input, &version, version.written);
            }
            self.record.note(input, &content, if known.is_some() { now } else { content.written });
        }
        self.contents.insert(input.clone(), content);
    }

    /// Reads further Secrets and ConfigMaps once the workloads are known: the others that a restart for `causes` would
    /// also deliver, and those that the attempts and annotations name.
    pub(crate) async fn complete(&mut self, client: &Client, causes: &BTreeSet<Input>) -> Result<(), Error> {
        let mut inputs = BTreeSet::from_iter(self.record.attempts.iter().flat_map(|it| it.inputs()).cloned());
        let mut optional = BTreeSet::new();
        let inventory = self.inventory.clone();
        let controllers = self.controllers(&inventory);
        for controller in &controllers {
            inputs.extend(Annotation::of(controller).into_inputs());
            if causes.iter().any(|it| controller.may_read(it)) {
                let pods = self.inventory.members(&controller.object).filter(|_| controller.uses.is_none());
                for usage in controller.uses.iter().flatten().chain(pods.flat_map(|it| &it.uses)) {
                    let is_delivered = usage.is_read_by_container() && InputKind::ALL.contains(&usage.from);
                    if is_delivered {
                        inputs.insert(usage.input());
                    }
                    if usage.required().is_none() {
                        optional.insert(usage.input());
                    }
                }
            }
        }

        inputs.retain(|it| !self.contents.contains_key(it));
        for input in inputs {
            self.read(client, &input, optional.contains(&input), self.inventory.now.as_second()).await?;
        }

        for controller in controllers {
            Annotation::of(controller).import_changes(&mut self.record);
        }
        Ok(())
    }

    /// The workloads of `inventory` that are observed: those in the focus of a command, or else all.
    fn controllers<'a>(&self, inventory: &'a Inventory) -> Vec<&'a Controller> {
        match &self.stored.focus {
            Some(focus) => focus.controllers(inventory).collect(),
            None => inventory.controllers.values().collect(),
        }
    }

    /// Pairs each workload with its pods. No workload is selected for a restart yet.
    pub(crate) fn snapshot(&self, kubelet_sync_period: Duration) -> Snapshot<'_> {
        let now = self.inventory.now.as_second();
        let mut members = Vec::from_iter(self.controllers(&self.inventory).into_iter().map(|controller| {
            let pods = self.inventory.members(&controller.object).filter(|pod| !pod.finished);
            Member::new(controller, pods.collect(), &self.record, now, kubelet_sync_period)
        }));
        members.sort_by(|one, other| one.name.cmp(&other.name));
        Snapshot { observed: self, members, now }
    }

    /// The kinds of workload that could not be listed. The absence of such a workload proves no deletion.
    pub(crate) fn unlisted(&self) -> impl Iterator<Item = &'static str> {
        kinds::CONTROLLERS.iter().filter(|it| self.inventory.failure(it).is_some()).map(kinds::owner_kind)
    }
}

impl<'a> Snapshot<'a> {
    pub(crate) fn member(&self, name: &str) -> Option<&Member<'a>> {
        self.members.binary_search_by(|it| it.name.as_str().cmp(name)).ok().map(|index| &self.members[index])
    }
}
