//! Delinea Secret Server, and the Delinea Platform below `/platform`.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::{Mock, Request, Response, strict};

/// The name and slug of each field of template 6. A field's ID is its position plus 1.
const FIELDS: [(&str, &str); 3] = [("Data", "data"), ("Password", "password"), ("Key File", "key-file")];
const FILE: usize = 2;
const PARAMETERS: &[&str] = &[
    "secretPath",
    "paging.filter.searchText",
    "paging.filter.searchField",
    "paging.filter.doNotCalculateTotal",
    "paging.filter.isExactMatch",
    "paging.take",
    "paging.skip",
];

/// A secret of the only template.
#[derive(Default)]
pub struct Secret {
    /// Its name.
    pub name: String,
    /// Its folder. Its path is `/FOLDER/NAME`.
    pub folder: u64,
    /// The values of `data`, `password` and `key-file`.
    pub values: [Vec<u8>; 3],
}

/// One server.
#[derive(Default)]
pub struct SecretServer {
    /// The secrets by ID.
    pub secrets: BTreeMap<u64, Secret>,
    /// The address that the platform reports for its default vault.
    pub vault_url: String,
    /// Changing it expires all tokens.
    pub epoch: u32,
}

impl SecretServer {
    /// The accepted user or client ID. The user's domain, if given, is `corp`.
    pub const USER: &str = "ada";
    /// The accepted password or client secret.
    pub const PASSWORD: &str = "secret-server-password";
    /// The access token of the first epoch.
    pub const TOKEN: &str = "secret-server-token-0";

    /// Adds a secret and returns its ID.
    pub fn add(&mut self, folder: u64, name: &str, values: [&[u8]; 3]) -> u64 {
        let id = self.secrets.keys().last().map_or(1, |last| last + 1);
        self.secrets.insert(id, Secret { name: name.to_owned(), folder, values: values.map(<[u8]>::to_vec) });
        id
    }

    fn show(&self, id: u64) -> Response {
        let Some(secret) = self.secrets.get(&id) else {
            return error(404, "Secret not found");
        };
        let items = FIELDS.iter().zip(&secret.values).enumerate().map(|(index, ((name, slug), value))| {
            let has_file = index == FILE && !value.is_empty();
            json!({
                "itemId": index + 11, "fieldId": index + 1, "fieldName": name, "slug": slug, "isFile": index == FILE,
                "fileAttachmentId": has_file.then_some(9), "filename": has_file.then_some("key.pem"),
                "itemValue": if index == FILE { "*** Not Valid For Display ***".into() } else { String::from_utf8_lossy(value) },
            })
        });
        let body = json!({
            "id": id, "name": secret.name, "folderId": secret.folder, "secretTemplateId": 6, "siteId": 1,
            "active": true, "secretPolicyId": -1, "items": items.collect::<Value>(),
        });
        Response::json(200, &body)
    }

    fn search(&self, request: &Request) -> Option<Response> {
        let parameter = |name| request.parameter(&format!("paging.{name}"));
        parameter("filter.isExactMatch").filter(|exact| exact == "true")?;
        let name = parameter("filter.searchText")?;
        let records = self.secrets.iter().filter(|(_, secret)| secret.name == name);
        let records = records.skip(parameter("skip")?.parse().ok()?).take(parameter("take")?.parse().ok()?);
        let records = records.map(|(id, secret)| json!({"id": id, "name": name, "folderId": secret.folder}));
        Some(Response::json(200, &json!({"records": records.collect::<Value>()})))
    }

    fn write(&mut self, id: u64, body: &Value) -> Option<Response> {
        let secret = self.secrets.get_mut(&id).filter(|_| body["SecretTemplateID"] == 6)?;
        for item in body["Items"].as_array()? {
            let index = (0..FILE).find(|index| item["FieldID"] == index + 1)?;
            secret.values[index] = item["ItemValue"].as_str()?.into();
        }
        Some(self.show(id))
    }

    fn set_file(&mut self, id: &str, content: &[u8]) -> Option<Response> {
        self.secrets.get_mut(&id.parse::<u64>().ok()?)?.values[FILE] = content.to_vec();
        Some(Response::json(200, &json!({})))
    }

