//! Matches the values of an updated object with their old values, for validation ratcheting.
//!
//! Ratcheting means that a value that has not changed may keep violating a rule, so that it does not block
//! updates to other fields.

use std::cell::OnceCell;
use std::collections::HashMap;

use coffer_types::Value;

use super::schema::{Additional, Schema};

/// A value in an updated object, and the old value that it replaces. If they are equal, a violated rule is tolerated.
pub(super) struct Pair<'v> {
    new: &'v Value,
    old: &'v Value,
    schema: &'v Schema,
    old_items: OnceCell<KeyedItems<'v>>,
    unchanged: OnceCell<bool>,
}

impl<'v> Pair<'v> {
    pub(super) fn new(new: &'v Value, old: &'v Value, schema: &'v Schema) -> Self {
        Self { new, old, schema, old_items: OnceCell::new(), unchanged: OnceCell::new() }
    }

    fn member(&self, name: &str) -> Option<Pair<'v>> {
        let new = self.new.as_object()?.get(name)?;
        let old = self.old.as_object()?.get(name)?;
        let schema = match (self.schema.property(name), &self.schema.additional) {
            (Some(property), _) => property,
            (None, Additional::Schema(additional)) => additional,
            (None, _) => return None,
        };
        Some(Pair::new(new, old, schema))
    }

    fn item(&self, index: usize) -> Option<Pair<'v>> {
        let new = self.new.as_array()?.get(index)?;
        let old = self.old.as_array()?;
        let items = self.schema.items.as_deref()?;
        let old = self.old_items.get_or_init(|| KeyedItems::new(self.schema, old)).get(new)?;
        Some(Pair::new(new, old, items))
    }

    /// Whether the new value equals the old one. As upstream, an object with a field that its schema does not
    /// specify always counts as changed, and reordering a list of type `map` does not.
    fn is_unchanged(&self) -> bool {
        *self.unchanged.get_or_init(|| match (self.new, self.old) {
            (Value::Array(new), Value::Array(old)) if new.len() != old.len() => false,
            (Value::Array(new), Value::Array(old)) if self.schema.list_type.as_deref() != Some("map") => {
                new == old
            }
            (Value::Array(new), Value::Array(_)) => {
                (0..new.len()).all(|index| self.item(index).is_some_and(|item| item.is_unchanged()))
            }
            (Value::Object(new), Value::Object(old)) => {
                new.len() == old.len()
                    && new.keys().all(|name| self.member(name).is_some_and(|member| member.is_unchanged()))
            }
            (new, old) => new == old,
        })
    }
}

/// Tracks the old counterpart of the value being validated, so that an unchanged value may keep violating a rule. It
/// has the new and old value here, if there is an old one, and those of the nearest ancestor that has one.
#[derive(Clone, Copy, Default)]
pub(super) struct Correlation<'a, 'v> {
    here: Option<&'a Pair<'v>>,
    above: Option<&'a Pair<'v>>,
}

impl<'a, 'v> Correlation<'a, 'v> {
    /// Starts at the root of an object, whose new and old state are in `pair`.
    pub(super) fn root(pair: &'a Pair<'v>) -> Self {
        Self { here: Some(pair), above: None }
    }

    /// Whether this value is unchanged. If it has no old value, the nearest ancestor that has one decides.
    pub(super) fn is_unchanged(&self) -> bool {
        self.here.or(self.above).is_some_and(Pair::is_unchanged)
    }

    /// Returns the new and old value of the field `name`, if it has both, to be passed to [`Self::below`].
    pub(super) fn member(&self, name: &str) -> Option<Pair<'v>> {
        self.here?.member(name)
    }

    /// Returns a list item and the old item with the same key, if there is one, to be passed to [`Self::below`].
    pub(super) fn item(&self, index: usize) -> Option<Pair<'v>> {
        self.here?.item(index)
    }

    /// Descends to a field or item. `pair` has its new and old value, or is `None` if it has no old one.
    pub(super) fn below<'b>(&self, pair: Option<&'b Pair<'v>>) -> Correlation<'b, 'v>
    where
        'a: 'b,
    {
        match self.here {
            None => *self,
            Some(here) => Correlation { here: pair, above: Some(here) },
        }
    }

    /// Whether the value being validated is the root of an updated object.
    pub(super) fn is_root(&self) -> bool {
        self.here.is_some() && self.above.is_none()
    }
}

