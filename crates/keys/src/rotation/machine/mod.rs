//! The rotation state machine. It performs no I/O and sees no key.
//!
//! Each call of [`Machine::step`] returns the first action that applies:
//!
//! | Condition | Action |
//! |---|---|
//! | the role has changed | record it and abandon the pending rotation |
//! | a recorded time is in the future | replace it with the present |
//! | the nodes' files cannot be adopted | wait |
//! | all servers have loaded the plan | record the loaded keys |
//! | a needed key is not in the plan | derive it and add it for reading |
//! | no node's file has a pruned key any more | delete its Secret |
//! | a rule of `active.rs` or `standby.rs` applies | rotate, or follow the Active |
//! | some server has not loaded the plan | wait |
//! | a rule of `cleanup.rs` applies | migrate, audit and prune |
//!
//! Every action is one atomic write, and repeating it is harmless, so the caller may crash at any point.
//! The manager runs the machine inside a [`Guard`], which checks the evidence behind each step.

mod active;
mod approval;
mod challenge;
mod cleanup;
mod guard;
mod members;
mod repair;
mod standby;
mod state;
mod view;

use std::time::Duration;

use coffer_types::time::SignedDuration;

pub use approval::Approval;
pub use challenge::Cleared;
pub(crate) use cleanup::LONGEST_RETRY;
pub use guard::Guard;
pub use members::{Concern, Members};
pub(crate) use repair::RESTORED;
pub use repair::Usage;
pub use state::{Event, Problem, State, Step, Target, Wait};
pub use view::{Bundle, Counts, Node, Policy, Request, Strategy, View};

use super::kinds::PLAINTEXT_RESOURCES;
use super::layout::{KeyId, distinct, managed, manages};
use super::role::Role;

/// A recorded time may be this far in the future before it is corrected, since two managers' clocks can differ.
const CLOCK_SKEW: SignedDuration = SignedDuration::from_mins(5);

/// The state machine of key rotation, which chooses the manager's next step. Its fields are only timers and results,
/// whose loss only repeats work.
#[derive(Debug, Clone, Default)]
pub struct Machine {
    can_audit: bool,
    /// The shortest time before an audit or a failed migration is repeated.
    retry: Duration,
    /// The version of the rotation's stored state, and the time at which that was first seen.
    state_seen: Option<(u64, Duration)>,
    /// The key that is to become the write key, and the time at which it was first seen, from which timed approval
    /// counts.
    target_seen: Option<(KeyId, Duration)>,
    /// The version of the nodes' plan to which `migration` and `audit` belong.
    generation: u64,
    /// The result and the end of the last migration.
    migration: Option<(Result<(), String>, Duration)>,
    /// The start of the last audit, for as long as that audit is valid.
    audit: Option<AuditStart>,
    /// The result of the last audit, even if that is no longer valid.
    counts: Option<Counts>,
}

/// The moment at which an audit began.
#[derive(Debug, Clone, Copy)]
struct AuditStart {
    /// The version of the rotation's stored state at that moment.
    serial: u64,
    started_at: Duration,
}

impl Machine {
    /// Creates the state machine. Without `can_audit`, it cannot see which keys are in use, and never removes one.
    pub fn new(can_audit: bool, retry: Duration) -> Self {
        Self { can_audit, retry, ..Self::default() }
    }

    /// Decides the next step of key rotation from one observation of the cluster.
    pub fn step(&mut self, view: &View<'_>) -> Step {
        self.observe(view);
        change_role(view)
            .or_else(|| correct_times(view))
            .or_else(|| check_adoption(view))
            .or_else(|| record_loaded(view))
            .or_else(|| self.provide_keys(view))
            .or_else(|| delete_pruned(view))
            .or_else(|| match view.role {
                Role::Active => self.step_as_active(view),
                Role::Standby => self.step_as_standby(view),
            })
            .unwrap_or_else(|| self.clean_up(view))
    }

