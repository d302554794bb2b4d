//! Formats decoded JSON values and their types as Go's `%v` and `%T` do, for upstream's messages.

use coffer_types::Value;
use coffer_types::go::float::go_float;

/// The type that Go decodes a value into.
pub fn go_type(value: &Value) -> &'static str {
    match value {
        Value::Null => "<nil>",
        Value::Bool(_) => "bool",
        Value::Int(_) => "int64",
        Value::Float(_) => "float64",
        Value::String(_) | Value::Bytes(_) => "string",
        Value::Array(_) => "[]interface {}",
        Value::Object(_) => "map[string]interface {}",
    }
}

/// A value as `%v` prints it.
pub(crate) fn printed(value: &Value) -> String {
    match value {
        Value::Null => "<nil>".to_owned(),
        Value::Bool(flag) => flag.to_string(),
        Value::Int(number) => number.to_string(),
        Value::Float(number) => go_float(*number),
        Value::String(text) => text.clone(),
        Value::Bytes(_) => "REDACTED".to_owned(),
        Value::Array(items) => {
            format!("[{}]", items.iter().map(printed).collect::<Vec<_>>().join(" "))
        }
        Value::Object(members) => {
            let members: Vec<_> =
                members.iter().map(|(name, value)| format!("{name}:{}", printed(value))).collect();
            format!("map[{}]", members.join(" "))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_print_as_in_go() {
        let mut object = Value::from([("b", Value::from(vec![Value::Int(1), Value::Null]))]);
        object.set(&["a"], Value::Float(1.5));
        for (value, kind, text) in [
            (Value::Null, "<nil>", "<nil>"),
            (Value::Bool(true), "bool", "true"),
            (Value::Int(-3), "int64", "-3"),
            (Value::Float(1.0), "float64", "1"),
            (Value::Float(1e6), "float64", "1e+06"),
            (Value::Float(1e21), "float64", "1e+21"),
            (Value::Float(0.000_012_5), "float64", "1.25e-05"),
            (Value::from("x y"), "string", "x y"),
            (object, "map[string]interface {}", "map[a:1.5 b:[1 <nil>]]"),
        ] {
            assert_eq!((go_type(&value), printed(&value).as_str()), (kind, text));
        }
    }
}
