//! Akeyless.

mod api;
#[cfg(feature = "azurekv")]
mod azure;
mod login;
mod reader;
mod spec;
mod writer;

use async_trait::async_trait;
pub use spec::Spec;

use super::support::require_namespace;
use crate::contract::{
    Capabilities, Clients, Condition, Evidence, Operation, OwnIdentity, ProviderContext, Result, Scope,
    Selectors, StoreBackend, Support, Tested, Witness, config, lacks,
};

/// The provider label of call metrics.
const LABEL: &str = "AKEYLESSLESS/SecretsManager";

/// The `akeyless` provider.
pub struct Akeyless;

#[async_trait]
impl StoreBackend for Akeyless {
    const KEY: &'static str = "akeyless";
    const CAPABILITIES: Capabilities = Capabilities::ReadWrite;
    const SELECTORS: &'static [Selectors] = &[Selectors {
        version: Support::Limited("not of a dynamic secret"),
        metadata: Support::Rejected,
        tags: Support::Limited("their values are the tags"),
        ..Selectors::ALL
    }];
    const OPERATIONS: &'static [Operation] = &[Operation::Read, Operation::Find, Operation::Push];
    const ABSENCE: Evidence = Evidence::Listing;
    const TESTED: Tested = Tested {
        witness: Witness::Mock,
        details: "a mock, shared with ESO 0.16.2 except for AWS, Azure, Google Cloud, JWT and ServiceAccount \
                  logins and for paging.",
    };
    type Spec = Spec;

    fn validate(spec: &Spec, scope: &Scope) -> Result<Vec<String>> {
        api::api_url(spec.url(None))?;
        if let Some(jwt) = &spec.auth.jwt_auth {
            return check_jwt(&spec.auth, jwt, scope);
        }
        let require = |field: &str, value: &str| match value {
            "" => Err(config(format!("missing {field}"))),
            _ => Ok(()),
        };
        let (account, secrets) = if let Some(auth) = &spec.auth.kubernetes_auth {
            require("kubernetes auth-method access-id", &auth.access_id)?;
            require("kubernetes config name", &auth.k8s_conf_name)?;
            (&auth.service_account_ref, Vec::from_iter(&auth.secret_ref))
        } else {
            let auth = &spec.auth.secret_ref;
            require("akeyless accessID name", &auth.access_id.name)?;
            require("akeyless accessID key", &auth.access_id.key)?;
            (
                &spec.auth.service_account_ref,
                vec![&auth.access_id, &auth.access_type, &auth.access_type_param],
            )
        };
        scope.check_namespace(account.as_ref().and_then(|account| account.namespace.as_deref()))?;
        for secret in secrets.iter().filter(|secret| !secret.name.is_empty()) {
            require_namespace(scope, secret.namespace.as_deref())?;
        }
        Ok(Vec::new())
    }

    fn endpoint(spec: &Spec) -> Option<String> {
        api::api_url(spec.url(None)).ok()
    }

    fn own_identity(spec: &serde_json::Value) -> Option<OwnIdentity> {
        let auth = &spec["authSecretRef"];
        let access_type = Condition::Secret(auth["secretRef"]["accessType"].clone(), |access_type| {
            matches!(access_type, b"aws_iam" | b"azure_ad" | b"gcp")
        });
        lacks(auth, &["kubernetesAuth", "jwtAuth", "serviceAccountRef"])
            .then(|| OwnIdentity::new("authSecretRef.secretRef.accessType").only_if(access_type))
    }

    async fn build(spec: Spec, context: &ProviderContext) -> Result<Clients> {
        api::Api::new(spec, context).await.map(Clients::read_write)
    }
}

fn check_jwt(auth: &spec::Auth, jwt: &spec::Jwt, scope: &Scope) -> Result<Vec<String>> {
    if auth.kubernetes_auth.is_some() {
        return Err(config("only one of kubernetesAuth or jwtAuth may be set"));
    }
    if jwt.access_id.is_empty() {
        return Err(config("missing AccessID for Akeyless jwtAuth"));
    }
    scope.check_namespace(match jwt.source()? {
        spec::JwtSource::Secret(secret) => secret.namespace.as_deref(),
        spec::JwtSource::Account(account) => account.namespace.as_deref(),
    })?;
    let others = [
        ("secretRef", !auth.secret_ref.access_id.name.is_empty()),
        ("serviceAccountRef", auth.service_account_ref.is_some()),
    ];
    let set = others.into_iter().filter(|(_, is_set)| *is_set);
    Ok(set.map(|(field, _)| format!("authSecretRef.{field} is ignored because jwtAuth is set")).collect())
}
