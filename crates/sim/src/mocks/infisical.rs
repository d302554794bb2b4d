//! The Infisical API.

use std::collections::BTreeMap;

use aws_lc_rs::hmac;
use aws_lc_rs::signature::{RSA_PKCS1_2048_8192_SHA256, UnparsedPublicKey};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use serde_json::{Value, json};

use super::{Mock, Request, Response, SigningKey, stable_id, verify_rs256};

/// The ID and secret of the AWS access key that the mocks of Infisical and Akeyless accept.
pub const AWS_KEY: (&str, &str) = ("AKIAMACHINEIDENTITY", "aws-secret-access-key");
const PROJECT_ID: &str = "project-id";

const CALLER_IDENTITY: &str = "Action=GetCallerIdentity&Version=2011-06-15";

/// The environment `prod` of the project `shop`. Keys of Google and Oracle are [`SigningKey::shared`].
#[derive(Default)]
pub struct Infisical {
    /// The values by folder and name, such as `/db/PASSWORD`. `${NAME}` refers to one in the root.
    pub secrets: BTreeMap<String, String>,
    /// The values by name that the root imports.
    pub imported: BTreeMap<String, String>,
    /// The valid access tokens.
    pub sessions: Vec<String>,
    /// Serves the project lookup at its former route.
    pub legacy: bool,
    logins: u32,
}

impl Infisical {
    /// The ID of the machine identity, and its client ID.
    pub const IDENTITY: &str = "machine-identity";
    /// The accepted client secret, JWT, and password of the LDAP user `ada`.
    pub const PROOF: &str = "infisical-credential";

    fn login(&mut self, method: &str, body: &Value) -> Option<Response> {
        let signed = verify_rs256(body["jwt"].as_str().unwrap_or_default(), &SigningKey::shared().public_der);
        let proven = match method {
            "universal" => body["clientSecret"] == Self::PROOF,
            "gcp" if signed.is_some() => signed?["aud"] == Self::IDENTITY,
            "jwt" | "kubernetes" | "azure" | "gcp" => body["jwt"] == Self::PROOF,
            "ldap" => body["username"] == "ada" && body["password"] == Self::PROOF,
            "aws" => is_signed_for_sts(&body["iamRequestHeaders"], &body["iamRequestBody"]).is_some(),
            "oci" => is_signed_for_oci(body).is_some(),
            _ => return None,
        };
        if !proven || body[if method == "universal" { "clientId" } else { "identityId" }] != Self::IDENTITY {
            return Some(error(401, "UnauthorizedError", "Invalid credentials"));
        }
        self.logins += 1;
        let token = format!("infisical-session-{}", self.logins);
        self.sessions.push(token.clone());
        let grant = json!({"accessToken": token, "expiresIn": 7200, "accessTokenMaxTTL": 7200, "tokenType": "Bearer"});
        Some(Response::json(200, &grant))
    }

    fn secret(&self, request: &Request, folder: Option<&str>, name: &str, value: &str) -> Value {
        let reference = value.strip_prefix("${").and_then(|rest| rest.strip_suffix('}'));
        let expanded = reference.filter(|_| is_set(request, "expandSecretReferences"));
        let value =
            expanded.and_then(|name| self.secrets.get(&format!("/{name}"))).map_or(value, String::as_str);
        let (id, time) = (stable_id(name), "2020-01-01T00:00:00.000Z");
        json!({
            "id": id, "_id": id, "workspace": PROJECT_ID, "environment": "prod", "version": 1, "type": "shared",
            "secretKey": name, "secretValue": value, "secretComment": "", "secretPath": folder,
            "createdAt": time, "updatedAt": time,
        })
    }

