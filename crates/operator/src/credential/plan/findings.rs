//! What the restarts and searches of a rotation have found. `act::restart` produces this.

use std::ops::RangeInclusive;
use std::time::Duration;

use coffer_model::HolderName;

/// The most characters of a message that a companion or a GeneratorState stores.
const MAX_MESSAGE: usize = 1000;

/// The latest findings of the task that restarts workloads and searches for holders.
#[derive(Clone, Default, PartialEq)]
pub(crate) struct Report {
    /// Whether no workload needs a restart.
    pub(crate) has_rolled: bool,
    /// Whether the last search has found no holder of an earlier value.
    pub(crate) is_clear: bool,
    /// The monotonic time since which every search has found no holder of an earlier value.
    pub(crate) clear_since: Option<Duration>,
    /// What the rotation waits for, as a message.
    pub(crate) obstacle: String,
    /// The names of the holders. `None` until a search has named some or found nobody.
    pub(crate) holders: Option<Vec<HolderName>>,
    /// Why a restart has failed, which halts the rotation.
    pub(crate) halt: Option<String>,
    /// The workload whose restart has failed, or "" if that is unknown. `None` if this task has seen no failure,
    /// although an earlier one may have.
    pub(crate) failed_workload: Option<String>,
    /// Whether the restarts have continued since a failed workload halted them.
    pub(crate) has_resumed: bool,
    /// Whether the rotation has needed a person for a whole `--rotation-settling-time`.
    pub(crate) is_stuck: bool,
    /// Present once the searches have proven that nobody holds an earlier value.
    pub(crate) proof: Option<NoHolderProof>,
    /// Present once the searches have settled on the same holders, which need a person.
    pub(crate) stuck_holders: Option<StuckHolders>,
}

impl Report {
    /// The report before the first search.
    pub(crate) fn waiting() -> Self {
        Self {
            obstacle: "the holders of earlier values are being searched for".to_owned(),
            ..Self::default()
        }
    }

    /// Notes a search that has found no holder. It comes with a `proof` if it confirms an earlier such search.
    pub(crate) fn note_nobody(&mut self, proof: Option<NoHolderProof>) {
        self.proof = proof;
        self.is_clear = true;
        self.has_rolled = true;
        self.holders = Some(Vec::new());
        "nobody holds an earlier value; a second search will confirm that".clone_into(&mut self.obstacle);
    }

    /// Notes a search that has found holders. If it has no `names`, as after a failure, the earlier names stay.
    pub(crate) fn note_holders(&mut self, names: Vec<HolderName>, obstacle: &str) {
        self.proof = None;
        self.is_clear = false;
        self.clear_since = None;
        if !names.is_empty() {
            self.holders = Some(names);
        }
        self.obstacle = shortened(obstacle);
    }
}

/// The proof that nobody holds an earlier value: two searches, `--rotation-settling-time` apart, have found nobody, and
/// so has every one between them.
#[derive(Clone, PartialEq)]
pub(crate) struct NoHolderProof {
    /// The monotonic time at which the last search ended.
    pub(crate) at: Duration,
    /// Whether a pod runs with the current value.
    pub(crate) is_in_use: bool,
    /// Whether a workload will need the current value, and no pod has worked with it.
    pub(crate) is_untried: bool,
}

/// Holders of an earlier value that need a person: two searches, `--rotation-settling-time` apart, have found only the
/// same pods and copies.
#[derive(Clone, PartialEq)]
pub(crate) struct StuckHolders {
    /// The monotonic time at which the last search ended.
    pub(crate) at: Duration,
    /// For each holder, the Unix times between which it has read the Secret.
    pub(crate) reads: Vec<RangeInclusive<i64>>,
}

/// Cuts `message` to the length that a record stores.
pub(crate) fn shortened(message: &str) -> String {
    message.chars().take(MAX_MESSAGE).collect()
}
