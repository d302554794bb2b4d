//! Pulumi ESC (Environments, Secrets and Configuration).

mod client;
mod definition;
mod spec;

use async_trait::async_trait;
use spec::Login;
pub use spec::Spec;

use super::support::require_namespace;
use crate::contract::{
    Capabilities, Clients, Evidence, Operation, PropertySupport, ProviderContext, Result, Scope, Selectors,
    StoreBackend, StoreMethod, Tested, Witness, config,
};

/// The `pulumi` provider.
pub struct Pulumi;

#[async_trait]
impl StoreBackend for Pulumi {
    const KEY: &'static str = "pulumi";
    const CAPABILITIES: Capabilities = Capabilities::ReadWrite;
    const SELECTORS: &'static [Selectors] = &[Selectors {
        property: PropertySupport::Rejected,
        extract_property: PropertySupport::Rejected,
        ..Selectors::KEY_ONLY
    }];
    const OPERATIONS: &'static [Operation] = &[Operation::Read, Operation::Push];
    const ABSENCE: Evidence = Evidence::UNSPECIFIC;
    const TESTED: Tested = Tested {
        witness: Witness::Mock,
        details: "a mock, shared with ESO 0.16.2 except for OIDC and the read of the definition before a push.",
    };
    type Spec = Spec;

    fn validate(spec: &Spec, scope: &Scope) -> Result<Vec<String>> {
        let require = |field: &str, value: &str| match value {
            "" => Err(config(format!("{field} is required"))),
            _ => Ok(()),
        };
        require("organization", &spec.organization)?;
        require("environment", &spec.environment)?;
        require("project", &spec.project)?;
        let namespace = match spec.login()? {
            Login::Token(secret) => {
                require("secretRef.name", &secret.name)?;
                require("secretRef.key", &secret.key)?;
                &secret.namespace
            }
            Login::Oidc(oidc) => {
                require("oidcConfig.organization", &oidc.organization)?;
                require("oidcConfig.serviceAccountRef.name", &oidc.service_account_ref.name)?;
                &oidc.service_account_ref.namespace
            }
        };
        require_namespace(scope, namespace.as_deref()).map(|()| Vec::new())
    }

    fn endpoint(spec: &Spec) -> Option<String> {
        Some(spec.api_url().to_owned())
    }

    fn lacks(_: &Spec) -> &'static [StoreMethod] {
        &[StoreMethod::DeleteSecret]
    }

    async fn build(spec: Spec, context: &ProviderContext) -> Result<Clients> {
        client::Client::new(spec, context).await.map(Clients::read_write)
    }
}