    fn list(&self, request: &Request, folder: &str) -> Value {
        let secrets = self.secrets.iter().filter_map(|(path, value)| {
            let (parent, name) = path.rsplit_once('/')?;
            let listed =
                parent == folder || (is_set(request, "recursive") && path.starts_with(&format!("{folder}/")));
            listed.then(|| {
                self.secret(request, Some(if parent.is_empty() { "/" } else { parent }), name, value)
            })
        });
        let imported: Value =
            self.imported.iter().map(|(name, value)| self.secret(request, None, name, value)).collect();
        let import =
            json!({"secretPath": "/", "environment": "shared", "folderId": "folder", "secrets": imported});
        let imports =
            Vec::from_iter((folder.is_empty() && is_set(request, "include_imports")).then_some(import));
        json!({"secrets": secrets.collect::<Value>(), "imports": imports})
    }

    fn on_secrets(&mut self, request: &Request, name: Option<&str>) -> Option<Response> {
        let body = request.json();
        let field = |name: &str| request.parameter(name).or_else(|| Some(body[name].as_str()?.to_owned()));
        let slug = field(if request.method == "GET" { "workspaceSlug" } else { "projectSlug" });
        if slug.as_deref() != Some("shop") && field("workspaceId").as_deref() != Some(PROJECT_ID) {
            return Some(error(404, "NotFound", "Project with slug not found"));
        }
        field("environment").filter(|environment| environment == "prod")?;
        let folder = field("secretPath")?.trim_end_matches('/').to_owned();
        let Some(name) = name else { return Some(Response::json(200, &self.list(request, &folder))) };
        let path = format!("{folder}/{name}");
        let imported =
            self.imported.get(name).filter(|_| folder.is_empty() && is_set(request, "include_imports"));
        let value = match (request.method.as_str(), self.secrets.get(&path).or(imported).cloned()) {
            ("GET" | "PATCH" | "DELETE", None) => {
                return Some(error(404, "NotFound", &format!("Secret with name '{name}' not found")));
            }
            ("GET", Some(value)) => value,
            ("DELETE", _) => self.secrets.remove(&path)?,
            ("POST", Some(_)) => return Some(error(400, "BadRequest", "Secret already exist")),
            ("POST" | "PATCH", _) => {
                self.secrets.insert(path, field("secretValue")?);
                field("secretValue")?
            }
            _ => return None,
        };
        Some(Response::json(200, &json!({"secret": self.secret(request, None, name, &value)})))
    }
}

impl Mock for Infisical {
    fn respond(&mut self, request: &Request) -> Option<Response> {
        let (segments, body) = (request.segments(), request.json());
        let segments: Vec<&str> = segments.iter().map(String::as_str).collect();
        match (request.method.as_str(), segments.strip_prefix(&["api"])?) {
            ("POST", ["v1", "auth", method, "login"]) => self.login(method.strip_suffix("-auth")?, &body),
            ("POST", ["v1", "auth", "token", "revoke"]) => {
                self.sessions.retain(|token| body["accessToken"] != *token);
                Some(Response::json(200, &json!({"message": "Successfully revoked access token"})))
            }
            _ if !self.sessions.iter().any(|token| token == request.bearer()) => {
                Some(error(403, "TokenError", "Your token has expired. Please re-authenticate."))
            }
            ("GET", ["v1", route @ ("projects" | "workspace"), "slug", "shop"]) => {
                Some(match self.legacy == (*route == "workspace") {
                    true => Response::json(200, &json!({"id": PROJECT_ID, "slug": "shop"})),
                    false => error(404, "Not Found", "Route not found"),
                })
            }
            ("GET", ["v3", "secrets", "raw"]) => self.on_secrets(request, None),
            (_, ["v3", "secrets", "raw", name]) => self.on_secrets(request, Some(*name)),
            _ => None,
        }
    }

    fn state(&self) -> Value {
        json!(self.secrets)
    }

    /// Omits tokens, the body of a GET request and the default secret type.
    fn describe(&self, request: &Request) -> String {
        let has_content = request.method != "GET" && !request.path.ends_with("/revoke");
        if has_content { request.summary() } else { request.line().replace("&type=shared", "") }
    }
}

