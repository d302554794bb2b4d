//! Installation tokens of a GitHub App.

use std::collections::BTreeMap;

use async_trait::async_trait;
use coffer_http::Options;
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::{Map, Value as Json, json};

use crate::contract::{
    Generated, Generator, GeneratorKind, ProviderContext, Result, SecretMap, Tested, Witness,
};
use crate::credentials::jwt::RsaKey;
use crate::references::SecretKeySelector;
use crate::stores::github::app::{expect, token_request};

pub(super) fn kind() -> GeneratorKind {
    let details = "a mock, shared with ESO 0.16.2.";
    GeneratorKind::of::<Spec>("GithubAccessToken", Tested { witness: Witness::Mock, details })
}

/// Requests an installation token of a GitHub App.
#[derive(Deserialize, JsonSchema)]
pub(super) struct Spec {
    /// The API's URL. Defaults to `https://api.github.com`.
    #[serde(default)]
    url: String,
    /// ID of the app.
    #[serde(rename = "appID")]
    app: String,
    /// ID of the app's installation.
    #[serde(rename = "installID")]
    installation: String,
    /// Limits the token to these repositories.
    #[serde(default)]
    repositories: Vec<String>,
    /// Limits the token to these permissions.
    permissions: Option<BTreeMap<String, String>>,
    /// Credentials of the app.
    auth: Auth,
}

#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
struct Auth {
    /// The app's RSA private key, as PEM.
    private_key: PrivateKey,
}

#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
struct PrivateKey {
    /// The Secret that holds the key.
    secret_ref: SecretKeySelector,
}

#[async_trait]
impl Generator for Spec {
    async fn issue(&self, context: &ProviderContext) -> Result<Generated> {
        let pem = context.secret(&self.auth.private_key.secret_ref).await;
        let pem = pem.map_err(|error| error.context("error getting GH pem from secret"))?;
        let key =
            RsaKey::from_pem(pem.expose()).map_err(|error| error.context("error parsing RSA private key"))?;

        let base =
            if self.url.is_empty() { "https://api.github.com" } else { self.url.trim_end_matches('/') };
        let mut request = token_request(base, &self.app, &self.installation, &key, &**context.clock())?;
        let mut limits = Map::new();
        if let Some(permissions) = &self.permissions {
            limits.insert("permissions".to_owned(), json!(permissions));
        }
        if !self.repositories.is_empty() {
            limits.insert("repositories".to_owned(), json!(self.repositories));
        }
        if !limits.is_empty() {
            request = request.json(&limits.into());
        }

        let response = context.http("GitHub", Options::default())?.send("CreateToken", request).await?;
        let response =
            expect(response, &[200, 201]).map_err(|error| error.context("error generating token"))?;

        let body: Json = response.json()?;
        let token =
            body["token"].as_str().filter(|token| !token.is_empty()).ok_or_else(|| response.malformed())?;
        let data = SecretMap::from([("token".to_owned(), token.to_owned().into())]);
        Ok(Generated::from(data).until(body["expires_at"].as_str().and_then(|time| time.parse().ok())))
    }
}
