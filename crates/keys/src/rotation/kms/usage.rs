//! Works out which key IDs the live values still need.
//!
//! The manager has no access to the KMS, and reads only the envelopes. It lists the latest 50 key IDs, and one that
//! appears as `sha256:…` has no stored value yet.

use std::collections::BTreeSet;

use coffer_crypto::kms::key_id_hash;
use coffer_types::time::Timestamp;
use serde::{Deserialize, Serialize};

use super::servers::write_hashes;
use super::{Facts, Follower, Standby};
use crate::rotation::role::Role;

/// The most key IDs that the status lists, each of at most 1 KiB. The oldest unneeded ones are dropped first.
pub(super) const MOST_KEY_IDS: usize = 50;

/// The keys of the KMS that the manager follows.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Kms {
    /// The key IDs that the manager has seen, the most recently discovered first.
    pub keys: Vec<KmsKey>,
    /// The start of the audit from which the counts come.
    pub audited_at: Option<Timestamp>,
    /// Whether this site has a Standby. If so, [`KmsKey::usage`] takes the Standby's values and servers into account.
    pub has_standby: bool,
}

/// One key ID of a KMS v2 plugin.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct KmsKey {
    /// The key ID. It is unknown until a value is stored under it, because servers publish only its hash.
    pub key_id: Option<String>,
    /// The label `key_id_hash` of the servers' metrics.
    pub key_id_hash: String,
    /// Whether the cluster needs the key.
    pub usage: KeyUse,
    /// The number of live values under it on this site.
    pub objects: Option<u64>,
    /// Whether the Standby has a live value under it.
    pub on_standby: Option<bool>,
}

/// Whether a cluster needs a key of its KMS.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum KeyUse {
    /// Some API server of either site writes with it.
    Write,
    /// A live value on one of the sites is stored under it.
    Needed,
    /// No server writes with it, and no live value needs it. Backups may.
    Unneeded,
    /// It is not proven whether any site still needs the key.
    #[default]
    Unknown,
}

impl Kms {
    /// Withdraws each statement that a key is unneeded, because the status may no longer describe the present.
    pub(in crate::rotation) fn mark_unneeded_as_unknown(&mut self) {
        for key in self.keys.iter_mut().filter(|key| key.usage == KeyUse::Unneeded) {
            key.usage = KeyUse::Unknown;
        }
    }
}

impl Follower {
    /// Describes the use of each key ID.
    /// `earlier` is the stored description, which is the only record of key IDs that no value names any more.
    pub(in crate::rotation) fn describe(&self, facts: &Facts<'_>, earlier: Option<&Kms>) -> Kms {
        let census = self.census();
        let probe = self.target().and_then(|target| facts.standby.probe_under(target));
        let on_standby =
            probe.filter(|probe| probe.failure.is_none()).and_then(|probe| probe.key_ids_in_use.as_ref());
        let standby_writes = probe.and_then(|probe| probe.write_hashes.as_ref());
        let mut writing = write_hashes(facts.members);
        writing.extend(standby_writes.into_iter().flatten().map(String::as_str));

        let mut keys = earlier.map(|kms| kms.keys.clone()).unwrap_or_default();
        let stored = census.iter().flat_map(|census| census.by_key_id.keys());
        for key_id in stored.chain(on_standby.into_iter().flatten()) {
            find_or_insert(&mut keys, &key_id_hash(key_id)).key_id = Some(key_id.clone());
        }
        for hash in &writing {
            find_or_insert(&mut keys, hash);
        }
        keys.retain(|key| key.key_id.is_some() || writing.contains(key.key_id_hash.as_str()));

        let covers_standby = on_standby.is_some() && standby_writes.is_some();
        // A Standby never reports a key ID as unneeded, because it cannot know what the Active still has to send.
        let covers_all_sites =
            facts.role == Role::Active && (*facts.standby == Standby::Absent || covers_standby);
        let is_conclusive = covers_all_sites
            && self.is_settled(facts)
            && census.is_some_and(|census| census.unattributed == 0);
        for key in &mut keys {
            let key_id = key.key_id.as_deref().unwrap_or_default();
            key.objects = census.map(|census| census.by_key_id.get(key_id).copied().unwrap_or(0));
            key.on_standby = on_standby.map(|in_use| in_use.contains(key_id));
            key.usage = usage(key, &writing, is_conclusive);
        }
        shorten(&mut keys);

        let audited_at = self.audit().map(|audit| audit.time);
        Kms { keys, audited_at, has_standby: *facts.standby != Standby::Absent }
    }
}

/// Returns the key with this hash, after inserting it at the front if it is new.
fn find_or_insert<'a>(keys: &'a mut Vec<KmsKey>, hash: &str) -> &'a mut KmsKey {
    let index = keys.iter().position(|key| key.key_id_hash == hash).unwrap_or_else(|| {
        keys.insert(0, KmsKey { key_id_hash: hash.to_owned(), ..KmsKey::default() });
        0
    });
    &mut keys[index]
}

fn usage(key: &KmsKey, writing: &BTreeSet<&str>, is_conclusive: bool) -> KeyUse {
    if writing.contains(key.key_id_hash.as_str()) {
        KeyUse::Write
    } else if key.objects.is_some_and(|count| count != 0) || key.on_standby == Some(true) {
        KeyUse::Needed
    } else if is_conclusive {
        KeyUse::Unneeded
    } else {
        KeyUse::Unknown
    }
}

/// Drops keys beyond [`MOST_KEY_IDS`]: the least needed first, and among those the oldest. A write key always stays.
fn shorten(keys: &mut Vec<KmsKey>) {
    for dispensable in [KeyUse::Unneeded, KeyUse::Unknown, KeyUse::Needed] {
        while MOST_KEY_IDS < keys.len()
            && let Some(oldest) = keys.iter().rposition(|key| key.usage == dispensable)
        {
            keys.remove(oldest);
        }
    }
}
