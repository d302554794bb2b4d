//! The function libraries that Kubernetes adds to CEL's standard one, each in its own file.
//!
//! [`kubernetes`] returns those of every environment in 1.37, and [`mutation`] the additional one for
//! mutations. [`costs::KUBERNETES`] has the costs of their calls.

mod addresses;
pub mod authorizer;
mod cidr;
pub mod costs;
mod extended_lists;
mod format_string;
mod formats;
mod ip;
mod json_patch;
mod lists;
pub mod quantity;
mod regex;
pub mod semver;
mod sets;
mod strings;
mod two_variables;
pub mod url;
mod urls;

use super::error::Error;
use super::functions::{Context, Library};
use super::types::Type;
use super::value::{List, Value};

pub use addresses::{Cidr, Ip};
pub use formats::Format;

/// Returns the libraries that every Kubernetes 1.37 environment has in addition to the standard one.
pub fn kubernetes() -> Vec<Library> {
    vec![
        urls::library(),
        regex::library(),
        authorizer::library(),
        quantity::library(),
        strings::library(),
        sets::library(),
        ip::library(),
        cidr::library(),
        formats::library(),
        two_variables::library(),
        semver::library(),
        extended_lists::library(),
        lists::library(),
    ]
}

/// Returns the library with `jsonpatch.escapeKey`, which only the mutations of a MutatingAdmissionPolicy can use.
pub fn mutation() -> Library {
    json_patch::library()
}

/// The types whose values can be ordered, each with its name in overload IDs.
const COMPARABLE: [(&str, Type); 8] = [
    ("int", Type::Int),
    ("uint", Type::Uint),
    ("double", Type::Double),
    ("bool", Type::Bool),
    ("duration", Type::Duration),
    ("timestamp", Type::Timestamp),
    ("string", Type::String),
    ("bytes", Type::Bytes),
];

/// Whether the value has an order.
fn is_comparable(value: &Value<'_>) -> bool {
    matches!(
        value,
        Value::Int(_)
            | Value::Uint(_)
            | Value::Double(_)
            | Value::Bool(_)
            | Value::Duration(_)
            | Value::Timestamp(_)
            | Value::String(_)
            | Value::Bytes(_)
    )
}

/// Wraps a new string as a value, and charges its size against the memory limit.
fn charged_string<'v>(context: &mut Context<'_>, text: String) -> Result<Value<'v>, Error> {
    context.charge(text.len())?;
    Ok(Value::string(text))
}

/// Wraps a new list as a value, and charges its size against the memory limit.
fn charged_list<'v>(context: &mut Context<'_>, items: Vec<Value<'v>>) -> Result<Value<'v>, Error> {
    context.charge(items.len().saturating_mul(size_of::<Value<'_>>()))?;
    Ok(Value::List(List::new(items)))
}
