//! Onboardbase.

mod client;
mod spec;

use async_trait::async_trait;
use coffer_http::Options;
pub use spec::Spec;

use super::support::require_namespace;
use crate::contract::{
    Capabilities, Clients, Evidence, Operation, ProviderContext, Result, Scope, Selectors, StoreBackend,
    Support, Tested, Witness, config,
};

/// The `onboardbase` provider.
pub struct Onboardbase;

#[async_trait]
impl StoreBackend for Onboardbase {
    const KEY: &'static str = "onboardbase";
    const CAPABILITIES: Capabilities = Capabilities::ReadOnly;
    const SELECTORS: &'static [Selectors] = &[Selectors {
        version: Support::Rejected,
        metadata: Support::Rejected,
        tags: Support::Rejected,
        ..Selectors::ALL
    }];
    const OPERATIONS: &'static [Operation] = &[Operation::Read, Operation::Find];
    const ABSENCE: Evidence = Evidence::Listing;
    const TESTED: Tested = Tested { witness: Witness::Mock, details: "a mock, shared with ESO 0.16.2." };
    type Spec = Spec;

    fn validate(spec: &Spec, scope: &Scope) -> Result<Vec<String>> {
        for (field, selector) in
            [("apiKeyRef", &spec.auth.api_key_ref), ("passcodeRef", &spec.auth.passcode_ref)]
        {
            require_namespace(scope, selector.namespace.as_deref())?;
            if selector.name.is_empty() {
                return Err(config(format!("invalid store: {field}.name cannot be empty")));
            }
        }
        spec.api_url().map(|_| Vec::new())
    }

    fn endpoint(spec: &Spec) -> Option<String> {
        spec.api_url().ok().map(str::to_owned)
    }

    async fn build(spec: Spec, context: &ProviderContext) -> Result<Clients> {
        Ok(Clients::read_only(client::Client {
            api_key: context.secret_text(&spec.auth.api_key_ref).await?,
            passcode: context.secret(&spec.auth.passcode_ref).await?,
            http: context.http("Onboardbase", Options::default())?,
            spec,
        }))
    }
}
