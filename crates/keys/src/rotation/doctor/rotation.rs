//! Evaluates the setup of rotation on one cluster: access, CRDs, settings, agents and the manager.

use serde_json::Value as Json;

use super::{Concern, Finding, Site, Subject, escrow, failed, known, unknown, warning};
use crate::rotation::agent::shows_kms;
use crate::rotation::kinds::{Config, text};
use crate::rotation::layout::{distinct, names};
use crate::rotation::report::{backup_risk, escrow_recipients};
use crate::rotation::status::{Condition, DeployState, NodeStatus, STALE_AFTER, is_recent};

const AUDITED: &str = "Audited";
const INIT: &str = "set it up with: coffer keys init";
const START_AGENTS: &str =
    "on each control-plane node, run: coffer keys agent --node-name NAME --config FILE";
const START_MANAGER: &str = "start one with: coffer keys run --etcd-servers URL";

pub(super) fn access(site: &Site, paired: bool) -> Finding {
    let mut denied = known(&site.denied_for_rotation)?.clone();
    if paired {
        denied.extend_from_slice(known(&site.denied_for_pair)?);
    }

    if !denied.is_empty() {
        return Err(failed(
            format!("the user may not {}", denied.join(", ")),
            "use the kubeconfig of an administrator",
        ));
    }
    Ok("the user may set up rotation".to_owned())
}

/// Runs the checks of key rotation's setup. A cluster without rotation gets only those of its settings and of the keys
/// that its backups need.
pub(super) fn checks(site: &Site) -> Vec<(Subject, Finding)> {
    if matches!(site.config, Ok(None)) {
        return vec![(Subject::Settings, settings(site)), (Subject::Backups, escrow::check(site))];
    }

    let mut findings = vec![(Subject::Crds, crds(site)), (Subject::Settings, settings(site))];
    if config(site).is_ok_and(|config| config.spec.derivation().is_some()) {
        findings.push((Subject::Root, root(site)));
    }
    findings.extend([
        (Subject::Agents, agents(site)),
        (Subject::Manager, manager(site)),
        (Subject::Audit, audit(site)),
        (Subject::Backups, backups(site)),
    ]);
    findings.extend(conditions(site).into_iter().map(|finding| (Subject::Conditions, finding)));
    findings
}

/// The site's EtcdEncryptionConfig. Without one, the calling check is unknown.
pub(super) fn config(site: &Site) -> Result<&Config, Concern> {
    let config = known(&site.config)?.as_ref();
    config.ok_or_else(|| unknown("nothing reports before rotation is set up", INIT))
}

pub(super) fn follows_kms(site: &Site) -> bool {
    config(site).is_ok_and(|config| config.spec.follows_kms())
}

fn crds(site: &Site) -> Finding {
    match known(&site.missing_crds)?.as_slice() {
        [] => Ok("all 3 are installed".to_owned()),
        missing => Err(failed(format!("{} of 3 CRDs are missing", missing.len()), INIT)),
    }
}

fn settings(site: &Site) -> Finding {
    let Some(config) = known(&site.config)? else {
        return Err(match &site.unreadable {
            Some((message, fix)) => failed(message, fix),
            None if site.metrics.as_deref().is_ok_and(shows_kms) => warning(
                "key rotation is not set up, and a KMS plugin encrypts stored values",
                "rotate its key in the KMS, which coffer keys init --follow-kms follows; local keys replace a plugin only with spec.replaceKMS",
            ),
            None => warning("key rotation is not set up; coffer keys plan shows what it would change", INIT),
        });
    };

    config.spec.policy(false).map_err(|rule| failed(rule, "correct it with: kubectl edit eec default"))?;
    if config.paused() {
        return Err(warning("rotation is paused", "continue with: coffer keys resume"));
    }
    if config.spec.follows_kms() {
        return Ok("the manager follows the KMS".to_owned());
    }
    Ok(format!("{} keys for {}", config.spec.key_strategy, config.spec.resources.join(", ")))
}

fn root(site: &Site) -> Finding {
    match known(&site.root)? {
        Ok(_) => Ok("the root Secret is valid".to_owned()),
        Err(problem) => {
            Err(failed(&problem.message, "install the group's root file with: coffer keys root create"))
        }
    }
}

/// Checks that every server has an agent with a recent report, and returns the worst concern about any report.
fn agents(site: &Site) -> Finding {
    let config = config(site)?;
    let mut reports = config.nodes();
    reports.retain(|(_, report)| is_recent(report.observed_at, site.now, STALE_AFTER));

    let expected: Vec<Vec<&str>> = match config.spec.nodes.as_slice() {
        [] => known(&site.platform.control_plane)?.iter().map(aliases).collect(),
        named => named.iter().map(|name| vec![name.as_str()]).collect(),
    };
    let silent =
        expected.iter().filter(|aliases| !reports.iter().any(|(name, _)| aliases.contains(&name.as_str())));
    let mut silent: Vec<&str> = silent.map(|aliases| aliases[0]).collect();
    if silent.is_empty() && manager(site).is_ok() {
        silent.extend(config.status.missing_nodes.iter().map(String::as_str));
    }
    if !silent.is_empty() {
        return Err(failed(format!("no agent reports for {}", silent.join(", ")), START_AGENTS));
    }

    let servers = (*known(&site.running_servers)?).max(1);
    if reports.len() < servers {
        return Err(failed(
            format!("agents report for {} of {servers} servers", reports.len()),
            START_AGENTS,
        ));
    }

    let findings = reports.iter().filter_map(|(name, report)| agent(name, report, &reports).err());
    let names: Vec<&str> = reports.iter().map(|(name, _)| name.as_str()).collect();
    let worst = findings.min_by_key(|concern| std::cmp::Reverse(concern.outcome));
    worst.map_or_else(|| Ok(format!("the file is loaded on {}", names.join(", "))), Err)
}

