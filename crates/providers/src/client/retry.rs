//! When to repeat a request.

use std::time::Duration;

use coffer_http::{Answer, ErrorKind};
use coffer_types::time::backoff;
use jiff::Timestamp;

use crate::contract::Services;

/// Retries for a store without `retrySettings.maxRetries`.
const DEFAULT_RETRIES: u32 = 2;
/// The most retries, so that a short `retryInterval` cannot flood a server for all of [`START_WINDOW`].
const MAX_RETRIES: u32 = 100;
/// The longest time limit of one request, whatever the store sets. BeyondTrust's spec allows this much.
pub(crate) const MAX_TIMEOUT: Duration = Duration::from_secs(300);
/// How long after the start of a call a retry or redirect may start. With [`MAX_TIMEOUT`], it limits a call to ten
/// minutes, during which its reconcile keeps a worker and its memory.
pub(super) const START_WINDOW: Duration = Duration::from_secs(300);
/// The first delay without a `retryInterval`. It doubles with each retry.
const FIRST_DELAY: Duration = Duration::from_millis(400);
/// The longest wait before a request is retried. Longer waits are left to the work queue, where they do not occupy a
/// worker.
pub(super) const MAX_DELAY: Duration = Duration::from_secs(10);
/// The longest wait at a rate limit, which replaces [`MAX_DELAY`] there. Many quotas are per minute.
pub(super) const QUOTA_PERIOD: Duration = Duration::from_secs(65);
/// The retries of a request that a server's rate limit has rejected. Their default delays add up to more than
/// [`QUOTA_PERIOD`].
const RATE_LIMIT_RETRIES: u32 = 20;

/// The delay after the failed `attempt` (counted from 0), or `None` to give up. `requested` is the server's
/// `Retry-After`. Giving up at a rate limit would make the sync repeat its other requests.
pub(super) fn delay(
    context: &Services,
    attempt: u32,
    requested: Duration,
    is_rate_limit: bool,
) -> Option<Duration> {
    let (retries, longest) =
        match context.retry.and_then(|retry| retry.max_retries).unwrap_or(DEFAULT_RETRIES) {
            retries @ 1.. if is_rate_limit => (retries.max(RATE_LIMIT_RETRIES), QUOTA_PERIOD),
            retries => (retries, MAX_DELAY),
        };
    if attempt >= retries.min(MAX_RETRIES) || requested > longest {
        return None;
    }
    let delay = context
        .retry
        .and_then(|retry| retry.interval)
        .unwrap_or_else(|| jitter(context, backoff(FIRST_DELAY, MAX_DELAY, attempt)));
    Some(delay.max(requested))
}

/// Returns a random duration between half of `delay` and all of it.
pub(super) fn jitter(context: &Services, delay: Duration) -> Duration {
    let mut byte = [0];
    if delay.is_zero() || context.random.fill(&mut byte).is_err() {
        return delay;
    }
    delay - delay * u32::from(byte[0]) / 512
}

/// Whether the connection failed, so that another one may succeed.
pub(super) fn is_transient(kind: ErrorKind) -> bool {
    matches!(
        kind,
        ErrorKind::Dns
            | ErrorKind::ConnectionRefused
            | ErrorKind::ConnectionTimeout
            | ErrorKind::Proxy
            | ErrorKind::Certificate(_)
            | ErrorKind::Tls(_)
            | ErrorKind::Connection
    )
}

/// `Retry-After`, given in seconds or as a date.
pub(super) fn retry_after(answer: &Answer, now: Timestamp) -> Option<Duration> {
    let value = answer.headers.get(http::header::RETRY_AFTER)?.to_str().ok()?;
    if let Ok(seconds) = value.parse() {
        return Some(Duration::from_secs(seconds));
    }
    let date = jiff::fmt::rfc2822::DateTimeParser::new().parse_timestamp(value).ok()?;
    date.duration_since(now).try_into().ok()
}
