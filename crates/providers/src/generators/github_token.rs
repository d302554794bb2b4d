//! Installation tokens of a GitHub App.

use std::collections::BTreeMap;

use async_trait::async_trait;
use coffer_http::Options;
use coffer_types::SecretBytes;
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::{Map, Value as Json, json};

use crate::cel_rules::exactly_one;
use crate::contract::{
    Generated, Generator, GeneratorKind, ProviderContext, Result, SecretMap, Tested, Witness, config,
};
use crate::credentials::jwt::RsaKey;
use crate::credentials::oauth::text;
use crate::references::SecretKeySelector;
use crate::stores::github::app::{expect, token_request};

pub(super) fn kind() -> GeneratorKind {
    let details = "a mock, shared with ESO 0.16.2.";
    GeneratorKind::of::<Spec>("GithubAccessToken", Tested { witness: Witness::Mock, details })
}

/// Requests an installation token of a GitHub App.
#[derive(Deserialize, JsonSchema)]
#[schemars(extend("x-kubernetes-validations" = [
    exactly_one(&["appID", "appIDRef"]), exactly_one(&["installID", "installIDRef"]),
]))]
pub(super) struct Spec {
    /// The API's URL. Defaults to `https://api.github.com`.
    #[serde(default)]
    url: String,
    /// ID of the app.
    #[serde(default, rename = "appID")]
    app: String,
    /// ID of the app in a Secret, instead of `appID`.
    #[serde(rename = "appIDRef")]
    app_ref: Option<SecretKeySelector>,
    /// ID of the app's installation.
    #[serde(default, rename = "installID")]
    installation: String,
    /// ID of the installation in a Secret, instead of `installID`.
    #[serde(rename = "installIDRef")]
    installation_ref: Option<SecretKeySelector>,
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

/// The ID that the spec has in `field`, or in the Secret of that field's reference.
async fn id(
    field: &str,
    literal: &str,
    reference: Option<&SecretKeySelector>,
    context: &ProviderContext,
) -> Result<SecretBytes> {
    match (literal.trim(), reference) {
        ("", Some(selector)) => match context.secret_text(selector).await {
            Ok(id) if id.is_empty() => Err(config(format!("the value of {field}Ref is empty"))),
            id => id.map_err(|error| error.context(&format!("error getting {field} from secret"))),
        },
        (id, None) if !id.is_empty() => Ok(id.to_owned().into()),
        _ => Err(config(format!("exactly one of {field} and {field}Ref must be set"))),
    }
}

#[async_trait]
impl Generator for Spec {
    async fn issue(&self, context: &ProviderContext) -> Result<Generated> {
        let app = id("appID", &self.app, self.app_ref.as_ref(), context).await?;
        let installation =
            id("installID", &self.installation, self.installation_ref.as_ref(), context).await?;
        let pem = context.secret(&self.auth.private_key.secret_ref).await;
        let pem = pem.map_err(|error| error.context("error getting GH pem from secret"))?;
        let key =
            RsaKey::from_pem(pem.expose()).map_err(|error| error.context("error parsing RSA private key"))?;

        let base =
            if self.url.is_empty() { "https://api.github.com" } else { self.url.trim_end_matches('/') };
        let mut request = token_request(base, text(&app)?, text(&installation)?, &key, &**context.clock())?;
        if self.installation_ref.is_some() {
            // Errors show this instead of the URL, which has the value of a Secret.
            request = request.label(format!(
                "{}/app/installations/ID/access_tokens",
                coffer_http::redact_url(base).trim_end_matches('/')
            ));
        }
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
