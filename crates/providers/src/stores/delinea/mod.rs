//! Delinea DevOps Secrets Vault.

mod client;
mod spec;

use async_trait::async_trait;
pub use spec::Spec;

use super::support::require_namespace;
use crate::contract::{Capabilities, Clients, ProviderContext, Result, Scope, StoreBackend, config};

/// The `delinea` provider.
pub struct Delinea;

#[async_trait]
impl StoreBackend for Delinea {
    const KEY: &'static str = "delinea";
    const CAPABILITIES: Capabilities = Capabilities::ReadOnly;
    type Spec = Spec;

    fn validate(spec: &Spec, scope: &Scope) -> Result<Vec<String>> {
        client::url(spec, "token", "")?;
        for (field, credential) in [("clientId", &spec.client_id), ("clientSecret", &spec.client_secret)] {
            match (credential.value.is_empty(), &credential.secret_ref) {
                (true, Some(selector)) => require_namespace(scope, selector.namespace.as_deref())?,
                (false, None) => {}
                _ => return Err(config(format!("{field} must have exactly one of value and secretRef"))),
            }
        }
        Ok(Vec::new())
    }

    async fn build(spec: Spec, context: &ProviderContext) -> Result<Clients> {
        client::Client::new(spec, context).await.map(Clients::read_only)
    }
}