/// Checks that one node's agent has proven which keys its API server has loaded. The key manager requires the same
/// before it changes the write key or removes a key.
///
/// `report` is what the agent of the node `name` has reported, and `all` has every node's name and report.
fn agent(name: &str, report: &NodeStatus, all: &[(String, NodeStatus)]) -> Result<(), Concern> {
    // Two agents that report the same server process cannot both be reading their own server.
    let shares = |other: &NodeStatus| report.process().is_some() && other.process() == report.process();
    if let Some((twin, _)) = all.iter().find(|(twin, other)| twin != name && shares(other)) {
        return Err(failed(
            format!("the agents of {name} and {twin} read the same API server"),
            "give each agent its own --apiserver-url",
        ));
    }

    // The agent must have written the encryption file, and the server must have loaded it.
    match report.state {
        // If the server has loaded the file, this state only says that a key could not be derived. The condition
        // `Derived` says so too, and has its own check.
        DeployState::UpdateFailed if report.loaded_generation.is_some() => {}
        DeployState::UpdateFailed | DeployState::RestartFailed => {
            return Err(failed(
                format!("{name}: {}", report.message),
                "fix this on the node; its agent retries",
            ));
        }
        DeployState::Processing | DeployState::Updated => {
            return Err(unknown(
                format!("the server of {name} has not loaded its file yet"),
                "follow it with: coffer keys status --wait",
            ));
        }
        DeployState::Success => {}
    }

    // Older agents do not report what they have observed of the server.
    if report.evidence.is_none() {
        return Err(failed(
            format!("the agent of {name} is outdated, so no key is promoted or pruned"),
            "upgrade coffer keys agent on that node",
        ));
    }
    // Both the server's process and the rules that it runs with must be known.
    report.process().and(report.served()).map(drop).ok_or_else(|| {
        unknown(
            format!("the keys of the API server on {name} are unknown: {}", report.message),
            "check that the server is running, and that its agent can read its metrics",
        )
    })
}

/// The names under which a Node's agent may report: the Node's name first, then its addresses.
fn aliases(node: &Json) -> Vec<&str> {
    let addresses = node["status"]["addresses"].as_array().into_iter().flatten();
    [text(node, "/metadata/name")].into_iter().chain(addresses.map(|entry| text(entry, "/address"))).collect()
}

fn manager(site: &Site) -> Finding {
    let config = config(site)?;
    if !is_recent(config.status.observed_at, site.now, STALE_AFTER) {
        return Err(failed("no manager has reported in the last 5 minutes", START_MANAGER));
    }
    if config.status.observed_generation != config.generation() {
        return Err(unknown(
            "the manager has not seen the latest settings",
            "follow it with: coffer keys status --wait",
        ));
    }
    Ok("a manager has reported in the last 5 minutes".to_owned())
}

/// The manager's conditions, if they describe the present.
fn current_conditions(site: &Site) -> Result<&[Condition], Concern> {
    let config = config(site)?;
    manager(site)
        .map_err(|concern| unknown("only a manager with a current report shows this", concern.fix))?;
    Ok(&config.status.conditions)
}

fn audit(site: &Site) -> Finding {
    let condition = current_conditions(site)?.iter().find(|condition| condition.kind == AUDITED);
    let condition =
        condition.ok_or_else(|| unknown("the manager reports no audit", "see: coffer keys status"))?;
    unhealthy(condition).map_or_else(|| Ok("the manager has counted the values in etcd".to_owned()), Err)
}

fn backups(site: &Site) -> Finding {
    current_conditions(site)?;
    let config = config(site)?;
    if let Some((risk, fix)) = backup_risk(config) {
        return Err(warning(risk, fix));
    }

    let reports = config.nodes();
    if reports.is_empty() {
        return Err(unknown("no agent has reported its keys", START_AGENTS));
    }

    let keys = reports.iter().flat_map(|(_, report)| &report.rules).flat_map(|rule| &rule.keys);
    let plugins = names(&distinct(keys.filter(|key| key.is_kms())));
    let except = if plugins.is_empty() { plugins } else { format!("; backups also need {plugins}") };
    Ok(match escrow_recipients(config).join(", ").as_str() {
        "" => format!("every key is exported, or derived from the root{except}"),
        recipients => format!("keys are escrowed to {recipients}{except}"),
    })
}

fn conditions(site: &Site) -> Vec<Finding> {
    let conditions = match current_conditions(site) {
        Ok([]) => return vec![Err(unknown("the manager reports no condition", "see: coffer keys status"))],
        Ok(conditions) => conditions,
        Err(concern) => return vec![Err(concern)],
    };
    let others = conditions.iter().filter(|condition| condition.kind != AUDITED);
    let findings: Vec<Finding> = others.filter_map(unhealthy).map(Err).collect();
    if findings.is_empty() { vec![Ok("the manager reports no other problem".to_owned())] } else { findings }
}

/// Converts a condition that is not `True` into a concern.
fn unhealthy(condition: &Condition) -> Option<Concern> {
    let Condition { kind, status, reason, message, .. } = condition;
    let message = format!("{kind} is {status} ({reason}): {message}");
    let fix = match reason.as_str() {
        "AuditPending" => "try again after the manager's next audit".to_owned(),
        _ => format!("follow the message, or look up {reason} under Problems in docs/encryption/keys.md"),
    };
    match status.as_str() {
        "True" => None,
        "False" => Some(failed(message, fix)),
        _ => Some(unknown(message, fix)),
    }
}
