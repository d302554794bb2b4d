//! Serves OpenAPI. Version 3 has one document for each group and version, with its operations and schemas. Version 2
//! has one document for all of them.
//!
//! Each is built at its first request, and kept until one of its resources changes. Version 2 is assembled from one
//! part for each CRD, so a change rebuilds only that part.
//!
//! Compared with kube-apiserver's, the documents lack most descriptions, unions, `shardSelector`, `watch/` paths, two
//! defaults and four enums.

mod custom;
mod descriptions;
mod paths;
pub(crate) mod resolved;
mod schemas;
mod version_2;

use std::sync::Arc;

use coffer_auth::ports::GroupResource;
use coffer_store::registry::ReadAt;
use coffer_types::Status;
use http::header::{ACCEPT, CACHE_CONTROL, EXPIRES, HeaderValue, LOCATION, VARY};
use http::{Response, StatusCode};
use serde_json::{Map, Value, json};

use self::version_2::Format;
pub(crate) use self::version_2::Part;
use crate::body::Body;
use crate::discovery::document::{Document, etag, tagged};
use crate::discovery::version::{GIT_VERSION, MINOR_VERSION};
use crate::handlers::call::Call;
use crate::resources::memo::Source;
use crate::resources::{Resource, Served};
use crate::respond;

/// Serves the index at `/openapi/v3` if `path` is empty, and otherwise the document of one group and version.
pub(crate) async fn answer(call: &Call, served: &Served, path: &str) -> Result<Response<Body>, Status> {
    if path.is_empty() {
        let index = index(served).await?;
        return tagged(call, index.tag(), std::future::ready(Ok(Arc::clone(&index))), "application/json")
            .await;
    }

    let (group, version) = match Vec::from_iter(path.split('/'))[..] {
        ["api", version] => ("", version),
        ["apis", group, version] if !group.is_empty() => (group, version),
        _ => return Ok(respond::page_not_found()),
    };
    if served.of_version(group, version).next().is_none() {
        return Ok(respond::page_not_found());
    }
    if !accepts(call, VERSION_3_PROTOBUF) {
        return Ok(not_acceptable());
    }

    // A client with an outdated hash is redirected to the current one.
    let hash = hash(served, group, version).await?;
    let wanted = call.query.text("hash");
    if !wanted.is_empty() && wanted != hash.as_str() {
        let mut response = respond::raw(StatusCode::MOVED_PERMANENTLY, "application/json", "");
        if let Ok(location) = HeaderValue::from_str(&format!("/openapi/v3/{path}?hash={hash}")) {
            response.headers_mut().insert(LOCATION, location);
        }
        return Ok(response);
    }

    let build = async { document(served, group, version).await.map(Document::from) };
    let document = served.documents.get(Source::Group(group.to_owned()), path, build);
    let mut response = tagged(call, &hash, document, "application/json").await?;
    response.headers_mut().append(VARY, HeaderValue::from_static("Accept"));
    if !wanted.is_empty() {
        mark_immutable(&mut response, call);
    }
    Ok(response)
}

/// Lets clients cache a response for a year. This is safe for a URL that contains the document's hash.
fn mark_immutable(response: &mut Response<Body>, call: &Call) {
    response.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static("public, immutable"));
    let year = std::time::Duration::from_secs(365 * 24 * 3600);
    if let Ok(expires) = call.server.clock.now().checked_add(year) {
        let text = expires.strftime("%a, %d %b %Y %H:%M:%S GMT").to_string();
        if let Ok(value) = HeaderValue::from_str(&text) {
            response.headers_mut().insert(EXPIRES, value);
        }
    }
}

