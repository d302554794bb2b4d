//! Finds the fields that a write added, changed and removed.
//!
//! Decoded objects are compared as Go marshals them: a struct is present even when empty, unless it is a pointer,
//! and a zero value with `omitempty` is absent.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use crate::fields::element::PathElement;
use crate::fields::set::Set;
use crate::fields::shape::{AtomKind, Items, ListShape, MapShape, Node, Schema};
use crate::fields::typed::TypeErrors;
use crate::schema::{Message, Shape, Type};
use crate::{Map, Value};

/// The paths that differ between two objects.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Comparison {
    /// The paths that only the old object has.
    pub removed: Set,
    /// The paths that have different values in the two objects.
    pub modified: Set,
    /// The paths that only the new object has.
    pub added: Set,
}

impl Comparison {
    /// Removes the paths of `excluded`, and everything below them.
    pub(crate) fn without(mut self, excluded: Option<&Set>) -> Self {
        if let Some(excluded) = excluded.filter(|set| !set.is_empty()) {
            for set in [&mut self.removed, &mut self.modified, &mut self.added] {
                set.remove_recursively(excluded);
            }
        }
        self
    }
}

/// Compares two decoded objects of one type.
pub fn compare(schema: Schema<'_>, old: &Value, new: &Value) -> Result<Comparison, TypeErrors> {
    run(schema, old, new, matches!(schema, Schema::Message(_)))
}

/// Compares two untyped trees in JSON form. Unlike [`compare`], it assumes no zero values for absent fields.
pub(crate) fn compare_trees(schema: Schema<'_>, old: &Value, new: &Value) -> Result<Comparison, TypeErrors> {
    run(schema, old, new, false)
}

fn run(schema: Schema<'_>, old: &Value, new: &Value, as_go_structs: bool) -> Result<Comparison, TypeErrors> {
    let mut comparer = Comparer { path: Vec::new(), comparison: Comparison::default(), as_go_structs };
    comparer.compare(Node::root(schema), Some(old), Some(new))?;
    Ok(comparer.comparison)
}

/// Whether two values are equal for structured merge, which compares integers and floats by value.
pub(crate) fn same(left: &Value, right: &Value) -> bool {
    match (left, right) {
        #[allow(clippy::cast_precision_loss, reason = "as structured-merge-diff compares them")]
        (Value::Int(whole), Value::Float(float)) | (Value::Float(float), Value::Int(whole)) => {
            *whole as f64 == *float
        }
        (Value::Array(left), Value::Array(right)) => {
            left.len() == right.len() && left.iter().zip(right).all(|(left, right)| same(left, right))
        }
        (Value::Object(left), Value::Object(right)) => {
            left.len() == right.len()
                && left
                    .iter()
                    .zip(right)
                    .all(|((left_key, left), (right_key, right))| left_key == right_key && same(left, right))
        }
        _ => left == right,
    }
}

struct Comparer {
    path: Vec<PathElement>,
    comparison: Comparison,
    /// Whether messages of built-in kinds are compared as Go's structs, with their implied zero values.
    as_go_structs: bool,
}

impl Comparer {
    fn compare(
        &mut self,
        node: Node<'_>,
        old: Option<&Value>,
        new: Option<&Value>,
    ) -> Result<(), TypeErrors> {
        if old.is_none() && new.is_none() {
            return Ok(());
        }
        let atom = node.atom();
        let left = atom.deduced(old);
        let right = atom.deduced(new);
        let is_leaf = if new.is_none() {
            self.walk(left.kind(), old, new)?
        } else if old.is_none() || left.is_like(&right) {
            self.walk(right.kind(), old, new)?
        } else {
            // As upstream, a value that changed its type, such as from a list to a map, is walked as both.
            self.walk(left.kind(), old, new)?;
            self.walk(right.kind(), old, new)?
        };

        if !is_leaf {
            match (old, new) {
                (None, _) => self.comparison.added.insert(&self.path),
                (_, None) => self.comparison.removed.insert(&self.path),
                _ => {}
            }
        }
        Ok(())
    }

    /// Compares the old and new value at the current path as a map, list or scalar, as `kind` says, and records their
    /// differences. Returns whether they were compared as a whole, and not by their members or items.
    fn walk(
        &mut self,
        kind: AtomKind<'_>,
        old: Option<&Value>,
        new: Option<&Value>,
    ) -> Result<bool, TypeErrors> {
        match kind {
            AtomKind::Scalar(_) => {}
            AtomKind::Map(map) => {
                let old = old.and_then(Value::as_object);
                let new = new.and_then(Value::as_object);
                let is_empty = |side: Option<&Map>| side.is_none_or(Map::is_empty);
                // Even an empty Go struct has the fields that are marshalled with their zero values.
                let has_implied_members = || {
                    self.as_go_structs
                        && map.message().is_some_and(has_always_shown_fields)
                        && old.or(new).is_some()
                };
                // An atomic map or list has one owner, so it is compared as a whole below.
                if !map.atomic && (!is_empty(old) || !is_empty(new) || has_implied_members()) {
                    self.members(&map, old, new)?;
                    return Ok(false);
                }
            }
            AtomKind::List(list) => {
                let old = old.and_then(Value::as_array).unwrap_or_default();
                let new = new.and_then(Value::as_array).unwrap_or_default();
                let is_leaf = matches!(list.items, Items::Atomic) || (old.is_empty() && new.is_empty());
                if !is_leaf {
                    self.items(&list, old, new)?;
                    return Ok(false);
                }
            }
        }

        match (old, new) {
            (None, _) => self.comparison.added.insert(&self.path),
            (_, None) => self.comparison.removed.insert(&self.path),
            (Some(old), Some(new)) if !same(old, new) => self.comparison.modified.insert(&self.path),
            _ => {}
        }
        Ok(true)
    }

