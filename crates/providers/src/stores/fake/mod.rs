//! `fake`: values from the store's own spec, and pushed values held in memory.

mod pushed;

use std::sync::Arc;

use async_trait::async_trait;
use coffer_types::SecretBytes;
use pushed::Pushed;
use schemars::JsonSchema;
use serde::Deserialize;

use crate::contract::{
    Address, Calls, Capabilities, Clients, Destination, Document, Evidence, Find, Found, Maintenance,
    NameFilter, Operation, PropertyRoot, ProviderContext, ProviderError, Push, PushRef, RemoteKey, RemoteRef,
    Scope, SecretMap, SecretWriter, SecretsClient, Selectors, StoreBackend, Support, Tested, Validation,
    Witness, config,
};
use crate::pattern::NamePattern;
use crate::stores::location::backend;
use crate::{json, property, strategies};

/// The `fake` provider.
#[derive(Debug, Default)]
pub struct Fake;

/// Serves fixed values, for tests and examples.
#[derive(Deserialize, JsonSchema, Default)]
#[serde(default, rename_all = "camelCase")]
#[schemars(extend("required" = ["data"]))]
pub struct Spec {
    /// The secrets of the store.
    data: Vec<Entry>,
    /// The result of validating the store: 0 is ready, 1 is unknown and 2 is an error.
    validation_result: i64,
}

// No `Debug`: the value is a secret.
#[derive(Deserialize, JsonSchema, Default)]
#[serde(default)]
#[schemars(extend("required" = ["key", "value"]))]
struct Entry {
    /// The remote key.
    key: String,
    /// The value.
    value: String,
    /// The version that a reference must name to get this value.
    version: String,
}

#[async_trait]
impl StoreBackend for Fake {
    const KEY: &'static str = "fake";
    const CAPABILITIES: Capabilities = Capabilities::ReadWrite;
    const SELECTORS: &'static [Selectors] =
        &[Selectors { metadata: Support::Rejected, tags: Support::Rejected, ..Selectors::ALL }];
    const MAINTENANCE: Maintenance = Maintenance::NotMaintained;
    const HAS_SERVER: bool = false;
    const OPERATIONS: &'static [Operation] = &[Operation::Read, Operation::Find, Operation::Push];
    const ABSENCE: Evidence = Evidence::Listing;
    const TESTED: Tested =
        Tested { witness: Witness::Local, details: "the behaviour suite; no server is involved." };
    type Spec = Spec;

    fn validate(spec: &Spec, _: &Scope) -> Result<Vec<String>, ProviderError> {
        for (index, entry) in spec.data.iter().enumerate() {
            if entry.key.is_empty() {
                return Err(ProviderError::config(format!("key must be set in data {index}")));
            }
            if entry.value.is_empty() {
                return Err(ProviderError::config(format!("at least one value must be set in data {index}")));
            }
        }
        Ok(Vec::new())
    }

    async fn build(spec: Spec, context: &ProviderContext) -> Result<Clients, ProviderError> {
        let namespace = if context.is_cluster_store() { "" } else { context.namespace(None)? };
        let entries = spec.data.into_iter().map(|entry| Stored {
            key: entry.key,
            version: entry.version,
            value: SecretBytes::from(entry.value),
        });
        Ok(Clients::read_write(Client {
            pushed: Pushed { namespace: namespace.to_owned(), store: context.store_name().to_owned() },
            entries: entries.collect(),
            validation: spec.validation_result,
            calls: context.calls().clone(),
        }))
    }

    fn filter_names(find: &Find) -> NameFilter<'_> {
        NameFilter::of(find)
    }
}

struct Stored {
    key: String,
    version: String,
    value: SecretBytes,
}

struct Client {
    entries: Vec<Stored>,
    pushed: Pushed,
    validation: i64,
    calls: Arc<dyn Calls>,
}

impl Client {
    fn observed<T>(&self, call: &'static str, result: Result<T, ProviderError>) -> Result<T, ProviderError> {
        self.calls.observe("Fake", call, result.is_ok());
        result
    }
}

#[async_trait]
impl SecretsClient for Client {
    async fn fetch(&self, remote: &RemoteKey) -> Result<Document, ProviderError> {
        // The last of several equal entries counts, as in upstream's map.
        let entry = self
            .entries
            .iter()
            .rev()
            .find(|entry| entry.key == remote.key && entry.version == remote.version);
        let found = entry
            .map(|entry| Document::new(entry.value.clone()).with_version(entry.version.as_str()))
            .or_else(|| self.pushed.get(&remote.key).filter(|_| remote.version.is_empty()).map(Document::new))
            .ok_or_else(ProviderError::not_found);
        self.observed("GetSecret", found)
    }

