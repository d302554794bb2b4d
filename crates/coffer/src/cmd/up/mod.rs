//! `coffer up`: the API server, the operator, the node and the key manager in one process.

pub(crate) mod flags;
mod readiness;

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use coffer_auth::authn::{service_account_groups, service_account_username};
use coffer_auth::ports::UserInfo;
use coffer_control_plane::{ControlPlane, DataDir, Error, ErrorKind, ServerOptions, certificate};
use coffer_keys::escrow::Recipients;
use coffer_node::NodeConfig;
use coffer_runtime::clock::SystemClock;
use coffer_runtime::random::SystemRandom;
use coffer_server::access::SecurityConfig;
use coffer_store::clusters::Clusters;
use coffer_store::kv::Kv;
use coffer_types::random::Random;
use coffer_types::terminal::quote;
use coffer_types::time::Clock;
use tokio::sync::oneshot;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use self::flags::Up;
use crate::cmd::apiserver::flags::AuditLogFlags;
use crate::cmd::apiserver::settings::audit_log;
use crate::cmd::keys::flags::rotation::RotationFlags;
use crate::cmd::keys::serve::{Embedded, recipients};
use crate::cmd::rotate::flags::RetireFlags;
use crate::cmd::{node, operator};
use crate::exit::{Exit, Failure};
use crate::flags::storage::EtcdFlags;
use crate::listen::bind;
use crate::print::{put, say};
use crate::signals::{self, Signals};

/// The issuer of service account tokens, which is the API server's address inside every cluster.
const ISSUER: &str = "https://kubernetes.default.svc.cluster.local";

/// Runs all components until a signal arrives or one of them ends.
pub(crate) async fn run(flags: &Up) -> Result<Exit, Failure> {
    let mut signals = Signals::listen()?;
    let options = LocalClusterOptions {
        data_dir: flags.data_dir.clone(),
        listen: flags.listen,
        runtime: flags.runtime.clone(),
        etcd: flags.etcd.clone(),
        audit_log: flags.audit_log.clone(),
        node_name: flags.node_name.clone(),
        retire: Some(flags.retire.clone()),
    };
    let start = LocalCluster::start_with(options, flags.rotation, recipients(&flags.escrow)?);
    let Some(mut cluster) = LocalCluster::unless_interrupted(start, &mut signals).await? else {
        signals::ended();
        return Ok(Exit::Done);
    };

    let announcement = announce(cluster.components.clone(), cluster.kubeconfig.clone(), cluster.address);
    let ended = tokio::select! {
        Err(failure) = announcement => Err(failure),
        () = signals.shutdown_requested() => Ok(Exit::Done),
        failure = cluster.component_ended() => Err(failure),
    };

    let stopped = cluster.stop().await;
    let exit = ended.and_then(|exit| stopped.map(|()| exit))?;
    signals::ended();
    Ok(exit)
}

/// Waits for the operator and the node to start, and then prints how to use the kubeconfig.
async fn announce(
    components: Arc<readiness::Components>,
    kubeconfig: PathBuf,
    address: SocketAddr,
) -> Result<(), Failure> {
    components.wait_for_start(&SystemClock::new()).await;
    put(&format!("export KUBECONFIG={}\n", quote(&kubeconfig.to_string_lossy())))?;
    say(&format!(
        "coffer: https://{address} is up. Type the line above in another terminal, then: kubectl get namespaces"
    ));
    Ok(())
}

/// The settings of a [`LocalCluster`].
pub(crate) struct LocalClusterOptions {
    pub(crate) data_dir: PathBuf,
    pub(crate) listen: SocketAddr,
    pub(crate) runtime: crate::cmd::node::flags::RuntimeFlags,
    pub(crate) etcd: EtcdFlags,
    pub(crate) audit_log: AuditLogFlags,
    pub(crate) node_name: String,
    /// The flags of rotations. `None` selects the demo's settings, with which a rotation finishes quickly.
    pub(crate) retire: Option<RetireFlags>,
}

/// The running components of `coffer up` or of a demo.
pub(crate) struct LocalCluster {
    pub(crate) address: SocketAddr,
    pub(crate) kubeconfig: PathBuf,
    /// An in-process client with all permissions.
    pub(crate) admin: kube::Client,
    pub(crate) kv: Arc<dyn Kv>,
    control_plane: ControlPlane,
    components: Arc<readiness::Components>,
    node_name: String,
    /// Whether the node has a container runtime. If so, its volumes stay mounted after a shutdown.
    runs_containers: bool,
    /// The data directory, which this process holds until it has stopped.
    data: DataDir,
    tasks: JoinSet<Result<(), Failure>>,
    stop: CancellationToken,
    /// The operator's task. It is stopped first, because it needs the API server to record its calls in flight.
    operator: JoinSet<Result<(), Failure>>,
    stop_operator: CancellationToken,
}

