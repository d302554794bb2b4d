//! `spec.syncWindows`: the times at which a periodic refresh may run. Pure.

use std::time::Duration;

use coffer_types::go::duration;
use coffer_types::time::Timestamp;
use croner::parser::{CronParser, Seconds, Year};
use croner::time::days_in_month;
use croner::{CronPattern, Weekday};
use schemars::JsonSchema;
use serde::Deserialize;

use super::SpecError;

/// How long a refresh is postponed if none of its `allow` windows will ever open.
const RECHECK: Duration = Duration::from_secs(3600);
/// The limit on windows, all of which each refresh evaluates. It allows for several on each day of a year.
const MAX_WINDOWS: usize = 1000;
/// A leap year and a common year, which between them have every length of every month.
const SAMPLE_YEARS: [i32; 2] = [2000, 2001];

/// Restricts periodic refreshes to certain times.
#[derive(Debug, Clone, PartialEq, Default, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(extend("required" = ["kind", "windows"]))]
pub struct SyncWindows {
    /// Whether refreshes run only inside the windows (allow) or only outside them (deny).
    #[schemars(extend("enum" = ["allow", "deny"]))]
    kind: String,
    /// Recurring periods of time.
    #[schemars(length(min = 1))]
    windows: Vec<Window>,
}

#[derive(Debug, Clone, PartialEq, Default, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(extend("required" = ["schedule", "duration"]))]
struct Window {
    /// A cron expression for the start of the window.
    #[schemars(length(min = 1))]
    #[schemars(pattern(
        r"^(@(annually|yearly|monthly|weekly|daily|midnight|hourly)|@every [^\s]+.*|[^\s]+( [^\s]+){4})$"
    ))]
    schedule: String,
    /// Length of the window, such as `2h`.
    duration: String,
}

impl SyncWindows {
    /// Rejects an invalid duration, and too many windows.
    pub fn check(&self) -> Result<(), SpecError> {
        if MAX_WINDOWS < self.windows.len() {
            return Err(SpecError::TooManyWindows(MAX_WINDOWS));
        }
        let checked = self.windows.iter().try_for_each(|window| duration::parse(&window.duration).map(drop));
        checked.map_err(SpecError::WindowDuration)
    }

    /// Whether no periodic refresh can ever run.
    pub fn never_open(&self) -> bool {
        let never_occurs = |window: &Window| next_start(&window.schedule, 0).is_none();
        self.kind == "allow" && !self.windows.is_empty() && self.windows.iter().all(never_occurs)
    }

    /// Returns how long a refresh that is due at `now` has to wait, or `None` if it may run.
    pub fn blocked_for(&self, now: Timestamp) -> Option<Duration> {
        let now = now.as_second();
        let spans = self.windows.iter().filter_map(|window| window.current_or_next(now));

        let until = match self.kind.as_str() {
            "deny" => spans.filter(|(start, _)| *start <= now).map(|(_, end)| end + 1).max()?,
            "allow" if !self.windows.is_empty() => match spans.map(|(start, _)| start).min() {
                Some(start) => start,
                None => return Some(RECHECK),
            },
            _ => return None,
        };
        (now < until).then(|| Duration::from_secs(until.abs_diff(now)))
    }
}

impl Window {
    /// Returns the first and last Unix second of the earliest occurrence that has not ended at `now`. As in ESO, an
    /// invalid schedule never occurs.
    fn current_or_next(&self, now: i64) -> Option<(i64, i64)> {
        let length = seconds(&self.duration)?;
        let start = next_start(&self.schedule, now - length - 1)?;
        Some((start, start + length))
    }
}

