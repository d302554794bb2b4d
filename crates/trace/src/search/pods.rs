//! The pods that use a Secret. Each use that is not current holds a revocation, and no acknowledgement passes it.
//!
//! `coffer_inventory::consumers` evaluates each use. Only the keys that the use takes count, so a pod that reads only
//! an unchanged key is current. A report of Coffer's node, or a read in the container, replaces the evidence of times.
//!
//! | The use | Is current |
//! |---|---|
//! | any, in a pod that has succeeded or failed | always |
//! | a variable or a `subPath` mount, in a running container | if the container started after the change, even in an older pod; a terminating pod still counts |
//! | a mounted file, if programs read it only at their start | likewise |
//! | a mounted file otherwise | two sync periods of the kubelet after the change |
//! | any, in an init container that has finished | if it started after the change, because it may have passed the value on |
//! | a variable, in a container that is not running | always, because it is read at the next start |
//! | an image pull secret, or a volume that no container mounts | always |
//! | any that requires a key which the Secret lacks | never |
//!
//! A pod with the current value also holds while it crashes or is not ready, because the new value may be the cause.
//! A rotation makes three exceptions: a pod that takes none of its keys, a workload that was failing before it began,
//! and, once the new value has passed a login check, a pod that has no node or no image, or that belongs to a Job and has not failed.

use std::collections::BTreeSet;

use coffer_inventory::cluster::Inventory;
use coffer_inventory::consumers::{Evaluator, Holder};
use coffer_inventory::references::Referrer;
use coffer_inventory::secret::{Subject, Timeline};
use coffer_inventory::verdict::Evidence;
use kube::Client;

use super::options::Options;

/// Seconds by which the start of a rotation may follow the API server's time of its write.
const MAX_SKEW: i64 = 300;

/// The evaluation of the pods of one Secret or ConfigMap.
pub(crate) struct PodSearch<'a, 's> {
    pub(crate) client: &'s Client,
    pub(crate) options: &'s Options,
    /// The objects of the subject's namespace.
    pub(crate) inventory: &'a Inventory,
    pub(crate) subject: &'s Subject,
    /// When each key of the Secret or ConfigMap has changed, or `None` if it does not exist.
    pub(crate) timeline: Option<&'s Timeline>,
    /// `KIND/NAME` of the workloads that were failing before the rotation.
    pub(crate) broken: &'s BTreeSet<String>,
}

pub(crate) struct Pods<'a> {
    /// One item for each use by a pod.
    pub(crate) uses: Vec<Holder<'a>>,
    /// Whether the object does not exist, and no pod or pod template requires it.
    pub(crate) is_dispensable: bool,
    /// What the evaluation could not see.
    pub(crate) gaps: Vec<String>,
}

impl<'a> PodSearch<'a, '_> {
    pub(crate) async fn run(&self, referrers: &[Referrer<'_>]) -> Pods<'a> {
        let Self { client, options, inventory, subject, timeline, .. } = *self;
        if options.mode().waits() {
            options.copies.node_caches.note(subject, inventory);
        }

        let settings = options.for_consumers();
        let mut evaluator = Evaluator::of(subject.kind, inventory, settings, &subject.key, timeline);
        evaluator.unreadable = subject.unreadable;
        let is_dispensable = evaluator.is_dispensable(referrers);
        let uses = evaluator.all(client, subject.secret.as_ref()).await;

        let gaps = self.gaps(&evaluator, &uses);
        let uses = uses.into_iter().map(|it| self.with_health(it)).collect();
        Pods { uses, is_dispensable, gaps }
    }

    /// Lowers the verdict on a use if its pod does not work, unless that says nothing about the new value.
    fn with_health(&self, usage: Holder<'a>) -> Holder<'a> {
        let is_rotation = self.options.rotation_start.is_some();
        let has_logged_in =
            is_rotation && self.subject.secret.as_ref().is_some_and(|it| it.lifetimes.has_logged_in());
        let is_bystander = has_logged_in && usage.is_bystander(self.inventory);
        let was_broken = self.broken.contains(&usage.pod.workload.to_string());

        let usage = usage.with_mark(self.inventory);
        if was_broken || is_bystander || self.is_outside_rotation(&usage) {
            usage
        } else {
            usage.with_health(self.inventory, self.options.probation)
        }
    }

    /// Whether a rotation has changed none of the keys of `usage`, such as `host`. The pod then never had the old
    /// credential, and cannot fail with the new one.
    fn is_outside_rotation(&self, usage: &Holder<'_>) -> bool {
        let (Some(start), Some(timeline)) = (self.options.rotation_start, self.timeline) else {
            return false;
        };
        let keys = &usage.consumer.keys;
        let is_earlier = |time: i64| {
            let margin = if time <= timeline.created { 0 } else { MAX_SKEW };
            Some(time) < timeline.last_change() && time + margin < start.as_second()
        };
        let earlier = timeline.changes().filter(|(key, time)| keys.contains(key) && is_earlier(*time));
        !keys.is_empty() && earlier.count() == keys.len()
    }

    /// Describes what could not be checked because only times show which value a pod has.
    fn gaps(&self, evaluator: &Evaluator<'_, '_>, uses: &[Holder<'_>]) -> Vec<String> {
        let mut gaps = Vec::new();

        let mut stated = evaluator.uses.iter().zip(uses);
        let may_have_removed_key = stated.any(|((_, stated), result)| {
            stated.imports_all_keys()
                && !matches!(result.consumer.evidence, Evidence::NodeReport | Evidence::Pod)
        });
        if may_have_removed_key {
            gaps.push("envFrom variables of keys removed earlier".to_owned());
        }

        if self.options.verify && uses.iter().any(|it| it.consumer.certain && is_inferred(it)) {
            gaps.push("the values in some containers".to_owned());
        }

        // A kubelet serves an immutable Secret from its cache for as long as any of its pods names it.
        let is_immutable = self.timeline.is_some_and(|it| it.immutable);
        if is_immutable && uses.iter().any(is_inferred) {
            gaps.push("kubelets' caches of an immutable predecessor".to_owned());
        }
        gaps
    }
}

/// Whether only times show which value the use has.
fn is_inferred(usage: &Holder<'_>) -> bool {
    !matches!(usage.consumer.evidence, Evidence::Exec | Evidence::NodeReport | Evidence::Pod)
}
