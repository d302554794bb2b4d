//! The restarts of [`coffer_restart`], for callers that have the [`Options`] of a trace.

use coffer_inventory::input::{Input, InputKind};
pub use coffer_restart::{Action, Change, Phase, Report, Reports, Request, Step, WorkloadStatus};
use futures::future::BoxFuture;
use kube::{Client, Error};

use crate::search::options::Options;

/// Restarts the workloads that hold a stale key. While it waits, `progress` receives a line for each step.
///
/// # Errors
/// If the first request for a Secret or ConfigMap fails. Nothing has been restarted then.
pub fn roll<'a>(
    client: &'a Client,
    request: &'a Request,
    options: &'a Options,
    progress: &'a mut (dyn FnMut(&str) + Send),
) -> BoxFuture<'a, Result<Reports, Error>> {
    Box::pin(async move { coffer_restart::roll(client, request, &options.for_restarts(), progress).await })
}

/// Returns the changes of Secrets and ConfigMaps whose restarts are unfinished, in a namespace or in all for "". It
/// writes nothing.
///
/// # Errors
/// If a record is invalid, or the records, pods or workloads cannot be read.
pub fn status<'a>(
    client: &'a Client,
    namespace: &'a str,
    options: &'a Options,
) -> BoxFuture<'a, Result<Vec<Change>, Error>> {
    Box::pin(async move { coffer_restart::status(client, namespace, &options.for_restarts()).await })
}

/// Restarts, once each and all at once, the workloads that hold a stale key of the named Secrets.
///
/// # Errors
/// If the request for a Secret fails. Nothing has been restarted then.
#[deprecated(note = "use `roll`, which restarts one workload at a time")]
pub fn run<'a>(
    client: &'a Client,
    namespace: &'a str,
    names: &'a [String],
    options: &'a Options,
    dry_run: bool,
) -> BoxFuture<'a, Result<Report, Error>> {
    Box::pin(async move {
        let mut request = Request::default();
        request.namespace = namespace.to_owned();
        request.inputs = Some(names.iter().map(|name| Input::new(InputKind::Secret, name)).collect());
        request.max_parallel = 0;
        request.dry_run = dry_run;

        let report = roll(client, &request, options, &mut |_| {}).await?.items.pop();
        Ok(report.unwrap_or_else(|| Report::new(namespace, Vec::new(), Vec::new())))
    })
}

/// The controller that restarts stale workloads by itself.
pub mod automatic {
    pub use coffer_restart::automatic::{Controls, Listener, Notice, Reason, Settings};
    use futures::future::BoxFuture;
    use kube::Client;
    use tokio_util::sync::CancellationToken;

    use crate::search::options::Options;

    /// Runs the controller that restarts stale workloads, with the default controls, until `stop` is cancelled.
    pub fn run(
        client: Client,
        options: Options,
        settings: Settings,
        stop: CancellationToken,
    ) -> BoxFuture<'static, ()> {
        coffer_restart::automatic::run(client, options.for_restarts(), settings, stop)
    }

    /// Runs the controller until `stop` is cancelled.
    pub fn run_with(
        client: Client,
        options: Options,
        settings: Settings,
        controls: Controls,
        stop: CancellationToken,
    ) -> BoxFuture<'static, ()> {
        coffer_restart::automatic::run_with(client, options.for_restarts(), settings, controls, stop)
    }
}
