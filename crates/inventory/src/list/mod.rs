//! Paged lists, with at most two pages and one decoded object in memory at a time.

mod scope;
mod search;

use std::collections::BTreeSet;

use coffer_model::json::{items, string};
use coffer_runtime::api::Resource;
use coffer_runtime::pages::{Pages, decode};
use coffer_types::SecretBytes;
use coffer_types::time::Timestamp;
use jiff::fmt::rfc2822::DateTimeParser;
use kube::{Client, Error};
use serde::de::DeserializeOwned;
use serde_json::Value as Json;

pub use self::scope::Scope;
pub use self::search::{Search, SearchResult, failed, unsearched};

/// The query parameter that limits a page to kubectl's default size.
pub const PAGED: &str = "limit=500";

/// Sends a GET request for `path`, and returns the response's body.
pub async fn body(client: &Client, path: &str) -> Result<SecretBytes, Error> {
    let request = http::Request::get(path).body(Vec::new()).map_err(Error::HttpError)?;
    client.request_text(request).await.map(SecretBytes::from)
}

/// Reads and decodes the object at `path`.
pub async fn get<T: DeserializeOwned>(client: &Client, path: &str) -> Result<T, Error> {
    decode(body(client, path).await?.expose())
}

/// Passes every object of the list at `path` to `visit`, and follows the pages. `path` must include a `?`.
pub async fn each<T: DeserializeOwned>(
    client: &Client,
    path: &str,
    visit: &mut (dyn FnMut(T) + Send),
) -> Result<(), Error> {
    let mut visit = |item: &serde_json::value::RawValue| decode(item.get().as_bytes()).map(&mut *visit);
    Pages::new(client, path.to_owned()).read_ahead(&mut visit).await
}

/// Passes every object of `pages` to `visit`, with only one object in memory. Unlike with [`each`], the server cannot
/// prepare the next page meanwhile.
async fn streamed<T: DeserializeOwned>(
    mut pages: Pages,
    visit: &mut (dyn FnMut(T) + Send),
) -> Result<(), Error> {
    while let Some(object) = pages.next().await? {
        visit(object);
    }
    Ok(())
}

/// Lists `resource` in the whole `scope`, passes each object to `visit`, and returns the outcome of each request.
///
/// `name` is the resource's name in those outcomes. `filter` is appended to the query, so it is empty or starts
/// with `&`.
pub async fn everywhere<T: DeserializeOwned>(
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

/// The API server's time and API groups, where it reports them.
#[derive(Default)]
pub(crate) struct Discovery {
    pub now: Option<Timestamp>,
    groups: Option<BTreeSet<String>>,
}

impl Discovery {
    pub(crate) async fn read(client: &Client) -> Option<Self> {
        let response = client.send(http::Request::get("/apis").body(Vec::new().into()).ok()?).await.ok()?;
        let date = response.headers().get(http::header::DATE);
        let now = date.and_then(|date| DateTimeParser::new().parse_timestamp(date.as_bytes()).ok());
        let list: Json = decode(&response.into_body().collect_bytes().await.ok()?).ok()?;
        let names = |groups| items(groups).iter().map(|group| string(&group["name"]).to_owned()).collect();
        Some(Self { now, groups: list.get("groups").map(names) })
    }

    /// Whether discovery shows that the cluster does not serve the API `group`. A list cannot show that if RBAC
    /// denies it, because authorization precedes the lookup of the resource.
    pub(crate) fn lacks(&self, group: &str) -> bool {
        !group.is_empty() && self.groups.as_ref().is_some_and(|groups| !groups.contains(group))
    }
}
