//! Reports the operator's startup: what blocks it, and then what it serves.

use std::time::Duration;

use coffer_check::CHECK_SERVER;
use coffer_runtime::api::{ApiError, Resource};
use coffer_runtime::client::Config;
use coffer_types::time::Clock;
use kube::{Client, Error};
use tokio_util::sync::CancellationToken;

use crate::client::{CHECK_CREDENTIALS, Server, unreachable};
use crate::exit::Failure;
use crate::print::say;

/// The time between two checks for missing CRDs or permissions, until the operator's caches are filled.
const STARTUP_CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// The time between two checks for missing CRDs or permissions, once the operator serves.
const CHECK_INTERVAL: Duration = Duration::from_secs(60);
/// The time after which a missing CRD or permission that persists is reported again.
const REPEAT_INTERVAL: Duration = Duration::from_secs(600);
/// The time limit for the API server's first response. A busy kube-apiserver ends a request after the same time.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(60);

/// The operator starts once these are installed. Its other controllers wait for their own CRDs.
const REQUIRED: [Resource; 3] = [
    Resource::namespaced("external-secrets.io", "v1", "externalsecrets", "ExternalSecret"),
    Resource::namespaced("external-secrets.io", "v1", "secretstores", "SecretStore"),
    Resource::cluster("external-secrets.io", "v1", "clustersecretstores", "ClusterSecretStore"),
];

/// Connects, and fails unless the API server responds and accepts the credentials. It does not retry, because waiting
/// does not fix a wrong configuration.
pub(crate) async fn connect(config: &Config, clock: &dyn Clock) -> Result<Server, Failure> {
    let server = Server::of(config.clone()).await?;
    let url = &server.url;
    let response = tokio::select! {
        response = server.client.apiserver_version() => response,
        () = clock.sleep(CONNECT_TIMEOUT) => {
            let message = format!("{url} did not respond within {} s", CONNECT_TIMEOUT.as_secs());
            return Err(Failure::unreachable(message).next(CHECK_SERVER));
        }
    };

    let Err(error) = response else { return Ok(server) };
    match &error {
        // A user who may not see the version may still do the rest.
        Error::Api(status) if status.code == 403 => Ok(server),
        Error::Api(status) if status.code == 401 => {
            let version = public_version(config).await.map(|version| format!("it is Kubernetes {version}; "));
            Err(unreachable(url, &error).next(version.unwrap_or_default() + CHECK_CREDENTIALS))
        }
        _ => Err(unreachable(url, &error)),
    }
}

async fn public_version(config: &Config) -> Option<String> {
    let server = Server::of(config.anonymous()).await.ok()?;
    Some(server.client.apiserver_version().await.ok()?.git_version)
}

/// The contents of the line that the operator prints once it serves.
pub(crate) struct Banner {
    pub(crate) server: String,
    /// The namespace that the operator serves, or "" for all.
    pub(crate) namespace: String,
    /// The URLs of the metrics and probes.
    pub(crate) endpoints: String,
    pub(crate) standby: bool,
    pub(crate) cluster_stores: bool,
}

impl Banner {
    fn text(&self) -> String {
        let scope = if self.namespace.is_empty() {
            "all namespaces".to_owned()
        } else {
            format!("namespace {}", self.namespace)
        };
        let verb = if self.standby { "stands by to serve" } else { "serves" };
        format!("coffer: the operator {verb} {scope} of {} until Ctrl-C; {}", self.server, self.endpoints)
    }
}

/// Reports what blocks the operator until `synced` is cancelled, and then prints the banner. It never returns, and
/// keeps checking for obstacles.
pub(crate) async fn report_startup(
    client: Client,
    clock: &dyn Clock,
    banner: Banner,
    synced: CancellationToken,
) {
    let mut filter = RepeatFilter::default();
    let mut serving = false;
    loop {
        let obstacle = tokio::select! {
            biased;
            // The caches have just listed everything that a check would request, so there is no obstacle.
            () = synced.cancelled(), if !serving => {
                serving = true;
                say(&banner.text());
                String::new()
            }
            () = clock.sleep(if serving { CHECK_INTERVAL } else { STARTUP_CHECK_INTERVAL }) => {
                find_obstacle(&client, &banner.namespace, banner.cluster_stores).await
            }
        };
        if let Some(text) = filter.next(obstacle, clock.monotonic()) {
            say(&text);
        }
    }
}

