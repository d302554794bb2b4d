//! Numbers as upstream's field management reads them.

use crate::Value;

/// Turns each float of an applied configuration that is whole, such as `1.0`, into an integer, as upstream's
/// conversion from YAML to JSON does. Integers are unchanged.
pub fn read_numbers(value: &mut Value) {
    match value {
        Value::Float(number) => *value = number_of(*number),
        Value::Array(items) => items.iter_mut().for_each(read_numbers),
        Value::Object(members) => members.values_mut().for_each(read_numbers),
        _ => {}
    }
}

/// Converts a float to a value, which is an integer if the float is whole and fits.
fn number_of(number: f64) -> Value {
    // 2^63 is the first float that does not fit an i64.
    const BEYOND: f64 = 9_223_372_036_854_775_808.0;
    if number.fract() == 0.0 && (-BEYOND..BEYOND).contains(&number) {
        #[allow(clippy::cast_possible_truncation, reason = "whole, and in the range of an i64")]
        let whole = number as i64;
        return Value::Int(whole);
    }
    Value::Float(number)
}
