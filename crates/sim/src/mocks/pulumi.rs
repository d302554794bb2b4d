//! The Pulumi ESC API.

use base64::prelude::{BASE64_STANDARD, Engine as _};
use coffer_types::codec::{json as codec, yaml};
use serde_json::{Value, json};

use super::{Mock, Request, Response, stable_id};

/// The environment `acme/shop/prod`. It evaluates `fn::secret`, `fn::fromBase64`, `$$` and a whole-string `${reference}`.
///
/// As in Pulumi's source, an update encrypts each secret as it is written, and rejects one with a reference.
#[derive(Default)]
pub struct Pulumi {
    /// The definition, as YAML.
    pub definition: String,
    /// The valid tokens that OIDC exchanges have issued.
    pub sessions: Vec<String>,
    logins: u32,
}

impl Pulumi {
    /// The accepted access token.
    pub const TOKEN: &str = "pulumi-access-token";
    /// The accepted ServiceAccount token.
    pub const SUBJECT: &str = "pulumi-subject-token";

    /// The parsed definition; null if it is empty or invalid.
    pub fn parsed(&self) -> Value {
        parse(self.definition.as_bytes())
    }

    /// The evaluated values.
    pub fn values(&self) -> Value {
        let values = &self.parsed()["values"];
        evaluate(values, values)
    }

    fn exchange(&mut self, body: &Value) -> Response {
        let expected = [
            ("audience", "urn:pulumi:org:acme"),
            ("grant_type", "urn:ietf:params:oauth:grant-type:token-exchange"),
            ("subject_token_type", "urn:ietf:params:oauth:token-type:id_token"),
            ("requested_token_type", "urn:pulumi:token-type:access_token:organization"),
            ("subject_token", Self::SUBJECT),
        ];
        if expected.iter().any(|(name, value)| body[*name] != *value) {
            return Response::json(400, &json!({"error": "invalid_request"}));
        }
        self.logins += 1;
        self.sessions.push(format!("pulumi-session-{}", self.logins));
        Response::json(200, &json!({"access_token": self.sessions.last(), "expires_in": body["expiration"]}))
    }

    fn read(&self, property: Option<String>) -> Response {
        let values = self.values();
        match property.map(|path| at(&values, &path)) {
            None => Response::json(200, &json!({"properties": wrap(&values)["value"]})),
            Some(Value::Null) => error(400, "Bad Request: property not found"),
            Some(value) => Response::json(200, &wrap(value)),
        }
    }
}

impl Mock for Pulumi {
    fn respond(&mut self, request: &Request) -> Option<Response> {
        if request.method == "POST" && request.path == "/api/oauth/token" {
            return Some(self.exchange(&request.json()));
        }
        let token = request.header("authorization").strip_prefix("token ").unwrap_or_default();
        let tag = stable_id(&self.definition);
        Some(
            match (
                request.method.as_str(),
                request.path.strip_prefix("/api/esc/environments/acme/shop/prod")?,
            ) {
                _ if token != Self::TOKEN && !self.sessions.iter().any(|session| session == token) => {
                    error(401, "Unauthorized: No credentials provided or are invalid.")
                }
                ("POST", "/open") => Response::json(200, &json!({"id": "4711"})),
                ("GET", "/open/4711" | "/open//4711") => self.read(request.parameter("property")),
                ("GET", "") => Response::new(200, self.definition.clone())
                    .header("etag", &tag)
                    .header("content-type", "application/x-yaml"),
                ("GET", "/decrypt") => {
                    let decrypted = with_secrets(&self.parsed(), &|secret| decrypt(secret).clone());
                    Response::new(200, encode(&decrypted)).header("etag", &tag)
                }
                ("PATCH", "") if !["", &tag].contains(&request.header("etag")) => error(409, "Conflict"),
                ("PATCH", "") if !parse(&request.body).is_object() => error(400, "Bad Request"),
                ("PATCH", "") => {
                    let definition = parse(&request.body);
                    let has_reference = |secret: &Value| {
                        secret.as_str().is_some_and(|text| text.replace("$$", "").contains("${"))
                    };
                    let valid =
                        |secret: &Value| if has_reference(secret) { Value::Null } else { secret.clone() };
                    if with_secrets(&definition, &valid) != definition {
                        return Some(error(400, "secret values must be string literals"));
                    }
                    let encrypt = |secret: &Value| json!({"ciphertext": decrypt(secret)});
                    self.definition = encode(&with_secrets(&definition, &encrypt));
                    Response::json(200, &json!({}))
                }
                _ => return None,
            },
        )
    }

    fn state(&self) -> Value {
        self.values()
    }

    /// [`Mock::state`] has the content of updates. The Go SDK doubles one slash, and Pulumi's CLI does not.
    fn describe(&self, request: &Request) -> String {
        request.line().replace("/open//", "/open/")
    }
}

fn parse(document: &[u8]) -> Value {
    let mut compact = Vec::new();
    if let Ok(decoded) = yaml::decode_untyped(document) {
        codec::encode_untyped(&decoded.object, &mut compact);
    }
    serde_json::from_slice(&compact).unwrap_or_default()
}

/// JSON that is also YAML, which forbids or folds the control characters that JSON leaves unescaped.
fn encode(document: &Value) -> String {
    let escape =
        |it: char| if it.is_control() { format!("\\u{:04x}", u32::from(it)) } else { it.to_string() };
    document.to_string().chars().map(escape).collect()
}

fn at<'a>(values: &'a Value, path: &str) -> &'a Value {
    path.split('.').fold(values, |value, name| &value[name])
}

/// The text in the argument of `fn::secret`. The mock's ciphertext is the text itself.
fn decrypt(secret: &Value) -> &Value {
    secret.get("ciphertext").unwrap_or(secret)
}

/// `value` with the argument of each `fn::secret` converted.
fn with_secrets(value: &Value, convert: &dyn Fn(&Value) -> Value) -> Value {
    let Value::Object(members) = value else { return value.clone() };
    let member =
        |name: &str, it: &Value| if name == "fn::secret" { convert(it) } else { with_secrets(it, convert) };
    members.iter().map(|(name, it)| (name, member(name, it))).collect()
}

fn evaluate(value: &Value, root: &Value) -> Value {
    match value {
        Value::String(text) => match text.strip_prefix("${").and_then(|rest| rest.strip_suffix('}')) {
            Some(path) => evaluate(at(root, path), &Value::Null),
            None => text.replace("$$", "$").into(),
        },
        Value::Object(members) if members.contains_key("fn::secret") => decrypt(&value["fn::secret"]).clone(),
        Value::Object(members) if members.contains_key("fn::fromBase64") => {
            let encoded = evaluate(&value["fn::fromBase64"], root);
            let decoded = BASE64_STANDARD.decode(encoded.as_str().unwrap_or_default()).unwrap_or_default();
            String::from_utf8_lossy(&decoded).into()
        }
        Value::Object(members) => {
            members.iter().map(|(name, member)| (name, evaluate(member, root))).collect()
        }
        other => other.clone(),
    }
}

fn wrap(value: &Value) -> Value {
    let value = match value {
        Value::Object(members) => members.iter().map(|(name, member)| (name, wrap(member))).collect(),
        Value::Array(items) => items.iter().map(wrap).collect(),
        other => other.clone(),
    };
    let position = json!({"line": 1, "column": 1, "byte": 0});
    json!({"value": value, "trace": {"def": {"environment": "prod", "begin": position, "end": position}}})
}

fn error(status: u16, message: &str) -> Response {
    Response::json(status, &json!({"code": status, "message": message}))
}
