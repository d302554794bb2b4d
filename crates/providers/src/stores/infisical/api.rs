//! Sessions and requests for single secrets.

use coffer_http::Tls;
use coffer_types::SecretBytes;
use serde::Deserialize;
use serde_json::{Value as Json, json};

use super::Spec;
use super::login::{LABEL, proof};
use crate::client::{HttpClient, Method, Request, Response};
use crate::contract::{ProviderContext, ProviderError, Result, config};
use crate::credentials::TokenCache;
use crate::credentials::oauth::{Grant, lifetime_until};
use crate::https::segment;
use crate::stores::location::KnownId;

pub(super) struct Api {
    http: HttpClient,
    pub(super) spec: Spec,
    context: ProviderContext,
    token: TokenCache,
    pub(super) project: KnownId,
    /// Held during a write, so that writes of two properties do not overwrite each other.
    pub(super) writing: tokio::sync::Mutex<()>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Secret {
    pub(super) secret_key: String,
    secret_value: String,
    #[serde(default)]
    secret_value_hidden: bool,
    tags: Option<Vec<Tag>>,
    secret_metadata: Option<Vec<MetadataEntry>>,
}

#[derive(Deserialize)]
struct Tag {
    slug: String,
}

#[derive(Deserialize)]
struct MetadataEntry {
    key: String,
    value: Option<String>,
}

impl Secret {
    pub(super) fn has_tag(&self, slug: &str) -> bool {
        self.tags.iter().flatten().any(|tag| tag.slug == slug)
    }

    pub(super) fn has_metadata(&self, key: &str, value: &str) -> bool {
        let mut entries = self.secret_metadata.iter().flatten();
        entries.any(|entry| entry.key == key && entry.value.as_deref().unwrap_or_default() == value)
    }

    /// Returns the value. It fails for the placeholder that Infisical sends without the permission to read it.
    pub(super) fn value(self) -> Result<SecretBytes> {
        if self.secret_value_hidden {
            return Err(ProviderError::auth(format!(
                "the identity may not read the value of {}",
                self.secret_key
            )));
        }
        Ok(self.secret_value.into())
    }
}

impl Api {
    pub(super) async fn new(spec: Spec, context: &ProviderContext) -> Result<Self> {
        let tls = Tls { authority: spec.trust.authority(context).await?, identity: None };
        let http = context.http(LABEL, tls.into())?;
        let token = TokenCache::new(context.clock().clone());
        let api = Self {
            http,
            spec,
            context: context.clone(),
            token,
            project: KnownId::default(),
            writing: tokio::sync::Mutex::default(),
        };
        api.token.get(api.login()).await?;
        Ok(api)
    }

    pub(super) fn request(&self, method: Method, path: &str) -> Request {
        Request::new(method, format!("{}/{path}", self.spec.api_url()))
    }

    /// Starts a read of `path` for a folder of the store's environment.
    pub(super) fn query(&self, path: &str, folder: &str, expand: bool, imports: bool) -> Request {
        let scope = &self.spec.secrets_scope;
        self.request(Method::GET, path)
            .query("workspaceSlug", &scope.project_slug)
            .query("environment", &scope.environment_slug)
            .query("secretPath", folder)
            .query("expandSecretReferences", &expand.to_string())
            .query("include_imports", &imports.to_string())
    }

    /// The absolute folder and the API path of the secret at `key`.
    pub(super) fn locate(&self, key: &str) -> Result<(String, String)> {
        let (folder, name) = key.split_at(key.rfind('/').map_or(0, |slash| slash + 1));
        Ok((self.folder(folder), format!("v3/secrets/raw/{}", segment(name)?)))
    }

    /// The absolute form of `folder`, which is relative to the store's unless it starts with a slash.
    pub(super) fn folder(&self, folder: &str) -> String {
        let base = if folder.starts_with('/') { "" } else { &self.spec.secrets_scope.secrets_path };
        let mut parts = Vec::new();
        for part in base.split('/').chain(folder.split('/')) {
            match part {
                "" | "." => {}
                ".." => drop(parts.pop()),
                _ => parts.push(part),
            }
        }
        format!("/{}", parts.join("/"))
    }

