//! The functions of Go, sprig and External Secrets, one table per topic.
//!
//! In a table, `c` is the context and `a` holds the arguments, already checked against the parameters.
//! The receiver of a method is `a[0]`. A name with spaces, such as `"list tuple"`, declares a function with aliases.

mod builtin;
mod case;
mod crypto;
mod dates;
mod decimal;
mod dicts;
mod encoding;
mod json;
mod lists;
mod numbers;
mod paths;
mod patterns;
mod pki;
mod random;
mod strings;
mod versions;

use std::collections::HashMap;
use std::sync::LazyLock;

pub(crate) use patterns::PatternCache;
pub(crate) use versions::parse as parse_version;

use crate::context::Context;
use crate::error::Fallible;
use crate::value::{IntType, Value};

const TABLES: &[&[Function]] = &[
    builtin::FUNCTIONS,
    case::FUNCTIONS,
    crypto::FUNCTIONS,
    dates::FUNCTIONS,
    decimal::FUNCTIONS,
    dicts::FUNCTIONS,
    encoding::FUNCTIONS,
    json::FUNCTIONS,
    lists::FUNCTIONS,
    numbers::FUNCTIONS,
    paths::FUNCTIONS,
    patterns::FUNCTIONS,
    pki::FUNCTIONS,
    random::FUNCTIONS,
    strings::FUNCTIONS,
    versions::FUNCTIONS,
];

type Named = (&'static str, &'static Function);

static BY_NAME: LazyLock<HashMap<&[u8], Named>> = LazyLock::new(|| {
    TABLES.iter().copied().flat_map(named).map(|entry| (entry.0.as_bytes(), entry)).collect()
});

/// The names of all functions, including Go's built-in ones.
pub fn function_names() -> impl Iterator<Item = &'static str> {
    TABLES.iter().copied().flat_map(named).map(|(name, _)| name)
}

pub(crate) fn find(name: &[u8]) -> Option<Named> {
    BY_NAME.get(name).copied()
}

pub(crate) fn method(receiver: Value<'_>, name: &[u8]) -> Option<Named> {
    let table = match receiver {
        Value::Time(_) => dates::TIME_METHODS,
        Value::Int(_, IntType::Duration) => dates::DURATION_METHODS,
        Value::Int(_, IntType::Month | IntType::Weekday) => &[STRING_METHOD],
        Value::Version(_) => versions::METHODS,
        _ => return None,
    };
    named(table).find(|(own, _)| own.as_bytes() == name)
}

const STRING_METHOD: Function =
    function("String", &[], |c, a| crate::format::to_bytes(c, a[0]).map(Value::Str));

fn named(table: &'static [Function]) -> impl Iterator<Item = Named> {
    table.iter().flat_map(|function| function.names.split(' ').map(move |name| (name, function)))
}

type Outcome<'a> = Fallible<Value<'a>>;
type Body = for<'a> fn(&'a Context<'a>, &[Value<'a>]) -> Outcome<'a>;

pub(crate) struct Function {
    /// The template function's name and its aliases, separated by spaces.
    names: &'static str,
    pub(crate) parameters: &'static [Type],
    /// The type of any further arguments.
    pub(crate) rest: Option<Type>,
    /// For `and` and `or`, the truth value that ends evaluation. The first argument that has it is the result.
    pub(crate) stops_at: Option<bool>,
    body: Body,
}

const fn function(names: &'static str, parameters: &'static [Type], body: Body) -> Function {
    Function { names, parameters, rest: None, stops_at: None, body }
}

const fn variadic(names: &'static str, parameters: &'static [Type], rest: Type, body: Body) -> Function {
    Function { rest: Some(rest), ..function(names, parameters, body) }
}

impl Function {
    pub(crate) fn parameter(&self, index: usize) -> Type {
        self.parameters.get(index).copied().or(self.rest).unwrap_or(Type::Any)
    }

    /// Calls the template function, after deducting one pass over its string arguments from the render's budget. The
    /// function deducts any further work itself.
    pub(crate) fn invoke<'a>(&self, context: &'a Context<'a>, arguments: &[Value<'a>]) -> Outcome<'a> {
        arguments.iter().try_for_each(|argument| context.scan(argument.bytes()))?;
        (self.body)(context, arguments)
    }
}

/// The Go type of a parameter.
#[derive(Clone, Copy)]
pub(crate) enum Type {
    Any,
    Bool,
    Int,
    Uint32,
    Float,
    Str,
    List,
    Dict,
    Time,
    Duration,
    Version,
    Certificate,
}

impl Type {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Any => "interface {}",
            Self::Bool => "bool",
            Self::Int => "int",
            Self::Uint32 => "uint32",
            Self::Float => "float64",
            Self::Str => "string",
            Self::List => "[]interface {}",
            Self::Dict => "map[string]interface {}",
            Self::Time => "time.Time",
            Self::Duration => "time.Duration",
            Self::Version => "*semver.Version",
            Self::Certificate => "sprig.certificate",
        }
    }

    /// Checks that an argument has this type. Go converts nothing, not even `int64` to `int`.
    pub(crate) fn accept(self, value: Value<'_>) -> Outcome<'_> {
        let got = match (self, value) {
            (Self::Any | Self::List | Self::Dict, Value::Missing) => return Ok(Value::Nil),
            (Self::Any, _) | (Self::Str, Value::Str(_)) => return Ok(value),
            (_, Value::Missing) => return Err(format!("invalid value; expected {}", self.name()).into()),
            (_, Value::Nil) => Self::Any.name(),
            _ if value.type_name() == self.name() => return Ok(value),
            _ => value.type_name(),
        };
        Err(format!("wrong type for value; expected {}; got {got}", self.name()).into())
    }
}
