//! The rotations and restarts that are delivering a change, which every report leads with.

use std::collections::BTreeMap;

use coffer_inventory::consumers::Holder;
use coffer_inventory::kinds;
use coffer_inventory::secret::lifetimes::Companion;
use coffer_inventory::verdict::{Evidence, State, Verdict};
use coffer_model::ObjectRef;
use coffer_model::annotations::rotation::{Rotation, Stage};
use coffer_model::rotation_status::Verdict as RotationVerdict;
use coffer_restart::{Change, Phase};
use serde::Serialize;

use super::problem::{Problem, ProblemKind};
use crate::output::standing::Standing;
use crate::search::options::Options;

/// An unfinished rotation or restart for one Secret or ConfigMap.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
pub struct UnderWay {
    /// `InProgress`, or `Stale` if the change cannot continue without a person. `Current` for a stalled rotation that
    /// has finished.
    pub standing: Standing,
    /// Whether this is a rotation or a restart, and its state.
    pub kind: ChangeKind,
    /// The `kind` in words, for JSON. The terminal and the console show [`ChangeKind::label`].
    pub title: &'static str,
    /// How far the change has come, and what it waits for.
    pub message: String,
    /// What the change waits for. This is `message` without a rotation's stage, unless there is nothing else.
    pub obstacle: String,
    /// `KIND/NAME` of the workloads that have failed with the value.
    #[serde(rename = "failedWorkloads")]
    pub failed_workloads: Vec<String>,
    /// The command that shows the details and how to continue, or "".
    pub fix: String,
    #[serde(skip)]
    restarts: Restarts,
    /// The problem to show in the list of all Secrets, if the rotation or restart needs a person.
    #[serde(skip)]
    pub(crate) problem: Option<Problem>,
}

/// The kind and the state of an [`UnderWay`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum ChangeKind {
    /// The operator is working on a rotation, and needs no help.
    #[default]
    RotationInProgress,
    /// The rotation is unfinished, and a person has paused the ExternalSecret.
    RotationPaused,
    /// A rotation cannot finish its present stage until a person acts.
    RotationStuck,
    /// A rotation needs a person for something that does not block its stages.
    RotationStalled,
    /// Workloads are restarting, or wait for their turn.
    RestartInProgress,
    /// A workload cannot be restarted.
    RestartBlocked,
    /// A workload has failed with the new value, so no other is restarted.
    RestartHalted,
}

impl ChangeKind {
    /// Whether the change is a rotation, and not only a restart.
    pub fn is_rotation(self) -> bool {
        matches!(
            self,
            Self::RotationInProgress | Self::RotationPaused | Self::RotationStuck | Self::RotationStalled
        )
    }

    /// Returns the name of this kind for display. Every change that needs a person is "stalled".
    pub fn label(self) -> &'static str {
        match self {
            Self::RotationInProgress => "rotation in progress",
            Self::RotationPaused => "rotation paused",
            Self::RotationStuck | Self::RotationStalled => "rotation stalled",
            Self::RestartInProgress => "restart in progress",
            Self::RestartBlocked | Self::RestartHalted => "restart stalled",
        }
    }

    fn title(self) -> &'static str {
        match self {
            Self::RotationStuck => "rotation stuck",
            Self::RestartBlocked => "restart blocked",
            Self::RestartHalted => "restart halted",
            other => other.label(),
        }
    }
}

/// The workloads that an [`UnderWay`] restarts.
#[derive(Debug, Clone, Default, PartialEq)]
enum Restarts {
    #[default]
    None,
    /// Every workload that can be restarted.
    All,
    /// The phase of each affected workload, by `KIND/NAME`.
    These(BTreeMap<String, Phase>),
}

/// What a report lists as not checked if the status of restarts cannot be read.
pub(crate) const UNREAD: &str = "the restarts under way";

impl UnderWay {
    pub(crate) fn restart(change: Change, options: &Options) -> Self {
        let status = || options.command("coffer restart", &change.namespace, &["--status"]);
        let kind = match change.phase {
            Phase::Blocked => ChangeKind::RestartBlocked,
            Phase::Halted | Phase::Failed => ChangeKind::RestartHalted,
            _ => ChangeKind::RestartInProgress,
        };
        let failed = change.workloads.iter().filter(|workload| workload.phase == Phase::Failed);
        let problem = if change.phase == Phase::Blocked {
            ProblemKind::RestartBlocked
        } else {
            ProblemKind::RestartHalted
        };

        Self {
            problem: change.phase.needs_person().then(|| Problem::new(problem, None, None)),
            standing: standing(change.phase).unwrap_or(Standing::InProgress),
            kind,
            title: kind.title(),
            failed_workloads: failed.map(|workload| workload.name.clone()).collect(),
            // The change's own command would overrule a halt or a window, which a report must not advise.
            fix: if change.phase == Phase::Restarting { String::new() } else { status() },
            obstacle: change.message.clone(),
            message: change.message,
            restarts: Restarts::These(change.workloads.into_iter().map(|it| (it.name, it.phase)).collect()),
        }
    }

