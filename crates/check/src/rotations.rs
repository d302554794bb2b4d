//! Reports which namespaces rotate credentials, and the ExternalSecrets that request rotation in any other.

use std::collections::BTreeSet;

use coffer_model::annotations::rotation::RETIRE;
use coffer_types::terminal::count;

use crate::observe::Observed;
use crate::report::{Affected, Finding, Part, Severity};

const ENABLE: &str =
    "add the namespace to rotations.namespaces in the chart, or to the operator's --rotation-namespaces";

pub(super) fn evaluate(observed: &Observed) -> Vec<Finding> {
    if let Err(error) = &observed.operators.leases {
        return vec![Finding::unreadable(Part::Rotations, "the operator's Lease", error)];
    }
    let mut findings = vec![Finding::new(Part::Rotations, Severity::Ok, summary(observed))];

    let mut unserved = Vec::new();
    let external_secrets = observed.external_secrets.iter().flatten();
    for object in external_secrets.filter(|it| it.annotations.contains_key(RETIRE)) {
        if !rotates(observed, &object.key.namespace) {
            unserved.push(Affected::new(object, String::new()));
        }
    }
    if unserved.is_empty() {
        return findings;
    }

    let has_selector = observed.operators.scopes().any(|scope| scope.selector.is_some());
    findings.push(match &observed.namespaces {
        Err(error) if has_selector => Finding::unreadable(Part::Rotations, "the labels of namespaces", error),
        _ => {
            let objects = count(unserved.len(), "ExternalSecret");
            let message = format!("{objects} with {RETIRE} in a namespace that does not rotate");
            Finding::new(Part::Rotations, Severity::Error, message).about(unserved).remedy(ENABLE)
        }
    });
    findings
}

fn rotates(observed: &Observed, namespace: &str) -> bool {
    let labels = observed.namespace_labels(namespace);
    let mut scopes = observed.operators.scopes();
    scopes.any(|scope| scope.names(namespace) || labels.is_some_and(|labels| scope.selects(labels)))
}

fn summary(observed: &Observed) -> String {
    let scopes = || observed.operators.scopes();
    let names = BTreeSet::from_iter(scopes().flat_map(|scope| &scope.namespaces).map(String::as_str));
    if names.contains("*") {
        return "enabled in all namespaces".to_owned();
    }

    let selectors = scopes().filter_map(|scope| scope.selector.as_deref());
    let selected = selectors.map(|selector| format!("namespaces that match {selector}"));
    let places = Vec::from_iter(names.into_iter().map(str::to_owned).chain(selected));
    if places.is_empty() {
        return "not enabled in any namespace".to_owned();
    }
    format!("enabled in {}", places.join(", "))
}
