//! When each key of a Secret last changed. Pure.
//!
//! `managedFields` has one time per manager, which moves whenever that manager writes anything. The operator
//! therefore records a time per key when it updates a Secret. The record has no digest of a value.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use coffer_types::time::{Timestamp, rfc3339};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ManagedFieldsEntry, ObjectMeta};
use serde::{Deserialize, Serialize};
use serde_json::Value as Json;

use crate::hash::MANAGER_PREFIX;
use crate::secret::Secret;

/// The annotation of a Secret that holds the record.
pub const ANNOTATION: &str = "coffer.dev/key-changes";
/// A longer record is left out. All annotations of an object share 256 KiB.
const MAX_BYTES: usize = 32 * 1024;
/// The number of removed keys that stay in the record.
const MAX_REMOVED: usize = 64;
/// If the operator's field manager wrote this many seconds after the record, the record is ignored.
const MAX_DELAY: i64 = 60;

/// The latest time at which a key can have changed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct Change {
    /// By the API server's clock, in whole seconds.
    pub time: Timestamp,
    /// Whether it comes from the operator's record rather than from `managedFields`.
    pub recorded: bool,
}

#[derive(Serialize, Deserialize)]
struct Record {
    written: String,
    keys: BTreeMap<String, String>,
}

/// The last change of each of `keys` for which there is evidence, and of the keys that the operator removed.
pub fn read(metadata: &ObjectMeta, keys: &[&str]) -> BTreeMap<String, Change> {
    let entries = metadata.managed_fields.as_deref().unwrap_or_default();
    let (recorder, changes) = recorded(metadata, entries).unzip();
    let mut changes = changes.unwrap_or_default();
    for key in keys {
        let (field, from_record) = (format!("f:{key}"), changes.remove(*key));
        // Server-side apply of stringData changes data without taking it from its previous owner.
        let writers = entries.iter().enumerate().filter(|(_, entry)| {
            ["f:data", "f:binaryData"].iter().any(|data| fields(entry)[data].get(&field).is_some())
                || fields(entry).get("f:stringData").is_some()
        });
        let times: Option<Vec<Change>> = writers
            .map(|(index, entry)| {
                let own = from_record.filter(|_| Some(index) == recorder);
                own.or(entry.time.as_ref().map(|time| Change { time: time.0, recorded: false }))
            })
            .collect();
        if let Some(mut change) = times.into_iter().flatten().max_by_key(|change| change.time) {
            // A restored Secret can have managedFields that are older than it is.
            change.time =
                metadata.creation_timestamp.as_ref().map_or(change.time, |at| at.0.max(change.time));
            changes.insert((*key).to_owned(), change);
        }
    }
    changes
}

fn fields(entry: &ManagedFieldsEntry) -> &Json {
    entry.fields_v1.as_ref().map_or(&Json::Null, |fields| &fields.0)
}

/// The record and the index of its manager, unless somebody else wrote or copied it.
fn recorded(
    metadata: &ObjectMeta,
    entries: &[ManagedFieldsEntry],
) -> Option<(usize, BTreeMap<String, Change>)> {
    let record: Record = serde_json::from_str(metadata.annotations.as_ref()?.get(ANNOTATION)?).ok()?;
    let index = entries.iter().position(|entry| {
        entry.manager.as_ref().is_some_and(|manager| manager.starts_with(MANAGER_PREFIX))
            && fields(entry)["f:metadata"]["f:annotations"].get(format!("f:{ANNOTATION}")).is_some()
    })?;
    let (stored, written) = (entries[index].time.as_ref()?.0, record.written.parse::<Timestamp>().ok()?);
    if written.as_second() + MAX_DELAY < stored.as_second() {
        return None;
    }
    let changes = record.keys.into_iter().filter_map(|(key, time)| {
        // The last write has the operator's time. The API server's time of that write replaces it.
        let time = time.parse().ok().map(|time| if time == written { stored } else { time })?;
        Some((key, Change { time, recorded: true }))
    });
    Some((index, changes.collect()))
}

/// Copies the record to `wanted`, so that it causes no write by itself.
pub fn keep(existing: &Secret, wanted: &mut Secret) {
    set(wanted, existing.annotation(ANNOTATION).map(str::to_owned));
}

/// Records in `wanted` which keys an update at `now` changes.
pub fn record(existing: &Secret, wanted: &mut Secret, now: Timestamp) {
    let names: Vec<&str> = existing.data.keys().map(String::as_str).collect();
    let mut times: BTreeMap<String, Timestamp> =
        read(&existing.metadata, &names).into_iter().map(|(key, change)| (key, change.time)).collect();
    for key in existing.data.keys().chain(wanted.data.keys()) {
        if existing.data.get(key) != wanted.data.get(key) {
            times.insert(key.clone(), now);
        }
    }
    let (present, mut removed): (Vec<_>, Vec<_>) =
        times.into_iter().partition(|(key, _)| wanted.data.contains_key(key));
    removed.sort_by_key(|(_, time)| Reverse(*time));
    removed.truncate(MAX_REMOVED);
    let keys = present.into_iter().chain(removed).map(|(key, time)| (key, rfc3339(time))).collect();
    let text = serde_json::to_string(&Record { written: rfc3339(now), keys });
    set(wanted, text.ok().filter(|text| text.len() <= MAX_BYTES));
}

fn set(secret: &mut Secret, record: Option<String>) {
    let annotations = secret.metadata.annotations.get_or_insert_default();
    annotations.remove(ANNOTATION);
    annotations.extend(record.map(|text| (ANNOTATION.to_owned(), text)));
}
