//! Finding and reading Password Depot entries.

use std::time::Duration;

use async_trait::async_trait;
use coffer_http::Options;
use coffer_types::SecretBytes;
use serde::Deserialize;
use serde_json::Value as Json;

use super::{Spec, base, credentials};
use crate::client::{HttpClient, Request, Response};
use crate::contract::{
    Document, ProviderContext, ProviderError, RemoteKey, RemoteRef, Result, SecretMap, SecretsClient,
    Validation, absent_if, config,
};
use crate::credentials::TokenCache;
use crate::stores::cloud::{list, malformed, string};
use crate::stores::support::send_with_token;

/// How long a session is used. The server does not report when one ends, so this is brief.
const SESSION_LIFETIME: Duration = Duration::from_secs(300);
/// The most names in a key. Each costs a request.
const MAX_DEPTH: usize = 32;
/// The fields of an entry that can be read.
const FIELDS: &str = "acm author category comment donotaddon expirydate fingerprint icon importance \
    itemclass login loginid markassafe name paramstr pass passid safemode secondeye secondpass tags template url";

pub(super) struct Client {
    http: HttpClient,
    base: String,
    database: String,
    login: Request,
    /// The body of the login response.
    session: TokenCache,
}

#[derive(Deserialize)]
struct Session {
    client_id: String,
    access_token: String,
}

impl Client {
    pub(super) async fn new(spec: Spec, context: &ProviderContext) -> Result<Self> {
        let base = base(&spec)?;
        let selector = credentials(&spec)?;
        let data = context.secret_data(selector.namespace.as_deref(), &selector.name).await?;
        let mut login = Request::get(format!("{base}/login"));
        for (header, key) in [("user", "username"), ("pass", "password")] {
            let value = data.get(key).filter(|value| !value.is_empty());
            let value = value.ok_or_else(|| ProviderError::auth(format!("the credentials have no {key}")))?;
            login = login.secret_header(header, value.expose().trim_ascii());
        }
        let client = Self {
            http: context.http("PasswordDepot", Options::default())?,
            base,
            database: spec.database,
            login,
            session: TokenCache::new(context.clock().clone()),
        };
        client.session.get(client.log_in()).await.map_err(|error| error.context("failed to login"))?;
        Ok(client)
    }

    async fn log_in(&self) -> Result<(SecretBytes, Option<Duration>)> {
        let response = self.http.send("Login", self.login.clone()).await?.success()?;
        response.json::<Session>()?;
        Ok((response.body, Some(SESSION_LIFETIME)))
    }

    fn request(&self, path: &str) -> Request {
        Request::get(format!("{}/{path}", self.base))
    }

    async fn send(&self, call: &'static str, request: Request) -> Result<Response> {
        let send = |session: &SecretBytes| {
            let request = serde_json::from_slice(session.expose()).map(|session: Session| {
                let request = request.clone().secret_header("access_token", session.access_token);
                request.secret_header("client_id", session.client_id)
            });
            async move { self.http.send(call, request.map_err(|_| malformed("access_token"))?).await }
        };
        send_with_token(&self.session, || self.log_in(), send).await?.0.success()
    }

    /// The fingerprint of the listed item called `name`, or else of the only one that is called so up to its first dot.
    /// A database is listed with its extension, and a dot in a key separates names.
    async fn locate(&self, request: Request, collection: &str, name: &str) -> Result<String> {
        let listing: Json = self.send("List", request).await?.json()?;
        let items = list(&listing, collection)?;
        let has_stem = |item: &&Json| item["name"].as_str().and_then(|it| it.split('.').next()) == Some(name);
        let item =
            match (items.iter().find(|item| item["name"] == name), items.iter().filter(has_stem).count()) {
                (None, 2..) => {
                    return Err(config(format!(
                        "several {collection} start with {name:?} and a dot; rename one"
                    )));
                }
                (exact, _) => exact.or_else(|| items.iter().find(has_stem)),
            };
        // Not `NotFound`: upstream applies no deletion policy to this provider.
        let missing = || {
            absent_if(
                collection == "entries",
                ProviderError::retryable(format!("{name:?} not found among the {collection}")),
            )
        };
        match string(item.ok_or_else(missing)?, "fingerprint")? {
            // An empty fingerprint would address the root folder.
            "" => Err(malformed("fingerprint")),
            fingerprint => Ok(fingerprint.to_owned()),
        }
    }
}

#[async_trait]
impl SecretsClient for Client {
    async fn fetch(&self, RemoteKey { key, .. }: &RemoteKey) -> Result<Document> {
        let names: Vec<&str> = key.split('.').collect();
        if names.contains(&"") || names.len() > MAX_DEPTH {
            return Err(config(format!("the key must be 1 to {MAX_DEPTH} names separated by dots")));
        }
        let database = self.locate(self.request("list"), "databases", &self.database).await?;
        let root = self.request("list").query("db", &database);
        let mut entry = String::new();
        for name in names {
            let folder = if entry.is_empty() { root.clone() } else { root.clone().query("folder", &entry) };
            entry = self.locate(folder, "entries", name).await?;
        }
        let request = self.request("read").query("db", &database).query("entry", &entry);
        let response = self.send("Read", request).await?;
        string(&response.json()?, "name")?;
        Ok(Document::new(response.body))
    }

    fn value(&self, document: &Document, remote: &RemoteRef) -> Result<SecretBytes> {
        let value = self.map(document, remote)?.remove(&remote.property);
        value.ok_or_else(|| config("key not found in secret data").absent())
    }

    fn map(&self, document: &Document, _: &RemoteRef) -> Result<SecretMap> {
        let entry: Json = serde_json::from_slice(document.content.expose()).map_err(|_| malformed("name"))?;
        let field = |name: &str| {
            let value = if entry[name].is_null() { "" } else { string(&entry, name)? };
            Ok((name.to_owned(), value.to_owned().into()))
        };
        FIELDS.split(' ').map(field).collect()
    }

    async fn validate(&self) -> Result<Validation> {
        self.session.get(self.log_in()).await.map(|_| Validation::Ready)
    }
}
