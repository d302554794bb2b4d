//! Finds the target's objects that have the name of an arriving one, but another UID.
//!
//! The Standby's controllers create them from replicated owners. Kubernetes' garbage collector takes a write
//! over one for an addition, and keeps its dependents. The writer therefore deletes it first.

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

/// Even a brief absence of one of these would take away keys, an API, permissions or storage.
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

/// Their controllers create no claims.
const STATELESS: [&str; 7] =
    ["cronjobs", "daemonsets", "deployments", "jobs", "replicasets", "replicationcontrollers", "services"];

/// What a transaction needs so that it changes no object's UID.
#[derive(Default)]
pub(super) struct Namesakes {
    /// To be written before it.
    pub(super) deletions: Vec<Change>,
    /// The keys that must then still be absent.
    pub(super) absent: Vec<Bytes>,
}

impl Namesakes {
    /// Sends no request unless a change has a readable UID.
    pub(super) async fn find(link: &Link, gate: &Gate, changes: &[Change]) -> Result<Self, Error> {
        let uid = |key: &[u8], value: &[u8]| {
            let path = key.strip_prefix(link.root.as_bytes())?;
            if REPLACED_IN_PLACE.iter().any(|kind| path.starts_with(kind.as_bytes())) {
                return None;
            }
            gate.lineage(link, key, value).map(|it| it.uid).filter(|uid| !uid.is_empty())
        };
        let mut arriving: BTreeMap<Bytes, String> = changes
            .iter()
            .filter_map(|it| Some((it.key.clone(), uid(&it.key, it.value.as_ref()?)?)))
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
            if uid(&item.key, &item.value).is_some_and(|own| arriving.get(&item.key) != Some(&own))
                && !may_own_claims(link, &item.key).await?
            {
                deletions.push(Change::delete(item));
            } else {
                arriving.remove(&item.key);
            }
        }
        Ok(Self { deletions, absent: arriving.into_keys().collect() })
    }
}

/// Whether deleting the object could make the garbage collector delete a claim, and so a volume's data.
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
        let claim = Object::parse(&item.value).map(|it| it.metadata);
        if claim.is_none_or(|it| !it.owner_references.is_empty() && !it.is_owned_by_pods()) {
            return Ok(true);
        }
    }
    Ok(false)
}