    /// Describes a rotation for a report, from the status that the operator keeps in the companion Secret. Returns
    /// `None` if the rotation has finished, and needs no person.
    pub(crate) fn rotation(companion: &Companion, options: &Options) -> Option<Self> {
        let Companion { target, owner, rotation, .. } = companion;
        let Rotation { stage, obstacle, stalled, .. } = rotation;
        // Describe a rotation that is making progress; the other states override some of these fields. `obstacle` is
        // what it waits for, `standing` how urgently it needs a person, and `restarts` which workloads it will restart.
        let in_progress = Self {
            kind: ChangeKind::RotationInProgress,
            standing: Standing::InProgress,
            obstacle: if obstacle.is_empty() { stage.to_string() } else { obstacle.clone() },
            failed_workloads: rotation.halted_by().map(String::from).into_iter().collect(),
            message: if obstacle.is_empty() { stage.to_string() } else { format!("{stage}; {obstacle}") },
            restarts: if *stage == Stage::Rolling { Restarts::All } else { Restarts::None },
            ..Self::default()
        };

        let change = match RotationVerdict::of(rotation) {
            RotationVerdict::Ready => return None,
            RotationVerdict::Paused => Self { kind: ChangeKind::RotationPaused, ..in_progress },
            // The rotation needs a person for the reason in `stalled`. That is not an old value in some pod, so it
            // changes no verdict of trace. A rotation at rest has finished, or only waits for the time to revoke.
            RotationVerdict::Stalled => Self {
                standing: if rotation.is_at_rest() { Standing::Current } else { Standing::InProgress },
                kind: ChangeKind::RotationStalled,
                obstacle: stalled.clone(),
                message: stalled.clone(),
                ..in_progress
            },
            // The present stage cannot end until a person acts, so the Secret counts as stale.
            RotationVerdict::Stuck => {
                let subject = ObjectRef::new(kinds::EXTERNAL_SECRETS.kind, &target.namespace, owner);
                let since =
                    rotation.started().filter(|_| Stage::Delivering < *stage).map(|it| it.as_second());
                Self {
                    standing: Standing::Stale,
                    kind: ChangeKind::RotationStuck,
                    fix: options.command(
                        "coffer rotate",
                        &target.namespace,
                        &[&format!("es/{owner}"), "--status"],
                    ),
                    problem: Some(Problem::new(ProblemKind::RotationStuck, Some(&subject), since)),
                    ..in_progress
                }
            }
            _ => in_progress,
        };
        Some(Self { title: change.kind.title(), ..change })
    }

    /// False for a rotation that has finished, and is listed only because it is stalled.
    pub(crate) fn is_unfinished(&self) -> bool {
        self.standing != Standing::Current
    }
}

/// Returns how urgent a stale workload is whose restart is in this `phase`, or `None` if the restart is over.
pub(crate) fn standing(phase: Phase) -> Option<Standing> {
    match phase {
        Phase::Done => None,
        _ if phase.needs_person() => Some(Standing::Stale),
        _ => Some(Standing::InProgress),
    }
}

/// Returns `InProgress` if one of the `changes` restarts `workload`, and `Stale` if one is withholding that restart.
pub(crate) fn restart_of(changes: &[UnderWay], workload: &ObjectRef) -> Option<Standing> {
    let is_restartable = || kinds::CONTROLLERS.iter().any(|it| kinds::owner_kind(it) == workload.kind);
    let standings = changes.iter().filter_map(|change| match &change.restarts {
        Restarts::None => None,
        Restarts::All => is_restartable().then_some(change.standing),
        Restarts::These(phases) => standing(*phases.get(&workload.to_string())?),
    });
    standings.max()
}

/// Returns whether a person has to act on one use of a Secret by a pod. `restart` is the state of the pending restart
/// of its workload, from [`restart_of`].
pub(crate) fn standing_of_use(holder: &Holder<'_>, restart: Option<Standing>) -> Standing {
    let consumer = &holder.consumer;
    let is_passing =
        consumer.state == State::Stale || consumer.is_unhealthy() && consumer.verdict == Verdict::Unknown;
    match (consumer.verdict, consumer.evidence) {
        (Verdict::Unknown, Evidence::SyncPeriod) => Standing::InProgress,
        _ if is_passing && restart == Some(Standing::InProgress) => Standing::InProgress,
        (verdict, _) => Standing::of(verdict, consumer.certain),
    }
}
