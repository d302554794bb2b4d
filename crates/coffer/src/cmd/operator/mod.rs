//! `coffer operator`: the operator alone, on any Kubernetes API server.

pub(crate) mod certcontroller;
mod detach;
pub(crate) mod flags;
mod hand_back;
mod holders;
mod install;
mod leaving;
mod notify;
mod plan;
pub(crate) mod webhook;

use std::sync::Arc;

use clap::{Args as _, FromArgMatches as _};
use coffer_operator::{OperatorConfig, presence};
use coffer_providers::contract::Ambient;
use coffer_runtime::clock::SystemClock;
use coffer_runtime::random::SystemRandom;
use coffer_types::random::Random;
use coffer_types::time::Clock;
use kube::Client;
use tokio_util::sync::CancellationToken;

use self::flags::{Operator, OperatorCommand};
pub(crate) use self::install::{V1beta1, install};
use crate::client::Server;
use crate::cmd::restarter::Restarts;
use crate::cmd::restarter::flags::RestartFlags;
use crate::cmd::rotate::flags::RetireFlags;
use crate::environment;
use crate::exit::{Exit, Failure};
use crate::flags::Global;
use crate::process::{self, Process, done, election, start};

/// How many ExternalSecrets of one store the operator of `coffer up` reconciles at once.
const CONCURRENT: usize = 16;

/// Runs the subcommand if there is one, and otherwise the operator until a signal arrives.
pub(crate) async fn run(global: &Global, flags: &Operator) -> Result<Exit, Failure> {
    match flags.command {
        Some(OperatorCommand::Plan { ambient_credentials }) => {
            return plan::run(global, flags, ambient_credentials).await;
        }
        Some(OperatorCommand::HandBack { dry_run, remove_finalizers }) => {
            return hand_back::run(global, flags, hand_back::Options { dry_run, remove_finalizers }).await;
        }
        Some(OperatorCommand::Detach { dry_run, force }) => {
            return detach::run(global, detach::Options { dry_run, force }).await;
        }
        None => {}
    }

    if global.namespace.is_some() && flags.rotations.rotation_namespace_selector.is_some() {
        let conflict =
            "--rotation-namespace-selector cannot be used with --namespace, which hides the labels";
        return Err(Failure::usage(conflict).next("name that namespace in --rotation-namespaces"));
    }

    // Check the flags, and connect. `process` has this program's metrics, health checks and signal to stop.
    let process = Process::new(global, &flags.process)?;
    let restarts = flags.enable_restarts.then(|| Restarts::new(global, &flags.restarts)).transpose()?;
    let configuration = process::configuration(global)?.with_metrics(&process.metrics);
    let election = election(&flags.election, &configuration.namespace)?;
    let Server { client, url } = start::connect(&configuration, &SystemClock::new()).await?;

    // Turn the flags into the operator's settings, including those of restarts and rotations.
    let trusted = trusted_namespaces(flags, [Some(&configuration.namespace), global.namespace.as_ref()]);
    let mut config = settings(global, flags, client.clone());
    config.follow_server_clock();
    config.trusted_namespaces = trusted.iter().cloned().collect();
    config.leader_election = election;
    config.metrics = process.metrics.clone();
    // Automatic restarts run only in the replica that leads.
    config.leader_task = restarts.map(|restarts| {
        let restarts = restarts.with_kubelet_sync_period(flags.rotations.rotation_kubelet_sync_period);
        restarts.trusting(&config.trusted_namespaces).task(client.clone(), config.metrics.clone())
    });
    config.rotations = holders::rotations(
        &client,
        &config.clock,
        &flags.rotations,
        &flags.restarts,
        &config.trusted_namespaces,
    );
    config.warn_about_trust = true;
    config.own_namespace.clone_from(&configuration.namespace);
    config.health = Some(process.health.clone());
    // Publish the operator's version and scope on a Lease, for commands such as `coffer check`.
    presence::announce(
        &mut config,
        client.clone(),
        &configuration.namespace,
        &environment::host_name(),
        Some(trusted),
    );

    // Serve the probes, the metrics and, if enabled, the stores' notifications of changes. The operator is ready once
    // its caches are filled, which it signals by cancelling `synced`. `endpoints` is text for the banner.
    let clock = config.clock.clone();
    let synced = config.synced.clone();
    process.health.add("caches", move || synced.is_cancelled());
    let mut endpoints = process.listen(flags.live_addr, "--live-addr").await?;
    if let Some((endpoint, url)) = notify::listen(&flags.notifications, &config, &process).await? {
        config.notifications = Some(endpoint);
        endpoints += &format!(", notifications {url}");
    }

    if flags.install_crds {
        let served = if flags.unsafe_serve_v1beta1 { V1beta1::Served } else { V1beta1::Stored };
        install(&client, &url, &*clock, served).await?;
    }

    // Run the operator. The banner is the message that says that it has started.
    let banner = start::Banner {
        server: url,
        namespace: config.namespace.clone(),
        endpoints,
        cluster_stores: config.namespace.is_empty() && config.enable_cluster_store_reconciler,
        standby: config.leader_election.is_some(),
    };
    let synced = config.synced.clone();
    let operator = coffer_operator::run(config, process.stop.clone());
    // `report_startup` prints what blocks the start, and then the banner. It never returns.
    let work = async {
        tokio::select! {
            ended = operator => done(ended),
            () = start::report_startup(client, &*clock, banner, synced) => Ok(()),
        }
    };
    process.run(work).await
}

