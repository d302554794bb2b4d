//! Devolutions Server.

mod api;
mod client;
mod spec;

use async_trait::async_trait;
pub use spec::Spec;

use super::support::require_namespace;
use crate::contract::{
    Capabilities, Clients, Evidence, Operation, PropertySupport, ProviderContext, Result, Scope, Selectors,
    StoreBackend, Tested, Witness, config,
};

/// The `dvls` provider.
pub struct Dvls;

#[async_trait]
impl StoreBackend for Dvls {
    const KEY: &'static str = "dvls";
    const CAPABILITIES: Capabilities = Capabilities::ReadWrite;
    const SELECTORS: &'static [Selectors] =
        &[Selectors { property: PropertySupport::Applied, ..Selectors::KEY_ONLY }];
    const OPERATIONS: &'static [Operation] = &[Operation::Read, Operation::Push];
    const ABSENCE: Evidence = Evidence::LIKE_PROXY;
    const TESTED: Tested = Tested {
        witness: Witness::Mock,
        details: "a mock that receives the same requests from Devolutions' Go SDK 0.19.1.",
    };
    type Spec = Spec;

    fn validate(spec: &Spec, scope: &Scope) -> Result<Vec<String>> {
        match spec.server_url.parse::<http::Uri>().unwrap_or_default().scheme_str() {
            Some("https") => {}
            Some("http") if spec.insecure => {}
            Some("http") => return Err(config("http URLs require 'insecure: true' to be set explicitly")),
            _ => return Err(config("serverUrl must be an HTTP or HTTPS address")),
        }
        if spec.vault.trim() != spec.vault {
            return Err(config("vault must not contain leading or trailing whitespace"));
        }
        let spec::Application { app_id, app_secret } = &spec.auth.secret_ref;
        for (field, selector) in [("appId", app_id), ("appSecret", app_secret)] {
            if selector.name.is_empty() || selector.key.is_empty() {
                return Err(config(format!("{field} requires a name and a key")));
            }
            require_namespace(scope, selector.namespace.as_deref())?;
        }
        Ok(Vec::new())
    }

    fn endpoint(spec: &Spec) -> Option<String> {
        Some(spec.server_url.clone())
    }

    async fn build(spec: Spec, context: &ProviderContext) -> Result<Clients> {
        api::Api::new(&spec, context).await.map(Clients::read_write)
    }
}
