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

use crate::contract::{Capabilities, Clients, ProviderContext, Result, Scope, StoreBackend, config};
use crate::references::SecretKeySelector;

/// The provider.
#[derive(Debug)]
pub struct Kubernetes;

#[async_trait]
impl StoreBackend for Kubernetes {
    const KEY: &'static str = "kubernetes";
    const CAPABILITIES: Capabilities = Capabilities::ReadWrite;
    type Spec = Spec;

    fn validate(spec: &Spec, scope: &Scope) -> Result<Vec<String>> {
        check_connection(&spec.server, spec.auth.as_ref(), spec.auth_ref.as_ref(), scope)
    }

    fn endpoint(spec: &Spec) -> Option<String> {
        spec.auth_ref.is_none().then(|| spec.server.url.clone())
    }

    async fn build(spec: Spec, context: &ProviderContext) -> Result<Clients> {
        let namespace =
            if spec.remote_namespace.is_empty() { "default" } else { &spec.remote_namespace }.to_owned();
        let api = Api::connect(spec.server, spec.auth, spec.auth_ref, context).await;
        let api = api.map_err(|error| error.context("failed to prepare auth"))?;
        Ok(Clients::read_write(Client { api, namespace }))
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
