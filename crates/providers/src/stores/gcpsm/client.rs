//! Requests to Secret Manager.

use coffer_types::SecretBytes;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use jiff::Timestamp;
use serde_json::Value as Json;

use super::Spec;
use crate::budget::Listing;
use crate::client::{PAGE_LIMIT, Request, Response};
use crate::contract::{Document, ProviderContext, ProviderError, Result, config};
use crate::credentials::TokenCache;
use crate::credentials::gcp::Login;
use crate::credentials::oauth::{Grant, is_host_label};
use crate::https::segment;
use crate::stores::cloud::{self, malformed, string};
use crate::stores::support::send_with_token;

const NO_PROJECT: &str = "unable to find ProjectID in storeSpec";

pub(super) struct Client {
    pub spec: Spec,
    /// The URL of the project's `secrets` collection.
    pub secrets: String,
    /// Held during a push, so that pushes of two properties do not overwrite each other.
    pub writing: tokio::sync::Mutex<()>,
    login: Login,
    tokens: TokenCache,
}

/// The newest enabled version of a secret.
pub(super) struct Base {
    pub version: Option<Document>,
    /// False if a later one is disabled or destroyed, so that a read of `latest` fails.
    pub is_latest: bool,
}

impl Client {
    pub(super) async fn connect(spec: Spec, context: &ProviderContext) -> Result<Self> {
        let login = Login::new(context)?;
        let cluster_project =
            spec.auth.workload_identity.as_ref().map_or("", |identity| &identity.cluster_project_id);
        let project = cloud::or(&spec.project_id, cluster_project);
        if project.is_empty() && spec.auth.secret_ref.is_some() {
            return Err(config(NO_PROJECT));
        }
        let project = login
            .or_metadata(project, "project/project-id")
            .await
            .map_err(|error| error.context(NO_PROJECT))?;
        let location =
            if spec.location.is_empty() { String::new() } else { format!("/locations/{}", spec.location) };
        let secrets = format!(
            "{}/v1/projects/{}{location}/secrets",
            login.in_universe(&origin(&spec.location)?),
            segment(&project)?
        );
        let tokens = TokenCache::new(context.clock().clone());
        let client = Self { spec, secrets, writing: tokio::sync::Mutex::default(), login, tokens };
        client.authenticate().await?;
        Ok(client)
    }

    pub(super) async fn authenticate(&self) -> Result<()> {
        self.tokens.get(self.log_in()).await.map(drop)
    }

