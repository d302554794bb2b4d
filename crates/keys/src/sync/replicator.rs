//! Supervises replication: chooses between resuming and a full copy, retries failures and observes both sites.

use std::convert::Infallible;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use coffer_runtime::metrics::Registry;
use coffer_runtime::outage::{Cause, Outages};
use coffer_store::kv::Revision;
use coffer_store::limits::MAX_TXN_OPS;
use parking_lot::Mutex;
use tokio::sync::watch;

use super::checkpoint::{self, Checkpoint};
use super::evidence::PairEvidence;
use super::gate::Gate;
use super::history::History;
use super::kms_gate::KmsGate;
use super::metrics::Metrics;
use super::report::refusal;
use super::stall::Stall;
use super::surplus::Surplus;
use super::survey::{Approved, Permit, Survey};
use super::withheld::Withheld;
use super::writer::Writer;
use super::{Differences, Error, Link, PlanId, Rules, Side, check, copy, follow};
use crate::pair::{Problem, Reason};

/// The longest pause after repeated failures, in poll intervals.
const MAX_BACKOFF: u32 = 8;
/// The pause, in poll intervals, before a full copy that needs a person's approval is evaluated again.
const REFUSAL_BACKOFF: u32 = 60;

/// The settings of a [`Replicator`].
#[derive(Debug, Clone)]
pub struct Options {
    /// The name under which the replicator claims the target. It must be different for every process.
    pub identity: String,
    /// Whether a full copy deletes replicated keys that the source lacks, once that is approved.
    pub prune: bool,
    /// Whether to start although the source was replaced or restored, or the target promoted, since the last run.
    pub accept_new_source: bool,
    /// The ID from `coffer sync plan` with which the user allows a full copy to overwrite or delete the listed keys.
    pub approve: Option<PlanId>,
    /// Whether to stop applying the replication rules that the source had as a Standby. Later runs keep this choice.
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
    /// Creates the default options for the process with this identity.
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

/// Both sites' encryption keys and the current problem, as the replicator's last poll found them.
#[derive(Clone, Default)]
pub(super) struct Observation {
    pub(super) gate: Option<Arc<Gate>>,
    pub(super) problem: Option<Problem>,
    /// Whether both stores responded to the last poll.
    pub(super) reachable: bool,
}

/// The state that one attempt at replication passes on to the next.
pub(super) struct Progress {
    /// The target's revision at which this process last registered as its only writer.
    claim: Revision,
    /// The permission for the first full copy, from the comparison at startup, and the rules that the comparison used.
    surveyed: Option<(Permit, Arc<Rules>)>,
    /// Whether this process has yet to store a checkpoint.
    starting: bool,
    /// Whether `--accept-new-source` still applies, which ends with the first checkpoint of this process.
    accepts_new_source: bool,
    /// The etcd keys that the user has allowed an unfinished full copy to overwrite or delete.
    approved: Approved,
    /// The rules of the last full copy: as they were given, and with those that the source had as a Standby.
    copied: Option<(Arc<Rules>, Rules)>,
}

/// The name under which failures of either site's etcd are logged and counted.
pub(super) const STORES: &str = "etcd";

/// Replicates one store to another.
pub struct Replicator {
    pub(super) link: Link,
    pub(super) options: Options,
    pub(super) metrics: Metrics,
    rules: watch::Sender<Arc<Rules>>,
    /// The rules of the last full copy that was allowed to start, including those that the source had as a Standby.
    permitted: Mutex<Option<Rules>>,
    /// Why the writer is waiting with a value that the Standby cannot read.
    held: Mutex<Option<Problem>>,
    /// Why replication has stopped until a person approves or corrects something.
    refused: Mutex<Option<Problem>>,
    stall: Mutex<Stall>,
    pub(super) outages: Outages,
    /// Why the rule ConfigMaps are rejected.
    pub(super) invalid_rules: Mutex<Option<Problem>>,
    pub(super) withheld: Mutex<Withheld>,
    pub(super) surplus: Surplus,
    pub(super) observed: Mutex<Observation>,
    /// Set if the sites' keys are only assumed, and the Standby's API server can test them.
    pub(super) kms_gate: OnceLock<KmsGate>,
}

impl Replicator {
    /// Registers the metrics. Nothing runs yet.
    pub fn new(link: Link, rules: Rules, options: Options, registry: &Registry) -> Self {
        let metrics = Metrics::new(registry);
        Self {
            outages: Outages::new("replication", link.clock.clone()).exported(registry),
            link,
            options,
            metrics,
            rules: watch::Sender::new(Arc::new(rules)),
            permitted: Mutex::default(),
            held: Mutex::default(),
            refused: Mutex::default(),
            stall: Mutex::default(),
            invalid_rules: Mutex::default(),
            withheld: Mutex::default(),
            surplus: Surplus::default(),
            observed: Mutex::default(),
            kms_gate: OnceLock::new(),
        }
    }

