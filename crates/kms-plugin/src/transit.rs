//! A backend whose keys stay in the transit engine of OpenBao or Vault.
//!
//! A key ID contains the key's version and that version's creation time. `bao write -f transit/keys/KEY/rotate`
//! therefore changes the ID, and so does deleting the key and creating it again.

mod client;
mod login;
mod session;
#[cfg(test)]
mod tests;

use std::path::PathBuf;
use std::sync::Arc;

use async_trait::async_trait;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use client::Client;
use coffer_crypto::kms::{Annotations, KmsEncrypted};
use coffer_http::{Network as _, Proxies, SystemNetwork, Tls, TransportError, redact_url};
use coffer_runtime::reload::Reloading;
use coffer_types::SecretBytes;
use coffer_types::time::{Clock, Timestamp};
pub use login::AppRole;
use login::Source;
use serde_json::{Value, json};
use session::Session;

use crate::backend::{Backend, BackendError};

/// The settings that select a key in a transit engine.
pub struct TransitConfig {
    /// The server's URL.
    pub address: String,
    /// The mount path of the transit engine.
    pub mount: String,
    /// The key's name.
    pub key: String,
    /// The Vault namespace.
    pub namespace: Option<String>,
    /// The file that holds the token.
    pub token_file: PathBuf,
    /// The CA certificates in PEM; defaults to those of the system.
    pub authority: Option<Vec<u8>>,
    /// The proxy settings.
    pub proxies: Proxies,
    /// The clock for deadlines.
    pub clock: Arc<dyn Clock>,
}

/// Why a [`TransitConfig`] cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum TransitError {
    /// The address is not an HTTP or HTTPS URL.
    #[error("address {0:?} is not a URL")]
    Address(String),
    /// A name cannot be part of a URL path.
    #[error("{setting} {name:?} is not a valid name")]
    Name {
        /// `mount`, `key` or `approle-mount`.
        setting: &'static str,
        /// The invalid name.
        name: String,
    },
    /// The token file, or a file of the AppRole, cannot be read.
    #[error("{0}")]
    Token(String),
    /// The CA is invalid.
    #[error(transparent)]
    Tls(TransportError),
}

/// A [`Backend`] that encrypts and decrypts through a transit engine.
pub struct Transit {
    session: Session,
    network: Arc<SystemNetwork>,
    mount: String,
    key: String,
}

impl Transit {
    /// Creates the backend and reads the token file. No request is sent yet.
    pub fn new(config: TransitConfig) -> Result<Self, TransitError> {
        let source = Source::File(config.token_file.clone());
        Self::with_source(config, source)
    }

    /// Creates a backend that logs in with the AppRole `role` at its first request, and ignores
    /// [`TransitConfig::token_file`].
    pub fn with_app_role(config: TransitConfig, role: AppRole) -> Result<Self, TransitError> {
        check_name("approle-mount", &role.mount)?;
        Self::with_source(config, Source::AppRole(role))
    }

    /// Makes the backend reload its CA certificates whenever `file` changes. It starts with
    /// [`TransitConfig::authority`].
    #[must_use]
    pub fn reloading_authority(mut self, file: PathBuf) -> Self {
        let network = self.network.clone();
        let transport = &mut self.session.client.transport;
        *transport = Reloading::new(transport.current(), vec![file], move |contents| {
            let tls = Tls { authority: Some(contents[0].expose().to_vec()), identity: None };
            network.transport(tls.into()).map_err(|error| error.to_string())
        });
        self
    }

    fn with_source(config: TransitConfig, source: Source) -> Result<Self, TransitError> {
        if !config.address.starts_with("http://") && !config.address.starts_with("https://") {
            return Err(TransitError::Address(redact_url(&config.address)));
        }
        check_name("mount", &config.mount)?;
        check_name("key", &config.key)?;

        let tls = Tls { authority: config.authority, identity: None };
        let network = Arc::new(SystemNetwork::new(config.proxies, config.clock.clone()));
        let client = Client {
            transport: Reloading::fixed(network.transport(tls.into()).map_err(TransitError::Tls)?),
            address: config.address.trim_end_matches('/').to_owned(),
            namespace: config.namespace,
        };
        let session = Session::new(client, source, config.clock).map_err(TransitError::Token)?;
        Ok(Self { session, network, mount: config.mount.trim_matches('/').to_owned(), key: config.key })
    }

