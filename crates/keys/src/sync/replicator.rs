//! Supervises replication: chooses between resuming and a full copy, retries failures and observes both sites.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use coffer_runtime::metrics::Registry;
use coffer_store::kv::{KvError, Revision};
use coffer_store::limits::MAX_TXN_OPS;
use parking_lot::Mutex;
use tokio::sync::watch;

use super::checkpoint::{self, Checkpoint};
use super::gate::Gate;
use super::metrics::Metrics;
use super::pair::{Problem, Reason};
use super::writer::Writer;
use super::{Differences, Error, Link, Rules, Side, check, copy, follow};

/// The longest pause after repeated failures, in poll intervals.
const MAX_BACKOFF: u32 = 8;

/// The settings of a [`Replicator`].
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Options {
    /// Different for every process.
    pub identity: String,
    /// Whether a full copy deletes replicated keys that the source lacks.
    pub prune: bool,
    /// Whether to discard, at start, a checkpoint that does not apply.
    pub accept_new_source: bool,
    /// The most operations in a transaction, including the checkpoint.
    pub max_txn_ops: usize,
    /// The interval between reads of keys, rules and the source's revision.
    pub poll_interval: Duration,
    /// How long a watch may be silent while the source is ahead.
    pub stall_timeout: Duration,
    /// The interval between comparisons of the stores; zero disables them.
    pub check_interval: Duration,
}

impl Options {
    /// The defaults.
    pub fn new(identity: String) -> Self {
        Self {
            identity,
            prune: false,
            accept_new_source: false,
            max_txn_ops: MAX_TXN_OPS,
            poll_interval: Duration::from_secs(1),
            stall_timeout: Duration::from_secs(30),
            check_interval: Duration::ZERO,
        }
    }
}

/// The latest view of the pair.
#[derive(Clone, Default)]
pub(super) struct Observation {
    pub(super) gate: Option<Arc<Gate>>,
    pub(super) problem: Option<Problem>,
    /// Whether both stores responded to the last poll.
    pub(super) reachable: bool,
}

/// Replicates one store to another.
pub struct Replicator {
    pub(super) link: Link,
    pub(super) options: Options,
    pub(super) metrics: Metrics,
    rules: watch::Sender<Arc<Rules>>,
    held: Mutex<Option<Problem>>,
    pub(super) observed: Mutex<Observation>,
}

impl Replicator {
    /// Registers the metrics. Nothing runs yet.
    pub fn new(link: Link, rules: Rules, options: Options, registry: &Registry) -> Self {
        let (metrics, rules) = (Metrics::new(registry), watch::Sender::new(Arc::new(rules)));
        Self { link, options, metrics, rules, held: Mutex::default(), observed: Mutex::default() }
    }

    /// The rules in effect.
    pub fn rules(&self) -> Arc<Rules> {
        self.rules.borrow().clone()
    }

    /// Replaces the rules. A change starts a full copy.
    pub fn set_rules(&self, rules: Rules) {
        if *self.rules() != rules {
            self.rules.send_replace(Arc::new(rules));
        }
    }

    /// The reason for which values are, or will be, held back.
    pub fn problem(&self) -> Option<Problem> {
        self.observed.lock().problem.clone()
    }

    /// Compares the stores and updates the metrics.
    ///
    /// # Errors
    /// A store cannot be read.
    pub async fn check(&self) -> Result<Differences, Error> {
        let differences = check(&self.link, &self.rules(), Duration::ZERO).await?;
        self.metrics.checked(&differences, self.link.clock.now().as_second());
        Ok(differences)
    }

    /// Replicates until an error that retrying cannot fix. Dropping the future stops it safely at any point.
    pub async fn run(&self) -> Error {
        match self.prepare().await {
            Ok(checkpoint) => self.run_from(checkpoint).await,
            Err(error) => error,
        }
    }

    /// Checks that the stores form a pair, claims the target, and returns the starting point.
    pub(super) async fn prepare(&self) -> Result<Checkpoint, Error> {
        checkpoint::require_data(&self.link).await?;
        // A rejected start must not displace a replicator that works.
        if !self.options.accept_new_source {
            self.stored_checkpoint().await?;
        }
        self.claim().await?;
        let stored = match self.stored_checkpoint().await {
            Err(Error::NewSource(cause)) if self.options.accept_new_source => {
                tracing::warn!("discarding the checkpoint: {cause}");
                None
            }
            other => other?,
        };
        let revision = match stored {
            Some(stored) => stored.revision,
            None => self.link.source_revision(0).await?,
        };
        let source = checkpoint::cluster_id(&self.link, Side::Source).await?;
        Ok(Checkpoint { source, revision, complete: false, marked: false, stored_at: 0 })
    }

    async fn claim(&self) -> Result<Revision, Error> {
        checkpoint::claim(&self.link, &self.options.identity).await
    }

    async fn stored_checkpoint(&self) -> Result<Option<Checkpoint>, Error> {
        let (Some(stored), _) = Checkpoint::read(&self.link).await? else { return Ok(None) };
        stored.verify(&self.link).await?;
        if stored.precedes_promotion(&self.link).await? {
            return Err(Error::NewSource("the target was promoted after the last run".to_owned()));
        }
        Ok(Some(stored))
    }

