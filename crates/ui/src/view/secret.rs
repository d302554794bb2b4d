//! The page of one Secret.

use coffer_inventory::verdict::Verdict;
use coffer_trace::{AtRest, Finding, FindingKind, Standing, Trace};
use serde_json::{Value as Json, json};

use super::diagram::Diagram;
use super::{Badge, Tone, changes};

/// The report with the state of each of its parts. `uses`, `copies` and `stages` follow the report's consumers, copies and
/// rotations.
pub(crate) fn of(trace: &Trace) -> Json {
    let diagram = Diagram(trace);
    let changes = changes::distinct(&trace.under_way);

    // A stuck change is among the findings too. Problems come first, and otherwise the source precedes the consumers.
    let own = trace.findings.iter().filter(|it| it.kind != FindingKind::StuckChange);
    let mut findings = Vec::from_iter(own.map(|it| (tone_of(it), it)));
    findings.sort_by_key(|(tone, _)| *tone != Tone::Stale);

    let leading = changes::leading(&changes, trace.standing);
    let is_only_behind =
        trace.standing == Standing::Stale && findings.iter().all(|(tone, _)| *tone != Tone::Stale);
    let headline: Badge = if is_only_behind { Tone::Behind.badge("stale") } else { trace.standing.into() };

    let findings = findings.into_iter().map(|(tone, Finding { message, action, fix, .. })| {
        let is_passing = tone == Tone::InProgress || tone == Tone::Behind && fix.is_empty();
        let is_effect = is_passing && !changes.is_empty();
        json!({"tone": tone, "message": message, "action": action, "fix": fix, "isEffect": is_effect})
    });
    let copies = trace.copies.iter().map(|copy| {
        let tone = if copy.verdict == Verdict::Stale { Tone::Behind } else { copy.verdict.into() };
        tone.badge(copy.verdict.label(true))
    });
    let is_paused = trace.sources().any(|it| it.paused);
    let stages = trace.rotations.iter().map(|it| match () {
        () if it.stuck || !it.stalled.is_empty() => Tone::Stale,
        () if it.is_at_rest() => Tone::Neutral,
        () if is_paused => Tone::Warning,
        () => Tone::InProgress,
    });

    json!({
        "report": trace,
        "headline": leading.unwrap_or(headline),
        "summary": leading.is_none().then_some(&trace.result),
        "isUnheardOf": is_unheard_of(trace),
        "isPaused": is_paused,
        "needsOperator": !trace.rotations.is_empty(),
        "findings": Vec::from_iter(findings),
        "changes": changes,
        "links": diagram.links(),
        "uses": Vec::from_iter(trace.consumers.iter().map(|it| diagram.state_of(it))),
        "copies": Vec::from_iter(copies),
        "stages": Vec::from_iter(stages),
    })
}

fn tone_of(finding: &Finding) -> Tone {
    match finding.standing {
        Standing::Stale if finding.kind == FindingKind::OldValue => Tone::Behind,
        Standing::Current => Tone::Warning,
        standing => standing.into(),
    }
}

/// Whether the absence of the Secret is all that there is to report, as after a typo.
fn is_unheard_of(trace: &Trace) -> bool {
    let is_absent = trace.secret.is_none() && trace.at_rest == AtRest::default();
    let is_named = trace.source.is_some() || !trace.consumers.is_empty() || !trace.references.is_empty();
    is_absent && !is_named && trace.findings.len() == 1
}
