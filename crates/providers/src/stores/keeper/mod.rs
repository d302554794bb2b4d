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
    Capabilities, Clients, Evidence, Operation, PropertySupport, ProviderContext, Result, Scope, Selectors,
    StoreBackend, Support, Tested, Witness,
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
    const OPERATIONS: &'static [Operation] = &[Operation::Read, Operation::Find, Operation::Push];
    const ABSENCE: Evidence = Evidence::Listing;
    const TESTED: Tested = Tested {
        witness: Witness::Mock,
        details: "a mock with a test server key, checked with Keeper's Python SDK 17.3.0.",
    };
    type Spec = Spec;

    fn validate(spec: &Spec, scope: &Scope) -> Result<Vec<String>> {
        require_namespace(scope, spec.auth_ref.namespace.as_deref())?;
        Ok(Vec::new())
    }

    async fn build(spec: Spec, context: &ProviderContext) -> Result<Clients> {
        let api = api::Api::new(&context.secret_text(&spec.auth_ref).await?, context)?;
        Ok(Clients::read_write(client::Client { api, spec }))
    }
}
