//! Reads the entries of one ExternalSecret, and converts their keys and values.
//!
//! A `property` is a path in gjson's syntax. Its `@pretty` can differ from gjson's on malformed JSON and when it sorts
//! duplicate keys. A path that exceeds a limit is an error, and never counts as a deleted value.

use std::sync::Arc;

use coffer_model::eso::external_secret::StoreRef;
use coffer_model::eso::store::StoreKey;
use coffer_providers::budget::{self, Budget};
use coffer_providers::contract::{
    Document, FailureKind, Find, PropertyRoot, ProviderError, RemoteRef, SecretMap, SecretsClient,
};
use coffer_providers::property::Outline;
use coffer_providers::strategies;
use coffer_template::{Engine, Meter};
use coffer_types::SecretBytes;
use coffer_types::time::Timestamp;
use parking_lot::Mutex;

use super::absence::Missing;
use super::entry::EntryPath;
use super::optional::Need;
use super::read_stores::ReadStores;
use super::repeated::Repeated;
use super::rewrite;
use super::unmatched::Unmatched;
use super::versions::SourceVersions;
use crate::spec::{DataEntry, DeletionPolicy, ExternalSecret, FromEntry, Source, Spec};
use crate::stores::Connection;
use crate::stores::reads::{Freshness, ReadKey, ReadResult};
use crate::{Error, ErrorKind, Resolver};

/// Reads the entries of one refresh, and collects what the reads show besides the values.
pub(super) struct Reader<'a> {
    resolver: &'a Resolver,
    owner: &'a ExternalSecret,
    spec: &'a Spec,
    freshness: Freshness,
    budget: Budget,
    /// The versions of the remote keys that were read so far.
    versions: Mutex<SourceVersions>,
    unmatched: Mutex<Unmatched>,
    stores: Mutex<ReadStores>,
    expires: Mutex<Option<Timestamp>>,
    changes: Mutex<Option<Timestamp>>,
    repeated: Mutex<Repeated<'a>>,
}

impl<'a> Reader<'a> {
    pub(super) fn new(
        resolver: &'a Resolver,
        owner: &'a ExternalSecret,
        spec: &'a Spec,
        freshness: Freshness,
    ) -> Self {
        Self {
            resolver,
            owner,
            spec,
            freshness,
            budget: Budget::current(),
            versions: Mutex::default(),
            unmatched: Mutex::default(),
            stores: Mutex::default(),
            expires: Mutex::default(),
            changes: Mutex::default(),
            repeated: Mutex::new(Repeated::of(spec)),
        }
    }

    /// Returns when the earliest of the leases that were read expires.
    pub(super) fn expires(&self) -> Option<Timestamp> {
        *self.expires.lock()
    }

    /// Returns the earliest time at which a store will replace one of the values that were read.
    pub(super) fn changes(&self) -> Option<Timestamp> {
        *self.changes.lock()
    }

    /// Ends the reads of this refresh: drops the cached responses, and releases the memory budget that they took.
    pub(super) fn end_reads(&self) {
        self.repeated.lock().clear();
        self.budget.end_reads();
    }

    pub(super) fn finish(self) -> (Unmatched, ReadStores, SourceVersions) {
        (self.unmatched.into_inner(), self.stores.into_inner(), self.versions.into_inner())
    }

    /// Reads and decodes the value of one entry of `data`.
    pub(super) async fn value(&self, entry: &DataEntry, need: Need) -> Result<SecretBytes, Error> {
        let store = self.store(entry.store.as_deref());
        let connection = self.connection(&store).await?;
        let value = if connection.client.shares_reads() {
            let document = self
                .document(store, &connection, &entry.remote, need)
                .await
                .map_err(|error| Error::of_reference(error, &entry.remote, Missing::Key))?;
            let root = connection.client.property_root();
            self.select(&connection, document, root, &entry.remote, need, |client, document, remote| {
                client.value(document, remote)
            })
            .await?
        } else {
            let value = self.budget.read(|| connection.client.get_secret(&entry.remote)).await;
            value.map_err(|error| {
                Error::of_reference(need.interpret(error), &entry.remote, Missing::KeyOrProperty)
            })?
        };

        self.budget.keep(budget::entry_size(&entry.secret_key, &value)).await?;
        let value = strategies::decode(&entry.decoding, value).map_err(|why| {
            invalid(format!("error applying decoding strategy {} to data: {why}", entry.decoding))
        })?;
        if entry.refuse_null_bytes {
            refuse_null_bytes(&entry.secret_key, &value)?;
        }
        Ok(value)
    }