    /// Records the result of the [`Step::Audit`] that `view` led to.
    pub fn audited(&mut self, view: &View<'_>, counts: Counts) {
        self.audit = Some(AuditStart { serial: view.state.serial, started_at: view.monotonic });
        self.counts = Some(counts);
    }

    /// Records the end of a migration. The error describes the objects that were not rewritten.
    pub fn migrated(&mut self, view: &View<'_>, result: Result<(), String>) {
        self.migration = Some((result, view.monotonic));
        self.audit = None;
    }

    /// The result of the last audit.
    pub fn counts(&self) -> Option<&Counts> {
        self.counts.as_ref()
    }

    /// Restarts the timers if the stored state or the next write key has changed, and discards the results of audits
    /// and migrations that no longer apply.
    fn observe(&mut self, view: &View<'_>) {
        let state = view.state;
        if self.state_seen.is_none_or(|(serial, _)| serial != state.serial) {
            self.state_seen = Some((state.serial, view.monotonic));
        }

        let target = state.target.as_ref().and_then(|target| target.key.as_ref());
        if self.target_seen.as_ref().map(|(key, _)| key) != target {
            self.target_seen = target.map(|key| (key.clone(), view.monotonic));
        }

        // A server with another configuration may have written under any key.
        if self.generation != state.plan.generation || !view.converged() {
            self.generation = state.plan.generation;
            self.migration = None;
            self.discard_audit(view);
        }
        if !state.unmigrated || view.policy.paused {
            self.migration = None;
        }
    }

    /// Discards the last audit, and restarts the wait for writes in flight that precedes the removal of a key.
    fn discard_audit(&mut self, view: &View<'_>) {
        self.audit = None;
        self.state_seen = Some((view.state.serial, view.monotonic));
    }

    /// Whether the last audit found a value under this key's name.
    fn in_use(&self, key: &KeyId) -> bool {
        self.counts.as_ref().is_some_and(|counts| counts.contains_key(&key.prefix))
    }

    /// Restores lost key Secrets, and adds the keys that stored or replicated values need.
    fn provide_keys(&self, view: &View<'_>) -> Option<Step> {
        let plan = &view.state.plan;
        let expected = standby::expected_keys(view);
        let lost = view
            .derivable()
            .chain(view.secrets)
            .filter(|key| self.in_use(key) && !view.state.loaded.contains(key));
        let missing = distinct(expected.iter().chain(lost).filter(|key| !plan.keys.contains(key)));

        let mut unstored = missing.iter().chain(&plan.keys).filter(|key| !view.secrets.contains(key));
        if let Some(key) = unstored.find(|key| view.derivable().any(|other| other == *key)) {
            return Some(Step::Derive(key.clone()));
        }

        let resources = match view.role {
            Role::Active => view.scope().to_vec(),
            Role::Standby => standby::expected_resources(view),
        };
        let needs_resources = plan.generation != 0 && view.lacks_resources(&resources);
        (!missing.is_empty() || needs_resources).then(|| {
            view.save(Event::Added(missing.clone()), |state| {
                state.add_for_reading(&missing, &resources);
                state.highest = missing.iter().filter_map(KeyId::revision).fold(state.highest, u64::max);
            })
        })
    }
}

fn change_role(view: &View<'_>) -> Option<Step> {
    (view.state.role != Some(view.role)).then(|| {
        view.save(Event::RoleChanged(view.role), |state| {
            state.failed_over_at = (state.role == Some(Role::Standby)).then_some(view.now);
            state.role = Some(view.role);
            state.target = None;
            state.unconfirmed = None;
            state.preparation_millis = None;
            state.unmigrated = state.plan.write.is_some();
            state.withdrawn.clear();
        })
    })
}

