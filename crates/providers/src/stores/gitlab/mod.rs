//! GitLab CI/CD variables.

mod client;
mod spec;

use async_trait::async_trait;
pub use spec::Spec;

use super::support::require_namespace;
use crate::contract::{
    Capabilities, Clients, Evidence, Operation, PropertySupport, ProviderContext, Result, Scope, Selectors,
    StoreBackend, Support, Tested, Witness, config,
};

/// The `gitlab` provider.
pub struct GitLab;

#[async_trait]
impl StoreBackend for GitLab {
    const KEY: &'static str = "gitlab";
    const CAPABILITIES: Capabilities = Capabilities::ReadOnly;
    const SELECTORS: &'static [Selectors] = &[Selectors {
        property: PropertySupport::Applied,
        extract_property: PropertySupport::Applied,
        name: Support::Applied,
        tags: Support::Limited("only `environment_scope`"),
        ..Selectors::KEY_ONLY
    }];
    const OPERATIONS: &'static [Operation] = &[Operation::Read, Operation::Find];
    const ABSENCE: Evidence = Evidence::OwnError;
    const TESTED: Tested = Tested { witness: Witness::Mock, details: "a mock, shared with ESO 0.16.2." };
    type Spec = Spec;

    fn validate(spec: &Spec, scope: &Scope) -> Result<Vec<String>> {
        let token = &spec.auth.secret_ref.access_token;
        require_namespace(scope, token.namespace.as_deref())?;
        let rules = [
            (
                spec.project.is_empty() && spec.groups.is_empty(),
                "projectID and groupIDs must not both be empty",
            ),
            (
                spec.inherit_from_groups && !spec.groups.is_empty(),
                "defining groupIDs and inheritFromGroups = true is not allowed",
            ),
            (token.key.is_empty(), "accessToken.key cannot be empty"),
            (token.name.is_empty(), "accessToken.name cannot be empty"),
        ];
        rules
            .into_iter()
            .find(|(broken, _)| *broken)
            .map_or(Ok(Vec::new()), |(_, message)| Err(config(message)))
    }

    fn endpoint(spec: &Spec) -> Option<String> {
        Some(spec.api_url())
    }

    async fn build(spec: Spec, context: &ProviderContext) -> Result<Clients> {
        client::Client::new(spec, context).await.map(Clients::read_only)
    }
}
