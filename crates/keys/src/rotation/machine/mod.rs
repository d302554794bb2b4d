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

/// The clocks of two managers may differ by this much without a correction of the times that they record.
const CLOCK_SKEW: SignedDuration = SignedDuration::from_mins(5);

/// The timers and results of one manager process. Losing them only repeats work.
#[derive(Debug, Clone, Default)]
pub struct Machine {
    can_audit: bool,
    /// The shortest time before an audit or a failed migration is repeated.
    retry: Duration,
    /// The serial of the state and the time at which it was first seen.
    state_seen: Option<(u64, Duration)>,
    target_seen: Option<(KeyId, Duration)>,
    /// The plan generation to which `migration` and `audit` belong.
    generation: u64,
    migration: Option<(Result<(), String>, Duration)>,
    /// The state's serial and the time at the start of the last audit, while it is valid.
    audit: Option<(u64, Duration)>,
    counts: Option<Counts>,
}

impl Machine {
    /// Creates a machine. One that cannot audit never prunes.
    pub fn new(can_audit: bool, retry: Duration) -> Self {
        Self { can_audit, retry, ..Self::default() }
    }

    /// Decides the next action.
    pub fn step(&mut self, view: &View<'_>) -> Step {
        self.observe(view);
        change_role(view)
            .or_else(|| correct_times(view))
            .or_else(|| adopt(view))
            .or_else(|| record_loaded(view))
            .or_else(|| self.provide_keys(view))
            .or_else(|| delete_pruned(view))
            .or_else(|| match view.role {
                Role::Active => self.lead(view),
                Role::Standby => self.follow(view),
            })
            .unwrap_or_else(|| self.clean_up(view))
    }

    /// Records the result of the [`Step::Audit`] that `view` led to.
    pub fn audited(&mut self, view: &View<'_>, counts: Counts) {
        self.audit = Some((view.state.serial, view.monotonic));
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
            (self.generation, self.migration) = (state.plan.generation, None);
            self.distrust(view);
        }
        if !state.unmigrated || view.policy.paused {
            self.migration = None;
        }
    }

    /// Discards the audit and starts the prune delay again.
    fn distrust(&mut self, view: &View<'_>) {
        (self.audit, self.state_seen) = (None, Some((view.state.serial, view.monotonic)));
    }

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
        (!missing.is_empty() || (plan.generation != 0 && view.lacks_resources(&resources))).then(|| {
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
            (state.target, state.unconfirmed, state.preparation_millis) = (None, None, None);
            state.unmigrated = state.plan.write.is_some();
            state.withdrawn.clear();
        })
    })
}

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

/// Checks the existing files before the first write, and again when the settings change.
fn adopt(view: &View<'_>) -> Option<Step> {
    let (policy, first) = (view.policy, view.state.plan.generation == 0);
    if first && !view.converged() {
        return Some(Step::Wait(Wait::Nodes));
    }
    if !view.lacks_resources(&policy.resources) && view.state.lineage == policy.lineage {
        return None;
    }
    let node = view.nodes.first()?;
    if let Some(other) = view.nodes.iter().find(|other| first && other.rules != node.rules) {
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

/// Reports are trusted only when all are current: an older one may list a key that a later plan removed.
fn record_loaded(view: &View<'_>) -> Option<Step> {
    let first = view.nodes.first().filter(|_| view.converged())?;
    let mut loaded = distinct(first.rules.iter().flat_map(|rule| &rule.keys));
    let held = view.held();
    loaded.retain(|key| {
        let everywhere = match key.is_identity() || (held.contains(key) && !key.is_kms()) {
            true => view.managed_rules().all(|rule| rule.keys.contains(key)),
            false => view.nodes.iter().all(|node| node.rules.iter().any(|rule| rule.keys.contains(key))),
        };
        everywhere && !view.state.withdrawn.contains(key)
    });
    let resources = distinct(managed(&first.rules, view.scope()).flat_map(|rule| &rule.resources));
    (loaded != view.state.loaded || resources != view.state.loaded_resources).then(|| {
        view.save(Event::Observed, |state| (state.loaded, state.loaded_resources) = (loaded, resources))
    })
}

fn delete_pruned(view: &View<'_>) -> Option<Step> {
    let key =
        view.state.plan.remove.iter().find(|key| view.secrets.contains(key) && !view.held().contains(key))?;
    (view.converged() && view.state.target.is_none()).then(|| Step::Delete(key.clone()))
}

/// The request that has not been accepted or rejected yet.
fn pending<'a>(view: &View<'a>) -> Option<(&'a str, Request)> {
    view.request.filter(|(id, _)| *id != view.state.request)
}

/// Closes a request without starting anything.
fn acknowledge(view: &View<'_>, id: &str, rejection: Option<String>) -> Step {
    view.save(Event::Observed, |state| (state.request, state.rejection) = (id.to_owned(), rejection))
}
