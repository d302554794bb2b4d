//! Aggregated discovery (`apidiscovery.k8s.io/v2`): `/api` and `/apis` with all their resources in one document.

use http::HeaderMap;
use serde_json::{Value, json};

use super::classic::without_empty;
use crate::negotiate::Offers;
use crate::resources::{Resource, Served};

/// The `Content-Type` of aggregated discovery. Clients recognize that form by its parameters.
pub(super) const CONTENT_TYPE: &str = "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList";

/// The form of discovery that a client requests.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum RequestedForm {
    Aggregated,
    Classic,
}

/// Chooses classic or aggregated discovery from the first `Accept` clause that can be served. The aggregated form is
/// served only in `v2`.
pub(super) fn requested_form(headers: &HeaderMap) -> RequestedForm {
    let clauses = headers
        .get_all(http::header::ACCEPT)
        .iter()
        .filter_map(|value| value.to_str().ok())
        .flat_map(|value| value.split(','));
    for clause in clauses {
        let mut parts = clause.split(';').map(str::trim);
        let media = parts.next().unwrap_or_default();
        let parameters: Vec<&str> = parts.collect();
        let has = |parameter: &str| parameters.contains(&parameter);
        let asks_for_kind = parameters.iter().any(|parameter| parameter.starts_with("as="));
        if media == "application/json"
            && has("g=apidiscovery.k8s.io")
            && has("v=v2")
            && has("as=APIGroupDiscoveryList")
        {
            return RequestedForm::Aggregated;
        }
        if !asks_for_kind && matches!(media, "application/json" | "*/*") {
            return RequestedForm::Classic;
        }
    }
    RequestedForm::Classic
}

/// Builds the aggregated discovery document: for the core group if `core` is set, and otherwise for all other groups.
pub(super) fn document(served: &Served, core: bool) -> Vec<u8> {
    let items: Vec<Value> = served
        .groups()
        .iter()
        .filter(|group| group.name.is_empty() == core)
        .map(|group| {
            let versions: Vec<Value> = group
                .versions
                .iter()
                .map(|version| {
                    let resources: Vec<Value> =
                        served.of_version(&group.name, version).map(|resource| entry(resource)).collect();
                    json!({ "version": version, "resources": resources, "freshness": "Current" })
                })
                .collect();
            let metadata = if group.name.is_empty() { json!({}) } else { json!({ "name": group.name }) };
            json!({ "metadata": metadata, "versions": versions })
        })
        .collect();
    let document = json!({
        "kind": "APIGroupDiscoveryList",
        "apiVersion": "apidiscovery.k8s.io/v2",
        "metadata": {},
        "items": items,
    });
    let mut bytes = document.to_string().into_bytes();
    bytes.push(b'\n');
    bytes
}

fn entry(resource: &Resource) -> Value {
    let info = &resource.info;
    let custom = info.behaviour.offers == Offers::Custom;
    let (own_group, own_version) =
        if custom { (info.group.as_str(), info.version.as_str()) } else { ("", "") };
    let subresources: Vec<Value> = info
        .subresources
        .iter()
        .map(|subresource| {
            json!({
                "subresource": subresource.name,
                "responseKind": match subresource.group.as_str() {
                    "" => kind(own_group, own_version, &subresource.kind),
                    group => kind(group, &subresource.version, &subresource.kind),
                },
                "verbs": subresource.verbs,
            })
        })
        .collect();

    Value::Object(without_empty(vec![
        ("resource", json!(info.plural)),
        ("responseKind", kind(own_group, own_version, &info.kind)),
        ("scope", json!(if info.namespaced { "Namespaced" } else { "Cluster" })),
        ("singularResource", json!(info.singular)),
        ("verbs", json!(resource.discovery_verbs())),
        ("shortNames", json!(info.short_names)),
        ("categories", json!(info.categories)),
        ("subresources", json!(subresources)),
    ]))
}

/// Builds the `responseKind` of an entry in aggregated discovery. As upstream, callers pass an empty group and version
/// for a kind in a built-in resource's own group.
fn kind(group: &str, version: &str, kind: &str) -> Value {
    json!({ "group": group, "version": version, "kind": kind })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_clause_that_is_served_decides() {
        let v2 = "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList";
        let v2beta1 = "application/json;g=apidiscovery.k8s.io;v=v2beta1;as=APIGroupDiscoveryList";
        for (accept, expected) in [
            (format!("{v2},{v2beta1},application/json"), RequestedForm::Aggregated),
            (format!("{v2};profile=nopeer,{v2},application/json"), RequestedForm::Aggregated),
            (format!("{v2beta1},application/json"), RequestedForm::Classic),
            ("application/json".to_owned(), RequestedForm::Classic),
            ("*/*".to_owned(), RequestedForm::Classic),
            (format!("application/json,{v2}"), RequestedForm::Classic),
        ] {
            let mut headers = HeaderMap::new();
            headers.insert(http::header::ACCEPT, accept.parse().expect("header"));
            assert_eq!(requested_form(&headers), expected, "{accept}");
        }
    }
}
