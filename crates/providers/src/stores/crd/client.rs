//! Reading and finding objects.

use async_trait::async_trait;
use coffer_types::SecretBytes;
use serde_json::{Value as Json, json};

use super::Spec;
use super::whitelist::Whitelist;
use crate::budget::Budget;
use crate::client::Method;
use crate::contract::{
    Cause, Document, FailureKind, Find, ProviderContext, ProviderError, RemoteKey, RemoteRef, Result,
    SecretMap, SecretsClient, Validation, config,
};
use crate::json;
use crate::pattern::NamePattern;
use crate::stores::cloud::{list, members, or, read_all, string};
use crate::stores::kubernetes::api::{Api, name_segment};
use crate::{property, strategies};

pub(super) struct Client {
    api: Api,
    group: String,
    version: String,
    kind: String,
    /// The API path of the group and version.
    prefix: String,
    namespaced: bool,
    /// The namespace of a SecretStore; `None` for a ClusterSecretStore.
    home: Option<String>,
    whitelist: Whitelist,
}

impl Client {
    pub(super) async fn new(mut spec: Spec, context: &ProviderContext) -> Result<Self> {
        let super::spec::Resource { group, version, kind } = spec.resource;
        let cluster = context.is_cluster_store();
        let rules = spec.whitelist;
        let whitelist = Budget::current().run(move |meter| Whitelist::new(meter, &rules, cluster)).await??;

        let prefix = match group.as_str() {
            "" => format!("/api/{}", name_segment(&version)?),
            group => format!("/apis/{}/{}", name_segment(group)?, name_segment(&version)?),
        };
        spec.server.url = or(&spec.server.url, "kubernetes.default").to_owned();
        let mut api = Api::connect(spec.server, spec.auth, spec.auth_ref, context).await?;

        let discovery = api.send("Discover", api.request(Method::GET, &prefix), &["APIResourceList"]).await;
        let discovery: Json =
            discovery.map_err(|error| error.context(&format!("cannot discover {prefix}")))?.json()?;
        let resource = list(&discovery, "resources")?.iter().find(|resource| {
            resource["kind"].as_str().is_some_and(|found| found.eq_ignore_ascii_case(&kind))
                && resource["name"].as_str().is_some_and(|name| !name.contains('/'))
        });
        let resource = resource.ok_or_else(|| {
            let error = ProviderError::retryable(format!("kind {kind:?} is not registered in {prefix}"));
            error.caused_by(Cause::NoSuchResource)
        })?;
        api.resource = string(resource, "name")?.to_owned();

        Ok(Self {
            api,
            group,
            version,
            kind: string(resource, "kind")?.to_owned(),
            prefix,
            namespaced: resource["namespaced"] != false,
            home: if cluster { None } else { Some(context.namespace(None)?.to_owned()) },
            whitelist,
        })
    }

    /// The only namespace that the store reads, or "".
    fn scope(&self) -> &str {
        self.home.as_deref().filter(|_| self.namespaced).unwrap_or_default()
    }

    fn collection(&self, namespace: &str) -> Result<String> {
        let prefix = &self.prefix;
        let resource = name_segment(&self.api.resource)?;
        Ok(match namespace {
            "" => format!("{prefix}/{resource}"),
            _ => format!("{prefix}/namespaces/{}/{resource}", name_segment(namespace)?),
        })
    }

    /// Whether keys have the form `namespace/name`.
    fn spans_namespaces(&self) -> bool {
        self.namespaced && self.home.is_none()
    }

