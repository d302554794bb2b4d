//! The API servers, and what their agents' reports establish about them.

use coffer_config::encryption::reload::content_hash;
use coffer_types::time::Timestamp;

use super::{Node, Problem};
use crate::rotation::identity::started_micros;
use crate::rotation::layout::KeyId;
use crate::rotation::status::{DeployState, NodeStatus, STALE_AFTER, is_recent};

/// The API servers that must load a key before it may write.
#[derive(Debug, Clone, Default)]
pub struct Members {
    pub(crate) reports: Vec<(String, NodeStatus)>,
    /// The servers without an agent.
    pub(crate) missing: Vec<String>,
    /// Whether a live identity Lease belongs to a server that no agent reads.
    has_server_without_agent: bool,
    /// Why backups of etcd do not contain the agents' copies of the keys (the escrows) in a readable form.
    escrow_failure: Option<String>,
}

/// A reason for which a condition is not healthy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Concern {
    /// The evidence shows a fault, and the condition is `False`.
    Failed(Problem),
    /// Evidence is missing, and the condition is `Unknown`.
    Unknown(Problem),
}

impl Members {
    /// Lists the API servers from the agents' reports, the expected nodes without a report, and the names of the
    /// servers' live identity Leases.
    pub fn new(reports: Vec<(String, NodeStatus)>, unreported: Vec<String>, leases: &[String]) -> Self {
        let unaccounted = leases_without_agent(leases, &reports);
        let has_server_without_agent = !unaccounted.is_empty();
        let missing = if unreported.is_empty() { unaccounted } else { unreported };
        Self { reports, missing, has_server_without_agent, escrow_failure: None }
    }

    /// Records that backups cannot provide the agents' copies of the keys, because the reports that hold them are
    /// themselves encrypted at rest. No key then counts as escrowed.
    pub fn discount_escrows(&mut self, cause: String) {
        self.escrow_failure = Some(cause);
    }

    /// The servers in the form that the rotation's state machine needs. If two agents read the same server, neither
    /// counts as loaded.
    pub fn nodes(&self) -> Vec<Node> {
        let reported = self.reports.iter().map(|(name, report)| Node {
            name: name.clone(),
            loaded: report.loaded_generation.filter(|_| self.agent_of_same_server(name, report).is_none()),
            rules: report.rules.clone(),
        });
        reported
            .chain(self.missing.iter().map(|name| Node { name: name.clone(), ..Node::default() }))
            .collect()
    }

    /// The highest number in a key name like `key_3`, in any node's encryption file or key history.
    pub fn highest_revision(&self) -> u64 {
        self.reports.iter().map(|(_, report)| report.highest_revision).max().unwrap_or(0)
    }

    /// The names of the nodes whose report meets a condition.
    pub(crate) fn named(&self, wanted: impl Fn(&NodeStatus) -> bool) -> Vec<&str> {
        self.reports.iter().filter(|(_, report)| wanted(report)).map(|(name, _)| name.as_str()).collect()
    }

    /// The nodes whose agent has not read its server since the manager published `token`.
    pub(crate) fn not_repeating(&self, token: &str) -> Vec<&str> {
        self.named(|report| {
            report.evidence.as_ref().is_none_or(|evidence| !evidence.responds || evidence.challenge != token)
        })
    }

    /// The nodes whose last report is too old to describe the present.
    pub(crate) fn silent(&self, now: Timestamp) -> Vec<&str> {
        self.named(|report| !is_recent(report.observed_at, now, STALE_AFTER))
    }

    pub(crate) fn is_escrowed(&self, key: &KeyId) -> bool {
        let mut escrows = self.reports.iter().filter_map(|(_, report)| report.escrow.as_ref());
        self.escrow_failure.is_none() && escrows.any(|escrow| escrow.check_values.contains(&key.check_value))
    }

    /// Reports a key of some node's file that is in no escrow, the encrypted copy of the keys that backups carry.
    /// Returns `None` if no agent keeps one.
    pub(super) fn escrow_problem(&self) -> Option<Problem> {
        self.reports.iter().find_map(|(_, report)| report.escrow_data())?;
        let message = self.escrow_failure.clone().or_else(|| {
            self.reports.iter().find_map(|(name, report)| {
                let mut keys = report.rules.iter().flat_map(|rule| &rule.keys);
                let key = keys.find(|key| key.is_local() && !self.is_escrowed(key))?;
                Some(format!("{key} is in no escrow; run the agent of {name} with --escrow-recipient"))
            })
        })?;
        Some(Problem::new("EscrowIncomplete", message))
    }

    /// The name of another agent that reads the same server process as the agent `name`.
    fn agent_of_same_server(&self, name: &str, report: &NodeStatus) -> Option<&str> {
        let process = report.process()?;
        let mut others = self.reports.iter().filter(|(other, _)| other != name);
        others.find(|(_, other)| other.process() == Some(process)).map(|(other, _)| other.as_str())
    }

