//! Finds the other locations of a Secret's values. `checks` and `holds` say what they mean for a revocation.
//!
//! | Modules | Job |
//! |---|---|
//! | `values`, `predecessors`, `manifests` | which old and current values are searched for |
//! | `scan`, `views` | the built-in objects that contain a value, also in an encoding |
//! | `remote`, `follow` | the declared copies, and one verdict for each copy |
//! | `memory` | the copies that a wait has seen, which stay tracked because their pods keep a value |
//! | `containers`, `forced`, `readers` | the pods that may have a value although no list shows it |
//! | `isolation` | what a search for an isolated namespace may compare |
//! | `locate`, `lag` | outside waits: where one value is, and whether mirrors lag behind their sources |

pub(crate) mod containers;
mod fields;
pub(crate) mod follow;
mod forced;
pub(crate) mod isolation;
pub(crate) mod lag;
pub(crate) mod locate;
pub(crate) mod manifests;
pub(crate) mod memory;
mod predecessors;
pub(crate) mod readers;
pub(crate) mod remote;
pub(crate) mod scan;
pub(crate) mod values;
mod views;

use coffer_inventory::verdict::Verdict;
use coffer_model::ObjectRef;
use coffer_runtime::api::{ObjectKey, SECRETS};

use crate::output::ValueCopy;
use crate::output::finding::TracedCopy;

/// Another location of the value, or of an earlier value.
#[derive(Clone)]
pub(crate) struct OtherCopy {
    pub(crate) kind: CopyKind,
    /// The object that contains the copy, or pushes it.
    pub(crate) object: ObjectRef,
    /// The keys that differ.
    pub(crate) keys: Vec<String>,
    pub(crate) verdict: Verdict,
    pub(crate) message: String,
    /// The command that removes or examines it.
    pub(crate) fix: Option<String>,
    /// Whether this very change has raised a doubt about the copy. Only an acknowledgement that was given for this
    /// revocation excuses that.
    pub(crate) has_new_doubt: bool,
    has_old_value: bool,
    /// In a rotation, whether the copy is a Secret that has one of the changed values.
    has_new_value: bool,
    /// The latest Unix time at which the copy can have received a value, if that is known.
    pub(crate) last_change: Option<i64>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum CopyKind {
    SameRemoteKey,
    LastApplied,
    HelmRelease,
    SameValue,
    OldValue,
    Mirror,
    KubernetesProvider,
    Pushed,
}

impl CopyKind {
    /// Whether something other than equal values connects such a copy with the traced Secret.
    fn is_declared(self) -> bool {
        !matches!(self, Self::SameValue | Self::OldValue)
    }

    /// Whether such a copy is a tool's record, from which no program takes the value.
    pub(crate) fn is_record(self) -> bool {
        matches!(self, Self::LastApplied | Self::HelmRelease)
    }
}

impl OtherCopy {
    /// A copy with an unknown verdict.
    fn new(kind: CopyKind, object: ObjectRef) -> Self {
        Self {
            kind,
            object,
            keys: Vec::new(),
            verdict: Verdict::Unknown,
            message: String::new(),
            fix: None,
            has_new_doubt: false,
            has_old_value: false,
            has_new_value: false,
            last_change: None,
        }
    }

    pub(crate) fn traced(&self) -> TracedCopy {
        TracedCopy {
            object: self.object.clone(),
            verdict: self.verdict,
            lacks_value: self.has_old_value || !self.keys.is_empty(),
            has_new_value: self.has_new_value,
            is_declared: self.kind.is_declared(),
            last_change: self.last_change,
        }
    }

    /// A workload in one of whose containers an old value was read.
    pub(crate) fn in_container(workload: ObjectRef, message: String) -> Self {
        Self { verdict: Verdict::Stale, message, ..Self::new(CopyKind::OldValue, workload) }
    }

    /// Creates an entry with an unknown verdict for a workload that this change may have broken, or left with an old
    /// value.
    fn with_new_doubt((object, message): (ObjectRef, String)) -> Self {
        Self { message, has_new_doubt: true, ..Self::new(CopyKind::SameValue, object) }
    }

    fn secret(kind: CopyKind, key: &ObjectKey) -> Self {
        Self::new(kind, ObjectRef::new(SECRETS.kind, &key.namespace, &key.name))
    }

    pub(crate) fn namespace(&self) -> &str {
        self.object.namespace.as_deref().unwrap_or_default()
    }

    /// Puts the copy's `connection` with the traced Secret at the start of its message.
    fn explain(&mut self, connection: String) {
        let known = std::mem::replace(&mut self.message, connection);
        self.add(Verdict::Current, &known);
    }

    /// Appends `evidence` to the message, and applies `verdict` if that is worse.
    pub(crate) fn add(&mut self, verdict: Verdict, evidence: &str) {
        self.verdict = self.verdict.max(verdict);
        self.message += if self.message.is_empty() || evidence.is_empty() { "" } else { "; " };
        self.message += evidence;
    }
}

impl From<OtherCopy> for ValueCopy {
    fn from(copy: OtherCopy) -> Self {
        Self {
            traced: copy.traced(),
            object: copy.object.to_string(),
            namespace: copy.namespace().to_owned(),
            kind: match copy.kind {
                CopyKind::SameRemoteKey => "sameRemoteKey",
                CopyKind::LastApplied => "lastApplied",
                CopyKind::HelmRelease => "helmRelease",
                CopyKind::SameValue => "sameValue",
                CopyKind::OldValue => "oldValue",
                CopyKind::Mirror => "mirror",
                CopyKind::KubernetesProvider => "kubernetesProvider",
                CopyKind::Pushed => "pushed",
            },
            keys: copy.keys,
            verdict: copy.verdict,
            message: copy.message,
            fix: copy.fix.unwrap_or_default(),
        }
    }
}
