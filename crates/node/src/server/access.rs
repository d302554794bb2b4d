//! Every request needs a client certificate or a bearer token, and the API server's permission.

use coffer_runtime::api::{Api, ObjectKey, Resource};
use http::{HeaderMap, StatusCode};
use serde_json::{Value as Json, json};

use super::Rejection;
use crate::agent::Agent;

const TOKENS: Resource = Resource::cluster("authentication.k8s.io", "v1", "tokenreviews", "TokenReview");
const ACCESS: Resource =
    Resource::cluster("authorization.k8s.io", "v1", "subjectaccessreviews", "SubjectAccessReview");

/// The UserInfo of a verified certificate.
pub(super) fn user_of(certificate: &[u8]) -> Option<Json> {
    let (_, parsed) = x509_parser::parse_x509_certificate(certificate).ok()?;
    let name = parsed.subject().iter_common_name().last()?.as_str().ok()?;
    let groups = parsed.subject().iter_organization().filter_map(|group| group.as_str().ok());
    Some(json!({"username": name, "groups": groups.chain(["system:authenticated"]).collect::<Json>()}))
}

/// Checks that the caller may use a subresource of this Node.
pub(super) async fn check(
    agent: &Agent,
    user: Option<Json>,
    headers: &HeaderMap,
    verb: &str,
    subresource: &str,
) -> Result<(), Rejection> {
    let user = match user {
        Some(user) => user,
        None => bearer(agent, headers).await?.ok_or((StatusCode::UNAUTHORIZED, "Unauthorized".to_owned()))?,
    };
    let access = json!({
        "user": user["username"], "uid": user["uid"], "groups": user["groups"], "extra": user["extra"],
        "resourceAttributes": {
            "verb": verb, "version": "v1", "resource": "nodes",
            "subresource": subresource, "name": agent.config.node_name,
        },
    });
    if review(agent, &ACCESS, access).await?["allowed"] == true {
        return Ok(());
    }
    Err((
        StatusCode::FORBIDDEN,
        format!(
            "Forbidden (user={}, verb={verb}, resource=nodes, subresource={subresource})",
            user["username"]
        ),
    ))
}

async fn bearer(agent: &Agent, headers: &HeaderMap) -> Result<Option<Json>, Rejection> {
    match headers.get(http::header::AUTHORIZATION).and_then(|header| header.to_str().ok()?.split_once(' ')) {
        Some((scheme, token))
            if scheme.eq_ignore_ascii_case("bearer") && agent.settings.file.accepts_tokens() =>
        {
            let status = review(agent, &TOKENS, json!({"token": token})).await?;
            Ok((status["authenticated"] == true).then(|| status["user"].clone()))
        }
        _ => Ok(None),
    }
}

async fn review(agent: &Agent, resource: &Resource, spec: Json) -> Result<Json, Rejection> {
    let body = json!({"apiVersion": resource.api_version(), "kind": resource.kind, "spec": spec});
    match Api::new(agent.config.client.clone())
        .create::<Json>(resource, &ObjectKey::new("", ""), "", &body, "")
        .await
    {
        Ok(response) => Ok(response["status"].clone()),
        Err(error) => Err((
            StatusCode::INTERNAL_SERVER_ERROR,
            format!("the {} failed (status {})", resource.kind, error.code),
        )),
    }
}
