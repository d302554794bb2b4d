//! Evictions on both servers. No controllers run, so the requests write each budget's status themselves.

use std::collections::HashMap;
use std::path::Path;

use coffer_sim::peers::{ApiserverOptions, Coffer, Etcd, KubeApiserver, Pki, block_on};
use futures::future::join_all;
use serde_json::{Map, Value, json};

use super::answer::{Clients, Masker, differing};
use super::protobuf::named;
use super::request::{Compared, MERGE, PROTOBUF, Request, Theme};
use super::{clients, create_namespace, describe_differences, run_theme, send, send_json};
use crate::quiet;
use crate::upstream::{STALE, recorded};

const PODS: &str = "/api/v1/namespaces/$NS/pods";
const BUDGETS: &str = "/apis/policy/v1/namespaces/$NS/poddisruptionbudgets";

#[test]
fn evictions_get_the_responses_of_kube_apiserver_and_never_exceed_a_budget() {
    let mut theme = Theme::new("eviction");
    states_of_budgets(&mut theme);
    states_of_pods(&mut theme);
    bodies(&mut theme);
    options(&mut theme);
    callers(&mut theme);
    selectors(&mut theme);

    let observe = |kubeconfig: &Path| {
        block_on(async {
            let clients = clients(kubeconfig).await;
            create_namespace(&clients, &theme).await;
            (run_theme(&clients, &theme).await, twenty_at_once(&clients).await)
        })
    };

    let etcd = Etcd::start();
    let flags = [
        "--controllers=none",
        "--disable-admission-plugins=ServiceAccount",
        "--enable-admission-plugins=NodeRestriction",
    ]
    .map(str::to_owned);
    let (theirs, their_race) = recorded("eviction", || {
        let options = ApiserverOptions { more: &flags[1..], ..ApiserverOptions::default() };
        observe(KubeApiserver::start(&etcd, &options).kubeconfig())
    });
    let options = ApiserverOptions { prefix: Some("/coffer"), more: &flags, ..ApiserverOptions::default() };
    let pki = Pki::create(&etcd.directory().join("own-pki"));
    let (ours, our_race) = observe(Coffer::apiserver(quiet, &etcd, &pki, &options).kubeconfig());

    assert_eq!(theirs.len(), ours.len(), "{STALE}");
    let mut failures = Vec::new();
    for (request, (theirs, ours)) in theme.requests.iter().zip(theirs.into_iter().zip(ours)) {
        let [theirs, ours] = [theirs, ours].map(|response| response.expect("a response"));
        let fields = differing(&theirs, &ours);
        if !fields.is_empty() {
            failures.push(format!(
                "{}\n{}",
                request.title("eviction"),
                describe_differences(request, &fields, &theirs, &ours)
            ));
        }
    }
    assert!(failures.is_empty(), "\n{}", failures.join("\n"));
    assert_eq!(their_race, our_race);
}

/// Evicts twenty pods under a budget of three, and returns the responses in the order of their codes.
async fn twenty_at_once(clients: &Clients) -> Vec<Value> {
    let mut setup = Theme::new("eviction-race");
    let mut race = Theme::new("eviction-race");
    budget(&mut setup, "all", json!({"selector": {}}), allowing(3));
    for index in 0..20 {
        let name = format!("p{index}");
        pod(&mut setup, &name, "Running", "True");
        evict(&mut race, &name, json!(null));
    }
    create_namespace(clients, &setup).await;
    run_theme(clients, &setup).await;

    let kept = HashMap::new();
    let responses = join_all(race.requests.iter().map(|request| send(clients, request, &kept))).await;
    let mut responses = Vec::from_iter(responses.into_iter().map(|response| response.expect("a response")));
    responses.sort_by_key(|response| response.code);
    assert_eq!(Vec::from_iter(responses.iter().map(|it| it.code)), [&[201; 3][..], &[429; 17]].concat());

    let list =
        async |path: &str| send_json(clients, "GET", &path.replace("$NS", &setup.namespace), None).await.1;
    let status = list(BUDGETS).await["items"][0]["status"].take();
    let pods = list(PODS).await;
    let metadata = pods["items"].as_array().expect("pods").iter().map(|pod| &pod["metadata"]);
    let deleted =
        metadata.filter(|it| it["deletionTimestamp"].is_string()).filter_map(|it| it["name"].as_str());
    let charged = Vec::from_iter(status["disruptedPods"].as_object().expect("a map").keys());
    assert_eq!((charged.len(), &status["disruptionsAllowed"]), (3, &json!(0)));
    assert_eq!(Vec::from_iter(deleted), charged);

    let mut masker = Masker::new(true);
    responses.iter().map(|response| masker.masked(response, Compared::Whole)).collect()
}

