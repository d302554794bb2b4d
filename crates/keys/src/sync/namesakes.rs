//! Finds the target's objects that have the name of an arriving one, but another UID.
//!
//! The Standby's controllers create such objects from replicated owners. If one is overwritten, Kubernetes' garbage
//! collector sees only an addition, and keeps the old object's dependents. The writer therefore deletes it first.
//!
//! Namespaces, CRDs, permissions, storage, possible owners of claims, and encrypted objects are overwritten instead,
//! which can leave orphans. With `--encryption-provider-config`, the replicator and `sync check` treat encrypted
//! objects like the others.

use std::collections::BTreeMap;

use bytes::Bytes;
use coffer_store::kv::{Op, OpResponse, RangeRequest, Txn, prefix_end};
use coffer_store::stored_resource::stored_resource;

use super::batch::Change;
use super::diff::Cursor;
use super::gate::Gate;
use super::object::Object;
use super::rules::{BUNDLES, CRDS};
use super::{Error, Link, Side};

/// The kinds that are never deleted first: even a brief absence would take away keys, an API, permissions or storage.
const REPLACED_IN_PLACE: [&str; 10] = [
    BUNDLES,
    CRDS,
    "clusterrolebindings/",
    "clusterroles/",
    "namespaces/",
    "persistentvolumeclaims/",
    "persistentvolumes/",
    "rolebindings/",
    "roles/",
    "serviceaccounts/",
];

/// The built-in resources whose controllers create no PersistentVolumeClaims.
const STATELESS: [&str; 7] =
    ["cronjobs", "daemonsets", "deployments", "jobs", "replicasets", "replicationcontrollers", "services"];

/// The preparation for replicated objects whose names the Standby uses for objects with other UIDs (namesakes). Those
/// are deleted first, so that its garbage collector removes their dependents.
#[derive(Default)]
pub(super) struct Namesakes {
    /// The deletions of the namesakes, which must be written before the transaction.
    pub(super) deletions: Vec<Change>,
    /// The keys that must still be absent when the transaction runs, because a controller may recreate them.
    pub(super) absent: Vec<Bytes>,
}

impl Namesakes {
    /// Finds the Standby's objects that `changes` would overwrite with an object of another UID. No request is sent
    /// unless a change has a readable UID.
    pub(super) async fn find(link: &Link, gate: &Gate, changes: &[Change]) -> Result<Self, Error> {
        let uid = |key: &[u8], value: &[u8]| {
            let path = key.strip_prefix(link.root.as_bytes())?;
            if REPLACED_IN_PLACE.iter().any(|kind| path.starts_with(kind.as_bytes())) {
                return None;
            }
            gate.lineage(link, key, value).map(|lineage| lineage.uid).filter(|uid| !uid.is_empty())
        };
        let mut arriving: BTreeMap<Bytes, String> = changes
            .iter()
            .filter_map(|change| Some((change.key.clone(), uid(&change.key, change.value.as_ref()?)?)))
            .collect();
        if arriving.is_empty() {
            return Ok(Self::default());
        }

        let read = |key: &Bytes| Op::Range(RangeRequest { start: key.clone(), ..RangeRequest::default() });
        let reads = Txn { success: arriving.keys().map(read).collect(), ..Txn::default() };

        let mut deletions = Vec::new();
        for response in link.target.txn(reads).await.map_err(Error::Target)?.responses {
            let OpResponse::Range(mut found) = response else { continue };
            let Some(item) = found.items.pop() else { continue };
            let has_other_uid =
                uid(&item.key, &item.value).is_some_and(|own| arriving.get(&item.key) != Some(&own));
            if has_other_uid && !may_own_claims(link, &item.key).await? {
                deletions.push(Change::delete(item));
            } else {
                arriving.remove(&item.key);
            }
        }
        Ok(Self { deletions, absent: arriving.into_keys().collect() })
    }
}

/// Whether deleting the object could make the garbage collector delete a PersistentVolumeClaim, and so a volume's data.
async fn may_own_claims(link: &Link, key: &[u8]) -> Result<bool, Error> {
    let key = String::from_utf8_lossy(key);
    let Some((kind, name)) = stored_resource(&link.root, &key) else { return Ok(true) };
    if !kind.group.contains('.') && STATELESS.contains(&kind.resource) {
        return Ok(false);
    }

    let namespace = name.trim_end_matches(|c| c != '/');
    let start = link.key(&format!("persistentvolumeclaims/{namespace}"));
    let mut claims = Cursor::new(Side::Target, start.clone()..prefix_end(&start), 0);
    while let Some(item) = claims.next(link).await? {
        let claim = Object::parse(&item.value).map(|object| object.metadata);
        if claim.is_none_or(|claim| !claim.owner_references.is_empty() && !claim.is_owned_by_pods()) {
            return Ok(true);
        }
    }
    Ok(false)
}
