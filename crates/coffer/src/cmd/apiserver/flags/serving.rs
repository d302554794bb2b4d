//! The API server's flags for TLS and request limits.

use std::time::Duration;

use clap::Args;
use coffer_server::serve::options::{Options, tls_provider};

use crate::flags::go::GoBool as _;
use crate::flags::go_duration;

/// TLS settings and request limits.
#[derive(Debug, Clone, Args)]
pub(crate) struct ServingFlags {
    /// Minimum TLS version; versions before 1.2 are never negotiated
    #[arg(long, value_name = "VERSION", default_value = "VersionTLS12",
          value_parser = ["VersionTLS10", "VersionTLS11", "VersionTLS12", "VersionTLS13"])]
    tls_min_version: String,

    /// Cipher suites for TLS 1.2, by their Go names
    #[arg(long, value_name = "NAME,…", value_delimiter = ',')]
    tls_cipher_suites: Vec<String>,

    /// Key exchange groups, by their IANA numbers
    #[arg(long, value_name = "NUMBER,…", value_delimiter = ',')]
    tls_curve_preferences: Vec<u16>,

    /// Serve HTTP/1.1 only
    #[arg(long, go_bool = false)]
    disable_http2_serving: bool,

    /// Directives of the Strict-Transport-Security header, such as max-age=31536000
    #[arg(long, value_name = "DIRECTIVE,…", value_delimiter = ',')]
    strict_transport_security_directives: Vec<String>,

    /// Maximum number of reads in flight; 0 is no limit
    #[arg(long, value_name = "N", default_value_t = Options::default().max_reads)]
    max_requests_inflight: usize,

    /// Maximum number of writes in flight; 0 is no limit
    #[arg(long, value_name = "N", default_value_t = Options::default().max_writes)]
    max_mutating_requests_inflight: usize,

    /// Timeout of requests other than watches and logs
    #[arg(long, value_name = "DURATION", default_value = "1m", value_parser = go_duration)]
    request_timeout: Duration,

    /// How long to keep serving after SIGTERM, while /readyz already fails
    #[arg(long, value_name = "DURATION", default_value = "0s", value_parser = go_duration)]
    shutdown_delay_duration: Duration,
}

impl ServingFlags {
    /// Validates the flags and converts them.
    pub(crate) fn options(&self) -> Result<Options, String> {
        if self.request_timeout.is_zero() {
            return Err("--request-timeout: must be positive".to_owned());
        }
        let mut options = Options::default();
        let allow_tls12 = self.tls_min_version != "VersionTLS13";
        options.tls = tls_provider(allow_tls12, &self.tls_cipher_suites, &self.tls_curve_preferences)?;
        options.http2 = !self.disable_http2_serving;
        options.max_reads = self.max_requests_inflight;
        options.max_writes = self.max_mutating_requests_inflight;
        options.request_timeout = self.request_timeout;
        options.shutdown_delay = self.shutdown_delay_duration;
        let directives = self.strict_transport_security_directives.join("; ");
        if !directives.is_empty() {
            let header = directives
                .parse()
                .map_err(|_| "--strict-transport-security-directives: invalid header value")?;
            options.strict_transport_security = Some(header);
        }
        Ok(options)
    }
}
