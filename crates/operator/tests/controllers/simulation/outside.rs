//! The simulated stores and generators of the scenario. They record each call that breaks an invariant.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use async_trait::async_trait;
use coffer_providers::contract::{
    Address, Capabilities, Clients, Destination, Document, Find, Found, Generated, Generator,
    GeneratorCapabilities, OpenSessions, Provider, ProviderContext, ProviderError, Push, PushRef, RemoteKey,
    RemoteRef, Revoke, Scope, SecretMap, SecretWriter, SecretsClient, Validation,
};
use coffer_types::SecretBytes;
use parking_lot::Mutex;
use serde_json::{Value as Json, json};

use super::faults::{Link, Mistake};
use crate::world::{SECRETS, data, encode};
use coffer_sim::api::{Fault, Server};

/// The backend that marks what the operator writes. Overwriting an unmarked secret in it is a violation.
pub(super) const MARKED: &str = "marked";
/// The backend that keeps no versions, so that the operator must copy a value before it replaces it.
const UNVERSIONED: &str = "other";
/// The key that a PushSecret in another cluster has written. It is foreign, but has the marker.
pub(super) const ELSEWHERE: &str = "elsewhere";

/// The value at one address of a backend.
#[derive(Debug, Default)]
pub(super) struct StoredValue {
    pub(super) value: String,
    /// Whether somebody other than the operator has written it.
    pub(super) foreign: bool,
    /// Whether a fault may have kept the operator from recording its first write to this address.
    pub(super) doubtful: bool,
}

/// The state of the stores and generators, and what the checks need to know about its history.
#[derive(Default)]
pub(super) struct Outside {
    pub(super) stored_values: BTreeMap<Address, StoredValue>,
    /// For each remote secret, the states that a reader has seen. A state maps properties to values.
    versions: BTreeMap<Address, Vec<Json>>,
    /// The addresses that the operator has first written since the last check.
    pub(super) created: Vec<Address>,
    /// The addresses that the PushSecrets want. It is empty while watches lag, because the operator cannot know
    /// them.
    pub(super) wanted: Vec<Address>,
    /// The tokens that are issued and not revoked.
    pub(super) live: BTreeSet<String>,
    /// Tokens whose issue the operator may not have been able to record.
    pub(super) doubtful: BTreeSet<String>,
    /// All tokens, in the order of their issue.
    pub(super) issued: Vec<String>,
    /// The number of generated passwords.
    passwords: u64,
    /// The generated values that no destination has received.
    undelivered: BTreeSet<String>,
    /// How often a person has requested a new pushed password.
    pub(super) requests: usize,
    /// The values that have replaced a pushed password. Each needs a request.
    replacements: BTreeSet<String>,
    pub(super) revoked: u64,
    pub(super) deleted: u64,
    /// The number of foreign values that the operator has overwritten.
    pub(super) displaced: u64,
    pub(super) violations: Vec<String>,
}

impl Outside {
    /// Checks that generated values are stored first (invariant 3), just before a destination receives `text`.
    pub(super) fn deliver(&mut self, api: &Server, text: &str) {
        for value in self.undelivered.extract_if(.., |value| text.contains(value)) {
            if !is_kept(api, "generated", &encode(&value)) {
                self.violations.push(format!("{value} was delivered before it was stored"));
            }
        }
    }

    /// Checks that `value` may replace `old`: a foreign value needs a copy or a version whose number the
    /// operator has read (invariant 2), and a password needs a trigger (invariant 4).
    fn displace(&mut self, api: &Server, at: &Address, old: &StoredValue, value: &str) {
        let versions = self.versions.get(&Address::new(&at.backend, &at.object, ""));
        let has_version = at.backend != UNVERSIONED
            && versions.is_some_and(|all| all.iter().any(|it| it[&at.part] == old.value));
        self.displaced += u64::from(old.foreign);
        if old.foreign && !has_version && !is_kept(api, "replaced", &old.value) {
            self.violations.push(format!("{at} was overwritten without a way back"));
        }

        if old.value.contains("password-")
            && old.value != value
            && self.replacements.insert(value.to_owned())
            && self.requests < self.replacements.len()
        {
            self.violations.push(format!("the password at {at} changed without a trigger"));
        }
    }

    /// Removes and returns the values whose addresses overlap `address`.
    fn remove(&mut self, address: &Address) -> Vec<(Address, StoredValue)> {
        self.stored_values.extract_if(.., |other, _| other.overlaps(address)).collect()
    }

    /// Returns whether `address` has a foreign value without the marker, in the backend that requires one.
    pub(super) fn is_unmarked(&self, address: &Address) -> bool {
        address.backend == MARKED
            && address.object != ELSEWHERE
            && self.stored_values.iter().any(|(at, stored)| stored.foreign && at.overlaps(address))
    }
}

/// Returns what one of the operator's own Secrets is for, such as "generated", or `None` for any other object.
pub(super) fn purpose(secret: &Json) -> Option<&str> {
    secret["metadata"]["labels"]["coffer.dev/internal"].as_str()
}

