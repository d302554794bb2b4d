//! Serves the non-resource endpoints: discovery, version, health, metrics and OpenAPI.

mod aggregated;
mod classic;
pub(crate) mod document;
pub(crate) mod version;

use std::sync::Arc;

use coffer_types::Status;
use http::header::{CACHE_CONTROL, HeaderValue, VARY};
use http::{Method, Response, StatusCode};

use self::document::{Document, tagged};
use crate::body::Body;
use crate::handlers::call::Call;
use crate::health::{self, Endpoint};
use crate::resources::Served;
use crate::resources::memo::Source;
use crate::state::Answer;
use crate::{negotiate, openapi, respond, wire};

/// Serves a request whose path does not address a resource: health checks, discovery, version, metrics, OpenAPI, and
/// the extra routes that the server was built with.
pub(crate) async fn dispatch(call: &mut Call) -> Result<Response<Body>, Status> {
    let path = call.info.path.clone();
    let trimmed = path.trim_matches('/');
    let parts: Vec<&str> = if trimmed.is_empty() { Vec::new() } else { trimmed.split('/').collect() };
    let served = call.server.resources.load();

    let health = match parts.first().copied() {
        Some("healthz") => Some(Endpoint::Healthz),
        Some("livez") => Some(Endpoint::Livez),
        Some("readyz") => Some(Endpoint::Readyz),
        _ => None,
    };
    if let Some(endpoint) = health {
        if path.ends_with('/') {
            return Ok(respond::page_not_found());
        }
        let answer =
            health::answer(endpoint, &parts[1..].join("/"), &call.server.health_checks, &call.query).await;
        return Ok(answer.unwrap_or_else(respond::page_not_found));
    }

    // Reject a wrong method. A path takes only GET, or the method of its extra route, except for these paths, whose
    // handlers accept every method upstream.
    let any_method = match parts.as_slice() {
        ["apis"] | ["metrics"] | ["openapi", ..] | [] => true,
        ["apis", group] => classic::group(&served, group).is_some(),
        _ => false,
    };
    let route = call.server.routes.iter().find(|route| route.path == path);
    if !any_method && call.method != route.map_or(Method::GET, |route| route.method()) {
        let is_known_path = is_known_path(&parts, &served) || route.is_some();
        return if is_known_path { Err(respond::no_such_method()) } else { Ok(respond::page_not_found()) };
    }

    // An extra route, such as the OpenID configuration, returns its body whole or as a stream.
    if let Some(route) = route {
        negotiate::routable_as(&call.headers, route.content_type)?;
        let parameters = call.query.pairs();
        let mut response = match &route.answer {
            Answer::Whole(make) => respond::raw(StatusCode::OK, route.content_type, make(parameters).await?),
            Answer::Pieces(make) => {
                respond::streamed(route.content_type, make(parameters).await?, call.server.stop.clone())
            }
        };
        if let Some(control) = route.cache_control {
            response.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static(control));
        }
        return Ok(response);
    }

    // Serve the fixed paths. `classic` builds the discovery documents of single groups and versions. `routed` and
    // `document` both send such a document, but `routed` checks `Accept` first.
    match parts.as_slice() {
        [] | ["index.html"] => Ok(index(call, &served)),
        ["version"] => negotiate::routable(&call.headers, false)
            .map(|()| respond::raw(StatusCode::OK, "application/json", version::document())),
        ["metrics"] => Ok(respond::raw(
            StatusCode::OK,
            coffer_runtime::metrics::CONTENT_TYPE,
            call.server.metrics.render().await,
        )),
        ["api"] | ["apis"] => groups(call, &served, parts[0] == "api").await,
        ["api", version] => match served.of_version("", version).next() {
            Some(_) => routed(call, resources(&served, "", version).await?),
            None => Err(respond::no_such_resource()),
        },
        ["apis", group] => match classic::group(&served, group) {
            Some(bytes) => document(call, bytes),
            None => Ok(respond::page_not_found()),
        },
        ["apis", group, version] => {
            if served.of_version(group, version).next().is_some() {
                routed(call, resources(&served, group, version).await?)
            } else if classic::group(&served, group).is_some() && !served.is_custom_group(group) {
                Err(respond::no_such_resource())
            } else {
                Ok(respond::page_not_found())
            }
        }
        ["openapi", "v2"] => openapi::answer_version_2(call, &served).await,
        ["openapi", "v3", rest @ ..] => openapi::answer(call, &served, &rest.join("/")).await,
        _ => Ok(respond::page_not_found()),
    }
}

