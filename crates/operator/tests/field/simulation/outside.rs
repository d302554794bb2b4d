//! The stores and the token service. They report each destructive call that should not have been made.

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
use crate::world::{SECRETS, data};

/// The backend that marks what the operator writes. The others have only values.
pub(super) const MARKED: &str = "marked";

/// The backend that keeps no versions, so that only an equal source shows whose a value is that was written once.
const UNVERSIONED: &str = "other";

/// The key that a PushSecret in another cluster has written. It is foreign, but has the marker.
pub(super) const ELSEWHERE: &str = "elsewhere";

#[derive(Debug, Default)]
pub(super) struct Cell {
    pub(super) value: String,
    pub(super) foreign: bool,
    /// Whether its creation may not have been recorded.
    pub(super) doubtful: bool,
    /// Whether it is a whole value of which a property was wanted. It then stays, as the rest of a shared secret.
    pub(super) shared: bool,
    /// Whether its deletion needs proof: its backend has versions, or a push that writes only once may have written it,
    /// found it equal or inherited its receipt.
    pub(super) seeded: bool,
    /// Whether nothing kept that push from recording its version.
    pub(super) versioned: bool,
    /// Whether it replaced an earlier value, whose version a receipt may still have.
    pub(super) rewritten: bool,
    /// Whether a PushSecret had a record of it under IfNotExists, even if that edit also changed its address.
    pub(super) held_once: bool,
    /// Present if it was seeded, lacked its version, and seemed replaced or differed from the source when it was last
    /// inspected, as it is before a deletion. It then stays. The number is how many tokens had been issued by then.
    pub(super) unproven: Option<usize>,
}

#[derive(Default)]
pub(super) struct Outside {
    pub(super) cells: BTreeMap<Address, Cell>,
    /// What the PushSecrets want under IfNotExists, in any spec that the operator may be acting on.
    pub(super) wanted_once: Vec<Address>,
    /// The cells that were seeded in a backend with versions since this was last cleared.
    pub(super) seeded: Vec<Address>,
    /// The values by property of each remote secret, in each state that a reader has seen.
    versions: BTreeMap<Address, Vec<Json>>,
    /// The cells that were created since this was last cleared.
    pub(super) created: Vec<Address>,
    /// What the PushSecrets want, if the operator can know it.
    pub(super) wanted: Vec<Address>,
    pub(super) live: BTreeSet<String>,
    /// Tokens whose issue the operator may not have been able to record.
    pub(super) doubtful: BTreeSet<String>,
    pub(super) issued: Vec<String>,
    pub(super) revoked: u64,
    pub(super) deleted: u64,
    pub(super) violations: Vec<String>,
}

impl Outside {
    fn seed(&mut self, address: &Address) {
        let cell = self.cells.get_mut(address).filter(|cell| !cell.seeded);
        if let Some(cell) = cell.filter(|_| self.wanted_once.contains(address)) {
            cell.seeded = true;
            self.seeded.extend((address.backend != UNVERSIONED).then(|| address.clone()));
        }
    }

    fn compare(&mut self, address: &Address, source: &str) {
        let Some(cell) = self.cells.get_mut(address) else { return };
        let differs = cell.value != source;
        // Only a push that writes once takes a later version than its receipt's for another writer's.
        let seems_replaced = cell.rewritten && (cell.held_once || self.wanted_once.contains(address));
        cell.unproven =
            (cell.seeded && !cell.versioned && (differs || seems_replaced)).then_some(self.issued.len());
        if !differs {
            self.seed(address);
        }
    }

    fn remove(&mut self, address: &Address, verb: &str) -> Vec<Address> {
        let removed: Vec<_> = self.cells.extract_if(.., |other, _| other.overlaps(address)).collect();
        if removed.iter().any(|(_, cell)| cell.foreign) {
            self.violations.push(format!("a foreign value was {verb}: {address}"));
        }
        removed.into_iter().map(|(address, _)| address).collect()
    }
}

