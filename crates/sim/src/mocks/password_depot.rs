//! The REST API of Password Depot Enterprise Server.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::{Mock, Request, Response, strict};

/// The database `shop.pswe`. An item's fingerprint is its path.
#[derive(Default)]
pub struct PasswordDepot {
    /// Passwords by path, with `/` after each folder.
    pub entries: BTreeMap<String, String>,
    /// The valid access tokens.
    pub sessions: Vec<String>,
    logins: u32,
}

impl PasswordDepot {
    /// The accepted user name.
    pub const USER: &str = "ada";
    /// The accepted password.
    pub const PASSWORD: &str = "depot-user-password";

    fn list(&self, folder: Option<String>) -> Value {
        let prefix = folder.map(|folder| format!("{folder}/")).unwrap_or_default();
        let names = self.entries.keys().filter_map(|path| path.strip_prefix(&prefix)?.split('/').next());
        let entries = names.map(|name| json!({"name": name, "fingerprint": format!("{prefix}{name}")}));
        json!({"entries": entries.collect::<Value>()})
    }
}

impl Mock for PasswordDepot {
    fn respond(&mut self, request: &Request) -> Option<Response> {
        strict::parameters(request, &["db", "folder", "entry"])?;
        let authenticated = request.header("client_id") == "client"
            && self.sessions.iter().any(|token| token == request.header("access_token"));
        let valid_login = request.header("user") == Self::USER && request.header("pass") == Self::PASSWORD;
        let body = match (request.path.as_str(), request.parameter("db").as_deref()) {
            _ if request.method != "GET" => return None,
            ("/v1.0/login", None) if valid_login => {
                self.logins += 1;
                self.sessions.push(format!("depot-session-{}", self.logins));
                json!({"client_id": "client", "access_token": self.sessions.last()})
            }
            _ if !authenticated => return Some(Response::new(401, "")),
            ("/v1.0/list", None) => json!({"databases": [
                {"name": "other.pswe", "fingerprint": "first"},
                {"name": "shop.pswe", "fingerprint": "second"},
            ]}),
            ("/v1.0/list", Some("second")) => self.list(request.parameter("folder")),
            ("/v1.0/read", Some("second")) => {
                let path = request.parameter("entry")?;
                let (name, password) = (path.rsplit('/').next(), self.entries.get(&path)?);
                json!({"name": name, "fingerprint": path, "login": "app", "pass": password, "date": "2026-01-01T00:00:00Z"})
            }
            _ => return None,
        };
        Some(Response::json(200, &body))
    }

    fn describe(&self, request: &Request) -> String {
        request.line()
    }
}
