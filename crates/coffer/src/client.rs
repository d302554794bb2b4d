//! Connects to the API server that the flags and the kubeconfig select, and explains the client's errors.

use std::io::IsTerminal;
use std::path::Path;
use std::sync::Arc;

use coffer_check::{CHECK_PERMISSIONS, CHECK_SERVER};
use coffer_runtime::api::ApiError;
use coffer_runtime::client::{Config, ConfigError, SERVICE_ACCOUNT_DIR, Sources};
use coffer_runtime::clock::SystemClock;
use coffer_types::terminal::printable;
use kube::Client;

use crate::exit::Failure;
use crate::flags::Global;

/// The kubeconfig that `coffer up` writes by default.
pub(crate) const LOCAL_KUBECONFIG: &str = "coffer-data/kubeconfig";

/// A client of one API server.
#[derive(Clone)]
pub(crate) struct Server {
    pub(crate) client: Client,
    /// The server's URL, for error messages.
    pub(crate) url: String,
}

impl Server {
    /// Creates a client for the server that `config` names.
    pub(crate) async fn of(config: Config) -> Result<Self, Failure> {
        let url = config.url();
        let client = config
            .connect(Arc::new(SystemClock::new()))
            .await
            .map_err(|error| Failure::unreachable(format!("cannot create a client for {url}: {error}")))?;
        Ok(Self { client, url })
    }
}

/// Creates a client for the API server that the shared flags select.
pub(crate) async fn connect(global: &Global) -> Result<Server, Failure> {
    Server::of(configuration(global)?).await
}

/// Loads the client configuration from `--kubeconfig` and `--context`. Without them, it is found as kubectl and
/// in-cluster clients find it.
pub(crate) fn configuration(global: &Global) -> Result<Config, Failure> {
    let config = sources(global).load().map_err(|error| unusable(&error))?;
    with_flags(config, global)
}

/// Collects the flags and environment variables that select a cluster.
pub(crate) fn sources(global: &Global) -> Sources {
    Sources {
        kubeconfig: global.kubeconfig.clone(),
        context: global.context.clone(),
        variables: crate::environment::variables(),
        service_account_dir: SERVICE_ACCOUNT_DIR.into(),
        interactive: std::io::stdin().is_terminal(),
    }
}

/// Applies the flags for the namespace, the timeout and impersonation.
pub(crate) fn with_flags(mut config: Config, global: &Global) -> Result<Config, Failure> {
    if let Some(namespace) = global.namespace.as_ref().filter(|namespace| !namespace.is_empty()) {
        config.namespace.clone_from(namespace);
    }
    if let Some(timeout) = global.request_timeout {
        config = config.with_timeout(timeout);
    }
    match &global.as_user {
        Some(user) => Ok(config.impersonating(user, &global.as_group)),
        None if global.as_group.is_empty() => Ok(config),
        None => Err(Failure::usage("--as-group needs --as")),
    }
}

/// Reports that no cluster could be selected.
pub(crate) fn unusable(error: &ConfigError) -> Failure {
    let failure = Failure::unreachable(error);
    if matches!(error, ConfigError::NoContext { .. }) {
        failure.next("select one with --context; to list them, run: kubectl config get-contexts")
    } else if Path::new(LOCAL_KUBECONFIG).exists() {
        failure.next(format!("to use the server of coffer up, add: --kubeconfig {LOCAL_KUBECONFIG}"))
    } else {
        failure.next("select a file with --kubeconfig, or start a server with: coffer up")
    }
}

/// The hint for a 401.
pub(crate) const CHECK_CREDENTIALS: &str =
    "renew the credentials, or select others with --kubeconfig or --context";

/// Reports that the server at `url` is unreachable or rejected a request. No body is shown.
pub(crate) fn unreachable(url: &str, error: &kube::Error) -> Failure {
    match error {
        kube::Error::Api(status) => {
            let reason = ApiError::from(kube::Error::Api(status.clone()));
            let failure =
                Failure::unreachable(format!("{url} rejected the request: {reason}")).status(reason.code);
            match status.code {
                401 => failure.next(CHECK_CREDENTIALS),
                403 => failure.next(CHECK_PERMISSIONS),
                _ => failure,
            }
        }
        kube::Error::BuildRequest(_) => {
            Failure::unreachable(format!("invalid name or namespace: {}", root_cause(error)))
        }
        // The decoder's message quotes the response.
        kube::Error::SerdeError(_) => {
            Failure::unreachable(format!("cannot decode the response of {url}")).next(CHECK_SERVER)
        }
        other => {
            Failure::unreachable(format!("cannot reach {url}: {}", root_cause(other))).next(CHECK_SERVER)
        }
    }
}

/// Reports that the server at `url` is unreachable or rejected a request of [`coffer_runtime::api::Api`], with a hint.
pub(crate) fn failed(url: &str, error: &ApiError) -> Failure {
    let (problem, next) = match error.code {
        0 => (format!("cannot reach {url}"), CHECK_SERVER),
        401 => (format!("{url} rejected the request"), CHECK_CREDENTIALS),
        _ => (format!("{url} rejected the request"), CHECK_SERVER),
    };
    Failure::unreachable(printable(&format!("{problem}: {error}"))).status(error.code).next(next)
}

/// Returns the message of the innermost source of `error`. The outer errors only name layers of the client.
pub(crate) fn root_cause(error: &dyn std::error::Error) -> String {
    let mut cause = error;
    while let Some(source) = cause.source() {
        cause = source;
    }
    cause.to_string()
}