fn is_set(request: &Request, flag: &str) -> bool {
    request.parameter(flag).as_deref() == Some("true")
}

/// The text in a base64 string; empty if there is none.
pub(super) fn decode(encoded: &Value) -> String {
    let bytes = BASE64_STANDARD.decode(encoded.as_str().unwrap_or_default()).unwrap_or_default();
    String::from_utf8(bytes).unwrap_or_default()
}

/// Verifies the Signature Version 4 of a `GetCallerIdentity` request, given as base64 headers and body.
pub(super) fn is_signed_for_sts(headers: &Value, body: &Value) -> Option<()> {
    let body = Some(decode(body)).filter(|body| body == CALLER_IDENTITY)?;
    is_signed(&serde_json::from_str(&decode(headers)).ok()?, "POST", "", &body)
}

/// Verifies the signed headers of a `GetCallerIdentity` request that has its parameters in the query.
pub(super) fn is_signed_sts_query(headers: &Value) -> Option<()> {
    is_signed(headers, "GET", CALLER_IDENTITY, "")
}

fn is_signed(headers: &Value, method: &str, query: &str, body: &str) -> Option<()> {
    let length = body.len().to_string();
    let header = |name: &str| {
        // The server that forwards the request sets this one.
        if name == "content-length" {
            return Some(length.as_str());
        }
        let (_, value) = headers.as_object()?.iter().find(|(key, _)| key.eq_ignore_ascii_case(name))?;
        value.as_str().or(value[0].as_str())
    };
    let part =
        |name: &str| header("authorization")?.split([' ', ',']).find_map(|part| part.strip_prefix(name));
    let (scope, names) =
        (part("Credential=")?.strip_prefix(AWS_KEY.0)?.strip_prefix('/')?, part("SignedHeaders=")?);
    let lines: Option<String> =
        names.split(';').map(|name| Some(format!("{name}:{}\n", header(name)?))).collect();
    let canonical = format!("{method}\n/\n{query}\n{}\n{names}\n{}", lines?, stable_id(body));
    let message = format!("AWS4-HMAC-SHA256\n{}\n{scope}\n{}", header("x-amz-date")?, stable_id(&canonical));
    let signature =
        scope.split('/').chain([&*message]).fold(format!("AWS4{}", AWS_KEY.1).into_bytes(), |key, text| {
            hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &key), text.as_bytes()).as_ref().to_vec()
        });
    let signature: String = signature.iter().map(|byte| format!("{byte:02x}")).collect();
    (header("host")?.starts_with("sts.") && part("Signature=")? == signature).then_some(())
}

/// Verifies the signature of a `GetUser` request by the key `tenancy/user/fingerprint`.
fn is_signed_for_oci(body: &Value) -> Option<()> {
    let fields = body["headers"]["authorization"].as_str()?.strip_prefix("Signature ")?;
    let field =
        |name: &str| Some(fields.split(',').find_map(|field| field.strip_prefix(name))?.trim_matches('"'));
    let lines = field("headers=")?.split(' ').map(|name| match name {
        "(request-target)" => Some(format!("{name}: get /20160918/users/{}", body["userOcid"].as_str()?)),
        _ => Some(format!("{name}: {}", body["headers"][name].as_str()?)),
    });
    let message = lines.collect::<Option<Vec<_>>>()?.join("\n");
    field("keyId=").filter(|id| *id == "tenancy/user/fingerprint")?;
    let key = UnparsedPublicKey::new(&RSA_PKCS1_2048_8192_SHA256, &SigningKey::shared().public_der);
    key.verify(message.as_bytes(), &BASE64_STANDARD.decode(field("signature=")?).ok()?).ok()
}

fn error(status: u16, kind: &str, message: &str) -> Response {
    Response::json(status, &json!({"statusCode": status, "error": kind, "message": message}))
}