/// Returns whether one of the operator's own Secrets with the purpose `kind` contains `text`.
pub(super) fn is_kept(api: &Server, kind: &str, text: &str) -> bool {
    api.all(SECRETS).iter().any(|secret| {
        purpose(secret) == Some(kind) && data(secret).values().any(|value| value.contains(text))
    })
}

/// A provider or a generator, as one process reaches it.
#[derive(Clone)]
pub(super) struct Services {
    pub(super) link: Link,
    pub(super) outside: Arc<Mutex<Outside>>,
    pub(super) api: Arc<Server>,
    /// The kind of a generator, or a backend. Each backend is a provider of its own, so none is an alias of another.
    pub(super) backend: &'static str,
}

impl Services {
    /// Applies `effect` to the external state, subject to the fault that the link chooses for `backend`.
    async fn call<T>(
        &self,
        backend: &str,
        effect: impl FnOnce(&mut Outside) -> T,
    ) -> Result<T, ProviderError> {
        let fault = self.link.call(backend);
        let applies = matches!(fault, Fault::None | Fault::LoseResponse | Fault::Hang { applied: true });
        let result = applies.then(|| effect(&mut self.outside.lock()));
        if let Fault::Hang { .. } = fault {
            std::future::pending::<()>().await;
        }
        result.filter(|_| fault == Fault::None).ok_or_else(|| ProviderError::retryable("unavailable"))
    }
}

#[async_trait]
impl Generator for Services {
    async fn issue(&self, _: &ProviderContext) -> Result<Generated, ProviderError> {
        let issue = |outside: &mut Outside| {
            if self.backend == "Password" {
                outside.passwords += 1;
                let password = format!("password-{:06}", outside.passwords);
                outside.undelivered.insert(password.clone());
                return SecretMap::from([("value".to_owned(), password.into())]).into();
            }

            let token = format!("token-{:06}", outside.issued.len());
            outside.undelivered.insert(token.clone());
            outside.issued.push(token.clone());
            outside.live.insert(token.clone());
            Generated::with_state([("value".to_owned(), token.clone().into())].into(), json!(token))
        };
        self.call("tokens", issue).await
    }

    fn capabilities(&self) -> GeneratorCapabilities<'_> {
        GeneratorCapabilities { revoke: Some(self), ..GeneratorCapabilities::default() }
    }
}

#[async_trait]
impl Revoke for Services {
    /// Revokes a token, and checks that no Secret or store still has it (invariant 6).
    async fn revoke(
        &self,
        state: &Json,
        _sessions: OpenSessions,
        _: &ProviderContext,
    ) -> Result<(), ProviderError> {
        let token = state.as_str().unwrap();
        let revoke = |outside: &mut Outside| {
            let secrets = self.api.all(SECRETS).into_iter().filter(|secret| {
                purpose(secret).is_none() && data(secret).values().any(|value| value == token)
            });
            let secrets = secrets.map(|secret| format!("Secret {}", secret["metadata"]["name"]));
            let stored_values =
                outside.stored_values.iter().filter(|(_, stored)| stored.value == token && !stored.doubtful);
            let holders: Vec<String> =
                secrets.chain(stored_values.map(|(address, _)| address.to_string())).collect();
            outside
                .violations
                .extend(holders.iter().map(|holder| format!("{token} was revoked while {holder} had it")));
            outside.revoked += u64::from(outside.live.remove(token));
        };
        self.call("tokens", revoke).await
    }
}

#[async_trait]
impl Provider for Services {
    fn key(&self) -> &'static str {
        self.backend
    }

    fn capabilities(&self) -> Capabilities {
        Capabilities::ReadWrite
    }

    fn requires_marker(&self, _: &Address) -> bool {
        self.backend == MARKED
    }

    fn check(&self, _: &Json, _: &Scope) -> Result<Vec<String>, ProviderError> {
        Ok(Vec::new())
    }

    async fn open(&self, spec: &Json, _: &ProviderContext) -> Result<Clients, ProviderError> {
        let store = spec["name"].as_str().unwrap().to_owned();
        Ok(Clients::read_write(Client { services: self.clone(), backend: self.backend.to_owned(), store }))
    }
}

struct Client {
    services: Services,
    backend: String,
    store: String,
}

impl Client {
    fn locate(&self, remote: &PushRef) -> Address {
        Address::new(&self.backend, &remote.key, &remote.property)
    }
}

/// Returns the value that `push` writes, or `None` if its source lacks the key.
fn text(push: &Push<'_>) -> Option<String> {
    push.value().ok().map(|value| String::from_utf8(value.expose().to_vec()).unwrap())
}

#[async_trait]
impl SecretWriter for Client {
    fn recognizes_values(&self) -> bool {
        true
    }

