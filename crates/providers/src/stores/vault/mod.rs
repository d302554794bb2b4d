//! `vault`: the KV engines of HashiCorp Vault and OpenBao.

mod api;
mod auth;
mod client;
mod history;
mod issuing;
pub(crate) mod kv;
pub(crate) mod lease;
mod paths;
mod push;
pub(crate) mod spec;
mod token;

pub(crate) use api::Api;
use async_trait::async_trait;
pub(crate) use client::Client;
pub(crate) use paths::Mount;
pub use spec::{Auth, Spec};
pub(crate) use token::Leases;

use crate::contract::{
    Address, Capabilities, Clients, Evidence, Find, NameFilter, Operation, OwnIdentity, ProviderContext,
    Result, Scope, Selectors, StoreBackend, Support, Tested, Witness, config, first, lacks,
};
use crate::references::SecretKeySelector;

/// The `provider` label of call metrics.
pub(crate) const METRIC_LABEL: &str = "HashiCorp/Vault";

/// The `vault` provider.
#[derive(Debug)]
pub struct Vault;

#[async_trait]
impl StoreBackend for Vault {
    const KEY: &'static str = "vault";
    const CAPABILITIES: Capabilities = Capabilities::ReadWrite;
    const SELECTORS: &'static [Selectors] = &[
        Selectors { variant: "version: v2", ..Selectors::ALL },
        Selectors {
            variant: "version: v1",
            version: Support::Limited("only at the `data/` path of a KV v2 mount"),
            metadata: Support::Rejected,
            tags: Support::Rejected,
            ..Selectors::ALL
        },
    ];
    const OPERATIONS: &'static [Operation] = &[Operation::Read, Operation::Find, Operation::Push];
    const ABSENCE: Evidence = Evidence::OwnError;
    const TESTED: Tested = Tested {
        witness: Witness::RealServer,
        details: "real OpenBao in CI, and real Vault with `cargo xtask conformance vault` (`ldap` with OpenLDAP, \
                  `iam` with moto). The `gcp` login and Enterprise consistency headers have request checks only.",
    };
    type Spec = Spec;

    fn validate(spec: &Spec, scope: &Scope) -> Result<Vec<String>> {
        if let Some(auth) = &spec.auth {
            auth.check(scope)?;
        }
        match (&spec.tls.cert_secret_ref, &spec.tls.key_secret_ref) {
            (Some(cert), Some(key)) => {
                let check = |selector: &SecretKeySelector, what: &str| {
                    scope.check_namespace(selector.namespace.as_deref()).map_err(|error| error.context(what))
                };
                check(cert, "invalid ClientTLS.ClientCert")?;
                check(key, "invalid ClientTLS.SecretRef")?;
            }
            (None, None) => {}
            _ => {
                return Err(config(
                    "when provided, both ClientTLS.ClientCert and ClientTLS.SecretRef should be provided",
                ));
            }
        }
        if spec.check_and_set.required && !Mount::of(spec).versioned {
            return Err(config("checkAndSet is not supported with Vault KV version v1"));
        }
        Ok(Vec::new())
    }

    fn endpoint(spec: &Spec) -> Option<String> {
        Some(spec.server.clone())
    }

    fn location(spec: &Spec, key: &str) -> Option<String> {
        Mount::of(spec).location(spec, key)
    }

    fn selectors(spec: &Spec) -> Selectors {
        Self::SELECTORS[usize::from(!Mount::of(spec).versioned)]
    }

    fn own_identity(spec: &serde_json::Value) -> Option<OwnIdentity> {
        let methods =
            ["tokenSecretRef", "appRole", "kubernetes", "ldap", "userPass", "jwt", "cert", "iam", "gcp"];
        let method = first(&spec["auth"], &methods)?;
        let login = &spec["auth"][method];
        let field = match method {
            _ if !lacks(login, &["secretRef"]) => return None,
            "kubernetes" if lacks(login, &["serviceAccountRef"]) => {
                "auth.kubernetes without serviceAccountRef"
            }
            "iam" if lacks(login, &["jwt"]) => "auth.iam without jwt or secretRef",
            "gcp" if lacks(login, &["workloadIdentity"]) => "auth.gcp without workloadIdentity or secretRef",
            "gcp" => return crate::credentials::gcp::own_identity(spec, login),
            _ => return None,
        };
        Some(OwnIdentity::new(field))
    }

    async fn build(spec: Spec, context: &ProviderContext) -> Result<Clients> {
        let mount = Mount::of(&spec);
        let api = Api::connect(METRIC_LABEL, spec, Leases::of(&mount), context).await?;
        Ok(Clients::read_write(Client::new(api, mount)))
    }

    fn advise_on_account(account: &str) -> Option<String> {
        Some(format!(
            "check that the role is bound to {account} and its audience; a Kubernetes login also needs \
             system:auth-delegator for the server's token reviewer or, without one, for this account"
        ))
    }

    fn filter_names(find: &Find) -> NameFilter<'_> {
        NameFilter::of(find)
    }

    fn is_guarded(_: &Address) -> bool {
        true
    }
}
