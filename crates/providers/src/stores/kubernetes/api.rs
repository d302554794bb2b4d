//! Authenticated requests to an API server.

use std::time::Duration;

use coffer_http::{Options, Tls};
use coffer_types::{SecretBytes, names};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Value as Json, json};

use super::kubeconfig;
use super::spec::{Auth, Server};
use crate::budget::Listing;
use crate::client::{HttpClient, Method, PAGE_LIMIT, Request, Response};
use crate::contract::{ProviderContext, ProviderError, Result, config};
use crate::credentials::TokenCache;
use crate::denial::without_quoted_value;
use crate::https::segment;
use crate::references::{SecretKeySelector, ServiceAccountSelector};

/// The lifetime of a requested ServiceAccount token.
const TOKEN_SECONDS: u32 = 3600;
const METADATA_LIST: &str =
    "application/json;as=PartialObjectMetadataList;g=meta.k8s.io;v=v1,application/json";
/// The objects in one page of a list. A page fits the response size limit even if each has the maximum of 256 KiB
/// of annotations.
pub(super) const PAGE_SIZE: usize = 50;

/// An API server and the credentials for it.
pub(super) struct Endpoint {
    pub(super) url: String,
    pub(super) tls: Tls,
    pub(super) server_name: Option<String>,
    pub(super) bearer: Option<Bearer>,
}

pub(super) enum Bearer {
    Static(SecretBytes),
    ServiceAccount(ServiceAccountSelector),
}

pub(crate) struct Api {
    /// The plural name of the resource whose objects can be [`FailureKind::NotFound`](crate::contract::FailureKind::NotFound).
    pub(crate) resource: String,
    pub(crate) context: ProviderContext,
    http: HttpClient,
    pub(super) base: String,
    bearer: Option<Bearer>,
    token: TokenCache,
}

/// The kind of any object, and the fields of a Status.
#[derive(Deserialize, Default)]
#[serde(default)]
struct Header {
    kind: String,
    message: String,
    reason: String,
    details: Details,
}

#[derive(Deserialize, Default)]
#[serde(default)]
struct Details {
    kind: String,
}

#[derive(Deserialize)]
struct Page<T> {
    metadata: Json,
    items: Option<Vec<T>>,
}

#[derive(Deserialize)]
struct Item {
    metadata: Listed,
}

/// An object in a list.
#[derive(Deserialize)]
pub(crate) struct Listed {
    pub(crate) name: String,
    #[serde(default)]
    pub(crate) namespace: String,
    #[serde(default)]
    pub(super) uid: String,
}

/// Why a review of the store's permissions has no result.
pub(crate) struct ReviewError {
    pub(crate) error: ProviderError,
    /// Whether the server has rejected the credentials, so that every other request fails too.
    pub(crate) is_unauthenticated: bool,
}

impl From<ProviderError> for ReviewError {
    fn from(error: ProviderError) -> Self {
        Self { error, is_unauthenticated: false }
    }
}

impl From<ReviewError> for ProviderError {
    fn from(failure: ReviewError) -> Self {
        failure.error
    }
}

impl Api {
    pub(crate) async fn connect(
        server: Server,
        auth: Option<Auth>,
        auth_ref: Option<SecretKeySelector>,
        context: &ProviderContext,
    ) -> Result<Self> {
        let Endpoint { url, tls, server_name, bearer } = endpoint(server, auth, auth_ref, context).await?;
        let mut options = Options::from(tls);
        options.server_name = server_name;
        let http = context
            .http("Kubernetes", options)
            .map_err(|error| error.context("error configuring clientset"))?;
        let url = url.trim_end_matches('/');
        let base = if url.contains("://") { url.to_owned() } else { format!("https://{url}") };
        let api = Self {
            resource: "secrets".to_owned(),
            context: context.clone(),
            http,
            base,
            bearer,
            token: TokenCache::new(context.clock().clone()),
        };
        api.token().await?;
        Ok(api)
    }

    pub(crate) fn request(&self, method: Method, path: &str) -> Request {
        Request::new(method, format!("{}{path}", self.base)).header("accept", "application/json")
    }

    /// Returns a successful response that has one of `kinds`. Only the API server's own Status about a
    /// missing object becomes [`FailureKind::NotFound`](crate::contract::FailureKind::NotFound).
    pub(crate) async fn send(
        &self,
        call: &'static str,
        request: Request,
        kinds: &[&str],
    ) -> Result<Response> {
        self.accept(self.respond(call, request).await?, kinds)
    }

    /// The response with any status. After a 401, a cached token is replaced once.
    async fn respond(&self, call: &'static str, request: Request) -> Result<Response> {
        let response = self.authorized(call, request.clone()).await?;
        if response.status == 401 && self.token.take().await.is_some() {
            return self.authorized(call, request).await;
        }
        Ok(response)
    }

    fn accept(&self, response: Response, kinds: &[&str]) -> Result<Response> {
        let header: Header = response.json().unwrap_or_default();
        match response.status {
            200..=299 if kinds.contains(&header.kind.as_str()) => Ok(response),
            200..=299 => Err(response.malformed()),
            _ if header.kind != "Status" => Err(response.error("")),
            404 if header.reason == "NotFound" && header.details.kind == self.resource => {
                Err(ProviderError::not_found())
            }
            status => Err(ProviderError::from_status(
                status,
                response.redact(&without_quoted_value(&header.message)),
            )),
        }
    }

