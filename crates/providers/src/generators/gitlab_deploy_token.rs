//! Deploy tokens of a GitLab project or group.

use async_trait::async_trait;
use coffer_http::Options;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};

use super::expiry;
use crate::client::{Method, Request, Response};
use crate::contract::{
    Generated, Generator, GeneratorCapabilities, GeneratorKind, OpenSessions, ProviderContext, ProviderError,
    Result, Revoke, SecretMap, Tested, Witness, config, parse,
};
use crate::https::segment;
use crate::references::SecretKeySelector;

pub(super) fn kind() -> GeneratorKind {
    let details = "a mock, to which python-gitlab 9.0.1 sends the same requests.";
    GeneratorKind::of::<Spec>("GitlabDeployToken", Tested { witness: Witness::Mock, details })
}

/// Creates a GitLab deploy token and revokes it after use.
#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[schemars(extend("x-kubernetes-validations" = [{
    "rule": "has(self.projectID) != has(self.groupID)",
    "message": "exactly one of projectID or groupID must be set",
}]))]
pub(super) struct Spec {
    /// GitLab's URL. Defaults to `https://gitlab.com`.
    #[serde(default)]
    url: String,
    /// ID or path of the project.
    #[serde(default, rename = "projectID")]
    #[schemars(length(min = 1))]
    project: String,
    /// ID or path of the group.
    #[serde(default, rename = "groupID")]
    #[schemars(length(min = 1))]
    group: String,
    /// The token's name.
    #[schemars(length(min = 1))]
    name: String,
    /// The token's permissions.
    #[schemars(length(min = 1))]
    scopes: Vec<Permission>,
    /// When the token expires. Defaults to never.
    #[schemars(extend("format" = "date-time"))]
    expires_at: Option<String>,
    /// The user name. Defaults to GitLab's choice.
    #[serde(default)]
    username: String,
    /// Credentials for the API.
    auth: Auth,
}

#[derive(Deserialize, Serialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
enum Permission {
    ReadRepository,
    ReadRegistry,
    WriteRegistry,
    ReadPackageRegistry,
    WritePackageRegistry,
    ReadVirtualRegistry,
    WriteVirtualRegistry,
}

#[derive(Deserialize, JsonSchema)]
struct Auth {
    /// An access token with the `api` scope.
    token: AccessToken,
}

#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
struct AccessToken {
    /// The Secret that holds the token.
    secret_ref: SecretKeySelector,
}

/// What is needed to revoke a deploy token, in upstream's format so that either operator can revoke the other's.
#[derive(Deserialize, Serialize, Default)]
#[serde(default)]
struct State {
    url: String,
    #[serde(rename = "projectID", skip_serializing_if = "String::is_empty")]
    project: String,
    #[serde(rename = "groupID", skip_serializing_if = "String::is_empty")]
    group: String,
    #[serde(rename = "tokenID")]
    token: u64,
}

#[derive(Deserialize)]
struct Created {
    id: u64,
    username: String,
    token: String,
}

#[async_trait]
impl Generator for Spec {
    async fn issue(&self, context: &ProviderContext) -> Result<Generated> {
        let end = self.expires_at.as_deref().and_then(expiry::from_text);
        let mut body = json!({"name": self.name, "scopes": self.scopes});
        if !self.username.is_empty() {
            body["username"] = self.username.as_str().into();
        }
        if let Some(time) = &self.expires_at {
            let time = expiry::from_text(time).ok_or_else(|| config("expiresAt is not an RFC 3339 time"))?;
            body["expires_at"] = format!("{time:.0}").into();
        }
        let state = State {
            url: self.url.clone(),
            project: self.project.clone(),
            group: self.group.clone(),
            token: 0,
        };
        let request = Request::post(state.collection()?).json(&body);
        let response = send("CreateDeployToken", request, &self.auth, context).await?;
        if !response.is_success() {
            return Err(failure(&response).context("error generating deploy token"));
        }
        let Created { id, username, token } = response.json()?;
        if token.is_empty() {
            return Err(response.malformed());
        }
        let data =
            SecretMap::from([("username".to_owned(), username.into()), ("token".to_owned(), token.into())]);
        let generated = Generated::with_state(data, json!(State { token: id, ..state }));
        Ok(Generated { has_fixed_expiry: true, ..generated.until(end) })
    }

    fn capabilities(&self) -> GeneratorCapabilities<'_> {
        GeneratorCapabilities { revoke: Some(self), ..GeneratorCapabilities::default() }
    }
}

#[async_trait]
impl Revoke for Spec {
    async fn revoke(&self, state: &Json, _sessions: OpenSessions, context: &ProviderContext) -> Result<()> {
        let state: Option<State> = parse(state, "error parsing generator state")?;
        let Some(state) = state.filter(|state| state.token != 0) else { return Ok(()) };
        let request = Request::new(Method::DELETE, format!("{}/{}", state.collection()?, state.token));
        let response = send("DeleteDeployToken", request.idempotent(true), &self.auth, context).await?;
        let body: Json = response.json().unwrap_or_default();
        match response.status {
            202 | 204 => Ok(()),
            404 if body["message"].as_str().is_some_and(|message| message.starts_with("404 ")) => Ok(()),
            _ => Err(failure(&response).context("error revoking deploy token")),
        }
    }
}

impl State {
    fn collection(&self) -> Result<String> {
        let base = if self.url.is_empty() { "https://gitlab.com" } else { self.url.trim_end_matches('/') };
        let (kind, id) = match (self.project.is_empty(), self.group.is_empty()) {
            (false, true) => ("projects", &self.project),
            (true, false) => ("groups", &self.group),
            _ => return Err(config("exactly one of projectID or groupID must be set")),
        };
        Ok(format!("{base}/api/v4/{kind}/{}/deploy_tokens", segment(id)?))
    }
}

async fn send(
    call: &'static str,
    request: Request,
    auth: &Auth,
    context: &ProviderContext,
) -> Result<Response> {
    let token = context.secret_text(&auth.token.secret_ref).await;
    let token = token.map_err(|error| error.context("error getting GitLab token from secret"))?;
    context
        .http("GitLab", Options::default())?
        .send(call, request.secret_header("private-token", token))
        .await
}

fn failure(response: &Response) -> ProviderError {
    let body: Json = response.json().unwrap_or_default();
    response.error(body["message"].as_str().or(body["error"].as_str()).unwrap_or_default())
}