    fn version_prefix(&self) -> Option<&'static str> {
        (self.backend != UNVERSIONED).then_some("")
    }

    async fn address_of(&self, destination: &Destination) -> Result<Address, ProviderError> {
        let mut address = self.locate(&destination.remote);
        if self.services.link.mistake == Some(Mistake::ComparesStoreNames) {
            address.object += &self.store;
        }
        Ok(address)
    }

    async fn inspect(&self, push: &Push<'_>) -> Result<Found, ProviderError> {
        let address = self.locate(push.remote);
        let inspect = |outside: &mut Outside| {
            let stored_values: Vec<_> =
                outside.stored_values.iter().filter(|(other, _)| other.overlaps(&address)).collect();
            let equal = stored_values
                .iter()
                .all(|(other, stored)| **other == address && Some(&stored.value) == text(push).as_ref());
            match self.backend == MARKED {
                _ if stored_values.is_empty()
                    || self.services.link.mistake == Some(Mistake::SkipsInspection) =>
                {
                    Found::Absent
                }
                true if !outside.is_unmarked(&address) => Found::Marked { equal },
                false if equal => Found::Equal,
                _ => Found::Foreign,
            }
        };
        self.services.call(&self.backend, inspect).await
    }

    async fn push(&self, push: &Push<'_>) -> Result<(), ProviderError> {
        let address = self.locate(push.remote);
        let value = text(push).unwrap();
        let api = &self.services.api;
        let write = |outside: &mut Outside| {
            let doubtful = outside
                .stored_values
                .get(&address)
                .filter(|stored| !stored.foreign)
                .map(|stored| stored.doubtful);
            if doubtful.is_some() && self.services.link.mistake == Some(Mistake::DropsUpdates) {
                return;
            }

            outside.deliver(api, &value);
            if outside.is_unmarked(&address) {
                outside.violations.push(format!("{address} was overwritten although it has no marker"));
            }
            for (at, old) in outside.remove(&address) {
                outside.displace(api, &at, &old, &value);
            }

            if doubtful.is_none() {
                outside.created.push(address.clone());
            }
            outside.stored_values.insert(
                address,
                StoredValue { value, foreign: false, doubtful: doubtful.unwrap_or_default() },
            );
        };
        self.services.call(&self.backend, write).await
    }

    /// Deletes a value, and checks that it is neither foreign nor still wanted (invariant 5).
    async fn delete(&self, remote: &PushRef) -> Result<(), ProviderError> {
        let address = self.locate(remote);
        let delete = |outside: &mut Outside| {
            // Deleting a property leaves a value that has none.
            if address.part.is_empty() || outside.stored_values.contains_key(&address) {
                for (at, stored) in outside.remove(&address) {
                    outside.deleted += 1;
                    if stored.foreign {
                        outside.violations.push(format!("a foreign value was deleted: {at}"));
                    }
                    if outside.wanted.contains(&at) {
                        outside.violations.push(format!("a wanted value was deleted: {at}"));
                    }
                }
            }
        };
        self.services.call(&self.backend, delete).await
    }

    async fn exists(&self, remote: &PushRef) -> Result<bool, ProviderError> {
        let address = self.locate(remote);
        self.services
            .call(&self.backend, |outside| outside.stored_values.keys().any(|other| other.overlaps(&address)))
            .await
    }
}

#[async_trait]
impl SecretsClient for Client {
    async fn fetch(&self, remote: &RemoteKey) -> Result<Document, ProviderError> {
        let whole = Address::new(&self.backend, &remote.key, "");
        let read = |outside: &mut Outside| {
            let stored_values = outside.stored_values.iter().filter(|(at, _)| at.overlaps(&whole));
            let current: Json =
                stored_values.map(|(at, stored)| (at.part.clone(), stored.value.clone())).collect();
            if current == json!({}) {
                return Err(ProviderError::not_found());
            }

            let versions = outside.versions.entry(whole.clone()).or_default();
            if versions.last() != Some(&current) {
                versions.push(current);
            }
            let number = remote.version.parse().unwrap_or(versions.len());
            Ok(Document::new(versions[number - 1].to_string().into()).with_version(number.to_string()))
        };
        self.services.call(&self.backend, read).await?
    }

    fn value(&self, document: &Document, remote: &RemoteRef) -> Result<SecretBytes, ProviderError> {
        let parts: Json = serde_json::from_str(document.text()?).unwrap();
        // A whole value and properties replace each other.
        let whole = (remote.property.is_empty() || parts[""].is_string()).then(|| parts.to_string());
        Ok(parts[&remote.property]
            .as_str()
            .map(str::to_owned)
            .or(whole)
            .ok_or_else(ProviderError::not_found)?
            .into())
    }

    fn map(&self, _: &Document, _: &RemoteRef) -> Result<SecretMap, ProviderError> {
        Err(ProviderError::not_found())
    }

    async fn get_all_secrets(&self, _: &Find) -> Result<SecretMap, ProviderError> {
        Ok(SecretMap::new())
    }

    async fn validate(&self) -> Result<Validation, ProviderError> {
        Ok(Validation::Ready)
    }
}
