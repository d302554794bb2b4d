//! Checks a value against its schema, and collects the paths that it sets.

use std::collections::BTreeSet;
use std::fmt;

use crate::fields::element::{PathElement, path_text};
use crate::fields::set::Set;
use crate::fields::shape::{AtomKind, Items, ListShape, MapShape, Node, ScalarType, Schema};
use crate::{Map, Value};

/// The ways in which a value violates its schema, as paths and messages. The messages name types, and quote no
/// value except a list item's key.
#[derive(Debug, Clone, PartialEq, Eq, Default, thiserror::Error)]
pub struct TypeErrors(Vec<(String, String)>);

impl TypeErrors {
    pub(crate) fn one(path: &[PathElement], text: impl Into<String>) -> Self {
        Self(vec![(path_text(path), text.into())])
    }

    fn push(&mut self, path: &[PathElement], text: impl Into<String>) {
        self.0.push((path_text(path), text.into()));
    }
}

/// Prints a single error alone, and several on separate lines, as upstream does.
impl fmt::Display for TypeErrors {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let write = |formatter: &mut fmt::Formatter<'_>, (path, text): &(String, String)| {
            if path.is_empty() { formatter.write_str(text) } else { write!(formatter, "{path}: {text}") }
        };
        if let [only] = self.0.as_slice() {
            return write(formatter, only);
        }
        formatter.write_str("errors:")?;
        for error in &self.0 {
            formatter.write_str("\n  ")?;
            write(formatter, error)?;
        }
        Ok(())
    }
}

/// Whether sets and keyed lists may hold an item twice.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Duplicates {
    /// Duplicates are accepted. A stored object may have them from before its list was keyed.
    Allowed,
    /// Duplicates are an error, as in an applied configuration.
    Refused,
}

/// Checks that `object`, a tree in JSON form, matches `schema`.
pub fn validate(schema: Schema<'_>, object: &Value, duplicates: Duplicates) -> Result<(), TypeErrors> {
    let mut validator = Validator { duplicates, path: Vec::new(), errors: TypeErrors::default() };
    validator.validate(Node::root(schema), object);
    if validator.errors.0.is_empty() { Ok(()) } else { Err(validator.errors) }
}

struct Validator {
    duplicates: Duplicates,
    path: Vec<PathElement>,
    errors: TypeErrors,
}

impl Validator {
    fn validate(&mut self, node: Node<'_>, value: &Value) {
        match (node.atom().deduced(Some(value)).kind(), value) {
            (AtomKind::Scalar(_), Value::Null) => {}
            (AtomKind::Scalar(scalar), value) => self.scalar(scalar, value),
            (AtomKind::List(_) | AtomKind::Map(_), Value::Null) => {}
            (AtomKind::List(list), Value::Array(items)) => self.items(&list, items),
            (AtomKind::Map(map), Value::Object(members)) => self.members(&map, members),
            (AtomKind::List(_), other) => self.wrong("list", other),
            (AtomKind::Map(_), other) => self.wrong("map", other),
        }
    }

    fn wrong(&mut self, expected: &str, value: &Value) {
        self.errors.push(&self.path, format!("expected {expected}, got {}", go_type(value)));
    }

    fn scalar(&mut self, scalar: ScalarType, value: &Value) {
        let (expected, fits) = match scalar {
            ScalarType::Numeric => {
                ("numeric (int or float)", matches!(value, Value::Int(_) | Value::Float(_)))
            }
            ScalarType::String => ("string", matches!(value, Value::String(_) | Value::Bytes(_))),
            ScalarType::Boolean => ("boolean", matches!(value, Value::Bool(_))),
            ScalarType::Any => ("any scalar", !matches!(value, Value::Array(_) | Value::Object(_))),
        };
        if !fits {
            self.wrong(expected, value);
        }
    }

