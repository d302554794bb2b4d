//! Numbers as upstream's field management reads them: always as floats.

use crate::Value;

/// Rounds every number in an applied configuration to a 64-bit float, as upstream's parser does. A result that is
/// whole and fits is stored as an integer.
pub fn read_numbers(value: &mut Value) {
    // Every integer up to this magnitude is exactly representable as a float.
    const EXACT: u64 = 1 << 53;
    match value {
        Value::Int(number) if number.unsigned_abs() > EXACT => {
            #[allow(clippy::cast_precision_loss, reason = "that is what upstream reads")]
            let float = *number as f64;
            *value = number_of(float);
        }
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
