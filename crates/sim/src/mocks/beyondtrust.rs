//! BeyondTrust Password Safe.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

use super::{Mock, Request, Response, stable_id, strict};

/// Secrets Safe and the managed accounts of the system `db`.
#[derive(Default)]
pub struct BeyondTrust {
    /// The type and value of each secret by `PATH/TITLE`.
    pub secrets: BTreeMap<String, (&'static str, Vec<u8>)>,
    /// The password of each managed account.
    pub accounts: BTreeMap<String, String>,
    /// The open password requests. Their IDs are those of their accounts.
    pub checkouts: BTreeSet<u64>,
    /// The details of the secrets that were created in the folder `apps`.
    pub created: Vec<Value>,
    /// Changing it ends all sessions.
    pub epoch: u32,
}

impl BeyondTrust {
    /// The path of the API.
    pub const PATH: &str = "/BeyondTrust/api/public/v3/";
    /// The accepted client ID.
    pub const ID: &str = "6138d050-e266-4b05-9ced-35e7dd5093ae";
    /// The accepted client secret.
    pub const SECRET: &str = "password-safe-client-secret-0123456789";

    /// The accepted API key.
    pub fn api_key() -> String {
        format!("{};runas=ada;", "k".repeat(128))
    }

    fn find(&self, request: &Request) -> Option<Response> {
        let (title, path) = (request.parameter("title")?, request.parameter("path"));
        let path = match path {
            Some(path) => Some(path.replace(&request.parameter("separator")?, "/")),
            None => None,
        };
        let is_shown = request.parameter("decrypt").is_none_or(|decrypt| decrypt == "true");
        let found = self.secrets.iter().filter_map(|(key, (kind, value))| {
            let (folder, name) = key.rsplit_once('/')?;
            let password = (is_shown && *kind != "File").then(|| String::from_utf8_lossy(value));
            (name == title && path.as_ref().is_none_or(|path| path == folder)).then(
                || json!({"Id": stable_id(key), "Title": name, "SecretType": kind, "Password": password}),
            )
        });
        let found: Vec<Value> = found.collect();
        Some(match request.parameter("version").as_deref() {
            Some("3.2") => Response::json(200, &json!({"TotalCount": found.len(), "Data": found})),
            _ => Response::json(200, &json!(found)),
        })
    }

    fn create(&mut self, request: &Request, kind: &[&str]) -> Option<Response> {
        let mut details = request.json();
        let (kind, value) = match kind {
            [] => ("Credential", details["Password"].as_str()?.to_owned()),
            ["text"] => ("Text", details["Text"].as_str()?.to_owned()),
            ["file"] => {
                let boundary =
                    request.header("content-type").strip_prefix("multipart/form-data; boundary=")?;
                let body = std::str::from_utf8(&request.body).ok()?;
                let part = |name: &str| {
                    let part = body.split(&format!("--{boundary}")).find(|part| part.contains(name))?;
                    part.split_once("\r\n\r\n")?.1.strip_suffix("\r\n")
                };
                details = serde_json::from_str(part("name=\"secretmetadata\"")?).ok()?;
                ("File", part("name=\"file\"; filename=")?.to_owned())
            }
            _ => return None,
        };
        let key = format!("apps/{}", details["Title"].as_str()?);
        let is_guid =
            |id: &Value| id.as_str().is_some_and(|id| id.split('-').map(str::len).eq([8, 4, 4, 4, 12]));
        let mut urls = details["Urls"].as_array().into_iter().flatten();
        if !urls.all(|url| is_guid(&url["Id"]) && is_guid(&url["CredentialId"])) {
            return Some(Response::json(400, &json!("The ID of a URL is not a GUID")));
        }
        if self.secrets.contains_key(&key) {
            return Some(Response::json(409, &json!("A secret with this title already exists")));
        }
        self.created.push(details);
        self.secrets.insert(key.clone(), (kind, value.into()));
        Some(Response::json(201, &json!({"Id": stable_id(&key)})))
    }

    fn api(&mut self, request: &Request, path: &[&str]) -> Option<Response> {
        Some(match (request.method.as_str(), path) {
            ("POST", ["Auth", "Signout"]) => Response::new(200, ""),
            ("GET", ["secrets-safe", "secrets"]) => return self.find(request),
            ("GET", ["secrets-safe", "secrets", id, "file", "download"]) => {
                let (_, (_, file)) = self.secrets.iter().find(|(key, _)| stable_id(key) == *id)?;
                Response::new(200, file.clone()).header("content-type", "application/octet-stream")
            }
            ("GET", ["secrets-safe", "folders", ""]) => {
                Response::json(200, &json!([{"Id": "f1", "Name": "other"}, {"Id": "f2", "Name": "apps"}]))
            }
            ("POST", ["secrets-safe", "folders", "f2", "secrets", kind @ ..]) => {
                return self.create(request, kind);
            }
            ("GET", ["ManagedAccounts"]) => {
                let (system, account) = (request.parameter("systemName")?, request.parameter("accountName")?);
                match self.accounts.keys().position(|name| system == "db" && *name == account) {
                    Some(id) => Response::json(200, &json!({"SystemId": 7, "AccountId": id})),
                    None => Response::json(404, &json!("Managed Account not found")),
                }
            }
            ("POST", ["Requests"]) => {
                let body = request.json();
                let id = body["AccountID"].as_u64().filter(|_| body["SystemID"] == 7)?;
                self.checkouts.insert(id);
                Response::json(201, &json!(id))
            }
            ("GET", ["Credentials", id]) => {
                let id = *self.checkouts.get(&id.parse::<u64>().ok()?)?;
                Response::json(200, &json!(self.accounts.values().nth(id.try_into().ok()?)?))
            }
            ("PUT", ["Requests", id, "checkin"]) => {
                self.checkouts.take(&id.parse::<u64>().ok()?)?;
                Response::new(204, "")
            }
            _ => return None,
        })
    }
}

impl Mock for BeyondTrust {
    fn respond(&mut self, request: &Request) -> Option<Response> {
        strict::parameters(
            request,
            &["version", "path", "title", "separator", "decrypt", "systemName", "accountName"],
        )?;
        let cookie = format!("ASP.NET_SessionId=session-{}", self.epoch);
        let login =
            [("grant_type", "client_credentials"), ("client_id", Self::ID), ("client_secret", Self::SECRET)];
        let is_login = login.iter().all(|(name, value)| request.form(name).as_deref() == Some(*value));
        let is_user = request.bearer() == "password-safe-token"
            || request.header("authorization") == format!("PS-Auth key={}", Self::api_key());
        let path: Vec<&str> = request.path.strip_prefix(Self::PATH)?.split('/').collect();
        Some(match (request.method.as_str(), &path[..]) {
            ("POST", ["Auth", "connect", "token"]) if is_login => {
                Response::json(200, &json!({"access_token": "password-safe-token", "expires_in": 600}))
            }
            ("POST", ["Auth", "SignAppIn"]) if is_user => {
                let user =
                    json!({"UserId": 3, "UserName": "ada", "Name": "Ada", "EmailAddress": "ada@example.com"});
                Response::json(200, &user)
                    .header("set-cookie", &format!("{cookie}; path=/; secure; HttpOnly"))
            }
            _ if request.header("cookie") != cookie => Response::json(401, &json!("User not authenticated")),
            _ => return self.api(request, &path),
        })
    }
}
