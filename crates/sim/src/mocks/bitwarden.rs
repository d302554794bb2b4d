//! The REST front of the Bitwarden SDK, `bitwarden-sdk-server`.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::{Mock, Request, Response, stable_id};

/// The secrets of one organization.
#[derive(Default)]
pub struct Bitwarden {
    /// The secrets by ID, as the API returns them.
    pub secrets: BTreeMap<String, Value>,
}

impl Bitwarden {
    /// The accepted access token.
    pub const TOKEN: &str = "machine-token";
    /// The ID of the organization.
    pub const ORGANIZATION: &str = "0b1e7a52-3c55-4d0e-9a11-00000000000a";
    /// The ID of a project.
    pub const PROJECT: &str = "0b1e7a52-3c55-4d0e-9a11-00000000000b";

    /// Adds a secret, even if its key is taken, and returns its ID.
    pub fn add(&mut self, project: &str, key: &str, value: &str) -> String {
        let uuid = |seed: &str| format!("5ec2e700-0000-4000-8000-{}", &stable_id(seed)[..12]);
        let mut id = uuid(key);
        while self.secrets.contains_key(&id) {
            id = uuid(&id);
        }
        let secret = json!({
            "id": id, "key": key, "value": value, "note": "",
            "organizationId": Self::ORGANIZATION, "projectId": project,
        });
        self.secrets.insert(id.clone(), secret);
        id
    }

    /// Replaces the secrets with this key by one in [`Bitwarden::PROJECT`].
    pub fn set(&mut self, key: &str, value: &str) -> String {
        self.secrets.retain(|_, secret| secret["key"] != key);
        self.add(Self::PROJECT, key, value)
    }

    fn update(&mut self, id: &str, body: &Value) -> Option<Value> {
        let secret = self.secrets.get_mut(id).filter(|_| body["organizationId"] == Self::ORGANIZATION)?;
        for name in ["key", "value", "note"] {
            secret[name] = body[name].as_str()?.into();
        }
        secret["projectId"] = body["projectIds"][0].as_str()?.into();
        Some(secret.clone())
    }
}

impl Mock for Bitwarden {
    fn respond(&mut self, request: &Request) -> Option<Response> {
        if request.header("warden-access-token") != Self::TOKEN {
            return Some(Response::new(
                400,
                "failed to login to bitwarden using access token: invalid_client",
            ));
        }
        let body = request.json();
        let found = match (request.method.as_str(), request.path.strip_prefix("/rest/api/1/")?) {
            ("GET", "secrets") => (body["organizationID"] == Self::ORGANIZATION).then(|| {
                let entries = self.secrets.iter().map(|(id, secret)| json!({"id": id, "key": secret["key"]}));
                json!({"data": entries.collect::<Value>()})
            }),
            ("GET", "secret") => self.secrets.get(body["id"].as_str()?).cloned(),
            ("PUT", "secret") => Some(self.update(body["id"].as_str()?, &body)?),
            ("POST", "secret") => {
                let id = self.add("", body["key"].as_str()?, "");
                Some(self.update(&id, &body)?)
            }
            ("DELETE", "secret") => {
                let id = body["ids"][0].as_str()?;
                self.secrets.remove(id).map(|_| json!({"data": [{"id": id}]}))
            }
            _ => return None,
        };
        // The server reports every SDK error as a 400 in plain text.
        Some(found.map_or_else(
            || Response::new(400, "API error: [404 Not Found]"),
            |body| Response::json(200, &body),
        ))
    }

    fn state(&self) -> Value {
        self.secrets.values().cloned().collect()
    }

    fn describe(&self, request: &Request) -> String {
        let [api, identity] = ["warden-api-url", "warden-identity-url"].map(|name| request.header(name));
        format!("{} api={api} identity={identity}", request.summary())
    }
}
