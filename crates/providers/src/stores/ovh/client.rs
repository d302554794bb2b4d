//! Reading and pushing OKMS secrets.

use std::collections::BTreeMap;

use async_trait::async_trait;
use coffer_types::SecretBytes;
use serde::de::IgnoredAny;
use serde_json::{Map, Value as Json};

use super::api::Api;
use crate::client::{Method, Request, Response};
use crate::contract::{
    Address, Destination, Document, Find, Found, Leftover, PropertyRoot, ProviderError, Push, PushRef,
    Receipt, RemoteKey, RemoteRef, Result, SecretMap, SecretWriter, SecretsClient, Validation, config,
};
use crate::json;
use crate::pattern::NamePattern;
use crate::stores::cloud::{is_json, malformed, read_all, utf8};
use crate::stores::location::backend;
use crate::{go_json, property};

/// The members of a secret, with each value as JSON.
type Members = BTreeMap<String, String>;

#[async_trait]
impl SecretsClient for Api {
    async fn fetch(&self, RemoteKey { key, version, .. }: &RemoteKey) -> Result<Document> {
        let number = (!version.is_empty()).then(|| version.parse()).transpose();
        let number = number.map_err(|_| config(format!("invalid secret version {version:?}")))?;
        let found = self.read(key, number).await;
        let found =
            found.map_err(|error| error.context(&format!("failed to retrieve secret at path {key:?}")))?;
        found.map(|(document, _)| document).ok_or_else(ProviderError::not_found)
    }

    fn value(&self, document: &Document, remote: &RemoteRef) -> Result<SecretBytes> {
        let path = &remote.property;
        if path.is_empty() {
            return Ok(SecretBytes::clone(&document.content));
        }
        let missing = || config(format!("secret property {path:?} not found"));
        property::require(document.text()?, path, missing).map(Into::into)
    }

    fn map(&self, document: &Document, remote: &RemoteRef) -> Result<SecretMap> {
        let object = self.value(document, remote)?;
        if object.is_empty() {
            return Ok(SecretMap::new());
        }
        let map = json::members(utf8(&object)?).and_then(|members| {
            members.into_iter().map(|(name, value)| Some((name, json::bytes(value.get())?))).collect()
        });
        map.ok_or_else(|| config(format!("secret property {:?} is not a JSON object", remote.property)))
    }

    fn property_root(&self) -> PropertyRoot {
        PropertyRoot::Document
    }

    async fn get_all_secrets(&self, find: &Find) -> Result<SecretMap> {
        let pattern = NamePattern::of(find).await?;
        let root = find.path.as_deref().unwrap_or_default();
        if root.starts_with('/') || root.contains("//") {
            return Err(config(format!("invalid path {root:?}: cannot start with a / or contain a //")));
        }
        let paths = pattern.select(self.walk(root.trim_end_matches('/')).await?).await?;
        read_all(paths, |path| async move { Ok(self.read(&path, None).await?.map(|(document, _)| document)) })
            .await
    }

    async fn validate(&self) -> Result<Validation> {
        let response = self.call("ListSecrets", self.secrets(Method::GET)).await;
        let response = response.map_err(|error| error.context("failed to validate secret store"))?;
        response.json::<Option<Vec<IgnoredAny>>>().map(|_| Validation::Ready)
    }
}

#[async_trait]
impl SecretWriter for Api {
    fn recognizes_values(&self) -> bool {
        true
    }

    async fn push(&self, push: &Push<'_>) -> Result<()> {
        let PushRef { key: path, property } = push.remote;
        let data = data(push)?;
        let _writing = self.writing.lock().await;
        let Some((mut members, number)) = self.current(path).await? else {
            let data = if property.is_empty() { data } else { encode(&[(property.clone(), data)].into()) };
            let body = format!(r#"{{"path":{},"version":{{"data":{data}}}}}"#, quoted(path));
            return self.write("CreateSecret", self.secrets(Method::POST), body).await;
        };
        if selected(&members, property).is_some_and(|stored| json::is_same_when_rounded(&stored, &data)) {
            return Ok(());
        }
        let cas = self.cas_required.then(|| number.ok_or_else(|| malformed("currentVersion"))).transpose()?;
        if property.is_empty() {
            return self.update(path, &data, cas).await;
        }
        members.insert(property.clone(), data);
        self.update(path, &encode(&members), cas).await
    }

    async fn delete(&self, remote: &PushRef) -> Result<()> {
        self.delete_value(remote, false).await.map(drop)
    }

    async fn keeps_last_of(&self, key: &str, properties: &[&str]) -> Result<bool> {
        let Some((members, _)) = self.current(key).await? else { return Ok(false) };
        Ok(1 < members.len() && members.keys().all(|name| properties.contains(&name.as_str())))
    }

    async fn retract(&self, receipt: &Receipt) -> Result<Option<Leftover>> {
        receipt.confirm(&self.address_of(&receipt.destination).await?)?;
        self.delete_value(&receipt.destination.remote, receipt.moved).await
    }

    fn version_prefix(&self) -> Option<&'static str> {
        Some("")
    }

