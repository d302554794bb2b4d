//! Quay's federation of robot accounts.

use base64::prelude::{BASE64_STANDARD, BASE64_URL_SAFE_NO_PAD, Engine as _};
use serde_json::{Value, json};

use super::{Mock, Request, Response, strict};

/// One robot, which trusts the ServiceAccount `app` with the audience `registry`.
#[derive(Default)]
pub struct Quay {
    /// Changes the tokens that it issues.
    pub generation: u64,
}

impl Quay {
    /// The robot's name.
    pub const ROBOT: &str = "acme+pull";

    /// The token that it issues now.
    pub fn token(&self) -> String {
        unsigned_jwt(&json!({"sub": Self::ROBOT, "exp": 4_000_000_000 + self.generation}))
    }
}

impl Mock for Quay {
    fn respond(&mut self, request: &Request) -> Option<Response> {
        strict::parameters(request, &[])?;
        if request.method != "GET" || request.path != "/oauth2/federation/robot/token" {
            return None;
        }
        Some(match basic(request) {
            Some((robot, token)) if robot == Self::ROBOT && is_trusted(&token) => {
                Response::json(200, &json!({"token": self.token()}))
            }
            _ => Response::json(401, &json!({"message": "Token does not match robot"})),
        })
    }

    fn describe(&self, request: &Request) -> String {
        format!("{} as {}", request.line(), basic(request).unwrap_or_default().0)
    }
}

/// The user and password of Basic authentication.
pub(super) fn basic(request: &Request) -> Option<(String, String)> {
    let decoded = BASE64_STANDARD.decode(request.header("authorization").strip_prefix("Basic ")?).ok()?;
    let (user, password) = str::from_utf8(&decoded).ok()?.split_once(':')?;
    Some((user.to_owned(), password.to_owned()))
}

/// A JWT with a placeholder for its signature.
pub fn unsigned_jwt(claims: &Value) -> String {
    format!("e30.{}.c2ln", BASE64_URL_SAFE_NO_PAD.encode(claims.to_string()))
}

/// A ServiceAccount token that this mock and Cloudsmith's accept.
pub fn trusted_token() -> String {
    unsigned_jwt(&json!({"sub": "system:serviceaccount:team:app", "aud": ["registry"]}))
}

/// Checks only the claims, because the mock does not have the cluster's key.
pub(super) fn is_trusted(token: &str) -> bool {
    let claims = token.split('.').nth(1).and_then(|claims| BASE64_URL_SAFE_NO_PAD.decode(claims).ok());
    let claims: Value = serde_json::from_slice(&claims.unwrap_or_default()).unwrap_or_default();
    claims["aud"] == json!(["registry"]) && claims["sub"].as_str().is_some_and(|name| name.ends_with(":app"))
}
