//! Queries the authorizer about the operator's permissions. A denied request would look like an attack in the audit log.

use coffer_inventory::kinds::PROGRAMS;
use coffer_runtime::api::{Api, ApiError, LEASES, ObjectKey, Resource};
use serde_json::{Value as Json, json};

const OWN_REVIEWS: Resource =
    Resource::cluster("authorization.k8s.io", "v1", "selfsubjectaccessreviews", "SelfSubjectAccessReview");
const REVIEWS: Resource =
    Resource::cluster("authorization.k8s.io", "v1", "subjectaccessreviews", "SubjectAccessReview");
const MANAGER: &str = "coffer";

/// Whose permissions are queried.
#[derive(Clone, Copy)]
pub enum User<'a> {
    /// Whoever sends the query.
    Caller,
    /// The ServiceAccount of this name.
    Account(&'a ObjectKey),
}

/// Whether `user` may apply `verb` to the `object` of `resource`. An empty namespace or name stands for all.
pub(crate) async fn is_allowed(
    api: &Api,
    user: User<'_>,
    verb: &str,
    resource: &Resource,
    object: &ObjectKey,
) -> Result<bool, ApiError> {
    let mut spec = json!({"resourceAttributes": {
        "verb": verb, "group": resource.group, "resource": resource.plural,
        "namespace": object.namespace, "name": object.name,
    }});
    let reviews = match user {
        User::Caller => OWN_REVIEWS,
        User::Account(ObjectKey { namespace, name }) => {
            spec["user"] = format!("system:serviceaccount:{namespace}:{name}").into();
            spec["groups"] = json!([
                "system:authenticated",
                "system:serviceaccounts",
                format!("system:serviceaccounts:{namespace}")
            ]);
            REVIEWS
        }
    };
    let review = json!({"apiVersion": reviews.api_version(), "kind": reviews.kind, "spec": spec});
    let review: Json = api.create(&reviews, &ObjectKey::new("", ""), "", &review, MANAGER).await?;
    Ok(review["status"]["allowed"] == true)
}

/// The kinds that show which processes and workloads have a credential, and that `user` may not list in `namespace`, or with "" in
/// all. An operator that lacks one of them revokes no replaced credential.
pub async fn denied_lists(api: &Api, user: User<'_>, namespace: &str) -> Result<Vec<String>, ApiError> {
    let mut denied = Vec::new();
    for resource in PROGRAMS.into_iter().chain([LEASES]) {
        if !is_allowed(api, user, "list", &resource, &ObjectKey::new(namespace, "")).await? {
            denied.push(resource.plural.to_owned());
        }
    }
    Ok(denied)
}