    /// Returns the number of the key's newest version, and the server's description of all versions.
    async fn versions(&self) -> Result<(u64, Value), BackendError> {
        let path = format!("{}/keys/{}", self.mount, self.key);
        let found = self.session.call(&path, None).await?;
        let newest = found["data"]["latest_version"].as_u64();
        let newest =
            newest.ok_or_else(|| BackendError::Unavailable(format!("{path} returned no key version")))?;
        Ok((newest, found["data"]["keys"].clone()))
    }

    fn key_id(&self, version: u64, versions: &Value) -> String {
        // The server gives a symmetric key's creation time in seconds, and describes other keys with an object.
        let created = match &versions[version.to_string()] {
            Value::Number(seconds) => seconds.to_string(),
            described => described["creation_time"].as_str().unwrap_or("unknown").to_owned(),
        };
        format!("{}/{}/v{version}/{created}", self.mount, self.key)
    }

    /// Returns a string field of a response's `data`, or an error if it is missing.
    fn data_field<'a>(&self, response: &'a Value, field: &str) -> Result<&'a str, BackendError> {
        let text = response["data"][field].as_str();
        text.ok_or_else(|| {
            BackendError::Unavailable(format!(
                "{} returned no {field}",
                redact_url(&self.session.client.address)
            ))
        })
    }
}

fn check_name(setting: &'static str, name: &str) -> Result<(), TransitError> {
    let usable = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_' | b'.' | b'/');
    if name.is_empty() || !name.bytes().all(usable) || name.contains("..") {
        return Err(TransitError::Name { setting, name: name.to_owned() });
    }
    Ok(())
}

#[async_trait]
impl Backend for Transit {
    async fn maintain(&self) {
        self.session.maintain().await;
    }

    fn credential_end(&self) -> Option<Timestamp> {
        self.session.end()
    }

    async fn current_key_id(&self) -> Result<String, BackendError> {
        let (newest, versions) = self.versions().await?;
        Ok(self.key_id(newest, &versions))
    }

    async fn encrypt(&self, plaintext: &SecretBytes) -> Result<KmsEncrypted, BackendError> {
        let path = format!("{}/encrypt/{}", self.mount, self.key);
        let body = json!({"plaintext": STANDARD.encode(plaintext.expose())});
        let response = self.session.call(&path, Some(&body)).await?;
        let ciphertext = self.data_field(&response, "ciphertext")?;

        // The ciphertext starts like `vault:v3:`, with the version that encrypted it. A newer one may exist by now.
        let version =
            ciphertext.split(':').nth(1).and_then(|version| version.strip_prefix('v')?.parse().ok());
        let version =
            version.ok_or_else(|| BackendError::Unavailable(format!("{path} returned no version")))?;
        let (_, versions) = self.versions().await?;
        Ok(KmsEncrypted {
            ciphertext: ciphertext.as_bytes().to_vec(),
            key_id: self.key_id(version, &versions),
            annotations: Annotations::new(),
        })
    }

    async fn decrypt(&self, encrypted: &KmsEncrypted) -> Result<SecretBytes, BackendError> {
        let ciphertext = std::str::from_utf8(&encrypted.ciphertext)
            .map_err(|_| BackendError::Invalid("the ciphertext is not from this backend".to_owned()))?;
        let path = format!("{}/decrypt/{}", self.mount, self.key);
        let response = self.session.call(&path, Some(&json!({"ciphertext": ciphertext}))).await?;
        let plaintext = STANDARD.decode(self.data_field(&response, "plaintext")?).map(SecretBytes::new);
        plaintext.map_err(|_| BackendError::Unavailable(format!("{path} returned invalid base64")))
    }
}
