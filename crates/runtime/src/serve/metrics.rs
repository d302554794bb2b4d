//! `/metrics`, optionally only for callers whom the API server authorizes.

use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use http::{Method, Request, StatusCode};
use serde_json::{Value as Json, json};

use super::{Handler, Reply, reply, status_reply};
use crate::api::{Api, ApiError, ObjectKey, Resource};
use crate::metrics::{CONTENT_TYPE, Registry};

const PATH: &str = "/metrics";
const TOKEN_REVIEWS: Resource =
    Resource::cluster("authentication.k8s.io", "v1", "tokenreviews", "TokenReview");
const ACCESS_REVIEWS: Resource =
    Resource::cluster("authorization.k8s.io", "v1", "subjectaccessreviews", "SubjectAccessReview");

/// The metrics endpoint.
pub struct Metrics {
    /// The metrics to serve.
    pub registry: Arc<Registry>,
    /// If set, callers need a bearer token that may `get` the URL `/metrics`.
    pub authorizer: Option<Api>,
}

#[async_trait]
impl Handler for Metrics {
    async fn handle(&self, request: Request<Bytes>) -> Reply {
        if request.method() != Method::GET || request.uri().path() != PATH {
            return status_reply(StatusCode::NOT_FOUND);
        }
        let status = match &self.authorizer {
            None => StatusCode::OK,
            Some(api) => authorize(api, &request).await.unwrap_or_else(|error| {
                tracing::warn!(%error, "cannot authorize a request for metrics");
                StatusCode::INTERNAL_SERVER_ERROR
            }),
        };
        if status.is_success() {
            reply(status, CONTENT_TYPE, self.registry.render())
        } else {
            status_reply(status)
        }
    }
}

async fn authorize(api: &Api, request: &Request<Bytes>) -> Result<StatusCode, ApiError> {
    let header = request.headers().get(http::header::AUTHORIZATION);
    let credentials = header.and_then(|header| header.to_str().ok()?.split_once(' '));
    let Some((_, token)) = credentials.filter(|(scheme, _)| scheme.eq_ignore_ascii_case("bearer")) else {
        return Ok(StatusCode::UNAUTHORIZED);
    };

    let identity = review(api, &TOKEN_REVIEWS, json!({"token": token})).await?;
    if identity["authenticated"] != true {
        return Ok(StatusCode::UNAUTHORIZED);
    }

    let user = &identity["user"];
    let access = json!({
        "user": user["username"], "uid": user["uid"], "groups": user["groups"], "extra": user["extra"],
        "nonResourceAttributes": {"verb": "get", "path": PATH},
    });
    let allowed = review(api, &ACCESS_REVIEWS, access).await?["allowed"] == true;
    Ok(if allowed { StatusCode::OK } else { StatusCode::FORBIDDEN })
}

async fn review(api: &Api, resource: &Resource, spec: Json) -> Result<Json, ApiError> {
    let body = json!({"apiVersion": resource.api_version(), "kind": resource.kind, "spec": spec});
    let response: Json = api.create(resource, &ObjectKey::new("", ""), "", &body, "").await?;
    Ok(response["status"].clone())
}
