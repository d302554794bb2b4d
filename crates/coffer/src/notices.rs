//! Lets other commands say that the installation is the problem. Their exit codes do not depend on it.

use coffer_runtime::clock::SystemClock;
use coffer_types::terminal::printable;

use crate::client::Server;
use crate::exit::Failure;
use crate::flags::Global;
use crate::print::say;

const NO_CRDS: &str = "the cluster does not have the operator's CRDs";

/// Replaces the message of a `failure` to find an object if the cluster lacks the operator's CRDs altogether.
pub(crate) async fn blame_missing_crds(server: &Server, failure: Failure) -> Failure {
    if !coffer_check::lacks_crds(&server.client).await {
        return failure;
    }
    let next = format!("{}, or select another cluster with --context", coffer_check::INSTALL);
    Failure { message: NO_CRDS.to_owned(), next, ..failure }
}

/// Warns if the CRDs or the operator are missing, because an overview then shows only what was last recorded.
pub(crate) async fn warn_about_installation(global: &Global, server: &Server) {
    if let Some(problem) = installation_problem(server).await {
        let flags = global.trace_options().quoted_connection_flags();
        say(&printable(&format!("coffer: warning: {problem}; run: coffer check{flags}")));
    }
}

/// Says whether the CRDs are missing or the operator has stopped. Returns `None` if neither is the case, or if the user
/// may not find out.
pub(crate) async fn installation_problem(server: &Server) -> Option<&'static str> {
    if coffer_check::lacks_crds(&server.client).await {
        return Some(NO_CRDS);
    }
    coffer_check::is_operator_stopped(&server.client, &SystemClock::new())
        .await
        .then_some("found no running operator, so nothing is synced or rotated")
}
