//! The JSON protocol between an SDK and its core.

use std::env::consts::{ARCH, OS};

use async_trait::async_trait;
use coffer_types::SecretBytes;
use serde::de::DeserializeOwned;
use serde_json::{Value as Json, json};
use tokio::sync::Mutex;

use super::spec::Integration;
use crate::contract::{FailureKind, ProviderError, Result};

/// The build number that is reported at the login. It is that of the Go SDK whose WebAssembly core Coffer runs.
const SDK_BUILD: &str = "0040102";
const MESSAGE_LIMIT: usize = 512;
/// The shortest value that is redacted. Shorter ones would match parts of ordinary words.
const MIN_REDACTED_LENGTH: usize = 4;

/// The WebAssembly module in 1Password's SDKs, which alone implements the service's private protocol.
#[async_trait]
pub trait Core: Send + Sync {
    /// Calls `init_client` or `invoke` with JSON. After an error, the core has lost its login.
    async fn call(&self, function: &'static str, input: SecretBytes) -> Result<Reply>;
}

/// What 1Password's WebAssembly core has returned from a call that ran to its end.
pub enum Reply {
    /// The result, as JSON.
    Output(SecretBytes),
    /// The core's error, usually JSON with a `name` and a `message`.
    Failure(SecretBytes),
}

/// One service account's login in 1Password's WebAssembly core, which is repeated if the core loses it.
pub(super) struct Session {
    core: Box<dyn Core>,
    token: SecretBytes,
    integration: Integration,
    client_id: Mutex<Option<u64>>,
}

impl Session {
    pub(super) async fn open(
        core: Box<dyn Core>,
        token: SecretBytes,
        integration: Integration,
    ) -> Result<Self> {
        let mut session = Self { core, token, integration, client_id: Mutex::default() };
        session.client_id = Mutex::new(Some(session.login().await?));
        Ok(session)
    }

    /// Calls a method of the SDK and returns its JSON result.
    pub(super) async fn invoke(&self, method: &str, parameters: &Json) -> Result<SecretBytes> {
        let mut client_id = self.client_id.lock().await;
        let id = match client_id.take() {
            Some(id) => id,
            None => self.login().await?,
        };
        let input =
            json!({"invocation": {"clientId": id, "parameters": {"name": method, "parameters": parameters}}});
        let reply = self.core.call("invoke", input.to_string().into()).await?;
        let result = output(reply, &input);
        if !matches!(result, Err(ProviderError { kind: FailureKind::Auth, .. })) {
            *client_id = Some(id);
        }
        result
    }

    async fn login(&self) -> Result<u64> {
        let input = json!({
            "serviceAccountToken": String::from_utf8_lossy(self.token.expose()), "account_name": null,
            "programmingLanguage": "Go", "sdkVersion": SDK_BUILD,
            "integrationName": self.integration.name, "integrationVersion": self.integration.version,
            "requestLibraryName": "coffer", "requestLibraryVersion": env!("CARGO_PKG_VERSION"),
            "os": OS, "osVersion": "0.0.0", "architecture": ARCH,
        });
        let reply = self.core.call("init_client", input.to_string().into()).await;
        let id = reply.and_then(|reply| decode(&output(reply, &input)?));
        id.map_err(|error| error.context("error initializing client"))
    }
}

/// Parses a result. The error does not quote it.
pub(super) fn decode<T: DeserializeOwned>(output: &SecretBytes) -> Result<T> {
    serde_json::from_slice(output.expose())
        .map_err(|_| ProviderError::retryable("unexpected result from the 1Password core"))
}

fn output(reply: Reply, input: &Json) -> Result<SecretBytes> {
    let failure = match reply {
        Reply::Output(output) => return Ok(output),
        Reply::Failure(failure) => failure,
    };
    let text = String::from_utf8_lossy(failure.expose());
    let error: Json = serde_json::from_str(&text).unwrap_or_default();
    let mut message = error["message"].as_str().unwrap_or(&text).to_owned();
    redact(input, &mut message);
    // The core's parsers quote what they reject, which can be a part of the token or of an item.
    let message: String =
        message.chars().take_while(|c| !matches!(c, '"' | '`')).take(MESSAGE_LIMIT).collect();
    let is_auth = message.starts_with("authentication error") || message.contains("service account token");
    Err(if is_auth { ProviderError::auth(message) } else { ProviderError::retryable(message) })
}

/// Removes the secrets in `input` from `message`.
fn redact(input: &Json, message: &mut String) {
    for secret in ["serviceAccountToken", "value", "notes"].iter().filter_map(|key| input[key].as_str()) {
        if secret.len() >= MIN_REDACTED_LENGTH {
            *message = message.replace(secret, "[redacted]");
        }
    }
    match input {
        Json::Array(items) => items.iter().for_each(|item| redact(item, message)),
        Json::Object(members) => members.values().for_each(|member| redact(member, message)),
        _ => {}
    }
}
