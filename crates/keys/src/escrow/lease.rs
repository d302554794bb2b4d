//! The Lease that holds one node's escrow, and the rule for which earlier escrows stay in it.
//!
//! A Lease needs no CRD, is not replicated to a Standby, and is encrypted only by a wildcard.

use std::time::Duration;

use coffer_config::encryption::reload::content_hash;
use coffer_runtime::api::{Api, ApiError, LEASES};
use coffer_types::names::is_dns1123_subdomain;
use coffer_types::time::Timestamp;
use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};

use crate::key_file::layout::{KeyId, Rule, keys_for};
use crate::objects::{annotation, list, text};

/// The label of the Leases that hold the nodes' encrypted keys, and the annotation with their [`Record`].
pub(super) const ESCROW: &str = "coffer.dev/escrow";
pub(super) const NAME_PREFIX: &str = "coffer-escrow-";
/// How long the encrypted keys in a node's Lease count as current after its agent has last renewed them.
pub(crate) const STALE_AFTER: Duration = Duration::from_secs(300);
/// The size limit of a serialized record, which leaves room within the 256 KiB of an object's annotations.
const LARGEST_RECORD: usize = 200 << 10;

/// One node's escrow: its encryption keys, encrypted to age recipients so that backups can carry them. Only the `data`
/// of its parts is secret.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct Record {
    /// The hash of the node's file.
    pub(super) config_hash: String,
    pub(crate) rules: Vec<Rule>,
    /// The encrypted keys of the node's file as it is now.
    pub(crate) current: Part,
    /// The encrypted keys that have left the file, newest first. An agent cannot decrypt these parts, so it cannot
    /// merge them.
    pub(super) earlier: Vec<Part>,
}

/// One age-encrypted block of keys in a node's escrow, with a readable list of what it contains.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Part {
    pub(crate) recipients: Vec<String>,
    /// The keys and KMS plugins that `data` contains.
    pub(crate) keys: Vec<KeyId>,
    /// The keys in the format of `coffer keys export`, encrypted with age, in base64.
    pub(super) data: String,
}

impl Record {
    /// Appends each of `parts` that has a key that the record still lacks.
    /// Returns the keys that are lost because the record has reached its size limit.
    pub(super) fn keep(&mut self, parts: impl Iterator<Item = Part>) -> Vec<KeyId> {
        let mut size = json!(self).to_string().len();
        let mut dropped = Vec::new();
        for part in parts {
            if part.keys.iter().all(|key| self.has(key)) {
                continue;
            }

            let added = json!(part).to_string().len() + 1;
            if size + added <= LARGEST_RECORD {
                size += added;
                self.earlier.push(part);
            } else {
                dropped.extend(part.keys);
            }
        }
        dropped.retain(|key| !self.has(key));
        dropped
    }

    /// Returns the encrypted blocks of keys, newest first.
    pub(super) fn into_parts(self) -> impl Iterator<Item = Part> {
        [self.current].into_iter().chain(self.earlier)
    }

    /// Whether the node's own configuration encrypts Leases at rest. A backup then needs a copy of this record outside
    /// its Lease, or its keys would be needed to read it.
    pub(crate) fn is_encrypted(&self) -> bool {
        !keys_for(&self.rules, "leases.coordination.k8s.io").iter().all(KeyId::is_identity)
    }

    /// Returns the keys in use that a removed recipient can still decrypt, because an earlier block of the escrow has
    /// them too.
    pub(crate) fn keys_of_former_recipients(&self) -> impl Iterator<Item = &KeyId> {
        let is_former = |recipient: &String| !self.current.recipients.contains(recipient);
        let parts = self.earlier.iter().filter(move |part| part.recipients.iter().any(is_former));
        parts.flat_map(|part| &part.keys).filter(|key| key.is_local() && self.current.keys.contains(key))
    }

    fn has(&self, key: &KeyId) -> bool {
        self.current.keys.contains(key) || self.earlier.iter().any(|part| part.keys.contains(key))
    }
}

/// One node's encrypted copy of its keys, with the time at which its agent last found it current, as a Lease stores it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct NodeEscrow {
    pub(crate) node: String,
    /// The last time at which the agent found that the record describes the file.
    pub(crate) confirmed_at: Option<Timestamp>,
    pub(crate) record: Record,
}

impl NodeEscrow {
    /// Reads a node's encrypted keys from its Lease. Returns `None` if the Lease has no valid record.
    pub(super) fn of(lease: &Json) -> Option<Self> {
        let record: Record = serde_json::from_str(annotation(lease, ESCROW)).ok()?;
        (!record.current.data.is_empty()).then(|| Self {
            node: text(lease, "/spec/holderIdentity").to_owned(),
            confirmed_at: text(lease, "/spec/renewTime").parse().ok(),
            record,
        })
    }

    /// Reads the escrows of all nodes, the most recently confirmed one first.
    pub(crate) async fn list(api: &Api) -> Result<Vec<Self>, ApiError> {
        let mut escrows: Vec<Self> = list(api, &LEASES, ESCROW).await?.iter().filter_map(Self::of).collect();
        escrows.sort_by_key(|escrow| std::cmp::Reverse(escrow.confirmed_at));
        Ok(escrows)
    }

    pub(crate) fn is_confirmed_within(&self, limit: Duration, now: Timestamp) -> bool {
        self.confirmed_at.is_some_and(|time| now.duration_since(time).unsigned_abs() < limit)
    }
}

/// Returns the name of the Lease that holds a node's encrypted keys. An IPv6 address or a path cannot be a part of a
/// name, so its hash is used.
pub(super) fn name(node: &str) -> String {
    let readable = format!("{NAME_PREFIX}{node}");
    if is_dns1123_subdomain(&readable).is_empty() {
        return readable;
    }
    let hash = content_hash(node.as_bytes());
    format!("{NAME_PREFIX}{}", &hash[hash.len() - 16..])
}

#[cfg(test)]
mod tests {
    use super::*;

    fn part(revisions: &[u64], size: usize) -> Part {
        let keys = revisions.iter().map(|revision| KeyId::managed(*revision, revision.to_string())).collect();
        Part { recipients: Vec::new(), keys, data: "A".repeat(size) }
    }

    #[test]
    fn an_earlier_part_stays_only_for_a_key_that_no_newer_one_has() {
        let mut record = Record { current: part(&[3, 4], 1), ..Record::default() };
        let dropped =
            record.keep([part(&[3], 1), part(&[2, 3], 1), part(&[2], 1), part(&[1], 1)].into_iter());
        assert_eq!((record.earlier, dropped), (vec![part(&[2, 3], 1), part(&[1], 1)], Vec::new()));
    }

    #[test]
    fn the_oldest_keys_leave_a_full_record_and_are_named() {
        let size = LARGEST_RECORD * 2 / 5;
        let mut record = Record { current: part(&[3], size), ..Record::default() };
        let dropped = record.keep([part(&[2], size), part(&[1, 2], size)].into_iter());
        assert_eq!((record.earlier.len(), dropped), (1, part(&[1], 0).keys));
        assert!(json!(record).to_string().len() <= LARGEST_RECORD);
    }

    #[test]
    fn every_node_gets_a_valid_name() {
        assert_eq!(name("cp-1.example.com"), "coffer-escrow-cp-1.example.com");
        for node in ["fd00::1", "CP-1", "host:/data/encryption.yaml", "../x", &"a".repeat(253)] {
            assert_eq!(is_dns1123_subdomain(&name(node)), [""; 0], "{node}");
        }
        assert_ne!(name("fd00::1"), name("fd00::2"));
    }
}
