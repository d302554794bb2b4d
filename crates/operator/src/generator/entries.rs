//! The generators that the `dataFrom` entries of an ExternalSecret name.

use std::collections::BTreeMap;

use coffer_resolver::spec::{ExternalSecret, Spec};

use super::{Resolved, Unresolved, resolve};
use crate::context::view::View;

/// The generators of a spec, by the index of their entry.
pub(crate) type Generators = BTreeMap<usize, Result<Resolved, Unresolved>>;

/// Reads the generators that `spec` names. `None` if one of them belongs to another controller class.
pub(crate) async fn resolve_all(view: &View, owner: &ExternalSecret, spec: &Spec) -> Option<Generators> {
    let mut generators = Generators::new();
    for (index, reference) in spec.generators().collect::<Vec<_>>() {
        generators.insert(index, resolve(view, &owner.key.namespace, reference).await);
    }
    generators.values().flatten().all(|generator| generator.is_ours(view)).then_some(generators)
}
