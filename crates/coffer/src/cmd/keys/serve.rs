//! `coffer keys run` and `coffer keys agent`, and both inside `coffer up`.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use coffer_control_plane::store;
use coffer_keys::escrow::{Copier, Keeper, Recipients};
use coffer_keys::rotation::agent::{Agent, NodeFile};
use coffer_keys::rotation::crds_installed;
use coffer_keys::rotation::manager::Manager;
use coffer_runtime::api::Api;
use coffer_runtime::clock::SystemClock;
use coffer_runtime::health::{self, Health};
use coffer_runtime::metrics::Registry;
use coffer_runtime::random::SystemRandom;
use coffer_store::kv::Kv;
use coffer_types::random::uuid;
use coffer_types::time::Clock as _;
use tokio_util::sync::CancellationToken;

use super::cluster::Cluster;
use super::flags::rotation as flags;
use super::flags::rotation::RotationFlags;
use crate::client::{self, Server};
use crate::environment::host_name;
use crate::exit::{Exit, Failure};
use crate::flags::go::ListenAddress;
use crate::print::say;
use crate::process::bind;
use crate::signals::{self, Signals};

/// The metric by which `coffer up` announces that it runs its own key manager and key agent.
const EMBEDDED: &str = "coffer_keys_embedded";
/// How long the key agent of `coffer up` waits for the server to reload a changed encryption file. Coffer's server
/// reloads at once, unless it rejects the file.
const EMBEDDED_RELOAD_TIMEOUT: Duration = Duration::from_secs(90);

/// Runs the key manager, which drives key rotations, until a signal arrives or the site changes between Active and
/// Standby.
pub(super) async fn manager(cluster: Cluster<'_>, flags: &flags::Run) -> Result<Exit, Failure> {
    let mut manager = new_manager(cluster.api, flags.timing, Arc::default())?;
    if flags.etcd.etcd_servers.is_empty() {
        say("coffer: warning: without --etcd-servers, no migration is verified and no key is pruned");
    } else {
        let kv = store::open(&(&flags.etcd).into(), Path::new(""), &manager.clock).await?;
        manager.store = Some((kv, flags.etcd.etcd_prefix.clone()));
    }

    let (health, stop) = start("manager", flags.listen, &manager.metrics).await?;
    if let Some((kv, prefix)) = manager.store.clone() {
        let copier = Copier::new(manager.api.clone(), kv, prefix);
        let interval = manager.poll_interval;
        tokio::spawn(async move { copier.run(&SystemClock::new(), interval).await });
    }

    if let Some((old, new)) = manager.run(&health, &stop).await {
        return Err(Failure::unreachable(format!("the role changed from {old:?} to {new:?}"))
            .next("restart the manager to take the new role"));
    }
    signals::ended();
    Ok(Exit::Done)
}

/// Runs the agent that maintains the EncryptionConfiguration file of one node's API server, until a signal arrives.
pub(super) async fn agent(cluster: Cluster<'_>, flags: &flags::Agent) -> Result<Exit, Failure> {
    // The escrow is a copy of the keys inside etcd, encrypted to these recipients, so that a backup has its keys.
    let recipients = recipients(&flags.escrow)?;
    // Fail early if the file cannot be read.
    NodeFile::read(&flags.config).map_err(|error| {
        Failure::unreachable(error)
            .next("specify the API server's --encryption-provider-config with --config")
    })?;
    let node = flags.node_name.clone().unwrap_or_else(host_name);
    if flags.escrow_only {
        return escrow_only(cluster.api, node, recipients, flags).await;
    }

    // Keep the recipients on disk beside that file, so that they outlast this process.
    let advice = if recipients.is_unset() {
        ""
    } else {
        "if the directory is read-only on purpose, add --escrow-only"
    };
    let recipients =
        recipients.persist(&flags.config).map_err(|error| Failure::problem(error).next(advice))?;

    // The agent checks that the API server of its own node has reloaded the file.
    let server = match &flags.apiserver_url {
        Some(url) => {
            let config = client::configuration(cluster.global)?.with_server(url);
            Server::of(config.ok_or_else(|| Failure::usage("--apiserver-url: must be an https:// URL"))?)
                .await?
        }
        None => cluster.server,
    };
    let agent = Agent {
        api: cluster.api,
        server: server.client,
        node,
        file: flags.config.clone(),
        poll_interval: flags.poll_interval,
        reload_timeout: flags.reload_timeout,
        clock: Arc::new(cluster.clock),
    };

    // Serve the probes and metrics, and run the agent. With recipients, a `Keeper` keeps the escrow up to date.
    let metrics = Arc::default();
    let (health, stop) = start("agent", flags.listen, &metrics).await?;
    if !recipients.is_unset() {
        let Agent { api, node, file, clock, .. } = &agent;
        let keeper = Keeper::new(api.clone(), node.clone(), file.clone(), recipients.clone(), clock.clone());
        tokio::spawn(keeper.run(flags.poll_interval, escrow_gauge(&metrics, &recipients)));
    }
    stop.run_until_cancelled(agent.run(recipients, &health, &metrics)).await;
    signals::ended();
    Ok(Exit::Done)
}

