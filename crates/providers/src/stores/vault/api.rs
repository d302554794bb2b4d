//! Vault's HTTP API: TLS, headers, tokens and errors.

use std::time::Duration;

use coffer_types::SecretBytes;
use parking_lot::Mutex;
use serde::Deserialize;
use serde::de::IgnoredAny;

use super::auth::{Login, Plan};
use super::{Spec, paths};
use crate::client::{HttpClient, Method, Request, Response, Tls};
use crate::contract::{ProviderContext, ProviderError, Result, Validation, config};
use crate::credentials::TokenCache;

const LOOKUP_SELF: &str = "auth/token/lookup-self";
/// After a new token was denied too, a 403 causes no login for this long. A token without the
/// `default` policy cannot look itself up, so it always appears to be invalid.
const LOGIN_PAUSE: Duration = Duration::from_secs(60);

/// One server and one identity.
pub(crate) struct Api {
    spec: Spec,
    context: ProviderContext,
    http: HttpClient,
    token: TokenCache,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The token of the last login, which must be revoked.
    issued: Option<SecretBytes>,
    /// The last `X-Vault-Index`.
    index: Option<String>,
    logins_paused_until: Duration,
}

/// The fields that tell Vault's responses from those of a proxy.
#[derive(Deserialize, Default)]
struct Envelope {
    errors: Option<Vec<String>>,
    warnings: Option<Vec<String>>,
    request_id: Option<IgnoredAny>,
    data: Option<IgnoredAny>,
}

#[derive(Deserialize)]
struct LoginResponse {
    auth: Lease,
}

#[derive(Deserialize)]
struct Lease {
    client_token: String,
    #[serde(default)]
    lease_duration: u64,
}

impl Api {
    /// Logs in. `provider` labels the call metrics.
    pub(crate) async fn connect(
        provider: &'static str,
        mut spec: Spec,
        context: &ProviderContext,
    ) -> Result<Self> {
        let scheme = spec.server.split_once("://").map(|(scheme, _)| scheme.to_ascii_lowercase());
        if !matches!(scheme.as_deref(), Some("http" | "https")) {
            return Err(config("cannot setup new vault client: server must start with https:// or http://"));
        }
        spec.namespace = spec.namespace.or_else(|| context.variable("VAULT_NAMESPACE").map(str::to_owned));
        let product = provider.trim_start_matches("HashiCorp/");
        let authority = authority(&spec, context).await;
        let authority =
            authority.map_err(|error| error.context(&format!("cannot set {product} CA certificate")))?;
        let identity =
            identity(&spec, context).await.map_err(|error| error.context("error from Client TLS Auth"))?;
        // A replica responds with 412 until it has caught up.
        let http = context
            .http(provider, Tls { authority, identity }.into())?
            .retry_when(|answer| answer.status == 412);
        let token = TokenCache::new(context.clock().clone());
        let api = Self { spec, context: context.clone(), http, token, state: Mutex::default() };
        api.token().await?;
        Ok(api)
    }

    pub(crate) fn context(&self) -> &ProviderContext {
        &self.context
    }

    /// A request for `path`, which is not escaped, in the store's namespace.
    pub(crate) fn request(&self, method: Method, path: &str) -> Result<Request> {
        self.request_in(self.spec.namespace.as_deref(), method, path)
    }

    /// Returns the response body, or `None` if Vault itself reports that nothing exists at the path.
    pub(crate) async fn read(&self, call: &'static str, request: Request) -> Result<Option<SecretBytes>> {
        let response = self.authorized(call, request).await?;
        if response.status == 404 {
            let envelope: Envelope = response.json().unwrap_or_default();
            // A deleted KV v2 version comes with its metadata.
            if envelope.request_id.is_some() && envelope.data.is_some() {
                return Ok(Some(response.body));
            }
            if envelope.errors.is_some_and(|errors| errors.is_empty()) {
                return Ok(None);
            }
        }
        body(response).map(Some)
    }

