//! Holds back the values under a KMS key ID that the Standby cannot read.
//!
//! After a rotation in the KMS, the Active's clients write under the new key ID at once. A copy would replace a Secret
//! that the Standby reads with one that it may never read. So the Active's test Secret overtakes those values, and they
//! follow when the Standby's API server has returned it.
//!
//! Only a failed read holds a value for long. Without a test Secret or the permission to read it, values are copied.

use std::collections::BTreeMap;
use std::time::Duration;

use coffer_crypto::kms::key_id_hash;
use coffer_runtime::api::{Api, ApiError};
use coffer_store::kv::{KeyValue, Revision};
use serde_json::Value as Json;

use super::batch::Change;
use super::readability::kms_key_id;
use super::rules::CONFIG;
use super::writer::Writer;
use super::{Error, Link, Side, kms_probe, printable};
use crate::pair::{Problem, Reason};

/// How long a new key ID waits for its test Secret. The manager writes that when all servers have the key ID, and each
/// polls its plugin once a minute.
const PROBE_TIMEOUT: Duration = Duration::from_secs(90);

/// What the replicator knows about the Standby's access to each KMS key ID.
pub(super) struct KmsGate {
    standby: Api,
    /// Concurrent transactions wait for this lock, so that only one polls.
    key_ids: tokio::sync::Mutex<BTreeMap<String, Admission>>,
}

/// Monotonic times for one key ID.
struct Admission {
    first_seen: Duration,
    valid_until: Duration,
}

/// What the Active's etcd shows about its KMS.
#[derive(Debug, Default)]
struct Active {
    /// Whether its manager follows the KMS, and so writes a test Secret under each new key ID.
    follows_kms: bool,
    /// The hash of the key ID of its last migration, which has waited for the Standby.
    migrated_to: String,
    /// The key ID and the revision of its test Secret.
    probe: Option<(String, Revision)>,
}

/// The next step for a value whose key ID the Standby has not read yet.
#[derive(Debug, PartialEq, Eq)]
enum Step {
    Copy,
    AwaitProbe,
    ReadProbe,
}

impl KmsGate {
    pub(super) fn new(standby: Api) -> Self {
        Self { standby, key_ids: tokio::sync::Mutex::default() }
    }

    /// Waits until all of `changes` may be written.
    pub(super) async fn admit(&self, writer: &Writer<'_>, changes: &[Change]) -> Result<(), Error> {
        let probe = kms_probe::key(writer.link);
        for change in changes.iter().filter(|change| change.key != probe) {
            let Some(key_id) = change.value.as_deref().and_then(kms_key_id) else { continue };
            let mut key_ids = self.key_ids.lock().await;
            let now = writer.link.clock.monotonic();
            let unknown = Admission { first_seen: now, valid_until: Duration::ZERO };
            let admission = key_ids.entry(key_id.clone()).or_insert(unknown);
            if admission.valid_until <= now {
                admission.valid_until = self.wait(writer, change, &key_id, admission.first_seen).await?;
            }
        }
        Ok(())
    }

    /// Waits until `change` may be written, and returns until when that also holds for other values under `key_id`.
    async fn wait(
        &self,
        writer: &Writer<'_>,
        change: &Change,
        key_id: &str,
        first_seen: Duration,
    ) -> Result<Duration, Error> {
        let Writer { replicator, link, .. } = *writer;
        let is_proven = loop {
            let probe = link.get(Side::Source, kms_probe::key(link)).await?;
            let active = Active::read(link, probe.as_ref()).await?;
            let waited = link.clock.monotonic().saturating_sub(first_seen);

            match (active.step(key_id, change.revision, waited), probe) {
                (Step::Copy, _) => break false,
                (Step::ReadProbe, Some(probe)) => {
                    writer.forward(probe).await?;
                    match kms_probe::read(&self.standby).await {
                        Ok(()) => break active.probe.is_some_and(|(probed, _)| probed == key_id),
                        Err(error) if error.code == 403 => break false,
                        Err(error) => replicator.set_held(Some(held(change, key_id, &error))),
                    }
                }
                _ => {}
            }
            replicator.pause().await;
        };

        replicator.set_held(None);
        Ok(if is_proven { Duration::MAX } else { link.clock.monotonic() + replicator.options.poll_interval })
    }
}

impl Active {
    async fn read(link: &Link, probe: Option<&KeyValue>) -> Result<Self, Error> {
        let stored = link.get(Side::Source, link.key(CONFIG)).await?;
        let config: Json =
            stored.and_then(|item| serde_json::from_slice(&item.value).ok()).unwrap_or_default();
        Ok(Self {
            follows_kms: config["status"]["kms"].is_object(),
            migrated_to: config["status"]["migratedKeyIdHash"].as_str().unwrap_or_default().to_owned(),
            probe: probe.and_then(|probe| Some((kms_key_id(&probe.value)?, probe.mod_revision))),
        })
    }

    /// Decides on a value that was written at `revision`, and whose key ID was first seen `waited` ago.
    ///
    /// A later test Secret under another key ID counts too, because the Standby may have missed two rotations. If it
    /// reads that one, the migration repairs the value.
    fn step(&self, key_id: &str, revision: Revision, waited: Duration) -> Step {
        match &self.probe {
            _ if key_id_hash(key_id) == self.migrated_to => Step::Copy,
            Some((probed, written)) if probed == key_id || revision < *written => Step::ReadProbe,
            _ if self.follows_kms && waited < PROBE_TIMEOUT => Step::AwaitProbe,
            _ => Step::Copy,
        }
    }
}

fn held(change: &Change, key_id: &str, error: &ApiError) -> Problem {
    let key = printable(&change.key);
    let message =
        format!("holding back {key}, which has the key ID {key_id:?}: {}", kms_probe::advice(error));
    Problem { reason: Reason::KeyNotLoaded, message }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_key_id_waits_only_for_a_probe_that_exists_or_is_about_to() {
        let [soon, late] = [PROBE_TIMEOUT - Duration::from_secs(1), PROBE_TIMEOUT];
        for (follows_kms, probe, key_id, waited, expected) in [
            (true, Some(("new", 9)), "old", soon, Step::Copy),
            (true, Some(("new", 1)), "new", late, Step::ReadProbe),
            (true, Some(("newest", 9)), "new", late, Step::ReadProbe),
            (true, Some(("old", 1)), "new", soon, Step::AwaitProbe),
            (true, None, "new", soon, Step::AwaitProbe),
            (true, Some(("old", 1)), "new", late, Step::Copy),
            (false, Some(("new", 1)), "new", soon, Step::ReadProbe),
            (false, None, "new", soon, Step::Copy),
        ] {
            let probe = probe.map(|(key_id, revision)| (key_id.to_owned(), revision));
            let active = Active { follows_kms, migrated_to: key_id_hash("old"), probe };
            assert_eq!(active.step(key_id, 5, waited), expected, "{active:?} {key_id} {waited:?}");
        }
    }
}
