//! `coffer up`: the whole chain in one process.

mod readiness;

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use coffer_control_plane::{ControlPlane, DataDir, ErrorKind, ServerOptions, certificate};
use coffer_keys::escrow::Recipients;
use coffer_runtime::clock::SystemClock;
use coffer_runtime::random::SystemRandom;
use coffer_server::authn::{service_account_groups, service_account_username};
use coffer_server::ports::UserInfo;
use coffer_server::security::SecurityConfig;
use coffer_store::clusters::Clusters;
use coffer_store::kv::Kv;
use coffer_trace::text::quote;
use coffer_types::random::Random;
use coffer_types::time::Clock;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use super::keys::serve::{Embedded, recipients};
use super::{node, operator};
use crate::cli::rotate::RetireFlags;
use crate::cli::{AuditLogFlags, EtcdFlags, RotationFlags, Up};
use crate::exit::{Exit, Failure};
use crate::listen::bind;
use crate::server_settings::audit_log;
use crate::signals::{self, Signals};
use crate::{put, say};

/// `iss` of tokens: reachable as the service of every cluster.
const ISSUER: &str = "https://kubernetes.default.svc.cluster.local";

/// Runs until it is asked to end.
pub(crate) async fn run(flags: &Up) -> Result<Exit, Failure> {
    let mut signals = Signals::listen()?;
    let options = ChainOptions {
        data_dir: flags.data_dir.clone(),
        listen: flags.listen,
        runtime: flags.runtime.clone(),
        etcd: flags.etcd.clone(),
        audit_log: flags.audit_log.clone(),
        node_name: flags.node_name.clone(),
        retire: Some(flags.retire.clone()),
    };
    let start = Chain::start_with(options, flags.rotation, recipients(&flags.escrow)?);
    let Some(mut chain) = Chain::unless_asked_to_end(start, &mut signals).await? else {
        signals::ended();
        return Ok(Exit::Done);
    };
    let announcement = announce(chain.components.clone(), chain.kubeconfig.clone(), chain.address);
    let ended = tokio::select! {
        Err(failure) = announcement => Err(failure),
        () = signals.asked_to_end() => Ok(Exit::Done),
        failure = chain.part_ended() => Err(failure),
    };
    let stopped = chain.stop().await;
    let exit = ended.and_then(|exit| stopped.map(|()| exit))?;
    signals::ended();
    Ok(exit)
}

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

/// What the chain is started with.
pub(crate) struct ChainOptions {
    pub(crate) data_dir: PathBuf,
    pub(crate) listen: SocketAddr,
    pub(crate) runtime: crate::cli::RuntimeFlags,
    pub(crate) etcd: EtcdFlags,
    pub(crate) audit_log: AuditLogFlags,
    pub(crate) node_name: String,
    /// `None` selects the quick rotations of the demo.
    pub(crate) retire: Option<RetireFlags>,
}

/// The running chain.
pub(crate) struct Chain {
    pub(crate) address: SocketAddr,
    pub(crate) kubeconfig: PathBuf,
    /// A client that may do anything, without a socket.
    pub(crate) admin: kube::Client,
    pub(crate) kv: Arc<dyn Kv>,
    control_plane: ControlPlane,
    components: Arc<readiness::Components>,
    node_name: String,
    /// If so, the volumes stay mounted at the end.
    runs_containers: bool,
    /// Ours until the end.
    data: DataDir,
    parts: JoinSet<Result<(), Failure>>,
    stop: CancellationToken,
    /// Stopped first, because it needs the API server to record its calls in flight.
    operator: JoinSet<Result<(), Failure>>,
    stop_operator: CancellationToken,
}

