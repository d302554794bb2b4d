//! Probes, lifecycle hooks and graceful stop. Their output is discarded, since it may contain Secrets.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use coffer_http::tls::{Trust, client_config};
use coffer_types::SecretBytes;
use k8s_openapi::api::core::v1::{Container, HTTPGetAction, HTTPHeader, LifecycleHandler, Probe};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;

use crate::agent::Agent;
use crate::agent::handle::PodHandle;
use crate::cri::messages::{Empty, Enumerated, ExecSyncRequest, ExecSyncResponse, Id, StopContainerRequest};
use crate::cri::{self, Client};
use crate::env::limits::{Budget, BudgetExceeded};

/// How long a postStart hook may run before it counts as failed.
pub(super) const POST_START_LIMIT: Duration = Duration::from_secs(3600);
/// The least time between SIGTERM and SIGKILL, as in the kubelet.
const SHORTEST_GRACE: Duration = Duration::from_secs(2);
/// The most requests of an HTTP probe that is redirected, as in the kubelet.
const MAX_REQUESTS: usize = 10;
/// `SERVING` in gRPC's health protocol.
const SERVING: i32 = 1;

/// The results of a running container's probes.
pub(super) struct Health {
    /// Whether the startup probe has passed, or the container has none.
    pub(super) started: AtomicBool,
    /// Whether the readiness probe passes, or the container has none.
    pub(super) ready: AtomicBool,
}

/// A running container, with what is needed to probe it, run its hooks and stop it from a task of its own.
pub(super) struct Target {
    pub(super) agent: Arc<Agent>,
    pub(super) handle: Arc<PodHandle>,
    pub(super) cri: Client,
    pub(super) container: Container,
    pub(super) id: String,
    pub(super) ip: String,
}

/// The result of running a probe or hook once.
enum Outcome {
    Passed,
    Failed(ProbeError),
    /// The runtime could not run the check, which says nothing about the container.
    Unknown(String),
}

/// Why a probe or hook has failed.
#[derive(Debug, thiserror::Error)]
enum ProbeError {
    #[error("exit code {0}")]
    ExitCode(i32),
    #[error("timed out after {}s", .0.as_secs())]
    TimedOut(Duration),
    #[error(transparent)]
    Expansion(BudgetExceeded),
    #[error("port {0} not found")]
    UnknownPort(String),
    #[error("{address}: {cause}")]
    Connect { address: String, cause: std::io::Error },
    #[error("no HTTP response from {0}")]
    NoHttpResponse(String),
    #[error("HTTP probe failed with statuscode: {0}")]
    HttpStatus(u16),
    #[error("stopped after {MAX_REQUESTS} redirects")]
    Redirects,
    #[error("the gRPC service is not serving")]
    NotServing,
    #[error("no supported handler")]
    NoHandler,
    /// The HTTP or gRPC client could not be built.
    #[error("{0}")]
    Client(String),
}

/// Converts a number of seconds from a pod's spec. A negative number counts as zero.
pub(super) fn seconds(count: impl Into<i64>) -> Duration {
    Duration::from_secs(count.into().clamp(0, i32::MAX.into()).unsigned_abs())
}

impl Target {
    /// Runs the container's probes, and stops it when its startup or liveness probe fails. It records their results in
    /// `health`, and wakes the pod's loop when one changes.
    pub(super) async fn watch(self, health: Arc<Health>, grace: Duration) {
        let set = |flag: &AtomicBool, value| {
            if flag.swap(value, Relaxed) != value {
                self.handle.supervise.notify_one();
            }
        };

        if let Some(probe) = &self.container.startup_probe
            && !health.started.load(Relaxed)
        {
            self.delay(probe.initial_delay_seconds).await;
            while !self.probe_until_decided("Startup", probe).await {
                self.stop_unhealthy(probe, grace).await;
            }
            set(&health.started, true);
        }

        let readiness = async {
            let Some(probe) = &self.container.readiness_probe else { return };
            self.delay(probe.initial_delay_seconds).await;
            loop {
                set(&health.ready, self.probe_until_decided("Readiness", probe).await);
                self.wait_for_period(probe).await;
            }
        };
        let liveness = async {
            let Some(probe) = &self.container.liveness_probe else { return };
            self.delay(probe.initial_delay_seconds).await;
            loop {
                if self.probe_until_decided("Liveness", probe).await {
                    self.wait_for_period(probe).await
                } else {
                    self.stop_unhealthy(probe, grace).await
                }
            }
        };

        tokio::join!(readiness, liveness);
    }

    async fn delay(&self, delay_seconds: Option<i32>) {
        self.agent.config.clock.sleep(seconds(delay_seconds.unwrap_or(0))).await;
    }

    async fn wait_for_period(&self, probe: &Probe) {
        self.delay(Some(probe.period_seconds.unwrap_or(10).max(1))).await;
    }

    /// Stops the container after `probe` has failed, and waits one period so that the probe does not repeat at once.
    async fn stop_unhealthy(&self, probe: &Probe, grace: Duration) {
        if let Err(error) = self.stop(probe.termination_grace_period_seconds.map_or(grace, seconds)).await {
            tracing::warn!(container = self.container.name, error, "cannot stop an unhealthy container");
        }
        self.wait_for_period(probe).await;
    }