    /// Reads the values of `dataFrom[index]`. The map is empty for a generator, which the caller runs.
    pub(super) async fn values(
        &self,
        index: usize,
        entry: &FromEntry,
        need: Need,
    ) -> Result<SecretMap, Error> {
        let map = match &entry.source {
            Source::Nothing | Source::Generator(_) => return Ok(SecretMap::new()),
            Source::Extract(remote) => self.extract(entry, remote, need).await?,
            Source::Find(find) => self.find(entry, find).await?,
        };
        self.refine(index, entry, Arc::new(map)).await
    }

    async fn extract(&self, entry: &FromEntry, remote: &RemoteRef, need: Need) -> Result<SecretMap, Error> {
        let store = self.store(entry.store.as_ref());
        let connection = self.connection(&store).await?;
        if !connection.client.shares_reads() {
            let map = self.budget.read(|| connection.client.get_secret_map(remote)).await;
            return map
                .map_err(|error| Error::of_reference(need.interpret(error), remote, Missing::KeyOrProperty));
        }

        let document = self.document(store, &connection, remote, need).await;
        let document = document.map_err(|error| Error::of_reference(error, remote, Missing::Key))?;
        self.select(&connection, document, PropertyRoot::Unknown, remote, need, |client, document, remote| {
            client.map(document, remote)
        })
        .await
    }

    async fn find(&self, entry: &FromEntry, find: &Find) -> Result<SecretMap, Error> {
        let connection = self.connection(&self.store(entry.store.as_ref())).await?;
        let search = self.resolver.search(&connection, find, self.freshness).await?;

        // Other ExternalSecrets share the search, so this one takes a copy.
        let own_target = self.resolver.own_target(&search, self.owner, self.spec).await?;
        let copy = move |meter: &Meter| {
            meter.copy(budget::size(&search.values))?;
            let mut values = search.values.clone();
            if let Some(key) = &own_target {
                values.remove(key);
            }
            Ok::<_, Error>(values)
        };
        self.budget.run(copy).await?
    }

    /// Applies the rewrites, conversion and decoding of `dataFrom[index]` to its values, and records an empty result.
    pub(super) async fn refine(
        &self,
        index: usize,
        entry: &FromEntry,
        map: Arc<SecretMap>,
    ) -> Result<SecretMap, Error> {
        // Edits of a generator are not recorded, so its empty result proves no deletion under any policy.
        let is_generated = matches!(entry.source, Source::Generator(_));
        if map.is_empty() && is_generated && self.spec.target.manifest.is_some() {
            // A generic target does not list what was empty before.
            let stores = &mut *self.stores.lock();
            stores.empty_entries.push(EntryPath::DataFrom(index));
            stores.has_empty_generator = true;
        } else if map.is_empty() && (is_generated || self.spec.target.deletion == DeletionPolicy::Retain) {
            self.unmatched.lock().insert(index, entry);
        } else if map.is_empty() {
            self.stores.lock().empty_entries.push(EntryPath::DataFrom(index));
        }

        let entry = entry.clone();
        let engine = self.resolver.engine.clone();
        let work = move |meter: &Meter| -> Result<SecretMap, Error> {
            let size = budget::size(&map);
            meter.keep(size)?;
            meter.copy(size)?;
            refine(&engine.with_meter(meter), &entry, SecretMap::clone(&map))
        };
        self.budget.run(work).await?
    }

    pub(super) async fn version_date(
        &self,
        store: Option<&StoreRef>,
        remote: &RemoteRef,
    ) -> Result<Option<Timestamp>, Error> {
        let connection = self.connection(&self.store(store)).await?;
        connection.client.version_date(&remote.remote).await.map_err(Error::of_read)
    }

