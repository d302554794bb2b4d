//! Turns fetched values into the content of a target.

mod generic;
mod offline;
mod path;
mod sources;
pub(crate) mod template;

use coffer_model::secret::SecretMap;
use coffer_providers::budget::{self, Budget};
use coffer_template::{Engine, Limit, Meter, limits};

pub use self::generic::render_generic;
pub use self::offline::{check_rewrites, render_offline};
pub use self::sources::{TemplateSources, source_resource};
pub use self::template::{Rendered, check_syntax, render_template};
use crate::spec::{ExternalSecret, Spec};
use crate::{Error, ErrorKind, Resolver};

impl Resolver {
    /// Renders the data, labels and annotations of the target from the `fetched` values. The work counts against the
    /// current limits on computation and memory, and leaves the async workers if it is expensive.
    pub async fn render(
        &self,
        owner: &ExternalSecret,
        spec: &Spec,
        fetched: SecretMap,
        sources: &TemplateSources,
    ) -> Result<Rendered, Error> {
        budgeted(owner, spec, fetched, sources, &self.engine).await
    }
}

/// Renders the target's content as [`Resolver::render`] does, but with the given template `engine`, such as one with
/// another clock.
pub async fn budgeted(
    owner: &ExternalSecret,
    spec: &Spec,
    fetched: SecretMap,
    sources: &TemplateSources,
    engine: &Engine,
) -> Result<Rendered, Error> {
    let budget = Budget::current();
    let content = if spec.target.template.is_none() {
        content(owner, spec, fetched, sources, engine)?
    } else {
        let owner = owner.clone();
        let spec = spec.clone();
        let sources = sources.clone();
        let engine = engine.clone();
        let render = move |meter: &Meter| -> Result<Rendered, Error> {
            meter.copy(budget::size(&fetched))?;
            content(&owner, &spec, fetched.clone(), &sources, &engine.with_meter(meter))
        };
        budget.run(render).await??
    };
    check_size(&budget, &content.data)?;
    Ok(content)
}

/// The data, labels and annotations that an ExternalSecret contributes to its Secret.
pub fn content(
    owner: &ExternalSecret,
    spec: &Spec,
    mut fetched: SecretMap,
    sources: &TemplateSources,
    engine: &Engine,
) -> Result<Rendered, Error> {
    let Some(template) = &spec.target.template else {
        return Ok(Rendered {
            data: fetched,
            labels: owner.inherited_labels(),
            annotations: owner.inherited_annotations(),
        });
    };
    template.check(true).map_err(|why| Error::caused_by(ErrorKind::Template, "", why))?;
    let mut rendered = render_template(template, engine, &fetched, sources)?;
    if template.keeps_fetched() {
        fetched.append(&mut rendered.data);
        rendered.data = fetched;
    }
    Ok(rendered)
}

/// Checks that `data` fits into a target. A write copies the data several times, so data that the API server would
/// reject is not sent.
pub fn check_size(budget: &Budget, data: &SecretMap) -> Result<(), Limit> {
    let size: usize = data.iter().map(|(key, value)| key.len() + value.len()).sum();
    if limits::TARGET < size { Err(budget.exceed(Limit::Target)) } else { Ok(()) }
}

fn failed(engine: &Engine, message: String) -> Error {
    Error::of_work(ErrorKind::Template, &engine.meter(), message)
}

#[cfg(test)]
pub(crate) fn test_engine() -> Engine {
    use std::sync::Arc;

    use coffer_runtime::clock::SystemClock;
    use coffer_sim::random::SeededRandom;

    Engine::new(Arc::new(SystemClock::new()), SeededRandom::of_test())
}
