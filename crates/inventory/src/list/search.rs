//! The outcome of each list request, so that a failed list is never taken for an empty one.

use coffer_runtime::api::ApiError;
use kube::Error;
use serde::Serialize;

/// The outcome of one list request.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
pub struct Search {
    /// The resource's plural name.
    pub resource: &'static str,
    /// The namespace, or "" for the whole cluster.
    pub namespace: String,
    /// The outcome.
    pub result: SearchResult,
    /// The error, or "".
    pub message: String,
}

/// The outcome of a [`Search`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum SearchResult {
    /// Every object was read.
    Searched,
    /// The cluster does not have the resource.
    NotInstalled,
    /// The caller may not list it.
    Forbidden,
    /// The list failed or is incomplete.
    #[default]
    Failed,
}

impl Search {
    pub fn new(resource: &'static str, namespace: &str, listed: Result<(), Error>) -> Self {
        Self::after(resource, namespace, listed.map_err(ApiError::from))
    }

    pub fn after(resource: &'static str, namespace: &str, listed: Result<(), ApiError>) -> Self {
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

/// The lists that ended in an error. Unlike a missing permission, that is not a scope which the caller chose.
pub fn failed(searched: &[Search]) -> impl Iterator<Item = &Search> {
    searched.iter().filter(|search| search.result == SearchResult::Failed)
}

/// The names of the resources whose lists are incomplete, for a message. If only the cluster-wide list has failed,
/// the name is followed by "in other namespaces".
pub fn unsearched(searched: &[Search]) -> Vec<String> {
    let resources = searched.chunk_by(|one, other| one.resource == other.resource);
    let incomplete =
        resources.filter(|attempts| attempts[0].is_incomplete()).map(|attempts| match attempts {
            [_, local] if !local.is_incomplete() => format!("{} in other namespaces", local.resource),
            _ => attempts[0].resource.to_owned(),
        });
    incomplete.collect()
}