/// Runs a key agent that only keeps the escrow, the encrypted copy of the node's keys in etcd, up to date. It writes
/// nothing on its node, and takes no part in rotations.
async fn escrow_only(
    api: Api,
    node: String,
    recipients: Recipients,
    flags: &flags::Agent,
) -> Result<Exit, Failure> {
    let metrics = Arc::default();
    let (health, stop) = start("agent", flags.listen, &metrics).await?;
    let ready = Arc::new(AtomicBool::new(false));
    let probed = ready.clone();
    health.add("escrow", move || probed.load(Ordering::Relaxed));

    let gauge = escrow_gauge(&metrics, &recipients);
    let report = move |is_current| {
        ready.store(is_current, Ordering::Relaxed);
        gauge(is_current);
    };
    let keeper = Keeper::new(api, node, flags.config.clone(), recipients, Arc::new(SystemClock::new()));
    stop.run_until_cancelled(keeper.run(flags.poll_interval, report)).await;
    signals::ended();
    Ok(Exit::Done)
}

/// Returns a function that sets the gauge `coffer_keys_escrow_current`, which says whether backups contain an encrypted
/// copy of the node's present keys. If the recipients turn that off, the gauge is not registered, because 1 would
/// mislead.
fn escrow_gauge(metrics: &Registry, recipients: &Recipients) -> impl Fn(bool) + Send + Sync + use<> {
    let register =
        || metrics.gauge("coffer_keys_escrow_current", "1 if the escrow matches this node's file.", &[]);
    let gauge = (!recipients.ends_escrow()).then(register);
    move |is_current| {
        if let Some(gauge) = &gauge {
            gauge.set(&[], f64::from(u8::from(is_current)));
        }
    }
}

/// Parses `--escrow-recipient`. This is not left to clap, whose error would quote a value that may be a private key.
pub(crate) fn recipients(flags: &flags::EscrowFlags) -> Result<Recipients, Failure> {
    Recipients::parse(&flags.escrow_recipient)
        .map_err(|error| Failure::usage(format!("--escrow-recipient: {error}")))
}

fn new_manager(api: Api, timing: RotationFlags, metrics: Arc<Registry>) -> Result<Manager, Failure> {
    let random = Arc::new(SystemRandom::new());
    let identity = Some(format!("{}_{}", host_name(), uuid(&*random).map_err(Failure::problem)?));
    let RotationFlags { poll_interval, role_flip_delay } = timing;
    let clock = Arc::new(SystemClock::new());
    Ok(Manager { api, store: None, identity, poll_interval, role_flip_delay, clock, random, metrics })
}

/// Serves the probes and metrics. A signal cancels the returned token.
async fn start(
    name: &str,
    listen: ListenAddress,
    metrics: &Arc<Registry>,
) -> Result<(Arc<Health>, CancellationToken), Failure> {
    let health = Arc::<Health>::default();
    let stop = CancellationToken::new();
    let mut signals = Signals::listen()?;
    let signalled = stop.clone();
    tokio::spawn(async move {
        signals.shutdown_requested().await;
        signalled.cancel();
    });

    let mut line = format!("coffer: the key {name} is running");
    if let Some(address) = listen.0 {
        let (listener, address) = bind(address, "--listen").await?;
        tokio::spawn(health::serve(listener, Some(health.clone()), Some(metrics.clone()), stop.clone()));
        line += &format!("; probes and metrics at http://{address}");
    }
    say(&line);
    Ok((health, stop))
}

