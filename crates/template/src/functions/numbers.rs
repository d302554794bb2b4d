//! Conversions, integer arithmetic and sequences. As in sprig, a value that is not a number counts as zero.

use super::Type::{Any, Float, Int, Str};
use super::{Function, Outcome, function, strings, variadic};
use crate::context::Context;
use crate::format;
use crate::text::{parse_float, parse_int, utf8};
use crate::value::{ListType, Value};

pub(super) const FUNCTIONS: &[Function] = &[
    function("atoi", &[Str], |_, a| Ok(Value::from_int(atoi(in_range(a[0])?.bytes())))),
    function("int", &[Any], |_, a| Ok(Value::from_int(to_int(in_range(a[0])?)))),
    function("int64", &[Any], |_, a| Ok(Value::from_int64(to_int(in_range(a[0])?)))),
    function("float64", &[Any], |_, a| Ok(Value::from_float(to_float(a[0])))),
    function("toDecimal", &[Any], |c, a| {
        let digits = if a[0].is_nil() { &[][..] } else { format::to_bytes(c, a[0])? };
        Ok(Value::from_int64(i64::from_str_radix(&utf8(digits), 8).unwrap_or(0)))
    }),
    function("add1", &[Any], |_, a| Ok(Value::from_int64(to_int(a[0]).wrapping_add(1)))),
    variadic("add", &[], Any, |_, a| fold(a, i64::wrapping_add)),
    function("sub", &[Any, Any], |_, a| fold(a, i64::wrapping_sub)),
    variadic("mul", &[Any], Any, |_, a| fold(a, i64::wrapping_mul)),
    function("div", &[Any, Any], |_, a| divide(a, i64::wrapping_div)),
    function("mod", &[Any, Any], |_, a| divide(a, i64::wrapping_rem)),
    variadic("max biggest", &[Any], Any, |_, a| fold(a, i64::max)),
    variadic("min", &[Any], Any, |_, a| fold(a, i64::min)),
    variadic("maxf", &[Any], Any, |_, a| {
        Ok(Value::from_float(a.iter().copied().map(to_float).fold(f64::NAN, f64::max)))
    }),
    variadic("minf", &[Any], Any, |_, a| {
        Ok(Value::from_float(a.iter().copied().map(to_float).fold(f64::NAN, f64::min)))
    }),
    function("ceil", &[Any], |_, a| Ok(Value::from_float(to_float(a[0]).ceil()))),
    function("floor", &[Any], |_, a| Ok(Value::from_float(to_float(a[0]).floor()))),
    variadic("round", &[Any, Int], Float, |_, a| {
        let scale = 10_f64.powf(to_float(a[1]));
        let scaled = scale * to_float(a[0]);
        let up = a.get(2).copied().map_or(0.5, to_float) <= scaled.fract();
        Ok(Value::from_float(if up { scaled.ceil() } else { scaled.floor() } / scale))
    }),
    function("until", &[Int], |c, a| sequence(c, 0, a[0].int(), a[0].int().signum())),
    function("untilStep", &[Int, Int, Int], |c, a| sequence(c, a[0].int(), a[1].int(), a[2].int())),
    variadic("seq", &[], Int, seq),
];

/// Fails for an integer whose conversion would give another number.
fn in_range(value: Value<'_>) -> Outcome<'_> {
    let text = if let Value::Float(_, Some(text)) = value { text.into() } else { utf8(value.bytes()) };
    let digits = text.strip_prefix('-').unwrap_or(&text);
    let is_integer = !digits.is_empty() && digits.bytes().all(|byte| byte.is_ascii_digit());
    if is_integer && text.parse::<i64>().is_err() {
        Err("the integer does not fit into 64 bits".into())
    } else {
        Ok(value)
    }
}

/// Parses like `strconv.Atoi` with the error ignored: invalid text gives 0, and an overflow saturates.
pub(super) fn atoi(text: &[u8]) -> i64 {
    utf8(text).parse::<i64>().unwrap_or_else(|error| match error.kind() {
        std::num::IntErrorKind::PosOverflow => i64::MAX,
        std::num::IntErrorKind::NegOverflow => i64::MIN,
        _ => 0,
    })
}

pub(super) fn to_int(value: Value<'_>) -> i64 {
    match value {
        Value::Bool(flag) => flag.into(),
        Value::Float(_, Some(text)) if let Ok(integer) = text.parse() => integer,
        Value::Float(number, _) if number.abs() < i64::MAX as f64 => number as i64,
        // Go's conversion gives this result on amd64 for NaN and for a float that is out of range.
        Value::Float(_, _) => i64::MIN,
        Value::Str(bytes) => {
            let text = utf8(bytes);
            let digits = |part: &str| part.bytes().all(|byte| byte.is_ascii_digit());
            let decimal = text
                .split_once('.')
                .filter(|(whole, fraction)| digits(whole.trim_start_matches(['+', '-'])) && digits(fraction));
            parse_int(decimal.map_or(&text, |(whole, _)| whole))
                .and_then(|number| number.try_into().ok())
                .unwrap_or(0)
        }
        _ => value.int(),
    }
}

pub(super) fn to_float(value: Value<'_>) -> f64 {
    match value {
        Value::Float(number, _) => number,
        Value::Str(bytes) => parse_float(&utf8(bytes)).unwrap_or(0.0),
        _ => to_int(value) as f64,
    }
}

fn fold<'a>(values: &[Value<'a>], operation: fn(i64, i64) -> i64) -> Outcome<'a> {
    Ok(Value::from_int64(values.iter().copied().map(to_int).reduce(operation).unwrap_or(0)))
}

fn divide<'a>(values: &[Value<'a>], operation: fn(i64, i64) -> i64) -> Outcome<'a> {
    if to_int(values[1]) == 0 {
        Err("runtime error: integer divide by zero".into())
    } else {
        fold(values, operation)
    }
}

/// Lists the numbers from `start` up to but excluding `stop`. A step of the wrong sign gives an empty list.
fn sequence<'a>(context: &'a Context<'a>, start: i64, stop: i64, step: i64) -> Outcome<'a> {
    let numbers = std::iter::successors((step != 0).then_some(start), |number| number.checked_add(step));
    context.list(
        ListType::Ints,
        numbers.take_while(|number| stop.cmp(number) == step.cmp(&0)).map(Value::from_int),
    )
}

fn seq<'a>(context: &'a Context<'a>, arguments: &[Value<'a>]) -> Outcome<'a> {
    let (start, step, end) = match arguments {
        [end] => (1, None, end.int()),
        [start, end] => (start.int(), None, end.int()),
        [start, step, end] => (start.int(), Some(step.int()), end.int()),
        _ => return Ok(Value::EMPTY),
    };
    let direction = if end < start { -1 } else { 1 };
    let numbers = sequence(context, start, end.wrapping_add(direction), step.unwrap_or(direction))?;
    strings::join(context, b" ", &mut super::lists::strings(context, numbers)?.into_iter())
}