    fn value(&self, document: &Document, remote: &RemoteRef) -> Result<SecretBytes, ProviderError> {
        if remote.property.is_empty() {
            return Ok((*document.content).clone());
        }
        property::require(document.text()?, &remote.property, ProviderError::not_found).map(Into::into)
    }

    fn map(&self, document: &Document, remote: &RemoteRef) -> Result<SecretMap, ProviderError> {
        let whole = self.value(document, remote)?;
        let text = std::str::from_utf8(whole.expose()).unwrap_or_default();
        let members = json::members(text)
            .ok_or_else(|| ProviderError::config("unable to unmarshal secret: invalid JSON format"))?;
        Ok(members.into_iter().map(|(key, value)| (key, json::raw_bytes(value))).collect())
    }

    fn property_root(&self) -> PropertyRoot {
        PropertyRoot::Document
    }

    async fn get_all_secrets(&self, find: &Find) -> Result<SecretMap, ProviderError> {
        let found = self.find(find).await;
        self.observed("GetAllSecrets", found)
    }

    async fn current_version(&self, key: &str) -> Result<Option<String>, ProviderError> {
        let versions =
            self.entries.iter().filter(|entry| entry.key == key).map(|entry| entry.version.as_str());
        let newest =
            versions.max().or_else(|| self.pushed.get(key).map(|_| "")).ok_or_else(ProviderError::not_found);
        let newest = newest.map(|version| (!version.is_empty()).then(|| version.to_owned()));
        self.observed("GetSecret", newest)
    }

    async fn validate(&self) -> Result<Validation, ProviderError> {
        match self.validation {
            0 => Ok(Validation::Ready),
            1 => Ok(Validation::Undetermined("unable to validate".to_owned())),
            _ => Err(ProviderError::config("unable to validate")),
        }
    }
}

#[async_trait]
impl SecretWriter for Client {
    fn recognizes_values(&self) -> bool {
        true
    }

    async fn push(&self, push: &Push<'_>) -> Result<(), ProviderError> {
        if self.is_in_spec(&push.remote.key) {
            return Err(config("key already exists"));
        }
        self.pushed.insert(&push.remote.key, push.bytes()?)
    }

    /// Deletes nothing, as in ESO.
    async fn delete(&self, _: &PushRef) -> Result<(), ProviderError> {
        Ok(())
    }

    async fn exists(&self, remote: &PushRef) -> Result<bool, ProviderError> {
        Ok(self.is_in_spec(&remote.key) || self.pushed.get(&remote.key).is_some())
    }

    async fn address_of(&self, destination: &Destination) -> Result<Address, ProviderError> {
        let Pushed { namespace, store } = &self.pushed;
        let backend = backend("fake", "", &[("namespace", namespace), ("store", store)]);
        Ok(Address::new(backend, &destination.remote.key, ""))
    }

    /// Reports what is already at the destination of `push`. Only pushes write the values that are not in the spec, so
    /// those count as tagged by a push.
    async fn inspect(&self, push: &Push<'_>) -> Result<Found, ProviderError> {
        if self.is_in_spec(&push.remote.key) {
            return Ok(Found::Foreign);
        }
        let stored = self.pushed.get(&push.remote.key);
        Ok(Found::by_value(push, stored.as_ref().map(SecretBytes::expose)).with_marker(true))
    }
}

impl Client {
    fn is_in_spec(&self, key: &str) -> bool {
        self.entries.iter().any(|entry| entry.key == key && entry.version.is_empty())
    }

