//! Reports the result and duration of every transformation, for metrics.

use std::sync::Arc;
use std::time::Duration;

use coffer_types::time::Clock;

use crate::kms::Direction;
use crate::prefix::{IDENTITY, UNKNOWN};
use crate::{Failure, Layer as _, Plain, PrefixList, TransformError, Transformer};

/// Receives the result of each encryption and decryption, for metrics. No method receives a value or a key.
pub trait TransformObserver: Send + Sync + 'static {
    /// Returns the counter of successful transformations of `resource` by the layer with `prefix`.
    /// Each counter is requested once in advance, so that no labels are looked up for each value.
    fn successes(&self, resource: &str, direction: Direction, prefix: &str) -> Box<dyn Successes>;

    /// Records that the layer with `prefix` failed to transform a value of `resource`.
    fn failed(&self, resource: &str, direction: Direction, prefix: &str, failure: &Failure);
}

/// Counts the successful encryptions, or decryptions, of one resource with one provider or key.
pub trait Successes: Send + Sync {
    /// Records one transformation and its duration.
    fn count(&self, took: Duration);
}

/// The resource whose encryptions and decryptions are measured, with the clock and observer to use.
#[derive(Clone)]
pub struct Watched {
    /// The resource as an EncryptionConfiguration names it, such as `secrets` or `deployments.apps`.
    pub resource: String,
    /// Measures how long transformations take.
    pub clock: Arc<dyn Clock>,
    /// Receives the results.
    pub observer: Arc<dyn TransformObserver>,
}

/// A [`PrefixList`] that reports its transformations, and those of nested lists, to an observer.
pub struct WatchedList {
    list: CountedList,
    watched: Watched,
}

impl WatchedList {
    /// Wraps `list` and requests the counters for all of its entries.
    pub fn new(list: &PrefixList, watched: Watched) -> Self {
        Self { list: CountedList::new(list, &watched), watched }
    }
}

impl Transformer for WatchedList {
    fn from_storage(&self, stored: &[u8], context: &[u8]) -> Result<Plain, TransformError> {
        Ok(self.list.open(stored, context, &mut Stopwatch::begin(&self.watched))?)
    }

    fn to_storage(&self, plain: &[u8], context: &[u8]) -> Result<Vec<u8>, TransformError> {
        let mut out = Vec::with_capacity(self.list.list.sealed_len(plain.len()));
        self.list.seal(plain, context, &mut out, &mut Stopwatch::begin(&self.watched))?;
        Ok(out)
    }

    fn writes_under(&self) -> String {
        self.list.list.seals_under()
    }
}

/// A list of providers or keys, with the counters of each one's successful encryptions and decryptions.
struct CountedList {
    list: PrefixList,
    /// Counts writes, which always use the first entry.
    sealed: Box<dyn Successes>,
    /// The read counters, in the order of the list's entries.
    entries: Vec<CountedEntry>,
}

struct CountedEntry {
    opened: Box<dyn Successes>,
    /// The counters for the entry's keys, if it is a provider with a list of them.
    inner: Option<CountedList>,
}

impl CountedList {
    fn new(list: &PrefixList, watched: &Watched) -> Self {
        let Watched { resource, observer, .. } = watched;
        let entries = list.entries().map(|entry| CountedEntry {
            opened: observer.successes(resource, Direction::FromStorage, &read_label(&entry.prefix)),
            inner: entry.layer.list().map(|inner| Self::new(inner, watched)),
        });
        let first = String::from_utf8_lossy(&list.first().prefix);
        Self {
            entries: entries.collect(),
            sealed: observer.successes(resource, Direction::ToStorage, &first),
            list: list.clone(),
        }
    }

    fn open(&self, stored: &[u8], context: &[u8], stopwatch: &mut Stopwatch<'_>) -> Result<Plain, Failure> {
        let mut reported = false;
        let opened = self.list.try_entries(stored, |index, entry, rest| {
            let CountedEntry { opened, inner } = &self.entries[index];
            stopwatch.resume();
            let result = match inner {
                Some(list) => list.open(rest, context, stopwatch),
                None => entry.layer.open(rest, context),
            };
            match &result {
                Ok(_) => opened.count(stopwatch.took()),
                // While a cluster migrates back to plaintext, identity comes first and rejects every
                // encrypted value. That is expected, so it is not reported.
                Err(_) if entry.prefix.is_empty() => {}
                Err(failure) => {
                    reported = true;
                    stopwatch.failed(Direction::FromStorage, &read_label(&entry.prefix), failure);
                }
            }
            result
        });

        if let Err(failure) = &opened
            && !reported
        {
            stopwatch.failed(Direction::FromStorage, UNKNOWN, failure);
        }
        opened
    }

    fn seal(
        &self,
        plain: &[u8],
        context: &[u8],
        out: &mut Vec<u8>,
        stopwatch: &mut Stopwatch<'_>,
    ) -> Result<(), Failure> {
        let first = self.list.first();
        out.extend_from_slice(&first.prefix);
        let sealed = match self.entries.first().and_then(|entry| entry.inner.as_ref()) {
            Some(list) => list.seal(plain, context, out, stopwatch),
            None => first.layer.seal_into(plain, context, out),
        };
        match &sealed {
            Ok(()) => self.sealed.count(stopwatch.took()),
            Err(failure) => {
                stopwatch.failed(Direction::ToStorage, &String::from_utf8_lossy(&first.prefix), failure);
            }
        }
        sealed
    }
}

/// Returns the metric label for reads with `prefix`.
fn read_label(prefix: &[u8]) -> std::borrow::Cow<'_, str> {
    if prefix.is_empty() { IDENTITY.into() } else { String::from_utf8_lossy(prefix) }
}

/// Times the transformation of one value.
///
/// A nested list finishes at practically the same time as the outer one, so both share one clock reading.
struct Stopwatch<'w> {
    watched: &'w Watched,
    started: Duration,
    took: Option<Duration>,
}

impl<'w> Stopwatch<'w> {
    fn begin(watched: &'w Watched) -> Self {
        Self { watched, started: watched.clock.monotonic(), took: None }
    }

    /// Discards the measured duration, because another provider or key is about to be tried on the value.
    fn resume(&mut self) {
        self.took = None;
    }

    fn took(&mut self) -> Duration {
        let Self { watched, started, took } = self;
        *took.get_or_insert_with(|| watched.clock.monotonic().saturating_sub(*started))
    }

    fn failed(&self, direction: Direction, prefix: &str, failure: &Failure) {
        self.watched.observer.failed(&self.watched.resource, direction, prefix, failure);
    }
}
