//! `coffer operator hand-back`: the last step before ESO takes over again.

use coffer_operator::hand_back::{self, Entry, Outcome, Report};
use coffer_types::terminal::columns;

use super::flags::Operator;
use crate::client;
use crate::exit::{Exit, Failure};
use crate::flags::{Global, Output};
use crate::print::{document, put, say};

pub(crate) async fn run(global: &Global, flags: &Operator, dry_run: bool) -> Result<Exit, Failure> {
    let server = client::connect(global).await?;
    let config = super::settings(global, flags, server.client);
    let namespace = config.namespace.clone();
    let report = hand_back::run(config, dry_run).await.map_err(|error| {
        Failure::unreachable(format!("{}: {error}", server.url))
            .next("check your access with: kubectl get externalsecrets,pushsecrets --all-namespaces")
    })?;
    let at_risk = Vec::from_iter(report.items.iter().filter(|it| it.result == Outcome::AtRisk));

    put(&match global.output {
        Output::Table => table(&report),
        Output::Json | Output::Yaml => document(&report, global.output)?,
        Output::Name => at_risk.iter().map(|it| format!("{}:{}\n", it.namespace, it.object)).collect(),
    })?;

    if !namespace.is_empty() {
        say(&format!(
            "Warning: only the namespace {namespace:?} was examined; leave out --namespace for all."
        ));
    }
    // The operator's own namespace is an easy mistake.
    let is_misdirected = !namespace.is_empty() && report.examined == 0;
    Ok(if at_risk.is_empty() && !is_misdirected { Exit::Done } else { Exit::Problem })
}

fn table(Report { examined, items, .. }: &Report) -> String {
    if *examined == 0 {
        return "No ExternalSecrets or PushSecrets found.\n".to_owned();
    }
    if items.is_empty() {
        return "No object needs preparation.\n".to_owned();
    }
    let row = |it: &Entry| {
        vec![
            it.namespace.clone(),
            it.object.clone(),
            it.result.to_string(),
            it.detail.replace(char::is_control, " "),
        ]
    };
    let head = ["NAMESPACE", "OBJECT", "RESULT", "DETAIL"].map(str::to_owned).to_vec();
    columns(&Vec::from_iter([head].into_iter().chain(items.iter().map(row))), "")
}
