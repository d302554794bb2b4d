//! Doppler.

mod api;
mod client;
mod spec;

use async_trait::async_trait;
pub use spec::Spec;

use super::support::require_namespace;
use crate::contract::{
    Capabilities, Clients, Evidence, Find, NameFilter, Operation, ProviderContext, Result, Scope, Selectors,
    StoreBackend, Support, Tested, Witness, config,
};

const NO_AUTH: &str = "either auth.secretRef or auth.oidcConfig must be specified";

/// The `doppler` provider.
pub struct Doppler;

#[async_trait]
impl StoreBackend for Doppler {
    const KEY: &'static str = "doppler";
    const CAPABILITIES: Capabilities = Capabilities::ReadWrite;
    const SELECTORS: &'static [Selectors] =
        &[Selectors { name: Support::Applied, path: Support::Applied, ..Selectors::KEY_ONLY }];
    const OPERATIONS: &'static [Operation] = &[Operation::Read, Operation::Find, Operation::Push];
    const ABSENCE: Evidence = Evidence::Listing;
    const TESTED: Tested = Tested {
        witness: Witness::Mock,
        details: "a mock, shared with ESO 0.16.2 except for OIDC and single-secret requests.",
    };
    type Spec = Spec;

    fn validate(spec: &Spec, scope: &Scope) -> Result<Vec<String>> {
        spec.base_url()
            .and_then(|_| check(&spec.auth, scope))
            .map_err(|error| error.context("invalid store"))?;
        Ok(Vec::new())
    }

    fn endpoint(spec: &Spec) -> Option<String> {
        spec.base_url().ok()?
    }

    async fn build(spec: Spec, context: &ProviderContext) -> Result<Clients> {
        api::Api::new(spec, context).await.map(Clients::read_write)
    }

    fn filter_names(find: &Find) -> NameFilter<'_> {
        NameFilter::of(find)
    }
}

fn check(auth: &spec::Auth, scope: &Scope) -> Result<()> {
    let require = |field: &str, value: &str| match value {
        "" => Err(config(format!("{field} cannot be empty"))),
        _ => Ok(()),
    };
    if let Some(spec::SecretRef { doppler_token }) = &auth.secret_ref {
        require_namespace(scope, doppler_token.namespace.as_deref())?;
        return require("dopplerToken.name", &doppler_token.name);
    }
    let oidc = auth.oidc_config.as_ref().ok_or_else(|| config(NO_AUTH))?;
    require("oidcConfig.identity", &oidc.identity)?;
    require("oidcConfig.serviceAccountRef.name", &oidc.service_account_ref.name)?;
    require_namespace(scope, oidc.service_account_ref.namespace.as_deref())
}
