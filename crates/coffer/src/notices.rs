//! Lets other commands say that the installation is the problem.

use coffer_check::{Operators, Presence};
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

/// Why the states in a report may be only what an operator last recorded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Doubt {
    NoCrds,
    NoOperator,
    /// The user cannot find out whether an operator runs.
    UnknownOperator,
}

impl Doubt {
    /// Returns `None` if an operator is known to run for `namespace`, or for any if that is "".
    pub(crate) async fn find(server: &Server, namespace: &str) -> Option<Self> {
        Self::of(Self::evidence(server).await.as_ref(), namespace)
    }

    /// Reads what [`Self::of`] needs. Returns `None` if the CRDs are missing.
    pub(crate) async fn evidence(server: &Server) -> Option<Operators> {
        if coffer_check::lacks_crds(&server.client).await {
            return None;
        }
        Some(Operators::read_presence(&server.client, &SystemClock::new()).await)
    }

    pub(crate) fn of(evidence: Option<&Operators>, namespace: &str) -> Option<Self> {
        match evidence.map(|it| it.presence(namespace)) {
            None => Some(Self::NoCrds),
            Some(Presence::Running) => None,
            Some(Presence::Stopped) => Some(Self::NoOperator),
            Some(Presence::Unknown) => Some(Self::UnknownOperator),
        }
    }

    /// Whether nothing updates the states.
    pub(crate) fn is_certain(self) -> bool {
        self != Self::UnknownOperator
    }

    pub(crate) fn message(self) -> &'static str {
        match self {
            Self::NoCrds => NO_CRDS,
            Self::NoOperator => "found no running operator, so nothing is synced or rotated",
            Self::UnknownOperator => {
                "cannot tell whether an operator runs, because its Lease or Deployment cannot be listed"
            }
        }
    }

    pub(crate) fn print(self, global: &Global) {
        let message = self.message();
        let flags = global.trace_options().quoted_connection_flags();
        say(&printable(&match self.is_certain() {
            true => format!("coffer: warning: {message}; run: coffer check{flags}"),
            false => format!("coffer: {message}"),
        }));
    }
}

/// Warns unless an operator is known to run for `namespace`, because a report then shows only what was last recorded.
pub(crate) async fn warn_about_installation(global: &Global, server: &Server, namespace: &str) {
    if let Some(doubt) = Doubt::find(server, namespace).await {
        doubt.print(global);
    }
}
