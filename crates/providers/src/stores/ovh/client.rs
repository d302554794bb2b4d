//! Reading and pushing OKMS secrets.

use async_trait::async_trait;
use coffer_types::SecretBytes;
use serde::de::IgnoredAny;
use serde_json::{Map, Value as Json};

use super::api::Api;
use crate::client::{Method, Response};
use crate::contract::{
    Document, Find, ProviderError, Push, PushRef, RemoteKey, RemoteRef, Result, SecretMap, SecretWriter,
    SecretsClient, Validation, config,
};
use crate::json::{self, Numbers};
use crate::stores::cloud::{is_json, malformed, name_pattern, read_all, utf8};
use crate::{go_json, property};

#[async_trait]
impl SecretsClient for Api {
    async fn fetch(&self, RemoteKey { key, version, metadata }: &RemoteKey) -> Result<Document> {
        if *metadata {
            return Err(config("fetch metadata policy not supported"));
        }
        let number = (!version.is_empty()).then(|| version.parse()).transpose();
        let number = number.map_err(|_| config(format!("invalid secret version {version:?}")))?;
        let found = self.read(key, number).await;
        let found =
            found.map_err(|error| error.context(&format!("failed to retrieve secret at path {key:?}")))?;
        found.map(|(document, _)| document).ok_or(ProviderError::NotFound)
    }

    fn value(&self, document: &Document, remote: &RemoteRef) -> Result<SecretBytes> {
        let path = &remote.property;
        if path.is_empty() {
            return Ok(SecretBytes::clone(&document.content));
        }
        let found = property::get(document.text()?, path)?;
        found.map(Into::into).ok_or_else(|| config(format!("secret property {path:?} not found")))
    }

    fn map(&self, document: &Document, remote: &RemoteRef) -> Result<SecretMap> {
        let object = self.value(document, remote)?;
        if object.is_empty() {
            return Ok(SecretMap::new());
        }
        let map = json::members(utf8(&object)?).and_then(|members| {
            members
                .into_iter()
                .map(|(name, value)| Some((name, json::bytes(value.get(), Numbers::Float)?)))
                .collect()
        });
        map.ok_or_else(|| config(format!("secret property {:?} is not a JSON object", remote.property)))
    }

    async fn get_all_secrets(&self, find: &Find) -> Result<SecretMap> {
        let (pattern, root) = (name_pattern(find)?, find.path.as_deref().unwrap_or_default());
        if root.starts_with('/') || root.contains("//") {
            return Err(config(format!("invalid path {root:?}: cannot start with a / or contain a //")));
        }
        let mut paths = self.walk(root.trim_end_matches('/')).await?;
        paths.retain(|path| pattern.is_match(path));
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
    async fn push(&self, push: &Push<'_>) -> Result<()> {
        let (path, data) = (&push.remote.key, data(push)?);
        let version = format!(r#""version":{{"data":{data}}}"#);
        let (call, request, body) = match self.read(path, None).await? {
            Some((current, _))
                if json::canonical(&data, Numbers::Float, true).as_deref() == Some(current.text()?) =>
            {
                return Ok(());
            }
            Some((_, number)) => {
                let mut request = self.secret(Method::PUT, path)?;
                if self.cas_required {
                    request =
                        request.query("cas", &number.ok_or_else(|| malformed("currentVersion"))?.to_string());
                }
                ("UpdateSecret", request, format!("{{{version}}}"))
            }
            None => {
                let body = format!(r#"{{"path":{},{version}}}"#, quoted(path));
                ("CreateSecret", self.secrets(Method::POST), body)
            }
        };
        confirm(&self.call(call, request.header("content-type", "application/json").body(body)).await?)
    }

    async fn delete(&self, remote: &PushRef) -> Result<()> {
        let response = self.try_call("DeleteSecret", self.secret(Method::DELETE, &remote.key)?).await?;
        response.as_ref().map_or(Ok(()), confirm)
    }

    async fn exists(&self, remote: &PushRef) -> Result<bool> {
        let response = self.try_call("GetSecret", self.secret(Method::GET, &remote.key)?).await?;
        response.as_ref().map_or(Ok(false), |response| confirm(response).map(|()| true))
    }
}

/// The object to store. Values that are JSON are embedded as they are, and others become strings.
fn data(push: &Push<'_>) -> Result<String> {
    let values = match push.secret_key {
        "" => push.secret.data.clone(),
        key => SecretMap::from([(key.to_owned(), push.value()?)]),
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
            if is_json(value) { text.to_owned() } else { quoted(text) }
        ));
    }
    let object = format!("{{{}}}", members.join(","));
    Ok(match push.remote.property.as_str() {
        "" => object,
        property => format!("{{{}:{object}}}", quoted(property)),
    })
}

fn quoted(text: &str) -> String {
    go_json::string(text.as_bytes(), false)
}

/// Checks that a successful response is the service's and not a proxy's.
fn confirm(response: &Response) -> Result<()> {
    if response.body.is_empty() { Ok(()) } else { response.json::<Map<String, Json>>().map(drop) }
}
