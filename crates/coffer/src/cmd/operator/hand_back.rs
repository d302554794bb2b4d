//! `coffer operator hand-back`: the last step before ESO takes over again.

use coffer_operator::hand_back::{self, Entry, Outcome};
use serde_json::json;

use crate::cli::operator::Operator;
use crate::cli::{Global, Output};
use crate::exit::{Exit, Failure};
use crate::print::{columns, document};
use crate::{client, put};

pub(super) async fn run(global: &Global, flags: &Operator, dry_run: bool) -> Result<Exit, Failure> {
    let server = client::connect(global).await?;
    let (config, options) = super::settings(global, flags, server.client);
    let entries = hand_back::run(config, options, dry_run).await.map_err(|error| {
        Failure::unreachable(format!("{}: {error}", server.url))
            .next("check your access with: kubectl get externalsecrets,pushsecrets --all-namespaces")
    })?;
    let at_risk = Vec::from_iter(entries.iter().filter(|it| it.result == Outcome::AtRisk));
    put(&match global.output {
        Output::Table => table(&entries),
        Output::Json | Output::Yaml => document(&json!({"items": entries}), global.output)?,
        Output::Name => at_risk.iter().map(|it| format!("{}:{}\n", it.namespace, it.object)).collect(),
    })?;
    Ok(if at_risk.is_empty() { Exit::Done } else { Exit::Problem })
}

fn table(entries: &[Entry]) -> String {
    if entries.is_empty() {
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
    columns(&Vec::from_iter([head].into_iter().chain(entries.iter().map(row))), "")
}
