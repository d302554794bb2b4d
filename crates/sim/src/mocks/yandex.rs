//! Yandex Cloud: endpoint discovery, IAM, the metadata service, Lockbox and Certificate Manager.

use std::collections::BTreeMap;

use aws_lc_rs::signature::{RSA_PSS_2048_8192_SHA256, UnparsedPublicKey};
use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine as _};
use prost::Message;
use serde_json::{Value, json};

use super::{Mock, Request, Response, SigningKey};

const ENDPOINTS: [(&str, &str); 4] = [
    ("endpoint", "api.cloud.yandex.net:443"),
    ("iam", "iam.api.cloud.yandex.net:443"),
    ("lockbox-payload", "payload.lockbox.api.cloud.yandex.net:443"),
    ("certificate-manager-data", "data.certificate-manager.api.cloud.yandex.net:443"),
];
const CREATE_TOKEN: &str = "/yandex.cloud.iam.v1.IamTokenService/Create";
const YEAR_2100: i64 = 4_102_444_800;

/// The folder `folder`. A resource's name is its ID with the prefix `name-`. Versions are `v1`, `v2` and so on.
#[derive(Default)]
pub struct Yandex {
    /// The versions of each secret, by ID. A value that is UTF-8 is a text entry.
    pub secrets: BTreeMap<String, Vec<BTreeMap<String, Vec<u8>>>>,
    /// The chain and private key of each certificate, by ID.
    pub certificates: BTreeMap<String, (Vec<String>, String)>,
    /// Replaces the address of every service.
    pub address: Option<String>,
    /// The valid IAM tokens.
    pub sessions: Vec<String>,
    logins: u32,
}

impl Yandex {
    /// The ServiceAccount token that the service account `account` trusts.
    pub const SUBJECT: &str = "yandex-subject-token";

    /// An authorized key. Only the ID `key` is accepted.
    pub fn authorized_key(id: &str) -> String {
        let notice = format!("PLEASE DO NOT REMOVE THIS LINE! Yandex.Cloud SA Key ID <{id}>");
        let private_key = format!("{notice}\n{}", SigningKey::shared().private_pem);
        json!({"id": id, "service_account_id": "account", "private_key": private_key}).to_string()
    }

    fn endpoints(&self) -> Vec<Endpoint> {
        let address = |default: &str| self.address.as_deref().unwrap_or(default).to_owned();
        ENDPOINTS.map(|(id, default)| Endpoint { id: id.to_owned(), address: address(default) }).into()
    }

    fn issue(&mut self) -> String {
        self.logins += 1;
        let token = format!("yandex-iam-token-{}", self.logins);
        self.sessions.push(token.clone());
        token
    }

    fn read(&self, request: &Request) -> Option<Response> {
        let (service, method) = request.path.strip_prefix("/yandex.cloud.")?.split_once('/')?;
        let (id, version) = match method {
            "Get" => request.grpc().map(|Strings { first, second }| (first, second))?,
            "GetEx" => {
                let GetEx { folder_and_name, version } = request.grpc()?;
                let Strings { first: folder, second: name } = folder_and_name?;
                (
                    name.strip_prefix("name-").filter(|_| folder == "folder").unwrap_or_default().to_owned(),
                    version,
                )
            }
            _ => return None,
        };
        let found = match service {
            "lockbox.v1.PayloadService" => self.payload(&id, &version, method == "GetEx"),
            "certificatemanager.v1.CertificateContentService" => {
                let content = self.certificates.get(&id).filter(|_| matches!(&*version, "" | "v1")).cloned();
                content.map(|(chain, private_key)| Response::grpc(&Content { id, chain, private_key }))
            }
            _ => return None,
        };
        Some(found.unwrap_or_else(|| Response::grpc_error(5, "Not found")))
    }

    fn payload(&self, id: &str, version: &str, as_map: bool) -> Option<Response> {
        let versions = self.secrets.get(id)?;
        let number =
            if version.is_empty() { versions.len() } else { version.strip_prefix('v')?.parse().ok()? };
        let (version, entries) = (format!("v{number}"), versions.get(number.checked_sub(1)?)?.clone());
        if as_map {
            return Some(Response::grpc(&PayloadEx { id: id.to_owned(), version, entries }));
        }
        let entries = entries.into_iter().map(|(key, value)| {
            let text = String::from_utf8(value.clone()).ok();
            Entry { key, binary: text.is_none().then_some(value), text }
        });
        Some(Response::grpc(&Payload { version, entries: entries.collect() }))
    }
}

