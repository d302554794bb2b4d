//! What the state of a pod says about its values. Pure. Times are Unix seconds.

use std::time::Duration;

use coffer_inventory::pod::{Pod, health};
use coffer_inventory::text;
use coffer_inventory::verdict::Verdict;

/// Seconds for which a new pod may fail, as many do until a dependency or a sidecar is up.
pub(crate) const GRACE: i64 = 30;
/// Seconds after which a new pod that is not ready counts as having trouble that a value may have caused.
pub(crate) const SLOW: i64 = 10;
/// Seconds after which a pod that is not ready no longer passes for one that is starting.
pub(crate) const START_UP: i64 = 120;

pub(crate) fn seconds(duration: Duration) -> i64 {
    i64::from(u32::try_from(duration.as_secs()).unwrap_or(u32::MAX))
}

/// Why `pod` does not yet show that its values work, or `None` if it does. It has to stay ready for the
/// `probation`, because many programs are ready before they first use a credential.
pub(crate) fn unproven(pod: &Pod, probation: Duration, now: i64) -> Option<String> {
    let is_young = pod.steady_since().is_some_and(|since| (now - since).max(0) < seconds(probation));
    let young = || format!("it has been ready for less than {}", text::span(seconds(probation)));
    let why = pod.health.trouble(now, health::PROBATION).map(|it| it.1).or_else(|| is_young.then(young))?;
    Some(format!("pod {}: {why}", pod.name))
}

/// Describes a crash or a slow start of `pod` that a value can have caused. No value causes the trouble of a pod
/// without its images, or on a lost node.
pub(crate) fn trouble(pod: &Pod, now: i64) -> Option<String> {
    let (_, symptom) = pod.health.trouble(now, Duration::ZERO)?;
    let is_serious = pod.health.has_failed(now) || pod.steady_since().unwrap_or(pod.created) + SLOW <= now;
    (is_serious && pod.health.has_images() && pod.silence.is_none())
        .then(|| format!("pod {}: {symptom}", pod.name))
}

/// Describes the failure to get an image.
pub(crate) fn failed_pull(pod: &Pod, now: i64) -> Option<String> {
    let (verdict, symptom) = pod.health.trouble(now, Duration::ZERO)?;
    (verdict == Verdict::Stale && !pod.health.has_images()).then(|| format!("pod {}: {symptom}", pod.name))
}

/// Whether the pod has yet to start, and is not late.
pub(crate) fn is_coming(pod: &Pod, now: i64) -> bool {
    !pod.health.has_images()
        && failed_pull(pod, now).is_none()
        && now < pod.created + if pod.node.is_empty() { SLOW } else { START_UP }
}
