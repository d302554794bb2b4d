//! Nebius MysteryBox.

mod client;
mod login;
mod spec;

use async_trait::async_trait;
use login::Credentials;
pub use spec::Spec;
use spec::WorkloadIdentity;

use super::support::require_namespace;
use crate::client::grpc::{Address, GrpcClient};
use crate::contract::{
    Capabilities, Clients, Evidence, Operation, PropertySupport, ProviderContext, Result, Scope, Selectors,
    StoreBackend, Support, Tested, Witness, config,
};
use crate::references::SecretKeySelector;

/// The `nebiusmysterybox` provider.
pub struct MysteryBox;

#[async_trait]
impl StoreBackend for MysteryBox {
    const KEY: &'static str = "nebiusmysterybox";
    const CAPABILITIES: Capabilities = Capabilities::ReadOnly;
    const SELECTORS: &'static [Selectors] =
        &[Selectors { version: Support::Applied, property: PropertySupport::Applied, ..Selectors::KEY_ONLY }];
    const OPERATIONS: &'static [Operation] = &[Operation::Read];
    const ABSENCE: Evidence = Evidence::OwnError;
    const TESTED: Tested = Tested {
        witness: Witness::Mock,
        details: "a mock, checked with Nebius's Python SDK 0.6.29 except for `tokenSecretRef` and \
                  `workloadIdentity`.",
    };
    type Spec = Spec;

    fn validate(spec: &Spec, scope: &Scope) -> Result<Vec<String>> {
        address(spec, "dpl.mysterybox")?;
        let credential = match method(spec)? {
            Method::Token(credential) | Method::ServiceAccount(credential) => Some(credential),
            Method::Federated(WorkloadIdentity { service_account_ref: account, iam_account }) => {
                if account.name.is_empty() || iam_account.trim().is_empty() {
                    return Err(config(
                        "workloadIdentity needs serviceAccountRef.name and iamServiceAccountID",
                    ));
                }
                require_namespace(scope, account.namespace.as_deref())?;
                None
            }
        };
        for selector in [credential, certificate(spec)?].into_iter().flatten() {
            if selector.key.is_empty() {
                return Err(config(format!("the reference to the Secret {:?} has no key", selector.name)));
            }
            require_namespace(scope, selector.namespace.as_deref())?;
        }
        Ok(Vec::new())
    }

    async fn build(spec: Spec, context: &ProviderContext) -> Result<Clients> {
        let authority = match certificate(&spec)? {
            Some(selector) => Some(context.secret(selector).await?.expose().to_vec()),
            None => None,
        };
        let credentials = match method(&spec)? {
            Method::Token(selector) => Credentials::Token(context.secret_text(selector).await?),
            Method::Federated(identity) => Credentials::Federated {
                identity: identity.clone(),
                context: context.clone(),
                iam: address(&spec, "tokens.iam")?,
            },
            Method::ServiceAccount(selector) => {
                Credentials::service_account(&context.secret(selector).await?, address(&spec, "tokens.iam")?)?
            }
        };
        let grpc = GrpcClient::new(context, "Nebius/Mysterybox", authority)?;
        let client = client::Client::connect(grpc, address(&spec, "dpl.mysterybox")?, credentials, context);
        client.await.map(Clients::read_only)
    }
}

enum Method<'a> {
    Token(&'a SecretKeySelector),
    ServiceAccount(&'a SecretKeySelector),
    Federated(&'a WorkloadIdentity),
}

fn method(Spec { auth, .. }: &Spec) -> Result<Method<'_>> {
    match (
        named(&auth.token_secret_ref),
        named(&auth.service_account_creds_secret_ref),
        &auth.workload_identity,
    ) {
        (Some(token), None, None) => Ok(Method::Token(token)),
        (None, Some(account), None) => Ok(Method::ServiceAccount(account)),
        (None, None, Some(identity)) => Ok(Method::Federated(identity)),
        _ => Err(config("invalid auth configuration: exactly one must be specified")),
    }
}

fn certificate(spec: &Spec) -> Result<Option<&SecretKeySelector>> {
    let missing = || config("invalid certificate configuration: no name specified");
    spec.ca_provider.as_ref().map(|ca| named(&ca.cert_secret_ref).ok_or_else(missing)).transpose()
}

fn named(selector: &Option<SecretKeySelector>) -> Option<&SecretKeySelector> {
    selector.as_ref().filter(|selector| !selector.name.is_empty())
}

/// Returns the address of a service. Each has a subdomain of `apiDomain`, which therefore cannot be an IP address.
fn address(spec: &Spec, service: &str) -> Result<Address> {
    let top_level = spec.api_domain.split(':').next().and_then(|host| host.rsplit_once('.'));
    let is_domain = top_level.is_some_and(|(_, label)| !label.bytes().all(|byte| byte.is_ascii_digit()));
    let address = Address::parse(&format!("{service}.{}", spec.api_domain)).ok().filter(|_| is_domain);
    address.ok_or_else(|| config("API domain is not valid: expected a domain name and an optional port"))
}
