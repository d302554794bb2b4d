//! One row of the overview.

use coffer_trace::{ChangeKind, FindingKind, ListedSecret, Problem, ProblemKind, Standing};
use serde_json::{Value as Json, json};

use super::{Badge, Tone, changes};

/// The cells of a row, and its changes under way.
pub(crate) fn of(row: &ListedSecret) -> Json {
    let changes = changes::distinct(&row.under_way);
    let mut problems = Vec::from_iter(row.problems.iter().filter(|it| it.standing != Standing::Current));
    problems.sort_by_key(|it| std::cmp::Reverse(badge_of(it).tone));

    let verdict = changes::leading(&changes, row.standing).unwrap_or_else(|| {
        match (row.standing, problems.iter().find(|it| it.standing == row.standing)) {
            (Standing::Unknown, _) if 0 < row.unready_pods => Tone::Unknown.badge("not ready"),
            (Standing::InProgress, _) | (_, None) => row.standing.into(),
            (_, Some(worst)) => badge_of(worst),
        }
    });

    // The changes have their own card, and a finding can already name the object of a problem.
    let findings = row.findings.iter().filter(|it| it.kind != FindingKind::StuckChange);
    let findings = findings.map(|it| {
        let is_warning = matches!(it.kind, FindingKind::ExpiringCertificate | FindingKind::FileUpdated);
        json!({"text": it.message, "tone": is_warning.then_some(Tone::Warning)})
    });
    let is_named = |problem: &Problem| {
        let mut findings = row.findings.iter();
        findings
            .any(|it| matches!(&it.kind, FindingKind::Object(object) if object.to_string() == problem.object))
    };
    problems.retain(|it| !it.object.is_empty() && ProblemKind::RestartBlocked < it.kind && !is_named(it));
    let problems =
        problems.into_iter().map(|it| json!({"object": it.object, "since": it.since, "badge": badge_of(it)}));

    json!({
        "namespace": row.namespace,
        "name": row.name,
        "verdict": verdict,
        "changes": changes,
        "findings": Vec::from_iter(findings),
        "problems": Vec::from_iter(problems),
        "owner": row.owner,
        "sync": sync(row),
        "rotation": rotation(row),
        "rotated": row.rotation.as_ref().map(|it| &it.delivered),
        "pods": row.pods,
        "currentPods": row.pods - row.stale_pods - row.unknown_pods,
        "podsByTone": pods_by_tone(row),
        "age": row.age,
    })
}

fn badge_of(problem: &Problem) -> Badge {
    let tone = if problem.kind == ProblemKind::Stale { Tone::Behind } else { problem.standing.into() };
    tone.badge(problem.kind.label())
}

fn sync(row: &ListedSecret) -> Option<Badge> {
    let tone = if row.is_synced() { Tone::Neutral } else { Tone::Stale };
    (!row.sync.is_empty()).then(|| tone.badge(row.sync))
}

/// The state of the latest rotation. It is `None` if that has finished, so that only its time is left to show.
fn rotation(row: &ListedSecret) -> Option<Badge> {
    let rotation = row.rotation.as_ref()?;
    let stage = rotation.stage.name();
    let change = row.under_way.iter().map(|it| it.kind).find(|it| it.is_rotation());
    Some(match change {
        Some(ChangeKind::RotationStuck) => Tone::Stale.badge(stage),
        _ if rotation.stuck => Tone::Stale.badge("stalled"),
        Some(ChangeKind::RotationPaused) => Tone::Warning.badge("paused"),
        Some(_) => Tone::InProgress.badge(stage),
        None if rotation.generation <= 1 => Tone::Neutral.badge("first value"),
        None => return None,
    })
}

/// The segments of the bar of pods.
fn pods_by_tone(row: &ListedSecret) -> Vec<(Tone, usize)> {
    let doubt = if row.standing == Standing::InProgress { Tone::InProgress } else { Tone::Unknown };
    let explained = row.possibly_stale_pods + row.restarting_pods + row.failing_pods;
    let segments = [
        (Tone::Current, row.pods - row.stale_pods - row.unknown_pods - row.file_updated_pods),
        (Tone::Warning, row.file_updated_pods),
        (Tone::InProgress, row.restarting_pods + row.updating_pods),
        (doubt, row.unknown_pods - row.updating_pods + row.possibly_stale_pods),
        (Tone::Behind, row.stale_pods.saturating_sub(explained)),
        (Tone::Stale, row.failing_pods),
    ];
    segments.into_iter().filter(|(_, pods)| 0 < *pods).collect()
}