impl Chain {
    /// Starts everything and returns when the API server is ready.
    pub(crate) async fn start_with(
        options: ChainOptions,
        timing: RotationFlags,
        recipients: Recipients,
    ) -> Result<Self, Failure> {
        let clock: Arc<dyn Clock> = Arc::new(SystemClock::new());
        let random: Arc<dyn Random> = Arc::new(SystemRandom::new());
        let audit_log = audit_log::open(&options.audit_log)?;
        let data = DataDir::open(&options.data_dir)?;
        let (node_server, kubelets) = node::settings::private_server(&options.runtime).await?;
        let runs_containers = node_server.is_some();
        if !runs_containers {
            node::check_unused(&data.node())?;
        }
        let listener = bind(options.listen, "--listen").await?;
        let address = listener.local_addr().map_err(Failure::problem)?;
        let (kv, encryption) =
            data.open_store(&(&options.etcd).into(), &options.etcd.etcd_prefix, &clock, &random).await?;
        let recipients = recipients.persist(&data.encryption()).map_err(Failure::problem)?;
        let files = data.pki(clock.now(), vec![address.ip().to_string()])?;
        let kubeconfig = data.write_kubeconfig(&files, address)?;
        let file = |name: &str| {
            files.get(name).cloned().ok_or_else(|| Failure::problem(format!("pki/{name} was not created")))
        };
        let (ca, account_key) = (file("ca.crt")?, file("service-account.key")?);
        let security = SecurityConfig::of(ca.expose(), account_key.expose(), ISSUER, &address.to_string());
        let mut server = ServerOptions::new(Clusters::one(kv.clone()), encryption, security);
        server.prefix.clone_from(&options.etcd.etcd_prefix);
        (server.clock, server.random) = (clock.clone(), random.clone());
        (server.kubelets, server.audit_log) = (kubelets, audit_log);
        let components = Arc::new(readiness::Components::default());
        server.health_checks.push(components.clone());
        let control_plane = ControlPlane::start(server).map_err(|error| match error.kind() {
            ErrorKind::Security => Failure::problem(format!("{}: {error}", data.pki_path().display())).next(
                "restore that directory from a backup, or move it away: new keys are then generated, which \
                 invalidates existing tokens and kubeconfigs",
            ),
            _ => error.into(),
        })?;
        let certificate =
            certificate::from_pem("pki/server.crt", file("server.crt")?.expose(), &file("server.key")?)?;
        let stop = CancellationToken::new();
        let mut parts = JoinSet::new();
        let renewal =
            data.clone().keep_certificates(certificate.clone(), address, clock.clone(), stop.clone());
        parts.spawn(async move { Ok(renewal.await?) });
        let server = control_plane.server.clone();
        parts.spawn(async move { server.serve(listener, certificate).await.map_err(Failure::problem) });
        control_plane.wait_ready().await?;
        let client = |user| kube::Client::new(control_plane.server.in_process(user), "default");

        // The runtime is checked before the operator starts, so that a rejected start interrupts no work.
        let node_client = client(node_user(&options.node_name));
        let metrics = control_plane.metrics.clone();
        let mut node = node::config(node_client, options.node_name.clone(), data.node(), metrics);
        let settings = node::settings::embedded(&options.runtime, node_server, &node).await?;

        operator::install(&client(admin()), "its own API server", &*clock, operator::Old::Stored).await?;
        let operator_parts = operator::Parts {
            client: client(service_account("coffer-operator")),
            clock: clock.clone(),
            random: random.clone(),
            admin: client(admin()),
            retire: options.retire,
            synced: components.operator.clone(),
        };
        let (mut operator, stop_operator) = (JoinSet::new(), CancellationToken::new());
        operator.spawn(operator::start(operator_parts, stop_operator.clone()));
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
        keys.announce();
        let reported = components.clone();
        let report = move |is_current| reported.escrow.store(is_current, Ordering::Release);
        // The server is announced only afterwards, so that even the first snapshot has the escrow.
        if let Some(escrow) = keys.start_escrow(report).await {
            let escrow = stop.clone().run_until_cancelled_owned(Box::pin(escrow));
            parts.spawn(async move {
                escrow.await;
                Ok(())
            });
        }
        parts.spawn(keys.run(stop.clone()));
        let (started, registered) = tokio::sync::oneshot::channel();
        node.started = Some(started);
        let node_ready = components.node.clone();
        tokio::spawn(async move { registered.await.map(|_| node_ready.cancel()) });
        let node_stop = stop.clone();
        let url = format!("https://{address}");
        parts.spawn(async move {
            coffer_node::run_with(node, settings, node_stop)
                .await
                .map_err(|error| node::failure(&url, &error))
        });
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
            parts,
            stop,
            operator,
            stop_operator,
        })
    }

    /// Starts everything; `None` when the process was asked to end meanwhile.
    pub(crate) async fn start_unless_asked_to_end(
        options: ChainOptions,
        signals: &mut Signals,
    ) -> Result<Option<Self>, Failure> {
        Self::unless_asked_to_end(
            Self::start_with(options, RotationFlags::default(), Recipients::default()),
            signals,
        )
        .await
    }

    async fn unless_asked_to_end(
        start: impl Future<Output = Result<Self, Failure>>,
        signals: &mut Signals,
    ) -> Result<Option<Self>, Failure> {
        tokio::pin!(start);
        tokio::select! {
            chain = &mut start => chain.map(Some),
            () = signals.asked_to_end() => {
                // Its threads and mounts cannot be left halfway: it is stopped when it stands.
                start.await?.stop().await?;
                Ok(None)
            }
        }
    }

    /// Completes when a part ended by itself, with why.
    pub(crate) async fn part_ended(&mut self) -> Failure {
        let ended = tokio::select! {
            ended = self.parts.join_next() => ended,
            ended = self.operator.join_next() => ended,
        };
        match ended {
            Some(Ok(Err(failure))) => failure,
            Some(Err(_)) => Failure::problem("a component stopped"),
            Some(Ok(Ok(()))) | None => Failure::problem("a component exited unexpectedly"),
        }
    }

    /// Ends the parts, the clients before the server, and takes the volumes out of memory: no container
    /// holds them, nobody would keep them current, and the directory could not be removed.
    pub(crate) async fn stop(mut self) -> Result<(), Failure> {
        self.stop_operator.cancel();
        self.operator.join_next().await;
        self.stop.cancel();
        self.control_plane.stop().await;
        while self.parts.join_next().await.is_some() {}
        if self.runs_containers {
            return Ok(());
        }
        node::clear(&self.node_name, &self.data.node()).await
    }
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