fn states_of_budgets(theme: &mut Theme) {
    let reporting = |reason: &str, healthy: i32| {
        let condition = json!({"type": "DisruptionAllowed", "status": "False", "reason": reason, "message": "why",
                               "lastTransitionTime": "2020-01-01T00:00:00Z"});
        json!({"observedGeneration": 1, "currentHealthy": healthy, "conditions": [condition]})
    };
    for (name, status) in [
        ("unobserved", json!({"disruptionsAllowed": 1})),
        ("exhausted", allowing(0)),
        ("last", allowing(1)),
        ("plenty", allowing(2)),
        ("sync-failed", reporting("SyncFailed", 0)),
        ("too-few", reporting("Other", 0)),
        ("other-reason", reporting("Other", 1)),
    ] {
        budget(theme, name, selecting(name), status);
        pod(theme, name, "Running", "True");
        evict(theme, name, json!({"dryRun": ["All"]}));
        theme.post(&format!("{PODS}/{name}/eviction?dryRun=All"), json!({"metadata": {"name": name}}));
        read(theme, name);
        // A pod that is terminating is not charged again.
        evict(theme, name, json!(null));
        evict(theme, name, json!(null));
        read(theme, name);
    }
    for unconfirmed in [2000, 2001] {
        let name = format!("unconfirmed-{unconfirmed}");
        let mut status = allowing(1);
        let pods = (0..unconfirmed).map(|index| (index.to_string(), json!("2020-01-01T00:00:00Z")));
        status["disruptedPods"] = Map::from_iter(pods).into();
        budget(theme, &name, selecting(&name), status);
        pod(theme, &name, "Running", "True");
        evict(theme, &name, json!(null));
        theme.delete(&format!("{BUDGETS}/{name}"));
    }
}

fn states_of_pods(theme: &mut Theme) {
    for (name, phase, ready, policy, healthy, desired) in [
        ("pending", "Pending", "False", None, 0, 1),
        ("succeeded", "Succeeded", "False", None, 0, 1),
        ("failed", "Failed", "False", None, 0, 1),
        ("unknown", "Unknown", "False", None, 0, 1),
        ("unready-met", "Running", "False", None, 1, 1),
        ("unready-unmet", "Running", "False", Some("IfHealthyBudget"), 0, 1),
        ("unready-zero", "Running", "False", None, 0, 0),
        ("unready-always", "Running", "False", Some("AlwaysAllow"), 0, 1),
        ("ready-always", "Running", "True", Some("AlwaysAllow"), 1, 1),
    ] {
        let mut spec = selecting(name);
        spec["unhealthyPodEvictionPolicy"] = json!(policy);
        budget(
            theme,
            name,
            spec,
            json!({"observedGeneration": 1, "currentHealthy": healthy, "desiredHealthy": desired}),
        );
        pod(theme, name, phase, ready);
        evict(theme, name, json!({"preconditions": {"uid": "other"}}));
        evict(theme, name, json!(null));
        read(theme, name);
    }
}

