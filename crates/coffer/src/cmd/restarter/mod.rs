//! `coffer restarter`, and the wiring of automatic restarts, which the operator shares.

mod alerts;
pub(crate) mod flags;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use coffer_inventory::consumers::settings::KUBELET_SYNC_PERIOD;
use coffer_operator::LeaderTask;
use coffer_resolver::TrustedNamespaces;
use coffer_restart::Options;
use coffer_restart::automatic::{self, Settings};
use coffer_runtime::api::Api;
use coffer_runtime::clock::SystemClock;
use coffer_runtime::lease::Election;
use coffer_runtime::metrics::Registry;
use coffer_types::terminal::printable;
use coffer_types::time::Clock;
use futures::FutureExt as _;
use kube::Client;

use self::alerts::Webhook;
use self::flags::{RestartFlags, Restarter};
use crate::client::Server;
use crate::exit::{Exit, Failure};
use crate::flags::Global;
use crate::print::say;
use crate::process::{self, Process, start};

/// Runs the controller that restarts workloads with an old value, until a signal arrives or the leadership is lost.
pub(crate) async fn run(global: &Global, flags: &Restarter) -> Result<Exit, Failure> {
    let process = Process::new(global, &flags.process)?;
    process.ignore_rate_limit();
    let trusted = flags.trusted_namespaces.iter().cloned().collect();
    let restarts = Restarts::new(global, &flags.restarts)?.trusting(&trusted);

    let configuration = process::configuration(global)?.with_metrics(&process.metrics);
    let election = process::election(&flags.election, &configuration.namespace)?;
    let Server { client, url } = start::connect(&configuration, &*restarts.clock).await?;
    let election = election.map(|it| Election::new(it, Api::new(client.clone()), restarts.clock.clone()));
    if let Some(election) = &election {
        process.health.add("lease", election.readiness());
        election.export(&process.metrics);
    }

    let registry = process.metrics.clone();
    let leads = Arc::new(AtomicBool::new(election.is_none()));
    // Only the leader runs watches, so a replica that stands by is ready without them.
    process.health.add("watches", {
        let registry = registry.clone();
        let leads = leads.clone();
        move || !leads.load(Ordering::Relaxed) || watches_are_current(&registry)
    });
    process.health.export(&registry);

    let endpoints = process.listen(flags.healthz_addr, "--healthz-addr").await?;
    let verb = if election.is_some() { "stands by to watch" } else { "watches" };
    let scope = match restarts.settings.namespace.as_str() {
        "" => "all namespaces".to_owned(),
        namespace => format!("namespace {}", printable(namespace)),
    };
    say(&format!("coffer: the restarter {verb} {scope} of {url} until Ctrl-C; {endpoints}"));

    // `task` runs the controller. With an election, it starts only once this replica leads.
    let task = restarts.task(client, registry);
    let stop = process.stop.clone();
    let lead = |stop| {
        leads.store(true, Ordering::Relaxed);
        task(stop)
    };
    let work = async {
        match election {
            Some(election) => process::done(election.run(stop, lead).await),
            None => lead(stop).map(Ok).await,
        }
    };
    process.run(work).await
}

fn watches_are_current(registry: &Registry) -> bool {
    let watches = registry.values("coffer_restart_watch_current");
    !watches.is_empty() && watches.iter().all(|current| 0.0 < *current)
}

/// The validated settings of automatic restarts.
pub(super) struct Restarts {
    clock: Arc<dyn Clock>,
    settings: Settings,
    kubelet_sync_period: Duration,
    webhook: Option<Arc<Webhook>>,
}

impl Restarts {
    pub(super) fn new(global: &Global, flags: &RestartFlags) -> Result<Self, Failure> {
        let clock: Arc<dyn Clock> = Arc::new(SystemClock::new());
        let settings = Settings {
            namespace: global.namespace.clone().unwrap_or_default(),
            unannotated: flags.restart_unannotated,
            delay: flags.restart_delay,
            interval: flags.restart_interval,
            cooldown: flags.restart_cooldown,
            config_maps: flags.restart_config_maps,
            evict: flags.restart_evict,
            csi: flags.restart_csi,
            max_parallel: flags.restart_max_parallel,
            probation: flags.restart_probation,
            namespace_selector: flags.restart_namespace_selector.clone(),
            input_selector: flags.restart_resource_selector.clone(),
            ignored_namespaces: flags.restart_ignore_namespaces.iter().cloned().collect(),
            ..Settings::default()
        };

        let webhook = flags.restart_alert_url_file.clone();
        let webhook = webhook.map(|file| Webhook::new(file, flags.restart_alert_format, clock.clone()));
        Ok(Self {
            webhook: webhook.transpose()?.map(Arc::new),
            clock,
            settings,
            kubelet_sync_period: KUBELET_SYNC_PERIOD,
        })
    }

    pub(super) fn trusting(mut self, namespaces: &TrustedNamespaces) -> Self {
        self.settings.trusted_namespaces = namespaces.clone();
        self
    }

    pub(super) fn with_kubelet_sync_period(self, kubelet_sync_period: Duration) -> Self {
        Self { kubelet_sync_period, ..self }
    }

    /// Returns the task that runs the restart controller and its alerts while this process leads.
    pub(super) fn task(self, client: Client, metrics: Arc<Registry>) -> LeaderTask {
        Arc::new(move |stop| {
            let (listener, sender) = self.webhook.clone().map(|it| it.channel(&metrics)).unzip();
            let settings = Settings { metrics: metrics.clone(), listener, ..self.settings.clone() };
            let options =
                Options { kubelet_sync_period: self.kubelet_sync_period, ..Options::new(self.clock.clone()) };
            let controller = automatic::run(client.clone(), options, settings, stop);
            match sender {
                Some(sender) => sender.run_alongside(controller).boxed(),
                None => controller,
            }
        })
    }
}
