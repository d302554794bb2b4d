//! Any HTTP service, described by templates.

mod client;
pub(crate) mod endpoint;
mod jsonpath;
mod ntlm;
pub(crate) mod select;
pub(crate) mod spec;

use async_trait::async_trait;
pub use spec::Spec;

use crate::client::MAX_TIMEOUT;
use crate::contract::{
    Capabilities, Clients, Diagnosis, ProviderContext, Rejection, Result, Scope, StoreBackend,
};

/// The `webhook` provider.
pub struct Webhook;

#[async_trait]
impl StoreBackend for Webhook {
    const KEY: &'static str = "webhook";
    const CAPABILITIES: Capabilities = Capabilities::ReadWrite;
    type Spec = Spec;

    fn validate(spec: &Spec, scope: &Scope) -> Result<Vec<String>> {
        let ntlm =
            spec.request.ntlm().into_iter().flat_map(|ntlm| [&ntlm.username_secret, &ntlm.password_secret]);
        for selector in spec.secrets.iter().map(|secret| &secret.secret_ref).chain(ntlm) {
            endpoint::check_namespace(selector, scope.cluster)?;
        }
        let excessive = endpoint::timeout(&spec.request)?.filter(|timeout| MAX_TIMEOUT < *timeout);
        let limit = MAX_TIMEOUT.as_secs();
        Ok(Vec::from_iter(excessive.map(|_| format!("timeout is limited to {limit}s; lower it"))))
    }

    fn endpoint(spec: &Spec) -> Option<String> {
        Some(endpoint::origin(&spec.request))
    }

    async fn build(spec: Spec, context: &ProviderContext) -> Result<Clients> {
        Ok(Clients::read_write(client::Client {
            endpoint: endpoint::Endpoint::new(
                spec.request,
                spec.secrets,
                endpoint::Dialect::Upstream,
                context,
            )
            .await?,
            json_path: spec.result.json_path,
            namespace: context.namespace(None)?.to_owned(),
        }))
    }

    /// Treats every failed response during the check of a store as inconclusive. The service is arbitrary, so even a
    /// 404 does not prove that it checked the credentials.
    fn diagnose(rejection: Rejection) -> Option<Diagnosis> {
        rejection.is_probe.then_some(Diagnosis::Inconclusive)
    }
}
