//! Requests to the Connect server.

use std::sync::Arc;

use coffer_http::Options;
use coffer_types::SecretBytes;
use coffer_types::time::Clock;
use serde::Deserialize;
use serde_json::json;

use super::Spec;
use super::item::{File, Item, Vault};
use crate::client::{HttpClient, Method, Request, Response};
use crate::contract::{ProviderContext, ProviderError, Result, config};
use crate::stores::location::KnownId;

pub(super) struct Connect {
    http: HttpClient,
    host: String,
    token: SecretBytes,
    /// The names or IDs of the vaults, in search order.
    pub(super) vaults: Vec<String>,
    /// The ID of the vault, if the store has only one.
    pub(super) only_vault: KnownId,
    pub(super) clock: Arc<dyn Clock>,
    /// Held during a write. An update replaces a whole item, so concurrent updates would lose fields.
    pub(super) writing: tokio::sync::Mutex<()>,
}

/// Connect's error format.
#[derive(Deserialize)]
struct Failure {
    status: u16,
    message: String,
}

impl Connect {
    pub(super) async fn new(spec: Spec, context: &ProviderContext) -> Result<Self> {
        let mut vaults: Vec<String> = spec.vaults.keys().cloned().collect();
        vaults.sort_by_key(|name| spec.vaults[name]);
        // Connect occasionally denies a valid token for a moment.
        let http = context.http("1Password/Connect", Options::default())?.retry_when(|response| {
            response.status == 403
                && serde_json::from_slice(response.body.expose())
                    .is_ok_and(|failure: Failure| failure.message.starts_with("Authorization"))
        });
        Ok(Self {
            http,
            host: spec.connect_host.trim_end_matches('/').to_owned(),
            token: context.secret_text(&spec.auth.secret_ref.token).await?,
            vaults,
            only_vault: KnownId::default(),
            clock: context.clock().clone(),
            writing: tokio::sync::Mutex::default(),
        })
    }

    pub(super) async fn vault(&self, name: &str) -> Result<Vault> {
        let lookup = async {
            if is_id(name) {
                return self.get("GetVault", &format!("/v1/vaults/{name}")).await?.json();
            }
            let vaults: Vec<Vault> = self.send("GetVault", self.titled("/v1/vaults", name)).await?.json()?;
            match <[Vault; 1]>::try_from(vaults) {
                Ok([vault]) => Ok(vault),
                Err(vaults) => Err(config(format!("Found {} vaults with title {name:?}", vaults.len()))),
            }
        };
        let vault: Vault = lookup.await.map_err(|error| error.context("error finding 1Password Vault"))?;
        if self.vaults.len() == 1 {
            self.only_vault.confirm("vault", &vault.id)?;
        }
        Ok(vault)
    }

    /// The full item with this ID or title, from the first vault that has one.
    pub(super) async fn find_item(&self, key: &str) -> Result<Option<Response>> {
        for name in &self.vaults {
            let path = self.vault(name).await?.items_path()?;
            if is_id(key) {
                let response =
                    self.http.send("GetItem", self.request(Method::GET, &format!("{path}/{key}"))).await?;
                // A title can look like an ID.
                if !response.json().is_ok_and(|failure: Failure| matches!(failure.status, 400 | 404)) {
                    return checked(response).map(Some);
                }
            }
            let items: Vec<Item> = self.send("ListItems", self.titled(&path, key)).await?.json()?;
            match items.as_slice() {
                [] => {}
                [item] => return self.get("GetItem", &item.path()?).await.map(Some),
                _ => {
                    return Err(config(format!(
                        "expected one 1Password Item matching: '{key}', got {}",
                        items.len()
                    )));
                }
            }
        }
        Ok(None)
    }

    pub(super) async fn download(&self, file: &File) -> Result<SecretBytes> {
        // Anything else would extend the host name and send the token elsewhere.
        if !file.content_path.starts_with('/') {
            return Err(ProviderError::retryable(format!(
                "the file {:?} has an invalid content path",
                file.name
            )));
        }
        let response = self.get("GetFile", &file.content_path).await?;
        // Content has no format, so only this header distinguishes it from a proxy's page.
        match response.header("1password-connect-version") {
            Some(_) => Ok(response.body),
            None => Err(response.error("not a response of 1Password Connect 1.3 or later")),
        }
    }

    pub(super) async fn get(&self, call: &'static str, path: &str) -> Result<Response> {
        self.send(call, self.request(Method::GET, path)).await
    }

    pub(super) async fn send(&self, call: &'static str, request: Request) -> Result<Response> {
        checked(self.http.send(call, request).await?)
    }

    pub(super) fn request(&self, method: Method, path: &str) -> Request {
        Request::new(method, format!("{}{path}", self.host)).bearer(&self.token)
    }

    /// Starts a request for the objects with this title. Strings in a SCIM filter have JSON's syntax.
    fn titled(&self, path: &str, title: &str) -> Request {
        self.request(Method::GET, path).query("filter", &format!("title eq {}", json!(title)))
    }
}

fn checked(response: Response) -> Result<Response> {
    if response.is_success() {
        return Ok(response);
    }
    Err(response.error(&response.json().map(|failure: Failure| failure.message).unwrap_or_default()))
}

pub(super) fn is_id(text: &str) -> bool {
    text.len() == 26 && text.bytes().all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit())
}
