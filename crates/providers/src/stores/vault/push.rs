//! Pushing and deleting KV secrets.

use std::collections::BTreeMap;

use async_trait::async_trait;
use coffer_types::SecretBytes;
use serde_json::{Value as Json, json};

use super::history::{CHECKPOINT, DELETED, Pushed};
use super::{Client, kv};
use crate::client::Method;
use crate::contract::{
    Address, Destination, FailureKind, Found, Leftover, ProviderError, Push, PushRef, Receipt, RemoteKey,
    Result, SecretWriter, SecretsClient as _, config,
};
use crate::stores::cloud;
use crate::stores::location::{backend, confirmed_properties};
use crate::{go_json, json};

/// The field that holds `managed-by=external-secrets`, which marks a Vault secret as pushed. KV v1 has no metadata, so
/// there it is a field of the secret.
pub(super) const METADATA: &str = "custom_metadata";
const MARKER: &str = "managed-by";
const OWNER: &str = "external-secrets";

/// The fields of a secret as JSON text, so that numbers keep their precision.
pub(super) type Fields = BTreeMap<String, String>;

/// The state of a Vault secret, as it is read before a push or deletion.
#[derive(Default)]
pub(super) struct Current {
    /// The secret's fields, or `None` if it is absent or deleted.
    pub(super) fields: Option<Fields>,
    /// The version for check-and-set; 0 if there never was one.
    pub(super) version: u64,
    managed: bool,
    /// The metadata of KV v2, or null.
    pub(super) metadata: Json,
    /// The metadata path at which ESO has marked this secret as pushed, if that is not the secret's own. This happens
    /// when a remote key repeats the mount path.
    stray_marker: Option<String>,
}

impl Current {
    /// Whether the secret is somebody else's: it exists, but is not marked as pushed. A deleted version can be restored
    /// and has predecessors, so it still belongs to its author.
    fn is_foreign(&self) -> bool {
        !self.managed && (self.fields.is_some() || self.version > 0)
    }
}

#[async_trait]
impl SecretWriter for Client {
    fn recognizes_values(&self) -> bool {
        true
    }

