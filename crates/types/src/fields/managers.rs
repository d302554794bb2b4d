//! The decoded entries of `metadata.managedFields`.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use crate::codec::text;
use crate::fields::error::SetError;
use crate::fields::set::Set;
use crate::meta::Meta as _;
use crate::validation::field::go_quote;
use crate::{Map, Value};

/// The maximum number of `managedFields` entries with the operation `Update`. Older ones are merged.
pub const UPDATE_ENTRIES_LIMIT: usize = 10;
/// The manager's name in the `managedFields` entries that result from merging old ones.
const ANCIENT: &str = "ancient-changes";
/// The path of `managedFields` in an object.
pub(crate) const PATH: [&str; 2] = ["metadata", "managedFields"];

/// The fields that distinguish one entry of `managedFields` from another.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Identity {
    pub(crate) manager: String,
    /// Whether the operation is `Apply`, and not `Update`.
    pub(crate) applied: bool,
    pub(crate) api_version: String,
    pub(crate) subresource: String,
}

impl Identity {
    /// Returns the string by which upstream identifies a manager.
    pub(crate) fn key(&self) -> String {
        let mut key = Vec::with_capacity(128);
        let mut add = |name: &str, value: &str| {
            if !value.is_empty() {
                key.push(if key.is_empty() { b'{' } else { b',' });
                text::quote(&mut key, name.as_bytes());
                key.push(b':');
                text::quote(&mut key, value.as_bytes());
            }
        };
        add("manager", &self.manager);
        add("operation", if self.applied { "Apply" } else { "Update" });
        // An applier keeps its entry across versions.
        add("apiVersion", if self.applied { "" } else { &self.api_version });
        add("subresource", &self.subresource);
        key.push(b'}');
        String::from_utf8(key).unwrap_or_default()
    }

    /// Formats the manager as the message about a conflict names it.
    pub(crate) fn shown(&self) -> String {
        let mut text = go_quote(&self.manager);
        if !self.subresource.is_empty() {
            text += &format!(" with subresource {}", go_quote(&self.subresource));
        }
        if !self.applied {
            text += &format!(" using {}", self.api_version);
        }
        text
    }
}

/// One entry of `managedFields`: a manager and the fields that it owns.
#[derive(Debug, Clone)]
pub(crate) struct ManagerEntry {
    pub(crate) identity: Identity,
    pub(crate) set: Set,
    /// The API version to which the paths in `set` refer.
    pub(crate) api_version: String,
    pub(crate) time: Option<String>,
}

/// The managers of one object, by [`Identity::key`].
#[derive(Debug, Clone, Default)]
pub(crate) struct Managers(pub(crate) BTreeMap<String, ManagerEntry>);

impl Managers {
    /// Returns the entries that a write starts from. They are the request's own if it has valid ones, and otherwise
    /// the stored ones. Stored entries that cannot be decoded count as none.
    pub(crate) fn of_write(old: &Value, new: &Value, subresource: &str) -> Self {
        let stored = || Self::of(old).unwrap_or_default();
        if !subresource.is_empty() {
            return stored();
        }
        let requested = new.at(&PATH).and_then(Value::as_array);
        match requested {
            // An empty list, or a single empty entry, requests that all ownership be reset.
            Some([]) => return Self::default(),
            Some([only]) if only.as_object().is_some_and(Map::is_empty) => return Self::default(),
            _ => {}
        }
        match Self::decode(requested.unwrap_or_default()) {
            Ok(managers) if !managers.0.is_empty() => managers,
            _ => stored(),
        }
    }

    /// Decodes the entries of an object.
    pub(crate) fn of(object: &Value) -> Result<Self, SetError> {
        Self::decode(object.at(&PATH).and_then(Value::as_array).unwrap_or_default())
    }

    fn decode(entries: &[Value]) -> Result<Self, SetError> {
        let mut managers = BTreeMap::new();
        for (index, entry) in entries.iter().enumerate() {
            let owned = ManagerEntry::decode(index, entry)?;
            managers.insert(owned.identity.key(), owned);
        }
        Ok(Self(managers))
    }

