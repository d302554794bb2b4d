//! Reads and writes through the SDK server's REST API.

use async_trait::async_trait;
use coffer_http::Tls;
use coffer_types::SecretBytes;
use serde::Deserialize;
use serde_json::{Value as Json, json};

use super::{Spec, extract};
use crate::budget;
use crate::client::{HttpClient, Method, Request, Response};
use crate::contract::{
    Address, Cause, Destination, Document, FailureKind, Find, Found, Leftover, ProviderContext,
    ProviderError, Push, PushRef, Receipt, RemoteKey, RemoteRef, Result, SecretMap, SecretWriter,
    SecretsClient, Validation, config, reject_property,
};
use crate::credentials::Trust;
use crate::pattern::NamePattern;
use crate::stores::cloud::{or, utf8};
use crate::stores::location::{backend, fingerprint, retract_if_present};

/// The API that the SDK server calls by default.
const DEFAULT_API: &str = "https://api.bitwarden.com";
/// The phrases of the server's errors that may be repeated. The rest is free text, which could contain secrets.
const KNOWN_CAUSES: [&str; 5] =
    ["failed to login", "invalid_client", "403 Forbidden", "404 Not Found", THROTTLED];
const THROTTLED: &str = "429 Too Many Requests";

pub(super) struct Client {
    http: HttpClient,
    spec: Spec,
    token: SecretBytes,
    /// Held during a push. Names are not unique, so concurrent pushes of a new name would create two secrets.
    writing: tokio::sync::Mutex<()>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Secret {
    id: String,
    #[serde(default)]
    key: String,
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
        let http = context.http("Bitwarden/SecretsManager", tls.into())?.throttled_when(|answer| {
            400 <= answer.status && String::from_utf8_lossy(answer.body.expose()).contains(THROTTLED)
        });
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

    /// Reads the project's secrets with this name. Each has to be read, because a listing does not show projects.
    async fn named(&self, entries: Vec<Entry>, name: &str) -> Result<Vec<Secret>> {
        let mut secrets = Vec::new();
        for entry in entries {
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
        self.unique(self.named(self.list().await?, key).await?, key)
    }

    fn unique(&self, mut secrets: Vec<Secret>, key: &str) -> Result<Option<Secret>> {
        if secrets.len() > 1 {
            return Err(config(format!(
                "more than one secret found for project {} with key {key}",
                self.spec.project
            )));
        }
        Ok(secrets.pop())
    }

    /// The secret that a push to `destination` changes, and the others that have its name. A key is an ID only
    /// if a secret has that ID and none is named after it, as upstream and earlier releases name what they push.
    async fn target(&self, destination: &Destination) -> Result<(Option<Secret>, Vec<Secret>)> {
        let key = &destination.remote.key;
        let entries = self.list().await?;
        if key.is_empty() {
            return Err(config("remote key must be defined"));
        }
        let id = entries
            .iter()
            .find(|entry| is_uuid(key) && canonical_id(&entry.id) == canonical_id(key))
            .map(|entry| entry.id.clone());
        let named = self.named(entries, key).await?.into_iter();
        let (matching, others) = named.partition(|secret| secret.note == wanted_note(destination));
        let secret = self.unique(matching, key)?;
        match id {
            Some(id) if secret.is_none() => Ok((Some(self.get(&id).await?), Vec::new())),
            _ => Ok((secret, others)),
        }
    }

    async fn remove(&self, secret: Option<Secret>) -> Result<()> {
        let Some(Secret { id, .. }) = secret else { return Ok(()) };
        let response = self.send("DeleteSecret", Method::DELETE, "secret", json!({"ids": [id]})).await?;
        match response.json::<Entries>()?.data.as_slice() {
            [Entry { error: None, .. }] => Ok(()),
            [Entry { error: Some(message), .. }] => {
                Err(response.error(message).context("error deleting secret"))
            }
            _ => Err(response.malformed()),
        }
    }
}

#[async_trait]
impl SecretsClient for Client {
    async fn fetch(&self, RemoteKey { key, .. }: &RemoteKey) -> Result<Document> {
        // Not `NotFound`: upstream applies no deletion policy to this provider.
        let secret = self.lookup(key).await?.ok_or_else(|| {
            let message = format!("no secret found for project id {} and name {key}", self.spec.project);
            ProviderError::retryable(message).absent().caused_by(Cause::NoSuchSecret)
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

    /// As upstream, names each value by its ID.
    async fn get_all_secrets(&self, find: &Find) -> Result<SecretMap> {
        let pattern = NamePattern::of(find).await?;
        let mut found = budget::Found::default();
        for entry in self.list().await? {
            if pattern.matches(&entry.key).await? {
                let value = self.get(&entry.id).await?.value;
                found.insert(entry.id, value.into())?;
            }
        }
        Ok(found.into_map())
    }

    /// Sends nothing, as upstream: every request counts against Bitwarden's rate limit.
    async fn validate(&self) -> Result<Validation> {
        Ok(Validation::Unknown)
    }
}

#[async_trait]
impl SecretWriter for Client {
    fn recognizes_values(&self) -> bool {
        true
    }

    fn check_property(&self, property: &str) -> Result<()> {
        reject_property(property)
    }

    async fn push(&self, push: &Push<'_>) -> Result<()> {
        let destination = push.destination();
        let value = push.text()?;
        let mut body = json!({
            "key": push.remote.key,
            "value": utf8(&value)?,
            "note": wanted_note(&destination),
            "organizationId": self.spec.organization,
            "projectIds": [self.spec.project],
        });

        let _writing = self.writing.lock().await;
        let (call, method) = match self.target(&destination).await?.0 {
            Some(secret) if secret.value.as_bytes() == value.expose() => return Ok(()),
            // A secret that was found by ID keeps its name, note and project.
            Some(Secret { id, key, note, project_id, .. }) => {
                body["id"] = id.into();
                body["key"] = key.into();
                body["note"] = note.into();
                body["projectIds"] = project_id.into_iter().collect();
                ("UpdateSecret", Method::PUT)
            }
            None => ("CreateSecret", Method::POST),
        };
        self.send(call, method, "secret", body).await?.json::<Secret>().map(drop)
    }

    async fn delete(&self, remote: &PushRef) -> Result<()> {
        // Without the metadata, the note is unknown.
        let (secret, others) = self.target(&remote.destination()).await?;
        self.remove(self.unique(secret.into_iter().chain(others).collect(), &remote.key)?).await
    }

    async fn delete_at(&self, destination: &Destination) -> Result<Option<Leftover>> {
        self.remove(self.target(destination).await?.0).await.map(|()| None)
    }

    async fn exists(&self, remote: &PushRef) -> Result<bool> {
        let (secret, others) = self.target(&remote.destination()).await?;
        Ok(secret.is_some() || !others.is_empty())
    }

    async fn address_of(&self, destination: &Destination) -> Result<Address> {
        let key = &destination.remote.key;
        let found = if is_uuid(key) { self.target(destination).await?.0 } else { None };
        let (project, name, note) = match &found {
            Some(secret) => {
                (secret.project_id.as_deref().unwrap_or_default(), &secret.key, secret.note.as_str())
            }
            None => (self.spec.project.as_str(), key, wanted_note(destination)),
        };
        let object = if note.is_empty() {
            name.clone()
        } else {
            format!("{name} (note {})", fingerprint(note.as_bytes()))
        };
        // The project is part of the object, because an ID can name a secret of any project.

        let backend = backend(
            "bitwarden",
            or(&self.spec.api_url, DEFAULT_API),
            &[("organization", &self.spec.organization.to_lowercase())],
        );
        Ok(Address::new(backend, format!("{}/{object}", project.to_lowercase()), ""))
    }

    async fn inspect(&self, push: &Push<'_>) -> Result<Found> {
        let (secret, others) = self.target(&push.destination()).await?;
        // A second secret with the name would make the first unreadable by name.
        let secret = secret.as_ref().or(others.first());
        Ok(Found::by_value(push, secret.map(|secret| secret.value.as_bytes())))
    }

    async fn retract(&self, receipt: &Receipt) -> Result<Option<Leftover>> {
        let by_id = is_uuid(&receipt.destination.remote.key);
        retract_if_present(self, receipt, |address| by_id && address.backend == receipt.address.backend).await
    }
}

/// Converts a failed response. The server reports every SDK error as a 400, so the message decides the kind of
/// error.
fn failure(response: &Response) -> ProviderError {
    let body = String::from_utf8_lossy(response.body.expose());
    let causes: Vec<&str> = KNOWN_CAUSES.into_iter().filter(|cause| body.contains(cause)).collect();
    match response.error(&causes.join(": ")) {
        ProviderError { kind: FailureKind::Config, message, .. } if causes.contains(&"invalid_client") => {
            ProviderError::auth(message)
        }
        ProviderError { kind: FailureKind::Config, message, .. } => ProviderError::retryable(message),
        error => error,
    }
}

/// Finds `note` at any depth, which covers plain metadata and PushSecretMetadata.
fn note(metadata: &Json) -> Option<&str> {
    metadata["note"].as_str().or_else(|| metadata.as_object()?.values().find_map(note))
}

fn wanted_note(destination: &Destination) -> &str {
    destination.metadata.as_ref().and_then(note).unwrap_or_default()
}

fn canonical_id(id: &str) -> String {
    id.replace('-', "").to_lowercase()
}

fn is_uuid(key: &str) -> bool {
    let lengths: Vec<usize> = key.split('-').map(str::len).collect();
    matches!(lengths[..], [32] | [8, 4, 4, 4, 12])
        && key.bytes().all(|byte| byte == b'-' || byte.is_ascii_hexdigit())
}