    /// Repeats a probe until it reaches its success or failure threshold, and returns whether it has succeeded.
    async fn probe_until_decided(&self, kind: &str, probe: &Probe) -> bool {
        let mut passed = 0;
        let mut failed = 0;
        loop {
            match self.check(probe, seconds(probe.timeout_seconds.unwrap_or(1))).await {
                Outcome::Passed => {
                    passed += 1;
                    failed = 0;
                }
                Outcome::Failed(error) => {
                    passed = 0;
                    failed += 1;
                    self.agent.warn(&self.handle.pod(), "Unhealthy", format!("{kind} probe failed: {error}"));
                }
                Outcome::Unknown(error) => {
                    self.agent.warn(&self.handle.pod(), "Unhealthy", format!("{kind} probe errored: {error}"))
                }
            }

            let has_succeeded = probe.success_threshold.unwrap_or(1) <= passed;
            let has_failed = probe.failure_threshold.unwrap_or(3) <= failed;
            if has_succeeded || has_failed {
                return 0 < passed;
            }
            self.wait_for_period(probe).await;
        }
    }

    /// Runs a probe once. It fails if it takes longer than `limit`.
    async fn check(&self, probe: &Probe, limit: Duration) -> Outcome {
        let check = async {
            let Some(exec) = &probe.exec else {
                return self.connect(probe, limit).await.map_or_else(Outcome::Failed, |()| Outcome::Passed);
            };

            let cmd = match self.expanded(exec.command.as_deref().unwrap_or_default()) {
                Ok(words) => words,
                Err(error) => return Outcome::Failed(ProbeError::Expansion(error)),
            };
            let request = ExecSyncRequest { id: self.id.clone(), cmd, timeout: limit.as_secs() as i64 + 1 };
            match self.cri.call("/runtime.v1.RuntimeService/ExecSync", request, limit + cri::TIMEOUT).await {
                Ok(ExecSyncResponse { exit_code: 0 }) => Outcome::Passed,
                Ok(ExecSyncResponse { exit_code }) => Outcome::Failed(ProbeError::ExitCode(exit_code)),
                Err(error) => Outcome::Unknown(error),
            }
        };

        tokio::select! {
            outcome = check => outcome,
            () = self.agent.config.clock.sleep(limit) => Outcome::Failed(ProbeError::TimedOut(limit)),
        }
    }

    /// Expands `$(NAME)` in a probe's command. Only variables with literal values are used, never those from Secrets.
    fn expanded(&self, words: &[String]) -> Result<Vec<String>, BudgetExceeded> {
        let variables = self.container.env.iter().flatten();
        let literal: std::collections::BTreeMap<&str, SecretBytes> = variables
            .filter_map(|variable| Some((variable.name.as_str(), variable.value.clone()?.into())))
            .collect();

        let mut budget = Budget::default();
        let words = words.iter().map(|word| budget.expand(word, |name| literal.get(name)));
        words.map(|word| word.map(|word| String::from_utf8_lossy(word.expose()).into())).collect()
    }

    /// Runs an HTTP, TCP or gRPC probe.
    async fn connect(&self, probe: &Probe, limit: Duration) -> Result<(), ProbeError> {
        if let Some(get) = &probe.http_get {
            return self.http_get(get).await;
        }
        if let Some(socket) = &probe.tcp_socket {
            let address = self.address(socket.host.as_deref(), &socket.port)?;
            let connected = tokio::net::TcpStream::connect(&address).await;
            return connected.map(drop).map_err(|cause| ProbeError::Connect { address, cause });
        }

        let grpc = probe.grpc.as_ref().ok_or(ProbeError::NoHandler)?;
        let url = format!("http://{}", self.address(None, &IntOrString::Int(grpc.port))?);
        let service = Id { id: grpc.service.clone().unwrap_or_default() };
        let client = Client::new(url, self.agent.config.clock.clone()).map_err(ProbeError::Client)?;
        match client.call("/grpc.health.v1.Health/Check", service, limit).await {
            Ok(Enumerated { value: SERVING }) => Ok(()),
            _ => Err(ProbeError::NotServing),
        }
    }

    async fn http_get(&self, get: &HTTPGetAction) -> Result<(), ProbeError> {
        let address = self.address(get.host.as_deref(), &get.port)?;
        let scheme = get.scheme.as_deref().unwrap_or("HTTP");
        let path = get.path.as_deref().unwrap_or_default().trim_start_matches('/');
        request(
            format!("{scheme}://{address}/{path}"),
            &address,
            get.http_headers.as_deref().unwrap_or_default(),
        )
        .await
    }

