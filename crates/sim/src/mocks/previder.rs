//! The Previder Vault API.

use std::collections::BTreeMap;

use serde_json::json;

use super::{Mock, Request, Response, strict};

/// One environment.
#[derive(Default)]
pub struct Previder {
    /// The secrets by ID or description.
    pub secrets: BTreeMap<String, String>,
}

impl Previder {
    /// The accepted token.
    pub const TOKEN: &str = "previder-access-token";
}

impl Mock for Previder {
    fn respond(&mut self, request: &Request) -> Option<Response> {
        strict::parameters(request, &[])?;
        if request.header("x-api-key") != Self::TOKEN {
            return Some(Response::new(401, ""));
        }
        let segments = request.segments();
        let body = match (request.method.as_str(), &Vec::from_iter(segments.iter().map(String::as_str))[..]) {
            ("GET", ["token", "info"]) => json!({"id": "token", "tokenType": "ReadOnly"}),
            ("GET", ["secret"]) => self.secrets.keys().map(|id| json!({"id": id})).collect(),
            ("GET", ["secret", id, "decrypt"]) => match self.secrets.get(*id) {
                Some(secret) => json!({"secret": secret}),
                None => return Some(Response::new(404, "")),
            },
            _ => return None,
        };
        Some(Response::json(200, &body))
    }

    /// Previder's SDK sends the body `null` with each GET.
    fn describe(&self, request: &Request) -> String {
        request.line()
    }
}
