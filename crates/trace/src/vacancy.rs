//! The workloads whose pods do not use a Secret as their template says. Pure.
//!
//! A rotation can also change a template, so that it names another Secret or key. A pod of the earlier template is
//! then current for what it uses, but the new value has not arrived.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use coffer_model::ObjectRef;

use crate::InputKind;
use crate::cluster::references::{Referrer, Usage};
use crate::cluster::{Inventory, kinds};
use crate::consumers::pod::Pod;
use crate::text::count;

/// A workload that lacks pods with the Secret.
pub(crate) struct Vacancy<'a> {
    pub(crate) workload: &'a ObjectRef,
    wanted: usize,
    /// Its pods that lack the Secret, or a key where the template puts it.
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

/// The pods that a workload wants, and the keys that it names.
type Template<'a> = (usize, BTreeSet<&'a (String, String)>);

/// The vacancies among the `referrers` of the input with this `name`.
pub(crate) fn find<'a>(
    kind: InputKind,
    name: &str,
    inventory: &'a Inventory,
    referrers: &[Referrer<'a>],
) -> Vec<Vacancy<'a>> {
    if inventory.failure(&kinds::PODS).is_some() {
        return Vec::new();
    }
    let mut templates = BTreeMap::<_, Template<'a>>::new();
    for referrer in referrers {
        let Usage::PodTemplate(_, _, keys) = referrer.usage else { continue };
        let (wanted, named) = templates.entry(inventory.workload(referrer.object)).or_default();
        *wanted = referrer.wanted.max(*wanted);
        named.extend(keys);
    }
    let vacancy = |(workload, (wanted, keys)): (&'a ObjectRef, Template<'a>)| {
        let has_arrived = |pod: &&Pod| {
            let uses = || pod.uses.iter().filter(|it| it.is_of(kind, name));
            let has = |key: &&(String, String)| uses().any(|it| it.named_keys().any(|named| named == **key));
            uses().next().is_some() && keys.iter().all(has)
        };
        let (arrived, behind): (Vec<_>, Vec<_>) =
            inventory.members(workload).filter(|pod| !pod.finished).partition(has_arrived);
        let is_empty = 0 < wanted && arrived.iter().all(|pod| pod.terminating);
        (is_empty || !behind.is_empty()).then_some(Vacancy { workload, wanted, behind, kind })
    };
    templates.into_iter().filter_map(vacancy).collect()
}