    /// Lists metadata only, so that the data of unrelated objects is not transferred.
    pub(crate) async fn list(
        &self,
        call: &'static str,
        path: &str,
        kind: &str,
        selector: &str,
    ) -> Result<Vec<Listed>> {
        let request =
            self.request(Method::GET, path).header("accept", METADATA_LIST).query("labelSelector", selector);
        let mut objects = Vec::new();
        let mut listing = Listing::default();
        let collect = |Item { metadata }| {
            listing.count(
                size_of::<Listed>() + metadata.name.len() + metadata.namespace.len() + metadata.uid.len(),
            )?;
            objects.push(metadata);
            Ok(())
        };
        self.for_each(call, request, &["PartialObjectMetadataList", &format!("{kind}List")], collect).await?;
        Ok(objects)
    }

    /// Passes each item of a list to `visit`, one page at a time.
    pub(super) async fn for_each<T: DeserializeOwned>(
        &self,
        call: &'static str,
        list: Request,
        kinds: &[&str],
        mut visit: impl FnMut(T) -> Result<()>,
    ) -> Result<()> {
        let first = list.query("limit", &PAGE_SIZE.to_string());
        let mut request = first.clone();
        for _ in 0..PAGE_LIMIT {
            let page: Page<T> = self.send(call, request, kinds).await?.json()?;
            page.items.into_iter().flatten().try_for_each(&mut visit)?;
            match page.metadata["continue"].as_str() {
                None | Some("") => return Ok(()),
                Some(token) => request = first.clone().query("continue", token),
            }
        }
        Err(config(format!("the list has more than {PAGE_LIMIT} pages")))
    }

    pub(crate) async fn review(&self, call: &'static str, spec: Json) -> Result<Json, ReviewError> {
        let kind = call.trim_start_matches("Create");
        let path = format!("/apis/authorization.k8s.io/v1/{}s", kind.to_lowercase());
        let body = json!({"apiVersion": "authorization.k8s.io/v1", "kind": kind, "spec": spec});
        let response = self.respond(call, self.request(Method::POST, &path).json(&body)).await?;
        let is_unauthenticated = response.status == 401;
        let review = self.accept(response, &[kind]).and_then(|it| it.json());
        review.map_err(|error| ReviewError { error, is_unauthenticated })
    }

    async fn authorized(&self, call: &'static str, request: Request) -> Result<Response> {
        let request = match self.token().await? {
            Some(token) => request.bearer(&token),
            None => request,
        };
        self.http.send(call, request).await
    }

    async fn token(&self) -> Result<Option<SecretBytes>> {
        let account = match &self.bearer {
            None => return Ok(None),
            Some(Bearer::Static(token)) => return Ok(Some(token.clone())),
            Some(Bearer::ServiceAccount(account)) => account,
        };
        let request = async {
            let token = self.context.service_account_token(account, &account.audiences, TOKEN_SECONDS.into());
            Ok((token.await?, Some(Duration::from_secs(TOKEN_SECONDS.into()))))
        };
        let failed = "could not fetch Auth.ServiceAccount: cannot create service account token";
        self.token.get(request).await.map(Some).map_err(|error| error.context(failed))
    }
}

/// Validates and escapes a name for a path. The API server routes on the decoded path, so escaping a slash is not
/// enough.
pub(crate) fn name_segment(name: &str) -> Result<String> {
    match names::is_path_segment(name).first() {
        Some(problem) => Err(config(format!("invalid resource name {name:?}: [{problem}]"))),
        None => segment(name),
    }
}

/// Resolves a store's API server and its credentials: from the kubeconfig in the Secret `auth_ref`, or else from
/// `server` and the one method in `auth`.
async fn endpoint(
    server: Server,
    auth: Option<Auth>,
    auth_ref: Option<SecretKeySelector>,
    context: &ProviderContext,
) -> Result<Endpoint> {
    let auth = match (auth_ref, auth) {
        (Some(_), Some(_)) => return Err(config("authRef and inline auth cannot both be set")),
        (Some(selector), None) => {
            let file = context.secret(&selector).await?;
            return kubeconfig::parse(file.expose()).map_err(|error| error.context("invalid kubeconfig"));
        }
        (None, Some(_)) if server.url.is_empty() => return Err(config("no server URL provided")),
        (None, auth) => auth.unwrap_or_default(),
    };

    let mut tls = Tls { authority: server.trust.authority(context).await?, identity: None };
    let bearer = match auth {
        Auth { cert: None, token: None, service_account: None } => {
            return Err(config("no auth provider given"));
        }
        Auth { cert: None, token: None, service_account: Some(account) } => {
            Some(Bearer::ServiceAccount(account))
        }
        Auth { cert: None, token: Some(token), service_account: None } => {
            let token = context.secret_text(&token.bearer_token).await;
            Some(Bearer::Static(
                token.map_err(|error| error.context("could not fetch Auth.Token.BearerToken"))?,
            ))
        }
        Auth { cert: Some(cert), token: None, service_account: None } => {
            let failed = |error: ProviderError, what| {
                error.context(&format!("could not fetch client key and cert: unable to fetch client {what}"))
            };
            let certificate =
                context.secret(&cert.client_cert).await.map_err(|error| failed(error, "certificate"))?;
            let key = context.secret(&cert.client_key).await.map_err(|error| failed(error, "key"))?;
            tls.identity = Some((certificate.expose().to_vec(), key));
            None
        }
        _ => {
            return Err(config(
                "multiple auth methods provided: set exactly one of Token, ServiceAccount, or Cert",
            ));
        }
    };

    Ok(Endpoint { url: server.url, tls, server_name: None, bearer })
}
