//! The typed interface that a store implements.

use std::sync::Arc;

use async_trait::async_trait;
use coffer_types::SecretBytes;
use schemars::JsonSchema;
use serde::de::DeserializeOwned;
use serde_json::Value as Json;

use super::context::namespace_required;
use super::{
    Ambient, Capabilities, Clients, Context, Document, Find, Maintenance, Provider, ProviderContext,
    RemoteKey, RemoteRef, Result, Scope, SecretMap, SecretsClient, Validation, parse,
};

/// A kind of external store. Every backend is also a [`Provider`].
#[async_trait]
pub trait StoreBackend: Send + Sync + 'static {
    /// The key in `spec.provider`.
    const KEY: &'static str;
    /// The value of `status.capabilities`.
    const CAPABILITIES: Capabilities;
    /// Whether the External Secrets Operator maintains this provider.
    const MAINTENANCE: Maintenance = Maintenance::Maintained;

    /// The spec. Its schema and doc comments become the CRD and the reference page.
    type Spec: DeserializeOwned + JsonSchema + Send + Sync;

    /// Checks a spec without I/O and returns warnings.
    fn validate(spec: &Self::Spec, scope: &Scope) -> Result<Vec<String>>;

    /// The store's address, for display.
    fn endpoint(_spec: &Self::Spec) -> Option<String> {
        None
    }

    /// Creates the clients. Resolve every credential here at least once: what was resolved decides
    /// which namespaces share the clients and which Secrets invalidate them.
    async fn build(spec: Self::Spec, context: &ProviderContext) -> Result<Clients>;
}

#[async_trait]
impl<B: StoreBackend> Provider for B {
    fn key(&self) -> &'static str {
        B::KEY
    }

    fn capabilities(&self) -> Capabilities {
        B::CAPABILITIES
    }

    fn maintenance(&self) -> Maintenance {
        B::MAINTENANCE
    }

    fn check(&self, spec: &Json, scope: &Scope) -> Result<Vec<String>> {
        B::validate(&parse_spec::<B>(spec)?, scope)
    }

    fn is_referent(&self, spec: &Json, scope: &Scope) -> bool {
        scope.cluster && has_relative_reference(spec)
    }

    async fn connect(&self, spec: &Json, scope: &Scope, context: &Context) -> Result<Arc<dyn SecretsClient>> {
        let ambient = Ambient::direct(context.clock.clone());
        let context = ProviderContext::new(scope.clone(), context.clone(), ambient);
        Ok(self.open(spec, &context).await?.reader)
    }

    async fn open(&self, spec: &Json, context: &ProviderContext) -> Result<Clients> {
        match B::build(parse_spec::<B>(spec)?, context).await {
            Err(_) if context.lacks_namespace() => Ok(Clients::read_only(Unresolved)),
            result => result,
        }
    }

    fn address(&self, spec: &Json) -> Option<String> {
        B::endpoint(&parse_spec::<B>(spec).ok()?).map(|address| coffer_http::redact_url(&address))
    }
}

fn parse_spec<B: StoreBackend>(spec: &Json) -> Result<B::Spec> {
    parse(spec, &format!("invalid {} provider", B::KEY))
}

/// Whether anything in `spec` looks like a reference without a namespace. This is an estimate for
/// callers that must decide before connecting; [`ProviderContext::is_per_namespace`] is exact.
fn has_relative_reference(spec: &Json) -> bool {
    match spec {
        Json::Object(fields) => {
            (spec["name"].is_string() && spec["namespace"].as_str().is_none_or(str::is_empty))
                || fields.values().any(has_relative_reference)
        }
        Json::Array(items) => items.iter().any(has_relative_reference),
        _ => false,
    }
}

/// The client of a ClusterSecretStore that has per-namespace credentials and was opened without a namespace.
struct Unresolved;

#[async_trait]
impl SecretsClient for Unresolved {
    async fn fetch(&self, _: &RemoteKey) -> Result<Document> {
        Err(namespace_required())
    }

    fn value(&self, _: &Document, _: &RemoteRef) -> Result<SecretBytes> {
        Err(namespace_required())
    }

    fn map(&self, _: &Document, _: &RemoteRef) -> Result<SecretMap> {
        Err(namespace_required())
    }

    async fn get_all_secrets(&self, _: &Find) -> Result<SecretMap> {
        Err(namespace_required())
    }

    async fn validate(&self) -> Result<Validation> {
        Ok(Validation::Unknown)
    }
}
