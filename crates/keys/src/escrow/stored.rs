//! Finds the escrows in a backup, and decrypts them.
//!
//! | Location | Written by | If a rule encrypts it |
//! |---|---|---|
//! | a node's Lease | its agent, from its start | [`super::Copier`] writes a copy |
//! | a node's report in the EtcdEncryptionConfig | its agent, once rotation is set up | the manager writes a copy |
//!
//! The copies are under the etcd keys `/coffer-escrow/leases` and `/coffer-escrow/v1`, each followed by the etcd
//! prefix, and stay when escrow ends.

use std::collections::BTreeMap;
use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use coffer_config::encryption::Transformers;
use coffer_crypto::ENCRYPTED_PREFIX;
use coffer_store::key::clean_prefix;
use coffer_store::kv::Revision;
use coffer_store::snapshot::Record as StoredRecord;
use coffer_types::codec::stored::decode_untyped;
use coffer_types::random::Random;
use serde::Deserialize as _;
use serde_json::Value as Json;

use super::collection::Collection;
use super::encryption::Identities;
use super::lease::{NAME_PREFIX, NodeEscrow, Part, Record, STALE_AFTER};
use crate::audit::snapshot::HashCheck;
use crate::audit::{Auditor, Report};
use crate::backup::{Backup, BackupError};
use crate::error::Error;
use crate::key_file::layout::{KeyId, Rule, distinct};
use crate::key_file::offline_transformers;
use crate::objects::{NAMESPACE, text, to_json};

/// The path of the EtcdEncryptionConfig below the servers' prefix.
const REPORTS: &str = "cluster.alauda.io/etcdencryptionconfigs/default";
/// The etcd prefix to which the nodes' escrowed keys are copied if the objects that hold them are encrypted at rest.
const COPIES: &str = "/coffer-escrow/";
/// Every cluster has this object, so its key shows the servers' prefix.
const SYSTEM_NAMESPACE_KEY: &str = "/namespaces/kube-system";

/// The etcd key to which the key manager copies the escrowed keys from the agents' reports, if those are encrypted at
/// rest. Its value has one node's on each line.
pub(crate) fn reports_copy_key(root: &str) -> String {
    format!("{COPIES}v1{}", root.trim_end_matches('/'))
}

/// The etcd key to which the escrowed keys in the nodes' Leases are copied as a JSON array, if Leases are encrypted at
/// rest.
pub(super) fn leases_copy_key(root: &str) -> String {
    format!("{COPIES}leases{}", root.trim_end_matches('/'))
}

/// The start of the etcd keys of the Leases in `kube-system`. `root` is the servers' prefix, such as `/registry/`.
pub(super) fn leases_path(root: &str) -> String {
    format!("{root}leases/{NAMESPACE}/")
}

/// The values of a backup that may hold an escrow, which is a node's encryption keys encrypted with age. They are
/// collected for every etcd prefix.
#[derive(Default)]
pub struct Escrows {
    /// The newest record of each key.
    values: BTreeMap<String, Newest>,
}

#[derive(Default)]
struct Newest {
    /// The etcd revision of the record, and its position within that revision.
    version: (Revision, i64),
    /// `None` if the newest record deletes the key.
    value: Option<Vec<u8>>,
}

impl Escrows {
    /// Collects the nodes' age-encrypted keys from a backup, in one pass over its records.
    pub fn read(backup: &Backup) -> Result<Self, BackupError> {
        let mut escrows = Self::default();
        backup.records(&mut |record| escrows.add_record(&record))?;
        Ok(escrows)
    }

    /// Audits a backup, and collects the nodes' age-encrypted keys from it during the same pass.
    pub fn audit(
        backup: &Backup,
        auditor: &Auditor,
        hash: HashCheck,
        progress: &mut dyn FnMut(u64, u64),
    ) -> Result<(Report, Self), BackupError> {
        let mut escrows = Self::default();
        let report =
            backup.audit_observed(auditor, hash, progress, &mut |record| escrows.add_record(record))?;
        Ok((report, escrows))
    }

    /// The prefixes under which the backup has a cluster, such as `/registry`.
    pub fn prefixes(&self) -> Vec<&str> {
        self.live().filter_map(|(key, _)| key.strip_suffix(SYSTEM_NAMESPACE_KEY)).collect()
    }

    /// Keeps a record that may hold an escrow or show a prefix, unless a newer record of its key is known.
    fn add_record(&mut self, record: &StoredRecord<'_>) {
        let name = record.key.rsplit(|byte| *byte == b'/').next().unwrap_or_default();
        let is_wanted = name.starts_with(NAME_PREFIX.as_bytes())
            || record.key.starts_with(COPIES.as_bytes())
            || record.key.ends_with(REPORTS.as_bytes())
            || record.key.ends_with(SYSTEM_NAMESPACE_KEY.as_bytes());
        if !is_wanted {
            return;
        }

        let version = (record.revision, record.sub);
        let newest = self.values.entry(String::from_utf8_lossy(record.key).into_owned()).or_default();
        if newest.version <= version {
            *newest = Newest { version, value: (!record.deleted).then(|| record.value.to_vec()) };
        }
    }

