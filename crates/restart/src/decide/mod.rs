//! The one function that decides what happens to the workloads of a namespace. Pure. Times are Unix seconds.
//!
//! It has three steps: `attempts` brings the record up to date, `need` says what each workload needs by itself, and
//! `order` holds back those that have to wait for another.

mod attempts;
mod need;
mod order;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use coffer_inventory::input::Input;
use coffer_inventory::target::Target;

use crate::content::Digest;
use crate::decision::{Decision, Status, Wait};
use crate::member::Member;
use crate::observe::Snapshot;
use crate::onset::was_failing;
use crate::phase::Phase;
use crate::reads::Read;
use crate::record::{Queued, Record, State, Value, Values};
use crate::symptoms;

/// How a command differs from the controller, apart from the workloads that it selects.
#[derive(Clone, Default)]
pub(crate) struct Policy {
    /// When `coffer restart` or the rotation began, in Unix seconds, or `None` for the restart controller. A command
    /// treats all its workloads as one change, and retries the restarts that were reverted before this time.
    pub(crate) asked_at: Option<i64>,
    /// The workloads that the user has excluded, so that their failed or running restarts hold back no others.
    pub(crate) excluded: Vec<Target>,
    /// Whether a workload is restarted only within its restart window.
    pub(crate) keeps_windows: bool,
    /// Whether pods that already have a new value must be seen to work with it, even if no other pod lacks it.
    pub(crate) awaits_all: bool,
    /// Whether the restarts deliver the values of a rotation.
    pub(crate) is_rotation: bool,
    /// Whether nothing is written, and every restart is presumed to succeed.
    pub(crate) is_dry_run: bool,
    pub(crate) evict: bool,
    /// The number of workloads of one change that may roll at once, or 0 for all.
    pub(crate) max_parallel: usize,
    pub(crate) probation: Duration,
    /// How long a restart waits after the first change of a Secret or ConfigMap, so that it also covers further ones.
    pub(crate) delay: Duration,
    /// The minimum time between two restarts of one workload.
    pub(crate) cooldown: Duration,
    /// The minimum time between any two restarts.
    pub(crate) interval: Duration,
}

impl Policy {
    /// Whether the restarts are for a rotation whose earlier values have stopped working or are about to. Only such a
    /// rotation ignores restart windows.
    fn is_urgent_rotation(&self) -> bool {
        self.is_rotation && !self.keeps_windows
    }
}

/// What a decision on one namespace's restarts depends on, besides the state of that namespace.
#[derive(Default)]
pub(crate) struct Context<'a> {
    /// The latest decisions and attempts of the other namespaces, whose workloads may get the same values.
    pub(crate) others: Vec<&'a Plan>,
    /// The workloads whose check or write has failed, each with the status that it gets instead of another action.
    pub(crate) refusals: BTreeMap<String, Status>,
    /// Whether another restart may begin, because the minimum interval since the last one has passed.
    pub(crate) has_turn: bool,
}

/// The result of [`decide`] for one namespace.
#[derive(Clone, Default)]
pub(crate) struct Plan {
    pub(crate) namespace: String,
    /// The updated record. It has to be saved before any decision is carried out.
    pub(crate) record: Record,
    /// One decision for each workload of the namespace, in the order of [`Snapshot::members`].
    pub(crate) decisions: Vec<Decision>,
    /// The digests of the present values that work in this namespace. Other namespaces need not try them.
    pub(crate) working: BTreeSet<Digest>,
}

/// The data that the steps of [`decide`] share while they decide on the restarts of one namespace.
struct Facts<'a> {
    snapshot: &'a Snapshot<'a>,
    record: &'a Record,
    policy: &'a Policy,
    context: &'a Context<'a>,
    namespace: &'a str,
    now: i64,
    /// The values that a pod has received and stayed ready with for the probation, here or in another namespace.
    tried: Values,
    /// The present values that a pod lacks or may lack.
    lacked: Values,
    /// The digest of each present value that is compared across namespaces.
    digests: BTreeMap<Value, Digest>,
}

/// Decides what happens to each workload of `snapshot` in this round, and updates `record` accordingly.
pub(crate) fn decide(
    record: &Record,
    snapshot: &Snapshot<'_>,
    context: &Context<'_>,
    policy: &Policy,
) -> Plan {
    let members = &snapshot.members;
    let digests = digests(record, snapshot);

    // A value has been tried once a pod has worked with it, here or in another namespace.
    let proofs = members.iter().flat_map(|it| it.working(policy.probation)).filter(|it| it.is_received);
    let mut tried: Values = proofs.flat_map(Read::values).collect();
    let working = tried.iter().filter_map(|it| digests.get(it).copied()).collect();
    let works_elsewhere = |digest| context.others.iter().any(|it| it.working.contains(digest));
    tried.extend(digests.iter().filter(|(_, it)| works_elsewhere(*it)).map(|(value, _)| value.clone()));

    let lacked = members.iter().flat_map(Member::lacked).collect();
    let namespace = &snapshot.observed.namespace;
    let now = snapshot.now;
    let facts = Facts { snapshot, record, policy, context, namespace, now, tried, lacked, digests };

    let mut attempts = attempts::update(&facts);
    let mut decisions = need::of_all(&facts, &attempts);
    order::apply(&facts, &mut attempts, &mut decisions);

    // The copy of a failure has to outlast its namespace. Other copies are made again in each round.
    attempts.retain(|it| it.namespace.is_none() || it.state == State::Failed);
    let mut record = Record { attempts, ..record.clone() };
    note_progress(&mut record, snapshot, &decisions, policy);
    for member in members {
        note_broken(&mut record, member, policy);
    }
    Plan { namespace: namespace.clone(), record, decisions, working }
}