    fn version_prefix(&self) -> Option<&'static str> {
        self.mount.versioned.then_some("")
    }

    async fn push(&self, push: &Push<'_>) -> Result<()> {
        self.push_properties(std::slice::from_ref(push)).await
    }

    fn joins_properties(&self) -> bool {
        true
    }

    /// Writes `pushes`, which all go to one Vault secret, in a single write. An empty property stands for the whole
    /// secret. The marker is the entry by which a secret shows that it was pushed, and a `versioned` mount is KV v2.
    async fn push_properties(&self, pushes: &[Push<'_>]) -> Result<()> {
        let Some(PushRef { key, property }) = pushes.first().map(|push| push.remote) else { return Ok(()) };
        let values = pushes.iter().map(Push::text).collect::<Result<Vec<_>>>()?;
        let properties: Vec<&str> = pushes.iter().map(|push| push.remote.property.as_str()).collect();

        // Read the secret. Fail if a mount that should be KV v2 is v1, or if the secret exists without the marker.
        let _writing = self.writing.lock().await;
        let current = self.current(key).await?;
        self.check_engine(key, &current)?;
        if current.is_foreign() {
            return Err(cloud::not_managed("secret not managed by external-secrets", key));
        }

        // Compute the new fields, and stop if a read would return the same as now.
        let mut fields = updated(current.fields.as_ref(), property, values[0].expose())?;
        for (property, value) in properties.iter().zip(&values).skip(1) {
            fields = updated(Some(&fields), property, value.expose())?;
        }
        if !self.mount.versioned && fields.contains_key(METADATA) {
            return Err(config(format!(
                "KV v1 keeps the marker in the key {METADATA}, so no value can be pushed there"
            )));
        }
        if self.mount.versioned && property.is_empty() && json::loses_digits(&encode(&fields)) {
            return Err(config("KV v2 would round a number in the value; write that number as a string"));
        }
        if current.fields.as_ref().is_some_and(|stored| self.reads_alike(stored, &fields)) {
            return Ok(());
        }

        // If somebody has deleted the newest version, fail unless the new one keeps the keys of the last readable one.
        if self.mount.versioned && !property.is_empty() {
            self.check_restart(key, &current, &properties).await?;
        }
        // Write the metadata before the data, which could never be updated again without the marker. If a whole push
        // changes the set of keys, `checkpoint` notes that, or a later deletion would take it for another writer's
        // change.
        if self.mount.versioned && current.metadata[METADATA][MARKER] != OWNER {
            self.mark(key, &current, None).await?;
        }
        if property.is_empty() && current.fields.as_ref().is_some_and(|old| old.keys().ne(fields.keys())) {
            self.checkpoint(key, &current, Pushed::Whole, &fields).await?;
        }

        let response = self.store(key, fields, current.version).await?;
        // KV v2 responds with the new version. KV v1 accepts any path and responds with nothing, so an empty response
        // calls for another check of the mount's version.
        if self.mount.versioned && response.expose().is_empty() {
            self.check_engine(key, &self.current(key).await?)?;
        }
        Ok(())
    }

    async fn delete(&self, remote: &PushRef) -> Result<()> {
        self.delete_at(&remote.destination()).await.map(drop)
    }

    async fn delete_at(&self, destination: &Destination) -> Result<Option<Leftover>> {
        self.delete_values(&destination.remote.key, &[&destination.remote.property], false).await
    }

    async fn retract(&self, receipt: &Receipt) -> Result<Option<Leftover>> {
        self.retract_properties(std::slice::from_ref(receipt)).await
    }

    async fn retract_properties(&self, receipts: &[Receipt]) -> Result<Option<Leftover>> {
        let Some(first) = receipts.first() else { return Ok(None) };
        let properties = confirmed_properties(self, receipts).await?;
        let moved = receipts.iter().any(|it| it.moved);
        self.delete_values(&first.destination.remote.key, &properties, moved).await
    }

    async fn keeps_last_of(&self, key: &str, properties: &[&str]) -> Result<bool> {
        let current = self.current(key).await?;
        let is_all =
            |fields: &Fields| !fields.is_empty() && fields.keys().all(|it| properties.contains(&it.as_str()));
        Ok(current.managed && 1 < current.version && current.fields.as_ref().is_some_and(is_all))
    }

    async fn exists(&self, PushRef { key, property }: &PushRef) -> Result<bool> {
        let document = self.fetch(&RemoteKey { key: key.clone(), ..RemoteKey::default() }).await;
        match document.and_then(|document| kv::find(document.text()?, property)) {
            Ok(found) => Ok(found.is_some()),
            Err(ProviderError { kind: FailureKind::NotFound, .. }) => Ok(false),
            Err(error) => Err(error),
        }
    }

    async fn address_of(&self, Destination { remote, .. }: &Destination) -> Result<Address> {
        let root = self.api.request(Method::GET, "")?.build()?;
        let namespace =
            root.headers().get("x-vault-namespace").map(|value| String::from_utf8_lossy(value.as_bytes()));
        // Vault treats a namespace as a prefix of the path.
        let path =
            format!("{}/{}", namespace.unwrap_or_default().trim_matches('/'), self.mount.data(&remote.key)?);
        let url = root.uri().to_string();
        let backend = backend("vault", url.strip_suffix("/v1/").unwrap_or(&url), &[]);
        Ok(Address::new(backend, path.trim_start_matches('/'), &remote.property))
    }

    async fn identity(&self, Destination { remote, .. }: &Destination) -> Result<Option<String>> {
        if !self.mount.versioned {
            return Ok(None);
        }
        Ok(self.read_metadata(&self.history(&remote.key)?).await?["created_time"].as_str().map(str::to_owned))
    }

    async fn lacks_value(&self, Destination { remote, .. }: &Destination) -> Result<bool> {
        if !self.mount.versioned {
            return Ok(false);
        }
        let current = self.current(&remote.key).await?;
        Ok(current.fields.is_none() && 0 < current.version)
    }

    async fn inspect(&self, push: &Push<'_>) -> Result<Found> {
        let PushRef { key, property } = push.remote;
        let current = self.current(key).await?;
        self.check_engine(key, &current)?;
        Ok(match &current.fields {
            None if current.is_foreign() => Found::Foreign,
            Some(fields) if property.is_empty() || fields.contains_key(property) => {
                let wanted = push.text().and_then(|value| updated(Some(fields), property, value.expose()));
                Found::present(push, wanted.is_ok_and(|wanted| self.reads_alike(fields, &wanted)))
                    .with_marker(current.managed)
            }
            _ if current.is_foreign() => Found::AbsentInUnmarked,
            _ => Found::Absent,
        })
    }
}

impl Client {
    /// Whether a read would return the same for the `stored` and the `wanted` fields, so that a push can be skipped. KV
    /// v2 returns each number through a float64, and writing `1.0` again for its `1` would push out the history.
    fn reads_alike(&self, stored: &Fields, wanted: &Fields) -> bool {
        stored == wanted
            || self.mount.versioned && json::is_same_when_rounded(&encode(stored), &encode(wanted))
    }

