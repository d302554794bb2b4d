//! Go's built-in functions, and sprig's defaults and reflection.

use std::cmp::Ordering;

use super::Type::{Any, Bool, Str};
use super::{Function, Outcome, function, variadic};
use crate::context::Context;
use crate::error::{Fallible, Fault};
use crate::format;
use crate::text::utf8;
use crate::value::{IntType, MapType, Value};

pub(super) const FUNCTIONS: &[Function] = &[
    Function { stops_at: Some(false), ..variadic("and", &[Any], Any, |_, a| Ok(a[a.len() - 1])) },
    Function { stops_at: Some(true), ..variadic("or", &[Any], Any, |_, a| Ok(a[a.len() - 1])) },
    function("not empty", &[Any], |_, a| Ok(Value::Bool(!a[0].is_true()))),
    variadic("call", &[Any], Any, |_, a| Err(format!("non-function of type {}", a[0].type_name()).into())),
    variadic("index", &[Any], Any, |_, a| match a[0] {
        Value::Nil => Err("index of untyped nil".into()),
        first => a[1..].iter().copied().try_fold(first, index),
    }),
    function("len", &[Any], |_, a| {
        Ok(Value::from_int(a[0].length().ok_or_else(|| format!("len of type {}", a[0].type_name()))? as i64))
    }),
    variadic("print", &[], Any, |c, a| c.string(format::print(c, a)?)),
    variadic("printf", &[Str], Any, |c, a| c.string(format::printf(c, a[0].bytes(), &a[1..])?)),
    variadic("println", &[], Any, |c, a| {
        c.string(format::printf(c, (vec!["%v"; a.len()].join(" ") + "\n").as_bytes(), a)?)
    }),
    variadic("eq", &[Any], Any, |_, a| {
        if a.len() == 1 {
            return Err("missing argument for comparison".into());
        }
        a[1..].iter().try_fold(false, |found, other| Ok(found || equal(a[0], *other)?)).map(Value::Bool)
    }),
    function("ne", &[Any, Any], |_, a| Ok(Value::Bool(!equal(a[0], a[1])?))),
    function("lt", &[Any, Any], |_, a| Ok(Value::Bool(order(a[0], a[1])?.is_lt()))),
    function("le", &[Any, Any], |_, a| Ok(Value::Bool(order(a[0], a[1])?.is_le()))),
    function("gt", &[Any, Any], |_, a| Ok(Value::Bool(order(a[0], a[1])?.is_gt()))),
    function("ge", &[Any, Any], |_, a| Ok(Value::Bool(order(a[0], a[1])?.is_ge()))),
    function("hello", &[], |_, _| Ok(Value::Str(b"Hello!"))),
    variadic("default", &[Any], Any, |_, a| {
        Ok(a.get(1).copied().filter(|given| given.is_true()).unwrap_or(a[0]))
    }),
    variadic("coalesce", &[], Any, |_, a| {
        Ok(a.iter().copied().find(|value| value.is_true()).unwrap_or(Value::Nil))
    }),
    variadic("all", &[], Any, |_, a| Ok(Value::Bool(a.iter().all(|value| value.is_true())))),
    variadic("any", &[], Any, |_, a| Ok(Value::Bool(a.iter().any(|value| value.is_true())))),
    function("ternary", &[Any, Any, Bool], |_, a| Ok(if a[2].is_true() { a[0] } else { a[1] })),
    function("fail", &[Str], fail),
    function("typeOf", &[Any], |_, a| Ok(Value::Str(a[0].type_name().as_bytes()))),
    function("kindOf", &[Any], |_, a| Ok(Value::Str(a[0].kind().as_bytes()))),
    function("typeIs", &[Str, Any], |_, a| Ok(Value::Bool(a[0].bytes() == a[1].type_name().as_bytes()))),
    function("kindIs", &[Str, Any], |_, a| Ok(Value::Bool(a[0].bytes() == a[1].kind().as_bytes()))),
    function("typeIsLike", &[Str, Any], |_, a| {
        Ok(Value::Bool(matches!(a[1].type_name().as_bytes().strip_suffix(a[0].bytes()), Some(b"" | b"*"))))
    }),
    function("deepEqual", &[Any, Any], |c, a| a[0].deep_equal(a[1], c, 0).map(Value::Bool)),
];

