//! Sessions, listings and requests for entries.

use coffer_http::Options;
use coffer_types::SecretBytes;
use serde_json::Value as Json;

use super::Spec;
use crate::budget::Listing;
use crate::client::{HttpClient, Method, PAGE_LIMIT, Request, Response};
use crate::contract::{ProviderContext, ProviderError, Result, config};
use crate::credentials::TokenCache;
use crate::credentials::identifiers::is_uuid;
use crate::credentials::oauth::Grant;
use crate::https::segment;
use crate::stores::cloud::{list, malformed, string, utf8};
use crate::stores::support::is_html;

pub(super) struct Api {
    http: HttpClient,
    pub(super) base: String,
    key: SecretBytes,
    secret: SecretBytes,
    token: TokenCache,
    /// The ID of the store's vault, if it has one.
    pub(super) vault: Option<String>,
}

/// The IDs that address an entry, safe for use in a path.
pub(super) struct Location {
    pub(super) vault: String,
    pub(super) entry: String,
}

impl Api {
    pub(super) async fn new(spec: &Spec, context: &ProviderContext) -> Result<Self> {
        let mut api = Self {
            http: context.http("DVLS", Options::default())?,
            base: format!("{}/api", spec.server_url.trim_end_matches('/')),
            key: context.secret(&spec.auth.secret_ref.app_id).await?,
            secret: context.secret(&spec.auth.secret_ref.app_secret).await?,
            token: TokenCache::new(context.clock().clone()),
            vault: None,
        };
        api.token.get(api.login()).await?;
        if !spec.vault.is_empty() {
            api.vault = Some(api.vault_id(&spec.vault).await?);
        }
        Ok(api)
    }

    /// The ID of the vault with this name or UUID. A missing vault never counts as a missing entry.
    pub(super) async fn vault_id(&self, name: &str) -> Result<String> {
        if let Some(id) = uuid(name) {
            return Ok(id);
        }
        let mut vaults = self.list("ListVaults", "", &[]).await?;
        vaults.retain(|vault| vault["name"] == name);
        let [vault] = &vaults[..] else {
            return Err(config(format!("found {} vaults named {name:?}", vaults.len())));
        };
        segment(string(vault, "id")?)
    }

    /// All pages of a listing below `/vault`, omitting empty parameters.
    pub(super) async fn list(
        &self,
        call: &'static str,
        path: &str,
        filter: &[(&str, &str)],
    ) -> Result<Vec<Json>> {
        let mut request = self.request(Method::GET, path);
        for (name, value) in filter.iter().filter(|(_, value)| !value.is_empty()) {
            request = request.query(name, value);
        }
        let mut items = Vec::new();
        let mut listing = Listing::default();
        for page in 1..=PAGE_LIMIT as u64 {
            let response = self.send(call, request.clone().query("page", &page.to_string())).await?;
            listing.count(response.room)?;
            let body: Json = response.success()?.json()?;
            items.extend_from_slice(list(&body, "data")?);
            if page >= body["totalPage"].as_u64().ok_or_else(|| malformed("totalPage"))? {
                return Ok(items);
            }
        }
        Err(ProviderError::retryable("the listing has too many pages"))
    }

    /// Sends a request for one entry. Its 404 has no documented body, so it counts only if the vault is readable.
    pub(super) async fn entry(
        &self,
        call: &'static str,
        method: Method,
        Location { vault, entry }: &Location,
        body: Option<&Json>,
    ) -> Result<Response> {
        let request = self.request(method, &format!("/{vault}/entry/{entry}"));
        let response = self.send(call, body.into_iter().fold(request, Request::json)).await?;
        if is_html(&response) {
            return Err(response.error(""));
        }
        if response.status != 404 {
            let response = response.success()?;
            let is_clear = response.body.is_empty() || response.json::<Json>()?.is_object();
            return if is_clear { Ok(response) } else { Err(response.malformed()) };
        }
        let found = self.send("GetVault", self.request(Method::GET, &format!("/{vault}"))).await?.success();
        string(
            &found.map_err(|error| error.context("cannot confirm that the entry is absent"))?.json()?,
            "id",
        )?;
        Err(ProviderError::not_found())
    }

    fn request(&self, method: Method, path: &str) -> Request {
        Request::new(method, format!("{}/v1/vault{path}", self.base))
    }

    /// Sends a request after checking the session, as the vendor's SDK does, because tokens state no lifetime.
    async fn send(&self, call: &'static str, request: Request) -> Result<Response> {
        let mut token = self.token.get(self.login()).await?;
        let check = Request::get(format!("{}/is-logged", self.base)).secret_header("tokenid", token.expose());
        let check = self.http.send("IsLogged", check).await?;
        if check.status == 401 || check.success()?.json::<bool>() == Ok(false) {
            self.token.invalidate(&token).await;
            token = self.token.get(self.login()).await?;
        }
        self.http.send(call, request.secret_header("tokenid", token.expose())).await
    }

    async fn login(&self) -> Result<Grant> {
        let form = [("AppKey", utf8(&self.key)?), ("AppSecret", utf8(&self.secret)?)];
        let request = Request::post(format!("{}/v1/login", self.base)).form(&form).idempotent(true);
        let body: Json = self.http.send("Login", request).await?.success()?.json()?;
        let token = body["tokenId"].as_str().or(body["TokenId"].as_str()).filter(|token| !token.is_empty());
        let token = token.ok_or_else(|| ProviderError::auth("the login returned no token"))?;
        Ok((token.to_owned().into(), None))
    }
}

/// The digits of a UUID in any of the forms that upstream accepts.
pub(super) fn uuid(text: &str) -> Option<String> {
    let id = text.trim().trim_start_matches("urn:uuid:").trim_matches(['{', '}']);
    let is_plain = id.len() == 32 && id.bytes().all(|byte| byte.is_ascii_hexdigit());
    (is_uuid(id) || is_plain).then(|| id.to_owned())
}
