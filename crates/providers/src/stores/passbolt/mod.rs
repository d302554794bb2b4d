//! Passbolt.

mod api;
mod client;
mod custom_fields;
mod key;
mod spec;

use async_trait::async_trait;
use coffer_http::Tls;
pub use spec::Spec;

use crate::contract::{
    Capabilities, Clients, Diagnosis, Evidence, Operation, PropertySupport, ProviderContext, Rejection,
    Result, Scope, Selectors, StoreBackend, StoreMethod, Support, Tested, Witness, config,
};

/// The `passbolt` provider.
pub struct Passbolt;

#[async_trait]
impl StoreBackend for Passbolt {
    const KEY: &'static str = "passbolt";
    const CAPABILITIES: Capabilities = Capabilities::ReadOnly;
    const SELECTORS: &'static [Selectors] = &[Selectors {
        property: PropertySupport::Applied,
        name: Support::Applied,
        path: Support::Applied,
        ..Selectors::KEY_ONLY
    }];
    const OPERATIONS: &'static [Operation] = &[Operation::Read, Operation::Find];
    const ABSENCE: Evidence = Evidence::LIKE_DENIAL;
    const TESTED: Tested = Tested {
        witness: Witness::Mock,
        details: "a mock whose keys and login challenge were made with GnuPG 2.2, shared with ESO 0.16.2 except \
                  for v5 metadata and custom fields.",
    };
    type Spec = Spec;

    fn validate(Spec { auth, host, .. }: &Spec, _: &Scope) -> Result<Vec<String>> {
        for (field, selector) in [
            ("passwordSecretRef", &auth.password_secret_ref),
            ("privateKeySecretRef", &auth.private_key_secret_ref),
        ] {
            if selector.name.is_empty() || selector.key.is_empty() {
                return Err(config(format!("missing: spec.provider.passbolt.auth.{field}")));
            }
        }
        base_url(host).map(|_| Vec::new())
    }

    fn endpoint(spec: &Spec) -> Option<String> {
        Some(spec.host.clone())
    }

    fn lacks(_: &Spec) -> &'static [StoreMethod] {
        &[StoreMethod::GetSecretMap]
    }

    async fn build(spec: Spec, context: &ProviderContext) -> Result<Clients> {
        let passphrase = context.secret(&spec.auth.password_secret_ref).await?;
        let armored = context.secret_text(&spec.auth.private_key_secret_ref).await?;
        let tls = Tls { authority: spec.trust.authority(context).await?, identity: None };
        let http = context.http("Passbolt", tls.into())?;
        let key = key::Key::unlock(armored, passphrase).await?;
        api::Api::connect(http, base_url(&spec.host)?, key, context.clock().clone())
            .await
            .map(Clients::read_only)
    }

    /// Interprets a failure during the check of a store. A trial read that fails after a 200 shows working credentials:
    /// the client has logged in, and rejects a key that is not a UUID without a request.
    fn diagnose(rejection: Rejection) -> Option<Diagnosis> {
        (rejection.is_probe && rejection.status == 200).then_some(Diagnosis::Accepted)
    }
}

fn base_url(host: &str) -> Result<String> {
    let url = coffer_http::request_url(host).ok();
    let url = url.filter(|url| url.scheme() == "https" && url.query().is_none() && url.fragment().is_none());
    let url = url.ok_or_else(|| config("host must be an https URL without a query"))?;
    Ok(url.as_str().trim_end_matches('/').to_owned())
}
