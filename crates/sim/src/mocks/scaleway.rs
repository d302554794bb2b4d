//! Scaleway Secret Manager.

use std::collections::BTreeMap;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use serde_json::{Value, json};

use super::{Mock, Request, Response, stable_id};

const SECRETS: &str = "/secret-manager/v1beta1/regions/fr-par/secrets";

/// A secret.
#[derive(Default)]
pub struct Secret {
    /// Its values, oldest first, and whether each is enabled.
    pub versions: Vec<(Vec<u8>, bool)>,
    /// Its tags.
    pub tags: Vec<String>,
}

/// One project in `fr-par`.
#[derive(Default)]
pub struct Scaleway {
    /// The secrets by name and folder.
    pub secrets: BTreeMap<(String, String), Secret>,
    /// The name and folder of each deleted one, because a successor gets another ID.
    deleted: Vec<(String, String)>,
}

impl Scaleway {
    /// The project.
    pub const PROJECT: &'static str = "11111111-2222-4333-8444-555555555555";
    /// The accepted secret key.
    pub const SECRET_KEY: &'static str = "aaaaaaaa-bbbb-4ccc-8ddd-eeeeeeeeeeee";

    /// The ID of a secret.
    pub fn id(folder: &str, name: &str) -> String {
        let hash = stable_id(&format!("{folder} {name}"));
        [&hash[..8], &hash[8..12], &hash[12..16], &hash[16..20], &hash[20..32]].join("-")
    }

    /// Adds an enabled version.
    pub fn put(&mut self, folder: &str, name: &str, value: &[u8]) -> &mut Secret {
        let secret = self.secrets.entry((name.to_owned(), folder.to_owned())).or_default();
        secret.versions.push((value.to_vec(), true));
        secret
    }

    fn current_id(&self, folder: &str, name: &str) -> String {
        let earlier = self.deleted.iter().filter(|it| (it.0.as_str(), it.1.as_str()) == (name, folder));
        Self::id(folder, &format!("{name}{}", " ".repeat(earlier.count())))
    }

    fn resource(&self, folder: &str, name: &str) -> Value {
        json!({"id": self.current_id(folder, name), "name": name, "path": folder, "region": "fr-par"})
    }

    fn list(&self, request: &Request) -> Option<Response> {
        if request.parameter("project_id")? != Self::PROJECT {
            return Some(error(403, "permissions_denied"));
        }
        let number = |name| request.parameter(name)?.parse::<usize>().ok();
        let (page, size) = (number("page")?.checked_sub(1)?, number("page_size")?);
        let allows = |filter, value: &str| request.parameter(filter).is_none_or(|wanted| wanted == value);
        let parameters = form_urlencoded::parse(request.query.as_bytes());
        let tags: Vec<_> =
            parameters.filter(|(name, _)| name == "tags").map(|(_, tag)| tag.into_owned()).collect();
        let matching = self.secrets.iter().filter(|((name, folder), secret)| {
            allows("name", name) && allows("path", folder) && tags.iter().all(|tag| secret.tags.contains(tag))
        });
        let found: Vec<_> = matching.map(|((name, folder), _)| self.resource(folder, name)).collect();
        let secrets: Vec<_> = found.iter().skip(page * size).take(size).collect();
        Some(Response::json(200, &json!({"secrets": secrets, "total_count": found.len()})))
    }

    fn create(&mut self, body: &Value) -> Option<Response> {
        let (name, folder) = (body["name"].as_str()?, body["path"].as_str()?);
        let key = (name.to_owned(), folder.to_owned());
        if body["project_id"] != Self::PROJECT || self.secrets.contains_key(&key) {
            return Some(error(400, "invalid_arguments"));
        }
        self.secrets.insert(key, Secret::default());
        Some(Response::json(200, &self.resource(folder, name)))
    }

    fn secret(&mut self, request: &Request, id: &str, path: &[&str]) -> Option<Response> {
        let Some(key) =
            self.secrets.keys().find(|(name, folder)| self.current_id(folder, name) == id).cloned()
        else {
            return Some(error(404, "not_found"));
        };
        let versions = &mut self.secrets.get_mut(&key)?.versions;
        let (wanted, action) = match (request.method.as_str(), path) {
            ("DELETE", []) => {
                self.deleted.push(key.clone());
                return self.secrets.remove(&key).map(|_| Response::new(204, ""));
            }
            ("POST", ["versions"]) => {
                versions.push((BASE64_STANDARD.decode(request.json()["data"].as_str()?).ok()?, true));
                ("latest", "")
            }
            ("GET", ["versions", version]) => (*version, ""),
            ("GET", ["versions", version, action @ "access"])
            | ("POST", ["versions", version, action @ "disable"]) => (*version, *action),
            _ => return None,
        };
        let index = match wanted {
            "latest" => versions.len().checked_sub(1),
            "latest_enabled" => versions.iter().rposition(|(_, enabled)| *enabled),
            number => match number.parse::<usize>() {
                Ok(number) => number.checked_sub(1).filter(|index| *index < versions.len()),
                Err(_) => return Some(error(400, "invalid_arguments")),
            },
        };
        let Some(index) = index else { return Some(error(404, "not_found")) };
        let (value, enabled) = &mut versions[index];
        let mut body = json!({"secret_id": id, "revision": index + 1});
        match action {
            "access" if !*enabled => return Some(error(412, "precondition_failed")),
            "access" => body["data"] = json!(BASE64_STANDARD.encode(value)),
            "disable" => *enabled = false,
            _ => {}
        }
        Some(Response::json(200, &body))
    }
}

impl Mock for Scaleway {
    fn respond(&mut self, request: &Request) -> Option<Response> {
        if request.header("x-auth-token") != Self::SECRET_KEY {
            return Some(error(401, "denied_authentication"));
        }
        let path: Vec<_> = request.path.strip_prefix(SECRETS)?.split('/').skip(1).collect();
        match (request.method.as_str(), &path[..]) {
            ("GET", []) => self.list(request),
            ("POST", []) => self.create(&request.json()),
            (_, [id, path @ ..]) => self.secret(request, id, path),
            _ => None,
        }
    }

    fn state(&self) -> Value {
        let show = |(value, enabled): &(Vec<u8>, bool)| json!([value.escape_ascii().to_string(), enabled]);
        let secrets = self.secrets.iter();
        secrets
            .map(|((name, folder), secret)| {
                (format!("{folder}:{name}"), secret.versions.iter().map(show).collect::<Value>())
            })
            .collect()
    }

    /// Leaves out parameters and members that have their default values.
    fn describe(&self, request: &Request) -> String {
        let mut request = request.clone();
        let defaults = ["type=unknown_type", "scheduled_for_deletion=false"];
        request.query =
            request.query.split('&').filter(|pair| !defaults.contains(pair)).collect::<Vec<_>>().join("&");
        if let Value::Object(mut body) = request.json() {
            body.retain(|_, value| ![json!(null), json!(false), json!("unknown_type")].contains(value));
            request.body = Value::Object(body).to_string().into();
        }
        request.summary()
    }
}

fn error(status: u16, kind: &str) -> Response {
    Response::json(status, &json!({"type": kind, "resource": "secret", "message": "rejected by the mock"}))
}