    fn live(&self) -> impl Iterator<Item = (&str, &[u8])> {
        self.values.iter().filter_map(|(key, newest)| Some((key.as_str(), newest.value.as_deref()?)))
    }

    fn value(&self, key: &str) -> Option<&[u8]> {
        self.values.get(key)?.value.as_deref()
    }

    /// Returns the encrypted blocks of keys that the backup has below `root`, in two lists: the current ones of running
    /// nodes, and the rest.
    pub(super) fn parts(&self, root: &str) -> (Vec<Part>, Vec<Part>) {
        let escrows = [self.in_reports(root), self.in_leases(root)].concat();
        let mut current = Vec::new();
        let mut earlier = Vec::new();
        for escrow in &escrows {
            let is_outdated = escrows.iter().any(|other| supersedes(other, escrow));
            let list = if is_outdated { &mut earlier } else { &mut current };
            list.push(escrow.record.current.clone());
            earlier.extend_from_slice(&escrow.record.earlier);
        }
        (current, earlier)
    }

    fn in_leases(&self, root: &str) -> Vec<NodeEscrow> {
        let path = leases_path(root);
        let leases: Vec<Option<Json>> =
            self.live().filter(|(key, _)| key.starts_with(&path)).map(|(_, value)| decode(value)).collect();
        let mut escrows: Vec<NodeEscrow> = leases.iter().flatten().filter_map(NodeEscrow::of).collect();

        // The copy is not deleted when escrow ends, so it is used only if the backup has an encrypted escrow Lease.
        if leases.iter().any(Option::is_none) {
            let copy = self.value(&leases_copy_key(root)).unwrap_or_default();
            escrows.extend(serde_json::from_slice::<Vec<NodeEscrow>>(copy).unwrap_or_default());
        }
        escrows
    }

    /// Reads the nodes' encrypted keys from the agents' reports in the backup or, if those are absent or encrypted at
    /// rest, from the key manager's copy.
    fn in_reports(&self, root: &str) -> Vec<NodeEscrow> {
        let Some(config) = self.value(&format!("{root}{REPORTS}")).and_then(decode) else {
            let copy = String::from_utf8_lossy(self.value(&reports_copy_key(root)).unwrap_or_default());
            let from_line = |line: &str| {
                let current = Part { data: line.to_owned(), ..Part::default() };
                NodeEscrow {
                    node: String::new(),
                    confirmed_at: None,
                    record: Record { current, ..Record::default() },
                }
            };
            return copy.lines().map(from_line).collect();
        };

        let reports = config["status"]["deployStatus"].as_object().into_iter().flatten();
        reports.filter_map(|(node, report)| of_report(node, report)).collect()
    }
}

/// Decodes a stored object. Returns `None` if the value is encrypted or malformed.
fn decode(value: &[u8]) -> Option<Json> {
    if value.starts_with(ENCRYPTED_PREFIX) {
        return None;
    }
    decode_untyped(value).ok().map(|object| to_json(&object))
}

fn of_report(node: &str, report: &Json) -> Option<NodeEscrow> {
    let escrow = &report["escrow"];
    let data = escrow["data"].as_str()?.to_owned();
    let recipients = Vec::<String>::deserialize(&escrow["recipients"]).unwrap_or_default();
    let check_values = Vec::<String>::deserialize(&escrow["checkValues"]).unwrap_or_default();

    let mut keys = Vec::<KeyId>::deserialize(&report["evidence"]["known"]).unwrap_or_default();
    keys.retain(|key| check_values.contains(&key.check_value));

    // An agent that cannot write its file renews its report, but not the escrow in it.
    let describes_file = escrow["configHash"] == report["configHash"];
    let confirmed_at = text(escrow, "/observedAt").parse().ok().filter(|_| describes_file);
    let record = Record { current: Part { recipients, keys, data }, ..Record::default() };
    Some(NodeEscrow { node: node.to_owned(), confirmed_at, record })
}

/// Whether `newer` shows that `older` is an earlier state of its node, or belongs to a node that has left.
fn supersedes(newer: &NodeEscrow, older: &NodeEscrow) -> bool {
    let Some(time) = newer.confirmed_at.filter(|time| older.confirmed_at < Some(*time)) else { return false };
    newer.node == older.node || !older.is_confirmed_within(STALE_AFTER, time)
}

