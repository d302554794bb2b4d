//! The forms in which arbitrary services state an expiry. Pure.

use coffer_types::codec::times;
use coffer_types::time::Timestamp;

/// A Unix time from this number on is in milliseconds. In seconds, it would be after the year 9999.
const EARLIEST_MILLISECOND: i64 = 1_000_000_000_000;
/// The end of the year 9999 in every time zone, in Unix time.
const LATEST_SECOND: i64 = 253_402_387_200;

/// Reads an RFC 3339 time, Unix time in seconds or milliseconds, or a date, which stands for its start in UTC.
pub(super) fn parse(text: &str) -> Option<Timestamp> {
    match text.split('.').next()?.parse::<i64>() {
        Ok(number) if number < EARLIEST_MILLISECOND => from_second(number),
        Ok(number) => Timestamp::from_millisecond(number).ok().or_else(|| from_second(number / 1000)),
        Err(_) => from_text(text).or_else(|| from_text(&format!("{text}T00:00:00Z"))),
    }
}

/// Reads an RFC 3339 time.
pub(super) fn from_text(text: &str) -> Option<Timestamp> {
    text.parse().ok().or_else(|| from_second(times::parse_seconds(text).ok()?.seconds))
}

/// Services write the last day of the year 9999 for "never". A [`Timestamp`] ends a day earlier, which says the same.
fn from_second(second: i64) -> Option<Timestamp> {
    Timestamp::from_second(second.min(Timestamp::MAX.as_second())).ok().filter(|_| second <= LATEST_SECOND)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_end_of_the_year_9999_is_the_latest_time_in_every_form() {
        for text in [
            "9999-12-31T23:59:59Z",
            "9999-12-31T23:59:59.9999999-08:00",
            "9999-12-31",
            "253402300799",
            "253402300799999",
        ] {
            assert_eq!(parse(text).map(Timestamp::as_second), Some(Timestamp::MAX.as_second()), "{text}");
        }
        assert_eq!(["9999-12-32", "1700000000000000000"].map(parse), [None; 2]);
    }
}