/// The items of a list of type `map`, indexed by the values of their key fields.
pub(super) struct KeyedItems<'v> {
    keys: &'v [String],
    items: HashMap<Vec<Key<'v>>, &'v Value>,
}

#[derive(PartialEq, Eq, Hash)]
enum Key<'v> {
    Bool(bool),
    Int(i64),
    Float(u64),
    Text(&'v str),
}

impl<'v> KeyedItems<'v> {
    /// Indexes `items`. The index is empty unless the list has type `map`.
    pub(super) fn new(schema: &'v Schema, items: &'v [Value]) -> Self {
        let keys: &[String] = match schema.list_type.as_deref() {
            Some("map") => &schema.list_map_keys,
            _ => &[],
        };
        let mut keyed = Self { keys, items: HashMap::new() };
        for item in items {
            if let Some(key) = keyed.key(item) {
                // If two items have the same key, the first one wins.
                keyed.items.entry(key).or_insert(item);
            }
        }
        keyed
    }

    fn key<'i>(&self, item: &'i Value) -> Option<Vec<Key<'i>>> {
        if self.keys.is_empty() {
            return None;
        }
        let part = |name: &String| match item.as_object()?.get(name)? {
            Value::Bool(flag) => Some(Key::Bool(*flag)),
            Value::Int(number) => Some(Key::Int(*number)),
            Value::Float(number) => Some(Key::Float(number.to_bits())),
            Value::String(text) => Some(Key::Text(text)),
            _ => None,
        };
        self.keys.iter().map(part).collect()
    }

    /// Returns the indexed item that has the same key as `item`.
    pub(super) fn get(&self, item: &'v Value) -> Option<&'v Value> {
        self.items.get(&self.key(item)?).copied()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{schema, tree};

    #[test]
    fn values_count_as_unchanged_as_upstream() {
        let schema = schema(
            r#"{"type": "object", "properties": {
                "list": {"type": "array", "items": {"type": "integer"}},
                "map": {"type": "array", "x-kubernetes-list-type": "map", "x-kubernetes-list-map-keys": ["k"],
                    "items": {"type": "object", "properties": {"k": {"type": "string"}, "v": {"type": "integer"}}}},
                "open": {"type": "object", "x-kubernetes-preserve-unknown-fields": true},
                "values": {"type": "object", "additionalProperties": {"type": "integer"}}}}"#,
        );
        let cases = [
            (r#"{"list": [1, 2]}"#, r#"{"list": [1, 2]}"#, true),
            (r#"{"list": [1, 2]}"#, r#"{"list": [2, 1]}"#, false),
            (
                r#"{"map": [{"k": "a", "v": 1}, {"k": "b"}]}"#,
                r#"{"map": [{"k": "b"}, {"k": "a", "v": 1}]}"#,
                true,
            ),
            (r#"{"map": [{"k": "a", "v": 1}]}"#, r#"{"map": [{"k": "a", "v": 2}]}"#, false),
            (r#"{"map": [{"k": "a"}]}"#, r#"{"map": [{"k": "b"}]}"#, false),
            (r#"{"values": {"a": 1}}"#, r#"{"values": {"a": 1}}"#, true),
            (r#"{"values": {"a": 1}}"#, r#"{"values": {"a": 1, "b": 2}}"#, false),
            (r#"{"open": {"a": 1}}"#, r#"{"open": {"a": 1}}"#, false),
            (r#"{"open": {}}"#, r#"{"open": {}}"#, true),
            (r#"{"list": null}"#, r#"{"list": null}"#, true),
            (r#"{"list": null}"#, r#"{"list": []}"#, false),
        ];
        for (new, old, expected) in cases {
            let (new_tree, old_tree) = (tree(new), tree(old));
            assert_eq!(Pair::new(&new_tree, &old_tree, &schema).is_unchanged(), expected, "{old} to {new}");
        }
    }
}
