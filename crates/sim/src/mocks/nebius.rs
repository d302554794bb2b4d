//! Nebius: token exchange and MysteryBox.

use std::collections::BTreeMap;

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine as _};
use prost::Message;
use serde_json::{Value, json};

use super::{Mock, Request, Response, SigningKey, verify_rs256};

/// The secrets of one service account. Versions are `v1`, `v2` and so on.
#[derive(Default)]
pub struct Nebius {
    /// The versions of each secret, by ID. A value that is UTF-8 is a string entry.
    pub secrets: BTreeMap<String, Vec<BTreeMap<String, Vec<u8>>>>,
    /// The valid tokens that exchanges have issued.
    pub sessions: Vec<String>,
    logins: u32,
}

impl Nebius {
    /// An IAM token that is always accepted.
    pub const TOKEN: &str = "nebius-static-token";

    /// A credentials file. Only the key ID `key` is accepted.
    pub fn credentials(key_id: &str) -> String {
        let key = &SigningKey::shared().private_pem;
        let subject =
            json!({"alg": "RS256", "private-key": key, "kid": key_id, "iss": "account", "sub": "account"});
        json!({"subject-credentials": subject}).to_string()
    }

    fn exchange(&mut self, exchange: &Exchange) -> Response {
        if verify(exchange).is_none() {
            return Response::grpc_error(16, "invalid subject token");
        }
        self.logins += 1;
        let access_token = format!("nebius-iam-token-{}", self.logins);
        self.sessions.push(access_token.clone());
        Response::grpc(&Token { access_token, token_type: "Bearer".to_owned(), expires_in: 43200 })
    }

    fn payload(&self, get: &Get, by_key: bool) -> Option<Payload> {
        let versions = self.secrets.get(&get.id)?;
        let number = if get.version.is_empty() {
            versions.len()
        } else {
            get.version.strip_prefix('v')?.parse().ok()?
        };
        let entries =
            versions.get(number.checked_sub(1)?)?.iter().filter(|(key, _)| !by_key || **key == get.key);
        let entries = entries.map(|(key, value)| {
            let text = String::from_utf8(value.clone()).ok();
            Entry { key: key.clone(), binary: text.is_none().then(|| value.clone()), text }
        });
        Some(Payload { version: format!("v{number}"), data: entries.collect() })
            .filter(|payload| !payload.data.is_empty())
    }
}

impl Mock for Nebius {
    fn respond(&mut self, request: &Request) -> Option<Response> {
        let by_key = match request.path.as_str() {
            "/nebius.iam.v1.TokenExchangeService/Exchange" => return Some(self.exchange(&request.grpc()?)),
            "/nebius.mysterybox.v1.PayloadService/Get" => false,
            "/nebius.mysterybox.v1.PayloadService/GetByKey" => true,
            _ => return None,
        };
        if request.bearer() != Self::TOKEN && !self.sessions.iter().any(|token| token == request.bearer()) {
            return Some(Response::grpc_error(16, "invalid token"));
        }
        Some(match self.payload(&request.grpc()?, by_key) {
            Some(payload) => Response::grpc(&payload),
            None => Response::grpc_error(5, "not found"),
        })
    }
}

fn verify(exchange: &Exchange) -> Option<()> {
    let claims = verify_rs256(&exchange.subject_token, &SigningKey::shared().public_der)?;
    let header = BASE64_URL_SAFE_NO_PAD.decode(exchange.subject_token.split('.').next()?).ok()?;
    let audience = claims["aud"].as_str().or(claims["aud"][0].as_str())?;
    let valid = exchange.grant_type == "urn:ietf:params:oauth:grant-type:token-exchange"
        && exchange.requested_token_type == "urn:ietf:params:oauth:token-type:access_token"
        && exchange.subject_token_type == "urn:ietf:params:oauth:token-type:jwt"
        && serde_json::from_slice::<Value>(&header).ok()?["kid"] == "key"
        && claims["iss"] == "account"
        && claims["sub"] == "account"
        && claims["exp"].is_number()
        && audience == "token-service.iam.new.nebiuscloud.net";
    valid.then_some(())
}

#[derive(Message)]
struct Exchange {
    #[prost(string, tag = "1")]
    grant_type: String,
    #[prost(string, tag = "2")]
    requested_token_type: String,
    #[prost(string, tag = "3")]
    subject_token: String,
    #[prost(string, tag = "4")]
    subject_token_type: String,
}

#[derive(Message)]
struct Token {
    #[prost(string, tag = "1")]
    access_token: String,
    #[prost(string, tag = "3")]
    token_type: String,
    #[prost(int64, tag = "4")]
    expires_in: i64,
}

#[derive(Message)]
struct Get {
    #[prost(string, tag = "1")]
    id: String,
    #[prost(string, tag = "2")]
    version: String,
    #[prost(string, tag = "3")]
    key: String,
}

#[derive(Message)]
struct Payload {
    #[prost(string, tag = "1")]
    version: String,
    #[prost(message, repeated, tag = "2")]
    data: Vec<Entry>,
}

#[derive(Message)]
struct Entry {
    #[prost(string, tag = "1")]
    key: String,
    #[prost(string, optional, tag = "12")]
    text: Option<String>,
    #[prost(bytes = "vec", optional, tag = "13")]
    binary: Option<Vec<u8>>,
}
