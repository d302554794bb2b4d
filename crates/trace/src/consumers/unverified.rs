//! The workloads that a restart has marked, because their new pods may have a predecessor from a node's cache. Pure.

use std::collections::BTreeSet;

use super::Holder;
use crate::cluster::Inventory;
use crate::cluster::object::{Object, string};
use crate::{Consumer, Evidence, Input, State, Verdict};

pub(crate) const ANNOTATION: &str = "coffer.dev/unverified";

/// The inputs that the annotation of a workload names.
pub(crate) fn inputs(workload: &Object) -> BTreeSet<Input> {
    read(&workload.metadata.annotations)
}

pub(crate) fn read(annotations: &serde_json::Value) -> BTreeSet<Input> {
    string(&annotations[ANNOTATION]).split(',').filter_map(|it| it.to_owned().try_into().ok()).collect()
}

impl Holder<'_> {
    /// Makes it unknown if its workload is marked, and only times show that it is current.
    pub(crate) fn with_mark(mut self, inventory: &Inventory) -> Self {
        let is_marked =
            inventory.unverified.get(&self.pod.workload).is_some_and(|it| it.contains(&self.input));
        let is_inferred =
            !matches!(self.consumer.evidence, Evidence::Exec | Evidence::NodeReport | Evidence::Pod);
        if is_marked && is_inferred && self.consumer.state == State::Current {
            self.consumer = Consumer {
                state: State::Unknown,
                verdict: Verdict::Unknown,
                certain: false,
                evidence: Evidence::None,
                message: format!(
                    "its node may cache an immutable predecessor; check with --verify, or in another way and then \
                     remove the workload's annotation {ANNOTATION}"
                ),
                ..self.consumer
            };
        }
        self
    }
}
