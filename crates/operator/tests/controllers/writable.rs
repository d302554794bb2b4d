//! A simulated secret store that accepts pushes, and fails or stalls when a test says so.
//!
//! It overwrites and deletes what the operator requests, so that the tests show the operator's own precautions.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use coffer_providers::contract::{
    Address, Capabilities, Clients, Destination, Document, Find, Found, Leftover, Provider, ProviderContext,
    ProviderError, Push, PushRef, Receipt, RemoteKey, RemoteRef, Scope, SecretMap, SecretWriter,
    SecretsClient, Validation,
};
use coffer_types::SecretBytes;
use coffer_types::time::Clock;
use parking_lot::Mutex;
use serde_json::Value as Json;

/// A remote secret.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Object {
    /// The values by property. A secret that was pushed without a property has only the field "".
    pub(crate) fields: BTreeMap<String, String>,
    /// Whether it has the marker that shows that an operator has written it.
    pub(crate) marked: bool,
    /// Whether something else controls it, so that the writer declines to delete it.
    pub(crate) controlled: bool,
    /// Distinguishes it from an earlier secret of the same name, like the UID of a Kubernetes object.
    pub(crate) identity: usize,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Verb {
    Read,
    Write,
    Delete,
}

/// One call to a backend.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Call {
    pub(crate) verb: Verb,
    /// The name of the store.
    pub(crate) store: String,
    /// The remote secret, as `BACKEND/KEY`.
    pub(crate) path: String,
}

/// The fault that a test injects into one call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Fault {
    None,
    /// The call fails with a permanent error, and has no effect.
    Rejected,
    /// The call fails with a transient error, and has no effect.
    Unavailable,
    /// The call takes effect, but returns a transient error.
    Lost,
    /// The call takes effect at once, but returns only after this time.
    Slow(Duration),
}

type FaultPolicy = Box<dyn FnMut(&Call) -> Fault + Send>;

/// The contents of all writable stores. A backend is one server, and several stores can point to the same one.
#[derive(Default)]
pub(crate) struct Backends {
    /// The remote secrets by `BACKEND/KEY`.
    pub(crate) objects: Mutex<BTreeMap<String, Object>>,
    pub(crate) calls: Mutex<Vec<Call>>,
    /// The earlier values of an entry's metadata field `setting` that the operator has withdrawn.
    pub(crate) withdrawn: Mutex<Vec<String>>,
    faults: Mutex<Option<FaultPolicy>>,
    /// For each `BACKEND/KEY`, the states that a reader has seen. Version 1 is the first.
    versions: Mutex<BTreeMap<String, Vec<BTreeMap<String, String>>>>,
}

impl Backends {
    /// Returns a provider that a store selects by `key`. Optional fields of the store's spec make it imitate a
    /// real one:
    ///
    /// - `backend`: the backend with the values, which defaults to `main`. `remoteNamespace` overrides it, in
    ///   the spec or in an entry's metadata.
    /// - `alias`: the name of the backend in addresses. "" imitates a third-party writer.
    /// - `token`: the name of the Secret that it logs in with.
    /// - `marker`: it marks what it writes.
    /// - `flat`: its addresses ignore properties.
    /// - `fingerprint` and `account`: the fields of that name in its addresses.
    /// - `joins`: it writes several properties in one call.
    /// - `identities`: it can distinguish a secret from an earlier one of the same name.
    /// - `uid`: the identity that it reports for every secret.
    /// - `keys`: "never" if it stores no keys, "separately" if a document does not show them, and "denied" or
    ///   "invalid" if reading them fails.
    /// - `history`: a deletion would destroy earlier versions.
    /// - `deleted`: each absent value is a deleted version of another writer.
    /// - `opaque`: it cannot find out whether a value exists.
    /// - `blind`: it cannot compare values.
    /// - `undecodable`: every inspection fails permanently.
    /// - `writeOnly`: it knows that a rejected read comes from a login that works.
    /// - `unsure`: it compares values without promising to recognize them, like a webhook.
    /// - `versions`: "all" if it can read every version, and "newest" if it only numbers them.
    ///
    /// The provider `guarded` declares that it requires its marker, and `cluster` that it writes Kubernetes
    /// Secrets. All but `readable` declare that they are write-only.
    pub(crate) fn provider(self: &Arc<Self>, key: &'static str) -> Arc<dyn Provider> {
        Arc::new(Writable { key, backends: self.clone() })
    }

