//! Oracle Cloud Infrastructure Vault.

mod api;
mod client;
mod login;
mod region;
mod signer;
mod spec;

use async_trait::async_trait;
pub use spec::Spec;

use super::support::require_namespace;
use crate::contract::{
    Capabilities, Clients, Evidence, Operation, OwnIdentity, ProviderContext, Result, Scope, Selectors,
    StoreBackend, Support, Tested, Witness, config, lacks,
};

/// The provider label of call metrics.
const LABEL: &str = "Oracle";

/// The `oracle` provider.
pub struct Oracle;

#[async_trait]
impl StoreBackend for Oracle {
    const KEY: &'static str = "oracle";
    const CAPABILITIES: Capabilities = Capabilities::ReadWrite;
    const SELECTORS: &'static [Selectors] = &[Selectors { metadata: Support::Rejected, ..Selectors::ALL }];
    const OPERATIONS: &'static [Operation] = &[Operation::Read, Operation::Find, Operation::Push];
    const ABSENCE: Evidence = Evidence::LIKE_DENIAL;
    const TESTED: Tested = Tested {
        witness: Witness::Mock,
        details: "a mock that verifies signatures, shared with ESO 0.16.2 for user and instance principals \
                  (workload identity had only the mock).",
    };
    type Spec = Spec;

    fn validate(spec: &Spec, scope: &Scope) -> Result<Vec<String>> {
        require("vault", &spec.vault)?;
        require("region", &spec.region)?;
        region::Region::new(&spec.region, None)?;
        if let Some(auth) = &spec.auth {
            require("user", &auth.user)?;
            require("tenant", &auth.tenancy)?;
            let key = &auth.secret_ref;
            for (field, selector) in [("privateKey", &key.privatekey), ("fingerprint", &key.fingerprint)] {
                require(&format!("{field}.name"), &selector.name)?;
                require(&format!("{field}.key"), &selector.key)?;
                require_namespace(scope, selector.namespace.as_deref())?;
            }
        }
        if let (spec::Principal::Workload, Some(account)) = (spec.principal(), &spec.service_account_ref) {
            require_namespace(scope, account.namespace.as_deref())
                .map_err(|error| error.context("invalid ServiceAccountRef"))?;
        }
        Ok(Vec::new())
    }

    fn own_identity(spec: &serde_json::Value) -> Option<OwnIdentity> {
        let field = match spec["principalType"].as_str() {
            Some("Workload") => lacks(spec, &["serviceAccountRef"])
                .then_some("principalType: Workload without serviceAccountRef"),
            Some("InstancePrincipal") => Some("principalType: InstancePrincipal"),
            _ => spec["auth"].is_null().then_some("a spec without auth"),
        };
        Some(OwnIdentity::new(field?).for_vendor())
    }

    async fn build(spec: Spec, context: &ProviderContext) -> Result<Clients> {
        let api = api::Api::new(spec, context).await;
        api.map(Clients::read_write).map_err(|error| error.context("cannot setup new oracle client"))
    }
}

fn require(field: &str, value: &str) -> Result<()> {
    if value.is_empty() { Err(config(format!("{field} cannot be empty"))) } else { Ok(()) }
}
