//! Google Cloud Secret Manager, through its REST API.

mod client;
mod reader;
mod spec;
mod writer;

use async_trait::async_trait;
pub use spec::Spec;

use super::cloud;
use crate::contract::{Capabilities, Clients, ProviderContext, Result, Scope, StoreBackend};

/// The `gcpsm` provider.
pub struct GcpSecretManager;

#[async_trait]
impl StoreBackend for GcpSecretManager {
    const KEY: &'static str = "gcpsm";
    const CAPABILITIES: Capabilities = Capabilities::ReadWrite;
    type Spec = Spec;

    fn validate(spec: &Spec, scope: &Scope) -> Result<Vec<String>> {
        client::origin(&spec.location)?;
        let key = spec.auth.secret_ref.as_ref().and_then(|source| source.key.namespace.as_deref());
        let account = spec
            .auth
            .workload_identity
            .as_ref()
            .and_then(|identity| identity.service_account_ref.namespace.as_deref());
        cloud::check_namespaces(
            scope,
            &[("auth secret data", key), ("workload identity service account reference", account)],
        )?;
        Ok(Vec::new())
    }

    fn endpoint(spec: &Spec) -> Option<String> {
        client::origin(&spec.location).ok()
    }

    async fn build(spec: Spec, context: &ProviderContext) -> Result<Clients> {
        Ok(Clients::read_write(client::Client::connect(spec, context).await?))
    }
}
