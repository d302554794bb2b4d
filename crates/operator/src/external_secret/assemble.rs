//! The data of a Secret, put together from what the stores give.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use coffer_model::eso::external_secret::StoreRef;
use coffer_providers::budget::{self, Budget};
use coffer_providers::contract::{Document, ProviderError, RemoteRef, SecretMap, SecretsClient};
use coffer_providers::strategies;
use coffer_template::{Engine, Limit, Meter};
use coffer_types::SecretBytes;
use parking_lot::Mutex;

use super::rewrite;
use super::spec::{DataEntry, DeletionPolicy, ExternalSecret, FromEntry, Source, Spec};
use super::unmatched::Unmatched;
use super::versions::SourceVersions;
use crate::generator::{self, Resolved, Run, Unresolved};
use crate::reads::{Answer, What};
use crate::shared::Shared;
use crate::store::manager::Connection;

/// Why there is no data. Texts hold no secret bytes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Failure {
    /// Upstream's text, for the event.
    pub(crate) text: String,
    /// Every entry that the store does not have, not only the first.
    pub(crate) missing: Vec<String>,
}

/// The data, and which entries were left out because the store does not have them.
pub(crate) struct Assembled {
    pub(crate) data: SecretMap,
    pub(crate) skipped: Vec<String>,
    /// The paths of the skipped entries.
    pub(crate) absent: Vec<String>,
    /// Empty unless the deletion policy is `Retain`.
    pub(crate) unmatched: Unmatched,
    pub(crate) versions: SourceVersions,
}

/// The generators of a spec, by the index of their `dataFrom` entry.
pub(crate) type Generators = BTreeMap<usize, Result<Resolved, Unresolved>>;

/// Reads the generators that `spec` names. `None` if one of them belongs to another controller class.
pub(crate) async fn resolve_generators(
    shared: &Shared,
    owner: &ExternalSecret,
    spec: &Spec,
) -> Option<Generators> {
    let mut generators = Generators::new();
    for (index, reference) in spec.generators().collect::<Vec<_>>() {
        generators.insert(index, generator::resolve(shared, &owner.key.namespace, reference).await);
    }
    generators.values().flatten().all(|generator| generator.is_ours(shared)).then_some(generators)
}

/// Reads everything that `spec` names; a read that somebody else made at most `max_age` ago is shared.
/// Without `generate`, the entries of generators are left out.
pub(crate) async fn assemble(
    shared: &Shared,
    owner: &ExternalSecret,
    spec: &Spec,
    max_age: Duration,
    generate: Option<(&Generators, &mut Run)>,
) -> Result<Assembled, Failure> {
    let reader = Reader {
        shared,
        owner,
        spec,
        max_age,
        budget: Budget::current(),
        versions: Mutex::default(),
        unmatched: Mutex::default(),
    };
    let mut absent = Absent::default();
    let mut maps = Vec::with_capacity(spec.data_from.len());
    for (index, entry) in spec.data_from.iter().enumerate() {
        maps.push(
            absent.sort(Place::From(index, entry), reader.from(index, entry).await)?.unwrap_or_default(),
        );
    }
    let mut values = SecretMap::new();
    for (index, entry) in spec.data.iter().enumerate() {
        let value = absent.sort(Place::Data(index, &entry.remote.remote.key), reader.value(entry).await)?;
        values.extend(value.map(|value| (entry.secret_key.clone(), value)));
    }
    if let Some(first) = absent.0.first().filter(|_| spec.target.deletion == DeletionPolicy::Retain) {
        return Err(absent.failure(first, &ProviderError::NotFound.to_string()));
    }
    // Generators run last, so that retries against a failing store issue no credentials.
    if let Some((generators, run)) = generate {
        for (index, entry) in spec.data_from.iter().enumerate() {
            let Some(generator) = generators.get(&index) else {
                run.supersede(&index.to_string());
                continue;
            };
            let generated = reader.generate(index, entry, generator, run).await;
            maps[index] = absent.sort(Place::From(index, entry), generated)?.unwrap_or_default();
        }
    }
    let mut data = SecretMap::new();
    for mut map in maps.into_iter().chain([values]) {
        data.append(&mut map);
    }
    let skipped = absent.0.iter().map(Place::skipped).collect();
    let absent = absent.0.iter().map(Place::name).collect();
    Ok(Assembled {
        data,
        skipped,
        absent,
        unmatched: reader.unmatched.into_inner(),
        versions: reader.versions.into_inner(),
    })
}

