//! Paged lists, with at most two pages and one decoded object in memory at a time.

use std::collections::BTreeSet;

use coffer_runtime::api::{ApiError, Resource};
use coffer_runtime::pages::Pages;
pub(crate) use coffer_runtime::pages::decode;
use coffer_types::SecretBytes;
use coffer_types::time::Timestamp;
use jiff::fmt::rfc2822::DateTimeParser;
use kube::{Client, Error};
use serde::de::DeserializeOwned;
use serde_json::Value as Json;

use super::Scope;
use super::object::{items, string};
use crate::{Search, SearchResult};

/// kubectl's page size.
pub(crate) const PAGED: &str = "limit=500";

pub(crate) async fn body(client: &Client, path: &str) -> Result<SecretBytes, Error> {
    let request = http::Request::get(path).body(Vec::new()).map_err(Error::HttpError)?;
    client.request_text(request).await.map(SecretBytes::from)
}

/// One object.
pub(crate) async fn get<T: DeserializeOwned>(client: &Client, path: &str) -> Result<T, Error> {
    decode(body(client, path).await?.expose())
}

/// Passes every object of the list at `path`, which has a query, to `visit`.
pub(crate) async fn each<T: DeserializeOwned>(
    client: &Client,
    path: &str,
    visit: &mut (dyn FnMut(T) + Send),
) -> Result<(), Error> {
    let mut visit = |item: &serde_json::value::RawValue| decode(item.get().as_bytes()).map(&mut *visit);
    Pages::new(client, path.to_owned()).read_ahead(&mut visit).await
}

/// Like [`each`], with one object in memory instead of two pages. The server cannot work ahead meanwhile.
async fn streamed<T: DeserializeOwned>(
    mut pages: Pages,
    visit: &mut (dyn FnMut(T) + Send),
) -> Result<(), Error> {
    while let Some(object) = pages.next().await? {
        visit(object);
    }
    Ok(())
}

/// Lists `resource` in the whole `scope`. `name` is reported as searched, and `filter` continues the query.
pub(crate) async fn everywhere<T: DeserializeOwned>(
    client: &Client,
    name: &'static str,
    resource: &Resource,
    scope: &Scope<'_>,
    filter: &str,
    visit: &mut (dyn FnMut(T) + Send),
) -> Vec<Search> {
    let mut searches = Vec::new();
    while let Some(namespace) = scope.next(resource, &searches) {
        let path = format!("{}?{PAGED}{filter}", resource.path(namespace, "", ""));
        searches.push(Search::new(name, namespace, streamed(Pages::new(client, path), visit).await));
    }
    searches.retain(|it| scope.covers(it));
    searches
}

impl Search {
    pub(crate) fn new(resource: &'static str, namespace: &str, listed: Result<(), Error>) -> Self {
        Self::after(resource, namespace, listed.map_err(ApiError::from))
    }

    pub(crate) fn after(resource: &'static str, namespace: &str, listed: Result<(), ApiError>) -> Self {
        let (result, message) = match listed {
            Ok(()) => (SearchResult::Searched, String::new()),
            Err(error) if error.is_not_found() => (SearchResult::NotInstalled, String::new()),
            Err(error) if error.code == 403 => (SearchResult::Forbidden, error.message),
            Err(error) => (SearchResult::Failed, error.message),
        };
        Self { resource, namespace: namespace.to_owned(), result, message }
    }

    /// Whether objects may have been missed.
    pub fn is_incomplete(&self) -> bool {
        matches!(self.result, SearchResult::Forbidden | SearchResult::Failed)
    }
}

/// The API server's time and API groups, where it reports them.
#[derive(Default)]
pub(super) struct Discovery {
    pub(super) now: Option<Timestamp>,
    groups: Option<BTreeSet<String>>,
}

impl Discovery {
    pub(super) async fn read(client: &Client) -> Option<Self> {
        let response = client.send(http::Request::get("/apis").body(Vec::new().into()).ok()?).await.ok()?;
        let date = response.headers().get(http::header::DATE);
        let now = date.and_then(|date| DateTimeParser::new().parse_timestamp(date.as_bytes()).ok());
        let list: Json = decode(&response.into_body().collect_bytes().await.ok()?).ok()?;
        let names = |groups| items(groups).iter().map(|group| string(&group["name"]).to_owned()).collect();
        Some(Self { now, groups: list.get("groups").map(names) })
    }

    /// RBAC denies a list before the server looks up the resource, so only discovery shows that it is absent.
    pub(super) fn lacks(&self, group: &str) -> bool {
        !group.is_empty() && self.groups.as_ref().is_some_and(|groups| !groups.contains(group))
    }
}
