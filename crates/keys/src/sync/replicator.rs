//! Supervises replication: chooses between resuming and a full copy, retries failures and observes both sites.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use coffer_runtime::metrics::Registry;
use coffer_runtime::outage::{Cause, Outages};
use coffer_store::kv::Revision;
use coffer_store::limits::MAX_TXN_OPS;
use parking_lot::Mutex;
use tokio::sync::watch;

use super::checkpoint::{self, Checkpoint};
use super::footing::Footing;
use super::gate::Gate;
use super::history::History;
use super::metrics::Metrics;
use super::pair::{Problem, Reason};
use super::report::refusal;
use super::stall::Stall;
use super::surplus::Surplus;
use super::survey::{Approved, Permit, Survey};
use super::withheld::Withheld;
use super::writer::Writer;
use super::{Differences, Error, Link, PlanId, Rules, Side, check, copy, follow};

/// The longest pause after repeated failures, in poll intervals.
const MAX_BACKOFF: u32 = 8;
/// The pause before a refused copy is surveyed again, in poll intervals.
const REFUSAL_BACKOFF: u32 = 60;

/// The settings of a [`Replicator`].
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Options {
    /// Different for every process.
    pub identity: String,
    /// Whether a full copy deletes replicated keys that the source lacks, once that is approved.
    pub prune: bool,
    /// Whether to discard, at start, a checkpoint that does not apply.
    pub accept_new_source: bool,
    /// The plan whose endangered keys may be overwritten or deleted.
    pub approve: Option<PlanId>,
    /// Whether to stop applying the rules of the opposite direction. The checkpoint keeps this choice.
    pub drop_inherited_rules: bool,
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
            approve: None,
            drop_inherited_rules: false,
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

/// What one attempt leaves to the next.
pub(super) struct Progress {
    /// The revision of the latest claim.
    claim: Revision,
    /// The survey from before the claim, and the rules that it had.
    surveyed: Option<(Permit, Arc<Rules>)>,
    /// Whether this process has yet to store a checkpoint.
    starting: bool,
    /// The approval of a copy that is not complete yet.
    approved: Approved,
    /// The rules of the last full copy, without and with the inherited ones.
    copied: Option<(Arc<Rules>, Rules)>,
}

/// The subject of an outage of either store.
pub(super) const STORES: &str = "etcd";

/// Replicates one store to another.
pub struct Replicator {
    pub(super) link: Link,
    pub(super) options: Options,
    pub(super) metrics: Metrics,
    rules: watch::Sender<Arc<Rules>>,
    /// The rules of the last permitted copy, with the inherited ones.
    permitted: Mutex<Option<Rules>>,
    held: Mutex<Option<Problem>>,
    refused: Mutex<Option<Problem>>,
    stall: Mutex<Stall>,
    pub(super) outages: Outages,
    /// Why the rule ConfigMaps are rejected.
    pub(super) invalid_rules: Mutex<Option<Problem>>,
    pub(super) withheld: Mutex<Withheld>,
    pub(super) surplus: Surplus,
    pub(super) observed: Mutex<Observation>,
}

impl Replicator {
    /// Registers the metrics. Nothing runs yet.
    pub fn new(link: Link, rules: Rules, options: Options, registry: &Registry) -> Self {
        let (metrics, rules) = (Metrics::new(registry), watch::Sender::new(Arc::new(rules)));
        Self {
            outages: Outages::new("replication", link.clock.clone()).exported(registry),
            link,
            options,
            metrics,
            rules,
            permitted: Mutex::default(),
            held: Mutex::default(),
            refused: Mutex::default(),
            stall: Mutex::default(),
            invalid_rules: Mutex::default(),
            withheld: Mutex::default(),
            surplus: Surplus::default(),
            observed: Mutex::default(),
        }
    }

    /// The rules in effect. Once it runs, they include the inherited ones.
    pub fn rules(&self) -> Arc<Rules> {
        match &*self.permitted.lock() {
            Some(permitted) => Arc::new(Rules::clone(&self.given()).with_heritage_of(permitted)),
            None => self.given(),
        }
    }

    fn given(&self) -> Arc<Rules> {
        self.rules.borrow().clone()
    }

    /// Replaces the rules. A change starts a full copy.
    pub fn set_rules(&self, rules: Rules) {
        if *self.given() != rules {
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
        let differences = check(&self.link, &self.given(), Duration::ZERO).await?;
        self.metrics.checked(&differences, self.link.clock.now().as_second());
        Ok(differences)
    }

    /// Replicates until an error that retrying cannot fix. Dropping the future stops it safely at any point.
    ///
    /// A refusal ends it only at the start. Later, it waits and reports the refusal as its [problem](Self::problem).
    pub async fn run(&self) -> Error {
        match self.prepare().await {
            Ok(start) => self.run_from(start).await,
            Err(error) => error,
        }
    }

    /// Checks that the stores form a pair, claims the target, and returns the starting point.
    pub(super) async fn prepare(&self) -> Result<Progress, Error> {
        checkpoint::require_data(&self.link).await?;
        checkpoint::require_active(&self.link).await?;
        // A rejected start must not displace a replicator that works.
        let rules = self.given();
        let permit = self.survey(&rules, true, Approved::default()).await?;
        Ok(Progress {
            claim: self.claim().await?,
            surveyed: Some((permit, rules)),
            starting: true,
            approved: Approved::default(),
            copied: None,
        })
    }

    async fn claim(&self) -> Result<Revision, Error> {
        checkpoint::claim(&self.link, &self.options.identity).await
    }

    async fn survey(&self, rules: &Rules, starting: bool, earlier: Approved) -> Result<Permit, Error> {
        let mut footing = Footing::read(&self.link, rules, self.options.drop_inherited_rules).await?;
        footing.record_restore(&self.link).await?;
        if starting {
            footing = footing.starting(&self.link).await?;
        }
        let accepting = starting && self.options.accept_new_source;
        if let Some(cause) = footing.rejected.clone().filter(|_| !accepting) {
            return Err(Error::NewSource(cause));
        }
        let survey = Survey::run(&self.link, footing, &self.options, earlier).await?;
        let (permit, surplus) = survey.permit(self.options.approve.as_ref())?;
        self.surplus.replace(surplus);
        *self.permitted.lock() = Some(permit.footing().rules.clone());
        Ok(permit)
    }

    pub(super) async fn run_from(&self, start: Progress) -> Error {
        self.metrics.leader.set(&[], 1.0);
        tokio::select! {
            error = self.supervise(start) => error,
            never = self.observe() => match never {},
            never = self.check_periodically() => match never {},
        }
    }

    async fn supervise(&self, mut progress: Progress) -> Error {
        let mut backoff = 1;
        let (mut changes, clock) = (self.rules.subscribe(), &self.link.clock);
        loop {
            let (rules, began) = (changes.borrow_and_update().clone(), clock.monotonic());
            let Err(error) = tokio::select! {
                result = self.attempt(&rules, &mut progress) => result,
                _ = changes.changed() => continue,
            };
            if let Some(problem) = refusal(&error) {
                if self
                    .refused
                    .lock()
                    .replace(problem.clone())
                    .is_none_or(|last| last.reason != problem.reason)
                {
                    tracing::error!("replication has stopped: {error}");
                }
                tokio::select! {
                    () = clock.sleep(self.options.poll_interval * REFUSAL_BACKOFF) => {}
                    _ = changes.changed() => {}
                }
                continue;
            }
            if !matches!(error, Error::Source(_) | Error::Target(_)) {
                return error;
            }
            self.outages.failed_with(STORES, Cause::Other, &error.to_string());
            self.metrics.errors.increment(&[]);
            self.stall.lock().failed(&error);
            let brief = clock.monotonic() < began + self.options.stall_timeout;
            backoff = if brief { MAX_BACKOFF.min(backoff * 2) } else { 1 };
            clock.sleep(self.options.poll_interval * backoff).await;
        }
    }

    /// Runs under one claim.
    async fn attempt(&self, rules: &Arc<Rules>, progress: &mut Progress) -> Result<Infallible, Error> {
        let surveyed = progress.surveyed.take();
        let link = &self.link;
        self.set_held(None);
        let owner = link.get(Side::Target, checkpoint::owner_key(link)).await?;
        if owner.as_ref().is_none_or(|owner| owner.value != self.options.identity) {
            return Err(checkpoint::lost_claim(owner.as_ref(), progress.claim));
        }
        let claim = self.claim().await?;
        progress.claim = claim;
        let stored = Checkpoint::intact(link, Side::Target).await?;
        let stored_at = stored.as_ref().map_or(0, |stored| stored.stored_at);
        if let (Some((given, effective)), Some(checkpoint)) = (&progress.copied, &stored)
            && given == rules
            && checkpoint.complete
            && checkpoint.scope(link, Side::Target).await? == Some(effective.scope())
            && is_readable(checkpoint.verify(link).await)?
        {
            *self.refused.lock() = None;
            let mut checkpoint = checkpoint.clone();
            checkpoint.marked |= checkpoint::has_marker(link, Side::Target).await?;
            self.withheld.lock().oversized.append(&mut checkpoint.record().oversized);
            return follow::run(&Writer::new(self, effective, claim, stored_at).await?, checkpoint).await;
        }
        // The previous leader may have gone on writing until the claim.
        let permit = match surveyed {
            Some((permit, given)) if given == *rules && permit.footing().stored_at == stored_at => permit,
            _ => self.survey(rules, progress.starting, progress.approved.clone()).await?,
        };
        *self.refused.lock() = None;
        let footing = permit.footing();
        announce(footing);
        let writer = Writer::new(self, &footing.rules, claim, 0).await?;
        (progress.copied, progress.approved) = (None, permit.approval());
        let checkpoint = copy::begin(&writer, &permit).await?;
        progress.starting = false;
        let checkpoint = copy::run(&writer, &permit, checkpoint).await?;
        progress.copied = Some((rules.clone(), footing.rules.clone()));
        progress.approved = Approved::default();
        self.metrics.full_copies.increment(&[]);
        let warn = async {
            match check::left_out(link, &footing.rules).await {
                Ok(messages) => messages.iter().for_each(|message| tracing::warn!("{message}")),
                Err(error) => tracing::warn!("cannot count what is not replicated: {error}"),
            }
            Ok(())
        };
        futures::try_join!(follow::run(&writer, checkpoint), warn).map(|(never, ())| never)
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
            let (revision, clock) = (self.link.source_revision(0).await.ok(), &self.link.clock);
            let lag = self.metrics.sample(clock.monotonic(), revision);
            let stalled = self.stall.lock().observe(lag, &self.options, clock.now());
            if let Err(error) = self.observe_keys(&mut suspected, stalled.clone()).await {
                self.stall.lock().failed(&error);
                self.observed.lock().reachable = false;
                self.set_problem(stalled.or_else(|| self.problem()));
            }
            self.pause().await;
        }
    }

    async fn observe_keys(
        &self,
        suspected: &mut Option<Problem>,
        stalled: Option<Problem>,
    ) -> Result<(), Error> {
        let (mut gate, mut restored) = (Gate::read(&self.link).await?, None);
        // The Standby follows the source's write key, and must not take a restored status for a rollback.
        let last = self.observed.lock().gate.clone();
        if let Some(last) = last.filter(|last| gate.write_revision() < last.write_revision())
            && let Some(cause) = Footing::read(&self.link, &self.given(), false).await?.rejected
        {
            gate.active.clone_from(&last.active);
            restored = refusal(&Error::NewSource(cause));
        }
        let foreseen = gate.foresee(&self.link).await?;
        // A bundle may just be in transit, so it must be missing twice.
        let repeated = std::mem::replace(suspected, foreseen.clone()) == foreseen;
        let foreseen = foreseen.filter(|problem| repeated || problem.reason != Reason::BundleMissing);
        let problem =
            self.refused.lock().clone().or(restored).or(foreseen).or_else(|| self.held.lock().clone());
        let problem = problem.or(stalled).or_else(|| self.withheld.lock().problem());
        let problem = problem.or_else(|| self.invalid_rules.lock().clone());
        self.set_problem(problem.or_else(|| Some(self.surplus.summary()?.problem())));
        let mut observed = self.observed.lock();
        (observed.gate, observed.reachable) = (Some(Arc::new(gate)), true);
        Ok(())
    }

    fn set_problem(&self, problem: Option<Problem>) {
        match (&problem, problem != self.problem()) {
            (Some(problem), true) => tracing::warn!("{problem}"),
            (None, true) => tracing::warn!("resolved: no value is held back"),
            (_, false) => {}
        }
        self.metrics.problem(problem.as_ref());
        self.observed.lock().problem = problem;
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

/// A source that has changed is left to the survey, which records a restore.
fn is_readable(history: Result<History, Error>) -> Result<bool, Error> {
    match history {
        Err(Error::NewSource(_)) => Ok(false),
        other => Ok(other? == History::Readable),
    }
}

fn announce(footing: &Footing) {
    if let Some(cause) = &footing.rejected {
        tracing::warn!("discarding the checkpoint: {cause}");
    }
    if footing.established.as_ref().is_some_and(|pair| pair.history != History::Readable) {
        tracing::warn!("the source has compacted the checkpoint's revision; comparing all keys");
    }
    for conflict in footing.rules.conflicts() {
        tracing::warn!("{conflict}");
    }
    for rule in footing.rules.inherited() {
        tracing::info!("inherited from the opposite direction: {rule}");
    }
    for message in footing.lost() {
        tracing::warn!("{message}");
    }
}