impl LocalCluster {
    /// Starts the API server, waits until it is ready, and then starts the operator, the key manager and the node.
    /// `timing` sets the pace of the rotation of encryption keys, and `recipients` can open the escrow, the encrypted
    /// copy of those keys in the store.
    pub(crate) async fn start_with(
        options: LocalClusterOptions,
        timing: RotationFlags,
        recipients: Recipients,
    ) -> Result<Self, Failure> {
        let clock: Arc<dyn Clock> = Arc::new(SystemClock::new());
        let random: Arc<dyn Random> = Arc::new(SystemRandom::new());
        let audit_log = audit_log::open(&options.audit_log)?;
        let data = DataDir::open(&options.data_dir)?;
        // With a container runtime, the node gets a server of its own, and `kubelets` is the API server's client for
        // it.
        let (node_server, kubelets) = node::settings::private_server(&options.runtime).await?;
        let runs_containers = node_server.is_some();
        if !runs_containers {
            node::check_unused(&data.node())?;
        }

        // Bind the port, and open the API server's database (`kv`) with its encryption keys.
        let listener = bind(options.listen, "--listen").await?;
        let address = listener.local_addr().map_err(Failure::problem)?;
        let (kv, encryption) =
            data.open_store(&(&options.etcd).into(), &options.etcd.etcd_prefix, &clock, &random).await?;
        let recipients = recipients.persist(&data.encryption()).map_err(Failure::problem)?;

        // Load or create the CA, the certificates and the key for service account tokens.
        let files = data.pki(clock.now(), vec![address.ip().to_string()])?;
        let kubeconfig = data.write_kubeconfig(&files, address)?;
        let file = |name: &str| {
            files.get(name).cloned().ok_or_else(|| Failure::problem(format!("pki/{name} was not created")))
        };
        let ca = file("ca.crt")?;
        let account_key = file("service-account.key")?;
        let security = SecurityConfig::of(ca.expose(), account_key.expose(), ISSUER, &address.to_string());

        // Start the API server. `components` lets its health check include the parts that start below.
        let mut server = ServerOptions::new(Clusters::one(kv.clone()), encryption, security);
        server.prefix.clone_from(&options.etcd.etcd_prefix);
        server.clock = clock.clone();
        server.random = random.clone();
        server.kubelets = kubelets;
        server.audit_log = audit_log;
        let components = Arc::new(readiness::Components::default());
        server.health_checks.push(components.clone());
        let control_plane = ControlPlane::start(server).map_err(|error| startup_failure(&data, error))?;

        // The server starts to listen, and its certificates are renewed from now on.
        let certificate =
            certificate::from_pem("pki/server.crt", file("server.crt")?.expose(), &file("server.key")?)?;
        let stop = CancellationToken::new();
        let mut tasks = JoinSet::new();
        let renewal =
            data.clone().keep_certificates(certificate.clone(), address, clock.clone(), stop.clone());
        tasks.spawn(async move { Ok(renewal.await?) });
        let server = control_plane.server.clone();
        tasks.spawn(async move { server.serve(listener, certificate).await.map_err(Failure::problem) });
        control_plane.wait_ready().await?;
        let client = |user| kube::Client::new(control_plane.server.in_process(user), "default");

        // Prepare the node. That checks the container runtime before the operator starts, so that a rejected start
        // interrupts no work.
        let node_client = client(node_user(&options.node_name));
        let metrics = control_plane.metrics.clone();
        let mut node = node::config(node_client, options.node_name.clone(), data.node(), metrics);
        node::settings::embedded(&options.runtime, node_server, &mut node).await?;

        // Install the CRDs, and start the operator. It has its own token and task set, so that it can be stopped apart.
        operator::install(&client(admin()), "its own API server", &*clock, operator::V1beta1::Stored).await?;
        let operator_parts = operator::Parts {
            client: client(service_account("coffer-operator")),
            clock: clock.clone(),
            random: random.clone(),
            admin: client(admin()),
            retire: options.retire,
            synced: components.operator.clone(),
        };
        let mut operator = JoinSet::new();
        let stop_operator = CancellationToken::new();
        operator.spawn(operator::start(operator_parts, stop_operator.clone()));

        // The key manager and its agent rotate the server's encryption keys.
        let keys = Embedded {
            client: client(user("coffer-keys", &["system:masters", "system:authenticated"])),
            store: (kv.clone(), options.etcd.etcd_prefix.clone()),
            member: (!options.etcd.etcd_servers.is_empty())
                .then(|| format!("{}:{}", crate::environment::host_name(), data.encryption().display())),
            file: data.encryption(),
            timing,
            recipients,
            metrics: control_plane.metrics.clone(),
        };
        start_keys(keys, &components, &stop, &mut tasks).await;

        tasks.spawn(run_node(node, address, components.node.clone(), stop.clone()));

        Ok(Self {
            address,
            kubeconfig,
            admin: client(admin()),
            kv,
            control_plane,
            components,
            node_name: options.node_name,
            runs_containers,
            data,
            tasks,
            stop,
            operator,
            stop_operator,
        })
    }

