//! Lowers the verdict on a consumer if its pod does not work, or a restart has marked its workload. Pure.

use std::time::Duration;

use super::Holder;
use super::consumer::Consumer;
use crate::cluster::Inventory;
use crate::pod::health::Symptom;
use crate::verdict::{Evidence, State, Verdict};
use crate::workload::unverified;

impl<'a> Holder<'a> {
    /// Lowers the verdict to that of the pod's health. The state still describes the value.
    pub fn with_health(mut self, inventory: &Inventory, probation: Duration) -> Self {
        let worst = self.health(inventory, probation);
        if let Some((verdict, symptom)) = worst.filter(|(verdict, _)| self.consumer.verdict < *verdict) {
            let (certain, message) = (verdict == Verdict::Stale, symptom.to_string());
            self.consumer = Consumer { verdict, certain, evidence: Evidence::Pod, message, ..self.consumer };
        }
        self
    }

    /// Whether the pod's health says nothing about a value that has passed a login check, so that nobody need wait
    /// for it. That is so if the pod has not failed, and it lacks a node or an image, or belongs to a Job.
    pub fn is_bystander(&self, inventory: &Inventory) -> bool {
        let health = &self.pod.health;
        let cannot_start = self.pod.node.is_empty() || health.lacks_image();
        (cannot_start || self.pod.is_batch()) && !health.has_failed(inventory.now.as_second())
    }

    /// Whether the pod fails, whatever the state of its value.
    pub fn is_failing(&self, inventory: &Inventory, probation: Duration) -> bool {
        self.health(inventory, probation).is_some_and(|(verdict, _)| verdict == Verdict::Stale)
    }

    fn health(&self, inventory: &Inventory, probation: Duration) -> Option<(Verdict, &'a Symptom)> {
        let worst = self.pod.health.worst(self.kind, inventory.now.as_second(), probation);
        // The status of a pod on a lost node is out of date.
        worst.filter(|_| self.consumer.state != State::Silent)
    }

    /// Lowers a current verdict to unknown if it is only inferred from times, and the workload's annotation
    /// `coffer.dev/unverified` says that a node may have served earlier values from its cache.
    pub fn with_mark(mut self, inventory: &Inventory) -> Self {
        let is_marked =
            inventory.unverified.get(&self.pod.workload).is_some_and(|it| it.contains(&self.input));
        let is_inferred =
            !matches!(self.consumer.evidence, Evidence::Exec | Evidence::NodeReport | Evidence::Pod);
        if is_marked && is_inferred && self.consumer.state.verdict() == Verdict::Current {
            self.consumer = Consumer {
                state: State::Unknown,
                verdict: Verdict::Unknown,
                certain: false,
                evidence: Evidence::None,
                message: format!(
                    "its node may cache an immutable predecessor; check with --verify, or in another way and then \
                     remove the workload's annotation {}",
                    unverified::ANNOTATION
                ),
                ..self.consumer
            };
        }
        self
    }
}
