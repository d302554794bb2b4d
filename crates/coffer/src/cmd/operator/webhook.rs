//! `coffer webhook`: validates ExternalSecrets and stores for the API server.

use std::sync::Arc;
use std::time::Duration;

use coffer_operator::{certs, webhook};
use coffer_runtime::clock::SystemClock;
use coffer_runtime::serve::{Certificate, serve};
use coffer_types::time::Clock;

use super::flags::Webhook;
use crate::exit::{Exit, Failure};
use crate::flags::Global;
use crate::print::say;
use crate::process::{Process, bind};

/// How long the webhook waits for its first certificate. The kubelet needs a minute or more to mount it.
const CERTIFICATE_TIMEOUT: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Runs until a signal arrives.
pub(crate) async fn run(global: &Global, flags: &Webhook) -> Result<Exit, Failure> {
    let process = Process::new(global, &flags.process)?;
    process.ignore_rate_limit();

    let certificate = Certificate::from_files(flags.cert_dir.join("tls.crt"), flags.cert_dir.join("tls.key"));
    let tls = process.tls.server_config(certificate).map_err(Failure::usage)?;
    let probed = flags.clone();
    process.health.add("certs", move || check(&probed, Duration::ZERO).is_ok());
    let handler = Arc::new(webhook::Webhook::new(&process.metrics).with_clock(Arc::new(SystemClock::new())));

    let (listener, address) = bind((flags.bind_address, flags.port).into(), "--port").await?;
    let endpoints = process.listen(flags.healthz_addr, "--healthz-addr").await?;
    say(&format!("coffer: the webhook listens on https://{address}; {endpoints}"));
    let server = serve(listener, Some(tls), handler, process.stop.clone());
    let work = async {
        tokio::select! {
            () = server => Ok(()),
            failure = monitor(flags) => Err(failure),
        }
    };
    process.run(work).await
}

fn check(flags: &Webhook, ahead: Duration) -> Result<(), certs::Error> {
    certs::check_directory(&flags.cert_dir, &flags.dns_name, SystemClock::new().now(), ahead)
}

/// Watches the webhook's certificate, and returns only if no valid one arrives after the start. Later problems are
/// logged as warnings.
async fn monitor(flags: &Webhook) -> Failure {
    let clock = SystemClock::new();
    let directory = flags.cert_dir.display();
    if let Err(error) = check(flags, Duration::ZERO) {
        say(&format!("coffer: waiting for a valid certificate in {directory}: {error}"));
    }
    while let Err(error) = check(flags, Duration::ZERO) {
        if CERTIFICATE_TIMEOUT < clock.monotonic() {
            return Failure::problem(format!("unable to validate certificates in {directory}: {error}"))
                .next("check --dns-name, and that coffer certcontroller or cert-manager fills the mounted Secret");
        }
        clock.sleep(POLL_INTERVAL).await;
    }

    loop {
        if let Err(error) = check(flags, flags.lookahead_interval) {
            tracing::warn!(%error, "the certificate is invalid or expires within --lookahead-interval");
        }
        clock.sleep(flags.check_interval.max(POLL_INTERVAL)).await;
    }
}
