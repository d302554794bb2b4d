//! Logins and authenticated requests.

use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use coffer_http::Tls;
use coffer_types::SecretBytes;
use serde_json::Value as Json;

use super::NO_JWT;
use super::spec::{Login, Spec};
use crate::client::{HttpClient, Request, Response};
use crate::contract::{ProviderContext, Result, config};
use crate::credentials::oauth::{Grant, text};
use crate::credentials::{TokenCache, Trust, aws, azure, gcp};
use crate::https::segment;
use crate::stores::support::send_with_token;

/// How long a token is used. By default, Conjur's tokens expire after eight minutes.
const TOKEN_LIFETIME: Duration = Duration::from_secs(6 * 60);
const JWT_SECONDS: i64 = 600;
/// The audience that `authn-azure` expects of a managed identity's token.
const AZURE_RESOURCE: &str = "https://management.azure.com/";
/// The provider label of call metrics.
const LABEL: &str = "Conjur";

pub(super) struct Api {
    http: HttpClient,
    pub(super) spec: Spec,
    /// Held while a policy is loaded, because Conjur rejects concurrent loads of one policy.
    pub(super) loading: tokio::sync::Mutex<()>,
    context: ProviderContext,
    token: TokenCache,
}

impl Api {
    pub(super) async fn new(spec: Spec, context: &ProviderContext) -> Result<Self> {
        let trust = Trust { ca_bundle: spec.ca_bundle.clone(), ca_provider: spec.ca_provider.clone() };
        let mut tls = Tls { authority: trust.authority(context).await?, identity: None };
        if let Login::Cert(auth) = spec.auth.login()? {
            let certificate = context.secret(&auth.client_cert_ref).await?;
            tls.identity = Some((certificate.expose().to_vec(), context.secret(&auth.client_key_ref).await?));
        }
        let http = context.http(LABEL, tls.into())?;
        let token = TokenCache::new(context.clock().clone());
        let api =
            Self { http, spec, loading: tokio::sync::Mutex::default(), context: context.clone(), token };
        // Resolves the credentials. The login itself waits for the first read.
        drop(api.login_request().await?);
        Ok(api)
    }

    pub(super) fn account(&self) -> Result<&str> {
        Ok(self.spec.auth.login()?.account())
    }

    /// Reads `path` below the account's part of `collection`.
    pub(super) async fn get(&self, call: &'static str, collection: &str, path: &str) -> Result<Response> {
        success(self.send(call, Request::get(self.url(collection, path)?)).await?)
    }

    pub(super) fn url(&self, collection: &str, path: &str) -> Result<String> {
        Ok(format!("{}/{collection}/{}{path}", self.spec.api_url(), segment(self.account()?)?))
    }

    /// Returns the response, whatever its status.
    pub(super) async fn send(&self, call: &'static str, request: Request) -> Result<Response> {
        let send = |token: &SecretBytes| {
            let header = [b"Token token=\"", token.expose(), b"\""].concat();
            self.http.send(call, request.clone().secret_header("authorization", header))
        };
        Ok(send_with_token(&self.token, || self.login(), send).await?.0)
    }

    async fn login(&self) -> Result<Grant> {
        let response =
            self.http.send("Login", Box::pin(self.login_request()).await?.idempotent(true)).await?;
        let response = success(response).map_err(|error| error.context("authentication failed"))?;
        if !response.json::<Json>()?["signature"].is_string() {
            return Err(response.malformed());
        }
        Ok((BASE64_STANDARD.encode(&response.body).into(), Some(TOKEN_LIFETIME)))
    }

    /// Builds the request that exchanges the store's credentials for a Conjur token.
    async fn login_request(&self) -> Result<Request> {
        let context = &self.context;
        let account = segment(self.account()?)?;
        // `request` builds the POST to one of Conjur's authenticators. Errors show its `label`, the URL without the
        // identity, because a user name comes from a Secret.
        let request = |authenticator: &str, identity: &str| -> Result<Request> {
            let url = format!("{}/{authenticator}/{account}", self.spec.api_url());
            let identity =
                if identity.is_empty() { String::new() } else { format!("/{}", segment(identity)?) };
            Ok(Request::post(format!("{url}{identity}/authenticate")).label(coffer_http::redact_url(&url)))
        };

        match self.spec.auth.login()? {
            Login::ApiKey(auth) => {
                let user = context.secret(&auth.user_ref).await;
                let user = user.map_err(|error| error.context("could not get Auth.Apikey.UserRef"))?;
                let key = context.secret_text(&auth.api_key_ref).await;
                let key = key.map_err(|error| error.context("could not get Auth.Apikey.ApiKeyRef"))?;
                Ok(request("authn", text(&user)?)?.header("content-type", "text/plain").body(key))
            }
            Login::Jwt(auth) => {
                let jwt = match (&auth.service_account_ref, &auth.secret_ref) {
                    (Some(account), _) => {
                        context.service_account_token(account, &account.audiences, JWT_SECONDS).await?
                    }
                    (None, Some(secret)) => context.secret_or(secret, "token").await?,
                    (None, None) => return Err(config(NO_JWT)),
                };
                let authenticator = format!("authn-jwt/{}", service_path(&auth.service)?);
                Ok(request(&authenticator, &auth.host_id)?.form(&[("jwt", text(&jwt)?)]))
            }
            Login::Cert(auth) => {
                request(&format!("authn-cert/{}", service_path(&auth.service)?), &host(&auth.host_id))
            }
            Login::Iam(auth) => {
                let headers = aws::conjur_login(context, auth.secret_ref.clone()).await?;
                let authenticator = format!("authn-iam/{}", service_path(&auth.service)?);
                Ok(request(&authenticator, &host(&auth.host_id))?.json(&headers))
            }
            Login::Azure(auth) => {
                let jwt = match &auth.service_account_ref {
                    Some(account) => {
                        context.service_account_token(account, &account.audiences, JWT_SECONDS).await?
                    }
                    None => azure::managed_identity_token(context, &auth.client_id, AZURE_RESOURCE).await?.0,
                };
                let authenticator = format!("authn-azure/{}", service_path(&auth.service)?);
                Ok(request(&authenticator, &host(&auth.host_id))?.form(&[("jwt", text(&jwt)?)]))
            }
            Login::Gcp(auth) => {
                let audience = format!("conjur/{}/{}", auth.account, host(&auth.host_id));
                let jwt = match &auth.secret_ref {
                    Some(stored) => context.secret(&stored.jwt).await?,
                    None => gcp::instance_id_token(context, LABEL, &audience).await?,
                };
                Ok(request("authn-gcp", "")?.form(&[("jwt", text(&jwt)?)]))
            }
        }
    }
}

/// The name under which the host with this ID logs in, or "" for none.
fn host(id: &str) -> String {
    if id.is_empty() || id.starts_with("host/") { id.to_owned() } else { format!("host/{id}") }
}

/// Converts a service ID to a path segment. Upstream does not escape it, so one with a slash is already written as
/// `%2F`.
fn service_path(id: &str) -> Result<String> {
    segment(&percent_encoding::percent_decode_str(id).decode_utf8_lossy())
}

fn success(response: Response) -> Result<Response> {
    expect(response, 200)
}

pub(super) fn expect(response: Response, status: u16) -> Result<Response> {
    if response.status == status {
        return Ok(response);
    }
    let body: Json = response.json().unwrap_or_default();
    Err(response.error(body["error"]["message"].as_str().unwrap_or_default()))
}
