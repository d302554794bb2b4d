//! Lets other commands say that the installation is the problem. Their exit codes do not depend on it.

use coffer_model::eso::API_VERSION;
use coffer_resolver::EXTERNAL_SECRETS;
use coffer_runtime::api::Api;
use coffer_runtime::clock::SystemClock;
use coffer_types::terminal::printable;

use super::crds;
use super::operator::{self, Operators};
use super::report::Commands;
use crate::cli::Global;
use crate::client::Server;
use crate::cmd::operator::presence;
use crate::cmd::trace;
use crate::exit::Failure;
use crate::say;

const NO_CRDS: &str = "the cluster does not have the operator's CRDs";

/// Replaces the message of a `failure` to find an object if the cluster lacks the operator's CRDs altogether.
pub(crate) async fn blame_missing_crds(server: &Server, failure: Failure) -> Failure {
    if !lacks_crds(server).await {
        return failure;
    }
    let next = format!("{}, or select another cluster with --context", crds::INSTALL);
    Failure { message: NO_CRDS.to_owned(), next, ..failure }
}

/// Warns if the CRDs or the operator are missing, because an overview then shows only what was last recorded.
pub(crate) async fn warn_about_installation(global: &Global, server: &Server) {
    if let Some(problem) = installation_problem(server).await {
        let flags = trace::defaults(global).quoted_connection_flags();
        say(&printable(&format!("coffer: warning: {problem}; run: coffer check{flags}")));
    }
}

/// Says whether the CRDs are missing or the operator has stopped. Returns `None` if neither is the case, or if the user
/// may not find out.
pub(crate) async fn installation_problem(server: &Server) -> Option<&'static str> {
    if lacks_crds(server).await {
        return Some(NO_CRDS);
    }
    is_operator_stopped(server).await.then_some("found no running operator, so nothing is synced or rotated")
}

async fn lacks_crds(server: &Server) -> bool {
    crds::served(server, API_VERSION).await.is_ok_and(|served| !served.contains(EXTERNAL_SECRETS.plural))
}

async fn is_operator_stopped(server: &Server) -> bool {
    let Ok(leases) = presence::leases(&Api::new(server.client.clone()), &SystemClock::new()).await else {
        return false;
    };
    // A held Lease is proof enough, and saves listing the Deployments of a large cluster.
    if leases.iter().any(|lease| lease.is_held) {
        return false;
    }
    let operators =
        Operators { leases: Ok(leases), deployments: operator::deployments(&server.client).await };
    operator::evaluate(&operators, &Commands { connection_flags: String::new() }).is_stopped
}
