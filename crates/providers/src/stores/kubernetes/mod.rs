//! `kubernetes`: Secrets of this or another cluster.

pub(super) mod api;
mod client;
mod kubeconfig;
mod push;
mod secret;
pub(super) mod spec;

use api::Api;
use async_trait::async_trait;
use client::Client;
pub use spec::Spec;
use spec::{Auth, Server};

use super::cloud::or;
use crate::contract::{
    Capabilities, Cause, Clients, Destination, Diagnosis, Evidence, Find, NameFilter, Operation,
    ProviderContext, Rejection, Result, Scope, Selectors, StoreBackend, Support, Tested, Witness, config,
};
use crate::references::SecretKeySelector;

/// The `kubernetes` provider.
#[derive(Debug)]
pub struct Kubernetes;

#[async_trait]
impl StoreBackend for Kubernetes {
    const KEY: &'static str = "kubernetes";
    const CAPABILITIES: Capabilities = Capabilities::ReadWrite;
    const SELECTORS: &'static [Selectors] = &[Selectors { version: Support::Rejected, ..Selectors::ALL }];
    const WRITES_KUBERNETES_SECRETS: bool = true;
    const OPERATIONS: &'static [Operation] = &[Operation::Read, Operation::Find, Operation::Push];
    const ABSENCE: Evidence = Evidence::OwnError;
    const TESTED: Tested = Tested { witness: Witness::RealServer, details: "real kube-apiserver." };
    type Spec = Spec;

    fn validate(spec: &Spec, scope: &Scope) -> Result<Vec<String>> {
        check_connection(&spec.server, spec.auth.as_ref(), spec.auth_ref.as_ref(), scope)
    }

    fn endpoint(spec: &Spec) -> Option<String> {
        spec.auth_ref.is_none().then(|| spec.server.url.clone())
    }

    async fn build(spec: Spec, context: &ProviderContext) -> Result<Clients> {
        let namespace = spec.namespace().to_owned();
        let api = Api::connect(spec.server, spec.auth, spec.auth_ref, context).await;
        let api = api.map_err(|error| error.context("failed to prepare auth"))?;
        Ok(Clients::read_write(Client { api: api.into(), namespace }))
    }

    fn diagnose(rejection: Rejection) -> Option<Diagnosis> {
        let fix = "grant the store's identity the verb get on this resource, with a role and its binding";
        (rejection.cause == Some(Cause::Forbidden)).then_some(Diagnosis::Failed(fix))
    }

    fn filter_names(find: &Find) -> NameFilter<'_> {
        NameFilter::of(find)
    }

    /// Returns the Secret that a push writes. Invalid metadata fails the push itself, so it is read leniently here.
    fn target_secret(spec: &Spec, destination: &Destination) -> Option<(String, String)> {
        let overridden = destination.metadata.as_ref().and_then(|it| it["spec"]["remoteNamespace"].as_str());
        let namespace = or(overridden.unwrap_or_default(), spec.namespace());
        Some((namespace.to_owned(), destination.remote.key.clone()))
    }
}

impl Spec {
    fn namespace(&self) -> &str {
        or(&self.remote_namespace, "default")
    }
}

/// Checks how a store reaches its API server, and returns warnings.
pub(super) fn check_connection(
    server: &Server,
    auth: Option<&Auth>,
    auth_ref: Option<&SecretKeySelector>,
    scope: &Scope,
) -> Result<Vec<String>> {
    let mut warnings = Vec::new();
    if auth_ref.is_none() && server.trust.ca_bundle.is_empty() && server.trust.ca_provider.is_none() {
        warnings.push(
            "No caBundle or caProvider specified; TLS connections will use system certificate roots."
                .to_owned(),
        );
    }
    if let Some(provider) = &server.trust.ca_provider {
        if scope.cluster && provider.namespace.is_none() {
            return Err(config("CAProvider.namespace must not be empty with ClusterSecretStore"));
        }
        if !scope.cluster && provider.namespace.is_some() {
            return Err(config("CAProvider.namespace must be empty with SecretStore"));
        }
    }

    let Some(auth) = auth else { return Ok(warnings) };
    if let Some(cert) = &auth.cert {
        check_selector(&cert.client_cert, "ClientCert", scope)?;
        check_selector(&cert.client_key, "ClientKey", scope)?;
    }
    if let Some(token) = &auth.token {
        check_selector(&token.bearer_token, "BearerToken", scope)?;
    }
    if let Some(account) = &auth.service_account {
        scope.check_namespace(account.namespace.as_deref())?;
    }
    Ok(warnings)
}

fn check_selector(selector: &SecretKeySelector, what: &str, scope: &Scope) -> Result<()> {
    if selector.name.is_empty() {
        return Err(config(format!("{what}.Name cannot be empty")));
    }
    if selector.key.is_empty() {
        return Err(config(format!("{what}.Key cannot be empty")));
    }
    scope.check_namespace(selector.namespace.as_deref())
}
