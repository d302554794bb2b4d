//! The parsers of the settings' values. The controllers read a setting with the function that validates it.

use std::time::Duration;

use coffer_types::names::is_dns1123_label;

use crate::annotations::generators;
use crate::annotations::replace_by::ReplaceBy;
use crate::annotations::rotation::WHEN_UNUSED;
use crate::duration;
use crate::eso::windows::next_start;

/// The smallest `coffer.dev/retire-after`. A shorter deadline would pass before a rollout and the searches for holders
/// end.
const MIN_DEADLINE: Duration = Duration::from_secs(60);
/// The largest `coffer.dev/check-interval`. During these checks, the operator notes on the server that its logins are
/// still wanted, and one without such a note for a week counts as overdue.
pub const MAX_CHECK_INTERVAL: Duration = Duration::from_hours(24);
const MIN_WINDOW: Duration = Duration::from_secs(60);
const MAX_WINDOW_BYTES: usize = 256;

/// The values that a setting accepts.
pub struct Syntax {
    /// A description of the valid values, which completes the sentence "the annotation must be".
    pub expected: &'static str,
    /// Whether a value is valid.
    pub accepts: fn(&str) -> bool,
    /// Whether an invalid value stops the work on its object. Otherwise the setting only has no effect.
    pub is_strict: bool,
}

const fn strict(expected: &'static str, accepts: fn(&str) -> bool) -> Syntax {
    Syntax { expected, accepts, is_strict: true }
}

const fn lenient(expected: &'static str, accepts: fn(&str) -> bool) -> Syntax {
    Syntax { expected, accepts, is_strict: false }
}

pub(super) const SWITCH: Syntax = lenient("true or false", |text| text.parse::<bool>().is_ok());
pub(super) const PAUSE: Syntax = Syntax { is_strict: true, ..SWITCH };
pub(super) const RETIREMENT: Syntax = strict(WHEN_UNUSED, |text| text == WHEN_UNUSED);
pub(super) const DURATION: Syntax =
    strict("a duration, such as 7d or 12h", |text| duration::parse(text).is_some());
pub(super) const DEADLINE: Syntax =
    strict("a duration of at least 1m, such as 72h", |text| retire_after(text).is_some());
pub(super) const INTERVAL: Syntax =
    strict("a duration of at most 24h, such as 6h", |text| check_interval(text).is_some());
pub(super) const SHARE: Syntax = strict("from 10% to 90%, such as 67%", |text| refresh_at(text).is_some());
pub(super) const WAVE: Syntax = strict("a whole number", |text| restart_wave(text).is_some());
pub(super) const ORDER: Syntax = strict("a whole number", |text| text.parse::<i64>().is_ok());
pub(super) const WINDOW: Syntax =
    strict("a cron schedule that occurs and a duration of at least 1m, such as \"0 2 * * 6 4h\"", |text| {
        restart_window(text, 0).is_some()
    });
pub(super) const HOLDERS: Syntax = lenient("a list of [NAMESPACE:]KIND/NAME, separated by commas", |text| {
    text.split(',').all(|item| item.trim().is_empty() || acknowledged_holder(item).is_some())
});
pub(super) const WORKLOADS: Syntax = lenient("a list of KIND/NAME, separated by commas", |text| {
    text.split(',').all(|item| item.trim().is_empty() || item.contains('/'))
});
pub(super) const SECRETS: Syntax =
    lenient("a list of names, separated by commas", |text| !text.contains(['/', ':', ';']));
pub(super) const DATE_OR_AGE: Syntax =
    lenient("a date or a maximum age, such as 2030-06-30 or 90d", |text| ReplaceBy::parse(text).is_some());
pub(super) const UID: Syntax = lenient("the UID of the ExternalSecret", |text| text.contains('-'));
/// The syntax of `coffer.dev/optional`. It accepts anything, because only the spec shows which items are valid.
pub(super) const ENTRIES: Syntax = lenient("a list of KEY or KEY#PROPERTY, separated by commas", |_| true);
pub(super) const NAMESPACE: Syntax =
    strict("the name of a namespace", |text| is_dns1123_label(text).is_empty());
pub(super) const IDENTITY: Syntax =
    strict("a ServiceAccount and an audience, such as \"shop audience=openbao\"", |text| {
        generators::identity(text).is_some()
    });
/// The syntax of `coffer.dev/expires`. Only the providers know the JSONPath dialect, so the operator's validator does
/// the full check.
pub(super) const JSON_PATH: Syntax =
    strict("a JSONPath, such as \"$.expires_in\"", |text| text.starts_with('$'));
/// The syntax of `coffer.dev/check-login`. It accepts anything, because only the operator's validator knows the
/// protocols.
pub(super) const LOGIN: Syntax = strict("a URL and options", |_| true);

/// Parses the value of `coffer.dev/retire-after`, a duration of at least one minute.
pub fn retire_after(text: &str) -> Option<Duration> {
    duration::parse(text).filter(|deadline| MIN_DEADLINE <= *deadline)
}

/// Parses the value of `coffer.dev/check-interval`, a duration of at most [`MAX_CHECK_INTERVAL`].
pub fn check_interval(text: &str) -> Option<Duration> {
    duration::parse(text).filter(|interval| *interval <= MAX_CHECK_INTERVAL)
}

/// Parses the value of `coffer.dev/refresh-at`, a percentage from `10%` to `90%`.
pub fn refresh_at(text: &str) -> Option<u32> {
    text.strip_suffix('%')?.parse().ok().filter(|percent| (10..=90).contains(percent))
}

/// Parses the value of `coffer.dev/restart-wave`, a whole number.
pub fn restart_wave(text: &str) -> Option<i32> {
    text.trim().parse().ok()
}

/// Parses the value of `coffer.dev/restart-window`, a cron schedule followed by a duration.
///
/// Returns the start of the window that is open at the Unix second `now`, or else of the next one.
pub fn restart_window(text: &str, now: i64) -> Option<i64> {
    let (schedule, length) = text.trim().rsplit_once(' ').filter(|_| text.len() <= MAX_WINDOW_BYTES)?;
    let length = duration::parse(length).filter(|length| MIN_WINDOW <= *length)?;
    // `@every` has no fixed start.
    if schedule.starts_with("@every") {
        return None;
    }
    next_start(schedule.trim_end(), now - i64::try_from(length.as_secs()).ok()?)
}

/// Splits one item of `coffer.dev/acknowledged-holders`, `[NAMESPACE:]KIND/NAME`, into these three parts.
pub fn acknowledged_holder(item: &str) -> Option<(Option<&str>, &str, &str)> {
    let (start, name) = item.trim().split_once('/')?;
    let (namespace, kind) =
        start.split_once(':').map_or((None, start), |(namespace, kind)| (Some(namespace), kind));
    let has_empty_part = namespace == Some("") || kind.is_empty() || name.is_empty();
    (!has_empty_part && !kind.contains('*')).then_some((namespace, kind, name))
}
