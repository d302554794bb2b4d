//! Float arithmetic in exact decimals, so that `mulf 1.1 3` is 3.3.

use num_bigint::BigInt;

use super::Type::Any;
use super::numbers::to_float;
use super::{Function, Outcome, function, variadic};
use crate::context::Context;
use crate::error::Fallible;
use crate::value::Value;

/// The number of decimal places to which a quotient is rounded.
const PLACES: i64 = 16;

pub(super) const FUNCTIONS: &[Function] = &[
    function("add1f", &[Any], |c, a| fold(c, Value::from_int(1), a, add)),
    variadic("addf", &[], Any, |c, a| fold(c, Value::from_int(0), a, add)),
    variadic("subf", &[Any], Any, |c, a| {
        fold(c, a[0], &a[1..], |x, y| add(x, Decimal { digits: -y.digits, ..y }))
    }),
    variadic("mulf", &[Any], Any, |c, a| {
        fold(c, a[0], &a[1..], |x, y| {
            Ok(Decimal { digits: x.digits * y.digits, exponent: x.exponent + y.exponent })
        })
    }),
    variadic("divf", &[Any], Any, |c, a| fold(c, a[0], &a[1..], divide)),
];

/// The number `digits * 10^exponent`.
struct Decimal {
    digits: BigInt,
    exponent: i64,
}

impl Decimal {
    /// Converts a value to the shortest decimal that parses back to the same float. Fails if it is not finite.
    fn new(value: Value<'_>) -> Option<Self> {
        let text = format!("{:e}", to_float(value));
        let (mantissa, exponent) = text.split_once('e')?;
        let places = mantissa.split_once('.').map_or(0, |(_, fraction)| fraction.len() as i64);
        Some(Self {
            digits: mantissa.replace('.', "").parse().ok()?,
            exponent: exponent.parse::<i64>().ok()? - places,
        })
    }

    /// Returns the digits that represent this number with `exponent`, which must not exceed its own.
    fn scaled(self, exponent: i64) -> BigInt {
        self.digits * BigInt::from(10).pow((self.exponent - exponent) as u32)
    }
}

fn fold<'a>(
    context: &Context<'a>,
    first: Value<'a>,
    rest: &[Value<'a>],
    operation: fn(Decimal, Decimal) -> Fallible<Decimal>,
) -> Outcome<'a> {
    const NOT_FINITE: &str = "the number is not finite";
    let mut result = Decimal::new(first).ok_or(NOT_FINITE)?;
    for value in rest {
        result = operation(result, Decimal::new(*value).ok_or(NOT_FINITE)?)?;
        context.spend(result.digits.bits() as usize)?;
    }
    Ok(Value::from_float(format!("{}e{}", result.digits, result.exponent).parse().map_err(|_| NOT_FINITE)?))
}

fn add(left: Decimal, right: Decimal) -> Fallible<Decimal> {
    let exponent = left.exponent.min(right.exponent);
    Ok(Decimal { digits: left.scaled(exponent) + right.scaled(exponent), exponent })
}

/// Divides to [`PLACES`] decimal places, rounding half away from zero.
fn divide(left: Decimal, right: Decimal) -> Fallible<Decimal> {
    let exponent = (left.exponent + PLACES).min(right.exponent);
    let dividend: BigInt = left.scaled(exponent - PLACES) * 2;
    let doubled = dividend.checked_div(&right.scaled(exponent)).ok_or("decimal division by 0")?;
    Ok(Decimal { digits: &doubled / 2 + &doubled % 2, exponent: -PLACES })
}
