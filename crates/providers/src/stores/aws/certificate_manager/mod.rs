//! Exports certificates from Certificate Manager.

mod writer;

use std::collections::BTreeMap;

use async_trait::async_trait;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use coffer_types::SecretBytes;
use coffer_types::random::uuid;
use parking_lot::Mutex;
use pem::{EncodeConfig, LineEnding, Pem};
use pkcs8::der::Decode as _;
use serde_json::{Value as Json, json};

use super::names::Names;
use crate::contract::{
    Document, ProviderContext, ProviderError, RemoteKey, RemoteRef, Result, SecretMap, SecretsClient,
    Validation, config,
};
use crate::credentials::aws::Api;
use crate::credentials::encrypted_key;
use crate::stores::cloud::{malformed, string};

const UNSUPPORTED: &str = "operation not supported by AWS Certificate Manager provider";
/// The most entries in each of a client's two caches.
const CACHE_LIMIT: usize = 512;
const UNIX_LINES: EncodeConfig = EncodeConfig::new().set_line_ending(LineEnding::LF);

pub(super) struct CertificateManager {
    api: Api,
    tagging: Api,
    names: Names,
    context: ProviderContext,
    /// The public part and the export of each certificate, by ARN. AWS charges for exports, so only a renewal
    /// causes another.
    exports: Mutex<BTreeMap<String, (Json, Document)>>,
    /// ARNs by remote key. The tag search lags, and would let a second push import a duplicate.
    imported: tokio::sync::Mutex<BTreeMap<String, String>>,
}

impl CertificateManager {
    pub(super) fn new(api: Api, tagging: Api, names: Names, context: &ProviderContext) -> Self {
        Self {
            api,
            tagging,
            names,
            context: context.clone(),
            exports: Mutex::default(),
            imported: tokio::sync::Mutex::default(),
        }
    }

    /// The certificate, its chain and its decrypted key, in PEM.
    async fn export(&self, arn: &str) -> Result<Document> {
        let description = self.api.call("DescribeCertificate", &resource(arn)).await?;
        if description["Certificate"]["Options"]["Export"] != "ENABLED" {
            return Err(config(format!(
                "certificate {arn} is not exportable (Options.Export is not ENABLED)"
            )));
        }
        let passphrase =
            uuid(&**self.context.random()).map_err(|error| ProviderError::retryable(error.to_string()))?;
        let input = json!({"CertificateArn": arn, "Passphrase": STANDARD.encode(&passphrase)});
        let output = self.api.call("ExportCertificate", &input).await?;
        let key =
            decrypt(string(&output, "PrivateKey")?, &passphrase).ok_or_else(|| malformed("PrivateKey"))?;
        let parts = [Some(string(&output, "Certificate")?), output["CertificateChain"].as_str(), Some(&key)];
        let lines = parts.into_iter().flatten().flat_map(|part| [part.trim_end_matches(['\r', '\n']), "\n"]);
        Ok(Document::new(lines.collect::<String>().into()))
    }
}

#[async_trait]
impl SecretsClient for CertificateManager {
    async fn fetch(&self, remote: &RemoteKey) -> Result<Document> {
        let arn = &remote.key;
        if arn.is_empty() {
            return Err(config("certificate ARN must be specified in remoteRef.key"));
        }
        let public = self.api.call("GetCertificate", &resource(arn)).await;
        let public = public.map_err(|failure| match failure.code == "ResourceNotFoundException" {
            true => ProviderError::not_found(),
            false => failure.error,
        })?;
        string(&public, "Certificate")?;
        if let Some((_, document)) = self.exports.lock().get(arn).filter(|(known, _)| *known == public) {
            return Ok(document.clone());
        }
        let document = self.export(arn).await?;
        cache(&mut self.exports.lock(), arn, (public, document.clone()));
        Ok(document)
    }

    fn value(&self, document: &Document, _: &RemoteRef) -> Result<SecretBytes> {
        Ok(SecretBytes::clone(&document.content))
    }

    fn map(&self, _: &Document, _: &RemoteRef) -> Result<SecretMap> {
        Err(config(UNSUPPORTED))
    }

    /// Rejects `dataFrom.extract`, because a certificate has no keys. It makes no call, whose denial would hide that
    /// reason.
    async fn get_secret_map(&self, _: &RemoteRef) -> Result<SecretMap> {
        Err(config(UNSUPPORTED))
    }

    async fn validate(&self) -> Result<Validation> {
        self.api.validate().await
    }
}

fn resource(arn: &str) -> Json {
    json!({"CertificateArn": arn})
}

fn cache<T>(entries: &mut BTreeMap<String, T>, key: &str, value: T) {
    if entries.len() >= CACHE_LIMIT {
        entries.pop_first();
    }
    entries.insert(key.to_owned(), value);
}

/// Turns an encrypted PKCS#8 key into a plain one.
fn decrypt(encrypted: &str, passphrase: &str) -> Option<String> {
    let block = pem::parse(encrypted).ok()?;
    if block.tag() == "PRIVATE KEY" {
        return Some(encrypted.to_owned());
    }
    let key = encrypted_key::decrypt(block.contents(), passphrase.as_bytes())?;
    pkcs8::PrivateKeyInfoRef::from_der(key.expose()).ok()?;
    Some(pem::encode_config(&Pem::new("PRIVATE KEY", key.expose()), UNIX_LINES))
}