    /// Lets `faults` choose the fault of each further call.
    pub(crate) fn fail(&self, faults: impl FnMut(&Call) -> Fault + Send + 'static) {
        *self.faults.lock() = Some(Box::new(faults));
    }

    /// Stores a value at `BACKEND/KEY` as a person would, without a recorded call. `field` is a property, or
    /// "".
    pub(crate) fn set(&self, path: &str, field: &str, value: &str) {
        self.objects.lock().entry(path.to_owned()).or_default().fields.insert(field.into(), value.into());
    }

    /// Formats all stored values as `BACKEND/KEY=VALUE` or `BACKEND/KEY#PROPERTY=VALUE`, separated by spaces.
    pub(crate) fn contents(&self) -> String {
        let objects = self.objects.lock();
        let fields = objects.iter().flat_map(|(path, object)| {
            object.fields.iter().map(move |(field, value)| match field.as_str() {
                "" => format!("{path}={value}"),
                _ => format!("{path}#{field}={value}"),
            })
        });
        fields.collect::<Vec<_>>().join(" ")
    }

    /// Returns the values in one version of the remote secret at `BACKEND/KEY`, separated by spaces.
    pub(crate) fn version(&self, path: &str, number: usize) -> String {
        Vec::from_iter(self.versions.lock()[path][number - 1].values().cloned()).join(" ")
    }

    /// Returns the verbs of the recorded calls, and clears the record.
    pub(crate) fn take_verbs(&self) -> Vec<Verb> {
        self.calls.lock().drain(..).map(|call| call.verb).collect()
    }
}

/// The provider that [`Backends::provider`] returns.
struct Writable {
    key: &'static str,
    backends: Arc<Backends>,
}

#[async_trait]
impl Provider for Writable {
    fn key(&self) -> &'static str {
        self.key
    }

    fn capabilities(&self) -> Capabilities {
        if self.key == "readable" { Capabilities::ReadWrite } else { Capabilities::WriteOnly }
    }

    fn check(&self, _: &Json, _: &Scope) -> Result<Vec<String>, ProviderError> {
        Ok(Vec::new())
    }

    fn requires_marker(&self, _: &Address) -> bool {
        self.key == "guarded"
    }

    fn writes_kubernetes_secrets(&self) -> bool {
        self.key == "cluster"
    }

    fn kubernetes_secret(&self, spec: &Json, to: &Destination) -> Option<(String, String)> {
        let namespace = spec["remoteNamespace"].as_str().filter(|_| self.writes_kubernetes_secrets())?;
        Some((namespace.to_owned(), to.remote.key.clone()))
    }

    async fn open(&self, spec: &Json, context: &ProviderContext) -> Result<Clients, ProviderError> {
        let mut clients = crate::remote::Store(Arc::default())
            .open(&serde_json::json!({"token": spec["token"]}), context)
            .await?;
        let writer = Arc::new(Writer {
            backends: self.backends.clone(),
            store: context.store_name().to_owned(),
            spec: spec.clone(),
            clock: context.clock().clone(),
        });
        if spec["versions"].is_string() || self.key == "readable" {
            clients.reader = writer.clone();
        }
        clients.writer = Some(writer);
        Ok(clients)
    }
}

/// The client of one writable store.
struct Writer {
    backends: Arc<Backends>,
    store: String,
    spec: Json,
    clock: Arc<dyn Clock>,
}

