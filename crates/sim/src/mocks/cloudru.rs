//! Cloud.ru: endpoint discovery, IAM and Secret Manager.

use std::collections::BTreeMap;

use prost::Message;
use serde_json::json;

use super::{Mock, Request, Response, stable_id};

/// One project. A name filter may only be a literal.
#[derive(Default)]
pub struct CloudRu {
    /// The versions of each secret, by path. Each has the label `folder`, with the name of its folder.
    pub secrets: BTreeMap<String, Vec<Vec<u8>>>,
    /// The valid access tokens.
    pub sessions: Vec<String>,
    logins: u32,
}

impl CloudRu {
    /// The hosts of discovery, IAM and Secret Manager.
    pub const HOSTS: &[&str] = &["api.cloud.ru", "iam.api.cloud.ru", "secretmanager.api.cloud.ru"];
    /// The project's ID.
    pub const PROJECT: &str = "50000000-4000-3000-2000-100000000001";
    /// The ID of the accepted access key.
    pub const KEY_ID: &str = "cloudru-key-id";
    /// Its secret.
    pub const KEY_SECRET: &str = "cloudru-key-secret";

    /// The ID of the secret at `path`.
    pub fn id(path: &str) -> String {
        format!("00000000-0000-4000-8000-{}", &stable_id(path)[..12])
    }

    fn login(&mut self, Strings { first: id, second: secret }: Strings) -> Response {
        if id != Self::KEY_ID || secret != Self::KEY_SECRET {
            return Response::grpc_error(16, "invalid credentials");
        }
        self.logins += 1;
        let access_token = format!("cloudru-access-token-{}", self.logins);
        self.sessions.push(access_token.clone());
        Response::grpc(&Token { access_token, expires_in: 3600 })
    }

    fn version(&self, path: &str, number: Option<i32>) -> Option<Vec<u8>> {
        let versions = self.secrets.get(path)?;
        number
            .map_or(versions.last(), |number| versions.get(usize::try_from(number).ok()?.checked_sub(1)?))
            .cloned()
    }

    fn search(&self, search: &Search) -> Response {
        let paths = self.secrets.keys().filter(|path| {
            let (folder, name) = path.rsplit_once('/').unwrap_or(("", path));
            folder.starts_with(&search.path)
                && name.contains(&search.regex)
                && search.labels.iter().all(|(label, value)| label == "folder" && value == folder)
        });
        let secrets = paths.map(|path| Secret { id: Self::id(path), path: path.clone() }).collect();
        Response::grpc(&Matches { secrets })
    }

    fn read(&self, request: &Request) -> Option<Response> {
        let found = match request.path.as_str() {
            "/sbercloud.secretmanager.v1.SecretManagerService/AccessSecretVersion" => {
                let Strings { first: id, second: version } = request.grpc()?;
                let number = match version.parse() {
                    Ok(number) => Some(number),
                    Err(_) if version == "latest" => None,
                    Err(_) => return Some(Response::grpc_error(3, "invalid version")),
                };
                let path = self.secrets.keys().find(|path| Self::id(path) == id);
                path.and_then(|path| self.version(path, number))
                    .map(|data| Payload { v1: Some(data), v2: None })
            }
            "/cloud.csm.core.v2.SecretService/Access" => {
                let access = request.grpc().filter(|access: &Access| access.project == Self::PROJECT)?;
                self.version(&access.path, access.version).map(|data| Payload { v1: None, v2: Some(data) })
            }
            "/cloud.csm.core.v2.SecretService/Search" => {
                let search = request
                    .grpc()
                    .filter(|search: &Search| search.project == Self::PROJECT && search.depth == -1)?;
                return Some(self.search(&search));
            }
            _ => return None,
        };
        Some(
            found.map_or_else(
                || Response::grpc_error(5, "secret not found"),
                |payload| Response::grpc(&payload),
            ),
        )
    }
}

impl Mock for CloudRu {
    fn respond(&mut self, request: &Request) -> Option<Response> {
        match (request.host.as_str(), request.path.as_str()) {
            ("api.cloud.ru", "/endpoints") => Some(Response::json(
                200,
                &json!({"endpoints": [
                    {"id": "iam", "address": "iam.api.cloud.ru:443"},
                    {"id": "secret-manager", "address": "secretmanager.api.cloud.ru:443"},
                ]}),
            )),
            ("iam.api.cloud.ru", "/sbercloud.cp.iam.api.v1.auth.AuthService/GetToken") => {
                Some(self.login(request.grpc()?))
            }
            ("secretmanager.api.cloud.ru", _)
                if self.sessions.iter().any(|token| token == request.bearer()) =>
            {
                self.read(request)
            }
            ("secretmanager.api.cloud.ru", _) => Some(Response::grpc_error(16, "invalid token")),
            _ => None,
        }
    }
}

/// Any request that consists of two strings.
#[derive(Message)]
struct Strings {
    #[prost(string, tag = "1")]
    first: String,
    #[prost(string, tag = "2")]
    second: String,
}

#[derive(Message)]
struct Token {
    #[prost(string, tag = "1")]
    access_token: String,
    #[prost(int32, tag = "4")]
    expires_in: i32,
}

#[derive(Message)]
struct Access {
    #[prost(string, tag = "1")]
    project: String,
    #[prost(string, tag = "2")]
    path: String,
    #[prost(int32, optional, tag = "3")]
    version: Option<i32>,
}

/// The value, where each version of the API has it.
#[derive(Message)]
struct Payload {
    #[prost(message, optional, tag = "1")]
    v1: Option<Vec<u8>>,
    #[prost(message, optional, tag = "3")]
    v2: Option<Vec<u8>>,
}

#[derive(Message)]
struct Search {
    #[prost(string, tag = "1")]
    project: String,
    #[prost(string, tag = "2")]
    path: String,
    #[prost(int32, tag = "3")]
    depth: i32,
    #[prost(btree_map = "string, string", tag = "10")]
    labels: BTreeMap<String, String>,
    #[prost(string, tag = "11")]
    regex: String,
}

#[derive(Message)]
struct Matches {
    #[prost(message, repeated, tag = "1")]
    secrets: Vec<Secret>,
}

#[derive(Message)]
struct Secret {
    #[prost(string, tag = "1")]
    id: String,
    #[prost(string, tag = "10")]
    path: String,
}
