//! The namespaces that a search covers. Pure.

use coffer_runtime::api::Resource;

use crate::{Options, Search, SearchResult};

pub(crate) struct Scope<'a> {
    /// Those of the traced Secrets, which are listed if all at once may not be.
    homes: Vec<&'a str>,
    /// See [`Options::searched_namespaces`].
    limit: &'a [String],
}

impl<'a> Scope<'a> {
    pub(crate) fn new(homes: impl IntoIterator<Item = &'a str>, limit: &'a [String]) -> Self {
        Self { homes: homes.into_iter().filter(|it| !it.is_empty()).collect(), limit }
    }

    pub(crate) fn of(home: &'a str, options: &'a Options) -> Self {
        Self::new([home], &options.searched_namespaces)
    }

    /// The namespace in which to list `resource` after the lists that are `done`. "" stands for all.
    pub(crate) fn next(&self, resource: &Resource, done: &[Search]) -> Option<&'a str> {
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
    pub(crate) fn covers(&self, list: &Search) -> bool {
        self.limit.is_empty() || !list.namespace.is_empty() || list.result != SearchResult::Forbidden
    }
}
