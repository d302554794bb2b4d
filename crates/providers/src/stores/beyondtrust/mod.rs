//! BeyondTrust Password Safe.

mod api;
mod reader;
mod spec;
mod writer;

use async_trait::async_trait;
pub use spec::Spec;

use super::unverified;
use crate::contract::{
    Capabilities, Clients, Evidence, Operation, ProviderContext, Result, Scope, StoreBackend, StoreMethod,
    Tested, Witness, config,
};

const NO_AUTH: &str = "set auth.apiKey, or both auth.clientId and auth.clientSecret";

/// The `beyondtrust` provider.
pub struct BeyondTrust;

#[async_trait]
impl StoreBackend for BeyondTrust {
    const KEY: &'static str = "beyondtrust";
    const CAPABILITIES: Capabilities = Capabilities::ReadWrite;
    const OPERATIONS: &'static [Operation] = &[Operation::Read, Operation::Push];
    const ABSENCE: Evidence = Evidence::Listing;
    const TESTED: Tested = Tested {
        witness: Witness::Mock,
        details: "a mock, shared with ESO 0.16.2 for both logins and managed accounts, and with BeyondTrust's Go \
                  SDK 1.3.0 for Secrets Safe reads and pushes; client certificates are untested.",
    };
    type Spec = Spec;

    fn validate(Spec { auth, server }: &Spec, scope: &Scope) -> Result<Vec<String>> {
        let url: http::Uri = server.api_url.trim().parse().map_err(|_| config("invalid host URL"))?;
        if url.scheme_str() != Some("https") || !url.path().contains("/BeyondTrust/api/public/v") {
            return Err(config("apiUrl must use HTTPS and contain /BeyondTrust/api/public/v"));
        }
        if !(0..=300).contains(&server.client_time_out_seconds) {
            return Err(config("clientTimeOutSeconds must be between 1 and 300"));
        }
        server.only_kind()?;
        let login = match (&auth.api_key, &auth.client_id, &auth.client_secret) {
            (Some(key), ..) => vec![("apiKey", key)],
            (None, Some(id), Some(secret)) => vec![("clientId", id), ("clientSecret", secret)],
            _ => return Err(config(NO_AUTH)),
        };
        let pair = [("certificate", &auth.certificate), ("certificateKey", &auth.certificate_key)];
        let pair = pair.into_iter().filter_map(|(field, credential)| Some((field, credential.as_ref()?)));
        for (field, credential) in login.into_iter().chain(pair) {
            credential.check(field, |namespace| scope.check_namespace(namespace))?;
        }
        let mut warnings = Vec::new();
        if auth.certificate.is_some() != auth.certificate_key.is_some() {
            warnings.push("certificate and certificateKey are ignored unless both are set".to_owned());
        }
        warnings.extend(server.unverified().map(unverified::notice));
        Ok(warnings)
    }

    fn endpoint(spec: &Spec) -> Option<String> {
        Some(spec.server.api_url.clone())
    }

    fn lacks(_: &Spec) -> &'static [StoreMethod] {
        &[StoreMethod::GetSecretMap, StoreMethod::DeleteSecret]
    }

    async fn build(spec: Spec, context: &ProviderContext) -> Result<Clients> {
        api::Api::new(spec, context).await.map(Clients::read_write)
    }
}
