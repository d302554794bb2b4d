//! OpenStack Barbican.

mod client;
mod keystone;
mod spec;

use async_trait::async_trait;
pub use spec::Spec;

use super::support::require_namespace;
use crate::contract::{
    Capabilities, Clients, Evidence, Operation, ProviderContext, Result, Scope, Selectors, StoreBackend,
    Support, Tested, Witness, config,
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
        details: "Barbican 23 with Keystone 30; region selection and token renewal only against a mock.",
    };
    type Spec = Spec;

    fn validate(spec: &Spec, scope: &Scope) -> Result<Vec<String>> {
        let spec::Auth { username, password } = &spec.auth;
        keystone::token_url(&spec.auth_url)?;
        if username.value.is_empty() && username.secret_ref.is_none() {
            return Err(config("auth.username requires either value or secretRef"));
        }
        for selector in username.secret_ref.iter().chain([&password.secret_ref]) {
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