    async fn exists(&self, remote: &PushRef) -> Result<bool> {
        let response = self.try_call("GetSecret", self.secret(Method::GET, &remote.key)?).await?;
        response.as_ref().map_or(Ok(false), |response| confirm(response).map(|()| true))
    }

    async fn address_of(&self, Destination { remote, .. }: &Destination) -> Result<Address> {
        Ok(Address::new(backend("ovh", &self.base, &[]), &remote.key, &remote.property))
    }

    async fn identity(&self, Destination { remote, .. }: &Destination) -> Result<Option<String>> {
        let Some(response) = self.try_call("GetSecret", self.secret(Method::GET, &remote.key)?).await? else {
            return Ok(None);
        };
        Ok(response.json::<serde_json::Value>()?["metadata"]["createdAt"].as_str().map(str::to_owned))
    }

    async fn inspect(&self, push: &Push<'_>) -> Result<Found> {
        let current = self.current(&push.remote.key).await?;
        Ok(match current.and_then(|(members, _)| selected(&members, &push.remote.property)) {
            Some(stored) => {
                Found::present(push, data(push).is_ok_and(|data| json::is_same_when_rounded(&stored, &data)))
            }
            None => Found::Absent,
        })
    }
}

impl Api {
    /// Deletes a secret or one property of it, and returns what it left on purpose. If the value has only `moved` to
    /// another address, a secret with earlier versions is not removed.
    async fn delete_value(&self, remote: &PushRef, moved: bool) -> Result<Option<Leftover>> {
        let _writing = self.writing.lock().await;
        if moved || !remote.property.is_empty() {
            let Some((mut members, number)) = self.current(&remote.key).await? else { return Ok(None) };
            if !remote.property.is_empty() {
                if members.remove(&remote.property).is_none() {
                    return Ok(None);
                }
                if !members.is_empty() {
                    return self.update(&remote.key, &encode(&members), number).await.map(|()| None);
                }
            }
            if moved && number != Some(1) {
                return Ok(Some(Leftover::Irrecoverable));
            }
        }
        let response = self.try_call("DeleteSecret", self.secret(Method::DELETE, &remote.key)?).await?;
        response.as_ref().map_or(Ok(()), confirm).map(|()| None)
    }

    /// The members, whose numbers keep their precision, and the number of the current version.
    async fn current(&self, path: &str) -> Result<Option<(Members, Option<u64>)>> {
        let Some((document, number)) = self.read(path, None).await? else { return Ok(None) };
        let members = json::members(document.text()?).ok_or_else(|| malformed("data"))?.into_iter();
        Ok(Some((members.map(|(name, value)| (name, value.to_string())).collect(), number)))
    }

    async fn update(&self, path: &str, data: &str, cas: Option<u64>) -> Result<()> {
        let mut request = self.secret(Method::PUT, path)?;
        if let Some(version) = cas {
            request = request.query("cas", &version.to_string());
        }
        self.write("UpdateSecret", request, format!(r#"{{"version":{{"data":{data}}}}}"#)).await
    }

    async fn write(&self, call: &'static str, request: Request, body: String) -> Result<()> {
        confirm(&self.call(call, request.header("content-type", "application/json").body(body)).await?)
    }
}

/// The object to store. Values that are JSON are embedded unless that would alter them, and others become strings.
fn data(push: &Push<'_>) -> Result<String> {
    let values = match push.secret_key {
        "" => push.text_data()?.clone(),
        key => SecretMap::from([(key.to_owned(), push.text()?)]),
    };
    if values.is_empty() {
        return Err(config("provided secret is empty"));
    }
    let mut members = Vec::new();
    for (key, value) in &values {
        let text = utf8(value)?;
        members.push(format!(
            "{}:{}",
            quoted(key),
            if is_json(value) && survives_embedding(text) { text.to_owned() } else { quoted(text) }
        ));
    }
    Ok(format!("{{{}}}", members.join(",")))
}

/// Whether a read returns the JSON value `text` again: exactly, or for an object or a list in another layout.
fn survives_embedding(text: &str) -> bool {
    match text.trim_start().as_bytes().first() {
        Some(b'{' | b'[') => !json::loses_digits(text),
        // A read removes a string's quotes, and null is empty.
        Some(b'"' | b'n') => false,
        _ => json::rounded(text).as_deref() == Some(text),
    }
}

/// The JSON that a push to `property` would replace.
fn selected(members: &Members, property: &str) -> Option<String> {
    if property.is_empty() { Some(encode(members)) } else { members.get(property).cloned() }
}

fn encode(members: &Members) -> String {
    let members: Vec<_> = members.iter().map(|(name, value)| format!("{}:{value}", quoted(name))).collect();
    format!("{{{}}}", members.join(","))
}

fn quoted(text: &str) -> String {
    go_json::string(text.as_bytes(), false)
}

/// Checks that a successful response is the service's and not a proxy's.
fn confirm(response: &Response) -> Result<()> {
    if response.body.is_empty() { Ok(()) } else { response.json::<Map<String, Json>>().map(drop) }
}
