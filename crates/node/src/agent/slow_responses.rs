//! What the node reports about a pod while the API server's first response about one of its objects is outstanding.
//!
//! | time waited | report | next round |
//! |---|---|---|
//! | less than 10 s | none, since short delays are normal when many pods start together | at 10 s |
//! | less than the mount's deadline | the pod's condition names the slow request | after the same time again, but no later than the deadline |
//! | longer | a `FailedMount` event as well | after the same time again, but within 5 min |
//!
//! The mount's deadline is 2 min 3 s. Under the kubelet, the mount instead fails after 1 s, repeatedly.

use std::time::Duration;

/// How long a pod waits for the API server's first response about a Secret or ConfigMap before the node reports the
/// delay.
const QUIET: Duration = Duration::from_secs(10);
/// How long the kubelet waits for a pod's volumes. After that, the node emits `FailedMount` for a pod that still waits
/// for the API server.
const MOUNT_DEADLINE: Duration = Duration::from_secs(123);
/// The longest time between two updates of a pod that waits for the API server's first response about an object.
const LONGEST_PAUSE: Duration = Duration::from_secs(300);

/// How the node reports a pod that still waits for the API server's first response about a Secret or ConfigMap.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Stage {
    /// The wait is still short, so the pod's update ends early and reports nothing.
    Quiet,
    /// The pod's update runs in full, and its condition names any request that is still outstanding.
    Slow,
    /// The kubelet's deadline for mounts has passed, so a `FailedMount` event is emitted too.
    Overdue,
}

/// Returns how to report a pod that has waited this long for the API server's first response about an object, and the
/// delay until the pod's next update.
pub(super) fn stage(waited: Duration) -> (Stage, Duration) {
    if waited < QUIET {
        (Stage::Quiet, QUIET - waited)
    } else if waited < MOUNT_DEADLINE {
        (Stage::Slow, waited.min(MOUNT_DEADLINE - waited))
    } else {
        (Stage::Overdue, waited.min(LONGEST_PAUSE))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_delay_is_first_ignored_then_reported_and_fails_the_mount_at_the_deadline() {
        let mut at = Duration::ZERO;
        let mut rounds = Vec::new();
        for _ in 0..9 {
            let (stage, pause) = stage(at);
            rounds.push((at.as_secs(), stage));
            assert!(pause > Duration::ZERO);
            at += pause;
        }

        use Stage::{Overdue, Quiet, Slow};
        let expected = [
            (0, Quiet),
            (10, Slow),
            (20, Slow),
            (40, Slow),
            (80, Slow),
            (123, Overdue),
            (246, Overdue),
            (492, Overdue),
            (792, Overdue),
        ];
        assert_eq!(rounds, expected);
    }
}
