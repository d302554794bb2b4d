//! What is decided about one workload. Reports, events, metrics and `--status` all render this. Pure.

use std::collections::BTreeSet;

use coffer_inventory::input::{Input, InputKind};
use coffer_inventory::workload::Method;
use coffer_inventory::{secret, text};
use coffer_model::ObjectRef;
use coffer_runtime::api::ApiError;

use crate::content::Digest;
use crate::phase::Phase;
use crate::record::Values;

/// What is to happen to one workload now, and the facts that order its restart among the others.
#[derive(Clone)]
pub(crate) struct Decision {
    pub(crate) workload: ObjectRef,
    pub(crate) status: Status,
    /// The Secrets and ConfigMaps that the workload is restarted for, or whose new values its pods are trying.
    pub(crate) inputs: BTreeSet<Input>,
    /// Why it needs a restart.
    pub(crate) reason: String,
    /// Whether this command or controller is responsible for the workload's restart.
    pub(crate) is_selected: bool,
    /// Whether it has failed or been rolled back, and a value can be the cause.
    pub(crate) has_failed: bool,
    /// Whether the restart delivers a correction to a workload that has failed with an earlier value.
    pub(crate) is_repair: bool,
    /// Whether it is stale for a Secret whose earlier login the server rejects.
    pub(crate) is_cut_over: bool,
    /// Whether Coffer has stale pods left to replace, by evictions or by another restart.
    pub(crate) has_work: bool,
    pub(crate) rank: Rank,
    /// The values that a restart would give it, and that have worked nowhere.
    pub(crate) untried: Values,
    /// The digests of those untried values that are compared across namespaces.
    pub(crate) digests: BTreeSet<Digest>,
    /// Whether the workload can restart without downtime, and so can test new values before one that cannot.
    pub(crate) is_canary: bool,
}

/// The order of restarts. The lowest goes first, and the fields count in this order.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Rank {
    /// Whether the restart can wait for others. The repair of a failed workload cannot, unless it risks downtime. It
    /// goes first, so that a second bad value reaches no second workload.
    pub(crate) can_wait: bool,
    pub(crate) wave: i32,
    /// Whether it would stop all its pods for a value that has worked nowhere.
    pub(crate) is_risky: bool,
    /// Whether a pod is failing, so that a failure of its restart would say little about a value.
    pub(crate) is_troubled: bool,
    /// The time of its last restart. The oldest goes first, so that frequent changes starve no workload.
    pub(crate) restarted: Option<i64>,
}

/// Where a workload's restart stands, or what is to be done for it now. The strings are messages for people.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Status {
    /// It needs no restart.
    Idle,
    /// Its restart is to begin now, by this method.
    Start(Method),
    /// Its restart proceeds by evictions, and `pod` is to be evicted now.
    Evict {
        pod: String,
        progress: String,
    },
    /// Its pods are being replaced, or are in their probation.
    Rolling(String),
    /// Its restart makes no progress, for a reason that no value can have caused, such as a missing image.
    Stalled(String),
    Waiting(Wait),
    /// It would get a value with which another workload has not worked.
    Halted {
        by: ObjectRef,
        input: Input,
        /// The other objects that have such a value.
        further: BTreeSet<Input>,
        trouble: Option<String>,
    },
    /// Its new pods do not work, or its restart has missed the deadline.
    Failed(String),
    /// It cannot be restarted until somebody acts.
    Stuck(Hindrance, String),
}

/// Why a restart cannot begin yet. Each of these can end by itself. Times are Unix seconds.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Wait {
    /// Until then, further changes are collected or another restart is too recent.
    Delay(i64),
    /// Until then, the workload's own last restart is too recent.
    Cooldown(i64),
    /// The workload's restart window opens then.
    Window(i64),
    /// A disruption budget allows no eviction.
    Budget,
    /// A request has failed with this message, and will be repeated.
    Retry(String),
    /// That workload is being restarted, or is about to be.
    Turn(ObjectRef),
    /// That workload's pods are failing with this Secret or ConfigMap, and this caller does not restart it.
    Trouble(ObjectRef, Input),
    /// That workload is in a lower wave, and has not finished.
    Wave(ObjectRef),
    /// That workload can try the change without downtime, so it goes first.
    RollingFirst(ObjectRef),
}

/// Why a workload cannot be restarted until somebody acts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Hindrance {
    /// Its controller would not replace its pods, as with `OnDelete`, and evictions are not allowed.
    NeedsEviction,
    /// Its restart was undone, so only evictions would replace its pods.
    Reverted,
    /// An eviction would stop its only pod.
    OnlyPod,
    /// A restart would do harm, or an annotation is invalid.
    Blocked,
    /// Coffer cannot determine whether new pods could start.
    Unknown,
    /// Coffer cannot determine whether new pods could start, because a request has failed that may succeed later.
    Unanswered,
    /// The API server rejected the write, or the restart had no effect.
    Rejected,
}