/// An entry of the spec, for messages.
enum Place<'a> {
    From(usize, &'a FromEntry),
    /// With its remote key.
    Data(usize, &'a str),
}

impl Place<'_> {
    fn name(&self) -> String {
        match self {
            Self::From(index, _) => format!("spec.dataFrom[{index}]"),
            Self::Data(index, key) => format!("spec.data[{index}] (key: {key})"),
        }
    }

    fn field(&self) -> &'static str {
        match self {
            Self::From(_, FromEntry { source: Source::Find(_), .. }) => ".find",
            Self::From(_, FromEntry { source: Source::Generator(_), .. }) => ".sourceRef.generatorRef",
            Self::From(..) => ".extract",
            Self::Data(..) => "",
        }
    }

    fn skipped(&self) -> String {
        match self {
            Self::From(index, _) => format!("secret does not exist at provider using spec.dataFrom[{index}]"),
            // Upstream's text says dataFrom here too.
            Self::Data(index, key) => {
                format!("secret does not exist at provider using spec.dataFrom[{index}] (key={key})")
            }
        }
    }
}

/// The entries that their store does not have.
#[derive(Default)]
struct Absent<'a>(Vec<Place<'a>>);

impl<'a> Absent<'a> {
    /// Separates a value, an absence (which it notes) and a failure.
    fn sort<T>(&mut self, place: Place<'a>, result: Result<T, Problem>) -> Result<Option<T>, Failure> {
        match result {
            Ok(value) => Ok(Some(value)),
            Err(Problem::Failed(why)) => Err(self.failure(&place, &why)),
            Err(Problem::Missing) => {
                self.0.push(place);
                Ok(None)
            }
        }
    }

    fn failure(&self, place: &Place<'_>, why: &str) -> Failure {
        let text = format!("error processing {}{}, err: {why}", place.name(), place.field());
        Failure { text, missing: self.0.iter().map(Place::name).collect() }
    }
}

enum Problem {
    Missing,
    Failed(String),
}

impl From<ProviderError> for Problem {
    fn from(error: ProviderError) -> Self {
        match error {
            ProviderError::NotFound => Self::Missing,
            other => Self::Failed(other.to_string()),
        }
    }
}

impl From<Limit> for Problem {
    fn from(limit: Limit) -> Self {
        Self::Failed(limit.to_string())
    }
}

struct Reader<'a> {
    shared: &'a Shared,
    owner: &'a ExternalSecret,
    spec: &'a Spec,
    max_age: Duration,
    budget: Budget,
    /// Of what was read so far.
    versions: Mutex<SourceVersions>,
    unmatched: Mutex<Unmatched>,
}

