//! Renders targets within the current reconcile's budget, and off the async workers if that is expensive.

use coffer_providers::budget::{self, Budget};
use coffer_providers::contract::SecretMap;
use coffer_template::{Engine, Limit, Meter, limits};
use serde_json::Value as Json;

use super::generic::render::Inputs;
use super::sources::TemplateSources;
use super::spec::{ExternalSecret, Spec};
use super::target;
use super::template::Rendered;

/// [`target::content`].
pub(crate) async fn content(
    owner: &ExternalSecret,
    spec: &Spec,
    fetched: SecretMap,
    sources: &TemplateSources,
    engine: &Engine,
) -> Result<Rendered, String> {
    let budget = Budget::current();
    let content = if spec.target.template.is_none() {
        target::content(owner, spec, fetched, sources, engine)?
    } else {
        let (owner, spec, sources, engine) = (owner.clone(), spec.clone(), sources.clone(), engine.clone());
        let render = move |meter: &Meter| -> Result<Rendered, String> {
            meter.copy(budget::size(&fetched))?;
            target::content(&owner, &spec, fetched.clone(), &sources, &engine.with_meter(meter))
        };
        budget.run(render).await??
    };
    check_size(&budget, &content.data)?;
    Ok(content)
}

/// [`Inputs::build`].
pub(crate) async fn generic(inputs: &Inputs<'_>, existing: Option<&Json>) -> Result<Json, String> {
    let budget = Budget::current();
    if inputs.spec.target.template.is_none() {
        check_size(&budget, inputs.data)?;
    }
    let (owner, spec, kind) = (inputs.owner.clone(), inputs.spec.clone(), inputs.kind.clone());
    let (data, sources, engine) = (inputs.data.clone(), inputs.sources.clone(), inputs.engine.clone());
    let existing = existing.cloned();
    let render = move |meter: &Meter| {
        let engine = &engine.with_meter(meter);
        Inputs { owner: &owner, spec: &spec, kind: &kind, data: &data, sources: &sources, engine }
            .build(existing.as_ref())
    };
    budget.run(render).await?
}

/// Writing a target makes several copies of it, so one that the API server must reject is not sent.
fn check_size(budget: &Budget, data: &SecretMap) -> Result<(), Limit> {
    let size: usize = data.iter().map(|(key, value)| key.len() + value.len()).sum();
    if limits::TARGET < size { Err(budget.exceed(Limit::Target)) } else { Ok(()) }
}