    /// Starts the cluster with the default settings for keys. Returns `None` if a signal arrived during the start.
    pub(crate) async fn start_unless_interrupted(
        options: LocalClusterOptions,
        signals: &mut Signals,
    ) -> Result<Option<Self>, Failure> {
        Self::unless_interrupted(
            Self::start_with(options, RotationFlags::default(), Recipients::default()),
            signals,
        )
        .await
    }

    async fn unless_interrupted(
        start: impl Future<Output = Result<Self, Failure>>,
        signals: &mut Signals,
    ) -> Result<Option<Self>, Failure> {
        tokio::pin!(start);
        tokio::select! {
            cluster = &mut start => cluster.map(Some),
            () = signals.shutdown_requested() => {
                // A half-finished start would leave threads and mounts behind, so it is completed and then stopped.
                start.await?.stop().await?;
                Ok(None)
            }
        }
    }

    /// Waits until a component ends on its own, and returns the cause.
    pub(crate) async fn component_ended(&mut self) -> Failure {
        let ended = tokio::select! {
            ended = self.tasks.join_next() => ended,
            ended = self.operator.join_next() => ended,
        };
        match ended {
            Some(Ok(Err(failure))) => failure,
            Some(Err(_)) => Failure::problem("a component stopped"),
            Some(Ok(Ok(()))) | None => Failure::problem("a component exited unexpectedly"),
        }
    }

    /// Stops all components, the operator first. Without a container runtime it also wipes the volumes: nothing would
    /// keep them up to date, and their mount would keep the data directory from being removed.
    pub(crate) async fn stop(mut self) -> Result<(), Failure> {
        self.stop_operator.cancel();
        self.operator.join_next().await;
        self.stop.cancel();
        self.control_plane.stop().await;
        while self.tasks.join_next().await.is_some() {}
        if self.runs_containers {
            return Ok(());
        }
        node::clear(&self.node_name, &self.data.node()).await
    }
}

/// Converts an error at the API server's start. For invalid keys or certificates, the advice says how to replace them.
fn startup_failure(data: &DataDir, error: Error) -> Failure {
    match error.kind() {
        ErrorKind::Security => Failure::problem(format!("{}: {error}", data.pki_path().display())).next(
            "restore that directory from a backup, or move it away: new keys are then generated, which \
             invalidates existing tokens and kubeconfigs",
        ),
        _ => error.into(),
    }
}

/// Adds the key manager to `tasks`. If an escrow was requested, an encrypted copy of the keys in the store, it also
/// adds the task that keeps that up to date.
async fn start_keys(
    keys: Embedded,
    components: &Arc<readiness::Components>,
    stop: &CancellationToken,
    tasks: &mut JoinSet<Result<(), Failure>>,
) {
    keys.announce();
    let reported = components.clone();
    let report = move |is_current| reported.escrow.store(is_current, Ordering::Release);
    // The server is announced only afterwards, so that even the first snapshot has the escrow.
    if let Some(escrow) = keys.start_escrow(report).await {
        let escrow = stop.clone().run_until_cancelled_owned(Box::pin(escrow));
        tasks.spawn(async move {
            escrow.await;
            Ok(())
        });
    }
    tasks.spawn(keys.run(stop.clone()));
}

/// Returns the task that runs the node until `stop`. `ready` is cancelled once the node has started.
fn run_node(
    mut config: NodeConfig,
    api_server: SocketAddr,
    ready: CancellationToken,
    stop: CancellationToken,
) -> impl Future<Output = Result<(), Failure>> {
    let (started, registered) = oneshot::channel();
    config.started = Some(started);
    tokio::spawn(async move { registered.await.map(|_| ready.cancel()) });

    let url = format!("https://{api_server}");
    async move { coffer_node::run(config, stop).await.map_err(|error| node::failure(&url, &error)) }
}

fn admin() -> UserInfo {
    user("coffer-admin", &["system:masters", "system:authenticated"])
}

fn node_user(name: &str) -> UserInfo {
    user(&format!("system:node:{name}"), &["system:nodes", "system:authenticated"])
}

fn service_account(name: &str) -> UserInfo {
    let mut groups = service_account_groups("kube-system");
    groups.push("system:authenticated".to_owned());
    UserInfo { name: service_account_username("kube-system", name), groups, ..UserInfo::default() }
}

fn user(name: &str, groups: &[&str]) -> UserInfo {
    UserInfo {
        name: name.to_owned(),
        groups: groups.iter().map(|group| (*group).to_owned()).collect(),
        ..UserInfo::default()
    }
}
