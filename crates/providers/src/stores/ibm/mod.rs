//! IBM Cloud Secrets Manager.

mod client;
mod secret;
mod spec;

use async_trait::async_trait;
pub use spec::Spec;

use super::support::require_namespace;
use crate::contract::{
    Capabilities, Clients, Evidence, Operation, OwnIdentity, PropertySupport, ProviderContext, Result, Scope,
    Selectors, StoreBackend, Support, Tested, Witness, config, first,
};

/// The `ibm` provider.
pub struct Ibm;

#[async_trait]
impl StoreBackend for Ibm {
    const KEY: &'static str = "ibm";
    const CAPABILITIES: Capabilities = Capabilities::ReadOnly;
    const SELECTORS: &'static [Selectors] = &[Selectors {
        metadata: Support::Limited("only in `extract`"),
        property: PropertySupport::Applied,
        extract_property: PropertySupport::Applied,
        ..Selectors::KEY_ONLY
    }];
    const OPERATIONS: &'static [Operation] = &[Operation::Read];
    const ABSENCE: Evidence = Evidence::OwnError;
    const TESTED: Tested = Tested {
        witness: Witness::Mock,
        details: "a mock, shared with ESO 0.16.2 except for `containerAuth` and custom credentials.",
    };
    type Spec = Spec;

    fn validate(spec: &Spec, scope: &Scope) -> Result<Vec<String>> {
        let problem = match (&spec.auth.secret_ref, &spec.auth.container_auth) {
            _ if spec.service_url.is_empty() => "serviceURL is required",
            (None, None) => "missing auth method",
            (Some(_), Some(_)) => "too many auth methods defined",
            (None, Some(container)) => return container.token_path(&spec.service_url).map(|_| Vec::new()),
            (Some(spec::ApiKey { secret_api_key_secret_ref: key, .. }), None) => {
                require_namespace(scope, key.namespace.as_deref())?;
                match (key.name.as_str(), key.key.as_str()) {
                    ("", _) => "secretAPIKey.name cannot be empty",
                    (_, "") => "secretAPIKey.key cannot be empty",
                    _ => return Ok(Vec::new()),
                }
            }
        };
        Err(config(problem))
    }

    fn endpoint(spec: &Spec) -> Option<String> {
        Some(spec.service_url.clone())
    }

    fn own_identity(spec: &serde_json::Value) -> Option<OwnIdentity> {
        first(&spec["auth"], &["containerAuth"]).map(|_| OwnIdentity::new("auth.containerAuth").for_vendor())
    }

    async fn build(spec: Spec, context: &ProviderContext) -> Result<Clients> {
        client::Client::new(spec, context).await.map(Clients::read_only)
    }
}
