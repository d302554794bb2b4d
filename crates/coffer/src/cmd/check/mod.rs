//! `coffer check`: tests an installation, or with `-f` the manifests in `files`.
//!
//! `observe` reads the cluster once. The other modules are pure, and each evaluates one part of what was read.

mod crds;
mod external_secrets;
mod files;
pub(super) mod notices;
mod observe;
mod operator;
mod report;
mod rotations;
mod stores;
#[cfg(test)]
mod tests;
mod webhook;

use coffer_runtime::clock::SystemClock;
use coffer_types::terminal::Paint;

use self::observe::Observed;
use self::report::{Finding, Report};
use crate::cli::check::Check;
use crate::cli::{Global, Output};
use crate::client::{self, Server};
use crate::exit::{Exit, Failure};
use crate::print::{self, document};
use crate::put;

pub(crate) async fn run(global: &Global, flags: &Check) -> Result<Exit, Failure> {
    if !flags.files.is_empty() {
        return files::run(global, flags);
    }

    let server = client::connect(global).await?;
    let mut observed = observe(global, &server, global.namespace.as_deref().unwrap_or_default()).await?;
    if observed.crds.has_required() {
        observed.webhook = Some(webhook::observe(&server).await);
    }

    let report = evaluate(&observed);
    put(&match global.output {
        Output::Table => report.table(print::paint(global.color)),
        Output::Name => report.names(),
        format => document(&report, format)?,
    })?;
    Ok(report.exit())
}

/// Checks the installation for the console, and returns the report as JSON. The console sends no request that writes,
/// so the webhook is not tested.
pub(super) async fn without_dry_run(
    global: &Global,
    server: &Server,
    namespace: &str,
) -> Result<serde_json::Value, Failure> {
    let observed = observe(global, server, namespace).await?;
    Ok(serde_json::json!(evaluate(&observed)))
}

/// Reads the state of the installation and the objects in `namespace`, or in all namespaces if that is empty.
async fn observe(global: &Global, server: &Server, namespace: &str) -> Result<Observed, Failure> {
    let connection_flags = super::trace::defaults(global).quoted_connection_flags();
    Observed::read(server, namespace, connection_flags, &SystemClock::new()).await
}

/// Builds the report. Each part depends only on those before it, so the first error is a cause and not an effect.
fn evaluate(observed: &Observed) -> Report {
    let mut findings: Vec<Finding> = vec![observed.crds.finding()];
    let operators = operator::evaluate(&observed.operators, &observed.commands);
    let is_operator_stopped = operators.is_stopped;
    findings.extend(operators.findings);
    if !observed.crds.has_required() {
        return Report::new(findings, Vec::new());
    }

    findings.extend(observed.webhook.as_ref().map(|webhook| webhook.finding(&observed.commands)));
    if !is_operator_stopped {
        findings.extend(rotations::evaluate(observed));
    }
    findings.extend(stores::evaluate(observed));
    findings.extend(external_secrets::evaluate(observed));
    Report::new(findings, stores::rows(observed))
}