    pub(super) async fn run_from(&self, start: Checkpoint) -> Error {
        self.metrics.leader.set(&[], 1.0);
        tokio::select! {
            error = self.supervise(start) => error,
            never = self.observe() => match never {},
            never = self.check_periodically() => match never {},
        }
    }

    async fn supervise(&self, start: Checkpoint) -> Error {
        let (mut start, mut copied, mut backoff) = (Some(start), None, 1);
        let (mut changes, clock) = (self.rules.subscribe(), &self.link.clock);
        loop {
            let (rules, began) = (changes.borrow_and_update().clone(), clock.monotonic());
            let Err(error) = tokio::select! {
                result = self.attempt(&rules, &mut start, &mut copied) => result,
                _ = changes.changed() => continue,
            };
            if !matches!(error, Error::Source(_) | Error::Target(_)) {
                return error;
            }
            tracing::warn!("{error}; retrying");
            self.metrics.errors.increment(&[]);
            let brief = clock.monotonic() < began + self.options.stall_timeout;
            backoff = if brief { MAX_BACKOFF.min(backoff * 2) } else { 1 };
            clock.sleep(self.options.poll_interval * backoff).await;
        }
    }

    /// Runs under one claim. `start` replaces the stored checkpoint, and `copied` has the last full copy's rules.
    ///
    /// A full copy uses the checkpoint's revision while the source has it, so that no deletion is missed.
    async fn attempt(
        &self,
        rules: &Arc<Rules>,
        start: &mut Option<Checkpoint>,
        copied: &mut Option<Arc<Rules>>,
    ) -> Result<Infallible, Error> {
        let link = &self.link;
        self.set_held(None);
        let owner = link.get(Side::Target, checkpoint::owner_key(link)).await?;
        if owner.is_none_or(|owner| owner.value != self.options.identity) {
            return Err(Error::Displaced);
        }
        let writer = Writer::new(self, rules, self.claim().await?).await?;
        let mut checkpoint = match start {
            Some(start) => start.clone(),
            None => Checkpoint::read(link).await?.0.ok_or(Error::Displaced)?,
        };
        checkpoint.verify(link).await?;
        checkpoint.marked |= checkpoint::has_marker(link, Side::Target).await?;
        checkpoint.complete &= copied.as_ref() == Some(rules);
        match link.source_revision(checkpoint.revision).await {
            Err(Error::Source(KvError::Compacted(_))) => {
                tracing::warn!("the source has compacted the checkpoint's revision; comparing all keys");
                (checkpoint.revision, checkpoint.complete) = (link.source_revision(0).await?, false);
            }
            other => drop(other?),
        }
        if !checkpoint.complete {
            for conflict in rules.conflicts() {
                tracing::warn!("{conflict}");
            }
            writer.commit(&[], Some(&checkpoint)).await?;
            *start = None;
            copy::run(&writer, checkpoint.revision).await?;
            checkpoint.complete = true;
            writer.commit(&[], Some(&checkpoint)).await?;
            *copied = Some(rules.clone());
            self.metrics.full_copies.increment(&[]);
        }
        follow::run(&writer, checkpoint).await
    }

    pub(super) fn set_held(&self, problem: Option<Problem>) {
        self.metrics.held.set(&[], f64::from(problem.is_some()));
        *self.held.lock() = problem;
    }

    pub(super) async fn pause(&self) {
        self.link.clock.sleep(self.options.poll_interval).await;
    }

    async fn observe(&self) -> Infallible {
        let mut suspected = None;
        loop {
            let revision = self.link.source_revision(0).await.ok();
            self.metrics.sample(self.link.clock.monotonic(), revision);
            if self.observe_keys(&mut suspected).await.is_err() {
                self.observed.lock().reachable = false;
            }
            self.pause().await;
        }
    }

    async fn observe_keys(&self, suspected: &mut Option<Problem>) -> Result<(), Error> {
        let gate = Gate::read(&self.link).await?;
        let foreseen = gate.foresee(&self.link).await?;
        // A bundle may just be in transit, so it must be missing twice.
        let repeated = std::mem::replace(suspected, foreseen.clone()) == foreseen;
        let foreseen = foreseen.filter(|problem| repeated || problem.reason != Reason::BundleMissing);
        let problem = foreseen.or_else(|| self.held.lock().clone());
        match (&problem, problem != self.problem()) {
            (Some(problem), true) => tracing::warn!("{problem}"),
            (None, true) => tracing::warn!("resolved: no value is held back"),
            (_, false) => {}
        }
        self.metrics.problem(problem.as_ref());
        *self.observed.lock() = Observation { gate: Some(Arc::new(gate)), problem, reachable: true };
        Ok(())
    }

    async fn check_periodically(&self) -> Infallible {
        while !self.options.check_interval.is_zero() {
            self.link.clock.sleep(self.options.check_interval).await;
            match self.check().await {
                Ok(differences) if differences.consistent => {}
                Ok(_) => tracing::warn!("the sites differ; run `coffer sync check` for details"),
                Err(error) => tracing::warn!("cannot compare the sites: {error}"),
            }
        }
        std::future::pending().await
    }
}
