//! What the findings of a trace mean for a rotation. Pure.

use std::ops::RangeInclusive;

use coffer_model::ObjectRef;
use coffer_runtime::api::{ObjectKey, SECRETS};
use coffer_types::terminal::printable;

use super::{Holder, StaleCopy};
use crate::evaluate::facts::Trace;
use crate::output::finding::{Finding, FindingKind, Part, Severity, TracedCopy};
use crate::output::standing::Outlook;
use crate::output::waiver::{Waived, Waiver};

/// The findings that keep a rotation from revoking the earlier values.
pub(super) fn holds(trace: &Trace) -> impl DoubleEndedIterator<Item = &Finding> {
    trace.findings.iter().filter(|it| it.holds_revocation())
}

/// Whether a finding about `copy` holds the rotation.
pub(super) fn is_held_by(trace: &Trace, copy: &ObjectRef) -> bool {
    holds(trace).filter_map(Finding::copy).any(|it| it.object == *copy)
}

/// The subject of the finding that blocks a revocation and is least likely to end by itself, with that prospect.
/// `may_render` says that a deployment tool may still write the new value into other objects, so that findings in those
/// are expected to end.
pub(super) fn obstacle(trace: &Trace, may_render: bool) -> Option<(Holder, Outlook)> {
    let outlook =
        |it: &Finding| if may_render && it.part == Part::Elsewhere { Outlook::Passing } else { it.outlook };
    let worst = holds(trace).rev().max_by_key(|it| (outlook(it), it.severity == Severity::Problem))?;

    Some((holder(worst, trace), outlook(worst)))
}

/// The subject of `finding`.
pub(super) fn holder(finding: &Finding, trace: &Trace) -> Holder {
    let override_advice = finding.waiver.as_ref().map(|it| printable(&advice(it, trace)));
    Holder::Traced { message: printable(&finding.message), override_advice }
}

/// The advice on how a person can make a rotation stop waiting for a holder or a failed list. A deleted Secret has no
/// annotation for that, and its holders get no new value.
fn advice(Waiver { name, subject, .. }: &Waiver, trace: &Trace) -> String {
    if trace.secret.is_some() {
        format!(
            "to go on without it, add {name} to the annotation coffer.dev/acknowledged-holders of Secret {}, or to \
             the operator's --rotation-acknowledged-holders",
            trace.name
        )
    } else if *subject == Waived::Holder {
        format!("edit or delete {name}")
    } else {
        format!("to go on without it, add {name} to the operator's --rotation-acknowledged-holders")
    }
}

/// The list requests of `trace` that have failed, so that a rotation could miss a holder and would wait. Each item is
/// the acknowledgement that accepts the gap, and the message with the cause.
pub fn failed_lists(trace: &Trace) -> impl Iterator<Item = (&Waiver, &str)> {
    trace.findings.iter().filter_map(|finding| {
        let waiver = finding.waiver.as_ref().filter(|it| it.subject != Waived::Holder)?;
        Some((waiver, finding.message.as_str()))
    })
}

/// The ranges of Unix times in which the remaining holders have read their values, or `None` if one cannot be
/// dated. See [`super::Held::reads`].
pub(super) fn stale_reads(trace: &Trace) -> Option<Vec<RangeInclusive<i64>>> {
    let mut reads = trace.stale_reads.clone()?;
    for finding in holds(trace) {
        // A failed list and an unhealthy pod have another outlook.
        let is_stale_pod = finding.part == Part::Workload
            && (finding.outlook == Outlook::Passing || finding.kind == FindingKind::OldValue);
        if !is_stale_pod {
            // The pods of a copy can have any value that it has ever had.
            reads.push(i64::MIN..=finding.copy()?.last_change?);
        }
    }
    Some(reads)
}

/// The other Secrets that hold the rotation, and that lack or have received its new value. See
/// [`super::Inspection::stale_copies`].
pub(super) fn stale_copies(trace: &Trace) -> Vec<StaleCopy> {
    let own = ObjectKey::new(&trace.namespace, &trace.name);
    let stale = |copy: &TracedCopy| {
        let key = ObjectKey::new(copy.object.namespace.as_deref()?, &copy.object.name);
        // Any other copy only shares a value that has not changed, so its pods are not this rotation's to restart.
        let is_concerned = copy.lacks_value || copy.has_new_value;
        (copy.object.kind == SECRETS.kind && key != own && is_concerned)
            .then_some(StaleCopy { secret: key, lacks_value: copy.lacks_value })
    };
    holds(trace).filter_map(|it| stale(it.copy()?)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn held_by(findings: &[(Part, Outlook)]) -> Trace {
        let mut trace = Trace { stale_reads: Some(vec![5..=6]), ..Trace::default() };
        for &(part, outlook) in findings {
            trace.findings.push(Finding { severity: Severity::Problem, part, outlook, ..Finding::default() });
        }
        trace
    }

    #[test]
    fn a_holder_without_a_date_may_have_any_value() {
        for (other, expected) in [
            ((Part::Sync, Outlook::Open), Some(vec![5..=6])),
            ((Part::Workload, Outlook::Open), None),
            ((Part::Elsewhere, Outlook::Passing), None),
        ] {
            assert_eq!(stale_reads(&held_by(&[(Part::Workload, Outlook::Passing), other])), expected);
        }
    }

    #[test]
    fn a_deployment_tool_can_end_only_a_hold_in_another_object() {
        let trace = held_by(&[(Part::Workload, Outlook::Open), (Part::Elsewhere, Outlook::NeedsPerson)]);
        assert_eq!(
            [false, true].map(|it| obstacle(&trace, it).unwrap().1),
            [Outlook::NeedsPerson, Outlook::Open]
        );
    }
}