/// Whether the client accepts JSON, or a media type whose name contains `protobuf`.
fn accepts(call: &Call, protobuf: &str) -> bool {
    let values = call.headers.get_all(ACCEPT).iter().filter_map(|value| value.to_str().ok());
    let mut clauses = values.flat_map(|value| value.split(',')).map(|clause| {
        let media = clause.split(';').next().unwrap_or_default().trim();
        matches!(media, "" | "*/*" | "application/*" | "application/json") || media.contains(protobuf)
    });
    clauses.next().is_none_or(|first| first || clauses.any(|fits| fits))
}

fn not_acceptable() -> Response<Body> {
    let mut response = respond::raw(StatusCode::NOT_ACCEPTABLE, "text/plain", "");
    response.headers_mut().remove(http::header::CONTENT_TYPE);
    response.headers_mut().append(VARY, HeaderValue::from_static("Accept"));
    response
}

/// Returns the index of the v3 documents. Each URL has its document's hash, so that clients can cache it for long.
async fn index(served: &Served) -> Result<Arc<Document>, Status> {
    let build = async {
        let mut paths = Map::new();
        for (path, group, version) in group_versions(served) {
            let url = format!("/openapi/v3/{path}?hash={}", hash(served, &group, &version).await?);
            paths.insert(path, json!({ "serverRelativeURL": url }));
        }
        Ok(json!({ "paths": paths }).to_string().into_bytes().into())
    };
    served.documents.get(Source::All, "/openapi/v3", build).await
}

/// Returns the hash of a v3 document. A built-in group is hashed by its content. A custom group is hashed by the
/// digests of its CRDs, so that the CRDs need not be read.
async fn hash(served: &Served, group: &str, version: &str) -> Result<Arc<String>, Status> {
    let build = async {
        if !served.is_custom_group(group) {
            return Ok(etag(&document(served, group, version).await?));
        }
        let mut inputs =
            format!("{GIT_VERSION} {} {group} {version} ", env!("CARGO_PKG_VERSION")).into_bytes();
        inputs.extend(served.of_version(group, version).flat_map(|resource| &resource.definition_digest));
        Ok(etag(&inputs))
    };
    served.openapi_hashes.get(Source::Group(group.to_owned()), version, build).await
}

/// Reads the CRD of a custom resource. Returns `None` if it has been deleted in the meantime.
async fn definition(served: &Served, resource: &Resource) -> Result<Option<coffer_types::Value>, Status> {
    let definitions = GroupResource::new("apiextensions.k8s.io", "customresourcedefinitions");
    let Some(definitions) = served.preferred(&definitions) else { return Ok(None) };
    let name = format!("{}.{}", resource.info.plural, resource.info.group);
    match definitions.registry()?.get("", &name, ReadAt::Any).await {
        Ok(stored) => definitions.wire.read(&stored).map(Some),
        Err(status) if status.code == 404 => Ok(None),
        Err(status) => Err(status),
    }
}

/// The substring that identifies the protobuf media types of `/openapi/v3`. Clients that request one get JSON.
const VERSION_3_PROTOBUF: &str = "proto-openapi.spec.v3";
/// The substring that identifies the protobuf media types of `/openapi/v2`.
const VERSION_2: &str = "proto-openapi.spec.v2";
/// The `Content-Type` of `/openapi/v2` as protobuf. Requests may also use the older spelling, with `@v1.0`.
const VERSION_2_PROTOBUF: &str = "application/com.github.proto-openapi.spec.v2.v1.0+protobuf";

/// Serves `/openapi/v2`, as JSON or protobuf.
pub(crate) async fn answer_version_2(call: &Call, served: &Served) -> Result<Response<Body>, Status> {
    if !accepts(call, VERSION_2) {
        return Ok(not_acceptable());
    }
    let wants_protobuf = call
        .headers
        .get_all(ACCEPT)
        .iter()
        .filter_map(|value| value.to_str().ok())
        .any(|value| value.contains(VERSION_2) && value.contains("protobuf"));

    let (format, content_type) = if wants_protobuf {
        (Format::Protobuf, VERSION_2_PROTOBUF)
    } else {
        (Format::Json, "application/json")
    };

    let build = async {
        let mut parts = vec![built_in_part(served, format).await?];
        for resource in Vec::from_iter(served.all().filter(|resource| resource.is_custom())) {
            parts.push(custom_part(served, resource, format).await?);
        }
        Ok(version_2::document(&parts, format).into())
    };
    let document = served.documents.get(Source::All, format.name(), build);
    // The index of v3 has the hash of everything that v2 describes.
    let mut response = tagged(call, index(served).await?.tag(), document, content_type).await?;
    response.headers_mut().append(VARY, HeaderValue::from_static("Accept"));
    Ok(response)
}

