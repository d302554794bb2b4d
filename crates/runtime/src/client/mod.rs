//! Connections to an API server, configured as kubectl configures them.
//!
//! The `kube` crate provides the API on top. Its own loader and transport are not used: they put
//! credentials into errors, never refresh some of them, and cannot notice a dead connection.

mod addresses;
mod credentials;
mod exec;
mod kubeconfig;
mod load;
mod pool;
mod throttle;
mod transport;
pub mod webhook;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use coffer_http::Proxies;
use coffer_types::time::Clock;

use kubeconfig::{Cluster, User};
pub use throttle::RateLimit;
pub(crate) use transport::FewRetries;

use crate::metrics::{Family, Registry};

/// The directory of a pod's service account files.
pub const SERVICE_ACCOUNT_DIR: &str = "/var/run/secrets/kubernetes.io/serviceaccount";

/// The flags, environment variables and files from which a client selects its cluster and user, as kubectl does.
#[derive(Default, Clone)]
pub struct Sources {
    /// The value of `--kubeconfig`.
    pub kubeconfig: Option<PathBuf>,
    /// The value of `--context`.
    pub context: Option<String>,
    /// The environment variables.
    pub variables: BTreeMap<String, String>,
    /// The directory with the pod's token, CA and namespace, which is normally [`SERVICE_ACCOUNT_DIR`].
    pub service_account_dir: PathBuf,
    /// Whether an exec plugin may prompt on standard input.
    pub interactive: bool,
}

/// Why no cluster could be selected. Never contains credentials.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    /// No kubeconfig exists at these paths, and the process is not in a pod.
    #[error("no kubeconfig was found at {0}")]
    Absent(String),
    /// The kubeconfig lacks the selected context, or has no current one.
    #[error("cannot use the kubeconfig {path}: it has no {}", context(name))]
    NoContext {
        /// The path of the kubeconfig, or the list of the files that were merged.
        path: String,
        /// The name of the context, or "" for the current one.
        name: String,
    },
    /// A kubeconfig is unreadable or invalid.
    #[error("cannot use the kubeconfig {path}: {reason}")]
    Invalid {
        /// The path of the kubeconfig, or the list of the files that were merged.
        path: String,
        /// What is wrong with the kubeconfig.
        reason: String,
    },
}

fn context(name: &str) -> String {
    if name.is_empty() { "current context".to_owned() } else { format!("context {name:?}") }
}

/// A cluster and the credentials for it.
#[derive(Clone)]
pub struct Config {
    /// The namespace for requests that name none: that of the context or the pod, or else `default`.
    pub namespace: String,
    /// Whether a request is repeated when the server is busy, and a GET when its connection breaks.
    pub retry: bool,
    /// Whether a request that is not a watch fails once the server has sent nothing for some time, by default 40
    /// seconds.
    pub deadline: bool,
    silence: Duration,
    server: reqwest::Url,
    cluster: Cluster,
    user: User,
    proxies: Arc<Proxies>,
    interactive: bool,
    requests: Option<Arc<Family>>,
    /// The sources that select the same context again, to read renewed credentials. `None` if the credentials are
    /// not from a kubeconfig.
    origin: Option<Arc<Sources>>,
}

impl Config {
    /// The server's URL, without credentials.
    pub fn url(&self) -> String {
        coffer_http::redact_url(self.server.as_str().trim_end_matches('/'))
    }

    /// The name of the kubeconfig's context. `None` for a pod's service account, and after [`Self::anonymous`].
    pub fn context(&self) -> Option<&str> {
        self.origin.as_ref()?.context.as_deref()
    }

    /// Counts every request, including each retry, in `rest_client_requests_total`.
    #[must_use]
    pub fn with_metrics(self, registry: &Registry) -> Self {
        let help = "Requests to the API server. The code is `<error>` if there was no response.";
        let requests = registry.counter("rest_client_requests_total", help, &["code", "host", "method"]);
        Self { requests: Some(requests), ..self }
    }

    /// Makes a request fail once the server has sent nothing for `silence`. Zero disables the timeout.
    #[must_use]
    pub fn with_timeout(self, silence: Duration) -> Self {
        Self { deadline: !silence.is_zero(), silence, ..self }
    }

    /// Acts as `user` in `groups`, instead of whoever the kubeconfig impersonates.
    #[must_use]
    pub fn impersonating(self, user: &str, groups: &[String]) -> Self {
        let as_user = user.to_owned();
        let as_groups = groups.to_vec();
        let (as_uid, as_user_extra) = Default::default();
        Self { user: User { as_user, as_groups, as_uid, as_user_extra, ..self.user }, ..self }
    }

    /// Returns a configuration for the same server, without any identity.
    pub fn anonymous(&self) -> Self {
        let mut server = self.server.clone();
        // Both fail only for URLs without a host.
        let _ = (server.set_username(""), server.set_password(None));
        Self { server, user: User::default(), origin: None, ..self.clone() }
    }

    /// Uses the same credentials for another server of the cluster. Returns `None` unless `url` is an HTTPS URL.
    pub fn with_server(self, url: &str) -> Option<Self> {
        let server = reqwest::Url::parse(url).ok().filter(|url| url.scheme() == "https")?;
        Some(Self { server, ..self })
    }

    /// Loads the credentials, which may run an exec plugin, and returns a client. Sends no request.
    pub async fn connect(self, clock: Arc<dyn Clock>) -> Result<kube::Client, String> {
        let namespace = self.namespace.clone();
        let transport = transport::Transport::new(self, clock).await?;
        Ok(kube::Client::new(tower::service_fn(move |request| transport.clone().send(request)), namespace))
    }
}
