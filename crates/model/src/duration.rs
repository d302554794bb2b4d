//! Durations as people write them. Pure.

use std::time::Duration;

use coffer_types::go::duration::parse_non_negative;

/// Parses one of Coffer's own durations, which has Go's syntax and can begin with days, as in `7d` or `1d12h`.
///
/// A day has 24 hours. A negative duration without days counts as zero.
pub fn parse(text: &str) -> Option<Duration> {
    let Some((days, rest)) = text.split_once('d') else { return parse_non_negative(text).ok() };
    if !days.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.') || rest.starts_with(['-', '+']) {
        return None;
    }

    let days = parse_non_negative(&format!("{days}h")).ok()?.checked_mul(24)?;
    let rest = if rest.is_empty() { Duration::ZERO } else { parse_non_negative(rest).ok()? };
    // Go's range keeps every sum with a time within the range of a timestamp.
    days.checked_add(rest).filter(|total| i64::try_from(total.as_nanos()).is_ok())
}

/// Parses a duration in a field of the External Secrets Operator, which could not read an object that had days there.
///
/// # Errors
/// Returns Go's error message. If `text` uses days, the message also gives the same duration in hours.
pub fn parse_upstream(text: &str) -> Result<Duration, String> {
    parse_non_negative(text).map_err(|error| match parse(text) {
        Some(with_days) => {
            format!(
                "{error}; this field has no unit for days, so write {}h",
                with_days.as_secs_f64() / 3600.0
            )
        }
        None => error,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_duration_can_begin_with_days() {
        for (text, hours) in [("7d", 168), ("1d12h", 36), ("1.5d", 36), ("0d", 0), ("72h", 72), ("-1h", 0)] {
            assert_eq!(parse(text), Some(Duration::from_hours(hours)), "{text}");
        }
        for text in ["", "d", "7", "7 d", "7days", "7D", "-7d", "1d-1h", "1h1d", "1d1d", "1d1", "200000d"] {
            assert_eq!(parse(text), None, "{text}");
        }
    }

    #[test]
    fn days_in_a_field_of_upstream_are_converted_in_the_error() {
        assert!(parse_upstream("30d").unwrap_err().ends_with("so write 720h"));
        assert_eq!(parse_upstream("soon").unwrap_err(), "time: invalid duration \"soon\"");
    }
}
