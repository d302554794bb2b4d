//! Admission webhooks. kube-apiserver and Coffer call a test webhook that responds correctly or wrongly, hangs,
//! redirects, or returns bad patches. Both servers must return the same responses and warnings, and must send the
//! webhook the same reviews.
//!
//! [`DIFFERENCES`] lists the intended differences. Coffer's responses to them are in `differences/webhooks.json`.

mod behaviour;
mod situations;

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::{Arc, LazyLock, Mutex};
use std::time::{Duration, Instant};

use coffer_sim::peers::{block_on, client};
use futures::future::join_all;
use kube::Client;
use serde_json::{Value, json};

use self::situations::{DIFFERENCES, SITUATIONS, Situation};
use crate::audit_log::{Audited, WRITES};
use crate::masks::Masks;
use crate::requests::{Request, ask, compare, managers_in_order};
use crate::webhook::Webhook;

/// The smallest allowed number of situations.
const MIN_SITUATIONS: usize = 40;
/// How long a server may take to see a configuration.
const TIMEOUT: Duration = Duration::from_secs(180);

const JSON: &str = "application/json";
const CONFIGURATIONS: &str = "/apis/admissionregistration.k8s.io/v1";
const CRDS: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";

/// The reviews that the webhook has received, by situation.
type Reviews = Arc<Mutex<BTreeMap<String, Vec<Value>>>>;

#[test]
fn webhooks_are_asked_and_heard_as_by_kube_apiserver() {
    assert!(SITUATIONS.len() >= MIN_SITUATIONS, "only {} situations", SITUATIONS.len());
    let both = Audited::run("webhooks", WRITES, |kubeconfig| block_on(run_situations(kubeconfig)));
    let requests: Vec<Request> = requests().collect();
    let [theirs, ours] = [&both.stock, &both.coffer].map(|server| reviews_in_order(&server.responses));
    compare("webhooks.json", &requests, DIFFERENCES, &theirs, &ours);
    // In these namespaces, kube-apiserver reports an object as mutated although only its kind or encoding differs.
    both.compare_events(150, &["m-kind", "m-no-kind", "secrets"]);
}

/// Validating webhooks are called concurrently, so their reviews arrive in any order.
fn reviews_in_order(responses: &[Value]) -> Vec<Value> {
    let mut responses: Vec<Value> = responses.iter().cloned().map(managers_in_order).collect();
    for reviews in responses.iter_mut().filter_map(|response| response.get_mut("reviews")?.as_array_mut()) {
        reviews.sort_by_key(|review| (review["phase"] == "validating").then(|| review.to_string()));
    }
    responses
}

/// The requests of all situations. After those of each comes a placeholder for the reviews that its webhooks received.
fn requests() -> impl Iterator<Item = Request> {
    SITUATIONS.iter().flat_map(|situation| {
        let own = situation.requests.iter().map(|(method, path, kind, body)| {
            let path: &'static str = Box::leak(situation.path(path).into_boxed_str());
            (*method, path, *kind, *body)
        });
        own.chain([("reviews", situation.name, "", "")])
    })
}