/// Returns the part of OpenAPI v2 that describes all built-in resources.
async fn built_in_part(served: &Served, format: Format) -> Result<Arc<Part>, Status> {
    let build = async {
        let mut paths = Map::new();
        let mut components = schemas::Components::new();
        for resource in Vec::from_iter(served.all().filter(|resource| !resource.is_custom())) {
            describe(served, resource, &mut paths, &mut components).await?;
        }
        Ok(Part::new(paths, components, format))
    };
    served.openapi_parts.get(Source::BuiltIn, format.name(), build).await
}

/// Returns the part of OpenAPI v2 that describes one version of a custom resource.
async fn custom_part(served: &Served, resource: &Resource, format: Format) -> Result<Arc<Part>, Status> {
    let build = async {
        let mut paths = Map::new();
        let mut components = schemas::Components::new();
        let (object, list) = describe(served, resource, &mut paths, &mut components).await?;
        // The built-in part has the schemas that these two refer to.
        components.retain(|name, _| *name == object || *name == list);
        Ok(Part::new(paths, components, format))
    };
    let name = format!("{} {}", resource.info.version, format.name());
    served.openapi_parts.get(Source::Custom(resource.info.name()), &name, build).await
}

/// Lists the path below `/openapi/v3/`, the group and the version of every document.
fn group_versions(served: &Served) -> Vec<(String, String, String)> {
    let mut all = Vec::new();
    for group in served.groups() {
        for version in &group.versions {
            let path = if group.name.is_empty() {
                format!("api/{version}")
            } else {
                format!("apis/{}/{version}", group.name)
            };
            all.push((path, group.name.clone(), version.clone()));
        }
    }
    all
}

/// Adds the OpenAPI paths and the schemas of a resource. Returns the names of the schemas of its kind and its list.
async fn describe(
    served: &Served,
    resource: &Resource,
    paths: &mut Map<String, Value>,
    components: &mut schemas::Components,
) -> Result<(String, String), Status> {
    let info = &resource.info;
    let names = if resource.is_custom() {
        custom::add(info, definition(served, resource).await?.as_ref(), components)
    } else {
        let mut name =
            |kind: &str| schemas::add_kind(&info.group, &info.version, kind, components).unwrap_or_default();
        let object = name(&info.kind);
        let list = if info.verbs.contains(&"list") { name(&info.list_kind) } else { String::new() };
        (object, list)
    };
    paths::add(resource, names.clone(), components, paths);
    // Hundreds of resources take long enough to delay other requests.
    tokio::task::yield_now().await;
    Ok(names)
}

async fn document(served: &Served, group: &str, version: &str) -> Result<Vec<u8>, Status> {
    let mut paths = Map::new();
    let mut components = schemas::Components::new();
    for resource in Vec::from_iter(served.of_version(group, version)) {
        describe(served, resource, &mut paths, &mut components).await?;
    }
    schemas::name_for(group, version, &mut components);
    let document = json!({
        "openapi": "3.0.0",
        "info": { "title": "Kubernetes", "version": MINOR_VERSION },
        "paths": paths,
        "components": {
            "schemas": components,
            "securitySchemes": {
                "BearerToken": { "type": "apiKey", "in": "header", "name": "authorization", "description": "Bearer token" },
            },
        },
    });
    Ok(document.to_string().into_bytes())
}