impl Collection {
    /// Adds the keys that the nodes have stored in a backup, encrypted with age (their escrows), as far as `identities`
    /// decrypt them. Returns `false` if the backup has no escrow.
    ///
    /// If they decrypt only outdated parts and no current one, [`Self::damage`] gets a warning.
    pub fn add_escrows(
        &mut self,
        backup: &Backup,
        prefix: &str,
        identities: &Identities,
    ) -> Result<bool, Error> {
        let root = clean_prefix(prefix).map_err(Error::rejected)?;
        // A part is one encrypted block. The current ones describe the running nodes' files, and the earlier ones hold
        // former keys.
        let (current, earlier) = Escrows::read(backup).map_err(Error::rejected)?.parts(&root);

        // Take the keys, and the rules of the EncryptionConfiguration (its layout), from each part that decrypts.
        let mut found = false;
        let mut found_current = false;
        let mut failure = None;
        for (index, part) in current.iter().chain(&earlier).enumerate() {
            let escrow = match decrypt(part, identities) {
                Ok(escrow) => escrow,
                Err(cause) => {
                    failure = Some(cause);
                    continue;
                }
            };

            let is_current = index < current.len();
            // Earlier rules would contradict the current ones about the write key, so they are only a fallback.
            if is_current || !found {
                escrow.keys.layouts().for_each(|rules| self.keys.add_layout(rules.to_vec()));
            }
            self.keys.add_escrowed(&escrow.keys);
            found = true;
            found_current |= is_current;
        }

        if found && !found_current {
            let mut warning = "the identity opens only earlier parts of the backup's escrow".to_owned();
            let recipients = distinct(current.iter().flat_map(|part| &part.recipients));
            if !recipients.is_empty() {
                warning += &format!("; its current keys are encrypted to {}", recipients.join(", "));
            }
            self.damage.push(warning);
        }

        // A part that cannot be decrypted is an error only if no other part could be.
        match failure.filter(|_| !found) {
            Some(cause) => Err(Error::Rejected(format!("cannot read the backup's escrow: {cause}"))),
            None => Ok(found),
        }
    }

    /// Adds the keys that the nodes have stored in a backup, but not their rules, which would contradict those of a
    /// later backup.
    pub fn add_escrowed_keys(
        &mut self,
        backup: &Backup,
        prefix: &str,
        identities: &Identities,
    ) -> Result<(), Error> {
        let mut escrowed = Self::default();
        escrowed.add_escrows(backup, prefix, identities)?;
        self.keys.add_escrowed(&escrowed.keys);
        Ok(())
    }

    /// Builds the transformers that decrypt a backup with the collected keys. They follow the configuration that has
    /// the newest key, with every other local key added for reading. Its KMS plugins are not connected.
    pub fn transformers(&self, random: Arc<dyn Random>) -> Result<Transformers, Error> {
        const NAME: &str = "the escrowed configuration";
        let newest = |rules: &&[Rule]| rules.iter().flat_map(|rule| &rule.keys).map(KeyId::revision).max();
        let mut rules = self.keys.layouts().max_by_key(newest).unwrap_or_default().to_vec();
        for rule in &mut rules {
            // The first escrows name a KMS plugin without its definition, so it cannot be rendered.
            rule.keys.retain(|key| self.keys.has(key));
            if rule.keys.is_empty() {
                rule.keys.push(KeyId::default());
            }
            rule.keys = distinct(rule.keys.iter().chain(self.keys.keys().filter(|key| key.is_local())));
        }
        offline_transformers(NAME, &self.keys.render(NAME, &rules, "")?, random)
    }
}

fn decrypt(part: &Part, identities: &Identities) -> Result<Collection, String> {
    let content = STANDARD.decode(&part.data).map_err(|_| "it is not base64")?;
    let mut collection = Collection::default();
    collection.decode(identities.decrypt(content.into())?.expose())?;
    Ok(collection)
}

#[cfg(test)]
mod tests {
    use coffer_types::time::Timestamp;

    use super::*;

    #[test]
    fn an_escrow_is_outdated_by_a_later_one_of_its_node_or_by_five_minutes_of_silence() {
        let escrow = |node: &str, second: Option<i64>| NodeEscrow {
            node: node.to_owned(),
            confirmed_at: second.map(|second| Timestamp::from_second(second).expect("a time")),
            record: Record::default(),
        };
        let newest = escrow("a", Some(1000));
        for (node, second, expected) in [
            ("a", Some(1000), false),
            ("a", Some(999), true),
            ("b", Some(701), false),
            ("b", Some(700), true),
            ("b", None, true),
        ] {
            assert_eq!(supersedes(&newest, &escrow(node, second)), expected, "{node} {second:?}");
            assert!(!supersedes(&escrow(node, second), &newest));
        }
    }
}
