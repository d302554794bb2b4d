//! Installs and upgrades the operator's CRDs.

use std::time::Duration;

use coffer_operator::crd;
use coffer_types::time::Clock;
use kube::{Client, Error};
use serde_json::{Value as Json, json};

use crate::client;
use crate::exit::Failure;

const CRDS: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";
/// The time that the API server has to start serving a new CRD.
const SERVING_TIMEOUT: Duration = Duration::from_secs(60);

/// The treatment of v1beta1.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Old {
    /// Objects stored as v1beta1 can be read as v1.
    Stored,
    /// Clients may also use v1beta1.
    Served,
}

/// Creates the missing CRDs, updates those that differ, and waits until all are served.
pub(crate) async fn install(client: &Client, url: &str, clock: &dyn Clock, old: Old) -> Result<(), Failure> {
    let crds = if old == Old::Served { crd::all_serving_v1beta1() } else { crd::all() };
    let failed = |crd, error| match error {
        Error::Api(status) => {
            let name = field(crd, "/metadata/name");
            let failure = Failure::problem(format!("cannot install the CRD {name}: {}", status.message));
            if status.code == 403 { failure.next(client::CHECK_PERMISSIONS) } else { failure }
        }
        other => client::unreachable(url, &other),
    };
    let writes =
        crds.iter().map(|crd| async move { write(client, crd).await.map_err(|error| failed(crd, error)) });
    futures::future::try_join_all(writes).await?;
    let deadline = clock.monotonic() + SERVING_TIMEOUT;
    // One at a time: polling for all at once slows the server that is preparing them.
    for crd in crds.iter() {
        while !is_served(client, crd).await.map_err(|error| failed(crd, error))? {
            if deadline < clock.monotonic() {
                let name = field(crd, "/metadata/name");
                return Err(Failure::timed_out(format!("the API server does not serve the CRD {name}"))
                    .next(format!("check its conditions: kubectl get crd {name} -o yaml")));
            }
            clock.sleep(Duration::from_millis(20)).await;
        }
    }
    Ok(())
}

async fn write(client: &Client, crd: &Json) -> Result<(), Error> {
    let path = format!("{CRDS}/{}", field(crd, "/metadata/name"));
    match send(client, "GET", &path, None).await {
        Ok(installed)
            if ["versions", "names"].iter().all(|part| installed["spec"][part] == crd["spec"][part]) =>
        {
            return Ok(());
        }
        Ok(_) => {}
        // Reading only saves work, so a role that may just create and patch is enough.
        Err(Error::Api(status)) if matches!(status.code, 403 | 404) => {
            match send(client, "POST", &format!("{CRDS}?fieldManager=coffer"), Some(crd)).await {
                Err(Error::Api(status)) if status.code == 409 => {}
                created => return created.map(drop),
            }
        }
        Err(error) => return Err(error),
    }
    let patch = json!({"spec": crd["spec"]});
    send(client, "PATCH", &format!("{path}?fieldManager=coffer"), Some(&patch)).await.map(drop)
}

/// Uses discovery, because listing would make the API server start a cache for every kind.
async fn is_served(client: &Client, crd: &Json) -> Result<bool, Error> {
    let path = format!("/apis/{}/{}", field(crd, "/spec/group"), field(crd, "/spec/versions/0/name"));
    match send(client, "GET", &path, None).await {
        Ok(discovery) => {
            let mut resources = discovery["resources"].as_array().into_iter().flatten();
            Ok(resources.any(|resource| resource["name"] == crd["spec"]["names"]["plural"]))
        }
        Err(Error::Api(status)) if matches!(status.code, 404 | 429 | 503) => Ok(false),
        Err(error) => Err(error),
    }
}

async fn send(client: &Client, method: &str, path: &str, body: Option<&Json>) -> Result<Json, Error> {
    let content_type = if method == "PATCH" { "application/merge-patch+json" } else { "application/json" };
    let request = http::Request::builder().method(method).uri(path).header("content-type", content_type);
    let body = body.map(Json::to_string).unwrap_or_default();
    client.request(request.body(body.into_bytes()).map_err(Error::HttpError)?).await
}

fn field<'a>(crd: &'a Json, pointer: &str) -> &'a str {
    crd.pointer(pointer).and_then(Json::as_str).unwrap_or_default()
}
