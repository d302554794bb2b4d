//! What the operator has recorded about each store. No store is contacted from this machine.

use std::collections::BTreeMap;

use coffer_model::eso::Condition;
use coffer_model::eso::store::StoreKey;
use coffer_runtime::api::ApiError;
use coffer_types::time::rfc3339;

use crate::observe::{Observed, ObservedStore};
use crate::report::{Finding, Part, Severity, StoreRow, StoreState};

pub(crate) const CHECK_OPERATOR: &str = "check that the operator runs, and that its --namespace (scopedNamespace in the chart) does not exclude this one";

pub(super) fn evaluate(observed: &Observed) -> Vec<Finding> {
    let users = users(observed);
    let problems = observed.stores().filter_map(|it| problem(observed, it, &users));
    let mut findings = Vec::from_iter(problems);
    findings.sort_by_key(|finding| std::cmp::Reverse(finding.severity));

    if let Err(error) = &observed.secret_stores {
        findings.push(unlistable(Part::Stores, "SecretStores", error));
    }
    if let Err(error) = &observed.cluster_stores {
        findings.push(Finding::unreadable(Part::Stores, "ClusterSecretStores", error));
    }
    if findings.is_empty() {
        findings.push(Finding::new(Part::Stores, Severity::Ok, all_ready(observed.stores().count())));
    }
    findings
}

pub(super) fn rows(observed: &Observed) -> Vec<StoreRow> {
    let users = users(observed);
    let row = |found @ ObservedStore { store, .. }: &ObservedStore| StoreRow {
        kind: store.key.kind(),
        namespace: store.key.namespace.clone(),
        name: store.key.name.clone(),
        provider: store.provider.as_ref().map(|(name, _)| name.clone()).unwrap_or_default(),
        severity: problem(observed, found, &users).map_or(Severity::Ok, |finding| finding.severity),
        state: match Condition::ready(&store.conditions) {
            Some(ready) if ready.holds() => StoreState::Ready,
            Some(_) => StoreState::NotReady,
            None => StoreState::NoStatus,
        },
        checked: observed.store_checks.get(&store.uid).copied().map(rfc3339).unwrap_or_default(),
        message: Condition::ready(&store.conditions).map(|it| it.message.clone()).unwrap_or_default(),
        external_secrets: users.get(&store.key).copied().unwrap_or(0),
    };
    observed.stores().map(row).collect()
}

/// The summary of a kind whose `total` objects have no problem.
pub(super) fn all_ready(total: usize) -> String {
    if total == 0 { "there are none".to_owned() } else { format!("{total} of {total} ready") }
}

/// The finding for a namespaced kind that cannot be listed. A tenant may list it in one namespace.
pub(super) fn unlistable(part: Part, kinds: &str, error: &ApiError) -> Finding {
    let finding = Finding::unreadable(part, kinds, error);
    if error.code == 403 {
        return finding.remedy("use -n to select a namespace in which you may list them");
    }
    finding
}

/// Formats a store's kind and name for a message, such as `SecretStore shop/vault`.
pub(super) fn title(key: &StoreKey) -> String {
    let separator = if key.cluster { "" } else { "/" };
    format!("{} {}{separator}{}", key.kind(), key.namespace, key.name)
}

/// How many ExternalSecrets name each store.
fn users(observed: &Observed) -> BTreeMap<StoreKey, usize> {
    let mut users = BTreeMap::new();
    for key in observed.external_secrets.iter().flatten().flat_map(|object| object.stores()) {
        *users.entry(key).or_default() += 1;
    }
    users
}

/// Returns the finding for a store that is not ready, or `None` for one that is.
fn problem(observed: &Observed, found: &ObservedStore, users: &BTreeMap<StoreKey, usize>) -> Option<Finding> {
    let store = &found.store;
    let title = title(&store.key);
    let finding =
        |severity, problem: &str| Finding::new(Part::Stores, severity, format!("{title} {problem}"));
    // The check of one namespace does not fail for a ClusterSecretStore that only others use.
    let is_foreign = observed.is_one_namespace && store.key.cluster && !users.contains_key(&store.key);
    let severity = if is_foreign { Severity::Warning } else { Severity::Error };

    match Condition::ready(&store.conditions) {
        Some(ready) if ready.holds() => None,
        Some(ready) => {
            let object = format!("{}/{}", store.key.kind().to_lowercase(), store.key.name);
            let command = observed.commands.line("coffer store check", &store.key.namespace, &object);
            let remedy = format!("find the step that fails with: {command}");
            Some(finding(severity, &format!("is not ready: {}", ready.message)).remedy(remedy))
        }
        None if observed.is_new(found.created) => Some(
            finding(Severity::Unknown, "is new, and has no status yet").remedy("check again in a minute"),
        ),
        None if store.class.is_empty() => Some(finding(severity, "has no status").remedy(CHECK_OPERATOR)),
        None => {
            let class = &store.class;
            let remedy =
                format!("remove its spec.controller, or run an operator with --controller-class={class}");
            Some(
                finding(severity, &format!("has no status, and its controller class is {class}"))
                    .remedy(remedy),
            )
        }
    }
}
