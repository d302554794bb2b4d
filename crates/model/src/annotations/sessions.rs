//! What the record of a rotation knows about the programs that still log in with a replaced credential.

use std::fmt;

use serde::{Deserialize, Serialize};

/// A program that has opened a session with a replaced login after the last known holder had gone.
///
/// An empty string stands for what the server or the cluster does not show.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Client {
    /// The name of the login's GeneratorState. It is empty for a login that Coffer has not issued, and does not revoke.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub state: String,
    /// The client's network address, as the server sees it.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub address: String,
    /// The application name that the client has sent to the server.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub application: String,
    /// The pod of the rotation's namespace that had this address.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub pod: String,
    /// `KIND/NAME` of the workload that owns `pod`, or of the pod itself if it has no owner.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub workload: String,
    /// Whether the client also uses a newer login, as a pooler or a gateway for several programs does.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub shared: bool,
    /// How long the operator has watched the server without seeing this client use the login. It grows in steps of five
    /// minutes.
    pub quiet_seconds: u64,
}

impl Client {
    /// Whether this client's sessions keep the replaced login from being revoked, which they do only for a login that
    /// Coffer has issued.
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
