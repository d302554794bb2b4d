//! Bitwarden Secrets Manager, through a `bitwarden-sdk-server`, which does the cryptography.

mod client;
mod extract;
mod spec;

use async_trait::async_trait;
pub use spec::Spec;

use crate::contract::{
    Capabilities, Clients, Evidence, Operation, ProviderContext, Result, Scope, Selectors, StoreBackend,
    Support, Tested, Witness, config,
};

const NO_CA: &str = "Neither CA nor CA bundle is configured; user is expected to provide certificate information via volume mount.";

/// The `bitwardensecretsmanager` provider.
pub struct Bitwarden;

#[async_trait]
impl StoreBackend for Bitwarden {
    const KEY: &'static str = "bitwardensecretsmanager";
    const CAPABILITIES: Capabilities = Capabilities::ReadWrite;
    const SELECTORS: &'static [Selectors] = &[Selectors { name: Support::Applied, ..Selectors::KEY_ONLY }];
    const OPERATIONS: &'static [Operation] = &[Operation::Read, Operation::Find, Operation::Push];
    const ABSENCE: Evidence = Evidence::Listing;
    const TESTED: Tested =
        Tested { witness: Witness::Mock, details: "a mock of the SDK server, shared with ESO 0.16.2." };
    type Spec = Spec;

    fn validate(spec: &Spec, _: &Scope) -> Result<Vec<String>> {
        if spec.server_url.is_empty() {
            return Err(config("bitwardenServerSDKURL not configured"));
        }
        let has_ca = spec.ca_provider.is_some() || !spec.ca_bundle.is_empty();
        Ok(if has_ca { Vec::new() } else { vec![NO_CA.to_owned()] })
    }

    fn endpoint(spec: &Spec) -> Option<String> {
        Some(spec.server_url.clone())
    }

    async fn build(spec: Spec, context: &ProviderContext) -> Result<Clients> {
        client::Client::new(spec, context).await.map(Clients::read_write)
    }
}
