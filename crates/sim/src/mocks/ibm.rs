//! IBM Cloud Secrets Manager and its IAM service.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::{Mock, Request, Response, stable_id};

/// One instance, whose secrets are in the group `shop`.
#[derive(Default)]
pub struct Ibm {
    /// Increase it to revoke all access tokens.
    pub epoch: u32,
    secrets: BTreeMap<String, Value>,
}

impl Ibm {
    /// The hosts of the instance and of IAM.
    pub const HOSTS: [&'static str; 2] =
        ["example.eu-de.secrets-manager.appdomain.cloud", "iam.cloud.ibm.com"];
    /// The accepted API key.
    pub const API_KEY: &'static str = "ibm-api-key+value";
    /// The compute resource token that the trusted profile `reader` accepts.
    pub const RESOURCE_TOKEN: &'static str = "ibm-resource-token";

    /// The ID of a secret.
    pub fn id(name: &str) -> String {
        let hash = stable_id(name);
        [&hash[..8], &hash[8..12], &hash[12..16], &hash[16..20], &hash[20..32]].join("-")
    }

    /// Sets a secret, adding the common attributes to those of its type.
    pub fn put(&mut self, kind: &str, name: &str, mut secret: Value) {
        for (attribute, value) in
            [("id", &*Self::id(name)), ("name", name), ("secret_type", kind), ("created_by", "ada")]
        {
            secret[attribute] = json!(value);
        }
        secret["crn"] = json!("crn:v1:example");
        secret["secret_group_id"] = json!(Self::id("shop"));
        secret["created_at"] = json!("2024-01-02T03:04:05Z");
        secret["updated_at"] = json!("2024-01-02T03:04:05.5Z");
        secret["versions_total"] = json!(1);
        self.secrets.insert(name.to_owned(), secret);
    }

    fn token(&self) -> String {
        format!("ibm-access-token-{}", self.epoch)
    }

    fn login(&self, request: &Request) -> Option<Response> {
        let valid = match request.form("grant_type")?.strip_prefix("urn:ibm:params:oauth:grant-type:")? {
            "apikey" => request.form("apikey")? == Self::API_KEY,
            "cr-token" => {
                request.form("cr_token")? == Self::RESOURCE_TOKEN && request.form("profile_name")? == "reader"
            }
            _ => return None,
        };
        Some(if valid {
            let body =
                json!({"access_token": self.token(), "expires_in": 3600, "expiration": 4_102_444_800_u64});
            Response::json(200, &body)
        } else {
            Response::json(
                400,
                &json!({"errorCode": "BXNIM0415E", "errorMessage": "Provided API key could not be found."}),
            )
        })
    }
}

impl Mock for Ibm {
    fn respond(&mut self, request: &Request) -> Option<Response> {
        let segments = request.segments();
        let path: Vec<_> = segments.iter().map(String::as_str).collect();
        let secret = match (request.method.as_str(), &path[..]) {
            ("POST", ["identity", "token"]) => return self.login(request),
            _ if request.bearer() != self.token() => return Some(error(401, "unauthorized")),
            ("GET", ["api", "v2", "secrets", id]) => self.secrets.values().find(|secret| secret["id"] == *id),
            ("GET", ["api", "v2", "secret_groups", group, "secret_types", kind, "secrets", name]) => {
                self.secrets.get(*name).filter(|secret| *group == "shop" && secret["secret_type"] == *kind)
            }
            _ => return None,
        };
        Some(secret.map_or_else(|| error(404, "not_found"), |secret| Response::json(200, secret)))
    }
}

fn error(status: u16, code: &str) -> Response {
    Response::json(status, &json!({"status_code": status, "errors": [{"code": code, "message": code}]}))
}
