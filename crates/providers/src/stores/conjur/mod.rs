//! CyberArk Conjur.

mod api;
mod client;
mod spec;
mod writer;

use async_trait::async_trait;
use spec::Login;
pub use spec::Spec;

use super::cloud::check_namespaces;
use crate::contract::{
    Address, Capabilities, Clients, Evidence, Operation, OwnIdentity, ProviderContext, Result, Scope,
    Selectors, StoreBackend, StoreMethod, Support, Tested, Witness, config, first, lacks,
};

const NO_JWT: &str = "must specify Auth.Jwt.SecretRef or Auth.Jwt.ServiceAccountRef";

/// The `conjur` provider.
pub struct Conjur;

#[async_trait]
impl StoreBackend for Conjur {
    const KEY: &'static str = "conjur";
    const CAPABILITIES: Capabilities = Capabilities::ReadWrite;
    const SELECTORS: &'static [Selectors] =
        &[Selectors { version: Support::Rejected, metadata: Support::Rejected, ..Selectors::ALL }];
    const OPERATIONS: &'static [Operation] = &[Operation::Read, Operation::Find, Operation::Push];
    const ABSENCE: Evidence = Evidence::LIKE_DENIAL;
    const TESTED: Tested = Tested {
        witness: Witness::Mock,
        details: "a mock, shared with ESO 0.16.2 except for pushes and for certificate, ServiceAccount \
                  and cloud logins.",
    };
    type Spec = Spec;

    /// Checks that the URL and the login method's required fields are set, and that a store of this `scope` may use the
    /// namespaces in its references. It has no warnings to return.
    fn validate(spec: &Spec, scope: &Scope) -> Result<Vec<String>> {
        if spec.url.is_empty() {
            return Err(config("conjur URL cannot be empty"));
        }
        let require = |field: &str, value: &str| match value {
            "" => Err(config(format!("missing Auth.{field}"))),
            _ => Ok(()),
        };

        let references = match spec.auth.login()? {
            Login::ApiKey(auth) => {
                require("ApiKey.Account", &auth.account)?;
                vec![
                    ("Auth.Apikey.UserRef", auth.user_ref.namespace.as_deref()),
                    ("Auth.Apikey.ApiKeyRef", auth.api_key_ref.namespace.as_deref()),
                ]
            }
            Login::Jwt(auth) => {
                require("Jwt.Account", &auth.account)?;
                require("Jwt.ServiceID", &auth.service)?;
                let secret = auth.secret_ref.as_ref();
                let account = auth.service_account_ref.as_ref();
                if secret.is_none() && account.is_none() {
                    return Err(config(NO_JWT));
                }
                vec![
                    ("Auth.Jwt.SecretRef", secret.and_then(|secret| secret.namespace.as_deref())),
                    ("Auth.Jwt.ServiceAccountRef", account.and_then(|account| account.namespace.as_deref())),
                ]
            }
            Login::Cert(auth) => {
                require("Cert.Account", &auth.account)?;
                require("Cert.ServiceID", &auth.service)?;
                require("Cert.ClientCertRef.Name", &auth.client_cert_ref.name)?;
                require("Cert.ClientKeyRef.Name", &auth.client_key_ref.name)?;
                vec![
                    ("Auth.Cert.ClientCertRef", auth.client_cert_ref.namespace.as_deref()),
                    ("Auth.Cert.ClientKeyRef", auth.client_key_ref.namespace.as_deref()),
                ]
            }
            Login::Iam(auth) => {
                if !auth.insecure && !spec.url.to_lowercase().starts_with("https://") {
                    return Err(config("with auth.iam, url must use HTTPS unless auth.iam.insecure is true"));
                }
                require("IAM.Account", &auth.account)?;
                require("IAM.ServiceID", &auth.service)?;
                require("IAM.HostID", &auth.host_id)?;
                let secrets = auth.secret_ref.iter().flat_map(|key| {
                    [&key.access_key_id, &key.secret_access_key].into_iter().chain(&key.session_token)
                });
                secrets.map(|secret| ("Auth.IAM.SecretRef", secret.namespace.as_deref())).collect()
            }
            Login::Azure(auth) => {
                require("Azure.Account", &auth.account)?;
                require("Azure.ServiceID", &auth.service)?;
                require("Azure.HostID", &auth.host_id)?;
                let namespace = auth.service_account_ref.as_ref().and_then(|it| it.namespace.as_deref());
                vec![("Auth.Azure.ServiceAccountRef", namespace)]
            }
            Login::Gcp(auth) => {
                require("GCP.Account", &auth.account)?;
                require("GCP.HostID", &auth.host_id)?;
                vec![(
                    "Auth.GCP.SecretRef.JWT",
                    auth.secret_ref.as_ref().and_then(|it| it.jwt.namespace.as_deref()),
                )]
            }
        };
        check_namespaces(scope, &references).map(|()| Vec::new())
    }

    fn endpoint(spec: &Spec) -> Option<String> {
        Some(spec.api_url())
    }

    fn own_identity(spec: &serde_json::Value) -> Option<OwnIdentity> {
        let method = first(&spec["auth"], &["iam", "azure", "gcp"])?;
        let (reference, field) = match method {
            "iam" => ("secretRef", "auth.iam without secretRef"),
            "azure" => ("serviceAccountRef", "auth.azure without serviceAccountRef"),
            _ => ("secretRef", "auth.gcp without secretRef"),
        };
        lacks(&spec["auth"][method], &[reference]).then(|| OwnIdentity::new(field))
    }

    fn lacks(_: &Spec) -> &'static [StoreMethod] {
        &[StoreMethod::DeleteSecret]
    }

    async fn build(spec: Spec, context: &ProviderContext) -> Result<Clients> {
        api::Api::new(spec, context).await.map(Clients::read_write)
    }

    fn is_guarded(_: &Address) -> bool {
        true
    }
}