/// Configures the webhooks on one server, and returns a response for each entry of [`requests`].
async fn run_situations(kubeconfig: &Path) -> Vec<Value> {
    let client = client(kubeconfig).await;
    let masks = masks();
    let reviews = Reviews::default();
    let webhook = webhook(&reviews);

    for crd in situations::CRDS {
        make(&client, CRDS, crd).await;
    }
    for situation in SITUATIONS {
        let labels = json!({"situation": situation.name});
        let namespace = json!({"metadata": {"name": situation.name, "labels": labels}});
        make(&client, "/api/v1/namespaces", &namespace.to_string()).await;
    }
    for path in situations::SERVED {
        until(&client, ("GET", path, "", ""), 200).await;
    }

    for situation in SITUATIONS {
        configure(&client, situation, &webhook).await;
    }
    // A server sees configurations in the order of their creation. Once these markers deny, all others are in effect.
    for (kind, namespace) in [("mutating", "marked-m"), ("validating", "marked-v")] {
        make(&client, "/api/v1/namespaces", &json!({"metadata": {"name": namespace}}).to_string()).await;
        let marker = json!({"name": "marker.example.com", "path": "/deny"});
        let path = format!("/api/v1/namespaces/{namespace}/configmaps?dryRun=All");
        create_configuration(&client, kind, namespace, namespace, &[marker], &webhook).await;
        let path: &'static str = Box::leak(path.into_boxed_str());
        until(&client, ("POST", path, JSON, r#"{"metadata":{"name":"a"}}"#), 400).await;
    }

    let responses = SITUATIONS.iter().map(async |situation| {
        let mut responses = Vec::new();
        for (method, path, kind, body) in situation.requests {
            let path: &'static str = Box::leak(situation.path(path).into_boxed_str());
            if !matches!(*method, "GET" | "POST") {
                await_cache(&client, path).await;
            }
            responses.push(ask(&client, &(*method, path, *kind, *body), masks).await);
        }

        let received = reviews.lock().expect("unharmed").remove(situation.name).unwrap_or_default();
        let text = masks.apply(&Value::from(received).to_string());
        let received: Vec<Value> = serde_json::from_str(&text).expect("JSON");
        responses.push(json!({"reviews": received}));
        responses
    });
    join_all(responses).await.into_iter().flatten().collect()
}

/// Waits until the watch cache has the latest version of an object, by sending a consistent list request. A change that
/// starts from a stale cached object would be admitted twice.
async fn await_cache(client: &Client, object: &str) {
    let parts: Vec<&str> = object.split(['/', '?']).collect();
    let plural = if parts[1] == "api" { 3 } else { 4 };
    let is_namespaced =
        parts[plural] == "namespaces" && parts.get(plural + 2).is_some_and(|part| !part.contains('='));
    let collection = parts[..=plural + if is_namespaced { 2 } else { 0 }].join("/");
    ask(client, &("GET", collection.leak(), "", ""), masks()).await;
}

/// Starts the webhook, which records each review. Its paths are `/SITUATION/PHASE/BEHAVIOUR`.
fn webhook(reviews: &Reviews) -> Webhook {
    let reviews = Arc::clone(reviews);
    Webhook::start(move |path, review| {
        let (situation, path) = path.trim_start_matches('/').split_once('/').unwrap_or_default();
        let (phase, path) = path.split_once('/').unwrap_or_default();
        let path = format!("/{path}");
        let received = json!({"phase": phase, "path": path, "review": review});
        reviews.lock().expect("unharmed").entry(situation.to_owned()).or_default().push(received);
        behaviour::reply(&path, &review)
    })
}

/// Creates the mutating and the validating configuration of a situation, if it has such webhooks.
async fn configure(client: &Client, situation: &Situation, webhook: &Webhook) {
    let hooks: Vec<Value> = serde_json::from_str(situation.hooks).expect(situation.name);
    for kind in ["mutating", "validating"] {
        let own: Vec<Value> = hooks.iter().filter(|hook| hook["phase"] == kind).cloned().collect();
        if !own.is_empty() {
            create_configuration(client, kind, situation.name, situation.name, &own, webhook).await;
        }
    }
}

/// Creates a configuration with these webhooks. Each sees only the ConfigMaps of `namespace`, unless it overrides that.
/// `RIGHT` in a `clientConfig` stands for the test webhook's URL or CA bundle.
async fn create_configuration(
    client: &Client,
    kind: &str,
    name: &str,
    namespace: &str,
    hooks: &[Value],
    webhook: &Webhook,
) {
    let hooks: Vec<Value> = hooks
        .iter()
        .enumerate()
        .map(|(index, hook)| {
            let mut entry = json!({
                "name": format!("hook{index}.{name}.example.com"),
                "rules": [{"apiGroups": [""], "apiVersions": ["v1"], "resources": ["configmaps"], "operations": ["*"]}],
                "namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": namespace}},
                "sideEffects": "None", "admissionReviewVersions": ["v1"], "timeoutSeconds": 30,
            });

            for (field, value) in hook.as_object().expect("a webhook") {
                match field.as_str() {
                    "phase" | "path" | "name" => {}
                    field => entry[field] = value.clone(),
                }
            }

            let path = hook["path"].as_str().expect("a path");
            if hook["clientConfig"].is_null() {
                let url = webhook.url(&format!("/{name}/{kind}{path}"));
                entry["clientConfig"] = json!({"url": url, "caBundle": webhook.bundle()});
            } else if hook["clientConfig"]["caBundle"] == "RIGHT" {
                entry["clientConfig"]["caBundle"] = webhook.bundle().into();
            } else if hook["clientConfig"]["url"] == "RIGHT" {
                entry["clientConfig"]["url"] = webhook.url(&format!("/{name}/{kind}{path}")).into();
            }
            entry
        })
        .collect();

    let (kind, plural) = match kind {
        "mutating" => ("MutatingWebhookConfiguration", "mutatingwebhookconfigurations"),
        _ => ("ValidatingWebhookConfiguration", "validatingwebhookconfigurations"),
    };
    let body = json!({"apiVersion": "admissionregistration.k8s.io/v1", "kind": kind,
                      "metadata": {"name": name}, "webhooks": hooks});
    make(client, &format!("{CONFIGURATIONS}/{plural}"), &body.to_string()).await;
}

/// Creates an object, and asserts that this succeeds.
pub(crate) async fn make(client: &Client, path: &str, body: &str) {
    let path: &'static str = Box::leak(path.to_owned().into_boxed_str());
    let body: &'static str = Box::leak(body.to_owned().into_boxed_str());
    let response = ask(client, &("POST", path, JSON, body), masks()).await;
    assert_eq!(response["code"], 201, "{path} {body}: {response}");
}

/// Repeats a request until its response has this status code.
pub(crate) async fn until(client: &Client, request: Request, code: u16) {
    let started = Instant::now();
    loop {
        let response = ask(client, &request, masks()).await;
        if response["code"] == code {
            return;
        }
        assert!(started.elapsed() < TIMEOUT, "{request:?}: {response}");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

/// The masks for the parts of responses and reviews that differ from run to run.
pub(crate) fn masks() -> &'static Masks {
    static MASKS: LazyLock<Masks> = LazyLock::new(|| {
        Masks::new(&[
            (r#"("resourceVersion":) ?"[^"]+""#, "${1}\"MASKED\""),
            (r#"("gen-)[a-z0-9]{5}""#, "${1}RANDOM\""),
            (r#""username":"(coffer-)?admin""#, "\"username\":\"ADMIN\""),
            (r"X509SHA256=[0-9a-f]+", "X509SHA256=HASH"),
        ])
    });
    &MASKS
}
