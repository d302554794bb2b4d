//! The namespaces that a search covers. Pure.

use coffer_runtime::api::Resource;

use super::search::{Search, SearchResult};

pub struct Scope<'a> {
    /// Those of the traced Secrets, which are listed if all at once may not be.
    homes: Vec<&'a str>,
    /// The only namespaces that are listed, or none for all.
    limit: &'a [String],
}

impl<'a> Scope<'a> {
    pub fn new(homes: impl IntoIterator<Item = &'a str>, limit: &'a [String]) -> Self {
        Self { homes: homes.into_iter().filter(|it| !it.is_empty()).collect(), limit }
    }

    /// The namespace in which to list `resource` after the lists that are `done`. "" stands for all.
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

    /// Whether a list is part of the search. A limited one needs no permission for the whole cluster.
    pub fn covers(&self, list: &Search) -> bool {
        self.limit.is_empty() || !list.namespace.is_empty() || list.result != SearchResult::Forbidden
    }
}
