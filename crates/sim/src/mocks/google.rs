//! Google Cloud Secret Manager's REST API, with the token services and a metadata server.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

use super::{Mock, Request, Response, verify_rs256};

const SCOPE: &str = "https://www.googleapis.com/auth/cloud-platform";
const EXCHANGE: &str = "urn:ietf:params:oauth:grant-type:token-exchange";
const PAGE: usize = 2;

/// The values of a secret; `None` is a disabled version.
pub type Versions = Vec<Option<Vec<u8>>>;

/// One project. An access token is `google-token-` and the method that issued it.
#[derive(Default)]
pub struct Google {
    /// The public key of the service account.
    pub public_key: Vec<u8>,
    /// The token that both exchanges accept.
    pub subject_token: String,
    /// Secrets by `[locations/REGION/]secrets/NAME`, each with its versions.
    pub secrets: BTreeMap<String, (Value, Versions)>,
}

impl Google {
    /// The project's ID. Responses name the project by number.
    pub const PROJECT: &'static str = "project-1";
    /// The service account.
    pub const EMAIL: &'static str = "reader@project-1.iam.gserviceaccount.com";
    /// The audience of the federation provider.
    pub const AUDIENCE: &'static str =
        "//iam.googleapis.com/projects/42/locations/global/workloadIdentityPools/pool/providers/cluster";
    /// The value for `GCE_METADATA_HOST`.
    pub const METADATA: &'static str = "metadata.test";

    /// Adds a version to a global secret, which is created from `secret` if it is new.
    pub fn put(&mut self, name: &str, secret: Value, value: Option<&[u8]>) {
        let (_, versions) = self.secrets.entry(format!("secrets/{name}")).or_insert((secret, Vec::new()));
        versions.push(value.map(<[u8]>::to_vec));
    }

    fn key_grant(&self, request: &Request) -> Option<Response> {
        let claims = verify_rs256(&request.form("assertion")?, &self.public_key).unwrap_or_default();
        let valid = request.form("grant_type")? == "urn:ietf:params:oauth:grant-type:jwt-bearer"
            && claims["iss"] == Self::EMAIL
            && claims["scope"] == SCOPE
            && claims["aud"] == "https://oauth2.googleapis.com/token";
        Some(grant(valid, "key"))
    }

    fn binding_grant(&self, body: &Value) -> Response {
        let cluster =
            "https://container.googleapis.com/v1/projects/project-1/locations/europe-west1/clusters/main";
        let valid = body["grant_type"] == EXCHANGE
            && body["subject_token"] == self.subject_token
            && body["audience"] == format!("identitynamespace:project-1.svc.id.goog:{cluster}");
        grant(valid, "binding")
    }

    fn federation_grant(&self, request: &Request) -> Option<Response> {
        let token = request.form("subject_token")?;
        let trusted = match request.form("subject_token_type")?.as_str() {
            "urn:ietf:params:oauth:token-type:jwt" => token == self.subject_token,
            // URL-encoded JSON. Only AWS can verify the signature in it.
            "urn:ietf:params:aws:token-type:aws4_request" => token.starts_with("%7B"),
            _ => false,
        };
        let addressed =
            request.form("grant_type")? == EXCHANGE && request.form("audience")? == Self::AUDIENCE;
        Some(grant(trusted && addressed, "federated"))
    }

    fn secret_manager(&mut self, request: &Request, path: &str) -> Option<Response> {
        let parent = match request.host.strip_prefix("secretmanager.")?.strip_suffix("googleapis.com")? {
            "" => "secrets".to_owned(),
            regional => format!("locations/{}/secrets", regional.strip_suffix(".rep.")?),
        };
        let rest = path.strip_prefix(&format!("v1/projects/{}/{parent}", Self::PROJECT))?;
        match (request.method.as_str(), rest) {
            ("GET", "") => self.list(request, &parent),
            ("POST", "") => self.create(request, &parent),
            _ => {
                let rest = rest.strip_prefix('/')?;
                let (name, action) = rest.split_at(rest.find(['/', ':']).unwrap_or(rest.len()));
                self.secret(request, &format!("{parent}/{name}"), action)
            }
        }
    }

    fn create(&mut self, request: &Request, parent: &str) -> Option<Response> {
        let (path, mut secret) = (format!("{parent}/{}", request.parameter("secretId")?), request.json());
        if secret["replication"].is_object() != (parent == "secrets") {
            return Some(error(400, "INVALID_ARGUMENT", "only global secrets have, and need, replication"));
        }
        if self.secrets.contains_key(&path) {
            return Some(error(409, "ALREADY_EXISTS", "the secret exists"));
        }
        secret["createTime"] = json!(super::creation_time());
        let response = Response::json(200, &resource(&path, &secret));
        self.secrets.insert(path, (secret, Vec::new()));
        Some(response)
    }

    fn list(&self, request: &Request, parent: &str) -> Option<Response> {
        let filter = request.parameter("filter").unwrap_or_default();
        let mut found: Vec<_> = self.secrets.iter().filter(|(path, _)| path.starts_with(parent)).collect();
        for term in filter.split_whitespace() {
            if let Some(part) = term.strip_prefix("name:") {
                found.retain(|(path, _)| path.contains(part));
            } else {
                let (label, value) = term.strip_prefix("labels.")?.split_once('=')?;
                found.retain(|(_, (secret, _))| secret["labels"][label] == value);
            }
        }
        Some(page(
            request,
            "secrets",
            found.iter().map(|(path, (secret, _))| resource(path, secret)).collect(),
        ))
    }