/// Returns the first occurrence of a cron schedule, in UTC, after the Unix second `after`. Returns `None` if the
/// schedule is invalid or never occurs.
pub(crate) fn next_start(schedule: &str, after: i64) -> Option<i64> {
    if let Some(period) = schedule.strip_prefix("@every ") {
        return Some(after + seconds(period)?.max(1));
    }

    let schedule = if schedule == "@midnight" { "@daily" } else { schedule };
    let parser = CronParser::builder().seconds(Seconds::Disallowed).year(Year::Disallowed);
    let cron = parser.sloppy_ranges(true).build().parse(schedule).ok().filter(|it| has_date(&it.pattern))?;
    let after = chrono::DateTime::from_timestamp(after, 0)?;
    Some(cron.find_next_occurrence(&after, false).ok()?.timestamp())
}

/// Whether any date matches `pattern`. Without one, croner would search every year up to 5000.
///
/// Each date falls on each weekday at least every 40 years, which bounds the search for a pattern that has a date.
fn has_date(pattern: &CronPattern) -> bool {
    let matches_some_day = |year: i32, month: u32| {
        let mut weekdays = (0..7).map(Weekday::from_days_from_sunday);
        weekdays.any(|weekday| {
            (1..=days_in_month(year, month))
                .any(|day| pattern.day_match(year, month, day, weekday).unwrap_or(false))
        })
    };
    let mut months = (1..=12).filter(|month| pattern.month_match(*month).unwrap_or(false));
    months.any(|month| SAMPLE_YEARS.into_iter().any(|year| matches_some_day(year, month)))
}

/// Parses a Go duration into whole seconds.
fn seconds(text: &str) -> Option<i64> {
    duration::parse(text).ok().map(|nanoseconds| nanoseconds / 1_000_000_000)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_schedule_with_a_date_is_searched() {
        let cases = [
            ("0 0 31 2 *", None),
            ("0 0 30 2 *", None),
            ("0 0 31 4,6,9,11 *", None),
            ("0 0 31 * +1#1", None),
            ("0 0 31 2,3 *", Some("2026-03-31")),
            ("0 0 29 2 *", Some("2028-02-29")),
            ("0 0 L 2 *", Some("2026-02-28")),
            ("0 0 31 2 mon", Some("2026-02-02")),
            ("0 0 * 2 1#5", Some("2044-02-29")),
        ];
        let second = |date: &str| format!("{date}T00:00:00Z").parse::<Timestamp>().unwrap().as_second();
        for (schedule, expected) in cases {
            let cron = CronParser::new().parse(schedule).unwrap();
            assert_eq!(has_date(&cron.pattern), expected.is_some(), "{schedule}");
            assert_eq!(next_start(schedule, second("2026-01-02")), expected.map(second), "{schedule}");
        }
    }

    /// Each case has the kind and schedule of a two-hour window, a time on a Friday, and the seconds that a refresh
    /// waits.
    #[test]
    fn a_window_includes_both_of_its_ends() {
        let cases = [
            ("allow", "0 22 * * *", "21:00:00", Some(3600)),
            ("allow", "0 22 * * *", "22:00:00", None),
            ("allow", "0 22 * * *", "00:00:00", None),
            ("allow", "0 22 * * *", "00:00:01", Some(22 * 3600 - 1)),
            ("deny", "0 22 * * *", "21:59:59", None),
            ("deny", "0 22 * * *", "23:00:00", Some(3601)),
            ("allow", "@midnight", "01:00:00", None),
            ("allow", "@every 1h", "12:00:00", None),
            ("allow", "0 0 * * sat", "23:00:00", Some(3600)),
            ("allow", "0 5/12 * * *", "16:00:00", Some(3600)),
            ("allow", "a b c d e", "12:00:00", Some(3600)),
            ("deny", "a b c d e", "12:00:00", None),
            ("other", "0 22 * * *", "12:00:00", None),
        ];
        for (kind, schedule, time, expected) in cases {
            let window = Window { schedule: schedule.to_owned(), duration: "2h".to_owned() };
            let windows = SyncWindows { kind: kind.to_owned(), windows: vec![window] };
            let friday = format!("2026-01-02T{time}Z").parse().unwrap();
            assert_eq!(
                windows.blocked_for(friday),
                expected.map(Duration::from_secs),
                "{kind} {schedule} {time}"
            );
        }
    }
}
