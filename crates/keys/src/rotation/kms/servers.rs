//! Finds the key ID with which the API servers write, from the reports of their agents.

use std::collections::BTreeSet;
use std::time::Duration;

use coffer_crypto::Provider;
use coffer_types::time::Timestamp;

use crate::rotation::kinds::Config;
use crate::rotation::layout::{KeyId, Rule, distinct, keys_for};
use crate::rotation::machine::{Concern, Members, Problem};
use crate::rotation::status::{NodeStatus, STALE_AFTER, is_recent};

/// The plugin and the key with which every server writes Secrets.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::rotation) struct Target {
    pub(in crate::rotation) plugin: KeyId,
    pub(in crate::rotation) key_id_hash: String,
    /// The resources of all rules whose first provider is that plugin.
    pub(in crate::rotation) resources: Vec<String>,
}

/// Why the API servers are not known to write with one KMS plugin and key ID.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Disagreement {
    /// An agent or a server is absent or behind. The condition `Deployed` has the details.
    Unproven(String),
    /// The servers differ, as they do for a minute or two after each rotation in the KMS.
    Transient(Problem),
    /// The servers' files do not use a KMS v2 plugin, which only a user can change.
    Lasting(Problem),
}

/// Returns the plugin and the key ID with which every server writes, or the reason for which there is none.
pub(super) fn common_target(members: &Members, now: Timestamp) -> Result<Target, Disagreement> {
    if let Some(Concern::Failed(problem) | Concern::Unknown(problem)) = members.concern(now) {
        return Err(Disagreement::Unproven(problem.message));
    }
    let behind = members.named(|report| report.loaded_generation.is_none());
    if !behind.is_empty() {
        return Err(Disagreement::Unproven(format!("waiting for {} to load its file", behind.join(", "))));
    }

    let mut targets = Vec::new();
    for (node, report) in &members.reports {
        targets.push((node, target_of(node, report)?));
    }

    let Some(((first_node, first), others)) = targets.split_first() else {
        return Err(Disagreement::Unproven("no agent has reported".to_owned()));
    };
    match others.iter().find(|(_, target)| target != first) {
        None => Ok(first.clone()),
        Some((node, other)) if (&other.plugin, &other.resources) == (&first.plugin, &first.resources) => {
            let message = format!(
                "the API servers on {first_node} and {node} write with different key IDs of {}; \
                 if that lasts, check their plugins",
                first.plugin
            );
            Err(Disagreement::Transient(Problem::new("KeyIdsDiffer", message)))
        }
        Some((node, _)) => {
            let message = format!(
                "{first_node} and {node} encrypt different resources, or with different plugins; give all nodes one file"
            );
            Err(Disagreement::Transient(Problem::new("ConfigurationsDiffer", message)))
        }
    }
}

/// The plugin and the key ID with which one server writes Secrets.
fn target_of(node: &str, report: &NodeStatus) -> Result<Target, Disagreement> {
    let plugin = keys_for(&report.rules, "secrets").first().cloned().unwrap_or_default();
    if !plugin.prefix.starts_with(Provider::KmsV2.prefix()) {
        let message = format!(
            "the API server on {node} writes Secrets with {plugin}; make a KMS v2 plugin their first provider"
        );
        return Err(Disagreement::Lasting(Problem::new("KMSNotInUse", message)));
    }

    let Some(key_id_hash) = reported_hash(report, &plugin) else {
        let message = format!(
            "the agent of {node} reports no key ID of {plugin}; upgrade the agent, or check the server's \
             /readyz/kms-providers"
        );
        return Err(Disagreement::Transient(Problem::new("KeyIdUnknown", message)));
    };

    let writes_with_plugin = |rule: &&Rule| rule.keys.first() == Some(&plugin);
    let resources = distinct(report.rules.iter().filter(writes_with_plugin).flat_map(|rule| &rule.resources));
    Ok(Target { key_id_hash: key_id_hash.to_owned(), plugin, resources })
}

/// The hash of the key ID with which a report's server writes through `plugin`.
fn reported_hash<'a>(report: &'a NodeStatus, plugin: &KeyId) -> Option<&'a str> {
    let provider = plugin.prefix.strip_prefix(Provider::KmsV2.prefix())?.strip_suffix(':')?;
    let key = report.evidence.as_ref()?.plugin_keys.iter().find(|key| key.provider == provider)?;
    Some(&key.key_id_hash)
}

/// The hashes of the key IDs with which any server writes any resource.
pub(super) fn write_hashes(members: &Members) -> BTreeSet<&str> {
    let of_report = |report| NodeStatus::writers(report).filter_map(move |key| reported_hash(report, key));
    members.reports.iter().flat_map(|(_, report)| of_report(report)).collect()
}

/// The key IDs with which a site writes, as its replicator passes them on to the Active.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Writers {
    pub(crate) key_id_hashes: BTreeSet<String>,
    /// The longest time that a write under an earlier key ID can be in flight.
    pub(crate) prune_delay: Duration,
}

impl Writers {
    /// Returns `None` unless every server of the site has an agent with a current report of its key ID.
    pub(in crate::rotation) fn of(config: &Config, now: Timestamp) -> Option<Self> {
        // Only the manager knows of servers that have no agent.
        let members = Members::new(config.nodes(), config.status.missing_nodes.clone(), &[]);
        let is_proven = is_recent(config.status.observed_at, now, STALE_AFTER)
            && members.concern(now).is_none()
            && members.reports.iter().all(|(node, report)| target_of(node, report).is_ok());
        if !is_proven {
            return None;
        }

        let key_id_hashes = write_hashes(&members).into_iter().map(str::to_owned).collect();
        let prune_delay = config.spec.policy(config.paused()).ok()?.prune_delay;
        Some(Self { key_id_hashes, prune_delay })
    }
}