    fn members(
        &mut self,
        map: &MapShape<'_>,
        old: Option<&Map>,
        new: Option<&Map>,
    ) -> Result<(), TypeErrors> {
        let mut names = Vec::with_capacity(old.map_or(0, Map::len) + new.map_or(0, Map::len));
        for members in [old, new].into_iter().flatten() {
            names.extend(members.keys().map(String::as_str));
        }
        let message = map.message().filter(|_| self.as_go_structs);
        if let Some(message) = message {
            always_shown(message, &mut names);
        }
        names.sort_unstable();
        names.dedup();

        for name in names {
            let old = marshalled_member(message, old, name);
            let new = marshalled_member(message, new, name);
            if is_same_text(old.as_deref(), new.as_deref()) {
                continue;
            }
            self.path.push(PathElement::field(name));
            self.compare(map.member(name), old.as_deref(), new.as_deref())?;
            self.path.pop();
        }
        Ok(())
    }

    /// Compares two associative lists. Their items are paired by key or value, and one key may have several items.
    fn items(&mut self, list: &ListShape<'_>, old: &[Value], new: &[Value]) -> Result<(), TypeErrors> {
        let old = self.elements(list, old)?;
        let new = self.elements(list, new)?;
        let all: BTreeSet<&PathElement> = old.keys().chain(new.keys()).collect();
        let none: &[&Value] = &[];
        for element in all {
            let old = old.get(element).map_or(none, Vec::as_slice);
            let new = new.get(element).map_or(none, Vec::as_slice);
            self.path.push(element.clone());
            match (old, new) {
                ([] | [_], [] | [_]) => {
                    self.compare(list.item, old.first().copied(), new.first().copied())?
                }
                ([_, _, ..], [_, _, ..]) => {
                    let unchanged =
                        old.len() == new.len() && old.iter().zip(new).all(|(old, new)| same(old, new));
                    if !unchanged {
                        self.comparison.modified.insert(&self.path);
                    }
                }
                // Duplicate items are owned as one leaf, so they are not compared with the single item that
                // replaces them.
                ([_, _, ..], _) => {
                    self.compare(list.item, None, new.first().copied())?;
                    self.comparison.removed.insert(&self.path);
                }
                (_, _) => {
                    self.compare(list.item, old.first().copied(), None)?;
                    self.comparison.added.insert(&self.path);
                }
            }
            self.path.pop();
        }
        Ok(())
    }

    /// Groups the items of a list by the path element that identifies them.
    fn elements<'v>(
        &self,
        list: &ListShape<'_>,
        items: &'v [Value],
    ) -> Result<BTreeMap<PathElement, Vec<&'v Value>>, TypeErrors> {
        let mut found: BTreeMap<PathElement, Vec<&Value>> = BTreeMap::new();
        for (index, item) in items.iter().enumerate() {
            let element = list
                .identity(item)
                .map_err(|text| TypeErrors::one(&self.path, format!("element {index}: {text}")))?;
            found.entry(element).or_default().push(item);
        }
        Ok(found)
    }
}

/// Whether both are the same string, which is no change whatever the schema says.
fn is_same_text(old: Option<&Value>, new: Option<&Value>) -> bool {
    matches!((old, new), (Some(Value::String(old)), Some(Value::String(new))) if old == new)
}

/// Whether even an empty struct marshals to something.
fn has_always_shown_fields(message: &'static Message) -> bool {
    let mut names = Vec::new();
    always_shown(message, &mut names);
    !names.is_empty()
}

/// Appends the names of the fields that Go marshals even when they are zero.
fn always_shown(message: &'static Message, names: &mut Vec<&str>) {
    for field in message.fields {
        match field.inlined() {
            Some(inlined) => always_shown(inlined, names),
            None if !field.optional && !field.omit_empty => names.push(field.json),
            None => {}
        }
    }
}

/// Returns the member `name` of `parent`. With a `message`, zero values are added or omitted as Go marshals them.
fn marshalled_member<'a>(
    message: Option<&'static Message>,
    parent: Option<&'a Map>,
    name: &str,
) -> Option<Cow<'a, Value>> {
    let parent = parent?;
    let value = parent.get(name);
    let Some(field) = message.and_then(|message| message.field(name)) else {
        return value.map(Cow::Borrowed);
    };
    match value {
        Some(value) if field.optional || !field.omit_empty || !is_zero(value) => Some(Cow::Borrowed(value)),
        None if !field.optional && !field.omit_empty => Some(Cow::Owned(zero(field.shape))),
        _ => None,
    }
}

fn is_zero(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::Bool(flag) => !flag,
        Value::Int(number) => *number == 0,
        Value::Float(number) => *number == 0.0,
        Value::String(text) => text.is_empty(),
        Value::Bytes(bytes) => bytes.is_empty(),
        Value::Array(items) => items.is_empty(),
        Value::Object(members) => members.is_empty(),
    }
}

fn zero(shape: Shape) -> Value {
    match shape {
        Shape::One(Type::Message(_)) => Value::Object(Map::new()),
        Shape::One(Type::String | Type::Quantity) => Value::String(String::new()),
        Shape::One(Type::Int32 | Type::Int64 | Type::IntOrString) => Value::Int(0),
        Shape::One(Type::Double) => Value::Float(0.0),
        Shape::One(Type::Bool) => Value::Bool(false),
        _ => Value::Null,
    }
}
