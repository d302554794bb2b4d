//! Fixed values, for tests and demonstrations.

use std::collections::BTreeMap;

use async_trait::async_trait;
use schemars::JsonSchema;
use serde::Deserialize;

use crate::contract::{
    Generated, Generator, GeneratorKind, ProviderContext, Result, SecretMap, Tested, Witness,
};

pub(super) fn kind() -> GeneratorKind {
    let details = "the operator's own tests.";
    GeneratorKind::of::<Spec>("Fake", Tested { witness: Witness::Local, details })
}

/// Returns the same values on every run.
#[derive(Default, Deserialize, JsonSchema)]
#[serde(default)]
pub(super) struct Spec {
    /// The controller class of the operator that may use this generator. Empty allows any.
    pub controller: String,
    /// The values to return, by key.
    data: BTreeMap<String, String>,
}

#[async_trait]
impl Generator for Spec {
    async fn issue(&self, _: &ProviderContext) -> Result<Generated> {
        Ok(self
            .data
            .iter()
            .map(|(key, value)| (key.clone(), value.clone().into()))
            .collect::<SecretMap>()
            .into())
    }
}
