//! BeyondTrust Password Safe.

mod api;
mod reader;
mod spec;
mod writer;

use async_trait::async_trait;
pub use spec::Spec;

use crate::contract::{Capabilities, Clients, ProviderContext, Result, Scope, StoreBackend, config};

const NO_AUTH: &str = "set auth.apiKey, or both auth.clientId and auth.clientSecret";

/// The `beyondtrust` provider.
pub struct BeyondTrust;

#[async_trait]
impl StoreBackend for BeyondTrust {
    const KEY: &'static str = "beyondtrust";
    const CAPABILITIES: Capabilities = Capabilities::ReadWrite;
    type Spec = Spec;

    fn validate(Spec { auth, server }: &Spec, scope: &Scope) -> Result<Vec<String>> {
        let url: http::Uri = server.api_url.trim().parse().map_err(|_| config("invalid host URL"))?;
        if url.scheme_str() != Some("https") || !url.path().contains("/BeyondTrust/api/public/v") {
            return Err(config("apiUrl must use HTTPS and contain /BeyondTrust/api/public/v"));
        }
        if !(0..=300).contains(&server.client_time_out_seconds) {
            return Err(config("clientTimeOutSeconds must be between 1 and 300"));
        }
        let login = match (&auth.api_key, &auth.client_id, &auth.client_secret) {
            (Some(key), ..) => vec![key],
            (None, Some(id), Some(secret)) => vec![id, secret],
            _ => return Err(config(NO_AUTH)),
        };
        for credential in login.into_iter().chain(&auth.certificate).chain(&auth.certificate_key) {
            match (credential.value.is_empty(), &credential.secret_ref) {
                (true, Some(selector)) => scope.check_namespace(selector.namespace.as_deref())?,
                (false, None) => {}
                _ => return Err(config("a credential must have exactly one of value and secretRef")),
            }
        }
        let mut warnings = Vec::new();
        if auth.certificate.is_some() != auth.certificate_key.is_some() {
            warnings.push("certificate and certificateKey are ignored unless both are set".to_owned());
        }
        if !server.verify_ca {
            warnings.push("verifyCA is ignored: certificates are always verified".to_owned());
        }
        Ok(warnings)
    }

    fn endpoint(spec: &Spec) -> Option<String> {
        Some(spec.server.api_url.clone())
    }

    async fn build(spec: Spec, context: &ProviderContext) -> Result<Clients> {
        api::Api::new(spec, context).await.map(Clients::read_write)
    }
}
