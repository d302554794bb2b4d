//! Cloudsmith's OIDC token exchange.

use serde_json::json;

use super::quay::{is_trusted, unsigned_jwt};
use super::{Mock, Request, Response, strict};

/// The organization `acme`, whose service `pull` accepts [`super::quay::trusted_token`].
pub struct Cloudsmith;

impl Cloudsmith {
    /// The token that it issues.
    pub fn token() -> String {
        unsigned_jwt(&json!({"sub": "pull", "exp": 4_000_000_000_u64}))
    }
}

impl Mock for Cloudsmith {
    fn respond(&mut self, request: &Request) -> Option<Response> {
        strict::parameters(request, &[])?;
        let organization = request.path.strip_prefix("/openid/")?.strip_suffix('/')?;
        let (body, is_json) = (request.json(), request.header("content-type") == "application/json");
        if request.method != "POST" || !is_json || organization.contains('/') {
            return None;
        }
        strict::fields(request, &["oidc_token", "service_slug"])?;
        Some(if organization != "acme" {
            Response::json(404, &json!({"detail": "Not found."}))
        } else if body["service_slug"] == "pull" && body["oidc_token"].as_str().is_some_and(is_trusted) {
            Response::json(201, &json!({"token": Self::token()}))
        } else {
            Response::json(401, &json!({"detail": "Invalid token."}))
        })
    }
}
