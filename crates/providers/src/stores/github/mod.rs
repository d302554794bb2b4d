//! GitHub Actions and Dependabot secrets, which can be written but not read.

pub(crate) mod app;
mod client;
mod spec;

use async_trait::async_trait;
pub use spec::Spec;

use super::write_only;
use crate::contract::{
    Capabilities, Clients, Operation, ProviderContext, Result, Scope, StoreBackend, Tested, Witness,
};

const IGNORED_ENVIRONMENT: &str = "environment is ignored without repository: secrets go to the organization";

/// The `github` provider.
pub struct GitHub;

#[async_trait]
impl StoreBackend for GitHub {
    const KEY: &'static str = "github";
    const CAPABILITIES: Capabilities = Capabilities::WriteOnly;
    const OPERATIONS: &'static [Operation] = &[Operation::Push];
    const TESTED: Tested = Tested {
        witness: Witness::Mock,
        details: "a mock that verifies signatures and decrypts values, shared with ESO 0.16.2 except for \
                  Dependabot.",
    };
    type Spec = Spec;

    fn validate(spec: &Spec, _: &Scope) -> Result<Vec<String>> {
        spec.service()?;
        let ignored = spec.repository.is_empty() && !spec.environment.is_empty();
        Ok(Vec::from_iter(ignored.then(|| IGNORED_ENVIRONMENT.to_owned())))
    }

    fn endpoint(spec: &Spec) -> Option<String> {
        Some(spec.api_url())
    }

    async fn build(spec: Spec, context: &ProviderContext) -> Result<Clients> {
        client::Client::new(spec, context).await.map(write_only::clients)
    }
}
