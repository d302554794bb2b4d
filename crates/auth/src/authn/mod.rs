//! Authentication: identifies the user who sends a request.
//!
//! A proxy's headers are tried first, then the client certificate, then the bearer token with each token
//! authenticator in turn. The first success wins, and earlier failures are ignored. Without a success, any
//! failure results in a 401, and a request without credentials is anonymous.

mod bootstrap_token;
mod cache;
mod front_proxy;
mod jwt;
mod token_file;
pub mod trust;
mod webhook;
mod x509;

#[cfg(test)]
mod tests;

use std::sync::Arc;

use async_trait::async_trait;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use coffer_types::Status;
use coffer_types::go::quote::aggregate;
use http::HeaderMap;

pub use self::bootstrap_token::BootstrapTokens;
pub use self::cache::TokenCache;
pub use self::front_proxy::FrontProxy;
pub use self::jwt::JwtIssuers;
pub use self::token_file::TokenFile;
pub use self::webhook::TokenWebhook;
pub use self::x509::{CertificateError, X509};
use crate::ports::{Authenticated, AuthenticationSource, Authenticator, Credentials, UserInfo};

/// The user name of a request without credentials.
pub const ANONYMOUS: &str = "system:anonymous";
/// The group of every authenticated user.
pub(crate) const ALL_AUTHENTICATED: &str = "system:authenticated";
/// The group of anonymous users.
pub(crate) const ALL_UNAUTHENTICATED: &str = "system:unauthenticated";
/// Group of every node.
pub(crate) const NODES_GROUP: &str = "system:nodes";
/// The prefix of a node's user name.
pub(crate) const NODE_PREFIX: &str = "system:node:";
/// The key of the extra attribute that identifies a user's credential without revealing it.
pub(crate) const CREDENTIAL_ID: &str = "authentication.kubernetes.io/credential-id";

const SERVICE_ACCOUNT_PREFIX: &str = "system:serviceaccount:";
const SERVICE_ACCOUNTS_GROUP: &str = "system:serviceaccounts";
const INVALID_TOKEN: &str = "invalid bearer token";
const SPACE_WARNING: &str =
    "the provided Authorization header contains extra space before the bearer token, and is ignored";

/// The user name of a service account.
pub fn service_account_username(namespace: &str, name: &str) -> String {
    format!("{SERVICE_ACCOUNT_PREFIX}{namespace}:{name}")
}

/// Splits a service account's user name into namespace and name. Returns `None` for any other user.
pub(crate) fn split_service_account_username(username: &str) -> Option<(&str, &str)> {
    let (namespace, name) = username.strip_prefix(SERVICE_ACCOUNT_PREFIX)?.split_once(':')?;
    (!namespace.is_empty() && !name.is_empty() && !name.contains(':')).then_some((namespace, name))
}

/// The groups of every service account of a namespace, `system:authenticated` not included.
pub fn service_account_groups(namespace: &str) -> Vec<String> {
    vec![SERVICE_ACCOUNTS_GROUP.to_owned(), format!("{SERVICE_ACCOUNTS_GROUP}:{namespace}")]
}

/// The result of authenticating a bearer token.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TokenUser {
    /// The user, `system:authenticated` not included.
    pub user: UserInfo,
    /// The kind of authenticator that accepted the token.
    pub source: AuthenticationSource,
    /// The audiences that token and request have in common.
    pub audiences: Vec<String>,
    /// Warnings for the client.
    pub warnings: Vec<String>,
}

impl TokenUser {
    /// A user that a JWT issuer or the token webhook vouches for.
    fn external(user: UserInfo, audiences: Vec<String>) -> Self {
        Self { user, source: AuthenticationSource::TokenFile, audiences, warnings: Vec::new() }
    }
}

