//! Checks requests against the ClusterRole that the chart gives the operator, because the simulated server has
//! no RBAC.

use std::collections::BTreeSet;
use std::sync::LazyLock;

use coffer_types::codec::{json, yaml};
use http::Method;
use serde_json::Value as Json;

use coffer_sim::api::{Location, Request};

/// The pairs of resource and verb that the role allows, without subresources.
static ALLOWED: LazyLock<BTreeSet<(String, String)>> = LazyLock::new(|| {
    let documents =
        yaml::documents(include_bytes!("../../../../deploy/manifests/coffer.yaml")).map(|document| {
            let mut text = Vec::new();
            json::encode_untyped(&document.unwrap().object, &mut text);
            serde_json::from_slice::<Json>(&text).unwrap()
        });
    let mut roles = documents.filter(|object| object["kind"] == "ClusterRole");
    let role = roles.find(|object| object["metadata"]["name"] == "coffer-controller").unwrap();

    let mut allowed = BTreeSet::new();
    for rule in role["rules"].as_array().unwrap() {
        let list = |field: &str| {
            Vec::<String>::from_iter(
                rule[field].as_array().unwrap().iter().map(|item| item.as_str().unwrap().to_owned()),
            )
        };
        // A recorded request does not show its subresource, and the operator updates only the status of a
        // Rotation.
        let resources =
            list("resources").into_iter().map(|name| name.replace("rotations/status", "rotations"));
        for resource in resources.filter(|resource| !resource.contains('/')) {
            allowed.extend(list("verbs").into_iter().map(|verb| (resource.clone(), verb)));
        }
    }
    allowed
});

/// Returns an error for the first request that the role would deny. It ignores the kind Token, which only tests
/// have, and the searches of rotations, which have a role of their own.
pub(crate) fn check(requests: &[Request]) -> Result<(), String> {
    let requests = requests.iter().filter(|it| it.client != crate::rotation::outside::SEARCH);
    for Request { method, location: Location { plural, name, .. }, .. } in requests {
        let verb = match *method {
            Method::GET if name.is_empty() => "list",
            Method::GET => "get",
            Method::POST => "create",
            Method::PUT => "update",
            Method::PATCH => "patch",
            _ => "delete",
        };
        if plural != "tokens" && !ALLOWED.contains(&(plural.clone(), verb.to_owned())) {
            return Err(format!("the chart's role may not {verb} {plural}"));
        }
    }
    Ok(())
}
