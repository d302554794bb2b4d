//! Merges an applied configuration into an object. Merging never removes a field.

use std::collections::{BTreeMap, BTreeSet};

use crate::fields::element::PathElement;
use crate::fields::shape::{AtomKind, Items, ListShape, MapShape, Node, Schema};
use crate::fields::typed::TypeErrors;
use crate::{Map, Value};

/// Merges the configuration `applied` into the object `live`, as server-side apply does. Both must match `schema`, and
/// have binary data as base64 strings.
pub(crate) fn merge(schema: Schema<'_>, live: Value, applied: &Value) -> Result<Value, TypeErrors> {
    let mut merger = Merger { path: Vec::new() };
    merger.merge(Node::root(schema), live, applied)
}

/// Whether merging `applied` into `live` is sure to change nothing. A configuration with an associative list always
/// counts as a change.
pub(crate) fn is_already_merged(schema: Schema<'_>, live: &Value, applied: &Value) -> bool {
    is_already_merged_at(Node::root(schema), live, applied)
}

fn is_already_merged_at(node: Node<'_>, live: &Value, applied: &Value) -> bool {
    match (node.atom().deduced(Some(applied)).kind(), live, applied) {
        (AtomKind::Map(map), Value::Object(live), Value::Object(changes))
            if !map.atomic && !live.is_empty() =>
        {
            changes.iter().all(|(name, change)| {
                live.get(name).is_some_and(|value| is_already_merged_at(map.member(name), value, change))
            })
        }
        (AtomKind::Scalar(_), ..) => live == applied,
        (AtomKind::Map(map), ..) if map.atomic => live == applied,
        (AtomKind::List(list), ..) if matches!(list.items, Items::Atomic) => live == applied,
        _ => false,
    }
}

struct Merger {
    path: Vec<PathElement>,
}

impl Merger {
    fn merge(&mut self, node: Node<'_>, live: Value, applied: &Value) -> Result<Value, TypeErrors> {
        // Values of different types do not merge: the applied one wins.
        match node.atom().deduced(Some(applied)).kind() {
            AtomKind::Scalar(_) => Ok(applied.clone()),
            AtomKind::Map(map) => self.members(&map, live, applied),
            AtomKind::List(list) => self.items(&list, live, applied),
        }
    }

    fn members(&mut self, map: &MapShape<'_>, live: Value, applied: &Value) -> Result<Value, TypeErrors> {
        let live = match live {
            Value::Object(members) => members,
            _ => Map::new(),
        };
        let changes = applied.as_object().filter(|members| !members.is_empty());
        if map.atomic || (live.is_empty() && changes.is_none()) {
            // The value is a leaf. Copying it keeps an empty map distinct from null.
            return Ok(applied.clone());
        }

        let mut merged = live;
        for (name, change) in changes.into_iter().flatten() {
            let value = match merged.remove(name) {
                Some(value) => {
                    self.path.push(PathElement::field(name));
                    let value = self.merge(map.member(name), value, change)?;
                    self.path.pop();
                    value
                }
                None => change.clone(),
            };
            merged.insert(name.clone(), value);
        }
        Ok(Value::Object(merged))
    }

    fn items(&mut self, list: &ListShape<'_>, live: Value, applied: &Value) -> Result<Value, TypeErrors> {
        let live = match live {
            Value::Array(items) => items,
            _ => Vec::new(),
        };
        let changes = applied.as_array().unwrap_or_default();
        if matches!(list.items, Items::Atomic) || (live.is_empty() && changes.is_empty()) {
            return Ok(applied.clone());
        }

        let right = self.identify(list, changes.iter())?;
        let left = self.identify(list, live.iter())?;
        let by_key: BTreeMap<&PathElement, &Value> = right.iter().zip(changes).collect();
        if by_key.len() < right.len() {
            return Err(TypeErrors::one(&self.path, "duplicate entries"));
        }
        Interleaving { merger: self, list, left: &left, right: &right, by_key }.run(live)
    }