    /// Merges the oldest `Update` entries of `managedFields` into one entry per API version, until at most
    /// [`UPDATE_ENTRIES_LIMIT`] remain.
    pub(crate) fn cap(&mut self) {
        if self.0.len() <= UPDATE_ENTRIES_LIMIT {
            return;
        }

        // List the time and the key of each `Update` entry, oldest first.
        let mut updaters: Vec<(String, String)> = self
            .0
            .iter()
            .filter(|(_, owned)| !owned.identity.applied)
            .map(|(key, owned)| (owned.time.clone().unwrap_or_default(), key.clone()))
            .collect();
        let mut count = updaters.len();
        updaters.sort();

        let mut oldest_by_version: BTreeMap<String, String> = BTreeMap::new();
        for (time, key) in updaters {
            if count <= UPDATE_ENTRIES_LIMIT {
                return;
            }
            let Some(owned) = self.0.get(&key).cloned() else { continue };
            let version = owned.api_version.clone();
            // The "bucket" is the entry, under a fixed manager name, that collects a version's old entries. It is
            // needed only from the version's second entry on, so the first is merely remembered.
            let bucket = Identity {
                manager: ANCIENT.to_owned(),
                applied: false,
                api_version: version.clone(),
                subresource: String::new(),
            };
            let Some(first) = oldest_by_version.get(&version) else {
                oldest_by_version.insert(version, key);
                continue;
            };

            // The version's oldest entry becomes the bucket, and each further one is merged into it.
            let bucket_key = bucket.key();
            if !self.0.contains_key(&bucket_key)
                && let Some(first) = self.0.remove(first)
            {
                self.0.insert(bucket_key.clone(), ManagerEntry { identity: bucket, ..first });
            }
            if let Some(merged) = self.0.get_mut(&bucket_key) {
                merged.set = owned.set.union(&merged.set);
                merged.time = (!time.is_empty()).then_some(time);
            }
            self.0.remove(&key);
            count -= 1;
        }
    }

    /// Writes the entries into an object, in upstream's order: appliers first, then by time, manager,
    /// version and subresource.
    pub(crate) fn write_to(self, object: &mut Value) {
        if self.0.is_empty() {
            object.remove(&PATH);
            return;
        }
        let mut all: Vec<ManagerEntry> = self.0.into_values().collect();
        all.sort_by(|left, right| left.order().cmp(&right.order()));
        object.set(&PATH, all.into_iter().map(ManagerEntry::encode).collect::<Vec<_>>());
    }
}

impl ManagerEntry {
    fn decode(index: usize, entry: &Value) -> Result<Self, SetError> {
        let applied = match entry.str_at(&["operation"]) {
            "Apply" => true,
            "Update" => false,
            _ => return Err(SetError::new("operation must be `Apply` or `Update`")),
        };
        let api_version = entry.str_at(&["apiVersion"]).to_owned();
        if api_version.is_empty() {
            return Err(SetError::new("apiVersion must not be empty"));
        }
        match entry.str_at(&["fieldsType"]) {
            "FieldsV1" => {}
            "" => return Err(SetError::new(format!("missing fieldsType in managed fields entry {index}"))),
            other => {
                return Err(SetError::new(format!(
                    "invalid fieldsType {} in managed fields entry {index}",
                    go_quote(other)
                )));
            }
        }

        let set = match entry.get("fieldsV1").filter(|fields| !fields.is_null()) {
            Some(fields) => Set::from_value(fields)?,
            None => Set::default(),
        };
        let identity = Identity {
            manager: entry.str_at(&["manager"]).to_owned(),
            applied,
            api_version: api_version.clone(),
            subresource: entry.str_at(&["subresource"]).to_owned(),
        };
        let time = entry.get("time").and_then(Value::as_str).map(str::to_owned);
        Ok(Self { identity, set, api_version, time })
    }