fn fail<'a>(context: &'a Context<'a>, arguments: &[Value<'a>]) -> Outcome<'a> {
    let message = arguments[0].bytes();
    if context.is_literal(message) {
        return Err(utf8(message).into_owned().into());
    }
    Err("the message is hidden because it may contain a secret".into())
}

fn index<'a>(of: Value<'a>, key: Value<'a>) -> Outcome<'a> {
    let found = match (of, key) {
        (Value::Map(map), Value::Str(key)) => map.get(key).or(Some(match map.of() {
            MapType::Any => Value::Nil,
            MapType::Strings => Value::EMPTY,
            MapType::Maps => Value::Map(Value::Nil.map()),
        })),
        (Value::List(list), Value::Int(at, _)) => {
            usize::try_from(at).ok().and_then(|at| list.items.get(at)).copied()
        }
        (Value::Str(bytes), Value::Int(at, _)) => usize::try_from(at)
            .ok()
            .and_then(|at| bytes.get(at))
            .map(|byte| Value::Int((*byte).into(), IntType::Uint8)),
        (Value::Map(_), _) => {
            return Err(format!("value has type {}; should be string", key.type_name()).into());
        }
        (Value::List(_) | Value::Str(_), _) => {
            return Err(format!("cannot index slice/array with type {}", key.type_name()).into());
        }
        (Value::Nil, _) => return Err("index of nil pointer".into()),
        _ => return Err(format!("can't index item of type {}", of.type_name()).into()),
    };
    Ok(found.ok_or("index out of range")?)
}

fn equal(left: Value<'_>, right: Value<'_>) -> Fallible<bool> {
    match (left, right) {
        (Value::Nil, Value::List(list)) => Ok(list.nil),
        (Value::List(list), Value::Nil) => Ok(list.nil),
        (Value::Nil, _) | (_, Value::Nil) => Ok(left.is_nil() && right.is_nil()),
        (Value::Bool(a), Value::Bool(b)) => Ok(a == b),
        (Value::Time(a), Value::Time(b)) => Ok(a == b),
        (Value::Version(a), Value::Version(b)) => Ok(std::ptr::eq(a, b)),
        _ if is_basic(left) != is_basic(right) => Err(incompatible(left, right)),
        _ if !is_basic(left) => Err(format!("non-comparable type {}", right.type_name()).into()),
        _ => order(left, right).map(Ordering::is_eq),
    }
}

fn order(left: Value<'_>, right: Value<'_>) -> Fallible<Ordering> {
    match (left, right) {
        (Value::Int(a, _), Value::Int(b, _)) => Ok(a.cmp(&b)),
        // Go defines `gt` as the opposite of `le`, so NaN is greater.
        (Value::Float(a, _), Value::Float(b, _)) => Ok(a.partial_cmp(&b).unwrap_or(Ordering::Greater)),
        (Value::Str(a), Value::Str(b)) => Ok(a.cmp(b)),
        _ if is_basic(left) && is_basic(right) && left.kind() != right.kind() => {
            Err(incompatible(left, right))
        }
        _ => Err("invalid type for comparison".into()),
    }
}

fn is_basic(value: Value<'_>) -> bool {
    matches!(value, Value::Bool(_) | Value::Int(..) | Value::Float(_, _) | Value::Str(_))
}

fn incompatible(left: Value<'_>, right: Value<'_>) -> Fault {
    format!("incompatible types for comparison: {} and {}", left.type_name(), right.type_name()).into()
}
