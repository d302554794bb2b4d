//! Reads and writes through the SDK server's REST API.

use async_trait::async_trait;
use coffer_types::SecretBytes;
use serde::Deserialize;
use serde_json::{Value as Json, json};

use super::{Spec, extract};
use crate::client::{HttpClient, Method, Request, Response, Tls};
use crate::contract::{
    Document, Find, ProviderContext, ProviderError, Push, PushRef, RemoteKey, RemoteRef, Result, SecretMap,
    SecretWriter, SecretsClient, Validation, config,
};
use crate::credentials::Trust;
use crate::stores::cloud::utf8;

/// The server's errors are free text, so only these phrases are repeated.
const KNOWN_CAUSES: [&str; 5] =
    ["failed to login", "invalid_client", "403 Forbidden", "404 Not Found", "429 Too Many Requests"];

pub(super) struct Client {
    http: HttpClient,
    spec: Spec,
    token: SecretBytes,
    /// Names are not unique, so concurrent pushes of a new name would create two secrets.
    writing: tokio::sync::Mutex<()>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Secret {
    id: String,
    value: String,
    #[serde(default)]
    note: String,
    project_id: Option<String>,
    #[serde(default)]
    revision_date: String,
}

/// The response to a list or delete request.
#[derive(Deserialize)]
struct Entries {
    data: Vec<Entry>,
}

#[derive(Deserialize)]
struct Entry {
    id: String,
    #[serde(default)]
    key: String,
    error: Option<String>,
}

impl Client {
    pub(super) async fn new(spec: Spec, context: &ProviderContext) -> Result<Self> {
        let token = context.secret_text(&spec.auth.secret_ref.credentials).await;
        let token = token.map_err(|error| error.context("could not resolve auth credentials"))?;
        let trust = Trust { ca_bundle: spec.ca_bundle.clone(), ca_provider: spec.ca_provider.clone() };
        let tls = Tls { authority: trust.authority(context).await?, identity: None };
        let http = context.http("Bitwarden/SecretsManager", tls.into())?;
        Ok(Self { http, spec, token, writing: tokio::sync::Mutex::default() })
    }

    async fn send(&self, call: &'static str, method: Method, resource: &str, body: Json) -> Result<Response> {
        let url = format!("{}/rest/api/1/{resource}", self.spec.server_url.trim_end_matches('/'));
        let request = Request::new(method, url)
            .secret_header("warden-access-token", &self.token)
            .header("warden-api-url", self.spec.api_url.trim_end_matches('/'))
            .header("warden-identity-url", self.spec.identity_url.trim_end_matches('/'));
        let response = self.http.send(call, request.json(&body)).await?;
        if response.status == 200 { Ok(response) } else { Err(failure(&response)) }
    }

    async fn get(&self, id: &str) -> Result<Secret> {
        let response = self.send("GetSecret", Method::GET, "secret", json!({"id": id})).await;
        response.map_err(|error| error.context("failed to get secret"))?.json()
    }

    async fn list(&self) -> Result<Vec<Entry>> {
        let body = json!({"organizationID": self.spec.organization});
        let response = self.send("ListSecrets", Method::GET, "secrets", body).await;
        Ok(response.map_err(|error| error.context("failed to get all secrets"))?.json::<Entries>()?.data)
    }

    /// The project's secrets with this name. A listing does not show projects.
    async fn named(&self, name: &str) -> Result<Vec<Secret>> {
        let mut secrets = Vec::new();
        for entry in self.list().await? {
            if entry.key == name {
                secrets.push(self.get(&entry.id).await?);
            }
        }
        secrets.retain(|secret| secret.project_id.as_ref() == Some(&self.spec.project));
        Ok(secrets)
    }

