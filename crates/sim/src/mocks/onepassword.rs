//! A 1Password Connect server.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::{Mock, Request, Response, stable_id};

/// Vaults, items and files.
#[derive(Default)]
pub struct OnePassword {
    items: BTreeMap<String, Value>,
    files: BTreeMap<String, Vec<u8>>,
    /// How many of the next requests get the 403 that Connect sends while it synchronizes.
    pub transient_denials: u32,
}

impl OnePassword {
    /// The accepted token.
    pub const TOKEN: &str = "connect-token";
    /// The names of the vaults.
    pub const VAULTS: [&str; 2] = ["Team vault", "shared"];

    /// The ID of the vault with this name.
    pub fn id(name: &str) -> String {
        stable_id(name)[..26].to_owned()
    }

    /// Adds an item, even if its title is taken, and returns its ID.
    pub fn add(&mut self, vault: &str, title: &str, fields: &[(&str, &str)]) -> String {
        let field = |(label, value): &(&str, &str)| match *value {
            "" => json!({"id": label, "type": "STRING", "label": label}),
            _ => json!({"id": label, "type": "CONCEALED", "label": label, "value": value}),
        };
        let fields: Vec<Value> = fields.iter().map(field).collect();
        self.insert(&Self::id(vault), json!({"title": title, "category": "LOGIN", "fields": fields}))
    }

    /// The first item with this title.
    pub fn item(&mut self, title: &str) -> Option<&mut Value> {
        self.items.values_mut().find(|item| item["title"] == title)
    }

    /// Removes all items with this title.
    pub fn remove(&mut self, title: &str) {
        self.items.retain(|_, item| item["title"] != title);
    }

    /// Attaches a file to an item.
    ///
    /// # Panics
    /// If no item has this title.
    pub fn attach(&mut self, title: &str, name: &str, content: &[u8]) {
        let (item, id) = (self.item(title).expect("an item"), Self::id(name));
        let [vault, owner] = [&item["vault"]["id"], &item["id"]].map(|id| id.as_str().unwrap_or_default());
        let path = format!("/v1/vaults/{vault}/items/{owner}/files/{id}/content");
        let mut files = item["files"].as_array().cloned().unwrap_or_default();
        files.push(json!({"id": id, "name": name, "size": content.len(), "content_path": path}));
        item["files"] = files.into();
        self.files.insert(path, content.to_vec());
    }

    fn insert(&mut self, vault: &str, mut item: Value) -> String {
        let mut id = Self::id(&format!("{vault}{}", item["title"]));
        while self.items.contains_key(&id) {
            id = Self::id(&id);
        }
        (item["id"], item["vault"], item["version"]) = (json!(id), json!({"id": vault}), json!(1));
        self.items.insert(id.clone(), item);
        id
    }

    fn route(&mut self, request: &Request) -> Option<Response> {
        let title: Option<Value> = match request.parameter("filter") {
            Some(filter) => Some(serde_json::from_str(filter.strip_prefix("title eq ")?).ok()?),
            None => None,
        };
        let selected = |name: &Value| title.as_ref().is_none_or(|title| title == name);
        let mut vaults = Self::VAULTS.iter().map(|name| json!({"id": Self::id(name), "name": name}));
        let path: Vec<&str> = request.path.strip_prefix("/v1/")?.split('/').collect();
        Some(match (request.method.as_str(), path.as_slice()) {
            ("GET", ["vaults"]) => {
                Response::json(200, &vaults.filter(|vault| selected(&vault["name"])).collect())
            }
            (_, ["vaults", id, ..]) if !vaults.clone().any(|vault| vault["id"] == *id) => {
                error(404, "Vault not found")
            }
            ("GET", ["vaults", id]) => Response::json(200, &vaults.find(|vault| vault["id"] == *id)?),
            ("GET", ["vaults", vault, "items"]) => {
                let items = self
                    .items
                    .values()
                    .filter(|item| item["vault"]["id"] == *vault && selected(&item["title"]));
                Response::json(
                    200,
                    &items.map(|item| without(item, &["fields", "files", "sections"])).collect(),
                )
            }
            ("POST", ["vaults", vault, "items"]) => {
                let item = request.json();
                item["category"].as_str().and(item["vault"]["id"].as_str())?;
                let id = self.insert(vault, item);
                Response::json(200, &self.items[&id])
            }
            (_, ["vaults", vault, "items", id]) => self.one_item(request, vault, id)?,
            ("GET", [.., "content"]) => Response::new(200, self.files.get(&request.path)?.clone()),
            _ => return None,
        })
    }

    fn one_item(&mut self, request: &Request, vault: &str, id: &str) -> Option<Response> {
        let Some(item) = self.items.get_mut(id).filter(|item| item["vault"]["id"] == vault) else {
            return Some(error(404, "Item not found"));
        };
        match request.method.as_str() {
            "GET" => {}
            "PUT" if request.json()["id"] == id => {
                let version = item["version"].as_u64()? + 1;
                *item = request.json();
                item["version"] = version.into();
            }
            "DELETE" => return self.items.remove(id).map(|_| Response::new(204, "")),
            _ => return None,
        }
        Some(Response::json(200, item))
    }
}

impl Mock for OnePassword {
    fn respond(&mut self, request: &Request) -> Option<Response> {
        if request.bearer() != Self::TOKEN {
            return Some(error(401, "Invalid token signature"));
        }
        if self.transient_denials > 0 {
            self.transient_denials -= 1;
            return Some(error(403, "Authorization: token does not have access to the vault"));
        }
        Some(self.route(request)?.header("1password-connect-version", "1.7.3"))
    }

    fn state(&self) -> Value {
        self.items.values().map(|item| without(item, &["id", "version", "createdAt", "updatedAt"])).collect()
    }

    /// Bodies repeat the whole item, which [`Mock::state`] covers.
    fn describe(&self, request: &Request) -> String {
        request.line()
    }
}

fn without(item: &Value, names: &[&str]) -> Value {
    let members = item.as_object().into_iter().flatten().filter(|(name, _)| !names.contains(&name.as_str()));
    members.map(|(name, value)| (name.clone(), value.clone())).collect()
}

fn error(status: u16, message: &str) -> Response {
    Response::json(status, &json!({"status": status, "message": message}))
}