    /// Returns the response body, which is empty for status 204.
    pub(crate) async fn write(&self, call: &'static str, request: Request) -> Result<SecretBytes> {
        body(self.authorized(call, request).await?)
    }

    /// Checks that the server accepts the credentials.
    pub(super) async fn validate(&self) -> Result<Validation> {
        let response = self.authorized("LookupSelf", self.auth_request(Method::GET, LOOKUP_SELF)?).await?;
        // The login proved the credentials, even if the token may not look itself up.
        if response.status != 403 || self.state.lock().issued.is_none() {
            body(response)?;
        }
        Ok(Validation::Ready)
    }

    /// Revokes the token if it came from a login.
    pub(crate) async fn close(&self) {
        self.token.take().await;
        self.replace_issued(None).await;
    }

    /// Sends with the token. A 403 means either a policy or a dead token; only the latter needs a login.
    async fn authorized(&self, call: &'static str, request: Request) -> Result<Response> {
        let token = self.token().await?;
        let response = self.send(call, request.clone(), token.as_ref()).await?;
        match token {
            Some(token) if response.status == 403 && self.is_dead(&token).await? => {
                self.token.invalidate(&token).await
            }
            _ => return Ok(response),
        }
        let response = self.send(call, request, self.token().await?.as_ref()).await?;
        if response.status == 403 {
            self.state.lock().logins_paused_until = self.context.clock().monotonic() + LOGIN_PAUSE;
        }
        Ok(response)
    }

    async fn is_dead(&self, token: &SecretBytes) -> Result<bool> {
        match &*self.state.lock() {
            State { issued: None, .. } => return Ok(false),
            State { issued: Some(issued), .. } if issued != token => return Ok(true),
            state if self.context.clock().monotonic() < state.logins_paused_until => return Ok(false),
            _ => {}
        }
        let lookup = self.auth_request(Method::GET, LOOKUP_SELF)?;
        Ok(self.send("LookupSelf", lookup, Some(token)).await?.status == 403)
    }

    async fn token(&self) -> Result<Option<SecretBytes>> {
        let Some(auth) = &self.spec.auth else { return Ok(None) };
        // Boxed, so that the state of every login method is not part of each read's future.
        let login = async {
            match Box::pin(auth.plan(&self.context, &self.spec.server)).await? {
                Plan::Static(token) => Ok((token, None)),
                Plan::Login(login) => Box::pin(self.login(login)).await,
            }
        };
        self.token.get(login).await.map(Some)
    }

    async fn login(&self, login: Login) -> Result<(SecretBytes, Option<Duration>)> {
        let request = self.auth_request(Method::PUT, &login.path)?.json(&login.body);
        let response = self.send("Login", request, None).await?;
        match response.status {
            200 => {}
            400 => return Err(ProviderError::Auth(error(&response).to_string())),
            _ => return Err(error(&response)),
        }
        let Lease { client_token, lease_duration } = response.json::<LoginResponse>()?.auth;
        if client_token.is_empty() {
            return Err(ProviderError::Auth("the login response has no token".to_owned()));
        }
        let token = SecretBytes::from(client_token);
        self.replace_issued(Some(token.clone())).await;
        Ok((token, (lease_duration > 0).then(|| Duration::from_secs(lease_duration))))
    }

    async fn replace_issued(&self, new: Option<SecretBytes>) {
        let old = std::mem::replace(&mut self.state.lock().issued, new.clone());
        // A caching proxy returns the same token for the same login.
        if old.is_some()
            && old != new
            && let Ok(request) = self.auth_request(Method::PUT, "auth/token/revoke-self")
            && let Err(error) = self.send("RevokeSelf", request, old.as_ref()).await.and_then(body)
        {
            tracing::debug!(%error, "cannot revoke a Vault token; it remains valid until it expires");
        }
    }

