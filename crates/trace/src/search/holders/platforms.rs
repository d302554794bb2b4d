//! The search on clusters with aggregated APIs. `platforms.json` has their discovery and their unusual responses.

use std::sync::Arc;

use coffer_inventory::list::Scope;
use coffer_model::json::{items, string};
use coffer_runtime::clock::SystemClock;
use kube::Client;
use serde_json::{Value as Json, json};

use super::unchecked::Acknowledged;
use super::{Matches, Wanted, search};
use crate::search::options::Options;

fn respond(apis: &Json, path: &str) -> Json {
    let name = |api: &Json| format!("{}/{}", string(&api["group"]), string(&api["version"]));
    if path == "/apis" {
        let group = |api: &Json| json!({"name": api["group"], "versions": [{"groupVersion": name(api), "version": api["version"]}]});
        return json!({"groups": Json::from_iter(items(apis).iter().map(group))});
    }

    let api = items(apis)
        .iter()
        .find(|api| path.starts_with(&format!("/apis/{}", name(api))))
        .unwrap_or(&Json::Null);
    if path.ends_with(&name(api)) {
        return json!({"groupVersion": name(api), "resources": api["resources"]});
    }
    let resource = items(&api["resources"]).iter().find(|it| path.rsplit('/').next() == it["name"].as_str());
    resource.and_then(|it| it.get("response")).cloned().unwrap_or_else(|| json!({"items": []}))
}

fn key() -> coffer_runtime::api::ObjectKey {
    coffer_runtime::api::ObjectKey::new("shop", "db")
}

/// Searches a cluster with these `apis`. Also returns the acknowledgements that a wait would still need.
async fn search_in(apis: Json, acknowledged: &[&str]) -> (Matches, Vec<String>) {
    let service = tower::service_fn(move |request: http::Request<kube::client::Body>| {
        let response = respond(&apis, request.uri().path());
        let code = response["code"].as_u64().map_or(200, |it| u16::try_from(it).unwrap());
        let body = kube::client::Body::from(response.to_string().into_bytes());
        std::future::ready(http::Response::builder().status(code).body(body))
    });
    let mut options = Options::new(Arc::new(SystemClock::new()));
    options.acknowledged = acknowledged.iter().map(|it| it.parse().unwrap()).collect();

    let client = Client::new(service, "shop");
    let matches = search(
        &client,
        &Scope::new(["shop"], &options.searched_namespaces),
        &options,
        &Wanted::from_iter([key()]),
        &[],
    )
    .await;
    let gaps = Acknowledged::new(&options, "shop", None).gaps(&[], &matches.searched);
    (matches, gaps.into_iter().map(|it| it.waiver.map(|waiver| waiver.name).unwrap_or_default()).collect())
}

#[tokio::test]
async fn a_search_passes_on_each_platform_and_finds_its_stored_references() {
    let platforms: Json = serde_json::from_str(include_str!("platforms.json")).unwrap();
    for platform in items(&platforms) {
        let (matches, gaps) = search_in(platform["apis"].clone(), &[]).await;
        assert!(gaps.is_empty(), "{}: {gaps:?}", platform["source"]);
        let found =
            Json::from_iter(matches.of(&key(), Vec::new(), true).iter().map(|it| it.object.to_string()));
        assert_eq!(found, platform["references"], "{}", platform["source"]);
    }
}

#[tokio::test]
async fn a_kind_that_cannot_be_listed_is_waived_alone() {
    for (code, kinds, acknowledged, expected) in [
        (403, 2, &[][..], &["List/k0.example.com", "List/k1.example.com"][..]),
        (403, 2, &["List/k0.example.com"], &["List/k1.example.com"]),
        (403, 2, &["List/forbidden"], &[]),
        (403, 9, &[], &["List/forbidden"]),
        (500, 2, &["List/k0.example.com", "List/forbidden"], &["List/k1.example.com"]),
    ] {
        let response = json!({"status": "Failure", "code": code});
        let kind = |number| json!({"name": format!("k{number}"), "namespaced": true, "verbs": ["list", "update"], "response": response});
        let apis = json!([{"group": "example.com", "version": "v1", "resources": Json::from_iter((0..kinds).map(kind))}]);
        assert_eq!(search_in(apis, acknowledged).await.1, expected, "{code} {kinds} {acknowledged:?}");
    }
}