    /// The value at `key`. Unless `resolved`, it is the stored text, without imports or expanded references.
    pub(super) async fn read(&self, key: &str, resolved: bool) -> Result<Option<SecretBytes>> {
        #[derive(Deserialize)]
        struct Body {
            secret: Secret,
        }
        let (folder, path) = self.locate(key)?;
        let expand = resolved && self.spec.secrets_scope.expand_secret_references;
        let request = self.query(&path, &folder, expand, resolved).query("type", "shared");
        let response = self.send("GetSecretByKeyV3", request).await?;
        if is_absent(&response) {
            return Ok(None);
        }
        success(response)?.json::<Body>()?.secret.value().map(Some)
    }

    /// Returns the response, whatever its status. Logs in again once if the token is rejected.
    pub(super) async fn send(&self, call: &'static str, request: Request) -> Result<Response> {
        let token = self.token.get(self.login()).await?;
        let response = self.http.send(call, request.clone().bearer(&token)).await?;
        if response.status != 401
            && (response.status != 403 || error_field(&response, "error") != "TokenError")
        {
            return Ok(response);
        }
        self.token.invalidate(&token).await;
        let fresh = self.token.get(self.login()).await?;
        if fresh == token { Ok(response) } else { self.http.send(call, request.bearer(&fresh)).await }
    }

    /// Revokes the token of a login, but never a stored one.
    pub(super) async fn log_out(&self) {
        if let Some(token) = self.token.take().await.filter(|_| self.spec.auth.token.is_none()) {
            let body = json!({"accessToken": String::from_utf8_lossy(token.expose())});
            // After a failure the token still expires.
            let _ = self
                .http
                .send("RevokeAccessToken", self.request(Method::POST, "v1/auth/token/revoke").json(&body))
                .await;
        }
    }

    async fn login(&self) -> Result<Grant> {
        // Boxed, so that the rare login does not enlarge the future of every call.
        let Some((method, mut body)) = Box::pin(proof(&self.spec.auth, &self.context)).await? else {
            let stored =
                self.spec.auth.token.as_ref().ok_or_else(|| config("authentication method not found"))?;
            return Ok((self.context.secret_text(&stored.access_token).await?, None));
        };

        let organization = &self.spec.secrets_scope.organization_slug;
        if !organization.is_empty() {
            body["organizationSlug"] = json!(organization);
        }
        let request = self.request(Method::POST, &format!("v1/auth/{method}-auth/login")).json(&body);
        let response = success(self.http.send("Login", request.idempotent(true)).await?)
            .map_err(|error| error.context(&format!("failed to authenticate via {method} auth")))?;

        let grant: Json = response.json()?;
        let token = grant["accessToken"].as_str().ok_or_else(|| response.malformed())?;
        // A lifetime of 0 is unlimited.
        let seconds = grant["expiresIn"].as_i64().filter(|seconds| *seconds > 0);
        let expiry = seconds.map(|seconds| seconds.saturating_add(self.context.clock().now().as_second()));
        Ok((token.to_owned().into(), lifetime_until(&self.context, expiry)))
    }
}

/// Whether the secret or its folder is missing. An unknown project or route also gives a 404.
pub(super) fn is_absent(response: &Response) -> bool {
    response.status == 404
        && matches!(error_field(response, "message").split(' ').next(), Some("Secret" | "Folder"))
}

pub(super) fn success(response: Response) -> Result<Response> {
    if response.is_success() { Ok(response) } else { Err(response.error(&error_field(&response, "message"))) }
}

fn error_field(response: &Response, name: &str) -> String {
    response.json::<Json>().unwrap_or_default()[name].as_str().unwrap_or_default().to_owned()
}
