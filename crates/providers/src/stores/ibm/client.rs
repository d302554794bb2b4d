//! IAM logins and requests to Secrets Manager.

use std::time::Duration;

use async_trait::async_trait;
use coffer_http::Options;
use coffer_types::SecretBytes;
use serde_json::Value as Json;

use super::secret::{self, Reference};
use super::spec::{Container, Spec};
use crate::client::{HttpClient, Request};
use crate::contract::{
    Document, ProviderContext, RemoteKey, RemoteRef, Result, RetrySettings, SecretMap, SecretsClient,
    Validation, absent_if, config,
};
use crate::credentials::TokenCache;
use crate::credentials::identifiers::{https_host, is_uuid};
use crate::credentials::oauth::{self, Grant, text};
use crate::https::segment;
use crate::stores::cloud::{or, string};
use crate::stores::support::send_with_token;

const IAM: &str = "https://iam.cloud.ibm.com";
const TOKEN_PATH: &str = "/identity/token";
const TOKEN_DIRECTORY: &str = "/var/run/secrets/tokens/";
/// The values of the `retrySettings` that a store omits.
const RETRIES: u32 = 3;
const RETRY_INTERVAL: Duration = Duration::from_secs(5);

pub(super) struct Client {
    spec: Spec,
    context: ProviderContext,
    http: HttpClient,
    token: TokenCache,
}

impl Client {
    pub(super) async fn new(spec: Spec, context: &ProviderContext) -> Result<Self> {
        let context = match context.retry_settings() {
            Some(retry) => context.with_retry_settings(RetrySettings {
                max_retries: retry.max_retries.or(Some(RETRIES)),
                interval: retry.interval.or(Some(RETRY_INTERVAL)),
            }),
            None => context.clone(),
        };
        let http = context.http("IBM/SecretsManager", Options::default())?;
        let client = Self { spec, http, token: TokenCache::new(context.clock().clone()), context };
        client.token.get(client.login()).await?;
        Ok(client)
    }

    async fn login(&self) -> Result<Grant> {
        let credential;
        let (endpoint, form) = if let Some(container) = &self.spec.auth.container_auth {
            credential = self.context.read_file(&container.token_path(&self.spec.service_url)?).await?;
            let grant = ("grant_type", "urn:ibm:params:oauth:grant-type:cr-token");
            (
                &container.iam_endpoint,
                [("cr_token", text(&credential)?), grant, ("profile_name", &container.profile)],
            )
        } else {
            let key = self.spec.auth.secret_ref.as_ref().ok_or_else(|| config("missing auth method"))?;
            credential = self.context.secret(&key.secret_api_key_secret_ref).await?;
            let grant = ("grant_type", "urn:ibm:params:oauth:grant-type:apikey");
            (&key.iam_endpoint, [("apikey", text(&credential)?), grant, ("response_type", "cloud_iam")])
        };
        let base = or(endpoint, IAM).trim_end_matches('/').trim_end_matches(TOKEN_PATH);
        let request = Request::post(format!("{base}{TOKEN_PATH}")).header("accept", "application/json");
        oauth::grant(&self.http, "GetToken", request.form(&form)).await
    }
}

impl Container {
    /// Returns the path of the token file, after checks that keep a store's author from reading the operator's
    /// files or receiving its tokens.
    pub(super) fn token_path(&self, service_url: &str) -> Result<String> {
        let is_in = |url, domain| https_host(url).is_some_and(|host| format!(".{host}").ends_with(domain));
        let name = match self.token_location.as_str() {
            "" => Some("vault-token"),
            path => path.strip_prefix(TOKEN_DIRECTORY).filter(|name| !name.contains('/')),
        };
        let problem = match name {
            _ if self.profile.is_empty() => "container auth profile cannot be empty",
            _ if !is_in(or(&self.iam_endpoint, IAM), ".iam.cloud.ibm.com") => {
                "with containerAuth, iamEndpoint must be an HTTPS address in iam.cloud.ibm.com"
            }
            _ if !is_in(service_url, ".secrets-manager.appdomain.cloud") => {
                "with containerAuth, serviceUrl must be an HTTPS address in secrets-manager.appdomain.cloud"
            }
            None => "tokenLocation must be a file in /var/run/secrets/tokens",
            Some(name) => return Ok(format!("{TOKEN_DIRECTORY}{name}")),
        };
        Err(config(problem))
    }
}

#[async_trait]
impl SecretsClient for Client {
    async fn fetch(&self, remote: &RemoteKey) -> Result<Document> {
        let Reference { group, kind, name } = Reference::parse(&remote.key)?;
        if kind == "iam_credentials" {
            self.context.allow_effect("a read of IAM credentials can issue a new API key")?;
        }
        let (call, path) = if is_uuid(name) {
            ("GetSecret", format!("secrets/{name}"))
        } else if group.is_empty() {
            return Err(config("failed to fetch the secret, secret group name is missing"));
        } else {
            let group = segment(group)?;
            let name = segment(name)?;
            ("GetSecretByNameType", format!("secret_groups/{group}/secret_types/{kind}/secrets/{name}"))
        };

        let url = format!("{}/api/v2/{path}", self.spec.service_url.trim_end_matches('/'));
        let request = Request::get(url).header("accept", "application/json");
        let send = |token: &SecretBytes| self.http.send(call, request.clone().bearer(token));
        let (response, _) = send_with_token(&self.token, || self.login(), send).await?;

        if !response.is_success() {
            let body: Json = response.json().unwrap_or_default();
            let is_missing = body["status_code"] == 404 && body["errors"][0]["code"].is_string();
            return Err(absent_if(
                is_missing,
                response.error(body["errors"][0]["message"].as_str().unwrap_or_default()),
            ));
        }
        string(&response.json()?, "secret_type")?;
        Ok(Document::new(response.body))
    }

    fn value(&self, document: &Document, remote: &RemoteRef) -> Result<SecretBytes> {
        secret::Secret::new(document, remote)?.value()
    }

    fn map(&self, document: &Document, remote: &RemoteRef) -> Result<SecretMap> {
        secret::Secret::new(document, remote)?.map()
    }

    async fn validate(&self) -> Result<Validation> {
        Ok(Validation::Ready)
    }
}
