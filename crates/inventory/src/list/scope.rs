//! The namespaces that a search covers. Pure.

use coffer_runtime::api::Resource;

use super::search::{Search, SearchResult};

/// Chooses the namespaces in which a resource is listed, one request after another.
pub struct Scope<'a> {
    /// The namespaces of the traced Secrets. They are listed one by one if the cluster-wide list is forbidden.
    homes: Vec<&'a str>,
    /// The only namespaces that are listed. If it is empty, all are.
    limit: &'a [String],
}

impl<'a> Scope<'a> {
    pub fn new(homes: impl IntoIterator<Item = &'a str>, limit: &'a [String]) -> Self {
        Self { homes: homes.into_iter().filter(|it| !it.is_empty()).collect(), limit }
    }

    /// The namespace in which to list `resource` after the lists that are `done`, or `None` if no list is left. An
    /// empty name stands for all namespaces.
    pub fn next(&self, resource: &Resource, done: &[Search]) -> Option<&'a str> {
        match done {
            _ if resource.namespaced && !self.limit.is_empty() => {
                self.limit.get(done.len()).map(String::as_str)
            }
            [] => Some(""),
            [all, rest @ ..] if resource.namespaced && all.result == SearchResult::Forbidden => {
                self.homes.get(rest.len()).copied()
            }
            _ => None,
        }
    }

    /// Whether the outcome of `list` belongs in the report. A search that is limited to some namespaces needs no
    /// cluster-wide permission, so it leaves out a forbidden cluster-wide list.
    pub fn covers(&self, list: &Search) -> bool {
        self.limit.is_empty() || !list.namespace.is_empty() || list.result != SearchResult::Forbidden
    }
}
