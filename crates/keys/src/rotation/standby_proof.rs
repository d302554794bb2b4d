//! Has the Standby prove that it can read the KMS key with which the Active writes, before a migration.
//!
//! The Active writes one Secret under that key. The replicator copies it, reads it through the Standby's API server,
//! and reports the result.
//!
//! `keys migrate` makes the same test, unless it has `--ignore-standby` or may not read the ConfigMap
//! `kube-public/etcd-encryption-standby-status`.

use std::time::Duration;

use coffer_crypto::kms::key_id_hash;
use coffer_runtime::api::{Api, ApiError, CONFIG_MAPS, ObjectKey, SECRETS};
use coffer_types::time::{Clock, Timestamp};
use serde_json::{Value as Json, json};

use super::Error;
use super::agent::Metrics;
use super::kinds::{Config, FIELD_MANAGER, NAMESPACE, create, get_request};
use super::status::{STALE_AFTER, is_recent};
use crate::pair::{self, KMS_PROBE, KmsReport, StandbyReport};

/// The time that the Standby has to report. Its replicator reads the Secret every five seconds.
const TIMEOUT: Duration = Duration::from_secs(30);
const POLL: Duration = Duration::from_millis(500);

/// Returns why a migration by hand could make the Standby's Secrets unreadable.
///
/// Returns `None` at once on a site without a Standby or a KMS, and for a user who may not read the Standby's report.
pub async fn obstacle(api: &Api, clock: &dyn Clock) -> Result<Option<String>, Error> {
    match read_report(api).await {
        Ok(Some(report)) if report != pair::NO_REPORT => {}
        Err(error) if error.code != 403 => return Err(error.into()),
        _ => return Ok(None),
    }
    // The replicator itself holds back a value under a local key that the Standby lacks.
    if Config::get(api).await.is_ok_and(|config| !config.spec.follows_kms()) {
        return Ok(None);
    }
    let metrics = api.client().request_text(get_request("/metrics")?).await.map_err(ApiError::from)?;
    let write_keys = Metrics::parse(&metrics).plugin_keys;
    if write_keys.is_empty() {
        return Ok(None);
    }

    write_probe(api, clock.now()).await?;
    let deadline = clock.monotonic() + TIMEOUT;
    loop {
        let payload = read_report(api).await?.unwrap_or_default();
        let report: StandbyReport = serde_json::from_str(&payload).unwrap_or_default();
        let is_current = is_recent(report.observed_at.parse().ok(), clock.now(), STALE_AFTER);
        let is_write_key =
            |kms: &KmsReport| write_keys.iter().any(|key| key.key_id_hash == key_id_hash(&kms.key_id));
        if let Some(kms) = KmsReport::of(&payload).filter(|kms| is_current && is_write_key(kms)) {
            return Ok(kms.failure);
        }
        if deadline <= clock.monotonic() {
            return Ok(Some(
                "the Standby has not read a value under the current key ID; check its replicator".to_owned(),
            ));
        }
        clock.sleep(POLL).await;
    }
}

/// Writes the Secret with which the Standby proves that it can read the current key ID.
/// The Secret holds only the time, so that each write changes it and encrypts it again.
pub(super) async fn write_probe(api: &Api, now: Timestamp) -> Result<(), ApiError> {
    let probe = json!({
        "metadata": {"name": KMS_PROBE, "labels": {"coffer.dev/internal": "kms-probe"}},
        "stringData": {"writtenAt": now},
    });
    let key = ObjectKey::new(NAMESPACE, KMS_PROBE);
    match api.merge_patch::<Json>(&SECRETS, &key, "", &probe, FIELD_MANAGER).await {
        Err(error) if error.is_not_found() => create(api, &SECRETS, probe).await,
        result => result.map(drop),
    }
}

async fn read_report(api: &Api) -> Result<Option<String>, ApiError> {
    let object: Option<Json> = api.get(&CONFIG_MAPS, &ObjectKey::new(pair::NAMESPACE, pair::REPORT)).await?;
    Ok(object.map(|object| object["data"][pair::DATA_KEY].as_str().unwrap_or_default().to_owned()))
}
