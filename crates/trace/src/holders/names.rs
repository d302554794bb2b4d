//! The holders in a trace, as records and reports name them. Pure.

use std::collections::BTreeSet;

use coffer_inventory::input::{Input, InputKind, is_name};
use coffer_inventory::verdict::Verdict;
use coffer_model::{HolderName, ObjectRef};

use crate::evaluate::facts::Trace;

/// The workloads and copies in `trace` whose verdict `counts` accepts, and the unacknowledged holders that cannot be
/// checked.
pub fn holders(trace: &Trace, counts: fn(Verdict) -> bool) -> BTreeSet<HolderName> {
    let workloads = trace.workloads.iter().filter(|it| counts(it.verdict)).map(|it| it.name.clone());
    let unchecked = trace.unchecked_holders.iter().filter(|it| !it.acknowledged);
    let named = workloads.chain(unchecked.map(|it| it.name(&trace.namespace))).map(HolderName::from);
    let copies = trace.copies.iter().filter(|it| counts(it.verdict));
    named.chain(copies.map(|it| HolderName::new(&it.traced.object, &trace.namespace))).collect()
}

/// The Secrets and ConfigMaps that `trace` has found to be copies, and whose verdict `counts` accepts.
pub(super) fn copies(trace: &Trace, counts: fn(Verdict) -> bool) -> impl Iterator<Item = &ObjectRef> {
    let chosen = trace.copies.iter().filter(move |it| counts(it.verdict));
    chosen.map(|it| &it.traced.object).filter(|it| input(it).is_some())
}

/// `object` as an input of pods, or `None` if it is neither a Secret nor a ConfigMap.
pub fn input(object: &ObjectRef) -> Option<Input> {
    let kind =
        [InputKind::Secret, InputKind::ConfigMap].into_iter().find(|it| it.to_string() == object.kind)?;
    Some(Input::new(kind, &object.name))
}

/// The object that a record of the namespace `home` has as `holder`, unless that is no valid name.
pub fn locate(holder: &HolderName, home: &str) -> Option<ObjectRef> {
    let namespace = holder.namespace.as_deref().unwrap_or(home);
    // A tenant can edit a record, and both parts go into a URL.
    (is_name(namespace) && is_name(&holder.name))
        .then(|| ObjectRef::new(&holder.kind, namespace, &holder.name))
}
