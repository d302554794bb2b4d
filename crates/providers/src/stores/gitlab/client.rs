//! Variables of a project and its groups, by environment scope.

use std::collections::BTreeMap;

use async_trait::async_trait;
use coffer_http::Tls;
use coffer_types::SecretBytes;
use http::StatusCode;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value as Json;

use super::Spec;
use crate::budget::{self, Listing};
use crate::client::{HttpClient, PAGE_LIMIT, Request, Response};
use crate::contract::{
    Document, Find, PropertyRoot, ProviderContext, ProviderError, RemoteKey, RemoteRef, Result, SecretMap,
    SecretsClient, Validation, config,
};
use crate::https::segment;
use crate::pattern::NamePattern;
use crate::property;
use crate::stores::cloud::members;

const PAGE_SIZE: usize = 100;

pub(super) struct Client {
    http: HttpClient,
    token: SecretBytes,
    spec: Spec,
}

#[derive(Deserialize)]
struct Variable {
    key: String,
    /// The value, which is null for a hidden variable.
    value: Option<String>,
    #[serde(default)]
    environment_scope: String,
}

#[derive(Deserialize)]
struct Group {
    id: u64,
    full_path: String,
}

impl Client {
    pub(super) async fn new(spec: Spec, context: &ProviderContext) -> Result<Self> {
        let token = context.secret_text(&spec.auth.secret_ref.access_token).await?;
        let tls = Tls { authority: spec.trust.authority(context).await?, identity: None };
        Ok(Self { http: context.http("GitLab", tls.into())?, token, spec })
    }

    fn request(&self, path: &str) -> Request {
        // The old path of a moved project redirects to its ID.
        let request = Request::get(format!("{}/{path}", self.spec.api_url())).follow_redirect_within_origin();
        request.secret_header("private-token", &self.token)
    }

    /// The API path of the project, if the store has one.
    fn project(&self) -> Result<Option<String>> {
        let id = &self.spec.project;
        Ok(if id.is_empty() { None } else { Some(format!("projects/{}", segment(id)?)) })
    }

    /// The API paths of the groups, parents first.
    async fn groups(&self) -> Result<Vec<String>> {
        let Some(project) = self.project()?.filter(|_| self.spec.inherit_from_groups) else {
            return self.spec.groups.iter().map(|id| Ok(format!("groups/{}", segment(id)?))).collect();
        };
        let mut groups: Vec<Group> = self.list("ListProjectGroups", &format!("{project}/groups")).await?;
        groups.sort_by_key(|group| group.full_path.len());
        Ok(groups.iter().map(|group| format!("groups/{}", group.id)).collect())
    }

    async fn list<T: DeserializeOwned>(&self, call: &'static str, path: &str) -> Result<Vec<T>> {
        let mut all = Vec::new();
        let mut listing = Listing::default();
        for number in 1..=PAGE_LIMIT {
            let request = self.request(&format!("{path}?per_page={PAGE_SIZE}&page={number}"));
            let response = success(self.http.send(call, request).await?)?;
            listing.count(response.room)?;
            let page: Vec<T> = response.json()?;
            let is_last = response.header("x-next-page").map_or(page.len() < PAGE_SIZE, str::is_empty);
            all.extend(page);
            if is_last {
                return Ok(all);
            }
        }
        Err(ProviderError::retryable(format!("{path} has more than {PAGE_LIMIT} pages")))
    }

    /// The variable of a project or group in the store's environment, or else in the wildcard scope.
    async fn variable(&self, owner: &str, key: &str) -> Result<Option<Document>> {
        let environment = self.spec.environment.as_str();
        let scopes = if is_wildcard(environment) { vec![environment] } else { vec![environment, "*"] };
        for scope in scopes {
            let mut request = self.request(&format!("{owner}/variables/{}", segment(key)?));
            if !scope.is_empty() {
                request = request.query("filter[environment_scope]", scope);
            }
            let response = self.http.send("GetVariable", request).await?;
            // Any other 404 must not select a variable of lower precedence.
            if response.status != 404 || !message(&response).ends_with("Variable Not Found") {
                let Variable { value, .. } = success(response)?.json()?;
                return Ok(Some(Document::new(value.unwrap_or_default().into())));
            }
        }
        Ok(None)
    }