    fn api(&mut self, request: &Request, path: &[&str]) -> Option<Response> {
        let body = request.json();
        match (request.method.as_str(), path) {
            ("GET", ["secrets"]) => self.search(request),
            ("GET", ["secrets", "0"]) => {
                let path = request.parameter("secretPath")?;
                let found = self
                    .secrets
                    .iter()
                    .find(|(_, secret)| format!("/{}/{}", secret.folder, secret.name) == path);
                Some(self.show(found.map_or(0, |(id, _)| *id)))
            }
            ("GET", ["secrets", id]) => Some(self.show(id.parse().ok()?)),
            ("GET", ["secrets", id, "fields", "key-file"]) => {
                Some(Response::new(200, self.secrets.get(&id.parse::<u64>().ok()?)?.values[FILE].clone()))
            }
            ("GET", ["secret-templates", "6"]) => {
                let fields = FIELDS.iter().enumerate().map(|(index, (name, slug))| {
                    json!({"secretTemplateFieldId": index + 1, "name": name, "fieldSlugName": slug, "isFile": index == FILE})
                });
                Some(Response::json(200, &json!({"id": 6, "fields": fields.collect::<Value>()})))
            }
            ("POST", ["secrets", ""]) => {
                let id = self.add(body["FolderID"].as_u64()?, body["Name"].as_str()?, [b""; 3]);
                self.write(id, &body)
            }
            ("PUT", ["secrets", id]) => self.write(id.parse().ok()?, &body),
            ("PUT", ["secrets", id, "fields", "key-file"]) => {
                let boundary =
                    request.header("content-type").strip_prefix("multipart/form-data; boundary=")?;
                let (head, rest) = std::str::from_utf8(&request.body).ok()?.split_once("\r\n\r\n")?;
                let file = rest.strip_suffix(&format!("\r\n--{boundary}--\r\n"));
                self.set_file(id, file.filter(|_| head.contains("name=\"file\"; filename="))?.as_bytes())
            }
            ("PATCH", ["secrets", id, "general"])
                if body["Data"]["SecretFields"][0]["Slug"] == "key-file" =>
            {
                self.set_file(id, b"")
            }
            ("DELETE", ["secrets", id]) => {
                self.secrets.remove(&id.parse::<u64>().ok()?)?;
                Some(Response::json(200, &json!({"objectType": "Secret"})))
            }
            _ => None,
        }
    }
}

impl Mock for SecretServer {
    fn respond(&mut self, request: &Request) -> Option<Response> {
        strict::parameters(request, PARAMETERS)?;
        let token = format!("secret-server-token-{}", self.epoch);
        let grant = |form: &[(&str, &str)]| {
            let is_valid = form.iter().all(|(name, value)| request.form(name).as_deref() == Some(*value));
            if is_valid && request.form("domain").is_none_or(|domain| domain == "corp") {
                Response::json(
                    200,
                    &json!({"access_token": token, "token_type": "bearer", "expires_in": 1199}),
                )
            } else {
                Response::json(400, &json!({"error": "Login failed."}))
            }
        };
        let path: Vec<&str> = request.path.split('/').skip(1).collect();
        Some(match (request.method.as_str(), &path[..]) {
            ("GET", ["api", "v1", "healthcheck"] | ["healthcheck.aspx"]) => {
                Response::json(200, &json!({"healthy": true}))
            }
            ("GET", ["platform", "api", "v1", "healthcheck"] | ["platform", "healthcheck.aspx"]) => {
                Response::new(404, "")
            }
            ("GET", ["platform", "health"]) => Response::new(200, "Healthy"),
            ("POST", ["oauth2", "token"]) => {
                grant(&[("grant_type", "password"), ("username", Self::USER), ("password", Self::PASSWORD)])
            }
            ("POST", ["platform", "identity", "api", "oauth2", "token", "xpmplatform"]) => grant(&[
                ("grant_type", "client_credentials"),
                ("client_id", Self::USER),
                ("client_secret", Self::PASSWORD),
                ("scope", "xpmheadless"),
            ]),
            _ if request.bearer() != token => error(403, "Authentication failed or expired token."),
            ("GET", ["platform", "vaultbroker", "api", "vaults"]) => {
                let vault =
                    json!({"isDefault": true, "isActive": true, "connection": {"url": self.vault_url}});
                Response::json(200, &json!({"vaults": [{"isDefault": false, "isActive": true}, vault]}))
            }
            (_, ["api", "v1", rest @ ..]) => return self.api(request, rest),
            _ => return None,
        })
    }
}

fn error(status: u16, message: &str) -> Response {
    Response::json(status, &json!({"message": message}))
}
