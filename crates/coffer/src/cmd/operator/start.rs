//! What an operator tells of its start: what stands in its way, and then what it serves.

use std::time::Duration;

use coffer_runtime::api::{ApiError, Resource};
use coffer_runtime::client::Config;
use coffer_types::time::Clock;
use kube::{Client, Error};
use tokio_util::sync::CancellationToken;

use crate::client::{CHECK_CREDENTIALS, CHECK_SERVER, Server, unreachable};
use crate::exit::Failure;
use crate::say;

/// How often what stands in the way is looked for until everything is there, and from then on.
const LOOK_AT_START: Duration = Duration::from_secs(5);
const LOOK: Duration = Duration::from_secs(60);
/// What has been told is told again after this time, if it is still so.
const AGAIN: Duration = Duration::from_secs(600);
/// How long the first answer of the API server may take. A busy kube-apiserver ends a request after the same time.
const PATIENCE: Duration = Duration::from_secs(60);

/// The operator starts once these are installed. Its other controllers wait for their own CRDs.
const REQUIRED: [Resource; 3] = [
    Resource::namespaced("external-secrets.io", "v1", "externalsecrets", "ExternalSecret"),
    Resource::namespaced("external-secrets.io", "v1", "secretstores", "SecretStore"),
    Resource::cluster("external-secrets.io", "v1", "clustersecretstores", "ClusterSecretStore"),
];

/// Fails unless the API server responds and accepts the credentials: waiting cures no wrong configuration.
pub(crate) async fn connect(config: &Config, clock: &dyn Clock) -> Result<Server, Failure> {
    let server = Server::of(config.clone()).await?;
    let url = &server.url;
    let response = tokio::select! {
        response = server.client.apiserver_version() => response,
        () = clock.sleep(PATIENCE) => {
            let message = format!("{url} did not respond within {} s", PATIENCE.as_secs());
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

/// What an operator serves, and where.
pub(super) struct Serves {
    pub(super) server: String,
    /// "" for all.
    pub(super) namespace: String,
    /// The URLs of the metrics and probes.
    pub(super) endpoints: String,
    pub(super) standby: bool,
    pub(super) cluster_stores: bool,
}

impl Serves {
    fn text(&self) -> String {
        let scope = if self.namespace.is_empty() {
            "all namespaces".to_owned()
        } else {
            format!("namespace {}", self.namespace)
        };
        let does = if self.standby { "stands by to serve" } else { "serves" };
        format!("coffer: the operator {does} {scope} of {} until Ctrl-C; {}", self.server, self.endpoints)
    }
}

/// Tells what stands in the way until `synced`, then what is served, and goes on looking.
pub(super) async fn tell(client: Client, clock: &dyn Clock, serves: Serves, synced: CancellationToken) {
    let mut teller = Teller::default();
    let mut serving = false;
    loop {
        let trouble = tokio::select! {
            biased;
            // The caches have listed everything that a look would ask for.
            () = synced.cancelled(), if !serving => {
                serving = true;
                say(&serves.text());
                String::new()
            }
            () = clock.sleep(if serving { LOOK } else { LOOK_AT_START }) => {
                trouble(&client, &serves.namespace, serves.cluster_stores).await
            }
        };
        if let Some(text) = teller.next(trouble, clock.monotonic()) {
            say(&text);
        }
    }
}

/// What is in the way now, with what to do, or "".
async fn trouble(client: &Client, namespace: &str, cluster_stores: bool) -> String {
    let mut missing = Vec::new();
    for resource in REQUIRED.iter().filter(|resource| resource.namespaced || cluster_stores) {
        let path = resource.path(namespace, "", "") + "?limit=1";
        match get(client, &path).await {
            Ok(()) => {}
            Err(Error::Api(status)) if status.code == 404 => {
                missing.push(format!("{}.{}", resource.plural, resource.group))
            }
            Err(error) => return refused(&error.into()),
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
        Err(error) => refused(&error.into()),
    }
}

/// Asks for one object, of which nothing is kept; of a Secret only its metadata comes.
async fn get(client: &Client, path: &str) -> Result<(), Error> {
    let request = http::Request::get(path)
        .header(http::header::ACCEPT, "application/json;as=PartialObjectMetadataList;g=meta.k8s.io;v=v1")
        .body(Vec::new())
        .map_err(Error::HttpError)?;
    client.request::<serde::de::IgnoredAny>(request).await.map(|_| ())
}

fn refused(error: &ApiError) -> String {
    match error.code {
        401 | 403 => format!(
            "coffer: the operator waits for permission: {error}\n  bind its user to a role that may get, list, watch and write these kinds"
        ),
        _ => format!("coffer: the operator waits for the API server: {error}"),
    }
}

/// Says a thing once, and again after a long time if it is still so.
#[derive(Debug, Default)]
struct Teller(Option<(String, Duration)>);

impl Teller {
    /// What is said at `now`, when `trouble` ("" for none) is in the way.
    fn next(&mut self, trouble: String, now: Duration) -> Option<String> {
        if trouble.is_empty() {
            self.0 = None;
            return None;
        }
        if let Some((last, at)) = &self.0
            && *last == trouble
            && now.saturating_sub(*at) < AGAIN
        {
            return None;
        }
        self.0 = Some((trouble.clone(), now));
        Some(trouble)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn trouble_is_told_once_and_then_quietly() {
        let mut teller = Teller::default();
        let script = [
            (0, "a", true),
            (5, "a", false),
            (599, "a", false),
            (600, "a", true),
            (601, "b", true),
            (602, "", false),
            (603, "b", true),
        ];
        for (second, trouble, told) in script {
            let said = teller.next(trouble.to_owned(), Duration::from_secs(second));
            assert_eq!(said.as_deref(), told.then_some(trouble), "at {second}");
        }
    }

    #[test]
    fn one_line_says_what_is_served() {
        let serves = Serves {
            server: "https://127.0.0.1:6443".to_owned(),
            namespace: "team".to_owned(),
            endpoints: "no metrics, no health probes".to_owned(),
            standby: true,
            cluster_stores: false,
        };
        assert_eq!(
            serves.text(),
            "coffer: the operator stands by to serve namespace team of https://127.0.0.1:6443 until Ctrl-C; no metrics, no health probes"
        );
    }
}
