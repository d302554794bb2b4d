//! Lets the resolver call the generators of a [`Run`].

use async_trait::async_trait;
use coffer_model::secret::SecretMap;
use coffer_resolver::fetch::Generate;
use coffer_resolver::{Error, ErrorKind};

use super::Run;
use crate::generator::Generators;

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