    /// The matching variables of `owners`. As in a single read, a later owner wins, and then a scoped variable.
    async fn matches(
        &self,
        owners: Vec<String>,
        environment: &str,
        pattern: &NamePattern,
    ) -> Result<SecretMap> {
        let mut found = budget::Found::default();
        for owner in owners {
            let variables: Vec<Variable> = self.list("ListVariables", &format!("{owner}/variables")).await?;
            // Without an environment, several scopes of one owner can apply to a name.
            let mut scoped = budget::Found::default();
            for Variable { key, value, environment_scope: scope } in variables {
                let applies = match is_wildcard(&scope) {
                    true => !scoped.contains_key(&key),
                    false => is_wildcard(environment) || scope == environment,
                };
                if applies && pattern.matches(&key).await? {
                    let value = value.ok_or_else(|| config(format!("the variable {key} is hidden")))?;
                    if !is_wildcard(&scope) {
                        scoped.insert_unique(
                            key.clone(),
                            value.clone().into(),
                            "set the store's environment",
                        )?;
                    }
                    found.insert(key, value.into())?;
                }
            }
        }
        Ok(found.into_map())
    }

    fn find_environment<'a>(&'a self, tags: &'a BTreeMap<String, String>) -> Result<&'a str> {
        if tags.keys().any(|tag| tag != "environment_scope") {
            return Err(config("'find.tags' only supports 'environment_scope'"));
        }
        match tags.values().next() {
            None => Ok(&self.spec.environment),
            Some(scope) if is_wildcard(scope) || is_wildcard(&self.spec.environment) => Ok(scope),
            Some(_) => Err(config("'find.tags' is constrained by 'environment_scope' of the store")),
        }
    }
}

#[async_trait]
impl SecretsClient for Client {
    async fn fetch(&self, remote: &RemoteKey) -> Result<Document> {
        let key = remote.key.replace('-', "_");
        if let Some(project) = self.project()?
            && let Some(document) = self.variable(&project, &key).await?
        {
            return Ok(document);
        }
        for group in self.groups().await?.into_iter().rev() {
            if let Some(document) = self.variable(&group, &key).await? {
                return Ok(document);
            }
        }
        // Not `NotFound`: upstream applies no deletion policy to this provider.
        Err(ProviderError::retryable(format!("error getting variable {key} from GitLab: 404 Not Found"))
            .absent())
    }

    fn value(&self, document: &Document, remote: &RemoteRef) -> Result<SecretBytes> {
        let path = &remote.property;
        let key = &remote.remote.key;
        if !path.is_empty() {
            let missing = || config(format!("key {path} does not exist in secret {key}"));
            return property::require(document.text()?, path, missing).map(Into::into);
        }
        if document.content.is_empty() {
            return Err(config(format!("invalid secret received. no secret string for key: {key}")));
        }
        Ok(SecretBytes::clone(&document.content))
    }

    fn map(&self, document: &Document, remote: &RemoteRef) -> Result<SecretMap> {
        members(&self.value(document, remote)?, "unable to unmarshal secret from JSON")
    }

    fn property_root(&self) -> PropertyRoot {
        PropertyRoot::Document
    }

    async fn get_all_secrets(&self, find: &Find) -> Result<SecretMap> {
        let environment = self.find_environment(&find.tags)?;

        if find.name.is_none() {
            return Err(config("'find.name' is mandatory"));
        }
        let pattern = NamePattern::of(find).await?;
        let mut owners = self.groups().await?;
        owners.extend(self.project()?);
        self.matches(owners, environment, &pattern).await
    }

    async fn validate(&self) -> Result<Validation> {
        let check = async {
            for owner in self.project()?.into_iter().chain(self.groups().await?) {
                let response =
                    self.http.send("ListVariables", self.request(&format!("{owner}/variables"))).await?;
                success(response)?.json::<Vec<Variable>>()?;
            }
            Ok(Validation::Ready)
        };
        check.await.map_err(|error: ProviderError| error.context("cannot list the variables"))
    }
}

fn is_wildcard(scope: &str) -> bool {
    matches!(scope, "" | "*")
}

fn message(response: &Response) -> String {
    let body: Json = response.json().unwrap_or_default();
    body["message"].as_str().or(body["error"].as_str()).unwrap_or_default().to_owned()
}

fn success(response: Response) -> Result<Response> {
    if response.is_success() {
        return Ok(response);
    }
    // GitLab starts its messages with the status, which the error has already.
    let message = message(&response);
    let message = message.strip_prefix(&format!("{} ", response.status)).unwrap_or(&message);
    let reason = StatusCode::from_u16(response.status).ok().and_then(|status| status.canonical_reason());
    Err(response.error(if Some(message) == reason { "" } else { message }))
}