    /// Deletes `properties` from the secret at `key`, where "" is the whole secret, and returns what it left on
    /// purpose. If the value has only `moved` to another address, a secret with earlier versions is not removed.
    async fn delete_values(&self, key: &str, properties: &[&str], moved: bool) -> Result<Option<Leftover>> {
        let _writing = self.writing.lock().await;
        let current = self.current(key).await?;
        if !current.managed {
            return Ok(current.is_foreign().then_some(Leftover::Unmarked));
        }
        let pushed = if properties.contains(&"") { Pushed::Whole } else { Pushed::Properties };
        if pushed == Pushed::Properties {
            let Some(mut fields) = current.fields.clone() else {
                return Ok((current.version > 0).then_some(Leftover::History));
            };
            let before = fields.len();
            fields.retain(|name, _| !properties.contains(&name.as_str()));
            if fields.len() == before {
                return Ok(None);
            }
            if !fields.is_empty() {
                self.checkpoint(key, &current, pushed, &fields).await?;
                return self.store(key, fields, current.version).await.map(|_| None);
            }
        }
        if moved && 1 < current.version {
            return Ok(Some(Leftover::Irrecoverable));
        }
        self.remove_secret(key, &current, pushed).await
    }

    async fn current(&self, key: &str) -> Result<Current> {
        let mut current = Current::default();
        if let Some(body) = self.read(&self.mount.data(key)?, "").await? {
            let kv::Entry { object, version } = kv::entry(&body, self.mount.versioned)?;
            current.version = version.unwrap_or_default();
            current.fields =
                object.map(|object| parse_fields(object.expose()).ok_or_else(kv::unreadable)).transpose()?;
            if let Some(fields) = current.fields.as_mut().filter(|_| !self.mount.versioned) {
                fields.remove(METADATA);
                current.managed = kv::metadata(&body)?.get(MARKER).is_some_and(|owner| owner == OWNER);
            }
        }
        if self.mount.versioned {
            self.read_marker(key, &mut current).await?;
        }
        Ok(current)
    }

    /// Fails if the store says KV v2 but the mount is v1, which shows in a secret without a version.
    fn check_engine(&self, key: &str, current: &Current) -> Result<()> {
        if !self.mount.versioned || current.fields.is_none() || 0 < current.version {
            return Ok(());
        }
        Err(config(format!(
            "the mount is KV v1, but the store has version v2; set version: v1, and delete the stray secrets {} and {}",
            self.mount.data(key)?,
            self.history(key)?
        )))
    }

    async fn read_marker(&self, key: &str, current: &mut Current) -> Result<()> {
        let path = self.history(key)?;
        let exists = current.is_foreign();
        let metadata = match self.read_metadata(&path).await {
            // Creating a secret needs no permission to read metadata.
            Err(ProviderError { kind: FailureKind::Auth, .. }) if !exists => Json::Null,
            metadata => metadata?,
        };
        current.managed = metadata[METADATA][MARKER] == OWNER;
        current.metadata = metadata;

        // If a key repeats the mount path, ESO before 3.0 marks another path. One with versions is another secret.
        if let Some(stray) = self.mount.literal_metadata(key).ok().filter(|stray| exists && *stray != path) {
            let metadata = match self.read_metadata(&stray).await {
                Err(ProviderError { kind: FailureKind::Auth, .. }) if current.managed => Json::Null,
                metadata => metadata?,
            };
            if metadata[METADATA][MARKER] == OWNER && metadata["current_version"] == 0 {
                current.managed = true;
                current.stray_marker = Some(stray);
            }
        }
        Ok(())
    }

    /// The metadata at `path`, or null if there is none.
    async fn read_metadata(&self, path: &str) -> Result<Json> {
        let Some(body) = self.read(path, "").await? else { return Ok(Json::Null) };
        let response: Json = serde_json::from_slice(body.expose()).map_err(|_| kv::unreadable())?;
        response.get("data").filter(|data| data.is_object()).cloned().ok_or_else(kv::unreadable)
    }

    /// The path of the metadata and versions of the secret at `key`.
    fn history(&self, key: &str) -> Result<String> {
        self.mount.versions(key).ok_or_else(|| config("provided Path isn't a valid kv v2 path"))
    }

    /// Marks a KV v2 secret as pushed in its custom metadata, adds `entry` there, and keeps the rest.
    async fn mark(&self, key: &str, current: &Current, entry: Option<(&str, String)>) -> Result<()> {
        let mut custom = current.metadata[METADATA].as_object().cloned().unwrap_or_default();
        custom.insert(MARKER.to_owned(), OWNER.into());
        if let Some((name, value)) = entry {
            custom.insert(name.to_owned(), value.into());
        }
        self.put(&self.history(key)?, json!({METADATA: custom}).to_string()).await.map(drop)
    }

