//! Finds the Standby's own objects that have outlived all their owners, such as the Pods of a replaced ReplicaSet.

use std::collections::HashSet;

use bytes::Bytes;
use coffer_store::kv::{KeyValue, Revision};
use coffer_store::stored_resource::stored_resource;

use super::super::diff::Cursor;
use super::super::gate::Gate;
use super::super::object::{Object, Owner};
use super::super::{Error, Link, Rules, Side};
use super::{CATCH_UP, Finding};

/// An index of the Standby's objects, which shows whether an owner reference still points to one.
#[derive(Default)]
struct StoredObjects {
    uids: HashSet<String>,
    /// The names of the objects whose UID is encrypted.
    unreadable: HashSet<String>,
    /// The API groups of which the target stores at least one object.
    groups: HashSet<String>,
}

impl StoredObjects {
    /// Whether the owner is certain to be gone from the target. Owners that are Pods or Nodes never count as gone.
    fn lacks(&self, owner: &Owner) -> bool {
        let group = owner.api_version.split_once('/').unwrap_or_default().0;
        // An aggregated API stores its objects elsewhere.
        let is_stored = !group.contains('.') || self.groups.contains(group);
        is_stored
            && !owner.is_local()
            && !self.uids.contains(&owner.uid)
            && !self.unreadable.contains(&owner.name)
    }
}

/// Finds the objects that have no owner left at this revision of the target, and still exist a moment later.
///
/// Copies of the source's objects, and keys that the rules ignore, are not reported.
///
/// The target is the Standby's etcd, and the source the Active's. `gate` decrypts values, as far as it has their keys.
pub(super) async fn find(
    link: &Link,
    rules: &Rules,
    gate: &Gate,
    revision: Revision,
) -> Result<Finding, Error> {
    let metadata = |item: &KeyValue| {
        let parse = |value: &[u8]| Object::parse(value).map(|object| object.metadata);
        parse(&item.value).or_else(|| parse(gate.decrypt(link, &item.key, &item.value)?.expose()))
    };

    // One scan of everything but Events collects the possible owners, and the objects that name an owner.
    let mut stored = StoredObjects::default();
    let mut dependents = Vec::new();
    let all = rules.span("");
    let events = rules.span("events/");
    for span in [all.start..events.start, events.end..all.end] {
        let mut cursor = Cursor::new(Side::Target, span, revision);
        while let Some(item) = cursor.next(link).await? {
            let key = String::from_utf8_lossy(&item.key);
            stored
                .groups
                .extend(stored_resource(&link.root, &key).map(|(resource, _)| resource.group.to_owned()));
            let Some(found) = metadata(&item) else {
                stored.unreadable.extend(key.rsplit('/').next().map(str::to_owned));
                continue;
            };
            if !found.owner_references.is_empty() && !rules.ignores(&item.key) {
                // A clone would keep the whole page in memory.
                dependents.push((Bytes::copy_from_slice(&item.key), found.owner_references));
            }
            stored.uids.insert(found.uid);
        }
    }

    // The candidates are the objects whose owners are all certainly gone.
    dependents.retain(|(_, owners)| owners.iter().all(|owner| stored.lacks(owner)));
    if !dependents.is_empty() {
        // The garbage collector may be about to delete them.
        link.clock.sleep(CATCH_UP).await;
    }

    // Each candidate is read again, and counts only if it still has the same owners and is not being deleted.
    let mut orphans = Finding::default();
    for (key, owners) in dependents {
        let Some(item) = link.get(Side::Target, key.clone()).await? else { continue };
        let is_unchanged = metadata(&item).is_some_and(|current| {
            current.deletion_timestamp.is_none() && current.owner_references == owners
        });
        let is_copy = rules.copies(&key) && link.get(Side::Source, key).await?.is_some();
        if is_unchanged && !is_copy {
            orphans.add(&item);
        }
    }
    Ok(orphans)
}
