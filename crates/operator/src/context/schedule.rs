//! When a periodic refresh is due. Pure.
//!
//! A refresh is due after 90% to 100% of the interval. Once an object has reached its own fixed point in the interval,
//! it refreshes once per interval, also across restarts.

use std::hash::Hash;
use std::time::Duration;

use coffer_resolver::spec::MIN_INTERVAL;
use coffer_types::time::Timestamp;

/// The shortest refresh interval that is taken to mean "never", so that a generated password is treated as
/// irreplaceable.
pub(crate) const RARE_INTERVAL: Duration = Duration::from_secs(720 * 3600);

/// A refresh comes early by less than the interval divided by this.
const EARLY_DIVISOR: u32 = 10;

/// The time from the refresh of `object` at `last` to its next one: between 90% and 100% of `interval`, and at
/// least the minimum.
///
/// Each object has a fixed phase within the interval, and each refresh moves a tenth of the way back towards it.
/// Objects that start together therefore drift apart, and then refresh exactly once per interval.
pub(crate) fn period(object: &impl Hash, interval: Duration, last: Timestamp) -> Duration {
    let interval = interval.max(MIN_INTERVAL);
    let length = i128::try_from(interval.as_nanos()).unwrap_or(i128::MAX);
    let past_phase =
        (last.as_nanosecond() - i128::from(coffer_model::hash::digest(object))).rem_euclid(length);
    let early = Duration::from_nanos(u64::try_from(past_phase).unwrap_or(u64::MAX)) / EARLY_DIVISOR;
    (interval - early).max(MIN_INTERVAL)
}

/// The time until the next of the instants, one `interval` apart, that a hash assigns to `object`. Tasks of one object
/// that wait for it wake their server only once.
pub(crate) fn until_phase(object: &impl Hash, interval: Duration, now: Timestamp) -> Duration {
    let length = interval.as_secs().max(1);
    let past_phase = (now.as_second().unsigned_abs() + coffer_model::hash::digest(object) % length) % length;
    Duration::from_secs(length - past_phase)
}

/// The shortest time between two periodic refreshes under `interval`. They can come up to a tenth early.
pub(crate) fn shortest_period(interval: Duration) -> Duration {
    interval - interval / EARLY_DIVISOR
}

/// The time from `start` to `end`, or zero if `end` is not after `start`.
pub(crate) fn span(start: Timestamp, end: Timestamp) -> Duration {
    Duration::try_from(end.duration_since(start)).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: Duration = Duration::from_secs(3600);

    /// The times of the first refreshes of an object that was created at a fixed instant.
    fn refreshes(object: u32) -> impl Iterator<Item = Duration> {
        let created = Timestamp::from_second(1_700_000_000).unwrap();
        std::iter::successors(Some(Duration::ZERO), move |last| {
            Some(*last + period(&object, HOUR, created.checked_add(*last).unwrap()))
        })
    }

    #[test]
    fn a_refresh_is_never_late_and_the_long_run_rate_is_one_per_interval() {
        for object in 0..100 {
            let times: Vec<_> = refreshes(object).take(201).collect();
            assert!(times.windows(2).all(|pair| (HOUR * 9 / 10..=HOUR).contains(&(pair[1] - pair[0]))));
            assert!(HOUR * 199 <= times[200], "{object}");
        }
    }

    #[test]
    fn objects_that_start_together_drift_apart() {
        for (round, most_per_minute) in [(1, 220), (10, 50), (50, 35)] {
            let mut minutes = [0; 60];
            for object in 0..1000 {
                let second = refreshes(object).nth(round).unwrap().as_secs();
                minutes[usize::try_from(second / 60 % 60).unwrap()] += 1;
            }
            assert!(minutes.iter().all(|count| *count <= most_per_minute), "{round}: {minutes:?}");
        }
    }

    #[test]
    fn intervals_have_a_floor_and_no_ceiling() {
        let nanosecond = Duration::from_nanos(1);
        for interval in [Duration::ZERO, nanosecond, MIN_INTERVAL] {
            assert_eq!(period(&0, interval, Timestamp::MIN), MIN_INTERVAL);
        }
        assert!(Duration::MAX / 2 < period(&0, Duration::MAX, Timestamp::MAX));
    }
}
