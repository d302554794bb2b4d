//! Compares the time at which a value was read with the times at which its key changed. Pure.
//!
//! | The read was | Verdict |
//! |---|---|
//! | clearly after the last change | current |
//! | clearly within an earlier period whose value is known | current or stale, by that value |
//! | from a volume that was first mounted after the required Secret was created | presumed current |
//! | just after the Secret was created, so that it may have hit a predecessor | unknown |
//! | before or just after the last change | possibly stale |
//! | of a key without a time | unknown |

use super::Finding;
use super::reads::{ROUNDING, Read};
use crate::input::InputKind;
use crate::secret::{Period, Timeline};
use crate::text::span;
use crate::verdict::{Evidence, State};

impl Read<'_> {
    /// Whether the read is late enough to have seen a write of `secret` at `time`. The Secret can show more than that
    /// time does.
    fn has_seen(&self, time: i64, secret: &Timeline) -> bool {
        let is_born_after_last_write =
            self.pod.birth.is_some_and(|birth| secret.version.parse().is_ok_and(|last: u64| last < birth));
        // The kubelet waits for the creation of a Secret that the pod requires.
        let was_awaited = time == secret.created
            && (time == self.pod.created || self.volume_lag.is_none() && time + ROUNDING <= self.at)
            && self.usage.required().is_some();
        self.follows(time) || is_born_after_last_write || was_awaited
    }

    /// Whether the pod seems to have waited for the Secret in order to mount it.
    fn waited_for(&self, secret: &Timeline) -> bool {
        self.volume_lag.is_some()
            && Some(secret.created) < self.pod.first_started
            && self.usage.required().is_some()
    }

    /// The verdict on a key that was read once, when the container started.
    pub(super) fn fixed(&self, key: &str, secret: &Timeline) -> Finding {
        // Each period is a time in which the key had one value, newest first. `changed` is the start of the newest.
        let Some((changed, periods)) = dated(key, secret) else { return undated(key, secret) };
        let evidence = periods[0].evidence;
        if self.has_seen(changed, secret) {
            return Finding::certain(State::Current, evidence, "its keys have not changed since it started");
        }

        // Find the earlier period that the read clearly falls into. Each pair is a period and the one before it.
        let held = periods.windows(2).find(|pair| {
            // A value that has come back is certain only if the process cannot have read the one between.
            let last = if pair[1].current { *self.times().end() } else { self.at };
            pair[0].since.is_some_and(|end| last < end)
                && pair[1].since.is_some_and(|start| self.has_seen(start, secret))
        });

        // The messages name the last change as precisely as the evidence allows.
        let event = match evidence {
            _ if secret.kind == InputKind::ProviderClass => format!("{key} got a new version"),
            _ if !secret.keys.contains(key) => format!("key {key} was removed"),
            _ if changed == secret.created => format!("the {} was created", secret.kind),
            Evidence::ManagedFields | Evidence::History if periods.len() == 1 => {
                format!("the manager of key {key} last wrote")
            }
            _ => format!("key {key} changed"),
        };
        let before = format!("started {} before {event}", span(changed - self.at));
        let close = format!("started only {} after {event}", span(self.at - changed));

        match held.map(|pair| pair[1].current) {
            Some(true) => {
                Finding::certain(State::Current, Evidence::History, format!("key {key} was changed back"))
            }
            Some(false) => Finding::certain(State::Stale, Evidence::History, before),
            None if self.at < changed => Finding::likely(State::Stale, evidence, before),
            // This is not certain, because the Secret may have been replaced between the mount and the start.
            None if changed == secret.created && self.waited_for(secret) => Finding::likely(
                State::Current,
                evidence,
                format!("the pod first started after the {} was created", secret.kind),
            ),
            None if changed == secret.created => Finding::likely(State::Unknown, evidence, close),
            None => Finding::likely(State::Stale, evidence, close),
        }
    }

    /// The verdict on a key that the kubelet keeps up to date. `self.at` is the present.
    pub(super) fn following(&self, key: &str, secret: &Timeline) -> Finding {
        let Some((changed, periods)) = dated(key, secret) else { return undated(key, secret) };
        if self.without_updates().has_seen(changed, secret) {
            Finding::certain(State::Current, periods[0].evidence, "the pod was created after the last change")
        } else if self.has_seen(changed, secret) {
            Finding::likely(
                State::Current,
                Evidence::SyncPeriod,
                "the kubelet has had time to apply the last change",
            )
        } else {
            let age = span(self.at - changed);
            let lag = span(self.volume_lag.unwrap_or_default());
            let message = format!("key {key} was written {age} ago, and the kubelet can take {lag}");
            Finding::likely(State::Unknown, Evidence::SyncPeriod, message)
        }
    }
}

/// The time of the last change of `key` and all its periods, unless that time is unknown.
fn dated<'a>(key: &str, secret: &'a Timeline) -> Option<(i64, &'a [Period])> {
    let periods = secret.periods.get(key)?;
    Some((periods.first()?.since?, periods))
}

/// The finding for a key whose last change has no known time.
fn undated(key: &str, secret: &Timeline) -> Finding {
    Finding::unknown(match secret.keys.contains(key) {
        true => format!("the {} has no managedFields for key {key}", secret.kind),
        false => format!("key {key} does not exist, and may have been removed after the container started"),
    })
}
