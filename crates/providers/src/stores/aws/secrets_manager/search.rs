//! `find` in Secrets Manager.
//!
//! AWS treats the key and the value of a tag as two independent prefixes, so `service: shop` also finds
//! `service=shop-admin`. Only a list shows the tags, so it decides which secrets a search by tags may deliver.

use std::collections::BTreeSet;

use serde_json::{Value as Json, json};

use super::{SecretsManager, payload, secret_name};
use crate::budget::{Found, Listing};
use crate::contract::{Find, ProviderError, Result, SecretMap};
use crate::pattern::NamePattern;
use crate::stores::aws::tags;
use crate::stores::cloud::{self, list, string};

/// The error codes of `BatchGetSecretValue` for which a search leaves the secret out, because they last. Any other
/// would drop its key only for a while, and so fails the search.
const EXCLUDED: [&str; 3] = ["AccessDeniedException", "ResourceNotFoundException", "InvalidRequestException"];

impl SecretsManager {
    pub(super) async fn find(&self, find: &Find) -> Result<SecretMap> {
        cloud::require_criteria(find)?;
        let pattern = NamePattern::of(find).await?;
        // The same choice of actions as in ESO, so that existing IAM policies suffice. AWS requires the permission to list
        // for a batch with filters too.
        if find.path.is_none() && find.name.is_some() {
            let names = pattern.select(self.list_secrets(find).await?).await?;
            return cloud::read_all(names, |name| self.read(name, "")).await;
        }
        let tagged = if find.tags.is_empty() { None } else { Some(self.list_secrets(find).await?) };
        self.read_batches(find, &pattern, tagged.as_ref()).await
    }

    /// The names of the secrets below the path of `find` that have exactly its tags.
    async fn list_secrets(&self, find: &Find) -> Result<BTreeSet<String>> {
        let mut names = BTreeSet::new();
        let mut listing = Listing::default();
        let mut pages = self.api.pages("ListSecrets", filters(find), "SecretList");
        while let Some(page) = pages.next().await? {
            for secret in list(&page, "SecretList")?.iter().filter(|secret| has_tags(secret, find)) {
                names.insert(listing.name(string(secret, "Name")?)?);
            }
        }
        Ok(names)
    }

    /// Reads the secrets that match `pattern` and, if the search has tags, are among the `tagged`.
    async fn read_batches(
        &self,
        find: &Find,
        pattern: &NamePattern,
        tagged: Option<&BTreeSet<String>>,
    ) -> Result<SecretMap> {
        let is_tagged = |name: &str| tagged.is_none_or(|names| names.contains(name));
        let mut found = Found::default();
        let mut pages = self.api.pages("BatchGetSecretValue", filters(find), "SecretValues");
        while let Some(page) = pages.next().await? {
            for failure in list(&page, "Errors").unwrap_or_default() {
                let (code, id) = (string(failure, "ErrorCode")?, string(failure, "SecretId")?);
                let name = secret_name(id);
                if !EXCLUDED.contains(&code) && is_tagged(name) && pattern.matches(name).await? {
                    return Err(ProviderError::retryable(format!(
                        "BatchGetSecretValue: {code:.64} for {id:.600}"
                    )));
                }
            }
            for secret in list(&page, "SecretValues")? {
                let name = string(secret, "Name")?;
                if is_tagged(name) && pattern.matches(name).await? {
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
