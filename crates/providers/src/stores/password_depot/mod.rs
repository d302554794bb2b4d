//! Password Depot Enterprise Server.

mod client;
mod spec;

use std::net::Ipv6Addr;

use async_trait::async_trait;
pub use spec::Spec;

use super::support::require_or_ignore_namespace;
use crate::contract::{
    Capabilities, Clients, Evidence, Operation, PropertySupport, ProviderContext, Result, Scope, Selectors,
    StoreBackend, Tested, Witness, config,
};
use crate::credentials::oauth::is_host_label;
use crate::references::SecretKeySelector;

/// The `passworddepot` provider.
pub struct PasswordDepot;

#[async_trait]
impl StoreBackend for PasswordDepot {
    const KEY: &'static str = "passworddepot";
    const CAPABILITIES: Capabilities = Capabilities::ReadOnly;
    const SELECTORS: &'static [Selectors] =
        &[Selectors { property: PropertySupport::Applied, ..Selectors::KEY_ONLY }];
    const OPERATIONS: &'static [Operation] = &[Operation::Read];
    const ABSENCE: Evidence = Evidence::Listing;
    const TESTED: Tested = Tested { witness: Witness::Mock, details: "a mock, shared with ESO 0.16.2." };
    type Spec = Spec;

    fn validate(spec: &Spec, scope: &Scope) -> Result<Vec<String>> {
        base(spec)?;
        require_or_ignore_namespace(scope, credentials(spec)?.namespace.as_deref())
    }

    fn endpoint(spec: &Spec) -> Option<String> {
        base(spec).ok()
    }

    async fn build(spec: Spec, context: &ProviderContext) -> Result<Clients> {
        client::Client::new(spec, context).await.map(Clients::read_only)
    }
}

fn credentials(spec: &Spec) -> Result<&SecretKeySelector> {
    let selector = spec.auth.secret_ref.credentials.as_ref();
    selector.filter(|selector| !selector.name.is_empty()).ok_or_else(|| config("credentials are empty"))
}

fn base(Spec { host, .. }: &Spec) -> Result<String> {
    let valid = match host.strip_prefix('[').and_then(|host| host.strip_suffix(']')) {
        Some(address) => address.parse::<Ipv6Addr>().is_ok(),
        None => host.strip_suffix('.').unwrap_or(host).split('.').all(is_host_label),
    };
    if !valid {
        return Err(config("host must be a host name or IP address, without a scheme or port"));
    }
    Ok(format!("https://{host}:8714/v1.0"))
}
