//! The vaults of the ngrok API.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::{Mock, Request, Response, stable_id, strict};

const VAULTS: [&str; 2] = ["other", "shop"];

/// An account with the vaults `other` and `shop`. Each page has one item.
#[derive(Default)]
pub struct Ngrok {
    /// The written fields by vault and name.
    pub secrets: BTreeMap<(String, String), Value>,
}

impl Ngrok {
    /// The accepted API key.
    pub const API_KEY: &str = "ngrok-test-api-key";

    fn create(&mut self, body: Value) -> Option<Response> {
        let vault =
            body["vault_id"].as_str()?.strip_prefix("vault_").filter(|vault| VAULTS.contains(vault))?;
        let key = (vault.to_owned(), body["name"].as_str()?.to_owned());
        if self.secrets.contains_key(&key) {
            return Some(error(400, "The name is in use."));
        }
        let response = Response::json(201, &secret(&key));
        self.secrets.insert(key, body);
        Some(response)
    }

    fn change(&mut self, request: &Request, id: &str) -> Option<Response> {
        let Some(key) = self.secrets.keys().find(|key| secret(key)["id"] == id).cloned() else {
            return Some(error(404, "Resource not found."));
        };
        if request.method == "DELETE" {
            self.secrets.remove(&key);
            return Some(Response::new(204, ""));
        }
        strict::fields(request, &["value", "metadata", "description"])?;
        self.secrets.get_mut(&key)?.as_object_mut()?.extend(request.json().as_object()?.clone());
        Some(Response::json(200, &secret(&key)))
    }
}

impl Mock for Ngrok {
    fn respond(&mut self, request: &Request) -> Option<Response> {
        strict::parameters(request, &["filter", "before_id"])?;
        match (request.method.as_str(), request.path.as_str()) {
            _ if request.header("ngrok-version") != "2" => None,
            _ if request.bearer() != Self::API_KEY => Some(error(403, "The API key is invalid.")),
            ("GET", "/vaults") => page(request, "vaults", VAULTS.map(vault).into()),
            ("GET", "/vault_secrets") => {
                let listed = self.secrets.iter().map(|(key, fields)| {
                    let mut listed = secret(key);
                    listed["metadata"] = fields["metadata"].clone();
                    listed
                });
                page(request, "secrets", listed.collect())
            }
            ("POST", "/vault_secrets") => {
                strict::fields(
                    request,
                    &["name", "value", "metadata", "description", "vault_id", "vault_name"],
                )?;
                self.create(request.json())
            }
            ("PATCH" | "DELETE", path) => self.change(request, path.strip_prefix("/vault_secrets/")?),
            _ => None,
        }
    }
}

fn vault(name: &str) -> Value {
    json!({"id": format!("vault_{name}"), "name": name})
}

fn secret((vault, name): &(String, String)) -> Value {
    let id = format!("secret_{}", stable_id(&format!("{vault}/{name}")));
    let (vault, user) = (json!({"id": format!("vault_{vault}")}), json!({"id": "user"}));
    json!({"id": id, "name": name, "vault": vault, "created_by": user, "last_updated_by": user})
}

fn page(request: &Request, field: &str, mut items: Vec<Value>) -> Option<Response> {
    let mut next = form_urlencoded::Serializer::new(String::new());
    if let Some(filter) = request.parameter("filter") {
        let name: String = serde_json::from_str(filter.strip_prefix("obj.name == ")?).ok()?;
        items.retain(|item| item["name"] == name);
        next.append_pair("filter", &filter);
    }
    if let Some(id) = request.parameter("before_id") {
        items.drain(..=items.iter().position(|item| item["id"] == id)?);
    }
    let next = (items.len() > 1).then(|| {
        let query = next.append_pair("before_id", items[0]["id"].as_str().unwrap_or_default()).finish();
        format!("http://{}{}?{query}", request.header("host"), request.path)
    });
    items.truncate(1);
    Some(Response::json(200, &json!({field: items, "next_page_uri": next})))
}

fn error(status: u16, message: &str) -> Response {
    Response::json(status, &json!({"status_code": status, "msg": message, "details": {}}))
}
