//! Comparing the reads of a store with the changes that a cloud announces.
//!
//! If a read and a change cannot be compared, they count as matching, because a needless refresh costs only one
//! read.

use super::Find;
use crate::pattern::may_match;

/// The cloud service that has sent a notification of a changed secret. An empty region, project or vault matches any
/// store.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum EventSource {
    /// AWS Secrets Manager.
    SecretsManager {
        /// The AWS region of the secret.
        region: String,
    },
    /// AWS Parameter Store.
    ParameterStore {
        /// The AWS region of the parameter.
        region: String,
    },
    /// Google Cloud Secret Manager.
    Google {
        /// The project's number or ID.
        project: String,
        /// The region, or "" for a global secret.
        location: String,
    },
    /// Azure Key Vault.
    KeyVault {
        /// The vault's name.
        vault: String,
        /// The prefix of a remote key: `secret`, `cert` or `key`.
        kind: &'static str,
    },
}

/// What an entry of an ExternalSecret reads, for deciding whether a cloud's notification of a changed secret concerns
/// it.
#[derive(Debug, Clone, Copy)]
pub enum Read<'a> {
    /// One remote key.
    Key(&'a str),
    /// A `dataFrom.find` search.
    Find(&'a Find),
}

/// The names that a `dataFrom.find` search may return, for deciding whether a cloud's notification of a changed secret
/// concerns it. The default admits every name. Notifications have no tags, so none are compared.
#[derive(Debug, Clone, Copy, Default)]
pub struct NameFilter<'a> {
    /// The start of the name. Leading slashes are ignored.
    pub path: Option<&'a str>,
    /// A regular expression on the name.
    pub pattern: Option<&'a str>,
    /// Whether the pattern sees only what follows the path.
    pub is_relative: bool,
}

impl<'a> NameFilter<'a> {
    /// The filter of a store whose `path` is a prefix, and whose `name` is a pattern on the whole name.
    pub fn of(find: &'a Find) -> Self {
        Self { path: find.path.as_deref(), pattern: find.name.as_deref(), is_relative: false }
    }

    /// Whether the search may return one of `names`. With an invalid pattern, it returns none.
    pub fn admits_any(&self, names: &[&str]) -> bool {
        let path = self.path.unwrap_or_default().trim_start_matches('/');
        let subjects = Vec::from_iter(names.iter().filter_map(|name| {
            let rest = name.trim_start_matches('/').strip_prefix(path)?;
            Some(if self.is_relative { rest.trim_start_matches('/') } else { *name })
        }));
        !subjects.is_empty() && self.pattern.is_none_or(|pattern| may_match(pattern, &subjects))
    }
}

/// Whether a store and a change notification may mean the same region, project or vault. An empty value matches
/// anything.
pub(crate) fn agree(one: &str, other: &str) -> bool {
    one.is_empty() || other.is_empty() || one == other
}
