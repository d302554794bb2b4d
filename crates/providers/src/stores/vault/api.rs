//! Vault's HTTP API: TLS, headers, tokens and errors.

use std::sync::Arc;
use std::time::Duration;

use coffer_http::{Answer, Tls};
use coffer_types::SecretBytes;
use parking_lot::Mutex;
use serde::Deserialize;
use serde::de::IgnoredAny;

use super::auth::{Login, Plan};
use super::token::{Grant, Leases, Revocable, Source, Token, Tokens};
use super::{Spec, lease, paths};
use crate::client::{HttpClient, Method, Request, Response};
use crate::contract::{ProviderContext, ProviderError, Result, Validation, config};

const LOOKUP_SELF: &str = "auth/token/lookup-self";
/// For how long a 403 causes no new login to Vault, once a fresh token was denied too. A token without the `default`
/// policy cannot look itself up, so it always appears to be invalid.
const LOGIN_PAUSE: Duration = Duration::from_secs(60);

/// The server's messages about a lease that it no longer has.
const GONE: [&str; 3] = ["lease not found", "lease expired", "invalid lease"];

/// Which Vault namespace a request goes to: that of the store's secrets, or that of its login.
#[derive(Clone, Copy)]
pub(super) enum Scope {
    Secrets,
    Login,
}

/// A client for one Vault server and one set of credentials, which logs in again when its token ends.
pub(crate) struct Api {
    spec: Spec,
    context: ProviderContext,
    http: HttpClient,
    leases: Leases,
    /// Held during a login, so that concurrent requests share it.
    tokens: tokio::sync::Mutex<Tokens>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// Whether a login has succeeded.
    logged_in: bool,
    /// The last `X-Vault-Index` header, which later requests send back so that a replica serves no older state.
    index: Option<String>,
    logins_paused_until: Duration,
}

/// The fields that distinguish Vault's responses from those of a proxy.
#[derive(Deserialize, Default)]
struct Envelope {
    errors: Option<Vec<String>>,
    warnings: Option<Vec<String>>,
    request_id: Option<IgnoredAny>,
    data: Option<IgnoredAny>,
}

/// The fields of a Vault response that show a lease or a child token. Those end with the token that has created them,
/// so it must not be revoked. A wrapped response may hide either.
#[derive(Deserialize)]
struct Dependents {
    lease_id: Option<String>,
    auth: Option<IgnoredAny>,
    wrap_info: Option<IgnoredAny>,
}

#[derive(Deserialize)]
struct LookupResponse {
    data: Lookup,
}

#[derive(Deserialize, Default)]
#[serde(default)]
struct Lookup {
    accessor: String,
    ttl: u64,
    renewable: bool,
    period: u64,
    explicit_max_ttl: u64,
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
    #[serde(default)]
    num_uses: u64,
}