    async fn find(&self, find: &Find) -> Result<SecretMap, ProviderError> {
        let Some(pattern) = &find.name else {
            return Err(ProviderError::config(
                "unsupported find operator: only name is supported".to_owned(),
            ));
        };
        let pattern = NamePattern::new(pattern).await?;
        let mut newest: std::collections::BTreeMap<&str, &Stored> = std::collections::BTreeMap::new();
        for entry in &self.entries {
            if !find.is_in_path(&entry.key) || !pattern.matches(&entry.key).await? {
                continue;
            }
            let kept = newest.entry(&entry.key).or_insert(entry);
            if kept.version <= entry.version {
                *kept = entry;
            }
        }
        let mut map = SecretMap::new();
        for key in pattern
            .select(Vec::from_iter(self.pushed.keys().into_iter().filter(|key| find.is_in_path(key))))
            .await?
        {
            map.extend(self.pushed.get(&key).map(|value| (key, value)));
        }
        map.extend(newest.into_iter().map(|(key, entry)| (key.to_owned(), entry.value.clone())));
        strategies::convert_keys(&find.conversion, map).map_err(ProviderError::config)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use super::*;
    use crate::contract::FailureKind;

    #[derive(Default)]
    struct Count(AtomicUsize);

    impl Calls for Count {
        fn observe(&self, _: &'static str, _: &'static str, _: bool) {
            self.0.fetch_add(1, Ordering::SeqCst);
        }
    }

    fn client(calls: Arc<Count>) -> Client {
        let stored = |key: &str, version: &str, value: &str| Stored {
            key: key.to_owned(),
            version: version.to_owned(),
            value: SecretBytes::from(value.to_owned()),
        };
        let entries = vec![
            stored("/foo", "", "bar"),
            stored("/foo", "v2", "newer"),
            stored("/json", "", r#"{"a":"x","n": 1.50,"o":{"k": [1]}}"#),
            stored("/json", "", r#"{"a":"y","n": 1.50,"o":{"k": [1]}}"#),
        ];
        Client { entries, pushed: Pushed::default(), validation: 0, calls }
    }

    fn reference(key: &str, version: &str, property: &str) -> RemoteRef {
        let remote = RemoteKey { key: key.to_owned(), version: version.to_owned(), metadata: false };
        RemoteRef { remote, property: property.to_owned() }
    }

    fn shown(bytes: &SecretBytes) -> String {
        String::from_utf8(bytes.expose().to_vec()).unwrap()
    }

    #[test]
    fn a_specification_of_another_form_is_refused() {
        let scope = Scope { cluster: true, store: String::new(), namespace: String::new() };
        let result = crate::contract::Provider::check(&Fake, &serde_json::json!({"data": 1}), &scope);
        assert_eq!(result, Err(config("invalid fake provider: data: expected a sequence")));
    }

    #[tokio::test]
    async fn values() {
        let calls = Arc::new(Count::default());
        let client = client(calls.clone());
        let cases = [
            ("/foo", "", "", Ok("bar")),
            ("/foo", "v2", "", Ok("newer")),
            ("/foo", "v3", "", Err(ProviderError::not_found())),
            ("/absent", "", "", Err(ProviderError::not_found())),
            ("/json", "", "a", Ok("y")),
            ("/json", "", "o", Ok(r#"{"k": [1]}"#)),
            ("/json", "", "absent", Err(ProviderError::not_found())),
        ];
        for (key, version, property, expected) in cases {
            let found = client.get_secret(&reference(key, version, property)).await;
            assert_eq!(
                found.map(|value| shown(&value)),
                expected.map(str::to_owned),
                "{key} {version} {property}"
            );
        }
        assert_eq!(calls.0.load(Ordering::SeqCst), 7, "every read is counted");
    }

    #[tokio::test]
    async fn an_entry_has_the_version_that_it_names() {
        let client = client(Arc::default());
        for (key, version, expected) in [("/foo", "", ""), ("/foo", "v2", "v2"), ("/json", "", "")] {
            let document = client.fetch(&reference(key, version, "").remote).await.unwrap();
            assert_eq!(document.version, expected, "{key} {version}");
        }
    }

    #[tokio::test]
    async fn the_current_version_is_the_newest() {
        let client = client(Arc::default());
        let cases =
            [("/foo", Ok(Some("v2"))), ("/json", Ok(None)), ("/absent", Err(ProviderError::not_found()))];
        for (key, expected) in cases {
            let expected = expected.map(|version| version.map(str::to_owned));
            assert_eq!(client.current_version(key).await, expected, "{key}");
        }
    }

    #[tokio::test]
    async fn maps_keep_raw_json() {
        let client = client(Arc::default());
        let map = client.get_secret_map(&reference("/json", "", "")).await.unwrap();
        let map: Vec<String> = map.iter().map(|(key, value)| format!("{key}={}", shown(value))).collect();
        assert_eq!(map, ["a=y", "n=1.50", r#"o={"k": [1]}"#]);
        assert!(matches!(
            client.get_secret_map(&reference("/foo", "", "")).await,
            Err(ProviderError { kind: FailureKind::Config, message: text, .. }) if text == "unable to unmarshal secret: invalid JSON format"
        ));
    }

    #[tokio::test]
    async fn find_takes_the_newest_version() {
        let client = client(Arc::default());
        let find = Find { name: Some("^/foo".to_owned()), ..Find::default() };
        let found = client.get_all_secrets(&find).await.unwrap();
        assert_eq!(
            found.iter().map(|(key, value)| (key.as_str(), shown(value))).collect::<Vec<_>>(),
            [("_foo", "newer".to_owned())]
        );
        assert!(client.get_all_secrets(&Find::default()).await.is_err());
        let bad = Find { name: Some("(".to_owned()), ..Find::default() };
        assert!(client.get_all_secrets(&bad).await.is_err());
    }
}
