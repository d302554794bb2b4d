//! Pods generated from the fields that the Pod Security Standards restrict.

use coffer_sim::SeededRandom;
use kube::Client;
use serde_json::{Value, json};

use super::{assert_agree, from_yaml, on_both, send};
use crate::upstream::live;

/// The minor versions just before and after each change of a check, and a future version.
const MINORS: [u32; 22] =
    [0, 7, 8, 18, 19, 21, 22, 23, 24, 25, 26, 27, 28, 29, 30, 31, 32, 33, 34, 35, 36, 99];

#[test]
fn pod_security_agrees_with_kube_apiserver_on_generated_pods() {
    let count = std::env::var("COFFER_PODS")
        .ok()
        .filter(|_| live())
        .map_or(1500, |count| count.parse().expect("a number"));
    let parts = from_yaml(include_str!("generated_pods.yaml"));
    let flags = ["--allow-privileged".to_owned()];
    let mut pairs = on_both("pod-security", &flags, async |client| create_pods(client, &parts, count).await);

    // Some combinations fail pod validation and never reach PodSecurity.
    pairs.retain(|(theirs, _)| theirs["code"] != 422);
    assert_agree(&pairs);

    let with_code = |code: u16| pairs.iter().filter(|(theirs, _)| theirs["code"] == code).count();
    assert!(
        count / 10 < with_code(201) && count / 2 < with_code(403),
        "{} and {}",
        with_code(201),
        with_code(403)
    );
    let messages =
        String::from_iter(pairs.iter().filter_map(|(theirs, _)| theirs["error"]["message"].as_str()));
    for reason in parts["reasons"].as_array().expect("a list") {
        assert!(messages.contains(reason.as_str().expect("a string")), "no pod was rejected for {reason}");
    }
}

async fn create_pods(client: &Client, parts: &Value, count: usize) -> Vec<Value> {
    let mut namespaces = Vec::new();
    for version in MINORS.map(|minor| format!("v1.{minor}")).into_iter().chain(["latest".to_owned()]) {
        for level in ["baseline", "restricted"] {
            let name = format!("{level}-{version}").replace('.', "-");
            let labels = json!({
                "pod-security.kubernetes.io/enforce": level,
                "pod-security.kubernetes.io/enforce-version": version,
                "pod-security.kubernetes.io/warn": "restricted",
            });
            send(
                client,
                "POST /api/v1/namespaces",
                &[],
                &json!({"metadata": {"name": name, "labels": labels}}),
            )
            .await;
            namespaces.push(name);
        }
    }

    let random = SeededRandom::new(1);
    let mut results = Vec::new();
    for (index, namespace) in namespaces.iter().cycle().take(count).enumerate() {
        let mut pod = pod(&random, parts);
        pod["metadata"]["name"] = format!("pod-{index}").into();
        results.push(
            send(client, &format!("POST /api/v1/namespaces/{namespace}/pods?dryRun=All"), &[], &pod).await.0,
        );
    }
    results
}

/// Starts from a pod that passes every check and applies a few changes at each level.
fn pod(random: &SeededRandom, parts: &Value) -> Value {
    let parts = &parts[if random.one_in(10) { "windows" } else { "linux" }];
    let change = |target: &mut Value, list: &str, at_most: u64| {
        let changes = parts[list].as_array().expect("a list");
        for _ in 0..random.below(at_most + 1) {
            merge(target, &changes[random.below(changes.len() as u64) as usize]);
        }
    };
    let mut pod = parts["pod"].clone();

    let mut containers =
        Vec::from_iter(["main", "extra", "setup"].iter().take(1 + random.below(3) as usize).map(|name| {
            let mut container = parts["container"].clone();
            container["name"] = (*name).into();
            change(&mut container, "containerChanges", 2);
            change(&mut container["securityContext"], "contextChanges", 1);
            container
        }));

    if containers.iter().any(|container| container["securityContext"]["procMount"] == "Unmasked") {
        pod["spec"]["hostUsers"] = false.into();
    }
    if let Some(mut sidecar) = containers.pop_if(|container| container["name"] == "setup") {
        sidecar["restartPolicy"] = "Always".into();
        pod["spec"]["initContainers"] = json!([sidecar]);
    }
    pod["spec"]["containers"] = containers.into();

    change(&mut pod, "podChanges", 2);
    change(&mut pod["spec"]["securityContext"], "contextChanges", 1);
    pod
}

fn merge(target: &mut Value, change: &Value) {
    match change.as_object() {
        Some(members) => members.iter().for_each(|(name, member)| merge(&mut target[name], member)),
        None => *target = change.clone(),
    }
}
