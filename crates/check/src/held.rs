//! Reports the replaced credentials that stay valid because a running process or a copy may hold them.

use coffer_model::Object;
use coffer_model::annotations::credentials;
use coffer_model::eso::generator::{GROUP, VERSION};
use coffer_runtime::api::Resource;
use coffer_types::terminal::count;

use crate::report::{Affected, Finding, Part, Severity};

pub(super) const STATES: Resource = Resource::namespaced(GROUP, VERSION, "generatorstates", "GeneratorState");

/// The owner of a GeneratorState whose credential is held, with the holder and the remedies.
pub(super) fn of(state: Object) -> Option<Affected> {
    let message = credentials::hold(&state)?;
    let owner = state.metadata.owner_references.into_iter().flatten().next().map(|it| it.name);
    let name = owner.or(state.metadata.name)?;
    Some(Affected { namespace: state.metadata.namespace?, name, secret: String::new(), message })
}

pub(super) fn evaluate(held: &[Affected]) -> Option<Finding> {
    let message = format!("{} held, although replaced or about to end", count(held.len(), "credential"));
    (!held.is_empty()).then(|| Finding::new(Part::Rotations, Severity::Warning, message).about(held.to_vec()))
}
