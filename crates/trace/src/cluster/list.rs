//! Paged lists, with at most two pages and one decoded object in memory at a time.

use std::collections::BTreeSet;

use coffer_runtime::api::{ApiError, Resource, percent_encode};
use coffer_types::SecretBytes;
use coffer_types::time::Timestamp;
use futures::AsyncBufReadExt as _;
use jiff::fmt::rfc2822::DateTimeParser;
use kube::{Client, Error};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value as Json;
use serde_json::value::RawValue;
use tokio_util::task::AbortOnDropHandle;

use super::Scope;
use super::object::{filled, items, string};
use super::splitter::Splitter;
use crate::{Search, SearchResult};

/// kubectl's page size.
pub(crate) const PAGED: &str = "limit=500";

#[derive(Deserialize)]
struct Page<'a> {
    metadata: Json,
    /// May be null but not absent: a response that is no list does not prove that there are no objects.
    #[serde(borrow, deserialize_with = "Option::deserialize")]
    items: Option<Vec<&'a RawValue>>,
}

pub(crate) async fn body(client: &Client, path: &str) -> Result<SecretBytes, Error> {
    let request = http::Request::get(path).body(Vec::new()).map_err(Error::HttpError)?;
    client.request_text(request).await.map(SecretBytes::from)
}

/// serde's own errors quote the input.
pub(crate) fn decode<'a, T: Deserialize<'a>>(json: &'a [u8]) -> Result<T, Error> {
    serde_json::from_slice(json)
        .map_err(|_| Error::SerdeError(serde::de::Error::custom("unexpected content")))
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
    let mut bytes = body(client, path).await?;
    loop {
        let page: Page<'_> = decode(bytes.expose())?;
        // The server encodes the next page while this one is decoded.
        let next = filled(&page.metadata["continue"]).map(|token| {
            let (client, mut next) = (client.clone(), format!("{path}&continue="));
            percent_encode(token, &mut next);
            AbortOnDropHandle::new(tokio::spawn(async move { body(&client, &next).await }))
        });
        for item in page.items.unwrap_or_default() {
            visit(decode(item.get().as_bytes())?);
        }
        let Some(next) = next else { return Ok(()) };
        bytes = next.await.map_err(|error| Error::Service(error.into()))??;
    }
}

/// Like [`each`], with one object in memory instead of two pages. The server cannot work ahead meanwhile.
async fn streamed(
    client: &Client,
    path: &str,
    visit: &mut (dyn FnMut(SecretBytes) -> Result<(), Error> + Send),
) -> Result<(), Error> {
    let mut next = path.to_owned();
    loop {
        let request = http::Request::get(next).body(Vec::new()).map_err(Error::HttpError)?;
        let (mut body, mut splitter) = (Box::pin(client.request_stream(request).await?), Splitter::default());
        while let mut chunk @ [_, ..] = body.fill_buf().await.map_err(|it| Error::Service(it.into()))? {
            let length = chunk.len();
            std::iter::from_fn(|| splitter.next(&mut chunk)).try_for_each(&mut *visit)?;
            body.consume_unpin(length);
        }
        let Page { metadata, .. } = decode(splitter.finish().expose())?;
        let Some(token) = filled(&metadata["continue"]) else { return Ok(()) };
        next = format!("{path}&continue=");
        percent_encode(token, &mut next);
    }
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
    let mut visit = |item: SecretBytes| decode(item.expose()).map(&mut *visit);
    let mut searches = Vec::new();
    while let Some(namespace) = scope.next(resource, &searches) {
        let path = format!("{}?{PAGED}{filter}", resource.path(namespace, "", ""));
        searches.push(Search::new(name, namespace, streamed(client, &path, &mut visit).await));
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
