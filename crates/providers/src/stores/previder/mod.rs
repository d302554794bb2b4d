//! Previder Vault.

mod client;
mod spec;

use async_trait::async_trait;
use coffer_http::Options;
pub use spec::Spec;

use super::cloud::or;
use super::support::ignore_namespace;
use crate::contract::{
    Capabilities, Clients, Evidence, Operation, ProviderContext, Result, Scope, StoreBackend, Tested,
    Witness, config,
};
use crate::references::SecretKeySelector;

/// The `previder` provider.
pub struct Previder;

#[async_trait]
impl StoreBackend for Previder {
    const KEY: &'static str = "previder";
    const CAPABILITIES: Capabilities = Capabilities::ReadOnly;
    const OPERATIONS: &'static [Operation] = &[Operation::Read];
    const ABSENCE: Evidence = Evidence::LIKE_PROXY;
    const TESTED: Tested = Tested {
        witness: Witness::Mock,
        details: "a mock, shared with ESO 0.16.2 except for store validation.",
    };
    type Spec = Spec;

    fn validate(spec: &Spec, scope: &Scope) -> Result<Vec<String>> {
        let token = token(spec)?;
        for (field, value) in [("name", &token.name), ("key", &token.key)] {
            if value.is_empty() {
                return Err(config(format!("missing Previder accessToken {field}")));
            }
        }
        Ok(ignore_namespace(scope, token.namespace.as_deref()))
    }

    fn endpoint(spec: &Spec) -> Option<String> {
        Some(base(spec))
    }

    async fn build(spec: Spec, context: &ProviderContext) -> Result<Clients> {
        Ok(Clients::read_only(client::Client {
            token: context.secret_text(token(&spec)?).await?,
            http: context.http("Previder", Options::default())?,
            base: base(&spec),
        }))
    }
}

fn token(spec: &Spec) -> Result<&SecretKeySelector> {
    let reference = spec.auth.secret_ref.as_ref().ok_or_else(|| config("missing Previder Auth SecretRef"))?;
    Ok(&reference.access_token)
}

fn base(spec: &Spec) -> String {
    or(&spec.base_uri, "https://vault.previder.io").trim_end_matches('/').to_owned()
}