    fn identify<'v>(
        &self,
        list: &ListShape<'_>,
        items: impl Iterator<Item = &'v Value>,
    ) -> Result<Vec<PathElement>, TypeErrors> {
        items
            .enumerate()
            .map(|(index, item)| {
                let element = list.identity(item);
                element.map_err(|text| TypeErrors::one(&self.path, format!("element {index}: {text}")))
            })
            .collect()
    }
}

/// Merges two associative lists. Applied items keep the order of the applied list, and an item that only the live
/// list has stays between its neighbours.
struct Interleaving<'m, 'a> {
    merger: &'m mut Merger,
    list: &'m ListShape<'a>,
    /// The keys of the live items, in order.
    left: &'m [PathElement],
    /// The keys of the applied items, in order.
    right: &'m [PathElement],
    /// The applied items.
    by_key: BTreeMap<&'m PathElement, &'m Value>,
}

impl Interleaving<'_, '_> {
    /// Returns the merged list of a server-side apply. Applied items keep their order, and an item that only the live
    /// list has stays between its neighbours. `self.left` has the keys of the `live` items, `self.right` those of the
    /// applied ones, and `self.by_key` the applied items themselves.
    fn run(mut self, live: Vec<Value>) -> Result<Value, TypeErrors> {
        // A live item whose key is not unique is replaced by the applied one, and not merged with it.
        let mut count: BTreeMap<&PathElement, usize> = BTreeMap::new();
        for element in self.left {
            *count.entry(element).or_default() += 1;
        }
        let mut items: Vec<Option<Value>> = live.into_iter().map(Some).collect();
        let position: BTreeMap<&PathElement, usize> =
            self.left.iter().enumerate().map(|(index, element)| (element, index)).collect();

        // The keys that both lists have, in the applied order.
        let mut shared = self.right.iter().filter(|element| position.contains_key(element));
        let mut next_shared = shared.next();

        // Walk both lists, with one cursor in each. `done` has the keys of the applied items that are in `out` already.
        let mut done: BTreeSet<&PathElement> = BTreeSet::new();
        let mut out = Vec::with_capacity(self.left.len().max(self.right.len()));
        let mut live_at = 0;
        let mut applied_at = 0;
        let take_live = |items: &mut Vec<Option<Value>>, element: &PathElement| match count.get(element) {
            Some(1) => position.get(element).and_then(|index| items[*index].take()),
            _ => None,
        };

        while live_at < self.left.len() || applied_at < self.right.len() {
            // If both lists are at the same key, merge the two items.
            if let (Some(left), Some(right)) = (self.left.get(live_at), self.right.get(applied_at)) {
                if left == right {
                    done.insert(right);
                    let live = take_live(&mut items, right);
                    out.push(self.merge_item(right, live)?);
                    live_at += 1;
                    applied_at += 1;
                    next_shared = shared.next();
                    continue;
                }
                if self.by_key.contains_key(left) && next_shared.is_some_and(|next| next != left) {
                    // The applied list has this item at another position, where it is merged.
                    live_at += 1;
                    continue;
                }
            }

            // Keep an item that only the live list has, and skip one that is already merged.
            if let Some(left) = self.left.get(live_at) {
                if !self.by_key.contains_key(left) {
                    out.extend(items[live_at].take());
                    live_at += 1;
                    continue;
                } else if done.contains(left) {
                    live_at += 1;
                }
            }

            // Otherwise the next applied item follows.
            if let Some(right) = self.right.get(applied_at) {
                done.insert(right);
                let live = take_live(&mut items, right);
                out.push(self.merge_item(right, live)?);
                applied_at += 1;
                if next_shared == Some(right) {
                    next_shared = shared.next();
                }
            }
        }
        Ok(Value::Array(out))
    }

    fn merge_item(&mut self, element: &PathElement, live: Option<Value>) -> Result<Value, TypeErrors> {
        let Some(applied) = self.by_key.get(element) else { return Ok(Value::Null) };
        let Some(live) = live else { return Ok((*applied).clone()) };
        self.merger.path.push(element.clone());
        let merged = self.merger.merge(self.list.item, live, applied);
        self.merger.path.pop();
        merged
    }
}
