//! Requests to the secret API of OKMS.

use std::time::Duration;

use coffer_http::{Options, Tls};
use coffer_types::SecretBytes;
use serde::Deserialize;
use serde_json::Value as Json;
use serde_json::value::RawValue;

use super::spec::Spec;
use crate::budget;
use crate::client::{HttpClient, Method, PAGE_LIMIT, Request, Response};
use crate::contract::{Document, ProviderContext, ProviderError, Result, config};
use crate::https::segment;
use crate::json;

/// The `error_code` of a secret that does not exist.
const NOT_FOUND: i64 = 17_125_377;
/// The deepest folder that a search enters.
const DEPTH_LIMIT: usize = 64;

pub(super) struct Api {
    http: HttpClient,
    pub(super) base: String,
    token: Option<SecretBytes>,
    pub(super) cas_required: bool,
    /// Held during a write, so that writes of two properties do not overwrite each other.
    pub(super) writing: tokio::sync::Mutex<()>,
}

#[derive(Deserialize)]
struct Secret<'a> {
    #[serde(borrow)]
    version: Option<Version<'a>>,
    #[serde(default)]
    metadata: Json,
}

#[derive(Deserialize)]
struct Version<'a> {
    id: Option<u32>,
    #[serde(borrow)]
    data: Option<&'a RawValue>,
}

#[derive(Deserialize)]
struct Listing {
    data: Folder,
}

#[derive(Deserialize)]
struct Folder {
    keys: Option<Vec<String>>,
}

impl Api {
    pub(super) async fn new(spec: Spec, context: &ProviderContext) -> Result<Self> {
        let mut tls = Tls::default();
        let mut token = None;
        if let Some(auth) = &spec.auth.token {
            let value = context.secret_text(&auth.token_secret_ref).await?;
            if value.is_empty() {
                return Err(config("ovh store auth.token.tokenSecretRef cannot be empty"));
            }
            token = Some(value);
        } else if let Some(auth) = &spec.auth.mtls {
            let certificate = context.secret(&auth.cert_secret_ref).await?.expose().to_vec();
            tls.identity = Some((certificate, context.secret(&auth.key_secret_ref).await?));
            tls.authority = auth.trust.authority(context).await?;
        }

        let mut options = Options::from(tls);
        options.timeout = Duration::from_secs(spec.okms_timeout.unsigned_abs().into());
        let base = format!("{}/api/{}", spec.server.trim_end_matches('/'), segment(&spec.okmsid)?);
        Ok(Self {
            http: context.http("OVHcloud", options)?,
            base,
            token,
            cas_required: spec.cas_required,
            writing: tokio::sync::Mutex::default(),
        })
    }

    pub(super) fn secrets(&self, method: Method) -> Request {
        Request::new(method, format!("{}/v2/secret", self.base))
    }

    /// Starts a request for the secret at `path`. The whole path is one segment, with its slashes escaped.
    pub(super) fn secret(&self, method: Method, path: &str) -> Result<Request> {
        Ok(Request::new(method, format!("{}/v2/secret/{}", self.base, segment(path)?)))
    }

    /// Sends a request. `None` means that the secret does not exist.
    pub(super) async fn try_call(&self, call: &'static str, request: Request) -> Result<Option<Response>> {
        let request = self.token.iter().fold(request, Request::bearer);
        let response = self.http.send(call, request).await?;
        if response.is_success() {
            return Ok(Some(response));
        }
        let body: Json = response.json().unwrap_or_default();
        // The messages are left out: they can quote pushed numbers and member names, which are not redacted.
        match body["error_code"].as_i64() {
            Some(NOT_FOUND) => Ok(None),
            Some(code) => Err(response.error(&format!("error code {code}"))),
            None => Err(response.error("")),
        }
    }

    pub(super) async fn call(&self, call: &'static str, request: Request) -> Result<Response> {
        let response = self.try_call(call, request).await?;
        response.ok_or_else(|| ProviderError::retryable(format!("{call}: the path was not found")))
    }

    /// The data as JSON, and the secret's current version number.
    pub(super) async fn read(
        &self,
        path: &str,
        version: Option<u32>,
    ) -> Result<Option<(Document, Option<u64>)>> {
        let mut request = self.secret(Method::GET, path)?.query("includeData", "true");
        if let Some(version) = version {
            request = request.query("version", &version.to_string());
        }
        let Some(response) = self.try_call("GetSecret", request).await? else { return Ok(None) };
        let Secret { version, metadata } = response.json()?;
        let data = version.as_ref().and_then(|version| json::canonical(version.data?.get(), true));
        let data = data.filter(|data| data.starts_with('{') && data != "{}");
        let data = data.ok_or_else(|| ProviderError::retryable("secret version data is missing"))?;
        let id = version.and_then(|version| version.id).map(|id| id.to_string()).unwrap_or_default();
        Ok(Some((Document::new(data.into()).with_version(id), metadata["currentVersion"].as_u64())))
    }

    /// The paths of all secrets below `root`.
    pub(super) async fn walk(&self, root: &str) -> Result<Vec<String>> {
        let mut folders = vec![(root.to_owned(), 0)];
        let mut paths = Vec::new();
        let mut listing = budget::Listing::default();
        for _ in 0..=PAGE_LIMIT {
            let Some((folder, depth)) = folders.pop() else { return Ok(paths) };
            if depth > DEPTH_LIMIT {
                break;
            }
            let escaped = if folder.is_empty() { String::new() } else { segment(&folder)? };
            let request =
                Request::get(format!("{}/v1/secret/metadata/{escaped}", self.base)).query("list", "true");
            let Listing { data } = self.call("ListFolder", request).await?.json()?;
            for key in data.keys.into_iter().flatten().filter(|key| !key.is_empty() && !key.starts_with('/'))
            {
                let path = listing.name(if folder.is_empty() { key } else { format!("{folder}/{key}") })?;
                match path.strip_suffix('/') {
                    Some(inner) => folders.push((inner.to_owned(), depth + 1)),
                    None => paths.push(path),
                }
            }
        }
        Err(config(format!("there are more than {PAGE_LIMIT} folders or {DEPTH_LIMIT} levels")))
    }
}
