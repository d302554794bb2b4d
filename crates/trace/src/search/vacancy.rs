//! The workloads whose pods do not use a Secret as their template says. Pure.
//!
//! A rotation can also change a template, so that it names another Secret or key or drops an override. A pod of the
//! earlier template is then current for what it uses, but the new value has not arrived.

use std::collections::BTreeMap;
use std::fmt;

use coffer_inventory::cluster::Inventory;
use coffer_inventory::input::InputKind;
use coffer_inventory::pod::Pod;
use coffer_inventory::pod::uses::Use;
use coffer_inventory::references::{Referrer, Stated, Usage};
use coffer_inventory::secret::Timeline;
use coffer_model::ObjectRef;
use coffer_runtime::api::PODS;
use coffer_types::terminal::count;

/// A workload that lacks pods with the Secret.
pub(crate) struct Vacancy<'a> {
    pub(crate) workload: &'a ObjectRef,
    wanted: usize,
    /// Its pods that lack the Secret or a key where the template puts it.
    pub(crate) behind: Vec<&'a Pod>,
    kind: InputKind,
}

impl fmt::Display for Vacancy<'_> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { workload, wanted, behind, kind } = self;
        match behind.len() {
            0 => {
                write!(formatter, "{workload} wants {}, but none runs with the {kind}", count(*wanted, "pod"))
            }
            pods => write!(
                formatter,
                "{workload} has {} of another template, with another {kind} or key than it names now",
                count(pods, "pod")
            ),
        }
    }
}

/// Finds the workloads among `referrers` that lack pods with the Secret or ConfigMap of this `kind` and `name`.
pub(crate) fn find<'a>(
    kind: InputKind,
    name: &str,
    timeline: Option<&Timeline>,
    inventory: &'a Inventory,
    referrers: &[Referrer<'a>],
) -> Vec<Vacancy<'a>> {
    if inventory.failure(&PODS).is_some() {
        return Vec::new();
    }

    let mut templates = BTreeMap::<_, Vec<_>>::new();
    for referrer in referrers.iter().filter(|it| matches!(it.usage, Usage::PodTemplate(..))) {
        templates.entry(inventory.workload(referrer.object)).or_default().push(referrer);
    }

    let vacancy = |(workload, stated): (&'a ObjectRef, Vec<&Referrer<'a>>)| {
        let wanted = stated.iter().map(|it| it.wanted).max().unwrap_or_default();
        let has_arrived = |pod: &&Pod| {
            let uses = || pod.uses.iter().filter(|it| it.is_of(kind, name));
            stated.iter().all(|referrer| uses().any(|it| follows(it, referrer.usage, timeline)))
        };
        let (arrived, behind): (Vec<_>, Vec<_>) =
            inventory.instances(workload).filter(|pod| !pod.finished).partition(has_arrived);
        let is_empty = 0 < wanted && arrived.iter().all(|pod| pod.terminating);
        (is_empty || !behind.is_empty()).then_some(Vacancy { workload, wanted, behind, kind })
    };
    templates.into_iter().filter_map(vacancy).collect()
}

/// Whether a pod's `usage` of a Secret is what its workload's present template has `stated`. Admission can have changed
/// it, so an override or the location of a mount counts only while the workload has pods of another template.
fn follows(usage: &Use, stated: &Usage, timeline: Option<&Timeline>) -> bool {
    let Usage::PodTemplate(stated) = stated else { return false };
    let Stated { kind, place, keys, mounts, later, .. } = &**stated;
    let has_mount = |mount| usage.mounts.iter().any(|it| later.is_none() || it == mount);
    usage.kind == *kind
        && usage.place() == *place
        && mounts.iter().all(has_mount)
        && keys.iter().all(|key| usage.named_keys().any(|it| it == *key))
        && later.as_ref().zip(timeline).is_none_or(|(later, it)| !usage.is_overridden_beyond(later, &it.keys))
}