impl Api {
    /// Logs in. `provider` labels the call metrics.
    pub(crate) async fn connect(
        provider: &'static str,
        mut spec: Spec,
        leases: Leases,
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
            .unexecuted_when(|answer| answer.status == 412)
            .down_when(|answer| is_sealed(answer).then_some("it is sealed"));
        let tokens = tokio::sync::Mutex::default();
        let api = Self { spec, context: context.clone(), http, leases, tokens, state: Mutex::default() };
        api.log_in_if_needed(&mut *api.tokens.lock().await).await?;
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
        let response = self.authorized(call, request, self.leases).await?;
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

    /// Whether the server shows `path` to be in a KV v1 mount. A policy or a proxy may hide that for good.
    pub(super) async fn is_kv_v1(&self, path: &str) -> Result<bool> {
        let mount = self.mount_of(path).await?;
        Ok(mount["type"] == "kv" && mount["options"]["version"] != "2")
    }

    /// The server's description of the mount that `path` is in, or null if it gives none.
    pub(super) async fn mount_of(&self, path: &str) -> Result<serde_json::Value> {
        let request = self.request(Method::GET, &format!("sys/internal/ui/mounts/{path}"))?;
        let response = self.authorized("ReadMount", request, self.leases).await?;
        if response.status == 429 || 500 <= response.status {
            return Err(error(&response));
        }
        let mount: serde_json::Value = response.json().unwrap_or_default();
        Ok(mount["data"].clone())
    }

    /// Returns the response body, which is empty for status 204.
    pub(crate) async fn write(&self, call: &'static str, request: Request) -> Result<SecretBytes> {
        body(self.authorized(call, request, self.leases).await?)
    }

    pub(super) fn server(&self) -> &str {
        &self.spec.server
    }

    /// Sends a request about a lease or token that another login created. `None` if the server no longer has that
    /// lease.
    pub(super) async fn manage(
        &self,
        call: &'static str,
        scope: Scope,
        path: &str,
        content: &serde_json::Value,
    ) -> Result<Option<SecretBytes>> {
        let request = match scope {
            Scope::Secrets => self.request(Method::PUT, path)?,
            Scope::Login => self.auth_request(Method::PUT, path)?,
        };
        let response = self.authorized(call, request.json(content).idempotent(true), Leases::Foreign).await?;
        let errors = response.json::<Envelope>().unwrap_or_default().errors.unwrap_or_default();
        if response.status == 400 && matches!(errors.as_slice(), [error] if GONE.contains(&error.as_str())) {
            return Ok(None);
        }
        body(response).map(Some)
    }

    /// Describes the token of the latest request, since a lease that it has created ends with it. `None` if it does not
    /// expire, or its expiry is unknown.
    pub(super) async fn describe_login(&self) -> Option<lease::Login> {
        let clock = self.context.clock();
        let token = self.tokens.lock().await.latest();
        let now = clock.now();
        let token = token.as_deref();
        let stated = token.and_then(|token| token.ends).map(|ends| ends.saturating_sub(clock.monotonic()));
        // A lookup would spend one of its uses, and the last one ends its leases.
        let lookup = match token.is_some_and(|token| token.is_limited) {
            true => None,
            false => self.look_up(token).await.ok(),
        };
        let lookup = lookup.or(stated.map(|left| Lookup { ttl: left.as_secs(), ..Lookup::default() }))?;
        (0 < lookup.ttl).then(|| lease::Login {
            renews: lookup.renewable && token.is_some_and(|token| token.source == Source::Login),
            periodic: 0 < lookup.period && lookup.explicit_max_ttl == 0,
            seconds: lookup.ttl,
            expires: lease::after(now, lookup.ttl).as_second(),
            accessor: lookup.accessor,
        })
    }

    async fn look_up(&self, token: Option<&Token>) -> Result<Lookup> {
        let request = self.auth_request(Method::GET, LOOKUP_SELF)?;
        let response = self.send("LookupSelf", request, token.map(|token| &token.secret)).await?;
        Ok(response.success()?.json::<LookupResponse>()?.data)
    }

    /// Checks that the server accepts the credentials.
    pub(super) async fn validate(&self) -> Result<Validation> {
        let lookup = self.auth_request(Method::GET, LOOKUP_SELF)?;
        let response = self.authorized("LookupSelf", lookup, Leases::Impossible).await?;
        // The login proved the credentials, even if the token may not look itself up.
        if response.status != 403 || !self.state.lock().logged_in {
            body(response)?;
        }
        Ok(Validation::Ready)
    }

    /// Revokes the tokens of this client's logins, except those that a lease may depend on.
    pub(crate) async fn close(&self) {
        let mut tokens = self.tokens.lock().await;
        tokens.retire();
        self.revoke(tokens.take_revocable()).await;
    }

    /// Sends a request with the current token. A 403 means either a policy or a dead token, and only the latter
    /// causes a new login.
    async fn authorized(&self, call: &'static str, request: Request, leases: Leases) -> Result<Response> {
        let Some(token) = self.token().await? else { return self.send(call, request, None).await };
        let response = self.send_tracked(call, request.clone(), &token, leases).await?;
        if response.status != 403 || !self.is_dead(&token).await? {
            return Ok(response);
        }
        self.tokens.lock().await.reject(&token);
        drop(token);
        let Some(token) = self.token().await? else { return Ok(response) };
        let response = self.send_tracked(call, request, &token, leases).await?;
        if response.status == 403 {
            self.state.lock().logins_paused_until = self.context.clock().monotonic() + LOGIN_PAUSE;
        }
        Ok(response)
    }

    /// Sends a request with `token`, and notes on the token whether the request may have created a lease. Such a token
    /// is never revoked, because that would end the lease.
    async fn send_tracked(
        &self,
        call: &'static str,
        request: Request,
        token: &Token,
        leases: Leases,
    ) -> Result<Response> {
        if leases == Leases::Possible {
            token.assume_lease();
        }
        let response = self.send(call, request, Some(&token.secret)).await?;
        match (leases, has_lease(&response)) {
            (Leases::Possible, Some(false)) => token.rule_out_lease(),
            (Leases::Impossible, Some(true)) => token.assume_lease(),
            _ => {}
        }
        Ok(response)
    }

    /// Whether a 403 means that `token` is no longer valid, so that a new login may help.
    async fn is_dead(&self, token: &Arc<Token>) -> Result<bool> {
        if token.source == Source::Static {
            return Ok(false);
        }
        let paused = self.context.clock().monotonic() < self.state.lock().logins_paused_until;
        // A lookup would spend a use that another request has reserved.
        if token.is_limited {
            return Ok(!paused);
        }
        if !self.tokens.lock().await.is_current(token) {
            return Ok(true);
        }
        if paused {
            return Ok(false);
        }
        let lookup = self.auth_request(Method::GET, LOOKUP_SELF)?;
        Ok(self.send("LookupSelf", lookup, Some(&token.secret)).await?.status == 403)
    }

    /// The token for one request, or `None` if the store has no `auth`.
    async fn token(&self) -> Result<Option<Arc<Token>>> {
        let mut tokens = self.tokens.lock().await;
        self.log_in_if_needed(&mut tokens).await?;
        let token = tokens.reserve(self.leases);
        let revocable = tokens.take_revocable();
        drop(tokens);
        if !revocable.is_empty() {
            Box::pin(self.revoke(revocable)).await;
        }
        Ok(token)
    }

    async fn log_in_if_needed(&self, tokens: &mut Tokens) -> Result<()> {
        let now = self.context.clock().monotonic();
        let Some(auth) = self.spec.auth.as_ref().filter(|_| tokens.need_login(now)) else { return Ok(()) };
        // Boxed, so that the state of every login method is not part of each read's future.
        let grant = match Box::pin(auth.plan(&self.context, &self.spec.server)).await? {
            Plan::Static(secret) => Grant { secret, source: Source::Static, lifetime: None, uses: None },
            Plan::Login(login) => Box::pin(self.login(login)).await?,
        };
        tokens.replace(grant, now, self.leases);
        Ok(())
    }

    async fn login(&self, login: Login) -> Result<Grant> {
        let request = self.auth_request(Method::PUT, &login.path)?.json(&login.body);
        let response = self.send("Login", request, None).await?;
        match response.status {
            200 => {}
            400 => return Err(ProviderError::auth(error(&response).to_string())),
            _ => return Err(error(&response)),
        }
        let Lease { client_token, lease_duration, num_uses } = response.json::<LoginResponse>()?.auth;
        if client_token.is_empty() {
            return Err(ProviderError::auth("the login response has no token"));
        }
        self.state.lock().logged_in = true;
        // Vault Agent and Vault Proxy mark the responses that they cache.
        let is_cached = matches!(response.header("x-cache"), Some("HIT" | "MISS"));
        Ok(Grant {
            secret: client_token.into(),
            source: if is_cached { Source::SharedLogin } else { Source::Login },
            lifetime: (lease_duration > 0).then(|| Duration::from_secs(lease_duration)),
            uses: (num_uses > 0).then_some(num_uses),
        })
    }

    async fn revoke(&self, tokens: Vec<Revocable>) {
        for token in tokens {
            if let Ok(request) = self.auth_request(Method::PUT, "auth/token/revoke-self")
                && let Err(error) =
                    self.send("RevokeSelf", request, Some(token.secret())).await.and_then(body)
            {
                tracing::debug!(%error, "cannot revoke a Vault token; it remains valid until it expires");
            }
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
        (None, Some(path)) => Ok(Some(context.read_settings_file(path).await?.expose().to_vec())),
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

fn is_sealed(answer: &Answer) -> bool {
    let errors = || serde_json::from_slice::<Envelope>(answer.body.expose()).ok()?.errors;
    answer.status == 503 && errors().is_some_and(|errors| errors == ["Vault is sealed"])
}

/// Whether the request created a lease or a child token, or `None` if the response does not show it.
fn has_lease(response: &Response) -> Option<bool> {
    match response.status {
        204 | 400..=499 => Some(false),
        200 => {
            let Dependents { lease_id, auth, wrap_info } = response.json().ok()?;
            Some(lease_id.is_some_and(|id| !id.is_empty()) || auth.is_some() || wrap_info.is_some())
        }
        _ => None,
    }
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
    let request = response.describe();
    let status = response.status;
    let messages = response.redact(&messages.join("\n* "));
    let text =
        format!("Error making API request.\n\nURL: {request}\nCode: {status}. Errors:\n\n* {messages}");
    ProviderError::from_status(status, text.trim_end())
}
