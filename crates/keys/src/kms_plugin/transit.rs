//! OpenBao's or Vault's transit engine: keys that never leave it.
//!
//! The name of a key that stored values carry holds its version and when that was made, so
//! that `bao write -f transit/keys/KEY/rotate` is a rotation, and a key that was deleted and
//! made anew is another key.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use coffer_http::{Answer, Https, HttpsError, Proxies, SystemNetwork, Tls, redact_url};
use coffer_types::SecretBytes;
use coffer_types::time::Clock;
use http::{Method, Request};
use parking_lot::RwLock;
use serde_json::{Value, json};
use tokio::sync::Notify;

use coffer_crypto::kms::{Annotations, KmsEncrypted};

use super::{Backend, BackendError};

/// The shortest and longest pauses between renewals of the token.
const MIN_RENEWAL: Duration = Duration::from_secs(1);
const MAX_RENEWAL: Duration = Duration::from_secs(3600);
/// The longest pause after a failed renewal.
const RENEWAL_RETRY: Duration = Duration::from_secs(30);

/// What leads to a key.
pub struct TransitConfig {
    /// The server's URL.
    pub address: String,
    /// Mount path of the transit engine.
    pub mount: String,
    /// The key's name.
    pub key: String,
    /// The Vault namespace.
    pub namespace: Option<String>,
    /// The file that holds the token.
    pub token_file: PathBuf,
    /// PEM of the CA; the system's unless given.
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
        /// `mount` or `key`.
        setting: &'static str,
        /// The invalid name.
        name: String,
    },
    /// The token file cannot be read.
    #[error("{0}")]
    Token(String),
    /// The CA is invalid.
    #[error(transparent)]
    Tls(HttpsError),
}

/// The backend.
pub struct Transit {
    config: TransitConfig,
    https: Https,
    credential: RwLock<Credential>,
    /// The token file has another token, whose lifetime may be shorter.
    replaced: Notify,
}

#[derive(Clone)]
struct Credential {
    token: SecretBytes,
    /// Whose the token is, as the server calls it; for errors.
    identity: String,
}

impl Transit {
    /// Reads the token; asks nobody yet.
    pub fn new(mut config: TransitConfig) -> Result<Self, TransitError> {
        if !config.address.starts_with("http://") && !config.address.starts_with("https://") {
            return Err(TransitError::Address(redact_url(&config.address)));
        }
        for (setting, name) in [("mount", &config.mount), ("key", &config.key)] {
            let usable = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_' | b'.' | b'/');
            if name.is_empty() || !name.bytes().all(usable) || name.contains("..") {
                return Err(TransitError::Name { setting, name: name.clone() });
            }
        }
        config.address = config.address.trim_end_matches('/').to_owned();
        config.mount = config.mount.trim_matches('/').to_owned();
        let token = token(&config.token_file).map_err(TransitError::Token)?;
        let tls = Tls { authority: config.authority.take(), identity: None };
        let https = SystemNetwork::new(config.proxies.clone(), config.clock.clone())
            .client(tls.into())
            .map_err(TransitError::Tls)?;
        let identity = "unknown identity".to_owned();
        Ok(Self {
            config,
            https,
            credential: RwLock::new(Credential { token, identity }),
            replaced: Notify::new(),
        })
    }

    /// Sends a request. When the token is refused its file is read again, and the request is sent
    /// once more: a token that was renewed outside needs no restart.
    async fn ask(&self, method: Method, path: &str, body: Option<&Value>) -> Result<Value, BackendError> {
        let mut answer = self.send(method.clone(), path, body).await?;
        if answer.status == 403 {
            self.refresh().await?;
            answer = self.send(method, path, body).await?;
        }
        let place = format!("{}/v1/{path}", redact_url(&self.config.address));
        match answer.status {
            200 => serde_json::from_slice(answer.body.expose())
                .map_err(|_| BackendError::Unavailable(format!("{place} returned invalid JSON"))),
            403 => Err(BackendError::Denied(format!(
                "{place} rejected the token of {} ({})",
                self.credential.read().identity,
                self.config.token_file.display()
            ))),
            404 => Err(BackendError::NoSuchKey(format!("{place} does not exist"))),
            400 => Err(BackendError::Invalid(format!("{place} rejected the request (400)"))),
            status => Err(BackendError::Unavailable(format!("{place} returned status {status}"))),
        }
    }

    async fn send(&self, method: Method, path: &str, body: Option<&Value>) -> Result<Answer, BackendError> {
        let token = self.credential.read().token.clone();
        let place = format!("{}/v1/{path}", self.config.address);
        let mut request = Request::builder()
            .method(method)
            .uri(&place)
            .header("X-Vault-Token", token.expose())
            .header("X-Vault-Request", "true");
        if let Some(namespace) = &self.config.namespace {
            request = request.header("X-Vault-Namespace", namespace);
        }
        let body = body.map(|body| body.to_string().into_bytes()).unwrap_or_default();
        let request = request.header("Content-Type", "application/json").body(body).map_err(|_| {
            BackendError::Denied(
                "the token, the address or the namespace contains characters that are invalid in a request"
                    .to_owned(),
            )
        })?;
        let answered = self.https.send(request).await;
        answered.map_err(|error| {
            BackendError::Unavailable(format!("{} cannot be reached: {error}", redact_url(&place)))
        })
    }

