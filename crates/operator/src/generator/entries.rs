//! The generators that the `dataFrom` entries of an ExternalSecret name.

use std::collections::BTreeMap;

use async_trait::async_trait;
use coffer_providers::contract::SecretMap;
use coffer_resolver::fetch::Generate;
use coffer_resolver::spec::{ExternalSecret, Spec};
use coffer_resolver::{Error, ErrorKind};

use super::{Resolved, Run, Unresolved, resolve};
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

/// Runs generators for the resolver, and records what they issue in `run`.
pub(crate) struct Issuer<'a> {
    pub(crate) generators: Generators,
    pub(crate) run: &'a mut Run,
}

#[async_trait]
impl Generate for Issuer<'_> {
    async fn generate(&mut self, index: usize) -> Result<Option<SecretMap>, Error> {
        let key = index.to_string();
        let Some(generator) = self.generators.remove(&index) else {
            // An earlier spec may have had a generator here.
            self.run.supersede(&key);
            return Ok(None);
        };
        let generator = generator.map_err(|error| Error::caused_by(ErrorKind::Generator, "", error))?;
        let generated = self.run.generate(&generator, &key).await;
        generated
            .map(Some)
            .map_err(|why| Error::new(ErrorKind::Generator, format!("error using generator: {why}")))
    }
}