impl Hindrance {
    /// The hindrance for a check whose request has failed with `error`.
    pub(crate) fn after(error: &ApiError) -> Self {
        if secret::may_pass(error.code, &error.reason) { Self::Unanswered } else { Self::Unknown }
    }
}

impl Status {
    /// Whether the status requires a write now: a patch of the workload or an eviction.
    pub(crate) fn is_action(&self) -> bool {
        matches!(self, Self::Start(_) | Self::Evict { .. })
    }

    pub(crate) fn is_moving(&self) -> bool {
        self.is_action() || matches!(self, Self::Rolling(_))
    }

    /// For a workload that another one's failure has halted, the Secrets and ConfigMaps that `coffer restart --exclude`
    /// has to name so that it continues.
    pub(crate) fn halted_inputs(&self) -> Vec<&Input> {
        let Self::Halted { input, further, .. } = self else { return Vec::new() };
        [input].into_iter().chain(further).filter(|it| it.kind != InputKind::ProviderClass).collect()
    }

    /// The workload that it waits for.
    pub(crate) fn awaited(&self) -> Option<&ObjectRef> {
        match self {
            Self::Waiting(
                Wait::Turn(by) | Wait::Trouble(by, _) | Wait::Wave(by) | Wait::RollingFirst(by),
            )
            | Self::Halted { by, .. } => Some(by),
            _ => None,
        }
    }
}

impl Decision {
    pub(crate) fn phase(&self) -> Phase {
        match self.status {
            _ if self.has_failed => Phase::Failed,
            Status::Idle => Phase::Done,
            Status::Start(_) | Status::Evict { .. } | Status::Rolling(_) | Status::Stalled(_) => {
                Phase::Restarting
            }
            // A budget may never allow an eviction.
            Status::Waiting(Wait::Budget) => Phase::Blocked,
            Status::Waiting(_) => Phase::Waiting,
            Status::Halted { .. } => Phase::Halted,
            Status::Failed(_) | Status::Stuck(..) => Phase::Blocked,
        }
    }

    /// The name of the workload `other` in messages about this one: `KIND/NAME`, preceded by `NAMESPACE:` if the
    /// namespaces differ.
    pub(crate) fn name_of(&self, other: &ObjectRef) -> String {
        match other.namespace.as_ref().filter(|_| other.namespace != self.workload.namespace) {
            Some(namespace) => format!("{namespace}:{other}"),
            None => other.to_string(),
        }
    }

    /// The message for the workload's status.
    pub(crate) fn describe(&self) -> String {
        // `other` is the workload that this one waits for or is halted by.
        let other = self.status.awaited().map(|it| self.name_of(it)).unwrap_or_default();
        match &self.status {
            Status::Idle => "done".to_owned(),
            Status::Start(_) => "restarting".to_owned(),
            Status::Evict { pod, progress } => format!("{progress}; evicting pod {pod}"),
            Status::Rolling(text) | Status::Stalled(text) | Status::Failed(text) | Status::Stuck(_, text) => {
                text.clone()
            }
            Status::Halted { input, further, trouble, .. } => {
                let input =
                    Vec::from_iter([input].into_iter().chain(further).map(Input::to_string)).join(" and ");
                let cause = match trouble {
                    Some(_) => format!("{other} failed with {input}"),
                    None => format!("it would stop all its pods, and {other} did not finish trying {input}"),
                };
                let text = format!("it was left alone, because {cause}; correct the value");
                let named =
                    Vec::from_iter(self.status.halted_inputs().into_iter().map(Input::to_string)).join(" ");
                let namespace = self.workload.namespace.as_deref().unwrap_or_default();
                match named.is_empty() {
                    true => text,
                    false => {
                        format!("{text}, or run coffer restart -n {namespace} {named} --exclude {other}")
                    }
                }
            }
            Status::Waiting(wait) => match wait {
                Wait::Delay(_) => "it starts in a moment".to_owned(),
                Wait::Cooldown(end) => format!("its last restart is too recent until {}", text::time(*end)),
                Wait::Window(start) => format!("its restart window opens at {}", text::time(*start)),
                Wait::Budget => "its disruption budget allows no eviction".to_owned(),
                Wait::Retry(why) => why.clone(),
                Wait::Turn(_) => format!("it waits for {other}"),
                Wait::Trouble(_, input) => {
                    format!("a restart would deliver {input}, with which {other} has not worked yet")
                }
                Wait::Wave(_) => format!("it waits for {other}, which is in a lower wave"),
                Wait::RollingFirst(_) => {
                    format!("it waits for {other}, which can try the change without downtime")
                }
            },
        }
    }
}