/// A token's user, and the name of the authenticator that accepted the token.
pub(crate) type Identified = (TokenUser, &'static str);

/// Identifies the user that a bearer token belongs to.
#[async_trait]
pub trait TokenAuthenticator: Send + Sync + 'static {
    /// Returns the token's user, or `None` if this authenticator does not recognize the token. An error
    /// explains why a recognized token is invalid, and never contains the token.
    ///
    /// The token must be valid for one of `audiences`, which default to the server's own.
    async fn authenticate(
        &self,
        token: &str,
        audiences: Option<&[String]>,
    ) -> Result<Option<TokenUser>, String>;

    /// The authenticator's name in logs, if it differs from the name of [`TokenUser::source`].
    fn name(&self) -> Option<&'static str> {
        None
    }

    /// Returns the token's user as [`TokenAuthenticator::authenticate`] does, with the name of the authenticator that
    /// accepted it, for logs.
    async fn identify(
        &self,
        token: &str,
        audiences: Option<&[String]>,
    ) -> Result<Option<Identified>, String> {
        Ok(self.authenticate(token, audiences).await?.map(|found| {
            let name = self.name().unwrap_or(found.source.as_str());
            (found, name)
        }))
    }
}

/// Returns the server's `own` audiences that the request wants, or `None` if there are none. A token without
/// audiences of its own is valid for these.
fn audiences_of_server(own: &[String], wanted: Option<&[String]>) -> Option<Vec<String>> {
    let Some(wanted) = wanted else { return Some(own.to_vec()) };
    let common: Vec<String> = own.iter().filter(|audience| wanted.contains(audience)).cloned().collect();
    (!common.is_empty()).then_some(common)
}

/// Tries several authenticators in order, and returns the first success or else all errors.
pub struct TokenUnion(pub Vec<Arc<dyn TokenAuthenticator>>);

#[async_trait]
impl TokenAuthenticator for TokenUnion {
    async fn authenticate(
        &self,
        token: &str,
        audiences: Option<&[String]>,
    ) -> Result<Option<TokenUser>, String> {
        Ok(self.identify(token, audiences).await?.map(|(user, _)| user))
    }

    async fn identify(
        &self,
        token: &str,
        audiences: Option<&[String]>,
    ) -> Result<Option<Identified>, String> {
        let mut errors = Vec::new();
        for authenticator in &self.0 {
            match authenticator.identify(token, audiences).await {
                Ok(Some(user)) => return Ok(Some(user)),
                Ok(None) => {}
                Err(error) => errors.push(error),
            }
        }
        if errors.is_empty() { Ok(None) } else { Err(aggregate(&errors)) }
    }
}

/// The server's authenticator, which combines proxy headers, client certificates, tokens and anonymous
/// access.
pub struct Authn {
    front_proxy: Option<FrontProxy>,
    x509: Option<Arc<X509>>,
    tokens: Arc<dyn TokenAuthenticator>,
    api_audiences: Vec<String>,
    anonymous: bool,
    anonymous_paths: Vec<String>,
}

impl Authn {
    /// Creates the authenticator. `x509` verifies client certificates if there is a client CA, and `tokens`
    /// is usually a [`TokenCache`] over a [`TokenUnion`].
    pub fn new(
        x509: Option<X509>,
        tokens: Arc<dyn TokenAuthenticator>,
        api_audiences: Vec<String>,
        anonymous: bool,
    ) -> Self {
        let x509 = x509.map(Arc::new);
        Self { front_proxy: None, x509, tokens, api_audiences, anonymous, anonymous_paths: Vec::new() }
    }

    /// Uses a client CA that the caller can reload, and accepts the headers of `front_proxy`.
    pub fn with_certificates(self, x509: Option<Arc<X509>>, front_proxy: Option<FrontProxy>) -> Self {
        Self { x509: x509.or(self.x509), front_proxy, ..self }
    }

    /// Limits anonymous requests to these exact paths, unless the list is empty.
    pub fn with_anonymous_paths(self, anonymous_paths: Vec<String>) -> Self {
        Self { anonymous_paths, ..self }
    }

