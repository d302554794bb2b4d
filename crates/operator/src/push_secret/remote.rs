//! The calls to one store during one reconcile.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use coffer_model::eso::push_secret::{Entry, store_id};
use coffer_model::eso::store::StoreKey;
use coffer_providers::contract::{
    Address, Capabilities, Destination, Found, Leftover, Provider, ProviderError, Push, PushRef, Receipt,
    RemoteKey, RemoteRef, SecretMap, SecretWriter, SecretsClient, SourceSecret,
};
use coffer_resolver::stores::{Store, Writable};
use coffer_types::time::Clock;
use serde_json::Value as Json;
use tokio_util::sync::CancellationToken;

use super::entries::Write;
use super::guards;
use super::ledger::{Location, Record};
use super::ownership::{Proof, Step, differs};
use super::seed::Seed;
use super::sync::Item;
use crate::object::Meta;
use crate::shutdown::within;
use crate::view::View;

/// After so many transient failures in a row the store counts as down, so that its remaining entries do not each
/// wait for a timeout ahead of the other stores.
const OUTAGE_CALLS: u32 = 5;
/// A longer version or identity of a remote secret is not recorded.
const VERSION_BYTES: usize = 128;
/// The time that the read of an identity gets after SIGTERM.
const LAST_READ: Duration = Duration::from_secs(2);

/// Why a call to a store has no result.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(super) enum RemoteError {
    #[error("the operator is shutting down")]
    Stopping,
    #[error("not tried, because the last {OUTAGE_CALLS} calls to the store failed")]
    Outage,
    #[error("the store reads at another address than it writes to")]
    NoReader,
    #[error("could not verify if secret exists in store: {0}")]
    Inspect(ProviderError),
    #[error("could not read the value: {0}")]
    Read(ProviderError),
    #[error(transparent)]
    Provider(#[from] ProviderError),
}

impl From<RemoteError> for String {
    fn from(error: RemoteError) -> Self {
        error.to_string()
    }
}

/// At shutdown a read is abandoned, a write in flight continues, and no call starts.
pub(super) struct Remote {
    /// `KIND/NAME`.
    pub(super) id: String,
    /// See [`store_version`].
    pub(super) store_version: String,
    name: String,
    provider: Arc<dyn Provider>,
    spec: Json,
    server: String,
    /// The backend of addresses for which the writer names none.
    identity: String,
    writer: Arc<dyn SecretWriter>,
    reader: Arc<dyn SecretsClient>,
    clock: Arc<dyn Clock>,
    stop: CancellationToken,
    failures: AtomicU32,
}

impl Remote {
    pub(super) async fn open(
        view: &View,
        key: &StoreKey,
        owner: &Meta,
        stop: &CancellationToken,
    ) -> Result<Self, String> {
        let namespace = &owner.namespace;
        let store = view.resolver.usable_store(key, namespace)?;
        let (provider, spec) =
            view.resolver.connections.provider(&store).map_err(|error| error.to_string())?;
        let server = provider.address(&spec).unwrap_or_default();
        let writer = if owner.is_deleting() {
            until(stop, view.resolver.connections.cleanup_writer(&store, namespace))
                .await?
                .map_err(|why| why.error)
        } else {
            until(stop, view.resolver.connections.writer(&store, namespace)).await?
        };
        let Writable { reader, writer, .. } = writer.map_err(|error| error.to_string())?;
        Ok(Self {
            id: store_id(key),
            store_version: store_version(&store),
            name: key.name.clone(),
            provider,
            spec,
            identity: format!("{key} {server}").trim_end().to_owned(),
            server,
            writer,
            reader,
            clock: view.clock.clone(),
            stop: stop.clone(),
            failures: AtomicU32::new(0),
        })
    }

    pub(super) async fn locate(&self, entry: &Entry) -> Result<Location, RemoteError> {
        self.check()?;
        let address = until(&self.stop, self.writer.address_of(&destination(entry))).await?;
        // Most writers resolve an address without a request, so success does not show that the store is up.
        Ok(self.qualify(address.or_else(|error| self.count(Err(error)))?))
    }

    pub(super) async fn inspect(
        &self,
        source: &SourceSecret,
        write: &Write<'_>,
    ) -> Result<Found, RemoteError> {
        self.check()?;
        let (secret, to) = (write.secret(source), destination(&write.entry));
        let found = until(&self.stop, self.writer.inspect(&push(&secret, &to))).await?;
        self.count(found).map_err(RemoteError::Inspect)
    }

