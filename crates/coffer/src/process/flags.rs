//! The flags of every controller.

use super::tls::TlsFlags;
use crate::flags::go::{GoBool, Ignored, ListenAddress};
use crate::flags::go_duration;
use clap::Args;
use coffer_runtime::client::RateLimit;
use std::time::Duration;

/// Leader election.
#[derive(Debug, Clone, Args)]
pub(crate) struct ElectionFlags {
    /// Act only while holding a Lease, so that several replicas can run
    #[arg(long, go_bool = false)]
    pub(crate) enable_leader_election: bool,

    /// Name of the Lease, in the namespace of the pod or the context
    #[arg(long, value_name = "NAME", default_value = "external-secrets-controller")]
    pub(crate) leader_election_id: String,

    /// How long other replicas wait after the last renewal
    #[arg(long, value_name = "DURATION", default_value = "15s", value_parser = go_duration)]
    pub(crate) leader_election_lease_duration: Duration,

    /// How long the leader tries to renew before it steps down
    #[arg(long, value_name = "DURATION", default_value = "10s", value_parser = go_duration)]
    pub(crate) leader_election_renew_deadline: Duration,

    /// Interval between attempts
    #[arg(long, value_name = "DURATION", default_value = "2s", value_parser = go_duration)]
    pub(crate) leader_election_retry_period: Duration,
}

/// The flags that all three commands have. As in Go, the last of a repeated flag wins.
#[derive(Debug, Clone, Args)]
#[command(args_override_self = true)]
pub(crate) struct ProcessFlags {
    /// Address of /metrics; 0 disables it
    #[arg(long, value_name = "ADDR", default_value = ":8080")]
    pub(crate) metrics_addr: ListenAddress,

    /// Serve metrics over HTTPS
    #[arg(long, go_bool = false)]
    pub(crate) metrics_secure: bool,

    /// Serve metrics only to callers that RBAC allows to get /metrics; requires --metrics-secure
    #[arg(long, go_bool = false)]
    pub(crate) metrics_auth: bool,

    /// Directory of the metrics certificate. Without the files, a self-signed one is used
    #[arg(long, value_name = "DIR", default_value = "/tmp/k8s-metrics-server/serving-certs")]
    pub(crate) metrics_cert_dir: String,

    /// Certificate file in --metrics-cert-dir
    #[arg(long, value_name = "FILE", default_value = "tls.crt")]
    pub(crate) metrics_cert_name: String,

    /// Key file in --metrics-cert-dir
    #[arg(long, value_name = "FILE", default_value = "tls.key")]
    pub(crate) metrics_key_name: String,

    #[command(flatten)]
    pub(crate) tls: TlsFlags,

    /// Log level: debug, info, warn or error. Overrides -v
    #[arg(long, value_name = "LEVEL", value_parser = zap_level)]
    pub(crate) loglevel: Option<&'static str>,

    /// Format of the log; json has ESO's field names. Defaults to text
    #[arg(long, value_name = "FORMAT", value_parser = ["text", "json"], hide_possible_values = true)]
    pub(crate) log_format: Option<String>,

    /// Times in a JSON log: epoch, millis, nanos, iso8601, rfc3339 or rfc3339nano. Makes json the default format
    #[arg(long, value_name = "ENCODING")]
    pub(crate) zap_time_encoding: Option<String>,

    /// API requests per second, except watches and the Lease. Unlimited by default
    #[arg(long, value_name = "RATE", hide = true, allow_negative_numbers = true)]
    pub(crate) client_qps: Option<f64>,

    /// API requests that may exceed --client-qps at once; defaults to 100
    #[arg(long, value_name = "N", hide = true, allow_negative_numbers = true)]
    pub(crate) client_burst: Option<i64>,

    #[command(flatten)]
    pub(crate) ignored: Ignored,
}

impl ProcessFlags {
    /// Returns the limit from `--client-qps` and `--client-burst`. If only one is given, the other has ESO's default.
    /// As in client-go, zero means 5 per second or 10 at once, and a negative rate means no limit.
    pub(crate) fn rate_limit(&self) -> Option<RateLimit> {
        let rate = self.client_qps.or(self.client_burst.map(|_| 50.0))?;
        let burst = match self.client_burst.unwrap_or(100) {
            ..=0 => 10,
            burst => u32::try_from(burst).unwrap_or(u32::MAX),
        };
        RateLimit::new(if rate == 0.0 { 5.0 } else { rate }, burst)
    }
}

fn zap_level(name: &str) -> Result<&'static str, &'static str> {
    match name.to_lowercase().as_str() {
        "debug" => Ok("debug"),
        "info" | "" => Ok("info"),
        "warn" | "warning" => Ok("warn"),
        "error" | "dpanic" | "panic" | "fatal" => Ok("error"),
        _ => Err("expected debug, info, warn or error"),
    }
}

pub(crate) fn trusted_namespace(text: &str) -> Result<String, &'static str> {
    let is_name = text.bytes().all(|it| it.is_ascii_lowercase() || it.is_ascii_digit() || it == b'-');
    (is_name || text == "*").then(|| text.to_owned()).ok_or("expected the name of a namespace, or * alone")
}
