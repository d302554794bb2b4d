//! A limit on a rate that allows bursts. Pure.

use std::time::Duration;

/// How fast a [`TokenBucket`] fills, and how much it holds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Rate {
    /// The time in which one token is earned.
    interval: Duration,
    /// The time in which an empty bucket fills.
    refill: Duration,
}

impl Rate {
    /// One token in each `interval`, and at most `burst` at once.
    pub fn new(interval: Duration, burst: u32) -> Self {
        Self { interval, refill: interval.saturating_mul(burst) }
    }

    /// `tokens` in each second, but at least one, and at most `burst` at once.
    pub fn per_second(tokens: u32, burst: u32) -> Self {
        Self::new(Duration::from_secs(1) / tokens.max(1), burst)
    }

    /// One of `parts` equal shares of both the rate and the burst.
    pub(crate) fn share(self, parts: u32) -> Self {
        Self { interval: self.interval.saturating_mul(parts), ..self }
    }
}

/// A token bucket, which starts full. Every call for one bucket has to pass the same rate, and the monotonic time.
#[derive(Debug, Default)]
pub struct TokenBucket {
    /// When all tokens will be back.
    full_at: Duration,
}

impl TokenBucket {
    /// Takes a token if there is one.
    pub fn try_take(&mut self, rate: Rate, now: Duration) -> bool {
        let has_token = self.wait(rate, now).is_zero();
        if has_token {
            self.take(rate, now);
        }
        has_token
    }

    /// Takes a token even if there is none, and returns how long the caller has to wait for it.
    pub fn reserve(&mut self, rate: Rate, now: Duration) -> Duration {
        let wait = self.wait(rate, now);
        self.take(rate, now);
        wait
    }

    /// Whether all tokens are back.
    pub(crate) fn is_full(&self, now: Duration) -> bool {
        self.full_at <= now
    }

    /// The time until there is a token.
    pub(crate) fn wait(&self, rate: Rate, now: Duration) -> Duration {
        let debt = self.full_at.saturating_sub(now).saturating_add(rate.interval);
        debt.saturating_sub(rate.refill)
    }

    /// Takes a token, for which the caller has waited since `now`.
    pub(crate) fn take(&mut self, rate: Rate, now: Duration) {
        self.full_at = self.full_at.max(now).saturating_add(rate.interval);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bucket_refills_up_to_its_burst() {
        let rate = Rate::per_second(4, 4);
        let mut bucket = TokenBucket::default();
        for (millisecond, expected) in [(0, 4), (249, 0), (250, 1), (1000, 3), (60_000, 4)] {
            let taken = (0..10).filter(|_| bucket.try_take(rate, Duration::from_millis(millisecond))).count();
            assert_eq!(taken, expected, "at {millisecond} ms");
        }
        assert_eq!(bucket.wait(rate, Duration::from_millis(60_100)), Duration::from_millis(150));
    }
}
