//! The output that `coffer operator hand-back` and `coffer operator detach` share.

use std::fmt::Display;

use coffer_check::{ActiveOperator, Evidence};
use coffer_operator::leaving::Entry;
use coffer_types::terminal::{columns, quote};

use crate::exit::Failure;
use crate::flags::Global;
use crate::print::say;

/// Formats `entries` as a table. `heading` is that of the column with their results.
pub(super) fn table<Outcome: Display>(heading: &str, entries: &[Entry<Outcome>]) -> String {
    let row = |it: &Entry<Outcome>| {
        [&it.namespace, &it.object, &it.result.to_string(), &it.detail]
            .map(|cell| cell.replace(char::is_control, " "))
            .to_vec()
    };
    let head = ["NAMESPACE", "OBJECT", heading, "DETAIL"].map(str::to_owned).to_vec();
    columns(&Vec::from_iter([head].into_iter().chain(entries.iter().map(row))), "")
}

/// Formats an entry for `--output name`.
pub(super) fn name<Outcome>(entry: &Entry<Outcome>) -> String {
    format!("{}:{}\n", entry.namespace, entry.object)
}

pub(super) fn warn_of_scope(namespace: &str) {
    if !namespace.is_empty() {
        say(&format!(
            "Warning: only the namespace {namespace:?} was examined; leave out --namespace for all."
        ));
    }
}

/// The failure for an `operator` that has to be stopped first.
pub(super) fn still_running(global: &Global, operator: &ActiveOperator) -> Failure {
    let (evidence, next) = match &operator.evidence {
        Evidence::Deployment(key) => {
            let flags = global.trace_options().quoted_connection_flags();
            let deployment = format!("-n {} deployment/{}", quote(&key.namespace), quote(&key.name));
            (
                format!("Deployment {key}"),
                format!("stop it with: kubectl scale --replicas=0{flags} {deployment}"),
            )
        }
        Evidence::Lease(key) => (
            format!("Lease {key}"),
            "stop it; the Lease of one that was killed ends within a minute".to_owned(),
        ),
    };
    Failure::problem(format!("an operator is still running ({evidence}), so nothing was changed")).next(next)
}
