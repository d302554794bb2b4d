//! Converts the result of a mutation's expression to JSON: an apply configuration or a JSON patch.
//!
//! CEL values share their parts, but JSON trees do not. Thirty levels of lists that each hold the previous one
//! twice cost almost nothing to create and would expand to gigabytes, so the tree's size and depth are limited.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use coffer_types::codec::limits::MAX_DEPTH;
use coffer_types::validation::field::go_quote;
use coffer_types::{Map, Value as Tree};

use super::limits::Memory;
use super::patches::{JSON_PATCH, OBJECT};
use super::value::{MadeObject, Object, Value};

/// The maximum memory of the JSON tree of one mutation in bytes, which equals the largest request.
pub(crate) const TREE_MEMORY: usize = 3 << 20;
/// The estimated memory of an object without its members, which is one B-tree node.
const OBJECT_SIZE: usize = 640;

/// Converts the result of an `Object{…}` expression to an apply configuration.
///
/// # Errors
/// When the value is not such an object, has no JSON form, or is too large.
pub fn apply_configuration(value: &Value<'_>) -> Result<Tree, String> {
    match made(value) {
        Some(_) => Writer::new().whole(value, Some(OBJECT)),
        None => Err(format!("unsupported return type from ApplyConfiguration expression: {value:?}")),
    }
}

/// Converts a list of `JSONPatch{…}` values, the result of a mutating policy's expression, to a JSON patch.
///
/// # Errors
/// As [`apply_configuration`].
pub fn json_patch(value: &Value<'_>) -> Result<Tree, String> {
    const NO_LIST: &str = "type mismatch: JSONPatchType.expression should evaluate to array";
    let mut writer = Writer::new();
    let operations = value.as_list().map_err(|_| NO_LIST)?.iter().map(|item| {
        let item = item.map_err(|error| error.to_string())?;
        let patch = made(&item).filter(|made| &*made.type_name == JSON_PATCH);
        let patch = patch.ok_or_else(|| format!("{NO_LIST} of JSONPatch"))?;

        writer.charge(OBJECT_SIZE)?;
        let mut operation = Tree::from([("op", ""), ("path", "")]);
        for (name, field) in &patch.fields {
            let tree = writer.whole(field, made(field).map(|made| &*made.type_name))?;
            if &**name != "from" || tree.as_str() != Some("") {
                operation.set(&[name], tree);
            }
        }
        Ok(operation)
    });
    operations.collect::<Result<_, String>>().map(Tree::Array)
}

/// Returns the object if `value` is one that an expression constructed.
fn made<'a, 'v>(value: &'a Value<'v>) -> Option<&'a MadeObject<'v>> {
    match value {
        Value::Object(Object::Made(made)) => Some(made),
        _ => None,
    }
}

/// Converts values to JSON within the size limit.
struct Writer {
    memory: Memory,
    /// The errors for objects whose type name does not match their field path, such as `Object.spec`.
    misnamed: Vec<String>,
}

impl Writer {
    fn new() -> Self {
        Self { memory: Memory::new(TREE_MEMORY), misnamed: Vec::new() }
    }

    fn charge(&mut self, bytes: usize) -> Result<(), String> {
        self.memory.charge(bytes).map_err(|_| format!("the mutation is larger than {TREE_MEMORY} bytes"))
    }

    fn whole(&mut self, value: &Value<'_>, type_name: Option<&str>) -> Result<Tree, String> {
        let tree = self.tree(value, type_name, 0)?;
        if self.misnamed.is_empty() {
            Ok(tree)
        } else {
            Err(format!("type mismatch: {}", self.misnamed.join("\n")))
        }
    }

    fn text(&mut self, text: &str) -> Result<String, String> {
        self.charge(text.len()).map(|()| text.to_owned())
    }

    /// Converts one value. `type_name` is the name that an object at this position must have, if that is checked.
    fn tree(&mut self, value: &Value<'_>, type_name: Option<&str>, depth: usize) -> Result<Tree, String> {
        if MAX_DEPTH <= depth {
            return Err(format!("the mutation is nested deeper than {MAX_DEPTH} levels"));
        }
        self.charge(size_of::<Tree>())?;
        match value {
            Value::List(list) => {
                let mut items = Vec::new();
                for item in list.iter() {
                    items.push(self.tree(&item.map_err(|error| error.to_string())?, type_name, depth + 1)?);
                }
                Ok(items.into())
            }
            Value::Map(map) => {
                self.charge(OBJECT_SIZE)?;
                let mut members = Map::new();
                for (key, member) in map.entries().map_err(|error| error.to_string())? {
                    let text =
                        key.as_text().map_err(|_| format!("map key is of type {key:?}, not string"))?;
                    members.insert(self.text(text)?, self.tree(&member, type_name, depth + 1)?);
                }
                Ok(members.into())
            }
            Value::Object(Object::Made(made)) => self.object(made, type_name, depth),
            Value::Optional(Some(inner)) => self.tree(inner, type_name, depth + 1),
            scalar => self.scalar(scalar),
        }
    }

    fn object(
        &mut self,
        made: &MadeObject<'_>,
        type_name: Option<&str>,
        depth: usize,
    ) -> Result<Tree, String> {
        self.charge(OBJECT_SIZE)?;
        if let Some(expected) = type_name.filter(|expected| **expected != *made.type_name) {
            let found = go_quote(&made.type_name);
            let expected = go_quote(expected);
            let fault = self.text(&format!(
                "unexpected type name {found}, expected {expected}, which matches field name path from root Object type"
            ))?;
            self.misnamed.push(fault);
        }

        let mut members = Map::new();
        for (name, field) in &made.fields {
            let inner = type_name.map(|outer| format!("{outer}.{name}"));
            self.charge(inner.as_ref().map_or(0, String::len))?;
            let tree = match field {
                // Upstream converts an empty list in a field to nil.
                Value::List(list) if list.is_empty() => Tree::Null,
                _ => self.tree(field, inner.as_deref(), depth + 1)?,
            };
            members.insert(self.text(name)?, tree);
        }
        Ok(members.into())
    }

    fn scalar(&mut self, value: &Value<'_>) -> Result<Tree, String> {
        /// The largest magnitude up to which a float can represent every integer.
        const EXACT: f64 = (1_u64 << 53) as f64;
        Ok(match value {
            Value::Null | Value::Optional(None) => Tree::Null,
            Value::Bool(flag) => Tree::Bool(*flag),
            Value::Int(number) => Tree::Int(*number),
            Value::Uint(number) => i64::try_from(*number).map_or(Tree::Float(*number as f64), Tree::Int),
            // JSON does not distinguish 2.0 from 2.
            Value::Double(number) if number.fract() == 0.0 && number.abs() <= EXACT => {
                Tree::Int(*number as i64)
            }
            Value::Double(number) if number.is_finite() => Tree::Float(*number),
            Value::String(text) => self.text(text)?.into(),
            Value::Bytes(bytes) => {
                self.charge(bytes.len().div_ceil(3) * 4)?;
                STANDARD.encode(&**bytes).into()
            }
            Value::Timestamp(instant) => instant.rfc3339().into(),
            Value::Duration(nanoseconds) => super::standard::seconds(*nanoseconds).into(),
            other => return Err(format!("a value of type {other:?} has no form in JSON")),
        })
    }
}
