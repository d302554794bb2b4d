//! Copies the items that a crate takes from the workspace's other crates into its rustdoc JSON.
//!
//! cargo-semver-checks reads one crate at a time. It reports an item that has moved to another crate as missing,
//! even if it is re-exported, and it misses changes to re-exported items
//! (<https://github.com/obi1kenobi/cargo-semver-checks/issues/638>). With the copies, it checks them like any other.

use std::collections::{BTreeMap, HashMap, HashSet};

use anyhow::Context as _;
use serde_json::{Map, Value, json};

/// The `crate_id` of a document's own items.
const LOCAL: u64 = 0;
/// The `crate_id` of everything outside the workspace.
const FOREIGN: u64 = 1;

/// The rustdoc documents of a workspace, in which each item has one ID.
#[derive(Default)]
pub(super) struct Crates {
    /// The documents without their items and paths, by crate name.
    headers: BTreeMap<String, Value>,
    items: HashMap<u64, Value>,
    paths: HashMap<u64, Value>,
}

impl Crates {
    /// Renumbers the items, and points references to another crate's items at their definitions.
    pub(super) fn link(documents: BTreeMap<String, Value>) -> anyhow::Result<Self> {
        let (mut crates, mut tables) = (Self::default(), Vec::new());
        // A document refers to another crate's item by the path and kind of its definition.
        let key = |summary: &Value| format!("{} {}", summary["path"], summary["kind"]);
        let mut definitions = HashMap::new();
        let count = documents.len() as u64;
        let unique = |document: u64, id: u64| id * count + document;
        for (number, (name, mut document)) in (0..).zip(documents) {
            let (items, paths) = (table(&mut document, "index")?, table(&mut document, "paths")?);
            for (id, summary) in paths.iter().filter(|(_, summary)| summary["crate_id"] == LOCAL) {
                definitions.insert(key(summary), unique(number, *id));
            }
            document["root"] = unique(number, document["root"].as_u64().context("no root module")?).into();
            crates.headers.insert(name, document);
            tables.push((items, paths));
        }
        for (number, (items, paths)) in (0..).zip(tables) {
            let mut elsewhere = HashMap::new();
            for (id, mut summary) in paths {
                if summary["crate_id"] != LOCAL {
                    // Outside the workspace, the first reference stands for the definition.
                    let definition = *definitions.entry(key(&summary)).or_insert(unique(number, id));
                    if definition != unique(number, id) {
                        elsewhere.insert(id, definition);
                        continue;
                    }
                    summary["crate_id"] = FOREIGN.into();
                }
                crates.paths.insert(unique(number, id), summary);
            }
            for (id, mut item) in items.into_iter().filter(|(id, _)| !elsewhere.contains_key(id)) {
                each_id(&mut item["inner"], &mut |id| {
                    *id = elsewhere.get(id).copied().unwrap_or(unique(number, *id));
                });
                item["id"] = unique(number, id).into();
                if item["crate_id"] != LOCAL {
                    item["crate_id"] = FOREIGN.into();
                }
                item["links"] = Map::new().into();
                crates.items.insert(unique(number, id), item);
            }
        }
        Ok(crates)
    }

    /// The document of one crate, as if it defined every item of the workspace that it refers to.
    pub(super) fn inlined(&self, name: &str) -> anyhow::Result<Value> {
        let mut document = self.headers.get(name).with_context(|| format!("{name} has no document"))?.clone();
        let (mut items, mut paths) = (Map::new(), Map::new());
        let (mut seen, mut pending) = (HashSet::new(), Vec::from_iter(document["root"].as_u64()));
        // The tool needs this trait even if nothing refers to it.
        let sized = json!(["core", "marker", "Sized"]);
        pending.extend(self.paths.iter().filter(|(_, summary)| summary["path"] == sized).map(|(id, _)| id));
        while let Some(id) = pending.pop() {
            if !seen.insert(id) {
                continue;
            }
            paths.extend(self.paths.get(&id).map(|summary| (id.to_string(), summary.clone())));
            if let Some(mut item) = self.items.get(&id).cloned() {
                each_id(&mut item["inner"], &mut |id| pending.push(*id));
                items.insert(id.to_string(), item);
            }
        }
        (document["index"], document["paths"]) = (items.into(), paths.into());
        Ok(document)
    }
}

/// Removes the copies of blanket implementations that rustdoc adds to every type. They are most of a document, and
/// the tool does not report their loss.
pub(super) fn remove_blanket_copies(document: &mut Value) {
    let Some(items) = document["index"].as_object_mut() else { return };
    items.retain(|_, item| item["inner"]["impl"]["blanket_impl"].is_null());
    let kept: HashSet<_> = items.values().map(|item| item["id"].as_u64()).collect();
    for inner in items.values_mut().filter_map(|item| item["inner"].as_object_mut()).flat_map(Map::values_mut)
    {
        for list in ["impls", "implementations"] {
            if let Some(Value::Array(ids)) = inner.get_mut(list) {
                ids.retain(|id| kept.contains(&id.as_u64()));
            }
        }
    }
}

/// Takes a table whose keys are IDs out of a document.
fn table(document: &mut Value, name: &str) -> anyhow::Result<Vec<(u64, Value)>> {
    let table = document[name].as_object_mut().with_context(|| format!("rustdoc wrote no {name}"))?;
    std::mem::take(table).into_iter().map(|(id, value)| Ok((id.parse()?, value))).collect()
}

/// Every number in an item's `inner` is an ID. Rustdoc writes lengths, constants and discriminants as strings.
fn each_id(value: &mut Value, visit: &mut impl FnMut(&mut u64)) {
    match value {
        Value::Array(values) => values.iter_mut().for_each(|value| each_id(value, visit)),
        Value::Object(fields) => fields.values_mut().for_each(|value| each_id(value, visit)),
        _ => {
            if let Some(mut id) = value.as_u64() {
                visit(&mut id);
                *value = id.into();
            }
        }
    }
}
