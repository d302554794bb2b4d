//! Random UUIDs.

use async_trait::async_trait;
use coffer_types::random;
use schemars::JsonSchema;
use serde::Deserialize;

use crate::contract::{
    Generated, Generator, GeneratorKind, ProviderContext, ProviderError, Result, SecretMap, Tested, Witness,
};

pub(super) fn kind() -> GeneratorKind {
    let details = "a check of the format; no external program.";
    GeneratorKind::of::<Spec>("UUID", Tested { witness: Witness::Local, details })
}

/// Generates a version 4 UUID under the key `uuid`.
#[derive(Deserialize, JsonSchema)]
pub(super) struct Spec {}

#[async_trait]
impl Generator for Spec {
    async fn issue(&self, context: &ProviderContext) -> Result<Generated> {
        let uuid = random::uuid(context.random().as_ref())
            .map_err(|error| ProviderError::retryable(format!("unable to generate UUID: {error}")))?;
        Ok(SecretMap::from([("uuid".to_owned(), uuid.into())]).into())
    }
}
