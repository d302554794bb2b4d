//! Serves OpenAPI. Version 3 has one document for each group and version, with its operations and schemas. Version 2
//! has one document for all of them.

mod custom;
mod descriptions;
mod paths;
pub(crate) mod resolved;
mod schemas;
mod version_2;

use std::collections::{BTreeMap, BTreeSet};

use coffer_auth::ports::GroupResource;
use coffer_store::registry::ReadAt;
use coffer_types::Status;
use http::header::{ACCEPT, CACHE_CONTROL, EXPIRES, HeaderValue, LOCATION, VARY};
use http::{Response, StatusCode};
use serde_json::{Map, Value, json};

use crate::body::Body;
use crate::discovery::document::{etag, tagged};
use crate::discovery::version::{GIT_VERSION, MINOR_VERSION};
use crate::handlers::call::Call;
use crate::negotiate::Offers;
use crate::resources::Served;
use crate::respond;

/// Serves the index at `/openapi/v3` if `path` is empty, and otherwise the document of one group and version.
pub(crate) async fn answer(call: &Call, served: &Served, path: &str) -> Result<Response<Body>, Status> {
    // The index puts each document's hash into its URL, so that clients can cache a response to that URL for long.
    let hashes = served.openapi.get_or_init(|| hashes(served));
    if path.is_empty() {
        let paths: Map<String, Value> = hashes
            .iter()
            .map(|(path, hash)| {
                (path.clone(), json!({ "serverRelativeURL": format!("/openapi/v3/{path}?hash={hash}") }))
            })
            .collect();
        let bytes = json!({ "paths": paths }).to_string().into_bytes();
        return Ok(tagged(call, &etag(&bytes), bytes, "application/json"));
    }

    let (Some(hash), Some((_, group, version))) =
        (hashes.get(path), group_versions(served).into_iter().find(|(known, _, _)| known == path))
    else {
        return Ok(respond::page_not_found());
    };
    if !accepts(call, VERSION_3_PROTOBUF) {
        return Ok(not_acceptable());
    }

    // A client with an outdated hash is redirected to the current one.
    let wanted = call.query.text("hash");
    if !wanted.is_empty() && wanted != *hash {
        let mut response = respond::raw(StatusCode::MOVED_PERMANENTLY, "application/json", "");
        if let Ok(location) = HeaderValue::from_str(&format!("/openapi/v3/{path}?hash={hash}")) {
            response.headers_mut().insert(LOCATION, location);
        }
        return Ok(response);
    }

    // Build the document, with the group's CRDs if it has any. A URL with a hash always has the same content, so its
    // response may be cached for good.
    let definitions = definitions(served, &group).await?;
    let bytes = document(served, &group, &version, &definitions);
    let mut response = tagged(call, hash, bytes, "application/json");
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

/// Computes the hash of each v3 document, by its path. A built-in group is hashed by its content. A custom group is
/// hashed by the `resourceVersion`s of its CRDs, so that the CRDs need not be read.
fn hashes(served: &Served) -> BTreeMap<String, String> {
    let hash = |(path, group, version): (String, String, String)| {
        let hash = if served.is_custom_group(&group) {
            let definitions: Vec<String> = served
                .of_version(&group, &version)
                .map(|resource| format!("{}@{}", resource.info.plural, resource.definition_version))
                .collect();
            etag(
                format!("{GIT_VERSION} {} {path} {}", env!("CARGO_PKG_VERSION"), definitions.join(" "))
                    .as_bytes(),
            )
        } else {
            etag(&document(served, &group, &version, &Definitions::new()))
        };
        (path, hash)
    };
    group_versions(served).into_iter().map(hash).collect()
}

/// The CRDs whose schemas go into an OpenAPI document, by name.
type Definitions = BTreeMap<String, coffer_types::Value>;

/// Reads the CRDs of a group's custom resources. A built-in group has none.
async fn definitions(served: &Served, group: &str) -> Result<Definitions, Status> {
    let mut found = Definitions::new();
    let definitions =
        served.preferred(&GroupResource::new("apiextensions.k8s.io", "customresourcedefinitions"));
    if let Some(definitions) = definitions.filter(|_| served.is_custom_group(group)) {
        let plurals: BTreeSet<&str> = served
            .all()
            .filter(|resource| resource.info.group == group)
            .map(|resource| resource.info.plural.as_str())
            .collect();
        for plural in plurals {
            let name = format!("{plural}.{group}");
            match definitions.registry()?.get("", &name, ReadAt::Any).await {
                Ok(stored) => {
                    found.insert(name, definitions.wire.read(&stored)?);
                }
                // The CRD has been deleted in the meantime.
                Err(status) if status.code == 404 => {}
                Err(status) => return Err(status),
            }
        }
    }
    Ok(found)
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

    let hashes = served.openapi.get_or_init(|| hashes(served));
    let tag = etag(hashes.values().map(String::as_str).collect::<String>().as_bytes());

    let mut paths = Map::new();
    let mut components = schemas::Components::new();
    let mut known = Definitions::new();
    for (_, group, version) in group_versions(served) {
        if served.is_custom_group(&group) {
            known.extend(definitions(served, &group).await?);
        }
        describe(served, &group, &version, &known, &mut paths, &mut components);
    }

    let document = version_2::document(paths, components);
    let (bytes, kind) = match wants_protobuf {
        true => (version_2::encode(&document), VERSION_2_PROTOBUF),
        false => (document.to_string().into_bytes(), "application/json"),
    };
    Ok(tagged(call, &tag, bytes, kind))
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

/// Adds the OpenAPI paths and the schemas of every resource in one version of a group.
fn describe(
    served: &Served,
    group: &str,
    version: &str,
    definitions: &Definitions,
    paths: &mut Map<String, Value>,
    components: &mut schemas::Components,
) {
    for resource in served.of_version(group, version) {
        let info = &resource.info;
        let names = if info.behaviour.offers == Offers::Custom {
            custom::add(info, definitions.get(&format!("{}.{}", info.plural, info.group)), components)
        } else {
            let mut name = |kind: &str| {
                schemas::add_kind(&info.group, &info.version, kind, components).unwrap_or_default()
            };
            let object = name(&info.kind);
            let list = if info.verbs.contains(&"list") { name(&info.list_kind) } else { String::new() };
            (object, list)
        };
        paths::add(resource, names, components, paths);
    }
}

fn document(served: &Served, group: &str, version: &str, definitions: &Definitions) -> Vec<u8> {
    let mut paths = Map::new();
    let mut components = schemas::Components::new();
    describe(served, group, version, definitions, &mut paths, &mut components);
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
    document.to_string().into_bytes()
}
