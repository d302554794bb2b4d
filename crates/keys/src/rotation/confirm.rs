//! Checks a stored status against the API server, because a restored etcd brings back the status of its time.

use coffer_runtime::api::{Api, ApiError, CONFIG_MAPS, NAMESPACES, SECRETS, SERVICE_ACCOUNTS};
use coffer_runtime::clock::SystemClock;
use coffer_types::time::Timestamp;

use super::agent::Metrics;
use super::deadline::{KEY_LIST, MISSED, within};
use super::kinds::{get_request, list};
use super::status::Condition;

/// The start that a process reports can move by a second when the clock is adjusted.
const START_TOLERANCE_MICROS: u64 = 2_000_000;
const OUTDATED: &str =
    "the status is older than the API server's start; waiting for its agent and the manager";
const RECOVER: &str = "give the servers the file that coffer keys recover writes";

/// Replaces the condition `Reconciled` if the server contradicts it. Returns a message if it may be outdated.
///
/// `servers` are the starts of the server processes that the manager knew when it wrote the status.
pub(super) async fn doubt(
    api: &Api,
    conditions: &mut Vec<Condition>,
    servers: Option<&[i64]>,
    now: Timestamp,
) -> Option<String> {
    if conditions.iter().any(|it| it.kind == "Reconciled" && it.status == "False") {
        return None;
    }
    let is_healthy = conditions.iter().all(|it| it.status == "True");
    let mut replace = |status: &str, reason: &str, message: String| {
        conditions.retain(|condition| condition.kind != "Reconciled");
        let [kind, status, reason] = ["Reconciled", status, reason].map(str::to_owned);
        conditions.push(Condition { kind, status, reason, message, last_transition_time: now });
    };
    if let Some((code, failure)) = failing_list(api).await {
        let message =
            format!("{failure}; if etcd was restored and this lasts, delete nothing, and {RECOVER}");
        // kube-apiserver responds with 429 until it has filled its cache, which one unreadable value prevents.
        replace(if code == 500 { "False" } else { "Unknown" }, "SecretsUnreadable", message);
        return None;
    }
    let known = servers.filter(|_| is_healthy)?;
    let message = match start(api).await {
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

/// For a cluster without rotation: the failure that a restore to before `keys init` causes, and its remedy.
pub async fn orphaned_file(api: &Api) -> Option<(String, String)> {
    let (_, failure) = failing_list(api).await.filter(|(code, _)| matches!(*code, 429 | 500 | MISSED))?;
    let remedy = format!(
        "if etcd was restored to before coffer keys init, delete nothing: run that command again, which brings \
         the old keys back, or {RECOVER}"
    );
    Some((format!("key rotation is not set up, and {failure}"), remedy))
}

/// The status code and description of a failure to list what the manager and the agents need in order to repair.
///
/// The lists return no object, and may be forbidden.
async fn failing_list(api: &Api) -> Option<(u16, String)> {
    for resource in [SECRETS, CONFIG_MAPS, SERVICE_ACCOUNTS, NAMESPACES] {
        let nothing = list(api, &resource, "coffer.dev/matches-nothing");
        if let Err(error) = within(&SystemClock::new(), KEY_LIST, nothing).await
            && error.code != 403
        {
            return Some((error.code, format!("the API server cannot list {}s: {error}", resource.kind)));
        }
    }
    None
}

/// The start of the server that responds, if its metrics have one.
async fn start(api: &Api) -> Result<Option<i64>, ApiError> {
    let metrics = api.client().request_text(get_request("/metrics")?).await?;
    Ok(Some(Metrics::parse(&metrics).started_micros).filter(|started| *started != 0))
}
