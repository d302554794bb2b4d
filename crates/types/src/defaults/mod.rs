//! Upstream's defaults for the fields that a client omits.
//!
//! Defaults belong to messages, and one walk over an object's schema applies them. A container therefore gets the
//! same defaults in a Pod as in a Deployment's template. As upstream, a message's rule runs before the rules of the
//! messages nested in it. `tests/golden/kinds` tests the result against the Go code.

mod core;
mod others;

use crate::schema::{Field, Message, Shape, Type};
use crate::{Map, Value};

/// Applies upstream's defaults to `object`, whose schema is `message`, and to everything nested in it.
pub fn apply(message: &'static Message, object: &mut Value) {
    let Some(members) = object.as_object_mut() else { return };
    rule(message.name, members);
    for field in message.fields {
        if let Some(inlined) = field.inlined() {
            apply(inlined, object);
            continue;
        }
        let Some(members) = object.as_object_mut() else { return };
        apply_marker_default(field, members);
        let Some(value) = members.get_mut(field.json) else { continue };
        match field.shape {
            Shape::One(Type::Message(inner)) => apply(inner, value),
            Shape::List(Type::Message(inner)) => {
                for item in value.as_array_mut().into_iter().flatten() {
                    apply(inner, item);
                }
            }
            Shape::Map(Type::Message(inner)) => {
                for item in value.as_object_mut().into_iter().flat_map(|map| map.values_mut()) {
                    apply(inner, item);
                }
            }
            _ => {}
        }
    }
}

/// The field of a StatefulSet's spec whose items upstream always shows with [`CLAIM_TYPE`], which protobuf does not
/// store.
pub(crate) const CLAIM_TEMPLATES: &str = "volumeClaimTemplates";
/// The `apiVersion` and `kind` of those items.
pub(crate) const CLAIM_TYPE: (&str, &str) = ("v1", "PersistentVolumeClaim");

/// Gives the [`CLAIM_TEMPLATES`] in `spec` their type, if it has any.
pub(crate) fn type_claim_templates(spec: &mut Map) {
    for claim in items_mut(spec, CLAIM_TEMPLATES) {
        claim.insert("apiVersion".to_owned(), CLAIM_TYPE.0.into());
        claim.insert("kind".to_owned(), CLAIM_TYPE.1.into());
    }
}

/// Applies the default that a `+default` comment in upstream's Go source declares for a field, if there is one.
fn apply_marker_default(field: &Field, members: &mut Map) {
    let value = match field.patch.default {
        "" => return,
        // A zero default changes nothing, unless the field is a pointer in Go.
        "\"\"" | "0" | "false" if !field.optional => return,
        text if text.starts_with('"') => Value::from(text.trim_matches('"')),
        "false" => Value::Bool(false),
        "true" => Value::Bool(true),
        number => match number.parse::<i64>() {
            Ok(number) => Value::Int(number),
            Err(_) => return,
        },
    };
    if field.optional {
        set_absent(members, field.json, value);
    } else {
        set_default(members, field.json, value);
    }
}

/// Applies the defaults that upstream's defaulting functions set in the API struct `name`, as opposed to those that
/// `+default` comments declare.
fn rule(name: &str, members: &mut Map) {
    if name == "k8s.io/kube-aggregator/pkg/apis/apiregistration/v1.ServiceReference" {
        return set_absent(members, "port", 443);
    }
    let Some(name) = name.strip_prefix("k8s.io/api/") else { return };
    match name.split_once("/v") {
        Some(("core", kind)) => core::rule(kind.split_once('.').map_or("", |(_, kind)| kind), members),
        Some(_) => others::rule(name, members),
        None => {}
    }
}

/// Sets a field if it is absent or zero. This suits fields that are not pointers in Go.
pub(crate) fn set_default(object: &mut Map, field: &str, value: impl Into<Value>) {
    let absent = match object.get(field) {
        None | Some(Value::Null | Value::Int(0)) => true,
        Some(Value::String(text)) => text.is_empty(),
        Some(_) => false,
    };
    if absent {
        object.insert(field.to_owned(), value.into());
    }
}

/// Sets a field only if it is absent. This suits pointers in Go, for which zero is an explicit value.
pub(crate) fn set_absent(object: &mut Map, field: &str, value: impl Into<Value>) {
    if object.get(field).is_none_or(Value::is_null) {
        object.insert(field.to_owned(), value.into());
    }
}

/// Returns the object in a field, and creates it if the field is absent.
fn object_in<'a>(object: &'a mut Map, field: &str) -> Option<&'a mut Map> {
    set_absent(object, field, Value::object());
    object.get_mut(field).and_then(Value::as_object_mut)
}

/// Returns the string in a field, or "".
fn text<'a>(object: &'a Map, field: &str) -> &'a str {
    object.get(field).and_then(Value::as_str).unwrap_or_default()
}

/// Whether a list or map is absent or empty.
fn is_empty(object: &Map, field: &str) -> bool {
    match object.get(field) {
        Some(Value::Array(items)) => items.is_empty(),
        Some(Value::Object(members)) => members.is_empty(),
        _ => true,
    }
}

fn is_set(object: &Map, field: &str) -> bool {
    object.get(field).is_some_and(|value| !value.is_null())
}

fn items_mut<'a>(object: &'a mut Map, field: &str) -> impl Iterator<Item = &'a mut Map> {
    let items = object.get_mut(field).and_then(Value::as_array_mut);
    items.into_iter().flatten().filter_map(Value::as_object_mut)
}
