//! The Akeyless API.

use std::collections::BTreeMap;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use serde_json::{Value, json};

use super::infisical::{decode, is_signed_for_sts};
use super::{Mock, Request, Response};

/// A gateway with the API at `/v2`, or at the root for a host that starts with `api.`.
#[derive(Default)]
pub struct Akeyless {
    /// The items by absolute name.
    pub items: BTreeMap<String, Item>,
    /// The valid tokens.
    pub sessions: Vec<String>,
    /// The most items on a page; 0 for no limit.
    pub page_size: usize,
    logins: u32,
}

/// An item of any type.
pub struct Item {
    /// The type, such as `STATIC_SECRET`.
    pub kind: &'static str,
    /// A static secret's strings, or another type's responses, oldest first.
    pub versions: Vec<Value>,
    /// The tags.
    pub tags: Vec<Value>,
}

impl Akeyless {
    /// The access ID of every auth method.
    pub const ACCESS_ID: &str = "p-shop";
    /// The accepted access key.
    pub const ACCESS_KEY: &str = "akeyless-access-key";
    /// The accepted token of Kubernetes (with the config `cluster`), Azure and Google Cloud.
    pub const JWT: &str = "akeyless-workload-jwt";

    /// Adds a version to an item, which is created if it is missing.
    pub fn set(&mut self, name: &str, kind: &'static str, value: impl Into<Value>) -> &mut Item {
        let item =
            self.items.entry(absolute(name)).or_insert(Item { kind, versions: Vec::new(), tags: Vec::new() });
        item.versions.push(value.into());
        item
    }

    fn login(&mut self, body: &Value) -> Option<Response> {
        let jwt = BASE64_STANDARD.encode(Self::JWT);
        let proven = match body["access-type"].as_str()? {
            "access_key" => body["access-key"] == Self::ACCESS_KEY,
            "k8s" => body["k8s-auth-config-name"] == "cluster" && body["k8s-service-account-token"] == jwt,
            "jwt" => body["jwt"] == Self::JWT,
            "azure_ad" | "gcp" => body["cloud-id"] == jwt,
            "aws_iam" => {
                let identity: Value = serde_json::from_str(&decode(&body["cloud-id"])).ok()?;
                decode(&identity["sts_request_url"]) == "https://sts.amazonaws.com/"
                    && is_signed_for_sts(&identity["sts_request_headers"], &identity["sts_request_body"])
                        .is_some()
            }
            _ => return None,
        };
        if !proven || body["access-id"] != Self::ACCESS_ID {
            return Some(error(401, "failed to get credentials: access authentication failed"));
        }
        self.logins += 1;
        self.sessions.push(format!("t-session-{}", self.logins));
        Some(Response::json(200, &json!({"token": self.sessions.last()})))
    }

    fn list(&self, body: &Value) -> Option<Value> {
        let (filter, tag) = (body["filter"].as_str()?, &body["tag"]);
        let after = body["pagination-token"].as_str().unwrap_or_default();
        let listed = self.items.iter().filter(|(name, item)| {
            let kind = item.kind.to_lowercase().replace('_', "-");
            name.as_str() > after
                && name.contains(filter)
                && (tag == "" || item.tags.contains(tag))
                && body["type"].as_array().is_some_and(|kinds| kinds.contains(&json!(kind)))
        });
        let size = if self.page_size == 0 { usize::MAX } else { self.page_size };
        let items: Vec<Value> = listed.take(size).map(|(name, _)| json!({"item_name": name})).collect();
        Some(match items.last() {
            None => json!({}),
            Some(last) if items.len() == size => json!({"items": items, "next_page": last["item_name"]}),
            Some(_) => json!({"items": items}),
        })
    }

    fn on_item(&mut self, command: &str, body: &Value) -> Option<Response> {
        let given = [&body["name"], &body["names"], &body["names"][0]].into_iter().find_map(Value::as_str)?;
        let name = absolute(given);
        let Some(item) = self.items.get_mut(&name) else {
            if command != "create-secret" {
                return Some(error(
                    404,
                    "failed to obtain item description: Status 404 Not Found, Error: NotFound",
                ));
            }
            self.set(&name, "STATIC_SECRET", body["value"].as_str()?).tags = body["tags"].as_array()?.clone();
            return Some(Response::json(200, &json!({"name": name})));
        };
        let version = match body["version"].as_u64().unwrap_or(0) {
            0 => item.versions.last()?,
            number => match item.versions.get(usize::try_from(number).ok()? - 1) {
                Some(version) => version,
                None => return Some(error(400, "the item has no such version")),
            },
        };
        let output = match (command, item.kind) {
            ("describe-item", kind) => json!({"item_name": name, "item_type": kind, "item_tags": item.tags}),
            ("get-secret-value", "STATIC_SECRET") => json!({given: version}),
            ("get-dynamic-secret-value", "DYNAMIC_SECRET")
            | ("get-rotated-secret-value", "ROTATED_SECRET")
            | ("get-certificate-value", "CERTIFICATE") => version.clone(),
            ("update-secret-val", "STATIC_SECRET") => {
                item.versions.push(body["value"].as_str()?.into());
                json!({"name": name})
            }
            ("delete-item", _) => self.items.remove(&name).map(|_| json!({"item_name": name}))?,
            _ => return None,
        };
        Some(Response::json(200, &output))
    }
}

impl Mock for Akeyless {
    fn respond(&mut self, request: &Request) -> Option<Response> {
        let (body, is_root) = (request.json(), request.host.starts_with("api."));
        let command = request.path.strip_prefix(if is_root { "/" } else { "/v2/" });
        match command {
            _ if request.method != "POST" => None,
            Some("") => Some(error(400, "unknown command")),
            None => {
                matches!(request.path.as_str(), "/" | "/v2").then(|| Response::new(404, "404 page not found"))
            }
            Some("auth") => self.login(&body),
            _ if !self.sessions.iter().any(|token| body["token"] == *token) => {
                Some(error(401, "invalid token"))
            }
            Some("list-items") => Some(Response::json(200, &self.list(&body)?)),
            Some(command) => self.on_item(command, &body),
        }
    }

    fn state(&self) -> Value {
        self.items.iter().map(|(name, item)| (name, json!([item.versions.last(), item.tags]))).collect()
    }

    /// Omits the token, and the defaults that the Go SDK adds to a login.
    fn describe(&self, request: &Request) -> String {
        let mut body = request.json();
        if let Some(fields) = body.as_object_mut() {
            fields.retain(|name, _| {
                !["token", "gcp-audience", "json", "oci-auth-type"].contains(&name.as_str())
            });
        }
        body.sort_all_objects();
        format!("{} {body}", request.line())
    }
}

fn absolute(name: &str) -> String {
    format!("/{}", name.trim_start_matches('/'))
}

fn error(status: u16, message: &str) -> Response {
    Response::json(status, &json!({"error": message}))
}
