//! senhasegura DevOps Secrets Management.

mod client;
mod spec;

use async_trait::async_trait;
pub use spec::Spec;

use super::unverified;
use crate::contract::{
    Capabilities, Clients, Evidence, Operation, PropertySupport, ProviderContext, Result, Scope, Selectors,
    StoreBackend, Tested, Witness, config,
};

/// The `senhasegura` provider.
pub struct Senhasegura;

#[async_trait]
impl StoreBackend for Senhasegura {
    const KEY: &'static str = "senhasegura";
    const CAPABILITIES: Capabilities = Capabilities::ReadOnly;
    const SELECTORS: &'static [Selectors] =
        &[Selectors { property: PropertySupport::Applied, ..Selectors::KEY_ONLY }];
    const OPERATIONS: &'static [Operation] = &[Operation::Read];
    const ABSENCE: Evidence = Evidence::Listing;
    const TESTED: Tested = Tested { witness: Witness::Mock, details: "a mock, shared with ESO 0.16.2." };
    type Spec = Spec;

    fn validate(spec: &Spec, _: &Scope) -> Result<Vec<String>> {
        origin(spec)?;
        if spec.auth.client_id.is_empty() {
            return Err(config("missing senhasegura authentication Client ID"));
        }
        Ok(spec.unverified().map(unverified::notice).into_iter().collect())
    }

    fn endpoint(spec: &Spec) -> Option<String> {
        Some(spec.url.clone())
    }

    async fn build(spec: Spec, context: &ProviderContext) -> Result<Clients> {
        if spec.module != "DSM" {
            return Err(config(format!("unknown senhasegura Provider Service: {}", spec.module)));
        }
        let advice = spec.unverified().map(unverified::notice);
        client::Client::new(origin(&spec)?, spec.auth, advice, context).await.map(Clients::read_only)
    }
}

/// The server's URL without its path, which upstream ignores.
fn origin(spec: &Spec) -> Result<String> {
    let url: http::Uri = spec.url.parse().map_err(|_| config("invalid senhasegura URL"))?;
    match (url.scheme_str(), url.authority()) {
        (Some("https"), Some(authority)) => Ok(format!("https://{authority}")),
        _ => Err(config("invalid senhasegura URL, must be HTTPS for security reasons")),
    }
}
