//! Google Cloud Secret Manager, through its REST API.

mod client;
mod reader;
mod spec;
mod writer;

use async_trait::async_trait;
pub use spec::Spec;

use super::cloud;
use crate::contract::{
    Address, Capabilities, Clients, Diagnosis, EventSource, Evidence, Find, NameFilter, Operation,
    OwnIdentity, ProviderContext, Rejection, Result, Scope, Selectors, StoreBackend, Tested, Witness, agree,
    lacks,
};

/// The `gcpsm` provider.
pub(crate) struct GcpSecretManager;

#[async_trait]
impl StoreBackend for GcpSecretManager {
    const KEY: &'static str = "gcpsm";
    const CAPABILITIES: Capabilities = Capabilities::ReadWrite;
    const SELECTORS: &'static [Selectors] = &[Selectors::ALL];
    const OPERATIONS: &'static [Operation] = &[Operation::Read, Operation::Find, Operation::Push];
    const ABSENCE: Evidence = Evidence::OwnError;
    const TESTED: Tested = Tested {
        witness: Witness::Emulator,
        details: "drongo 0.8.0 for reads and pushes; a mock for logins, filters, paging and regional secrets.",
    };
    type Spec = Spec;

    fn validate(spec: &Spec, scope: &Scope) -> Result<Vec<String>> {
        client::origin(&spec.location)?;
        let key = spec.auth.secret_ref.as_ref().and_then(|source| source.key.namespace.as_deref());
        let account = spec
            .auth
            .workload_identity
            .as_ref()
            .and_then(|identity| identity.service_account_ref.namespace.as_deref());
        cloud::check_namespaces(
            scope,
            &[("auth secret data", key), ("workload identity service account reference", account)],
        )?;
        Ok(Vec::new())
    }

    fn endpoint(spec: &Spec) -> Option<String> {
        client::origin(&spec.location).ok()
    }

    fn own_identity(spec: &serde_json::Value) -> Option<OwnIdentity> {
        let looks_up_project =
            lacks(spec, &["projectID"]) && lacks(&spec["auth"], &["secretRef", "workloadIdentity"]);
        let identity = crate::credentials::gcp::own_identity(spec, &spec["auth"]);
        identity
            .or_else(|| looks_up_project.then(|| OwnIdentity::new("a spec without projectID")))
            .map(OwnIdentity::for_vendor)
    }

    async fn build(spec: Spec, context: &ProviderContext) -> Result<Clients> {
        Ok(Clients::read_write(client::Client::connect(spec, context).await?))
    }

    /// Interprets a failed response during the check of a store. A 403 to the trial read denies only that key, because
    /// a token endpoint has already accepted the credentials.
    fn diagnose(rejection: Rejection) -> Option<Diagnosis> {
        (rejection.is_probe && rejection.status == 403).then_some(Diagnosis::KeyDenied)
    }

    fn filter_names(find: &Find) -> NameFilter<'_> {
        NameFilter::of(find)
    }

    fn changed_names<'a>(spec: &Spec, source: &EventSource, id: &'a str) -> Vec<&'a str> {
        let EventSource::Google { project, location } = source else { return Vec::new() };
        // Events have the project's number, and stores usually its ID.
        let is_number = |project: &str| project.bytes().all(|byte| byte.is_ascii_digit());
        let may_be_own =
            is_number(project) != is_number(&spec.project_id) || agree(project, &spec.project_id);
        if may_be_own && *location == spec.location { vec![id] } else { Vec::new() }
    }

    fn is_guarded(address: &Address) -> bool {
        address.part.is_empty()
    }
}
