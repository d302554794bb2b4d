//! The calls to one store during one reconcile.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use coffer_model::eso::push_secret::{Entry, store_id};
use coffer_model::eso::store::StoreKey;
use coffer_providers::contract::{
    self, Address, Capabilities, Destination, FailureKind, Found, Leftover, Provider, ProviderError, Push,
    RemoteKey, RemoteRef, SecretMap, SecretWriter, SecretsClient, SourceSecret,
};
use coffer_resolver::stores::{Store, Writable};
use coffer_types::SecretBytes;
use coffer_types::time::Clock;
use serde_json::Value as Json;
use tokio_util::sync::CancellationToken;

use super::deletion::Proof;
use super::observed::{Content, Marker, Stored, Target, WayBack};
use crate::api::object::Meta;
use crate::context::shutdown::within;
use crate::context::view::View;
use crate::push_record::address::Location;
use crate::push_record::entries::destination;
use crate::push_record::error::Error;
use crate::push_record::guards;
use crate::push_record::ledger::Receipt;

/// After so many transient failures in a row the store counts as down, so that its remaining entries do not each
/// wait for a timeout ahead of the other stores.
const OUTAGE_CALLS: u32 = 5;
/// The longest version or identity of a remote secret that a receipt records.
const VERSION_BYTES: usize = 128;
/// The time after SIGTERM for reading the ID of a remote secret that was just written, which its receipt needs.
const LAST_READ: Duration = Duration::from_secs(2);

/// An open store. At shutdown a read is abandoned, a write in flight continues, and no call starts.
pub(super) struct Remote {
    /// The store as receipts name it: `KIND/NAME`.
    pub(super) id: String,
    /// A digest that changes when the store's spec is edited, or the store is recreated.
    pub(super) store_version: String,
    name: String,
    provider: Arc<dyn Provider>,
    spec: Json,
    server: String,
    /// The backend to record in an address for which the writer names none.
    identity: String,
    writer: Arc<dyn SecretWriter>,
    reader: Arc<dyn SecretsClient>,
    clock: Arc<dyn Clock>,
    stop: CancellationToken,
    /// The number of transient failures in a row. At [`OUTAGE_CALLS`], the store counts as down.
    failures: AtomicU32,
}

