//! `openBao`: read-only access to OpenBao's KV engines.
//!
//! It uses the client of [`crate::stores::vault`], with the rules of ESO's `openBao` provider: a missing secret
//! is an error, a property is a top-level key, and a search covers one folder.

mod spec;

use async_trait::async_trait;
use coffer_types::SecretBytes;
use coffer_types::time::Timestamp;
use serde_json::Value as Json;
pub use spec::Spec;

use super::vault::{self, Api, Leases, Mount, Vault, kv};
use crate::client::Method;
use crate::contract::{
    Capabilities, Clients, Document, Evidence, FailureKind, Find, NameFilter, Operation, PropertyRoot,
    ProviderContext, ProviderError, Push, PushRef, RemoteKey, RemoteRef, Result, Scope, SecretMap,
    SecretWriter, SecretsClient, Selectors, StoreBackend, Support, Tested, Validation, Witness, config,
};
use crate::pattern::NamePattern;

/// The `openBao` provider.
#[derive(Debug)]
pub struct OpenBao;

#[async_trait]
impl StoreBackend for OpenBao {
    const KEY: &'static str = "openBao";
    const CAPABILITIES: Capabilities = Capabilities::ReadOnly;
    const SELECTORS: &'static [Selectors] = &[Selectors {
        version: Support::Limited("only in KV v2"),
        metadata: Support::Rejected,
        tags: Support::Rejected,
        ..Selectors::ALL
    }];
    const OPERATIONS: &'static [Operation] = &[Operation::Read, Operation::Find];
    const ABSENCE: Evidence = Evidence::OwnError;
    const TESTED: Tested = Tested { witness: Witness::RealServer, details: "real OpenBao." };
    type Spec = Spec;

    fn validate(spec: &Spec, scope: &Scope) -> Result<Vec<String>> {
        Vault::validate(&spec.to_vault()?, scope)
    }

    fn endpoint(spec: &Spec) -> Option<String> {
        Some(spec.server.clone())
    }

    fn location(spec: &Spec, key: &str) -> Option<String> {
        let spec = spec.to_vault().ok()?;
        Mount::of(&spec).with_literal_keys().location(&spec, key)
    }

    async fn build(spec: Spec, context: &ProviderContext) -> Result<Clients> {
        let spec = spec.to_vault()?;
        let mount = Mount::of(&spec).with_literal_keys();
        let server = coffer_http::redact_url(&spec.server);
        let engine =
            vault::Client::new(Api::connect("OpenBao", spec, Leases::of(&mount), context).await?, mount);
        Ok(Clients::read_write(Client { engine, server }))
    }

    fn filter_names(find: &Find) -> NameFilter<'_> {
        NameFilter { is_relative: true, ..NameFilter::of(find) }
    }
}

struct Client {
    engine: vault::Client,
    server: String,
}

#[async_trait]
impl SecretsClient for Client {
    async fn fetch(&self, remote: &RemoteKey) -> Result<Document> {
        let version = &remote.version;
        if !version.is_empty() && !self.engine.mount.versioned {
            return Err(config("OpenBao KVv1 secrets do not support versioning (use KVv2)"));
        }
        if !version.is_empty() && version.parse::<i64>().is_err() {
            return Err(config(format!("invalid Ref.Version: parsing {version:?}: invalid syntax")));
        }
        required(self.engine.fetch(remote).await, &remote.key)
    }

    fn value(&self, document: &Document, remote: &RemoteRef) -> Result<SecretBytes> {
        if remote.property.is_empty() {
            return kv::value(document.text()?, "");
        }
        kv::exact(document.text()?, &remote.property)?.ok_or_else(|| kv::missing(&remote.property))
    }

    fn map(&self, document: &Document, remote: &RemoteRef) -> Result<SecretMap> {
        kv::map(self.value(document, remote)?)
    }

    fn property_root(&self) -> PropertyRoot {
        PropertyRoot::Document
    }

    async fn get_all_secrets(&self, find: &Find) -> Result<SecretMap> {
        let Some(pattern) = &find.name else { return Err(config("find.name must be set")) };
        let pattern = NamePattern::new(pattern).await?;
        let folder = find.path.as_deref().unwrap_or_default();
        let names = match self.engine.list(folder).await {
            // A folder exists only while it holds a secret.
            Err(ProviderError { kind: FailureKind::NotFound, .. }) => Vec::new(),
            names => names?,
        };
        let files = Vec::from_iter(names.into_iter().filter(|name| !name.ends_with('/')));
        let names = pattern.select(files).await?.into_iter();
        kv::all(&self.engine, names.map(|name| (name.clone(), format!("{folder}/{name}")))).await
    }

    async fn version_date(&self, remote: &RemoteKey) -> Result<Option<Timestamp>> {
        self.engine.version_date(remote).await
    }

    async fn current_version(&self, key: &str) -> Result<Option<String>> {
        self.engine.current_version(key).await
    }

    async fn validate(&self) -> Result<Validation> {
        let vault::Client { api, mount, .. } = &self.engine;
        let failed =
            |error: ProviderError| error.context(&format!("error while validating {:?}", self.server));
        let request = api.request(Method::GET, &format!("sys/internal/ui/mounts/{}", mount.path))?;
        let body = api.read("ReadMount", request).await.map_err(failed)?;
        let info: Json = body
            .and_then(|body| serde_json::from_slice(body.expose()).ok())
            .ok_or_else(|| failed(config("the mount does not exist")))?;
        let kind = info["data"]["type"].as_str().unwrap_or_default();
        if kind != "kv" {
            return Err(config(format!("expected mount type \"kv\" found {kind:?}")));
        }
        let found = info["data"]["options"]["version"].as_str().unwrap_or("1");
        let expected = if mount.versioned { "2" } else { "1" };
        if found != expected {
            return Err(config(format!("expected kv engine version {expected} found version {found}")));
        }
        Ok(Validation::Ready)
    }

    async fn close(&self) {
        self.engine.close().await;
    }
}

/// Rejects writes with ESO's messages.
#[async_trait]
impl SecretWriter for Client {
    async fn push(&self, _: &Push<'_>) -> Result<()> {
        Err(config("push secret is not supported (the OpenBao provider is currently read only)"))
    }

    async fn delete(&self, _: &PushRef) -> Result<()> {
        Err(config("delete secret is not supported (the OpenBao provider is currently read only)"))
    }

    async fn exists(&self, _: &PushRef) -> Result<bool> {
        Err(config("not implemented"))
    }
}

/// Makes a missing secret an ordinary error, so that no deletion policy applies.
fn required<T>(result: Result<T>, key: &str) -> Result<T> {
    result.map_err(|error| match error {
        ProviderError { kind: FailureKind::NotFound, .. } => {
            ProviderError::retryable(format!("404 Not Found: there is no secret {key:?}")).absent()
        }
        other => other,
    })
}
