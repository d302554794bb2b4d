//! Scaleway Secret Manager.

mod api;
mod client;
mod spec;

use async_trait::async_trait;
pub use spec::Spec;

use super::cloud::or;
use super::support::require_namespace;
use crate::contract::{
    Capabilities, Clients, Evidence, Operation, ProviderContext, Result, Scope, Selectors, StoreBackend,
    Support, Tested, Witness, config,
};
use crate::credentials::identifiers::is_uuid;
use crate::credentials::oauth::is_host_label;

const API_URL: &str = "https://api.scaleway.com";

/// The `scaleway` provider.
pub struct Scaleway;

#[async_trait]
impl StoreBackend for Scaleway {
    const KEY: &'static str = "scaleway";
    const CAPABILITIES: Capabilities = Capabilities::ReadWrite;
    const SELECTORS: &'static [Selectors] = &[Selectors {
        metadata: Support::Rejected,
        tags: Support::Limited("their keys are the tags"),
        ..Selectors::ALL
    }];
    const OPERATIONS: &'static [Operation] = &[Operation::Read, Operation::Find, Operation::Push];
    const ABSENCE: Evidence = Evidence::OwnError;
    const TESTED: Tested = Tested { witness: Witness::Mock, details: "a mock, shared with ESO 0.16.2." };
    type Spec = Spec;

    fn validate(spec: &Spec, scope: &Scope) -> Result<Vec<String>> {
        if !or(&spec.api_url, API_URL).parse::<http::Uri>().is_ok_and(|url| url.scheme().is_some()) {
            return Err(config("invalid api url"));
        }
        if !is_host_label(&spec.region) || !spec.region.split('-').map(str::len).eq([2, 3]) {
            return Err(config(format!("invalid region: {:?}", spec.region)));
        }
        if !is_uuid(&spec.project_id) {
            return Err(config(format!("invalid project id: {:?}", spec.project_id)));
        }
        for (field, credential) in [("accessKey", &spec.access_key), ("secretKey", &spec.secret_key)] {
            credential.check(field, |namespace| require_namespace(scope, namespace))?;
        }
        Ok(Vec::new())
    }

    fn endpoint(spec: &Spec) -> Option<String> {
        Some(or(&spec.api_url, API_URL).to_owned())
    }

    async fn build(spec: Spec, context: &ProviderContext) -> Result<Clients> {
        api::Api::new(spec, context).await.map(Clients::read_write)
    }
}
