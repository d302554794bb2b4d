//! Evaluates attributes: a variable or other value, followed by field selections and indexes.

use super::evaluate::{Evaluator, Slot, absorb};
use super::node::{Attribute, Base, Key, Node, Qualifier};
use crate::cel::error::Error;
use crate::cel::patches::JSON_PATCH;
use crate::cel::value::{Object, Text, Value};

impl Attribute {
    pub(crate) fn is_conditional(&self) -> bool {
        matches!(self.base, Base::Conditional(_))
    }
}

impl<'v> Evaluator<'v, '_, '_> {
    /// Evaluates a value with its field selections and indexes, such as `a.b[0]`. It charges the cost of each selection
    /// and index, but the caller charges that of `a`.
    pub(crate) fn attribute(&mut self, attribute: &'v Attribute) -> Result<Value<'v>, Error> {
        let base = self.base(&attribute.base)?;
        if attribute.qualifiers.is_empty() {
            return Ok(base);
        }
        self.qualify(base, &attribute.qualifiers)
    }

    fn base(&mut self, base: &'v Base) -> Result<Value<'v>, Error> {
        match base {
            Base::Variable(slot, name) => self.variable(*slot, name),
            Base::Field { slot, name, optional } => {
                let result = absorb(self.variable(*slot, name))?;
                self.spend(1)?;
                result.map(|value| if *optional { Value::some(value) } else { value })
            }
            Base::Local(slot) => self.local(*slot),
            Base::Operand(node) => self.evaluate(node),
            Base::Conditional(nodes) => {
                let [condition, yes, no] = &**nodes;
                match self.evaluate(condition)? {
                    Value::Bool(true) => self.evaluate_without_base_cost(yes),
                    Value::Bool(false) => self.evaluate_without_base_cost(no),
                    _ => Err(Error::no_such_overload()),
                }
            }
        }
    }

    fn variable(&mut self, slot: usize, name: &str) -> Result<Value<'v>, Error> {
        let found = self.variables.get(slot, &mut self.memory)?;
        found.ok_or_else(|| Error::new(format!("no such attribute(s): {name}")))
    }

    /// Evaluates a node. If it is a path such as `a.b[0]`, the cost of reading `a` is not charged, as upstream.
    fn evaluate_without_base_cost(&mut self, node: &'v Node) -> Result<Value<'v>, Error> {
        match node {
            Node::Attribute(attribute) => self.attribute(attribute),
            other => self.evaluate(other),
        }
    }

    /// Reads a variable of a comprehension. A lazily bound one is evaluated on first use.
    fn local(&mut self, slot: usize) -> Result<Value<'v>, Error> {
        match &self.locals[slot] {
            Slot::Value(value) => return Ok(value.clone()),
            Slot::Error(error) => return Err(error.clone()),
            Slot::Empty => return Err(Error::new("no such attribute(s)")),
            Slot::Lazy(_) => {}
        }

        let Slot::Lazy(node) = std::mem::replace(&mut self.locals[slot], Slot::Empty) else {
            return Err(Error::new("no such attribute(s)"));
        };
        let result = absorb(self.evaluate(node))?;
        self.locals[slot] = match &result {
            Ok(value) => Slot::Value(value.clone()),
            Err(error) => Slot::Error(error.clone()),
        };
        result
    }

    /// Applies field selections and indexes to `base` in order. After the first optional one (`.?` or `[?]`), a missing
    /// key yields an empty optional.
    fn qualify(&mut self, base: Value<'v>, qualifiers: &'v [Qualifier]) -> Result<Value<'v>, Error> {
        let mut optional = false;
        let mut value = match base {
            Value::Optional(None) => return Ok(Value::Optional(None)),
            Value::Optional(Some(inner)) => {
                optional = true;
                (*inner).clone()
            }
            other => other,
        };

        for qualifier in qualifiers {
            optional |= qualifier.optional;
            let found = self.look_up(&value, &qualifier.key, optional);
            match found {
                Ok(Some(found)) => {
                    self.spend(1)?;
                    value = found;
                }
                Ok(None) => return Ok(Value::Optional(None)),
                Err(error) => {
                    if !optional && !error.ends_evaluation() {
                        self.spend(1)?;
                    }
                    return Err(error);
                }
            }
        }
        Ok(if optional { Value::some(value) } else { value })
    }

