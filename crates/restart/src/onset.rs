//! Whether a pod was failing before a change, so that its trouble says nothing about the new value. Pure.
//!
//! The kubelet keeps only a container's last run, so the evidence fades with each crash. The first row that applies
//! decides.
//!
//! | The pod | Was it failing? |
//! |---|---|
//! | works | no |
//! | stopped being ready at least 30 s before the change | yes |
//! | has a container that was restarted before, and whose last, short run ended before the change | yes, if it has had to wait for the next, unless that has completed or had lasted 10 minutes at the change |
//! | has a container that fails without becoming ready | only if the pod was not ready at the change |
//! | has a container with more restarts than fit since the change, about one in 15 minutes of its last day | yes |
//! | otherwise | no |

use std::time::Duration;

use coffer_inventory::pod::health::{Exit, LONG_RUN};
use coffer_inventory::pod::{Pod, Run};

use crate::symptoms::GRACE;

/// The kubelet's first and longest pause between two runs, in seconds.
const BACK_OFF: (i64, i64) = (10, 300);
/// The longest time from one restart to the next, in seconds, of a container that crashes all the time.
const CYCLE: i64 = 900;
const DAY: i64 = 86_400;

/// Whether `pod` was already failing at the Unix time at which a value `changed`, so that the new value is not to
/// blame. It is estimated from the pod's readiness and its containers' restarts, by the table of this module.
pub(crate) fn was_failing(pod: &Pod, changed: i64, now: i64) -> bool {
    let unready = pod.readiness_changed.filter(|_| pod.health.is_unready());
    let was_looping = |exit: &Exit| {
        if exit.finished < changed {
            return match pod.run(&exit.container) {
                Some(Run::Running(started)) => {
                    exit.finished + GRACE <= started && changed - started < LONG_RUN
                }
                _ => 0 < exit.restarts && pod.health.concerns(&exit.container),
            };
        }
        if let Some(since) = unready.filter(|since| *since < exit.started) {
            return since < changed && most_restarts(exit.started - changed) < exit.restarts;
        }
        let earlier = exit.restarts - most_restarts(now - changed);
        1 < earlier && (changed - pod.created).min(DAY) < earlier.saturating_mul(CYCLE)
    };

    pod.health.trouble(now, Duration::ZERO).is_some()
        && (unready.is_some_and(|since| since + GRACE <= changed)
            || pod.health.exits.iter().filter(|it| it.is_short()).any(was_looping))
}

/// An upper bound for the restarts of one container within so many seconds.
fn most_restarts(seconds: i64) -> i64 {
    let seconds = seconds.max(0);
    let (first, longest) = BACK_OFF;
    1 + i64::from((seconds.min(longest) / first + 1).ilog2()) + seconds / longest
}

#[cfg(test)]
mod tests {
    use serde_json::{Value as Json, json};

    use super::*;
    use coffer_inventory::text::time;

    const CHANGED: i64 = 10_000;

    #[test]
    fn a_container_that_had_recovered_excuses_no_new_failure() {
        let ended = |code: i64, from: i64, to: i64| json!({"terminated": {"exitCode": code, "startedAt": time(from), "finishedAt": time(to)}});
        let running = |since: i64| json!({"running": {"startedAt": time(since)}});
        let crashing = json!({"waiting": {"reason": "CrashLoopBackOff"}});
        let check = |list: &str, state: &Json| {
            let mut status =
                json!({"initContainerStatuses": [], "containerStatuses": [{"name": "c", "state": crashing}]});
            let retried =
                json!({"name": "r", "restartCount": 1, "state": state, "lastState": ended(1, 1, 2)});
            status[list].as_array_mut().unwrap().push(retried);
            let pod = json!({"spec": {"restartPolicy": "OnFailure"}, "status": status});
            let pod = Pod::new(&serde_json::from_value(pod).unwrap(), &[]);
            was_failing(&pod, CHANGED, CHANGED + 60)
        };
        let found = [
            check("initContainerStatuses", &ended(0, 3, 4)),
            check("containerStatuses", &running(CHANGED - 600)),
            check("containerStatuses", &ended(0, 3, CHANGED + 1)),
            check("containerStatuses", &ended(0, 3, 4)),
            check("containerStatuses", &running(CHANGED - 599)),
            check("containerStatuses", &crashing),
        ];
        assert_eq!(found, [false, false, false, false, true, true]);
    }
}
