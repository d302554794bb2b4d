//! What the record of a rotation knows about the programs that still log in with a replaced credential.

use std::fmt;

use serde::{Deserialize, Serialize};

/// A program that has opened a session with a replaced login after the last known holder had gone.
///
/// An empty string stands for what the server or the cluster does not show.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
#[non_exhaustive]
pub struct Client {
    /// The GeneratorState of the login. It is empty for a login that Coffer has not issued, and does not revoke.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub state: String,
    /// Its address, as the server sees it.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub address: String,
    /// The name that it has given to the server.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub application: String,
    /// The pod of the rotation's namespace that had this address.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub pod: String,
    /// `KIND/NAME` of that pod's workload, or of the pod if it has none.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub workload: String,
    /// Whether it uses a later login too, as a pooler or a gateway for several programs does.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub shared: bool,
    /// For how long the operator has watched the server without seeing it use the login, in steps of five minutes.
    pub quiet_seconds: u64,
}

impl Client {
    /// Whether it keeps a credential from being revoked.
    pub fn holds_revocation(&self) -> bool {
        !self.state.is_empty()
    }
}

impl fmt::Display for Client {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { address, application, pod, workload, .. } = self;
        if address.is_empty() {
            formatter.write_str("a client whose address the server does not show")?;
        } else if pod.is_empty() {
            write!(formatter, "the client at {address}")?;
        } else if workload.starts_with("Pod/") {
            write!(formatter, "pod {pod} at {address}")?;
        } else {
            write!(formatter, "pod {pod} of {workload} at {address}")?;
        }

        if !application.is_empty() {
            write!(formatter, " (application {application:?})")?;
        }
        Ok(())
    }
}
