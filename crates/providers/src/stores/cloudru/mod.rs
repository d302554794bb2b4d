//! Cloud.ru Secret Manager.

mod client;
mod messages;
mod spec;

use async_trait::async_trait;
pub use spec::Spec;

use super::cloud::check_namespaces;
use crate::contract::{
    Capabilities, Clients, Evidence, Operation, PropertySupport, ProviderContext, Result, Scope, Selectors,
    StoreBackend, Support, Tested, Witness, config,
};

/// The `cloudrusm` provider.
pub struct CloudRu;

#[async_trait]
impl StoreBackend for CloudRu {
    const KEY: &'static str = "cloudrusm";
    const CAPABILITIES: Capabilities = Capabilities::ReadOnly;
    const SELECTORS: &'static [Selectors] = &[Selectors {
        metadata: Support::Rejected,
        extract_property: PropertySupport::Shared,
        ..Selectors::ALL
    }];
    const OPERATIONS: &'static [Operation] = &[Operation::Read, Operation::Find];
    const ABSENCE: Evidence = Evidence::OwnError;
    const TESTED: Tested =
        Tested { witness: Witness::Mock, details: "a mock, shared with ESO 0.16.2 except for `find.path`." };
    type Spec = Spec;

    fn validate(spec: &Spec, scope: &Scope) -> Result<Vec<String>> {
        let key = access_key(spec)?;
        if !is_uuid(&spec.project_id) {
            return Err(config("invalid spec: projectID must be a UUID"));
        }
        let references = [
            ("auth.secretRef.accessKeyIDSecretRef", key.id.namespace.as_deref()),
            ("auth.secretRef.accessKeySecretSecretRef", key.secret.namespace.as_deref()),
        ];
        check_namespaces(scope, &references).map(|()| Vec::new())
    }

    async fn build(spec: Spec, context: &ProviderContext) -> Result<Clients> {
        client::Client::connect(&spec, context).await.map(Clients::read_only)
    }
}

fn access_key(spec: &Spec) -> Result<&spec::AccessKey> {
    spec.auth.secret_ref.as_ref().ok_or_else(|| config("invalid spec: auth.secretRef is required"))
}

/// Accepts the forms that upstream does: with or without hyphens, in braces, or as a URN.
fn is_uuid(text: &str) -> bool {
    let braced = text.strip_prefix('{').and_then(|rest| rest.strip_suffix('}'));
    let groups = braced.or(text.strip_prefix("urn:uuid:")).unwrap_or(text).split('-');
    groups.clone().flat_map(str::bytes).all(|byte| byte.is_ascii_hexdigit())
        && (groups.map(str::len).eq([8, 4, 4, 4, 12])
            || (text.len() == 32 && !text.contains(['-', '{', ':'])))
}
