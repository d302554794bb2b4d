//! The core of 1Password's SDKs, with the account behind it.

use serde_json::{Value, json};

use super::stable_id;

/// The vault `shop` and the Environment `staging`.
#[derive(Default)]
pub struct MockCore {
    /// The vault's items.
    pub items: Vec<Value>,
    /// The function or method of each call.
    pub calls: Vec<String>,
}

impl MockCore {
    /// The service account's token.
    pub const TOKEN: &str = "ops_mock-token";
    /// The vault's ID.
    pub const VAULT: &str = "vvvvvvvvvvvvvvvvvvvvvvvvvv";

    /// Adds an item and returns it. The content of each file is its name followed by the byte 255.
    pub fn add(&mut self, title: &str, fields: &[(&str, &str)], files: &[&str]) -> &mut Value {
        let fields = fields.iter().map(|(label, value)| {
            json!({"id": label, "title": label, "value": value, "fieldType": "Concealed", "sectionId": ""})
        });
        let files = files.iter().map(|name| {
            json!({"attributes": {"name": name, "id": "file", "size": name.len() + 1}, "sectionId": "", "fieldId": "field"})
        });
        let index = self.items.len();
        self.items.push(json!({
            "id": stable_id(&format!("{title}{index}"))[..26], "title": title, "category": "Server", "vaultId": Self::VAULT,
            "fields": Value::from_iter(fields), "files": Value::from_iter(files), "sections": [{"id": "", "title": ""}],
            "notes": "", "tags": [], "websites": [], "version": 1,
            "createdAt": "2026-01-01T00:00:00Z", "updatedAt": "2026-01-01T00:00:00Z",
        }));
        &mut self.items[index]
    }

    /// Handles a call of one of the core's functions. The error is the core's message.
    pub fn call(&mut self, function: &str, input: &Value) -> Result<Value, &'static str> {
        let call = &input["invocation"]["parameters"];
        let method = call["name"].as_str().unwrap_or(function);
        self.calls.push(method.to_owned());
        match function {
            "init_client" if input["serviceAccountToken"] == Self::TOKEN => Ok(json!(7)),
            "invoke" if input["invocation"]["clientId"] == 7 => self.invoke(method, &call["parameters"]),
            _ => Err("authentication error: you are not authenticated"),
        }
    }

    fn invoke(&mut self, method: &str, parameters: &Value) -> Result<Value, &'static str> {
        let (vault, id) = (&parameters["vault_id"], &parameters["item_id"]);
        Ok(match method {
            "VaultsList" => json!([{"id": "other", "title": "other"}, {"id": Self::VAULT, "title": "shop"}]),
            "EnvironmentsGetVariables" if parameters["environment_id"] == "staging" => {
                json!({"variables": [{"name": "A", "value": "1", "masked": true}, {"name": "B", "value": "2", "masked": false}]})
            }
            "SecretsResolve" => {
                self.resolve(parameters).ok_or("no item matched the secret reference query")?
            }
            "ItemsList" if vault == Self::VAULT => self
                .items
                .iter()
                .map(|item| json!({"id": item["id"], "title": item["title"], "tags": item["tags"]}))
                .collect(),
            "ItemsGet" => self.items[self.index(vault, id)?].clone(),
            "ItemsFilesRead" => {
                self.index(vault, id)?;
                json!(
                    [parameters["attr"]["name"].as_str().ok_or("invalid file")?.as_bytes(), &[255]].concat()
                )
            }
            "ItemsCreate" if parameters["params"]["vaultId"] == Self::VAULT => {
                let item = self.add("", &[], &[]);
                for member in ["title", "category", "fields", "tags"] {
                    item[member] = parameters["params"][member].clone();
                }
                item.clone()
            }
            "ItemsPut" => self.put(parameters["item"].clone())?,
            "ItemsDelete" => {
                self.items.remove(self.index(vault, id)?);
                Value::Null
            }
            _ => return Err("unknown invocation"),
        })
    }

    fn index(&self, vault: &Value, id: &Value) -> Result<usize, &'static str> {
        self.items
            .iter()
            .position(|item| item["vaultId"] == *vault && item["id"] == *id)
            .ok_or("resource not found")
    }

    fn resolve(&self, parameters: &Value) -> Option<Value> {
        let (title, label) =
            parameters["secret_reference"].as_str()?.strip_prefix("op://shop/")?.split_once('/')?;
        let fields = self.items.iter().find(|item| item["title"] == title)?["fields"].as_array()?;
        Some(fields.iter().find(|field| field["title"] == label)?["value"].clone())
    }

    fn put(&mut self, mut item: Value) -> Result<Value, &'static str> {
        let index = self.index(&item["vaultId"], &item["id"])?;
        if item["fields"].as_array().is_none_or(|fields| fields.iter().any(|field| field["sectionId"] == ""))
        {
            return Err("a field refers to an unknown section");
        }
        let version = item["version"].as_u64().filter(|version| self.items[index]["version"] == *version);
        item["version"] = (version.ok_or("incorrect item version")? + 1).into();
        self.items[index] = item.clone();
        Ok(item)
    }
}
