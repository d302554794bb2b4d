//! The result of a `find`, and where it may differ from what its manifest seems to say.

use std::collections::BTreeMap;

use super::{Find, SecretMap};

/// What a search has found.
#[derive(Default)]
pub struct Search {
    /// The values by key.
    pub values: SecretMap,
    /// Warnings that the values may include more than the author of the search expects. They contain no secret.
    pub warnings: Vec<String>,
    /// The UIDs of the Kubernetes Secrets among the values, by namespace and name. The key of each is its name.
    pub secret_uids: BTreeMap<(String, String), String>,
}

impl Search {
    /// Wraps the `values` that a search has found, with a warning if the store has ignored its name or tags, as
    /// `criteria` says.
    pub(crate) fn new(values: SecretMap, find: &Find, criteria: Criteria) -> Self {
        Self {
            values,
            warnings: Vec::from_iter(criteria.warning(find).map(str::to_owned)),
            ..Self::default()
        }
    }
}

/// Which of a search's `name` and `tags` a store applies. ESO ignores the same ones, and users may depend on that.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Criteria {
    /// The store applies both the name and the tags of a search, or rejects the search.
    All,
    /// The store applies a search's tags only if it has no name.
    NameBeforeTags,
    /// The store applies a search's name only if it has no tags.
    TagsBeforeName,
    /// The store ignores a search's tags.
    OnlyName,
}

impl Criteria {
    fn warning(self, find: &Find) -> Option<&'static str> {
        let has_name = find.name.is_some();
        match self {
            _ if find.tags.is_empty() => None,
            Self::NameBeforeTags if has_name => Some(
                "this store ignores tags beside a name, so secrets without those tags are delivered too; \
                 remove one of the two",
            ),
            Self::TagsBeforeName if has_name => Some(
                "this store ignores a name beside tags, so secrets with other names are delivered too; \
                 remove one of the two",
            ),
            Self::OnlyName => Some(
                "this store ignores tags, so secrets without those tags are delivered too; select by name",
            ),
            _ => None,
        }
    }
}