    fn encode(self) -> Value {
        let operation = if self.identity.applied { "Apply" } else { "Update" };
        let mut entry = Map::new();
        for (name, text) in [
            ("apiVersion", self.api_version),
            ("fieldsType", "FieldsV1".to_owned()),
            ("manager", self.identity.manager),
            ("operation", operation.to_owned()),
            ("subresource", self.identity.subresource),
            ("time", self.time.unwrap_or_default()),
        ] {
            if !text.is_empty() {
                entry.insert(name.to_owned(), text.into());
            }
        }
        entry.insert("fieldsV1".to_owned(), self.set.to_value());
        entry.into()
    }

    fn order(&self) -> (bool, &str, &str, &str, &str) {
        (
            !self.identity.applied,
            self.time.as_deref().unwrap_or_default(),
            &self.identity.manager,
            &self.api_version,
            &self.identity.subresource,
        )
    }
}

/// Returns the paths that no manager owns: the object's identity, and the metadata that the server maintains.
pub(crate) fn never_owned() -> &'static Set {
    static NEVER_OWNED: LazyLock<Set> = LazyLock::new(|| {
        Set::of_fields(&[
            &["apiVersion"],
            &["kind"],
            &["metadata"],
            &["metadata", "name"],
            &["metadata", "namespace"],
            &["metadata", "creationTimestamp"],
            &["metadata", "selfLink"],
            &["metadata", "uid"],
            &["metadata", "clusterName"],
            &["metadata", "generation"],
            &["metadata", "managedFields"],
            &["metadata", "resourceVersion"],
        ])
    });
    &NEVER_OWNED
}

/// Restores the managed fields of `old` in `new` if the objects differ only in the times of those entries. A write
/// that changes nothing else is then a no-op.
pub fn ignore_timestamps(new: &mut Value, old: &Value) {
    if !are_same_but_for_times(entries_of(new), entries_of(old)) || !is_same_except_entries(new, old) {
        return;
    }
    if let Some(entries) = old.at(&PATH) {
        new.set(&PATH, entries.clone());
    }
}

fn entries_of(object: &Value) -> &[Value] {
    object.at(&PATH).and_then(Value::as_array).unwrap_or_default()
}

/// Whether two lists have the same entries apart from their times. Order is ignored, because it depends on the
/// times.
fn are_same_but_for_times(new: &[Value], old: &[Value]) -> bool {
    let mut left: Vec<&Value> = old.iter().collect();
    new.len() == old.len()
        && new.iter().all(|entry| {
            let same = |other: &&Value| match (entry, other) {
                (Value::Object(entry), Value::Object(other)) => are_same_except(entry, other, &["time"]),
                _ => entry == *other,
            };
            left.iter().position(same).map(|index| left.swap_remove(index)).is_some()
        })
}

fn is_same_except_entries(new: &Value, old: &Value) -> bool {
    let (Value::Object(new), Value::Object(old)) = (new, old) else { return new == old };
    let same_metadata = match (new.get("metadata"), old.get("metadata")) {
        (Some(Value::Object(new)), Some(Value::Object(old))) => {
            are_same_except(new, old, &["managedFields", "resourceVersion"])
        }
        (new, old) => new == old,
    };
    same_metadata && are_same_except(new, old, &["metadata"])
}

/// Whether two objects are equal apart from the members `names`.
fn are_same_except(left: &Map, right: &Map, names: &[&str]) -> bool {
    let other = |(name, _): &(&String, &Value)| !names.contains(&name.as_str());
    left.iter().filter(other).eq(right.iter().filter(other))
}

/// Checks that an object's managed fields can be decoded. The error has upstream's message.
pub fn check(object: &Value) -> Result<(), SetError> {
    Managers::of(object).map(drop)
}

/// Returns an object's `apiVersion`, as a manager's entry records it.
pub(crate) fn version_of(object: &Value) -> &str {
    object.api_version()
}