fn bodies(theme: &mut Theme) {
    pod(theme, "body", "Running", "True");
    let path = format!("{PODS}/body/eviction?dryRun=All");
    let metadata = json!({"name": "body"});
    for body in [
        json!({}),
        json!({"metadata": {"name": "other"}}),
        json!({"metadata": {"name": "body", "namespace": "other"}}),
        json!({"apiVersion": "policy/v1", "kind": "Eviction", "metadata": metadata}),
        json!({"apiVersion": "policy/v1beta1", "kind": "Eviction", "metadata": metadata}),
        json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata}),
        json!({"metadata": metadata, "bogus": 1}),
    ] {
        theme.post(&path, body);
    }
    theme.post(&format!("{path}&fieldValidation=Strict"), json!({"metadata": metadata, "bogus": 1}));
    theme.post(&path, named("policy/v1", "Eviction", "body", &[])).sent_as(PROTOBUF).accept(PROTOBUF);
    theme.get(&path);
    evict(theme, "absent", json!(null));
}

fn options(theme: &mut Theme) {
    pod(theme, "options", "Running", "True");
    for options in [
        json!({"ignoreStoreReadErrorWithClusterBreakingPotential": true}),
        json!({"propagationPolicy": "Odd", "dryRun": ["All"]}),
        json!({"dryRun": ["Odd"]}),
        json!({"preconditions": {"uid": "other"}}),
        json!({"preconditions": {"resourceVersion": "1"}}),
        json!({"preconditions": {"resourceVersion": "<<pod/metadata/resourceVersion>>"}, "gracePeriodSeconds": 7}),
        json!({"gracePeriodSeconds": 0}),
    ] {
        theme.get(&format!("{PODS}/options")).keep("pod");
        evict(theme, "options", options);
    }
    read(theme, "options");
}

fn callers(theme: &mut Theme) {
    pod(theme, "caller", "Running", "True");
    evict(theme, "caller", json!(null)).header("impersonate-user", "stranger");
    // kube-apiserver's NodeRestriction reads a cache, so these requests use a pod that is not new.
    for (node, pod) in [("other", "body"), ("own", "absent"), ("own", "body")] {
        evict(theme, pod, json!(null))
            .header("impersonate-user", format!("system:node:{node}"))
            .header("impersonate-group", "system:nodes")
            .header("impersonate-group", "system:masters");
    }
}

/// No selector matches no pod, an empty one matches all, and two matches are an error.
fn selectors(theme: &mut Theme) {
    pod(theme, "selected", "Running", "True");
    for (name, spec) in
        [("none", json!({})), ("all", json!({"selector": {}})), ("second", selecting("selected"))]
    {
        budget(theme, name, spec, allowing(0));
        evict(theme, "selected", json!({"dryRun": ["All"]}));
    }
}

fn selecting(name: &str) -> Value {
    json!({"selector": {"matchLabels": {"app": name}}})
}

fn allowing(count: i32) -> Value {
    json!({"observedGeneration": 1, "disruptionsAllowed": count, "currentHealthy": count + 1, "desiredHealthy": 1})
}

fn budget(theme: &mut Theme, name: &str, spec: Value, status: Value) {
    theme.post(BUDGETS, json!({"metadata": {"name": name}, "spec": spec})).head_only();
    theme.patch(&format!("{BUDGETS}/{name}/status"), MERGE, json!({"status": status})).head_only();
}

fn pod(theme: &mut Theme, name: &str, phase: &str, ready: &str) {
    let spec = json!({"nodeName": "own", "containers": [{"name": "c", "image": "none"}]});
    theme.post(PODS, json!({"metadata": {"name": name, "labels": {"app": name}}, "spec": spec})).head_only();
    let status = json!({"phase": phase, "conditions": [{"type": "Ready", "status": ready}]});
    theme.patch(&format!("{PODS}/{name}/status"), MERGE, json!({"status": status})).head_only();
}

fn evict<'t>(theme: &'t mut Theme, name: &str, options: Value) -> &'t mut Request {
    theme.post(
        &format!("{PODS}/{name}/eviction"),
        json!({"metadata": {"name": name}, "deleteOptions": options}),
    )
}

fn read(theme: &mut Theme, name: &str) {
    theme.get(&format!("{PODS}/{name}"));
    theme.get(&format!("{BUDGETS}/{name}"));
}
