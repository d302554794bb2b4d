//! The types of the tables that describe every built-in kind, and the lookup of a kind.
//!
//! The tables themselves are data, generated from what k8s.io/api publishes
//! (`peers/go/schema`).

use std::fmt;

// One line per field reads better than what rustfmt makes of it.
#[rustfmt::skip]
mod generated;

/// Returns the schema of a built-in kind, or `None` for any other kind.
pub fn lookup(group: &str, version: &str, kind: &str) -> Option<&'static Kind> {
    let key = (group, version, kind);
    let kinds = generated::KINDS;
    let index = kinds.binary_search_by(|one| (one.group, one.version, one.kind).cmp(&key)).ok()?;
    Some(&kinds[index])
}

/// Every kind, ordered by group, version and kind.
pub fn kinds() -> &'static [Kind] {
    generated::KINDS
}

/// A built-in kind: its name, and the schema of its objects.
#[derive(Debug)]
pub struct Kind {
    /// API group; "" is the core group.
    pub group: &'static str,
    /// Version, such as `v1`.
    pub version: &'static str,
    /// Kind, such as `Secret`.
    pub kind: &'static str,
    /// The schema of the kind's objects.
    pub message: &'static Message,
}

impl Kind {
    /// Returns the schema of the items, if this is a list kind such as `SecretList`.
    pub fn item(&self) -> Option<&'static Message> {
        match self.message.field("items")?.shape {
            Shape::List(Type::Message(item)) => Some(item),
            _ => None,
        }
    }

    /// Returns the `apiVersion`: `group/version`, or only the version for the core group.
    pub fn api_version(&self) -> String {
        crate::meta::api_version(self.group, self.version)
    }
}

/// The schema of one Go struct, which is also a protobuf message.
pub struct Message {
    /// Go's name, such as `k8s.io/api/core/v1.Secret`.
    pub name: &'static str,
    /// Whether the type is marked `structType=atomic`, so that field management always owns it as a whole.
    pub atomic: bool,
    /// The fields, in the order in which JSON prints them.
    pub fields: &'static [Field],
    /// Positions in `fields` in ascending order of field numbers: protobuf's order.
    pub wire: &'static [u8],
}

impl Message {
    /// Finds a field by its JSON name, including the fields of inlined structs.
    pub fn field(&self, json: &str) -> Option<&'static Field> {
        self.fields.iter().find_map(|field| match field.inlined() {
            Some(message) => message.field(json),
            None => (field.json == json).then_some(field),
        })
    }

    /// Returns the index in `fields` of the field with this protobuf number.
    pub fn numbered(&self, number: u32) -> Option<usize> {
        let found = self.wire.binary_search_by_key(&number, |&index| self.fields[usize::from(index)].number);
        found.ok().map(|position| usize::from(self.wire[position]))
    }

    /// Returns the Go name without its package, such as `Secret`.
    pub fn go_name(&self) -> &'static str {
        self.name.rsplit('.').next().unwrap_or(self.name)
    }
}

impl fmt::Debug for Message {
    // Messages contain themselves (JSONSchemaProps), so only the name is printed.
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(self.name)
    }
}

/// One field of a struct.
#[derive(Debug)]
pub struct Field {
    /// Name in JSON; "" for an inlined struct.
    pub json: &'static str,
    /// Field number in protobuf; 0 for a field that only JSON has (`kind`, `apiVersion`).
    pub number: u32,
    /// What the field holds.
    pub shape: Shape,
    /// The field's Go type without pointers, as Go's JSON errors print it.
    pub go: &'static str,
    /// Whether absence and the zero value differ (a Go pointer).
    pub optional: bool,
    /// Whether JSON leaves the zero value out (`omitempty` where Go heeds it, or `omitzero`).
    pub omit_empty: bool,
    /// Whether the OpenAPI schema lists the field as required.
    pub required: bool,
    /// The allowed values of the field or its items, if it is an enum.
    pub values: &'static [&'static str],
    /// How patches and field management treat the field.
    pub patch: Patch,
}

impl Field {
    /// Returns the field's struct if it is inlined, so that its members appear directly in the parent's JSON.
    pub fn inlined(&self) -> Option<&'static Message> {
        match self.shape {
            Shape::One(Type::Message(message)) if self.json.is_empty() => Some(message),
            _ => None,
        }
    }
}

/// Whether a field holds one value, a list or a map, and of which type.
#[derive(Debug, Clone, Copy)]
pub enum Shape {
    /// A single value.
    One(Type),
    /// A list of values.
    List(Type),
    /// A map from strings to values.
    Map(Type),
}

