//! Secrets in Volcengine's Key Management Service.

mod client;
mod key;
mod spec;

use async_trait::async_trait;
pub use spec::Spec;

use super::cloud::check_namespaces;
use crate::contract::{
    Capabilities, Clients, Evidence, Operation, OwnIdentity, PropertySupport, ProviderContext, Result, Scope,
    Selectors, StoreBackend, Support, Tested, Witness, config, lacks,
};
use crate::credentials::oauth::is_host_label;

/// The `volcengine` provider.
pub struct Volcengine;

#[async_trait]
impl StoreBackend for Volcengine {
    const KEY: &'static str = "volcengine";
    const CAPABILITIES: Capabilities = Capabilities::ReadOnly;
    const SELECTORS: &'static [Selectors] = &[Selectors {
        version: Support::Applied,
        property: PropertySupport::Applied,
        extract_property: PropertySupport::Applied,
        ..Selectors::KEY_ONLY
    }];
    const OPERATIONS: &'static [Operation] = &[Operation::Read];
    const ABSENCE: Evidence = Evidence::UNSPECIFIC;
    const TESTED: Tested = Tested {
        witness: Witness::Mock,
        details: "a mock that verifies signatures, shared with volcenginesdk-kms 5.0.54 for access keys and \
                  OIDC.",
    };
    type Spec = Spec;

    fn validate(spec: &Spec, scope: &Scope) -> Result<Vec<String>> {
        if !is_host_label(&spec.region) {
            return Err(config("region is required and may contain only letters, digits and hyphens"));
        }
        if let Some(auth) = &spec.auth {
            let key = auth.secret_ref.as_ref();
            let key = key.ok_or_else(|| config("SecretRef is required when using static credentials"))?;
            let references = [
                ("AccessKeyID", key.access_key_id.namespace.as_deref()),
                ("SecretAccessKey", key.secret_access_key.namespace.as_deref()),
                ("Token", key.token.as_ref().and_then(|token| token.namespace.as_deref())),
            ];
            check_namespaces(scope, &references)?;
        }
        Ok(Vec::new())
    }

    fn own_identity(spec: &serde_json::Value) -> Option<OwnIdentity> {
        lacks(&spec["auth"], &["secretRef"])
            .then(|| OwnIdentity::new("a spec without auth.secretRef").for_vendor())
    }

    async fn build(spec: Spec, context: &ProviderContext) -> Result<Clients> {
        client::Client::new(spec, context).await.map(Clients::read_only)
    }
}
