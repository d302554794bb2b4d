//! Infisical.

mod api;
mod login;
mod oci;
mod reader;
mod spec;
mod writer;

use async_trait::async_trait;
pub use spec::Spec;

use crate::contract::{
    Capabilities, Clients, Evidence, Operation, OwnIdentity, ProviderContext, Result, Scope, Selectors,
    StoreBackend, Support, Tested, Witness, config, lacks,
};

/// The `infisical` provider.
pub struct Infisical;

#[async_trait]
impl StoreBackend for Infisical {
    const KEY: &'static str = "infisical";
    const CAPABILITIES: Capabilities = Capabilities::ReadWrite;
    const SELECTORS: &'static [Selectors] = &[Selectors {
        version: Support::Rejected,
        metadata: Support::Rejected,
        tags: Support::Limited("metadata, and the slugs in `infisical.com/tags`"),
        ..Selectors::ALL
    }];
    const OPERATIONS: &'static [Operation] = &[Operation::Read, Operation::Find, Operation::Push];
    const ABSENCE: Evidence = Evidence::OwnError;
    const TESTED: Tested = Tested {
        witness: Witness::Mock,
        details: "a mock, shared with ESO 0.16.2 (reads, universal auth) and Infisical's Python SDK 1.0.18 \
                  (writes; universal, LDAP and AWS auth); the other logins only against the mock.",
    };
    type Spec = Spec;

    fn validate(spec: &Spec, scope: &Scope) -> Result<Vec<String>> {
        if spec.secrets_scope.project_slug.is_empty() || spec.secrets_scope.environment_slug.is_empty() {
            return Err(config("secretsScope.projectSlug and secretsScope.environmentSlug cannot be empty"));
        }
        match (scope.cluster, spec.trust.ca_provider.as_ref().map(|provider| &provider.namespace)) {
            (true, Some(None)) => {
                return Err(config("caProvider.namespace is required for ClusterSecretStore"));
            }
            (false, Some(Some(_))) => {
                return Err(config("caProvider.namespace must be empty with SecretStore"));
            }
            _ => {}
        }
        for selector in spec.auth.universal.iter().flat_map(|auth| [&auth.client_id, &auth.client_secret]) {
            scope.check_namespace(selector.namespace.as_deref())?;
            if selector.key.is_empty() {
                return Err(config(
                    "universalAuthCredentials.clientId and universalAuthCredentials.clientSecret cannot be empty",
                ));
            }
        }
        if let Some(account) = spec.auth.kubernetes.as_ref().and_then(|it| it.service_account_ref.as_ref()) {
            scope.check_namespace(account.namespace.as_deref())?;
        }
        Ok(Vec::new())
    }

    fn endpoint(spec: &Spec) -> Option<String> {
        Some(spec.api_url())
    }

    fn own_identity(spec: &serde_json::Value) -> Option<OwnIdentity> {
        let methods = [
            ("universalAuthCredentials", false),
            ("azureAuthCredentials", true),
            ("gcpIdTokenAuthCredentials", true),
            ("gcpIamAuthCredentials", true),
            ("jwtAuthCredentials", false),
            ("ldapAuthCredentials", false),
            ("ociAuthCredentials", false),
            ("kubernetesAuthCredentials", true),
            ("awsAuthCredentials", true),
        ];
        let auth = &spec["auth"];
        let (method, uses_identity) = methods.into_iter().find(|(method, _)| !auth[method].is_null())?;
        (uses_identity && lacks(&auth[method], &["serviceAccountRef"])).then(|| OwnIdentity::new(method))
    }

    async fn build(spec: Spec, context: &ProviderContext) -> Result<Clients> {
        api::Api::new(spec, context).await.map(Clients::read_write)
    }
}
