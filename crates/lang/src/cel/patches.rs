//! The types that the expressions of mutations construct: `JSONPatch{…}` and `Object{…}`.

use super::types::Type;

/// The type of a mutation's `JSONPatch{…}`.
pub const JSON_PATCH: &str = "JSONPatch";
/// The type of a mutation's `Object{…}`; those of its fields are called `Object.spec` and so on.
pub const OBJECT: &str = "Object";

/// Whether `name` is `JSONPatch`, `Object`, or the type of a field inside `Object`.
pub(crate) fn is_patch_type(name: &str) -> bool {
    name == JSON_PATCH || name == OBJECT || name.starts_with("Object.")
}

/// Returns the type of a field of `JSONPatch`, or `dyn` for any field of an `Object` type.
pub(crate) fn patch_field(type_name: &str, field: &str) -> Option<Type> {
    if type_name != JSON_PATCH {
        return Some(Type::Dyn);
    }
    match field {
        "op" | "path" | "from" => Some(Type::String),
        "value" => Some(Type::Dyn),
        _ => None,
    }
}
