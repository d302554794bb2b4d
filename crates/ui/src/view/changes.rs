//! The rotations and restarts of one Secret.

use coffer_trace::{ChangeKind, Standing, UnderWay};
use serde::Serialize;

use super::{Badge, Tone};

/// A rotation or restart, as an item of a list of findings.
#[derive(Serialize)]
pub(super) struct Change<'a> {
    #[serde(flatten)]
    badge: Badge,
    message: &'a str,
    fix: &'a str,
}

/// The changes of one Secret, without a restart that only repeats the state of its rotation.
pub(super) fn distinct(all: &[UnderWay]) -> Vec<Change<'_>> {
    let (rotations, mut restarts): (Vec<_>, Vec<_>) = all.iter().partition(|it| it.kind.is_rotation());
    restarts.retain(|restart| rotations.iter().all(|it| it.standing != restart.standing));

    let changes = rotations.into_iter().chain(restarts).map(|change| {
        let tone = match change.kind {
            ChangeKind::RotationStalled => Tone::Stale,
            ChangeKind::RotationPaused => Tone::Warning,
            _ => Tone::from(change.standing),
        };
        // A rotation's `message` starts with its stage, which has its own place on each page.
        Change { badge: tone.badge(change.kind.label()), message: &change.obstacle, fix: &change.fix }
    });
    changes.collect()
}

/// The badge of a change that says more about its Secret than the Secret's `standing`.
pub(super) fn leading(changes: &[Change<'_>], standing: Standing) -> Option<Badge> {
    let with = |tone| changes.iter().map(|it| it.badge).find(|it| it.tone == tone);
    with(Tone::Stale).or_else(|| with(Tone::Warning).filter(|_| standing <= Standing::InProgress))
}
