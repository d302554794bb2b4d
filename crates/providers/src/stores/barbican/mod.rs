//! OpenStack Barbican.

mod client;
mod keystone;
mod spec;

use async_trait::async_trait;
pub use spec::Spec;

use super::support::require_namespace;
use crate::contract::{
    Capabilities, Clients, Evidence, Operation, ProviderContext, Result, Scope, Selectors, StoreBackend,
    Support, Tested, Witness,
};

/// The `barbican` provider.
pub struct Barbican;

#[async_trait]
impl StoreBackend for Barbican {
    const KEY: &'static str = "barbican";
    const CAPABILITIES: Capabilities = Capabilities::ReadOnly;
    const SELECTORS: &'static [Selectors] = &[Selectors {
        version: Support::Rejected,
        metadata: Support::Rejected,
        tags: Support::Rejected,
        ..Selectors::ALL
    }];
    const OPERATIONS: &'static [Operation] = &[Operation::Read, Operation::Find];
    const ABSENCE: Evidence = Evidence::OwnError;
    const TESTED: Tested = Tested {
        witness: Witness::RealServer,
        details: "Barbican 23 with Keystone 30; application credentials, region selection and token renewal \
                  only against a mock.",
    };
    type Spec = Spec;

    fn validate(spec: &Spec, scope: &Scope) -> Result<Vec<String>> {
        keystone::token_url(&spec.auth_url)?;
        let login = spec.auth.login()?;
        for selector in login.name.secret_ref.iter().chain([login.secret]) {
            require_namespace(scope, selector.namespace.as_deref())?;
        }
        Ok(Vec::new())
    }

    fn endpoint(spec: &Spec) -> Option<String> {
        Some(spec.auth_url.clone())
    }

    async fn build(spec: Spec, context: &ProviderContext) -> Result<Clients> {
        keystone::Api::new(spec, context).await.map(Clients::read_only)
    }
}