/// A provider and the generator Token, as one process reaches them.
#[derive(Clone)]
pub(super) struct Services {
    pub(super) link: Link,
    pub(super) outside: Arc<Mutex<Outside>>,
    pub(super) api: Arc<Server>,
    /// Each backend is a provider of its own. Directed tests cover server names that may be aliases.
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
        "Token"
    }

    async fn generate(&self, _: &Json, _: &ProviderContext) -> Result<Generated, ProviderError> {
        let issue = |outside: &mut Outside| {
            let token = format!("token-{}", outside.issued.len());
            outside.issued.push(token.clone());
            outside.live.insert(token.clone());
            Generated { state: Some(json!(token)), data: [("value".to_owned(), token.into())].into() }
        };
        self.call("tokens", issue).await
    }

    async fn cleanup(&self, _: &Json, state: &Json, _: &ProviderContext) -> Result<(), ProviderError> {
        let token = state.as_str().unwrap();
        let revoke = |outside: &mut Outside| {
            let secrets = self
                .api
                .all(SECRETS)
                .into_iter()
                .filter(|secret| data(secret).values().any(|value| value == token));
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
        (self.backend != UNVERSIONED && self.services.link.mistake != Some(Mistake::LosesVersions))
            .then_some("")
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
        let source = data(&self.services.api.get(SECRETS, "ns", "source").unwrap());
        let inspect = |outside: &mut Outside| {
            outside.compare(&address, &source["value"]);
            let cells: Vec<_> = outside.cells.iter().filter(|(other, _)| other.overlaps(&address)).collect();
            let equal = cells
                .iter()
                .all(|(other, cell)| **other == address && Some(&cell.value) == text(push).as_ref());
            match self.backend == MARKED {
                _ if cells.is_empty() || self.services.link.mistake == Some(Mistake::SkipsInspection) => {
                    Found::Absent
                }
                true if cells.iter().all(|(at, cell)| !cell.foreign || at.object == ELSEWHERE) => {
                    Found::Marked { equal }
                }
                false if equal => Found::Equal,
                _ => Found::Foreign,
            }
        };
        self.services.call(&self.backend, inspect).await
    }

    async fn push(&self, push: &Push<'_>) -> Result<(), ProviderError> {
        let address = self.locate(push.remote);
        let write = |outside: &mut Outside| {
            let old = outside.cells.get(&address);
            let (doubtful, shared) = old.map_or((false, false), |cell| (cell.doubtful, cell.shared));
            let seeded = address.backend != UNVERSIONED;
            let rewritten = seeded && old.is_some();
            if outside.remove(&address, "overwritten") != [address.clone()] {
                outside.created.push(address.clone());
            }
            let cell =
                Cell { value: text(push).unwrap(), doubtful, shared, seeded, rewritten, ..Cell::default() };
            outside.seeded.extend(seeded.then(|| address.clone()));
            outside.cells.insert(address.clone(), cell);
            outside.seed(&address);
        };
        self.services.call(&self.backend, write).await
    }

    async fn delete(&self, remote: &PushRef) -> Result<(), ProviderError> {
        let address = self.locate(remote);
        let delete = |outside: &mut Outside| {
            // Deleting a property leaves a value that has none.
            if address.part.is_empty() || outside.cells.contains_key(&address) {
                for removed in outside.remove(&address, "deleted") {
                    outside.deleted += 1;
                    if outside.wanted.contains(&removed) {
                        outside.violations.push(format!("a wanted value was deleted: {removed}"));
                    }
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

/// The key of the ExternalSecret that reads is misspelled.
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
        Ok(parts[&remote.property].as_str().ok_or(ProviderError::NotFound)?.to_owned().into())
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

#[test]
fn a_disturbed_periodic_value_may_stay_only_if_it_differs_from_its_source() {
    let address = Address::new(MARKED, "k", "");
    for (source, is_wanted_once, stays) in [("v", false, false), ("other", false, true), ("v", true, true)] {
        let mut outside = Outside::default();
        let cell = Cell { value: "v".to_owned(), seeded: true, rewritten: true, ..Cell::default() };
        outside.cells.insert(address.clone(), cell);
        outside.wanted_once.extend(is_wanted_once.then(|| address.clone()));
        outside.compare(&address, source);
        assert_eq!(outside.cells[&address].unproven.is_some(), stays, "{source} {is_wanted_once}");
    }
}
