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

/// The annotation in which the operator records when each key of a Secret last changed.
pub const ANNOTATION: &str = "coffer.dev/key-changes";
/// The size limit of the record, above which it is left out. All annotations of an object share 256 KiB.
const MAX_BYTES: usize = 32 * 1024;
/// The number of removed keys that stay in the record.
const MAX_REMOVED: usize = 64;
/// How many seconds the operator's last write may be newer than the record. Beyond that, the write has not updated the
/// record, so the record is ignored.
const MAX_DELAY: i64 = 60;

/// The latest time at which a key can have changed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Change {
    /// The time by the API server's clock, in whole seconds.
    pub time: Timestamp,
    /// Whether the time comes from the operator's record rather than from `managedFields`.
    pub recorded: bool,
}

/// The value of [`ANNOTATION`]. All its times are in RFC 3339.
#[derive(Serialize, Deserialize)]
struct Record {
    /// When the record was written, by the operator's clock.
    written: String,
    /// When each key last changed.
    keys: BTreeMap<String, String>,
}

/// Returns when each of `keys` last changed, where there is evidence of that, and when the operator removed other keys.
pub fn read(metadata: &ObjectMeta, keys: &[&str]) -> BTreeMap<String, Change> {
    let entries = metadata.managed_fields.as_deref().unwrap_or_default();
    let (recorder, changes) = recorded(metadata, entries).unzip();
    let mut changes = changes.unwrap_or_default();

    for key in keys {
        let field = format!("f:{key}");
        let from_record = changes.remove(*key);

        // The record refines only the time of its own manager. A writer without a time leaves the change unknown.
        let writers = entries.iter().enumerate().filter(|(_, entry)| may_have_written(entry, &field));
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

/// Whether the manager of `entry` may have written the data key that `managedFields` calls `field`.
fn may_have_written(entry: &ManagedFieldsEntry, field: &str) -> bool {
    let owns_key = ["f:data", "f:binaryData"].iter().any(|data| fields(entry)[data].get(field).is_some());
    // Server-side apply of stringData changes data without taking it from its previous owner.
    owns_key || fields(entry).get("f:stringData").is_some()
}

fn fields(entry: &ManagedFieldsEntry) -> &Json {
    entry.fields_v1.as_ref().map_or(&Json::Null, |fields| &fields.0)
}

/// Parses the record, and returns the index of its manager in `entries` together with its changes. Returns `None` if
/// the record is absent or outdated, or if the operator has not written it.
fn recorded(
    metadata: &ObjectMeta,
    entries: &[ManagedFieldsEntry],
) -> Option<(usize, BTreeMap<String, Change>)> {
    let record: Record = serde_json::from_str(metadata.annotations.as_ref()?.get(ANNOTATION)?).ok()?;
    let index = entries.iter().position(|entry| {
        entry.manager.as_ref().is_some_and(|manager| manager.starts_with(MANAGER_PREFIX))
            && fields(entry)["f:metadata"]["f:annotations"].get(format!("f:{ANNOTATION}")).is_some()
    })?;

    let stored = entries[index].time.as_ref()?.0;
    let written = record.written.parse::<Timestamp>().ok()?;
    if written.as_second() + MAX_DELAY < stored.as_second() {
        return None;
    }

    let changes = record.keys.into_iter().filter_map(|(key, time)| {
        // The keys of the last write have the operator's time, which is replaced with the API server's time of that
        // write.
        let time = time.parse().ok().map(|time| if time == written { stored } else { time })?;
        Some((key, Change { time, recorded: true }))
    });
    Some((index, changes.collect()))
}

/// Copies the annotation with the keys' change times from `existing` to `wanted`, so that it alone never causes a
/// write.
pub fn keep(existing: &Secret, wanted: &mut Secret) {
    set(wanted, existing.annotation(ANNOTATION).map(str::to_owned));
}

/// Updates the annotation with the keys' change times in `wanted`, for a write at `now` that replaces `existing`.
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

/// Sets the annotation to `record`, or removes it if that is `None`.
fn set(secret: &mut Secret, record: Option<String>) {
    let annotations = secret.metadata.annotations.get_or_insert_default();
    annotations.remove(ANNOTATION);
    annotations.extend(record.map(|text| (ANNOTATION.to_owned(), text)));
}
