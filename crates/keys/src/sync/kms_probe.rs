//! Finds out for the Active's key manager whether the Standby has a new key of the KMS.
//!
//! The manager writes the Secret [`KMS_PROBE`] under the new key. It is replicated like any other, and is the only
//! Secret that the replicator may read through the Standby's API server.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::time::Duration;

use bytes::Bytes;
use coffer_runtime::api::{Api, ApiError, ObjectKey, SECRETS};
use coffer_store::kv::{KeyValue, Revision};
use parking_lot::Mutex;
use serde::de::IgnoredAny;

use super::diff::Cursor;
use super::readability::kms_key_id;
use super::{Error, Link, Replicator, Side};
use crate::pair::{KMS_PROBE, KmsReport};
use crate::rotation::report::{Writers, kms_writers};

/// The pause, in poll intervals, between reads of the test Secret that shows whether the Standby has a new KMS key.
const READ_INTERVAL: u32 = 5;
/// The first and the longest pause between scans for key IDs, in poll intervals. A scan reads the whole store.
const FIRST_SCAN_PAUSE: u32 = 10;
const LONGEST_SCAN_PAUSE: u32 = 600;

/// The state of the scans that find which KMS key IDs the Standby's values use. They start over when the test Secret
/// ([`KMS_PROBE`]) or the Standby's write keys change.
#[derive(Default)]
struct Scans {
    probe_revision: Revision,
    writers: Option<Writers>,
    /// The monotonic time by which every write under the Standby's earlier write keys must have reached its etcd.
    settled_at: Duration,
    /// The result of the last scan; `None` until one has run.
    key_ids: Option<BTreeSet<String>>,
    /// The monotonic time at which the next scan is due.
    next_at: Duration,
    /// The pause after the next scan, in poll intervals.
    pause: u32,
}

impl Scans {
    /// Discards the last scan after a change, because a value may have been written since under another key ID.
    fn observe(&mut self, probe_revision: Revision, writers: Option<Writers>, now: Duration) {
        if self.writers != writers {
            self.settled_at = now + writers.as_ref().map_or(Duration::ZERO, |writers| writers.prune_delay);
        } else if self.probe_revision == probe_revision {
            return;
        }

        self.probe_revision = probe_revision;
        self.writers = writers;
        self.key_ids = None;
        self.next_at = self.settled_at;
        self.pause = FIRST_SCAN_PAUSE;
    }
}

/// Periodically tests whether the Standby can decrypt the Secret that the Active writes under its current KMS key. The
/// result goes to `report`, which is `None` until that Secret has arrived.
pub(super) async fn run(
    replicator: &Replicator,
    standby: &Api,
    report: &Mutex<Option<KmsReport>>,
) -> Infallible {
    let mut scans = Scans::default();
    loop {
        if let Err(error) = observe(replicator, standby, &mut scans, report).await {
            // The replicator reports the outage of the store. An earlier result must not outlast it.
            tracing::debug!("cannot read the KMS probe: {error}");
            *report.lock() = None;
        }
        replicator.link.clock.sleep(replicator.options.poll_interval * READ_INTERVAL).await;
    }
}

/// Reads the Active's test Secret through the Standby's API server once, and scans the Standby's etcd for KMS key IDs
/// if a scan is due.
async fn observe(
    replicator: &Replicator,
    standby: &Api,
    scans: &mut Scans,
    report: &Mutex<Option<KmsReport>>,
) -> Result<(), Error> {
    let link = &replicator.link;
    let probe = stored_probe(link).await?;
    let Some((key_id, revision)) =
        probe.and_then(|probe| Some((kms_key_id(&probe.value)?, probe.mod_revision)))
    else {
        *report.lock() = None;
        return Ok(());
    };

    let writers = kms_writers(standby, link.clock.now()).await;
    let write_hashes = writers.as_ref().map(|writers| writers.key_id_hashes.clone());
    scans.observe(revision, writers, link.clock.monotonic());

    let failure = read(standby).await.err().as_ref().map(advice);
    // If the probe has changed meanwhile, the API server may have read it under another key.
    if stored_probe(link).await?.is_none_or(|probe| probe.mod_revision != revision) {
        return Ok(());
    }
    let current = KmsReport { key_id, failure, key_ids_in_use: scans.key_ids.clone(), write_hashes };
    *report.lock() = Some(current.clone());

    if scans.next_at <= link.clock.monotonic() {
        scans.key_ids = Some(key_ids_in_use(replicator).await?);
        scans.next_at = link.clock.monotonic() + replicator.options.poll_interval * scans.pause;
        scans.pause = LONGEST_SCAN_PAUSE.min(scans.pause * 2);
        *report.lock() = Some(KmsReport { key_ids_in_use: scans.key_ids.clone(), ..current });
    }
    Ok(())
}

async fn stored_probe(link: &Link) -> Result<Option<KeyValue>, Error> {
    link.get(Side::Target, key(link)).await
}

/// The etcd key of the test Secret.
pub(super) fn key(link: &Link) -> Bytes {
    link.key(&format!("secrets/kube-system/{KMS_PROBE}"))
}

/// Reads the test Secret through the Standby's API server.
pub(super) async fn read(standby: &Api) -> Result<(), ApiError> {
    let found = standby.get::<IgnoredAny>(&SECRETS, &ObjectKey::new("kube-system", KMS_PROBE)).await?;
    found.map(drop).ok_or_else(|| ApiError { code: 404, ..ApiError::unreachable("not found") })
}

/// Describes a failure of [`read`], and what to do about it.
pub(super) fn advice(error: &ApiError) -> String {
    let probe = ObjectKey::new("kube-system", KMS_PROBE);
    match error.code {
        404 => format!("the Standby's API server does not find the Secret {probe}"),
        403 => format!(
            "the replicator may not read the Secret {probe} on the Standby; apply deploy/sync/rbac.yaml there, or \
             upgrade the chart"
        ),
        _ => {
            format!("the Standby cannot read the Secret {probe}; check that its KMS has the new key: {error}")
        }
    }
}

/// Collects the KMS v2 key IDs of all values in the target.
async fn key_ids_in_use(replicator: &Replicator) -> Result<BTreeSet<String>, Error> {
    let link = &replicator.link;
    let mut cursor = Cursor::new(Side::Target, replicator.rules().span(""), link.target_revision().await?);
    let mut key_ids = BTreeSet::new();
    while let Some(item) = cursor.next(link).await? {
        key_ids.extend(kms_key_id(&item.value));
    }
    Ok(key_ids)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_scan_counts_only_if_it_begins_after_the_last_write_under_an_earlier_key_id() {
        let seconds = Duration::from_secs;
        let writers =
            |hash: &str| Some(Writers { key_id_hashes: [hash.to_owned()].into(), prune_delay: seconds(60) });
        let mut scans = Scans::default();
        scans.observe(1, writers("one"), seconds(0));
        scans.key_ids = Some(BTreeSet::new());

        scans.observe(1, writers("one"), seconds(100));
        assert!(scans.key_ids.is_some());

        scans.observe(1, writers("two"), seconds(200));
        assert_eq!((&scans.key_ids, scans.next_at), (&None, seconds(260)));

        scans.observe(2, writers("two"), seconds(210));
        assert_eq!(scans.next_at, seconds(260));
    }
}
