//! `find` in Secrets Manager.
//!
//! AWS treats the key and the value of a tag as two independent prefixes, so `service: shop` also finds
//! `service=shop-admin`. ESO delivers such secrets, and users may depend on them, so they only get a warning.

use std::collections::{BTreeSet, HashSet};
use std::hash::{BuildHasher as _, RandomState};
use std::sync::{Mutex, MutexGuard, PoisonError};

use serde_json::{Value as Json, json};

use super::{SecretsManager, payload, secret_name};
use crate::budget::{Budget, Found, Listing};
use crate::contract::{FailureKind, Find, ProviderError, Result, Search, SecretMap};
use crate::pattern::NamePattern;
use crate::stores::aws::tags;
use crate::stores::cloud::{self, list, string};

/// The error codes of `BatchGetSecretValue` for which a search leaves the secret out, because they last. Any other
/// would drop its key only for a while, and so fails the search.
const EXCLUDED: [&str; 3] = ["AccessDeniedException", "ResourceNotFoundException", "InvalidRequestException"];
/// The most secrets that a warning names.
const MAX_NAMED: usize = 10;
/// How many searches by tags are remembered as needing no warning.
const MAX_CHECKED: usize = 4096;

/// Remembers the searches whose results all had exactly the requested tags, although AWS matches tags by prefix. While
/// one finds the same names, the extra list that checks this is skipped.
#[derive(Default)]
pub(super) struct Checked {
    hasher: RandomState,
    fingerprints: Mutex<HashSet<u64>>,
}

impl Checked {
    fn fingerprint(&self, find: &Find, values: &SecretMap) -> u64 {
        self.hasher.hash_one((find, Vec::from_iter(values.keys())))
    }

    fn fingerprints(&self) -> MutexGuard<'_, HashSet<u64>> {
        self.fingerprints.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn contains(&self, fingerprint: u64) -> bool {
        self.fingerprints().contains(&fingerprint)
    }

    fn insert(&self, fingerprint: u64) {
        let mut fingerprints = self.fingerprints();
        if MAX_CHECKED <= fingerprints.len() {
            fingerprints.clear();
        }
        fingerprints.insert(fingerprint);
    }
}

/// The names that a listing has returned.
#[derive(Default)]
struct Listed {
    names: Vec<String>,
    /// The names of the secrets that do not have exactly the tags of the search.
    inexact: BTreeSet<String>,
}

impl SecretsManager {
    pub(super) async fn find(&self, find: &Find) -> Result<Search> {
        cloud::require_criteria(find)?;
        let pattern = NamePattern::of(find).await?;

        // The same choice of actions as in ESO, so that existing IAM policies suffice.
        if find.path.is_none() && find.name.is_some() {
            let Listed { names, inexact } = self.list_secrets(find).await?;
            let values = cloud::read_all(pattern.select(names).await?, |name| self.read(name, "")).await?;
            return Ok(with_warning(values, &inexact));
        }

        let values = self.read_batches(find, &pattern).await?;
        let fingerprint = self.checked.fingerprint(find, &values);
        if find.tags.is_empty() || values.is_empty() || self.checked.contains(fingerprint) {
            return Ok(with_warning(values, &BTreeSet::new()));
        }
        // A batch has no tags. The list serves only the warning, so its failure withholds no value.
        let listed = match self.list_secrets(find).await {
            Err(error) if Budget::current().is_exhausted() => return Err(error),
            Err(ProviderError { kind: FailureKind::Retryable, .. }) => {
                return Ok(with_warning(values, &BTreeSet::new()));
            }
            result => result.unwrap_or_default(),
        };
        let search = with_warning(values, &listed.inexact);
        if search.warnings.is_empty() {
            self.checked.insert(fingerprint);
        }
        Ok(search)
    }

    async fn list_secrets(&self, find: &Find) -> Result<Listed> {
        let mut listed = Listed::default();
        let mut listing = Listing::default();
        let mut pages = self.api.pages("ListSecrets", filters(find), "SecretList");
        while let Some(page) = pages.next().await? {
            for secret in list(&page, "SecretList")? {
                let name = listing.name(string(secret, "Name")?)?;
                if !has_tags(secret, find) {
                    listed.inexact.insert(name.clone());
                }
                listed.names.push(name);
            }
        }
        Ok(listed)
    }

    async fn read_batches(&self, find: &Find, pattern: &NamePattern) -> Result<SecretMap> {
        let mut found = Found::default();
        let mut pages = self.api.pages("BatchGetSecretValue", filters(find), "SecretValues");
        while let Some(page) = pages.next().await? {
            for failure in list(&page, "Errors").unwrap_or_default() {
                let (code, id) = (string(failure, "ErrorCode")?, string(failure, "SecretId")?);
                if !EXCLUDED.contains(&code) && pattern.matches(secret_name(id)).await? {
                    return Err(ProviderError::retryable(format!(
                        "BatchGetSecretValue: {code:.64} for {id:.600}"
                    )));
                }
            }
            for secret in list(&page, "SecretValues")? {
                let name = string(secret, "Name")?;
                if pattern.matches(name).await? {
                    found.insert(name.to_owned(), payload(secret)?)?;
                }
            }
        }
        Ok(found.into_map())
    }
}

fn filters(find: &Find) -> Json {
    let tags = find.tags.iter().flat_map(|(key, value)| [("tag-key", key), ("tag-value", value)]);
    let filters = tags.chain(find.path.iter().map(|path| ("name", path)));
    json!({"Filters": filters.map(|(key, value)| json!({"Key": key, "Values": [value]})).collect::<Json>()})
}

/// Whether a listed secret has exactly the tags of `find`. AWS reads a leading `!` as a negation, which is deliberate.
fn has_tags(secret: &Json, find: &Find) -> bool {
    let own = tags::decode(&secret["Tags"]);
    let mut wanted = find.tags.iter().filter(|(key, value)| !key.starts_with('!') && !value.starts_with('!'));
    wanted.all(|(key, value)| own.get(key) == Some(value))
}

fn with_warning(values: SecretMap, inexact: &BTreeSet<String>) -> Search {
    let extra = Vec::from_iter(inexact.iter().filter(|it| values.contains_key(*it)).map(String::as_str));
    let mut search = Search { values, ..Search::default() };
    if extra.is_empty() {
        return search;
    }

    let (named, rest) = extra.split_at(extra.len().min(MAX_NAMED));
    let more = if rest.is_empty() { String::new() } else { format!(" and {} more", rest.len()) };
    search.warnings.push(format!(
        "AWS matches the key and the value of a tag as separate prefixes, so secrets with other tags are delivered \
         too: {}{more}. Add name.regexp to leave them out",
        named.join(", ")
    ));
    search
}