    async fn send(
        &self,
        call: &'static str,
        mut request: Request,
        token: Option<&SecretBytes>,
    ) -> Result<Response> {
        if let Some(token) = token {
            request = request.secret_header("x-vault-token", token);
        }
        if let Some(index) = &self.state.lock().index {
            request = request.header("x-vault-index", index);
        }
        let response = self.http.send(call, request).await?;
        if (self.spec.read_your_writes || self.spec.forward_inconsistent)
            && let Some(index) = response.header("x-vault-index")
        {
            self.state.lock().index = Some(index.to_owned());
        }
        Ok(response)
    }

    /// A request in the namespace that the token belongs to.
    fn auth_request(&self, method: Method, path: &str) -> Result<Request> {
        let namespace = self.spec.auth.as_ref().and_then(|auth| auth.namespace.as_deref());
        self.request_in(namespace.or(self.spec.namespace.as_deref()), method, path)
    }

    fn request_in(&self, namespace: Option<&str>, method: Method, path: &str) -> Result<Request> {
        let url = format!("{}/v1/{}", self.spec.server.trim_end_matches('/'), paths::escaped(path)?);
        // A standby node redirects to the active one.
        let mut request = Request::new(method, url).follow_redirect().header("x-vault-request", "true");
        for (name, value) in &self.spec.headers {
            request = request.secret_header(name, value);
        }
        if let Some(namespace) = namespace.filter(|namespace| !namespace.is_empty()) {
            request = request.header("x-vault-namespace", namespace);
        }
        if self.spec.read_your_writes && self.spec.forward_inconsistent {
            request = request.header("x-vault-inconsistent", "forward-active-node");
        }
        Ok(request)
    }
}

async fn authority(spec: &Spec, context: &ProviderContext) -> Result<Option<Vec<u8>>> {
    match (spec.trust.authority(context).await?, context.variable("VAULT_CACERT")) {
        (Some(pem), _) => Ok(Some(pem)),
        (None, Some(path)) => Ok(Some(context.read_file(path).await?.expose().to_vec())),
        (None, None) => Ok(context.variable("VAULT_CACERT_BYTES").map(Vec::from)),
    }
}

/// The client certificate of the `cert` login, or else that of `tls`.
async fn identity(spec: &Spec, context: &ProviderContext) -> Result<Option<(Vec<u8>, SecretBytes)>> {
    let login = spec.auth.as_ref().filter(|auth| auth.uses_cert()).and_then(|auth| auth.cert.as_ref());
    let (certificate, key) = match (login, &spec.tls.cert_secret_ref, &spec.tls.key_secret_ref) {
        (Some(login), ..) => (&login.client_cert, &login.secret_ref),
        (None, Some(certificate), Some(key)) => (certificate, key),
        _ => return Ok(None),
    };
    let certificate = context.secret_or(certificate, "tls.crt").await?;
    Ok(Some((certificate.expose().to_vec(), context.secret_or(key, "tls.key").await?)))
}

/// The body of a successful response that has Vault's format.
fn body(response: Response) -> Result<SecretBytes> {
    if !response.is_success() {
        return Err(error(&response));
    }
    let envelope: Envelope = response.json().unwrap_or_default();
    if response.status != 204 && envelope.request_id.is_none() && envelope.data.is_none() {
        return Err(response.malformed());
    }
    Ok(response.body)
}

/// An error in the format of Vault's Go client.
fn error(response: &Response) -> ProviderError {
    let envelope: Envelope = response.json().unwrap_or_default();
    let Some(messages) = envelope.errors.or(envelope.warnings) else { return response.error("") };
    let (request, status) = (response.describe(), response.status);
    let messages = response.redact(&messages.join("\n* "));
    let text =
        format!("Error making API request.\n\nURL: {request}\nCode: {status}. Errors:\n\n* {messages}");
    ProviderError::from_status(status, text.trim_end())
}
