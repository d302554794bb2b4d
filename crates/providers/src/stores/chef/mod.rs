//! The data bags of a Chef server.

mod client;
mod spec;

use async_trait::async_trait;
use coffer_http::Options;
use http::Uri;
pub use spec::Spec;

use super::support::require_namespace;
use crate::contract::{
    Capabilities, Clients, Evidence, Operation, PropertySupport, ProviderContext, Result, Scope, Selectors,
    StoreBackend, Tested, Witness, config,
};
use crate::credentials::jwt::RsaKey;

/// The `chef` provider.
pub struct Chef;

#[async_trait]
impl StoreBackend for Chef {
    const KEY: &'static str = "chef";
    const CAPABILITIES: Capabilities = Capabilities::ReadOnly;
    const SELECTORS: &'static [Selectors] = &[Selectors {
        property: PropertySupport::Applied,
        extract_property: PropertySupport::Rejected,
        ..Selectors::KEY_ONLY
    }];
    const OPERATIONS: &'static [Operation] = &[Operation::Read];
    const ABSENCE: Evidence = Evidence::OwnError;
    const TESTED: Tested = Tested {
        witness: Witness::Emulator,
        details: "goiardi 0.11.10, and a mock shared with ESO 0.16.2; not Chef Infra Server.",
    };
    type Spec = Spec;

    fn validate(spec: &Spec, scope: &Scope) -> Result<Vec<String>> {
        check(spec, scope).map_err(|error| error.context("received invalid Chef SecretStore resource"))?;
        Ok(Vec::new())
    }

    fn endpoint(spec: &Spec) -> Option<String> {
        Some(spec.server_url.clone())
    }

    async fn build(spec: Spec, context: &ProviderContext) -> Result<Clients> {
        let pem = context.secret(&spec.auth.secret_ref.private_key_secret_ref).await?;
        Ok(Clients::read_only(client::Client {
            key: RsaKey::from_pem(pem.expose())?,
            http: context.http("Chef", Options::default())?,
            clock: context.clock().clone(),
            spec,
        }))
    }
}

fn check(spec: &Spec, scope: &Scope) -> Result<()> {
    let key = &spec.auth.secret_ref.private_key_secret_ref;
    for (what, value) in
        [("username", &spec.username), ("serverurl", &spec.server_url), ("Secret Key", &key.key)]
    {
        if value.is_empty() {
            return Err(config(format!("missing {what}")));
        }
    }
    if !spec.server_url.ends_with('/') {
        return Err(config("serverurl does not end with slash(/)"));
    }
    let is_absolute = spec.server_url.parse().is_ok_and(|url: Uri| url.scheme().is_some());
    if !is_absolute || spec.server_url.contains(['?', '#']) {
        return Err(config("invalid serverurl"));
    }
    require_namespace(scope, key.namespace.as_deref())
}