    /// The audiences of this server.
    pub fn api_audiences(&self) -> &[String] {
        &self.api_audiences
    }

    /// Authenticates the token of a TokenReview. Empty `audiences` stand for the server's own.
    ///
    /// # Errors
    /// Upstream's message, which lists every reason for the rejection.
    pub async fn review(&self, token: &str, audiences: &[String]) -> Result<TokenUser, String> {
        let audiences = (!audiences.is_empty()).then_some(audiences);
        match self.tokens.authenticate(token, audiences).await {
            Ok(Some(mut found)) => {
                add_authenticated(&mut found.user);
                Ok(found)
            }
            Ok(None) => Err(INVALID_TOKEN.to_owned()),
            // Upstream tries its loopback token first, so its message starts with that rejection.
            Err(error) => Err(format!("[{INVALID_TOKEN}, {error}]")),
        }
    }

    /// Returns the user that a front proxy or a client certificate names, with the authenticator's name.
    /// Failures are appended to `errors`.
    fn identify_by_certificate(
        &self,
        credentials: &Credentials<'_>,
        errors: &mut Vec<String>,
    ) -> Option<(UserInfo, &'static str)> {
        let client = self.x509.as_ref().map_or(Ok(None), |x509| x509.authenticate(credentials.certificates));
        let client = client.map_err(|error| errors.push(error.to_string())).ok().flatten();

        // Failures are not cached, so an ordinary client must not be verified against the proxy's CA.
        if let Some(proxy) = &self.front_proxy
            && (client.is_none() || proxy.claimed_name(credentials.headers).is_some())
            && let Ok(Some(user)) = proxy.authenticate(credentials).map_err(|error| errors.push(error))
        {
            return Some((user, "request-header"));
        }
        client.map(|user| (user, AuthenticationSource::ClientCertificate.as_str()))
    }

    async fn identify_by_token(&self, token: &str) -> Result<Identified, String> {
        let audiences = (!self.api_audiences.is_empty()).then_some(self.api_audiences.as_slice());
        self.tokens.identify(token, audiences).await?.ok_or_else(|| INVALID_TOKEN.to_owned())
    }
}

#[async_trait]
impl Authenticator for Authn {
    async fn authenticate(&self, credentials: Credentials<'_>) -> Result<Authenticated, Status> {
        Ok(self.identify(credentials, "").await?.0)
    }

    /// Identifies the user by a proxy's headers or a client certificate, and then by a bearer token. The first success
    /// wins. A request without credentials is anonymous if `path` allows that. Also returns the name of the
    /// authenticator.
    async fn identify(
        &self,
        credentials: Credentials<'_>,
        path: &str,
    ) -> Result<(Authenticated, &'static str), Status> {
        let mut errors = Vec::new();
        let mut warnings = Vec::new();
        if let Some((user, name)) = self.identify_by_certificate(&credentials, &mut errors) {
            return Ok((authenticated(user, AuthenticationSource::ClientCertificate, warnings), name));
        }

        // A token can be in the `Authorization` header, or in a WebSocket subprotocol.
        let mut tokens = Vec::new();
        match bearer(credentials.headers) {
            Bearer::Token(token) => tokens.push(token.to_owned()),
            Bearer::ExtraSpace => warnings.push(SPACE_WARNING.to_owned()),
            Bearer::None => {}
        }
        match websocket_token(credentials.headers) {
            Ok(token) => tokens.extend(token),
            Err(error) => errors.push(error.to_owned()),
        }

        for token in tokens {
            match self.identify_by_token(&token).await {
                Ok((found, name)) => {
                    warnings.extend(found.warnings);
                    return Ok((authenticated(found.user, found.source, warnings), name));
                }
                Err(error) => errors.push(error),
            }
        }

        // Credentials that were rejected never fall back to anonymous access.
        if !errors.is_empty() {
            return Err(Status::unauthorized().with_internal(aggregate(&errors)));
        }

        let is_open_path =
            self.anonymous_paths.is_empty() || self.anonymous_paths.iter().any(|open| open == path);
        if !(self.anonymous && is_open_path) {
            return Err(Status::unauthorized());
        }
        let user = UserInfo {
            name: ANONYMOUS.to_owned(),
            groups: vec![ALL_UNAUTHENTICATED.to_owned()],
            ..UserInfo::default()
        };
        let source = AuthenticationSource::Anonymous;
        Ok((Authenticated { user, source, warnings }, source.as_str()))
    }
}