    /// Returns the `host:port` of a probe. The host defaults to the pod's address, and the port may be given by name.
    fn address(&self, host: Option<&str>, port: &IntOrString) -> Result<String, ProbeError> {
        let port = match port {
            IntOrString::Int(number) => *number,
            IntOrString::String(name) => {
                let found =
                    self.container.ports.iter().flatten().find(|port| port.name.as_ref() == Some(name));
                found.ok_or_else(|| ProbeError::UnknownPort(name.clone()))?.container_port
            }
        };
        let host = host.filter(|host| !host.is_empty()).unwrap_or(&self.ip);
        Ok(if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") })
    }

    /// Runs a postStart or preStop hook for at most `limit`.
    pub(super) async fn hook(&self, hook: &LifecycleHandler, limit: Duration) -> Result<(), String> {
        if let Some(sleep) = &hook.sleep {
            self.agent.config.clock.sleep(limit.min(seconds(sleep.seconds))).await;
            return Ok(());
        }

        let mut action =
            Probe { exec: hook.exec.clone(), http_get: hook.http_get.clone(), ..Probe::default() };
        // Unlike a probe's command, a hook's is not expanded.
        for word in action.exec.iter_mut().flat_map(|exec| exec.command.iter_mut().flatten()) {
            *word = word.replace('$', "$$");
        }

        match self.check(&action, limit).await {
            Outcome::Passed => Ok(()),
            Outcome::Failed(error) => Err(error.to_string()),
            Outcome::Unknown(error) => Err(error),
        }
    }

    /// Runs the preStop hook, sends the stop signal, and kills the container when `grace` is over.
    pub(super) async fn stop(&self, grace: Duration) -> Result<(), String> {
        let clock = &self.agent.config.clock;
        let pod = self.handle.pod();
        let deadline = clock.monotonic() + grace;
        self.agent.note(&pod, "Killing", format!("Stopping container {}", self.container.name));

        let pre_stop = self.container.lifecycle.as_ref().and_then(|lifecycle| lifecycle.pre_stop.as_ref());
        if let Some(hook) = pre_stop
            && !grace.is_zero()
            && let Err(error) = self.hook(hook, grace).await
        {
            self.agent.warn(&pod, "FailedPreStopHook", format!("PreStopHook failed: {error}"));
        }

        let left = deadline.saturating_sub(clock.monotonic()).max(SHORTEST_GRACE);
        let request = StopContainerRequest { id: self.id.clone(), timeout: left.as_secs_f64().ceil() as i64 };
        self.cri
            .call::<Empty>("/runtime.v1.RuntimeService/StopContainer", request, left + cri::TIMEOUT)
            .await
            .map(drop)
    }
}

/// Sends an HTTP probe. As in the kubelet, it does not verify certificates, and follows redirects only on the same host;
/// one to another host is a success.
async fn request(mut url: String, address: &str, headers: &[HTTPHeader]) -> Result<(), ProbeError> {
    let tls =
        client_config(Trust::insecure(), None).map_err(|error| ProbeError::Client(error.to_string()))?;
    let client = coffer_http::client_builder(tls, Arc::default())
        .build()
        .map_err(|error| ProbeError::Client(error.to_string()))?;

    for _ in 0..MAX_REQUESTS {
        let request = headers
            .iter()
            .fold(client.get(&url), |request, header| request.header(&header.name, header.value.as_bytes()));
        let response = request.send().await.map_err(|_| ProbeError::NoHttpResponse(address.to_owned()))?;

        let location = response.headers().get(http::header::LOCATION).and_then(|value| value.to_str().ok());
        let next = location.and_then(|location| response.url().join(location).ok());
        match (response.status().as_u16(), next) {
            (301..=303 | 307 | 308, Some(next)) if next.host() == response.url().host() => url = next.into(),
            (200..400, _) => return Ok(()),
            (code, _) => return Err(ProbeError::HttpStatus(code)),
        }
    }
    Err(ProbeError::Redirects)
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use hyper::server::conn::http1;
    use hyper_util::rt::TokioIo;

    use super::*;

    async fn respond(
        request: http::Request<hyper::body::Incoming>,
    ) -> Result<http::Response<String>, Infallible> {
        let elsewhere = format!("http://{}/down", request.headers()["host"].to_str().unwrap());
        let (status, location) = match request.uri().path() {
            "/up" if request.headers().contains_key("token") => (200, String::new()),
            "/to-up" => (301, "up".to_owned()),
            "/to-down" => (302, "/down".to_owned()),
            "/loop" => (307, "/loop".to_owned()),
            "/elsewhere" => (302, elsewhere.replace("127.0.0.1", "localhost")),
            _ => (503, String::new()),
        };
        Ok(http::Response::builder().status(status).header("location", location).body(String::new()).unwrap())
    }

    #[tokio::test]
    async fn a_redirect_on_the_same_host_has_the_result_of_its_target() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let service = hyper::service::service_fn(respond);
                tokio::spawn(http1::Builder::new().serve_connection(TokioIo::new(stream), service));
            }
        });

        let headers = [HTTPHeader { name: "token".to_owned(), value: "exämple".to_owned() }];
        for (path, expected) in [
            ("to-up", None),
            ("elsewhere", None),
            ("to-down", Some("HTTP probe failed with statuscode: 503")),
            ("loop", Some("stopped after 10 redirects")),
        ] {
            let result = request(format!("http://{address}/{path}"), &address, &headers).await;
            assert_eq!(result.err().map(|error| error.to_string()).as_deref(), expected, "{path}");
        }
    }
}