impl Remote {
    pub(super) async fn open(
        view: &View,
        key: &StoreKey,
        owner: &Meta,
        stop: &CancellationToken,
    ) -> Result<Self, Error> {
        let namespace = &owner.namespace;
        let store = view.resolver.usable_store(key, namespace)?;
        let (provider, spec) = view.resolver.connections.provider(&store)?;
        let server = provider.address(&spec).unwrap_or_default();
        let writer = if owner.is_deleting() {
            until_stopped(stop, view.resolver.connections.cleanup_writer(&store, namespace))
                .await?
                .map_err(|why| why.error)
        } else {
            until_stopped(stop, view.resolver.connections.writer(&store, namespace)).await?
        };
        let Writable { reader, writer, .. } = writer?;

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

    /// Fails if this store would ignore the property of `entry`.
    pub(super) fn check_property(&self, entry: &Entry) -> Result<(), Error> {
        Ok(self.writer.check_property(&destination(entry).remote.property)?)
    }

    /// The address to which this store leads `entry`.
    pub(super) async fn locate(&self, entry: &Entry) -> Result<Location, Error> {
        self.check()?;
        let address = until_stopped(&self.stop, self.writer.address_of(&destination(entry))).await?;
        // Most writers resolve an address without a request, so success does not show that the store is up.
        Ok(self.qualify(address.or_else(|error| self.count(Err(error)))?))
    }

    /// What is at the address of `entry`, compared with `source` if that is known.
    pub(super) async fn inspect(
        &self,
        entry: &Entry,
        at: &Location,
        source: Option<&SourceSecret>,
    ) -> Result<Stored, Error> {
        self.check()?;
        let none = SourceSecret::default();
        let to = destination(entry);
        let push = push(source.unwrap_or(&none), &to);
        let mut found = self.count(until_stopped(&self.stop, self.writer.inspect(&push)).await?);
        if matches!(found, Err(ProviderError { kind: FailureKind::Auth, .. }))
            && until_stopped(&self.stop, self.writer.may_only_write(&push)).await? == Ok(true)
        {
            found = Ok(Found::Unknown);
        }
        let found = found.map_err(Error::Inspect)?;

        let content = match found {
            Found::Absent | Found::AbsentInUnmarked => Content::Absent,
            Found::Unknown => Content::Unknown,
            Found::Equal | Found::Marked { equal: true } if source.is_some() => Content::Equal,
            _ => Content::Different,
        };
        let marker = match found {
            Found::Marked { .. } => Marker::Present,
            Found::AbsentInUnmarked => Marker::Missing,
            Found::Foreign
                if guards::with_built_in(&self.provider).any(|it| it.requires_marker(&at.address)) =>
            {
                Marker::Missing
            }
            _ => Marker::NotRequired,
        };
        Ok(Stored { content, marker })
    }

    /// Whether the remote secret of `entry` exists although no reader gets a value.
    pub(super) async fn lacks_value(&self, entry: &Entry) -> Result<bool, Error> {
        until_stopped(&self.stop, self.writer.lacks_value(&destination(entry))).await?.map_err(Error::Inspect)
    }

    /// Whether someone has deleted the remote secret of `receipt`, and created another of its name.
    pub(super) async fn is_recreated(&self, receipt: &Receipt) -> Result<bool, Error> {
        let Some(written) = &receipt.identity else { return Ok(false) };
        self.check()?;
        let identity = until_stopped(&self.stop, self.writer.identity(&destination(&receipt.entry))).await?;
        Ok(self.count(identity).map_err(Error::Inspect)?.is_some_and(|now| now != *written))
    }

    /// Whether the current value equals that in the version which `receipt` records, or `None` if the store's
    /// versions cannot show that.
    pub(super) async fn is_unchanged(&self, receipt: &Receipt) -> Result<Option<bool>, Error> {
        let written = receipt.version.as_deref().filter(|it| !it.is_empty());
        let Some((written, prefix)) = written.zip(self.writer.version_prefix()) else { return Ok(None) };
        let Some(reader) = self.reader(&receipt.entry).await? else { return Ok(None) };
        let read = async |version: String| {
            let remote = reference(&receipt.entry, version);
            let document = self.read(reader.fetch(&remote.remote)).await?;
            Ok::<_, Error>(document.map(|it| (it.version.clone(), reader.value(&it, &remote).ok())))
        };

        let value = match read(String::new()).await? {
            Some((version, _)) if version == written => return Ok(Some(true)),
            Some((_, Some(value))) => value,
            _ => return Ok(None),
        };
        let earlier = read(format!("{prefix}{written}")).await?.filter(|(version, _)| version == written);
        Ok(earlier.and_then(|(_, old)| Some(old? == value)))
    }

    /// The value at the address of `entry`, if the store returns it.
    pub(super) async fn value(&self, entry: &Entry) -> Result<Option<SecretBytes>, Error> {
        let Some(reader) = self.reader(entry).await? else { return Ok(None) };
        self.read(reader.get_secret(&reference(entry, String::new()))).await
    }

    /// The keys of the remote secret or property of `entry`, if the store returns them.
    pub(super) async fn members(&self, entry: &Entry) -> Result<Option<SecretMap>, Error> {
        let Some(reader) = self.reader(entry).await? else { return Ok(None) };
        self.read(reader.get_secret_map(&reference(entry, String::new()))).await
    }

    /// The store's version of the remote secret of `entry`, or "" if it cannot be read.
    pub(super) async fn version(&self, entry: &Entry) -> String {
        let (true, Ok(Some(reader))) = (self.has_versions(), self.reader(entry).await) else {
            return String::new();
        };
        let read =
            until_stopped(&self.stop, reader.current_version(&entry.route.remote_ref.remote_key)).await;
        read.ok().and_then(Result::ok).flatten().filter(|it| it.len() <= VERSION_BYTES).unwrap_or_default()
    }

    /// Reads the identity of a remote secret after a write. At shutdown, this read still gets [`LAST_READ`]. It
    /// fails only if a retry may help, because a login may be allowed to write but not to read.
    pub(super) async fn identity(&self, entry: &Entry) -> Result<Option<String>, Error> {
        match within(LAST_READ, &*self.clock, &self.stop, self.writer.identity(&destination(entry))).await {
            Some(Ok(identity)) => Ok(identity.filter(|it| it.len() <= VERSION_BYTES)),
            Some(Err(error @ ProviderError { kind: FailureKind::Retryable, .. })) => {
                Err(Error::Inspect(error))
            }
            _ => Ok(None),
        }
    }

    /// Writes one value, or properties of one remote secret.
    pub(super) async fn deliver(&self, targets: &[&Target]) -> Result<(), Error> {
        let destinations = Vec::from_iter(targets.iter().map(|it| destination(&it.next.entry)));
        let pushes = Vec::from_iter(targets.iter().zip(&destinations).map(|(it, to)| push(&it.secret, to)));
        Ok(self.count(match &pushes[..] {
            [only] => self.writer.deliver(only).await.map(drop),
            all => self.writer.push_properties(all).await,
        })?)
    }

    /// Removes from the remote secret the settings that the `earlier` entry has stated and `entry` no longer does.
    pub(super) async fn withdraw_settings(&self, earlier: &Entry, entry: &Entry) -> Result<(), Error> {
        self.check()?;
        let withdrawn = self.writer.withdraw_settings(&destination(earlier), &destination(entry)).await;
        // Most writers send no request, so success does not show that the store is up.
        Ok(withdrawn.or_else(|error| self.count(Err(error)))?)
    }

    /// Deletes one value, or properties of one remote secret. Returns why the provider has left it, if it has.
    pub(super) async fn retract(&self, proofs: &[&Proof<'_>]) -> Result<Option<Leftover>, Error> {
        self.check()?;
        let receipts = Vec::from_iter(proofs.iter().map(|proof| {
            let mut address = proof.location().address.clone();
            if address.backend == self.identity {
                address.backend.clear();
            }
            let mut receipt = contract::Receipt::new(address, destination(&proof.unwanted().receipt.entry));
            receipt.moved = proof.unwanted().keeps_history;
            receipt
        }));
        Ok(self.count(match &receipts[..] {
            [only] => self.writer.retract(only).await,
            all => self.writer.retract_properties(all).await,
        })?)
    }

    /// Whether the last of several properties of one remote secret would stay, to keep its earlier versions.
    pub(super) async fn keeps_last_of(&self, proofs: &[&Proof<'_>]) -> Result<bool, Error> {
        let first = match proofs {
            [first, _, ..] if first.unwanted().keeps_history => &first.unwanted().receipt,
            _ => return Ok(false),
        };
        self.check()?;
        let properties = Vec::from_iter(
            proofs.iter().map(|it| it.unwanted().receipt.entry.route.remote_ref.property.as_str()),
        );
        let kept =
            until_stopped(&self.stop, self.writer.keeps_last_of(first.remote_key(), &properties)).await?;
        self.count(kept).map_err(Error::Read)
    }

    pub(super) fn write_failed(&self, entry: &Entry, cause: Error) -> Error {
        Error::Write { key: entry.route.secret_key.clone(), store: self.name.clone(), cause: Box::new(cause) }
    }

    /// How a value at the address of `entry` can be backed up, or `None` if the store returns no values.
    pub(super) async fn way_back(&self, entry: &Entry) -> Result<Option<WayBack>, Error> {
        // A Kubernetes Secret has a version, but no history.
        if self.has_versions() && !self.writes_kubernetes_secrets() {
            return Ok(Some(WayBack::Version));
        }
        let copy = if self.is_readable(entry).await? { WayBack::Copy } else { WayBack::CopyIfOwn };
        Ok(self.compares().then_some(copy))
    }

    /// Whether a read through the store finds the address of `entry`. Its metadata can lead a write elsewhere.
    async fn is_readable(&self, entry: &Entry) -> Result<bool, Error> {
        Ok(self.writer.is_read_back()
            && (entry.metadata.is_none()
                || self.locate(entry).await? == self.locate(&entry.with_metadata(None)).await?))
    }

    pub(super) fn writes_kubernetes_secrets(&self) -> bool {
        guards::with_built_in(&self.provider).any(|it| it.writes_kubernetes_secrets())
    }

    /// Whether [`Self::deliver`] and [`Self::retract`] change several properties in one request.
    pub(super) fn joins_properties(&self) -> bool {
        self.writer.joins_properties()
    }

    /// Whether the store returns its values, so that they can be compared with the source.
    pub(super) fn compares(&self) -> bool {
        self.provider.capabilities() != Capabilities::WriteOnly || self.has_versions()
    }

    /// Whether an inspection recognizes pushed values, so that one which it does not find equal has really changed.
    pub(super) fn shows_changes(&self) -> bool {
        self.compares() && self.writer.recognizes_values()
    }

    /// Whether the store would recognize the value of `target` once it is pushed, so that a difference shows a real
    /// change.
    pub(super) fn recognizes(&self, target: &Target) -> bool {
        self.compares() && self.writer.recognizes(&push(&target.secret, &destination(&target.next.entry)))
    }

    pub(super) fn has_exact_addresses(&self) -> bool {
        self.writer.has_exact_addresses()
    }

    /// Whether the store's versions can show a later write.
    pub(super) fn has_versions(&self) -> bool {
        self.writer.version_prefix().is_some()
    }

    /// The name of the lock for the remote secret at `location`. It is the same for all stores that may lead there.
    pub(super) fn lock_name(&self, Location { provider, address }: &Location) -> String {
        let backend = if address.backend == self.identity { &self.server } else { &address.backend };
        format!("{provider} {backend} {}", address.object)
    }

    /// The name of the Kubernetes Secret that `entry` leads to, if it is in a namespace called `namespace`. A server's
    /// URL does not show whether it is this cluster.
    pub(super) fn secret_in(&self, namespace: &str, entry: &Entry) -> Option<String> {
        let secret = guards::with_built_in(&self.provider)
            .find_map(|it| it.kubernetes_secret(&self.spec, &destination(entry)));
        secret.filter(|(its, _)| its == namespace).map(|(_, name)| name)
    }

    /// Fails if no further call may start, because the operator is stopping or the store counts as down.
    pub(super) fn check(&self) -> Result<(), Error> {
        if self.stop.is_cancelled() {
            Err(Error::Stopping)
        } else if OUTAGE_CALLS <= self.failures.load(Ordering::Relaxed) {
            Err(Error::Outage)
        } else {
            Ok(())
        }
    }

    /// A reader for the address to which `entry` is written, if there is one. The store's own reader ignores the
    /// entry's metadata, which can lead a write elsewhere.
    async fn reader(&self, entry: &Entry) -> Result<Option<Arc<dyn SecretsClient>>, Error> {
        Ok(if self.is_readable(entry).await? {
            Some(self.reader.clone())
        } else {
            self.writer.reader_at(&destination(entry))
        })
    }

    /// Awaits a read. Only a transient error fails. A lasting one, as for a disabled version, gives `None`.
    async fn read<T>(
        &self,
        call: impl Future<Output = Result<T, ProviderError>>,
    ) -> Result<Option<T>, Error> {
        self.check()?;
        match self.count(until_stopped(&self.stop, call).await?) {
            Err(error @ ProviderError { kind: FailureKind::Retryable, .. }) => Err(Error::Read(error)),
            result => Ok(result.ok()),
        }
    }

    /// Counts a transient failure towards the limit at which the store counts as down, or resets that count. Returns
    /// `result`.
    fn count<T>(&self, result: Result<T, ProviderError>) -> Result<T, ProviderError> {
        if matches!(result, Err(ProviderError { kind: FailureKind::Retryable, .. })) {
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

/// A short digest that changes with the spec of `store`, and when the store is recreated.
pub(super) fn store_version(store: &Store) -> String {
    coffer_model::hash::text_hash(&format!("{} {}", store.uid, store.generation))[..8].to_owned()
}

async fn until_stopped<T>(stop: &CancellationToken, read: impl Future<Output = T>) -> Result<T, Error> {
    tokio::select! {
        biased;
        () = stop.cancelled() => Err(Error::Stopping),
        result = read => Ok(result),
    }
}

fn reference(entry: &Entry, version: String) -> RemoteRef {
    let to = &entry.route.remote_ref;
    let remote = RemoteKey { key: to.remote_key.clone(), version, metadata: false };
    RemoteRef { remote, property: to.property.clone() }
}

fn push<'a>(secret: &'a SourceSecret, to: &'a Destination) -> Push<'a> {
    Push { secret, secret_key: &to.secret_key, remote: &to.remote, metadata: to.metadata.as_ref() }
}