/// The value of `--trusted-namespaces`, or else the `defaults`: the operator's own namespace, and the only one that it
/// serves.
fn trusted_namespaces(flags: &Operator, defaults: [Option<&String>; 2]) -> Vec<String> {
    flags.trusted_namespaces.clone().unwrap_or_else(|| defaults.into_iter().flatten().cloned().collect())
}

/// The operator's settings from its flags and the environment, without leader election and trust.
fn settings(global: &Global, flags: &Operator, client: Client) -> OperatorConfig {
    let mut config = default_config(client, Arc::new(SystemClock::new()), Arc::new(SystemRandom::new()));
    config.concurrent = usize::from(flags.concurrent);
    config.controller_class.clone_from(&flags.controller_class);
    config.namespace = global.namespace.clone().unwrap_or_default();
    config.store_requeue_interval = flags.store_requeue_interval;
    config.enable_flood_gate = flags.enable_flood_gate;
    config.enable_cluster_store_reconciler = flags.enable_cluster_store_reconciler;
    config.enable_secret_store_reconciler = flags.enable_secret_store_reconciler;
    config.refuse_foreign_keys = flags.refuse_foreign_keys;
    config.record_source_versions = flags.record_source_versions;
    config.record_key_changes = flags.record_source_versions;
    config.concurrent_total = usize::from(flags.concurrent_total);
    config.rate_limit = flags.process.rate_limit();
    config.push_secrets = flags.enable_push_secret_reconciler;
    config.cluster_push_secrets = flags.enable_cluster_push_secret_reconciler;
    config.cluster_external_secrets = flags.enable_cluster_external_secret_reconciler;
    config.generic_targets = flags.unsafe_allow_generic_targets;
    config.internal_secret_labels.clone_from(&flags.internal_secret_labels);
    config.login_check_hosts.clone_from(&flags.login_check_hosts);
    config.optional_copies = flags.optional_copies;
    config.generator_state = flags.enable_generator_state;
    config.generator_gc_grace_period = flags.generator_gc_grace_period;
    config.kubelet_sync_period = flags.rotations.rotation_kubelet_sync_period;
    config.login_check_interval = flags.rotations.login_check_interval;
    config.template_left_delimiter.clone_from(&flags.template_left_delimiter);
    config.template_right_delimiter.clone_from(&flags.template_right_delimiter);
    config
}

/// The defaults, with this process's proxies and cloud credentials.
fn default_config(client: Client, clock: Arc<dyn Clock>, random: Arc<dyn Random>) -> OperatorConfig {
    OperatorConfig {
        idle_on_standby: true,
        record_key_changes: true,
        ambient: Some(Ambient::system(environment::variables(), clock.clone())),
        ..OperatorConfig::new(client, clock, random)
    }
}

/// The dependencies of the operator that runs inside `coffer up`.
pub(crate) struct Parts {
    pub(crate) client: Client,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) random: Arc<dyn Random>,
    /// A client with all permissions, for rotations, which search every kind and restart workloads.
    pub(crate) admin: Client,
    /// The flags of rotations. `None` selects the demo's settings, with which a rotation finishes quickly.
    pub(crate) retire: Option<RetireFlags>,
    /// A token that the operator cancels once its caches are filled.
    pub(crate) synced: CancellationToken,
}

/// Runs the operator of `coffer up` until `stop` is cancelled.
pub(crate) async fn start(parts: Parts, stop: CancellationToken) -> Result<(), Failure> {
    let mut config = default_config(parts.client, parts.clock, parts.random);
    config.concurrent = CONCURRENT;
    config.synced = parts.synced;
    config.rotations = match &parts.retire {
        Some(flags) => {
            config.kubelet_sync_period = flags.rotation_kubelet_sync_period;
            config.login_check_interval = flags.login_check_interval;
            let restarts = default_restarts().map_err(Failure::problem)?;
            holders::rotations(&parts.admin, &config.clock, flags, &restarts, &config.trusted_namespaces)
        }
        None => Some(holders::of_demo(parts.admin.clone(), config.clock.clone())),
    };
    presence::announce(&mut config, parts.admin, "kube-system", &environment::host_name(), None);
    done(coffer_operator::run(config, stop).await)
}

/// Returns the default values of the restart flags, by parsing an empty command line.
fn default_restarts() -> Result<RestartFlags, clap::Error> {
    let parser = RestartFlags::augment_args(clap::Command::new("coffer"));
    RestartFlags::from_arg_matches(&parser.try_get_matches_from(["coffer"])?)
}