    /// Extracts the property that `remote` names from a remote secret's content, within the refresh's limits on
    /// computation and memory.
    async fn select<T: Send + 'static>(
        &self,
        connection: &Connection,
        outline: Arc<Outline>,
        root: PropertyRoot,
        remote: &RemoteRef,
        need: Need,
        select: fn(&dyn SecretsClient, &Document, &RemoteRef) -> Result<T, ProviderError>,
    ) -> Result<T, Error> {
        let client = connection.client.clone();
        let remote = remote.clone();

        let work = move |meter: &Meter| -> Result<T, Error> {
            let document = outline.excerpt(meter, root, &remote)?;
            budget::pay_for_decoding(meter, document.content.expose())?;
            let selected = select(client.as_ref(), &document, &remote).map_err(|error| need.interpret(error));
            selected.map_err(|error| match meter.exceeded() {
                Some(_) => Error::caused_by(ErrorKind::Limit, "", error),
                None => Error::of_reference(error, &remote, Missing::Property),
            })
        };
        self.budget.run(work).await?
    }

    /// Returns the whole content of the remote secret that `remote` names. It comes from an earlier entry of this
    /// refresh, another caller's recent read, or the store.
    async fn document(
        &self,
        store: StoreKey,
        connection: &Connection,
        remote: &RemoteRef,
        need: Need,
    ) -> Result<Arc<Outline>, ProviderError> {
        let location = (store, remote.remote.clone());
        if let Some(document) = self.repeated.lock().get(&location) {
            return Ok(document);
        }

        let is_optional = need == Need::Optional;
        let read = || async {
            match connection.client.fetch_leased(&remote.remote).await.map_err(|error| need.interpret(error))
            {
                Err(ProviderError { kind: FailureKind::NotFound, .. }) if is_optional => {
                    Ok(ReadResult::Absent)
                }
                result => result.map(|(document, expires)| ReadResult::Document(document, expires)),
            }
        };
        let read_key = if is_optional { ReadKey::OptionalKey } else { ReadKey::Key };
        let shared_read = || {
            self.resolver.reads.get(connection.number, read_key(remote.remote.clone()), self.freshness, read)
        };

        match self.budget.read(shared_read).await? {
            ReadResult::Document(document, expires) => {
                let earliest = &mut *self.expires.lock();
                *earliest = expires.into_iter().chain(*earliest).min();
                let next_change = &mut *self.changes.lock();
                *next_change = document.changes.into_iter().chain(*next_change).min();
                self.versions.lock().add(connection.number, &remote.remote, &document.version);
                let outline = Arc::new(Outline::new(document));
                self.repeated.lock().keep(location, &outline, &self.budget);
                Ok(outline)
            }
            ReadResult::Absent => Err(ProviderError::not_found()),
            ReadResult::Search(_) => Err(ProviderError::retryable("the read gave a list")),
        }
    }

    /// Returns the key of the store that `reference` names, or else of the ExternalSecret's store.
    fn store(&self, reference: Option<&StoreRef>) -> StoreKey {
        reference.or(self.spec.store.as_ref()).unwrap_or(&StoreRef::default()).key(&self.owner.key.namespace)
    }

    /// Connects to a store after checking its class and namespace conditions. Unless a person has requested the
    /// refresh, the store may also have to be ready.
    async fn connection(&self, key: &StoreKey) -> Result<Connection, Error> {
        let namespace = &self.owner.key.namespace;
        let store = if self.freshness.is_requested {
            self.resolver.usable_store(key, namespace)?
        } else {
            self.resolver.readable_store(key, namespace)?
        };

        // A "not found" during login says nothing about the secret.
        let connection =
            self.resolver.connections.connect(&store, namespace, self.freshness.max_age.is_zero()).await;
        let connection = connection.map_err(|error| {
            let has_provider = self.resolver.connections.provider(&store).is_ok();
            let kind = if has_provider { ErrorKind::Login } else { ErrorKind::StoreUnusable };
            Error::caused_by(kind, "", error)
        })?;

        // A store without a server has its values in its spec, so an edit that removes one is a real deletion.
        if self.spec.target.deletion != DeletionPolicy::Retain && connection.provider.has_server() {
            self.stores.lock().insert(&store);
        }
        Ok(connection)
    }
}

/// Rewrites or converts the keys, validates them, and decodes the values.
fn refine(engine: &Engine, entry: &FromEntry, map: SecretMap) -> Result<SecretMap, Error> {
    let failed = |what: &str, why: String| {
        Error::of_work(ErrorKind::Conversion, &engine.meter(), format!("error applying {what}: {why}"))
    };
    let map = if entry.rewrites.is_empty() && !matches!(entry.source, Source::Generator(_)) {
        let what = format!("conversion strategy {} to keys", entry.conversion);
        strategies::convert_keys(&entry.conversion, map).map_err(|why| failed(&what, why))?
    } else {
        rewrite::apply(engine, &entry.rewrites, map)
            .map_err(|why| failed("rewrite to keys", why.to_string()))?
    };
    let map = strategies::validate_keys(map).map_err(|why| {
        invalid(format!("invalid secret keys (TIP: use rewrite or conversionStrategy to change keys): {why}"))
    })?;

    let what = format!("decoding strategy {} to data", entry.decoding);
    let map = strategies::decode_map(&entry.decoding, map).map_err(|why| failed(&what, why))?;
    if entry.refuse_null_bytes {
        for (key, value) in &map {
            refuse_null_bytes(key, value)?;
        }
    }
    Ok(map)
}

fn refuse_null_bytes(key: &str, value: &SecretBytes) -> Result<(), Error> {
    if value.expose().contains(&0) {
        return Err(invalid(format!(
            "fetched secret value for key {key:?} contains null bytes; use a text-safe format such as PEM/base64 or leave nullBytePolicy unset for intentional binary data"
        )));
    }
    Ok(())
}

fn invalid(message: String) -> Error {
    Error::new(ErrorKind::Conversion, message)
}
