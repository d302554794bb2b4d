//! Lets other commands say that the installation is the problem. Their exit codes do not depend on it.

use coffer_model::eso::API_VERSION;
use coffer_resolver::EXTERNAL_SECRETS;
use coffer_runtime::api::Api;
use coffer_runtime::clock::SystemClock;
use coffer_trace::text::printable;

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

/// Replaces the text of a `failure` to find an object if the cluster does not even have its kind.
pub(crate) async fn blame_missing_crds(server: &Server, failure: Failure) -> Failure {
    if !lacks_crds(server).await {
        return failure;
    }
    let next = format!("{}, or select another cluster with --context", crds::INSTALL);
    Failure { message: NO_CRDS.to_owned(), next, ..failure }
}

/// Warns if the CRDs or the operator are missing, because an overview then shows only what was last recorded.
/// It is silent if the user may not read the evidence.
pub(crate) async fn warn_about_installation(global: &Global, server: &Server) {
    let commands = Commands { connection_flags: trace::defaults(global).quoted_connection_flags() };
    let problem = if lacks_crds(server).await {
        NO_CRDS
    } else if is_operator_stopped(server, &commands).await {
        "found no running operator, so nothing is synced or rotated"
    } else {
        return;
    };
    say(&printable(&format!("coffer: warning: {problem}; run: coffer check{}", commands.connection_flags)));
}

async fn lacks_crds(server: &Server) -> bool {
    crds::served(server, API_VERSION).await.is_ok_and(|served| !served.contains(EXTERNAL_SECRETS.plural))
}

async fn is_operator_stopped(server: &Server, commands: &Commands) -> bool {
    let Ok(leases) = presence::leases(&Api::new(server.client.clone()), &SystemClock::new()).await else {
        return false;
    };
    // The Deployments of a large cluster are many, and a held Lease spares their list.
    if leases.iter().any(|lease| lease.is_held) {
        return false;
    }
    let operators =
        Operators { leases: Ok(leases), deployments: operator::deployments(&server.client).await };
    operator::evaluate(&operators, commands).is_stopped
}
