//! senhasegura DevOps Secrets Management.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::{Mock, Request, Response, strict};

/// One application.
#[derive(Default)]
pub struct Senhasegura {
    /// The `data` of each secret by its identity.
    pub secrets: BTreeMap<String, Value>,
    /// Changing it expires all tokens.
    pub epoch: u32,
}

impl Senhasegura {
    /// The accepted client ID.
    pub const ID: &str = "dsm-client";
    /// The accepted client secret.
    pub const SECRET: &str = "dsm-client-secret";
}

impl Mock for Senhasegura {
    fn respond(&mut self, request: &Request) -> Option<Response> {
        strict::parameters(request, &[])?;
        let token = format!("dsm-token-{}", self.epoch);
        let login =
            [("grant_type", "client_credentials"), ("client_id", Self::ID), ("client_secret", Self::SECRET)];
        let is_login = login.iter().all(|(name, value)| request.form(name).as_deref() == Some(*value));
        Some(match (request.method.as_str(), request.path.as_str()) {
            ("POST", "/iso/oauth2/token") if is_login => Response::json(
                200,
                &json!({"token_type": "Bearer", "expires_in": 3600, "access_token": token}),
            ),
            _ if request.bearer() != token => Response::json(401, &json!({"error": "invalid_client"})),
            ("GET", "/iso/dapp/application") => {
                let secrets =
                    self.secrets.iter().map(|(identity, data)| json!({"identity": identity, "data": data}));
                let application = json!({"name": "shop", "secrets": secrets.collect::<Value>()});
                Response::json(
                    200,
                    &json!({"response": {"status": 200, "error": false}, "application": application}),
                )
            }
            _ => return None,
        })
    }
}
