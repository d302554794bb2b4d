//! The reports that the console displays, and the reasons why one can be unavailable.

use async_trait::async_trait;
use coffer_inventory::verdict::Verdict;
use coffer_keys::Health;
use coffer_keys::rotation::report::{Activity, Verdict as KeysVerdict};
use coffer_trace::{Credentials, Listing, Trace};
use serde::Serialize;

use crate::view::{Badge, Tone};

/// Runs the read-only commands whose reports the console displays.
#[async_trait]
pub trait Reports: Send + Sync {
    /// Sends the API server of `site` a request that costs it nothing. Only [`Cause::Disconnected`] counts as an error.
    async fn probe(&self, site: Site) -> Result<(), Unavailable>;

    /// The report of `coffer trace --all` for `namespace`, or of `coffer trace -A` if that is empty.
    async fn listing(&self, namespace: &str) -> Result<Listing, Unavailable>;

    /// The report of `coffer trace secret/NAME`.
    async fn trace(&self, namespace: &str, name: &str) -> Result<Trace, Unavailable>;

    /// The report of `coffer credentials` for `namespace`, or with `-A` if that is empty.
    async fn credentials(&self, _namespace: &str) -> Result<Credentials, Unavailable> {
        let message = "this console has no report on credentials".to_owned();
        Err(Unavailable { cause: Cause::Absent, message, hint: String::new() })
    }

    /// The items of `coffer rotate --status -A`, each with its [`Badge`], for one namespace unless that is empty.
    async fn rotations(&self, _namespace: &str) -> Result<serde_json::Value, Unavailable> {
        let message = "this console has no report on rotations".to_owned();
        Err(Unavailable { cause: Cause::Absent, message, hint: String::new() })
    }

    /// The report of `coffer check`, for one namespace unless that is empty. It has no test of the webhook.
    async fn installation(&self, _namespace: &str) -> Result<coffer_check::Report, Unavailable> {
        let message = "this console has no report on the installation".to_owned();
        Err(Unavailable { cause: Cause::Absent, message, hint: String::new() })
    }

    /// Why the states in the other reports may be out of date, unless an operator is known to run for `namespace`.
    async fn operator_warning(&self, _namespace: &str) -> Option<Warning> {
        None
    }

    /// The name of the kubeconfig's context.
    fn context(&self) -> Option<String> {
        None
    }

    /// The report of `coffer keys status` for one site.
    async fn keys(&self, site: Site) -> Result<Assessment, Unavailable>;

    /// The report of `coffer audit`.
    async fn audit(&self) -> Result<Assessment, Unavailable>;
}

/// A message above a report.
#[derive(Debug, Clone, Serialize)]
pub struct Warning {
    /// [`Tone::Warning`] for a known problem, and [`Tone::Unknown`] for a doubt.
    pub tone: Tone,
    /// The message, without a final period.
    pub message: &'static str,
}

/// One of the two clusters of a disaster-recovery pair.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Site {
    /// The cluster that all other reports describe.
    Local,
    /// The other cluster of the pair.
    Peer,
}

/// A command's `-o json` output, with its verdict and the conclusions of its text output.
#[derive(Debug, Clone, Default, Serialize)]
pub struct Assessment {
    /// The JSON output.
    pub report: serde_json::Value,
    /// The report's verdict, in the terms of a trace.
    pub verdict: Verdict,
    /// The verdict as the page shows it.
    pub badge: Badge,
    /// The closing lines of the text output.
    pub notes: Vec<String>,
    /// The command that those lines suggest, or "".
    pub fix: String,
    /// For an audit, the state of each item of `report.copies`.
    pub states: Vec<String>,
}

impl Assessment {
    /// Wraps the report of `coffer keys status`. Its warnings become the notes.
    pub fn of_keys(report: serde_json::Value, verdict: KeysVerdict) -> Self {
        let badge = match verdict.health {
            Health::Failed => Tone::Stale.badge("has a problem"),
            Health::Unknown => Tone::Unknown.badge("unknown"),
            Health::Pending => Tone::InProgress.badge("pending"),
            Health::Healthy if verdict.activity == Activity::Rotating => {
                Tone::InProgress.badge("in progress")
            }
            Health::Healthy if verdict.activity == Activity::Paused => Tone::Warning.badge("paused"),
            Health::Healthy if verdict.warnings.is_empty() => Tone::Current.badge("healthy"),
            Health::Healthy => Tone::Warning.badge("has a warning"),
        };
        Self { notes: verdict.warnings, ..Self::new(report, verdict.health, badge) }
    }

    /// Wraps the report of `coffer audit`, without notes. `is_rotating` says that a healthy key rotation explains all
    /// its findings.
    pub fn of_audit(report: serde_json::Value, health: Health, is_rotating: bool) -> Self {
        match health {
            Health::Healthy => Self::new(report, health, Tone::Current.badge("no finding")),
            _ if is_rotating => Self::new(report, Health::Pending, Tone::InProgress.badge("in progress")),
            Health::Failed => Self::new(report, health, Tone::Stale.badge("not clean")),
            Health::Pending | Health::Unknown => Self::new(report, health, Tone::Unknown.badge("unknown")),
        }
    }

    fn new(report: serde_json::Value, health: Health, badge: Badge) -> Self {
        let verdict = match health {
            Health::Healthy => Verdict::Current,
            Health::Failed => Verdict::Stale,
            _ => Verdict::Unknown,
        };
        Self { report, verdict, badge, ..Self::default() }
    }
}

/// The reason why there is no report.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Unavailable {
    /// The kind of failure.
    pub cause: Cause,
    /// The error.
    pub message: String,
    /// The suggested action, or "".
    pub hint: String,
}

/// Why the console could not get a report.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum Cause {
    /// The server does not respond, or no longer accepts the credentials.
    Disconnected,
    /// The user lacks a permission.
    Forbidden,
    /// The cluster does not have the namespace or the feature.
    Absent,
    /// Any other error.
    Failed,
}

/// The facts that do not change while the console runs.
#[derive(Debug, Clone, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Session {
    /// The API server's URL.
    pub server: String,
    /// The URL of the other site's API server, if one was specified.
    pub peer: Option<String>,
    /// The namespace of the kubeconfig's context, for users who may not list all.
    pub namespace: String,
    /// The flags that commands need to reach the cluster, quoted for a shell, each after a space.
    pub connection_flags: String,
    /// The flags that name etcd and its encryption configuration, quoted for a shell, each after a space.
    pub store_flags: String,
    /// The seconds for which a comparison with an external store is reused; `None` if no store is read.
    pub source_seconds: Option<u64>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_healthy_keys_at_rest_are_green() {
        for (health, activity, tone) in [
            (Health::Healthy, Activity::Resting, Tone::Current),
            (Health::Healthy, Activity::Rotating, Tone::InProgress),
            (Health::Healthy, Activity::Paused, Tone::Warning),
            (Health::Failed, Activity::Paused, Tone::Stale),
        ] {
            let verdict = KeysVerdict { health, activity, warnings: Vec::new() };
            assert_eq!(
                Assessment::of_keys(serde_json::Value::Null, verdict).badge.tone,
                tone,
                "{activity:?}"
            );
        }
    }
}