    fn log_in(&self) -> BoxFuture<'_, Result<Grant>> {
        async {
            self.login
                .token(&self.spec.auth)
                .await
                .map_err(|error| error.context("unable to get credentials"))
        }
        .boxed()
    }

    pub(super) fn url(&self, key: &str) -> Result<String> {
        Ok(format!("{}/{}", self.secrets, segment(key)?))
    }

    pub(super) async fn send(&self, call: &'static str, request: Request) -> Result<Response> {
        let send = |token: &SecretBytes| self.login.http.send(call, request.clone().bearer(token));
        Ok(send_with_token(&self.tokens, || self.log_in(), send).await?.0)
    }

    /// A secret's labels and other settings.
    pub(super) async fn secret(&self, key: &str) -> Result<Option<Json>> {
        let response = self.send("GetSecret", Request::get(self.url(key)?)).await?;
        (!is_missing(&response)).then(|| resource(&response)).transpose()
    }

    /// Reads a version. With `fall_back`, a disabled or destroyed one gives way to the newest enabled one.
    pub(super) async fn access(&self, key: &str, version: &str, fall_back: bool) -> Result<Option<Document>> {
        let response = self.request_version(key, version).await?;
        if fall_back
            && is_unavailable(&response)
            && let Some(newest) = self.newest_enabled(key).await?
        {
            return Ok(Some(newest));
        }
        document(&response)
    }

    /// The version that a push builds on. Without `fall_back`, a disabled or destroyed latest version is an error.
    pub(super) async fn base(&self, key: &str, fall_back: bool) -> Result<Base> {
        let response = self.request_version(key, "latest").await?;
        if fall_back && is_unavailable(&response) {
            return Ok(Base { version: self.newest_enabled(key).await?, is_latest: false });
        }
        Ok(Base { version: document(&response)?, is_latest: true })
    }

    async fn newest_enabled(&self, key: &str) -> Result<Option<Document>> {
        let request = Request::get(format!("{}/versions", self.url(key)?)).query("filter", "state:ENABLED");
        let enabled = self.list("ListSecretVersions", request, "versions").await?;
        let Some((newest, _)) = enabled.iter().max_by_key(|(_, created)| *created) else { return Ok(None) };
        document(&self.request_version(key, newest).await?)
    }

    async fn request_version(&self, key: &str, version: &str) -> Result<Response> {
        let url = format!("{}/versions/{}:access", self.url(key)?, segment(version)?);
        self.send("AccessSecretVersion", Request::get(url)).await
    }

    /// The short name and the creation time of each resource in a list.
    pub(super) async fn list(
        &self,
        call: &'static str,
        first: Request,
        field: &str,
    ) -> Result<Vec<(String, Option<Timestamp>)>> {
        let mut items = Vec::new();
        let mut request = first.clone();
        let mut listing = Listing::default();
        for _ in 0..PAGE_LIMIT {
            let response = self.send(call, request).await?;
            let mut page: serde_json::Map<String, Json> = succeeded(&response)?.json()?;
            match page.remove(field) {
                Some(Json::Array(more)) => {
                    for item in &more {
                        let created = item["createTime"].as_str().and_then(|it| it.parse().ok());
                        items.push((listing.name(short_name(item)?)?, created));
                    }
                }
                // An empty list is omitted. Any other object is not this API's response.
                None if page.keys().all(|key| key == "nextPageToken" || key == "totalSize") => {}
                _ => return Err(malformed(field)),
            }

            match page.get("nextPageToken").and_then(Json::as_str) {
                None | Some("") => return Ok(items),
                Some(token) => request = first.clone().query("pageToken", token),
            }
        }
        Err(ProviderError::retryable(format!("{call}: more than {PAGE_LIMIT} pages")))
    }
}

fn document(response: &Response) -> Result<Option<Document>> {
    if is_missing(response) {
        return Ok(None);
    }
    let version = resource(response)?;
    Ok(Some(Document::new(cloud::binary(&version["payload"], "data")?).with_version(short_name(&version)?)))
}

pub(super) fn origin(location: &str) -> Result<String> {
    match location {
        "" => Ok("https://secretmanager.googleapis.com".to_owned()),
        _ if is_host_label(location) => Ok(format!("https://secretmanager.{location}.rep.googleapis.com")),
        _ => Err(config(format!("invalid location {location:?}"))),
    }
}

/// The last segment of a resource's name.
pub(super) fn short_name(resource: &Json) -> Result<&str> {
    Ok(string(resource, "name")?.rsplit('/').next().unwrap_or_default())
}

/// The secret or version in a successful response.
pub(super) fn resource(response: &Response) -> Result<Json> {
    let resource = succeeded(response)?.json()?;
    short_name(&resource)?;
    Ok(resource)
}

pub(super) fn succeeded(response: &Response) -> Result<&Response> {
    if response.is_success() { Ok(response) } else { Err(response.error(&error_field(response, "message"))) }
}

pub(super) fn is_missing(response: &Response) -> bool {
    response.status == 404 && error_field(response, "status") == "NOT_FOUND"
}

fn is_unavailable(response: &Response) -> bool {
    !response.is_success()
        && error_field(response, "status") == "FAILED_PRECONDITION"
        && ["DESTROYED state", "DISABLED state"]
            .iter()
            .any(|state| error_field(response, "message").contains(state))
}

fn error_field(response: &Response, name: &str) -> String {
    response.json::<Json>().unwrap_or_default()["error"][name].as_str().unwrap_or_default().to_owned()
}
