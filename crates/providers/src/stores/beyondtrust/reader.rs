//! Reading Secrets Safe secrets and the passwords of managed accounts.

use async_trait::async_trait;
use coffer_types::SecretBytes;
use serde_json::{Value as Json, json};

use super::api::{Api, listed, titled};
use super::spec::Kind;
use crate::client::Method;
use crate::contract::{
    Document, ProviderError, RemoteKey, RemoteRef, Result, SecretMap, SecretsClient, Validation, config,
};
use crate::https::segment;
use crate::stores::cloud::{malformed, or, string};

#[async_trait]
impl SecretsClient for Api {
    async fn fetch(&self, RemoteKey { key, .. }: &RemoteKey) -> Result<Document> {
        let separator = or(&self.server.separator, "/");
        let (kind, key) = self.server.split(key)?;
        let is_secret = kind == Kind::Secret;
        let (path, name) = key.rsplit_once(separator).unwrap_or((key, key));
        let path = path.trim();
        let name = name.trim();
        if path.is_empty() || name.is_empty() || (!is_secret && path.contains(separator)) {
            return Err(config("invalid retrieval path. Provide one path, separator and name"));
        }
        let value = if is_secret {
            self.secret(path, name, separator).await
        } else {
            self.password(path, name).await
        };
        value.map(Document::new)
    }

    fn value(&self, document: &Document, _: &RemoteRef) -> Result<SecretBytes> {
        Ok(SecretBytes::clone(&document.content))
    }

    fn map(&self, _: &Document, _: &RemoteRef) -> Result<SecretMap> {
        Err(config("extract is not supported by BeyondTrust Password Safe"))
    }

    async fn validate(&self) -> Result<Validation> {
        self.ensure_session().await.map(|()| Validation::Ready)
    }

    async fn close(&self) {
        self.sign_out().await;
    }
}

impl Api {
    async fn secret(&self, path: &str, title: &str, separator: &str) -> Result<SecretBytes> {
        let request = self
            .versioned(Method::GET, "secrets-safe/secrets")
            .query("path", path)
            .query("title", title)
            .query("separator", separator)
            .query("decrypt", &self.server.decrypt.to_string());
        let response = self.send("GetSecret", request).await?;
        if listed(&response)?.is_empty() {
            return Err(ProviderError::not_found());
        }
        // Not `NotFound`: upstream has read a secret with a similar title, and its Secret must not be deleted.
        let similar =
            || config(format!("no secret in {path:?} has the title {title:?}; use its full title")).absent();
        let secret = titled(&response, title)?.ok_or_else(similar)?;
        let id = segment(string(&secret, "Id")?)?;
        if !secret["SecretType"].as_str().is_some_and(|kind| kind.eq_ignore_ascii_case("FILE")) {
            // Only with `decrypt: false` may the server leave the value out.
            let password = secret["Password"].as_str().or((!self.server.decrypt).then_some(""));
            return Ok(password.ok_or_else(|| malformed("Password"))?.to_owned().into());
        }
        let request = self.versioned(Method::GET, &format!("secrets-safe/secrets/{id}/file/download"));
        let response = self.send("GetFile", request).await?;
        let is_page = response.header("content-type").is_some_and(|kind| kind.starts_with("text/html"));
        if is_page { Err(response.malformed()) } else { Ok(response.body) }
    }

    /// Checks a password out, reads it and checks it in again.
    async fn password(&self, system: &str, account: &str) -> Result<SecretBytes> {
        self.context.allow_effect("each read checks the password out and in, after which it may change")?;
        let request = self.request(Method::GET, "ManagedAccounts");
        let request = request.query("systemName", system).query("accountName", account);
        let response = self.respond("GetManagedAccount", request).await?;
        let is_absent = |message: String| message.eq_ignore_ascii_case("Managed Account not found");
        if response.status == 404 && response.json().is_ok_and(is_absent) {
            return Err(ProviderError::not_found());
        }
        let account: Json = response.success()?.json()?;
        let id = |field| account[field].as_u64().ok_or_else(|| malformed(field));
        let body = json!({
            "SystemID": id("SystemId")?, "AccountID": id("AccountId")?,
            "DurationMinutes": 5, "Reason": "ExternalSecret", "ConflictOption": "reuse",
        });

        let _checkout = self.checkout.lock().await;
        let request = self.request(Method::POST, "Requests").json(&body).idempotent(true);
        let id: u64 = self.send("CreateRequest", request).await?.json()?;

        let read = self.send("GetCredential", self.request(Method::GET, &format!("Credentials/{id}"))).await;
        let request = self.request(Method::PUT, &format!("Requests/{id}/checkin")).json(&json!({}));
        let returned = self.send("CheckIn", request).await;
        let password: String = read?.json()?;
        let returned = returned?;
        if returned.body.is_empty() { Ok(password.into()) } else { Err(returned.malformed()) }
    }
}