fn authenticated(mut user: UserInfo, source: AuthenticationSource, warnings: Vec<String>) -> Authenticated {
    add_authenticated(&mut user);
    Authenticated { user, source, warnings }
}

/// Adds the group `system:authenticated`, unless the user is anonymous or already has that group or
/// `system:unauthenticated`.
fn add_authenticated(user: &mut UserInfo) {
    let known = |group: &String| group == ALL_AUTHENTICATED || group == ALL_UNAUTHENTICATED;
    if user.name != ANONYMOUS && !user.groups.iter().any(known) {
        user.groups.push(ALL_AUTHENTICATED.to_owned());
    }
}

/// What the `Authorization` header holds.
enum Bearer<'a> {
    Token(&'a str),
    /// A token after more than one space, which is ignored with a warning.
    ExtraSpace,
    None,
}

fn bearer(headers: &HeaderMap) -> Bearer<'_> {
    let value = headers.get(http::header::AUTHORIZATION).map(http::HeaderValue::as_bytes).unwrap_or_default();
    // No authenticator accepts a token that is not UTF-8.
    let Ok(text) = std::str::from_utf8(value) else { return Bearer::None };
    let mut parts = text.trim().splitn(3, ' ');
    let scheme = parts.next().unwrap_or_default();
    match (scheme.eq_ignore_ascii_case("bearer"), parts.next(), parts.next()) {
        (true, Some(""), Some(_)) => Bearer::ExtraSpace,
        (true, Some(token), _) if !token.is_empty() => Bearer::Token(token),
        _ => Bearer::None,
    }
}

/// Returns the bearer token that a browser sends as a WebSocket subprotocol, because it cannot set headers.
fn websocket_token(headers: &HeaderMap) -> Result<Option<String>, &'static str> {
    const PREFIX: &str = "base64url.bearer.authorization.k8s.io.";
    let header_lists = |name: http::header::HeaderName, word: &str| {
        headers.get_all(name).iter().any(|value| {
            value
                .to_str()
                .is_ok_and(|text| text.split(',').any(|item| item.trim().eq_ignore_ascii_case(word)))
        })
    };
    if !header_lists(http::header::CONNECTION, "upgrade") || !header_lists(http::header::UPGRADE, "websocket")
    {
        return Ok(None);
    }

    let mut token = None;
    let mut has_other_protocol = false;
    for value in headers.get_all(http::header::SEC_WEBSOCKET_PROTOCOL) {
        for protocol in value.to_str().unwrap_or_default().split(',').map(str::trim) {
            let Some(encoded) = protocol.strip_prefix(PREFIX) else {
                has_other_protocol = true;
                continue;
            };
            if token.is_some() {
                return Err("multiple base64.bearer.authorization tokens specified");
            }
            if encoded.is_empty() {
                return Err("missing base64.bearer.authorization token");
            }

            let decoded = URL_SAFE_NO_PAD.decode(encoded).ok();
            let decoded = decoded.ok_or("invalid base64.bearer.authorization token encoding")?;
            let text = String::from_utf8(decoded).map_err(|_| "invalid base64.bearer.authorization token")?;
            token = Some(text);
        }
    }

    // The server must echo one subprotocol in its response, and that must not be the token.
    if token.is_some() && !has_other_protocol {
        return Err("missing additional subprotocol");
    }
    Ok(token)
}