    /// [`Self::inspect`], with `None` for a login that works but may only write. Any other refusal is an error.
    pub(super) async fn look(
        &self,
        source: &SourceSecret,
        write: &Write<'_>,
    ) -> Result<Option<Found>, RemoteError> {
        let found = self.inspect(source, write).await;
        if let Err(RemoteError::Inspect(ProviderError::Auth(_))) = found {
            let (secret, to) = (write.secret(source), destination(&write.entry));
            if until(&self.stop, self.writer.may_only_write(&push(&secret, &to))).await? == Ok(true) {
                return Ok(None);
            }
        }
        found.map(Some)
    }

    /// Why `step` may not count as a success, if it skips a secret that exists but has no value.
    pub(super) async fn valueless(
        &self,
        entry: &Entry,
        at: &Location,
        (step, found): (Step, Found),
    ) -> Result<Option<String>, RemoteError> {
        if !matches!(step, Step::Skip(_)) || !differs(found) {
            return Ok(None);
        }
        let lacks_value = until(&self.stop, self.writer.lacks_value(&destination(entry))).await?;
        // Most writers send no request, so success does not show that the store is up.
        Ok(lacks_value.or_else(|error| self.count(Err(error))).map_err(RemoteError::Inspect)?.then(|| {
            format!(
                "{} exists but has no value for this entry, as when it is deleted but can be restored, is empty or is \
                 not JSON; correct it, or use another remote key",
                at.address
            )
        }))
    }

    pub(super) async fn deliver(
        &self,
        source: &SourceSecret,
        write: &Write<'_>,
    ) -> Result<Location, RemoteError> {
        self.check()?;
        let (secret, to) = (write.secret(source), destination(&write.entry));
        let receipt = self.count(self.writer.deliver(&push(&secret, &to)).await)?;
        Ok(self.qualify(receipt.address))
    }

    /// Removes the settings that `earlier` has stated for the remote secret of `entry`, and that no longer states.
    pub(super) async fn withdraw_settings(&self, earlier: &Entry, entry: &Entry) -> Result<(), RemoteError> {
        self.check()?;
        let withdrawn = self.writer.withdraw_settings(&destination(earlier), &destination(entry)).await;
        // Most writers send no request, so success does not show that the store is up.
        Ok(withdrawn.or_else(|error| self.count(Err(error)))?)
    }

    /// Whether [`Self::deliver_all`] and [`Self::retract`] change several properties in one request.
    pub(super) fn joins_properties(&self) -> bool {
        self.writer.joins_properties()
    }