    async fn lookup(&self, key: &str) -> Result<Option<Secret>> {
        if is_uuid(key) {
            return self.get(key).await.map(Some);
        }
        let mut secrets = self.named(key).await?;
        if secrets.len() > 1 {
            return Err(config(format!(
                "more than one secret found for project {} with key {key}",
                self.spec.project
            )));
        }
        Ok(secrets.pop())
    }
}

#[async_trait]
impl SecretsClient for Client {
    async fn fetch(&self, RemoteKey { key, .. }: &RemoteKey) -> Result<Document> {
        // Not `NotFound`: upstream applies no deletion policy to this provider.
        let secret = self.lookup(key).await?.ok_or_else(|| {
            ProviderError::Retryable(format!(
                "no secret found for project id {} and name {key}",
                self.spec.project
            ))
        })?;
        Ok(Document::new(secret.value.into()).with_version(secret.revision_date))
    }

    fn value(&self, document: &Document, _: &RemoteRef) -> Result<SecretBytes> {
        Ok(SecretBytes::clone(&document.content))
    }

    fn map(&self, document: &Document, _: &RemoteRef) -> Result<SecretMap> {
        extract::members(document.text()?)
            .ok_or_else(|| config("error unmarshalling secret: not a YAML or JSON object"))
    }

    /// As upstream, ignores the filters and names each value by its ID.
    async fn get_all_secrets(&self, _: &Find) -> Result<SecretMap> {
        let mut found = SecretMap::new();
        for entry in self.list().await? {
            let value = self.get(&entry.id).await?.value;
            found.insert(entry.id, value.into());
        }
        Ok(found)
    }

    /// Sends nothing, as upstream: every request counts against Bitwarden's rate limit.
    async fn validate(&self) -> Result<Validation> {
        Ok(Validation::Unknown)
    }
}

#[async_trait]
impl SecretWriter for Client {
    async fn push(&self, push: &Push<'_>) -> Result<()> {
        let (key, value) = (&push.remote.key, push.value()?);
        if key.is_empty() {
            return Err(config("remote key must be defined"));
        }
        let note = push.metadata.and_then(note).unwrap_or_default();
        let mut body = json!({
            "key": key, "value": utf8(&value)?, "note": note,
            "organizationId": self.spec.organization, "projectIds": [self.spec.project],
        });
        let _writing = self.writing.lock().await;
        let (call, method) = match self.named(key).await?.into_iter().find(|secret| secret.note == note) {
            Some(secret) if secret.value.as_bytes() == value.expose() => return Ok(()),
            Some(secret) => {
                body["id"] = secret.id.into();
                ("UpdateSecret", Method::PUT)
            }
            None => ("CreateSecret", Method::POST),
        };
        self.send(call, method, "secret", body).await?.json::<Secret>().map(drop)
    }

    async fn delete(&self, remote: &PushRef) -> Result<()> {
        let Some(Secret { id, .. }) = self.lookup(&remote.key).await? else { return Ok(()) };
        let response = self.send("DeleteSecret", Method::DELETE, "secret", json!({"ids": [id]})).await?;
        match response.json::<Entries>()?.data.as_slice() {
            [Entry { error: None, .. }] => Ok(()),
            [Entry { error: Some(message), .. }] => {
                Err(response.error(message).context("error deleting secret"))
            }
            _ => Err(response.malformed()),
        }
    }

    async fn exists(&self, remote: &PushRef) -> Result<bool> {
        Ok(self.lookup(&remote.key).await?.is_some())
    }
}

/// The server reports every SDK error as a 400, so the text decides the kind of error.
fn failure(response: &Response) -> ProviderError {
    let body = String::from_utf8_lossy(response.body.expose());
    let causes: Vec<&str> = KNOWN_CAUSES.into_iter().filter(|cause| body.contains(cause)).collect();
    match response.error(&causes.join(": ")) {
        ProviderError::Config(message) if causes.contains(&"invalid_client") => ProviderError::Auth(message),
        ProviderError::Config(message) => ProviderError::Retryable(message),
        error => error,
    }
}

/// `note` at any depth, which covers plain metadata and PushSecretMetadata.
fn note(metadata: &Json) -> Option<&str> {
    metadata["note"].as_str().or_else(|| metadata.as_object()?.values().find_map(note))
}

fn is_uuid(key: &str) -> bool {
    let lengths: Vec<usize> = key.split('-').map(str::len).collect();
    matches!(lengths[..], [32] | [8, 4, 4, 4, 12])
        && key.bytes().all(|byte| byte == b'-' || byte.is_ascii_hexdigit())
}