impl Mock for Yandex {
    fn respond(&mut self, request: &Request) -> Option<Response> {
        Some(match request.path.as_str() {
            "/computeMetadata/v1/instance/service-accounts/default/token"
                if request.header("metadata-flavor") == "Google" =>
            {
                Response::json(
                    200,
                    &json!({"access_token": self.issue(), "expires_in": 43200, "token_type": "Bearer"}),
                )
            }
            "/oauth/token" => {
                let expected = [
                    ("grant_type", "urn:ietf:params:oauth:grant-type:token-exchange"),
                    ("subject_token_type", "urn:ietf:params:oauth:token-type:id_token"),
                    ("subject_token", Self::SUBJECT),
                    ("audience", "account"),
                ];
                match expected.iter().all(|(name, value)| request.form(name).as_deref() == Some(value)) {
                    true => Response::json(200, &json!({"access_token": self.issue(), "expires_in": 43200})),
                    false => Response::json(400, &json!({"error": "invalid_grant"})),
                }
            }
            "/yandex.cloud.endpoint.ApiEndpointService/List" => {
                request.grpc::<()>()?;
                Response::grpc(&Endpoints { endpoints: self.endpoints() })
            }
            "/yandex.cloud.endpoint.ApiEndpointService/Get" => {
                let id = request.grpc::<Strings>()?.first;
                Response::grpc(self.endpoints().iter().find(|endpoint| endpoint.id == id)?)
            }
            CREATE_TOKEN => match verify(&request.grpc::<Strings>()?.second) {
                Some(()) => Response::grpc(&Token { token: self.issue(), expires_at: Some(YEAR_2100) }),
                None => Response::grpc_error(16, "The JWT is invalid"),
            },
            _ if self.sessions.iter().any(|token| token == request.bearer()) => self.read(request)?,
            _ => Response::grpc_error(16, "The token is invalid"),
        })
    }

    fn describe(&self, request: &Request) -> String {
        if request.path == CREATE_TOKEN { request.line() } else { request.summary() }
    }
}

fn verify(jwt: &str) -> Option<()> {
    let (signed, signature) = jwt.rsplit_once('.')?;
    let key = UnparsedPublicKey::new(&RSA_PSS_2048_8192_SHA256, &SigningKey::shared().public_der);
    key.verify(signed.as_bytes(), &BASE64_URL_SAFE_NO_PAD.decode(signature).ok()?).ok()?;
    let decode = |part| serde_json::from_slice::<Value>(&BASE64_URL_SAFE_NO_PAD.decode(part).ok()?).ok();
    let (header, claims) = signed.split_once('.')?;
    let (header, claims) = (decode(header)?, decode(claims)?);
    let valid = header["alg"] == "PS256"
        && header["kid"] == "key"
        && claims["iss"] == "account"
        && claims["aud"][0] == "https://iam.api.cloud.yandex.net/iam/v1/tokens"
        && (1..=3600).contains(&(claims["exp"].as_i64()? - claims["iat"].as_i64()?));
    valid.then_some(())
}

/// Any request whose first two fields are strings.
#[derive(Message)]
struct Strings {
    #[prost(string, tag = "1")]
    first: String,
    #[prost(string, tag = "2")]
    second: String,
}

#[derive(Message)]
struct GetEx {
    #[prost(message, optional, tag = "2")]
    folder_and_name: Option<Strings>,
    #[prost(string, tag = "21")]
    version: String,
}

#[derive(Message)]
struct Endpoints {
    #[prost(message, repeated, tag = "1")]
    endpoints: Vec<Endpoint>,
}

#[derive(Message)]
struct Endpoint {
    #[prost(string, tag = "1")]
    id: String,
    #[prost(string, tag = "2")]
    address: String,
}

#[derive(Message)]
struct Token {
    #[prost(string, tag = "1")]
    token: String,
    /// A timestamp in whole seconds has the encoding of a wrapped integer.
    #[prost(message, optional, tag = "2")]
    expires_at: Option<i64>,
}

#[derive(Message)]
struct Payload {
    #[prost(string, tag = "1")]
    version: String,
    #[prost(message, repeated, tag = "2")]
    entries: Vec<Entry>,
}

#[derive(Message)]
struct Entry {
    #[prost(string, tag = "1")]
    key: String,
    #[prost(string, optional, tag = "2")]
    text: Option<String>,
    #[prost(bytes = "vec", optional, tag = "3")]
    binary: Option<Vec<u8>>,
}

#[derive(Message)]
struct PayloadEx {
    #[prost(string, tag = "1")]
    id: String,
    #[prost(string, tag = "2")]
    version: String,
    #[prost(btree_map = "string, bytes", tag = "3")]
    entries: BTreeMap<String, Vec<u8>>,
}

#[derive(Message)]
struct Content {
    #[prost(string, tag = "1")]
    id: String,
    #[prost(string, repeated, tag = "3")]
    chain: Vec<String>,
    #[prost(string, tag = "4")]
    private_key: String,
}