/// The key manager and the key agent that run inside `coffer up`, and rotate its encryption keys.
pub(crate) struct Embedded {
    pub(crate) client: kube::Client,
    pub(crate) store: (Arc<dyn Kv>, String),
    /// This server's name, if others can share its store.
    pub(crate) member: Option<String>,
    pub(crate) file: PathBuf,
    pub(crate) timing: RotationFlags,
    pub(crate) recipients: Recipients,
    pub(crate) metrics: Arc<Registry>,
}

impl Embedded {
    /// Stores the escrow, an encrypted copy of the keys that every snapshot then contains, and returns the task that
    /// keeps it up to date. Returns `None` if there is no recipient to encrypt it to.
    ///
    /// After each check, `report` receives whether a new snapshot would have the escrow that was requested.
    pub(crate) async fn start_escrow<R: Fn(bool) + Send>(
        &self,
        report: R,
    ) -> Option<impl Future<Output = ()> + Send + use<R>> {
        if self.recipients.is_unset() {
            report(true);
            return None;
        }
        let api = Api::new(self.client.clone());
        let clock = Arc::new(SystemClock::new());
        let mut keeper =
            Keeper::new(api.clone(), self.node(), self.file.clone(), self.recipients.clone(), clock.clone());
        let mut copier = Copier::new(api, self.store.0.clone(), self.store.1.clone());

        let is_current = keeper.check().await;
        copier.check().await;
        report(is_current && !copier.has_failed());

        let interval = self.timing.poll_interval;
        let gauge = escrow_gauge(&self.metrics, &self.recipients);
        Some(async move {
            loop {
                let is_current = keeper.check().await;
                gauge(is_current);
                copier.check().await;
                report(is_current && !copier.has_failed());
                clock.sleep(interval).await;
            }
        })
    }

    /// Publishes the metric by which `coffer keys` recognizes this server.
    pub(crate) fn announce(&self) {
        self.metrics.gauge(EMBEDDED, "1 if this process can rotate its own keys.", &[]).set(&[], 1.0);
    }

    fn node(&self) -> String {
        self.member.clone().unwrap_or_else(|| "local".to_owned())
    }

    /// Waits until rotation is set up, and then runs the manager and the agent until `stop`. A change of role restarts
    /// only the manager.
    pub(crate) async fn run(self, stop: CancellationToken) -> Result<(), Failure> {
        let node = self.node();
        let mut manager = new_manager(Api::new(self.client.clone()), self.timing, self.metrics)?;
        manager.store = Some(self.store);
        manager.identity.take_if(|_| self.member.is_none());

        let agent = Agent {
            api: manager.api.clone(),
            server: self.client,
            node,
            file: self.file,
            poll_interval: manager.poll_interval,
            reload_timeout: EMBEDDED_RELOAD_TIMEOUT,
            clock: manager.clock.clone(),
        };

        let manage = async {
            while let Some((old, new)) = manager.run(&Health::default(), &stop).await {
                tracing::info!(?old, ?new, "the role changed; restarting the key manager");
            }
        };
        let both = async {
            crds_installed(&manager.api, &*manager.clock).await;
            futures::future::join(manage, agent.run(self.recipients, &Health::default(), &manager.metrics))
                .await
        };
        stop.run_until_cancelled(Box::pin(both)).await;
        Ok(())
    }
}

/// Whether the server is a `coffer up`.
pub(super) async fn is_embedded(server: &Server) -> bool {
    let Ok(request) = http::Request::get("/metrics").body(Vec::new()) else { return false };
    let metrics = server.client.request_text(request).await.unwrap_or_default();
    metrics.lines().any(|line| line.starts_with(EMBEDDED))
}
