//! Installs and upgrades the operator's CRDs.

use std::time::Duration;

use coffer_model::eso::generator::OWN_GROUP;
use coffer_operator::crd;
use coffer_types::time::Clock;
use kube::{Client, Error};
use serde::de::{DeserializeOwned, IgnoredAny};
use serde_json::{Value as Json, json};

use crate::client;
use crate::exit::Failure;

const CRDS: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";
/// The time that the API server has to start serving a new CRD.
const SERVING_TIMEOUT: Duration = Duration::from_secs(60);
/// How often a CRD is read and written before a conflict is an error.
const ATTEMPTS: usize = 5;

/// Whether the installed CRDs serve the deprecated version v1beta1.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum V1beta1 {
    /// v1beta1 is not served, unless the CRD already serves it. Objects that are stored in it can be read as v1.
    Stored,
    /// Clients may also use v1beta1.
    Served,
}

/// Creates the missing CRDs, updates those that differ without dropping a field, and waits until all are served.
pub(crate) async fn install(
    client: &Client,
    url: &str,
    clock: &dyn Clock,
    v1beta1: V1beta1,
) -> Result<(), Failure> {
    let failed = |name: &str, error| match error {
        Error::Api(status) => {
            let failure = Failure::problem(format!("cannot install the CRD {name}: {}", status.message));
            if status.code == 403 { failure.next(coffer_check::CHECK_PERMISSIONS) } else { failure }
        }
        other => client::unreachable(url, &other),
    };

    // The CRDs are written one at a time: each is large when decoded, and `coffer up` also holds the server's copies.
    let mut written = Vec::new();
    for crd in crd::each(v1beta1 == V1beta1::Served) {
        let names = Names::of(&crd);
        match write(client, &crd).await {
            Ok(()) => written.push(names),
            // Only warn if a CRD that Coffer adds to ESO's is forbidden. An RBAC role may name only ESO's CRDs, and the
            // operator works with those alone.
            Err(Error::Api(status)) if status.code == 403 && is_own(&crd) => {
                crate::print::say(&format!(
                    "Warning: cannot install the CRD {}: {}",
                    names.crd, status.message
                ));
            }
            Err(error) => return Err(failed(&names.crd, error)),
        }
    }

    let deadline = clock.monotonic() + SERVING_TIMEOUT;
    // Wait for each CRD in turn. Polling for all at once would slow the server that is preparing them.
    for names in &written {
        let name = &names.crd;
        while !is_served(client, names).await.map_err(|error| failed(name, error))? {
            if deadline < clock.monotonic() {
                return Err(Failure::timed_out(format!("the API server does not serve the CRD {name}"))
                    .next(format!("check its conditions: kubectl get crd {name} -o yaml")));
            }
            clock.sleep(Duration::from_millis(20)).await;
        }
    }
    Ok(())
}

/// Whether `crd` is one that Coffer adds to those of ESO.
fn is_own(crd: &serde_json::Value) -> bool {
    [OWN_GROUP, coffer_model::rotation_status::GROUP].iter().any(|group| crd["spec"]["group"] == *group)
}

/// What identifies a CRD and its resource.
struct Names {
    crd: String,
    group_version: String,
    plural: String,
}

impl Names {
    fn of(crd: &Json) -> Self {
        Self {
            crd: field(crd, "/metadata/name").to_owned(),
            group_version: format!("{}/{}", field(crd, "/spec/group"), field(crd, "/spec/versions/0/name")),
            plural: field(crd, "/spec/names/plural").to_owned(),
        }
    }
}

/// Creates or updates `crd`, and retries after a conflict, which happens while another replica installs it.
async fn write(client: &Client, crd: &Json) -> Result<(), Error> {
    for _ in 1..ATTEMPTS {
        match try_write(client, crd).await {
            Err(Error::Api(status)) if status.code == 409 => {}
            written => return written,
        }
    }
    try_write(client, crd).await
}

/// Creates `crd`, or patches the installed one if it differs. Installed fields and a served v1beta1 are kept.
async fn try_write(client: &Client, crd: &Json) -> Result<(), Error> {
    let path = format!("{CRDS}/{}?fieldManager=coffer", field(crd, "/metadata/name"));
    let installed = match send::<Json>(client, "GET", &path, None).await {
        // A role that may just create and patch is enough, because an empty patch reads the object.
        Err(Error::Api(status)) if status.code == 403 => send(client, "PATCH", &path, Some(&json!({}))).await,
        read => read,
    };

    let installed = match installed {
        Err(Error::Api(status)) if matches!(status.code, 403 | 404) => {
            let path = format!("{CRDS}?fieldManager=coffer");
            return match send::<IgnoredAny>(client, "POST", &path, Some(crd)).await {
                Err(Error::Api(exists)) if exists.code == 409 && status.code == 403 => {
                    Err(Error::Api(status))
                }
                created => created.map(drop),
            };
        }
        read => read?,
    };

    let mut wanted = crd.clone();
    // A served v1beta1 stays: clients may use it, and Helm cannot upgrade a release whose version is not served.
    let mut versions = installed["spec"]["versions"].as_array().into_iter().flatten();
    if versions.any(|it| it["name"] == "v1beta1" && it["served"] == true)
        && let Some(serving) = crd::each(true).find(|it| it["metadata"]["name"] == crd["metadata"]["name"])
    {
        wanted = serving;
    }
    crd::widen(&mut wanted, &installed);
    if ["versions", "names"].iter().all(|part| installed["spec"][part] == wanted["spec"][part]) {
        return Ok(());
    }

    let metadata = json!({"resourceVersion": installed["metadata"]["resourceVersion"]});
    let patch = json!({"metadata": metadata, "spec": wanted["spec"].take()});
    send::<IgnoredAny>(client, "PATCH", &path, Some(&patch)).await.map(drop)
}

/// Whether the server already serves a CRD's resource. This uses discovery, because a list would make the API server
/// start a cache for every kind.
async fn is_served(client: &Client, names: &Names) -> Result<bool, Error> {
    let path = format!("/apis/{}", names.group_version);
    match send::<Json>(client, "GET", &path, None).await {
        Ok(discovery) => {
            let mut resources = discovery["resources"].as_array().into_iter().flatten();
            Ok(resources.any(|resource| resource["name"] == names.plural))
        }
        Err(Error::Api(status)) if matches!(status.code, 404 | 429 | 503) => Ok(false),
        Err(error) => Err(error),
    }
}

async fn send<T: DeserializeOwned>(
    client: &Client,
    method: &str,
    path: &str,
    body: Option<&Json>,
) -> Result<T, Error> {
    let content_type = if method == "PATCH" { "application/merge-patch+json" } else { "application/json" };
    let request = http::Request::builder().method(method).uri(path).header("content-type", content_type);
    let body = body.map(Json::to_string).unwrap_or_default();
    client.request(request.body(body.into_bytes()).map_err(Error::HttpError)?).await
}

fn field<'a>(crd: &'a Json, pointer: &str) -> &'a str {
    crd.pointer(pointer).and_then(Json::as_str).unwrap_or_default()
}
