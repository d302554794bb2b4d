//! Checks a stored status against the API server, because a restored etcd brings back the status of its time.

use coffer_runtime::api::{Api, ApiError, CONFIG_MAPS, NAMESPACES, SECRETS, SERVICE_ACCOUNTS};
use coffer_runtime::clock::SystemClock;
use coffer_types::time::Timestamp;

use super::agent::Metrics;
use super::deadline::{KEY_LIST_TIMEOUT, TIMEOUT_CODE, within};
use super::kinds::{get_request, list};
use super::status::{Condition, KMS_HEALTHY};
use crate::kms_health::{self, KmsHealth};

/// The start time that a process reports can move by a second when the clock is adjusted.
const START_TOLERANCE_MICROS: u64 = 2_000_000;
const OUTDATED: &str =
    "the status is older than the API server's start; waiting for its agent and the manager";
const RECOVER: &str = "give the servers the file that coffer keys recover writes";

/// Checks the key manager's stored status, which a restore of etcd may have brought back. Replaces the condition
/// `Reconciled` if the API server cannot list its objects, or started after the status was written. Returns a message
/// if the status may be outdated.
///
/// `servers` are the start times of the server processes that the manager knew when it wrote the status. With
/// `has_kms`, the server's check of its plugins is read too, since the status can be minutes old.
pub(super) async fn verify_conditions(
    api: &Api,
    conditions: &mut Vec<Condition>,
    servers: Option<&[i64]>,
    has_kms: bool,
    now: Timestamp,
) -> Option<String> {
    if has_kms {
        verify_kms(api, conditions, now).await;
    }
    if conditions.iter().any(|condition| condition.kind == "Reconciled" && condition.status == "False") {
        return None;
    }

    // `replace` swaps the stored condition `Reconciled` for the result of one of the two checks below.
    let is_healthy = conditions.iter().all(|condition| condition.status == "True");
    let mut replace = |status: &str, reason: &str, message: String| {
        conditions.retain(|condition| condition.kind != "Reconciled");
        conditions.push(Condition {
            kind: "Reconciled".to_owned(),
            status: status.to_owned(),
            reason: reason.to_owned(),
            message,
            last_transition_time: now,
        });
    };

    // First check: the server can list the resources that the manager and the agents need for a repair.
    if let Some((code, failure)) = failing_list(api).await {
        let message = if has_kms {
            format!("{failure}; delete nothing, and check that the KMS works and has every key in use")
        } else {
            format!("{failure}; if etcd was restored and this lasts, delete nothing, and {RECOVER}")
        };
        // kube-apiserver responds with 429 until it has filled its cache, which one unreadable value prevents.
        replace(if code == 500 { "False" } else { "Unknown" }, "SecretsUnreadable", message);
        return None;
    }

    // Second check, only for a healthy status: the server's start time is among those that the status lists. Otherwise
    // the server has started since the status was written.
    let known = servers.filter(|_| is_healthy)?;
    let message = match server_start_micros(api).await {
        Ok(started) => {
            let started = started?;
            let is_new = known.iter().all(|start| START_TOLERANCE_MICROS < start.abs_diff(started));
            is_new.then(|| OUTDATED.to_owned())?
        }
        Err(error) if error.code == 403 => return None,
        Err(error) => {
            format!("the status may be older than the API server's start; cannot read /metrics: {error}")
        }
    };
    replace("Unknown", "StatusOutdated", message.clone());
    Some(message)
}

/// Replaces the condition `KMSHealthy` if the server that responds does not confirm it. A stored failure stays,
/// because it may be that of another server.
async fn verify_kms(api: &Api, conditions: &mut Vec<Condition>, now: Timestamp) {
    if conditions.iter().any(|condition| condition.kind == KMS_HEALTHY && condition.status == "False") {
        return;
    }
    let (status, reason, message) = match KmsHealth::read(api.client(), &SystemClock::new()).await {
        Ok(KmsHealth::Works | KmsHealth::Absent) => return,
        Ok(KmsHealth::Fails) => {
            ("False", "KMSUnavailable", format!("the API server's KMS does not work; {}", kms_health::REMEDY))
        }
        Err(error) => ("Unknown", "KMSUnchecked", format!("the KMS was not checked: {error}")),
    };

    conditions.retain(|condition| condition.kind != KMS_HEALTHY);
    conditions.push(Condition {
        kind: KMS_HEALTHY.to_owned(),
        status: status.to_owned(),
        reason: reason.to_owned(),
        message,
        last_transition_time: now,
    });
}

/// Detects, in a cluster without rotation, that etcd may have been restored to a time before `coffer keys init`, so
/// that the servers lack its keys. Returns the failure and its remedy.
pub async fn orphaned_file(api: &Api) -> Option<(String, String)> {
    let (_, failure) =
        failing_list(api).await.filter(|(code, _)| matches!(*code, 429 | 500 | TIMEOUT_CODE))?;
    if KmsHealth::read(api.client(), &SystemClock::new()).await == Ok(KmsHealth::Fails) {
        return Some((format!("the KMS does not work, and {failure}"), kms_health::REMEDY.to_owned()));
    }
    let remedy = format!(
        "if etcd was restored to before coffer keys init, delete nothing: run that command again, which brings \
         the old keys back, or {RECOVER}"
    );
    Some((format!("key rotation is not set up, and {failure}"), remedy))
}

/// Lists the resources that the manager and the agents need for a repair, and returns the status code and the
/// description of the first failure.
///
/// The selector matches no object. A list that the user may not make does not count as a failure.
async fn failing_list(api: &Api) -> Option<(u16, String)> {
    for resource in [SECRETS, CONFIG_MAPS, SERVICE_ACCOUNTS, NAMESPACES] {
        let empty_list = list(api, &resource, "coffer.dev/matches-nothing");
        if let Err(error) = within(&SystemClock::new(), KEY_LIST_TIMEOUT, empty_list).await
            && error.code != 403
        {
            return Some((error.code, format!("the API server cannot list {}s: {error}", resource.kind)));
        }
    }
    None
}

/// Reads the start time of the server that responds. Returns `None` if its metrics have none.
async fn server_start_micros(api: &Api) -> Result<Option<i64>, ApiError> {
    let metrics = api.client().request_text(get_request("/metrics")?).await?;
    Ok(Some(Metrics::parse(&metrics).started_micros).filter(|started| *started != 0))
}
