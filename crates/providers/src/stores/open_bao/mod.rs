//! `openBao`: the KV engines of OpenBao.
//!
//! It is the client of [`crate::stores::vault`], except where ESO's `openBao` provider reads a manifest differently: a
//! key never includes the mount path, and a search names its matches relative to its path.

mod spec;

use std::sync::Arc;

use async_trait::async_trait;
use coffer_types::SecretBytes;
use coffer_types::time::Timestamp;
use serde_json::Value as Json;
pub use spec::Spec;

use super::vault::{self, Api, Leases, Mount, Vault, kv};
use crate::client::Method;
use crate::contract::{
    Address, Capabilities, Clients, Document, Evidence, FailureKind, Find, NameFilter, Operation,
    OwnIdentity, PropertyRoot, ProviderContext, ProviderError, RemoteKey, RemoteRef, Result, Scope,
    SecretMap, SecretsClient, Selectors, StoreBackend, Tested, Validation, Witness, config,
};
use crate::pattern::NamePattern;

/// The `openBao` provider.
#[derive(Debug)]
pub struct OpenBao;

#[async_trait]
impl StoreBackend for OpenBao {
    const KEY: &'static str = "openBao";
    const CAPABILITIES: Capabilities = Capabilities::ReadWrite;
    const SELECTORS: &'static [Selectors] = Vault::SELECTORS;
    const OPERATIONS: &'static [Operation] = &[Operation::Read, Operation::Find, Operation::Push];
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

    fn selectors(spec: &Spec) -> Selectors {
        spec.to_vault().map_or(Self::SELECTORS[0], |spec| Vault::selectors(&spec))
    }

    fn own_identity(spec: &Json) -> Option<OwnIdentity> {
        // Unlike that of `vault`, this login never uses the token of the operator's pod.
        Vault::own_identity(spec).filter(|_| spec["auth"]["kubernetes"].is_null())
    }

    async fn build(spec: Spec, context: &ProviderContext) -> Result<Clients> {
        let spec = spec.to_vault()?;
        let mount = Mount::of(&spec).with_literal_keys();
        let server = coffer_http::redact_url(&spec.server);
        let api = Api::connect("OpenBao", spec, Leases::of(&mount), context).await?;
        let engine = Arc::new(vault::Client::new(api, mount));
        Ok(Clients { writer: Some(engine.clone()), reader: Arc::new(Client { engine, server }) })
    }

    fn advise_on_account(account: &str) -> Option<String> {
        Vault::advise_on_account(account)
    }

    fn is_guarded(address: &Address) -> bool {
        Vault::is_guarded(address)
    }

    fn filter_names(find: &Find) -> NameFilter<'_> {
        NameFilter { is_relative: true, ..NameFilter::of(find) }
    }
}

struct Client {
    engine: Arc<vault::Client>,
    server: String,
}

#[async_trait]
impl SecretsClient for Client {
    async fn fetch(&self, remote: &RemoteKey) -> Result<Document> {
        self.engine.fetch(remote).await
    }

    async fn fetch_leased(&self, remote: &RemoteKey) -> Result<(Document, Option<Timestamp>)> {
        self.engine.fetch_leased(remote).await
    }

    fn value(&self, document: &Document, remote: &RemoteRef) -> Result<SecretBytes> {
        self.engine.value(document, remote)
    }

    fn map(&self, document: &Document, remote: &RemoteRef) -> Result<SecretMap> {
        self.engine.map(document, remote)
    }

    fn property_root(&self) -> PropertyRoot {
        PropertyRoot::Document
    }

    async fn get_all_secrets(&self, find: &Find) -> Result<SecretMap> {
        let pattern = NamePattern::of(find).await?;
        let root = find.path.as_ref().map(|path| format!("{path}/")).unwrap_or_default();
        let keys = match self.engine.walk(root.clone()).await {
            // A folder exists only while it holds a secret.
            Err(ProviderError { kind: FailureKind::NotFound, .. }) => Vec::new(),
            keys => keys?,
        };
        let names = Vec::from_iter(keys.iter().map(|key| key[root.len()..].to_owned()));
        let mut wanted = Vec::new();
        for name in pattern.select(names).await? {
            let key = format!("{root}{name}");
            if self.engine.has_tags(&key, find).await? {
                wanted.push((name, key));
            }
        }
        kv::all(&*self.engine, wanted).await
    }

    async fn version_date(&self, remote: &RemoteKey) -> Result<Option<Timestamp>> {
        self.engine.version_date(remote).await
    }

    async fn current_version(&self, key: &str) -> Result<Option<String>> {
        self.engine.current_version(key).await
    }

    async fn validate(&self) -> Result<Validation> {
        let vault::Client { api, mount, .. } = &*self.engine;
        let failed =
            |error: ProviderError| error.context(&format!("error while validating {:?}", self.server));
        let request = api.request(Method::GET, &format!("sys/internal/ui/mounts/{}", mount.path))?;
        let body = api.read("ReadMount", request).await.map_err(failed)?;
        let info: Json = body
            .and_then(|body| serde_json::from_slice(body.expose()).ok())
            .ok_or_else(|| failed(config("the mount does not exist")))?;
        let kind = info["data"]["type"].as_str().unwrap_or_default();
        // As in `vault`, a store with `version: v1` can read any engine.
        if mount.versioned && kind != "kv" {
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
