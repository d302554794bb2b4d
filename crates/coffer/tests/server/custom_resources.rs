//! Raw requests about custom resources, sent to kube-apiserver and to Coffer.
//!
//! As in [`crate::requests`], both servers get the same requests in the same order, and must return the same
//! responses. The exceptions are in [`DIFFERENCES`], and Coffer's responses to them are in `differences/custom.json`.

mod changes;
mod conversion;
mod external_secrets;
mod rules;
mod scale;
mod selectors;
mod values;

use std::path::Path;
use std::time::Duration;

use coffer_sim::peers::{block_on, client};
use kube::Client;
use serde_json::Value;

use crate::requests::{Request, ask, compare, masks};
use crate::upstream::both;

const JSON: &str = "application/json";
const YAML: &str = "application/yaml";
const MERGE: &str = "application/merge-patch+json";
const PATCH: &str = "application/json-patch+json";
const STRATEGIC: &str = "application/strategic-merge-patch+json";
const APPLY: &str = "application/apply-patch+yaml";
const TABLE: &str = "application/json;as=Table;v=v1;g=meta.k8s.io";
const PARTIAL: &str = "application/json;as=PartialObjectMetadata;v=v1;g=meta.k8s.io";
const DEFINITIONS: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";

/// Each CRD, with the path of its objects.
const KINDS: &[(&str, &str)] = &[
    (scale::DEFINITION, scale::GEARS),
    (selectors::DEFINITION, selectors::SHIRTS),
    (values::DEFINITION, values::LAMPS),
];

/// The requests whose responses differ, each with the reason.
const DIFFERENCES: &[&[(&str, &str)]] = &[scale::DIFFERENCES, selectors::DIFFERENCES, values::DIFFERENCES];

fn requests() -> impl Iterator<Item = &'static Request> {
    scale::REQUESTS.iter().chain(selectors::REQUESTS).chain(values::REQUESTS)
}

#[test]
fn requests_about_custom_resources_get_the_answers_of_kube_apiserver() {
    let (from_stock, from_coffer) = both("custom", |kubeconfig| block_on(send_all(kubeconfig)));
    let requests: Vec<Request> = requests().copied().collect();
    let differences: Vec<_> = DIFFERENCES.iter().copied().flatten().copied().collect();
    compare("custom.json", &requests, &differences, &from_stock, &from_coffer);
}

async fn send_all(kubeconfig: &Path) -> Vec<Value> {
    let client = client(kubeconfig).await;
    let masks = masks();
    for (definition, path) in KINDS {
        let created = ask(&client, &("POST", DEFINITIONS, YAML, definition), &masks).await;
        assert_eq!(created["code"], 201, "{created}");
        served(&client, path).await;
    }

    let mut responses = Vec::new();
    for request in requests() {
        responses.push(in_order(ask(&client, request, &masks).await));
    }
    responses
}

/// Sorts the warnings and the causes of a response. Upstream iterates over maps, so its order varies.
fn in_order(mut response: Value) -> Value {
    if let Some(warnings) = response["warning"].as_array_mut() {
        warnings.sort_by_key(Value::to_string);
    }
    for document in response["body"].as_array_mut().into_iter().flatten() {
        let Some(causes) = document.pointer_mut("/details/causes").and_then(Value::as_array_mut) else {
            continue;
        };
        causes.sort_by_key(|cause| (cause["field"].to_string(), cause["message"].to_string()));
        let text = |cause: &Value| {
            let part = |name: &str| cause[name].as_str().unwrap_or_default().to_owned();
            format!("{}: {}", part("field"), part("message"))
        };
        let texts: Vec<String> = causes.iter().map(text).collect();
        let message = document["message"].as_str().unwrap_or_default();
        if let Some((head, rest)) = message.split_once(" is invalid: ")
            && rest.starts_with('[')
        {
            document["message"] = format!("{head} is invalid: [{}]", texts.join(", ")).into();
        }
    }
    response
}

/// Waits until the objects at `path` can be listed, which means that their CRD is served and its cache is filled.
async fn served(client: &Client, path: &'static str) {
    for _ in 0..1800 {
        let response = ask(client, &("GET", path, "", ""), &masks()).await;
        if response["code"] == 200 {
            return;
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    panic!("{path} is not served");
}
