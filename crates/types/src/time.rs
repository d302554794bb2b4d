//! The interface to time, which comes from the machine's clock in production and from a settable one in tests.
//!
//! No component sleeps or reads a clock except through [`Clock`].

use std::future::Future;
use std::pin::Pin;
use std::time::Duration;

pub use jiff::{SignedDuration, Timestamp};

use crate::codec::times;

/// The future that [`Clock::sleep`] returns.
pub type Sleep = Pin<Box<dyn Future<Output = ()> + Send>>;

/// Wall time, monotonic time, and waiting.
pub trait Clock: Send + Sync {
    /// Returns the wall-clock time, for timestamps that are written into objects.
    fn now(&self) -> Timestamp;

    /// Returns the time since an arbitrary start, for measuring durations. It never decreases.
    fn monotonic(&self) -> Duration;

    /// Completes once `duration` of monotonic time has passed.
    fn sleep(&self, duration: Duration) -> Sleep;
}

/// Formats a time like `metav1.Time` in JSON: RFC 3339 in UTC with whole seconds.
pub fn rfc3339(time: Timestamp) -> String {
    // Before 1970 the fraction of a timestamp is negative.
    let seconds = time.as_second() - i64::from(time.subsec_nanosecond() < 0);
    times::format(times::Instant { seconds, nanos: 0 }, false)
}

/// Formats a time like `metav1.MicroTime` in JSON: RFC 3339 in UTC with six digits of fraction.
pub fn rfc3339_micro(time: Timestamp) -> String {
    // Before 1970 the fraction of a timestamp is negative.
    let micros = time.as_microsecond().rem_euclid(1_000_000);
    format!("{}.{micros:06}Z", time.strftime("%Y-%m-%dT%H:%M:%S"))
}

/// The wait after `failures` earlier ones: `base`, twice as long each time, at most `max`.
pub fn backoff(base: Duration, max: Duration, failures: u32) -> Duration {
    let factor = 1_u32.checked_shl(failures).unwrap_or(u32::MAX);
    base.checked_mul(factor).unwrap_or(max).min(max)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_print_as_upstream() {
        let time = Timestamp::from_microsecond(1_700_000_000_123_456).expect("in range");
        assert_eq!(rfc3339(time), "2023-11-14T22:13:20Z");
        assert_eq!(rfc3339_micro(time), "2023-11-14T22:13:20.123456Z");
    }
}
