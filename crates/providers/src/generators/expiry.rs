//! The forms in which arbitrary services state an expiry. Pure.

use coffer_types::time::Timestamp;

/// A Unix time above this is in milliseconds. In seconds, it would be after the year 5000.
const LATEST_SECOND: i64 = 100_000_000_000;

/// Reads an RFC 3339 time, Unix time in seconds or milliseconds, or a date, which stands for its start in UTC.
pub(super) fn parse(text: &str) -> Option<Timestamp> {
    match text.split('.').next()?.parse::<i64>() {
        Ok(number) if number <= LATEST_SECOND => Timestamp::from_second(number).ok(),
        Ok(number) => Timestamp::from_millisecond(number).ok(),
        Err(_) => text.parse().or_else(|_| format!("{text}T00:00:00Z").parse()).ok(),
    }
}
