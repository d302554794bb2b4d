//! The data of a Secret, from the entries of `data` and `dataFrom`.
//!
//! All reads draw on the budget of the reconcile:
//!
//! - Each request counts as 8 KiB plus its response, both as received and as decoded.
//! - Reconciles with more than 128 KiB of data share memory, and one that waits a minute for it fails and is retried. A
//!   response that finds no memory is dropped and requested again. A write or a generator's call fails instead, and is
//!   retried.
//! - An ordinary pattern can search 100,000 names. One reconcile can compile more than 500 patterns such as
//!   `^[\w-]{1,63}$`, but only about 20 with `\pL`, or if `\w` meets a name that is not ASCII.
//! - A JSON value or a Kubernetes Secret is parsed once for all entries whose `property` is a name or a dotted path.

pub(crate) mod absence;
mod dates;
mod entry;
mod optional;
mod read_stores;
mod reader;
mod repeated;
pub(crate) mod rewrite;
mod search;
mod skipped;
mod unmatched;
mod versions;

use async_trait::async_trait;
use coffer_model::secret::SecretMap;
use coffer_types::time::Timestamp;

pub use self::dates::VersionDates;
pub use self::entry::{EntryPath, FetchError};
use self::optional::OptionalReads;
pub use self::read_stores::{PREFIX as STORES_PREFIX, ReadStores};
use self::reader::Reader;
pub use self::rewrite::{check_transformed, has_misspelled_group};
pub use self::skipped::{NewlySkipped, PREFIX as SKIPPED_PREFIX, Skipped};
pub use self::unmatched::{PREFIX as UNMATCHED_PREFIX, Unmatched};
pub use self::versions::SourceVersions;
use crate::spec::{DeletionPolicy, ExternalSecret, Spec};
use crate::stores::Freshness;
use crate::{Error, ErrorKind, Resolver};

/// What the stores and generators returned.
pub struct Fetched {
    /// The values by key.
    pub data: SecretMap,
    /// The entries that are not optional, and were left out because their store does not have them.
    pub absent: Vec<EntryPath>,
    /// All entries that gave no value: the absent ones, optional or not, and those in [`ReadStores::empty_entries`].
    pub skipped: Skipped,
    /// The `dataFrom` entries whose result was empty. Unless the deletion policy is `Retain`, only generators are
    /// listed.
    pub unmatched: Unmatched,
    /// The stores that were read, so that an edit of a store is not taken for a deletion of its values. None is
    /// recorded if the deletion policy is `Retain`.
    pub stores: ReadStores,
    /// The version of each remote key.
    pub versions: SourceVersions,
    /// When the earliest of the leases that the stores have issued expires.
    pub expires: Option<Timestamp>,
    /// The earliest time at which a store has said that it will replace one of the values.
    pub changes: Option<Timestamp>,
}

/// Runs the generators of one refresh. What they issue has to be recorded, which only the caller can do.
#[async_trait]
pub trait Generate: Send {
    /// Called in order for every entry of `dataFrom`. Returns `None` if the entry names no generator.
    async fn generate(&mut self, index: usize) -> Result<Option<SecretMap>, Error>;
}

impl Resolver {
    /// Reads the values of all entries in the `data` and `dataFrom` of `spec`. Another caller's read is shared if
    /// `freshness` allows it. Without `generators`, their entries are left out.
    ///
    /// # Errors
    /// If an entry fails, or is absent under the deletion policy `Retain` without being optional.
    pub async fn fetch(
        &self,
        owner: &ExternalSecret,
        spec: &Spec,
        freshness: Freshness,
        generators: Option<&mut dyn Generate>,
    ) -> Result<Fetched, FetchError> {
        // `absent` collects the entries that their stores lack, and `optional` handles those that may be missing.
        let reader = Reader::new(self, owner, spec, freshness);
        let mut absent = AbsentEntries { spec, entries: Vec::new(), first: None };
        let mut optional = OptionalReads::new(self, owner, spec);

        // Read all stores first. An entry that its store lacks is collected, and fails only under the policy `Retain`.
        let mut maps = Vec::with_capacity(spec.data_from.len());
        for (index, entry) in spec.data_from.iter().enumerate() {
            let path = EntryPath::DataFrom(index);
            let map = optional.accept(path, reader.values(index, entry, optional.need(path)).await);
            maps.push(absent.classify(path, map)?.flatten().unwrap_or_default());
        }
        let mut values = SecretMap::new();
        for (index, entry) in spec.data.iter().enumerate() {
            let path = EntryPath::Data(index);
            let value = optional.accept(path, reader.value(entry, optional.need(path)).await);
            let value = absent.classify(path, value)?.flatten();
            values.extend(value.map(|value| (entry.secret_key.to_string(), value)));
        }
        reader.end_reads();
        if spec.target.deletion == DeletionPolicy::Retain
            && let Some((entry, cause)) = absent.first.take()
        {
            return Err(absent.error(entry, cause));
        }

        let has_generators = generators.is_some() && spec.has_generators();
        // Generators run last, so that retries against a failing store issue no credentials.
        if let Some(generators) = generators {
            for (index, entry) in spec.data_from.iter().enumerate() {
                let generated = match generators.generate(index).await {
                    Ok(None) => continue,
                    Ok(Some(map)) => reader.refine(index, entry, map.into()).await,
                    Err(error) => Err(error),
                };
                maps[index] = generated.map_err(|error| absent.error(EntryPath::DataFrom(index), error))?;
            }
        }

        // Later entries of `dataFrom` override earlier ones, and `data` overrides them all.
        let mut data = SecretMap::new();
        // `append` would rebuild the whole map for each entry.
        data.extend(maps.into_iter().chain([values]).flatten());

        // Add what was learned while reading, such as remote versions and the entries that gave no value.

        let expires = reader.expires();
        let changes = reader.changes();
        let (unmatched, mut stores, versions) = reader.finish();
        // If generators ran and there is no data, note that, so that it is not mistaken for a deletion in a store.
        stores.has_empty_generator |= data.is_empty() && has_generators;
        let skipped =
            Skipped::new(spec, &optional.absent, &[&absent.entries, stores.empty_entries()].concat());
        Ok(Fetched { data, absent: absent.entries, skipped, unmatched, stores, versions, expires, changes })
    }
}

/// The entries that their store does not have.
struct AbsentEntries<'a> {
    spec: &'a Spec,
    entries: Vec<EntryPath>,
    /// The first absent entry, with its error.
    first: Option<(EntryPath, Error)>,
}

impl AbsentEntries<'_> {
    /// Classifies the `result` of reading `entry`. An absent entry is recorded and gives `None`; other errors are
    /// returned.
    fn classify<T>(&mut self, entry: EntryPath, result: Result<T, Error>) -> Result<Option<T>, FetchError> {
        match result {
            Ok(value) => Ok(Some(value)),
            Err(error) if error.kind() == ErrorKind::Absent => {
                self.entries.push(entry);
                self.first.get_or_insert((entry, error));
                Ok(None)
            }
            Err(error) => Err(self.error(entry, error)),
        }
    }

    fn error(&self, entry: EntryPath, cause: Error) -> FetchError {
        FetchError::new(self.spec, entry, cause, self.entries.clone())
    }
}
