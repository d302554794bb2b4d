//! Keeper Secrets Manager.

mod api;
mod client;
mod content;
mod crypto;
mod spec;
mod vault;

use async_trait::async_trait;
pub use spec::Spec;

use super::support::require_namespace;
use crate::contract::{
    Capabilities, Clients, PropertySupport, ProviderContext, Result, Scope, Selectors, StoreBackend, Support,
    config,
};

/// The `keepersecurity` provider.
pub struct Keeper;

#[async_trait]
impl StoreBackend for Keeper {
    const KEY: &'static str = "keepersecurity";
    const CAPABILITIES: Capabilities = Capabilities::ReadWrite;
    const SELECTORS: &'static [Selectors] = &[Selectors {
        property: PropertySupport::Applied,
        extract_property: PropertySupport::Applied,
        name: Support::Applied,
        ..Selectors::KEY_ONLY
    }];
    type Spec = Spec;

    fn validate(spec: &Spec, scope: &Scope) -> Result<Vec<String>> {
        require_namespace(scope, spec.auth_ref.namespace.as_deref())?;
        if spec.folder_id.is_empty() {
            return Err(config("missing: spec.provider.keepersecurity.folderID"));
        }
        Ok(Vec::new())
    }

    async fn build(spec: Spec, context: &ProviderContext) -> Result<Clients> {
        let api = api::Api::new(&context.secret_text(&spec.auth_ref).await?, context)?;
        Ok(Clients::read_write(client::Client { api, spec }))
    }
}
