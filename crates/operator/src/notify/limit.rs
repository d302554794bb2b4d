//! The request rate. Pure.

use std::time::Duration;

const SECOND: Duration = Duration::from_secs(1);

/// A token bucket that holds one second's requests.
pub(super) struct Bucket {
    /// The time in which one request's token is replaced.
    cost: Duration,
    full_at: Duration,
}

impl Bucket {
    pub(super) fn new(per_second: u32) -> Self {
        Self { cost: SECOND / per_second.max(1), full_at: Duration::ZERO }
    }

    /// Whether a request at `now` is within the rate.
    pub(super) fn take(&mut self, now: Duration) -> bool {
        let full_at = self.full_at.max(now) + self.cost;
        let allowed = full_at <= now + SECOND;
        if allowed {
            self.full_at = full_at;
        }
        allowed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_burst_is_limited_to_one_seconds_requests() {
        let mut bucket = Bucket::new(4);
        for (millisecond, expected) in [(0, 4), (249, 0), (250, 1), (1000, 3), (60_000, 4)] {
            let allowed = (0..10).filter(|_| bucket.take(Duration::from_millis(millisecond))).count();
            assert_eq!(allowed, expected, "at {millisecond} ms");
        }
    }
}
