//! Reading and decrypting Onboardbase secrets.

use async_trait::async_trait;
use aws_lc_rs::cipher::{AES_256, DecryptionContext, PaddedBlockDecryptingKey, UnboundCipherKey};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use coffer_types::SecretBytes;
use md5::{Digest as _, Md5};
use serde_json::Value as Json;
use zeroize::Zeroizing;

use super::Spec;
use crate::client::{HttpClient, Request};
use crate::contract::{
    Document, Find, PropertyRoot, ProviderError, RemoteKey, RemoteRef, Result, SecretMap, SecretsClient,
    Validation, config,
};
use crate::pattern::NamePattern;
use crate::property;
use crate::stores::cloud::{list, members, string};

const UNREADABLE: &str = "unable to decrypt secret payload: check the passcode";

pub(super) struct Client {
    pub(super) http: HttpClient,
    pub(super) spec: Spec,
    pub(super) api_key: SecretBytes,
    pub(super) passcode: SecretBytes,
}

impl Client {
    async fn send(&self, call: &'static str, request: Request) -> Result<Json> {
        let request = request.secret_header("api_key", self.api_key.expose());
        let response = self.http.send(call, request).await?.success()?;
        response.json().ok().filter(Json::is_object).ok_or_else(|| response.malformed())
    }

    /// Downloads and decrypts the whole environment. Every read needs that, because names are encrypted too.
    async fn secrets(&self) -> Result<SecretMap> {
        let mut request = Request::get(format!("{}/secrets", self.spec.api_url()?));
        for (name, value) in [("environment", &self.spec.environment), ("project", &self.spec.project)] {
            if !value.is_empty() {
                request = request.query(name, value);
            }
        }
        let body = self.send("GetSecrets", request).await?;
        let open = |secret: &Json, field: &str| {
            decrypt(string(secret, field)?, self.passcode.expose())
                .ok_or_else(|| ProviderError::auth(UNREADABLE.to_owned()))
        };
        let secrets = list(&body["data"], "secrets")?.iter();
        secrets.map(|secret| Ok((open(secret, "key")?, open(secret, "value")?.into()))).collect()
    }
}

#[async_trait]
impl SecretsClient for Client {
    async fn fetch(&self, RemoteKey { key, .. }: &RemoteKey) -> Result<Document> {
        // Not `NotFound`: upstream applies no deletion policy to this provider.
        let missing = || ProviderError::retryable(format!("secret {key} not found"));
        match self.secrets().await?.remove(key) {
            None => Err(missing().absent()),
            Some(value) if value.is_empty() => Err(missing()),
            Some(value) => Ok(Document::new(value)),
        }
    }

    fn value(
        &self,
        document: &Document,
        RemoteRef { remote, property: path }: &RemoteRef,
    ) -> Result<SecretBytes> {
        if path.is_empty() {
            return Ok(SecretBytes::clone(&document.content));
        }
        let missing =
            || config(format!("cannot find property {path} in secret data for key: {:?}", remote.key));
        property::require(document.text()?, path, missing).map(Into::into)
    }

    fn map(&self, document: &Document, remote: &RemoteRef) -> Result<SecretMap> {
        members(&self.value(document, remote)?, &format!("unable to unmarshal secret {}", remote.remote.key))
    }

    fn property_root(&self) -> PropertyRoot {
        PropertyRoot::Document
    }

    async fn get_all_secrets(&self, find: &Find) -> Result<SecretMap> {
        let pattern = NamePattern::of(find).await?;
        let prefix = find.path.as_deref().unwrap_or_default();
        let mut found = self.secrets().await?;
        found.retain(|name, _| name.starts_with(prefix));
        pattern.select_values(found).await
    }

    async fn validate(&self) -> Result<Validation> {
        self.send("Authenticate", Request::get(format!("{}/team/members", self.spec.api_url()?)))
            .await
            .map(|_| Validation::Ready)
    }
}

/// Decrypts CryptoJS's format: AES-256-CBC, with the key and IV from OpenSSL's `EVP_BytesToKey`.
fn decrypt(encoded: &str, passcode: &[u8]) -> Option<String> {
    let mut sealed = Zeroizing::new(BASE64_STANDARD.decode(encoded).ok()?);
    let (header, data) = sealed.split_at_mut_checked(16)?;
    let salt = header.strip_prefix(b"Salted__")?;
    let mut material = Zeroizing::new(Vec::<u8>::with_capacity(48));
    for _ in 0..3 {
        let previous = &material[material.len().saturating_sub(16)..];
        let block = Md5::new().chain_update(previous).chain_update(passcode).chain_update(salt).finalize();
        material.extend(block);
    }
    let (key, iv) = material.split_last_chunk::<16>()?;
    let key = PaddedBlockDecryptingKey::cbc_pkcs7(UnboundCipherKey::new(&AES_256, key).ok()?).ok()?;
    if data.is_empty() {
        return None;
    }
    String::from_utf8(key.decrypt(data, DecryptionContext::Iv128((*iv).into())).ok()?.to_vec()).ok()
}