    /// Reads the token again, and finds out whose it is.
    async fn refresh(&self) -> Result<(), BackendError> {
        let token = token(&self.config.token_file).map_err(BackendError::Denied)?;
        if std::mem::replace(&mut self.credential.write().token, token.clone()) != token {
            self.replaced.notify_one();
        }
        let looked_up = self.send(Method::GET, "auth/token/lookup-self", None).await?;
        let looked_up: Value = serde_json::from_slice(looked_up.body.expose()).unwrap_or_default();
        let data = &looked_up["data"];
        let identity = match (data["display_name"].as_str(), data["accessor"].as_str()) {
            (Some(name), Some(accessor)) => format!("{name:?}, accessor {accessor}"),
            _ => "an unknown identity".to_owned(),
        };
        self.credential.write().identity = identity;
        Ok(())
    }

    /// Renews the token and returns its remaining lifetime; `None` if it is not renewable.
    async fn renew(&self) -> Result<Option<Duration>, BackendError> {
        match self.ask(Method::POST, "auth/token/renew-self", Some(&json!({}))).await {
            Ok(renewed) => Ok(renewed["auth"]["lease_duration"]
                .as_u64()
                .filter(|seconds| 0 < *seconds)
                .map(Duration::from_secs)),
            Err(BackendError::Invalid(_)) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// The newest version of the key, and the name of any version.
    async fn versions(&self) -> Result<(u64, Value), BackendError> {
        let path = format!("{}/keys/{}", self.config.mount, self.config.key);
        let found = self.ask(Method::GET, &path, None).await?;
        let newest = found["data"]["latest_version"].as_u64();
        let newest =
            newest.ok_or_else(|| BackendError::Unavailable(format!("{path} returned no key version")))?;
        Ok((newest, found["data"]["keys"].clone()))
    }

    fn key_id(&self, version: u64, versions: &Value) -> String {
        // Seconds for symmetric keys, a description for others.
        let made = match &versions[version.to_string()] {
            Value::Number(seconds) => seconds.to_string(),
            described => described["creation_time"].as_str().unwrap_or("unknown").to_owned(),
        };
        format!("{}/{}/v{version}/{made}", self.config.mount, self.config.key)
    }

    fn text<'a>(&self, answer: &'a Value, field: &str) -> Result<&'a str, BackendError> {
        let text = answer["data"][field].as_str();
        text.ok_or_else(|| {
            BackendError::Unavailable(format!("{} returned no {field}", redact_url(&self.config.address)))
        })
    }
}

/// The token in a file, without the white space around it.
fn token(file: &Path) -> Result<SecretBytes, String> {
    let shown = file.display();
    let bytes =
        std::fs::read(file).map(SecretBytes::new).map_err(|error| format!("cannot read {shown}: {error}"))?;
    let token = bytes.expose().trim_ascii();
    if token.is_empty() {
        Err(format!("{shown} contains no token"))
    } else {
        Ok(SecretBytes::new(token.to_vec()))
    }
}

#[async_trait]
impl Backend for Transit {
    async fn maintain(&self) {
        let (mut pause, mut failing) = (RENEWAL_RETRY, false);
        loop {
            let renewed = self.renew().await;
            if let (Err(error), false) = (&renewed, failing) {
                tracing::warn!(%error, "cannot renew the transit token");
            }
            failing = renewed.is_err();
            pause = match renewed {
                Ok(Some(lifetime)) => (lifetime / 3).clamp(MIN_RENEWAL, MAX_RENEWAL),
                Ok(None) => MAX_RENEWAL,
                Err(_) => pause.min(RENEWAL_RETRY),
            };
            tokio::select! {
                () = self.config.clock.sleep(pause) => {}
                () = self.replaced.notified() => {}
            }
        }
    }

    async fn current_key_id(&self) -> Result<String, BackendError> {
        let (newest, versions) = self.versions().await?;
        Ok(self.key_id(newest, &versions))
    }

    async fn encrypt(&self, plaintext: &SecretBytes) -> Result<KmsEncrypted, BackendError> {
        let path = format!("{}/encrypt/{}", self.config.mount, self.config.key);
        let body = json!({"plaintext": STANDARD.encode(plaintext.expose())});
        let answer = self.ask(Method::POST, &path, Some(&body)).await?;
        let ciphertext = self.text(&answer, "ciphertext")?;
        // `vault:v3:…`: the version that encrypted, whatever is the newest by now.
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
        let path = format!("{}/decrypt/{}", self.config.mount, self.config.key);
        let answer = self.ask(Method::POST, &path, Some(&json!({"ciphertext": ciphertext}))).await?;
        let plaintext = STANDARD.decode(self.text(&answer, "plaintext")?).map(SecretBytes::new);
        plaintext.map_err(|_| BackendError::Unavailable(format!("{path} returned invalid base64")))
    }
}
