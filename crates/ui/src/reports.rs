//! The reports that the console displays, and the reasons why one can be unavailable.

use async_trait::async_trait;
use coffer_inventory::verdict::Verdict;
use coffer_keys::Health;
use coffer_trace::{Listing, Trace};
use serde::Serialize;

/// Runs the read-only commands whose reports the console displays.
#[async_trait]
pub trait Reports: Send + Sync {
    /// The report of `coffer trace --all` for `namespace`, or of `coffer trace -A` if that is empty.
    async fn listing(&self, namespace: &str) -> Result<Listing, Unavailable>;

    /// The report of `coffer trace secret/NAME`.
    async fn trace(&self, namespace: &str, name: &str) -> Result<Trace, Unavailable>;

    /// The JSON output of `coffer rotate --status -A`, for one namespace unless that is empty.
    async fn rotations(&self, _namespace: &str) -> Result<serde_json::Value, Unavailable> {
        let message = "this console has no report on rotations".to_owned();
        Err(Unavailable { cause: Cause::Absent, message, hint: String::new() })
    }

    /// The report of `coffer check`, for one namespace unless that is empty. It has no test of the webhook.
    async fn installation(&self, _namespace: &str) -> Result<coffer_check::Report, Unavailable> {
        let message = "this console has no report on the installation".to_owned();
        Err(Unavailable { cause: Cause::Absent, message, hint: String::new() })
    }

    /// A description of what is wrong with the operator, if anything is known. The states in the other reports may then
    /// be out of date.
    async fn operator_problem(&self) -> Option<String> {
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
    /// The closing lines of the text output.
    pub notes: Vec<String>,
    /// The command that those lines suggest, or "".
    pub fix: String,
    /// For an audit, the state of each item of `report.copies`.
    pub states: Vec<String>,
}

impl Assessment {
    /// Wraps a report on keys or stored data, with the verdict that corresponds to `health` and without notes.
    pub fn new(report: serde_json::Value, health: Health) -> Self {
        let verdict = match health {
            Health::Healthy => Verdict::Current,
            Health::Failed => Verdict::Stale,
            _ => Verdict::Unknown,
        };
        Self { report, verdict, ..Self::default() }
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
