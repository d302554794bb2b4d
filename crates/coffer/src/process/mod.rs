//! Probes, metrics, leader election and shutdown, as the operator and the other controllers share them.

pub(crate) mod flags;
pub(crate) mod start;
mod tls;
mod usage;

use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::Path;
use std::sync::Arc;

use coffer_runtime::api::{Api, ObjectKey};
use coffer_runtime::client::Config;
use coffer_runtime::clock::SystemClock;
use coffer_runtime::health::{self, Health};
use coffer_runtime::lease::{ElectionConfig, Ended};
use coffer_runtime::metrics::Registry;
use coffer_runtime::random::SystemRandom;
use coffer_runtime::serve::{Certificate, Metrics, TlsPolicy, serve};
use coffer_types::random::uuid;
use coffer_types::time::Clock;
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;

use self::flags::{ElectionFlags, ProcessFlags};
use crate::exit::{Exit, Failure};
use crate::flags::Global;
use crate::flags::go::ListenAddress;
use crate::print::say;
use crate::signals::{self, Signals};
use crate::{client, listen};

/// The signal handling, probes and metrics of a long-running controller command.
pub(crate) struct Process<'a> {
    global: &'a Global,
    flags: &'a ProcessFlags,
    signals: Signals,
    /// What the process's TLS servers allow.
    pub(crate) tls: TlsPolicy,
    pub(crate) health: Arc<Health>,
    pub(crate) metrics: Arc<Registry>,
    pub(crate) stop: CancellationToken,
    /// Ends the probes and metrics, which are still served while the work drains.
    ended: CancellationToken,
}

impl<'a> Process<'a> {
    pub(crate) fn new(global: &'a Global, flags: &'a ProcessFlags) -> Result<Self, Failure> {
        if flags.metrics_auth && !flags.metrics_secure {
            return Err(Failure::usage(
                "--metrics-auth requires --metrics-secure, so that tokens are encrypted",
            ));
        }
        let tls = flags.tls.policy()?;
        for message in &flags.ignored.0 {
            say(&format!("coffer: {message}"));
        }

        let health = Arc::<Health>::default();
        let stop = CancellationToken::new();
        let stopping = stop.clone();
        health.add("shutdown", move || !stopping.is_cancelled());

        let metrics = Arc::<Registry>::default();
        let ended = CancellationToken::new();
        usage::export(&metrics);
        Ok(Self { global, flags, signals: Signals::listen()?, tls, health, metrics, stop, ended })
    }

    /// Warns that `--client-qps` and `--client-burst` have no effect, in a command other than the operator.
    pub(crate) fn ignore_rate_limit(&self) {
        let flags = self.flags;
        for (name, given) in [("qps", flags.client_qps.is_some()), ("burst", flags.client_burst.is_some())] {
            if given {
                say(&format!(
                    "coffer: --client-{name} has no effect: the API server's flow control limits requests"
                ));
            }
        }
    }

    /// Starts serving the metrics, and the probes at the address `probes`, which `flag` has set. Returns both URLs as
    /// a phrase for the startup message.
    pub(crate) async fn listen(&self, probes: ListenAddress, flag: &str) -> Result<String, Failure> {
        let mut metrics = "no metrics".to_owned();
        if let Some(address) = self.flags.metrics_addr.0 {
            let tls = self
                .flags
                .metrics_secure
                .then(|| self.metrics_tls())
                .transpose()
                .map_err(Failure::problem)?;
            let authorizer = if self.flags.metrics_auth {
                Some(Api::new(client::connect(self.global).await?.client))
            } else {
                None
            };
            let (listener, address) = bind(address, "--metrics-addr").await?;
            metrics = format!("metrics {}://{address}/metrics", if tls.is_some() { "https" } else { "http" });
            tokio::spawn(serve(
                listener,
                tls,
                Arc::new(Metrics { registry: self.metrics.clone(), authorizer }),
                self.ended.clone(),
            ));
        }

        let mut health = "no health probes".to_owned();
        if let Some(address) = probes.0 {
            let (listener, address) = bind(address, flag).await?;
            health = format!("health http://{address}/readyz");
            tokio::spawn(health::serve(listener, Some(self.health.clone()), None, self.ended.clone()));
        }
        Ok(format!("{metrics}, {health}"))
    }

