//! 1Password, through a Connect server.

mod api;
mod item;
mod reader;
mod spec;
mod writer;

use std::collections::BTreeSet;

use async_trait::async_trait;
use coffer_types::go::url::Url;
pub use spec::Spec;

use super::support::require_namespace;
use crate::contract::{
    Capabilities, Clients, Evidence, Find, NameFilter, Operation, ProviderContext, Result, Scope, Selectors,
    StoreBackend, Support, Tested, Witness, config,
};

/// The `onepassword` provider.
pub struct OnePassword;

#[async_trait]
impl StoreBackend for OnePassword {
    const KEY: &'static str = "onepassword";
    const CAPABILITIES: Capabilities = Capabilities::ReadWrite;
    const SELECTORS: &'static [Selectors] = &[Selectors {
        version: Support::Rejected,
        metadata: Support::Rejected,
        tags: Support::Limited("their keys are the tags"),
        ..Selectors::ALL
    }];
    const OPERATIONS: &'static [Operation] = &[Operation::Read, Operation::Find, Operation::Push];
    const ABSENCE: Evidence = Evidence::Listing;
    const TESTED: Tested =
        Tested { witness: Witness::Mock, details: "a mock of the Connect server, shared with ESO 0.16.2." };
    type Spec = Spec;

    fn validate(spec: &Spec, scope: &Scope) -> Result<Vec<String>> {
        check(spec, scope)
            .map_err(|error| error.context("received invalid 1Password SecretStore resource"))?;
        Ok(Vec::new())
    }

    fn endpoint(spec: &Spec) -> Option<String> {
        Some(spec.connect_host.clone())
    }

    async fn build(spec: Spec, context: &ProviderContext) -> Result<Clients> {
        api::Connect::new(spec, context).await.map(Clients::read_write)
    }

    /// Filters only by path, because the pattern selects fields, not items.
    fn filter_names(find: &Find) -> NameFilter<'_> {
        NameFilter { pattern: None, ..NameFilter::of(find) }
    }
}

fn check(spec: &Spec, scope: &Scope) -> Result<()> {
    const PATH: &str = "spec.provider.onepassword";
    let token = &spec.auth.secret_ref.token;
    for (field, value) in [("name", &token.name), ("key", &token.key)] {
        if value.is_empty() {
            return Err(config(format!("missing: {PATH}.auth.secretRef.connectTokenSecretRef.{field}")));
        }
    }
    require_namespace(scope, token.namespace.as_deref())?;
    if spec.vaults.is_empty() {
        return Err(config(format!("must be at least one vault: {PATH}.vaults")));
    }
    if spec.vaults.values().collect::<BTreeSet<_>>().len() < spec.vaults.len() {
        return Err(config("vault order numbers must be unique"));
    }
    Url::parse(&spec.connect_host)
        .map(drop)
        .map_err(|_| config(format!("unable to parse URL: {PATH}.connectHost")))
}
