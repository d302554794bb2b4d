//! ngrok vaults, which can be written but not read.

mod client;
mod spec;

use async_trait::async_trait;
use coffer_http::Options;
pub use spec::Spec;

use super::cloud::or;
use super::location::KnownId;
use super::support::require_or_ignore_namespace;
use super::write_only;
use crate::contract::{
    Capabilities, Clients, Operation, ProviderContext, Result, Scope, StoreBackend, Tested, Witness, config,
};
use crate::references::SecretKeySelector;

/// The `ngrok` provider.
pub struct Ngrok;

#[async_trait]
impl StoreBackend for Ngrok {
    const KEY: &'static str = "ngrok";
    const CAPABILITIES: Capabilities = Capabilities::WriteOnly;
    const OPERATIONS: &'static [Operation] = &[Operation::Push];
    const TESTED: Tested =
        Tested { witness: Witness::Mock, details: "a mock, shared with ngrok's Python SDK 0.19.0." };
    type Spec = Spec;

    fn validate(spec: &Spec, scope: &Scope) -> Result<Vec<String>> {
        if spec.vault.name.is_empty() {
            return Err(config("ngrok provider vault name is required"));
        }
        require_or_ignore_namespace(scope, api_key(spec)?.namespace.as_deref())
    }

    fn endpoint(spec: &Spec) -> Option<String> {
        Some(base(spec))
    }

    async fn build(spec: Spec, context: &ProviderContext) -> Result<Clients> {
        Ok(write_only::clients(client::Client {
            api_key: context.secret_text(api_key(&spec)?).await?,
            http: context.http("ngrok", Options::default())?,
            base: base(&spec),
            vault: spec.vault.name,
            known_vault: KnownId::default(),
        }))
    }
}

fn api_key(spec: &Spec) -> Result<&SecretKeySelector> {
    let selector = spec.auth.api_key.as_ref().and_then(|key| key.secret_ref.as_ref());
    selector.ok_or_else(|| config("ngrok provider auth APIKey is required"))
}

fn base(spec: &Spec) -> String {
    or(&spec.api_url, spec::API_URL).trim_end_matches('/').to_owned()
}
