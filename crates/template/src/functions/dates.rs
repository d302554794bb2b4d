//! Dates and durations.

use coffer_types::go::duration;

use super::Type::{self, Any, Duration, Int, Str};
use super::json::or_else;
use super::numbers::atoi;
use super::{Function, Outcome, STRING_METHOD, function};
use crate::context::Context;
use crate::error::Fallible;
use crate::text::utf8;
use crate::time::{SECOND, Time};
use crate::value::{IntType, Value};

const HTML_DATE: &[u8] = b"2006-01-02";

pub(super) const FUNCTIONS: &[Function] = &[
    function("now", &[], |c, _| Ok(Value::Time(now(c)))),
    function("date", &[Str, Any], |c, a| date(c, a[0].bytes(), a[1], b"")),
    function("dateInZone date_in_zone", &[Str, Any, Str], |c, a| date(c, a[0].bytes(), a[1], a[2].bytes())),
    function("htmlDate", &[Any], |c, a| date(c, HTML_DATE, a[0], b"")),
    function("htmlDateInZone", &[Any, Str], |c, a| date(c, HTML_DATE, a[0], a[1].bytes())),
    function("dateModify date_modify", &[Str, Type::Time], |_, a| {
        shift(a[1], parse_duration(a[0]).unwrap_or(0).into())
    }),
    function("mustDateModify must_date_modify", &[Str, Type::Time], |_, a| {
        shift(a[1], parse_duration(a[0]).ok_or("time: invalid duration")?.into())
    }),
    function("mustToDate", &[Str, Str], to_date),
    function("toDate", &[Str, Str], |c, a| or_else(to_date(c, a), Value::Time(Time::ZERO))),
    function("unixEpoch", &[Type::Time], |c, a| c.string(unix(a[0], SECOND)?.int().to_string())),
    function("ago", &[Any], |c, a| {
        let elapsed = i128::from(now(c).since(instant(c, a[0])?));
        let rounded = (elapsed + elapsed.signum() * SECOND / 2) / SECOND * SECOND;
        c.string(duration::format(rounded.try_into().unwrap_or(elapsed as i64)))
    }),
    function("duration", &[Any], |c, a| {
        let seconds =
            if let Value::Int(seconds, IntType::Int64) = a[0] { seconds } else { atoi(a[0].bytes()) };
        c.string(duration::format(seconds.wrapping_mul(SECOND as i64)))
    }),
    function("durationRound", &[Any], round_duration),
];

pub(super) const TIME_METHODS: &[Function] = &[
    STRING_METHOD,
    function("Format", &[Str], |c, a| format(c, a[1].bytes(), a[0].time())),
    function("Unix", &[], |_, a| unix(a[0], SECOND)),
    function("UnixMilli", &[], |_, a| unix(a[0], 1_000_000)),
    function("UnixMicro", &[], |_, a| unix(a[0], 1_000)),
    function("UnixNano", &[], |_, a| unix(a[0], 1)),
    function("UTC Local", &[], |_, a| a[0].time().in_zone("").map(Value::Time)),
    function("Year", &[], |_, a| Ok(Value::from_int(a[0].time().civil.year().into()))),
    function("Month", &[], |_, a| Ok(Value::Int(a[0].time().civil.month().into(), IntType::Month))),
    function("Day", &[], |_, a| Ok(Value::from_int(a[0].time().civil.day().into()))),
    function("YearDay", &[], |_, a| Ok(Value::from_int(a[0].time().civil.day_of_year().into()))),
    function("Weekday", &[], |_, a| {
        Ok(Value::Int(a[0].time().civil.weekday().to_sunday_zero_offset().into(), IntType::Weekday))
    }),
    function("Hour", &[], |_, a| Ok(Value::from_int(a[0].time().civil.hour().into()))),
    function("Minute", &[], |_, a| Ok(Value::from_int(a[0].time().civil.minute().into()))),
    function("Second", &[], |_, a| Ok(Value::from_int(a[0].time().civil.second().into()))),
    function("Nanosecond", &[], |_, a| Ok(Value::from_int(a[0].time().civil.subsec_nanosecond().into()))),
    function("IsZero", &[], |_, a| Ok(Value::Bool(a[0].time().since(Time::ZERO) == 0))),
    function("Add", &[Duration], |_, a| shift(a[0], a[1].int().into())),
    function("AddDate", &[Int, Int, Int], |_, a| {
        a[0].time().plus_date(a[1].int(), a[2].int(), a[3].int()).map(Value::Time)
    }),
    function("Truncate", &[Duration], |_, a| shift(a[0], -excess(a))),
    function("Round", &[Duration], |_, a| {
        let excess = excess(a);
        let unit = i128::from(a[1].int().max(1));
        shift(a[0], if 2 * excess < unit { -excess } else { unit - excess })
    }),
    function("Sub", &[Type::Time], |_, a| Ok(Value::Int(difference(a), IntType::Duration))),
    function("Compare", &[Type::Time], |_, a| Ok(Value::from_int(difference(a).signum()))),
    function("Before", &[Type::Time], |_, a| Ok(Value::Bool(difference(a) < 0))),
    function("After", &[Type::Time], |_, a| Ok(Value::Bool(0 < difference(a)))),
    function("Equal", &[Type::Time], |_, a| Ok(Value::Bool(difference(a) == 0))),
];