    /// Returns the replication rules in effect. Once the replicator runs, they include those that the source had as a
    /// Standby.
    pub fn rules(&self) -> Arc<Rules> {
        match &*self.permitted.lock() {
            Some(permitted) => Arc::new(Rules::clone(&self.given_rules()).with_inherited_of(permitted)),
            None => self.given_rules(),
        }
    }

    /// Returns the rules from this site's flags and ConfigMaps, without those that the source had as a Standby.
    fn given_rules(&self) -> Arc<Rules> {
        self.rules.borrow().clone()
    }

    /// Replaces the rules. A change starts a full copy.
    pub fn set_rules(&self, rules: Rules) {
        if *self.given_rules() != rules {
            self.rules.send_replace(Arc::new(rules));
        }
    }

    /// Returns why the replicator does not, or soon will not, copy some values.
    pub fn problem(&self) -> Option<Problem> {
        self.observed.lock().problem.clone()
    }

    /// Compares the stores and updates the metrics.
    ///
    /// # Errors
    /// A store cannot be read.
    pub async fn check(&self) -> Result<Differences, Error> {
        let differences = check(&self.link, &self.given_rules(), None, Duration::ZERO).await?;
        self.metrics.checked(&differences, self.link.clock.now().as_second());
        Ok(differences)
    }

    /// Replicates until an error that retrying cannot fix. Dropping the future stops it safely at any point.
    ///
    /// A copy that needs a person's approval ends it only at the start. Later, it waits and reports that as its
    /// [problem](Self::problem).
    pub async fn run(&self) -> Error {
        match self.prepare(self.options.accept_new_source).await {
            Ok(mut start) => self.run_from(&mut start).await,
            Err(error) => error,
        }
    }

    /// Returns the state with which a term as the leader begins, and keeps it in `progress`. The state of an earlier term
    /// is continued, unless another replicator has written since.
    pub(super) async fn begin_term<'p>(
        &self,
        progress: &'p mut Option<Progress>,
    ) -> Result<&'p mut Progress, Error> {
        let Some(earlier) = progress else {
            return Ok(progress.insert(self.prepare(self.options.accept_new_source).await?));
        };

