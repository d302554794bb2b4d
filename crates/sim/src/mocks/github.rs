//! GitHub's API for Actions secrets, for a GitHub App whose key is [`SigningKey::shared`].

use std::collections::BTreeMap;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use dryoc::classic::crypto_box::{crypto_box_seal_open, crypto_box_seed_keypair};
use dryoc::constants::CRYPTO_BOX_SEALBYTES;
use serde_json::{Value, json};

use super::{Mock, Request, Response, SigningKey, verify_rs256};

/// Each scope's name and path. Its index seeds its encryption key.
const SCOPES: [(&str, &str); 3] = [
    ("organization", "/orgs/acme/actions/secrets"),
    ("repository", "/repos/acme/shop/actions/secrets"),
    ("environment", "/repositories/99/environments/production/secrets"),
];

/// App 11, installation 22, organization `acme`, repository `shop` and environment `production`.
#[derive(Default)]
pub struct GitHub {
    /// Decrypted secrets as `{value, visibility, repositories}`, by keys such as `repository/NAME`.
    pub secrets: BTreeMap<String, Value>,
    /// The valid installation tokens.
    pub tokens: Vec<String>,
    logins: u32,
}

impl GitHub {
    fn login(&mut self, jwt: &str) -> Option<Response> {
        is_app(jwt).then(|| {
            self.logins += 1;
            self.tokens.push(format!("installation-token-{}", self.logins));
            Response::json(201, &json!({"token": self.tokens.last(), "expires_at": "2100-01-01T00:00:00Z"}))
        })
    }

    fn in_scope(&mut self, request: &Request, index: u8, path: &[&str]) -> Option<Response> {
        let scope = SCOPES[usize::from(index)].0;
        let (public, private) = crypto_box_seed_keypair(&[index; 32]);
        let name = path.first().unwrap_or(&"").to_uppercase();
        let key = format!("{scope}/{name}");
        Some(match (request.method.as_str(), path, self.secrets.get(&key)) {
            ("GET", [], _) => {
                let names = self.secrets.keys().filter_map(|key| key.strip_prefix(scope)?.strip_prefix('/'));
                let secrets: Vec<Value> = names.map(|name| json!({"name": name})).collect();
                Response::json(200, &json!({"total_count": secrets.len(), "secrets": secrets}))
            }
            ("GET", ["public-key"], _) => {
                Response::json(200, &json!({"key_id": scope, "key": BASE64_STANDARD.encode(public)}))
            }
            ("PUT", [_], _) => {
                let body = Some(request.json()).filter(|body| body["key_id"] == scope)?;
                let sealed = BASE64_STANDARD.decode(body["encrypted_value"].as_str()?).ok()?;
                let mut value = vec![0; sealed.len().checked_sub(CRYPTO_BOX_SEALBYTES)?];
                crypto_box_seal_open(&mut value, &sealed, &public, &private).ok()?;
                let mut secret = json!({"value": String::from_utf8_lossy(&value)});
                if scope == "organization" {
                    secret["visibility"] = body["visibility"].as_str()?.into();
                    secret["repositories"] = body["selected_repository_ids"].clone();
                }
                self.secrets
                    .insert(key, secret)
                    .map_or(Response::json(201, &json!({})), |_| Response::new(204, ""))
            }
            ("GET" | "DELETE", [_], None) => error(404, "Not Found"),
            ("GET", [_], Some(secret)) => {
                Response::json(200, &json!({"name": name, "visibility": secret["visibility"]}))
            }
            ("GET", [_, "repositories"], Some(secret)) => {
                repositories(request, secret["repositories"].as_array()?)?
            }
            ("DELETE", [_], _) => self.secrets.remove(&key).map(|_| Response::new(204, ""))?,
            _ => return None,
        })
    }
}

impl Mock for GitHub {
    fn respond(&mut self, request: &Request) -> Option<Response> {
        let path =
            request.path.strip_prefix(if request.host.starts_with("api.") { "" } else { "/api/v3" })?;
        let token = request.header("authorization").strip_prefix("token ").unwrap_or(request.bearer());
        match (request.method.as_str(), path) {
            _ if request.header("user-agent").is_empty() => {
                Some(error(403, "A User-Agent header is required"))
            }
            ("POST", "/app/installations/22/access_tokens") => self
                .login(request.bearer())
                .or_else(|| Some(error(401, "A JSON web token could not be decoded"))),
            _ if !self.tokens.iter().any(|valid| valid == token) => Some(error(401, "Bad credentials")),
            ("GET", "/repos/acme/shop") => Some(Response::json(200, &json!({"id": 99}))),
            _ if path.starts_with("/repos/acme/hidden") => Some(error(404, "Not Found")),
            _ => {
                let (index, rest) = (0..)
                    .zip(SCOPES)
                    .find_map(|(index, scope)| Some((index, path.strip_prefix(scope.1)?)))?;
                self.in_scope(request, index, &rest.split('/').skip(1).collect::<Vec<_>>())
            }
        }
    }

    fn state(&self) -> Value {
        json!(self.secrets)
    }

    /// Bodies hold randomized ciphertext; [`Mock::state`] has their content.
    fn describe(&self, request: &Request) -> String {
        request.line()
    }
}

/// Whether `jwt` is a short-lived token that app 11 signed.
pub(super) fn is_app(jwt: &str) -> bool {
    let claims = verify_rs256(jwt, &SigningKey::shared().public_der).unwrap_or_default();
    let lifetime = claims["exp"].as_i64().zip(claims["iat"].as_i64()).map(|(expiry, issued)| expiry - issued);
    claims["iss"] == "11" && matches!(lifetime, Some(1..=600))
}

fn repositories(request: &Request, all: &[Value]) -> Option<Response> {
    let number =
        |name, default| request.parameter(name).map_or(Some(default), |text| text.parse::<usize>().ok());
    let page = all.chunks(number("per_page", 30)?.clamp(1, 100)).nth(number("page", 1)?.checked_sub(1)?);
    let page: Value = page.into_iter().flatten().map(|id| json!({"id": id})).collect();
    Some(Response::json(200, &json!({"total_count": all.len(), "repositories": page})))
}

pub(super) fn error(status: u16, message: &str) -> Response {
    Response::json(status, &json!({"message": message, "documentation_url": "https://docs.github.com/rest"}))
}
