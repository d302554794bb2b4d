//! BeyondTrust Workload Credentials.

mod client;
mod spec;

use async_trait::async_trait;
pub(crate) use client::Client;
pub use spec::Spec;

use super::support::require_namespace;
use crate::contract::{
    Capabilities, Clients, Evidence, Operation, PropertySupport, ProviderContext, Result, Scope, Selectors,
    StoreBackend, Support, Tested, Witness, config,
};
use crate::credentials::identifiers::is_uuid;

/// The `beyondtrustworkloadcredentials` provider.
pub struct BeyondTrustWorkload;

#[async_trait]
impl StoreBackend for BeyondTrustWorkload {
    const KEY: &'static str = "beyondtrustworkloadcredentials";
    const CAPABILITIES: Capabilities = Capabilities::ReadOnly;
    const SELECTORS: &'static [Selectors] = &[Selectors {
        version: Support::Rejected,
        metadata: Support::Rejected,
        extract_property: PropertySupport::Shared,
        ..Selectors::ALL
    }];
    const OPERATIONS: &'static [Operation] = &[Operation::Read, Operation::Find];
    const ABSENCE: Evidence = Evidence::LIKE_PROXY;
    const TESTED: Tested = Tested {
        witness: Witness::Mock,
        details: "only a mock written from the source of ESO 3.0; no other client has used it.",
    };
    type Spec = Spec;

    fn validate(spec: &Spec, scope: &Scope) -> Result<Vec<String>> {
        require_namespace(scope, spec.auth.apikey.token.namespace.as_deref())?;
        base_url(spec).map(|_| Vec::new())
    }

    fn endpoint(spec: &Spec) -> Option<String> {
        Some(spec.server.api_url.clone())
    }

    async fn build(spec: Spec, context: &ProviderContext) -> Result<Clients> {
        Client::new(&spec, context).await.map(Clients::read_only)
    }
}

fn base_url(spec: &Spec) -> Result<String> {
    let spec::Server { api_url, site_id } = &spec.server;
    if !api_url.parse::<http::Uri>().is_ok_and(|url| url.scheme_str() == Some("https")) {
        return Err(config("invalid apiUrl: it must be an HTTPS address"));
    }
    if api_url.contains(['?', '#']) {
        return Err(config("invalid apiUrl: it must not have a query or a fragment"));
    }
    if !is_uuid(site_id) {
        return Err(config("invalid siteId: it must be a UUID"));
    }
    Ok(format!("{}/{site_id}/wlc", api_url.trim_end_matches('/')))
}
