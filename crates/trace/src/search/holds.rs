//! Which results of a search hold a revocation, and which acknowledgement lets each pass. Pure.
//!
//! A person can excuse an object in three ways, from the weakest to the strongest:
//!
//! | Way | Passes |
//! |---|---|
//! | any acknowledgement, also a wildcard or a standing one | an object that cannot be evaluated |
//! | a deliberate one, which is given for this revocation | also a doubt that this change has raised, and without a wildcard a custom resource or Helm revision with an old value |
//! | an ignored copy | also a stale copy, with its pods |
//!
//! For the operator, the Secret's annotation counts as deliberate. Nothing passes a stale pod of the Secret itself.
//!
//! `holders::unchecked` matches acknowledgements to objects. The holds by pods, lost keys and failed lists are in
//! `evaluate::judge`, which gives each finding its severity.

use coffer_inventory::verdict::Verdict;
use coffer_model::ObjectRef;

use super::copies::OtherCopy;
use super::holders::Holds;
use super::holders::unchecked::Acknowledged;
use super::mode::Mode;
use crate::output::finding::{Finding, Part, Severity};

impl Finding {
    /// Whether the operator keeps an earlier credential valid because of this finding.
    ///
    /// The operator knows the state of the sync itself, and encryption at rest keeps no credential in use.
    pub fn holds_revocation(&self) -> bool {
        let is_about_use = !matches!(self.part, Part::Store | Part::Sync | Part::AtRest);
        is_about_use && self.severity != Severity::Warning
    }
}

/// Whether an object that a check has found may have the old value. In a rotation or `--wait`, each such object blocks
/// the revocation unless it [`is_acknowledged`]. A one-off report only lists them.
pub(crate) fn is_holder(holds: Holds) -> bool {
    match holds {
        Holds::Nothing | Holds::Passed | Holds::Record => false,
        Holds::Possibly | Holds::Rendered | Holds::Doubted | Holds::OldValue => true,
    }
}

/// Whether a person has excused `holder` from blocking a revocation. The more serious the reason in `holds`, the more
/// specific the acknowledgement has to be.
pub(crate) fn is_acknowledged(holder: &ObjectRef, holds: Holds, acknowledged: &Acknowledged) -> bool {
    match holds {
        Holds::OldValue => acknowledged.names(holder),
        Holds::Doubted => acknowledged.waives(holder),
        Holds::Nothing | Holds::Passed | Holds::Record | Holds::Possibly | Holds::Rendered => {
            acknowledged.covers(holder)
        }
    }
}

/// What a copy means for the verdict on the traced Secret.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum CopyEffect {
    /// The copy and its pods are current.
    Nothing,
    /// The copy is stale, so it blocks a revocation. No acknowledgement excuses it.
    Holds,
    /// The copy may be stale, so it blocks a revocation until somebody acknowledges it.
    HoldsUntilAcknowledged,
    /// It is stale, but no program reads it or a person has ignored it.
    Warning,
    /// It may be stale, and the report only says that it was not checked.
    NotChecked,
}

pub(crate) fn effect_of_copy(copy: &OtherCopy, mode: Mode, acknowledged: &Acknowledged) -> CopyEffect {
    let is_record = copy.kind.is_record();
    let is_acknowledged = if copy.has_new_doubt {
        acknowledged.waives(&copy.object)
    } else {
        acknowledged.covers(&copy.object)
    };

    match copy.verdict {
        Verdict::Current => CopyEffect::Nothing,
        Verdict::Stale if is_record || acknowledged.ignores(&copy.object) => CopyEffect::Warning,
        Verdict::Stale => CopyEffect::Holds,
        Verdict::Unknown if is_record || is_acknowledged || !mode.waits() => CopyEffect::NotChecked,
        Verdict::Unknown => CopyEffect::HoldsUntilAcknowledged,
    }
}
