//! Fixed values, for tests and demonstrations.

use std::collections::BTreeMap;

use async_trait::async_trait;
use schemars::JsonSchema;
use serde::Deserialize;

use crate::contract::{Generated, GeneratorBackend, ProviderContext, Result, SecretMap};

/// The Fake generator.
pub struct Fake;

/// Returns the same values on every run.
#[derive(Default, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Spec {
    /// The controller class of the operator that may use this generator. Empty allows any.
    pub controller: String,
    /// The values to return, by key.
    data: BTreeMap<String, String>,
}

#[async_trait]
impl GeneratorBackend for Fake {
    const KIND: &'static str = "Fake";
    type Spec = Spec;

    async fn create(spec: Spec, _: &ProviderContext) -> Result<Generated> {
        Ok(spec.data.into_iter().map(|(key, value)| (key, value.into())).collect::<SecretMap>().into())
    }
}
