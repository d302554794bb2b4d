//! `coffer operator hand-back`: the last step before ESO takes over again.

use coffer_check::Operators;
use coffer_operator::hand_back::{self, Outcome, Report};
use coffer_runtime::api::Api;

use super::flags::Operator;
use super::leaving;
use crate::client;
use crate::exit::{Exit, Failure};
use crate::flags::{Global, Output};
use crate::print::{document, put};

pub(super) struct Options {
    pub(super) dry_run: bool,
    pub(super) remove_finalizers: bool,
}

pub(super) async fn run(global: &Global, flags: &Operator, options: Options) -> Result<Exit, Failure> {
    let Options { dry_run, remove_finalizers } = options;
    let server = client::connect(global).await?;
    let config = super::settings(global, flags, server.client.clone());
    let namespace = config.namespace.clone();

    // A running Coffer would add the finalizers again at once.
    if remove_finalizers && !dry_run {
        let operators = Operators::read(&server.client, &*config.clock).await;
        if let Some(operator) = operators.active(&namespace).iter().find(|it| it.is_coffer) {
            return Err(leaving::still_running(global, operator));
        }
    }

    let mut report = hand_back::run(config, dry_run).await.map_err(|error| {
        Failure::unreachable(format!("{}: {error}", server.url))
            .next("check your access with: kubectl get externalsecrets,pushsecrets --all-namespaces")
    })?;
    if remove_finalizers {
        let removed = hand_back::remove_finalizers(Api::new(server.client), namespace.clone(), dry_run).await;
        report.items.extend(removed.map_err(|error| client::failed(&server.url, &error))?);
    }
    let at_risk = Vec::from_iter(report.items.iter().filter(|it| it.result == Outcome::AtRisk));

    put(&match global.output {
        Output::Table => table(&report),
        Output::Name => at_risk.iter().copied().map(leaving::name).collect(),
        format => document(&report, format)?,
    })?;

    leaving::warn_of_scope(&namespace);
    // The operator's own namespace is an easy mistake.
    let is_misdirected = !namespace.is_empty() && report.examined == 0;
    Ok(if at_risk.is_empty() && !is_misdirected { Exit::Done } else { Exit::Problem })
}

fn table(Report { examined, items }: &Report) -> String {
    match (examined, items.is_empty()) {
        (0, true) => "No ExternalSecrets or PushSecrets found.\n".to_owned(),
        (_, true) => "No object needs preparation.\n".to_owned(),
        (_, false) => leaving::table("RESULT", items),
    }
}