impl Writer {
    /// Returns the name of the backend that `to` leads to.
    fn backend<'a>(&'a self, to: &'a Destination) -> &'a str {
        let overridden =
            to.metadata.as_ref().and_then(|metadata| metadata["spec"]["remoteNamespace"].as_str());
        overridden
            .or(self.spec["remoteNamespace"].as_str())
            .or(self.spec["backend"].as_str())
            .unwrap_or("main")
    }

    /// Records a call, and applies `effect` to the remote secret at `to` unless a fault prevents that. A secret
    /// without fields counts as absent.
    async fn call<T>(
        &self,
        verb: Verb,
        to: &Destination,
        effect: impl FnOnce(&mut Object) -> T,
    ) -> Result<T, ProviderError> {
        let call =
            Call { verb, store: self.store.clone(), path: format!("{}/{}", self.backend(to), to.remote.key) };
        self.backends.calls.lock().push(call.clone());

        let fault = self.backends.faults.lock().as_mut().map_or(Fault::None, |faults| faults(&call));
        match fault {
            Fault::Rejected => return Err(ProviderError::auth("permission denied")),
            Fault::Unavailable => return Err(ProviderError::retryable("unavailable")),
            Fault::None | Fault::Lost | Fault::Slow(_) => {}
        }

        let result = {
            let mut objects = self.backends.objects.lock();
            let result = effect(objects.entry(call.path).or_default());
            objects.retain(|_, object| !object.fields.is_empty());
            result
        };

        if let Fault::Slow(time) = fault {
            self.clock.sleep(time).await;
        }
        if fault == Fault::Lost { Err(ProviderError::retryable("timed out")) } else { Ok(result) }
    }
}

#[async_trait]
impl SecretsClient for Writer {
    async fn fetch(&self, remote: &RemoteKey) -> Result<Document, ProviderError> {
        let to = Destination::new(PushRef { key: remote.key.clone(), property: String::new() }, "", None);
        let current = self.call(Verb::Read, &to, |object| object.fields.clone()).await?;
        if current.is_empty() {
            return Err(ProviderError::not_found());
        }

        let mut all = self.backends.versions.lock();
        let versions = all.entry(format!("{}/{}", self.backend(&to), remote.key)).or_default();
        if versions.last() != Some(&current) {
            versions.push(current);
        }

        let pinned = remote.version.parse().ok().filter(|_| self.spec["versions"] == "all");
        let number = pinned.unwrap_or(versions.len());
        let content = serde_json::to_string(&versions[number - 1]).unwrap();
        Ok(Document::new(content.into()).with_version(number.to_string()))
    }

    fn value(&self, document: &Document, remote: &RemoteRef) -> Result<SecretBytes, ProviderError> {
        let fields: Json = serde_json::from_str(document.text()?).unwrap();
        if remote.property.is_empty() && fields[""].is_null() {
            return Ok((*document.content).clone());
        }
        Ok(fields[&remote.property].as_str().ok_or_else(ProviderError::not_found)?.to_owned().into())
    }

    fn map(&self, document: &Document, remote: &RemoteRef) -> Result<SecretMap, ProviderError> {
        if self.spec["keys"].is_string() {
            return Err(ProviderError::config("unsupported"));
        }
        members(&self.value(document, remote)?)
    }

    async fn get_secret_map(&self, remote: &RemoteRef) -> Result<SecretMap, ProviderError> {
        let document = self.fetch(&remote.remote).await?;
        if self.spec["keys"] == "separately" {
            members(&document.content)
        } else if self.spec["keys"] == "denied" {
            Err(ProviderError::auth("permission denied"))
        } else if self.spec["keys"] == "invalid" {
            Err(ProviderError::config("unsupported"))
        } else {
            self.map(&document, remote)
        }
    }

    async fn get_all_secrets(&self, find: &Find) -> Result<SecretMap, ProviderError> {
        let Some(key) = find.name.as_ref().or(find.tags.get("name")) else { return Ok(SecretMap::new()) };
        let document = self.fetch(&RemoteKey { key: key.clone(), ..RemoteKey::default() }).await?;
        Ok([(key.clone(), (*document.content).clone())].into())
    }