pub(super) const DURATION_METHODS: &[Function] = &[
    STRING_METHOD,
    function("Hours", &[], |_, a| in_units(a[0], 3600)),
    function("Minutes", &[], |_, a| in_units(a[0], 60)),
    function("Seconds", &[], |_, a| in_units(a[0], 1)),
    function("Milliseconds", &[], |_, a| Ok(Value::from_int64(a[0].int() / 1_000_000))),
    function("Microseconds", &[], |_, a| Ok(Value::from_int64(a[0].int() / 1_000))),
    function("Nanoseconds", &[], |_, a| Ok(Value::from_int64(a[0].int()))),
];

fn now(context: &Context<'_>) -> Time {
    Time::from_timestamp(context.engine.clock.now())
}

/// Converts a time or Unix seconds to a time. As in sprig, any other type means the current time.
fn instant(context: &Context<'_>, value: Value<'_>) -> Fallible<Time> {
    match value {
        Value::Time(time) => Ok(time),
        Value::Int(seconds, IntType::Int | IntType::Int64) => Time::from_unix(seconds),
        _ => Ok(now(context)),
    }
}

fn date<'a>(context: &'a Context<'a>, layout: &[u8], value: Value<'a>, zone: &[u8]) -> Outcome<'a> {
    context.spend(100)?;
    format(context, layout, instant(context, value)?.in_zone(&utf8(zone))?)
}

fn format<'a>(context: &'a Context<'a>, layout: &[u8], time: Time) -> Outcome<'a> {
    context.spend(4 * layout.len())?;
    context.string(time.format(&utf8(layout)))
}

fn to_date<'a>(context: &'a Context<'a>, arguments: &[Value<'a>]) -> Outcome<'a> {
    context.spend(4 * arguments[0].bytes().len())?;
    let time = Time::parse(&utf8(arguments[0].bytes()), &utf8(arguments[1].bytes()));
    Ok(Value::Time(time.ok_or("parsing time: the value does not match the layout")?))
}

fn parse_duration(text: Value<'_>) -> Option<i64> {
    duration::parse(&utf8(text.bytes())).ok()
}

fn shift(time: Value<'_>, nanoseconds: i128) -> Outcome<'_> {
    time.time().plus(nanoseconds).map(Value::Time)
}

fn unix(time: Value<'_>, unit: i128) -> Outcome<'_> {
    Ok(Value::from_int64(time.time().nanoseconds().div_euclid(unit) as i64))
}

fn difference(times: &[Value<'_>]) -> i64 {
    times[0].time().since(times[1].time())
}

/// Returns the nanoseconds by which the time in the first argument exceeds a multiple of the second.
fn excess(arguments: &[Value<'_>]) -> i128 {
    (arguments[0].time().nanoseconds() - Time::ZERO.nanoseconds())
        .rem_euclid(arguments[1].int().max(1).into())
}

fn in_units(duration: Value<'_>, seconds: i64) -> Outcome<'_> {
    let unit = seconds * SECOND as i64;
    Ok(Value::from_float((duration.int() / unit) as f64 + (duration.int() % unit) as f64 / unit as f64))
}

fn round_duration<'a>(context: &'a Context<'a>, arguments: &[Value<'a>]) -> Outcome<'a> {
    const DAY: i128 = 86_400;
    let length = i128::abs(i128::from(match arguments[0] {
        Value::Int(nanoseconds, IntType::Int64) => nanoseconds,
        Value::Time(time) => now(context).since(time),
        other => parse_duration(other).unwrap_or(0),
    }));
    let units = [(365 * DAY, "y"), (30 * DAY, "mo"), (DAY, "d"), (3600, "h"), (60, "m"), (1, "s")];
    match units.into_iter().find(|(seconds, _)| seconds * SECOND < length) {
        Some((seconds, name)) => context.string(format!("{}{name}", length / (seconds * SECOND))),
        None => Ok(Value::Str(b"0s")),
    }
}
