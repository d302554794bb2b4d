//! Merges an apply configuration into an object without tracking ownership, as a MutatingAdmissionPolicy does.

use super::merge::merge;
use super::shape::{AtomKind, Items, Node, Schema};
use super::typed::{Duplicates, TypeErrors, validate};
use crate::Value;

/// The reason that a configuration was not merged, with upstream's message.
#[derive(Debug, thiserror::Error)]
pub enum OverlayError {
    /// The configuration does not fit the schema.
    #[error("failed to convert patch object to typed object: {0}")]
    Configuration(TypeErrors),
    /// The configuration sets atomic values at these paths, which would replace what the client wrote there.
    #[error("invalid ApplyConfiguration: may not mutate atomic arrays, maps or structs: {}", .0.join(", "))]
    Atomic(Vec<String>),
    /// The object does not fit the schema.
    #[error("failed to convert original object to typed object: {0}")]
    Object(TypeErrors),
    /// A list of the configuration cannot be merged with that of the object.
    #[error("failed to merge patch: {0}")]
    Merge(TypeErrors),
}

/// Merges a partial object into `object` by the rules of server-side apply, as a mutating admission policy does. Both
/// have binary data as base64 strings. Nothing is removed, and no owner changes.
pub fn overlay(schema: Schema<'_>, object: Value, configuration: &Value) -> Result<Value, OverlayError> {
    validate(schema, configuration, Duplicates::Refused).map_err(OverlayError::Configuration)?;
    let mut atomic = Vec::new();
    find_atomic(Node::root(schema), configuration, "", &mut atomic);
    if !atomic.is_empty() {
        return Err(OverlayError::Atomic(atomic));
    }
    validate(schema, &object, Duplicates::Allowed).map_err(OverlayError::Object)?;
    merge(schema, object, configuration).map_err(OverlayError::Merge)
}

/// Appends the paths of the atomic lists and maps in `value` to `found`. As upstream, only declared fields are
/// searched.
fn find_atomic(node: Node<'_>, value: &Value, path: &str, found: &mut Vec<String>) {
    match (node.atom().deduced(Some(value)).kind(), value) {
        (AtomKind::Map(map), Value::Object(members)) => {
            if map.atomic {
                found.push(path.to_owned());
            }
            for (name, member) in members {
                if let Some(field) = map.field(name) {
                    find_atomic(field, member, &format!("{path}.{name}"), found);
                }
            }
        }
        (AtomKind::List(list), Value::Array(items)) => {
            if matches!(list.items, Items::Atomic) {
                found.push(path.to_owned());
            }
            for (index, item) in items.iter().enumerate() {
                find_atomic(list.item, item, &format!("{path}[{index}]"), found);
            }
        }
        _ => {}
    }
}
