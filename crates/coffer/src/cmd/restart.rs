//! `coffer restart`, and the wiring of the operator's restarts.

use std::sync::Arc;

use coffer_operator::{LeaderTask, OperatorConfig};
use coffer_runtime::api::Api;
use coffer_runtime::site::Site;
use coffer_trace::restart::{self, Action, automatic};
use coffer_trace::target::{self, Target};
use coffer_trace::text::printable;

use super::trace;
use crate::cli::{Global, Output, Restart, RestartFlags};
use crate::exit::{Exit, Failure};
use crate::print::{self, Paint};
use crate::{client, put};

pub(crate) async fn run(global: &Global, flags: &Restart) -> Result<Exit, Failure> {
    let usage =
        |why: &str| Failure::usage(why).next("write it as: coffer restart secret/NAME [-n NAMESPACE]");
    let targets = target::parse(&flags.targets).map_err(|why| usage(&why))?;
    if !targets.iter().all(Target::is_one_secret) {
        return Err(usage("restart takes Secrets or ExternalSecrets, not workloads"));
    }
    let server = client::connect(global).await?;
    let names = trace::secret_names(&server, &targets).await?;
    let (client, options) = (&server.client, trace::options(global, &flags.consumers));
    if !flags.dry_run {
        require_active(Site::read(&Api::new(client.clone()), &*options.clock).await)?;
    }
    let report = restart::run(client, client.default_namespace(), &names, &options, flags.dry_run).await;
    let report = report.map_err(|error| trace::failed(&server, &error))?;
    put(&match global.output {
        Output::Table => print::trace::restart(&report, Paint::new(global.color)),
        Output::Name => {
            let rolled = report
                .workloads
                .iter()
                .filter(|it| matches!(it.action, Action::Restarted | Action::WouldRestart));
            rolled.map(|step| printable(&step.name.to_lowercase()) + "\n").collect()
        }
        format => print::document(&report, format)?,
    })?;
    Ok(report.verdict.into())
}

fn require_active(site: Site) -> Result<(), Failure> {
    match site {
        Site::Standby => {
            Err(Failure::problem("this cluster is a Standby: the ConfigMap kube-public/etcd-sync exists")
                .next("restart the workloads on the Active; the replicator copies the change"))
        }
        Site::Unknown(error) => {
            Err(Failure::unreachable(format!("cannot tell whether this cluster is a Standby: {error}"))
                .next("try again"))
        }
        _ => Ok(()),
    }
}

/// The restart controller, if it is enabled.
pub(super) fn controller(flags: &RestartFlags, config: &OperatorConfig) -> Option<LeaderTask> {
    let settings = flags.enable_restarts.then(|| automatic::Settings {
        namespace: config.namespace.clone(),
        unannotated: flags.restart_unannotated,
        delay: flags.restart_delay,
        interval: flags.restart_interval,
        cooldown: flags.restart_cooldown,
    })?;
    let (client, options) = (config.client.clone(), coffer_trace::Options::new(config.clock.clone()));
    Some(Arc::new(move |stop| automatic::run(client.clone(), options.clone(), settings.clone(), stop)))
}
