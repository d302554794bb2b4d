//! Reading and finding Secrets.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use async_trait::async_trait;
use coffer_types::{SecretBytes, names};
use serde_json::{Value as Json, json};

use super::api::{Api, PAGE_SIZE, ReviewError, name_segment};
use super::secret::{Secret, Strings, resource_version};
use crate::budget::{Budget, Found};
use crate::client::Method;
use crate::contract::{
    Cause, Document, FailureKind, Find, PropertyRoot, ProviderError, RemoteKey, RemoteRef, Result, Search,
    SecretMap, SecretsClient, Validation, config,
};
use crate::pattern::NamePattern;
use crate::strategies;

const METADATA: &str = "application/json;as=PartialObjectMetadata;g=meta.k8s.io;v=v1";
/// The label selector that leaves out the Secrets that Coffer keeps for itself, such as copies of replaced values.
const NOT_INTERNAL: &str = "!coffer.dev/internal";
/// Decides how a search fetches its matching Secrets. With at most this many for each page of the list, it reads them
/// one by one, which transfers no unrelated Secret. With more, it lists them all.
const READS_PER_PAGE: usize = 3;

pub(super) struct Client {
    pub(super) api: Arc<Api>,
    pub(super) namespace: String,
}

#[async_trait]
impl SecretsClient for Client {
    async fn fetch(&self, remote: &RemoteKey) -> Result<Document> {
        let body = self.read(&self.namespace, &remote.key).await?;
        let version = resource_version(&body);
        Ok(Document::new(body).with_version(version))
    }

    fn value(&self, document: &Document, remote: &RemoteRef) -> Result<SecretBytes> {
        let secret = Secret::parse(&document.content)?;
        let key = &remote.remote.key;
        let property = &remote.property;
        let missing =
            |part| config(format!("property {property} does not exist in {part} of secret {key:?}")).absent();
        if remote.remote.metadata {
            secret.metadata_value(property, || missing("metadata"))
        } else {
            secret.data_value(property, || missing("data"))
        }
    }

    fn map(&self, document: &Document, remote: &RemoteRef) -> Result<SecretMap> {
        Secret::parse(&document.content)?.extract(remote)
    }

    fn property_root(&self) -> PropertyRoot {
        PropertyRoot::Member("data")
    }

    async fn get_all_secrets(&self, find: &Find) -> Result<SecretMap> {
        self.search(find).await.map(|search| search.values)
    }

    /// Returns the namespace's Secrets that match `find`, each as a JSON object of its values. Tags select by label.
    async fn search(&self, find: &Find) -> Result<Search> {
        if find.name.is_none() && find.tags.is_empty() {
            return Err(config("unexpected find operator: neither name nor tags are set"));
        }
        let pattern = NamePattern::of(find).await?;
        let path = secrets_path(&self.namespace)?;
        let selector = selector(&find.tags)?;
        let listed = self.api.list("ListSecrets", &path, "Secret", &selector).await;
        let listed = listed.map_err(|error| error.context("unable to list secrets"))?;
        let pages = listed.len().div_ceil(PAGE_SIZE);
        // The list has only metadata. `unread` collects the matching Secrets whose values are still to be fetched.
        let mut unread = BTreeSet::new();
        let mut secret_uids = BTreeMap::new();
        for secret in listed {
            if find.is_in_path(&secret.name) && pattern.matches(&secret.name).await? {
                secret_uids.insert((self.namespace.clone(), secret.name.clone()), secret.uid);
                unread.insert(secret.name);
            }
        }

        let mut found = Found::default();
        // With many matches, one full list takes fewer requests. Whatever it misses is read one by one below.
        if pages * READS_PER_PAGE < unread.len() {
            let request = self.api.request(Method::GET, &path).query("labelSelector", &selector);
            let keep = |secret: Secret| {
                let name = &secret.metadata.name;
                if unread.contains(name) {
                    found.insert(name.clone(), secret.to_json()?)?;
                    unread.remove(name);
                }
                Ok(())
            };
            match self.api.for_each("ListSecrets", request, &["SecretList"], keep).await {
                Err(error) if Budget::current().is_exhausted() => return Err(error),
                // A page of large Secrets can exceed the size limit of a response. The single reads then take over.
                Ok(()) | Err(ProviderError { kind: FailureKind::Retryable, .. }) => {}
                Err(error) => return Err(error),
            }
        }
        for name in unread {
            if let Some(secret) = self.get(&self.namespace, &name).await? {
                found.insert(name, secret.to_json()?)?;
            }
        }
        let values = strategies::convert_keys(&find.conversion, found.into_map()).map_err(config)?;
        Ok(Search { values, secret_uids })
    }