    /// Writes properties of one remote secret at once.
    pub(super) async fn deliver_all(&self, items: &[&Item<'_>]) -> Result<(), RemoteError> {
        self.check()?;
        let parts: Vec<_> =
            items.iter().map(|it| (it.write.secret(it.source), destination(&it.write.entry))).collect();
        let pushes: Vec<Push<'_>> = parts.iter().map(|(secret, to)| push(secret, to)).collect();
        Ok(self.count(self.writer.push_properties(&pushes).await)?)
    }

    /// Whether the store returns its values, so that a foreign one has to be taken for a different one.
    pub(super) fn compares(&self) -> bool {
        self.provider.capabilities() != Capabilities::WriteOnly || self.has_versions()
    }

    /// Whether a value that an inspection does not find equal is another one than that of the push.
    pub(super) fn shows_changes(&self) -> bool {
        self.compares() && self.writer.recognizes_values()
    }

    /// [`Self::shows_changes`] for the value of `write`.
    pub(super) fn recognizes(&self, source: &SourceSecret, write: &Write<'_>) -> bool {
        self.compares() && self.writer.recognizes(&push(&write.secret(source), &destination(&write.entry)))
    }

    pub(super) fn has_exact_addresses(&self) -> bool {
        self.writer.has_exact_addresses()
    }

    /// Whether the store's versions can show a later write.
    pub(super) fn has_versions(&self) -> bool {
        self.writer.version_prefix().is_some()
    }

    /// A reader that looks where `entry` is written. The store's own knows no metadata, which can lead a write elsewhere.
    async fn reader(&self, entry: &Entry) -> Result<Option<Arc<dyn SecretsClient>>, RemoteError> {
        let is_plain = entry.metadata.is_none()
            || self.locate(entry).await? == self.locate(&entry.with_metadata(None)).await?;
        Ok(if is_plain { Some(self.reader.clone()) } else { self.writer.reader_at(&destination(entry)) })
    }

    /// The store's version of the remote secret of `entry`, or "" if it cannot be read.
    pub(super) async fn version(&self, entry: &Entry) -> String {
        let (true, Ok(Some(reader))) = (self.has_versions(), self.reader(entry).await) else {
            return String::new();
        };
        let read = until(&self.stop, reader.current_version(&entry.route.remote_ref.remote_key)).await;
        read.ok().and_then(Result::ok).flatten().filter(|it| it.len() <= VERSION_BYTES).unwrap_or_default()
    }

    /// The keys that the store keeps of the Secret that `entry` has pushed whole. The value exists, so even "not
    /// found" leaves them unknown. A store that never returns values shows none.
    pub(super) async fn members(&self, entry: &Entry) -> Result<SecretMap, RemoteError> {
        if !self.compares() || !self.writer.stores_keys() {
            return Ok(SecretMap::new());
        }
        let reader = self.reader(entry).await?.ok_or(RemoteError::NoReader)?;
        let remote = reference(entry, String::new());
        self.read(reader.get_secret_map(&remote)).await?.map_err(RemoteError::Read)
    }

    /// The inner error is lasting, like that of a version that was disabled.
    async fn read<T>(
        &self,
        call: impl Future<Output = Result<T, ProviderError>>,
    ) -> Result<Result<T, ProviderError>, RemoteError> {
        self.check()?;
        match until(&self.stop, call).await? {
            Err(error) if !matches!(error, ProviderError::Retryable(_)) => Ok(Err(error)),
            result => self.count(result).map(Ok).map_err(RemoteError::Read),
        }
    }

    /// The identity of the remote secret of `entry`, if it exists and has one.
    pub(super) async fn identity(&self, entry: &Entry) -> Result<Option<String>, RemoteError> {
        self.check()?;
        let identity = until(&self.stop, self.writer.identity(&destination(entry))).await?;
        Ok(identity.or_else(|error| self.count(Err(error)))?.filter(|it| it.len() <= VERSION_BYTES))
    }

    /// [`Self::identity`] after a write, of which it is a part at shutdown. It fails only if a retry may help: a login
    /// may be allowed to write, but not to read.
    pub(super) async fn written_identity(&self, entry: &Entry) -> Result<Option<String>, RemoteError> {
        let to = destination(entry);
        let Some(identity) = within(LAST_READ, &*self.clock, &self.stop, self.writer.identity(&to)).await
        else {
            return Ok(None);
        };
        match identity.or_else(|error| self.count(Err(error))) {
            Ok(identity) => Ok(identity.filter(|it| it.len() <= VERSION_BYTES)),
            Err(error @ ProviderError::Retryable(_)) => Err(RemoteError::Inspect(error)),
            Err(_) => Ok(None),
        }
    }

    /// Whether someone has deleted the remote secret of `record`, and created another of its name.
    pub(super) async fn is_recreated(&self, record: &Record) -> Result<bool, RemoteError> {
        let Some(written) = &record.identity else { return Ok(false) };
        Ok(self.identity(&record.entry).await?.is_some_and(|now| now != *written))
    }

    /// Compares the value of `entry` with the one in the `written` version.
    pub(super) async fn compare(&self, entry: &Entry, written: &str) -> Result<Seed, RemoteError> {
        let (true, Some(reader)) = (self.has_versions(), self.reader(entry).await?) else {
            return Ok(Seed::Unknown);
        };
        let read = async |version: String| {
            let remote = reference(entry, version);
            let document = self.read(reader.fetch(&remote.remote)).await?;
            Ok::<_, RemoteError>(document.map(|it| (it.version.clone(), reader.value(&it, &remote).ok())))
        };
        let value = match read(String::new()).await? {
            Err(ProviderError::NotFound) => return Ok(Seed::Ours),
            Ok((version, _)) if !written.is_empty() && version == written => return Ok(Seed::Ours),
            Ok((_, Some(value))) if !written.is_empty() => value,
            _ => return Ok(Seed::Unknown),
        };
        Ok(match read(format!("{}{written}", self.writer.version_prefix().unwrap_or_default())).await? {
            Ok((version, Some(old))) if version == written && value == old => Seed::Ours,
            Ok((version, Some(_))) if version == written => Seed::Replaced,
            _ => Seed::Unknown,
        })
    }

    pub(super) fn write_failed(&self, write: &Write<'_>, error: &RemoteError) -> String {
        let key = &write.entry.route.secret_key;
        format!("could not write remote ref {key} to target secretstore {}: {error}", self.name)
    }

    /// Deletes one value, or properties of one remote secret.
    pub(super) async fn retract(&self, proofs: &[&Proof]) -> Result<Option<Leftover>, RemoteError> {
        self.check()?;
        let receipt = |proof: &&Proof| {
            let mut address = proof.location().address.clone();
            if address.backend == self.identity {
                address.backend.clear();
            }
            let mut receipt = Receipt::new(address, destination(proof.entry()));
            receipt.moved = proof.keeps_history();
            receipt
        };
        Ok(self.count(match &Vec::from_iter(proofs.iter().map(receipt))[..] {
            [only] => self.writer.retract(only).await,
            all => self.writer.retract_properties(all).await,
        })?)
    }

    /// Whether the last of several properties of one remote secret would stay, to keep its earlier versions.
    pub(super) async fn keeps_last_of(&self, proofs: &[&Proof]) -> Result<bool, RemoteError> {
        let [first, _, ..] = proofs else { return Ok(false) };
        if !first.keeps_history() {
            return Ok(false);
        }
        self.check()?;
        let key = &first.entry().route.remote_ref.remote_key;
        let properties =
            Vec::from_iter(proofs.iter().map(|it| it.entry().route.remote_ref.property.as_str()));
        let kept = until(&self.stop, self.writer.keeps_last_of(key, &properties)).await?;
        self.count(kept).map_err(RemoteError::Read)
    }

    /// Equal for all stores that may lead to the remote secret at `location`.
    pub(super) fn lock_name(&self, Location { provider, address }: &Location) -> String {
        let backend = if address.backend == self.identity { &self.server } else { &address.backend };
        format!("{provider} {backend} {}", address.object)
    }

    /// Whether `entry` leads to a Kubernetes Secret with the namespace and name of `source`. A server's URL does
    /// not show whether it is this cluster.
    pub(super) fn is_named_as(&self, entry: &Entry, source: &SourceSecret) -> bool {
        let providers = guards::with_built_in(&self.provider);
        let mut targets = providers.filter_map(|it| it.kubernetes_secret(&self.spec, &destination(entry)));
        targets.any(|(namespace, name)| namespace == source.namespace && name == source.name)
    }

    /// Fails if no further call may start.
    pub(super) fn check(&self) -> Result<(), RemoteError> {
        if self.stop.is_cancelled() {
            Err(RemoteError::Stopping)
        } else if OUTAGE_CALLS <= self.failures.load(Ordering::Relaxed) {
            Err(RemoteError::Outage)
        } else {
            Ok(())
        }
    }

    fn count<T>(&self, result: Result<T, ProviderError>) -> Result<T, ProviderError> {
        if matches!(result, Err(ProviderError::Retryable(_))) {
            self.failures.fetch_add(1, Ordering::Relaxed);
        } else {
            self.failures.store(0, Ordering::Relaxed);
        }
        result
    }

    fn qualify(&self, mut address: Address) -> Location {
        if address.backend.is_empty() {
            address.backend.clone_from(&self.identity);
        }
        Location { provider: self.provider.key().to_owned(), address }
    }
}

/// A short text that changes with the spec of `store`, and when it is created again.
pub(super) fn store_version(store: &Store) -> String {
    coffer_model::hash::text_hash(&format!("{} {}", store.uid, store.generation))[..8].to_owned()
}

async fn until<T>(stop: &CancellationToken, read: impl Future<Output = T>) -> Result<T, RemoteError> {
    tokio::select! {
        biased;
        () = stop.cancelled() => Err(RemoteError::Stopping),
        result = read => Ok(result),
    }
}

fn reference(entry: &Entry, version: String) -> RemoteRef {
    let to = &entry.route.remote_ref;
    let remote = RemoteKey { key: to.remote_key.clone(), version, metadata: false };
    RemoteRef { remote, property: to.property.clone() }
}

pub(super) fn destination(entry: &Entry) -> Destination {
    let to = &entry.route.remote_ref;
    let remote = PushRef { key: to.remote_key.clone(), property: to.property.clone() };
    Destination::new(remote, &entry.route.secret_key, entry.metadata.clone())
}

fn push<'a>(secret: &'a SourceSecret, to: &'a Destination) -> Push<'a> {
    Push { secret, secret_key: &to.secret_key, remote: &to.remote, metadata: to.metadata.as_ref() }
}
