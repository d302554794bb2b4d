//! The stores and the generators. They report each call that breaks an invariant.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use async_trait::async_trait;
use coffer_providers::contract::{
    Address, Capabilities, Clients, Context, Destination, Document, Find, Found, Generated, Generator,
    Provider, ProviderContext, ProviderError, Push, PushRef, RemoteKey, RemoteRef, Scope, SecretMap,
    SecretWriter, SecretsClient, Validation,
};
use coffer_types::SecretBytes;
use parking_lot::Mutex;
use serde_json::{Value as Json, json};

use super::faults::{Link, Mistake};
use crate::api::{Fault, Server};
use crate::world::{SECRETS, data, encode};

/// The backend that marks what the operator writes, and rejects writes to other secrets.
pub(super) const MARKED: &str = "marked";
/// The backend that keeps no versions, so that the way back is a copy.
const UNVERSIONED: &str = "other";
/// The key that a PushSecret in another cluster has written. It is foreign, but has the marker.
pub(super) const ELSEWHERE: &str = "elsewhere";

#[derive(Debug, Default)]
pub(super) struct Cell {
    pub(super) value: String,
    pub(super) foreign: bool,
    /// Whether the first write to it may not have been recorded.
    pub(super) doubtful: bool,
}

#[derive(Default)]
pub(super) struct Outside {
    pub(super) cells: BTreeMap<Address, Cell>,
    /// The values by property of each remote secret, in each state that a reader has seen.
    versions: BTreeMap<Address, Vec<Json>>,
    /// The cells that got their first write since this was last cleared.
    pub(super) created: Vec<Address>,
    /// What the PushSecrets want, if the operator can know it.
    pub(super) wanted: Vec<Address>,
    pub(super) live: BTreeSet<String>,
    /// Tokens whose issue the operator may not have been able to record.
    pub(super) doubtful: BTreeSet<String>,
    pub(super) issued: Vec<String>,
    passwords: u64,
    /// The generated values that no destination has received.
    undelivered: BTreeSet<String>,
    /// How often someone has asked for a new pushed password, and the passwords that have replaced one.
    pub(super) requests: usize,
    replacements: BTreeSet<String>,
    pub(super) revoked: u64,
    pub(super) deleted: u64,
    pub(super) displaced: u64,
    pub(super) violations: Vec<String>,
}

impl Outside {
    /// Invariant 3: a destination is about to receive `text`.
    pub(super) fn deliver(&mut self, api: &Server, text: &str) {
        for value in self.undelivered.extract_if(.., |value| text.contains(value)) {
            if !is_kept(api, "generated", &encode(&value)) {
                self.violations.push(format!("{value} was delivered before it was stored"));
            }
        }
    }

    /// Invariants 2 and 4: `value` replaces `old`. A version counts once the operator has read its number.
    fn displace(&mut self, api: &Server, at: &Address, old: &Cell, value: &str) {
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

    fn remove(&mut self, address: &Address) -> Vec<(Address, Cell)> {
        self.cells.extract_if(.., |other, _| other.overlaps(address)).collect()
    }

    pub(super) fn is_unmarked(&self, address: &Address) -> bool {
        address.backend == MARKED
            && address.object != ELSEWHERE
            && self.cells.iter().any(|(at, cell)| cell.foreign && at.overlaps(address))
    }
}

/// What one of the operator's own Secrets is for.
pub(super) fn purpose(secret: &Json) -> Option<&str> {
    secret["metadata"]["labels"]["coffer.dev/internal"].as_str()
}

/// Whether one of the operator's Secrets of this `kind` contains `text`.
pub(super) fn is_kept(api: &Server, kind: &str, text: &str) -> bool {
    api.all(SECRETS)
        .iter()
        .any(|it| purpose(it) == Some(kind) && data(it).values().any(|value| value.contains(text)))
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
        result
            .filter(|_| fault == Fault::None)
            .ok_or_else(|| ProviderError::Retryable("unavailable".to_owned()))
    }
}