/// Checks that the required CRDs are installed and readable, and that Secrets can be listed. Returns a message with
/// advice for the first obstacle, or "" if there is none.
async fn find_obstacle(client: &Client, namespace: &str, cluster_stores: bool) -> String {
    let mut missing = Vec::new();
    for resource in REQUIRED.iter().filter(|resource| resource.namespaced || cluster_stores) {
        let path = resource.path(namespace, "", "") + "?limit=1";
        match get(client, &path).await {
            Ok(()) => {}
            Err(Error::Api(status)) if status.code == 404 => {
                missing.push(format!("{}.{}", resource.plural, resource.group))
            }
            Err(error) => return describe_error(&error.into()),
        }
    }

    if !missing.is_empty() {
        return format!(
            "coffer: the operator waits for CRDs that are not installed: {}\n  install them with: coffer operator --install-crds, or kubectl apply --server-side -f deploy/crds",
            missing.join(", ")
        );
    }

    let within = if namespace.is_empty() { String::new() } else { format!("/namespaces/{namespace}") };
    match get(client, &format!("/api/v1{within}/secrets?limit=1")).await {
        Ok(()) => String::new(),
        Err(error) => describe_error(&error.into()),
    }
}

/// Requests the list at `path` and discards it. Only metadata is requested, so no Secret's value is transferred.
async fn get(client: &Client, path: &str) -> Result<(), Error> {
    let request = http::Request::get(path)
        .header(http::header::ACCEPT, "application/json;as=PartialObjectMetadataList;g=meta.k8s.io;v=v1")
        .body(Vec::new())
        .map_err(Error::HttpError)?;
    client.request::<serde::de::IgnoredAny>(request).await.map(|_| ())
}

fn describe_error(error: &ApiError) -> String {
    match error.code {
        401 | 403 => format!(
            "coffer: the operator waits for permission: {error}\n  bind its user to a role that may get, list, watch and write these kinds"
        ),
        _ => format!("coffer: the operator waits for the API server: {error}"),
    }
}

/// Suppresses a repeated message for [`REPEAT_INTERVAL`]. It holds the last message and the time of its report.
#[derive(Debug, Default)]
struct RepeatFilter(Option<(String, Duration)>);

impl RepeatFilter {
    /// Returns `obstacle` if it should be reported at `now`. An empty one means that nothing blocks the operator.
    fn next(&mut self, obstacle: String, now: Duration) -> Option<String> {
        if obstacle.is_empty() {
            self.0 = None;
            return None;
        }
        if let Some((last, at)) = &self.0
            && *last == obstacle
            && now.saturating_sub(*at) < REPEAT_INTERVAL
        {
            return None;
        }
        self.0 = Some((obstacle.clone(), now));
        Some(obstacle)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_obstacle_is_reported_once_and_repeated_after_ten_minutes() {
        let mut filter = RepeatFilter::default();
        let script = [
            (0, "a", true),
            (5, "a", false),
            (599, "a", false),
            (600, "a", true),
            (601, "b", true),
            (602, "", false),
            (603, "b", true),
        ];
        for (second, obstacle, is_reported) in script {
            let reported = filter.next(obstacle.to_owned(), Duration::from_secs(second));
            assert_eq!(reported.as_deref(), is_reported.then_some(obstacle), "at {second}");
        }
    }

    #[test]
    fn one_line_says_what_is_served() {
        let banner = Banner {
            server: "https://127.0.0.1:6443".to_owned(),
            namespace: "team".to_owned(),
            endpoints: "no metrics, no health probes".to_owned(),
            standby: true,
            cluster_stores: false,
        };
        assert_eq!(
            banner.text(),
            "coffer: the operator stands by to serve namespace team of https://127.0.0.1:6443 until Ctrl-C; no metrics, no health probes"
        );
    }
}
