//! Every request needs a client certificate or a bearer token, and the API server's permission.

use coffer_runtime::api::{Api, ObjectKey, Resource};
use http::HeaderMap;
use serde_json::{Value as Json, json};

use super::Rejection;
use crate::agent::Agent;

const TOKEN_REVIEWS: Resource =
    Resource::cluster("authentication.k8s.io", "v1", "tokenreviews", "TokenReview");
const ACCESS_REVIEWS: Resource =
    Resource::cluster("authorization.k8s.io", "v1", "subjectaccessreviews", "SubjectAccessReview");

/// Builds the UserInfo of a verified client certificate: the common name is the user, and the organizations are groups.
pub(super) fn user_of(certificate: &[u8]) -> Option<Json> {
    let (_, parsed) = x509_parser::parse_x509_certificate(certificate).ok()?;
    let name = parsed.subject().iter_common_name().last()?.as_str().ok()?;
    let groups = parsed.subject().iter_organization().filter_map(|group| group.as_str().ok());
    Some(json!({"username": name, "groups": groups.chain(["system:authenticated"]).collect::<Json>()}))
}

/// Checks that the caller may use a subresource of this Node.
/// `user` comes from the client certificate, if there is one.
pub(super) async fn check(
    agent: &Agent,
    user: Option<Json>,
    headers: &HeaderMap,
    verb: &str,
    subresource: &str,
) -> Result<(), Rejection> {
    let user = match user {
        Some(user) => user,
        None => user_of_token(agent, headers).await?.ok_or(Rejection::Unauthorized)?,
    };

    let access = json!({
        "user": user["username"], "uid": user["uid"], "groups": user["groups"], "extra": user["extra"],
        "resourceAttributes": {
            "verb": verb, "version": "v1", "resource": "nodes",
            "subresource": subresource, "name": agent.config.node_name,
        },
    });
    if review(agent, &ACCESS_REVIEWS, access).await?["allowed"] == true {
        return Ok(());
    }
    Err(Rejection::Forbidden {
        user: user["username"].to_string(),
        verb: verb.to_owned(),
        subresource: subresource.to_owned(),
    })
}

/// Returns the UserInfo of the request's bearer token, if the node accepts tokens and the API server knows this one.
async fn user_of_token(agent: &Agent, headers: &HeaderMap) -> Result<Option<Json>, Rejection> {
    let header = headers.get(http::header::AUTHORIZATION);
    let Some((scheme, token)) = header.and_then(|header| header.to_str().ok()?.split_once(' ')) else {
        return Ok(None);
    };
    if !scheme.eq_ignore_ascii_case("bearer") || !agent.config.file.accepts_tokens() {
        return Ok(None);
    }

    let status = review(agent, &TOKEN_REVIEWS, json!({"token": token})).await?;
    Ok((status["authenticated"] == true).then(|| status["user"].clone()))
}

/// Creates a TokenReview or SubjectAccessReview, and returns its status.
async fn review(agent: &Agent, resource: &Resource, spec: Json) -> Result<Json, Rejection> {
    let body = json!({"apiVersion": resource.api_version(), "kind": resource.kind, "spec": spec});
    let api = Api::new(agent.config.client.clone());
    match api.create::<Json>(resource, &ObjectKey::new("", ""), "", &body, "").await {
        Ok(response) => Ok(response["status"].clone()),
        Err(error) => Err(Rejection::ReviewFailed { kind: resource.kind, code: error.code }),
    }
}