    async fn current_version(&self, key: &str) -> Result<Option<String>> {
        let request =
            self.api.request(Method::GET, &secret_path(&self.namespace, key)?).header("accept", METADATA);
        let response = self.api.send("GetSecret", request, &["PartialObjectMetadata", "Secret"]).await?;
        Ok(Some(resource_version(&response.body)).filter(|version| !version.is_empty()))
    }

    async fn validate(&self) -> Result<Validation> {
        match self.may_get_secrets().await {
            Ok(true) => Ok(Validation::Ready),
            Ok(false) => {
                let error = ProviderError::auth("client is not allowed to get secrets");
                Err(error.caused_by(Cause::Forbidden))
            }
            Err(ReviewError { error, is_unauthenticated: true }) => {
                Err(error.context("the API server rejects the store's credentials"))
            }
            Err(ReviewError { error, .. }) => {
                Ok(Validation::Undetermined(format!("could not verify if client is valid: {error}")))
            }
        }
    }
}

impl Client {
    pub(super) async fn get(&self, namespace: &str, name: &str) -> Result<Option<Secret>> {
        match self.read(namespace, name).await {
            Err(ProviderError { kind: FailureKind::NotFound, .. }) => Ok(None),
            body => Secret::parse(&body?).map(Some),
        }
    }

    async fn read(&self, namespace: &str, name: &str) -> Result<SecretBytes> {
        let request = self.api.request(Method::GET, &secret_path(namespace, name)?);
        Ok(self.api.send("GetSecret", request, &["Secret"]).await?.body)
    }

    async fn may_get_secrets(&self) -> Result<bool, ReviewError> {
        if allows(
            &self.api.review("CreateSelfSubjectRulesReview", json!({"namespace": self.namespace})).await?,
        ) {
            return Ok(true);
        }
        let attributes = json!({"namespace": self.namespace, "verb": "get", "resource": "secrets"});
        let review =
            self.api.review("CreateSelfSubjectAccessReview", json!({"resourceAttributes": attributes}));
        Ok(review.await?["status"]["allowed"] == true)
    }
}

pub(super) fn secrets_path(namespace: &str) -> Result<String> {
    Ok(format!("/api/v1/namespaces/{}/secrets", name_segment(namespace)?))
}

pub(super) fn secret_path(namespace: &str, name: &str) -> Result<String> {
    Ok(format!("{}/{}", secrets_path(namespace)?, name_segment(name)?))
}

fn selector(tags: &Strings) -> Result<String> {
    let mut terms = vec![NOT_INTERNAL.to_owned()];
    for (key, value) in tags {
        if let Some(problem) = [names::is_qualified_name(key), names::is_label_value(value)].concat().first()
        {
            return Err(config(format!("unable to validate selector tags: {key:?}: {problem}")));
        }
        terms.push(format!("{key}={value}"));
    }
    Ok(terms.join(","))
}

/// Whether the result of a SelfSubjectRulesReview allows `get` on Secrets.
fn allows(review: &Json) -> bool {
    let has = |rule: &Json, field: &str, wanted: &str| {
        rule[field].as_array().is_some_and(|list| list.iter().any(|item| item == wanted || item == "*"))
    };
    let rules = review["status"]["resourceRules"].as_array();
    rules.into_iter().flatten().any(|rule| {
        let groups = rule["apiGroups"].as_array();
        has(rule, "resources", "secrets")
            && has(rule, "verbs", "get")
            && (groups.is_none_or(Vec::is_empty) || has(rule, "apiGroups", ""))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rules_that_allow_reading() {
        let rule = |groups: Json, resources: &str, verb: &str| json!({"status": {"resourceRules": [{"apiGroups": groups, "resources": [resources], "verbs": [verb]}]}});
        let cases = [
            (rule(json!([""]), "secrets", "get"), true),
            (rule(json!(["*"]), "*", "*"), true),
            (rule(json!([]), "secrets", "get"), true),
            (rule(json!(["apps"]), "*", "*"), false),
            (rule(json!([""]), "secrets", "list"), false),
            (rule(json!([""]), "configmaps", "get"), false),
            (json!({}), false),
        ];
        for (review, expected) in cases {
            assert_eq!(allows(&review), expected, "{review}");
        }
    }
}
