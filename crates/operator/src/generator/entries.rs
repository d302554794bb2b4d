//! The generators that the `dataFrom` entries of an ExternalSecret name.

use std::collections::BTreeMap;

use coffer_model::tree;
use coffer_resolver::spec::{ExternalSecret, Spec};
use coffer_template::{Limit, limits};

use super::{Resolved, Unresolved, resolve};
use crate::context::view::View;

/// The generators of a spec, by the index of their entry.
pub(crate) type Generators = BTreeMap<usize, Result<Resolved, Unresolved>>;

/// How many generators of one spec may fail before the rest are no longer read.
const MAX_FAILURES: usize = 10;

/// Reads each generator that `spec` names, once. Returns `None` if one of them belongs to another controller class.
pub(crate) async fn resolve_all(view: &View, owner: &ExternalSecret, spec: &Spec) -> Option<Generators> {
    let mut generators = Generators::new();
    let mut first_entries = BTreeMap::new();
    // Each entry holds a copy of its generator's spec.
    let mut size = 0;
    let mut failures = 0;
    for (index, reference) in spec.generators().collect::<Vec<_>>() {
        let first =
            first_entries.entry((&reference.api_version, &reference.kind, &reference.name)).or_insert(index);
        let resolved = match generators.get(first) {
            _ if limits::DATA < size => Err(Unresolved::Failed(Limit::Data.to_string())),
            Some(known) => known.clone(),
            None if MAX_FAILURES <= failures => {
                Err(Unresolved::Failed(format!("it was not read, because {MAX_FAILURES} others have failed")))
            }
            None => resolve(view, &owner.key.namespace, reference).await.inspect_err(|_| failures += 1),
        };
        size += resolved.as_ref().map_or(0, |it| tree::measure(it.spec()).unwrap_or(limits::DATA));
        generators.insert(index, resolved);
    }
    generators.values().flatten().all(|generator| generator.is_ours(view)).then_some(generators)
}