/// Replaces recorded times that are in the future with the present.
/// A time that was recorded while the clock was ahead would postpone the next rotation by the clock's error.
fn correct_times(view: &View<'_>) -> Option<Step> {
    let mut corrected = view.state.clone();
    for time in corrected.times_mut() {
        if CLOCK_SKEW < time.duration_since(view.now) {
            *time = view.now;
        }
    }

    (corrected != *view.state)
        .then(|| view.save(Event::Observed, |state| *state = State { serial: state.serial, ..corrected }))
}

/// Checks that the existing files can be managed: before the first plan, and again when the settings change.
/// Returns the wait or the problem if they cannot.
fn check_adoption(view: &View<'_>) -> Option<Step> {
    let policy = view.policy;
    let is_first_plan = view.state.plan.generation == 0;
    if is_first_plan && !view.converged() {
        return Some(Step::Wait(Wait::Nodes));
    }
    if !view.lacks_resources(&policy.resources) && view.state.lineage == policy.lineage {
        return None;
    }

    let node = view.nodes.first()?;
    if let Some(other) = view.nodes.iter().find(|other| is_first_plan && other.rules != node.rules) {
        let message = format!(
            "{} and {} have different encryption configurations; give all nodes one file that has every key",
            node.name, other.name
        );
        return Some(Problem::new("ConfigurationsDiffer", message).into());
    }

    let mut writers = managed(&node.rules, &policy.resources).filter_map(|rule| rule.keys.first());
    if let Some(plugin) = writers.find(|key| key.is_kms() && !policy.replace_kms) {
        let message = format!(
            "{plugin} encrypts new writes; follow its rotations with coffer keys init --follow-kms, \
             or set spec.replaceKMS to use local keys"
        );
        return Some(Problem::new("KMSInUse", message).into());
    }

    let deterministic = matches!(policy.strategy, Strategy::Deterministic(_));
    let hidden =
        PLAINTEXT_RESOURCES.iter().find(|name| deterministic && manages(&node.rules, view.scope(), name))?;
    let message =
        format!("a wildcard in the file encrypts {hidden}, which a Standby must read without a key");
    Some(Problem::new("BundlesEncrypted", message).into())
}

/// Records the keys and resources that every server has loaded.
/// It waits until all reports are current, because an older one may list a key that a later plan removed.
fn record_loaded(view: &View<'_>) -> Option<Step> {
    let first = view.nodes.first().filter(|_| view.converged())?;
    let mut loaded = distinct(first.rules.iter().flat_map(|rule| &rule.keys));
    let held = view.held();
    loaded.retain(|key| {
        let is_everywhere = if key.is_identity() || (held.contains(key) && !key.is_kms()) {
            view.managed_rules().all(|rule| rule.keys.contains(key))
        } else {
            view.is_in_every_file(key)
        };
        is_everywhere && !view.state.withdrawn.contains(key)
    });

    let resources = distinct(managed(&first.rules, view.scope()).flat_map(|rule| &rule.resources));
    (loaded != view.state.loaded || resources != view.state.loaded_resources).then(|| {
        view.save(Event::Observed, |state| {
            state.loaded = loaded;
            state.loaded_resources = resources;
        })
    })
}

/// Deletes the Secret of a pruned key once no node's file has the key.
fn delete_pruned(view: &View<'_>) -> Option<Step> {
    let key =
        view.state.plan.remove.iter().find(|key| view.secrets.contains(key) && !view.held().contains(key))?;
    (view.converged() && view.state.target.is_none()).then(|| Step::Delete(key.clone()))
}

/// The request that has not been accepted or rejected yet.
fn pending_request<'a>(view: &View<'a>) -> Option<(&'a str, Request)> {
    view.request.filter(|(id, _)| *id != view.state.request)
}

/// Marks a request as handled without starting a rotation, because it is rejected or joins the current one.
fn acknowledge(view: &View<'_>, id: &str, rejection: Option<String>) -> Step {
    view.save(Event::Observed, |state| {
        state.request = id.to_owned();
        state.rejection = rejection;
    })
}