    fn metrics_tls(&self) -> Result<rustls::ServerConfig, coffer_operator::certs::Error> {
        let directory = Path::new(&self.flags.metrics_cert_dir);
        let chain = directory.join(&self.flags.metrics_cert_name);
        let certificate = if chain.exists() {
            Certificate::from_files(chain, directory.join(&self.flags.metrics_key_name))
        } else {
            say(&format!(
                "coffer: {} does not exist; metrics use a self-signed certificate",
                chain.display()
            ));
            Certificate::fixed(coffer_operator::certs::self_signed(SystemClock::new().now())?)
        };
        certificate.reload()?;
        Ok(self.tls.server_config(certificate)?)
    }

    /// Runs `work` to its end. A signal cancels [`Self::stop`].
    pub(crate) async fn run(
        mut self,
        work: impl Future<Output = Result<(), Failure>>,
    ) -> Result<Exit, Failure> {
        tokio::pin!(work);
        let result = tokio::select! {
            result = &mut work => result,
            () = self.signals.shutdown_requested() => {
                self.stop.cancel();
                work.await.inspect(|()| signals::ended())
            }
        };
        self.stop.cancel();
        self.ended.cancel();
        result.map(|()| Exit::Done)
    }
}

/// Listens on `address`. On a machine without IPv6, all addresses means all IPv4 addresses.
pub(crate) async fn bind(address: SocketAddr, flag: &str) -> Result<(TcpListener, SocketAddr), Failure> {
    let listener = match listen::bind(address, flag).await {
        Err(_) if address.ip() == Ipv6Addr::UNSPECIFIED => {
            listen::bind((Ipv4Addr::UNSPECIFIED, address.port()).into(), flag).await?
        }
        other => other?,
    };
    let address = listener.local_addr().map_err(Failure::problem)?;
    Ok((listener, address))
}

/// Loads the client configuration, whose namespace is that of the Lease. In a pod, `--namespace` limits only what is
/// reconciled, because the charts grant access to the Lease in the pod's own namespace.
pub(crate) fn configuration(global: &Global) -> Result<Config, Failure> {
    let in_pod = std::env::var_os("KUBERNETES_SERVICE_HOST").is_some();
    let namespace = global.namespace.clone().filter(|_| !in_pod);
    client::configuration(&Global { namespace, ..global.clone() })
}

/// Builds the settings of the leader election for a Lease in `namespace`, or returns `None` if it is not enabled.
pub(crate) fn election(flags: &ElectionFlags, namespace: &str) -> Result<Option<ElectionConfig>, Failure> {
    if !flags.enable_leader_election {
        return Ok(None);
    }
    let id = uuid(&SystemRandom::new()).map_err(Failure::problem)?;
    let config = ElectionConfig {
        lease: ObjectKey::new(namespace, flags.leader_election_id.clone()),
        identity: format!("{}_{id}", crate::environment::host_name()),
        lease_duration: flags.leader_election_lease_duration,
        renew_deadline: flags.leader_election_renew_deadline,
        retry_period: flags.leader_election_retry_period,
    };
    config.check().map_err(|why| {
        Failure::usage(why).next("change --leader-election-lease-duration, -renew-deadline or -retry-period")
    })?;
    Ok(Some(config))
}

/// Converts the way in which a controller has ended to the command's result. A lost leadership is a failure.
pub(crate) fn done(ended: Ended) -> Result<(), Failure> {
    match ended {
        Ended::Shutdown => Ok(()),
        _ => Err(Failure::problem("this replica lost its leadership").next("restart it to stand by")),
    }
}
