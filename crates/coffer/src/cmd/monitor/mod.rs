//! `coffer monitor`.

pub(crate) mod flags;

use coffer_trace::monitor::{Monitor, Settings};
use coffer_types::terminal::printable;

use crate::client;
use crate::exit::{Exit, Failure};
use crate::flags::Global;
use crate::print::say;
use crate::process::{Process, start};

/// Runs until a signal arrives.
pub(crate) async fn run(global: &Global, flags: &flags::Monitor) -> Result<Exit, Failure> {
    let process = Process::new(global, &flags.process)?;
    process.ignore_rate_limit();

    let mut options = crate::cmd::trace::inferring(global, &flags.inference);
    options.expiry_warning = flags.expires_within;
    let configuration = client::configuration(global)?.with_metrics(&process.metrics);
    let server = start::connect(&configuration, &*options.clock).await?;

    let settings = Settings {
        namespace: global.namespace.clone().unwrap_or_default(),
        metadata_only: flags.metadata_only,
        max_secrets: flags.max_secrets,
        max_namespaces: flags.max_namespaces,
    };
    let scope = match settings.namespace.as_str() {
        "" => "all namespaces".to_owned(),
        namespace => format!("namespace {}", printable(namespace)),
    };

    let monitor = Monitor::new(server.client, options, settings);
    if monitor.lacks_namespace().await {
        return Err(Failure::unreachable(format!("{scope} does not exist")).next("check --namespace"));
    }
    monitor.export(&process.metrics, &process.health);

    let endpoints = process.listen(flags.healthz_addr, "--healthz-addr").await?;
    say(&format!("coffer: the monitor watches {scope} of {} until Ctrl-C; {endpoints}", server.url));
    let stop = process.stop.clone();
    let work = async {
        stop.run_until_cancelled(monitor.run()).await;
        Ok(())
    };
    process.run(work).await
}
