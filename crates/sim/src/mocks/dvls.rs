//! Devolutions Server.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::{Mock, Request, Response, strict};

/// The vault `shop`. Listings have one item on each page.
#[derive(Default)]
pub struct Dvls {
    /// The entries by ID.
    pub entries: BTreeMap<String, Value>,
    /// Changing it expires all tokens.
    pub epoch: u32,
}

impl Dvls {
    /// The vault's ID.
    pub const VAULT: &str = "11111111-2222-3333-4444-555555555555";
    /// The accepted application key.
    pub const KEY: &str = "dvls-application";
    /// The accepted application secret.
    pub const SECRET: &str = "dvls-application-secret";

    /// Adds or replaces a credential entry and returns its ID.
    pub fn add(&mut self, path: &str, name: &str, kind: &str, data: &Value) -> String {
        let id = format!("00000000-0000-0000-0000-{}", &super::stable_id(&format!("{path}\\{name}"))[..12]);
        let entry = json!({
            "id": id, "name": name, "path": path, "type": "Credential", "subType": kind,
            "description": "kept", "tags": ["prod"], "data": data,
        });
        self.entries.insert(id.clone(), entry);
        id
    }

    fn entry(&mut self, request: &Request, id: &str) -> Option<Response> {
        let Some(entry) = self.entries.get_mut(id) else {
            return Some(Response::new(404, ""));
        };
        match request.method.as_str() {
            "GET" => return Some(Response::json(200, entry)),
            "PUT" => {
                for field in ["name", "description", "path", "tags", "data"] {
                    entry[field] = request.json().get(field)?.clone();
                }
            }
            "DELETE" => drop(self.entries.remove(id)),
            _ => return None,
        }
        Some(Response::new(200, ""))
    }
}

impl Mock for Dvls {
    fn respond(&mut self, request: &Request) -> Option<Response> {
        strict::parameters(request, &["name", "path", "page"])?;
        let token = format!("dvls-token-{}", self.epoch);
        let has_session = request.header("tokenid") == token;
        let is_login = request.form("AppKey").as_deref() == Some(Self::KEY)
            && request.form("AppSecret").as_deref() == Some(Self::SECRET);
        let vault = json!({"id": Self::VAULT, "name": "shop"});
        let path: Vec<&str> = request.path.strip_prefix("/api/")?.split('/').collect();
        Some(match (request.method.as_str(), &path[..]) {
            ("POST", ["v1", "login"]) if is_login => Response::json(200, &json!({"tokenId": token})),
            ("GET", ["is-logged"]) => Response::json(200, &json!(has_session)),
            _ if !has_session => Response::new(401, ""),
            ("GET", ["v1", "vault"]) => {
                return page(request, &[&json!({"id": "0", "name": "other"}), &vault]);
            }
            (_, ["v1", "vault", id, ..]) if *id != Self::VAULT => Response::new(404, ""),
            ("GET", ["v1", "vault", _]) => Response::json(200, &vault),
            ("GET", ["v1", "vault", _, "entry"]) => {
                let matches = |entry: &Value, field: &str| {
                    let text = entry[field].as_str().unwrap_or_default();
                    request.parameter(field).is_none_or(|part| text.contains(&part))
                };
                let found =
                    self.entries.values().filter(|entry| matches(entry, "name") && matches(entry, "path"));
                return page(request, &found.collect::<Vec<_>>());
            }
            (_, ["v1", "vault", _, "entry", id]) => return self.entry(request, id),
            _ => return None,
        })
    }
}

fn page(request: &Request, items: &[&Value]) -> Option<Response> {
    let page: usize = request.parameter("page")?.parse().ok()?;
    let data = Vec::from_iter(items.get(page.checked_sub(1)?));
    Some(Response::json(200, &json!({"data": data, "currentPage": page, "totalPage": items.len()})))
}
