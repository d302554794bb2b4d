//! OVHcloud Secret Manager.

mod api;
mod client;
mod spec;

use async_trait::async_trait;
pub use spec::Spec;

use crate::contract::{
    Capabilities, Clients, Evidence, Operation, ProviderContext, Result, Scope, Selectors, StoreBackend,
    Support, Tested, Witness, config,
};
use crate::credentials::identifiers::is_uuid;

/// The `ovh` provider.
pub struct Ovh;

#[async_trait]
impl StoreBackend for Ovh {
    const KEY: &'static str = "ovh";
    const CAPABILITIES: Capabilities = Capabilities::ReadWrite;
    const SELECTORS: &'static [Selectors] =
        &[Selectors { metadata: Support::Rejected, tags: Support::Rejected, ..Selectors::ALL }];
    const OPERATIONS: &'static [Operation] = &[Operation::Read, Operation::Find, Operation::Push];
    const ABSENCE: Evidence = Evidence::OwnError;
    const TESTED: Tested = Tested {
        witness: Witness::Mock,
        details: "a mock, shared with okms-sdk-go 0.5.1 for token authentication (client certificates had only \
                  the mock and a local TLS server).",
    };
    type Spec = Spec;

    fn validate(spec: &Spec, _: &Scope) -> Result<Vec<String>> {
        Err(config(match (&spec.auth.mtls, &spec.auth.token) {
            _ if spec.okms_timeout <= 0 => "ovh store okmsTimeout must be greater than 0",
            _ if spec.server.is_empty() => "ovh store server is required",
            _ if !is_uuid(&spec.okmsid) => "ovh store okmsID must be a UUID",
            (None, None) => "missing authentication method",
            (Some(_), Some(_)) => "only one authentication method allowed (mtls | token)",
            (_, Some(token)) if token.token_secret_ref.name.is_empty() => {
                "missing token secret for token authentication"
            }
            (Some(mtls), _)
                if mtls.cert_secret_ref.name.is_empty() || mtls.key_secret_ref.name.is_empty() =>
            {
                "missing tls certificate or key for mtls authentication"
            }
            _ => return Ok(Vec::new()),
        }))
    }

    fn endpoint(spec: &Spec) -> Option<String> {
        Some(spec.server.clone())
    }

    async fn build(spec: Spec, context: &ProviderContext) -> Result<Clients> {
        let api = api::Api::new(spec, context).await;
        api.map(Clients::read_write)
            .map_err(|error| error.context("failed to create new ovh provider client"))
    }
}