/// The type of one value.
#[derive(Debug, Clone, Copy)]
pub enum Type {
    /// A UTF-8 string.
    String,
    /// Binary data, base64 in JSON.
    Bytes,
    /// A 32-bit signed integer.
    Int32,
    /// A 64-bit signed integer.
    Int64,
    /// A 64-bit float.
    Double,
    /// Boolean.
    Bool,
    /// `metav1.Time`: seconds and nanos in protobuf, RFC 3339 in JSON.
    Time,
    /// `metav1.MicroTime`: like [`Type::Time`], with a precision of microseconds.
    MicroTime,
    /// `intstr.IntOrString`: a 32-bit integer or a string.
    IntOrString,
    /// `resource.Quantity`: a string in JSON, and a message that wraps the string in protobuf.
    Quantity,
    /// `metav1.FieldsV1`: embedded JSON, whose keys are ordered as field management orders them.
    FieldsV1,
    /// The type `JSON` of apiextensions: any embedded JSON.
    RawJson,
    /// `runtime.RawExtension`: an embedded object.
    RawExtension,
    /// A list of strings, such as `ExtraValue`, that protobuf wraps in a message as its field 1.
    StringList,
    /// Any JSON, in fields that protobuf does not have.
    Any,
    /// A union of a message and one alternative, such as apiextensions' `JSONSchemaPropsOrBool`.
    Either(Union, &'static Message),
    /// Another message.
    Message(&'static Message),
}

/// The alternative that a [`Type::Either`] allows instead of its message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Union {
    /// The value may be a boolean instead of the message.
    Bool,
    /// The value may be a list of such messages instead of one.
    List,
    /// The value may be a list of strings instead of the message.
    Strings,
}

/// How patches and field management treat a field.
#[derive(Debug, Clone, Copy, Default)]
pub struct Patch {
    /// Strategic merge patch merges the list or map instead of replacing it.
    pub merge: bool,
    /// Strategic merge patch keeps only the keys named by `$retainKeys`.
    pub retain_keys: bool,
    /// The key by which strategic merge patch pairs the items; "" for primitives.
    pub merge_key: &'static str,
    /// The `listType` marker, by which field management identifies the list's items.
    pub list: ListType,
    /// Whether the field has an explicit `listType` marker. A list without one is atomic.
    pub listed: bool,
    /// The key fields of a list whose `listType` is `map`.
    pub list_keys: &'static [&'static str],
    /// Whether the field is marked `mapType=atomic` or `structType=atomic`, so that it is owned as a whole.
    pub atomic: bool,
    /// The JSON of the field's `+default` marker, or "" if it has none.
    pub default: &'static str,
}

impl Patch {
    /// The settings of a field for which upstream declares no patch strategy, list type or default.
    pub const NONE: Self = Self {
        merge: false,
        retain_keys: false,
        merge_key: "",
        list: ListType::Atomic,
        listed: false,
        list_keys: &[],
        atomic: false,
        default: "",
    };
}

/// How field management identifies a list's items: `x-kubernetes-list-type`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum ListType {
    /// The list is owned as a whole. This is the default.
    #[default]
    Atomic,
    /// A set of scalars.
    Set,
    /// A map keyed by `list_keys`.
    Map,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn kinds_are_found_and_ordered() {
        assert!(kinds().is_sorted_by_key(|kind| (kind.group, kind.version, kind.kind)));
        let secret = lookup("", "v1", "Secret").expect("built in");
        assert_eq!(secret.message.go_name(), "Secret");
        assert_eq!(secret.message.field("data").map(|field| field.number), Some(2));
        assert!(lookup("", "v2", "Secret").is_none());
        let list = lookup("", "v1", "SecretList").and_then(Kind::item).expect("a list");
        assert!(std::ptr::eq(list, secret.message));
    }

    #[test]
    fn inlined_fields_are_found() {
        let volume = lookup("", "v1", "Pod")
            .and_then(|pod| match pod.message.field("spec")?.shape {
                Shape::One(Type::Message(spec)) => spec.field("volumes"),
                _ => None,
            })
            .expect("pods have volumes");
        assert_eq!(volume.patch.merge_key, "name");
        assert!(volume.patch.retain_keys);
        let Shape::List(Type::Message(volume)) = volume.shape else { panic!("a list of messages") };
        assert_eq!(volume.field("secret").map(|field| field.number), Some(6));
    }
}