    /// Before a write changes a secret's keys to those of `next`, records in its metadata that the versions so far hold
    /// only pushed keys, if they do. A later deletion would otherwise take the change for another writer's.
    async fn checkpoint(&self, key: &str, current: &Current, pushed: Pushed, next: &Fields) -> Result<()> {
        if !self.mount.versioned || !self.owns_history(key, current, pushed).await? {
            return Ok(());
        }
        self.record(key, current, (CHECKPOINT, pushed.checkpoint(current.version, next))).await
    }

    async fn record(&self, key: &str, current: &Current, entry: (&str, String)) -> Result<()> {
        match self.mark(key, current, Some(entry)).await {
            // The policy may deny it, or the metadata may be full. A missing entry never destroys anything.
            Err(
                ProviderError { kind: FailureKind::Auth, .. }
                | ProviderError { kind: FailureKind::Config, .. },
            ) => Ok(()),
            result => result,
        }
    }

    async fn remove_secret(&self, key: &str, current: &Current, pushed: Pushed) -> Result<Option<Leftover>> {
        if !self.mount.versioned || !self.owns_history(key, current, pushed).await? {
            self.remove_newest(key, current).await?;
            return Ok(self.mount.versioned.then_some(Leftover::History));
        }
        // The newest version is not deleted first, because a retry could not read it for its proof.
        for path in [self.history(key)?].into_iter().chain(current.stray_marker.clone()) {
            let removed = self.remove(&path, &format!("could not delete secret metadata {key}")).await;
            if matches!(removed, Err(ProviderError { kind: FailureKind::Auth, .. })) {
                // A policy that protects the history may still allow this.
                self.remove_newest(key, current).await?;
            }
            removed?;
        }
        Ok(None)
    }

    /// Deletes the newest version. In KV v2 this is a soft deletion, which is recorded first so that a later push
    /// may follow it.
    async fn remove_newest(&self, key: &str, current: &Current) -> Result<()> {
        if self.mount.versioned && current.fields.is_some() {
            self.record(key, current, (DELETED, current.version.to_string())).await?;
        }
        self.remove(&self.mount.data(key)?, &format!("could not delete secret {key}")).await
    }

    async fn store(&self, key: &str, mut fields: Fields, version: u64) -> Result<SecretBytes> {
        let body = if self.mount.versioned {
            format!(r#"{{"data":{},"options":{{"cas":{version}}}}}"#, encode(&fields))
        } else {
            fields.insert(METADATA.to_owned(), json!({MARKER: OWNER}).to_string());
            encode(&fields)
        };
        self.put(&self.mount.data(key)?, body).await
    }

    async fn put(&self, path: &str, body: String) -> Result<SecretBytes> {
        let request = self.api.request(Method::PUT, path)?.header("content-type", "application/json");
        self.api.write("WriteSecretData", request.body(body)).await
    }

    async fn remove(&self, path: &str, failure: &str) -> Result<()> {
        let request = self.api.request(Method::DELETE, path)?;
        self.api.write("DeleteSecret", request).await.map(drop).map_err(|error| error.context(failure))
    }
}

/// The fields after setting one property, or after replacing all with the JSON object `value`.
fn updated(current: Option<&Fields>, property: &str, value: &[u8]) -> Result<Fields> {
    if property.is_empty() {
        let what = if current.is_some() { "incoming secret value" } else { "vault secret" };
        return parse_fields(value)
            .ok_or_else(|| config(format!("error unmarshalling {what}: invalid JSON format")));
    }
    let mut fields = current.cloned().unwrap_or_default();
    if hides_nested(&fields, property) {
        return Err(cloud::would_hide(property));
    }
    match fields.insert(property.to_owned(), kv::canonical(&go_json::string(value, true))?) {
        Some(old) if !old.starts_with('"') => Err(config(format!("error converting {property} to string"))),
        _ => Ok(fields),
    }
}

/// Whether readers of `property` get a nested value, to which they would prefer a new field of that name.
fn hides_nested(fields: &Fields, property: &str) -> bool {
    property.contains('.')
        && !fields.contains_key(property)
        && kv::find(&encode(fields), property).is_ok_and(|it| it.is_some())
}

pub(super) fn parse_fields(object: &[u8]) -> Option<Fields> {
    let object = kv::canonical(std::str::from_utf8(object).ok()?).ok()?;
    Some(json::members(&object)?.into_iter().map(|(name, value)| (name, value.get().to_owned())).collect())
}

fn encode(fields: &Fields) -> String {
    let members: Vec<_> = fields.iter().map(|(name, value)| format!("{}:{value}", json!(name))).collect();
    format!("{{{}}}", members.join(","))
}
