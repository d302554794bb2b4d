//! `coffer sync`: replicates etcd to a Standby, compares the sites and explains rules.

pub(crate) mod flags;
mod procedure;
mod setup;

use std::sync::Arc;
use std::time::Duration;

use coffer_keys::sync::{self, Monitor, Options, Replicator, Rules, Standby};
use coffer_runtime::api::Api;
use coffer_runtime::clock::SystemClock;
use coffer_runtime::metrics::Registry;
use coffer_runtime::random::SystemRandom;
use coffer_runtime::serve::serve;
use coffer_types::random::uuid;
use coffer_types::terminal::columns;
use coffer_types::time::Clock;
use serde_json::json;
use tokio_util::sync::CancellationToken;

use self::flags::{Check, CopyFlags, Explain, Plan, Run, SyncCommand};
use self::setup::Sites;
use crate::client;
use crate::exit::{Exit, Failure};
use crate::flags::{Global, Output};
use crate::print::{document, put, say};
use crate::process::bind;
use crate::signals::{self, Signals};

/// The pause before `sync check --wait` tries an unreachable site again.
const RETRY: Duration = Duration::from_secs(1);

pub(crate) async fn run(global: &Global, command: &SyncCommand) -> Result<Exit, Failure> {
    crate::cmd::keys::forbid_core_dumps()?;
    match command {
        SyncCommand::Run(flags) => run_until_signal(global, flags).await,
        SyncCommand::Plan(flags) => plan(global, flags).await,
        SyncCommand::Check(flags) => check(global, flags).await,
        SyncCommand::Explain(flags) => explain(global, flags).await,
        SyncCommand::Pair(flags) => Box::pin(procedure::pair(global, flags)).await,
        SyncCommand::Failover(flags) => Box::pin(procedure::failover(global, flags)).await,
    }
}

async fn run_until_signal(global: &Global, flags: &Run) -> Result<Exit, Failure> {
    let mut signals = Signals::listen()?;
    let stop = CancellationToken::new();
    let cancel = stop.clone();
    tokio::spawn(async move {
        signals.shutdown_requested().await;
        cancel.cancel();
    });
    Box::pin(replicate(global, flags, stop)).await?;
    signals::ended();
    Ok(Exit::Done)
}

/// Connects to both sites, starts the monitoring endpoint, and replicates until `stop` is cancelled.
async fn replicate(global: &Global, flags: &Run, stop: CancellationToken) -> Result<(), Failure> {
    let options = options(flags)?;
    let api = setup::api(global, &flags.link.rules).await?;
    let mut active = None;
    if flags.source_kubeconfig.is_some() {
        let global = Global { kubeconfig: flags.source_kubeconfig.clone(), context: None, ..global.clone() };
        active = Some(Api::new(client::connect(&global).await?.client));
    }

    let (link, rules) = setup::stores(&flags.link).await?;
    let registry = Arc::new(Registry::default());
    say(&format!(
        "coffer: connected to both etcds; these namespaces stay local: {}",
        rules.local_namespaces().join(", ")
    ));
    let replicator = Arc::new(Replicator::new(link, rules, options, &registry));

    if let Some(address) = flags.listen.0 {
        let (listener, address) = bind(address, "--listen").await?;
        say(&format!("coffer: serving http://{address}/metrics and /check"));
        tokio::spawn(serve(
            listener,
            None,
            Arc::new(Monitor::new(replicator.clone(), registry)),
            stop.clone(),
        ));
    }

    match api {
        Some(api) => Ok(Standby { replicator: &replicator, api, active }.run(stop).await?),
        None => stop.run_until_cancelled(replicator.run()).await.map_or(Ok(()), |error| Err(error.into())),
    }
}

fn options(flags: &Run) -> Result<Options, Failure> {
    if flags.poll_interval.is_zero() {
        return Err(Failure::usage("--poll-interval must be greater than zero"));
    }
    if flags.link.assume_same_keys && flags.source_kubeconfig.is_none() && !flags.link.rules.no_api_server {
        return Err(Failure::usage(
            "--assume-same-keys needs --source-kubeconfig, or the Active would migrate to a KMS key that the Standby lacks",
        )
        .next("apply deploy/sync/rbac.yaml on the Active, and name a kubeconfig of its account coffer-sync"));
    }
    let id = uuid(&SystemRandom::new()).map_err(Failure::problem)?;
    let mut options = copy_options(format!("{}_{id}", crate::environment::host_name()), &flags.copy);
    options.approve.clone_from(&flags.approve);
    options.accept_new_source = flags.accept_new_source;
    options.max_txn_ops = flags.max_txn_ops.into();
    options.poll_interval = flags.poll_interval;
    options.check_interval = flags.check_interval;
    Ok(options)
}

