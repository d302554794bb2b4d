//! Requests to the Secret Manager API, version v1beta1.

use coffer_http::Options;
use coffer_types::SecretBytes;
use serde::Deserialize;
use serde_json::Value as Json;

use super::API_URL;
use super::spec::Spec;
use crate::budget::Listing;
use crate::client::{HttpClient, Method, PAGE_LIMIT, Request, Response};
use crate::contract::{FailureKind, ProviderContext, ProviderError, Result};
use crate::https::segment;
use crate::stores::cloud::{binary, malformed, or};

pub(super) struct Api {
    http: HttpClient,
    pub(super) secrets_url: String,
    secret_key: SecretBytes,
    pub(super) project_id: String,
    /// Held during a write, so that writes of two properties do not overwrite each other.
    pub(super) writing: tokio::sync::Mutex<()>,
}

#[derive(Deserialize)]
pub(super) struct Secret {
    pub(super) id: String,
    pub(super) name: String,
    #[serde(default)]
    pub(super) path: String,
}

#[derive(Deserialize)]
pub(super) struct Page {
    secrets: Vec<Secret>,
    total_count: usize,
}

impl Api {
    pub(super) async fn new(spec: Spec, context: &ProviderContext) -> Result<Self> {
        // The API does not take the access key, but a broken reference is still an error.
        spec.access_key.resolve_text(context).await?;
        let base = or(&spec.api_url, API_URL).trim_end_matches('/');
        let region = segment(&spec.region)?;
        Ok(Self {
            http: context.http("Scaleway", Options::default())?,
            secrets_url: format!("{base}/secret-manager/v1beta1/regions/{region}/secrets"),
            secret_key: spec.secret_key.resolve_text(context).await?,
            project_id: spec.project_id,
            writing: tokio::sync::Mutex::default(),
        })
    }

    /// Starts a request for the `path` below the region's secrets.
    pub(super) fn request(&self, method: Method, path: &[&str]) -> Result<Request> {
        let path = path.iter().map(|part| Ok(format!("/{}", segment(part)?))).collect::<Result<String>>()?;
        let request = Request::new(method, format!("{}{path}", self.secrets_url));
        Ok(request.secret_header("x-auth-token", &self.secret_key))
    }

    /// Sends a request. `None` means that the secret or version does not exist.
    pub(super) async fn try_call(&self, call: &'static str, request: Request) -> Result<Option<Response>> {
        let response = self.http.send(call, request).await?;
        if response.is_success() {
            return Ok(Some(response));
        }
        let body: Json = response.json().unwrap_or_default();
        let is_secret =
            body["resource"].as_str().is_none_or(|kind| kind.contains("secret") || kind.contains("version"));
        if response.status == 404 && body["type"] == "not_found" && is_secret {
            return Ok(None);
        }
        Err(match response.error(body["message"].as_str().unwrap_or_default()) {
            // A version that is disabled stays so.
            ProviderError { kind: FailureKind::Retryable, message: text, .. }
                if body["type"] == "precondition_failed" =>
            {
                ProviderError::config(text)
            }
            error => error,
        })
    }

    pub(super) async fn call(&self, call: &'static str, request: Request) -> Result<Response> {
        let response = self.try_call(call, request).await?;
        response.ok_or_else(|| ProviderError::retryable(format!("{call}: the resource was not found")))
    }

    pub(super) async fn page(&self, filters: &[(&str, &str)], number: usize, size: usize) -> Result<Page> {
        let request = self
            .request(Method::GET, &[])?
            .query("project_id", &self.project_id)
            .query("order_by", "name_asc")
            .query("scheduled_for_deletion", "false")
            .query("page", &number.to_string())
            .query("page_size", &size.to_string());
        let request = filters.iter().fold(request, |request, (name, value)| request.query(name, value));
        self.call("ListSecrets", request).await?.json()
    }

    /// Lists secrets up to the end, or up to a page with one that `is_last` accepts.
    pub(super) async fn list(
        &self,
        filters: &[(&str, &str)],
        page_size: usize,
        is_last: impl Fn(&Secret) -> bool,
    ) -> Result<Vec<Secret>> {
        let mut found = Vec::new();
        let mut listing = Listing::default();
        for number in 1..=PAGE_LIMIT {
            let Page { secrets, total_count } = self.page(filters, number, page_size).await?;
            let stop = secrets.iter().any(&is_last);
            let empty = secrets.is_empty();
            let size = |it: &Secret| size_of::<Secret>() + it.id.len() + it.name.len() + it.path.len();
            listing.count(secrets.iter().map(size).sum())?;
            found.extend(secrets);
            if stop || found.len() >= total_count {
                return Ok(found);
            }
            if empty {
                break;
            }
        }
        Err(ProviderError::retryable("the list of secrets is incomplete"))
    }

    /// The number of a version such as `latest`.
    pub(super) async fn revision(&self, id: &str, version: &str) -> Result<Option<String>> {
        let request = self.request(Method::GET, &[id, "versions", version])?;
        self.try_call("GetSecretVersion", request).await?.as_ref().map(revision_of).transpose()
    }

    pub(super) async fn access(&self, id: &str, version: &str) -> Result<Option<SecretBytes>> {
        let request = self.request(Method::GET, &[id, "versions", version, "access"])?;
        let response = self.try_call("AccessSecretVersion", request).await?;
        response.map(|response| binary(&response.json()?, "data")).transpose()
    }
}

/// The number of the version that a response describes.
pub(super) fn revision_of(response: &Response) -> Result<String> {
    let revision = response.json::<Json>()?["revision"].as_u64();
    revision.map(|number| number.to_string()).ok_or_else(|| malformed("revision"))
}
