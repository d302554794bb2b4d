//! Delinea Secret Server, directly or through the Delinea Platform.

mod api;
mod reader;
mod secret;
mod spec;
mod writer;

use async_trait::async_trait;
pub use spec::Spec;

use super::support::require_namespace;
use crate::contract::{
    Capabilities, Clients, Evidence, Operation, PropertySupport, ProviderContext, Result, Scope, Selectors,
    StoreBackend, Tested, Witness, config,
};

const NO_AUTH: &str = "either token, or both username and password, must be set";

/// The `secretserver` provider.
pub struct SecretServer;

#[async_trait]
impl StoreBackend for SecretServer {
    const KEY: &'static str = "secretserver";
    const CAPABILITIES: Capabilities = Capabilities::ReadWrite;
    const SELECTORS: &'static [Selectors] = &[Selectors {
        property: PropertySupport::Applied,
        extract_property: PropertySupport::Applied,
        ..Selectors::KEY_ONLY
    }];
    const OPERATIONS: &'static [Operation] = &[Operation::Read, Operation::Push];
    const ABSENCE: Evidence = Evidence::LIKE_PROXY;
    const TESTED: Tested = Tested {
        witness: Witness::Mock,
        details: "a mock, shared with ESO 0.16.2 for password and platform logins and reads by ID or name, and \
                  with Delinea's Go SDK 3.0.2 for tokens, paths, pushes and deletions.",
    };
    type Spec = Spec;

    fn validate(spec: &Spec, scope: &Scope) -> Result<Vec<String>> {
        if spec.server_url.is_empty() {
            return Err(config("serverURL must be set"));
        }
        if spec.site_id == Some(0) {
            return Err(config("siteId must be greater than zero"));
        }
        let credentials = match (&spec.token, &spec.username, &spec.password) {
            (Some(token), ..) => vec![("token", token)],
            (None, Some(username), Some(password)) => vec![("username", username), ("password", password)],
            _ => return Err(config(NO_AUTH)),
        };
        for (field, spec::Credential(credential)) in credentials {
            credential.check(field, |namespace| require_namespace(scope, namespace))?;
        }
        Ok(Vec::new())
    }

    fn endpoint(spec: &Spec) -> Option<String> {
        Some(spec.server_url.clone())
    }

    async fn build(spec: Spec, context: &ProviderContext) -> Result<Clients> {
        api::Api::new(spec, context).await.map(Clients::read_write)
    }
}
