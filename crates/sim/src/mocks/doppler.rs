//! The Doppler API.

use std::collections::BTreeMap;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use serde_json::{Value, json};

use super::{Mock, Request, Response, stable_id};

/// The config `prd` of the project `shop`.
#[derive(Default)]
pub struct Doppler {
    /// The secrets by name.
    pub secrets: BTreeMap<String, String>,
    /// The ServiceAccount token that each OIDC identity accepts.
    pub identities: BTreeMap<String, String>,
    /// The valid tokens that OIDC logins have issued.
    pub sessions: Vec<String>,
    logins: u32,
}

impl Doppler {
    /// The accepted service token.
    pub const TOKEN: &str = "doppler-service-token";

    fn login(&mut self, body: &Value) -> Option<Response> {
        if self.identities.get(body["identity"].as_str()?).is_none_or(|token| body["token"] != *token) {
            return Some(error(401, "Invalid OIDC token"));
        }
        self.logins += 1;
        let token = format!("doppler-session-{}", self.logins);
        self.sessions.push(token.clone());
        Some(Response::json(
            200,
            &json!({"success": true, "token": token, "expires_at": "2100-01-01T00:00:00.000Z"}),
        ))
    }

    fn download(&self, request: &Request) -> Option<Response> {
        let rename: fn(&str) -> String = match request.parameter("name_transformer").as_deref() {
            None => str::to_owned,
            Some("lower-kebab") => |name| name.to_lowercase().replace('_', "-"),
            Some(_) => return None,
        };
        let names = request.parameter("secrets");
        if names.as_deref() == Some("DOPPLER_PROJECT,DOPPLER_CONFIG") {
            return Some(Response::json(200, &json!({"DOPPLER_PROJECT": "shop", "DOPPLER_CONFIG": "prd"})));
        }
        let selected =
            |name: &str| names.as_ref().is_none_or(|names| names.split(',').any(|one| one == name));
        let secrets = self.secrets.iter().filter(|(name, _)| selected(name));
        let secrets = secrets.map(|(name, value)| (rename(name), json!(value)));
        let body: String = match request.parameter("format").as_deref() {
            None | Some("json") => secrets.collect::<Value>().to_string(),
            Some("env") => secrets.map(|(name, value)| format!("{name}={value}\n")).collect(),
            Some(_) => return None,
        };
        let tag = format!("W/\"{}\"", stable_id(&body));
        let unchanged = request.header("if-none-match") == tag;
        Some(if unchanged { Response::new(304, "") } else { Response::new(200, body) }.header("etag", &tag))
    }

    fn update(&mut self, body: &Value) -> Option<Response> {
        for (name, value) in body["secrets"].as_object().into_iter().flatten() {
            self.secrets.insert(name.clone(), value.as_str()?.to_owned());
        }
        for change in body["change_requests"].as_array().into_iter().flatten() {
            self.secrets.remove(change["originalName"].as_str().filter(|_| change["shouldDelete"] == true)?);
        }
        let secrets: Value = self.secrets.iter().map(|(name, value)| (name, json!({"raw": value}))).collect();
        Some(Response::json(200, &json!({"success": true, "secrets": secrets})))
    }
}

impl Mock for Doppler {
    fn respond(&mut self, request: &Request) -> Option<Response> {
        let body = request.json();
        let presented = |token: &str| {
            request.header("authorization")
                == format!("Basic {}", BASE64_STANDARD.encode(format!("{token}:")))
        };
        let authenticated = presented(Self::TOKEN) || self.sessions.iter().any(|token| presented(token));
        let differs = |name, expected| {
            request.parameter(name).as_deref().or(body[name].as_str()).is_some_and(|value| value != expected)
        };
        match (request.method.as_str(), request.path.as_str()) {
            ("POST", "/v3/auth/oidc") => self.login(&body),
            _ if !authenticated => Some(error(401, "Invalid Auth token")),
            _ if differs("project", "shop") || differs("config", "prd") => {
                Some(error(404, "Could not find requested config"))
            }
            ("GET", "/v3/me") => Some(Response::json(200, &json!({"workplace": {"slug": "acme"}}))),
            ("GET", "/v3/projects") => {
                Some(Response::json(200, &json!({"success": true, "projects": [{"slug": "shop"}]})))
            }
            ("GET", "/v3/configs/config/secrets/download") => self.download(request),
            ("GET", "/v3/configs/config/secret") => {
                Some(match self.secrets.get(&request.parameter("name")?) {
                    Some(value) => Response::json(200, &json!({"value": {"raw": value, "computed": value}})),
                    None => error(404, "Could not find requested secret"),
                })
            }
            ("POST", "/v3/configs/config/secrets") => self.update(&body),
            _ => None,
        }
    }

    fn state(&self) -> Value {
        json!(self.secrets)
    }

    fn describe(&self, request: &Request) -> String {
        format!("{} accept={}", request.summary(), request.header("accept"))
    }
}

fn error(status: u16, message: &str) -> Response {
    Response::json(status, &json!({"success": false, "messages": [message]}))
}