    /// Returns the field or element `key` of `value`. A missing one is an error unless `optional` is set.
    fn look_up(
        &mut self,
        value: &Value<'v>,
        key: &'v Key,
        optional: bool,
    ) -> Result<Option<Value<'v>>, Error> {
        match key {
            Key::Constant(key) => find(value, key, optional),
            Key::Dynamic(node) => {
                let key = self.evaluate_without_base_cost(node)?;
                match key {
                    Value::Bool(_) | Value::Int(_) | Value::Uint(_) | Value::Double(_) | Value::String(_) => {
                    }
                    Value::Bytes(_) => return Err(Error::new("invalid qualifier type: types.Bytes")),
                    Value::Null => return Err(Error::new("invalid qualifier type: types.Null")),
                    Value::Duration(_) => return Err(Error::new("invalid qualifier type: types.Duration")),
                    Value::Timestamp(_) => return Err(Error::new("invalid qualifier type: types.Timestamp")),
                    Value::List(_) => return Err(Error::new("invalid qualifier type: *types.baseList")),
                    Value::Map(_) => return Err(Error::new("invalid qualifier type: *types.baseMap")),
                    _ => return Err(Error::new("invalid qualifier type: ref.Val")),
                }
                find(value, &key, optional)
            }
        }
    }

    /// Evaluates `has(a.b.c)`: whether the last field of the path is present.
    pub(crate) fn has(&mut self, attribute: &'v Attribute) -> Result<bool, Error> {
        let mut value = self.base(&attribute.base)?;
        // An attribute without qualifiers is a field that is its own variable, and was just read.
        let Some((last, before)) = attribute.qualifiers.split_last() else { return Ok(true) };

        // The last field is optional only if the base is an optional, or an earlier qualifier is `.?`.
        let mut optional = false;
        let unwrap = matches!(value, Value::Optional(_)) || before.iter().any(|qualifier| qualifier.optional);
        if !before.is_empty() {
            value = self.qualify(value, before)?;
        }
        if unwrap && let Value::Optional(inner) = &value {
            match inner.clone() {
                None => return Ok(false),
                Some(inner) => {
                    optional = true;
                    value = (*inner).clone();
                }
            }
        }

        let Key::Constant(key) = &last.key else { return Ok(false) };
        let present = has_member(&value, key);
        if !optional || present.as_ref().is_ok_and(|present| *present) || present.is_err() {
            self.spend(1)?;
        }
        present
    }
}

fn has_member(value: &Value<'_>, key: &Value<'_>) -> Result<bool, Error> {
    match (value, key) {
        (Value::Map(map), key) => Ok(map.contains(key)),
        (Value::Object(object), Value::String(name)) => Ok(object.has(name)),
        (Value::List(_), Value::String(_)) => Err(Error::new("unsupported index type 'string' in list")),
        _ => Ok(false),
    }
}

/// Looks up an evaluated `key` in `value`. A missing one is an error unless `optional` is set.
fn find<'v>(value: &Value<'v>, key: &Value<'_>, optional: bool) -> Result<Option<Value<'v>>, Error> {
    let found = match value {
        Value::Map(map) => map.get(key)?,
        Value::Object(Object::Tree { members, schema }) => match key {
            Value::String(name) => Object::Tree { members, schema }.field(name)?,
            _ => return Err(Error::no_such_overload()),
        },
        Value::Object(Object::Made(made)) => match key {
            Value::String(name) => {
                let found = made.fields.iter().find(|(field, _)| **field == **name);
                match found {
                    Some((_, value)) => Some(value.clone()),
                    None if optional => None,
                    // A field that was not set has Go's zero value.
                    None if *made.type_name == *JSON_PATCH && **name != *"value" => {
                        Some(Value::String(Text::Borrowed("")))
                    }
                    None => Some(Value::Null),
                }
            }
            _ => return Err(Error::no_such_overload()),
        },
        Value::List(list) => {
            let index = list_index(key)?;
            match usize::try_from(index).ok().filter(|index| *index < list.len()) {
                Some(index) => Some(list.get(index)?),
                None if optional => None,
                None => return Err(Error::new(format!("index out of bounds: {}", key.in_messages()))),
            }
        }
        _ => None,
    };
    match found {
        None if !optional => Err(Error::no_such_key(key)),
        found => Ok(found),
    }
}

fn list_index(key: &Value<'_>) -> Result<i64, Error> {
    match key {
        Value::Int(index) => Ok(*index),
        Value::Uint(index) => {
            i64::try_from(*index).map_err(|_| Error::new(format!("unsupported index value {index} in list")))
        }
        Value::Double(index) if index.fract() == 0.0 && index.abs() < 9_223_372_036_854_775_808.0 => {
            Ok(*index as i64)
        }
        Value::Double(_) => Err(Error::new(format!("unsupported index value {} in list", key.in_messages()))),
        other => Err(Error::new(format!("unsupported index type '{}' in list", other.type_of().name()))),
    }
}