    /// Reports the running servers that have no agent.
    /// Returns `None` while two agents read one server, because one of them then has the wrong address.
    pub(super) fn servers_without_agent(&self) -> Option<Problem> {
        let is_shared =
            self.reports.iter().any(|(name, report)| self.agent_of_same_server(name, report).is_some());
        (self.has_server_without_agent && !is_shared).then(|| {
            let message = format!(
                "no agent reports for {}; run coffer keys agent there with that API server as --apiserver-url, \
                 or stop the server, which then counts for up to 2 minutes",
                self.missing.join(", ")
            );
            Problem::new("AgentMissing", message)
        })
    }

    /// Reports the agents whose release is too old to check their servers again when the manager requests it.
    pub(super) fn outdated_agents(&self) -> Option<Problem> {
        let names = self.named(|report| report.evidence.is_none()).join(", ");
        let message = format!(
            "upgrade coffer keys agent on {names}; its proofs do not expire, so no key is promoted or pruned"
        );
        (!names.is_empty()).then(|| Problem::new("AgentOutdated", message))
    }

    /// Returns why it is not known which keys some API server has loaded, such as a failed or missing agent. Returns
    /// `None` if every server's keys are proven.
    pub(crate) fn concern(&self, now: Timestamp) -> Option<Concern> {
        let failed = |reason, message: String| Some(Concern::Failed(Problem::new(reason, message)));
        let unknown = |reason, message: String| Some(Concern::Unknown(Problem::new(reason, message)));

        // Each node's agent must read a server of its own, and must not have failed to get its file loaded.
        for (name, report) in &self.reports {
            if let Some(other) = self.agent_of_same_server(name, report) {
                let message = format!(
                    "the agents of {name} and {other} read the same API server; give each its own --apiserver-url. \
                     If they have, the servers started at the same instant; restart one. \
                     Upgrade Coffer servers that publish no process_start_time_seconds"
                );
                return failed("ServerShared", message);
            }

            let reason = match report.state {
                DeployState::UpdateFailed if report.loaded_generation.is_none() => "UpdateFailed",
                DeployState::RestartFailed if report.loaded_generation.is_none() => "RestartFailed",
                _ => continue,
            };
            return failed(reason, format!("{name}: {}", report.message));
        }

        // A server is also unknown if its agent's report is old, or if it has no agent.
        let mut absent = self.silent(now);
        if let Some(problem) = self.servers_without_agent().filter(|_| absent.is_empty()) {
            return Some(Concern::Unknown(problem));
        }
        absent.extend(self.missing.iter().map(String::as_str));
        if !absent.is_empty() {
            let message = format!(
                "no agent reports for {}; if that is gone for good, name the others with: coffer keys init --nodes NAME,…",
                absent.join(", ")
            );
            return unknown("AgentMissing", message);
        }
        if self.reports.is_empty() {
            return unknown("AgentMissing", "no agent has reported".to_owned());
        }

        // Every agent reports. Each must also know its server's process, and the rules that it runs with.
        self.outdated_agents().map(Concern::Unknown).or_else(|| {
            let (name, report) =
                self.reports.iter().find(|(_, report)| report.process().and(report.served()).is_none())?;
            unknown(
                "ServerUnproven",
                format!("the keys of the API server on {name} are unknown: {}", report.message),
            )
        })
    }
}

/// The Leases of the running servers whose metrics no agent has read.
///
/// A report normally identifies its Lease: by the hash of the name for kube-apiserver, and by the start time for
/// Coffer's server. Two kinds of report cannot, so each of them accounts for one of the remaining Leases:
///
/// - Before 1.34, kube-apiserver publishes its name only after a reload.
/// - An outdated agent does not report the start time.
fn leases_without_agent(leases: &[String], reports: &[(String, NodeStatus)]) -> Vec<String> {
    let holds = |report: &NodeStatus, lease: &str| match started_micros(lease) {
        Some(started) => report.evidence.as_ref().is_some_and(|evidence| evidence.started_micros == started),
        None => report.server == content_hash(lease.as_bytes()),
    };
    let reports = || reports.iter().map(|(_, report)| report);

    let mut unproven = leases.to_vec();
    unproven.retain(|lease| !reports().any(|report| holds(report, lease)));

    let nameless = reports()
        .filter(|report| report.server.is_empty() && !leases.iter().any(|lease| holds(report, lease)));
    for report in nameless {
        let upstream = unproven.iter().position(|lease| started_micros(lease).is_none());
        let accounted = match &report.evidence {
            Some(evidence) => upstream.filter(|_| !evidence.publishes_hash),
            None => upstream.or(unproven.len().checked_sub(1)),
        };
        if let Some(index) = accounted {
            unproven.remove(index);
        }
    }
    unproven
}