    fn secret(&mut self, request: &Request, path: &str, action: &str) -> Option<Response> {
        let Some((secret, versions)) = self.secrets.get_mut(path) else {
            return Some(error(404, "NOT_FOUND", "no such secret"));
        };
        let (current, body) = (resource(path, secret), request.json());
        let result = match (request.method.as_str(), action) {
            ("GET", "") => current,
            ("DELETE", "") if current["etag"] == request.parameter("etag")? => {
                self.secrets.remove(path);
                json!({})
            }
            ("PATCH", "") if current["etag"] == body["etag"] => {
                for field in request.parameter("updateMask")?.split(',') {
                    secret[field] = body[field].clone();
                }
                resource(path, secret)
            }
            ("POST", ":addVersion") => {
                versions.push(Some(STANDARD.decode(body["payload"]["data"].as_str()?).ok()?));
                version(path, versions.len())
            }
            ("GET", "/versions") if request.parameter("filter")? == "state:ENABLED" => {
                let enabled = (1..=versions.len()).rev().filter(|number| versions[number - 1].is_some());
                return Some(page(
                    request,
                    "versions",
                    enabled.map(|number| version(path, number)).collect(),
                ));
            }
            ("GET", _) => {
                return Some(access(
                    path,
                    versions,
                    action.strip_prefix("/versions/")?.strip_suffix(":access")?,
                ));
            }
            _ => return None,
        };
        Some(Response::json(200, &result))
    }
}

impl Mock for Google {
    fn respond(&mut self, request: &Request) -> Option<Response> {
        let path = request.segments().join("/");
        match (request.method.as_str(), request.host.as_str(), path.as_str()) {
            ("POST", "oauth2.googleapis.com", "token") => self.key_grant(request),
            ("POST", "securetoken.googleapis.com", "v1/identitybindingtoken") => {
                Some(self.binding_grant(&request.json()))
            }
            ("POST", "sts.googleapis.com", "v1/token") => self.federation_grant(request),
            ("GET", Self::METADATA, _) if request.header("metadata-flavor") == "Google" => metadata(&path),
            _ if !request.bearer().starts_with("google-token-") => {
                Some(error(401, "UNAUTHENTICATED", "no token"))
            }
            ("POST", "iamcredentials.googleapis.com", _) => impersonate(&path, &request.json()),
            _ => self.secret_manager(request, &path),
        }
    }
}

fn metadata(path: &str) -> Option<Response> {
    let value = match path.strip_prefix("computeMetadata/v1/")? {
        "project/project-id" => Google::PROJECT,
        "instance/attributes/cluster-location" => "europe-west1",
        "instance/attributes/cluster-name" => "main",
        "instance/service-accounts/default/identity" => "instance-identity",
        "instance/service-accounts/default/token" => return Some(grant(true, "instance")),
        _ => return None,
    };
    Some(Response::new(200, value))
}

fn impersonate(path: &str, body: &Value) -> Option<Response> {
    let result = match path.strip_prefix(&format!("v1/projects/-/serviceAccounts/{}:", Google::EMAIL))? {
        "generateAccessToken" if body["scope"] == json!([SCOPE]) => {
            json!({"accessToken": "google-token-impersonated", "expireTime": "2100-01-01T00:00:00Z"})
        }
        "signJwt" => json!({"keyId": "1", "signedJwt": format!("signed:{}", body["payload"].as_str()?)}),
        _ => return None,
    };
    Some(Response::json(200, &result))
}

fn access(path: &str, versions: &[Option<Vec<u8>>], wanted: &str) -> Response {
    let number = if wanted == "latest" { versions.len() } else { wanted.parse().unwrap_or(0) };
    match number.checked_sub(1).and_then(|index| versions.get(index)) {
        None => error(404, "NOT_FOUND", "no such version"),
        Some(None) => error(400, "FAILED_PRECONDITION", "Secret Version is in DISABLED state."),
        Some(Some(data)) => Response::json(
            200,
            &json!({"name": version(path, number)["name"], "payload": {"data": STANDARD.encode(data)}}),
        ),
    }
}

fn version(path: &str, number: usize) -> Value {
    let (name, created) =
        (format!("projects/42/{path}/versions/{number}"), format!("{}-01-01T00:00:00Z", 2000 + number));
    json!({"name": name, "state": "ENABLED", "createTime": created})
}

fn resource(path: &str, secret: &Value) -> Value {
    let mut resource = secret.clone();
    resource["name"] = json!(format!("projects/42/{path}"));
    resource["etag"] = json!(format!("\"{}\"", secret.to_string().len()));
    resource
}

/// Like every protobuf API, omits empty fields.
fn page(request: &Request, field: &str, items: Vec<Value>) -> Response {
    let index = request.parameter("pageToken").and_then(|token| token.parse().ok()).unwrap_or(0);
    let mut pages = items.chunks(PAGE).skip(index);
    let mut body = pages.next().map_or_else(|| json!({}), |items| json!({field: items}));
    if pages.next().is_some() {
        body["nextPageToken"] = json!((index + 1).to_string());
    }
    Response::json(200, &body)
}

fn grant(valid: bool, method: &str) -> Response {
    if !valid {
        return Response::json(400, &json!({"error": "invalid_grant"}));
    }
    Response::json(
        200,
        &json!({"access_token": format!("google-token-{method}"), "token_type": "Bearer", "expires_in": 3599}),
    )
}

fn error(code: u16, status: &str, message: &str) -> Response {
    Response::json(code, &json!({"error": {"code": code, "status": status, "message": message}}))
}
