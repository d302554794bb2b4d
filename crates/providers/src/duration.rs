//! Durations in Go's syntax, such as `1h30m`.

use std::time::Duration;

use coffer_types::go::duration;

/// Parses a duration as Go's `time.ParseDuration` does, with the same error messages.
///
/// Returns whether it is negative, and its absolute value.
pub fn parse_signed(text: &str) -> Result<(bool, Duration), String> {
    duration::parse(text).map(|nanos| (nanos < 0, Duration::from_nanos(nanos.unsigned_abs())))
}

/// Parses a duration in Go's syntax. A negative one counts as zero.
pub fn parse(text: &str) -> Result<Duration, String> {
    duration::parse_non_negative(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn texts_that_go_takes() {
        let cases = [
            ("0", 0),
            ("5s", 5_000_000_000),
            ("1h0m0s", 3_600_000_000_000),
            ("1.5h", 5_400_000_000_000),
            (".5s", 500_000_000),
            ("1.s", 1_000_000_000),
            ("100ms", 100_000_000),
            ("5us", 5_000),
            ("5µs", 5_000),
            ("1.0000000001s", 1_000_000_000),
            ("2562047h47m16.854775807s", u64::MAX / 2),
            ("+3m", 180_000_000_000),
        ];
        for (text, nanos) in cases {
            assert_eq!(parse_signed(text), Ok((false, Duration::from_nanos(nanos))), "{text}");
        }
        assert_eq!(parse_signed("-1s"), Ok((true, Duration::from_secs(1))));
        assert_eq!(parse_signed("-0s"), Ok((false, Duration::ZERO)));
    }

    #[test]
    fn texts_that_go_refuses() {
        let cases = [
            ("", "time: invalid duration \"\""),
            ("3", "time: missing unit in duration \"3\""),
            ("-", "time: invalid duration \"-\""),
            ("s", "time: invalid duration \"s\""),
            (".", "time: invalid duration \".\""),
            ("1d", "time: unknown unit \"d\" in duration \"1d\""),
            ("1h 5m", "time: unknown unit \"h \" in duration \"1h 5m\""),
            ("9223372036854775808ns", "time: invalid duration \"9223372036854775808ns\""),
            (
                "99999999999999999999999999999999999999999h",
                "time: invalid duration \"99999999999999999999999999999999999999999h\"",
            ),
        ];
        for (text, expected) in cases {
            assert_eq!(parse_signed(text).unwrap_err(), expected, "{text}");
        }
    }
}
