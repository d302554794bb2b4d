//! The calls to one store during one reconcile.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use coffer_model::eso::push_secret::{Entry, store_id};
use coffer_model::eso::store::StoreKey;
use coffer_providers::contract::{
    self, Address, Capabilities, Destination, Found, Leftover, Provider, ProviderError, Push, RemoteKey,
    RemoteRef, SecretMap, SecretWriter, SecretsClient, SourceSecret,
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
/// A longer version or identity of a remote secret is not recorded.
const VERSION_BYTES: usize = 128;
/// The time that the read of an identity gets after SIGTERM.
const LAST_READ: Duration = Duration::from_secs(2);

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
    ) -> Result<Self, Error> {
        let namespace = &owner.namespace;
        let store = view.resolver.usable_store(key, namespace)?;
        let (provider, spec) = view.resolver.connections.provider(&store)?;
        let server = provider.address(&spec).unwrap_or_default();
        let writer = if owner.is_deleting() {
            until(stop, view.resolver.connections.cleanup_writer(&store, namespace))
                .await?
                .map_err(|why| why.error)
        } else {
            until(stop, view.resolver.connections.writer(&store, namespace)).await?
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

    pub(super) async fn locate(&self, entry: &Entry) -> Result<Location, Error> {
        self.check()?;
        let address = until(&self.stop, self.writer.address_of(&destination(entry))).await?;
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
        let (none, to) = (SourceSecret::default(), destination(entry));
        let push = push(source.unwrap_or(&none), &to);
        let mut found = self.count(until(&self.stop, self.writer.inspect(&push)).await?);
        if matches!(found, Err(ProviderError::Auth(_)))
            && until(&self.stop, self.writer.may_only_write(&push)).await? == Ok(true)
        {
            found = Ok(Found::Unknown);
        }
        let found = found.map_err(Error::Inspect)?;
        let content = match found {
            Found::Absent => Content::Absent,
            Found::Unknown => Content::Unknown,
            Found::Equal | Found::Marked { equal: true } if source.is_some() => Content::Equal,
            _ => Content::Different,
        };
        let marker = match found {
            Found::Marked { .. } => Marker::Present,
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
        until(&self.stop, self.writer.lacks_value(&destination(entry))).await?.map_err(Error::Inspect)
    }

    /// Whether someone has deleted the remote secret of `receipt`, and created another of its name.
    pub(super) async fn is_recreated(&self, receipt: &Receipt) -> Result<bool, Error> {
        let Some(written) = &receipt.identity else { return Ok(false) };
        self.check()?;
        let identity = until(&self.stop, self.writer.identity(&destination(&receipt.entry))).await?;
        Ok(self.count(identity).map_err(Error::Inspect)?.is_some_and(|now| now != *written))
    }

    /// Whether the value is the one in the version of `receipt`. `None` if the store's versions cannot tell.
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
        let read = until(&self.stop, reader.current_version(&entry.route.remote_ref.remote_key)).await;
        read.ok().and_then(Result::ok).flatten().filter(|it| it.len() <= VERSION_BYTES).unwrap_or_default()
    }

    /// The identity of a remote secret after a write, of which this read is a part at shutdown. It fails only if a
    /// retry may help: a login may be allowed to write, but not to read.
    pub(super) async fn identity(&self, entry: &Entry) -> Result<Option<String>, Error> {
        match within(LAST_READ, &*self.clock, &self.stop, self.writer.identity(&destination(entry))).await {
            Some(Ok(identity)) => Ok(identity.filter(|it| it.len() <= VERSION_BYTES)),
            Some(Err(error @ ProviderError::Retryable(_))) => Err(Error::Inspect(error)),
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

    /// Removes the settings that `earlier` has stated for the remote secret of `entry`, and that no longer states.
    pub(super) async fn withdraw_settings(&self, earlier: &Entry, entry: &Entry) -> Result<(), Error> {
        self.check()?;
        let withdrawn = self.writer.withdraw_settings(&destination(earlier), &destination(entry)).await;
        // Most writers send no request, so success does not show that the store is up.
        Ok(withdrawn.or_else(|error| self.count(Err(error)))?)
    }

    /// Deletes one value, or properties of one remote secret.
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
        let kept = until(&self.stop, self.writer.keeps_last_of(first.remote_key(), &properties)).await?;
        self.count(kept).map_err(Error::Read)
    }

    pub(super) fn write_failed(&self, entry: &Entry, cause: Error) -> Error {
        Error::Write { key: entry.route.secret_key.clone(), store: self.name.clone(), cause: Box::new(cause) }
    }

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
        Ok(entry.metadata.is_none()
            || self.locate(entry).await? == self.locate(&entry.with_metadata(None)).await?)
    }

    pub(super) fn writes_kubernetes_secrets(&self) -> bool {
        guards::with_built_in(&self.provider).any(|it| it.writes_kubernetes_secrets())
    }

    /// Whether [`Self::deliver`] and [`Self::retract`] change several properties in one request.
    pub(super) fn joins_properties(&self) -> bool {
        self.writer.joins_properties()
    }

    /// Whether the store returns its values, so that a foreign one has to be taken for a different one.
    pub(super) fn compares(&self) -> bool {
        self.provider.capabilities() != Capabilities::WriteOnly || self.has_versions()
    }

    /// Whether a value that an inspection does not find equal is another one than that of the push.
    pub(super) fn shows_changes(&self) -> bool {
        self.compares() && self.writer.recognizes_values()
    }

    /// [`Self::shows_changes`] for the value of `target`.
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

    /// Equal for all stores that may lead to the remote secret at `location`.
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

    /// Fails if no further call may start.
    pub(super) fn check(&self) -> Result<(), Error> {
        if self.stop.is_cancelled() {
            Err(Error::Stopping)
        } else if OUTAGE_CALLS <= self.failures.load(Ordering::Relaxed) {
            Err(Error::Outage)
        } else {
            Ok(())
        }
    }

    /// A reader that looks where `entry` is written. The store's own knows no metadata, which can lead a write elsewhere.
    async fn reader(&self, entry: &Entry) -> Result<Option<Arc<dyn SecretsClient>>, Error> {
        Ok(if self.is_readable(entry).await? {
            Some(self.reader.clone())
        } else {
            self.writer.reader_at(&destination(entry))
        })
    }

    /// `None` after a lasting error, like that of a version that was disabled.
    async fn read<T>(
        &self,
        call: impl Future<Output = Result<T, ProviderError>>,
    ) -> Result<Option<T>, Error> {
        self.check()?;
        match self.count(until(&self.stop, call).await?) {
            Err(error @ ProviderError::Retryable(_)) => Err(Error::Read(error)),
            result => Ok(result.ok()),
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

async fn until<T>(stop: &CancellationToken, read: impl Future<Output = T>) -> Result<T, Error> {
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
