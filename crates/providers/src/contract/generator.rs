//! Generators create values instead of reading them.

use async_trait::async_trait;
use schemars::JsonSchema;
use serde::de::DeserializeOwned;
use serde_json::{Value as Json, json};

use super::{ProviderContext, Result, SecretMap, parse};

/// A kind of generator. Every backend is also a [`Generator`].
#[async_trait]
pub trait GeneratorBackend: Send + Sync + 'static {
    /// The kind of its custom resource.
    const KIND: &'static str;

    /// The resource's `spec`. Its schema and doc comments become the CRD and the reference page.
    type Spec: DeserializeOwned + JsonSchema + Send + Sync;

    /// Creates new values.
    async fn create(spec: Self::Spec, context: &ProviderContext) -> Result<Generated>;

    /// Releases what [`Generated::state`] describes. It may be called more than once.
    async fn release(_spec: Self::Spec, _state: &Json, _context: &ProviderContext) -> Result<()> {
        Ok(())
    }
}

/// The result of running a generator.
#[derive(Clone, Default)]
pub struct Generated {
    /// The values.
    pub data: SecretMap,
    /// What cleanup needs. It is stored in a GeneratorState, so it must not contain secrets.
    pub state: Option<Json>,
}

impl From<SecretMap> for Generated {
    fn from(data: SecretMap) -> Self {
        Self { data, state: None }
    }
}

/// A kind of generator, as the operator sees it.
#[async_trait]
pub trait Generator: Send + Sync {
    /// The kind of its custom resource.
    fn kind(&self) -> &'static str;

    /// Creates new values from the resource's `spec`, which may be null.
    async fn generate(&self, spec: &Json, context: &ProviderContext) -> Result<Generated>;

    /// Releases what an earlier run left behind.
    async fn cleanup(&self, spec: &Json, state: &Json, context: &ProviderContext) -> Result<()>;
}

#[async_trait]
impl<B: GeneratorBackend> Generator for B {
    fn kind(&self) -> &'static str {
        B::KIND
    }

    async fn generate(&self, spec: &Json, context: &ProviderContext) -> Result<Generated> {
        B::create(parse_spec(spec)?, context).await
    }

    async fn cleanup(&self, spec: &Json, state: &Json, context: &ProviderContext) -> Result<()> {
        B::release(parse_spec(spec)?, state, context).await
    }
}

fn parse_spec<T: DeserializeOwned>(spec: &Json) -> Result<T> {
    let empty = json!({});
    parse(if spec.is_null() { &empty } else { spec }, "unable to parse spec")
}
