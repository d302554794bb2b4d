//! Random UUIDs.

use async_trait::async_trait;
use coffer_types::random;
use schemars::JsonSchema;
use serde::Deserialize;

use crate::contract::{Generated, GeneratorBackend, ProviderContext, ProviderError, Result, SecretMap};

/// The UUID generator.
pub(crate) struct Uuid;

/// Generates a version 4 UUID under the key `uuid`.
#[derive(Deserialize, JsonSchema)]
pub struct Spec {}

#[async_trait]
impl GeneratorBackend for Uuid {
    const KIND: &'static str = "UUID";
    type Spec = Spec;

    async fn create(_: Spec, context: &ProviderContext) -> Result<Generated> {
        let uuid = random::uuid(context.random().as_ref())
            .map_err(|error| ProviderError::retryable(format!("unable to generate UUID: {error}")))?;
        Ok(SecretMap::from([("uuid".to_owned(), uuid.into())]).into())
    }
}