impl Plan {
    /// A short time after which to decide again, if a cut-over's restart only waits for the next second to begin. The
    /// old credential no longer works then, so the usual polling interval would prolong an outage.
    pub(crate) fn hurry(&self) -> Option<Duration> {
        let is_due = |it: &Decision| it.is_cut_over && matches!(it.status, Status::Waiting(Wait::Delay(_)));
        self.decisions.iter().any(is_due).then_some(Duration::from_millis(100))
    }
}

impl Facts<'_> {
    /// Whether all workloads of `input` restart at once, so that none waits for another to try it.
    fn is_all_at_once(&self, input: &Input) -> bool {
        self.policy.max_parallel == 0
            || self
                .snapshot
                .observed
                .contents
                .get(input)
                .is_some_and(|it| it.is_all_at_once || it.is_cut_over)
    }

    /// Whether a server already rejects the earlier values of one of `inputs`, so that delaying a restart protects
    /// nobody.
    fn is_cut_over(&self, inputs: &BTreeSet<Input>) -> bool {
        inputs.iter().any(|it| self.snapshot.observed.contents.get(it).is_some_and(|it| it.is_cut_over))
    }
}

/// Maps each present value that is long enough for comparisons across namespaces to its digest.
fn digests(record: &Record, snapshot: &Snapshot<'_>) -> BTreeMap<Value, Digest> {
    let mut all = BTreeMap::new();
    for (input, content) in &snapshot.observed.contents {
        for entry in &content.entries {
            let present = record.inputs.get(input).and_then(|it| it.keys.get(&*entry.key)?.last());
            let values = present.into_iter().flat_map(|it| it.values(input, &entry.key));
            all.extend(values.zip(entry.digests.iter().copied()).filter(|(_, it)| it.is_distinctive));
        }
    }
    all
}

/// Records that a workload was failing before a rotation changed its inputs, and removes that note once a pod
/// works. It has to be recorded, because the evidence fades with each crash and ends with the pod.
fn note_broken(record: &mut Record, member: &Member<'_>, policy: &Policy) {
    // The failure on an earlier value may be that of this one too.
    let is_blamed =
        record.attempts.iter().any(|it| it.is_of(&member.name) && it.trouble.is_some() && !it.is_ignored);
    for input in &member.triggers {
        let Some(history) = record.inputs.get_mut(input) else { continue };
        let changed = history.last_change();
        let now = member.now;
        if member.live().any(|pod| symptoms::unproven(pod, policy.probation, now).is_none()) {
            history.broken.remove(&member.name);
        } else if policy.is_rotation
            && !is_blamed
            && member.live().next().is_some()
            && member.live().all(|pod| pod.created < changed && was_failing(pod, changed, now))
        {
            history.broken.insert(member.name.clone());
        }
    }
}

/// Stores in `record` which changes have not reached all workloads, and where each workload stands. A later controller
/// and `coffer restart --status` read that.
fn note_progress(record: &mut Record, snapshot: &Snapshot<'_>, decisions: &[Decision], policy: &Policy) {
    for (member, decision) in snapshot.members.iter().zip(decisions) {
        update_queues(record, member, decision, policy);
    }

    // Drop the workloads that were deleted, and the changes that are finished.
    let exists = |name: &str| {
        snapshot.member(name).is_some() || snapshot.observed.unlisted().any(|it| name.starts_with(it))
    };
    record.queues.retain(|_, queue| {
        queue.retain(|name, _| exists(name));
        queue.values().any(|it| it.phase != Phase::Done)
    });

    let has_start = decisions.iter().any(|it| it.status.is_action());
    let probation = has_start.then_some(policy.probation.as_secs()).or(record.probation);
    record.probation = probation.filter(|_| record.is_active());

    // A change is delivered once no pod lacks it, unless some workloads could not be listed.
    let reads = snapshot.members.iter().flat_map(|it| &it.reads);
    let lacked = BTreeSet::from_iter(reads.filter(|it| it.lacks()).map(|it| it.input));
    for (input, history) in &mut record.inputs {
        history.is_undelivered &= lacked.contains(input) || snapshot.observed.unlisted().next().is_some();
    }
}

/// Writes the phase of one workload into `record`, under each changed Secret or ConfigMap that it is restarted for.
fn update_queues(record: &mut Record, member: &Member<'_>, decision: &Decision, policy: &Policy) {
    let inputs = BTreeSet::from_iter(decision.inputs.iter().filter(|_| decision.status != Status::Idle));

    // For the changes that its decision is not about, the workload is done once it has the value. If it still lacks the
    // value, only a caller that is responsible for that input takes it out of the queue.
    for (input, queue) in record.queues.iter_mut().filter(|(input, _)| !inputs.contains(input)) {
        let keeps_old_value = member.lacking().any(|it| it.input == input && it.is_kept);
        if !keeps_old_value {
            if let Some(queued) = queue.get_mut(&member.name) {
                queued.phase = Phase::Done;
                queued.obstacle = None;
            }
        } else if member.triggers.contains(input) {
            queue.remove(&member.name);
        }
    }

    let has_obstacle = decision.phase() == Phase::Blocked
        || decision.status.awaited().is_some_and(|it| it.namespace != decision.workload.namespace)
        || matches!(decision.status, Status::Waiting(Wait::Cooldown(_) | Wait::Window(_) | Wait::Retry(_)));
    for input in inputs {
        let queue = record.queues.entry(input.clone()).or_default();
        let is_asked = policy.asked_at.is_some() && queue.get(&member.name).is_none_or(|it| it.is_asked);
        let obstacle = has_obstacle.then(|| decision.describe());
        queue.insert(member.name.clone(), Queued { phase: decision.phase(), obstacle, is_asked });
    }
}