    async fn read(&self, key: &str, property: &str) -> Result<Document> {
        let (namespace, name) = match (key.split_once('/'), self.spans_namespaces()) {
            (None, false) => (self.scope(), key),
            (Some((namespace, name)), true) if !namespace.is_empty() => (namespace, name),
            (_, true) => return Err(config("remoteRef.key must have the form namespace/objectName")),
            (_, false) => return Err(config("remoteRef.key must not contain '/'")),
        };
        if !self.whitelist.allows(namespace, name, property).await? {
            return Err(config(format!("request for {key:?} denied by whitelist rules")));
        }
        let path = format!("{}/{}", self.collection(namespace)?, name_segment(name)?);
        let response =
            self.api.send("GetObject", self.api.request(Method::GET, &path), &[&self.kind]).await?;
        let text = std::str::from_utf8(response.body.expose()).unwrap_or_default();
        let object = json::canonical(text, true).ok_or_else(|| response.malformed())?;
        let version = property::get(&object, "metadata.resourceVersion")?.unwrap_or_default();
        Ok(Document::new(object.into()).with_version(version))
    }
}

#[async_trait]
impl SecretsClient for Client {
    async fn fetch(&self, remote: &RemoteKey) -> Result<Document> {
        self.read(&remote.key, "").await
    }

    fn value(&self, document: &Document, remote: &RemoteRef) -> Result<SecretBytes> {
        let text = document.text()?;
        let path = &remote.property;
        let key = &remote.remote.key;
        if path.is_empty() {
            return Ok(SecretBytes::clone(&document.content));
        }
        // Anything but a string is returned as JSON text, even null.
        let raw = property::get(text, path)?.and(property::get(text, &format!("{path}|@tostr"))?);
        let raw = raw.ok_or_else(|| {
            property::not_in(text, path, config(format!("property {path:?} not found in object {key:?}")))
        })?;
        Ok(json::string(&raw).unwrap_or(raw).into())
    }

    fn map(&self, document: &Document, remote: &RemoteRef) -> Result<SecretMap> {
        let value = self.value(document, remote)?;
        Ok(members(&value, "").unwrap_or_else(|_| SecretMap::from([("value".to_owned(), value)])))
    }

    /// Returns false, so that each property is read separately, because the whitelist decides for each whether it may
    /// be read.
    fn shares_reads(&self) -> bool {
        false
    }

    async fn get_secret(&self, remote: &RemoteRef) -> Result<SecretBytes> {
        self.value(&self.read(&remote.remote.key, &remote.property).await?, remote)
    }

    async fn get_secret_map(&self, remote: &RemoteRef) -> Result<SecretMap> {
        self.map(&self.read(&remote.remote.key, &remote.property).await?, remote)
    }

    async fn get_all_secrets(&self, find: &Find) -> Result<SecretMap> {
        let pattern = NamePattern::of(find).await?;
        let path = self.collection(self.scope())?;
        let mut keys = Vec::new();
        for object in self.api.list("ListObjects", &path, &self.kind, "").await? {
            let (namespace, name) = (object.namespace, object.name);
            let key = if self.spans_namespaces() { format!("{namespace}/{name}") } else { name.clone() };
            if find.is_in_path(&key)
                && pattern.matches(&key).await?
                && self.whitelist.allows(&namespace, &name, "").await?
            {
                keys.push(key);
            }
        }
        let read = |key: String| async move {
            match self.read(&key, "").await {
                Err(ProviderError { kind: FailureKind::NotFound, .. }) => Ok(None),
                document => document.map(Some),
            }
        };
        strategies::convert_keys(&find.conversion, read_all(keys, read).await?).map_err(config)
    }

    async fn validate(&self) -> Result<Validation> {
        let group = &self.group;
        let resource = &self.api.resource;
        let attributes = json!({
            "group": group, "version": self.version, "resource": resource, "verb": "get", "namespace": self.scope(),
        });
        let review =
            self.api.review("CreateSelfSubjectAccessReview", json!({"resourceAttributes": attributes}));
        if review.await?["status"]["allowed"] == true {
            return Ok(Validation::Ready);
        }
        let error =
            ProviderError::auth(format!("not allowed to get resource {resource:?} in apiGroup {group:?}"));
        Err(error.caused_by(Cause::Forbidden))
    }
}
