//! Fortanix Data Security Manager.

mod client;
mod spec;

use async_trait::async_trait;
use coffer_http::Options;
pub use spec::Spec;

use super::cloud::or;
use crate::contract::{
    Capabilities, Clients, Evidence, Operation, PropertySupport, ProviderContext, Result, Scope, Selectors,
    StoreBackend, Tested, Witness, config,
};
use crate::references::SecretKeySelector;

const API_URL: &str = "https://sdkms.fortanix.com";

/// The `fortanix` provider.
pub struct Fortanix;

#[async_trait]
impl StoreBackend for Fortanix {
    const KEY: &'static str = "fortanix";
    const CAPABILITIES: Capabilities = Capabilities::ReadOnly;
    const SELECTORS: &'static [Selectors] = &[Selectors {
        property: PropertySupport::Applied,
        extract_property: PropertySupport::Applied,
        ..Selectors::KEY_ONLY
    }];
    const OPERATIONS: &'static [Operation] = &[Operation::Read];
    const ABSENCE: Evidence = Evidence::OwnError;
    const TESTED: Tested = Tested { witness: Witness::Mock, details: "a mock, shared with ESO 0.16.2." };
    type Spec = Spec;

    fn validate(spec: &Spec, scope: &Scope) -> Result<Vec<String>> {
        scope.check_namespace(api_key(spec)?.namespace.as_deref())?;
        Ok(Vec::new())
    }

    fn endpoint(spec: &Spec) -> Option<String> {
        Some(or(&spec.api_url, API_URL).to_owned())
    }

    async fn build(spec: Spec, context: &ProviderContext) -> Result<Clients> {
        Ok(Clients::read_only(client::Client {
            http: context.http("Fortanix", Options::default())?,
            base: or(&spec.api_url, API_URL).trim_end_matches('/').to_owned(),
            api_key: context.secret_text(api_key(&spec)?).await?,
        }))
    }
}

fn api_key(spec: &Spec) -> Result<&SecretKeySelector> {
    let selector = spec.api_key.as_ref().and_then(|key| key.secret_ref.as_ref());
    let selector = selector.filter(|selector| !selector.name.is_empty() && !selector.key.is_empty());
    selector.ok_or_else(|| config("apiKey.secretRef is required, with a name and a key"))
}
