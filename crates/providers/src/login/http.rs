//! The login check of an HTTP endpoint.

use std::fmt;
use std::sync::Arc;

use async_trait::async_trait;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use coffer_http::{Options, Tls};
use coffer_types::SecretBytes;

use super::url::decode;
use super::{Authentication, Check, Credential, DEADLINE, Outcome, Parsed, Target};
use crate::client::Request;
use crate::contract::{ProviderContext, Result, config};

pub(super) const CHECK: Check = Check {
    schemes: &["https", "http"],
    parse: |scheme, url| matches!(scheme, "https" | "http").then(|| parse(url)),
};

struct Endpoint {
    url: String,
    authority: Option<Vec<u8>>,
}

fn parse(url: &str) -> Result<Parsed> {
    let mut parsed = coffer_http::request_url(url).map_err(|error| config(error.to_string()))?;
    let credential = match (parsed.username(), parsed.password()) {
        ("", None) => None,
        (user, Some(password)) if !user.is_empty() => {
            Some(Credential::new(decode(user)?, decode(password)?.into()))
        }
        _ => return Err(config("an HTTP URL must have both a user and a password, or neither")),
    };
    parsed
        .set_password(None)
        .and_then(|()| parsed.set_username(""))
        .map_err(|()| config("the URL has no host"))?;
    Ok((Arc::new(Endpoint { url: parsed.to_string(), authority: None }), credential))
}

#[async_trait]
impl Target for Endpoint {
    fn host(&self) -> String {
        coffer_http::request_url(&self.url)
            .ok()
            .and_then(|it| it.host_str().map(str::to_owned))
            .unwrap_or_default()
    }

    fn authentication(&self) -> Authentication {
        Authentication::Http
    }

    fn with_authority(&self, pem: Vec<u8>) -> Arc<dyn Target> {
        Arc::new(Self { url: self.url.clone(), authority: Some(pem) })
    }

    async fn try_login(&self, credential: &Credential, context: &ProviderContext) -> Outcome {
        let mut options = Options::from(Tls { authority: self.authority.clone(), identity: None });
        options.timeout = DEADLINE;
        let request = authorized(Request::get(&self.url), credential).idempotent(false);
        let attempt = async { context.http("Login", options)?.send("Check", request).await?.success() };
        Outcome::of(attempt.await)
    }
}

impl fmt::Display for Endpoint {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&coffer_http::redact_url(&self.url))
    }
}

/// Adds `credential` to `request`: as a bearer token, or with basic authentication if it has a user.
fn authorized(request: Request, Credential { username, password }: &Credential) -> Request {
    if username.is_empty() {
        return request.bearer(password);
    }
    let pair = SecretBytes::new([username.as_bytes(), b":", password.expose()].concat());
    request.secret_header("authorization", format!("Basic {}", STANDARD.encode(pair.expose())))
}
