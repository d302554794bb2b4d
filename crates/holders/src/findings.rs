//! What the findings of a trace mean for a rotation. Pure.

use std::ops::RangeInclusive;

use coffer_operator::holders::StaleCopy;
use coffer_runtime::api::{ObjectKey, SECRETS};
use coffer_trace::text::printable;
use coffer_trace::{Acknowledgement, Finding, Outlook, Part, Severity, Trace, TracedCopy};

/// A finding that holds the rotation.
struct Hold<'a> {
    finding: &'a Finding,
    outlook: Outlook,
    /// The copy that it is about.
    copy: Option<&'a TracedCopy>,
}

/// The operator knows the state of the sync itself, and encryption at rest keeps no credential in use.
fn holds(trace: &Trace) -> Vec<Hold<'_>> {
    let mut holds = Vec::new();
    for (index, (finding, &outlook)) in trace.life.findings.iter().zip(&trace.outlooks).enumerate() {
        if finding.severity != Severity::Warning
            && !matches!(finding.part, Part::Store | Part::Sync | Part::AtRest)
        {
            let copy = trace.copies.iter().find(|it| it.finding == Some(index));
            holds.push(Hold { finding, outlook, copy });
        }
    }
    holds
}

/// Describes the first of the holds that are least likely to pass. While a deployment tool `may_render` the new value,
/// that can end any hold in another object.
pub(crate) fn obstacle(trace: &Trace, may_render: bool) -> Option<(String, Outlook)> {
    let rated = holds(trace).into_iter().map(|it| match it.finding.part {
        Part::Elsewhere if may_render => (it.finding, Outlook::Passing),
        _ => (it.finding, it.outlook),
    });
    let (finding, outlook) =
        rated.rev().max_by_key(|(it, outlook)| (*outlook, it.severity == Severity::Problem))?;

    // The operator has an annotation in the place of trace's flag.
    let obstacle = match finding.fix.strip_prefix("--acknowledge ") {
        Some(name) if trace.life.secret.is_none() && waiver(finding).is_some() => {
            format!(
                "{}; to go on without it, add {name} to the operator's --rotation-acknowledged-holders",
                finding.message
            )
        }
        Some(name) if trace.life.secret.is_none() => format!("{}; edit or delete {name}", finding.message),
        Some(name) => format!(
            "{}; to go on without it, add {name} to the annotation coffer.dev/acknowledged-holders of Secret {}, or to \
             the operator's --rotation-acknowledged-holders",
            finding.message, trace.life.name
        ),
        None => finding.message.clone(),
    };
    Some((printable(&obstacle), outlook))
}

/// The lists that have failed and would hold a rotation: the acknowledgement that waives each, and the cause.
pub fn unsearched(trace: &Trace) -> impl Iterator<Item = (&str, &str)> {
    trace.life.findings.iter().filter_map(|it| Some((waiver(it)?, it.message.as_str())))
}

fn waiver(finding: &Finding) -> Option<&str> {
    let name = finding.fix.strip_prefix("--acknowledge ")?;
    name.parse().is_ok_and(|it: Acknowledgement| it.is_of_list()).then_some(name)
}

/// See [`coffer_operator::holders::Inspection::stale_reads`].
pub(crate) fn stale_reads(trace: &Trace) -> Option<Vec<RangeInclusive<i64>>> {
    let mut reads = trace.stale_reads.clone()?;
    for Hold { finding, outlook, copy } in holds(trace) {
        // A failed list and an unhealthy pod have another outlook.
        let is_stale_pod = finding.part == Part::Workload && outlook == Outlook::Passing;
        if !is_stale_pod {
            // The pods of a copy can have any value that it has ever had.
            reads.push(i64::MIN..=copy?.last_change?);
        }
    }
    Some(reads)
}

/// See [`coffer_operator::holders::Inspection::stale_copies`].
pub(crate) fn stale_copies(trace: &Trace) -> Vec<StaleCopy> {
    let own = ObjectKey::new(&trace.life.namespace, &trace.life.name);
    let stale = |copy: &TracedCopy| {
        let key = ObjectKey::new(copy.object.namespace.as_deref()?, &copy.object.name);
        // Another one only shares a value that has not changed, so its pods are not this rotation's to restart.
        let is_concerned = copy.lacks_value || copy.has_new_value;
        (copy.object.kind == SECRETS.kind && key != own && is_concerned)
            .then(|| StaleCopy::new(key, copy.lacks_value))
    };
    holds(trace).iter().filter_map(|it| stale(it.copy?)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn held_by(findings: &[(Part, Outlook)]) -> Trace {
        let mut trace = Trace::default();
        trace.stale_reads = Some(vec![5..=6]);
        for &(part, outlook) in findings {
            trace.life.findings.push(Finding { severity: Severity::Problem, part, ..Finding::default() });
            trace.outlooks.push(outlook);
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
