//! Describes what new settings will change, before they are applied.

use coffer_runtime::api::Api;
use coffer_runtime::clock::SystemClock;
use coffer_types::time::Clock as _;
use serde::Deserialize as _;
use serde_json::Value as Json;

use super::Error;
use super::agent::shows_kms;
use super::kinds::{Config, get_request};
use super::layout::{KeyId, Plan, Rule, managed};
use super::machine::{Policy, Strategy};
use super::report::escrow_recipients;
use super::spec::{Spec, format_millis};
use crate::escrow::lease::{NodeEscrow, STALE_AFTER};

/// Returns one sentence for the user on each effect of applying the EtcdEncryptionConfig `wanted`.
///
/// `file` has the rules of a node's configuration, if the user gave one. Otherwise the rules come from an agent's
/// report or escrow, if there is one.
pub async fn effects(api: &Api, wanted: &Json, file: Option<&[Rule]>) -> Result<Vec<String>, Error> {
    let current = match Config::get(api).await {
        Err(Error::NotConfigured) => None,
        config => Some(config?),
    };
    let spec = Spec::deserialize(&wanted["spec"]).map_err(Error::rejected)?;
    let policy = spec.policy(false).map_err(Error::Rejected)?;

    // First come the changes to the CRDs and to the object itself.
    let mut lines = vec!["Install or update the 3 CRDs of cluster.alauda.io.".to_owned()];
    match &current {
        Some(config) => describe_changes("spec", &config.object["spec"], &wanted["spec"], &mut lines),
        None => lines.push("Create the EtcdEncryptionConfig default.".to_owned()),
    }

    // If a KMS owns the keys, Coffer only re-encrypts objects.
    if spec.follows_kms() {
        lines.push(format!(
            "Rewrite the objects that the KMS plugin encrypts, {} a second, whenever some are not under its current key ID.",
            spec.rate()
        ));
        lines.push("Leave the KMS and each node's encryption file as they are.".to_owned());
        return Ok(lines);
    }

    // The remaining effects are those of a rotation, which first settings, a new lineage or a new resource start.
    let old_policy = current.as_ref().and_then(|config| config.spec.policy(false).ok());
    if !policy.starts_rotation_after(old_policy.as_ref()) || policy.strategy == Strategy::Plaintext {
        return Ok(lines);
    }

    // The current rules come from the user's file, an agent's report, or an escrow (a node's encrypted copy of its
    // keys, which lists its rules in the clear).
    let reports = current.as_ref().map(Config::nodes).unwrap_or_default();
    // A user who may not list Leases gets a less exact description instead of an error.
    let mut escrows = NodeEscrow::list(api).await.unwrap_or_default();
    let now = SystemClock::new().now();
    escrows.retain(|escrow| escrow.is_confirmed_within(STALE_AFTER, now));
    let reported = reports.first().map(|(_, report)| &report.rules[..]);
    let rules = file.or(reported).or(escrows.first().map(|escrow| &escrow.record.rules[..]));

    // Warn that the rotation may have to wait, if the server uses a KMS plugin and the rules do not say for what. An
    // escrow may be older than the file, so one that names no plugin does not prove that there is none.
    let names_plugin = rules.into_iter().flatten().flat_map(|rule| &rule.keys).any(KeyId::is_kms);
    let is_kms_use_known = file.or(reported).is_some() || names_plugin;
    if !is_kms_use_known && !policy.replace_kms && uses_kms(api).await {
        lines.push(
            "Wait until spec.replaceKMS is set, if the server's KMS plugin encrypts one of the resources."
                .to_owned(),
        );
    }
    lines.extend(describe_rotation(&spec, &policy, rules));

    // Random keys cannot be derived again, so without an escrow they are lost with the nodes.
    let has_escrow =
        !escrows.is_empty() || current.is_some_and(|config| !escrow_recipients(&config).is_empty());
    if policy.strategy == Strategy::Random && !has_escrow {
        lines.push("Make new backups depend on keys that only the nodes have, unless the agents have an --escrow-recipient.".to_owned());
    }
    Ok(lines)
}

async fn uses_kms(api: &Api) -> bool {
    let Ok(request) = get_request("/metrics") else { return false };
    api.client().request_text(request).await.is_ok_and(|metrics| shows_kms(&metrics))
}

/// Appends a sentence to `lines` for each field below `path` that `new` sets or changes.
fn describe_changes(path: &str, old: &Json, new: &Json, lines: &mut Vec<String>) {
    match new {
        Json::Object(fields) => {
            for (name, value) in fields {
                describe_changes(&format!("{path}.{name}"), &old[name], value, lines);
            }
        }
        _ if old == new => {}
        _ if old.is_null() => lines.push(format!("Set {path} to {new}.")),
        _ => lines.push(format!("Change {path} from {old} to {new}.")),
    }
}

fn describe_rotation(spec: &Spec, policy: &Policy, rules: Option<&[Rule]>) -> Vec<String> {
    let when = match policy.interval {
        Some(interval) => format!("now and every {}", format_millis(interval.as_secs().saturating_mul(1000))),
        None => "now".to_owned(),
    };
    let mut lines = vec![
        "Rewrite each node's encryption file without its comments, and keep its keys and earlier versions next to it.".to_owned(),
        match policy.strategy {
            Strategy::Random => format!("Generate an aesgcm key {when}, in a Secret of kube-system."),
            _ => format!("Derive an aesgcm key {when}, in a Secret of kube-system; a Standby follows its Active."),
        },
    ];

    match rules {
        Some(rules) => {
            let rules = Plan { resources: policy.resources.clone(), ..Plan::default() }.apply(rules);
            lines.extend(managed(&rules, &policy.resources).map(|rule| describe_rule_change(rule, policy)));
        }
        None => lines.push(format!(
            "Encrypt {} and the other resources of their rules with it, in place of plaintext or today's cipher.",
            policy.resources.join(", ")
        )),
    }

    lines.push(format!("Rewrite every object of these resources, {} a second.", spec.rate()));
    lines.push(format!(
        "Remove identity from these rules, so that they no longer read plaintext, and unused keys beyond the newest {}.",
        policy.keep
    ));
    lines
}

fn describe_rule_change(Rule { resources, keys }: &Rule, policy: &Policy) -> String {
    let resources = resources.join(", ");
    match keys.first().filter(|key| !key.is_identity()) {
        None => format!("Begin to encrypt {resources}, which are written in plaintext today."),
        Some(key) if key.is_kms() && !policy.replace_kms => {
            format!("Wait until spec.replaceKMS is set, because {key} encrypts {resources}.")
        }
        Some(key) => format!("Encrypt {resources} with it, in place of {key}."),
    }
}
