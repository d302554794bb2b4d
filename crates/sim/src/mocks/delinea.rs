//! Delinea DevOps Secrets Vault.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::{Mock, Request, Response, stable_id, strict};

/// One tenant, served below any path that ends in `/v1`.
#[derive(Default)]
pub struct Delinea {
    /// The `data` of each secret by its path.
    pub secrets: BTreeMap<String, Value>,
    /// Changing it expires all tokens.
    pub epoch: u32,
}

impl Delinea {
    /// The accepted client ID.
    pub const ID: &str = "dsv-client";
    /// The accepted client secret.
    pub const SECRET: &str = "dsv-client-secret";
}

impl Mock for Delinea {
    fn respond(&mut self, request: &Request) -> Option<Response> {
        strict::parameters(request, &[])?;
        let token = format!("dsv-token-{}", self.epoch);
        let error = |status, message| Response::json(status, &json!({"code": status, "message": message}));
        let segments = request.segments();
        let (resource, path) =
            segments[segments.iter().position(|part| part == "v1")? + 1..].split_first()?;
        let login =
            json!({"grant_type": "client_credentials", "client_id": Self::ID, "client_secret": Self::SECRET});
        Some(match (request.method.as_str(), resource.as_str()) {
            ("POST", "token") if !path.is_empty() => return None,
            ("POST", "token") if request.json() == login => {
                Response::json(200, &json!({"accessToken": token, "tokenType": "bearer", "expiresIn": 3600}))
            }
            _ if request.bearer() != token => error(401, "unable to authenticate"),
            ("GET", "secrets") => {
                let path = path.join("/").replace(':', "/");
                match self.secrets.get(&path) {
                    Some(data) => {
                        Response::json(200, &json!({"id": stable_id(&path), "path": path, "data": data}))
                    }
                    None => error(404, "unable to find item with specified identifier"),
                }
            }
            _ => return None,
        })
    }
}