impl Reader<'_> {
    async fn value(&self, entry: &DataEntry) -> Result<SecretBytes, Problem> {
        let connection = self.connection(entry.store.as_ref()).await?;
        let value = if connection.client.shares_reads() {
            let document = self.document(&connection, &entry.remote).await.map_err(|error| match error {
                ProviderError::NotFound => connection.client.missing_value(&entry.remote),
                other => other,
            })?;
            self.select(&connection, document, &entry.remote, |client, document, remote| {
                client.value(document, remote)
            })
            .await?
        } else {
            connection.client.get_secret(&entry.remote).await?
        };
        self.budget.keep(budget::entry_size(&entry.secret_key, &value)).await?;
        let value = strategies::decode(&entry.decoding, value).map_err(|why| {
            Problem::Failed(format!("error applying decoding strategy {} to data: {why}", entry.decoding))
        })?;
        if entry.refuse_null_bytes {
            refuse_null_bytes(&entry.secret_key, &value)?;
        }
        Ok(value)
    }

    async fn from(&self, index: usize, entry: &FromEntry) -> Result<SecretMap, Problem> {
        let map = match &entry.source {
            Source::Nothing | Source::Generator(_) => return Ok(SecretMap::new()),
            Source::Extract(remote) => {
                let connection = self.connection(entry.store.as_ref()).await?;
                Arc::new(if connection.client.shares_reads() {
                    let document = self.document(&connection, remote).await?;
                    self.select(&connection, document, remote, |client, document, remote| {
                        client.map(document, remote)
                    })
                    .await?
                } else {
                    connection.client.get_secret_map(remote).await?
                })
            }
            Source::Find(find) => {
                let connection = self.connection(entry.store.as_ref()).await?;
                let (client, search) = (connection.client.clone(), find.clone());
                let read = || async move {
                    client.get_all_secrets(&search).await.map(|map| Answer::Map(Arc::new(map)))
                };
                let what = What::Find(find.clone());
                let answer = self.shared.reads.get(connection.number, what, self.max_age, read).await;
                let answer = answer.map_err(|error| error.context("error getting all secrets"))?;
                let Answer::Map(map) = answer else {
                    return Err(Problem::Failed("the search returned a single value".to_owned()));
                };
                if map.is_empty() && self.spec.target.deletion == DeletionPolicy::Retain {
                    self.unmatched.lock().insert(index, find, entry.store.as_ref());
                }
                map
            }
        };
        self.refine(entry, map).await
    }

    async fn generate(
        &self,
        index: usize,
        entry: &FromEntry,
        generator: &Result<Resolved, Unresolved>,
        run: &mut Run,
    ) -> Result<SecretMap, Problem> {
        let generator = generator.as_ref().map_err(|error| Problem::Failed(error.to_string()))?;
        let generated = run.generate(generator, &index.to_string()).await;
        let generated = generated.map_err(|why| Problem::Failed(format!("error using generator: {why}")))?;
        self.refine(entry, Arc::new(generated)).await
    }

    async fn refine(&self, entry: &FromEntry, map: Arc<SecretMap>) -> Result<SecretMap, Problem> {
        let (entry, engine) = (entry.clone(), self.shared.engine.clone());
        let work = move |meter: &Meter| -> Result<SecretMap, Problem> {
            let size = budget::size(&map);
            meter.keep(size)?;
            meter.copy(size)?;
            refine(&engine.with_meter(meter), &entry, SecretMap::clone(&map))
        };
        self.budget.run(work).await?
    }

    /// Selects a part of a document. A property path pays for its own work.
    async fn select<T: Send + 'static>(
        &self,
        connection: &Connection,
        document: Document,
        remote: &RemoteRef,
        select: fn(&dyn SecretsClient, &Document, &RemoteRef) -> Result<T, ProviderError>,
    ) -> Result<T, Problem> {
        let (client, remote) = (connection.client.clone(), remote.clone());
        let work = move |meter: &Meter| -> Result<T, ProviderError> {
            meter.copy(document.content.len())?;
            select(client.as_ref(), &document, &remote)
        };
        Ok(self.budget.run(work).await??)
    }

    async fn document(&self, connection: &Connection, remote: &RemoteRef) -> Result<Document, ProviderError> {
        let (client, key) = (connection.client.clone(), remote.remote.clone());
        let read = || async move { client.fetch(&key).await.map(Answer::Document) };
        let what = What::Key(remote.remote.clone());
        match self.shared.reads.get(connection.number, what, self.max_age, read).await? {
            Answer::Document(document) => {
                self.versions.lock().add(connection.number, &remote.remote, &document.version);
                Ok(document)
            }
            Answer::Map(_) => Err(ProviderError::Retryable("the read gave a list".to_owned())),
        }
    }

    /// A connection to the entry's store, or the ExternalSecret's; checked for class, namespace and readiness.
    async fn connection(&self, reference: Option<&StoreRef>) -> Result<Connection, Problem> {
        let nothing = StoreRef::default();
        let reference = reference.or(self.spec.store.as_ref()).unwrap_or(&nothing);
        let namespace = &self.owner.key.namespace;
        let key = reference.key(namespace);
        let (kind, name) = (key.kind(), &key.name);
        let store = self.shared.usable_store(&key, namespace).map_err(Problem::Failed)?;
        if self.shared.settings.flood_gate && !store.is_ready() {
            return Err(Problem::Failed(format!("{kind} {name:?} is not ready")));
        }
        // A "not found" during login says nothing about the secret.
        let connection = self.shared.manager.connect(&store, namespace, self.max_age.is_zero()).await;
        connection.map_err(|error| Problem::Failed(error.to_string()))
    }
}

/// Rewrites or converts the keys, validates them, and decodes the values.
fn refine(engine: &Engine, entry: &FromEntry, map: SecretMap) -> Result<SecretMap, Problem> {
    let failed = |what: &str, why: String| Problem::Failed(format!("error applying {what}: {why}"));
    let map = if entry.rewrites.is_empty() && !matches!(entry.source, Source::Generator(_)) {
        let what = format!("conversion strategy {} to keys", entry.conversion);
        strategies::convert_keys(&entry.conversion, map).map_err(|why| failed(&what, why))?
    } else {
        rewrite::apply(engine, &entry.rewrites, map).map_err(|why| failed("rewrite to keys", why))?
    };
    let map = strategies::validate_keys(map).map_err(|why| {
        Problem::Failed(format!(
            "invalid secret keys (TIP: use rewrite or conversionStrategy to change keys): {why}"
        ))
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

fn refuse_null_bytes(key: &str, value: &SecretBytes) -> Result<(), Problem> {
    if value.expose().contains(&0) {
        return Err(Problem::Failed(format!(
            "fetched secret value for key {key:?} contains null bytes; use a text-safe format such as PEM/base64 or leave nullBytePolicy unset for intentional binary data"
        )));
    }
    Ok(())
}