    fn items(&mut self, list: &ListShape<'_>, items: &[Value]) {
        let mut seen = BTreeSet::new();
        for (index, item) in items.iter().enumerate() {
            let element = if matches!(list.items, Items::Atomic) {
                PathElement::Index(i64::try_from(index).unwrap_or(i64::MAX))
            } else {
                match list.identity(item) {
                    Ok(element) => element,
                    Err(text) => {
                        // An item without a key has no path, so the error is reported at its list.
                        self.errors.push(&self.path, format!("element {index}: {text}"));
                        return;
                    }
                }
            };
            if self.duplicates == Duplicates::Refused && !seen.insert(element.clone()) {
                self.errors.push(&self.path, format!("duplicate entries for key {element}"));
            }
            self.path.push(element);
            self.validate(list.item, item);
            self.path.pop();
        }
    }

    fn members(&mut self, map: &MapShape<'_>, members: &Map) {
        for (name, member) in members {
            self.path.push(PathElement::field(name));
            let known = map.field(name).or_else(|| map.element());
            match known {
                Some(node) => self.validate(node, member),
                None => self.errors.push(&self.path, "field not declared in schema"),
            }
            self.path.pop();
            if known.is_none() {
                return;
            }
        }
    }
}

/// Returns the Go type of a decoded value. Errors show it where upstream shows the value, which may be secret.
fn go_type(value: &Value) -> &'static str {
    match value {
        Value::Null => "nil",
        Value::Bool(_) => "bool",
        Value::Int(_) | Value::Float(_) => "float64",
        Value::String(_) | Value::Bytes(_) => "string",
        Value::Array(_) => "[]interface {}",
        Value::Object(_) => "map[string]interface {}",
    }
}

/// Returns the paths that `object`, a valid tree in JSON form, sets. They are what its applier comes to own.
pub(crate) fn field_set(schema: Schema<'_>, object: &Value) -> Set {
    let mut collector = Collector { path: Vec::new(), set: Set::default() };
    collector.collect(Node::root(schema), object);
    collector.set
}

struct Collector {
    path: Vec<PathElement>,
    set: Set,
}

impl Collector {
    fn collect(&mut self, node: Node<'_>, value: &Value) {
        match (node.atom().deduced(Some(value)).kind(), value) {
            (AtomKind::Scalar(_), _) => self.set.insert(&self.path),
            (AtomKind::List(list), _) if matches!(list.items, Items::Atomic) => self.set.insert(&self.path),
            (AtomKind::List(list), Value::Array(items)) => self.items(&list, items),
            (AtomKind::Map(map), _) if map.atomic => self.set.insert(&self.path),
            (AtomKind::Map(map), Value::Object(members)) => {
                for (name, member) in members {
                    self.path.push(PathElement::field(name));
                    self.collect(map.member(name), member);
                    let is_empty_value = match member {
                        Value::Null => true,
                        Value::Object(members) => members.is_empty(),
                        _ => false,
                    };
                    if is_empty_value || map.field(name).is_none() {
                        self.set.insert(&self.path);
                    }
                    self.path.pop();
                }
            }
            (AtomKind::List(_) | AtomKind::Map(_), _) => {}
        }
    }

    fn items(&mut self, list: &ListShape<'_>, items: &[Value]) {
        let identified: Vec<_> =
            items.iter().filter_map(|item| Some((list.identity(item).ok()?, item))).collect();
        let mut seen = BTreeSet::new();
        let mut duplicated = BTreeSet::new();
        for (element, _) in &identified {
            if !seen.insert(element) {
                duplicated.insert(element);
            }
        }

        let mut in_order: Vec<_> = identified.iter().collect();
        in_order.sort_by(|(left, _), (right, _)| left.cmp(right));
        for (element, item) in in_order {
            self.path.push(element.clone());
            // Duplicate items are owned as one leaf, without their fields.
            if !duplicated.contains(element) {
                self.collect(list.item, item);
            }
            self.set.insert(&self.path);
            self.path.pop();
        }
    }
}