        let owner = self.link.get(Side::Target, checkpoint::owner_key(&self.link)).await?;
        let is_own = owner.as_ref().is_some_and(|owner| owner.value == self.options.identity);
        if !is_own && matches!(checkpoint::lost_claim(owner.as_ref(), earlier.claim), Error::Displaced) {
            *earlier = self.prepare(false).await?;
        }
        Ok(earlier)
    }

    /// Withdraws what only a leader knows, after its term has ended.
    pub(super) fn step_down(&self) {
        self.metrics.leader.set(&[], 0.0);
        self.set_held(None);
        self.metrics.problem(None);
        let mut observed = self.observed.lock();
        observed.problem = None;
        observed.reachable = false;
    }

    /// Checks that the stores form a pair and that a copy may start, and registers this process as the target's only
    /// writer. Returns the state for the first attempt.
    async fn prepare(&self, accepts_new_source: bool) -> Result<Progress, Error> {
        checkpoint::require_data(&self.link).await?;
        checkpoint::require_active(&self.link).await?;

        // A rejected start must not displace a replicator that works.
        let rules = self.given_rules();
        let permit = self.survey(&rules, true, accepts_new_source, Approved::default()).await?;
        Ok(Progress {
            claim: self.claim().await?,
            surveyed: Some((permit, rules)),
            starting: true,
            accepts_new_source,
            approved: Approved::default(),
            copied: None,
        })
    }

    async fn claim(&self) -> Result<Revision, Error> {
        checkpoint::claim(&self.link, &self.options.identity).await
    }

    /// Finds out what a full copy would overwrite or delete, and returns the permission for it unless a person must
    /// approve it first.
    ///
    /// `starting` and `accepting` are as in [`Progress`]. `earlier` is the approval of an interrupted copy.
    async fn survey(
        &self,
        rules: &Rules,
        starting: bool,
        accepting: bool,
        earlier: Approved,
    ) -> Result<Permit, Error> {
        let mut evidence = PairEvidence::read(&self.link, rules, self.options.drop_inherited_rules).await?;
        evidence.record_restore(&self.link).await?;
        if starting {
            evidence = evidence.compare_flags(&self.link).await?;
        }

        if let Some(cause) = evidence.rejected.clone().filter(|_| !accepting) {
            return Err(Error::NewSource(cause));
        }

        let survey = Survey::run(&self.link, evidence, &self.options, earlier).await?;
        let (permit, surplus) = survey.permit(self.options.approve.as_ref())?;
        self.surplus.replace(surplus);
        *self.permitted.lock() = Some(permit.evidence().rules.clone());
        Ok(permit)
    }

    /// Replicates, observes both sites and runs the periodic checks, until an error that retrying cannot fix.
    pub(super) async fn run_from(&self, start: &mut Progress) -> Error {
        self.metrics.leader.set(&[], 1.0);
        tokio::select! {
            error = self.supervise(start) => error,
            never = self.observe() => match never {},
            never = self.check_periodically() => match never {},
        }
    }

    /// Starts a new attempt after each failure of a store and each change of the rules, and returns any other error.
    async fn supervise(&self, progress: &mut Progress) -> Error {
        let clock = &self.link.clock;
        let mut changes = self.rules.subscribe();
        let mut backoff = 1;
        loop {
            let rules = changes.borrow_and_update().clone();
            let began = clock.monotonic();
            let Err(error) = tokio::select! {
                result = self.attempt(&rules, progress) => result,
                _ = changes.changed() => continue,
            };

            if let Some(problem) = refusal(&error) {
                let last = self.refused.lock().replace(problem.clone());
                if last.is_none_or(|last| last.reason != problem.reason) {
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

            let failed_quickly = clock.monotonic() < began + self.options.stall_timeout;
            backoff = if failed_quickly { MAX_BACKOFF.min(backoff * 2) } else { 1 };
            clock.sleep(self.options.poll_interval * backoff).await;
        }
    }

    /// Registers again as the target's only writer, and replicates until a failure. The watch resumes if it can;
    /// otherwise, a full copy comes first.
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

        let stored = Checkpoint::read_if_intact(link, Side::Target).await?;
        let stored_at = stored.as_ref().map_or(0, |stored| stored.stored_at);
        if let (Some((given, effective)), Some(checkpoint)) = (&progress.copied, &stored)
            && given == rules
            && checkpoint.complete
            && checkpoint.scope(link, Side::Target).await? == Some(effective.scope())
            && can_resume(checkpoint.verify(link).await)?
        {
            *self.refused.lock() = None;
            let mut checkpoint = checkpoint.clone();
            checkpoint.marked |= checkpoint::has_marker(link, Side::Target).await?;
            self.withheld.lock().oversized.append(&mut checkpoint.record_mut().oversized);
            return follow::run(&Writer::new(self, effective, claim, stored_at).await?, checkpoint).await;
        }

        // The first survey is outdated if the previous leader has written a checkpoint between it and the claim.
        let permit = match surveyed {
            Some((permit, given)) if given == *rules && permit.evidence().stored_at == stored_at => permit,
            _ => {
                self.survey(rules, progress.starting, progress.accepts_new_source, progress.approved.clone())
                    .await?
            }
        };
        *self.refused.lock() = None;
        self.copy_and_watch(rules, &permit, progress).await
    }

    /// Performs the full copy that `permit` allows as the target's registered writer, and then applies the source's
    /// changes.
    async fn copy_and_watch(
        &self,
        rules: &Arc<Rules>,
        permit: &Permit,
        progress: &mut Progress,
    ) -> Result<Infallible, Error> {
        let evidence = permit.evidence();
        log_notices(evidence);
        let writer = Writer::new(self, &evidence.rules, progress.claim, 0).await?;

        progress.copied = None;
        progress.approved = permit.approval();
        let checkpoint = copy::begin(&writer, permit).await?;
        progress.starting = false;
        progress.accepts_new_source = false;
        let checkpoint = copy::run(&writer, permit, checkpoint).await?;
        progress.copied = Some((rules.clone(), evidence.rules.clone()));
        progress.approved = Approved::default();
        self.metrics.full_copies.increment(&[]);

        let log_omissions = async {
            match check::left_out(&self.link, &evidence.rules).await {
                Ok(messages) => messages.iter().for_each(|message| tracing::warn!("{message}")),
                Err(error) => tracing::warn!("cannot count what is not replicated: {error}"),
            }
            Ok(())
        };
        futures::try_join!(follow::run(&writer, checkpoint), log_omissions).map(|(never, ())| never)
    }

    pub(super) fn set_held(&self, problem: Option<Problem>) {
        self.metrics.held.set(&[], f64::from(problem.is_some()));
        *self.held.lock() = problem;
    }

    /// Sleeps for one poll interval.
    pub(super) async fn pause(&self) {
        self.link.clock.sleep(self.options.poll_interval).await;
    }

    /// Updates the lag, the view of both sites' keys and the current problem once in each poll interval.
    async fn observe(&self) -> Infallible {
        let clock = &self.link.clock;
        let mut suspected = None;
        loop {
            let revision = self.link.source_revision(0).await.ok();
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

    /// Reads both sites' keys, and publishes them with the most urgent problem.
    ///
    /// `suspected` carries a problem that is expected with the Active's next key from one poll to the next.
    async fn observe_keys(
        &self,
        suspected: &mut Option<Problem>,
        stalled: Option<Problem>,
    ) -> Result<(), Error> {
        let mut gate = Gate::read(&self.link).await?;

        // The Standby follows the source's write key, and must not take a restored status for a rollback.
        let mut restored = None;
        let last = self.observed.lock().gate.clone();
        if let Some(last) = last.filter(|last| gate.write_revision() < last.write_revision())
            && let Some(cause) = PairEvidence::read(&self.link, &self.given_rules(), false).await?.rejected
        {
            gate.active.clone_from(&last.active);
            restored = refusal(&Error::NewSource(cause));
        }

        let predicted = gate.predict_problem(&self.link).await?;
        // A bundle may just be in transit, so it must be missing twice.
        let repeated = std::mem::replace(suspected, predicted.clone()) == predicted;
        let predicted = predicted.filter(|problem| repeated || problem.reason != Reason::BundleMissing);

        // Only one problem is reported, so the candidates are tried from the most urgent to the least.
        let problem =
            self.refused.lock().clone().or(restored).or(predicted).or_else(|| self.held.lock().clone());
        let problem = problem.or(stalled).or_else(|| self.withheld.lock().problem());
        let problem = problem.or_else(|| self.invalid_rules.lock().clone());
        self.set_problem(problem.or_else(|| Some(self.surplus.summary()?.problem())));

        let mut observed = self.observed.lock();
        observed.gate = Some(Arc::new(gate));
        observed.reachable = true;
        Ok(())
    }

    /// Stores the current problem, and logs it if it has changed.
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

/// Whether the watch can resume at a checkpoint with this result of its verification.
///
/// A source that has changed is no error here. It is left to the comparison before the next full copy, which records a
/// restore.
fn can_resume(history: Result<History, Error>) -> Result<bool, Error> {
    match history {
        Err(Error::NewSource(_)) => Ok(false),
        other => Ok(other? == History::Readable),
    }
}

/// Logs what the operator should know about the checkpoint and the rules before a full copy.
fn log_notices(evidence: &PairEvidence) {
    if let Some(cause) = &evidence.rejected {
        tracing::warn!("discarding the checkpoint: {cause}");
    }
    if evidence.established.as_ref().is_some_and(|pair| pair.history != History::Readable) {
        tracing::warn!("the source has compacted the checkpoint's revision; comparing all keys");
    }
    for conflict in evidence.rules.conflicts() {
        tracing::warn!("{conflict}");
    }
    for rule in evidence.rules.inherited() {
        tracing::info!("inherited from the opposite direction: {rule}");
    }
    for message in evidence.no_longer_replicated() {
        tracing::warn!("{message}");
    }
}
