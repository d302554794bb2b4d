//! The secret API of OVHcloud's key management service.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

use super::{Mock, Request, Response};

/// One OKMS domain.
#[derive(Default)]
pub struct Ovh {
    /// The versions of each path, oldest first.
    pub secrets: BTreeMap<String, Vec<Value>>,
    /// Whether an update must name the current version.
    pub cas_required: bool,
    /// Expects no token, as if TLS had identified the client.
    pub mutual_tls: bool,
    /// When each path was last created.
    pub created: BTreeMap<String, String>,
}

impl Ovh {
    /// The domain's ID.
    pub const ID: &'static str = "11111111-2222-4333-8444-555555555555";
    /// The accepted token.
    pub const TOKEN: &'static str = "ovh-access-token";

    /// Adds a version.
    pub fn put(&mut self, path: &str, data: Value) {
        if !self.secrets.contains_key(path) {
            self.created.insert(path.to_owned(), super::creation_time());
        }
        self.secrets.entry(path.to_owned()).or_default().push(data);
    }

    fn list(&self, folder: &str) -> Response {
        let prefix = if folder.is_empty() { String::new() } else { format!("{folder}/") };
        let keys: BTreeSet<_> = self
            .secrets
            .keys()
            .filter_map(|path| path.strip_prefix(&prefix)?.split_inclusive('/').next())
            .collect();
        Response::json(200, &json!({"data": {"keys": keys}}))
    }

    fn write(&mut self, path: &str, body: &Value) -> Option<Response> {
        self.put(path, body["version"]["data"].as_object()?.clone().into());
        Some(Response::json(
            200,
            &json!({"path": path, "metadata": {"currentVersion": self.secrets[path].len()}}),
        ))
    }

    fn secret(&mut self, request: &Request, path: &str) -> Option<Response> {
        let missing = || Some(error(404, 17_125_377));
        let Some(versions) = self.secrets.get(path) else { return missing() };
        let current = versions.len();
        let number = |name| request.parameter(name).and_then(|number| number.parse::<usize>().ok());
        match request.method.as_str() {
            "GET" => {
                let id = number("version").unwrap_or(current);
                let Some(data) = versions.get(id.wrapping_sub(1)) else { return missing() };
                let data = (request.parameter("includeData").as_deref() == Some("true")).then_some(data);
                let version = json!({"id": id, "state": "active", "data": data});
                Some(Response::json(
                    200,
                    &json!({"path": path, "metadata": {"currentVersion": current, "createdAt": self.created.get(path)}, "version": version}),
                ))
            }
            "PUT" if number("cas").map_or(self.cas_required, |cas| cas != current) => Some(error(400, 1)),
            "PUT" => self.write(path, &request.json()),
            "DELETE" => self.secrets.remove(path).map(|_| Response::new(204, "")),
            _ => None,
        }
    }
}

impl Mock for Ovh {
    fn respond(&mut self, request: &Request) -> Option<Response> {
        if request.bearer() != if self.mutual_tls { "" } else { Self::TOKEN } {
            return Some(error(401, 2));
        }
        let segments = request.segments();
        let path: Vec<_> = segments.iter().map(String::as_str).collect();
        match (request.method.as_str(), path.strip_prefix(&["api", Self::ID])?) {
            ("GET", ["v1", "secret", "metadata", folder]) if request.parameter("list")? == "true" => {
                Some(self.list(folder))
            }
            ("GET", ["v2", "secret"]) => {
                Some(Response::json(200, &self.secrets.keys().map(|path| json!({"path": path})).collect()))
            }
            ("POST", ["v2", "secret"]) => {
                let body = request.json();
                let path = body["path"].as_str()?;
                if self.secrets.contains_key(path) { Some(error(400, 3)) } else { self.write(path, &body) }
            }
            (_, ["v2", "secret", path]) => self.secret(request, path),
            _ => None,
        }
    }

    fn state(&self) -> Value {
        json!(self.secrets)
    }
}

/// Only the code for a missing secret is the real service's.
fn error(status: u16, code: u32) -> Response {
    Response::json(status, &json!({"error_code": code, "errors": ["rejected by the mock"]}))
}