/// Returns the document `name`, which `build` generates only if its `source` has changed.
async fn cached(
    served: &Served,
    source: Source,
    name: &str,
    build: impl FnOnce() -> Vec<u8>,
) -> Result<Arc<Document>, Status> {
    served.documents.get(source, name, async { Ok(build().into()) }).await
}

/// Returns the APIResourceList of a served version.
async fn resources(served: &Served, group: &str, version: &str) -> Result<Vec<u8>, Status> {
    let build = || classic::resources(served, group, version);
    Ok(cached(served, Source::Group(group.to_owned()), version, build).await?.bytes.to_vec())
}

/// Whether a path is served, so that a wrong method gets 405 instead of 404.
fn is_known_path(parts: &[&str], served: &Served) -> bool {
    match parts {
        [] | ["version"] | ["api"] | ["apis"] => true,
        ["api", version] => served.of_version("", version).next().is_some(),
        ["apis", group] => classic::group(served, group).is_some(),
        ["apis", group, version] => served.of_version(group, version).next().is_some(),
        _ => false,
    }
}

/// Responds with a discovery document, at a path where upstream's router first checks `Accept` and has its own 406.
fn routed(call: &Call, bytes: Vec<u8>) -> Result<Response<Body>, Status> {
    negotiate::routable(&call.headers, false)?;
    document(call, bytes)
}

/// Responds with a JSON discovery document, re-encoded in the media type that the client accepts.
fn document(call: &Call, bytes: Vec<u8>) -> Result<Response<Body>, Status> {
    let accepted = negotiate::accept(&call.headers, negotiate::Offers::Plain)?;
    let bytes = match accepted.media {
        negotiate::Media::Json => bytes,
        media => wire::encode_discovery(&bytes, media)?,
    };
    Ok(respond::encoded(StatusCode::OK, &accepted, bytes, &call.headers, &call.query))
}

/// Serves `/api` if `core` is set and otherwise `/apis`, in the classic or aggregated form that the client requests.
async fn groups(call: &Call, served: &Served, core: bool) -> Result<Response<Body>, Status> {
    match aggregated::requested_form(&call.headers) {
        aggregated::RequestedForm::Aggregated => {
            let name = if core { "aggregated /api" } else { "aggregated /apis" };
            let document = cached(served, Source::All, name, || aggregated::document(served, core)).await?;
            let built = std::future::ready(Ok(Arc::clone(&document)));
            let mut response = tagged(call, document.tag(), built, aggregated::CONTENT_TYPE).await?;
            response.headers_mut().append(VARY, HeaderValue::from_static("Accept"));
            response.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static("public"));
            Ok(response)
        }
        aggregated::RequestedForm::Classic => {
            if core {
                routed(call, classic::versions(&call.headers))
            } else {
                document(
                    call,
                    cached(served, Source::All, "/apis", || classic::groups(served)).await?.bytes.to_vec(),
                )
            }
        }
    }
}

/// Serves `/`, which lists the non-resource paths of the server.
fn index(call: &Call, served: &Served) -> Response<Body> {
    let mut paths = vec![
        "/api".to_owned(),
        "/api/v1".to_owned(),
        "/apis".to_owned(),
        "/apis/".to_owned(),
        "/healthz".to_owned(),
        "/livez".to_owned(),
        "/metrics".to_owned(),
        "/openapi/v2".to_owned(),
        "/openapi/v3".to_owned(),
        "/openapi/v3/".to_owned(),
        "/readyz".to_owned(),
        "/version".to_owned(),
    ];
    for group in served.groups().iter().filter(|group| !group.name.is_empty()) {
        paths.push(format!("/apis/{}", group.name));
        paths.extend(group.versions.iter().map(|version| format!("/apis/{}/{version}", group.name)));
    }

    for check in &call.server.health_checks {
        let endpoints: &[&str] = match (check.ready_only(), check.live()) {
            (true, _) => &["readyz"],
            (false, true) => &["healthz", "livez", "readyz"],
            (false, false) => &["healthz", "readyz"],
        };
        paths.extend(endpoints.iter().map(|endpoint| format!("/{endpoint}/{}", check.name())));
    }
    paths.extend(call.server.routes.iter().map(|route| route.path.to_owned()));

    paths.sort();
    paths.dedup();
    let document = serde_json::json!({ "paths": paths });
    respond::raw(StatusCode::OK, "application/json", respond::indent(document.to_string().as_bytes()))
}