#[async_trait]
impl Generator for Services {
    fn kind(&self) -> &'static str {
        self.backend
    }

    async fn generate(&self, _: &Json, _: &ProviderContext) -> Result<Generated, ProviderError> {
        let issue = |outside: &mut Outside| {
            if self.backend == "Password" {
                outside.passwords += 1;
                let password = format!("password-{:06}", outside.passwords);
                outside.undelivered.insert(password.clone());
                return Generated { state: None, data: [("value".to_owned(), password.into())].into() };
            }
            let token = format!("token-{:06}", outside.issued.len());
            outside.undelivered.insert(token.clone());
            outside.issued.push(token.clone());
            outside.live.insert(token.clone());
            Generated { state: Some(json!(token)), data: [("value".to_owned(), token.into())].into() }
        };
        self.call("tokens", issue).await
    }

    /// Invariant 6.
    async fn cleanup(&self, _: &Json, state: &Json, _: &ProviderContext) -> Result<(), ProviderError> {
        let token = state.as_str().unwrap();
        let revoke = |outside: &mut Outside| {
            let secrets = self.api.all(SECRETS).into_iter().filter(|secret| {
                purpose(secret).is_none() && data(secret).values().any(|value| value == token)
            });
            let secrets = secrets.map(|secret| format!("Secret {}", secret["metadata"]["name"]));
            let cells = outside.cells.iter().filter(|(_, cell)| cell.value == token && !cell.doubtful);
            let holders: Vec<String> = secrets.chain(cells.map(|(address, _)| address.to_string())).collect();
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

    async fn connect(
        &self,
        _: &Json,
        _: &Scope,
        _: &Context,
    ) -> Result<Arc<dyn SecretsClient>, ProviderError> {
        unreachable!("the operator calls open")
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
            let cells: Vec<_> = outside.cells.iter().filter(|(other, _)| other.overlaps(&address)).collect();
            let equal = cells
                .iter()
                .all(|(other, cell)| **other == address && Some(&cell.value) == text(push).as_ref());
            match self.backend == MARKED {
                _ if cells.is_empty() || self.services.link.mistake == Some(Mistake::SkipsInspection) => {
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
        let (address, value, api) = (self.locate(push.remote), text(push).unwrap(), &self.services.api);
        let write = |outside: &mut Outside| {
            let doubtful = outside.cells.get(&address).filter(|cell| !cell.foreign).map(|cell| cell.doubtful);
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
            outside.created.extend(doubtful.is_none().then(|| address.clone()));
            outside
                .cells
                .insert(address, Cell { value, foreign: false, doubtful: doubtful.unwrap_or_default() });
        };
        self.services.call(&self.backend, write).await
    }

    /// Invariant 5.
    async fn delete(&self, remote: &PushRef) -> Result<(), ProviderError> {
        let address = self.locate(remote);
        let delete = |outside: &mut Outside| {
            // Deleting a property leaves a value that has none.
            if address.part.is_empty() || outside.cells.contains_key(&address) {
                for (at, cell) in outside.remove(&address) {
                    outside.deleted += 1;
                    outside
                        .violations
                        .extend(cell.foreign.then(|| format!("a foreign value was deleted: {at}")));
                    outside.violations.extend(
                        outside.wanted.contains(&at).then(|| format!("a wanted value was deleted: {at}")),
                    );
                }
            }
        };
        self.services.call(&self.backend, delete).await
    }

    async fn exists(&self, remote: &PushRef) -> Result<bool, ProviderError> {
        let address = self.locate(remote);
        self.services
            .call(&self.backend, |outside| outside.cells.keys().any(|other| other.overlaps(&address)))
            .await
    }
}

#[async_trait]
impl SecretsClient for Client {
    async fn fetch(&self, remote: &RemoteKey) -> Result<Document, ProviderError> {
        let whole = Address::new(&self.backend, &remote.key, "");
        let read = |outside: &mut Outside| {
            let cells = outside.cells.iter().filter(|(at, _)| at.overlaps(&whole));
            let current: Json = cells.map(|(at, cell)| (at.part.clone(), cell.value.clone())).collect();
            if current == json!({}) {
                return Err(ProviderError::NotFound);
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
            .ok_or(ProviderError::NotFound)?
            .into())
    }

    fn map(&self, _: &Document, _: &RemoteRef) -> Result<SecretMap, ProviderError> {
        Err(ProviderError::NotFound)
    }

    async fn get_all_secrets(&self, _: &Find) -> Result<SecretMap, ProviderError> {
        Ok(SecretMap::new())
    }

    async fn validate(&self) -> Result<Validation, ProviderError> {
        Ok(Validation::Ready)
    }
}
