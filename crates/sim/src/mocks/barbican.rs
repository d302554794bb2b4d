//! Keystone and Barbican on one address.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::{Mock, Request, Response, strict};

const PAGE_SIZE: usize = 5;

/// The project `shop` in the domain `Default`. Only the region `two` works.
#[derive(Default)]
pub struct Barbican {
    /// The payloads by name. A secret's ID is `id-` and its name.
    pub secrets: BTreeMap<String, Vec<u8>>,
    /// The valid tokens.
    pub sessions: Vec<String>,
    logins: u32,
}

impl Barbican {
    /// The password of the user `ada`, and the secret of the application credential `app`.
    pub const PASSWORD: &str = "keystone-password";

    fn login(&mut self, request: &Request) -> Response {
        let domain = json!({"name": "Default"});
        let user = json!({"name": "ada", "password": Self::PASSWORD, "domain": domain});
        let identity = json!({"methods": ["password"], "password": {"user": user}});
        let scope = json!({"project": {"name": "shop", "domain": domain}});
        let application = json!({
            "methods": ["application_credential"], "application_credential": {"id": "app", "secret": Self::PASSWORD},
        });
        let accepted = [json!({"identity": identity, "scope": scope}), json!({"identity": application})];
        if !accepted.contains(&request.json()["auth"]) {
            return error(401);
        }
        self.logins += 1;
        let token = format!("keystone-token-{}", self.logins);
        self.sessions.push(token.clone());
        let endpoints =
            [("public", "one"), ("internal", "two"), ("public", "two")].map(|(interface, region)| {
                let url = format!("http://{}/{interface}/{region}", request.header("host"));
                json!({"interface": interface, "region_id": region, "url": url})
            });
        let catalog = json!([{"type": "key-manager", "endpoints": endpoints}]);
        let body = json!({"token": {"expires_at": "2100-01-01T00:00:00.000000Z", "catalog": catalog}});
        Response::json(201, &body).header("x-subject-token", &token)
    }

    fn payload(&self, id: &str, accept: &str) -> Response {
        match id.strip_prefix("id-").and_then(|name| self.secrets.get(name)) {
            None => Response::json(
                404,
                &json!({"code": 404, "title": "Not Found", "description": "Secret not found."}),
            ),
            Some(payload) if accept == "text/plain" && std::str::from_utf8(payload).is_err() => error(406),
            Some(payload) => Response::new(200, payload.clone()).header("content-type", accept),
        }
    }
}

impl Mock for Barbican {
    fn respond(&mut self, request: &Request) -> Option<Response> {
        strict::parameters(request, &["limit", "offset"])?;
        if (request.method.as_str(), request.path.as_str()) == ("POST", "/v3/auth/tokens") {
            return Some(self.login(request));
        }
        let path = request.path.strip_prefix("/public/two/v1/secrets").filter(|_| request.method == "GET")?;
        if !self.sessions.iter().any(|token| token == request.header("x-auth-token")) {
            return Some(error(401));
        }
        if !path.is_empty() {
            return Some(
                self.payload(path.strip_prefix('/')?.strip_suffix("/payload")?, request.header("accept")),
            );
        }
        let names = self.secrets.keys().skip(request.parameter("offset")?.parse().ok()?).take(PAGE_SIZE);
        let secrets: Value = names
            .map(|name| json!({"name": name, "secret_ref": format!("{}/id-{name}", request.path)}))
            .collect();
        Some(Response::json(200, &json!({"secrets": secrets, "total": self.secrets.len()})))
    }
}

fn error(status: u16) -> Response {
    Response::json(status, &json!({"code": status}))
}