    async fn validate(&self) -> Result<Validation, ProviderError> {
        Ok(Validation::Ready)
    }
}

/// Splits a JSON object of strings into its members.
fn members(object: &SecretBytes) -> Result<SecretMap, ProviderError> {
    let fields: BTreeMap<String, String> =
        serde_json::from_slice(object.expose()).map_err(|_| ProviderError::config("not an object"))?;
    Ok(fields.into_iter().map(|(key, value)| (key, value.into())).collect())
}

/// Returns the fields that `push` writes, or `None` if its source lacks the key.
fn fields(push: &Push<'_>) -> Option<BTreeMap<String, String>> {
    let text = |bytes: &[u8]| String::from_utf8(bytes.to_vec()).unwrap();
    if push.secret_key.is_empty() && push.remote.property.is_empty() {
        return Some(
            push.secret.data.iter().map(|(key, value)| (key.clone(), text(value.expose()))).collect(),
        );
    }
    Some([(push.remote.property.clone(), text(push.value().ok()?.expose()))].into())
}

#[async_trait]
impl SecretWriter for Writer {
    fn recognizes_values(&self) -> bool {
        self.spec["blind"] != true && self.spec["unsure"] != true
    }

    fn version_prefix(&self) -> Option<&'static str> {
        self.spec["versions"].is_string().then_some("")
    }

    fn has_exact_addresses(&self) -> bool {
        self.recognizes_values() || self.spec["fingerprint"].is_null()
    }

    fn stores_keys(&self) -> bool {
        self.spec["keys"] != "never"
    }

    fn reader_at(&self, to: &Destination) -> Option<Arc<dyn SecretsClient>> {
        let mut spec = self.spec.clone();
        spec["remoteNamespace"] = self.backend(to).into();
        let backends = self.backends.clone();
        let store = self.store.clone();
        let clock = self.clock.clone();
        Some(Arc::new(Self { backends, store, spec, clock }))
    }

    async fn identity(&self, to: &Destination) -> Result<Option<String>, ProviderError> {
        if let Some(uid) = self.spec["uid"].as_str() {
            return Ok(Some(uid.to_owned()));
        }
        if self.spec["identities"] != true {
            return Ok(None);
        }
        let identity = |object: &Object| format!("{}{}", self.backend(to), object.identity);
        self.call(Verb::Read, to, |object| (!object.fields.is_empty()).then(|| identity(object))).await
    }

    async fn lacks_value(&self, to: &Destination) -> Result<bool, ProviderError> {
        Ok(self.spec["deleted"] == true
            && self.call(Verb::Read, to, |object| object.fields.is_empty()).await?)
    }

    async fn withdraw_settings(&self, earlier: &Destination, now: &Destination) -> Result<(), ProviderError> {
        let setting =
            |destination: &Destination| Some(destination.metadata.as_ref()?.get("setting")?.to_string());
        let Some(withdrawn) = setting(earlier).filter(|_| setting(now).is_none()) else { return Ok(()) };
        self.call(Verb::Delete, now, |_| self.backends.withdrawn.lock().push(withdrawn)).await
    }

    async fn push(&self, push: &Push<'_>) -> Result<(), ProviderError> {
        let write = |object: &mut Object| {
            if push.remote.property.is_empty() {
                object.fields.clear();
            }
            object.fields.extend(fields(push).unwrap());
            object.marked = self.spec["marker"] == true;
        };
        self.call(Verb::Write, &push.destination(), write).await
    }

    fn joins_properties(&self) -> bool {
        self.spec["joins"] == true
    }

    async fn push_properties(&self, pushes: &[Push<'_>]) -> Result<(), ProviderError> {
        let write = |object: &mut Object| {
            object.fields.extend(pushes.iter().flat_map(|push| fields(push).unwrap()));
            object.marked = self.spec["marker"] == true;
        };
        self.call(Verb::Write, &pushes[0].destination(), write).await
    }

    async fn delete(&self, remote: &PushRef) -> Result<(), ProviderError> {
        self.delete_at(&Destination::new(remote.clone(), "", None)).await.map(drop)
    }

    async fn exists(&self, remote: &PushRef) -> Result<bool, ProviderError> {
        let exists = |object: &mut Object| {
            object.fields.keys().any(|key| remote.property.is_empty() || *key == remote.property)
        };
        self.call(Verb::Read, &Destination::new(remote.clone(), "", None), exists).await
    }

    async fn address_of(&self, to: &Destination) -> Result<Address, ProviderError> {
        let backend = self.spec["alias"].as_str().unwrap_or(self.backend(to));
        let part = if self.spec["flat"] == true { "" } else { &to.remote.property };
        let mut address = Address::new(backend, &to.remote.key, part);
        address.fingerprint = self.spec["fingerprint"].as_str().unwrap_or_default().to_owned();
        address.account = self.spec["account"].as_str().unwrap_or_default().to_owned();
        Ok(address)
    }

    async fn may_only_write(&self, _: &Push<'_>) -> Result<bool, ProviderError> {
        Ok(self.spec["writeOnly"] == true)
    }

    async fn inspect(&self, push: &Push<'_>) -> Result<Found, ProviderError> {
        if self.spec["undecodable"] == true {
            return Err(ProviderError::config("not an object"));
        }
        let classify = |object: &mut Object| {
            let mut stored = object.fields.clone();
            stored.retain(|key, _| push.remote.property.is_empty() || *key == push.remote.property);
            let equal = fields(push).as_ref() == Some(&stored);

            if self.spec["opaque"] == true {
                Found::Unknown
            } else if stored.is_empty() {
                if self.spec["deleted"] == true { Found::Foreign } else { Found::Absent }
            } else if object.marked {
                Found::Marked { equal }
            } else if equal && self.spec["blind"] != true && self.spec["marker"] != true {
                Found::Equal
            } else {
                Found::Foreign
            }
        };
        self.call(Verb::Read, &push.destination(), classify).await
    }

    async fn delete_at(&self, to: &Destination) -> Result<Option<Leftover>, ProviderError> {
        let property = &to.remote.property;
        let delete =
            |object: &mut Object| object.fields.retain(|key, _| !property.is_empty() && key != property);
        self.call(Verb::Delete, to, delete).await.map(|()| None)
    }

    async fn retract_properties(&self, receipts: &[Receipt]) -> Result<Option<Leftover>, ProviderError> {
        let is_retracted = |key: &String| receipts.iter().any(|it| it.destination.remote.property == *key);
        let delete = |object: &mut Object| object.fields.retain(|key, _| !is_retracted(key));
        self.call(Verb::Delete, &receipts[0].destination, delete).await.map(|()| None)
    }

    async fn keeps_last_of(&self, key: &str, properties: &[&str]) -> Result<bool, ProviderError> {
        let whole = Destination::new(PushRef { key: key.to_owned(), property: String::new() }, "", None);
        let is_all = |object: &mut Object| {
            !object.fields.is_empty() && object.fields.keys().all(|key| properties.contains(&key.as_str()))
        };
        Ok(self.spec["history"] == true && self.call(Verb::Read, &whole, is_all).await?)
    }

    async fn retract(&self, receipt: &Receipt) -> Result<Option<Leftover>, ProviderError> {
        let to = &receipt.destination;
        assert_eq!(self.address_of(to).await?, receipt.address);
        let path = format!("{}/{}", self.backend(to), to.remote.key);
        let property = &to.remote.property;
        let has_others = |object: &Object| object.fields.keys().any(|key| key != property);
        let is_last = property.is_empty() || !self.backends.objects.lock().get(&path).is_some_and(has_others);

        if receipt.moved && is_last && self.spec["history"] == true {
            return Ok(Some(Leftover::Irrecoverable));
        }
        let is_controlled = self.backends.objects.lock().get(&path).is_some_and(|object| object.controlled);
        if is_controlled { Ok(Some(Leftover::Controlled)) } else { self.delete_at(to).await }
    }
}
