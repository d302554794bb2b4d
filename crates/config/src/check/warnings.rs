//! Settings that kube-apiserver accepts but that are unsafe or have no effect.

use std::collections::BTreeSet;

use coffer_types::Value;

use crate::admission::CONFIGURABLE;
use crate::encryption::{EncryptionConfiguration, GroupResource};

/// A warning about a configuration file: a field path and a message. Messages are constant, so they cannot quote an
/// encryption key.
pub(super) type Warning = (String, &'static str);

pub(super) const KMS_V1: &str =
    "KMS v1 is deprecated and calls the plugin for every write; migrate to apiVersion v2";

pub(super) fn encryption(config: &EncryptionConfiguration) -> Vec<Warning> {
    const UNCOVERED: &str = "no rule covers Secrets, so they are stored unencrypted";
    const IDENTITY: &str = "identity is the first provider for Secrets, so they are written unencrypted";
    let is_secrets = |name: &String| {
        let GroupResource { group, resource } = GroupResource::parse(name);
        matches!((resource.as_str(), group.as_str()), ("secrets" | "*", "" | "*"))
    };

    let mut warnings = Vec::new();
    match config.resources.iter().enumerate().find(|(_, rule)| rule.resources.iter().any(is_secrets)) {
        None => warnings.push(("resources".to_owned(), UNCOVERED)),
        Some((index, rule)) if rule.providers.first().is_some_and(|provider| provider.identity) => {
            warnings.push((format!("resources[{index}].providers[0]"), IDENTITY));
        }
        Some(_) => {}
    }

    for (index, rule) in config.resources.iter().enumerate() {
        for (position, provider) in rule.providers.iter().enumerate() {
            if provider.kms.as_ref().is_some_and(|kms| kms.api_version == "v1") {
                warnings.push((format!("resources[{index}].providers[{position}].kms.apiVersion"), KMS_V1));
            }
        }
    }
    warnings
}

pub(super) fn authorization(tree: &Value) -> Vec<Warning> {
    const FAILS_OPEN: &str = "this webhook fails open: while it is unavailable, a later authorizer can allow requests that it would deny";
    let authorizers = tree.items_at(&["authorizers"]);
    let last_allowing =
        authorizers.iter().rposition(|authorizer| authorizer.str_at(&["type"]) != "AlwaysDeny");
    for_each_item(tree, "authorizers", |index, authorizer| {
        let webhook = authorizer.get("webhook").unwrap_or(&Value::Null);
        if authorizer.str_at(&["type"]) == "AlwaysAllow" {
            Some((
                "type",
                "AlwaysAllow lets every user read all Secrets, unless an earlier authorizer denies it",
            ))
        } else {
            let fails_open = webhook.str_at(&["failurePolicy"]) == "NoOpinion" && Some(index) < last_allowing;
            fails_open.then_some(("webhook.failurePolicy", FAILS_OPEN))
        }
    })
}

pub(super) fn authentication(tree: &Value) -> Vec<Warning> {
    const UNPREFIXED: &str =
        "without a prefix or userValidationRules, this issuer can grant the group system:masters";
    const EGRESS: &str = "coffer apiserver does not start with egressSelectorType";
    let mut warnings = for_each_item(tree, "jwt", |_, issuer| {
        let groups = issuer.at(&["claimMappings", "groups"])?;
        let is_unprefixed = !groups.str_at(&["claim"]).is_empty() && groups.str_at(&["prefix"]).is_empty();
        let is_unchecked = issuer.items_at(&["userValidationRules"]).is_empty();
        (is_unprefixed && is_unchecked).then_some(("claimMappings.groups.prefix", UNPREFIXED))
    });
    warnings.extend(for_each_item(tree, "jwt", |_, issuer| {
        let is_set = !issuer.str_at(&["issuer", "egressSelectorType"]).is_empty();
        is_set.then_some(("issuer.egressSelectorType", EGRESS))
    }));
    warnings
}

pub(super) fn egress(tree: &Value) -> Vec<Warning> {
    const PROXY: &str = "coffer apiserver does not start with a proxy; only Direct is supported";
    for_each_item(tree, "egressSelections", |_, selection| {
        let is_direct = selection.str_at(&["connection", "proxyProtocol"]) == "Direct";
        (!is_direct).then_some(("connection.proxyProtocol", PROXY))
    })
}

pub(super) fn admission(tree: &Value) -> Vec<Warning> {
    let mut seen = BTreeSet::new();
    for_each_item(tree, "plugins", |_, entry| match entry.str_at(&["name"]) {
        name if !seen.insert(name.to_owned()) => Some(("name", "only the first entry for a plugin is read")),
        "ImagePolicyWebhook" | "PodNodeSelector" | "PodTolerationRestriction" => {
            Some(("name", "Coffer does not have this plugin and has not checked its configuration"))
        }
        name if CONFIGURABLE.iter().all(|(plugin, _)| *plugin != name) => {
            Some(("name", "no plugin with this name takes a configuration, so the entry is ignored"))
        }
        _ => (entry.present("configuration").is_some() && !entry.str_at(&["path"]).is_empty())
            .then_some(("path", "path is ignored, because configuration is set")),
    })
}

pub(super) fn plugin(tree: &Value) -> Vec<Warning> {
    const MANIFESTS: &str =
        "coffer apiserver does not start with staticManifestsDir; the directory was not checked";
    let is_set = !tree.str_at(&["staticManifestsDir"]).is_empty();
    Vec::from_iter(is_set.then(|| ("staticManifestsDir".to_owned(), MANIFESTS)))
}

/// Collects the field and message that `rule` returns for each item of a list.
fn for_each_item(
    tree: &Value,
    list: &str,
    mut rule: impl FnMut(usize, &Value) -> Option<(&'static str, &'static str)>,
) -> Vec<Warning> {
    let warning = |(index, item)| {
        rule(index, item).map(|(field, message)| (format!("{list}[{index}].{field}"), message))
    };
    tree.items_at(&[list]).iter().enumerate().filter_map(warning).collect()
}
