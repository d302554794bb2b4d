//! The form `[NAMESPACE:]KIND/NAME`, in which records and reports have holders. Pure.

use std::collections::BTreeSet;

use coffer_inventory::input::{Input, InputKind, is_name};
use coffer_inventory::verdict::Verdict;
use coffer_model::ObjectRef;
use coffer_types::terminal::printable;

use crate::evaluate::facts::Trace;

/// The sorted names of the workloads and copies in `trace` whose verdict `counts` accepts, and of the
/// unacknowledged holders that cannot be checked.
pub fn holders(trace: &Trace, counts: fn(Verdict) -> bool) -> Vec<String> {
    let name = |object: &str, namespace: &str| qualified(object, namespace, &trace.namespace);
    let workloads = trace.workloads.iter().filter(|it| counts(it.verdict)).map(|it| name(&it.name, ""));
    let copies =
        trace.copies.iter().filter(|it| counts(it.verdict)).map(|it| name(&it.object, &it.namespace));
    let unchecked = trace.unchecked_holders.iter().filter(|it| !it.acknowledged);
    let all = workloads.chain(copies).chain(unchecked.map(|it| name(&it.object, &it.namespace)));
    Vec::from_iter(BTreeSet::from_iter(all))
}

/// The names of the copies that an isolated `trace` hides. They are only for a caller who could list them.
pub(super) fn hidden_holders(trace: &Trace) -> impl Iterator<Item = String> {
    trace.hidden_copies.keys().map(|it| name(it, &trace.namespace))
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

/// Formats `object` as `KIND/NAME` for a rotation's record, preceded by `NAMESPACE:` unless it is in the namespace
/// `home`.
pub fn name(object: &ObjectRef, home: &str) -> String {
    qualified(&object.to_string(), object.namespace.as_deref().unwrap_or_default(), home)
}

/// Parses a `name` from a record of the namespace `home`. It is the inverse of [`name`].
pub fn decode(name: &str, home: &str) -> Option<ObjectRef> {
    let (start, name) = name.split_once('/')?;
    let (namespace, kind) = start.split_once(':').unwrap_or((home, start));
    // A tenant can edit a record, and both parts go into a URL.
    (is_name(namespace) && is_name(name)).then(|| ObjectRef::new(kind, namespace, name))
}

fn qualified(object: &str, namespace: &str, home: &str) -> String {
    match namespace.is_empty() || namespace == home {
        true => printable(object),
        false => printable(&format!("{namespace}:{object}")),
    }
}