fn copy_options(identity: String, flags: &CopyFlags) -> Options {
    let mut options = Options::new(identity);
    options.prune = flags.prune;
    options.drop_inherited_rules = flags.drop_inherited_rules;
    options
}

async fn plan(global: &Global, flags: &Plan) -> Result<Exit, Failure> {
    let Sites { link, rules, .. } = setup::sites(global, &flags.link).await?;
    let plan = sync::plan(&link, &rules, &copy_options(String::new(), &flags.copy)).await?;
    put(&match global.output {
        Output::Table => format!("{plan}\n"),
        Output::Name => lines(plan.endangered.values().flatten()),
        format => document(&plan, format)?,
    })?;
    Ok(Exit::Done)
}

/// Compares both sites, and retries an unreachable one until `--wait` has passed. Exits with 1 if they differ.
async fn check(global: &Global, flags: &Check) -> Result<Exit, Failure> {
    let clock = SystemClock::new();
    let deadline = clock.monotonic().saturating_add(flags.wait);
    let left = || deadline.saturating_sub(clock.monotonic());
    let compare = async || {
        let Sites { link, rules, standby } = setup::sites(global, &flags.link).await?;
        Ok::<_, Failure>(sync::check(&link, &rules, standby.as_ref(), left()).await?)
    };

    let mut reported = String::new();
    let found = loop {
        match compare().await {
            Err(failure) if failure.exit == Exit::Unreachable && !left().is_zero() => {
                if reported != failure.message {
                    say(&format!("coffer: {}; retrying", failure.message));
                    reported = failure.message;
                }
                clock.sleep(RETRY.min(left())).await;
            }
            result => break result?,
        }
    };

    put(&match global.output {
        Output::Table => found.to_string(),
        Output::Name => lines(found.all_findings().flat_map(|(_, finding)| &finding.keys)),
        format => document(&found, format)?,
    })?;
    Ok(found.health().into())
}

async fn explain(global: &Global, flags: &Explain) -> Result<Exit, Failure> {
    let rules = setup::all_rules(setup::api(global, &flags.rules).await?.as_ref(), &flags.rules).await?;
    for conflict in rules.conflicts() {
        say(&format!("coffer: {conflict}"));
    }
    put(&match &flags.key {
        Some(key) => decision(&rules, key, global.output)?,
        None => listing(&rules, global.output)?,
    })?;
    Ok(Exit::Done)
}

fn decision(rules: &Rules, key: &str, output: Output) -> Result<String, Failure> {
    let decision = rules.explain(key.as_bytes());
    match output {
        Output::Table => {
            let verdict = if decision.replicated { "replicated" } else { "not replicated" };
            let reason = format!("{} {}", decision.reason, decision.pattern);
            Ok(format!("{key} is {verdict}: {} ({})\n", reason.trim_end(), decision.origin))
        }
        Output::Name => Ok(if decision.replicated { format!("{key}\n") } else { String::new() }),
        format => document(&decision, format),
    }
}

fn listing(rules: &Rules, output: Output) -> Result<String, Failure> {
    match output {
        Output::Table => {
            let mut rows = vec![vec!["PATTERN".to_owned(), "ORIGIN".to_owned()]];
            rows.extend(rules.provided().iter().map(|rule| vec![rule.pattern.clone(), rule.origin.clone()]));
            let table =
                if rows.len() > 1 { columns(&rows, "") } else { "Only built-in rules apply.\n".to_owned() };
            Ok(format!("{table}Local namespaces: {}\n", rules.local_namespaces().join(", ")))
        }
        Output::Name => Ok(lines(rules.provided().iter().map(|rule| &rule.pattern))),
        format => {
            document(&json!({"rules": rules.provided(), "localNamespaces": rules.local_namespaces()}), format)
        }
    }
}

fn lines<'a>(items: impl Iterator<Item = &'a String>) -> String {
    items.flat_map(|item| [item.as_str(), "\n"]).collect()
}
